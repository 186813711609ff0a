//! The shape of a rule: which condition it names, what it reads, by which figures it judges, and its place in the
//! map of causes.

use super::map::{Component, Ill};
use super::place::{PRIORITISE, Place};
use crate::finding::{Class, FindingKey, Layer, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{NodeName, ProbeKind, Target};
use crate::threshold::Threshold;
use crate::view::View;

/// One condition: a row in the table [`super::ALL`], in a file of its own.
#[derive(Debug)]
pub struct Rule {
    /// The public name, in kebab-case.
    pub name: &'static str,
    /// One sentence for the reference.
    pub meaning: &'static str,
    /// What people read: what is wrong, in a plain sentence. [`Place`] fills it in.
    pub title: &'static str,
    /// What a person can do, one action a line, with the command to type. [`Place`] fills them in, and
    /// `tests/commands.rs` gives each command to its real program. A step for some versions only names them.
    pub next: &'static [&'static str],
    /// The same for machines that do not run Talos. Empty if `next` fits there, or if the finding cannot open there.
    pub without_talos: &'static [&'static str],
    /// The part that it concerns.
    pub part: Component,
    /// How that part is unhealthy.
    pub ill: Ill,
    /// How severe it is.
    pub class: Class,
    /// What else is known about it.
    pub tags: &'static [Tag],
    /// Whether it is judged for each node or for the cluster.
    pub scope: Scope,
    /// The kinds of probe that it reads.
    pub reads: &'static [ProbeKind],
    /// How long the verdict must last, unless the configuration says otherwise.
    pub timing: Timing,
    /// The figures that it judges by.
    pub thresholds: &'static [&'static Threshold],
    /// The judgement: stateless, given everything known and whether the finding is open (for hysteresis by value).
    pub assess: fn(&View<'_>, &Subject, bool) -> Verdict,
}

/// What is true of only a few findings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tag {
    /// What people cannot do, and why in a few words; empty if the impact says it all. Every outage has this tag.
    Stops(Impact, &'static str),
    /// The condition may come and go faster than the finding opens.
    ComesAndGoes,
    /// It is the reason why defib cannot see a part of the cluster.
    Blinds,
    /// The VIP serves nobody on defib's host, so the route leads directly to a node.
    BypassVip,
    /// Its node is no member of etcd, so no fault there reaches the quorum.
    NoMember,
    /// It reads more than Talos, but cannot open without it. So it needs no steps for other machines.
    OnlyWithTalos,
}

/// What people cannot do during an outage. Of several, they notice the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    /// No client accepts the API servers.
    NoAccess,
    /// Nothing answers at the VIP.
    VipUnreachable,
    /// No API server is ready.
    NoApiServer,
    /// What answers at the VIP does not serve.
    VipUnusable,
    /// etcd takes no writes.
    NoWrites,
    /// Kubernetes gives up its nodes.
    NodesNotReady,
    /// Nothing is reconciled.
    NoControllers,
    /// New pods stay Pending.
    NoScheduling,
}

impl Rule {
    /// Whether it has this tag.
    #[must_use]
    pub fn is(&self, tag: Tag) -> bool {
        self.tags.contains(&tag)
    }

    /// What people cannot do while it is open, and why; `None`: it is no outage.
    #[must_use]
    pub fn stops(&self) -> Option<(Impact, &'static str)> {
        self.tags.iter().find_map(|tag| if let Tag::Stops(impact, why) = tag { Some((*impact, *why)) } else { None })
    }

    /// The layer of its part.
    #[must_use]
    pub fn layer(&self) -> Layer {
        self.part.spec().layer
    }

    /// What a person can do where the machines run `talos`, and where they do not.
    #[must_use]
    pub fn steps(&self, talos: bool) -> &'static [&'static str] {
        if talos || self.without_talos.is_empty() { self.next } else { self.without_talos }
    }

    /// Its steps for people contain numbers of virtual machines.
    #[must_use]
    pub fn needs_machines(&self) -> bool {
        self.next.iter().any(|step| ["{vm}", "{neighbour}", PRIORITISE].iter().any(|place| step.contains(place)))
    }

    /// What is wrong, in a sentence about the first of these nodes, and on which others.
    #[must_use]
    pub fn titled(&self, nodes: &[&str]) -> String {
        let (first, others) = nodes.split_first().map_or((None, nodes), |(first, others)| (Some(*first), others));
        let title = Place { node: first, ..Place::default() }.fill(self.title);
        if others.is_empty() { title } else { format!("{title} (also {})", others.join(", ")) }
    }

    /// Its finding that concerns this node: the node's own, or the cluster's.
    #[must_use]
    pub fn about(&self, node: &NodeName) -> FindingKey {
        let subject = match self.scope {
            Scope::Node => Subject::Node(node.clone()),
            Scope::Cluster => Subject::Cluster,
        };
        FindingKey { rule: self.name, subject }
    }

    /// What it reads if its finding concerns this node: probes of the node, of the cluster, or of every node.
    #[must_use]
    pub fn needs(&self, view: &View<'_>, node: &NodeName) -> Vec<(Target, ProbeKind)> {
        let nodes = match self.scope {
            Scope::Node => std::slice::from_ref(node),
            Scope::Cluster => view.nodes(),
        };
        // The network check addresses belong to no cluster, and have no target here. `not-isolated` judges them.
        let of = |&kind: &ProbeKind| kind.targets(view.cluster, nodes).into_iter().map(move |target| (target, kind));
        self.reads.iter().flat_map(of).collect()
    }
}
