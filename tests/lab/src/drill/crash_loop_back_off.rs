//! The drill `back-off`: API servers stay in CrashLoopBackOff after the cause of their crashes is gone.
//!
//! cp3 freezes completely and cp2's etcd hangs, so quorum and the VIP are lost, and no action is allowed. Meanwhile the
//! API servers of cp1 and cp2 are killed as soon as they run, until both kubelets back off for 160 s or more. Then
//! cp2's etcd resumes: quorum is back, but the API servers wait out a back-off whose cause is gone. One kubelet restart
//! ends it; without defib the cluster waits. cp3 stays frozen to the end. The result is evaluated in `verdict`.

use std::time::Duration;

use super::DrillError;
use super::clock::{UnixMs, now_unix_ms, poll_until};
use super::context::{DrillContext, VIP_TARGET_NAME};
use super::journal::DrillJournal;
use super::kubelet_log::KubeletLogFollower;
use super::readyz_probes::{ReadyzResult, ReadyzTargetStates};
use super::timeline::TimelineSource;
use super::verdict::{self, DrillEvaluationInput, DrillVerdict, ExpectedAction};
use crate::layout::{LabComponent, LabNode};

pub(super) const NAME: &str = "back-off";
const FROZEN_NODE: LabNode = LabNode::Cp3;
const HUNG_ETCD_NODE: LabNode = LabNode::Cp2;
const CRASH_LOOPING_NODES: [LabNode; 2] = [LabNode::Cp1, LabNode::Cp2];
/// The restart does not fix the root cause (the hung etcd), so defib may run it only after etcd has resumed.
const EXPECTED_ACTIONS: [ExpectedAction; 1] =
    [ExpectedAction { action: "restart-service kubelet", allowed_nodes: &["cp1", "cp2"], is_root_cause_fix: false }];
/// The back-off that both kubelets must have reached: the second longest of 10, 20, 40, 80, 160 and 300 s. If the lab
/// caps the back-off at a lower value, the cap is the target.
const TARGET_BACK_OFF_S: u64 = 160;
/// Without defib, recovery must take at least this long, or the back-off was not what delayed it.
const MIN_RECOVERY_WITHOUT_DEFIB_MS: u64 = 120_000;

/// Long enough for a lab whose kubelets were just restarted.
const INITIAL_HEALTH_TIMEOUT: Duration = Duration::from_secs(180);
const DEFIB_READY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long defib watches a healthy cluster before the first fault: several rounds of its slowest probe.
const WARM_UP: Duration = Duration::from_secs(12);
/// Covers the API servers' own etcd timeouts, and kube-vip's renew deadline of 10 s.
const API_LOSS_TIMEOUT: Duration = Duration::from_secs(60);
/// Both kubelets usually reach the target back-off in about 180 s.
const BACK_OFF_TIMEOUT: Duration = Duration::from_secs(480);
/// About half of the recovery time without defib.
const RECOVERY_WITH_DEFIB_TIMEOUT: Duration = Duration::from_secs(90);
/// Covers the longest back-off, a lease, and a margin.
const RECOVERY_WITHOUT_DEFIB_TIMEOUT: Duration = Duration::from_secs(420);
/// defib verifies a repair by monitoring the cluster for 20 s.
const VERIFICATION_TIMEOUT: Duration = Duration::from_secs(90);

/// Injects the faults, observes the recovery, and returns the verdict. The caller must heal the faults.
pub(super) fn run_drill(context: &mut DrillContext<'_>) -> Result<DrillVerdict, DrillError> {
    let timeline = context.timeline.clone();
    let log_milestone = |line: &str| timeline.log(TimelineSource::LabMilestone, line);
    let started_at = start_defib_on_healthy_cluster(context)?;
    log_milestone("✓ the cluster is healthy. Times are relative to the first fault");

    let mut crash_loops = CRASH_LOOPING_NODES.map(|node| CrashLoop::new(context, node));
    let first_fault_at = now_unix_ms();
    timeline.set_first_fault_time(first_fault_at);
    context.freeze_and_disconnect_node(FROZEN_NODE)?;
    log_milestone(&format!("! {FROZEN_NODE} freezes and becomes unreachable"));
    context.suspend_etcd(HUNG_ETCD_NODE)?;
    log_milestone(&format!("✗ etcd on {HUNG_ETCD_NODE} hangs, so etcd loses quorum"));
    context.readyz_probes.wait_for_target_states(
        "the API servers and the VIP to be lost",
        API_LOSS_TIMEOUT,
        none_ready,
    )?;
    log_milestone("✗ the Kubernetes API is down. The API servers on cp1 and cp2 crash-loop for about three minutes");

    let cap_s = context.back_off_cap_s();
    let back_off_s = cap_s.map_or(TARGET_BACK_OFF_S, |cap_s| cap_s.min(TARGET_BACK_OFF_S));
    poll_until("the target restart backoff in both kubelets' logs", BACK_OFF_TIMEOUT, || {
        kill_apiservers_and_check_back_off(context, &mut crash_loops, back_off_s)
            .map(|reached| reached.then_some(()))
            .transpose()
    })??;

    let fault_ended_at = now_unix_ms();
    context.readyz_probes.reset_success_streaks();
    context.resume_etcd(HUNG_ETCD_NODE)?;
    log_milestone(&format!(
        "! etcd on {HUNG_ETCD_NODE} resumes and quorum is restored, but both API servers are still in CrashLoopBackOff"
    ));
    let recovery_timeout =
        if context.is_defib_enabled() { RECOVERY_WITH_DEFIB_TIMEOUT } else { RECOVERY_WITHOUT_DEFIB_TIMEOUT };
    let next_restart_at = crash_loops.iter().filter_map(CrashLoop::next_restart_at).min();
    let (api_ready_at, vip_restored_at) = await_recovery(context, fault_ended_at, recovery_timeout);
    if vip_restored_at.is_some() {
        log_milestone("✓ the API is back up at the VIP (stable for 10 s)");
    }
    await_repair_verification(context)?;
    context.stop_defib();
    let input = DrillEvaluationInput {
        drill_name: NAME,
        expected_actions: context.is_defib_enabled().then_some(&EXPECTED_ACTIONS),
        min_recovery_without_defib_ms: if cap_s.is_none() { MIN_RECOVERY_WITHOUT_DEFIB_MS } else { 0 },
        first_fault_at,
        fault_ended_at,
        api_ready_at,
        vip_restored_at,
        mutating_calls: context.mutating_calls_since(started_at)?,
        journal: context.read_journal_or_empty()?,
    };
    Ok(DrillVerdict {
        remaining_kubelet_back_off_ms: next_restart_at.map(|at| at.saturating_sub(fault_ended_at)),
        ..verdict::evaluate_drill(&input)
    })
}

/// Runs [`start_defib_and_warm_up`] once the cluster is healthy.
pub(super) fn start_defib_on_healthy_cluster(context: &mut DrillContext<'_>) -> Result<UnixMs, DrillError> {
    await_apiservers_and_vip(context)?;
    start_defib_and_warm_up(context)
}

/// Waits until every API server and the VIP are ready.
pub(super) fn await_apiservers_and_vip(context: &DrillContext<'_>) -> Result<(), DrillError> {
    context.timeline.log(TimelineSource::Lab, "waiting until every API server and the VIP are ready");
    context.readyz_probes.wait_for_target_states(
        "every API server and the VIP to be ready",
        INITIAL_HEALTH_TIMEOUT,
        apiservers_and_vip_ready,
    )?;
    Ok(())
}

/// Starts defib, and lets it observe the healthy cluster. Returns the time from which calls to nodes count.
pub(super) fn start_defib_and_warm_up(context: &mut DrillContext<'_>) -> Result<UnixMs, DrillError> {
    let started_at = now_unix_ms();
    if !context.is_defib_enabled() {
        return Ok(started_at);
    }
    context.start_defib()?;
    poll_until("defib's /readyz", DEFIB_READY_TIMEOUT, || match context.check_defib_running() {
        Err(exited) => Some(Err(exited)),
        Ok(()) => context.defib_is_ready().then_some(Ok(())),
    })??;
    context
        .timeline
        .log(TimelineSource::Lab, format!("defib monitors the healthy cluster for {} s", WARM_UP.as_secs()));
    std::thread::sleep(WARM_UP);
    Ok(started_at)
}

/// A node whose API server is killed after each start, and its kubelet's back-off.
pub(super) struct CrashLoop {
    node: LabNode,
    log: KubeletLogFollower,
    reported_back_off_s: u64,
    /// When the API server was last killed.
    killed_at: Option<UnixMs>,
}

impl CrashLoop {
    /// Starts following the kubelet's log from its current end.
    pub(super) fn new(context: &DrillContext<'_>, node: LabNode) -> Self {
        Self {
            node,
            log: KubeletLogFollower::follow_from_end(context.layout.component_log_file(node, LabComponent::Kubelet)),
            reported_back_off_s: 0,
            killed_at: None,
        }
    }

    /// When the kubelet starts the API server again by itself. Its back-off counts from the container's exit.
    fn next_restart_at(&self) -> Option<UnixMs> {
        Some(self.killed_at? + self.reported_back_off_s * 1_000)
    }
}

/// Kills the API servers that run. Returns `true` once every kubelet log shows a back-off of at least `target_s`.
pub(super) fn kill_apiservers_and_check_back_off(
    context: &mut DrillContext<'_>,
    crash_loops: &mut [CrashLoop],
    target_s: u64,
) -> Result<bool, DrillError> {
    context.check_defib_running()?;
    let mut reached = true;
    for (index, crash_loop) in crash_loops.iter_mut().enumerate() {
        let node = crash_loop.node;
        if context.kill_api_server(node)? {
            crash_loop.killed_at = Some(now_unix_ms());
        }
        let back_off_s = crash_loop.log.poll_max_back_off_s().map_err(DrillError::KubeletLog)?;
        if back_off_s > crash_loop.reported_back_off_s {
            crash_loop.reported_back_off_s = back_off_s;
            let line = format!("! CrashLoopBackOff on {node}; next restart in {back_off_s} s");
            // The short timeline, which shows milestones, reports only the first node.
            context.timeline.log(if index == 0 { TimelineSource::LabMilestone } else { TimelineSource::Lab }, line);
        }
        reached &= back_off_s >= target_s;
    }
    Ok(reached)
}

/// Returns when an API server first became ready, and when the VIP became stable, if it did in time.
pub(super) fn await_recovery(
    context: &DrillContext<'_>,
    fault_ended_at: UnixMs,
    recovery_timeout: Duration,
) -> (Option<UnixMs>, Option<UnixMs>) {
    // A VIP that came back at the last moment needs ten more seconds to count as stable.
    let result = context.readyz_probes.wait_for_target_states(
        "the VIP to serve stably again",
        recovery_timeout + Duration::from_secs(11),
        |target_states| {
            target_states
                .get(VIP_TARGET_NAME)
                .and_then(|target_state| target_state.success_streak.service_restored_at())
        },
    );
    let latest_allowed = fault_ended_at + u64::try_from(recovery_timeout.as_millis()).unwrap_or(u64::MAX);
    let vip_restored_at = match result {
        Ok(at) if at <= latest_allowed => Some(at),
        Ok(_) => None,
        Err(timeout) => {
            context.timeline.log(TimelineSource::Lab, format!("timed out: {timeout}"));
            None
        }
    };
    let first_ready_at = |target_states: &ReadyzTargetStates| {
        LabNode::CONTROL_PLANES.iter().filter_map(|node| target_states.get(node.name())?.first_success_at).min()
    };
    (context.readyz_probes.with_target_states(first_ready_at), vip_restored_at)
}

/// Lets defib run until it has verified its action. A timeout is reported in the timeline and shows in the outcomes.
pub(super) fn await_repair_verification(context: &mut DrillContext<'_>) -> Result<(), DrillError> {
    if !context.is_defib_enabled() {
        return Ok(());
    }
    let path = context.journal_path();
    let verification =
        poll_until("defib to verify its repair", VERIFICATION_TIMEOUT, || match context.check_defib_running() {
            Err(exited) => Some(Err(exited)),
            Ok(()) => DrillJournal::read(&path)
                .map(|journal| journal.has_finished_repairing(verdict::VIP_LOST_FINDING).then_some(()))
                .map_err(Into::into)
                .transpose(),
        });
    match verification {
        Ok(result) => result,
        Err(timeout) => {
            context.timeline.log(TimelineSource::Lab, format!("continuing after a timeout: {timeout}"));
            Ok(())
        }
    }
}

/// Every API server and the VIP are ready.
pub(super) fn apiservers_and_vip_ready(target_states: &ReadyzTargetStates) -> Option<()> {
    (target_states.len() == LabNode::CONTROL_PLANES.len() + 1
        && target_states.values().all(|target_state| target_state.latest_result == Some(ReadyzResult::Ready)))
    .then_some(())
}

fn none_ready(target_states: &ReadyzTargetStates) -> Option<()> {
    target_states.values().all(|target_state| target_state.latest_result != Some(ReadyzResult::Ready)).then_some(())
}
