//! The result of a one-off check of a cluster: its state, plus the probe results and advice.

use defib_engine::finding::FindingKey;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{Observation, ProbeOutcome};
use serde::Serialize;

use super::{
    AdviceJson, ClusterStateContext, ClusterStateJson, ClusterStateSource, ClusterWithOperatingMode, HealthLevel,
    MissingCredential, PreflightJson, audit, build_cluster_state, headline,
};

/// The result of a one-off check of one cluster, for `check` and `audit`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename = "Check")]
pub struct CheckReport {
    /// The same state that `defib status` prints.
    #[serde(flatten)]
    pub state: ClusterStateJson,
    /// Unix milliseconds.
    pub at_ms: i64,
    /// How long the check took.
    pub took_ms: u64,
    /// Every probe.
    #[serde(rename = "probes")]
    pub probe_results: Vec<ProbeResultJson>,
    /// Recommendations that are not urgent.
    pub advice: Vec<AdviceJson>,
    /// For each node: whether it may go down now, and whether it will come back.
    pub preflight: Vec<PreflightJson>,
    /// The credentials that are not configured.
    #[serde(rename = "missing")]
    pub missing_credentials: Vec<MissingCredential>,
    /// The configuration has other clusters: commands must name this one.
    #[serde(skip)]
    pub has_other_clusters: bool,
    /// A failure is observed, but has not lasted long enough to set the state.
    #[serde(skip)]
    pub has_pending_failure: bool,
    /// The command to suggest and what it does, if the usual ones do not apply.
    #[serde(skip)]
    pub next_command_override: Option<(&'static str, &'static str)>,
}

/// The result of one probe.
#[derive(Clone, Debug, Serialize)]
#[serde(rename = "Probe")]
pub struct ProbeResultJson {
    /// The target of the probe.
    pub target: String,
    /// The kind of the probe.
    pub kind: &'static str,
    /// `healthy`, `unknown`, or the failure's name.
    pub outcome: String,
    /// The failure message; empty if the probe was healthy.
    #[serde(rename = "text")]
    pub failure_message: String,
    /// How long it took.
    #[serde(rename = "took_ms")]
    pub duration_ms: u64,
}

/// Builds the result of a one-off check. The engine's clock must have started with the check.
pub fn build_check_report(
    cluster_and_mode: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    probes: &[&Observation],
    mut missing_credentials: Vec<MissingCredential>,
) -> CheckReport {
    let state_context = ClusterStateContext {
        missing_journal_reason: Some("a one-time check does not read the journal".to_owned()),
        ..ClusterStateContext::without_daemon(cluster_and_mode, status.evaluated_at)
    };
    let mut state = ClusterStateJson {
        source: ClusterStateSource::OneShotCheck,
        journal_writable: false,
        ..build_cluster_state(state_context, Some(status))
    };
    // Drop the step that suggests `defib recover`, because the check screen ends with its own next command.
    state.headline.take_suggested_repair();
    state.headline.current_activity_text = headline::describe_one_off_check_activity(cluster_and_mode, status);
    state.headline.activity_sentences.clear();
    missing_credentials.retain(|credential| credential.config_key != "etcd" || status.topology.has_etcd());
    let is_failure = |key: &FindingKey| HealthLevel::implied_by_rule(key.rule_name) >= Some(HealthLevel::Degraded);
    CheckReport {
        state,
        at_ms: status.evaluated_at.wall.0,
        took_ms: status.evaluated_at.monotonic.0,
        probe_results: probes.iter().map(|observation| probe_to_json(observation)).collect(),
        advice: audit::build_advice(cluster_and_mode, status),
        preflight: PreflightJson::for_all_nodes(&cluster_and_mode.cluster.name, status),
        missing_credentials,
        has_other_clusters: cluster_and_mode.cluster.has_other_clusters,
        has_pending_failure: status.pending_findings.iter().any(is_failure),
        next_command_override: None,
    }
}

fn probe_to_json(observation: &Observation) -> ProbeResultJson {
    let (outcome, failure_message) = match &observation.outcome {
        ProbeOutcome::Succeeded(_) => ("healthy".to_owned(), String::new()),
        ProbeOutcome::Failed(failure) => (failure.name().to_owned(), failure.to_string()),
        ProbeOutcome::Unknown(cause) => ("unknown".to_owned(), cause.to_string()),
    };
    ProbeResultJson {
        target: observation.target.to_string(),
        kind: observation.kind.name(),
        outcome,
        failure_message,
        duration_ms: u64::try_from(observation.finished_at.duration_since(observation.sent_at).as_millis())
            .unwrap_or(u64::MAX),
    }
}
