//! Servers whose certificate defib does not trust. The set of affected servers indicates the cause:
//!
//! - One node alone: another machine may answer at its address.
//! - Several nodes with the same CA: that CA was changed.
//! - Unrelated CAs at the same time: defib's own clock is wrong.
//!
//! An expired certificate is another finding, and so is the certificate of another node.

use std::collections::BTreeMap;

use crate::diagnosis::machine::address_taken;
use crate::diagnosis::tls_endpoints::TlsEndpoint;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, tls_endpoints};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::TlsFault;
use crate::reason::join_with_and;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "trust-mismatch",
    description: "the API server, etcd or Talos certificates are not signed by the configured CA or do not match the \
                  server name. defib cannot check the health of these servers",
    title: "some server certificates fail TLS verification",
    past_title: "some server certificates failed TLS verification",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::PreventsObservingCluster],
    probe_kinds: tls_endpoints::TLS_ENDPOINT_PROBE_KINDS,
    debounce_timing: DebounceTiming::open_after_ms(5_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    if let Some(servers) = tls_endpoints::wrong_local_clock_evidence(view) {
        return RuleVerdict::raised(format!(
            "the certificates of {servers} are from unrelated CAs and are all outside their validity period, so the \
             clock on defib's host is probably wrong"
        ));
    }
    let mismatches: Vec<_> =
        tls_endpoints::ALL_TLS_ENDPOINTS.into_iter().flat_map(|server| describe_mismatches(view, server)).collect();
    if mismatches.is_empty() {
        return tls_endpoints::verdict_when_no_tls_fault_found(view);
    }
    RuleVerdict::raised(mismatches.join("; "))
}

fn describe_mismatches(view: &ClusterView<'_>, server: &TlsEndpoint) -> Vec<String> {
    let mut nodes_by_error: BTreeMap<String, (Vec<&str>, &TlsFault)> = BTreeMap::new();
    for node in view.nodes() {
        let Some((fault, detail)) = server.tls_fault(view, node) else { continue };
        if !matches!(fault, TlsFault::Expired(_)) && address_taken::node_answering_for(view, node).is_none() {
            nodes_by_error.entry(detail.to_owned()).or_insert((Vec::new(), fault)).0.push(node);
        }
    }
    let others_trusted = server.is_trusted_on_any_node(view);
    let ca_file = server.client_credential(view).and_then(|credential| credential.ca_file.as_deref());
    let describe = |(detail, (nodes, fault)): (String, (Vec<&str>, &TlsFault))| {
        let hint = match (fault, nodes.as_slice(), ca_file) {
            (TlsFault::UnknownAuthority(_) | TlsFault::NameMismatch { .. }, [only_node], _) if others_trusted => {
                format!(
                    ". The other nodes pass verification, so another machine may have taken the address of {only_node}"
                )
            }
            (TlsFault::UnknownAuthority(_), _, Some(ca_file)) => {
                format!(". The CA has probably changed; add the new CA to {ca_file}")
            }
            (TlsFault::UnknownAuthority(_), _, None) => ". The CA has probably changed".to_owned(),
            _ => String::new(),
        };
        format!(
            "{}{} on {} failed TLS verification because {detail}{hint}",
            server.display_name,
            server.port_suffix(view),
            join_with_and(&nodes)
        )
    };
    nodes_by_error.into_iter().map(describe).collect()
}
