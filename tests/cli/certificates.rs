//! Credentials: certificates for defib, judged by openssl, and what is said of files that cannot be used.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use super::{Stage, await_that, read};

/// Runs openssl in the stage's folder, and returns its output.
fn openssl(stage: &Stage, line: &str) -> String {
    let ran = Command::new("openssl").args(line.split_whitespace()).current_dir(stage.folder.path()).output().unwrap();
    assert!(ran.status.success(), "openssl {line}: {}", String::from_utf8_lossy(&ran.stderr));
    String::from_utf8(ran.stdout).unwrap()
}

#[test]
fn client_certificates_are_issued_from_a_machine_configuration() {
    if !defib_harness::has_program("openssl") {
        return;
    }
    let stage = Stage::new();
    let openssl = |line: &str| openssl(&stage, line);
    let authority = |name: &str| {
        openssl(&format!("ecparam -name prime256v1 -genkey -noout -out {name}.key"));
        openssl(&format!("req -x509 -new -key {name}.key -subj /O={name} -days 3650 -out {name}.crt"));
        let packed = |end: &str| openssl(&format!("base64 -A -in {name}.{end}"));
        format!("ca:\n            crt: {}\n            key: {}\n", packed("crt"), packed("key"))
    };
    let (kubernetes, etcd) = (authority("kubernetes"), authority("etcd"));
    let text = format!(
        "version: v1alpha1\nmachine:\n    type: controlplane\ncluster:\n        {kubernetes}        etcd:\n          {}---\n\
         apiVersion: v1alpha1\nkind: HostnameConfig\nauto: stable\n",
        etcd.replace("\n            ", "\n              ")
    );
    std::fs::write(stage.path("controlplane.yaml"), &text).unwrap();
    let (from, out) = (stage.path("controlplane.yaml"), stage.path("pki"));
    let issue = |more: &[&str]| {
        let mut line = vec!["credentials", "issue", "--from", from.to_str().unwrap(), "--out", out.to_str().unwrap()];
        line.extend(more);
        stage.run(&line)
    };
    let (code, told, complained) = issue(&[]);
    assert_eq!(code, 0, "{complained}");
    assert!(told.contains("may read health and metrics") && told.contains("may read and change ALL of etcd"), "{told}");
    assert!(told.contains("\nkubectl create clusterrole defib --verb=list --resource=nodes\n"), "{told}");
    for (name, subject) in [("kubernetes", "CN=defib,O=system:monitoring"), ("etcd", "CN=defib")] {
        let verified = openssl(&format!("verify -purpose sslclient -CAfile {name}.crt pki/{name}.crt"));
        assert!(verified.contains("OK"), "{verified}");
        let said = openssl(&format!("x509 -in pki/{name}.crt -noout -subject -nameopt RFC2253"));
        assert_eq!(said, format!("subject={subject}\n"));
        let mode = std::fs::metadata(stage.path(&format!("pki/{name}.key"))).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
    std::fs::write(&from, text.replace(&format!("        {kubernetes}"), "") + &own_document(&stage)).unwrap();
    let (code, _, complained) = issue(&["--force"]);
    assert_eq!(code, 0, "{complained}");
    openssl("verify -purpose sslclient -CAfile kubernetes.crt pki/kubernetes.crt");
    let secret = read(&stage.path("etcd.key")).lines().nth(1).unwrap().to_owned();
    for file in std::fs::read_dir(&out).unwrap() {
        assert!(!read(&file.unwrap().path()).contains(&secret), "an authority's key is written nowhere");
    }
    let (code, _, complained) = issue(&[]);
    assert!(code == 2 && complained.contains("kubernetes.key") && complained.contains("--force"), "{complained}");
    assert_eq!(issue(&["--force", "--days", "30"]).0, 0);

    // What it prints for defib.yaml is read, and nothing is wrong with it.
    let lines: String = told.lines().filter(|line| line.starts_with("    ")).map(|line| format!("{line}\n")).collect();
    std::fs::write(stage.path("defib.yaml"), read(&stage.path("defib.yaml")) + &lines).unwrap();
    let (code, told, complained) = stage.run(&["check"]);
    // Every port ends its connections at once, which may mean anything; no credential is to blame.
    assert_eq!((code, complained.as_str()), (4, ""), "{told}");
    assert!(
        told.contains("Whether people can use the cluster is not known") && told.contains("- none is configured"),
        "{told}"
    );

    std::fs::write(&from, text.replace("key: ", "was: ")).unwrap();
    let (code, _, complained) = issue(&["--force"]);
    assert!(code == 2 && complained.contains("only a control plane's configuration has both"), "{complained}");
    std::fs::write(&from, "kind: HostnameConfig\n").unwrap();
    assert!(issue(&["--force"]).2.contains("holds no authority"));
}

#[test]
fn the_authority_of_etcd_is_doubted_for_kubernetes() {
    if !defib_harness::has_program("openssl") {
        return;
    }
    let stage = Stage::new();
    let request = "req -x509 -newkey ed25519 -nodes -keyout ca.key -out ca.crt -subj /CN=etcd-ca";
    let made = Command::new("openssl").args(request.split(' ')).current_dir(stage.folder.path()).output();
    assert!(made.unwrap().status.success());
    for (part, doubted) in [("kubernetes", true), ("etcd", false)] {
        let mut issue = stage.command(&["credentials", "issue", &format!("--{part}"), "ca.crt", "ca.key"]);
        issue.args(["--out", part]).current_dir(stage.folder.path());
        let (code, _, complained) = super::said(issue.output().unwrap());
        assert_eq!((code, complained.contains("has the name \"etcd-ca\"")), (0, doubted), "{complained}");
    }
}

#[test]
fn every_fault_of_every_credential_is_told_at_once_with_its_place() {
    let stage = Stage::new();
    let file = stage.path("defib.yaml");
    let mut text = std::fs::read_to_string(&file).unwrap();
    text.push_str("    kubernetes: { ca: ca.crt, certificate: our.crt, key: our.key }\n");
    text.push_str(
        "    etcd: { ca: absent.crt, certificate: our.crt, key: our.key }\n    talos: { talosconfig: gone }\n",
    );
    std::fs::write(&file, text).unwrap();
    std::fs::write(stage.path("ca.crt"), "not PEM at all").unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    std::fs::write(stage.path("our.crt"), key.serialize_pem()).unwrap();
    std::fs::write(stage.path("our.key"), "-----BEGIN PRIVATE KEY-----\nAA\n").unwrap();
    let faults =
        ["9:23: kubernetes", "ca.crt is not PEM", "our.crt holds no certificate", "our.key", "absent.crt", "gone"];
    let (ended, _, complained) = stage.run(&["check"]);
    assert_eq!(ended, 4, "{complained}");
    for fault in faults {
        assert!(complained.contains(fault), "{fault}: {complained}");
    }

    // The daemon tells the same and watches with what there is; nothing is begun by itself until it can be read.
    let mut daemon = stage.daemon();
    await_that("the cluster is only observed", || {
        stage.run(&["status"]).1.contains("observing only: defib's own credential for")
    });
    let (_, explained, _) = stage.run(&["explain"]);
    assert!(explained.contains("nothing, until that is mended: defib's own credential"), "{explained}");
    daemon.signal(nix::sys::signal::Signal::SIGTERM);
    let complained = daemon.complained();
    for said in faults.iter().copied().chain(["prod: only observed until that is mended"]) {
        assert!(complained.contains(said), "{said}: {complained}");
    }
}

/// From Talos 1.14 on, the CA of Kubernetes is a document of its own, in plain PEM.
fn own_document(stage: &Stage) -> String {
    let plain = |name: &str| read(&stage.path(name)).replace('\n', "\n        ");
    let (cert, key) = (plain("kubernetes.crt"), plain("kubernetes.key"));
    format!("---\nkind: KubeAPIServerCAConfig\nissuingCA:\n    cert: |\n        {cert}\n    key: |\n        {key}")
}
