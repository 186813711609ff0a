//! Tests the administrator's login with `ssh -G`, and the scripts that need no real node on a directory tree.
//! `tests/e2e/kubeadm` runs the installation.

use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

use defib_config::NodeConfig;

use super::installation::{AdminLogin, BACKUP_SCRIPT, SIGN_TEMPLATE};

#[test]
fn admin_login_follows_the_client_configuration() {
    if !defib_harness::has_program_or_skip("ssh") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config");
    let address = IpAddr::from([192, 0, 2, 1]);
    let nodes = [NodeConfig::new("cp1", address)];
    let alias = "Host cp1\nHostName 192.0.2.1\nUser ubuntu\nPort 2222";
    for (text, given_port, expected_user, expected_port) in [
        ("Host 192.0.2.*\nUser ubuntu\nPort 2222", None, "ubuntu", 2222),
        (alias, None, "ubuntu", 2222),
        (alias, Some(22), "ubuntu", 22),
        (&alias.replace("192.0.2.1", "192.0.2.9"), None, "other", 22),
        ("RemoteCommand tmux\nRequestTTY force\nLocalForward 8080 localhost:80", None, "other", 22),
    ] {
        std::fs::write(&file, format!("{text}\nHost *\nUser other\n")).unwrap();
        let login = AdminLogin::new(None, Some(file.clone()), given_port, &nodes);
        // Prints the effective options and does not connect.
        let output = Command::new("ssh").arg("-G").args(login.root_command(address, "true").get_args()).output();
        let options = String::from_utf8(output.unwrap().stdout).unwrap();
        let value = |key| options.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
        let actual = ["hostname ", "user ", "port ", "requesttty ", "remotecommand ", "localforward "].map(value);
        assert_eq!(actual, ["192.0.2.1", expected_user, &expected_port.to_string(), "false", "", ""], "{text}");
        assert_eq!(login.port, expected_port);
    }
}

fn run_shell(dir: &Path, script: &str) -> String {
    let output = Command::new("/bin/sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn etcd_credential_is_signed_with_kubesprays_ca_only_if_kubeadm_has_none() {
    if !defib_harness::has_program_or_skip("openssl") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let request = run_shell(dir.path(), "openssl req -newkey ed25519 -nodes -subj /CN=defib -keyout key");
    let script = SIGN_TEMPLATE.replace("/etc/ssl/etcd/ssl/", "").replace("@CA@", "ca").replace("@REQUEST@", &request);
    for (certificate, key) in [("ca.pem", "ca-key.pem"), ("ca.crt", "ca.key")] {
        let create_ca =
            format!("openssl req -x509 -newkey ed25519 -nodes -subj /CN=ca -keyout {key} -out {certificate}");
        run_shell(dir.path(), &create_ca);
        let output = run_shell(dir.path(), &script);
        let issued = output.strip_prefix(&std::fs::read_to_string(dir.path().join(certificate)).unwrap()).unwrap();
        run_shell(dir.path(), &format!("echo '{issued}' | openssl verify -CAfile {certificate}"));
    }
}

#[test]
fn kubesprays_kubelet_files_are_saved_but_not_compared_with_an_older_backup() {
    let dir = tempfile::tempdir().unwrap();
    let script = BACKUP_SCRIPT.replace("/var/lib/defib-config", ".").replace("\nlock_node\n\"$@\"", "");
    let list_files =
        |function: &str| run_shell(dir.path(), &format!("set -- {function}\n{script}\nfiles_of kubelet ."));
    run_shell(dir.path(), "mkdir -p etc/kubernetes; cd etc/kubernetes; touch kubelet-config.yaml kubelet.env");
    let expected = "etc/kubernetes/kubelet-config.yaml\netc/kubernetes/kubelet.env\n";
    assert_eq!(["record", "revert"].map(list_files), [expected, ""]);
    run_shell(dir.path(), "mkdir -p kubelet/good; cp -r etc kubelet/good");
    assert_eq!(list_files("revert"), expected);
}
