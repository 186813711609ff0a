//! Generates a cluster and its timeline of events from a seed. The *journal* is defib's database.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use defib_config::playbook;
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::command::{OperatorCommandPayload, RecoveryRequest};
use defib_engine::interface::settings::OperatingMode;
use defib_engine::time::MonotonicTime;
use defib_simulator::fault::{
    BASIC_FAULTS, Fault, FaultKind, HARD_TO_DETECT_FAULTS, HYPERVISOR_FAULTS, REJECTED_REQUEST_FAULTS,
    UNREPAIRABLE_FAULTS,
};
use defib_simulator::rng::SplitMix64;
use defib_simulator::vip::SimulatedVipProvider;
use defib_simulator::{ClusterModel, world};

use crate::simulated_daemon::{CrashPoint, CrashWriteSelector, JournalBehavior, SimulatedDaemon, WriteCrashTiming};
use crate::single_fault::SingleFault;

/// The uneventful period at the start: a pod counts as settled after five minutes.
const FAULT_FREE_START_SECS: u64 = 330;
/// How long the simulation continues after the last fault is healed: enough to recover from the longest back-off.
const FINAL_RECOVERY_SECS: u64 = 1_500;
/// The time for findings to close and a run to be verified once everything is healthy.
const FINDING_CLOSE_SECS: u64 = 120;

/// Playbooks without delays or preconditions.
const RECKLESS_PLAYBOOKS: &[(&str, &str)] = &[
    ("kubelet-at-once", include_str!("../../reckless/kubelet-at-once.yaml")),
    ("start-at-once", include_str!("../../reckless/start-at-once.yaml")),
    ("restart-short", include_str!("../../reckless/restart-short.yaml")),
    ("restart-unready", include_str!("../../reckless/restart-unready.yaml")),
    ("reboot-hung", include_str!("../../reckless/reboot-hung.yaml")),
    ("reboot-etcd", include_str!("../../reckless/reboot-etcd.yaml")),
    ("reboot-dead-etcd", include_str!("../../reckless/reboot-dead-etcd.yaml")),
];

/// Events with their times in seconds.
type ScriptTimeline = Vec<(u64, ScriptEvent)>;

/// A scheduled event of a simulation.
#[derive(Clone, Debug)]
pub(crate) enum ScriptEvent {
    Inject(Fault),
    Heal(Fault),
    KillDefib,
    StartDefib,
    CrashDefib(CrashPoint),
    ClockJump(i64),
    Journal(JournalBehavior),
    /// An operator sends a command.
    Command(OperatorCommandPayload),
    /// An operator approves the repair that defib currently proposes.
    Approve,
}

impl fmt::Display for ScriptEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ScriptEvent::Inject(fault) => write!(f, "break {fault}"),
            ScriptEvent::Heal(fault) => write!(f, "mend {fault}"),
            event => write!(f, "{event:?}"),
        }
    }
}

impl ScriptEvent {
    /// Applies the event to this defib instance, or to the cluster model that it currently holds.
    pub(crate) fn apply(&self, instance: &mut SimulatedDaemon, fault_counts: &mut BTreeMap<&'static str, u64>) {
        let name = match self {
            ScriptEvent::Inject(fault) => {
                instance.world.model.inject_fault(fault);
                fault.kind.name()
            }
            ScriptEvent::Heal(fault) => return instance.world.model.clear_fault(fault),
            ScriptEvent::StartDefib => return instance.start_process(),
            ScriptEvent::KillDefib => {
                instance.kill();
                "kill-defib"
            }
            ScriptEvent::CrashDefib(crash) => {
                instance.next_crash = Some(*crash);
                "crash-defib"
            }
            ScriptEvent::ClockJump(by_ms) => {
                instance.jump_wall_clock(*by_ms);
                "clock-jump"
            }
            ScriptEvent::Command(request) => {
                instance.submit_operator_action(request.clone());
                "person"
            }
            ScriptEvent::Approve => return instance.approve_proposal(),
            ScriptEvent::Journal(journal) => {
                instance.journal_behavior = *journal;
                if *journal == JournalBehavior::Healthy {
                    return;
                }
                "journal"
            }
        };
        *fault_counts.entry(name).or_default() += 1;
    }
}

pub(crate) struct SimulationScript {
    seed: u64,
    node_count: u64,
    vip_provider: SimulatedVipProvider,
    has_liveness_probes: bool,
    /// Whether defib repairs automatically (`Act`), after approval (`Ask`) or never (`Observe`).
    mode: OperatingMode,
    /// Uses playbooks without preconditions or delays: the safety checks must hold whatever an operator writes.
    reckless: bool,
    /// One in this many playbooks is not allowed.
    disallow_every_nth_playbook: Option<usize>,
    /// `None` if the nodes do not run on a hypervisor that defib queries.
    vms_on_first_host: Option<usize>,
    /// defib has only a talosconfig.
    talos_only: bool,
    /// A second defib instance watches the same cluster, in this mode.
    pub(crate) second_instance_mode: Option<OperatingMode>,
    /// A single isolated fault instead of a random mix.
    pub(crate) single_fault: Option<SingleFault>,
    pub(crate) recovery_timeout_secs: u64,
    pub(crate) duration_secs: u64,
    /// In order of time.
    pub(crate) events: Vec<(MonotonicTime, ScriptEvent)>,
}

impl fmt::Display for SimulationScript {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SimulationScript { seed, node_count, vip_provider, .. } = self;
        write!(
            f,
            "seed {seed}: {node_count} nodes, vip by {vip_provider:?}, liveness probes {}, mode {}{}",
            self.has_liveness_probes,
            self.mode,
            if self.reckless { ", reckless playbooks" } else { "" }
        )?;
        if let Some(vm_count) = self.vms_on_first_host {
            write!(f, ", on a hypervisor{}", if vm_count > 1 { " with two on one host" } else { "" })?;
        }
        if self.talos_only {
            f.write_str(", asked through Talos alone")?;
        }
        self.second_instance_mode.map_or(Ok(()), |mode| write!(f, ", a second program in mode {mode}"))
    }
}

impl SimulationScript {
    pub(crate) fn from_seed(seed: u64) -> SimulationScript {
        // A separate RNG, so that the draws of the other scripts stay unchanged.
        let mut rng = SplitMix64::new(seed ^ 0x2545_f491_4f6c_dd1d);
        if rng.chance_one_in(5) {
            return SimulationScript::with_single_fault(seed, &mut rng);
        }
        let mut rng = SplitMix64::new(seed);
        let node_count = rng.choose(&[3, 3, 3, 3, 5, 1]).copied().unwrap_or(3);
        let vip_provider =
            if rng.chance_one_in(3) { SimulatedVipProvider::Talos } else { SimulatedVipProvider::KubeVip };
        let has_liveness_probes = !rng.chance_one_in(4);
        let mode = rng.choose(&[
            OperatingMode::Act,
            OperatingMode::Act,
            OperatingMode::Act,
            OperatingMode::Act,
            OperatingMode::Ask,
            OperatingMode::Observe,
        ]);
        let mode = mode.copied().unwrap_or(OperatingMode::Act);
        let reckless = rng.chance_one_in(2);
        let disallow_every_nth_playbook = rng.chance_one_in(4).then(|| rng.choose(&[2, 3]).copied().unwrap_or(2));
        let mut events = Vec::new();
        let mut at_s = FAULT_FREE_START_SECS + rng.next_in_range(0, 60);
        if rng.chance_one_in(2) {
            at_s = add_quorum_loss_crash_loop(&mut rng, node_count, at_s, &mut events);
        } else {
            at_s = match rng.next_in_range(0, 3) {
                0 => at_s,
                1 => add_single_survivor_outage(&mut rng, node_count, at_s, &mut events),
                _ => add_misleading_faults(&mut rng, node_count, at_s, &mut events),
            };
        }
        at_s = add_basic_faults(&mut rng, node_count, at_s, &mut events);
        add_daemon_and_operator_events(&mut rng, at_s, &mut events);
        let vms_on_first_host = add_extra_events(seed, node_count, at_s, &mut events);
        events.sort_by_key(|(at, _)| *at);
        let last_s = events.last().map_or(at_s, |(at, _)| *at);
        let duration_secs = last_s + FINAL_RECOVERY_SECS;
        add_clock_correction(duration_secs - FINDING_CLOSE_SECS, &mut events);
        // systemd restarts a killed defib. The cluster starts before defib does.
        events.extend((7..duration_secs).step_by(7).map(|at| (at, ScriptEvent::StartDefib)));
        if mode == OperatingMode::Ask {
            events.extend((0..duration_secs).step_by(40).map(|at| (at, ScriptEvent::Approve)));
        }
        events.sort_by_key(|(at, _)| *at);
        let events = events.into_iter().map(|(at, event)| (MonotonicTime(at * 1_000), event)).collect();
        SimulationScript {
            seed,
            node_count,
            vip_provider,
            has_liveness_probes,
            mode,
            reckless,
            disallow_every_nth_playbook,
            vms_on_first_host,
            talos_only: draw_talos_only(seed),
            second_instance_mode: draw_second_instance(seed),
            single_fault: None,
            recovery_timeout_secs: FINAL_RECOVERY_SECS,
            duration_secs,
            events,
        }
    }

    /// Builds a script with a single fault and every built-in playbook allowed.
    fn with_single_fault(seed: u64, rng: &mut SplitMix64) -> SimulationScript {
        let node_count = rng.choose(&[3, 3, 3, 5]).copied().unwrap_or(3);
        let vip_provider =
            if rng.chance_one_in(3) { SimulatedVipProvider::Talos } else { SimulatedVipProvider::KubeVip };
        let has_liveness_probes = !rng.chance_one_in(4);
        let from_s = FAULT_FREE_START_SECS + rng.next_in_range(0, 60);
        let vms_on_first_host = draw_vms_on_first_host(seed);
        let single_fault = match vms_on_first_host {
            Some(_) => SingleFault::random_on_hypervisor(rng, node_count, from_s),
            None => SingleFault::random(rng, node_count, vip_provider, from_s),
        };
        let recovery_timeout_secs = single_fault.full_recovery_timeout_secs() + FINDING_CLOSE_SECS;
        let duration_secs = single_fault.recovery_timer_start_secs() + recovery_timeout_secs;
        let mut events = vec![(7, ScriptEvent::StartDefib)];
        events.extend(
            single_fault.faults.iter().map(|fault| (single_fault.starts_at_s, ScriptEvent::Inject(fault.clone()))),
        );
        let healed =
            single_fault.ends_at_s.into_iter().flat_map(|at| single_fault.faults.iter().map(move |fault| (at, fault)));
        events.extend(healed.map(|(at, fault)| (at, ScriptEvent::Heal(fault.clone()))));
        let events = events.into_iter().map(|(at, event)| (MonotonicTime(at * 1_000), event)).collect();
        SimulationScript {
            seed,
            node_count,
            vip_provider,
            has_liveness_probes,
            mode: OperatingMode::Act,
            reckless: false,
            disallow_every_nth_playbook: None,
            vms_on_first_host,
            talos_only: false,
            second_instance_mode: None,
            single_fault: Some(single_fault),
            recovery_timeout_secs,
            duration_secs,
            events,
        }
    }

    pub(crate) fn build_model(&self) -> ClusterModel {
        let mut model = ClusterModel::healthy(self.node_count, self.vip_provider, self.seed);
        model.has_liveness_probes = self.has_liveness_probes;
        match self.vms_on_first_host {
            Some(vm_count) => model.with_hypervisor(vm_count),
            None => model,
        }
    }

    #[expect(clippy::panic, reason = "an invalid playbook must fail the test")]
    pub(crate) fn settings(&self) -> FleetSettings {
        let texts = if self.reckless { RECKLESS_PLAYBOOKS } else { playbook::BUILTIN_PLAYBOOKS };
        let playbooks = playbook::load_playbooks(texts, None).unwrap_or_else(|problems| panic!("{problems}"));
        let mut settings = world::simulated_fleet_settings(self.node_count, self.mode, playbooks);
        if self.vms_on_first_host.is_some() {
            world::enable_hypervisor_probes(&mut settings);
        }
        if self.talos_only {
            world::restrict_to_talos_probes(&mut settings);
        }
        let stride = self.disallow_every_nth_playbook.unwrap_or(usize::MAX);
        for cluster in settings.clusters.values_mut() {
            let allowed = std::mem::take(&mut cluster.allowed_playbooks).into_iter().enumerate();
            cluster.allowed_playbooks =
                allowed.filter(|(index, _)| index % stride != stride - 1).map(|(_, name)| name).collect();
        }
        settings
    }
}

fn schedule_fault(events: &mut ScriptTimeline, fault: Fault, inject_at_s: u64, heal_at_s: u64) {
    events.push((inject_at_s, ScriptEvent::Inject(fault.clone())));
    events.push((heal_at_s, ScriptEvent::Heal(fault)));
}

/// Adds the event kinds that were introduced later. Each has its own RNG, so that earlier draws stay unchanged. Returns
/// the number of VMs on the first host, if there is a hypervisor.
fn add_extra_events(seed: u64, node_count: u64, at_s: u64, events: &mut ScriptTimeline) -> Option<usize> {
    add_journal_write_crashes(seed, at_s, events);
    add_disconnect_during_kubelet_restart(seed, at_s, events);
    add_faults_that_report_healthy(seed, node_count, events);
    add_unrepairable_fault(seed, node_count, events);
    add_swapped_addresses(seed, node_count, events);
    add_hard_to_detect_fault(seed, node_count, events);
    add_rejected_request_faults(seed, node_count, events);
    let vms_on_first_host = draw_vms_on_first_host(seed);
    if vms_on_first_host.is_some() {
        add_hypervisor_faults(seed, node_count, events);
    }
    vms_on_first_host
}

/// Adds a few random faults that start at `at_s` and heal later. Returns the time for the next event.
fn add_basic_faults(rng: &mut SplitMix64, node_count: u64, mut at_s: u64, events: &mut ScriptTimeline) -> u64 {
    let mut last = None;
    for _ in 0..rng.next_in_range(1, 4) {
        // Faults tend to hit the same node.
        let same_node = last.take().filter(|_| rng.chance_one_in(2));
        let node = same_node.unwrap_or_else(|| format!("cp{}", rng.next_in_range(1, node_count)));
        last = Some(node.clone());
        let Some(&(kind, _)) = rng.choose(&BASIC_FAULTS) else { continue };
        let longest_s = if rng.chance_one_in(2) { 20 } else { 400 };
        let duration_secs = rng.next_in_range(1, longest_s);
        let fault = Fault { kind, node };
        schedule_fault(events, fault, at_s, at_s + duration_secs);
        at_s += rng.next_in_range(0, 200);
    }
    at_s
}

/// Adds disturbances until `at_s`: kills, clock jumps, journal faults and operator commands.
fn add_daemon_and_operator_events(rng: &mut SplitMix64, at_s: u64, events: &mut ScriptTimeline) {
    if rng.chance_one_in(3) {
        let at_next_step_write =
            |timing| CrashPoint::AtJournalWrite(CrashWriteSelector::NextThatStartsRepairStep, timing);
        let crash = [
            at_next_step_write(WriteCrashTiming::BeforeStored),
            at_next_step_write(WriteCrashTiming::StoredUnacknowledged),
            CrashPoint::AfterStepBeforeOutcomeIsStored,
        ];
        let crash = rng.choose(&crash).copied();
        events.extend(crash.map(|crash| (FAULT_FREE_START_SECS, ScriptEvent::CrashDefib(crash))));
    }
    if rng.chance_one_in(4) {
        let at = rng.next_in_range(0, at_s);
        events.push((at, ScriptEvent::KillDefib));
    }
    if rng.chance_one_in(3) {
        let by_ms = i64::try_from(rng.next_in_range(0, 8 * 3_600_000)).unwrap_or(0);
        events.push((
            rng.next_in_range(FAULT_FREE_START_SECS, at_s),
            ScriptEvent::ClockJump(if rng.chance_one_in(2) { by_ms } else { -by_ms }),
        ));
    }
    if rng.chance_one_in(4) {
        let slow = JournalBehavior::Slow(Duration::from_secs(rng.next_in_range(1, 40)));
        let behavior =
            rng.choose(&[slow, JournalBehavior::Rejecting, JournalBehavior::Unresponsive]).copied().unwrap_or_default();
        let from = rng.next_in_range(0, at_s);
        events.push((from, ScriptEvent::Journal(behavior)));
        events.push((from + rng.next_in_range(1, 300), ScriptEvent::Journal(JournalBehavior::Healthy)));
    }
    if rng.chance_one_in(3) {
        let from = rng.next_in_range(FAULT_FREE_START_SECS, at_s);
        let duration = Duration::from_secs(rng.next_in_range(30, 900));
        let pause = OperatorCommandPayload::Pause { cluster: None, reason: "I am at work".to_owned(), duration };
        events.push((from, ScriptEvent::Command(pause)));
        if rng.chance_one_in(2) {
            let resume = OperatorCommandPayload::Resume { cluster: None };
            events.push((from + rng.next_in_range(1, 300), ScriptEvent::Command(resume)));
        }
    }
    if rng.chance_one_in(3) {
        let request = RecoveryRequest {
            cluster: world::SIMULATED_CLUSTER_NAME.to_owned(),
            skip_trigger_wait: rng.chance_one_in(2),
            ignore_limits: rng.chance_one_in(4),
            ..RecoveryRequest::default()
        };
        events.push((
            rng.next_in_range(FAULT_FREE_START_SECS, at_s + 300),
            ScriptEvent::Command(OperatorCommandPayload::Recover(request)),
        ));
    }
}

/// Reverses a jump of defib's clock, so that `clock-skewed` resolves.
fn add_clock_correction(at_s: u64, events: &mut ScriptTimeline) {
    let correction = events.iter().find_map(|(_, event)| match event {
        ScriptEvent::ClockJump(by_ms) => Some((at_s, ScriptEvent::ClockJump(-by_ms))),
        _ => None,
    });
    events.extend(correction);
}

/// One cluster in four runs on a hypervisor, and a third of those have two machines on one host. Uses its own RNG.
fn draw_vms_on_first_host(seed: u64) -> Option<usize> {
    let mut rng = SplitMix64::new(seed ^ 0xa076_1d64_78bd_642f);
    rng.chance_one_in(4).then(|| if rng.chance_one_in(3) { 2 } else { 1 })
}

/// One cluster in six has no etcd credential. Uses its own RNG.
fn draw_talos_only(seed: u64) -> bool {
    SplitMix64::new(seed ^ 0x8ebc_6af0_9c88_c6e3).chance_one_in(6)
}

/// Adds hypervisor faults that last long enough for a playbook to react, sometimes overlapped by an operator or a
/// backup. Uses its own RNG.
fn add_hypervisor_faults(seed: u64, node_count: u64, events: &mut ScriptTimeline) {
    let mut rng = SplitMix64::new(seed ^ 0xe703_7ed1_a0b4_28db);
    let mut at_s = FAULT_FREE_START_SECS + rng.next_in_range(0, 300);
    for _ in 0..rng.next_in_range(1, 3) {
        let node = format!("cp{}", rng.next_in_range(1, node_count));
        let Some(&(kind, _)) = rng.choose(&HYPERVISOR_FAULTS) else { continue };
        let duration_secs = rng.next_in_range(1, 900);
        let mut inject = |kind, from_s: u64, duration_secs: u64| {
            let fault = Fault { kind, node: node.clone() };
            schedule_fault(events, fault, from_s, from_s + duration_secs);
        };
        inject(kind, at_s, duration_secs);
        if rng.chance_one_in(2) {
            let interruptions =
                [FaultKind::VmLockedByBackup, FaultKind::VmStoppedByOperator, FaultKind::HypervisorApiHung];
            let kind = rng.choose(&interruptions).copied().unwrap_or(FaultKind::VmLockedByBackup);
            inject(kind, at_s + rng.next_in_range(0, 400), rng.next_in_range(20, 600));
        }
        at_s += rng.next_in_range(0, 400);
    }
}

/// Adds a fault of a component that still reports healthy, lasting long enough for a playbook to react: kube-vip on all
/// nodes, or one node's kubelet, pods or runtime. One run in six; uses its own RNG.
fn add_faults_that_report_healthy(seed: u64, node_count: u64, events: &mut ScriptTimeline) {
    let mut rng = SplitMix64::new(seed ^ 0x8cb9_2ba7_2f3d_8dd7);
    if !rng.chance_one_in(6) {
        return;
    }
    let at_s = FAULT_FREE_START_SECS + rng.next_in_range(0, 300);
    let until_s = at_s + rng.next_in_range(100, 1_200);
    let target = rng.next_in_range(1, node_count);
    let kinds = [
        FaultKind::HangVipAgent,
        FaultKind::StallKubeletReportingHealthy,
        FaultKind::StaticPodsNotRestarted,
        FaultKind::HangContainerRuntime,
    ];
    let kind = rng.choose(&kinds).copied().unwrap_or(FaultKind::HangVipAgent);
    for number in (1..=node_count).filter(|number| kind == FaultKind::HangVipAgent || *number == target) {
        for kind in std::iter::once(kind).chain(kind.fault_that_exposes_it()) {
            let fault = Fault { kind, node: format!("cp{number}") };
            schedule_fault(events, fault, at_s, until_s);
        }
    }
}

/// Adds a fault that no playbook repairs, lasting long enough for two attempts. One run in six; uses its own RNG.
fn add_unrepairable_fault(seed: u64, node_count: u64, events: &mut ScriptTimeline) {
    let mut rng = SplitMix64::new(seed ^ 0x5851_f42d_4c95_7f2d);
    if !rng.chance_one_in(6) {
        return;
    }
    let Some(&(kind, _)) = rng.choose(&UNREPAIRABLE_FAULTS) else { return };
    let fault = Fault { kind, node: format!("cp{}", rng.next_in_range(1, node_count)) };
    let at_s = FAULT_FREE_START_SECS + rng.next_in_range(0, 300);
    schedule_fault(events, fault, at_s, at_s + rng.next_in_range(100, 1_200));
}

/// Adds a fault that looks healthy from most sides, plus one that a playbook would answer with a restart. One run in
/// eight; uses its own RNG.
fn add_hard_to_detect_fault(seed: u64, node_count: u64, events: &mut ScriptTimeline) {
    let mut rng = SplitMix64::new(seed ^ 0x2b99_2ddf_a232_49d6);
    if !rng.chance_one_in(8) {
        return;
    }
    let Some(&(kind, _)) = rng.choose(&HARD_TO_DETECT_FAULTS) else { return };
    let at_s = FAULT_FREE_START_SECS + rng.next_in_range(0, 300);
    let until_s = at_s + rng.next_in_range(100, 1_200);
    let repairable = rng
        .choose(&[FaultKind::HangApiserver, FaultKind::HangVipAgent, FaultKind::StallKubeletReportingHealthy])
        .copied();
    let repairable_at_s = at_s + rng.next_in_range(0, 300);
    for (kind, from_s) in [(Some(kind), at_s), (repairable, repairable_at_s)] {
        let Some(kind) = kind else { continue };
        let fault = Fault { kind, node: format!("cp{}", rng.next_in_range(1, node_count)) };
        schedule_fault(events, fault, from_s, until_s.max(from_s + 1));
    }
}

/// Swaps the configured addresses of two nodes, and gives one of them a repairable fault. One run in twelve; uses its
/// own RNG.
fn add_swapped_addresses(seed: u64, node_count: u64, events: &mut ScriptTimeline) {
    let mut rng = SplitMix64::new(seed ^ 0x1656_67b1_9e37_79f9);
    if !rng.chance_one_in(12) {
        return;
    }
    let at_s = FAULT_FREE_START_SECS + rng.next_in_range(0, 200);
    let until_s = at_s + rng.next_in_range(60, 900);
    let node = format!("cp{}", rng.next_in_range(1, node_count));
    let repairable = rng.choose(&[FaultKind::StopKubelet, FaultKind::HangApiserver, FaultKind::HangEtcd]).copied();
    for kind in std::iter::once(FaultKind::SwapNodeAddresses).chain(repairable) {
        let fault = Fault { kind, node: node.clone() };
        schedule_fault(events, fault, at_s, until_s);
    }
}

/// One run in eight has a second defib instance. Uses its own RNG.
fn draw_second_instance(seed: u64) -> Option<OperatingMode> {
    let mut rng = SplitMix64::new(seed ^ 0xd1b5_4a32_d192_ed03);
    if !rng.chance_one_in(8) {
        return None;
    }
    rng.choose(&[OperatingMode::Act, OperatingMode::Act, OperatingMode::Observe]).copied()
}

/// Adds crashes at arbitrary journal writes. Uses its own RNG, so that the other draws stay unchanged.
fn add_journal_write_crashes(seed: u64, until_s: u64, events: &mut ScriptTimeline) {
    let mut rng = SplitMix64::new(seed ^ 0x9e37_79b9_7f4a_7c15);
    if !rng.chance_one_in(4) {
        return;
    }
    for _ in 0..rng.next_in_range(1, 4) {
        let timing =
            if rng.chance_one_in(2) { WriteCrashTiming::BeforeStored } else { WriteCrashTiming::StoredUnacknowledged };
        let crash = CrashPoint::AtJournalWrite(CrashWriteSelector::AfterWriteCount(rng.next_in_range(0, 20)), timing);
        events.push((rng.next_in_range(0, until_s + 300), ScriptEvent::CrashDefib(crash)));
    }
}

/// Breaks the connection during a kubelet restart, which Talos then leaves half done. Only if no other crash is
/// scheduled; uses its own RNG.
fn add_disconnect_during_kubelet_restart(seed: u64, until_s: u64, events: &mut ScriptTimeline) {
    let mut rng = SplitMix64::new(seed ^ 0x94d0_49bb_1331_11eb);
    if rng.chance_one_in(3) && !events.iter().any(|(_, event)| matches!(event, ScriptEvent::CrashDefib(_))) {
        events
            .push((rng.next_in_range(0, until_s), ScriptEvent::CrashDefib(CrashPoint::DisconnectDuringServiceRestart)));
    }
}

/// Adds a temporary quorum loss, during which all API servers enter CrashLoopBackOff.
fn add_quorum_loss_crash_loop(rng: &mut SplitMix64, node_count: u64, at_s: u64, events: &mut ScriptTimeline) -> u64 {
    let duration_secs = rng.next_in_range(60, 500);
    let down = node_count / 2 + 1;
    for number in 1..=down {
        let kind = rng.choose(&[FaultKind::HangEtcd, FaultKind::EtcdCannotStart, FaultKind::FreezeKernel]).copied();
        let fault = Fault { kind: kind.unwrap_or(FaultKind::HangEtcd), node: format!("cp{number}") };
        schedule_fault(events, fault, at_s + rng.next_in_range(0, 10), at_s + duration_secs + rng.next_in_range(0, 5));
    }
    for number in 1..=node_count {
        let fault = Fault { kind: FaultKind::ApiserverCannotStart, node: format!("cp{number}") };
        schedule_fault(events, fault, at_s + rng.next_in_range(0, 10), at_s + duration_secs + rng.next_in_range(0, 5));
    }
    at_s + duration_secs + rng.next_in_range(0, 100)
}

/// Adds one of four situations that could mislead defib about a node: the other nodes are unreachable, its probes hang
/// while it recovers, its API server's traffic is dropped, or it is short of memory while no other node serves.
fn add_misleading_faults(rng: &mut SplitMix64, node_count: u64, at_s: u64, events: &mut ScriptTimeline) -> u64 {
    let target = rng.next_in_range(1, node_count);
    let mut inject_on = |number: u64, kind: FaultKind, from_s: u64, to_s: u64| {
        let fault = Fault { kind, node: format!("cp{number}") };
        schedule_fault(events, fault, at_s + from_s, at_s + to_s);
    };
    let duration_secs = rng.next_in_range(100, 400);
    let mut inject = |kind, from_s, to_s| inject_on(target, kind, from_s, to_s);
    match rng.next_in_range(0, 3) {
        0 => {
            inject(FaultKind::OtherNodesUnreachableFromDefib, 0, duration_secs);
            inject(FaultKind::StopKubelet, rng.next_in_range(10, 40), duration_secs);
        }
        1 => {
            inject(FaultKind::HangEtcd, 0, rng.next_in_range(12, 40));
            inject(FaultKind::HangDefibProbes, rng.next_in_range(8, 11), duration_secs);
        }
        2 => inject(FaultKind::BlackholeApiserver, 0, duration_secs),
        _ => {
            inject(FaultKind::LowMemory, rng.next_in_range(10, 60), duration_secs);
            for peer in (1..=node_count).filter(|number| *number != target) {
                inject_on(peer, FaultKind::HangApiserver, 0, duration_secs);
            }
        }
    }
    at_s + duration_secs
}

/// Takes down all machines but one, and makes that one unstable. Of five machines, a second one may survive.
fn add_single_survivor_outage(rng: &mut SplitMix64, node_count: u64, at_s: u64, events: &mut ScriptTimeline) -> u64 {
    const OUTAGE_KINDS: [FaultKind; 4] =
        [FaultKind::ApiserverCannotStart, FaultKind::HangApiserver, FaultKind::StopKubelet, FaultKind::EtcdCannotStart];
    const UNSTABLE_KINDS: [FaultKind; 6] = [
        FaultKind::LowMemory,
        FaultKind::ApiserverOomKillLoop,
        FaultKind::BlackholeApiserver,
        FaultKind::OtherNodesUnreachableFromDefib,
        FaultKind::HangEtcd,
        FaultKind::MachineUpgrade,
    ];
    let duration_secs = rng.next_in_range(60, 500);
    let spared = rng.next_in_range(1, node_count);
    let survivor = rng.next_in_range(1, node_count);
    let mut inject = |rng: &mut SplitMix64, number: u64, kinds: &[FaultKind]| {
        let kind = rng.choose(kinds).copied().unwrap_or(FaultKind::HangApiserver);
        let fault = Fault { kind, node: format!("cp{number}") };
        schedule_fault(events, fault, at_s + rng.next_in_range(0, 30), at_s + duration_secs + rng.next_in_range(0, 5));
    };
    for number in (1..=node_count).filter(|number| *number != survivor && (node_count < 5 || *number != spared)) {
        inject(rng, number, &OUTAGE_KINDS);
    }
    inject(rng, survivor, &UNSTABLE_KINDS);
    if rng.chance_one_in(2) {
        inject(rng, survivor, &[FaultKind::StopKubelet, FaultKind::LowMemory, FaultKind::HangApiserver]);
    }
    at_s + duration_secs + rng.next_in_range(0, 100)
}

/// Adds servers that run but are rejected, on one node or on all, as when certificates that were issued together
/// expire. One run in six; uses its own RNG.
fn add_rejected_request_faults(seed: u64, node_count: u64, events: &mut ScriptTimeline) {
    let mut rng = SplitMix64::new(seed ^ 0x61c8_8646_80b5_83eb);
    if !rng.chance_one_in(6) {
        return;
    }
    let Some(&(kind, _)) = rng.choose(&REJECTED_REQUEST_FAULTS) else { return };
    let at_s = FAULT_FREE_START_SECS + rng.next_in_range(0, 600);
    let until_s = at_s + rng.next_in_range(60, 1_200);
    let target = rng.next_in_range(1, node_count);
    let affected = if rng.chance_one_in(2) { 1..=node_count } else { target..=target };
    for number in affected {
        let fault = Fault { kind, node: format!("cp{number}") };
        schedule_fault(events, fault, at_s, until_s);
    }
}
