//! `defib node`: installs and removes defib's SSH access to the nodes of a cluster.

mod config_edit;
mod install;
mod yaml_edit;

use clap::{Args, Subcommand};
use defib_clusters::node_driver::ssh::installation::{NodeSetupError, UNINSTALL_SCRIPT};
use defib_config::{ClusterConfig, Config, NodeConfig};

use super::admin_login_args::AdminLoginArgs;
use super::confirmation::{ask_to_continue, can_prompt};
use super::{
    CliExit, defib_command_prefix, format_error_chain, print_error, print_line, print_wrapped_text, report_usage_error,
    select_cluster,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    # Let defib read the nodes' services and logs\n  \
    defib node install\n\n  \
    # Also grant access for repairs and etcd checks (SSH user: ubuntu)\n  \
    defib node install --operator --etcd --user ubuntu\n\nExit codes:\n  \
    0  success\n  \
    2  usage or configuration error\n  \
    3  canceled\n  \
    4  failed on at least one node")]
pub(super) struct NodeArgs {
    #[command(subcommand)]
    command: NodeCommand,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// Set up or update defib's SSH access on every node (users, SSH keys and a helper script)
    ///
    /// This command logs in with your own SSH access, as root or as a user with passwordless sudo. It shows the changes
    /// and asks for confirmation. Then it adds the keys to defib.yaml. You can run it again at any time.
    Install(InstallArgs),
    /// Remove defib's SSH access from every node (the users, SSH keys and helper script)
    Uninstall(NodeSetupArgs),
}

#[derive(Debug, Args)]
struct InstallArgs {
    /// Also install a key that can restart services, renew certificates and reboot the nodes
    #[arg(long)]
    operator: bool,
    /// Also issue or renew an etcd client certificate, which grants full access to etcd
    #[arg(long, conflicts_with = "print")]
    etcd: bool,
    /// Also install a timer that keeps the last known good configuration on each node, so that you can revert to it
    #[arg(long)]
    config_backup: bool,
    #[command(flatten)]
    setup: NodeSetupArgs,
}

#[derive(Debug, Args)]
struct NodeSetupArgs {
    /// Cluster name (required if there are several)
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    login: AdminLoginArgs,
    /// Print the shell script instead of running it on the nodes (for tools such as Ansible)
    #[arg(long)]
    print: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl NodeSetupArgs {
    fn confirm(&self) -> Result<(), CliExit> {
        if !self.yes && !can_prompt() {
            return Err(report_usage_error(
                "cannot ask for confirmation without a terminal; use --yes to apply the plan",
            ));
        }
        if !self.yes && !ask_to_continue() {
            print_error("defib: canceled; nothing was changed");
            return Err(CliExit::Blocked);
        }
        Ok(())
    }
}

pub(super) fn main(args: &NodeArgs, config: &Config) -> CliExit {
    let (NodeCommand::Install(InstallArgs { setup, .. }) | NodeCommand::Uninstall(setup)) = &args.command;
    let result = select_supported_cluster(setup, config).and_then(|cluster| match &args.command {
        NodeCommand::Install(args) => install::run(args, config, cluster),
        NodeCommand::Uninstall(args) => uninstall(args, config, cluster),
    });
    result.err().unwrap_or(CliExit::Success)
}

/// Installs the access that `defib init` offers. Says how to try again if that fails.
pub(super) fn install_for_init(config: &Config, login: AdminLoginArgs, operator: bool, yes: bool) -> CliExit {
    let etcd = config.clusters.iter().all(ClusterConfig::has_etcd);
    let flags = [(operator, "--operator"), (etcd, "--etcd")].into_iter().filter(|(is_set, _)| *is_set);
    let flags = Vec::from_iter(flags.map(|(_, flag)| flag.to_owned()).chain(login.flags())).join(" ");
    let setup = NodeSetupArgs { cluster: None, login, print: false, yes };
    let exit = main(
        &NodeArgs { command: NodeCommand::Install(InstallArgs { operator, etcd, config_backup: false, setup }) },
        config,
    );
    if exit != CliExit::Success {
        print_error(&format!(
            "To set up node access later, run:\n  {} node install {flags}",
            defib_command_prefix(config)
        ));
    }
    exit
}

fn select_supported_cluster<'a>(args: &NodeSetupArgs, config: &'a Config) -> Result<&'a ClusterConfig, CliExit> {
    super::reject_simulation_journal(config)?;
    let cluster = select_cluster(args.cluster.as_deref(), config)?;
    if cluster.supports_ssh() {
        return Ok(cluster);
    }
    let name = &cluster.name;
    let file = config.file.display();
    Err(report_usage_error(&format!(
        "SSH access requires `distribution` to be kubeadm, k3s or rke2 for cluster \"{name}\" in {file}"
    )))
}

fn uninstall(args: &NodeSetupArgs, config: &Config, cluster: &ClusterConfig) -> Result<(), CliExit> {
    if args.print {
        print_line(UNINSTALL_SCRIPT.trim_end());
        return Ok(());
    }
    let updated = ClusterConfig { ssh: None, ..cluster.clone() };
    config_edit::check_cluster_can_be_saved(config, &updated)?;
    print_wrapped_text(&format!("On {}, defib will:", describe_nodes(cluster)));
    print_line("  remove the users defib-node and defib-node-operator, and end their sessions");
    print_line("  remove /etc/defib-node, /etc/sudoers.d/defib-node and the script defib-node");
    print_line("  remove the defib-config-backup timer and /var/lib/defib-config, if present");
    print_line(&format!("On this host, defib will remove `ssh` from {}.", config.file.display()));
    args.confirm()?;
    let login = args.login.admin_login(cluster);
    set_up_each_node(&cluster.nodes, "uninstalled", |node| {
        login.run_as_root(node.address, UNINSTALL_SCRIPT).map(drop)
    })?;
    config_edit::save_cluster(config, &updated)?;
    print_wrapped_text(&format!("If the daemon is running, run `{} reload`.", defib_command_prefix(config)));
    Ok(())
}

fn describe_nodes(cluster: &ClusterConfig) -> String {
    Vec::from_iter(cluster.nodes.iter().map(|node| format!("{} ({})", node.name, node.address))).join(", ")
}

/// Like [`run_on_each_node`], and explains the requirements if the administrator's login fails.
fn set_up_each_node(
    nodes: &[NodeConfig],
    success_text: &str,
    mut operation: impl FnMut(&NodeConfig) -> Result<(), NodeSetupError>,
) -> Result<(), CliExit> {
    let mut has_login_failed = false;
    let result = run_on_each_node(nodes, success_text, |node| {
        operation(node).inspect_err(|error| has_login_failed |= matches!(error, NodeSetupError::LoginFailed(_)))
    });
    if has_login_failed {
        print_error(
            "defib: this command needs SSH access as root or as a user with passwordless sudo (see --user and --port). \
             A `Host` entry in your SSH configuration must match the node's address, or match its name and have that \
             address as `HostName`",
        );
    }
    result
}

/// Prints the result for each node. A failure does not skip the other nodes.
fn run_on_each_node<E: std::error::Error>(
    nodes: &[NodeConfig],
    success_text: &str,
    mut operation: impl FnMut(&NodeConfig) -> Result<(), E>,
) -> Result<(), CliExit> {
    let mut result = Ok(());
    for node in nodes {
        match operation(node) {
            Ok(()) => print_line(&format!("{}: {success_text}", node.name)),
            Err(error) => {
                print_error(&format!("defib: {}: {}", node.name, format_error_chain(&error)));
                result = Err(CliExit::StateUnknown);
            }
        }
    }
    result
}
