//! `defib credentials job-checks`: adds or removes the objects with which the daemon tests the control plane's jobs.

use defib_clusters::client::kubectl::KubectlClient;
use defib_clusters::credential_setup::DEFIB_KUBERNETES_USER;
use defib_clusters::credential_setup::job_objects::{job_objects, remove_job_objects};
use defib_clusters::credential_setup::rbac::{self, Change, ManagedObject};
use defib_config::{ClusterConfig, Config};

use super::super::confirmation::{ask_to_continue, can_prompt};
use super::super::{
    CliExit, build_tokio_runtime, defib_command_prefix, print_error, print_line, report_usage_error, select_cluster,
};
use super::admin_kubeconfig::{AdminKubeconfigArgs, require_same_cluster};
use super::certificate_request::report_credential_setup_error;

#[derive(Debug, clap::Args)]
pub(super) struct JobChecksArgs {
    #[command(flatten)]
    admin: AdminKubeconfigArgs,
    /// Delete the objects and their namespace
    #[arg(long)]
    remove: bool,
    /// Show the plan and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) fn main(args: &JobChecksArgs, config: &Config) -> CliExit {
    load_and_apply(args, config).err().unwrap_or(CliExit::Success)
}

fn load_and_apply(args: &JobChecksArgs, config: &Config) -> Result<(), CliExit> {
    let cluster = select_cluster(args.admin.cluster.as_deref(), config)?;
    if cluster.kubernetes_credential.is_none() && !args.remove {
        let name = &cluster.name;
        return Err(report_usage_error(&format!("cluster \"{name}\" has no `kubernetes` credential for the tests")));
    }
    if !args.yes && !args.dry_run && !can_prompt() {
        return Err(report_usage_error("cannot ask for confirmation without a terminal; use --dry-run or --yes"));
    }
    let client = args.admin.load_client()?;
    let runtime = build_tokio_runtime()?;
    let result = runtime.block_on(apply(args, cluster, &client, &defib_command_prefix(config)));
    // A thread may still be blocked in a DNS lookup.
    runtime.shutdown_background();
    result
}

async fn apply(
    args: &JobChecksArgs,
    cluster: &ClusterConfig,
    client: &KubectlClient,
    command_prefix: &str,
) -> Result<(), CliExit> {
    let report = |error| report_credential_setup_error(&error, command_prefix);
    require_same_cluster(client, cluster, command_prefix).await?;
    let mut changes = rbac::plan_changes(client, job_objects()).await.map_err(report)?;
    changes.retain(|(_, change)| !(args.remove && matches!(change, Change::Create)));
    if changes.is_empty() {
        print_line("The cluster has none of the objects; nothing was changed.");
        return Ok(());
    }
    print_line(&format!("With context {}, defib will:", client.context_name()));
    let deletions = || changes.iter().rev().map(|(object, _)| format!("  delete {object}")).collect();
    print_line(&if args.remove { deletions() } else { describe_changes(&changes) }.join("\n"));
    if args.dry_run {
        print_line("Dry run; nothing was changed.");
    } else if !args.yes && !ask_to_continue() {
        print_error("defib: canceled; nothing was changed");
        return Err(CliExit::Blocked);
    } else if args.remove {
        remove_job_objects(client, &changes).await.map_err(report)?;
        print_line("Done. The daemon no longer tests these jobs.");
    } else {
        rbac::apply_changes(client, &changes).await.map_err(report)?;
        print_line(&format!(
            "Done. A daemon whose credential is for the user {DEFIB_KUBERNETES_USER} begins the tests within seven \
             minutes."
        ));
    }
    Ok(())
}

/// Returns the lines of a plan.
pub(in crate::cli) fn describe_changes(changes: &[(ManagedObject, Change)]) -> Vec<String> {
    let mut lines = Vec::new();
    for (object, change) in changes {
        let verb = match change {
            Change::Create => "create",
            Change::Update(_) => "update",
            Change::Keep => "keep",
        };
        lines.push(format!("  {verb} {object}"));
        lines.extend(object.grants.iter().map(|grant| format!("      {grant}")));
    }
    lines
}
