//! A machine that does not answer on any port: neither its programs nor its kernel do.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Seen};
use crate::reason::reason;
use crate::view::{Look, View};

pub(crate) static RULE: Rule = Rule {
    name: "machine-unreachable",
    meaning: "the ports of Talos (50000), etcd (2379) and the API server (6443) time out. The machine is off or frozen, or a firewall drops the traffic",
    title: "{node} does not answer on any port",
    next: &[
        "Check the power and console of {node}, on {own-host} with `qm status {vm}`. If it is frozen, power-cycle it.",
        "If it runs, check the network and the firewall between defib and {address}: `ping {address}`.",
    ],
    without_talos: &[],
    part: Component::Machine,
    ill: Ill::Dead,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: KINDS,
    // Three protocols have failed by then. Each was asked at once when the first one failed.
    timing: Timing::ms(700, 2_000),
    thresholds: &[],
    assess,
};

/// The probes that dial the machine's own address.
const KINDS: &[ProbeKind] = &[ProbeKind::TalosServices, ProbeKind::EtcdStatus, ProbeKind::Apiserver];

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let mut mute = Vec::new();
    let mut unseen = None;
    for &kind in KINDS {
        match view.look_node(node, kind) {
            Look::NotAsked => {}
            Look::Fresh(observation) if observation.seen.answered() => return Verdict::Clear,
            Look::Fresh(observation) => match &observation.seen {
                Seen::Unhealthy(failure) => mute.push(failure.to_string()),
                _ => unseen = unseen.or(view.look_node(node, kind).unknown(kind)),
            },
            look => unseen = unseen.or(look.unknown(kind)),
        }
    }
    match unseen {
        None if !mute.is_empty() => {
            let stage = view.last_stage(node).filter(|stage| *stage != "running");
            let stage = stage.map(|stage| format!("; Talos last reported the stage {stage}"));
            let meant = stage.is_some();
            mute.sort_unstable();
            mute.dedup();
            Verdict::raised(mute.join(", ") + &stage.unwrap_or_default()).own_reason(meant)
        }
        None => Verdict::Unknown(reason!("defib has no credential to ask it").into()),
        Some(why) => Verdict::Unknown(why),
    }
}
