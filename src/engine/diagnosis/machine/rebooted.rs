//! A machine that rebooted although nobody asked for it, as far as defib saw: a panic, a watchdog, or its power.
//!
//! Somebody asked if Talos reported another stage or stopped etcd, if a person stopped its VM, or if defib acted.

use std::time::Duration;

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, TalosMachine};
use crate::time::{Human, Tick};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "machine-rebooted",
    meaning: "the machine rebooted within the last 30 minutes, and defib saw no reboot, upgrade or shutdown before that. It has crashed, lost power, or was reset",
    title: "{node} rebooted unexpectedly",
    next: &[
        "If nobody reset it, check its power supply, and its console or its host's log for a kernel panic or a watchdog.",
    ],
    without_talos: &[],
    part: Component::Machine,
    ill: Ill::Aside,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosMachine, ProbeKind::TalosStage],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

/// Long enough to be read after the node is back.
const SHOWN_FOR: Duration = Duration::from_secs(30 * 60);
/// A machine may boot this long after somebody took it down.
const MEANT_FOR: Duration = Duration::from_secs(24 * 3_600);
/// A machine that defib has rebooted is back within this time.
const BACK_WITHIN: Duration = Duration::from_secs(15 * 60);

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let boot = view.world.windows.last_boot(node).filter(|at| view.now.since(*at) < SHOWN_FOR);
    let Some(boot) = boot else {
        return view.get::<TalosMachine>(node).map_or_else(Verdict::Unknown, |_| Verdict::Clear);
    };
    let ago = view.now.since(boot);
    // One shutdown explains one boot.
    let meant = |at: &Tick| boot.since(*at) <= MEANT_FOR && view.world.windows.boots_since(node, *at) <= 1;
    let ours = view.ledger.disruptions(view.clocks()).any(|age| age <= ago + BACK_WITHIN);
    if ours || view.world.meant.get(node).is_some_and(meant) {
        return Verdict::Clear;
    }
    Verdict::raised(format!("it booted {} ago", Human(ago.max(Duration::from_secs(1)))))
}
