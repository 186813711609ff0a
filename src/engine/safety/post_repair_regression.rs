//! A regression after one of defib's steps. defib then takes no further action in that cluster until an operator
//! acknowledges it.
//!
//! The `cluster` module detects regressions.

use std::fmt;

use crate::observation::NodeName;

/// What got worse after a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PostRepairRegression {
    /// The playbook run to which the step belongs.
    pub run_id: String,
    pub playbook: String,
    pub node: NodeName,
    /// What was lost.
    pub kind: RegressionKind,
}

/// A step after which nothing may get worse, and what worked before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedStep {
    pub run_id: String,
    pub playbook: String,
    pub nodes_with_serving_etcd: Vec<NodeName>,
    pub nodes_with_ready_apiserver: Vec<NodeName>,
    pub api_was_up: bool,
    /// The step renews certificates. It may restart the only API server, and other nodes' certificates may expire
    /// before their turn.
    pub renews_certificates: bool,
    /// The nodes that someone else has taken down on purpose since the step.
    pub shut_down_by_others: Vec<NodeName>,
    /// The voters that the step takes down by design while the run is in progress.
    pub exempt: ExemptVoters,
}

/// The voters that may be down while a run is in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExemptVoters {
    NoNodes,
    TargetNode,
    AllNodes,
}

impl WatchedStep {
    pub(crate) fn nodes_mut(&mut self) -> impl Iterator<Item = &mut NodeName> {
        let lists =
            [&mut self.nodes_with_serving_etcd, &mut self.nodes_with_ready_apiserver, &mut self.shut_down_by_others];
        lists.into_iter().flatten()
    }
}

/// What can be lost after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegressionKind {
    /// Serving voters of etcd.
    EtcdVotersLost {
        /// How many served before the step.
        serving_before: usize,
        /// How many can serve now, at most.
        serving_now: usize,
    },
    /// The API: a server was ready before the step, and none is ready now.
    ApiAvailabilityLost,
}

impl fmt::Display for RegressionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RegressionKind::EtcdVotersLost { serving_before, serving_now } => {
                write!(f, "the number of healthy etcd members dropped from {serving_before} to {serving_now}")
            }
            RegressionKind::ApiAvailabilityLost => f.write_str("the Kubernetes API went down"),
        }
    }
}

impl PostRepairRegression {
    /// Returns the command with which an operator allows defib to act in the cluster again.
    pub fn ack_command(&self, cluster: &str) -> String {
        // The name of a playbook that completes an interrupted restart contains spaces.
        let quote = if self.playbook.contains(' ') { "'" } else { "" };
        format!("defib ack --cluster {cluster} --playbook {quote}{}{quote} --node {}", self.playbook, self.node)
    }
}

impl fmt::Display for PostRepairRegression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "after {} ({} on {}), {}", self.run_id, self.playbook, self.node, self.kind)
    }
}
