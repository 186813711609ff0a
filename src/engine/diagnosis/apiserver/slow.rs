//! An API server that is ready, but takes long to answer `/readyz`.
//!
//! Raised from [`RAISED_FROM`], clear below [`CLEAR_BELOW`]. A second is the limit that Kubernetes sets itself for a
//! request of one object (SIG Scalability, API call latency). A healthy server answers `/readyz` within milliseconds.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Apiserver, Failure, NodeName, ProbeKind};
use crate::threshold::{Side, Threshold, Unit};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "apiserver-slow",
    meaning: "the API server is ready, but takes at least 1 s to answer `/readyz` (clears below 500 ms)",
    title: "the API server of {node} is slow",
    next: &[
        "If most API servers are slow and etcd is not, they are overloaded. Restart none: slow down or stop their busiest clients first.",
        "Look for a slow disk or a busy host: `defib check`.",
    ],
    without_talos: &[],
    part: Component::Api,
    ill: Ill::Slow,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::Apiserver],
    timing: Timing::ms(10_000, 10_000),
    thresholds: &[&RAISED_FROM, &CLEAR_BELOW],
    assess,
};

pub(crate) static RAISED_FROM: Threshold = Threshold {
    finding: "apiserver-slow",
    name: "raised-from",
    usual: 1.0,
    unit: Unit::Time,
    least: 0.01,
    most: 60.0,
    beside: None,
    source: "SIG Scalability's limit for a request of one object",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "apiserver-slow",
    name: "clear-below",
    usual: 0.5,
    unit: Unit::Time,
    least: 0.0,
    most: 60.0,
    beside: Some(Side::AtMost(&RAISED_FROM)),
    source: "half of the limit that opens it",
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let facts = match view.get::<Apiserver>(node) {
        Ok(facts) => facts,
        Err(why) => return Verdict::Unknown(why),
    };
    if !facts.ready || facts.took < view.time(if was_open { &CLEAR_BELOW } else { &RAISED_FROM }) {
        return Verdict::Clear;
    }
    let limit = view.time(&RAISED_FROM);
    let slow = |other: &&NodeName| match view.get::<Apiserver>(other) {
        Ok(says) => says.ready && says.took >= limit,
        Err(_) => view.look_node(other, ProbeKind::Apiserver).failure().is_some_and(Failure::is_silence),
    };
    let (slow, all) = (view.nodes().iter().filter(slow).count(), view.nodes().len());
    // One slow API server is a symptom. Most of them have more clients than they bear, and a restart adds to that.
    let most = slow > 1 && slow * 2 > all;
    let others = if most { format!("; {slow} of {all} API servers are slow or hang") } else { String::new() };
    Verdict::raised(format!("/readyz takes {} (limit {}){others}", Human(facts.took), Human(limit)))
        .slight(!most)
        .grave(most)
}
