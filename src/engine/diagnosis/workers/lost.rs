//! Many workers stopped reporting, while the control plane works (siderolabs/talos 8112).
//!
//! If most nodes did, that is `node-leases-stopped`. Control-plane nodes have findings of their own.

use super::{judged, named, shared};
use crate::diagnosis::apiserver::node_leases_stopped::longest_watched;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{NodeLeases, ProbeKind, Worker};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "nodes-lost",
    meaning: "half of the workers, or at least two and a fifth of them, are NotReady or no longer renew their lease, while an API server is ready. Cordoned workers do not count",
    title: "workers no longer report to the API servers",
    next: &[
        "Look for what they share: their host, their switch, their way to the API. See all: `kubectl get nodes -o wide`.",
        "If {worker} answers, see why: `talosctl -n {worker-address} logs kubelet`.",
    ],
    without_talos: &[
        "Look for what they share: their host, their switch, their way to the API. See all: `kubectl get nodes -o wide`.",
        "On {worker}, see why: `journalctl -u kubelet -n 100 --no-pager`.",
    ],
    part: Component::Leases,
    ill: Ill::Aside,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Workers, ProbeKind::Apiserver],
    // After an outage, kubelets come back within seconds of each other.
    timing: Timing::ms(15_000, 1_000),
    thresholds: &[],
    assess,
};

/// One lost worker among many is an everyday event. `status` names it.
const WORKERS_MIN: u64 = 2;
/// One worker in so many.
const SHARE: u64 = 5;

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let ready = view.nodes().iter().any(|node| view.apiserver_ready(node));
    let most = longest_watched(view).ok().flatten().is_some_and(NodeLeases::most_stopped);
    judged(view, |workers| {
        let (lost, all) = (workers.lost, workers.all.unwrap_or_default());
        let many = lost.saturating_mul(2) >= all || lost >= WORKERS_MIN && lost.saturating_mul(SHARE) >= all;
        let these: Vec<&Worker> = workers.lost().collect();
        let Some(since) = these.iter().map(|worker| worker.changed_ago).min().filter(|_| many && ready && !most) else {
            return Verdict::Clear;
        };
        let names = named(&these, lost, |worker| worker.name.clone());
        Verdict::raised(format!("{lost} of {all} workers: {names}{}", shared(workers, &these))).began(since)
    })
}
