//! The report of an incident, for programs and for people who were not there.

use serde::Serialize;

use super::{Level, Named};

/// The report of an incident, from the hour before it to the remaining work.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Postmortem {
    /// [`VERSION`](super::VERSION).
    pub version: u32,
    /// It happened to a model: nothing in it is real.
    pub model: bool,
    /// The cluster.
    pub cluster: String,
    /// The incident's id.
    pub incident: String,
    /// The worst state of the cluster during the incident.
    pub worst: Level,
    /// Unix milliseconds.
    pub began_ms: i64,
    /// Unix milliseconds; null: the incident was still open at the end of the journal.
    pub ended_ms: Option<i64>,
    /// The total time of outage.
    pub outage_ms: u64,
    /// The finding that no other finding explains; null: the journal no longer has it.
    pub root: Option<Named>,
    /// The incident in a few sentences.
    pub summary: Vec<Statement>,
    /// The same in parts, for the page.
    #[serde(skip)]
    pub brief: Brief,
    /// What people could not do, and for how long.
    pub impact: Vec<Statement>,
    /// The root with its evidence.
    pub cause: Vec<Statement>,
    /// The tree of causes: the finding that hurts most is first, and its causes are beneath it.
    pub chain: Vec<Statement>,
    /// What changed in the hour before.
    pub before: Vec<Statement>,
    /// What happened, the oldest first.
    pub timeline: Vec<Statement>,
    /// What the machines logged. These lines are not in the journal, so they name no rows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub logged: Vec<Statement>,
    /// What defib did, and whether it helped.
    pub done: Vec<Statement>,
    /// The playbooks that passed every safety check, and lacked only the mode or a permission; the earliest first.
    /// After the first repair, the later ones might not have been needed.
    pub would_have_run: Vec<Statement>,
    /// The playbooks that a safety check or a pause blocked.
    pub not_done: Vec<Statement>,
    /// What people still need to do.
    pub to_do: Vec<Statement>,
    /// What the journal does not contain, or no longer contains.
    pub gaps: Vec<Statement>,
}

/// What people ask first about an incident. The summary is made of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Brief {
    /// The outage, and how long it was.
    pub happened: Statement,
    /// Who was affected; none: the journal does not say.
    pub affected: Option<Statement>,
    /// The cause without its evidence.
    pub cause: Option<Statement>,
    /// The change to look at first.
    pub suspect: Option<Statement>,
    /// What defib did, and whether it is over.
    pub course: Vec<Statement>,
}

/// A sentence, and the rows that prove it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Statement {
    /// The time, Unix milliseconds; absent if the sentence is not about a single moment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_ms: Option<i64>,
    /// The level of indentation: the statement belongs to the last one before it with a smaller number.
    pub depth: usize,
    /// In words.
    pub text: String,
    /// The numbers of the journal's rows that prove it: at least one. Of many rows, only the first and the last.
    pub rows: Vec<i64>,
}
