//! Mandatory safety check: every observation that the decision needs is within its probe kind's `max_age`.
//!
//! The value names in `reason!` are stable JSON keys: `asked` is the number of probe results.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition, no_required_probes};
use crate::reason::{ReasonMessage, reason};
use crate::state::view::ProbeLookup;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "fresh",
    description: "every probe result that this decision depends on is recent enough (see *valid for* in the list of \
                  probes)",
    takes_duration_argument: false,
    required_probes: no_required_probes,
    evaluate,
};

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let mut count = 0_usize;
    let mut oldest = std::time::Duration::ZERO;
    for (target, kind) in ctx.required_probes {
        match ctx.view.lookup_probe(*target, *kind) {
            // No source is configured for this probe. The safety check that needs the probe reports this.
            ProbeLookup::NotConfigured => {}
            ProbeLookup::Fresh(observation) => {
                count += 1;
                oldest = oldest.max(ctx.view.now.duration_since(observation.finished_at));
            }
            lookup @ (ProbeLookup::NoResultYet | ProbeLookup::Stale(_)) => {
                let cause = lookup.missing_data_reason(*kind);
                let cause = match target.node() {
                    Some(node) => cause.on_node(node),
                    None => cause,
                };
                return CHECK.fail_with_blocker(cause.into(), UnblockCondition::ProbeReturnsResult(*kind));
            }
        }
    }
    Ok(reason!("all probe results are recent ({asked} checked, oldest {oldest})", asked = count, oldest))
}
