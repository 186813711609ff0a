//! Checks that windowed counts match Prometheus: `changes()` of the VIP holder, `resets()` of a machine's CPU time, and
//! `increase()` (without extrapolation) of the monotonic etcd term and container restart count.
//!
//! Prometheus's definitions are implemented here on the raw samples. `tests/quantile.rs` covers its quantiles.

use defib_engine::observation::{
    APISERVER_POD_NAME, ApiserverStatus, CpuTimes, EtcdStatus, MachineMetrics, Observation, PodContainer,
    ProbeAccessRoute, ProbeData, ProbeKind, ProbeOutcome, ProbeTarget, VipStatus,
};
use defib_engine::state::probe_history::ProbeHistory;
use defib_engine::time::MonotonicTime;
use proptest::prelude::*;

const NODES: [&str; 3] = ["cp1", "cp2", "cp3"];
/// The interval between samples.
const STEP_MS: u64 = 1_000;

fn observe(history: &mut ProbeHistory, at: u64, target: ProbeTarget, kind: ProbeKind, data: ProbeData) {
    let at = MonotonicTime(at);
    history.observe(&Observation {
        target,
        access_route: ProbeAccessRoute::NodeAddress,
        kind,
        sent_at: at,
        finished_at: at,
        outcome: ProbeOutcome::Succeeded(data),
    });
}

fn node_target(name: &str) -> ProbeTarget {
    ProbeTarget::Node("prod".to_owned(), name.to_owned())
}

/// Counts the samples in the window for which `predicate` holds, compared with the previous sample.
fn count_pairs<T>(samples: &[T], window_start: usize, predicate: impl Fn(&T, &T) -> bool) -> usize {
    let numbered = samples.windows(2).enumerate().filter(|(index, _)| index + 1 >= window_start);
    numbered.filter(|(_, pair)| predicate(&pair[0], &pair[1])).count()
}

proptest! {
    #[test]
    fn vip_moves_match_changes(holders in prop::collection::vec(0..3_usize, 1..60), window_start in 1..60_usize) {
        let mut history = ProbeHistory::default();
        for name in NODES {
            let apiserver = ApiserverStatus { certificate_sha256: name.to_owned(), ..ApiserverStatus::default() };
            observe(&mut history, 0, node_target(name), ProbeKind::Apiserver, ProbeData::Apiserver(apiserver));
        }
        for (index, holder) in holders.iter().enumerate() {
            let vip = VipStatus { certificate_sha256: NODES[*holder].to_owned(), ..VipStatus::default() };
            let target = ProbeTarget::Vip("prod".to_owned());
            observe(&mut history, index as u64 * STEP_MS, target, ProbeKind::Vip, ProbeData::Vip(vip));
        }
        let counted = history.vip_moves_since(MonotonicTime(window_start as u64 * STEP_MS)).count();
        prop_assert_eq!(counted, count_pairs(&holders, window_start, |before, now| before != now));
    }

    #[test]
    fn reboots_match_resets(times in prop::collection::vec(0..5_u32, 1..60), window_start in 1..60_usize) {
        let mut history = ProbeHistory::default();
        for (index, idle_s) in times.iter().enumerate() {
            let cpu_times = CpuTimes { idle_s: f64::from(*idle_s), ..CpuTimes::default() };
            let metrics = MachineMetrics { cpu_times, ..MachineMetrics::default() };
            let machine = ProbeData::MachineMetrics(Box::new(metrics));
            observe(&mut history, index as u64 * STEP_MS, node_target("cp1"), ProbeKind::MachineMetrics, machine);
        }
        let counted = history.boot_count_since(&"cp1".to_owned(), MonotonicTime(window_start as u64 * STEP_MS));
        prop_assert_eq!(counted, count_pairs(&times, window_start, |before, now| now < before));
    }

    #[test]
    fn apiserver_starts_match_restart_increase(
        steps in prop::collection::vec((0..2_u64, any::<bool>()), 1..60),
        window_start in 1..60_usize,
    ) {
        let mut history = ProbeHistory::default();
        let mut restarts = 0;
        // What a kubelet counts: a restart is seen once its container runs.
        let mut observed: Vec<u64> = Vec::new();
        for (index, (increment, running)) in steps.iter().enumerate() {
            restarts += increment;
            let id = format!("container-{restarts}");
            let container = PodContainer { name: "kube-apiserver".to_owned(), id, is_running: *running, ..PodContainer::default() };
            observe(&mut history, index as u64 * STEP_MS, node_target("cp1"), ProbeKind::NodeContainers,
                ProbeData::NodeContainers(vec![container]));
            observed.push(if *running { restarts } else { observed.last().copied().unwrap_or(u64::MAX) });
        }
        // Several restarts between two samples count as one start, because a sample shows only one container.
        let rises = count_pairs(&observed, window_start, |before, now| *before != u64::MAX && now > before);
        let since = MonotonicTime(window_start as u64 * STEP_MS);
        prop_assert_eq!(history.static_pod_starts_since(&"cp1".to_owned(), APISERVER_POD_NAME, since).count(), rises);
    }

    #[test]
    fn elections_are_the_increase_of_the_term(
        rises in prop::collection::vec(0..3_u64, 1..60),
        window_start in 1..60_usize,
    ) {
        let mut history = ProbeHistory::default();
        let mut term = 7;
        let mut terms = Vec::new();
        for (index, rise) in rises.iter().enumerate() {
            term += rise;
            terms.push(term);
            let status = EtcdStatus { cluster_id: 1, raft_term: term, ..EtcdStatus::default() };
            // Any member may report the term.
            let reporter = node_target(NODES[index % NODES.len()]);
            let data = ProbeData::EtcdStatus(status);
            observe(&mut history, index as u64 * STEP_MS, reporter, ProbeKind::EtcdStatus, data);
        }
        // The increase counts from the last sample before the window.
        let initial_term = terms.get(window_start.min(terms.len()) - 1).copied().unwrap_or(term);
        let counted = history.election_count_since(MonotonicTime(window_start as u64 * STEP_MS));
        prop_assert_eq!(counted, term - initial_term);
    }
}
