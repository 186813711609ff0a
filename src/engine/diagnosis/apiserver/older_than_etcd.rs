//! An API server that kept running while etcd was restored. Its caches hold data that etcd no longer has, and
//! controllers fail on every write while all health checks pass (kubernetes/kubernetes 95958).
//!
//! A restore is detected by a lower raft index or a different cluster ID on most members.

use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{APISERVER, EtcdStatus, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-older-than-etcd",
    description: "etcd was rolled back on most members (for example by a snapshot restore), and this API server has \
                  not restarted since",
    title: "the API server on {node} has a stale cache because etcd was rolled back",
    next_steps: &[
        "Restart the API servers one at a time. Find the container ID on {node}: `talosctl -n {address} containers \
         -k`. Then restart the container: `talosctl -n {address} restart -k ID`.",
        "Then restart kube-controller-manager, kube-scheduler and any custom controllers.",
    ],
    kubeadm_steps: &[
        "Restart the API servers one at a time. On {node}: `crictl stop --timeout 30 $(crictl ps -q --name \
         '^kube-apiserver$')`.",
        "Then restart kube-controller-manager, kube-scheduler and any custom controllers.",
    ],
    component: Component::Apiserver,
    failure_mode: FailureMode::Standalone,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::Apiserver],
    timing: DebounceTiming::from_millis(10_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, _: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    let windows = &view.store.windows;
    let membership = &view.store.membership;
    let rolled_back: Vec<_> =
        view.nodes().iter().filter_map(|member| Some((member, membership.rollback(member)?))).collect();
    if rolled_back.len() * 2 <= view.nodes().len() {
        return match view.get::<EtcdStatus>(node) {
            Ok(_) => RuleVerdict::Clear,
            Err(reason) => RuleVerdict::Unknown(reason),
        };
    }
    let (first, (old, detected_at)) = &rolled_back[0];
    let closed = view.store.apiserver_failures.get(node).is_some_and(|failure| failure.port_closed_at >= Some(old.at));
    if closed || windows.starts_since(node, APISERVER, old.at).next().is_some() {
        return RuleVerdict::Clear;
    }
    let ago = view.now.since(*detected_at);
    let index = membership.last_report(first).map_or(0, |status| status.index);
    RuleVerdict::raised(format!(
        "rollback detected {} ago; the raft index was {} and is now {index}",
        HumanDuration(ago),
        old.index
    ))
    .with_onset_age(ago)
}
