//! `defib node install`: creates the keys, installs them on the nodes, pins the host keys and tests each login.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_clusters::certificate_authority::KeyAndCsr;
use defib_clusters::credential_setup::DEFIB_KUBERNETES_USER;
use defib_clusters::node_driver::ssh::installation::{AdminLogin, SshPublicKey, install_script};
use defib_clusters::node_driver::ssh::{SshDriver, SshRole};
use defib_config::{ClusterConfig, Config, NodeConfig, PemFilePaths, SshConfig};
use defib_engine::observation::is_same_hostname;
use defib_system::private_files::{chown_to_dir_owner, create_private_dir_all, parent_dir};
use rustix::fs::{Mode, OFlags};

use super::super::credentials::staged_file::StagedFile;
use super::super::{
    CliExit, build_tokio_runtime, defib_command_prefix, format_error_chain, print_error, print_line,
    print_wrapped_text, report_usage_error, shell_quote,
};
use super::{InstallArgs, config_edit, describe_nodes, run_on_each_node, set_up_each_node};

const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn run(args: &InstallArgs, config: &Config, cluster: &ClusterConfig) -> Result<(), CliExit> {
    if args.etcd && !cluster.has_etcd() {
        return Err(report_usage_error("--etcd requires an etcd that defib monitors (see `datastore`)"));
    }
    let login = args.setup.login.admin_login(cluster);
    let new_file = |dir: &str, name: &str| config.file.with_file_name(dir).join(format!("{}-{name}", cluster.name));
    let mut ssh = cluster.ssh.clone().unwrap_or_else(|| SshConfig {
        known_hosts_file: new_file("ssh", "known-hosts"),
        reader_key_file: new_file("ssh", "reader"),
        operator_key_file: None,
        client_config_file: None,
        port: login.port,
    });
    ssh.port = login.port;
    if args.operator {
        ssh.operator_key_file.get_or_insert_with(|| new_file("ssh", "operator"));
    }
    if args.setup.print {
        return print_script(args, config, cluster, &ssh);
    }
    let etcd = args.etcd.then(|| PemFilePaths {
        ca_file: new_file("pki", "etcd-ca.crt"),
        certificate_file: new_file("pki", "etcd.crt"),
        key_file: new_file("pki", "etcd.key"),
    });
    etcd.iter().try_for_each(|files| require_no_other_credential(cluster, files))?;
    let mut updated = ClusterConfig { ssh: Some(ssh.clone()), ..cluster.clone() };
    let etcd_credential = etcd.clone().or_else(|| cluster.etcd_credential.clone());
    config_edit::check_cluster_can_be_saved(config, &ClusterConfig { etcd_credential, ..updated.clone() })?;
    print_plan(args, config, cluster, &ssh, etcd.as_ref());
    args.setup.confirm()?;

    let installed = install_on_nodes(args, &login, cluster, &ssh)?;
    let mut result = if installed.len() == cluster.nodes.len() { Ok(()) } else { Err(CliExit::StateUnknown) };
    if let Some(files) = etcd {
        let issued = issue_etcd_credential(&login, cluster, &installed, &files);
        result = result.and(issued.map(|()| updated.etcd_credential = Some(files)));
    }
    result = result.and(test_logins(&updated, &installed));
    config_edit::save_cluster(config, &updated)?;
    if result.is_err() {
        print_error("defib: the setup is incomplete; fix the errors above and run this command again");
    } else if args.operator && updated.has_etcd() && updated.etcd_credential.is_none() {
        print_wrapped_text("Repairs also need an etcd credential. To add one, run this command again with --etcd.");
    }
    print_wrapped_text(&format!("If the daemon is running, run `{} reload`.", defib_command_prefix(config)));
    result
}

/// `--etcd` replaces only a credential that it has issued for this cluster.
fn require_no_other_credential(cluster: &ClusterConfig, files: &PemFilePaths) -> Result<(), CliExit> {
    let existing = [&files.ca_file, &files.certificate_file, &files.key_file].into_iter().find(|file| file.exists());
    match (&cluster.etcd_credential, existing) {
        (Some(configured), _) if configured != files => {
            Err(report_usage_error("the cluster already has another `etcd` credential; remove it, or omit --etcd"))
        }
        (None, Some(file)) => Err(report_usage_error(&format!("refusing to overwrite {}", file.display()))),
        _ => Ok(()),
    }
}

fn print_plan(
    args: &InstallArgs,
    config: &Config,
    cluster: &ClusterConfig,
    ssh: &SshConfig,
    etcd: Option<&PemFilePaths>,
) {
    print_wrapped_text(&format!("On {}, defib will:", describe_nodes(cluster)));
    print_line("  write the script defib-node to /usr/local/sbin or, if that is read-only, to /opt/bin");
    print_line("      (to read it, use --print)");
    print_line(&format!("  create the system user {}, with", SshRole::Reader.user()));
    print_line("      a key that can only read the node's state and logs");
    if ssh.operator_key_file.is_some() {
        print_line(&format!("  create the system user {}, with", SshRole::Operator.user()));
        print_line("      a key that can also restart services, renew certificates and reboot the node");
    }
    print_line("  write the public keys to /etc/defib-node");
    print_line("  write /etc/sudoers.d/defib-node, so that each key can run the script as root");
    print_line("  end defib's open SSH sessions");
    if args.config_backup {
        print_line("  write the script defib-config-backup, and a systemd timer that runs it every");
        print_line("      five minutes to copy working configuration files to /var/lib/defib-config");
    }
    if etcd.is_some() {
        print_line("  sign a certificate with FULL access to etcd on one node, valid for 365 days");
    }
    print_line("On this host, defib will:");
    for key_file in [&ssh.reader_key_file].into_iter().chain(&ssh.operator_key_file) {
        print_line(&format!("  {} {}", if key_file.exists() { "keep" } else { "create" }, key_file.display()));
    }
    let etcd_files = etcd.into_iter().flat_map(|files| [&files.ca_file, &files.certificate_file, &files.key_file]);
    for file in etcd_files.chain([&ssh.known_hosts_file, &config.file]) {
        print_line(&format!("  {} {}", if file.exists() { "update" } else { "create" }, file.display()));
    }
}

fn print_script(args: &InstallArgs, config: &Config, cluster: &ClusterConfig, ssh: &SshConfig) -> Result<(), CliExit> {
    print_line(script_with_keys(args, ssh)?.trim_end());
    let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.address.to_string())).join(" ");
    print_error("Run this script as root on every node. It prints the node's hostname and host keys.");
    print_error("Then save the host keys on this host, and check that they match the printed keys:");
    print_error(&format!("  ssh-keyscan -p {} {addresses} > {}", ssh.port, shell_quote(&ssh.known_hosts_file)));
    print_error("If a node's name is not its hostname, append a space and the hostname to the node's lines.");
    print_error(&format!("Finally, add this to cluster \"{}\" in {}:", cluster.name, config.file.display()));
    print_error(&format!("    ssh: {}", config_edit::render_ssh(config, ssh)));
    Ok(())
}

/// Creates the missing keys, and returns the script that installs them.
fn script_with_keys(args: &InstallArgs, ssh: &SshConfig) -> Result<String, CliExit> {
    let public_key = |file: &PathBuf| {
        let is_new = !file.exists();
        ensure_parent_dir(file).map_err(|error| report_file_error(file, &error))?;
        let key = SshPublicKey::load_or_generate(file).map_err(|error| report_file_error(file, &error))?;
        if is_new {
            give_to_dir_owner(file).map_err(|error| report_file_error(file, &error))?;
        }
        Ok::<_, CliExit>(key)
    };
    let operator_key = ssh.operator_key_file.as_ref().map(public_key).transpose()?;
    Ok(install_script(&public_key(&ssh.reader_key_file)?, operator_key.as_ref(), args.config_backup))
}

/// Returns the nodes on which the installation succeeded, at least one. The other nodes keep their pinned host keys.
fn install_on_nodes(
    args: &InstallArgs,
    login: &AdminLogin,
    cluster: &ClusterConfig,
    ssh: &SshConfig,
) -> Result<Vec<NodeConfig>, CliExit> {
    let script = script_with_keys(args, ssh)?;
    let file = &ssh.known_hosts_file;
    let mut known_hosts = match std::fs::read_to_string(file) {
        Ok(text) => text.lines().map(str::to_owned).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(report_file_error(file, &error)),
    };
    let mut installed = Vec::new();
    let result = set_up_each_node(&cluster.nodes, "installed", |node| {
        let identity = login.install(node.address, &script)?;
        if identity.conflicts_with(&known_hosts, node.address, login.port) {
            print_error(&format!("defib: warning: the host key of {} has changed; pinning the new key", node.name));
        }
        if !is_same_hostname(&identity.hostname, &node.name) {
            print_error(&format!("defib: warning: {} has the hostname {}", node.name, identity.hostname));
        }
        identity.pin(&mut known_hosts, node.address, login.port);
        installed.push(node.clone());
        Ok(())
    });
    if installed.is_empty() {
        result?;
    }
    write_files(&[(file, &(known_hosts.join("\n") + "\n"))])?;
    Ok(installed)
}

fn issue_etcd_credential(
    login: &AdminLogin,
    cluster: &ClusterConfig,
    nodes: &[NodeConfig],
    files: &PemFilePaths,
) -> Result<(), CliExit> {
    let request =
        KeyAndCsr::generate(DEFIB_KUBERNETES_USER, None).map_err(|error| report_file_error(&files.key_file, &error))?;
    // Not every node has the CA key.
    for node in nodes {
        match login.sign_etcd_client(node.address, cluster.platform(), &request.request_pem) {
            Ok([ca, certificate]) => {
                print_line(&format!("{}: signed the etcd certificate", node.name));
                let key = &request.key_pem;
                return write_files(&[
                    (&files.ca_file, &ca),
                    (&files.certificate_file, &certificate),
                    (&files.key_file, key),
                ]);
            }
            Err(error) => {
                let reason = format_error_chain(&error);
                print_error(&format!("defib: {}: cannot sign the etcd certificate: {reason}", node.name));
            }
        }
    }
    Err(CliExit::StateUnknown)
}

fn test_logins(cluster: &ClusterConfig, nodes: &[NodeConfig]) -> Result<(), CliExit> {
    let runtime = build_tokio_runtime()?;
    let has_operator_key = cluster.ssh.as_ref().is_some_and(|ssh| ssh.operator_key_file.is_some());
    let roles: &[SshRole] = if has_operator_key { &[SshRole::Reader, SshRole::Operator] } else { &[SshRole::Reader] };
    run_on_each_node(nodes, "defib can log in", |node| {
        let Some(driver) = SshDriver::new(cluster, node) else { return Ok(()) };
        roles.iter().try_for_each(|role| runtime.block_on(driver.test_login(*role, LOGIN_TIMEOUT)))
    })
}

/// Replaces no file unless all of them could be written.
fn write_files(files: &[(&PathBuf, &str)]) -> Result<(), CliExit> {
    let mut staged = Vec::new();
    for (file, text) in files {
        let temp =
            ensure_parent_dir(file).and_then(|()| StagedFile::write(file, text, |temp| chown_to_dir_owner(temp, file)));
        staged.push((file, temp.map_err(|error| report_file_error(file, &error))?));
    }
    staged.into_iter().try_for_each(|(file, temp)| temp.commit().map_err(|error| report_file_error(file, &error)))
}

fn ensure_parent_dir(file: &Path) -> io::Result<()> {
    let dir = parent_dir(file);
    if dir.exists() { Ok(()) } else { create_private_dir_all(dir).and_then(|()| give_to_dir_owner(dir)) }
}

/// After `sudo defib node install` in a user's directory, that user can run the daemon.
fn give_to_dir_owner(path: &Path) -> io::Result<()> {
    chown_to_dir_owner(&File::from(rustix::fs::open(path, OFlags::NOFOLLOW, Mode::empty())?), path)
}

fn report_file_error(file: &Path, error: &dyn std::error::Error) -> CliExit {
    report_usage_error(&format!("{}: {}", file.display(), format_error_chain(error)))
}
