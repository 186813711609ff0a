//! A safety net that is configured does not work. People need it only in an outage, so nobody notices that before.
//!
//! The receivers and `metrics-listen` serve all clusters, so the finding opens in each. Left out: snapshots, which have
//! findings of their own.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Facts, ProbeKind, Target};
use crate::view::View;

const KIND: ProbeKind = ProbeKind::SafetyNets;

pub(crate) static RULE: Rule = Rule {
    name: "safety-net-broken",
    meaning: "the API fallback cannot listen, its kubeconfig cannot be written, a receiver has not accepted the last message or heartbeat, `metrics-listen` cannot listen or has no valid certificate, or the machines' logs cannot be received",
    title: "a safety net of defib does not work, and will be missing in an outage",
    next: &[
        "Check the files that defib.yaml names: `defib config check`.",
        "See what each receiver answers: `defib notify test`.",
    ],
    without_talos: &[],
    part: Component::Own,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[KIND],
    // A message is sent again three times within 10 s, and a listener needs less after a reload.
    timing: Timing::ms(10_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let look = view.look(&Target::Own(view.cluster.clone()), KIND);
    match look.facts() {
        Some(Facts::SafetyNets(nets)) if nets.broken.is_empty() => Verdict::Clear,
        Some(Facts::SafetyNets(nets)) => Verdict::raised(nets.broken.join("; ")),
        _ => Verdict::Unknown(look.why(KIND)),
    }
}
