//! The state of one cluster, for people and programs to read: findings, incidents, decisions.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::finding::{Class, FindingKey, Layer, Loss, Subject};
use crate::harm::Harm;
use crate::hold::{AUTHORITY, Hold, Judgement};
use crate::incident::Incident;
use crate::ledger::LimitUse;
use crate::observation::{Changed, DefibPlace, NodeName, Workers};
use crate::pause::Pause;
use crate::proof::Proof;
use crate::reason::UnknownReason;
use crate::restoration::Restoration;
use crate::route::Route;
use crate::settings::Mode;
use crate::time::{Human, Now, UnixMs};
use crate::view::Unread;

/// The state of one cluster at one time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Status {
    /// When it was judged.
    pub now: Now,
    /// The open findings.
    pub findings: Vec<Finding>,
    /// Those of them that come and go, and are absent at the moment. One that has opened again and again is a risk
    /// then.
    pub passing: BTreeSet<FindingKey>,
    /// The root is one fault of most nodes; `None`: it is not.
    pub shared: Option<Shared>,
    /// Neither a target nor a network check address answers. Then defib's own network is down, not the clusters.
    pub cut_off: bool,
    /// The conditions that are unknown.
    pub unknown: Vec<Unknown>,
    /// The open incidents, the oldest first.
    pub incidents: Vec<Incident>,
    /// How many outages ended in the last ten minutes.
    pub outages_over: u32,
    /// The current outage, or one that ended within the last hour.
    pub outage: Option<OutagePeriod>,
    /// The faults that are seen, but have not lasted long enough for their findings to open.
    pub pending: Vec<FindingKey>,
    /// The open findings that rest only on received log lines, which anybody could have sent.
    pub unverified: BTreeSet<FindingKey>,
    /// What defib would do about the open findings, or why it is blocked.
    pub decisions: Vec<Decision>,
    /// Every window of every playbook's limits, from the ledger.
    pub limits: Arc<[LimitUse]>,
    /// The current run.
    pub run: Option<RunStatus>,
    /// The run that waits for an operator's approval.
    pub proposal: Option<Proposed>,
    /// Which copy of etcd's data an operator should restore; `None`: quorum is not lost, or enough voters answer.
    pub restoration: Option<Restoration>,
    /// What got worse after a step. defib does nothing more until an operator acknowledges it.
    pub harm: Option<Harm>,
    /// The active pauses: by command, by file, by a maintenance window.
    pub pauses: Vec<Pause>,
    /// The node that holds the VIP, by its certificate; `None`: no node answers there, or it is unknown.
    pub vip_holder: Option<NodeName>,
    /// The port of the control plane endpoint, if the endpoint is a load balancer.
    pub load_balancer_port: Option<u16>,
    /// How to reach the API servers.
    pub route: Route,
    /// The figures of every node. They are all `None` for a node that was never asked.
    pub figures: BTreeMap<NodeName, Figures>,
    /// The nodes that are no control planes; `None`: unknown.
    pub workers: Option<Workers>,
    /// Why defib only observes this cluster, whatever the mode; `None`: every configured credential can be read.
    pub unread: Option<Unread>,
    /// Whether the journal answers.
    pub store_answers: bool,
    /// The newest changes in the cluster, and those before the open findings.
    pub changes: Arc<[Changed]>,
}

/// The start and the end of an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutagePeriod {
    /// When its first evidence was seen.
    pub began: UnixMs,
    /// When defib confirmed its end; `None`: it lasts.
    pub ended: Option<UnixMs>,
}

/// A fault that began on most nodes together, and that nothing beneath explains. Its cause is something that they
/// share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shared {
    /// These nodes.
    pub nodes: Vec<NodeName>,
    /// It began on all of them within this time.
    pub within: Duration,
}

/// The figures of one node. Figures that need two samples cover the window. `None` means unknown, never zero.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Figures {
    /// 99 % of the syncs of etcd's log to the disk took at most this long.
    pub fsync_p99: Option<Duration>,
    /// 50 % of them took at most this long.
    pub fsync_p50: Option<Duration>,
    /// 99 % of the commits of etcd's database took at most this long.
    pub commit_p99: Option<Duration>,
    /// 50 % of them took at most this long.
    pub commit_p50: Option<Duration>,
    /// 99 % of the round trips between etcd's members took at most this long.
    pub peer_round_trip_p99: Option<Duration>,
    /// Elections in the last 15 minutes, by the rise of the raft term. Elections before defib started do not count.
    pub elections: Option<u64>,
    /// Bytes of etcd's database file.
    pub db_size_bytes: Option<f64>,
    /// The largest size that etcd allows for that file.
    pub db_quota_bytes: Option<f64>,
    /// The share of the machine's processor time that its hypervisor gave to others.
    pub steal_percent: Option<f64>,
    /// The share of its memory that is available.
    pub memory_available_percent: Option<f64>,
    /// Its load over one minute.
    pub load1: Option<f64>,
    /// Its clock minus defib's clock.
    pub clock_offset_ms: Option<i64>,
    /// How long `/readyz` took the last time.
    pub apiserver_took: Option<Duration>,
    /// Until when its API server's certificate is valid.
    pub certificate_not_after: Option<UnixMs>,
    /// The number of its virtual machine, for the commands that a person types.
    pub vm: Option<u64>,
    /// Its virtual machine has priority on its host.
    pub has_priority: bool,
    /// The number of the guest that uses most of its host's processors and is not a node, for the same purpose.
    pub neighbour: Option<u64>,
    /// Where defib itself runs on that host, for the same purpose.
    pub defib: Option<DefibPlace>,
    /// The other known placeholders of the steps for people, by name: see [`crate::diagnosis::Place::values`].
    pub values: BTreeMap<String, String>,
}

/// An open finding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Its name and subject.
    pub key: FindingKey,
    /// Its layer.
    pub layer: Layer,
    /// How serious it is.
    pub class: Class,
    /// When it began: by its evidence if that says so, else when defib first saw it.
    pub since: UnixMs,
    /// When it was last seen, if it is open only because nothing newer is known; `None`: it is seen now.
    pub last_seen: Option<UnixMs>,
    /// The newest evidence: see [`Finding::evidence`].
    pub text: String,
    /// The nearest of the open findings that explain it.
    pub explained_by: Vec<FindingKey>,
}

impl Finding {
    /// The newest evidence for people; with `last seen 4m20s ago: …` if nothing newer is known.
    #[must_use]
    pub fn evidence(&self, now: Now) -> Cow<'_, str> {
        match self.last_seen {
            Some(seen) => format!("last seen {} ago: {}", Human(now.wall.since(seen)), self.text).into(),
            None => self.text.as_str().into(),
        }
    }
}

/// A condition that is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unknown {
    /// Its name and subject.
    pub key: FindingKey,
    /// Its layer.
    pub layer: Layer,
    /// How serious it would be.
    pub class: Class,
    /// Why it is unknown.
    pub why: UnknownReason,
}

impl Unknown {
    /// Whether its layer cannot be called healthy because of it: something may be lost there. A condition that needs
    /// another probe than the layer's own, which is not configured, does not count.
    #[must_use]
    pub fn doubts_layer(&self) -> bool {
        self.class.hurts() && self.why.not_asked().is_none_or(|probe| probe == self.layer.probe())
    }

    /// Whether it is unknown only because the configuration has no source for it.
    #[must_use]
    pub fn is_not_configured(&self) -> bool {
        self.why.not_asked().is_some()
    }
}

/// One playbook on one node, with its checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: NodeName,
    /// The finding that calls for it.
    pub finding: FindingKey,
    /// The checks that passed, and those that block.
    pub judgement: Judgement,
    /// The evidence that the playbook works.
    pub proof: Proof,
}

impl Decision {
    /// Whether only an operator's permission is missing.
    #[must_use]
    pub fn would(&self) -> bool {
        self.judgement.holds.iter().all(|hold: &Hold| hold.check == AUTHORITY)
    }
}

/// The current run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunStatus {
    /// Its ID.
    pub id: String,
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: NodeName,
    /// What it is doing, in words that follow its name.
    pub phase: &'static str,
    /// The effect of its action in a sentence; see [`Action::effect`](crate::action::Action::effect).
    pub effect: Option<&'static str>,
    /// When it begins; `None` unless it is announced and can still be stopped.
    pub starts: Option<UnixMs>,
    /// It changes something on the node itself, so nobody else should do so at the same time.
    pub repairs: bool,
}

/// A run that begins when an operator approves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// The run's ID.
    pub run: String,
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: NodeName,
    /// When the proposal ends.
    pub until: UnixMs,
}

impl Status {
    /// The mode of this cluster if the whole program is in `mode`.
    #[must_use]
    pub fn mode(&self, mode: Mode) -> Mode {
        if self.unread.is_some() { Mode::Observe } else { mode }
    }

    /// Whether an outage or a lost part of a node is open.
    #[must_use]
    pub fn hurts(&self) -> bool {
        self.findings.iter().any(|finding| finding.class.hurts())
    }

    /// The outages and lost parts that follow from no other one at the moment. Each must be repaired by itself.
    pub fn causes(&self) -> impl Iterator<Item = &Finding> {
        let hurts = |one: &&Finding| one.class.hurts() && !self.passing.contains(&one.key);
        let lost: BTreeSet<&FindingKey> = self.findings.iter().filter(hurts).map(|one| &one.key).collect();
        let follows = move |one: &&Finding| one.explained_by.iter().any(|cause| lost.contains(cause));
        self.findings.iter().filter(hurts).filter(move |one| !follows(one))
    }

    /// The open findings, without those that come and go and are absent now.
    pub fn present(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| !self.passing.contains(&finding.key))
    }

    /// Since when the present findings show an outage; `None`: they show none. It is also an outage if every node has
    /// lost its API server. While defib is cut off, its failed probes show nothing about the cluster.
    #[must_use]
    pub fn outage_evidence_since(&self) -> Option<UnixMs> {
        let of_class = |class| self.present().filter(move |finding| finding.class == class);
        let api_lost_since = |node: &NodeName| {
            let own = of_class(Class::Degraded(Loss::Api)).filter(|finding| finding.key.subject.node() == Some(node));
            own.map(|finding| finding.since).min()
        };
        let latest = |since: Option<UnixMs>, node| Some(since.max(Some(api_lost_since(node)?)));
        let all_lost_since = self.figures.keys().try_fold(None, latest).flatten();
        of_class(Class::Outage).map(|finding| finding.since).chain(all_lost_since).min().filter(|_| !self.cut_off)
    }

    /// Whether the configuration has a credential with which defib asks the servers of this layer.
    #[must_use]
    pub fn monitors(&self, layer: Layer) -> bool {
        self.unknown.iter().all(|unknown| unknown.why.not_asked() != Some(layer.probe()))
    }

    /// The open findings of one layer about one subject.
    pub fn of(&self, layer: Layer, subject: &Subject) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |finding| finding.layer == layer && finding.key.subject == *subject)
    }

    /// The most important incident. First comes one with an outage, then one with a finding that is seen now, then the
    /// one whose findings reach the highest layer, then the oldest.
    #[must_use]
    pub fn worst(&self) -> Option<&Incident> {
        let of = |incident: &Incident| {
            let own = self.findings.iter().filter(|one| incident.findings.contains(&one.key));
            let own = own.filter(|one| !self.passing.contains(&one.key));
            own.fold((false, false), |(outage, seen), one| {
                (outage || one.class == Class::Outage, seen || one.last_seen.is_none())
            })
        };
        let reach = |incident: &Incident| {
            let layer = |key: &FindingKey| crate::diagnosis::rule(key.rule).map(|rule| rule.layer());
            incident.findings.iter().filter_map(layer).max()
        };
        self.incidents.iter().rev().max_by_key(|incident| (of(incident), reach(incident)))
    }

    /// The root of that incident. If the root has closed on its first node, the same finding on another node.
    #[must_use]
    pub fn root(&self) -> Option<&FindingKey> {
        let root = &self.worst()?.root;
        let open = || self.findings.iter().map(|one| &one.key);
        let other = || open().find(|key| key.rule == root.rule);
        Some(open().find(|key| *key == root).or_else(other).unwrap_or(root))
    }
}
