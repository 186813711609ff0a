//! Talos does not renew the certificate of its own API.
//!
//! That certificate is valid for 24 hours, and Talos renews it after 12 (Talos 1.13, `secrets/api.go`). So it is judged
//! by its own lifetime. No restart is advised: the cluster loses nothing, and a rebooted machine would hide the reason.

use crate::diagnosis::{Component, Ill, Rule, Tag, observer::credential_expiring::ends, servers};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Served, ServerCertificate};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "talos-certificate-expiring",
    meaning: "Talos has not renewed the certificate of its API on this node, although less than a quarter of its lifetime is left. Talos renews it by itself, usually every 12 hours",
    title: "Talos on {node} does not renew the certificate of its API",
    next: &[
        "See why Talos does not renew it: `talosctl -n {address} logs controller-runtime`.",
        "See whether the clock of {node} is right: `talosctl -n {address} time`.",
        "When it has expired, nobody can reach Talos on {node}. etcd and the API server go on.",
    ],
    without_talos: &[],
    part: Component::Talos,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[Tag::OnlyWithTalos],
    scope: Scope::Node,
    reads: &[ProbeKind::Certificates, ProbeKind::TalosServices],
    // Time to see whether defib's own clock is wrong.
    timing: Timing::ms(2_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    if servers::TALOS.has_expired(view, node) {
        return Verdict::raised("the certificate has expired".to_owned());
    }
    let shown = match view.get::<Vec<ServerCertificate>>(node) {
        Ok(shown) => shown.iter().find(|one| one.server == Served::Talos),
        Err(why) => return Verdict::Unknown(why),
    };
    match shown {
        // Whether an expired certificate is still in use is judged above.
        Some(one) if one.not_after.0 > view.wall.0 => {
            // Recordings of older versions have no lifetime.
            let ending = ends(one.not_after, view.wall, one.lifetime.unwrap_or_default() / 4);
            ending.map_or(Verdict::Clear, |ending| Verdict::raised(format!("the certificate {ending}")))
        }
        None if was_open => Verdict::Unknown(view.why(node, ProbeKind::TalosServices)),
        _ => Verdict::Clear,
    }
}
