//! The one versioned shape of everything that programs read: `--output json`, the socket and the listener.
//!
//! It is made from `Status`, observations and journal rows, never the other way round. [`State`] is the state of a
//! cluster on every screen, [`Check`] adds what one look has, [`Answer`] is a daemon's answer to a command.

use defib_engine::blocker::{Blocker, UnblockCondition};
use defib_engine::finding::FindingKey;
use defib_engine::reason as engine;
use defib_engine::status::PlaybookDecision;
use defib_engine::time::MonotonicTime;
use defib_journal::body;
use serde::{Deserialize, Serialize};
use serde_json::Value;

mod answer;
mod audit;
mod blocked;
mod cell;
mod check;
mod command;
mod figures;
mod headline;
mod level;
mod missing;
mod postmortem;
mod reason;
mod restoration;
mod state;
mod watched;
mod workers;

pub use answer::{Answer, Offer, Said, offered};
pub use audit::{Advice, Written, ship_logs};
pub use blocked::{aside, blockers, distance, shown};
pub(crate) use cell::{Cell, blames};
pub use check::check;
pub use check::{Check, Probe};
pub use command::{CommandRequest, OTHERWISE, ROOT, socket};
pub use figures::Figures;
pub use headline::Headline;
pub(crate) use headline::{NOT_KNOWN, TO_FIND_OUT, is_early, is_symptom};
pub use headline::{OutagePeriod, RECOVER, Sure, headline, steps};
pub use level::Level;
pub use missing::Missing;
pub use missing::missing;
pub use postmortem::{Brief, Postmortem, Statement};
pub use reason::{NotKnown, Until};
pub(crate) use restoration::made as restoration;
pub use restoration::{Copy, Restoration, Typed};
pub use state::{Chain, Harm, Limit, Open, PauseEntry, Proposed, Record, Route, Run, Source, State, record};
pub use state::{Frame, state};
pub(crate) use watched::About;
pub use watched::Watched;
pub use workers::Workers;

/// The version of every shape here. Within a version, fields may be added, but never renamed or removed.
pub const VERSION: u32 = 1;

/// The notice for everybody who reads output about a model.
pub const MODEL: &str = "MODEL: a rehearsal on a simulated cluster. Nothing here is real";

/// A finding's name with its scope: a node, or `cluster`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Named {
    /// The finding.
    pub finding: String,
    /// The node, or `cluster`.
    pub scope: String,
}

impl From<&FindingKey> for Named {
    fn from(key: &FindingKey) -> Named {
        Named { finding: key.rule.to_owned(), scope: key.subject.to_string() }
    }
}

impl From<&body::FindingRef> for Named {
    fn from(named: &body::FindingRef) -> Named {
        Named { finding: named.finding.clone(), scope: named.scope.clone() }
    }
}

/// A condition whose state is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unknown {
    /// Its name and scope.
    #[serde(flatten)]
    pub key: Named,
    /// Its layer.
    pub layer: String,
    /// The class that it would have: `outage`, `degraded`, `risk` or `advice`.
    #[serde(default)]
    pub class: String,
    /// Why.
    pub why: String,
    /// The reason for programs: its `kind`, and the probe, node or age that belongs to it.
    #[serde(default)]
    pub reason: NotKnown,
}

impl Unknown {
    /// Something may be lost, not only at risk.
    pub(crate) fn hurts(&self) -> bool {
        hurts(&self.class)
    }
}

/// Whether a finding of this class is a loss, not only a risk.
fn hurts(class: &str) -> bool {
    Level::named(class) >= Some(Level::Degraded)
}

/// A playbook on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// Only an operator's permission is missing.
    pub would: bool,
    /// It is not expected to run here: it is not armed, changes nothing, or has nothing to do on this node.
    #[serde(default)]
    pub aside: bool,
    /// It was never tested on real components.
    #[serde(default)]
    pub unproven: bool,
    /// The checks that passed.
    pub passed: Vec<CheckText>,
    /// The checks that block it.
    pub holds: Vec<HoldText>,
}

/// A check that passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckText {
    /// The check.
    pub check: String,
    /// Why, with its figures.
    pub text: String,
    /// The figures for programs, by name. Figures whose name ends in `_ms` are milliseconds.
    #[serde(default)]
    pub figures: Value,
}

/// A block: a check that did not pass.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldText {
    /// The check.
    pub check: String,
    /// Why, with figures.
    pub text: String,
    /// The figures for programs, by name. Figures whose name ends in `_ms` are milliseconds.
    #[serde(default)]
    pub figures: Value,
    /// How long it blocks, such as `until etcd-quorum-lost ends`.
    pub lifts: String,
    /// What kind of event ends the block, for programs.
    pub lifted_by: LiftedBy,
    /// What ends the block, for programs: its `kind`, and the finding, probe or time that belongs to it.
    #[serde(default)]
    pub until: Until,
}

/// What kind of event ends a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LiftedBy {
    /// Time alone.
    Time,
    /// A change of the cluster, or of defib itself.
    Change,
    /// A person must do something.
    Person,
}

impl From<&UnblockCondition> for LiftedBy {
    fn from(lift: &UnblockCondition) -> LiftedBy {
        match lift {
            UnblockCondition::At(_) => LiftedBy::Time,
            UnblockCondition::FindingCloses(_)
            | UnblockCondition::FreshProbe(_)
            | UnblockCondition::RunEnds
            | UnblockCondition::JournalWritable
            | UnblockCondition::NodeStateChange
            | UnblockCondition::NotApplicable => LiftedBy::Change,
            UnblockCondition::OperatorChange
            | UnblockCondition::ModeChange
            | UnblockCondition::Approval
            | UnblockCondition::Ack
            | UnblockCondition::ProbeConfigured(_)
            | UnblockCondition::PlaybookAllowed => LiftedBy::Person,
        }
    }
}

fn unknown(unknown: &defib_engine::status::UnknownCondition) -> Unknown {
    Unknown {
        key: Named::from(&unknown.key),
        layer: unknown.layer.name().to_owned(),
        class: unknown.class.name().to_owned(),
        why: unknown.reason.to_string(),
        reason: (&unknown.reason).into(),
    }
}

fn plan(decision: &PlaybookDecision, now: MonotonicTime) -> Plan {
    let passed = decision.check_results.passed.iter();
    Plan {
        playbook: decision.playbook.clone(),
        node: decision.node.clone(),
        would: decision.would_run(),
        aside: false,
        unproven: !decision.proof.is_sufficient(),
        passed: passed.map(check_passed).collect(),
        holds: decision.check_results.blockers.iter().map(|one| hold(one, now)).collect(),
    }
}

fn check_passed((check, why): &(&'static str, engine::ReasonMessage)) -> CheckText {
    CheckText { check: (*check).to_owned(), text: why.to_string(), figures: reason::figures(why) }
}

fn hold(hold: &Blocker, now: MonotonicTime) -> HoldText {
    HoldText {
        check: hold.check.to_owned(),
        text: hold.reason.to_string(),
        figures: reason::figures(&hold.reason),
        lifts: hold.unblock_condition.describe(now),
        lifted_by: (&hold.unblock_condition).into(),
        until: Until::of(&hold.unblock_condition, now),
    }
}

/// Groups values by key. Keys keep the order in which they first appear.
pub(crate) fn grouped<K: PartialEq, V>(items: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in items {
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}
