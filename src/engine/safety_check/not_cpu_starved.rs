//! Opt-in safety check: the machine gets enough CPU time. A restart makes a starved machine even slower. Only its
//! hypervisor can help.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::diagnosis::machine::cpu_starved_by_host::{self, cpu_starvation};
use crate::observation::{ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, UnknownVerdictReason, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "not-starved",
    description: "the node gets enough CPU time from its hypervisor. A restart would slow down a CPU-starved node \
                  even more",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::MachineMetrics;

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_target(&[PROBE, ProbeKind::HypervisorVm])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let node = ctx.target_node;
    match cpu_starvation(view, node) {
        Ok(starvation) => {
            let (percent, clear_threshold) = starvation.percent_and_clear_threshold(view);
            if percent < clear_threshold {
                return Ok(reason!("{node} has enough CPU time", node));
            }
            let format_percent = |percent: f64| format!("{percent:.0}%");
            let reason = reason!(
                "{what} on {node} is {percent} and must drop below {clear}",
                what = starvation.metric_name(),
                node,
                percent = format_percent(percent),
                clear = format_percent(clear_threshold)
            );
            CHECK.fail_with_blocker(reason, UnblockCondition::WhenFindingResolves(cpu_starved_by_host::RULE.name))
        }
        Err(_) if !view.settings.enabled_probes.contains(&PROBE) => {
            Ok(UnknownVerdictReason::NotConfigured(PROBE).into())
        }
        Err(cause) => {
            let reason = reason!("CPU starvation on {node} cannot be ruled out ({why})", node, why = cause);
            CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(PROBE))
        }
    }
}
