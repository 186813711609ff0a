//! `defib status`: what the daemon knows. If the daemon does not answer, its state is read from its journal, so
//! `status` also works after the daemon has ended.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::record::RunOutcome;
use serde_json::{Value, json};

use super::call::{CallError, Caller, listens, unwatched, without_journal};
use super::{Exit, Output, again, error_line, out, out_json, recover, runtime, said, show, unread};
use crate::api::{ClusterStateJson, WatchedCluster};
use crate::clock::Clock;
use crate::compose;
use crate::config::{Config, OperatingMode};
use crate::history::{ClusterHistory, JournalHistory, RecordStamp};
use crate::journal::{JournalReader, RecordRow, heartbeat};
use crate::report::{COLUMNS, line, status_screen, terminal_rows, wrap};
use crate::wall_clock;

/// The greatest number of records that are read. After more records since its start, only the latest changes are shown.
const ROWS: usize = 20_000;
/// The height of a terminal.
const LINES: usize = 24;
/// How often `--watch` asks the daemon.
const WATCHED_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, Default, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib status\n  \
    defib status --watch\n  \
    defib status --output json | jq '.clusters[0].pauses'\n\n\
    Exit codes: 0 healthy or at risk, 1 outage, 2 misuse, 4 unknown, or no daemon answers, 5 degraded, or at risk \
    with --strict")]
pub(super) struct Typed {
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
    /// End with 5 also where a cluster is at risk
    #[arg(long)]
    strict: bool,
    /// Go on until Ctrl-C: a terminal is redrawn every 2 seconds, a pipe gets each change (JSON: a line each)
    #[arg(short, long)]
    watch: bool,
}

/// The daemon's own answer; none if it cannot be asked.
type Live = Option<Result<Vec<ClusterStateJson>, CallError>>;

pub(super) fn main(typed: &Typed, config: &Config) -> Exit {
    if !typed.watch {
        return once(typed, config, live(config), || ());
    }
    let redraws = typed.output == Output::Text && said::moves_cursor();
    let (mut shown, mut exit) = (None, Exit::Well);
    while said::is_read() {
        let answer = live(config);
        let news = news(&answer);
        if redraws {
            exit = once(typed, config, answer, said::clear);
        } else if shown.as_ref() != Some(&news) {
            let time = || out(&format!("--- {}", wall_clock::format_date_time(Clock::start().now().wall.0)));
            exit = once(typed, config, answer, || (typed.output == Output::Text).then(time).unwrap_or_default());
        }
        shown = Some(news);
        std::thread::sleep(WATCHED_EVERY);
    }
    exit
}

/// What makes an answer a new one. Figures and durations change all the time, so they do not count.
fn news(answer: &Live) -> Option<Vec<Value>> {
    let of = |state: &ClusterStateJson| {
        let findings: Vec<_> = state.findings.iter().map(|one| &one.key).collect();
        let (proposed, route) = (state.proposal.as_ref().map(|one| &one.run), state.route.direct);
        let ClusterStateJson { cluster, headline, mode, root, run, harm, pauses, .. } = state;
        json!([cluster, headline.state, mode, root, findings, run, proposed, harm, pauses, route])
    };
    Some(answer.as_ref()?.as_ref().ok()?.iter().map(of).collect())
}

/// Shows one answer. `begin` is called when everything is read, before the first line.
fn once(typed: &Typed, config: &Config, answer: Live, begin: impl FnOnce()) -> Exit {
    let read = JournalReader::open(&config.journal_dir).and_then(|reader| reader.recent_records(ROWS, None, &[]));
    begin();
    let (live, unanswered) = match answer {
        Some(Ok(states)) => (Some(states), None),
        other => (None, other.and_then(Result::err)),
    };
    if let Some(error @ (CallError::Stranger { .. } | CallError::OtherVersion(_))) = &unanswered {
        error_line(&format!("defib: {error}"));
    }
    let rows = match (read, &live) {
        (Ok(page), _) => page.rows,
        // A daemon answers even if its journal cannot be read.
        (Err(_), Some(_)) => Vec::new(),
        (Err(error), None) => return unread(&error),
    };
    let past = JournalHistory::from_rows(rows.iter().rev());
    let holder = crate::journal::writer_pid(&config.journal_dir);
    let unwatched = live
        .as_deref()
        .map_or_else(Vec::new, |states| unwatched(config, states.iter().map(|state| state.cluster.as_str())));
    // The journal only shows the past: it proves neither a healthy cluster nor an outage now. So only live answers
    // count.
    let levels = live.iter().flatten().map(|state| state.headline.state);
    let exit = Exit::of(levels, !unwatched.is_empty(), typed.strict);
    if typed.output == Output::Json {
        let document = json(&past, &rows, holder, live.as_deref());
        if !typed.watch {
            return out_json(&document).max(exit);
        }
        out(&document.to_string());
        return exit;
    }
    // Without events a daemon writes no row for days, but its sign of life is recent.
    let last_ms = rows.first().map(|row| row.at_ms).max(heartbeat::last_heartbeat_ms(&config.journal_dir));
    let now_ms = Clock::start().now().wall.0;
    let defib = again(config);
    if let Some(states) = live {
        status_screen(states, unwatched, &past, &defib).iter().for_each(|line| show(line));
        return exit;
    }
    let first = match holder {
        _ if matches!(unanswered, Some(CallError::OtherVersion(_))) => {
            "? defib runs in another version; what follows is from its journal".to_owned()
        }
        Some(pid) => mute(pid, last_ms, now_ms),
        // The times in the journal are the model's, so no age is shown.
        None if past.simulated => "? the rehearsal is over; what follows is how it ended".to_owned(),
        None if listens(config) => format!("? what follows may be old: {}", without_journal(config)),
        None => gone(last_ms, now_ms),
    };
    let watched: Vec<_> = config.clusters.iter().map(|one| compose::watched(one, config.clusters.len() > 1)).collect();
    let states = recorded(&past, watched, !config.network_checks.is_empty(), last_ms.unwrap_or(now_ms));
    let around = (vec![first], vec![format!("MORE  {defib} history")]);
    screen(states, around, &past, &defib).iter().for_each(|line| show(line));
    exit
}

/// Returns the screen that `defib status` prints for a daemon's answer. `notes` stand below the clusters. `defib` is
/// the command with which the reader starts this program.
pub fn status_screen(
    states: Vec<ClusterStateJson>,
    notes: Vec<String>,
    past: &JournalHistory,
    defib: &str,
) -> Vec<String> {
    let mode = states.first().map_or(&past.mode, |state| &state.mode);
    let pause = if mode == "observe" || states.iter().all(|state| !state.pauses.is_empty()) {
        String::new()
    } else {
        format!(". Before you restart a node yourself: `{defib} pause --reason WHY`")
    };
    let runs = [format!("defib runs in mode {mode}{pause}"), format!("MORE  {defib} explain")];
    screen(states, (Vec::new(), notes.into_iter().chain(runs).collect()), past, defib)
}

/// The last states in the journal: of the configured clusters, and of others in which something is open. `at_ms` is
/// the end of the journal.
fn recorded(
    past: &JournalHistory,
    mut watched: Vec<WatchedCluster>,
    canaries: bool,
    at_ms: i64,
) -> Vec<ClusterStateJson> {
    for (name, cluster) in &past.clusters {
        let open = !cluster.findings.is_empty() || !cluster.harms.is_empty() || cluster.route.is_some();
        if open && watched.iter().all(|one| one.name != *name) {
            watched.push(WatchedCluster { name: name.clone(), ..WatchedCluster::default() });
        }
    }
    let state = |watched: WatchedCluster| {
        // The modelled machines run Talos.
        let watched = WatchedCluster { talos: watched.talos || past.simulated, ..watched };
        let state = past.cluster(&watched.name).state_at(
            watched.text_context(OperatingMode::Observe),
            canaries || past.simulated,
            at_ms,
        );
        ClusterStateJson { simulated: past.simulated, ..state }
    };
    watched.into_iter().map(state).collect()
}

/// The clusters, the worst first, between the lines `before` and `after`. With a single cluster, all this fits on a
/// terminal's screen. The last action is shown if there is room.
fn screen(
    mut states: Vec<ClusterStateJson>,
    (before, after): (Vec<String>, Vec<String>),
    past: &JournalHistory,
    defib: &str,
) -> Vec<String> {
    let wrapped = |lines: Vec<String>| lines.iter().flat_map(|line| wrap(line, 4, COLUMNS)).collect::<Vec<_>>();
    let (before, after, last) = (wrapped(before), wrapped(after), wrapped(last_action(past).into_iter().collect()));
    states.sort_by_key(|state| Reverse(state.headline.state.urgency()));
    let room = LINES.saturating_sub(terminal_rows(&before) + terminal_rows(&after));
    let shown =
        |state: &ClusterStateJson| status_screen::render_status(state, &recover::plan::notices(state), defib, room);
    let lines: Vec<String> = states.iter().flat_map(shown).collect();
    let last = if terminal_rows(&lines) + last.len() <= room || states.len() > 1 { last } else { Vec::new() };
    [before, lines, last, after].concat()
}

/// `last: restart-kubelet on cp1 worked, 2026-02-17T00:11:55Z`.
fn last_action(past: &JournalHistory) -> Option<String> {
    let (cluster, (row, body)) = past.last_action.as_ref()?;
    let worked = past.cluster(cluster).runs.last().filter(|run| {
        run.result.as_ref().is_some_and(|(end, run)| end.seq == row.seq && run.outcome() == Some(RunOutcome::Recovered))
    });
    let worked = worked.map(|run| format!("{} on {} worked", run.decision.1.playbook, run.decision.1.node));
    let what = worked.or_else(|| line::from_body(body).map(|line| format!("{} {}", line.label, line.text)))?;
    Some(format!("last: {what}, {}", wall_clock::format_date_time(row.at_ms)))
}

fn live(config: &Config) -> Live {
    Some(runtime().ok()?.block_on(Caller::new(&config.journal_dir).get("status")))
}

/// The first line if no process has locked the journal: how old the data is. Both times are Unix milliseconds; none:
/// the journal is empty.
fn gone(last_ms: Option<i64>, now_ms: i64) -> String {
    match last_ms {
        Some(last_ms) => format!("? defib does not run since {}; what follows is that old", ago(last_ms, now_ms)),
        None => "? defib does not run, and has written nothing".to_owned(),
    }
}

/// The first line if a process has locked the journal and does not answer: it still reads the journal, or it hangs.
fn mute(pid: u32, last_ms: Option<i64>, now_ms: i64) -> String {
    let last = last_ms.map_or("nothing is written yet".to_owned(), |last_ms| {
        format!("the last sign of life is of {}, and what follows is that old", ago(last_ms, now_ms))
    });
    format!(
        "? defib (process {pid}) does not answer, so nothing is watched. Restart it, as a service with `sudo systemctl restart defib`; {last}"
    )
}

fn ago(last_ms: i64, now_ms: i64) -> String {
    let age = Duration::from_secs(u64::try_from(now_ms.saturating_sub(last_ms) / 1000).unwrap_or(0));
    format!("{} ({} ago)", wall_clock::format_date_time(last_ms), humantime::format_duration(age))
}

/// The rows that still apply. `live` is the daemon's own answer; null if it does not answer.
fn json(past: &JournalHistory, all: &[RecordRow], holder: Option<u32>, live: Option<&[ClusterStateJson]>) -> Value {
    // A row is shown as it was written, with keys that this version does not know.
    let written: BTreeMap<i64, &Value> = all.iter().map(|row| (row.seq, &row.json)).collect();
    let rows = |of: fn(&ClusterHistory) -> Vec<RecordStamp>| {
        let all = past.clusters.iter().flat_map(|(name, cluster)| of(cluster).into_iter().map(move |row| (name, row)));
        let shown =
            |(name, row): (_, RecordStamp)| json!({"at_ms": row.at_ms, "cluster": name, "body": written.get(&row.seq)});
        all.map(shown).collect::<Vec<_>>()
    };
    json!({
        "version": crate::api::API_VERSION,
        "pid": holder,
        "mode": past.mode,
        "model": past.simulated,
        "incidents": rows(|cluster| cluster.incidents.values().map(|(row, _)| *row).collect()),
        "findings": rows(|cluster| cluster.findings.values().map(|(row, _)| *row).collect()),
        "holds": rows(|cluster| cluster.blockers.values().map(|(row, _)| *row).collect()),
        "routes": rows(|cluster| cluster.route.iter().map(|(row, _)| *row).collect()),
        "harms": rows(|cluster| cluster.harms.values().map(|(row, _)| *row).collect()),
        "clusters": live,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(at_ms: i64, kind: &str, body: Value) -> RecordRow {
        RecordRow::from_columns(at_ms, at_ms, "prod", kind, body)
    }

    const NOTHING_OPEN: &str = "? UNKNOWN prod at 00:00:00Z: No finding is open.";

    /// The screen of these rows, the newest first, on one line.
    fn shown(rows: &[RecordRow], talos: bool) -> String {
        let (nodes, addresses) = (vec!["cp1".to_owned(), "cp2".to_owned()], vec!["192.0.2.1".to_owned()]);
        let watched = WatchedCluster { name: "prod".to_owned(), nodes, addresses, talos, ..WatchedCluster::default() };
        let past = JournalHistory::from_rows(rows.iter().rev());
        let lines = screen(recorded(&past, vec![watched], false, 9), Default::default(), &past, "defib");
        lines.join(" ").split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn without_a_daemon_the_step_fits_the_cluster() {
        let hung = json!({"finding": "etcd-member-hung", "scope": "cp1", "change": "raised"});
        let incident = json!({"incident": "I-1", "state": "open", "root": "etcd-member-hung", "root_scope": "cp1", "findings": [hung]});
        let rows = [row(2, "incident", incident), row(1, "finding", hung)];
        assert!(shown(&rows, false).contains("`crictl stop"));
        assert!(shown(&rows, true).contains("`talosctl -n 192.0.2.1 dmesg`"));
    }

    #[test]
    fn without_a_daemon_the_journal_says_what_changed() {
        let rows = [row(1, "state", json!({"state": "outage", "changed": "suspect, 2m before: new namespace a"}))];
        let watched = WatchedCluster { name: "prod".to_owned(), ..WatchedCluster::default() };
        let states = recorded(&JournalHistory::from_rows(&rows), vec![watched], false, 9);
        assert_eq!(states[0].headline.recent_changes.as_deref(), Some("suspect, 2m before: new namespace a"));
    }

    #[test]
    fn no_open_finding_is_not_called_well() {
        let finding =
            |change| json!({"finding": "vip-lost", "scope": "cluster", "change": change, "text": "no answer"});
        let mut rows = vec![
            row(3, "finding", finding("cleared")),
            row(2, "finding", finding("raised")),
            row(1, "start", json!({"mode": "act"})),
        ];
        assert!(shown(&rows, true).starts_with(NOTHING_OPEN) && !shown(&rows, true).contains('✓'));
        rows.remove(0);
        let text = shown(&rows, true);
        assert!(text.starts_with("✗ OUTAGE prod") && text.contains("cannot be reached at the VIP"), "{text}");
    }

    #[test]
    fn the_route_outlives_a_start_and_goes_when_it_reverts() {
        let route = |direct| json!({"direct": direct, "ready": ["cp2"], "text": "direct to cp2: lost"});
        let mut rows = vec![row(3, "start", json!({"mode": "observe"})), row(2, "route", route(true))];
        assert!(shown(&rows, true).contains("route the API works at cp2"));
        rows.insert(0, row(4, "route", route(false)));
        assert!(shown(&rows, true).starts_with(NOTHING_OPEN) && !shown(&rows, true).contains("route"));
    }

    #[test]
    fn a_harm_outlives_a_start_and_goes_when_it_is_acknowledged() {
        let harm = json!({"run": "R-1", "playbook": "restart-kubelet", "node": "cp1", "text": "fewer members"});
        let ack = |node: &str| json!({"command": "ack", "playbook": "restart-kubelet", "node": node, "by": "ann"});
        let mut rows = vec![row(3, "start", json!({"mode": "act"})), row(2, "harm", harm)];
        let told = |rows: &[RecordRow]| shown(rows, true).contains("HAS STOPPED ACTING");
        assert!(told(&rows) && shown(&rows, true).contains("`defib ack --cluster prod --playbook restart-kubelet"));
        rows.insert(0, row(4, "command", ack("cp2")));
        assert!(told(&rows), "another node's");
        rows.insert(0, row(5, "command", ack("cp1")));
        assert!(!told(&rows));
    }

    #[test]
    fn the_last_run_outlives_a_stop_and_a_start() {
        let rows = [
            row(4, "start", json!({"mode": "observe"})),
            row(3, "stop", json!({"text": "ended by SIGTERM"})),
            row(2, "run", json!({"run": "R-1", "state": "done", "text": "the API server is ready"})),
            row(1, "start", json!({"mode": "act"})),
        ];
        assert_eq!(JournalHistory::from_rows(rows.iter().rev()).mode, "observe");
        assert!(shown(&rows, true).contains("R-1 done: the API server is ready"), "{}", shown(&rows, true));
    }

    #[test]
    fn a_dead_daemon_says_how_old_the_rest_is() {
        let said = "? defib does not run since 1970-01-01T00:00:01Z (2m 5s ago); what follows is that old";
        assert_eq!(gone(Some(1_000), 126_900), said);
        assert!(gone(Some(5_000), 1_000).contains("(0s ago)"), "a clock that went back");
    }

    #[test]
    fn a_harm_is_shown_and_acknowledged_under_its_new_names() {
        let heirs = json!({"heirs": [{"from": "a", "to": "b", "sure": true, "nodes": {"x": ["n"]}}]});
        let rows = [
            ("b", "command", json!({"command": "ack", "playbook": "reboot", "node": "n"})),
            ("", "heirs", heirs),
            ("a", "harm", json!({"run": "R-1", "playbook": "reboot", "node": "x"})),
        ];
        let rows = rows.map(|(cluster, kind, body)| RecordRow::from_columns(0, 0, cluster, kind, body));
        let harms = |rows: &[RecordRow]| {
            let past = JournalHistory::from_rows(rows.iter().rev());
            let of =
                |name| past.cluster(name).harms.keys().map(move |[playbook, node]| format!("{name} {playbook} {node}"));
            Vec::from_iter(of("a").chain(of("b")))
        };
        assert_eq!((harms(&rows[1..]), harms(&rows)), (vec!["b reboot n".to_owned()], Vec::new()));
        assert!(shown(&rows[1..], true).contains("`defib ack --cluster b --playbook reboot --node n`"));
    }
}
