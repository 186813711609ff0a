//! `defib check` against real components, healthy and unhealthy.
//!
//! `write_config` copies the lab's defib.yaml under a new name, with the given text replacements.

use std::time::Duration;

use defib_harness::exit_codes::{EXIT_DEGRADED, EXIT_OUTAGE, EXIT_UNKNOWN};
use defib_lab::{LabFault, LabNode, fault};

use crate::support::{E2eContext, wait_until};

pub(crate) fn reports_healthy_cluster(e2e: &E2eContext) {
    let config = e2e.write_config("healthy", &[]);
    let (code, report) = e2e.run_check_json(&config);
    assert_eq!((code, &report["verdict"]), (0, &"healthy".into()), "{report:#}");
    assert_eq!(report["nodes"], serde_json::json!(["cp1", "cp2", "cp3"]));
    let failed: Vec<_> =
        report["probes"].as_array().unwrap().iter().filter(|probe| probe["outcome"] != "healthy").collect();
    // The lab's credential lacks defib's role. That leaves one probe per node unchecked, and the verdict unchanged.
    let outcomes = Vec::from_iter(failed.iter().map(|probe| (probe["kind"].as_str(), probe["outcome"].as_str())));
    assert_eq!(outcomes, [(Some("apiserver.keys"), Some("unknown")); 3], "{failed:?}");

    let text = String::from_utf8(e2e.run_defib(&config, &["check"]).stdout).unwrap();
    assert!(text.contains("service-account-keys-differ") || text.contains("checks could not run"), "{text}");
    let first = text.lines().next().unwrap();
    assert!(first.starts_with("✓ HEALTHY (lab") || first.starts_with("! AT RISK (lab"), "{text}");
    assert!(text.lines().count() <= 30 && text.lines().all(|line| line.chars().count() <= 80), "{text}");
}

pub(crate) fn unknown_without_credentials(e2e: &E2eContext) {
    let config = e2e.write_config("blind", &[("pki/defib-kubernetes.key", "pki/no-such.key")]);
    let (code, report) = e2e.run_check_json(&config);
    assert_eq!((code, &report["verdict"]), (EXIT_UNKNOWN, &"unknown".into()), "{report:#}");
    let reasons = report["unknown"].to_string();
    assert!(reasons.contains("no-such.key"), "the missing file is named: {reasons}");
}

pub(crate) fn finds_hung_etcd_member(e2e: &E2eContext) {
    let config = e2e.write_config("hung", &[]);
    let hung = LabFault::Hang(LabNode::Cp2, Some(defib_lab::LabComponent::Etcd));
    e2e.lab.inject_fault(hung).unwrap();
    // An outage if the VIP is on that node at this moment; unknown while the others elect a leader.
    let expected_results = [(EXIT_DEGRADED, "degraded".into()), (EXIT_OUTAGE, "outage".into())];
    let root_cause = serde_json::json!({"finding": "etcd-member-hung", "scope": "cp2"});
    wait_until("the hung member is the root cause", Duration::from_secs(60), || {
        let (code, report) = e2e.run_check_json(&config);
        expected_results.contains(&(code, report["state"].clone())) && report["root"] == root_cause
    });
    e2e.lab.remove_fault(hung).unwrap();
}

pub(crate) fn finds_frozen_machine(e2e: &E2eContext) {
    let config = e2e.write_config("frozen", &[]);
    e2e.lab.inject_fault(fault::LabFault::FreezeAndDisconnect(LabNode::Cp3)).unwrap();
    // The VIP may have been on the frozen node; it moves to another one when the lease expires.
    let mut last_report = serde_json::Value::Null;
    wait_until("the VIP is served by a healthy node", Duration::from_secs(90), || {
        let (code, report) = e2e.run_check_json(&config);
        last_report = report;
        let count_degraded = |findings: &Vec<serde_json::Value>| {
            findings.iter().filter(|finding| finding["class"] == "degraded").count()
        };
        code == EXIT_DEGRADED
            && last_report["findings"].as_array().is_some_and(|findings| count_degraded(findings) == 1)
    });
    e2e.lab.remove_fault(LabFault::FreezeAndDisconnect(LabNode::Cp3)).unwrap();
    assert_eq!(
        last_report["root"],
        serde_json::json!({"finding": "machine-unreachable", "scope": "cp3"}),
        "{last_report:#}"
    );
    let unknown = last_report["unknown"].to_string();
    assert!(unknown.contains("apiserver-down"), "an unreachable node's API server is unknown, not down: {unknown}");
}

/// An API server with an unknown flag: the cause of its exit is in the last lines of its dead container's log.
pub(crate) fn reports_apiserver_exit_reason(e2e: &E2eContext) {
    let config = e2e.write_config("last-words", &[]);
    let manifest = e2e.lab.layout().node_dir(LabNode::Cp2).join("manifests/kube-apiserver.yaml");
    let valid = std::fs::read_to_string(&manifest).unwrap();
    let invalid = valid.replacen("    volumeMounts:\n", "    - --no-such-flag=1\n    volumeMounts:\n", 1);
    assert_ne!(valid, invalid, "{valid}");
    // A kubelet whose pod is replaced while it starts waits 123 s for the old pod's volumes, and lets it run.
    wait_until("the kubelet has its pods' volumes", Duration::from_secs(60), || {
        let log = std::fs::read_to_string(
            e2e.lab.layout().component_log_file(LabNode::Cp2, defib_lab::LabComponent::Kubelet),
        )
        .unwrap();
        log.rsplit_once("Started kubelet").is_some_and(|(_, since)| since.contains("Finished populating initial"))
    });
    // The kubelet must not read half a file.
    let write_manifest = |text: &str| {
        let temp = manifest.with_file_name(".kube-apiserver.yaml");
        std::fs::write(&temp, text).unwrap();
        std::fs::rename(&temp, &manifest).unwrap();
    };
    write_manifest(&invalid);
    let mut last_report = serde_json::Value::Null;
    let wait_result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        wait_until("the unknown flag is quoted", Duration::from_secs(120), || {
            (_, last_report) = e2e.run_check_json(&config);
            let findings = last_report["findings"].as_array().into_iter().flatten();
            findings
                .into_iter()
                .any(|finding| finding["text"].as_str().is_some_and(|text| text.contains("no-such-flag")))
        });
    }));
    write_manifest(&valid);
    assert!(wait_result.is_ok(), "{last_report:#}");
}
