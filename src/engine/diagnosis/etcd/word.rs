//! What defib knows of a voter's part in quorum, and who reports it.
//!
//! Only these prove that etcd has no quorum: members that report no leader, members that answer but let a linearizable
//! read time out, and members whose process is gone, as their machine or their API server shows. A port that
//! refuses, a certificate that is not accepted, a missing permission, or an answer that does not come from etcd say
//! something about defib's access only. The member behind it may serve everybody else. But a machine that refuses every
//! port runs nothing, as while it boots: its member is silent.

use crate::lapses::Lapse;
use crate::observation::{
    EtcdMembers, EtcdMetrics, EtcdStatus, Facts, Failure, NodeName, ProbeKind, Stage, TalosServices, Target,
    VirtualMachine,
};
use crate::reason::{UnknownReason, reason};
use crate::view::{Look, View};

/// One voter's part in quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Word {
    /// A linearizable read through it succeeded: there is a quorum.
    Serves,
    /// It reports that it has no leader, in this term.
    NoLeader(u64),
    /// It answers, but linearizable reads through it time out.
    ReadsHang,
    /// It has not answered since it started, and no API server shows that etcd serves others.
    Waits,
    /// Its process is gone, and why defib knows that.
    Absent(String),
    /// Neither the member nor anything on the way to it answers, or its machine refuses every port.
    Silent,
    /// Its part is unknown, and why.
    Unheard(UnknownReason),
}

impl Word {
    /// It takes no part in any quorum, as etcd or its machine reports.
    pub(crate) fn is_out(&self) -> bool {
        matches!(self, Word::NoLeader(_) | Word::ReadsHang | Word::Waits | Word::Absent(_))
    }
}

/// What is known of the member on this node.
pub(crate) fn word(view: &View<'_>, node: &NodeName) -> Word {
    let (reads, status) = (ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdStatus);
    let read = view.look_node(node, reads);
    if read.facts().is_some() {
        return Word::Serves;
    }
    if let Ok(says) = view.get::<EtcdStatus>(node) {
        return match read.failure() {
            // If defib asks for no reads, the member's own report is all there is.
            Some(Failure::Timeout(Stage::Response)) if says.leader != 0 => Word::ReadsHang,
            Some(_) if says.leader == 0 => Word::NoLeader(says.term),
            None if says.leader == 0 && matches!(read, Look::NotAsked) => Word::NoLeader(says.term),
            _ => Word::Unheard(view.why(node, reads)),
        };
    }
    if let Some(why) = absent(view, node).or_else(|| gone(view, node)) {
        return Word::Absent(why);
    }
    let look = view.look_node(node, status);
    let ready = |node: &NodeName| view.apiserver_ready(node);
    match look.failure() {
        _ if starts(view, node) && !view.nodes().iter().any(ready) => Word::Waits,
        Some(Failure::Refused) if refuses_everything(view, node) => Word::Silent,
        Some(Failure::Refused) => Word::Unheard(closed(view, node)),
        Some(failure) if failure.is_silence() => Word::Silent,
        // The machine answers, but this port does not: something on the way drops the traffic.
        Some(Failure::Unreachable | Failure::Timeout(_)) if machine_answers(view, node) => {
            Word::Unheard(reason!("{why}, but the machine answers", why = view.why(node, status)).into())
        }
        Some(Failure::Unreachable | Failure::Timeout(_)) => Word::Silent,
        _ => Word::Unheard(view.why(node, status)),
    }
}

/// Whether the member runs and has not answered since it started. If that is unknown, it counts as waiting.
pub(crate) fn waits(view: &View<'_>, node: &NodeName) -> bool {
    let look = view.look_node(node, ProbeKind::EtcdStatus);
    if !look.failure().is_some_and(Failure::is_silence) || absent(view, node).is_some() {
        return false;
    }
    let etcd = view.get::<TalosServices>(node).ok().and_then(|services| services.service("etcd"));
    let answered = view.world.hearing.of(node).answered || etcd.is_some_and(|etcd| etcd.was_healthy);
    // The metrics port answers from the start. A member that hangs answers there no more.
    let scraped = view.world.latest(&view.node(node), ProbeKind::EtcdMetrics).map(|seen| seen.sent);
    let leaderless = view.get::<EtcdMetrics>(node).is_ok_and(|metrics| metrics.has_leader == Some(false))
        && scraped >= view.world.hearing.of(node).silent_since;
    // Through a Talos that does not answer, defib knows nothing of etcd.
    (leaderless || !answered) && (etcd.is_some() || !look.through_talos())
}

/// The same on a machine that is not frozen.
pub(crate) fn starts(view: &View<'_>, node: &NodeName) -> bool {
    let (talos, api) = (view.look_node(node, ProbeKind::TalosServices), view.look_node(node, ProbeKind::Apiserver));
    waits(view, node) && (talos.lives() || api.lives() || api.failure() == Some(&Failure::Refused))
}

/// How defib knows that no etcd process runs on this node: from Talos, or from the hypervisor.
pub(crate) fn absent(view: &View<'_>, node: &NodeName) -> Option<String> {
    let service = view.get::<TalosServices>(node).ok().and_then(|services| services.service("etcd"));
    if let Some(etcd) = service.filter(|etcd| !etcd.is_running()) {
        return Some(format!("Talos reports etcd as {}", etcd.state));
    }
    let vm = view.get::<VirtualMachine>(node).ok().filter(|vm| vm.state.is_off())?;
    Some(format!("{} reports the VM as {}", vm.host, vm.state))
}

/// The same where Talos says nothing, by two weak signs. The port refuses defib, and there is a second sign that a
/// firewall for this port would not cause.
pub(crate) fn gone(view: &View<'_>, node: &NodeName) -> Option<String> {
    if !refuses(view, node, ProbeKind::EtcdStatus) || view.get::<TalosServices>(node).is_ok() {
        return None;
    }
    let closed = || "its port and its API server's are closed".to_owned();
    missed(view, node).or_else(|| both_closed(view, node).then(closed))
}

/// How others show that a member whose port is closed is gone.
fn missed(view: &View<'_>, node: &NodeName) -> Option<String> {
    if view.world.lapses.of(node).is_some_and(Lapse::failed_at_etcd) {
        return Some("its port is closed, and the API server beside it failed at etcd".to_owned());
    }
    // k3s runs etcd and the API server in one process, so both end together.
    let leaderless = |other| view.get::<EtcdStatus>(other).is_ok_and(|says| says.leader == 0);
    if refuses(view, node, ProbeKind::Apiserver) && view.nodes().iter().any(leaderless) {
        return Some("its port and its API server's are closed, and the others have no leader".to_owned());
    }
    view.leader_without(node).map(|peer| format!("its port is closed, and etcd on {peer} receives nothing from it"))
}

/// The weakest sign: its API server's port is closed, too, and it has served, or its peers serve and list a voter for
/// every node. A firewall for both ports looks the same. So the sign does not count while the VIP works although no
/// member serves defib.
fn both_closed(view: &View<'_>, node: &NodeName) -> bool {
    let vip = view.look(&Target::Vip(view.cluster.clone()), ProbeKind::Vip);
    let works_unseen = matches!(vip.facts(), Some(Facts::Vip(vip)) if vip.ready)
        && !view.nodes().iter().any(|peer| view.etcd_serving(peer));
    let lists_every_node = |peer: &NodeName| {
        let members = view.get::<EtcdMembers>(peer).ok().filter(|_| view.etcd_serving(peer));
        members.is_some_and(|list| list.members.iter().filter(|member| !member.learner).count() >= view.nodes().len())
    };
    let is_member = || view.world.hearing.of(node).has_served || view.nodes().iter().any(lists_every_node);
    refuses(view, node, ProbeKind::Apiserver) && is_member() && !works_unseen
}

/// Only defib misses the member. It may still serve others, behind a broken network or a firewall.
pub(crate) fn may_serve_others(view: &View<'_>, node: &NodeName) -> bool {
    match word(view, node) {
        Word::Silent => true,
        Word::Absent(_) => absent(view, node).is_none() && missed(view, node).is_none(),
        _ => false,
    }
}

fn refuses(view: &View<'_>, node: &NodeName, kind: ProbeKind) -> bool {
    view.look_node(node, kind).failure() == Some(&Failure::Refused)
}

/// What a port that refuses means.
pub(crate) fn closed(view: &View<'_>, node: &NodeName) -> UnknownReason {
    match view.get::<TalosServices>(node).ok().and_then(|services| services.service("etcd")) {
        Some(_) => reason!("etcd's port refuses defib, but Talos reports etcd as running").into(),
        None => {
            let why = view.why(node, ProbeKind::TalosServices);
            reason!("etcd's port refuses defib, and Talos does not report whether etcd runs ({why})", why).into()
        }
    }
}

/// A firewall for etcd's port leaves Talos's port or that of the API server open to somebody who watches them.
pub(crate) fn refuses_everything(view: &View<'_>, node: &NodeName) -> bool {
    [ProbeKind::TalosServices, ProbeKind::Apiserver].into_iter().all(|kind| refuses(view, node, kind))
}

fn machine_answers(view: &View<'_>, node: &NodeName) -> bool {
    let answers = |kind| view.look_node(node, kind).answered();
    [ProbeKind::TalosServices, ProbeKind::Apiserver].into_iter().any(answers)
}

/// Whether the voters that are not known to be out could be a quorum, and why some of them are unknown.
pub(crate) struct Count {
    /// Voters that are out, as they or their machines report.
    pub(crate) out: usize,
    /// Voters that answer, and report no leader or let reads time out.
    pub(crate) complaining: usize,
    /// Why one of the unknown voters is unknown.
    pub(crate) unheard: Option<UnknownReason>,
    /// All voters but those that are out are too few for a quorum, whatever they do.
    pub(crate) too_few: bool,
}

/// Counts every voter; none if one of them serves.
pub(crate) fn count(view: &View<'_>) -> Option<Count> {
    let votes = |node: &&NodeName| !view.get::<EtcdStatus>(node).is_ok_and(|status| status.learner);
    let mut count = Count { out: 0, complaining: 0, unheard: None, too_few: false };
    for node in view.nodes().iter().filter(votes) {
        match word(view, node) {
            Word::Serves => return None,
            word if word.is_out() => {
                count.out += 1;
                count.complaining += usize::from(!matches!(word, Word::Absent(_)));
            }
            Word::Unheard(why) => count.unheard = count.unheard.or_else(|| Some(why.of(node))),
            _ => {}
        }
    }
    count.too_few = view.voters().saturating_sub(count.out) < view.quorum();
    Some(count)
}
