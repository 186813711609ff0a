//! A voter that was added and never started. It counts toward quorum as soon as it is added.
//!
//! A cluster of one member stops at that moment, for example if the new node names a wrong address (kubernetes/kubeadm
//! 2275). A member gets its name when it first starts. So one without a name has no data.
//!
//! In the steps, `{any}` is the address of any control plane node.

use crate::diagnosis::kubeadm_steps::SET_UP_ETCDCTL_STEP;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{EtcdMembers, ProbeKind};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-voter-never-started",
    description: "the etcd member list has contained an unstarted voting member (one without a name) for 1 minute. \
                  It counts toward quorum but has no data",
    title: "an etcd voting member was added but never started",
    troubleshooting_steps: &[
        "If a node is joining, check that its address matches the new member's peer URL and that the other members \
         can reach it on port 2380.",
        "If no node is joining and etcd has quorum, remove the unstarted member: `talosctl -n {any} etcd \
         remove-member ID`.",
        "If quorum is lost, restore etcd from the working member. No data is lost because the new member has none.",
    ],
    kubeadm_steps_override: &[
        SET_UP_ETCDCTL_STEP,
        "Start etcd on the new member's node. If etcd has quorum, you can remove the member instead: `etcdctl \
         member remove ID`.",
        "If this was a single-member cluster, restart the original member with `--force-new-cluster`, then remove the \
         flag. No data is lost because the new member has none.",
    ],
    component: Component::EtcdPeers,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Risk,
    tags: &[],
    probe_kinds: &[ProbeKind::EtcdMembers],
    // A node that joins starts its member within seconds.
    debounce_timing: DebounceTiming::open_after_ms(60_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let Some(list) = view.etcd_nodes().find_map(|node| view.node_probe_data::<EtcdMembers>(node).ok()) else {
        return RuleVerdict::Unknown(reason!("no etcd member returned a member list").into());
    };
    match list.members.iter().find(|member| member.name.is_empty() && !member.is_learner) {
        Some(member) => RuleVerdict::raised(format!(
            "member {:x} (peer URL {}) is listed as unstarted",
            member.id,
            member.peer_urls.join(", ")
        )),
        None => RuleVerdict::ConditionAbsent,
    }
}
