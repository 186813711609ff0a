//! Swap is on, and the kubelet is not configured to accept it. The kubelet checks this only when it starts, so the
//! fault shows at the next restart or reboot.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{MachineMetrics, NodeName, ProbeKind};
use crate::reason::UnknownVerdictReason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "swap-enabled",
    description: "swap is enabled on a kubeadm node, and the kubelet configuration lacks `failSwapOn: false`. A \
                  running kubelet keeps working, but fails at its next restart",
    title: "swap on {node} prevents the kubelet from restarting",
    past_title: "swap on {node} prevented the kubelet from restarting",
    component: Component::Kubelet,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[
        RuleTag::RequiresSsh,
        RuleTag::PluralTitle(
            "swap on {node} prevents the kubelets from restarting",
            "swap on {node} prevented the kubelets from restarting",
        ),
    ],
    probe_kinds: &[ProbeKind::MachineMetrics],
    debounce_timing: DebounceTiming::open_after_ms(2_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

pub(crate) fn kubelet_rejects_swap(view: &ClusterView<'_>, node: &NodeName) -> Result<bool, UnknownVerdictReason> {
    Ok(view.node_probe_data::<MachineMetrics>(node)?.swap.is_some_and(|swap| swap.is_rejected_by_kubelet))
}

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    match kubelet_rejects_swap(view, node) {
        Ok(true) => RuleVerdict::raised("swap is enabled, and the kubelet's failSwapOn is not set to false".to_owned()),
        Ok(false) => RuleVerdict::ConditionAbsent,
        Err(reason) => RuleVerdict::Unknown(reason),
    }
}
