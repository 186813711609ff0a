//! What a Cluster and its Machines say about a node, in v1beta1 and v1beta2 alike.
//!
//! The names are those of `api/core/v1beta1` and `api/core/v1beta2` in sigs.k8s.io/cluster-api 1.13. v1beta1 has the
//! conditions of v1beta2 under `status.v1beta2`, from Cluster API 1.9 on.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use defib_engine::observation::{ClusterApiState, MachineReplacement};
use serde::Deserialize;
use serde::de::IgnoredAny;

// Cluster API asks only whether these annotations exist.
const PAUSED: &str = "cluster.x-k8s.io/paused";
const DELETE: &str = "cluster.x-k8s.io/delete-machine";
const REMEDIATE: &str = "cluster.x-k8s.io/remediate-machine";

/// A MachineHealthCheck sets one of these conditions to false when it requests a remediation.
const REMEDIATED: [&str; 2] = ["OwnerRemediated", "ExternallyRemediated"];
/// A request that no deletion follows within this time is ignored. Talos's provider neither acts on it nor clears it.
const REMEDIATION_WITHIN: Duration = Duration::from_secs(15 * 60);

#[derive(Debug, Deserialize)]
pub(super) struct Cluster {
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
}

#[derive(Debug, Default, Deserialize)]
struct Spec {
    paused: Option<bool>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    #[serde(default)]
    annotations: BTreeMap<String, IgnoredAny>,
    deletion_timestamp: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Machines {
    items: Vec<Machine>,
}

#[derive(Debug, Deserialize)]
struct Machine {
    metadata: Metadata,
    #[serde(default)]
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    node_ref: Option<NodeRef>,
    addresses: Vec<Address>,
    conditions: Vec<Condition>,
    v1beta2: Newer,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Newer {
    conditions: Vec<Condition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NodeRef {
    name: String,
}

#[derive(Debug, Deserialize)]
struct Address {
    address: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Condition {
    r#type: String,
    status: String,
    reason: Option<String>,
    last_transition_time: Option<String>,
}

impl Condition {
    /// Whether it changed within [`REMEDIATION_WITHIN`]. A time that is missing or in the future counts as recent.
    fn is_recent(&self, now: SystemTime) -> bool {
        let changed = self.last_transition_time.as_deref().and_then(|time| humantime::parse_rfc3339(time).ok());
        changed.and_then(|changed| now.duration_since(changed).ok()).is_none_or(|age| age < REMEDIATION_WITHIN)
    }
}

impl Machine {
    fn is_called(&self, node: &str) -> bool {
        self.status.node_ref.as_ref().is_some_and(|one| one.name == node) || self.metadata.name == node
    }

    fn is_at(&self, address: IpAddr) -> bool {
        self.status.addresses.iter().any(|one| one.address.parse() == Ok(address))
    }

    fn has(&self, annotation: &str) -> bool {
        self.metadata.annotations.contains_key(annotation)
    }

    /// v1beta1 may have a condition in both of its lists.
    fn conditions(&self, name: &str, status: &str) -> impl Iterator<Item = &Condition> {
        let all = self.status.conditions.iter().chain(&self.status.v1beta2.conditions);
        all.filter(move |condition| condition.r#type == name && condition.status == status)
    }

    fn says(&self, condition: &str, status: &str) -> bool {
        self.conditions(condition, status).next().is_some()
    }

    /// Whether a remediation is expected. The health check does not withdraw its request when the Machine recovers, so
    /// the request counts only while the check fails. Its age begins again with each failure.
    fn is_remediated(&self, now: SystemTime) -> bool {
        let failed = || self.conditions("HealthCheckSucceeded", "False");
        let is_pending = |name: &str| {
            let requests = || self.conditions(name, "False");
            requests().next().is_some()
                && requests().all(|request| request.reason.as_deref() != Some("CannotBeRemediated"))
                && requests().chain(failed()).any(|condition| condition.is_recent(now))
        };
        self.has(REMEDIATE) || failed().next().is_some() && REMEDIATED.into_iter().any(is_pending)
    }

    fn replaced(&self) -> Option<MachineReplacement> {
        let reasons = [
            (self.metadata.deletion_timestamp.is_some(), MachineReplacement::Deleting),
            (self.has(DELETE), MachineReplacement::Marked),
            (self.says("Updating", "True"), MachineReplacement::Updating),
            (self.says("UpToDate", "False"), MachineReplacement::Outdated),
        ];
        reasons.into_iter().find_map(|(is, why)| is.then_some(why))
    }
}

/// The marks of the node with this name and address. Its Machine has its name, or else its address. An old Machine and
/// its successor may share both: then the marks of both count.
pub(super) fn marks(
    cluster: &Cluster,
    machines: &Machines,
    (node, address): (&str, IpAddr),
    now: SystemTime,
) -> ClusterApiState {
    let by_name = machines.items.iter().any(|one| one.is_called(node));
    let own = || machines.items.iter().filter(|one| if by_name { one.is_called(node) } else { one.is_at(address) });
    let paused = [
        (cluster.spec.paused == Some(true) || cluster.metadata.annotations.contains_key(PAUSED), "the cluster"),
        (own().any(|one| one.has(PAUSED)), "the machine"),
    ];
    ClusterApiState {
        paused: paused.into_iter().find_map(|(is, what)| is.then(|| what.to_owned())),
        remediating: own().any(|machine| machine.is_remediated(now)),
        replacement: own().find_map(Machine::replaced),
        unlisted: own().next().is_none(),
    }
}
