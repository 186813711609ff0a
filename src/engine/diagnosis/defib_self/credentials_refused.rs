//! Servers that reject defib's client certificate: their CA changed, the certificate has expired by their clock, or a
//! role was revoked. The servers run, but report nothing to defib.

use crate::diagnosis::kubeadm_steps::{ISSUE_CREDENTIALS_STEP, RENEW_KUBERNETES_CREDENTIAL_STEP};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, tls_endpoints};
use crate::finding::{RuleVerdict, Severity};
use crate::reason::join_with_and;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "credentials-refused",
    description: "the API servers, etcd or Talos reject defib's client certificate, so defib cannot check their health",
    title: "defib's client certificate is being rejected",
    troubleshooting_steps: &[
        "Issue a new Talos certificate: `talosctl -n {any} config new new-config --roles=os:reader --crt-ttl 8760h`. \
         Use `--roles=os:operator` for repairs. Talos 1.9.0-1.9.5 and 1.10.0 always need that role.",
        "Issue new Kubernetes and etcd certificates: `defib credentials issue --from controlplane.yaml --out pki \
         --force`.",
        "Replace the old files with the new ones. If defib runs as a service, restart it: `sudo systemctl restart \
         defib`.",
    ],
    kubeadm_steps_override: &[
        RENEW_KUBERNETES_CREDENTIAL_STEP,
        ISSUE_CREDENTIALS_STEP,
        "If defib runs as a service, restart it: `sudo systemctl restart defib`. If the new certificate is also \
         rejected, check the clock on defib's host: `date`.",
    ],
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
    let refused: Vec<String> =
        tls_endpoints::ALL_TLS_ENDPOINTS.into_iter().filter_map(|server| describe_rejections(view, server)).collect();
    if refused.is_empty() {
        return tls_endpoints::verdict_when_no_tls_fault_found(view);
    }
    RuleVerdict::raised(refused.join("; "))
}

/// Describes the nodes on which this server rejects defib's certificate, or returns `None` if there are none.
fn describe_rejections(view: &ClusterView<'_>, server: &tls_endpoints::TlsEndpoint) -> Option<String> {
    let mut nodes = Vec::new();
    let mut messages = Vec::new();
    for node in view.nodes() {
        if let Some(message) = server.credential_rejection_message(view, node) {
            nodes.push(node.as_str());
            messages.push(message);
        }
    }
    let first_message = messages.first()?;
    let file = server.client_credential(view).and_then(|credential| credential.certificate_file.as_deref());
    let file = file.map(|file| format!(" file {file}")).unwrap_or_default();
    let port = server.port_suffix(view);
    let server = server.display_name;
    let nodes = join_with_and(&nodes);
    Some(format!("{server}{port} on {nodes} rejects defib's certificate{file} ({first_message})"))
}
