//! One machine was lost, and right after it every other API server failed, although etcd went on.
//!
//! They use only the first address in `--etcd-servers` (kubernetes/kubernetes 72102), or they do not bear its clients.
//! Two API servers that fail so soon by chance are unlikely; one is not.

use std::time::Duration;

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::lapses::Lapse;
use crate::latch::Timing;
use crate::observation::{NodeName, ProbeKind};
use crate::reason::UnknownReason;
use crate::time::Tick;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "apiservers-followed-node",
    meaning: "one machine does not answer, and within two minutes all other API servers failed, although the etcd members on their nodes work",
    title: "the other API servers failed right after one node was lost",
    next: &[
        "Bring that node back.",
        "If you cannot, see why the others fail. Find the ID: `talosctl -n {any} containers -k`. Then: `talosctl -n {any} logs -k ID`.",
    ],
    without_talos: &[
        "Bring that node back.",
        "If you cannot, put a working address first in `--etcd-servers`, in `/etc/kubernetes/manifests/kube-apiserver.yaml` on the other nodes.",
    ],
    part: Component::Access,
    ill: Ill::Dead,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Apiserver, ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable],
    timing: Timing::ms(0, 1_000),
    thresholds: &[],
    assess,
};

/// An API server that has lost its etcd ends at its next liveness probes.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(120);
/// An election, and the API servers' next look at etcd, are over within this time.
const ELECTION: Duration = Duration::from_secs(10);

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let lost = |node| {
        let heard = view.world.hearing.of(node);
        let mute = view.look_node(node, ProbeKind::Apiserver).failure().is_some_and(|failure| !failure.proves_absent());
        Some((node, heard.away_since.or(heard.silent_since).filter(|_| mute)?))
    };
    let Some((gone, since)) = view.nodes().iter().filter_map(lost).min_by_key(|(_, since)| *since) else {
        return Verdict::Clear;
    };
    let followed = |lapse: &Lapse| {
        // What ends in the same second shares a cause with that machine. Only a check of etcd fails so soon.
        let early = if lapse.failed_at_etcd() { ELECTION } else { Duration::ZERO };
        let follows = |at: Tick| since < at + early && at <= since + FOLLOWS_WITHIN;
        lapse.worked_at.is_some_and(|at| follows(at) && view.now.since(at) >= ELECTION)
    };
    let others: Vec<&NodeName> = view.nodes().iter().filter(|node| *node != gone).collect();
    let fails = |node: &&NodeName| {
        view.look_node(node, ProbeKind::Apiserver).answered() && view.world.lapses.of(node).is_some_and(followed)
    };
    if others.len() < 2 || !others.iter().all(fails) {
        return Verdict::Clear;
    }
    if !view.settings.sources.contains(&ProbeKind::EtcdReadLinearizable) {
        return Verdict::Unknown(UnknownReason::NotAsked(ProbeKind::EtcdReadLinearizable));
    }
    let served = |node: &&NodeName| view.world.hearing.of(node).serves_since.is_some_and(|at| at <= since + ELECTION);
    if !others.iter().all(served) {
        return Verdict::Clear;
    }
    let others = Vec::from_iter(others.into_iter().map(String::as_str)).join(", ");
    Verdict::raised(format!("{gone} was lost; etcd still works on {others}"))
}
