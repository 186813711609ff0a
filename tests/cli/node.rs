//! `defib node` and the `ssh` key, as far as they need no node. `tests/e2e/kubeadm` tests the rest.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use defib_harness::exit_codes::{EXIT_ERROR, EXIT_REJECTED, EXIT_USAGE};
use defib_harness::has_program_or_skip;

const SSH: &str = "ssh: { known-hosts: defib.yaml, reader-key: defib.yaml, operator-key: /dev/null }";

/// Runs defib for a cluster with these extra keys. Returns the exit code and the output without line breaks.
fn run_defib(dir: &Path, keys: &str, arguments: &str) -> (i32, String) {
    let config = format!("clusters: [{{ name: a, nodes: [{{ name: n, address: 127.0.0.1 }}], {keys} }}]\n");
    std::fs::write(dir.join("defib.yaml"), config).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_defib"));
    // Without ssh in the PATH, nothing can connect.
    let output = command.args(arguments.split(' ')).env_clear().env("PATH", dir).current_dir(dir).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), Vec::from_iter(text.split_whitespace()).join(" "))
}

#[test]
fn refused_install_writes_nothing() {
    let other_etcd = "distribution: kubeadm, etcd: { ca: a, certificate: b, key: c }";
    let multi_line_scalar = "distribution: kubeadm, ssh: { known-hosts: h, reader-key: two\n  words }";
    for (keys, arguments, expected) in [
        (multi_line_scalar, "node install --yes --operator", "ssh/a-operator\" No node was changed"),
        (multi_line_scalar, "node uninstall --yes", "remove `ssh` No node was changed"),
        ("distribution: kubeadm", "node install", "use --yes to apply the plan"),
        ("distribution: kubeadm", "node uninstall", "use --yes to apply the plan"),
        ("distribution: talos", "node install --yes", "requires `distribution`"),
        (SSH, "node install --yes", "`ssh` requires `distribution`"),
        ("distribution: k3s, datastore: sql", "node install --yes --etcd", "--etcd requires an etcd"),
        (other_etcd, "node install --yes --etcd", "already has another `etcd` credential"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let (code, text) = run_defib(dir.path(), keys, arguments);
        assert!(code == EXIT_USAGE && text.contains(expected), "{keys}: {text}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}

#[test]
fn install_shows_its_changes_and_asks_on_a_terminal() {
    if !has_program_or_skip("script") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    run_defib(dir.path(), "distribution: kubeadm", "config check");
    // Without ssh in the PATH, nothing can connect.
    let answer_no = r#"echo n | script --quiet --return --command 'PATH=. "$DEFIB" node install' /dev/null"#;
    let mut command = Command::new("sh");
    command.args(["-c", answer_no]).env("DEFIB", env!("CARGO_BIN_EXE_defib")).env("SHELL", "/bin/sh");
    let output = command.current_dir(&dir).output().unwrap();
    let screen = String::from_utf8(output.stdout).unwrap();
    let (plan, _) = screen.split_once("[y/N]").unwrap_or_else(|| panic!("{screen}"));
    assert!(plan.contains("/etc/sudoers.d/defib-node") && !plan.contains("reboot"), "{screen}");
    assert_eq!(output.status.code(), Some(EXIT_REJECTED), "{screen}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn only_a_failed_login_is_blamed_on_the_administrators_access() {
    // The stub runs only the first command of the script.
    let starts_script = "read -r _ && read -r command && $command";
    for (before_failure, is_login_failure) in [("", true), (starts_script, false)] {
        let dir = tempfile::tempdir().unwrap();
        let ssh = dir.path().join("ssh");
        std::fs::write(&ssh, format!("#!/bin/sh\n{before_failure}\necho the cause >&2; exit 1\n")).unwrap();
        std::fs::set_permissions(&ssh, std::fs::Permissions::from_mode(0o755)).unwrap();
        let (code, text) = run_defib(dir.path(), "distribution: kubeadm", "node uninstall --yes");
        assert!(code == EXIT_ERROR && text.contains("n: the cause"), "{text}");
        assert_eq!(text.contains("passwordless sudo"), is_login_failure, "{text}");
    }
}

#[test]
fn removing_the_package_warns_about_the_access_on_the_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let script = include_str!("../../deploy/package/prerm").replace("/etc/defib/", "").replace("systemctl", "true");
    for (config, action, is_warned) in
        [(SSH, "remove", true), (SSH, "upgrade", false), (&format!("# {SSH}"), "remove", false)]
    {
        std::fs::write(dir.path().join("defib.yaml"), config).unwrap();
        let output = Command::new("sh").args(["-c", &script, "prerm", action]).current_dir(&dir).output().unwrap();
        assert!(output.status.success());
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains("uninstall.sh"), is_warned, "{config} {action}");
    }
}

#[test]
fn a_playbook_is_proven_only_where_it_has_run() {
    for (keys, is_unproven) in [
        ("distribution: kubeadm, arm: [restart-kubelet]", false),
        ("distribution: kubeadm, arm: [reclaim-space]", false),
        ("distribution: kubeadm, arm: [move-leader]", true),
        ("distribution: k3s, arm: [restart-kubelet]", true),
        ("distribution: rke2, arm: [start-haproxy]", true),
        ("distribution: rke2, arm-unproven: [start-haproxy]", false),
    ] {
        let (_, text) = run_defib(tempfile::tempdir().unwrap().path(), &format!("{keys}, {SSH}"), "config check");
        assert_eq!(text.contains("it has not been tested on"), is_unproven, "{keys}: {text}");
        assert_eq!(text.contains("will not run"), is_unproven, "{keys}: {text}");
    }
}
