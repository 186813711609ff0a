//! The published status of one cluster: findings, incidents and decisions.

mod queries;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::action::Action;
use crate::action::ActionRiskLevel;
use crate::finding::{FindingKey, Severity, StackLayer, Standing};
use crate::incident::Incident;
use crate::incident::etcd_restore_plan::EtcdRestorePlan;
use crate::interface::component_evidence::ComponentEvidence;
use crate::interface::maintenance_gate::MaintenanceGate;
use crate::interface::record::OutagePeriod;
use crate::interface::settings::ControlPlaneTopology;
use crate::interface::verdict::Verdict;
use crate::interface::vip_manager::VipManagerStatus;
use crate::observation::{ClusterChange, DefibLocation, Job, NodeName, SnapshotStatus, WorkerPool};
use crate::platform::Platform;
use crate::reason::UnknownVerdictReason;
use crate::safety::action_ledger::PlaybookRateLimitUsage;
use crate::safety::blocker::{Blocker, OPERATOR_PERMISSION_CHECK_NAME, SafetyCheckResults};
use crate::safety::pause::ClusterPause;
use crate::safety::playbook_test_evidence::PlaybookTestEvidence;
use crate::safety::post_repair_regression::PostRepairRegression;
use crate::state::apiserver_route::ApiRoute;
use crate::state::view::UnreadableCredential;
use crate::time::{ClockReading, HumanDuration, UnixMs};

/// A snapshot of one cluster's state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterStatus {
    /// When the cluster was evaluated.
    pub evaluated_at: ClockReading,
    /// Follows from the other fields.
    pub verdict: Verdict,
    /// The configured topology, with the datastore that defib has detected.
    pub topology: ControlPlaneTopology,
    /// The platform that the API server's version shows, if the configuration leaves it open.
    pub detected_platform: Option<Platform>,
    /// The open findings.
    pub findings: Vec<Finding>,
    /// Empty without a Kubernetes credential.
    pub jobs: Vec<(Job, JobState)>,
    /// Related facts and the situation, for the findings that nothing explains.
    pub finding_facts_and_steps: Vec<crate::diagnosis::root_cause_context::FindingContext>,
    /// The findings that kept returning, and have recovered lately. They do not affect the state.
    pub recovered_findings: Vec<Finding>,
    /// A finding is about to be confirmed, or needs another sample, so a few more seconds may change the verdict.
    pub is_undecided: bool,
    /// Set if the root cause is a fault that most nodes share.
    pub fault_on_node_majority: Option<FaultOnSeveralNodes>,
    /// Neither a cluster nor a connectivity test address responds, so defib's own network is down, not the clusters.
    pub is_own_network_down: bool,
    /// The findings that may or may not be present, because their rules lack data.
    pub unevaluated_findings: Arc<[UnevaluatedFinding]>,
    /// The open incidents, the oldest first.
    pub open_incidents: Vec<Incident>,
    /// How many outages ended in the last ten minutes.
    pub recent_outage_count: u32,
    /// The current outage, or one that ended within the last hour.
    pub latest_outage: Option<OutagePeriod>,
    /// Faults that are observed but have not lasted long enough for their findings to open.
    pub pending_findings: Vec<FindingKey>,
    /// The open findings based only on received log lines, which anybody could have sent.
    pub findings_from_unauthenticated_logs: BTreeSet<FindingKey>,
    /// The risks whose deadline is near.
    pub findings_near_deadline: BTreeSet<FindingKey>,
    /// What defib would do about the open findings, or why it is blocked.
    pub playbook_decisions: Vec<PlaybookDecision>,
    /// How much of each playbook's rate limits is used.
    pub rate_limit_usage: Arc<[PlaybookRateLimitUsage]>,
    /// The current run.
    pub active_run: Option<RunStatus>,
    /// The run that waits for an operator's approval.
    pub proposed_run: Option<ProposedRun>,
    /// The runs that an operator has approved and that have not begun, in order.
    pub approved_follow_ups: Vec<FollowUpRun>,
    /// The number of voting members of etcd.
    pub etcd_voter_count: usize,
    /// Which copy of the etcd data an operator should restore; `None` if quorum is not lost or enough voters respond.
    pub etcd_restore_plan: Option<EtcdRestorePlan>,
    /// A regression after a step. defib takes no further action until an operator acknowledges it.
    pub unacknowledged_repair_regression: Option<PostRepairRegression>,
    /// The active pauses: by command, by file, by a maintenance window.
    pub active_pauses: Vec<ClusterPause>,
    /// The node that holds the VIP, identified by its certificate; `None` if no node responds there or the holder is
    /// unknown.
    pub vip_holder: Option<NodeName>,
    /// `None` if no program on the nodes is known to move the VIP.
    pub vip_manager: Option<VipManagerStatus>,
    /// The port of the control plane endpoint, if the endpoint is a load balancer.
    pub load_balancer_port: Option<u16>,
    /// How to reach the Kubernetes API: through the VIP or directly.
    pub api_route: ApiRoute,
    /// Each node's metrics. All are `None` for a node that was never probed.
    pub node_metrics: BTreeMap<NodeName, NodeMetrics>,
    pub metric_thresholds: MetricThresholds,
    /// The worker nodes; `None` if unknown.
    pub workers: Option<WorkerPool>,
    /// The scheduled backups; `None` if there is no schedule, or their state is unknown.
    pub backups: Option<SnapshotStatus>,
    pub maintenance_gate: MaintenanceGate,
    /// Forces observe mode for this cluster; `None` if every configured credential is readable.
    pub unreadable_credentials: Option<UnreadableCredential>,
    pub is_journal_available: bool,
    /// The latest changes in the cluster, and those that preceded the open findings.
    pub recent_changes: Arc<[ClusterChange]>,
    pub component_evidence: Arc<ComponentEvidence>,
}

/// Whether the control plane does one of its jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobState {
    /// The last test passed, in at most this time on each node.
    Done(Duration),
    /// This finding says that it does not, on one node at least.
    Failing(FindingKey),
    /// The last test failed in this way, on one node or on all, but no finding is open yet.
    Missed(String, Option<NodeName>),
    /// The test has no current result, and why.
    Unknown(String),
    /// The operator has not added the objects that the test needs.
    NotSetUp,
    /// The test does not run, and why.
    NotChecked(String),
}

/// A fault that began on most nodes at the same time and that no lower layer explains, so the nodes share its cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultOnSeveralNodes {
    /// The affected nodes.
    pub nodes: Vec<NodeName>,
    /// The fault began on all affected nodes within this time.
    pub onset_window: Duration,
}

/// The metrics of one node. Rates and percentiles cover a recent time window. `None` means unknown, never zero.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeMetrics {
    /// etcd's WAL fsync latency, 99th percentile.
    pub fsync_p99: Option<Duration>,
    /// etcd's WAL fsync latency, median.
    pub fsync_p50: Option<Duration>,
    /// etcd's backend commit latency, 99th percentile.
    pub commit_p99: Option<Duration>,
    /// etcd's backend commit latency, median.
    pub commit_p50: Option<Duration>,
    /// The round-trip time between etcd members, 99th percentile.
    pub peer_round_trip_p99: Option<Duration>,
    /// Elections in the last 15 minutes, measured by the increase of the raft term. Elections before defib started do
    /// not count.
    pub recent_election_count: Option<u64>,
    /// The size of etcd's database file.
    pub db_size_bytes: Option<f64>,
    /// The largest size that etcd allows for that file.
    pub db_quota_bytes: Option<f64>,
    pub cpu_usage_percent: Option<f64>,
    /// CPU steal time: the share that the hypervisor gave to other guests.
    pub cpu_steal_percent: Option<f64>,
    pub memory_available_percent: Option<f64>,
    /// The one-minute load average.
    pub load_average_1m: Option<f64>,
    /// The node's clock minus defib's clock.
    pub clock_offset_ms: Option<i64>,
    /// The duration of the last `/readyz` request.
    pub apiserver_latency: Option<Duration>,
    /// When the API server's certificate expires.
    pub certificate_not_after: Option<UnixMs>,
    /// The node's VM ID, for the commands suggested to the operator.
    pub vm_id: Option<u64>,
    /// The node's VM has priority on its hypervisor host.
    pub has_cpu_priority: bool,
    /// The ID of the non-node guest that uses the most CPU on that host, for the same commands.
    pub busiest_guest_id: Option<u64>,
    /// Where defib itself runs on that host, for the same commands.
    pub defib_location_on_host: Option<DefibLocation>,
    /// The other known placeholders of the operator's steps, by name: see [`crate::diagnosis::placeholders`].
    pub next_step_placeholder_values: BTreeMap<String, String>,
    /// The conditions that decide which troubleshooting steps can work.
    pub observed_node_conditions: Vec<crate::diagnosis::ObservedNodeCondition>,
}

/// The values at which the [`NodeMetrics`] of the same names open a finding, with the configuration's overrides.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MetricThresholds {
    pub fsync_p99: Duration,
    pub commit_p99: Duration,
    pub recent_election_count: u64,
}

/// An open finding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub key: FindingKey,
    pub layer: StackLayer,
    pub severity: Severity,
    /// When the fault began according to the evidence, or else when defib first observed it.
    pub started_at: UnixMs,
    pub standing: Standing,
    /// The newest evidence: see [`Finding::evidence_with_staleness_note`].
    pub evidence_text: String,
    /// The nearest open findings that explain this one.
    pub explained_by: Vec<FindingKey>,
}

impl Finding {
    pub fn is_stale(&self) -> bool {
        matches!(self.standing, Standing::Stale(_))
    }

    /// Whether the finding is open only because it keeps returning.
    pub fn is_between_episodes(&self) -> bool {
        self.standing == Standing::Intermittent
    }

    /// Whether the finding has stayed open over several episodes.
    pub fn keeps_returning(&self) -> bool {
        self.is_between_episodes() || self.present_since() > self.started_at
    }

    /// When the current episode began.
    pub fn present_since(&self) -> UnixMs {
        if let Standing::Present(since) = self.standing { since } else { self.started_at }
    }

    /// Returns the latest evidence, followed by `(as of 4m20s ago)` if the finding is stale.
    pub fn evidence_with_staleness_note(&self, now: ClockReading) -> Cow<'_, str> {
        match self.standing {
            Standing::Stale(last_seen) => {
                let age = HumanDuration(now.wall.duration_since(last_seen));
                format!("{} (last observed {age} ago)", self.evidence_text).into()
            }
            _ => self.evidence_text.as_str().into(),
        }
    }
}

/// A finding that defib can neither confirm nor rule out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnevaluatedFinding {
    pub key: FindingKey,
    pub layer: StackLayer,
    pub severity: Severity,
    pub reason: UnknownVerdictReason,
}

impl UnevaluatedFinding {
    /// Whether this may be an outage or a degradation, so that its layer cannot be reported as healthy. An optional
    /// probe that is not configured does not count; only the layer's own health probe does.
    pub fn makes_layer_unknown(&self) -> bool {
        self.severity.is_outage_or_degraded()
            && self.reason.unconfigured_probe().is_none_or(|probe| probe == self.layer.layer_health_probe())
    }

    /// Whether the condition is observed, but has not lasted long enough to count.
    pub fn is_pending(&self) -> bool {
        matches!(self.reason.innermost(), UnknownVerdictReason::PendingDebounce(_))
    }

    /// Whether the finding is unknown only because the configuration has no source for it.
    pub fn is_not_configured(&self) -> bool {
        self.reason.unconfigured_probe().is_some()
    }
}

/// One playbook on one node, with its checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlaybookDecision {
    pub playbook: String,
    pub node: NodeName,
    /// What the playbook would change; `None` if it only reads.
    pub action: Option<Action>,
    /// The finding that triggers the playbook.
    pub trigger_finding: FindingKey,
    /// The checks that passed, and those that block.
    pub check_results: SafetyCheckResults,
    /// The evidence that the playbook works.
    pub test_evidence: PlaybookTestEvidence,
}

impl PlaybookDecision {
    /// Whether only an operator's permission is missing.
    pub fn would_run_if_permitted(&self) -> bool {
        self.check_results.blockers.iter().all(|blocker: &Blocker| blocker.check_name == OPERATOR_PERMISSION_CHECK_NAME)
    }
}

/// The current run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunStatus {
    pub id: String,
    pub playbook: String,
    pub node: NodeName,
    /// What the run is doing, as a phrase that follows "defib".
    pub phase_description: &'static str,
    /// The effect of the action in one sentence; see
    /// [`Action::effect_description`](crate::action::Action::effect_description).
    pub effect_description: Option<&'static str>,
    /// `None` unless the run is announced and can still be stopped.
    pub starts_at: Option<UnixMs>,
    /// The run changes the node itself, so nobody else should do so at the same time.
    pub modifies_node: bool,
}

/// A run that begins when an operator approves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProposedRun {
    pub run_id: String,
    pub playbook: String,
    pub node: NodeName,
    pub expires_at: UnixMs,
    /// The further runs that the same approval can cover.
    pub follow_ups: Vec<FollowUpRun>,
    /// Until the approval, `follow_ups` gains this playbook on every other node that needs it.
    pub approval_can_cover_more_nodes: bool,
    pub risk_level: ActionRiskLevel,
    /// Whether an approval would pass the safety checks now. A proposal stays open if one of them fails later.
    pub is_approvable: bool,
}

impl ProposedRun {
    /// Returns the command that approves this run and its follow-ups.
    pub fn approve_command(&self) -> String {
        let flag = if self.follow_ups.is_empty() && !self.approval_can_cover_more_nodes { "" } else { " --all" };
        format!("defib approve {}{flag}", self.run_id)
    }

    /// Describes everything that [`Self::approve_command`] covers besides this run; `None` if nothing.
    pub fn describe_follow_ups(&self) -> Option<String> {
        let mut parts = Vec::new();
        let mut other_playbooks = self.follow_ups.clone();
        if self.approval_can_cover_more_nodes {
            other_playbooks.retain(|run| run.playbook != self.playbook);
            parts.push("the same repair on any other node that needs it".to_owned());
        }
        if !other_playbooks.is_empty() {
            parts.push(describe_follow_ups(&other_playbooks));
        }
        if parts.is_empty() { None } else { Some(parts.join(", and ")) }
    }
}

/// A low-risk repair that runs after another one if it is still needed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowUpRun {
    pub playbook: String,
    pub node: NodeName,
}

/// Formats runs in order: `restart-kubelet on cp2 and cp3, then revive-vip on cp1`.
pub fn describe_follow_ups(runs: &[FollowUpRun]) -> String {
    let mut groups = Vec::new();
    for group in runs.chunk_by(|left, right| left.playbook == right.playbook) {
        let Some((last, others)) = group.split_last() else { continue };
        let other_nodes: Vec<&str> = others.iter().map(|run| run.node.as_str()).collect();
        let conjunction = if others.is_empty() { "" } else { " and " };
        groups.push(format!("{} on {}{conjunction}{}", last.playbook, other_nodes.join(", "), last.node));
    }
    groups.join(", then ")
}
