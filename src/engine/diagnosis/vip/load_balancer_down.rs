//! The load balancer of the control plane endpoint does not lead to a ready API server, although there is one.

use std::time::Duration;

use crate::diagnosis::without_talos::USE_A_NODE;
use crate::diagnosis::{Component, Ill, Impact, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Facts, NodeName, ProbeKind, Target};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "load-balancer-down",
    meaning: "the control plane endpoint is a load balancer, or a DNS name with several addresses. It does not answer, or forwards to an API server that is not ready, while an API server is ready at its own address",
    title: "the load balancer in front of the API servers does not work",
    next: &[
        USE_A_NODE,
        "Check the load balancer and its backends. With HAProxy and keepalived, on each of their hosts: `systemctl status haproxy keepalived`.",
        "Check that the endpoint, {vip}, still points to it.",
    ],
    without_talos: &[],
    part: Component::Vip,
    ill: Ill::Wrong,
    class: Class::Outage,
    tags: &[Tag::Stops(Impact::VipUnusable, "its load balancer does not work"), Tag::BypassVip],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Vip, ProbeKind::Apiserver],
    timing: Timing::ms(1_000, 1_000),
    thresholds: &[],
    assess,
};

/// A load balancer's health checks need this long to notice that an API server has become ready, or is no longer ready.
/// HAProxy checks every 2 s by default, and needs two or three equal results.
const HEALTH_CHECKS_WITHIN: Duration = Duration::from_secs(10);

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    if view.load_balancer_port().is_none() {
        return Verdict::Clear;
    }
    let windows = &view.world.windows;
    let is_settled = |node: &NodeName| {
        was_open || windows.readiness_changed(node).is_none_or(|at| view.now.since(at) >= HEALTH_CHECKS_WITHIN)
    };
    let ready = || view.nodes().iter().filter(|node| view.apiserver_ready(node));
    let probe = view.look(&Target::Vip(view.cluster.clone()), ProbeKind::Vip);
    let is_lost = matches!((super::lost::RULE.assess)(view, subject, false), Verdict::Raised(_));
    let fault = match (probe.facts(), probe.failure()) {
        _ if !ready().any(is_settled) => return Verdict::Clear,
        (Some(Facts::Vip(vip)), _) if !vip.ready && view.nodes().iter().all(is_settled) => {
            "it forwards to an API server that is not ready".to_owned()
        }
        (_, Some(failure)) if is_lost => failure.to_string(),
        _ => return probe.unknown(ProbeKind::Vip).map_or(Verdict::Clear, Verdict::Unknown),
    };
    Verdict::raised(format!("{fault}, while {} of {} API servers are ready", ready().count(), view.nodes().len()))
}
