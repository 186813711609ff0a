//! A host that has allocated more to its guests than it has. That works as long as they do not all need it.
//!
//! Memory counts above 100 %, because a guest without the memory that it needs dies or crawls. CPUs are time-shared and
//! count above [`CPUS_ABOVE`] per hardware thread. This was the underlying cause of incident A of 2026-02.

use super::assess_hypervisor_report;
use super::consumers::describe_swap_and_ksm;
use super::headroom_low::incomplete_guest_list_reason;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{HypervisorHost, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "host-overcommitted",
    description: "the running VMs on the node's host are allocated more memory than the host has (resolves below \
                  95%), or more than 4 vCPUs per hardware thread (resolves below 3.5)",
    title: "the Proxmox host of {node} is overcommitted",
    next_steps: &[
        "When the load is low, migrate a VM off {own-host}: `qm migrate {guest} {host} --online --with-local-disks`. \
         Or reduce the vCPUs or memory of some VMs.",
    ],
    kubeadm_steps: &[],
    component: Component::HostLoad,
    failure_mode: FailureMode::Exhausted,
    severity: Severity::Risk,
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::HypervisorHost],
    debounce_timing: DebounceTiming::from_millis(30_000, 30_000),
    thresholds: &[&MEMORY_ABOVE, &MEMORY_CLEAR_BELOW, &CPUS_ABOVE, &CPUS_CLEAR_BELOW],
    assess,
};

pub(crate) static MEMORY_ABOVE: Threshold = Threshold {
    finding_name: "host-overcommitted",
    name: "memory-above-percent",
    default_value: 100.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 1_000.0,
    order_constraint: None,
    default_value_source: "the host's total memory",
};

pub(crate) static MEMORY_CLEAR_BELOW: Threshold = Threshold {
    finding_name: "host-overcommitted",
    name: "memory-clear-below-percent",
    default_value: 95.0,
    unit: ThresholdUnit::Percent,
    min: 0.0,
    max: 1_000.0,
    order_constraint: Some(ThresholdConstraint::AtMost(&MEMORY_ABOVE)),
    default_value_source: "slightly below the firing threshold",
};

pub(crate) static CPUS_ABOVE: Threshold = Threshold {
    finding_name: "host-overcommitted",
    name: "cpus-above",
    default_value: 4.0,
    unit: ThresholdUnit::Ratio,
    min: 0.1,
    max: 100.0,
    order_constraint: None,
    default_value_source: "vCPUs per hardware thread; based on incident A",
};

pub(crate) static CPUS_CLEAR_BELOW: Threshold = Threshold {
    finding_name: "host-overcommitted",
    name: "cpus-clear-below",
    default_value: 3.5,
    unit: ThresholdUnit::Ratio,
    min: 0.0,
    max: 100.0,
    order_constraint: Some(ThresholdConstraint::AtMost(&CPUS_ABOVE)),
    default_value_source: "slightly below the firing threshold",
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, subject, |host: &HypervisorHost| {
        let exceeds = |value: f64, raised: &Threshold, clear: &Threshold| {
            if was_open { value >= view.threshold_value(clear) } else { value > view.threshold_value(raised) }
        };
        let memory = host.memory_allocated_percent();
        let cpus = host.cpu_overcommit_ratio();
        let mut allocated = Vec::new();
        if let Some(memory) = memory
            && exceeds(memory, &MEMORY_ABOVE, &MEMORY_CLEAR_BELOW)
        {
            allocated.push(format!("{memory:.0}% of host memory"));
        }
        if let Some(cpus) = cpus
            && exceeds(cpus, &CPUS_ABOVE, &CPUS_CLEAR_BELOW)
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
            RuleVerdict::Clear
        }
    })
}
