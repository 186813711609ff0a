//! A machine whose kernel accepts connections while no process on it answers.
//!
//! Only the hypervisor can see the cause: from outside, a guest that lacks CPU time, waits for its disk, or is out of
//! memory looks the same. So every process that defib asks, at least [`VIEWS_MIN`], must fail to answer at the same
//! time. If the kernel does not answer either, the finding is `machine-unreachable`. Source: incident A of 2026-02, in
//! which one node froze completely while its address still answered.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::reason::reason;
use crate::view::{Look, View};

pub(crate) static RULE: Rule = Rule {
    name: "machine-frozen",
    meaning: "the machine accepts TCP connections, but Talos, etcd and the API server do not answer. It is frozen, gets no CPU time, or waits for its disk",
    title: "{node} accepts connections, but no program on it answers",
    next: &[
        "If {own-host} is busy, limit the busiest other VM there, and wait a minute: `qm set {neighbour} --cpulimit {cores}`.",
        "If it stays frozen, press the reset button of {node}, or on {own-host}: `qm reset {vm}`. Do not use `talosctl reset`: it erases the node.",
        "If it freezes again, check its storage.",
    ],
    without_talos: &[
        "Power-cycle {node} in its hypervisor or at its console.",
        "If it freezes again, check its storage.",
    ],
    part: Component::Machine,
    ill: Ill::Silent,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: KINDS,
    timing: Timing::ms(1_000, 2_000),
    thresholds: &[],
    assess,
};

/// One process of each kind: Talos, etcd and the API server.
const KINDS: &[ProbeKind] = &[ProbeKind::TalosServices, ProbeKind::EtcdStatus, ProbeKind::Apiserver];

/// If one process does not answer, that process hangs. If two do not answer at once, the machine is frozen.
const VIEWS_MIN: usize = 2;

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let mut silent = Vec::new();
    let mut unknown = None;
    for &kind in KINDS {
        let look = view.look_node(node, kind);
        match (look, look.failure()) {
            (Look::NotAsked, _) => {}
            // An open port shows only that the kernel works.
            _ if look.listens() => {}
            // If Talos does not answer, etcd does not answer through Talos either: one process hangs, not two.
            (_, Some(failure)) if failure.is_silence() && kind == ProbeKind::EtcdStatus && look.through_talos() => {}
            (_, Some(failure)) if failure.is_silence() => silent.push(kind.noun()),
            // A process answers. Or the kernel does not answer either, which is a finding of its own.
            (_, Some(_)) => return Verdict::Clear,
            _ if look.lives() => return Verdict::Clear,
            _ => unknown = unknown.or(look.unknown(kind)),
        }
    }
    match unknown {
        Some(why) => Verdict::Unknown(why),
        None if silent.len() >= VIEWS_MIN => Verdict::raised(format!("no response from {}", silent.join(", "))),
        None => {
            let reason = reason!(
                "{silent} of its servers do not answer, and {needed} are needed to tell",
                silent = silent.len(),
                needed = VIEWS_MIN
            );
            Verdict::Unknown(reason.into())
        }
    }
}
