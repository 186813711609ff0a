//! Appends lines to files, and deletes old files so that the disk's limit holds.
//!
//! When the limit is reached, the stream that takes most room loses its oldest file. So a flood displaces its own
//! lines, and every other stream keeps at least an equal share. All unknown senders together get a sixteenth. Nothing
//! is synced: a power cut may take the last lines.

use std::collections::{BTreeMap, VecDeque};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::keep::KEPT_PART;
use super::{Folder, Line, Log, Stream, modified_ms, on_disk, present, two_below};

/// Unknown senders get one of so many parts of the limit.
const UNKNOWN_PART: u64 = 16;
/// Lines are written in pieces of about this size. No file is meant to be smaller.
const PIECE: usize = 8 * 1_024;
/// Files are deleted after a week, so that nodes that have left take no room for ever.
const KEPT_MS: i64 = 7 * 24 * 3_600_000;

/// The files of all senders.
#[derive(Debug)]
pub(super) struct Store {
    folder: Folder,
    /// The limit of the whole folder.
    bytes_max: u64,
    streams: BTreeMap<(Log, Stream), Files>,
}

/// The files of one stream.
#[derive(Debug, Default)]
struct Files {
    /// The oldest first.
    all: VecDeque<Written>,
    /// What they take of the disk.
    on_disk: u64,
    /// The newest ends with a whole line, so more can follow.
    open: bool,
}

#[derive(Debug)]
struct Written {
    number: u64,
    bytes: u64,
    last_ms: i64,
}

impl Store {
    /// Counts the files that are there, and deletes what exceeds the limit.
    pub(super) fn open(folder: &Folder, bytes_max: u64) -> io::Result<Store> {
        let mut store = Store { folder: folder.clone(), bytes_max, streams: BTreeMap::new() };
        for log in two_below(&folder.all_nodes())?.into_iter().map(Log).chain([folder.unknown()]) {
            for stream in Stream::ALL {
                for number in log.numbers(stream)? {
                    let Some(file) = present(log.file(stream, number).metadata())? else { continue };
                    let files = store.streams.entry((log.clone(), stream)).or_default();
                    files.all.push_back(Written { number, bytes: file.len(), last_ms: modified_ms(&file) });
                    files.on_disk += on_disk(file.len());
                }
            }
        }
        store.make_room()?;
        Ok(store)
    }

    /// Appends lines of one sender.
    pub(super) fn append(&mut self, log: &Log, lines: &[Line]) -> io::Result<()> {
        for stream in Stream::ALL {
            let mut piece = Vec::new();
            let mut lines = lines.iter().filter(|line| line.stream() == stream).peekable();
            while let Some(line) = lines.next() {
                piece.extend(line.stored());
                if piece.len() >= PIECE || lines.peek().is_none() {
                    self.write(log, stream, &std::mem::take(&mut piece), line.at_ms)?;
                }
            }
        }
        Ok(())
    }

    fn write(&mut self, log: &Log, stream: Stream, piece: &[u8], now_ms: i64) -> io::Result<()> {
        // A stream has several files within its share, so that it never loses all its lines at once.
        let file_max = (self.bytes_max / (8 * self.streams.len().max(32) as u64)).max(PIECE as u64);
        let files = self.streams.entry((log.clone(), stream)).or_default();
        let newest = files.all.back();
        let number = match newest.filter(|newest| files.open && newest.bytes < file_max) {
            Some(newest) => newest.number,
            // A reader that follows needs numbers that grow, also after all files were deleted.
            None => newest.map_or(0, |newest| newest.number.saturating_add(1)).max(now_ms.unsigned_abs()),
        };
        let written = append(&self.folder, &log.file(stream, number), piece);
        files.open = written.is_ok();
        let bytes = match &written {
            Ok(bytes) => *bytes,
            // A full disk takes a part of the piece, or only the file's name.
            Err(_) => log.file(stream, number).metadata().map_or(0, |file| file.len()),
        };
        let goes_on = files.all.back().is_some_and(|newest| newest.number == number);
        let before = goes_on.then(|| files.all.pop_back()).flatten().map_or(0, |newest| newest.bytes);
        if bytes == 0 {
            let _ = std::fs::remove_file(log.file(stream, number));
        } else {
            files.all.push_back(Written { number, bytes, last_ms: now_ms });
        }
        files.on_disk = files.on_disk - on_disk(before) + on_disk(bytes);
        written?;
        if on_disk(bytes) > on_disk(before) { self.make_room() } else { Ok(()) }
    }

    fn make_room(&mut self) -> io::Result<()> {
        let unknown = self.folder.unknown();
        let limits =
            [(Some(&unknown), self.bytes_max / UNKNOWN_PART), (None, self.bytes_max - self.bytes_max / KEPT_PART)];
        for (only, limit) in limits {
            loop {
                let counted = || self.streams.iter().filter(|((log, _), _)| only.is_none_or(|only| only == log));
                if counted().map(|(_, files)| files.on_disk).sum::<u64>() <= limit {
                    break;
                }
                let Some((largest, _)) = counted().max_by_key(|(_, files)| files.on_disk) else { break };
                self.delete_oldest(&largest.clone())?;
            }
        }
        Ok(())
    }

    /// Deletes the files whose last line is older than a week.
    pub(super) fn expire(&mut self, now_ms: i64) -> io::Result<()> {
        let expired =
            |files: &Files| files.all.front().is_none_or(|file| now_ms.saturating_sub(file.last_ms) > KEPT_MS);
        while let Some((key, _)) = self.streams.iter().find(|(_, files)| expired(files)) {
            self.delete_oldest(&key.clone())?;
        }
        Ok(())
    }

    fn delete_oldest(&mut self, key: &(Log, Stream)) -> io::Result<()> {
        let (log, stream) = key;
        let Some(files) = self.streams.get_mut(key) else { return Ok(()) };
        if let Some(oldest) = files.all.front() {
            present(std::fs::remove_file(log.file(*stream, oldest.number)))?;
            files.on_disk -= on_disk(oldest.bytes);
            files.all.pop_front();
        }
        if files.all.is_empty() {
            self.streams.remove(key);
            // This fails while the other stream has files.
            let _ = std::fs::remove_dir(log);
        }
        Ok(())
    }
}

/// Appends to a file below the folder, and returns its size. No file stays open: there may be thousands.
pub(super) fn append(folder: &Folder, file: &Path, bytes: &[u8]) -> io::Result<u64> {
    let open = || OpenOptions::new().append(true).create(true).mode(0o600).open(file);
    let mut file = match present(open())? {
        Some(file) => file,
        None => folder.make(defib_base::private_files::parent_dir(file)).and_then(|()| open())?,
    };
    file.write_all(bytes)?;
    Ok(file.metadata()?.len())
}
