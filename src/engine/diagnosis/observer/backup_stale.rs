//! The newest snapshot of etcd is older than its schedule allows: a restore would lose more data than intended.
//!
//! The limit is two intervals, so one snapshot that was put off (an outage, a run under way) or that failed opens no
//! finding. No guide gives a figure: etcd's and Talos's say "regularly".

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::threshold::{Threshold, Unit};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "backup-stale",
    meaning: "the newest etcd snapshot on defib's host is older than two intervals of its schedule, or there is none. Checked only where `snapshots` is configured",
    title: "the newest snapshot of etcd is too old",
    next: &["Take one now: `defib snapshot`.", "Then see why the schedule failed: `defib history`."],
    without_talos: &[],
    part: Component::Own,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Snapshots],
    // The first of a new schedule is taken within this time.
    timing: Timing::ms(5 * 60_000, 0),
    thresholds: &[&INTERVALS],
    assess,
};

pub(crate) static INTERVALS: Threshold = Threshold {
    finding: "backup-stale",
    name: "intervals",
    usual: 2.0,
    unit: Unit::Count,
    least: 1.0,
    most: 1_000.0,
    beside: None,
    source: "one snapshot may be put off by an outage",
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let snapshots = match view.snapshots() {
        Ok(snapshots) => snapshots,
        Err(why) => return Verdict::Unknown(why),
    };
    let Some(newest) = snapshots.newest else {
        return Verdict::raised("there is no snapshot of etcd".to_owned());
    };
    let (age, limit) = (
        view.wall.since(newest.at),
        snapshots.every.saturating_mul(u32::try_from(view.count(&INTERVALS)).unwrap_or(u32::MAX)),
    );
    if age <= limit {
        return Verdict::Clear;
    }
    Verdict::raised(format!("the newest snapshot is {} old (limit {})", Human(age), Human(limit)))
}
