//! A machine that serves, although its boot has not ended: Talos still waits for a service, such as that of an
//! extension without its configuration (siderolabs/talos 12145). After 70 minutes Talos gives up, and reboots.
//!
//! Does not cover a stopped etcd or kubelet: see `machine-starting` and their own findings.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{LifecycleStage, NodeName, NodeService, NodeServices, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "boot-unfinished",
    description: "etcd and the kubelet have been running for 10 minutes, but Talos is still in the `booting` stage. \
                  Talos is waiting for another service and will reboot the node 70 minutes after the boot began. Also \
                  opens if an upgrade, reboot or shutdown has not stopped etcd and the kubelet after 10 minutes",
    title: "{node} has not finished its boot, upgrade or shutdown",
    past_title: "{node} had not finished its boot, upgrade or shutdown",
    component: Component::Machine,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[
        RuleTag::NormalFor(DEBOUNCE_TIMING.open_after),
        RuleTag::Label("stuck booting"),
        RuleTag::RequiresTalos,
        RuleTag::PluralTitle(
            "{node} have not finished their boot, upgrade or shutdown",
            "{node} had not finished their boot, upgrade or shutdown",
        ),
    ],
    probe_kinds: &[ProbeKind::NodeServices, ProbeKind::LifecycleStage],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// Other services may still pull their images.
const DEBOUNCE_TIMING: DebounceTiming = DebounceTiming::open_after_ms(600_000);

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let (stage, services) = match (view.lifecycle_stage(node), view.node_probe_data::<NodeServices>(node)) {
        (Ok(stage), Ok(services)) if *stage == LifecycleStage::Booting || stage.is_going_down() => (stage, services),
        (Ok(LifecycleStage::Booting), Err(reason)) | (Err(reason), _) => return RuleVerdict::Unknown(reason),
        (Ok(_), _) => return RuleVerdict::ConditionAbsent,
    };
    if !services.etcd().is_some_and(NodeService::is_running) || !services.kubelet().is_some_and(NodeService::is_running)
    {
        return RuleVerdict::ConditionAbsent;
    }
    if stage.is_going_down() {
        return RuleVerdict::raised(format!("Talos is in the {stage} stage, but has not stopped etcd or the kubelet"));
    }
    RuleVerdict::raised(
        "Talos is still in the booting stage, although etcd and the kubelet are running. Talos reboots a node that is \
         still booting after 70 minutes"
            .to_owned(),
    )
    .with_recorded_duration(view.reported_uptime(node))
}
