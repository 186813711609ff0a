//! Which node leases are renewed, by their revisions: every write of a key raises its revision.
//!
//! defib reads only keys and revisions, and a quorum confirms each read. The pages are as small as any other answer:
//! [`NODES_MAX`] nodes take 28 of them. Between two looks defib remembers a name, a revision and a time for each
//! lease. Not here: what the result means (the engine).

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use defib_engine::observation::NodeLeases;
use etcd_client::GetOptions;

use super::{Member, status_of};
use crate::client::nodes::NODES_MAX;
use crate::client::{Trouble, detail};

/// Where Kubernetes keeps the node leases; the node's name follows.
const PREFIX: &str = "/registry/leases/kube-node-lease/";
/// The first key after the node leases.
const END: &str = "/registry/leases/kube-node-lease0";
/// A node's name has at most 253 bytes, so a page stays below the limit of an answer.
const PAGE: i64 = 180;

/// What is remembered of each lease between two looks.
#[derive(Debug, Default)]
pub(super) struct Leases {
    by_node: BTreeMap<String, Lease>,
    looked: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    revision: i64,
    /// When this revision was seen first.
    since: Instant,
    /// An earlier look saw another revision.
    moved: bool,
}

impl Leases {
    /// Takes the next look. Leases that are no longer listed are forgotten.
    fn see(&mut self, listed: Vec<(String, i64)>, now: Instant) -> NodeLeases {
        let mut before = std::mem::take(&mut self.by_node);
        let next = |(name, revision): (String, i64)| {
            let lease = match before.remove(&name) {
                Some(known) if known.revision == revision => known,
                known => Lease { revision, since: now, moved: known.is_some() },
            };
            (name, lease)
        };
        (self.by_node, self.looked) = (listed.into_iter().map(next).collect(), Some(now));
        let told = NodeLeases::from_renewal_ages(self.moved(now));
        NodeLeases { names: told.names.iter().map(|name| detail(name)).collect(), ..told }
    }

    /// The leases that were seen being renewed, each with the time since.
    fn moved(&self, now: Instant) -> impl Iterator<Item = (Duration, &str)> {
        let moved = self.by_node.iter().filter(|(_, lease)| lease.moved);
        moved.map(move |(name, lease)| (now.saturating_duration_since(lease.since), name.as_str()))
    }
}

impl Member {
    /// How the nodes' leases have moved since the first request to this member.
    ///
    /// # Errors
    /// [`Trouble`]; then nothing of this look is remembered.
    pub async fn node_leases(&self, deadline: Duration) -> Result<NodeLeases, Trouble> {
        let began = Instant::now();
        let (mut listed, mut from) = (Vec::new(), PREFIX.as_bytes().to_vec());
        while listed.len() < NODES_MAX {
            let (page, more) = self.page(&from, deadline.saturating_sub(began.elapsed())).await?;
            // A server that answers with other keys than requested would keep this loop running for ever.
            let Some((last, _)) = page.last().filter(|(last, _)| *last >= from) else { break };
            from = [last.as_slice(), &[0]].concat();
            listed.extend(page.iter().filter_map(|(key, revision)| {
                let name = key.strip_prefix(PREFIX.as_bytes())?;
                Some((String::from_utf8_lossy(name).into_owned(), *revision))
            }));
            if !more {
                break;
            }
        }
        self.confirm_registry(!listed.is_empty(), deadline.saturating_sub(began.elapsed())).await?;
        listed.truncate(NODES_MAX);
        let mut leases = self.leases.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(leases.see(listed, Instant::now()))
    }

    /// For each node, how long before the last look its lease was renewed. None unless that look is at most this old.
    /// Nothing is asked.
    pub fn renewals(&self, age_max: Duration) -> Option<Vec<(String, Duration)>> {
        let leases = self.leases.lock().unwrap_or_else(PoisonError::into_inner);
        let looked = leases.looked.filter(|at| at.elapsed() <= age_max)?;
        Some(leases.moved(looked).map(|(ago, name)| (detail(name), ago)).collect())
    }

    /// The next keys with their revisions, and whether more follow.
    async fn page(&self, from: &[u8], deadline: Duration) -> Result<(Vec<(Vec<u8>, i64)>, bool), Trouble> {
        let options = GetOptions::new().with_range(END).with_keys_only().with_limit(PAGE);
        self.ask(deadline, |client| {
            let options = Some(options.clone());
            async move {
                let answer = client.kv_client().get(from, options).await.map_err(status_of)?;
                let keys = answer.kvs().iter().map(|one| (one.key().to_vec(), one.mod_revision()));
                Ok((keys.collect(), answer.more()))
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks every 10 s until `until_s`; `moves` says whether a lease is renewed at that second.
    fn look(nodes: i64, until_s: u64, moves: impl Fn(i64, u64) -> bool) -> NodeLeases {
        let (began, mut leases, mut told) = (Instant::now(), Leases::default(), NodeLeases::default());
        let mut revisions: BTreeMap<String, i64> = (0..nodes).map(|node| (format!("w{node}"), node)).collect();
        for at_s in (0..=until_s).step_by(10) {
            for (node, revision) in (0..nodes).zip(revisions.values_mut()) {
                *revision += i64::from(moves(node, at_s));
            }
            told = leases.see(revisions.clone().into_iter().collect(), began + Duration::from_secs(at_s));
        }
        told
    }

    #[test]
    fn two_looks_at_least_45_s_apart_are_needed_and_a_lease_that_never_moved_tells_nothing() {
        assert_eq!(look(3, 0, |_, _| true), NodeLeases::default());
        assert_eq!(look(3, 600, |_, _| false), NodeLeases::default());
        assert_eq!(look(3, 600, |_, _| true).stopped, 0);
        assert_eq!(look(3, 240, |_, at_s| at_s <= 200).stopped, 0);
        let told = look(3, 250, |_, at_s| at_s <= 200);
        assert_eq!((told.active, told.stopped, told.stopped_for.as_secs()), (3, 3, 50));
        assert_eq!(look(3, 600, |node, at_s| node != 1 || at_s <= 200).names, ["w1"]);
    }
}
