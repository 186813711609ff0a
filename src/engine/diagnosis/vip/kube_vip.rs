//! A kube-vip that does not work on a node whose API server is ready. Without that API server it cannot work, and
//! other findings say so.

use std::time::Duration;

use crate::diagnosis::apiserver::is_vip_ready;
use crate::diagnosis::apiserver::mirror_pods::describe_pod;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::interface::settings::VipProvider;
use crate::interface::vip_manager::VipManagerState;
use crate::observation::{NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

const PROBE_KINDS: &[ProbeKind] = &[ProbeKind::NodeContainers, ProbeKind::ControlPlaneObjects, ProbeKind::Apiserver];
/// That of Kubernetes' own components. It outlasts an etcd election and a restart of the API server.
const RECOMMENDED_LEASE_DURATION: Duration = Duration::from_secs(15);

pub(crate) static DOWN_RULE: DiagnosisRule = DiagnosisRule {
    name: "kube-vip-down",
    description: "kube-vip manages the VIP, but for 25s it has not been running on this node: it crashes, lacks its \
                  image or has no pod",
    title: "kube-vip on {node} is not running",
    past_title: "kube-vip on {node} was not running",
    component: Component::VipManager,
    failure_mode: FailureMode::Exited,
    severity: Severity::Risk,
    // The kubelet restarts a container at once, and the next time after 10 s.
    tags: &[RuleTag::NormalFor(Duration::from_secs(3))],
    probe_kinds: PROBE_KINDS,
    debounce_timing: DebounceTiming::open_after_ms(25_000).close_after_ms(6_000),
    thresholds: &[],
    assessor: Assessor::Node(|view, node, was_open| assess(view, node, was_open, describe_absence)),
};

pub(crate) static DENIED_RULE: DiagnosisRule = DiagnosisRule {
    name: "kube-vip-denied",
    description: "kube-vip on this node has kept logging forbidden or unauthorized requests for 20s, so it cannot \
                  take its lease",
    title: "the API server denies the requests of kube-vip on {node}",
    past_title: "the API server denied the requests of kube-vip on {node}",
    component: Component::VipManager,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Risk,
    tags: &[
        RuleTag::RequiresNodeAccess,
        RuleTag::ProgramResponds,
        RuleTag::PluralTitle(
            "the API servers deny the requests of kube-vip on {node}",
            "the API servers denied the requests of kube-vip on {node}",
        ),
    ],
    probe_kinds: PROBE_KINDS,
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, was_open| assess(view, node, was_open, describe_denial)),
};

pub(crate) static STUCK_RULE: DiagnosisRule = DiagnosisRule {
    name: "kube-vip-stuck",
    description: "kube-vip runs on this node and its API server accepts writes, but kube-vip's lease expired 10s \
                  ago. If kube-vip logs nothing either, the finding lasts until it does, or restarts",
    title: "kube-vip on {node} is stuck",
    past_title: "kube-vip on {node} was stuck",
    component: Component::VipManager,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Risk,
    tags: &[RuleTag::ProgramResponds],
    probe_kinds: PROBE_KINDS,
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, was_open| assess(view, node, was_open, describe_expired_lease)),
};

pub(crate) static SHORT_LEASE_RULE: DiagnosisRule = DiagnosisRule {
    name: "kube-vip-lease-short",
    description: "kube-vip's lease lasts less than 15s, so kube-vip drops the VIP and exits when etcd stalls briefly",
    title: "kube-vip's lease is too short to outlast a stall of etcd",
    past_title: "kube-vip's lease was too short to outlast a stall of etcd",
    component: Component::VipManager,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[],
    probe_kinds: &[ProbeKind::ControlPlaneObjects],
    debounce_timing: DebounceTiming::IMMEDIATE.close_after_ms(30_000),
    thresholds: &[],
    assessor: Assessor::Cluster(|view, _| RuleVerdict::raised_if_any(describe_short_lease(view))),
};

type Describe = fn(&ClusterView<'_>, &NodeName, VipManagerState) -> Option<RuleVerdict>;

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool, describe: Describe) -> RuleVerdict {
    if view.vip_manager() != Some(VipProvider::KubeVip) {
        return RuleVerdict::ConditionAbsent;
    }
    let state = view.vip_manager_state(VipProvider::KubeVip, node);
    let verdict = describe(view, node, state);
    if verdict.is_none() && state != VipManagerState::Unknown {
        return RuleVerdict::ConditionAbsent;
    }
    match verdict.filter(|_| view.is_apiserver_ready(node)) {
        Some(verdict) => verdict.mark_not_a_cause_if(is_spare(view, node)),
        None if finding_was_open && !view.is_apiserver_ready(node) => {
            RuleVerdict::Unknown(reason!("the node's API server is not ready").into())
        }
        None => RuleVerdict::ConditionAbsent,
    }
}

/// Whether the VIP neither is on this node, nor needs it as the successor of its holder.
fn is_spare(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let last_holder = view.observations.probe_history.last_vip_holder_by_certificate();
    match view.vip_holder().or(last_holder) {
        Some(holder) if holder == node => false,
        Some(holder) if is_vip_ready(view) => view.vip_successor(holder).is_some(),
        _ => view.vip_successor(node).is_some(),
    }
}

fn describe_absence(view: &ClusterView<'_>, node: &NodeName, state: VipManagerState) -> Option<RuleVerdict> {
    let pod = view.kube_vip_pod(node).filter(|pod| pod.running_for.is_none());
    Some(RuleVerdict::raised(match state {
        VipManagerState::Stopped => pod.map_or("its container has exited".to_owned(), describe_pod),
        VipManagerState::Missing => "the node has no kube-vip container".to_owned(),
        _ => return None,
    }))
}

fn describe_denial(view: &ClusterView<'_>, node: &NodeName, state: VipManagerState) -> Option<RuleVerdict> {
    let denial = view.kube_vip_denial(node).filter(|_| state == VipManagerState::Denied)?;
    Some(RuleVerdict::raised(format!("it keeps logging: {}", denial.text)))
}

fn describe_expired_lease(view: &ClusterView<'_>, node: &NodeName, state: VipManagerState) -> Option<RuleVerdict> {
    if state == VipManagerState::Running && view.is_first_look() && view.is_vip_lease_overdue(node) {
        return Some(RuleVerdict::Unknown(UnknownVerdictReason::SingleSample(ProbeKind::ControlPlaneObjects)));
    }
    let lease = view.vip_lease().filter(|_| state == VipManagerState::Stuck)?;
    if view.ignores_expired_vip_lease(node) {
        let text = format!("it runs, but has not renewed its lease for {}", HumanDuration(lease.renewal_age));
        return Some(RuleVerdict::raised(text).with_time_since_onset(lease.renewal_age));
    }
    let since = view.observations.vip_manager_history.kube_vip_hung_since(node)?;
    let text = "it did not take its lease when that expired, and has logged nothing since".to_owned();
    Some(RuleVerdict::raised(text).with_time_since_onset(since.age_at(view.now)))
}

pub(super) fn describe_short_lease(view: &ClusterView<'_>) -> Option<String> {
    let duration = view.vip_lease()?.duration.filter(|_| view.vip_manager() == Some(VipProvider::KubeVip))?;
    (duration < RECOMMENDED_LEASE_DURATION).then(|| format!("kube-vip's lease lasts only {}", HumanDuration(duration)))
}
