//! A block as data: which check did not pass, why, and when the block ends.
//!
//! Left out: the checks themselves (`check`), and which blocks were written to the journal (`holds`).

use std::fmt;

use crate::observation::ProbeKind;
use crate::reason::Reason;
use crate::time::{Human, Tick};

/// The results of all checks for one playbook on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Judgement {
    /// Each check that passed, with its figures.
    pub passed: Vec<(&'static str, Reason)>,
    /// Each check that did not pass.
    pub holds: Vec<Hold>,
}

impl Judgement {
    /// Each check that passed, in words.
    #[must_use]
    pub fn told(&self) -> Vec<(&'static str, String)> {
        self.passed.iter().map(|(check, reason)| (*check, reason.to_string())).collect()
    }
}

/// The guard that blocks until an operator allows the playbook.
pub const AUTHORITY: &str = "authority";

/// The guard that blocks while the limits have no room, or while the journal does not answer.
pub const BUDGET: &str = "budget";

/// Not a check: no open finding calls for the playbook.
pub const WHEN: &str = "when";

/// A block: a check that did not pass, its reason, and when the block ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The name of the check, or [`WHEN`].
    pub check: &'static str,
    /// Why, with figures.
    pub reason: Reason,
    /// When the block ends.
    pub lifts: Lift,
}

impl Hold {
    /// The block of a playbook that no open finding calls for.
    pub(crate) fn when(reason: Reason, lifts: Lift) -> Hold {
        Hold { check: WHEN, reason, lifts }
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.reason, self.check)
    }
}

/// When a block ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lift {
    /// At this time.
    At(Tick),
    /// When this finding closes.
    Clears(&'static str),
    /// When this probe answers.
    Fresh(ProbeKind),
    /// When an operator configures a source for this probe.
    Configured(ProbeKind),
    /// When the current run ends.
    RunEnds,
    /// When the journal can be written again.
    Journal,
    /// When an operator changes it.
    Person,
    /// When an operator leaves the mode `observe`.
    Mode,
    /// When an operator approves the proposed run.
    Approval,
    /// When an operator acknowledges it.
    Ack,
    /// Nothing that defib can name: the state of the node must change.
    Patient,
    /// Never: the playbook has nothing to do on this node.
    Elsewhere,
    /// When an operator allows the playbook.
    Armed,
}

impl Lift {
    /// When the block ends, in words, as of `now`.
    #[must_use]
    pub fn describe(&self, now: Tick) -> String {
        match self {
            Lift::At(tick) => format!("for another {}", Human(tick.since(now))),
            Lift::Clears(finding) => format!("until {finding} ends"),
            Lift::Fresh(_) => "until a new look clears it".to_owned(),
            Lift::Configured(kind) => match kind.configured_by() {
                Some(keys) => format!("until the configuration has {keys}"),
                None => "not possible in this version".to_owned(),
            },
            Lift::RunEnds => "until that run ends".to_owned(),
            Lift::Journal => "until the journal can be written".to_owned(),
            Lift::Person | Lift::Mode => "until an operator changes this".to_owned(),
            Lift::Approval => "until an operator approves it (defib approve)".to_owned(),
            Lift::Ack => "until an operator acknowledges it (defib ack)".to_owned(),
            Lift::Patient => "until that changes".to_owned(),
            Lift::Elsewhere => "nothing to do on this node".to_owned(),
            Lift::Armed => "until it is allowed".to_owned(),
        }
    }
}
