//! Shows that the comparison in [`crate::regret`] can fail, by rebooting a node without any safety check.

use defib_engine::action::Action;
use defib_engine::time::MonotonicTime;
use defib_simulator::fault::{Fault, FaultKind};
use libtest_mimic::Failed;

use crate::regret::{ActVsObserveComparison, DeclaredDowntime, Regret};
use crate::script::{ScriptEvent, SimulationScript};

/// A seed with three nodes and kube-vip. Its events are replaced.
const THREE_NODE_SEED: u64 = 1_000_005;

pub(crate) fn check_harm_is_detected() -> Result<(), Failed> {
    let fault = |kind, node: &str| Fault { kind, node: node.to_owned() };
    let reboot = fault(FaultKind::Reboot, "cp2");
    let dead_member = fault(FaultKind::EtcdCannotStart, "cp3");

    let regrets = simulate_reboot_and_compare(None, None, &fault(FaultKind::Reboot, "cp1"))?;
    assert!(regrets.is_empty(), "the reboot of the VIP holder is declared downtime: {regrets:?}");

    let regrets = simulate_reboot_and_compare(None, None, &fault(FaultKind::PowerOff, "cp2"))?;
    assert!(matches!(regrets[..], [Regret::VoterLost { node_number: 2, .. }]), "cp2 never returns: {regrets:?}");

    let regrets = simulate_reboot_and_compare(Some(&dead_member), Some(&dead_member), &reboot)?;
    assert!(
        matches!(regrets[..], [Regret::VoterLost { node_number: 1, .. }, Regret::ServiceLost(_)]),
        "the reboot breaks quorum: {regrets:?}"
    );

    let regrets = simulate_reboot_and_compare(None, Some(&dead_member), &reboot)?;
    assert!(matches!(regrets[..], [Regret::SimulationsDiverged(_)]), "the plays have different faults: {regrets:?}");
    Ok(())
}

/// Starts each play's fault, and later a step that is declared as a reboot and has `step_effect`.
fn simulate_reboot_and_compare(
    acting_fault: Option<&Fault>,
    observing_fault: Option<&Fault>,
    step_effect: &Fault,
) -> Result<Vec<Regret>, Failed> {
    let mut script = SimulationScript::from_seed(THREE_NODE_SEED);
    // An event applies one second before its time.
    script.events =
        Vec::from_iter(observing_fault.map(|fault| (MonotonicTime(61_000), ScriptEvent::Inject(fault.clone()))));
    let mut actions = script.settings().playbooks.into_iter().flat_map(|playbook| playbook.steps);
    let reboot = actions.find(|action| matches!(action, Action::RebootNode { .. })).ok_or("no playbook reboots")?;

    let mut model = script.build_model();
    model.availability_history = Some(Vec::new());
    model.advance_to(MonotonicTime(60_000));
    if let Some(fault) = acting_fault {
        model.inject_fault(fault);
    }
    model.advance_to(MonotonicTime(100_000));
    let declared = DeclaredDowntime::of_action(&reboot, &step_effect.node, model.now(), &model);
    model.inject_fault(step_effect);
    model.advance_to(MonotonicTime(300_000));
    Ok(ActVsObserveComparison::new(&script, &model, declared.as_slice()).regrets())
}
