//! An API server whose certificate begins in the future: it was issued while the node's clock was ahead.
//!
//! The clock may be right again by now (k0sproject/k0s 3732). A clock of defib's that is behind looks the same, so
//! another certificate must be valid by that clock.

use crate::diagnosis::without_talos::{RENEW_HERE, RESTART};
use crate::diagnosis::{Component, Ill, Rule, servers};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, TlsFault};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "apiserver-certificate-not-yet-valid",
    meaning: "the certificate of this API server begins in the future, because the node's clock was ahead when it was issued. Clients refuse to connect to it",
    title: "the certificate of the API server on {node} is not valid yet",
    next: &[
        "Check the node's clock: `talosctl -n {address} time`.",
        "If it is right, let Talos issue a new certificate: `talosctl -n {address} reboot`.",
    ],
    without_talos: &["Correct the clock of {node}, and its hardware clock.", RENEW_HERE, RESTART],
    part: Component::ApiTrust,
    ill: Ill::Wrong,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::Apiserver],
    timing: Timing::ms(2_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let Some((TlsFault::NotYetValid(_), detail)) = servers::APISERVER.fault(view, node) else { return Verdict::Clear };
    let valid =
        |server: &&servers::Server| view.nodes().iter().any(|one| server.look(view, one).is_some_and(|it| it.lives()));
    if servers::ALL.iter().any(valid) {
        return Verdict::raised(detail.to_owned());
    }
    Verdict::Unknown(reason!("its certificate is not valid yet, but the clock of defib's host may be behind").into())
}
