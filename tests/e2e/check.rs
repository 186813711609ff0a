//! `defib check` against real parts, well and ill.

use std::time::Duration;

use defib_lab::{Fault, Node, fault};

use crate::support::{Stage, await_that};

pub(crate) fn healthy(stage: &Stage) {
    let config = stage.config("healthy", &[]);
    let (code, report) = stage.check(&config);
    assert_eq!((code, &report["verdict"]), (0, &"healthy".into()), "{report:#}");
    assert_eq!(report["nodes"], serde_json::json!(["cp1", "cp2", "cp3"]));
    let failed: Vec<_> =
        report["probes"].as_array().unwrap().iter().filter(|probe| probe["outcome"] != "healthy").collect();
    assert!(failed.is_empty(), "{failed:?}");

    let text = String::from_utf8(stage.run(&config, &["check"]).stdout).unwrap();
    let first = text.lines().next().unwrap();
    assert!(first.starts_with("✓ HEALTHY lab") || first.starts_with("! AT RISK lab"), "{text}");
    assert!(text.lines().count() <= 30 && text.lines().all(|line| line.chars().count() <= 80), "{text}");
}

pub(crate) fn without_credentials(stage: &Stage) {
    let config = stage.config("blind", &[("pki/defib-kubernetes.key", "pki/no-such.key")]);
    let (code, report) = stage.check(&config);
    assert_eq!((code, &report["verdict"]), (4, &"unknown".into()), "{report:#}");
    let whys = report["unknown"].to_string();
    assert!(whys.contains("no-such.key"), "the missing file is named: {whys}");
}

/// As on a cluster of kubeadm's: no Talos lists containers, so only the lease in etcd tells.
pub(crate) fn without_talos(stage: &Stage) {
    let config = stage.config("kubeadm", &[("    talos: { talosconfig: talosconfig, context: lab }\n", "")]);
    let is_well = |report: &serde_json::Value| ["well", "risk"].iter().any(|state| report["state"] == *state);
    await_that("the cluster is well without Talos", Duration::from_secs(60), || is_well(&stage.check(&config).1));
    let all = Node::ALL.map(|node| Fault::Hang(node, Some(defib_lab::Part::KubeControllerManager)));
    all.iter().for_each(|hung| stage.lab.break_(*hung).unwrap());
    let root = serde_json::json!({"finding": "controller-manager-down", "scope": "cluster"});
    await_that("nobody renews the controller manager's lease", Duration::from_secs(120), || {
        let (code, report) = stage.check(&config);
        (code, &report["root"]) == (1, &root)
    });
    all.iter().for_each(|hung| stage.lab.mend(*hung).unwrap());
    await_that("it is renewed again", Duration::from_secs(60), || is_well(&stage.check(&config).1));
}

pub(crate) fn hung_member(stage: &Stage) {
    let config = stage.config("hung", &[]);
    let hung = Fault::Hang(Node::Cp2, Some(defib_lab::Part::Etcd));
    stage.lab.break_(hung).unwrap();
    // An outage where the virtual address led to that node at this moment; unknown while the others choose a leader.
    let known = [(5, "degraded".into()), (1, "outage".into())];
    let root = serde_json::json!({"finding": "etcd-member-hung", "scope": "cp2"});
    await_that("the hung member is named as the root", Duration::from_secs(60), || {
        let (code, report) = stage.check(&config);
        known.contains(&(code, report["state"].clone())) && report["root"] == root
    });
    stage.lab.mend(hung).unwrap();
}

pub(crate) fn frozen_machine(stage: &Stage) {
    let config = stage.config("frozen", &[]);
    stage.lab.break_(fault::Fault::Freeze(Node::Cp3)).unwrap();
    // The VIP may have been on the frozen node; it is another one's after a lease.
    let mut last = serde_json::Value::Null;
    await_that("the VIP is served by a living node", Duration::from_secs(90), || {
        let (code, report) = stage.check(&config);
        last = report;
        let lost = |findings: &Vec<serde_json::Value>| findings.iter().filter(|one| one["class"] == "degraded").count();
        code == 5 && last["findings"].as_array().is_some_and(|findings| lost(findings) == 1)
    });
    stage.lab.mend(Fault::Freeze(Node::Cp3)).unwrap();
    assert_eq!(last["root"], serde_json::json!({"finding": "machine-unreachable", "scope": "cp3"}), "{last:#}");
    let unknown = last["unknown"].to_string();
    assert!(unknown.contains("apiserver-down"), "what runs on a silent machine is unknown, not down: {unknown}");
}

/// An API server with a flag that it does not know: what ended it stands in the last lines of its dead container's log.
pub(crate) fn last_words(stage: &Stage) {
    let config = stage.config("last-words", &[]);
    let manifest = stage.lab.layout().node(Node::Cp2).join("manifests/kube-apiserver.yaml");
    let well = std::fs::read_to_string(&manifest).unwrap();
    let ill = well.replacen("    volumeMounts:\n", "    - --no-such-flag=1\n    volumeMounts:\n", 1);
    assert_ne!(well, ill, "{well}");
    // A kubelet whose pod is replaced while it starts waits 123 s for the old pod's volumes, and lets it run.
    await_that("the kubelet has its pods' volumes", Duration::from_secs(60), || {
        let log = std::fs::read_to_string(stage.lab.layout().log(Node::Cp2, defib_lab::Part::Kubelet)).unwrap();
        log.rsplit_once("Started kubelet").is_some_and(|(_, since)| since.contains("Finished populating initial"))
    });
    // The kubelet must not read half a file.
    let put = |text: &str| {
        let whole = manifest.with_file_name(".kube-apiserver.yaml");
        std::fs::write(&whole, text).unwrap();
        std::fs::rename(&whole, &manifest).unwrap();
    };
    put(&ill);
    let mut last = serde_json::Value::Null;
    let quoted = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        await_that("the unknown flag is quoted", Duration::from_secs(120), || {
            last = stage.check(&config).1;
            let findings = last["findings"].as_array().into_iter().flatten();
            findings.into_iter().any(|one| one["text"].as_str().is_some_and(|text| text.contains("no-such-flag")))
        });
    }));
    put(&well);
    assert!(quoted.is_ok(), "{last:#}");
}

/// As on kubeadm: the runtime stops, while the kubelet renews its lease and the API server runs on.
pub(crate) fn not_ready_node(stage: &Stage) {
    let talos = ("    talos: { talosconfig: talosconfig, context: lab }\n", "");
    let config = stage.config("not-ready", &[talos]);
    let only_kubernetes = stage.config("only-kubernetes", &[talos, ("    etcd: {", "    # etcd: {")]);
    await_that("the cluster is healthy without a credential for etcd", Duration::from_secs(60), || {
        let (code, report) = stage.check(&only_kubernetes);
        let is_named = report["sentence"].as_str().is_some_and(|text| text.contains("etcd is not monitored directly"));
        (code, &report["state"]) == (0, &"well".into()) && is_named
    });
    // containerd cannot start while a directory has its socket's name. A hung runtime would not do: the kubelet sends
    // no status until its request times out, after two minutes.
    let socket = stage.lab.layout().containerd_socket(Node::Cp2);
    std::fs::remove_file(&socket).unwrap();
    std::fs::create_dir(&socket).unwrap();
    let root = serde_json::json!({"finding": "node-not-ready", "scope": "cp2"});
    let mut report = serde_json::Value::Null;
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        stage.lab.break_(Fault::Kill(Node::Cp2, defib_lab::Part::Containerd)).unwrap();
        await_that("the node is NotReady", Duration::from_secs(180), || {
            // Each check makes new connections, and the kubelet reports only every 10 s.
            std::thread::sleep(Duration::from_secs(1));
            let code;
            (code, report) = stage.check(&config);
            (code, &report["root"]) == (5, &root)
        });
    }));
    std::fs::remove_dir(&socket).unwrap();
    assert!(outcome.is_ok(), "{report:#}");
    await_that("the node is Ready again", Duration::from_secs(180), || {
        std::thread::sleep(Duration::from_secs(1));
        stage.check(&config).0 == 0
    });
}
