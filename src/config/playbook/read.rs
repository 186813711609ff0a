//! One playbook's YAML → [`Playbook`].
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
//! while its finding is open. `otherwise` is the old name of `on-failure`, and still read: see [`outdated`].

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

use super::{Sheet, proven};

/// The end of an escalation: the journal, the log and the metrics report what is still open, and an operator decides.
pub(super) const NOTIFY: &str = "notify";
/// Success is judged from observations over several intervals. A shorter verification would always fail.
const WITHIN_MIN: Duration = Duration::from_secs(30);
/// How long a disruptive run is announced by default.
pub(super) const VETO: Duration = Duration::from_secs(60);
const VETO_MAX: Duration = Duration::from_secs(60 * 60);
pub(super) const STEPS_MAX: usize = 16;
pub(super) const CLEARED_MAX: usize = 8;
pub(super) const REQUIRE_MAX: usize = 32;

/// Reads and validates one playbook; `file` only names it in problems.
///
/// # Errors
/// Everything that is wrong, in the order of the file.
pub fn parse(file: &Path, text: &str) -> Result<Playbook, YamlErrors> {
    sheet(file, text, false).map(|sheet| sheet.playbook)
}

/// The same, with what the lint of a whole set needs. A `recorded` playbook was in force, so its figures are not
/// checked.
pub(super) fn sheet(file: &Path, text: &str, recorded: bool) -> Result<Sheet, YamlErrors> {
    let walk = YamlReader::new(file, text);
    let sheet = document(&walk, recorded).map(|(playbook, finding, on_failure)| Sheet {
        playbook: Playbook { proof: proven::of(&playbook, text), source: text.to_owned(), ..playbook },
        file: file.to_owned(),
        finding,
        on_failure,
    });
    walk.finish(sheet)
}

/// The keys of a playbook, in the order in which they are shown.
pub(super) const KEYS: [&str; 8] = ["name", "when", "require", "limits", "veto", "steps", "verify", "on-failure"];

/// A renamed key: its old name, which is still read, and its new name.
pub(super) const RENAMED: (&str, &str) = ("otherwise", "on-failure");

/// Replaces old names of keys by the new ones. If both names are present, the old one stays, and is refused as unknown.
fn renamed(mut root: YamlNode) -> YamlNode {
    let (old, new) = RENAMED;
    if let YamlValue::Map(entries) = &mut root.value
        && !entries.iter().any(|entry| entry.key == new)
    {
        entries.iter_mut().filter(|entry| entry.key == old).for_each(|entry| new.clone_into(&mut entry.key));
    }
    root
}

/// A change that the operator should make although the playbook is valid: a key still has its old name.
#[must_use]
pub fn outdated(playbook: &Playbook) -> Option<String> {
    let (old, new) = RENAMED;
    let root = yaml::parse(&YamlReader::new(Path::new(&playbook.name), &playbook.source))?;
    let YamlValue::Map(entries) = &root.value else { return None };
    let line = entries.iter().find(|entry| entry.key == old)?.position.line;
    let name = &playbook.name;
    Some(format!(
        "playbook {name}, line {line}: `{old}` is now called `{new}`; the old name still works, please change it"
    ))
}

/// The playbook, and the places of its finding and its next level.
fn document(walk: &YamlReader<'_>, recorded: bool) -> Option<(Playbook, SourcePosition, SourcePosition)> {
    let root = renamed(yaml::parse(walk)?);
    let map = walk.map(&root, "a playbook", &KEYS)?;
    let name = walk.required(&map, "name").and_then(|node| walk.name(node, "name"));
    let when_node = walk.required(&map, "when");
    let when = when_node.and_then(|node| when(walk, node));
    let require = map.get("require").map_or_else(Vec::new, |node| require(walk, node));
    let steps = walk.required(&map, "steps").and_then(|node| steps(walk, node));
    let tells = steps
        .as_ref()
        .is_some_and(|steps| !steps.is_empty() && steps.iter().all(|step| step.class() == ActionClass::Harmless));
    if tells {
        for (key, node) in ["limits", "veto", "verify", "on-failure"].map(|key| (key, map.get(key))) {
            if let Some(node) = node {
                let text =
                    format!("{key} is of no use: no step changes anything, so it runs once while its finding is open");
                walk.error(node.position, text);
            }
        }
        let (name, when, steps) = (name?, when?, steps?);
        let (limits, verify) = (PlaybookLimits::NONE, Verification::NONE);
        let (veto, on_failure, proof, text) = (Duration::ZERO, None, PlaybookProof::Harmless, String::new());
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
        let place = when_node.map_or(root.position, |node| node.position);
        return Some((playbook, place, root.position));
    }
    let limits = walk.required(&map, "limits").and_then(|node| limits(walk, node));
    let veto = map.get("veto").map(|node| veto(walk, node));
    let verify = walk.required(&map, "verify").and_then(|node| verify(walk, node));
    let on_failure_node = map.get("on-failure");
    let on_failure = on_failure_node.and_then(|node| walk.name(node, "on-failure")).filter(|name| name != NOTIFY);
    if let (Some((limits, cooldown)), Some((verify, _))) = (&limits, &verify)
        && !recorded
    {
        too_soon(limits, verify).into_iter().for_each(|why| walk.error(*cooldown, why));
    }
    if let (Some(steps), Some((verify, within))) = (&steps, &verify)
        && !recorded
    {
        too_short(steps, verify, &ThresholdOverrides::default()).into_iter().for_each(|why| walk.error(*within, why));
    }
    let steps = steps?;
    let disruptive = steps.iter().any(|step| step.class() >= ActionClass::Disruptive);
    let veto = match veto {
        Some(veto) => veto?,
        None if disruptive => VETO,
        None => Duration::ZERO,
    };
    let (name, when, limits, verify) = (name?, when?, limits?.0, verify?.0);
    let (proof, text) = (PlaybookProof::default(), String::new());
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
    let place = |node: Option<&YamlNode>| node.map_or(root.position, |node| node.position);
    Some((playbook, place(when_node), place(on_failure_node)))
}

/// Why a run could start while the last one is still being verified.
fn too_soon(limits: &PlaybookLimits, verify: &Verification) -> Option<String> {
    let (pause, judged) = (limits.cooldown, verify.max_duration());
    (pause < judged).then(|| {
        format!(
            "cooldown {} is shorter than {}, verify's within and steady-for: a run could follow one still judged",
            HumanDuration(pause),
            HumanDuration(judged)
        )
    })
}

/// Why the limit of one node could never be reached.
fn too_many(per_node: &RateLimit, per_cluster: &RateLimit) -> Option<String> {
    let (node, cluster) = (per_node.count, per_cluster.count);
    (node > cluster).then(|| format!("per-node allows {node} runs, per-cluster only {cluster}"))
}

/// What the lint says about a playbook's figures with these thresholds. A file with such figures would be refused.
#[must_use]
pub fn misfits(playbook: &Playbook, thresholds: &ThresholdOverrides) -> Vec<String> {
    if playbook.is_read_only() {
        return Vec::new();
    }
    let Playbook { limits, verify, steps, .. } = playbook;
    let many = too_many(&limits.per_node, &limits.per_cluster);
    [many, too_soon(limits, verify), too_short(steps, verify, thresholds)].into_iter().flatten().collect()
}

/// How long a verification must allow for the next answer of this kind. A playbook that a released version accepted
/// stays valid, so these times never grow.
fn seen_within(kind: ProbeKind) -> Duration {
    match kind {
        ProbeKind::TalosMachine => kind.interval() / 2,
        // A watch reports a change at once.
        ProbeKind::TalosIdentity => Duration::ZERO,
        _ => kind.interval(),
    }
}

/// Why a verification ends before defib can see that the action worked. Such a verification would always fail.
pub fn too_short(steps: &[Action], verify: &Verification, thresholds: &ThresholdOverrides) -> Option<String> {
    let slowest = steps.iter().max_by_key(|step| step.settle_time())?;
    let seen = |rule: &&'static DiagnosisRule| {
        let read_every = rule.probe_kinds.iter().map(|kind| seen_within(*kind)).max().unwrap_or_default();
        (rule.name, thresholds.timing(rule.name, rule.timing).close_after + read_every)
    };
    let (slow, seen) = verify.cleared.iter().map(seen).max_by_key(|(_, seen)| *seen)?;
    let least = slowest.settle_time() + seen;
    (verify.within < least).then(|| {
        format!(
            "within {} is shorter than {}: {slowest} takes {} to work, and {} {} to be seen gone",
            HumanDuration(verify.within),
            HumanDuration(least),
            HumanDuration(slowest.settle_time()),
            slow,
            HumanDuration(seen)
        )
    })
}

/// A duration; `0s` means no announcement.
fn veto(walk: &YamlReader<'_>, node: &YamlNode) -> Option<Duration> {
    let text = walk.text(node, "veto")?;
    if humantime::parse_duration(text).is_ok_and(|none| none.is_zero()) {
        return Some(Duration::ZERO);
    }
    let veto = walk.parse_duration(node.position, text, "veto")?;
    if veto > VETO_MAX {
        walk.error(node.position, format!("veto {} is longer than {}", HumanDuration(veto), HumanDuration(VETO_MAX)));
        return None;
    }
    Some(veto)
}

fn when(walk: &YamlReader<'_>, node: &YamlNode) -> Option<PlaybookTrigger> {
    let map = walk.map(node, "when", &["finding", "for"])?;
    let finding = walk.required(&map, "finding").and_then(|node| finding(walk, node, "finding"));
    let for_ = required_duration(walk, &map, "for");
    Some(PlaybookTrigger { finding: finding?, open_for: for_?.0 })
}

/// One finding, or a list of them; empty if none could be read.
fn cleared(walk: &YamlReader<'_>, node: &YamlNode) -> Vec<&'static DiagnosisRule> {
    let nodes = if let YamlValue::List(items) = &node.value { items.as_slice() } else { std::slice::from_ref(node) };
    if nodes.is_empty() || nodes.len() > CLEARED_MAX {
        walk.error(node.position, format!("cleared names 1 to {CLEARED_MAX} findings"));
        return Vec::new();
    }
    let read: Vec<_> = nodes.iter().filter_map(|node| Some((finding(walk, node, "cleared")?, node.position))).collect();
    walk.check_unique("finding", read.iter().map(|(rule, place)| (rule.name, *place)));
    read.into_iter().map(|(rule, _)| rule).collect()
}

fn finding(walk: &YamlReader<'_>, node: &YamlNode, key: &str) -> Option<&'static DiagnosisRule> {
    let names = diagnosis::ALL_RULES.iter().map(|rule| rule.name);
    walk.keyword(node.position, walk.text(node, key)?, "finding", diagnosis::find_rule, names)
}

fn require(walk: &YamlReader<'_>, node: &YamlNode) -> Vec<RequiredCheck> {
    let items = walk.list(node, "require").unwrap_or_default();
    if items.len() > REQUIRE_MAX {
        walk.error(node.position, format!("{} requirements are more than {REQUIRE_MAX}", items.len()));
        return Vec::new();
    }
    let read: Vec<_> = items.iter().filter_map(|item| Some((requirement(walk, item)?, item.position))).collect();
    walk.check_unique("requirement", read.iter().map(|(requirement, place)| (requirement.check.name, *place)));
    read.into_iter().map(|(requirement, _)| requirement).collect()
}

fn requirement(walk: &YamlReader<'_>, node: &YamlNode) -> Option<RequiredCheck> {
    let (name, place, figure) = named(walk, node, "a requirement", "name or name: duration")?;
    let names = check::REQUIREMENTS.iter().map(|check| check.name);
    let check = walk.keyword(place, name, "check", check::find_requirement, names)?;
    let duration = match (check.takes_duration, figure) {
        (false, None) => None,
        (true, Some(figure)) => Some(walk.duration(figure, name)?),
        (true, None) => {
            walk.error(place, format!("check {name} needs a duration, such as {name}: 5m"));
            return None;
        }
        (false, Some(figure)) => {
            walk.error(figure.position, format!("check {name} takes no duration"));
            return None;
        }
    };
    Some(RequiredCheck { check, duration })
}

/// `name`, or `name: value`: a map of one key.
fn named<'n>(
    walk: &YamlReader<'_>,
    node: &'n YamlNode,
    what: &str,
    form: &str,
) -> Option<(&'n str, SourcePosition, Option<&'n YamlNode>)> {
    match &node.value {
        YamlValue::Scalar(name) => Some((name, node.position, None)),
        YamlValue::Map(entries) => match entries.as_slice() {
            [entry] => {
                let value = Some(&entry.value).filter(|node| !matches!(node.value, YamlValue::Null));
                Some((&entry.key, entry.position, value))
            }
            _ => {
                walk.error(node.position, format!("{what} is one {form}; each stands alone in the list"));
                None
            }
        },
        YamlValue::Null | YamlValue::List(_) => {
            walk.error(node.position, format!("{what} is {form}"));
            None
        }
    }
}

/// The limits, and the place of the cooldown.
fn limits(walk: &YamlReader<'_>, node: &YamlNode) -> Option<(PlaybookLimits, SourcePosition)> {
    let map = walk.map(node, "limits", &["per-node", "per-cluster", "cooldown"])?;
    let limit = |key| walk.required(&map, key).and_then(|node| Some((walk.limit(node, key)?, node.position)));
    let (per_node, per_cluster) = (limit("per-node"), limit("per-cluster"));
    let cooldown = required_duration(walk, &map, "cooldown");
    let ((per_node, place), (per_cluster, _)) = (per_node?, per_cluster?);
    too_many(&per_node, &per_cluster).into_iter().for_each(|why| walk.error(place, why));
    let (cooldown, place) = cooldown?;
    Some((PlaybookLimits { per_node, per_cluster, cooldown }, place))
}

/// The figures of a playbook that [`set`] changes.
const SETTABLE: [&str; 5] = ["for", "per-node", "per-cluster", "cooldown", "veto"];

/// Changes one figure of a playbook: `per-node`, `per-cluster`, `cooldown`, `for` or `veto`, written as in its file.
///
/// # Errors
/// What is wrong with the key or the value.
pub fn set(playbook: &mut Playbook, key: &str, value: &str) -> Result<(), YamlErrors> {
    let file = format!("{}.{key}", playbook.name);
    let walk = YamlReader::new(Path::new(&file), value);
    let place = yaml::parse(&walk).and_then(|node| {
        match key {
            "per-node" => playbook.limits.per_node = walk.limit(&node, key)?,
            "per-cluster" => playbook.limits.per_cluster = walk.limit(&node, key)?,
            "cooldown" => playbook.limits.cooldown = walk.duration(&node, key)?,
            "for" => playbook.trigger.open_for = walk.duration(&node, key)?,
            "veto" => playbook.veto_window = veto(&walk, &node)?,
            _ => walk.error(node.position, format!("no figure {key}; there are {}", SETTABLE.join(", "))),
        }
        Some(())
    });
    walk.finish(place)
}

fn steps(walk: &YamlReader<'_>, node: &YamlNode) -> Option<Vec<Action>> {
    let items = walk.list(node, "steps")?;
    if items.is_empty() {
        walk.error(node.position, "steps is empty; a playbook has at least one".to_owned());
    }
    if items.len() > STEPS_MAX {
        walk.error(node.position, format!("{} steps are more than {STEPS_MAX}", items.len()));
        return None;
    }
    let steps: Vec<_> = items.iter().filter_map(|item| step(walk, item)).collect();
    let hurting = steps.iter().filter(|step| step.class() > ActionClass::Harmless).count();
    if hurting > 1 {
        // A run's limits and its verification are about one action. A second action needs its own playbook.
        walk.error(node.position, format!("{hurting} steps change something; a playbook has one of them at most"));
    }
    (steps.len() == items.len()).then_some(steps)
}

fn step(walk: &YamlReader<'_>, node: &YamlNode) -> Option<Action> {
    let (name, place, detail) = named(walk, node, "a step", "action or action: details")?;
    let names = action::ACTION_SPECS.iter().map(|form| form.name);
    let form = walk.keyword(place, name, "action", action::find_action_spec, names)?;
    match (&form.syntax, detail) {
        (ActionSyntax::NoArgs(action), None) => Some(action.clone()),
        (ActionSyntax::NoArgs(_), Some(detail)) => {
            walk.error(detail.position, format!("action {name} takes no details"));
            None
        }
        (ActionSyntax::WithDeadline(_), None) => {
            walk.error(place, format!("action {name} needs {{ deadline: … }}"));
            None
        }
        (ActionSyntax::WithDeadline(make), Some(detail)) => {
            let map = walk.map(detail, form.name, &["deadline"])?;
            Some(make(required_duration(walk, &map, "deadline")?.0))
        }
        (ActionSyntax::WithParameter(wanted), None) => {
            walk.error(place, format!("action {name} needs {{ {}: …, deadline: … }}", wanted.key));
            None
        }
        (ActionSyntax::WithParameter(wanted), Some(detail)) => {
            let map = walk.map(detail, form.name, &[wanted.key, "deadline"])?;
            let word = walk.required(&map, wanted.key).and_then(|node| {
                let find = |text: &str| wanted.allowed_values.iter().copied().find(|word| *word == text);
                walk.keyword(
                    node.position,
                    walk.text(node, wanted.key)?,
                    wanted.key,
                    find,
                    wanted.allowed_values.iter().copied(),
                )
            });
            let deadline = required_duration(walk, &map, "deadline");
            (wanted.build)(word?, deadline?.0)
        }
    }
}

/// The verification, and the place of its `within`.
fn verify(walk: &YamlReader<'_>, node: &YamlNode) -> Option<(Verification, SourcePosition)> {
    let map = walk.map(node, "verify", &["cleared", "within", "steady-for"])?;
    let cleared = walk.required(&map, "cleared").map(|node| cleared(walk, node));
    let within = required_duration(walk, &map, "within");
    let steady_for = required_duration(walk, &map, "steady-for");
    if let Some((within, place)) = within
        && within < WITHIN_MIN
    {
        walk.error(place, format!("within {} is shorter than {}", HumanDuration(within), HumanDuration(WITHIN_MIN)));
    }
    let (within, place) = within?;
    Some((Verification { cleared: cleared?, within, steady_for: steady_for?.0 }, place))
}

fn required_duration(walk: &YamlReader<'_>, map: &YamlMap<'_>, key: &str) -> Option<(Duration, SourcePosition)> {
    let node = walk.required(map, key)?;
    Some((walk.duration(node, key)?, node.position))
}
