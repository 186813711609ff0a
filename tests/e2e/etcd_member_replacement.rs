//! A real etcd member whose database was corrupted rejoins on an operator's request. A member that only has a false
//! CORRUPT alarm is left alone.
//!
//! etcd periodically compares its members' databases and raises the alarm itself; here the test raises it immediately.
//! The database is really modified and compared. The lab simulates how Talos wipes the machine and rejoins it.

use std::path::PathBuf;
use std::time::Duration;

use defib_harness::exit_codes::{EXIT_NOT_RECOVERED, EXIT_USAGE};
use defib_lab::fault::LabFault;
use defib_lab::{LabComponent, LabNode};
use etcd_client::{AlarmAction, AlarmOptions, AlarmType, GetOptions};

use crate::etcd_quota::EtcdTestClient;
use crate::support::{E2eContext, TestConfig, parse_json_stdout, wait_until};

const CORRUPTED_NODE: LabNode = LabNode::Cp3;
const KEY: &str = "defib/e2e/replaced";
const VALUE: &[u8] = b"what every member of this etcd keeps";
const CORRUPTED_VALUE: &[u8] = b"what one member of this etcd changed";
/// The time for a member to come back, on a busy machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ListedMember {
    name: String,
    id: u64,
    is_learner: bool,
}

fn members(e2e: &E2eContext) -> Vec<ListedMember> {
    let mut members: Vec<ListedMember> = e2e.run_on_defib_host(async || {
        let list = |client: etcd_client::Client| async move { client.cluster_client().member_list().await };
        let list = EtcdTestClient::new(e2e, LabNode::Cp1).request(list).await.unwrap();
        list.members()
            .iter()
            .map(|member| ListedMember {
                name: member.name().to_owned(),
                id: member.id(),
                is_learner: member.is_learner(),
            })
            .collect()
    });
    members.sort();
    members
}

/// Reads the test key from this member's local store.
fn local_value(e2e: &E2eContext, node: LabNode) -> Option<Vec<u8>> {
    e2e.run_on_defib_host(async || {
        let options = || Some(GetOptions::new().with_serializable());
        let get = |client: etcd_client::Client| async move { client.kv_client().get(KEY, options()).await };
        let response = EtcdTestClient::new(e2e, node).request(get).await.ok()?;
        response.kvs().first().map(|kv| kv.value().to_vec())
    })
}

fn raise_corrupt_alarm(e2e: &E2eContext, id: u64) {
    e2e.run_on_defib_host(async || {
        let raise = |client: etcd_client::Client| async move {
            let mut options = AlarmOptions::new();
            options.with_member(id);
            client.maintenance_client().alarm(AlarmAction::Activate, AlarmType::Corrupt, Some(options)).await
        };
        EtcdTestClient::new(e2e, LabNode::Cp1).request(raise).await.unwrap();
    });
}

/// Returns every offset of `text` in a member's database file.
fn find_offsets(database: &PathBuf, text: &[u8]) -> Vec<usize> {
    let bytes = std::fs::read(database).unwrap();
    let first = text[0];
    let candidates = bytes.iter().enumerate().filter(|(_, byte)| **byte == first).map(|(offset, _)| offset);
    candidates.filter(|offset| bytes[*offset..].starts_with(text)).collect()
}

/// Kills the member, and changes its database before it is started again.
fn corrupt_database(e2e: &E2eContext) {
    use std::os::unix::fs::FileExt;

    let database = e2e.lab.layout().node_dir(CORRUPTED_NODE).join("etcd/member/snap/db");
    // Until then a restart would rewrite the value from the WAL.
    wait_until("the member's database has the value", RECOVERY_TIMEOUT, || !find_offsets(&database, VALUE).is_empty());
    e2e.lab.inject_fault(LabFault::Kill(CORRUPTED_NODE, LabComponent::Etcd)).unwrap();
    let file = std::fs::File::options().write(true).open(&database).unwrap();
    let offsets = find_offsets(&database, VALUE);
    offsets.iter().for_each(|offset| file.write_all_at(CORRUPTED_VALUE, *offset as u64).unwrap());
    file.sync_all().unwrap();
    wait_until("the member serves the corrupted value", RECOVERY_TIMEOUT, || {
        local_value(e2e, CORRUPTED_NODE).as_deref() == Some(CORRUPTED_VALUE)
    });
}

pub(crate) fn replaces_corrupt_member(e2e: &E2eContext) {
    assert_eq!(VALUE.len(), CORRUPTED_VALUE.len());
    let config = |name| e2e.write_config(name, &[("context: lab", "context: admin")]);
    let reset_calls = || {
        e2e.lab
            .read_talos_calls(CORRUPTED_NODE)
            .unwrap()
            .into_iter()
            .filter(|call| call.rpc == "Reset")
            .collect::<Vec<_>>()
    };
    let before = members(e2e);
    let earlier_reset_count = reset_calls().len();
    let (others, target): (Vec<ListedMember>, Vec<ListedMember>) =
        before.iter().cloned().partition(|member| member.name != CORRUPTED_NODE.name());
    let [ListedMember { id, is_learner: false, .. }] = target.as_slice() else { panic!("{before:?}") };
    e2e.run_on_defib_host(async || {
        let put = |client: etcd_client::Client| async move { client.kv_client().put(KEY, VALUE, None).await.map(drop) };
        EtcdTestClient::new(e2e, LabNode::Cp1).request(put).await.unwrap();
    });
    let recover = |config: &TestConfig, extra_args: &str| {
        let line = format!(
            "recover --playbook replace-corrupt-member --node cp3 --skip-wait --wait 6m --output json{extra_args}"
        );
        let output = e2e.run_defib(config, &line.split(' ').collect::<Vec<_>>());
        let stderr = String::from_utf8_lossy(&output.stderr);
        let report = parse_json_stdout(&output);
        (output.status.code(), report["result"].as_str().unwrap().to_owned(), format!("{report:#}\n{stderr}"))
    };

    raise_corrupt_alarm(e2e, *id);
    let first_config = config("replace-called");
    let (code, result, details) = recover(&first_config, " --yes");
    assert_eq!((code, result.as_str()), (Some(EXIT_USAGE), "declined"), "--confirm is required: {details}");
    let (code, result, details) = recover(&first_config, " --yes --confirm cp3");
    assert_eq!((code, result.as_str()), (Some(EXIT_NOT_RECOVERED), "not-recovered"), "{details}");
    assert!(
        details.contains("matches its peers, so it is not corrupt") && details.contains("Completed so far: no changes"),
        "{details}"
    );
    assert_eq!(
        (members(e2e), reset_calls().len()),
        (before.clone(), earlier_reset_count),
        "a false alarm replaces no member"
    );

    corrupt_database(e2e);
    // The playbook may run once in six hours, so use a new configuration with an empty journal.
    let second_config = config("replace");
    let (code, result, details) = recover(&second_config, " --yes --confirm cp3");
    assert_eq!((code, result.as_str()), (Some(0), "recovered"), "{details}");
    wait_until("the new member is a voting member", RECOVERY_TIMEOUT, || {
        members(e2e).len() == 3 && members(e2e).iter().all(|member| !member.is_learner)
    });
    let after = members(e2e);
    assert!(others.iter().all(|member| after.contains(member)), "{before:?} {after:?}");
    assert!(after.iter().all(|member| member.id != *id), "the member has a new ID: {after:?}");
    assert_eq!(local_value(e2e, CORRUPTED_NODE).as_deref(), Some(VALUE), "the member has its peers' data");
    let calls: Vec<_> = reset_calls()
        .split_off(earlier_reset_count)
        .into_iter()
        .map(|call| (call.argument, call.caller_roles, call.grpc_status))
        .collect();
    assert_eq!(calls, [("EPHEMERAL".to_owned(), "os:admin".to_owned(), "OK".to_owned())]);
    assert_snapshot_has_original_value(&second_config);
}

fn assert_snapshot_has_original_value(config: &TestConfig) {
    let evidence = std::fs::read_dir(config.journal_dir.join("evidence")).unwrap().flatten().map(|entry| entry.path());
    let snapshots: Vec<PathBuf> =
        evidence.filter(|path| path.extension().is_some_and(|extension| extension == "db")).collect();
    let [snapshot] = snapshots.as_slice() else { panic!("{snapshots:?}") };
    assert!(!find_offsets(snapshot, VALUE).is_empty(), "the snapshot has the original value");
}
