//! Opt-in safety check: the API server and etcd were not OOM-killed twice, either recently or since this playbook last
//! ran. Otherwise they will be killed again: the machine needs more memory, not a restart. Kills from before a memory
//! increase do not count.
//!
//! Source: incident B (see `docs/incidents`). An API server grew beyond 1.5 GiB within a minute on a 3 GiB machine that
//! also ran etcd and the kubelet. With 5 GiB it kept running. Only a known kill counts: an unreadable log proves
//! nothing.
//!
//! The value names in `reason!` are stable JSON keys: `revived` is the time since the playbook last ran.

use std::time::Duration;

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::diagnosis::oom_analysis::{self, ETCD_PROCESS_NAME, MIB};
use crate::observation::{APISERVER_POD_NAME, MachineMetrics, OomKill, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "memory-suffices",
    description: "the API server and etcd were not OOM-killed twice within 10 minutes, or twice since a run of this \
                  playbook on the node in the last hour. OOM kills from before a memory increase do not count",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::KernelLog;
/// Kills count for this long after a run. After that the playbook's limits allow the next one.
const AFTER_RUN_WINDOW: Duration = Duration::from_secs(3_600);
/// The first kill may have hit the process from before the run. A second kill shows that the problem persists.
const KILL_THRESHOLD: usize = 2;
/// Without a run, kills count for this long: twice the longest back-off of a kubelet.
const RECENT_WINDOW: Duration = Duration::from_secs(600);

/// The kernel log probe must have a recent result, even if that result is a failure.
fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_target(&[PROBE])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let node = ctx.target_node;
    let playbook = &ctx.playbook.name;
    let last_run_ago =
        ctx.run_history.last_run_age(view.cluster, node, playbook, ctx.now).filter(|ago| *ago < AFTER_RUN_WINDOW);
    let kills = oom_analysis::oom_kills_since_memory_increase(view, node);
    let apiserver_or_etcd_kills = |within: Duration| -> Vec<(&OomKill, Duration)> {
        let Some(kills) = &kills else { return Vec::new() };
        kills
            .iter()
            .filter(|(kill, ago)| oom_analysis::is_apiserver_or_etcd_kill(kill) && *ago < within)
            .copied()
            .collect()
    };
    let since_run = last_run_ago.map(apiserver_or_etcd_kills).unwrap_or_default();
    let recent = apiserver_or_etcd_kills(RECENT_WINDOW);
    if let Some(run_ago) = last_run_ago
        && since_run.len() >= KILL_THRESHOLD
    {
        let reason = reason!(
            "{process} was OOM-killed {times} times since {playbook} ran {revived} ago{size}. {advice}",
            process = killed_processes(&since_run),
            times = since_run.len(),
            playbook,
            revived = run_ago,
            size = rss_suffix(&since_run),
            advice = memory_advice(ctx, &since_run)
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::AtTime(view.now + (AFTER_RUN_WINDOW - run_ago)));
    }
    if let Some((_, ago)) = recent.iter().rev().nth(KILL_THRESHOLD - 1) {
        let reason = reason!(
            "{process} was OOM-killed {times} times within {within}{size}. {advice}",
            process = killed_processes(&recent),
            times = recent.len(),
            within = RECENT_WINDOW,
            size = rss_suffix(&recent),
            advice = memory_advice(ctx, &recent)
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::AtTime(view.now + (RECENT_WINDOW - *ago)));
    }
    Ok(match (last_run_ago, &kills) {
        (None, _) => {
            reason!("{playbook} has not run on {node} in the last {within}", playbook, node, within = AFTER_RUN_WINDOW)
        }
        (Some(_), None) => reason!(
            "it is unclear whether {process} was OOM-killed ({why})",
            process = APISERVER_POD_NAME,
            why = view.missing_data_reason(node, PROBE)
        ),
        (Some(_), Some(_)) => reason!(
            "{process} has not been OOM-killed repeatedly since the last run (kill count {times})",
            process = killed_processes(&since_run),
            times = since_run.len()
        ),
    })
}

/// Names the killed processes.
fn killed_processes(kills: &[(&OomKill, Duration)]) -> String {
    let was_killed = |process: &str| kills.iter().any(|(kill, _)| kill.process_name == process);
    match (was_killed(APISERVER_POD_NAME), was_killed(ETCD_PROCESS_NAME)) {
        (true, true) => format!("{APISERVER_POD_NAME} or {ETCD_PROCESS_NAME}"),
        (false, true) => ETCD_PROCESS_NAME.to_owned(),
        (_, false) => APISERVER_POD_NAME.to_owned(),
    }
}

/// Formats the RSS of the last killed process as a sentence suffix.
fn rss_suffix(kills: &[(&OomKill, Duration)]) -> String {
    match kills.last() {
        Some((kill, _)) if kill.rss_bytes > 0 => format!(", most recently at {} MiB", kill.rss_bytes / MIB),
        _ => String::new(),
    }
}

fn memory_advice(ctx: &SafetyCheckContext<'_>, kills: &[(&OomKill, Duration)]) -> String {
    let node = ctx.target_node;
    match (kills.last(), ctx.view.node_probe_data::<MachineMetrics>(node)) {
        (Some((last, _)), Ok(machine)) => oom_analysis::format_memory_advice(node, last, machine.memory_total_bytes),
        _ => format!("Give {node} more memory"),
    }
}
