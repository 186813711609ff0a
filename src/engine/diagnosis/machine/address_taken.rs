//! A node at whose address another control plane node answers. Which of the two gets a packet depends on the sender's
//! ARP cache, so the node seems to be partly down, and to have a new host key.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, tls_endpoints};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, TlsFault, is_same_hostname};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "address-taken",
    description: "a server at the node's address presents a certificate of the cluster that names another control \
                  plane node, and not this one",
    title: "another machine answers at the address of {node}",
    past_title: "another machine answered at the address of {node}",
    component: Component::Network,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::FailsSomeRequests),
    tags: &[
        RuleTag::AppliesToAllNodeRoles,
        RuleTag::PluralTitle(
            "other machines answer at the addresses of {node}",
            "other machines answered at the addresses of {node}",
        ),
    ],
    probe_kinds: tls_endpoints::TLS_ENDPOINT_PROBE_KINDS,
    // The two machines can take turns.
    debounce_timing: DebounceTiming::open_after_ms(300).close_after_ms(15_000),
    thresholds: &[],
    assessor: Assessor::Node(|view, node, _| {
        RuleVerdict::raised_if_any(node_answering_for(view, node).map(|other| {
            format!(
                "{other} answers at {node}'s address, according to the certificate. Either both have the same \
                 address, or {node} has a copy of that certificate"
            )
        }))
    }),
};

/// Returns the other node whose certificate a server at this node's address presents.
pub(crate) fn node_answering_for<'a>(view: &ClusterView<'a>, node: &NodeName) -> Option<&'a NodeName> {
    tls_endpoints::ALL_TLS_ENDPOINTS.into_iter().find_map(|server| {
        let (TlsFault::NameMismatch { names }, _) = server.tls_fault(view, node)? else { return None };
        let is_named = |node: &&NodeName| names.iter().any(|name| is_same_hostname(name, node));
        view.nodes().iter().find(is_named).filter(|_| !is_named(&node))
    })
}
