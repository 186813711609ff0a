//! API servers report that they are ready, but the kubelets' writes fail.
//!
//! `/readyz` only reads. The kubelets' writes can still fail: their certificates have expired, a webhook refuses every
//! write, requests wait in a queue for ever, or the address that they use leads nowhere. After 40 to 50 s Kubernetes
//! marks all of these nodes NotReady, and takes their pods out of Services. If one lease alone stops, only that kubelet
//! has a fault, and this rule does not report it.

use std::time::Duration;

use crate::diagnosis::{Component, Ill, Impact, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Apiserver, NodeLeases, NodeName, ProbeKind};
use crate::reason::{UnknownReason, reason};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "node-leases-stopped",
    meaning: "an API server is ready, but two thirds of the nodes stopped renewing their lease at the same time, at least 45 s ago. Kubernetes marks these nodes NotReady and removes their pods from Services",
    title: "most nodes can no longer report to the API servers",
    next: &[
        "See why on one of these nodes: `talosctl -n {any} logs kubelet`.",
        "Look for expired kubelet certificates, a wrong API address, or a webhook that refuses writes.",
    ],
    without_talos: &[
        "See why on one of these nodes: `journalctl -u kubelet -n 100 --no-pager`.",
        "See whether its certificate has expired: `openssl x509 -noout -enddate -in /var/lib/kubelet/pki/kubelet-client-current.pem`.",
        "Look for a wrong API address, or a webhook that refuses writes, too.",
    ],
    part: Component::Leases,
    ill: Ill::Away,
    class: Class::Outage,
    tags: &[Tag::Stops(Impact::NodesNotReady, "kubelets cannot write to the API servers")],
    scope: Scope::Cluster,
    reads: &[ProbeKind::EtcdNodeLeases, ProbeKind::Apiserver],
    // The leases that defib reads have already stopped for 45 s.
    timing: Timing::ms(0, 1_000),
    thresholds: &[],
    assess,
};

/// Within this time, a kubelet that finds an API server again has renewed its lease.
const READY_FOR: Duration = Duration::from_secs(45);

/// A kubelet renews its lease every 10 s, so on average it last did this long before its fault.
const RENEWED_BEFORE: Duration = Duration::from_secs(5);

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    if settling(view).is_some() {
        return Verdict::Unknown(reason!("an API server is ready again, and kubelets need a moment").into());
    }
    match stopped(view) {
        Ok(None) => Verdict::Clear,
        Ok(Some(leases)) => raised(leases),
        Err(why) => Verdict::Unknown(why),
    }
}

/// These leases have stopped.
fn raised(leases: &NodeLeases) -> Verdict {
    let NodeLeases { stopped, moved, still_for, names } = leases;
    let (time, more) = (Human(*still_for), if *stopped > names.len() as u64 { ", …" } else { "" });
    let text =
        format!("{stopped} of {moved} nodes have not renewed their lease for {time} ({}{more})", names.join(", "));
    Verdict::raised(text).began(still_for.saturating_sub(RENEWED_BEFORE))
}

/// How much longer kubelets need to renew their leases: most have stopped, and an API server became ready a moment ago.
/// It may also have been ready all the time, while defib was cut off.
pub(crate) fn settling(view: &View<'_>) -> Option<Duration> {
    let since = |node: &NodeName| {
        let ready = view.apiserver_ready(node);
        view.world.windows.ready_since(node).filter(|_| ready)
    };
    let ready_for = view.nodes().iter().filter_map(since).map(|since| view.now.since(since)).max()?;
    let left = READY_FOR.checked_sub(ready_for).filter(|left| !left.is_zero())?;
    longest_watched(view).ok().flatten().filter(|leases| unexplained(view, leases)).map(|_| left)
}

/// The leases, if most of them stopped together while an API server is ready.
///
/// # Errors
/// Why that is unknown.
pub(crate) fn stopped<'a>(view: &View<'a>) -> Result<Option<&'a NodeLeases>, UnknownReason> {
    // If the API servers were away a moment ago, the kubelets have not caught up yet.
    let ready = |node: &NodeName| match view.world.windows.ready_since(node) {
        Some(since) => view.get::<Apiserver>(node).is_ok() && view.now.since(since) >= READY_FOR,
        None => false,
    };
    if !view.nodes().iter().any(ready) {
        // Some API servers have just become ready: kubelets get their time, and so does a single look.
        if view.nodes().iter().any(|node| view.apiserver_ready(node)) {
            return Ok(None);
        }
        let unknown = |node: &NodeName| view.look_node(node, ProbeKind::Apiserver).unknown(ProbeKind::Apiserver);
        return view.nodes().iter().find_map(unknown).map_or(Ok(None), Err);
    }
    Ok(longest_watched(view)?.filter(|leases| unexplained(view, leases)))
}

/// Most leases have stopped, and not because their kubelets ask a broken API server: the one behind the VIP, or on a
/// control plane its own.
fn unexplained(view: &View<'_>, leases: &NodeLeases) -> bool {
    let (windows, lately) = (&view.world.windows, |at| view.now.since(at) < READY_FOR);
    let lacks_own = |node: &&NodeName| view.nodes().contains(node) && windows.ready_since(node).is_none_or(lately);
    leases.most_stopped()
        && !windows.vip_misled.is_some_and(lately)
        && (leases.names.iter().filter(lacks_own).count() as u64) < leases.stopped
}

/// defib asks each member by itself. The one that was watched longest has seen most leases move.
pub(crate) fn longest_watched<'a>(view: &View<'a>) -> Result<Option<&'a NodeLeases>, UnknownReason> {
    let mut why = None;
    let mut told = |node: &NodeName| match view.get::<NodeLeases>(node) {
        Ok(leases) => Some(leases),
        Err(unknown) => {
            why.get_or_insert(unknown);
            None
        }
    };
    match view.nodes().iter().filter_map(&mut told).max_by_key(|leases| leases.moved) {
        Some(leases) => Ok(Some(leases)),
        None => why.map_or(Ok(None), Err),
    }
}
