//! The newest lines that a node has sent to defib. It reads the disk, so it must not run on the thread that answers.

use std::collections::VecDeque;
use std::io;
use std::path::Path;

use defib_clusters::logs::{LogDirectory, LogLine, NodeLog};
use maud::html;

use super::super::guard::in_address;
use super::{Age, Tab, frame, words};
use crate::api::Watched;

/// The most lines on the page.
const LINES_MAX: usize = 500;
/// The most bytes that are searched of the kernel's lines, and of the services'.
const SEARCHED_MAX: u64 = 4 << 20;

/// The address of a node's page, and when its last line came in Unix milliseconds; `None`: defib has no line of it.
pub(in super::super) fn link(journal: &Path, cluster: &str, node: &str) -> Option<(String, i64)> {
    let last_ms = LogDirectory::in_journal_dir(journal).node_log(cluster, node).last_received_ms().ok()??;
    Some((format!("/clusters/{}/logs/{}", in_address(cluster), in_address(node)), last_ms))
}

/// The page of a node, with only the lines that contain `grep`; `None`: there is no such node.
pub(in super::super) fn page(
    journal: &Path,
    (watched, node): (&Watched, &str),
    grep: &str,
    (tabs, age): (&[Tab], Age),
) -> Option<String> {
    let (cluster, folder) = (&watched.name, LogDirectory::in_journal_dir(journal));
    let own = link(journal, cluster, node);
    if node.is_empty() || own.is_none() && !watched.nodes.iter().any(|name| name == node) {
        return None;
    }
    let others = watched.nodes.iter().filter(|name| *name != node);
    let others = others.filter_map(|name| Some((name, link(journal, cluster, name)?.0)));
    let main = html! {
        section.card #logs {
            h1 { "What " (node) " logged" }
            p {
                @match own {
                    Some((_, last_ms)) => { "Its last line came at " (words::time(last_ms)) ". " }
                    None => { "defib has no line of it. " code { "defib audit" } " prints the patch for Talos. " }
                }
                a href={ "/clusters/" (in_address(cluster)) } { "Back to " (cluster) }
                @for (name, address) in others { " · " a href=(address) { (name) } }
            }
            form method="get" {
                label { "Only lines with " input type="text" name="grep" value=(grep); }
                " " button type="submit" { "Search" }
            }
            p.quiet {
                "The newest line is first. This page does not update, and searches only the newest lines. "
                code { "defib logs " (node) " --cluster " (cluster) } " shows all. Anybody on the network can send a line."
            }
            @match newest(&folder.node_log(cluster, node), grep) {
                Ok(lines) if lines.is_empty() => p { "No line fits." },
                Ok(lines) => pre { @for line in lines { (line) "\n" } },
                Err(error) => p role="alert" { "defib cannot read the lines: " (error) },
            }
        }
    };
    Some(frame::page(&format!("logs of {node}"), tabs, None, age, None, &main))
}

/// The newest first.
fn newest(log: &NodeLog, grep: &str) -> io::Result<VecDeque<LogLine>> {
    let mut newest = VecDeque::new();
    for line in log.read_all().tail(SEARCHED_MAX)? {
        let line = line?;
        if line.contains_ignore_case(grep) {
            newest.push_front(line);
            newest.truncate(LINES_MAX);
        }
    }
    Ok(newest)
}
