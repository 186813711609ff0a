//! An API server that runs but does not answer, not even `/livez?exclude=etcd`.
//!
//! That request leaves etcd out, so an etcd that hangs is not the cause: such a server is `apiserver-not-ready`. After
//! kubernetes-mixin's `KubeAPIDown`, which takes 15 minutes.

use std::time::Duration;

use crate::diagnosis::without_talos::API_LOG;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "apiserver-hung",
    meaning: "the API server accepts connections, but `/livez?exclude=etcd` times out",
    title: "the API server of {node} does not answer",
    next: &[
        "See its log: `talosctl -n {address} logs -k kube-system/kube-apiserver-{node}:kube-apiserver`.",
        "Restart its container. Find the ID: `talosctl -n {address} containers -k`. Then: `talosctl -n {address} restart -k ID`.",
    ],
    without_talos: &[
        API_LOG,
        "Restart its container: `crictl stop --timeout 10 $(crictl ps -q --name '^kube-apiserver$')`.",
    ],
    part: Component::Api,
    ill: Ill::Silent,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::Apiserver],
    // By then defib has asked twice, because the first missing answer begins a burst.
    timing: Timing::ms(1_000, 1_000),
    thresholds: &[],
    assess,
};

/// A healthy server answers long before the deadline, so a hang is at least this old when defib sees it.
const OVERDUE_FOR: Duration = Duration::from_secs(2);

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let look = view.look_node(node, ProbeKind::Apiserver);
    match look.failure() {
        Some(failure) if failure.is_silence() => {
            Verdict::raised(format!("connects, but does not answer: {failure}")).began(OVERDUE_FOR)
        }
        Some(failure) if failure.proves_machine() => Verdict::Clear,
        None if look.lives() => Verdict::Clear,
        _ => Verdict::Unknown(view.why(node, ProbeKind::Apiserver)),
    }
}
