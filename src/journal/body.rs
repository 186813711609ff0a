//! The contents of a journal row: one type that is written, read, restored, printed and streamed.
//!
//! As JSON it is `{"kind": "finding", "body": {"finding": "vip-lost", …}}`; the journal keeps kind and body in
//! separate columns. Later versions may add keys to a kind, but never rename or remove one. So each key has a default
//! here, for rows of older versions. Keys of later versions stay in the row's own JSON
//! ([`RecordRow::json`](super::RecordRow)). Kinds of later versions are read as [`Body::Other`].

mod meaning;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::changed::Changed;
use super::heirs::Heirs;
use super::notice::{Delivered, Notice};

/// The contents of a row, by its kind.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", content = "body", rename_all = "kebab-case")]
pub enum Body {
    /// The program began.
    Start(Start),
    /// A configuration was loaded while the program runs, or refused.
    Reload(Reload),
    /// Clusters or nodes were renamed, added or removed.
    Heirs(Heirs),
    /// What an ending program waits for, or stops waiting for.
    Ending(Text),
    /// The program ended.
    Stop(Text),
    /// A person acknowledged that the journal lost data.
    Journal(Acknowledged),
    /// Each layer's level by its name: `well`, `unknown`, `risk`, `degraded` or `outage`.
    Layers(BTreeMap<String, String>),
    /// What `defib status` showed of a cluster from then on.
    State(Box<State>),
    /// A finding was raised or cleared.
    Finding(Finding),
    /// An incident opened, changed or closed.
    Incident(Incident),
    /// A check began to block a playbook, or stopped.
    Hold(Hold),
    /// A run was chosen. It starts after a while, unless somebody pauses it.
    Announced(Announced),
    /// A run was chosen, and its step is being reserved.
    Decision(Decision),
    /// A step ended.
    Outcome(Acted),
    /// A run ended.
    Run(Run),
    /// The cluster got worse after a step.
    Harm(Harm),
    /// A person gave a command that changes something.
    Command(Command),
    /// The way to the API servers changed.
    Route(Route),
    /// Somebody changed something in the cluster.
    Changed(Changed),
    /// A message to people.
    Notice(Notice),
    /// A receiver has a message.
    Delivered(Delivered),
    /// A kind that this program does not know, or a body that does not fit its kind, as it was written.
    #[serde(untagged)]
    Other {
        /// The kind.
        kind: String,
        /// The body.
        body: Value,
    },
}

/// A text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Text {
    /// The text.
    pub text: String,
}

/// The program's start: what it watches, what it may do, and what the process before left behind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Start {
    /// The process.
    pub pid: u32,
    /// The program's version.
    pub version: String,
    /// `observe`, `ask` or `act`.
    pub mode: String,
    /// The clusters in words, each with its nodes and its VIP.
    pub clusters: Vec<String>,
    /// The journal's folder.
    pub journal: Option<String>,
    /// Where the dashboard is served.
    pub listen: Option<String>,
    /// The playbooks that may run. `None`: an older program did not write them.
    pub armed: Option<BTreeSet<String>>,
    /// The playbooks that were never tested on real components.
    pub unproven: BTreeSet<String>,
    /// When the process before gave its last sign of life, Unix milliseconds.
    pub lived_until_ms: Option<i64>,
    /// The steps that the process before left under way.
    pub interrupted: Vec<String>,
    /// The runs whose end the process before did not write, as `cluster/run`.
    pub unended: Vec<String>,
    /// The rows of the journal that are damaged, in words.
    pub damaged: Option<String>,
    /// Why there is no journal. `None`: there is one.
    pub without_journal: Option<String>,
    /// The clusters are a model, played by `defib rehearse`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub model: bool,
    /// The story that is played.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub story: Option<String>,
    /// The seed of the rehearsal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
}

/// A configuration was loaded while the program runs, or refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reload {
    /// Who asked for it.
    pub by: String,
    /// The configuration's file.
    pub file: String,
    /// The changes, or the problems, each on its own line.
    pub changes: Vec<String>,
    /// It was refused, and nothing has changed.
    pub refused: bool,
    /// The mode from then on: `observe`, `ask` or `act`.
    pub mode: String,
    /// The names of the clusters that are watched from then on.
    pub watched: Vec<String>,
}

/// A person acknowledged a lost journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Acknowledged {
    /// Who.
    pub by: String,
    /// What was lost, in words.
    pub text: String,
}

/// A finding by its name and its scope: a node, or `cluster`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Named {
    /// The finding.
    pub finding: String,
    /// The node, or `cluster`.
    pub scope: String,
}

/// What `defib status` showed of a cluster, with the figures of that moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// `well`, `unknown`, `risk`, `degraded` or `outage`.
    pub state: String,
    /// What that meant for people.
    pub sentence: String,
    /// Since when, Unix milliseconds.
    pub since_ms: Option<i64>,
    /// The worst incident.
    pub incident: Option<String>,
    /// Its root.
    pub root: Option<Named>,
    /// The root in a sentence, with its figures.
    pub cause: Option<String>,
    /// What changed in the hour before.
    pub changed: Option<String>,
    /// How sure defib was of it: `certain`, `likely` or `unsure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sure: Option<String>,
    /// The workers on one line, if one was lost then or shortly before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workers: Option<String>,
    /// Who was affected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affected: Option<String>,
    /// The findings between the root and the outage.
    pub effects: Vec<Named>,
    /// What else had to be repaired.
    pub also: Vec<String>,
    /// What a person could do.
    pub next: Vec<String>,
    /// The findings that come and go, and were absent.
    pub passing: Vec<Named>,
    /// The grid, by layer and scope: each cell's level and word.
    pub cells: BTreeMap<String, BTreeMap<String, (String, String)>>,
    /// The losses that could not be excluded, a text for each reason.
    pub unchecked: Vec<String>,
    /// The node that answered at the VIP.
    pub vip_holder: Option<String>,
    /// The nodes whose API servers were ready, the best first.
    pub ready: Vec<String>,
    /// The playbooks that were ready or blocked, a line for each reason.
    pub playbooks: Vec<String>,
    /// The pauses by a file or a window. A command's pause has its own row.
    pub pauses: Vec<Pause>,
}

/// A pause in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// The kind of pause: `command`, `file` or `window`.
    pub kind: String,
    /// The lowest class of playbook that it blocks: `harmless`, `service` or `disruptive`.
    pub holds: String,
    /// Who asked for it.
    pub by: String,
    /// Why.
    pub reason: String,
    /// Unix milliseconds.
    pub since_ms: i64,
    /// Unix milliseconds; none: the pause is a file, and lasts until the file is removed.
    pub until_ms: Option<i64>,
}

/// Whether a condition began or ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    /// It began.
    Raised,
    /// It ended.
    Cleared,
    /// A word that this program does not know.
    #[serde(untagged)]
    Other(String),
}

/// A finding was raised or cleared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Finding {
    /// Its name.
    pub finding: String,
    /// The node, or `cluster`.
    pub scope: String,
    /// Whether it was raised or cleared.
    pub change: Change,
    /// It was opened because it comes and goes. It never lasted long enough to open otherwise.
    pub passes: bool,
    /// The evidence.
    pub text: String,
    /// The number of the node's virtual machine at that time, if a hypervisor was asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vm: Option<u64>,
    /// The virtual machine that used the most CPU time of the host then, if a hypervisor was asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub neighbour: Option<u64>,
    /// What the other placeholders in its steps for people stood for then, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<String, String>,
}

/// The state of an incident from then on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Incident {
    /// Its id, such as `I-7`.
    pub incident: String,
    /// Its state as a word: see [`Incident::is`].
    pub state: String,
    /// The finding at its root; `None` once it is closed.
    pub root: Option<String>,
    /// That finding's scope.
    pub root_scope: Option<String>,
    /// Its open findings.
    pub findings: Vec<Named>,
    /// What changed, in words.
    pub text: String,
}

/// A check began to block a playbook on a node, or stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hold {
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// The check.
    pub check: String,
    /// Whether the block began or ended.
    pub change: Change,
    /// The reason, with figures.
    pub text: String,
    /// Until when, in words.
    pub lifts: String,
    /// The playbook has nothing to do on this node, so it is not blocked there.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub elsewhere: bool,
    /// The mode `act` and a permission in the configuration would lift it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_permission: bool,
}

/// A run that starts after a while.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Announced {
    /// Its id, such as `R-3`.
    pub run: String,
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// When it starts, in words.
    pub text: String,
}

/// A run that begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Decision {
    /// Its id.
    pub run: String,
    /// The incident that it answers.
    pub incident: Option<String>,
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// Who asked for it. `None`: defib started it by itself.
    pub by: Option<String>,
    /// The playbook was never tested on real components.
    pub unproven: bool,
    /// Every check, with its figures.
    pub passed: Vec<Passed>,
}

/// A check that passed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Passed {
    /// The check.
    pub check: String,
    /// Its figures.
    pub text: String,
}

/// How a step ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Acted {
    /// The run's id.
    pub run: String,
    /// The step's id.
    pub step: String,
    /// The action, and its node.
    pub action: String,
    /// The outcome as a word: see [`Acted::outcome`].
    pub outcome: String,
    /// The answer, or the error.
    pub text: String,
}

/// How a run ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Run {
    /// Its id.
    pub run: String,
    /// The result as a word: see [`Run::end`].
    pub state: String,
    /// The result in words, with figures.
    pub text: String,
    /// What is still wrong after the run. `None`: nothing follows from it.
    pub left: Option<Left>,
}

/// The findings that are still open on a node after a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Left {
    /// Its playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// The findings that are still open.
    pub findings: Vec<Named>,
}

/// What got worse after a step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Harm {
    /// The step's run.
    pub run: String,
    /// Its playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// `voters` or `service`.
    pub lost: String,
    /// The number of working voters before.
    pub before: Option<usize>,
    /// The number of working voters after.
    pub left: Option<usize>,
    /// What was lost, in words with figures.
    pub text: String,
    /// The command for an operator who has looked at the harm.
    pub acknowledged_by: String,
}

/// A command of a person. Each kind of command has only some of the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Command {
    /// Who gave it.
    pub by: String,
    /// The kind of command.
    pub command: Order,
    /// The reason (pause).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Until when, Unix milliseconds (pause).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<i64>,
    /// It was for all clusters (pause). `None`: an older program did not write that, so it may have been.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub all: Option<bool>,
    /// The run that it started (recover).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// The playbook (ack, recover).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub playbook: Option<String>,
    /// The node (ack, recover).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The playbook's `for` was skipped (recover).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waive_for: Option<bool>,
    /// The time windows of the limits were skipped (recover).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pass_limits: Option<bool>,
    /// The id of the machine's boot at that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub boot: Option<String>,
    /// The time since that boot, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub boot_ms: Option<u64>,
}

/// The kinds of command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Order {
    /// defib starts nothing by itself for a while.
    Pause,
    /// The pause has ended.
    Resume,
    /// A person has looked at what a playbook left on a node.
    Ack,
    /// A run was started.
    Recover,
    /// A word that this program does not know.
    #[serde(untagged)]
    Other(String),
}

/// The route to the API servers from then on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Route {
    /// The VIP is dead: clients go directly to an API server.
    pub direct: bool,
    /// Since when the route is direct, Unix milliseconds.
    pub direct_since_ms: Option<i64>,
    /// The nodes whose API servers are ready, the best first.
    pub ready: Vec<String>,
    /// What changed, in words.
    pub text: String,
}

/// A body as it is stored in the journal's columns.
#[derive(Deserialize)]
struct Columns {
    kind: String,
    body: Value,
}

impl Body {
    /// The contents of a row of this kind. A key that does not fit is ignored, and the others count: a pause with an
    /// unreadable end is still a pause. If nothing fits, or this program does not know the kind, the result is
    /// [`Body::Other`].
    #[must_use]
    pub fn read(kind: &str, body: &Value) -> Body {
        let read = |keys: &Map<String, Value>| match serde_json::from_value(json!({"kind": kind, "body": keys})) {
            Ok(Body::Other { .. }) | Err(_) => None,
            Ok(known) => Some(known),
        };
        let partly = |keys: &Map<String, Value>| {
            let alone = |key: &str, value: &Value| Map::from_iter([(key.to_owned(), value.clone())]);
            let fit = keys.iter().filter(|(key, value)| read(&alone(key, value)).is_some());
            let fit: Map<_, _> = fit.map(|(key, value)| (key.clone(), value.clone())).collect();
            if fit.is_empty() { None } else { read(&fit) }
        };
        let known = body.as_object().and_then(|keys| read(keys).or_else(|| partly(keys)));
        known.unwrap_or_else(|| Body::Other { kind: kind.to_owned(), body: body.clone() })
    }

    /// The run that the row is about.
    #[must_use]
    pub fn run(&self) -> Option<&str> {
        match self {
            Body::Announced(one) => Some(&one.run),
            Body::Decision(one) => Some(&one.run),
            Body::Outcome(one) => Some(&one.run),
            Body::Run(one) => Some(&one.run),
            Body::Harm(one) => Some(&one.run),
            Body::Command(one) => one.run.as_deref(),
            _ => None,
        }
    }

    /// The kind, and the body as JSON.
    ///
    /// # Errors
    /// None for rows of this program: every key is a string, and every value is valid JSON.
    pub fn columns(&self) -> serde_json::Result<(String, Value)> {
        let Columns { kind, body } = serde_json::from_value(serde_json::to_value(self)?)?;
        Ok((kind, body))
    }
}

impl Default for Change {
    /// The key is missing, or cannot be read.
    fn default() -> Change {
        Change::Other(String::new())
    }
}

impl Default for Order {
    /// The key is missing, or cannot be read.
    fn default() -> Order {
        Order::Other(String::new())
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Change::Raised => "raised",
            Change::Cleared => "cleared",
            Change::Other(word) => word,
        })
    }
}
