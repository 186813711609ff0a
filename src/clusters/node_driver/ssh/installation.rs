//! Sets up defib's SSH access to a node, through the administrator's own SSH access.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use defib_config::{DEFAULT_SSH_PORT, NodeConfig};
use defib_engine::platform::Platform;
use defib_formats::sanitize::sanitize_server_text;

use super::known_hosts::HostIdentity;
use super::responses::value_for_key;
use super::session::sanitized_last_line;

pub(super) const NODE_SCRIPT: &str = include_str!("../../../../deploy/node/defib-node.sh");
const INSTALL_TEMPLATE: &str = concat!(
    include_str!("../../../../deploy/node/install.sh"),
    include_str!("../../../../deploy/node/install-config-backup.sh")
);
pub(super) const BACKUP_SCRIPT: &str = concat!(
    include_str!("../../../../deploy/node/common.sh"),
    include_str!("../../../../deploy/node/config-backup.sh")
);
pub(super) const SIGN_TEMPLATE: &str = include_str!("../../../../deploy/node/sign-etcd-client.sh");
pub const UNINSTALL_SCRIPT: &str = include_str!("../../../../deploy/node/uninstall.sh");

/// Runs the following words as root, in any login shell.
const AS_ROOT: &str = r#"sh -c '[ "$(id -u)" = 0 ] || set -- sudo -n "$@"; exec "$@"' sh"#;
/// Shows that the login and sudo have worked.
const SCRIPT_STARTED_LINE: &str = "defib-script-started\n";
const MAX_OUTPUT_BYTES: u64 = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum NodeSetupError {
    #[error("cannot run {program}")]
    Spawn { program: String, source: io::Error },
    /// Holds the last line of the command's output.
    #[error("{0}")]
    CommandFailed(String),
    /// ssh or sudo failed before the script started. Holds the last line of their output.
    #[error("{0}")]
    LoginFailed(String),
    #[error("the output contains no {0}")]
    MissingOutput(&'static str),
}

/// The type and the Base64 data of a key. Safe in a shell script and in OpenSSH's files.
#[derive(Clone, Debug)]
pub struct SshPublicKey(String);

impl SshPublicKey {
    fn parse(line: &str) -> Option<SshPublicKey> {
        let mut words = line.split_whitespace();
        let key = format!("{} {}", words.next()?, words.next()?);
        let has_key_type = key.starts_with("ssh-") || key.starts_with("ecdsa-");
        let is_safe = key.chars().all(|letter| letter.is_ascii_alphanumeric() || " +/=-".contains(letter));
        (has_key_type && is_safe).then_some(SshPublicKey(key))
    }

    /// Returns the public key for a private key file, which is generated if it does not exist.
    ///
    /// # Errors
    /// `ssh-keygen` is missing or fails.
    pub fn load_or_generate(file: &Path) -> Result<SshPublicKey, NodeSetupError> {
        let keygen = |arguments: &[&str]| {
            let mut command = Command::new("ssh-keygen");
            command.args(arguments).arg("-f").arg(file);
            run_with_input(command, "")?.into_text()
        };
        if !file.exists() {
            keygen(&["-q", "-t", "ed25519", "-N", "", "-C", "defib"])?;
        }
        SshPublicKey::parse(&keygen(&["-y", "-P", ""])?).ok_or(NodeSetupError::MissingOutput("public key"))
    }
}

pub fn install_script(
    reader_key: &SshPublicKey,
    operator_key: Option<&SshPublicKey>,
    adds_config_backup: bool,
) -> String {
    INSTALL_TEMPLATE
        .replace("@IS_REQUESTED@", &adds_config_backup.to_string())
        .replace("@BACKUP_SCRIPT@", BACKUP_SCRIPT.trim_end())
        .replace("@READER_KEY@", &reader_key.0)
        .replace("@OPERATOR_KEY@", operator_key.map_or("", |key| &key.0))
        .replace("@UNINSTALL_SCRIPT@", UNINSTALL_SCRIPT.trim_end())
        .replace("@NODE_SCRIPT@", NODE_SCRIPT.trim_end())
}

/// How the administrator logs in to the nodes. Their own keys, agent and known hosts apply.
#[derive(Debug)]
pub struct AdminLogin {
    user: Option<String>,
    client_config_file: Option<PathBuf>,
    /// The host argument and the port for each node's address.
    destinations: BTreeMap<IpAddr, (String, u16)>,
    /// The SSH port of the first node. defib's own logins use one port for the whole cluster.
    pub port: u16,
}

impl AdminLogin {
    /// Reads the client configuration, and connects to no node. A given `port` overrides that configuration.
    pub fn new(
        user: Option<String>,
        client_config_file: Option<PathBuf>,
        port: Option<u16>,
        nodes: &[NodeConfig],
    ) -> AdminLogin {
        let mut login = AdminLogin { user, client_config_file, destinations: BTreeMap::new(), port: DEFAULT_SSH_PORT };
        for node in nodes {
            let (host, configured_port) = login.find_destination(node);
            let port = port.or(configured_port).unwrap_or(DEFAULT_SSH_PORT);
            if login.destinations.is_empty() {
                login.port = port;
            }
            login.destinations.insert(node.address, (host, port));
        }
        login
    }

    /// Uses the node's name only if it is an alias for the node's address, because other clusters reuse such names.
    fn find_destination(&self, node: &NodeConfig) -> (String, Option<u16>) {
        match self.configured_address_and_port(&node.name) {
            Some((Some(address), port)) if address == node.address => (node.name.clone(), Some(port)),
            _ => {
                let host = node.address.to_string();
                let port = self.configured_address_and_port(&host).map(|(_, port)| port);
                (host, port)
            }
        }
    }

    /// Returns `None` if ssh fails. The login then reports why.
    fn configured_address_and_port(&self, host: &str) -> Option<(Option<IpAddr>, u16)> {
        let mut command = self.ssh_command();
        command.args(["-G", "--", host]);
        let options = run_with_input(command, "").ok()?.text;
        let value = |prefix| options.lines().find_map(|line| line.strip_prefix(prefix));
        Some((value("hostname ")?.parse().ok(), value("port ")?.parse().ok()?))
    }

    fn ssh_command(&self) -> Command {
        let mut command = Command::new("ssh");
        if let Some(file) = &self.client_config_file {
            command.arg("-F").arg(file);
        }
        if let Some(user) = &self.user {
            command.args(["-l", user]);
        }
        // A persistent master process would keep the output pipe open.
        command.args(["-T", "-a", "-oControlMaster=no", "-oConnectTimeout=15", "-oServerAliveInterval=10"]);
        // These settings are meant for interactive logins.
        command.args(["-oRemoteCommand=none", "-oClearAllForwardings=yes"]);
        command
    }

    /// Runs a shell script on a node, and returns its output.
    ///
    /// # Errors
    /// The login or the script fails.
    pub fn run_as_root(&self, address: IpAddr, script: &str) -> Result<String, NodeSetupError> {
        // With the braces, the shell runs nothing unless it has received the whole script.
        let input = format!("{{\necho {SCRIPT_STARTED_LINE}{script}\n}} < /dev/null\n");
        let output = run_with_input(self.root_command(address, "timeout 60 sh"), &input)?;
        if !output.is_success && !output.text.contains(SCRIPT_STARTED_LINE) {
            return Err(NodeSetupError::LoginFailed(sanitized_last_line(&output.text)));
        }
        CommandOutput { text: output.text.replace(SCRIPT_STARTED_LINE, ""), ..output }.into_text()
    }

    pub(crate) fn root_command(&self, address: IpAddr, remote_command: &str) -> Command {
        let (host, port) = self.destinations.get(&address).cloned().unwrap_or((address.to_string(), self.port));
        let mut command = self.ssh_command();
        command.args(["-p", &port.to_string(), "--", &host, &format!("{AS_ROOT} {remote_command}")]);
        command
    }

    /// Runs an [`install_script`], and returns the node's host keys and hostname.
    ///
    /// # Errors
    /// The login or the script fails.
    pub fn install(&self, address: IpAddr, script: &str) -> Result<HostIdentity, NodeSetupError> {
        let output = self.run_as_root(address, script)?;
        let keys = output.lines().filter_map(|line| SshPublicKey::parse(line.strip_prefix("host_key=")?));
        let keys = Vec::from_iter(keys.map(|key| key.0));
        if keys.is_empty() {
            return Err(NodeSetupError::MissingOutput("host key"));
        }
        let hostname = value_for_key(&output, "hostname").ok_or(NodeSetupError::MissingOutput("hostname"))?;
        Ok(HostIdentity { keys, hostname: sanitize_server_text(hostname) })
    }

    /// Signs a certificate request with the etcd CA on a node. Returns the CA and the new certificate, in PEM.
    ///
    /// # Errors
    /// The login or `openssl` fails.
    pub fn sign_etcd_client(
        &self,
        address: IpAddr,
        platform: Platform,
        request_pem: &str,
    ) -> Result<[String; 2], NodeSetupError> {
        let ca = match platform {
            Platform::K3s | Platform::Rke2 => {
                format!("/var/lib/rancher/{}/server/tls/etcd/server-ca", platform.keyword())
            }
            _ => "/etc/kubernetes/pki/etcd/ca".to_owned(),
        };
        let output =
            self.run_as_root(address, &SIGN_TEMPLATE.replace("@CA@", &ca).replace("@REQUEST@", request_pem))?;
        let blocks = output.split_inclusive("-----END CERTIFICATE-----\n");
        let certificates = blocks.filter_map(|text| Some(text[text.find("-----BEGIN CERTIFICATE")?..].to_owned()));
        Vec::from_iter(certificates).try_into().map_err(|_| NodeSetupError::MissingOutput("certificate"))
    }
}

struct CommandOutput {
    is_success: bool,
    /// stdout and stderr together.
    text: String,
}

impl CommandOutput {
    fn into_text(self) -> Result<String, NodeSetupError> {
        if self.is_success {
            Ok(self.text)
        } else {
            Err(NodeSetupError::CommandFailed(sanitized_last_line(&self.text)))
        }
    }
}

/// `input` must fit into a pipe's buffer.
fn run_with_input(mut command: Command, input: &str) -> Result<CommandOutput, NodeSetupError> {
    let program = command.get_program().to_string_lossy().into_owned();
    let run = move || {
        let (reader, writer) = io::pipe()?;
        let mut child = command.stdin(Stdio::piped()).stdout(writer.try_clone()?).stderr(writer).spawn()?;
        // The command holds the write end of the pipe.
        drop(command);
        // If the program has exited, its output says why.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
        let mut output = Vec::new();
        if reader.take(MAX_OUTPUT_BYTES).read_to_end(&mut output)? as u64 == MAX_OUTPUT_BYTES {
            child.kill()?;
        }
        Ok(CommandOutput { is_success: child.wait()?.success(), text: String::from_utf8_lossy(&output).into_owned() })
    };
    run().map_err(|source| NodeSetupError::Spawn { program, source })
}
