//! A cluster's `ssh` key: how defib reaches its script on the nodes.

use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use defib_engine::observation::NodeAccessLevel;
use defib_formats::yaml::{YamlMap, YamlReader};

use super::field_parsers::parse_path;
use super::key_definitions::{self, key_names};

pub const DEFAULT_SSH_PORT: u16 = 22;

/// The files that `defib node install` creates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SshConfig {
    /// The pinned host keys of the nodes.
    pub known_hosts_file: PathBuf,
    pub reader_key_file: PathBuf,
    /// If `None`, defib cannot change the nodes.
    pub operator_key_file: Option<PathBuf>,
    /// An OpenSSH client configuration, for example with a jump host. No other one is read.
    pub client_config_file: Option<PathBuf>,
    pub port: u16,
}

impl SshConfig {
    pub fn access_level(&self) -> NodeAccessLevel {
        if self.operator_key_file.is_some() { NodeAccessLevel::RestartAndReboot } else { NodeAccessLevel::Read }
    }

    /// Returns each configured file with its key in the configuration.
    pub fn files(&self) -> impl Iterator<Item = (&'static str, &PathBuf)> {
        let files = [
            ("known-hosts", Some(&self.known_hosts_file)),
            ("reader-key", Some(&self.reader_key_file)),
            ("operator-key", self.operator_key_file.as_ref()),
            ("config", self.client_config_file.as_ref()),
        ];
        files.into_iter().filter_map(|(key, file)| Some((key, file?)))
    }
}

pub(super) fn parse_ssh(reader: &YamlReader<'_>, cluster: &YamlMap<'_>, base_dir: &Path) -> Option<SshConfig> {
    let map = reader.read_map(cluster.get("ssh")?, "ssh", &key_names(key_definitions::SSH_KEYS))?;
    let path = |key| parse_path(reader, &map, key, base_dir);
    let [known_hosts_file, reader_key_file] = ["known-hosts", "reader-key"].map(path);
    let [operator_key_file, client_config_file] =
        ["operator-key", "config"].map(|key| map.get(key).and_then(|_| path(key)));
    if let Some(node) = map.get("operator-key")
        && operator_key_file.is_some()
        && operator_key_file == reader_key_file
    {
        reader.report_error(node.position, "`operator-key` must differ from `reader-key`".to_owned());
    }
    let port = map.get("port").and_then(|node| reader.parse_scalar(node, "port", "a port from 1 to 65535"));
    Some(SshConfig {
        known_hosts_file: known_hosts_file?,
        reader_key_file: reader_key_file?,
        operator_key_file,
        client_config_file,
        port: port.map_or(DEFAULT_SSH_PORT, NonZeroU16::get),
    })
}
