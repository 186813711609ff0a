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

use std::time::Duration;

use crate::action::{Action, ActionRiskLevel};
use crate::diagnosis::defib_self::network_isolated::count_recent_probe_responses;
use crate::observation::{
    LifecycleStage, NodeName, ProbeData, ProbeFailure, ProbeKind, TlsFault, VirtualMachine, VmStopInitiator,
};
use crate::safety::blocking_evidence::{BlockingFact, FactKind};
use crate::safety::post_repair_regression::{ExemptVoters, PostRepairRegression, RegressionKind, WatchedStep};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::{MonotonicTime, SignedMonotonicTime};

/// How long after a run ends a loss is still attributed to it.
const REGRESSION_WATCH_PERIOD: Duration = Duration::from_secs(5 * 60);

/// A run that ends with the process counts as in progress for this long, which lets its node finish a reboot.
const INTERRUPTED_RUN_DURATION: Duration = Duration::from_secs(5 * 60);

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
    node: NodeName,
    step: WatchedStep,
    /// `None` while this process executes the run.
    run_ends_at: Option<SignedMonotonicTime>,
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
        let is_ready = |node: &&NodeName| view.is_apiserver_ready(node);
        let step = WatchedStep {
            run_id: run_id.to_owned(),
            playbook: playbook.to_owned(),
            nodes_with_serving_etcd: view.serving_etcd_nodes().cloned().collect(),
            nodes_with_ready_apiserver: view.nodes().iter().filter(is_ready).cloned().collect(),
            shut_down_by_others: Vec::new(),
            api_was_up: is_api_up(view) == Some(true),
            renews_certificates: matches!(action, Action::RenewCertificates { .. }),
            exempt,
        };
        self.watches.push(RegressionWatch::new(node.clone(), step, None));
    }

    /// Returns the watches, as the next process must continue them if this one ends at `now`.
    pub(crate) fn blocking_facts(&self, now: MonotonicTime) -> impl Iterator<Item = BlockingFact> {
        self.watches.iter().map(move |watch| {
            let kind = FactKind::RegressionCheck(watch.step.clone());
            match watch.run_ends_at {
                Some(at) => BlockingFact { node: Some(watch.node.clone()), kind, at },
                None => BlockingFact::expiring(&watch.node, kind, (now + INTERRUPTED_RUN_DURATION).into()),
            }
        })
    }

    /// Continues a watch, unless a member that it counts is no longer one of `nodes`.
    pub(crate) fn restore_fact(&mut self, fact: &BlockingFact, nodes: &[NodeName]) {
        if let (Some(node), FactKind::RegressionCheck(step)) = (&fact.node, &fact.kind)
            && step.nodes_with_serving_etcd.iter().all(|member| nodes.contains(member))
        {
            self.watches.push(RegressionWatch::new(node.clone(), step.clone(), Some(fact.at)));
        }
    }

    /// Returns the new regression if anything got worse. `current_run` is the ID of the run in progress.
    pub(crate) fn detect_regression(
        &mut self,
        current_run: Option<&str>,
        view: &ClusterView<'_>,
    ) -> Option<PostRepairRegression> {
        let now = view.now;
        for watch in &mut self.watches {
            if current_run != Some(watch.step.run_id.as_str()) {
                watch.run_ends_at.get_or_insert(now.into());
            }
        }
        self.watches.retain(|watch| watch.run_ends_at.is_none_or(|end| end.age_at(now) <= REGRESSION_WATCH_PERIOD));
        if self.regression.is_some() || self.watches.is_empty() {
            return None;
        }
        // `fleet` is the state that all monitored clusters share.
        let is_defib_connected = view.fleet.has_response_outside_cluster || count_recent_probe_responses(view) > 0;
        for watch in &mut self.watches {
            let step = &mut watch.step;
            for node in &step.nodes_with_serving_etcd {
                let is_step_target = *node == watch.node && step.exempt != ExemptVoters::NoNodes;
                if !is_step_target && !step.shut_down_by_others.contains(node) && is_shut_down_on_request(view, node) {
                    step.shut_down_by_others.push(node.clone());
                }
            }
            let unexpected_loss = watch.current_loss(view, watch.step.exempt);
            let any_loss = watch.current_loss(view, ExemptVoters::NoNodes);
            watch.unexpected_loss.update(is_defib_connected && unexpected_loss.is_some(), view);
            watch.any_loss.update(is_defib_connected && any_loss.is_some(), view);
            let (state, loss) = if watch.has_run_ended(now) {
                (watch.any_loss, any_loss)
            } else {
                (watch.unexpected_loss, unexpected_loss)
            };
            if let (LossState::ConfirmedSince(since), Some(loss)) = (state, loss)
                && view.fleet.last_answered_probe_sent_at.duration_since(since) >= MIN_LOSS_DURATION
            {
                let WatchedStep { run_id, playbook, .. } = watch.step.clone();
                let regression = PostRepairRegression { run_id, playbook, node: watch.node.clone(), kind: loss };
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
    fn new(node: NodeName, step: WatchedStep, run_ends_at: Option<SignedMonotonicTime>) -> RegressionWatch {
        RegressionWatch { node, step, run_ends_at, unexpected_loss: LossState::Absent, any_loss: LossState::Absent }
    }

    fn has_run_ended(&self, now: MonotonicTime) -> bool {
        self.run_ends_at.is_some_and(|end| end <= now.into())
    }

    /// Whether a renewal is restarting the only API server, or the certificate of another one has expired.
    fn expects_api_loss(&self, view: &ClusterView<'_>) -> bool {
        let peers = || view.apiserver_nodes().filter(|node| **node != self.node);
        let restarts_only_apiserver = !self.has_run_ended(view.now) && peers().count() == 0;
        let has_expired = |peer| has_expired_certificate(view.lookup_node_probe(peer, ProbeKind::Apiserver));
        self.step.renews_certificates && (restarts_only_apiserver || peers().any(has_expired))
    }

    fn current_loss(&self, view: &ClusterView<'_>, exempt: ExemptVoters) -> Option<RegressionKind> {
        // If others shut down so many voters that no quorum is left, every loss follows from that.
        if !self.step.shut_down_by_others.is_empty()
            && self.step.nodes_with_serving_etcd.len() < self.step.shut_down_by_others.len() + view.quorum_size()
        {
            return None;
        }
        let all_taken_down = !self.step.nodes_with_ready_apiserver.is_empty()
            && self.step.nodes_with_ready_apiserver.iter().all(|node| self.step.shut_down_by_others.contains(node));
        if self.step.api_was_up && !all_taken_down && !self.expects_api_loss(view) && is_api_up(view) == Some(false) {
            return Some(RegressionKind::ApiAvailabilityLost);
        }
        let is_exempt = |node: &NodeName| match exempt {
            ExemptVoters::NoNodes => false,
            ExemptVoters::TargetNode => *node == self.node,
            ExemptVoters::AllNodes => true,
        };
        let fails_reads = |node: &&NodeName| {
            let read = view.lookup_node_probe(node, ProbeKind::EtcdReadLinearizable);
            read.failure().is_some() && !(self.step.renews_certificates && has_expired_certificate(read))
        };
        let failed = view
            .nodes()
            .iter()
            .filter(fails_reads)
            .filter(|node| !is_exempt(node) && !self.step.shut_down_by_others.contains(*node))
            .count();
        let serving_now = view.etcd_nodes().count() - failed;
        if serving_now >= self.step.nodes_with_serving_etcd.len() {
            return None;
        }
        Some(RegressionKind::EtcdVotersLost { serving_before: self.step.nodes_with_serving_etcd.len(), serving_now })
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
