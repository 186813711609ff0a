//! The definition of a diagnosis rule: the condition that it names, its probes and thresholds, and its position in the
//! causal map (the graph of which faults explain which). While its condition holds, a rule has an open *finding*.

use super::causal_map::{Component, FailureMode};
use super::placeholders::{CPU_PRIORITY_COMMAND_PLACEHOLDER, TemplateVars};
use crate::finding::threshold::{Threshold, ThresholdOverrides};
use crate::finding::{FindingKey, FindingSubject, RuleScope, RuleVerdict, Severity, StackLayer};
use crate::observation::{NodeName, ProbeKind, RequiredProbes};
use crate::reason::join_with_and;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

/// One condition: an entry in [`super::ALL_RULES`], defined in its own file.
#[derive(Debug)]
pub struct DiagnosisRule {
    /// The public name, in kebab-case.
    pub name: &'static str,
    /// One sentence for the reference documentation.
    pub description: &'static str,
    /// What is wrong, as a plain sentence. Rendered with [`TemplateVars`].
    pub title: &'static str,
    /// What an operator can do, one action per line, with the command. Rendered with [`TemplateVars`];
    /// `tests/commands/main.rs` runs each command against its real binary. A step that applies only to some versions
    /// names them.
    pub troubleshooting_steps: &'static [&'static str],
    /// The steps for kubeadm, from which [`DiagnosisRule::next_steps`] derives those for other distributions. Empty if
    /// `troubleshooting_steps` applies there too, or if the finding cannot open without Talos.
    pub kubeadm_steps_override: &'static [&'static str],
    /// The part of the cluster, or of defib, that is faulty.
    pub component: Component,
    /// Decides which findings can be causes or effects of this one.
    pub failure_mode: FailureMode,
    pub severity: Severity,
    pub tags: &'static [RuleTag],
    pub probe_kinds: &'static [ProbeKind],
    /// The default delays before the finding opens and closes.
    pub debounce_timing: DebounceTiming,
    pub thresholds: &'static [&'static Threshold],
    pub assessor: Assessor,
}

/// The stateless function that evaluates a rule, for each node or once for the cluster. Its last argument tells whether
/// the finding is open, for threshold hysteresis.
#[derive(Clone, Copy, Debug)]
pub enum Assessor {
    Node(fn(&ClusterView<'_>, &NodeName, bool) -> RuleVerdict),
    Cluster(fn(&ClusterView<'_>, bool) -> RuleVerdict),
}

/// A property that only a few rules have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleTag {
    /// The user impact and a short reason, which is empty if the impact is enough. Every outage has this tag.
    Outage(OutageImpact, &'static str),
    /// The condition may come and go faster than the finding opens.
    MayFlap,
    /// The finding skips its opening delay if something that it explains has failed, as every warning does.
    OpensWithEffect,
    /// The finding is the reason why defib cannot observe a part of the cluster.
    PreventsObservingCluster,
    /// The VIP is unusable from defib's host, so requests are routed directly to a node.
    MakesDefibBypassVip,
    /// The node is not an etcd member, so no fault there affects the quorum.
    NotEtcdMember,
    /// The finding cannot open without a Talos credential.
    RequiresTalos,
    /// The finding cannot open without SSH access.
    RequiresSsh,
    /// The finding cannot open without a Talos credential or SSH access, although it also uses other probes.
    RequiresNodeAccess,
    /// Without a source of leader leases, the rule detects an exit but not a hang, so it is listed as not evaluated.
    NeedsLeaseToDetectHang,
    /// The finding is a special case of the named one. Unless its own delays are configured, it uses that finding's
    /// `opens-after`. Both must have the same default.
    InheritsOpeningDelay(&'static str),
    /// The rule compares etcd and the API server on one node.
    RequiresStackedEtcd,
    /// The rule covers etcd as well as the API server, so it applies to a node that runs either.
    AppliesToAllNodeRoles,
    /// The title for several nodes. Every rule whose title is about the node, or a part that each node has, needs it.
    /// A title about the nodes' hosts must be true whether or not they share one.
    PluralTitle(&'static str),
}

/// What users cannot do during an outage, with the most noticeable first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OutageImpact {
    /// Objects are missing or outdated.
    DataLost,
    /// No client accepts the API servers.
    ClientsRejectApiServers,
    /// Nothing responds at the VIP.
    VipUnreachable,
    /// No API server is ready.
    NoApiServer,
    /// The server at the VIP does not serve requests.
    VipRequestsFail,
    /// etcd accepts no writes.
    NoEtcdWrites,
    /// The API servers serve different objects.
    InconsistentData,
    /// Kubernetes marks its nodes NotReady.
    NodesNotReady,
    /// Nothing is reconciled.
    NoControllers,
    /// New pods stay Pending.
    NoScheduling,
}

impl DiagnosisRule {
    pub fn scope(&self) -> RuleScope {
        match self.assessor {
            Assessor::Node(_) => RuleScope::Node,
            Assessor::Cluster(_) => RuleScope::Cluster,
        }
    }

    /// Evaluates the rule. The condition of a node rule is absent for the cluster.
    pub fn assess(&self, view: &ClusterView<'_>, subject: &FindingSubject, finding_was_open: bool) -> RuleVerdict {
        match (self.assessor, subject) {
            (Assessor::Node(assess), FindingSubject::Node(node)) => assess(view, node, finding_was_open),
            (Assessor::Node(_), FindingSubject::Cluster) => RuleVerdict::ConditionAbsent,
            (Assessor::Cluster(assess), _) => assess(view, finding_was_open),
        }
    }

    /// Returns the delays before the finding opens and closes, with the user's overrides.
    pub(crate) fn configured_debounce_timing(&self, overrides: &ThresholdOverrides) -> DebounceTiming {
        let mut default = self.debounce_timing;
        for tag in self.tags {
            if let RuleTag::InheritsOpeningDelay(finding) = tag {
                default.open_after = overrides.debounce_timing(finding, default).open_after;
            }
        }
        overrides.debounce_timing(self.name, default)
    }

    pub fn has_tag(&self, tag: RuleTag) -> bool {
        self.tags.contains(&tag)
    }

    /// Returns the user impact and its reason, or `None` if the finding is not an outage.
    pub fn outage_impact(&self) -> Option<(OutageImpact, &'static str)> {
        self.tags
            .iter()
            .find_map(|tag| if let RuleTag::Outage(impact, reason) = tag { Some((*impact, *reason)) } else { None })
    }

    /// Returns where the rule's component is in the stack, such as the machine or etcd.
    pub fn layer(&self) -> StackLayer {
        self.component.spec().layer
    }

    /// Whether the operator's steps contain VM IDs.
    pub fn needs_vm_ids(&self) -> bool {
        self.troubleshooting_steps.iter().any(|step| {
            ["{vm}", "{neighbour}", CPU_PRIORITY_COMMAND_PLACEHOLDER].iter().any(|token| step.contains(token))
        })
    }

    /// Renders the title for the first node, or for all nodes if there are several.
    pub fn render_title(&self, nodes: &[&str]) -> String {
        let render = |node: Option<&str>, title: &str| TemplateVars { node, ..TemplateVars::default() }.render(title);
        if nodes.len() <= 1 {
            return render(nodes.first().copied(), self.title);
        }
        render(Some(&join_with_and(nodes)), self.plural_title().unwrap_or(self.title))
    }

    /// Returns the title for several nodes, if the rule has a separate one.
    pub(super) fn plural_title(&self) -> Option<&'static str> {
        self.tags.iter().find_map(|tag| if let RuleTag::PluralTitle(title) = tag { Some(*title) } else { None })
    }

    /// Returns the key of this rule's finding for the node, or for the cluster if the rule is cluster-scoped.
    pub fn finding_key(&self, node: &NodeName) -> FindingKey {
        let subject = match self.scope() {
            RuleScope::Node => FindingSubject::Node(node.clone()),
            RuleScope::Cluster => FindingSubject::Cluster,
        };
        FindingKey { rule_name: self.name, subject }
    }

    /// Returns the probes that the rule reads for this node: those of the node, of the cluster, or of every node.
    pub fn required_probes<'a>(&self, view: &ClusterView<'a>, node: &'a NodeName) -> RequiredProbes<'a> {
        let nodes = match self.scope() {
            RuleScope::Node => std::slice::from_ref(node),
            RuleScope::Cluster => view.nodes(),
        };
        // The addresses that test defib's own connectivity belong to no cluster, so they have no target here.
        let probes_of =
            |&kind: &ProbeKind| kind.targets_in_cluster(nodes).into_iter().map(move |target| (target, kind));
        self.probe_kinds.iter().flat_map(probes_of).collect()
    }
}
