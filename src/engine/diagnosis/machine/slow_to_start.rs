//! A machine that has been starting, rebooting or upgrading for too long: its services wait for something, or were
//! stopped.
//!
//! Such a service has an empty log, and starting it has no effect. The service's last event says what it waits for,
//! such as time synchronization. A service that has failed during the boot has a finding of its own.

use crate::diagnosis::etcd::voter_state::node_and_apiserver_ports_closed;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{LifecycleStage, NodeName, NodeService, NodeServices, ProbeKind, ServiceRole, ServiceState};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-starting",
    description: "Talos has been in a stage other than `running` for 5 minutes while etcd or the kubelet is waiting \
                  or stopped, or the node has refused connections on all ports for 5 minutes after such a stage",
    title: "{node} is taking too long to boot or reboot",
    past_title: "{node} was taking too long to boot or reboot",
    component: Component::Machine,
    failure_mode: FailureMode::Unavailable,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[
        RuleTag::NormalFor(DEBOUNCE_TIMING.open_after),
        RuleTag::Implies(&[crate::diagnosis::machine::booting::RULE.name]),
        RuleTag::RequiresTalos,
        RuleTag::PluralTitle(
            "{node} are taking too long to boot or reboot",
            "{node} were taking too long to boot or reboot",
        ),
    ],
    probe_kinds: &[ProbeKind::NodeServices, ProbeKind::LifecycleStage],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// A boot takes a minute or two, and an upgrade first drains the node.
const DEBOUNCE_TIMING: DebounceTiming = DebounceTiming::open_after_ms(300_000);

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let is_booting = matches!(view.lifecycle_stage(node), Ok(LifecycleStage::Booting));
    assess_unfinished_boot(view, node).with_recorded_duration(view.reported_uptime(node).filter(|_| is_booting))
}

/// Raises if the node's services wait for a boot or shutdown, however long that has lasted.
pub(super) fn assess_unfinished_boot(view: &ClusterView<'_>, node: &NodeName) -> RuleVerdict {
    let services = match view.node_probe_data::<NodeServices>(node) {
        Ok(services) => services,
        Err(reason) => return assess_stuck_after_shutdown(view, node).unwrap_or(RuleVerdict::Unknown(reason)),
    };
    // Talos registers these services in the last phase of the boot.
    if services.etcd_and_kubelet().next().is_none() && matches!(view.lifecycle_stage(node), Ok(LifecycleStage::Booting))
    {
        return RuleVerdict::raised(
            "Talos is in the booting stage and has not started etcd or the kubelet yet".to_owned(),
        );
    }
    let idle = services.etcd_and_kubelet();
    let mut idle = idle.filter(|service| !service.is_running() && !service.has_failed()).peekable();
    // Services that wait for a crashed runtime are explained by `runtime-unhealthy`.
    if idle.peek().is_none() || services.container_runtimes().any(NodeService::has_failed) {
        return RuleVerdict::ConditionAbsent;
    }
    let stage = match view.lifecycle_stage(node) {
        Ok(LifecycleStage::Running) => return RuleVerdict::ConditionAbsent,
        Ok(stage) => stage,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    // An etcd in the preparing state is trying to join; `etcd-member-down` quotes why it cannot.
    let waits_for_boot = |service: &NodeService| {
        matches!(
            (service.state, service.role),
            (ServiceState::Waiting, _) | (ServiceState::Preparing | ServiceState::Starting, ServiceRole::Kubelet)
        )
    };
    let Some(service) = idle.find(|service| *stage != LifecycleStage::Booting || waits_for_boot(service)) else {
        return RuleVerdict::ConditionAbsent;
    };
    let detail = if service.last_event_message.is_empty() { &service.state_name } else { &service.last_event_message };
    RuleVerdict::raised(format!(
        "Talos is in the {stage} stage; the {} service is not running (Talos reports \"{detail}\")",
        service.id
    ))
}

/// Detects a machine that went down on purpose and is back on the network without the Talos API or any other server.
fn assess_stuck_after_shutdown(view: &ClusterView<'_>, node: &NodeName) -> Option<RuleVerdict> {
    let stage = view.last_known_lifecycle_stage(node)?;
    if *stage == LifecycleStage::Running || !node_and_apiserver_ports_closed(view, node) {
        return None;
    }
    Some(RuleVerdict::raised(format!(
        "Talos last reported the node as \"{stage}\", and all ports now refuse connections"
    )))
}
