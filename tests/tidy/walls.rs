//! Architecture rules. Each is a function from the sources to their violations.
//!
//! They match text, not syntax: a name in a comment does not count, a name in a string does.

pub(crate) struct SourceFile {
    /// Relative to the repository root, with `/`.
    pub(crate) path: String,
    pub(crate) text: String,
}

impl SourceFile {
    /// Returns whether the file is in one of these modules: `src/presentation/web` matches both the directory and
    /// `src/presentation/web.rs`.
    fn is_under(&self, modules: &[&str]) -> bool {
        let within = |module: &str| self.path.strip_prefix(module).is_some_and(|rest| rest.starts_with(['/', '.']));
        modules.iter().any(|module| within(module))
    }

    fn is_test(&self) -> bool {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        let stem = name.trim_end_matches(".rs");
        stem == "tests" || stem.ends_with("_tests") || self.path.contains("/tests/")
    }

    /// Returns the numbered lines before the test module, without `//` comments.
    fn code_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        let lines = self.text.lines().take_while(|line| *line != "#[cfg(test)]").enumerate();
        lines.map(|(index, line)| (index + 1, line.split("//").next().unwrap_or_default()))
    }

    /// Returns the lines that contain one of these names.
    fn find_names(&self, names: &[&str]) -> Vec<String> {
        let hit = |(number, line): (usize, &str)| {
            let name = names.iter().find(|name| has_ident(line, name))?;
            Some(format!("{}:{number}: {name}", self.path))
        };
        self.code_lines().filter_map(hit).collect()
    }

    /// Returns the lines that refer to one of these modules of a crate: `crate::web`, `defib_presentation::web`, `crate::{api,
    /// web}`.
    fn find_module_uses(&self, krate: &str, modules: &[&str]) -> Vec<String> {
        let hit = |(number, line): (usize, &str)| {
            let (_, rest) = line.split_once(&format!("{krate}::"))?;
            let first = rest.split(|letter: char| !is_ident_char(letter)).next().unwrap_or_default();
            let grouped = rest.starts_with('{');
            let is_named = |module: &&&str| first == **module || grouped && has_ident(rest, module);
            modules.iter().find(is_named).map(|module| format!("{}:{number}: {krate}::{module}", self.path))
        };
        self.code_lines().filter_map(hit).collect()
    }
}

fn is_ident_char(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Returns whether `name` occurs as a whole identifier.
fn has_ident(line: &str, name: &str) -> bool {
    line.match_indices(name).any(|(offset, _)| {
        let before = line[..offset].chars().next_back().is_some_and(is_ident_char);
        let after = line[offset + name.len()..].chars().next().is_some_and(is_ident_char);
        !before && !after
    })
}

/// The engine's manifest has no dependencies.
pub(crate) fn engine_depends_on_nothing(manifest: &str) -> Vec<String> {
    manifest.lines().filter(|line| line.starts_with('[') && line.contains("dependencies")).map(str::to_owned).collect()
}

/// The engine's modules, lowest layer first. Each may use only those listed before it.
const ENGINE_LAYERS: &[&str] = &[
    "time schedule observation latch flapping reason",
    // Domain types: findings, steps, decisions, records, events.
    "action limit proof threshold finding hold pause harm route record command event",
    // Action history and settings.
    "ledger saved maintenance settings",
    // Observed state.
    "quantile window etcd_access endings hearing lapses membership pods world look view",
    "diagnosis incident restoration status",
    "check playbook repair",
    "cluster",
    "fleet",
];

/// Returns all modules of [`ENGINE_LAYERS`] in order.
pub(crate) fn modules_by_layer() -> impl Iterator<Item = &'static str> {
    ENGINE_LAYERS.iter().flat_map(|layer| layer.split(' '))
}

/// The only allowed cycle: a check evaluates a playbook, and a playbook lists the checks it requires.
pub(crate) const ALLOWED_CYCLE: [&str; 2] = ["check", "playbook"];

pub(crate) struct ModuleDependency<'a> {
    pub(crate) from: &'a str,
    pub(crate) to: &'a str,
    path: &'a str,
}

/// Returns every dependency between engine modules, excluding tests.
pub(crate) fn engine_dependencies(sources: &[SourceFile]) -> Vec<ModuleDependency<'_>> {
    let mut uses = Vec::new();
    for source in sources.iter().filter(|source| !source.is_test()) {
        let Some(relative) = source.path.strip_prefix("src/engine/") else { continue };
        let from = relative.split(['/', '.']).next().unwrap_or_default();
        let code = source.text.split("\n#[cfg(test)]\n").next().unwrap_or_default();
        let code = code.lines().filter(|line| !line.trim_start().starts_with("//"));
        for rest in code.flat_map(|line| line.split("crate::").skip(1)) {
            let to = rest.split(|letter: char| !is_ident_char(letter)).next().unwrap_or_default();
            if to != from {
                uses.push(ModuleDependency { from, to, path: &source.path });
            }
        }
    }
    uses
}

/// No engine module uses a higher one. `crate::{a, b}` is rejected, because it names no single module.
pub(crate) fn engine_respects_layers(sources: &[SourceFile]) -> Vec<String> {
    let layer = |module: &str| modules_by_layer().position(|listed| listed == module);
    let is_allowed = |dependency: &ModuleDependency<'_>| {
        let in_cycle = ALLOWED_CYCLE.contains(&dependency.from) && ALLOWED_CYCLE.contains(&dependency.to);
        in_cycle || matches!((layer(dependency.from), layer(dependency.to)), (Some(from), Some(to)) if to < from)
    };
    let violations = engine_dependencies(sources).into_iter().filter(|dependency| !is_allowed(dependency));
    violations
        .map(|dependency| {
            format!("{}: crate::{} does not stand below {}", dependency.path, dependency.to, dependency.from)
        })
        .collect()
}

/// No clock, no input or output, no threads in the engine.
pub(crate) fn engine_is_pure(sources: &[SourceFile]) -> Vec<String> {
    let engine = || sources.iter().filter(|source| source.is_under(&["src/engine"]));
    let names = engine().flat_map(|source| source.find_names(&["Instant", "SystemTime", "tokio"]));
    let modules = ["fs", "net", "io", "thread", "process", "env"];
    names.chain(engine().flat_map(|source| source.find_module_uses("std", &modules))).collect()
}

/// Observers do not depend on the executor. Crate boundaries already separate them from storage and presentation.
pub(crate) fn observers_only_observe(sources: &[SourceFile]) -> Vec<String> {
    let modules = ["execute"];
    let observers = sources.iter().filter(|source| {
        source.is_under(&[
            "src/clusters/observe",
            "src/clusters/client",
            "src/clusters/clients",
            "src/clusters/hypervisor",
        ])
    });
    observers.flat_map(|source| source.find_module_uses("crate", &modules)).collect()
}

/// Hypervisor drivers are used only through their trait. Only code that checks or creates their credentials names them.
pub(crate) fn drivers_are_used_through_their_trait(sources: &[SourceFile]) -> Vec<String> {
    let others = sources.iter().filter(|source| source.is_under(&["src"]));
    let others = others.filter(|source| {
        !source.is_under(&["src/clusters/hypervisor", "src/defib/file_checks", "src/defib/cli/credentials/proxmox"])
    });
    others.flat_map(|source| source.find_module_uses("hypervisor", &["proxmox"])).collect()
}

/// Presentation code reads status and records, never the engine's state machines or the simulator.
pub(crate) fn presentation_avoids_engine_internals(sources: &[SourceFile]) -> Vec<String> {
    let presentation = sources.iter().filter(|source| source.is_under(&["src/presentation"]));
    let model = presentation
        .clone()
        .filter(|source| !source.is_test())
        .flat_map(|source| source.find_names(&["use defib_simulator"]));
    presentation
        .flat_map(|source| source.find_module_uses("defib_engine", &["fleet", "cluster"]))
        .chain(model)
        .collect()
}

/// Only the daemon and the command line put the parts together.
pub(crate) fn only_daemon_and_cli_compose(sources: &[SourceFile]) -> Vec<String> {
    let others = sources.iter().filter(|source| source.is_under(&["src"]) && !source.is_test());
    let others = others.filter(|source| !source.is_under(&["src/defib/daemon", "src/defib/cli", "src/defib/main"]));
    others.flat_map(|source| source.find_module_uses("crate", &["daemon", "driver", "cli"])).collect()
}

/// The command line talks to the daemon through the `api` types, and does not depend on the server.
pub(crate) fn cli_does_not_use_web(sources: &[SourceFile]) -> Vec<String> {
    let commands = sources.iter().filter(|source| source.is_under(&["src/defib/cli"]));
    commands.flat_map(|source| source.find_module_uses("crate", &["web"])).collect()
}

/// Only tests and replay may disable a guard; code that can act may not.
pub(crate) fn guards_are_never_disabled(sources: &[SourceFile]) -> Vec<String> {
    let production =
        sources.iter().filter(|source| source.is_under(&["src"]) && !source.is_under(&["src/engine/check"]));
    let can_act = production.clone().filter(|source| !source.is_under(&["src/defib/daemon/replay"]));
    production
        .flat_map(|source| source.find_names(&["all_but"]))
        .chain(can_act.flat_map(|source| source.find_names(&["of_recording"])))
        .collect()
}

/// Limits the length of files, excluding tests.
pub(crate) fn files_are_short(sources: &[SourceFile]) -> Vec<String> {
    const MAX_FILE_LINES: usize = 600;
    let long = sources.iter().filter(|source| !source.is_test()).map(|source| (source, source.code_lines().count()));
    long.filter(|(_, lines)| *lines > MAX_FILE_LINES)
        .map(|(source, lines)| format!("{}: {lines} lines", source.path))
        .collect()
}

/// Every module starts with a doc comment.
pub(crate) fn modules_have_doc_comments(sources: &[SourceFile]) -> Vec<String> {
    let undocumented = sources.iter().filter(|source| !source.text.starts_with("//! "));
    undocumented.map(|source| format!("{}: does not open with `//! `", source.path)).collect()
}

/// Files and directories are created through `private`, never with the umask's mode.
pub(crate) fn file_modes_are_explicit(sources: &[SourceFile]) -> Vec<String> {
    let others = sources.iter().filter(|source| source.is_under(&["src"]) && !source.is_test());
    let others = others.filter(|source| !source.is_under(&["src/system/private_files"]));
    let hit = |source: &SourceFile| {
        let find_creation =
            |line: &str| ["create_dir", "fs::write(", "File::create"].into_iter().find(|name| line.contains(name));
        let hits = source.code_lines().filter_map(|(number, line)| Some((number, find_creation(line)?)));
        hits.map(|(number, name)| format!("{}:{number}: {name}", source.path)).collect::<Vec<_>>()
    };
    others.flat_map(hit).collect()
}

/// Only the command line prints, apart from tests and the build script.
pub(crate) fn only_the_command_line_prints(sources: &[SourceFile]) -> Vec<String> {
    let others = sources
        .iter()
        .filter(|source| !source.is_under(&["src/defib/cli", "src/defib/main", "src/clusters/build", "tests"]));
    others.flat_map(|source| source.find_names(&["println!", "eprintln!", "print!", "eprint!", "dbg!"])).collect()
}

/// No code parses defib's own messages: a reason is data, and its wording may change. Exempts the directories that
/// parse other programs' output.
pub(crate) fn own_messages_are_not_parsed(sources: &[SourceFile]) -> Vec<String> {
    let dirs = ["engine", "cli", "compose", "daemon", "journal", "model", "show"];
    let dirs = dirs.map(|dir| format!("src/{dir}"));
    let dirs: Vec<&str> = dirs.iter().map(String::as_str).collect();
    let checked = sources.iter().filter(|source| source.is_under(&dirs) && !source.is_test());
    let hits = |source: &SourceFile| {
        let hits = source.code_lines().filter(|(_, line)| parses_message(line));
        hits.map(|(number, line)| format!("{}:{number}: {}", source.path, line.trim())).collect::<Vec<_>>()
    };
    checked.flat_map(hits).collect()
}

/// Returns whether the line searches for or compares with a multi-word literal, or compares a message field with any
/// literal.
fn parses_message(line: &str) -> bool {
    const SEARCHES: [&str; 7] =
        ["contains(", "starts_with(", "ends_with(", "strip_prefix(", "strip_suffix(", "find(", "split_once("];
    const MESSAGE_FIELDS: [&str; 5] = [".check", ".text", ".why", ".lifts", ".reason"];
    let mut pieces = line.split('"');
    let mut before = pieces.next().unwrap_or_default();
    while let (Some(literal), Some(after)) = (pieces.next(), pieces.next()) {
        let compared = before.strip_suffix("== ").or_else(|| before.strip_suffix("!= ")).map(str::trim_end);
        let searched = SEARCHES.iter().any(|search| before.ends_with(search));
        let is_message_field = |left: &str| MESSAGE_FIELDS.iter().any(|field| left.ends_with(field));
        let search_receiver = |search: &&str| before.strip_suffix(*search).and_then(|left| left.strip_suffix('.'));
        let on_message_field =
            compared.is_some_and(is_message_field) || SEARCHES.iter().filter_map(search_receiver).any(is_message_field);
        if on_message_field || (searched || compared.is_some()) && literal.trim() != "" && literal.contains(' ') {
            return true;
        }
        before = after;
    }
    false
}
