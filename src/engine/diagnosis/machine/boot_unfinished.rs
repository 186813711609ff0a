//! A machine that serves, although its boot has not ended: Talos still waits for a service, such as that of an
//! extension without its configuration (siderolabs/talos 12145). After 70 minutes Talos gives up, and reboots.
//!
//! Does not cover a stopped etcd or kubelet: see `machine-starting` and their own findings.

use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{BootStage, NodeService, NodeServices, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "boot-unfinished",
    description: "etcd and the kubelet have run for 10 minutes, and Talos still reports the stage `booting`. It waits for another service, and reboots the machine 70 minutes after its start",
    title: "{node} has not finished its boot, and will reboot by itself",
    next_steps: &[
        "See which service is not up: `talosctl -n {address} services`.",
        "If it belongs to an extension, configure the extension or remove it. Give this image to no other node.",
    ],
    kubeadm_steps: &[],
    component: Component::Machine,
    failure_mode: FailureMode::Standalone,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::NodeServices, ProbeKind::BootStage],
    // Other services may still pull their images.
    timing: DebounceTiming::from_millis(600_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, _: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    let services = match (view.stage(node), view.get::<NodeServices>(node)) {
        (Ok(BootStage::Booting), Ok(services)) => services,
        (Ok(BootStage::Booting), Err(reason)) | (Err(reason), _) => return RuleVerdict::Unknown(reason),
        (Ok(_), _) => return RuleVerdict::Clear,
    };
    if !services.etcd().is_some_and(NodeService::is_running) || !services.kubelet().is_some_and(NodeService::is_running)
    {
        return RuleVerdict::Clear;
    }
    match view.uptime(node) {
        // A one-shot check can only infer the boot duration from the uptime.
        None if view.one_shot => RuleVerdict::Unknown(view.unknown_reason(node, ProbeKind::MachineMetrics)),
        Some(uptime) if view.one_shot && uptime < RULE.timing.open_after => RuleVerdict::Clear,
        _ => RuleVerdict::raised("its stage is booting, although etcd and the kubelet run".to_owned()),
    }
}
