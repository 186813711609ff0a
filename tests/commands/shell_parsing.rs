//! Finds the binaries that a line calls, and their arguments, as a real shell parses it. The shell finds no binary, so
//! it runs none.

use std::process::Command;

/// Stands in for every binary. Its output passes for a container ID, a revision and a key.
const INVOCATION_RECORDER_SCRIPT: &str =
    r#"command_not_found_handle() { local IFS=$'\x1f'; printf '%s\n' "$*" >&2; printf '%064d' 1; }"#;

pub(crate) fn parse_program_invocations(line: &str) -> Vec<Vec<String>> {
    // A restricted shell writes no file, and the files to read do not exist here.
    let line = line.split(" > ").next().unwrap_or_default();
    let line = line.split(" < ").next().unwrap_or_default();
    let invocation = if line.starts_with("etcdctl()") { "etcdctl member list" } else { "" };
    let script = format!("{INVOCATION_RECORDER_SCRIPT}\n{line}\n{invocation}");
    let mut shell = Command::new("/bin/bash");
    let result = shell
        .args(["--norc", "-r", "-O", "failglob", "-c", &script])
        .env_clear()
        .env("PATH", "/nowhere")
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&result.stderr);
    assert!(result.status.success(), "{line}: {output}");
    let split_args = |call: &str| call.split('\x1f').skip_while(|arg| *arg == "sudo").map(str::to_owned).collect();
    // `k3s crictl` passes its arguments to crictl, and kubectl to its plugin.
    let output = output.replace("k3s\x1fcrictl\x1f", "crictl\x1f").replace("kubectl\x1fdefib\x1f", "defib\x1f");
    let mut calls: Vec<Vec<String>> = output.lines().map(split_args).collect();
    let in_containers: Vec<_> =
        calls.iter().filter(|call| call.join(" ").starts_with("crictl exec ")).map(|call| call[3..].to_vec()).collect();
    calls.extend(in_containers);
    calls
}
