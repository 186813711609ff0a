//! The result of looking up one probe of one target: whether it is configured, has a result, whether the result is
//! fresh, and what it shows.

use std::time::Duration;

use crate::observation::{
    Observation, ProbeAccessRoute, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, UnknownStateCause,
};
use crate::reason::{UnknownVerdictReason, reason};
use crate::time::MonotonicTime;

/// The state of one kind of probe of one target.
#[derive(Clone, Copy, Debug)]
pub enum ProbeLookup<'a> {
    /// No configured source provides it.
    NotConfigured,
    /// The probe is configured, but has no result yet.
    NoResultYet,
    /// The newest observation is too old.
    Stale(Duration),
    /// The newest observation, within its kind's `max_age`.
    Fresh(&'a Observation),
}

impl<'a> ProbeLookup<'a> {
    /// Returns the probe's data, if the target responded.
    pub fn probe_data(self) -> Option<&'a ProbeData> {
        match self {
            ProbeLookup::Fresh(Observation { outcome: ProbeOutcome::Succeeded(data), .. }) => Some(data),
            _ => None,
        }
    }

    /// Whether the target responded: with data, or by rejecting defib's credential, which proves that it is running.
    pub fn has_target_process_responded(self) -> bool {
        matches!(
            self,
            ProbeLookup::Fresh(Observation {
                outcome: ProbeOutcome::Succeeded(_) | ProbeOutcome::Unknown(UnknownStateCause::Unauthorized(_)),
                ..
            })
        )
    }

    /// Whether the port accepts connections while defib has no credential to query it.
    pub fn is_port_open_without_credential(self) -> bool {
        matches!(
            self,
            ProbeLookup::Fresh(Observation { outcome: ProbeOutcome::Unknown(UnknownStateCause::NoCredential), .. })
        )
    }

    /// Whether anything at the target responded, at least its kernel.
    pub fn has_machine_responded(self) -> bool {
        matches!(self, ProbeLookup::Fresh(observation) if observation.outcome.proves_machine_up())
    }

    /// Returns how long ago the request was sent. A machine that is short of resources responds late.
    pub(crate) fn request_age(self, now: MonotonicTime) -> Duration {
        match self {
            ProbeLookup::Fresh(observation) => now.duration_since(observation.sent_at),
            _ => Duration::ZERO,
        }
    }

    /// The failure, if the target failed.
    pub fn failure(self) -> Option<&'a ProbeFailure> {
        match self {
            ProbeLookup::Fresh(Observation { outcome: ProbeOutcome::Failed(failure), .. }) => Some(failure),
            _ => None,
        }
    }

    /// Whether the target refused the connection.
    pub(crate) fn is_connection_refused(self) -> bool {
        self.failure() == Some(&ProbeFailure::ConnectionRefused)
    }

    /// Whether the probe was proxied through the machine's Talos API. Talos waits for the proxied server, so a timeout
    /// does not mean that Talos itself hangs.
    pub fn is_via_talos(self) -> bool {
        matches!(self, ProbeLookup::Fresh(Observation { access_route: ProbeAccessRoute::TalosApi, .. }))
    }

    /// Returns why nothing is known about the target, or `None` if it responded or failed.
    pub fn reason_if_state_unknown(self, probe: ProbeKind) -> Option<UnknownVerdictReason> {
        match self {
            ProbeLookup::NotConfigured => Some(UnknownVerdictReason::NotConfigured(probe)),
            _ if self.is_port_open_without_credential() => Some(UnknownVerdictReason::NotConfigured(probe)),
            ProbeLookup::NoResultYet => Some(UnknownVerdictReason::NoResultYet(probe)),
            ProbeLookup::Stale(age) => Some(UnknownVerdictReason::Stale { probe, age }),
            ProbeLookup::Fresh(Observation { outcome: ProbeOutcome::Unknown(cause), .. }) => {
                Some(UnknownVerdictReason::DefibSideFailure { probe, cause: cause.clone() })
            }
            ProbeLookup::Fresh(_) => None,
        }
    }

    /// Returns why this probe has no data: nothing is known, or the target failed.
    pub fn missing_data_reason(self, probe: ProbeKind) -> UnknownVerdictReason {
        if let Some(reason) = self.reason_if_state_unknown(probe) {
            return reason;
        }
        match self.failure() {
            Some(failure) => UnknownVerdictReason::TargetFailed { probe, failure: failure.clone() },
            None => {
                UnknownVerdictReason::MissingData(probe, reason!("a probe returned an unexpected type of response"))
            }
        }
    }
}
