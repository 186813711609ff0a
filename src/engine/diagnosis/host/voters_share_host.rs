//! So many etcd voters run on one host that etcd loses quorum if this host fails.
//!
//! A cluster of one voter cannot spread its voters, so this rule reports nothing there.

use std::collections::BTreeMap;

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, VmSetting};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ProbeKind, VirtualMachine};
use crate::reason::join_with_and;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "voters-share-host",
    description: "so many etcd members run on the same host that etcd loses quorum if that host fails",
    title: "a single Proxmox host failure would break etcd quorum",
    past_title: "a single Proxmox host failure would break etcd quorum",
    component: Component::Host,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[RuleTag::FixedByVmSetting(VmSetting::Host)],
    probe_kinds: &[ProbeKind::HypervisorVm],
    debounce_timing: DebounceTiming::open_after_ms(30_000).close_after_ms(30_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let mut by_host: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let mut unknown_reason = None;
    for node in view.etcd_voter_nodes() {
        match view.node_probe_data::<VirtualMachine>(node) {
            Ok(vm) => by_host.entry(&vm.host).or_default().push(format!("{node} (VM {})", vm.id)),
            Err(reason) => unknown_reason = unknown_reason.or(Some(reason.on_node(node))),
        }
    }
    let voters = view.voter_count();
    let quorum = view.quorum_size();
    let breaks_quorum =
        |(_, nodes): &(&&str, &Vec<String>)| nodes.len() > 1 && voters - nodes.len().min(voters) < quorum;
    let host = by_host.iter().filter(breaks_quorum).max_by_key(|(_, nodes)| nodes.len());
    let Some((host, nodes)) = host else {
        return unknown_reason.map_or(RuleVerdict::ConditionAbsent, RuleVerdict::Unknown);
    };
    let names = join_with_and(nodes);
    let count = nodes.len();
    RuleVerdict::raised(format!("{names} run on {host} ({count} of {voters} voting members; quorum requires {quorum})"))
}
