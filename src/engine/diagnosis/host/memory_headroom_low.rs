//! A host that has allocated nearly all of its memory to guests. It needs some for itself, its file system cache and
//! each QEMU process.
//!
//! Allocated memory counts, not used memory, because a guest may need all of it later. The operators of incident A (see
//! `docs/incidents`) asked for 15 to 20 % headroom on each host.

use super::assess_hypervisor_report;
use super::resource_consumers::describe_swap_and_ksm;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, VmSetting};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit, describe_crossed_percent_threshold};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{HypervisorHost, NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "host-headroom-low",
    description: "more than 85% of the memory on the node's host is allocated to running VMs (resolves below 80%). \
                  The host OS, the disk cache and QEMU need the rest",
    title: "{node}'s Proxmox host has little memory headroom",
    past_title: "{node}'s Proxmox host had little memory headroom",
    component: Component::HostLoad,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[
        RuleTag::FixedByVmSetting(VmSetting::Host),
        RuleTag::PluralTitle(
            "{node} have little memory headroom on Proxmox",
            "{node} had little memory headroom on Proxmox",
        ),
    ],
    probe_kinds: &[ProbeKind::HypervisorHost],
    debounce_timing: DebounceTiming::open_after_ms(30_000).close_after_ms(30_000),
    thresholds: &[&ALLOCATED_PERCENT_OPEN_THRESHOLD, &ALLOCATED_PERCENT_CLEAR_THRESHOLD],
    assessor: Assessor::Node(assess),
};

pub(crate) static ALLOCATED_PERCENT_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "host-headroom-low",
    name: "raised-above-percent",
    default_value: 85.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 1_000.0,
    relative_constraint: None,
    default_value_source: "memory allocated to VMs; 15 to 20% headroom was proposed after incident A",
};

pub(crate) static ALLOCATED_PERCENT_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "host-headroom-low",
    name: "clear-below-percent",
    default_value: 80.0,
    unit: ThresholdUnit::Percent,
    min: 0.0,
    max: 1_000.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&ALLOCATED_PERCENT_OPEN_THRESHOLD)),
    default_value_source: "20% headroom, the upper end of that proposal",
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |host: &HypervisorHost| {
        let Some(allocated) = host.memory_allocated_percent() else {
            return RuleVerdict::Unknown(incomplete_guest_list_reason(host));
        };
        let open_threshold = view.threshold_value(&ALLOCATED_PERCENT_OPEN_THRESHOLD);
        let clear_threshold = view.threshold_value(&ALLOCATED_PERCENT_CLEAR_THRESHOLD);
        let has_headroom = if finding_was_open { allocated < clear_threshold } else { allocated <= open_threshold };
        if has_headroom {
            return RuleVerdict::ConditionAbsent;
        }
        let name = &host.name;
        let details = describe_swap_and_ksm(host);
        RuleVerdict::raised(format!(
            "{allocated:.0}% of the memory on {name} is allocated to VMs ({}){details}",
            describe_crossed_percent_threshold(allocated, open_threshold, clear_threshold)
        ))
    })
}

/// The total allocation is unknown unless the host lists all guests.
pub(super) fn incomplete_guest_list_reason(host: &HypervisorHost) -> UnknownVerdictReason {
    let reason = reason!("defib cannot list all VMs on {host}", host = &host.name);
    UnknownVerdictReason::MissingData(ProbeKind::HypervisorHost, reason)
}
