//! A host that has allocated more to its guests than it has. That works as long as they do not all need it.
//!
//! Memory counts above 100 %, because a guest without the memory that it needs crashes or swaps heavily. CPUs are
//! time-shared and count above [`CPU_OVERCOMMIT_OPEN_THRESHOLD`] per hardware thread. This was the underlying cause of
//! incident A (see `docs/incidents`).

use super::assess_hypervisor_report;
use super::memory_headroom_low::incomplete_guest_list_reason;
use super::resource_consumers::describe_swap_and_ksm;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{HypervisorHost, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "host-overcommitted",
    description: "the running VMs on the node's host are allocated more memory than the host has (resolves below \
                  95%), or more than 4 vCPUs per hardware thread (resolves below 3.5)",
    title: "{node}'s Proxmox host is overcommitted",
    past_title: "{node}'s Proxmox host was overcommitted",
    component: Component::HostLoad,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("over capacity"),
        RuleTag::PluralTitle(
            "{node} are affected by Proxmox host overcommitment",
            "{node} were affected by Proxmox host overcommitment",
        ),
    ],
    probe_kinds: &[ProbeKind::HypervisorHost],
    debounce_timing: DebounceTiming::open_after_ms(30_000).close_after_ms(30_000),
    thresholds: &[
        &MEMORY_OVERCOMMIT_OPEN_THRESHOLD,
        &MEMORY_OVERCOMMIT_CLEAR_THRESHOLD,
        &CPU_OVERCOMMIT_OPEN_THRESHOLD,
        &CPU_OVERCOMMIT_CLEAR_THRESHOLD,
    ],
    assessor: Assessor::Node(assess),
};

pub(crate) static MEMORY_OVERCOMMIT_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "host-overcommitted",
    name: "memory-above-percent",
    default_value: 100.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 1_000.0,
    relative_constraint: None,
    default_value_source: "the host's total memory",
};

pub(crate) static MEMORY_OVERCOMMIT_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "host-overcommitted",
    name: "memory-clear-below-percent",
    default_value: 95.0,
    unit: ThresholdUnit::Percent,
    min: 0.0,
    max: 1_000.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&MEMORY_OVERCOMMIT_OPEN_THRESHOLD)),
    default_value_source: "slightly below the firing threshold",
};

pub(crate) static CPU_OVERCOMMIT_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "host-overcommitted",
    name: "cpus-above",
    default_value: 4.0,
    unit: ThresholdUnit::Ratio,
    min: 0.1,
    max: 100.0,
    relative_constraint: None,
    default_value_source: "vCPUs per hardware thread; based on incident A",
};

pub(crate) static CPU_OVERCOMMIT_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "host-overcommitted",
    name: "cpus-clear-below",
    default_value: 3.5,
    unit: ThresholdUnit::Ratio,
    min: 0.0,
    max: 100.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&CPU_OVERCOMMIT_OPEN_THRESHOLD)),
    default_value_source: "slightly below the firing threshold",
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |host: &HypervisorHost| {
        let exceeds = |value: f64, open_threshold: &Threshold, clear_threshold: &Threshold| {
            if finding_was_open {
                value >= view.threshold_value(clear_threshold)
            } else {
                value > view.threshold_value(open_threshold)
            }
        };
        let memory = host.memory_allocated_percent();
        let cpus = host.cpu_overcommit_ratio();
        let mut allocated = Vec::new();
        if let Some(memory) = memory
            && exceeds(memory, &MEMORY_OVERCOMMIT_OPEN_THRESHOLD, &MEMORY_OVERCOMMIT_CLEAR_THRESHOLD)
        {
            allocated.push(format!("{memory:.0}% of host memory"));
        }
        if let Some(cpus) = cpus
            && exceeds(cpus, &CPU_OVERCOMMIT_OPEN_THRESHOLD, &CPU_OVERCOMMIT_CLEAR_THRESHOLD)
        {
            allocated.push(format!("{cpus:.1} vCPUs per hardware thread"));
        }
        if !allocated.is_empty() {
            let allocated = allocated.join(" and ");
            let details = describe_swap_and_ksm(host);
            return RuleVerdict::raised(format!("VMs on {} are allocated {allocated}{details}", host.name));
        }
        if memory.is_none() || cpus.is_none() {
            RuleVerdict::Unknown(incomplete_guest_list_reason(host))
        } else {
            RuleVerdict::ConditionAbsent
        }
    })
}
