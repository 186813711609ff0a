//! The renames of clusters. Rows keep the name that their cluster had at the time, so readers translate it.

use super::body::Body;
use super::heirs::Heirs;
use super::row::RecordRow;

/// All renames in a journal, the oldest first.
#[derive(Clone, Debug, Default)]
pub struct Renames(Vec<Rename>);

#[derive(Clone, Debug)]
struct Rename {
    seq: i64,
    at_ms: i64,
    heirs: Heirs,
}

/// A name under which the rows of a cluster are stored, between two row numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredName {
    /// The name.
    pub name: String,
    /// It applies to rows with a greater number than this.
    pub after: i64,
    /// It applies to rows with a smaller number than this.
    pub before: i64,
}

impl Renames {
    /// Takes the renames from rows of the kind `heirs`, the oldest first.
    pub(super) fn new(rows: impl Iterator<Item = RecordRow>) -> Renames {
        let rename = |row: RecordRow| match row.body {
            Body::Heirs(heirs) if !heirs.renamed.is_empty() => Some(Rename { seq: row.seq, at_ms: row.at_ms, heirs }),
            _ => None,
        };
        Renames(rows.filter_map(rename).collect())
    }

    /// The current name of the cluster that had this name last; `None` if no cluster was renamed from it.
    #[must_use]
    pub fn successor<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        let last = self.0.iter().rposition(|rename| rename.heirs.renamed.contains_key(name))?;
        Some(follow(name, self.0.iter().skip(last)))
    }

    /// The current name of the cluster that had this name at this time, Unix milliseconds.
    #[must_use]
    pub fn current_name<'a>(&'a self, name: &'a str, at_ms: i64) -> &'a str {
        follow(name, self.0.iter().filter(|rename| rename.at_ms > at_ms))
    }

    /// Replaces the names of clusters in a row by their current names. Its JSON body stays as it is stored.
    pub fn apply(&self, row: &mut RecordRow) {
        let seq = row.seq;
        let update = |name: &mut String| *name = follow(name, self.0.iter().filter(|later| later.seq > seq)).to_owned();
        update(&mut row.cluster);
        match &mut row.body {
            Body::Reload(reload) => reload.watched.iter_mut().for_each(update),
            Body::Heirs(heirs) => heirs.renamed.values_mut().for_each(update),
            _ => {}
        }
    }

    /// The names under which the rows of a cluster are stored, the newest first.
    #[must_use]
    pub fn stored_names(&self, cluster: &str) -> Vec<StoredName> {
        let (mut names, mut name, mut before) = (Vec::new(), cluster, i64::MAX);
        for Rename { seq, heirs, .. } in self.0.iter().rev() {
            let earlier = heirs.renamed.iter().find(|(_, to)| *to == name).map(|(from, _)| from);
            if earlier.is_some() || heirs.renamed.contains_key(name) {
                names.push(StoredName { name: name.to_owned(), after: *seq, before });
                // Without an earlier name, the older rows belong to the cluster that gave this name up.
                let Some(earlier) = earlier else { return names };
                (name, before) = (earlier, *seq);
            }
        }
        names.push(StoredName { name: name.to_owned(), after: i64::MIN, before });
        names
    }
}

fn follow<'a>(name: &'a str, renames: impl Iterator<Item = &'a Rename>) -> &'a str {
    renames.fold(name, |name, rename| rename.heirs.renamed.get(name).map_or(name, String::as_str))
}
