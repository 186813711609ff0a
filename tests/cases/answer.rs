//! The answer to a case as typed data: what is expected, what the program says, and how the two compare.

use std::collections::{BTreeMap, BTreeSet};

use defib::api::{CauseConfidence, HealthLevel};
use defib_engine::diagnosis::{self, DiagnosisRule};
use defib_engine::finding::{FindingKey, Severity, StackLayer};
use defib_engine::status::{ClusterStatus, Finding};
use serde::{Deserialize, Serialize};

/// What there is to say of a control plane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Answer {
    /// How the cluster is.
    pub(crate) state: HealthLevel,
    /// The root's finding. Where nothing hurts service: the first risk that nothing explains.
    pub(crate) root: Option<String>,
    /// The root's node, or `cluster`.
    pub(crate) node: Option<String>,
    /// Every run that was begun and could hurt: its playbook and its node.
    pub(crate) acts: Vec<String>,
}

/// A finding and its node, or `cluster`.
pub(crate) type Key = (String, String);

/// What the program says with some of the credentials.
pub(crate) struct Told {
    pub(crate) answer: Answer,
    /// How sure it is of the root; `None`: there is no incident.
    pub(crate) sure: Option<CauseConfidence>,
    /// The open findings, each with those that explain it.
    open: BTreeMap<Key, Vec<Key>>,
    /// What it says that it cannot tell.
    unknown: BTreeSet<Key>,
    /// Without one the findings about hosts are not judged, nor listed as unknown.
    hypervisor: bool,
    /// The unknown findings that need a credential that is not configured.
    not_configured: BTreeSet<Key>,
    /// The rules whose main probe has no source.
    without_source: BTreeSet<&'static str>,
    has_credential: bool,
}

/// How an answer compares with the right one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Grade {
    Right,
    /// Nothing in it is wrong, and something is missing.
    Unknown,
    Wrong,
}

impl Answer {
    /// Compares what was `told` with this, the right answer; `whole` is what was told with every credential.
    pub(crate) fn grade(&self, told: &Told, whole: &Told) -> Grade {
        let answer = &told.answer;
        let is_state = match self.state {
            // A healthy cluster is healthy with every credential.
            HealthLevel::Healthy => {
                answer.state == HealthLevel::Healthy || answer.state == HealthLevel::Unknown && !told.has_credential
            }
            // Only a credential that is not configured would show it.
            HealthLevel::Outage | HealthLevel::Degraded
                if answer.state < self.state && told.lacks_credential_for(whole) =>
            {
                true
            }
            // What only bars our own way may be no part of what is asked here; nor may a risk be.
            HealthLevel::Unknown | HealthLevel::Risk => answer.state <= self.state.max(HealthLevel::Risk),
            // People lose nothing by it. Whoever lacks the credential that shows it must say that it cannot be told.
            HealthLevel::Degraded if self.root().is_some_and(|root| told.cannot_tell(&root)) => {
                answer.state <= HealthLevel::Degraded
            }
            right => [HealthLevel::Unknown, right].contains(&answer.state),
        };
        let is_root =
            answer.root().is_none_or(|root| self.root().as_ref() == Some(&root) || told.is_symptom(&root, whole));
        let mut left = self.acts.clone();
        let may_act = |act: &String| left.iter().position(|one| one == act).map(|at| left.remove(at)).is_some();
        if answer == self {
            Grade::Right
        } else if is_state && is_root && answer.acts.iter().all(may_act) {
            Grade::Unknown
        } else {
            Grade::Wrong
        }
    }

    pub(crate) fn root(&self) -> Option<Key> {
        self.root.clone().zip(self.node.clone())
    }
}

impl Told {
    /// It is open with every credential, too. There it is explained by what cannot be told here; or it is but a risk,
    /// and is told as no more.
    fn is_symptom(&self, key: &Key, whole: &Told) -> bool {
        let explained = |causes: &Vec<Key>| causes.iter().any(|cause| self.cannot_tell(cause));
        whole.open.get(key).is_some_and(|causes| self.answer.state < HealthLevel::Degraded || explained(causes))
    }

    /// The worst findings that are open with all credentials each need one that is missing here.
    fn lacks_credential_for(&self, whole: &Told) -> bool {
        let level = |key: &Key| HealthLevel::from_rule(&key.0);
        let worst = whole.open.keys().filter_map(level).max().filter(|worst| *worst >= HealthLevel::Degraded);
        let is_unseen = |key: &Key| self.not_configured.contains(key) || self.without_source.contains(key.0.as_str());
        worst.is_some() && whole.open.keys().filter(|key| level(key) == worst).all(is_unseen)
    }

    fn cannot_tell(&self, key: &Key) -> bool {
        let judged =
            self.hypervisor || diagnosis::find_rule(&key.0).is_none_or(|rule| rule.layer() != StackLayer::Host);
        self.unknown.contains(key) || !judged
    }
}

/// Plays a case with these credentials, in mode act with every playbook armed.
pub(crate) fn tell(text: &str, credentials: &str) -> Result<Told, String> {
    let stage = defib_scenarios::end(text, &format!("; act; armed everything; credentials {credentials}"))?;
    let status = stage.status().ok_or("the cluster was never judged")?;
    let state = HealthLevel::from_status(status);
    let (root, node) = root(status).map(named).unzip();
    let acts = stage.acts().iter().map(|act| format!("{} {}", act.playbook, act.node)).collect();
    let open = |one: &Finding| (named(&one.key), one.explained_by.iter().map(named).collect());
    let not_configured = status.unknown.iter().filter(|unknown| unknown.is_not_configured());
    let lacks_source = |rule: &&&DiagnosisRule| rule.probe_kinds.first().is_some_and(|kind| !stage.has_source(*kind));
    Ok(Told {
        answer: Answer { state, root, node, acts },
        sure: CauseConfidence::from_status(status),
        open: status.findings.iter().map(open).collect(),
        unknown: status.unknown.iter().map(|one| named(&one.key)).collect(),
        hypervisor: credentials.contains("hypervisor"),
        not_configured: not_configured.map(|unknown| named(&unknown.key)).collect(),
        without_source: diagnosis::ALL_RULES.iter().filter(lacks_source).map(|rule| rule.name).collect(),
        has_credential: super::ALL.iter().any(|name| credentials.contains(name)),
    })
}

fn root(status: &ClusterStatus) -> Option<&FindingKey> {
    let risks = status.findings.iter().filter(|one| one.class == Severity::Risk && one.explained_by.is_empty());
    let first = || risks.min_by_key(|one| (one.layer, &one.key)).map(|one| &one.key);
    status.worst_incident().map(|incident| &incident.root).or_else(first)
}

fn named(key: &FindingKey) -> Key {
    (key.rule.to_owned(), key.subject.to_string())
}
