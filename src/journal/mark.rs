//! The high-water mark: a file beside the folder. It names the journal that belongs there, and how much it must
//! remember.
//!
//! If a journal is removed, emptied, or replaced by another one or by an old copy, defib would take it for a new
//! journal, and forget every limit, pause and harm. So the journal counts its binding entries (intents, commands,
//! harms), and this file gets the count before the writer answers *durable*. After a crash the journal may be ahead of
//! its mark, never behind.
//!
//! Beside a mounted volume, defib often cannot write. Then the mark lies in the folder. Left out: somebody who restores
//! journal and mark together, or removes both.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use defib_base::private_files;
use rusqlite::Connection;

use super::FILE;
use super::error::{JournalError, Loss};

/// The name of a mark in the journal's folder.
const INSIDE: &str = "journal.mark";
/// Where a relative `journal` of `/etc/defib/defib.yaml` begins, and where it began in the first version.
const PLACES: (&str, &str) = ("/var/lib/defib", "/etc/defib");

/// The journal's id, and how many binding entries it has had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stand {
    journal: String,
    writes: i64,
}

impl Stand {
    /// Reads them from the journal.
    pub(super) fn of(connection: &Connection) -> rusqlite::Result<Stand> {
        let read = |row: &rusqlite::Row<'_>| Ok(Stand { journal: row.get(0)?, writes: row.get(1)? });
        connection.query_row("SELECT journal, writes FROM stand", [], read)
    }

    /// Gives the journal a new id, so that no copy of it is accepted in its place.
    pub(super) fn begin_anew(connection: &Connection) -> rusqlite::Result<()> {
        connection.execute("UPDATE stand SET journal = lower(hex(randomblob(16)))", []).map(drop)
    }

    /// Counts a binding entry.
    pub(super) fn count(connection: &Connection) -> rusqlite::Result<()> {
        connection.execute("UPDATE stand SET writes = writes + 1", []).map(drop)
    }
}

/// The file that holds the mark of one folder.
#[derive(Clone, Debug)]
pub(super) struct Mark {
    file: PathBuf,
    /// Its place in the folder itself, if nothing can be written beside the folder.
    inside: PathBuf,
    /// The folder in which an older version kept this journal, if that was another one.
    old_place: Option<PathBuf>,
}

impl Mark {
    /// The mark of the journal in this folder: `journal.mark` beside `journal`.
    pub(super) fn of(folder: &Path) -> Mark {
        let mut name = folder.file_name().unwrap_or("journal".as_ref()).to_owned();
        name.push(".mark");
        let old_place = folder.strip_prefix(PLACES.0).ok().map(|below| Path::new(PLACES.1).join(below));
        Mark { file: folder.with_file_name(name), inside: folder.join(INSIDE), old_place }
    }

    /// Where the mark is. One in the folder stays there, also for root, who could write beside it.
    fn place(&self) -> &PathBuf {
        if !self.file.exists() && self.inside.exists() { &self.inside } else { &self.file }
    }

    /// The older folder, if it has a journal, or may have one that this user cannot see.
    fn left_behind(&self) -> Option<&PathBuf> {
        let is_another = |old: &&PathBuf| old.is_dir() && !matches!(old.join(FILE).try_exists(), Ok(false));
        self.old_place.as_ref().filter(is_another)
    }

    /// A warning if this journal has another one at its old place. A link from there is the same journal.
    fn twin(&self, folder: &Path) -> Option<String> {
        let file = |folder: &Path| fs::metadata(folder.join(FILE)).ok().map(|found| (found.dev(), found.ino()));
        let old = self.old_place.as_ref()?;
        let (is_another, old, new) = (file(old)? != file(folder)?, old.display(), folder.display());
        is_another.then(|| {
            format!(
                "there are two journals. defib uses {new}, so the pauses, limits and stops in {old} do not bind. If \
                 that one is newer, stop defib and move it here. Otherwise delete it"
            )
        })
    }

    /// What a journal has lost, according to its mark; `None` if nothing is missing. `found` is the journal that is
    /// there, if there is one.
    pub(super) fn lost(&self, found: Option<&Stand>) -> Result<Option<Loss>, JournalError> {
        let file = self.place();
        let text = match fs::read_to_string(file) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(self.left_behind().filter(|_| found.is_none()).cloned().map(Loss::Elsewhere));
            }
            Err(error) => return Err(JournalError::io("read", file)(error)),
        };
        let marked = text
            .trim_end()
            .split_once(' ')
            .and_then(|(journal, writes)| Some(Stand { journal: journal.to_owned(), writes: writes.parse().ok()? }));
        let Some(marked) = marked else { return Ok(Some(Loss::Unmarked(file.clone()))) };
        Ok(match found {
            // The journal never had a binding entry, so nothing is lost.
            _ if marked.writes == 0 => None,
            None => Some(Loss::Gone { marked: marked.writes }),
            Some(found) if found.journal != marked.journal => Some(Loss::Another),
            Some(found) if found.writes < marked.writes => {
                Some(Loss::Behind { writes: found.writes, marked: marked.writes })
            }
            Some(_) => None,
        })
    }

    /// Writes the id and the count to the mark. They are on the disk when this returns.
    pub(super) fn raise(&self, stand: &Stand) -> Result<(), JournalError> {
        use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
        let text = format!("{} {}\n", stand.journal, stand.writes);
        let place = self.place();
        let (mark, written) = match write(place, &text) {
            // A mark beside the folder is the one that is read, so it must never fall behind.
            Err(error) if matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem) && !place.exists() => {
                (&self.inside, write(&self.inside, &text))
            }
            written => (place, written),
        };
        written.map_err(|source| JournalError::Unmarked { mark: mark.clone(), source: source.into() })
    }
}

/// A warning if there is a journal in this folder, and another one where an older version kept it.
#[must_use]
pub fn two_journals(folder: &Path) -> Option<String> {
    Mark::of(folder).twin(folder)
}

fn write(file: &Path, text: &str) -> io::Result<()> {
    let beside = file.with_extension("mark.new");
    private_files::chown_to_dir_owner(&private_files::write_atomic(&beside, text)?, &beside)?;
    fs::rename(&beside, file)?;
    private_files::sync_parent_dir(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_journal_at_the_old_place_is_warned_of() {
        let room = tempfile::tempdir().unwrap();
        let [old, new, link] = ["old", "new", "link"].map(|name| room.path().join(name));
        let twin = |old: &Path| Mark { old_place: Some(old.to_owned()), ..Mark::of(&new) }.twin(&new);
        for folder in [&new, &old] {
            assert_eq!(twin(&old), None);
            fs::create_dir(folder).unwrap();
            fs::write(folder.join(FILE), "").unwrap();
        }
        assert!(twin(&old).unwrap().contains(&format!("in {} do not bind", old.display())));
        std::os::unix::fs::symlink(&new, &link).unwrap();
        assert_eq!(twin(&link), None);
    }

    #[test]
    fn a_journal_at_its_old_place_is_not_replaced_by_a_new_one() {
        let old_place = |folder: &str| Mark::of(Path::new(folder)).old_place;
        assert_eq!(old_place("/var/lib/defib/journal"), Some("/etc/defib/journal".into()));
        assert_eq!(old_place("/srv/journal"), None);

        let room = tempfile::tempdir().unwrap();
        let old = room.path().join("old");
        let mark = Mark { old_place: Some(old.clone()), ..Mark::of(&room.path().join("journal")) };
        fs::create_dir(&old).unwrap();
        assert_eq!(mark.lost(None).unwrap(), None);
        fs::write(old.join(FILE), "").unwrap();
        assert_eq!(mark.lost(None).unwrap(), Some(Loss::Elsewhere(old)));
        // It was copied, or somebody went on without it.
        assert_eq!(mark.lost(Some(&Stand { journal: String::new(), writes: 0 })).unwrap(), None);
    }
}
