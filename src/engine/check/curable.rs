//! Guard: defib knows of no fault that this step cannot fix.
//!
//! No restart fixes these faults:
//!
//! - The API server's last lines name a flag, a file, a certificate or a KMS. It will crash again at the same place. If
//!   they name nothing, or cannot be read, one run that did not help blocks the next.
//! - The kubelet reports why it does not run the API server's pod (no image, no sandbox, pod not admitted), or its
//!   runtime is still pulling the image. Another kubelet, or a reboot, would report the same, and begin the pull again.
//! - Talos reports that it cannot write the static pods. It fails at the same place after a reboot.
//! - The kernel reports that a disk fails. Whatever starts reads and writes that disk, and the machine may not come
//!   back from a reboot.
//! - A machine that is not one of our API servers answers at the VIP.
//! - The API server could not use etcd while etcd served everybody else.
//! - The API server's machine, or etcd, gets too little CPU time.
//! - Most node leases have stopped although an API server is ready. No kubelet can write, and a new one could not
//!   either.
//! - etcd is full or corrupt, and refuses writes. An API server writes when it starts.
//! - etcd still starts, or waits for a leader. It would begin anew.
//! - The hypervisor's own cluster has no quorum. It would refuse the order, which still counts against the limits.
//! - Several nodes have the fault ([`shared`]).
//!
//! A log that defib cannot read proves nothing. So no machine is rebooted through a Talos that does not give its logs.
//! The restart of a service goes on without them: it cannot lose the machine.

pub(crate) mod shared;

use super::{Case, Check, Hold, Lift};
use crate::action::{Action, ActionClass, VmDeed};
use crate::diagnosis::apiserver::node_leases_stopped;
use crate::diagnosis::etcd::{corrupt, member_waiting, no_space, word};
use crate::diagnosis::host::no_quorum;
use crate::diagnosis::host::vm_unprioritised::has_priority;
use crate::diagnosis::machine::{host_starved, kubelet_wedged, pods_not_written};
use crate::finding::Layer;
use crate::ledger::CURED_NOTHING_FOR;
use crate::observation::{Cause, Ending, HypervisorHost, NodeName, ProbeKind, Target, VirtualMachine};
use crate::reason::{Reason, UnknownReason, reason};
use crate::view::{DISK_ERRS_FOR, VipStranger};

pub(crate) static CHECK: Check = Check {
    name: "curable",
    meaning: "defib knows of no fault that this repair cannot fix, such as: the kubelet reports why the API server's pod does not run, the API server crashed with an error that will return, it cannot use an etcd that works, it or etcd gets too little CPU time, the disk has errors, etcd still starts or refuses writes, Proxmox has no quorum, several nodes got the same fault within a minute or most nodes within five, most nodes cannot renew their lease, or another machine has the VIP. Before a reboot, the node's logs must be readable. If the cause of a crash is unknown, a playbook that did not help is not repeated on the node for an hour",
    takes_duration: false,
    needs,
    judge,
};

fn needs(case: &Case<'_>) -> Vec<(Target, ProbeKind)> {
    let mut kinds = Vec::new();
    if case.playbook.steps.iter().any(restarts) {
        kinds.push(ProbeKind::TalosDmesg);
    }
    // defib does not read that log while the container runs.
    if wants_the_pod(case) && case.view.apiserver_container_runs(case.patient) == Some(false) {
        kinds.push(ProbeKind::TalosKubeletLog);
    }
    if only_sooner(case) {
        kinds.extend([ProbeKind::TalosMachine, ProbeKind::HypervisorVm]);
    }
    if needs_quorum_of_hosts(case) {
        kinds.push(ProbeKind::HypervisorHost);
    }
    kinds.into_iter().map(|kind| (case.target(), kind)).collect()
}

fn judge(case: &Case<'_>) -> Result<Reason, Hold> {
    if case.playbook.class() == ActionClass::Harmless {
        return Ok(reason!("it changes nothing"));
    }
    the_pod_is_written(case)?;
    the_pod_can_run(case)?;
    it_gets_its_time(case)?;
    it_ends_no_more(case)?;
    it_may_use_etcd(case)?;
    etcd_takes_writes(case)?;
    kubelets_can_write(case)?;
    the_disks_work(case)?;
    nobody_else_has_the_address(case)?;
    the_hosts_have_quorum(case)?;
    etcd_has_started(case)?;
    shared::the_fault_is_its_own(case)?;
    the_logs_were_read(case)?;
    Ok(reason!("defib knows of no fault that this repair cannot fix"))
}

/// The playbook answers a fault of the API server or of its pod.
fn wants_the_pod(case: &Case<'_>) -> bool {
    let finding = case.playbook.when.finding;
    case.playbook.class() > ActionClass::Harmless
        && (finding.layer() == Layer::Apiserver || finding.name == kubelet_wedged::RULE.name)
}

/// The action starts something that reads and writes the machine's disks.
fn restarts(action: &Action) -> bool {
    match action {
        Action::RestartService { .. }
        | Action::StartService { .. }
        | Action::RestartContainer { .. }
        | Action::ReplaceMember { .. }
        | Action::RebootNode { .. } => true,
        Action::Vm { deed, .. } => matches!(deed, VmDeed::Start | VmDeed::Reset),
        Action::CollectEvidence | Action::ReclaimSpace { .. } | Action::MoveLeader { .. } => false,
    }
}

fn the_pod_is_written(case: &Case<'_>) -> Result<(), Hold> {
    let node = case.patient;
    let failed = pods_not_written::recent(&case.view, node).filter(|_| wants_the_pod(case));
    let Some((failure, ago)) = failed else { return Ok(()) };
    let reason = reason!(
        "Talos on {node} cannot write the static pods ({ago} ago: {said}). This repair would not help",
        node,
        ago,
        said = failure.line
    );
    CHECK.hold(reason, Lift::Patient)
}

fn the_pod_can_run(case: &Case<'_>) -> Result<(), Hold> {
    let view = &case.view;
    let Some((trouble, ago)) = view.pod_trouble(case.patient).filter(|_| wants_the_pod(case)) else { return Ok(()) };
    let (what, said) = (trouble.what.words(), &trouble.said);
    CHECK.hold(
        reason!(
            "the kubelet of {node} {what} ({ago} ago: {said}). This repair would not help",
            node = case.patient,
            what,
            ago,
            said
        ),
        Lift::Patient,
    )
}

/// The playbook restarts a kubelet only so that the API server starts sooner.
fn only_sooner(case: &Case<'_>) -> bool {
    case.playbook.steps.iter().any(|step| matches!(step, Action::RestartService { .. }))
        && case.playbook.when.finding.layer() == Layer::Apiserver
}

/// An API server that lacks CPU time, or whose etcd does, crashes again however soon it starts. The restart then counts
/// as one that did not help. A starved etcd serves now and then, so one answer proves nothing. A machine that has
/// priority on its host already gets all CPU time that there is.
fn it_gets_its_time(case: &Case<'_>) -> Result<(), Hold> {
    let (view, patient) = (&case.view, case.patient);
    if !only_sooner(case) || case.person.is_some() {
        return Ok(());
    }
    let first = |node: &NodeName| view.get::<VirtualMachine>(node).is_ok_and(has_priority);
    let starved = |node: &NodeName| host_starved::lack(view, node).is_ok_and(|lack| lack.is_much(view)) && !first(node);
    // A starved machine may be too slow to report that. A value that needs a second look proves nothing yet.
    if let (Err(why), false) = (host_starved::lack(view, patient), first(patient))
        && !matches!(why, UnknownReason::OneLook(_))
        && view.settings.sources.contains(&ProbeKind::TalosMachine)
    {
        let reason = reason!("defib cannot tell whether {node} gets enough CPU time: {why}", node = patient, why);
        return CHECK.hold(reason, case.answer(ProbeKind::TalosMachine));
    }
    let carry_etcd = view.nodes().iter().filter(|node| view.etcd_serving(node) && !starved(node)).count();
    let who = if starved(patient) {
        Some(patient)
    } else {
        view.nodes().iter().find(|node| carry_etcd < view.quorum() && starved(node))
    };
    match who {
        Some(node) => {
            let reason = reason!(
                "{node} gets too little CPU time, so the API server of {patient} may crash again. Give {node} a larger share of its host, or limit the other VMs there",
                node,
                patient
            );
            CHECK.hold(reason, Lift::Clears(host_starved::RULE.name))
        }
        None => Ok(()),
    }
}

/// An API server that named the cause of its crash crashes again while that cause lasts.
fn it_ends_no_more(case: &Case<'_>) -> Result<(), Hold> {
    let (view, node, playbook) = (&case.view, case.patient, &case.playbook.name);
    if !wants_the_pod(case) || view.apiserver_container_runs(node) != Some(false) {
        return Ok(());
    }
    let cause = match view.ending(node) {
        Some((Ending { cause, said, .. }, ago)) if cause.lasts() => {
            let reason = reason!(
                "the API server of {node} {what} ({ago} ago: {said}). It will crash again until you fix that",
                node,
                what = cause.words(),
                ago,
                said
            );
            return CHECK.hold(reason, Lift::Patient);
        }
        ending => ending.map_or(Cause::Unsaid, |(ending, _)| ending.cause),
    };
    // A restart that did not help then will not help now.
    let failed = case.ledger.failed_here(view.cluster, node, playbook, case.now);
    match failed.filter(|_| only_sooner(case) && cause != Cause::Etcd && case.person.is_none()) {
        Some(ago) => CHECK.hold(
            reason!(
                "{playbook} did not help on {node} {ago} ago, and the cause of the crash is unknown. Read the API server's log",
                playbook,
                node,
                ago
            ),
            Lift::At(view.now + CURED_NOTHING_FOR.saturating_sub(ago)),
        ),
        None => Ok(()),
    }
}

/// An API server that cannot use etcd fails again, however it is started.
fn it_may_use_etcd(case: &Case<'_>) -> Result<(), Hold> {
    let node = case.patient;
    match case.view.world.etcd_access.failed(node, case.view.now).filter(|_| wants_the_pod(case)) {
        Some(ago) => CHECK.hold(
            reason!(
                "the API server of {node} could not use etcd {ago} ago, although etcd worked. This repair would not help. Check its client certificate for etcd, and port 2379",
                node,
                ago
            ),
            Lift::Patient,
        ),
        None => Ok(()),
    }
}

/// An API server that cannot write ends during its start. One that still runs would not come back.
fn etcd_takes_writes(case: &Case<'_>) -> Result<(), Hold> {
    let alarms = [("NOSPACE", &no_space::RULE), ("CORRUPT", &corrupt::RULE)];
    let raised = alarms.into_iter().find(|(alarm, _)| wants_the_pod(case) && case.view.alarm(alarm).is_some());
    let Some((alarm, rule)) = raised else { return Ok(()) };
    let reason = reason!("etcd refuses writes (alarm {alarm}), so no API server can start", alarm);
    CHECK.hold(reason, Lift::Clears(rule.name))
}

/// If most kubelets cannot write, a new kubelet cannot write either, nor can kube-vip.
fn kubelets_can_write(case: &Case<'_>) -> Result<(), Hold> {
    let restarts = |action: &Action| matches!(action, Action::RestartService { .. } | Action::RestartContainer { .. });
    if !case.playbook.steps.iter().any(restarts) {
        return Ok(());
    }
    if let Some(left) = node_leases_stopped::settling(&case.view) {
        let reason = reason!("an API server is ready again, and most nodes have not renewed their lease yet");
        return CHECK.hold(reason, Lift::At(case.view.now + left));
    }
    let Ok(Some(leases)) = node_leases_stopped::stopped(&case.view) else { return Ok(()) };
    CHECK.hold(
        reason!(
            "{stopped} of {moved} nodes have not renewed their lease for {still_for}, although an API server is ready. This repair would not help. Check the kubelets' certificates and the API address that they use",
            stopped = leases.stopped,
            moved = leases.moved,
            still_for = leases.still_for
        ),
        Lift::Clears(node_leases_stopped::RULE.name),
    )
}

/// Without a quorum, Proxmox still resumes and resets a VM.
fn needs_quorum_of_hosts(case: &Case<'_>) -> bool {
    matches!(case.playbook.step_that_hurts(), Some(Action::Vm { deed: VmDeed::Start | VmDeed::Prioritise, .. }))
}

fn the_hosts_have_quorum(case: &Case<'_>) -> Result<(), Hold> {
    if needs_quorum_of_hosts(case) && case.view.get::<HypervisorHost>(case.patient).is_ok_and(|host| host.no_quorum) {
        let reason = reason!("Proxmox has no quorum, and would refuse this order. On a host: `pvecm status`");
        return CHECK.hold(reason, Lift::Clears(no_quorum::RULE.name));
    }
    Ok(())
}

fn etcd_has_started(case: &Case<'_>) -> Result<(), Hold> {
    let node = case.patient;
    // A member that is replaced loses its data anyway.
    let ends_it = case.playbook.steps.iter().any(Action::takes_etcd_down) && !case.playbook.only_by_hand();
    if (ends_it || wants_the_pod(case)) && word::starts(&case.view, node) {
        let reason = reason!("etcd on {node} still starts, or waits for a leader. This repair would not help", node);
        return CHECK.hold(reason, Lift::Clears(member_waiting::RULE.name));
    }
    Ok(())
}

fn the_logs_were_read(case: &Case<'_>) -> Result<(), Hold> {
    if !matches!(case.playbook.step_that_hurts(), Some(Action::RebootNode { .. } | Action::ReplaceMember { .. })) {
        return Ok(());
    }
    let (view, node) = (&case.view, case.patient);
    let unread =
        |kind: &ProbeKind| view.settings.sources.contains(kind) && view.look_node(node, *kind).facts().is_none();
    let Some(kind) = needs(case).into_iter().map(|(_, kind)| kind).find(unread) else { return Ok(()) };
    let reason = reason!(
        "defib cannot read a log of {node} ({why}). It may show a fault that a reboot makes worse",
        node,
        why = view.why(node, kind)
    );
    CHECK.hold(reason, Lift::Fresh(kind))
}

fn the_disks_work(case: &Case<'_>) -> Result<(), Hold> {
    // Every member writes a change of etcd's data.
    let everywhere = case.playbook.steps.iter().any(|step| step.class() == ActionClass::Data);
    if !everywhere && !case.playbook.steps.iter().any(restarts) {
        return Ok(());
    }
    let nodes = case.view.nodes().iter().filter(|node| everywhere || *node == case.patient);
    nodes.into_iter().try_for_each(|node| its_disks_work(case, node))
}

fn its_disks_work(case: &Case<'_>, node: &NodeName) -> Result<(), Hold> {
    let Some((error, ago)) = case.view.failing_disk(node) else { return no_line_says_otherwise(case, node) };
    let lifts = if error.lasts { Lift::Person } else { Lift::At(case.view.now + (DISK_ERRS_FOR - ago)) };
    let way_out = if error.lasts { ". Repair the disk, then reboot the node yourself" } else { "" };
    let reason = reason!(
        "the disk {device} of {node} has errors ({ago} ago: {line}){way_out}",
        device = error.device,
        node,
        ago,
        line = error.line,
        way_out
    );
    CHECK.hold(reason, lifts)
}

/// Anybody can send a line. So it blocks for an hour at most, and never blocks an operator's command.
fn no_line_says_otherwise(case: &Case<'_>, node: &NodeName) -> Result<(), Hold> {
    let said = case.view.by_hearsay(node, |view| view.failing_disk(node).map(|(error, ago)| (error.clone(), ago)));
    let Some((error, ago)) = said.filter(|(_, ago)| *ago < DISK_ERRS_FOR && case.person.is_none()) else {
        return Ok(());
    };
    let reason = reason!(
        "a received log line says that the disk {device} of {node} has errors ({ago} ago: {line})",
        device = error.device,
        node,
        ago,
        line = error.line
    );
    CHECK.hold(reason, Lift::At(case.view.now + (DISK_ERRS_FOR - ago)))
}

/// While another machine answers at the VIP, a restart of the VIP's manager does not help. A node whose own machine
/// says that it has the address can give it up.
fn nobody_else_has_the_address(case: &Case<'_>) -> Result<(), Hold> {
    let is_holder = case.view.vip_holder_by_machine() == Some(case.patient);
    if case.playbook.when.finding.layer() != Layer::Vip || is_holder {
        return Ok(());
    }
    match case.view.vip_stranger() {
        Some(VipStranger { ours, is }) => {
            let way_out = if ours { "" } else { ". Find out which machine it is" };
            CHECK.hold(reason!("{is}. This repair would not help{way_out}", is, way_out), case.answer(ProbeKind::Vip))
        }
        None => Ok(()),
    }
}
