//! The first lines about a cluster: its state, since when, and what defib does about it. They are made only here, so
//! that every screen, page and program says the same.

mod affected;
mod cause;
mod doing;
mod sentence;
mod steps;

use defib_engine::diagnosis::{self, Component, DiagnosisRule, FailureMode};
use defib_engine::finding::{FindingKey, Severity};
use defib_engine::incident::Incident;
use defib_engine::observation::ProbeKind;
use defib_engine::status::{ClusterStatus, Finding};
use serde::{Deserialize, Serialize};

use super::level::Level;
use super::{About, grouped};
pub(crate) use affected::NOT_KNOWN;
use affected::affected;
pub use cause::Sure;
use cause::cause;
pub(crate) use cause::{TO_FIND_OUT, is_early, is_symptom};
use doing::doing;
pub(super) use doing::{looked, phase};
use sentence::sentence;
use steps::next;
pub use steps::{RECOVER, steps};
pub(super) use steps::{open_steps, steps_of};

/// The first lines about a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Headline {
    /// The state in one word.
    pub state: Level,
    /// What that means for people who use the cluster.
    pub sentence: String,
    /// Who is affected: what still works and what does not; null: nothing is wrong.
    #[serde(default)]
    pub affected: Option<String>,
    /// Since when, Unix milliseconds; null: nothing is open.
    pub since_ms: Option<i64>,
    /// The current outage, or one that ended within the last hour; null: there was none.
    #[serde(default)]
    pub outage: Option<OutagePeriod>,
    /// A fault that is seen in a healthy cluster, and has not lasted long enough to count; null: there is none.
    #[serde(default)]
    pub confirming: Option<String>,
    /// The cause in a sentence with its figures, on every node that has it; null: nothing is wrong.
    #[serde(default)]
    pub cause: Option<String>,
    /// How sure defib is of the cause: `certain`, `likely` or `unsure`; null: there is no cause.
    #[serde(default)]
    pub sure: Option<String>,
    /// What changed in the hour before, on one line; null: nothing is wrong, or no change is known.
    #[serde(default)]
    pub changed: Option<String>,
    /// What defib does about it, or why it does nothing.
    pub doing: String,
    /// What else must be repaired and does not follow from the root, a sentence for each finding.
    #[serde(default)]
    pub also: Vec<String>,
    /// What a person can do, a line for each command, first about the root.
    #[serde(default)]
    pub next: Vec<String>,
    /// Whom to call, as the configuration says.
    #[serde(default)]
    pub owner: Option<String>,
    /// Where the cluster's own instructions are, as the configuration says.
    #[serde(default)]
    pub runbook: Option<String>,
}

/// The start and the end of an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutagePeriod {
    /// Unix milliseconds.
    pub began_ms: i64,
    /// Unix milliseconds; null: it lasts.
    pub ended_ms: Option<i64>,
}

impl Headline {
    /// The state as people read it: the level whose sign and colour it has, its title, and its sentence. A cluster is
    /// not called healthy while defib confirms a fault.
    #[must_use]
    pub fn summary(&self) -> (Level, &'static str, &str) {
        match self.confirming.as_deref().filter(|_| self.state == Level::Well) {
            Some(fault) => (Level::Unknown, "Confirming", fault),
            None => (self.state, self.state.title(), &self.sentence),
        }
    }

    /// The owner and the runbook behind their labels, while something is wrong.
    pub fn whom_to_ask(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let both = [("Owner", &self.owner), ("Runbook", &self.runbook)].into_iter();
        both.filter(|_| self.state != Level::Well).filter_map(|(label, said)| Some((label, said.as_deref()?)))
    }
}

/// How many other problems are shown beside the root.
const ALSO_MAX: usize = 2;

/// The first lines about a cluster. If the cluster was never judged, they say so.
#[must_use]
pub fn headline(about: About<'_>, status: Option<&ClusterStatus>) -> Headline {
    let Some(status) = status else {
        return Headline {
            state: Level::Unknown,
            sentence: "Not judged yet: the first answers are on their way.".to_owned(),
            affected: None,
            since_ms: None,
            outage: None,
            confirming: None,
            cause: None,
            sure: None,
            changed: None,
            doing: "watching.".to_owned(),
            also: Vec::new(),
            next: Vec::new(),
            owner: about.watched.owner.clone(),
            runbook: about.watched.runbook.clone(),
        };
    };
    let state = Level::of(status);
    let root = root(status);
    let also = root.map_or_else(Vec::new, |root| others(status, root));
    let (cause, sure) = cause(status).unzip();
    let began = began(state, status);
    // The state counts from the end of the last outage. What changed since its trouble began is no suspect.
    let ended = status.outage.and_then(|outage| outage.ended_at).filter(|_| state != Level::Outage);
    Headline {
        state,
        sentence: sentence(about, state, status),
        affected: affected(state, status),
        since_ms: began.map(|began| began.max(ended.map_or(began, |ended| ended.0))),
        outage: status
            .outage
            .map(|outage| OutagePeriod { began_ms: outage.started_at.0, ended_ms: outage.ended_at.map(|at| at.0) }),
        confirming: confirming(status).filter(|_| state == Level::Well),
        cause,
        sure: sure.map(|sure| sure.name().to_owned()),
        changed: crate::changed::line(status, root, began),
        doing: about.typed(&doing(about, status)),
        next: next(about, (state, status), root, &also).iter().map(|step| about.typed(step)).collect(),
        also: also.iter().map(|alike| title(alike)).chain(fault_of_workers(status)).collect(),
        owner: about.watched.owner.clone(),
        runbook: about.watched.runbook.clone(),
    }
}

/// One finding in a sentence, with all nodes on which it is open.
pub(super) fn title(alike: &[&FindingKey]) -> String {
    let nodes: Vec<&str> = alike.iter().filter_map(|key| key.subject.node()).map(String::as_str).collect();
    let rule = alike.first().and_then(|key| diagnosis::find_rule(key.rule));
    rule.map_or_else(String::new, |rule| rule.render_title(&nodes))
}

/// The pending fault of the lowest part, on all nodes that have it.
fn confirming(status: &ClusterStatus) -> Option<String> {
    let first = status.pending.iter().min_by_key(|key| diagnosis::find_rule(key.rule).map(|rule| rule.component))?;
    let alike: Vec<&FindingKey> = status.pending.iter().filter(|key| key.rule == first.rule).collect();
    Some(format!("defib is checking whether this lasts: {}.", title(&alike)))
}

/// The root of the worst incident; without an incident, the first risk.
fn root(status: &ClusterStatus) -> Option<&FindingKey> {
    status.root_cause().or_else(|| ranked_risks(status).first().map(|finding| &finding.key))
}

/// The open risks. The title, the cause and the steps are all about the first one. Trouble of workers hits pods now, so
/// it goes before a danger to the control plane. Then what is present goes first, and a reason before its symptom.
fn ranked_risks(status: &ClusterStatus) -> Vec<&Finding> {
    let mut risks: Vec<&Finding> = status.findings.iter().filter(|finding| finding.class == Severity::Risk).collect();
    risks.sort_by_key(|one| {
        let theirs = diagnosis::find_rule(one.key.rule).filter(|rule| is_about_workers(rule));
        // The map links no findings about workers, but lists the reasons first.
        let place = theirs.and_then(|own| diagnosis::ALL_RULES.iter().position(|rule| rule.name == own.name));
        // A weak control plane makes healthy workers flap.
        let hits_pods = theirs.is_some_and(|rule| rule.name != "nodes-flapping");
        (!hits_pods, status.flapping_absent.contains(&one.key), !one.explained_by.is_empty(), place)
    });
    risks
}

/// A known fault of workers beside an incident. It explains why pods are affected, and its steps can wait.
fn fault_of_workers(status: &ClusterStatus) -> Option<String> {
    let first = status.root_cause().and(ranked_risks(status).into_iter().next())?;
    let rule = diagnosis::find_rule(first.key.rule)
        .filter(|rule| is_about_workers(rule) && rule.failure_mode == FailureMode::Standalone)?;
    Some(rule.render_title(&[]))
}

fn is_about_workers(rule: &DiagnosisRule) -> bool {
    rule.probe_kinds.contains(&ProbeKind::Workers)
}

/// What must be repaired besides the root, by finding. Outages are left out: the first sentence already names them.
fn others<'a>(status: &'a ClusterStatus, root: &FindingKey) -> Vec<Vec<&'a FindingKey>> {
    let causes = status
        .independent_failures()
        .filter(|one| one.class != Severity::Outage && !follows(status, &one.key, root.rule));
    // A kill frees memory, so that root is absent while what it killed is down.
    let part = |key: &FindingKey| diagnosis::find_rule(key.rule).map(|rule| rule.component);
    let killed = |node| {
        status.findings.iter().any(|one| part(&one.key) == Some(Component::ApiMemory) && one.key.subject == node)
    };
    let follows_kill = |key: &FindingKey| {
        part(root) == Some(Component::Memory)
            && matches!(part(key), Some(Component::ApiMemory | Component::Apiserver))
            && killed(key.subject.clone())
    };
    let causes = causes.filter(|one| !follows_kill(&one.key));
    let by_finding = grouped(causes.map(|one| (one.key.rule, &one.key)));
    by_finding.into_iter().map(|(_, alike)| alike).take(ALSO_MAX).collect()
}

/// Whether the finding is the same as the root, on any node, or the root explains it.
fn follows(status: &ClusterStatus, key: &FindingKey, root: &str) -> bool {
    let mut behind = vec![key];
    let mut next = 0;
    while let Some(key) = behind.get(next).copied() {
        if key.rule == root {
            return true;
        }
        let causes = status.findings.iter().filter(|one| one.key == *key).flat_map(|one| &one.explained_by);
        let causes: Vec<&FindingKey> = causes.filter(|cause| !behind.contains(cause)).collect();
        behind.extend(causes);
        next += 1;
    }
    false
}

/// The begin of the trouble, Unix milliseconds: of the outage, or of the first loss in any incident, or of the first
/// risk. None if the cluster is healthy.
fn began(state: Level, status: &ClusterStatus) -> Option<i64> {
    let found = |key: &FindingKey| status.findings.iter().find(|finding| finding.key == *key);
    let first = |findings: &mut dyn Iterator<Item = &Finding>| findings.map(|finding| finding.since.0).min();
    if state == Level::Outage {
        // A status that was rebuilt from an older journal has only its findings.
        return status.outage.map(|outage| outage.started_at).or(status.outage_evidence_since()).map(|began| began.0);
    }
    // What is new after an action is an incident of its own, but the cluster has been unhealthy for longer.
    let began = |incident: &Incident| {
        let opened = status.now.wall.before(status.now.mono.since(incident.opened_at)).0;
        let lost = |finding: &&Finding| finding.class.is_failure();
        first(&mut incident.findings.iter().filter_map(found).filter(lost)).map(|since| since.min(opened))
    };
    let risk = || first(&mut status.findings.iter().filter(|finding| finding.class == Severity::Risk));
    status.incidents.iter().filter_map(began).min().or_else(risk)
}

#[cfg(test)]
mod tests;
