//! Servers that reject defib's client certificate: their CA changed, the certificate has expired by their clock, or a
//! role was revoked. The servers run, but report nothing to defib.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, tls_endpoints};
use crate::finding::{RuleVerdict, Severity};
use crate::reason::join_with_and;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "credentials-refused",
    description: "the API servers, etcd or Talos reject defib's client certificate or token, so defib cannot check \
                  their health",
    title: "defib's credential is being rejected",
    past_title: "defib's credential was being rejected",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::PreventsObservingCluster],
    probe_kinds: tls_endpoints::TLS_ENDPOINT_PROBE_KINDS,
    // An API server that starts refuses every client until it has read its roles.
    debounce_timing: DebounceTiming::open_after_ms(15_000).close_after_ms(15_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let rejections: Vec<(String, Rejection<'_>)> = tls_endpoints::ALL_TLS_ENDPOINTS
        .into_iter()
        .filter_map(|server| {
            let rejection = find_rejection(view, server)?;
            Some((format!("{}{}", server.display_name, server.port_suffix(view)), rejection))
        })
        .collect();
    if rejections.is_empty() {
        return tls_endpoints::verdict_when_no_tls_fault_found(view);
    }
    RuleVerdict::raised(describe_rejections(&rejections))
}

/// Where and how one kind of server rejects defib's certificate.
#[derive(Debug, PartialEq, Eq)]
struct Rejection<'a> {
    nodes: Vec<&'a str>,
    certificate_file: Option<&'a str>,
    /// The message from the first node.
    message: &'a str,
}

/// Returns `None` if this server rejects defib's certificate on no node.
fn find_rejection<'a>(view: &ClusterView<'a>, server: &tls_endpoints::TlsEndpoint) -> Option<Rejection<'a>> {
    let mut nodes = Vec::new();
    let mut messages = Vec::new();
    for node in view.nodes() {
        if let Some(message) = server.credential_rejection_message(view, node) {
            nodes.push(node.as_str());
            messages.push(message);
        }
    }
    let message = *messages.first()?;
    let certificate_file = server.client_credential(view).and_then(|credential| credential.certificate_file.as_deref());
    Some(Rejection { nodes, certificate_file, message })
}

/// Takes each server's name with its rejection. Servers with equal rejections share one clause.
fn describe_rejections(rejections: &[(String, Rejection<'_>)]) -> String {
    let mut groups: Vec<(Vec<&str>, &Rejection<'_>)> = Vec::new();
    for (server, rejection) in rejections {
        match groups.iter_mut().find(|(_, shared)| *shared == rejection) {
            Some((servers, _)) => servers.push(server.as_str()),
            None => groups.push((vec![server.as_str()], rejection)),
        }
    }
    let mut clauses = Vec::new();
    for (servers, rejection) in groups {
        let verb = if servers.len() == 1 { "rejects" } else { "reject" };
        let servers = join_with_and(&servers);
        let nodes = join_with_and(&rejection.nodes);
        let credential = rejection.certificate_file.map(|file| format!("certificate file {file}"));
        let credential = credential.as_deref().unwrap_or("certificate or token");
        clauses.push(format!("{servers} on {nodes} {verb} defib's {credential} ({})", rejection.message));
    }
    clauses.join("; ")
}

#[cfg(test)]
mod tests {
    use super::{Rejection, describe_rejections};

    #[test]
    fn servers_with_equal_rejections_share_a_clause() {
        let on_cp1 = |server: &str, certificate_file: Option<&'static str>| {
            (server.to_owned(), Rejection { nodes: vec!["cp1"], certificate_file, message: "status 401" })
        };
        let rejections = [on_cp1("the API server", None), on_cp1("etcd", Some("etcd.crt")), on_cp1("Talos", None)];
        assert_eq!(
            describe_rejections(&rejections),
            "the API server and Talos on cp1 reject defib's certificate or token (status 401); etcd on cp1 rejects \
             defib's certificate file etcd.crt (status 401)"
        );
    }
}
