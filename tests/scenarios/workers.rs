//! The workers of a scenario's world: `node1` to `node6`, whose leases `node leases` counts.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::{
    NodeLeases, OomKill, StoppedBy, VmState, Worker, WorkerMachine, WorkerVm, Workers as Facts,
};
use defib_engine::time::Tick;

const MIB: u64 = 1024 * 1024;
const VERSION: &str = "v1.34.4";

/// What was said of single workers.
#[derive(Default)]
pub(super) struct Workers {
    workers: BTreeMap<String, Said>,
    control_plane_ready: BTreeMap<String, bool>,
}

#[derive(Default)]
struct Said {
    worker: Worker,
    changed: Tick,
    killed: Option<(String, Tick)>,
}

impl Workers {
    /// `cp1 node: NotReady`, or `Ready`.
    pub(super) fn set_control_plane(&mut self, name: &str, clause: &str) -> bool {
        self.control_plane_ready.insert(name.to_owned(), clause == "Ready");
        ["Ready", "NotReady"].contains(&clause)
    }

    /// `worker NAME: clause`.
    pub(super) fn set(&mut self, name: &str, clause: &str, now: Tick) -> Result<bool, String> {
        let said = self.workers.entry(name.to_owned()).or_default();
        let number = |word: &str| word.parse::<u64>().map_err(|_| format!("`{word}` is no number"));
        let Worker { lost, changes, version, machine, vm, .. } = &mut said.worker;
        let usual = WorkerMachine {
            memory_total_bytes: 2_048 * MIB,
            memory_available_bytes: 1_024 * MIB,
            booted_ago: Duration::MAX,
            ..WorkerMachine::default()
        };
        let on = WorkerVm { id: 201, host: "pve1".to_owned(), ..WorkerVm::default() };
        match clause.split(' ').collect::<Vec<_>>()[..] {
            [word @ ("lost" | "back")] => (*lost, *changes, said.changed) = (word == "lost", *changes + 1, now),
            ["kubelet", tag] => *version = Some(tag.to_owned()),
            ["on", host] => vm.get_or_insert(on).host = host.to_owned(),
            ["vm", "waits", percent, "%"] => vm.get_or_insert(on).pressure_cpu_percent = percent.parse().ok(),
            ["vm", "killed"] | ["vm", "stopped", "by", _] => {
                let by = clause.strip_prefix("vm stopped by ").map(|who| StoppedBy::Person(who.to_owned()));
                let vm = vm.get_or_insert(on);
                (vm.state, vm.stopped_by) = (VmState::Stopped, by.or(Some(StoppedBy::Itself)));
            }
            ["rebooted"] => machine.get_or_insert(usual).booted_ago = Duration::ZERO,
            ["status", "version", now] => {
                let (versions, now) = (&mut machine.get_or_insert(usual).status_versions, number(now)?);
                *versions = Some((versions.map_or(now, |(first, _)| first), now));
            }
            [mib, "MiB", "available"] => machine.get_or_insert(usual).memory_available_bytes = number(mib)? * MIB,
            ["oom-kills", process] => {
                machine.get_or_insert(usual);
                said.killed = Some((process.to_owned(), now));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// `leases`: how many have stopped, of how many, and since when.
    pub(super) fn facts<'a>(
        &self,
        control_planes: impl Iterator<Item = &'a String>,
        (stopped, all, since): (u64, u64, Tick),
        sent: Tick,
    ) -> Facts {
        let leases = super::leases::of_nodes((stopped, all, since), sent);
        let silent = if leases.most_stopped() { 0 } else { leases.stopped };
        let one = |number: u64| {
            let name = format!("node{number}");
            let said = self.workers.get(&name);
            let mut worker = said.map(|said| said.told(sent)).unwrap_or_default();
            if number > all - silent {
                let changed_ago = sent.since(since).saturating_sub(NodeLeases::STILL_AFTER);
                worker = Worker { lost: true, changes: worker.changes + 1, changed_ago, ..worker };
            }
            let remembered = worker.lost || worker.changes > 0 && worker.changed_ago < Facts::REMEMBERED_FOR;
            remembered.then(|| Worker { name, address: Some(format!("192.0.2.2{number}")), ..worker })
        };
        let troubled: Vec<Worker> = (1..=all).filter_map(one).collect();
        let lost = troubled.iter().filter(|worker| worker.lost).count() as u64;
        let is_ready = |name: &String| (name.clone(), self.control_plane_ready.get(name) != Some(&false));
        Facts {
            all: Some(all),
            lost,
            troubled,
            well_versions: vec![VERSION.to_owned()],
            control_plane_ready: control_planes.map(is_ready).collect(),
        }
    }
}

impl Said {
    fn told(&self, sent: Tick) -> Worker {
        let mut worker = Worker { changed_ago: sent.since(self.changed), ..self.worker.clone() };
        if let Some((machine, (process, at))) = worker.machine.as_mut().zip(self.killed.clone()) {
            machine.oom_kills.push(OomKill { process, ago: sent.since(at), ..OomKill::default() });
        }
        worker
    }
}
