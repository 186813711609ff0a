//! The other labs run etcd 3.6. This repeats the basics on the versions before and after it.

use std::time::Duration;

use defib_lab::{LabComponent, LabFault, LabNode, LabUpOptions};
use etcd_client::{AlarmAction, AlarmOptions, AlarmType, CompactionOptions};
use serde_json::Value;

use crate::backups::{WITHOUT_VIP_AND_TALOS, assert_etcdutl_agrees, list_backups, with_etcd_and_apiservers};
use crate::etcd_quota::EtcdTestClient;
use crate::support::{E2eContext, TestConfig, run_successfully, wait_until};

const TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) fn etcd_3_5() {
    test_version("3.5");
}

pub(crate) fn etcd_3_7() {
    test_version("3.7");
}

fn test_version(version: &'static str) {
    with_etcd_and_apiservers(&LabUpOptions { etcd_version: Some(version), ..LabUpOptions::default() }, |e2e| {
        let schedule = ("    etcd: {", "    snapshots: { every: 1h, folder: kept }\n    etcd: {");
        let config = &e2e.write_config("versions", &[&WITHOUT_VIP_AND_TALOS[..], &[schedule]].concat());
        let status = on_member(e2e, LabNode::Cp1, async |etcd| {
            etcd.request(|client| async move { client.maintenance_client().status().await }).await
        });
        assert!(status.unwrap().version().starts_with(version));
        let mut daemon = e2e.spawn_daemon(config);
        await_state(e2e, config, "well", None);

        let backups = || list_backups(e2e.defib_command(config, &[]));
        wait_until("a backup is taken", TIMEOUT, || !backups().is_empty());
        let backup = backups().remove(0);
        assert!(backup["record"]["verdict"] == "good" && backup["record"]["cluster_uid"].is_string(), "{backup}");
        assert_etcdutl_agrees(
            &config.config_file.with_file_name("kept").join(backup["name"].as_str().unwrap()),
            &backup["record"],
        );

        let stopped = [LabNode::Cp2, LabNode::Cp3];
        stopped.into_iter().for_each(|node| e2e.lab.inject_fault(LabFault::Kill(node, LabComponent::Etcd)).unwrap());
        await_state(e2e, config, "outage", Some("etcd-quorum-lost"));
        save_snapshot(e2e, config, "without-quorum.db");
        stopped.into_iter().for_each(|node| e2e.lab.start_component_without_kubelet(node, LabComponent::Etcd).unwrap());
        await_state(e2e, config, "well", None);

        on_member(e2e, LabNode::Cp1, async |etcd| etcd.fill_quota().await);
        await_state(e2e, config, "outage", Some("etcd-no-space"));
        save_snapshot(e2e, config, "without-space.db");
        reclaim_space(e2e);
        wait_until("etcd-no-space closes", TIMEOUT, || daemon.has_finding_change("etcd-no-space", "cleared"));
        assert!(daemon.terminate().success());
    });
}

fn on_member<T: Send>(e2e: &E2eContext, node: LabNode, work: impl AsyncFnOnce(EtcdTestClient) -> T + Send) -> T {
    e2e.run_on_defib_host(async move || work(EtcdTestClient::new(e2e, node)).await)
}

/// Waits until the daemon and `check` agree.
fn await_state(e2e: &E2eContext, config: &TestConfig, state: &str, finding: Option<&str>) {
    let matches = |report: &Value| {
        let mut findings = report["findings"].as_array().into_iter().flatten();
        report["state"] == state && finding.is_none_or(|name| findings.any(|finding| finding["finding"] == name))
    };
    wait_until(&format!("{state} with {finding:?}"), TIMEOUT, || {
        matches(&e2e.run_status_json(config)) && matches(&e2e.run_check_json(config).1)
    });
}

fn save_snapshot(e2e: &E2eContext, config: &TestConfig, name: &str) {
    let file = config.config_file.with_file_name(name);
    let screen = run_successfully(e2e.defib_command(config, &["snapshot", file.to_str().unwrap()]));
    assert!(screen.contains("verified SHA-256"), "{screen}");
    let content = defib_backups::database::inspect(&std::fs::File::open(&file).unwrap()).unwrap();
    assert_etcdutl_agrees(&file, &serde_json::json!({ "revision": content.revision, "counts": content.counts }));
}

fn reclaim_space(e2e: &E2eContext) {
    for node in LabNode::CONTROL_PLANES {
        let steps = |mut client: etcd_client::Client| async move {
            let revision = client.status().await?.header().unwrap().revision();
            // Fails for the second and third member, because the first has compacted all.
            let _ = client.compact(revision, Some(CompactionOptions::new().with_physical())).await;
            client.defragment().await.map(drop)
        };
        on_member(e2e, node, async |etcd| etcd.request(steps).await.unwrap());
    }
    let disarm = |mut client: etcd_client::Client| async move {
        for alarm in client.alarm(AlarmAction::Get, AlarmType::None, None).await?.alarms() {
            let mut options = AlarmOptions::new();
            options.with_member(alarm.member_id());
            client.alarm(AlarmAction::Deactivate, AlarmType::Nospace, Some(options)).await?;
        }
        Ok(())
    };
    on_member(e2e, LabNode::Cp1, async |etcd| etcd.request(disarm).await.unwrap());
}
