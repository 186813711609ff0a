//! Exit codes. Nothing else decides them.
//!
//! | code | `check`, `status`, `explain` | `recover` | the others |
//! |---|---|---|---|
//! | 0 | healthy, or at risk | recovered, or nothing to do | done; `replay`: no action differs |
//! | 1 | an outage: no reads, no writes, or no progress | acted and not recovered | `replay`: an action differs |
//! | 2 | misuse, or a configuration that is wrong | the same, or no terminal to ask on | the same |
//! | 3 | `explain`: the journal is locked, no answer | the same, or blocked, or declined | the same, or refused |
//! | 4 | unknown: an outage cannot be excluded; `status`: no daemon answers | unknown | no daemon answers |
//! | 5 | degraded: a node no longer does its part, and people can use the cluster; with `--strict` also: at risk | | |
//!
//! `recover --dry-run` is also 0 if nothing blocks the plan. After `recover` has acted on a terminal or with
//! `--until-well`, the first column applies.
//!
//! Precedence: 2, 1, 3, 4, 5, 0. Output that cannot be written (a full disk) is 4; a closed pipe is not.

use std::process::ExitCode;

use crate::api::HealthLevel;

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exit {
    /// 0
    Well,
    /// 5
    Degraded,
    /// 4
    CannotTell,
    /// 3
    Held,
    /// 1
    Unhealthy,
    /// 2
    Misuse,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(match exit {
            Exit::Well => 0,
            Exit::Unhealthy => 1,
            Exit::Misuse => 2,
            Exit::Held => 3,
            Exit::CannotTell => 4,
            Exit::Degraded => 5,
        })
    }
}

impl Exit {
    /// The exit code for a cluster's level; `strict`: a cluster at risk is not healthy.
    pub(super) fn at(level: HealthLevel, strict: bool) -> Exit {
        match level {
            HealthLevel::Risk if strict => Exit::Degraded,
            HealthLevel::Healthy | HealthLevel::Risk => Exit::Well,
            HealthLevel::Degraded => Exit::Degraded,
            HealthLevel::Outage => Exit::Unhealthy,
            HealthLevel::Unknown => Exit::CannotTell,
        }
    }

    /// The exit code for all `watched` clusters. If `others` are missing, or none is watched, the result is never
    /// healthy. A known outage is more important than a missing cluster.
    pub(super) fn of(watched: impl Iterator<Item = HealthLevel>, others: bool, strict: bool) -> Exit {
        let watched = watched.map(|level| Exit::at(level, strict));
        watched.chain(others.then_some(Exit::CannotTell)).max().unwrap_or(Exit::CannotTell)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_not_watched_is_not_well_and_hides_no_outage() {
        let of = |levels: &[HealthLevel], others| Exit::of(levels.iter().copied(), others, false);
        assert_eq!(of(&[HealthLevel::Healthy], false), Exit::Well);
        assert_eq!(of(&[HealthLevel::Healthy], true), Exit::CannotTell);
        assert_eq!(of(&[HealthLevel::Healthy, HealthLevel::Outage], true), Exit::Unhealthy);
        assert_eq!(of(&[HealthLevel::Unknown, HealthLevel::Outage], false), Exit::Unhealthy);
        assert_eq!(of(&[HealthLevel::Risk, HealthLevel::Degraded], false), Exit::Degraded);
        assert_eq!(of(&[], false), Exit::CannotTell);
        assert_eq!(
            (Exit::at(HealthLevel::Risk, true), Exit::at(HealthLevel::Risk, false)),
            (Exit::Degraded, Exit::Well)
        );
    }
}
