//! A kubelet that waits for minutes before it starts a crashed container again, although Kubernetes can cap that wait.
//!
//! The back-off doubles from 10 s to 5 m, and continues after the cause of the crash is gone. `restart-kubelet` resets
//! it. Since Kubernetes 1.35 a kubelet setting caps it (`KubeletCrashLoopBackOffMax`, beta), and Talos passes that on
//! from `machine.kubelet.extraConfig`. Does not read the kubelet's configuration, which requires permission to proxy to
//! nodes.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{KubeletLog, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "back-off-uncapped",
    description: "a kubelet waited more than a minute before restarting the API server container. Kubernetes 1.35 \
                  and later can cap this restart backoff",
    title: "CrashLoopBackOff can delay an API server restart by up to 5 minutes",
    past_title: "CrashLoopBackOff could delay an API server restart by up to 5 minutes",
    component: Component::Kubelet,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[],
    probe_kinds: &[ProbeKind::KubeletLog],
    // Every crash loop begins with short back-offs, so the finding closes slowly.
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(600_000),
    thresholds: &[&MAX_BACK_OFF],
    assessor: Assessor::Cluster(assess),
};

pub(crate) static MAX_BACK_OFF: Threshold = Threshold {
    finding_name: "back-off-uncapped",
    name: "wait",
    default_value: 60.0,
    unit: ThresholdUnit::Seconds,
    min: 1.0,
    max: 299.0,
    relative_constraint: None,
    default_value_source: "a restart backoff of up to a minute does not justify a kubelet restart",
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let limit = view.threshold_duration(&MAX_BACK_OFF);
    let mut unknown = None;
    for node in view.apiserver_nodes() {
        match view.node_probe_data::<KubeletLog>(node) {
            Ok(KubeletLog { apiserver_back_off: Some(back_off), .. }) if back_off.wait_duration > limit => {
                return RuleVerdict::raised(format!(
                    "the API server's restart backoff on {node} reached {}",
                    HumanDuration(back_off.wait_duration)
                ));
            }
            Ok(_) => {}
            Err(_) if view.is_kubelet_log_probe_paused(node) == Some(true) => {}
            Err(reason) => unknown = Some(reason.on_node(node)),
        }
    }
    unknown.map_or(RuleVerdict::ConditionAbsent, RuleVerdict::Unknown)
}
