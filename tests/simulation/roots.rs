//! The simulation knows which fault it has planted. How often does the root say so?
//!
//! Each fault comes alone: on the node that leads etcd and holds the VIP, and on another, with both kinds of VIP. defib
//! only observes. The root that stood longest while the fault lasted counts.

use std::collections::BTreeMap;

use defib::playbook;
use defib_engine::finding::Severity;
use defib_engine::settings::OperatingMode;
use defib_engine::status::ClusterStatus;
use defib_engine::time::MonotonicTime;
use defib_model::fault::{Fault, FaultKind};
use defib_model::vip::VipMode;
use defib_model::{ClusterModel, world};
use libtest_mimic::Failed;

use crate::play::Play;

/// The fault comes then, when defib has its first rates.
const FROM_S: u64 = 90;
/// It is judged so long. The slowest finding needs three minutes, and then has to stand longer than its symptom did.
const LASTS_S: u64 = 420;

/// The findings that name this fault. None: nobody loses anything by it, and nothing outside shows it.
fn named_by(kind: FaultKind) -> &'static [&'static str] {
    match kind {
        FaultKind::KillEtcd | FaultKind::EtcdCannotStart => &["etcd-member-down"],
        FaultKind::HangEtcd => &["etcd-member-hung"],
        FaultKind::SlowDisk => &["etcd-slow-disk"],
        FaultKind::NoSpace => &["etcd-no-space"],
        FaultKind::KillApiserver | FaultKind::ImageUnavailable => &["apiserver-down"],
        FaultKind::ApiserverCannotStart => &["apiserver-crash-looping"],
        FaultKind::HangApiserver | FaultKind::BlackholeApiserver => &["apiserver-hung"],
        FaultKind::StopKubelet => &["kubelet-down"],
        FaultKind::WedgeKubelet | FaultKind::LosePods => &["kubelet-wedged"],
        FaultKind::HangRuntime => &["runtime-unhealthy"],
        FaultKind::FreezeMachine | FaultKind::PowerOff | FaultKind::HideNode => &["machine-unreachable"],
        FaultKind::HangMachine | FaultKind::VmFrozen => &["machine-frozen"],
        FaultKind::Reboot => &["machine-unreachable", "machine-rebooted"],
        FaultKind::StarveCpu | FaultKind::Overcommit | FaultKind::HostBusy | FaultKind::HostStarves => {
            &["host-starved"]
        }
        FaultKind::SmallMachine => &["machine-memory-short", "apiserver-oom-killed"],
        FaultKind::LowMemory => &["machine-memory-short"],
        FaultKind::ClockSkew => &["clock-skewed"],
        FaultKind::Isolate => &["observer-isolated"],
        FaultKind::PartitionPeers | FaultKind::ClosePeerPort => &["etcd-member-cut-off"],
        FaultKind::RejectCredentials => &["credentials-refused"],
        FaultKind::Upgrade => &["machine-starting"],
        FaultKind::VmStopped | FaultKind::VmStoppedByOperator | FaultKind::VmShutDown => &["vm-stopped"],
        FaultKind::VmPaused | FaultKind::VmDiskFailed | FaultKind::VmPrelaunch => &["vm-paused"],
        FaultKind::QemuHung => &["vm-hung"],
        FaultKind::VmBackup => &["vm-busy"],
        FaultKind::HostDown => &["host-unreachable"],
        FaultKind::RefuseWrites => &["node-leases-stopped"],
        FaultKind::ApiserverExpired => &["apiserver-certificate-expired"],
        FaultKind::EtcdExpired => &["certificate-expiring", "etcd-certificate-refused"],
        FaultKind::ApiserverOverloaded => &["apiserver-refuses"],
        FaultKind::KillKubelet
        | FaultKind::KillVipAgent
        | FaultKind::HideOthers
        | FaultKind::StallProbes
        | FaultKind::SwapAddresses
        | FaultKind::HypervisorHung
        | FaultKind::HostWithoutMetrics => &[],
    }
}

/// `docs/diagnosis.md` shows how often the root names the planted fault. Whoever changes that figure does so by hand.
pub(crate) fn name_the_planted_fault() -> Result<(), Failed> {
    let places = [("cp1", VipMode::KubeVip), ("cp1", VipMode::Talos), ("cp2", VipMode::KubeVip)];
    let kinds = FaultKind::all().map(|(kind, _)| kind).filter(|kind| !named_by(*kind).is_empty());
    let faults: Vec<(Fault, VipMode)> =
        kinds.flat_map(|kind| places.map(|(node, way)| (Fault { kind, node: node.to_owned() }, way))).collect();
    let roots = defib_scenarios::play_all(&faults, |(fault, way)| longest_root(fault, *way))?;
    let (plays, mut right) = (faults.len(), 0);
    for ((fault, way), root) in faults.iter().zip(roots) {
        let names = |(finding, node): &(&str, String)| {
            named_by(fault.kind).contains(finding) && [fault.node.as_str(), "cluster"].contains(&node.as_str())
        };
        if root.as_ref().is_some_and(names) {
            right += 1;
        } else {
            println!("open: {fault} with {way:?}: the root is {root:?}");
        }
    }
    let row = format!("| simulation: one planted fault | {plays} | {right} |");
    println!("{row}");
    match include_str!("../../docs/diagnosis.md").contains(&row) {
        true => Ok(()),
        false => Err("docs/diagnosis.md shows other figures".into()),
    }
}

/// The finding and its node.
fn longest_root(fault: &Fault, way: VipMode) -> Result<Option<(&'static str, String)>, String> {
    let playbooks =
        playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, None).map_err(|problems| problems.to_string())?;
    let (mut settings, mut model) =
        (world::model_settings(3, OperatingMode::Observe, playbooks), ClusterModel::healthy(3, way, 1));
    if fault.kind.is_hypervisor_fault() {
        world::enable_hypervisor_probes(&mut settings);
        model = model.on_hypervisor(1);
    }
    let mut play = Play::new(settings, model, 1);
    play.begin();
    while play.turn(MonotonicTime(FROM_S * 1_000)) {}
    let shown_by = fault.kind.revealing_fault().map(|kind| Fault { kind, ..fault.clone() });
    std::iter::once(fault).chain(&shown_by).for_each(|fault| play.world.model.inject(fault));
    let mut stood: BTreeMap<_, u64> = BTreeMap::new();
    for second in FROM_S + 1..=FROM_S + LASTS_S {
        while play.turn(MonotonicTime(second * 1_000)) {}
        if let Some(root) = play.status().and_then(root) {
            *stood.entry(root).or_default() += 1;
        }
    }
    Ok(stood.into_iter().max_by_key(|(_, seconds)| *seconds).map(|(root, _)| root))
}

/// Of the worst incident; without one, the last risk of the lowest layer that nothing explains.
fn root(status: &ClusterStatus) -> Option<(&'static str, String)> {
    let risks = status.findings.iter().filter(|one| one.class == Severity::Risk && one.explained_by.is_empty());
    let key = status.root_cause().or_else(|| risks.min_by_key(|one| one.layer).map(|one| &one.key))?;
    Some((key.rule, key.subject.to_string()))
}
