//! Selects the log lines that most likely explain a fault, by their level, time and class.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::fault_scope::{FaultScope, LogRelevance};
use super::usual_templates::all_messages;
use super::{NodeLogsAndConfigs, systemd_unit_state};
use crate::diagnosis;
use crate::finding::StackLayer;
use crate::interface::component_evidence::LogQuote;
use crate::observation::{
    ErrorClass, LogLevel, LogMessage, LogSummary, NodeName, NodeProgram, NodeServices, ProcessEnd, ProcessExit,
    ServiceState,
};
use crate::state::store::ObservationStore;
use crate::time::{ClockReading, UnixMs};

const MAX_QUOTES: usize = 3;
/// An error may precede its visible effect by this much, for example until a lease expires.
pub(super) const MAX_LEAD_TIME: Duration = Duration::from_secs(120);
/// A VIP manager that cannot renew its lease gives up the address within this time.
const MAX_LEAD_TIME_AT_VIP: Duration = Duration::from_secs(30);
const MAX_LEAD_TIME_IN_OTHER_LOGS: Duration = Duration::from_secs(20);
/// A program that has kept logging for this long has recovered from an error. Exceeds the longest restart backoff.
const RECOVERY_PERIOD: Duration = Duration::from_secs(330);
/// The same for a service that was then stopped. Exceeds the `RestartSec` of the usual systemd units.
const RECOVERY_PERIOD_BEFORE_STOP: Duration = Duration::from_secs(20);
/// A stack trace and the supervisor's messages follow a fatal line within this time.
pub(super) const EXIT_DURATION: Duration = Duration::from_secs(5);
const MIN_REPEAT_DURATION: Duration = Duration::from_secs(5);
/// An error that a running program has not repeated for this long, or for as long as it had lasted, is over.
const MIN_PAUSE_AFTER_ERROR: Duration = Duration::from_secs(45);
/// See [`score`].
const MIN_SCORE: i32 = 35;
/// A further quote may score this much less than the best one.
const MAX_SCORE_GAP: i32 = 20;
/// Two lines report the same error if the longer one has this share of the shorter one's words.
const SAME_ERROR_PERCENT: usize = 70;

pub(super) fn select_quotes(
    fault: &FaultScope,
    background: &BTreeSet<u64>,
    nodes: &BTreeMap<NodeName, NodeLogsAndConfigs>,
    store: &ObservationStore,
    now: ClockReading,
) -> Vec<LogQuote> {
    let mut candidates = Vec::new();
    for ((node, program), relevance) in &fault.relevant_logs {
        let Some(reports) = nodes.get(node) else { continue };
        let Some((read_at, log)) = reports.logs.get(program) else { continue };
        let unit_state = systemd_unit_state(store, node, *program);
        let is_responding = store.latest_node_data::<NodeServices>(node).is_some();
        let etcd_serves = store.has_etcd_served_last_read(node);
        let is_stopped = unit_state == Some(ServiceState::Stopped);
        let started_at = apiserver_started_at(store, node, now);
        for message in log.messages.iter().filter(|message| !is_recovered_crash(message, log, is_stopped)) {
            let is_background = background.contains(&message.fingerprint) && !may_explain_exit(message, log);
            let logged_at = read_at.earlier_by(message.last_occurrence_age);
            let was_healthy_since = Some(logged_at) < reports.last_read_while_healthy_at;
            // A service that restarted and then stayed quiet still has its fatal line near the end of the log.
            let has_restarted = message.level == LogLevel::Fatal && unit_state == Some(ServiceState::Running);
            let has_kept_running = message.last_occurrence_age > RECOVERY_PERIOD_BEFORE_STOP
                && (*relevance != LogRelevance::RootCause || has_newer_lasting_error(message, log));
            let has_ended = has_restarted && (was_healthy_since || has_kept_running)
                || was_healthy_since && !is_last_error(message, log)
                || *read_at < fault.began_at;
            if is_background || has_ended || !is_recent(message, log, logged_at, *relevance, fault) {
                continue;
            }
            if repeats_known_outage(message, log, *relevance, fault.nodes_without_apiserver.contains(node)) {
                continue;
            }
            let quote = LogQuote {
                node: node.clone(),
                program: *program,
                text: message.text.clone(),
                class: message.class,
                needs_troubleshooting_step: is_ongoing(message, log, is_responding)
                    && !precedes_last_success(message, log, logged_at, fault, started_at)
                    && needs_troubleshooting_step(message, log, *relevance, fault.failing_nodes.contains(node))
                    && fails_as_described(message, log, *relevance, etcd_serves),
            };
            candidates.push((score(message, log, *relevance), read_at.earlier_by(message.first_occurrence_age), quote));
        }
    }
    // Of equally relevant errors, the later ones are usually consequences.
    candidates.sort_by_key(|(score, first_at, _)| (Reverse(*score), *first_at));
    let min_score = match candidates.first() {
        // A fatal timeout rarely names the address that failed, but an earlier warning does.
        Some((best, _, quote)) if !quote.class.is_dependency_unavailable() => (best - MAX_SCORE_GAP).max(MIN_SCORE),
        _ => MIN_SCORE,
    };
    let mut quotes = Vec::<LogQuote>::new();
    for (score, _, quote) in candidates {
        if score < min_score || quotes.len() == MAX_QUOTES {
            break;
        }
        if !quotes.iter().any(|selected| reports_same_error(&selected.text, &quote.text)) {
            quotes.push(quote);
        }
    }
    let kernel_line = quotes.first().and_then(|best| quote_kernel_after_hung_task(best, nodes.get(&best.node)?));
    if let Some(line) = kernel_line.filter(|line| quotes.iter().all(|quote| quote.text != line.text)) {
        quotes.insert(1, line);
        quotes.truncate(MAX_QUOTES);
    }
    quotes
}

/// Returns when the node's API server became ready, if defib saw that and it still is.
fn apiserver_started_at(store: &ObservationStore, node: &NodeName, now: ClockReading) -> Option<UnixMs> {
    let history = &store.probe_history;
    let at = history.apiserver_ready_since(node).and(history.apiserver_readiness_changed_at(node))?;
    Some(now.wall.earlier_by(now.monotonic.duration_since(at)))
}

/// Whether something has worked since the line was last logged that could not have if the line still held.
fn precedes_last_success(
    message: &LogMessage,
    log: &LogSummary,
    logged_at: UnixMs,
    fault: &FaultScope,
    apiserver_started_at: Option<UnixMs>,
) -> bool {
    use NodeProgram::{Apiserver, Containerd, CriO, Kubelet};
    let is_fatal = message.level == LogLevel::Fatal;
    // A program that has exited stays down while its component works on other nodes.
    if is_fatal && is_last_error(message, log) {
        return false;
    }
    let keeps_apiserver_down =
        matches!(log.program, Kubelet | Containerd | CriO) || log.program == Apiserver && is_fatal;
    let is_at_vip = diagnosis::find_rule(fault.root.rule_name).is_some_and(|rule| rule.layer() == StackLayer::Vip);
    let lead_time = if is_at_vip { MAX_LEAD_TIME_AT_VIP } else { MAX_LEAD_TIME };
    keeps_apiserver_down && apiserver_started_at > Some(logged_at)
        || fault.last_success_at > Some(logged_at.later_by(lead_time))
}

/// Whether the message is fatal, or is the closest thing to that before a crash.
fn may_explain_exit(message: &LogMessage, log: &LogSummary) -> bool {
    let follows_message = |exit: &ProcessExit| {
        matches!(exit.end, ProcessEnd::ExitCode(1..)) && message.last_occurrence_age.abs_diff(exit.age) <= EXIT_DURATION
    };
    message.level == LogLevel::Fatal
        || message.class.identifies_cause()
            && log.last_exit.as_ref().is_some_and(follows_message)
            && log.messages.iter().all(|other| other.level != LogLevel::Fatal)
}

/// A boot task that hangs waits for the kernel, whose last line may say for what, in any words.
fn quote_kernel_after_hung_task(best: &LogQuote, reports: &NodeLogsAndConfigs) -> Option<LogQuote> {
    let ((_, talos), (_, kernel)) =
        reports.logs.get(&NodeProgram::Talos).zip(reports.logs.get(&NodeProgram::Kernel))?;
    let task = talos.messages.last().filter(|last| last.is_last_line && last.level == LogLevel::Warning)?;
    let line = all_messages(kernel).find(|message| message.is_last_line)?;
    (task.text == best.text && line.last_occurrence_age <= task.first_occurrence_age).then(|| LogQuote {
        node: best.node.clone(),
        program: NodeProgram::Kernel,
        text: line.text.clone(),
        class: line.class,
        needs_troubleshooting_step: false,
    })
}

/// Returns the error with which a program has exited because of a setting, unless something was changed since.
pub(super) fn rejected_setting(reports: &NodeLogsAndConfigs, program: NodeProgram) -> Option<&LogMessage> {
    let (read_at, log) = reports.logs.get(&program).filter(|_| !is_node_wide_log(program))?;
    let error = log.messages.iter().rfind(|message| {
        message.level == LogLevel::Fatal && message.class == ErrorClass::InvalidSetting && is_last_error(message, log)
    })?;
    let configured_at = reports.configs.get(&program).map(|(at, config)| at.earlier_by(config.modified_age));
    let (settings_read_at, settings) = &reports.settings;
    let setting_times = settings.iter().filter_map(|setting| Some(settings_read_at.earlier_by(setting.modified_age?)));
    let changed_at = setting_times.chain(configured_at).chain(reports.last_config_apply_at).max();
    (changed_at <= Some(read_at.earlier_by(error.last_occurrence_age))).then_some(error)
}

/// Whether the quote is the setting that the failing program rejects.
pub(super) fn is_cause(quote: &LogQuote, fault: &FaultScope, nodes: &BTreeMap<NodeName, NodeLogsAndConfigs>) -> bool {
    let error = nodes.get(&quote.node).and_then(|reports| rejected_setting(reports, quote.program));
    fault.relevant_logs.get(&(quote.node.clone(), quote.program)) == Some(&LogRelevance::RootCause)
        && error.is_some_and(|error| error.text == quote.text)
}

/// These logs cover the whole node, so a single error there is often unrelated.
fn is_node_wide_log(program: NodeProgram) -> bool {
    matches!(program, NodeProgram::Talos | NodeProgram::Kernel)
}

/// Whether the message says only that a server is down, which defib's own probes show more precisely.
fn repeats_known_outage(
    message: &LogMessage,
    log: &LogSummary,
    relevance: LogRelevance,
    is_local_apiserver_down: bool,
) -> bool {
    let is_from_failing_program = relevance == LogRelevance::RootCause && log.program != NodeProgram::Talos;
    let may_be_cause = is_from_failing_program && (message.level == LogLevel::Fatal || !is_local_apiserver_down);
    message.class == ErrorClass::ControlPlaneConnection && !may_be_cause
}

/// Programs log errors while they or their servers start, and then work. A node that no longer responds has a worse
/// problem than what one of its programs last logged.
fn is_ongoing(message: &LogMessage, log: &LogSummary, is_node_responding: bool) -> bool {
    let lasted = message.first_occurrence_age.saturating_sub(message.last_occurrence_age);
    let is_repeated = message.last_occurrence_age <= lasted.max(MIN_PAUSE_AFTER_ERROR);
    message.level == LogLevel::Fatal
        || is_node_wide_log(log.program)
        || is_node_responding && (is_repeated || is_last_error(message, log))
}

fn needs_troubleshooting_step(
    message: &LogMessage,
    log: &LogSummary,
    relevance: LogRelevance,
    is_on_failing_node: bool,
) -> bool {
    let is_fatal = message.level == LogLevel::Fatal;
    let is_specific_error =
        message.level == LogLevel::Error && message.class.identifies_cause() && !is_node_wide_log(log.program);
    let is_lasting = is_fatal
        || is_repeating(message, log)
        || relevance == LogRelevance::RootCause && (is_specific_error || is_last_error(message, log));
    let is_from_other_program = message.level >= LogLevel::Error
        && (relevance == LogRelevance::Dependency || log.program == NodeProgram::Talos);
    // The advice for an unclassified etcd error includes replacing the member, which only an exit justifies.
    let is_notable = is_fatal && is_on_failing_node || is_from_other_program && log.program != NodeProgram::Etcd;
    // The advice for these classes is to replace a member, so it must not name a peer that only reports them.
    let could_blame_healthy_member = !is_on_failing_node
        && matches!(message.class, ErrorClass::DamagedData | ErrorClass::EtcdMembership | ErrorClass::EtcdDataMissing);
    // If another component has failed, that explains a lost lease or a slow call. A token is a client's problem.
    let is_consequence = matches!(message.class, ErrorClass::LeaseLost | ErrorClass::SlowDatastore)
        && relevance != LogRelevance::RootCause
        || message.class == ErrorClass::RejectedToken;
    is_lasting && !could_blame_healthy_member && !is_consequence && (message.class != ErrorClass::Other || is_notable)
}

/// Advice that erases data or turns off a safeguard needs more than a line: the program must fail in that way.
fn fails_as_described(message: &LogMessage, log: &LogSummary, relevance: LogRelevance, etcd_serves: bool) -> bool {
    let embeds_etcd = matches!(log.program, NodeProgram::K3s | NodeProgram::Rke2);
    let is_datastore_log = embeds_etcd || log.program == NodeProgram::Etcd;
    let has_failed =
        may_explain_exit(message, log) || message.level >= LogLevel::Error && relevance == LogRelevance::RootCause;
    match message.class {
        ErrorClass::DamagedData => has_failed && !(is_datastore_log && etcd_serves),
        // These do not start while the member list has another address for them, although their member serves.
        ErrorClass::EtcdMembership if embeds_etcd && is_repeating(message, log) => true,
        ErrorClass::EtcdMembership | ErrorClass::EtcdDataMissing => {
            !etcd_serves
                && (is_node_wide_log(log.program) || may_explain_exit(message, log) || is_repeating(message, log))
        }
        // For etcd, this advice includes replacing the member.
        ErrorClass::Other | ErrorClass::ProcessCrash => log.program != NodeProgram::Etcd || !etcd_serves,
        ErrorClass::Webhook => has_failed || message.level >= LogLevel::Warning && is_repeating(message, log),
        _ => true,
    }
}

/// Whether the log ends with this error.
fn is_last_error(message: &LogMessage, log: &LogSummary) -> bool {
    message.level >= LogLevel::Error && message.last_occurrence_age.saturating_sub(log.last_line_age) <= EXIT_DURATION
}

fn is_recovered_crash(message: &LogMessage, log: &LogSummary, is_service_stopped: bool) -> bool {
    let period = if is_service_stopped { RECOVERY_PERIOD_BEFORE_STOP } else { RECOVERY_PERIOD };
    message.level == LogLevel::Fatal && message.last_occurrence_age.saturating_sub(log.last_line_age) > period
}

fn is_recent(
    message: &LogMessage,
    log: &LogSummary,
    logged_at: UnixMs,
    relevance: LogRelevance,
    fault: &FaultScope,
) -> bool {
    let is_fatal = message.level == LogLevel::Fatal;
    let has_failed = relevance == LogRelevance::RootCause
        && diagnosis::find_rule(fault.root.rule_name).is_some_and(|rule| rule.severity.is_outage_or_degraded());
    // Without a history, only its repetition connects the error of a program that works to the fault.
    if fault.predates_monitoring && !has_failed && !is_fatal && message.last_occurrence_age > MIN_PAUSE_AFTER_ERROR {
        return false;
    }
    let lead_time = match relevance {
        LogRelevance::RootCause if fault.predates_monitoring && is_last_error(message, log) => return true,
        LogRelevance::RootCause => MAX_LEAD_TIME,
        _ if is_fatal && is_last_error(message, log) => RECOVERY_PERIOD,
        _ => MAX_LEAD_TIME_IN_OTHER_LOGS,
    };
    logged_at >= fault.began_at.earlier_by(lead_time)
}

fn has_newer_lasting_error(message: &LogMessage, log: &LogSummary) -> bool {
    log.messages.iter().any(|other| {
        other.level >= LogLevel::Error
            && other.first_occurrence_age < message.last_occurrence_age
            && is_repeating(other, log)
    })
}

/// A burst of lines during one start does not count.
fn is_repeating(message: &LogMessage, log: &LogSummary) -> bool {
    message.first_occurrence_age.saturating_sub(message.last_occurrence_age) >= MIN_REPEAT_DURATION
        && message.last_occurrence_age.saturating_sub(log.last_line_age) <= MAX_LEAD_TIME
}

/// A fatal line ranks first, unless it is a connection error and another line says what is wrong. Connection errors and
/// single warnings reach [`MIN_SCORE`] mainly in the log of the root cause.
fn score(message: &LogMessage, log: &LogSummary, relevance: LogRelevance) -> i32 {
    let level_score = match (message.level, is_repeating(message, log)) {
        (LogLevel::Fatal, _) => 100,
        (LogLevel::Error, true) => 70,
        (LogLevel::Warning, true) | (LogLevel::Error, false) => 60,
        (LogLevel::Info, true) => 55,
        (LogLevel::Warning, false) => 45,
        (LogLevel::Info, false) => 30,
    };
    let relevance_score = match relevance {
        LogRelevance::RootCause => 15,
        LogRelevance::Dependency => 0,
        LogRelevance::Affected => -15,
    };
    let class_score = match message.class {
        ErrorClass::Connection | ErrorClass::ControlPlaneConnection | ErrorClass::LeaseLost => -35,
        ErrorClass::Other | ErrorClass::RejectedToken => 0,
        _ => 20,
    };
    // Some programs exit after an ordinary error line.
    let exit_score = if message.is_last_line && message.level == LogLevel::Error { 5 } else { 0 };
    level_score + relevance_score + class_score + exit_score
}

fn reports_same_error(first: &str, second: &str) -> bool {
    let [first, second] = [first, second]
        .map(|text| BTreeSet::from_iter(text.split(|c: char| !c.is_alphabetic()).filter(|word| word.len() > 2)));
    first.intersection(&second).count() * 100 >= first.len().min(second.len()) * SAME_ERROR_PERCENT
}
