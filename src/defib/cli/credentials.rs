//! defib's own credentials: commands that create them, and a check of the credential files that the configuration
//! names, before anything else starts.

mod issue;
pub(super) mod privileges;
mod proxmox;

use std::collections::BTreeSet;
use std::path::Path;

use clap::{Args, Subcommand};
use defib_config::Config;

use super::{CliExit, print_error, with_config};
use crate::file_checks;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    defib credentials issue --from controlplane.yaml --out pki\n  \
    defib credentials issue --kubernetes ca.crt ca.key --etcd etcd/ca.crt etcd/ca.key --out pki\n  \
    defib credentials proxmox")]
pub(super) struct CredentialsArgs {
    #[command(subcommand)]
    command: CredentialsSubcommand,
}

#[derive(Debug, Subcommand)]
enum CredentialsSubcommand {
    /// Make client certificates for API servers and etcd, signed by the cluster's own CAs
    ///
    /// Run it where the keys of the CAs are. defib reads them once and writes them nowhere. Copy only the folder --out
    /// to defib's host.
    #[command(after_help = "Examples:\n  \
        defib credentials issue --from controlplane.yaml --out pki     a Talos machine configuration\n  \
        defib credentials issue --from secrets.yaml --out pki          what talosctl gen secrets wrote\n  \
        cd /etc/kubernetes/pki; defib credentials issue \
        --kubernetes ca.crt ca.key --etcd etcd/ca.crt etcd/ca.key --out ~/pki\n\n\
        Exit codes: 0 written, 2 misuse")]
    Issue(issue::IssueArgs),
    /// Print the commands that make defib's tokens in Proxmox, with the least rights that serve
    ///
    /// The commands are for the hypervisors, nodes and VMs in defib.yaml. defib runs none of them, and asks nobody. Run
    /// them on a Proxmox host, as root.
    #[command(after_help = "Exit codes: 0 printed, 2 misuse")]
    Proxmox,
}

pub(super) fn main(args: &CredentialsArgs, file: &Path) -> CliExit {
    match &args.command {
        CredentialsSubcommand::Issue(args) => issue::main(args),
        CredentialsSubcommand::Proxmox => with_config(file, |config, _| proxmox::main(&config)),
    }
}

/// Prints every fault. Returns the names of the clusters with a source that cannot be read.
pub(super) fn report_credential_faults(config: &Config) -> BTreeSet<String> {
    let faults = file_checks::check_config_files(config);
    faults.iter().for_each(|fault| print_error(&fault.to_string()));
    faults.into_iter().filter_map(|fault| fault.observe_only_cluster).collect()
}
