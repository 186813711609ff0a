//! The repairs that run with the operator's own credentials. Each shows its plan, and has it confirmed by name.

mod certificates;
mod config_revert;
mod etcd;
mod etcd_plan_text;
mod etcd_snapshot_text;
mod talos_plan_text;

use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use crate::cli::build_tokio_runtime;
use crate::cli::daemon_client::DaemonClient;
use defib_backups::encryption::DecryptError;
use defib_backups::unpack::UnpackError;
use defib_clusters::guided_recovery::script_runner::{NodeScriptError, RepairLogin};
use defib_config::{ClusterConfig, Config};
use defib_engine::interface::command::{GuidedRepair, GuidedRepairKind};
use defib_engine::interface::settings::NodeRoles;
use defib_engine::platform::Platform;
use defib_presentation::api::OperatorCommandRequest;
use defib_system::operator_name;
use tokio::time::timeout;

use super::args::{RecoverArgs, is_interactive};
use crate::cli::confirmation::confirm_by_typing;
use crate::cli::{CliExit, print_error_chain, print_line, print_wrapped_text, report_usage_error, shell_quote};
use crate::guided_recovery::etcd::plan_store::PlanStore;
use crate::guided_recovery::etcd::snapshot;
use crate::guided_recovery::{AdminSshAccess, RecoveryError};

/// Longer than the kubelet's longest restart backoff.
const DEFAULT_STEP_TIMEOUT: Duration = Duration::from_secs(360);

const TAKE_OVER_FLAG: &str = "--take-over";

/// A daemon that hangs delays a repair by this long.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn run(args: &RecoverArgs, cluster: &ClusterConfig, config: &Config) -> CliExit {
    if let Err(message) = validate(args, cluster) {
        return report_usage_error(&message);
    }
    let Some(state_dir) = user_state_dir() else {
        return report_usage_error("cannot find a directory for the repair's state; set HOME or XDG_STATE_HOME");
    };
    let store = match PlanStore::open(state_dir.join("defib/etcd-recovery").join(&cluster.name)) {
        Ok(store) => store,
        Err(error) => {
            print_error_chain(&error);
            return exit_code_of(&error);
        }
    };
    let login = RepairLogin {
        admin: args.login.admin_login(cluster),
        holder_id: store.lock.id.clone(),
        holder_name: operator_name::user_at_host(operator_name::current_uid()),
        takes_over_from: args.takes_over_from.clone(),
        reached_nodes: Default::default(),
    };
    let access = AdminSshAccess { cluster, login, timeout: args.wait.unwrap_or(DEFAULT_STEP_TIMEOUT) };
    let exit = run_locked(args, &access, &store, config).unwrap_or_else(|error| report_error(&error, args, &store));
    // An unfinished plan keeps the nodes, also while its operator runs another repair to get it going again.
    if !store.unfinished_plan_file().exists() {
        access.login.release_locks();
        store.remove_temporary_files();
        store.lock.retire_id();
    }
    exit
}

fn run_locked(
    args: &RecoverArgs,
    access: &AdminSshAccess<'_>,
    store: &PlanStore,
    config: &Config,
) -> Result<CliExit, RecoveryError> {
    if args.admin_talosconfig.is_none() {
        access.lock_nodes(&args.declared_failed_nodes)?;
    }
    match access.cluster.nodes.iter().find(|node| args.revert_config.as_ref() == Some(&node.name)) {
        Some(node) => config_revert::run(args, access, node, config),
        None if args.reissue_certificates => certificates::run(args, access, config),
        None => etcd::run(args, access, store, config),
    }
}

fn user_state_dir() -> Option<PathBuf> {
    let configured = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    configured.or_else(|| Some(std::env::home_dir()?.join(".local/state")))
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

/// Runs a confirmed repair, and has the daemon record its start and its end for the incident's report. The start is
/// repeated meanwhile, so that the daemon notices an interruption.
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
    let result = std::thread::scope(|scope| {
        let (_is_running, has_ended) = mpsc::channel::<()>();
        let start = &start;
        scope.spawn(move || {
            while has_ended.recv_timeout(GuidedRepair::REPORT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                tell_daemon(config, "guided-repair", start);
            }
        });
        repair()
    });
    tell_daemon(config, "guided-repair", &OperatorCommandRequest { has_succeeded: Some(result.is_ok()), ..start });
    result
}

/// Also prints the way forward, and ends a plan that was taken over.
fn report_error(error: &RecoveryError, args: &RecoverArgs, store: &PlanStore) -> CliExit {
    print_error_chain(error);
    match error {
        RecoveryError::Node { source: NodeScriptError::Locked { holder_id, .. }, .. } => {
            print_wrapped_text(
                "Let that operator finish. Only if their command has ended and they will not resume it, take over:",
            );
            print_line(&format!("    {}", take_over_command(holder_id)));
        }
        RecoveryError::Node { source: NodeScriptError::TakenOver, .. } => {
            let archived =
                store.load_unfinished().and_then(|plan| plan.iter().try_for_each(|plan| store.archive(plan)));
            archived.unwrap_or_else(|error| print_error_chain(&error));
            print_wrapped_text("This repair has ended. Ask that operator before you start another.");
        }
        RecoveryError::Unpack { file, source, .. } => {
            etcd_snapshot_text::print_unpack_command(source, file, args.age_identity.as_deref());
        }
        _ => {}
    }
    exit_code_of(error)
}

/// Returns the command that is running, with the flag that takes over.
fn take_over_command(holder_id: &str) -> String {
    let mut words = Vec::new();
    let mut arguments = std::env::args_os();
    while let Some(word) = arguments.next() {
        if word == TAKE_OVER_FLAG {
            arguments.next();
        } else if !word.to_string_lossy().starts_with(TAKE_OVER_FLAG) {
            words.push(shell_quote(word.as_ref()));
        }
    }
    format!("{} {TAKE_OVER_FLAG} {}", words.join(" "), shell_quote(holder_id.as_ref()))
}

fn exit_code_of(error: &RecoveryError) -> CliExit {
    match error {
        RecoveryError::Unpack {
            source: UnpackError::Decrypt(DecryptError::InvalidIdentity(..) | DecryptError::WrongKey(_), _),
            ..
        } => CliExit::UsageError,
        RecoveryError::EtcdRefused(_)
        | RecoveryError::ReissueRefused(_)
        | RecoveryError::RevertRefused(_)
        | RecoveryError::Unpack { .. }
        | RecoveryError::Node { source: NodeScriptError::Locked { .. } | NodeScriptError::TakenOver, .. }
        | RecoveryError::RequiresSsh
        | RecoveryError::NotConfirmed => CliExit::Blocked,
        RecoveryError::NotVerified(_) | RecoveryError::TalosRefused { .. } => CliExit::Failure,
        RecoveryError::Talos { .. }
        | RecoveryError::Bucket(_)
        | RecoveryError::Node { .. }
        | RecoveryError::LocalFile(..)
        | RecoveryError::LocalSpawnOrIo(_) => CliExit::StateUnknown,
    }
}
