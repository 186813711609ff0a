//! `defib recover --restore-etcd` and `--replace-etcd-member`: shows the plan, has it confirmed by name, and runs it.

mod etcd_plan_text;

use std::path::PathBuf;
use std::time::Duration;

use defib_config::ClusterConfig;
use defib_engine::interface::settings::NodeRoles;
use defib_engine::platform::Platform;

use super::args::{RecoverArgs, is_interactive};
use crate::cli::confirmation::ask_to_type;
use crate::cli::{CliExit, print_error, print_error_chain, print_line, print_wrapped_lines, report_usage_error};
use crate::etcd_recovery::RecoveryError;
use crate::etcd_recovery::execution::PlanExecution;
use crate::etcd_recovery::inspection::ClusterAccess;
use crate::etcd_recovery::plan::{Procedure, RecoveryPlan};
use crate::etcd_recovery::plan_store::PlanStore;
use crate::etcd_recovery::preconditions::check_waiting_time;

/// Longer than the kubelet's longest restart backoff.
const DEFAULT_STEP_TIMEOUT: Duration = Duration::from_secs(360);

pub(super) fn run(args: &RecoverArgs, cluster: &ClusterConfig) -> CliExit {
    if let Err(message) = validate(args, cluster) {
        return report_usage_error(&message);
    }
    let Some(state_dir) = user_state_dir() else {
        return report_usage_error("cannot find a directory for the backup; set HOME or XDG_STATE_HOME");
    };
    let store = match PlanStore::open(state_dir.join("defib/etcd-recovery").join(&cluster.name)) {
        Ok(store) => store,
        Err(error) => return report_error(&error),
    };
    let access = ClusterAccess { cluster, login: args.login.admin_login(cluster) };
    let exit = recover(args, &access, &store).unwrap_or_else(|error| report_error(&error));
    if store.unfinished_plan_file().exists() {
        print_error("defib: the recovery is unfinished. Rerun its command to resume it, or see docs/etcd-recovery.md");
    } else {
        access.remove_temporary_files(&args.declared_failed_nodes);
    }
    exit
}

fn validate(args: &RecoverArgs, cluster: &ClusterConfig) -> Result<(), String> {
    let is_stacked = cluster.has_etcd() && cluster.nodes.iter().all(|node| node.roles == NodeRoles::Stacked);
    if cluster.platform() != Platform::Kubeadm || !is_stacked {
        return Err(
            "this repair requires `distribution: kubeadm` and stacked etcd; for other clusters, `defib explain` \
                    shows the manual steps"
                .to_owned(),
        );
    }
    if let Some(file) = args.snapshot.as_ref().filter(|file| !file.is_file()) {
        return Err(format!("{} is not a file", file.display()));
    }
    if !args.dry_run && !is_interactive(args) {
        return Err("this repair must be confirmed on a terminal. Use --dry-run to only show the plan".to_owned());
    }
    Ok(())
}

fn user_state_dir() -> Option<PathBuf> {
    let configured = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    configured.or_else(|| Some(std::env::home_dir()?.join(".local/state")))
}

fn report_error(error: &RecoveryError) -> CliExit {
    print_error_chain(error);
    match error {
        RecoveryError::Refused(_) => CliExit::Blocked,
        RecoveryError::NotVerified(_) => CliExit::Failure,
        RecoveryError::Node { .. } | RecoveryError::LocalFile(..) => CliExit::StateUnknown,
    }
}

fn recover(args: &RecoverArgs, access: &ClusterAccess<'_>, store: &PlanStore) -> Result<CliExit, RecoveryError> {
    let plan = match store.load_unfinished()? {
        Some(plan) if !is_requested(&plan, args, access.cluster) => {
            let flags = etcd_plan_text::flags(&plan);
            print_error(&format!("defib: an earlier recovery ({flags}) used different arguments or nodes"));
            return Ok(CliExit::Blocked);
        }
        Some(plan) => {
            print_line(&format!("Resuming the recovery that began at {}.", plan.created_at));
            plan
        }
        None => make_plan(args, access)?,
    };
    print_wrapped_lines(etcd_plan_text::summary_lines(&plan).into_iter());
    // Wrapping would split the paths.
    etcd_plan_text::step_lines(&plan, store).iter().for_each(|line| print_line(line));
    if args.dry_run {
        return Ok(CliExit::Success);
    }
    if !is_confirmed(&plan, access.cluster) {
        print_error("defib: canceled because the name does not match");
        return Ok(CliExit::Blocked);
    }
    let mut execution = PlanExecution { access, store, plan, timeout: args.wait.unwrap_or(DEFAULT_STEP_TIMEOUT) };
    execution.run(|plan, step| {
        let text = etcd_plan_text::describe_step(plan, step, store);
        print_line(&format!("[{}/{}] {text}", plan.completed_steps + 1, plan.steps.len()));
    })?;
    print_wrapped_lines(etcd_plan_text::result_lines(&execution.plan).into_iter());
    Ok(CliExit::Success)
}

/// Whether an unfinished plan is the one that the arguments ask for. Two configurations may use one cluster name.
fn is_requested(plan: &RecoveryPlan, args: &RecoverArgs, cluster: &ClusterConfig) -> bool {
    let has_same_nodes =
        plan.all_nodes().all(|planned| cluster.nodes.iter().any(|node| node.address == planned.address));
    has_same_nodes
        && match &plan.procedure {
            Procedure::Restore(data) => {
                args.restore_etcd
                    && data.snapshot_file == args.snapshot
                    && data.powered_off_nodes == args.declared_failed_nodes
            }
            Procedure::ReplaceMember { node } => args.replace_etcd_member.as_ref() == Some(node),
        }
}

/// Also prints the evidence for the plan.
fn make_plan(args: &RecoverArgs, access: &ClusterAccess<'_>) -> Result<RecoveryPlan, RecoveryError> {
    print_error("… inspecting etcd on each node");
    if let Some(node) = &args.replace_etcd_member {
        let (plan, proof) = access.plan_replacement(node)?;
        print_wrapped_lines([etcd_plan_text::describe_proof(node, proof)].into_iter());
        return Ok(plan);
    }
    let nodes = access.inspect_for_restore(&args.declared_failed_nodes)?;
    print_wrapped_lines(etcd_plan_text::node_lines(&nodes).into_iter());
    if !args.skip_trigger_wait {
        check_waiting_time(&nodes)?;
    }
    access.plan_restore(&nodes, &args.declared_failed_nodes, args.snapshot.as_deref())
}

fn is_confirmed(plan: &RecoveryPlan, cluster: &ClusterConfig) -> bool {
    match &plan.procedure {
        Procedure::Restore(data) => {
            // The operator has typed the name of a snapshot on the command line.
            ask_to_type("the cluster name", &cluster.name)
                && (data.snapshot_file.is_some() || ask_to_type("the source node", &plan.source.name))
        }
        Procedure::ReplaceMember { node } => ask_to_type("the node name", node),
    }
}
