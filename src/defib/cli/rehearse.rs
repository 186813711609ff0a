//! `defib rehearse`: runs the whole program against a simulated outage. Works on any system, without root.
//!
//! All output is labeled as a simulation: the text, the dashboard and the JSON, as well as `status`, `history` and
//! `explain` on its journal and `replay` on its recordings. Commands that would probe or act on a cluster refuse and
//! say why. Nothing here can reach a real cluster.

mod scenario_list;
mod verdict;

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use defib_config::{NotificationReceiverConfig, playbook};
use defib_engine::interface::settings::OperatingMode;
use defib_engine::interface::status::ProposedRun;
use defib_engine::playbook::Playbook;
use defib_engine::time::UnixMs;
use defib_formats::yaml::did_you_mean;
use defib_journal::RecordBody;
use defib_presentation::api::PlaybookCatalog;
use defib_presentation::plural::pluralize;
use defib_presentation::report::timeline::{TimelineBuilder, TimelineEntry};
use defib_presentation::report::{TERMINAL_COLUMNS, journal_record_line, substitute_cli_invocation, wrap_words};
use defib_simulator::model_events::ModelEvent;
use defib_simulator::scenario::Scenario;
use defib_simulator::{scenario, world};
use defib_system::private_files;
use serde_json::json;
use verdict::RehearsalVerdict;

use super::{
    CliExit, OutputFormat, build_tokio_runtime, init_logging, print_error, print_error_chain, print_json,
    print_styled_line, report_usage_error, shell_quote,
};
use crate::daemon::rehearsal::{self, RehearsalConfig, RehearsalEvent, RehearsalResult};
use crate::{config_file_checks, engine_settings_from_config};

/// Default wall-clock duration of a rehearsal.
const DEFAULT_DURATION_SECS: f64 = 10.0;
/// At a higher speed, an outage may be over before anybody is notified.
const MAX_NOTIFY_SPEED: f64 = 10.0;
/// The speed that the header of a faster rehearsal suggests.
const SUGGESTED_SLOW_SPEED: f64 = 10.0;
/// The usual time from the last event to the end of a scenario.
const SECS_AFTER_LAST_SCENARIO_EVENT: f64 = 60.0;
/// The simulated cluster's configuration, next to its journal.
const CONFIG_FILE: &str = "defib.yaml";
const NODE_COUNT: u64 = 3;
const MAX_JSON_LINES: usize = 20_000;
/// Marks a JSON line that comes from the simulated cluster rather than from defib.
const SIMULATOR_SOURCE: &str = "model";
/// The column of the text, after the time and the source.
const TEXT_INDENT: usize = 20;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # Simulate incident-a in about ten seconds\n  \
                  defib rehearse\n\n  \
                  # List all scenarios, grouped by impact\n  \
                  defib rehearse --list\n\n  \
                  # Only report what defib would do\n  \
                  defib rehearse --mode observe\n\n  \
                  # Practice approving repairs with `defib approve`\n  \
                  defib rehearse --mode ask\n\n  \
                  # Serve the dashboard and keep running until Ctrl-C\n  \
                  defib rehearse incident-b --keep\n\n  \
                  # Test your own playbooks\n  \
                  defib rehearse --playbooks DIR\n\n  \
                  # Send notifications to your receivers\n  \
                  defib rehearse vip-lost --notify\n\n  \
                  # Print the result as JSON\n  \
                  defib rehearse --speed max --output json | jq .verdict\n\nThe cluster and all timings are \
                  simulated.\n\nExit codes:\n  \
                  0  the API is up at the end, and defib detected the expected problems\n  \
                  1  the API did not recover, or defib missed an expected problem\n  \
                  2  usage error or invalid playbook\n  \
                  4  the rehearsal was interrupted")]
pub(super) struct RehearseArgs {
    /// Scenario to run, such as incident-a, incident-b, back-off or vip-lost (see --list)
    #[arg(id = "story", value_name = "STORY", default_value = "incident-a")]
    scenario: String,
    /// List all scenarios
    #[arg(long)]
    list: bool,
    /// Simulated seconds per real second, or `max` (by default, a scenario takes about ten seconds)
    #[arg(long, value_name = "N|max", value_parser = parse_speed)]
    speed: Option<RehearsalSpeed>,
    /// Directory of additional playbooks; these override built-in playbooks with the same name
    #[arg(long, value_name = "DIR")]
    playbooks: Option<PathBuf>,
    /// Operating mode in the simulation. While defib waits for approval, the simulation slows to real time, except with
    /// --speed max
    #[arg(long, value_enum, default_value_t = RehearsalModeArg::Act)]
    mode: RehearsalModeArg,
    /// Random seed; the same seed gives the same result
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Keep the journal in this empty or new directory, for use with `status` and `history`
    #[arg(long, value_name = "DIR")]
    journal: Option<PathBuf>,
    /// Serve the dashboard on this address (with --keep, defaults to a free port)
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen: Option<SocketAddr>,
    /// Keep running in real time after the scenario ends, until Ctrl-C
    #[arg(long)]
    keep: bool,
    /// Send notifications, marked SIMULATION, to the receivers under `notify` in your defib.yaml
    #[arg(long)]
    notify: bool,
    /// Also show blocked playbooks and what blocks them
    #[arg(long = "show-blocked")]
    show_blockers: bool,
    /// Show every journal entry instead of the condensed timeline
    #[arg(long)]
    all: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum RehearsalSpeed {
    Max,
    Factor(f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum RehearsalModeArg {
    Observe,
    Ask,
    Act,
}

impl From<RehearsalModeArg> for OperatingMode {
    fn from(mode: RehearsalModeArg) -> OperatingMode {
        match mode {
            RehearsalModeArg::Observe => OperatingMode::Observe,
            RehearsalModeArg::Ask => OperatingMode::Ask,
            RehearsalModeArg::Act => OperatingMode::Act,
        }
    }
}

fn parse_speed(text: &str) -> Result<RehearsalSpeed, String> {
    if text == "max" {
        return Ok(RehearsalSpeed::Max);
    }
    match text.trim_end_matches('x').parse::<f64>() {
        Ok(factor) if (0.1..=100_000.0).contains(&factor) => Ok(RehearsalSpeed::Factor(factor)),
        _ => Err("expected a number from 0.1 to 100000, or max".to_owned()),
    }
}

pub(super) fn main(args: &RehearseArgs, config_file: &Path) -> CliExit {
    if args.list {
        return scenario_list::main(args.output);
    }
    let name = &args.scenario;
    let Some(scenario) = scenario::find_scenario(name) else {
        print_unknown_scenario_error(name);
        return CliExit::UsageError;
    };
    let playbooks = match playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, args.playbooks.as_deref()) {
        Ok(playbooks) => playbooks,
        Err(problems) => {
            print_error(&problems.to_string());
            return CliExit::UsageError;
        }
    };
    if let Some(text) = args.playbooks.as_deref().and_then(playbook::skipped_playbook_files_warning) {
        print_error(&format!("defib: {text}"));
    }
    engine_settings_from_config::superseded_playbook_warnings(&playbooks)
        .for_each(|text| print_error(&format!("defib: {text}")));
    if let Some(address) = args.listen
        && !address.ip().is_loopback()
    {
        return report_usage_error(&format!("{address} is not a loopback address; use --listen 127.0.0.1:PORT"));
    }
    let notification_receivers = match notify_receivers(args, config_file) {
        Ok(notification_receivers) => notification_receivers,
        Err(reason) => {
            print_error(&reason);
            return CliExit::UsageError;
        }
    };
    let is_allowed = |candidate: &&Playbook| {
        !candidate.is_manual_only() && playbook::find_overriding_custom_playbook(&playbooks, candidate).is_none()
    };
    let allowed: Vec<_> = playbooks.iter().filter(is_allowed).map(|playbook| playbook.name.clone()).collect();
    let dir = match RehearsalDir::create(args, &allowed) {
        Ok(dir) => dir,
        Err(reason) => return report_usage_error(&reason),
    };
    let free_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let dashboard_address = if args.keep { args.listen.or(Some(free_port)) } else { args.listen };
    let mut engine_settings = world::simulated_fleet_settings(NODE_COUNT, args.mode.into(), playbooks);
    for cluster in engine_settings.clusters.values_mut() {
        cluster.allowed_playbooks.retain(|name| allowed.contains(name));
    }
    if scenario.node_count_on_first_hypervisor_host.is_some() {
        world::enable_hypervisor_probes(&mut engine_settings);
    }
    let speed_factor = speed_factor(args.speed, &scenario, !notification_receivers.is_empty());
    let rehearsal = RehearsalConfig {
        engine_settings,
        journal_dir: dir.path.clone(),
        cli_invocation: format!("defib --config {}", shell_quote(&dir.config_path())),
        dashboard_address,
        speed_factor,
        // At maximum speed, a temporary journal is removed before anyone could replay it.
        saves_recordings: args.journal.is_some() || args.keep || speed_factor.is_some(),
        random_seed: args.seed,
        keep_running: args.keep,
        notification_receivers,
        scenario,
    };
    run_rehearsal(args, &rehearsal, &dir)
}

fn print_unknown_scenario_error(name: &str) {
    let names: Vec<String> = scenario::all_scenarios().into_iter().map(|scenario| scenario.name).collect();
    let hint = did_you_mean(name, names.iter().map(String::as_str));
    let hint = hint.unwrap_or_else(|| "run `defib rehearse --list` to see all scenarios".to_owned());
    print_error(&format!("defib: scenario {name} not found; {hint}"));
}

/// Returns virtual seconds per real second. `None` means as fast as possible.
fn speed_factor(speed: Option<RehearsalSpeed>, scenario: &Scenario, notifies: bool) -> Option<f64> {
    match speed {
        None => {
            let default =
                ((scenario.duration().as_secs_f64() + SECS_AFTER_LAST_SCENARIO_EVENT) / DEFAULT_DURATION_SECS).round();
            Some(if notifies { default.min(MAX_NOTIFY_SPEED) } else { default })
        }
        Some(RehearsalSpeed::Factor(factor)) => Some(factor),
        Some(RehearsalSpeed::Max) => None,
    }
}

/// Returns the receivers for `--notify`. Excludes heartbeats and Alertmanager, which are for real clusters.
fn notify_receivers(args: &RehearseArgs, file: &Path) -> Result<Vec<NotificationReceiverConfig>, String> {
    if !args.notify {
        return Ok(Vec::new());
    }
    let too_fast = match args.speed {
        Some(RehearsalSpeed::Max) => true,
        Some(RehearsalSpeed::Factor(factor)) => factor > MAX_NOTIFY_SPEED,
        None => false,
    };
    if too_fast {
        return Err(
            "defib: --notify requires --speed 10 or less; at higher speeds, the outage is over before a notification \
             is sent"
                .to_owned(),
        );
    }
    let config = defib_config::load_config_without_clusters(file).map_err(|problems| problems.to_string())?;
    let receivers: Vec<NotificationReceiverConfig> =
        config.notification_receivers.iter().filter_map(NotificationReceiverConfig::for_rehearsal).collect();
    for receiver in &receivers {
        if let Some(problem) = config_file_checks::check_receiver_files(&config, receiver).into_iter().next() {
            return Err(problem.to_string());
        }
    }
    if receivers.is_empty() {
        return Err(format!(
            "defib: {} has no suitable receiver under `notify` (rehearsals skip heartbeats and Alertmanager)",
            file.display()
        ));
    }
    Ok(receivers)
}

fn run_rehearsal(args: &RehearseArgs, rehearsal: &RehearsalConfig, dir: &RehearsalDir) -> CliExit {
    init_logging("warn");
    let playbooks = PlaybookCatalog::new(&rehearsal.engine_settings.playbooks);
    let mut printer = RehearsalPrinter {
        is_text: args.output == OutputFormat::Text,
        command_prefix: rehearsal.cli_invocation.clone(),
        timeline: if args.all { None } else { Some(TimelineBuilder::new(playbooks, args.show_blockers)) },
        lines: Vec::new(),
        pending_proposal: None,
        verdict: None,
    };
    for line in render_header(rehearsal, dir) {
        printer.print_if_text(&line);
    }
    let runtime = match build_tokio_runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    let result = runtime.block_on(rehearsal::run_rehearsal(rehearsal.clone(), |at, event| match event {
        RehearsalEvent::DashboardListening(address) => {
            printer.print_if_text(&format!("Simulation dashboard: http://{address}/\n"));
        }
        RehearsalEvent::Finished(rehearsal_result) => {
            printer.verdict = Some(printer.finish(rehearsal, rehearsal_result, dir))
        }
        RehearsalEvent::RepairProposed(proposal) => printer.pending_proposal = Some(proposal.clone()),
        event => printer.handle_event(at, event),
    }));
    runtime.shutdown_timeout(std::time::Duration::from_millis(100));
    if let Err(error) = result {
        print_error_chain(&error);
        return CliExit::UsageError;
    }
    let Some(verdict) = printer.verdict else { return CliExit::StateUnknown };
    let keeps_journal = args.journal.is_some();
    if keeps_journal && args.output == OutputFormat::Text {
        let config = shell_quote(&dir.config_path());
        print_styled_line(&format!("\nNEXT   defib --config {config} report"));
        print_styled_line(&format!("       defib --config {config} history"));
    }
    if args.output == OutputFormat::Json {
        // Released keys: `model` means simulated, and `story` is the scenario.
        let mut value = json!({
            "version": defib_presentation::api::API_VERSION, "model": true, "story": rehearsal.scenario.name,
            "seed": rehearsal.random_seed, "mode": rehearsal.engine_settings.mode.to_string(),
            "lines": printer.lines, "verdict": verdict,
        });
        if keeps_journal && let Some(fields) = value.as_object_mut() {
            fields.insert("journal".to_owned(), json!(dir.path.display().to_string()));
        }
        return print_json(&value).max(verdict.exit_code());
    }
    verdict.exit_code()
}

fn evaluate_rehearsal(rehearsal: &RehearsalConfig, rehearsal_result: &RehearsalResult) -> RehearsalVerdict {
    // The baseline is the same scenario and seed without actions. The difference is the effect of defib.
    let baseline = rehearsal::simulate_without_defib(&rehearsal.scenario, rehearsal.random_seed);
    RehearsalVerdict::new(&rehearsal.scenario, rehearsal.engine_settings.mode, rehearsal_result, &baseline)
}

/// Prints the rehearsal as it happens, and collects the lines for the JSON.
struct RehearsalPrinter {
    is_text: bool,
    /// How to call `defib` for this rehearsal.
    command_prefix: String,
    /// `None` with `--all`: every journal line is printed as it is.
    timeline: Option<TimelineBuilder>,
    lines: Vec<serde_json::Value>,
    /// The run that awaits approval, until its record arrives.
    pending_proposal: Option<ProposedRun>,
    verdict: Option<RehearsalVerdict>,
}

impl RehearsalPrinter {
    /// Handles one event: as a narrative timeline for text output, line by line for JSON and `--all`.
    fn handle_event(&mut self, at: UnixMs, event: RehearsalEvent<'_>) {
        if let RehearsalEvent::RecordWritten(record) = event
            && let RecordBody::RunScheduled(announcement) = &record.body
            && self.is_text
            && let Some(proposal) = self.pending_proposal.take_if(|proposal| proposal.run_id == announcement.run_id)
        {
            return self.prompt_approval(at, &proposal);
        }
        if self.is_text
            && let Some(timeline) = &mut self.timeline
        {
            match event {
                RehearsalEvent::ScenarioEventApplied(scenario_event) => {
                    timeline.on_scenario_event(at, scenario_event.injects_faults, &scenario_event.text)
                }
                RehearsalEvent::SimulatedClusterChanged(ModelEvent::VipApiAvailabilityChanged(node)) => {
                    timeline.on_vip_availability_change(at, node.as_deref())
                }
                RehearsalEvent::SimulatedClusterChanged(ModelEvent::QuorumChanged(leader)) => {
                    timeline.on_quorum_change(at, leader.as_deref())
                }
                RehearsalEvent::SimulatedClusterChanged(ModelEvent::ApiserverBackOff(node, wait)) => {
                    timeline.on_apiserver_backoff(at, node, *wait)
                }
                RehearsalEvent::RecordWritten(record) => timeline.apply_new_record(record),
                RehearsalEvent::DefibActed(_)
                | RehearsalEvent::DashboardListening(_)
                | RehearsalEvent::RepairProposed(_)
                | RehearsalEvent::Finished(_) => {}
            }
            let ready = timeline.drain_finished_entries(at);
            return ready.iter().for_each(|entry| print_timeline_entry(entry, &self.command_prefix));
        }
        match event {
            RehearsalEvent::ScenarioEventApplied(scenario_event) => {
                self.emit_line(at, SIMULATOR_SOURCE, &scenario_event.to_string())
            }
            RehearsalEvent::DefibActed(text) => self.emit_line(at, SIMULATOR_SOURCE, text),
            RehearsalEvent::SimulatedClusterChanged(change) => {
                self.emit_line(at, SIMULATOR_SOURCE, &change.to_string())
            }
            RehearsalEvent::RecordWritten(record) => {
                if let Some(line) = journal_record_line::render_record_line(&record.body) {
                    self.emit_line(UnixMs(record.at_ms), "defib", &line.to_string());
                }
            }
            RehearsalEvent::DashboardListening(_) | RehearsalEvent::RepairProposed(_) | RehearsalEvent::Finished(_) => {
            }
        }
    }

    /// Prints the approval prompt immediately. The command is never wrapped.
    fn prompt_approval(&mut self, at: UnixMs, proposal: &ProposedRun) {
        if let Some(timeline) = &mut self.timeline {
            for entry in timeline.drain_all() {
                print_timeline_entry(&entry, &self.command_prefix);
            }
        }
        let follow_ups = proposal.describe_follow_ups().map(|runs| format!(", followed by {runs}")).unwrap_or_default();
        let plan = format!("{} on {}{follow_ups}", proposal.playbook, proposal.node);
        let line = format!("{}  defib    needs approval for {plan}. In a second terminal, run:", format_elapsed(at));
        wrap_words(&line, TEXT_INDENT, TERMINAL_COLUMNS).iter().for_each(|line| print_styled_line(line));
        let command = proposal.approve_command().replacen("defib", &self.command_prefix, 1);
        print_styled_line(&format!("\n       {command}\n"));
    }

    /// Prints the verdict and, with `--keep`, the commands to inspect the running rehearsal.
    fn finish(
        &mut self,
        rehearsal: &RehearsalConfig,
        rehearsal_result: &RehearsalResult,
        dir: &RehearsalDir,
    ) -> RehearsalVerdict {
        let verdict = evaluate_rehearsal(rehearsal, rehearsal_result);
        if self.is_text
            && let Some(timeline) = &mut self.timeline
        {
            timeline.drain_all().iter().for_each(|entry| print_timeline_entry(entry, &self.command_prefix));
            if timeline.omitted_event_count > 0 {
                let hidden = pluralize(timeline.omitted_event_count, "minor event");
                self.print_if_text(&format!("{:>9}  ({hidden} hidden; use --all to show everything)", ""));
            }
        }
        // A finished simulation takes no commands, and its directory may be gone. Show the steps for a real cluster.
        for line in verdict.render(if rehearsal.keep_running { &self.command_prefix } else { "defib" }) {
            self.print_if_text(&line);
        }
        if rehearsal.keep_running {
            let config = shell_quote(&dir.config_path());
            self.print_if_text("\nThe simulation continues in real time until you press Ctrl-C. Try:");
            self.print_if_text(&format!("  defib --config {config} top"));
            self.print_if_text(&format!("  defib --config {config} explain"));
            self.print_if_text(&format!("  defib --config {config} dashboard"));
        }
        verdict
    }

    fn print_if_text(&self, line: &str) {
        if self.is_text {
            print_styled_line(line);
        }
    }

    fn emit_line(&mut self, at: UnixMs, source: &str, text: &str) {
        if self.is_text {
            let actor = if source == SIMULATOR_SOURCE { "cluster" } else { source };
            let line = format!("{}  {actor:<7}  {text}", format_elapsed(at));
            wrap_words(&line, TEXT_INDENT, TERMINAL_COLUMNS).iter().for_each(|line| print_styled_line(line));
        } else if self.lines.len() < MAX_JSON_LINES {
            let after_ms = rehearsal::since_first_scenario_event(at).map(verdict::to_millis);
            self.lines.push(json!({"after_ms": after_ms, "who": source, "text": text}));
        }
    }
}

fn print_timeline_entry(entry: &TimelineEntry, command_prefix: &str) {
    let line = format!(
        "{}  {:<7}  {}{}",
        format_elapsed(entry.at),
        entry.actor,
        if entry.is_warning { "warning: " } else { "" },
        substitute_cli_invocation(&entry.text, command_prefix)
    );
    wrap_words(&line, TEXT_INDENT, TERMINAL_COLUMNS).iter().for_each(|line| print_styled_line(line));
}

/// Formats the time since the first fault.
fn format_elapsed(at: UnixMs) -> String {
    let elapsed = match rehearsal::since_first_scenario_event(at) {
        Some(since) => format!("{:.1} s", since.as_secs_f64()),
        None => "-".to_owned(),
    };
    format!("{elapsed:>9}")
}

fn render_header(rehearsal: &RehearsalConfig, dir: &RehearsalDir) -> Vec<String> {
    let Scenario { name, description, .. } = &rehearsal.scenario;
    let speed = rehearsal.speed_factor.map_or("maximum speed".to_owned(), |speed| format!("{speed}x speed"));
    let mode = rehearsal.engine_settings.mode;
    let seed = rehearsal.random_seed;
    let paragraphs = [
        format!("SIMULATION  {name}: {description}."),
        "The three-node cluster and all timings are simulated. The simulation includes every playbook, even \
         experimental ones. On your cluster, defib runs only the playbooks that you allow."
            .to_owned(),
    ];
    let mut lines = Vec::new();
    for paragraph in &paragraphs {
        lines.extend(wrap_words(paragraph, 0, TERMINAL_COLUMNS));
        lines.push(String::new());
    }
    lines.push("To watch the simulation, run this in a second terminal:".to_owned());
    lines.push(format!("  defib --config {} top", shell_quote(&dir.config_path())));
    if rehearsal.speed_factor.is_none_or(|factor| factor > SUGGESTED_SLOW_SPEED) {
        lines.push("To rerun more slowly and keep the journal:".to_owned());
        lines.push(format!("  defib rehearse {name} --speed {SUGGESTED_SLOW_SPEED} --journal DIR"));
    }
    lines.push(String::new());
    lines.push(format!("Running at {speed} in {} (seed {seed}).", mode.description()));
    if mode == OperatingMode::Ask && rehearsal.speed_factor.is_some() {
        lines.push("The simulation slows to real time while defib waits for your approval.".to_owned());
    }
    lines.push("The cluster starts healthy. Times are relative to the first fault.\n".to_owned());
    lines
}

/// The directory of the journal and its configuration. A temporary directory is removed on drop.
struct RehearsalDir {
    path: PathBuf,
    is_temporary: bool,
}

impl RehearsalDir {
    fn create(args: &RehearseArgs, allowed: &[String]) -> Result<RehearsalDir, String> {
        let is_temporary = args.journal.is_none();
        let path = match &args.journal {
            Some(path) => std::path::absolute(path).map_err(|error| format!("{}: {error}", path.display()))?,
            None => std::env::temp_dir().join(format!("defib-rehearsal-{}", private_files::random_name_suffix())),
        };
        let to_message = |error: std::io::Error| format!("cannot create the journal in {}: {error}", path.display());
        if !is_temporary && path.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(format!(
                "{} is not empty; a rehearsal needs an empty directory for its journal",
                path.display()
            ));
        }
        std::fs::DirBuilder::new().recursive(!is_temporary).mode(0o700).create(&path).map_err(to_message)?;
        let dir = RehearsalDir { path, is_temporary };
        let text = render_config(args, allowed)?;
        let to_message = |error: std::io::Error| format!("cannot write {}: {error}", dir.config_path().display());
        private_files::write_atomic(&dir.config_path(), &text).map_err(to_message)?;
        Ok(dir)
    }

    fn config_path(&self) -> PathBuf {
        self.path.join(CONFIG_FILE)
    }
}

impl Drop for RehearsalDir {
    fn drop(&mut self) {
        if self.is_temporary {
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

/// Renders the configuration through which `status`, `history` and `explain` find the simulation's journal and socket.
/// It has no credentials. `arm-unproven` allows playbooks even if they were tested only in simulation.
fn render_config(args: &RehearseArgs, allowed: &[String]) -> Result<String, String> {
    let mode = OperatingMode::from(args.mode);
    let mut text = format!(
        "# Generated by `defib rehearse` for a simulated cluster. Use it with status and history, or with explain \
         while the rehearsal is running.\nmode: {mode}\njournal: .\n"
    );
    if let Some(playbooks) = &args.playbooks {
        let absolute = |dir: &Path| std::path::absolute(dir).map_err(|error| format!("{}: {error}", dir.display()));
        text.push_str(&format!("playbooks: {}\n", json!(absolute(playbooks)?.display().to_string())));
    }
    let nodes: Vec<_> =
        (1..=NODE_COUNT).map(|number| format!("{{ name: cp{number}, address: 192.0.2.{number} }}")).collect();
    text.push_str(&format!(
        "clusters:\n  - name: {}\n    vip: 192.0.2.100\n    arm-unproven: [{}]\n    nodes: [{}]\n",
        world::SIMULATED_CLUSTER_NAME,
        allowed.join(", "),
        nodes.join(", ")
    ));
    Ok(text)
}
