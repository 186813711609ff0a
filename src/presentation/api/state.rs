//! The state of one cluster, which every view and message shows, and the daemon's latest records.

use std::collections::BTreeMap;

use defib_engine::diagnosis::{self, RuleTag};
use defib_engine::incident::Incident;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::interface::status::{ClusterStatus, Finding};
use defib_engine::safety::action_ledger::PlaybookRateLimitUsage;
use defib_engine::safety::pause::ClusterPause;
use defib_engine::safety::post_repair_regression::PostRepairRegression;
use defib_engine::time::{ClockReading, MonotonicTime};
use defib_journal::record_body::PauseEntry;
use defib_journal::{HeadlineTextParts, NewRecord, NotificationAck, RECORD_VERSION, RecordBody, record_body};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::runs::{ActiveRunJson, FollowUpRunJson, ProposedRunJson, proposal_to_json, run_to_json};
use super::{
    API_VERSION, ApiRouteJson, ClusterHeadline, ClusterTopologyJson, ClusterWithOperatingMode, DisplayText,
    FindingKeyJson, HealthLevel, MonitoredClusterInfo, NodeMetricsJson, PlaybookDecisionJson, RestorePlanJson,
    UnevaluatedFindingJson, build_headline, build_restore_plan,
};

/// The state of one cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "State")]
pub struct ClusterStateJson {
    /// The API version.
    pub version: u32,
    /// The ID of the defib process, which changes on restart. A one-time check has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[serde(rename = "process")]
    pub daemon_instance_id: String,
    /// The cluster.
    pub cluster: String,
    /// The cluster is simulated.
    #[serde(default)]
    #[serde(rename = "model")]
    pub simulated: bool,
    /// Its nodes, in the configuration's order.
    pub nodes: Vec<String>,
    /// Its distribution, its datastore and the roles of its nodes.
    #[serde(default)]
    pub topology: ClusterTopologyJson,
    /// The state of the cluster, and what defib does about it.
    #[serde(flatten)]
    pub headline: ClusterHeadline,
    /// `healthy`, `outage` or `unknown`: an older scale for scripts, in which degraded counts as an outage. defib
    /// itself reads `state`.
    #[serde(rename = "verdict")]
    pub legacy_health_level: String,
    /// When the main loop last ran, in Unix milliseconds.
    #[serde(rename = "as_of_ms")]
    pub evaluated_at_ms: i64,
    /// The time since the main loop last ran.
    #[serde(rename = "age_ms")]
    pub evaluation_age_ms: u64,
    /// `observe`, `ask` or `act`.
    pub mode: String,
    /// The playbooks that are allowed to run in act mode.
    #[serde(rename = "armed")]
    pub allowed_playbooks: Vec<String>,
    /// Why defib has no journal and therefore runs no playbooks, or null if it has a journal.
    #[serde(rename = "without_journal")]
    pub missing_journal_reason: Option<String>,
    /// The unreadable credential that disables automatic repairs in every mode, or null.
    #[serde(default)]
    #[serde(rename = "only_observed")]
    pub observe_only_reason: Option<String>,
    /// defib has lost network connectivity, so its probe results say nothing about the cluster.
    #[serde(default)]
    #[serde(rename = "cut_off")]
    pub is_own_network_down: bool,
    /// The root cause of the worst incident.
    #[serde(rename = "root")]
    pub root_cause: Option<FindingKeyJson>,
    /// The open incidents, the oldest first.
    pub incidents: Vec<IncidentJson>,
    /// The open findings, lowest layer first.
    #[serde(rename = "findings")]
    pub open_findings: Vec<OpenFindingJson>,
    /// The jobs of the control plane. Empty without a Kubernetes credential, and for a state from the journal.
    #[serde(default)]
    pub jobs: Vec<super::JobJson>,
    /// The metrics of each node. A null value is unknown.
    #[serde(default)]
    #[serde(rename = "figures")]
    pub node_metrics: BTreeMap<String, NodeMetricsJson>,
    /// The worker nodes, or null if there are none or defib is not allowed to list them.
    #[serde(default)]
    pub workers: Option<super::WorkersJson>,
    /// The scheduled etcd backups. Absent if there is no schedule, or their state is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupsJson>,
    /// Conditions whose state is unknown.
    #[serde(rename = "unknown")]
    pub unevaluated_findings: Vec<UnevaluatedFindingJson>,
    /// What each playbook would do or what blocks it, closest to running first.
    #[serde(rename = "decisions")]
    pub playbook_evaluations: Vec<PlaybookDecisionJson>,
    /// Every window of every playbook's limits; empty without a journal, because then the past runs are unknown.
    #[serde(default)]
    #[serde(rename = "limits")]
    pub run_limits: Vec<RunLimitJson>,
    /// The current run.
    #[serde(rename = "run")]
    pub active_run: Option<ActiveRunJson>,
    /// The run that is waiting for approval in ask mode.
    #[serde(default)]
    #[serde(rename = "proposal")]
    pub proposed_run: Option<ProposedRunJson>,
    /// The runs that an operator has approved and that have not begun, in order. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub approved_follow_ups: Vec<FollowUpRunJson>,
    /// The manual etcd restore procedure, or null if etcd has quorum or enough voting members respond.
    #[serde(default)]
    #[serde(rename = "restoration")]
    pub etcd_restore_plan: Option<RestorePlanJson>,
    /// A regression after an action. defib takes no further action on this cluster until it is acknowledged.
    #[serde(default)]
    #[serde(rename = "harm")]
    pub repair_regression: Option<RepairRegressionJson>,
    /// Who acknowledged this outage, or null if it is unacknowledged.
    #[serde(default)]
    #[serde(rename = "seen")]
    pub outage_ack: Option<NotificationAck>,
    /// The active pauses.
    pub pauses: Vec<PauseEntry>,
    /// The VIP, or null if none is configured.
    #[serde(default)]
    pub vip: Option<String>,
    /// The node that holds the VIP, or null if no node responds there or the node is unknown.
    #[serde(default)]
    pub vip_holder: Option<String>,
    /// The program that moves the VIP, or null if there is none on the nodes, and for a state from the journal.
    #[serde(default)]
    pub vip_manager: Option<super::VipManagerJson>,
    /// The route to a working API server.
    #[serde(rename = "route")]
    pub api_route: ApiRouteJson,
    /// The journal is writable.
    #[serde(rename = "journal_answers")]
    pub journal_writable: bool,
    /// The source of this state.
    #[serde(skip)]
    pub source: ClusterStateSource,
}

/// The scheduled etcd backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Backups")]
pub struct BackupsJson {
    /// When the newest backup that passed its checks was taken, in Unix milliseconds, or null if there is none.
    pub last_good_at_ms: Option<i64>,
}

/// Where a state comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ClusterStateSource {
    /// A running daemon.
    #[default]
    Daemon,
    /// A one-off check, which cannot know when a problem began.
    OneShotCheck,
    /// The journal, with the daemon's last published state. Older versions did not record that state.
    Journal(Option<Box<record_body::ClusterStateBody>>),
}

impl ClusterStateJson {
    /// Whether the first of the next steps is to approve the proposed run.
    pub fn is_approval_first_step(&self) -> bool {
        let suggested = self.headline.suggested_repair.as_ref();
        self.proposed_run.as_ref().is_some_and(|proposal| !proposal.is_blocked)
            && suggested.is_some_and(|repair| repair.needs_approval && repair.step_index == 0)
    }

    /// Returns the activity without repeating the approval command of the next steps.
    pub fn activity_text_below_next_steps(&self) -> String {
        match self.proposed_run.as_ref().filter(|_| self.is_approval_first_step()) {
            Some(proposal) => {
                let until = defib_system::wall_clock::format_utc_time_of_day(proposal.expires_at_ms);
                format!("is waiting for approval of {} until {until}.", proposal.run)
            }
            None => self.headline.current_activity_text.clone(),
        }
    }

    /// Returns the daemon's last published state, if this state comes from the journal.
    pub(crate) fn recorded_state_if_from_journal(&self) -> Option<&record_body::ClusterStateBody> {
        if let ClusterStateSource::Journal(recorded) = &self.source { recorded.as_deref() } else { None }
    }

    /// Whether etcd has no quorum at the moment.
    pub fn is_quorum_lost(&self) -> bool {
        let mut present = self.open_findings.iter().filter(|finding| !finding.is_flapping_and_currently_clear);
        present.any(|finding| diagnosis::finding_has_tag(&finding.key.finding, RuleTag::QuorumLost))
    }

    /// Returns whether the engine has evaluated the cluster.
    pub fn is_evaluated(&self) -> bool {
        self.headline.health_level != HealthLevel::Unknown
            || !self.open_findings.is_empty()
            || !self.unevaluated_findings.is_empty()
    }

    /// Returns whether no failure is known but one cannot be ruled out.
    pub fn cannot_rule_out_failure(&self) -> bool {
        let is_unanswered = |unknown: &UnevaluatedFindingJson| {
            unknown.is_outage_or_degraded() && super::status_cell::unconfigured_probe(unknown).is_none()
        };
        let unknown =
            self.headline.health_level == HealthLevel::Unknown || self.unevaluated_findings.iter().any(is_unanswered);
        unknown && !self.open_findings.iter().any(OpenFindingJson::is_outage_or_degraded)
    }

    /// Derives `legacy_health_level` from the findings.
    pub(crate) fn with_legacy_health_level(self) -> ClusterStateJson {
        let known =
            if self.open_findings.iter().any(OpenFindingJson::is_outage_or_degraded) { "outage" } else { "healthy" };
        ClusterStateJson {
            legacy_health_level: if self.cannot_rule_out_failure() { "unknown" } else { known }.to_owned(),
            ..self
        }
    }
}

/// A regression after an action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Harm")]
pub struct RepairRegressionJson {
    /// The run of that action.
    pub run: String,
    /// Its playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// What was lost, with the measured values.
    pub text: String,
    /// The command that lets defib act again after an operator has checked the cluster.
    #[serde(rename = "acknowledged_by")]
    pub ack_command: String,
}

/// One sliding window of a playbook's limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Limit")]
pub struct RunLimitJson {
    /// The playbook.
    pub playbook: String,
    /// The node, or `cluster`.
    pub scope: String,
    /// Runs within the window.
    #[serde(rename = "used")]
    pub runs_in_window: u32,
    /// The maximum number of runs.
    #[serde(rename = "of")]
    pub max_runs: u32,
    /// The length of the window in seconds.
    pub window_s: u64,
    /// Milliseconds until the next run is allowed, or null if a run is allowed now or is never allowed.
    #[serde(rename = "room_in_ms")]
    pub retry_after_ms: Option<u64>,
    /// An operator must check the node before the next run, regardless of the window.
    #[serde(rename = "exhausted")]
    pub is_exhausted_until_acknowledged: bool,
}

/// An open incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Chain")]
pub struct IncidentJson {
    /// Its ID.
    pub incident: String,
    /// The finding that no other finding explains.
    #[serde(rename = "root")]
    pub root_cause: FindingKeyJson,
    /// How often the incident has recurred, as text; absent the first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "again")]
    pub recurrence_text: Option<String>,
    /// All its open findings.
    pub findings: Vec<FindingKeyJson>,
    /// The nodes that have the root cause, or that have had it if it keeps returning.
    pub root_nodes: Vec<String>,
    /// The overall cause, and all findings, outages and repairs so far.
    pub explanation: record_body::ExplanationBody,
    /// All its open findings are steps of a guided repair.
    #[serde(skip)]
    pub is_effect_of_guided_repair: bool,
}

/// An open finding with the time at which it opened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Open")]
pub struct OpenFindingJson {
    /// Its name and scope.
    #[serde(flatten)]
    pub key: FindingKeyJson,
    /// Its layer.
    pub layer: String,
    /// `outage`, `degraded`, `risk` or `advice`.
    #[serde(default)]
    #[serde(rename = "class")]
    pub severity: String,
    /// Unix milliseconds.
    #[serde(rename = "since_ms")]
    pub opened_at_ms: i64,
    /// The evidence.
    #[serde(rename = "text")]
    pub evidence: String,
    /// What an operator can do about it, one line per step.
    #[serde(default)]
    #[serde(rename = "next")]
    pub next_steps: Vec<DisplayText>,
    /// The findings that explain it.
    pub explained_by: Vec<FindingKeyJson>,
    /// It is flapping, and currently absent.
    #[serde(default)]
    #[serde(rename = "passing")]
    pub is_flapping_and_currently_clear: bool,
}

impl OpenFindingJson {
    /// Whether only a running daemon can observe the condition.
    pub fn is_known_only_to_daemon(&self) -> bool {
        diagnosis::finding_has_tag(&self.key.finding, RuleTag::KnownOnlyToDaemon)
    }

    /// Returns whether the finding is degraded or an outage, not only a risk.
    pub(crate) fn is_outage_or_degraded(&self) -> bool {
        super::is_outage_or_degraded(&self.severity)
    }
}

/// A record for clients that follow the events: `kind` and `body` are those of the journal's row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Record")]
pub struct EventRecordJson {
    /// Its number among all changes since the daemon started. A client asks for the records after this number.
    pub revision: u64,
    /// Unix milliseconds.
    pub at_ms: i64,
    /// The cluster; empty for a record about defib itself.
    pub cluster: String,
    /// The body's version.
    #[serde(rename = "version")]
    pub body_version: u32,
    /// The record's content.
    #[serde(flatten)]
    pub body: RecordBody,
}

/// Everything in a [`ClusterStateJson`] that does not come from the engine: the configuration, and the age of the data.
#[derive(Clone, Debug, Default)]
pub struct ClusterStateContext {
    /// The ID of the process that evaluated the cluster.
    pub process_instance_id: String,
    /// The cluster's configuration.
    pub cluster: MonitoredClusterInfo,
    /// Whether the cluster is simulated.
    pub simulated: bool,
    /// The global mode.
    pub mode: OperatingMode,
    /// Why the daemon has no journal.
    pub missing_journal_reason: Option<String>,
    /// When the cluster was evaluated, in Unix milliseconds.
    pub evaluated_at_ms: i64,
    /// The time since the main loop last ran.
    pub evaluation_age_ms: u64,
    /// The engine's time now.
    pub now: MonotonicTime,
}

impl ClusterStateContext {
    /// Creates the context for a state that does not come from a daemon.
    pub fn without_daemon(context: ClusterWithOperatingMode<'_>, now: ClockReading) -> ClusterStateContext {
        let cluster = context.cluster.clone();
        let mode = context.mode;
        ClusterStateContext {
            cluster,
            mode,
            evaluated_at_ms: now.wall.0,
            now: now.monotonic,
            ..ClusterStateContext::default()
        }
    }
}

/// Older data is shown as unknown instead of healthy: the loop runs at least once a second.
const STALE_AFTER_MS: u64 = 5_000;

impl ClusterStateJson {
    /// Returns the state of a cluster about which only the configuration is known.
    pub(crate) fn unevaluated(state_context: ClusterStateContext) -> ClusterStateJson {
        let ClusterStateContext { cluster, mode, .. } = state_context;
        ClusterStateJson {
            version: API_VERSION,
            daemon_instance_id: state_context.process_instance_id,
            headline: build_headline(cluster.with_operating_mode(mode), None),
            simulated: state_context.simulated,
            topology: ClusterTopologyJson::new(cluster.environment.platform, &cluster.topology, &cluster.nodes),
            cluster: cluster.name,
            nodes: cluster.nodes,
            legacy_health_level: String::new(),
            evaluated_at_ms: state_context.evaluated_at_ms,
            evaluation_age_ms: state_context.evaluation_age_ms,
            mode: mode.to_string(),
            allowed_playbooks: cluster.allowed_playbooks,
            run_limits: Vec::new(),
            missing_journal_reason: state_context.missing_journal_reason,
            observe_only_reason: None,
            is_own_network_down: false,
            root_cause: None,
            incidents: Vec::new(),
            open_findings: Vec::new(),
            jobs: Vec::new(),
            node_metrics: BTreeMap::new(),
            workers: None,
            backups: None,
            unevaluated_findings: Vec::new(),
            playbook_evaluations: Vec::new(),
            active_run: None,
            proposed_run: None,
            approved_follow_ups: Vec::new(),
            etcd_restore_plan: None,
            repair_regression: None,
            outage_ack: None,
            pauses: Vec::new(),
            vip: cluster.vip,
            vip_holder: None,
            vip_manager: None,
            api_route: ApiRouteJson::default(),
            journal_writable: false,
            source: ClusterStateSource::Daemon,
        }
        .with_legacy_health_level()
    }
}

/// Builds a cluster's state. A cluster that has not been evaluated is unknown.
pub fn build_cluster_state(state_context: ClusterStateContext, status: Option<&ClusterStatus>) -> ClusterStateJson {
    let Some(status) = status else { return ClusterStateJson::unevaluated(state_context) };
    let cluster = &state_context.cluster;
    let context = cluster.with_operating_mode(state_context.mode);
    let mut headline = build_headline(context, Some(status));
    if state_context.evaluation_age_ms > STALE_AFTER_MS && headline.health_level != HealthLevel::Outage {
        headline.health_level = HealthLevel::Unknown;
        headline
            .set_description(HeadlineTextParts::from_statement("defib's main loop is stalled, so this data is stale"));
        headline.impact = Some(super::UNKNOWN_IMPACT_TEXT.into());
    }
    let names = cluster.nodes.iter().map(String::as_str);
    let addresses = names.zip(cluster.node_addresses.iter().map(String::as_str)).collect();
    let environment = cluster.detected_environment(status);
    let has_journal = state_context.missing_journal_reason.is_none();
    ClusterStateJson {
        headline,
        topology: ClusterTopologyJson::new(environment.platform, &status.topology, &cluster.nodes),
        run_limits: if has_journal { limits_to_json(status, state_context.now) } else { Vec::new() },
        observe_only_reason: status.unreadable_credentials.as_ref().map(ToString::to_string),
        is_own_network_down: status.is_own_network_down,
        root_cause: status.root_cause().map(FindingKeyJson::from),
        incidents: status.open_incidents.iter().map(|incident| incident_to_json(&status.findings, incident)).collect(),
        open_findings: findings_to_json(&status.findings, status.evaluated_at, |finding| {
            super::headline::next_steps_unless_risk_has_cleared(context, status, finding)
        }),
        jobs: super::jobs::jobs_to_json(status),
        node_metrics: super::node_metrics::metrics_by_node(status),
        workers: status.workers.as_ref().and_then(super::WorkersJson::from_worker_pool),
        backups: (status.backups.as_ref())
            .map(|known| BackupsJson { last_good_at_ms: known.last_good_at.map(|at| at.0) }),
        unevaluated_findings: status.unevaluated_findings.iter().map(super::unknown_finding_to_json).collect(),
        playbook_evaluations: super::blockers::playbooks_closest_to_running_first(context, status, state_context.now),
        active_run: run_to_json(status),
        proposed_run: proposal_to_json(context, status),
        approved_follow_ups: status.approved_follow_ups.iter().map(FollowUpRunJson::from).collect(),
        etcd_restore_plan: status
            .etcd_restore_plan
            .as_ref()
            .map(|plan| build_restore_plan(plan, &addresses, environment)),
        repair_regression: (status.unacknowledged_repair_regression.as_ref())
            .map(|regression| repair_regression_to_json(&cluster.name, regression)),
        pauses: status.active_pauses.iter().map(pause_to_json).collect(),
        vip: cluster.control_plane_endpoint(status),
        vip_holder: status.vip_holder.clone(),
        vip_manager: status.vip_manager.as_ref().map(Into::into),
        api_route: ApiRouteJson::from_route(context, &status.api_route),
        journal_writable: status.is_journal_available,
        ..ClusterStateJson::unevaluated(state_context)
    }
    .with_legacy_health_level()
}

/// Converts the open findings, lowest layer first.
pub(crate) fn findings_to_json(
    findings: &[Finding],
    now: ClockReading,
    steps_for: impl Fn(&Finding) -> Vec<DisplayText>,
) -> Vec<OpenFindingJson> {
    let mut findings = Vec::from_iter(findings);
    findings.sort_by_key(|finding| (finding.layer, finding.key.clone()));
    let to_json = |finding: &Finding| OpenFindingJson {
        key: FindingKeyJson::from(&finding.key),
        layer: finding.layer.name().to_owned(),
        severity: finding.severity.name().to_owned(),
        opened_at_ms: finding.started_at.0,
        evidence: finding.evidence_with_staleness_note(now).into_owned(),
        next_steps: steps_for(finding),
        explained_by: finding.explained_by.iter().map(FindingKeyJson::from).collect(),
        is_flapping_and_currently_clear: finding.is_between_episodes(),
    };
    findings.into_iter().map(to_json).collect()
}

pub(crate) fn incident_to_json(findings: &[Finding], incident: &Incident) -> IncidentJson {
    let roots = super::headline::root_cause_keys(findings, Some(incident), &incident.root_cause);
    IncidentJson {
        root_nodes: roots.iter().filter_map(|key| key.subject.node().cloned()).collect(),
        explanation: (&*incident.explanation).into(),
        is_effect_of_guided_repair: incident.is_effect_of_guided_repair,
        incident: incident.id.clone(),
        root_cause: FindingKeyJson::from(&incident.root_cause),
        recurrence_text: incident.describe_recurrence(),
        findings: incident.open_findings.iter().map(FindingKeyJson::from).collect(),
    }
}

pub(crate) fn pause_to_json(pause: &ClusterPause) -> PauseEntry {
    PauseEntry {
        kind: pause.kind.name().to_owned(),
        lowest_blocked_action_class: pause.min_blocked_risk_level.to_string(),
        requested_by: pause.paused_by.clone(),
        reason: pause.reason.clone(),
        since_ms: pause.started_at.0,
        expires_at_ms: pause.expires_at.map(|until| until.0),
    }
}

pub(crate) fn repair_regression_to_json(cluster: &str, regression: &PostRepairRegression) -> RepairRegressionJson {
    RepairRegressionJson {
        run: regression.run_id.clone(),
        playbook: regression.playbook.clone(),
        node: regression.node.clone(),
        text: regression.kind.to_string(),
        ack_command: regression.ack_command(cluster),
    }
}

fn limits_to_json(status: &ClusterStatus, now: MonotonicTime) -> Vec<RunLimitJson> {
    let to_json = |usage: &PlaybookRateLimitUsage| RunLimitJson {
        playbook: usage.playbook.clone(),
        scope: usage.subject.to_string(),
        runs_in_window: usage.run_count,
        max_runs: usage.max_runs,
        window_s: usage.window.as_secs(),
        retry_after_ms: usage
            .available_at
            .map(|at| u64::try_from(at.duration_since(now).as_millis()).unwrap_or(u64::MAX)),
        is_exhausted_until_acknowledged: usage.needs_ack_after_repeated_runs,
    };
    status.rate_limit_usage.iter().map(to_json).collect()
}

/// Converts a journal record for clients that follow the event stream.
pub fn record_to_json(revision: u64, record: &NewRecord) -> EventRecordJson {
    EventRecordJson {
        revision,
        at_ms: record.at_ms,
        cluster: record.cluster.clone(),
        body_version: RECORD_VERSION,
        body: record.body.clone(),
    }
}
