//! The definition of a diagnosis rule: the condition that it names, its probes and thresholds, and its position in the
//! causal map (the graph of which faults explain which). While its condition holds, a rule has an open *finding*.

use std::time::Duration;

use super::causal_map::{Component, FailureMode};

use crate::finding::threshold::{Threshold, ThresholdOverrides};
use crate::finding::{FindingKey, FindingSubject, NodeImpact, RuleScope, RuleVerdict, Severity, StackLayer};
use crate::observation::{ConsumedResource, Job, NodeName, ProbeKind, RequiredProbes};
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
    /// What is wrong, as a plain sentence. `{node}` stands for the node.
    pub title: &'static str,
    /// The same, for a problem that has ended.
    pub past_title: &'static str,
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
    /// The risk leads to a failure unless somebody acts in time, so operators get a warning.
    HasDeadline,
    /// defib has stopped doing something that the operator relies on, so even a receiver without warnings is told.
    WarnsAllReceiversOnce,
    /// The condition may come and go faster than the finding opens.
    MayFlap,
    /// The condition is normal for this long, so nothing opens the finding sooner, unless its delay is shorter.
    NormalFor(Duration),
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
    /// The rule applies only with `datastore: sql`.
    RequiresSqlDatastore,
    /// The finding cannot open without a Talos credential or SSH access, although it also uses other probes.
    RequiresNodeAccess,
    /// Without its leader lease, the rule detects an exit but not a hang, so it is listed as not evaluated.
    NeedsLeaseToDetectHang,
    /// The finding is a special case of the named one. Unless its own delays are configured, it uses that finding's
    /// `opens-after`. Both must have the same default.
    InheritsOpeningDelay(&'static str),
    /// The rule compares etcd and the API server on one node.
    RequiresStackedEtcd,
    /// The rule covers etcd as well as the API server, so it applies to a node that runs either.
    AppliesToAllNodeRoles,
    /// The title for several nodes. Every rule whose title is about the node, or a part that each node has, needs it.
    /// A title about the nodes' hosts must be true whether or not they share one. The second is in the past tense.
    PluralTitle(&'static str, &'static str),
    /// The text in the status grid, if the end of the finding's name does not do.
    Label(&'static str),
    /// The findings on the same node that the title or the evidence already states.
    Implies(&'static [&'static str]),
    /// The title's subject is defib, although the finding belongs to another layer.
    AboutDefib,
    /// While the finding is open, defib does not see etcd's disk latency and quota on the node.
    HidesEtcdDisk,
    /// The finding is the loss of etcd's quorum.
    QuorumLost,
    /// Only a running daemon can observe the condition.
    KnownOnlyToDaemon,
    /// The finding is fixed by the patch that makes Talos send its logs.
    FixedByLogShipping,
    /// The finding is fixed by a setting of the VM, which a tool that manages the VM would undo.
    FixedByVmSetting(VmSetting),
    /// What happens to the pods on the workers.
    AffectsWorkers(WorkerImpact),
    /// The risk is a load, which can cause risks on every node. The causal map links only those on one node.
    LoadsWholeCluster,
    /// The condition is absent on a node that has another failure, which says more.
    LastResort,
    /// The finding means that this job fails.
    FailsJob(Job),
    /// The faulty program runs and responds, so the programs that start it have done their part.
    ProgramResponds,
    /// What runs out, in the order in which to look for the largest consumers. Memory and disks need no tag.
    RunsOutOf(&'static [ConsumedResource]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VmSetting {
    CpuWeight,
    Ballooning,
    Host,
    Memory,
}

/// The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkerImpact {
    Unreachable,
    LowOnMemory,
    Flapping,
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

    pub fn worker_impact(&self) -> Option<WorkerImpact> {
        self.tags.iter().find_map(|tag| if let RuleTag::AffectsWorkers(impact) = tag { Some(*impact) } else { None })
    }

    /// Whether the job fails while the finding is open, on its node at least.
    pub fn stops_job(&self, job: Job) -> bool {
        let impact = self.outage_impact().map(|(impact, _)| impact);
        self.has_tag(RuleTag::FailsJob(job))
            || match job {
                Job::AcceptClients => self.severity == Severity::Degraded(NodeImpact::LosesApiServer),
                Job::Write => impact == Some(OutageImpact::NoEtcdWrites),
                Job::Reconcile => impact == Some(OutageImpact::NoControllers),
                Job::Schedule => impact == Some(OutageImpact::NoScheduling),
                Job::AcceptTokens | Job::ServeApis => false,
            }
    }

    /// Whether no etcd member works while the finding is open.
    pub fn means_no_leader(&self) -> bool {
        self.component == Component::EtcdQuorum && self.severity == Severity::Outage
    }

    /// See [`RuleTag::NormalFor`].
    pub(crate) fn normal_duration(&self) -> Option<Duration> {
        self.tags.iter().find_map(|tag| if let RuleTag::NormalFor(time) = tag { Some(*time) } else { None })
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

    /// Renders the title for the first node, or for all nodes if there are several.
    pub fn render_title(&self, nodes: &[&str]) -> String {
        fill_in_nodes(self.titles(nodes.len()).0, nodes)
    }

    /// Like [`Self::render_title`], in the past tense.
    pub fn render_past_title(&self, nodes: &[&str]) -> String {
        fill_in_nodes(self.titles(nodes.len()).1, nodes)
    }

    /// Returns the present and the past title for this many nodes.
    pub(super) fn titles(&self, node_count: usize) -> (&'static str, &'static str) {
        let plural = self
            .tags
            .iter()
            .find_map(|tag| if let RuleTag::PluralTitle(present, past) = tag { Some((*present, *past)) } else { None });
        plural.filter(|_| node_count > 1).unwrap_or((self.title, self.past_title))
    }

    pub fn label(&self) -> Option<&'static str> {
        self.tags.iter().find_map(|tag| if let RuleTag::Label(label) = tag { Some(*label) } else { None })
    }

    /// Whether this finding's title or evidence already states the named one.
    pub fn implies(&self, finding: &str) -> bool {
        self.tags.iter().any(|tag| matches!(tag, RuleTag::Implies(findings) if findings.contains(&finding)))
    }

    /// Whether the finding only says that the cluster or defib's network is down, without saying why. As a root cause
    /// it would repeat the headline. `vip-lost` is such a symptom; `etcd-no-space` states its own reason.
    pub fn only_restates_outage(&self) -> bool {
        (self.severity == Severity::Outage || self.component == Component::DefibNetwork)
            && self.failure_mode != FailureMode::AlwaysRootCause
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

fn fill_in_nodes(title: &str, nodes: &[&str]) -> String {
    title.replace("{node}", &if nodes.is_empty() { "NODE".to_owned() } else { join_with_and(nodes) })
}
