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

use defib_engine::action::{self, Action, ActionClass, ActionSyntax};
use defib_engine::check;
use defib_engine::diagnosis::{self, DiagnosisRule};
use defib_engine::finding::threshold::ThresholdOverrides;
use defib_engine::observation::ProbeKind;
use defib_engine::playbook::{Playbook, PlaybookTrigger, RequiredCheck, Verification};
use defib_engine::safety::limit::{PlaybookLimits, RateLimit};
use defib_engine::safety::proof::PlaybookProof;
use defib_engine::time::HumanDuration;
use defib_formats::yaml;
use defib_formats::yaml::{SourcePosition, YamlErrors, YamlMap, YamlNode, YamlReader, YamlValue};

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
    let reader = YamlReader::new(file, text);
    let source =
        parse_document(&reader, recorded).map(|(playbook, when_position, on_failure_position)| PlaybookSource {
            playbook: Playbook { proof: proofs::proof_for(&playbook, text), source: text.to_owned(), ..playbook },
            file: file.to_owned(),
            when_position,
            on_failure_position,
        });
    reader.finish(source)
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
        for entry in entries.iter_mut().filter(|entry| entry.key == old) {
            new.clone_into(&mut entry.key);
        }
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
    Some(format!("playbook {name}, line {line}: `{old}` is deprecated but still works; rename it to `{new}`"))
}

/// Returns the playbook and the positions of its `when` and `on-failure` keys.
fn parse_document(reader: &YamlReader<'_>, recorded: bool) -> Option<(Playbook, SourcePosition, SourcePosition)> {
    let root = migrate_renamed_key(yaml::parse(reader)?);
    let map = reader.map(&root, "a playbook", &PLAYBOOK_KEYS)?;
    let name = reader.required(&map, "name").and_then(|node| reader.name(node, "name"));
    let when_node = reader.required(&map, "when");
    let trigger = when_node.and_then(|node| parse_when(reader, node));
    let when_position = when_node.map_or(root.position, |node| node.position);
    let requirements = map.get("require").map_or_else(Vec::new, |node| parse_requirements(reader, node));
    let steps = reader.required(&map, "steps").and_then(|node| parse_steps(reader, node));
    let read_only = steps
        .as_ref()
        .is_some_and(|steps| !steps.is_empty() && steps.iter().all(|step| step.class() == ActionClass::Harmless));
    if read_only {
        reject_repair_keys(reader, &map);
        let playbook = Playbook {
            name: name?,
            trigger: trigger?,
            requirements,
            limits: PlaybookLimits::NONE,
            veto_window: Duration::ZERO,
            steps: steps?,
            verify: Verification::NONE,
            on_failure: None,
            proof: PlaybookProof::Harmless,
            source: String::new(),
            repairs: None,
        };
        return Some((playbook, when_position, root.position));
    }
    let limits = reader.required(&map, "limits").and_then(|node| parse_limits(reader, node));
    let veto = map.get("veto").map(|node| parse_veto(reader, node));
    let verify = reader.required(&map, "verify").and_then(|node| parse_verify(reader, node));
    let on_failure_node = map.get("on-failure");
    let on_failure = on_failure_node.and_then(|node| reader.name(node, "on-failure")).filter(|name| name != NOTIFY);
    if !recorded && let Some((verify, within_position)) = &verify {
        if let Some((limits, cooldown_position)) = &limits
            && let Some(message) = cooldown_error(limits, verify)
        {
            reader.error(*cooldown_position, message);
        }
        if let Some(steps) = &steps
            && let Some(message) = verify_timeout_error(steps, verify, &ThresholdOverrides::default())
        {
            reader.error(*within_position, message);
        }
    }

    let steps = steps?;
    let disruptive = steps.iter().any(|step| step.class() >= ActionClass::Disruptive);
    let veto_window = match veto {
        Some(veto) => veto?,
        None if disruptive => DEFAULT_VETO,
        None => Duration::ZERO,
    };
    let playbook = Playbook {
        name: name?,
        trigger: trigger?,
        requirements,
        limits: limits?.0,
        veto_window,
        steps,
        verify: verify?.0,
        on_failure,
        proof: PlaybookProof::default(),
        source: String::new(),
        repairs: None,
    };
    Some((playbook, when_position, on_failure_node.map_or(root.position, |node| node.position)))
}

/// Reports the keys that have no effect in a read-only playbook.
fn reject_repair_keys(reader: &YamlReader<'_>, map: &YamlMap<'_>) {
    for key in ["limits", "veto", "verify", "on-failure"] {
        if let Some(node) = map.get(key) {
            let text =
                format!("`{key}` has no effect in a read-only playbook, which runs once while its finding is open");
            reader.error(node.position, text);
        }
    }
}

/// Returns an error if a run could start while the previous one is still being verified.
fn cooldown_error(limits: &PlaybookLimits, verify: &Verification) -> Option<String> {
    let cooldown = limits.cooldown;
    let verify_time = verify.max_duration();
    if cooldown >= verify_time {
        return None;
    }
    Some(format!(
        "`cooldown` ({}) must be at least {} (`verify.within` plus `verify.steady-for`), or a run could start while \
         the previous run is still being verified",
        HumanDuration(cooldown),
        HumanDuration(verify_time)
    ))
}

/// Returns an error if the per-node limit could never be reached.
fn limits_error(per_node: &RateLimit, per_cluster: &RateLimit) -> Option<String> {
    let node = per_node.count;
    let cluster = per_cluster.count;
    if node <= cluster {
        return None;
    }
    Some(format!("`per-node` ({node}) must not exceed `per-cluster` ({cluster})"))
}

/// Lints a playbook's limits and timing against these thresholds. A file with such errors would be rejected.
pub fn lint_playbook(playbook: &Playbook, thresholds: &ThresholdOverrides) -> Vec<String> {
    if playbook.is_read_only() {
        return Vec::new();
    }
    let Playbook { limits, verify, steps, .. } = playbook;
    let mut errors = Vec::new();
    errors.extend(limits_error(&limits.per_node, &limits.per_cluster));
    errors.extend(cooldown_error(limits, verify));
    errors.extend(verify_timeout_error(steps, verify, thresholds));
    errors
}

/// Returns how long a verification must allow for the next probe result of this kind. These times must never grow,
/// because a playbook that a released version accepted has to stay valid.
fn detection_delay(kind: ProbeKind) -> Duration {
    match kind {
        ProbeKind::MachineMetrics => kind.interval() / 2,
        // A watch reports a change at once.
        ProbeKind::MachineIdentity => Duration::ZERO,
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
    if verify.within >= minimum {
        return None;
    }
    Some(format!(
        "`within` ({}) must be at least {} because {slowest} needs {} to take effect and {} needs {} to resolve",
        HumanDuration(verify.within),
        HumanDuration(minimum),
        HumanDuration(slowest.settle_time()),
        slowest_finding,
        HumanDuration(clear_time)
    ))
}

/// Parses a duration; `0s` means no announcement.
fn parse_veto(reader: &YamlReader<'_>, node: &YamlNode) -> Option<Duration> {
    let text = reader.text(node, "veto")?;
    if humantime::parse_duration(text).is_ok_and(|duration| duration.is_zero()) {
        return Some(Duration::ZERO);
    }
    let veto = reader.parse_duration(node.position, text, "veto")?;
    if veto > MAX_VETO {
        reader.error(
            node.position,
            format!("`veto` ({}) must be at most {}", HumanDuration(veto), HumanDuration(MAX_VETO)),
        );
        return None;
    }
    Some(veto)
}

fn parse_when(reader: &YamlReader<'_>, node: &YamlNode) -> Option<PlaybookTrigger> {
    let map = reader.map(node, "when", &["finding", "for"])?;
    let finding = reader.required(&map, "finding").and_then(|node| parse_finding(reader, node, "finding"));
    let open_for = required_duration(reader, &map, "for");
    Some(PlaybookTrigger { finding: finding?, open_for: open_for?.0 })
}

/// Parses one finding or a list of findings. Empty if none could be parsed.
fn parse_cleared(reader: &YamlReader<'_>, node: &YamlNode) -> Vec<&'static DiagnosisRule> {
    let nodes = if let YamlValue::List(items) = &node.value { items.as_slice() } else { std::slice::from_ref(node) };
    if nodes.is_empty() || nodes.len() > MAX_CLEARED_FINDINGS {
        reader.error(node.position, format!("`cleared` must list 1 to {MAX_CLEARED_FINDINGS} findings"));
        return Vec::new();
    }
    let parsed: Vec<_> =
        nodes.iter().filter_map(|node| Some((parse_finding(reader, node, "cleared")?, node.position))).collect();
    reader.check_unique("finding", parsed.iter().map(|(rule, position)| (rule.name, *position)));
    parsed.into_iter().map(|(rule, _)| rule).collect()
}

fn parse_finding(reader: &YamlReader<'_>, node: &YamlNode, key: &str) -> Option<&'static DiagnosisRule> {
    let names = diagnosis::ALL_RULES.iter().map(|rule| rule.name);
    reader.keyword(node.position, reader.text(node, key)?, "finding", diagnosis::find_rule, names)
}

fn parse_requirements(reader: &YamlReader<'_>, node: &YamlNode) -> Vec<RequiredCheck> {
    let items = reader.list(node, "require").unwrap_or_default();
    if items.len() > MAX_REQUIREMENTS {
        reader.error(node.position, format!("too many requirements ({}, maximum {MAX_REQUIREMENTS})", items.len()));
        return Vec::new();
    }
    let parsed: Vec<_> =
        items.iter().filter_map(|item| Some((parse_requirement(reader, item)?, item.position))).collect();
    reader
        .check_unique("requirement", parsed.iter().map(|(requirement, position)| (requirement.check.name, *position)));
    parsed.into_iter().map(|(requirement, _)| requirement).collect()
}

fn parse_requirement(reader: &YamlReader<'_>, node: &YamlNode) -> Option<RequiredCheck> {
    let (name, position, argument) = parse_named_item(reader, node, "a requirement", "`NAME` or `NAME: DURATION`")?;
    let names = check::REQUIREMENTS.iter().map(|check| check.name);
    let check = reader.keyword(position, name, "check", check::find_requirement, names)?;
    let duration = match (check.takes_duration, argument) {
        (false, None) => None,
        (true, Some(argument)) => Some(reader.duration(argument, name)?),
        (true, None) => {
            reader.error(position, format!("check `{name}` requires a duration, such as `{name}: 5m`"));
            return None;
        }
        (false, Some(argument)) => {
            reader.error(argument.position, format!("check `{name}` does not take a duration"));
            return None;
        }
    };
    Some(RequiredCheck { check, duration })
}

/// Parses `name`, or the single-key map `name: value`.
fn parse_named_item<'n>(
    reader: &YamlReader<'_>,
    node: &'n YamlNode,
    label: &str,
    syntax: &str,
) -> Option<(&'n str, SourcePosition, Option<&'n YamlNode>)> {
    match &node.value {
        YamlValue::Scalar(name) => Some((name, node.position, None)),
        YamlValue::Map(entries) => match entries.as_slice() {
            [entry] => {
                let value = if matches!(entry.value.value, YamlValue::Null) { None } else { Some(&entry.value) };
                Some((&entry.key, entry.position, value))
            }
            _ => {
                reader.error(node.position, format!("expected {label} ({syntax}); use a separate list item for each"));
                None
            }
        },
        YamlValue::Null | YamlValue::List(_) => {
            reader.error(node.position, format!("expected {label} ({syntax})"));
            None
        }
    }
}

/// Returns the limits and the position of `cooldown`.
fn parse_limits(reader: &YamlReader<'_>, node: &YamlNode) -> Option<(PlaybookLimits, SourcePosition)> {
    let map = reader.map(node, "limits", &["per-node", "per-cluster", "cooldown"])?;
    let limit = |key| reader.required(&map, key).and_then(|node| Some((reader.limit(node, key)?, node.position)));
    let per_node = limit("per-node");
    let per_cluster = limit("per-cluster");
    let cooldown = required_duration(reader, &map, "cooldown");
    let (per_node, position) = per_node?;
    let (per_cluster, _) = per_cluster?;
    if let Some(message) = limits_error(&per_node, &per_cluster) {
        reader.error(position, message);
    }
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
    let reader = YamlReader::new(Path::new(&file), value);
    let result = yaml::parse(&reader).and_then(|node| {
        match key {
            "per-node" => playbook.limits.per_node = reader.limit(&node, key)?,
            "per-cluster" => playbook.limits.per_cluster = reader.limit(&node, key)?,
            "cooldown" => playbook.limits.cooldown = reader.duration(&node, key)?,
            "for" => playbook.trigger.open_for = reader.duration(&node, key)?,
            "veto" => playbook.veto_window = parse_veto(&reader, &node)?,
            _ => reader.error(
                node.position,
                format!("unknown setting `{key}`; expected one of {}", OVERRIDABLE_KEYS.join(", ")),
            ),
        }
        Some(())
    });
    reader.finish(result)
}

fn parse_steps(reader: &YamlReader<'_>, node: &YamlNode) -> Option<Vec<Action>> {
    let items = reader.list(node, "steps")?;
    if items.is_empty() {
        reader.error(node.position, "`steps` is empty; expected at least one step".to_owned());
    }
    if items.len() > MAX_STEPS {
        reader.error(node.position, format!("too many steps ({}, maximum {MAX_STEPS})", items.len()));
        return None;
    }
    let steps: Vec<_> = items.iter().filter_map(|item| parse_step(reader, item)).collect();
    let mutating = steps.iter().filter(|step| step.class() > ActionClass::Harmless).count();
    if mutating > 1 {
        // A run's limits and its verification are about one action. A second action needs its own playbook.
        reader
            .error(node.position, format!("{mutating} steps make changes; a playbook can have at most one such step"));
    }
    if steps.len() != items.len() {
        return None;
    }
    Some(steps)
}

fn parse_step(reader: &YamlReader<'_>, node: &YamlNode) -> Option<Action> {
    let (name, position, args) = parse_named_item(reader, node, "a step", "`ACTION` or `ACTION: ARGUMENTS`")?;
    let names = action::ACTION_SPECS.iter().map(|spec| spec.name);
    let spec = reader.keyword(position, name, "action", action::find_action_spec, names)?;
    match (&spec.syntax, args) {
        (ActionSyntax::NoArgs(action), None) => Some(action.clone()),
        (ActionSyntax::NoArgs(_), Some(args)) => {
            reader.error(args.position, format!("action `{name}` does not take arguments"));
            None
        }
        (ActionSyntax::WithDeadline(_), None) => {
            reader.error(position, format!("action `{name}` requires `{{ deadline: … }}`"));
            None
        }
        (ActionSyntax::WithDeadline(make), Some(args)) => {
            let map = reader.map(args, spec.name, &["deadline"])?;
            Some(make(required_duration(reader, &map, "deadline")?.0))
        }
        (ActionSyntax::WithParameter(param), None) => {
            reader.error(position, format!("action `{name}` requires `{{ {}: …, deadline: … }}`", param.key));
            None
        }
        (ActionSyntax::WithParameter(param), Some(args)) => {
            let map = reader.map(args, spec.name, &[param.key, "deadline"])?;
            let keyword = reader.required(&map, param.key).and_then(|node| {
                let find = |text: &str| param.allowed_values.iter().copied().find(|keyword| *keyword == text);
                reader.keyword(
                    node.position,
                    reader.text(node, param.key)?,
                    &format!("`{}` value", param.key),
                    find,
                    param.allowed_values.iter().copied(),
                )
            });
            let deadline = required_duration(reader, &map, "deadline");
            (param.build)(keyword?, deadline?.0)
        }
    }
}

/// Returns the verification and the position of `within`.
fn parse_verify(reader: &YamlReader<'_>, node: &YamlNode) -> Option<(Verification, SourcePosition)> {
    let map = reader.map(node, "verify", &["cleared", "within", "steady-for"])?;
    let cleared = reader.required(&map, "cleared").map(|node| parse_cleared(reader, node));
    let within = required_duration(reader, &map, "within");
    let steady_for = required_duration(reader, &map, "steady-for");
    if let Some((within, position)) = within
        && within < MIN_VERIFY_TIMEOUT
    {
        reader.error(
            position,
            format!("`within` ({}) must be at least {}", HumanDuration(within), HumanDuration(MIN_VERIFY_TIMEOUT)),
        );
    }
    let (within, position) = within?;
    Some((Verification { cleared: cleared?, within, steady_for: steady_for?.0 }, position))
}

fn required_duration(reader: &YamlReader<'_>, map: &YamlMap<'_>, key: &str) -> Option<(Duration, SourcePosition)> {
    let node = reader.required(map, key)?;
    Some((reader.duration(node, key)?, node.position))
}
