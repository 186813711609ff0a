//! The responses of a control plane, in protocol buffers and Prometheus text.
//!
//! Messages are encoded by field number: the benchmark needs only a few fields of each response, and a realistic size.
//! The numbers are those of etcd's `rpc.proto`, Talos's `machine.proto` and COSI's `state.proto`.

use std::fmt::Write as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::json;

use super::mock_fleet::{ClusterNodeCounts, MockNodeId};

/// A real etcd's metrics, reduced to the few that defib reads.
const ETCD_METRICS_SAMPLE: &str = include_str!("../../../expositions/etcd-3.6.16.txt");
/// The size of a real etcd's full metrics.
const FULL_ETCD_METRICS_BYTES: usize = 134_000;
/// The size of the metrics of kube-apiserver 1.34 without custom resources, and the lines for each kind of request.
const APISERVER_METRICS_BYTES: usize = 1_850_000;
const APISERVER_LINES_PER_REQUEST_KIND: usize = 180;
/// The number of lines in a machine's kernel log.
const KERNEL_LOG_LINE_COUNT: u64 = 900;
/// The growth of the applied index per second.
const RAFT_ENTRIES_PER_SECOND: u64 = 10;
/// The etcd key prefix of node leases.
const LEASE_PREFIX: &str = "/registry/leases/kube-node-lease/";
const LEASE_RENEWAL_INTERVAL_S: u64 = 10;
/// The number of leases that defib requests at once.
const LEASE_PAGE_SIZE: usize = 180;
/// 127.9.0.0. A worker's number is added to it.
const WORKER_BASE_ADDRESS: u32 = 0x7f09_0000;
const TALOS_SERVICES: [&str; 8] = ["apid", "containerd", "cri", "etcd", "kubelet", "machined", "trustd", "udevd"];
const PODS: [&str; 5] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-flannel", "kube-proxy"];

/// A protobuf message being encoded.
#[derive(Clone, Default)]
struct ProtoBuilder(Vec<u8>);

impl ProtoBuilder {
    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push((value & 0x7f) as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    fn number(mut self, field: u64, value: u64) -> Self {
        self.varint(field << 3);
        self.varint(value);
        self
    }

    fn double(mut self, field: u64, value: f64) -> Self {
        self.varint(field << 3 | 1);
        self.0.extend(value.to_le_bytes());
        self
    }

    fn bytes(mut self, field: u64, value: impl AsRef<[u8]>) -> Self {
        self.varint(field << 3 | 2);
        self.varint(value.as_ref().len() as u64);
        self.0.extend(value.as_ref());
        self
    }

    fn add_each<T>(self, items: impl IntoIterator<Item = T>, add: impl Fn(Self, T) -> Self) -> Self {
        items.into_iter().fold(self, add)
    }

    /// Returns the message with gRPC framing.
    fn framed(&self) -> Vec<u8> {
        let length = u32::try_from(self.0.len()).unwrap_or(u32::MAX);
        [&[0], length.to_be_bytes().as_slice(), &self.0].concat()
    }
}

impl AsRef<[u8]> for ProtoBuilder {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Whether a request is a linearizable read: a `Range` without field 7, `serializable`.
pub(super) fn needs_quorum(path: &str, request: &[u8]) -> bool {
    path.ends_with("/Range") && !request.windows(2).any(|field| field == [7 << 3, 1])
}

/// Whether the response is a stream that stays open: a resource watch, or a log with the field `follow`.
pub(super) fn is_streaming_call(path: &str, request: &[u8]) -> bool {
    let is_set = |field: u8| request.windows(2).any(|bytes| bytes == [field << 3, 1]);
    path.ends_with("/Watch") || path.ends_with("/Dmesg") && is_set(1) || path.ends_with("/Logs") && is_set(4)
}

/// Returns the framed response messages, or `None` for an unknown method.
pub(super) fn grpc_response(
    path: &str,
    request: &[u8],
    node_id: MockNodeId,
    node_counts: ClusterNodeCounts,
    has_quorum: bool,
) -> Option<Vec<u8>> {
    let (service, method) = path.trim_start_matches('/').split_once('/')?;
    let message = match service {
        "machine.MachineService" => {
            // Logs are not requested while an API server is running, so they are empty. No log grows.
            if method == "Logs" || is_streaming_call(path, request) {
                return Some(Vec::new());
            }
            if method == "Dmesg" {
                let line = |index| {
                    format!("kern: info: [2026-01-01T00:00:00.{index:06}Z]: usb 1-1.{index}: New USB device found")
                };
                return Some(
                    (0..KERNEL_LOG_LINE_COUNT)
                        .flat_map(|index| ProtoBuilder::default().bytes(2, line(index)).framed())
                        .collect(),
                );
            }
            ProtoBuilder::default().bytes(1, talos_response(method, node_id)?)
        }
        "cosi.resource.State" if method == "Watch" => ProtoBuilder::default().bytes(1, bootstrapped_event()),
        "cosi.resource.State" => ProtoBuilder::default().bytes(1, resource_response(request, node_id)?),
        _ => etcd_response(method, request, node_id, node_counts, has_quorum)?,
    };
    Some(message.framed())
}

fn etcd_response(
    method: &str,
    request: &[u8],
    MockNodeId { cluster_number, node_number }: MockNodeId,
    node_counts: ClusterNodeCounts,
    has_quorum: bool,
) -> Option<ProtoBuilder> {
    let member_id = |node_number: u8| 0xab00 + u64::from(node_number);
    let raft_index = unix_time().as_secs() * RAFT_ENTRIES_PER_SECOND;
    let header = ProtoBuilder::default()
        .number(1, 0xc0_ffee + u64::from(cluster_number))
        .number(2, member_id(node_number))
        .number(3, raft_index);
    let response = ProtoBuilder::default().bytes(1, header.number(4, 7));
    Some(match method {
        "Status" => {
            let leader_id = if has_quorum { member_id(1) } else { 0 };
            let status = response.bytes(2, "3.6.16").number(3, 60 << 20).number(4, leader_id).number(5, raft_index);
            status.number(6, 7).number(7, raft_index).number(9, 40 << 20).bytes(11, "3.6.0").number(12, 8 << 30)
        }
        "MemberList" => response.add_each(1..=node_counts.control_plane_count, |list, node_number| {
            let [peers, clients] = [2380, 2379]
                .map(|port| format!("https://{}:{port}", MockNodeId { cluster_number, node_number }.address()));
            let info = ProtoBuilder::default().number(1, member_id(node_number)).bytes(2, format!("cp{node_number}"));
            list.bytes(2, info.bytes(3, peers).bytes(4, clients))
        }),
        "Range" => range_response(response, request, node_counts),
        "Alarm" => response,
        _ => return None,
    })
}

/// The names of all nodes, in the order of their keys.
fn node_names(
    ClusterNodeCounts { control_plane_count, worker_count }: ClusterNodeCounts,
) -> impl Iterator<Item = String> {
    (1..=control_plane_count)
        .map(|node| format!("cp{node}"))
        .chain((1..=worker_count).map(|worker| format!("worker-{worker:04}")))
}

/// Returns a page of node leases if the range starts at one of their keys, or the number of namespaces. No other key
/// exists.
fn range_response(response: ProtoBuilder, request: &[u8], node_counts: ClusterNodeCounts) -> ProtoBuilder {
    // The five-byte gRPC header is followed by the first field's tag, its length and the key.
    let from = request.get(6).and_then(|length| request.get(7..7 + usize::from(*length)));
    if from == Some(b"/registry/namespaces/") {
        return response.number(4, 4);
    }
    let Some(from) = from.filter(|from| from.starts_with(LEASE_PREFIX.as_bytes())) else { return response };
    let mut keys =
        node_names(node_counts).map(|name| format!("{LEASE_PREFIX}{name}")).filter(|key| key.as_bytes() >= from);
    let revision = unix_time().as_secs() / LEASE_RENEWAL_INTERVAL_S;
    let lease = |key| ProtoBuilder::default().bytes(1, key).number(2, 1).number(3, revision).number(4, revision);
    let page = response.add_each(keys.by_ref().take(LEASE_PAGE_SIZE), |page, key| page.bytes(2, lease(key)));
    page.number(3, keys.next().is_some().into())
}

/// Returns an API server's response to `kubectl get nodes -o wide`.
pub(super) fn node_table(node_id: MockNodeId, node_counts: ClusterNodeCounts) -> String {
    let columns = ["Name", "Status", "Roles", "Age", "Version", "Internal-IP", "External-IP", "OS-Image"];
    let columns: Vec<_> =
        columns.iter().chain(&["Kernel-Version", "Container-Runtime"]).map(|name| json!({ "name": name })).collect();
    let row = |(name, number): (String, u32)| {
        let (role, address) = match u8::try_from(number) {
            Ok(node) if node <= node_counts.control_plane_count => {
                ("control-plane", MockNodeId { node_number: node, ..node_id }.address())
            }
            _ => ("<none>", (WORKER_BASE_ADDRESS + number).into()),
        };
        let cells = json!([
            name,
            "Ready",
            role,
            "90d",
            "v1.34.4",
            address,
            "<none>",
            "Talos (v1.13.2)",
            "6.18.0-talos",
            "containerd://2.2.0"
        ]);
        json!({ "cells": cells, "object": null })
    };
    let rows: Vec<_> = node_names(node_counts).zip(1..).map(row).collect();
    json!({ "kind": "Table", "columnDefinitions": columns, "rows": rows }).to_string()
}

fn talos_response(method: &str, node_id: MockNodeId) -> Option<ProtoBuilder> {
    let response = ProtoBuilder::default().bytes(1, ProtoBuilder::default().bytes(1, node_id.name()));
    let now = unix_time();
    let uptime = now.as_secs_f64() % 1e6;
    Some(match method {
        "Version" => response.bytes(2, ProtoBuilder::default().bytes(1, "v1.13.2")),
        "ServiceList" => response.add_each(TALOS_SERVICES, |list, id| {
            let healthy = ProtoBuilder::default().number(2, 1);
            list.bytes(2, ProtoBuilder::default().bytes(1, id).bytes(2, "Running").bytes(4, healthy))
        }),
        "Containers" => response.add_each(PODS, |list, name| {
            let pod = format!("kube-system/{name}-{}", node_id.name());
            let info = ProtoBuilder::default().bytes(1, "k8s.io").bytes(2, format!("{pod}:{name}:0123456789ab"));
            let info = info.bytes(3, "registry.k8s.io/x:v1.34.4").number(4, 2_000).bytes(5, "CONTAINER_RUNNING");
            list.bytes(2, info.bytes(6, pod).bytes(7, name).bytes(9, "0123456789ab".repeat(5)))
        }),
        "Memory" => {
            response.bytes(2, ProtoBuilder::default().number(1, 16 << 20).number(2, 6 << 20).number(3, 10 << 20))
        }
        "LoadAvg" => response.double(2, 0.5).double(3, 0.5).double(4, 0.5),
        "SystemStat" => {
            let times = ProtoBuilder::default().double(1, uptime * 0.3).double(3, uptime * 0.1).double(4, uptime * 3.5);
            response.number(2, 1_700_000_000).bytes(3, times).number(9, 2)
        }
        "DiskStats" => response.bytes(3, ProtoBuilder::default().bytes(1, "sda").number(6, uptime as u64 * 30)),
        "Mounts" => {
            let disk = ProtoBuilder::default().bytes(1, "/dev/sda6").number(2, 100 << 30).number(3, 80 << 30);
            response.bytes(2, disk.bytes(4, "/var"))
        }
        _ => return None,
    })
}

/// Returns the event that ends a watch's initial sync, which carries the machine's time.
fn bootstrapped_event() -> ProtoBuilder {
    let now = unix_time();
    let now = ProtoBuilder::default().number(1, now.as_secs()).number(2, now.subsec_nanos().into());
    ProtoBuilder::default()
        .bytes(1, ProtoBuilder::default().bytes(1, ProtoBuilder::default().bytes(7, now)))
        .number(2, 3)
}

/// Returns a machine's stage or host name resource.
fn resource_response(request: &[u8], node_id: MockNodeId) -> Option<ProtoBuilder> {
    let mentions = |kind: &str| request.windows(kind.len()).any(|part| part == kind.as_bytes());
    let content = if mentions("MachineStatuses") {
        ProtoBuilder::default().number(1, 4).bytes(2, ProtoBuilder::default().number(1, 1))
    } else if mentions("HostnameStatuses") {
        ProtoBuilder::default().bytes(1, node_id.name())
    } else {
        return None;
    };
    Some(ProtoBuilder::default().bytes(2, ProtoBuilder::default().bytes(1, content)))
}

/// Returns the body of etcd's `/metrics`.
pub(super) fn etcd_metrics() -> String {
    let mut text = ETCD_METRICS_SAMPLE.to_owned();
    for index in 0.. {
        if text.len() >= FULL_ETCD_METRICS_BYTES {
            break;
        }
        let labels = format!("grpc_code=\"Aborted\",grpc_method=\"Call{index}\",grpc_service=\"etcdserverpb.KV\"");
        let _ = writeln!(text, "grpc_server_handled_total{{{labels},grpc_type=\"unary\"}} 0");
    }
    text
}

/// Returns the body of an API server's `/metrics`, most of which is histogram buckets.
pub(super) fn apiserver_metrics() -> String {
    let mut text = "process_start_time_seconds 1771286400\n".to_owned();
    for index in 0.. {
        if text.len() >= APISERVER_METRICS_BYTES {
            break;
        }
        let labels = format!(r#"component="apiserver",resource="kind{index}",scope="cluster",verb="GET""#);
        let _ = writeln!(text, r#"apiserver_request_total{{code="200",{labels}}} 3"#);
        for part in ["sum", "count"] {
            let _ = writeln!(text, "apiserver_request_duration_seconds_{part}{{{labels}}} 3");
        }
        for bound in 0..APISERVER_LINES_PER_REQUEST_KIND {
            let _ = writeln!(text, r#"apiserver_request_duration_seconds_bucket{{{labels},le="{bound}"}} 3"#);
        }
    }
    text
}

pub(super) fn etcd_metrics_without_leader() -> String {
    etcd_metrics().replace("\netcd_server_has_leader 1\n", "\netcd_server_has_leader 0\n")
}

fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
