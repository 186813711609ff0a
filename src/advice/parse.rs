//! Parses a file of the catalog. All errors are reported at once, each at its position.

use std::fmt::Debug;
use std::path::Path;

use crate::TemplateVars;
use defib_engine::action::Action;
use defib_engine::diagnosis::root_cause_context::Situation;
use defib_engine::diagnosis::{self, ALL_RULES};
use defib_engine::observation::ErrorClass;
use defib_formats::yaml::{YamlEntry, YamlErrors, YamlMap, YamlNode, YamlReader, YamlValue, parse_yaml};

use crate::StepKind;
use crate::catalog::{Catalog, Effect, KnownMessage, LogAdvice, Need, Placement, StepList, StepSpec, Variant, Wording};
use crate::conditions::{Conditions, KEYWORDS};

pub(crate) const ALL_SECTIONS: &[&str] = &["findings", "situations", "restore", "steps", "messages", "classes"];
pub(crate) const CUSTOM_SECTIONS: &[&str] = &["messages", "runbooks"];

const WORDING_KEYS: [&str; 8] = ["cost", "intro", "text", "command", "note", "needs", "stops", "erases"];
const STEP_KEYS: [&str; 6] = ["kind", "about", "if-cause-unknown", "actions", "playbook", "variants"];
const CUSTOM_MESSAGE_KEYS: [&str; 9] =
    ["phrases", "problem", "runbook", "intro", "text", "command", "needs", "stops", "erases"];

/// A longer text would not fit in a notification.
const MAX_TEXT_CHARS: usize = 500;
/// A shorter phrase of an operator would match unrelated lines.
const MIN_CUSTOM_PHRASE_CHARS: usize = 4;

const KINDS: [StepKind; 5] = [StepKind::Setup, StepKind::Inspect, StepKind::Fix, StepKind::Revert, StepKind::Restore];
const PLACEMENTS: [Placement; 4] = [Placement::First, Placement::Second, Placement::AfterLogs, Placement::Instead];
const NEEDS: [Need; 9] = [
    Need::TalosApi,
    Need::HolderTalosApi,
    Need::AnyTalosApi,
    Need::Apiserver,
    Need::AnyApiserver,
    Need::Etcd,
    Need::AnyEtcd,
    Need::Shell,
    Need::Peers,
];
const STOPS: [(&str, Effect); 3] =
    [("apiserver", Effect::StopsApiserver), ("etcd", Effect::StopsEtcd), ("node", Effect::StopsNode)];

/// Adds the entries of a file that may have these sections.
pub(crate) fn add_file(
    catalog: &mut Catalog,
    file: &Path,
    text: &str,
    sections: &[&'static str],
) -> Result<(), YamlErrors> {
    let reader = YamlReader::new(file, text);
    let parser = Parser { reader: &reader, is_custom: sections == CUSTOM_SECTIONS };
    let parsed = parse_yaml(&reader).and_then(|root| {
        let map = reader.read_map(&root, "an advice file", sections)?;
        parser.add_steps(catalog, &map);
        parser.add_messages(catalog, &map);
        Some(())
    });
    reader.into_result(parsed)
}

/// Returns the keyword of an enum's variant: `any-etcd` for `AnyEtcd`.
fn keyword_of(variant: &impl Debug) -> String {
    let mut keyword = String::new();
    for letter in format!("{variant:?}").chars() {
        if letter.is_ascii_uppercase() && !keyword.is_empty() {
            keyword.push('-');
        }
        keyword.push(letter.to_ascii_lowercase());
    }
    keyword
}

fn keywords_of<T: Copy + Debug>(variants: &[T]) -> Vec<(String, T)> {
    variants.iter().map(|variant| (keyword_of(variant), *variant)).collect()
}

struct Parser<'a> {
    reader: &'a YamlReader<'a>,
    is_custom: bool,
}

impl Parser<'_> {
    fn add_steps(&self, catalog: &mut Catalog, file: &YamlMap<'_>) {
        for entry in self.entries(file, "findings") {
            catalog.findings.extend(self.finding_name(entry).map(|name| (name, self.step_lists(&entry.value))));
        }
        for entry in self.entries(file, "situations") {
            catalog.situations.extend(self.situation(entry));
        }
        catalog.restore.extend(file.get("restore").into_iter().flat_map(|node| self.step_lists(node)));
        for entry in self.entries(file, "steps") {
            let map = self.reader.read_map(&entry.value, "a step", &[&STEP_KEYS[..], &WORDING_KEYS].concat());
            if let Some(step) = map.and_then(|map| self.step(&map))
                && catalog.steps.insert(entry.key.clone(), step).is_some()
            {
                self.reader.report_error(entry.position, format!("another file also has the step {}", entry.key));
            }
        }
    }

    fn add_messages(&self, catalog: &mut Catalog, file: &YamlMap<'_>) {
        let advice_keys = [&["problem"][..], &STEP_KEYS, &WORDING_KEYS].concat();
        let message_keys = [&["phrases", "class"][..], &advice_keys].concat();
        let keys = if self.is_custom { &CUSTOM_MESSAGE_KEYS } else { message_keys.as_slice() };
        for node in self.list(file, "messages") {
            catalog.messages.extend(self.reader.read_map(node, "a message", keys).and_then(|map| self.message(&map)));
        }
        for entry in self.entries(file, "classes") {
            let advice =
                self.reader.read_map(&entry.value, "a class", &advice_keys).and_then(|map| self.log_advice(&map));
            catalog.classes.extend(self.key_as(entry, "class", &keywords_of(ErrorClass::ALL)).zip(advice));
        }
        for entry in self.entries(file, "runbooks") {
            catalog.runbooks.extend(self.finding_name(entry).zip(self.text(&entry.value, "runbook")));
        }
    }

    fn message(&self, map: &YamlMap<'_>) -> Option<KnownMessage> {
        let mut phrases = Vec::new();
        for node in self.reader.read_list(self.reader.required_value(map, "phrases")?, "phrases")? {
            let phrase = self.text(node, "a phrase")?;
            if self.is_custom && phrase.chars().count() < MIN_CUSTOM_PHRASE_CHARS {
                let error = format!("a phrase must have at least {MIN_CUSTOM_PHRASE_CHARS} characters");
                self.reader.report_error(node.position, error);
            }
            phrases.push(phrase.to_lowercase());
        }
        let class = map.get("class").and_then(|node| self.keyword(node, "class", &keywords_of(ErrorClass::ALL)));
        let runbook = self.optional_text(map, "runbook");
        // An operator's entry needs a step, a link or both.
        let has_step = ["problem", "text", "command"].iter().any(|key| map.get(key).is_some());
        let advice = if has_step || self.is_custom && runbook.is_none() { Some(self.log_advice(map)?) } else { None };
        Some(KnownMessage { phrases, class: class.unwrap_or(ErrorClass::Other), advice, runbook })
    }

    fn log_advice(&self, map: &YamlMap<'_>) -> Option<LogAdvice> {
        let problem = self.reader.required_value(map, "problem").and_then(|node| self.text(node, "problem"));
        problem.zip(self.step(map)).map(|(problem, step)| LogAdvice { problem, step })
    }

    fn situation(&self, entry: &YamlEntry) -> Option<(Situation, Placement, Vec<StepList>)> {
        let map = self.reader.read_map(&entry.value, "a situation", &["placement", "steps"])?;
        Some((
            self.key_as(entry, "situation", &keywords_of(Situation::ALL))?,
            self.keyword(self.reader.required_value(&map, "placement")?, "placement", &keywords_of(&PLACEMENTS))?,
            self.step_lists(self.reader.required_value(&map, "steps")?),
        ))
    }

    /// Reads a list of IDs, or several such lists with their conditions.
    fn step_lists(&self, node: &YamlNode) -> Vec<StepList> {
        let items = self.reader.read_list(node, "steps").unwrap_or_default();
        let ids = |nodes: &[YamlNode]| nodes.iter().filter_map(|node| self.text(node, "a step ID")).collect();
        if items.iter().all(|item| matches!(item.value, YamlValue::Scalar(_))) {
            return vec![StepList { conditions: Conditions::default(), ids: ids(items) }];
        }
        let maps = items.iter().filter_map(|item| self.reader.read_map(item, "a case", &["when", "unless", "steps"]));
        maps.map(|map| StepList { conditions: self.conditions(&map), ids: ids(self.list(&map, "steps")) }).collect()
    }

    fn step(&self, map: &YamlMap<'_>) -> Option<StepSpec> {
        let flag =
            |key: &'static str, value: &str| map.get(key).and_then(|node| self.keyword(node, key, &[(value, ())]));
        let action = |node| {
            let actions = Vec::from_iter(Action::all_kinds().into_iter().map(|action| (action.to_string(), action)));
            self.keyword(node, "action", &actions)
        };
        Some(StepSpec {
            kind: map.get("kind").and_then(|node| self.keyword(node, "kind", &keywords_of(&KINDS))).unwrap_or_default(),
            is_about_etcd: flag("about", "etcd").is_some(),
            is_for_unknown_cause: flag("if-cause-unknown", "true").is_some(),
            actions: self.list(map, "actions").iter().filter_map(action).collect(),
            playbook: self.optional_text(map, "playbook"),
            variants: self.list(map, "variants").iter().filter_map(|node| self.variant(node)).collect(),
            wording: self.wording(map)?,
        })
    }

    fn variant(&self, node: &YamlNode) -> Option<(Conditions, Variant)> {
        let map = self.reader.read_map(
            node,
            "a variant",
            &[&["when", "unless", "omit", "use"][..], &WORDING_KEYS].concat(),
        )?;
        let variant = match (map.get("omit"), self.optional_text(&map, "use")) {
            (Some(node), _) => self.keyword(node, "omit", &[("true", Variant::Omit)])?,
            (None, Some(id)) => Variant::Use(id),
            (None, None) => Variant::Wording(Box::new(self.wording(&map)?)),
        };
        Some((self.conditions(&map), variant))
    }

    fn wording(&self, map: &YamlMap<'_>) -> Option<Wording> {
        WORDING_KEYS.iter().filter_map(|key| map.get(key)).for_each(|node| self.check_placeholders(node));
        let need = |node| self.keyword(node, "need", &keywords_of(&NEEDS));
        let stops = map.get("stops").and_then(|node| self.keyword(node, "component", &STOPS));
        let erases =
            map.get("erases").and_then(|node| self.keyword(node, "data", &[("etcd-data", Effect::ErasesEtcdData)]));
        Some(Wording {
            cost: self.optional_text(map, "cost"),
            intro: self.optional_text(map, "intro"),
            command: self.optional_text(map, "command"),
            note: self.optional_text(map, "note"),
            needs: self.list(map, "needs").iter().filter_map(need).collect(),
            effect: erases.or(stops),
            text: self.text(self.reader.required_value(map, "text")?, "text")?,
        })
    }

    fn check_placeholders(&self, node: &YamlNode) {
        let YamlValue::Scalar(template) = &node.value else { return };
        let vars = TemplateVars::default();
        let text = vars.render(&vars.expand_phrases(template)).replace("${", "");
        let names = text.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
        let is_name =
            |name: &&str| !name.is_empty() && name.chars().all(|letter| letter.is_ascii_lowercase() || letter == '-');
        for name in names.filter(is_name).filter(|name| *name != "command") {
            self.reader.report_error(
                node.position,
                format!("unknown placeholder {{{name}}}; did you mean {{node}} or {{address}}?"),
            );
        }
    }

    fn conditions(&self, map: &YamlMap<'_>) -> Conditions {
        let read =
            |key| self.list(map, key).iter().filter_map(|node| self.keyword(node, "condition", KEYWORDS)).collect();
        Conditions { when: read("when"), unless: read("unless") }
    }

    fn finding_name(&self, entry: &YamlEntry) -> Option<&'static str> {
        let names = ALL_RULES.iter().map(|rule| rule.name);
        Some(self.reader.look_up_keyword(entry.position, &entry.key, "finding", diagnosis::find_rule, names)?.name)
    }

    fn keyword<T: Clone>(&self, node: &YamlNode, label: &str, values: &[(impl AsRef<str>, T)]) -> Option<T> {
        let find = |text: &str| values.iter().find(|(name, _)| name.as_ref() == text).map(|(_, value)| value.clone());
        let names = values.iter().map(|(name, _)| name.as_ref());
        self.reader.look_up_keyword(node.position, self.reader.read_text(node, label)?, label, find, names)
    }

    fn key_as<T: Clone>(&self, entry: &YamlEntry, label: &str, values: &[(String, T)]) -> Option<T> {
        self.keyword(&YamlNode { position: entry.position, value: YamlValue::Scalar(entry.key.clone()) }, label, values)
    }

    /// Reads one line of text.
    fn text(&self, node: &YamlNode, label: &str) -> Option<String> {
        let text = self.reader.read_text(node, label)?.trim_end_matches('\n');
        if text.chars().any(char::is_control) || text.chars().count() > MAX_TEXT_CHARS {
            let error = format!("{label} must be one line of at most {MAX_TEXT_CHARS} characters");
            self.reader.report_error(node.position, error);
            return None;
        }
        Some(text.to_owned())
    }

    fn optional_text(&self, map: &YamlMap<'_>, key: &str) -> Option<String> {
        self.text(map.get(key)?, key)
    }

    fn list<'n>(&self, map: &YamlMap<'n>, key: &str) -> &'n [YamlNode] {
        map.get(key).and_then(|node| self.reader.read_list(node, key)).unwrap_or_default()
    }

    fn entries<'n>(&self, map: &YamlMap<'n>, key: &str) -> &'n [YamlEntry] {
        map.get(key).and_then(|node| self.reader.read_map_entries(node, key)).unwrap_or_default()
    }
}
