//! Decides whether a cluster can afford what a step stops or erases.

use defib_engine::diagnosis::ObservedNodeCondition;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::NodeName;

use crate::GeneralStep;
use crate::catalog::Effect;

pub(crate) enum Cost<'a> {
    Affordable,
    /// There is no other node to take over, so the step says that the API goes down.
    OnlyNode(&'a NodeName),
    /// The step must not touch these nodes, for the reason that `warning` gives.
    TooHigh {
        warning: GeneralStep,
        nodes: Vec<&'a NodeName>,
        /// The step is for each node in turn, and can begin with the others.
        leaves_other_nodes: bool,
    },
}

/// Returns the cost of `effect` on `node`, or on each node in turn.
pub(crate) fn assess<'a>(status: &'a ClusterStatus, effect: Effect, node: Option<&str>) -> Cost<'a> {
    let all_nodes = status.node_metrics.keys();
    let targets: Vec<&NodeName> = all_nodes.filter(|name| node.is_none_or(|node| node == *name)).collect();
    if let [only] = targets[..]
        && status.node_metrics.len() == 1
        && effect != Effect::ErasesEtcdData
    {
        return if status.failed_apiserver_nodes().is_empty() { Cost::OnlyNode(only) } else { Cost::Affordable };
    }
    let warnings: Vec<_> = targets.iter().filter_map(|node| Some((warning(status, effect, node)?, *node))).collect();
    let Some(&(warning, _)) = warnings.first() else { return Cost::Affordable };
    let leaves_other_nodes = warnings.len() < targets.len();
    Cost::TooHigh { warning, nodes: warnings.into_iter().map(|(_, node)| node).collect(), leaves_other_nodes }
}

fn warning(status: &ClusterStatus, effect: Effect, node: &NodeName) -> Option<GeneralStep> {
    if effect == Effect::ErasesEtcdData && status.has_condition(node, ObservedNodeCondition::MayHaveOnlyGoodData) {
        Some(GeneralStep::KeepEtcdData)
    } else if effect != Effect::StopsApiserver && status.is_needed_for_quorum(node) {
        Some(GeneralStep::KeepQuorum)
    } else {
        // With stacked etcd, an API server uses only the member on its own node.
        status.is_apiserver_needed(node).then_some(GeneralStep::KeepApiservers)
    }
}
