//! Replaces an unusable etcd member: removes it if it is still listed, and erases its machine's data so that it rejoins
//! as a new member.
//!
//! Nothing is changed until every other member has responded, all of them list the same members, and a snapshot is
//! complete. A listed member is removed only if the CORRUPT alarm names this member alone and its store differs from
//! all other stores, which must be equal at the same revision. The machine is erased only after that, once the other
//! members have a leader.
//!
//! Erases the EPHEMERAL partition of that one machine, and ETCD if that is a separate partition. Erasing needs a
//! credential with `os:admin`, which this module does not provide. Talos rejoins etcd by itself after the reboot.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use defib_engine::interface::event::StepExecutionPermit;
use defib_engine::interface::record::StepOutcome;
use defib_engine::observation::EtcdStatus;
use defib_system::timeout_clock::StallExcludingInstant;

use super::NodeNameAndEtcdClient;
use super::step_outcome::{self, StepError};
use crate::client::etcd::{EtcdMemberClient, EtcdStoreHash};
use crate::client::talos::TalosClient;

const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for hashing a member's whole store. etcd recommends at most 8 GiB.
const HASH_TIMEOUT: Duration = Duration::from_secs(120);
/// The stores are compared up to this many times, because a follower may not have a revision yet, or may be compacting.
const HASH_ATTEMPTS: u32 = 5;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for Talos to begin the reset.
const RESET_TIMEOUT: Duration = Duration::from_secs(30);
/// The only role for which Talos performs a reset.
const ADMIN_ROLE: &str = "os:admin";

/// An entry of etcd's member list.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ListedMember {
    id: u64,
    is_learner: bool,
}

/// A peer's node name, its status, and the member list that it reports.
type PeerReport<'a> = (&'a str, &'a EtcdStatus, &'a [ListedMember]);

/// The etcd membership as the target node's peers report it.
struct PeerMembership {
    /// The other members, the best one for a snapshot first.
    peers: Vec<NodeNameAndEtcdClient>,
    /// The ID of the target node's member, if the peers still list it.
    target_id: Option<u64>,
    /// Members that the CORRUPT alarm names but that are no longer listed: an earlier attempt may have stopped after
    /// the removal.
    removed_corrupt_ids: Vec<u64>,
}

pub(super) async fn run(
    members: &[NodeNameAndEtcdClient],
    talos: &TalosClient,
    step: &StepExecutionPermit,
    evidence_dir: &Path,
    timeout: Duration,
) -> StepOutcome {
    let deadline = StallExcludingInstant::now() + timeout;
    step_outcome::run_multi_part_step(timeout, async |completed_parts| {
        replace(members, talos, step, evidence_dir, deadline, completed_parts).await
    })
    .await
}

async fn replace(
    members: &[NodeNameAndEtcdClient],
    talos: &TalosClient,
    step: &StepExecutionPermit,
    evidence_dir: &Path,
    deadline: StallExcludingInstant,
    completed_parts: &mut Vec<String>,
) -> Result<(), StepError> {
    let target_node = step.node().as_str();
    if !talos
        .certificate_roles(StallExcludingInstant::now() + STATUS_TIMEOUT)
        .await
        .iter()
        .any(|role| role == ADMIN_ROLE)
    {
        return Err(StepError::Failed(format!(
            "wiping a node requires the Talos role {ADMIN_ROLE}, which defib's credential does not have"
        )));
    }
    let unknown_location =
        |error| StepError::Failed(format!("cannot determine where {target_node} stores its etcd data ({error})"));
    let data_location = talos.etcd_data_location(STATUS_TIMEOUT).await.map_err(unknown_location)?;
    let membership = query_peers(members, target_node).await.map_err(StepError::Failed)?;
    let (name, peer) =
        membership.peers.first().ok_or_else(|| StepError::Failed("the etcd member has no peers".to_owned()))?;
    if membership.target_id.is_some() {
        let target = members.iter().find(|(node, _)| node == target_node).map(|(_, member)| member);
        let target =
            target.ok_or_else(|| StepError::Failed(format!("no etcd credential is configured for {target_node}")))?;
        verify_store_diverged(&membership.peers, target_node, target).await.map_err(StepError::Failed)?;
    }
    completed_parts.push(super::save_etcd_snapshot(name, peer, step, evidence_dir).await?);

    // Check again, because the snapshot may have taken minutes.
    if query_peers(members, target_node).await.map_err(StepError::Failed)?.target_id != membership.target_id {
        return Err(StepError::Failed("etcd membership changed during the snapshot".to_owned()));
    }
    if let Some(id) = membership.target_id {
        peer.remove_member(id, deadline)
            .await
            .map_err(|error| StepError::from_etcd_error(&format!("member removal through {name}"), &error))?;
        completed_parts.push(format!("removed member {id:x}"));
    }
    let mut corrupt_ids: Vec<u64> = Vec::from_iter(membership.target_id);
    corrupt_ids.extend_from_slice(&membership.removed_corrupt_ids);
    for id in corrupt_ids {
        peer.disarm_corrupt_alarm(id, deadline).await.map_err(|error| {
            StepError::from_etcd_error(&format!("disarming the CORRUPT alarm through {name}"), &error)
        })?;
        completed_parts.push(format!("disarmed the CORRUPT alarm of member {id:x}"));
    }
    wait_for_leader(&membership.peers, deadline).await.map_err(StepError::Failed)?;
    let remaining = deadline.saturating_duration_since(StallExcludingInstant::now());
    let actor_id = talos
        .wipe_and_reboot(
            data_location.with_ephemeral_partition(),
            tokio::time::Instant::now() + remaining,
            RESET_TIMEOUT.min(remaining),
        )
        .await?;
    completed_parts.push(format!("Talos is wiping and rebooting {target_node}{}", actor_suffix(&actor_id)));
    Ok(())
}

/// Formats the actor ID, with which Talos tags the events of one operation.
fn actor_suffix(actor_id: &str) -> String {
    if actor_id.is_empty() { String::new() } else { format!(" (actor ID {actor_id})") }
}

/// Queries all peers of the target node. Fails if a peer does not respond or the reports are inconsistent.
async fn query_peers(members: &[NodeNameAndEtcdClient], target_node: &str) -> Result<PeerMembership, String> {
    let mut responses: Vec<(NodeNameAndEtcdClient, EtcdStatus, Vec<ListedMember>)> = Vec::new();
    for (name, member) in members.iter().filter(|(node, _)| node != target_node) {
        let unresponsive = |error| format!("etcd on {name} is not responding ({error})");
        let status = member.status(STATUS_TIMEOUT).await.map_err(unresponsive)?;
        let list = member.list_members(STATUS_TIMEOUT).await.map_err(unresponsive)?;
        let mut listed: Vec<_> =
            list.members.iter().map(|member| ListedMember { id: member.id, is_learner: member.is_learner }).collect();
        listed.sort_unstable();
        responses.push(((name.clone(), Arc::clone(member)), status, listed));
    }
    let mut reported_id = None;
    if let Some((_, member)) = members.iter().find(|(node, _)| node == target_node) {
        reported_id = member.status(STATUS_TIMEOUT).await.ok().map(|status| status.member_id);
    }
    let reports: Vec<_> =
        responses.iter().map(|((name, _), status, list)| (name.as_str(), status, list.as_slice())).collect();
    let target_id = identify_target_member(&reports, reported_id)?;
    let removed_corrupt_ids = removed_corrupt_members(&reports);
    // A follower before the leader, the most up-to-date one first.
    responses.sort_by_key(|(_, status, _)| (status.leader_id == status.member_id, Reverse(status.raft_applied_index)));
    Ok(PeerMembership {
        peers: responses.into_iter().map(|(member, ..)| member).collect(),
        target_id,
        removed_corrupt_ids,
    })
}

/// Returns the members that the CORRUPT alarm names and that no member lists.
fn removed_corrupt_members(reports: &[PeerReport<'_>]) -> Vec<u64> {
    let is_listed = |id: u64| reports.iter().any(|(.., list)| list.iter().any(|member| member.id == id));
    let corrupt_ids = reports.iter().flat_map(|(_, status, _)| status.corrupt_members()).flatten();
    corrupt_ids.filter(|id| !is_listed(*id)).collect::<BTreeSet<u64>>().into_iter().collect()
}

/// Returns the ID of the target node's member if its peers still list it. `reported_id` is the ID that the member
/// itself reports.
fn identify_target_member(reports: &[PeerReport<'_>], reported_id: Option<u64>) -> Result<Option<u64>, String> {
    let Some((_, first, list)) = reports.first() else { return Err("the etcd member has no peers".to_owned()) };
    for (name, status, peer_list) in reports {
        if status.leader_id == 0 {
            return Err(format!("etcd on {name} has no leader"));
        }
        if status.cluster_id != first.cluster_id || peer_list != list {
            return Err(format!("etcd on {name} has a different cluster ID or member list than its peers"));
        }
        if !list.iter().any(|member| member.id == status.member_id) {
            return Err(format!("etcd on {name} is missing from its own member list"));
        }
    }
    if let Some(ListedMember { id, .. }) = list.iter().find(|member| member.is_learner) {
        return Err(format!("member {id:x} is a learner"));
    }
    let is_peer = |id: u64| reports.iter().any(|(_, status, _)| status.member_id == id);
    let non_peers: Vec<u64> = list.iter().map(|member| member.id).filter(|id| !is_peer(*id)).collect();
    match (non_peers.as_slice(), reported_id) {
        ([], None) => Ok(None),
        ([], Some(reported_id)) => {
            Err(format!("the target reports member ID {reported_id:x}, which is not in its peers' member list"))
        }
        ([id], reported_id) => {
            if reported_id != Some(*id) {
                return Err(format!("the peers list member {id:x}, but the target does not report that ID"));
            }
            let mut alarms = reports.iter().flat_map(|(_, status, _)| status.corrupt_members()).peekable();
            if alarms.peek().is_none() || !alarms.all(|corrupt_id| corrupt_id == Some(*id)) {
                return Err(format!("member {id:x} must be the only member with a CORRUPT alarm"));
            }
            Ok(Some(*id))
        }
        (several, _) => {
            Err(format!("etcd has members that are not in defib's configuration ({} unknown)", several.len() - 1))
        }
    }
}

/// Checks that the target node's store differs from those of all peers, which must be equal at the same revision.
async fn verify_store_diverged(
    peers: &[NodeNameAndEtcdClient],
    target_node: &str,
    target: &EtcdMemberClient,
) -> Result<(), String> {
    let mut last_error = String::new();
    for _ in 0..HASH_ATTEMPTS {
        match fetch_hashes(peers, target).await {
            Ok((peer_hashes, target_hash)) => match store_differs(&peer_hashes, target_hash) {
                Ok(true) => return Ok(()),
                Ok(false) => {
                    return Err(format!("the etcd data on {target_node} matches its peers, so it is not corrupt"));
                }
                Err(inconclusive) => last_error = inconclusive,
            },
            Err(error) => last_error = error,
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Err(format!("cannot compare the members' data ({last_error})"))
}

async fn fetch_hashes(
    peers: &[NodeNameAndEtcdClient],
    target: &EtcdMemberClient,
) -> Result<(Vec<EtcdStoreHash>, EtcdStoreHash), String> {
    let (_, first) = peers.first().ok_or("the etcd member has no peers")?;
    let revision = first.linearizable_revision(STATUS_TIMEOUT).await.map_err(|error| error.to_string())?;
    let mut peer_hashes = Vec::new();
    for (name, member) in peers {
        peer_hashes.push(member.hash_store(revision, HASH_TIMEOUT).await.map_err(|error| format!("{name}: {error}"))?);
    }
    let target_hash = target.hash_store(revision, HASH_TIMEOUT).await.map_err(|error| error.to_string())?;
    Ok((peer_hashes, target_hash))
}

/// Returns whether the target's store differs from its peers' stores, or an error if the comparison is inconclusive.
fn store_differs(peer_hashes: &[EtcdStoreHash], target_hash: EtcdStoreHash) -> Result<bool, String> {
    let [first, _, ..] = peer_hashes else {
        return Err("at least two peers are needed to determine which data is correct".to_owned());
    };
    if peer_hashes.iter().any(|peer| peer.compact_revision != target_hash.compact_revision) {
        return Err("the members are compacted at different revisions".to_owned());
    }
    if peer_hashes.iter().any(|peer| peer.hash != first.hash) {
        return Err("the peers' hashes differ from each other".to_owned());
    }
    Ok(first.hash != target_hash.hash)
}

/// Waits until the peers have a leader among them, because the removed member may have been the leader.
async fn wait_for_leader(peers: &[NodeNameAndEtcdClient], deadline: StallExcludingInstant) -> Result<(), String> {
    loop {
        let mut leaders = Vec::new();
        let mut member_ids = Vec::new();
        for (_, member) in peers {
            if let Ok(status) = member.status(STATUS_TIMEOUT).await {
                leaders.push(status.leader_id);
                member_ids.push(status.member_id);
            }
        }
        let first = leaders.first().copied().unwrap_or(0);
        if leaders.len() == peers.len() && member_ids.contains(&first) && leaders.iter().all(|leader| *leader == first)
        {
            return Ok(());
        }
        if StallExcludingInstant::now() + RETRY_INTERVAL >= deadline {
            return Err("the remaining members did not elect a leader".to_owned());
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CORRUPT: &str = "memberID:3 alarm:CORRUPT ";

    fn status(member_id: u64, alarms: &[&str]) -> EtcdStatus {
        let errors = alarms.iter().map(|&alarm| alarm.to_owned()).collect();
        EtcdStatus { cluster_id: 1, member_id, leader_id: 1, errors, ..EtcdStatus::default() }
    }

    fn voters(ids: &[u64]) -> Vec<ListedMember> {
        ids.iter().map(|&id| ListedMember { id, is_learner: false }).collect()
    }

    fn identify(
        first: &EtcdStatus,
        second: &EtcdStatus,
        list: &[u64],
        reported_id: Option<u64>,
    ) -> Result<Option<u64>, String> {
        let list: &[ListedMember] = &voters(list);
        identify_target_member(&[("cp1", first, list), ("cp2", second, list)], reported_id)
    }

    #[test]
    fn member_is_replaceable_if_unlisted_or_solely_corrupt() {
        let healthy = |id| status(id, &[]);
        let corrupt = |id| status(id, &[CORRUPT]);
        assert_eq!(identify(&healthy(1), &healthy(2), &[1, 2], None), Ok(None));
        assert_eq!(identify(&corrupt(1), &corrupt(2), &[1, 2, 3], Some(3)), Ok(Some(3)));
        assert_eq!(
            identify(&corrupt(1), &healthy(2), &[1, 2, 3], Some(3)),
            Ok(Some(3)),
            "a peer may report the alarm late"
        );
    }

    #[test]
    fn finds_alarm_of_removed_member() {
        let list: &[ListedMember] = &voters(&[1, 2]);
        let first = status(1, &[CORRUPT]);
        let second = status(2, &[CORRUPT, "memberID:2 alarm:CORRUPT ", "alarm:CORRUPT"]);
        assert_eq!(removed_corrupt_members(&[("cp1", &first, list), ("cp2", &second, list)]), [3]);
        assert_eq!(removed_corrupt_members(&[("cp1", &status(1, &[]), list)]), [0; 0]);
    }

    #[test]
    fn rejects_inconsistent_membership() {
        let healthy = |id| status(id, &[]);
        let assert_refused = |first: EtcdStatus, second: EtcdStatus, list: &[u64], reported_id, expected: &str| {
            let error = identify(&first, &second, list, reported_id).unwrap_err();
            assert!(error.contains(expected), "{error}");
        };
        assert_refused(
            healthy(1),
            healthy(2),
            &[1, 2, 3],
            Some(3),
            "member 3 must be the only member with a CORRUPT alarm",
        );
        let both = status(1, &[CORRUPT, "memberID:2 alarm:CORRUPT "]);
        let peer_alarm = status(2, &["memberID:2 alarm:CORRUPT "]);
        assert_refused(both, peer_alarm, &[1, 2, 3], Some(3), "member 3 must be the only member with a CORRUPT alarm");
        assert_refused(
            status(1, &["memberID:33 alarm:CORRUPT "]),
            healthy(2),
            &[1, 2, 3],
            Some(3),
            "member 3 must be the only member",
        );
        assert_refused(status(1, &[CORRUPT]), healthy(2), &[1, 2, 3], Some(4), "the target does not report that ID");
        assert_refused(status(1, &[CORRUPT]), healthy(2), &[1, 2, 3], None, "the target does not report that ID");
        assert_refused(healthy(1), healthy(2), &[1, 2], Some(3), "not in its peers' member list");
        assert_refused(
            healthy(1),
            healthy(2),
            &[1, 2, 3, 4],
            None,
            "members that are not in defib's configuration (1 unknown)",
        );
        assert_refused(healthy(1), healthy(9), &[1, 2], None, "cp2 is missing from its own member list");
        assert_refused(
            EtcdStatus { leader_id: 0, ..healthy(1) },
            healthy(2),
            &[1, 2],
            None,
            "etcd on cp1 has no leader",
        );
        assert_refused(healthy(1), EtcdStatus { cluster_id: 7, ..healthy(2) }, &[1, 2], None, "a different cluster ID");
        let list: &[ListedMember] =
            &[ListedMember { id: 1, is_learner: false }, ListedMember { id: 2, is_learner: true }];
        let result = identify_target_member(&[("cp1", &healthy(1), list), ("cp2", &healthy(2), list)], None);
        assert_eq!(result.unwrap_err(), "member 2 is a learner");
        let first: &[ListedMember] = &voters(&[1, 2]);
        let second: &[ListedMember] = &voters(&[1]);
        assert!(identify_target_member(&[("cp1", &healthy(1), first), ("cp2", &healthy(2), second)], None).is_err());
        assert!(identify_target_member(&[], None).is_err());
    }

    #[test]
    fn store_diverges_if_it_differs_from_two_equal_peers() {
        let hashed = |hash| EtcdStoreHash { hash, compact_revision: 5 };
        assert_eq!(store_differs(&[hashed(1), hashed(1)], hashed(2)), Ok(true));
        assert_eq!(store_differs(&[hashed(1), hashed(1)], hashed(1)), Ok(false));
        assert!(store_differs(&[hashed(1), hashed(2)], hashed(2)).unwrap_err().contains("differ from each other"));
        assert!(store_differs(&[hashed(1)], hashed(2)).unwrap_err().contains("at least two peers"));
        assert!(store_differs(&[], hashed(2)).is_err());
        let later = EtcdStoreHash { hash: 2, compact_revision: 9 };
        assert!(store_differs(&[hashed(1), hashed(1)], later).unwrap_err().contains("compacted"));
        assert!(store_differs(&[hashed(1), later], hashed(2)).unwrap_err().contains("compacted"));
    }
}
