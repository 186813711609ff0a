//! The certificates of etcd have expired. It serves clients that are connected, but no new connection. So API servers
//! fail one after the other, at their next start at the latest. Whether etcd has quorum is unknown.

use crate::diagnosis::{Component, Ill, Rule, servers};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdStatus, NodeName, ProbeKind, Served};
use crate::reason::reason;
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-certificate-expired",
    meaning: "the certificates of most etcd members, or etcd's CA, have expired. API servers cannot open new connections to etcd",
    title: "the certificates of etcd have expired",
    next: &[
        "If etcd's CA has expired, reboot nothing: replace the CA first (`cluster.etcd.ca` in Talos).",
        "If only the members' certificates have expired, reboot one node at a time: `talosctl -n {any} reboot`.",
        "Do not restore a snapshot: the data is not lost.",
    ],
    without_talos: &[
        "If etcd's CA has expired, restart nothing: replace the CA first (`/etc/kubernetes/pki/etcd/ca.crt`).",
        "If not, run `kubeadm certs renew all` on every control-plane node, then restart etcd on all of them: `crictl stop $(crictl ps -q --name '^etcd$')`.",
        "Do not restore a snapshot: the data is not lost.",
    ],
    part: Component::EtcdTrust,
    ill: Ill::Wrong,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::EtcdStatus, ProbeKind::Certificates, ProbeKind::Credentials],
    timing: Timing::ms(2_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    if let Some(ago) = servers::ETCD.authority_ended(view) {
        return Verdict::raised(format!("etcd's CA expired {} ago", Human(ago)));
    }
    let expired = servers::ETCD.expired(view);
    if expired.len() > view.nodes().len() / 2 {
        return Verdict::raised(format!("etcd's certificates have expired on {}", expired.join(", ")));
    }
    if view.nodes().iter().any(|node| view.get::<EtcdStatus>(node).is_ok()) {
        return Verdict::Clear;
    }
    // A member that waits for the others shows a certificate on its peer port only.
    let peers = |valid: bool| {
        let shows = |node: &&NodeName| servers::is_valid(view, node, Served::EtcdPeers) == Some(valid);
        let nodes: Vec<&str> = view.nodes().iter().filter(shows).map(String::as_str).collect();
        (nodes.len() > view.nodes().len() / 2).then(|| nodes.join(", "))
    };
    match peers(false).filter(|_| servers::clock_at_fault(view).is_none()) {
        Some(nodes) => Verdict::raised(format!("the certificates of etcd's peer port have expired on {nodes}")),
        None if peers(true).is_some() && expired.is_empty() => Verdict::Clear,
        None => Verdict::Unknown(reason!("defib sees the certificates of too few members").into()),
    }
}
