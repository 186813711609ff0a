//! An API server that starts answers 403 to everybody until it has read its roles. That says nothing about defib's
//! credential: the server is not ready yet. This module is pure: time is an argument.

use std::time::Duration;

use defib_engine::observation::{ApiserverStatus, ProbeData, ProbeKind, ProbeOutcome, UnknownCause, VipStatus};
use defib_engine::time::MonotonicTime;

use crate::client::kubernetes::FORBIDDEN;

/// It takes a second, and some more on a busy machine.
const READS_ROLES_WITHIN: Duration = Duration::from_secs(10);

/// What the earlier answers of one target showed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Starting {
    /// When it last failed, unless it has answered since.
    away: Option<MonotonicTime>,
    /// It refused defib for good, so its next start explains nothing.
    refuses: bool,
}

impl Starting {
    /// What this answer means after the earlier ones.
    pub(super) fn read(&mut self, kind: ProbeKind, seen: ProbeOutcome, now: MonotonicTime) -> ProbeOutcome {
        match &seen {
            _ if !matches!(kind, ProbeKind::Apiserver | ProbeKind::Vip) => {}
            ProbeOutcome::Unhealthy(_) => self.away = Some(now),
            ProbeOutcome::Healthy(_) => *self = Starting::default(),
            ProbeOutcome::Unknown(UnknownCause::Unauthorized(said)) => {
                self.refuses |= said != FORBIDDEN || self.away.is_none_or(|away| now.since(away) > READS_ROLES_WITHIN);
                if !self.refuses {
                    return ProbeOutcome::Healthy(not_ready(kind));
                }
            }
            ProbeOutcome::Unknown(_) => {}
        }
        seen
    }
}

fn not_ready(kind: ProbeKind) -> ProbeData {
    let failing = vec!["it starts, and has not read its roles yet".to_owned()];
    match kind {
        ProbeKind::Vip => ProbeData::Vip(VipStatus::default()),
        _ => {
            ProbeData::Apiserver(ApiserverStatus { live: true, failing_checks: failing, ..ApiserverStatus::default() })
        }
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::ProbeFailure;

    use super::*;

    #[test]
    fn only_a_403_just_after_a_start_is_no_refusal() {
        let refusal = |said: &str| ProbeOutcome::Unknown(UnknownCause::Unauthorized(said.to_owned()));
        let (away, forbidden) = (ProbeOutcome::Unhealthy(ProbeFailure::Refused), refusal(FORBIDDEN));
        for kind in [ProbeKind::Apiserver, ProbeKind::Vip] {
            let last = |answers: &[(u64, &ProbeOutcome)]| {
                let mut starting = Starting::default();
                answers
                    .iter()
                    .fold(None, |_, (at_s, seen)| {
                        Some(starting.read(kind, (*seen).clone(), MonotonicTime(at_s * 1_000)))
                    })
                    .unwrap()
            };
            assert_eq!(last(&[(1, &away), (2, &forbidden), (11, &forbidden)]), ProbeOutcome::Healthy(not_ready(kind)));
            assert_eq!(last(&[(1, &away), (12, &forbidden)]), forbidden);
            assert_eq!(last(&[(0, &forbidden), (1, &away), (2, &forbidden)]), forbidden);
            assert_eq!(last(&[(1, &away), (2, &refusal("status 401"))]), refusal("status 401"));
        }
    }
}
