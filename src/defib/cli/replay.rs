//! `defib replay`: what defib would have done with other playbooks or limits.
//!
//! A *recording* holds the engine's inputs during one incident. A *blocker* is a failed safety check of a playbook.

use std::collections::BTreeSet;
use std::path::PathBuf;

use defib_config::{override_disruption_limit, override_threshold, playbook};
use defib_engine::diagnosis;
use defib_engine::finding::threshold::ThresholdOverrides;
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::playbook::Playbook;
use defib_engine::safety::rate_limit::DisruptiveRepairLimits;
use defib_engine::time::{ClockReading, HumanDuration};
use defib_formats::yaml::did_you_mean;
use defib_journal::recording::{RecordedStepIntent, Recording, RecordingHeader};
use defib_presentation::api::SIMULATION_NOTICE;
use defib_presentation::plural::pluralize;
use defib_presentation::report::wrap_words;
use defib_system::wall_clock;
use serde_json::{Value, json};

use super::{CliExit, OutputFormat, print_error, print_error_chain, print_json, print_line, print_wrapped_text};
use crate::daemon::replay::{self, DecisionDiff, FailedCheck, PassedCheck, RecordDiff, ReplayDecision, ReplayResult};

/// The configuration key of the limit on rebooted machines.
const DISRUPTION_LIMIT_KEY: &str = "disruptive";
/// The width of each of two decisions that are shown side by side.
const DECISION_COLUMN_WIDTH: usize = 48;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # Replay a recording with its original settings\n  \
                  defib replay /var/lib/defib/journal/recordings/prod-I-7-20260217T031500Z.recording\n\n  \
                  # Use your own playbooks\n  \
                  defib replay prod-I-7-*.recording --playbooks mine/\n\n  \
                  # Change a playbook's rate limit and trigger delay\n  \
                  defib replay prod-I-7-*.recording --set restart-kubelet.per-cluster='2 per 6h' --set \
                  restart-kubelet.for=2m\n\n  \
                  # Change the limit on disruptive actions\n  \
                  defib replay prod-I-7-*.recording --set disruptive.per-node='1 per 24h'\n\n  \
                  # Change a finding's threshold\n  \
                  defib replay prod-I-7-*.recording --set etcd-slow-disk.fsync-from=50ms\n\n  \
                  # Switch to act mode and allow a playbook\n  \
                  defib replay prod-I-7-*.recording --mode act --arm restart-kubelet\n\nExit codes:\n  \
                  0  all actions match the recording\n  \
                  1  an action differs\n  \
                  2  usage error or unreadable file")]
pub(super) struct ReplayArgs {
    /// Path to the recording
    file: PathBuf,
    /// Directory of additional playbooks; these override recorded playbooks with the same name
    #[arg(long, value_name = "DIR")]
    playbooks: Option<PathBuf>,
    /// Override a setting, using the same value syntax as the YAML files
    ///
    /// If NAME is a playbook, KEY is `for`, `per-node`, `per-cluster`, `cooldown` or `veto`.
    ///
    /// If NAME is a finding, KEY is `opens-after`, `closes-after` or the name of a threshold.
    ///
    /// If NAME is `disruptive` (the rate limit for taking nodes offline), KEY is `per-node` or `per-fleet`.
    #[arg(long, value_name = "NAME.KEY=VALUE")]
    set: Vec<String>,
    /// Override the recorded mode
    #[arg(long, value_parser = parse_mode, value_name = "MODE")]
    mode: Option<OperatingMode>,
    /// Also allow this playbook
    #[arg(long = "arm", value_name = "PLAYBOOK")]
    extra_allowed_playbooks: Vec<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

fn parse_mode(text: &str) -> Result<OperatingMode, String> {
    let known = [OperatingMode::Observe, OperatingMode::Ask, OperatingMode::Act]
        .into_iter()
        .find(|mode| mode.to_string() == text);
    known.ok_or_else(|| "expected observe, ask or act".to_owned())
}

pub(super) fn main(args: &ReplayArgs) -> CliExit {
    let recording = match Recording::read(&args.file) {
        Ok(recording) => recording,
        Err(error) => {
            print_error_chain(&error);
            return CliExit::UsageError;
        }
    };
    let header = &recording.header;
    let ReplaySettings { recorded, overridden, changes } = match apply_overrides(args, header) {
        Ok(result) => result,
        Err(problems) => {
            problems.iter().for_each(|problem| print_error(problem));
            return CliExit::UsageError;
        }
    };
    let replay_result = replay::replay_recording(&recording, &recorded, &overridden);
    if args.output == OutputFormat::Json {
        print_json(&replay_json(&recording, &changes, &replay_result));
    } else {
        print_replay(&recording, &changes, &replay_result);
    }
    if replay_result.first_action_diff.is_some() { CliExit::Failure } else { CliExit::Success }
}

struct ReplaySettings {
    recorded: FleetSettings,
    overridden: FleetSettings,
    /// One description per override.
    changes: Vec<String>,
}

fn apply_overrides(args: &ReplayArgs, header: &RecordingHeader) -> Result<ReplaySettings, Vec<String>> {
    let texts: Vec<(&str, &str)> =
        header.playbook_sources.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    let load =
        |dir| playbook::load_playbooks_from_recording(&texts, dir).map_err(|problems| vec![problems.to_string()]);
    let recorded = load(None)?;
    let mut playbooks = load(args.playbooks.as_deref())?;
    let mut changes = describe_playbook_changes(header, &playbooks);
    let mut problems = Vec::new();
    let mut thresholds = header.settings.cluster.threshold_overrides.clone();
    let mut disruption_limits = header.settings.disruption_limits;
    let allowed: BTreeSet<String> =
        header.settings.cluster.allowed_playbooks.iter().chain(&args.extra_allowed_playbooks).cloned().collect();
    let existing_problems = lint_playbooks(&playbooks, &allowed, &thresholds);
    for assignment in &args.set {
        match apply_set_flag(assignment, &mut playbooks, &mut thresholds, &mut disruption_limits) {
            Ok(change) => changes.push(change),
            Err(problem) => problems.push(problem),
        }
    }
    // Mistakes that the recording already had are not reported: those settings were in force.
    for problem in lint_playbooks(&playbooks, &allowed, &thresholds) {
        if !existing_problems.contains(&problem) {
            problems.push(problem);
        }
    }
    let names: Vec<&str> = playbooks.iter().map(|playbook| playbook.name.as_str()).collect();
    for name in &args.extra_allowed_playbooks {
        if !names.contains(&name.as_str()) {
            problems.push(unknown_name_message(name, &names));
        }
    }
    for rule in diagnosis::ALL_RULES.iter() {
        for violation in thresholds.threshold_order_violations(rule.thresholds) {
            problems.push(format!("defib: --set {}: {violation}", rule.name));
        }
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    let mut settings = replay::settings_from_recording(header, playbooks.clone());
    settings.disruption_limits = disruption_limits;
    for cluster in settings.clusters.values_mut() {
        cluster.threshold_overrides = thresholds.clone();
    }
    if let Some(mode) = args.mode
        && mode != header.mode
    {
        changes.push(format!("{mode} mode instead of {} mode", header.mode));
        settings.mode = mode;
    }
    changes.extend(override_allowed_playbooks(args, &playbooks, &mut settings));
    if let Some(text) = args.playbooks.as_deref().and_then(playbook::skipped_playbook_files_warning) {
        print_error(&format!("defib: {text}"));
    }
    Ok(ReplaySettings { recorded: replay::settings_from_recording(header, recorded), overridden: settings, changes })
}

/// Describes each playbook that is new, or differs from the recorded one.
fn describe_playbook_changes(header: &RecordingHeader, playbooks: &[Playbook]) -> Vec<String> {
    let mut changes = Vec::new();
    for playbook in playbooks {
        match header.playbook_sources.iter().find(|(name, _)| *name == playbook.name) {
            None => changes.push(format!("playbook {} was added", playbook.name)),
            Some((_, text)) if *text != playbook.source_yaml => {
                changes.push(format!("playbook {} was modified", playbook.name));
            }
            Some(_) => {}
        }
    }
    changes
}

/// Allows the playbooks of `--arm`, disallows those that `--playbooks` supersedes, and describes each change.
fn override_allowed_playbooks(args: &ReplayArgs, playbooks: &[Playbook], settings: &mut FleetSettings) -> Vec<String> {
    let mut changes = Vec::new();
    for cluster in settings.clusters.values_mut() {
        for name in &args.extra_allowed_playbooks {
            if cluster.allowed_playbooks.insert(name.clone()) {
                changes.push(format!("{name} is allowed"));
            }
        }
        // As in the daemon, a custom playbook supersedes a built-in one for the same finding.
        let is_superseded =
            |candidate: &&Playbook| playbook::find_overriding_custom_playbook(playbooks, candidate).is_some();
        for name in playbooks.iter().filter(is_superseded).map(|candidate| &candidate.name) {
            if args.playbooks.is_some() && cluster.allowed_playbooks.remove(name) {
                changes.push(format!("{name} is superseded by a custom playbook"));
            }
        }
    }
    changes
}

/// Lints the overridden playbooks. Allowed playbooks are checked against the cluster's thresholds, as when a
/// configuration is read.
fn lint_playbooks(playbooks: &[Playbook], allowed: &BTreeSet<String>, thresholds: &ThresholdOverrides) -> Vec<String> {
    let defaults = ThresholdOverrides::default();
    let lint = |playbook: &Playbook| {
        let name = playbook.name.clone();
        let thresholds = if allowed.contains(&name) { thresholds } else { &defaults };
        playbook::lint_playbook(playbook, thresholds)
            .into_iter()
            .map(move |problem| format!("defib: --set {name}: {problem}"))
    };
    playbooks.iter().flat_map(lint).collect()
}

/// Applies one `--set NAME.KEY=VALUE` and describes the change.
fn apply_set_flag(
    assignment: &str,
    playbooks: &mut [Playbook],
    thresholds: &mut ThresholdOverrides,
    disruption_limits: &mut DisruptiveRepairLimits,
) -> Result<String, String> {
    let parts = assignment.split_once('=').and_then(|(path, value)| Some((path.rsplit_once('.')?, value)));
    let Some(((name, key), value)) = parts else {
        return Err(format!(
            "defib: invalid --set {assignment:?}; expected NAME.KEY=VALUE, such as restart-kubelet.for=2m"
        ));
    };
    if name == DISRUPTION_LIMIT_KEY {
        override_disruption_limit(disruption_limits, key, value)
            .map_err(|problems| format!("defib: --set {problems}"))?;
        return Ok(format!("{name}.{key} is {value}"));
    }
    if let Some(rule) = diagnosis::find_rule(name) {
        override_threshold(thresholds, rule, key, value).map_err(|problem| format!("defib: --set {problem}"))?;
        return Ok(format!("{name}.{key} is {value}"));
    }
    let names: Vec<String> = playbooks.iter().map(|playbook| playbook.name.clone()).collect();
    let Some(playbook) = playbooks.iter_mut().find(|playbook| playbook.name == name) else {
        return Err(unknown_name_message(name, &names.iter().map(String::as_str).collect::<Vec<_>>()));
    };
    playbook::override_playbook_setting(playbook, key, value).map_err(|problems| format!("defib: --set {problems}"))?;
    Ok(format!("{name}.{key} is {value}"))
}

fn unknown_name_message(name: &str, names: &[&str]) -> String {
    let list_names = || format!("use a finding, {DISRUPTION_LIMIT_KEY} or one of the playbooks {}", names.join(", "));
    let hint = did_you_mean(name, names.iter().copied()).unwrap_or_else(list_names);
    format!("defib: {name} is neither a playbook in the recording nor a finding; {hint}")
}

fn print_replay(recording: &Recording, changes: &[String], replay_result: &ReplayResult) {
    let header = &recording.header;
    let time = |at: ClockReading| wall_clock::format_utc_time_of_day(at.wall.0);
    let nodes = pluralize(header.settings.cluster.nodes.len(), "node");
    if header.simulated {
        print_line(SIMULATION_NOTICE);
    }
    print_wrapped_text(&format!(
        "{} in {} ({nodes}, {} mode), recorded by defib {}",
        header.incident, header.cluster, header.mode, header.defib_version
    ));
    let before = header.incident_opened_at.monotonic.duration_since(header.first_iteration_at.monotonic);
    print_wrapped_text(&format!(
        "starts at {}, {} before the incident{}",
        wall_clock::format_utc_date_time(header.first_iteration_at.wall.0),
        HumanDuration(before),
        if header.begins_at_process_start { " (at daemon startup)" } else { "" }
    ));
    match changes {
        [] => print_wrapped_text("no settings changed"),
        changes => changes.iter().for_each(|change| print_wrapped_text(&format!("changed: {change}"))),
    }
    if let Some(check) = replay_result.skipped_safety_check {
        print_wrapped_text(&format!(
            "this recording is from an older version of defib that collected less data, so the safety check {check} \
             is skipped and the latest probe results before an action count as fresh"
        ));
    }
    for (at, action) in &replay_result.actions_matching_recording {
        print_wrapped_text(&format!("  {} {} (same as recorded)", time(*at), describe_action(action)));
    }
    let length = replay_result.last_iteration_at.monotonic.duration_since(header.first_iteration_at.monotonic);
    if let Some(DecisionDiff { diverged_at: at, recorded, replayed }) = &replay_result.first_action_diff {
        print_wrapped_text(&format!("  {} first difference", time(*at)));
        let sides = [describe_decision("recorded", recorded), describe_decision("replayed", replayed)];
        if terminal_columns() >= 2 * DECISION_COLUMN_WIDTH + 4 {
            render_side_by_side(&sides).iter().for_each(|line| print_line(line));
        } else {
            render_stacked(&sides).iter().for_each(|line| print_wrapped_text(line));
        }
        print_wrapped_text(&format!(
            "replayed {}; stopped here because the recorded probe results no longer apply",
            HumanDuration(length)
        ));
        if changes.is_empty() {
            print_wrapped_text(explain_unexpected_difference(header));
        }
        return;
    }
    let summary = match replay_result.actions_matching_recording.len() {
        0 => "no actions in the recording or the replay".to_owned(),
        1 => "the only action matches the recording".to_owned(),
        count => format!("all {count} actions match the recording"),
    };
    print_wrapped_text(&format!("replayed {}; {summary}", HumanDuration(length)));
    match &replay_result.first_record_diff {
        Some(row) => print_wrapped_text(&format!("findings or blockers differ from {} onward", time(row.diverged_at))),
        None => print_wrapped_text(&format!(
            "the journal matches entry by entry ({} compared){}",
            replay_result.matching_record_count,
            if replay_result.first_text_diff.is_some() { ", except for the text of some entries" } else { "" }
        )),
    }
    match &recording.end_reason {
        Some(reason) => print_wrapped_text(&format!("end of recording: {reason}")),
        None => print_wrapped_text("the recording is incomplete; defib was terminated or its disk was full"),
    }
}

/// Why an action can differ although no setting was changed.
fn explain_unexpected_difference(header: &RecordingHeader) -> &'static str {
    if header.begins_at_process_start && !header.network_check_addresses.is_empty() {
        "no settings were changed, so this version of defib decides differently than the version that made the \
         recording"
    } else {
        "no settings were changed. Either this version of defib decides differently, or the decision depended on \
         data that is not in the recording (earlier probes or other clusters)"
    }
}

fn describe_action(action: &RecordedStepIntent) -> String {
    format!("{} {}: {}", action.playbook, action.node, action.action)
}

struct DecisionText {
    /// `recorded` or `replayed`.
    label: &'static str,
    summary: String,
    /// One line per safety check.
    checks: Vec<String>,
}

fn describe_decision(label: &'static str, decision: &ReplayDecision) -> DecisionText {
    let (summary, checks) = match decision {
        ReplayDecision::Acted(action, passed) => {
            let describe = |check: &PassedCheck| format!("{}: {}", check.name, check.measured_values);
            (describe_action(action), passed.iter().map(describe).collect())
        }
        ReplayDecision::Blocked(blockers) if blockers.is_empty() => {
            ("no playbook was triggered".to_owned(), Vec::new())
        }
        ReplayDecision::Blocked(blockers) => {
            let describe =
                |check: &FailedCheck| format!("{}: {}; {}", check.name, check.reason, check.unblock_condition);
            ("blocked".to_owned(), blockers.iter().map(describe).collect())
        }
        ReplayDecision::NoSuchPlaybook(playbook) => (format!("playbook {playbook} not found"), Vec::new()),
    };
    DecisionText { label, summary, checks }
}

fn render_stacked(sides: &[DecisionText; 2]) -> Vec<String> {
    let mut lines = Vec::new();
    for DecisionText { label, summary, checks } in sides {
        lines.push(format!("    {label:<9} {summary}"));
        lines.extend(checks.iter().map(|check| format!("                {check}")));
    }
    lines
}

fn render_side_by_side(sides: &[DecisionText; 2]) -> Vec<String> {
    let [left, right] = sides.each_ref().map(|DecisionText { label, summary, checks }| {
        let first = wrap_words(&format!("{label:<9} {summary}"), 10, DECISION_COLUMN_WIDTH);
        let rest = checks.iter().flat_map(|check| wrap_words(&format!("  {check}"), 4, DECISION_COLUMN_WIDTH));
        first.into_iter().chain(rest).collect::<Vec<_>>()
    });
    let cell = |lines: &[String], index: usize| lines.get(index).cloned().unwrap_or_default();
    let row = |index| {
        format!("  {:<DECISION_COLUMN_WIDTH$}  {}", cell(&left, index), cell(&right, index)).trim_end().to_owned()
    };
    (0..left.len().max(right.len())).map(row).collect()
}

/// The width of the terminal; 0 without a terminal.
fn terminal_columns() -> usize {
    rustix::termios::tcgetwinsize(std::io::stdout()).map_or(0, |size| usize::from(size.ws_col))
}

/// The keys are released: `act` is an action, `held` lists the blockers, and `lifts` says what clears one. `then` is
/// the recording, `now` is the replay, and `model` means simulated.
fn replay_json(recording: &Recording, changes: &[String], replay_result: &ReplayResult) -> Value {
    let header = &recording.header;
    let action_json = |action: &RecordedStepIntent| {
        json!({
            "run": action.run_id, "step": action.step_id, "playbook": action.playbook, "node": action.node,
            "action": action.action,
        })
    };
    let matching_actions: Vec<Value> = replay_result
        .actions_matching_recording
        .iter()
        .map(|(at, action)| json!({"at_ms": at.wall.0, "act": action_json(action)}))
        .collect();
    let decision = |decision: &ReplayDecision| match decision {
        ReplayDecision::Acted(action, passed) => {
            let passed = passed.iter().map(|check| json!({"check": check.name, "text": check.measured_values}));
            json!({"act": action_json(action), "passed": passed.collect::<Vec<_>>()})
        }
        ReplayDecision::Blocked(blockers) => {
            let blockers = blockers
                .iter()
                .map(|check| json!({"check": check.name, "text": check.reason, "lifts": check.unblock_condition}));
            json!({"held": blockers.collect::<Vec<_>>()})
        }
        ReplayDecision::NoSuchPlaybook(playbook) => json!({"held": [], "no_playbook": playbook}),
    };
    let row_diff_json =
        |row: &RecordDiff| json!({"at_ms": row.diverged_at.wall.0, "then": row.recorded, "now": row.replayed});
    json!({
        "version": defib_presentation::api::API_VERSION, "model": header.simulated,
        "cluster": header.cluster, "incident": header.incident, "program": header.defib_version,
        "mode": header.mode.to_string(), "from_start": header.begins_at_process_start,
        "begins_at_ms": header.first_iteration_at.wall.0, "opened_at_ms": header.incident_opened_at.wall.0,
        "until_ms": replay_result.last_iteration_at.wall.0,
        "ended": recording.end_reason, "turns": replay_result.engine_iteration_count, "changes": changes,
        "guard_left_out": replay_result.skipped_safety_check,
        "same": matching_actions,
        "differs": replay_result.first_action_diff.as_ref().map(|difference| json!({
            "at_ms": difference.diverged_at.wall.0,
            "then": decision(&difference.recorded), "now": decision(&difference.replayed),
        })),
        "rows_same": replay_result.matching_record_count,
        "row_differs": replay_result.first_record_diff.as_ref().map(row_diff_json),
        "text_differs": replay_result.first_text_diff.as_ref().map(row_diff_json),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_decisions_stacked_and_side_by_side() {
        let blocker = FailedCheck {
            name: "when".to_owned(),
            reason: "apiserver-down has been open for 1s, 20s is needed".to_owned(),
            unblock_condition: "in 19s".to_owned(),
        };
        let action = RecordedStepIntent {
            step_id: "prod/R-1/1".to_owned(),
            run_id: "R-1".to_owned(),
            playbook: "restart-kubelet".to_owned(),
            node: "cp1".to_owned(),
            action: "restart-service kubelet".to_owned(),
        };
        let passed = PassedCheck { name: "authority".to_owned(), measured_values: "run is approved".to_owned() };
        let sides = [
            describe_decision("then", &ReplayDecision::Blocked(vec![blocker])),
            describe_decision("now", &ReplayDecision::Acted(action, vec![passed])),
        ];
        assert_eq!(
            render_stacked(&sides),
            [
                "    then      blocked",
                "                when: apiserver-down has been open for 1s, 20s is needed; in 19s",
                "    now       restart-kubelet cp1: restart-service kubelet",
                "                authority: run is approved",
            ]
        );
        let columns = render_side_by_side(&sides);
        assert_eq!(
            columns,
            [
                "  then      blocked                                 now       restart-kubelet cp1: restart-service",
                "    when: apiserver-down has been open for 1s, 20s            kubelet",
                "      is needed; in 19s                               authority: run is approved",
            ]
        );
        assert!(columns.iter().all(|line| line.chars().count() <= 100), "{columns:#?}");
    }
}
