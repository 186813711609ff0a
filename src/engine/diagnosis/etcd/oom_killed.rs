//! A member that was killed for lack of memory, as its machine reports.
//!
//! While etcd is dead most of the memory is free again, so only the kernel's log shows the cause. A large compaction or
//! a list of everything can take gigabytes within seconds.

use crate::diagnosis::apiserver::oom_killed::{MORE, killed};
use crate::diagnosis::memory::ETCD;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope};
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::threshold::{Threshold, Unit};

pub(crate) static RULE: Rule = Rule {
    name: "etcd-oom-killed",
    meaning: "the kernel or Talos killed etcd within the last 10 minutes, because memory ran out. It closes earlier when the machine has more memory",
    title: "etcd on {node} was OOM-killed",
    next: &[MORE, "If etcd grows at every start, take back the last change of its settings, such as its compaction."],
    without_talos: &[],
    part: Component::EtcdMemory,
    ill: Ill::Dead,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosDmesg],
    timing: Timing::ms(0, 0),
    thresholds: &[&WITHIN],
    assess: |view, subject, _| killed(view, subject, ETCD, view.time(&WITHIN)),
};

pub(crate) static WITHIN: Threshold = Threshold {
    finding: "etcd-oom-killed",
    name: "within",
    usual: 600.0,
    unit: Unit::Time,
    least: 60.0,
    most: 86_400.0,
    beside: None,
    source: "as for the API server",
};
