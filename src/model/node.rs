//! One machine and what runs on it: an etcd member, a kubelet, an API server, and the agent that holds the VIP.
//!
//! The figures come from real components (tests/lab, and the sources beside them):
//!
//! - An API server is ready 3 s after its start. Without etcd it exits 20 s after its start. The kubelet kills it after
//!   eight failed probes, 10 s apart.
//! - The kubelet waits 10 s after the second death, doubling to 300 s. It forgets the wait when it restarts, or when
//!   the container ran for 600 s.
//! - Talos starts a service again 5 s after it ended.

use std::time::Duration;

use defib_engine::observation::ExitCause;
use defib_engine::time::MonotonicTime;

use super::figures::Counters;

/// The time from an API server's start until it answers, and until it is ready.
const LISTENS_AFTER: Duration = Duration::from_millis(1_500);
const READY_AFTER: Duration = Duration::from_secs(3);
/// An API server that cannot reach etcd at its start exits after this long.
const GIVES_UP_AFTER: Duration = Duration::from_secs(20);
/// The kubelet kills an API server whose liveness probe has failed for this long.
const KILLED_AFTER: Duration = Duration::from_secs(80);
/// On a machine with 3 GiB, an API server grew for a minute or two before the kernel killed it.
const OUTGROWS_WITHIN: Duration = Duration::from_secs(70);
const OUTGROWS_APART: Duration = Duration::from_secs(17);
const FIRST_WAIT: Duration = Duration::from_secs(10);
const LONGEST_WAIT: Duration = Duration::from_secs(300);
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);
/// The time from a kubelet's start until it starts dead containers.
const SYNCS_AFTER: Duration = Duration::from_millis(800);
/// Talos starts a service again this long after it ended.
const RESTARTED_AFTER: Duration = Duration::from_secs(5);
/// The time that the firmware, kernel and services need.
const BOOTS_WITHIN: Duration = Duration::from_secs(45);

/// The state of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Machine {
    /// It runs.
    Up,
    /// Nothing on it runs, not even its kernel.
    Frozen,
    /// Its kernel answers, but its processes do not run.
    Hung,
    /// Its hypervisor paused it. It continues when it is resumed.
    Paused,
    /// Its hypervisor paused it because its disk failed. It continues when the disk is repaired.
    DiskFailed,
    /// It is off.
    Off,
    /// It boots until this time.
    Booting(MonotonicTime),
}

/// The state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Process {
    /// It has been running since this time.
    Running(MonotonicTime),
    /// It ended at this time.
    Dead(MonotonicTime),
    /// It exists, but hangs.
    Hung,
}

impl Process {
    /// Whether it runs.
    #[must_use]
    pub fn runs(self) -> bool {
        matches!(self, Process::Running(_))
    }
}

/// The faults of a node that last until somebody repairs them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ills {
    /// etcd ends as soon as it starts.
    pub etcd_cannot_start: bool,
    /// etcd's disk takes 0.6 s for a write.
    pub slow_disk: bool,
    /// The API server ends 2 s after each start.
    pub apiserver_cannot_start: bool,
    /// The kubelet was stopped, so Talos does not start it again.
    pub kubelet_stopped: bool,
    /// Nobody stopped it on purpose: the caller of a Talos restart disconnected before Talos started the kubelet again.
    pub kubelet_left: bool,
    /// The hypervisor gives it a tenth of the CPU that it needs.
    pub starved: bool,
    /// Its hypervisor is overcommitted. Its processes answer late, and its etcd misses every heartbeat.
    pub overcommitted: bool,
    /// Its host has no free processor time, and its share is no larger than that of others.
    pub host_short: bool,
    /// The same, and it gets almost no processor time. Its etcd misses every heartbeat.
    pub host_starves: bool,
    /// A person shuts it down from inside. It is off at this time.
    pub leaves_at: Option<MonotonicTime>,
    /// Since this time it has 3 GiB. The kernel kills its API server whenever that has grown too large.
    pub small_since: Option<MonotonicTime>,
    /// Almost all of its memory is in use.
    pub memory_short: bool,
    /// Its clock is wrong by this many milliseconds.
    pub clock_offset_ms: i64,
    /// Its database has reached its quota.
    pub no_space: bool,
    /// It refuses defib's credentials.
    pub refuses_us: bool,
    /// Its API server's certificate has expired.
    pub apiserver_expired: bool,
    /// Its API server rejects requests because it has too many.
    pub apiserver_overloaded: bool,
    /// When its etcd's certificate expired.
    pub etcd_expired_at: Option<MonotonicTime>,
    /// A person upgrades it. Its kubelet is stopping and starts nothing.
    pub upgrading: bool,
    /// Its container runtime hangs until it reboots. No pod starts or stops, and neither does the kubelet.
    pub runtime_hangs: bool,
    /// Until it reboots, no kubelet on it starts a static pod, not even a restarted kubelet.
    pub pods_lost: bool,
    /// The API server's image is missing, and no registry provides it.
    pub image_away: bool,
}

impl Ills {
    /// Whether others use its processor time.
    #[must_use]
    pub fn lacks_cpu(&self) -> bool {
        self.starved || self.overcommitted || self.host_short
    }
}

/// One node.
#[derive(Clone, Debug)]
pub struct Node {
    /// Its number, from one. It is also its member's ID.
    pub number: u64,
    /// The state of the machine.
    pub machine: Machine,
    /// When it last booted.
    pub booted: MonotonicTime,
    /// The member of etcd.
    pub etcd: Process,
    /// The kubelet.
    pub kubelet: Process,
    /// When the kubelet last ran.
    pub kubelet_ran: MonotonicTime,
    /// The API server's container.
    pub apiserver: Process,
    /// Why the last API server ended, by its log.
    pub ended: ExitCause,
    /// The number of its containers so far. Each gets its own name.
    pub containers: u64,
    /// The agent that holds the VIP: kube-vip's container, or a part of Talos.
    pub vip_agent: Process,
    /// The number of the agent's containers so far.
    pub vip_agents: u64,
    /// The deaths of the API server that the kubelet remembers.
    deaths: u32,
    /// The kubelet's current wait: its length, and when it began.
    pub wait: Option<(Duration, MonotonicTime)>,
    /// Since when the API server fails its liveness probe.
    fails_since: Option<MonotonicTime>,
    /// The size of its memory.
    pub memory_bytes: u64,
    /// When its kernel killed the API server for lack of memory, since it booted.
    pub(super) oom_kills: Vec<MonotonicTime>,
    /// The active faults.
    pub ills: Ills,
    /// The counters for its figures.
    pub counters: Counters,
}

impl Node {
    /// A node on which everything has been running for a while.
    #[must_use]
    pub fn well(number: u64, now: MonotonicTime) -> Node {
        Node {
            number,
            machine: Machine::Up,
            booted: now,
            etcd: Process::Running(now),
            kubelet: Process::Running(now),
            kubelet_ran: now,
            apiserver: Process::Running(now),
            ended: ExitCause::NoErrorLogged,
            containers: 1,
            vip_agent: Process::Running(now),
            vip_agents: 1,
            deaths: 0,
            wait: None,
            fails_since: None,
            memory_bytes: super::memory::USUAL_BYTES,
            oom_kills: Vec::new(),
            ills: Ills::default(),
            counters: Counters::default(),
        }
    }

    /// Whether its processes run.
    #[must_use]
    pub fn executes(&self) -> bool {
        self.machine == Machine::Up
    }

    /// Whether its kernel answers.
    #[must_use]
    pub fn answers(&self) -> bool {
        matches!(self.machine, Machine::Up | Machine::Hung)
    }

    /// Whether the API server accepts connections.
    #[must_use]
    pub fn listens(&self, now: MonotonicTime) -> bool {
        match self.apiserver {
            Process::Running(since) => now.since(since) >= LISTENS_AFTER,
            Process::Hung => true,
            Process::Dead(_) => false,
        }
    }

    /// Whether the API server is ready. `store_serves`: etcd works.
    #[must_use]
    pub fn ready(&self, store_serves: bool, now: MonotonicTime) -> bool {
        // An API server that connected to etcd before the certificate expired stays connected.
        let connected = |since: MonotonicTime| self.ills.etcd_expired_at.is_none_or(|end| since < end);
        let old_enough =
            matches!(self.apiserver, Process::Running(since) if now.since(since) >= READY_AFTER && connected(since));
        self.executes() && old_enough && store_serves
    }

    /// How long an API server can grow on a machine that is too small. It differs by node, so that the API servers do
    /// not all fail at the same time.
    #[must_use]
    pub fn outgrows_within(&self) -> Duration {
        OUTGROWS_WITHIN + OUTGROWS_APART * u32::try_from(self.number % 5).unwrap_or(0)
    }

    /// When the kernel will kill the current API server because of its memory use.
    #[must_use]
    pub fn outgrows_at(&self) -> Option<MonotonicTime> {
        let Process::Running(since) = self.apiserver else { return None };
        Some(self.ills.small_since?.max(since) + self.outgrows_within())
    }

    /// Ends the etcd process. Talos starts it again.
    pub fn kill_etcd(&mut self, now: MonotonicTime) {
        self.etcd = Process::Dead(now);
    }

    /// Ends the API server.
    pub fn kill_apiserver(&mut self, now: MonotonicTime) {
        if let Process::Running(since) = self.apiserver {
            let forgotten = now.since(since) >= FORGOTTEN_AFTER;
            self.deaths = if forgotten { 1 } else { self.deaths + 1 };
        }
        self.apiserver = Process::Dead(now);
        self.ended = ExitCause::NoErrorLogged;
        self.fails_since = None;
        self.wait = None;
    }

    /// Ends the kubelet. Talos starts it again, unless a person stopped it.
    pub fn kill_kubelet(&mut self, now: MonotonicTime) {
        self.kubelet = Process::Dead(now);
        self.deaths = 0;
        self.wait = None;
    }

    /// Ends the agent that holds the VIP. The kubelet starts it again.
    pub fn kill_vip_agent(&mut self, now: MonotonicTime) {
        self.vip_agent = Process::Dead(now);
    }

    /// Restarts the kubelet, as Talos's `ServiceRestart` does, even if it was stopped.
    pub fn restart_kubelet(&mut self, now: MonotonicTime) {
        self.kill_kubelet(now);
        self.kubelet = Process::Running(now + Duration::from_millis(500));
        self.ills.kubelet_stopped = false;
    }

    /// The caller of a restart disconnected after the stop, so Talos does not start the kubelet again.
    pub fn leave_kubelet_stopped(&mut self, now: MonotonicTime) {
        self.kill_kubelet(now);
        (self.ills.kubelet_stopped, self.ills.kubelet_left) = (true, true);
    }

    /// Ends everything and reboots.
    pub fn reboot(&mut self, now: MonotonicTime) {
        self.machine = Machine::Booting(now + BOOTS_WITHIN);
        self.kill_kubelet(now);
        (self.etcd, self.apiserver, self.vip_agent) = (Process::Dead(now), Process::Dead(now), Process::Dead(now));
        (self.ills.runtime_hangs, self.ills.pods_lost) = (false, false);
        self.oom_kills.clear();
    }

    /// Ends everything and stays off.
    pub fn switch_off(&mut self, now: MonotonicTime) {
        self.reboot(now);
        self.machine = Machine::Off;
    }

    /// Advances the time to `now`. `store_serves`: a linearizable read through this node's member succeeds.
    pub fn advance(&mut self, store_serves: bool, now: MonotonicTime) {
        if self.ills.leaves_at.is_some_and(|at| now >= at) {
            self.ills.leaves_at = None;
            self.switch_off(now);
        }
        if let Machine::Booting(until) = self.machine
            && now >= until
        {
            self.machine = Machine::Up;
            self.booted = now;
            (self.etcd, self.kubelet) = (Process::Running(now), Process::Running(now));
            // A boot starts every service, also one that a person stopped.
            self.ills.kubelet_stopped = false;
        }
        if !self.executes() {
            return;
        }
        self.counters.advance(self.ills.slow_disk, self.ills.lacks_cpu());
        self.advance_services(now);
        self.advance_apiserver(store_serves, now);
        self.advance_kubelet(now);
    }

    fn advance_services(&mut self, now: MonotonicTime) {
        if let Process::Dead(at) = self.etcd
            && now.since(at) >= RESTARTED_AFTER
        {
            self.etcd = if self.ills.etcd_cannot_start { Process::Dead(now) } else { Process::Running(now) };
        }
        if let Process::Dead(at) = self.kubelet
            && now.since(at) >= RESTARTED_AFTER
            && !self.ills.kubelet_stopped
            && !self.ills.runtime_hangs
        {
            self.kubelet = Process::Running(now);
        }
        // Talos also reports a process that hangs as running.
        if !matches!(self.kubelet, Process::Dead(_)) {
            self.kubelet_ran = now;
            self.ills.kubelet_left = false;
        }
    }

    fn advance_apiserver(&mut self, store_serves: bool, now: MonotonicTime) {
        let Process::Running(since) = self.apiserver else { return };
        let age = now.since(since);
        let dies_at_once = self.ills.apiserver_cannot_start && age >= Duration::from_secs(2);
        let finds_no_store = !store_serves && age >= GIVES_UP_AFTER && age < GIVES_UP_AFTER * 2;
        let outgrows = self.outgrows_at().is_some_and(|at| now >= at);
        if outgrows {
            self.log_oom_kill(now);
        }
        if dies_at_once || finds_no_store || outgrows {
            self.kill_apiserver(now);
            // The other causes take effect after some time, and no log names them.
            self.ended = if finds_no_store && !dies_at_once { ExitCause::Etcd } else { ExitCause::NoErrorLogged };
        }
    }

    fn advance_kubelet(&mut self, now: MonotonicTime) {
        let Process::Running(since) = self.kubelet else { return };
        let starts_nothing = self.ills.upgrading || self.ills.runtime_hangs || self.ills.pods_lost;
        if now.since(since) < SYNCS_AFTER || now < since || starts_nothing {
            return;
        }
        if let Process::Dead(died) = self.vip_agent
            && now.since(died) >= waits(1)
        {
            self.vip_agent = Process::Running(now);
            self.vip_agents += 1;
        }
        if let Process::Dead(died) = self.apiserver
            && !self.ills.image_away
        {
            let (length, begun) = *self.wait.get_or_insert((waits(self.deaths), died));
            if now.since(begun) >= length {
                self.apiserver = Process::Running(now);
                self.containers += 1;
                self.wait = None;
                self.fails_since = None;
            }
        }
    }

    /// The kubelet's liveness probe, if there is one.
    pub fn probe_liveness(&mut self, well: bool, now: MonotonicTime) {
        if !self.executes()
            || !self.kubelet.runs()
            || self.ills.runtime_hangs
            || matches!(self.apiserver, Process::Dead(_))
        {
            return;
        }
        if well || matches!(self.apiserver, Process::Running(since) if now.since(since) < READY_AFTER) {
            self.fails_since = None;
            return;
        }
        let since = *self.fails_since.get_or_insert(now);
        if now.since(since) >= KILLED_AFTER {
            if self.apiserver == Process::Hung {
                // A hanging API server counts as one that ran.
                self.apiserver = Process::Running(since);
            }
            self.kill_apiserver(now);
        }
    }
}

/// The kubelet's wait after this many deaths.
fn waits(deaths: u32) -> Duration {
    match deaths {
        0 | 1 => Duration::from_millis(500),
        more => (FIRST_WAIT * 2_u32.saturating_pow(more - 2)).min(LONGEST_WAIT),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn until(node: &mut Node, from_s: u64, to_s: u64, serves: bool) {
        for ms in (from_s * 1_000..to_s * 1_000).step_by(100) {
            node.advance(serves, MonotonicTime(ms));
        }
    }

    #[test]
    fn an_api_server_without_its_store_is_kept_waiting_ever_longer_and_a_new_kubelet_forgets() {
        let mut node = Node::well(1, MonotonicTime(0));
        node.kill_apiserver(MonotonicTime(0));
        until(&mut node, 0, 300, false);
        let (length, _) = node.wait.unwrap();
        assert!(length >= Duration::from_secs(80), "{length:?}");
        node.restart_kubelet(MonotonicTime(300_000));
        until(&mut node, 300, 305, true);
        assert!(node.ready(true, MonotonicTime(305_000)));
    }

    #[test]
    fn talos_starts_a_dead_kubelet_again_and_leaves_a_stopped_one() {
        let mut node = Node::well(1, MonotonicTime(0));
        node.kill_kubelet(MonotonicTime(0));
        until(&mut node, 0, 6, true);
        assert!(node.kubelet.runs());
        node.ills.kubelet_stopped = true;
        node.kill_kubelet(MonotonicTime(6_000));
        until(&mut node, 6, 60, true);
        assert!(!node.kubelet.runs());
    }

    #[test]
    fn pods_that_are_lost_and_a_runtime_that_hangs_take_a_boot_and_a_wedged_kubelet_another_one() {
        let ill = |how: fn(&mut Node)| {
            let mut node = Node::well(1, MonotonicTime(0));
            how(&mut node);
            node.kill_apiserver(MonotonicTime(0));
            node.kill_vip_agent(MonotonicTime(0));
            until(&mut node, 0, 60, true);
            assert!(!node.ready(true, MonotonicTime(60_000)) && !node.vip_agent.runs() && node.wait.is_none());
            node.restart_kubelet(MonotonicTime(60_000));
            until(&mut node, 60, 70, true);
            node
        };
        let wedged = ill(|node| node.kubelet = Process::Hung);
        assert!(wedged.ready(true, MonotonicTime(70_000)) && wedged.vip_agent.runs());
        for how in [(|node| node.ills.pods_lost = true) as fn(&mut Node), |node| node.ills.runtime_hangs = true] {
            let mut node = ill(how);
            assert!(!node.ready(true, MonotonicTime(70_000)));
            node.reboot(MonotonicTime(70_000));
            until(&mut node, 70, 125, true);
            assert!(node.ready(true, MonotonicTime(125_000)) && node.vip_agent.runs());
        }
    }
}
