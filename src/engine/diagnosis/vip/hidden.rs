//! The VIP is on a node that defib does not reach, while the other members of etcd do.
//!
//! Silent to defib is not dead. The node lives, so it rightly keeps the VIP, and people may well reach it.

use std::time::Duration;

use crate::diagnosis::{Component, Ill, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdStatus, NodeName, ProbeKind, Target};
use crate::time::Tick;
use crate::view::{Look, View};

pub(crate) static RULE: Rule = Rule {
    name: "vip-hidden",
    meaning: "defib reaches neither the VIP nor the node that holds it, but the other members of etcd hear that node. The network between defib and the node is broken. Others may still reach the API",
    title: "defib does not reach the virtual address (VIP), although its node works",
    next: &[
        "See whether others reach it, from another machine: `kubectl -s https://{vip}:{vip-port} get nodes`.",
        "Check the network and the firewall between defib's host and that node.",
    ],
    without_talos: &[],
    part: Component::Vip,
    ill: Ill::Aside,
    class: Class::Risk,
    tags: &[Tag::BypassVip],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Vip, ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable],
    timing: Timing::ms(1_000, 1_000),
    thresholds: &[],
    assess,
};

/// A slower read may have waited for the election of another leader.
const WITHOUT_ELECTION: Duration = Duration::from_millis(500);

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    witness(view).map_or(Verdict::Clear, |(holder, peer)| {
        Verdict::raised(format!("{holder} holds it, and etcd on {peer} hears {holder}"))
    })
}

/// The last holder, and since when it does not answer, if nothing answers at the VIP either.
pub(crate) fn silent_holder<'a>(view: &View<'a>) -> Option<(&'a NodeName, Tick)> {
    let holder = view.world.windows.holder()?;
    let since = view.world.hearing.of(holder).away_since?;
    let mute = |look: Look<'_>| look.failure().is_some_and(|failure| !failure.proves_machine());
    let vip = view.look(&Target::Vip(view.cluster.clone()), ProbeKind::Vip);
    (mute(vip) && mute(view.look_node(holder, ProbeKind::Apiserver))).then_some((holder, since))
}

/// Such a holder, and a node whose member has heard it since: it serves a read under that leader, or gets its messages.
pub(super) fn witness<'a>(view: &View<'a>) -> Option<(&'a NodeName, &'a NodeName)> {
    let (holder, since) = silent_holder(view)?;
    let member = view.world.membership.id_of(holder)?;
    let leads =
        view.nodes().iter().filter_map(|node| view.get::<EtcdStatus>(node).ok()).all(|says| says.leader == member);
    let hears = |peer: &&NodeName| {
        let Look::Fresh(read) = view.look_node(peer, ProbeKind::EtcdReadLinearizable) else { return false };
        let follows = leads && read.sent >= since && read.at.since(read.sent) < WITHOUT_ELECTION;
        view.etcd_serving(peer)
            && (follows || view.etcd_window(peer).is_ok() && view.world.windows.hears(peer, member, since))
    };
    Some((holder, view.nodes().iter().filter(|peer| *peer != holder).find(hears)?))
}
