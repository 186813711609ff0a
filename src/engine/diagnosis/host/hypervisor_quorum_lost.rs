//! The hypervisor cluster has lost quorum. Guests of a host that fenced itself cannot start until quorum is back
//! (corosync/corosync 705).

use super::assess_hypervisor_report;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{HypervisorHost, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "host-no-quorum",
    description: "the Proxmox cluster that hosts the node has lost quorum. Running VMs are not affected, but no VM \
                  can be started or reconfigured",
    title: "the Proxmox cluster that hosts {node} has lost quorum",
    past_title: "the Proxmox cluster that hosts {node} lost quorum",
    component: Component::ProxmoxCluster,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle(
        "the Proxmox cluster that hosts {node} has lost quorum",
        "the Proxmox cluster that hosts {node} lost quorum",
    )],
    probe_kinds: &[ProbeKind::HypervisorHost],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |host: &HypervisorHost| {
        if host.proxmox_cluster_lacks_quorum {
            RuleVerdict::raised(format!("{} cannot start VMs without quorum", host.name))
        } else {
            RuleVerdict::ConditionAbsent
        }
    })
}
