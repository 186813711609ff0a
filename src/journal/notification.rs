//! Notifications as the journal stores them, and each receiver's delivery progress.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::record_body::FindingRef;

/// A notification for operators. Its text is the same in the journal, at every receiver, and on every retry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalNotice")]
pub struct NotificationBody {
    /// A unique key that is the same on every retry, so a receiver can ignore duplicates.
    #[serde(rename = "key")]
    pub idempotency_key: String,
    /// Why the notification is sent.
    pub event: NotificationEvent,
    /// The cluster.
    pub cluster: String,
    /// The cluster's name when the outage began, if it was renamed since. It identifies the alert at a receiver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renamed_from: Option<String>,
    /// The outage ID, shared by all its notifications. It is the ID of the outage's first incident.
    #[serde(rename = "thread")]
    pub outage_id: String,
    /// When the outage began, Unix milliseconds.
    #[serde(rename = "since_ms")]
    pub outage_started_at_ms: i64,
    /// When the API first failed since the cluster was last reported healthy, Unix milliseconds; `None` if it has not.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "outage_since_ms")]
    pub api_failed_at_ms: Option<i64>,
    /// When the notification was created, Unix milliseconds.
    pub at_ms: i64,
    /// The cluster's state: `well`, `unknown`, `risk`, `degraded` or `outage`.
    #[serde(rename = "state")]
    pub health_level: String,
    /// The cause; `None` if it is not known.
    #[serde(rename = "root")]
    pub root_cause: Option<FindingRef>,
    /// The run that is waiting for approval, if any.
    #[serde(rename = "proposal")]
    pub proposed_run: Option<String>,
    /// A short one-line title.
    pub title: String,
    /// The state, the evidence and the next step, one per line.
    pub text: String,
    /// The root cause that ends the title. Receivers do not get this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title_cause: Option<String>,
    /// The parts of `text`. Receivers do not get this key, and older versions did not record it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<NotificationLine>,
    /// The other clusters of a joined message, each with its thread. The journal does not have this key, because it has
    /// a separate message for each cluster.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "also")]
    pub other_clusters_outage_ids: BTreeMap<String, String>,
    /// Since the cluster was last reported healthy, it has had an outage or has needed an operator.
    #[serde(rename = "critical")]
    pub is_critical: bool,
    /// The secret with which an operator acknowledges the notification. It changes when the outage turns critical.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[serde(rename = "ticket")]
    pub ack_token: String,
    /// Who acknowledged the notification.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "seen")]
    pub ack: Option<NotificationAck>,
}

/// One line of a notification's text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalNoticeLine")]
pub struct NotificationLine {
    /// What the line is about.
    pub kind: NotificationLineKind,
    /// The line's sentences, most important first.
    pub sentences: Vec<String>,
}

impl NotificationLine {
    pub fn new(kind: NotificationLineKind, text: impl Into<String>) -> NotificationLine {
        NotificationLine { kind, sentences: vec![text.into()] }
    }

    pub fn text(&self) -> String {
        self.sentences.join(" ")
    }
}

/// What a line of a notification is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "JournalNoticeLineKind")]
pub enum NotificationLineKind {
    /// The state of the cluster, or the cause and the fix of an outage that has ended.
    Summary,
    /// The notification is from a simulation.
    SimulationNotice,
    /// Who acknowledged the outage.
    Acknowledgement,
    /// The impact on workloads and clients.
    Impact,
    /// The evidence for the root cause.
    Evidence,
    /// The operator's next step.
    NextStep,
    /// What defib is doing.
    DefibActivity,
    /// An action that defib completed.
    CompletedAction,
    /// An action that failed or is unconfirmed, or the reason why defib stopped.
    Failure,
    /// A problem that the root cause does not explain.
    OtherProblem,
    /// The changes before the problem began.
    RecentChanges,
    /// The cluster's owner.
    Owner,
    /// The cluster's runbook.
    Runbook,
    /// A line from an older or newer version.
    #[default]
    #[serde(other)]
    Unknown,
}

/// An operator acknowledged an outage, so its reminders have stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalSeen")]
pub struct NotificationAck {
    /// The name that the operator gave. Not verified.
    #[serde(rename = "by")]
    pub operator_name: String,
    /// When the outage was acknowledged, Unix milliseconds.
    pub at_ms: i64,
}

/// Why a notification is sent. If there are several reasons, this is the most important; the text lists them all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "JournalEvent")]
pub enum NotificationEvent {
    /// An operator sent a test notification.
    Test,
    /// A risk has a deadline. Only for receivers with `warnings: on`.
    Warning,
    /// The deadline of a risk is near. Only for receivers with `warnings: on`.
    LastWarning,
    /// The outage is ongoing. Unknown reasons from a newer version are read as this value.
    #[default]
    Reminder,
    /// The root cause was identified or has changed.
    #[serde(rename = "cause")]
    CauseChanged,
    /// defib ran an action.
    #[serde(rename = "acted")]
    ActionTaken,
    /// An operator acknowledged the outage.
    #[serde(rename = "seen")]
    Acknowledged,
    /// The Kubernetes API is up, but a node has been down or unhealthy for a long time.
    Degraded,
    /// The status of the Kubernetes API has been unknown for a long time.
    #[serde(rename = "blind")]
    HealthUnknown,
    /// An action by defib did not fix the problem.
    #[serde(rename = "failed")]
    RepairFailed,
    /// A run is waiting for approval.
    #[serde(rename = "proposed")]
    RunProposed,
    /// The Kubernetes API is down.
    Outage,
    /// defib takes no further action until an operator intervenes.
    #[serde(rename = "needs-person")]
    NeedsOperator,
    /// The outage is over.
    Recovered,
}

/// A receiver has this notification and all earlier ones, or defib no longer tries to send them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalDelivered")]
pub struct NotificationDeliveredBody {
    /// The receiver's name.
    #[serde(rename = "to")]
    pub receiver: String,
    /// The notification's key. Empty means all notifications so far.
    #[serde(rename = "key")]
    pub idempotency_key: String,
}

impl NotificationBody {
    /// Returns the lines of the text. Their kind is unknown if only the text was stored.
    pub fn lines_with_kinds(&self) -> Vec<NotificationLine> {
        if self.lines.is_empty() {
            self.text.lines().map(|line| NotificationLine::new(NotificationLineKind::Unknown, line)).collect()
        } else {
            self.lines.clone()
        }
    }

    /// Replaces the lines, and the text with them.
    #[must_use]
    pub fn with_lines(self, lines: Vec<NotificationLine>) -> NotificationBody {
        let text = lines.iter().map(NotificationLine::text).collect::<Vec<_>>().join("\n");
        NotificationBody { text, lines, ..self }
    }

    /// The cluster's name when the outage began.
    pub fn cluster_name_at_outage_start(&self) -> &str {
        self.renamed_from.as_deref().unwrap_or(&self.cluster)
    }

    /// Whether the outage is over, or this was a test.
    pub fn is_recovery_or_test(&self) -> bool {
        matches!(self.event, NotificationEvent::Recovered | NotificationEvent::Test)
    }

    /// Whether the notification is about a risk, and so belongs to no outage.
    pub fn is_warning(&self) -> bool {
        matches!(self.event, NotificationEvent::Warning | NotificationEvent::LastWarning)
    }

    pub fn is_outage(&self) -> bool {
        self.health_level == "outage"
    }

    /// Whether the notification makes a sound even in quiet hours.
    pub fn is_urgent(&self) -> bool {
        match self.event {
            NotificationEvent::NeedsOperator | NotificationEvent::Outage => true,
            NotificationEvent::RunProposed | NotificationEvent::Reminder => self.is_outage(),
            _ => false,
        }
    }
}
