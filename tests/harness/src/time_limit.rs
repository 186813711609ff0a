//! Upper time bounds. They depend on the machine's load, so only `make nightly` checks them, one test at a time.

use std::time::Duration;

/// If this variable is `1`, time limits are checked.
const TIME_LIMITS_VARIABLE: &str = "CHECK_TIME_LIMITS";

/// Whether this run checks time limits. Such a run gives each test the whole machine.
pub fn are_timing_assertions_enabled() -> bool {
    std::env::var_os(TIME_LIMITS_VARIABLE).is_some_and(|value| value == "1")
}

/// Checks that something took at most `limit`, if this run checks time limits. The test must prove the behavior
/// without this check, too.
///
/// # Panics
/// If the limit is checked and exceeded.
#[track_caller]
pub fn assert_time_limit_if_enabled(took: Duration, limit: Duration) {
    assert!(!are_timing_assertions_enabled() || took <= limit, "this took {took:?}, and the limit is {limit:?}");
}
