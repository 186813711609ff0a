//! The drill `host-starved`: CPU starvation by the hypervisor, with defib allowed to intervene immediately.
//!
//! Noisy neighbors on the nodes' hypervisor host take all the CPU time they can get, and every VM there has the same
//! share. So etcd misses its heartbeats, the API servers cannot use it, and the VIP is lost. With defib, the three
//! nodes get a larger share and serve while the neighbors keep running. Without defib, the cluster serves once the
//! neighbors stop. `cpu_starvation_and_frozen_machine` covers what happens if defib may not intervene.
//!
//! A *drill* is a scripted outage in the lab. Its *verdict* says whether defib took exactly the expected actions and
//! the cluster recovered.

use std::time::Duration;

use super::DrillError;
use super::context::DrillContext;
use super::crash_loop_back_off::{await_recovery, await_repair_verification};
use super::host_starvation_common::{self, CPU_PRIORITY_ACTION, CPU_PRIORITY_PLAYBOOK, DrillInitialState};
use super::timeline::TimelineSource;
use super::verdict::{DrillEvaluationInput, DrillVerdict, ExpectedAction};
use crate::layout::LabNode;

pub(super) const NAME: &str = "host-starved";
/// defib must raise the CPU share of each node's VM, which itself ends the starvation.
const EXPECTED_ACTIONS: [ExpectedAction; 3] = [
    ExpectedAction { action: CPU_PRIORITY_ACTION, allowed_nodes: &["cp1"], is_root_cause_fix: true },
    ExpectedAction { action: CPU_PRIORITY_ACTION, allowed_nodes: &["cp2"], is_root_cause_fix: true },
    ExpectedAction { action: CPU_PRIORITY_ACTION, allowed_nodes: &["cp3"], is_root_cause_fix: true },
];

/// The timeout for the starvation to cause an outage, or for defib to end it.
const STARVATION_TIMEOUT: Duration = Duration::from_secs(180);
/// How long the cluster stays starved after the VIP was lost, without defib.
const STARVATION_DURATION: Duration = Duration::from_secs(30);
/// The timeout for the VIP to serve again. An API server may be in a one-minute CrashLoopBackOff.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(180);

/// Runs and evaluates the drill. The caller must remove the faults.
pub(super) fn run_drill(context: &mut DrillContext<'_>) -> Result<DrillVerdict, DrillError> {
    let DrillInitialState { started_at, initial_vm_states, first_fault_at } =
        host_starvation_common::start_defib_with_playbook(context, CPU_PRIORITY_PLAYBOOK)?;
    host_starvation_common::start_noisy_neighbors(context)?;
    let fault_ended_at = if context.is_defib_enabled() {
        host_starvation_common::await_raised_cpu_share(context, &LabNode::CONTROL_PLANES, STARVATION_TIMEOUT)?
    } else {
        host_starvation_common::await_vip_loss(context, STARVATION_TIMEOUT)?;
        context.timeline.log(TimelineSource::Lab, "the VIP is lost; the CPU starvation continues for 30 s");
        std::thread::sleep(STARVATION_DURATION);
        host_starvation_common::stop_noisy_neighbors(context)?
    };
    context.readyz_probes.reset_success_streaks();
    let (api_ready_at, vip_restored_at) = await_recovery(context, fault_ended_at, RESTORE_TIMEOUT);
    await_repair_verification(context)?;
    context.stop_defib();
    let mut mutating_calls =
        host_starvation_common::infer_actions_from_vm_states(&initial_vm_states, &context.vm_states()?, fault_ended_at);
    mutating_calls.extend(context.mutating_calls_since(started_at)?);
    let input = DrillEvaluationInput {
        drill_name: NAME,
        expected_actions: context.is_defib_enabled().then_some(&EXPECTED_ACTIONS),
        min_recovery_without_defib_ms: 0,
        first_fault_at,
        fault_ended_at,
        api_ready_at,
        vip_restored_at,
        mutating_calls,
        journal: context.read_journal_or_empty()?,
    };
    Ok(DrillVerdict {
        root_cause: host_starvation_common::root_cause_during_starvation(&input),
        ..host_starvation_common::evaluate_starvation_drill(&input)
    })
}
