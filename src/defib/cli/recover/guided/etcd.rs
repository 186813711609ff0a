//! `defib recover --restore-etcd` and `--replace-etcd-member` on kubeadm.

use std::path::PathBuf;

use defib_config::ClusterConfig;

use super::{RecoverArgs, confirm, etcd_plan_text, report_error};
use crate::cli::{CliExit, print_error, print_line, print_wrapped_lines, report_usage_error};
use crate::guided_recovery::etcd::execution::PlanExecution;
use crate::guided_recovery::etcd::plan::{Procedure, RecoveryPlan};
use crate::guided_recovery::etcd::plan_store::PlanStore;
use crate::guided_recovery::etcd::preconditions::check_min_time_without_writes;
use crate::guided_recovery::{AdminSshAccess, RecoveryError};

pub(super) fn run(args: &RecoverArgs, access: &AdminSshAccess<'_>) -> Result<CliExit, RecoveryError> {
    let Some(state_dir) = user_state_dir() else {
        return Ok(report_usage_error("cannot find a directory for the backup; set HOME or XDG_STATE_HOME"));
    };
    let store = PlanStore::open(state_dir.join("defib/etcd-recovery").join(&access.cluster.name))?;
    let exit = recover(args, access, &store).unwrap_or_else(|error| report_error(&error));
    if store.unfinished_plan_file().exists() {
        print_error(
            "defib: the recovery is unfinished. Rerun the same command to resume, or see docs/etcd-recovery.md",
        );
    } else {
        access.remove_temporary_files(&args.declared_failed_nodes);
    }
    Ok(exit)
}

fn user_state_dir() -> Option<PathBuf> {
    let configured = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    configured.or_else(|| Some(std::env::home_dir()?.join(".local/state")))
}

fn recover(args: &RecoverArgs, access: &AdminSshAccess<'_>, store: &PlanStore) -> Result<CliExit, RecoveryError> {
    let plan = match store.load_unfinished()? {
        Some(plan) if !is_requested(&plan, args, access.cluster) => {
            let flags = etcd_plan_text::resume_flags(&plan);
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
    confirm_plan(&plan, access.cluster)?;
    let mut execution = PlanExecution { access, store, plan };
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
fn make_plan(args: &RecoverArgs, access: &AdminSshAccess<'_>) -> Result<RecoveryPlan, RecoveryError> {
    print_error("… inspecting etcd on each node");
    if let Some(node) = &args.replace_etcd_member {
        let (plan, proof) = access.plan_replacement(node)?;
        print_wrapped_lines([etcd_plan_text::describe_proof_of_damage(node, proof)].into_iter());
        return Ok(plan);
    }
    let nodes = access.inspect_for_restore(&args.declared_failed_nodes)?;
    print_wrapped_lines(etcd_plan_text::node_lines(&nodes).into_iter());
    if !args.skip_trigger_wait {
        check_min_time_without_writes(&nodes)?;
    }
    access.plan_restore(&nodes, &args.declared_failed_nodes, args.snapshot.as_deref())
}

fn confirm_plan(plan: &RecoveryPlan, cluster: &ClusterConfig) -> Result<(), RecoveryError> {
    match &plan.procedure {
        Procedure::Restore(data) => {
            confirm("the cluster name", &cluster.name)?;
            // The operator has typed the name of a snapshot on the command line.
            if data.snapshot_file.is_some() { Ok(()) } else { confirm("the source node", &plan.source.name) }
        }
        Procedure::ReplaceMember { node } => confirm("the node name", node),
    }
}
