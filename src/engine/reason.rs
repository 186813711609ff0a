//! Reasons as data: why something is unknown, and why a check passes or blocks.
//!
//! An [`UnknownVerdictReason`] says why a condition is unknown, and decisions match on it. A [`ReasonMessage`] is a
//! message whose values are stored separately from its template. Both become text only in their `Display`, when they
//! are shown or written to the journal. No decision reads that text, so rewording a message never changes behavior.

use std::fmt;
use std::time::Duration;

use crate::observation::{LifecycleStage, NodeName, ProbeFailure, ProbeKind, UnknownStateCause};
use crate::time::HumanDuration;

/// Formats `cp1`, `cp1 and cp2` or `cp1, cp2 and cp3`.
pub fn join_with_and<T: fmt::Display>(items: &[T]) -> String {
    join_with(items, "and")
}

/// Formats a list such as `cp1, cp2 or cp3`.
pub fn join_with_or<T: fmt::Display>(items: &[T]) -> String {
    join_with(items, "or")
}

fn join_with<T: fmt::Display>(items: &[T], conjunction: &str) -> String {
    let mut items: Vec<String> = items.iter().map(ToString::to_string).collect();
    let last = items.pop().unwrap_or_default();
    if items.is_empty() { last } else { format!("{} {conjunction} {last}", items.join(", ")) }
}

/// Why something is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnknownVerdictReason {
    /// No source is configured for this probe.
    NotConfigured(ProbeKind),
    /// The probe works, but the cluster is set up without the data, or withholds it.
    NotProvided(ProbeKind, ReasonMessage),
    /// The probe is configured, but has no result yet.
    NoResultYet(ProbeKind),
    /// The newest result is older than the probe's `max_age`.
    Stale {
        probe: ProbeKind,
        /// The age of the newest result.
        age: Duration,
    },
    /// defib's own side failed: its credential was refused, or it could not send the request.
    DefibSideFailure { probe: ProbeKind, cause: UnknownStateCause },
    /// The target failed, so it reported nothing.
    TargetFailed { probe: ProbeKind, failure: ProbeFailure },
    /// A rate needs two samples of this probe, and there is only one.
    SingleSample(ProbeKind),
    /// The condition was seen, but has not lasted long enough to count; with its evidence.
    PendingDebounce(String),
    /// The probe succeeded, but its result lacks the required data.
    MissingData(ProbeKind, ReasonMessage),
    /// The reason applies to this node.
    OnNode(NodeName, Box<UnknownVerdictReason>),
    /// The results of all probes together are inconclusive.
    Inconclusive(ReasonMessage),
}

impl UnknownVerdictReason {
    /// Returns the reason without the node that it is on.
    pub fn innermost(&self) -> &UnknownVerdictReason {
        if let UnknownVerdictReason::OnNode(_, reason) = self { reason.innermost() } else { self }
    }

    /// Attributes the reason to a node.
    pub fn on_node(self, node: &NodeName) -> UnknownVerdictReason {
        UnknownVerdictReason::OnNode(node.clone(), Box::new(self))
    }

    /// Returns the probe for which no source is configured. The state stays unknown until an operator configures one.
    pub fn unconfigured_probe(&self) -> Option<ProbeKind> {
        match self {
            UnknownVerdictReason::NotConfigured(probe) | UnknownVerdictReason::NotProvided(probe, _) => Some(*probe),
            UnknownVerdictReason::DefibSideFailure {
                probe,
                cause: UnknownStateCause::UnsupportedStorageFormat(_) | UnknownStateCause::OutdatedAccess(_),
            } => Some(*probe),
            UnknownVerdictReason::OnNode(_, cause) => cause.unconfigured_probe(),
            _ => None,
        }
    }

    /// Returns the short form for use in parentheses, after a clause that already says what is unknown.
    pub(crate) fn to_parenthetical(&self) -> String {
        match self {
            UnknownVerdictReason::TargetFailed { failure, .. } => failure.to_string(),
            UnknownVerdictReason::DefibSideFailure { cause, .. } => cause.to_string(),
            UnknownVerdictReason::OnNode(node, cause) => format!("on {node}, {}", cause.to_parenthetical()),
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for UnknownVerdictReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UnknownVerdictReason::NotConfigured(probe) => match probe.enabling_config_keys() {
                Some(key) => write!(f, "defib.yaml is missing {key}"),
                None => write!(f, "defib does not monitor {}", probe.probed_subject_text()),
            },
            UnknownVerdictReason::NoResultYet(probe) => {
                write!(f, "defib has not checked {} yet", probe.probed_subject_text())
            }
            UnknownVerdictReason::Stale { probe, age } => {
                let limit = HumanDuration(probe.max_age());
                write!(
                    f,
                    "the last check of {} is stale ({} old, maximum age {limit})",
                    probe.probed_subject_text(),
                    HumanDuration(*age)
                )
            }
            UnknownVerdictReason::DefibSideFailure { probe, cause } => {
                write!(f, "defib cannot check {} because {cause}", probe.probed_subject_text())
            }
            UnknownVerdictReason::TargetFailed { probe, failure } => {
                write!(f, "the probe for {} failed ({failure})", probe.probed_subject_text())
            }
            UnknownVerdictReason::SingleSample(probe) => {
                write!(f, "defib needs a second sample of {}", probe.probed_subject_text())
            }
            UnknownVerdictReason::PendingDebounce(evidence) => write!(f, "{evidence}, but this is not confirmed yet"),
            UnknownVerdictReason::OnNode(node, cause) => match &**cause {
                UnknownVerdictReason::TargetFailed { probe, failure } => {
                    write!(f, "the probe for {} on {node} failed ({failure})", probe.probed_subject_text())
                }
                UnknownVerdictReason::DefibSideFailure { probe, cause } => {
                    write!(f, "defib cannot check {} on {node} because {cause}", probe.probed_subject_text())
                }
                _ => write!(f, "on {node}, {cause}"),
            },
            UnknownVerdictReason::NotProvided(_, reason)
            | UnknownVerdictReason::MissingData(_, reason)
            | UnknownVerdictReason::Inconclusive(reason) => reason.fmt(f),
        }
    }
}

impl From<ReasonMessage> for UnknownVerdictReason {
    fn from(reason: ReasonMessage) -> UnknownVerdictReason {
        UnknownVerdictReason::Inconclusive(reason)
    }
}

impl From<UnknownVerdictReason> for ReasonMessage {
    fn from(cause: UnknownVerdictReason) -> ReasonMessage {
        reason!("{why}", why = cause)
    }
}

/// A message template and its values, stored separately; created by [`reason!`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReasonMessage {
    /// The template, with the name of each value in braces.
    template: &'static str,
    values: Vec<(&'static str, MessageValue)>,
}

/// A value in a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MessageValue {
    /// A name, or a text from another program.
    Text(String),
    /// A command line of defib, without the flag that selects the cluster.
    Command(String),
    /// A number of things.
    Count(u64),
    /// An age or a duration.
    Duration(Duration),
    /// Why a part of the reason is unknown.
    Unknown(UnknownVerdictReason),
    /// Several reasons, and the separator between them.
    JoinedReasons(&'static str, Vec<ReasonMessage>),
}

impl ReasonMessage {
    /// Only for [`reason!`], which verifies that `template` names each value.
    #[doc(hidden)]
    pub fn new(template: &'static str, values: Vec<(&'static str, MessageValue)>) -> ReasonMessage {
        ReasonMessage { template, values }
    }

    /// Adds a value that the JSON output has, but the text does not show.
    pub(crate) fn with_hidden_value(mut self, name: &'static str, value: impl ToMessageValue) -> ReasonMessage {
        self.values.insert(0, (name, value.to_value()));
        self
    }

    /// Returns the message with each of its commands replaced.
    pub fn map_commands(mut self, replace: impl Fn(&str) -> String) -> ReasonMessage {
        for (_, value) in &mut self.values {
            if let MessageValue::Command(command) = value {
                *command = replace(command);
            }
        }
        self
    }

    /// Returns the values by name, in the order in which they were given.
    pub fn values(&self) -> impl Iterator<Item = (&'static str, &MessageValue)> {
        self.values.iter().map(|(name, value)| (*name, value))
    }
}

impl fmt::Display for ReasonMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut pieces = self.template.split('{');
        let mut preceding_text = pieces.next().unwrap_or_default();
        f.write_str(preceding_text)?;
        for piece in pieces {
            let (name, rest) = piece.split_once('}').unwrap_or((piece, ""));
            match self.values.iter().find(|(key, _)| *key == name) {
                Some((_, MessageValue::Unknown(cause))) if preceding_text.ends_with('(') => {
                    f.write_str(&cause.to_parenthetical())?;
                }
                Some((_, value)) => value.fmt(f)?,
                None => {}
            }
            f.write_str(rest)?;
            preceding_text = rest;
        }
        Ok(())
    }
}

impl fmt::Display for MessageValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MessageValue::Text(text) | MessageValue::Command(text) => f.write_str(text),
            MessageValue::Count(count) => count.fmt(f),
            MessageValue::Duration(time) => HumanDuration(*time).fmt(f),
            MessageValue::Unknown(cause) => cause.fmt(f),
            MessageValue::JoinedReasons(separator, reasons) => {
                for (index, reason) in reasons.iter().enumerate() {
                    f.write_str(if index == 0 { "" } else { separator })?;
                    reason.fmt(f)?;
                }
                Ok(())
            }
        }
    }
}

/// Returns `defib recover`, followed by `arguments`.
pub(crate) fn recover_command(arguments: &str) -> MessageValue {
    MessageValue::Command(format!("defib recover {arguments}").trim_end().to_owned())
}

/// Types that can be values in a message.
pub trait ToMessageValue {
    fn to_value(&self) -> MessageValue;
}

impl ToMessageValue for MessageValue {
    fn to_value(&self) -> MessageValue {
        self.clone()
    }
}

impl<T: ToMessageValue + ?Sized> ToMessageValue for &T {
    fn to_value(&self) -> MessageValue {
        (**self).to_value()
    }
}

impl ToMessageValue for String {
    fn to_value(&self) -> MessageValue {
        MessageValue::Text(self.clone())
    }
}

impl ToMessageValue for str {
    fn to_value(&self) -> MessageValue {
        MessageValue::Text(self.to_owned())
    }
}

impl ToMessageValue for u64 {
    fn to_value(&self) -> MessageValue {
        MessageValue::Count(*self)
    }
}

impl ToMessageValue for usize {
    fn to_value(&self) -> MessageValue {
        MessageValue::Count(*self as u64)
    }
}

impl ToMessageValue for Duration {
    fn to_value(&self) -> MessageValue {
        MessageValue::Duration(*self)
    }
}

impl ToMessageValue for UnknownVerdictReason {
    fn to_value(&self) -> MessageValue {
        MessageValue::Unknown(self.clone())
    }
}

impl ToMessageValue for LifecycleStage {
    fn to_value(&self) -> MessageValue {
        self.name().to_value()
    }
}

impl ToMessageValue for ReasonMessage {
    fn to_value(&self) -> MessageValue {
        MessageValue::JoinedReasons("; ", vec![self.clone()])
    }
}

impl ToMessageValue for Vec<ReasonMessage> {
    fn to_value(&self) -> MessageValue {
        MessageValue::JoinedReasons("; ", self.clone())
    }
}

/// Creates a [`ReasonMessage`] from a template and its named values: `reason!("{node} booted {age} ago", node, age =
/// up)`. Compiles only if the template and the values have the same names.
///
/// The names are keys in the JSON output, so they must not change.
macro_rules! reason {
    ($template:literal $(, $name:ident $(= $value:expr)?)* $(,)?) => {{
        // `format_args!` rejects a value that the template does not name. `uses_only_names` rejects a name without a
        // value.
        const _: () = assert!($crate::reason::uses_only_names($template, &[$(stringify!($name)),*]));
        let _ = || format_args!($template $(, $name = "")*).to_string();
        $crate::reason::ReasonMessage::new(
            $template,
            vec![$((stringify!($name), $crate::reason::reason!(@value $name $(= $value)?))),*],
        )
    }};
    (@value $name:ident) => { $crate::reason::ToMessageValue::to_value(&$name) };
    (@value $name:ident = $value:expr) => { $crate::reason::ToMessageValue::to_value(&$value) };
}
pub(crate) use reason;

/// Whether every name in braces is one of `names`.
pub(crate) const fn uses_only_names(template: &str, names: &[&str]) -> bool {
    let template = template.as_bytes();
    let mut offset = 0;
    while offset < template.len() {
        if template[offset] == b'{' {
            let mut known = false;
            let mut index = 0;
            while index < names.len() {
                known = known || is_placeholder_at(template, offset + 1, names[index].as_bytes());
                index += 1;
            }
            if !known {
                return false;
            }
        }
        offset += 1;
    }
    true
}

/// Whether `name` and a closing brace start at offset `offset`.
const fn is_placeholder_at(template: &[u8], offset: usize, name: &[u8]) -> bool {
    let mut index = 0;
    while index < name.len() {
        if offset + index >= template.len() || template[offset + index] != name[index] {
            return false;
        }
        index += 1;
    }
    offset + index < template.len() && template[offset + index] == b'}'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_separate_until_the_message_is_rendered() {
        let node = "cp1";
        let age = Duration::from_secs(160);
        let cause = UnknownVerdictReason::NotConfigured(ProbeKind::EtcdStatus).on_node(&"cp2".to_owned());
        let reason =
            reason!("{node} booted {age} ago ({why}), {left} left", node, age, left = 3_usize, why = cause.clone());
        assert_eq!(
            reason.to_string(),
            "cp1 booted 2m40s ago (on cp2, defib.yaml is missing `etcd` or `talos`), 3 left"
        );
        let values: Vec<_> = reason.values().collect();
        assert_eq!(values[1], ("age", &MessageValue::Duration(age)));
        assert_eq!(values[3], ("why", &MessageValue::Unknown(cause)));
        let both = reason!("one view alone: {views}", views = vec![reason!("a"), reason!("b")]);
        assert_eq!(both.to_string(), "one view alone: a; b");
    }

    #[test]
    fn failure_on_defibs_side_names_the_node_after_the_subject() {
        let cause = UnknownStateCause::Unauthorized("status 401".to_owned());
        let reason = UnknownVerdictReason::DefibSideFailure { probe: ProbeKind::Apiserver, cause };
        assert_eq!(
            reason.on_node(&"cp3".to_owned()).to_string(),
            "defib cannot check the API server on cp3 because defib's credential was rejected (status 401)"
        );
    }

    #[test]
    fn probe_failure_is_a_clause_except_in_parentheses() {
        let failure = ProbeFailure::ConnectionRefused;
        let cause = UnknownVerdictReason::TargetFailed { probe: ProbeKind::Apiserver, failure };
        assert_eq!(reason!("not ready ({why})", why = cause).to_string(), "not ready (connection refused)");
        assert_eq!(
            ReasonMessage::from(cause.on_node(&"cp3".to_owned())).to_string(),
            "the probe for the API server on cp3 failed (connection refused)"
        );
    }

    #[test]
    fn decisions_read_the_variant_and_not_the_text() {
        let node = "cp1".to_owned();
        assert_eq!(
            UnknownVerdictReason::NotConfigured(ProbeKind::Vip).on_node(&node).unconfigured_probe(),
            Some(ProbeKind::Vip)
        );
        let unconfigured_for = |cause| {
            UnknownVerdictReason::DefibSideFailure { probe: ProbeKind::LeaderLeasesFromEtcd, cause }
                .unconfigured_probe()
        };
        assert_eq!(
            unconfigured_for(UnknownStateCause::UnsupportedStorageFormat(String::new())),
            Some(ProbeKind::LeaderLeasesFromEtcd)
        );
        assert_eq!(unconfigured_for(UnknownStateCause::LocalError(String::new())), None);
        assert_eq!(UnknownVerdictReason::from(reason!("it was not asked")).on_node(&node).unconfigured_probe(), None);
    }
}
