//! `defib history`: reads the journal while the daemon runs, or after it has ended.

use std::io::IsTerminal as _;

use serde_json::Value;

use super::{Exit, Output, error_line, out, out_json, recorded_cluster, unread, wrapped};
use crate::config::Config;
use crate::journal::{IntentRow, JournalError, JournalReader, RecordFilter, RecordRow};
use crate::report::line;
use crate::wall_clock;

/// The kinds of row that have no line. They do not count against `--limit`.
const WITHOUT_LINE: [&str; 4] = ["layers", "state", "delivered", "heirs"];
/// The kinds of row that say what defib did, on which node, and with which result.
const ACTIONS: [&str; 4] = ["decision", "outcome", "run", "harm"];
/// The kind of row that says that a check blocks a playbook, or no longer does.
const BLOCK: &str = "hold";

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib history --limit 50\n  \
    defib history --actions     what defib changed, and how to undo it\n  \
    defib history --row 1234    the row that a report cites as [#1234]\n  \
    defib history --cluster prod --output json | jq '.intents'")]
pub(super) struct Typed {
    /// Only this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// At most so many lines, the newest
    #[arg(short = 'n', long, default_value_t = 100, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Only what defib did, with the commands to undo it
    #[arg(long)]
    actions: bool,
    /// Also show when a check blocked a playbook (JSON has these rows anyway, except with --actions)
    #[arg(long)]
    blocks: bool,
    /// Only the row with this number, with everything that it says
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["cluster", "limit", "actions", "blocks"])]
    row: Option<i64>,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

pub(super) fn main(typed: &Typed, config: &Config) -> Exit {
    if let Some(seq) = typed.row {
        return one(seq, typed.output, config);
    }
    let cluster = match typed.cluster.as_deref().map(|name| recorded_cluster(name, config)).transpose() {
        Ok(cluster) => cluster,
        Err(exit) => return exit,
    };
    let listed =
        JournalReader::open(&config.journal_dir).and_then(|reader| list(typed, cluster.as_deref(), &reader, config));
    listed.unwrap_or_else(|error| unread(&error))
}

fn list(typed: &Typed, cluster: Option<&str>, reader: &JournalReader, config: &Config) -> Result<Exit, JournalError> {
    let limit = usize::try_from(typed.limit).unwrap_or(usize::MAX);
    let (kinds, except) = typed.kinds();
    let wanted = RecordFilter { cluster, kinds: &kinds, excluded_kinds: &except, ..RecordFilter::default() };
    // Counted first, so that rows that a daemon adds meanwhile do not look like older ones.
    let total = reader.count(&wanted)?;
    let (mut records, intents) = (reader.query_records(limit, &wanted)?, reader.intents(limit)?);
    records.rows.reverse();
    let bad = [records.unreadable.describe("record", "seq"), intents.unreadable.describe("intent", "rowid")];
    let bad: Vec<String> = bad.into_iter().flatten().collect();
    if !bad.is_empty() {
        let journal = config.journal_dir.display();
        error_line(&format!("defib: rows of the journal in {journal} were not understood: {}", bad.join(", ")));
    }
    if typed.output == Output::Json {
        let renames = reader.renames()?;
        let ours = |intent: &&IntentRow| {
            cluster.is_none_or(|name| name == renames.current_name(&intent.cluster, intent.reserved_at_ms))
        };
        let intents: Vec<_> = intents.rows.iter().rev().filter(ours).map(intent_json).collect();
        return Ok(out_json(&json(&records.rows, &intents, reader.is_model())));
    }
    if reader.is_model() {
        out(crate::api::SIMULATION_NOTICE);
    }
    print(&records.rows, config);
    let shown = records.rows.len() as u64;
    if total > shown + records.unreadable.count {
        let actions = if typed.actions { "" } else { ", `--actions` only what defib did" };
        error_line(&format!(
            "defib: these are the newest {shown} of {total} lines; `--limit {total}` shows all{actions}"
        ));
    }
    let blocks = reader.count(&RecordFilter { cluster, kinds: &[BLOCK], ..RecordFilter::default() })?;
    if blocks > 0 && !typed.blocks && !typed.actions {
        error_line("defib: blocked playbooks are hidden; `--blocks` shows them");
    } else if total == 0 {
        let what = if typed.actions { "no action" } else { "nothing" };
        error_line(&match &typed.cluster {
            Some(name) => format!("defib: {what} of {name} in the journal"),
            None => format!("defib: the journal holds {what} yet"),
        });
    }
    Ok(Exit::Well)
}

impl Typed {
    /// The kinds of row to list (empty: all), and those to leave out.
    fn kinds(&self) -> (Vec<&'static str>, Vec<&'static str>) {
        let block = |listed: bool| listed.then_some(BLOCK);
        match self.output {
            _ if self.actions => (ACTIONS.into_iter().chain(block(self.blocks)).collect(), Vec::new()),
            Output::Json => (Vec::new(), Vec::new()),
            Output::Text => (Vec::new(), WITHOUT_LINE.into_iter().chain(block(!self.blocks)).collect()),
        }
    }
}

fn print(rows: &[RecordRow], config: &Config) {
    let terminal = std::io::stdout().is_terminal();
    let mut day = String::new();
    for row in rows {
        let Some(line) = line::from_body(&row.body) else { continue };
        let at = wall_clock::format_date_time(row.at_ms);
        let (date, time) = at.split_once('T').unwrap_or((&at, ""));
        if date != day {
            out(&format!("{date} (UTC)"));
            date.clone_into(&mut day);
        }
        let cluster = if config.clusters.len() > 1 { format!("{} ", row.cluster) } else { String::new() };
        let line = format!("  {time} {cluster}{line}");
        // Lines are not wrapped in a pipe, so that a search finds whole lines.
        if terminal { wrapped([line].into_iter()) } else { out(&line) }
    }
}

/// One whole row, so that people can check the sources of a report.
fn one(seq: i64, output: Output, config: &Config) -> Exit {
    let read = || {
        let reader = JournalReader::open(&config.journal_dir)?;
        Ok::<_, JournalError>((reader.record(seq)?, reader.is_model()))
    };
    let (page, model) = match read() {
        Ok(read) => read,
        Err(error) => return unread(&error),
    };
    let Some(row) = page.rows.first() else {
        let journal = config.journal_dir.display();
        error_line(&match page.unreadable.count {
            0 => format!("defib: the journal in {journal} has no row {seq}: `defib history` shows the newest"),
            _ => format!("defib: row {seq} of the journal in {journal} is damaged: `defib history` shows the others"),
        });
        return Exit::Misuse;
    };
    if output == Output::Json {
        return out_json(&json(&page.rows, &[], model));
    }
    if model {
        out(crate::api::SIMULATION_NOTICE);
    }
    let line = line::from_body(&row.body).map_or_else(|| row.kind.clone(), |line| line.to_string());
    out(&format!("#{seq}  {}  {}\n{line}", wall_clock::format_date_time(row.at_ms), row.cluster));
    out_json(&row.json)
}

fn json(records: &[RecordRow], intents: &[Value], model: bool) -> Value {
    serde_json::json!({ "version": crate::api::API_VERSION, "model": model, "records": records, "intents": intents })
}

fn intent_json(intent: &IntentRow) -> Value {
    serde_json::json!({
        "step": intent.step, "run": intent.run, "incident": intent.incident, "cluster": intent.cluster,
        "playbook": intent.playbook, "action": intent.action, "node": intent.node, "class": intent.class,
        "reserved_at_ms": intent.reserved_at_ms, "outcome": intent.outcome.map(crate::journal::IntentOutcome::name),
        "detail": intent.detail, "ended_at_ms": intent.ended_at_ms,
    })
}
