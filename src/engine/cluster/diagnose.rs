//! Evaluates the diagnosis rules and links the resulting findings by cause.

use std::time::Duration;

use super::tracked::TrackedFinding;
use super::{ClusterEngine, PollContext, node_metrics};
use crate::diagnosis::DiagnosisRule;
use crate::finding::{Evidence, FindingKey, FindingSubject, RuleVerdict, Severity, StackLayer};
use crate::incident::{CausalNode, ClusterTopology, FindingGraph, SuspectStep};
use crate::interface::record::JournalRecord;
use crate::interface::status;
use crate::interface::status::SharedFault;
use crate::observation::{NodeName, ProbeKind, ProbeTarget};
use crate::reason::UnknownReason;
use crate::state::view::ClusterView;
use crate::time::ClockReading;

/// A fault that begins on most nodes within this window is one shared fault.
pub(super) const SHARED_FAULT_WINDOW: Duration = Duration::from_secs(5 * 60);

/// Evaluates a rule. Without a credential for a server, defib sees only its port. Whatever that leaves unknown about
/// etcd or the whole cluster is reported as not configured, regardless of the port's state.
fn evaluate_rule(
    view: &ClusterView<'_>,
    rule: &DiagnosisRule,
    subject: &FindingSubject,
    was_open: bool,
) -> RuleVerdict {
    let verdict = (rule.assess)(view, subject, was_open);
    let layer = rule.layer();
    let lacks_credential = || {
        let applies = layer == StackLayer::Etcd
            || *subject == FindingSubject::Cluster && rule.probe_kinds.contains(&layer.primary_probe());
        applies
            && layer.primary_probe().works_without_credential()
            && !view.settings.enabled_probes.contains(&layer.primary_probe())
    };
    match verdict {
        RuleVerdict::Unknown(cause) if cause.unconfigured_probe().is_none() && lacks_credential() => {
            RuleVerdict::Unknown(UnknownReason::NotConfigured(layer.primary_probe()))
        }
        verdict => verdict,
    }
}

/// Returns evidence from a node's unverified log lines for a risk that is unknown because its kernel log is
/// unavailable.
fn unverified_evidence(
    view: &ClusterView<'_>,
    rule: &DiagnosisRule,
    subject: &FindingSubject,
    verdict: &RuleVerdict,
) -> Option<Evidence> {
    let applies = matches!(verdict, RuleVerdict::Unknown(_)) && rule.class == Severity::Risk;
    if !applies || !rule.probe_kinds.contains(&ProbeKind::KernelLog) {
        return None;
    }
    let node = subject.node()?;
    view.with_unverified_log(node, |view| match (rule.assess)(view, subject, false) {
        RuleVerdict::Raised(evidence) => {
            Some(Evidence { text: format!("{} (from a forwarded log line, unverified)", evidence.text), ..evidence })
        }
        RuleVerdict::Clear | RuleVerdict::Unknown(_) => None,
    })
}

impl ClusterEngine {
    /// Re-evaluates every rule.
    pub(super) fn diagnose(&mut self, poll: &mut PollContext) {
        let now = poll.now;
        let first = poll.batch.records.len();
        let mut tracker = std::mem::take(&mut self.tracked);
        for (key, tracked) in tracker.iter_mut_bottom_up() {
            let rule = tracked.rule;
            let was_open = tracked.debouncer.open_since().is_some();
            let verdict = evaluate_rule(&self.view(poll), rule, &key.subject, was_open);
            let timing = self.timing(rule);
            let raised = matches!(verdict, RuleVerdict::Raised(_)) && !was_open;
            if raised && tracked.debouncer.pending_since().is_none() && rule.class.is_failure() {
                let target = match &key.subject {
                    FindingSubject::Cluster => ProbeTarget::Vip(self.id.clone()),
                    FindingSubject::Node(node) => ProbeTarget::Node(self.id.clone(), node.clone()),
                };
                self.observed.bursts.on_rule_raised(target, now.mono);
            }
            // The machine was given more memory. Only what happens from then on shows whether that helped.
            let enlarged_at = key.subject.node().and_then(|node| self.observed.store.memory.get(node)?.enlarged_at());
            if let Some(at) = enlarged_at {
                tracked.forget_before(at);
            }
            let unverified = unverified_evidence(&self.view(poll), rule, &key.subject, &verdict);
            if let Some(record) = tracked.update(key, (verdict, unverified), timing, now) {
                poll.batch.records.push(record);
            }
        }
        poll.batch.records.extend(tracker.open_early(now));
        self.tracked = tracker;
        for index in first..poll.batch.records.len() {
            let Some(JournalRecord::Finding { key, opened: true, .. }) = poll.batch.records.get(index) else {
                continue;
            };
            let (node_vm_id, neighbour_id, values) = node_metrics::finding_values(&self.view(poll), key);
            if let Some(JournalRecord::Finding { vm_id, busiest_guest_id, template_vars, .. }) =
                poll.batch.records.get_mut(index)
            {
                *vm_id = node_vm_id;
                *busiest_guest_id = neighbour_id;
                *template_vars = values;
            }
        }
        let is_pending_outage =
            |tracked: &TrackedFinding| tracked.rule.class.is_failure() && tracked.debouncer.pending_since().is_some();
        self.schedule.quiet = !self.tracked.values().any(is_pending_outage);
    }

    /// Collects the open findings and groups them into incidents.
    pub(super) fn collect_open_findings(&mut self, poll: &PollContext) -> FindingGraph {
        let open_entries =
            || self.tracked.iter().filter_map(|(key, tracked)| Some((key, tracked, tracked.open_since()?)));
        let causal_nodes: Vec<CausalNode<'_>> =
            open_entries().map(|(key, tracked, _)| tracked.causal_node(key)).collect();
        let open = FindingGraph::new(
            open_entries().map(|(key, _, since)| (key.clone(), since)).collect(),
            self.tracked.contradicted().map(|(key, hides)| (key.clone(), hides.cloned())).collect(),
            open_entries().filter(|(_, tracked, _)| tracked.is_transient()).map(|(key, ..)| key.clone()).collect(),
        );
        let topology = ClusterTopology {
            node_count: self.settings.nodes.len(),
            blamed_vip_holder: self.view(poll).node_blocking_vip(),
        };
        let open = open.with_links(&causal_nodes, topology);
        for (key, tracked) in self.tracked.iter_mut_bottom_up().filter(|(_, tracked)| tracked.open_since().is_some()) {
            tracked.causes.extend(open.causes(key).iter().cloned());
        }
        let active_run = match &self.runs.current {
            Some(run) if run.has_acted() => Some(SuspectStep { run: &run.id, since: run.preflight_at }),
            _ => None,
        };
        self.incidents.group_findings(&open, active_run, poll.now.mono);
        open
    }

    /// Returns the findings for the status: the open ones, and recurring ones as risks.
    pub(super) fn status_findings(&self, open: &FindingGraph, now: ClockReading) -> Vec<status::Finding> {
        let finding = |(key, tracked): (&FindingKey, &TrackedFinding)| {
            let (class, text, explained_by) = match tracked.open_since() {
                Some(_) => (tracked.rule.class, tracked.evidence(), open.direct_causes(key)),
                None => {
                    let text = tracked.recurrence_text(now.mono)?;
                    (
                        Severity::Risk,
                        text,
                        tracked.causes.iter().filter(|cause| open.contains_key(cause)).cloned().collect(),
                    )
                }
            };
            Some(status::Finding {
                key: key.clone(),
                layer: tracked.rule.layer(),
                class,
                since: tracked.since,
                last_seen: tracked.last_seen().map(|time| time.wall),
                text,
                explained_by,
            })
        };
        self.tracked.iter().filter_map(finding).collect()
    }

    /// Returns the nodes that share this root cause, if they are a majority, it began on them together, and nothing
    /// explains it.
    pub(super) fn shared_fault(&self, root: &FindingKey, open: &FindingGraph) -> Option<SharedFault> {
        let rule = self.tracked.get(root)?.rule;
        if !rule.class.is_failure() {
            return None;
        }
        let began = |key: &FindingKey| {
            let is_root =
                self.tracked.get(key).is_some_and(|tracked| tracked.causes.is_empty() && !tracked.is_transient());
            if is_root && key.subject != FindingSubject::Cluster { open.onset(key) } else { None }
        };
        let first = began(root)?;
        let offset = |node: &NodeName| began(&rule.finding_key(node)).map(|onset| onset.abs_diff(first));
        let fault = self.nodes_with_onset_within(SHARED_FAULT_WINDOW, offset);
        if fault.nodes.len() > 1 && self.is_node_majority(fault.nodes.len()) { Some(fault) } else { None }
    }

    /// Returns the nodes on which a fault began within `window` of a reference time. `onset_offset` returns a node's
    /// distance from that time, or `None` to exclude the node.
    pub(super) fn nodes_with_onset_within(
        &self,
        window: Duration,
        onset_offset: impl Fn(&NodeName) -> Option<Duration>,
    ) -> SharedFault {
        let mut nodes = Vec::new();
        let mut onset_window = Duration::ZERO;
        for node in &self.settings.nodes {
            if let Some(offset) = onset_offset(node)
                && offset <= window
            {
                nodes.push(node.clone());
                onset_window = onset_window.max(offset);
            }
        }
        SharedFault { nodes, onset_window }
    }

    /// Whether `count` nodes are more than half of the configured nodes.
    pub(super) fn is_node_majority(&self, count: usize) -> bool {
        count * 2 > self.settings.nodes.len()
    }
}
