//! Validates every command that defib prints, or that a document gives, against its real binary.
//!
//! Each command runs in its own namespaces, against a closed loopback port. The only error allowed is *no connection*.
//! Requires root. `tests/e2e` runs the read-only commands on a real cluster.
//!
//! Programs that cannot run here, such as Proxmox's `qm`, are checked against a *synopsis*: their documented syntax.

#![expect(clippy::unwrap_used, reason = "tests report failures by panicking")]

mod printed_commands;
mod sandbox;
mod shell_parsing;
mod synopses;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use sandbox::CommandSandbox;

/// Most binaries wait for their connection, so more run at once than there are CPUs.
const CONCURRENCY: usize = 4;

/// The message with which each binary reports a failed connection.
const CONNECTION_ERRORS: [(&str, &[&str]); 10] = [
    ("talosctl", &["connection refused"]),
    ("kubectl", &["connection refused", "was refused"]),
    ("kubeadm", &["connection refused"]),
    ("helm", &["connection refused"]),
    ("etcdctl", &["connection refused"]),
    ("crictl", &["containerd.sock: connect: no such file"]),
    ("systemctl", &["Failed to connect to", "not on a tty", "--now cannot be used when systemd is not running"]),
    ("dmesg", &["read kernel buffer failed"]),
    ("ip", &["RTNETLINK answers: Operation not permitted"]),
    ("nc", &["Connection refused"]),
];

/// Whether a word has a URL whose host is an IPv6 address without brackets. Not every version of kubectl rejects that.
fn has_bare_ipv6_host(arg: &str) -> bool {
    let mut hosts = arg.split("://").skip(1).filter_map(|rest| rest.split(['/', ',']).next());
    hosts.any(|host| !host.starts_with('[') && host.matches(':').count() > 1)
}

/// Validates a command, and returns why it is wrong.
fn validate(sandbox: &CommandSandbox, args: &[String]) -> Result<(), String> {
    let program = args[0].as_str();
    if synopses::PROGRAMS_WITH_SYNOPSIS.contains(&program) {
        return synopses::validate_against_synopsis(args);
    }
    if let Some(url) = args.iter().find(|arg| has_bare_ipv6_host(arg)) {
        return Err(format!("{url}: an IPv6 address in a URL needs brackets"));
    }
    // This talosctl predates the document, so it checks the rest of the command. `talos_library` in `tests/e2e` checks
    // the patch.
    let known_patch =
        |arg: &String| if arg.contains("kind: KubeAPIServerConfig") { "{machine: {}}".into() } else { arg.clone() };
    let (code, output) = sandbox.run(&Vec::from_iter(args.iter().map(known_patch)));
    let failed_to_connect = CONNECTION_ERRORS
        .iter()
        .filter(|(name, _)| *name == program)
        .flat_map(|(_, messages)| *messages)
        .any(|message| output.contains(message));
    let grep_found_nothing = program == "grep" && code == 1;
    if code == 0 || grep_found_nothing || failed_to_connect {
        return Ok(());
    }
    Err(format!("exit code {code}: {}", output.trim()))
}

#[test]
fn every_printed_command_is_accepted_by_its_binary() {
    if !defib_harness::has_root_or_skip() {
        return;
    }
    let mut origin_by_command = BTreeMap::new();
    for (line, origin) in printed_commands::command_lines_with_origin() {
        origin_by_command
            .extend(shell_parsing::parse_program_invocations(&line).into_iter().map(|args| (args, origin.clone())));
    }
    let programs: BTreeSet<&str> = origin_by_command.keys().map(|args| args[0].as_str()).collect();
    let unused: Vec<_> =
        printed_commands::RECOGNIZED_PROGRAMS.iter().filter(|program| !programs.contains(**program)).collect();
    assert!(unused.is_empty(), "no command was found for {unused:?}");

    let sandbox = CommandSandbox::new();
    let pending = Mutex::new(origin_by_command.iter());
    let failures = Mutex::new(Vec::new());
    let worker = || {
        for (args, origin) in std::iter::from_fn(|| pending.lock().unwrap().next()) {
            if let Err(error) = validate(&sandbox, args) {
                failures.lock().unwrap().push(format!("{origin}: {}\n    {error}", args.join(" ")));
            }
        }
    };
    std::thread::scope(|scope| (0..CONCURRENCY).for_each(|_| drop(scope.spawn(worker))));
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{} of {} commands\n{}", failures.len(), origin_by_command.len(), failures.join("\n"));
}

/// `--name` matches only a container's name, so it also selects a workload's `etcd`.
#[test]
fn every_printed_container_list_is_limited_to_kube_system() {
    let mut lists = Vec::new();
    for (line, origin) in printed_commands::command_lines_with_origin() {
        if line.contains("crictl ps") {
            let calls = shell_parsing::parse_program_invocations(&line).into_iter().map(|args| args.join(" "));
            lists.extend(calls.filter(|call| call.starts_with("crictl ps")).map(|call| format!("{origin}: {call}")));
        }
    }
    assert!(lists.iter().any(|call| call.starts_with("docs/recovery.md")), "{lists:#?}");
    lists.retain(|call| !call.contains(" --label io.kubernetes.pod.namespace=kube-system"));
    assert!(lists.is_empty(), "{lists:#?}");
}

#[test]
fn every_path_and_unit_of_k3s_rke2_and_k0s_is_in_their_sources() {
    let steps = printed_commands::suggested_steps_of_all_rules(&defib_advice::TemplateVars::default());
    let code = steps.keys().flat_map(|step| step.split('`').skip(1).step_by(2));
    let words = code.flat_map(|code| code.split([' ', '=', ':', ';', '(']));
    let unknown: BTreeSet<&str> = words.filter(|word| synopses::is_unknown_distribution_path_or_unit(word)).collect();
    assert!(unknown.is_empty(), "{unknown:#?}");
    for wrong in ["k3s-server", "/var/lib/rancher/k3s/agent/logs/kubelet.log"] {
        assert!(synopses::is_unknown_distribution_path_or_unit(wrong), "{wrong}");
    }
}

#[test]
fn deliberately_wrong_commands_fail() {
    if !defib_harness::has_root_or_skip() {
        return;
    }
    let sandbox = CommandSandbox::new();
    let flags = printed_commands::RECOGNIZED_PROGRAMS.map(|program| format!("{program} --no-such-flag"));
    let others = [
        "talosctl -n 127.0.0.1 logs etcd --last 5",
        "talosctl -n 127.0.0.1 etcd defragment",
        "talosctl etcd defragment --help",
        "kubectl -s https://::1:6443 get nodes",
        "kubeadm certs renew all --every",
        "crictl logs --last 50 1",
        "etcdctl compact --physically 1",
        "defib recover --waive",
        "qm set 101 --cpu-limit 4",
        "qm set 101 --cpulimit many",
        "qm migrate 101",
        "k3s certificate renew",
        "k3s crictl logs --last 50 1",
        "rke2 server --cluster-restore",
        "k0s backup --path /root",
        "ha-manager set vm:101 --state running",
    ];
    let lines = flags.iter().map(String::as_str).chain(others);
    let passed: Vec<_> =
        lines.filter(|line| validate(&sandbox, &shell_parsing::parse_program_invocations(line)[0]).is_ok()).collect();
    assert!(passed.is_empty(), "{passed:#?}");
}
