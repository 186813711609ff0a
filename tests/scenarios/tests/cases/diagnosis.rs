//! The diagnosis of a case as typed data: what is expected, what defib reports, and how the two compare.
//!
//! A *case* is a simulated outage. It is played with several sets of credentials; with fewer, defib sees less.

use std::collections::{BTreeMap, BTreeSet};

use defib_engine::diagnosis::{self, DiagnosisRule};
use defib_engine::finding::{FindingKey, Severity, StackLayer};
use defib_engine::interface::status::{ClusterStatus, Finding};
use defib_engine::interface::verdict::CauseConfidence;
use defib_presentation::api::HealthLevel;
use serde::{Deserialize, Serialize};

/// The diagnosis of a control plane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CaseDiagnosis {
    /// The cluster's health.
    #[serde(rename = "state")]
    pub(crate) health: HealthLevel,
    /// The root cause. If service is not affected, the first unexplained risk.
    pub(crate) root: Option<String>,
    /// The root's node, or `cluster`.
    pub(crate) node: Option<String>,
    /// Every mutating run that was started, as playbook and node.
    #[serde(rename = "acts")]
    pub(crate) actions: Vec<String>,
}

/// A finding and its node, or `cluster`.
pub(crate) type FindingAndNode = (String, String);

/// What defib reports with one set of credentials.
pub(crate) struct CaseResult {
    pub(crate) diagnosis: CaseDiagnosis,
    /// The confidence in the root cause. `None` without an incident.
    pub(crate) confidence: Option<CauseConfidence>,
    /// The open findings, each with those that explain it.
    open: BTreeMap<FindingAndNode, Vec<FindingAndNode>>,
    /// The findings reported as unknown.
    unknown: BTreeSet<FindingAndNode>,
    /// Without a hypervisor, host findings are neither evaluated nor listed as unknown.
    has_hypervisor: bool,
    /// The unknown findings that need a credential that is not configured.
    findings_lacking_credential: BTreeSet<FindingAndNode>,
    /// The rules whose main probe has no source.
    rules_with_unconfigured_probe: BTreeSet<&'static str>,
    has_credential: bool,
}

/// How a diagnosis compares with the expected one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiagnosisGrade {
    Correct,
    /// Incomplete, but not wrong.
    Incomplete,
    Wrong,
}

impl CaseDiagnosis {
    /// Grades `actual` against this expected diagnosis.
    pub(crate) fn grade(&self, actual: &CaseResult, with_all_credentials: &CaseResult) -> DiagnosisGrade {
        let reported = &actual.diagnosis;
        let is_health_acceptable = match self.health {
            // A healthy cluster is healthy with every credential.
            HealthLevel::Healthy => {
                reported.health == HealthLevel::Healthy
                    || reported.health == HealthLevel::Unknown && !actual.has_credential
            }
            // Only a credential that is not configured would show it.
            HealthLevel::Outage | HealthLevel::Degraded
                if reported.health < self.health
                    && actual.lacks_credentials_for_worst_findings(with_all_credentials) =>
            {
                true
            }
            // A fault of defib's own access, or a risk, may be invisible with these credentials.
            HealthLevel::Unknown | HealthLevel::Risk => reported.health <= self.health.max(HealthLevel::Risk),
            // Users lose nothing. Without the credential that shows it, the finding must be reported as unknown.
            HealthLevel::Degraded if self.root_cause().is_some_and(|root| actual.is_unknown(&root)) => {
                reported.health <= HealthLevel::Degraded
            }
            expected => [HealthLevel::Unknown, expected].contains(&reported.health),
        };
        let is_root_cause_acceptable = reported.root_cause().is_none_or(|root| {
            self.root_cause().as_ref() == Some(&root)
                || actual.is_acceptable_substitute_for_root_cause(&root, with_all_credentials)
        });
        let mut remaining = self.actions.clone();
        let is_expected = |action: &String| {
            remaining.iter().position(|candidate| candidate == action).map(|at| remaining.remove(at)).is_some()
        };
        if reported == self {
            DiagnosisGrade::Correct
        } else if is_health_acceptable && is_root_cause_acceptable && reported.actions.iter().all(is_expected) {
            DiagnosisGrade::Incomplete
        } else {
            DiagnosisGrade::Wrong
        }
    }

    pub(crate) fn root_cause(&self) -> Option<FindingAndNode> {
        self.root.clone().zip(self.node.clone())
    }
}

impl CaseResult {
    /// Whether the finding is also open with all credentials, and is either explained there by something unknown here,
    /// or is only a risk and reported as such.
    fn is_acceptable_substitute_for_root_cause(&self, key: &FindingAndNode, with_all_credentials: &CaseResult) -> bool {
        let explained = |causes: &Vec<FindingAndNode>| causes.iter().any(|cause| self.is_unknown(cause));
        with_all_credentials
            .open
            .get(key)
            .is_some_and(|causes| self.diagnosis.health < HealthLevel::Degraded || explained(causes))
    }

    /// Whether each of the worst findings in `with_all_credentials` needs a credential that this result lacks.
    fn lacks_credentials_for_worst_findings(&self, with_all_credentials: &CaseResult) -> bool {
        let level = |(rule_name, _): &FindingAndNode| HealthLevel::implied_by_rule(rule_name);
        let worst =
            with_all_credentials.open.keys().filter_map(level).max().filter(|worst| *worst >= HealthLevel::Degraded);
        let is_unseen = |key: &FindingAndNode| {
            let (rule_name, _) = key;
            self.findings_lacking_credential.contains(key)
                || self.rules_with_unconfigured_probe.contains(rule_name.as_str())
        };
        worst.is_some() && with_all_credentials.open.keys().filter(|key| level(key) == worst).all(is_unseen)
    }

    fn is_unknown(&self, key: &FindingAndNode) -> bool {
        let (rule_name, _) = key;
        let is_evaluated =
            self.has_hypervisor || diagnosis::find_rule(rule_name).is_none_or(|rule| rule.layer() != StackLayer::Host);
        self.unknown.contains(key) || !is_evaluated
    }
}

/// Plays a case with these credentials, in mode `act` with every playbook allowed (`armed`).
pub(crate) fn play_case(text: &str, credentials: &str) -> Result<CaseResult, String> {
    let runner = defib_scenarios::run_scenario_with_extra_cluster_options(
        text,
        &format!("; act; armed everything; credentials {credentials}"),
    )?;
    let status = runner.status().ok_or("the cluster was never evaluated")?;
    let health = HealthLevel::from_status(status);
    let (root, node) = root_cause(status).map(to_finding_and_node).unzip();
    let actions = runner.started_repairs();
    let open = |finding: &Finding| {
        (to_finding_and_node(&finding.key), finding.explained_by.iter().map(to_finding_and_node).collect())
    };
    let not_configured = status.unevaluated_findings.iter().filter(|unknown| unknown.is_not_configured());
    let lacks_source =
        |rule: &&&DiagnosisRule| rule.probe_kinds.first().is_some_and(|kind| !runner.is_probe_configured(*kind));
    Ok(CaseResult {
        diagnosis: CaseDiagnosis { health, root, node, actions },
        confidence: status.root_cause().and(status.verdict.cause.as_ref()).map(|cause| cause.confidence),
        open: status.findings.iter().map(open).collect(),
        unknown: status.unevaluated_findings.iter().map(|finding| to_finding_and_node(&finding.key)).collect(),
        has_hypervisor: credentials.contains("hypervisor"),
        findings_lacking_credential: not_configured.map(|unknown| to_finding_and_node(&unknown.key)).collect(),
        rules_with_unconfigured_probe: diagnosis::ALL_RULES.iter().filter(lacks_source).map(|rule| rule.name).collect(),
        has_credential: super::ALL_CREDENTIALS.iter().any(|name| credentials.contains(name)),
    })
}

fn root_cause(status: &ClusterStatus) -> Option<&FindingKey> {
    let risks =
        status.findings.iter().filter(|finding| finding.severity == Severity::Risk && finding.explained_by.is_empty());
    let first = || risks.min_by_key(|finding| (finding.layer, &finding.key)).map(|finding| &finding.key);
    status.worst_incident().map(|incident| &incident.root_cause).or_else(first)
}

fn to_finding_and_node(key: &FindingKey) -> FindingAndNode {
    (key.rule_name.to_owned(), key.subject.to_string())
}
