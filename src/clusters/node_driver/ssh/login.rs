//! Builds the `ssh` command with which defib logs in to a node.

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

use defib_config::SshConfig;
use defib_system::input_file::{absolute_path_if_readable, read_with_size_limit};

const MAX_CLIENT_CONFIG_BYTES: u64 = 64 << 10;

/// These take precedence over the configured client configuration.
const SSH_OPTIONS: [&str; 22] = [
    "BatchMode=yes",
    "LogLevel=ERROR",
    // Only defib's own key.
    "PreferredAuthentications=publickey",
    "IdentitiesOnly=yes",
    "IdentityAgent=none",
    // Only the pinned host keys.
    "StrictHostKeyChecking=yes",
    "GlobalKnownHostsFile=/dev/null",
    "UpdateHostKeys=no",
    "VerifyHostKeyDNS=no",
    "CheckHostIP=no",
    // A shared connection would have the role of the key that opened it.
    "ControlMaster=no",
    "ControlPath=none",
    "ClearAllForwardings=yes",
    "ForwardAgent=no",
    "ForwardX11=no",
    "Tunnel=no",
    "PermitLocalCommand=no",
    "RemoteCommand=none",
    "RequestTTY=no",
    // A login continues after a probe's deadline, so that a slow node becomes reachable eventually.
    "ConnectTimeout=10",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=3",
];

/// What the node script allows a key to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SshRole {
    Reader,
    Operator,
}

impl SshRole {
    pub fn name(self) -> &'static str {
        match self {
            SshRole::Reader => "reader",
            SshRole::Operator => "operator",
        }
    }

    /// Returns the user that `deploy/node/install.sh` creates for this role.
    pub fn user(self) -> &'static str {
        match self {
            SshRole::Reader => "defib-node",
            SshRole::Operator => "defib-node-operator",
        }
    }
}

pub(super) fn login_command(config: &SshConfig, address: IpAddr, role: SshRole) -> io::Result<Command> {
    let user = role.user();
    let key_file = match (role, &config.operator_key_file) {
        (SshRole::Reader, _) => &config.reader_key_file,
        (SshRole::Operator, Some(file)) => file,
        (SshRole::Operator, None) => return Err(io::Error::other("`ssh` has no `operator-key`")),
    };
    config.client_config_file.as_deref().map_or(Ok(()), check_jump_host_options)?;
    let mut command = Command::new("ssh");
    command
        .arg("-F")
        .arg(absolute_path_if_readable(config.client_config_file.as_deref().unwrap_or(Path::new("/dev/null")))?);
    for (option, file) in [("IdentityFile", key_file), ("UserKnownHostsFile", &config.known_hosts_file)] {
        // ssh splits the value at spaces and expands `%`.
        let path = absolute_path_if_readable(file)?
            .to_string_lossy()
            .replace('%', "%%")
            .replace('\\', r"\\")
            .replace('"', "\\\"");
        command.arg(format!("-o{option}=\"{path}\""));
    }
    command.args(SSH_OPTIONS.map(|option| format!("-o{option}")));
    // If the key has no forced command, `false` keeps a shell from running the requests.
    command.args(["-l", user, "-p", &config.port.to_string(), &address.to_string(), "false"]);
    // ssh starts the client for a jump host through the shell, and a service user's shell is nologin.
    command.env("SHELL", "/bin/sh").env_remove("SSH_AUTH_SOCK");
    Ok(command)
}

/// ssh does not apply [`SSH_OPTIONS`] to a jump host. That connection forwards nothing, but the client configuration
/// could make it join a shared connection or use an agent.
fn check_jump_host_options(file: &Path) -> io::Result<()> {
    let bytes = read_with_size_limit(file, MAX_CLIENT_CONFIG_BYTES)?;
    if bytes.len() as u64 > MAX_CLIENT_CONFIG_BYTES {
        return Err(io::Error::other(format!("{} is larger than 64 KiB", file.display())));
    }
    let text = String::from_utf8_lossy(&bytes);
    let find_option = |keyword: &str| {
        text.lines().position(|line| {
            let mut words = line.split([' ', '\t', '=', '"']).filter(|word| !word.is_empty());
            words.next().is_some_and(|word| word.eq_ignore_ascii_case(keyword)) && words.next() != Some("none")
        })
    };
    // An included file could contain any of the others.
    let forbidden: &[&str] =
        if find_option("ProxyJump").is_some() { &["Include", "ControlPath", "IdentityAgent"] } else { &["Include"] };
    match forbidden.iter().find_map(|keyword| Some((keyword, find_option(keyword)? + 1))) {
        Some((keyword, line)) => Err(io::Error::other(format!(
            "{}:{line}: remove {keyword}, because defib cannot override it for a jump host",
            file.display()
        ))),
        None => Ok(()),
    }
}
