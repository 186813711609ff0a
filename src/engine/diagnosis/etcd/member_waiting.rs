//! A member that has not responded since it started.
//!
//! A new etcd process accepts connections immediately but completes no handshake until it has loaded its database and
//! has a leader (measured on 3.6.16). With many gigabytes that takes 15 minutes, and a restart starts over
//! (rancher/rke2 10424).

use super::voter_state::{is_waiting, proven_absent};
use crate::diagnosis::kubeadm_steps::ETCD_LOG;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, NodeLoss, RuleScope, RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-member-waiting",
    description: "etcd on this node accepts connections, but defib has seen no response since it started. It is \
                  loading its database or waiting for a leader",
    title: "etcd on {node} is still starting or waiting for its peers",
    next_steps: &[
        "Wait for etcd to start; a large database can take 15 minutes to load. Do not restart {node}, or etcd will \
         have to start over.",
        "Check the startup progress on {node}: `talosctl -n {address} logs etcd --tail 50`.",
    ],
    kubeadm_steps: &[
        "Wait for etcd to start; a large database can take 15 minutes to load. Do not restart {node}, or etcd will \
         have to start over.",
        ETCD_LOG,
    ],
    component: Component::EtcdMembership,
    failure_mode: FailureMode::Unresponsive,
    class: Severity::Degraded(NodeLoss::Redundancy),
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::NodeServices],
    timing: DebounceTiming::from_millis(1_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, _: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    let lookup = view.lookup_node(node, ProbeKind::EtcdStatus);
    match lookup.failure() {
        _ if is_waiting(view, node) => {
            RuleVerdict::raised("etcd is running, but defib has seen no response since it started".to_owned())
        }
        Some(failure)
            if failure.is_unresponsive() || failure.proves_process_down() || proven_absent(view, node).is_some() =>
        {
            RuleVerdict::Clear
        }
        None if lookup.facts().is_some() => RuleVerdict::Clear,
        _ => RuleVerdict::Unknown(lookup.no_facts_reason(ProbeKind::EtcdStatus)),
    }
}
