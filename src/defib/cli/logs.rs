//! `defib logs`: prints the log lines that machines have sent to defib. Reads the files next to the journal, so it
//! needs no running daemon.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::net::IpAddr;
use std::time::Duration;

use defib_config::{ClusterConfig, Config};
use defib_engine::time::{HumanDuration, UnixMs};
use defib_formats::sanitize::escape_invisible_chars;
use defib_formats::yaml::suggest_or_list_candidates;
use defib_node_logs::{LogLine, LogStream, NodeLogDirectory, ReceivedLogsRoot};
use defib_presentation::api::API_VERSION;
use defib_system::clock::Clock;
use defib_system::wall_clock;
use serde::Serialize;

use super::{
    CliExit, OutputFormat, defib_command_prefix, output, parse_duration, print_error, print_json, print_line,
    require_configured_cluster,
};

/// How often `--follow` looks for new lines.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(250);
/// How far back `--follow` starts without `--since`.
const FOLLOW_BACKLOG: Duration = Duration::from_secs(60);
/// Only the most recent senders are listed.
const MAX_UNKNOWN_SENDERS: usize = 32;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # List log sources and when each was last seen\n  \
                  defib logs\n\n  \
                  # Search the last ten minutes of a node's logs\n  \
                  defib logs cp1 --since 10m --grep oom\n\n  \
                  # Stream a node's logs\n  \
                  defib logs cp1 --follow\n\nExit codes:\n  \
                  0  success\n  \
                  2  usage error, or node not found\n  \
                  4  no logs were received from the node, or the logs cannot be read")]
pub(super) struct LogsArgs {
    /// Node name or source IP address (omit to list all log sources)
    #[arg(value_name = "NODE")]
    node: Option<String>,
    /// Limit to this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Only show lines newer than a relative duration, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "node")]
    since: Option<Duration>,
    /// Only show lines that contain this text (case-insensitive)
    #[arg(long, value_name = "TEXT", requires = "node")]
    grep: Option<String>,
    /// Stream the logs (--since defaults to 1m)
    #[arg(short, long, requires = "node")]
    follow: bool,
    /// Output format; with NODE, json prints one document per log line
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

/// A node, or an unknown address, that may send logs.
#[derive(Debug, Serialize)]
struct LogSender {
    /// Null for an unknown sender.
    cluster: Option<String>,
    /// The node's name, or the unknown sender's address.
    name: String,
    /// Arrival time of the last line, Unix milliseconds. Null if defib has no line from this sender.
    #[serde(rename = "last_ms")]
    last_received_ms: Option<i64>,
    #[serde(skip)]
    log: NodeLogDirectory,
    /// An unknown sender shares its log with others.
    #[serde(skip)]
    address: Option<IpAddr>,
}

pub(super) fn main(args: &LogsArgs, config: &Config) -> CliExit {
    if let Some(name) = args.cluster.as_deref()
        && let Err(exit) = require_configured_cluster(name, config)
    {
        return exit;
    }
    let log_dir = ReceivedLogsRoot::in_journal_dir(&config.journal_dir);
    if config.log_receiver.is_none() {
        let file = config.file.display();
        print_error(&format!(
            "defib: the log receiver is not configured. Add `logs: {{ listen: ADDRESS:6050 }}` to {file}, using an \
             address of this host that the nodes can reach. Then restart defib"
        ));
        if !log_dir.as_ref().exists() {
            return CliExit::UsageError;
        }
    }
    run_logs(args, config, &log_dir).unwrap_or_else(|error| {
        print_error(&format!("defib: cannot read {}: {error}", log_dir.as_ref().display()));
        CliExit::StateUnknown
    })
}

fn run_logs(args: &LogsArgs, config: &Config, log_dir: &ReceivedLogsRoot) -> io::Result<CliExit> {
    let is_selected = |cluster: &&ClusterConfig| args.cluster.as_ref().is_none_or(|name| *name == cluster.name);
    let clusters: Vec<&ClusterConfig> = config.clusters.iter().filter(is_selected).collect();
    let mut senders = node_senders(&clusters, log_dir)?;
    let now = Clock::start().now().wall;
    if config.log_receiver.is_some() && log_dir.receiver_started_at_ms()?.is_none() {
        let command_prefix = defib_command_prefix(config);
        print_error(&format!(
            "defib: no daemon is receiving logs, so no new lines will arrive. See `{command_prefix} status`"
        ));
    }
    let Some(name) = &args.node else {
        senders.extend(unknown_senders(log_dir, None)?);
        return Ok(print_senders(&senders, args.output, now));
    };
    let mut name = name.as_str();
    if let Ok(address) = name.parse::<IpAddr>().map(|address| address.to_canonical()) {
        match clusters.iter().flat_map(|cluster| &cluster.nodes).find(|node| node.address == address) {
            Some(node) => name = &node.name,
            None => {
                let Some(sender) = unknown_senders(log_dir, Some(address))?.pop() else {
                    let command_prefix = defib_command_prefix(config);
                    print_error(&format!(
                        "defib: {address} is not among the unknown senders. Run `{command_prefix} logs` to list all \
                         senders"
                    ));
                    return Ok(CliExit::StateUnknown);
                };
                return print_lines(&sender, args, config, now);
            }
        }
    }
    match senders.iter().filter(|sender| sender.name == name).collect::<Vec<_>>().as_slice() {
        [sender] => return print_lines(sender, args, config, now),
        [] => {
            let names: Vec<&str> = senders.iter().map(|sender| sender.name.as_str()).collect();
            print_error(&format!(
                "defib: node {name} not found; {}",
                suggest_or_list_candidates(name, &names, "the known nodes are")
            ));
        }
        ambiguous => {
            let clusters: Vec<&str> = ambiguous.iter().filter_map(|sender| sender.cluster.as_deref()).collect();
            let clusters = clusters.join(", ");
            print_error(&format!(
                "defib: node {name} exists in multiple clusters; select one with --cluster ({clusters})"
            ));
        }
    }
    Ok(CliExit::UsageError)
}

/// Returns the configured nodes, and all other nodes that have log lines.
fn node_senders(clusters: &[&ClusterConfig], log_dir: &ReceivedLogsRoot) -> io::Result<Vec<LogSender>> {
    let mut senders = Vec::new();
    for cluster in clusters {
        let configured =
            cluster.nodes.iter().map(|node| (node.name.clone(), log_dir.node_log(&cluster.name, &node.name)));
        let configured: Vec<(String, NodeLogDirectory)> = configured.collect();
        let mut unconfigured = log_dir.list_node_logs(&cluster.name)?;
        unconfigured.retain(|(_, log)| configured.iter().all(|(_, known)| known != log));
        for (name, log) in configured.into_iter().chain(unconfigured) {
            let cluster = Some(cluster.name.clone());
            let last_received_ms = log.last_received_at_ms()?;
            senders.push(LogSender { cluster, name, last_received_ms, log, address: None });
        }
    }
    Ok(senders)
}

/// Returns the unknown senders, newest first, or only the one with the given address.
fn unknown_senders(log_dir: &ReceivedLogsRoot, filter: Option<IpAddr>) -> io::Result<Vec<LogSender>> {
    let mut last_seen = BTreeMap::new();
    for line in log_dir.unknown_senders_log().read_all() {
        let line = line?;
        if filter.is_none_or(|filter| filter == line.source_ip) {
            last_seen.insert(line.source_ip, line.received_at_ms);
        }
    }
    let sender = |(address, at_ms): (IpAddr, i64)| LogSender {
        cluster: None,
        name: address.to_string(),
        last_received_ms: Some(at_ms),
        log: log_dir.unknown_senders_log(),
        address: Some(address),
    };
    let mut senders: Vec<LogSender> = last_seen.into_iter().map(sender).collect();
    senders.sort_by_key(|sender| std::cmp::Reverse(sender.last_received_ms));
    senders.truncate(MAX_UNKNOWN_SENDERS);
    Ok(senders)
}

fn print_senders(senders: &[LogSender], output: OutputFormat, now: UnixMs) -> CliExit {
    if output == OutputFormat::Json {
        return print_json(&serde_json::json!({ "version": API_VERSION, "senders": senders }));
    }
    let mut rows = vec![["SENDER", "CLUSTER", "LAST RECEIVED"].map(str::to_owned)];
    for sender in senders {
        let last = match sender.last_received_ms {
            Some(last_received_ms) => format_time_ago(last_received_ms, now),
            None => "none".to_owned(),
        };
        rows.push([sender.name.clone(), sender.cluster.clone().unwrap_or_else(|| "(unknown)".to_owned()), last]);
    }
    let [name_width, cluster_width] =
        [0, 1].map(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    for [name, cluster, last] in &rows {
        print_line(&format!("{name:name_width$}  {cluster:cluster_width$}  {last}"));
    }
    CliExit::Success
}

/// `2026-12-22T10:13:19Z, 3m20s ago`.
fn format_time_ago(at_ms: i64, now: UnixMs) -> String {
    format!("{}, {} ago", wall_clock::format_utc_date_time(at_ms), HumanDuration(now.duration_since(UnixMs(at_ms))))
}

fn print_lines(sender: &LogSender, args: &LogsArgs, config: &Config, now: UnixMs) -> io::Result<CliExit> {
    let name = &sender.name;
    let last_line_note = match sender.last_received_ms {
        Some(last_received_ms) => {
            format!("the last line from {name} was received at {}", format_time_ago(last_received_ms, now))
        }
        None => format!(
            "no logs have been received from {name}. `{} audit` prints the Talos patch that enables log forwarding",
            defib_command_prefix(config)
        ),
    };
    if args.follow {
        print_error(&format!("defib: {last_line_note}"));
    }
    let since = match args.since {
        None if args.follow => Some(FOLLOW_BACKLOG),
        since => since,
    };
    let mut lines = sender.log.read_since(&LogStream::ALL, since.map_or(i64::MIN, |since| now.earlier_by(since).0));
    let grep = args.grep.as_deref().unwrap_or_default();
    let is_selected = |line: &LogLine| {
        sender.address.is_none_or(|address| address == line.source_ip) && line.contains_ignore_case(grep)
    };
    let mut stdout = BufWriter::new(io::stdout());
    let mut found = false;
    let write_result = loop {
        let write_result = match lines.next().transpose()? {
            Some(line) if is_selected(&line) => {
                found = true;
                let text = match args.output {
                    OutputFormat::Json => serde_json::to_string(&line).unwrap_or_default(),
                    OutputFormat::Text => line.to_string(),
                };
                writeln!(stdout, "{}", escape_invisible_chars(&text))
            }
            Some(_) => Ok(()),
            None if args.follow => stdout.flush().map(|()| std::thread::sleep(FOLLOW_INTERVAL)),
            None => break stdout.flush(),
        };
        // A closed pipe also ends `--follow`.
        if write_result.is_err() {
            break write_result;
        }
    };
    output::record_stdout_write_result(write_result);
    if !args.follow {
        let prefix = if found || sender.last_received_ms.is_none() { "" } else { "no matching lines; " };
        print_error(&format!("defib: {prefix}{last_line_note}"));
    }
    Ok(if found || sender.last_received_ms.is_some() { CliExit::Success } else { CliExit::StateUnknown })
}
