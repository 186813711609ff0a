//! What the tests of all crates share: reserved ports, skipping with a reason, time limits, and the format of a result.
//!
//! The binary `defib-test` in this package runs the tests for `make test` and `make test-lab`.

mod ports;
mod result;
mod skip;
mod time_limit;

pub use ports::{reserve_address, reserve_port};
pub use result::{RESULTS_VARIABLE, TestOutcome, TestResult};
pub use skip::{has_any_program, has_program, has_root, is_ci, python_with};
pub use time_limit::{checks_time_limits, nightly_time_limit};
