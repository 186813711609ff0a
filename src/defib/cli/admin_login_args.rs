//! The arguments for the operator's own SSH login to the nodes.

use std::path::PathBuf;

use defib_clusters::node_driver::ssh::installation::AdminLogin;
use defib_config::ClusterConfig;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct AdminLoginArgs {
    /// Your SSH user on the nodes (default: from your SSH configuration)
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// SSH client configuration for your own login (default: ~/.ssh/config)
    #[arg(long, value_name = "FILE")]
    ssh_config: Option<PathBuf>,
    /// SSH port of the nodes (default: from defib.yaml, otherwise from your SSH configuration)
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
}

impl AdminLoginArgs {
    pub(super) fn admin_login(&self, cluster: &ClusterConfig) -> AdminLogin {
        let port = self.port.or(cluster.ssh.as_ref().map(|ssh| ssh.port));
        AdminLogin::new(self.user.clone(), self.ssh_config.clone(), port, &cluster.nodes)
    }

    /// Returns the flags that were given, for a command that the operator runs next.
    pub(super) fn flags(&self) -> impl Iterator<Item = String> {
        let user = self.user.as_ref().map(|user| format!("--user {}", super::shell_quote(user.as_ref())));
        let ssh_config = self.ssh_config.as_ref().map(|file| format!("--ssh-config {}", super::shell_quote(file)));
        [user, ssh_config, self.port.map(|port| format!("--port {port}"))].into_iter().flatten()
    }

    pub(super) fn has_any_flag(&self) -> bool {
        self.flags().next().is_some()
    }
}
