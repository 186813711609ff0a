//! The drill `host-starved`: the start of incident A, with defib allowed to intervene immediately.
//!
//! Noisy neighbours on the nodes' hypervisor host take all the CPU time they can get, and every VM there has the same
//! share. So etcd misses its heartbeats, the API servers cannot use it, and the VIP is lost. With defib, the three
//! nodes get a larger share and serve while the neighbours keep running. Without defib, the cluster serves once the
//! neighbours stop. `incident_a` covers what happens if defib may not intervene.

use std::time::Duration;

use super::DrillError;
use super::back_off::{await_recovery, await_verification};
use super::context::{DrillContext, VIP_TARGET};
use super::host_starvation::{self, DrillStart, PRIORITISE};
use super::journal::DrillJournal;
use super::probe::TargetStates;
use super::timeline::TimelineSource;
use super::verdict::{DrillEvidence, DrillVerdict, ExpectedAction};
use crate::layout::LabNode;

pub(super) const NAME: &str = "host-starved";
/// What defib should do.
const EXPECTED: [ExpectedAction; 3] = [
    ExpectedAction { action: PRIORITISE.1, nodes: &["cp1"], relieves: true },
    ExpectedAction { action: PRIORITISE.1, nodes: &["cp2"], relieves: true },
    ExpectedAction { action: PRIORITISE.1, nodes: &["cp3"], relieves: true },
];

/// The timeout for the starvation to cause an outage, or for defib to end it.
const STARVATION_TIMEOUT: Duration = Duration::from_secs(180);
/// How long the cluster stays starved after the VIP was lost, without defib.
const STARVATION_DURATION: Duration = Duration::from_secs(30);
/// The timeout for the VIP to serve again. A back-off of a minute may have begun.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(180);

/// Runs and evaluates the drill. The caller must remove the faults.
pub(super) fn run_drill(stage: &mut DrillContext<'_>) -> Result<DrillVerdict, DrillError> {
    let DrillStart { started_at: start, guests_before: before, first_fault } =
        host_starvation::begin(stage, PRIORITISE.0)?;
    host_starvation::start_noisy_neighbours(stage)?;
    let relieved_at = if stage.with_defib() {
        host_starvation::await_priority(stage, &LabNode::CONTROL_PLANES, STARVATION_TIMEOUT)?
    } else {
        let vip_lost = |tracks: &TargetStates| tracks.get(VIP_TARGET)?.streak.started_at().is_none().then_some(());
        stage.probes.wait("the VIP to be lost", STARVATION_TIMEOUT, vip_lost)?;
        stage.timeline.log(TimelineSource::Lab, "the VIP is lost; the neighbours burn on for half a minute");
        std::thread::sleep(STARVATION_DURATION);
        host_starvation::stop_noisy_neighbours(stage)?
    };
    stage.probes.reset_streaks();
    let (api_ready, restored_at) = await_recovery(stage, relieved_at, RESTORE_TIMEOUT);
    await_verification(stage)?;
    stage.stop_defib();
    let mut calls = host_starvation::guest_actions(&before, &stage.vm_states()?, relieved_at);
    calls.extend(stage.mutating_calls(start)?);
    Ok(host_starvation::evaluate(&DrillEvidence {
        drill: NAME,
        expected: stage.with_defib().then_some(&EXPECTED),
        min_unassisted_ms: 0,
        first_fault,
        relieved_at,
        api_ready_at: api_ready,
        restored_at,
        calls,
        journal: if stage.with_defib() { DrillJournal::read(&stage.journal_path())? } else { DrillJournal::default() },
    }))
}
