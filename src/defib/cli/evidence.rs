//! `defib evidence`: lists the files saved for an incident: logs collected before an action, logs received from nodes,
//! etcd snapshots, and the flight recordings (defib's probe results, for `defib replay`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use defib_clusters::action_execution::{EVIDENCE_DIR, evidence_file_stem};
use defib_config::Config;
use defib_engine::time::UnixMs;
use defib_journal::{RecordBody, RecordRow, recording};
use defib_node_logs::{NodeLogDirectory, ReceivedLogsRoot};
use defib_presentation::api::{API_VERSION, SIMULATION_NOTICE};
use defib_presentation::journal_replay::JournalHistory;
use defib_system::{input_file, wall_clock};
use serde::Serialize;

use super::incident_lookup::{IncidentSelector, LoadedIncident};
use super::{
    CliExit, OutputFormat, defib_command_prefix, print_error, print_json, print_line, print_wrapped_text, shell_quote,
};

/// Maximum bytes printed per file. Logs are already limited when they are collected.
const MAX_PRINTED_BYTES: u64 = 32 * 1024 * 1024;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # List the evidence for the latest outage\n  \
                  defib evidence\n\n  \
                  # Read the saved logs of an incident\n  \
                  defib evidence I-7 --full | less\n\nExit codes:\n  \
                  0  success\n  \
                  2  usage error, or incident not found\n  \
                  4  defib's incident history is missing or empty")]
pub(super) struct EvidenceArgs {
    #[command(flatten)]
    selector: IncidentSelector,
    /// Also print the saved logs
    #[arg(long, conflicts_with = "output")]
    full: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

#[derive(Debug, Serialize)]
struct EvidenceFile {
    #[serde(rename = "what")]
    kind: EvidenceKind,
    /// `None` if the file covers the whole cluster.
    node: Option<String>,
    /// Unix time in milliseconds.
    at_ms: i64,
    file: PathBuf,
    bytes: u64,
    /// Set for [`EvidenceKind::ReceivedLogs`], whose `file` is a directory.
    #[serde(skip)]
    received_log: Option<NodeLogDirectory>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum EvidenceKind {
    /// A machine's logs from before an action.
    #[serde(rename = "logs")]
    PreActionLogs,
    /// The lines that a machine sent around the incident.
    #[serde(rename = "received")]
    ReceivedLogs,
    #[serde(rename = "snapshot")]
    EtcdSnapshot,
    #[serde(rename = "recording")]
    FlightRecording,
}

pub(super) fn main(args: &EvidenceArgs, config: &Config) -> CliExit {
    let incident = match args.selector.load_incident(config) {
        Ok(incident) => incident,
        Err(exit) => return exit,
    };
    let evidence = collect_evidence(&incident, &config.journal_dir);
    let id = &incident.id;
    let cluster = &incident.cluster;
    let command_prefix = defib_command_prefix(config);
    if args.output == OutputFormat::Json {
        // Released keys: `model` means simulated, and `kept` lists the saved files.
        return print_json(&serde_json::json!({
            "version": API_VERSION, "model": incident.is_simulated, "cluster": cluster, "incident": id,
            "kept": evidence,
        }));
    }
    if incident.is_simulated {
        print_line(SIMULATION_NOTICE);
    }
    if evidence.is_empty() {
        print_wrapped_text(&format!(
            "No evidence files found for {id} in {cluster} (none were saved, or they were deleted). The journal \
             still has the incident:"
        ));
        print_line(&format!("NEXT  {command_prefix} report {id}"));
        return CliExit::Success;
    }
    print_line(&format!("Evidence for {id} in {cluster}:"));
    for item in &evidence {
        print_line(&format!("  {}", item.summary_line()));
        print_line(&format!("    {}", item.file.display()));
    }
    let of_kind = |kind: EvidenceKind| evidence.iter().filter(move |item| item.kind == kind);
    let logs = || of_kind(EvidenceKind::PreActionLogs).chain(of_kind(EvidenceKind::ReceivedLogs));
    if args.full {
        return logs().map(print_evidence).max().unwrap_or(CliExit::Success);
    }
    if logs().next().is_some() {
        print_line(&format!("NEXT  {command_prefix} evidence {id} --full | less"));
    }
    for item in of_kind(EvidenceKind::FlightRecording) {
        print_line(&format!("NEXT  defib replay {}", shell_quote(&item.file)));
    }
    if of_kind(EvidenceKind::FlightRecording).next().is_some() {
        print_line("      Shows what defib would have done with different playbooks or limits");
    }
    CliExit::Success
}

impl EvidenceFile {
    fn summary_line(&self) -> String {
        let label = match self.kind {
            EvidenceKind::PreActionLogs => "logs",
            EvidenceKind::ReceivedLogs => "received logs",
            EvidenceKind::EtcdSnapshot => "etcd snapshot",
            EvidenceKind::FlightRecording => "recorded probe results",
        };
        let node = self.node.as_ref().map(|node| format!(", {node}")).unwrap_or_default();
        let at = wall_clock::format_utc_date_time(self.at_ms);
        let size_kib = self.bytes.div_ceil(1024);
        format!("{at}  {label}{node}, {size_kib} KiB:")
    }
}

fn print_evidence(item: &EvidenceFile) -> CliExit {
    let result = match &item.received_log {
        Some(log) => {
            print_line(&format!("\n== logs received from {}", item.node.as_deref().unwrap_or_default()));
            log.read_all()
                .try_for_each(|line| line.map(|line| print_line(&line.to_string())))
                .map_err(|error| error.to_string())
        }
        None => {
            let bytes =
                input_file::read_with_size_limit(&item.file, MAX_PRINTED_BYTES).map_err(|error| error.to_string());
            bytes.map(|bytes| print_line(&format!("\n{}", String::from_utf8_lossy(&bytes))))
        }
    };
    match result {
        Ok(()) => CliExit::Success,
        Err(error) => {
            print_error(&format!("defib: cannot read {}: {error}", item.file.display()));
            CliExit::StateUnknown
        }
    }
}

/// Collects the files saved by the incident's actions, the log lines stored with it, and its recordings.
fn collect_evidence(incident: &LoadedIncident, journal_dir: &Path) -> Vec<EvidenceFile> {
    let files: Vec<PathBuf> = match std::fs::read_dir(journal_dir.join(EVIDENCE_DIR)) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(_) => Vec::new(),
    };
    let mut evidence: Vec<EvidenceFile> = Vec::new();
    let describe_file = |kind, node: Option<&str>, at_ms, file: &Path| {
        let bytes = file.metadata().ok()?.len();
        Some(EvidenceFile {
            kind,
            node: node.map(str::to_owned),
            at_ms,
            file: file.to_owned(),
            bytes,
            received_log: None,
        })
    };
    let history = JournalHistory::from_rows(&incident.rows);
    for run in &history.cluster(&incident.cluster).runs {
        let (_, run_start) = &run.start_record;
        if run_start.incident.as_ref() != Some(&incident.id) {
            continue;
        }
        for (row, step) in &run.step_outcomes {
            let name = evidence_file_stem(&step.step);
            for file in files.iter().filter(|file| file.file_stem().is_some_and(|stem| *stem == *name)) {
                let kind = if file.extension().is_some_and(|extension| extension == "txt") {
                    EvidenceKind::PreActionLogs
                } else {
                    EvidenceKind::EtcdSnapshot
                };
                evidence.extend(describe_file(kind, Some(&run_start.node), row.at_ms, file));
            }
        }
    }
    let received_logs = ReceivedLogsRoot::in_journal_dir(journal_dir)
        .list_incident_logs(&incident.cluster, &incident.id)
        .unwrap_or_default();
    for (node, log) in received_logs {
        let item = describe_file(EvidenceKind::ReceivedLogs, Some(&node), incident.opened_at_ms, log.as_ref());
        if let Some(item) = item {
            evidence.push(EvidenceFile { bytes: log.size_bytes().unwrap_or(0), received_log: Some(log), ..item });
        }
    }
    for (begun_at, file) in find_recordings(incident, journal_dir) {
        evidence.extend(describe_file(EvidenceKind::FlightRecording, None, begun_at.0, &file));
    }
    evidence
}

/// A restart, a reload or a recurrence begins another recording, so an incident can have several.
fn find_recordings(incident: &LoadedIncident, journal_dir: &Path) -> BTreeSet<(UnixMs, PathBuf)> {
    let is_change = |row: &&RecordRow| matches!(&row.body, RecordBody::Incident(body) if body.incident == incident.id);
    let changed_at = Vec::from_iter(incident.rows.iter().filter(is_change).map(|row| UnixMs(row.at_ms)));
    let names = incident.cluster_names_during_incident.iter();
    names.flat_map(|name| recording::find_recordings(journal_dir, name, &incident.id, &changed_at)).collect()
}
