//! Workers that change between Ready and NotReady.
//!
//! Source: incident B of 2025-04. Nodes flapped for a day, and the worst was a worker: Talos's record of it had reached
//! version 178.

use super::{assess_workers, describe_common_traits, format_worker_list};
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{ProbeKind, WorkerNode, WorkerPool};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "nodes-flapping",
    description: "a worker changed between Ready and NotReady at least 4 times within an hour, last within 10 minutes. Each time its pods leave their Services",
    title: "workers change between Ready and NotReady",
    next_steps: &[
        "See whether the kernel of {worker} kills processes: `talosctl -n {worker-address} dmesg`.",
        "See what its kubelet complains about: `talosctl -n {worker-address} logs kubelet`.",
    ],
    kubeadm_steps: &[
        "On {worker}, see whether its kernel kills processes: `journalctl -k -n 100 --no-pager`.",
        "See what its kubelet complains about: `journalctl -u kubelet -n 100 --no-pager`.",
    ],
    component: Component::Leases,
    failure_mode: FailureMode::SymptomOnly,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Cluster,
    probe_kinds: &[ProbeKind::Workers],
    timing: DebounceTiming::from_millis(0, 0),
    thresholds: &[&CHANGE_LIMIT],
    assess,
};

pub(crate) static CHANGE_LIMIT: Threshold = Threshold {
    finding: "nodes-flapping",
    name: "changes",
    default_value: 4.0,
    unit: ThresholdUnit::Count,
    min: 2.0,
    max: 256.0,
    constraint: None,
    source: "two changes are a reboot, four are a loop",
};

fn assess(view: &ClusterView<'_>, _: &FindingSubject, _: bool) -> RuleVerdict {
    assess_workers(view, |workers| {
        let is_flapping = |worker: &&WorkerNode| {
            worker.transitions >= view.threshold_count(&CHANGE_LIMIT) && worker.changed_ago < WorkerPool::STABLE_AFTER
        };
        let mut affected: Vec<&WorkerNode> = workers.unhealthy.iter().filter(is_flapping).collect();
        if affected.is_empty() {
            return RuleVerdict::Clear;
        }
        affected.sort_by_key(|worker| std::cmp::Reverse(worker.transitions));
        RuleVerdict::raised(format!(
            "within an hour {}{}",
            format_worker_list(&affected, affected.len() as u64, describe_worker),
            describe_common_traits(workers, &affected)
        ))
    })
}

fn describe_worker(worker: &WorkerNode) -> String {
    let version = match worker.machine.as_ref().and_then(|machine| machine.status_versions) {
        Some((first, current)) if first < current => format!(" (status version {first} → {current})"),
        Some((_, now)) => format!(" (status version {now})"),
        None => String::new(),
    };
    format!("{} {} times{version}", worker.name, worker.transitions)
}
