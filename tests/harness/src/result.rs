//! The result of one test, as it is printed and as a suite reports it to the runner.

use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::skip::SKIPPED_LINE_PREFIX;

/// Names the file to which a suite that schedules its own tests appends their results, as JSON lines.
pub const TEST_RESULTS_FILE_ENV_VAR: &str = "DEFIB_TEST_RESULTS";

/// How a test ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TestOutcome {
    Passed,
    /// The test failed, with this output.
    Failed(String),
    /// The test did not run, for this reason.
    Skipped(String),
}

impl TestOutcome {
    /// The outcome of a test whose process succeeded: skipped if its output says so, else passed.
    pub fn from_success_output(output: &str) -> TestOutcome {
        let reason = output.lines().find_map(|line| line.strip_prefix(SKIPPED_LINE_PREFIX));
        reason.map_or(TestOutcome::Passed, |reason| TestOutcome::Skipped(reason.to_owned()))
    }
}

/// One test that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestResult {
    /// The name of the test within its suite.
    pub name: String,
    pub outcome: TestOutcome,
    /// The wall-clock time that the test took.
    pub duration: Duration,
}

impl TestResult {
    /// Appends the result to the file in [`TEST_RESULTS_FILE_ENV_VAR`]. Does nothing if the variable is not set.
    pub fn append_to_results_file(&self) -> io::Result<()> {
        let Some(path) = std::env::var_os(TEST_RESULTS_FILE_ENV_VAR) else { return Ok(()) };
        let line = serde_json::to_string(self)? + "\n";
        File::options().append(true).open(path)?.write_all(line.as_bytes())
    }
}

/// One line. The output of a failed test follows it.
impl fmt::Display for TestResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        let seconds = self.duration.as_secs_f64();
        match &self.outcome {
            TestOutcome::Passed => write!(f, "passed  {seconds:>6.1} s  {name}"),
            TestOutcome::Skipped(reason) => write!(f, "skipped {seconds:>6.1} s  {name}: {reason}"),
            TestOutcome::Failed(output) => write!(f, "FAILED  {seconds:>6.1} s  {name}\n{}\n", output.trim_end()),
        }
    }
}
