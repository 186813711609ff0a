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

    fn text_before_inline_tests(&self) -> &str {
        let starts_inline_module = |offset: &usize| {
            let item = self.text[*offset..].lines().nth(1).unwrap_or_default();
            item.contains("mod ") && item.ends_with('{')
        };
        let mut attributes = self.text.match_indices("#[cfg(test)]\n").map(|(offset, _)| offset);
        let end = attributes.find(starts_inline_module).unwrap_or(self.text.len());
        &self.text[..end]
    }

    /// Returns the numbered lines before the inline test module, without `//` comments.
    fn code_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        let lines = self.text_before_inline_tests().lines().enumerate();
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

    /// Returns the lines that refer to one of these modules of a crate, as in `crate::cli` or `crate::{cli, daemon}`.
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

pub(crate) fn is_ident_char(letter: char) -> bool {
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

/// The engine's modules, lowest layer first. Each may use only those listed before it. A module that is not listed
/// counts as its parent.
const ENGINE_LAYERS: &[&str] = &[
    "time time::probe_schedule observation time::debounce time::episodes reason etcd_copies",
    "reviewed_versions version_traits",
    // Domain types: actions, findings, blockers, records, events.
    "action platform::systemd platform::talos platform",
    "safety::rate_limit safety::playbook_test_evidence finding::threshold finding",
    "safety::blocker safety::pause safety::post_repair_regression safety::blocking_evidence state::apiserver_route",
    "interface::command interface::record interface::event",
    // Action history and settings.
    "safety::action_ledger interface::saved_state safety::maintenance_window interface::settings",
    "interface::vip_manager",
    // Observed state.
    "state::node_map state::endpoint_history state::pod_restarts",
    "state::quantile state::probe_history state::apiserver_etcd_access_failures",
    "state::apiserver_exits state::etcd_read_stalls state::etcd_data_history",
    "state::counter_streaks state::denials state::node_baselines state::vip_manager_history",
    "state::etcd_member_liveness state::apiserver_failures state::etcd_membership state::pod_start_failures",
    "state::store state::probe_lookup state::view",
    "diagnosis incident incident::etcd_restore_plan interface::component_evidence",
    "interface::maintenance_gate interface::verdict interface::status verdict",
    "safety_check playbook playbook::finish_interrupted_restart",
    "maintenance_gate component_evidence cluster",
    "fleet",
    // Fixtures for unit tests.
    "testing",
];

/// Engine modules that only group others. They have no layer, and each of their children must have one.
pub(crate) const ENGINE_GROUPING_MODULES: [&str; 3] = ["interface", "safety", "state"];

/// Returns all modules of [`ENGINE_LAYERS`] in order.
pub(crate) fn modules_by_layer() -> impl Iterator<Item = &'static str> {
    ENGINE_LAYERS.iter().flat_map(|layer| layer.split(' '))
}

/// The only allowed cycle: a check evaluates a playbook, and a playbook lists the checks it requires.
pub(crate) const ALLOWED_MODULE_CYCLE: [&str; 2] = ["safety_check", "playbook"];

pub(crate) struct ModuleDependency<'a> {
    pub(crate) from: String,
    pub(crate) to: String,
    path: &'a str,
}

/// Returns the module of [`ENGINE_LAYERS`] that contains the item with this path, or else the path's first segment.
fn layered_module(path: &str) -> String {
    let mut segments = path.split("::").map(|segment| segment.split(|letter| !is_ident_char(letter)).next());
    let parent = segments.next().flatten().unwrap_or_default();
    let child = segments.next().flatten().unwrap_or_default();
    let nested = format!("{parent}::{child}");
    if path.starts_with(&nested) && modules_by_layer().any(|module| module == nested) {
        return nested;
    }
    parent.to_owned()
}

/// Returns the modules that a path relative to the crate root refers to. `time::{debounce, X}` refers to two.
fn referenced_modules(path: &str) -> Vec<String> {
    let mut modules = vec![layered_module(path)];
    for module in modules_by_layer() {
        let Some((parent, child)) = module.split_once("::") else { continue };
        if path.strip_prefix(&format!("{parent}::{{")).is_some_and(|group| has_ident(group, child)) {
            modules.push(module.to_owned());
        }
    }
    modules
}

/// Returns every dependency between engine modules, excluding tests.
pub(crate) fn engine_module_dependencies(sources: &[SourceFile]) -> Vec<ModuleDependency<'_>> {
    let mut dependencies = Vec::new();
    for source in sources.iter().filter(|source| !source.is_test()) {
        let Some(relative) = source.path.strip_prefix("src/engine/") else { continue };
        let module = relative.trim_end_matches(".rs").replace('/', "::");
        let from = layered_module(&module);
        // `super` leaves the layer if this file is the root of a nested module that has its own.
        let parent = module.split_once("::").filter(|_| module == from).map(|(parent, _)| parent);
        let code = source.text_before_inline_tests();
        for line in code.lines().filter(|line| !line.trim_start().starts_with("//")) {
            let line = match parent {
                Some(parent) => line.replace("super::", &format!("crate::{parent}::")),
                None => line.to_owned(),
            };
            for to in line.split("crate::").skip(1).flat_map(referenced_modules).filter(|to| *to != from) {
                dependencies.push(ModuleDependency { from: from.clone(), to, path: &source.path });
            }
        }
    }
    dependencies
}

/// No engine module uses a higher one. `crate::{a, b}` is rejected, because it names no single module.
pub(crate) fn engine_respects_layers(sources: &[SourceFile]) -> Vec<String> {
    let layer = |module: &str| modules_by_layer().position(|listed| listed == module);
    let is_allowed = |dependency: &ModuleDependency<'_>| {
        let in_cycle = ALLOWED_MODULE_CYCLE.contains(&dependency.from.as_str())
            && ALLOWED_MODULE_CYCLE.contains(&dependency.to.as_str());
        in_cycle || matches!((layer(&dependency.from), layer(&dependency.to)), (Some(from), Some(to)) if to < from)
    };
    let violations = engine_module_dependencies(sources).into_iter().filter(|dependency| !is_allowed(dependency));
    violations
        .map(|dependency| {
            format!("{}: crate::{} is not in a lower layer than {}", dependency.path, dependency.to, dependency.from)
        })
        .collect()
}

/// The engine uses no clock, I/O or threads.
pub(crate) fn engine_is_pure(sources: &[SourceFile]) -> Vec<String> {
    let engine = || sources.iter().filter(|source| source.is_under(&["src/engine"]));
    let names = engine().flat_map(|source| source.find_names(&["Instant", "SystemTime", "tokio"]));
    let modules = ["fs", "net", "io", "thread", "process", "env"];
    names.chain(engine().flat_map(|source| source.find_module_uses("std", &modules))).collect()
}

/// Presentation code shows what the engine reports, and cannot reach a cluster.
pub(crate) fn presentation_does_not_depend_on_clusters(manifest: &str) -> Vec<String> {
    let dependencies = manifest.lines().filter(|line| !line.starts_with('#') && line.contains("defib-clusters"));
    dependencies.map(|line| format!("src/presentation/Cargo.toml: {line}")).collect()
}

/// Observers do not depend on the executor. Crate boundaries already separate them from storage and presentation.
pub(crate) fn observers_do_not_use_executor(sources: &[SourceFile]) -> Vec<String> {
    let observers = sources.iter().filter(|source| {
        source.is_under(&[
            "src/clusters/probing",
            "src/clusters/client",
            "src/clusters/fleet_clients",
            "src/clusters/hypervisor",
            "src/clusters/node_driver/talos/probes",
        ])
    });
    observers.flat_map(|source| source.find_module_uses("crate", &["action_execution"])).collect()
}

/// Hypervisor drivers are used only through their trait. Only code that checks or creates their credentials names them.
pub(crate) fn drivers_are_used_through_their_trait(sources: &[SourceFile]) -> Vec<String> {
    let others = sources.iter().filter(|source| source.is_under(&["src"]));
    let others = others.filter(|source| {
        !source.is_under(&[
            "src/clusters/hypervisor",
            "src/defib/config_file_checks",
            "src/defib/cli/credentials/proxmox",
        ])
    });
    others.flat_map(|source| source.find_module_uses("hypervisor", &["proxmox"])).collect()
}

/// Presentation code reads status and records, never the engine's state machines or the simulator.
pub(crate) fn presentation_avoids_engine_internals(sources: &[SourceFile]) -> Vec<String> {
    let presentation = sources.iter().filter(|source| source.is_under(&["src/presentation"]));
    let simulator = presentation
        .clone()
        .filter(|source| !source.is_test())
        .flat_map(|source| source.find_names(&["use defib_simulator"]));
    presentation
        .flat_map(|source| source.find_module_uses("defib_engine", &["fleet", "cluster"]))
        .chain(simulator)
        .collect()
}

/// Only the daemon and the command line put the parts together.
pub(crate) fn only_daemon_and_cli_wire_components(sources: &[SourceFile]) -> Vec<String> {
    let others = sources.iter().filter(|source| source.is_under(&["src"]) && !source.is_test());
    let others = others.filter(|source| !source.is_under(&["src/defib/daemon", "src/defib/cli", "src/defib/main"]));
    others.flat_map(|source| source.find_module_uses("crate", &["daemon", "engine_driver", "cli"])).collect()
}

/// Only `defib recover` can reach the code that moves etcd's data through the operator's login.
pub(crate) fn only_recover_command_restores_etcd(sources: &[SourceFile]) -> Vec<String> {
    let allowed = ["src/defib/cli/recover", "src/defib/guided_recovery", "src/defib/lib", "src/clusters/lib"];
    let others = sources.iter().filter(|source| source.is_under(&["src"]) && !source.is_under(&allowed));
    others.flat_map(|source| source.find_names(&["guided_recovery"])).collect()
}

/// Everything outside their own files that `defib mcp` and the code behind its tools may use from this workspace.
const MCP_ALLOWED_PATHS: &[&str] = &[
    "crate::api",
    "crate::report",
    "crate::cli::CliExit",
    "crate::cli::build_tokio_runtime",
    "crate::cli::cluster_evidence",
    "crate::cli::daemon_client::DaemonClient",
    "crate::cli::daemon_client::DaemonClientError",
    "crate::cli::print_error",
    "crate::cli::status::MAX_RECORDS",
    "crate::cli::status::states_from_journal",
    "crate::engine_settings_from_config::to_monitored_cluster_info",
    "defib_config",
    "defib_engine::diagnosis",
    "defib_engine::playbook::Playbook",
    "defib_formats",
    "defib_journal::JournalError",
    "defib_journal::JournalReader",
    "defib_journal::RecordBody",
    "defib_journal::RecordFilter",
    "defib_journal::RecordRow",
    "defib_journal::heartbeat::last_heartbeat_at_ms",
    "defib_journal::metric_history",
    "defib_journal::record_body",
    "defib_node_logs::LogLine",
    "defib_node_logs::NodeLogDirectory",
    "defib_node_logs::ReceivedLogsRoot",
    "defib_presentation::api",
    "defib_presentation::bundle",
    "defib_presentation::journal_replay",
    "defib_system::input_file",
    "defib_system::operator_name",
    "defib_system::private_files::random_name_suffix",
    "defib_system::wall_clock",
];

/// `defib mcp` has no path to an action. It may use only [`MCP_ALLOWED_PATHS`], which has no executor, cluster client
/// or journal writer. It sends the daemon no command, and opens no socket, process or file for writing.
pub(crate) fn mcp_server_cannot_act(sources: &[SourceFile]) -> Vec<String> {
    const FORBIDDEN_NAMES: [&str; 7] =
        ["send_command", "preview_recovery_plans", "hyper", "rustix", "fs", "net", "process"];
    let modules = ["src/defib/cli/mcp", "src/defib/cli/cluster_evidence", "src/presentation/bundle"];
    let mut violations = Vec::new();
    for source in sources.iter().filter(|source| source.is_under(&modules) && !source.is_test()) {
        let code = Vec::from_iter(source.code_lines().map(|(_, line)| line)).join(" ");
        let code = code.replace("pub(super)", "").replace("pub(crate)", "");
        // In a bundle's submodules, `super` is the bundle itself. Elsewhere it could hide a path.
        let is_submodule = source.path.starts_with("src/presentation/bundle/");
        for path in expanded_paths(&code) {
            let is_below = |prefix: &str| path == prefix || path.starts_with(&format!("{prefix}::"));
            let leaves_module = is_below("crate")
                || path.starts_with("defib_")
                || is_below(if is_submodule { "super::super" } else { "super" });
            let is_address_type = path.starts_with("std::net::Ip");
            let has_name = |name: &&str| path.split("::").any(|segment| segment == *name);
            if leaves_module && !MCP_ALLOWED_PATHS.iter().any(|allowed| is_below(allowed))
                || FORBIDDEN_NAMES.iter().any(has_name) && !is_address_type
            {
                violations.push(format!("{}: {path}", source.path));
            }
        }
    }
    violations
}

/// Returns every identifier and path in the code. `a::{b, c::d}` has the paths `a::b` and `a::c::d`.
fn expanded_paths(code: &str) -> Vec<String> {
    let mut paths = Vec::new();
    let mut prefixes = vec![String::new()];
    for piece in code.split_inclusive(|letter| !is_ident_char(letter) && letter != ':') {
        let word = piece.trim_end_matches(|letter| !is_ident_char(letter) && letter != ':');
        let path = format!("{}{}", prefixes.last().map_or("", String::as_str), word.trim_start_matches(':'));
        let opens_group = word.ends_with("::") && piece.ends_with('{');
        if !word.is_empty() && !opens_group {
            paths.push(path.trim_end_matches(':').to_owned());
        }
        if opens_group {
            prefixes.push(path);
        } else if piece.ends_with('}') && prefixes.len() > 1 {
            prefixes.pop();
        }
    }
    paths
}

/// The command line talks to the daemon through the `api` types, and does not depend on the server.
pub(crate) fn cli_does_not_use_web(sources: &[SourceFile]) -> Vec<String> {
    let commands = sources.iter().filter(|source| source.is_under(&["src/defib/cli"]));
    commands.flat_map(|source| source.find_module_uses("defib_presentation", &["web"])).collect()
}

/// Only tests and replay may disable a safety check; code that can run repairs may not.
pub(crate) fn safety_checks_are_never_disabled(sources: &[SourceFile]) -> Vec<String> {
    let production =
        sources.iter().filter(|source| source.is_under(&["src"]) && !source.is_under(&["src/engine/safety_check"]));
    let can_act = production.clone().filter(|source| !source.is_under(&["src/defib/daemon/replay"]));
    production
        .flat_map(|source| source.find_names(&["all_except"]))
        .chain(can_act.flat_map(|source| source.find_names(&["for_recording"])))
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
    undocumented.map(|source| format!("{}: does not start with `//! `", source.path)).collect()
}

/// Files and directories are created through `private_files`, never with the umask's mode.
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

/// Only `defib_system::linux` reads `/proc` and `/sys`, which macOS does not have.
pub(crate) fn linux_file_systems_are_read_in_one_module(sources: &[SourceFile]) -> Vec<String> {
    let production = sources.iter().filter(|source| source.is_under(&["src"]) && !source.is_test());
    let mut violations = Vec::new();
    for source in production.filter(|source| !source.is_under(&["src/system/linux"])) {
        for (number, line) in source.code_lines() {
            if line.contains("\"/proc/") || line.contains("\"/sys/") {
                violations.push(format!("{}:{number}: {}", source.path, line.trim()));
            }
        }
    }
    violations
}

/// Only the command line prints, apart from tests and the build script.
pub(crate) fn only_the_command_line_prints(sources: &[SourceFile]) -> Vec<String> {
    let others = sources
        .iter()
        .filter(|source| !source.is_under(&["src/defib/cli", "src/defib/main", "src/clusters/build", "tests"]));
    others.flat_map(|source| source.find_names(&["println!", "eprintln!", "print!", "eprint!", "dbg!"])).collect()
}

/// No code parses defib's own messages: a reason is data, and its wording may change. Exempts the code that parses
/// other programs' output, or the user's configuration and secret files.
pub(crate) fn own_messages_are_not_parsed(sources: &[SourceFile]) -> Vec<String> {
    let exempt = [
        "src/clusters",
        "src/formats/yaml/durations_and_rate_limits",
        "src/node-logs/parsers",
        "src/system/secret",
        "src/transport",
    ];
    let checked = sources.iter().filter(|source| source.is_under(&["src"]) && !source.is_test());
    let checked = checked.filter(|source| !source.is_under(&exempt));
    let hits = |source: &SourceFile| {
        let hits = source.code_lines().filter(|(_, line)| parses_message(line));
        hits.map(|(number, line)| format!("{}:{number}: {}", source.path, line.trim())).collect::<Vec<_>>()
    };
    checked.flat_map(hits).collect()
}

/// Views and commands ask a finding's rule what it means. Only the reader of older journals may know a name.
pub(crate) fn views_name_no_finding(sources: &[SourceFile]) -> Vec<String> {
    let literals = Vec::from_iter(defib_engine::diagnosis::ALL_RULES.iter().map(|rule| format!("\"{}\"", rule.name)));
    let literals = Vec::from_iter(literals.iter().map(String::as_str));
    let exempt = ["src/presentation/journal_replay/older_journals", "src/presentation/testing"];
    let checked = sources.iter().filter(|source| source.is_under(&["src/presentation", "src/defib"]));
    let checked = checked.filter(|source| !source.is_test() && !source.is_under(&exempt));
    checked.flat_map(|source| source.find_names(&literals)).collect()
}

/// Fields that hold defib's own messages or the data behind them.
pub(crate) const MESSAGE_FIELDS: &[&str] = &[
    ".blocker_texts",
    ".cause",
    ".cause_description",
    ".cause_statements",
    ".check",
    ".check_name",
    ".description",
    ".evidence",
    ".evidence_text",
    ".failure_message",
    ".latest_evidence",
    ".message",
    ".rationale",
    ".reason",
    ".reasons",
    ".safety_check_name",
    ".source",
    ".text",
    ".unblock_condition",
    ".unblock_text",
];

/// Returns whether the line searches for or compares with a multi-word literal, or compares a message field with any
/// literal.
fn parses_message(line: &str) -> bool {
    const SEARCHES: [&str; 7] =
        ["contains(", "starts_with(", "ends_with(", "strip_prefix(", "strip_suffix(", "find(", "split_once("];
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

/// No crate re-exports another crate of the workspace, so an import names the crate that defines the item.
pub(crate) fn crates_are_not_reexported(sources: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for source in sources {
        for (number, line) in source.code_lines() {
            let Some((visibility, path)) = line.trim_start().split_once(" use ") else { continue };
            if visibility.starts_with("pub") && path.trim_start_matches("::").starts_with("defib_") {
                violations.push(format!("{}:{number}: re-exports {path}", source.path));
            }
        }
    }
    violations
}

/// A module's file follows from its name, never from a `path` attribute.
pub(crate) fn modules_have_no_path_attribute(sources: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for source in sources {
        for (index, line) in source.text.lines().enumerate() {
            if line.trim_start().starts_with("#[path") {
                violations.push(format!("{}:{}: {}", source.path, index + 1, line.trim()));
            }
        }
    }
    violations
}

/// The engine decides on `ServiceRole` and `ServiceState`. Only its Talos module reads Talos's names for them.
pub(crate) fn engine_compares_no_talos_strings(sources: &[SourceFile]) -> Vec<String> {
    let engine = sources.iter().filter(|source| source.is_under(&["src/engine"]) && !source.is_test());
    let mut violations = Vec::new();
    for source in engine.filter(|source| !source.is_under(&["src/engine/platform/talos"])) {
        // Here, `etcd` is a playbook parameter and the name of an API server's health check.
        let has_own_names = source.is_under(&["src/engine/action", "src/engine/state/apiserver_etcd_access_failures"]);
        for (number, line) in source.code_lines() {
            if has_talos_name(line) || !has_own_names && compares_service_name(line) {
                violations.push(format!("{}:{number}: {}", source.path, line.trim()));
            }
        }
    }
    violations
}

/// Returns whether the line has a literal that only Talos uses, or compares a service's state name.
fn has_talos_name(line: &str) -> bool {
    const NAMES: [&str; 13] = [
        "Initialized",
        "Pre",
        "Preparing",
        "Waiting",
        "Starting",
        "Running",
        "Stopping",
        "Finished",
        "Failed",
        "Skipped",
        "cri",
        "apid",
        "machined",
    ];
    NAMES.iter().any(|name| line.contains(&format!("\"{name}\""))) || is_compared(line, ".state_name")
}

/// Returns whether the line compares with a service name that is also a word in messages.
fn compares_service_name(line: &str) -> bool {
    ["\"kubelet\"", "\"etcd\"", "\"containerd\""].iter().any(|literal| is_compared(line, literal))
}

/// Returns whether the text is an operand of a comparison, a pattern, or the argument of a lookup.
fn is_compared(line: &str, operand: &str) -> bool {
    const BEFORE: [&str; 7] = ["==", "!=", "|", "service(", "contains(", "contains(&", "starts_with("];
    const AFTER: [&str; 6] = ["==", "!=", "=>", "|", "if ", "].contains("];
    let Some((before, after)) = line.split_once(operand) else { return false };
    let after = after.trim_start_matches(".as_str()").trim_start();
    before.contains("matches!(")
        || BEFORE.iter().any(|operator| before.trim_end().ends_with(operator))
        || AFTER.iter().any(|operator| after.starts_with(operator))
}
