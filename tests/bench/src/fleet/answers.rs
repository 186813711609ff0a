//! What a control plane that is well answers, in protocol buffers and in Prometheus text.
//!
//! The messages are written by their fields' numbers: of each answer the bench needs a few fields, and a real one's
//! size.

use std::fmt::Write as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::json;

use super::swarm::{Place, Shape};

/// A real etcd's figures without what nobody here reads, which is most of them.
const FIGURES: &str = include_str!("../../../expositions/etcd-3.6.16.txt");
/// So large is all that an etcd tells.
const FIGURES_BYTES: usize = 134_000;
/// A machine has so many lines in its kernel's log.
const KERNEL_LINES: u64 = 900;
/// Its applied index grows by so many a second.
const ENTRIES_A_SECOND: u64 = 10;
/// Where Kubernetes keeps the nodes' leases, and after how many seconds a kubelet renews its own.
const LEASES: &str = "/registry/leases/kube-node-lease/";
const RENEWED_EVERY_S: u64 = 10;
/// So many leases does defib ask for at once.
const PAGE: usize = 180;
const SERVICES: [&str; 8] = ["apid", "containerd", "cri", "etcd", "kubelet", "machined", "trustd", "udevd"];
const PODS: [&str; 5] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-flannel", "kube-proxy"];

/// A message as it is written.
#[derive(Clone, Default)]
struct Message(Vec<u8>);

impl Message {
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

    fn each<T>(self, of: impl IntoIterator<Item = T>, add: impl Fn(Self, T) -> Self) -> Self {
        of.into_iter().fold(self, add)
    }

    /// As gRPC sends it.
    fn framed(&self) -> Vec<u8> {
        let length = u32::try_from(self.0.len()).unwrap_or(u32::MAX);
        [&[0], length.to_be_bytes().as_slice(), &self.0].concat()
    }
}

impl AsRef<[u8]> for Message {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// The answer's messages, framed; none where a control plane knows no such call.
pub(super) fn grpc(path: &str, question: &[u8], place: Place, shape: Shape) -> Option<Vec<u8>> {
    let (service, call) = path.trim_start_matches('/').split_once('/')?;
    let message = match service {
        "machine.MachineService" => {
            // Nobody asks for them while an API server runs; they are empty then.
            if call == "Logs" {
                return Some(Vec::new());
            }
            if call == "Dmesg" {
                let line =
                    |at| format!("kern: info: [2026-01-01T00:00:00.{at:06}Z]: usb 1-1.{at}: New USB device found");
                return Some((0..KERNEL_LINES).flat_map(|at| Message::default().bytes(2, line(at)).framed()).collect());
            }
            Message::default().bytes(1, talos(call, place)?)
        }
        "cosi.resource.State" if call == "Watch" => Message::default().bytes(1, all_was_sent()),
        "cosi.resource.State" => Message::default().bytes(1, resource(question, place)?),
        _ => etcd(call, question, place, shape)?,
    };
    Some(message.framed())
}

fn etcd(call: &str, question: &[u8], Place { cluster, node }: Place, shape: Shape) -> Option<Message> {
    let member = |node: u8| 0xab00 + u64::from(node);
    let index = since_1970().as_secs() * ENTRIES_A_SECOND;
    let header = Message::default().number(1, 0xc0_ffee + u64::from(cluster)).number(2, member(node)).number(3, index);
    let answer = Message::default().bytes(1, header.number(4, 7));
    Some(match call {
        "Status" => {
            let status = answer.bytes(2, "3.6.16").number(3, 60 << 20).number(4, member(1)).number(5, index);
            status.number(6, 7).number(7, index).number(9, 40 << 20).bytes(11, "3.6.0").number(12, 8 << 30)
        }
        "MemberList" => answer.each(1..=shape.planes, |list, node| {
            let [peers, clients] =
                [2380, 2379].map(|port| format!("https://{}:{port}", Place { cluster, node }.address()));
            let about = Message::default().number(1, member(node)).bytes(2, format!("cp{node}"));
            list.bytes(2, about.bytes(3, peers).bytes(4, clients))
        }),
        "Range" => leases(answer, question, shape),
        "Alarm" => answer,
        _ => return None,
    })
}

/// The names of all nodes, in the order of their keys.
fn names(Shape { planes, workers }: Shape) -> impl Iterator<Item = String> {
    (1..=planes).map(|node| format!("cp{node}")).chain((1..=workers).map(|worker| format!("worker-{worker:04}")))
}

/// A page of the nodes' leases, if the question begins at one of their keys, or the number of namespaces. No other key
/// exists.
fn leases(answer: Message, question: &[u8], shape: Shape) -> Message {
    // Behind gRPC's five bytes come the number of the first field, its length and the key.
    let from = question.get(6).and_then(|length| question.get(7..7 + usize::from(*length)));
    if from == Some(b"/registry/namespaces/") {
        return answer.number(4, 4);
    }
    let Some(from) = from.filter(|from| from.starts_with(LEASES.as_bytes())) else { return answer };
    let mut keys = names(shape).map(|name| format!("{LEASES}{name}")).filter(|key| key.as_bytes() >= from);
    let revision = since_1970().as_secs() / RENEWED_EVERY_S;
    let lease = |key| Message::default().bytes(1, key).number(2, 1).number(3, revision).number(4, revision);
    let page = answer.each(keys.by_ref().take(PAGE), |page, key| page.bytes(2, lease(key)));
    page.number(3, keys.next().is_some().into())
}

/// What an API server answers to `kubectl get nodes -o wide`.
pub(super) fn nodes(place: Place, shape: Shape) -> String {
    let columns = ["Name", "Status", "Roles", "Age", "Version", "Internal-IP", "External-IP", "OS-Image"];
    let columns: Vec<_> =
        columns.iter().chain(&["Kernel-Version", "Container-Runtime"]).map(|name| json!({ "name": name })).collect();
    let row = |(name, number): (String, u32)| {
        let (role, address) = match u8::try_from(number) {
            Ok(node) if node <= shape.planes => ("control-plane", Place { node, ..place }.address()),
            _ => ("<none>", (0x7f09_0000 + number).into()),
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
    let rows: Vec<_> = names(shape).zip(1..).map(row).collect();
    json!({ "kind": "Table", "columnDefinitions": columns, "rows": rows }).to_string()
}

fn talos(call: &str, place: Place) -> Option<Message> {
    let answer = Message::default().bytes(1, Message::default().bytes(1, place.name()));
    let now = since_1970();
    let up = now.as_secs_f64() % 1e6;
    Some(match call {
        "Version" => answer.bytes(2, Message::default().bytes(1, "v1.13.2")),
        "ServiceList" => answer.each(SERVICES, |list, id| {
            let healthy = Message::default().number(2, 1);
            list.bytes(2, Message::default().bytes(1, id).bytes(2, "Running").bytes(4, healthy))
        }),
        "Containers" => answer.each(PODS, |list, name| {
            let pod = format!("kube-system/{name}-{}", place.name());
            let about = Message::default().bytes(1, "k8s.io").bytes(2, format!("{pod}:{name}:0123456789ab"));
            let about = about.bytes(3, "registry.k8s.io/x:v1.34.4").number(4, 2_000).bytes(5, "CONTAINER_RUNNING");
            list.bytes(2, about.bytes(6, pod).bytes(7, name).bytes(9, "0123456789ab".repeat(5)))
        }),
        "Memory" => answer.bytes(2, Message::default().number(1, 16 << 20).number(2, 6 << 20).number(3, 10 << 20)),
        "LoadAvg" => answer.double(2, 0.5).double(3, 0.5).double(4, 0.5),
        "SystemStat" => {
            let times = Message::default().double(1, up * 0.3).double(3, up * 0.1).double(4, up * 3.5);
            answer.number(2, 1_700_000_000).bytes(3, times).number(9, 2)
        }
        "DiskStats" => answer.bytes(3, Message::default().bytes(1, "sda").number(6, up as u64 * 30)),
        "Mounts" => {
            let disk = Message::default().bytes(1, "/dev/sda6").number(2, 100 << 30).number(3, 80 << 30);
            answer.bytes(2, disk.bytes(4, "/var"))
        }
        _ => return None,
    })
}

/// The end of a watch's beginning, which has the machine's time.
fn all_was_sent() -> Message {
    let now = since_1970();
    let now = Message::default().number(1, now.as_secs()).number(2, now.subsec_nanos().into());
    Message::default().bytes(1, Message::default().bytes(1, Message::default().bytes(7, now))).number(2, 3)
}

/// A machine's stage and its name.
fn resource(question: &[u8], place: Place) -> Option<Message> {
    let asks = |kind: &str| question.windows(kind.len()).any(|part| part == kind.as_bytes());
    let content = if asks("MachineStatuses") {
        Message::default().number(1, 4).bytes(2, Message::default().number(1, 1))
    } else if asks("HostnameStatuses") {
        Message::default().bytes(1, place.name())
    } else {
        return None;
    };
    Some(Message::default().bytes(2, Message::default().bytes(1, content)))
}

/// What an etcd's `/metrics` shows.
pub(super) fn figures() -> String {
    let mut text = FIGURES.to_owned();
    for at in 0.. {
        if text.len() >= FIGURES_BYTES {
            break;
        }
        let labels = format!("grpc_code=\"Aborted\",grpc_method=\"Call{at}\",grpc_service=\"etcdserverpb.KV\"");
        let _ = writeln!(text, "grpc_server_handled_total{{{labels},grpc_type=\"unary\"}} 0");
    }
    text
}

fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
