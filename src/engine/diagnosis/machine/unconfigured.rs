//! A Talos that runs without the cluster's configuration: it waits in maintenance mode.
//!
//! It makes a CA of its own at each boot, and runs neither etcd nor an API server. A machine gets there after a reset,
//! or if it finds its disk too late (siderolabs/talos 9927). defib does not ask a server that it does not trust, so the
//! first step confirms it.

use crate::diagnosis::{Component, Ill, Rule, Tag};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Failure, ProbeKind, TlsFault};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "machine-unconfigured",
    meaning: "Talos on this node shows a certificate of an unknown CA, and the ports of etcd and the API server are closed. Talos is in maintenance mode, or another machine has this address",
    title: "{node} runs Talos without its configuration (maintenance mode)",
    next: &[
        "Confirm it: `talosctl -n {address} get disks --insecure` answers only in maintenance mode.",
        "If the system disk is in that list, reboot the machine once: Talos may have found the disk too late.",
        "If it comes up like this again, apply its configuration: `talosctl -n {address} apply-config --insecure -f controlplane.yaml`.",
    ],
    without_talos: &[],
    part: Component::Machine,
    ill: Ill::Wrong,
    class: Class::Degraded(Loss::Api),
    tags: &[Tag::OnlyWithTalos],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosServices, ProbeKind::EtcdStatus, ProbeKind::Apiserver],
    timing: Timing::ms(5_000, 2_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let failure = |kind| view.look_node(node, kind).failure();
    // Without a credential for etcd, defib asks it through this Talos.
    let closed = failure(ProbeKind::Apiserver) == Some(&Failure::Refused)
        && !view.look_node(node, ProbeKind::EtcdStatus).lives();
    let talos = view.look_node(node, ProbeKind::TalosServices);
    match (talos.failure(), talos.unknown(ProbeKind::TalosServices)) {
        _ if !closed => Verdict::Clear,
        (Some(Failure::Tls { fault: TlsFault::UnknownAuthority(_), detail }), _) => {
            Verdict::raised(format!("{detail}; neither etcd nor the API server runs"))
        }
        (_, Some(why)) => Verdict::Unknown(why),
        _ => Verdict::Clear,
    }
}
