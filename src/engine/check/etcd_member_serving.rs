//! Requirement: the node's own etcd member serves reads, because the node's API server uses no other member.

use super::{Blocker, CheckContext, SafetyCheck};
use crate::observation::{ProbeKind, ProbeTarget};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "etcd-member-serving",
    description: "etcd on the node serves linearizable reads, which require quorum",
    takes_duration: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::EtcdReadLinearizable;

fn required_probes(ctx: &CheckContext<'_>) -> Vec<(ProbeTarget, ProbeKind)> {
    vec![(ctx.probe_target(), PROBE)]
}

fn evaluate(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    if ctx.view.is_etcd_serving(ctx.target_node) {
        return Ok(reason!("etcd on {node} is serving reads", node = ctx.target_node));
    }
    let lookup = ctx.view.lookup_node(ctx.target_node, PROBE);
    let cause = lookup.no_facts_reason(PROBE);
    CHECK.block(
        reason!("a read from etcd on {node} did not succeed ({why})", node = ctx.target_node, why = cause),
        ctx.wait_for_probe(PROBE),
    )
}
