//! Mandatory safety check: defib's own network works. Any response proves that, unless etcd has quorum although more
//! nodes are unreachable than it can spare. If nothing responds, defib does not act.
//!
//! The value names in `reason!` are stable JSON keys: `mute` is what does not respond.
//!
//! A *connectivity test address* is an address outside the clusters that defib probes to test its own connectivity.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition, no_required_probes};
use crate::diagnosis::defib_self::network_isolated::count_recent_probe_responses;
use crate::observation::{NodeName, ProbeKind};
use crate::reason::{ReasonMessage, join_with_and, reason};
use crate::state::view::ClusterView;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "not-isolated",
    description: "defib has network connectivity, because at least one server or connectivity test address \
                  (`canaries`) responds",
    takes_duration_argument: false,
    required_probes: no_required_probes,
    evaluate,
};

/// Whether the node does not even refuse connections to its API server port, or to etcd's if it has no API server.
fn is_unreachable(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let kind = if view.runs_apiserver(node) { ProbeKind::Apiserver } else { ProbeKind::EtcdStatus };
    view.lookup_node_probe(node, kind).failure().is_some_and(|failure| !failure.proves_machine_up())
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let unreachable = Vec::from_iter(view.etcd_nodes().filter(|node| is_unreachable(view, node)));
    if view.is_any_etcd_member_serving() && unreachable.len() > view.voter_count().saturating_sub(view.quorum_size()) {
        let reason = reason!(
            "etcd has quorum although the port probes of {nodes} fail, so defib cannot tell whether the fault is in \
             its own network",
            nodes = join_with_and(&unreachable)
        )
        .with_hidden_value("mute", unreachable.len());
        return CHECK.fail_with_blocker(reason, UnblockCondition::WhenFindingResolves("machine-unreachable"));
    }
    if view.fleet.has_response_outside_cluster {
        return Ok(reason!("defib can reach an address outside this cluster"));
    }
    let responses = count_recent_probe_responses(view);
    if responses > 0 {
        return Ok(reason!("{answers} of defib's probes got a response", answers = responses));
    }
    let reason = match view.fleet.network_check_address_count {
        0 => reason!("no probe gets a response, so defib has probably lost network connectivity"),
        1 => reason!(
            "defib has probably lost network connectivity. No node responds, and the connectivity test failed \
             ({canaries} address tried)",
            canaries = 1_usize
        ),
        canaries => reason!(
            "defib has probably lost network connectivity. No node responds, and the connectivity test failed \
             ({canaries} addresses tried)",
            canaries
        ),
    };
    CHECK.fail_with_blocker(reason, UnblockCondition::WhenFindingResolves("observer-isolated"))
}
