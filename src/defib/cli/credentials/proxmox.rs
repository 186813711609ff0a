//! `defib credentials proxmox`: prints the commands that create defib's API tokens, for an operator to run on a Proxmox
//! host. They are derived from the configuration alone.
//!
//! A token's privileges are the intersection of its own and its user's, so both get each role on the same paths.

use defib_clusters::hypervisor::proxmox::api::{ProxmoxRole, READ_TOKEN_ROLE, WRITE_TOKEN_ROLE};
use defib_config::{Config, HypervisorConfig, NodeConfig, ProxmoxCertificateTrust, ProxmoxTokenConfig};

use super::super::{CliExit, print_line, report_usage_error};

/// The Proxmox superuser, which needs no role.
const ROOT_USER: &str = "root@pam";

pub(super) fn main(config: &Config) -> CliExit {
    if config.hypervisors.is_empty() {
        return report_usage_error(&format!(
            "no hypervisor is configured in {}. Add one under `hypervisors` first (see docs/proxmox.md)",
            config.file.display()
        ));
    }
    for (index, hypervisor) in config.hypervisors.iter().enumerate() {
        if index > 0 {
            print_line("");
        }
        let clusters = config.clusters.iter();
        let clusters = clusters.filter(|cluster| cluster.hypervisor.as_ref() == Some(hypervisor));
        let nodes: Vec<&NodeConfig> = clusters.flat_map(|cluster| &cluster.nodes).collect();
        render_script(hypervisor, &nodes).iter().for_each(|line| print_line(line));
    }
    CliExit::Success
}

fn render_script(HypervisorConfig { name, proxmox }: &HypervisorConfig, nodes: &[&NodeConfig]) -> Vec<String> {
    let mut lines = vec![
        format!("# API tokens for {name}. Run these commands as root on one host of that Proxmox cluster."),
        String::new(),
        "# Read-only token, used for monitoring.".to_owned(),
        role_command(READ_TOKEN_ROLE),
    ];
    lines.extend(token_commands(&proxmox.read_token));
    lines.extend(acl_commands(&proxmox.read_token, READ_TOKEN_ROLE, "/"));
    if let Some(write_token) = &proxmox.write_token {
        lines.push(String::new());
        lines.push(
            "# Token used to start, resume and reset the VMs of your nodes, and to raise their CPU priority."
                .to_owned(),
        );
        lines.push(role_command(WRITE_TOKEN_ROLE));
        // Both may be the same token, or belong to the same user.
        lines.extend(token_commands(write_token).into_iter().filter(|line| !lines.contains(line)).collect::<Vec<_>>());
        if nodes.iter().any(|node| node.vm_id.is_none()) {
            lines.push("# Replace each ID_OF_… with that node's VM ID (see `qm list` on its host).".to_owned());
        }
        for node in nodes {
            let vm_id = match node.vm_id {
                Some(id) => id.to_string(),
                None => format!("ID_OF_{}", node.name),
            };
            lines.extend(acl_commands(write_token, WRITE_TOKEN_ROLE, &format!("/vms/{vm_id}")));
        }
    }
    lines.push(String::new());
    lines.extend(trust_instructions(&proxmox.certificate_trust));
    lines
}

fn role_command(ProxmoxRole { name, privileges }: ProxmoxRole) -> String {
    format!("pveum role add {name} --privs \"{}\"", privileges.join(" "))
}

/// Returns the commands that create a user and its token. Proxmox shows the secret once.
fn token_commands(ProxmoxTokenConfig { id, secret_file }: &ProxmoxTokenConfig) -> Vec<String> {
    let (user, name) = id.split_once('!').unwrap_or((id, ""));
    let mut lines = Vec::new();
    if user != ROOT_USER {
        lines.push(format!("pveum user add '{user}'"));
    }
    lines.push(format!(
        "# The next command prints the secret only once. Save it to {} on defib's host:",
        secret_file.display()
    ));
    lines.push(format!("pveum user token add '{user}' {name} --privsep 1"));
    lines
}

/// Returns the commands that grant `role` to a token and its user.
fn acl_commands(ProxmoxTokenConfig { id, .. }: &ProxmoxTokenConfig, role: ProxmoxRole, path: &str) -> Vec<String> {
    let user = id.split('!').next().unwrap_or(id);
    let mut lines = Vec::new();
    if user != ROOT_USER {
        lines.push(format!("pveum acl modify {path} --roles {} --users '{user}'", role.name));
    }
    lines.push(format!("pveum acl modify {path} --roles {} --tokens '{id}'", role.name));
    lines
}

/// Returns instructions for obtaining the hosts' certificates.
fn trust_instructions(trust: &ProxmoxCertificateTrust) -> Vec<String> {
    match trust {
        ProxmoxCertificateTrust::CaFile(file) => vec![
            format!(
                "# For `ca-file`, copy /etc/pve/pve-root-ca.pem from this host to {} on defib's host.",
                file.display()
            ),
            "# If /etc/pve/local/pveproxy-ssl.pem exists, copy that certificate's CA instead.".to_owned(),
        ],
        ProxmoxCertificateTrust::Fingerprints(_) => vec![
            "# For `fingerprints`, run this on each host. If the host has a pveproxy-ssl.pem, use that file instead."
                .to_owned(),
            "openssl x509 -noout -fingerprint -sha256 -in /etc/pve/local/pve-ssl.pem".to_owned(),
        ],
    }
}
