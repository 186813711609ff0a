//! The repairs that run with the operator's own credentials. Each shows its plan, and has it confirmed by name.

mod certificates;
mod config_revert;
mod etcd;
mod etcd_plan_text;
mod etcd_snapshot_text;
mod talos_plan_text;

use std::time::Duration;

use crate::cli::build_tokio_runtime;
use crate::cli::daemon_client::DaemonClient;
use defib_backups::encryption::DecryptError;
use defib_config::{ClusterConfig, Config};
use defib_engine::interface::command::GuidedRepairKind;
use defib_engine::interface::settings::NodeRoles;
use defib_engine::platform::Platform;
use defib_presentation::api::OperatorCommandRequest;
use tokio::time::timeout;

use super::args::{RecoverArgs, is_interactive};
use crate::cli::confirmation::confirm_by_typing;
use crate::cli::{CliExit, print_error_chain, report_usage_error};
use crate::guided_recovery::etcd::snapshot;
use crate::guided_recovery::{AdminSshAccess, RecoveryError};

/// Longer than the kubelet's longest restart backoff.
const DEFAULT_STEP_TIMEOUT: Duration = Duration::from_secs(360);

/// A daemon that hangs delays a repair by this long.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn run(args: &RecoverArgs, cluster: &ClusterConfig, config: &Config) -> CliExit {
    if let Err(message) = validate(args, cluster) {
        return report_usage_error(&message);
    }
    let timeout = args.wait.unwrap_or(DEFAULT_STEP_TIMEOUT);
    let access = AdminSshAccess { cluster, login: args.login.admin_login(cluster), timeout };
    let result = match cluster.nodes.iter().find(|node| args.revert_config.as_ref() == Some(&node.name)) {
        Some(node) => config_revert::run(args, &access, node, config),
        None if args.reissue_certificates => certificates::run(args, &access, config),
        None => etcd::run(args, &access, config),
    };
    result.unwrap_or_else(|error| report_error(&error))
}

fn validate(args: &RecoverArgs, cluster: &ClusterConfig) -> Result<(), String> {
    let is_kubeadm = cluster.platform() == Platform::Kubeadm;
    let is_stacked = cluster.has_etcd() && cluster.nodes.iter().all(|node| node.roles == NodeRoles::Stacked);
    let (is_supported, requirement) = if args.revert_config.is_some() {
        (cluster.supports_ssh(), "`distribution` to be kubeadm, k3s or rke2")
    } else if args.reissue_certificates {
        (is_kubeadm, "`distribution: kubeadm`")
    } else if cluster.platform() == Platform::Talos && args.restore_etcd {
        (args.admin_talosconfig.is_some(), "--admin-talosconfig FILE on Talos")
    } else if args.admin_talosconfig.is_some() {
        (false, "a Talos cluster")
    } else {
        (is_kubeadm && is_stacked, "`distribution: kubeadm` and stacked etcd")
    };
    if !is_supported {
        return Err(format!(
            "this repair requires {requirement}; for other clusters, `defib explain` shows the manual steps"
        ));
    }
    if let Some(file) = args.snapshot.as_ref().filter(|file| !snapshot::may_exist(file, cluster)) {
        return Err(format!("{} is not a file, nor the name of a scheduled backup", file.display()));
    }
    if !args.dry_run && !is_interactive(args) {
        return Err("this repair must be confirmed on a terminal. Use --dry-run to only show the plan".to_owned());
    }
    Ok(())
}

fn confirm(description: &str, name: &str) -> Result<(), RecoveryError> {
    if confirm_by_typing(description, name) { Ok(()) } else { Err(RecoveryError::NotConfirmed) }
}

/// Sends a command to the daemon, if one is running. A guided repair needs neither the daemon nor its journal.
fn tell_daemon(config: &Config, command: &str, request: &OperatorCommandRequest) {
    if let Ok(runtime) = build_tokio_runtime() {
        let client = DaemonClient::new(&config.journal_dir);
        let _ = runtime.block_on(async { timeout(DAEMON_TIMEOUT, client.send_command(command, request)).await });
    }
}

/// Runs a confirmed repair, and has the daemon record its start and its end for the incident's report.
fn run_recorded(
    (kind, node): (GuidedRepairKind, Option<&String>),
    cluster: &ClusterConfig,
    config: &Config,
    repair: impl FnOnce() -> Result<(), RecoveryError>,
) -> Result<(), RecoveryError> {
    let start = OperatorCommandRequest {
        cluster: Some(cluster.name.clone()),
        node: node.cloned(),
        repair: Some(kind.name().to_owned()),
        ..OperatorCommandRequest::default()
    };
    tell_daemon(config, "guided-repair", &start);
    let result = repair();
    tell_daemon(config, "guided-repair", &OperatorCommandRequest { has_succeeded: Some(result.is_ok()), ..start });
    result
}

fn report_error(error: &RecoveryError) -> CliExit {
    print_error_chain(error);
    match error {
        RecoveryError::EtcdRefused(_)
        | RecoveryError::ReissueRefused(_)
        | RecoveryError::RevertRefused(_)
        | RecoveryError::NotConfirmed => CliExit::Blocked,
        RecoveryError::NotVerified(_) | RecoveryError::TalosRefused { .. } => CliExit::Failure,
        RecoveryError::Decrypt(DecryptError::InvalidIdentity(..) | DecryptError::WrongKey(_)) => CliExit::UsageError,
        RecoveryError::Talos { .. }
        | RecoveryError::Bucket(_)
        | RecoveryError::Decrypt(_)
        | RecoveryError::Node { .. }
        | RecoveryError::LocalFile(..)
        | RecoveryError::LocalSpawnOrIo(_) => CliExit::StateUnknown,
    }
}
