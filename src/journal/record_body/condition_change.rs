//! Whether a finding or a blocker was raised or cleared, as stored in a row.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether a condition began or ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "JournalChange")]
pub enum ConditionChange {
    /// The condition began.
    Raised,
    /// The condition ended.
    Cleared,
    /// A value that this version does not recognize.
    #[serde(untagged)]
    #[schemars(title = "from a newer version")]
    Other(String),
}

impl Default for ConditionChange {
    /// The key is missing, or cannot be read.
    fn default() -> ConditionChange {
        ConditionChange::Other(String::new())
    }
}

impl fmt::Display for ConditionChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ConditionChange::Raised => "raised",
            ConditionChange::Cleared => "cleared",
            ConditionChange::Other(value) => value,
        })
    }
}
