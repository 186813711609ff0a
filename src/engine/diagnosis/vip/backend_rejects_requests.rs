//! The server behind the VIP refuses requests: an overloaded API server, or a proxy without a backend. Some machine
//! holds the VIP, so it is not lost.

use crate::diagnosis::apiserver::rejects_requests::assess_readyz_rejection;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vip-refuses",
    description: "the API server or proxy behind the VIP responds to `/readyz` with an error such as 429, 503 or 504",
    title: "requests through the VIP are being rejected",
    past_title: "requests through the VIP were being rejected",
    component: Component::Vip,
    failure_mode: FailureMode::Unavailable,
    severity: Severity::Outage,
    tags: &[
        RuleTag::Label("rejecting requests"),
        RuleTag::Outage(OutageImpact::VipRequestsFail, "the API server or proxy behind the VIP returns errors"),
        RuleTag::MakesDefibBypassVip,
    ],
    probe_kinds: &[ProbeKind::Vip],
    debounce_timing: DebounceTiming::open_after_ms(30_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let lookup = view.lookup_vip_probe();
    assess_readyz_rejection(lookup, ProbeKind::Vip)
}
