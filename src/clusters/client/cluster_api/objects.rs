//! Derives a node's status from a Cluster and its Machines, for both v1beta1 and v1beta2.
//!
//! The names are those of `api/core/v1beta1` and `api/core/v1beta2` in sigs.k8s.io/cluster-api 1.13. v1beta1 has the
//! conditions of v1beta2 under `status.v1beta2`, since Cluster API 1.9.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use defib_engine::observation::{ClusterApiState, MachineReplacement};
use serde::Deserialize;
use serde::de::IgnoredAny;

// Cluster API only checks whether these annotations exist.
const PAUSED_ANNOTATION: &str = "cluster.x-k8s.io/paused";
const DELETE_ANNOTATION: &str = "cluster.x-k8s.io/delete-machine";
const REMEDIATE_ANNOTATION: &str = "cluster.x-k8s.io/remediate-machine";

/// A MachineHealthCheck sets one of these conditions to false when it requests a remediation.
const REMEDIATION_CONDITIONS: [&str; 2] = ["OwnerRemediated", "ExternallyRemediated"];
/// A remediation request is ignored if no deletion follows within this time. Talos's provider never clears requests.
const REMEDIATION_TIMEOUT: Duration = Duration::from_secs(15 * 60);

#[derive(Debug, Deserialize)]
pub(super) struct CapiCluster {
    metadata: CapiMetadata,
    #[serde(default)]
    spec: CapiClusterSpec,
}

impl CapiCluster {
    pub(super) fn is_paused(&self) -> bool {
        self.spec.paused == Some(true) || self.metadata.annotations.contains_key(PAUSED_ANNOTATION)
    }
}

#[derive(Debug, Default, Deserialize)]
struct CapiClusterSpec {
    paused: Option<bool>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CapiMetadata {
    name: String,
    #[serde(default)]
    annotations: BTreeMap<String, IgnoredAny>,
    deletion_timestamp: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct CapiMachineList {
    items: Vec<CapiMachine>,
}

#[derive(Debug, Deserialize)]
struct CapiMachine {
    metadata: CapiMetadata,
    #[serde(default)]
    status: CapiMachineStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct CapiMachineStatus {
    node_ref: Option<CapiNodeRef>,
    addresses: Vec<CapiMachineAddress>,
    conditions: Vec<CapiCondition>,
    v1beta2: CapiV1Beta2Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct CapiV1Beta2Status {
    conditions: Vec<CapiCondition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct CapiNodeRef {
    name: String,
}

#[derive(Debug, Deserialize)]
struct CapiMachineAddress {
    address: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CapiCondition {
    r#type: String,
    status: String,
    reason: Option<String>,
    last_transition_time: Option<String>,
}

impl CapiCondition {
    /// Whether it changed within [`REMEDIATION_TIMEOUT`]. A time that is missing or in the future counts as recent.
    fn is_recent(&self, now: SystemTime) -> bool {
        let changed = self.last_transition_time.as_deref().and_then(|time| humantime::parse_rfc3339(time).ok());
        changed.and_then(|changed| now.duration_since(changed).ok()).is_none_or(|age| age < REMEDIATION_TIMEOUT)
    }
}

impl CapiMachine {
    fn matches_name(&self, node: &str) -> bool {
        self.status.node_ref.as_ref().is_some_and(|node_ref| node_ref.name == node) || self.metadata.name == node
    }

    fn has_address(&self, address: IpAddr) -> bool {
        self.status.addresses.iter().any(|entry| entry.address.parse() == Ok(address))
    }

    fn has_annotation(&self, annotation: &str) -> bool {
        self.metadata.annotations.contains_key(annotation)
    }

    /// v1beta1 may have a condition in both of its lists.
    fn conditions(&self, name: &str, status: &str) -> impl Iterator<Item = &CapiCondition> {
        let both_lists = self.status.conditions.iter().chain(&self.status.v1beta2.conditions);
        both_lists.filter(move |condition| condition.r#type == name && condition.status == status)
    }

    fn has_condition(&self, condition: &str, status: &str) -> bool {
        self.conditions(condition, status).next().is_some()
    }

    /// Whether a remediation is expected. The health check does not withdraw its request when the Machine recovers, so
    /// the request counts only while the check fails. Its age begins again with each failure.
    fn is_being_remediated(&self, now: SystemTime) -> bool {
        let failed = || self.conditions("HealthCheckSucceeded", "False");
        let is_pending = |name: &str| {
            let requests = || self.conditions(name, "False");
            requests().next().is_some()
                && requests().all(|request| request.reason.as_deref() != Some("CannotBeRemediated"))
                && requests().chain(failed()).any(|condition| condition.is_recent(now))
        };
        self.has_annotation(REMEDIATE_ANNOTATION)
            || failed().next().is_some() && REMEDIATION_CONDITIONS.into_iter().any(is_pending)
    }

    fn replacement_reason(&self) -> Option<MachineReplacement> {
        if self.metadata.deletion_timestamp.is_some() {
            Some(MachineReplacement::Deleting)
        } else if self.has_annotation(DELETE_ANNOTATION) {
            Some(MachineReplacement::MarkedForDeletion)
        } else if self.has_condition("Updating", "True") {
            Some(MachineReplacement::UpdatingInPlace)
        } else if self.has_condition("UpToDate", "False") {
            Some(MachineReplacement::Outdated)
        } else {
            None
        }
    }
}

/// Returns the status of the node with this name and address. Its Machine is matched by name, or else by address. An
/// old Machine and its successor may share both; then both count.
pub(super) fn machine_status(
    cluster: &CapiCluster,
    machines: &CapiMachineList,
    node: &str,
    address: IpAddr,
    now: SystemTime,
) -> ClusterApiState {
    let by_name = machines.items.iter().any(|machine| machine.matches_name(node));
    let matching = || {
        machines
            .items
            .iter()
            .filter(|machine| if by_name { machine.matches_name(node) } else { machine.has_address(address) })
    };
    let paused_resource_description = if cluster.is_paused() {
        Some("the cluster".to_owned())
    } else if matching().any(|machine| machine.has_annotation(PAUSED_ANNOTATION)) {
        Some("the machine".to_owned())
    } else {
        None
    };
    ClusterApiState {
        paused_resource_description,
        is_remediation_requested: matching().any(|machine| machine.is_being_remediated(now)),
        replacement_reason: matching().find_map(CapiMachine::replacement_reason),
        has_no_matching_machine: matching().next().is_none(),
    }
}
