//! Describes the root cause, defib's confidence in it, and how to confirm it.
//!
//! [`CauseTextParts`] is that description before rendering: a title, evidence, notes and a hint.
//!
//! A *finding* is a problem that a diagnosis rule detected. An *incident* groups related findings, and its *root* is
//! the one that explains the others. A *risk* is a finding that warns of a failure before it happens.

use std::time::Duration;

use defib_engine::diagnosis::{self, Component, DiagnosisRule, OutageImpact, WorkingApiEvidence};
use defib_engine::finding::FindingKey;
use defib_engine::incident::Incident;
use defib_engine::interface::status::{ClusterStatus, Finding};
use defib_engine::interface::verdict::{Level, UncheckedCause};
use defib_engine::observation::ProbeConfigPrerequisite;
use defib_engine::platform::Platform;
use defib_engine::reason::{UnknownVerdictReason, join_with_and};
use defib_engine::time::HumanDuration;
use defib_journal::{CauseTextParts, HeadlineTextParts};
use defib_system::wall_clock;

use super::{component_of, finding_title, finding_title_on_platform};
use crate::report::overall_cause_title;

/// Describes the leading finding with its evidence, if it explains the state.
pub(super) fn describe_cause(status: &ClusterStatus) -> Option<CauseTextParts> {
    let verdict = &status.verdict;
    let (leading, assessment) = verdict.leading.as_ref().zip(verdict.cause.as_ref())?;
    let mut description = if status.root_cause().is_some() {
        describe_root_cause(status, leading)
    } else {
        describe_risk(status, leading)?
    };
    description.is_only_symptom = assessment.is_only_symptom;
    let distribution = status.topology.distribution;
    description.hint = assessment.unchecked_cause.as_ref().and_then(|cause| how_to_check(cause, leading, distribution));
    if let Some(evidence) = verdict.evidence_against_outage {
        let note = match evidence {
            WorkingApiEvidence::VipReady => "However, the API is ready at the VIP",
            WorkingApiEvidence::NodeLeasesRenewed => "However, kubelets are still renewing their leases",
        };
        description.title = Some("defib's requests to the API servers are failing".to_owned());
        description.notes.insert(0, note.to_owned());
        description.hint = Some("check the network path from defib's host".to_owned());
    }
    Some(description)
}

/// Returns the heading of a cause and the text below it, which may be empty.
pub(crate) fn cause_heading_and_detail(cause: &CauseTextParts) -> (String, String) {
    let (heading, title) = if cause.is_only_symptom {
        ("root cause not identified yet".to_owned(), cause.title.clone())
    } else if let Some(title) = &cause.title {
        (title.clone(), None)
    } else {
        return (cause.evidence.join("; "), cause.notes.join(". "));
    };
    let facts: Vec<String> = title.into_iter().chain(cause.evidence.iter().cloned()).collect();
    let facts = (!facts.is_empty()).then(|| facts.join("; "));
    let hint = cause.hint.as_ref().map(|hint| format!("To investigate, {hint}"));
    let sentences: Vec<String> = facts.into_iter().chain(cause.notes.iter().cloned()).chain(hint).collect();
    (heading, sentences.join(". "))
}

/// Renders a cause as one paragraph.
pub(super) fn cause_text(cause: &CauseTextParts) -> String {
    let (heading, detail) = cause_heading_and_detail(cause);
    if detail.is_empty() {
        return heading;
    }
    if cause.is_only_symptom {
        return format!("{heading}. Symptom: {detail}");
    }
    let separator = if cause.evidence.is_empty() || cause.title.is_none() { '.' } else { ':' };
    format!("{heading}{separator} {detail}")
}

/// Removes a symptom's title if the headline has the same words and there is evidence to show instead.
pub(super) fn omit_title_named_in_headline(mut cause: CauseTextParts, headline: &HeadlineTextParts) -> CauseTextParts {
    let is_named = |title: &String| *title == headline.statement || Some(title) == headline.reason.as_ref();
    if cause.is_only_symptom && !cause.evidence.is_empty() && cause.title.as_ref().is_some_and(is_named) {
        cause.title = None;
    }
    cause
}

/// Describes the evidence for the top risk, which the troubleshooting steps refer to. Omits the risk's title if the
/// headline already names it.
fn describe_risk(status: &ClusterStatus, key: &FindingKey) -> Option<CauseTextParts> {
    let top_risk = status.findings.iter().find(|finding| finding.key == *key)?;
    let in_headline = status.verdict.level == Level::Risk;
    let title = finding_title(&[&top_risk.key]);
    let evidence = top_risk.evidence_with_staleness_note(status.evaluated_at);
    let on_other_nodes = status.findings.iter().any(|finding| finding.key.has_same_rule(key) && finding.key != *key);
    let (title, evidence) = if evidence.is_empty() {
        (Some(title), Vec::new())
    } else if !in_headline {
        (Some(title), vec![evidence.into_owned()])
    } else if on_other_nodes && let Some(node) = top_risk.key.subject.node() {
        (None, vec![format!("on {node}, {evidence}")])
    } else {
        (None, vec![evidence.into_owned()])
    };
    let notes = related_facts(status, &top_risk.key);
    Some(CauseTextParts { title, evidence, notes, ..CauseTextParts::default() })
}

fn related_facts(status: &ClusterStatus, key: &FindingKey) -> Vec<String> {
    let context = status.finding_facts_and_steps.iter().find(|context| context.key == *key);
    context.map(|context| context.facts.clone()).unwrap_or_default()
}

/// See [`DiagnosisRule::only_restates_outage`].
pub(crate) fn rule_only_restates_outage(finding: &str) -> bool {
    diagnosis::find_rule(finding).is_some_and(DiagnosisRule::only_restates_outage)
}

fn outage_impact_of(finding: &str) -> Option<OutageImpact> {
    Some(diagnosis::find_rule(finding)?.outage_impact()?.0)
}

/// Returns what the operator can do about a cause of `root` that defib could not check.
fn how_to_check(unchecked: &UncheckedCause, root: &FindingKey, distribution: Option<Platform>) -> Option<String> {
    let rule = diagnosis::find_rule(unchecked.key.rule_name)?;
    let component = rule.component.spec().name;
    Some(match &unchecked.reason {
        UnknownVerdictReason::PendingDebounce(_) => format!("check whether {}", finding_title(&[&unchecked.key])),
        UnknownVerdictReason::NotConfigured(probe)
            if probe.spec().config_prerequisite == ProbeConfigPrerequisite::NodeAccess =>
        {
            let any_node =
                if rule.component == Component::Kubelet { "an affected node" } else { "a control plane node" };
            let node = root.subject.node().map_or(any_node, String::as_str);
            match distribution {
                Some(Platform::Talos) => format!("add `talos` to defib.yaml so that defib can check {component}"),
                _ if rule.component == Component::Machine => format!("log in to {node} and check its logs"),
                _ => format!("log in to {node} and check {component}"),
            }
        }
        // This hint names no file, because `defib check` may run with only a kubeconfig.
        UnknownVerdictReason::NotConfigured(probe)
            if probe.spec().config_prerequisite == ProbeConfigPrerequisite::EtcdOrTalosCredential
                && distribution != Some(Platform::Talos) =>
        {
            format!("add an `etcd` credential so that defib can check {component}")
        }
        UnknownVerdictReason::NotConfigured(probe) => {
            format!("add {} to defib.yaml so that defib can check {component}", probe.enabling_config_keys()?)
        }
        UnknownVerdictReason::DefibSideFailure { probe, cause } => {
            format!("fix defib's access to {}: {cause}", probe.probed_subject_text())
        }
        _ => return None,
    })
}

/// Returns the root cause on every node that has it. A recurring warning counts on every node that has had it.
pub(in crate::api) fn root_cause_keys<'a>(
    findings: &'a [Finding],
    incident: Option<&'a Incident>,
    root: &'a FindingKey,
) -> Vec<&'a FindingKey> {
    let open =
        findings.iter().filter(|finding| finding.key.rule_name == root.rule_name && finding.explained_by.is_empty());
    let mut keys: Vec<&FindingKey> = open.map(|finding| &finding.key).collect();
    if let Some(incident) =
        incident.filter(|own| own.explanation.cause.has_same_rule(root) && own.has_recurring_warning())
    {
        keys.extend(incident.explanation.cause_instances().map(|(key, _)| key));
        keys.sort();
        keys.dedup();
    }
    if keys.is_empty() { vec![root] } else { keys }
}

/// Returns the worst incident, if its overall cause is the same fault as `root`.
fn incident_with_cause<'a>(status: &'a ClusterStatus, root: &FindingKey) -> Option<&'a Incident> {
    status.worst_incident().filter(|incident| incident.explanation.cause.rule_name == root.rule_name)
}

/// Says how often the root cause has occurred and where, if an occurrence has already ended.
fn describe_recurrence(status: &ClusterStatus, root: &FindingKey) -> Option<String> {
    let incident = incident_with_cause(status, root)?;
    let explanation = &incident.explanation;
    let count = explanation.cause_occurrences();
    let open_count = explanation.cause_instances().filter(|(key, _)| incident.open_findings.contains(key)).count();
    if count < 2 || usize::try_from(count).is_ok_and(|count| count <= open_count) {
        return None;
    }
    let first = explanation.cause_instances().map(|(_, finding)| finding.onset).min()?;
    let text = format!("This has happened {count} times since {}", wall_clock::format_utc_time_of_day(first.0));
    let nodes = explanation.cause_nodes();
    // The finding's own evidence has the count.
    if nodes.len() < 2 && status.findings.iter().any(|finding| finding.key == *root && finding.keeps_returning()) {
        return None;
    }
    // The title of a recurring warning names all its nodes.
    Some(if nodes.len() < 2 || incident.has_recurring_warning() {
        text
    } else {
        format!("{text}, on {}, so look for what they share", join_with_and(&nodes))
    })
}

/// Names the overall cause, if it has given way to another root.
fn describe_earlier_cause(status: &ClusterStatus, root: &FindingKey) -> Option<String> {
    let explanation = &status.worst_incident()?.explanation;
    let is_shown =
        explanation.cause.rule_name == root.rule_name || rule_only_restates_outage(explanation.cause.rule_name);
    (!is_shown).then(|| format!("The incident began because {}", overall_cause_title(explanation, true)))
}

/// Describes the root cause on every node that has it, with its evidence.
fn describe_root_cause(status: &ClusterStatus, root: &FindingKey) -> CauseTextParts {
    let keys = root_cause_keys(&status.findings, status.worst_incident(), root);
    let root_finding = status.findings.iter().find(|finding| finding.key == *root);
    // An incident keeps its root cause after that finding has closed, if the finding recurs or its effects last.
    let is_recurring_warning = incident_with_cause(status, root).is_some_and(Incident::has_recurring_warning);
    let is_absent = root_finding.is_none() && !is_recurring_warning;
    let recurrence_note = describe_recurrence(status, root);
    let has_cleared = is_absent && recurrence_note.is_none();
    let is_repair_settling = status
        .worst_incident()
        .is_some_and(|incident| incident.open_findings.iter().all(|key| status.is_effect_of_repair(key)));
    let absence_note = match (is_absent, has_cleared) {
        (true, _) if is_repair_settling => Some("What fails now is expected during the repair"),
        (true, true) => Some("That problem has ended, but its effects persist"),
        (true, false) => Some("The problem is intermittent and is not occurring right now"),
        (false, _) => None,
    };
    let simultaneous_onset_note = status.fault_on_node_majority.as_ref().map(|fault| {
        format!(
            "The failures on {} started within {} of each other",
            join_with_and(&fault.nodes),
            HumanDuration(fault.onset_window.max(Duration::from_secs(1)))
        )
    });

    // Each kill frees memory, so the metrics say less than the kills once the shortage has returned.
    let oom_kills = describe_oom_kills(status, &keys);
    let evidence = root_finding
        .filter(|_| oom_kills.is_none() || recurrence_note.is_none())
        .map_or_else(|| Vec::from_iter(oom_kills), |finding| root_cause_evidence(status, finding, &keys));
    let title = match status.api_route.ready_apiserver_nodes.len() {
        // The headline already says that the VIP is unreachable. Saying what still works narrows down the cause.
        ready @ 1.. if outage_impact_of(root.rule_name) == Some(OutageImpact::VipUnreachable) => {
            let ready_servers = match (ready, status.apiserver_nodes().count()) {
                (1, 1) => "the API server is".to_owned(),
                (1, total) => format!("1 of {total} API servers is"),
                (_, total) => format!("{ready} of {total} API servers are"),
            };
            format!("{ready_servers} ready, but the VIP is unreachable")
        }
        _ if has_cleared => format!("earlier, {}", super::past_finding_title(&keys)),
        _ if root_finding.is_some_and(Finding::is_between_episodes) => {
            format!("{} from time to time", super::past_finding_title(&keys))
        }
        _ if status.component_evidence.is_cause_invalid_setting => {
            format!("{} because of an invalid setting", finding_title_on_platform(&keys, status))
        }
        _ => finding_title_on_platform(&keys, status),
    };
    let notes = absence_note
        .map(str::to_owned)
        .into_iter()
        .chain(recurrence_note)
        .chain(describe_earlier_cause(status, root))
        .chain(simultaneous_onset_note)
        .chain(related_facts(status, root))
        .collect();
    CauseTextParts { title: Some(title), evidence, notes, ..CauseTextParts::default() }
}

/// Returns the evidence of `root`. `keys` has the same finding on all affected nodes. If one of those nodes failed for
/// another reason, its evidence follows.
fn root_cause_evidence(status: &ClusterStatus, root: &Finding, keys: &[&FindingKey]) -> Vec<String> {
    let root_text = root.evidence_with_staleness_note(status.evaluated_at);
    if root_text.is_empty() {
        return Vec::new();
    }
    let differing = status.findings.iter().find(|finding| {
        finding.severity.is_outage_or_degraded()
            && keys.contains(&&finding.key)
            && !finding.evidence_text.is_empty()
            && evidence_wording(finding).ne(evidence_wording(root))
    });
    let with_node = |finding: &Finding| {
        format!("on {}, {}", finding.key.subject, finding.evidence_with_staleness_note(status.evaluated_at))
    };
    let mut evidence = Vec::from_iter(describe_oom_kills(status, keys));
    let mut listed_findings = status.findings.iter().filter(|finding| keys.contains(&&finding.key));
    let is_same_on_all_nodes =
        keys.contains(&&root.key) && listed_findings.all(|finding| finding.evidence_text == root.evidence_text);
    if is_same_on_all_nodes || (differing.is_none() && keys.first() == Some(&&root.key)) {
        evidence.push(root_text.into_owned());
    } else {
        evidence.push(with_node(root));
        evidence.extend(differing.map(with_node));
    }
    evidence
}

/// Returns the words of a finding's first clause of evidence, without measurements and the node's name.
fn evidence_wording(finding: &Finding) -> impl Iterator<Item = &str> {
    let node = finding.key.subject.node();
    let first_clause = finding.evidence_text.split([';', '(']).next().unwrap_or_default();
    first_clause.split_whitespace().filter(move |word| {
        !word.contains(|character: char| character.is_ascii_digit()) && node.is_none_or(|node| !word.contains(node))
    })
}

/// Names the OOM-killed API servers if `roots` are a memory shortage on one of their nodes. This is listed before the
/// memory metrics, which look harmless once a kill has freed memory.
fn describe_oom_kills(status: &ClusterStatus, roots: &[&FindingKey]) -> Option<String> {
    let nodes = Vec::from_iter(status.oom_killed_apiserver_nodes().map(String::as_str));
    let explains_kill = |root: &&FindingKey| {
        component_of(root) == Some(Component::Memory)
            && root.subject.node().is_some_and(|node| nodes.contains(&node.as_str()))
    };
    if !roots.iter().any(explains_kill) {
        return None;
    }
    Some(match nodes[..] {
        [only] => format!("the API server on {only} was OOM-killed"),
        _ => format!("the API servers on {} were OOM-killed", join_with_and(&nodes)),
    })
}
