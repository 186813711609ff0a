//! A machine that reboots again and again.
//!
//! Raised at [`BOOTS`] reboots within [`WITHIN`]. defib sees a reboot by the CPUs' counters, which begin at zero,
//! because the boot time that a machine reports moves with its clock. Source: incident A. Its operators asked for
//! watchdogs, and a reset by a watchdog should be seen.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, TalosMachine};
use crate::threshold::{Threshold, Unit};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "machine-flapping",
    meaning: "the machine rebooted at least twice within an hour",
    title: "{node} rebooted several times within an hour",
    next: &["See why: `talosctl -n {address} dmesg`. Check its power supply and its hypervisor, too."],
    without_talos: &[],
    part: Component::Machine,
    ill: Ill::Short,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosMachine],
    timing: Timing::ms(0, 0),
    thresholds: &[&BOOTS, &WITHIN],
    assess,
};

pub(crate) static BOOTS: Threshold = Threshold {
    finding: "machine-flapping",
    name: "boots",
    usual: 2.0,
    unit: Unit::Count,
    least: 1.0,
    most: 64.0,
    beside: None,
    source: "one start is a reboot, two are a loop",
};

pub(crate) static WITHIN: Threshold = Threshold {
    finding: "machine-flapping",
    name: "within",
    usual: 3_600.0,
    unit: Unit::Time,
    least: 60.0,
    most: 86_400.0,
    beside: None,
    source: "the watchdogs that incident A wished for bite within minutes",
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let within = view.time(&WITHIN);
    let boots = view.world.windows.boots_since(node, view.now - within);
    if boots as u64 >= view.count(&BOOTS) {
        let last = view.world.windows.last_boot(node).map_or(within, |at| view.now.since(at));
        return Verdict::raised(format!("{boots} reboots within {}", Human(within))).happened(last);
    }
    // A machine that is down just now may still be flapping.
    match view.get::<TalosMachine>(node) {
        Ok(_) => Verdict::Clear,
        Err(why) => Verdict::Unknown(why),
    }
}
