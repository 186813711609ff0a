//! The page with a node's latest log lines. It reads from disk, so it must not run on the server thread.

use std::collections::VecDeque;
use std::io;
use std::path::Path;

use defib_node_logs::{LogLine, NodeLogDirectory, ReceivedLogsRoot};
use maud::html;

use super::super::request_guard::url_encode;
use super::{ClusterSummary, PageTimestamps, components, layout};
use crate::api::MonitoredClusterInfo;

const MAX_LINES: usize = 500;
/// Maximum number of bytes searched, for the kernel log and for the service logs.
const MAX_SEARCH_BYTES: u64 = 4 << 20;

/// Returns the URL of a node's log page, and the time of its last line in Unix milliseconds. `None` if there is no
/// line.
pub(in super::super) fn log_page_url_and_last_line_ms(
    journal_dir: &Path,
    cluster: &str,
    node: &str,
) -> Option<(String, i64)> {
    let last_ms =
        ReceivedLogsRoot::in_journal_dir(journal_dir).node_log(cluster, node).last_received_at_ms().ok()??;
    Some((format!("/clusters/{}/logs/{}", url_encode(cluster), url_encode(node)), last_ms))
}

/// Renders a node's page with the lines that contain `grep`. `None` if there is no such node.
pub(in super::super) fn render_log_page(
    journal_dir: &Path,
    cluster_info: &MonitoredClusterInfo,
    node: &str,
    grep: &str,
    cluster_summaries: &[ClusterSummary],
    timestamps: PageTimestamps,
) -> Option<String> {
    let cluster = &cluster_info.name;
    let logs_root = ReceivedLogsRoot::in_journal_dir(journal_dir);
    let node_link = log_page_url_and_last_line_ms(journal_dir, cluster, node);
    if node.is_empty() || node_link.is_none() && !cluster_info.nodes.iter().any(|name| name == node) {
        return None;
    }
    let other_nodes = cluster_info.nodes.iter().filter(|name| *name != node);
    let other_nodes =
        other_nodes.filter_map(|name| Some((name, log_page_url_and_last_line_ms(journal_dir, cluster, name)?.0)));
    let main = html! {
        section.card #logs {
            h1 { "Logs for " (node) }
            p {
                @match node_link {
                    Some((_, last_ms)) => { "The last line was received at " (components::render_time(last_ms)) ". " }
                    None => { "defib has received no logs from this node. " code { "defib audit" } " prints the \
                        Talos patch that enables log shipping. " }
                }
                a href={ "/clusters/" (url_encode(cluster)) } { "Back to " (cluster) }
                @for (name, url) in other_nodes { " · " a href=(url) { (name) } }
            }
            form method="get" {
                label { "Filter " input type="text" name="grep" value=(grep); }
                " " button type="submit" { "Search" }
            }
            p.quiet {
                "Newest lines first. This page does not refresh and searches only recent lines. For the full log, run "
                code { "defib logs " (node) " --cluster " (cluster) } ". Log lines are not authenticated, so any \
                    host on the network can send them."
            }
            @match newest_lines(&logs_root.node_log(cluster, node), grep) {
                Ok(lines) if lines.is_empty() => p { "No matching lines." },
                Ok(lines) => pre { @for line in lines { (line) "\n" } },
                Err(error) => p role="alert" { "Cannot read the logs: " (error) },
            }
        }
    };
    let main = html! { (super::forms::render_pause_notice(cluster_summaries, cluster)) (main) };
    Some(layout::render_page(&format!("logs for {node}"), cluster_summaries, None, timestamps, None, &main))
}

/// Returns the matching lines, newest first.
fn newest_lines(log: &NodeLogDirectory, grep: &str) -> io::Result<VecDeque<LogLine>> {
    let mut newest = VecDeque::new();
    for line in log.read_all().tail(MAX_SEARCH_BYTES)? {
        let line = line?;
        if line.contains_ignore_case(grep) {
            newest.push_front(line);
            newest.truncate(MAX_LINES);
        }
    }
    Ok(newest)
}
