//! The command line: arguments → a command → an exit code. Each command has its own file.

mod audit;
mod call;
mod check;
mod command;
mod config;
mod credentials;
mod evidence;
mod exit;
mod explain;
mod help;
mod history;
mod incident;
mod init;
mod logs;
mod notify;
mod playbook;
mod recover;
mod rehearse;
mod replay;
mod report;
mod run;
mod said;
mod snapshot;
mod status;
mod top;

use std::path::{Path, PathBuf};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use defib_engine::playbook::Playbook;

use crate::compose;
use crate::config::{ClusterConfig, Config, load_config_lenient};
use crate::journal::{JournalError, JournalReader};
use crate::playbook as playbooks;
use crate::report::{COLUMNS, wrap};
use crate::sanitize::{SingleLineWriter, format_error_chain};
use crate::yaml::{YamlErrors, suggest_or_list};
pub use exit::Exit;
use said::{error_line, out, sentence, show};
pub use status::status_screen;

/// The default configuration.
const CONFIG: &str = "defib.yaml";
/// The service's configuration. It is read if the current folder has none.
const INSTALLED: &str = "/etc/defib/defib.yaml";
/// The environment variable that may name another one.
const CONFIG_VARIABLE: &str = "DEFIB_CONFIG";
/// Reading the configuration and its files takes milliseconds. After this time a message says what is being read.
const READ_WITHIN: std::time::Duration = std::time::Duration::from_secs(2);

/// Watches Kubernetes control planes from outside, names the cause of an outage, and gets the API back.
#[derive(Debug, Parser)]
#[command(
    name = "defib",
    version,
    about,
    max_term_width = 80,
    after_help = "In an outage:\n  \
        defib top         what is wrong, why, and what to do, live\n  \
        defib check       the same once, if no daemon runs\n  \
        defib recover     a plan of repair; defib asks before it acts\n\n\
        Without a cluster:\n  \
        defib rehearse    a real outage, played on a model in ten seconds\n\n\
        Flags and examples of one command: defib help COMMAND\n\n\
        Exit codes:\n  \
        0  healthy, at risk, recovered or done\n  \
        1  outage, or an action that did not help\n  \
        2  wrong use or configuration\n  \
        3  blocked by a safety check\n  \
        4  unknown\n  \
        5  degraded\n\
        With several clusters the most serious code counts, in the order 2, 1, 3, 4, 5, 0."
)]
struct Typed {
    /// The configuration; else the one in DEFIB_CONFIG, else ./defib.yaml, else /etc/defib/defib.yaml
    #[arg(short, long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,

    /// When to use colour; auto: on a terminal, as NO_COLOR and CLICOLOR_FORCE allow
    #[arg(long, global = true, value_name = "WHEN", value_enum, default_value_t)]
    color: said::Colour,

    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Look at every cluster once: what is wrong, and why
    ///
    /// It changes nothing, on the clusters or here, needs no daemon, and takes at most about 5 seconds. If Proxmox
    /// refuses a token, it takes some seconds more.
    Check(check::Typed),
    /// Look at every cluster once: what to improve on a quiet day, with the exact change
    ///
    /// It changes nothing, like `check`.
    Audit(audit::Typed),
    /// Watch the clusters, keep a journal, and act where the configuration allows it
    ///
    /// SIGTERM and Ctrl-C stop it within 2 seconds. If Talos restarts a service for defib at that moment, defib waits
    /// for the end, because Talos would leave the service stopped. A second signal does not wait.
    ///
    /// After a change to the configuration, run `defib reload`, or send SIGHUP.
    ///
    /// If defib cannot write its journal, it only observes, and says so. A file named `pause` in the journal's folder
    /// pauses it.
    ///
    /// What happens goes to stdout, the program's own log to stderr. By default the log has warnings, and how each
    /// cluster is whenever that changes. DEFIB_LOG sets another level: `warn`, `info`, or `defib=debug`.
    #[command(after_help = "Examples:\n  \
        defib run\n  \
        DEFIB_LOG=info defib run --config /etc/defib/defib.yaml\n\n\
        Exit codes: 0 ended by a signal, 2 misuse or an address that is taken, 3 another defib holds the journal")]
    Run,
    /// Show a plan of repair, ask you, act, and check the effect
    ///
    /// The plan names the playbook and the node. Playbooks restart a kubelet, an API server or kube-vip, move etcd's
    /// leader, make room in etcd, or reboot a machine; `defib playbook list` shows them.
    ///
    /// The daemon does it where one runs; otherwise this process does. Without a terminal it cannot ask: say --yes or
    /// --dry-run.
    Recover(recover::Typed),
    /// Explain why defib acts or waits: every cause, and what each playbook waits for
    Explain(explain::Typed),
    /// Stop defib from starting anything by itself for a while
    Pause(command::Pause),
    /// End a pause
    Resume(command::Resume),
    /// Print a link to the dashboard with which a browser may also act
    Dashboard(command::Dashboard),
    /// Load the changed configuration into the running daemon
    ///
    /// defib takes the whole file, or shows every mistake with its line and goes on as it was. Limits, pauses, stops
    /// and the ages of findings stay. `journal`, `listen`, `logs`, `metrics`, `metrics-listen` and `names` need a
    /// restart.
    Reload(command::Reload),
    /// Let defib act again after it stopped itself (`explain` shows why), or after its journal was lost
    Ack(command::Ack),
    /// Start a repair that defib proposed in mode ask
    Approve(command::Approve),
    /// Show an outage on one screen, as the daemon sees it
    Status(status::Typed),
    /// Show the live screen: cause, steps, nodes and figures
    ///
    /// It asks the daemon once a second, never a cluster, and changes nothing. 80 columns and 24 rows are enough; a
    /// larger terminal also gets graphs and events.
    Top(top::Typed),
    /// Show what was found, decided and done, from the journal
    History(history::Typed),
    /// Write a report of an incident, for people who were not there: what happened, why, and what is left to do
    ///
    /// It is Markdown, and every sentence names the rows of the journal that it rests on. It needs no daemon, and
    /// changes nothing.
    Report(report::Typed),
    /// Show which logs and recordings were kept of an incident
    Evidence(evidence::Typed),
    /// Show the log lines that a machine has sent to defib, and when the last one came
    ///
    /// It needs `logs` in the configuration, and no daemon. Anybody on the network can send a line.
    Logs(logs::Typed),
    /// List, show and check playbooks
    Playbook(playbook::Typed),
    /// Check a configuration, or print its schema
    Config(config::Typed),
    /// Try whether notifications arrive
    Notify(notify::Typed),
    /// Write a first configuration from a talosconfig
    Init(init::Typed),
    /// Make credentials for defib: client certificates, and tokens for Proxmox
    Credentials(credentials::Typed),
    /// Save a snapshot of a cluster's etcd to a file, checked against its own hash
    ///
    /// It changes nothing on the cluster, asks one member, needs no daemon and no quorum. The file is whole or absent.
    Snapshot(snapshot::Typed),
    /// Play an outage on a modelled cluster: no cluster, no root, ten seconds
    ///
    /// It reaches no cluster, and says on every screen that it is a model. With --notify it reads from defib.yaml who
    /// gets messages, and nothing else.
    Rehearse(rehearse::Typed),
    /// Play a recorded outage again with other playbooks or limits: what would defib do differently?
    ///
    /// `defib run` keeps one for each incident, in the folder `recordings` beside the journal. It reads no
    /// configuration and reaches nobody. It ends at the first action that differs: from there the recorded answers no
    /// longer fit.
    Replay(replay::Typed),
    /// Print the completions for a shell
    Completions {
        /// Which shell.
        shell: clap_complete::Shell,
    },
}

/// The format of the output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Output {
    /// For people.
    #[default]
    Text,
    /// For programs: one JSON document.
    Json,
}

/// Runs the command in the arguments. If the output cannot be written, the result is an error.
#[must_use]
pub fn main() -> Exit {
    let matches = help::grouped(Typed::command()).try_get_matches();
    let typed = match matches.and_then(|matches| Typed::from_arg_matches(&matches)) {
        Ok(typed) => typed,
        Err(error) => {
            // Help and version are no mistakes. clap writes each to the right stream.
            said::wrote(error.print());
            return if error.use_stderr() { Exit::Misuse } else { said::all(Exit::Well) };
        }
    };
    // A daemon goes on if nobody reads its output any more: its records are in the journal.
    let daemon = matches!(typed.command, Some(Command::Run));
    let exit = command(typed);
    if daemon { exit } else { said::all(exit) }
}

fn command(typed: Typed) -> Exit {
    let Typed { config, color, command } = typed;
    said::choose(color);
    let file = &config.or_else(named).unwrap_or_else(unnamed);
    let Some(command) = command else { return help::first(file) };
    match command {
        Command::Completions { shell } => help::completions(Typed::command(), shell),
        Command::Check(typed_check) => told(file, |config, playbooks| check::main(&typed_check, config, playbooks)),
        Command::Audit(typed_audit) => told(file, |config, playbooks| audit::main(&typed_audit, config, playbooks)),
        Command::Config(typed_config) => config::main(&typed_config, file),
        Command::Reload(typed_reload) => {
            let exit = told(file, |config, _| command::reload(&typed_reload, &config));
            if exit == Exit::Misuse {
                error_line("defib: nothing was loaded; a daemon that runs goes on as it was");
            }
            exit
        }
        Command::Playbook(typed_playbook) => playbook::main(&typed_playbook, file),
        Command::Init(typed_init) => init::main(&typed_init),
        Command::Credentials(typed_credentials) => credentials::main(&typed_credentials, file),
        Command::Rehearse(typed_rehearse) => rehearse::main(&typed_rehearse, file),
        Command::Replay(typed_replay) => replay::main(&typed_replay),
        Command::Run => with(file, run::main),
        Command::Recover(typed_recover) => {
            told(file, |config, playbooks| recover::main(typed_recover, config, playbooks))
        }
        Command::Snapshot(typed_snapshot) => told(file, |config, _| snapshot::main(&typed_snapshot, &config)),
        Command::Explain(typed_explain) => {
            beside(file, |config, playbooks| explain::main(&typed_explain, config, playbooks))
        }
        Command::Dashboard(typed_dashboard) => beside(file, |config, _| command::dashboard(&typed_dashboard, &config)),
        Command::Pause(typed_pause) => beside(file, |config, _| command::pause(typed_pause, &config)),
        Command::Resume(typed_resume) => beside(file, |config, _| command::resume(typed_resume, &config)),
        Command::Approve(typed_approve) => beside(file, |config, _| command::approve(typed_approve, &config)),
        Command::Ack(typed_ack) => beside(file, |config, _| command::ack(typed_ack, &config)),
        Command::Status(typed_status) => beside(file, |config, _| status::main(&typed_status, &config)),
        Command::Top(typed_top) => beside(file, |config, _| top::main(&typed_top, &config)),
        Command::Notify(typed_notify) => with(file, |config, _| notify::main(&typed_notify, &config)),
        Command::Report(typed_report) => {
            beside(file, |config, playbooks| report::main(&typed_report, &config, &playbooks))
        }
        Command::Evidence(typed_evidence) => beside(file, |config, _| evidence::main(&typed_evidence, &config)),
        Command::Logs(typed_logs) => beside(file, |config, _| logs::main(&typed_logs, &config)),
        Command::History(typed_history) => beside(file, |config, _| history::main(&typed_history, &config)),
    }
}

/// The configuration that the environment variable names.
fn named() -> Option<PathBuf> {
    std::env::var_os(CONFIG_VARIABLE).filter(|file| !file.is_empty()).map(PathBuf::from)
}

/// The configuration to use if none is named. A file that this user may not see counts as existing, so that the error
/// says why it cannot be read.
fn unnamed() -> PathBuf {
    let is_there = |file: &&str| !matches!(Path::new(file).try_exists(), Ok(false));
    [CONFIG, INSTALLED].into_iter().find(is_there).unwrap_or(CONFIG).into()
}

/// Runs a command with the configuration and the playbooks, or shows everything that is wrong with them.
fn with(file: &Path, command: impl FnOnce(Config, Vec<Playbook>) -> Exit) -> Exit {
    match read(file) {
        Ok((config, playbooks)) => command(config, playbooks),
        Err(problems) => refused(file, &problems),
    }
}

/// For commands to a daemon, and commands that read its records. They also work while the file has mistakes: the
/// running daemon still uses the valid configuration that it read before, and people must be able to pause it.
fn beside(file: &Path, command: impl FnOnce(Config, Vec<Playbook>) -> Exit) -> Exit {
    let problems = match read(file) {
        Ok((config, playbooks)) => return command(config, playbooks),
        Err(problems) => problems,
    };
    let shipped = || playbooks::load_playbooks(playbooks::BUILTIN_PLAYBOOKS, None).ok();
    let Some((config, playbooks)) = load_config_lenient(file).and_then(|config| Some((config, shipped()?))) else {
        return refused(file, &problems);
    };
    let file = quoted(file);
    error_line(&format!(
        "defib: {file} has mistakes. A daemon that runs goes on with what it read before. To see the mistakes: \
         defib --config {file} config check"
    ));
    command(config, playbooks)
}

fn read(file: &Path) -> Result<(Config, Vec<Playbook>), YamlErrors> {
    let reads = watched(file);
    let read = compose::read(file, |folder| playbooks::load_playbooks(playbooks::BUILTIN_PLAYBOOKS, folder));
    drop(reads);
    read
}

/// Shows everything that is wrong. If there is no configuration at all, it also says how to get one.
fn refused(file: &Path, problems: &YamlErrors) -> Exit {
    let hint = if file == Path::new(CONFIG) && !file.exists() {
        format!(
            "; there is no {INSTALLED} either. If defib runs on another host, type this there. Else name a file with --config FILE or {CONFIG_VARIABLE}, or write one: defib init --help"
        )
    } else {
        String::new()
    };
    error_line(&format!("{problems}{hint}"));
    Exit::Misuse
}

/// Prints which file is being read if that takes long, until the result is dropped. A disk that hangs reports no error.
fn watched(file: &Path) -> std::sync::mpsc::Sender<()> {
    let (reads, ended) = std::sync::mpsc::channel();
    let file = file.to_owned();
    std::thread::spawn(move || {
        if ended.recv_timeout(READ_WITHIN) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
            error_line(&format!(
                "defib: still reading {} and the files that it names: does their disk answer?",
                file.display()
            ));
        }
    });
    reads
}

/// The same for commands that contact the clusters. It also reports faults in the files that the configuration names.
/// The command still runs with the rest.
fn told(file: &Path, command: impl FnOnce(Config, Vec<Playbook>) -> Exit) -> Exit {
    with(file, |config, playbooks| {
        let reads = watched(file);
        credentials::tell(&config);
        drop(reads);
        let warnings = compose::warnings(&config, &playbooks);
        // The configuration of a rehearsal is generated, so the reader cannot correct it.
        if !warnings.is_empty() && !is_model(&config) {
            warnings.iter().for_each(|text| error_line(&format!("defib: {text}")));
        }
        command(config, playbooks)
    })
}

/// Prints the lines of a screen. Continuation lines are indented.
fn wrapped(lines: impl Iterator<Item = String>) {
    for line in lines {
        let indent = line.len() - line.trim_start().len() + 4;
        wrap(&line, indent, COLUMNS).iter().for_each(|line| show(line));
    }
}

/// How to call this program again with the same configuration.
fn again(config: &Config) -> String {
    if config.file == unnamed() { "defib".to_owned() } else { format!("defib --config {}", quoted(&config.file)) }
}

/// Reads a duration from the command line.
fn duration(text: &str) -> Result<std::time::Duration, String> {
    humantime::parse_duration(text).map_err(|_| "it is not a duration such as 30s, 30m or 2h".to_owned())
}

/// A path, quoted for a shell.
fn quoted(path: &Path) -> String {
    let path = path.display().to_string();
    let plain = |letter: char| letter.is_alphanumeric() || "/._-+:@%,=".contains(letter);
    if !path.is_empty() && path.chars().all(plain) { path } else { format!("'{}'", path.replace('\'', "'\\''")) }
}

/// Reports an unknown cluster, with the clusters that the configuration has.
fn known(name: &str, config: &Config) -> Result<(), Exit> {
    let names: Vec<_> = config.clusters.iter().map(|cluster| cluster.name.as_str()).collect();
    if names.contains(&name) {
        return Ok(());
    }
    error_line(&format!(
        "defib: no cluster {name} in {}; {}",
        config.file.display(),
        suggest_or_list(name, &names, "it has")
    ));
    Err(Exit::Misuse)
}

/// The name under which the journal is read for `--cluster`. The cluster may have been renamed or removed since.
fn recorded_cluster(name: &str, config: &Config) -> Result<String, Exit> {
    let recorded = || {
        let reader = JournalReader::open(&config.journal_dir).ok()?;
        let has_rows = !reader.recent_records(1, Some(name), &[]).ok()?.rows.is_empty();
        if has_rows { Some(name.to_owned()) } else { reader.renames().ok()?.successor(name).map(str::to_owned) }
    };
    let is_former = !name.is_empty() && config.clusters.iter().all(|cluster| cluster.name != name);
    is_former.then(recorded).flatten().map_or_else(|| known(name, config).map(|()| name.to_owned()), Ok)
}

/// Whether the journal belongs to a rehearsal.
fn is_model(config: &Config) -> bool {
    JournalReader::open(&config.journal_dir).is_ok_and(|reader| reader.is_model())
}

/// Refuses a configuration whose journal belongs to a rehearsal. Its addresses are invented, and an answer from one of
/// them would be mistaken for the model's.
fn real(config: &Config) -> Result<(), Exit> {
    if !is_model(config) {
        return Ok(());
    }
    let (file, journal) = (config.file.display(), config.journal_dir.display());
    error_line(&format!(
        "defib: MODEL: this command is for real clusters, so nothing is done. A rehearsal belongs to\n\
         {journal}\n\
         While it runs:  defib --config {file} status\n\
         Afterwards:     defib --config {file} history\n\
         To keep it up:  defib rehearse STORY --keep"
    ));
    Err(Exit::Misuse)
}

/// The named cluster, or the only one.
fn the_one<'a>(named: Option<&str>, config: &'a Config) -> Result<&'a ClusterConfig, Exit> {
    match (named, config.clusters.as_slice()) {
        (Some(name), clusters) => {
            known(name, config)?;
            clusters.iter().find(|one| one.name == name).ok_or(Exit::Misuse)
        }
        (None, [only]) => Ok(only),
        (None, several) => {
            let names: Vec<_> = several.iter().map(|cluster| cluster.name.as_str()).collect();
            error_line(&format!("defib: which cluster? name one with --cluster: {}", names.join(", ")));
            Err(Exit::Misuse)
        }
    }
}

/// Reports an unknown node, with the nodes that the cluster has.
fn known_node(name: &str, cluster: &ClusterConfig) -> Result<(), Exit> {
    let names: Vec<_> = cluster.nodes.iter().map(|node| node.name.as_str()).collect();
    if names.contains(&name) {
        return Ok(());
    }
    error_line(&format!("defib: no node {name} in {}; {}", cluster.name, suggest_or_list(name, &names, "it has")));
    Err(Exit::Misuse)
}

/// Reports a journal that cannot be read. A missing journal is no misuse: its state is unknown.
fn unread(error: &JournalError) -> Exit {
    match error {
        JournalError::Missing(_) => {
            error_line(&format!("defib: {error}; has defib run ever started with this configuration?"));
            Exit::CannotTell
        }
        JournalError::Lost { .. } => {
            complain(error);
            Exit::CannotTell
        }
        _ => {
            complain(error);
            Exit::Misuse
        }
    }
}

/// Starts the program's own log on stderr. The filter is DEFIB_LOG, or `usual`.
fn log(usual: &str) {
    let wanted = std::env::var("DEFIB_LOG").unwrap_or_default();
    let filter = tracing_subscriber::EnvFilter::try_new(if wanted.is_empty() { usual } else { &wanted });
    let filter = filter.unwrap_or_else(|error| {
        error_line(&format!(
            "defib: DEFIB_LOG {wanted:?}: {error}; the default counts. It may be warn, info or defib=debug"
        ));
        tracing_subscriber::EnvFilter::new(usual)
    });
    let subscriber =
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| SingleLineWriter(std::io::stderr())).finish();
    if let Err(error) = tracing::subscriber::set_global_default(subscriber) {
        complain(&error);
    }
}

/// An event loop on one thread.
fn runtime() -> Result<tokio::runtime::Runtime, Exit> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| {
        complain(&error);
        Exit::CannotTell
    })
}

/// Prints an error with all its causes, each once.
fn complain(error: &dyn std::error::Error) {
    error_line(&format!("defib: {}", format_error_chain(error)));
}

/// JSON for programs, indented.
fn out_json(value: &impl serde::Serialize) -> Exit {
    match serde_json::to_string_pretty(value) {
        Ok(text) => {
            out(&text);
            Exit::Well
        }
        Err(error) => {
            complain(&error);
            Exit::Misuse
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_typed_as_a_shell_takes_it() {
        assert_eq!(quoted(Path::new("/etc/defib/prod.yaml")), "/etc/defib/prod.yaml");
        assert_eq!(quoted(Path::new("my lab's.yaml")), r"'my lab'\''s.yaml'");
    }
}
