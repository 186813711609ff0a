//! The server behind the VIP refuses requests: an overloaded API server, or a proxy without a backend. Some machine
//! holds the VIP, so it is not lost.

use crate::diagnosis::apiserver::refuses::assess_readyz;
use crate::diagnosis::kubeadm_steps::USE_NODE_ADDRESS;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{ProbeKind, ProbeTarget};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vip-refuses",
    description: "what answers at the VIP returns an error for `/readyz`, such as 429, 503 or 504",
    title: "the virtual address (VIP) answers, but refuses requests",
    next_steps: &[USE_NODE_ADDRESS, "See whether the API servers are overloaded, or check the proxy at that address."],
    kubeadm_steps: &[],
    component: Component::Vip,
    failure_mode: FailureMode::Unavailable,
    class: Severity::Outage,
    tags: &[RuleTag::Outage(OutageImpact::VipUnusable, "what answers there refuses requests"), RuleTag::BypassVip],
    scope: RuleScope::Cluster,
    probe_kinds: &[ProbeKind::Vip],
    timing: DebounceTiming::from_millis(30_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, _: &FindingSubject, _: bool) -> RuleVerdict {
    let lookup = view.lookup(&ProbeTarget::Vip(view.cluster.clone()), ProbeKind::Vip);
    assess_readyz(lookup, ProbeKind::Vip)
}
