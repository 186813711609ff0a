//! Standard terms for the input lines of test scenarios (`SUBJECT: clause, clause`). [`normalize`] translates them to
//! the older phrases that the parsers match.
//!
//! A synonym must be a phrase that the parsers reject, so that no existing line changes its meaning. Free text (log
//! lines, reasons, YAML) is never translated.

/// A standard phrase and the older phrase that it stands for. A placeholder such as `{time}` matches one word, except
/// for those in [`REST_PLACEHOLDERS`].
type Synonym = (&'static str, &'static str);

/// These match the rest of a phrase. `{text}` is copied; `{response}` and `{input}` are translated in turn.
const REST_PLACEHOLDERS: [&str; 3] = ["{text}", "{response}", "{input}"];

/// Starts a quoted log line, which extends to the end of the input line.
const LOG_LINE_PREFIX: &str = "says ";

/// The synonyms by scope: a whole `line`, the `subject` before the colon, or a clause about one kind of subject
/// ([`scope_of`]). The first match wins.
const SYNONYMS: &[(&[&str], &[Synonym])] = &[
    (
        &["line"],
        &[
            ("everything is healthy", "everything is well"),
            ("defib's host reboots", "defib's machine reboots"),
            ("pause file removed", "pause file: gone"),
            ("operator recover as previewed", "ask recover as seen"),
            ("operator recover all as previewed", "ask recover all as seen"),
            ("operator {text}", "ask {text}"),
            ("on the next reservation: {input}", "at the next reservation: {input}"),
        ],
    ),
    (
        &["subject"],
        &[
            ("defib", "observer"),
            ("defib kubernetes", "our kubernetes"),
            ("defib etcd", "our etcd"),
            ("defib talos", "our talos"),
            ("defib snapshots", "our snapshots"),
            ("defib alerting", "our safety nets"),
            ("network checks", "canaries"),
            ("journal", "store"),
            ("{node} remote kernel log", "{node} sends"),
        ],
    ),
    (&["cluster", "reload"], &[("allowed {text}", "armed {text}")]),
    (
        &["cluster"],
        &[
            ("network checks {n}", "canaries {n}"),
            ("alerting", "safety nets"),
            ("listed but not allowed {name}", "in vain {name}"),
            ("cluster-api", "others at work"),
        ],
    ),
    (&["reload"], &[("node addresses changed", "other addresses"), ("cluster removed", "without the cluster")]),
    // `etcd: healthy` already means that Talos's health check of the service passes.
    (&["etcd"], &[("recovered", "well")]),
    (
        &["apiserver", "talos", "probe", "cluster-api", "vip", "canaries", "host", "machine", "store"],
        &[("healthy", "well")],
    ),
    (
        &["apiserver", "etcd", "talos", "probe", "cluster-api", "vip", "canaries", "host"],
        &[
            ("unresponsive", "silent"),
            ("connection refused", "refused"),
            ("connection reset", "reset"),
            ("malformed response", "garbage"),
            ("probe hangs", "stuck"),
            ("tls expired", "tls"),
            ("tls expired {time} before", "tls ended {time} before"),
            ("tls unknown CA {text}", "tls of {text}"),
            ("tls hostname mismatch", "tls wrong name"),
            ("tls hostname mismatch {text}", "tls wrong name {text}"),
            ("intermittently {response}", "by turns {response}"),
        ],
    ),
    (&["probe"], &[("connection dropped", "a held connection ends")]),
    (&["apiserver", "etcd", "talos"], &[("certificate expires in {time}", "certificate ends in {time}")]),
    (&["apiserver", "etcd"], &[("oom-killed", "killed")]),
    (
        &["apiserver"],
        &[
            ("container exited", "container dead"),
            ("container running", "container runs"),
            ("old container running", "old container runs"),
            ("old container exited", "old container ends"),
            ("latency {time}", "takes {time}"),
            ("backoff {time}", "back-off {time} just begun"),
            ("backoff {time} started {age} ago", "back-off {time} begun {age} ago"),
            ("no backoff", "no back-off"),
            ("exit code {n}", "says nothing, and exits with {n}"),
        ],
    ),
    (&["apiserver", "kubelet"], &[("logs {text}", "says {text}")]),
    (&["kubelet"], &[("pulling image", "pulls the image"), ("version 1.35", "is 1.35")]),
    (&["etcd", "kubelet", "containerd"], &[("health check fails", "unhealthy"), ("health check passes", "healthy")]),
    (&["kube-vip", "scheduler", "controller-manager"], &[("running", "runs"), ("exited", "dead")]),
    (&["scheduler", "controller-manager"], &[("absent", "is not here")]),
    (
        &["etcd"],
        &[
            ("is leader", "leads"),
            ("leader election", "another election"),
            ("cluster ID mismatch", "of another cluster"),
            ("extra voting member", "one more voter"),
            ("member list omits {node}", "lists no {node}"),
            ("re-added as {name}", "added again as {name}"),
            ("heartbeats on time", "heartbeats in time"),
            ("peer sends fail 1/s", "messages fail 1/s"),
            ("peer sends succeed", "messages arrive"),
            ("no traffic from {node}", "hears nothing from {node}"),
            ("traffic from {node}", "hears {node}"),
            ("metrics report no leader", "metrics say no leader"),
            ("peer certificate expires in {time}", "peer certificate ends in {time}"),
        ],
    ),
    (
        &["machine"],
        &[
            ("unreachable from defib", "hidden"),
            ("memory available {n} %", "memory {n} %"),
            ("disk available {n} %", "disk {n} %"),
            ("memory total {n} MiB", "has {n} MiB"),
            ("clock in sync", "clock right"),
            ("oom scope all pods", "kills list tasks"),
            ("oom scope one pod", "kills at the pod's limit"),
        ],
    ),
    (
        &["address"],
        &[
            ("points to {node}", "leads to {node}"),
            ("etcd member ID {n}", "talos of member {n}"),
            ("holds the vip", "has the vip"),
            ("does not hold the vip", "lacks the vip"),
            ("correct", "its own"),
        ],
    ),
    (&["cluster-api"], &[("remediating", "about to replace it")]),
    (&["logs"], &[("received", "come"), ("stopped", "end"), ("never received", "never came")]),
    (&["quorum"], &[("restored", "well")]),
    (&["node leases"], &[("renewed", "move"), ("{n} of 6 stale", "{n} of 6 stop")]),
    (&["worker"], &[("NotReady", "lost"), ("Ready", "back"), ("vm cpu pressure {n} %", "vm waits {n} %")]),
    (&["observer"], &[("disconnected", "cut off"), ("timer lag {time}", "late {time}")]),
    (&["store"], &[("rejects writes", "refuses"), ("unresponsive", "silent")]),
    (&["next step"], &[("is rejected {text}", "is refused {text}"), ("loses its connection", "is cut off")]),
    (
        &["credential"],
        &[
            ("certificate expires in {time}", "ends in {time}"),
            ("CA expires in {time}", "authority ends in {time}"),
            ("roles {text}", "has {text}"),
            ("endpoint is the vip", "names the vip"),
        ],
    ),
    (&["snapshots", "safety nets"], &[("failing {text}", "fail {text}")]),
    (&["snapshots"], &[("healthy", "succeed")]),
    (&["safety nets"], &[("healthy", "work")]),
    (
        &["host"],
        &[
            ("memory allocated {n} GiB", "memory promised {n} GiB"),
            ("cpus allocated {n}", "cpus promised {n}"),
            ("allocation unknown", "promises not told"),
            ("guest {n} {name} uses {cpus} pressure {percent} %", "guest {n} {name} uses {cpus} waits {percent} %"),
            ("idle", "quiet"),
            ("runs defib", "defib beside its guests"),
            ("no write token", "no acting token"),
            ("write token lacks {name} on {path}", "acting token lacks {name} on {path}"),
            ("write token power only", "acting token only switches"),
            ("write token valid", "takes orders"),
        ],
    ),
    (
        &["vm"],
        &[
            ("not listed", "gone"),
            ("busy {name}", "moved {name}"),
            ("stopped for an unknown reason", "stopped and nobody tells why"),
            ("qemu unresponsive", "qemu silent"),
            ("qemu responds", "qemu answers"),
            ("no task", "task ended"),
            ("neighbor cpuunits {n}", "cpuunits {n} beside"),
        ],
    ),
];

/// Returns the input line with every standard phrase replaced by the older one.
pub(crate) fn normalize(line: &str) -> String {
    if let Some(older) = translate("line", line) {
        return older;
    }
    let is_free_text = line.starts_with("playbook ") || line.starts_with("ask ");
    if is_free_text {
        return line.to_owned();
    }
    let Some((subject, clauses)) = line.split_once(": ") else { return line.to_owned() };
    let subject = translate_or_keep("subject", subject);
    let clauses = match scope_of(&subject) {
        scope @ ("cluster" | "reload") => {
            // A cluster's first clause is its list of nodes.
            let clause = |(index, clause): (usize, &str)| match (scope, index) {
                ("cluster", 0) => clause.to_owned(),
                _ => translate_or_keep(scope, clause),
            };
            clauses.split("; ").enumerate().map(clause).collect::<Vec<_>>().join("; ")
        }
        scope @ "next step" => translate_or_keep(scope, clauses),
        scope => translate_clauses(scope, clauses),
    };
    format!("{subject}: {clauses}")
}

/// Returns the scope in [`SYNONYMS`] of the clauses about a subject, which is given in its older form.
fn scope_of(subject: &str) -> &str {
    match subject.split_once(' ') {
        None | Some(("node", "leases") | ("next", "step")) => subject,
        Some(("defib", "reloads")) => "reload",
        Some((scope @ ("cluster" | "worker"), _)) => scope,
        Some(("our", scope @ ("snapshots" | "safety nets"))) => scope,
        Some(("our", _)) => "credential",
        Some((_, component)) if component.contains('.') => "probe",
        Some((_, component)) => component,
    }
}

/// Translates comma-separated clauses. A quoted log line may contain commas, so it must be the last clause.
fn translate_clauses(scope: &str, clauses: &str) -> String {
    let is_log_line = |older: &String| older.starts_with(LOG_LINE_PREFIX);
    if let Some(older) = translate(scope, clauses.trim_start()).filter(is_log_line) {
        return clauses.replacen(clauses.trim_start(), &older, 1);
    }
    let (first, rest) = clauses.split_once(',').map_or((clauses, None), |(first, rest)| (first, Some(rest)));
    if first.contains(LOG_LINE_PREFIX) {
        return clauses.to_owned();
    }
    let older = translate(scope, first.trim()).filter(|older| !is_log_line(older));
    let first = older.map_or_else(|| first.to_owned(), |older| first.replacen(first.trim(), &older, 1));
    match rest {
        Some(rest) => format!("{first},{}", translate_clauses(scope, rest)),
        None => first,
    }
}

fn translate_or_keep(scope: &str, phrase: &str) -> String {
    translate(scope, phrase).unwrap_or_else(|| phrase.to_owned())
}

/// Returns the older form of a whole phrase, or `None` if the phrase is not a synonym in this scope.
fn translate(scope: &str, phrase: &str) -> Option<String> {
    let mut synonyms = SYNONYMS.iter().filter(|(scopes, _)| scopes.contains(&scope)).flat_map(|(_, rows)| *rows);
    let (values, older) = synonyms.find_map(|(standard, older)| Some((capture(standard, phrase)?, older)))?;
    let fill = |word: &str| match values.iter().find(|(placeholder, _)| *placeholder == word) {
        Some(("{input}", line)) => normalize(line),
        Some(("{response}", response)) => translate_or_keep(scope, response),
        Some((_, value)) => (*value).to_owned(),
        None => word.to_owned(),
    };
    Some(older.split(' ').map(fill).collect::<Vec<_>>().join(" "))
}

/// Matches a whole phrase against a pattern, and returns each placeholder with its value.
fn capture<'a>(pattern: &'a str, phrase: &'a str) -> Option<Vec<(&'a str, &'a str)>> {
    let expected: Vec<&str> = pattern.split(' ').collect();
    let takes_rest = REST_PLACEHOLDERS.iter().any(|placeholder| pattern.ends_with(placeholder));
    let words: Vec<&str> = phrase.splitn(expected.len() + usize::from(!takes_rest), ' ').collect();
    let is_complete = words.len() == expected.len();
    let (values, literals): (Vec<_>, Vec<_>) =
        expected.into_iter().zip(words).partition(|(expected, _)| expected.starts_with('{'));
    (is_complete && literals.iter().all(|(expected, word)| expected == word)).then_some(values)
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::{SYNONYMS, normalize};
    use crate::ScenarioRunner;
    use crate::render::VerboseFindingsAndChecks;

    const CLUSTER: &str = "cluster prod: cp1 cp2 cp3";

    /// Passes a line to the parsers as it is, without translation.
    fn parse(cluster: &str, line: &str) -> Result<(), String> {
        let runner = |cluster| ScenarioRunner::new(cluster, VerboseFindingsAndChecks::default());
        if line.starts_with("cluster ") {
            runner(line).map(drop)
        } else {
            runner(cluster)?.execute_line(line).map(drop)
        }
    }

    /// Returns an input line that uses a phrase of the table, with sample values for its placeholders.
    fn sample_line(scope: &str, phrase: &str) -> String {
        let sample = |word| match word {
            "{time}" | "{age}" => "5m",
            "{node}" => "cp2",
            "{response}" => "refused",
            "{input}" => "defib restarts",
            "{text}" if scope == "line" => "preview node cp2",
            "{text}" if scope == "next step" => "\"a reason\"",
            "{text}" | "{name}" => "restart-kubelet",
            _ if str::starts_with(word, '{') => "4",
            _ => word,
        };
        let phrase = phrase.split(' ').map(sample).collect::<Vec<_>>().join(" ");
        match scope {
            "line" => phrase,
            "cluster" => format!("{CLUSTER}; {phrase}"),
            "reload" => format!("defib reloads: {phrase}"),
            "probe" => format!("cp1 etcd.status: {phrase}"),
            "host" => format!("pve1 host: {phrase}"),
            "worker" => format!("worker node1: {phrase}"),
            "credential" => format!("our talos: {phrase}"),
            "snapshots" | "safety nets" => format!("our {scope}: {phrase}"),
            "vip" | "canaries" | "quorum" | "node leases" | "observer" | "store" | "next step" => {
                format!("{scope}: {phrase}")
            }
            _ => format!("cp1 {scope}: {phrase}"),
        }
    }

    /// Returns a clause that the parsers accept for an older subject.
    fn sample_clause(subject: &str) -> &'static str {
        match subject {
            "observer" => "connected",
            "our snapshots" | "our safety nets" => "fail now",
            "canaries" | "store" => "well",
            _ => "readable",
        }
    }

    fn text_files(dir: &Path) -> Result<Vec<PathBuf>, String> {
        let mut files = Vec::new();
        for entry in std::fs::read_dir(dir).map_err(|error| format!("{}: {error}", dir.display()))?.flatten() {
            let path = entry.path();
            if path.is_dir() {
                files.extend(text_files(&path)?);
            } else if path.extension().is_some_and(|extension| extension == "txt") {
                files.push(path);
            }
        }
        Ok(files)
    }

    /// Only a line that the parsers reject as typed may change: such a line uses a synonym.
    #[test]
    fn older_lines_of_all_scenarios_and_cases_are_unchanged() -> Result<(), String> {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut unchanged = 0;
        for file in [text_files(dir)?, text_files(&dir.join("../cases"))?].concat() {
            let text = std::fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
            let lines: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("> ")).map(str::trim).collect();
            for line in &lines {
                let older = normalize(line);
                if older == *line {
                    unchanged += 1;
                } else {
                    let cluster = normalize(lines[0]);
                    assert_eq!(parse(&cluster, &older), Ok(()), "{}: {line}", file.display());
                    assert!(parse(&cluster, line).is_err(), "{}: `{line}` became `{older}`", file.display());
                }
            }
        }
        assert!(unchanged > 3_000, "only {unchanged} lines were found");
        Ok(())
    }

    #[test]
    fn every_synonym_is_new_and_translates_to_valid_input() {
        for (scopes, rows) in SYNONYMS {
            for (scope, (standard, older)) in scopes.iter().flat_map(|scope| rows.iter().map(move |row| (scope, row))) {
                let line = |phrase: &str| match *scope {
                    "subject" => sample_line("line", &format!("{phrase}: {}", sample_clause(older))),
                    _ => sample_line(scope, phrase),
                };
                let standard = line(standard);
                let older = line(older);
                assert_eq!(normalize(&standard), older);
                assert_eq!(normalize(&older), older);
                assert_eq!(parse(CLUSTER, &older), Ok(()), "{standard}");
                assert!(parse(CLUSTER, &standard).is_err(), "`{standard}` already has a meaning");
            }
        }
    }

    #[test]
    fn every_clause_of_a_line_is_translated() {
        for (standard, older) in [
            ("cp1 apiserver: reset, container exited,oom-killed", "cp1 apiserver: reset, container dead,killed"),
            ("cp1 apiserver: oom-killed, exit code 137", "cp1 apiserver: killed, says nothing, and exits with 137"),
            ("defib etcd: CA expires in 3d, unreadable", "our etcd: authority ends in 3d, unreadable"),
            ("cluster a: alerting; alerting; allowed b c", "cluster a: alerting; safety nets; armed b c"),
            ("vip: intermittently tls unknown CA a printer", "vip: by turns tls of a printer"),
            ("on the next reservation: journal: healthy", "at the next reservation: store: well"),
        ] {
            assert_eq!(normalize(standard), older);
        }
    }

    #[test]
    fn free_text_is_not_translated() {
        for line in [
            "cp1 apiserver: says etcd is slow, unresponsive",
            "cp1 apiserver: exit code 1, refused",
            "cp1 kernel: healthy, unresponsive",
            "cp1 sends: unresponsive",
            "cp1 etcd: event unresponsive",
            "next step: fails \"a, loses its connection\"",
            "pause file: healthy",
            "ask pause 1h v1.35: healthy",
            "playbook { a.b: healthy, unresponsive }",
        ] {
            assert_eq!(normalize(line), line);
        }
        for (standard, older) in [
            ("cp1 apiserver: logs a  {n}, healthy, logs b", "cp1 apiserver: says a  {n}, healthy, logs b"),
            ("cp1 remote kernel log: healthy", "cp1 sends: healthy"),
            ("operator pause 1h v1.35: healthy", "ask pause 1h v1.35: healthy"),
        ] {
            assert_eq!(normalize(standard), older);
        }
    }
}
