//! Mistakes between playbooks that are each valid: an escalation that leads nowhere or in a circle, and two playbooks
//! for one finding without an order.
//!
//! One finding has one escalation. The order of its playbooks must be written down; their names do not decide it.
//! If a person's own playbook and a shipped one have no order, the shipped one steps back. Otherwise every new shipped
//! playbook could stop a daemon. Playbooks that erase data are in no escalation, because only an operator may start
//! them.

use defib_base::yaml::{SourcePosition, YamlError, quote_value, unknown_value_message};
use defib_engine::playbook::Playbook;

use super::read::NOTIFY;
use super::{Sheet, is_shipped};

/// Everything that is wrong with the set, in its order. If the set is not `whole`, an unknown name is no mistake. Nor
/// is a rival of a playbook that `steps_back`.
pub(super) fn problems(sheets: &[Sheet], whole: bool, steps_back: impl Fn(&Sheet) -> bool) -> Vec<YamlError> {
    let all = || sheets.iter().map(|sheet| &sheet.playbook);
    let mut problems = Vec::new();
    let mut problem = |sheet: &Sheet, place: SourcePosition, text: String| {
        problems.push(YamlError::at(&sheet.file, &sheet.playbook.source, place, text));
    };
    let named = |name: &str| sheets.iter().find(|sheet| sheet.playbook.name == name);
    for sheet in sheets {
        let Some(on_failure) = &sheet.playbook.on_failure else { continue };
        let Some(next) = named(on_failure) else {
            let names: Vec<&str> = sheets.iter().map(|sheet| sheet.playbook.name.as_str()).chain([NOTIFY]).collect();
            let text = format!("on-failure {} {}", quote_value(on_failure), unknown_value_message(on_failure, &names));
            if whole {
                problem(sheet, sheet.on_failure, text);
            }
            continue;
        };
        if let Some(text) = impossible(&sheet.playbook, &next.playbook) {
            problem(sheet, sheet.on_failure, text);
        }
    }
    for (index, sheet) in sheets.iter().enumerate() {
        let levels = levels(all(), &sheet.playbook);
        if levels.first().is_some_and(|first| first == levels.last().unwrap_or(first)) && levels.len() > 1 {
            problem(sheet, sheet.on_failure, format!("an escalation in a circle: {}", levels.join(" → ")));
            continue;
        }
        let rival = sheets
            .iter()
            .take(index)
            .find(|other| !steps_back(sheet) && !steps_back(other) && rivals(all(), &sheet.playbook, &other.playbook));
        if let Some(rival) = rival {
            let (own, other) = (&sheet.playbook.name, &rival.playbook.name);
            let text = format!(
                "{own} and {other} both answer {}, and nothing says which comes first; make one the other's `on-failure`, or \
                 name this one {other} to replace it",
                sheet.playbook.trigger.finding.name
            );
            problem(sheet, sheet.finding, text);
        }
    }
    problems
}

/// The person's own playbook for which this shipped one steps back; none if it does not. defib never starts a playbook
/// by itself that steps back.
#[must_use]
pub fn preferred<'a>(all: &'a [Playbook], playbook: &'a Playbook) -> Option<&'a Playbook> {
    all.iter().find(|other| rivals(all.iter(), playbook, other) && !is_shipped(other) && is_shipped(playbook))
}

/// Whether both answer one finding, and neither follows the other.
fn rivals<'a>(all: impl Iterator<Item = &'a Playbook> + Clone, one: &'a Playbook, other: &'a Playbook) -> bool {
    let leads = |from, to: &Playbook| levels(all.clone(), from).contains(&to.name.as_str());
    let same = one.trigger.finding.name == other.trigger.finding.name;
    same && !one.is_manual_only() && !other.is_manual_only() && !leads(one, other) && !leads(other, one)
}

/// Why the next level could never be reached, or should not be.
fn impossible(playbook: &Playbook, next: &Playbook) -> Option<String> {
    if next.is_manual_only() {
        return Some(format!("an impossible escalation: {} erases, and only a person begins it", next.name));
    }
    let answers = next.trigger.finding.name;
    let left: Vec<&str> = playbook.verify.cleared.iter().map(|rule| rule.name).collect();
    if !left.contains(&answers) {
        let left = left.join(" or ");
        return Some(format!(
            "an impossible escalation: where {} fails, {left} is still open, and {} answers {answers}",
            playbook.name, next.name
        ));
    }
    (next.class() < playbook.class()).then(|| {
        format!(
            "an impossible escalation: {} is {}, {} only {}; the gentler comes first",
            playbook.name,
            playbook.class(),
            next.name,
            next.class()
        )
    })
}

/// The names from this playbook upwards. In a circle, the last name is a repetition.
fn levels<'a>(all: impl Iterator<Item = &'a Playbook> + Clone, from: &'a Playbook) -> Vec<&'a str> {
    let mut names = vec![from.name.as_str()];
    let mut at = from;
    while let Some(next) = at.on_failure.as_deref()
        && let Some(playbook) = all.clone().find(|playbook| playbook.name == next)
    {
        let again = names.contains(&next);
        names.push(next);
        if again {
            break;
        }
        at = playbook;
    }
    names
}
