//! Remembers which programs keep logging denied requests, and since when the API servers count such requests.

use std::time::Duration;

use crate::observation::{ComponentReport, ErrorClass, LogMessage, LogSummary, NodeName, NodeProgram};
use crate::state::node_map::NodeMap;
use crate::time::{MonotonicTime, SignedMonotonicTime};

/// A starting API server denies everything for a few seconds.
const MIN_DURATION: Duration = Duration::from_secs(20);
/// A client retries a denied list or write within this time.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// Fewer denials in one sample are a person's.
const MIN_DENIED_REQUESTS: u64 = 3;
/// Denials after a pause of this length are new.
const MIN_PAUSE: Duration = Duration::from_secs(600);

/// An authorization error that a program was still repeating when its log was read.
#[derive(Clone, Debug)]
pub(crate) struct RepeatedDenial {
    pub(crate) program: NodeProgram,
    pub(crate) text: String,
    pub(crate) last_logged_at: SignedMonotonicTime,
    /// How old the last line was when the log was read.
    pub(crate) pause: Duration,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Denials {
    logged: NodeMap<Vec<RepeatedDenial>>,
    /// The first and the last sample of the API servers' counters with denials.
    counted: Option<(MonotonicTime, MonotonicTime)>,
}

impl Denials {
    pub(crate) fn record_report(&mut self, node: &NodeName, report: &ComponentReport, read_at: MonotonicTime) {
        let is_repeated = |message: &&LogMessage| {
            matches!(message.class, ErrorClass::Authorization | ErrorClass::RejectedToken)
                && message.last_occurrence_age <= MAX_RETRY_DELAY
                && message.first_occurrence_age >= message.last_occurrence_age + MIN_DURATION
        };
        let newest = |log: &LogSummary| {
            let message = log.messages.iter().filter(is_repeated).min_by_key(|message| message.last_occurrence_age)?;
            Some(RepeatedDenial {
                program: log.program,
                text: message.text.clone(),
                last_logged_at: SignedMonotonicTime::from(read_at).earlier_by(message.last_occurrence_age),
                pause: message.last_occurrence_age,
            })
        };
        self.logged.insert(node.clone(), report.logs.iter().filter_map(newest).collect());
    }

    pub(crate) fn record_count(&mut self, denied_requests: u64, at: MonotonicTime) {
        if denied_requests >= MIN_DENIED_REQUESTS {
            let ongoing = self.counted.filter(|(_, last_at)| at < *last_at + MIN_PAUSE);
            self.counted = Some((ongoing.map_or(at, |(first_at, _)| first_at), at));
        }
    }

    pub(crate) fn logged_by(&self, node: &NodeName, program: NodeProgram) -> Option<&RepeatedDenial> {
        self.logged.get(node)?.iter().find(|denial| denial.program == program)
    }

    /// Returns since when the API servers have been denying requests, unless they have denied none after `time`.
    pub(crate) fn onset_if_counted_after(&self, time: MonotonicTime) -> Option<MonotonicTime> {
        self.counted.filter(|(_, last_at)| *last_at > time).map(|(first_at, _)| first_at)
    }
}
