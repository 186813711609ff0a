//! Reasons as data: why something is unknown, and why a check passes or blocks.
//!
//! An [`UnknownReason`] says why a condition is unknown, and decisions match on it. A [`Reason`] is a sentence whose
//! figures are stored apart from its words. Both become text only in their `Display`, when they are shown or written to
//! the journal. No decision reads that text, so a sentence can change without a change of behaviour.

use std::fmt;
use std::time::Duration;

use crate::observation::{Failure, NodeName, ProbeKind, Why};
use crate::time::Human;

/// Why something is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnknownReason {
    /// No source is configured for this probe.
    NotAsked(ProbeKind),
    /// The probe is configured and has not answered yet.
    NotSeen(ProbeKind),
    /// The newest answer is older than the probe's `max_age`.
    Stale {
        /// The probe.
        probe: ProbeKind,
        /// How old its newest answer is.
        age: Duration,
    },
    /// defib's own side failed: its credential was refused, or it could not send the request.
    OurSide {
        /// The probe.
        probe: ProbeKind,
        /// What failed.
        why: Why,
    },
    /// The target failed, so it reported nothing.
    Failed {
        /// The probe.
        probe: ProbeKind,
        /// How it failed.
        failure: Failure,
    },
    /// A rate needs two answers of this probe, and there is one.
    OneLook(ProbeKind),
    /// The condition was seen, but has not lasted long enough to count; with its evidence.
    Early(String),
    /// The probe was answered, but the answer lacks what is needed.
    Lacks(ProbeKind, Reason),
    /// It is unknown for this node.
    Of(NodeName, Box<UnknownReason>),
    /// The answers of all probes together do not decide it.
    Untold(Reason),
}

impl UnknownReason {
    /// Unknown for this node.
    #[must_use]
    pub fn of(self, node: &NodeName) -> UnknownReason {
        UnknownReason::Of(node.clone(), Box::new(self))
    }

    /// The probe that no source is configured for. Then it stays unknown until an operator configures one.
    #[must_use]
    pub fn not_asked(&self) -> Option<ProbeKind> {
        match self {
            UnknownReason::NotAsked(probe) | UnknownReason::OurSide { probe, why: Why::Unreadable(_) } => Some(*probe),
            UnknownReason::Of(_, why) => why.not_asked(),
            _ => None,
        }
    }
}

impl fmt::Display for UnknownReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UnknownReason::NotAsked(probe) => match probe.configured_by() {
                Some(key) => write!(f, "defib.yaml has no {key}"),
                None => write!(f, "defib does not check {}", probe.noun()),
            },
            UnknownReason::NotSeen(probe) => write!(f, "defib has not checked {} yet", probe.noun()),
            UnknownReason::Stale { probe, age } => {
                let limit = Human(probe.max_age());
                write!(f, "defib last checked {} {} ago (limit {limit})", probe.noun(), Human(*age))
            }
            UnknownReason::OurSide { probe, why } => write!(f, "{}: {why}", probe.noun()),
            UnknownReason::Failed { probe, failure } => write!(f, "{}: {failure}", probe.noun()),
            UnknownReason::OneLook(probe) => write!(f, "defib must check {} twice, and did so once", probe.noun()),
            UnknownReason::Early(evidence) => write!(f, "seen, but not for long enough yet: {evidence}"),
            UnknownReason::Lacks(probe, what) => write!(f, "{}: {what}", probe.noun()),
            UnknownReason::Of(node, why) => write!(f, "{node}: {why}"),
            UnknownReason::Untold(reason) => reason.fmt(f),
        }
    }
}

impl From<Reason> for UnknownReason {
    fn from(reason: Reason) -> UnknownReason {
        UnknownReason::Untold(reason)
    }
}

impl From<UnknownReason> for Reason {
    fn from(why: UnknownReason) -> Reason {
        reason!("{why}", why)
    }
}

/// A sentence and its figures, stored separately; made by [`reason!`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason {
    /// The sentence. It contains the name of each figure in braces.
    words: &'static str,
    figures: Vec<(&'static str, Figure)>,
}

/// A value in a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Figure {
    /// A name, or a text from another program.
    Text(String),
    /// A number of things.
    Count(u64),
    /// An age or a duration.
    Time(Duration),
    /// Why a part of the reason is unknown.
    Unknown(UnknownReason),
    /// Several reasons, and the separator between them.
    Reasons(&'static str, Vec<Reason>),
}

impl Reason {
    /// Only for [`reason!`], which proves that `words` names each figure.
    #[doc(hidden)]
    #[must_use]
    pub fn new(words: &'static str, figures: Vec<(&'static str, Figure)>) -> Reason {
        Reason { words, figures }
    }

    /// The figures by name, in the order in which they were given.
    pub fn figures(&self) -> impl Iterator<Item = (&'static str, &Figure)> {
        self.figures.iter().map(|(name, figure)| (*name, figure))
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut pieces = self.words.split('{');
        f.write_str(pieces.next().unwrap_or_default())?;
        for piece in pieces {
            let (name, rest) = piece.split_once('}').unwrap_or((piece, ""));
            if let Some((_, figure)) = self.figures.iter().find(|(known, _)| *known == name) {
                figure.fmt(f)?;
            }
            f.write_str(rest)?;
        }
        Ok(())
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Figure::Text(text) => f.write_str(text),
            Figure::Count(count) => count.fmt(f),
            Figure::Time(time) => Human(*time).fmt(f),
            Figure::Unknown(why) => why.fmt(f),
            Figure::Reasons(between, reasons) => {
                for (place, reason) in reasons.iter().enumerate() {
                    f.write_str(if place == 0 { "" } else { between })?;
                    reason.fmt(f)?;
                }
                Ok(())
            }
        }
    }
}

/// Types that can be values in a sentence.
pub trait ToFigure {
    /// This value as a figure.
    fn figure(&self) -> Figure;
}

impl ToFigure for Figure {
    fn figure(&self) -> Figure {
        self.clone()
    }
}

impl<T: ToFigure + ?Sized> ToFigure for &T {
    fn figure(&self) -> Figure {
        (**self).figure()
    }
}

impl ToFigure for String {
    fn figure(&self) -> Figure {
        Figure::Text(self.clone())
    }
}

impl ToFigure for str {
    fn figure(&self) -> Figure {
        Figure::Text(self.to_owned())
    }
}

impl ToFigure for u64 {
    fn figure(&self) -> Figure {
        Figure::Count(*self)
    }
}

impl ToFigure for usize {
    fn figure(&self) -> Figure {
        Figure::Count(*self as u64)
    }
}

impl ToFigure for Duration {
    fn figure(&self) -> Figure {
        Figure::Time(*self)
    }
}

impl ToFigure for UnknownReason {
    fn figure(&self) -> Figure {
        Figure::Unknown(self.clone())
    }
}

impl ToFigure for Reason {
    fn figure(&self) -> Figure {
        Figure::Reasons("; ", vec![self.clone()])
    }
}

impl ToFigure for Vec<Reason> {
    fn figure(&self) -> Figure {
        Figure::Reasons("; ", self.clone())
    }
}

/// Makes a [`Reason`] from a sentence and its figures, each given by name:
/// `reason!("{node} booted {age} ago", node, age = up)`.
/// It compiles only if the sentence and the figures have the same names.
macro_rules! reason {
    ($words:literal $(, $name:ident $(= $value:expr)?)* $(,)?) => {{
        // `format_args!` rejects a figure that the sentence does not name. `names_only` rejects a name without a
        // figure.
        const _: () = assert!($crate::reason::names_only($words, &[$(stringify!($name)),*]));
        let _ = || format_args!($words $(, $name = "")*).to_string();
        $crate::reason::Reason::new(
            $words,
            vec![$((stringify!($name), $crate::reason::reason!(@value $name $(= $value)?))),*],
        )
    }};
    (@value $name:ident) => { $crate::reason::ToFigure::figure(&$name) };
    (@value $name:ident = $value:expr) => { $crate::reason::ToFigure::figure(&$value) };
}
pub(crate) use reason;

/// Whether each name in braces is one of these.
pub(crate) const fn names_only(words: &str, names: &[&str]) -> bool {
    let (words, mut at) = (words.as_bytes(), 0);
    while at < words.len() {
        if words[at] == b'{' {
            let (mut known, mut index) = (false, 0);
            while index < names.len() {
                known = known || stands_at(words, at + 1, names[index].as_bytes());
                index += 1;
            }
            if !known {
                return false;
            }
        }
        at += 1;
    }
    true
}

/// Whether this name is at this place, with the closing brace after it.
const fn stands_at(words: &[u8], at: usize, name: &[u8]) -> bool {
    let mut index = 0;
    while index < name.len() {
        if at + index >= words.len() || words[at + index] != name[index] {
            return false;
        }
        index += 1;
    }
    at + index < words.len() && words[at + index] == b'}'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_stay_apart_until_the_sentence_is_read() {
        let (node, age) = ("cp1", Duration::from_secs(160));
        let why = UnknownReason::NotAsked(ProbeKind::EtcdStatus).of(&"cp2".to_owned());
        let reason =
            reason!("{node} booted {age} ago ({why}), {left} left", node, age, left = 3_usize, why = why.clone());
        assert_eq!(reason.to_string(), "cp1 booted 2m40s ago (cp2: defib.yaml has no `etcd` or `talos`), 3 left");
        let figures: Vec<_> = reason.figures().collect();
        assert_eq!(figures[1], ("age", &Figure::Time(age)));
        assert_eq!(figures[3], ("why", &Figure::Unknown(why)));
        let both = reason!("one view alone: {views}", views = vec![reason!("a"), reason!("b")]);
        assert_eq!(both.to_string(), "one view alone: a; b");
    }

    #[test]
    fn a_decision_reads_the_variant_and_not_the_words() {
        let node = "cp1".to_owned();
        assert_eq!(UnknownReason::NotAsked(ProbeKind::Vip).of(&node).not_asked(), Some(ProbeKind::Vip));
        let our_side = |why| UnknownReason::OurSide { probe: ProbeKind::EtcdLeaders, why }.not_asked();
        assert_eq!(our_side(Why::Unreadable(String::new())), Some(ProbeKind::EtcdLeaders));
        assert_eq!(our_side(Why::OwnSide(String::new())), None);
        assert_eq!(UnknownReason::from(reason!("it was not asked")).of(&node).not_asked(), None);
    }
}
