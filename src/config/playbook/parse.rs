//! Parses one playbook's YAML into a [`Playbook`].
//!
//! ```yaml
//! name: restart-kubelet
//! when: { finding: apiserver-down, for: 20s }
//! require: [ talos-reachable, pod-settled: 5m ]        # names; with a duration if the check takes one
//! limits: { per-node: 2 per 1h, per-cluster: 4 per 6h, cooldown: 5m }
//! veto: 60s                                            # time to cancel before the run; default: 60s if disruptive
//! steps:
//!   - collect-evidence
//!   - restart-service: { service: kubelet, deadline: 60s }
//! verify: { cleared: apiserver-down, within: 180s, steady-for: 20s }    # one finding, or a list of them
//! on-failure: notify                                   # or the playbook that follows when the verification fails
//! ```
//!
//! A playbook whose steps change nothing has no `limits`, `veto`, `verify` and `on-failure`: it runs once on a node
//! while its finding is open.

use std::path::Path;
use std::time::Duration;

use defib_engine::action::{self, Action, ActionRiskLevel, ActionSyntax};
use defib_engine::diagnosis::{self, DiagnosisRule};
use defib_engine::finding::threshold::ThresholdOverrides;
use defib_engine::observation::ProbeKind;
use defib_engine::playbook::{Playbook, PlaybookTrigger, RequiredCheck, Verification};
use defib_engine::safety::playbook_test_evidence::PlaybookTestEvidence;
use defib_engine::safety::rate_limit::{PlaybookLimits, RateLimit};
use defib_engine::safety_check;
use defib_engine::time::HumanDuration;
use defib_formats::yaml;
use defib_formats::yaml::{SourcePosition, YamlErrors, YamlMap, YamlNode, YamlReader, YamlValue};

use super::{PlaybookOrigin, PlaybookWithSource, test_evidence};

/// The end of an escalation: the journal, the log and the metrics report what is still open, and an operator decides.
pub(super) const ON_FAILURE_NOTIFY: &str = "notify";
/// Success is evaluated from observations over several intervals. A shorter verification would always fail.
const MIN_VERIFY_TIMEOUT: Duration = Duration::from_secs(30);
/// The default time between announcing a disruptive run and starting it, in which an operator can cancel it.
pub(super) const DEFAULT_VETO_WINDOW: Duration = Duration::from_secs(60);
const MAX_VETO_WINDOW: Duration = Duration::from_secs(60 * 60);
pub(super) const MAX_STEPS: usize = 16;
pub(super) const MAX_FINDINGS_TO_VERIFY: usize = 8;
pub(super) const MAX_REQUIREMENTS: usize = 32;

/// Parses and validates one playbook. `file` is only used in error messages.
///
/// # Errors
/// All errors, in file order.
pub fn parse_playbook(file: &Path, text: &str) -> Result<Playbook, YamlErrors> {
    parse_playbook_with_source(file, text, PlaybookOrigin::BuiltinOrFile).map(|source| source.playbook)
}

/// Like [`parse_playbook`], with the source positions that the cross-playbook lint needs. The timing values of a
/// playbook from a recording are not linted.
pub(super) fn parse_playbook_with_source(
    file: &Path,
    text: &str,
    origin: PlaybookOrigin,
) -> Result<PlaybookWithSource, YamlErrors> {
    let reader = YamlReader::new(file, text);
    let source = parse_document(&reader, origin).map(|(playbook, trigger_key_position, on_failure_key_position)| {
        PlaybookWithSource {
            playbook: Playbook {
                test_evidence: test_evidence::find_playbook_test_evidence(&playbook, text),
                source_yaml: text.to_owned(),
                ..playbook
            },
            file: file.to_owned(),
            trigger_key_position,
            on_failure_key_position,
        }
    });
    reader.into_result(source)
}

/// The keys of a playbook, in the order in which they are shown.
pub(super) const PLAYBOOK_KEYS: [&str; 8] =
    ["name", "when", "require", "limits", "veto", "steps", "verify", "on-failure"];

/// The name of `on-failure` in the playbooks of the oldest recordings.
pub(super) const RECORDED_ON_FAILURE_KEY: &str = "otherwise";

fn migrate_recorded_key(mut root: YamlNode, origin: PlaybookOrigin) -> YamlNode {
    if let (YamlValue::Map(entries), PlaybookOrigin::Recording) = (&mut root.value, origin) {
        entries
            .iter_mut()
            .filter(|entry| entry.key == RECORDED_ON_FAILURE_KEY)
            .for_each(|entry| entry.key = "on-failure".into());
    }
    root
}

/// Returns the playbook and the positions of its `when` and `on-failure` keys.
fn parse_document(
    reader: &YamlReader<'_>,
    origin: PlaybookOrigin,
) -> Option<(Playbook, SourcePosition, SourcePosition)> {
    let root = migrate_recorded_key(yaml::parse_yaml(reader)?, origin);
    let map = reader.read_map(&root, "a playbook", &PLAYBOOK_KEYS)?;
    let name = reader.required_value(&map, "name").and_then(|node| reader.read_name(node, "name"));
    let when_node = reader.required_value(&map, "when");
    let trigger = when_node.and_then(|node| parse_trigger(reader, node));
    let trigger_key_position = when_node.map_or(root.position, |node| node.position);
    let required_checks = map.get("require").map_or_else(Vec::new, |node| parse_requirements(reader, node));
    let steps = reader.required_value(&map, "steps").and_then(|node| parse_steps(reader, node));
    report_missing_requirements(reader, &map, steps.as_deref().unwrap_or_default(), &required_checks);
    if steps.as_deref().is_some_and(are_read_only) {
        reject_repair_keys(reader, &map);
        let playbook = Playbook {
            name: name?,
            trigger: trigger?,
            required_checks,
            limits: PlaybookLimits::NONE,
            announcement_lead_time: Duration::ZERO,
            steps: steps?,
            verification: Verification::NONE,
            next_playbook_on_failure: None,
            test_evidence: PlaybookTestEvidence::NotNeededForReadOnly,
            source_yaml: String::new(),
            resumed_run_id: None,
        };
        return Some((playbook, trigger_key_position, root.position));
    }
    let limits = reader.required_value(&map, "limits").and_then(|node| parse_limits(reader, node));
    let veto = map.get("veto").map(|node| parse_veto_window(reader, node));
    let verification = reader.required_value(&map, "verify").and_then(|node| parse_verification(reader, node));
    let on_failure_node = map.get("on-failure");
    let next_playbook_on_failure =
        on_failure_node.and_then(|node| reader.read_name(node, "on-failure")).filter(|name| name != ON_FAILURE_NOTIFY);
    if origin == PlaybookOrigin::BuiltinOrFile
        && let Some((verification, within_position)) = &verification
    {
        if let Some((limits, cooldown_position)) = &limits
            && let Some(message) = cooldown_error(limits, verification)
        {
            reader.report_error(*cooldown_position, message);
        }
        if let Some(steps) = &steps
            && let Some(message) =
                verification_timeout_too_short_error(steps, verification, &ThresholdOverrides::default())
        {
            reader.report_error(*within_position, message);
        }
    }

    let steps = steps?;
    let announcement_lead_time = veto.unwrap_or_else(|| Some(default_veto_window(&steps)))?;
    let playbook = Playbook {
        name: name?,
        trigger: trigger?,
        required_checks,
        limits: limits.map(|(limits, _)| limits)?,
        announcement_lead_time,
        steps,
        verification: verification.map(|(verification, _)| verification)?,
        next_playbook_on_failure,
        test_evidence: PlaybookTestEvidence::default(),
        source_yaml: String::new(),
        resumed_run_id: None,
    };
    Some((playbook, trigger_key_position, on_failure_node.map_or(root.position, |node| node.position)))
}

/// Reports each check that a step's action needs and that the playbook does not require.
fn report_missing_requirements(
    reader: &YamlReader<'_>,
    map: &YamlMap<'_>,
    steps: &[Action],
    required_checks: &[RequiredCheck],
) {
    let Some(position) = map.get("steps").map(|node| node.position) else { return };
    for step in steps {
        for name in step.required_check_names() {
            if !required_checks.iter().any(|required| required.check.name == *name) {
                reader.report_error(position, format!("action `{step}` needs `{name}` under `require`"));
            }
        }
    }
}

fn are_read_only(steps: &[Action]) -> bool {
    !steps.is_empty() && steps.iter().all(|step| step.risk_level() == ActionRiskLevel::ReadOnly)
}

fn default_veto_window(steps: &[Action]) -> Duration {
    let is_disruptive = steps.iter().any(|step| step.risk_level() >= ActionRiskLevel::InterruptsMachine);
    if is_disruptive { DEFAULT_VETO_WINDOW } else { Duration::ZERO }
}

/// Reports the keys that have no effect in a read-only playbook.
fn reject_repair_keys(reader: &YamlReader<'_>, map: &YamlMap<'_>) {
    for key in ["limits", "veto", "verify", "on-failure"] {
        if let Some(node) = map.get(key) {
            let text =
                format!("`{key}` has no effect in a read-only playbook, which runs once while its finding is open");
            reader.report_error(node.position, text);
        }
    }
}

/// Returns an error if a run could start while the previous one is still being verified.
fn cooldown_error(limits: &PlaybookLimits, verification: &Verification) -> Option<String> {
    let cooldown = limits.cooldown;
    let verify_time = verification.max_duration();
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
    let node = per_node.max_runs;
    let cluster = per_cluster.max_runs;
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
    let Playbook { limits, verification, steps, .. } = playbook;
    let mut errors = Vec::new();
    errors.extend(limits_error(&limits.per_node, &limits.per_cluster));
    errors.extend(cooldown_error(limits, verification));
    errors.extend(verification_timeout_too_short_error(steps, verification, thresholds));
    errors
}

/// Returns how long a verification must allow for the next probe result of this kind. These times must never grow,
/// because a playbook that a released version accepted has to stay valid.
fn detection_delay(kind: ProbeKind) -> Duration {
    match kind {
        ProbeKind::MachineMetrics => kind.interval() / 2,
        // A watch reports a change at once.
        ProbeKind::MachineIdentity => Duration::ZERO,
        // A second source, for which no verification has to wait.
        ProbeKind::ControlPlaneObjects => Duration::ZERO,
        _ => kind.interval(),
    }
}

/// Returns an error if the verification ends before defib can observe that the action worked, and so would always fail.
pub fn verification_timeout_too_short_error(
    steps: &[Action],
    verification: &Verification,
    thresholds: &ThresholdOverrides,
) -> Option<String> {
    let slowest_step = steps.iter().max_by_key(|step| step.min_time_to_effect())?;
    let time_to_clear = |rule: &&'static DiagnosisRule| {
        let probe_delay = rule.probe_kinds.iter().map(|kind| detection_delay(*kind)).max().unwrap_or_default();
        (rule.name, thresholds.debounce_timing(rule.name, rule.debounce_timing).close_after + probe_delay)
    };
    let (slowest_finding, clear_time) =
        verification.rules_to_clear.iter().map(time_to_clear).max_by_key(|(_, clear_time)| *clear_time)?;
    let minimum = slowest_step.min_time_to_effect() + clear_time;
    if verification.clear_timeout >= minimum {
        return None;
    }
    Some(format!(
        "`within` ({}) must be at least {} because {slowest_step} needs {} to take effect and {} needs {} to resolve",
        HumanDuration(verification.clear_timeout),
        HumanDuration(minimum),
        HumanDuration(slowest_step.min_time_to_effect()),
        slowest_finding,
        HumanDuration(clear_time)
    ))
}

/// Parses a duration; `0s` means no announcement.
fn parse_veto_window(reader: &YamlReader<'_>, node: &YamlNode) -> Option<Duration> {
    let text = reader.read_text(node, "veto")?;
    if humantime::parse_duration(text).is_ok_and(|duration| duration.is_zero()) {
        return Some(Duration::ZERO);
    }
    let veto = reader.parse_duration(node.position, text, "veto")?;
    if veto > MAX_VETO_WINDOW {
        reader.report_error(
            node.position,
            format!("`veto` ({}) must be at most {}", HumanDuration(veto), HumanDuration(MAX_VETO_WINDOW)),
        );
        return None;
    }
    Some(veto)
}

fn parse_trigger(reader: &YamlReader<'_>, node: &YamlNode) -> Option<PlaybookTrigger> {
    let map = reader.read_map(node, "when", &["finding", "for"])?;
    let finding = reader.required_value(&map, "finding").and_then(|node| parse_finding(reader, node, "finding"));
    let open_for = required_duration(reader, &map, "for");
    Some(PlaybookTrigger { rule: finding?, min_finding_open_duration: open_for? })
}

/// Parses one finding or a list of findings. Empty if none could be parsed.
fn parse_rules_to_clear(reader: &YamlReader<'_>, node: &YamlNode) -> Vec<&'static DiagnosisRule> {
    let nodes = if let YamlValue::List(items) = &node.value { items.as_slice() } else { std::slice::from_ref(node) };
    if nodes.is_empty() || nodes.len() > MAX_FINDINGS_TO_VERIFY {
        reader.report_error(node.position, format!("`cleared` must list 1 to {MAX_FINDINGS_TO_VERIFY} findings"));
        return Vec::new();
    }
    let parsed: Vec<_> =
        nodes.iter().filter_map(|node| Some((parse_finding(reader, node, "cleared")?, node.position))).collect();
    reader.check_unique("finding", parsed.iter().map(|(rule, position)| (rule.name, *position)));
    parsed.into_iter().map(|(rule, _)| rule).collect()
}

fn parse_finding(reader: &YamlReader<'_>, node: &YamlNode, key: &str) -> Option<&'static DiagnosisRule> {
    let names = diagnosis::ALL_RULES.iter().map(|rule| rule.name);
    reader.look_up_keyword(node.position, reader.read_text(node, key)?, "finding", diagnosis::find_rule, names)
}

fn parse_requirements(reader: &YamlReader<'_>, node: &YamlNode) -> Vec<RequiredCheck> {
    let items = reader.read_list(node, "require").unwrap_or_default();
    if items.len() > MAX_REQUIREMENTS {
        reader.report_error(
            node.position,
            format!("too many requirements ({}, maximum {MAX_REQUIREMENTS})", items.len()),
        );
        return Vec::new();
    }
    let parsed: Vec<_> =
        items.iter().filter_map(|item| Some((parse_requirement(reader, item)?, item.position))).collect();
    reader
        .check_unique("requirement", parsed.iter().map(|(requirement, position)| (requirement.check.name, *position)));
    parsed.into_iter().map(|(requirement, _)| requirement).collect()
}

fn parse_requirement(reader: &YamlReader<'_>, node: &YamlNode) -> Option<RequiredCheck> {
    let NamedItem { name, position, value: argument } =
        parse_named_item(reader, node, "a requirement", "`NAME` or `NAME: DURATION`")?;
    let names = safety_check::OPT_IN_SAFETY_CHECKS.iter().map(|check| check.name);
    let check = reader.look_up_keyword(position, name, "check", safety_check::find_opt_in_safety_check, names)?;
    let duration = match (check.takes_duration_argument, argument) {
        (false, None) => None,
        (true, Some(argument)) => Some(reader.read_duration(argument, name)?),
        (true, None) => {
            reader.report_error(position, format!("check `{name}` requires a duration, such as `{name}: 5m`"));
            return None;
        }
        (false, Some(argument)) => {
            reader.report_error(argument.position, format!("check `{name}` does not take a duration"));
            return None;
        }
    };
    Some(RequiredCheck { check, duration })
}

struct NamedItem<'n> {
    name: &'n str,
    position: SourcePosition,
    value: Option<&'n YamlNode>,
}

/// Parses `name`, or the single-key map `name: value`.
fn parse_named_item<'n>(
    reader: &YamlReader<'_>,
    node: &'n YamlNode,
    label: &str,
    syntax: &str,
) -> Option<NamedItem<'n>> {
    match &node.value {
        YamlValue::Scalar(name) => Some(NamedItem { name, position: node.position, value: None }),
        YamlValue::Map(entries) => match entries.as_slice() {
            [entry] => {
                let value = if matches!(entry.value.value, YamlValue::Null) { None } else { Some(&entry.value) };
                Some(NamedItem { name: &entry.key, position: entry.position, value })
            }
            _ => {
                reader.report_error(
                    node.position,
                    format!("expected {label} ({syntax}); use a separate list item for each"),
                );
                None
            }
        },
        YamlValue::Null | YamlValue::List(_) => {
            reader.report_error(node.position, format!("expected {label} ({syntax})"));
            None
        }
    }
}

/// Returns the limits and the position of `cooldown`.
fn parse_limits(reader: &YamlReader<'_>, node: &YamlNode) -> Option<(PlaybookLimits, SourcePosition)> {
    let map = reader.read_map(node, "limits", &["per-node", "per-cluster", "cooldown"])?;
    let limit = |key| {
        reader.required_value(&map, key).and_then(|node| Some((reader.read_rate_limit(node, key)?, node.position)))
    };
    let per_node = limit("per-node");
    let per_cluster = limit("per-cluster");
    let cooldown = duration_and_position(reader, &map, "cooldown");
    let (per_node, position) = per_node?;
    let (per_cluster, _) = per_cluster?;
    if let Some(message) = limits_error(&per_node, &per_cluster) {
        reader.report_error(position, message);
    }
    let (cooldown, position) = cooldown?;
    Some((PlaybookLimits { per_node, per_cluster, cooldown }, position))
}

/// The playbook settings that [`override_playbook_setting`] can override.
const OVERRIDABLE_KEYS: [&str; 5] = ["for", "per-node", "per-cluster", "cooldown", "veto"];

/// Overrides one setting of a playbook: `per-node`, `per-cluster`, `cooldown`, `for` or `veto`. `value` has the same
/// syntax as in the file.
///
/// # Errors
/// The key or the value is invalid.
pub fn override_playbook_setting(playbook: &mut Playbook, key: &str, value: &str) -> Result<(), YamlErrors> {
    let file = format!("{}.{key}", playbook.name);
    let reader = YamlReader::new(Path::new(&file), value);
    let result = yaml::parse_yaml(&reader).and_then(|node| {
        match key {
            "per-node" => playbook.limits.per_node = reader.read_rate_limit(&node, key)?,
            "per-cluster" => playbook.limits.per_cluster = reader.read_rate_limit(&node, key)?,
            "cooldown" => playbook.limits.cooldown = reader.read_duration(&node, key)?,
            "for" => playbook.trigger.min_finding_open_duration = reader.read_duration(&node, key)?,
            "veto" => playbook.announcement_lead_time = parse_veto_window(&reader, &node)?,
            _ => reader.report_error(
                node.position,
                format!("unknown setting `{key}`; expected one of {}", OVERRIDABLE_KEYS.join(", ")),
            ),
        }
        Some(())
    });
    reader.into_result(result)
}

fn parse_steps(reader: &YamlReader<'_>, node: &YamlNode) -> Option<Vec<Action>> {
    let items = reader.read_list(node, "steps")?;
    if items.is_empty() {
        reader.report_error(node.position, "`steps` is empty; expected at least one step".to_owned());
    }
    if items.len() > MAX_STEPS {
        reader.report_error(node.position, format!("too many steps ({}, maximum {MAX_STEPS})", items.len()));
        return None;
    }
    let steps: Vec<_> = items.iter().filter_map(|item| parse_step(reader, item)).collect();
    let mutating_count = steps.iter().filter(|step| step.risk_level() > ActionRiskLevel::ReadOnly).count();
    if mutating_count > 1 {
        // A run's limits and its verification are about one action. A second action needs its own playbook.
        reader.report_error(
            node.position,
            format!("{mutating_count} steps make changes; a playbook can have at most one such step"),
        );
    }
    if steps.len() != items.len() {
        return None;
    }
    Some(steps)
}

fn parse_step(reader: &YamlReader<'_>, node: &YamlNode) -> Option<Action> {
    let NamedItem { name, position, value: args } =
        parse_named_item(reader, node, "a step", "`ACTION` or `ACTION: ARGUMENTS`")?;
    let names = action::ACTION_SPECS.iter().map(|spec| spec.name);
    let spec = reader.look_up_keyword(position, name, "action", action::find_action_spec, names)?;
    match (&spec.syntax, args) {
        (ActionSyntax::NoArgs(action), None) => Some(action.clone()),
        (ActionSyntax::NoArgs(_), Some(args)) => {
            reader.report_error(args.position, format!("action `{name}` does not take arguments"));
            None
        }
        (ActionSyntax::WithTimeout(_), None) => {
            reader.report_error(position, format!("action `{name}` requires `{{ deadline: … }}`"));
            None
        }
        (ActionSyntax::WithTimeout(build_action), Some(args)) => {
            let map = reader.read_map(args, spec.name, &["deadline"])?;
            Some(build_action(required_duration(reader, &map, "deadline")?))
        }
        (ActionSyntax::WithParameter(param), None) => {
            reader.report_error(position, format!("action `{name}` requires `{{ {}: …, deadline: … }}`", param.key));
            None
        }
        (ActionSyntax::WithParameter(param), Some(args)) => {
            let map = reader.read_map(args, spec.name, &[param.key, "deadline"])?;
            let keyword = reader.required_value(&map, param.key).and_then(|node| {
                let find = |text: &str| param.allowed_values.iter().copied().find(|keyword| *keyword == text);
                reader.look_up_keyword(
                    node.position,
                    reader.read_text(node, param.key)?,
                    &format!("`{}` value", param.key),
                    find,
                    param.allowed_values.iter().copied(),
                )
            });
            let deadline = required_duration(reader, &map, "deadline");
            (param.build_action)(keyword?, deadline?)
        }
    }
}

/// Returns the verification and the position of `within`.
fn parse_verification(reader: &YamlReader<'_>, node: &YamlNode) -> Option<(Verification, SourcePosition)> {
    let map = reader.read_map(node, "verify", &["cleared", "within", "steady-for"])?;
    let cleared = reader.required_value(&map, "cleared").map(|node| parse_rules_to_clear(reader, node));
    let within = duration_and_position(reader, &map, "within");
    let steady_for = required_duration(reader, &map, "steady-for");
    if let Some((within, position)) = within
        && within < MIN_VERIFY_TIMEOUT
    {
        reader.report_error(
            position,
            format!("`within` ({}) must be at least {}", HumanDuration(within), HumanDuration(MIN_VERIFY_TIMEOUT)),
        );
    }
    let (within, position) = within?;
    Some((Verification { rules_to_clear: cleared?, clear_timeout: within, stay_clear_duration: steady_for? }, position))
}

fn required_duration(reader: &YamlReader<'_>, map: &YamlMap<'_>, key: &str) -> Option<Duration> {
    duration_and_position(reader, map, key).map(|(duration, _)| duration)
}

fn duration_and_position(reader: &YamlReader<'_>, map: &YamlMap<'_>, key: &str) -> Option<(Duration, SourcePosition)> {
    let node = reader.required_value(map, key)?;
    Some((reader.read_duration(node, key)?, node.position))
}
