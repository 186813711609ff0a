//! Runs `deploy/setup.sh` with a mock package manager, to check that it leaves installed software alone.

use std::error::Error;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// Returns the arguments of `apt-get install` on a host that has only `programs`, from packages with other names.
fn install_arguments(purpose: &str, programs: &[&str]) -> Result<Vec<String>, Box<dyn Error>> {
    let bin = tempfile::tempdir()?;
    let arguments_file = bin.path().join("arguments");
    let mocks = [("id", "echo 0"), ("apt-get", r#"echo "$@" > "$ARGUMENTS_FILE""#), ("dpkg-query", "exit 1")];
    for (name, body) in programs.iter().chain(&["cargo", "go"]).map(|name| (*name, "")).chain(mocks) {
        let path = bin.path().join(name);
        std::fs::write(&path, format!("#!/bin/sh\n{body}\n"))?;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))?;
    }
    for name in ["bash", "dirname", "env"] {
        let path = Command::new("sh").args(["-c", "command -v $0", name]).output()?.stdout;
        std::os::unix::fs::symlink(String::from_utf8(path)?.trim(), bin.path().join(name))?;
    }
    let mut script = Command::new(super::repo_root().join("deploy/setup.sh"));
    let output = script.arg(purpose).env("PATH", bin.path()).env("ARGUMENTS_FILE", &arguments_file).output()?;
    assert!(output.status.success(), "{output:?}");
    Ok(std::fs::read_to_string(arguments_file)?.split_whitespace().map(str::to_owned).collect())
}

#[test]
fn setup_does_not_replace_dockers_container_runtime() -> Result<(), Box<dyn Error>> {
    let has = |arguments: &[String], word: &str| arguments.iter().any(|argument| argument == word);
    for purpose in ["lab", "install"] {
        let with_docker = install_arguments(purpose, &["containerd", "runc"])?;
        assert!(has(&with_docker, "--no-remove"), "{with_docker:?}");
        assert!(!has(&with_docker, "containerd") && !has(&with_docker, "runc"), "{with_docker:?}");
        assert!(has(&install_arguments(purpose, &[])?, "runc"));
    }
    Ok(())
}
