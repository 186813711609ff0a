//! A member whose process is proven absent, as its machine reports. A port that refuses proves nothing alone, because a
//! firewall may refuse instead. Without Talos a second sign decides: its API server or its peers miss it, too.

use super::word::{closed, gone};
use crate::diagnosis::without_talos::{END_BACK_OFF, ETCD_LOG, KUBELET_LOG};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Failure, ProbeKind, TalosServices};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-member-down",
    meaning: "Talos reports that etcd does not run on this node. Or, without Talos, etcd's port refuses defib and the API server on the same node fails at etcd, or is gone too, or the other members receive nothing from this one. etcd works on while a majority of its members runs",
    title: "etcd on {node} does not run",
    next: &[
        "If it does not start again within a minute, see why: `talosctl -n {address} logs etcd`.",
        "If the log names no cause, and the other members work, reboot the node: `talosctl -n {address} reboot`.",
    ],
    without_talos: &[ETCD_LOG, KUBELET_LOG, END_BACK_OFF],
    part: Component::Member,
    ill: Ill::Dead,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdStatus, ProbeKind::TalosServices, ProbeKind::Apiserver],
    timing: Timing::ms(300, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let look = view.look_node(node, ProbeKind::EtcdStatus);
    if look.facts().is_some() {
        return Verdict::Clear;
    }
    let service = view.get::<TalosServices>(node).ok().and_then(|services| services.service("etcd"));
    if let Some(etcd) = service.filter(|etcd| !etcd.is_running()) {
        let said = if etcd.said.is_empty() { String::new() } else { format!(" ({})", etcd.said) };
        return Verdict::raised(format!("Talos reports etcd as {}{said}", etcd.state)).own_reason(!etcd.has_failed());
    }
    if let Some(why) = gone(view, node) {
        return Verdict::raised(why);
    }
    match look.failure() {
        // A member that starts again reads its log before it listens.
        Some(failure) if failure.proves_absent() && was_open => {
            Verdict::raised("etcd's port is still closed".to_owned())
        }
        Some(failure) if failure.proves_absent() => Verdict::Unknown(closed(view, node)),
        // A process that is just dying resets its connections. If the member was down before, it still is.
        Some(Failure::Reset) if was_open => Verdict::raised("etcd resets its connections".to_owned()),
        // Without a credential, its open port is all that shows its return.
        _ if was_open && look.listens() => Verdict::Clear,
        Some(failure) if failure.is_silence() && look.through_talos() && service.is_none() => {
            Verdict::Unknown(reason!("Talos gets no answer from etcd, which may be stopped or hang").into())
        }
        Some(failure) if failure.is_silence() => Verdict::Clear,
        _ => Verdict::Unknown(look.why(ProbeKind::EtcdStatus)),
    }
}
