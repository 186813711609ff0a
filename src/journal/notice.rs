//! The messages to people, as the journal stores them, and how far each receiver has got.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::body::Named;

/// A message to people. It has the same words in the journal, at every receiver, and each time that it is sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Notice {
    /// A unique key, the same each time that the message is sent. So a receiver can ignore a repeated one.
    pub key: String,
    /// Why it is sent.
    pub event: Event,
    /// The cluster.
    pub cluster: String,
    /// The cluster's name when the outage began, if it was renamed since. It identifies the alert at a receiver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renamed_from: Option<String>,
    /// The id of the outage, which all its messages share: the incident with which it began.
    pub thread: String,
    /// When the outage began, Unix milliseconds.
    pub since_ms: i64,
    /// When the API first failed since the cluster was last reported well, Unix milliseconds; `None`: it has not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outage_since_ms: Option<i64>,
    /// When this was written, Unix milliseconds.
    pub at_ms: i64,
    /// The cluster's state: `well`, `unknown`, `risk`, `degraded` or `outage`.
    pub state: String,
    /// The cause; `None` if it is not known.
    pub root: Option<Named>,
    /// The run that waits for an approval, if there is one.
    pub proposal: Option<String>,
    /// The title: one short line.
    pub title: String,
    /// The first lines of `defib status`.
    pub text: String,
    /// The other clusters of a joined message, each with its thread. The journal does not have this key, because it has
    /// a separate message for each cluster.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub also: BTreeMap<String, String>,
    /// Since the cluster was last reported well, it has had an outage or has needed an operator.
    pub critical: bool,
    /// The secret with which somebody says "I have seen it". It changes when the outage turns critical.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ticket: String,
    /// Who has said that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen: Option<Seen>,
}

/// Somebody has said "I have seen it" about an outage, so its reminders have stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Seen {
    /// The name that they gave. Nobody has checked it.
    pub by: String,
    /// When, Unix milliseconds.
    pub at_ms: i64,
}

/// Why a message is sent. If there are several reasons, this is the greatest; the text has them all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Event {
    /// A person tests whether messages arrive.
    Test,
    /// The outage is not over. A reason of a later version is read as this one.
    #[default]
    Reminder,
    /// The cause is now known, or is another one.
    Cause,
    /// defib did something.
    Acted,
    /// Somebody has said "I have seen it".
    Seen,
    /// Service works, but a node has been down or unhealthy for long.
    Degraded,
    /// For long, defib has not known whether people can use the cluster.
    Blind,
    /// An action of defib has not helped.
    Failed,
    /// A run waits for an approval.
    Proposed,
    /// People cannot use the cluster.
    Outage,
    /// defib does nothing more until an operator has looked.
    NeedsPerson,
    /// The outage is over.
    Recovered,
}

/// A receiver has this message and every one before it, or defib no longer tries to send them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Delivered {
    /// The receiver's name.
    pub to: String,
    /// The message's key; empty: all messages so far.
    pub key: String,
}

impl Notice {
    /// The cluster's name when the outage began.
    #[must_use]
    pub fn original_cluster(&self) -> &str {
        self.renamed_from.as_deref().unwrap_or(&self.cluster)
    }

    /// The outage is over, or it was a test.
    #[must_use]
    pub fn ends(&self) -> bool {
        matches!(self.event, Event::Recovered | Event::Test)
    }

    /// People cannot use the cluster.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        self.state == "outage"
    }

    /// It makes a sound in quiet hours, too.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        match self.event {
            Event::NeedsPerson | Event::Outage => true,
            Event::Proposed | Event::Reminder => self.is_outage(),
            _ => false,
        }
    }
}
