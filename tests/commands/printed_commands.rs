//! Extracts the commands from the diagnosis rules, other messages and the docs, and fills in their placeholders.
//!
//! The *sandbox* is the directory in which the tests run these commands. A `ClusterEnvironment` has the facts that
//! decide which steps defib suggests, such as the distribution.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use defib_advice::TemplateVars;
use defib_engine::diagnosis::{self, ClusterEnvironment};
use defib_engine::platform::Platform;

/// A text that begins with one of these is a command.
pub(crate) const RECOGNIZED_PROGRAMS: [&str; 30] = [
    "talosctl",
    "kubectl",
    "kubeadm",
    "helm",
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
    "tail",
    "k3s",
    "rke2",
    "k0s",
];

/// Texts that only name a command, are the beginning of one, or are a message.
const IGNORED_NON_COMMANDS: [&str; 7] = [
    "kubectl defib",
    // From `"kubectl {} {}"`, whose arguments are computed.
    "kubectl cp1 cp1",
    "defib is only observing ({reason})",
    "talosctl config new",
    "pveum acl",
    "kubectl --kubeconfig prod.kubeconfig",
    "kubectl -s https://127.0.0.1:6443",
];

/// Sample values for uppercase words and for names in braces. `@` stands for an address.
const PLACEHOLDER_SAMPLE_VALUES: [(&str, &str); 14] = [
    ("lo", "INTERFACE"),
    ("127.0.0.1/32", "VIP/32"),
    ("@", "ADDRESS-OF-{node} ADDRESS OTHER HOLDER {address} {source_address} {node_list}"),
    ("https://127.0.0.1:6443", "'{server}' {server}"),
    ("101", "VMID {vm} {id}"),
    ("2048", "MIB {DEFIB_CPU_UNITS} {before} {units}"),
    ("4", "CORES"),
    ("2Gi", "SIZE"),
    ("8e9e05c52164694d", "ID"),
    ("cp1", "SNAPSHOT GOOD BAD {node} {} {pool}"),
    ("./etcd-cp1.db", "{backup_file}"),
    ("kubelet", "{service}"),
    ("init --no-talos", "{init} {init_command}"),
    ("", "{hash_check_flag}"),
];

/// Returns each command line once, with one of its origins.
pub(crate) fn command_lines_with_origin() -> BTreeMap<String, String> {
    let mut commands = BTreeMap::new();
    let mut add = |text: &str, address: &str, origin: &str| {
        let line = fill_placeholders(without_shell_setup(text.trim()), address);
        let (program, rest) = line.trim_start_matches("sudo ").split_once([' ', '(']).unwrap_or_default();
        if RECOGNIZED_PROGRAMS.contains(&program) && !rest.is_empty() && !IGNORED_NON_COMMANDS.contains(&line.as_str())
        {
            commands.insert(line, origin.to_owned());
        }
    };
    for address in ["127.0.0.1", "::1", "localhost"] {
        let address_list = format!("{address},{address}");
        let vars = TemplateVars {
            node: Some("cp1"),
            node_address: Some(address),
            control_plane_addresses: Some(&address_list),
            ready_node_address: Some(address),
            vip_holder_address: Some(address),
            vip: Some(address),
            ..TemplateVars::default()
        };
        for (step, rule_name) in &suggested_steps_of_all_rules(&vars) {
            quoted_spans(step, '`').for_each(|text| add(text, address, rule_name));
        }
        for step in ClusterEnvironment::all()
            .into_iter()
            .flat_map(|environment| defib_advice::restore_steps(environment, &vars))
        {
            add(&step.command, address, "the restore plan");
        }
        // The steps that name the distribution's binary are for k3s and its relatives.
        for step in defib_advice::all_step_texts(&TemplateVars { platform: Platform::K3s, ..vars }) {
            quoted_spans(&step, '`').for_each(|text| add(text, address, "the advice catalog"));
        }
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for file in ["src", "docs", "README.md"].iter().flat_map(|top| walk_files(&root.join(top))) {
        let name = file.strip_prefix(root).unwrap().display().to_string();
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let texts = match file.extension().and_then(|extension| extension.to_str()) {
            Some("rs") if !name.contains("tests") => extract_from_source(&text),
            // The reference is generated from the rules.
            Some("md") if !name.starts_with("docs/reference") => extract_from_document(&text),
            _ => Vec::new(),
        };
        texts.iter().for_each(|text| add(text, "127.0.0.1", &name));
    }
    commands
}

/// Returns every step that a rule can show, with the name of one such rule.
pub(crate) fn suggested_steps_of_all_rules(vars: &TemplateVars<'_>) -> BTreeMap<String, &'static str> {
    let mut steps = BTreeMap::new();
    for environment in ClusterEnvironment::all() {
        for rule in diagnosis::ALL_RULES {
            steps.extend(
                defib_advice::all_steps_of_rule(rule, environment, vars).into_iter().map(|step| (step, rule.name)),
            );
        }
    }
    steps
}

/// Removes a leading `cd` or `export`, which the restricted shell of the parser rejects.
fn without_shell_setup(line: &str) -> &str {
    let separator = match line.split(' ').next() {
        Some("cd") => " && ",
        Some("export") => "; ",
        _ => return line,
    };
    line.split_once(separator).map_or(line, |(_, command)| command)
}

fn walk_files(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| walk_files(&entry.unwrap().path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

fn quoted_spans(text: &str, delimiter: char) -> impl Iterator<Item = &str> {
    text.split(delimiter).skip(1).step_by(2)
}

/// Extracts backticked text and whole string literals. Skips comments, tests, and the steps of a rule.
fn extract_from_source(source: &str) -> Vec<String> {
    let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let source = source.rsplit("\n    component: Component::").next().unwrap_or_default().replace("\\\"", "'");
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    // Many sentences begin with defib's name.
    let literals = |line| quoted_spans(line, '"').filter(|text| !text.trim_start().starts_with("defib "));
    let backticked =
        |line| quoted_spans(line, '`').take(str::matches(line, '`').count() / 2).filter(|text| !text.contains('"'));
    code.flat_map(|line| backticked(line).chain(literals(line))).map(str::to_owned).collect()
}

/// Extracts backticked text and the lines of code blocks.
fn extract_from_document(document: &str) -> Vec<String> {
    let document = document.replace("\\\n", "").replace("{\n", "{").replace("\n    }", "; }");
    let (blocks, prose): (Vec<_>, Vec<_>) =
        document.lines().partition(|line| line.starts_with("    ") && !line.contains('`'));
    quoted_spans(&prose.join(" "), '`').chain(blocks).map(str::to_owned).collect()
}

fn fill_placeholders(text: &str, address: &str) -> String {
    // URLs always get an IPv4 address, because IPv6 would need brackets. `talosctl config new` gets another file name,
    // because the sandbox already has `defib-talosconfig`.
    let text = text.replace("//ADDRESS", "//127.0.0.1").replace("new defib-talosconfig", "new another");
    // The file to merge and the context to select must exist in the sandbox.
    let text = text.replace("config merge FILE", "config merge talosconfig");
    let text = text.replace("config context {}", "config context room");
    // The sandbox pipes nothing into a command.
    let text = text.replace("apply -f -", "apply -f deploy/kubernetes.yaml");
    // The parser's shell has no pod logs to match. The sandbox has these.
    let text = if text.contains("/var/log/pods/") { text.replace('*', "0") } else { text };
    let placeholders = PLACEHOLDER_SAMPLE_VALUES
        .iter()
        .flat_map(|(value, placeholders)| placeholders.split(' ').map(move |placeholder| (placeholder, value)));
    placeholders.fold(text, |text, (placeholder, value)| text.replace(placeholder, &value.replace('@', address)))
}
