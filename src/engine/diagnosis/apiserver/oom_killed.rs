//! An API server that was killed for lack of memory, as its machine reports.
//!
//! defib reads the kernel's log, so it does not have to look at the right moment: a kill is reported for [`WITHIN`],
//! or until the machine has more memory. Source: incident B of 2025-04. The kernel killed the API server of a machine
//! of 3 GiB again and again, each start took 1.5 GiB within a minute, and nobody looked at the log. The ages are by the
//! machine's clock. A clock that is off by minutes has a finding of its own.

use std::time::Duration;

use crate::diagnosis::memory::{self, MIB};
use crate::diagnosis::{Component, Ill, Rule, etcd};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{APISERVER, ProbeKind};
use crate::threshold::{Threshold, Unit};
use crate::time::Human;
use crate::view::View;

/// The first step against every shortage of memory.
pub(crate) const MORE: &str = "Give {node} more memory{memory-figures}. On {own-host}: `qm set {vm} --memory {mib}`, then `qm reboot {vm}`. Change one node at a time. If an API server is down, begin with its node. Go on when `defib check` shows `✓ ok`.";
/// Talos requests 512 MiB for it. That gave it an `oom_score_adj` of 827 in incident B.
pub(crate) const REQUEST: &str = "Then raise the API server's memory request. This restarts it: `talosctl -n {address} patch mc -p '{cluster: {apiServer: {resources: {requests: {memory: {request}}}}}}'`. Stay below its limit. From Talos 1.14 on, see `KubeAPIServerConfig`.";

pub(crate) static RULE: Rule = Rule {
    name: "apiserver-oom-killed",
    meaning: "the kernel or Talos killed the API server within the last 10 minutes, because memory ran out. It closes earlier when the machine has more memory",
    title: "the API server of {node} was OOM-killed",
    next: &[
        MORE,
        REQUEST,
        "If the API server reached its own memory limit, raise that: `talosctl -n {address} patch mc -p '{cluster: {apiServer: {resources: {limits: {memory: {limit}}}}}}'`. With a document `KubeAPIServerConfig` (Talos 1.14), set `resources` there.",
    ],
    without_talos: &[],
    part: Component::ApiMemory,
    ill: Ill::Dead,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosDmesg],
    timing: Timing::ms(0, 0),
    thresholds: &[&WITHIN],
    assess: |view, subject, _| killed(view, subject, APISERVER, view.time(&WITHIN)),
};

pub(crate) static WITHIN: Threshold = Threshold {
    finding: "apiserver-oom-killed",
    name: "within",
    usual: 600.0,
    unit: Unit::Time,
    least: 60.0,
    most: 86_400.0,
    beside: None,
    source: "incident B: each start took the memory within a minute",
};

/// The longer of the times for which kills of the API server and of etcd are reported.
pub(crate) fn longest(view: &View<'_>) -> Duration {
    view.time(&WITHIN).max(view.time(&etcd::oom_killed::WITHIN))
}

/// The kills of this process on a node.
pub(crate) fn killed(view: &View<'_>, subject: &Subject, process: &str, within: Duration) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let Some(kills) = memory::kills(view, node) else { return Verdict::Unknown(view.why(node, ProbeKind::TalosDmesg)) };
    let lately: Vec<_> = kills.iter().filter(|(kill, ago)| kill.process == process && *ago < within).collect();
    let Some((last, ago)) = lately.last() else { return Verdict::Clear };
    let size = if last.rss_bytes == 0 { String::new() } else { format!(" at {} MiB", last.rss_bytes / MIB) };
    let times = if lately.len() == 1 { "once".to_owned() } else { format!("{} times", lately.len()) };
    let why = memory::grown(view, node, *ago) + &memory::chosen(last);
    let text = format!("OOM-killed {times} within {}, last {} ago{size}{why}", Human(within), Human(*ago));
    Verdict::raised(text).happened(*ago)
}
