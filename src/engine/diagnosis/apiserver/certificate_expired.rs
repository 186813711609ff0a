//! The certificates of the API servers, or their CA, have expired. The servers run, but no client trusts them.

use crate::diagnosis::without_talos::{RENEW, RESTART};
use crate::diagnosis::{Component, Ill, Impact, Rule, Tag, servers};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Apiserver, ProbeKind, Served};
use crate::reason::reason;
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "certificate-expired",
    meaning: "the certificates of all API servers that answer, or the Kubernetes CA, have expired. Clients refuse to connect",
    title: "the certificates of the API servers have expired",
    next: &[
        "If only the servers' certificates have expired, reboot one node at a time: `talosctl -n {any} reboot`. Talos issues new ones.",
        "If the Kubernetes CA has expired, replace it by hand in the machine configuration (`cluster.ca`, or from Talos 1.14 on the document `KubeAPIServerCAConfig`). `talosctl rotate-ca` works only before it expires.",
    ],
    without_talos: &[
        "See which have expired, on a control-plane node: `kubeadm certs check-expiration`.",
        RENEW,
        RESTART,
    ],
    part: Component::ApiTrust,
    ill: Ill::Wrong,
    class: Class::Outage,
    tags: &[Tag::Stops(Impact::NoAccess, "the certificates of the API servers have expired")],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Apiserver, ProbeKind::Certificates, ProbeKind::Credentials],
    timing: Timing::ms(2_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, was_open: bool) -> Verdict {
    if let Some(ago) = servers::APISERVER.authority_ended(view) {
        return Verdict::raised(format!("the Kubernetes CA expired {} ago", Human(ago)));
    }
    let expired = servers::APISERVER.expired(view);
    if view.nodes().iter().any(|node| view.get::<Apiserver>(node).is_ok()) {
        return Verdict::Clear;
    }
    if expired.is_empty() {
        // A failure that shows no expired certificate does not close an open finding.
        let heard = view.nodes().iter().any(|node| view.look_node(node, ProbeKind::Apiserver).failure().is_some());
        let renewed = |node| servers::is_valid(view, node, Served::Apiserver) == Some(true);
        let clear = if was_open { view.nodes().iter().all(renewed) } else { heard };
        return match clear {
            true => Verdict::Clear,
            false => Verdict::Unknown(reason!("defib has seen no API server's certificate yet").into()),
        };
    }
    Verdict::raised(format!("the API servers' certificates have expired on {}", expired.join(", ")))
}
