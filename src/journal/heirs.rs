//! Pauses, limits and stops belong to machines, although the journal's rows have the names of `defib.yaml`.
//!
//! So the journal knows the address of each node. When the configuration changes, [`follow`] finds the *heirs*: the
//! clusters and nodes that continue the earlier ones. They become a row, and [`inherit`] applies that row in the
//! journal's order. No earlier row is changed.
//!
//! - A cluster continues one that had its name, or the address of one of its nodes.
//! - In such a cluster, a node continues one that had its name or its address.
//! - A cluster or a node that leaves without such an heir may have got a new name *and* a new address. So everything
//!   that is new at that time inherits from it.
//! - A machine shows its UUID only when it answers. If the journal knows that UUID under another name, [`recognise`]
//!   finds the heir then.
//! - In an older journal without addresses, a name alone is not certain (`matching`).
//! - Where two answers are possible, both bind.
//!
//! Incidents, messages and logs can have only one owner. They follow a cluster that was only renamed
//! ([`Heirs::renamed`]). Left out: routes, which begin anew under a new name.

mod inherit;
mod matching;
pub(super) mod table;
mod uuid;

use std::collections::{BTreeMap, BTreeSet};

pub use inherit::inherit;
pub(super) use inherit::number;
use matching::Matching;
use serde::{Deserialize, Serialize};
pub use uuid::recognise;

/// The most nodes that are remembered after they have left the configuration.
const ABSENT_MAX: usize = 5_000;

/// A node that is watched, or was.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    /// Its cluster's name.
    pub cluster: String,
    /// Its name. Empty: an older journal names only the cluster.
    pub node: String,
    /// The address of its API server, with the port. `None`: an older journal names the node.
    pub address: Option<String>,
    /// The configuration names it.
    pub watched: bool,
    /// The host name that its machine showed at first.
    pub host_name: Option<String>,
    /// The UUIDs that its machines showed, the newest last.
    pub uuids: Vec<String>,
}

/// The body of a row: what a changed configuration means for pauses, limits and stops.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Heirs {
    /// The highest number of a run in any cluster. Later runs of these clusters have higher numbers.
    pub last_run: u64,
    /// The clusters that are watched from then on, and were not before.
    pub joined: Vec<String>,
    /// The clusters that are no longer watched.
    pub left: Vec<String>,
    /// Who continues whom.
    pub heirs: Vec<Heir>,
    /// The new name of each cluster that was only renamed, by its earlier name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub renamed: BTreeMap<String, String>,
}

/// A cluster that continues an earlier one. Both may have the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Heir {
    /// The earlier cluster.
    pub from: String,
    /// The cluster that inherits.
    pub to: String,
    /// It is certain. Otherwise the earlier cluster keeps its own state, too, because it may return or is still there.
    pub sure: bool,
    /// For each earlier node, the nodes that inherit from it.
    pub nodes: BTreeMap<String, Vec<String>>,
}

impl Heirs {
    /// Nothing has changed that matters.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.heirs.is_empty() && self.joined.is_empty() && self.left.is_empty()
    }

    /// The clusters whose pauses, limits or stops may have changed.
    pub fn clusters(&self) -> impl Iterator<Item = &String> {
        self.heirs.iter().flat_map(|heir| [&heir.from, &heir.to]).chain(&self.joined)
    }

    /// A cluster or a node was renamed.
    #[must_use]
    pub fn has_renames(&self) -> bool {
        !self.renamed.is_empty() || self.renamed_nodes().next().is_some()
    }

    /// The nodes that were only renamed: the current name of the cluster, the node's earlier name, and its new name.
    pub fn renamed_nodes(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        let same = self.heirs.iter().filter(|heir| *self.renamed.get(&heir.from).unwrap_or(&heir.from) == heir.to);
        same.flat_map(|heir| {
            heir.nodes.iter().filter_map(|(was, names)| match names.as_slice() {
                [is] if is != was => Some((heir.to.as_str(), was.as_str(), is.as_str())),
                _ => None,
            })
        })
    }

    /// Moves the values of renamed clusters to their new names.
    pub fn rename_keys<T>(&self, by_cluster: &mut BTreeMap<String, T>) {
        let moved: Vec<_> = self.renamed.iter().map(|(from, to)| (to, by_cluster.remove(from))).collect();
        by_cluster.extend(moved.into_iter().filter_map(|(to, value)| Some((to.clone(), value?))));
    }
}

impl Heir {
    /// The cluster and all its nodes have their earlier names.
    fn changes_nothing(&self) -> bool {
        self.from == self.to && self.nodes.iter().all(|(was, is)| is.iter().eq([was]))
    }
}

impl Machine {
    fn is_at(&self, other: &Machine) -> bool {
        self.address.is_some() && self.address == other.address
    }

    /// It is the other one, if their clusters are the same.
    fn is(&self, other: &Machine) -> bool {
        self.node == other.node || self.is_at(other)
    }
}

type Clusters<'a> = BTreeMap<&'a str, Vec<&'a Machine>>;

/// Finds the heirs of the `known` machines among those that are `watched` now. Also returns what is known from then on.
/// `last_run`: see [`Heirs::last_run`].
#[must_use]
pub fn follow(known: &[Machine], watched: &[Machine], last_run: u64) -> (Heirs, Vec<Machine>) {
    let (before, after) = (by_cluster(known), by_cluster(watched));
    let owners: BTreeMap<&String, &str> =
        watched.iter().filter_map(|one| Some((one.address.as_ref()?, &*one.cluster))).collect();
    let sure = |(name, nodes): (&&str, &Vec<&Machine>)| -> BTreeSet<&str> {
        let by_address = nodes.iter().filter_map(|one| owners.get(one.address.as_ref()?).copied());
        by_address.chain(after.get_key_value(*name).map(|(name, _)| *name)).collect()
    };
    let sure: Vec<BTreeSet<&str>> = before.iter().map(sure).collect();
    let was_watched = |name: &str| before.get(name).is_some_and(|nodes| nodes.iter().any(|one| one.watched));
    let joined: Vec<&str> = after.keys().copied().filter(|name| !known.is_empty() && !was_watched(name)).collect();
    let unexplained: Vec<&str> = joined.iter().copied().filter(|to| !sure.iter().any(|all| all.contains(to))).collect();
    let nodes_of = |name: &str| after.get(name).into_iter().flatten().copied();
    let matching = Matching::new(&before, &after, &unexplained);

    let (mut heirs, mut absent) = (Vec::new(), Vec::new());
    for ((&from, nodes), sure) in before.iter().zip(&sure) {
        let may_be = |to: &&str| was_watched(from) || nodes_of(to).any(|is| nodes.iter().any(|was| was.is(is)));
        let doubtful = match matching.lacks_addresses(from) {
            true => matching.possible_heirs(from),
            false => unexplained.iter().copied().filter(|_| sure.is_empty()).filter(may_be).collect(),
        };
        let stays = |was: &Machine| sure.iter().flat_map(|to| nodes_of(to)).any(|is| was.is(is));
        let heir = |to: &str| {
            let is_new = |is: &&Machine| !nodes.iter().copied().chain(own(&before, to)).any(|was| was.is(is));
            let new: Vec<&Machine> = nodes_of(to).filter(is_new).collect();
            let named = nodes.iter().filter(|was| !was.node.is_empty());
            let sure = sure.contains(to);
            let nodes = named.map(|was| (was.node.clone(), heirs_of(was, nodes_of(to), &new, sure && stays(was))));
            Heir { from: from.to_owned(), to: to.to_owned(), sure, nodes: nodes.collect() }
        };
        let found: Vec<Heir> = sure.iter().copied().chain(doubtful).map(heir).collect();
        if !found.iter().all(Heir::changes_nothing) {
            heirs.extend(found);
        }
        let cluster = sure.get(from).or(sure.first()).copied().unwrap_or(from);
        let gone = nodes.iter().filter(|was| was.address.is_some() && !stays(was));
        absent.extend(gone.map(|was| (was.watched, Machine { cluster: cluster.to_owned(), ..(*was).clone() })));
    }
    // Those that have left just now are forgotten last.
    absent.sort_by_key(|(just_now, _)| !just_now);
    let absent = absent.into_iter().take(ABSENT_MAX).map(|(_, one)| Machine { watched: false, ..one });
    let left = before.keys().filter(|name| was_watched(name) && !after.contains_key(*name));
    let (joined, left) = (joined.iter().map(ToString::to_string).collect(), left.map(ToString::to_string).collect());
    let renamed = matching.renamed(&owners);
    (Heirs { last_run, joined, left, heirs, renamed }, with_identities(known, watched).chain(absent).collect())
}

/// A node without a host name keeps the one that is known for its address, or else for its name. It has the UUIDs that
/// are known for either.
fn with_identities<'a>(known: &'a [Machine], watched: &'a [Machine]) -> impl Iterator<Item = Machine> {
    let shown = || known.iter().filter(|was| was.host_name.is_some() || !was.uuids.is_empty());
    let by_address: BTreeMap<_, _> = shown().map(|was| (&was.address, was)).collect();
    let by_name: BTreeMap<_, _> = shown().map(|was| ((&was.cluster, &was.node), was)).collect();
    watched.iter().map(move |is| {
        let was = || by_address.get(&is.address).into_iter().chain(by_name.get(&(&is.cluster, &is.node)));
        let host_name = is.host_name.clone().or_else(|| was().find_map(|was| was.host_name.clone()));
        let mut is = Machine { host_name, uuids: Vec::new(), ..is.clone() };
        was().flat_map(|was| &was.uuids).for_each(|uuid| is.shows(uuid));
        is
    })
}

/// The names under which an earlier node counts among these `nodes`, of which some are `new`. It `stays` if any cluster
/// surely has it.
fn heirs_of<'a>(was: &Machine, nodes: impl Iterator<Item = &'a Machine>, new: &[&Machine], stays: bool) -> Vec<String> {
    let same: Vec<String> = nodes.filter(|is| was.is(is)).map(|is| is.node.clone()).collect();
    if !same.is_empty() {
        return same;
    }
    let may_be = new.iter().filter(|_| was.watched && !stays).map(|is| is.node.clone());
    std::iter::once(was.node.clone()).chain(may_be).collect()
}

fn own<'a>(clusters: &Clusters<'a>, name: &str) -> impl Iterator<Item = &'a Machine> {
    clusters.get(name).into_iter().flatten().copied()
}

fn by_cluster(machines: &[Machine]) -> Clusters<'_> {
    let mut clusters = Clusters::new();
    for one in machines {
        clusters.entry(&one.cluster).or_default().push(one);
    }
    clusters
}
