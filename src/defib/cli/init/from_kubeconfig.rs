//! `defib init` without a talosconfig: discovers the cluster with an operator's kubeconfig, obtains defib's own
//! credential, and writes the configuration.
//!
//! Nothing changes before the operator confirms the plan. The certificate comes first, because it fails most often and
//! leaves nothing in the cluster. The RBAC objects follow, and the files are written last.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use defib_clusters::certificate_authority::IssuedCertificate;
use defib_clusters::client::kubectl::KubectlClient;
use defib_clusters::credential_setup::DEFIB_KUBERNETES_USER;
use defib_clusters::credential_setup::job_objects::job_objects;
use defib_clusters::credential_setup::rbac::{self, Change, ManagedObject};
use defib_clusters::credential_setup::signing_request::{SIGNER_NAME, request_certificate};
use defib_clusters::credential_setup::verification::{RBAC_PROTECTED_API_PATH, verify_certificate};
use defib_clusters::discovery::{
    DiscoveredCluster, EndpointKind, EndpointOnlyReason, ProxyKind, daemon_incompatibility_reason, render_cluster_entry,
};
use defib_engine::platform::Platform;
use defib_system::timeout_clock::StallExcludingInstant;

use super::super::confirmation::{ask_to_continue, can_prompt};
use super::super::credentials::certificate_request::{
    print_verification_failures, read_server_ca, report_credential_setup_error,
};
use super::super::credentials::job_checks::describe_changes;
use super::super::invocation::program_name;
use super::super::kubeconfig_args::KubeconfigArgs;
use super::super::{
    CliExit, DEFAULT_CONFIG_FILE, build_tokio_runtime, print_error, print_line, print_wrapped_text, report_usage_error,
    shell_quote,
};
use super::choices::SetupChoices;
use super::finish::finish_setup;
use super::setup_files::SetupFiles;
use super::{InitArgs, write_schema};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Everything that the operator confirms.
struct SetupPlan<'a> {
    args: &'a InitArgs,
    files: SetupFiles,
    choices: &'a SetupChoices,
    client: KubectlClient,
    cluster: DiscoveredCluster,
    server_ca_pem: String,
    rbac_changes: Vec<(ManagedObject, Change)>,
    job_changes: Vec<(ManagedObject, Change)>,
}

pub(super) fn run(args: &InitArgs, kubeconfig: &KubeconfigArgs) -> Result<CliExit, CliExit> {
    let files = SetupFiles::new(args);
    files.check_writable().map_err(|reason| report_usage_error(&reason))?;
    if !args.yes && !args.dry_run && !can_prompt() {
        return Err(report_usage_error(
            "this command creates objects in the cluster, and cannot ask for confirmation without a terminal. Use \
             --dry-run to see the plan, or --yes to apply it",
        ));
    }
    let runtime = build_tokio_runtime()?;
    let mut choices = SetupChoices::default();
    let result = runtime.block_on(plan_and_apply(args, kubeconfig, files, &mut choices));
    // A thread may still be blocked in a DNS lookup.
    runtime.shutdown_background();
    result?;
    Ok(if args.is_guided() && !args.dry_run { finish_setup(args, &choices) } else { CliExit::Success })
}

async fn plan_and_apply(
    args: &InitArgs,
    kubeconfig: &KubeconfigArgs,
    mut files: SetupFiles,
    choices: &mut SetupChoices,
) -> Result<(), CliExit> {
    let (client, mut cluster) = kubeconfig.discover_cluster().await?;
    cluster.endpoint_only_reason = daemon_incompatibility_reason(&client).or(cluster.endpoint_only_reason);
    let command_prefix = &kubeconfig.command_prefix();
    require_known_nodes(&cluster, command_prefix)?;
    let server_ca_pem = read_server_ca(&client)?;
    omit_unverifiable_vip(&client, &mut cluster).await;
    let plan_changes = async |objects| {
        let changes = rbac::plan_changes(&client, objects).await;
        changes.map_err(|error| report_credential_setup_error(&error, command_prefix))
    };
    let rbac_changes = plan_changes(rbac::rbac_objects()).await?;
    let mut job_changes = Vec::new();
    if args.is_guided() {
        *choices = args.choices.ask(args.may_prompt(), cluster.platform.kubelet_unit().is_some())?;
        if cluster.platform == Platform::Kubeadm && cluster.uses_kube_vip(&client).await {
            choices.kube_vip_playbooks = &["revive-vip", "remove-stale-vip"];
        }
        if args.choices.ask_for_job_checks(args.may_prompt())? {
            job_changes = plan_changes(job_objects()).await?;
        }
        files.alert_file = choices.alert_file(&args.output);
        files.check_writable().map_err(|reason| report_usage_error(&reason))?;
    }
    let plan = SetupPlan { args, files, choices, client, cluster, server_ca_pem, rbac_changes, job_changes };
    plan.print();
    if args.dry_run {
        plan.print_text("Dry run; nothing was changed.");
        return Ok(());
    }
    if !args.yes && !ask_to_continue() {
        print_error("defib: canceled; nothing was changed");
        return Err(CliExit::Blocked);
    }
    let group = None;
    let issued = request_certificate(&plan.client, args.certificate.options(group)).await;
    let issued = issued.map_err(|error| report_credential_setup_error(&error, command_prefix))?;
    let result = plan.install(&issued, command_prefix).await;
    plan.print_text("To revoke defib's permissions and remove its objects from the cluster, run:");
    plan.print_unwrapped(&format!("  {}", plan.removal_command()));
    result
}

/// Refuses a cluster whose API servers the daemon could not probe directly.
fn require_known_nodes(cluster: &DiscoveredCluster, command_prefix: &str) -> Result<(), CliExit> {
    let Some(reason) = cluster.endpoint_only_reason else { return Ok(()) };
    let next_step = match reason {
        EndpointOnlyReason::ManagedCluster(_) | EndpointOnlyReason::HostedControlPlane => {
            &format!("Use `{command_prefix} check` instead, which needs no setup.")
        }
        EndpointOnlyReason::Proxy(ProxyKind::ForwardProxy) => {
            "The daemon uses no proxy. Run this command on a host that reaches the nodes, without proxy-url and \
             HTTPS_PROXY."
        }
        EndpointOnlyReason::UnverifiedTls => {
            "Use a kubeconfig with the cluster's CA, such as the admin kubeconfig from a control plane node."
        }
        EndpointOnlyReason::Proxy(_) => {
            "Use a kubeconfig that connects to the cluster directly, such as the admin kubeconfig from a control plane \
             node."
        }
        EndpointOnlyReason::NodeListForbidden => "Use the kubeconfig of a cluster admin.",
        EndpointOnlyReason::NodesUnreachable => {
            "Run this command on a host that can reach the nodes, or specify other addresses with --node ADDRESS."
        }
        EndpointOnlyReason::ApiUnavailable => {
            &format!("Run `{command_prefix} check` to diagnose the cluster, then try again.")
        }
    };
    let name = &cluster.name;
    print_error(&format!(
        "defib: cannot set up cluster \"{name}\" because the daemon must reach its control plane nodes"
    ));
    cluster.notes().iter().for_each(|note| print_error(note));
    print_error(&format!("Nothing was changed. {next_step}"));
    match reason {
        EndpointOnlyReason::NodesUnreachable | EndpointOnlyReason::ApiUnavailable => Err(CliExit::StateUnknown),
        _ => Err(CliExit::UsageError),
    }
}

/// The daemon has no `tls-server-name`, so it would report an endpoint whose certificate lacks its host as down.
async fn omit_unverifiable_vip(client: &KubectlClient, cluster: &mut DiscoveredCluster) {
    if cluster.endpoint.is_vip()
        && client.tls_server_name().is_some()
        && !client.has_certificate_for_host(StallExcludingInstant::now() + HANDSHAKE_TIMEOUT).await
    {
        cluster.endpoint.kind = EndpointKind::Unknown;
        print_error(&format!(
            "note: The configuration has no `vip`, because the endpoint presented no certificate for {} and the daemon \
             does not use tls-server-name. To monitor it, add that host to the API server certificates and set `vip`.",
            cluster.endpoint.host
        ));
    }
}

impl SetupPlan<'_> {
    /// Prints to stdout, unless the configuration goes there.
    fn print_text(&self, text: &str) {
        if self.files.config_file.is_some() { print_wrapped_text(text) } else { print_error(text) }
    }

    /// Like [`Self::print_text`], for YAML and commands. Ends with an empty line.
    fn print_unwrapped(&self, text: &str) {
        let text = format!("{}\n", text.trim_end());
        if self.files.config_file.is_some() { print_line(&text) } else { print_error(&text) }
    }

    fn print(&self) {
        let context = self.client.context_name();
        self.print_text(&format!("Discovered with context {context}: {}", self.cluster.summary()));
        self.print_unwrapped(&render_cluster_entry(&self.cluster));
        self.cluster.notes().iter().for_each(|note| self.print_text(note));
        self.print_text("In the cluster, defib will:");
        let mut lines = vec![
            format!(
                "  submit, approve and then delete a CertificateSigningRequest for the user {DEFIB_KUBERNETES_USER}"
            ),
            format!("      signer {SIGNER_NAME}, valid for {}", self.args.certificate.describe_validity()),
        ];
        lines.extend(describe_changes(&self.rbac_changes));
        lines.extend(describe_changes(&self.job_changes));
        self.print_unwrapped(&lines.join("\n"));
        self.print_text("On this host, defib will:");
        self.print_unwrapped(&self.files.describe_writes().join("\n"));
        if self.args.is_guided() {
            self.print_unwrapped(&self.choices.describe().join("\n"));
        }
        if self.choices.installs_node_access {
            self.print_text("Then it runs `defib node install`, which shows its changes to the nodes first.");
        }
        self.print_unwrapped("The key stays on this host, and defib does not store your own credential.");
    }

    /// Creates the RBAC objects, tests the certificate and writes the files.
    async fn install(&self, issued: &IssuedCertificate, command_prefix: &str) -> Result<(), CliExit> {
        rbac::apply_changes(&self.client, &self.rbac_changes)
            .await
            .map_err(|error| report_credential_setup_error(&error, command_prefix))?;
        let nodes = self.cluster.nodes.iter().filter(|node| node.runs_apiserver);
        let addresses = Vec::from_iter(nodes.map(|node| SocketAddr::new(node.address, self.cluster.apiserver_port)));
        let report = verify_certificate(&self.server_ca_pem, issued, &addresses, RBAC_PROTECTED_API_PATH).await;
        print_verification_failures(&report);
        if report.accepted_count == 0 {
            print_error("defib: no API server accepted the new certificate, so no file was written");
            return Err(CliExit::StateUnknown);
        }
        let config = self.files.render_config(&self.cluster, self.choices);
        let credentials = [&self.server_ca_pem, &issued.certificate_pem, &issued.key_pem].map(String::as_str);
        self.files.write_all(&config, &credentials).map_err(|reason| report_usage_error(&reason))?;
        match &self.files.config_file {
            Some(file) => write_schema(file),
            None => print_line(config.trim_end()),
        }
        // A policy may refuse these objects, and the daemon works without them.
        if let Err(error) = rbac::apply_changes(&self.client, &self.job_changes).await {
            let command = format!("{} credentials job-checks {}", self.new_command_prefix(), self.kubeconfig_flags());
            print_error(&format!("note: The job checks are not set up: {error}. To try again, run `{command}`."));
        }
        let count = format!("{} of {}", report.accepted_count, addresses.len());
        self.print_text(&format!("Done. The new certificate was accepted by {count} API servers."));
        self.print_text(&self.args.certificate.describe_expiry(issued));
        self.print_next_steps();
        Ok(())
    }

    /// Returns the start of a command that uses the new configuration.
    fn new_command_prefix(&self) -> String {
        match &self.files.config_file {
            Some(file) if file != Path::new(DEFAULT_CONFIG_FILE) => {
                format!("{} --config {}", program_name(), shell_quote(file))
            }
            _ => program_name().to_owned(),
        }
    }

    fn print_next_steps(&self) {
        let command_prefix = self.new_command_prefix();
        if !self.args.is_guided() {
            self.print_text("To check the cluster once, and then monitor it, run:");
            self.print_unwrapped(&format!("  {command_prefix} check\n  {command_prefix} run"));
        }
        let supports_ssh = self.cluster.platform.kubelet_unit().is_some();
        if supports_ssh && !self.choices.installs_node_access {
            self.print_text("To let defib also read the nodes' services and logs over SSH, run:");
            self.print_unwrapped(&format!("  {command_prefix} node install"));
            self.print_text("If the cluster uses etcd, add --etcd to monitor it directly.");
        }
        self.print_text("To renew the certificate before it expires, run:");
        self.print_unwrapped(&format!("  {command_prefix} credentials renew {}", self.kubeconfig_flags()));
    }

    fn removal_command(&self) -> String {
        format!("kubectl {} {}", self.kubeconfig_flags(), rbac::kubectl_delete_arguments())
    }

    /// Always names the context, because the current one may change.
    fn kubeconfig_flags(&self) -> String {
        let context = format!("--context {}", shell_quote(Path::new(self.client.context_name())));
        match &self.args.kubeconfig {
            Some(file) => format!("--kubeconfig {} {context}", shell_quote(file)),
            None => context,
        }
    }
}
