//! The world of a scenario: a table of who answers how, set by an operator's words, read by probes.
//!
//! Nothing in it follows from anything else: a scenario says each thing that an observer would see. What an answer
//! would take is modelled (2 ms; a failure by timeout takes its deadline), what it would mean is not.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::{
    CredentialInfo, NodeName, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, ProbeRequirement, ProbeTarget,
    ShippedLogs, SnapshotInfo, SnapshotStatus, SubsystemHealth, TimeoutStage, UnknownCause, VipStatus,
};
use defib_engine::time::{MonotonicTime, UnixMs};

use super::answer::{Answer, answer};
use super::credentials::{self, CREDENTIALS, Held};
use super::hypervisor::Hypervisors;
use super::node::Node;
use super::workers::Workers;

/// The wall clock at 00:00.0: the first of January 2026.
pub(crate) const WALL_START_MS: i64 = 1_767_225_600_000;
/// Certificates last so long.
pub(crate) const YEAR: Duration = Duration::from_secs(365 * 24 * 3_600);
/// What an answer takes.
pub(super) const ANSWER: Duration = Duration::from_millis(2);
/// What a connection attempt without any answer takes.
const CONNECT: Duration = Duration::from_millis(1_500);

/// Reads that a quorum confirms.
const NEEDS_QUORUM: [ProbeKind; 3] =
    [ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdNodeLeases, ProbeKind::EtcdLeaders];

/// Everything that a probe could see.
pub(crate) struct World {
    pub(super) nodes: BTreeMap<NodeName, Node>,
    hypervisors: Hypervisors,
    vip: Answer,
    /// The endpoint is a load balancer at this port.
    pub(super) load_balancer_port: Option<u16>,
    canaries: Answer,
    pub(super) quorum_lost: bool,
    /// How many node leases have stopped, of how many that moved, and since when.
    pub(super) leases: (u64, u64, MonotonicTime),
    workers: Workers,
    cut_off: bool,
    /// Who holds the virtual address, and whether it is ready behind it.
    holder: (NodeName, bool),
    credentials: Vec<CredentialInfo>,
    /// For what we have one.
    held: Held,
    snapshots: SnapshotStatus,
    nets: SubsystemHealth,
}

impl World {
    /// Everything is well.
    pub(crate) fn new(nodes: &[NodeName], held: Held) -> World {
        let node = |(index, name): (usize, &NodeName)| (name.clone(), Node::new(index as u64 + 1, name));
        World {
            nodes: nodes.iter().enumerate().map(node).collect(),
            hypervisors: Hypervisors::new(nodes),
            vip: Answer::Well,
            load_balancer_port: None,
            canaries: Answer::Well,
            quorum_lost: false,
            leases: (0, 6, MonotonicTime(0)),
            workers: Workers::default(),
            cut_off: false,
            holder: (nodes.first().cloned().unwrap_or_default(), true),
            credentials: credentials::own(&held),
            held,
            snapshots: snapshots(MonotonicTime(0)),
            nets: SubsystemHealth::default(),
        }
    }

    /// Heals everything.
    pub(crate) fn heal(&mut self) {
        (self.vip, self.canaries, self.quorum_lost, self.cut_off) = (Answer::Well, Answer::Well, false, false);
        (self.holder.1, self.credentials) = (true, credentials::own(&self.held));
        (self.leases.0, self.workers) = (0, Workers::default());
        let nodes: Vec<NodeName> = self.nodes.keys().cloned().collect();
        self.hypervisors = Hypervisors::new(&nodes);
        self.nodes.values_mut().for_each(Node::heal);
    }

    /// `SUBJECT: clause, clause`: the world as it is from `now` on.
    pub(crate) fn set(&mut self, subject: &str, clauses: &str, now: MonotonicTime) -> Result<(), String> {
        // A line of a log may have commas, so it is the last clause.
        let quoted = if subject.ends_with(" kernel") { Some(0) } else { clauses.find("says ") };
        let (plain, quoted) = clauses.split_at(quoted.unwrap_or(clauses.len()));
        for clause in plain.split(',').chain([quoted]).map(str::trim).filter(|clause| !clause.is_empty()) {
            let known = match subject.split_once(' ') {
                None => self.set_whole(subject, clause, now)?,
                Some(("node", "leases")) => self.set_whole(subject, clause, now)?,
                Some(("our", "snapshots")) => self.set_snapshots(clause, now)?,
                Some(("our", "safety nets")) => self.set_nets(clause),
                Some(("our", what)) => self.set_credential(what, clause, now)?,
                Some(("worker", name)) => self.workers.set(name, clause, now)?,
                Some((node, "node")) => self.workers.set_control_plane(node, clause),
                Some((host, "host")) => self.hypervisors.set_host(host, clause)?,
                Some((node, "vm")) => self.hypervisors.set_vm(node, clause)?,
                Some((node, part)) => {
                    let node = self.nodes.get_mut(node).ok_or_else(|| format!("there is no node {node}"))?;
                    node.set(part, clause, now)?
                }
            };
            if !known {
                return Err(format!("{subject} does not know the words `{clause}`"));
            }
        }
        Ok(())
    }

    fn set_whole(&mut self, subject: &str, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        match (subject, clause) {
            ("vip", _) if clause.starts_with("held by ") => {
                self.holder.0 = clause["held by ".len()..].to_owned();
            }
            ("vip", "load balancer") => self.load_balancer_port = Some(8_443),
            ("vip", "not ready" | "ready") => self.holder.1 = clause == "ready",
            ("vip", _) => self.vip = answer(clause)?,
            ("canaries", _) => self.canaries = answer(clause)?,
            ("quorum", "lost" | "well") => self.quorum_lost = clause == "lost",
            ("node leases", "move") => self.leases.0 = 0,
            ("node leases", _) => {
                let stopped = clause.strip_suffix(" of 6 stop").and_then(|count| count.parse().ok());
                self.leases = (stopped.ok_or("node leases `move`, or `4 of 6 stop`")?, 6, now);
            }
            ("observer", "cut off" | "connected") => self.cut_off = clause == "cut off",
            ("quorum" | "observer", _) => return Ok(false),
            _ => return Err(format!("nothing is called {subject}")),
        }
        Ok(true)
    }

    fn set_snapshots(&mut self, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        match clause.split(' ').collect::<Vec<_>>().as_slice() {
            ["none"] => self.snapshots.newest = None,
            ["taken"] => self.snapshots.newest = Some(SnapshotInfo { taken_at: wall(now), bytes: 40_000_000 }),
            ["every", time] => self.snapshots.interval = duration(time)?,
            ["succeed"] => self.snapshots.last_error = None,
            ["fail", why @ ..] => self.snapshots.last_error = Some(why.join(" ")),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn set_nets(&mut self, clause: &str) -> bool {
        match clause.strip_prefix("fail ") {
            Some(why) => self.nets.problems.push(why.to_owned()),
            None if clause == "work" => self.nets.problems.clear(),
            None => return false,
        }
        true
    }

    /// They are listened for from the beginning.
    fn logs(&self, sent: MonotonicTime) -> ShippedLogs {
        let last = |(name, node): (&NodeName, &Node)| {
            let last = node.last_line.unwrap_or(sent);
            (last > MonotonicTime(0)).then(|| (name.clone(), sent.since(last)))
        };
        let said = |(name, node): (&NodeName, &Node)| Some((name.clone(), node.written.of_what_it_sends(sent)?));
        let kernel = self.nodes.iter().filter_map(said).collect();
        ShippedLogs {
            listening_for: sent.since(MonotonicTime(0)),
            last_line_age: self.nodes.iter().filter_map(last).collect(),
            kernel,
        }
    }

    fn set_credential(&mut self, what: &str, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        if !CREDENTIALS.contains(&what) {
            return Err(format!("we have no credential for {what}"));
        }
        // Of one that is not held in this play nothing can be true.
        let Some(credential) = self.credentials.iter_mut().find(|one| one.purpose == what) else { return Ok(true) };
        match clause.split(' ').collect::<Vec<_>>().as_slice() {
            ["ends", "in", time] => credential.not_after = Some(wall(now).after(duration(time)?)),
            ["authority", "ends", "in", time] => {
                credential.ca_not_after = Some(wall(now).after(duration(time)?));
            }
            ["unreadable"] => credential.problem = Some("cannot be read".to_owned()),
            ["readable"] => credential.problem = None,
            ["names", "the", "vip"] => credential.uses_vip = true,
            ["has", roles @ ..] => credential.groups = roles.iter().map(|role| (*role).to_owned()).collect(),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// What a probe that leaves at `sent` will have seen, and how long that takes; none where it never comes back.
    /// `relayed`: Talos asks etcd for us.
    pub(crate) fn look(
        &self,
        target: &ProbeTarget,
        kind: ProbeKind,
        sent: MonotonicTime,
        relayed: bool,
    ) -> Option<(ProbeOutcome, Duration)> {
        let mute = self.cut_off || target.node().is_some_and(|node| self.nodes.get(node).is_none_or(|n| n.unreachable));
        let answer = match target {
            ProbeTarget::Local(_) => Answer::Well,
            ProbeTarget::Node(_, node) if kind.spec().requires == ProbeRequirement::Hypervisor && !self.cut_off => {
                self.hypervisors.answer(node)
            }
            ProbeTarget::Node(_, node) if kind == ProbeKind::ClusterApi && !self.cut_off => self.answer(node, kind),
            _ if mute => Answer::Fails(ProbeFailure::Timeout(TimeoutStage::Connect)),
            ProbeTarget::Vip(_) => self.vip.clone(),
            ProbeTarget::NetworkCheck(_) => self.canaries.clone(),
            ProbeTarget::Node(_, node) if relayed => {
                let runs =
                    self.nodes.get(node).and_then(|one| one.services.get("etcd")).is_some_and(|is| is == "Running");
                credentials::relayed(self.answer(node, ProbeKind::TalosServices), self.answer(node, kind), runs)
            }
            ProbeTarget::Node(_, node) => self.answer(node, kind),
        };
        Some(match answer.at(sent) {
            Answer::Never => return None,
            Answer::Well | Answer::ByTurns(_) => (ProbeOutcome::Healthy(self.facts(target, kind, sent)), ANSWER),
            Answer::Unauthorized => (ProbeOutcome::Unknown(UnknownCause::Unauthorized("401".to_owned())), ANSWER),
            Answer::Fails(failure) => {
                let took = match failure {
                    ProbeFailure::Timeout(TimeoutStage::Connect) => CONNECT.min(kind.deadline()),
                    ProbeFailure::Timeout(_) => kind.deadline(),
                    _ => ANSWER,
                };
                (ProbeOutcome::Unhealthy(failure), took)
            }
        })
    }

    /// The member that leads. The others do not follow a machine that is gone.
    pub(super) fn leader(&self, followed: u64) -> u64 {
        let living = || self.nodes.values().filter(|node| !node.unreachable || node.hidden).map(|node| node.number);
        living().find(|number| *number == followed).or(living().next()).unwrap_or(followed)
    }

    fn answer(&self, node: &NodeName, kind: ProbeKind) -> Answer {
        let own = self.nodes.get(node).and_then(|node| node.answers.get(&kind)).cloned();
        match own {
            Some(answer) => answer,
            None if self.quorum_lost && NEEDS_QUORUM.contains(&kind) => {
                Answer::Fails(ProbeFailure::Timeout(TimeoutStage::Response))
            }
            None => Answer::Well,
        }
    }

    fn facts(&self, target: &ProbeTarget, kind: ProbeKind, sent: MonotonicTime) -> ProbeData {
        let node = target.node().and_then(|node| self.nodes.get(node));
        if let (ProbeTarget::Node(_, name), ProbeRequirement::Hypervisor) = (target, kind.spec().requires) {
            return self.hypervisors.facts(name, kind);
        }
        match (target, node) {
            (ProbeTarget::Vip(_), _) => ProbeData::Vip(VipStatus {
                ready: self.holder.1,
                certificate_sha256: format!("certificate of {}", self.holder.0),
                ..VipStatus::default()
            }),
            (ProbeTarget::Local(_), _) if kind == ProbeKind::Logs => ProbeData::Logs(self.logs(sent)),
            (ProbeTarget::Local(_), _) if kind == ProbeKind::Workers => {
                ProbeData::Workers(self.workers.facts(self.nodes.keys(), self.leases, sent))
            }
            (ProbeTarget::Local(_), _) if kind == ProbeKind::Snapshots => ProbeData::Snapshots(self.snapshots.clone()),
            (ProbeTarget::Local(_), _) if kind == ProbeKind::SafetyNets => ProbeData::SafetyNets(self.nets.clone()),
            (ProbeTarget::Local(_), _) if kind == ProbeKind::EtcdWorkloads => kind.empty_facts(),
            (ProbeTarget::Local(_), _) => ProbeData::Credentials(self.credentials.clone()),
            (_, Some(node)) => node.facts(kind, self, sent),
            (_, None) => ProbeData::Canary,
        }
    }
}

pub(crate) fn wall(now: MonotonicTime) -> UnixMs {
    UnixMs(WALL_START_MS).after(now.since(MonotonicTime(0)))
}

fn snapshots(now: MonotonicTime) -> SnapshotStatus {
    let newest = Some(SnapshotInfo { taken_at: wall(now), bytes: 40_000_000 });
    SnapshotStatus { interval: Duration::from_secs(6 * 3_600), newest, last_error: None }
}

/// `30s`, `2m40s`.
pub(crate) fn duration(word: &str) -> Result<Duration, String> {
    humantime::parse_duration(word).map_err(|error| format!("`{word}` is no duration: {error}"))
}
