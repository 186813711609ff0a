//! The simulated workers of a scenario: `node1` to `node6`, whose leases `node leases` counts.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::{
    NodeLeases, OomKill, VmState, VmStopInitiator, WorkerNode, WorkerPool, WorkerTalosReport, WorkerVm,
};
use defib_engine::time::MonotonicTime;

const MIB: u64 = 1024 * 1024;
const VERSION: &str = "v1.34.4";

/// The state that the scenario set for individual workers.
#[derive(Default)]
pub(super) struct SimWorkers {
    workers: BTreeMap<String, SimWorker>,
    control_plane_ready: BTreeMap<String, bool>,
}

#[derive(Default)]
struct SimWorker {
    worker: WorkerNode,
    readiness_changed_at: MonotonicTime,
    last_oom_kill: Option<(String, MonotonicTime)>,
}

impl SimWorkers {
    /// `cp1 node: NotReady`, or `Ready`.
    pub(super) fn apply_control_plane_clause(&mut self, name: &str, clause: &str) -> bool {
        self.control_plane_ready.insert(name.to_owned(), clause == "Ready");
        ["Ready", "NotReady"].contains(&clause)
    }

    /// `worker NAME: clause`.
    pub(super) fn apply_worker_clause(&mut self, name: &str, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        let state = self.workers.entry(name.to_owned()).or_default();
        let number = |token: &str| token.parse::<u64>().map_err(|_| format!("`{token}` is no number"));
        let WorkerNode {
            is_lost: lost,
            readiness_change_count: changes,
            kubelet_version: version,
            talos_report: machine,
            vm,
            ..
        } = &mut state.worker;
        let default_machine = WorkerTalosReport {
            memory_total_bytes: 2_048 * MIB,
            memory_available_bytes: 1_024 * MIB,
            uptime: Duration::MAX,
            ..WorkerTalosReport::default()
        };
        let default_vm = WorkerVm { id: 201, host: "pve1".to_owned(), ..WorkerVm::default() };
        match clause.split(' ').collect::<Vec<_>>()[..] {
            [token @ ("lost" | "back")] => {
                (*lost, *changes, state.readiness_changed_at) = (token == "lost", *changes + 1, now)
            }
            ["kubelet", tag] => *version = Some(tag.to_owned()),
            ["on", host] => vm.get_or_insert(default_vm).host = host.to_owned(),
            ["vm", "waits", percent, "%"] => vm.get_or_insert(default_vm).pressure_cpu_percent = percent.parse().ok(),
            ["vm", "killed"] | ["vm", "stopped", "by", _] => {
                let by = clause.strip_prefix("vm stopped by ").map(|actor| VmStopInitiator::User(actor.to_owned()));
                let vm = vm.get_or_insert(default_vm);
                vm.state = VmState::Stopped;
                vm.stopped_by = by.or(Some(VmStopInitiator::Guest));
            }
            ["rebooted"] => machine.get_or_insert(default_machine).uptime = Duration::ZERO,
            ["status", "version", now] => {
                let versions = &mut machine.get_or_insert(default_machine).node_status_resource_version_range;
                let now = number(now)?;
                *versions = Some((versions.map_or(now, |(first, _)| first), now));
            }
            [mib, "MiB", "available"] => {
                machine.get_or_insert(default_machine).memory_available_bytes = number(mib)? * MIB
            }
            ["oom-kills", process] => {
                machine.get_or_insert(default_machine);
                state.last_oom_kill = Some((process.to_owned(), now));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// The tuple holds the number of stopped leases, the total, and the time they stopped.
    pub(super) fn probe_data<'a>(
        &self,
        control_planes: impl Iterator<Item = &'a String>,
        (stopped, total, since): (u64, u64, MonotonicTime),
        sent: MonotonicTime,
    ) -> WorkerPool {
        let leases = super::leases::node_leases((stopped, total, since), sent);
        let unresponsive = if leases.have_most_leases_stopped() { 0 } else { leases.stale_lease_count };
        let worker_at = |number: u64| {
            let name = format!("node{number}");
            let state = self.workers.get(&name);
            let mut worker = state.map(|state| state.snapshot(sent)).unwrap_or_default();
            if number > total - unresponsive {
                let changed_ago = sent.duration_since(since).saturating_sub(NodeLeases::STALE_AFTER);
                worker = WorkerNode {
                    is_lost: true,
                    readiness_change_count: worker.readiness_change_count + 1,
                    last_readiness_change_age: changed_ago,
                    ..worker
                };
            }
            let remembered = worker.is_lost
                || worker.readiness_change_count > 0
                    && worker.last_readiness_change_age < WorkerPool::READINESS_HISTORY_WINDOW;
            remembered.then(|| WorkerNode { name, address: Some(format!("192.0.2.2{number}")), ..worker })
        };
        let troubled: Vec<WorkerNode> = (1..=total).filter_map(worker_at).collect();
        let lost = troubled.iter().filter(|worker| worker.is_lost).count() as u64;
        let is_ready = |name: &String| (name.clone(), self.control_plane_ready.get(name) != Some(&false));
        WorkerPool {
            total_count: Some(total),
            lost_count: lost,
            unhealthy_workers: troubled,
            healthy_kubelet_versions: vec![VERSION.to_owned()],
            control_plane_readiness: control_planes.map(is_ready).collect(),
        }
    }
}

impl SimWorker {
    fn snapshot(&self, sent: MonotonicTime) -> WorkerNode {
        let mut worker = WorkerNode {
            last_readiness_change_age: sent.duration_since(self.readiness_changed_at),
            ..self.worker.clone()
        };
        if let Some((machine, (process, at))) = worker.talos_report.as_mut().zip(self.last_oom_kill.clone()) {
            machine.oom_kills.push(OomKill {
                process_name: process,
                age: sent.duration_since(at),
                ..OomKill::default()
            });
        }
        worker
    }
}
