//! Changes a cluster's `ssh` and `etcd` keys in `defib.yaml`, and keeps all other text.
//!
//! The new text is parsed before it is saved. If it does not have the intended meaning, for example because of an
//! anchor, the operator is asked to make the change.

use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::PathBuf;

use defib_config::{ClusterConfig, Config, DEFAULT_SSH_PORT, SshConfig, UnvalidatedConfig};
use defib_formats::yaml::{YamlReader, YamlValue, parse_yaml};

use super::super::credentials::staged_file::StagedFile;
use super::super::{CliExit, print_error, print_line};

const YAML_COMMENT_START: &str = " #";

/// A key and its new value. `None` removes the key.
type KeyChange = (&'static str, Option<String>);

pub(super) fn save_cluster(config: &Config, updated: &ClusterConfig) -> Result<(), CliExit> {
    let changes = changed_keys(config, updated);
    if changes.is_empty() {
        return Ok(());
    }
    let text = edit_text(config, updated, &changes).ok_or_else(|| io::Error::other("unsupported YAML layout"));
    let file = config.file.display();
    let Err(error) = text.and_then(|text| replace_file(config, &text)) else {
        print_line(&format!("Updated {file}."));
        return Ok(());
    };
    print_error(&format!("defib: cannot update {file} ({error}). Make this change in cluster \"{}\":", updated.name));
    for (key, value) in changes {
        print_error(&value.map_or_else(|| format!("    remove `{key}`"), |value| format!("    {key}: {value}")));
    }
    Err(CliExit::UsageError)
}

fn changed_keys(config: &Config, updated: &ClusterConfig) -> Vec<KeyChange> {
    let current = config.clusters.iter().find(|cluster| cluster.name == updated.name).unwrap_or(updated);
    let mut changes = Vec::new();
    if current.ssh != updated.ssh {
        changes.push(("ssh", updated.ssh.as_ref().map(|ssh| render_ssh(config, ssh))));
    }
    if let Some(etcd) = updated.etcd_credential.as_ref().filter(|_| current.etcd_credential != updated.etcd_credential)
    {
        let files = [("ca", &etcd.ca_file), ("certificate", &etcd.certificate_file), ("key", &etcd.key_file)];
        changes.push(("etcd", Some(format!("{{ {} }}", render_paths(config, files)))));
    }
    changes
}

pub(super) fn render_ssh(config: &Config, ssh: &SshConfig) -> String {
    let port = if ssh.port == DEFAULT_SSH_PORT { String::new() } else { format!(", port: {}", ssh.port) };
    format!("{{ {}{port} }}", render_paths(config, ssh.files()))
}

fn render_paths<'a>(config: &Config, files: impl IntoIterator<Item = (&'static str, &'a PathBuf)>) -> String {
    let render = |(key, file): (&str, &PathBuf)| {
        let relative = file.strip_prefix(config.file.with_file_name("")).unwrap_or(file);
        format!("{key}: {}", serde_json::Value::from(relative.to_string_lossy()))
    };
    Vec::from_iter(files.into_iter().map(render)).join(", ")
}

fn edit_text(config: &Config, updated: &ClusterConfig, changes: &[KeyChange]) -> Option<String> {
    let mut text = config.source_text.clone();
    for change in changes {
        text = apply_change(config, &text, &updated.name, change)?;
    }
    let edited = UnvalidatedConfig::new(&config.file, &text).into_validated().ok()?;
    let is_intended = |(old, new): (&ClusterConfig, &ClusterConfig)| {
        // `etcd_metrics` may differ, because adding an etcd credential enables it.
        if old.name == updated.name {
            *new == ClusterConfig { etcd_metrics: new.etcd_metrics, ..updated.clone() }
        } else {
            old == new
        }
    };
    let is_correct =
        config.clusters.len() == edited.clusters.len() && config.clusters.iter().zip(&edited.clusters).all(is_intended);
    is_correct.then_some(text)
}

/// Replaces the key's line, or adds a line after the cluster's name.
fn apply_change(config: &Config, text: &str, cluster_name: &str, (key, value): &KeyChange) -> Option<String> {
    let root = parse_yaml(&YamlReader::new(&config.file, text))?;
    let YamlValue::List(clusters) = &root.get("clusters")?.value else { return None };
    let cluster = clusters.iter().find(|cluster| cluster.get_str("name") == Some(cluster_name))?;
    let YamlValue::Map(entries) = &cluster.value else { return None };
    let position_of = |key: &str| entries.iter().find(|entry| entry.key == key).map(|entry| entry.position);
    let name_position = position_of("name")?;
    // Line numbers start at 1, and indices at 0. A missing key replaces the empty range after the name.
    let replaced = match position_of(key) {
        Some(position) => position.line - 1..position.line,
        None => name_position.line..name_position.line,
    };
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let mut lines: Vec<&str> = text.split(newline).collect();
    let comment = lines
        .get(replaced.clone())?
        .first()
        .and_then(|line| Some(&line[line.find(YAML_COMMENT_START)?..]))
        .unwrap_or_default();
    let new_line =
        value.as_ref().map(|value| format!("{}{key}: {value}{comment}", " ".repeat(name_position.column - 1)));
    lines.splice(replaced, new_line.as_deref());
    Some(lines.join(newline))
}

fn replace_file(config: &Config, text: &str) -> io::Result<()> {
    // A symlink keeps pointing to the configuration.
    let file = config.file.canonicalize()?;
    let metadata = file.metadata()?;
    if !metadata.is_file() || defib_config::read_config_text(&file).ok().as_ref() != Some(&config.source_text) {
        return Err(io::Error::other("it changed while this command ran"));
    }
    let keep_owner_and_mode = |temp: &std::fs::File| {
        fchown(temp, Some(metadata.uid()), Some(metadata.gid()))?;
        temp.set_permissions(metadata.permissions())
    };
    StagedFile::write(&file, text, keep_owner_and_mode)?.commit()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WITHOUT_SSH: &str =
        "clusters:\n- name: a # main\n  distribution: k3s\n  nodes: [{ name: n, address: 192.0.2.1 }]\n";
    const SSH_LINE: &str = "\n  ssh: { known-hosts: \"h\", reader-key: \"r\", port: 2222 }\n";

    /// Edits `text` so that its cluster gets the `ssh` key of `target`.
    fn edit(text: &str, target: &str) -> Option<String> {
        let [config, target] = [text, target]
            .map(|text| UnvalidatedConfig::new("etc/defib.yaml".as_ref(), text).into_validated().unwrap());
        edit_text(&config, &target.clusters[0], &changed_keys(&config, &target.clusters[0]))
    }

    #[test]
    fn adds_replaces_and_removes_only_its_own_line() {
        let with_ssh = WITHOUT_SSH.replace("main\n", &format!("main{SSH_LINE}"));
        let commented = with_ssh.replace("2222 }", "2222 } # note");
        let other_port = commented.replace("2222", "23");
        for (text, target) in [(WITHOUT_SSH, &*with_ssh), (&commented, &other_port), (&with_ssh, WITHOUT_SSH)] {
            for newline in ["\n", "\r\n"] {
                assert_eq!(edit(&text.replace('\n', newline), target), Some(target.replace('\n', newline)));
            }
        }
        let flow_style = "clusters: [{ name: a, distribution: k3s, nodes: [{ name: n, address: 192.0.2.1 }] }]\n";
        assert_eq!(edit(flow_style, &with_ssh), None);
        assert_eq!(edit(&format!("{WITHOUT_SSH}  ssh:\n    known-hosts: h\n    reader-key: r\n"), WITHOUT_SSH), None);
    }
}
