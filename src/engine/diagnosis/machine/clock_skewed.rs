//! A machine whose clock differs from defib's clock by more than etcd tolerates.
//!
//! Raised from [`RAISED_FROM`] beyond the measurement error, clear below [`CLEAR_BELOW`]. One second is where etcd
//! itself begins to warn of the clock of a peer (`rafthttp: the clock difference … is too high`). If every node
//! differs by the same time, the finding says whose clock jumped.

use std::time::Duration;

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{NodeName, ProbeKind, TalosMachine};
use crate::reason::{UnknownReason, reason};
use crate::threshold::{Side, Threshold, Unit};
use crate::time::{Human, Tick};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "clock-skewed",
    meaning: "the machine's clock is at least 1 s off defib's clock, measurement error excluded (clears below 0.5 s)",
    title: "the clock of {node} is wrong",
    next: &[
        "Compare it with its time server: `talosctl -n {address} time`.",
        "If all nodes are off by the same time, check their time server, and defib's host: `date`.",
    ],
    without_talos: &[],
    part: Component::Clock,
    ill: Ill::Short,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosMachine],
    timing: Timing::ms(15_000, 15_000),
    thresholds: &[&RAISED_FROM, &CLEAR_BELOW],
    assess,
};

pub(crate) static RAISED_FROM: Threshold = Threshold {
    finding: "clock-skewed",
    name: "raised-from",
    usual: 1.0,
    unit: Unit::Time,
    least: 0.05,
    most: 3_600.0,
    beside: None,
    source: "where etcd warns of a peer's clock (rafthttp)",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "clock-skewed",
    name: "clear-below",
    usual: 0.5,
    unit: Unit::Time,
    least: 0.0,
    most: 3_600.0,
    beside: Some(Side::AtMost(&RAISED_FROM)),
    source: "half of the limit that opens it",
};

/// Certificates are valid from some minutes or an hour before they were made. A clock that is off by more refuses them.
const BREAKS_CERTIFICATES: Duration = Duration::from_secs(3_600);
/// defib asks for a node's clock every 30 s.
const SEEN_WITHIN: Duration = Duration::from_secs(60);

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let machine = match view.get::<TalosMachine>(node) {
        Ok(machine) => machine,
        Err(why) => return Verdict::Unknown(why),
    };
    let Some(offset) = machine.clock_offset_ms else {
        return Verdict::Unknown(UnknownReason::Lacks(
            ProbeKind::TalosMachine,
            reason!("Talos did not report its time"),
        ));
    };
    let sure = offset.unsigned_abs().saturating_sub(machine.clock_uncertainty_ms);
    let ms = |threshold: &Threshold| u64::try_from(view.time(threshold).as_millis()).unwrap_or(u64::MAX);
    let limit_ms = ms(&RAISED_FROM);
    if sure < if was_open { ms(&CLEAR_BELOW) } else { limit_ms } {
        return Verdict::Clear;
    }
    let others = || view.nodes().iter().filter(|other| *other != node);
    let offset_of = |other| view.get::<TalosMachine>(other).ok().and_then(|machine| machine.clock_offset_ms);
    let alike = |other| offset_of(other).is_some_and(|theirs| theirs.abs_diff(offset) < limit_ms);
    let agree = others().count() > 0 && others().all(alike);
    let (ours, whose) = if agree { whose_clock(view, node) } else { (false, "") };
    let way = if offset < 0 { "behind" } else { "ahead of" };
    let by = Human(Duration::from_millis(offset.unsigned_abs()));
    Verdict::raised(format!("{by} {way} defib's clock (limit {}){whose}", Human(view.time(&RAISED_FROM))))
        .slight(ours || by.0 < BREAKS_CERTIFICATES)
}

/// All nodes agree against defib: whether defib's own clock is the wrong one, and that in words.
fn whose_clock(view: &View<'_>, node: &NodeName) -> (bool, &'static str) {
    let own = |at: Tick| view.world.own_clock.jumped.is_some_and(|own| at.since(own) <= SEEN_WITHIN);
    match view.world.windows.clock_jumped(node) {
        Some(at) if !own(at) => {
            (false, "; the clocks of all nodes jumped, and defib's did not: their time server is wrong")
        }
        Some(_) => (true, "; all nodes agree, and defib's own clock jumped"),
        None => (true, "; all nodes agree, so defib's clock is probably wrong"),
    }
}
