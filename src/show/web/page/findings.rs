//! What each finding means and what a person can do. Alerts link to this page. It needs no network but the dashboard's,
//! and always matches the running program.

use defib_engine::diagnosis::{self, DiagnosisRule, TemplateVars};
use defib_engine::finding::StackLayer;
use maud::{Markup, html};

use super::{Age, Tab, frame, words};
use crate::api::{Level, grouped};

/// The page: each finding at `#NAME`.
pub(in super::super) fn page(tabs: &[Tab], age: Age) -> String {
    let mut rules: Vec<&DiagnosisRule> = diagnosis::ALL_RULES.to_vec();
    rules.sort_by_key(|rule| rule.layer());
    let layers: Vec<(StackLayer, Vec<&DiagnosisRule>)> = grouped(rules.iter().map(|rule| (rule.layer(), *rule)));
    let main = html! {
        h1.title { "What each finding means, and what you can do" }
        nav.contents aria-label="Findings by layer" {
            @for (layer, rules) in &layers {
                @if let Some(first) = rules.first() {
                    a.button href={ "#" (first.name) } { (layer.name()) " " span.quiet { (rules.len()) } }
                }
            }
        }
        div.finding-list { @for rule in &rules { (finding(rule)) } }
    };
    frame::page("findings", tabs, None, age, None, &main)
}

fn finding(rule: &DiagnosisRule) -> Markup {
    let about = |text: &str| TemplateVars::default().render(text);
    // Each of these links to its own causes in turn.
    let needed =
        |part| part == rule.component || rule.component.spec().dependencies.iter().any(|(_, all)| all.contains(&part));
    let causes = diagnosis::map::possible_causes(rule).filter(|(cause, _)| needed(cause.component));
    let causes: Vec<_> = causes.map(|(cause, _)| cause.name).collect();
    html! {
        section.card id=(rule.name) {
            h2 {
                @if let Some(level) = Level::of_rule(rule.name) { (words::sign(level)) " " }
                (words::capital(&about(rule.title))) " " code { (rule.name) }
            }
            p { (words::typed(&words::capital(rule.description))) "." }
            ol { @for step in rule.next_steps { li { (words::typed(&about(step))) } } }
            @if rule.steps(false) != rule.next_steps {
                p { "Without Talos:" }
                ol {
                    @for step in rule.steps(false) {
                        @match rule.next_steps.iter().position(|same| same == step) {
                            Some(index) => li { "Step " (index + 1) " above." },
                            None => li { (words::typed(&about(step))) },
                        }
                    }
                }
            }
            @if !causes.is_empty() {
                small {
                    "Possible causes:"
                    @for cause in &causes { " " a href={ "#" (cause) } { (cause) } }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use defib_engine::time::MonotonicTime;

    use super::*;

    #[test]
    fn every_finding_has_its_place_and_every_link_leads_to_one() {
        let page = page(&[], Age { as_of_ms: 0, late: Duration::ZERO, tick: MonotonicTime(0), model: false });
        for rule in diagnosis::ALL_RULES {
            assert_eq!(page.matches(&format!("id=\"{}\"", rule.name)).count(), 1, "{}", rule.name);
        }
        let links = page.split("href=\"#").skip(1).filter_map(|rest| rest.split('"').next());
        let wrong: Vec<&str> = links.filter(|name| *name != "main" && diagnosis::find_rule(name).is_none()).collect();
        assert!(wrong.is_empty(), "{wrong:?}");
        assert!(page.len() < 128 * 1024, "{} bytes", page.len());
        assert!(!page.contains("{node}") && !page.contains("{address}"));
    }
}
