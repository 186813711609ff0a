//! Opt-in safety check: the API server's static pod has not changed for a while. If a kubelet restarts while its static
//! pod changes, that pod can get stuck (kubernetes 105543, 116880).
//!
//! The value names in `reason!` are stable JSON keys: `asked` is the duration that the playbook requires.

use std::time::Duration;

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::observation::{ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "pod-settled",
    description: "the API server's static pod manifest on the node has not changed for this long. Restarting the \
                  kubelet during a change can leave the pod stuck",
    takes_duration_argument: true,
    required_probes,
    evaluate,
};

/// The pod follows its manifest within this time.
const MANIFEST_APPLY_TIME: Duration = Duration::from_secs(60);

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    // Over SSH, the maintenance check sees a changed manifest.
    if ctx.view.uses_ssh() || !ctx.view.settings.enabled_probes.contains(&ProbeKind::NodeConsistency) {
        return ctx.probes_on_target(&[ProbeKind::NodeContainers]);
    }
    ctx.probes_on_target(&[ProbeKind::NodeContainers, ProbeKind::NodeConsistency])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let Some(pod) = ctx.view.apiserver_pod(ctx.target_node) else {
        let reason = reason!("defib has not seen an API server pod on {node}", node = ctx.target_node);
        return CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(ProbeKind::NodeContainers));
    };
    let pod_age = ctx.view.now.duration_since(pod.first_seen_at);
    let age = match ctx.view.apiserver_manifest_age(ctx.target_node) {
        Some(age) if ctx.view.may_predate_watching(pod.first_seen_at) => {
            pod_age.max(age.saturating_sub(MANIFEST_APPLY_TIME)).min(age)
        }
        age => age.map_or(pod_age, |age| age.min(pod_age)),
    };
    if age >= ctx.check_duration_argument {
        return Ok(reason!("the API server manifest has not changed for {age}", age));
    }
    CHECK.fail_with_blocker(
        reason!(
            "the current API server manifest was first seen {age} ago and must be unchanged for {asked}",
            age,
            asked = ctx.check_duration_argument
        ),
        UnblockCondition::AtTime(ctx.view.now + (ctx.check_duration_argument - age)),
    )
}
