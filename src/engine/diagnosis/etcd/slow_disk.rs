//! A member whose disk takes long to make its log or its database durable. That is the most common cause of lost
//! leaders.
//!
//! Over its window: the log's syncs at p99 from [`FSYNC_FROM`], or the database's commits at p99 from [`COMMIT_FROM`];
//! clear below half. etcd's FAQ asks for p99 below 10 ms and 25 ms; its mixin alerts at 500 ms and 250 ms for ten
//! minutes. Followers begin to notice a sync that takes one heartbeat (100 ms), so that is the limit here.

use std::time::Duration;

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdStatus, ProbeKind};
use crate::reason::{UnknownReason, reason};
use crate::threshold::{Threshold, Unit};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-slow-disk",
    meaning: "over one minute, p99 WAL fsync is 100 ms or more, or p99 backend commit is 250 ms or more (clears below half). Writes to the cluster are slow, and etcd may lose its leader",
    title: "the disk of etcd on {node} is slow",
    next: &[
        "Find what else uses that disk, on a hypervisor with `iostat -x 5`. Or move etcd to a faster disk.",
        "etcd needs a p99 WAL fsync below 10 ms.",
    ],
    without_talos: &[],
    part: Component::Wal,
    ill: Ill::Slow,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdMetrics],
    timing: Timing::ms(20_000, 20_000),
    thresholds: &[&FSYNC_FROM, &COMMIT_FROM],
    assess,
};

pub(crate) static FSYNC_FROM: Threshold = Threshold {
    finding: "etcd-slow-disk",
    name: "fsync-from",
    usual: 0.1,
    unit: Unit::Time,
    least: 0.001,
    most: 60.0,
    beside: None,
    source: "one heartbeat; etcd's FAQ asks for 10 ms, its mixin alerts at 500 ms",
};

pub(crate) static COMMIT_FROM: Threshold = Threshold {
    finding: "etcd-slow-disk",
    name: "commit-from",
    usual: 0.25,
    unit: Unit::Time,
    least: 0.001,
    most: 60.0,
    beside: None,
    source: "etcd's mixin, etcdHighCommitDurations; its FAQ asks for 25 ms",
};

/// At five times the usual limit etcd's mixin alerts, and one more sync costs the leader its election timeout.
const GRAVE_TIMES: u32 = 5;
/// In percent. Less is normal on a machine that writes.
const IOWAIT_SHOWN_FROM: f64 = 20.0;

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let window = match view.etcd_window(node) {
        Ok(window) => window,
        Err(why) => return Verdict::Unknown(why),
    };
    let (fsync, commit) = (window.fsync(0.99), window.commit(0.99));
    let slow = |what: &str, took: Option<Duration>, from: &Threshold| {
        let from = view.time(from);
        let from_now = if was_open { from / 2 } else { from };
        took.filter(|took| *took >= from_now).map(|took| format!("{what} p99 {} (limit {})", Human(took), Human(from)))
    };
    let slow: Vec<_> =
        [slow("fsync", fsync, &FSYNC_FROM), slow("commit", commit, &COMMIT_FROM)].into_iter().flatten().collect();
    if !slow.is_empty() {
        let waits = view.world.windows.iowait_percent(node).filter(|percent| *percent >= IOWAIT_SHOWN_FROM);
        let waits = waits.map(|percent| format!("; the machine waits for its disks {percent:.0} % of the time"));
        let longest = fsync.max(commit).unwrap_or_default();
        Verdict::raised(format!("{}, over {}{}", slow.join(", "), Human(window.length), waits.unwrap_or_default()))
            // A write is counted when it ends.
            .began(view.look_node(node, ProbeKind::EtcdMetrics).asked_ago(view.now) + longest)
            .grave(fsync >= Some(view.time(&FSYNC_FROM) * GRAVE_TIMES))
            .of_leader(view.get::<EtcdStatus>(node).is_ok_and(|says| says.leader == says.member_id))
    } else if fsync.is_none() && commit.is_none() {
        Verdict::Unknown(UnknownReason::Lacks(
            ProbeKind::EtcdMetrics,
            reason!("etcd wrote nothing in {window}", window = window.length),
        ))
    } else {
        Verdict::Clear
    }
}
