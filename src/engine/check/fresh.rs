//! Guard: every observation that the decision needs is within its probe kind's `max_age`.

use super::{Blocker, CheckContext, SafetyCheck, UnblockCondition, no_probes};
use crate::reason::{ReasonMessage, reason};
use crate::state::view::ProbeLookup;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "fresh",
    description: "every probe result that this decision depends on is recent enough (see *valid for* in the list of \
                  probes)",
    takes_duration: false,
    required_probes: no_probes,
    evaluate,
};

fn evaluate(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let mut count = 0_usize;
    let mut oldest = std::time::Duration::ZERO;
    for (target, kind) in ctx.required_probes {
        match ctx.view.lookup(target, *kind) {
            // No source is configured for this probe. The requirement that reads it reports that itself.
            ProbeLookup::NotConfigured => {}
            ProbeLookup::Fresh(observation) => {
                count += 1;
                oldest = oldest.max(ctx.view.now.since(observation.finished_at));
            }
            lookup @ (ProbeLookup::Missing | ProbeLookup::Stale(_)) => {
                let cause = lookup.no_facts_reason(*kind);
                let cause = match target.node() {
                    Some(node) => cause.on_node(node),
                    None => cause,
                };
                return CHECK.block(cause.into(), UnblockCondition::FreshProbe(*kind));
            }
        }
    }
    Ok(reason!("all probe results are recent ({asked} checked, oldest {oldest})", asked = count, oldest))
}
