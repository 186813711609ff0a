//! The guided repairs, with a stub for `ssh`. `tests/e2e/kubeadm` runs them on real nodes.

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
    recover_in(tempfile::tempdir().unwrap(), &format!("distribution: {distribution}"), arguments, ssh_stub)
}

fn recover_in(dir: tempfile::TempDir, cluster_keys: &str, arguments: &str, ssh_stub: &str) -> (i32, String, String) {
    let nodes = "[{ name: cp1, address: 127.0.0.1 }]";
    let config = format!("journal: journal\nclusters: [{{ name: lab, {cluster_keys}, nodes: {nodes} }}]\n");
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
        ("kubeadm", "--reissue-certificates", "on a terminal"),
        ("rke2", "--revert-config cp1", "on a terminal"),
        ("kubeadm", "--revert-config cp1 --yes", "cannot be used with"),
        ("kubeadm", "--revert-config cp9 --dry-run", "cp9"),
        ("k3s", "--reissue-certificates --dry-run", "requires `distribution: kubeadm`"),
        ("k3s", "--restore-etcd --dry-run", "requires `distribution: kubeadm`"),
    ] {
        let (code, text, calls) = recover(distribution, arguments, SSH_STUB);
        assert!(code == EXIT_USAGE && text.contains(expected) && calls.is_empty(), "{arguments}: {text}");
    }
}

#[test]
fn dry_run_shows_the_plan_and_only_inspects() {
    let (code, text, calls) = recover("kubeadm", "--restore-etcd --dry-run", SSH_STUB);
    assert_eq!((code, calls.as_str()), (0, "'lock_node' 'print_versions' 'inspect' 'release_lock'"), "{text}");
    for expected in ["modified 15m ago", "Restore etcd to revision 42", "Data loss:", "Nodes changed: cp1 (127.0.0.1)"]
    {
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn nothing_is_erased_on_an_unreviewed_etcd() {
    for (version, expected_code) in [("3.7.9", 0), ("3.8.0", EXIT_REJECTED)] {
        let (code, text, _) =
            recover("kubeadm", "--restore-etcd --dry-run", &format!("{SSH_STUB}echo version={version}"));
        assert_eq!((code, text.contains("only up to etcd 3.7")), (expected_code, expected_code != 0), "{text}");
    }
}

#[test]
fn latest_backup_is_the_newest_intact_one() {
    let dir = tempfile::tempdir().unwrap();
    let backups = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/older/3b99c0c9/snapshots");
    for file in backups.read_dir().unwrap().map(Result::unwrap) {
        let name = file.file_name().into_string().unwrap();
        let mut bytes = std::fs::read(file.path()).unwrap();
        if name.ends_with("T08-35-05Z.db") {
            bytes[20_000] ^= 1;
        }
        if !name.ends_with(".age") {
            std::fs::write(dir.path().join(name), bytes).unwrap();
        }
    }
    let keys = "distribution: kubeadm, etcd: { ca: a, certificate: b, key: c }, snapshots: { every: 6h, folder: . }";
    let (_, text, _) = recover_in(dir, keys, "--restore-etcd --dry-run --snapshot latest", SSH_STUB);
    assert!(text.contains("skips lab-2027-01-08T08-35-05Z.db on this host"), "{text}");
    assert!(text.contains("lab-2027-01-08T01-35-00Z.db"), "{text}");
}

#[test]
fn node_that_rejects_the_login_is_not_powered_off() {
    let stub = "#!/bin/sh\necho 'admin@127.0.0.1: Permission denied (publickey).' >&2\nexit 255\n";
    let (code, text, _) = recover("kubeadm", "--restore-etcd --dry-run --declare-failed cp1", stub);
    assert!(code == EXIT_REJECTED && text.contains("cp1 responds"), "{text}");
}

/// Checks a dry run for each of the `variants`, whose words replace the `@` in the node's report. Only the first
/// variant may pass the checks.
fn assert_dry_runs(arguments: &str, report: &str, variants: &[(&str, &str)]) {
    for (index, (words, expected)) in variants.iter().enumerate() {
        let stub = format!("{SSH_STUB}printf '%s\\n' {}\n", report.replace('@', words));
        let (code, text, calls) = recover("kubeadm", &format!("{arguments} --dry-run"), &stub);
        assert_eq!(code, if index == 0 { 0 } else { EXIT_REJECTED }, "{text}");
        assert_eq!(calls, "'lock_node' 'inspect' 'release_lock'");
        assert!(text.contains(expected), "{words}: {text}");
    }
}

#[test]
fn revert_checks_every_precondition() {
    let report = "now=9000 component=k3s @ checksum=ab saved_at=100 upgraded_at=50 failed_after=900";
    let variants = [
        ("'diff=-etcd-s3-secret-key: abcdef' 'diff=-profile: cis'", "-etcd-s3-secret-key: (hidden) -profile: cis"),
        ("", "has not changed"),
        ("saved_at=0", "--config-backup"),
        ("diff=-a owner=rancher", "Rancher manages"),
        ("diff=-a owner=cluster-api", "Cluster API manages"),
        ("diff=-a upgraded_at=200", "binary was replaced"),
        ("diff=-a failed_after=901", "may not be the cause"),
        ("diff=-a failed_after=unchanged", "already failing"),
        ("diff=-a reverted_before=true", "/k3s/rejected-ab/reverted"),
        ("diff=-a 'good=cluster-init: true'", "never reverts a change of cluster-init"),
    ];
    assert_dry_runs("--revert-config cp1", report, &variants);
}

#[test]
fn reissue_checks_the_ca_and_the_clock() {
    let report = "node_name=cp1 certificate=etcd/peer ca=A missing_name=IP:127.0.0.1 @ now=$(date +%s)";
    let variants = [
        ("can_sign=true", "reissue the etcd/peer certificate, which lacks IP:127.0.0.1"),
        ("", "has no key on that node"),
        ("can_sign=true now=$(($(date +%s) + 600))", "correct the time"),
        ("can_sign=true certificate=etcd/peer ca=B", "never changes a CA"),
    ];
    assert_dry_runs("--reissue-certificates", report, &variants);
}
