//! An API server whose process is proven absent.

use crate::diagnosis::machine::host_starved::lack;
use crate::diagnosis::without_talos::{API_LOG, END_BACK_OFF};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::lapses::Lapse;
use crate::latch::Timing;
use crate::observation::{Cause, Failure, Hindrance, NodeName, ProbeKind};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "apiserver-down",
    meaning: "the machine answers, but the API server's port is closed or its container does not run",
    title: "the API server of {node} does not run",
    next: &[
        "See why it stopped. Find the ID: `talosctl -n {address} containers -k`. Then: `talosctl -n {address} logs -k ID`.",
    ],
    without_talos: &[
        API_LOG,
        "If the log names no cause, check the services and the disk: `systemctl is-active kubelet containerd`, `df -h`. Then read `journalctl -u kubelet -u containerd -u k3s -n 100 --no-pager`.",
        END_BACK_OFF,
    ],
    part: Component::Api,
    ill: Ill::Dead,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::Apiserver, ProbeKind::TalosContainers],
    // An API server in a crash loop runs for moments. It counts as down until it has run for 3 s.
    timing: Timing::ms(300, 3_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let look = view.look_node(node, ProbeKind::Apiserver);
    if look.lives() || look.listens() {
        return Verdict::Clear;
    }
    let runs = view.apiserver_container_runs(node);
    let why = why_it_is_dead(view, node);
    let verdict = match look.failure() {
        Some(failure) if failure.proves_absent() => Verdict::raised(match runs {
            Some(false) => format!("port closed, container not running{why}"),
            _ => format!("port closed{}", failed_last(view, node)),
        }),
        // A server has shown a certificate, so one runs.
        Some(Failure::Tls { .. }) if was_open && runs.is_none() => Verdict::Clear,
        Some(failure) if failure.proves_machine() && (runs == Some(false) || was_open && runs != Some(true)) => {
            Verdict::raised(format!("container not running ({failure}){why}"))
        }
        _ => Verdict::Unknown(look.why(ProbeKind::Apiserver)),
    };
    verdict.own_reason(names_own_cause(view, node))
}

/// Whether the API server, or its kubelet, names a cause that lasts and that a lack of CPU time or memory cannot have.
#[must_use]
pub(super) fn names_own_cause(view: &View<'_>, node: &NodeName) -> bool {
    let trouble = view.pod_trouble(node).map(|(trouble, _)| trouble.what);
    matches!(trouble, Some(Hindrance::Image | Hindrance::Admission))
        || view.ending(node).is_some_and(|(ending, _)| ending.cause.lasts())
        // An API server that gets almost no CPU time is stuck at its checks, too.
        || view.world.lapses.of(node).is_some_and(|lapse| lapse.stuck_at().is_some())
            && !lack(view, node).is_ok_and(|lack| lack.is_grave(view))
}

/// The checks at which it was stuck before it ended; empty if there were none.
fn failed_last(view: &View<'_>, node: &NodeName) -> String {
    let checks = view.world.lapses.of(node).and_then(Lapse::stuck_at);
    checks.map_or_else(String::new, |checks| format!("; until it ended, /readyz failed: {checks}"))
}

/// Why a container that should run does not, as its kubelet or its own last lines report; empty if neither does.
pub(super) fn why_it_is_dead(view: &View<'_>, node: &NodeName) -> String {
    if let Some((trouble, _)) = view.pod_trouble(node) {
        return format!(": the kubelet {} ({})", trouble.what.words(), trouble.said);
    }
    let said = match view.ending(node) {
        Some((ending, _)) if ending.cause != Cause::Unsaid => {
            let said = if ending.said.is_empty() { String::new() } else { format!(" ({})", ending.said) };
            format!(": it {}{said}", ending.cause.words())
        }
        Some((ending, _)) if !ending.said.is_empty() => format!(": it gave up ({})", ending.said),
        _ => String::new(),
    };
    said + &failed_last(view, node)
}
