//! A member that has responded since it started and no longer does. One that never has is `etcd-member-waiting`.
//!
//! When etcd is probed directly, a timeout proves this, because the kernel accepted the connection for a process.
//! Through Talos, a dead member looks like a hung one, because Talos waits for it as long as defib does. The Talos
//! service list then decides, if it was read since.

use super::voter_state::{is_waiting, proven_absent};
use crate::diagnosis::kubeadm_steps::ETCD_LOG;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{FindingSubject, NodeLoss, RuleScope, RuleVerdict, Severity};
use crate::observation::{NodeName, NodeServices, ProbeKind};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-member-hung",
    description: "etcd on this node has answered since it started. Now it accepts connections but does not answer. Often its disk hangs, or it gets no CPU time",
    title: "etcd on {node} runs, but does not answer",
    next_steps: &[
        "Look for disk errors: `talosctl -n {address} dmesg`. If there are none, reboot the node: `talosctl -n {address} reboot`. Its data stays.",
        "If etcd hangs again, check its disk.",
    ],
    kubeadm_steps: &[
        "Restart it on {node}, as root: `crictl stop --timeout 10 $(crictl ps -q --name '^etcd$')`.",
        "If it hangs again, check its disk: `df -h /var/lib/etcd` and `dmesg -T | tail`.",
        ETCD_LOG,
    ],
    component: Component::EtcdMember,
    failure_mode: FailureMode::Unresponsive,
    class: Severity::Degraded(NodeLoss::Redundancy),
    tags: &[RuleTag::Intermittent],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::NodeServices],
    // By then defib has probed twice, because the first timeout starts a burst.
    timing: DebounceTiming::from_millis(1_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, _: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    let lookup = view.lookup_node(node, ProbeKind::EtcdStatus);
    match lookup.failure() {
        // A member that is not running is not hung, although it also times out through Talos.
        Some(_) if proven_absent(view, node).is_some() || is_waiting(view, node) => RuleVerdict::Clear,
        Some(failure) if failure.is_unresponsive() && lookup.is_via_talos() => assess_via_talos(view, node),
        Some(failure) if failure.is_unresponsive() => {
            RuleVerdict::raised(format!("connects, but does not answer: {failure}"))
        }
        Some(failure) if failure.proves_process_down() => RuleVerdict::Clear,
        None if lookup.facts().is_some() => RuleVerdict::Clear,
        _ => RuleVerdict::Unknown(lookup.no_facts_reason(ProbeKind::EtcdStatus)),
    }
}

/// Evaluates a member that did not respond to Talos. It is hung if Talos reported it as running afterwards.
fn assess_via_talos(view: &ClusterView<'_>, node: &NodeName) -> RuleVerdict {
    let listed_at =
        view.store.latest(&view.node_target(node), ProbeKind::NodeServices).map(|observation| observation.sent_at);
    let listed_since = listed_at >= view.store.member_liveness.get(node).unresponsive_since;
    match view.get::<NodeServices>(node).ok().and_then(NodeServices::etcd) {
        Some(etcd) if !etcd.is_running() => RuleVerdict::Clear,
        Some(_) if listed_since => {
            RuleVerdict::raised("Talos reports etcd as running, but gets no answer from it".to_owned())
        }
        _ => RuleVerdict::Unknown(reason!("Talos gets no answer from etcd, which may be stopped or hang").into()),
    }
}
