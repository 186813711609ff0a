//! The command line: arguments → a command → an exit code. Each command has its own file.

mod admin_login_args;
mod audit;
mod bundle;
mod check;
mod cluster_evidence;
mod cluster_names;
mod config;
mod confirmation;
mod credentials;
mod daemon_client;
mod daemon_commands;
mod discovered_config;
mod evidence;
mod exit_code;
mod explain;
mod help;
mod history;
mod incident_lookup;
mod incidents;
mod init;
mod invocation;
mod journal;
mod kubeconfig_args;
mod logs;
mod mcp;
mod node;
mod notify;
mod output;
mod playbook;
mod preflight;
mod recover;
mod rehearse;
mod replay;
mod report;
mod run;
mod snapshot;
mod status;
mod top;

use std::path::{Path, PathBuf};

use self::cluster_names::{
    has_simulation_journal, reject_simulation_journal, require_configured_cluster, require_configured_node,
    resolve_journal_cluster_name, select_cluster,
};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use defib_config::{Config, load_config_lenient, playbook as playbooks};
use defib_engine::playbook::Playbook;
use defib_formats::sanitize::{SingleLineWriter, format_error_chain};
use defib_formats::yaml::YamlErrors;
use defib_journal::JournalError;
pub use exit_code::CliExit;
use invocation::program_name;
use kubeconfig_args::KubeconfigArgs;
use output::{print_error, print_line, print_styled_line, print_wrapped_lines, print_wrapped_text, report_usage_error};
pub use status::render_status;

use crate::engine_settings_from_config;

const DEFAULT_CONFIG_FILE: &str = "defib.yaml";
/// The service's configuration, used if the current directory has none.
const SYSTEM_CONFIG_PATH: &str = "/etc/defib/defib.yaml";
const CONFIG_ENV_VAR: &str = "DEFIB_CONFIG";
/// Reading the configuration and its files takes milliseconds. After this time a message says what is being read.
const SLOW_READ_THRESHOLD: std::time::Duration = std::time::Duration::from_secs(2);

/// Monitors Kubernetes control planes from outside, finds the root cause of an outage and restores the API.
#[derive(Debug, Parser)]
#[command(
    name = "defib",
    version,
    max_term_width = 80,
    after_help = "With only a kubeconfig:\n  \
                  defib check       Check the cluster of the current context\n  \
                  defib init        Write defib.yaml for continuous monitoring\n\nDuring an outage:\n  \
                  defib top         Show a live view of the root cause and next steps\n  \
                  defib check       Watch for a few seconds and diagnose, without a daemon\n  \
                  defib recover     Show a repair plan and run it after confirmation\n\nWithout a cluster:\n  \
                  defib rehearse    Run a ten-second outage simulation\n\nUse \"defib help COMMAND\" for more \
                  information about a command.\n\nExit codes:\n  \
                  0  success, or the cluster is working (even if it is at risk)\n  \
                  1  outage, or an action did not fix the problem\n  \
                  2  usage or configuration error\n  \
                  3  blocked by a safety check\n  \
                  4  the cluster state could not be determined\n  \
                  5  degraded\nWith multiple clusters, the most severe code wins (in order 2, 1, 3, 4, 5, 0)."
)]
struct CliArgs {
    /// Path to the configuration file (default: DEFIB_CONFIG, then ./defib.yaml, then /etc/defib/defib.yaml)
    #[arg(short, long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,

    /// When to use color; auto uses it on a terminal and respects NO_COLOR and CLICOLOR_FORCE
    #[arg(long, global = true, value_name = "WHEN", value_enum, default_value_t)]
    color: output::ColorChoice,

    #[command(subcommand)]
    command: Option<CliCommand>,
}

#[derive(Debug, Subcommand)]
enum CliCommand {
    /// Check all clusters once and show problems and root causes
    ///
    /// This command is read-only and does not require the daemon. It watches a healthy cluster for a few seconds, and
    /// a suspected fault for up to 20. A slow fence agent extends that to its timeout.
    ///
    /// If there is no defib.yaml, or you pass --kubeconfig, --context or --node, defib uses your kubeconfig. It
    /// discovers the control plane nodes and caches their addresses for use when the API is down.
    Check(check::CheckArgs),
    /// Check all clusters once and recommend specific improvements
    ///
    /// Like `check`, this command is read-only and works with only a kubeconfig.
    Audit(audit::AuditArgs),
    /// Check whether a node may go down now, and whether it will come back
    ///
    /// This command probes the cluster and applies the checks that protect defib's own reboots. It is read-only and
    /// does not require the daemon. It is a check and not a lock: two nodes can both get a yes.
    Preflight(preflight::PreflightArgs),
    /// Start the daemon, which monitors the clusters, records events and runs the repairs that you allow
    ///
    /// SIGTERM or Ctrl-C stops the daemon within 2 seconds. If a repair is restarting a Talos service, defib first
    /// waits for the restart to finish, because Talos would otherwise leave the service stopped. A second signal forces
    /// an immediate exit.
    ///
    /// To apply configuration changes, run `defib reload` or send SIGHUP.
    ///
    /// If defib cannot write to its journal, it reports the error and keeps monitoring, but runs no repairs. Creating a
    /// file named `pause` in the journal directory pauses automatic repairs.
    ///
    /// Events go to stdout and logs go to stderr. By default, the log contains warnings and cluster state changes. Set
    /// DEFIB_LOG to `warn`, `info` or `defib=debug` to change the log level.
    #[command(after_help = "Examples:\n  \
                      # Start the daemon\n  \
                      defib run\n\n  \
                      # Use a specific configuration file and log more detail\n  \
                      DEFIB_LOG=info defib run --config /etc/defib/defib.yaml\n\nExit codes:\n  \
                      0  stopped by a signal\n  \
                      2  usage error, or the listen address is in use\n  \
                      3  another defib process has locked the journal, or repairs the cluster")]
    Run,
    /// Show a repair plan, run it after confirmation and verify the result
    ///
    /// The plan lists the playbook and the node. Playbooks can restart a kubelet, an API server or kube-vip, transfer
    /// etcd leadership, reclaim etcd space or reboot a node. Run `defib playbook list` to see them all.
    ///
    /// If the daemon is running, it runs the playbook; otherwise this command does. Without a terminal, --yes or
    /// --dry-run is required.
    Recover(recover::RecoverArgs),
    /// Show the full diagnosis and why each playbook can or cannot run
    Explain(explain::ExplainArgs),
    /// Pause automatic repairs temporarily
    Pause(daemon_commands::PauseArgs),
    /// Resume automatic repairs
    Resume(daemon_commands::ResumeArgs),
    /// Print a login link for write access to the dashboard
    Dashboard(daemon_commands::DashboardArgs),
    /// Reload the configuration of the running daemon
    ///
    /// If the file is invalid, nothing is applied; defib lists every error with its line number and keeps the
    /// current configuration. A reload does not reset rate limits, active pauses or the playbooks' `for` timers.
    /// Repairs that need `defib ack` stay disabled. Changes to `journal`, `listen`, `logs`, `metrics`, `metrics-listen`
    /// and `names` require a restart.
    Reload(daemon_commands::ReloadArgs),
    /// Re-enable repairs that defib disabled, for example after a failed repair
    ///
    /// This does not stop the reminders of an outage. The Acknowledge button in a notification does.
    Ack(daemon_commands::AckArgs),
    /// Approve a repair that defib proposed in ask mode
    Approve(daemon_commands::ApproveArgs),
    /// Show the current cluster status from the daemon
    Status(status::StatusArgs),
    /// Show a live view of the root cause, next steps, nodes and metrics
    ///
    /// This command is read-only. It queries the daemon once per second. The view fits an 80x24 terminal; larger
    /// terminals also show graphs and events.
    ///
    /// If there is no defib.yaml, or you pass --kubeconfig, --context or --node, defib probes the cluster directly
    /// using your kubeconfig. No daemon is required and nothing is recorded.
    Top(top::TopArgs),
    /// Show past findings, decisions and actions from defib's journal
    History(history::HistoryArgs),
    /// List the incidents, with their root causes and downtime
    ///
    /// This command is read-only and does not require the daemon.
    Incidents(incidents::IncidentsArgs),
    /// Generate an incident report with the timeline, root cause and action items
    ///
    /// The report is in Markdown, and each statement cites the journal entries that support it. This command is
    /// read-only and does not require the daemon.
    Report(report::ReportArgs),
    /// List the logs and probe results saved for an incident
    Evidence(evidence::EvidenceArgs),
    /// Save a cluster's diagnosis, timeline and logs in one archive
    ///
    /// The archive is for a colleague, a bug report or an AI assistant. Secrets are masked, but masking cannot be
    /// complete, so read the files before you share them.
    ///
    /// This command changes nothing in the cluster. Without a daemon, it probes the cluster once, like `check`, and
    /// adds the journal if there is one. It also works with only a kubeconfig.
    Bundle(bundle::BundleArgs),
    /// Serve the diagnosis to an AI assistant (Model Context Protocol)
    ///
    /// Your assistant starts this command, and talks to it on stdin and stdout. The tools read the daemon's status and
    /// the journal. They cannot reach a cluster or start a repair, and defib calls no model. Secrets are masked, but
    /// masking cannot be complete.
    #[command(after_help = "Examples:\n  \
                      # The command to enter in your assistant's settings\n  \
                      defib --config /etc/defib/defib.yaml mcp\n\nExit codes:\n  \
                      0  the client closed the connection\n  \
                      2  usage or configuration error\n  \
                      4  the client did not follow the protocol")]
    Mcp,
    /// Show logs forwarded from nodes
    ///
    /// Requires log forwarding (`logs` in defib.yaml). Works even if the daemon is not running. Log forwarding is
    /// unauthenticated, so any host on the network can spoof log lines.
    Logs(logs::LogsArgs),
    /// Move a cluster's repair state to another defib instance
    Journal(journal::JournalArgs),
    /// List, show and validate playbooks
    Playbook(playbook::PlaybookArgs),
    /// Validate a configuration file or print its schema
    Config(config::ConfigArgs),
    /// Test notification delivery
    Notify(notify::NotifyArgs),
    /// Set up a cluster from a kubeconfig or a talosconfig: credentials, alerts and repairs
    Init(init::InitArgs),
    /// Create and renew defib's certificates and Proxmox API tokens
    Credentials(credentials::CredentialsArgs),
    /// Set up or remove SSH access to kubeadm, k3s and RKE2 nodes
    Node(node::NodeArgs),
    /// Save an etcd snapshot to a file, or list the scheduled backups
    ///
    /// This command reads from a single etcd member and does not change the cluster. It requires neither the daemon nor
    /// quorum, and it never leaves a partial file.
    Snapshot(snapshot::SnapshotArgs),
    /// Run a ten-second outage simulation, without a cluster or root access
    ///
    /// This command never contacts a real cluster, and every screen is marked as a simulation. With --notify, it reads
    /// only the notification receivers from defib.yaml.
    Rehearse(rehearse::RehearseArgs),
    /// Replay a recorded outage to test different playbooks or limits
    ///
    /// `defib run` saves a recording of each incident in the `recordings` directory next to the journal. This command
    /// reads no configuration file and makes no network connections. The replay stops at the first action that differs
    /// from the recording, because the recorded probe results no longer apply after that point.
    Replay(replay::ReplayArgs),
    /// Print a shell completion script
    Completions {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
}

/// The format of the output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    /// Human-readable text
    #[default]
    Text,
    /// A single JSON document
    Json,
}

/// Runs the command in the arguments. If the output cannot be written, the result is an error.
pub fn main() -> CliExit {
    let arguments = invocation::move_kubeconfig_flags_after_subcommand(std::env::args_os());
    let matches = help::with_grouped_help(CliArgs::command().bin_name("defib")).try_get_matches_from(arguments);
    let cli = match matches.and_then(|matches| CliArgs::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version are not errors.
            help::print_help_or_usage_error(&error, &CliArgs::command());
            return if error.use_stderr() {
                CliExit::UsageError
            } else {
                output::exit_code_unless_output_failed(CliExit::Success)
            };
        }
    };
    // The daemon keeps running if its stdout is closed: its records are in the journal.
    let is_daemon = matches!(cli.command, Some(CliCommand::Run));
    let exit = dispatch(cli);
    if is_daemon { exit } else { output::exit_code_unless_output_failed(exit) }
}

fn dispatch(cli: CliArgs) -> CliExit {
    let CliArgs { config, color, command } = cli;
    output::init_color(color);
    let explicit_file = config.or_else(config_from_env);
    let is_explicit = explicit_file.is_some();
    let file = &explicit_file.unwrap_or_else(default_config_path);
    let has_config = is_explicit || !matches!(file.try_exists(), Ok(false));
    let uses_kubeconfig = |args: &KubeconfigArgs| args.has_any_flag() || !has_config && args.has_kubeconfig_file();
    match command {
        None => help::print_getting_started(file, uses_kubeconfig(&KubeconfigArgs::default())),
        Some(CliCommand::Check(args)) if uses_kubeconfig(&args.kubeconfig_args) => check::main_with_kubeconfig(&args),
        Some(CliCommand::Check(args)) if !has_config => match init::default_talosconfig() {
            Some(talosconfig) => check::main_with_talosconfig(&args, talosconfig).unwrap_or_else(|exit| exit),
            None => dispatch_with_config_file(CliCommand::Check(args), file),
        },
        Some(CliCommand::Audit(args)) if uses_kubeconfig(&args.kubeconfig_args) => audit::main_with_kubeconfig(&args),
        Some(CliCommand::Top(args)) if uses_kubeconfig(&args.kubeconfig_args) => top::main_with_kubeconfig(&args),
        Some(CliCommand::Bundle(args)) if uses_kubeconfig(&args.kubeconfig_args) => bundle::main_with_kubeconfig(&args),
        Some(command) => dispatch_with_config_file(command, file),
    }
}

fn dispatch_with_config_file(command: CliCommand, file: &Path) -> CliExit {
    match command {
        CliCommand::Completions { shell } => help::print_completions(CliArgs::command(), shell),
        CliCommand::Check(args) => {
            run_with_config_and_warnings(file, |config, playbooks| check::main(&args, config, playbooks))
        }
        CliCommand::Audit(args) => {
            run_with_config_and_warnings(file, |config, playbooks| audit::main(&args, config, playbooks))
        }
        CliCommand::Preflight(args) => {
            run_with_config_and_warnings(file, |config, _| preflight::main(&args, config).unwrap_or_else(|exit| exit))
        }
        CliCommand::Config(args) => config::main(&args, file),
        CliCommand::Reload(args) => {
            let exit = run_with_config_and_warnings(file, |config, _| daemon_commands::run_reload(&args, &config));
            if exit == CliExit::UsageError {
                print_error(
                    "defib: the configuration was not reloaded; a running daemon keeps its current configuration",
                );
            }
            exit
        }
        CliCommand::Playbook(args) => playbook::main(&args, file),
        CliCommand::Init(args) => init::main(&args),
        CliCommand::Credentials(args) => credentials::main(&args, file),
        CliCommand::Node(args) => run_with_config(file, |config, _| node::main(&args, &config)),
        CliCommand::Journal(args) => run_with_config(file, |config, _| journal::main(&args, &config)),
        CliCommand::Rehearse(args) => rehearse::main(&args, file),
        CliCommand::Replay(args) => replay::main(&args),
        CliCommand::Run => run_with_config(file, run::main),
        CliCommand::Recover(args) => {
            run_with_config_and_warnings(file, |config, playbooks| recover::main(args, config, playbooks))
        }
        CliCommand::Snapshot(args) => run_with_config_and_warnings(file, |config, _| snapshot::main(&args, &config)),
        CliCommand::Explain(args) => {
            run_with_lenient_config(file, |config, playbooks| explain::main(&args, config, playbooks))
        }
        CliCommand::Dashboard(args) => {
            run_with_lenient_config(file, |config, _| daemon_commands::run_dashboard(&args, &config))
        }
        CliCommand::Pause(args) => run_with_lenient_config(file, |config, _| daemon_commands::run_pause(args, &config)),
        CliCommand::Resume(args) => {
            run_with_lenient_config(file, |config, _| daemon_commands::run_resume(args, &config))
        }
        CliCommand::Approve(args) => {
            run_with_lenient_config(file, |config, _| daemon_commands::run_approve(args, &config))
        }
        CliCommand::Ack(args) => run_with_lenient_config(file, |config, _| daemon_commands::run_ack(args, &config)),
        CliCommand::Status(args) => run_with_lenient_config(file, |config, _| status::main(&args, &config)),
        CliCommand::Top(args) => run_with_lenient_config(file, |config, _| top::main(&args, &config)),
        CliCommand::Notify(args) => run_with_config(file, |config, _| notify::main(&args, &config)),
        CliCommand::Incidents(args) => run_with_lenient_config(file, |config, _| incidents::main(&args, &config)),
        CliCommand::Report(args) => {
            run_with_lenient_config(file, |config, playbooks| report::main(&args, &config, &playbooks))
        }
        CliCommand::Evidence(args) => run_with_lenient_config(file, |config, _| evidence::main(&args, &config)),
        // These need a valid configuration, because it names the credentials that they must mask.
        CliCommand::Bundle(args) => run_with_config(file, |config, playbooks| bundle::main(&args, &config, &playbooks)),
        CliCommand::Mcp => run_with_config(file, mcp::main),
        CliCommand::Logs(args) => run_with_lenient_config(file, |config, _| logs::main(&args, &config)),
        CliCommand::History(args) => run_with_lenient_config(file, |config, _| history::main(&args, &config)),
    }
}

fn config_from_env() -> Option<PathBuf> {
    std::env::var_os(CONFIG_ENV_VAR).filter(|file| !file.is_empty()).map(PathBuf::from)
}

/// Returns the configuration path to use if none is given. An inaccessible file counts as existing, so that the error
/// says why it cannot be read.
fn default_config_path() -> PathBuf {
    let exists = |file: &&str| !matches!(Path::new(file).try_exists(), Ok(false));
    [DEFAULT_CONFIG_FILE, SYSTEM_CONFIG_PATH].into_iter().find(exists).unwrap_or(DEFAULT_CONFIG_FILE).into()
}

/// Runs a command with the configuration and the playbooks, or shows everything that is wrong with them.
fn run_with_config(file: &Path, command: impl FnOnce(Config, Vec<Playbook>) -> CliExit) -> CliExit {
    match load_config(file) {
        Ok((config, playbooks)) => command(config, playbooks),
        Err(problems) => report_config_problems(file, &problems),
    }
}

/// Like [`run_with_config`], but tolerates an invalid file. For commands that talk to the daemon or read its journal:
/// the running daemon still uses the valid configuration that it read before, and operators must be able to pause it.
fn run_with_lenient_config(file: &Path, command: impl FnOnce(Config, Vec<Playbook>) -> CliExit) -> CliExit {
    let problems = match load_config(file) {
        Ok((config, playbooks)) => return command(config, playbooks),
        Err(problems) => problems,
    };
    let Some(config) = load_config_lenient(file) else { return report_config_problems(file, &problems) };
    let Ok(playbooks) = playbooks::load_playbooks(playbooks::BUILTIN_PLAYBOOKS, None) else {
        return report_config_problems(file, &problems);
    };
    let file = shell_quote(file);
    print_error(&format!(
        "defib: {file} is invalid. A running daemon keeps its current configuration. To see the errors, run: {} \
         --config {file} config check",
        program_name()
    ));
    command(config, playbooks)
}

fn load_config(file: &Path) -> Result<(Config, Vec<Playbook>), YamlErrors> {
    let watchdog = warn_if_slow(file);
    let result = engine_settings_from_config::load_config_and_playbooks(file, |dir| {
        playbooks::load_playbooks(playbooks::BUILTIN_PLAYBOOKS, dir)
    });
    drop(watchdog);
    result
}

/// Prints all problems. If there is no configuration at all, also says how to get one.
fn report_config_problems(file: &Path, problems: &YamlErrors) -> CliExit {
    if file == Path::new(DEFAULT_CONFIG_FILE) && matches!(file.try_exists(), Ok(false)) {
        print_error(&format!(
            "defib: no configuration found (tried ./{DEFAULT_CONFIG_FILE} and {SYSTEM_CONFIG_PATH})."
        ));
        if let Some(error) = KubeconfigArgs::default().missing_kubeconfig_error() {
            print_error(&format!("defib: {error}"));
        }
        print_error("To create defib.yaml, see `defib init --help`.");
        print_error("`defib check`, `defib audit` and `defib top` also work with only a kubeconfig.");
        print_error("They read it from --kubeconfig, KUBECONFIG or ~/.kube/config.");
        print_error("`defib check` also works with only a talosconfig, from TALOSCONFIG or ~/.talos/config.");
        print_error(&format!("If defib.yaml is elsewhere, pass --config FILE or set {CONFIG_ENV_VAR}."));
        print_error("If defib runs on another host, run this command there.");
    } else {
        print_error(&problems.to_string());
    }
    CliExit::UsageError
}

/// Prints which file is being read if that takes long, unless the returned sender is dropped first. A hung disk reports
/// no error.
fn warn_if_slow(file: &Path) -> std::sync::mpsc::Sender<()> {
    let (watchdog, done) = std::sync::mpsc::channel();
    let file = file.to_owned();
    std::thread::spawn(move || {
        if done.recv_timeout(SLOW_READ_THRESHOLD) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
            print_error(&format!(
                "defib: still reading {} and the files it refers to; the disk may be unresponsive",
                file.display()
            ));
        }
    });
    watchdog
}

/// Like [`run_with_config`], for commands that contact the clusters. Also warns about problems in the files that the
/// configuration names, but still runs the command.
fn run_with_config_and_warnings(file: &Path, command: impl FnOnce(Config, Vec<Playbook>) -> CliExit) -> CliExit {
    run_with_config(file, |config, playbooks| {
        let watchdog = warn_if_slow(file);
        credentials::print_credential_problems(&config);
        drop(watchdog);
        let warnings = engine_settings_from_config::config_warnings(&config, &playbooks);
        // The configuration of a rehearsal is generated, so the operator cannot correct it.
        if !warnings.is_empty() && !has_simulation_journal(&config) {
            warnings.iter().for_each(|text| print_error(&format!("defib: {text}")));
        }
        command(config, playbooks)
    })
}

/// Returns the command line that invokes defib with the same configuration.
fn defib_command_prefix(config: &Config) -> String {
    if config.file == default_config_path() {
        program_name().to_owned()
    } else {
        format!("{} --config {}", program_name(), shell_quote(&config.file))
    }
}

fn parse_duration(text: &str) -> Result<std::time::Duration, String> {
    humantime::parse_duration(text).map_err(|_| "expected a duration such as 30s, 30m or 2h".to_owned())
}

fn shell_quote(path: &Path) -> String {
    let path = path.display().to_string();
    let is_safe = |ch: char| ch.is_alphanumeric() || "/._-+:@%,=".contains(ch);
    if !path.is_empty() && path.chars().all(is_safe) { path } else { format!("'{}'", path.replace('\'', "'\\''")) }
}

/// Reports a journal that cannot be read. A missing journal is not a usage error.
fn report_journal_error(error: &JournalError) -> CliExit {
    match error {
        JournalError::Missing(_) => {
            print_error(&format!(
                "defib: {error}; `defib run` creates the journal. If defib has run before, check that you are using \
                 the same configuration file"
            ));
            CliExit::StateUnknown
        }
        JournalError::DataLost { .. } | JournalError::Sqlite { .. } => {
            print_error_chain(error);
            CliExit::StateUnknown
        }
        _ => {
            print_error_chain(error);
            CliExit::UsageError
        }
    }
}

/// Starts logging to stderr. The filter is `DEFIB_LOG`, or else `default_filter`.
fn init_logging(default_filter: &str) {
    let directives = std::env::var("DEFIB_LOG").unwrap_or_default();
    let filter =
        tracing_subscriber::EnvFilter::try_new(if directives.is_empty() { default_filter } else { &directives });
    let filter = filter.unwrap_or_else(|error| {
        print_error(&format!(
            "defib: invalid DEFIB_LOG {directives:?} ({error}); using the default. Valid values include warn, info \
             and defib=debug"
        ));
        tracing_subscriber::EnvFilter::new(default_filter)
    });
    // The subscriber would report a failed write with `eprintln!`, which panics if stderr is not writable.
    let subscriber = tracing_subscriber::fmt()
        .log_internal_errors(false)
        .with_env_filter(filter)
        .with_writer(|| SingleLineWriter(std::io::stderr()))
        .finish();
    if let Err(error) = tracing::subscriber::set_global_default(subscriber) {
        print_error_chain(&error);
    }
}

fn build_tokio_runtime() -> Result<tokio::runtime::Runtime, CliExit> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| {
        print_error_chain(&error);
        CliExit::StateUnknown
    })
}

/// Prints an error with all its causes, each once.
fn print_error_chain(error: &dyn std::error::Error) {
    print_error(&format!("defib: {}", format_error_chain(error)));
}

/// Prints `value` as indented JSON.
fn print_json(value: &impl serde::Serialize) -> CliExit {
    match serde_json::to_string_pretty(value) {
        Ok(text) => {
            print_line(&text);
            CliExit::Success
        }
        Err(error) => {
            print_error_chain(&error);
            CliExit::UsageError
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_paths_for_the_shell() {
        assert_eq!(shell_quote(Path::new("/etc/defib/prod.yaml")), "/etc/defib/prod.yaml");
        assert_eq!(shell_quote(Path::new("my lab's.yaml")), r"'my lab'\''s.yaml'");
    }
}
