//! `defib replay`: what defib would have done with other playbooks or limits.

use std::collections::BTreeSet;
use std::path::PathBuf;

use defib_engine::diagnosis;
use defib_engine::fleet::FleetSettings;
use defib_engine::limit::DisruptionLimits;
use defib_engine::playbook::Playbook;
use defib_engine::settings::OperatingMode;
use defib_engine::threshold::ThresholdOverrides;
use defib_engine::time::{ClockReading, HumanDuration};
use serde_json::{Value, json};

use super::{Exit, Output, complain, error_line, out, out_json, sentence};
use crate::api::SIMULATION_NOTICE;
use crate::config::{override_disruptive_limit, set_threshold};
use crate::daemon::replay::{self, Decision, Difference, Played};
use crate::journal::recording::{RecordedIntent, Recording, RecordingHeader};
use crate::playbook;
use crate::report::wrap;
use crate::wall_clock;
use crate::yaml::did_you_mean;

/// The limit on rebooted machines, as the configuration names it.
const DISRUPTIVE: &str = "disruptive";
/// The width of each of two decisions that are shown side by side.
const COLUMN: usize = 48;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib replay /var/lib/defib/journal/recordings/prod-I-7-20260217T031500Z.recording\n  \
    defib replay prod-I-7-*.recording --playbooks mine/\n  \
    defib replay prod-I-7-*.recording --set restart-kubelet.per-cluster='2 per 6h' --set restart-kubelet.for=2m\n  \
    defib replay prod-I-7-*.recording --set disruptive.per-node='1 per 24h'\n  \
    defib replay prod-I-7-*.recording --set etcd-slow-disk.fsync-from=50ms\n  \
    defib replay prod-I-7-*.recording --mode act --arm restart-kubelet\n\n\
    Exit codes: 0 no action differs, 1 one does, 2 misuse, or a file that cannot be read")]
pub(super) struct Typed {
    /// The recording
    file: PathBuf,
    /// A folder of playbooks that add to the recorded ones, or replace those of the same name
    #[arg(long, value_name = "DIR")]
    playbooks: Option<PathBuf>,
    /// Change one figure: of a playbook (for, per-node, per-cluster, cooldown, veto), of a finding (its thresholds,
    /// opens-after, closes-after) or of disruptive, the limit on machines taken down (per-node, per-fleet), written as
    /// in their files; a playbook that could not be read so is refused here, too
    #[arg(long, value_name = "NAME.KEY=VALUE")]
    set: Vec<String>,
    /// The mode, in place of the recorded one
    #[arg(long, value_parser = mode, value_name = "MODE")]
    mode: Option<OperatingMode>,
    /// Arm this playbook, too
    #[arg(long, value_name = "PLAYBOOK")]
    arm: Vec<String>,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

fn mode(text: &str) -> Result<OperatingMode, String> {
    let known = [OperatingMode::Observe, OperatingMode::Ask, OperatingMode::Act]
        .into_iter()
        .find(|mode| mode.to_string() == text);
    known.ok_or_else(|| "there are observe, ask and act".to_owned())
}

pub(super) fn main(typed: &Typed) -> Exit {
    let recording = match Recording::read(&typed.file) {
        Ok(recording) => recording,
        Err(error) => {
            complain(&error);
            return Exit::Misuse;
        }
    };
    let header = &recording.header;
    let (recorded, settings, changes) = match changed(typed, header) {
        Ok(changed) => changed,
        Err(problems) => {
            problems.iter().for_each(|problem| error_line(problem));
            return Exit::Misuse;
        }
    };
    let played = replay::play(&recording, &recorded, &settings);
    if typed.output == Output::Json {
        out_json(&document(&recording, &changes, &played));
    } else {
        tell(&recording, &changes, &played);
    }
    if played.differs.is_some() { Exit::Unhealthy } else { Exit::Well }
}

/// The recorded settings, the changed settings, and the changes in words.
fn changed(
    typed: &Typed,
    header: &RecordingHeader,
) -> Result<(FleetSettings, FleetSettings, Vec<String>), Vec<String>> {
    let texts: Vec<(&str, &str)> = header.playbooks.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    let load = |folder| playbook::load_recorded(&texts, folder).map_err(|problems| vec![problems.to_string()]);
    let (recorded, mut playbooks) = (load(None)?, load(typed.playbooks.as_deref())?);
    let (mut changes, mut problems) = (Vec::new(), Vec::new());
    for playbook in &playbooks {
        match header.playbooks.iter().find(|(name, _)| *name == playbook.name) {
            None => changes.push(format!("playbook {} is new", playbook.name)),
            Some((_, text)) if *text != playbook.source => {
                changes.push(format!("playbook {} is another", playbook.name))
            }
            Some(_) => {}
        }
    }
    let mut thresholds = header.settings.cluster.thresholds.clone();
    let mut disruptive = header.settings.disruptive;
    let armed: BTreeSet<String> = header.settings.cluster.allowed_playbooks.iter().chain(&typed.arm).cloned().collect();
    let before = unfit(&playbooks, &armed, &thresholds);
    for wish in &typed.set {
        match set(wish, &mut playbooks, &mut thresholds, &mut disruptive) {
            Ok(change) => changes.push(change),
            Err(problem) => problems.push(problem),
        }
    }
    // Mistakes that the recording already had are not reported: those settings were in force.
    problems.extend(unfit(&playbooks, &armed, &thresholds).into_iter().filter(|one| !before.contains(one)));
    let names: Vec<&str> = playbooks.iter().map(|playbook| playbook.name.as_str()).collect();
    problems.extend(typed.arm.iter().filter(|name| !names.contains(&name.as_str())).map(|name| unknown(name, &names)));
    let misfits = diagnosis::ALL_RULES
        .iter()
        .flat_map(|rule| thresholds.order_violations(rule.thresholds).into_iter().map(|one| (rule.name, one)));
    problems.extend(misfits.map(|(finding, misfit)| format!("defib: --set {finding}: {misfit}")));
    if !problems.is_empty() {
        return Err(problems);
    }
    let mut settings = replay::settings(header, playbooks.clone());
    settings.disruption_limits = disruptive;
    for cluster in settings.clusters.values_mut() {
        cluster.thresholds = thresholds.clone();
    }
    if let Some(mode) = typed.mode.filter(|mode| *mode != header.mode) {
        changes.push(format!("mode {mode} in place of {}", header.mode));
        settings.mode = mode;
    }
    for cluster in settings.clusters.values_mut() {
        for name in &typed.arm {
            if cluster.allowed_playbooks.insert(name.clone()) {
                changes.push(format!("{name} is allowed"));
            }
        }
        // As in the daemon, a shipped playbook steps back for a new rival.
        let steps_back = |one: &&Playbook| playbook::superseded_by(&playbooks, one).is_some();
        for name in playbooks.iter().filter(steps_back).map(|one| &one.name) {
            if typed.playbooks.is_some() && cluster.allowed_playbooks.remove(name) {
                changes.push(format!("{name} steps back"));
            }
        }
    }
    if let Some(text) = typed.playbooks.as_deref().and_then(playbook::skipped_files_warning) {
        error_line(&format!("defib: {text}"));
    }
    Ok((replay::settings(header, recorded), settings, changes))
}

/// The lint's complaints about the playbooks with their changes. Armed playbooks are checked against the cluster's
/// thresholds, as when a configuration is read.
fn unfit(playbooks: &[Playbook], armed: &BTreeSet<String>, thresholds: &ThresholdOverrides) -> Vec<String> {
    let usual = ThresholdOverrides::default();
    let of = |playbook: &Playbook| {
        let name = playbook.name.clone();
        let thresholds = if armed.contains(&name) { thresholds } else { &usual };
        playbook::lint_playbook(playbook, thresholds).into_iter().map(move |why| format!("defib: --set {name}: {why}"))
    };
    playbooks.iter().flat_map(of).collect()
}

/// Changes one figure, and returns the change in words.
fn set(
    wish: &str,
    playbooks: &mut [Playbook],
    thresholds: &mut ThresholdOverrides,
    disruptive: &mut DisruptionLimits,
) -> Result<String, String> {
    let parts = wish.split_once('=').and_then(|(path, value)| Some((path.rsplit_once('.')?, value)));
    let Some(((name, key), value)) = parts else {
        return Err(format!("defib: --set {wish:?} is not NAME.KEY=VALUE, such as restart-kubelet.for=2m"));
    };
    if name == DISRUPTIVE {
        override_disruptive_limit(disruptive, key, value).map_err(|problems| format!("defib: --set {problems}"))?;
        return Ok(format!("{name}: {key} is {value}"));
    }
    if let Some(rule) = diagnosis::find_rule(name) {
        set_threshold(thresholds, rule, key, value).map_err(|problem| format!("defib: --set {problem}"))?;
        return Ok(format!("{name}: {key} is {value}"));
    }
    let names: Vec<String> = playbooks.iter().map(|playbook| playbook.name.clone()).collect();
    let Some(playbook) = playbooks.iter_mut().find(|playbook| playbook.name == name) else {
        return Err(unknown(name, &names.iter().map(String::as_str).collect::<Vec<_>>()));
    };
    playbook::override_setting(playbook, key, value).map_err(|problems| format!("defib: --set {problems}"))?;
    Ok(format!("{name}: {key} is {value}"))
}

fn unknown(name: &str, names: &[&str]) -> String {
    let all = || format!("there are {DISRUPTIVE} and the playbooks {}", names.join(", "));
    let hint = did_you_mean(name, names.iter().copied()).unwrap_or_else(all);
    format!("defib: no playbook {name} in the recording, and no finding; {hint}")
}

fn tell(recording: &Recording, changes: &[String], played: &Played) {
    let header = &recording.header;
    let time = |now: ClockReading| wall_clock::format_time(now.wall.0);
    let nodes = header.settings.cluster.nodes.len();
    if header.model {
        out(SIMULATION_NOTICE);
    }
    sentence(&format!(
        "{} of {}: {nodes} nodes, mode {}, recorded by defib {}",
        header.incident, header.cluster, header.mode, header.version
    ));
    let before = header.opened_at.mono.since(header.begins_at.mono);
    sentence(&format!(
        "begins {}, {} before the incident{}",
        wall_clock::format_date_time(header.begins_at.wall.0),
        HumanDuration(before),
        if header.from_start { ", with the program" } else { "" }
    ));
    match changes {
        [] => sentence("nothing is changed"),
        changes => changes.iter().for_each(|change| sentence(&format!("changed: {change}"))),
    }
    if let Some(guard) = played.left_out {
        sentence(&format!(
            "an older defib recorded this, and asked less: the guard {guard} is left out, and before an action the newest answers count as fresh"
        ));
    }
    for (at, act) in &played.same {
        sentence(&format!("  {} {}: then and now", time(*at), does(act)));
    }
    let length = played.until.mono.since(header.begins_at.mono);
    if let Some(Difference { at, then, now }) = &played.differs {
        sentence(&format!("  {} differs", time(*at)));
        let sides = [("then", side(then)), ("now", side(now))];
        if terminal_columns() >= 2 * COLUMN + 4 {
            beside(&sides).iter().for_each(|line| out(line));
        } else {
            beneath(&sides).iter().for_each(|line| sentence(line));
        }
        sentence(&format!("played {} of it; from here on the recorded answers no longer fit", HumanDuration(length)));
        if changes.is_empty() {
            sentence(unchanged_difference(header));
        }
        return;
    }
    let acts = match played.same.len() {
        0 => "nothing was done, then or now".to_owned(),
        1 => "the one action is the same".to_owned(),
        many => format!("all {many} actions are the same"),
    };
    sentence(&format!("played {}: {acts}", HumanDuration(length)));
    match &played.row_differs {
        Some(row) => sentence(&format!("from {} on, findings or blocks differ", time(row.at))),
        None => sentence(&format!("the account is the same, row by row ({} rows)", played.rows)),
    }
    match &recording.end_reason {
        Some(why) => sentence(&format!("the recording ends here: {why}")),
        None => sentence("the recording ends early: its defib died, or its disk was full"),
    }
}

/// Why an action can differ although no setting was changed.
fn unchanged_difference(header: &RecordingHeader) -> &'static str {
    if header.from_start && !header.network_checks.is_empty() {
        "no setting was changed: this version of defib decides differently from the one that recorded this"
    } else {
        "no setting was changed: either this version of defib decides differently, or the decision depended on \
         something that is not recorded (earlier probes, or other clusters)"
    }
}

fn does(act: &RecordedIntent) -> String {
    format!("{} {}: {}", act.playbook, act.node, act.action)
}

/// The decision, and each check.
fn side(decision: &Decision) -> (String, Vec<String>) {
    match decision {
        Decision::Act(act, passed) => {
            (does(act), passed.iter().map(|(check, text)| format!("{check}: {text}")).collect())
        }
        Decision::Held(holds) if holds.is_empty() => ("nothing called for anything".to_owned(), Vec::new()),
        Decision::Held(holds) => {
            let hold = |(check, text, lifts): &(String, String, String)| format!("{check}: {text}; {lifts}");
            ("held".to_owned(), holds.iter().map(hold).collect())
        }
        Decision::Absent(playbook) => (format!("there is no playbook {playbook}"), Vec::new()),
    }
}

type Sides = [(&'static str, (String, Vec<String>)); 2];

fn beneath(sides: &Sides) -> Vec<String> {
    let mut lines = Vec::new();
    for (word, (what, checks)) in sides {
        lines.push(format!("    {word:<5} {what}"));
        lines.extend(checks.iter().map(|check| format!("            {check}")));
    }
    lines
}

fn beside(sides: &Sides) -> Vec<String> {
    let [left, right] = sides.each_ref().map(|(word, (what, checks))| {
        let first = wrap(&format!("{word:<5} {what}"), 6, COLUMN);
        let rest = checks.iter().flat_map(|check| wrap(&format!("  {check}"), 4, COLUMN));
        first.into_iter().chain(rest).collect::<Vec<_>>()
    });
    let of = |lines: &[String], number: usize| lines.get(number).cloned().unwrap_or_default();
    let row = |number| format!("  {:<COLUMN$}  {}", of(&left, number), of(&right, number)).trim_end().to_owned();
    (0..left.len().max(right.len())).map(row).collect()
}

/// The width of the terminal; 0 without a terminal.
fn terminal_columns() -> usize {
    rustix::termios::tcgetwinsize(std::io::stdout()).map_or(0, |size| usize::from(size.ws_col))
}

fn document(recording: &Recording, changes: &[String], played: &Played) -> Value {
    let header = &recording.header;
    let act = |act: &RecordedIntent| json!({"run": act.run, "step": act.step, "playbook": act.playbook, "node": act.node, "action": act.action});
    let decision = |decision: &Decision| match decision {
        Decision::Act(one, passed) => {
            let passed = passed.iter().map(|(check, text)| json!({"check": check, "text": text}));
            json!({"act": act(one), "passed": passed.collect::<Vec<_>>()})
        }
        Decision::Held(holds) => {
            let one =
                |(check, text, lifts): &(String, String, String)| json!({"check": check, "text": text, "lifts": lifts});
            json!({"held": holds.iter().map(one).collect::<Vec<_>>()})
        }
        Decision::Absent(playbook) => json!({"held": [], "no_playbook": playbook}),
    };
    json!({
        "version": crate::api::API_VERSION, "model": header.model,
        "cluster": header.cluster, "incident": header.incident, "program": header.version,
        "mode": header.mode.to_string(), "from_start": header.from_start,
        "begins_at_ms": header.begins_at.wall.0, "opened_at_ms": header.opened_at.wall.0, "until_ms": played.until.wall.0,
        "ended": recording.end_reason, "turns": played.turns, "changes": changes,
        "guard_left_out": played.left_out,
        "same": played.same.iter().map(|(at, one)| json!({"at_ms": at.wall.0, "act": act(one)})).collect::<Vec<_>>(),
        "differs": played.differs.as_ref().map(|one| json!({
            "at_ms": one.at.wall.0, "then": decision(&one.then), "now": decision(&one.now),
        })),
        "rows_same": played.rows,
        "row_differs": played.row_differs.as_ref().map(|row| json!({
            "at_ms": row.at.wall.0,
            "then": row.then, "now": row.now,
        })),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_decisions_stand_beside_one_another_where_there_is_room_and_beneath_where_not() {
        let hold = |text: &str| ("when".to_owned(), text.to_owned(), "in 19s".to_owned());
        let held = side(&Decision::Held(vec![hold("apiserver-down has been open for 1s, 20s are asked")]));
        let act = RecordedIntent {
            step: "prod/R-1/1".to_owned(),
            run: "R-1".to_owned(),
            playbook: "restart-kubelet".to_owned(),
            node: "cp1".to_owned(),
            action: "restart-service kubelet".to_owned(),
        };
        let done = side(&Decision::Act(act, vec![("authority".to_owned(), "mode act, armed".to_owned())]));
        let sides = [("then", held), ("now", done)];
        assert_eq!(
            beneath(&sides),
            [
                "    then  held",
                "            when: apiserver-down has been open for 1s, 20s are asked; in 19s",
                "    now   restart-kubelet cp1: restart-service kubelet",
                "            authority: mode act, armed",
            ]
        );
        let beside = beside(&sides);
        assert_eq!(
            beside,
            [
                "  then  held                                        now   restart-kubelet cp1: restart-service",
                "    when: apiserver-down has been open for 1s, 20s        kubelet",
                "      are asked; in 19s                               authority: mode act, armed",
            ]
        );
        assert!(beside.iter().all(|line| line.chars().count() <= 100), "{beside:#?}");
    }
}
