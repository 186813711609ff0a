//! Shared parts of the drills (scripted outages in the lab) in which other VMs, the noisy neighbors, use up the CPU of
//! the hypervisor host.
//!
//! Actions are read from the host, never from defib, by comparing its guests before and after. Each drill defines its
//! own order of events.

use std::collections::BTreeMap;
use std::time::Duration;

use super::DrillError;
use super::clock::{UnixMs, now_unix_ms, poll_until};
use super::context::{DrillContext, DrillVmState, VIP_TARGET_NAME};
use super::crash_loop_back_off::{await_apiservers_and_vip, start_defib_and_warm_up};
use super::journal::{DrillIncident, DrillJournal, DrillJournalRecord};
use super::readyz_probes::ReadyzTargetStates;
use super::timeline::TimelineSource;
use super::verdict::{self, DrillEvaluationInput, DrillVerdict, MutatingCall};
use crate::layout::LabNode;

/// The playbook that gives a node a larger share of its host's CPUs.
pub(super) const CPU_PRIORITY_PLAYBOOK: &str = "prioritise-control-plane";
/// That playbook's action, as defib's journal names it.
pub(super) const CPU_PRIORITY_ACTION: &str = "prioritise-vm";
pub(super) const VM_RESET_PLAYBOOK: &str = "reset-frozen-vm";
pub(super) const VM_RESET_ACTION: &str = "reset-vm";
/// The CPU weight that a prioritized node gets.
const PRIORITY_CPU_UNITS: u64 = 1_024;
/// The finding that must be the root cause.
const ROOT_CAUSE: &str = "host-starved";
/// The root cause must be identified within this time after the neighbors start.
const DETECTION_LIMIT_MS: u64 = 30_000;
/// Below this CPU pressure, defib resolves [`ROOT_CAUSE`].
const IDLE_CPU_PRESSURE_PERCENT: f64 = 25.0;
/// The timeout for the CPU pressure to fall after the API servers have started.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The acceptable run outcomes. A run that was `withdrawn` or only issued instructions (`told`) did nothing.
const ACCEPTED_OUTCOMES: [&str; 3] = ["recovered", "withdrawn", "told"];

/// The host's guests at one time, by ID.
pub(super) type VmStatesById = BTreeMap<u64, DrillVmState>;

/// The state at the start of a drill.
pub(super) struct DrillInitialState {
    /// Talos calls before this time are ignored.
    pub(super) started_at: UnixMs,
    /// The host's guests before the first fault.
    pub(super) initial_vm_states: VmStatesById,
    pub(super) first_fault_at: UnixMs,
}

/// Starts defib on a healthy cluster and allows this hypervisor playbook. The first fault must follow immediately.
pub(super) fn start_defib_with_playbook(
    context: &mut DrillContext<'_>,
    playbook: &str,
) -> Result<DrillInitialState, DrillError> {
    context.allow_hypervisor_playbooks(&[playbook])?;
    await_idle_nodes(context)?;
    let started_at = start_defib_and_warm_up(context)?;
    let initial_vm_states = context.vm_states()?;
    let first_fault_at = now_unix_ms();
    context.timeline.set_first_fault_time(first_fault_at);
    Ok(DrillInitialState { started_at, initial_vm_states, first_fault_at })
}

/// Waits until the API servers are ready and no node waits much for a CPU. API servers that have just started starve
/// each other, and defib would rightly raise a node's CPU share before the drill's fault.
fn await_idle_nodes(context: &DrillContext<'_>) -> Result<(), DrillError> {
    await_apiservers_and_vip(context)?;
    context.timeline.log(TimelineSource::Lab, "waiting until the nodes' CPU pressure is low");
    let is_idle = |node| context.cpu_pressure_percent(node) < IDLE_CPU_PRESSURE_PERCENT;
    let are_all_idle = || LabNode::CONTROL_PLANES.into_iter().all(is_idle).then_some(());
    Ok(poll_until("the nodes' CPU pressure to fall", IDLE_TIMEOUT, are_all_idle)?)
}

/// Makes the neighbors use all CPU time.
pub(super) fn start_noisy_neighbors(context: &DrillContext<'_>) -> Result<(), DrillError> {
    context.set_noisy_neighbors(true)?;
    let line = "other VMs saturate the host's CPU, and no VM has CPU priority";
    context.timeline.log(TimelineSource::Lab, line);
    Ok(())
}

pub(super) fn await_vip_loss(context: &DrillContext<'_>, timeout: Duration) -> Result<(), DrillError> {
    let vip_lost = |target_states: &ReadyzTargetStates| {
        target_states.get(VIP_TARGET_NAME)?.success_streak.started_at().is_none().then_some(())
    };
    Ok(context.readyz_probes.wait_for_target_states("the VIP to be lost", timeout, vip_lost)?)
}

/// Stops the neighbors' load and returns the time.
pub(super) fn stop_noisy_neighbors(context: &DrillContext<'_>) -> Result<UnixMs, DrillError> {
    let at = now_unix_ms();
    context.set_noisy_neighbors(false)?;
    context.timeline.log(TimelineSource::Lab, "the other VMs stop saturating the host's CPU");
    Ok(at)
}

/// Waits until these nodes have their larger CPU share, and returns the time.
pub(super) fn await_raised_cpu_share(
    context: &mut DrillContext<'_>,
    nodes: &[LabNode],
    timeout: Duration,
) -> Result<UnixMs, DrillError> {
    let has_priority =
        |guests: VmStatesById| nodes.iter().all(|node| guests[&node.vm_id()].cpu_share == Some(PRIORITY_CPU_UNITS));
    let at = poll_until("defib to give the nodes a larger share", timeout, || match context.check_defib_running() {
        Err(exited) => Some(Err(exited)),
        Ok(()) => context.vm_states().map(|guests| has_priority(guests).then(now_unix_ms)).transpose(),
    })??;
    context.timeline.log(TimelineSource::Lab, "the nodes have CPU time again, while the host stays saturated");
    Ok(at)
}

/// Returns the actions on the host's guests between two snapshots, named as in defib's journal.
pub(super) fn infer_actions_from_vm_states(
    before: &VmStatesById,
    after: &VmStatesById,
    at: UnixMs,
) -> Vec<MutatingCall> {
    let mut calls = Vec::new();
    for (id, new) in after {
        let Some(old) = before.get(id).filter(|old| *old != new) else { continue };
        let node = LabNode::CONTROL_PLANES.into_iter().find(|node| node.vm_id() == *id);
        let node = node.map_or_else(|| format!("guest {id}"), |node| node.name().to_owned());
        let mut call = |action: &str| calls.push(MutatingCall::on_hypervisor(at, &node, action));
        match new.cpu_share {
            share if share == old.cpu_share => {}
            Some(PRIORITY_CPU_UNITS) => call(CPU_PRIORITY_ACTION),
            share => call(&format!("cpuunits {}", share.map_or_else(|| "none".to_owned(), |share| share.to_string()))),
        }
        (old.boot_count..new.boot_count).for_each(|_| call(VM_RESET_ACTION));
    }
    calls
}

/// Applies the checks common to all drills. With defib, the root cause must also be identified in time, and every run
/// must end in one of the [`ACCEPTED_OUTCOMES`].
pub(super) fn evaluate_starvation_drill(input: &DrillEvaluationInput) -> DrillVerdict {
    let mut verdict = verdict::evaluate_drill(input);
    if input.was_defib_running() {
        verdict.violations.extend(check_root_cause(&input.journal, input.first_fault_at).err());
        for (_, record) in &input.journal.records {
            if let DrillJournalRecord::PlaybookRunEnded(run) = record
                && !ACCEPTED_OUTCOMES.contains(&run.end_state.as_str())
            {
                verdict.violations.push(format!("the run {} ended as {}", run.run_id, run.end_state));
            }
        }
        verdict.has_passed &= verdict.violations.is_empty();
    }
    verdict
}

/// Returns the first incident record since `from` that names the starvation as its root cause.
fn first_identification(journal: &DrillJournal, from: UnixMs) -> Option<(UnixMs, &DrillIncident)> {
    journal.records.iter().find_map(|(at, record)| match record {
        DrillJournalRecord::Incident(incident) if *at >= from && incident.root_cause.as_deref() == Some(ROOT_CAUSE) => {
            Some((*at, incident))
        }
        _ => None,
    })
}

/// Returns the root cause that the incident had for most of the time between the identification of the starvation and
/// its end.
pub(super) fn root_cause_during_starvation(input: &DrillEvaluationInput) -> Option<String> {
    let (identified_at, first) = first_identification(&input.journal, input.first_fault_at)?;
    // The journal gets an incident up to five seconds late, which may be after the repair.
    let until = input.fault_ended_at.max(identified_at + 1);
    let is_same_incident = |incident: &DrillIncident| incident.incident_id == first.incident_id;
    verdict::longest_reported_root_cause(&input.journal, is_same_incident, identified_at, until)
}

/// Checks that the cause became the root of an incident soon after `from`. The error describes the violation.
fn check_root_cause(journal: &DrillJournal, from: UnixMs) -> Result<(), String> {
    match first_identification(journal, from).map(|(at, _)| at - from) {
        Some(ms) if ms <= DETECTION_LIMIT_MS => Ok(()),
        Some(ms) => {
            Err(format!("{ROOT_CAUSE} was identified as the root cause after {ms} ms (limit {DETECTION_LIMIT_MS} ms)"))
        }
        None => Err(format!("{ROOT_CAUSE} was never identified as the root cause")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::journal::{DrillFindingRef, PlaybookRunRecord};
    use super::*;

    const DEFAULT_GUEST: DrillVmState = DrillVmState { cpu_share: Some(100), boot_count: 1 };

    #[test]
    fn reports_actions_per_guest() {
        let before: VmStatesById = [101, 102, 103, 201].map(|id| (id, DEFAULT_GUEST)).into();
        let mut after = before.clone();
        assert!(infer_actions_from_vm_states(&before, &after, 5).is_empty());
        after.insert(101, DrillVmState { cpu_share: Some(PRIORITY_CPU_UNITS), ..DEFAULT_GUEST });
        after.insert(103, DrillVmState { boot_count: 2, ..DEFAULT_GUEST });
        after.insert(201, DrillVmState { cpu_share: Some(50), ..DEFAULT_GUEST });
        let expected = [("cp1", CPU_PRIORITY_ACTION), ("cp3", VM_RESET_ACTION), ("guest 201", "cpuunits 50")];
        assert_eq!(
            infer_actions_from_vm_states(&before, &after, 5),
            expected.map(|(node, action)| MutatingCall::on_hypervisor(5, node, action))
        );
    }

    #[test]
    fn requires_timely_root_cause_and_successful_runs() {
        let verdict_for = |detected_after_ms: u64, state: &str| {
            let root_cause = Some(ROOT_CAUSE.into());
            let findings = vec![DrillFindingRef { finding_name: ROOT_CAUSE.into() }];
            let incident =
                DrillIncident { incident_id: "I-1".into(), root_cause, findings, ..DrillIncident::default() };
            let run = PlaybookRunRecord { run_id: "R-1".into(), end_state: state.into() };
            let records = vec![
                (1_000 + detected_after_ms, DrillJournalRecord::Incident(incident)),
                (60_000, DrillJournalRecord::PlaybookRunEnded(run)),
            ];
            let mut input = DrillEvaluationInput {
                drill_name: "host-starved",
                expected_actions: Some(&[]),
                min_recovery_without_defib_ms: 0,
                first_fault_at: 1_000,
                fault_ended_at: 50_000,
                api_ready_at: Some(51_000),
                vip_restored_at: Some(52_000),
                mutating_calls: Vec::new(),
                journal: DrillJournal { records, ..DrillJournal::default() },
            };
            assert_eq!(root_cause_during_starvation(&input).as_deref(), Some(ROOT_CAUSE));
            let verdict = evaluate_starvation_drill(&input);
            let revised = DrillIncident {
                incident_id: "I-1".into(),
                root_cause: Some("etcd-member-hung".into()),
                ..DrillIncident::default()
            };
            input.journal.records.insert(1, (2_000 + detected_after_ms, DrillJournalRecord::Incident(revised)));
            assert_eq!(root_cause_during_starvation(&input).as_deref(), Some("etcd-member-hung"));
            verdict
        };
        assert!(verdict_for(30_000, "recovered").has_passed);
        assert_eq!(verdict_for(30_001, "told").violations.len(), 1);
        assert_eq!(verdict_for(1, "failed").violations, ["the run R-1 ended as failed"]);
    }
}
