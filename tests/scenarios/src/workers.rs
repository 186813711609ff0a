//! The simulated workers of a scenario: `node1` to `node6`. A *lost* worker is NotReady or has a stale lease.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::{
    NodeLeases, OomKill, VmState, VmStopInitiator, WorkerNode, WorkerPool, WorkerTalosReport, WorkerVm,
};
use defib_engine::time::MonotonicTime;

use super::leases::SimNodeLeases;
use super::world::parse_number;

const MIB: u64 = 1024 * 1024;
const HEALTHY_KUBELET_VERSION: &str = "v1.34.4";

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
    /// Applies the scenario line `cp1 node: NotReady` or `Ready`. Returns `false` if it is not recognized.
    pub(super) fn apply_control_plane_clause(&mut self, name: &str, clause: &str) -> bool {
        self.control_plane_ready.insert(name.to_owned(), clause == "Ready");
        ["Ready", "NotReady"].contains(&clause)
    }

    /// Applies the scenario line `worker NAME: clause`. Returns `false` if it is not recognized.
    pub(super) fn apply_worker_clause(&mut self, name: &str, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        let state = self.workers.entry(name.to_owned()).or_default();
        let WorkerNode { is_lost, readiness_change_count, kubelet_version, talos_report, vm, .. } = &mut state.worker;
        let default_report = WorkerTalosReport {
            memory_total_bytes: 2_048 * MIB,
            memory_available_bytes: 1_024 * MIB,
            uptime: Duration::MAX,
            ..WorkerTalosReport::default()
        };
        let default_vm = WorkerVm { id: 201, host: "pve1".to_owned(), ..WorkerVm::default() };
        match clause.split(' ').collect::<Vec<_>>()[..] {
            [token @ ("lost" | "back")] => {
                *is_lost = token == "lost";
                *readiness_change_count += 1;
                state.readiness_changed_at = now;
            }
            ["kubelet", tag] => *kubelet_version = Some(tag.to_owned()),
            ["on", host] => vm.get_or_insert(default_vm).host = host.to_owned(),
            ["vm", "waits", percent, "%"] => vm.get_or_insert(default_vm).pressure_cpu_percent = percent.parse().ok(),
            ["vm", "killed"] | ["vm", "stopped", "by", _] => {
                let by = clause.strip_prefix("vm stopped by ").map(|actor| VmStopInitiator::User(actor.to_owned()));
                let vm = vm.get_or_insert(default_vm);
                vm.state = VmState::Stopped;
                vm.stopped_by = by.or(Some(VmStopInitiator::GuestOrCrash));
            }
            ["rebooted"] => talos_report.get_or_insert(default_report).uptime = Duration::ZERO,
            ["status", "version", version] => {
                let versions = &mut talos_report.get_or_insert(default_report).node_status_resource_version_range;
                let latest = parse_number(version)?;
                *versions = Some((versions.map_or(latest, |(first, _)| first), latest));
            }
            [mib, "MiB", "available"] => {
                talos_report.get_or_insert(default_report).memory_available_bytes = parse_number::<u64>(mib)? * MIB
            }
            ["oom-kills", process_name] => {
                talos_report.get_or_insert(default_report);
                state.last_oom_kill = Some((process_name.to_owned(), now));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(super) fn probe_data<'a>(
        &self,
        control_planes: impl Iterator<Item = &'a String>,
        node_leases: &SimNodeLeases,
        sent_at: MonotonicTime,
    ) -> WorkerPool {
        let total = node_leases.total_count;
        let leases = node_leases.probe_data_at(sent_at);
        let ages = if leases.have_most_leases_stopped() { Vec::new() } else { node_leases.renewal_ages(sent_at) };
        let stale_for =
            |name: &String| ages.iter().find(|(_, node)| node == name)?.0.checked_sub(NodeLeases::STALE_AFTER);
        let worker_at = |number: u64| {
            let name = format!("node{number}");
            let state = self.workers.get(&name);
            let mut worker = state.map(|state| state.snapshot(sent_at)).unwrap_or_default();
            if let Some(last_readiness_change_age) = stale_for(&name) {
                worker = WorkerNode {
                    is_lost: true,
                    readiness_change_count: worker.readiness_change_count + 1,
                    last_readiness_change_age,
                    ..worker
                };
            }
            let is_or_was_recently_lost = worker.is_lost
                || worker.readiness_change_count > 0
                    && worker.last_readiness_change_age < WorkerPool::READINESS_HISTORY_WINDOW;
            is_or_was_recently_lost.then(|| WorkerNode { name, address: Some(format!("192.0.2.2{number}")), ..worker })
        };
        let unhealthy_workers: Vec<WorkerNode> = (1..=total).filter_map(worker_at).collect();
        let lost_count = unhealthy_workers.iter().filter(|worker| worker.is_lost).count() as u64;
        let is_ready = |name: &String| {
            (name.clone(), self.control_plane_ready.get(name) != Some(&false) && stale_for(name).is_none())
        };
        WorkerPool {
            total_count: Some(total),
            lost_count,
            unhealthy_workers,
            healthy_kubelet_versions: vec![HEALTHY_KUBELET_VERSION.to_owned()],
            control_plane_readiness: control_planes.map(is_ready).collect(),
        }
    }
}

impl SimWorker {
    fn snapshot(&self, sent_at: MonotonicTime) -> WorkerNode {
        let mut worker = WorkerNode {
            last_readiness_change_age: sent_at.duration_since(self.readiness_changed_at),
            ..self.worker.clone()
        };
        if let Some(talos_report) = &mut worker.talos_report
            && let Some((process_name, at)) = self.last_oom_kill.clone()
        {
            talos_report.oom_kills.push(OomKill {
                process_name,
                age: sent_at.duration_since(at),
                ..OomKill::default()
            });
        }
        worker
    }
}
