//! A machine that sends its logs to nobody: when it dies, its last logs are lost.
//!
//! Source: incident B of 2025-04, which central logs would have shown sooner. Talos sends logs where `machine.logging`
//! says. defib cannot read that setting, because the machine configuration holds secrets. So defib listens for the log
//! lines themselves.

use crate::diagnosis::{Component, Ill, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::threshold::{Threshold, Unit};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "logs-not-shipped",
    meaning: "defib has received no log line from the machine for ten minutes. If the machine fails, its last logs are lost",
    title: "{node} sends no logs",
    next: &[
        "See who sends lines: `defib logs`. A node that sends from another address is listed by that address.",
        "Make Talos send its logs to defib, and open the port of `logs.listen` to the nodes. `defib audit` prints the patch.",
    ],
    without_talos: &[],
    part: Component::Talos,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[Tag::OnlyWithTalos],
    scope: Scope::Node,
    reads: &[ProbeKind::Logs],
    timing: Timing::ms(0, 0),
    thresholds: &[&SILENT],
    assess,
};

pub(crate) static SILENT: Threshold = Threshold {
    finding: "logs-not-shipped",
    name: "silent",
    usual: 600.0,
    unit: Unit::Time,
    least: 60.0,
    most: 86_400.0,
    beside: None,
    source: "an idle machine is not silent: its API server has etcd compacted every 5 minutes, and etcd writes a line of it; two of them",
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let (silent, came) = match view.logs_silent_for(node) {
        Ok(known) => known,
        Err(why) => return Verdict::Unknown(why),
    };
    let limit = view.time(&SILENT);
    match (silent > limit, came) {
        (false, _) => Verdict::Clear,
        (true, true) => Verdict::raised(format!("no log line for {}", Human(silent))),
        (true, false) => Verdict::raised(format!("no log line since defib began to listen, {} ago", Human(silent))),
    }
}
