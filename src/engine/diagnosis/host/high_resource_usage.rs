//! A host that is using nearly all of its CPU or memory. The next guest that needs more takes it from the others.
//!
//! CPU counts above [`CPU_USAGE_OPEN_THRESHOLD`] %, as proposed after incident A (see `docs/incidents`). Memory counts
//! only above [`MEMORY_USAGE_OPEN_THRESHOLD`] %: Proxmox VE's ballooning fills a host up to 80 % on purpose, and the
//! ZFS cache counts as used. Only high memory usage is reported as a cause of other findings. For a busy CPU, that role
//! falls to `host-starved`, which names the affected node. `host-headroom-low` and `host-overcommitted` evaluate what
//! is *allocated* to guests.

use super::assess_hypervisor_report;
use super::resource_consumers::{describe_cpu_consumers, describe_swap_and_ksm};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit, describe_crossed_percent_threshold};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{HypervisorHost, NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "host-busy",
    description: "CPU usage on the node's host has been above 80% (resolves below 75%), or memory usage above 95% \
                  (resolves below 90%), for 30s",
    title: "{node}'s Proxmox host is under high load",
    past_title: "{node}'s Proxmox host was under high load",
    component: Component::HostLoad,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle(
        "{node} are affected by high Proxmox host load",
        "{node} were affected by high Proxmox host load",
    )],
    probe_kinds: &[ProbeKind::HypervisorHost],
    debounce_timing: DebounceTiming::open_after_ms(30_000).close_after_ms(30_000),
    thresholds: &[
        &CPU_USAGE_OPEN_THRESHOLD,
        &CPU_USAGE_CLEAR_THRESHOLD,
        &MEMORY_USAGE_OPEN_THRESHOLD,
        &MEMORY_USAGE_CLEAR_THRESHOLD,
    ],
    assessor: Assessor::Node(assess),
};

pub(crate) static CPU_USAGE_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "host-busy",
    name: "raised-above-percent",
    default_value: 80.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 100.0,
    relative_constraint: None,
    default_value_source: "host CPU usage; the alert threshold proposed after incident A",
};

pub(crate) static CPU_USAGE_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "host-busy",
    name: "clear-below-percent",
    default_value: 75.0,
    unit: ThresholdUnit::Percent,
    min: 0.0,
    max: 100.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&CPU_USAGE_OPEN_THRESHOLD)),
    default_value_source: "slightly below the firing threshold",
};

pub(crate) static MEMORY_USAGE_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "host-busy",
    name: "memory-above-percent",
    default_value: 95.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 100.0,
    relative_constraint: None,
    default_value_source: "host memory usage, including the ZFS cache; ballooning targets 80% by design",
};

pub(crate) static MEMORY_USAGE_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "host-busy",
    name: "memory-clear-below-percent",
    default_value: 90.0,
    unit: ThresholdUnit::Percent,
    min: 0.0,
    max: 100.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&MEMORY_USAGE_OPEN_THRESHOLD)),
    default_value_source: "slightly below the firing threshold",
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |host: &HypervisorHost| {
        let exceeds = |percent: f64, open_threshold: &Threshold, clear_threshold: &Threshold| {
            if finding_was_open {
                percent >= view.threshold_value(clear_threshold)
            } else {
                percent > view.threshold_value(open_threshold)
            }
        };
        let describe_threshold = |percent: f64, open: &Threshold, clear: &Threshold| {
            describe_crossed_percent_threshold(percent, view.threshold_value(open), view.threshold_value(clear))
        };
        let name = &host.name;
        let mut evidence = Vec::new();
        if let Some(percent) = host.cpu_percent
            && exceeds(percent, &CPU_USAGE_OPEN_THRESHOLD, &CPU_USAGE_CLEAR_THRESHOLD)
        {
            let consumers = describe_cpu_consumers(view, host);
            evidence.push(format!(
                "{name} is at {percent:.0}% CPU ({}){consumers}",
                describe_threshold(percent, &CPU_USAGE_OPEN_THRESHOLD, &CPU_USAGE_CLEAR_THRESHOLD)
            ));
        }
        let mut short_of_memory = false;
        if let Some(percent) = host.memory_used_percent()
            && exceeds(percent, &MEMORY_USAGE_OPEN_THRESHOLD, &MEMORY_USAGE_CLEAR_THRESHOLD)
        {
            short_of_memory = true;
            let details = describe_swap_and_ksm(host);
            evidence.push(format!(
                "{name} is at {percent:.0}% memory ({}){details}",
                describe_threshold(percent, &MEMORY_USAGE_OPEN_THRESHOLD, &MEMORY_USAGE_CLEAR_THRESHOLD)
            ));
        }
        if !evidence.is_empty() {
            return RuleVerdict::raised(evidence.join("; ")).mark_not_a_cause_if(!short_of_memory).mark_severe_if(true);
        }
        if host.cpu_percent.is_none() || host.memory_used_percent().is_none() {
            let reason = reason!("{host} does not report its CPU or memory usage", host = &host.name);
            return RuleVerdict::Unknown(UnknownVerdictReason::MissingData(ProbeKind::HypervisorHost, reason));
        }
        RuleVerdict::ConditionAbsent
    })
}
