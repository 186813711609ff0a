//! Fixtures that the unit tests of several modules share.

use defib_config::playbook::{BUILTIN_PLAYBOOKS, load_playbooks};
use defib_engine::diagnosis::{self, ObservedNodeCondition, WorkingApiEvidence};
use defib_engine::finding::{FindingKey, FindingSubject, Standing};
use defib_engine::incident::Incident;
use defib_engine::interface::record::IncidentState;
use defib_engine::interface::status::{ClusterStatus, Finding, NodeMetrics};
use defib_engine::time::{MonotonicTime, UnixMs};

use crate::api::PlaybookCatalog;

pub(crate) fn builtin_playbook_catalog() -> PlaybookCatalog {
    PlaybookCatalog::new(&load_playbooks(BUILTIN_PLAYBOOKS, None).expect("the built-in playbooks should load"))
}

pub(crate) fn node_finding_key(rule_name: &'static str, node: &str) -> FindingKey {
    FindingKey { rule_name, subject: FindingSubject::Node(node.to_owned()) }
}

/// Adds the verdict, as the engine would.
pub(crate) fn judged(status: &ClusterStatus) -> ClusterStatus {
    status.clone().with_verdict(Default::default())
}

/// Marks an open finding as absent at the moment.
pub(crate) fn between_episodes(mut status: ClusterStatus, key: &FindingKey) -> ClusterStatus {
    status.findings.iter_mut().filter(|open| open.key == *key).for_each(|open| open.standing = Standing::Intermittent);
    status
}

/// Builds a finding with the layer and severity of its rule. No other finding explains it.
pub(crate) fn open_finding(key: FindingKey, evidence: &str) -> Finding {
    let rule = diagnosis::find_rule(key.rule_name).expect("the rule should exist");
    Finding {
        key,
        layer: rule.layer(),
        severity: rule.severity,
        started_at: UnixMs(0),
        standing: Standing::Present(UnixMs(0)),
        evidence_text: evidence.to_owned(),
        explained_by: Vec::new(),
    }
}

/// Builds the incident `I-1`, open for the first time.
pub(crate) fn open_incident(root_cause: FindingKey, findings: &[Finding]) -> Incident {
    Incident {
        id: "I-1".to_owned(),
        last_opened_at: MonotonicTime(0),
        explanation: defib_engine::interface::record::Explanation::new(root_cause.clone()).into(),
        root_cause,
        open_findings: findings.iter().map(|finding| finding.key.clone()).collect(),
        state: IncidentState::Open,
        times_opened: 1,
        is_effect_of_guided_repair: false,
        first_opened_at: MonotonicTime(0),
    }
}

/// Builds the status of a cluster whose only API server refuses defib's connections.
pub(crate) fn status_with_closed_apiserver_port(evidence: Option<WorkingApiEvidence>) -> ClusterStatus {
    let key = node_finding_key("apiserver-down", "cp1");
    let findings = vec![open_finding(key.clone(), "the port is closed")];
    let observed_node_conditions = Vec::from_iter(evidence.map(ObservedNodeCondition::ApiWorksDespiteFailedProbes));
    ClusterStatus {
        open_incidents: vec![open_incident(key, &findings)],
        findings,
        node_metrics: [("cp1".to_owned(), NodeMetrics { observed_node_conditions, ..NodeMetrics::default() })].into(),
        ..ClusterStatus::default()
    }
    .with_verdict(Default::default())
}
