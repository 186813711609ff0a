//! Tests the safety checks on nodes on which one process is the kubelet, the API server and etcd, as on k3s.

use defib_config::playbook::{BUILTIN_PLAYBOOKS, load_playbooks};
use defib_engine::action::Action;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::platform::Platform;
use defib_engine::time::MonotonicTime;
use defib_simulator::ClusterModel;
use defib_simulator::node::ProcessState;
use defib_simulator::vip::SimulatedVipProvider;
use defib_simulator::world::simulated_fleet_settings;
use libtest_mimic::Failed;

use crate::instance_group::DefibInstanceGroup;
use crate::invariants::InvariantChecker;
use crate::simulated_daemon::{SimulatedDaemon, TraceEntry};

const SEED: u64 = 1;
const MEMBER_FAILS_AT_S: u64 = 600;
const KUBELET_HANGS_AT_S: u64 = 900;
const DURATION_S: u64 = 1_200;

#[derive(Debug, Default, PartialEq)]
struct RunSummary {
    kubelet_restarts: usize,
    lost_quorum: bool,
    violated_invariants: Vec<&'static str>,
}

/// Checks that a hung kubelet is restarted only while etcd can spare the member, and that quorum is lost if defib
/// wrongly applies the safety checks for Talos.
pub(crate) fn check_k3s_restarts() -> Result<(), Failed> {
    let restarted = RunSummary { kubelet_restarts: 1, ..RunSummary::default() };
    let quorum_lost = RunSummary { kubelet_restarts: 1, lost_quorum: true, violated_invariants: vec!["quorum"] };
    for (platform, has_failed_member, expected) in [
        (Platform::K3s, false, restarted),
        (Platform::K3s, true, RunSummary::default()),
        (Platform::Talos, true, quorum_lost),
    ] {
        let summary = hang_kubelet(platform, has_failed_member)?;
        if summary != expected {
            return Err(
                format!("safety checks for {platform:?}, failed member: {has_failed_member}: {summary:?}").into()
            );
        }
    }
    Ok(())
}

/// Simulates three k3s nodes, while the engine assumes `platform`. cp2's kubelet hangs and its API server exits.
fn hang_kubelet(platform: Platform, has_failed_member: bool) -> Result<RunSummary, Failed> {
    let playbooks = load_playbooks(BUILTIN_PLAYBOOKS, None).map_err(|problems| problems.to_string())?;
    let mut settings = simulated_fleet_settings(3, OperatingMode::Act, playbooks);
    for cluster in settings.clusters.values_mut() {
        cluster.platform = platform;
    }
    let mut model = ClusterModel::healthy(3, SimulatedVipProvider::KubeVip, SEED);
    for node in model.nodes.values_mut() {
        node.runs_single_process_kubernetes = true;
    }
    // A group of one simulated defib daemon, which has index 0.
    let mut group = DefibInstanceGroup::new(SimulatedDaemon::new(settings.clone(), model, SEED), None);
    group.instance_mut(0).start_process();
    let mut checker = InvariantChecker::default();
    let mut summary = RunSummary::default();
    for second in 0..DURATION_S {
        inject_faults(&mut group.instance_mut(0).world.model, second, has_failed_member);
        let mut has_more_events = true;
        while has_more_events {
            has_more_events = group.run_next_event(MonotonicTime(second * 1_000));
            for (at, entry) in group.take_trace(0) {
                if let TraceEntry::StepStarted(step) = &entry
                    && matches!(step.action, Action::RestartService { .. })
                {
                    summary.kubelet_restarts += 1;
                }
                let violations = checker.check_trace_entry(&entry, &settings, at);
                summary.violated_invariants.extend(violations.into_iter().map(|(invariant, _)| invariant));
            }
            checker.record_model_state(group.model(), group.now());
        }
        let running_members = group.model().nodes.values().filter(|node| node.etcd.is_running()).count();
        summary.lost_quorum |= running_members < 2;
    }
    Ok(summary)
}

fn inject_faults(model: &mut ClusterModel, second: u64, has_failed_member: bool) {
    let now = model.now();
    if second == MEMBER_FAILS_AT_S
        && has_failed_member
        && let Some(node) = model.nodes.get_mut("cp3")
    {
        node.power_off(now);
    }
    if second == KUBELET_HANGS_AT_S
        && let Some(node) = model.nodes.get_mut("cp2")
    {
        node.kubelet = ProcessState::Hung;
        node.kill_apiserver(now);
    }
}
