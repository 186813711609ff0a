//! Parses one playbook's YAML into a [`Playbook`].
//!
//! ```yaml
//! name: restart-kubelet
//! when: { finding: apiserver-down, for: 20s }
//! require: [ talos-reachable, pod-settled: 5m ]        # names; with a duration if the check takes one
//! limits: { per-node: 2 per 1h, per-cluster: 4 per 6h, cooldown: 5m }
//! veto: 60s                                            # announced first; default: 60 s if disruptive
//! steps:
//!   - collect-evidence
//!   - restart-service: { service: kubelet, deadline: 60s }
//! verify: { cleared: apiserver-down, within: 180s, steady-for: 20s }    # one finding, or a list of them
//! on-failure: notify                                   # or the playbook that follows when the verification fails
//! ```
//!
//! A playbook whose steps change nothing has no `limits`, `veto`, `verify` and `on-failure`: it runs once on a node
//! while its finding is open. `otherwise` is the old name of `on-failure`, and still read: see [`deprecation_warning`].

use std::path::Path;
use std::time::Duration;

use defib_base::yaml::{self, SourcePosition, YamlErrors, YamlMap, YamlNode, YamlReader, YamlValue};
use defib_engine::action::{self, Action, ActionClass, ActionSyntax};
use defib_engine::check;
use defib_engine::diagnosis::{self, DiagnosisRule};
use defib_engine::limit::{PlaybookLimits, RateLimit};
use defib_engine::observation::ProbeKind;
use defib_engine::playbook::{Playbook, PlaybookTrigger, RequiredCheck, Verification};
use defib_engine::proof::PlaybookProof;
use defib_engine::threshold::ThresholdOverrides;
use defib_engine::time::HumanDuration;

use super::{PlaybookSource, proofs};

/// The end of an escalation: the journal, the log and the metrics report what is still open, and an operator decides.
pub(super) const NOTIFY: &str = "notify";
/// Success is evaluated from observations over several intervals. A shorter verification would always fail.
const MIN_VERIFY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a disruptive run is announced by default.
pub(super) const DEFAULT_VETO: Duration = Duration::from_secs(60);
const MAX_VETO: Duration = Duration::from_secs(60 * 60);
pub(super) const MAX_STEPS: usize = 16;
pub(super) const MAX_CLEARED_FINDINGS: usize = 8;
pub(super) const MAX_REQUIREMENTS: usize = 32;

/// Parses and validates one playbook. `file` is only used in error messages.
///
/// # Errors
/// All errors, in file order.
pub fn parse_playbook(file: &Path, text: &str) -> Result<Playbook, YamlErrors> {
    parse_source(file, text, false).map(|source| source.playbook)
}

/// Like [`parse_playbook`], with the source positions that the cross-playbook lint needs. A `recorded` playbook was in
/// effect when recorded, so its timing values are not linted.
pub(super) fn parse_source(file: &Path, text: &str, recorded: bool) -> Result<PlaybookSource, YamlErrors> {
    let walk = YamlReader::new(file, text);
    let source = parse_document(&walk, recorded).map(|(playbook, when_position, on_failure_position)| PlaybookSource {
        playbook: Playbook { proof: proofs::proof_for(&playbook, text), source: text.to_owned(), ..playbook },
        file: file.to_owned(),
        when_position,
        on_failure_position,
    });
    walk.finish(source)
}

/// The keys of a playbook, in the order in which they are shown.
pub(super) const PLAYBOOK_KEYS: [&str; 8] =
    ["name", "when", "require", "limits", "veto", "steps", "verify", "on-failure"];

/// A renamed key: its old name, which is still read, and its new name.
pub(super) const RENAMED_KEY: (&str, &str) = ("otherwise", "on-failure");

/// Replaces a deprecated key name with the new one. If both are present, the old one stays and is rejected as unknown.
fn migrate_renamed_key(mut root: YamlNode) -> YamlNode {
    let (old, new) = RENAMED_KEY;
    if let YamlValue::Map(entries) = &mut root.value
        && !entries.iter().any(|entry| entry.key == new)
    {
        entries.iter_mut().filter(|entry| entry.key == old).for_each(|entry| new.clone_into(&mut entry.key));
    }
    root
}

/// Returns a warning if a valid playbook still uses a deprecated key name.
pub fn deprecation_warning(playbook: &Playbook) -> Option<String> {
    let (old, new) = RENAMED_KEY;
    let root = yaml::parse(&YamlReader::new(Path::new(&playbook.name), &playbook.source))?;
    let YamlValue::Map(entries) = &root.value else { return None };
    let line = entries.iter().find(|entry| entry.key == old)?.position.line;
    let name = &playbook.name;
    Some(format!(
        "playbook {name}, line {line}: `{old}` is now called `{new}`; the old name still works, please change it"
    ))
}

/// Returns the playbook and the positions of its `when` and `on-failure` keys.
fn parse_document(walk: &YamlReader<'_>, recorded: bool) -> Option<(Playbook, SourcePosition, SourcePosition)> {
    let root = migrate_renamed_key(yaml::parse(walk)?);
    let map = walk.map(&root, "a playbook", &PLAYBOOK_KEYS)?;
    let name = walk.required(&map, "name").and_then(|node| walk.name(node, "name"));
    let when_node = walk.required(&map, "when");
    let when = when_node.and_then(|node| parse_when(walk, node));
    let require = map.get("require").map_or_else(Vec::new, |node| parse_requirements(walk, node));
    let steps = walk.required(&map, "steps").and_then(|node| parse_steps(walk, node));
    let read_only = steps
        .as_ref()
        .is_some_and(|steps| !steps.is_empty() && steps.iter().all(|step| step.class() == ActionClass::Harmless));
    if read_only {
        for (key, node) in ["limits", "veto", "verify", "on-failure"].map(|key| (key, map.get(key))) {
            if let Some(node) = node {
                let text =
                    format!("{key} is of no use: no step changes anything, so it runs once while its finding is open");
                walk.error(node.position, text);
            }
        }
        let name = name?;
        let when = when?;
        let steps = steps?;
        let limits = PlaybookLimits::NONE;
        let verify = Verification::NONE;
        let veto = Duration::ZERO;
        let on_failure = None;
        let proof = PlaybookProof::Harmless;
        let text = String::new();
        let playbook = Playbook {
            name,
            trigger: when,
            requirements: require,
            limits,
            veto_window: veto,
            steps,
            verify,
            on_failure,
            proof,
            source: text,
            repairs: None,
        };
        let position = when_node.map_or(root.position, |node| node.position);
        return Some((playbook, position, root.position));
    }
    let limits = walk.required(&map, "limits").and_then(|node| parse_limits(walk, node));
    let veto = map.get("veto").map(|node| parse_veto(walk, node));
    let verify = walk.required(&map, "verify").and_then(|node| parse_verify(walk, node));
    let on_failure_node = map.get("on-failure");
    let on_failure = on_failure_node.and_then(|node| walk.name(node, "on-failure")).filter(|name| name != NOTIFY);
    if let (Some((limits, cooldown)), Some((verify, _))) = (&limits, &verify)
        && !recorded
    {
        cooldown_error(limits, verify).into_iter().for_each(|message| walk.error(*cooldown, message));
    }
    if let (Some(steps), Some((verify, within))) = (&steps, &verify)
        && !recorded
    {
        verify_timeout_error(steps, verify, &ThresholdOverrides::default())
            .into_iter()
            .for_each(|message| walk.error(*within, message));
    }
    let steps = steps?;
    let disruptive = steps.iter().any(|step| step.class() >= ActionClass::Disruptive);
    let veto = match veto {
        Some(veto) => veto?,
        None if disruptive => DEFAULT_VETO,
        None => Duration::ZERO,
    };
    let name = name?;
    let when = when?;
    let limits = limits?.0;
    let verify = verify?.0;
    let proof = PlaybookProof::default();
    let text = String::new();
    let playbook = Playbook {
        name,
        trigger: when,
        requirements: require,
        limits,
        veto_window: veto,
        steps,
        verify,
        on_failure,
        proof,
        source: text,
        repairs: None,
    };
    let position = |node: Option<&YamlNode>| node.map_or(root.position, |node| node.position);
    Some((playbook, position(when_node), position(on_failure_node)))
}

/// Returns an error if a run could start while the previous one is still being verified.
fn cooldown_error(limits: &PlaybookLimits, verify: &Verification) -> Option<String> {
    let cooldown = limits.cooldown;
    let verify_time = verify.max_duration();
    (cooldown < verify_time).then(|| {
        format!(
            "cooldown {} is shorter than {}, verify's within and steady-for: a run could follow one still judged",
            HumanDuration(cooldown),
            HumanDuration(verify_time)
        )
    })
}

/// Returns an error if the per-node limit could never be reached.
fn limits_error(per_node: &RateLimit, per_cluster: &RateLimit) -> Option<String> {
    let node = per_node.count;
    let cluster = per_cluster.count;
    (node > cluster).then(|| format!("per-node allows {node} runs, per-cluster only {cluster}"))
}

/// Lints a playbook's limits and timing against these thresholds. A file with such errors would be rejected.
pub fn lint_playbook(playbook: &Playbook, thresholds: &ThresholdOverrides) -> Vec<String> {
    if playbook.is_read_only() {
        return Vec::new();
    }
    let Playbook { limits, verify, steps, .. } = playbook;
    let limits_problem = limits_error(&limits.per_node, &limits.per_cluster);
    [limits_problem, cooldown_error(limits, verify), verify_timeout_error(steps, verify, thresholds)]
        .into_iter()
        .flatten()
        .collect()
}

/// Returns how long a verification must allow for the next probe result of this kind. These times must never grow,
/// because a playbook that a released version accepted has to stay valid.
fn detection_delay(kind: ProbeKind) -> Duration {
    match kind {
        ProbeKind::TalosMachine => kind.interval() / 2,
        // A watch reports a change at once.
        ProbeKind::TalosIdentity => Duration::ZERO,
        _ => kind.interval(),
    }
}

/// Returns an error if the verification ends before defib can observe that the action worked, and so would always fail.
pub fn verify_timeout_error(
    steps: &[Action],
    verify: &Verification,
    thresholds: &ThresholdOverrides,
) -> Option<String> {
    let slowest = steps.iter().max_by_key(|step| step.settle_time())?;
    let time_to_clear = |rule: &&'static DiagnosisRule| {
        let probe_delay = rule.probe_kinds.iter().map(|kind| detection_delay(*kind)).max().unwrap_or_default();
        (rule.name, thresholds.timing(rule.name, rule.timing).close_after + probe_delay)
    };
    let (slowest_finding, clear_time) =
        verify.cleared.iter().map(time_to_clear).max_by_key(|(_, clear_time)| *clear_time)?;
    let minimum = slowest.settle_time() + clear_time;
    (verify.within < minimum).then(|| {
        format!(
            "within {} is shorter than {}: {slowest} takes {} to work, and {} {} to be seen gone",
            HumanDuration(verify.within),
            HumanDuration(minimum),
            HumanDuration(slowest.settle_time()),
            slowest_finding,
            HumanDuration(clear_time)
        )
    })
}

/// Parses a duration; `0s` means no announcement.
fn parse_veto(walk: &YamlReader<'_>, node: &YamlNode) -> Option<Duration> {
    let text = walk.text(node, "veto")?;
    if humantime::parse_duration(text).is_ok_and(|duration| duration.is_zero()) {
        return Some(Duration::ZERO);
    }
    let veto = walk.parse_duration(node.position, text, "veto")?;
    if veto > MAX_VETO {
        walk.error(node.position, format!("veto {} is longer than {}", HumanDuration(veto), HumanDuration(MAX_VETO)));
        return None;
    }
    Some(veto)
}

fn parse_when(walk: &YamlReader<'_>, node: &YamlNode) -> Option<PlaybookTrigger> {
    let map = walk.map(node, "when", &["finding", "for"])?;
    let finding = walk.required(&map, "finding").and_then(|node| parse_finding(walk, node, "finding"));
    let for_ = required_duration(walk, &map, "for");
    Some(PlaybookTrigger { finding: finding?, open_for: for_?.0 })
}

/// Parses one finding or a list of findings. Empty if none could be parsed.
fn parse_cleared(walk: &YamlReader<'_>, node: &YamlNode) -> Vec<&'static DiagnosisRule> {
    let nodes = if let YamlValue::List(items) = &node.value { items.as_slice() } else { std::slice::from_ref(node) };
    if nodes.is_empty() || nodes.len() > MAX_CLEARED_FINDINGS {
        walk.error(node.position, format!("cleared names 1 to {MAX_CLEARED_FINDINGS} findings"));
        return Vec::new();
    }
    let parsed: Vec<_> =
        nodes.iter().filter_map(|node| Some((parse_finding(walk, node, "cleared")?, node.position))).collect();
    walk.check_unique("finding", parsed.iter().map(|(rule, position)| (rule.name, *position)));
    parsed.into_iter().map(|(rule, _)| rule).collect()
}

fn parse_finding(walk: &YamlReader<'_>, node: &YamlNode, key: &str) -> Option<&'static DiagnosisRule> {
    let names = diagnosis::ALL_RULES.iter().map(|rule| rule.name);
    walk.keyword(node.position, walk.text(node, key)?, "finding", diagnosis::find_rule, names)
}

fn parse_requirements(walk: &YamlReader<'_>, node: &YamlNode) -> Vec<RequiredCheck> {
    let items = walk.list(node, "require").unwrap_or_default();
    if items.len() > MAX_REQUIREMENTS {
        walk.error(node.position, format!("{} requirements are more than {MAX_REQUIREMENTS}", items.len()));
        return Vec::new();
    }
    let parsed: Vec<_> =
        items.iter().filter_map(|item| Some((parse_requirement(walk, item)?, item.position))).collect();
    walk.check_unique("requirement", parsed.iter().map(|(requirement, position)| (requirement.check.name, *position)));
    parsed.into_iter().map(|(requirement, _)| requirement).collect()
}

fn parse_requirement(walk: &YamlReader<'_>, node: &YamlNode) -> Option<RequiredCheck> {
    let (name, position, argument) = parse_named_item(walk, node, "a requirement", "name or name: duration")?;
    let names = check::REQUIREMENTS.iter().map(|check| check.name);
    let check = walk.keyword(position, name, "check", check::find_requirement, names)?;
    let duration = match (check.takes_duration, argument) {
        (false, None) => None,
        (true, Some(argument)) => Some(walk.duration(argument, name)?),
        (true, None) => {
            walk.error(position, format!("check {name} needs a duration, such as {name}: 5m"));
            return None;
        }
        (false, Some(argument)) => {
            walk.error(argument.position, format!("check {name} takes no duration"));
            return None;
        }
    };
    Some(RequiredCheck { check, duration })
}

/// Parses `name`, or the single-key map `name: value`.
fn parse_named_item<'n>(
    walk: &YamlReader<'_>,
    node: &'n YamlNode,
    label: &str,
    syntax: &str,
) -> Option<(&'n str, SourcePosition, Option<&'n YamlNode>)> {
    match &node.value {
        YamlValue::Scalar(name) => Some((name, node.position, None)),
        YamlValue::Map(entries) => match entries.as_slice() {
            [entry] => {
                let value = Some(&entry.value).filter(|node| !matches!(node.value, YamlValue::Null));
                Some((&entry.key, entry.position, value))
            }
            _ => {
                walk.error(node.position, format!("{label} is one {syntax}; each stands alone in the list"));
                None
            }
        },
        YamlValue::Null | YamlValue::List(_) => {
            walk.error(node.position, format!("{label} is {syntax}"));
            None
        }
    }
}

/// Returns the limits and the position of `cooldown`.
fn parse_limits(walk: &YamlReader<'_>, node: &YamlNode) -> Option<(PlaybookLimits, SourcePosition)> {
    let map = walk.map(node, "limits", &["per-node", "per-cluster", "cooldown"])?;
    let limit = |key| walk.required(&map, key).and_then(|node| Some((walk.limit(node, key)?, node.position)));
    let per_node = limit("per-node");
    let per_cluster = limit("per-cluster");
    let cooldown = required_duration(walk, &map, "cooldown");
    let (per_node, position) = per_node?;
    let (per_cluster, _) = per_cluster?;
    limits_error(&per_node, &per_cluster).into_iter().for_each(|message| walk.error(position, message));
    let (cooldown, position) = cooldown?;
    Some((PlaybookLimits { per_node, per_cluster, cooldown }, position))
}

/// The playbook settings that [`override_setting`] can override.
const OVERRIDABLE_KEYS: [&str; 5] = ["for", "per-node", "per-cluster", "cooldown", "veto"];

/// Overrides one setting of a playbook: `per-node`, `per-cluster`, `cooldown`, `for` or `veto`. `value` has the same
/// syntax as in the file.
///
/// # Errors
/// The key or the value is invalid.
pub fn override_setting(playbook: &mut Playbook, key: &str, value: &str) -> Result<(), YamlErrors> {
    let file = format!("{}.{key}", playbook.name);
    let walk = YamlReader::new(Path::new(&file), value);
    let result = yaml::parse(&walk).and_then(|node| {
        match key {
            "per-node" => playbook.limits.per_node = walk.limit(&node, key)?,
            "per-cluster" => playbook.limits.per_cluster = walk.limit(&node, key)?,
            "cooldown" => playbook.limits.cooldown = walk.duration(&node, key)?,
            "for" => playbook.trigger.open_for = walk.duration(&node, key)?,
            "veto" => playbook.veto_window = parse_veto(&walk, &node)?,
            _ => walk.error(node.position, format!("no figure {key}; there are {}", OVERRIDABLE_KEYS.join(", "))),
        }
        Some(())
    });
    walk.finish(result)
}

fn parse_steps(walk: &YamlReader<'_>, node: &YamlNode) -> Option<Vec<Action>> {
    let items = walk.list(node, "steps")?;
    if items.is_empty() {
        walk.error(node.position, "steps is empty; a playbook has at least one".to_owned());
    }
    if items.len() > MAX_STEPS {
        walk.error(node.position, format!("{} steps are more than {MAX_STEPS}", items.len()));
        return None;
    }
    let steps: Vec<_> = items.iter().filter_map(|item| parse_step(walk, item)).collect();
    let mutating = steps.iter().filter(|step| step.class() > ActionClass::Harmless).count();
    if mutating > 1 {
        // A run's limits and its verification are about one action. A second action needs its own playbook.
        walk.error(node.position, format!("{mutating} steps change something; a playbook has one of them at most"));
    }
    (steps.len() == items.len()).then_some(steps)
}

fn parse_step(walk: &YamlReader<'_>, node: &YamlNode) -> Option<Action> {
    let (name, position, args) = parse_named_item(walk, node, "a step", "action or action: details")?;
    let names = action::ACTION_SPECS.iter().map(|form| form.name);
    let spec = walk.keyword(position, name, "action", action::find_action_spec, names)?;
    match (&spec.syntax, args) {
        (ActionSyntax::NoArgs(action), None) => Some(action.clone()),
        (ActionSyntax::NoArgs(_), Some(args)) => {
            walk.error(args.position, format!("action {name} takes no details"));
            None
        }
        (ActionSyntax::WithDeadline(_), None) => {
            walk.error(position, format!("action {name} needs {{ deadline: … }}"));
            None
        }
        (ActionSyntax::WithDeadline(make), Some(args)) => {
            let map = walk.map(args, spec.name, &["deadline"])?;
            Some(make(required_duration(walk, &map, "deadline")?.0))
        }
        (ActionSyntax::WithParameter(param), None) => {
            walk.error(position, format!("action {name} needs {{ {}: …, deadline: … }}", param.key));
            None
        }
        (ActionSyntax::WithParameter(param), Some(args)) => {
            let map = walk.map(args, spec.name, &[param.key, "deadline"])?;
            let keyword = walk.required(&map, param.key).and_then(|node| {
                let find = |text: &str| param.allowed_values.iter().copied().find(|keyword| *keyword == text);
                walk.keyword(
                    node.position,
                    walk.text(node, param.key)?,
                    param.key,
                    find,
                    param.allowed_values.iter().copied(),
                )
            });
            let deadline = required_duration(walk, &map, "deadline");
            (param.build)(keyword?, deadline?.0)
        }
    }
}

/// Returns the verification and the position of `within`.
fn parse_verify(walk: &YamlReader<'_>, node: &YamlNode) -> Option<(Verification, SourcePosition)> {
    let map = walk.map(node, "verify", &["cleared", "within", "steady-for"])?;
    let cleared = walk.required(&map, "cleared").map(|node| parse_cleared(walk, node));
    let within = required_duration(walk, &map, "within");
    let steady_for = required_duration(walk, &map, "steady-for");
    if let Some((within, position)) = within
        && within < MIN_VERIFY_TIMEOUT
    {
        walk.error(
            position,
            format!("within {} is shorter than {}", HumanDuration(within), HumanDuration(MIN_VERIFY_TIMEOUT)),
        );
    }
    let (within, position) = within?;
    Some((Verification { cleared: cleared?, within, steady_for: steady_for?.0 }, position))
}

fn required_duration(walk: &YamlReader<'_>, map: &YamlMap<'_>, key: &str) -> Option<(Duration, SourcePosition)> {
    let node = walk.required(map, key)?;
    Some((walk.duration(node, key)?, node.position))
}
