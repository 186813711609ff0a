//! The log quotes and differences in the published status.

use crate::observation::{ErrorClass, NodeName, NodeProgram};
use crate::time::UnixMs;

/// What the logs and configurations add to the diagnosis.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ComponentEvidence {
    /// The most relevant quote first.
    pub log_quotes: Vec<LogQuote>,
    pub differences: Vec<NodeDifference>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogQuote {
    pub node: NodeName,
    pub program: NodeProgram,
    pub text: String,
    pub class: ErrorClass,
    /// The error is lasting and says more than the finding: it is fatal, has a class, or is from another program.
    pub needs_troubleshooting_step: bool,
}

/// A way in which a failing node differs from all healthy nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeDifference {
    pub node: NodeName,
    pub kind: DifferenceKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DifferenceKind {
    Config(NodeProgram, ConfigDifference),
    Version { software: &'static str, actual: String, expected: String },
    ClockOffset { offset_ms: i64 },
    RecentBoot { booted_at: UnixMs },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigDifference {
    Image {
        actual: String,
        expected: String,
    },
    ExtraOption(String),
    MissingOption(String),
    /// Only the checksum differs.
    OtherContent,
}
