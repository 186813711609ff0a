//! One API server whose certificate has expired, while others still serve.

use crate::diagnosis::without_talos::{RENEW_HERE, RESTART};
use crate::diagnosis::{Component, Ill, Rule, servers};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "apiserver-certificate-expired",
    meaning: "the certificate of this API server has expired. Clients refuse to connect to it",
    title: "the certificate of the API server on {node} has expired",
    next: &["Talos issues a new one when the node restarts: `talosctl -n {address} reboot`."],
    without_talos: &[RENEW_HERE, RESTART],
    part: Component::ApiTrust,
    ill: Ill::Away,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::Apiserver, ProbeKind::Certificates],
    // Time to see whether defib's own clock is wrong.
    timing: Timing::ms(2_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let look = view.look_node(node, ProbeKind::Apiserver);
    if servers::APISERVER.has_expired(view, node) {
        return Verdict::raised("clients refuse to connect".to_owned());
    }
    match look.answered() {
        true => Verdict::Clear,
        false => Verdict::Unknown(look.why(ProbeKind::Apiserver)),
    }
}
