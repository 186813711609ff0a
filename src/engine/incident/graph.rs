//! The causal graph of a cluster's open findings: the causal map, applied to actual nodes and times. The causal map
//! is the static table of which kind of fault can cause which.
//!
//! A *warning* is a finding that is neither an outage nor a degradation. `Component` and `StackLayer` are ordered from
//! the bottom of the stack up, so `<=` means "at or below".

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::diagnosis::causal_map::{
    self, CausalLink, ClusterImpactScope, Component, FailureMode, LinkFacts, ObservedLink,
};
use crate::diagnosis::{DiagnosisRule, RuleTag};
use crate::finding::{CausalLinkModifiers, FindingKey, FindingSubject, Severity, StackLayer};
use crate::interface::settings::{ControlPlaneTopology, NodeRoles};
use crate::observation::NodeName;
use crate::time::{ClockReading, MonotonicTime, SignedMonotonicTime, UnixMs};

/// A cause may be observed this much later than its effect: the effect triggers the probes that find the cause.
const DETECTION_LAG: Duration = Duration::from_millis(500);
/// A warning explains what begins within this time after its onset, or after it was last severe. Equals the kubelet's
/// longest back-off.
pub(super) const RECENT_CAUSE_WINDOW: Duration = Duration::from_secs(5 * 60);

/// A slowdown shows in the metrics within three scrapes.
const METRICS_LAG: Duration = Duration::from_secs(30);
/// A failure may be reported this long after it began, because health checks and hypervisors wait before they do.
pub(super) const FAILURE_REPORT_LAG: Duration = Duration::from_secs(60);
/// An intermittent fault explains what begins within this time after it last occurred. A liveness probe takes 80 s to
/// kill an API server.
const INTERMITTENT_CAUSE_WINDOW: Duration = Duration::from_secs(120);

/// Whether defib currently observes an open finding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FindingPresence {
    #[default]
    Observed,
    /// The component no longer reports its state.
    Stale,
    /// The finding comes and goes, and last occurred at this time.
    Intermittent(SignedMonotonicTime),
}

/// A finding's node in the causal graph.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CausalGraphNode<'a> {
    pub(crate) key: &'a FindingKey,
    pub(crate) rule: &'static DiagnosisRule,
    /// When the finding began, according to its evidence.
    pub(crate) onset_at: SignedMonotonicTime,
    /// When the finding began, or was last severe.
    pub(crate) onset_or_last_severe_at: SignedMonotonicTime,
    pub(crate) causal_link_modifiers: CausalLinkModifiers,
    pub(crate) presence: FindingPresence,
    /// When the condition was last known to be absent; `None` if it may be older than defib's observations.
    pub(crate) last_absent_at: Option<SignedMonotonicTime>,
    /// A fault of another component has explained the finding since it opened, or its own evidence blames one.
    pub(crate) had_cause_in_other_component: bool,
}

impl CausalGraphNode<'_> {
    /// Whether this finding can explain `effect` according to the causal map and their times. If both are node
    /// findings, they must be on the same node.
    pub(crate) fn can_explain(&self, effect: &CausalGraphNode<'_>) -> bool {
        let in_scope = match (&self.key.subject, &effect.key.subject) {
            (FindingSubject::Node(node), FindingSubject::Node(effect_node)) => {
                node == effect_node || self.is_leader_fault_affecting(effect)
            }
            _ => true,
        };
        in_scope && self.can_explain_on_any_node(effect)
    }

    /// Like [`Self::can_explain`], wherever the two findings are.
    fn can_explain_on_any_node(&self, effect: &CausalGraphNode<'_>) -> bool {
        if self.ended_before(effect) || self.began_after(effect) && !effect.had_cause_in_other_component {
            return false;
        }
        let link = causal_map::observed_link(self.link_facts(), effect.link_facts());
        if let Some(ObservedLink::WithinLag(lag)) = link {
            return self.onset_at <= effect.onset_at.later_by(lag);
        }
        // Timeouts follow their cause at once, often before an averaged metric shows the cause, so the cause may appear
        // to begin later. A process exit takes longer and gets no such tolerance.
        let is_immediate = matches!(effect.rule.failure_mode, FailureMode::Unresponsive | FailureMode::Slow);
        let uncertainty = if is_immediate { self.causal_link_modifiers.onset_uncertainty } else { Duration::ZERO };
        // Latency is measured every second, but the metrics that explain it are scraped less often.
        let is_latency = (effect.rule.component, effect.rule.failure_mode) == (Component::Apiserver, FailureMode::Slow);
        let lag = if is_latency { METRICS_LAG } else { DETECTION_LAG + uncertainty };
        // If defib started during the outage, it needs two samples to see a severe weakness that was already there.
        let is_severe = self.rule.severity == Severity::Risk && self.onset_or_last_severe_at > self.onset_at;
        let is_order_unknown = is_immediate && self.last_absent_at.is_none() && effect.last_absent_at.is_none();
        let lag = if is_severe && is_order_unknown { METRICS_LAG } else { lag };
        let is_earlier =
            self.onset_at <= effect.onset_at.later_by(lag) && !effect.causal_link_modifiers.evidence_names_own_cause;
        !self.causal_link_modifiers.is_too_minor_to_be_cause
            && link.is_some_and(|link| match link {
                ObservedLink::WithinLag(_) | ObservedLink::Mapped(CausalLink::RegardlessOfOrder) => true,
                ObservedLink::Mapped(CausalLink::IfCauseEarlier) => is_earlier,
                ObservedLink::Mapped(CausalLink::IfCauseRecentOrSevere) => {
                    is_earlier && effect.onset_at <= self.onset_or_last_severe_at.later_by(RECENT_CAUSE_WINDOW)
                }
            })
    }

    fn link_facts(&self) -> LinkFacts {
        LinkFacts {
            rule: self.rule,
            modifiers: self.causal_link_modifiers,
            is_stale: self.presence == FindingPresence::Stale,
        }
    }

    /// Whether this finding was still known to be absent well after `effect` began. Within one component, a later
    /// finding is a more precise diagnosis of the same fault.
    fn began_after(&self, effect: &CausalGraphNode<'_>) -> bool {
        effect.presence == FindingPresence::Observed
            && self.rule.component != effect.rule.component
            && has_observable_onset(self.rule)
            && self
                .last_absent_at
                .is_some_and(|at| at.min(self.onset_at) > effect.onset_at.later_by(FAILURE_REPORT_LAG))
    }

    /// Whether this finding is intermittent, and last occurred too early to explain `effect`.
    fn ended_before(&self, effect: &CausalGraphNode<'_>) -> bool {
        matches!(self.presence, FindingPresence::Intermittent(last_at)
            if last_at.later_by(INTERMITTENT_CAUSE_WINDOW) < effect.onset_at)
    }

    /// Whether this is a fault of the etcd leader, and the effect is in one of etcd's clients.
    fn is_leader_fault_affecting(&self, effect: &CausalGraphNode<'_>) -> bool {
        self.causal_link_modifiers.is_etcd_leader_fault && effect.rule.component > Component::EtcdQuorum
    }
}

/// Corruption and a wrong configuration exist before they are reported, and a stuck kubelet is inferred from its
/// effect. The loss of defib's network explains only why a finding stays open.
fn has_observable_onset(rule: &DiagnosisRule) -> bool {
    !matches!(
        (rule.component, rule.failure_mode),
        (_, FailureMode::AlwaysRootCause)
            | (Component::Kubelet, FailureMode::Unresponsive)
            | (Component::DefibNetwork, _)
    )
}

/// The topology that decides whether a node's fault affects the whole cluster.
#[derive(Clone, Copy)]
pub(crate) struct ClusterTopology<'a> {
    /// All nodes, including the machines of an external etcd.
    pub(crate) node_count: usize,
    pub(crate) configured: &'a ControlPlaneTopology,
    /// Whether a node's API server listed etcd among its failing checks in its last response.
    pub(crate) failed_etcd_check: &'a dyn Fn(&NodeName) -> bool,
    /// The only node that can be to blame for a lost VIP: it held the VIP last, and another API server could
    /// take over. `None` if unknown.
    pub(crate) blamed_vip_holder: Option<&'a NodeName>,
}

impl ClusterTopology<'_> {
    fn apiserver_count(&self) -> usize {
        let etcd_machines = self.configured.node_roles.values().filter(|roles| **roles == NodeRoles::EtcdOnly);
        self.node_count.saturating_sub(etcd_machines.count())
    }

    /// Whether `cause` is on an etcd node, and `effect` is in an API server that fails its check of that external
    /// etcd. An API server that does not blame etcd has a fault of its own, because it can use any member.
    fn is_external_etcd_link(&self, cause: &CausalGraphNode<'_>, effect: &CausalGraphNode<'_>) -> bool {
        let (Some(member), Some(client)) = (cause.key.subject.node(), effect.key.subject.node()) else { return false };
        effect.rule.component == Component::Apiserver
            && cause.rule.layer() <= StackLayer::Etcd
            && self.configured.runs_etcd(member)
            && !self.configured.runs_etcd(client)
            && (self.failed_etcd_check)(client)
    }
}

/// The open findings, since when each is open, and which explains which.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FindingGraph {
    pub(crate) open_since: BTreeMap<FindingKey, MonotonicTime>,
    /// Findings that were not observed recently and that other evidence contradicts. They explain nothing. Each maps to
    /// the fault on its node that keeps defib from observing it, if there is one.
    pub(crate) stale_contradicted_findings: BTreeMap<FindingKey, Option<FindingKey>>,
    /// Intermittent findings that are currently absent.
    pub(crate) currently_clear_flapping_findings: BTreeSet<FindingKey>,
    /// The findings whose evidence states their cause.
    pub(super) self_explained_findings: BTreeSet<FindingKey>,
    /// Each finding's onset, according to its evidence, and all its causes.
    onset_and_causes: BTreeMap<FindingKey, (SignedMonotonicTime, Vec<FindingKey>)>,
    /// For each finding, the faults that would also cause it but began later. They belong to the same incident.
    prolonging_faults: BTreeMap<FindingKey, Vec<FindingKey>>,
}

impl FindingGraph {
    /// Creates a graph without edges; [`FindingGraph::with_causal_links`] adds them.
    pub(crate) fn new(
        open_since: BTreeMap<FindingKey, MonotonicTime>,
        stale_contradicted_findings: BTreeMap<FindingKey, Option<FindingKey>>,
        currently_clear_flapping_findings: BTreeSet<FindingKey>,
    ) -> FindingGraph {
        FindingGraph {
            open_since,
            stale_contradicted_findings,
            currently_clear_flapping_findings,
            ..FindingGraph::default()
        }
    }

    /// Computes which finding explains which. `findings` has one entry per open finding.
    pub(crate) fn with_causal_links(
        mut self,
        findings: &[CausalGraphNode<'_>],
        topology: ClusterTopology<'_>,
    ) -> FindingGraph {
        let mut candidates: Vec<Vec<&CausalGraphNode<'_>>> =
            findings.iter().map(|effect| self.find_causes(effect, findings, topology)).collect();
        for (effect, causes) in findings.iter().zip(&mut candidates) {
            let is_original_cause = |cause: &&CausalGraphNode<'_>| {
                cause.presence == FindingPresence::Observed
                    && cause.rule.severity.is_outage_or_degraded()
                    && cause.rule.component != effect.rule.component
                    && !cause.began_after(effect)
            };
            if causes.iter().any(is_original_cause) {
                for later in causes.extract_if(.., |cause| cause.began_after(effect)) {
                    self.prolonging_faults.entry(effect.key.clone()).or_default().push(later.key.clone());
                }
            }
        }
        let causes_of = |finding: &CausalGraphNode<'_>| {
            findings.iter().zip(&candidates).find(|(entry, _)| entry.key == finding.key).map(|(_, causes)| causes)
        };
        let link = |(effect, causes): (&CausalGraphNode<'_>, &Vec<&CausalGraphNode<'_>>)| {
            // If two findings can explain each other, the earlier one is the cause.
            let is_effect = |cause: &CausalGraphNode<'_>| {
                let mutual = causes_of(cause).is_some_and(|causes| causes.iter().any(|entry| entry.key == effect.key));
                mutual && (effect.onset_at, effect.key) < (cause.onset_at, cause.key)
            };
            let causes = causes.iter().filter(|cause| !is_effect(cause)).map(|cause| cause.key.clone());
            (effect.key.clone(), (effect.onset_at, causes.collect()))
        };
        let links = findings.iter().zip(&candidates).map(link).collect();
        self.onset_and_causes = links;
        let self_explained = findings.iter().filter(|finding| finding.causal_link_modifiers.evidence_names_own_cause);
        self.self_explained_findings = self_explained.map(|finding| finding.key.clone()).collect();
        self
    }

    fn find_causes<'s, 'a>(
        &self,
        effect: &CausalGraphNode<'a>,
        findings: &'s [CausalGraphNode<'a>],
        topology: ClusterTopology<'_>,
    ) -> Vec<&'s CausalGraphNode<'a>> {
        let explains = |cause: &CausalGraphNode<'_>| {
            cause.can_explain(effect)
                || topology.is_external_etcd_link(cause, effect) && cause.can_explain_on_any_node(effect)
        };
        let mut causes: Vec<_> = findings
            .iter()
            .filter(|cause| !self.stale_contradicted_findings.contains_key(cause.key) && explains(cause))
            .collect();
        // The kernel's record of a kill proves why a process exited. A slow disk only makes an exit likely.
        if effect.rule.failure_mode == FailureMode::Exited && causes.iter().any(|cause| super::is_oom_kill(cause.key)) {
            causes.retain(|cause| (cause.rule.component, cause.rule.severity) != (Component::EtcdWal, Severity::Risk));
        }
        if effect.key.subject == FindingSubject::Cluster {
            retain_cluster_wide_causes(&mut causes, effect, findings, topology);
        }
        // A contradicted finding is also explained by the fault that hides its state.
        if let Some(Some(hidden_by)) = self.stale_contradicted_findings.get(effect.key)
            && effect.rule.severity.is_outage_or_degraded()
            && causes.iter().all(|known| known.key != hidden_by)
            && let Some(hiding) = findings.iter().find(|entry| entry.key == hidden_by)
        {
            causes.push(hiding);
        }
        causes
    }

    /// Every open finding that explains this one.
    pub fn causes(&self, effect: &FindingKey) -> &[FindingKey] {
        self.onset_and_causes.get(effect).map_or(&[], |(_, causes)| causes)
    }

    /// Returns the causes of `effect` that explain none of its other causes.
    pub fn direct_causes(&self, effect: &FindingKey) -> Vec<FindingKey> {
        let causes = self.causes(effect);
        causes.iter().filter(|cause| causes.iter().all(|peer| !self.causes(peer).contains(cause))).cloned().collect()
    }

    /// Returns the causes of `effect`, and the later faults that must also end before it can.
    pub(super) fn causes_and_prolonging_faults(&self, effect: &FindingKey) -> impl Iterator<Item = &FindingKey> {
        self.causes(effect).iter().chain(self.prolonging_faults.get(effect).into_iter().flatten())
    }

    /// Whether the finding is an outage or a degradation that is occurring now.
    pub(super) fn is_ongoing_outage_or_degradation(&self, key: &FindingKey) -> bool {
        !self.currently_clear_flapping_findings.contains(key) && super::is_outage_or_degraded(key)
    }

    /// Returns this finding and all that it causes, directly or indirectly.
    pub(crate) fn finding_and_all_effects<'a>(&'a self, cause: &'a FindingKey) -> BTreeSet<&'a FindingKey> {
        let mut reached = BTreeSet::from([cause]);
        let mut pending = vec![cause];
        while let Some(cause) = pending.pop() {
            for (effect, (_, causes)) in &self.onset_and_causes {
                if causes.contains(cause) && reached.insert(effect) {
                    pending.push(effect);
                }
            }
        }
        reached
    }

    /// Returns when defib opened the finding, which is later than its onset by the debounce time.
    pub(super) fn finding_opened_at(&self, key: &FindingKey) -> Option<MonotonicTime> {
        self.get(key).copied()
    }

    /// Like [`Self::onset_at`], on the wall clock.
    pub(super) fn wall_onset(&self, key: &FindingKey, now: ClockReading) -> UnixMs {
        now.wall.earlier_by(self.onset_at(key).map_or(Duration::ZERO, |onset| onset.abs_diff(now.monotonic.into())))
    }

    /// Returns when an open finding began, according to its evidence.
    pub(crate) fn onset_at(&self, key: &FindingKey) -> Option<SignedMonotonicTime> {
        self.onset_and_causes.get(key).map(|(onset, _)| *onset)
    }
}

impl std::ops::Deref for FindingGraph {
    type Target = BTreeMap<FindingKey, MonotonicTime>;

    fn deref(&self) -> &Self::Target {
        &self.open_since
    }
}

/// Drops the node findings among `causes` that do not reach far enough to explain the cluster finding `effect`.
fn retain_cluster_wide_causes(
    causes: &mut Vec<&CausalGraphNode<'_>>,
    effect: &CausalGraphNode<'_>,
    findings: &[CausalGraphNode<'_>],
    topology: ClusterTopology<'_>,
) {
    let runs_apiserver = |node: &NodeName| topology.configured.runs_apiserver(node);
    let cause_nodes = causes.iter().filter_map(|cause| cause.key.subject.node());
    let unhealthy_count = cause_nodes.filter(|node| runs_apiserver(node)).collect::<BTreeSet<_>>().len();
    let mut failed_nodes = BTreeSet::new();
    let mut nodes_outside_etcd = BTreeSet::new();
    for finding in findings {
        let Some(node) = finding.key.subject.node() else { continue };
        if finding.rule.component <= Component::Machine
            && finding.rule.severity.is_outage_or_degraded()
            && runs_apiserver(node)
        {
            failed_nodes.insert(node);
        }
        if finding.rule.has_tag(RuleTag::NotEtcdMember) {
            nodes_outside_etcd.insert(node);
        }
    }
    causes.retain(|cause| {
        let Some(node) = cause.key.subject.node() else { return true };
        // A node that is not a member does not affect the quorum.
        if effect.rule.component == Component::EtcdQuorum && nodes_outside_etcd.contains(node) {
            return false;
        }
        if effect.rule.layer() == StackLayer::Etcd && !topology.configured.runs_etcd(node) {
            return false;
        }
        // The rules about the VIP's manager decide themselves whether their node matters.
        if [effect.rule.component, Component::VipManager].contains(&cause.rule.component)
            || cause.is_leader_fault_affecting(effect)
        {
            return true;
        }
        match (effect.rule.component.spec().cluster_impact_scope, topology.blamed_vip_holder) {
            (ClusterImpactScope::AnyNode, _) => true,
            // An etcd machine affects these components only through the quorum or the API servers.
            _ if !runs_apiserver(node) => false,
            (ClusterImpactScope::Majority, _) => unhealthy_count * 2 > topology.apiserver_count(),
            (ClusterImpactScope::VipHolder, Some(holder)) => node == holder,
            // The VIP can return on any node, so its cause is whatever keeps the running machines from taking it.
            (ClusterImpactScope::VipHolder, None) => {
                !failed_nodes.contains(node) || failed_nodes.len() == topology.apiserver_count()
            }
        }
    });
}
