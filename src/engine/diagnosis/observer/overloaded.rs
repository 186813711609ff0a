//! defib itself runs late: it measures its own delay instead of a server's, and reports timeouts that no server caused.
//!
//! Raised from [`RAISED_FROM`] by which defib's timers run late, clear below [`CLEAR_BELOW`]. The limit is a third of
//! the shortest deadline, 1.5 s. This finding explains no other.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::threshold::{Side, Threshold, Unit};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "observer-overloaded",
    meaning: "defib's own timers run at least 500 ms late (clears below 200 ms), so a part of each measured delay is defib's own",
    title: "defib's host is too busy for defib to measure well",
    next: &["Give defib's host more CPU time, or move other work away: `top`."],
    without_talos: &[],
    part: Component::Own,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[],
    timing: Timing::ms(2_000, 10_000),
    thresholds: &[&RAISED_FROM, &CLEAR_BELOW],
    assess,
};

pub(crate) static RAISED_FROM: Threshold = Threshold {
    finding: "observer-overloaded",
    name: "raised-from",
    usual: 0.5,
    unit: Unit::Time,
    least: 0.05,
    most: 60.0,
    beside: None,
    source: "a third of the shortest deadline, 1.5 s",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "observer-overloaded",
    name: "clear-below",
    usual: 0.2,
    unit: Unit::Time,
    least: 0.0,
    most: 60.0,
    beside: Some(Side::AtMost(&RAISED_FROM)),
    source: "less than half of the limit that opens it",
};

fn assess(view: &View<'_>, _: &Subject, was_open: bool) -> Verdict {
    let late = view.elsewhere.late;
    if late < view.time(if was_open { &CLEAR_BELOW } else { &RAISED_FROM }) {
        return Verdict::Clear;
    }
    Verdict::raised(format!("defib's timers run {} late (limit {})", Human(late), Human(view.time(&RAISED_FROM))))
}
