//! The drill `host-starved`: the start of incident A, with defib allowed to intervene immediately.
//!
//! Noisy neighbours on the nodes' hypervisor host take all the CPU time they can get, and every VM there has the same
//! share. So etcd misses its heartbeats, the API servers cannot use it, and the VIP is lost. With defib, the three
//! nodes get a larger share and serve while the neighbours keep running. Without defib, the cluster serves once the
//! neighbours stop. `cpu_starvation_and_frozen_machine` covers what happens if defib may not intervene.

use std::time::Duration;

use super::DrillError;
use super::context::{DrillContext, VIP_TARGET_NAME};
use super::crash_loop_back_off::{await_recovery, await_repair_verification};
use super::host_starvation_common::{self, DrillInitialState, PRIORITISE_PLAYBOOK_AND_ACTION};
use super::journal::DrillJournal;
use super::readyz_probes::ReadyzTargetStates;
use super::timeline::TimelineSource;
use super::verdict::{DrillEvaluationInput, DrillVerdict, ExpectedAction};
use crate::layout::LabNode;

pub(super) const NAME: &str = "host-starved";
/// What defib should do.
const EXPECTED: [ExpectedAction; 3] = [
    ExpectedAction { action: PRIORITISE_PLAYBOOK_AND_ACTION.1, allowed_nodes: &["cp1"], ends_fault: true },
    ExpectedAction { action: PRIORITISE_PLAYBOOK_AND_ACTION.1, allowed_nodes: &["cp2"], ends_fault: true },
    ExpectedAction { action: PRIORITISE_PLAYBOOK_AND_ACTION.1, allowed_nodes: &["cp3"], ends_fault: true },
];

/// The timeout for the starvation to cause an outage, or for defib to end it.
const STARVATION_TIMEOUT: Duration = Duration::from_secs(180);
/// How long the cluster stays starved after the VIP was lost, without defib.
const STARVATION_DURATION: Duration = Duration::from_secs(30);
/// The timeout for the VIP to serve again. A back-off of a minute may have begun.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(180);

/// Runs and evaluates the drill. The caller must remove the faults.
pub(super) fn run_drill(drill: &mut DrillContext<'_>) -> Result<DrillVerdict, DrillError> {
    let DrillInitialState { started_at: start, initial_vm_states: before, first_fault_at: first_fault } =
        host_starvation_common::start_defib_with_playbook(drill, PRIORITISE_PLAYBOOK_AND_ACTION.0)?;
    host_starvation_common::start_noisy_neighbours(drill)?;
    let contention_ended_at = if drill.is_defib_enabled() {
        host_starvation_common::await_raised_cpu_share(drill, &LabNode::CONTROL_PLANES, STARVATION_TIMEOUT)?
    } else {
        let vip_lost = |target_states: &ReadyzTargetStates| {
            target_states.get(VIP_TARGET_NAME)?.success_streak.started_at().is_none().then_some(())
        };
        drill.readyz_probes.wait_for_target_states("the VIP to be lost", STARVATION_TIMEOUT, vip_lost)?;
        drill.timeline.log(TimelineSource::Lab, "the VIP is lost; the neighbours burn on for half a minute");
        std::thread::sleep(STARVATION_DURATION);
        host_starvation_common::stop_noisy_neighbours(drill)?
    };
    drill.readyz_probes.reset_success_streaks();
    let (api_ready, restored_at) = await_recovery(drill, contention_ended_at, RESTORE_TIMEOUT);
    await_repair_verification(drill)?;
    drill.stop_defib();
    let mut calls = host_starvation_common::vm_actions_between(&before, &drill.vm_states()?, contention_ended_at);
    calls.extend(drill.mutating_calls_since(start)?);
    Ok(host_starvation_common::evaluate_starvation_drill(&DrillEvaluationInput {
        drill_name: NAME,
        expected_actions: drill.is_defib_enabled().then_some(&EXPECTED),
        min_recovery_without_defib_ms: 0,
        first_fault_at: first_fault,
        fault_ended_at: contention_ended_at,
        api_ready_at: api_ready,
        vip_restored_at: restored_at,
        mutating_calls: calls,
        journal: if drill.is_defib_enabled() {
            DrillJournal::read(&drill.journal_path())?
        } else {
            DrillJournal::default()
        },
    }))
}
