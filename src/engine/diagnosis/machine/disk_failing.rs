//! A disk, or a file system on it, that fails, as the kernel reports.
//!
//! defib reads the kernel's log. `observe` says what its lines mean. A file system that was shut down, and a disk that
//! the kernel has given up, stay so until somebody repairs them. Any other error counts for an hour. Meanwhile,
//! `check/curable` blocks what restarts a service on the machine or reboots it.

use std::time::Duration;

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "disk-failing",
    meaning: "the kernel reported an error of a disk or a filesystem of this machine within the last hour, or one that stays until somebody repairs it",
    title: "a disk of {node} has errors",
    next: &[
        "See its errors: `talosctl -n {address} dmesg`.",
        "Take a snapshot of etcd now: `defib snapshot`. Then replace the disk.",
    ],
    without_talos: &[],
    part: Component::Disk,
    ill: Ill::Short,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosDmesg],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

/// The kernel waits this long for a disk before it reports a timeout.
const TIMES_OUT_AFTER: Duration = Duration::from_secs(30);
/// A program may end on its failed write before the kernel has logged the error, by a clock that is a little off.
const LOGGED_AFTER: Duration = Duration::from_secs(2);

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    match view.failing_disk(node) {
        Some((error, ago)) => Verdict::raised(format!("{}, {} ago: {}", error.device, Human(ago), error.line))
            .began(ago + if error.line.contains("timeout") { TIMES_OUT_AFTER } else { LOGGED_AFTER })
            .happened(ago)
            .grave(error.lasts),
        None if view.oom_kills(node).is_none() => Verdict::Unknown(view.why(node, ProbeKind::TalosDmesg)),
        None => Verdict::Clear,
    }
}
