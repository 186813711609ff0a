//! An API server that fails at an etcd which serves others. So the fault lies between the two, and not in etcd.
//!
//! If most API servers do, that is `no-apiserver-ready`.

use crate::diagnosis::without_talos::API_LOG;
use crate::diagnosis::{Component, Ill, Rule};
use crate::etcd_access::LASTS;
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::lapses::Lapse;
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::reason::UnknownReason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "apiserver-cannot-use-etcd",
    meaning: "the API server has failed its check of etcd for 30 s, or did until it ended, while etcd on the same node serves defib",
    title: "the API server of {node} cannot use etcd, although etcd works",
    next: &[
        "Check its client certificate for etcd, its `--etcd-servers`, and the firewall on etcd's client port.",
        "See its log. Find the ID: `talosctl -n {address} containers -k`. Then: `talosctl -n {address} logs -k ID`.",
    ],
    without_talos: &[
        "Check its client certificate for etcd (`kubeadm certs check-expiration`), its `--etcd-servers`, and the firewall on etcd's client port.",
        API_LOG,
    ],
    part: Component::Api,
    ill: Ill::Silent,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::Apiserver, ProbeKind::EtcdReadLinearizable],
    timing: Timing::ms(0, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let fails = view.world.lapses.of(node).is_some_and(Lapse::failed_at_etcd);
    match view.world.etcd_access.failed(node, view.now) {
        Some(_) => Verdict::raised(format!("/readyz failed at etcd, while etcd on {node} served defib")).began(LASTS),
        None if fails && !view.settings.sources.contains(&ProbeKind::EtcdReadLinearizable) => {
            Verdict::Unknown(UnknownReason::NotAsked(ProbeKind::EtcdReadLinearizable))
        }
        // Without a credential, defib has never seen which checks failed.
        None if !view.settings.sources.contains(&ProbeKind::Apiserver) => {
            Verdict::Unknown(UnknownReason::NotAsked(ProbeKind::Apiserver))
        }
        None => Verdict::Clear,
    }
}
