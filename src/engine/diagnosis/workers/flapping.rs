//! Workers that change between Ready and NotReady.
//!
//! Source: incident B of 2025-04. Nodes flapped for a day, and the worst was a worker: Talos's record of it had reached
//! version 178.

use super::{judged, named, shared};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Worker, Workers};
use crate::threshold::{Threshold, Unit};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "nodes-flapping",
    meaning: "a worker changed between Ready and NotReady at least 4 times within an hour, last within 10 minutes. Each time its pods leave their Services",
    title: "workers change between Ready and NotReady",
    next: &[
        "See whether the kernel of {worker} kills processes: `talosctl -n {worker-address} dmesg`.",
        "See what its kubelet complains about: `talosctl -n {worker-address} logs kubelet`.",
    ],
    without_talos: &[
        "On {worker}, see whether its kernel kills processes: `journalctl -k -n 100 --no-pager`.",
        "See what its kubelet complains about: `journalctl -u kubelet -n 100 --no-pager`.",
    ],
    part: Component::Leases,
    ill: Ill::Aside,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Workers],
    timing: Timing::ms(0, 0),
    thresholds: &[&CHANGES],
    assess,
};

pub(crate) static CHANGES: Threshold = Threshold {
    finding: "nodes-flapping",
    name: "changes",
    usual: 4.0,
    unit: Unit::Count,
    least: 2.0,
    most: 256.0,
    beside: None,
    source: "two changes are a reboot, four are a loop",
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    judged(view, |workers| {
        let flaps =
            |worker: &&Worker| worker.changes >= view.count(&CHANGES) && worker.changed_ago < Workers::STEADY_AFTER;
        let mut these: Vec<&Worker> = workers.troubled.iter().filter(flaps).collect();
        if these.is_empty() {
            return Verdict::Clear;
        }
        these.sort_by_key(|worker| std::cmp::Reverse(worker.changes));
        Verdict::raised(format!("within an hour {}{}", named(&these, these.len() as u64, row), shared(workers, &these)))
    })
}

fn row(worker: &Worker) -> String {
    let version = match worker.machine.as_ref().and_then(|machine| machine.status_versions) {
        Some((first, now)) if first < now => format!(" (status version {first} → {now})"),
        Some((_, now)) => format!(" (status version {now})"),
        None => String::new(),
    };
    format!("{} {} times{version}", worker.name, worker.changes)
}
