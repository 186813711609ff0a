//! The walls between the parts, each a function from the sources to what breaks it.
//!
//! They read text, not meaning: a name in a comment does not count, a name in a string does.

/// One file of the repository.
pub(crate) struct Source {
    /// Its path from the root, with `/`.
    pub(crate) path: String,
    /// All of it.
    pub(crate) text: String,
}

impl Source {
    /// It lies in one of these folders, or is the file of that name beside one: `src/show/web` is also `src/web.rs`.
    fn of(&self, places: &[&str]) -> bool {
        let within = |place: &str| self.path.strip_prefix(place).is_some_and(|rest| rest.starts_with(['/', '.']));
        places.iter().any(|place| within(place))
    }

    fn is_test(&self) -> bool {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        let stem = name.trim_end_matches(".rs");
        stem == "tests" || stem.ends_with("_tests") || self.path.contains("/tests/")
    }

    /// The numbered lines before the tests at the end of the file, without what stands behind `//`.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        let lines = self.text.lines().take_while(|line| *line != "#[cfg(test)]").enumerate();
        lines.map(|(index, line)| (index + 1, line.split("//").next().unwrap_or_default()))
    }

    /// The lines on which one of these names stands.
    fn naming(&self, names: &[&str]) -> Vec<String> {
        let hit = |(number, line): (usize, &str)| {
            let name = names.iter().find(|name| has_word(line, name))?;
            Some(format!("{}:{number}: {name}", self.path))
        };
        self.code().filter_map(hit).collect()
    }

    /// The lines on which one of these modules of a crate is named: `crate::web`, `defib::web`, `crate::{api, web}`.
    fn naming_modules(&self, krate: &str, modules: &[&str]) -> Vec<String> {
        let hit = |(number, line): (usize, &str)| {
            let (_, behind) = line.split_once(&format!("{krate}::"))?;
            let first = behind.split(|letter: char| !is_word(letter)).next().unwrap_or_default();
            let grouped = behind.starts_with('{');
            let named = |module: &&&str| first == **module || grouped && has_word(behind, module);
            modules.iter().find(named).map(|module| format!("{}:{number}: {krate}::{module}", self.path))
        };
        self.code().filter_map(hit).collect()
    }
}

fn is_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// The name stands alone, not as a part of a longer one.
fn has_word(line: &str, name: &str) -> bool {
    line.match_indices(name).any(|(at, _)| {
        let before = line[..at].chars().next_back().is_some_and(is_word);
        let after = line[at + name.len()..].chars().next().is_some_and(is_word);
        !before && !after
    })
}

/// The engine's manifest has no dependencies.
pub(crate) fn engine_depends_on_nothing(manifest: &str) -> Vec<String> {
    manifest.lines().filter(|line| line.starts_with('[') && line.contains("dependencies")).map(str::to_owned).collect()
}

/// The engine's modules from the ground up: each uses only those that stand before it.
const LAYERS: &[&str] = &[
    "time schedule observation latch flapping reason",
    // What is spoken of: findings, steps, decisions, records, events.
    "action limit proof threshold finding hold pause harm route record command event",
    // What was done, and what is settled.
    "ledger saved maintenance settings",
    // What is known.
    "quantile window etcd_access endings hearing lapses membership pods world look view",
    "diagnosis incident restoration status",
    "check playbook repair",
    "cluster",
    "fleet",
];

/// All of [`LAYERS`], one after the other.
pub(crate) fn layered() -> impl Iterator<Item = &'static str> {
    LAYERS.iter().flat_map(|layer| layer.split(' '))
}

/// The one circle: a check judges a playbook, which names the checks that it requires.
pub(crate) const CIRCLE: [&str; 2] = ["check", "playbook"];

/// One module of the engine uses another.
pub(crate) struct Use<'a> {
    pub(crate) from: &'a str,
    pub(crate) to: &'a str,
    /// The file.
    path: &'a str,
}

/// Every use of one module of the engine by another, tests aside.
pub(crate) fn engine_uses(sources: &[Source]) -> Vec<Use<'_>> {
    let mut uses = Vec::new();
    for source in sources.iter().filter(|source| !source.is_test()) {
        let Some(within) = source.path.strip_prefix("src/engine/") else { continue };
        let from = within.split(['/', '.']).next().unwrap_or_default();
        let code = source.text.split("\n#[cfg(test)]\n").next().unwrap_or_default();
        let code = code.lines().filter(|line| !line.trim_start().starts_with("//"));
        for behind in code.flat_map(|line| line.split("crate::").skip(1)) {
            let to = behind.split(|letter: char| !is_word(letter)).next().unwrap_or_default();
            if to != from {
                uses.push(Use { from, to, path: &source.path });
            }
        }
    }
    uses
}

/// No module of the engine uses one that stands above it. `crate::{a, b}` is refused: it names no module.
pub(crate) fn engine_stands_in_layers(sources: &[Source]) -> Vec<String> {
    let layer = |module: &str| layered().position(|one| one == module);
    let stands = |one: &Use<'_>| {
        let circle = CIRCLE.contains(&one.from) && CIRCLE.contains(&one.to);
        circle || matches!((layer(one.from), layer(one.to)), (Some(from), Some(to)) if to < from)
    };
    let broken = engine_uses(sources).into_iter().filter(|one| !stands(one));
    broken.map(|one| format!("{}: crate::{} does not stand below {}", one.path, one.to, one.from)).collect()
}

/// No clock, no input or output, no threads in the engine.
pub(crate) fn engine_is_pure(sources: &[Source]) -> Vec<String> {
    let engine = || sources.iter().filter(|source| source.of(&["src/engine"]));
    let names = engine().flat_map(|source| source.naming(&["Instant", "SystemTime", "tokio"]));
    let modules = ["fs", "net", "io", "thread", "process", "env"];
    names.chain(engine().flat_map(|source| source.naming_modules("std", &modules))).collect()
}

/// What observes knows nothing of what acts. The crates keep it from what stores or shows.
pub(crate) fn observers_only_observe(sources: &[Source]) -> Vec<String> {
    let modules = ["execute"];
    let observers = sources.iter().filter(|source| {
        source.of(&["src/clusters/observe", "src/clusters/client", "src/clusters/clients", "src/clusters/hypervisor"])
    });
    observers.flat_map(|source| source.naming_modules("crate", &modules)).collect()
}

/// A hypervisor's driver is used through the seam. Only what checks or makes its credentials knows it by name.
pub(crate) fn drivers_stay_behind_the_seam(sources: &[Source]) -> Vec<String> {
    let others = sources.iter().filter(|source| source.of(&["src"]));
    let others =
        others.filter(|source| !source.of(&["src/clusters/hypervisor", "src/faults", "src/cli/credentials/proxmox"]));
    others.flat_map(|source| source.naming_modules("hypervisor", &["proxmox"])).collect()
}

/// What shows reads the status and the records, never the machines or the simulator.
pub(crate) fn shows_read_no_machine(sources: &[Source]) -> Vec<String> {
    let shows = sources.iter().filter(|source| source.of(&["src/show"]));
    let model = shows.clone().filter(|source| !source.is_test()).flat_map(|source| source.naming(&["use defib_model"]));
    shows.flat_map(|source| source.naming_modules("defib_engine", &["fleet", "cluster"])).chain(model).collect()
}

/// Only the daemon and the command line put the parts together.
pub(crate) fn only_daemon_and_cli_compose(sources: &[Source]) -> Vec<String> {
    let others = sources.iter().filter(|source| source.of(&["src"]) && !source.is_test());
    let others = others.filter(|source| !source.of(&["src/daemon", "src/cli", "src/main"]));
    others.flat_map(|source| source.naming_modules("crate", &["daemon", "driver", "cli"])).collect()
}

/// The command line speaks with a daemon by the shapes of `api`, and knows nothing of who serves them.
pub(crate) fn the_command_line_knows_no_listener(sources: &[Source]) -> Vec<String> {
    let commands = sources.iter().filter(|source| source.of(&["src/cli"]));
    commands.flat_map(|source| source.naming_modules("crate", &["web"])).collect()
}

/// Only a proof and a replay leave a guard out: nothing that can act does.
pub(crate) fn every_guard_is_in_force(sources: &[Source]) -> Vec<String> {
    let ships = sources.iter().filter(|source| source.of(&["src"]) && !source.of(&["src/engine/check"]));
    let acts = ships.clone().filter(|source| !source.of(&["src/daemon/replay"]));
    ships
        .flat_map(|source| source.naming(&["all_but"]))
        .chain(acts.flat_map(|one| one.naming(&["of_recording"])))
        .collect()
}

/// No file outgrows a reader; tests aside.
pub(crate) fn files_are_short(sources: &[Source]) -> Vec<String> {
    const LINES_MAX: usize = 600;
    let long = sources.iter().filter(|source| !source.is_test()).map(|source| (source, source.code().count()));
    long.filter(|(_, lines)| *lines > LINES_MAX)
        .map(|(source, lines)| format!("{}: {lines} lines", source.path))
        .collect()
}

/// A module opens by saying why it exists.
pub(crate) fn modules_say_why(sources: &[Source]) -> Vec<String> {
    let mute = sources.iter().filter(|source| !source.text.starts_with("//! "));
    mute.map(|source| format!("{}: does not open with `//! `", source.path)).collect()
}

/// Nothing is made with the umask's mode: `private` makes files and folders.
pub(crate) fn modes_are_set(sources: &[Source]) -> Vec<String> {
    let others = sources.iter().filter(|source| source.of(&["src"]) && !source.is_test());
    let others = others.filter(|source| !source.of(&["src/base/private_files"]));
    let hit = |source: &Source| {
        let makes =
            |line: &str| ["create_dir", "fs::write(", "File::create"].into_iter().find(|name| line.contains(name));
        let hits = source.code().filter_map(|(number, line)| Some((number, makes(line)?)));
        hits.map(|(number, name)| format!("{}:{number}: {name}", source.path)).collect::<Vec<_>>()
    };
    others.flat_map(hit).collect()
}

/// Only the command line prints; tests and the build script aside.
pub(crate) fn only_the_command_line_prints(sources: &[Source]) -> Vec<String> {
    let others = sources.iter().filter(|source| !source.of(&["src/cli", "src/main", "src/clusters/build", "tests"]));
    others.flat_map(|source| source.naming(&["println!", "eprintln!", "print!", "eprint!", "dbg!"])).collect()
}

/// Nobody reads a sentence of our own: a reason is data, and its words may change. What other programs say is read
/// where they are asked, so those folders are left out.
pub(crate) fn no_sentence_is_read(sources: &[Source]) -> Vec<String> {
    let places = ["engine", "cli", "compose", "daemon", "journal", "model", "show"];
    let places = places.map(|place| format!("src/{place}"));
    let places: Vec<&str> = places.iter().map(String::as_str).collect();
    let ours = sources.iter().filter(|source| source.of(&places) && !source.is_test());
    let hits = |source: &Source| {
        let hits = source.code().filter(|(_, line)| reads_sentence(line));
        hits.map(|(number, line)| format!("{}:{number}: {}", source.path, line.trim())).collect::<Vec<_>>()
    };
    ours.flat_map(hits).collect()
}

/// Something is searched for, or compared with, words with a blank between them; or the words of a hold with a literal.
fn reads_sentence(line: &str) -> bool {
    const SEARCHES: [&str; 7] =
        ["contains(", "starts_with(", "ends_with(", "strip_prefix(", "strip_suffix(", "find(", "split_once("];
    const WORDS: [&str; 5] = [".check", ".text", ".why", ".lifts", ".reason"];
    let mut pieces = line.split('"');
    let mut before = pieces.next().unwrap_or_default();
    while let (Some(literal), Some(after)) = (pieces.next(), pieces.next()) {
        let compared = before.strip_suffix("== ").or_else(|| before.strip_suffix("!= ")).map(str::trim_end);
        let searched = SEARCHES.iter().any(|search| before.ends_with(search));
        let of_words = |left: &str| WORDS.iter().any(|word| left.ends_with(word));
        let within = |search: &&str| before.strip_suffix(*search).and_then(|left| left.strip_suffix('.'));
        let own_words = compared.is_some_and(of_words) || SEARCHES.iter().filter_map(within).any(of_words);
        if own_words || (searched || compared.is_some()) && literal.trim() != "" && literal.contains(' ') {
            return true;
        }
        before = after;
    }
    false
}
