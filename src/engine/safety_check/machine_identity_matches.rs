//! Mandatory safety check: defib acts on the machine that the playbook names.
//!
//! A node is a name and an address from the configuration, and either may be wrong: two addresses are swapped, an
//! address moved to another machine, or a load balancer reaches a different machine each time. defib would then find a
//! fault on one node and act on another. So for each decision the machine at the address must identify itself over a
//! new connection. Its host name must be the node's, its certificate must be its own, and the etcd member at that
//! address must be the one that its Talos reports. If one node's address leads to another node, defib changes neither.
//! A wrong machine that responded at the address within five minutes also blocks, because a load balancer picks the
//! right one only some of the time. If a node's name is not a host name, the first host name that its machine reported
//! counts as the node's name.
//!
//! A frozen or CPU-starved machine cannot identify itself. defib then acts through the hypervisor, which addresses the
//! machine by VM ID. A missing response therefore does not block, unless that ID comes only from the configuration.
//! The same holds for a fence agent, whose device the operator confirms, and for the removal of a member by its ID.
//! This check cannot ensure that the action itself reaches the same machine: the Talos client verifies that on the
//! connection that carries the request.

use std::time::Duration;

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::action::{Action, ActionRiskLevel};
use crate::observation::{EtcdStatus, MachineIdentity, ProbeKind, RequiredProbes, VirtualMachine};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "identity",
    description: "the expected node responds at the configured address. Its hostname, certificate and etcd member ID \
                  match, no other node's address points to it, and no other host has responded at that address in \
                  the last five minutes",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::MachineIdentity;

/// A machine that responded at an address within this window may respond there again.
const IDENTITY_MISMATCH_WINDOW: Duration = Duration::from_secs(5 * 60);

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    if ctx.playbook.risk_level() == ActionRiskLevel::ReadOnly {
        return Vec::new();
    }
    [ctx.probes_on_all_nodes(&[PROBE]), ctx.probes_on_target(&[ProbeKind::EtcdStatus])].concat()
}

// The placeholder names in the messages below are published JSON keys, so they cannot be renamed. `patient` is the
// target node, `twin` is another node with its hostname, `own` is its etcd member ID and `way_out` is advice.
fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    if ctx.playbook.risk_level() == ActionRiskLevel::ReadOnly {
        return Ok(reason!("not needed for a read-only playbook"));
    }
    let is_optional = acts_via_hypervisor(ctx) || ctx.playbook.is_for_unresponsive_machine();
    if !view.settings.enabled_probes.contains(&PROBE) && !is_optional {
        let reason =
            reason!("this repair requires access to {patient} (`talos` or `ssh` in defib.yaml)", patient = target_node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
    }
    check_addresses_not_swapped(ctx)?;
    if ctx.playbook.uses_hypervisor()
        && let Ok(vm) = view.node_probe_data::<VirtualMachine>(target_node)
        && vm.is_identity_unverified
    {
        let reason = reason!(
            "{patient}'s UUID is not known yet, so VM {id} (`vm` in defib.yaml) cannot be verified as {patient}. If \
             the VM ID is correct, repair the VM manually on {host}",
            id = vm.id,
            patient = target_node,
            host = vm.host
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
    }
    let identity = match view.node_probe_data::<MachineIdentity>(target_node) {
        Ok(identity) => identity,
        Err(_) if acts_via_hypervisor(ctx) => {
            return Ok(reason!(
                "{patient} is not responding, so defib identifies its VM by the VM ID",
                patient = target_node
            ));
        }
        Err(_) if is_optional => return Ok(reason!("no other host responds as {patient}", patient = target_node)),
        Err(cause) => {
            let reason = reason!(
                "the check that {patient} is the expected host did not complete ({why})",
                patient = target_node,
                why = cause
            );
            return CHECK.fail_with_blocker(reason, UnblockCondition::ProbeReturnsResult(PROBE));
        }
    };
    check_identity_matches(ctx, identity)?;
    Ok(reason!(
        "the host at {patient}'s address reports the hostname {machine}",
        machine = identity.host_name,
        patient = target_node
    ))
}

/// Checks that no node that the step involves has an address that leads to another machine.
fn check_addresses_not_swapped(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    // A change to etcd's data involves every member.
    let affects_all_nodes =
        ctx.playbook.erases_machine() || ctx.playbook.mutating_step().is_some_and(Action::uses_etcd_credential);
    for node in view.nodes() {
        let Ok(identity) = view.node_probe_data::<MachineIdentity>(node) else { continue };
        if !identity.has_hostname_of_node(node)
            && (node == target_node || identity.has_hostname_of_node(target_node) || affects_all_nodes)
        {
            let hint = if view.nodes().iter().any(|node| identity.has_hostname_of_node(node)) {
                "correct the node addresses in defib.yaml (two may be swapped)"
            } else {
                "correct the node's name or address in defib.yaml"
            };
            return CHECK.fail_with_blocker(
                reason!(
                    "the host at {node}'s address reports the hostname {machine}; {way_out}",
                    machine = identity.host_name,
                    node,
                    way_out = hint
                ),
                UnblockCondition::OperatorIntervention,
            );
        }
    }
    Ok(())
}

/// Checks that the responding machine has the node's name and that nothing indicates a different machine.
fn check_identity_matches(ctx: &SafetyCheckContext<'_>, identity: &MachineIdentity) -> Result<(), Blocker> {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    if let Some(duplicate) =
        view.nodes().iter().find(|node| *node != target_node && identity.has_hostname_of_node(node))
    {
        let reason = reason!(
            "{patient} and {twin} have the same hostname. Give each node a unique hostname",
            patient = target_node,
            twin = duplicate
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
    }
    if !identity.certificate_matches_host_name() {
        let reason = reason!(
            "the host at {patient}'s address has a certificate for {machine}. Correct the address in defib.yaml",
            patient = target_node,
            machine = identity.certificate_common_name
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
    }
    if let Some(talos_id) = identity.etcd_member_id
        && let Ok(&EtcdStatus { member_id: etcd_id, .. }) = view.node_probe_data::<EtcdStatus>(target_node)
        && etcd_id != 0
        && talos_id != etcd_id
    {
        let reason = reason!(
            "Talos on {patient} reports etcd member {own}, but member {other} responds at that address. Correct the \
             address in defib.yaml",
            patient = target_node,
            own = format!("{talos_id:x}"),
            other = format!("{etcd_id:x}")
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
    }
    if let Some((other_machine, at)) = view.observations.last_unexpected_hostname_by_node.get(target_node) {
        let ago = at.age_at(view.now);
        if ago < IDENTITY_MISMATCH_WINDOW {
            let reason = reason!(
                "{other} responded at {patient}'s address {ago} ago. The address may be a load balancer or a \
                 floating IP",
                other = other_machine,
                patient = target_node,
                ago
            );
            return CHECK
                .fail_with_blocker(reason, UnblockCondition::AtTime(view.now + (IDENTITY_MISMATCH_WINDOW - ago)));
        }
    }
    Ok(())
}

/// Whether the playbook needs only the hypervisor: every mutating step is a VM operation and the hypervisor reports the
/// VM as not running normally, or the playbook only raises the VM's CPU weight.
fn acts_via_hypervisor(ctx: &SafetyCheckContext<'_>) -> bool {
    let is_hypervisor_step =
        |step: &Action| step.risk_level() == ActionRiskLevel::ReadOnly || matches!(step, Action::OperateVm { .. });
    ctx.playbook.only_raises_cpu_weight()
        || ctx.playbook.steps.iter().all(is_hypervisor_step)
            && ctx.view.vm_down_or_hung_reason(ctx.target_node).is_some()
}
