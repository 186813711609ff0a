//! `defib status`: prints the daemon's view of each cluster. If the daemon does not respond, the state is read from its
//! journal, so the command also works after the daemon has exited.
//!
//! A *regression* (stored as `harm`) means that the cluster got worse after a repair. It stops further repairs until an
//! operator acknowledges it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use defib_config::Config;
use defib_engine::diagnosis::ClusterEnvironment;
use defib_engine::interface::record::RunOutcome;
use defib_engine::interface::settings::OperatingMode;
use defib_journal::{JournalReader, RecordRow, heartbeat};
use defib_presentation::api::{ClusterStateJson, HealthLevel, MonitoredClusterInfo};
use defib_presentation::journal_replay::{ClusterHistory, JournalHistory, RecordSeqAndTime};
use defib_presentation::report::{
    TERMINAL_COLUMNS, count_terminal_rows, journal_record_line, status_screen, wrap_words,
};
use defib_system::clock::Clock;
use defib_system::wall_clock;
use serde_json::{Value, json};

use super::daemon_client::{
    DaemonClient, DaemonClientError, daemon_without_journal_message, is_dashboard_port_in_use,
    unmonitored_cluster_lines,
};
use super::{
    CliExit, OutputFormat, build_tokio_runtime, defib_command_prefix, output, print_error, print_json, print_line,
    print_styled_line, recover, report_journal_error,
};
use crate::engine_settings_from_config;

/// With more records than this since the daemon started, only the latest changes are shown.
pub(super) const MAX_RECORDS: usize = 20_000;
const TERMINAL_HEIGHT: usize = 24;
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Default, clap::Args)]
#[command(after_help = "Examples:\n  \
                  defib status\n  \
                  defib status --watch\n  \
                  defib status --output json | jq '.clusters[0].pauses'\n\nExit codes: 0 healthy or at risk, 1 \
                  outage, 2 usage error, 4 cluster state unknown or daemon not responding, 5 degraded \
                  (or at risk with --strict)")]
pub(super) struct StatusArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
    /// Also exit with code 5 if a cluster is at risk
    #[arg(long)]
    strict: bool,
    /// Refresh every 2 seconds until Ctrl-C. If the output is piped, print only when the status changes (as a single
    /// line with --output json)
    #[arg(short, long)]
    watch: bool,
}

/// The daemon's response. `None` if the Tokio runtime did not start, so that no request was sent.
type LiveStatus = Option<Result<Vec<ClusterStateJson>, DaemonClientError>>;

pub(super) fn main(args: &StatusArgs, config: &Config) -> CliExit {
    if !args.watch {
        return print_status(args, config, fetch_status(config), || ());
    }
    let redraws = args.output == OutputFormat::Text && output::is_ansi_terminal();
    let mut last_key = None;
    let mut exit = CliExit::Success;
    while output::is_stdout_open() {
        let response = fetch_status(config);
        let key = change_key(&response);
        if redraws {
            exit = print_status(args, config, response, output::clear_screen);
        } else if last_key.as_ref() != Some(&key) {
            let print_time = || {
                if args.output == OutputFormat::Text {
                    print_line(&format!("--- {}", wall_clock::format_utc_date_time(Clock::start().now().wall.0)));
                }
            };
            exit = print_status(args, config, response, print_time);
        }
        last_key = Some(key);
        std::thread::sleep(WATCH_INTERVAL);
    }
    exit
}

/// Returns the fields that make a response count as changed. Excludes metrics and durations, which change constantly.
fn change_key(response: &LiveStatus) -> Option<Vec<Value>> {
    let key_for = |state: &ClusterStateJson| {
        let findings: Vec<_> = state.open_findings.iter().map(|finding| &finding.key).collect();
        let proposed = state.proposed_run.as_ref().map(|proposal| &proposal.run);
        let bypasses_vip = state.api_route.bypasses_vip;
        let ClusterStateJson { cluster, headline, mode, root_cause, active_run, repair_regression, pauses, .. } = state;
        json!([
            cluster,
            headline.health_level,
            mode,
            root_cause,
            findings,
            active_run,
            proposed,
            repair_regression,
            pauses,
            bypasses_vip
        ])
    };
    let Some(Ok(states)) = response else { return None };
    Some(states.iter().map(key_for).collect())
}

/// Prints one response. Calls `before_output` after all reads and before the first line.
fn print_status(args: &StatusArgs, config: &Config, response: LiveStatus, before_output: impl FnOnce()) -> CliExit {
    let records =
        JournalReader::open(&config.journal_dir).and_then(|reader| reader.recent_records(MAX_RECORDS, None, &[]));
    before_output();
    let (live, daemon_error) = match response {
        Some(Ok(states)) => (Some(states), None),
        Some(Err(error)) => (None, Some(error)),
        None => (None, None),
    };
    if let Some(error @ (DaemonClientError::UntrustedPeer { .. } | DaemonClientError::VersionMismatch(_))) =
        &daemon_error
    {
        print_error(&format!("defib: {error}"));
    }
    let rows = match (records, &live) {
        (Ok(page), _) => page.rows,
        // A daemon answers even if its journal cannot be read.
        (Err(_), Some(_)) => Vec::new(),
        (Err(error), None) => return report_journal_error(&error),
    };
    let history = JournalHistory::from_rows(rows.iter().rev());
    let journal_writer_pid = defib_journal::writer_pid(&config.journal_dir);
    let unmonitored = match &live {
        Some(states) => unmonitored_cluster_lines(config, states.iter().map(|state| state.cluster.as_str())),
        None => Vec::new(),
    };
    // The journal proves neither current health nor a current outage, so only live responses decide the exit code.
    let levels = live.iter().flatten().map(|state| state.headline.health_level);
    let exit = CliExit::from_health_levels(levels, !unmonitored.is_empty(), args.strict);
    if args.output == OutputFormat::Json {
        let document = status_json(&history, &rows, journal_writer_pid, live.as_deref());
        if !args.watch {
            return print_json(&document).max(exit);
        }
        print_line(&document.to_string());
        return exit;
    }
    // An idle daemon writes no row for days, but its heartbeat is recent.
    let last_alive_ms = rows.first().map(|row| row.at_ms).max(heartbeat::last_heartbeat_at_ms(&config.journal_dir));
    let now_ms = Clock::start().now().wall.0;
    let command_prefix = defib_command_prefix(config);
    if let Some(states) = live {
        render_status(states, unmonitored, &history, &command_prefix).iter().for_each(|line| print_styled_line(line));
        return exit;
    }
    let warning =
        stale_data_warning(config, daemon_error.as_ref(), journal_writer_pid, history.simulated, last_alive_ms, now_ms);
    let monitored: Vec<_> = config
        .clusters
        .iter()
        .map(|cluster| engine_settings_from_config::to_monitored_cluster_info(cluster, config.clusters.len() > 1))
        .collect();
    let checks_own_connectivity = !config.network_check_addresses.is_empty();
    let states = states_from_journal(&history, monitored, checks_own_connectivity, last_alive_ms.unwrap_or(now_ms));
    let footer = vec![format!("For past events, run `{command_prefix} history`.")];
    render_clusters(states, vec![warning], footer, &history, &command_prefix)
        .iter()
        .for_each(|line| print_styled_line(line));
    exit
}

/// Says why the state comes from the journal and not from the daemon.
fn stale_data_warning(
    config: &Config,
    daemon_error: Option<&DaemonClientError>,
    journal_writer_pid: Option<u32>,
    is_simulated: bool,
    last_alive_ms: Option<i64>,
    now_ms: i64,
) -> String {
    if matches!(daemon_error, Some(DaemonClientError::VersionMismatch(_))) {
        "? The daemon runs a different version of defib. Showing data from its journal.".to_owned()
    } else if let Some(pid) = journal_writer_pid {
        unresponsive_line(pid, last_alive_ms, now_ms)
    } else if is_simulated {
        // The times in the journal are simulated, so no age is shown.
        "? The rehearsal has ended. Showing its final state.".to_owned()
    } else if is_dashboard_port_in_use(config) {
        format!("? This data may be stale: {}", daemon_without_journal_message(config))
    } else {
        not_running_line(last_alive_ms, now_ms)
    }
}

/// Renders the output of `defib status` for a daemon's response. `notes` go below the clusters. `command_prefix` is the
/// prefix for suggested commands.
pub fn render_status(
    states: Vec<ClusterStateJson>,
    notes: Vec<String>,
    history: &JournalHistory,
    command_prefix: &str,
) -> Vec<String> {
    let mode = states.first().map_or(&history.mode, |state| &state.mode);
    let cannot_repair = |state: &ClusterStateJson| !state.pauses.is_empty() || state.lacks_node_access();
    let pause_hint = if mode == "observe" || states.iter().all(cannot_repair) {
        String::new()
    } else {
        format!(" Before you restart a node, run `{command_prefix} pause --reason \"manual restart\"`.")
    };
    let footer = [
        format!("{}{pause_hint}", describe_mode(mode, &states)),
        format!("For details, run `{command_prefix} explain`."),
    ];
    render_clusters(states, Vec::new(), notes.into_iter().chain(footer).collect(), history, command_prefix)
}

/// Says whether defib repairs these clusters in `mode`.
fn describe_mode(mode: &str, states: &[ClusterStateJson]) -> String {
    // Repairs stop during a pause, after a regression, without a journal, and while a credential is unreadable.
    let is_suspended = |state: &ClusterStateJson| {
        !state.pauses.is_empty()
            || state.repair_regression.is_some()
            || state.missing_journal_reason.is_some()
            || state.observe_only_reason.is_some()
    };
    let status = if mode == "observe" {
        "are disabled"
    } else if !states.is_empty() && states.iter().all(ClusterStateJson::lacks_node_access) {
        return "Automatic repairs are unavailable without SSH or Talos access.".to_owned();
    } else if states.iter().all(|state| state.allowed_playbooks.is_empty()) {
        return "Automatic repairs are disabled because no playbooks are allowed.".to_owned();
    } else if states.iter().all(is_suspended) {
        "are suspended"
    } else if mode == "ask" {
        "require approval"
    } else {
        "are enabled"
    };
    format!("Automatic repairs {status}.")
}

/// Returns the last journaled state of the configured clusters, and of other clusters with anything open. `at_ms` is
/// the end of the journal.
pub(super) fn states_from_journal(
    history: &JournalHistory,
    mut monitored: Vec<MonitoredClusterInfo>,
    checks_own_connectivity: bool,
    at_ms: i64,
) -> Vec<ClusterStateJson> {
    for (name, cluster) in &history.clusters {
        let open = !cluster.open_finding_rows.is_empty()
            || !cluster.unacknowledged_regressions.is_empty()
            || cluster.vip_bypass_route.is_some();
        if open && monitored.iter().all(|known| known.name != *name) {
            monitored.push(MonitoredClusterInfo { name: name.clone(), ..MonitoredClusterInfo::default() });
        }
    }
    let to_state = |monitored: MonitoredClusterInfo| {
        // The simulated machines run Talos.
        let environment = if history.simulated { ClusterEnvironment::TALOS_ON_PROXMOX } else { monitored.environment };
        let monitored = MonitoredClusterInfo { environment, ..monitored };
        let state = history.cluster(&monitored.name).state_at(
            monitored.with_operating_mode(OperatingMode::Observe),
            checks_own_connectivity || history.simulated,
            at_ms,
        );
        ClusterStateJson { simulated: history.simulated, ..state }
    };
    monitored.into_iter().map(to_state).collect()
}

/// Renders the clusters, worst first, between `header` and `footer`. A single cluster fits on one screen. The last
/// action is included if there is room.
fn render_clusters(
    mut states: Vec<ClusterStateJson>,
    header: Vec<String>,
    footer: Vec<String>,
    history: &JournalHistory,
    command_prefix: &str,
) -> Vec<String> {
    let wrap_all =
        |lines: Vec<String>| lines.iter().flat_map(|line| wrap_words(line, 4, TERMINAL_COLUMNS)).collect::<Vec<_>>();
    let header = wrap_all(header);
    let footer = wrap_all(footer);
    let last_action = wrap_all(last_action_line(history).into_iter().collect());
    states.sort_by_key(|state| Reverse(state.headline.health_level.urgency_rank()));
    let room = TERMINAL_HEIGHT.saturating_sub(count_terminal_rows(&header) + count_terminal_rows(&footer));
    let render_cluster = |state: &ClusterStateJson| {
        status_screen::render_status_screen(state, &notices_not_in_activity_row(state), command_prefix, room)
    };
    let lines: Vec<String> = states.iter().flat_map(render_cluster).collect();
    let last_action = if count_terminal_rows(&lines) + last_action.len() <= room || states.len() > 1 {
        last_action
    } else {
        Vec::new()
    };
    [header, lines, last_action, footer].concat()
}

/// Returns the daemon's notices, except those that would repeat the `defib` row.
fn notices_not_in_activity_row(state: &ClusterStateJson) -> Vec<String> {
    let mut unreported = state.clone();
    // A healthy cluster has no such row, and during a run the row describes only the run.
    if state.headline.health_level != HealthLevel::Healthy && state.active_run.is_none() {
        unreported.repair_regression = None;
        unreported.proposed_run.take_if(|_| state.is_approval_first_step());
    }
    recover::plan_display::render_daemon_notices(&unreported)
}

/// `Last repair: restart-kubelet on cp1 succeeded (2026-02-17T00:11:55Z)`.
fn last_action_line(history: &JournalHistory) -> Option<String> {
    let (cluster, (row, body)) = history.last_action.as_ref()?;
    let summary = if let Some(run) = history.cluster(cluster).runs.last()
        && let Some((end, result)) = &run.end_record
        && end.seq == row.seq
        && result.outcome() == Some(RunOutcome::Recovered)
    {
        let (_, run_start) = &run.start_record;
        format!("{} on {} succeeded", run_start.playbook, run_start.node)
    } else {
        journal_record_line::render_record_line(body)?.text
    };
    Some(format!("Last repair: {summary} ({})", wall_clock::format_utc_date_time(row.at_ms)))
}

fn fetch_status(config: &Config) -> LiveStatus {
    Some(build_tokio_runtime().ok()?.block_on(DaemonClient::new(&config.journal_dir).get("status")))
}

/// Returns the warning for an unlocked journal, with the age of the data. Times are Unix milliseconds.
/// `last_alive_ms` is `None` for an empty journal.
fn not_running_line(last_alive_ms: Option<i64>, now_ms: i64) -> String {
    match last_alive_ms {
        Some(last_alive_ms) => {
            format!("? defib is not running. Showing data from {}.", format_age(last_alive_ms, now_ms))
        }
        None => "? defib is not running, and its journal is empty.".to_owned(),
    }
}

/// Returns the warning for a process that holds the journal lock but does not respond: it is still reading the journal,
/// or it hangs.
fn unresponsive_line(pid: u32, last_alive_ms: Option<i64>, now_ms: i64) -> String {
    let last = last_alive_ms.map_or("The journal is empty.".to_owned(), |last_alive_ms| {
        format!("Showing data from {}.", format_age(last_alive_ms, now_ms))
    });
    format!(
        "? defib (PID {pid}) is not responding, so no cluster is monitored. Restart defib, for example with `sudo \
         systemctl restart defib`. {last}"
    )
}

fn format_age(last_alive_ms: i64, now_ms: i64) -> String {
    let age = Duration::from_secs(u64::try_from(now_ms.saturating_sub(last_alive_ms) / 1000).unwrap_or(0));
    format!("{} ({} ago)", wall_clock::format_utc_date_time(last_alive_ms), humantime::format_duration(age))
}

/// Builds the JSON document from the rows that still apply. `live` is `None` if the daemon does not respond.
fn status_json(
    history: &JournalHistory,
    records: &[RecordRow],
    journal_writer_pid: Option<u32>,
    live: Option<&[ClusterStateJson]>,
) -> Value {
    // A row is shown as it was written, with keys that this version does not know.
    let raw_bodies: BTreeMap<i64, &Value> = records.iter().map(|row| (row.seq, &row.raw_body)).collect();
    let rows = |select: fn(&ClusterHistory) -> Vec<RecordSeqAndTime>| {
        let selected =
            history.clusters.iter().flat_map(|(name, cluster)| select(cluster).into_iter().map(move |row| (name, row)));
        selected
            .map(|(name, row)| json!({"at_ms": row.at_ms, "cluster": name, "body": raw_bodies.get(&row.seq)}))
            .collect::<Vec<_>>()
    };
    // Released keys: `model` means simulated, `holds` lists the failed safety checks, and `harms` the regressions.
    json!({
        "version": defib_presentation::api::API_VERSION,
        "pid": journal_writer_pid,
        "mode": history.mode,
        "model": history.simulated,
        "incidents": rows(|cluster| cluster.open_incidents.values().map(|(row, _)| *row).collect()),
        "findings": rows(|cluster| cluster.open_finding_rows.values().map(|(row, _)| *row).collect()),
        "holds": rows(|cluster| cluster.active_blockers.values().map(|(row, _)| *row).collect()),
        "routes": rows(|cluster| cluster.vip_bypass_route.iter().map(|(row, _)| *row).collect()),
        "harms": rows(|cluster| cluster.unacknowledged_regressions.values().map(|(row, _)| *row).collect()),
        "clusters": live,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use defib_engine::platform::Platform;

    fn row(at_ms: i64, kind: &str, body: Value) -> RecordRow {
        RecordRow::from_columns(at_ms, at_ms, "prod", kind, body)
    }

    const NOTHING_OPEN: &str = "? UNKNOWN (prod, as of 00:00:00Z): the journal has no open findings";

    fn journaled_states(history: &JournalHistory, cluster: MonitoredClusterInfo) -> Vec<ClusterStateJson> {
        let checks_own_connectivity = false;
        let journal_end_ms = 9;
        states_from_journal(history, vec![cluster], checks_own_connectivity, journal_end_ms)
    }

    /// Renders these rows (newest first) and collapses the output into one line.
    fn rendered(rows: &[RecordRow], platform: Platform) -> String {
        let nodes = vec!["cp1".to_owned(), "cp2".to_owned()];
        let node_addresses = vec!["192.0.2.1".to_owned()];
        let monitored = MonitoredClusterInfo {
            name: "prod".to_owned(),
            nodes,
            node_addresses,
            environment: ClusterEnvironment { platform, ..ClusterEnvironment::TALOS_ON_PROXMOX },
            ..MonitoredClusterInfo::default()
        };
        let history = JournalHistory::from_rows(rows.iter().rev());
        let lines = render_clusters(journaled_states(&history, monitored), Vec::new(), Vec::new(), &history, "defib");
        lines.join(" ").split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn next_step_matches_cluster_type_without_daemon() {
        let hung = json!({"finding": "etcd-member-hung", "scope": "cp1", "change": "raised"});
        let incident = json!({
            "incident": "I-1", "state": "open", "root": "etcd-member-hung", "root_scope": "cp1", "findings": [hung],
        });
        let rows = [row(2, "incident", incident), row(1, "finding", hung)];
        assert!(rendered(&rows, Platform::Kubeadm).contains("`crictl stop"));
        assert!(rendered(&rows, Platform::Talos).contains("`talosctl -n 192.0.2.1 dmesg`"));
    }

    #[test]
    fn reads_recent_change_from_journal_without_daemon() {
        let rows = [row(1, "state", json!({"state": "outage", "changed": "suspect, 2m before: new namespace a"}))];
        let monitored = MonitoredClusterInfo { name: "prod".to_owned(), ..MonitoredClusterInfo::default() };
        let states = journaled_states(&JournalHistory::from_rows(&rows), monitored);
        assert_eq!(states[0].headline.recent_changes.as_deref(), Some("suspect, 2m before: new namespace a"));
    }

    #[test]
    fn journal_without_open_findings_is_unknown_not_healthy() {
        let finding =
            |change| json!({"finding": "vip-lost", "scope": "cluster", "change": change, "text": "no answer"});
        let mut rows = vec![
            row(3, "finding", finding("cleared")),
            row(2, "finding", finding("raised")),
            row(1, "start", json!({"mode": "act"})),
        ];
        assert!(
            rendered(&rows, Platform::Talos).starts_with(NOTHING_OPEN)
                && !rendered(&rows, Platform::Talos).contains('✓')
        );
        rows.remove(0);
        let text = rendered(&rows, Platform::Talos);
        assert!(text.starts_with("✗ OUTAGE (prod") && text.contains("is unreachable at the VIP"), "{text}");
    }

    #[test]
    fn vip_bypass_persists_until_reverted() {
        let route = |bypasses_vip| json!({"direct": bypasses_vip, "ready": ["cp2"], "text": "direct to cp2: lost"});
        let mut rows = vec![row(3, "start", json!({"mode": "observe"})), row(2, "route", route(true))];
        assert!(rendered(&rows, Platform::Talos).contains("Connect directly to cp2"));
        rows.insert(0, row(4, "route", route(false)));
        assert!(
            rendered(&rows, Platform::Talos).starts_with(NOTHING_OPEN)
                && !rendered(&rows, Platform::Talos).contains("note the VIP")
                && !rendered(&rows, Platform::Talos).contains("note no API")
        );
    }

    #[test]
    fn unacknowledged_regression_survives_restart() {
        let regression = json!({"run": "R-1", "playbook": "restart-kubelet", "node": "cp1", "text": "fewer members"});
        let ack = |node: &str| json!({"command": "ack", "playbook": "restart-kubelet", "node": node, "by": "ann"});
        let mut rows = vec![row(3, "start", json!({"mode": "act"})), row(2, "harm", regression)];
        let shows_regression = |rows: &[RecordRow]| rendered(rows, Platform::Talos).contains("suspended repairs");
        assert!(
            shows_regression(&rows)
                && rendered(&rows, Platform::Talos).contains("`defib ack --cluster prod --playbook restart-kubelet")
        );
        rows.insert(0, row(4, "command", ack("cp2")));
        assert!(shows_regression(&rows), "an ack for another node must not clear it");
        rows.insert(0, row(5, "command", ack("cp1")));
        assert!(!shows_regression(&rows));
    }

    #[test]
    fn notices_do_not_repeat_the_activity_row() {
        let regression = json!({"run": "R-1", "playbook": "restart-kubelet", "node": "cp1", "text": "fewer members"});
        let history = JournalHistory::from_rows(&[row(1, "harm", regression)]);
        let monitored = MonitoredClusterInfo { name: "prod".to_owned(), ..MonitoredClusterInfo::default() };
        let mut state = journaled_states(&history, monitored).remove(0);
        state.observe_only_reason = Some("cannot read the key".to_owned());
        let notices = |state: &ClusterStateJson| notices_not_in_activity_row(state).join("\n");
        assert!(notices(&state).contains("observing only") && !notices(&state).contains("SUSPENDED"));
        state.headline.health_level = HealthLevel::Healthy;
        assert!(notices(&state).contains("observing only") && notices(&state).contains("SUSPENDED"));
    }

    #[test]
    fn last_run_survives_restart() {
        let rows = [
            row(4, "start", json!({"mode": "observe"})),
            row(3, "stop", json!({"text": "ended by SIGTERM"})),
            row(2, "run", json!({"run": "R-1", "state": "done", "text": "the API server is ready"})),
            row(1, "start", json!({"mode": "act"})),
        ];
        assert_eq!(JournalHistory::from_rows(rows.iter().rev()).mode, "observe");
        assert!(
            rendered(&rows, Platform::Talos).contains("R-1 done: the API server is ready"),
            "{}",
            rendered(&rows, Platform::Talos)
        );
    }

    #[test]
    fn shows_data_age_when_daemon_is_not_running() {
        let expected = "? defib is not running. Showing data from 1970-01-01T00:00:01Z (2m 5s ago).";
        assert_eq!(not_running_line(Some(1_000), 126_900), expected);
        assert!(
            not_running_line(Some(5_000), 1_000).contains("(0s ago)"),
            "the age is zero if the clock went backward"
        );
    }

    #[test]
    fn regression_follows_renames() {
        // `heirs` is the stored name of a rename record: cluster a becomes b, and node x becomes n.
        let successors = json!({"heirs": [{"from": "a", "to": "b", "sure": true, "nodes": {"x": ["n"]}}]});
        let rows = [
            ("b", "command", json!({"command": "ack", "playbook": "reboot", "node": "n"})),
            ("", "heirs", successors),
            ("a", "harm", json!({"run": "R-1", "playbook": "reboot", "node": "x"})),
        ];
        let rows = rows.map(|(cluster, kind, body)| RecordRow::from_columns(0, 0, cluster, kind, body));
        let regressions = |rows: &[RecordRow]| {
            let history = JournalHistory::from_rows(rows.iter().rev());
            let regressions_in = |name| {
                history
                    .cluster(name)
                    .unacknowledged_regressions
                    .keys()
                    .map(move |[playbook, node]| format!("{name} {playbook} {node}"))
            };
            Vec::from_iter(regressions_in("a").chain(regressions_in("b")))
        };
        assert_eq!((regressions(&rows[1..]), regressions(&rows)), (vec!["b reboot n".to_owned()], Vec::new()));
        assert!(rendered(&rows[1..], Platform::Talos).contains("`defib ack --cluster b --playbook reboot --node n`"));
    }
}
