//! Reduces the end of any component's log to templates, and finds how the component last ended. The engine chooses
//! which of the messages to show.

mod line_formats;
mod process_exit;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use defib_advice::classify_log_message;
use defib_engine::observation::{ErrorClass, LogLevel, LogMessage, LogSummary, NodeProgram};

use self::line_formats::{LineText, ParsedLine, parse_line, split_timestamp_prefix};
pub use self::process_exit::ContainerTermination;
use super::log_time::age_at;
use super::secrets::mask_secrets_and_shorten;

const MAX_LINES: usize = 2_000;
const MAX_LINE_BYTES: usize = 20 * 1024;
const MAX_MESSAGES: usize = 24;
const MAX_OTHER_MESSAGES: usize = 8;
/// A page of an ordinary list is smaller.
const MIN_LARGE_READ_BYTES: u64 = 8 << 20;
const MIN_SLOW_DATASTORE_CALL_MS: u64 = 2_000;
const PANIC_PREFIXES: [&str; 2] = ["panic: ", "fatal error: "];
/// The functions through which a Go program gets from a fault to its stack trace.
const PANIC_MACHINERY: [&str; 8] =
    ["runtime", "internal/", "panic(", "log.", "go.uber.org/zap", "k8s.io/klog", "/util/runtime.", "created by "];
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
    \" failed: exit code|restart forever: exit status|restart forever: signal: killed|\
    exiting master process|all workers exited";
/// Healthy clusters log these too, often too rarely to be recognized as background.
const ROUTINE_PHRASES: &str = "nameserver limits|service account token has expired|the object has been modified|\
    rejected connection: eof|invalid capacity 0|garbage collection failed once|may not have completed yet|\
    system container stats|required revision has been compacted|oom score|not running in cis mode|\
    request stats|runtimeconfig from runtime service|no relationship found between node|on inactive stream|\
    cgroup deleted|applyoomscoreadj|set rlimit on max file handles|unable to auto-detect namespace| is up, reason: ";
/// defib's own probes cause these. They read the certificate of etcd's peer port without presenting one, and
/// delete the test pod while the scheduler still looks at it.
const OWN_PROBE_PHRASES: &str = "peer endpoint: tls: client didn't provide a certificate|endpoint: eof|\
    status after running postfilter plugins";
/// HAProxy logs this at its highest level whenever it is stopped.
const CLEAN_STOP_PHRASE: &str = "exited with code 143 (terminated)";
/// Talos logs these when a service has exited or could not be started.
const TALOS_SERVICE_FAILURE_PHRASES: &str = "](failed): |](waiting): error running";

/// The kubelet begins with these words whatever keeps it from starting or stopping a pod.
const POD_SYNC_FAILURE_PREFIX: &str = "Error syncing pod";
/// How the kubelet's text and JSON formats name a control plane pod.
const CONTROL_PLANE_POD_PHRASES: &str = "kube-system/etcd-|kube-system/kube-apiserver-|kube-system/kube-scheduler-|\
    kube-system/kube-controller-manager-|:\"kube-apiserver-|:\"kube-scheduler-|:\"kube-controller-manager-";

/// The time on the node that wrote a log.
#[derive(Clone, Copy, Debug)]
pub struct NodeClock {
    pub now_ms: i64,
    /// klog writes local times without an offset.
    pub utc_offset_ms: i64,
}

/// One line, without those that continue it.
#[derive(Clone)]
struct LogEntry {
    age: Duration,
    /// `None` if it does not look like a problem.
    level: Option<LogLevel>,
    text: String,
    /// The part of `text` that decides the class.
    statement: String,
    /// The first function of the following stack trace that is not part of the Go runtime.
    panic_frame: Option<String>,
    /// The kubelet has failed to start or stop a control plane pod.
    is_static_pod_failure: bool,
}

/// Summarizes the logs of one node, except those that are empty.
pub fn summarize_logs(
    logs: &[(NodeProgram, String)],
    terminations: &[ContainerTermination],
    clock: NodeClock,
) -> Vec<LogSummary> {
    let parsed = Vec::from_iter(logs.iter().map(|(program, log)| (*program, parse_lines(*program, log, clock))));
    let kubelet = parsed.iter().find(|(program, _)| *program == NodeProgram::Kubelet).map_or(&[][..], |(_, log)| log);
    let summarize = |(program, entries): &(NodeProgram, Vec<LogEntry>)| {
        let last_exit = process_exit::find_last_exit(*program, entries, terminations, kubelet);
        let last_line_age = entries.iter().map(|entry| entry.age).min().or(last_exit.as_ref().map(|exit| exit.age))?;
        let [messages, other_messages] = [select_problems(entries), select_other_messages(entries)].map(|selected| {
            selected.into_iter().map(|(entry, message)| LogMessage { text: entry.display_text(), ..message }).collect()
        });
        Some(LogSummary { program: *program, last_line_age, messages, other_messages, last_exit })
    };
    parsed.iter().filter_map(summarize).collect()
}

/// Summarizes the logs of several Talos services as one, by the services' IDs.
pub fn summarize_service_logs(logs: Vec<(String, String)>, clock: NodeClock) -> Option<LogSummary> {
    let summarize = |(id, log): (String, String)| {
        let mut summary = summarize_logs(&[(NodeProgram::OtherService, log)], &[], clock).pop()?;
        let messages = summary.messages.iter_mut().chain(&mut summary.other_messages);
        messages.for_each(|message| message.text = format!("{id}: {}", message.text));
        Some(summary)
    };
    logs.into_iter().filter_map(summarize).reduce(|mut all, summary| {
        all.last_line_age = all.last_line_age.min(summary.last_line_age);
        all.messages.extend(summary.messages);
        all.other_messages.extend(summary.other_messages);
        all
    })
}

impl LogEntry {
    fn display_text(&self) -> String {
        let frame = self.panic_frame.as_ref().map(|frame| format!(" (in {frame})")).unwrap_or_default();
        mask_secrets_and_shorten(&format!("{}{frame}", without_bootstrap_advice(&self.text)))
    }
}

/// Returns the newest entry and the message of each template, in the order of their first entries. The messages have
/// no text or class yet.
fn group_by_template(entries: &[LogEntry], are_problems: bool) -> Vec<(&LogEntry, LogMessage)> {
    let mut groups = BTreeMap::<u64, (usize, &LogEntry, LogMessage)>::new();
    for (index, entry) in entries.iter().enumerate().filter(|(_, entry)| entry.level.is_some() == are_problems) {
        let Some(mut message) = new_message(entry) else { continue };
        message.is_last_line = index + 1 == entries.len();
        let mut position = index;
        if let Some((first_index, _, earlier)) = groups.get(&message.fingerprint)
            && earlier.last_occurrence_age.saturating_sub(entry.age) <= MAX_REPEAT_INTERVAL
        {
            message.first_occurrence_age = earlier.first_occurrence_age;
            position = *first_index;
        }
        groups.insert(message.fingerprint, (position, entry, message));
    }
    let mut groups = Vec::from_iter(groups.into_values());
    groups.sort_by_key(|(position, ..)| *position);
    groups.into_iter().map(|(_, entry, message)| (entry, message)).collect()
}

fn select_problems(entries: &[LogEntry]) -> Vec<(&LogEntry, LogMessage)> {
    let mut messages = Vec::from_iter(group_by_template(entries, true).into_iter().enumerate());
    for (_, (entry, message)) in &mut messages {
        message.class = classify(entry);
    }
    // Only the last exit explains the current state. One exit may log several fatal lines.
    let fatal_ages = messages.iter().filter(|(_, (_, message))| message.level == LogLevel::Fatal);
    let last_exit_age = fatal_ages.map(|(_, (entry, _))| entry.age).min().unwrap_or_default();
    messages.retain(|(_, (entry, message))| {
        message.level != LogLevel::Fatal || entry.age.saturating_sub(last_exit_age) <= Duration::from_secs(1)
    });
    messages.sort_by_key(|(_, (entry, message))| {
        let is_fatal = message.level == LogLevel::Fatal;
        (!is_fatal, entry.age.as_secs() / 300, message.class.is_dependency_unavailable(), Reverse(message.level))
    });
    messages.truncate(MAX_MESSAGES);
    messages.sort_by_key(|(position, _)| *position);
    messages.into_iter().map(|(_, message)| message).collect()
}

fn select_other_messages(entries: &[LogEntry]) -> Vec<(&LogEntry, LogMessage)> {
    let mut messages = group_by_template(entries, false);
    messages.sort_by_key(|(entry, message)| (Reverse(entry.age), message.is_last_line));
    messages.split_off(messages.len().saturating_sub(MAX_OTHER_MESSAGES))
}

fn classify(LogEntry { text, statement, is_static_pod_failure, .. }: &LogEntry) -> ErrorClass {
    if text.contains("range_response_count:") && number_after(text, " size:") >= Some(MIN_LARGE_READ_BYTES) {
        ErrorClass::LargeRead
    } else if is_slow_datastore_call(text) {
        ErrorClass::SlowDatastore
    } else {
        match classify_log_message(&statement.to_lowercase()) {
            // Static pods need no other server, so this timeout is no consequence of an outage.
            ErrorClass::Connection if *is_static_pod_failure => ErrorClass::StaticPodStuck,
            class => class,
        }
    }
}

/// The API server logs these traces as information, and calls every datastore `etcd3`.
fn is_slow_datastore_call(text: &str) -> bool {
    text.starts_with("Trace[")
        && text.contains(" etcd3\"")
        && number_after(text, "(total time: ") >= Some(MIN_SLOW_DATASTORE_CALL_MS)
}

fn number_after(text: &str, label: &str) -> Option<u64> {
    text.rsplit_once(label)?.1.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

/// A Talos node without etcd data asks to be bootstrapped. On an existing cluster, that starts a second, empty one.
fn without_bootstrap_advice(text: &str) -> &str {
    let Some((before, _)) = text.split_once("talosctl bootstrap") else { return text };
    before.split(',').next().unwrap_or_default()
}

fn parse_lines(program: NodeProgram, log: &str, clock: NodeClock) -> Vec<LogEntry> {
    use NodeProgram::{Haproxy, Keepalived, Kernel, OtherService, Talos};
    let usually_logs_plain_text = matches!(program, Kernel | Talos | Keepalived | Haproxy | OtherService);
    let mut entries = Vec::<(Option<i64>, LogEntry)>::new();
    let mut at_ms = None;
    let mut unfinished_task = None;
    let mut follows_plain_text = false;
    let mut last_unexpected_text = None;
    let last_lines = log.lines().skip(log.lines().count().saturating_sub(MAX_LINES));
    for line in last_lines.filter(|line| !line.is_empty() && line.len() <= MAX_LINE_BYTES) {
        let (prefix_ms, content) = split_timestamp_prefix(line);
        let ParsedLine { at_ms: line_ms, level, text: LineText { full: text, statement } } = parse_line(content, clock);
        at_ms = prefix_ms.or(line_ms).or(at_ms);
        // The other programs bypass their logger only if they cannot start or continue.
        // In a crash loop, the same error follows the usage text of the previous run.
        let is_first_text = !follows_plain_text || last_unexpected_text == Some(content);
        let is_unexpected_text = !usually_logs_plain_text && is_first_text && !line.contains(" systemd[1]: ");
        if is_unexpected_text && level.is_none() {
            last_unexpected_text = Some(content);
        }
        follows_plain_text = level.is_none() || level == Some(LogLevel::Fatal);
        if is_continuation(content) {
            add_continuation(&mut entries, content);
            continue;
        }
        // The fields of an informational line are often flags, whose names may have any of the phrases.
        let without_fields = text.split('=').next().filter(|_| level.is_some());
        let lowercase = without_fields.unwrap_or(&text).to_lowercase();
        let mentions_failure = contains_any(&lowercase, FAILURE_PHRASES);
        let level = match level {
            _ if is_slow_datastore_call(&text) => Some(LogLevel::Warning),
            None if program == NodeProgram::Talos && is_service_failure_with_cause(&lowercase) => Some(LogLevel::Fatal),
            None if is_unexpected_text || mentions_failure => Some(LogLevel::Error),
            None | Some(LogLevel::Info) => {
                (mentions_failure || contains_any(&lowercase, WAIT_PHRASES)).then_some(LogLevel::Info)
            }
            Some(LogLevel::Error) if is_exit_with_cause(&text) => Some(LogLevel::Fatal),
            level => level,
        };
        let is_static_pod_failure =
            text.starts_with(POD_SYNC_FAILURE_PREFIX) && contains_any(content, CONTROL_PLANE_POD_PHRASES);
        let entry = LogEntry { age: Duration::ZERO, level, text, statement, panic_frame: None, is_static_pod_failure };
        if program == NodeProgram::Talos && (entry.text.starts_with("task ") || entry.text.contains(" sequence: ")) {
            let warning = || (at_ms, LogEntry { level: Some(LogLevel::Warning), ..entry.clone() });
            unfinished_task = entry.text.ends_with(": starting").then(warning);
        }
        entries.push((at_ms, entry));
    }
    // A boot task that hangs logs only its start.
    let has_hung = |at_ms: i64| age_at(at_ms, clock.now_ms) >= MIN_HUNG_TASK_AGE;
    entries.extend(unfinished_task.filter(|(at_ms, _)| at_ms.is_none_or(has_hung)));
    let first_ms = entries.iter().find_map(|(at_ms, _)| *at_ms).unwrap_or(clock.now_ms);
    let age = |at_ms: Option<i64>| age_at(at_ms.unwrap_or(first_ms), clock.now_ms);
    entries.into_iter().map(|(at_ms, entry)| LogEntry { age: age(at_ms), ..entry }).collect()
}

fn add_continuation(entries: &mut [(Option<i64>, LogEntry)], line: &str) {
    // klog puts an error that has line breaks on the following lines.
    if let Some((_, entry)) = entries.last_mut()
        && let Some(message) = entry.text.strip_suffix(" err=<")
    {
        entry.text = format!("{message}: {}", line.trim());
        entry.statement.clone_from(&entry.text);
    }
    let is_crash = |entry: &&mut LogEntry| PANIC_PREFIXES.iter().any(|start| entry.text.starts_with(start));
    // A repeated panic and `[signal SIGSEGV: …]` may stand between the first line and the trace.
    for crash in entries.iter_mut().rev().take(3).map(|(_, entry)| entry).filter(is_crash) {
        crash.panic_frame = crash.panic_frame.take().or_else(|| parse_program_frame(line));
    }
}

/// Returns the function in a line of a Go stack trace, without its package's directory and its arguments.
fn parse_program_frame(line: &str) -> Option<String> {
    let is_machinery = |part: &str| line.starts_with(part) || part.starts_with('/') && line.contains(part);
    let (function, _arguments) = line.strip_suffix(')')?.rsplit_once('(')?;
    let is_frame =
        function.contains('.') && !function.contains([' ', '\t']) && !PANIC_MACHINERY.iter().copied().any(is_machinery);
    is_frame.then(|| function.rsplit('/').next().unwrap_or(function).to_owned())
}

/// If the line has no cause, a fatal one follows.
fn is_exit_with_cause(text: &str) -> bool {
    EXIT_PREFIXES.iter().any(|start| text.starts_with(start)) && text.contains(": ")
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

fn new_message(entry: &LogEntry) -> Option<LogMessage> {
    let level = entry.level.unwrap_or(LogLevel::Info);
    let lowercase = entry.text.to_lowercase();
    let is_uninformative = [EXIT_NOTICE_PHRASES, ROUTINE_PHRASES, OWN_PROBE_PHRASES]
        .iter()
        .any(|phrases| contains_any(&lowercase, phrases));
    // The kubelet begins to watch a pod's cgroup after it has gone.
    let is_cgroup_race = lowercase.contains("watch")
        && lowercase.contains("/kubepods")
        && lowercase.ends_with("no such file or directory");
    if level != LogLevel::Fatal && (is_uninformative || is_cgroup_race) || lowercase.contains(CLEAN_STOP_PHRASE) {
        return None;
    }
    let mut hasher = DefaultHasher::new();
    (level == LogLevel::Fatal).hash(&mut hasher);
    let words = lowercase.split(|c: char| !c.is_alphanumeric() && c != '-');
    words.filter(|word| !word.contains(|c: char| c.is_ascii_digit())).for_each(|word| word.hash(&mut hasher));
    let fingerprint = hasher.finish() & u64::from(u32::MAX);
    Some(LogMessage {
        level,
        text: String::new(),
        fingerprint,
        class: ErrorClass::Other,
        is_last_line: false,
        first_occurrence_age: entry.age,
        last_occurrence_age: entry.age,
    })
}

fn contains_any(text: &str, phrases: &str) -> bool {
    phrases.split('|').any(|phrase| text.contains(phrase))
}
