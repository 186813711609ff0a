//! The control plane load balancer does not forward to a ready API server, although at least one is ready.
//!
//! `Vip` in a name means the control plane endpoint, even if that is a load balancer.

use std::time::Duration;

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::{FindingSubject, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeData, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "load-balancer-down",
    description: "the control plane endpoint (a load balancer or a DNS name with several addresses) is not \
                  responding or forwards to an API server that is not ready, while at least one API server is ready \
                  at its node address",
    title: "the control plane load balancer is failing",
    past_title: "the control plane load balancer was failing",
    component: Component::Vip,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Outage,
    tags: &[
        RuleTag::Outage(OutageImpact::VipRequestsFail, "the load balancer is failing"),
        RuleTag::MakesDefibBypassVip,
    ],
    probe_kinds: &[ProbeKind::Vip, ProbeKind::Apiserver],
    debounce_timing: DebounceTiming::open_after_ms(1_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

/// A load balancer's health checks need this long to notice that an API server has become ready, or is no longer ready.
/// HAProxy checks every 2 s by default, and needs two or three equal results.
const HEALTH_CHECK_DELAY: Duration = Duration::from_secs(10);

fn assess(view: &ClusterView<'_>, finding_was_open: bool) -> RuleVerdict {
    if !view.endpoint_is_load_balancer() {
        return RuleVerdict::ConditionAbsent;
    }
    let recent_samples = &view.observations.probe_history;
    let has_stable_readiness = |node: &NodeName| {
        finding_was_open
            || recent_samples
                .apiserver_readiness_changed_at(node)
                .is_none_or(|at| view.now.duration_since(at) >= HEALTH_CHECK_DELAY)
    };
    let ready_nodes = || view.apiserver_nodes().filter(|node| view.is_apiserver_ready(node));
    if !ready_nodes().any(has_stable_readiness) {
        return RuleVerdict::ConditionAbsent;
    }
    let probe = view.lookup_vip_probe();
    // `vip-lost` has the same test for an endpoint that does not respond.
    let vip_lost_verdict = super::lost::RULE.assess(view, &FindingSubject::Cluster, finding_was_open);
    let is_endpoint_unreachable = matches!(vip_lost_verdict, RuleVerdict::Raised(_));
    let fault = match (probe.probe_data(), probe.failure()) {
        (Some(ProbeData::Vip(vip)), _) if !vip.is_ready && view.apiserver_nodes().all(has_stable_readiness) => {
            "the load balancer forwards to an API server that is not ready".to_owned()
        }
        (_, Some(failure)) if is_endpoint_unreachable => failure.to_string(),
        _ => {
            return probe
                .reason_if_state_unknown(ProbeKind::Vip)
                .map_or(RuleVerdict::ConditionAbsent, RuleVerdict::Unknown);
        }
    };
    if view.apiserver_nodes().count() == 1 {
        return RuleVerdict::raised(format!("{fault}, although the API server is ready"));
    }
    let verb = if ready_nodes().count() == 1 { "is" } else { "are" };
    RuleVerdict::raised(format!(
        "{fault}, although {} of {} API servers {verb} ready",
        ready_nodes().count(),
        view.apiserver_nodes().count()
    ))
}
