//! A kubelet in back-off: it waits, longer each time, before it restarts its API server (KEP-4603: 10 s doubling to 300
//! s, kept in the kubelet's memory).
//!
//! kubernetes-mixin's `KubePodCrashLooping` alerts on the same state: a container waiting with the reason
//! `CrashLoopBackOff`. defib reads it from the kubelet's log. If the kubelet does not report its back-off, or has
//! forgotten it, defib counts the starts within a window by container ID, as that alert did before the reason existed:
//! `increase(…_restarts_total[10m])`. The metric itself is not used, because it comes from the API server, which is
//! down.

use super::down::{describe_exit_cause, reports_own_cause};
use crate::diagnosis::kubeadm_steps::APISERVER_LOG;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{FindingSubject, NodeLoss, RuleScope, RuleVerdict, Severity};
use crate::observation::{APISERVER, ProbeKind};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-crash-looping",
    description: "the API server does not run, and the kubelet is in back-off (CrashLoopBackOff, up to 5 minutes). Or it was started at least three times within ten minutes and does not answer",
    title: "the API server of {node} crashed, and the kubelet waits before it starts it again",
    next_steps: &[
        "See why it crashed. Find the ID: `talosctl -n {address} containers -k`. Then: `talosctl -n {address} logs -k ID`.",
        "If `poststarthook/rbac/bootstrap-roles` fails at every start, look for an admission webhook on roles that has no pod.",
        "Fix the cause. Then skip the back-off: `talosctl -n {address} service kubelet restart`.",
    ],
    kubeadm_steps: &[APISERVER_LOG, "Fix the cause. Then skip the back-off: `systemctl restart kubelet`."],
    component: Component::Apiserver,
    failure_mode: FailureMode::Exited,
    class: Severity::Degraded(NodeLoss::Api),
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::NodeContainers, ProbeKind::KubeletLog],
    timing: DebounceTiming::from_millis(0, 3_000),
    thresholds: &[&STARTS, &WITHIN],
    assess,
};

pub(crate) static STARTS: Threshold = Threshold {
    finding: "apiserver-crash-looping",
    name: "starts",
    default_value: 3.0,
    unit: ThresholdUnit::Count,
    min: 2.0,
    max: 64.0,
    constraint: None,
    source: "one is a restart, two may be a roll-out that was taken back",
};

pub(crate) static WITHIN: Threshold = Threshold {
    finding: "apiserver-crash-looping",
    name: "within",
    default_value: 600.0,
    unit: ThresholdUnit::Time,
    min: 60.0,
    max: 86_400.0,
    constraint: None,
    source: "KEP-4603: six starts before the wait between them is the longest, 5m",
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, was_open: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    let lookup = view.lookup_node(node, ProbeKind::Apiserver);
    if lookup.is_alive() {
        return RuleVerdict::Clear;
    }
    if lookup.failure().is_none_or(|failure| !failure.proves_machine_up()) {
        return RuleVerdict::Unknown(reason!("defib cannot reach the API server").into());
    }
    let within = view.threshold_duration(&WITHIN);
    let starts = view.store.windows.starts_since(node, APISERVER, view.now - within).count() as u64;
    let verdict = match (view.is_apiserver_running(node), view.back_off(node)) {
        (Some(false), Some(back_off)) if !back_off.remaining.is_zero() => RuleVerdict::raised(format!(
            "back-off of {}, {} left{}",
            HumanDuration(back_off.length),
            HumanDuration(back_off.remaining),
            describe_exit_cause(view, node)
        )),
        // Between the end of a back-off and the next crash, it is still the same loop.
        (Some(_), Some(back_off)) if was_open => RuleVerdict::raised(format!(
            "the back-off of {} is over, no answer yet{}",
            HumanDuration(back_off.length),
            describe_exit_cause(view, node)
        )),
        (Some(_), _) if starts >= view.threshold_count(&STARTS) => RuleVerdict::raised(format!(
            "{starts} starts within {}, no answer{}",
            HumanDuration(within),
            describe_exit_cause(view, node)
        )),
        (None, _) => RuleVerdict::Unknown(view.unknown_reason(node, ProbeKind::NodeContainers)),
        _ => RuleVerdict::Clear,
    };
    verdict.with_self_explained(reports_own_cause(view, node))
}
