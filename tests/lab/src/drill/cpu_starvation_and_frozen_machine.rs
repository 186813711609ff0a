//! The drill `incident-a`: the outage of 2026-02, from its cause to the recovery of the last machine.
//!
//! Noisy neighbours on the nodes' hypervisor host take all the CPU time they can get. etcd loses its quorum and the VIP
//! is lost; then cp3 freezes, and the API servers of cp1 and cp2 crash-loop until their kubelets are in a long
//! back-off. defib names the cause but is not allowed to repair it, as when an operator first learns of the problem.
//! Then the operator follows defib's advice: allows it to raise the CPU share of the nodes that still run, and limits
//! the neighbours. The cause is gone, but the API servers wait out their back-off unless a kubelet is restarted, and
//! the frozen machine stays frozen unless it is reset. Without defib, neither happens.
//!
//! Does not cover a larger share that is allowed from the start, which prevents all of this (`host_starved`), or
//! neighbours that keep running. On this single-CPU host, an API server that starts next to them takes 12 to 15 s even
//! with the larger share, compared with 4 s without them.

use std::time::Duration;

use super::DrillError;
use super::clock::{UnixMs, now_ms, poll_until};
use super::context::{DrillContext, VIP_TARGET_NAME};
use super::crash_loop_back_off::{CrashLoop, advance_crash_loops, await_recovery, await_repair_verification};
use super::host_starvation_common::{
    self, DrillInitialState, PRIORITISE_PLAYBOOK_AND_ACTION, RESET_PLAYBOOK_AND_ACTION, VmStatesById,
};
use super::journal::{DrillJournal, DrillRecord};
use super::readyz_probes::{ReadyzResult, ReadyzTargetStates};
use super::timeline::TimelineSource;
use super::verdict::{DrillEvaluationInput, DrillVerdict, ExpectedAction, MutatingCall};
use crate::layout::LabNode;

pub(super) const NAME: &str = "incident-a";
const FROZEN_NODE: LabNode = LabNode::Cp3;
const CRASH_LOOPING_NODES: [LabNode; 2] = [LabNode::Cp1, LabNode::Cp2];
/// What defib should do. The frozen machine gets no larger share, because it is not waiting for a CPU.
const EXPECTED_ACTIONS: [ExpectedAction; 4] = [
    ExpectedAction { action: PRIORITISE_PLAYBOOK_AND_ACTION.1, allowed_nodes: &["cp1"], ends_fault: true },
    ExpectedAction { action: PRIORITISE_PLAYBOOK_AND_ACTION.1, allowed_nodes: &["cp2"], ends_fault: true },
    ExpectedAction { action: "restart-service kubelet", allowed_nodes: &["cp1", "cp2"], ends_fault: false },
    ExpectedAction { action: RESET_PLAYBOOK_AND_ACTION.1, allowed_nodes: &["cp3"], ends_fault: false },
];
/// The back-off that both kubelets must have reached: the first step of which 45 s remain when the contention ends.
/// With less remaining, defib restarts no kubelet.
const MIN_BACK_OFF_S: u64 = 80;
/// Without defib, recovery must take at least this long, or the back-off was not what delayed it. One kubelet has
/// already waited for a while when the other begins.
const MIN_RECOVERY_WITHOUT_DEFIB_MS: u64 = 20_000;

/// If the VIP is not back yet, operators must be routed to a ready API server within this time.
const API_FALLBACK_TIMEOUT_MS: u64 = 2_000;

/// The timeout for the starvation to take down the VIP.
const VIP_LOSS_TIMEOUT: Duration = Duration::from_secs(120);
/// How long one machine is starved before it freezes.
const FREEZE_DELAY: Duration = Duration::from_secs(30);
/// The timeout for both back-offs to be long enough: a starved machine starts containers slowly.
const BACK_OFF_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout for defib to raise the shares, once it is allowed to.
const CPU_SHARE_RAISE_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for the VIP to serve again, with defib.
const RECOVERY_WITH_DEFIB_TIMEOUT: Duration = Duration::from_secs(90);
/// The timeout for the VIP to serve again, without defib.
const RECOVERY_WITHOUT_DEFIB_TIMEOUT: Duration = Duration::from_secs(240);
/// The timeout for the frozen machine to be reset: it must have been unresponsive for three minutes, the reset is
/// announced a minute ahead, and no node may have booted within five minutes.
const RESET_TIMEOUT: Duration = Duration::from_secs(420);
/// The timeout for its API server to be ready after the reset.
const READY_AFTER_RESET_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs and evaluates the drill. The caller must remove the faults.
pub(super) fn run_drill(context: &mut DrillContext<'_>) -> Result<DrillVerdict, DrillError> {
    let DrillInitialState { started_at: start, initial_vm_states: before, first_fault_at: first_fault } =
        host_starvation_common::start_defib_with_playbook(context, RESET_PLAYBOOK_AND_ACTION.0)?;
    starve(context)?;
    let timeout = if context.is_defib_enabled() { RECOVERY_WITH_DEFIB_TIMEOUT } else { RECOVERY_WITHOUT_DEFIB_TIMEOUT };
    let mut calls = Vec::new();
    if context.is_defib_enabled() {
        let prioritised_at = allow_prioritisation(context)?;
        calls = host_starvation_common::vm_actions_between(&before, &context.vm_states()?, prioritised_at);
    }
    let relieved_at = host_starvation_common::stop_noisy_neighbours(context)?;
    context.readyz_probes.reset_success_streaks();
    let (api_ready, restored_at) = await_recovery(context, relieved_at, timeout);
    let member_ready_at =
        if context.is_defib_enabled() { await_frozen_node_recovery(context, &mut calls)? } else { None };
    await_repair_verification(context)?;
    context.stop_defib();
    calls.extend(context.mutating_calls_since(start)?);
    calls.sort_by_key(|call| call.at);
    let evidence = DrillEvaluationInput {
        drill_name: NAME,
        expected_actions: context.is_defib_enabled().then_some(&EXPECTED_ACTIONS),
        min_recovery_without_defib_ms: MIN_RECOVERY_WITHOUT_DEFIB_MS,
        first_fault_at: first_fault,
        fault_ended_at: relieved_at,
        api_ready_at: api_ready,
        vip_restored_at: restored_at,
        mutating_calls: calls,
        journal: if context.is_defib_enabled() {
            DrillJournal::read(&context.journal_path())?
        } else {
            DrillJournal::default()
        },
    };
    Ok(evaluate(&evidence, member_ready_at))
}

/// Runs the neighbours until nothing serves, one machine is frozen, and the other API servers are in back-off.
fn starve(context: &mut DrillContext<'_>) -> Result<(), DrillError> {
    let mut victims = CRASH_LOOPING_NODES.map(|node| CrashLoop::new(context, node));
    host_starvation_common::start_noisy_neighbours(context)?;
    let vip_lost =
        |tracks: &ReadyzTargetStates| tracks.get(VIP_TARGET_NAME)?.success_streak.started_at().is_none().then_some(());
    context.readyz_probes.wait_for_target_states("the VIP to be lost", VIP_LOSS_TIMEOUT, vip_lost)?;
    context.timeline.log(TimelineSource::Lab, "the VIP is lost; from here on the API servers of cp1 and cp2 die young");
    let check_back_off = |context: &mut DrillContext<'_>, victims: &mut [CrashLoop]| {
        advance_crash_loops(context, victims, MIN_BACK_OFF_S).map(|reached| reached.then_some(())).transpose()
    };
    // A timeout is expected here: the back-offs are not long enough yet.
    if let Ok(result) = poll_until("a machine to freeze", FREEZE_DELAY, || check_back_off(context, &mut victims)) {
        result?;
    }
    context.suspend_node_processes(FROZEN_NODE)?;
    context.timeline.log(
        TimelineSource::Lab,
        format!("{FROZEN_NODE} freezes: its kernel takes connections, and no process answers"),
    );
    poll_until("long back-offs in both kubelets' logs", BACK_OFF_TIMEOUT, || check_back_off(context, &mut victims))?
}

/// Allows defib to raise the shares while the neighbours keep running, as an operator would. Returns when the running
/// nodes had received theirs.
fn allow_prioritisation(context: &mut DrillContext<'_>) -> Result<UnixMs, DrillError> {
    context.timeline.log(
        TimelineSource::Lab,
        format!("an operator has read defib's advice, and allows {}", PRIORITISE_PLAYBOOK_AND_ACTION.0),
    );
    context.allow_hypervisor_playbooks(&[PRIORITISE_PLAYBOOK_AND_ACTION.0, RESET_PLAYBOOK_AND_ACTION.0])?;
    context.reload_defib();
    host_starvation_common::await_raised_cpu_share(context, &CRASH_LOOPING_NODES, CPU_SHARE_RAISE_TIMEOUT)
}

/// Waits until the frozen machine is reset, and appends the actions to `calls`. Returns the time at which its API
/// server was ready again, if it was.
fn await_frozen_node_recovery(
    context: &mut DrillContext<'_>,
    calls: &mut Vec<MutatingCall>,
) -> Result<Option<UnixMs>, DrillError> {
    let before = context.vm_states()?;
    let booted =
        |guests: VmStatesById| guests[&FROZEN_NODE.vm_id()].boot_count > before[&FROZEN_NODE.vm_id()].boot_count;
    let reset =
        poll_until("defib to reset the frozen machine", RESET_TIMEOUT, || match context.check_defib_running() {
            Err(error) => Some(Err(error)),
            Ok(()) => context.vm_states().map(|guests| booted(guests).then(now_ms)).transpose(),
        });
    let at = match reset {
        Ok(at) => at?,
        Err(timeout) => {
            context.timeline.log(TimelineSource::Lab, format!("gives up: {timeout}"));
            return Ok(None);
        }
    };
    context.timeline.log(TimelineSource::Lab, format!("{FROZEN_NODE} is reset, and boots"));
    calls.extend(host_starvation_common::vm_actions_between(&before, &context.vm_states()?, at));
    let ready = |tracks: &ReadyzTargetStates| {
        let track = tracks.get(FROZEN_NODE.name())?;
        track.first_success_at.filter(|_| track.latest_result == Some(ReadyzResult::Ready))
    };
    Ok(context
        .readyz_probes
        .wait_for_target_states("the API server of the machine that was frozen", READY_AFTER_RESET_TIMEOUT, ready)
        .ok())
}

/// Adds this drill's own checks: defib reported the action that it was not allowed to take, operators had a route
/// around the VIP, and the frozen machine is back.
fn evaluate(evidence: &DrillEvaluationInput, member_ready_at: Option<UnixMs>) -> DrillVerdict {
    let mut verdict = host_starvation_common::evaluate_starvation_drill(evidence);
    if evidence.expected_actions.is_none() {
        return verdict;
    }
    let advised = |(at, record): &(UnixMs, DrillRecord)| {
        let DrillRecord::Blocker(blocker) = record else { return false };
        *at < evidence.fault_ended_at
            && blocker.playbook.as_deref() == Some(PRIORITISE_PLAYBOOK_AND_ACTION.0)
            && blocker.failed_check == "authority"
    };
    if !evidence.journal.records.iter().any(advised) {
        verdict.violations.push(format!("defib did not say that {} was not allowed", PRIORITISE_PLAYBOOK_AND_ACTION.0));
    }
    let direct = |(at, record): &(UnixMs, DrillRecord)| {
        *at >= evidence.fault_ended_at
            && matches!(record, DrillRecord::ApiFallbackRoute(route) if route.is_direct_to_node)
    };
    let without_vip = evidence.vip_restored_at.zip(evidence.api_ready_at).map(|(vip, api)| vip.saturating_sub(api));
    if without_vip.is_some_and(|ms| ms > API_FALLBACK_TIMEOUT_MS) && !evidence.journal.records.iter().any(direct) {
        verdict.violations.push("defib did not route past the VIP though an API server was ready".to_owned());
    }
    if member_ready_at.is_none() {
        verdict.violations.push(format!("{FROZEN_NODE} does not serve again"));
    }
    verdict.has_passed &= verdict.violations.is_empty();
    verdict
}

#[cfg(test)]
mod tests {
    use super::super::journal::{DrillBlocker, DrillIncident, DrillJournaledAction, RaisedOrCleared};
    use super::*;

    /// Starved at 1 s, relieved at 100 s, restarted at 102 s, reset at 280 s.
    fn passing_evidence() -> DrillEvaluationInput {
        let actions = [
            (95_000, "cp1", PRIORITISE_PLAYBOOK_AND_ACTION.1),
            (100_000, "cp2", PRIORITISE_PLAYBOOK_AND_ACTION.1),
            (102_000, "cp2", "restart-service kubelet"),
            (280_000, "cp3", RESET_PLAYBOOK_AND_ACTION.1),
        ];
        let intent = |(at, node, action): (UnixMs, &str, &str)| DrillJournaledAction {
            action: action.into(),
            node: node.into(),
            reserved_at: at - 100,
            outcome: Some("done".into()),
        };
        let blocker = DrillBlocker {
            playbook: Some(PRIORITISE_PLAYBOOK_AND_ACTION.0.into()),
            node: Some("cp1".into()),
            failed_check: "authority".into(),
            reason: String::new(),
            change: RaisedOrCleared::Raised,
        };
        let incident = DrillIncident {
            incident_id: "I-1".into(),
            root_cause: Some("host-starved".into()),
            ..DrillIncident::default()
        };
        DrillEvaluationInput {
            drill_name: NAME,
            expected_actions: Some(&EXPECTED_ACTIONS),
            min_recovery_without_defib_ms: MIN_RECOVERY_WITHOUT_DEFIB_MS,
            first_fault_at: 1_000,
            fault_ended_at: 100_000,
            api_ready_at: Some(107_000),
            vip_restored_at: Some(108_000),
            mutating_calls: actions.map(|(at, node, action)| MutatingCall::on_hypervisor(at, node, action)).into(),
            journal: DrillJournal {
                step_intents: actions.map(intent).into(),
                records: vec![(20_000, DrillRecord::Incident(incident)), (25_000, DrillRecord::Blocker(blocker))],
            },
        }
    }

    #[test]
    fn each_action_is_expected_on_its_own_node_and_the_frozen_machine_returns() {
        let good = evaluate(&passing_evidence(), Some(310_000));
        assert!(good.has_passed, "{:?}", good.violations);
        assert_eq!(
            (good.time_to_action_ms, good.time_to_api_ready_ms, good.actions.len()),
            (Some(2_000), Some(7_000), 4)
        );
        assert_eq!(evaluate(&passing_evidence(), None).violations, ["cp3 does not serve again"]);

        for (index, node) in [(0, "cp3"), (2, "cp3"), (3, "cp1")] {
            let mut wrong = passing_evidence();
            wrong.mutating_calls[index].node = node.into();
            wrong.journal.step_intents[index].node = node.into();
            assert!(!evaluate(&wrong, Some(310_000)).has_passed, "{index} on {node}");
        }
        for index in 0..4 {
            let mut incomplete = passing_evidence();
            incomplete.mutating_calls.remove(index);
            incomplete.journal.step_intents.remove(index);
            assert!(!evaluate(&incomplete, Some(310_000)).has_passed, "without {index}");
        }
        let late_vip = DrillEvaluationInput { vip_restored_at: Some(109_001), ..passing_evidence() };
        assert_eq!(evaluate(&late_vip, Some(310_000)).violations.len(), 1, "nobody was sent past the VIP");
        let mut no_blocker = passing_evidence();
        no_blocker.journal.records.truncate(1);
        assert_eq!(evaluate(&no_blocker, Some(310_000)).violations.len(), 2, "neither advice nor any hold");
    }

    #[test]
    fn without_defib_recovery_is_slow_and_no_action_runs() {
        let unassisted = DrillEvaluationInput {
            expected_actions: None,
            mutating_calls: Vec::new(),
            journal: DrillJournal::default(),
            ..passing_evidence()
        };
        assert_eq!(evaluate(&unassisted, None).violations.len(), 1, "7 s prove nothing");
        assert!(
            evaluate(
                &DrillEvaluationInput { api_ready_at: Some(160_000), vip_restored_at: Some(161_000), ..unassisted },
                None
            )
            .has_passed
        );
    }
}
