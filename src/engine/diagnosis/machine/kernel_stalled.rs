//! A machine on which a task or a CPU hung, as the kernel's own watchdogs report.
//!
//! A task waits two minutes for a disk or a lock, or a CPU runs nothing else for 20 s. No program on the machine can
//! see such a pause, but etcd members miss heartbeats, and servers do not answer. The cause is a disk, a hypervisor
//! that gives no CPU time, or the kernel itself.

use std::time::Duration;

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Stalled};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "kernel-stalled",
    meaning: "the kernel reported within the last 10 minutes that a task hangs or that a CPU is stuck. etcd and the API server on this node may pause",
    title: "tasks hang on {node}",
    next: &["See what they wait for: `talosctl -n {address} dmesg`.", "Check the disk, and the load of the host."],
    without_talos: &[],
    part: Component::Kernel,
    ill: Ill::Short,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosDmesg],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess: |view, subject, _| logged(view, subject, &[Stalled::Processor, Stalled::Task], WITHIN),
};

/// The kernel repeats it every two minutes while it lasts, ten times at most.
const WITHIN: Duration = Duration::from_secs(600);

/// The kernel's newest line of these sorts, if it is younger than `within`.
pub(super) fn logged(view: &View<'_>, subject: &Subject, sorts: &[Stalled], within: Duration) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let Some(stalls) = view.stalls(node) else { return Verdict::Unknown(view.why(node, ProbeKind::TalosDmesg)) };
    let recent = stalls.into_iter().filter(|(stall, ago)| sorts.contains(&stall.what) && *ago < within);
    match recent.min_by_key(|(_, ago)| *ago) {
        Some((stall, ago)) => {
            Verdict::raised(format!("{} ago: {}", Human(ago), stall.line)).began(ago + stall.lasted()).happened(ago)
        }
        None => Verdict::Clear,
    }
}
