//! Guard: nobody else works on the machine. Before defib takes a machine down, nobody works anywhere in the cluster.
//!
//! If Talos moves a service from one state to another, somebody works on it: a person, an upgrade, or machined itself.
//! The same is true of a machine in any stage but *running*, of one that Cluster API has paused or is about to replace,
//! of one that started a moment ago, and of a list of etcd members that changed a moment ago. `beneath` judges what
//! happens on the hypervisor. A step that only gives a machine more CPU time does not touch the machine, so only
//! `beneath` counts for it.
//!
//! The stage decides, and not what Talos calls *ready*: that is true in every stage but two, also in an upgrade. If a
//! machine does not report its stage, defib does not change it, with one exception. If the hypervisor reports that the
//! machine stands still or only spins, Talos on it cannot answer any more, and only a reset helps. If the hypervisor
//! reports that the machine works, defib does not change it without a stage, however unhealthy it is: Talos would have
//! to reboot it, and Talos does not answer.

use std::time::Duration;

use super::{Case, Check, Hold, Lift, vm_undisturbed};
use crate::action::ActionClass;
use crate::observation::{NodeName, ProbeKind, Replaced, Service, TalosServices, Target};
use crate::reason::{Reason, reason};
use crate::view::Look;
use crate::world::MARKS_COUNT_FOR;

pub(crate) static CHECK: Check = Check {
    name: "undisturbed",
    meaning: "nobody else works on the node: no service is starting or stopping, its stage in Talos is `running`, Cluster API has not paused it and will not replace it, and its VM is not locked, stopped on purpose or paused by a disk error. Before a node is taken down, the same is true of all nodes, none booted within 5 minutes, and etcd's member list has not changed for 10 minutes",
    takes_duration: false,
    needs,
    judge,
};

/// Talos's states of a service that is starting or stopping. A crash is nobody's work.
const ON_ITS_WAY: [&str; 6] = ["Initialized", "Preparing", "Waiting", "Pre", "Starting", "Stopping"];

/// The only stage in which nobody works on a machine, and in which it neither starts nor stops (Talos, `MachineStage`).
pub(crate) const RUNNING: &str = "running";

/// A machine waits in this stage for a kubelet that has failed, and Talos does not start that one again. Whoever starts
/// it helps the boot (seen on Talos 1.13.9).
const BOOTING: &str = "booting";

/// A machine that started this recently is still coming up.
const BOOTED_WITHIN: Duration = Duration::from_secs(5 * 60);

/// After a change of etcd's member list, defib waits this long for the cluster to settle.
const MEMBERS_WITHIN: Duration = Duration::from_secs(10 * 60);

fn needs(case: &Case<'_>) -> Vec<(Target, ProbeKind)> {
    let own = (case.target(), ProbeKind::TalosServices);
    // A repair does not wait for a management cluster that already does not answer.
    let marks = |node: &NodeName| answers(case, node).then(|| (case.view.node(node), ProbeKind::ClusterApi));
    match case.playbook.class() {
        ActionClass::Harmless => Vec::new(),
        _ if case.playbook.only_prioritises() => vec![(case.target(), ProbeKind::HypervisorVm)],
        ActionClass::Service => {
            let own = [own, (case.target(), ProbeKind::HypervisorVm), (case.target(), ProbeKind::TalosStage)];
            own.into_iter().chain(marks(case.patient)).collect()
        }
        ActionClass::Data | ActionClass::Disruptive | ActionClass::Erasing => {
            let kinds = [
                ProbeKind::TalosServices,
                ProbeKind::TalosMachine,
                ProbeKind::EtcdMembers,
                ProbeKind::HypervisorVm,
                ProbeKind::TalosStage,
            ];
            let of = |node| kinds.map(|kind| (case.view.node(node), kind)).into_iter().chain(marks(node));
            case.view.nodes().iter().flat_map(of).collect()
        }
    }
}

fn judge(case: &Case<'_>) -> Result<Reason, Hold> {
    let (view, patient) = (&case.view, case.patient);
    let class = case.playbook.class();
    if class == ActionClass::Harmless {
        return Ok(reason!("it changes nothing"));
    }
    if case.playbook.only_prioritises() {
        vm_undisturbed::is_quiet(case, patient)?;
        return Ok(reason!("nobody works on the VM of {patient}", patient));
    }
    cluster_api_leaves_it(case, patient)?;
    let look = view.look_node(patient, ProbeKind::TalosServices);
    let own = [ProbeKind::TalosServices, ProbeKind::TalosStage].into_iter();
    let own = own.filter(|kind| !view.settings.sources.contains(kind));
    let mut not_asked: Vec<&str> = own.map(|kind| kind.noun()).collect();
    let disruptive = class >= ActionClass::Disruptive;
    // If the hypervisor reports that the machine stands still or only spins, nobody on it can answer.
    let still = disruptive && view.ill_beneath(patient).is_some();
    if !matches!(look, Look::NotAsked) && look.facts().is_none() && !still {
        let why = view.why(patient, ProbeKind::TalosServices);
        return CHECK.hold(
            reason!("defib cannot see what runs on {patient}: {why}", patient, why),
            Lift::Fresh(ProbeKind::TalosServices),
        );
    }
    let everywhere = class >= ActionClass::Data;
    let machines: Vec<&NodeName> = view.nodes().iter().filter(|node| everywhere || *node == patient).collect();
    for node in &machines {
        let services =
            view.get::<TalosServices>(node).ok().map(|services| services.services.as_slice()).unwrap_or_default();
        if let Some(service) =
            services.iter().find(|service| ON_ITS_WAY.contains(&service.state.as_str()) && !service.has_crashed())
        {
            return CHECK.hold(on_its_way(node, service), Lift::Patient);
        }
    }
    for node in &machines {
        nobody_has_marked_it(case, node, still)?;
    }
    if view.settings.sources.contains(&ProbeKind::HypervisorVm) {
        for node in &machines {
            vm_undisturbed::is_quiet(case, node)?;
        }
    }
    if everywhere {
        for node in &machines {
            if let Some(up) = view.up_for(node).filter(|up| *up < BOOTED_WITHIN) {
                let reason = reason!("{node} booted {up} ago; defib waits {wait}", node, up, wait = BOOTED_WITHIN);
                return CHECK.hold(reason, Lift::At(case.now.mono + (BOOTED_WITHIN - up)));
            }
        }
        if let Some(age) =
            view.world.membership.changed().map(|at| view.now.since(at)).filter(|age| *age < MEMBERS_WITHIN)
        {
            let reason =
                reason!("etcd's member list changed {age} ago; defib waits {wait}", age, wait = MEMBERS_WITHIN);
            return CHECK.hold(reason, Lift::At(case.now.mono + (MEMBERS_WITHIN - age)));
        }
        for kind in [ProbeKind::TalosMachine, ProbeKind::EtcdMembers] {
            if !view.settings.sources.contains(&kind) {
                not_asked.push(kind.noun());
            }
        }
    }
    let place = if everywhere { "anywhere".to_owned() } else { format!("on {patient}") };
    Ok(match not_asked.join(", ") {
        none if none.is_empty() => reason!("no maintenance is under way {place}", place),
        probes => reason!("no maintenance is under way {place} (defib does not check {probes})", place, probes),
    })
}

/// What Talos does with a service, and Talos's own word for that state.
fn on_its_way(node: &NodeName, service: &Service) -> Reason {
    let (service, state) = (&service.id, &service.state);
    match state.as_str() {
        "Stopping" => reason!("{service} on {node} is stopping (Talos state: {state})", service, node, state),
        _ => reason!("{service} on {node} is starting (Talos state: {state})", service, node, state),
    }
}

/// Neither Talos's stage nor a mark of Cluster API shows that somebody works on a node. An unknown stage blocks on the
/// playbook's own node, unless its machine stands still.
fn nobody_has_marked_it(case: &Case<'_>, node: &NodeName, still: bool) -> Result<(), Hold> {
    let kind = ProbeKind::TalosStage;
    match case.view.stage(node) {
        Ok(BOOTING) if case.playbook.only_starts() => {}
        Ok(stage) if stage != RUNNING => {
            let reason =
                reason!("Talos reports the stage of {node} as {stage}; defib waits until it is running", node, stage);
            return CHECK.hold(reason, Lift::Patient);
        }
        Err(why) if node == case.patient && !still && case.view.settings.sources.contains(&kind) => {
            return CHECK.hold(
                reason!("defib cannot tell whether {node} is being upgraded or rebooted: {why}", node, why),
                Lift::Fresh(kind),
            );
        }
        _ => {}
    }
    cluster_api_leaves_it(case, node)
}

/// The last marks that still count block. Silence alone does not: the management cluster may be the one that is down.
/// The playbook's own node is judged before anything else, because a deleted machine reports nothing.
fn cluster_api_leaves_it(case: &Case<'_>, node: &NodeName) -> Result<(), Hold> {
    let Some((marks, age)) = case.view.cluster_api(node) else { return Ok(()) };
    let (mark, lifts) = match (&marks.paused, marks.replaced) {
        (Some(what), _) => (
            reason!("Cluster API: {what} of {node} is paused. Resume it there to allow repairs", what, node),
            Lift::Person,
        ),
        (_, Some(Replaced::Deleted)) => (reason!("Cluster API has deleted the machine of {node}", node), Lift::Person),
        (_, Some(Replaced::Deleting)) => {
            (reason!("Cluster API is deleting the machine of {node}", node), Lift::Patient)
        }
        _ if marks.remediated => {
            (reason!("Cluster API is about to replace the machine of {node}", node), Lift::Patient)
        }
        (_, Some(Replaced::Marked)) => {
            (reason!("Cluster API: the machine of {node} is marked for deletion", node), Lift::Patient)
        }
        (_, Some(Replaced::Updating)) => {
            (reason!("Cluster API is updating the machine of {node}", node), Lift::Patient)
        }
        (_, Some(Replaced::Outdated)) => (
            reason!("Cluster API: the machine of {node} is outdated, and a roll-out will replace it", node),
            Lift::Patient,
        ),
        (None, None) => return Ok(()),
    };
    if answers(case, node) {
        return CHECK.hold(mark, lifts);
    }
    let reason = reason!(
        "{mark}. That was its last answer, which counts for {hour}: it does not answer now",
        mark,
        hour = MARKS_COUNT_FOR
    );
    CHECK.hold(reason, Lift::At(case.now.mono + MARKS_COUNT_FOR.saturating_sub(age)))
}

/// Cluster API answered the last question about this node.
fn answers(case: &Case<'_>, node: &NodeName) -> bool {
    case.view.look_node(node, ProbeKind::ClusterApi).facts().is_some()
}
