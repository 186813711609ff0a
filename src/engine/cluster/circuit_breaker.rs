//! The circuit breaker: if anything gets worse after a step, defib stops acting in that cluster until an operator
//! acknowledges it.
//!
//! Before a step, defib records how many etcd voters are serving and whether the API works. Neither may get worse until
//! five minutes after the run ends. What the step takes down by design is exempt only while the run is in progress.
//! Only a known loss counts: a target in an unknown state, or a defib that is cut off from the network, is no
//! regression. Neither is the loss of a machine that someone else took down on purpose afterwards. If something broke
//! by coincidence, an operator acknowledges it and defib continues.
//!
//! A *run* is one execution of a repair playbook, and a *step* is one of its actions.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::action::{Action, ActionRiskLevel};
use crate::diagnosis::defib_self::network_isolated::count_recent_probe_responses;
use crate::observation::{
    LifecycleStage, NodeName, ProbeData, ProbeFailure, ProbeKind, TlsFault, VirtualMachine, VmStopInitiator,
};
use crate::safety::post_repair_regression::{PostRepairRegression, RegressionKind};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::MonotonicTime;

/// How long after a run ends a loss is still attributed to it.
const REGRESSION_WATCH_PERIOD: Duration = Duration::from_secs(5 * 60);

/// A loss must last this long, so that an etcd election does not count: one takes up to 1.3 s, and defib's reads time
/// out after 2.5 s and repeat every 2 s. defib must be connected at the start and at the end of this time.
const MIN_LOSS_DURATION: Duration = Duration::from_secs(10);

/// The runs that are monitored for a regression, and the regression found.
#[derive(Debug, Default)]
pub(crate) struct CircuitBreaker {
    /// One entry for each run whose step was started. The limits on runs bound their number.
    watches: Vec<RegressionWatch>,
    regression: Option<PostRepairRegression>,
}

#[derive(Debug)]
struct RegressionWatch {
    /// What is reported if something gets worse. Its `kind` is a placeholder until then.
    regression_template: PostRepairRegression,
    /// The nodes whose etcd served before the step.
    etcd_serving_before_step: Vec<NodeName>,
    /// The nodes whose API server was ready before the step.
    apiserver_ready_before_step: Vec<NodeName>,
    api_was_up: bool,
    /// The step renews certificates. It may restart the only API server, and other nodes' certificates may expire
    /// before their turn.
    renews_certificates: bool,
    /// The nodes that someone else has taken down on purpose since the step.
    shut_down_by_others: BTreeSet<NodeName>,
    /// The voters that the step takes down by design while the run is in progress.
    exempt: ExemptVoters,
    /// `None` while the run is in progress.
    run_ended_at: Option<MonotonicTime>,
    /// A loss that the step does not cause by design.
    unexpected_loss: LossState,
    /// Any loss, including one by design. Used once the run has ended.
    any_loss: LossState,
}

#[derive(Clone, Copy, Debug)]
enum LossState {
    Absent,
    /// No probe that was sent since this time got a response, so defib's own network may have failed.
    SuspectedSince(MonotonicTime),
    /// Some other target has responded since, so the loss is real.
    ConfirmedSince(MonotonicTime),
}

impl LossState {
    fn update(&mut self, is_lost: bool, view: &ClusterView<'_>) {
        *self = match *self {
            _ if !is_lost => LossState::Absent,
            LossState::Absent => LossState::SuspectedSince(view.now),
            LossState::SuspectedSince(since) if view.fleet.last_answered_probe_sent_at >= since => {
                LossState::ConfirmedSince(view.now)
            }
            unchanged => unchanged,
        };
    }
}

/// The voters that may be down while a run is in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExemptVoters {
    NoNodes,
    TargetNode,
    AllNodes,
}

impl CircuitBreaker {
    /// Creates a breaker with the unacknowledged regression from an earlier process, if any.
    pub(crate) fn from_saved_regression(regression: Option<PostRepairRegression>) -> CircuitBreaker {
        CircuitBreaker { watches: Vec::new(), regression }
    }

    /// Returns the regression that has tripped the breaker.
    pub(crate) fn unacknowledged_regression(&self) -> Option<&PostRepairRegression> {
        self.regression.as_ref()
    }

    /// Records what is working. Must be called just before a mutating step.
    pub(crate) fn record_health_before_step(
        &mut self,
        run_id: &str,
        playbook: &str,
        node: &NodeName,
        action: &Action,
        view: &ClusterView<'_>,
    ) {
        // The members stop one after another while their data is rewritten.
        let rewrites_etcd_data =
            matches!(action.risk_level(), ActionRiskLevel::ModifiesEtcdData | ActionRiskLevel::ErasesMachine);
        let exempt = if rewrites_etcd_data {
            ExemptVoters::AllNodes
        } else if view.platform().disruption_caused_by(action).stops_etcd {
            ExemptVoters::TargetNode
        } else {
            ExemptVoters::NoNodes
        };
        let run_id = run_id.to_owned();
        let playbook = playbook.to_owned();
        let node = node.clone();
        let is_ready = |node: &&NodeName| view.is_apiserver_ready(node);
        self.watches.push(RegressionWatch {
            regression_template: PostRepairRegression {
                run_id,
                playbook,
                node,
                kind: RegressionKind::ApiAvailabilityLost,
            },
            etcd_serving_before_step: view.serving_etcd_nodes().cloned().collect(),
            apiserver_ready_before_step: view.nodes().iter().filter(is_ready).cloned().collect(),
            shut_down_by_others: BTreeSet::new(),
            api_was_up: is_api_up(view) == Some(true),
            renews_certificates: matches!(action, Action::RenewCertificates { .. }),
            exempt,
            run_ended_at: None,
            unexpected_loss: LossState::Absent,
            any_loss: LossState::Absent,
        });
    }

    /// Returns the new regression if anything got worse. `current_run` is the ID of the run in progress.
    pub(crate) fn detect_regression(
        &mut self,
        current_run: Option<&str>,
        view: &ClusterView<'_>,
    ) -> Option<PostRepairRegression> {
        let now = view.now;
        for watch in &mut self.watches {
            if current_run != Some(watch.regression_template.run_id.as_str()) {
                watch.run_ended_at.get_or_insert(now);
            }
        }
        self.watches.retain(|watch| {
            watch.run_ended_at.is_none_or(|ended| now.duration_since(ended) <= REGRESSION_WATCH_PERIOD)
        });
        if self.regression.is_some() || self.watches.is_empty() {
            return None;
        }
        // `fleet` is the state that all monitored clusters share.
        let is_defib_connected = view.fleet.has_response_outside_cluster || count_recent_probe_responses(view) > 0;
        for watch in &mut self.watches {
            let is_step_target =
                |node: &NodeName| *node == watch.regression_template.node && watch.exempt != ExemptVoters::NoNodes;
            let taken_down = watch
                .etcd_serving_before_step
                .iter()
                .filter(|node| !is_step_target(node) && is_shut_down_on_request(view, node));
            watch.shut_down_by_others.extend(taken_down.cloned());
            let unexpected_loss = watch.current_loss(view, watch.exempt);
            let any_loss = watch.current_loss(view, ExemptVoters::NoNodes);
            watch.unexpected_loss.update(is_defib_connected && unexpected_loss.is_some(), view);
            watch.any_loss.update(is_defib_connected && any_loss.is_some(), view);
            let (state, loss) = if watch.run_ended_at.is_some() {
                (watch.any_loss, any_loss)
            } else {
                (watch.unexpected_loss, unexpected_loss)
            };
            if let (LossState::ConfirmedSince(since), Some(loss)) = (state, loss)
                && view.fleet.last_answered_probe_sent_at.duration_since(since) >= MIN_LOSS_DURATION
            {
                let regression = PostRepairRegression { kind: loss, ..watch.regression_template.clone() };
                self.watches.clear();
                self.regression = Some(regression.clone());
                return Some(regression);
            }
        }
        None
    }

    /// Resets the breaker if this playbook tripped it on this node. Returns whether it did.
    pub(crate) fn acknowledge(&mut self, playbook: &str, node: &NodeName) -> bool {
        self.regression.take_if(|regression| regression.playbook == playbook && regression.node == *node).is_some()
    }
}

impl RegressionWatch {
    /// Whether a renewal is restarting the only API server, or the certificate of another one has expired.
    fn expects_api_loss(&self, view: &ClusterView<'_>) -> bool {
        let peers = || view.apiserver_nodes().filter(|node| **node != self.regression_template.node);
        let restarts_only_apiserver = self.run_ended_at.is_none() && peers().count() == 0;
        let has_expired = |peer| has_expired_certificate(view.lookup_node_probe(peer, ProbeKind::Apiserver));
        self.renews_certificates && (restarts_only_apiserver || peers().any(has_expired))
    }

    fn current_loss(&self, view: &ClusterView<'_>, exempt: ExemptVoters) -> Option<RegressionKind> {
        // If others shut down so many voters that no quorum is left, every loss follows from that.
        if !self.shut_down_by_others.is_empty()
            && self.etcd_serving_before_step.len() - self.shut_down_by_others.len() < view.quorum_size()
        {
            return None;
        }
        let all_taken_down = !self.apiserver_ready_before_step.is_empty()
            && self.apiserver_ready_before_step.iter().all(|node| self.shut_down_by_others.contains(node));
        if self.api_was_up && !all_taken_down && !self.expects_api_loss(view) && is_api_up(view) == Some(false) {
            return Some(RegressionKind::ApiAvailabilityLost);
        }
        let is_exempt = |node: &NodeName| match exempt {
            ExemptVoters::NoNodes => false,
            ExemptVoters::TargetNode => *node == self.regression_template.node,
            ExemptVoters::AllNodes => true,
        };
        let fails_reads = |node: &&NodeName| {
            let read = view.lookup_node_probe(node, ProbeKind::EtcdReadLinearizable);
            read.failure().is_some() && !(self.renews_certificates && has_expired_certificate(read))
        };
        let failed = view
            .nodes()
            .iter()
            .filter(fails_reads)
            .filter(|node| !is_exempt(node) && !self.shut_down_by_others.contains(*node))
            .count();
        let serving_now = view.etcd_nodes().count() - failed;
        if serving_now >= self.etcd_serving_before_step.len() {
            return None;
        }
        Some(RegressionKind::EtcdVotersLost { serving_before: self.etcd_serving_before_step.len(), serving_now })
    }
}

fn has_expired_certificate(lookup: ProbeLookup<'_>) -> bool {
    matches!(lookup.failure(), Some(ProbeFailure::Tls { fault: TlsFault::Expired(_), .. }))
}

/// Whether the node itself or its hypervisor shows that the machine was shut down on request.
pub(super) fn is_shut_down_on_request(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let stopped = |vm: &VirtualMachine| vm.state.is_off() && matches!(vm.stopped_by, Some(VmStopInitiator::User(_)));
    view.last_known_lifecycle_stage(node).is_some_and(LifecycleStage::is_going_down)
        || view.node_probe_data::<VirtualMachine>(node).is_ok_and(stopped)
}

/// Whether any API server or the VIP works. `None` if unknown.
fn is_api_up(view: &ClusterView<'_>) -> Option<bool> {
    let ready = |probe_data: &ProbeData| match probe_data {
        ProbeData::Apiserver(server) => server.is_ready,
        ProbeData::Vip(vip) => vip.is_ready,
        _ => false,
    };
    let nodes = view.nodes().iter().map(|node| view.lookup_node_probe(node, ProbeKind::Apiserver));
    let lookups = nodes.chain([view.lookup_vip_probe()]);
    let mut all_known = true;
    let mut any_probed = false;
    for lookup in lookups.filter(|lookup| !matches!(lookup, ProbeLookup::NotConfigured)) {
        any_probed = true;
        if lookup.probe_data().is_some_and(ready) {
            return Some(true);
        }
        all_known &= lookup.probe_data().is_some() || lookup.failure().is_some();
    }
    if any_probed && all_known { Some(false) } else { None }
}
