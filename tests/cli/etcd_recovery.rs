//! The guided etcd repairs, with a stub for `ssh`. `tests/e2e/kubeadm/etcd_recovery.rs` runs them on real nodes.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use defib_harness::exit_codes::{EXIT_REJECTED, EXIT_USAGE};

use crate::{DEFIB_BIN, collapse_whitespace};

/// Records the called function, and describes a stopped member.
const SSH_STUB: &str = r#"#!/bin/sh
sed -n "2s/set -- //p" >> calls
printf '%s\n' name=cp1 peer_url=https://127.0.0.1:2380 data_dir=/etcd idle_seconds=900 \
  'database={"revision":42,"totalKey":7}'
"#;

/// Returns the exit code, the output, and the functions that defib called on the node.
fn recover(distribution: &str, arguments: &str, ssh_stub: &str) -> (i32, String, String) {
    let dir = tempfile::tempdir().unwrap();
    let nodes = "[{ name: cp1, address: 127.0.0.1 }]";
    let config = format!("journal: journal\nclusters: [{{ name: a, distribution: {distribution}, nodes: {nodes} }}]\n");
    std::fs::write(dir.path().join("defib.yaml"), config).unwrap();
    std::fs::write(dir.path().join("ssh"), ssh_stub).unwrap();
    std::fs::set_permissions(dir.path().join("ssh"), std::fs::Permissions::from_mode(0o755)).unwrap();
    let mut command = Command::new(DEFIB_BIN);
    command.arg("recover").args(arguments.split(' ')).current_dir(&dir).env_clear().env("HOME", dir.path());
    let output = command.env("PATH", format!("{}:/usr/bin:/bin", dir.path().display())).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let calls = std::fs::read_to_string(dir.path().join("calls")).unwrap_or_default();
    (output.status.code().unwrap(), collapse_whitespace(&text), collapse_whitespace(&calls))
}

#[test]
fn invalid_use_reaches_no_node() {
    for (distribution, arguments, expected) in [
        ("kubeadm", "--restore-etcd", "on a terminal"),
        ("kubeadm", "--replace-etcd-member cp1", "on a terminal"),
        ("kubeadm", "--restore-etcd --yes", "cannot be used with"),
        ("kubeadm", "--replace-etcd-member cp1 --confirm cp1", "cannot be used with"),
        ("kubeadm", "--replace-etcd-member cp1 --restore-etcd", "cannot be used with"),
        ("kubeadm", "--replace-etcd-member cp9 --dry-run", "cp9"),
        ("kubeadm", "--snapshot defib.yaml --yes", "--restore-etcd"),
        ("kubeadm", "--restore-etcd --dry-run --snapshot missing.db", "missing.db is not a file"),
        ("kubeadm", "--dry-run --user admin", "defib's own SSH keys"),
        ("k3s", "--restore-etcd --dry-run", "requires `distribution: kubeadm`"),
    ] {
        let (code, text, calls) = recover(distribution, arguments, SSH_STUB);
        assert!(code == EXIT_USAGE && text.contains(expected) && calls.is_empty(), "{arguments}: {text}");
    }
}

#[test]
fn dry_run_shows_the_plan_and_only_inspects() {
    let (code, text, calls) = recover("kubeadm", "--restore-etcd --dry-run", SSH_STUB);
    assert_eq!((code, calls.as_str()), (0, "'inspect' 'remove_temporary_files'"), "{text}");
    for expected in ["modified 15m ago", "Restore etcd to revision 42", "Data loss:", "Nodes changed: cp1 (127.0.0.1)"]
    {
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn node_that_rejects_the_login_is_not_powered_off() {
    let stub = "#!/bin/sh\necho 'admin@127.0.0.1: Permission denied (publickey).' >&2\nexit 255\n";
    let (code, text, _) = recover("kubeadm", "--restore-etcd --dry-run --declare-failed cp1", stub);
    assert!(code == EXIT_REJECTED && text.contains("cp1 responds"), "{text}");
}
