//! The drill `incident-a`: the outage of 2026-02, from its cause to the recovery of the last machine.
//!
//! Noisy neighbors on the nodes' hypervisor host take all the CPU time they can get. etcd loses its quorum and the VIP
//! is lost; then cp3 freezes, and the API servers of cp1 and cp2 crash-loop until their kubelets are in a long
//! back-off. defib names the cause but is not allowed to repair it, as when an operator first learns of the problem.
//! Then the operator follows defib's advice: allows it to raise the CPU share of the nodes that still run, and limits
//! the neighbors. The cause is gone, but the API servers wait out their back-off unless a kubelet is restarted, and
//! the frozen machine stays frozen unless it is reset. Without defib, neither happens.
//!
//! Does not cover a larger share that is allowed from the start, which prevents all of this (`host_starved`), or
//! neighbors that keep running. On this single-CPU host, an API server that starts next to them takes 12 to 15 s even
//! with the larger share, compared with 4 s without them.

use std::time::Duration;

use super::DrillError;
use super::clock::{UnixMs, now_unix_ms, poll_until};
use super::context::DrillContext;
use super::crash_loop_back_off::{
    CrashLoop, await_recovery, await_repair_verification, kill_apiservers_and_check_back_off,
};
use super::host_starvation_common::{
    self, CPU_PRIORITY_ACTION, CPU_PRIORITY_PLAYBOOK, DrillInitialState, VM_RESET_ACTION, VM_RESET_PLAYBOOK,
    VmStatesById,
};
use super::journal::DrillJournalRecord;
use super::readyz_probes::{ReadyzResult, ReadyzTargetStates};
use super::timeline::TimelineSource;
use super::verdict::{DrillEvaluationInput, DrillVerdict, ExpectedAction, MutatingCall};
use crate::layout::LabNode;

pub(super) const NAME: &str = "incident-a";
const FROZEN_NODE: LabNode = LabNode::Cp3;
const CRASH_LOOPING_NODES: [LabNode; 2] = [LabNode::Cp1, LabNode::Cp2];
/// What defib should do. The frozen machine gets no larger share, because it is not waiting for a CPU.
const EXPECTED_ACTIONS: [ExpectedAction; 4] = [
    ExpectedAction { action: CPU_PRIORITY_ACTION, allowed_nodes: &["cp1"], is_root_cause_fix: true },
    ExpectedAction { action: CPU_PRIORITY_ACTION, allowed_nodes: &["cp2"], is_root_cause_fix: true },
    ExpectedAction { action: "restart-service kubelet", allowed_nodes: &["cp1", "cp2"], is_root_cause_fix: false },
    ExpectedAction { action: VM_RESET_ACTION, allowed_nodes: &["cp3"], is_root_cause_fix: false },
];
/// The back-off that both kubelets must reach. defib restarts a kubelet only if at least 45 s of back-off remain, and
/// this is the shortest back-off that leaves that much when the contention ends.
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
/// The timeout for both back-offs to be long enough: a starved machine starts containers slowly. On a
/// 2 GHz core, the required crashes can take over five minutes.
const BACK_OFF_TIMEOUT: Duration = Duration::from_secs(600);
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
    let DrillInitialState { started_at, initial_vm_states, first_fault_at } =
        host_starvation_common::start_defib_with_playbook(context, VM_RESET_PLAYBOOK)?;
    starve_until_back_off(context)?;
    let timeout = if context.is_defib_enabled() { RECOVERY_WITH_DEFIB_TIMEOUT } else { RECOVERY_WITHOUT_DEFIB_TIMEOUT };
    let mut mutating_calls = Vec::new();
    if context.is_defib_enabled() {
        let cpu_share_raised_at = allow_cpu_priority_playbook(context)?;
        mutating_calls = host_starvation_common::infer_actions_from_vm_states(
            &initial_vm_states,
            &context.vm_states()?,
            cpu_share_raised_at,
        );
    }
    let fault_ended_at = host_starvation_common::stop_noisy_neighbors(context)?;
    context.readyz_probes.reset_success_streaks();
    let (api_ready_at, vip_restored_at) = await_recovery(context, fault_ended_at, timeout);
    let frozen_node_ready_at =
        if context.is_defib_enabled() { await_frozen_node_recovery(context, &mut mutating_calls)? } else { None };
    await_repair_verification(context)?;
    context.stop_defib();
    mutating_calls.extend(context.mutating_calls_since(started_at)?);
    mutating_calls.sort_by_key(|call| call.at);
    let input = DrillEvaluationInput {
        drill_name: NAME,
        expected_actions: context.is_defib_enabled().then_some(&EXPECTED_ACTIONS),
        min_recovery_without_defib_ms: MIN_RECOVERY_WITHOUT_DEFIB_MS,
        first_fault_at,
        fault_ended_at,
        api_ready_at,
        vip_restored_at,
        mutating_calls,
        journal: context.read_journal_or_empty()?,
    };
    Ok(evaluate(&input, frozen_node_ready_at))
}

/// Runs the neighbors until nothing serves, one machine is frozen, and the other API servers are in back-off.
fn starve_until_back_off(context: &mut DrillContext<'_>) -> Result<(), DrillError> {
    let mut crash_loops = CRASH_LOOPING_NODES.map(|node| CrashLoop::new(context, node));
    host_starvation_common::start_noisy_neighbors(context)?;
    host_starvation_common::await_vip_loss(context, VIP_LOSS_TIMEOUT)?;
    context.timeline.log(TimelineSource::Lab, "the VIP is lost; the API servers on cp1 and cp2 now crash at startup");
    let check_back_off = |context: &mut DrillContext<'_>, crash_loops: &mut [CrashLoop]| {
        kill_apiservers_and_check_back_off(context, crash_loops, MIN_BACK_OFF_S)
            .map(|reached| reached.then_some(()))
            .transpose()
    };
    // A timeout is expected here: the back-offs are not long enough yet.
    if let Ok(result) = poll_until("a machine to freeze", FREEZE_DELAY, || check_back_off(context, &mut crash_loops)) {
        result?;
    }
    context.suspend_node_processes(FROZEN_NODE)?;
    context.timeline.log(
        TimelineSource::Lab,
        format!("{FROZEN_NODE} freezes: its kernel accepts connections, but no process responds"),
    );
    poll_until("long back-offs in both kubelets' logs", BACK_OFF_TIMEOUT, || check_back_off(context, &mut crash_loops))?
}

/// Allows defib to raise the shares while the neighbors keep running, as an operator would. Returns the time at
/// which the running nodes had their larger shares.
fn allow_cpu_priority_playbook(context: &mut DrillContext<'_>) -> Result<UnixMs, DrillError> {
    context
        .timeline
        .log(TimelineSource::Lab, format!("an operator has read defib's advice, and allows {CPU_PRIORITY_PLAYBOOK}"));
    context.allow_hypervisor_playbooks(&[CPU_PRIORITY_PLAYBOOK, VM_RESET_PLAYBOOK])?;
    context.reload_defib();
    host_starvation_common::await_raised_cpu_share(context, &CRASH_LOOPING_NODES, CPU_SHARE_RAISE_TIMEOUT)
}

/// Waits until the frozen machine is reset, and records the hypervisor actions. Returns the time at which its API
/// server was ready again, if it was.
fn await_frozen_node_recovery(
    context: &mut DrillContext<'_>,
    mutating_calls: &mut Vec<MutatingCall>,
) -> Result<Option<UnixMs>, DrillError> {
    let before = context.vm_states()?;
    let booted =
        |guests: VmStatesById| guests[&FROZEN_NODE.vm_id()].boot_count > before[&FROZEN_NODE.vm_id()].boot_count;
    let reset =
        poll_until("defib to reset the frozen machine", RESET_TIMEOUT, || match context.check_defib_running() {
            Err(error) => Some(Err(error)),
            Ok(()) => context.vm_states().map(|guests| booted(guests).then(now_unix_ms)).transpose(),
        });
    let at = match reset {
        Ok(at) => at?,
        Err(timeout) => {
            context.timeline.log(TimelineSource::Lab, format!("timed out: {timeout}"));
            return Ok(None);
        }
    };
    context.timeline.log(TimelineSource::Lab, format!("{FROZEN_NODE} was reset and is booting"));
    mutating_calls.extend(host_starvation_common::infer_actions_from_vm_states(&before, &context.vm_states()?, at));
    let ready = |target_states: &ReadyzTargetStates| {
        let target_state = target_states.get(FROZEN_NODE.name())?;
        target_state.first_success_at.filter(|_| target_state.latest_result == Some(ReadyzResult::Ready))
    };
    Ok(context
        .readyz_probes
        .wait_for_target_states("the API server of the machine that was frozen", READY_AFTER_RESET_TIMEOUT, ready)
        .ok())
}

/// Adds this drill's own checks: defib reported the action that it was not allowed to take, operators had a route
/// around the VIP, and the frozen machine is back.
fn evaluate(input: &DrillEvaluationInput, frozen_node_ready_at: Option<UnixMs>) -> DrillVerdict {
    let mut verdict = host_starvation_common::evaluate_starvation_drill(input);
    if !input.was_defib_running() {
        return verdict;
    }
    // The `authority` check fails for a playbook that is not allowed to run.
    let reports_not_allowed = |(at, record): &(UnixMs, DrillJournalRecord)| {
        let DrillJournalRecord::RepairBlockerChanged(blocker) = record else { return false };
        *at < input.fault_ended_at
            && blocker.playbook.as_deref() == Some(CPU_PRIORITY_PLAYBOOK)
            && blocker.failed_check == "authority"
    };
    if !input.journal.records.iter().any(reports_not_allowed) {
        verdict.violations.push(format!("defib did not report that {CPU_PRIORITY_PLAYBOOK} was not allowed"));
    }
    // The API fallback is defib's local proxy to the API servers.
    let is_direct_route = |(at, record): &(UnixMs, DrillJournalRecord)| {
        *at >= input.fault_ended_at
            && matches!(record, DrillJournalRecord::ApiFallbackRoute(route) if route.is_direct_to_node)
    };
    let vip_delay_ms = input.vip_restored_at.zip(input.api_ready_at).map(|(vip, api)| vip.saturating_sub(api));
    if vip_delay_ms.is_some_and(|ms| ms > API_FALLBACK_TIMEOUT_MS) && !input.journal.records.iter().any(is_direct_route)
    {
        verdict.violations.push("defib did not bypass the VIP although an API server was ready".to_owned());
    }
    if frozen_node_ready_at.is_none() {
        verdict.violations.push(format!("{FROZEN_NODE} does not serve again"));
    }
    verdict.has_passed &= verdict.violations.is_empty();
    verdict
}

#[cfg(test)]
mod tests {
    use super::super::journal::{BlockedRepair, DrillIncident, DrillJournal, DrillJournaledAction, RaisedOrCleared};
    use super::*;

    /// Starved at 1 s, relieved at 100 s, restarted at 102 s, reset at 280 s.
    fn passing_input() -> DrillEvaluationInput {
        let actions = [
            (95_000, "cp1", CPU_PRIORITY_ACTION),
            (100_000, "cp2", CPU_PRIORITY_ACTION),
            (102_000, "cp2", "restart-service kubelet"),
            (280_000, "cp3", VM_RESET_ACTION),
        ];
        let journaled_action = |(at, node, action): (UnixMs, &str, &str)| DrillJournaledAction {
            action: action.into(),
            node: node.into(),
            journaled_at: at - 100,
            outcome: Some("done".into()),
        };
        let blocker = BlockedRepair {
            playbook: Some(CPU_PRIORITY_PLAYBOOK.into()),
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
                journaled_actions: actions.map(journaled_action).into(),
                records: vec![
                    (20_000, DrillJournalRecord::Incident(incident)),
                    (25_000, DrillJournalRecord::RepairBlockerChanged(blocker)),
                ],
            },
        }
    }

    #[test]
    fn each_action_is_expected_on_its_own_node_and_the_frozen_machine_returns() {
        let good = evaluate(&passing_input(), Some(310_000));
        assert!(good.has_passed, "{:?}", good.violations);
        assert_eq!(
            (good.time_to_action_ms, good.time_to_api_ready_ms, good.actions.len()),
            (Some(2_000), Some(7_000), 4)
        );
        assert_eq!(evaluate(&passing_input(), None).violations, ["cp3 does not serve again"]);

        for (index, node) in [(0, "cp3"), (2, "cp3"), (3, "cp1")] {
            let mut wrong = passing_input();
            wrong.mutating_calls[index].node = node.into();
            wrong.journal.journaled_actions[index].node = node.into();
            assert!(!evaluate(&wrong, Some(310_000)).has_passed, "{index} on {node}");
        }
        for index in 0..4 {
            let mut incomplete = passing_input();
            incomplete.mutating_calls.remove(index);
            incomplete.journal.journaled_actions.remove(index);
            assert!(!evaluate(&incomplete, Some(310_000)).has_passed, "without {index}");
        }
        let late_vip = DrillEvaluationInput { vip_restored_at: Some(109_001), ..passing_input() };
        assert_eq!(evaluate(&late_vip, Some(310_000)).violations.len(), 1, "defib did not bypass the VIP");
        let mut no_blocker = passing_input();
        no_blocker.journal.records.truncate(1);
        assert_eq!(evaluate(&no_blocker, Some(310_000)).violations.len(), 2, "both checks need a blocked repair");
    }

    #[test]
    fn without_defib_recovery_is_slow_and_no_action_runs() {
        let unassisted = DrillEvaluationInput {
            expected_actions: None,
            mutating_calls: Vec::new(),
            journal: DrillJournal::default(),
            ..passing_input()
        };
        assert_eq!(evaluate(&unassisted, None).violations.len(), 1, "a 7 s recovery is too fast for a baseline");
        assert!(
            evaluate(
                &DrillEvaluationInput { api_ready_at: Some(160_000), vip_restored_at: Some(161_000), ..unassisted },
                None
            )
            .has_passed
        );
    }
}
