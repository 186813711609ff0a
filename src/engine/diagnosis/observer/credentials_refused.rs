//! Servers that refuse defib's own certificate: their CA was changed, the certificate has expired by their clock, or a
//! role was taken away. The servers run, but report nothing to defib.

use crate::diagnosis::without_talos::{ISSUE, PUT};
use crate::diagnosis::{Component, Ill, Rule, Tag, servers};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "credentials-refused",
    meaning: "API servers, etcd or Talos refuse defib's client certificate, so defib cannot see how they are",
    title: "servers refuse defib's client certificate",
    next: &[
        "For Talos: `talosctl -n {any} config new new-config --roles=os:reader --crt-ttl 8760h`. If defib may act, or on Talos 1.9.0 to 1.9.5 and 1.10.0: `--roles=os:operator`.",
        "For Kubernetes and etcd: `defib credentials issue --from controlplane.yaml --out pki --force`.",
        "Put the new files in place of the old ones. If defib runs as a service: `sudo systemctl restart defib`.",
    ],
    without_talos: &["Check the clock of defib's host: `date`.", ISSUE, PUT],
    part: Component::Own,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[Tag::Blinds],
    scope: Scope::Cluster,
    reads: servers::KINDS,
    // An API server that starts refuses every client until it has read its roles.
    timing: Timing::ms(15_000, 15_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let refused = servers::ALL.into_iter().filter_map(|server| {
        let nodes = view.nodes().iter();
        let refuse = nodes.filter_map(|node| Some((node.as_str(), server.refuses(view, node)?)));
        let (nodes, said): (Vec<_>, Vec<_>) = refuse.unzip();
        let file = server.ours(view).and_then(|ours| ours.certificate_file.as_deref());
        let file = file.map_or_else(String::new, |file| format!(" in {file}"));
        let (server, port, nodes) = (server.name, server.port(view), nodes.join(", "));
        Some(format!("{server}{port} on {nodes} refuses defib's certificate{file}: {}", said.first()?))
    });
    let refused: Vec<_> = refused.collect();
    match servers::heard(view) {
        _ if !refused.is_empty() => Verdict::raised(refused.join("; ")),
        true => Verdict::Clear,
        false => Verdict::Unknown(reason!("no server answers").into()),
    }
}
