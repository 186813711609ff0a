//! The state of one cluster, which every view and message shows, and the daemon's latest records.

use std::collections::BTreeMap;

use defib_engine::incident::Incident;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::interface::status::{ClusterStatus, Finding};
use defib_engine::safety::ledger::LimitUsage;
use defib_engine::safety::pause::ClusterPause;
use defib_engine::time::{ClockReading, MonotonicTime};
use defib_journal::body::PauseEntry;
use defib_journal::{NewRecord, NoticeAck, RECORD_VERSION, RecordBody, body};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    API_VERSION, ClusterHeadline, FindingKeyJson, HealthLevel, NodeMetricsJson, PlaybookPlanJson, RestorePlanJson,
    TextContext, UnknownFindingJson, WatchedCluster, build_headline, build_restore_plan,
};

/// The state of one cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "State")]
pub struct ClusterStateJson {
    /// The API version.
    pub version: u32,
    /// The ID of the defib process, which changes on restart. A one-time check has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub process: String,
    /// The cluster.
    pub cluster: String,
    /// The cluster is simulated.
    #[serde(default)]
    #[serde(rename = "model")]
    pub simulated: bool,
    /// Its nodes, in the configuration's order.
    pub nodes: Vec<String>,
    /// The state of the cluster, and what defib does about it.
    #[serde(flatten)]
    pub headline: ClusterHeadline,
    /// `healthy`, `outage` or `unknown`: an older scale for scripts, in which degraded counts as an outage. defib
    /// itself reads `state`.
    pub verdict: String,
    /// When the main loop last ran, in Unix milliseconds.
    pub as_of_ms: i64,
    /// The time since the main loop last ran.
    pub age_ms: u64,
    /// `observe`, `ask` or `act`.
    pub mode: String,
    /// The playbooks that are allowed to run in act mode.
    #[serde(rename = "armed")]
    pub allowed_playbooks: Vec<String>,
    /// Why defib has no journal and therefore runs no playbooks, or null if it has a journal.
    pub without_journal: Option<String>,
    /// The unreadable credential that disables automatic repairs in every mode, or null.
    #[serde(default)]
    #[serde(rename = "only_observed")]
    pub observe_only_reason: Option<String>,
    /// defib has lost network connectivity, so its probe results say nothing about the cluster.
    #[serde(default)]
    pub cut_off: bool,
    /// The root cause of the worst incident.
    pub root: Option<FindingKeyJson>,
    /// The open incidents, the oldest first.
    pub incidents: Vec<IncidentJson>,
    /// The open findings, lowest layer first.
    pub findings: Vec<OpenFindingJson>,
    /// The metrics of each node. A null value is unknown.
    #[serde(default)]
    #[serde(rename = "figures")]
    pub metrics: BTreeMap<String, NodeMetricsJson>,
    /// The worker nodes, or null if there are none or defib is not allowed to list them.
    #[serde(default)]
    pub workers: Option<super::WorkersJson>,
    /// Conditions whose state is unknown.
    pub unknown: Vec<UnknownFindingJson>,
    /// What each playbook would do or what blocks it, closest to running first.
    pub decisions: Vec<PlaybookPlanJson>,
    /// Every window of every playbook's limits; empty without a journal, because then the past runs are unknown.
    #[serde(default)]
    pub limits: Vec<RunLimitJson>,
    /// The current run.
    pub run: Option<ActiveRunJson>,
    /// The run that is waiting for approval in ask mode.
    #[serde(default)]
    pub proposal: Option<ProposedRunJson>,
    /// The manual etcd restore procedure, or null if etcd has quorum or enough voting members respond.
    #[serde(default)]
    #[serde(rename = "restoration")]
    pub restore_plan: Option<RestorePlanJson>,
    /// A regression after an action. defib takes no further action on this cluster until it is acknowledged.
    #[serde(default)]
    pub harm: Option<HarmJson>,
    /// Who acknowledged this outage, or null if it is unacknowledged.
    #[serde(default)]
    #[serde(rename = "seen")]
    pub acknowledgement: Option<NoticeAck>,
    /// The active pauses.
    pub pauses: Vec<PauseEntry>,
    /// The VIP, or null if none is configured.
    #[serde(default)]
    pub vip: Option<String>,
    /// The node that holds the VIP, or null if no node responds there or the node is unknown.
    #[serde(default)]
    pub vip_holder: Option<String>,
    /// The route to a working API server.
    pub route: ApiRouteJson,
    /// The journal is writable.
    #[serde(rename = "journal_answers")]
    pub journal_writable: bool,
    /// The source of this state.
    #[serde(skip)]
    pub source: StateSource,
}

/// Where a state comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StateSource {
    /// A running daemon.
    #[default]
    Daemon,
    /// A one-off check, which cannot know when a problem began.
    OneOffCheck,
    /// The journal, with the daemon's last published state. Older versions did not record that state.
    Journal(Option<Box<body::StateBody>>),
}

impl ClusterStateJson {
    /// Returns the daemon's last published state, if this state comes from the journal.
    pub(crate) fn recorded(&self) -> Option<&body::StateBody> {
        if let StateSource::Journal(recorded) = &self.source { recorded.as_deref() } else { None }
    }

    /// Returns whether the engine has evaluated the cluster.
    pub fn is_evaluated(&self) -> bool {
        self.headline.state != HealthLevel::Unknown || !self.findings.is_empty() || !self.unknown.is_empty()
    }

    /// Returns whether no failure is known but one cannot be ruled out.
    pub fn is_inconclusive(&self) -> bool {
        let is_unanswered = |unknown: &UnknownFindingJson| {
            unknown.is_degraded_or_worse() && super::cell::unconfigured_probe(unknown).is_none()
        };
        let unknown = self.headline.state == HealthLevel::Unknown || self.unknown.iter().any(is_unanswered);
        unknown && !self.findings.iter().any(OpenFindingJson::is_degraded_or_worse)
    }

    /// Sets `verdict`.
    pub(crate) fn with_verdict(self) -> ClusterStateJson {
        let known = if self.findings.iter().any(OpenFindingJson::is_degraded_or_worse) { "outage" } else { "healthy" };
        ClusterStateJson { verdict: if self.is_inconclusive() { "unknown" } else { known }.to_owned(), ..self }
    }
}

/// A regression after an action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Harm")]
pub struct HarmJson {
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
    pub used: u32,
    /// The maximum number of runs.
    #[serde(rename = "of")]
    pub max_runs: u32,
    /// The length of the window in seconds.
    pub window_s: u64,
    /// Milliseconds until the next run is allowed, or null if a run is allowed now or is never allowed.
    pub room_in_ms: Option<u64>,
    /// An operator must check the node before the next run, regardless of the window.
    pub exhausted: bool,
}

/// An open incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Chain")]
pub struct IncidentJson {
    /// Its ID.
    pub incident: String,
    /// The finding that no other finding explains.
    pub root: FindingKeyJson,
    /// How often the incident has recurred, as text; absent the first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "again")]
    pub recurrence: Option<String>,
    /// All its open findings.
    pub findings: Vec<FindingKeyJson>,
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
    pub class: String,
    /// Unix milliseconds.
    pub since_ms: i64,
    /// The evidence.
    pub text: String,
    /// What an operator can do about it, one line per step.
    #[serde(default)]
    #[serde(rename = "next")]
    pub next_steps: Vec<String>,
    /// The findings that explain it.
    pub explained_by: Vec<FindingKeyJson>,
    /// It is flapping, and currently absent.
    #[serde(default)]
    #[serde(rename = "passing")]
    pub flapping: bool,
}

impl OpenFindingJson {
    /// Returns whether the finding is degraded or an outage, not only a risk.
    pub(crate) fn is_degraded_or_worse(&self) -> bool {
        super::is_degraded_or_worse(&self.class)
    }
}

/// The current run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Run")]
pub struct ActiveRunJson {
    /// Its ID.
    pub run: String,
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// The run's phase, as a phrase that follows its name.
    pub phase: String,
    /// The run modifies the node, so operators should leave the node alone.
    #[serde(default)]
    pub repairs: bool,
}

/// A run that starts when an operator approves it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Proposed")]
pub struct ProposedRunJson {
    /// The run's ID.
    pub run: String,
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// When the proposal expires; Unix milliseconds.
    pub until_ms: i64,
    /// The command that approves it.
    #[serde(default)]
    #[serde(rename = "approved_by")]
    pub approve_command: String,
}

/// The route to a working API server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Route")]
pub struct ApiRouteJson {
    /// The route goes directly to a node, bypassing the VIP.
    pub direct: bool,
    /// When the route became direct, in Unix milliseconds, or null if it is not direct or the time is unknown.
    #[serde(default)]
    pub direct_since_ms: Option<i64>,
    /// The nodes whose API servers are ready, best first.
    pub ready: Vec<String>,
    /// The address of the first of them, such as `https://192.0.2.1:6443`.
    #[serde(default)]
    pub server: Option<String>,
}

impl ApiRouteJson {
    /// Converts the engine's route.
    pub(super) fn from_route(context: TextContext<'_>, route: &defib_engine::state::route::ApiRoute) -> ApiRouteJson {
        let server = |node: &String| {
            let index = context.cluster.nodes.iter().position(|name| name == node)?;
            context.cluster.servers.get(index).map(|server| format!("https://{server}"))
        };
        ApiRouteJson {
            direct: route.direct,
            direct_since_ms: route.direct_since.map(|since| since.0),
            ready: route.ready.clone(),
            server: route.ready.first().and_then(server),
        }
    }

    /// Describes the first ready API server and how to use it.
    pub fn describe_access(&self) -> Option<String> {
        let node = self.ready.first()?;
        let server = match &self.server {
            Some(server) if server.contains('[') => format!(" (`kubectl -s '{server}'`)"),
            Some(server) => format!(" (`kubectl -s {server}`)"),
            None => String::new(),
        };
        Some(format!("{node}{server}"))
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
    pub version: u32,
    /// The record's content.
    #[serde(flatten)]
    pub body: RecordBody,
}

/// Everything in a [`ClusterStateJson`] that does not come from the engine: the configuration, and the age of the data.
#[derive(Clone, Debug, Default)]
pub struct StateContext {
    /// The ID of the process that evaluated the cluster.
    pub process: String,
    /// The cluster's configuration.
    pub cluster: WatchedCluster,
    /// Whether the cluster is simulated.
    pub simulated: bool,
    /// The global mode.
    pub mode: OperatingMode,
    /// Why the daemon has no journal.
    pub without_journal: Option<String>,
    /// When the cluster was evaluated, in Unix milliseconds.
    pub as_of_ms: i64,
    /// The time since the main loop last ran.
    pub age_ms: u64,
    /// The engine's time now.
    pub now: MonotonicTime,
}

impl StateContext {
    /// Creates the context for a state that does not come from a daemon.
    pub fn without_daemon(context: TextContext<'_>, now: ClockReading) -> StateContext {
        let cluster = context.cluster.clone();
        let mode = context.mode;
        StateContext { cluster, mode, as_of_ms: now.wall.0, now: now.mono, ..StateContext::default() }
    }
}

/// Older data is shown as unknown instead of healthy: the loop runs at least once a second.
const STALE_AFTER_MS: u64 = 5_000;

/// Builds a cluster's state. A cluster that has not been evaluated is unknown.
pub fn build_cluster_state(state_context: StateContext, status: Option<&ClusterStatus>) -> ClusterStateJson {
    let evaluated = status.is_some();
    let context = state_context.cluster.text_context(state_context.mode);
    let mut headline = build_headline(context, status);
    let empty_status = ClusterStatus::default();
    let status = status.unwrap_or(&empty_status);
    let stale = state_context.age_ms > STALE_AFTER_MS;
    if stale && evaluated && headline.state != HealthLevel::Outage {
        headline.state = HealthLevel::Unknown;
        headline.sentence = "defib's main loop is stalled, so this data is stale.".to_owned();
        headline.affected = Some(super::IMPACT_UNKNOWN.to_owned());
    }
    let findings = findings_to_json(context, status);
    let names = state_context.cluster.nodes.iter().map(String::as_str);
    let addresses = names.zip(state_context.cluster.addresses.iter().map(String::as_str)).collect();
    let restore_plan =
        status.restore_plan.as_ref().map(|plan| build_restore_plan(plan, &addresses, state_context.cluster.platform));
    let proposal = proposal_to_json(context, status);
    let harm = harm_to_json(&state_context.cluster.name, status);
    let route = ApiRouteJson::from_route(context, &status.route);
    let vip = state_context.cluster.endpoint(status);
    let has_journal = state_context.without_journal.is_none();
    let limits = if has_journal { limits_to_json(status, state_context.now) } else { Vec::new() };
    ClusterStateJson {
        version: API_VERSION,
        process: state_context.process,
        headline,
        cluster: state_context.cluster.name,
        simulated: state_context.simulated,
        nodes: state_context.cluster.nodes,
        verdict: String::new(),
        as_of_ms: state_context.as_of_ms,
        age_ms: state_context.age_ms,
        mode: state_context.mode.to_string(),
        allowed_playbooks: state_context.cluster.allowed_playbooks,
        limits,
        without_journal: state_context.without_journal,
        observe_only_reason: status.unreadable_credentials.as_ref().map(ToString::to_string),
        cut_off: status.self_isolated,
        root: status.root_cause().map(FindingKeyJson::from),
        incidents: status.incidents.iter().map(incident_to_json).collect(),
        findings,
        metrics: super::node_metrics::from_status(status),
        workers: status.workers.as_ref().and_then(super::WorkersJson::from_facts),
        unknown: status.unknown.iter().map(super::unknown_to_json).collect(),
        decisions: super::blockers::ranked_plans(status, state_context.now),
        run: run_to_json(status),
        proposal,
        restore_plan,
        harm,
        acknowledgement: None,
        pauses: status.pauses.iter().map(pause_to_json).collect(),
        vip,
        vip_holder: status.vip_holder.clone(),
        route,
        journal_writable: evaluated && status.journal_available,
        source: StateSource::Daemon,
    }
    .with_verdict()
}

/// Converts the open findings, lowest layer first.
fn findings_to_json(context: TextContext<'_>, status: &ClusterStatus) -> Vec<OpenFindingJson> {
    let mut findings: Vec<_> = status.findings.iter().collect();
    findings.sort_by_key(|finding| (finding.layer, finding.key.clone()));
    let to_json = |finding: &Finding| OpenFindingJson {
        key: FindingKeyJson::from(&finding.key),
        layer: finding.layer.name().to_owned(),
        class: finding.class.name().to_owned(),
        since_ms: finding.since.0,
        text: finding.evidence(status.now).into_owned(),
        next_steps: super::headline::open_finding_steps(context, status, finding),
        explained_by: finding.explained_by.iter().map(FindingKeyJson::from).collect(),
        flapping: status.flapping_absent.contains(&finding.key),
    };
    findings.into_iter().map(to_json).collect()
}

fn incident_to_json(incident: &Incident) -> IncidentJson {
    IncidentJson {
        incident: incident.id.clone(),
        root: FindingKeyJson::from(&incident.root),
        recurrence: incident.describe_recurrence(),
        findings: incident.findings.iter().map(FindingKeyJson::from).collect(),
    }
}

fn pause_to_json(pause: &ClusterPause) -> PauseEntry {
    PauseEntry {
        kind: pause.kind.name().to_owned(),
        blocks_from: pause.blocks_from.to_string(),
        requested_by: pause.by.clone(),
        reason: pause.reason.clone(),
        since_ms: pause.since.0,
        until_ms: pause.until.map(|until| until.0),
    }
}

fn proposal_to_json(context: TextContext<'_>, status: &ClusterStatus) -> Option<ProposedRunJson> {
    let proposal = status.proposal.as_ref()?;
    Some(ProposedRunJson {
        run: proposal.run.clone(),
        playbook: proposal.playbook.clone(),
        node: proposal.node.clone(),
        until_ms: proposal.expires_at.0,
        approve_command: context.command(&format!("defib approve {}", proposal.run)),
    })
}

fn harm_to_json(cluster: &str, status: &ClusterStatus) -> Option<HarmJson> {
    let harm = status.harm.as_ref()?;
    Some(HarmJson {
        run: harm.run.clone(),
        playbook: harm.playbook.clone(),
        node: harm.node.clone(),
        text: harm.loss.to_string(),
        ack_command: harm.ack_command(cluster),
    })
}

fn run_to_json(status: &ClusterStatus) -> Option<ActiveRunJson> {
    let run = status.run.as_ref()?;
    Some(ActiveRunJson {
        run: run.id.clone(),
        playbook: run.playbook.clone(),
        node: run.node.clone(),
        phase: super::headline::describe_phase(run),
        repairs: run.modifies_node,
    })
}

fn limits_to_json(status: &ClusterStatus, now: MonotonicTime) -> Vec<RunLimitJson> {
    let to_json = |usage: &LimitUsage| RunLimitJson {
        playbook: usage.playbook.clone(),
        scope: usage.subject.to_string(),
        used: usage.used,
        max_runs: usage.max_runs,
        window_s: usage.window.as_secs(),
        room_in_ms: usage.available_at.map(|at| u64::try_from(at.since(now).as_millis()).unwrap_or(u64::MAX)),
        exhausted: usage.exhausted,
    };
    status.limits.iter().map(to_json).collect()
}

/// Converts a journal record for clients that follow the event stream.
pub fn record_to_json(revision: u64, record: &NewRecord) -> EventRecordJson {
    EventRecordJson {
        revision,
        at_ms: record.at_ms,
        cluster: record.cluster.clone(),
        version: RECORD_VERSION,
        body: record.body.clone(),
    }
}
