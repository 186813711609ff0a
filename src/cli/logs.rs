//! `defib logs`: the lines that machines have sent to defib. It reads the files beside the journal, so it works with
//! and without a running daemon.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::net::IpAddr;
use std::time::Duration;

use defib_engine::time::{HumanDuration, UnixMs};
use serde::Serialize;

use super::{Exit, Output, again, duration, error_line, known, out, out_json, said};
use crate::api::API_VERSION;
use crate::clock::Clock;
use crate::config::{ClusterConfig, Config};
use crate::logs::{LogDirectory, LogLine, LogStream, NodeLog};
use crate::sanitize::escape_invisible;
use crate::wall_clock;
use crate::yaml::suggest_or_list;

/// How often `--follow` looks for new lines.
const FOLLOW_EVERY: Duration = Duration::from_millis(250);
/// Without `--since`, `--follow` begins with the lines of this time.
const FOLLOW_SINCE: Duration = Duration::from_secs(60);
/// The most unknown addresses in the list. The newest are shown.
const UNKNOWN_MAX: usize = 32;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib logs                 who sends, and when the last line came\n  \
    defib logs cp1 --since 10m --grep oom\n  \
    defib logs cp1 --follow\n\n\
    Exit codes: 0 done, 2 misuse, or no such node, 4 no line came from it, or the lines cannot be read")]
pub(super) struct Typed {
    /// A node, or the address of a sender; without it, all senders are listed
    #[arg(value_name = "NODE")]
    node: Option<String>,
    /// Only this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Only the lines that came within this time, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "node")]
    since: Option<Duration>,
    /// Only the lines that contain this text, in capitals or not
    #[arg(long, value_name = "TEXT", requires = "node")]
    grep: Option<String>,
    /// Go on with new lines as they come; without --since, begin a minute ago
    #[arg(short, long, requires = "node")]
    follow: bool,
    /// How to write the result; with a node, json is one object for each line
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

/// A node, or an address that belongs to no node.
#[derive(Debug, Serialize)]
struct Sender {
    /// Null for an unknown sender.
    cluster: Option<String>,
    /// The node's name, or the unknown sender's address.
    name: String,
    /// When its last line came, Unix milliseconds; null: defib has no line of it.
    last_ms: Option<i64>,
    #[serde(skip)]
    log: NodeLog,
    /// An unknown sender shares its log with others.
    #[serde(skip)]
    address: Option<IpAddr>,
}

pub(super) fn main(typed: &Typed, config: &Config) -> Exit {
    if let Some(Err(exit)) = typed.cluster.as_deref().map(|name| known(name, config)) {
        return exit;
    }
    let folder = LogDirectory::in_journal_dir(&config.journal_dir);
    if config.logs.is_none() {
        let file = config.file.display();
        error_line(&format!(
            "defib: defib receives no logs. Add `logs: {{ listen: ADDRESS:6050 }}` to {file}, with an address of this \
             host that the nodes reach, and restart defib"
        ));
        if !folder.as_ref().exists() {
            return Exit::Misuse;
        }
    }
    show(typed, config, &folder).unwrap_or_else(|error| {
        error_line(&format!("defib: cannot read {}: {error}", folder.as_ref().display()));
        Exit::CannotTell
    })
}

fn show(typed: &Typed, config: &Config, folder: &LogDirectory) -> io::Result<Exit> {
    let wanted = |cluster: &&ClusterConfig| typed.cluster.as_ref().is_none_or(|name| *name == cluster.name);
    let clusters: Vec<&ClusterConfig> = config.clusters.iter().filter(wanted).collect();
    let mut senders = nodes(&clusters, folder)?;
    let now = Clock::start().now().wall;
    if config.logs.is_some() && folder.receiving_since_ms()?.is_none() {
        let defib = again(config);
        error_line(&format!("defib: no daemon receives logs now, so no new lines come. See `{defib} status`"));
    }
    let Some(name) = &typed.node else {
        senders.extend(unknown(folder, None)?);
        return Ok(list(&senders, typed.output, now));
    };
    let mut name = name.as_str();
    if let Ok(address) = name.parse::<IpAddr>().map(|address| address.to_canonical()) {
        match clusters.iter().flat_map(|cluster| &cluster.nodes).find(|node| node.address == address) {
            Some(node) => name = &node.name,
            None => {
                let Some(sender) = unknown(folder, Some(address))?.pop() else {
                    let defib = again(config);
                    error_line(&format!("defib: no unknown sender has {address}. `{defib} logs` lists all senders"));
                    return Ok(Exit::CannotTell);
                };
                return lines(&sender, typed, config, now);
            }
        }
    }
    match senders.iter().filter(|sender| sender.name == name).collect::<Vec<_>>().as_slice() {
        [sender] => return lines(sender, typed, config, now),
        [] => {
            let names: Vec<&str> = senders.iter().map(|sender| sender.name.as_str()).collect();
            error_line(&format!("defib: no node {name}; {}", suggest_or_list(name, &names, "there are")));
        }
        several => {
            let clusters: Vec<&str> = several.iter().filter_map(|sender| sender.cluster.as_deref()).collect();
            let clusters = clusters.join(", ");
            error_line(&format!("defib: several clusters have a node {name}; name one with --cluster: {clusters}"));
        }
    }
    Ok(Exit::Misuse)
}

/// The configured nodes, and all others that have lines.
fn nodes(clusters: &[&ClusterConfig], folder: &LogDirectory) -> io::Result<Vec<Sender>> {
    let mut senders = Vec::new();
    for cluster in clusters {
        let own = cluster.nodes.iter().map(|node| (node.name.clone(), folder.node_log(&cluster.name, &node.name)));
        let own: Vec<(String, NodeLog)> = own.collect();
        let mut others = folder.list_node_logs(&cluster.name)?;
        others.retain(|(_, log)| own.iter().all(|(_, known)| known != log));
        for (name, log) in own.into_iter().chain(others) {
            let (cluster, last_ms) = (Some(cluster.name.clone()), log.last_received_ms()?);
            senders.push(Sender { cluster, name, last_ms, log, address: None });
        }
    }
    Ok(senders)
}

/// The unknown senders, the newest first, or only the one with this address.
fn unknown(folder: &LogDirectory, only: Option<IpAddr>) -> io::Result<Vec<Sender>> {
    let mut last = BTreeMap::new();
    for line in folder.unknown_senders_log().read_all() {
        let line = line?;
        last.extend(only.is_none_or(|only| only == line.from).then_some((line.from, line.received_ms)));
    }
    let sender = |(address, at_ms): (IpAddr, i64)| Sender {
        cluster: None,
        name: address.to_string(),
        last_ms: Some(at_ms),
        log: folder.unknown_senders_log(),
        address: Some(address),
    };
    let mut senders: Vec<Sender> = last.into_iter().map(sender).collect();
    senders.sort_by_key(|sender| std::cmp::Reverse(sender.last_ms));
    senders.truncate(UNKNOWN_MAX);
    Ok(senders)
}

fn list(senders: &[Sender], output: Output, now: UnixMs) -> Exit {
    if output == Output::Json {
        return out_json(&serde_json::json!({ "version": API_VERSION, "senders": senders }));
    }
    let rows = senders.iter().map(|sender| {
        let last = sender.last_ms.map_or_else(|| "none".to_owned(), |last_ms| moment(last_ms, now));
        [sender.name.clone(), sender.cluster.clone().unwrap_or_else(|| "(unknown)".to_owned()), last]
    });
    let rows: Vec<[String; 3]> =
        [["SENDER", "CLUSTER", "LAST LINE"].map(str::to_owned)].into_iter().chain(rows).collect();
    let [first, second] = [0, 1].map(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    rows.iter().for_each(|[name, cluster, last]| out(&format!("{name:first$}  {cluster:second$}  {last}")));
    Exit::Well
}

/// `2026-12-22T10:13:19Z, 3m20s ago`.
fn moment(at_ms: i64, now: UnixMs) -> String {
    format!("{}, {} ago", wall_clock::format_date_time(at_ms), HumanDuration(now.since(UnixMs(at_ms))))
}

fn lines(sender: &Sender, typed: &Typed, config: &Config, now: UnixMs) -> io::Result<Exit> {
    let name = &sender.name;
    let last = match sender.last_ms {
        Some(last_ms) => format!("the last line of {name} came at {}", moment(last_ms, now)),
        None => format!("defib has no line of {name}. `{} audit` prints the patch for Talos", again(config)),
    };
    if typed.follow {
        error_line(&format!("defib: {last}"));
    }
    let since = typed.since.or(typed.follow.then_some(FOLLOW_SINCE));
    let mut lines = sender.log.read_since(&LogStream::ALL, since.map_or(i64::MIN, |since| now.before(since).0));
    let grep = typed.grep.as_deref().unwrap_or_default();
    let wanted =
        |line: &LogLine| sender.address.is_none_or(|address| address == line.from) && line.contains_ignore_case(grep);
    let (mut stdout, mut found) = (BufWriter::new(io::stdout()), false);
    let written = loop {
        let written = match lines.next().transpose()? {
            Some(line) if wanted(&line) => {
                found = true;
                let json = (typed.output == Output::Json).then(|| serde_json::to_string(&line).unwrap_or_default());
                writeln!(stdout, "{}", escape_invisible(&json.unwrap_or_else(|| line.to_string())))
            }
            Some(_) => Ok(()),
            None if typed.follow => stdout.flush().map(|()| std::thread::sleep(FOLLOW_EVERY)),
            None => break stdout.flush(),
        };
        // A reader that has gone also ends `--follow`.
        if written.is_err() {
            break written;
        }
    };
    said::wrote(written);
    if !typed.follow {
        let none = if found || sender.last_ms.is_none() { "" } else { "no line fits; " };
        error_line(&format!("defib: {none}{last}"));
    }
    Ok(if found || sender.last_ms.is_some() { Exit::Well } else { Exit::CannotTell })
}
