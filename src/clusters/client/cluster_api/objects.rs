//! What a Cluster and its Machines say about a node, in v1beta1 and v1beta2 alike.
//!
//! The names are those of `api/core/v1beta1` and `api/core/v1beta2` in sigs.k8s.io/cluster-api 1.13. v1beta1 has the
//! conditions of v1beta2 under `status.v1beta2`, from Cluster API 1.9 on.

use std::collections::BTreeMap;
use std::net::IpAddr;

use defib_engine::observation::{ClusterApi, Replaced};
use serde::Deserialize;
use serde::de::IgnoredAny;

// Cluster API asks only whether these annotations exist.
const PAUSED: &str = "cluster.x-k8s.io/paused";
const DELETE: &str = "cluster.x-k8s.io/delete-machine";
const REMEDIATE: &str = "cluster.x-k8s.io/remediate-machine";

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
struct Condition {
    r#type: String,
    status: String,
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

    fn says(&self, condition: &str, status: &str) -> bool {
        let mut all = self.status.conditions.iter().chain(&self.status.v1beta2.conditions);
        all.any(|one| one.r#type == condition && one.status == status)
    }

    /// A MachineHealthCheck sets one of the conditions to false when it hands the Machine over.
    fn is_remediated(&self) -> bool {
        self.has(REMEDIATE) || ["OwnerRemediated", "ExternallyRemediated"].iter().any(|one| self.says(one, "False"))
    }

    fn replaced(&self) -> Option<Replaced> {
        let reasons = [
            (self.metadata.deletion_timestamp.is_some(), Replaced::Deleting),
            (self.has(DELETE), Replaced::Marked),
            (self.says("Updating", "True"), Replaced::Updating),
            (self.says("UpToDate", "False"), Replaced::Outdated),
        ];
        reasons.into_iter().find_map(|(is, why)| is.then_some(why))
    }
}

/// The marks of the node with this name and address. Its Machine has its name, or else its address. An old Machine and
/// its successor may share both: then the marks of both count.
pub(super) fn marks(cluster: &Cluster, machines: &Machines, (node, address): (&str, IpAddr)) -> ClusterApi {
    let by_name = machines.items.iter().any(|one| one.is_called(node));
    let own = || machines.items.iter().filter(|one| if by_name { one.is_called(node) } else { one.is_at(address) });
    let paused = [
        (cluster.spec.paused == Some(true) || cluster.metadata.annotations.contains_key(PAUSED), "the cluster"),
        (own().any(|one| one.has(PAUSED)), "the machine"),
    ];
    ClusterApi {
        paused: paused.into_iter().find_map(|(is, what)| is.then(|| what.to_owned())),
        remediated: own().any(Machine::is_remediated),
        replaced: own().find_map(Machine::replaced),
        unlisted: own().next().is_none(),
    }
}
