//! Reduces the end of any component's log to its distinct problems. The engine chooses which of them to quote.

mod line_formats;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use defib_advice::classify_log_message;
use defib_engine::observation::{ErrorClass, LogLevel, LogMessage, LogSummary, NodeProgram};

use self::line_formats::{ParsedLine, parse_line, split_timestamp_prefix};
use super::log_time::age_at;
use super::secrets::mask_secrets_and_shorten;

const MAX_LINES: usize = 2_000;
const MAX_LINE_BYTES: usize = 20 * 1024;
const MAX_MESSAGES: usize = 24;
/// Most boot and shutdown tasks finish sooner.
const MIN_HUNG_TASK_AGE: Duration = Duration::from_secs(45);
/// After a longer pause, a message counts as new.
const MAX_REPEAT_INTERVAL: Duration = Duration::from_secs(900);

/// Kubernetes components exit after an error that begins with these words.
const EXIT_PREFIXES: [&str; 3] = ["Failed to start ", "Failed to run ", "Error starting "];

// Lists of lowercase phrases, separated by `|`.
/// These mark a problem in a line without a level, or with the level "info".
const FAILURE_PHRASES: &str = "error|fail|unable|cannot|can't|could not|couldn't|invalid|denied|refus|reject|not found|\
    no such|unknown|missing|mismatch|corrupt|timed out|expired|exceeded|forbidden|unauthorized|is down|fault state|\
    n't exist|not exist|no space|too many|unsupported|not supported|not permitted|segfault|lost|conflict|sigkill";
const WAIT_PHRASES: &str = "waiting for|waiting to|waiting on|to be \"up\"";
/// These say only that a program has exited, which the findings already show.
const EXIT_NOTICE_PHRASES: &str = "restarting failed container|main process exited|failed with result|\
    shim disconnected|.service - |start request repeated|code = notfound|failed to delete task|cleanup warnings|\
    \" failed: exit code|restart forever: exit status|restart forever: signal: killed";
/// Healthy clusters log these too, often too rarely to be recognized as background.
const ROUTINE_PHRASES: &str = "nameserver limits|service account token has expired|the object has been modified|\
    rejected connection: eof|invalid capacity 0|garbage collection failed once|may not have completed yet|\
    system container stats|required revision has been compacted|with oom score|not running in cis mode|\
    request stats";
/// HAProxy logs this at its highest level whenever it is stopped.
const CLEAN_STOP_PHRASE: &str = "exited with code 143 (terminated)";
/// Talos logs these when a service has exited or could not be started.
const TALOS_SERVICE_FAILURE_PHRASES: &str = "](failed): |](waiting): error running";

/// The time on the node that wrote a log.
#[derive(Clone, Copy, Debug)]
pub struct NodeClock {
    pub now_ms: i64,
    /// klog writes local times without an offset.
    pub utc_offset_ms: i64,
}

/// Returns `None` if the log is empty.
pub fn summarize_log(program: NodeProgram, log: &str, clock: NodeClock) -> Option<LogSummary> {
    let mut messages = BTreeMap::<u64, (usize, LogMessage)>::new();
    let lines = parse_lines(program, log, clock);
    let line_count = lines.len();
    let last_line_age = lines.iter().map(|(age, _)| *age).min()?;
    for (index, (age, problem)) in lines.into_iter().enumerate() {
        let Some(mut message) = problem.and_then(|(level, text)| new_message(level, text, age)) else { continue };
        message.is_last_line = index + 1 == line_count;
        let mut position = index;
        if let Some((first_index, earlier)) = messages.get(&message.fingerprint)
            && earlier.last_occurrence_age.saturating_sub(age) <= MAX_REPEAT_INTERVAL
        {
            message.first_occurrence_age = earlier.first_occurrence_age;
            position = *first_index;
        }
        messages.insert(message.fingerprint, (position, message));
    }
    let mut messages = Vec::from_iter(messages.into_values());
    for (_, message) in &mut messages {
        message.class = classify_log_message(&message.text.to_lowercase());
    }
    // Only the last exit explains the current state. One exit may log several fatal lines.
    let fatal_ages = messages.iter().filter(|(_, message)| message.level == LogLevel::Fatal);
    let last_exit_age = fatal_ages.map(|(_, message)| message.last_occurrence_age).min().unwrap_or_default();
    messages.retain(|(_, message)| {
        message.level != LogLevel::Fatal
            || message.last_occurrence_age.saturating_sub(last_exit_age) <= Duration::from_secs(1)
    });
    messages.sort_by_key(|(_, message)| {
        let is_fatal = message.level == LogLevel::Fatal;
        (
            !is_fatal,
            message.last_occurrence_age.as_secs() / 300,
            message.class.is_dependency_unavailable(),
            Reverse(message.level),
        )
    });
    messages.truncate(MAX_MESSAGES);
    messages.sort_by_key(|(position, _)| *position);
    let finish = |(_, message): (_, LogMessage)| LogMessage {
        text: mask_secrets_and_shorten(without_bootstrap_advice(&message.text)),
        ..message
    };
    Some(LogSummary { program, last_line_age, messages: messages.into_iter().map(finish).collect() })
}

/// A Talos node without etcd data asks to be bootstrapped. On an existing cluster, that starts a second, empty one.
fn without_bootstrap_advice(text: &str) -> &str {
    let Some((before, _)) = text.split_once("talosctl bootstrap") else { return text };
    before.split(',').next().unwrap_or_default()
}

/// Returns the age of each line, and its level and text if it may report a problem.
fn parse_lines(program: NodeProgram, log: &str, clock: NodeClock) -> Vec<(Duration, Option<(LogLevel, String)>)> {
    let usually_logs_plain_text =
        matches!(program, NodeProgram::Kernel | NodeProgram::Talos | NodeProgram::Keepalived | NodeProgram::Haproxy);
    let mut lines = Vec::new();
    let mut at_ms = None;
    let mut unfinished_task = None;
    let mut follows_plain_text = false;
    let last_lines = log.lines().skip(log.lines().count().saturating_sub(MAX_LINES));
    for line in last_lines.filter(|line| !line.is_empty() && line.len() <= MAX_LINE_BYTES) {
        let (prefix_ms, content) = split_timestamp_prefix(line);
        let ParsedLine { at_ms: line_ms, level, text } = parse_line(content, clock);
        at_ms = prefix_ms.or(line_ms).or(at_ms);
        // The other programs bypass their logger only if they cannot start or continue.
        let is_unexpected_text = !usually_logs_plain_text && !follows_plain_text && !line.contains(" systemd[1]: ");
        follows_plain_text = level.is_none() || level == Some(LogLevel::Fatal);
        // The fields of an informational line are often flags, whose names may have any of the phrases.
        let without_fields = text.split('=').next().filter(|_| level.is_some());
        let lowercase = without_fields.unwrap_or(&text).to_lowercase();
        let mentions_failure = contains_any(&lowercase, FAILURE_PHRASES);
        let level = match level {
            _ if is_continuation(content) => None,
            None if program == NodeProgram::Talos && is_service_failure_with_cause(&lowercase) => Some(LogLevel::Fatal),
            None if is_unexpected_text || mentions_failure => Some(LogLevel::Error),
            None | Some(LogLevel::Info) => {
                (mentions_failure || contains_any(&lowercase, WAIT_PHRASES)).then_some(LogLevel::Info)
            }
            Some(LogLevel::Error) if EXIT_PREFIXES.iter().any(|start| text.starts_with(start)) => Some(LogLevel::Fatal),
            level => level,
        };
        if program == NodeProgram::Talos && (text.starts_with("task ") || text.contains(" sequence: ")) {
            unfinished_task = text.ends_with(": starting").then(|| (at_ms, Some((LogLevel::Warning, text.clone()))));
        }
        lines.push((at_ms, level.map(|level| (level, text))));
    }
    // A boot task that hangs logs only its start.
    let has_hung = |at_ms: i64| age_at(at_ms, clock.now_ms) >= MIN_HUNG_TASK_AGE;
    lines.extend(unfinished_task.filter(|(at_ms, _)| at_ms.is_none_or(has_hung)));
    let first_ms = lines.iter().find_map(|(at_ms, _)| *at_ms).unwrap_or(clock.now_ms);
    lines.into_iter().map(|(at_ms, problem)| (age_at(at_ms.unwrap_or(first_ms), clock.now_ms), problem)).collect()
}

fn is_service_failure_with_cause(lowercase_line: &str) -> bool {
    contains_any(lowercase_line, TALOS_SERVICE_FAILURE_PHRASES)
        && !contains_any(lowercase_line, EXIT_NOTICE_PHRASES)
        && !classify_log_message(lowercase_line).is_dependency_unavailable()
}

/// Whether a line belongs to a stack trace, a request trace, a shell trace or a usage text.
fn is_continuation(line: &str) -> bool {
    let prefixes = [" ", "\t", "goroutine ", "created by ", "Trace[", "+ ", "Flag --", "Usage:"];
    let is_stack_frame = line.ends_with(')') && line.split(' ').next().is_some_and(|word| word.contains("0x"));
    is_stack_frame
        || !line.contains(' ') && !line.starts_with('{')
        || prefixes.iter().any(|start| line.starts_with(start))
}

fn new_message(level: LogLevel, text: String, age: Duration) -> Option<LogMessage> {
    let lowercase = text.to_lowercase();
    let is_uninformative = contains_any(&lowercase, EXIT_NOTICE_PHRASES) || contains_any(&lowercase, ROUTINE_PHRASES);
    if level != LogLevel::Fatal && is_uninformative || lowercase.contains(CLEAN_STOP_PHRASE) {
        return None;
    }
    let mut hasher = DefaultHasher::new();
    (level == LogLevel::Fatal).hash(&mut hasher);
    let words = lowercase.split(|c: char| !c.is_alphanumeric() && c != '-');
    words.filter(|word| !word.contains(|c: char| c.is_ascii_digit())).for_each(|word| word.hash(&mut hasher));
    let fingerprint = hasher.finish() & u64::from(u32::MAX);
    Some(LogMessage {
        level,
        text,
        fingerprint,
        class: ErrorClass::Other,
        is_last_line: false,
        first_occurrence_age: age,
        last_occurrence_age: age,
    })
}

fn contains_any(text: &str, phrases: &str) -> bool {
    phrases.split('|').any(|phrase| text.contains(phrase))
}
