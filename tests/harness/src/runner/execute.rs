//! Runs one test in its own process, or one suite that schedules its own tests.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

use defib_harness::{TEST_RESULTS_FILE_ENV_VAR, TestOutcome, TestResult};

use crate::suite::TestSuite;

/// A test that runs longer is killed and fails.
const TEST_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Most tests end within milliseconds. A longer one is polled less often.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Only the end of a test's output is kept.
const MAX_OUTPUT_BYTES: u64 = 1024 * 1024;

/// Runs one test. A test that cannot be started has failed.
pub(crate) fn run_test(suite: &TestSuite, name: &str) -> TestResult {
    let started = Instant::now();
    let outcome = try_test(suite, name).unwrap_or_else(|error| TestOutcome::Failed(format!("cannot run it: {error}")));
    TestResult { name: name.to_owned(), outcome, duration: started.elapsed() }
}

fn try_test(suite: &TestSuite, name: &str) -> io::Result<TestOutcome> {
    // A pipe would stay open for as long as any process that the test has left behind.
    let mut log = tempfile::tempfile()?;
    let mut command = suite.command();
    command.args(["--exact", name, "--nocapture"]).stdout(log.try_clone()?).stderr(log.try_clone()?);
    let status = wait_or_kill(command.spawn()?)?;
    let output = read_tail(&mut log)?;
    Ok(match status {
        None => TestOutcome::Failed(format!("{output}\nkilled after {} s", TEST_TIMEOUT.as_secs())),
        Some(status) if !status.success() => TestOutcome::Failed(format!("{output}\n{status}")),
        Some(_) => TestOutcome::from_success_output(&output),
    })
}

/// Returns `None` if the process was killed at the timeout.
fn wait_or_kill(mut child: Child) -> io::Result<Option<ExitStatus>> {
    let started = Instant::now();
    while started.elapsed() < TEST_TIMEOUT {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        std::thread::sleep((started.elapsed() / 10).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL));
    }
    child.kill()?;
    child.wait()?;
    Ok(None)
}

fn read_tail(log: &mut File) -> io::Result<String> {
    let length = log.metadata()?.len();
    log.seek(SeekFrom::Start(length.saturating_sub(MAX_OUTPUT_BYTES)))?;
    let mut bytes = Vec::new();
    log.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Runs these tests of a suite in one process, which prints to the terminal itself. A test without a result has failed.
/// If the process fails although no test did, that is one more failure.
pub(crate) fn run_self_scheduled_suite(suite: &TestSuite, names: &[String]) -> io::Result<Vec<TestResult>> {
    let file = tempfile::NamedTempFile::new()?;
    let mut command = suite.command();
    command.args(["--exact", "--quiet"]).env(TEST_RESULTS_FILE_ENV_VAR, file.path());
    // libtest-mimic takes only one filter, but many names to skip.
    for unselected in suite.list_tests().map_err(io::Error::other)?.iter().filter(|name| !names.contains(name)) {
        command.args(["--skip", unselected]);
    }
    let status = command.status()?;
    let lines = std::fs::read_to_string(file.path())?;
    let mut results = lines.lines().map(serde_json::from_str).collect::<Result<Vec<TestResult>, _>>()?;
    let failure = |name: &str| TestResult {
        name: name.to_owned(),
        outcome: TestOutcome::Failed(format!("the suite ended with {status}")),
        duration: Duration::ZERO,
    };
    for name in names {
        if results.iter().all(|result| result.name != *name) {
            results.push(failure(name));
        }
    }
    if !status.success() && !results.iter().any(|result| matches!(result.outcome, TestOutcome::Failed(_))) {
        results.push(failure("(outside its tests)"));
    }
    Ok(results)
}
