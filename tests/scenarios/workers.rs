//! The workers of a scenario's world: `node1` to `node6`, whose leases `node leases` counts.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::{
    NodeLeases, OomKill, VmState, VmStopInitiator, WorkerMachine, WorkerNode, WorkerPool as Facts, WorkerVm,
};
use defib_engine::time::MonotonicTime;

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
    worker: WorkerNode,
    changed: MonotonicTime,
    killed: Option<(String, MonotonicTime)>,
}

impl Workers {
    /// `cp1 node: NotReady`, or `Ready`.
    pub(super) fn set_control_plane(&mut self, name: &str, clause: &str) -> bool {
        self.control_plane_ready.insert(name.to_owned(), clause == "Ready");
        ["Ready", "NotReady"].contains(&clause)
    }

    /// `worker NAME: clause`.
    pub(super) fn set(&mut self, name: &str, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        let said = self.workers.entry(name.to_owned()).or_default();
        let number = |word: &str| word.parse::<u64>().map_err(|_| format!("`{word}` is no number"));
        let WorkerNode { lost, transitions: changes, version, machine, vm, .. } = &mut said.worker;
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
                let by = clause.strip_prefix("vm stopped by ").map(|who| VmStopInitiator::User(who.to_owned()));
                let vm = vm.get_or_insert(on);
                (vm.state, vm.stopped_by) = (VmState::Stopped, by.or(Some(VmStopInitiator::Guest)));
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
        (stopped, all, since): (u64, u64, MonotonicTime),
        sent: MonotonicTime,
    ) -> Facts {
        let leases = super::leases::of_nodes((stopped, all, since), sent);
        let silent = if leases.most_stopped() { 0 } else { leases.stopped };
        let one = |number: u64| {
            let name = format!("node{number}");
            let said = self.workers.get(&name);
            let mut worker = said.map(|said| said.told(sent)).unwrap_or_default();
            if number > all - silent {
                let changed_ago = sent.since(since).saturating_sub(NodeLeases::STALE_AFTER);
                worker = WorkerNode { lost: true, transitions: worker.transitions + 1, changed_ago, ..worker };
            }
            let remembered = worker.lost || worker.transitions > 0 && worker.changed_ago < Facts::HISTORY_WINDOW;
            remembered.then(|| WorkerNode { name, address: Some(format!("192.0.2.2{number}")), ..worker })
        };
        let troubled: Vec<WorkerNode> = (1..=all).filter_map(one).collect();
        let lost = troubled.iter().filter(|worker| worker.lost).count() as u64;
        let is_ready = |name: &String| (name.clone(), self.control_plane_ready.get(name) != Some(&false));
        Facts {
            total: Some(all),
            lost,
            unhealthy: troubled,
            healthy_versions: vec![VERSION.to_owned()],
            control_plane_ready: control_planes.map(is_ready).collect(),
        }
    }
}

impl Said {
    fn told(&self, sent: MonotonicTime) -> WorkerNode {
        let mut worker = WorkerNode { changed_ago: sent.since(self.changed), ..self.worker.clone() };
        if let Some((machine, (process, at))) = worker.machine.as_mut().zip(self.killed.clone()) {
            machine.oom_kills.push(OomKill { process, age: sent.since(at), ..OomKill::default() });
        }
        worker
    }
}
