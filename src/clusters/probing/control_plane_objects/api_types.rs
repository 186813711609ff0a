//! The fields that defib reads from Leases, Nodes, Pods and Events, and their conversion to the engine's types.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use defib_engine::observation::{
    APISERVER_POD_NAME, CONTROLLER_MANAGER_POD_NAME, MirrorPod, NodeProgram, PodExit, SCHEDULER_POD_NAME,
};
use defib_formats::sanitize::sanitize_server_text;
use defib_node_logs::parsers::secrets::mask_secrets_and_shorten;
use serde::Deserialize;

const CONTROL_PLANE_CONTAINERS: [&str; 4] =
    ["etcd", APISERVER_POD_NAME, CONTROLLER_MANAGER_POD_NAME, SCHEDULER_POD_NAME];

#[derive(Debug, Deserialize)]
pub(in crate::probing) struct ObjectList<T> {
    items: Option<Vec<T>>,
}

impl<T> ObjectList<T> {
    pub(in crate::probing) fn into_items(self) -> Vec<T> {
        self.items.unwrap_or_default()
    }
}

/// An RFC 3339 time on the clock of the object's writer. Holds `None` for null and for other text.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(from = "Option<String>")]
pub(in crate::probing) struct ApiTime(pub(in crate::probing) Option<SystemTime>);

impl From<Option<String>> for ApiTime {
    fn from(text: Option<String>) -> ApiTime {
        ApiTime(text.and_then(|text| humantime::parse_rfc3339(&text).ok()))
    }
}

/// Returns the time from `earlier` to `later`, or zero if `later` is before `earlier`.
pub(in crate::probing) fn time_between(earlier: SystemTime, later: SystemTime) -> Duration {
    later.duration_since(earlier).unwrap_or_default()
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ObjectMeta {
    pub(super) name: String,
    labels: BTreeMap<String, String>,
}

impl ObjectMeta {
    /// Returns the name if it is a DNS name, as Kubernetes requires, and can thus be part of a URL.
    pub(super) fn url_safe_name(&self) -> Option<&str> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
        let is_valid = self.name.len() <= 253
            && self.name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && self.name.bytes().all(is_allowed);
        if is_valid { Some(&self.name) } else { None }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Lease {
    pub(super) metadata: ObjectMeta,
    pub(super) spec: LeaseSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct LeaseSpec {
    holder_identity: String,
    pub(super) lease_duration_seconds: u64,
    pub(super) lease_transitions: u64,
    pub(super) renew_time: ApiTime,
}

impl Lease {
    /// Returns the holder, which is empty if the lease was released, and how often the holder has changed.
    pub(crate) fn into_holder(self) -> (String, u64) {
        (self.spec.holder_identity, self.spec.lease_transitions)
    }

    pub(super) fn duration_unless_released(&self) -> Option<Duration> {
        let seconds = u32::try_from(self.spec.lease_duration_seconds).unwrap_or(u32::MAX);
        (!self.spec.holder_identity.is_empty()).then(|| Duration::from_secs(seconds.into()))
    }

    /// Returns whether this node renews the lease. An API server's lease has the hostname in a label. The holder of a
    /// kubelet's lease is the hostname, and the holder of a leader lease is `HOSTNAME_UUID`.
    pub(super) fn is_written_by(&self, node: &str) -> bool {
        let holder = self.spec.holder_identity.split('_').next().unwrap_or_default();
        let host = self.metadata.labels.get("kubernetes.io/hostname").map_or(holder, String::as_str);
        let host = host.to_ascii_lowercase();
        let adds_domain = |long: &str, short: &str| long.strip_prefix(short).is_some_and(|rest| rest.starts_with('.'));
        host == node || adds_domain(&host, node) || adds_domain(node, &host)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Node {
    pub(super) metadata: ObjectMeta,
    pub(super) spec: NodeSpec,
    status: NodeStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct NodeSpec {
    pub(super) unschedulable: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NodeStatus {
    addresses: Vec<NodeAddress>,
    conditions: Vec<NodeCondition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NodeAddress {
    address: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NodeCondition {
    r#type: String,
    status: String,
    message: String,
}

impl Node {
    pub(super) fn has_address(&self, address: IpAddr) -> bool {
        self.status.addresses.iter().any(|entry| entry.address.parse() == Ok(address))
    }

    fn ready_condition(&self) -> Option<&NodeCondition> {
        self.status.conditions.iter().find(|condition| condition.r#type == "Ready")
    }

    pub(super) fn is_ready(&self) -> Option<bool> {
        self.ready_condition().map(|condition| condition.status == "True")
    }

    /// Only the kubelet sets the condition to False. The controller manager sets it to Unknown.
    pub(super) fn not_ready_message(&self) -> Option<String> {
        let condition = self.ready_condition().filter(|condition| condition.status == "False")?;
        Some(mask_secrets_and_shorten(&condition.message))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Pod {
    metadata: ObjectMeta,
    spec: PodSpec,
    status: PodStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodSpec {
    node_name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodStatus {
    container_statuses: Vec<ContainerStatus>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerStatus {
    name: String,
    ready: bool,
    restart_count: u64,
    state: ContainerState,
    last_state: ContainerState,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerState {
    running: Option<StateDetails>,
    waiting: Option<StateDetails>,
    terminated: Option<StateDetails>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StateDetails {
    reason: String,
    exit_code: i64,
    started_at: ApiTime,
    finished_at: ApiTime,
}

impl Pod {
    pub(super) fn is_on_node(&self, node: &str) -> bool {
        self.spec.node_name == node
    }

    /// Converts the status of one container. `node_time` is the current time on the node's clock.
    fn to_mirror_pod(&self, component: &str, node_time: SystemTime) -> Option<MirrorPod> {
        let status = self.status.container_statuses.iter().find(|status| status.name == component)?;
        let age = |time: ApiTime| Some(time_between(time.0?, node_time));
        let to_exit = |exit: &StateDetails| {
            let finished_at = exit.finished_at.0?;
            // A container that could not be started has the start time 1970.
            let started_at = exit.started_at.0.filter(|time| *time > SystemTime::UNIX_EPOCH).unwrap_or(finished_at);
            Some(PodExit {
                exit_code: exit.exit_code,
                reason: sanitize_server_text(&exit.reason),
                age: time_between(finished_at, node_time),
                run_duration: time_between(started_at, finished_at),
            })
        };
        Some(MirrorPod {
            name: component.to_owned(),
            is_ready: status.ready,
            running_for: status.state.running.as_ref().map(|running| age(running.started_at).unwrap_or_default()),
            waiting_reason: status.state.waiting.as_ref().map(|waiting| sanitize_server_text(&waiting.reason)),
            restart_count: status.restart_count,
            last_exit: status.state.terminated.as_ref().or(status.last_state.terminated.as_ref()).and_then(to_exit),
            last_warning: None,
        })
    }
}

/// Returns the control plane's mirror pods on one node, at most one for each component.
pub(super) fn mirror_pods_on_node(pods: &[Pod], node: &str, node_time: SystemTime) -> Vec<MirrorPod> {
    let find = |component: &str| {
        let pod = pods.iter().find(|pod| pod.is_on_node(node) && pod.metadata.name == format!("{component}-{node}"))?;
        pod.to_mirror_pod(component, node_time)
    };
    CONTROL_PLANE_CONTAINERS.into_iter().filter_map(find).collect()
}

/// A node may have several, during a rollout or if another instance serves Services. One that runs counts.
pub(super) fn kube_vip_pod_on_node(pods: &[Pod], node: &str, node_time: SystemTime) -> Option<MirrorPod> {
    let own = pods.iter().filter(|pod| pod.is_on_node(node));
    own.filter_map(|pod| pod.to_mirror_pod(NodeProgram::KubeVip.name(), node_time)).max_by_key(|pod| pod.running_for)
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Event {
    reason: String,
    message: String,
    last_timestamp: ApiTime,
}

/// Returns the message of the newest event within `max_age`. A BackOff event only repeats the pod's state, so any other
/// event is preferred.
pub(super) fn newest_warning(events: &[Event], node_time: SystemTime, max_age: Duration) -> Option<String> {
    let is_recent = |event: &&Event| event.last_timestamp.0.is_some_and(|time| time_between(time, node_time) < max_age);
    let newest =
        events.iter().filter(is_recent).max_by_key(|event| (event.reason != "BackOff", event.last_timestamp.0))?;
    // The kubelet appends the pod's name and UID to a BackOff message.
    let message = newest.message.split(" in pod ").next().unwrap_or_default();
    Some(mask_secrets_and_shorten(message))
}
