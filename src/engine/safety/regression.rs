//! A regression after one of defib's steps. defib then takes no further action in that cluster until an operator
//! acknowledges it.
//!
//! `cluster` detects regressions.

use std::fmt;

use crate::observation::NodeName;

/// What got worse after a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Regression {
    /// The run of the step.
    pub run: String,
    pub playbook: String,
    pub node: NodeName,
    /// What was lost.
    pub loss: RegressionKind,
}

/// What can be lost after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegressionKind {
    /// Serving voters of etcd.
    Voters {
        /// How many served before the step.
        before: usize,
        /// How many can serve now, at most.
        remaining: usize,
    },
    /// The API: a server was ready before the step, and none is ready now.
    ApiAvailability,
}

impl fmt::Display for RegressionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RegressionKind::Voters { before, remaining: left } => {
                write!(f, "the number of healthy etcd members dropped from {before} to {left}")
            }
            RegressionKind::ApiAvailability => f.write_str("the Kubernetes API went down"),
        }
    }
}

impl Regression {
    /// Returns the command with which an operator allows defib to act in the cluster again.
    pub fn ack_command(&self, cluster: &str) -> String {
        // The name of a repair contains spaces.
        let quote = if self.playbook.contains(' ') { "'" } else { "" };
        format!("defib ack --cluster {cluster} --playbook {quote}{}{quote} --node {}", self.playbook, self.node)
    }
}

impl fmt::Display for Regression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "after {} ({} on {}), {}", self.run, self.playbook, self.node, self.loss)
    }
}
