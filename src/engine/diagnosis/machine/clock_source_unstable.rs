//! A kernel that no longer trusts its clock source.
//!
//! Its clock may have been wrong before, and reading another source takes more time. On a virtual machine, the
//! hypervisor is the cause: it stopped the machine for a while, or moved it.

use std::time::Duration;

use super::kernel_stalled::logged;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Stalled};

pub(crate) static RULE: Rule = Rule {
    name: "clock-source-unstable",
    meaning: "the kernel marked its clock source (usually TSC) unstable within the last hour. Time on this node may jump",
    title: "the clock source of {node} is unstable",
    next: &["Check the clock: `talosctl -n {address} time`.", "See whether the hypervisor paused or moved the VM."],
    without_talos: &[],
    part: Component::Clock,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosDmesg],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess: |view, subject, _| logged(view, subject, &[Stalled::ClockSource], WITHIN),
};

const WITHIN: Duration = Duration::from_secs(3_600);
