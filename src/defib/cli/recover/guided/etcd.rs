//! `defib recover --restore-etcd` and `--replace-etcd-member` on kubeadm.

use std::path::PathBuf;
use std::time::Duration;

use super::{run_recorded, tell_daemon};
use defib_clusters::client::cluster_api::ClusterApiClient;
use defib_config::{ClusterConfig, Config};
use defib_engine::interface::command::GuidedRepairKind;
use defib_presentation::api::OperatorCommandRequest;

use super::{RecoverArgs, confirm, etcd_plan_text, report_error};
use crate::cli::{
    CliExit, build_tokio_runtime, defib_command_prefix, print_error, print_line, print_wrapped_lines,
    print_wrapped_text, report_usage_error,
};
use crate::guided_recovery::etcd::execution::PlanExecution;
use crate::guided_recovery::etcd::plan::{Procedure, RecoveryPlan};
use crate::guided_recovery::etcd::plan_store::PlanStore;
use crate::guided_recovery::etcd::planner::{ClusterApiPause, Repair, Request};
use crate::guided_recovery::etcd::refusal::NextStep;
use crate::guided_recovery::{AdminSshAccess, RecoveryError};

const CLUSTER_API_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn run(args: &RecoverArgs, access: &AdminSshAccess<'_>, config: &Config) -> Result<CliExit, RecoveryError> {
    let Some(state_dir) = user_state_dir() else {
        return Ok(report_usage_error("cannot find a directory for the backup; set HOME or XDG_STATE_HOME"));
    };
    let store = PlanStore::open(state_dir.join("defib/etcd-recovery").join(&access.cluster.name))?;
    // A wrapped command would not run.
    let print_command = |request: &Request| print_line(&format!("    {}", command(request, args, access, config)));
    let exit = recover(args, access, &store, config).unwrap_or_else(|error| {
        let exit = report_error(&error);
        let RecoveryError::EtcdRefused(refused) = error else { return exit };
        for step in refused.next_steps {
            match step {
                NextStep::Manual(action) => print_wrapped_text(&action.to_string()),
                NextStep::Run(purpose, request) => {
                    print_wrapped_text(&format!("{purpose}:"));
                    print_command(&request);
                }
            }
        }
        exit
    });
    if store.unfinished_plan_file().exists() {
        print_error(
            "defib: the recovery is unfinished. Resume it with the same arguments, or see docs/etcd-recovery.md",
        );
        store.load_unfinished().into_iter().flatten().for_each(|plan| print_command(&request_to_resume(&plan, args)));
    } else {
        access.remove_temporary_files(&args.declared_failed_nodes);
    }
    Ok(exit)
}

/// Returns the whole command for a request, with the flags of this run that do not affect the repair.
fn command(request: &Request, args: &RecoverArgs, access: &AdminSshAccess<'_>, config: &Config) -> String {
    let mut words = vec![defib_command_prefix(config), "recover".to_owned(), etcd_plan_text::request_flags(request)];
    words.extend(args.cluster.is_some().then(|| format!("--cluster {}", access.cluster.name)));
    words.extend(args.login.flags());
    words.extend(args.dry_run.then(|| "--dry-run".to_owned()));
    words.join(" ")
}

fn request_from(args: &RecoverArgs) -> Request {
    Request {
        repair: args.replace_etcd_member.clone().map_or(Repair::Restore, Repair::ReplaceMember),
        source_node: args.source_node.clone(),
        snapshot_file: args.snapshot.clone(),
        declared_failed_nodes: args.declared_failed_nodes.clone(),
        skips_wait: args.skip_trigger_wait,
        is_cluster_api_declared_paused: args.is_cluster_api_paused,
    }
}

fn request_to_resume(plan: &RecoveryPlan, args: &RecoverArgs) -> Request {
    let request = Request { is_cluster_api_declared_paused: args.is_cluster_api_paused, ..Request::default() };
    match &plan.procedure {
        Procedure::Restore(data) => Request {
            snapshot_file: data.snapshot_file.clone(),
            declared_failed_nodes: data.powered_off_nodes.clone(),
            ..request
        },
        Procedure::ReplaceMember { node } => Request { repair: Repair::ReplaceMember(node.clone()), ..request },
    }
}

fn user_state_dir() -> Option<PathBuf> {
    let configured = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    configured.or_else(|| Some(std::env::home_dir()?.join(".local/state")))
}

fn recover(
    args: &RecoverArgs,
    access: &AdminSshAccess<'_>,
    store: &PlanStore,
    config: &Config,
) -> Result<CliExit, RecoveryError> {
    let request = request_from(args);
    let pause = read_cluster_api_pause(access.cluster);
    let plan = match store.load_unfinished()? {
        Some(plan) if !is_requested(&plan, args, access.cluster) => {
            print_error("defib: an earlier recovery used different arguments or nodes");
            return Ok(CliExit::Blocked);
        }
        Some(plan) => {
            print_line(&format!("Resuming the recovery that began at {}.", plan.created_at));
            request.check_cluster_api(pause, plan.is_managed_by_cluster_api)?;
            plan
        }
        None => make_plan(&request, access, pause)?,
    };
    print_wrapped_lines(etcd_plan_text::summary_lines(&plan).into_iter());
    // Wrapping would split the paths.
    etcd_plan_text::step_lines(&plan, store).iter().for_each(|line| print_line(line));
    if args.dry_run {
        return Ok(CliExit::Success);
    }
    confirm_plan(&plan, access.cluster)?;
    let mut execution = PlanExecution { access, store, plan };
    let kind = if args.restore_etcd { GuidedRepairKind::RestoreEtcd } else { GuidedRepairKind::ReplaceEtcdMember };
    run_recorded((kind, args.replace_etcd_member.as_ref()), access.cluster, config, || {
        execution.run(|plan, step| {
            let text = etcd_plan_text::describe_step(plan, step, store);
            print_line(&format!("[{}/{}] {text}", plan.completed_steps + 1, plan.steps.len()));
        })
    })?;
    print_wrapped_lines(etcd_plan_text::result_lines(&execution.plan).into_iter());
    if args.restore_etcd || args.source_node.is_some() {
        accept_data_in_daemon(access.cluster, config);
    }
    Ok(CliExit::Success)
}

fn read_cluster_api_pause(cluster: &ClusterConfig) -> ClusterApiPause {
    let Some(management) = &cluster.cluster_api else { return ClusterApiPause::NotConfigured };
    let read = async { ClusterApiClient::new(management).is_cluster_paused(CLUSTER_API_TIMEOUT).await };
    match build_tokio_runtime().map(|runtime| runtime.block_on(read)) {
        Ok(Ok(true)) => ClusterApiPause::Paused,
        Ok(Ok(false)) => ClusterApiPause::NotPaused,
        Ok(Err(_)) | Err(_) => ClusterApiPause::Unreadable,
    }
}

/// The operator has just confirmed this data, even if it is older than what the daemon remembers. A daemon that cannot
/// be told prints the command for that.
fn accept_data_in_daemon(cluster: &ClusterConfig, config: &Config) {
    let request =
        OperatorCommandRequest { cluster: Some(cluster.name.clone()), accepts_etcd_data: true, ..Default::default() };
    tell_daemon(config, "ack", &request);
}

/// Whether an unfinished plan is the one that the arguments ask for. Two configurations may use one cluster name.
fn is_requested(plan: &RecoveryPlan, args: &RecoverArgs, cluster: &ClusterConfig) -> bool {
    let has_same_nodes =
        plan.all_nodes().all(|planned| cluster.nodes.iter().any(|node| node.address == planned.address));
    has_same_nodes
        && !args.source_node.as_ref().is_some_and(|node| plan.discards(node))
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
fn make_plan(
    request: &Request,
    access: &AdminSshAccess<'_>,
    pause: ClusterApiPause,
) -> Result<RecoveryPlan, RecoveryError> {
    print_error("… inspecting etcd on each node");
    let survey = access.survey(&request.declared_failed_nodes)?;
    print_wrapped_lines(etcd_plan_text::node_lines(&survey).into_iter());
    let plan = match &request.repair {
        Repair::Restore => access.plan_restore(&survey, request)?,
        Repair::ReplaceMember(node) => {
            let (plan, proof) = access.plan_replacement(&survey, request, node)?;
            print_wrapped_lines([etcd_plan_text::describe_proof_of_damage(node, proof)].into_iter());
            plan
        }
    };
    let is_managed_by_cluster_api =
        pause != ClusterApiPause::NotConfigured || survey.nodes.iter().any(|node| node.state.is_managed_by_cluster_api);
    request.check_cluster_api(pause, is_managed_by_cluster_api)?;
    Ok(RecoveryPlan { is_managed_by_cluster_api, ..plan })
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
