//! The arguments of `defib recover` and their validation.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use defib_config::ClusterConfig;
use defib_engine::playbook::Playbook;

use crate::cli::admin_login_args::AdminLoginArgs;
use crate::cli::playbook::report_playbook_not_found;
use crate::cli::{CliExit, OutputFormat, parse_duration, report_usage_error, require_configured_node};

const GUIDED_HEADING: &str = "Repairs that use your own SSH login or talosconfig (interactive only)";
const PLAYBOOK_ONLY_ARGS: [&str; 8] =
    ["playbook", "node", "all", "yes", "until_healthy", "ignore_limits", "confirm", "output"];

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("guided").conflicts_with_all(PLAYBOOK_ONLY_ARGS)))]
#[command(after_help = "Examples:\n  \
                  # Review and confirm repairs until the cluster is healthy\n  \
                  defib recover\n\n  \
                  # Show the plan and all safety checks without changing anything\n  \
                  defib recover --dry-run\n\n  \
                  # Also show why every other playbook would or would not run\n  \
                  defib recover --dry-run --all\n\n  \
                  # Run a specific playbook on a specific node\n  \
                  defib recover --playbook restart-kubelet --node cp2\n\n  \
                  # Run one action without prompting, for scripts\n  \
                  defib recover --yes --output json\n\n  \
                  # Run every action in the plan without prompting\n  \
                  defib recover --yes --until-healthy\n\n  \
                  # Repair a node that you know has failed, when only one source confirms it\n  \
                  defib recover --declare-failed cp2\n\n  \
                  # Remove the etcd member of a machine that will not return\n  \
                  defib recover --playbook remove-gone-member --node cp2 --declare-failed cp2\n\n  \
                  # Restore etcd after quorum loss (kubeadm)\n  \
                  defib recover --restore-etcd\n\n  \
                  # Restore the last good backup (Talos)\n  \
                  defib recover --restore-etcd --snapshot latest --age-identity key.txt --admin-talosconfig \
                  talosconfig\n\n  \
                  # Override rate limits and cooldowns\n  \
                  defib recover --yes --ignore-limits --confirm cp2\n\nExit codes:\n  \
                  0  recovered, or nothing to do\n  \
                  1  the action did not fix the problem, or the outage continues\n  \
                  2  usage error\n  \
                  3  blocked\n  \
                  4  the cluster state or the result of the action could not be determined\n\n\
                  In interactive mode and with --until-healthy, the exit code reflects the cluster \
                  state once a playbook has run (0 healthy or at risk, 1 outage, 4 state unknown, 5 degraded). \
                  With --dry-run, 0 means that the plan is not blocked or that there is nothing to do.")]
pub(in crate::cli) struct RecoverArgs {
    /// Cluster name (required if multiple clusters are configured)
    #[arg(long, value_name = "NAME")]
    pub(super) cluster: Option<String>,
    /// Use only this playbook
    #[arg(long, value_name = "NAME")]
    pub(super) playbook: Option<String>,
    /// Act only on this node
    #[arg(long, value_name = "NODE")]
    pub(super) node: Option<String>,
    /// Show the plan without changing anything
    #[arg(long, conflicts_with = "yes")]
    pub(super) dry_run: bool,
    /// Show why each playbook can or cannot run on each node, including playbooks that are not triggered
    #[arg(long, requires = "dry_run", conflicts_with = "yes")]
    pub(super) all: bool,
    /// Run one action without prompting
    #[arg(short, long)]
    pub(super) yes: bool,
    /// With --yes, run the planned actions one at a time until the cluster is healthy
    #[arg(long = "until-healthy", requires = "yes")]
    pub(super) until_healthy: bool,
    /// Repair now instead of waiting to see if the problem persists (skips the playbook's `for` delay)
    #[arg(long = "skip-wait")]
    pub(super) skip_trigger_wait: bool,
    /// Override rate limits and cooldowns (requires typing the node name, or --confirm)
    #[arg(long = "ignore-limits")]
    pub(super) ignore_limits: bool,
    /// Name of the target node, to confirm a reboot or --ignore-limits without a prompt
    #[arg(long, value_name = "NODE")]
    pub(super) confirm: Option<String>,
    /// Declare that this node has failed. Use this if a repair needs two independent sources to report the failure and
    /// only one does (requires a terminal; can be repeated). With --restore-etcd, declare that the node is powered off
    #[arg(long = "declare-failed", value_name = "NODE", conflicts_with = "yes")]
    pub(super) declared_failed_nodes: Vec<String>,
    /// How long to wait for safety checks to pass (default: 45s, or 0s if the daemon is running) and for the cluster to
    /// recover (default: 1m). Repairs that use your own credentials default to 6m per step
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(super) wait: Option<Duration>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub(super) output: OutputFormat,
    /// Restore etcd after quorum loss or data loss, from the member with the best data (kubeadm, Talos). On Talos
    /// without --admin-talosconfig, only save a snapshot and print the steps
    #[arg(long, group = "guided", help_heading = GUIDED_HEADING)]
    pub(super) restore_etcd: bool,
    /// With --restore-etcd, restore a snapshot instead of a member's data: a file, a name from `defib snapshot --list`,
    /// or `latest` for the last good backup
    #[arg(long, value_name = "FILE", help_heading = GUIDED_HEADING)]
    pub(super) snapshot: Option<PathBuf>,
    /// With --snapshot, the file with the age private key that decrypts it
    #[arg(long, value_name = "FILE", requires = "snapshot", help_heading = GUIDED_HEADING)]
    pub(super) age_identity: Option<PathBuf>,
    /// With --snapshot, accept a snapshot of another cluster
    #[arg(long = "allow-other-cluster", requires = "snapshot", help_heading = GUIDED_HEADING)]
    pub(super) allows_other_cluster: bool,
    /// Take the nodes from another operator's repair that will not be resumed. The refusal prints its ID
    #[arg(long = "take-over", value_name = "ID", requires = "guided", help_heading = GUIDED_HEADING)]
    pub(super) takes_over_from: Option<String>,
    /// With --restore-etcd on Talos, run the restore with this talosconfig, which needs the role os:admin. This erases
    /// and reboots the control plane nodes
    #[arg(long, value_name = "FILE", help_heading = GUIDED_HEADING)]
    #[arg(conflicts_with_all = ["user", "ssh_config", "port"])]
    pub(super) admin_talosconfig: Option<PathBuf>,
    /// The context in --admin-talosconfig (default: its current context)
    #[arg(long, value_name = "NAME", requires = "admin_talosconfig", help_heading = GUIDED_HEADING)]
    pub(super) talos_context: Option<String>,
    /// With --restore-etcd or --replace-etcd-member, keep this node's data if the members' data has diverged
    #[arg(long = "from", value_name = "NODE", conflicts_with = "snapshot", help_heading = GUIDED_HEADING)]
    pub(super) source_node: Option<String>,
    /// With --restore-etcd or --replace-etcd-member, declare that you have paused the Cluster in Cluster API. Needed
    /// only if defib cannot read the management cluster
    #[arg(long = "cluster-api-paused", help_heading = GUIDED_HEADING)]
    pub(super) is_cluster_api_paused: bool,
    /// Replace an etcd member whose data is damaged or lost (kubeadm)
    #[arg(long, value_name = "NODE", group = "guided", help_heading = GUIDED_HEADING)]
    #[arg(conflicts_with_all = ["declared_failed_nodes", "skip_trigger_wait"])]
    pub(super) replace_etcd_member: Option<String>,
    /// Reissue expired kubelet certificates, and API server and etcd certificates with incorrect SANs (kubeadm)
    #[arg(long, group = "guided", help_heading = GUIDED_HEADING)]
    #[arg(conflicts_with_all = ["declared_failed_nodes", "skip_trigger_wait"])]
    pub(super) reissue_certificates: bool,
    /// Revert a failing component to its last known good configuration (kubeadm, k3s, RKE2). On Talos, only show what
    /// changed and print the commands
    #[arg(long, value_name = "NODE", group = "guided", help_heading = GUIDED_HEADING)]
    #[arg(conflicts_with_all = ["declared_failed_nodes", "skip_trigger_wait"])]
    pub(super) revert_config: Option<String>,
    #[command(flatten, next_help_heading = GUIDED_HEADING)]
    pub(super) login: AdminLoginArgs,
}

impl RecoverArgs {
    /// Returns whether the repair runs through the operator's own SSH login, instead of as a playbook.
    pub(super) fn is_guided_repair(&self) -> bool {
        self.restore_etcd
            || self.replace_etcd_member.is_some()
            || self.reissue_certificates
            || self.revert_config.is_some()
    }

    /// Returns whether the command continues after its first action. Scripts written for a single action get only one.
    pub(super) fn allows_follow_up_actions(&self) -> bool {
        self.until_healthy || !self.yes && self.output == OutputFormat::Text
    }
}

/// Validates the arguments. Without a terminal, they must include the operator's consent.
pub(super) fn validate_args(
    args: &RecoverArgs,
    cluster: &ClusterConfig,
    playbooks: &[Playbook],
) -> Result<(), CliExit> {
    let usage_error = |text: String| Err(report_usage_error(&text));
    let names: Vec<_> = playbooks.iter().map(|playbook| playbook.name.as_str()).collect();
    if let Some(name) = args.playbook.as_deref()
        && !names.contains(&name)
    {
        return Err(report_playbook_not_found(name, &names));
    }
    let removal =
        playbooks.iter().find(|playbook| playbook.removes_voter() && args.playbook.as_ref() == Some(&playbook.name));
    if removal.is_some_and(|playbook| !playbook.is_supported_on(cluster.platform(), cluster.ssh.is_some())) {
        return usage_error(
            "defib removes members only on kubeadm and Talos; for other clusters, `defib explain` shows the procedure"
                .to_owned(),
        );
    }
    let node_args = [&args.node, &args.confirm, &args.replace_etcd_member, &args.revert_config, &args.source_node];
    // A member that is gone need not be configured, so the daemon checks its name.
    for name in node_args.into_iter().flatten().chain(&args.declared_failed_nodes).filter(|_| removal.is_none()) {
        require_configured_node(name, cluster)?;
    }
    if let Some((flag, _)) = [("--snapshot", &args.snapshot), ("--admin-talosconfig", &args.admin_talosconfig)]
        .into_iter()
        .find(|(_, file)| file.is_some() && !args.restore_etcd)
    {
        return usage_error(format!("{flag} requires --restore-etcd"));
    }
    if (args.source_node.is_some() || args.is_cluster_api_paused)
        && !args.restore_etcd
        && args.replace_etcd_member.is_none()
    {
        return usage_error(
            "--from and --cluster-api-paused require --restore-etcd or --replace-etcd-member".to_owned(),
        );
    }
    if args.is_guided_repair() {
        return Ok(());
    }
    if args.login.has_any_flag() {
        return usage_error("playbooks use defib's own SSH keys; remove --user, --ssh-config and --port".to_owned());
    }
    if !args.declared_failed_nodes.is_empty() && !args.dry_run && !is_interactive(args) {
        return usage_error(
            "--declare-failed requires a terminal and text output. Use --dry-run to only show the plan".to_owned(),
        );
    }
    if args.dry_run || args.yes && (!args.ignore_limits || args.confirm.is_some()) {
        return Ok(());
    }
    if !args.yes && !is_interactive(args) {
        return usage_error(
            "cannot prompt for confirmation without a terminal. Use --yes to proceed, or --dry-run to only show the \
             plan"
                .to_owned(),
        );
    }
    if args.ignore_limits && args.confirm.is_none() && !is_interactive(args) {
        return usage_error(
            "--ignore-limits requires confirmation, but defib cannot prompt without a terminal. Add --confirm NODE"
                .to_owned(),
        );
    }
    Ok(())
}

/// Whether there is a terminal on which the operator can read the plan and answer.
pub(super) fn is_interactive(args: &RecoverArgs) -> bool {
    let stdin_tty = std::io::stdin().is_terminal();
    let stdout_tty = std::io::stdout().is_terminal();
    args.output == OutputFormat::Text && stdin_tty && stdout_tty && std::io::stderr().is_terminal()
}
