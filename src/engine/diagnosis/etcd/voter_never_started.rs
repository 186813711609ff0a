//! A voter that was added and never started. It counts toward quorum as soon as it is added.
//!
//! A cluster of one member stops at that moment, for example if the new node names a wrong address (kubernetes/kubeadm
//! 2275). A member gets its name when it first starts. So one without a name has no data.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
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
    past_title: "an etcd voting member was added but never started",
    component: Component::EtcdPeers,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Risk,
    tags: &[RuleTag::Label("member not started")],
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
