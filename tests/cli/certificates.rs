//! Tests credentials: the certificates that defib issues, verified by openssl, and the errors for unusable files.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use super::{CliTestEnv, read_file, wait_until};
use crate::collapse_whitespace;

/// Runs openssl in the test directory and returns its output.
fn openssl(env: &CliTestEnv, line: &str) -> String {
    let output =
        Command::new("openssl").args(line.split_whitespace()).current_dir(env.temp_dir.path()).output().unwrap();
    assert!(output.status.success(), "openssl {line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Creates a CA, and returns its `ca:` block for a machine configuration.
fn create_ca(env: &CliTestEnv, name: &str) -> String {
    openssl(env, &format!("ecparam -name prime256v1 -genkey -noout -out {name}.key"));
    openssl(env, &format!("req -x509 -new -key {name}.key -subj /O={name} -days 3650 -out {name}.crt"));
    let base64 = |extension: &str| openssl(env, &format!("base64 -A -in {name}.{extension}"));
    format!("ca:\n            crt: {}\n            key: {}\n", base64("crt"), base64("key"))
}

#[test]
fn client_certificates_are_issued_from_a_machine_configuration() {
    if !defib_harness::has_program_or_skip("openssl") {
        return;
    }
    let env = CliTestEnv::new();
    let openssl = |line: &str| openssl(&env, line);
    let kubernetes = create_ca(&env, "kubernetes");
    let etcd = create_ca(&env, "etcd");
    let text = format!(
        "version: v1alpha1\nmachine:\n    \
         type: controlplane\ncluster:\n        \
         {kubernetes}        etcd:\n          \
         {}---\napiVersion: v1alpha1\nkind: HostnameConfig\nauto: stable\n",
        etcd.replace("\n            ", "\n              ")
    );
    std::fs::write(env.path_in_temp_dir("controlplane.yaml"), &text).unwrap();
    let from = env.path_in_temp_dir("controlplane.yaml");
    let out = env.path_in_temp_dir("pki");
    let issue = |extra_args: &[&str]| {
        let mut line = vec!["credentials", "issue", "--from", from.to_str().unwrap(), "--out", out.to_str().unwrap()];
        line.extend(extra_args);
        env.run_defib(&line)
    };
    let (code, stdout, stderr) = issue(&[]);
    assert_eq!(code, 0, "{stderr}");
    assert!(
        stdout.contains("can only read API server health and metrics")
            && stdout.contains("has FULL read and write access to etcd"),
        "{stdout}"
    );
    assert!(stdout.contains("\nkubectl create clusterrole defib --verb=list --resource=nodes\n"), "{stdout}");
    for (name, subject) in [("kubernetes", "CN=defib,O=system:monitoring"), ("etcd", "CN=defib")] {
        let verified = openssl(&format!("verify -purpose sslclient -CAfile {name}.crt pki/{name}.crt"));
        assert!(verified.contains("OK"), "{verified}");
        let actual_subject = openssl(&format!("x509 -in pki/{name}.crt -noout -subject -nameopt RFC2253"));
        assert_eq!(actual_subject, format!("subject={subject}\n"));
        let mode = std::fs::metadata(env.path_in_temp_dir(&format!("pki/{name}.key"))).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
    std::fs::write(&from, text.replace(&format!("        {kubernetes}"), "") + &kubernetes_ca_document(&env)).unwrap();
    let (code, _, stderr) = issue(&["--force"]);
    assert_eq!(code, 0, "{stderr}");
    openssl("verify -purpose sslclient -CAfile kubernetes.crt pki/kubernetes.crt");
    let secret = read_file(&env.path_in_temp_dir("etcd.key")).lines().nth(1).unwrap().to_owned();
    for file in std::fs::read_dir(&out).unwrap() {
        assert!(!read_file(&file.unwrap().path()).contains(&secret), "an authority's key is written nowhere");
    }
    let (code, _, stderr) = issue(&[]);
    assert!(code == 2 && stderr.contains("kubernetes.key") && stderr.contains("--force"), "{stderr}");
    assert_eq!(issue(&["--force", "--days", "30"]).0, 0);

    // The lines that it prints for defib.yaml must be valid.
    let lines: String =
        stdout.lines().filter(|line| line.starts_with("    ")).map(|line| format!("{line}\n")).collect();
    let config = env.path_in_temp_dir("defib.yaml");
    std::fs::write(&config, read_file(&config) + &lines).unwrap();
    let (code, stdout, stderr) = env.run_defib(&["check"]);
    // Every port closes its connections immediately, which is inconclusive and not a credential's fault.
    assert_eq!((code, stderr.as_str()), (4, ""), "{stdout}");
    let screen = collapse_whitespace(&stdout);
    assert!(screen.contains("defib cannot tell whether the cluster is available"), "{stdout}");
    assert!(screen.contains("- not configured"), "{stdout}");

    std::fs::write(&from, text.replace("key: ", "was: ")).unwrap();
    let (code, _, stderr) = issue(&["--force"]);
    assert!(code == 2 && stderr.contains("only a control plane machine configuration has both"), "{stderr}");
    std::fs::write(&from, "kind: HostnameConfig\n").unwrap();
    assert!(issue(&["--force"]).2.contains(" CA; specify a control plane machine configuration"));
}

#[test]
fn etcd_ca_given_for_kubernetes_gets_a_warning() {
    if !defib_harness::has_program_or_skip("openssl") {
        return;
    }
    let env = CliTestEnv::new();
    let request = "req -x509 -newkey ed25519 -nodes -keyout ca.key -out ca.crt -subj /CN=etcd-ca";
    let output = Command::new("openssl").args(request.split(' ')).current_dir(env.temp_dir.path()).output();
    assert!(output.unwrap().status.success());
    for (component, warns) in [("kubernetes", true), ("etcd", false)] {
        let mut issue = env.defib_command(&["credentials", "issue", &format!("--{component}"), "ca.crt", "ca.key"]);
        issue.args(["--out", component]).current_dir(env.temp_dir.path());
        let (code, _, stderr) = super::exit_code_stdout_stderr(issue.output().unwrap());
        assert_eq!((code, stderr.contains("is named \"etcd-ca\"")), (0, warns), "{stderr}");
    }
}

#[test]
fn all_credential_errors_are_reported_together_with_locations() {
    let env = CliTestEnv::new();
    let file = env.path_in_temp_dir("defib.yaml");
    let mut text = std::fs::read_to_string(&file).unwrap();
    text.push_str("    kubernetes: { ca: ca.crt, certificate: our.crt, key: our.key }\n");
    text.push_str(
        "    etcd: { ca: absent.crt, certificate: our.crt, key: our.key }\n    talos: { talosconfig: gone }\n",
    );
    std::fs::write(&file, text).unwrap();
    std::fs::write(env.path_in_temp_dir("ca.crt"), "not PEM at all").unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    std::fs::write(env.path_in_temp_dir("our.crt"), key.serialize_pem()).unwrap();
    std::fs::write(env.path_in_temp_dir("our.key"), "-----BEGIN PRIVATE KEY-----\nAA\n").unwrap();
    let faults = [
        "9:23: kubernetes",
        "ca.crt is not a PEM file",
        "our.crt contains no certificate",
        "our.key",
        "absent.crt",
        "gone",
    ];
    let (code, _, stderr) = env.run_defib(&["check"]);
    assert_eq!(code, 4, "{stderr}");
    for fault in faults {
        assert!(stderr.contains(fault), "{fault}: {stderr}");
    }

    // The daemon reports the same and observes with what it has. It starts nothing until the credentials are readable.
    let mut daemon = env.start_daemon();
    wait_until("the cluster is only observed", || {
        env.run_defib(&["status"]).1.contains("observing only: cannot read defib's ")
    });
    let (_, explained, _) = env.run_defib(&["explain"]);
    assert!(explained.contains("Repairs are disabled until this is fixed (cannot read defib's"), "{explained}");
    daemon.signal(nix::sys::signal::Signal::SIGTERM);
    let stderr = daemon.read_stderr();
    for expected in faults.iter().copied().chain(["only observing prod until the credentials are fixed"]) {
        assert!(stderr.contains(expected), "{expected}: {stderr}");
    }
}

/// From Talos 1.14 on, the CA of Kubernetes is a document of its own, in plain PEM.
fn kubernetes_ca_document(env: &CliTestEnv) -> String {
    let plain = |name: &str| read_file(&env.path_in_temp_dir(name)).replace('\n', "\n        ");
    let cert = plain("kubernetes.crt");
    let key = plain("kubernetes.key");
    format!("---\nkind: KubeAPIServerCAConfig\nissuingCA:\n    cert: |\n        {cert}\n    key: |\n        {key}")
}
