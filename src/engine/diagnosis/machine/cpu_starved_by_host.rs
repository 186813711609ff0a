//! A hypervisor that gives a machine's CPU time to others.
//!
//! defib reads the guest's steal counter over half a minute. If the guest counts no steal, or is too starved to
//! respond, defib uses the VM's CPU pressure as reported by the hypervisor host. Once steal has lasted for the whole
//! half minute, only steal counts, because pressure includes QEMU's other threads. Raised at
//! [`CPU_STEAL_OPEN_THRESHOLD`] % of steal or [`CPU_PRESSURE_OPEN_THRESHOLD`] % of pressure. This was the root cause of
//! incident A (see `docs/incidents`): an overcommitted host, and control planes at standard priority.
//!
//! The host's metrics show which guests and tasks use its CPU time. Overcommitment of the host is a separate finding.
//! It is not reported as the cause of this one, so that the headline names the starved node.

use std::time::Duration;

use crate::diagnosis::host::resource_consumers::describe_cpu_consumers;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit, describe_crossed_percent_threshold};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{HypervisorHost, NodeName, ProbeKind, VirtualMachine};
use crate::reason::UnknownVerdictReason;
use crate::state::probe_history::CPU_STEAL_WINDOW;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "host-starved",
    description: "CPU steal on the node averaged at least 20% over 30s (resolves below 10%), or CPU pressure on its \
                  VM reached 50% (resolves below 25%). etcd and the API server slow down",
    title: "{node} is starved of CPU by the hypervisor",
    past_title: "{node} was starved of CPU by the hypervisor",
    component: Component::Cpu,
    failure_mode: FailureMode::Slow,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("CPU starved"),
        RuleTag::PluralTitle(
            "{node} are starved of CPU by the hypervisor",
            "{node} were starved of CPU by the hypervisor",
        ),
    ],
    probe_kinds: &[ProbeKind::MachineMetrics, ProbeKind::HypervisorVm, ProbeKind::HypervisorHost],
    debounce_timing: DebounceTiming::open_after_ms(5_000).close_after_ms(15_000),
    thresholds: &[
        &CPU_STEAL_OPEN_THRESHOLD,
        &CPU_STEAL_CLEAR_THRESHOLD,
        &CPU_PRESSURE_OPEN_THRESHOLD,
        &CPU_PRESSURE_CLEAR_THRESHOLD,
    ],
    assessor: Assessor::Node(assess),
};

pub(crate) static CPU_STEAL_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "host-starved",
    name: "raised-from-percent",
    default_value: 20.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 100.0,
    relative_constraint: None,
    default_value_source: "CPU steal as a share of total CPU time; incident A was far above this value",
};

pub(crate) static CPU_STEAL_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "host-starved",
    name: "clear-below-percent",
    default_value: 10.0,
    unit: ThresholdUnit::Percent,
    min: 0.0,
    max: 100.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&CPU_STEAL_OPEN_THRESHOLD)),
    default_value_source: "half the firing threshold",
};

pub(crate) static CPU_PRESSURE_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "host-starved",
    name: "pressure-from-percent",
    default_value: 50.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 100.0,
    relative_constraint: None,
    default_value_source: "CPU pressure on the VM; with 4 vCPUs, 50% pressure corresponds to 16% CPU steal",
};

pub(crate) static CPU_PRESSURE_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "host-starved",
    name: "pressure-clear-below-percent",
    default_value: 25.0,
    unit: ThresholdUnit::Percent,
    min: 0.0,
    max: 100.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&CPU_PRESSURE_OPEN_THRESHOLD)),
    default_value_source: "half the firing threshold; corresponds to 7% CPU steal",
};

/// The host averages CPU pressure over this window.
const PRESSURE_WINDOW: Duration = Duration::from_secs(10);

/// How much earlier than [`PRESSURE_WINDOW`] the starvation may have begun: the probe interval (10 s), plus 5 s for the
/// moving average to reach the threshold.
const PRESSURE_ONSET_UNCERTAINTY: Duration = Duration::from_secs(15);

/// How much CPU time a machine lacks, in percent of time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum CpuStarvation {
    /// Steal time, from the guest's own counter.
    Steal(f64),
    /// The time in which at least one of the VM's threads waited for a CPU, as reported by the host.
    Pressure(f64),
}

impl CpuStarvation {
    /// Returns the percentage, and the threshold below which the finding clears.
    pub(crate) fn percent_and_clear_threshold(self, view: &ClusterView<'_>) -> (f64, f64) {
        match self {
            CpuStarvation::Steal(percent) => (percent, view.threshold_value(&CPU_STEAL_CLEAR_THRESHOLD)),
            CpuStarvation::Pressure(percent) => (percent, view.threshold_value(&CPU_PRESSURE_CLEAR_THRESHOLD)),
        }
    }

    /// Whether the value is high enough to open the finding.
    pub(crate) fn exceeds_open_threshold(self, view: &ClusterView<'_>) -> bool {
        match self {
            CpuStarvation::Steal(percent) => percent >= view.threshold_value(&CPU_STEAL_OPEN_THRESHOLD),
            CpuStarvation::Pressure(percent) => percent >= view.threshold_value(&CPU_PRESSURE_OPEN_THRESHOLD),
        }
    }

    /// Whether the value is high enough to explain a fault regardless of its start time.
    pub(crate) fn is_severe(self, view: &ClusterView<'_>) -> bool {
        match self {
            CpuStarvation::Steal(percent) => percent >= 2.0 * view.threshold_value(&CPU_STEAL_OPEN_THRESHOLD),
            CpuStarvation::Pressure(_) => self.exceeds_open_threshold(view),
        }
    }

    /// Returns the display name of the metric.
    pub(crate) fn metric_name(self) -> &'static str {
        match self {
            CpuStarvation::Steal(_) => "CPU steal",
            CpuStarvation::Pressure(_) => "CPU pressure",
        }
    }
}

/// Returns how much CPU time a node's machine lacks.
///
/// # Errors
/// Fails if neither the machine nor its hypervisor host reports it.
pub(crate) fn cpu_starvation(view: &ClusterView<'_>, node: &NodeName) -> Result<CpuStarvation, UnknownVerdictReason> {
    let pressure =
        view.node_probe_data::<VirtualMachine>(node).ok().and_then(VirtualMachine::nonzero_cpu_pressure_percent);
    // The average is too low while steal has only just begun.
    let steal_is_new = || {
        view.observations
            .probe_history
            .cpu_steal_started_at(node)
            .is_some_and(|at| view.now.duration_since(at) < CPU_STEAL_WINDOW)
    };
    match (view.cpu_steal_percent(node), pressure) {
        (Ok(steal), Some(pressure))
            if !CpuStarvation::Steal(steal).exceeds_open_threshold(view)
                && CpuStarvation::Pressure(pressure).exceeds_open_threshold(view)
                && steal_is_new() =>
        {
            Ok(CpuStarvation::Pressure(pressure))
        }
        (Ok(steal), _) if steal > 0.0 => Ok(CpuStarvation::Steal(steal)),
        (_, Some(pressure)) => Ok(CpuStarvation::Pressure(pressure)),
        (steal, None) => steal.map(CpuStarvation::Steal),
    }
}

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let starvation = match cpu_starvation(view, node) {
        Ok(starvation) => starvation,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let limit = view.threshold_value(if matches!(starvation, CpuStarvation::Steal(_)) {
        &CPU_STEAL_OPEN_THRESHOLD
    } else {
        &CPU_PRESSURE_OPEN_THRESHOLD
    });
    let (percent, clear_limit) = starvation.percent_and_clear_threshold(view);
    let active_limit = if finding_was_open { clear_limit } else { limit };
    if percent < active_limit {
        return RuleVerdict::ConditionAbsent;
    }
    let host_load = describe_host_load(view, node).unwrap_or_default();
    let limit_hint = describe_cpu_limit(view, node).unwrap_or_default();
    let (onset_age, onset_uncertainty) = match starvation {
        CpuStarvation::Steal(_) => {
            let started_at = view.observations.probe_history.cpu_steal_started_at(node);
            (started_at.map_or(Duration::ZERO, |at| view.now.duration_since(at)), Duration::ZERO)
        }
        CpuStarvation::Pressure(_) => (PRESSURE_WINDOW, PRESSURE_ONSET_UNCERTAINTY),
    };
    RuleVerdict::raised(format!(
        "{} is {percent:.0}% ({}){host_load}{limit_hint}",
        starvation.metric_name(),
        describe_crossed_percent_threshold(percent, limit, clear_limit)
    ))
    .with_time_since_onset(onset_age)
    .with_onset_uncertainty(onset_uncertainty)
    .mark_severe_if(starvation.is_severe(view))
}

/// Describes the CPU load of the node's host and its consumers, as a sentence suffix.
fn describe_host_load(view: &ClusterView<'_>, node: &NodeName) -> Option<String> {
    let host = view.node_probe_data::<HypervisorHost>(node).ok()?;
    let name = &host.name;
    let percent = host.cpu_percent?;
    let consumers = describe_cpu_consumers(view, host);
    Some(format!(". Host {name} is at {percent:.0}% CPU{consumers}"))
}

/// Describes the `cpulimit` of the node's VM and how to remove it, as a sentence suffix.
fn describe_cpu_limit(view: &ClusterView<'_>, node: &NodeName) -> Option<String> {
    let vm = view.node_probe_data::<VirtualMachine>(node).ok()?;
    let id = vm.id;
    let limit = vm.cpu_limit?;
    Some(format!(". The VM is also throttled by cpulimit {limit} (remove it with `qm set {id} --delete cpulimit`)"))
}
