//! The rehearsals, by name: the two outages that defib was written for, two tests of the lab, and every fault alone.
//!
//! A story is a list of cues: what breaks when, and when somebody from outside repairs it. Left out: what defib does.

use std::fmt;
use std::time::Duration;

use super::Model;
use super::fault::{Fault, Kind};
use super::memory::SMALL_BYTES;
use super::vip::Way;

/// A single fault is ended after this long. Faults that end by themselves do so sooner.
const ALONE: Duration = Duration::from_secs(120);

/// The same for faults that defib detects or repairs late, such as those that need the hypervisor. This is longer than
/// the longest wait of a playbook, its veto and a reboot together.
const LATE: Duration = Duration::from_secs(900);
/// The same if defib first tries restarts that do not help. The reboot after them must wait for its cooldown.
const LATER: Duration = Duration::from_secs(1_500);

/// One event of a story.
#[derive(Clone, Debug)]
pub struct Cue {
    /// How long after the first cue.
    pub at: Duration,
    /// True: faults begin. False: they are ended.
    pub breaks: bool,
    /// The faults.
    pub faults: Vec<Fault>,
    /// The event in one sentence.
    pub text: String,
}

impl fmt::Display for Cue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", if self.breaks { "BREAK" } else { "MEND " }, self.text)
    }
}

/// One rehearsal.
#[derive(Clone, Debug)]
pub struct Story {
    /// Its name.
    pub name: String,
    /// Its content, in one line.
    pub about: String,
    /// How the VIP is held.
    pub way: Way,
    /// How many nodes share the first host, if the cluster runs on a hypervisor that defib asks; `None`: no hypervisor.
    pub on_hypervisor: Option<usize>,
    /// The events, in order. The first is at time zero.
    pub cues: Vec<Cue>,
    /// The index of the cue from which the recovery time is counted. From then on, nothing prevents recovery.
    pub counted_from: usize,
    /// The findings that defib must report.
    pub named: &'static [&'static str],
    /// A person can prevent the outage, so the summary names the first step against its cause.
    pub preventable: bool,
}

impl Story {
    /// The cluster of the story, with all nodes healthy.
    #[must_use]
    pub fn model(&self, seed: u64) -> Model {
        let mut model = Model::well(3, self.way, seed);
        // A machine that turns out too small has been so from the start.
        for fault in self.cues.iter().flat_map(|cue| &cue.faults).filter(|fault| fault.kind == Kind::SmallMachine) {
            model.nodes.get_mut(&fault.node).into_iter().for_each(|node| node.memory_bytes = SMALL_BYTES);
        }
        match self.on_hypervisor {
            Some(together) => model.on_hypervisor(together),
            None => model,
        }
    }

    /// The time from the first cue to the last.
    #[must_use]
    pub fn lasts(&self) -> Duration {
        self.cues.last().map_or(Duration::ZERO, |cue| cue.at)
    }

    /// The time from the first cue to the one from which the recovery time is counted.
    #[must_use]
    pub fn counted_at(&self) -> Duration {
        self.cues.get(self.counted_from).map_or(Duration::ZERO, |cue| cue.at)
    }
}

/// Every story: first the four with several events, then the single faults.
#[must_use]
pub fn all() -> Vec<Story> {
    let faults = Kind::all().map(|(kind, name)| alone(kind, name));
    [incident_a(), incident_b(), back_off(), vip_lost()].into_iter().chain(faults).collect()
}

/// The story with this name.
#[must_use]
pub fn named(name: &str) -> Option<Story> {
    all().into_iter().find(|story| story.name == name)
}

fn cue(at_s: u64, breaks: bool, kind: Kind, nodes: &[&str], text: &str) -> Cue {
    let faults = nodes.iter().map(|node| Fault { kind, node: (*node).to_owned() }).collect();
    Cue { at: Duration::from_secs(at_s), breaks, faults, text: text.to_owned() }
}

const EVERYWHERE: &[&str] = &["cp1", "cp2", "cp3"];

fn incident_a() -> Story {
    Story {
        name: "incident-a".to_owned(),
        about:
            "the workers on an overcommitted host starve its control planes: quorum and VIP are lost, and one machine \
                freezes (the outage of 2026-02-17)"
                .to_owned(),
        way: Way::KubeVip,
        on_hypervisor: Some(EVERYWHERE.len()),
        cues: vec![
            cue(
                0,
                true,
                Kind::HostStarves,
                EVERYWHERE,
                "the workers on the host take its processors: cp1, cp2 and cp3 get next to nothing",
            ),
            cue(10, true, Kind::VmFrozen, &["cp3"], "cp3 freezes: its kernel answers, nothing else does"),
            cue(420, false, Kind::HostStarves, EVERYWHERE, "the workers need less; cp3 stays frozen"),
            cue(900, false, Kind::VmFrozen, &["cp3"], "the story ends"),
        ],
        counted_from: 0,
        named: &["host-starved", "etcd-quorum-lost", "vip-lost"],
        preventable: true,
    }
}

fn incident_b() -> Story {
    let small = Kind::SmallMachine;
    Story {
        name: "incident-b".to_owned(),
        about: "the kernel kills API servers again and again, because machines of 3 GiB run out of memory. Service flaps until \
                a person gives them more (the outage of 2025-04-22)"
            .to_owned(),
        way: Way::KubeVip,
        on_hypervisor: Some(1),
        cues: vec![
            cue(0, true, small, EVERYWHERE, "a monitoring stack is installed: the API servers grow on machines of 3 GiB"),
            cue(900, false, small, EVERYWHERE, "a person gives the machines 5 GiB"),
        ],
        counted_from: 1,
        named: &["machine-memory-short", "apiserver-oom-killed", "apiserver-crash-looping", "nodes-flapping"],
        preventable: true,
    }
}

fn back_off() -> Story {
    Story {
        name: "back-off".to_owned(),
        about: "quorum is lost until the API servers are deep in back-off; the lab's first drill".to_owned(),
        way: Way::KubeVip,
        on_hypervisor: None,
        cues: vec![
            cue(0, true, Kind::FreezeMachine, &["cp3"], "cp3 is frozen whole: its kernel is silent, too"),
            cue(5, true, Kind::HangEtcd, &["cp2"], "cp2's etcd hangs: quorum is lost"),
            cue(345, false, Kind::HangEtcd, &["cp2"], "cp2's etcd goes on; cp3 stays frozen"),
        ],
        counted_from: 2,
        named: &["etcd-quorum-lost", "vip-lost"],
        preventable: false,
    }
}

fn vip_lost() -> Story {
    let dead = Kind::KillVipAgent;
    Story {
        name: "vip-lost".to_owned(),
        about: "nobody holds the VIP while every API server is ready: kube-vip hangs everywhere, and people are led past it \
                until one is restarted"
            .to_owned(),
        way: Way::KubeVip,
        on_hypervisor: None,
        cues: vec![
            cue(0, true, dead, EVERYWHERE, "the VIP's agents on cp1, cp2 and cp3 do nothing any more"),
            cue(300, false, dead, EVERYWHERE, "the VIP's agents go on, where defib has not restarted them"),
        ],
        counted_from: 0,
        named: &["vip-lost"],
        preventable: false,
    }
}

/// How long a single fault lasts. defib waits long before it changes a VM, because usually a person stopped it. It also
/// waits long if the failed component reports that it is healthy.
fn ends_after(kind: Kind) -> Duration {
    match kind {
        Kind::VmStopped | Kind::VmPaused | Kind::VmPrelaunch | Kind::VmFrozen => LATE,
        Kind::WedgeKubelet | Kind::HangRuntime => LATE,
        Kind::LosePods => LATER,
        _ => ALONE,
    }
}

/// The findings that defib must report for a single fault: those of a kubelet that reports that it is healthy, and
/// those that only the hypervisor can show.
fn named_alone(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::WedgeKubelet | Kind::LosePods => &["kubelet-wedged"],
        Kind::HangRuntime => &["runtime-unhealthy"],
        Kind::VmStopped | Kind::VmStoppedByPerson | Kind::VmShutDown => &["vm-stopped"],
        Kind::VmPaused | Kind::VmPrelaunch | Kind::VmDiskFailed => &["vm-paused"],
        Kind::VmFrozen => &["machine-frozen"],
        Kind::QemuHung => &["vm-hung"],
        Kind::VmBackup => &["vm-busy"],
        Kind::HostDown => &["host-unreachable"],
        Kind::HostBusy | Kind::HostStarves => &["host-starved"],
        _ => &[],
    }
}

fn alone(kind: Kind, name: &str) -> Story {
    let ends_s = ends_after(kind).as_secs();
    // defib does not reboot a machine whose member leads etcd.
    let (node, which) = match kind {
        Kind::LosePods | Kind::HangRuntime => ("cp2", "which leads nothing"),
        _ => ("cp1", "which holds the VIP and leads etcd"),
    };
    let besides = kind.shown_by().map(|kind| Fault { kind, node: node.to_owned() });
    let and = besides.as_ref().map_or(String::new(), |fault| format!(", and {}", fault.kind.meaning()));
    let mut breaks = cue(0, true, kind, &[node], &format!("{name} {node}: {}{and}", kind.meaning()));
    breaks.faults.extend(besides);
    Story {
        name: name.to_owned(),
        about: format!("on {node}, {which}: {}{and}", kind.meaning()),
        way: Way::KubeVip,
        on_hypervisor: kind.is_beneath().then_some(1),
        cues: vec![breaks, cue(ends_s, false, kind, &[node], &format!("the rehearsal ends {name} on {node}"))],
        counted_from: 0,
        named: named_alone(kind),
        preventable: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_cues_are_in_order_and_what_is_waited_for_exists() {
        let stories = all();
        let names: std::collections::BTreeSet<_> = stories.iter().map(|story| story.name.as_str()).collect();
        assert_eq!(names.len(), stories.len());
        for story in &stories {
            assert!(story.cues.first().is_some_and(|cue| cue.at.is_zero()), "{}", story.name);
            assert!(story.cues.windows(2).all(|pair| pair[0].at <= pair[1].at), "{}", story.name);
            assert!(story.counted_from < story.cues.len(), "{}", story.name);
            for rule in story.named {
                assert!(defib_engine::diagnosis::find_rule(rule).is_some(), "{}: {rule}", story.name);
            }
        }
        assert!(named("incident-a").is_some() && named("kill-etcd").is_some() && named("nothing").is_none());
    }
}
