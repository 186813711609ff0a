//! Collects the context of each possible root cause, including findings that have already closed.

use std::time::Duration;

use super::tracked_finding::TrackedFinding;
use super::{ClusterEngine, PollContext};
use crate::diagnosis::root_cause_context::{FindingContext, RootCauseCandidate};
use crate::diagnosis::{Component, FailureMode};
use crate::finding::{FindingKey, Severity, StackLayer};
use crate::incident::{FindingGraph, FindingPresence};
use crate::observation::NodeName;
use crate::time::HumanDuration;

/// A finding that ended up to this long before a fault may be related to it.
const RELATED_FINDING_WINDOW: Duration = Duration::from_secs(10 * 60);
/// API servers that fail within this time of each other fail together, not in turn.
const MIN_FAILURE_GAP: Duration = Duration::from_secs(15);

impl ClusterEngine {
    /// Returns the context of every open finding that nothing explains.
    pub(super) fn finding_facts_and_steps(&self, open: &FindingGraph, poll: &PollContext) -> Vec<FindingContext> {
        let view = self.cluster_view(poll);
        let mut contexts = Vec::new();
        for (key, tracked) in self.tracked_findings.active_or_recent() {
            let rule = tracked.rule;
            if !open.contains_key(key)
                || rule.failure_mode == FailureMode::UnrelatedToOtherFindings
                || !open.causes(key).is_empty()
            {
                continue;
            }
            let finding = RootCauseCandidate {
                key,
                rule,
                age: poll.now.wall.duration_since(tracked.history().started_at),
                is_intermittent: matches!(tracked.presence(), FindingPresence::Intermittent(_)),
                had_cause_in_other_component: tracked.history().had_cause_in_other_component,
                apiserver_failure_order: self.apiserver_failure_order(tracked),
            };
            let mut context = FindingContext::collect(&view, &finding);
            if let Some(fact) = self.describe_related_warning(key, tracked, open, poll) {
                context.add_fact(fact);
            }
            contexts.push(context);
        }
        contexts
    }

    /// Iterates over the findings that are open, or that closed shortly before `root` began or since.
    fn findings_around<'a>(
        &'a self,
        root: &TrackedFinding,
    ) -> impl Iterator<Item = (&'a FindingKey, &'a TrackedFinding)> {
        let from = root.history().started_at.earlier_by(RELATED_FINDING_WINDOW);
        self.tracked_findings.iter().filter(move |(_, tracked)| {
            tracked.debouncer().open_since().is_some()
                || tracked.history().closed_at.is_some_and(|closed| closed.wall >= from)
        })
    }

    /// Returns the nodes whose API servers failed by themselves, in order. Empty if some of them failed together.
    fn apiserver_failure_order(&self, root: &TrackedFinding) -> Vec<&NodeName> {
        if !matches!(root.rule.component, Component::Memory | Component::ApiserverMemory | Component::Apiserver) {
            return Vec::new();
        }
        let failures = self.findings_around(root).filter(|(_, tracked)| match tracked.rule.component {
            Component::Apiserver => {
                tracked.rule.severity.is_outage_or_degraded() && !tracked.history().had_cause_in_other_component
            }
            component => component == Component::ApiserverMemory,
        });
        let mut onsets: Vec<_> =
            failures.filter_map(|(key, tracked)| Some((key.subject.node()?, tracked.history().started_at))).collect();
        onsets.sort();
        onsets.dedup_by_key(|(node, _)| *node);
        onsets.sort_by_key(|(_, at)| *at);
        if onsets.windows(2).any(|pair| pair[1].1.duration_since(pair[0].1) < MIN_FAILURE_GAP) {
            return Vec::new();
        }
        onsets.into_iter().map(|(node, _)| node).collect()
    }

    /// Describes a warning in what `root` depends on. Its timing does not prove it to be the cause, but it may be.
    fn describe_related_warning(
        &self,
        root_key: &FindingKey,
        root: &TrackedFinding,
        open: &FindingGraph,
        poll: &PollContext,
    ) -> Option<String> {
        if root.rule.component < Component::ContainerRuntime || root.rule.failure_mode == FailureMode::AlwaysRootCause {
            return None;
        }
        let is_related = |(key, warning): &(&FindingKey, &TrackedFinding)| {
            let is_in_scope = match (key.subject.node(), root_key.subject.node()) {
                (Some(node), Some(root_node)) => {
                    node == root_node
                        || warning.rule.layer() == StackLayer::Etcd && root.rule.layer() > StackLayer::Etcd
                }
                _ => true,
            };
            is_in_scope && may_affect(warning, root) && !warning.history().causes_since_opening.contains(root_key)
        };
        let related = self.findings_around(root).filter(is_related);
        let (key, warning) = related.min_by_key(|(key, warning)| {
            (!open.contains_key(key), !open.causes(key).is_empty(), warning.rule.component)
        })?;
        let title = warning.rule.render_title(key.subject.node().map(String::as_str).as_slice());
        if warning.is_present_in_last_evaluation() {
            let evidence = warning.history().latest_evidence.split(". ").next().unwrap_or_default();
            return Some(format!("In addition, {title}, which may be related; {evidence}"));
        }
        let age = HumanDuration(poll.now.monotonic.duration_since(warning.history().last_seen_at.monotonic));
        Some(format!("A possibly related warning cleared {age} ago (\"{title}\")"))
    }
}

/// Whether `warning` is a risk in a resource, certificate or database that the component of `root` uses.
fn may_affect(warning: &TrackedFinding, root: &TrackedFinding) -> bool {
    let component = warning.rule.component;
    warning.rule.severity == Severity::Risk
        && match component {
            Component::Cpu
            | Component::Memory
            | Component::Disk
            | Component::Kernel
            | Component::Network
            | Component::Clock => true,
            // k3s and RKE2 run etcd in the service that defib reports as the kubelet.
            Component::EtcdData => root.rule.component != component,
            Component::EtcdMemory | Component::EtcdWal | Component::EtcdQuorum | Component::ApiserverMemory => {
                component < root.rule.component
            }
            Component::ApiserverCerts => root.rule.severity.is_outage_or_degraded(),
            _ => false,
        }
}
