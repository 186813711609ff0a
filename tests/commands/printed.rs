//! The commands in the rules, in the program's other texts and in the documents, with their placeholders filled in.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use defib_engine::diagnosis::{self, TemplateVars};

/// A text that begins with one of these is a command.
pub(crate) const PROGRAMS: [&str; 25] = [
    "talosctl",
    "kubectl",
    "kubeadm",
    "etcdctl",
    "etcdutl",
    "crictl",
    "openssl",
    "journalctl",
    "systemctl",
    "defib",
    "ip",
    "nc",
    "ping",
    "df",
    "iostat",
    "tcpdump",
    "qm",
    "pct",
    "pvecm",
    "pveum",
    "pvesm",
    "ha-manager",
    "zpool",
    "omnictl",
    "dmesg",
];

/// These only name a command, or are the beginning of one, or a message.
const MENTIONS: [&str; 6] = [
    "defib cannot tell which VM cp1 is",
    "talosctl gen",
    "talosctl config new",
    "pveum acl",
    "kubectl --kubeconfig prod.kubeconfig",
    "kubectl -s https://127.0.0.1:6443",
];

/// What a person writes for a word in capitals, and the program for a name in braces. `@` is an address.
const VALUES: [(&str, &str); 10] = [
    ("@", "ADDRESS-OF-{node} ADDRESS OTHER HOLDER {address} {own} {list}"),
    ("https://127.0.0.1:6443", "'{server}' {server}"),
    ("101", "VMID {vm} {id}"),
    ("2048", "MIB {DEFIB_UNITS} {before} {units}"),
    ("4", "CORES"),
    ("2Gi", "SIZE"),
    ("8e9e05c52164694d", "ID"),
    ("cp1", "GOOD BAD {node} {} {pool}"),
    ("kubelet", "{service}"),
    ("", "{unchecked}"),
];

/// Each command line once, with a place where it stands.
pub(crate) fn all() -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    let mut add = |text: &str, address: &str, place: &str| {
        let line = filled(text.trim(), address);
        let (program, rest) = line.trim_start_matches("sudo ").split_once([' ', '(']).unwrap_or_default();
        if PROGRAMS.contains(&program) && !rest.is_empty() && !MENTIONS.contains(&line.as_str()) {
            all.insert(line, place.to_owned());
        }
    };
    for address in ["127.0.0.1", "::1", "localhost"] {
        let (at, both) = (Some(address), format!("{address},{address}"));
        let place = TemplateVars {
            node: Some("cp1"),
            address: at,
            addresses: Some(&both),
            ready: at,
            holder: at,
            vip: at,
            ..TemplateVars::default()
        };
        for rule in diagnosis::ALL_RULES {
            for step in rule.next_steps.iter().chain(rule.non_talos_steps) {
                quoted(&place.render(step), '`').for_each(|text| add(text, address, rule.name));
            }
        }
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for file in ["src", "docs", "README.md"].iter().flat_map(|top| files(&root.join(top))) {
        let name = file.strip_prefix(root).unwrap().display().to_string();
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let texts = match file.extension().and_then(|end| end.to_str()) {
            Some("rs") if !name.contains("tests") && !name.ends_with("without_talos.rs") => of_source(&text),
            // The reference is made of the rules.
            Some("md") if !name.starts_with("docs/reference") => of_document(&text),
            _ => Vec::new(),
        };
        texts.iter().for_each(|text| add(text, "127.0.0.1", &name));
    }
    all
}

fn files(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

fn quoted(text: &str, by: char) -> impl Iterator<Item = &str> {
    text.split(by).skip(1).step_by(2)
}

/// What stands in backticks, and whole strings. Without comments, tests, and the steps of a rule.
fn of_source(source: &str) -> Vec<String> {
    let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let source = source.rsplit("\n    part: Part::").next().unwrap_or_default().replace("\\\"", "'");
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    // Many a sentence begins with defib's name.
    let whole = |line| quoted(line, '"').filter(|text| !text.starts_with("defib "));
    let closed = |line| quoted(line, '`').take(str::matches(line, '`').count() / 2).filter(|text| !text.contains('"'));
    code.flat_map(|line| closed(line).chain(whole(line))).map(str::to_owned).collect()
}

/// What stands in backticks, and the lines of code blocks.
fn of_document(document: &str) -> Vec<String> {
    let document = document.replace("\\\n", "").replace("{\n", "{").replace("\n    }", "; }");
    let (blocks, prose): (Vec<_>, Vec<_>) =
        document.lines().partition(|line| line.starts_with("    ") && !line.contains('`'));
    quoted(&prose.join(" "), '`').chain(blocks).map(str::to_owned).collect()
}

fn filled(text: &str, address: &str) -> String {
    // A person knows that a URL needs brackets. One command makes a file that others need, and the room has it.
    let text = text.replace("//ADDRESS", "//127.0.0.1").replace("new defib-talosconfig", "new another");
    let words = VALUES.iter().flat_map(|(value, words)| words.split(' ').map(move |word| (word, value)));
    words.fold(text, |text, (word, value)| text.replace(word, &value.replace('@', address)))
}
