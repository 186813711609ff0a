//! defib's connection ended during its own restart of a kubelet, and Talos left the kubelet stopped.
//!
//! `kubelet-down` reports the same a little sooner, without the reason. [`crate::playbook::finish_interrupted_restart`]
//! starts the kubelet again.
//!
//! A *reservation* is the journal row that defib writes just before a step. The `action_ledger` holds these rows.

use std::time::Duration;

use crate::action::RestartableService;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, NodeServices, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::safety::action_ledger::InterruptedRestart;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

/// Maximum delay between reserving a restart and the service stopping: defib writes the reservation and dials the
/// machine, and their clocks may differ slightly. After a longer delay, the service is left to the operator.
const MAX_STOP_DELAY: Duration = Duration::from_secs(5);

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "kubelet-left-stopped",
    description: "a kubelet restart by defib was interrupted after Talos stopped the service, and Talos will not \
                  start it again. If the API server on this node crashes, it will not be restarted. In `ask` or \
                  `act` mode, defib makes one automatic attempt to start the kubelet",
    title: "an interrupted restart by defib left the kubelet on {node} stopped",
    past_title: "an interrupted restart by defib left the kubelet on {node} stopped",
    component: Component::Kubelet,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[
        RuleTag::RequiresTalos,
        RuleTag::PluralTitle(
            "interrupted restarts by defib left the kubelets on {node} stopped",
            "interrupted restarts by defib left the kubelets on {node} stopped",
        ),
    ],
    probe_kinds: &[ProbeKind::NodeServices, ProbeKind::MachineMetrics],
    // Between stop and start, Talos briefly reports the same state. The repair's preflight checks again.
    debounce_timing: DebounceTiming::open_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let service = RestartableService::Kubelet;
    match find_interrupted_restart(view, node, service) {
        Err(reason) => RuleVerdict::Unknown(reason),
        Ok(None) => RuleVerdict::ConditionAbsent,
        Ok(Some((restart, state))) => RuleVerdict::raised(format!(
            "{id} is stopped ({state}) because defib was interrupted while restarting it in run {run}",
            id = service.name(),
            run = restart.run_id,
        )),
    }
}

/// Returns the restart that left this node's service stopped, with the service's state name. `None` if the service is
/// running, starting or stopping, or has run since and was stopped by someone else.
///
/// # Errors
/// Fails if the required observations are missing.
pub(crate) fn find_interrupted_restart<'a>(
    view: &ClusterView<'a>,
    node: &NodeName,
    service: RestartableService,
) -> Result<Option<(InterruptedRestart<'a>, &'a str)>, UnknownVerdictReason> {
    let Some(restart) = view.action_ledger.interrupted_restart(view.cluster, node, view.clock_reading()) else {
        return Ok(None);
    };
    // systemd completes a restart without its caller.
    if restart.service != service || view.uses_ssh() {
        return Ok(None);
    }
    let services = view.node_probe_data::<NodeServices>(node)?;
    let status = services
        .kubelet()
        .ok_or_else(|| reason!("Talos does not list a {service} service", service = service.name()))?;
    if !status.is_stopped() {
        return Ok(None);
    }
    let node_time =
        view.time_on_node_clock(node).ok_or_else(|| view.missing_data_reason(node, ProbeKind::MachineMetrics))?;
    let stopped_at = status
        .started_or_exited_at
        .ok_or_else(|| reason!("Talos does not report when {service} last ran", service = service.name()))?;
    // The restart stops the service just after its reservation. A stop at any other time was not caused by defib.
    let stopped_for = node_time.duration_since(stopped_at);
    let stopped_by_defib = stopped_for <= restart.age + MAX_STOP_DELAY && restart.age <= stopped_for + MAX_STOP_DELAY;
    if stopped_by_defib { Ok(Some((restart, status.state_name.as_str()))) } else { Ok(None) }
}
