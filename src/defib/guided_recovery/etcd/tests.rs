//! Every refusal and proof. `tests/e2e/kubeadm/etcd_recovery.rs` tests the steps on real nodes.

use std::time::Duration;

use defib_backups::database::DatabaseContent;
use defib_clusters::guided_recovery::etcd_node_state::{
    DatabaseState, DatabaseSummary, EtcdNodeState, ListedMember, MemberReport, MemberStatus, ResponseHeader,
};
use defib_config::NodeConfig;

use defib_engine::observation::ClusterUid;

use super::plan::{RecoveryPlan, RecoveryStep, RestoreSource};
use super::plan_store::PlanStore;
use super::planner::{ClusterApiPause, Planner, Request};
use super::refusal::Refusal;
use super::replacement::ProofOfDamage;
use super::snapshot::SnapshotOrigin;
use super::survey::{InspectedNode, Survey};
use crate::guided_recovery::RecoveryError;

pub(super) const ORIGINAL_UID: ClusterUid = ClusterUid::Known(1);

pub(super) fn config(number: u8) -> NodeConfig {
    NodeConfig::new(format!("cp{number}"), [192, 0, 2, number].into())
}

fn member(number: u8) -> ListedMember {
    let peer_urls = vec![format!("https://192.0.2.{number}:2380")];
    ListedMember { id: number.into(), name: format!("cp{number}"), peer_urls, is_learner: false }
}

pub(super) fn intact(revision: u64) -> DatabaseState {
    DatabaseState::Intact(DatabaseSummary { revision, key_count: None })
}

pub(super) fn stopped(number: u8, database: DatabaseState) -> InspectedNode {
    let member = member(number);
    let state = EtcdNodeState {
        member_name: member.name,
        peer_url: member.peer_urls.concat(),
        database,
        cluster_uid: ORIGINAL_UID,
        ..Default::default()
    };
    InspectedNode::new(&config(number), state).unwrap()
}

/// Clusters with different member counts get different IDs.
pub(super) fn serving(number: u8, revision: u64, members: &[u8]) -> InspectedNode {
    let header = ResponseHeader { cluster_id: members.len() as u64, revision };
    let status = Some(MemberStatus { header, errors: Vec::new() });
    let mut node = stopped(number, DatabaseState::InUse);
    node.state.is_running = true;
    node.state.report =
        MemberReport { status, members: members.iter().copied().map(member).collect(), has_quorum: true };
    node
}

pub(super) fn leaderless(number: u8, revision: u64) -> InspectedNode {
    let mut node = serving(number, revision, &[1, 2, 3]);
    node.state.report.has_quorum = false;
    node.state.database = intact(revision);
    node
}

fn healthy(number: u8) -> InspectedNode {
    serving(number, 100, &[1, 2, 3])
}

fn decide_replacement(
    target: &InspectedNode,
    others: &[InspectedNode],
    hashes: &[u32],
) -> Result<ProofOfDamage, Refusal> {
    let survey = Survey { nodes: others.iter().chain([target]).cloned().collect(), ..Survey::default() };
    let request = Request::default();
    let replacement = Planner::new(&survey, &request).replacement(&target.name()).map_err(|refused| refused.reason)?;
    replacement.healthy.prove_damage(target, hashes)
}

fn check_quorum_is_lost(nodes: &[InspectedNode], powered_off: &[&NodeConfig]) -> Result<(), Refusal> {
    let powered_off = powered_off.iter().copied().cloned().collect();
    Survey { nodes: nodes.to_vec(), powered_off, ..Survey::default() }.check_quorum_is_lost(&Vec::from_iter(nodes))
}

/// Returns the source of a restore. The nodes up to cp3 that are not given are powered off.
fn decide_restore(nodes: &[InspectedNode], skips_wait: bool) -> Result<String, Refusal> {
    let powered_off = (1..=3).map(config).filter(|off| nodes.iter().all(|node| node.name() != off.name)).collect();
    let survey = Survey { nodes: nodes.to_vec(), powered_off, ..Survey::default() };
    let request = Request { skips_wait, ..Request::default() };
    Planner::new(&survey, &request).restore().map(|restore| restore.source.name()).map_err(|refused| refused.reason)
}

fn empty_cluster(number: u8, revision: u64) -> InspectedNode {
    let mut node = serving(number, revision, &[number]);
    node.state.cluster_uid = ClusterUid::Missing;
    node
}

#[test]
fn address_must_lead_to_the_configured_node() {
    let state = || stopped(11, intact(1)).state;
    assert!(matches!(InspectedNode::new(&config(1), state()), Err(Refusal::WrongNode { .. })));
    assert!(InspectedNode::new(&NodeConfig { name: "alias".into(), ..config(11) }, state()).is_ok());
    assert!(InspectedNode::new(&NodeConfig { name: "cp11".into(), ..config(1) }, state()).is_ok());
}

#[test]
fn restore_requires_that_quorum_cannot_return() {
    let check = |first, second| check_quorum_is_lost(&[first, second], &[&config(3)]);
    assert_eq!(check(leaderless(1, 9), stopped(2, intact(9))), Ok(()));
    assert_eq!(check(stopped(1, intact(9)), healthy(2)), Err(Refusal::HasQuorum("cp2".into())));
    let starting = |number| {
        let mut node = leaderless(number, 9);
        node.state.report = MemberReport::default();
        node
    };
    assert_eq!(check(starting(1), stopped(2, intact(9))), Ok(()));
    for first in [starting(1), leaderless(1, 9)] {
        assert_eq!(check(first, starting(2)), Err(Refusal::MajorityRunning(vec!["cp1".into(), "cp2".into()])));
    }
}

#[test]
fn restore_accounts_for_every_member_that_has_started() {
    let mut nodes = [leaderless(1, 9)];
    assert_eq!(check_quorum_is_lost(&nodes, &[&config(2)]), Err(Refusal::UnconfiguredMember("cp3".into())));
    nodes[0].state.report.members = vec![member(1), ListedMember { name: String::new(), ..member(2) }];
    assert_eq!(check_quorum_is_lost(&nodes, &[]), Ok(()));
}

#[test]
fn restore_waits_ten_minutes_after_the_last_write() {
    let mut nodes = [stopped(1, intact(8)), leaderless(2, 9)];
    nodes[0].state.time_since_last_write = Some(Duration::from_secs(9000));
    for (seconds, is_allowed) in [(None, false), (Some(599), false), (Some(600), true)] {
        nodes[1].state.time_since_last_write = seconds.map(Duration::from_secs);
        assert_eq!(decide_restore(&nodes, false).is_ok(), is_allowed, "{seconds:?}");
    }
}

#[test]
fn restore_does_not_wait_for_members_without_data() {
    let nodes = [empty_cluster(1, 80), stopped(2, DatabaseState::Missing), leaderless(3, 5_215)];
    assert_eq!(decide_restore(&nodes, false), Ok("cp3".into()));
}

#[test]
fn chosen_node_is_the_source_and_newer_data_is_backed_up() {
    let nodes = vec![stopped(1, intact(900)), stopped(2, intact(500)), stopped(3, intact(499))];
    let survey = Survey { nodes, ..Survey::default() };
    let request = Request { source_node: Some("cp2".into()), skips_wait: true, ..Request::default() };
    let restore = Planner::new(&survey, &request).restore().unwrap();
    assert_eq!((restore.source.name(), restore.newest_revision), ("cp2".into(), 500));
    assert_eq!(Vec::from_iter(restore.discarded.into_iter().flat_map(|history| history.nodes)), ["cp1"]);
}

#[test]
fn cluster_api_must_be_paused() {
    let is_allowed = |pause, is_managed, is_cluster_api_declared_paused| {
        Request { is_cluster_api_declared_paused, ..Request::default() }.check_cluster_api(pause, is_managed).is_ok()
    };
    assert!(is_allowed(ClusterApiPause::NotConfigured, false, false));
    assert!(is_allowed(ClusterApiPause::Paused, true, false));
    assert!(!is_allowed(ClusterApiPause::NotPaused, true, true));
    for pause in [ClusterApiPause::NotConfigured, ClusterApiPause::Unreadable] {
        assert!(!is_allowed(pause, true, false) && is_allowed(pause, true, true));
    }
}

#[test]
fn survivor_has_the_newest_intact_database() {
    let select = |nodes: &[InspectedNode]| decide_restore(nodes, true);
    assert_eq!(select(&[leaderless(1, 8), stopped(2, intact(9))]), Ok("cp2".into()));
    assert_eq!(select(&[stopped(1, intact(9)), leaderless(2, 9), stopped(3, intact(9))]), Ok("cp2".into()));
    let unusable = [stopped(1, DatabaseState::Damaged), stopped(2, DatabaseState::Missing)];
    assert_eq!(select(&unusable), Err(Refusal::NoIntactDatabase));
    let mut moved = stopped(1, DatabaseState::Missing);
    moved.state.is_data_moved_aside = true;
    assert_eq!(select(&[moved, stopped(2, intact(8))]), Err(Refusal::DataMovedAside("cp1".into())));
    let mut node = leaderless(1, 9);
    node.state.report.status.as_mut().unwrap().errors.push("memberID:2 alarm:CORRUPT".into());
    assert_eq!(select(&[node]), Err(Refusal::CorruptAlarm("cp1".into())));
}

#[test]
fn replacement_requires_proof_of_damage() {
    let decide = |target, hashes: &[u32]| decide_replacement(&target, &[healthy(1), healthy(2)], hashes);
    let no_proof = Err(Refusal::NoProofOfDamage("cp3".into()));
    assert_eq!(decide(healthy(3), &[7, 7, 7]), no_proof);
    assert_eq!(decide(stopped(3, intact(90)), &[7, 7]), no_proof);
    let mut running = leaderless(3, 90);
    running.state.database = DatabaseState::Damaged;
    assert_eq!(decide(running, &[7, 7]), no_proof);

    assert_eq!(decide(healthy(3), &[7, 7, 8]), Ok(ProofOfDamage::HashDiffers));
    assert_eq!(decide(healthy(3), &[7, 8, 8]), Err(Refusal::OtherMembersDisagree));
    assert_eq!(decide(stopped(3, DatabaseState::Missing), &[7, 7]), Ok(ProofOfDamage::DatabaseMissing));
    assert_eq!(decide(stopped(3, DatabaseState::Damaged), &[7, 7]), Ok(ProofOfDamage::DatabaseDamaged));
    assert_eq!(decide(empty_cluster(3, 5), &[7, 7]), Ok(ProofOfDamage::NotAMember));
    let mut with_same_cluster_id = healthy(3);
    with_same_cluster_id.state.report.members = vec![member(3)];
    with_same_cluster_id.state.cluster_uid = ClusterUid::Missing;
    assert_eq!(decide(with_same_cluster_id, &[7, 7]), Ok(ProofOfDamage::NotAMember));
    let mut crashed = stopped(3, intact(90));
    crashed.state.damaged_data_error = Some("crc mismatch");
    assert_eq!(decide(crashed, &[7, 7]), Ok(ProofOfDamage::FatalError("crc mismatch")));
}

#[test]
fn replacement_requires_healthy_other_members() {
    let refusal = |target, others: &[InspectedNode]| decide_replacement(&target, others, &[7, 7, 8]).unwrap_err();
    assert_eq!(refusal(healthy(3), &[leaderless(1, 9)]), Refusal::NoQuorumWithout("cp3".into()));
    assert_eq!(refusal(serving(3, 100, &[1, 3]), &[serving(1, 100, &[1, 3])]), Refusal::NoQuorumWithout("cp3".into()));
    assert_eq!(refusal(healthy(3), &[healthy(1)]), Refusal::OtherMemberUnhealthy("https://192.0.2.2:2380".into()));
    let diverged = Refusal::Diverged(vec!["cp1".into(), "cp2".into()]);
    assert_eq!(refusal(healthy(3), &[serving(1, 5, &[1]), healthy(2)]), diverged);
    // Without a member list, every node would seem to be outside the cluster.
    let target = stopped(3, DatabaseState::Damaged);
    assert_eq!(refusal(target, &[serving(1, 100, &[])]), Refusal::OtherMemberUnhealthy("cp1".into()));
}

#[test]
fn replacement_never_joins_a_cluster_with_older_data() {
    let restored = serving(1, 1_000_000_100, &[1]);
    let result = decide_replacement(&restored, &[healthy(2), healthy(3)], &[7, 7]);
    assert_eq!(result, Err(Refusal::Diverged(vec!["cp2".into(), "cp1".into()])));
    let wiped_and_survivor = [empty_cluster(1, 5), leaderless(2, 100)];
    let result = decide_replacement(&stopped(3, DatabaseState::Damaged), &wiped_and_survivor, &[7]);
    assert_eq!(result, Err(Refusal::BestDataHasNoQuorum("cp2".into())));
}

fn restore_plan(revision: u64, newest_revision: u64) -> RecoveryPlan {
    let data = RestoreSource {
        snapshot_sha256: None,
        snapshot_file: None,
        opened_snapshot: None,
        taken_at_ms: None,
        revision,
        key_count: None,
        newest_revision,
        powered_off_nodes: vec![],
    };
    RecoveryPlan::for_restore(
        data,
        healthy(2).identity,
        [1, 2].map(|number| healthy(number).identity).into(),
        Vec::new(),
    )
}

#[test]
fn revision_rises_above_that_of_an_earlier_restore() {
    assert!(
        restore_plan(100, 1_000_000_500).steps.contains(&RecoveryStep::PrepareRestore { revision_bump: 2_000_000_400 })
    );
}

#[test]
fn store_is_exclusive_and_keeps_an_unreadable_plan() {
    let dir = tempfile::tempdir().unwrap();
    let store = PlanStore::open(dir.path().to_owned()).unwrap();
    let second = PlanStore::open(dir.path().to_owned());
    assert!(matches!(second, Err(RecoveryError::EtcdRefused(refused)) if refused.reason == Refusal::AlreadyRunning));
    let plan = RecoveryPlan { completed_steps: 3, ..restore_plan(9, 9) };
    store.save(&plan).unwrap();
    let loaded = store.load_unfinished().unwrap().unwrap();
    assert_eq!((loaded.completed_steps, &loaded.steps), (3, &plan.steps));
    store.archive(&plan).unwrap();
    assert!(store.load_unfinished().unwrap().is_none());

    std::fs::write(store.unfinished_plan_file(), "{").unwrap();
    assert!(matches!(store.load_unfinished(), Err(RecoveryError::LocalFile(file, _)) if file.exists()));
}

#[test]
fn unfinished_plan_of_the_previous_release_loads() {
    let mut stored = serde_json::to_value(restore_plan(9, 9)).unwrap();
    let keys = ["created_at", "procedure", "source", "changed_nodes", "unchanged_nodes", "steps", "completed_steps"];
    stored.as_object_mut().unwrap().retain(|key, _| keys.contains(&key.as_str()));
    stored["procedure"]["restore"].as_object_mut().unwrap().remove("opened_snapshot").unwrap();
    assert_eq!(serde_json::from_value::<RecoveryPlan>(stored).unwrap().steps, restore_plan(9, 9).steps);
}

#[test]
fn snapshot_is_compared_with_what_defib_remembers_or_else_with_the_nodes() {
    use ClusterUid::{Known, Missing, Unknown};
    use SnapshotOrigin::{OtherCluster, ThisCluster};
    let new_cluster = || {
        let mut node = serving(1, 5, &[1]);
        node.state.cluster_uid = Known(2);
        node
    };
    let lost = |number| stopped(number, DatabaseState::Missing);
    for (cluster_uid, remembered, nodes, expected) in [
        (ORIGINAL_UID, Unknown, vec![lost(1), leaderless(2, 50)], ThisCluster),
        (Known(9), Unknown, vec![lost(1), leaderless(2, 50)], OtherCluster),
        (Missing, ORIGINAL_UID, vec![lost(1)], OtherCluster),
        (Unknown, ORIGINAL_UID, vec![lost(1)], SnapshotOrigin::Unknown),
        (ORIGINAL_UID, Unknown, vec![lost(1), lost(2)], SnapshotOrigin::Unknown),
        (ORIGINAL_UID, Unknown, vec![new_cluster(), lost(2)], SnapshotOrigin::Unknown),
        (ORIGINAL_UID, Unknown, vec![new_cluster()], OtherCluster),
        (ORIGINAL_UID, ORIGINAL_UID, vec![new_cluster()], ThisCluster),
        (Known(2), ORIGINAL_UID, vec![new_cluster()], OtherCluster),
    ] {
        let snapshot = DatabaseContent { cluster_uid, revision: 100, ..DatabaseContent::default() };
        let survey = Survey { nodes, ..Survey::default() };
        assert_eq!(SnapshotOrigin::of(&snapshot, remembered, &survey), expected, "{cluster_uid:?} {remembered:?}");
    }
}
