//! Detects node lease renewals by their etcd revisions: every write of a key raises its revision.
//!
//! defib reads only keys and revisions, and a quorum confirms each read. Keys are read in pages, to stay within the
//! response size limit. Between polls, defib keeps a name, a revision and a time for each lease. The engine interprets
//! the result.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use defib_engine::observation::NodeLeases;
use defib_formats::sanitize::sanitize_server_text;
use defib_transport::ProbeError;
use etcd_client::GetOptions;

use super::{EtcdMemberClient, to_grpc_status};
use crate::client::node_list::NODES_MAX;

/// Where Kubernetes keeps the node leases; the node's name follows.
const LEASE_KEY_PREFIX: &str = "/registry/leases/kube-node-lease/";
/// The first key after the node leases.
const LEASE_KEY_RANGE_END: &str = "/registry/leases/kube-node-lease0";
/// A node's name has at most 253 bytes, so a page stays below the response size limit.
const PAGE_SIZE: i64 = 180;

/// Tracks each node lease between polls.
#[derive(Debug, Default)]
pub(super) struct NodeLeaseTracker {
    by_node: BTreeMap<String, TrackedNodeLease>,
    last_poll: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct TrackedNodeLease {
    revision: i64,
    /// When this revision was seen first.
    since: Instant,
    /// Whether an earlier poll saw a different revision.
    renewed: bool,
}

impl NodeLeaseTracker {
    /// Records the next poll. Leases that are no longer listed are forgotten.
    fn observe(&mut self, listed: Vec<(String, i64)>, now: Instant) -> NodeLeases {
        let mut before = std::mem::take(&mut self.by_node);
        for (name, revision) in listed {
            let lease = match before.remove(&name) {
                Some(known) if known.revision == revision => known,
                known => TrackedNodeLease { revision, since: now, renewed: known.is_some() },
            };
            self.by_node.insert(name, lease);
        }
        self.last_poll = Some(now);
        let summary = NodeLeases::from_renewal_ages(self.renewed_leases(now));
        NodeLeases {
            nodes_with_stale_lease: summary
                .nodes_with_stale_lease
                .iter()
                .map(|name| sanitize_server_text(name))
                .collect(),
            ..summary
        }
    }

    /// The leases that were seen being renewed, each with the time since.
    fn renewed_leases(&self, now: Instant) -> impl Iterator<Item = (Duration, &str)> {
        let renewed = self.by_node.iter().filter(|(_, lease)| lease.renewed);
        renewed.map(move |(name, lease)| (now.saturating_duration_since(lease.since), name.as_str()))
    }
}

impl EtcdMemberClient {
    /// Summarizes the node lease renewals since the first request to this member.
    ///
    /// # Errors
    /// [`ProbeError`]; nothing of this poll is then recorded.
    pub async fn poll_node_leases(&self, timeout: Duration) -> Result<NodeLeases, ProbeError> {
        let start = Instant::now();
        let mut listed = Vec::new();
        let mut start_key = LEASE_KEY_PREFIX.as_bytes().to_vec();
        while listed.len() < NODES_MAX {
            let (page, more) = self.fetch_page(&start_key, timeout.saturating_sub(start.elapsed())).await?;
            // A server that returns keys outside the requested range would keep this loop running forever.
            let Some((last, _)) = page.last() else { break };
            if *last < start_key {
                break;
            }
            // The smallest key after `last`.
            start_key = [last.as_slice(), &[0]].concat();
            listed.extend(page.iter().filter_map(|(key, revision)| {
                let name = key.strip_prefix(LEASE_KEY_PREFIX.as_bytes())?;
                Some((String::from_utf8_lossy(name).into_owned(), *revision))
            }));
            if !more {
                break;
            }
        }
        self.check_kubernetes_key_prefix_exists(!listed.is_empty(), timeout.saturating_sub(start.elapsed())).await?;
        listed.truncate(NODES_MAX);
        let mut leases = self.node_lease_tracker.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(leases.observe(listed, Instant::now()))
    }

    /// Returns, for each node, how long before the last poll its lease was renewed. `None` if that poll is older than
    /// `max_age`. Sends no request.
    pub fn cached_node_lease_ages(&self, max_age: Duration) -> Option<Vec<(String, Duration)>> {
        let leases = self.node_lease_tracker.lock().unwrap_or_else(PoisonError::into_inner);
        let last_poll = leases.last_poll?;
        if last_poll.elapsed() > max_age {
            return None;
        }
        Some(leases.renewed_leases(last_poll).map(|(age, name)| (sanitize_server_text(name), age)).collect())
    }

    /// The next keys with their revisions, and whether more follow.
    async fn fetch_page(&self, start_key: &[u8], timeout: Duration) -> Result<(Vec<(Vec<u8>, i64)>, bool), ProbeError> {
        let options = GetOptions::new().with_range(LEASE_KEY_RANGE_END).with_keys_only().with_limit(PAGE_SIZE);
        self.send_request(timeout, |client| {
            let options = Some(options.clone());
            async move {
                let response = client.kv_client().get(start_key, options).await.map_err(to_grpc_status)?;
                let keys = response.kvs().iter().map(|kv| (kv.key().to_vec(), kv.mod_revision()));
                Ok((keys.collect(), response.more()))
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Polls every 10 s until `until_s`; `is_renewed` returns whether a lease is renewed at that second.
    fn simulate_polls(nodes: i64, until_s: u64, is_renewed: impl Fn(i64, u64) -> bool) -> NodeLeases {
        let start = Instant::now();
        let mut leases = NodeLeaseTracker::default();
        let mut summary = NodeLeases::default();
        let mut revisions: BTreeMap<String, i64> = (0..nodes).map(|node| (format!("w{node}"), node)).collect();
        for at_s in (0..=until_s).step_by(10) {
            for (node, revision) in (0..nodes).zip(revisions.values_mut()) {
                *revision += i64::from(is_renewed(node, at_s));
            }
            summary = leases.observe(revisions.clone().into_iter().collect(), start + Duration::from_secs(at_s));
        }
        summary
    }

    #[test]
    fn needs_two_polls_45_s_apart_and_ignores_never_renewed_leases() {
        assert_eq!(simulate_polls(3, 0, |_, _| true), NodeLeases::default());
        assert_eq!(simulate_polls(3, 600, |_, _| false), NodeLeases::default());
        assert_eq!(simulate_polls(3, 600, |_, _| true).stale_lease_count, 0);
        assert_eq!(simulate_polls(3, 240, |_, at_s| at_s <= 200).stale_lease_count, 0);
        let summary = simulate_polls(3, 250, |_, at_s| at_s <= 200);
        assert_eq!(
            (
                summary.lease_count_before_renewals_stopped,
                summary.stale_lease_count,
                summary.time_since_renewals_stopped.as_secs()
            ),
            (3, 3, 50)
        );
        assert_eq!(simulate_polls(3, 600, |node, at_s| node != 1 || at_s <= 200).nodes_with_stale_lease, ["w1"]);
    }
}
