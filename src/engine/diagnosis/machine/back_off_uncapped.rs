//! A kubelet that waits for minutes before it starts a crashed container again, although Kubernetes can cap that wait.
//!
//! The wait doubles from 10 s to 5 m, and goes on after the cause of the crash is gone. `restart-kubelet` cuts it
//! short. Since Kubernetes 1.35 one setting of the kubelet does the same without any help
//! (`KubeletCrashLoopBackOffMax`, beta), and Talos passes it on from `machine.kubelet.extraConfig`. Left out: asking
//! the kubelet for its configuration, which needs a right to proxy to nodes.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{KubeletLog, ProbeKind};
use crate::threshold::{Threshold, Unit};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "back-off-uncapped",
    meaning: "a kubelet waited for more than a minute before it started the API server's container again; since Kubernetes 1.35 a setting caps that wait",
    title: "kubelets may wait up to 5 minutes before they restart a crashed API server",
    next: &[
        "Kubernetes 1.35 or newer: set `crashLoopBackOff: { maxContainerRestartPeriod: 60s }` in the kubelet's configuration.",
        "On Talos it belongs under `machine.kubelet.extraConfig`. If the configuration has a document `KubeletConfig` (1.14 and newer), under `config` there.",
    ],
    without_talos: &[],
    part: Component::Kubelet,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::TalosKubeletLog],
    // Every crash loop begins with short waits, so the finding stays open for long.
    timing: Timing::ms(0, 600_000),
    thresholds: &[&WAIT],
    assess,
};

pub(crate) static WAIT: Threshold = Threshold {
    finding: "back-off-uncapped",
    name: "wait",
    usual: 60.0,
    unit: Unit::Time,
    least: 1.0,
    most: 299.0,
    beside: None,
    source: "an API server that starts again within a minute needs no restart of its kubelet",
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let limit = view.time(&WAIT);
    let mut unknown = None;
    for node in view.nodes() {
        match view.get::<KubeletLog>(node) {
            Ok(KubeletLog { back_off: Some(wait), .. }) if wait.length > limit => {
                return Verdict::raised(format!("the kubelet of {node} waited {}", Human(wait.length)));
            }
            Ok(_) => {}
            Err(why) => unknown = Some(why.of(node)),
        }
    }
    unknown.map_or(Verdict::Clear, Verdict::Unknown)
}
