//! Measures how often the root cause names the injected fault.
//!
//! Each fault is injected alone: on the node that leads etcd and holds the VIP, and on another, with both kinds of VIP.
//! defib only observes. The root cause that was reported longest during the fault counts.

use std::collections::BTreeMap;

use defib_config::playbook;
use defib_engine::finding::Severity;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::time::MonotonicTime;
use defib_simulator::fault::{Fault, FaultKind};
use defib_simulator::vip::SimulatedVipProvider;
use defib_simulator::{ClusterModel, world};
use libtest_mimic::Failed;

use crate::simulated_daemon::SimulatedDaemon;

/// When the fault is injected. By then, defib has enough samples to compute rates.
const INJECT_AT_SECS: u64 = 90;
/// The slowest finding needs three minutes, and must then be reported for longer than its symptom was.
const OBSERVE_SECS: u64 = 420;
const NODE_COUNT: u64 = 3;
const SEED: u64 = 1;

/// Returns the findings that name this fault. Empty if it has no impact and is invisible from outside.
fn expected_findings(kind: FaultKind) -> &'static [&'static str] {
    match kind {
        FaultKind::KillEtcd | FaultKind::EtcdCannotStart => &["etcd-member-down"],
        FaultKind::HangEtcd => &["etcd-member-hung"],
        FaultKind::SlowDisk => &["etcd-slow-disk"],
        FaultKind::EtcdNoSpace => &["etcd-no-space"],
        FaultKind::KillApiserver | FaultKind::ImageUnavailable => &["apiserver-down"],
        FaultKind::ApiserverCannotStart => &["apiserver-crash-looping"],
        FaultKind::HangApiserver | FaultKind::BlackholeApiserver => &["apiserver-hung"],
        FaultKind::StopKubelet => &["kubelet-down"],
        FaultKind::StallKubeletReportingHealthy | FaultKind::StaticPodsNotRestarted => &["kubelet-wedged"],
        FaultKind::HangContainerRuntime => &["runtime-unhealthy"],
        FaultKind::FreezeKernel | FaultKind::PowerOff | FaultKind::NodeUnreachableFromDefib => &["machine-unreachable"],
        FaultKind::HangUserspace | FaultKind::GuestBusyLoop => &["machine-frozen"],
        FaultKind::Reboot => &["machine-unreachable", "machine-rebooted"],
        FaultKind::ThrottleCpu
        | FaultKind::CpuStealDelaysEtcdHeartbeats
        | FaultKind::BusyHostSlowsVm
        | FaultKind::BusyHostStallsVm => &["host-starved"],
        FaultKind::ApiserverOomKillLoop => &["machine-memory-short", "apiserver-oom-killed"],
        FaultKind::LowMemory => &["machine-memory-short"],
        FaultKind::ClockSkew => &["clock-skewed"],
        FaultKind::IsolateDefib => &["observer-isolated"],
        FaultKind::PartitionPeers | FaultKind::CloseEtcdPeerPort => &["etcd-member-cut-off"],
        FaultKind::RejectCredentials => &["credentials-refused"],
        FaultKind::MachineUpgrade => &["machine-booting", "machine-starting"],
        FaultKind::VmStopped | FaultKind::VmStoppedByOperator | FaultKind::GuestShutdown => &["vm-stopped"],
        FaultKind::VmPaused | FaultKind::VmDiskFailed | FaultKind::VmResetWhilePaused => &["vm-paused"],
        FaultKind::QemuHung => &["vm-hung"],
        FaultKind::VmLockedByBackup => &["vm-busy"],
        FaultKind::HostDown => &["host-unreachable"],
        FaultKind::ApiserversRejectKubeletWrites => &["node-leases-stopped"],
        FaultKind::ApiserverCertExpired => &["apiserver-certificate-expired"],
        FaultKind::EtcdCertExpired => &["certificate-expiring", "etcd-certificate-refused"],
        FaultKind::ApiserverOverloaded => &["apiserver-refuses"],
        FaultKind::KillKubelet
        | FaultKind::HangVipAgent
        | FaultKind::OtherNodesUnreachableFromDefib
        | FaultKind::HangDefibProbes
        | FaultKind::SwapNodeAddresses
        | FaultKind::HypervisorApiHung
        | FaultKind::HypervisorHostWithoutMetrics => &[],
    }
}

/// Checks the accuracy stated in `docs/development/test-results.md`, which must be updated manually when it changes.
pub(crate) fn check_root_cause_accuracy() -> Result<(), Failed> {
    let placements = [
        ("cp1", SimulatedVipProvider::KubeVip),
        ("cp1", SimulatedVipProvider::Talos),
        ("cp2", SimulatedVipProvider::KubeVip),
    ];
    let kinds = FaultKind::all_with_names().map(|(kind, _)| kind).filter(|kind| !expected_findings(*kind).is_empty());
    let faults: Vec<(Fault, SimulatedVipProvider)> = kinds
        .flat_map(|kind| placements.map(|(node, vip_provider)| (Fault { kind, node: node.to_owned() }, vip_provider)))
        .collect();
    let root_causes = defib_scenarios::map_in_parallel(&faults, |(fault, vip_provider)| {
        longest_reported_root_cause(fault, *vip_provider)
    })?;
    let runs = faults.len();
    let mut correct = 0;
    for ((fault, vip_provider), root_cause) in faults.iter().zip(root_causes) {
        let is_correct = |(finding, node): &(&str, String)| {
            expected_findings(fault.kind).contains(finding) && [fault.node.as_str(), "cluster"].contains(&node.as_str())
        };
        if root_cause.as_ref().is_some_and(is_correct) {
            correct += 1;
        } else {
            println!("open: {fault} with {vip_provider:?}: the root is {root_cause:?}");
        }
    }
    let row = format!("| simulation: one planted fault | {runs} | {correct} |");
    println!("{row}");
    if !include_str!("../../../../docs/development/test-results.md").contains(&row) {
        return Err("the accuracy in docs/development/test-results.md is out of date".into());
    }
    Ok(())
}

/// Returns the finding and node that were the root cause for longest.
fn longest_reported_root_cause(
    fault: &Fault,
    vip_provider: SimulatedVipProvider,
) -> Result<Option<(&'static str, String)>, String> {
    let playbooks =
        playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, None).map_err(|problems| problems.to_string())?;
    let mut settings = world::simulated_fleet_settings(NODE_COUNT, OperatingMode::Observe, playbooks);
    let mut model = ClusterModel::healthy(NODE_COUNT, vip_provider, SEED);
    if fault.kind.is_hypervisor_fault() {
        world::enable_hypervisor_probes(&mut settings);
        model = model.with_hypervisor(1);
    }
    let mut daemon = SimulatedDaemon::new(settings, model, SEED);
    daemon.start_process();
    while daemon.run_next_event(MonotonicTime(INJECT_AT_SECS * 1_000)) {}
    // A latent fault shows only once a second fault occurs.
    let exposing_fault = fault.kind.fault_that_exposes_it().map(|kind| Fault { kind, ..fault.clone() });
    std::iter::once(fault).chain(&exposing_fault).for_each(|fault| daemon.world.model.inject_fault(fault));
    let mut seconds_as_root: BTreeMap<_, u64> = BTreeMap::new();
    for second in INJECT_AT_SECS + 1..=INJECT_AT_SECS + OBSERVE_SECS {
        while daemon.run_next_event(MonotonicTime(second * 1_000)) {}
        if let Some(root_cause) = daemon.status().and_then(current_root_cause) {
            *seconds_as_root.entry(root_cause).or_default() += 1;
        }
    }
    Ok(seconds_as_root.into_iter().max_by_key(|(_, seconds)| *seconds).map(|(root_cause, _)| root_cause))
}

/// Returns the worst incident's root cause or, without one, the last unexplained risk of the lowest layer.
fn current_root_cause(status: &ClusterStatus) -> Option<(&'static str, String)> {
    let risks =
        status.findings.iter().filter(|finding| finding.severity == Severity::Risk && finding.explained_by.is_empty());
    let key = status.root_cause().or_else(|| risks.min_by_key(|finding| finding.layer).map(|finding| &finding.key))?;
    Some((key.rule_name, key.subject.to_string()))
}
