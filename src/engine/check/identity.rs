//! Guard: defib acts on the machine that the playbook names.
//!
//! A node is a name and an address from the configuration, and either may be wrong: two addresses are swapped, an
//! address moved to another machine, or a load balancer reaches a different machine each time. defib would then find a
//! fault on one node and act on another. So for each decision the machine at the address must identify itself over a
//! new connection. Its host name must be the node's, its certificate must be its own, and the etcd member at that
//! address must be the one that its Talos reports. If one node's address leads to another node, defib changes neither.
//! Any machine that responded at the address within five minutes also counts, because a load balancer sometimes picks
//! the right machine. If a node's name is not a host name, the binary has replaced the machine's first host name with
//! the node's name.
//!
//! A frozen or CPU-starved machine cannot identify itself. defib then acts through the hypervisor, which addresses the
//! machine by VM ID. A missing response therefore does not block, unless that ID comes only from the configuration.
//! This guard does not check that the action itself reaches the same machine: `client::talos_client` checks that on the
//! connection that carries the request.

use std::time::Duration;

use super::{Blocker, CheckContext, SafetyCheck, UnblockCondition};
use crate::action::{Action, ActionClass};
use crate::observation::{EtcdStatus, MachineIdentity, ProbeKind, ProbeTarget, VirtualMachine};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "identity",
    description: "the right machine answers at the node's address: its host name, certificate and etcd member are the node's own, no other node's address leads to it, and no other machine answered there within five minutes",
    takes_duration: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::MachineIdentity;

/// A machine that responded at an address within this window may respond there again.
const IDENTITY_MISMATCH_WINDOW: Duration = Duration::from_secs(5 * 60);

fn required_probes(ctx: &CheckContext<'_>) -> Vec<(ProbeTarget, ProbeKind)> {
    if ctx.playbook.class() == ActionClass::Harmless {
        return Vec::new();
    }
    ctx.on_all_nodes(PROBE).chain([(ctx.probe_target(), ProbeKind::EtcdStatus)]).collect()
}

fn evaluate(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    if ctx.playbook.class() == ActionClass::Harmless {
        return Ok(reason!("it changes nothing"));
    }
    if !view.settings.enabled_probes.contains(&PROBE) && !acts_via_hypervisor(ctx) {
        let reason = reason!(
            "before defib changes {patient}, Talos must show that this is the right machine. Set `talos` in defib.yaml",
            patient = target_node
        );
        return CHECK.block(reason, UnblockCondition::OperatorChange);
    }
    check_addresses_not_swapped(ctx)?;
    if ctx.playbook.uses_hypervisor()
        && let Ok(vm) = view.get::<VirtualMachine>(target_node)
        && vm.unverified
    {
        let reason = reason!(
            "only `vm` in defib.yaml says that VM {id} is {patient}: defib has not seen the UUID of {patient} yet. If you are sure, act on {host} yourself",
            id = vm.id,
            patient = target_node,
            host = vm.host
        );
        return CHECK.block(reason, UnblockCondition::OperatorChange);
    }
    let identity = match view.get::<MachineIdentity>(target_node) {
        Ok(identity) => identity,
        Err(_) if acts_via_hypervisor(ctx) => {
            return Ok(reason!(
                "{patient} does not answer, and its hypervisor knows its VM by number",
                patient = target_node
            ));
        }
        Err(cause) => {
            return CHECK.block(
                reason!(
                    "before defib changes {patient}, Talos must show that this is the right machine, and it does not answer: {why}",
                    patient = target_node,
                    why = cause
                ),
                UnblockCondition::FreshProbe(PROBE),
            );
        }
    };
    check_identity_matches(ctx, identity)?;
    Ok(reason!("{machine} answers at the address of {patient}", machine = identity.host_name, patient = target_node))
}

/// Checks that no node that the step involves has an address that leads to another machine.
fn check_addresses_not_swapped(ctx: &CheckContext<'_>) -> Result<(), Blocker> {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    // A change to etcd's data involves every member.
    let all_nodes = matches!(ctx.playbook.class(), ActionClass::Data | ActionClass::Erasing);
    for node in view.nodes() {
        let Ok(identity) = view.get::<MachineIdentity>(node) else { continue };
        if !identity.matches_node(node) && (node == target_node || identity.matches_node(target_node) || all_nodes) {
            let hint = if view.nodes().iter().any(|node| identity.matches_node(node)) {
                "correct the nodes' addresses in defib.yaml. Two may be swapped"
            } else {
                "give the node the host name and the address of its machine in defib.yaml"
            };
            return CHECK.block(
                reason!(
                    "{machine} answers at the address of {node}; {way_out}",
                    machine = identity.host_name,
                    node,
                    way_out = hint
                ),
                UnblockCondition::OperatorChange,
            );
        }
    }
    Ok(())
}

/// Checks that the responding machine has the node's name and that nothing indicates a different machine.
fn check_identity_matches(ctx: &CheckContext<'_>, identity: &MachineIdentity) -> Result<(), Blocker> {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    if let Some(duplicate) = view.nodes().iter().find(|node| *node != target_node && identity.matches_node(node)) {
        let reason = reason!(
            "{patient} and {twin} have the same host name. Give each machine its own",
            patient = target_node,
            twin = duplicate
        );
        return CHECK.block(reason, UnblockCondition::OperatorChange);
    }
    if !identity.has_matching_certificate() {
        let reason = reason!(
            "the machine at the address of {patient} has a certificate for {machine}. Correct the address in defib.yaml",
            patient = target_node,
            machine = identity.certificate_name
        );
        return CHECK.block(reason, UnblockCondition::OperatorChange);
    }
    if let Some(talos_id) = identity.member_id
        && let Ok(&EtcdStatus { member_id: etcd_id, .. }) = view.get::<EtcdStatus>(target_node)
        && etcd_id != 0
        && talos_id != etcd_id
    {
        let reason = reason!(
            "Talos on {patient} reports etcd member {own}, but member {other} answers at its address. Correct the address in defib.yaml",
            patient = target_node,
            own = format!("{talos_id:x}"),
            other = format!("{etcd_id:x}")
        );
        return CHECK.block(reason, UnblockCondition::OperatorChange);
    }
    if let Some((other_machine, at)) = view.store.foreign_machines.get(target_node) {
        let ago = view.now.since(*at);
        if ago < IDENTITY_MISMATCH_WINDOW {
            let reason = reason!(
                "{other} answered at the address of {patient} {ago} ago. The address may be a load balancer's, or move between machines",
                other = other_machine,
                patient = target_node,
                ago
            );
            return CHECK.block(reason, UnblockCondition::At(view.now + (IDENTITY_MISMATCH_WINDOW - ago)));
        }
    }
    Ok(())
}

/// Whether the playbook needs only the hypervisor: every mutating step is a VM operation and the hypervisor reports the
/// VM as not running normally, or the playbook only raises the VM's CPU weight.
fn acts_via_hypervisor(ctx: &CheckContext<'_>) -> bool {
    let is_hypervisor_step = |step: &Action| step.class() == ActionClass::Harmless || matches!(step, Action::Vm { .. });
    ctx.playbook.only_raises_cpu_share()
        || ctx.playbook.steps.iter().all(is_hypervisor_step) && ctx.view.vm_health_problem(ctx.target_node).is_some()
}
