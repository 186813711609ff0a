//! A starting API server responds with 403 to every client until it has loaded its RBAC roles. That means "not ready",
//! not that defib's credential is invalid. Pure: time is an argument.

use std::time::Duration;

use defib_engine::observation::{ApiserverStatus, ProbeData, ProbeKind, ProbeOutcome, UnknownStateCause, VipStatus};
use defib_engine::time::MonotonicTime;

use crate::client::kubernetes::HTTP_403_MESSAGE;

/// Loading the roles takes a second, or a few on a busy machine.
const RBAC_LOAD_GRACE: Duration = Duration::from_secs(10);

/// Tracks whether a 403 from one target can be explained by a recent start.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ApiServerStartupTracker {
    /// When the target last failed, unless it has responded since.
    failed_at: Option<MonotonicTime>,
    /// The target rejects defib persistently, so its next start does not explain a 403.
    rejects_credential: bool,
}

impl ApiServerStartupTracker {
    /// Converts a 403 that closely follows a failed probe to "not ready". Returns other outcomes unchanged.
    pub(super) fn treat_startup_403_as_not_ready(
        &mut self,
        kind: ProbeKind,
        outcome: ProbeOutcome,
        now: MonotonicTime,
    ) -> ProbeOutcome {
        if !matches!(kind, ProbeKind::Apiserver | ProbeKind::Vip) {
            return outcome;
        }
        match &outcome {
            ProbeOutcome::Failed(_) => self.failed_at = Some(now),
            ProbeOutcome::Succeeded(_) => *self = ApiServerStartupTracker::default(),
            ProbeOutcome::Unknown(UnknownStateCause::Unauthorized(message)) => {
                self.rejects_credential |= message != HTTP_403_MESSAGE
                    || self.failed_at.is_none_or(|failed_at| now.duration_since(failed_at) > RBAC_LOAD_GRACE);
                if !self.rejects_credential {
                    return ProbeOutcome::Succeeded(not_ready(kind));
                }
            }
            ProbeOutcome::Unknown(_) => {}
        }
        outcome
    }
}

fn not_ready(kind: ProbeKind) -> ProbeData {
    let failing_checks = vec!["still starting (RBAC roles not loaded yet)".to_owned()];
    match kind {
        ProbeKind::Vip => ProbeData::Vip(VipStatus::default()),
        _ => ProbeData::Apiserver(ApiserverStatus { is_live: true, failing_checks, ..ApiserverStatus::default() }),
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::ProbeFailure;

    use super::*;

    #[test]
    fn only_403_right_after_start_means_not_ready() {
        let refusal = |message: &str| ProbeOutcome::Unknown(UnknownStateCause::Unauthorized(message.to_owned()));
        let down = ProbeOutcome::Failed(ProbeFailure::ConnectionRefused);
        let forbidden = refusal(HTTP_403_MESSAGE);
        for kind in [ProbeKind::Apiserver, ProbeKind::Vip] {
            let last_outcome = |outcomes: &[(u64, &ProbeOutcome)]| {
                let mut tracker = ApiServerStartupTracker::default();
                outcomes
                    .iter()
                    .fold(None, |_, (at_s, outcome)| {
                        Some(tracker.treat_startup_403_as_not_ready(
                            kind,
                            (*outcome).clone(),
                            MonotonicTime(at_s * 1_000),
                        ))
                    })
                    .unwrap()
            };
            assert_eq!(
                last_outcome(&[(1, &down), (2, &forbidden), (11, &forbidden)]),
                ProbeOutcome::Succeeded(not_ready(kind))
            );
            assert_eq!(last_outcome(&[(1, &down), (12, &forbidden)]), forbidden);
            assert_eq!(last_outcome(&[(0, &forbidden), (1, &down), (2, &forbidden)]), forbidden);
            assert_eq!(last_outcome(&[(1, &down), (2, &refusal("status 401"))]), refusal("status 401"));
        }
    }
}
