//! defib's own credentials: commands that create them, and a check of the credential files that the configuration
//! names, before anything else starts.

mod admin_kubeconfig;
pub(super) mod certificate_request;
pub(super) mod issue;
pub(super) mod job_checks;
pub(super) mod privileges;
mod proxmox;
mod renew;
pub(super) mod staged_file;

use std::collections::BTreeSet;
use std::path::Path;

use clap::{Args, Subcommand};
use defib_clusters::credential_setup::rbac;
use defib_config::Config;

use super::{CliExit, print_error, print_line, run_with_config};
use crate::config_file_checks;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
                  # Renew the Kubernetes certificate with an admin kubeconfig\n  \
                  defib credentials renew\n\n  \
                  # Issue client certificates from a Talos machine configuration\n  \
                  defib credentials issue --from controlplane.yaml --out pki\n\n  \
                  # Issue client certificates from CA files\n  \
                  defib credentials issue --kubernetes ca.crt ca.key --etcd etcd/ca.crt etcd/ca.key --out pki\n\n  \
                  # Print the commands that create Proxmox API tokens\n  \
                  defib credentials proxmox")]
pub(super) struct CredentialsArgs {
    #[command(subcommand)]
    command: CredentialsSubcommand,
}

#[derive(Debug, Subcommand)]
enum CredentialsSubcommand {
    /// Renew defib's Kubernetes certificate through the CertificateSigningRequest API
    ///
    /// This command generates a key and uses your kubeconfig to submit and approve a CSR. It replaces the key and
    /// certificate configured in defib.yaml only after an API server has accepted the new ones.
    ///
    /// If defib runs under systemd, restart the service afterward. A daemon that does not run under systemd loads the
    /// new certificate automatically.
    #[command(after_help = "Examples:\n  \
                      # Use your default kubeconfig\n  \
                      defib credentials renew\n\n  \
                      # Renew the certificate for a specific cluster\n  \
                      defib credentials renew --cluster prod --context admin@prod\n\nExit codes:\n  \
                      0  certificate renewed\n  \
                      2  usage error, or insufficient RBAC permissions\n  \
                      3  the request was denied\n  \
                      4  the cluster did not provide a working certificate")]
    Renew(renew::RenewArgs),
    /// Issue client certificates for the API servers and etcd, signed by the cluster's CAs
    ///
    /// Run this command on a host that has the CA keys. defib reads the keys once and never stores them. Copy only the
    /// --out directory to defib's host.
    #[command(after_help = "Examples:\n  \
                      # Use a Talos machine configuration\n  \
                      defib credentials issue --from controlplane.yaml --out pki\n\n  \
                      # Use the output of talosctl gen secrets\n  \
                      defib credentials issue --from secrets.yaml --out pki\n\n  \
                      # Use the CA files on a kubeadm node\n  \
                      cd /etc/kubernetes/pki; defib credentials issue --kubernetes ca.crt ca.key --etcd etcd/ca.crt \
                      etcd/ca.key --out ~/pki\n\n  \
                      # Use the CA files on a k3s or RKE2 server\n  \
                      cd /var/lib/rancher/*/server/tls; defib credentials issue --kubernetes client-ca.crt \
                      client-ca.key --server-ca server-ca.crt --etcd etcd/server-ca.crt etcd/server-ca.key --out \
                      ~/pki\n\nExit codes:\n  \
                      0  certificates written\n  \
                      2  usage error")]
    Issue(issue::IssueCredentialsArgs),
    /// Print the RBAC manifest that gives defib's Kubernetes certificate read-only access
    ///
    /// Apply this manifest after running `defib credentials issue`, or when a new defib version needs more permissions.
    /// `defib init` applies it for you when you set up from a kubeconfig.
    #[command(after_help = "Examples:\n  \
                      defib credentials rbac | kubectl apply -f -\n\nExit codes:\n  \
                      0  manifest printed\n  \
                      2  usage error")]
    Rbac,
    /// Add or remove the objects with which the daemon tests the control plane's jobs
    ///
    /// With them, the daemon presents a service account token to each API server, updates an empty ConfigMap, and
    /// scales a ReplicaSet whose pod never runs, to see the controller manager and the scheduler work. They are in the
    /// namespace defib-job-check. This command needs an admin kubeconfig, and shows its plan first. A running daemon
    /// notices the change within seven minutes.
    #[command(after_help = "Examples:\n  \
                      defib credentials job-checks\n  \
                      defib credentials job-checks --remove --yes\n\nExit codes:\n  \
                      0  objects added or removed, or plan shown\n  \
                      2  usage error, or insufficient RBAC permissions\n  \
                      3  canceled\n  \
                      4  the cluster did not respond, or refused an object")]
    JobChecks(job_checks::JobChecksArgs),
    /// Print the commands that create least-privilege Proxmox API tokens for defib
    ///
    /// The commands cover the hypervisors, nodes and VMs in defib.yaml. defib does not run them or contact Proxmox. Run
    /// them as root on a Proxmox host.
    #[command(after_help = "Exit codes:\n  0  commands printed\n  2  usage error")]
    Proxmox,
}

pub(super) fn main(args: &CredentialsArgs, file: &Path) -> CliExit {
    match &args.command {
        CredentialsSubcommand::Renew(args) => run_with_config(file, |config, _| renew::main(args, &config)),
        CredentialsSubcommand::Issue(args) => issue::main(args),
        CredentialsSubcommand::Rbac => {
            print_line(rbac::render_manifest().trim_end());
            CliExit::Success
        }
        CredentialsSubcommand::JobChecks(args) => run_with_config(file, |config, _| job_checks::main(args, &config)),
        CredentialsSubcommand::Proxmox => run_with_config(file, |config, _| proxmox::main(&config)),
    }
}

/// Prints every problem. Returns the names of the clusters in which an unusable credential disables repairs.
pub(super) fn print_credential_problems(config: &Config) -> BTreeSet<String> {
    let problems = config_file_checks::check_referenced_files(config);
    problems.iter().for_each(|problem| print_error(&problem.to_string()));
    problems.into_iter().filter_map(|problem| problem.cluster_with_repairs_disabled).collect()
}
