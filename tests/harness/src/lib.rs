//! What the tests of all crates share: exit codes, reserved ports, skipping, time limits, and the format of a result.
//!
//! The binary `defib-test` in this package runs the tests for `make test` and `make test-lab`.

pub mod exit_codes;
mod ports;
mod result;
mod skip;
mod time_limit;

pub use ports::{reserve_port, reserve_unused_address};
pub use result::{TEST_RESULTS_FILE_ENV_VAR, TestOutcome, TestResult};
pub use skip::{find_python_or_skip, has_any_program_or_skip, has_program_or_skip, has_root_or_skip, is_ci};
pub use time_limit::{are_timing_assertions_enabled, assert_time_limit_if_enabled};
