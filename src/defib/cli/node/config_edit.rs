//! Changes a cluster's `ssh` and `etcd` keys in `defib.yaml`, and keeps all other text.
//!
//! The new text is parsed before it is saved. If it does not have the intended meaning, the operator is asked to make
//! the change.

use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::PathBuf;

use defib_config::{ClusterConfig, Config, DEFAULT_SSH_PORT, SshConfig, UnvalidatedConfig};
use defib_formats::yaml::{YamlReader, YamlValue, parse_yaml};

use super::super::credentials::staged_file::StagedFile;
use super::super::{CliExit, print_error, print_line};
use super::yaml_edit;

/// A key and its value in YAML.
type RenderedEntry = (&'static str, String);

struct KeyChange {
    /// Whether the key belongs to the `ssh` map instead of the cluster.
    is_in_ssh: bool,
    key: &'static str,
    /// `None` removes the key.
    value: Option<String>,
}

/// Must run before any node is changed.
pub(super) fn check_cluster_can_be_saved(config: &Config, updated: &ClusterConfig) -> Result<(), CliExit> {
    let changes = changed_keys(config, updated);
    if changes.is_empty() {
        return Ok(());
    }
    stage_file(config, updated, &changes).map(drop).map_err(|error| {
        let exit = report_manual_changes(config, updated, &changes, &error);
        print_error("No node was changed. After the edit, run this command again.");
        exit
    })
}

pub(super) fn save_cluster(config: &Config, updated: &ClusterConfig) -> Result<(), CliExit> {
    let changes = changed_keys(config, updated);
    if changes.is_empty() {
        return Ok(());
    }
    let result = stage_file(config, updated, &changes).and_then(StagedFile::commit);
    result.map_err(|error| report_manual_changes(config, updated, &changes, &error))?;
    print_line(&format!("Updated {}.", config.file.display()));
    Ok(())
}

fn report_manual_changes(
    config: &Config,
    updated: &ClusterConfig,
    changes: &[KeyChange],
    error: &io::Error,
) -> CliExit {
    let file = config.file.display();
    print_error(&format!("defib: cannot update {file} ({error}). Make this change in cluster \"{}\":", updated.name));
    for KeyChange { is_in_ssh, key, value } in changes {
        let change = value.as_ref().map_or_else(|| format!("remove `{key}`"), |value| format!("{key}: {value}"));
        print_error(&format!("    {}{change}", if *is_in_ssh { "in `ssh`, " } else { "" }));
    }
    CliExit::UsageError
}

fn changed_keys(config: &Config, updated: &ClusterConfig) -> Vec<KeyChange> {
    let current = config.clusters.iter().find(|cluster| cluster.name == updated.name).unwrap_or(updated);
    let mut changes = Vec::new();
    match (&current.ssh, &updated.ssh) {
        (Some(old), Some(new)) => {
            let old_entries = render_paths(config, old.files());
            let mut entries = render_paths(config, new.files());
            entries.extend((old.port != new.port).then(|| ("port", new.port.to_string())));
            entries.retain(|entry| !old_entries.contains(entry));
            changes.extend(entries.into_iter().map(|(key, value)| KeyChange {
                is_in_ssh: true,
                key,
                value: Some(value),
            }));
        }
        (None, None) => {}
        (_, new) => {
            let value = new.as_ref().map(|ssh| render_ssh(config, ssh));
            changes.push(KeyChange { is_in_ssh: false, key: "ssh", value });
        }
    }
    if let Some(etcd) = updated.etcd_credential.as_ref().filter(|_| current.etcd_credential != updated.etcd_credential)
    {
        let files = [("ca", &etcd.ca_file), ("certificate", &etcd.certificate_file), ("key", &etcd.key_file)];
        let value = Some(render_map(&render_paths(config, files)));
        changes.push(KeyChange { is_in_ssh: false, key: "etcd", value });
    }
    changes
}

pub(super) fn render_ssh(config: &Config, ssh: &SshConfig) -> String {
    let mut entries = render_paths(config, ssh.files());
    entries.extend((ssh.port != DEFAULT_SSH_PORT).then(|| ("port", ssh.port.to_string())));
    render_map(&entries)
}

fn render_map(entries: &[RenderedEntry]) -> String {
    format!("{{ {} }}", Vec::from_iter(entries.iter().map(|(key, value)| format!("{key}: {value}"))).join(", "))
}

fn render_paths<'a>(
    config: &Config,
    files: impl IntoIterator<Item = (&'static str, &'a PathBuf)>,
) -> Vec<RenderedEntry> {
    let render = |(key, file): (&'static str, &PathBuf)| {
        let relative = file.strip_prefix(config.file.with_file_name("")).unwrap_or(file);
        (key, serde_json::Value::from(relative.to_string_lossy()).to_string())
    };
    files.into_iter().map(render).collect()
}

fn edit_text(config: &Config, updated: &ClusterConfig, changes: &[KeyChange]) -> Option<String> {
    let mut text = config.source_text.clone();
    for change in changes {
        text = apply_change(config, &text, &updated.name, change)?;
    }
    let edited = UnvalidatedConfig::new(&config.file, &text).into_validated().ok()?;
    let is_intended = |(old, new): (&ClusterConfig, &ClusterConfig)| {
        // An etcd credential enables `etcd_metrics`, and some of the recommended playbooks.
        if old.name == updated.name {
            let recommended = new.recommended_playbooks();
            let is_expected =
                |name: &String| updated.allowed_playbooks.contains(name) || recommended.contains(&&**name);
            let allowed_playbooks = new.allowed_playbooks.iter().filter(|name| is_expected(name)).cloned().collect();
            *new == ClusterConfig { etcd_metrics: new.etcd_metrics, allowed_playbooks, ..updated.clone() }
        } else {
            old == new
        }
    };
    let is_correct =
        config.clusters.len() == edited.clusters.len() && config.clusters.iter().zip(&edited.clusters).all(is_intended);
    is_correct.then_some(text)
}

fn apply_change(config: &Config, text: &str, cluster_name: &str, change: &KeyChange) -> Option<String> {
    let root = parse_yaml(&YamlReader::new(&config.file, text))?;
    let YamlValue::List(clusters) = &root.get("clusters")?.value else { return None };
    let cluster = clusters.iter().find(|cluster| cluster.get_str("name") == Some(cluster_name))?;
    let (map, previous_key) = if change.is_in_ssh { (cluster.get("ssh")?, "reader-key") } else { (cluster, "name") };
    yaml_edit::set_key(text, map, change.key, change.value.as_deref(), previous_key)
}

fn stage_file(config: &Config, updated: &ClusterConfig, changes: &[KeyChange]) -> io::Result<StagedFile> {
    let text = edit_text(config, updated, changes).ok_or_else(|| io::Error::other("unsupported YAML layout"))?;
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
    StagedFile::write(&file, &text, keep_owner_and_mode)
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
    }

    /// In each layout, `<` and `>` enclose the text that the edit adds, and `(` and `)` the text that it removes.
    #[test]
    fn edits_block_and_flow_style_with_any_line_endings() {
        for layout in [
            "- name: a\n  @\n  ssh:\n    # é\n    known-hosts: h\n    reader-key: r # é<\n    operator-key: \"o\">\n",
            "- name: a\n  @\n  ssh:\n    known-hosts: h\n    reader-key: r<\n    port: 23>",
            "- name: a\n  @\r\n  ssh:\n    reader-key: r<\r\n    port: 23>\r\n    known-hosts: h\n",
            "- name: a\n  @\n  ssh:\n    known-hosts: h\n    reader-key: r\n    port: (23)<22> # note\n",
            "- name: a\n(  ssh:\n    known-hosts: h\r\n    # note\n    reader-key: r # note\n)  # kept\n  @\n",
            "- (ssh:\n    known-hosts: h\n    reader-key: r\n  )name: a\n  @\n",
            "- name: a\n  @\n  ssh: { known-hosts: é,\n    reader-key: 'r'', #'<, operator-key: \"o\"> }\n",
            "- name: a\n  @\n(  ssh: { known-hosts: h,\n    reader-key: \"r\\\"}\", # }\n    }\n)",
            "  [{ name: a<, ssh: { known-hosts: \"h\", reader-key: \"r\" }>, @ }]\n",
            "  [{ name: a, (ssh: { known-hosts: h, reader-key: r }, )@ }]\n",
            "  [{ name: a, @(, ssh: { known-hosts: h, reader-key: r }) }]\n",
        ] {
            let separator = if layout.starts_with('-') { "\n  " } else { ", " };
            let other_keys = format!("distribution: k3s{separator}nodes: [{{ name: n, address: 192.0.2.1 }}]");
            let layout = format!("clusters:\n{}", layout.replace('@', &other_keys));
            let without = |markers: [char; 2]| {
                String::from_iter(layout.split(markers).step_by(2)).replace(['<', '>', '(', ')'], "")
            };
            let target = without(['(', ')']);
            assert_eq!(edit(&without(['<', '>']), &target), Some(target));
        }
    }

    #[test]
    fn multi_line_scalar_is_not_edited() {
        let text = format!("{WITHOUT_SSH}  ssh:\n    known-hosts: h\n    reader-key: two\n      words\n");
        assert_eq!(edit(&text, WITHOUT_SSH), None);
    }
}
