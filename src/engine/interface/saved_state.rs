//! The state that a new process restores from the journal.
//!
//! The journal crate loads it.

use std::collections::{BTreeMap, BTreeSet};

use crate::finding::FindingKey;
use crate::interface::record::{Explanation, FindingsLeftOpenByPlaybook};
use crate::observation::{ClusterId, EtcdDataVersion};
use crate::safety::action_ledger::{ExhaustedPlaybookAck, StepReservation, TimestampedJournalRow};
use crate::safety::blocking_evidence::BlockingFact;
use crate::safety::pause::ClusterPause;
use crate::safety::post_repair_regression::PostRepairRegression;
use crate::state::apiserver_route::ApiRoute;

/// The state that an earlier process left in the journal.
#[derive(Clone, Debug, Default)]
pub struct SavedState {
    /// The repair steps that still count toward a rate limit.
    pub rate_limit_reservations: Vec<StepReservation>,
    /// The highest incident number ever used, by cluster.
    pub last_incident_number: BTreeMap<ClusterId, u64>,
    /// The highest run number ever used, by cluster.
    pub last_run_number: BTreeMap<ClusterId, u64>,
    /// Whether defib was bypassing the VIP, and through which API servers, by cluster.
    pub api_routes: BTreeMap<ClusterId, ApiRoute>,
    /// Each cluster's latest manual pause, even if it has expired, unless the cluster was resumed since.
    pub per_cluster_pauses: BTreeMap<ClusterId, TimestampedJournalRow<ClusterPause>>,
    /// The latest pause of all clusters, for each monitored cluster that was not resumed since. Also applies to newly
    /// added clusters.
    pub global_pauses: BTreeMap<ClusterId, TimestampedJournalRow<ClusterPause>>,
    /// The newest `defib ack` of each playbook on each node. It lets a playbook that defib gave up on run again.
    pub exhausted_playbook_acks: Vec<TimestampedJournalRow<ExhaustedPlaybookAck>>,
    /// The incidents that were open, by cluster, the oldest first.
    pub open_incidents: BTreeMap<ClusterId, Vec<OpenIncident>>,
    /// The findings that runs left open and nobody acknowledged since, by cluster.
    pub findings_unresolved_by_runs: BTreeMap<ClusterId, Vec<FindingsLeftOpenByPlaybook>>,
    /// Unacknowledged regressions after a step, by cluster.
    pub unacknowledged_regressions: BTreeMap<ClusterId, PostRepairRegression>,
    /// The identity and the highest etcd revision, by cluster.
    pub etcd_data_versions: BTreeMap<ClusterId, EtcdDataVersion>,
    /// What blocked repairs, by cluster.
    pub blocking_evidence: BTreeMap<ClusterId, TimestampedJournalRow<Vec<BlockingFact>>>,
}

/// An incident that an earlier process left open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenIncident {
    pub id: String,
    pub root_cause: FindingKey,
    /// Never empty.
    pub findings: BTreeSet<FindingKey>,
    /// `None` if an older version recorded the incident.
    pub explanation: Option<Explanation>,
}
