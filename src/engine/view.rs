//! One cluster at one time, as rules and checks read it: what is known of it (`world`), how old that may be, and the
//! settings of the cluster.
//!
//! Left out: any judgement of what it means.

mod hearsay;
mod vip;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

pub use self::vip::VipStranger;
pub use crate::look::Look;

use crate::ledger::{Ledger, Used};
use crate::limit::Disruptive;
use crate::observation::{
    Apiserver, ClusterApi, ClusterId, Container, Credential, DiskError, Ending, EtcdMember, EtcdMembers, EtcdMetrics,
    EtcdStatus, Facts, Filesystem, KubeletLog, NodeName, Observation, OomKill, PodTrouble, ProbeFacts, ProbeKind, Seen,
    Snapshots, Stall, TalosMachine, Target, VirtualMachine, VmState, Workers, apiserver_runs,
};
use crate::reason::{UnknownReason, reason};
use crate::settings::ClusterSettings;
use crate::threshold::Threshold;
use crate::time::{Human, Now, Tick, UnixMs};
use crate::window::EtcdWindow;
use crate::world::{PodMemory, World};

/// A kubelet that waits logs this at every sync: 14 s apart up to 1.34, and 60 to 90 s from 1.35 on. If it has not
/// logged it for this long, it no longer waits.
const SAID_WITHIN: Duration = Duration::from_secs(100);

/// A disk error counts for this long, unless it is permanent.
pub(crate) const DISK_ERRS_FOR: Duration = Duration::from_secs(3_600);

/// defib may see a dead container this much later than it died: twice the interval of the probe.
const SEEN_DEAD_WITHIN: Duration = Duration::from_secs(15);

/// Proxmox VE reports 0 before it has measured a machine's processor time. After 0 for this long, six times in a row,
/// the machine really is idle.
const IDLE_FOR: Duration = Duration::from_secs(60);

/// What defib knows of its own network and of all other clusters.
#[derive(Clone, Copy, Debug, Default)]
pub struct Elsewhere {
    /// The number of configured network check addresses.
    pub canaries: usize,
    /// The number of them that failed, from fresh observations.
    pub canaries_mute: usize,
    /// A network check address or a target of another cluster answered, from a fresh observation.
    pub answers: bool,
    /// How late defib's own timers ran lately.
    pub late: Duration,
    /// A disruptive run is under way in another cluster.
    pub disrupted: bool,
    /// How often machines may be rebooted.
    pub disruptive: Disruptive,
    /// How much of the limit on disruptive runs all clusters have used, this one included.
    pub disruptions: Used,
}

/// One cluster at one time, for rules and checks to read.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The cluster's name.
    pub cluster: &'a ClusterId,
    /// Its settings.
    pub settings: &'a ClusterSettings,
    /// What defib has seen of it.
    pub world: &'a World,
    /// What defib has done in it.
    pub ledger: &'a Ledger,
    /// What defib has seen outside it.
    pub elsewhere: Elsewhere,
    /// The time of the judgement.
    pub now: Tick,
    /// The same time by the wall clock, for everything that expires on a date.
    pub wall: UnixMs,
    /// A single look: everything is asked at once and judged when the last answer has come, so nothing is stale.
    pub seen_once: bool,
    /// Whether observations become stale. False only in tests that leave out the guard *fresh*.
    pub ages: bool,
    /// Received lines that stand for one node's kernel log; `None` except within [`View::by_hearsay`].
    pub hearsay: Option<&'a Observation>,
}

impl<'a> View<'a> {
    /// Both clock readings.
    #[must_use]
    pub fn clocks(&self) -> Now {
        Now { mono: self.now, wall: self.wall }
    }

    /// The control-plane nodes. Each counts as a voter unless its own etcd status says that it is a learner.
    #[must_use]
    pub fn nodes(&self) -> &'a [NodeName] {
        &self.settings.nodes
    }

    /// This node as a target.
    #[must_use]
    pub fn node(&self, node: &NodeName) -> Target {
        Target::Node(self.cluster.clone(), node.clone())
    }

    /// The state of one kind of probe of one target.
    #[must_use]
    pub fn look(&self, target: &Target, kind: ProbeKind) -> Look<'a> {
        self.judge(self.world.latest(target, kind), kind)
    }

    /// The state of one kind of probe of a node.
    #[must_use]
    pub fn look_node(&self, node: &NodeName, kind: ProbeKind) -> Look<'a> {
        let own = self.world.nodes.get(node).and_then(|kinds| kinds.get(&kind));
        self.judge(self.hearsay_of(node, kind).or(own), kind)
    }

    /// The facts of this type from a node.
    ///
    /// # Errors
    /// Why there are none: no source is configured, nothing was seen, the answer is too old, or the node failed.
    pub fn get<T: ProbeFacts>(&self, node: &NodeName) -> Result<&'a T, UnknownReason> {
        let look = self.look_node(node, T::KIND);
        look.facts().and_then(T::of).ok_or_else(|| look.why(T::KIND))
    }

    fn judge(&self, newest: Option<&'a Observation>, kind: ProbeKind) -> Look<'a> {
        match newest {
            // Without a credential, a probe may still show whether its port accepts connections.
            None if !self.settings.sources.contains(&kind) => Look::NotAsked,
            None => Look::Missing,
            Some(observation) => {
                let age = self.now.since(observation.at);
                if age > kind.max_age() && !self.seen_once && self.ages {
                    Look::Stale(age)
                } else {
                    Look::Fresh(observation)
                }
            }
        }
    }

    /// The value of a threshold, in its own unit.
    #[must_use]
    pub fn threshold(&self, threshold: &Threshold) -> f64 {
        self.settings.thresholds.of(threshold)
    }

    /// The value as a whole number.
    #[must_use]
    pub fn count(&self, threshold: &Threshold) -> u64 {
        self.settings.thresholds.count(threshold)
    }

    /// The value as a time.
    #[must_use]
    pub fn time(&self, threshold: &Threshold) -> Duration {
        self.settings.thresholds.time(threshold)
    }

    /// Whether a linearizable read through this node's member succeeded: there is quorum, and this member is part of
    /// it.
    #[must_use]
    pub fn etcd_serving(&self, node: &NodeName) -> bool {
        self.look_node(node, ProbeKind::EtcdReadLinearizable).facts().is_some()
    }

    /// Whether this node's API server is known to be ready.
    pub(crate) fn apiserver_ready(&self, node: &NodeName) -> bool {
        self.get::<Apiserver>(node).is_ok_and(|server| server.ready)
    }

    /// The members that an alarm names, and the nodes that report it: `cp3 (reported by cp1, cp2)`. `None`: no node
    /// reports it. Every member reports the alarms of all members.
    #[must_use]
    pub fn alarm(&self, alarm: &str) -> Option<String> {
        let (mut named, mut reported_by) = (BTreeSet::new(), Vec::new());
        for node in self.nodes() {
            let Ok(status) = self.get::<EtcdStatus>(node) else { continue };
            let names: Vec<String> = status.alarmed(alarm).map(|id| self.member_name(id)).collect();
            if !names.is_empty() {
                reported_by.push(node.as_str());
                named.extend(names);
            }
        }
        let named = Vec::from_iter(named).join(", ");
        (!reported_by.is_empty()).then(|| format!("{named} (reported by {})", reported_by.join(", ")))
    }

    /// The node of an etcd member, or the member's ID if its node is unknown.
    fn member_name(&self, id: Option<u64>) -> String {
        let Some(id) = id else { return "an unknown member".to_owned() };
        let node = self.nodes().iter().find(|node| self.world.membership.id_of(node) == Some(id));
        node.cloned().unwrap_or_else(|| format!("member {id:x}"))
    }

    /// The metrics of a node's member over its window, while its last scrape is fresh.
    ///
    /// # Errors
    /// Why they are unknown.
    pub fn etcd_window(&self, node: &NodeName) -> Result<EtcdWindow<'a>, UnknownReason> {
        self.get::<EtcdMetrics>(node)?;
        self.world.windows.etcd(node).ok_or(UnknownReason::OneLook(ProbeKind::EtcdMetrics))
    }

    /// The leader of etcd, if it received nothing from a node's member over its window. Failed messages do not show
    /// this: while the kernel of a hanging member accepts data, etcd 3.6 waits for an answer for ever (measured with a
    /// stopped member).
    #[must_use]
    pub fn leader_without(&self, node: &NodeName) -> Option<&'a NodeName> {
        let member = self.world.membership.id_of(node)?;
        // A replaced member has another ID, and its messages are counted under that ID.
        let knows = |peer: &NodeName| {
            self.get::<EtcdMembers>(peer).is_ok_and(|list| list.members.iter().any(|one| one.id == member))
        };
        let nothing = |peer: &NodeName| {
            let received = self.etcd_window(peer).ok()?.received_from(member)?;
            Some(received <= 0.0 && knows(peer))
        };
        self.nodes().iter().find(|peer| *peer != node && self.etcd_serving(peer) && nothing(peer) == Some(true))
    }

    /// The processes that were killed on a node because memory ran out, each with how long ago, the oldest first.
    #[must_use]
    pub fn oom_kills(&self, node: &NodeName) -> Option<Vec<(&'a OomKill, Duration)>> {
        let Look::Fresh(Observation { seen: Seen::Healthy(Facts::TalosDmesg(log)), sent, .. }) =
            self.look_node(node, ProbeKind::TalosDmesg)
        else {
            return None;
        };
        let since = self.now.since(*sent);
        Some(log.oom_kills.iter().map(|kill| (kill, kill.ago + since)).collect())
    }

    /// What hung on a node by its kernel's log, each with how long ago that was logged.
    #[must_use]
    pub fn stalls(&self, node: &NodeName) -> Option<Vec<(&'a Stall, Duration)>> {
        let Look::Fresh(Observation { seen: Seen::Healthy(Facts::TalosDmesg(log)), sent, .. }) =
            self.look_node(node, ProbeKind::TalosDmesg)
        else {
            return None;
        };
        let since = self.now.since(*sent);
        Some(log.stalls.iter().map(|stall| (stall, stall.ago + since)).collect())
    }

    /// The failing disk of a node by its kernel's log, and how long ago the error was logged. If there are several, a
    /// permanent error comes first, then the newest. The last log that could be read counts whatever its age,
    /// because a disk does not repair itself.
    #[must_use]
    pub fn failing_disk(&self, node: &NodeName) -> Option<(&'a DiskError, Duration)> {
        let newest = self.world.nodes.get(node).and_then(|kinds| kinds.get(&ProbeKind::TalosDmesg));
        let newest = newest.filter(|log| matches!(log.seen, Seen::Healthy(_))).or(self.world.kernel_logs.get(node));
        let newest = self.hearsay_of(node, ProbeKind::TalosDmesg).or(newest);
        let Some(Observation { seen: Seen::Healthy(Facts::TalosDmesg(log)), sent, .. }) = newest else { return None };
        let since = self.now.since(*sent);
        let errors = log.disk_errors.iter().map(|error| (error, error.ago + since));
        let counts = errors.filter(|(error, ago)| error.lasts || *ago < DISK_ERRS_FOR);
        counts.min_by_key(|(error, ago)| (!error.lasts, *ago))
    }

    /// Why a node's kubelet does not run its API server's pod, and how long ago it last logged the reason; `None`:
    /// unknown.
    #[must_use]
    pub fn pod_trouble(&self, node: &NodeName) -> Option<(&'a PodTrouble, Duration)> {
        self.world.troubles.of(node, self.now)
    }

    /// Why a node's API server ended last, by its own log, and how long ago; `None`: it runs, or no log shows the
    /// reason.
    #[must_use]
    pub fn ending(&self, node: &NodeName) -> Option<(&'a Ending, Duration)> {
        let pod_since = self.pod(node).map(|pod| pod.since);
        let dead = self.apiserver_container_runs(node) != Some(true);
        self.world.endings.of(node, pod_since, self.now).filter(|_| dead)
    }

    /// The time of a node's own clock now. If the node reports no clock, its clock counts as correct.
    #[must_use]
    pub fn clock_of(&self, node: &NodeName) -> Option<UnixMs> {
        let offset_ms = self.get::<TalosMachine>(node).ok()?.clock_offset_ms.unwrap_or(0);
        Some(UnixMs(self.wall.0.saturating_add(offset_ms)))
    }

    /// How long a node's machine has been up, by its own boot time and clock.
    #[must_use]
    pub fn up_for(&self, node: &NodeName) -> Option<Duration> {
        let booted_ms = i64::try_from(self.get::<TalosMachine>(node).ok()?.boot_time_s).ok()?.checked_mul(1_000)?;
        Some(self.clock_of(node)?.since(UnixMs(booted_ms)))
    }

    /// The filesystems on a node's own disks; at least one.
    ///
    /// # Errors
    /// Why they are unknown.
    pub fn filesystems(&self, node: &NodeName) -> Result<&'a [Filesystem], UnknownReason> {
        match self.get::<TalosMachine>(node).ok() {
            None => Err(self.why(node, ProbeKind::TalosMachine)),
            Some(machine) if machine.filesystems.is_empty() => {
                Err(UnknownReason::Lacks(ProbeKind::TalosMachine, reason!("Talos reports no filesystem")))
            }
            Some(machine) => Ok(&machine.filesystems),
        }
    }

    /// The current stage of a node's machine, in Talos's word.
    ///
    /// # Errors
    /// Why it is unknown.
    pub fn stage(&self, node: &NodeName) -> Result<&'a str, UnknownReason> {
        match self.look_node(node, ProbeKind::TalosStage).facts() {
            Some(Facts::TalosStage(stage)) => Ok(stage),
            _ => Err(self.why(node, ProbeKind::TalosStage)),
        }
    }

    /// The last known stage of a node's machine, whatever its age.
    #[must_use]
    pub fn last_stage(&self, node: &NodeName) -> Option<&'a str> {
        self.world.stages.get(node).map(String::as_str)
    }

    /// Why a node's VM looks unhealthy to its hypervisor, in words; `None`: it works, or its state is unknown.
    #[must_use]
    pub fn ill_beneath(&self, node: &NodeName) -> Option<String> {
        let vm = self.get::<VirtualMachine>(node).ok()?;
        let idle = || {
            let idle = self.now.since(self.world.windows.vm_worked(node)?);
            let untold = vm.state == VmState::Running && vm.cpu().is_none();
            (untold && idle >= IDLE_FOR).then(|| format!("has used no processor time for {}", Human(idle)))
        };
        vm.ill().or_else(idle)
    }

    /// The marks of Cluster API on a node that still count, and their age.
    #[must_use]
    pub fn cluster_api(&self, node: &NodeName) -> Option<(&'a ClusterApi, Duration)> {
        self.world.marks_of(node, self.now)
    }

    /// The share of a node's processor time, in percent, that its hypervisor gave to others over the last half minute.
    ///
    /// # Errors
    /// Why it is unknown.
    pub fn steal_percent(&self, node: &NodeName) -> Result<f64, UnknownReason> {
        self.get::<TalosMachine>(node)?;
        self.world.windows.steal_percent(node).ok_or(UnknownReason::OneLook(ProbeKind::TalosMachine))
    }

    /// Why this probe of a node gave no facts: nothing is known, or the node failed.
    #[must_use]
    pub fn why(&self, node: &NodeName, kind: ProbeKind) -> UnknownReason {
        self.look_node(node, kind).why(kind)
    }

    /// defib's own certificates for this cluster.
    ///
    /// # Errors
    /// Why they are unknown.
    pub fn credentials(&self) -> Result<&'a [Credential], UnknownReason> {
        let look = self.look(&Target::Own(self.cluster.clone()), ProbeKind::Credentials);
        match look.facts() {
            Some(Facts::Credentials(credentials)) => Ok(credentials),
            _ => Err(look.why(ProbeKind::Credentials)),
        }
    }

    /// A configured credential for this cluster that cannot be read. Everything that it would show is missing from
    /// every judgement, so defib only observes the cluster. `None` before the first look at the credentials.
    #[must_use]
    pub fn unread(&self) -> Option<Unread> {
        let broken = |one: &Credential| Some(Unread { what: one.what.clone(), why: one.problem.clone()? });
        self.credentials().ok()?.iter().find_map(broken)
    }

    /// The nodes that are no control planes.
    ///
    /// # Errors
    /// Why they are unknown.
    pub fn workers(&self) -> Result<&'a Workers, UnknownReason> {
        let look = self.look(&Target::Own(self.cluster.clone()), ProbeKind::Workers);
        match look.facts() {
            Some(Facts::Workers(workers)) => Ok(workers),
            _ => Err(look.why(ProbeKind::Workers)),
        }
    }

    /// The etcd snapshots of this cluster on the disk of defib's host.
    ///
    /// # Errors
    /// Why they are unknown.
    pub fn snapshots(&self) -> Result<&'a Snapshots, UnknownReason> {
        let look = self.look(&Target::Own(self.cluster.clone()), ProbeKind::Snapshots);
        match look.facts() {
            Some(Facts::Snapshots(snapshots)) => Ok(snapshots),
            _ => Err(look.why(ProbeKind::Snapshots)),
        }
    }

    /// How long ago the last log line of a node came, and whether there ever was one.
    ///
    /// # Errors
    /// Why it is unknown.
    pub fn logs_silent_for(&self, node: &NodeName) -> Result<(Duration, bool), UnknownReason> {
        let look = self.look(&Target::Own(self.cluster.clone()), ProbeKind::Logs);
        match look {
            Look::Fresh(Observation { seen: Seen::Healthy(Facts::Logs(logs)), sent, .. }) => {
                let last = logs.silent_for.get(node);
                Ok((*last.unwrap_or(&logs.listening_for) + self.now.since(*sent), last.is_some()))
            }
            _ => Err(look.why(ProbeKind::Logs)),
        }
    }

    /// Whether the API server's container runs on a node; `None`: unknown.
    #[must_use]
    pub fn apiserver_container_runs(&self, node: &NodeName) -> Option<bool> {
        self.get::<Vec<Container>>(node).ok().map(|containers| apiserver_runs(containers))
    }

    /// What defib remembers of a node's API server pod.
    #[must_use]
    pub fn pod(&self, node: &NodeName) -> Option<&'a PodMemory> {
        self.world.pods.get(node)
    }

    /// How long a node's kubelet will still wait before it starts the API server again; `None`: there is no evidence of
    /// a wait. The evidence is the kubelet's log, and the newest death that defib saw, because a wait never begins
    /// before a death.
    #[must_use]
    pub fn back_off(&self, node: &NodeName) -> Option<Wait> {
        let look = self.look_node(node, ProbeKind::TalosKubeletLog);
        let (Look::Fresh(observation), Some(Facts::TalosKubeletLog(KubeletLog { back_off: Some(back_off), .. }))) =
            (look, look.facts())
        else {
            return None;
        };
        let since_asked = self.now.since(observation.sent);
        if back_off.last_said_ago + since_asked > SAID_WITHIN {
            return None;
        }
        // These are ages, not ticks, because the log may be older than the clock that counts the ticks.
        let said_ago = back_off.first_said_ago + since_asked;
        let age = match self.pod(node).and_then(|pod| pod.died).map(|died| self.now.since(died)) {
            // This line was logged before the newest death, so it belongs to an earlier wait.
            Some(died_ago) if back_off.last_said_ago + since_asked > died_ago + SEEN_DEAD_WITHIN => return None,
            Some(died_ago) => said_ago.min(died_ago),
            None => said_ago,
        };
        Some(Wait { length: back_off.length, remaining: back_off.length.saturating_sub(age) })
    }

    /// ⌊voters / 2⌋ + 1. Dead voters count, too.
    #[must_use]
    pub fn quorum(&self) -> usize {
        self.voters() / 2 + 1
    }

    /// The number of voters in the first available member list, including dead members and those without a configured
    /// node. Without a list: every configured node, except those that report that they are learners.
    #[must_use]
    pub fn voters(&self) -> usize {
        let listed = self.listed_voters().count();
        if listed > 0 {
            return listed;
        }
        self.nodes().iter().filter(|node| !self.get::<EtcdStatus>(node).is_ok_and(|status| status.learner)).count()
    }

    /// The voters in the first available member list; empty if there is no list. A member's own status is newer than
    /// any list, so it decides who is a learner.
    fn listed_voters(&self) -> impl Iterator<Item = &'a EtcdMember> {
        let says = self.nodes().iter().filter_map(|node| self.get::<EtcdStatus>(node).ok());
        let learners: BTreeSet<u64> = says.filter(|says| says.learner).map(|says| says.member_id).collect();
        let list = self.nodes().iter().find_map(|node| self.get::<EtcdMembers>(node).ok());
        let members = list.into_iter().flat_map(|list| &list.members);
        members.filter(move |member| !member.learner && !learners.contains(&member.id))
    }

    /// The listed voters that belong to no configured node. A member that was added and never started has no name.
    /// Empty unless the member ID of every configured node is known.
    pub(crate) fn strange_voters(&self) -> Vec<&'a EtcdMember> {
        let own = self.nodes().iter().map(|node| self.world.membership.id_of(node));
        let Some(own) = own.collect::<Option<BTreeSet<u64>>>() else { return Vec::new() };
        self.listed_voters().filter(|member| !own.contains(&member.id)).collect()
    }

    /// The same by their names.
    #[must_use]
    pub fn strangers(&self) -> Vec<String> {
        let called = |member: &EtcdMember| match member.name.as_str() {
            "" => format!("member {:x}, never started", member.id),
            name => format!("{name}, not configured"),
        };
        self.strange_voters().into_iter().map(called).collect()
    }
}

/// A kubelet's wait before it starts a container again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The whole wait.
    pub length: Duration,
    /// The rest of the wait; zero when it is over.
    pub remaining: Duration,
}

/// A configured credential of defib that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unread {
    /// What it is for: `kubernetes`, `etcd` or `talos`.
    pub what: String,
    /// Why it cannot be read.
    pub why: String,
}

impl fmt::Display for Unread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "defib's own credential for {} cannot be read: {}", self.what, self.why)
    }
}
