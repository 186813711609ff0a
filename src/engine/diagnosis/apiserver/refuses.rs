//! An API server, or a proxy in front of it, that answers with an error: it is overloaded, it has no backend, or the
//! request timed out. It does answer, so a restart would take away what still works.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Failure, ProbeKind};
use crate::view::{Look, View};

pub(crate) static RULE: Rule = Rule {
    name: "apiserver-refuses",
    meaning: "the API server, or a proxy in front of it, answers `/readyz` with an error such as 429, 503 or 504",
    title: "the API server of {node} refuses requests",
    next: &[
        "See whether it is overloaded: `kubectl -s https://{address}:{port} get --raw /metrics | grep flowcontrol`.",
        "It is, if `apiserver_flowcontrol_rejected_requests_total` or `apiserver_flowcontrol_current_inqueue_requests` rises.",
        "If a proxy answers instead, check the proxy.",
    ],
    without_talos: &[],
    part: Component::Api,
    ill: Ill::Away,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::Apiserver],
    timing: Timing::ms(30_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    judge(view.look_node(node, ProbeKind::Apiserver), ProbeKind::Apiserver)
}

/// Judges an answer to `/readyz`. A server that gives no answer does not refuse.
pub(crate) fn judge(look: Look<'_>, kind: ProbeKind) -> Verdict {
    match look.failure() {
        Some(Failure::Status { code, detail }) => {
            let detail = if detail.is_empty() { String::new() } else { format!(" ({detail})") };
            Verdict::raised(format!("/readyz returns {code}{}{detail}", words(*code)))
        }
        Some(_) => Verdict::Clear,
        None if look.lives() => Verdict::Clear,
        None => Verdict::Unknown(look.why(kind)),
    }
}

fn words(code: u16) -> &'static str {
    match code {
        404 => " Not Found",
        429 => " Too Many Requests",
        502 => " Bad Gateway",
        503 => " Service Unavailable",
        504 => " Gateway Timeout",
        _ => "",
    }
}
