//! A member whose certificate neither defib nor the API server beside it accepts. So defib's own CA file is not the
//! fault.
//!
//! Somebody has made the certificates of one node anew with another CA, or has not renewed them.

use crate::diagnosis::servers;
use crate::diagnosis::without_talos::{RENEW_HERE, RESTART};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::lapses::Lapse;
use crate::latch::Timing;
use crate::observation::{EtcdStatus, ProbeKind, TlsFault};
use crate::reason::UnknownReason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-certificate-refused",
    meaning: "etcd on this node shows a certificate that has expired or comes from an unknown CA, and the API server on the same node fails at etcd",
    title: "the API server of {node} does not accept the certificate of its etcd",
    next: &[
        "Compare `cluster.etcd.ca` in the configuration of {node} with that of the other nodes, and correct it.",
        "Talos issues new certificates when the node restarts: `talosctl -n {address} reboot`.",
    ],
    without_talos: &[
        "If its CA is unknown, copy `/etc/kubernetes/pki/etcd/ca.crt` and `ca.key` from a node that works.",
        RENEW_HERE,
        RESTART,
    ],
    part: Component::EtcdTrust,
    ill: Ill::Away,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdStatus, ProbeKind::Apiserver, ProbeKind::Certificates],
    // As `apiserver-not-ready`.
    timing: Timing::ms(4_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    if !view.world.lapses.of(node).is_some_and(Lapse::failed_at_etcd) || view.get::<EtcdStatus>(node).is_ok() {
        return Verdict::Clear;
    }
    match servers::ETCD.fault(view, node) {
        _ if servers::ETCD.has_expired(view, node) => Verdict::raised("it has expired".to_owned()),
        Some((TlsFault::UnknownAuthority(_) | TlsFault::NotYetValid(_), detail)) => Verdict::raised(detail.to_owned()),
        None if servers::ETCD.look(view, node).is_none() => {
            Verdict::Unknown(UnknownReason::NotAsked(ProbeKind::EtcdReadSerializable))
        }
        _ => Verdict::Clear,
    }
}
