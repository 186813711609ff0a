//! The certificate of a server on the node expires soon. After that, no client can connect to that server.
//!
//! Raised below seven days, as kubernetes-mixin warns for clients, or below a quarter of its own lifetime if that is
//! shorter. Talos renews these certificates when it starts the server, so a restart in time helps. The certificate that
//! etcd's members use among themselves counts, too. Not here: the certificate of Talos's own API, which Talos renews by
//! itself (`talos-certificate-expiring`).

use crate::diagnosis::without_talos::{RENEW_HERE, RESTART};
use crate::diagnosis::{Component, Ill, Rule, observer::credential_expiring::ends, servers};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Apiserver, ProbeKind, Served, ServerCertificate, renewed_before_end};
use crate::threshold::{Threshold, Unit};
use crate::time::UnixMs;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "certificate-expiring",
    meaning: "the certificate of the node's API server or etcd expires within 7 days or a quarter of its lifetime, or has expired",
    title: "a certificate on {node} expires soon or has expired",
    next: &[
        "Talos issues a new one when the node restarts: `talosctl -n {address} reboot`, one node at a time.",
        "If the CA has expired, too, replace the CA first.",
    ],
    without_talos: &[RENEW_HERE, RESTART],
    part: Component::ApiTrust,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::Apiserver, ProbeKind::Certificates, ProbeKind::EtcdStatus],
    // Time to see whether defib's own clock is wrong.
    timing: Timing::ms(2_000, 0),
    thresholds: &[&WITHIN],
    assess,
};

pub(crate) static WITHIN: Threshold = Threshold {
    finding: "certificate-expiring",
    name: "within",
    usual: 604_800.0,
    unit: Unit::Time,
    least: 3_600.0,
    most: 31_536_000.0,
    beside: None,
    source: "kubernetes-mixin, KubeClientCertificateExpiration: 7 days",
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    // An expired certificate of the API server is more than a risk, and has a finding of its own.
    if servers::ETCD.has_expired(view, node) {
        return Verdict::raised("the certificate of its etcd has expired".to_owned());
    }
    let within = view.time(&WITHIN);
    let shown = view.get::<Vec<ServerCertificate>>(node);
    // The API server is asked every second, so a renewed certificate is seen at once.
    let newest = view.get::<Apiserver>(node).map(|facts| facts.certificate_not_after);
    let shown_all = || shown.iter().copied().flatten().filter(|one| one.server != Served::Talos);
    let lifetime = |server| shown_all().find(|one| one.server == server).and_then(|one| one.lifetime);
    let others = shown_all().filter(|one| !matches!((&newest, one.server), (Ok(Some(_)), Served::Apiserver)));
    let all = newest.iter().flatten().map(|until| (Served::Apiserver, *until));
    let all: Vec<_> = all.chain(others.map(|one| (one.server, one.not_after))).collect();
    let ending = |(server, until): &(Served, UnixMs)| {
        // Whether an expired certificate is still in use is judged above, and defib never connects to the peer port.
        if until.0 <= view.wall.0 && *server != Served::EtcdPeers {
            return None;
        }
        let within = renewed_before_end(within, lifetime(*server));
        Some(format!("the certificate of its {} {}", server.name(), ends(*until, view.wall, within)?))
    };
    let ending: Vec<_> = all.iter().filter_map(ending).collect();
    let knows_apiserver = all.iter().any(|(server, _)| *server == Served::Apiserver);
    match (newest, shown) {
        _ if !ending.is_empty() => Verdict::raised(ending.join("; ")),
        // What the missing answer reported before may still be true.
        (_, Err(why)) if was_open || all.is_empty() => Verdict::Unknown(why),
        (Err(why), _) if was_open && !knows_apiserver => Verdict::Unknown(why),
        _ => Verdict::Clear,
    }
}
