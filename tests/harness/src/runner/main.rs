//! `defib-test local|lab MESSAGES [FILTER]` runs the tests that Cargo has built, and prints how long they took.
//!
//! MESSAGES is a file with the output of `cargo test --no-run --message-format=json`. FILTER selects the tests whose
//! `SUITE NAME` contains it. Each test runs once, in its own process, and a failure is printed at once. Tests that use
//! all cores never run beside tests that wait for a clock.
//!
//! `defib-test targets local|lab FILTER` reads the output of `cargo metadata --no-deps` from stdin, and prints the
//! arguments with which `cargo test` builds only the suites that FILTER needs.
//!
//! cargo-nextest works similarly. But it takes longer to build than these tests take, and a test cannot tell it at run
//! time that it is skipped.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "this program reports to a terminal")]

mod execute;
mod suite;
mod summary;
mod targets;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};

use defib_harness::{TestOutcome, TestResult, are_timing_assertions_enabled};
use suite::{SuiteScheduling, SuiteTier, TestSuite};
use summary::TestSummary;

/// Most tests wait for a process or a timer, so more than one runs on each core.
const JOBS_PER_CORE: usize = 3;
/// A second test uses the cores that the first leaves idle during its sequential parts.
const CPU_BOUND_JOBS: usize = 2;
/// A test that passes is printed only if it takes this long.
const SLOW_TEST_THRESHOLD: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum RunnerError {
    #[error("usage: defib-test local|lab MESSAGES [FILTER], or defib-test targets local|lab FILTER")]
    Usage,
    #[error("stdin is not the output of `cargo metadata`: {0}")]
    Metadata(serde_json::Error),
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: std::io::Error },
    #[error("{}:{line}: not a message of Cargo: {source}", path.display())]
    Json { path: PathBuf, line: usize, source: serde_json::Error },
    #[error("the suite {suite} does not list its tests: {message}")]
    ListTests { suite: String, message: String },
    #[error("no test matches {0:?}")]
    NoTests(String),
}

impl RunnerError {
    fn wrap_io_error(path: &Path) -> impl FnOnce(std::io::Error) -> RunnerError {
        move |source| RunnerError::Io { path: path.to_owned(), source }
    }
}

/// A suite and the names of its selected tests.
type SuiteSelection = (TestSuite, Vec<String>);

fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let result = match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["targets", tier, filter] => print_targets(tier, filter),
        [tier, cargo_messages_file] => run(tier, Path::new(cargo_messages_file), ""),
        [tier, cargo_messages_file, filter] => run(tier, Path::new(cargo_messages_file), filter),
        _ => Err(RunnerError::Usage),
    };
    result.unwrap_or_else(|error| {
        eprintln!("defib-test: {error}");
        ExitCode::from(2)
    })
}

fn parse_tier(name: &str) -> Result<SuiteTier, RunnerError> {
    match name {
        "local" => Ok(SuiteTier::Unprivileged),
        "lab" => Ok(SuiteTier::Lab),
        _ => Err(RunnerError::Usage),
    }
}

fn print_targets(tier: &str, filter: &str) -> Result<ExitCode, RunnerError> {
    let tier = parse_tier(tier)?;
    let workspace = serde_json::from_reader(std::io::stdin().lock()).map_err(RunnerError::Metadata)?;
    println!("{}", targets::cargo_arguments(&workspace, tier, filter)?);
    Ok(ExitCode::SUCCESS)
}

fn run(tier: &str, cargo_messages_file: &Path, filter: &str) -> Result<ExitCode, RunnerError> {
    let selections = select_tests(cargo_messages_file, parse_tier(tier)?, filter)?;
    let scheduled_as = |scheduling| selections.iter().filter(move |(suite, _)| suite.scheduling == scheduling);

    let started = Instant::now();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = if are_timing_assertions_enabled() { 1 } else { cores * JOBS_PER_CORE };
    let mut results = run_pool(scheduled_as(SuiteScheduling::Parallel), jobs);
    results.extend(run_pool(scheduled_as(SuiteScheduling::CpuBound), CPU_BOUND_JOBS));
    results.extend(run_pool(scheduled_as(SuiteScheduling::Exclusive), 1));
    for (suite, names) in scheduled_as(SuiteScheduling::RunsAsOneProcess) {
        println!("== {} ({})", suite.name, names.len());
        let reported = execute::run_self_scheduled_suite(suite, names)
            .map_err(RunnerError::wrap_io_error(Path::new(&suite.name)))?;
        results.extend(reported.into_iter().map(|result| (suite.name.clone(), result)));
    }
    let summary = TestSummary { results, wall_duration: started.elapsed() };
    println!("{summary}");
    Ok(if summary.failed_count() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn select_tests(cargo_messages_file: &Path, tier: SuiteTier, filter: &str) -> Result<Vec<SuiteSelection>, RunnerError> {
    let mut selections = Vec::new();
    for suite in suite::read_suites(cargo_messages_file)?.into_iter().filter(|suite| suite.tier == tier) {
        let mut names = suite.list_tests()?;
        names.retain(|name| format!("{} {name}", suite.name).contains(filter));
        if !names.is_empty() {
            selections.push((suite, names));
        }
    }
    if selections.is_empty() { Err(RunnerError::NoTests(filter.to_owned())) } else { Ok(selections) }
}

/// Runs the tests in their order, `jobs` at a time. Prints each suite when it starts, and each test that is slow or
/// does not pass.
fn run_pool<'a>(selections: impl Iterator<Item = &'a SuiteSelection> + Send, jobs: usize) -> Vec<(String, TestResult)> {
    let queue = Mutex::new(selections.flat_map(|(suite, names)| {
        println!("== {} ({})", suite.name, names.len());
        names.iter().map(move |name| (suite, name))
    }));
    let next_test = || queue.lock().ok()?.next();
    let (sender, receiver) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some((suite, name)) = next_test() {
                    let result = execute::run_test(suite, name);
                    if result.outcome != TestOutcome::Passed || result.duration >= SLOW_TEST_THRESHOLD {
                        println!("{result}");
                    }
                    // The receiver outlives this scope.
                    let _ = sender.send((suite.name.clone(), result));
                }
            });
        }
    });
    receiver.try_iter().collect()
}
