//! The high-water mark: a file beside the journal's directory that names the journal which belongs there, and how many
//! safety records it must contain.
//!
//! If a journal were removed, emptied, or replaced by another one or by an old copy, defib would treat it as new and
//! forget every rate limit, pause and regression. The journal therefore counts its *safety records* (step intents,
//! operator commands and regressions), and the count is written to this file before the writer reports a batch as
//! durable. After a crash the journal may be ahead of its mark, never behind.
//!
//! defib often cannot write beside a mounted volume; the mark is then inside the directory. Does not detect that
//! journal and mark were restored or removed together.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use defib_system::private_files;
use rusqlite::Connection;

use super::JOURNAL_FILE;
use super::error::{JournalError, JournalLoss};

/// The mark's file name inside the journal's directory.
const FALLBACK_MARK_FILE_NAME: &str = "journal.mark";
/// The base directory of a relative `journal` in `/etc/defib/defib.yaml`.
const BASE_DIR: &str = "/var/lib/defib";
/// The base directory that the first version of defib used.
const LEGACY_BASE_DIR: &str = "/etc/defib";

/// A journal's ID and how many safety records it has had; those of one commit count as one. Stored both in the mark
/// file and in the journal's single-row table `stand`, as the columns `journal` and `writes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HighWaterMark {
    journal_id: String,
    safety_record_count: i64,
}

impl HighWaterMark {
    pub(super) fn load(connection: &Connection) -> rusqlite::Result<HighWaterMark> {
        let from_row =
            |row: &rusqlite::Row<'_>| Ok(HighWaterMark { journal_id: row.get(0)?, safety_record_count: row.get(1)? });
        connection.query_row("SELECT journal, writes FROM stand", [], from_row)
    }

    /// Parses the contents of a mark file.
    fn parse(text: &str) -> Option<HighWaterMark> {
        let (journal_id, count) = text.trim_end().split_once(' ')?;
        Some(HighWaterMark { journal_id: journal_id.to_owned(), safety_record_count: count.parse().ok()? })
    }

    /// Gives the journal a new id, so that no copy of it is accepted in its place.
    pub(super) fn regenerate_journal_id(connection: &Connection) -> rusqlite::Result<()> {
        connection.execute("UPDATE stand SET journal = lower(hex(randomblob(16)))", []).map(drop)
    }

    pub(super) fn increment(connection: &Connection) -> rusqlite::Result<()> {
        connection.execute("UPDATE stand SET writes = writes + 1", []).map(drop)
    }
}

/// The file that holds the mark of one journal directory.
#[derive(Clone, Debug)]
pub(super) struct HighWaterMarkFile {
    path_beside_dir: PathBuf,
    /// The fallback path inside the directory, used if nothing can be written beside it.
    fallback_path_inside_dir: PathBuf,
    /// The directory in which an older version kept this journal, if it differs.
    legacy_dir: Option<PathBuf>,
}

impl HighWaterMarkFile {
    /// The mark of the journal in this directory: `journal.mark` beside `journal`.
    pub(super) fn for_journal_dir(dir: &Path) -> HighWaterMarkFile {
        let mut name = dir.file_name().unwrap_or("journal".as_ref()).to_owned();
        name.push(".mark");
        let legacy_dir = dir.strip_prefix(BASE_DIR).ok().map(|relative| Path::new(LEGACY_BASE_DIR).join(relative));
        HighWaterMarkFile {
            path_beside_dir: dir.with_file_name(name),
            fallback_path_inside_dir: dir.join(FALLBACK_MARK_FILE_NAME),
            legacy_dir,
        }
    }

    /// Returns the mark's path. A mark inside the directory stays there, even for root, who could write beside it.
    fn path(&self) -> &PathBuf {
        if !self.path_beside_dir.exists() && self.fallback_path_inside_dir.exists() {
            &self.fallback_path_inside_dir
        } else {
            &self.path_beside_dir
        }
    }

    /// Returns the legacy directory if it has a journal, or may have one that this user cannot see.
    fn legacy_journal_dir(&self) -> Option<&PathBuf> {
        let dir = self.legacy_dir.as_ref()?;
        let may_have_journal = dir.is_dir() && !matches!(dir.join(JOURNAL_FILE).try_exists(), Ok(false));
        if may_have_journal { Some(dir) } else { None }
    }

    /// Returns a warning if the legacy directory has another journal. A link from there is the same journal.
    fn duplicate_warning(&self, dir: &Path) -> Option<String> {
        let inode =
            |dir: &Path| fs::metadata(dir.join(JOURNAL_FILE)).ok().map(|metadata| (metadata.dev(), metadata.ino()));
        let old = self.legacy_dir.as_ref()?;
        if inode(old)? == inode(dir)? {
            return None;
        }
        let old = old.display();
        let new = dir.display();
        Some(format!(
            "found two journals. defib uses {new}, so the pauses, rate limits and disabled repairs in {old} do not \
             apply. If the unused journal is newer, stop defib and move it to {new}. Otherwise delete it"
        ))
    }

    /// Returns what the journal has lost according to the mark; `None` if nothing is missing. `found` describes the
    /// existing journal, if there is one.
    pub(super) fn detect_loss(&self, found: Option<&HighWaterMark>) -> Result<Option<JournalLoss>, JournalError> {
        let file = self.path();
        let text = match fs::read_to_string(file) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if found.is_some() {
                    return Ok(None);
                }
                return Ok(self.legacy_journal_dir().cloned().map(JournalLoss::InLegacyDir));
            }
            Err(error) => return Err(JournalError::io("read", file)(error)),
        };
        let Some(marked) = HighWaterMark::parse(&text) else {
            return Ok(Some(JournalLoss::HighWaterMarkDamaged(file.clone())));
        };
        // The journal never had a safety record, so nothing is lost.
        if marked.safety_record_count == 0 {
            return Ok(None);
        }
        Ok(match found {
            None => Some(JournalLoss::JournalMissing { expected_records: marked.safety_record_count }),
            Some(found) if found.journal_id != marked.journal_id => Some(JournalLoss::WrongJournal),
            Some(found) if found.safety_record_count < marked.safety_record_count => Some(JournalLoss::OutdatedCopy {
                found_records: found.safety_record_count,
                expected_records: marked.safety_record_count,
            }),
            Some(_) => None,
        })
    }

    /// Writes `mark` to the file. It is on the disk when this returns.
    pub(super) fn advance_to(&self, mark: &HighWaterMark) -> Result<(), JournalError> {
        use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
        let text = format!("{} {}\n", mark.journal_id, mark.safety_record_count);
        let path = self.path();
        let (mark_path, written) = match write_atomically(path, &text) {
            // A mark beside the directory takes precedence, so it must never fall behind.
            Err(error) if matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem) && !path.exists() => {
                (&self.fallback_path_inside_dir, write_atomically(&self.fallback_path_inside_dir, &text))
            }
            written => (path, written),
        };
        written.map_err(|source| JournalError::HighWaterMarkUnwritable {
            mark_path: mark_path.clone(),
            source: source.into(),
        })
    }
}

/// Returns a warning if there is a journal in this directory and another one where an older version kept it.
pub fn duplicate_journal_warning(dir: &Path) -> Option<String> {
    HighWaterMarkFile::for_journal_dir(dir).duplicate_warning(dir)
}

fn write_atomically(file: &Path, text: &str) -> io::Result<()> {
    let temp_file = file.with_extension("mark.new");
    private_files::chown_to_dir_owner(&private_files::write_atomic(&temp_file, text)?, &temp_file)?;
    fs::rename(&temp_file, file)?;
    private_files::sync_parent_dir(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_of_second_journal_in_legacy_dir() {
        let temp = tempfile::tempdir().unwrap();
        let [old, new, link] = ["old", "new", "link"].map(|name| temp.path().join(name));
        let duplicate_warning = |old: &Path| {
            HighWaterMarkFile { legacy_dir: Some(old.to_owned()), ..HighWaterMarkFile::for_journal_dir(&new) }
                .duplicate_warning(&new)
        };
        for dir in [&new, &old] {
            assert_eq!(duplicate_warning(&old), None);
            fs::create_dir(dir).unwrap();
            fs::write(dir.join(JOURNAL_FILE), "").unwrap();
        }
        assert!(duplicate_warning(&old).unwrap().contains(&format!("in {} do not apply", old.display())));
        std::os::unix::fs::symlink(&new, &link).unwrap();
        assert_eq!(duplicate_warning(&link), None);
    }

    #[test]
    fn journal_in_legacy_dir_is_not_replaced_by_a_new_one() {
        let legacy_dir = |dir: &str| HighWaterMarkFile::for_journal_dir(Path::new(dir)).legacy_dir;
        assert_eq!(legacy_dir("/var/lib/defib/journal"), Some("/etc/defib/journal".into()));
        assert_eq!(legacy_dir("/srv/journal"), None);

        let temp = tempfile::tempdir().unwrap();
        let old = temp.path().join("old");
        let mark = HighWaterMarkFile {
            legacy_dir: Some(old.clone()),
            ..HighWaterMarkFile::for_journal_dir(&temp.path().join("journal"))
        };
        fs::create_dir(&old).unwrap();
        assert_eq!(mark.detect_loss(None).unwrap(), None);
        fs::write(old.join(JOURNAL_FILE), "").unwrap();
        assert_eq!(mark.detect_loss(None).unwrap(), Some(JournalLoss::InLegacyDir(old)));
        // The journal was copied, or an operator continued without it.
        assert_eq!(
            mark.detect_loss(Some(&HighWaterMark { journal_id: String::new(), safety_record_count: 0 })).unwrap(),
            None
        );
    }
}
