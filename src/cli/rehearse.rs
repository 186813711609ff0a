//! `defib rehearse`: plays an outage against a modelled cluster, with the whole program. It runs on any system, without
//! root.
//!
//! Every screen says that it shows a model: the lines, the page and the JSON, also `status`, `history` and `explain` of
//! its journal, and `replay` of its recordings. Commands that would look at a cluster or act on it refuse and say why.
//! Left out: everything that could reach a real cluster.

mod list;
mod verdict;

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use defib_engine::playbook::Playbook;
use defib_engine::proof::PlaybookProof;
use defib_engine::settings::OperatingMode;
use defib_engine::time::UnixMs;
use serde_json::json;

use super::{Exit, Output, complain, error_line, log, out_json, quoted, runtime, show};
use crate::config::{self, ReceiverConfig};
use crate::daemon::rehearsal::{self, Played, Rehearsal, Told};
use crate::journal::RecordBody;
use crate::report::timeline::{TimelineBuilder, TimelineEntry};
use crate::report::{COLUMNS, line, with_invocation, wrap};
use crate::yaml::did_you_mean;
use crate::{compose, faults, playbook, private_files};
use defib_model::observer::ModelEvent;
use defib_model::scenario::{self, Scenario};
use defib_model::world;
use verdict::Verdict;

/// How many real seconds a rehearsal takes by default.
const TAKES_S: f64 = 10.0;
/// The greatest speed with notifications. Faster, an outage may be over before anybody gets a message.
const NOTIFY_SPEED_MAX: f64 = 10.0;
/// The usual time from the last cue to the end of a story.
const TAIL_S: f64 = 60.0;
/// The model's configuration, beside its journal.
const CONFIG: &str = "defib.yaml";
/// The greatest number of lines in the JSON.
const LINES_MAX: usize = 20_000;
/// The column of the text, after the time and the speaker.
const TEXT_AT: usize = 20;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib rehearse                          incident-a, in about ten seconds\n  \
    defib rehearse --list                   all stories, by what people notice\n  \
    defib rehearse --mode observe           defib only says what it would do\n  \
    defib rehearse --mode ask               practise `defib approve`\n  \
    defib rehearse incident-b --keep        with the dashboard, until Ctrl-C\n  \
    defib rehearse --playbooks DIR          try your own playbooks\n  \
    defib rehearse vip-lost --notify        with messages to your phone\n  \
    defib rehearse --speed max --output json | jq .verdict\n\n\
    Nothing of it is real: a modelled cluster in virtual time, and no figure is a measurement.\n\n\
    Exit codes: 0 the API works at the end, and defib found what the story is about; 1 otherwise; \
    2 misuse, or a mistake in a playbook; 4 the rehearsal was stopped early")]
pub(super) struct Typed {
    /// What is rehearsed: incident-a, incident-b, back-off, vip-lost, or any fault (--list)
    #[arg(value_name = "STORY", default_value = "incident-a")]
    story: String,
    /// List everything that can be rehearsed
    #[arg(long)]
    list: bool,
    /// How many virtual seconds pass in a second, or `max` (default: the story takes about ten seconds)
    #[arg(long, value_name = "N|max", value_parser = speed)]
    speed: Option<Speed>,
    /// A folder of playbooks that add to the shipped ones, or replace them by name
    #[arg(long, value_name = "DIR")]
    playbooks: Option<PathBuf>,
    /// Whether defib may act on the model. While it asks, time runs no faster than real time, except with --speed max
    #[arg(long, value_enum, default_value_t = May::Act)]
    mode: May,
    /// The same number gives the same rehearsal
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Keep the journal in this folder, which must be empty or missing; `status` and `history` can read it afterwards
    #[arg(long, value_name = "DIR")]
    journal: Option<PathBuf>,
    /// Serve the dashboard at this address (with --keep, the default is a free port)
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen: Option<SocketAddr>,
    /// Go on after the end, in real time, until Ctrl-C
    #[arg(long)]
    keep: bool,
    /// Send messages about it to the receivers under `notify:` in your defib.yaml. They say REHEARSAL
    #[arg(long)]
    notify: bool,
    /// Also tell which playbooks are blocked, and by what
    #[arg(long)]
    holds: bool,
    /// Show every line of the journal instead of the story
    #[arg(long)]
    all: bool,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Speed {
    Max,
    Times(f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum May {
    Observe,
    Ask,
    Act,
}

impl From<May> for OperatingMode {
    fn from(may: May) -> OperatingMode {
        match may {
            May::Observe => OperatingMode::Observe,
            May::Ask => OperatingMode::Ask,
            May::Act => OperatingMode::Act,
        }
    }
}

fn speed(text: &str) -> Result<Speed, String> {
    if text == "max" {
        return Ok(Speed::Max);
    }
    let times = text.trim_end_matches('x').parse::<f64>().ok().filter(|times| (0.1..=100_000.0).contains(times));
    times.map(Speed::Times).ok_or_else(|| "a number from 0.1 to 100000, or max".to_owned())
}

pub(super) fn main(typed: &Typed, config: &Path) -> Exit {
    if typed.list {
        return list::main(typed.output);
    }
    let name = &typed.story;
    let Some(story) = scenario::find(name) else {
        let names: Vec<String> = scenario::all().into_iter().map(|story| story.name).collect();
        let hint = did_you_mean(name, names.iter().map(String::as_str));
        let hint = hint.unwrap_or_else(|| "defib rehearse --list shows all".to_owned());
        error_line(&format!("defib: no story {name}; {hint}"));
        return Exit::Misuse;
    };
    let playbooks = match playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, typed.playbooks.as_deref()) {
        Ok(playbooks) => playbooks,
        Err(problems) => {
            error_line(&problems.to_string());
            return Exit::Misuse;
        }
    };
    let skipped = typed.playbooks.as_deref().and_then(playbook::skipped_files_warning);
    skipped
        .into_iter()
        .chain(compose::stepping_back(&playbooks))
        .for_each(|text| error_line(&format!("defib: {text}")));
    if let Some(address) = typed.listen.filter(|address| !address.ip().is_loopback()) {
        error_line(&format!("defib: {address} is no address of the loopback: --listen 127.0.0.1:PORT"));
        return Exit::Misuse;
    }
    let notify = match receivers(typed, config) {
        Ok(notify) => notify,
        Err(why) => {
            error_line(&why);
            return Exit::Misuse;
        }
    };
    let runs = |one: &&Playbook| !one.is_manual_only() && playbook::superseded_by(&playbooks, one).is_none();
    let armed: Vec<_> = playbooks.iter().filter(runs).map(|one| one.name.clone()).collect();
    let folder = match Folder::make(typed, &armed) {
        Ok(folder) => folder,
        Err(why) => {
            error_line(&format!("defib: {why}"));
            return Exit::Misuse;
        }
    };
    let anywhere = typed.keep.then_some(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    let mut settings = world::model_settings(3, typed.mode.into(), playbooks);
    settings.clusters.values_mut().for_each(|cluster| cluster.allowed_playbooks.retain(|name| armed.contains(name)));
    if story.on_hypervisor.is_some() {
        world::enable_hypervisor_probes(&mut settings);
    }
    let rehearsal = Rehearsal {
        settings,
        journal: folder.path.clone(),
        listen: typed.listen.or(anywhere),
        speed: times(typed.speed, &story, !notify.is_empty()),
        seed: typed.seed,
        keep: typed.keep,
        notify,
        story,
    };
    play(typed, &rehearsal, &folder)
}

/// Virtual seconds in a real one; none: as fast as it goes.
fn times(speed: Option<Speed>, story: &Scenario, notifies: bool) -> Option<f64> {
    match speed {
        None => {
            let usual = ((story.duration().as_secs_f64() + TAIL_S) / TAKES_S).round();
            Some(if notifies { usual.min(NOTIFY_SPEED_MAX) } else { usual })
        }
        Some(Speed::Times(times)) => Some(times),
        Some(Speed::Max) => None,
    }
}

/// Who gets messages, with `--notify`. Heartbeats and Alertmanager are left out: they are for real clusters.
fn receivers(typed: &Typed, file: &Path) -> Result<Vec<ReceiverConfig>, String> {
    if !typed.notify {
        return Ok(Vec::new());
    }
    if typed
        .speed
        .is_some_and(|speed| speed == Speed::Max || matches!(speed, Speed::Times(times) if times > NOTIFY_SPEED_MAX))
    {
        return Err(
            "defib: --notify needs --speed 10 or less: a faster outage is over before anybody is told".to_owned()
        );
    }
    let config = config::load_config_without_clusters(file).map_err(|problems| problems.to_string())?;
    let receivers: Vec<ReceiverConfig> = config.receivers.iter().filter_map(ReceiverConfig::for_rehearsal).collect();
    if let Some(fault) = receivers.iter().find_map(|one| faults::of_receiver(&config, one).into_iter().next()) {
        return Err(fault.to_string());
    }
    if receivers.is_empty() {
        return Err(format!("defib: {} names no receiver that people read under `notify:`", file.display()));
    }
    Ok(receivers)
}

fn play(typed: &Typed, rehearsal: &Rehearsal, folder: &Folder) -> Exit {
    log("warn");
    let harmless = rehearsal.settings.playbooks.iter().filter(|one| one.proof == PlaybookProof::Harmless);
    let harmless = harmless.map(|one| one.name.clone()).collect();
    let mut printer = Printer {
        text: typed.output == Output::Text,
        defib: format!("defib --config {}", quoted(&folder.config())),
        timeline: (!typed.all).then(|| TimelineBuilder::new(harmless, typed.holds)),
        lines: Vec::new(),
        proposed: None,
        verdict: None,
    };
    for line in title(rehearsal, folder) {
        printer.raw(&line);
    }
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    let ended = runtime.block_on(rehearsal::rehearse(rehearsal.clone(), |at, told| match told {
        Told::Listening(address) => {
            printer.raw(&format!("       the dashboard: http://{address}/ (it says that it is a model, too)"));
        }
        Told::Over(played) => printer.verdict = Some(printer.end(rehearsal, played, folder)),
        Told::Proposed(run) => printer.proposed = Some(run.to_owned()),
        told => printer.take(at, told),
    }));
    runtime.shutdown_timeout(std::time::Duration::from_millis(100));
    if let Err(error) = ended {
        complain(&error);
        return Exit::Misuse;
    }
    let Some(verdict) = printer.verdict else { return Exit::CannotTell };
    let kept = typed.journal.is_some();
    if kept && typed.output == Output::Text {
        let config = quoted(&folder.config());
        show(&format!("\nNEXT   defib --config {config} report"));
        show(&format!("       defib --config {config} history"));
    }
    if typed.output == Output::Json {
        let mut value = json!({
            "version": crate::api::API_VERSION, "model": true, "story": rehearsal.story.name, "seed": rehearsal.seed,
            "mode": rehearsal.settings.mode.to_string(), "lines": printer.lines, "verdict": verdict,
        });
        if let Some(fields) = value.as_object_mut().filter(|_| kept) {
            fields.insert("journal".to_owned(), json!(folder.path.display().to_string()));
        }
        return out_json(&value).max(verdict.exit());
    }
    verdict.exit()
}

fn judge(rehearsal: &Rehearsal, played: &Played) -> Verdict {
    // The same story with the same seed, but without actions. The difference shows the effect of defib.
    let alone = rehearsal::alone(&rehearsal.story, rehearsal.seed);
    Verdict::of(&rehearsal.story, rehearsal.settings.mode, played, &alone)
}

/// Prints the rehearsal as it happens, and collects the lines for the JSON.
struct Printer {
    text: bool,
    /// How to call `defib` for this rehearsal.
    defib: String,
    /// None: every line is shown as it is in the journal.
    timeline: Option<TimelineBuilder>,
    lines: Vec<serde_json::Value>,
    /// The run that waits for an approval, until its record comes.
    proposed: Option<String>,
    verdict: Option<Verdict>,
}

impl Printer {
    /// Takes one event: as a story for people, line by line for programs and with `--all`.
    fn take(&mut self, at: UnixMs, told: Told<'_>) {
        if let Told::Record(record) = told
            && let RecordBody::Announced(one) = &record.body
            && self.text
            && self.proposed.take_if(|run| *run == one.run).is_some()
        {
            return self.ask(at, &one.run, &format!("{} on {}", one.playbook, one.node));
        }
        if let Some(timeline) = self.timeline.as_mut().filter(|_| self.text) {
            match told {
                Told::Cue(cue) => timeline.on_cue(at, cue.injects, &cue.text),
                Told::Model(ModelEvent::Service(node)) => timeline.on_vip_service(at, node.as_deref()),
                Told::Model(ModelEvent::Quorum(leader)) => timeline.on_quorum(at, leader.as_deref()),
                Told::Model(ModelEvent::BackOff(node, wait)) => timeline.on_backoff(at, node, *wait),
                Told::Record(record) => timeline.record(record),
                Told::Deed(_) | Told::Listening(_) | Told::Proposed(_) | Told::Over(_) => {}
            }
            let ready = timeline.drain_settled(at);
            return ready.iter().for_each(|one| sentence(one, &self.defib));
        }
        match told {
            Told::Cue(cue) => self.say(at, "model", &cue.to_string()),
            Told::Deed(text) => self.say(at, "model", text),
            Told::Model(seen) => self.say(at, "model", &seen.to_string()),
            Told::Record(record) => {
                if let Some(line) = line::from_body(&record.body) {
                    self.say(UnixMs(record.at_ms), "defib", &line.to_string());
                }
            }
            Told::Listening(_) | Told::Proposed(_) | Told::Over(_) => {}
        }
    }

    /// Asks for an approval at once, with a command that is never wrapped.
    fn ask(&mut self, at: UnixMs, run: &str, what: &str) {
        self.timeline.iter_mut().flat_map(TimelineBuilder::drain_all).for_each(|one| sentence(&one, &self.defib));
        let line =
            format!("{}  defib    proposes {what}, and waits for you. Type this in a second terminal:", when(at));
        wrap(&line, TEXT_AT, COLUMNS).iter().for_each(|line| show(line));
        show(&format!("\n       {} approve {run}\n", self.defib));
    }

    /// Prints the verdict, and the commands for a rehearsal that goes on.
    fn end(&mut self, rehearsal: &Rehearsal, played: &Played, folder: &Folder) -> Verdict {
        let verdict = judge(rehearsal, played);
        if let Some(timeline) = self.timeline.as_mut().filter(|_| self.text) {
            timeline.drain_all().iter().for_each(|one| sentence(one, &self.defib));
            let left_out = timeline.omitted;
            self.raw(&format!("{:>9}  ({left_out} smaller events are not shown; --all shows them)", ""));
        }
        // A model that has ended takes no commands, and its folder may be gone. The steps are then those for a cluster.
        for line in verdict.lines(if rehearsal.keep { &self.defib } else { "defib" }) {
            self.raw(&line);
        }
        if rehearsal.keep {
            let config = quoted(&folder.config());
            self.raw("\nMODEL  it goes on, a second a second, until Ctrl-C");
            self.raw(&format!("       defib --config {config} top"));
            self.raw(&format!("       defib --config {config} explain"));
            self.raw(&format!("       defib --config {config} dashboard"));
        }
        verdict
    }

    fn raw(&self, line: &str) {
        if self.text {
            show(line);
        }
    }

    fn say(&mut self, at: UnixMs, who: &str, text: &str) {
        if self.text {
            let line = format!("{}  {who} | {text}", when(at));
            wrap(&line, TEXT_AT, COLUMNS).iter().for_each(|line| show(line));
        } else if self.lines.len() < LINES_MAX {
            let since = rehearsal::since_first_cue(at);
            let after_ms = since.map(|since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX));
            self.lines.push(json!({"after_ms": after_ms, "who": who, "text": text}));
        }
    }
}

/// Prints a sentence of the story. A long sentence is wrapped.
fn sentence(one: &TimelineEntry, defib: &str) {
    let line = format!("{}  {:<7}  {}", when(one.at), one.actor, with_invocation(&one.text, defib));
    wrap(&line, TEXT_AT, COLUMNS).iter().for_each(|line| show(line));
}

/// The time since the first fault.
fn when(at: UnixMs) -> String {
    let since = rehearsal::since_first_cue(at);
    format!("{:>9}", since.map_or_else(|| "-".to_owned(), |since| format!("{:.1} s", since.as_secs_f64())))
}

fn title(rehearsal: &Rehearsal, folder: &Folder) -> Vec<String> {
    let Scenario { name, description: about, .. } = &rehearsal.story;
    let speed =
        rehearsal.speed.map_or("as fast as it goes".to_owned(), |speed| format!("{speed} virtual seconds a second"));
    let (mode, seed) = (rehearsal.settings.mode, rehearsal.seed);
    let text = [
        format!("MODEL  {name}: {about}."),
        "       Three modelled nodes in virtual time, watched by the real program. No figure is a measurement."
            .to_owned(),
        format!("       Mode {mode}, seed {seed}, {speed}. Times count from the first fault."),
        "       Here all playbooks are allowed, also unproven ones. On your cluster only those run that you allow."
            .to_owned(),
    ];
    let mut lines: Vec<String> = text.iter().flat_map(|line| wrap(line, 7, COLUMNS)).collect();
    if mode == OperatingMode::Ask && rehearsal.speed.is_some() {
        lines.push("       While defib waits for your approval, a second takes a second.".to_owned());
    }
    lines.push("       While it runs, you can type in a second terminal:".to_owned());
    lines.push(format!("       defib --config {} top", quoted(&folder.config())));
    lines.push("       Slower, and with files that stay:".to_owned());
    lines.push(format!("       defib rehearse {name} --speed 10 --journal DIR\n"));
    lines.push("The cluster is healthy at first. The first fault comes in a few seconds.\n".to_owned());
    lines
}

/// The folder of the journal and its configuration. A temporary folder is removed on drop.
struct Folder {
    path: PathBuf,
    own: bool,
}

impl Folder {
    fn make(typed: &Typed, armed: &[String]) -> Result<Folder, String> {
        let own = typed.journal.is_none();
        let path = match &typed.journal {
            Some(path) => std::path::absolute(path).map_err(|error| format!("{}: {error}", path.display()))?,
            None => std::env::temp_dir().join(format!("defib-rehearsal-{}", std::process::id())),
        };
        let said = |error: std::io::Error| format!("cannot keep the journal in {}: {error}", path.display());
        if !own && path.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(format!("{} is not empty: a model's journal lies alone; name another folder", path.display()));
        }
        std::fs::DirBuilder::new().recursive(!own).mode(0o700).create(&path).map_err(said)?;
        let folder = Folder { path, own };
        let text = configuration(typed, armed)?;
        let said = |error: std::io::Error| format!("cannot write {}: {error}", folder.config().display());
        private_files::write_atomic(&folder.config(), &text).map_err(said)?;
        Ok(folder)
    }

    fn config(&self) -> PathBuf {
        self.path.join(CONFIG)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.own {
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

/// The configuration with which `status`, `history` and `explain` find the model's journal and socket. It has no
/// credentials.
fn configuration(typed: &Typed, armed: &[String]) -> Result<String, String> {
    let mode = OperatingMode::from(typed.mode);
    let mut text = format!(
        "# Written by `defib rehearse`: the way to a model's journal, for status and history, and for explain while it goes on. Nothing in it is real.\n\
         mode: {mode}\njournal: .\n"
    );
    if let Some(playbooks) = &typed.playbooks {
        let whole =
            |folder: &Path| std::path::absolute(folder).map_err(|error| format!("{}: {error}", folder.display()));
        text.push_str(&format!("playbooks: {}\n", json!(whole(playbooks)?.display().to_string())));
    }
    let nodes: Vec<_> = (1..=3).map(|number| format!("{{ name: cp{number}, address: 192.0.2.{number} }}")).collect();
    text.push_str(&format!(
        "clusters:\n  - name: {}\n    vip: 192.0.2.100\n    arm-unproven: [{}]\n    nodes: [{}]\n",
        world::CLUSTER,
        armed.join(", "),
        nodes.join(", ")
    ));
    Ok(text)
}
