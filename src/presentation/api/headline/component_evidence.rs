//! Formats what the logs show, and the differences between the failing node and the healthy nodes.

use std::time::Duration;

use defib_engine::interface::component_evidence::{
    ConfigDifference, DifferenceKind, LogQuote, NewLogLine, NodeDifference,
};
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{ConsumedResource, Consumers, ProcessEnd};
use defib_engine::time::HumanDuration;
use defib_journal::ProcessExitText;
use defib_system::wall_clock;

use crate::changes_before_fault::describe_suspect;

const MAX_DIFFERENCES: usize = 3;
const COMPARED_QUOTE_BYTES: usize = 100;

/// Omits a quote that the text of the `cause` already contains. Only the end is compared, because the two may have
/// different prefixes.
pub(super) fn describe_log_quotes(status: &ClusterStatus, cause: &str) -> Vec<String> {
    let is_in_cause = |quote: &LogQuote| {
        let prefixes = ["Error: ", "panic: ", "command failed: ", "containerd: "];
        let text = prefixes.iter().find_map(|prefix| quote.text.strip_prefix(prefix)).unwrap_or(&quote.text);
        cause.contains(&text[text.floor_char_boundary(text.len().saturating_sub(COMPARED_QUOTE_BYTES))..])
    };
    let quotes = status.component_evidence.log_quotes.iter().filter(|quote| !is_in_cause(quote));
    quotes.map(|LogQuote { node, program, text, .. }| format!("{} on {node}: {text}", program.name())).collect()
}

pub(super) fn describe_exit(status: &ClusterStatus) -> Option<ProcessExitText> {
    let (node, program, exit) = status.component_evidence.exit.as_ref()?;
    let end = match &exit.end {
        ProcessEnd::ExitCode(code) => format!("exited with code {code}"),
        ProcessEnd::Signal(name) => format!("was stopped by the signal {name}"),
        ProcessEnd::OomKill => "was OOM-killed, at its memory limit or the node's".to_owned(),
        ProcessEnd::FailedProbe => "was stopped by the kubelet after a failed probe".to_owned(),
    };
    let count = if exit.count > 1 { format!(", {} times", exit.count) } else { String::new() };
    Some(ProcessExitText {
        text: format!("{} on {node} {end}{count}", program.name()),
        last_lines: exit.last_lines.clone(),
    })
}

pub(super) fn describe_new_log_lines(status: &ClusterStatus) -> Vec<String> {
    let describe = |NewLogLine { first_at, node, program, text }: &NewLogLine| {
        format!("{} {} on {node}: {text}", wall_clock::format_utc_time_of_day(first_at.0), program.name())
    };
    status.component_evidence.new_log_lines.iter().map(describe).collect()
}

/// Starts with the consumers of a resource that runs out, and the likely triggers. Omits the differences that those
/// already name.
pub(super) fn describe_differences(status: &ClusterStatus) -> Vec<String> {
    let verdict = &status.verdict;
    let triggers = || verdict.suspect_changes.iter().filter(|suspect| suspect.is_main_trigger);
    let is_already_named = |difference: &&NodeDifference| {
        let is_trigger = |subject: &str| {
            triggers().any(|suspect| suspect.change.transition.as_ref().is_some_and(|known| known.subject == subject))
        };
        match &difference.kind {
            DifferenceKind::Config(program, _) => is_trigger(program.name()),
            DifferenceKind::Version { software, .. } => is_trigger(software),
            DifferenceKind::Setting { name, .. } => is_trigger(&name.to_string()),
            DifferenceKind::ClockOffset { .. }
            | DifferenceKind::CgroupDrivers { .. }
            | DifferenceKind::RecentBoot { .. } => false,
        }
    };
    let evidence = &status.component_evidence;
    let consumers = evidence
        .consumers
        .iter()
        .filter(|(key, _)| Some(key) == verdict.leading.as_ref())
        .map(|(_, found)| describe_consumers(found));
    let differences = evidence.differences.iter().filter(|difference| !is_already_named(difference));
    let triggers = triggers().map(|suspect| describe_suspect(suspect, verdict));
    consumers.chain(triggers).chain(differences.map(describe_difference)).take(MAX_DIFFERENCES).collect()
}

fn describe_consumers(Consumers { resource, largest }: &Consumers) -> String {
    let (heading, is_size) = match resource {
        ConsumedResource::Memory => ("most memory", true),
        ConsumedResource::DiskSpace => ("most disk space", true),
        ConsumedResource::Inodes => ("most files", false),
        ConsumedResource::Threads => ("most threads", false),
        ConsumedResource::EtcdObjects => ("most objects in etcd", false),
    };
    let describe = |(name, amount): &(String, u64)| {
        if is_size { format!("{name} ({} MiB)", amount >> 20) } else { format!("{name} ({amount})") }
    };
    format!("{heading}: {}", Vec::from_iter(largest.iter().map(describe)).join(", "))
}

fn describe_difference(NodeDifference { node, kind }: &NodeDifference) -> String {
    match kind {
        DifferenceKind::Config(program, difference) => {
            let phrase = match difference {
                ConfigDifference::Image { actual, expected } => {
                    format!("has the image {actual}, but the healthy nodes have {expected}")
                }
                ConfigDifference::ExtraOption(name) => format!("has the option {name}, unlike the healthy nodes"),
                ConfigDifference::MissingOption(name) => format!("lacks the option {name}, unlike the healthy nodes"),
                ConfigDifference::OtherContent => "differs from that on the healthy nodes".to_owned(),
            };
            // The running process may have started from an earlier configuration.
            format!("the configuration of {} on {node} {phrase}", program.name())
        }
        DifferenceKind::Version { software, actual, expected } => {
            format!("{node} last reported {software} {actual}, but the healthy nodes run {expected}")
        }
        DifferenceKind::Setting { name, actual, expected } => {
            let [actual, expected] =
                [actual, expected].map(|value| if value.is_empty() { "not configured" } else { value });
            format!("{name} on {node} is {actual}, but {expected} on the healthy nodes")
        }
        DifferenceKind::CgroupDrivers { kubelet, runtime } => {
            format!(
                "the cgroup drivers on {node} differ: {kubelet} for the kubelet, {runtime} for containerd (SystemdCgroup)"
            )
        }
        DifferenceKind::ClockOffset { offset_ms } => {
            let offset = HumanDuration(Duration::from_secs(offset_ms.unsigned_abs() / 1_000));
            let direction = if *offset_ms > 0 { "ahead of" } else { "behind" };
            format!("the clock on {node} is {offset} {direction} the clocks on the healthy nodes")
        }
        DifferenceKind::RecentBoot { booted_at } => {
            format!("{node} booted at {}", wall_clock::format_utc_time_of_day(booted_at.0))
        }
    }
}
