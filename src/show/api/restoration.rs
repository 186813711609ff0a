//! The commands with which an operator restores etcd while quorum is lost. defib shows them everywhere and never runs
//! them.
//!
//! On Talos the commands are those of its documentation, "Disaster Recovery". Left out: whether to restore at all.

use std::collections::BTreeMap;

use defib_engine::restoration::{self, EtcdCopySource};
use serde::{Deserialize, Serialize};

/// How an operator would restore etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoration {
    /// What to do before restoring anything, in a sentence.
    pub first: String,
    /// Every voter's copy of the data, the one with the highest index first.
    pub copies: Vec<Copy>,
    /// The node whose copy should be restored; none: see `refused`.
    pub from: Option<String>,
    /// Why no copy is named.
    pub refused: Option<String>,
    /// The commands, in order; empty if no copy is named.
    pub commands: Vec<Typed>,
}

/// A voter's copy of the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copy {
    /// The voter's node.
    pub node: String,
    /// The last raft index that its member reported; null: it never answered.
    pub index: Option<u64>,
    /// When it reported the index; Unix milliseconds.
    pub heard_ms: Option<i64>,
    /// How to get the copy: `member` (it answers), `machine` (its file can be copied), `nowhere`.
    pub source: String,
}

/// A command with its purpose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Typed {
    /// The purpose.
    pub purpose: String,
    /// The command.
    pub command: String,
}

/// `addresses` are those of the nodes, by name. The commands differ if the machines do not run `talos`.
#[must_use]
pub(crate) fn made(plan: &restoration::EtcdRestorePlan, addresses: &BTreeMap<&str, &str>, talos: bool) -> Restoration {
    let copy = |copy: &restoration::EtcdDataCopy| Copy {
        node: copy.node.clone(),
        index: copy.last_index.map(|(index, _)| index),
        heard_ms: copy.last_index.map(|(_, at)| at.0),
        source: copy.source.name().to_owned(),
    };
    let best = plan.restore_from.as_ref().ok().and_then(|from| plan.copies.iter().find(|copy| copy.node == *from));
    Restoration {
        first: first(plan),
        copies: plan.copies.iter().map(copy).collect(),
        from: best.map(|best| best.node.clone()),
        refused: plan.restore_from.as_ref().err().cloned(),
        commands: match best {
            Some(best) if talos => commands(best, &plan.copies, addresses),
            Some(best) => by_hand(best),
            None => Vec::new(),
        },
    }
}

fn first(plan: &restoration::EtcdRestorePlan) -> String {
    let which = match (plan.missing_voters, plan.unresponsive.len()) {
        (missing, all) if missing > all => "the voters that defib.yaml does not name".to_owned(),
        (missing, all) if missing == all => plan.unresponsive.join(" and "),
        (1, _) => format!("{}; one is enough", plan.unresponsive.join(" or ")),
        (missing, _) => format!("{missing} of {}", plan.unresponsive.join(", ")),
    };
    format!("Repair {which}. Then etcd recovers by itself and loses nothing.")
}

fn commands(
    best: &restoration::EtcdDataCopy,
    copies: &[restoration::EtcdDataCopy],
    addresses: &BTreeMap<&str, &str>,
) -> Vec<Typed> {
    let address = |node: &str| addresses.get(node).copied().unwrap_or(node).to_owned();
    let own = address(&best.node);
    let all: Vec<String> = copies.iter().map(|copy| address(&copy.node)).collect();
    let typed = |purpose: String, command: String| Typed { purpose, command };
    let keep = |copy: &restoration::EtcdDataCopy| {
        let (node, address) = (&copy.node, address(&copy.node));
        let command = match copy.source {
            EtcdCopySource::Unavailable => return None,
            EtcdCopySource::Member => format!("talosctl -n {address} -e {address} etcd snapshot ./etcd-{node}.db"),
            EtcdCopySource::Machine => {
                format!("talosctl -n {address} -e {address} read /var/lib/etcd/member/snap/db > ./etcd-{node}.db")
            }
        };
        let purpose = format!("save the data of {node}, and check that the file exists. This changes nothing");
        Some(typed(purpose, command))
    };
    // A database that was copied as a file has no hash to check.
    let unchecked = if best.source == EtcdCopySource::Member { "" } else { " --recover-skip-hash-check" };
    let mut typed_all: Vec<Typed> = copies.iter().filter_map(keep).collect();
    let list = all.join(",");
    typed_all.push(typed(
        "Talos 1.14 and newer: if ETCD is a partition here, write ETCD,EPHEMERAL below".to_owned(),
        format!("talosctl -n {list} get volumestatus"),
    ));
    typed_all.extend(copies.iter().zip(&all).map(|(copy, address)| {
        let purpose = format!("ERASES the data of {}. Do this only if quorum cannot come back", copy.node);
        typed(
            purpose,
            format!(
                "talosctl -n {address} -e {address} reset --graceful=false --reboot --system-labels-to-wipe=EPHEMERAL"
            ),
        )
    }));
    typed_all.push(typed(
        "wait until every etcd is in the state Preparing".to_owned(),
        format!("talosctl -n {list} service etcd"),
    ));
    let recover = format!("talosctl -n {own} -e {own} bootstrap --recover-from=./etcd-{}.db{unchecked}", best.node);
    typed_all.push(typed("restore on this node only. The others join it".to_owned(), recover));
    typed_all
}

/// For clusters without Talos: defib does not know how their etcd members are started.
fn by_hand(best: &restoration::EtcdDataCopy) -> Vec<Typed> {
    let node = &best.node;
    if best.source != EtcdCopySource::Member {
        let purpose = format!("on {node}, as root: save its data. docs/kubeadm.md has the steps that follow");
        return vec![Typed { purpose, command: format!("cp /var/lib/etcd/member/snap/db ./etcd-{node}.db") }];
    }
    let purpose = format!("save the data of {node}. This changes nothing. docs/kubeadm.md has the steps that follow");
    vec![Typed { purpose, command: format!("defib snapshot --node {node} ./etcd-{node}.db") }]
}

impl Restoration {
    /// The restoration in lines, for people.
    #[must_use]
    pub fn lines(&self, time: impl Fn(i64) -> String) -> Vec<String> {
        let mut lines = self.words(time);
        for typed in &self.commands {
            lines.push(format!("    # {}", typed.purpose));
            lines.push(format!("    {}", typed.command));
        }
        lines
    }

    /// The same without the commands.
    #[must_use]
    pub fn words(&self, time: impl Fn(i64) -> String) -> Vec<String> {
        let mut lines = vec![format!("defib never restores etcd by itself. {}", self.first)];
        for copy in &self.copies {
            let source = match copy.source.as_str() {
                "member" => "the member answers",
                "machine" => "the member does not answer, but its machine does",
                _ => "neither the member nor its machine answers",
            };
            let told = match (copy.index, copy.heard_ms) {
                (Some(index), Some(heard)) => format!("index {index} at {}", time(heard)),
                _ => "never answered defib".to_owned(),
            };
            lines.push(format!("    {}: {told}; {source}", copy.node));
        }
        match (&self.from, &self.refused) {
            (Some(from), _) => lines.push(format!(
                "If that is impossible, restore from the data of {from}. It is the newest that can be read. Later writes are lost:"
            )),
            (None, Some(why)) => lines.push(format!("Do not restore etcd now: {why}.")),
            (None, None) => {}
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::time::UnixMs;

    use super::*;

    fn plan(from: Result<&str, &str>, source: EtcdCopySource) -> restoration::EtcdRestorePlan {
        let copy = |node: &str, index, source| restoration::EtcdDataCopy {
            node: node.to_owned(),
            last_index: Some((index, UnixMs(1_000))),
            source,
        };
        restoration::EtcdRestorePlan {
            missing_voters: 1,
            unresponsive: vec!["cp2".to_owned(), "cp3".to_owned()],
            copies: vec![
                copy("cp1", 1_200, source),
                copy("cp2", 1_100, EtcdCopySource::Machine),
                copy("cp3", 900, EtcdCopySource::Unavailable),
            ],
            restore_from: from.map(str::to_owned).map_err(str::to_owned),
        }
    }

    #[test]
    fn every_machine_is_named_by_its_address_and_the_data_is_kept_before_any_is_erased() {
        let addresses = BTreeMap::from([("cp1", "192.0.2.11"), ("cp2", "192.0.2.12"), ("cp3", "192.0.2.13")]);
        let whole = made(&plan(Ok("cp1"), EtcdCopySource::Member), &addresses, true);
        let typed: Vec<_> = whole.commands.iter().map(|typed| typed.command.as_str()).collect();
        let erase = |node: u8| {
            format!(
                "talosctl -n 192.0.2.{node} -e 192.0.2.{node} reset --graceful=false --reboot --system-labels-to-wipe=EPHEMERAL"
            )
        };
        let expected = [
            "talosctl -n 192.0.2.11 -e 192.0.2.11 etcd snapshot ./etcd-cp1.db".to_owned(),
            "talosctl -n 192.0.2.12 -e 192.0.2.12 read /var/lib/etcd/member/snap/db > ./etcd-cp2.db".to_owned(),
            "talosctl -n 192.0.2.11,192.0.2.12,192.0.2.13 get volumestatus".to_owned(),
            erase(11),
            erase(12),
            erase(13),
            "talosctl -n 192.0.2.11,192.0.2.12,192.0.2.13 service etcd".to_owned(),
            "talosctl -n 192.0.2.11 -e 192.0.2.11 bootstrap --recover-from=./etcd-cp1.db".to_owned(),
        ];
        assert_eq!(typed, expected);
        assert!(whole.first.starts_with("Repair cp2 or cp3; one is enough."), "{}", whole.first);
        assert!(whole.commands.iter().filter(|typed| typed.purpose.starts_with("ERASES")).count() == 3);

        let file = made(&plan(Ok("cp1"), EtcdCopySource::Machine), &addresses, true);
        assert!(file.commands[0].command.contains("read /var/lib/etcd/member/snap/db > ./etcd-cp1.db"));
        assert!(file.commands[7].command.ends_with(" --recover-skip-hash-check"));

        let elsewhere = made(&plan(Ok("cp1"), EtcdCopySource::Member), &addresses, false);
        assert_eq!(elsewhere.commands[0].command, "defib snapshot --node cp1 ./etcd-cp1.db");
        assert!(elsewhere.commands.iter().all(|typed| !typed.command.contains("talosctl")));
    }

    #[test]
    fn nothing_is_to_be_typed_where_no_copy_is_named() {
        let refused = made(&plan(Err("the copy of cp2 may be newer"), EtcdCopySource::Member), &BTreeMap::new(), true);
        assert_eq!((refused.commands.len(), refused.from.as_deref()), (0, None));
        let lines = refused.lines(|_| "03:12".to_owned()).join("\n");
        assert!(lines.contains("Do not restore etcd now: the copy of cp2 may be newer."), "{lines}");
        assert!(lines.contains("cp1: index 1200 at 03:12; the member answers"), "{lines}");
    }
}
