//! Nothing answers at all: defib is cut off, not the cluster.
//!
//! Any answer disproves that: from a network check address, from a target of this cluster, or from one of another
//! cluster. An answer that reports an error counts, too.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Observation, Path, ProbeKind, Seen, Target, Why};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "observer-isolated",
    meaning: "neither the cluster nor the network check addresses (`canaries`) answer. defib's own network is probably down. The cluster may be fine",
    title: "defib is cut off from the network",
    next: &[
        "Check the network of defib's host: `ip route`, then `ping` its gateway. defib judges the cluster again as soon as anything answers.",
    ],
    without_talos: &[],
    part: Component::Sight,
    ill: Ill::Away,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Canary],
    timing: Timing::ms(0, 3_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    if view.elsewhere.answers {
        return Verdict::Clear;
    }
    if answers(view) > 0 {
        return Verdict::Clear;
    }
    let own_side = |seen: &&Observation| matches!(seen.seen, Seen::Unknown(Why::OwnSide(_)));
    let mute = present(view).filter(|seen| !own_side(seen)).count();
    if mute == 0 && view.elsewhere.canaries_mute == 0 {
        let why = present(view).find_map(|seen| match &seen.seen {
            Seen::Unknown(why @ Why::OwnSide(_)) => {
                Some(reason!("no probe left this host: {why}", why = why.to_string()))
            }
            _ => None,
        });
        return Verdict::Unknown(why.unwrap_or_else(|| reason!("nothing has been checked yet")).into());
    }
    if view.elsewhere.canaries > view.elsewhere.canaries_mute {
        return Verdict::Unknown(reason!("not all canaries have been checked yet").into());
    }
    Verdict::raised(match view.elsewhere.canaries {
        0 => format!("0 of {mute} probes are answered; no `canaries` are configured"),
        canaries => format!("0 of {mute} probes and 0 of {canaries} canaries are answered"),
    })
}

/// The recent results of probes that went over a network. A result of a probe that is seldom asked stays valid for
/// long, so it says nothing about now. What defib reads on its own disk says nothing about the network. Hypervisors are
/// seldom asked, too, but may be all that still answers. So their results count for as long as if they were asked as
/// often as a network check address.
fn present<'a>(view: &View<'a>) -> impl Iterator<Item = &'a Observation> {
    let (now, often) = (view.now, ProbeKind::Canary.every());
    let lately = move |kind: ProbeKind| kind.max_age().min(often * 2 + kind.deadline());
    let fresh = view.world.all().filter(move |seen| now.since(seen.at) <= lately(seen.kind));
    let counts = move |kind: ProbeKind| kind.every() <= often || kind.spec().path == Path::Hypervisor;
    fresh.filter(move |seen| counts(seen.kind) && !matches!(seen.target, Target::Own(_)))
}

/// How many of those probes were answered.
pub(crate) fn answers(view: &View<'_>) -> usize {
    present(view).filter(|seen| seen.seen.answered()).count()
}
