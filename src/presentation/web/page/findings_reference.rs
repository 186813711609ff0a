//! Reference page: what each finding means and what an operator can do. Alerts link here. It needs no network but the
//! dashboard's, and always matches the running binary.

use defib_engine::diagnosis::{self, DiagnosisRule, TemplateVars};
use defib_engine::finding::StackLayer;
use defib_engine::platform::Platform;
use maud::{Markup, html};

use super::{ClusterSummary, PageTimestamps, components, layout};
use crate::api::{HealthLevel, group_by_key};

/// The page: each finding at `#NAME`.
pub(in super::super) fn render_reference_page(tabs: &[ClusterSummary], age: PageTimestamps) -> String {
    let mut rules: Vec<&DiagnosisRule> = diagnosis::ALL_RULES.to_vec();
    rules.sort_by_key(|rule| rule.layer());
    let layers: Vec<(StackLayer, Vec<&DiagnosisRule>)> = group_by_key(rules.iter().map(|rule| (rule.layer(), *rule)));
    let main = html! {
        h1.title { "Findings reference" }
        nav.contents aria-label="Findings by component" {
            @for (layer, rules) in &layers {
                @if let Some(first) = rules.first() {
                    a.button href={ "#" (first.name) } { (layer.name()) " " span.quiet { (rules.len()) } }
                }
            }
        }
        div.finding-list { @for rule in &rules { (finding_card(rule)) } }
    };
    layout::render_page("findings", tabs, None, age, None, &main)
}

/// Returns the possible causes in the rule's own component and in those that it depends on.
fn adjacent_causes(rule: &DiagnosisRule) -> impl Iterator<Item = &DiagnosisRule> {
    let needed = |part| {
        part == rule.component || rule.component.spec().dependencies.iter().any(|(_, parts)| parts.contains(&part))
    };
    let causes = diagnosis::causal_map::possible_causes(rule).filter(move |(cause, _)| needed(cause.component));
    causes.map(|(cause, _)| cause)
}

/// Returns the causes to link to. Omits those that another cause in the same component links to in turn.
fn nearest_causes(rule: &DiagnosisRule) -> Vec<&'static str> {
    let causes: Vec<&DiagnosisRule> = adjacent_causes(rule).collect();
    let links = |from: &DiagnosisRule, to: &DiagnosisRule| adjacent_causes(from).any(|cause| cause.name == to.name);
    let is_indirect = |cause: &DiagnosisRule| {
        causes.iter().any(|other| other.component == cause.component && links(other, cause) && !links(cause, other))
    };
    causes.iter().filter(|cause| !is_indirect(cause)).map(|cause| cause.name).collect()
}

fn finding_card(rule: &DiagnosisRule) -> Markup {
    let fill = |text: &str| TemplateVars::default().render(text);
    let causes = nearest_causes(rule);
    html! {
        section.card id=(rule.name) {
            h2 {
                @if let Some(level) = HealthLevel::from_rule_name(rule.name) { (components::level_symbol(level)) " " }
                (components::capitalize(&fill(rule.title))) " " code { (rule.name) }
            }
            p { (components::render_inline_code(&components::capitalize(rule.description))) "." }
            ol { @for step in rule.troubleshooting_steps { li { (components::render_inline_code(&fill(step))) } } }
            @if rule.next_steps_for_platform(Platform::Kubeadm) != rule.troubleshooting_steps {
                p { "Without Talos:" }
                ol {
                    @for step in rule.next_steps_for_platform(Platform::Kubeadm) {
                        @match rule.troubleshooting_steps.iter().position(|standard| standard == step) {
                            Some(index) => li { "Same as step " (index + 1) " above." },
                            None => li { (components::render_inline_code(&fill(step))) },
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
    fn every_finding_has_an_anchor_and_every_link_resolves() {
        let page = render_reference_page(
            &[],
            PageTimestamps {
                evaluated_at_ms: 0,
                loop_iteration_age: Duration::ZERO,
                monotonic_now: MonotonicTime(0),
                simulated: false,
            },
        );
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
