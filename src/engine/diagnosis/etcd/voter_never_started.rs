//! A voter that was added and never started. It counts for quorum from the moment in which it is added.
//!
//! A cluster of one member stops at that moment, for example if the new node names a wrong address (kubernetes/kubeadm
//! 2275). A member gets its name when it first starts. So one without a name has no data.

use crate::diagnosis::kubeadm_steps::ETCDCTL;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{EtcdMembers, ProbeKind};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-voter-never-started",
    description: "etcd lists a voter without a name for a minute. It counts for quorum, and has no data",
    title: "etcd waits for a voter that was added and never started",
    next_steps: &[
        "If a node is joining, check that it has this address, and that the members reach its port 2380.",
        "If not, remove the voter while etcd has quorum: `talosctl -n {any} etcd remove-member ID`.",
        "Without quorum, restore etcd from the member that works. Nothing is lost: the new voter has no data.",
    ],
    kubeadm_steps: &[
        ETCDCTL,
        "Start etcd at that address. Or remove the voter while etcd has quorum: `etcdctl member remove ID`.",
        "If etcd had only one member before, start that one once with `--force-new-cluster`. Nothing is lost: the new voter has no data.",
    ],
    component: Component::EtcdPeers,
    failure_mode: FailureMode::Invalid,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Cluster,
    probe_kinds: &[ProbeKind::EtcdMembers],
    // A node that joins starts its member within seconds.
    timing: DebounceTiming::from_millis(60_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, _: &FindingSubject, _: bool) -> RuleVerdict {
    let Some(list) = view.nodes().iter().find_map(|node| view.get::<EtcdMembers>(node).ok()) else {
        return RuleVerdict::Unknown(reason!("no member of etcd lists the others").into());
    };
    match list.members.iter().find(|member| member.name.is_empty() && !member.learner) {
        Some(member) => RuleVerdict::raised(format!("member {:x} at {}", member.id, member.peer_urls.join(", "))),
        None => RuleVerdict::Clear,
    }
}
