//! `defib recover --restore-etcd` and `--replace-etcd-member`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use defib_clusters::client::cluster_api::ClusterApiClient;
use defib_clusters::client::talos::{ConfigFileCredential, read_talos_access_level};
use defib_config::{ClusterConfig, Config, TalosCredential};
use defib_engine::interface::command::GuidedRepairKind;
use defib_engine::observation::NodeAccessLevel;
use defib_engine::platform::talos::role_name;
use defib_formats::sanitize::format_error_chain;
use defib_presentation::api::OperatorCommandRequest;
use defib_system::clock::Clock;
use defib_transport::credential_cache::CredentialCache;
use tokio::runtime::Runtime;

use super::{
    RecoverArgs, confirm, etcd_plan_text, etcd_snapshot_text, report_error, run_recorded, talos_plan_text, tell_daemon,
};
use crate::backup_identity::IdentitySource;
use crate::cli::{
    CliExit, build_tokio_runtime, defib_command_prefix, print_error, print_line, print_wrapped_lines,
    print_wrapped_text, report_usage_error, shell_quote,
};
use crate::guided_recovery::etcd::plan::{Procedure, RecoveryPlan, RecoveryStep};
use crate::guided_recovery::etcd::plan_store::PlanStore;
use crate::guided_recovery::etcd::planner::{ClusterApiPause, Planner, Repair, Request};
use crate::guided_recovery::etcd::refusal::{NextStep, Refusal, Refused};
use crate::guided_recovery::etcd::snapshot::{OpenedSnapshot, SnapshotFetcher, SnapshotOrigin, possible_uids};
use crate::guided_recovery::etcd::survey::Survey;
use crate::guided_recovery::etcd::talos_inspection::AdminTalosAccess;
use crate::guided_recovery::{AdminSshAccess, RecoveryError};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

enum AdminAccess<'a> {
    Ssh(&'a AdminSshAccess<'a>),
    Talos(AdminTalosAccess<'a>),
}

struct Session<'a> {
    args: &'a RecoverArgs,
    config: &'a Config,
    cluster: &'a ClusterConfig,
    access: AdminAccess<'a>,
    store: &'a PlanStore,
    runtime: &'a Runtime,
}

pub(super) fn run(
    args: &RecoverArgs,
    ssh: &AdminSshAccess<'_>,
    store: &PlanStore,
    config: &Config,
) -> Result<CliExit, RecoveryError> {
    let runtime = &match build_tokio_runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return Ok(exit),
    };
    let credential = match args.admin_talosconfig.clone().map(|file| load_admin_talosconfig(file, args)).transpose() {
        Ok(credential) => credential,
        Err(message) => return Ok(report_usage_error(&message)),
    };
    let cluster = ssh.cluster;
    let access = credential.map_or(AdminAccess::Ssh(ssh), |credential| {
        AdminAccess::Talos(AdminTalosAccess { cluster, credential, timeout: ssh.timeout, store, runtime })
    });
    let session = Session { args, config, cluster, access, store, runtime };
    let exit = session.recover().unwrap_or_else(|error| {
        let exit = report_error(&error, args, store);
        if let RecoveryError::EtcdRefused(refused) = &error {
            session.print_next_steps(refused);
        }
        exit
    });
    if store.unfinished_plan_file().exists() {
        print_error("defib: the recovery is unfinished. Resume it with the same arguments, or see docs/recovery.md");
        store
            .load_unfinished()
            .into_iter()
            .flatten()
            .for_each(|plan| session.print_command(&request_to_resume(&plan, args)));
    }
    Ok(exit)
}

fn load_admin_talosconfig(file: PathBuf, args: &RecoverArgs) -> Result<Arc<CredentialCache>, String> {
    let name = file.display().to_string();
    let talos = TalosCredential { talosconfig_file: file, context: args.talos_context.clone() };
    let source = ConfigFileCredential::from_talosconfig(&talos);
    if let Some(error) = source.errors().first() {
        return Err(format!("cannot use {name}: {}", format_error_chain(error)));
    }
    if read_talos_access_level(&talos) != Some(NodeAccessLevel::Admin) {
        let role = role_name(NodeAccessLevel::Admin);
        return Err(format!("{name} lacks the role {role}; choose another file, or a context with --talos-context"));
    }
    Ok(Arc::new(CredentialCache::new(source)))
}

impl Session<'_> {
    /// Returns the access for the procedures that have no Talos form.
    fn ssh(&self) -> Result<&AdminSshAccess<'_>, RecoveryError> {
        match self.access {
            AdminAccess::Ssh(ssh) => Ok(ssh),
            AdminAccess::Talos(_) => Err(RecoveryError::RequiresSsh),
        }
    }

    fn recover(&self) -> Result<CliExit, RecoveryError> {
        let args = self.args;
        let store = self.store;
        let request = request_from(args);
        let pause = self.read_cluster_api_pause();
        let mut plan = match store.load_unfinished()? {
            Some(plan) if !is_requested(&plan, args, self.cluster) => {
                print_error("defib: an earlier recovery used different arguments or nodes");
                return Ok(CliExit::Blocked);
            }
            Some(plan) => {
                print_line(&format!("Resuming the recovery that began at {}.", plan.created_at));
                request.check_cluster_api(pause, plan.is_managed_by_cluster_api)?;
                plan
            }
            None => self.make_plan(&request, pause)?,
        };
        print_wrapped_lines(etcd_plan_text::summary_lines(&plan).into_iter());
        // Wrapping would split the paths.
        etcd_plan_text::step_lines(&plan, store).iter().for_each(|line| print_line(line));
        if args.dry_run {
            return Ok(CliExit::Success);
        }
        confirm_plan(&plan, self.cluster)?;
        let kind = if args.restore_etcd { GuidedRepairKind::RestoreEtcd } else { GuidedRepairKind::ReplaceEtcdMember };
        run_recorded((kind, args.replace_etcd_member.as_ref()), self.cluster, self.config, || self.execute(&mut plan))?;
        if args.restore_etcd || args.source_node.is_some() {
            accept_data_in_daemon(self.cluster, self.config);
        }
        Ok(CliExit::Success)
    }

    fn execute(&self, plan: &mut RecoveryPlan) -> Result<(), RecoveryError> {
        let print_step = |plan: &RecoveryPlan, step: &RecoveryStep| {
            let text = etcd_plan_text::describe_step(plan, step, self.store);
            print_line(&format!("[{}/{}] {text}", plan.completed_steps + 1, plan.steps.len()));
        };
        if let (AdminAccess::Talos(talos), Procedure::Restore(data)) = (&self.access, plan.procedure.clone()) {
            let unchecked_apiservers = talos.run(plan, &data, print_step)?;
            talos_plan_text::print_result(plan, &data, &unchecked_apiservers, self.cluster, &self.talosctl());
        } else {
            self.ssh()?.run(self.store, plan, print_step)?;
            print_wrapped_lines(etcd_plan_text::result_lines(plan).into_iter());
        }
        if plan.is_managed_by_cluster_api {
            print_wrapped_text(etcd_plan_text::UNPAUSE_CLUSTER_API);
        }
        Ok(())
    }

    /// Also prints the evidence for the plan.
    fn make_plan(&self, request: &Request, pause: ClusterApiPause) -> Result<RecoveryPlan, RecoveryError> {
        print_error("… inspecting etcd on each node");
        let survey = match &self.access {
            AdminAccess::Talos(talos) => talos.survey(&request.declared_failed_nodes)?,
            AdminAccess::Ssh(ssh) => ssh.survey(&request.declared_failed_nodes)?,
        };
        print_wrapped_lines(etcd_plan_text::node_lines(&survey).into_iter());
        let plan = match &request.repair {
            Repair::Restore => {
                let restore = Planner::new(&survey, request).restore()?;
                let data = restore.data(request, self.open_snapshot(request, &survey)?)?;
                match &self.access {
                    AdminAccess::Talos(talos) => talos.plan_restore(&survey, restore, data)?,
                    AdminAccess::Ssh(ssh) => ssh.plan_restore(&survey, restore, data)?,
                }
            }
            Repair::ReplaceMember(node) => {
                let (plan, proof) = self.ssh()?.plan_replacement(&survey, request, node)?;
                print_wrapped_lines([etcd_plan_text::describe_proof_of_damage(node, proof)].into_iter());
                plan
            }
        };
        let is_managed_by_cluster_api = pause != ClusterApiPause::NotConfigured
            || survey.nodes.iter().any(|node| node.state.is_managed_by_cluster_api);
        request.check_cluster_api(pause, is_managed_by_cluster_api)?;
        Ok(RecoveryPlan { is_managed_by_cluster_api, ..plan })
    }

    fn open_snapshot(&self, request: &Request, survey: &Survey) -> Result<Option<OpenedSnapshot>, RecoveryError> {
        let Some(value) = &request.snapshot_file else { return Ok(None) };
        print_error("… checking the snapshot");
        let Session { cluster, store, runtime, .. } = *self;
        let now = Clock::start().now().wall;
        let identity = IdentitySource::new(self.config).read(&cluster.name);
        let directory = identity.open_directory(cluster);
        let in_backup = || Some(directory.as_ref()?.inventory(now).ok()?.baseline()?.cluster_uid());
        let remembered = Some(identity.uid).filter(|uid| uid.is_known()).or_else(in_backup).unwrap_or_default();
        let fetcher = SnapshotFetcher {
            directory: directory.as_ref(),
            cluster_uids: &possible_uids(remembered, survey, 0),
            store,
            identity_file: self.args.age_identity.as_deref(),
            runtime,
            now,
            on_fallback: etcd_snapshot_text::print_fallback,
        };
        let snapshot = fetcher.open(value)?;
        let origin = SnapshotOrigin::of(&snapshot.content, remembered, survey);
        print_wrapped_lines(etcd_snapshot_text::snapshot_lines(&snapshot, origin, cluster).into_iter());
        if origin == SnapshotOrigin::OtherCluster && !request.allows_other_cluster {
            return Err(Planner::new(survey, request).refuse(Refusal::OtherCluster).into());
        }
        Ok(Some(snapshot))
    }

    fn read_cluster_api_pause(&self) -> ClusterApiPause {
        let Some(management) = &self.cluster.cluster_api else { return ClusterApiPause::NotConfigured };
        match self
            .runtime
            .block_on(async { ClusterApiClient::new(management).is_cluster_paused(REQUEST_TIMEOUT).await })
        {
            Ok(true) => ClusterApiPause::Paused,
            Ok(false) => ClusterApiPause::NotPaused,
            Err(_) => ClusterApiPause::Unreadable,
        }
    }

    fn print_next_steps(&self, refused: &Refused) {
        for step in &refused.next_steps {
            if matches!(self.access, AdminAccess::Talos(_))
                && talos_plan_text::print_own_step(&refused.reason, step, self.cluster, &self.talosctl())
            {
                continue;
            }
            match step {
                NextStep::Manual(action) => print_wrapped_text(&action.to_string()),
                NextStep::Run(purpose, request) => {
                    print_wrapped_text(&format!("{purpose}:"));
                    self.print_command(request);
                }
            }
        }
    }

    /// Prints the whole command for a request, with the flags of this run that do not affect the repair. A wrapped
    /// command would not run.
    fn print_command(&self, request: &Request) {
        let args = self.args;
        let flag =
            |name: &str, file: &Option<PathBuf>| file.as_ref().map(|file| format!("{name} {}", shell_quote(file)));
        let mut words =
            vec![defib_command_prefix(self.config), "recover".to_owned(), etcd_plan_text::request_flags(request)];
        words.extend(flag("--age-identity", &args.age_identity).filter(|_| request.snapshot_file.is_some()));
        words.extend(args.cluster.is_some().then(|| format!("--cluster {}", self.cluster.name)));
        words.extend(args.login.flags());
        words.extend(flag("--admin-talosconfig", &args.admin_talosconfig));
        words.extend(flag("--talos-context", &args.talos_context.clone().map(PathBuf::from)));
        words.extend(args.dry_run.then(|| "--dry-run".to_owned()));
        print_line(&format!("    {}", words.join(" ")));
    }

    /// Returns the start of a talosctl command with the operator's credential.
    fn talosctl(&self) -> String {
        let file = self.args.admin_talosconfig.iter().map(|file| format!(" --talosconfig {}", shell_quote(file)));
        let context = self.args.talos_context.iter().map(|name| format!(" --context {}", shell_quote(name.as_ref())));
        format!("talosctl{}", String::from_iter(file.chain(context)))
    }
}

fn request_from(args: &RecoverArgs) -> Request {
    Request {
        repair: args.replace_etcd_member.clone().map_or(Repair::Restore, Repair::ReplaceMember),
        source_node: args.source_node.clone(),
        snapshot_file: args.snapshot.clone(),
        declared_failed_nodes: args.declared_failed_nodes.clone(),
        skips_wait: args.skip_trigger_wait,
        is_cluster_api_declared_paused: args.is_cluster_api_paused,
        allows_other_cluster: args.allows_other_cluster,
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
        && plan.is_talos == args.admin_talosconfig.is_some()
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
