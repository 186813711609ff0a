//! Servers that reject defib's client certificate: their CA changed, the certificate has expired by their clock, or a
//! role was revoked. The servers run, but report nothing to defib.

use crate::debounce::DebounceTiming;
use crate::diagnosis::without_talos::{INSTALL_CREDENTIALS, ISSUE_CREDENTIALS};
use crate::diagnosis::{Component, DiagnosisRule, FailureMode, RuleTag, servers};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::reason::reason;
use crate::view::ClusterView;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "credentials-refused",
    description: "API servers, etcd or Talos refuse defib's client certificate, so defib cannot see how they are",
    title: "servers refuse defib's client certificate",
    next_steps: &[
        "For Talos: `talosctl -n {any} config new new-config --roles=os:reader --crt-ttl 8760h`. If defib may act, or on Talos 1.9.0 to 1.9.5 and 1.10.0: `--roles=os:operator`.",
        "For Kubernetes and etcd: `defib credentials issue --from controlplane.yaml --out pki --force`.",
        "Put the new files in place of the old ones. If defib runs as a service: `sudo systemctl restart defib`.",
    ],
    non_talos_steps: &["Check the clock of defib's host: `date`.", ISSUE_CREDENTIALS, INSTALL_CREDENTIALS],
    component: Component::ObserverHost,
    failure_mode: FailureMode::Standalone,
    class: Severity::Risk,
    tags: &[RuleTag::HidesState],
    scope: RuleScope::Cluster,
    probe_kinds: servers::PROBE_KINDS,
    // An API server that starts refuses every client until it has read its roles.
    timing: DebounceTiming::from_millis(15_000, 15_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, _: &FindingSubject, _: bool) -> RuleVerdict {
    let refused = servers::ALL_SERVERS.into_iter().filter_map(|server| {
        let nodes = view.nodes().iter();
        let refusals = nodes.filter_map(|node| Some((node.as_str(), server.rejection(view, node)?)));
        let (nodes, messages): (Vec<_>, Vec<_>) = refusals.unzip();
        let file = server.client_credential(view).and_then(|credential| credential.certificate_file.as_deref());
        let file = file.map_or_else(String::new, |file| format!(" in {file}"));
        let (server, port, nodes) = (server.name, server.port_suffix(view), nodes.join(", "));
        Some(format!("{server}{port} on {nodes} refuses defib's certificate{file}: {}", messages.first()?))
    });
    let refused: Vec<_> = refused.collect();
    match servers::any_responded(view) {
        _ if !refused.is_empty() => RuleVerdict::raised(refused.join("; ")),
        true => RuleVerdict::Clear,
        false => RuleVerdict::Unknown(reason!("no server answers").into()),
    }
}
