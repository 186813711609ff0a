//! Skipping a test that lacks root or a program: `if !has_program_or_skip("openssl") { return; }`.
//!
//! Rust's test harness cannot skip a test at run time. So each check prints a line with the reason, and `defib-test`
//! reports the test as skipped. If the variable `CI` is set, the check fails the test instead.

use std::io::Write;
use std::process::{Command, Stdio};

/// The start of the line with which a test says that it is skipped. The reason follows.
pub(crate) const SKIPPED_LINE_PREFIX: &str = "SKIPPED: ";

/// Whether the variable `CI` is set and not empty.
pub fn is_ci() -> bool {
    std::env::var_os("CI").is_some_and(|value| !value.is_empty())
}

/// Whether the test runs as root. Skips the test otherwise.
pub fn has_root_or_skip() -> bool {
    require(rustix::process::geteuid().is_root(), "root")
}

/// Whether a program is on the PATH. Skips the test otherwise.
pub fn has_program_or_skip(name: &str) -> bool {
    has_any_program_or_skip(&[name])
}

/// Whether one of these programs is on the PATH. Skips the test otherwise.
pub fn has_any_program_or_skip(names: &[&str]) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_found = std::env::split_paths(&path).any(|dir| names.iter().any(|name| dir.join(name).is_file()));
    require(is_found, &format!("the program {}", names.join(" or ")))
}

/// Returns a Python interpreter that can import these modules, such as `"jsonschema, yaml"`. Skips the test if there is
/// none. The system's packages are invisible to an interpreter from pyenv or a virtual environment, so the system's
/// interpreter is tried, too.
pub fn find_python_or_skip(modules: &str) -> Option<&'static str> {
    let imports = |python: &&str| {
        let mut command = Command::new(python);
        command.args(["-c", &format!("import {modules}")]).stderr(Stdio::null());
        command.status().is_ok_and(|status| status.success())
    };
    let python = ["python3", "/usr/bin/python3"].into_iter().find(imports);
    require(python.is_some(), &format!("python3 with {modules}"));
    python
}

fn require(is_met: bool, requirement: &str) -> bool {
    if !is_met {
        assert!(!is_ci(), "this test needs {requirement}, and no test may be skipped when CI is set");
        // `cargo test` would hide what `eprintln!` prints in a test that passes.
        let _ = writeln!(std::io::stderr(), "\n{SKIPPED_LINE_PREFIX}needs {requirement}");
    }
    is_met
}
