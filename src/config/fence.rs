//! A node's `fence` key: the fence agent that reads and switches its power.
//!
//! ```yaml
//! fence:
//!   agent: fence_ipmilan
//!   options: { ip: 192.0.2.51, lanplus: 1, username: defib }
//!   secret-files: { password: cp1-bmc-password }
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_engine::observation::ProbeKind;
use defib_formats::yaml::{SourcePosition, YamlMap, YamlReader};

use super::field_parsers::parse_path;
use super::key_definitions::{self, key_names};

pub(super) const MAX_OPTIONS: usize = 32;
pub(super) const OPTION_NAME_PATTERN: &str = "^[a-z0-9_-]+$";

/// The agents allow 20 s for each command that they run.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The options that select a machine, each with its older name.
const DEVICE_OPTIONS: [(&str, &str); 6] = [
    ("ip", "ipaddr"),
    ("ipport", "ipport"),
    ("plug", "port"),
    ("target", "target"),
    ("systems_uri", "systems-uri"),
    ("uuid", "uuid"),
];
/// These would make a query switch the power.
const ACTION_OPTIONS: [&str; 3] = ["action", "option", "operation"];
const SECRET_WORDS: [&str; 6] = ["pass", "pwd", "secret", "token", "community", "kg"];
/// An option with one of these endings names the source of a secret.
const SECRET_SOURCE_ENDINGS: [&str; 2] = ["script", "file"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceConfig {
    /// The program, with or without its directory.
    pub agent: PathBuf,
    pub options: BTreeMap<String, String>,
    /// The options whose value is the first line of a file.
    pub secret_files: BTreeMap<String, PathBuf>,
    /// For a query of the power state.
    pub timeout: Duration,
}

impl FenceConfig {
    /// Names the agent and its device, such as `fence_ipmilan (ip 192.0.2.51)`.
    pub fn describe(&self) -> String {
        let agent = self.agent.file_name().unwrap_or_default().to_string_lossy();
        let device = Vec::from_iter(self.device().map(|(name, value)| format!("{name} {value}")));
        if device.is_empty() { agent.into_owned() } else { format!("{agent} ({})", device.join(", ")) }
    }

    /// Returns the options that select the machine.
    pub fn device(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let find = |(name, older)| Some((name, self.options.get(name).or_else(|| self.options.get(older))?));
        DEVICE_OPTIONS.into_iter().filter_map(find)
    }

    /// An option that only one of the two sets may have its default value, so it does not tell them apart.
    pub(super) fn may_share_device_with(&self, other: &FenceConfig) -> bool {
        if self.device().chain(other.device()).next().is_none() {
            return self == other;
        }
        let differs = |(name, value): (&str, &String)| {
            other
                .device()
                .any(|(other_name, other_value)| name == other_name && !value.eq_ignore_ascii_case(other_value))
        };
        let has_common_option = self.device().any(|(name, _)| other.device().any(|(other_name, _)| name == other_name));
        has_common_option && !self.device().any(differs)
    }
}

pub(super) fn parse_fence(reader: &YamlReader<'_>, node: &YamlMap<'_>, base_dir: &Path) -> Option<FenceConfig> {
    let map = reader.read_map(node.get("fence")?, "fence", &key_names(key_definitions::FENCE_KEYS))?;
    let agent = reader.required_value(&map, "agent").and_then(|node| reader.read_text(node, "agent"));
    let agent = if agent?.contains('/') { parse_path(reader, &map, "agent", base_dir)? } else { agent?.into() };
    let [options, secret_files] = ["options", "secret-files"].map(|key| parse_options(reader, &map, key));
    let names = options.iter().chain(&secret_files).map(|(name, _, position)| (name, *position));
    reader.check_unique("fence agent option", names);
    for (name, _, position) in options.iter().filter(|(name, ..)| is_secret(name)) {
        reader.report_secret(
            *position,
            format!("`{name}` is a secret; put it in a file, and name that under `secret-files`"),
        );
    }
    let timeout = map.get("timeout").and_then(|node| {
        let timeout = reader.read_duration(node, "timeout")?;
        if timeout.is_zero() || timeout > ProbeKind::Power.timeout() {
            reader.report_error(node.position, "`timeout` must be between 1s and 2m".to_owned());
        }
        Some(timeout)
    });
    Some(FenceConfig {
        agent,
        timeout: timeout.unwrap_or(DEFAULT_TIMEOUT),
        options: options.into_iter().map(|(name, value, _)| (name, value)).collect(),
        secret_files: secret_files.into_iter().map(|(name, file, _)| (name, base_dir.join(file))).collect(),
    })
}

fn is_secret(name: &str) -> bool {
    SECRET_WORDS.iter().any(|word| name.contains(word)) && !SECRET_SOURCE_ENDINGS.iter().any(|end| name.ends_with(end))
}

/// An agent reads one `name=value` per line.
fn parse_options(reader: &YamlReader<'_>, map: &YamlMap<'_>, key: &str) -> Vec<(String, String, SourcePosition)> {
    let Some(node) = map.get(key) else { return Vec::new() };
    let entries = reader.read_map_entries(node, key).unwrap_or_default();
    if !reader.check_max_len(node, key, entries.len(), MAX_OPTIONS) {
        return Vec::new();
    }
    let mut options = Vec::new();
    for entry in entries {
        let name = &entry.key;
        let Some(value) = reader.read_text(&entry.value, key) else { continue };
        let is_name_char = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"_-".contains(&byte);
        let error = if name.is_empty() || !name.bytes().all(is_name_char) {
            "an option name may contain only a-z, 0-9, `_` and `-`".to_owned()
        } else if ACTION_OPTIONS.contains(&name.as_str()) {
            format!("`{name}` cannot be set, because defib chooses the action")
        } else if value.contains(char::is_control) {
            format!("`{name}` must be a single line")
        } else {
            options.push((name.clone(), value.to_owned(), entry.position));
            continue;
        };
        reader.report_error(entry.position, error);
    }
    options
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    fn errors(first: &str, second: &str) -> String {
        let cluster = |number, options| {
            format!(
                "  - name: c{number}\n    nodes:\n      - {{ name: cp{number}, address: 192.0.2.{number}, fence: {{ \
                 agent: fence_ipmilan, options: {{ {options} }} }} }}\n"
            )
        };
        let text = format!("clusters:\n{}{}", cluster(1, first), cluster(2, second));
        let config = crate::UnvalidatedConfig::new(Path::new("defib.yaml"), &text).into_validated();
        config.err().map(|errors| errors.to_string()).unwrap_or_default()
    }

    #[test]
    fn two_nodes_may_not_share_a_device() {
        for (first, second) in [
            ("ip: bmc1", "ipaddr: BMC1, username: other"),
            ("ip: bmc1", "ip: bmc1, ipport: 623"),
            ("ip: pdu, plug: 1", "ip: pdu, port: 1"),
            ("socket: a", "socket: a"),
        ] {
            assert!(errors(first, second).contains("defib.yaml:7:"), "{second}");
            assert!(errors(first, second).contains("as cp1 (line 4)"), "{second}");
        }
        for (first, second) in
            [("ip: bmc1", "ip: bmc2"), ("ip: pdu, plug: 1", "ip: pdu, plug: 2"), ("socket: a", "socket: b")]
        {
            assert_eq!(errors(first, second), "");
        }
    }

    #[test]
    fn options_cannot_hold_a_secret_or_an_action() {
        let error = errors("ip: a, passwd: hunter2", "ip: b, password_script: /bin/p");
        assert!(error.contains("`passwd` is a secret") && !error.contains("password_script"), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
        assert!(errors("ip: a, action: off", "ip: b").contains("defib chooses the action"));
        assert!(errors(r#"ip: "a\naction=off""#, "ip: b").contains("single line"));
    }
}
