//! The result of one look at a cluster: its state, and what only a look has.

use defib_engine::observation::{Observation, ProbeOutcome};
use defib_engine::status::ClusterStatus;
use serde::Serialize;

use super::{About, Advice, Frame, Missing, Source, State, audit, headline, state};

/// The result of one look at one cluster, for `check` and `audit`.
#[derive(Clone, Debug, Serialize)]
pub struct Check {
    /// The state, as `status` has it.
    #[serde(flatten)]
    pub state: State,
    /// Unix milliseconds.
    pub at_ms: i64,
    /// How long the look took.
    pub took_ms: u64,
    /// Every probe.
    pub probes: Vec<Probe>,
    /// What to improve on a quiet day.
    pub advice: Vec<Advice>,
    /// The credentials that are not configured.
    pub missing: Vec<Missing>,
    /// The configuration has other clusters: commands must name this one.
    #[serde(skip)]
    pub beside: bool,
}

/// One probe.
#[derive(Clone, Debug, Serialize)]
pub struct Probe {
    /// The target of the probe.
    pub target: String,
    /// The kind of the probe.
    pub kind: &'static str,
    /// `healthy`, `unknown`, or the failure's name.
    pub outcome: String,
    /// The failure in words; empty for a healthy answer.
    pub text: String,
    /// How long it took.
    pub took_ms: u64,
}

/// Makes the result of one look. The engine's clock began with the look.
#[must_use]
pub fn check(about: About<'_>, status: &ClusterStatus, probes: &[&Observation], missing: Vec<Missing>) -> Check {
    let frame = Frame { without_journal: Some("one look reads no journal".to_owned()), ..Frame::of(about, status.now) };
    let mut state = State { source: Source::Look, journal_answers: false, ..state(frame, Some(status)) };
    // A look ends with its own next command.
    state.headline.next.retain(|step| !step.starts_with(super::RECOVER));
    state.headline.doing = headline::looked(about, status);
    Check {
        state,
        at_ms: status.now.wall.0,
        took_ms: status.now.mono.0,
        probes: probes.iter().map(|observation| probe(observation)).collect(),
        advice: audit::audit(about, status),
        missing,
        beside: about.watched.beside,
    }
}

fn probe(observation: &Observation) -> Probe {
    let (outcome, text) = match &observation.outcome {
        ProbeOutcome::Healthy(_) => ("healthy".to_owned(), String::new()),
        ProbeOutcome::Unhealthy(failure) => (failure.name().to_owned(), failure.to_string()),
        ProbeOutcome::Unknown(why) => ("unknown".to_owned(), why.to_string()),
    };
    Probe {
        target: observation.target.to_string(),
        kind: observation.kind.name(),
        outcome,
        text,
        took_ms: u64::try_from(observation.finished_at.since(observation.sent_at).as_millis()).unwrap_or(u64::MAX),
    }
}
