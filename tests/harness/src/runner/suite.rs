//! The test binaries that Cargo has built, and how each is run.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::Deserialize;

use crate::RunnerError;

/// The seed of all property tests, unless the environment has one. `.cargo/config.toml` gives `cargo test` the same.
const PROPTEST_SEED: (&str, &str) = ("PROPTEST_RNG_SEED", "1");

/// Which command runs a suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SuiteTier {
    /// `make test`: needs neither root nor Go.
    Unprivileged,
    /// `make test-lab`: uses real components.
    Lab,
}

/// How the tests of a suite share the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SuiteScheduling {
    /// The tests mostly wait, so several run at once, each in its own process.
    Parallel,
    /// The tests use all cores and no real clock, so they run only beside each other.
    CpuBound,
    /// No other test runs beside one of these.
    Exclusive,
    /// The suite runs alone, as one process, and reports its own results.
    RunsAsOneProcess,
}

/// The suites that are not [`SuiteTier::Unprivileged`] and [`SuiteScheduling::Parallel`].
const SPECIAL_SUITES: [(&str, SuiteTier, SuiteScheduling); 7] = [
    ("scenarios", SuiteTier::Unprivileged, SuiteScheduling::CpuBound),
    ("cases", SuiteTier::Unprivileged, SuiteScheduling::CpuBound),
    ("simulation", SuiteTier::Unprivileged, SuiteScheduling::CpuBound),
    ("proxmox", SuiteTier::Lab, SuiteScheduling::Parallel),
    ("commands", SuiteTier::Lab, SuiteScheduling::Parallel),
    ("overload", SuiteTier::Lab, SuiteScheduling::Exclusive),
    ("e2e", SuiteTier::Lab, SuiteScheduling::RunsAsOneProcess),
];

/// Returns the name of the suite that a Cargo target builds.
pub(crate) fn suite_name(target_name: &str) -> String {
    target_name.replace('_', "-")
}

pub(crate) fn tier_and_scheduling(suite_name: &str) -> (SuiteTier, SuiteScheduling) {
    let special = SPECIAL_SUITES.into_iter().find(|(special, _, _)| *special == suite_name);
    special.map_or((SuiteTier::Unprivileged, SuiteScheduling::Parallel), |(_, tier, scheduling)| (tier, scheduling))
}

/// One test binary.
#[derive(Debug)]
pub(crate) struct TestSuite {
    /// The name of its Cargo target.
    pub(crate) name: String,
    pub(crate) tier: SuiteTier,
    pub(crate) scheduling: SuiteScheduling,
    executable: PathBuf,
    package_dir: PathBuf,
}

/// A line of `cargo test --no-run --message-format=json`. Only artifacts have all of these fields.
#[derive(Deserialize)]
struct CargoMessage {
    executable: Option<PathBuf>,
    manifest_path: Option<PathBuf>,
    target: Option<CargoTarget>,
    profile: Option<CargoProfile>,
}

#[derive(Deserialize)]
struct CargoTarget {
    name: String,
}

#[derive(Deserialize)]
struct CargoProfile {
    test: bool,
}

/// Reads the suites from a file with Cargo's messages. They are sorted by name.
pub(crate) fn read_suites(path: &Path) -> Result<Vec<TestSuite>, RunnerError> {
    let text = std::fs::read_to_string(path).map_err(RunnerError::wrap_io_error(path))?;
    let mut suites = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let message = serde_json::from_str(line);
        let message = message.map_err(|source| RunnerError::Json { path: path.to_owned(), line: index + 1, source })?;
        suites.extend(TestSuite::from_message(message));
    }
    suites.sort_by(|a, b| (&a.name, &a.executable).cmp(&(&b.name, &b.executable)));
    Ok(suites)
}

impl TestSuite {
    fn from_message(message: CargoMessage) -> Option<TestSuite> {
        message.profile.filter(|profile| profile.test)?;
        let name = suite_name(&message.target?.name);
        let (tier, scheduling) = tier_and_scheduling(&name);
        let package_dir = message.manifest_path?.parent()?.to_owned();
        Some(TestSuite { name, tier, scheduling, executable: message.executable?, package_dir })
    }

    /// Returns a command that runs the binary in its package's directory, as `cargo test` does.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.executable);
        command.current_dir(&self.package_dir).stdin(Stdio::null());
        // Any of these would make the simulation run something other than its tests.
        command.env_remove("SEED").env_remove("SEEDS").env_remove("WITHOUT").env_remove("PLAYBOOK_SEED");
        let (variable, seed) = PROPTEST_SEED;
        if std::env::var_os(variable).is_none() {
            command.env(variable, seed);
        }
        command
    }

    /// Returns the names of the tests that are not ignored.
    pub(crate) fn list_tests(&self) -> Result<Vec<String>, RunnerError> {
        let ignored = self.list(&["--ignored"])?;
        Ok(self.list(&[])?.into_iter().filter(|name| !ignored.contains(name)).collect())
    }

    fn list(&self, arguments: &[&str]) -> Result<Vec<String>, RunnerError> {
        let output = self.command().args(["--list", "--format", "terse"]).args(arguments).output();
        let output = output.map_err(RunnerError::wrap_io_error(&self.executable))?;
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr).into_owned();
            return Err(RunnerError::ListTests { suite: self.name.clone(), message });
        }
        let listing = String::from_utf8_lossy(&output.stdout);
        Ok(listing.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }
}
