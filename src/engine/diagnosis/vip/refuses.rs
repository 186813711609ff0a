//! The server behind the VIP refuses requests: an overloaded API server, or a proxy without a backend. Some machine
//! holds the VIP, so it is not lost.

use crate::diagnosis::{Component, Ill, Impact, Rule, Tag, apiserver::refuses::judge};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Target};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vip-refuses",
    meaning: "what answers at the VIP returns an error for `/readyz`, such as 429, 503 or 504",
    title: "the virtual address (VIP) answers, but refuses requests",
    next: &[
        "Use a node's own address for now: `kubectl -s https://{ready}:{port} get nodes`.",
        "See whether the API servers are overloaded, or check the proxy at that address.",
    ],
    without_talos: &[],
    part: Component::Vip,
    ill: Ill::Away,
    class: Class::Outage,
    tags: &[Tag::Stops(Impact::VipUnusable, "what answers there refuses requests"), Tag::BypassVip],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Vip],
    timing: Timing::ms(30_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let look = view.look(&Target::Vip(view.cluster.clone()), ProbeKind::Vip);
    judge(look, ProbeKind::Vip)
}
