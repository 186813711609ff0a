//! Talos reports that the kubelet does not run.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Service, TalosServices};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "kubelet-down",
    meaning: "Talos reports that the kubelet does not run. If the API server on this node crashes, nothing restarts it",
    title: "the kubelet of {node} does not run",
    next: &[
        "See why: `talosctl -n {address} service kubelet`. If it ran before: `talosctl -n {address} logs kubelet`.",
        "If nobody upgrades or restarts the node, start it: `talosctl -n {address} service kubelet start`.",
    ],
    without_talos: &[],
    part: Component::Kubelet,
    ill: Ill::Dead,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosServices],
    // Talos itself starts a kubelet that exited again after 5 s; a restart by hand is over sooner.
    timing: Timing::ms(4_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let services = match view.get::<TalosServices>(node) {
        Ok(services) => services,
        Err(why) => return Verdict::Unknown(why),
    };
    match services.service("kubelet") {
        Some(kubelet) if kubelet.is_running() => Verdict::Clear,
        Some(kubelet @ Service { state, said, .. }) => {
            let said = if said.is_empty() { String::new() } else { format!(": {said}") };
            Verdict::raised(format!("Talos reports the kubelet as {state}{said}")).own_reason(!kubelet.has_failed())
        }
        None => Verdict::Unknown(reason!("Talos lists no kubelet").into()),
    }
}
