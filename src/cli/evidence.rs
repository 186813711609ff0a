//! `defib evidence`: the evidence of an incident: logs that were saved before an action, the lines that the machines
//! sent, snapshots of etcd, and the flight recording.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use defib_engine::time::UnixMs;
use serde::Serialize;

use super::incident::{Found, Which};
use super::{Exit, Output, again, error_line, out, out_json, quoted, sentence};
use crate::api::{API_VERSION, SIMULATION_NOTICE};
use crate::config::Config;
use crate::execute::{EVIDENCE_DIR, evidence_file_stem};
use crate::file;
use crate::history::JournalHistory;
use crate::journal::recording;
use crate::logs::{LogDirectory, NodeLog};
use crate::wall_clock;

/// The greatest number of bytes that are printed of one file. Logs are already limited when they are read.
const PRINTED_MAX: u64 = 32 * 1024 * 1024;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib evidence                   of the newest outage\n  \
    defib evidence I-7 --full | less\n\n\
    Exit codes: 0 done, 2 misuse, or no such incident, 4 there is no journal, or no incident in it")]
pub(super) struct Typed {
    #[command(flatten)]
    which: Which,
    /// Print the saved logs, too
    #[arg(long, conflicts_with = "output")]
    full: bool,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

/// A saved file.
#[derive(Debug, Serialize)]
struct Kept {
    what: What,
    /// The node; none: the file is about the whole cluster.
    node: Option<String>,
    /// When, Unix milliseconds.
    at_ms: i64,
    file: PathBuf,
    bytes: u64,
    /// Of [`What::Received`], whose `file` is a folder.
    #[serde(skip)]
    received: Option<NodeLog>,
}

/// The content of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum What {
    /// A machine's logs from before an action.
    Logs,
    /// The lines that a machine sent around the incident.
    Received,
    /// etcd's data.
    Snapshot,
    /// The input of defib's decisions.
    Recording,
}

pub(super) fn main(typed: &Typed, config: &Config) -> Exit {
    let found = match typed.which.find(config) {
        Ok(found) => found,
        Err(exit) => return exit,
    };
    let kept = kept(&found, &config.journal_dir);
    let (id, cluster, defib) = (&found.id, &found.cluster, again(config));
    if typed.output == Output::Json {
        return out_json(&serde_json::json!({
            "version": API_VERSION, "model": found.model, "cluster": cluster, "incident": id, "kept": kept,
        }));
    }
    if found.model {
        out(SIMULATION_NOTICE);
    }
    if kept.is_empty() {
        sentence(&format!("No file was kept of {id} in {cluster}, or somebody deleted it. The journal has the rest:"));
        out(&format!("NEXT  {defib} report {id}"));
        return Exit::Well;
    }
    out(&format!("Kept of {id} in {cluster}:"));
    for one in &kept {
        out(&format!("  {}", one.line()));
        out(&format!("    {}", one.file.display()));
    }
    let of = |what: What| kept.iter().filter(move |one| one.what == what);
    let logs = || of(What::Logs).chain(of(What::Received));
    if typed.full {
        return logs().map(print).max().unwrap_or(Exit::Well);
    }
    if logs().next().is_some() {
        out(&format!("NEXT  {defib} evidence {id} --full | less"));
    }
    for one in of(What::Recording) {
        out(&format!("NEXT  defib replay {}", quoted(&one.file)));
        out("      shows what defib would do with other playbooks or limits");
    }
    Exit::Well
}

impl Kept {
    fn line(&self) -> String {
        let what = match self.what {
            What::Logs => "logs",
            What::Received => "received log lines",
            What::Snapshot => "snapshot of etcd",
            What::Recording => "flight recording",
        };
        let node = self.node.as_ref().map_or_else(String::new, |node| format!(", {node}"));
        let (at, size) = (wall_clock::format_date_time(self.at_ms), self.bytes.div_ceil(1024));
        format!("{at}  {what}{node}, {size} KiB:")
    }
}

fn print(one: &Kept) -> Exit {
    let printed = match &one.received {
        Some(log) => {
            out(&format!("\n== lines that {} sent", one.node.as_deref().unwrap_or_default()));
            log.read_all()
                .try_for_each(|line| line.map(|line| out(&line.to_string())))
                .map_err(|error| error.to_string())
        }
        None => {
            let bytes = file::read_limited(&one.file, PRINTED_MAX).map_err(|error| error.to_string());
            bytes.map(|bytes| out(&format!("\n{}", String::from_utf8_lossy(&bytes))))
        }
    };
    match printed {
        Ok(()) => Exit::Well,
        Err(error) => {
            error_line(&format!("defib: cannot read {}: {error}", one.file.display()));
            Exit::CannotTell
        }
    }
}

/// The existing files of the incident's actions, the lines that were kept with it, and its recording.
fn kept(found: &Found, journal: &Path) -> Vec<Kept> {
    let entries = std::fs::read_dir(journal.join(EVIDENCE_DIR)).into_iter().flatten().flatten();
    let files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    let mut kept: Vec<Kept> = Vec::new();
    let about = |what, node: Option<&str>, at_ms, file: &Path| {
        let bytes = file.metadata().ok()?.len();
        Some(Kept { what, node: node.map(str::to_owned), at_ms, file: file.to_owned(), bytes, received: None })
    };
    let past = JournalHistory::from_rows(&found.rows);
    let runs = past.cluster(&found.cluster).runs.iter();
    for run in runs.filter(|run| run.decision.1.incident.as_ref() == Some(&found.id)) {
        for (row, step) in &run.steps {
            let name = evidence_file_stem(&step.step);
            for file in files.iter().filter(|file| file.file_stem().is_some_and(|stem| *stem == *name)) {
                let what = if file.extension().is_some_and(|end| end == "txt") { What::Logs } else { What::Snapshot };
                kept.extend(about(what, Some(&run.decision.1.node), row.at_ms, file));
            }
        }
    }
    for (node, log) in
        LogDirectory::in_journal_dir(journal).list_incident_logs(&found.cluster, &found.id).unwrap_or_default()
    {
        let one = about(What::Received, Some(&node), found.opened_ms, log.as_ref());
        kept.extend(one.map(|one| Kept { bytes: log.size_bytes().unwrap_or(0), received: Some(log), ..one }));
    }
    let recording = |name: &String| recording::find_recording(journal, name, &found.id, UnixMs(found.opened_ms));
    let recordings: BTreeSet<PathBuf> = found.stored_names.iter().filter_map(recording).collect();
    kept.extend(recordings.iter().filter_map(|file| about(What::Recording, None, found.opened_ms, file)));
    kept
}
