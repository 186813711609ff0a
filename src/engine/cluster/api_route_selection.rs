//! Selects the route to a working API server while the VIP is down. Choosing a route changes nothing in the
//! cluster, so no permission, rate limit or operating mode applies.
//!
//! The route is re-evaluated at every poll. It starts to bypass the VIP when a finding reports the VIP as down while an
//! API server is known to be ready, and returns once the VIP has worked continuously for [`VIP_FAILBACK_DELAY`].
//!
//! defib's local proxy (the API fallback) forwards clients along the route, so the order of the servers is stable:
//!
//! - The first server stays first while it is ready, even if another is slightly faster.
//! - One failed probe makes a server *suspect*: others are preferred, but it is dropped only when a finding confirms
//!   the fault. A short failure therefore disconnects no client.
//! - A dropped server rejoins only after [`REJOIN_AFTER`]. A server in an unknown state neither joins nor leaves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::observation::{NodeName, Observation, ProbeData, ProbeKind, ProbeOutcome, UnknownStateCause};
use crate::state::apiserver_route::{ApiRoute, VIP_FAILBACK_DELAY};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::MonotonicTime;

/// A dropped API server must be ready for this long to rejoin, unless there is no other.
const REJOIN_AFTER: Duration = Duration::from_secs(2);

/// The first server is replaced if, for this long, it is slower than [`SLOW_LATENCY`] and takes four times as long as
/// the fastest.
const REPLACE_SLOW_SERVER_AFTER: Duration = Duration::from_secs(10);
const SLOW_LATENCY: Duration = Duration::from_millis(500);

/// The route of one cluster over time.
#[derive(Clone, Debug, Default)]
pub(crate) struct RouteSelector {
    route: ApiRoute,
    /// The API server that clients were last directed to.
    last_announced_node: Option<NodeName>,
    /// Since when the VIP has worked continuously.
    vip_healthy_since: Option<MonotonicTime>,
    /// The servers that are ready and not in the list yet, and since when.
    ready_since: BTreeMap<NodeName, MonotonicTime>,
    /// Since when the first server has been much slower than another.
    slow_since: Option<MonotonicTime>,
}

/// The readiness of one API server.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ServerReadiness {
    /// Ready, with the latency of the probe.
    Ready(Duration),
    /// The probe failed, or the server reported that it is not ready.
    NotReady,
    Unknown,
}

impl RouteSelector {
    /// Creates a selector from the route of an earlier process, without nodes that are no longer configured.
    pub(crate) fn from_saved_route(saved: &ApiRoute, nodes: &[NodeName]) -> RouteSelector {
        let ready_apiserver_nodes: Vec<_> =
            saved.ready_apiserver_nodes.iter().filter(|node| nodes.contains(node)).cloned().collect();
        RouteSelector {
            last_announced_node: ready_apiserver_nodes.first().cloned(),
            route: ApiRoute {
                bypasses_vip: saved.bypasses_vip,
                bypasses_vip_since: if saved.bypasses_vip { saved.bypasses_vip_since } else { None },
                ready_apiserver_nodes,
                nodes_failing_last_probe: Vec::new(),
            },
            ..RouteSelector::default()
        }
    }

    /// Returns the route from the last update.
    pub(crate) fn current_route(&self) -> &ApiRoute {
        &self.route
    }

    /// Re-evaluates the route. `vip_lost` is whether an open finding says that the VIP serves no one.
    /// `nodes_with_open_finding` holds the nodes with an open finding against their API server or machine. Returns a
    /// message if the change is worth reporting; the order of the servers after the first is not.
    pub(crate) fn update(
        &mut self,
        view: ClusterView<'_>,
        vip_lost: bool,
        nodes_with_open_finding: &BTreeSet<NodeName>,
    ) -> Option<String> {
        let was_bypassing_vip = self.route.bypasses_vip;
        let readiness: BTreeMap<&NodeName, ServerReadiness> =
            view.apiserver_nodes().map(|node| (node, server_readiness(view, node))).collect();
        self.rank_servers(&readiness, view, nodes_with_open_finding);
        let any_ready = readiness.values().any(|readiness| matches!(readiness, ServerReadiness::Ready(_)));
        let vip_healthy = is_vip_healthy(view);
        self.vip_healthy_since = if vip_healthy { Some(self.vip_healthy_since.unwrap_or(view.now)) } else { None };
        let has_vip = view.settings.enabled_probes.contains(&ProbeKind::Vip);
        if has_vip && vip_lost && !vip_healthy && any_ready {
            self.route.bypasses_vip = true;
        } else if !has_vip
            || (!vip_lost
                && self.vip_healthy_since.is_some_and(|since| view.now.duration_since(since) >= VIP_FAILBACK_DELAY))
        {
            self.route.bypasses_vip = false;
        }
        if self.route.bypasses_vip != was_bypassing_vip {
            self.route.bypasses_vip_since = if self.route.bypasses_vip { Some(view.wall_clock_now) } else { None };
        }
        self.describe_change(was_bypassing_vip)
    }

    fn rank_servers(
        &mut self,
        readiness: &BTreeMap<&NodeName, ServerReadiness>,
        view: ClusterView<'_>,
        nodes_with_open_finding: &BTreeSet<NodeName>,
    ) {
        let readiness_of = |node: &NodeName| readiness.get(node).copied().unwrap_or(ServerReadiness::NotReady);
        let latency = |node: &NodeName| match readiness_of(node) {
            ServerReadiness::Ready(latency) => latency,
            _ => Duration::MAX,
        };
        let (retained, failed) = std::mem::take(&mut self.route.ready_apiserver_nodes)
            .into_iter()
            .partition(|node| readiness_of(node) != ServerReadiness::NotReady);
        let suspects: Vec<NodeName> =
            std::mem::take(&mut self.route.nodes_failing_last_probe).into_iter().chain(failed).collect();
        let ready: &mut Vec<NodeName> = &mut self.route.ready_apiserver_nodes;
        *ready = retained;
        for node in suspects {
            match readiness_of(&node) {
                ServerReadiness::Ready(_) => ready.push(node),
                _ => {
                    if !nodes_with_open_finding.contains(&node) {
                        self.route.nodes_failing_last_probe.push(node);
                    }
                }
            }
        }
        // The sort is stable: the order stays among the servers that are known to be ready, and among the others.
        ready.sort_by_key(|node| readiness_of(node) == ServerReadiness::Unknown);
        self.ready_since
            .retain(|node, _| matches!(readiness_of(node), ServerReadiness::Ready(_)) && !ready.contains(node));
        let join_immediately = ready.is_empty() || view.is_first_look();
        let mut joining: Vec<NodeName> = Vec::new();
        for (&node, readiness) in readiness {
            if matches!(readiness, ServerReadiness::Ready(_)) && !ready.contains(node) {
                let since = *self.ready_since.entry(node.clone()).or_insert(view.now);
                if join_immediately || view.now.duration_since(since) >= REJOIN_AFTER {
                    joining.push(node.clone());
                }
            }
        }
        joining.sort_by_key(|node| (latency(node), node.clone()));
        for node in joining {
            self.ready_since.remove(&node);
            ready.push(node);
        }
        let fastest = ready.iter().enumerate().min_by_key(|(_, node)| latency(node)).map(|(index, _)| index);
        let (Some(first), Some(fastest)) = (ready.first(), fastest) else { return };
        let slow = latency(first) > SLOW_LATENCY && latency(first) / 4 > latency(&ready[fastest]);
        self.slow_since = if slow { Some(self.slow_since.unwrap_or(view.now)) } else { None };
        if self.slow_since.is_some_and(|since| view.now.duration_since(since) >= REPLACE_SLOW_SERVER_AFTER) {
            ready.swap(0, fastest);
            self.slow_since = None;
        }
    }

    fn describe_change(&mut self, was_bypassing_vip: bool) -> Option<String> {
        let first = self.route.ready_apiserver_nodes.first();
        match (was_bypassing_vip, self.route.bypasses_vip, first) {
            (false, true, Some(first)) => {
                self.last_announced_node = Some(first.clone());
                Some(format!("defib now connects directly to {first} because the VIP is unavailable"))
            }
            (true, true, Some(first)) if self.last_announced_node.as_ref() != Some(first) => {
                self.last_announced_node = Some(first.clone());
                Some(format!("defib now connects directly to {first}"))
            }
            (true, false, _) => Some("defib now connects through the VIP again".to_owned()),
            _ => None,
        }
    }
}

fn server_readiness(view: ClusterView<'_>, node: &NodeName) -> ServerReadiness {
    match view.lookup_node_probe(node, ProbeKind::Apiserver) {
        ProbeLookup::Fresh(Observation { outcome: ProbeOutcome::Succeeded(ProbeData::Apiserver(status)), .. }) => {
            if status.is_ready {
                ServerReadiness::Ready(status.readyz_latency)
            } else {
                ServerReadiness::NotReady
            }
        }
        ProbeLookup::Fresh(Observation { outcome: ProbeOutcome::Failed(_), .. }) => ServerReadiness::NotReady,
        _ => ServerReadiness::Unknown,
    }
}

/// Whether a ready server responds at the VIP. Rejected credentials count as healthy, because defib cannot learn more.
fn is_vip_healthy(view: ClusterView<'_>) -> bool {
    match view.lookup_vip_probe() {
        ProbeLookup::Fresh(Observation { outcome: ProbeOutcome::Succeeded(ProbeData::Vip(status)), .. }) => {
            status.is_ready
        }
        ProbeLookup::Fresh(Observation {
            outcome: ProbeOutcome::Unknown(UnknownStateCause::Unauthorized(_)), ..
        }) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests;
