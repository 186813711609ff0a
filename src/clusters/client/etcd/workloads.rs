//! Which workloads and Helm releases are new, by their keys in etcd: each key has the revision that created it.
//!
//! defib reads only keys and revisions, never a value. Counting keys costs etcd only a walk through its index. Listing
//! them makes it read the values from its file, although it sends none. So a look counts, and lists a kind only if its
//! number has changed, or after [`LISTED_EVERY`], because one key may have replaced another. One member is asked, and
//! after a failure the next. Not here: what a new workload means (the engine).

use std::sync::Arc;
use std::time::{Duration, Instant};

use defib_engine::observation::{NewWorkloads, UnknownCause};
use etcd_client::GetOptions;
use tokio::sync::Mutex;

use super::{Member, registry, status_of};
use crate::client::{Trouble, detail};

/// Each kind, and the folder of its keys, in the order in which they are named. Helm keeps each revision of a release
/// in a Secret.
const KINDS: [(&str, &str); 5] = [
    (HELM, "/registry/secrets"),
    ("DaemonSet", "/registry/daemonsets"),
    ("StatefulSet", "/registry/statefulsets"),
    ("Deployment", "/registry/deployments"),
    ("namespace", "/registry/namespaces"),
];
const HELM: &str = "Helm release";
/// Helm's Secrets are called `sh.helm.release.v1.NAME.vREVISION`.
const OF_HELM: &str = "sh.helm.release.v1.";
/// A kind whose number of keys stays the same is listed this often. So is a kind whose listing failed.
const LISTED_EVERY: Duration = Duration::from_secs(300);
/// etcd holds the values of one page in its memory, and a Secret may have 1 MiB.
const PAGE: i64 = 100;
/// A kind with more keys is not listed.
const KEYS_MAX: i64 = 5_000;
/// This many are named.
const NAMED_MAX: usize = 2;

/// The workloads of one cluster, through any of its members.
#[derive(Debug)]
pub struct Inventory {
    members: Vec<Arc<Member>>,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// The member that is asked.
    member: usize,
    kinds: [Option<Kind>; KINDS.len()],
}

/// What is remembered of one kind.
#[derive(Clone, Copy, Debug)]
struct Kind {
    /// The number of its keys at the last look, and that look.
    counted: (i64, Mark),
    /// Every key up to this mark was reported, or existed before the first look.
    listed: Mark,
    /// When its last listing began, also one that failed.
    tried: Instant,
}

/// etcd's revision at some time.
#[derive(Clone, Copy, Debug)]
struct Mark {
    revision: i64,
    at: Instant,
}

impl Inventory {
    /// Nothing is dialled yet.
    #[must_use]
    pub fn new(members: Vec<Arc<Member>>) -> Inventory {
        Inventory { members, known: Mutex::default() }
    }

    /// The workloads that were created since the last answer.
    ///
    /// # Errors
    /// [`Trouble`]. What this look missed, a later one reports.
    pub async fn new_workloads(&self, deadline: Duration) -> Result<NewWorkloads, Trouble> {
        self.look(Instant::now(), Instant::now() + deadline).await
    }

    async fn look(&self, now: Instant, until: Instant) -> Result<NewWorkloads, Trouble> {
        let Known { member: asked, kinds } = &mut *self.known.lock().await;
        let none = || Trouble::Unknown(UnknownCause::LocalError("the cluster has no node".to_owned()));
        let member = self.members.get(*asked).ok_or_else(none)?;
        let (mut new, mut trouble) = (Vec::new(), None);
        for (kind, known) in KINDS.into_iter().zip(&mut *kinds) {
            match member.created(kind, known, now, until).await {
                Ok(found) => new.extend(found),
                Err(failed) => {
                    (*asked, trouble) = ((*asked + 1) % self.members.len(), Some(failed));
                    break;
                }
            }
        }
        // What was found before a failure is not found again.
        if let Some(trouble) = trouble.filter(|_| new.is_empty()) {
            return Err(trouble);
        }
        if kinds.iter().flatten().all(|kind| kind.counted.0 == 0) {
            return Err(registry::missing());
        }
        Ok(NewWorkloads {
            within: new.iter().map(|(_, since)| now.saturating_duration_since(*since)).max().unwrap_or_default(),
            more: new.len().saturating_sub(NAMED_MAX) as u64,
            names: new.into_iter().take(NAMED_MAX).map(|(name, _)| name).collect(),
        })
    }
}

impl Member {
    /// The new objects of one kind, each with a time at which it did not exist yet.
    async fn created(
        &self,
        (kind, folder): (&str, &str),
        known: &mut Option<Kind>,
        now: Instant,
        until: Instant,
    ) -> Result<Vec<(String, Instant)>, Trouble> {
        let (prefix, end) = (format!("{folder}/"), format!("{folder}0"));
        let range = GetOptions::new().with_range(end);
        let counted = self.keys(prefix.as_bytes(), range.clone().with_count_only(), until).await?;
        let mark = Mark { revision: counted.revision, at: now };
        let fresh = Kind { counted: (counted.count, mark), listed: mark, tried: now };
        // The revision goes back when etcd is restored from a snapshot.
        let before = known.filter(|known| known.counted.1.revision <= mark.revision && counted.count <= KEYS_MAX);
        let Some(before) = before else {
            *known = Some(fresh);
            return Ok(Vec::new());
        };
        let failed = before.tried > before.listed.at;
        let due = now.saturating_duration_since(before.tried) >= LISTED_EVERY;
        let lists = due || before.counted.0 != counted.count && !failed;
        *known = Some(Kind { listed: before.listed, tried: if lists { now } else { before.tried }, ..fresh });
        if !lists {
            return Ok(Vec::new());
        }
        let page = range.with_keys_only().with_limit(PAGE).with_revision(mark.revision);
        let (mut new, mut from) = (Vec::new(), prefix.clone().into_bytes());
        for _ in 0..KEYS_MAX / PAGE {
            let Keys { keys, more, .. } = self.keys(&from, page.clone(), until).await?;
            for (key, created) in keys.iter().filter(|(_, created)| *created > before.listed.revision) {
                let since = if *created > before.counted.1.revision { before.counted.1 } else { before.listed };
                let name = key.strip_prefix(prefix.as_bytes()).map(String::from_utf8_lossy);
                new.extend(name.and_then(|name| called(kind, &name)).map(|name| (name, since.at)));
            }
            let Some((last, _)) = keys.last().filter(|_| more) else { break };
            from = [last.as_slice(), &[0]].concat();
        }
        *known = Some(fresh);
        Ok(new)
    }

    /// A read that a quorum confirms: a member that is cut off would hide every change.
    async fn keys(&self, from: &[u8], options: GetOptions, until: Instant) -> Result<Keys, Trouble> {
        self.ask(until.saturating_duration_since(Instant::now()), |client| {
            let options = Some(options.clone());
            async move {
                let answer = client.kv_client().get(from, options).await.map_err(status_of)?;
                Ok(Keys {
                    revision: answer.header().map_or(0, etcd_client::ResponseHeader::revision),
                    count: answer.count(),
                    keys: answer.kvs().iter().map(|one| (one.key().to_vec(), one.create_revision())).collect(),
                    more: answer.more(),
                })
            }
        })
        .await
    }
}

/// etcd's answer about a range.
struct Keys {
    revision: i64,
    count: i64,
    /// Each with the revision that created it.
    keys: Vec<(Vec<u8>, i64)>,
    more: bool,
}

/// What people call the object with this key behind its folder; `None`: it is a Secret that is not Helm's.
fn called(kind: &str, key: &str) -> Option<String> {
    if kind != HELM {
        return Some(format!("{kind} {}", detail(key)));
    }
    let (namespace, secret) = key.split_once('/')?;
    let (release, revision) = secret.strip_prefix(OF_HELM)?.rsplit_once(".v")?;
    let name = detail(&format!("{namespace}/{release}"));
    Some(match revision.parse::<u32>().ok()? {
        1 => format!("{HELM} {name}"),
        revision => format!("revision {revision} of {HELM} {name}"),
    })
}

#[cfg(test)]
mod tests;
