//! The state of one cluster, which every screen, page and message shows, and the daemon's latest records.

use std::collections::BTreeMap;

use defib_engine::ledger::LimitUsage;
use defib_engine::settings::OperatingMode;
use defib_engine::status::{ClusterStatus, Finding};
use defib_engine::time::{ClockReading, MonotonicTime};
pub use defib_journal::body::PauseEntry;
use defib_journal::{NewRecord, NoticeAck, RECORD_VERSION, RecordBody, body};
use serde::{Deserialize, Serialize};

use super::{
    About, Figures, Headline, Level, Named, Plan, Restoration, Unknown, VERSION, Watched, headline, restoration as made,
};

/// The state of one cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// [`VERSION`].
    pub version: u32,
    /// The id of the defib process. It changes when defib restarts. One look has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub process: String,
    /// The cluster.
    pub cluster: String,
    /// It is a model: nothing in it is real.
    #[serde(default)]
    pub model: bool,
    /// Its nodes, in the configuration's order.
    pub nodes: Vec<String>,
    /// The state of the cluster, and what defib does about it.
    #[serde(flatten)]
    pub headline: Headline,
    /// `healthy`, `outage` or `unknown`: an older scale for scripts, in which every loss is an outage. defib itself
    /// reads `state`.
    pub verdict: String,
    /// When the loop last ran, Unix milliseconds.
    pub as_of_ms: i64,
    /// How long ago that was.
    pub age_ms: u64,
    /// `observe`, `ask` or `act`.
    pub mode: String,
    /// The playbooks that may run in mode act.
    pub armed: Vec<String>,
    /// Why defib never starts anything here; none: it has a journal.
    pub without_journal: Option<String>,
    /// Why defib starts nothing here by itself, whatever the mode: a credential that cannot be read; null: there is
    /// none.
    #[serde(default)]
    pub only_observed: Option<String>,
    /// defib's own network is broken: its probes show nothing about the cluster.
    #[serde(default)]
    pub cut_off: bool,
    /// The root of the worst incident.
    pub root: Option<Named>,
    /// The open incidents, the oldest first.
    pub incidents: Vec<Chain>,
    /// The open findings, from the ground up.
    pub findings: Vec<Open>,
    /// The measured figures of each node; null is unknown.
    #[serde(default)]
    pub figures: BTreeMap<String, Figures>,
    /// The nodes that are no control planes; null: there are none, or defib may not see them.
    #[serde(default)]
    pub workers: Option<super::Workers>,
    /// Conditions whose state is unknown.
    pub unknown: Vec<Unknown>,
    /// What each playbook would do, or what blocks it; the nearest first.
    pub decisions: Vec<Plan>,
    /// Every window of every playbook's limits; empty without a journal, because then the past runs are unknown.
    #[serde(default)]
    pub limits: Vec<Limit>,
    /// The current run.
    pub run: Option<Run>,
    /// The run that waits for an operator's approval, in mode ask.
    #[serde(default)]
    pub proposal: Option<Proposed>,
    /// How an operator would restore etcd; null: quorum is not lost, or enough voters answer.
    #[serde(default)]
    pub restoration: Option<Restoration>,
    /// What got worse after an action and is not acknowledged yet. Until then defib starts nothing more here.
    #[serde(default)]
    pub harm: Option<Harm>,
    /// Who has said "I have seen it" about this outage; null: nobody.
    #[serde(default)]
    pub seen: Option<NoticeAck>,
    /// The pauses in force.
    pub pauses: Vec<PauseEntry>,
    /// The VIP; null: none is configured.
    #[serde(default)]
    pub vip: Option<String>,
    /// The node that answers at the VIP; none: no node answers, or it is unknown.
    #[serde(default)]
    pub vip_holder: Option<String>,
    /// The route to a working API server.
    pub route: Route,
    /// The journal can be written.
    pub journal_answers: bool,
    /// Where all this comes from.
    #[serde(skip)]
    pub source: Source,
}

/// Where a state comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Source {
    /// A running daemon.
    #[default]
    Daemon,
    /// One look, which cannot know since when something is wrong.
    Look,
    /// The journal, with what the daemon showed last. An older version did not write that.
    Journal(Option<Box<body::StateBody>>),
}

impl State {
    /// What the daemon showed last, if this state comes from its journal.
    pub(crate) fn recorded(&self) -> Option<&body::StateBody> {
        if let Source::Journal(shown) = &self.source { shown.as_deref() } else { None }
    }

    /// Whether the engine has said anything about the cluster.
    pub fn is_judged(&self) -> bool {
        self.headline.state != Level::Unknown || !self.findings.is_empty() || !self.unknown.is_empty()
    }

    /// No loss is known, but one cannot be excluded.
    pub fn is_blind(&self) -> bool {
        let is_unanswered = |unknown: &Unknown| unknown.hurts() && super::cell::not_asked(unknown).is_none();
        let unknown = self.headline.state == Level::Unknown || self.unknown.iter().any(is_unanswered);
        unknown && !self.findings.iter().any(Open::hurts)
    }

    /// Fills the key `verdict`.
    pub(crate) fn with_verdict(self) -> State {
        let known = if self.findings.iter().any(Open::hurts) { "outage" } else { "healthy" };
        State { verdict: if self.is_blind() { "unknown" } else { known }.to_owned(), ..self }
    }
}

/// What got worse after an action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Harm {
    /// The run of that action.
    pub run: String,
    /// Its playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// What was lost, in words with figures.
    pub text: String,
    /// The command with which an operator who has checked the cluster allows defib to act again.
    pub acknowledged_by: String,
}

/// One sliding window of a playbook's limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// The playbook.
    pub playbook: String,
    /// The node, or `cluster`.
    pub scope: String,
    /// Runs within the window.
    pub used: u32,
    /// The greatest number of runs.
    pub of: u32,
    /// The length of the window in seconds.
    pub window_s: u64,
    /// When a full window has room again, in milliseconds; none: it has room now, or it never allows a run.
    pub room_in_ms: Option<u64>,
    /// An operator must check the node first, whatever the window says.
    pub exhausted: bool,
}

/// An open incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chain {
    /// Its id.
    pub incident: String,
    /// The finding that no other finding explains.
    pub root: Named,
    /// How often it has returned, such as `again, the 12th time in 7m`; absent the first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub again: Option<String>,
    /// All its open findings.
    pub findings: Vec<Named>,
}

/// An open finding with the time at which it opened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Open {
    /// Its name and scope.
    #[serde(flatten)]
    pub key: Named,
    /// Its layer.
    pub layer: String,
    /// `outage`, `degraded`, `risk` or `advice`.
    #[serde(default)]
    pub class: String,
    /// Unix milliseconds.
    pub since_ms: i64,
    /// The evidence.
    pub text: String,
    /// What a person can do about it, a line each.
    #[serde(default)]
    pub next: Vec<String>,
    /// The findings that explain it.
    pub explained_by: Vec<Named>,
    /// It comes and goes, and is absent at the moment.
    #[serde(default)]
    pub passing: bool,
}

impl Open {
    /// Something is lost, not only at risk.
    pub(crate) fn hurts(&self) -> bool {
        super::hurts(&self.class)
    }
}

/// The current run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Its id.
    pub run: String,
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// What it does, in words that follow its name.
    pub phase: String,
    /// It changes something on the node itself, so nobody else should do so now.
    #[serde(default)]
    pub repairs: bool,
}

/// A run that starts when an operator approves it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposed {
    /// The run's id.
    pub run: String,
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// When the proposal expires; Unix milliseconds.
    pub until_ms: i64,
    /// The command that approves it.
    #[serde(default)]
    pub approved_by: String,
}

/// The route to a working API server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// Directly to a node, without the VIP.
    pub direct: bool,
    /// Since when it is direct; Unix milliseconds. None: it is not direct, or the journal has no time for it.
    #[serde(default)]
    pub direct_since_ms: Option<i64>,
    /// The nodes whose API servers are ready, best first.
    pub ready: Vec<String>,
    /// The address of the first of them, such as `https://192.0.2.1:6443`.
    #[serde(default)]
    pub server: Option<String>,
}

impl Route {
    /// The route as the engine judges it.
    pub(super) fn of(about: About<'_>, route: &defib_engine::route::ApiRoute) -> Route {
        let server = |node: &String| {
            let place = about.watched.nodes.iter().position(|name| name == node)?;
            about.watched.servers.get(place).map(|server| format!("https://{server}"))
        };
        Route {
            direct: route.direct,
            direct_since_ms: route.direct_since.map(|since| since.0),
            ready: route.ready.clone(),
            server: route.ready.first().and_then(server),
        }
    }

    /// The first API server that is ready, and how to use it.
    #[must_use]
    pub fn way(&self) -> Option<String> {
        let server = self.server.as_ref().map(|server| match server.contains('[') {
            true => format!(" (`kubectl -s '{server}'`)"),
            false => format!(" (`kubectl -s {server}`)"),
        });
        self.ready.first().map(|node| format!("{node}{}", server.unwrap_or_default()))
    }
}

/// A record for clients that follow the events: `kind` and `body` are those of the journal's row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// Its number among all changes since the daemon started. A client asks for the records after this number.
    pub revision: u64,
    /// Unix milliseconds.
    pub at_ms: i64,
    /// The cluster; empty for a record about defib itself.
    pub cluster: String,
    /// The body's version.
    pub version: u32,
    /// What it says.
    #[serde(flatten)]
    pub body: RecordBody,
}

/// Everything in a [`State`] that does not come from the engine: the configuration, and the age of the data.
#[derive(Clone, Debug, Default)]
pub struct Frame {
    /// The process that judged the cluster.
    pub process: String,
    /// The cluster as the configuration has it.
    pub watched: Watched,
    /// The cluster is a model.
    pub model: bool,
    /// The mode of the whole program.
    pub mode: OperatingMode,
    /// Why the daemon has no journal.
    pub without_journal: Option<String>,
    /// When the cluster was judged, Unix milliseconds.
    pub as_of_ms: i64,
    /// How long ago that was.
    pub age_ms: u64,
    /// The engine's time now.
    pub now: MonotonicTime,
}

impl Frame {
    /// The frame of a state at this time that no daemon shows.
    pub fn of(about: About<'_>, now: ClockReading) -> Frame {
        let (watched, mode) = (about.watched.clone(), about.mode);
        Frame { watched, mode, as_of_ms: now.wall.0, now: now.mono, ..Frame::default() }
    }
}

/// Older data is shown as unknown instead of healthy: the loop runs at least once a second.
const STALE_MS: u64 = 5_000;

/// What is known of a cluster. A cluster that was never judged is unknown.
#[must_use]
pub fn state(frame: Frame, status: Option<&ClusterStatus>) -> State {
    let judged = status.is_some();
    let about = frame.watched.about(frame.mode);
    let mut headline = headline(about, status);
    let unjudged = ClusterStatus::default();
    let status = status.unwrap_or(&unjudged);
    let stale = frame.age_ms > STALE_MS;
    if stale && judged && headline.state != Level::Outage {
        headline.state = Level::Unknown;
        headline.sentence = "defib's loop stands still: what follows is old.".to_owned();
        headline.affected = Some(super::NOT_KNOWN.to_owned());
    }
    let mut findings: Vec<_> = status.findings.iter().collect();
    findings.sort_by_key(|finding| (finding.layer, finding.key.clone()));
    let open = |finding: &Finding| Open {
        key: Named::from(&finding.key),
        layer: finding.layer.name().to_owned(),
        class: finding.class.name().to_owned(),
        since_ms: finding.since.0,
        text: finding.evidence(status.now).into_owned(),
        next: super::headline::steps_of(about, status, finding),
        explained_by: finding.explained_by.iter().map(Named::from).collect(),
        passing: status.flapping_absent.contains(&finding.key),
    };
    let findings = findings.into_iter().map(open).collect();
    let names = frame.watched.nodes.iter().map(String::as_str);
    let addresses = names.zip(frame.watched.addresses.iter().map(String::as_str)).collect();
    let restoration = status.restore_plan.as_ref().map(|plan| made(plan, &addresses, frame.watched.talos));
    let proposal = status.proposal.as_ref().map(|one| Proposed {
        run: one.run.clone(),
        playbook: one.playbook.clone(),
        node: one.node.clone(),
        until_ms: one.expires_at.0,
        approved_by: about.command(&format!("defib approve {}", one.run)),
    });
    let harm = status.harm.as_ref().map(|harm| Harm {
        run: harm.run.clone(),
        playbook: harm.playbook.clone(),
        node: harm.node.clone(),
        text: harm.loss.to_string(),
        acknowledged_by: harm.ack_command(&frame.watched.name),
    });
    let (route, vip) = (Route::of(about, &status.route), frame.watched.endpoint(status));
    State {
        version: VERSION,
        process: frame.process,
        headline,
        cluster: frame.watched.name,
        model: frame.model,
        nodes: frame.watched.nodes,
        verdict: String::new(),
        as_of_ms: frame.as_of_ms,
        age_ms: frame.age_ms,
        mode: frame.mode.to_string(),
        armed: frame.watched.armed,
        limits: if frame.without_journal.is_some() { Vec::new() } else { limits(status, frame.now) },
        without_journal: frame.without_journal,
        only_observed: status.unreadable_credentials.as_ref().map(ToString::to_string),
        cut_off: status.self_isolated,
        root: status.root_cause().map(Named::from),
        incidents: status
            .incidents
            .iter()
            .map(|incident| Chain {
                incident: incident.id.clone(),
                root: Named::from(&incident.root),
                again: incident.describe_recurrence(),
                findings: incident.findings.iter().map(Named::from).collect(),
            })
            .collect(),
        findings,
        figures: super::figures::of(status),
        workers: status.workers.as_ref().and_then(super::Workers::of),
        unknown: status.unknown.iter().map(super::unknown).collect(),
        decisions: super::blocked::plans(status, frame.now),
        run: status.run.as_ref().map(|run| Run {
            run: run.id.clone(),
            playbook: run.playbook.clone(),
            node: run.node.clone(),
            phase: super::headline::phase(run),
            repairs: run.modifies_node,
        }),
        proposal,
        restoration,
        harm,
        seen: None,
        pauses: status
            .pauses
            .iter()
            .map(|pause| PauseEntry {
                kind: pause.kind.name().to_owned(),
                blocks_from: pause.blocks_from.to_string(),
                requested_by: pause.by.clone(),
                reason: pause.reason.clone(),
                since_ms: pause.since.0,
                until_ms: pause.until.map(|until| until.0),
            })
            .collect(),
        vip,
        vip_holder: status.vip_holder.clone(),
        route,
        journal_answers: judged && status.journal_available,
        source: Source::Daemon,
    }
    .with_verdict()
}

fn limits(status: &ClusterStatus, now: MonotonicTime) -> Vec<Limit> {
    let limit = |one: &LimitUsage| Limit {
        playbook: one.playbook.clone(),
        scope: one.subject.to_string(),
        used: one.used,
        of: one.max_runs,
        window_s: one.window.as_secs(),
        room_in_ms: one.available_at.map(|at| u64::try_from(at.since(now).as_millis()).unwrap_or(u64::MAX)),
        exhausted: one.exhausted,
    };
    status.limits.iter().map(limit).collect()
}

/// Converts a record for the clients that follow.
#[must_use]
pub fn record(revision: u64, record: &NewRecord) -> Record {
    Record {
        revision,
        at_ms: record.at_ms,
        cluster: record.cluster.clone(),
        version: RECORD_VERSION,
        body: record.body.clone(),
    }
}
