//! An API server that runs, and reports that it is not ready.

use super::down::names_own_cause;
use crate::diagnosis::{Component, Ill, Rule, Tag};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Apiserver, ProbeKind};
use crate::reason::UnknownReason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "apiserver-not-ready",
    meaning: "the API server answers `/readyz`, and reports that it is not ready",
    title: "the API server of {node} is not ready",
    next: &["See which of its checks fail: `kubectl -s https://{address}:{port} get --raw '/readyz?verbose'`."],
    without_talos: &[],
    part: Component::Api,
    ill: Ill::Silent,
    class: Class::Degraded(Loss::Api),
    tags: &[Tag::ComesAndGoes],
    scope: Scope::Node,
    reads: &[ProbeKind::Apiserver],
    // An API server that starts is not ready for about 3 s.
    timing: Timing::ms(4_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    match view.get::<Apiserver>(node) {
        Ok(facts) if facts.ready => Verdict::Clear,
        Ok(facts) if facts.failing.is_empty() => Verdict::raised("/readyz fails".to_owned()),
        Ok(facts) => Verdict::raised(format!("/readyz fails: {}", facts.failing.join(", ")))
            .own_reason(names_own_cause(view, node)),
        Err(UnknownReason::Failed { failure, .. }) if failure.proves_absent() => Verdict::Clear,
        Err(why) => Verdict::Unknown(why),
    }
}
