//! `defib check`: probes without the daemon.

mod checker;

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use defib_config::Config;
use defib_engine::playbook::Playbook;
use defib_engine::time::HumanDuration;
use defib_presentation::api::{CheckReport, ClusterStateJson, HealthLevel};
use defib_presentation::report::status_screen;
use tokio::time::Instant;

use self::checker::PATIENCE;
pub(super) use self::checker::{ClusterChecker, fetch_daemon_states, probe_and_diagnose_once};
use super::discovered_config::{self, DiscoveredConfig};
use super::invocation::program_name;
use super::kubeconfig_args::KubeconfigArgs;
use super::{
    CliExit, OutputFormat, build_tokio_runtime, defib_command_prefix, has_simulation_journal, print_error, print_json,
    print_styled_line, reject_simulation_journal, require_configured_cluster, status,
};

/// How long `--wait` waits by default: longer than a kubelet's longest back-off and a reboot together.
pub(super) const DEFAULT_WAIT_TIMEOUT: Duration = Duration::from_secs(600);
/// The interval between passes of `--wait` is a quarter of the elapsed time, within these bounds.
const MIN_WAIT_INTERVAL: Duration = Duration::from_secs(3);
const MAX_WAIT_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  defib check\n  \
                  defib check --context prod\n  \
                  defib check --kubeconfig admin.conf --node 192.0.2.1 --node 192.0.2.2\n  \
                  defib check --wait healthy --timeout 5m && echo 'continue with the next node'\n  \
                  defib check --cluster prod --output json | jq '.[0].root'\n\nExit codes: 0 healthy or at risk, 1 \
                  outage, 2 usage error, 4 cluster state unknown or a failure still pending, 5 degraded (or at risk \
                  with --strict). With --wait, the exit code is 0 once the state is reached. On timeout, the exit code \
                  reflects the last check")]
pub(super) struct CheckArgs {
    /// Limit the output to this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
    /// Also exit with code 5 if a cluster is at risk
    #[arg(long)]
    strict: bool,
    /// Keep watching until all clusters reach this state
    #[arg(long, value_name = "STATE", value_enum)]
    wait: Option<WaitCondition>,
    /// Timeout for --wait, such as 90s or 1h (default: 10m)
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = super::parse_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    pub(super) kubeconfig_args: KubeconfigArgs,
}

/// What `--wait` waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum WaitCondition {
    /// All nodes are healthy (with --strict, the cluster must also not be at risk)
    Healthy,
    /// The cluster is available, even if degraded
    Usable,
}

impl CheckArgs {
    pub(super) fn new(cluster: Option<String>, output: OutputFormat, strict: bool) -> CheckArgs {
        CheckArgs { cluster, output, strict, wait: None, timeout: None, kubeconfig_args: KubeconfigArgs::default() }
    }

    /// The exit code for one cluster.
    fn exit_code(&self, report: &CheckReport) -> CliExit {
        self.exit_code_at(report.state.headline.health_level, report.has_pending_failure)
    }

    fn exit_code_at(&self, level: HealthLevel, has_pending_failure: bool) -> CliExit {
        match level {
            HealthLevel::Risk | HealthLevel::Degraded if self.wait == Some(WaitCondition::Usable) => CliExit::Success,
            HealthLevel::Healthy | HealthLevel::Risk
                if self.wait != Some(WaitCondition::Usable) && has_pending_failure =>
            {
                CliExit::StateUnknown
            }
            level => CliExit::from_health_level(level, self.strict),
        }
    }
}

pub(super) fn main(args: &CheckArgs, mut config: Config, playbooks: Vec<Playbook>) -> CliExit {
    let daemon_running = defib_journal::writer_pid(&config.journal_dir).is_some();
    // A rehearsal suggests this command as a next step, so it must not fail there.
    if daemon_running && args.output == OutputFormat::Text && args.wait.is_none() && has_simulation_journal(&config) {
        print_error("defib: a simulated cluster cannot be probed; showing `defib status` instead");
        return status::main(&status::StatusArgs::default(), &config);
    }
    if let Err(exit) = reject_simulation_journal(&config) {
        return exit;
    }
    let has_multiple_clusters = match retain_selected_cluster(args.cluster.as_deref(), &mut config) {
        Ok(has_multiple_clusters) => has_multiple_clusters,
        Err(exit) => return exit,
    };
    let runtime = match build_tokio_runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    if !daemon_running {
        bind_warnings(&config).for_each(|text| print_error(&format!("warning: {text}")));
    }
    let reports = runtime.block_on(check_until_condition(args, &config, has_multiple_clusters, playbooks));
    print_reports(args, &reports, &defib_command_prefix(&config), daemon_running)
}

/// Checks the cluster that `kubectl` would use.
pub(super) fn main_with_kubeconfig(args: &CheckArgs) -> CliExit {
    let result = DiscoveredConfig::discover(&args.kubeconfig_args, args.cluster.as_deref()).and_then(|discovered| {
        let runtime = build_tokio_runtime()?;
        let has_multiple_clusters = false;
        let daemon_running = false;
        let mut reports =
            runtime.block_on(check_until_condition(args, &discovered.config, has_multiple_clusters, Vec::new()));
        runtime.shutdown_background();
        reports.iter_mut().for_each(|report| discovered.adapt_suggestions_to_kubeconfig(report));
        Ok(print_reports(args, &reports, &discovered.command_prefix, daemon_running))
    });
    result.unwrap_or_else(|exit| exit)
}

/// Checks the cluster that `talosctl` would use: its nodes, and etcd through them.
pub(super) fn main_with_talosconfig(args: &CheckArgs, talosconfig: PathBuf) -> Result<CliExit, CliExit> {
    let runtime = build_tokio_runtime()?;
    let has_multiple_clusters = false;
    let daemon_running = false;
    let reports = runtime.block_on(async {
        let config = discovered_config::from_talosconfig(talosconfig, args.cluster.as_deref()).await?;
        Ok(check_until_condition(args, &config, has_multiple_clusters, Vec::new()).await)
    });
    // Does not wait for a DNS lookup that has timed out.
    runtime.shutdown_background();
    let mut reports: Vec<CheckReport> = reports?;
    for report in &mut reports {
        report.next_command_override =
            Some(("init", "writes defib.yaml, to also monitor the API servers and to repair"));
    }
    Ok(print_reports(args, &reports, program_name(), daemon_running))
}

/// Checks the only cluster of `config`, as `defib check` does.
pub(super) async fn check_single_cluster(
    config: &Config,
    has_multiple_clusters: bool,
    playbooks: Vec<Playbook>,
) -> Option<CheckReport> {
    let is_strict = false;
    let args = CheckArgs::new(None, OutputFormat::Json, is_strict);
    check_until_condition(&args, config, has_multiple_clusters, playbooks).await.pop()
}

fn print_reports(args: &CheckArgs, reports: &[CheckReport], command_prefix: &str, daemon_running: bool) -> CliExit {
    let worst = reports.iter().map(|report| args.exit_code(report)).max().unwrap_or(CliExit::Success);
    if args.output == OutputFormat::Json {
        return worst.max(print_json(&reports));
    }
    for (index, report) in reports.iter().enumerate() {
        if index > 0 {
            print_styled_line("");
        }
        status_screen::render_check_screen(report, command_prefix, daemon_running)
            .iter()
            .for_each(|line| print_styled_line(line));
    }
    worst
}

/// Probes until the `--wait` condition holds or the timeout expires. Returns the last reports.
async fn check_until_condition(
    args: &CheckArgs,
    config: &Config,
    has_multiple_clusters: bool,
    playbooks: Vec<Playbook>,
) -> Vec<CheckReport> {
    let mut checker = ClusterChecker::start(config, has_multiple_clusters, playbooks);
    let started = Instant::now();
    let limit = args.timeout.unwrap_or(DEFAULT_WAIT_TIMEOUT);
    let mut last_printed = None;
    loop {
        let reports = checker.check(PATIENCE).await;
        if args.wait.is_none() {
            return reports;
        }
        let worst = reports
            .iter()
            .filter(|report| args.exit_code(report) != CliExit::Success)
            .max_by_key(|report| args.exit_code(report));
        let Some(worst) = worst else { return reports };
        let ClusterStateJson { cluster, headline, root_cause, .. } = &worst.state;
        let remaining = limit.saturating_sub(started.elapsed());
        if remaining.is_zero() {
            print_error(&format!("defib: {cluster} did not reach the requested state within {}", HumanDuration(limit)));
            return reports;
        }
        let current = Some((cluster.clone(), headline.health_level, root_cause.clone()));
        if current != last_printed {
            let remaining = HumanDuration(Duration::from_secs(remaining.as_secs() + 1));
            let state = headline.health_level.display_name().to_lowercase();
            print_error(&format!(
                "defib: waiting up to {remaining}; {cluster} is in state \"{state}\". {}",
                headline.state_description
            ));
        }
        last_printed = current;
        checker.watch(wait_interval(started.elapsed()).min(remaining)).await;
    }
}

pub(super) fn wait_interval(elapsed: Duration) -> Duration {
    (elapsed / 4).clamp(MIN_WAIT_INTERVAL, MAX_WAIT_INTERVAL)
}

/// Returns a warning for each address that the daemon could not bind. Call only when no daemon is running.
fn bind_warnings(config: &Config) -> impl Iterator<Item = String> {
    let fallbacks = config.clusters.iter().filter_map(|cluster| {
        Some((format!("the API fallback of {}", cluster.name), cluster.api_fallback.as_ref()?.listen_address?))
    });
    let metrics = config.metrics_listener.iter().map(|listen| ("metrics-listen".to_owned(), listen.address));
    fallbacks.chain(metrics).filter_map(|(label, address)| {
        let error = std::net::TcpListener::bind(address).err()?;
        // The daemon may run as a more privileged user.
        if error.kind() == ErrorKind::PermissionDenied {
            return None;
        }
        Some(format!("cannot listen on {address} for {label} ({error})"))
    })
}

/// Keeps only the named cluster, if one is named. Returns whether the file has several clusters.
pub(super) fn retain_selected_cluster(name: Option<&str>, config: &mut Config) -> Result<bool, CliExit> {
    let has_multiple_clusters = config.clusters.len() > 1;
    if let Some(name) = name {
        require_configured_cluster(name, config)?;
        config.clusters.retain(|cluster| cluster.name == *name);
    }
    Ok(has_multiple_clusters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_failure_is_not_healthy_but_usable() {
        let mut args = CheckArgs::new(None, OutputFormat::Text, false);
        assert_eq!(args.exit_code_at(HealthLevel::Healthy, false), CliExit::Success);
        assert_eq!(args.exit_code_at(HealthLevel::Healthy, true), CliExit::StateUnknown);
        args.wait = Some(WaitCondition::Usable);
        assert_eq!(args.exit_code_at(HealthLevel::Healthy, true), CliExit::Success);
    }
}
