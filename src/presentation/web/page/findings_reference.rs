//! Reference page: what each finding means and what an operator can do. Alerts link here. It works without internet
//! access, and always matches the running binary.
//!
//! A *stack layer* is a level of the control plane, such as the machine, etcd or the VIP.

use defib_advice::{TemplateVars, steps_of_rule};
use defib_engine::diagnosis::{self, ClusterEnvironment, DiagnosisRule, RuleTag};
use defib_engine::finding::StackLayer;
use maud::{Markup, html};

use super::{ClusterSummary, PageTimestamps, components, layout};
use crate::api::{HealthLevel, group_by_key};

/// Renders the page, with each finding at the anchor `#NAME`.
pub(in super::super) fn render_findings_reference(clusters: &[ClusterSummary], timestamps: PageTimestamps) -> String {
    let mut rules: Vec<&DiagnosisRule> = diagnosis::ALL_RULES.to_vec();
    rules.sort_by_key(|rule| rule.layer());
    let layers: Vec<(StackLayer, Vec<&DiagnosisRule>)> = group_by_key(rules.iter().map(|rule| (rule.layer(), *rule)));
    let main = html! {
        h1.title { "Findings reference" }
        nav.contents aria-label="Findings by component" {
            @for (layer, rules) in &layers {
                @if let Some(first) = rules.first() {
                    a.button href={ "#" (first.name) } { (layer.label()) " " span.quiet { (rules.len()) } }
                }
            }
        }
        div.finding-list { @for rule in &rules { (finding_card(rule, clusters)) } }
    };
    layout::render_page("findings", clusters, None, timestamps, None, &main)
}

/// Returns the rule's steps for each cluster on which the finding can open. Clusters with the same steps are grouped.
fn steps_by_cluster<'a>(rule: &DiagnosisRule, clusters: &'a [ClusterSummary]) -> Vec<(Vec<String>, Vec<&'a str>)> {
    let affected = clusters.iter().filter(|cluster| rule.can_open_in(cluster.environment));
    group_by_key(
        affected
            .map(|cluster| (steps_of_rule(rule, cluster.environment, &TemplateVars::default()), cluster.name.as_str())),
    )
}

fn requirement(rule: &DiagnosisRule) -> &'static str {
    if rule.has_tag(RuleTag::RequiresSqlDatastore) {
        "a SQL datastore"
    } else if rule.has_tag(RuleTag::RequiresTalos) {
        "a Talos credential"
    } else if rule.has_tag(RuleTag::RequiresSsh) {
        "SSH access"
    } else {
        "a Talos credential or SSH access"
    }
}

/// Renders the steps by position. A step that is not for every cluster names its clusters.
fn step_list(groups: &[(Vec<String>, Vec<&str>)], cluster_count: usize) -> Markup {
    let step_count = groups.iter().map(|(steps, _)| steps.len()).max().unwrap_or_default();
    let variants_at = |index: usize| {
        let of_groups = groups.iter().filter_map(|(steps, names)| Some((steps.get(index)?, names)));
        group_by_key(of_groups.flat_map(|(step, names)| names.iter().map(move |name| (step, *name))))
    };
    html! {
        @if step_count > 0 {
            ol { @for index in 0..step_count { li {
                @for (position, (step, names)) in variants_at(index).iter().enumerate() {
                    @if position > 0 { br; }
                    @if names.len() < cluster_count { "On " (names.join(", ")) ": " }
                    (components::render_inline_code(step))
                }
            } } }
        }
    }
}

fn finding_card(rule: &DiagnosisRule, clusters: &[ClusterSummary]) -> Markup {
    let groups = steps_by_cluster(rule, clusters);
    html! {
        div id=(rule.name) {
            h2 {
                @if let Some(level) = HealthLevel::implied_by_rule(rule.name) {
                    b class=(level) { (level.symbol()) } " "
                }
                (components::capitalize(&rule.render_title(&[]))) " " code { (rule.name) }
            }
            p { (components::render_inline_code(&components::capitalize(rule.description))) "." }
            (step_list(&groups, clusters.len()))
            @if groups.is_empty() && !rule.can_open_in(ClusterEnvironment::default()) {
                small { "Requires " (requirement(rule)) "." }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use defib_engine::platform::Platform;
    use defib_engine::time::MonotonicTime;

    use super::*;

    fn page_for(clusters: &[(&str, ClusterEnvironment)]) -> String {
        let summary = |&(name, environment): &(&str, ClusterEnvironment)| ClusterSummary {
            name: name.to_owned(),
            level: HealthLevel::Healthy,
            state_description: String::new(),
            cause: None,
            since_ms: None,
            pauses: Vec::new(),
            environment,
        };
        let timestamps = PageTimestamps {
            evaluated_at_ms: 0,
            time_since_main_loop_ran: Duration::ZERO,
            monotonic_now: MonotonicTime(0),
            simulated: false,
        };
        render_findings_reference(&clusters.iter().map(summary).collect::<Vec<_>>(), timestamps)
    }

    #[test]
    fn shows_the_steps_for_the_monitored_clusters() {
        let k3s = ClusterEnvironment { platform: Platform::K3s, ..ClusterEnvironment::default() };
        let page = page_for(&[("edge", k3s)]);
        assert!(page.contains("journalctl -u k3s") && !page.contains("On edge:"));
        assert!(!page.contains("talosctl -n") && !page.contains("kubeadm certs"));
        let page = page_for(&[("edge", k3s), ("home", ClusterEnvironment::TALOS_ON_PROXMOX)]);
        assert!(page.contains("On edge:") && page.contains("On home:") && page.contains("talosctl -n"));
    }

    #[test]
    fn every_finding_has_an_anchor_and_every_link_resolves() {
        let page = page_for(&[("a", ClusterEnvironment::TALOS_ON_PROXMOX), ("b", ClusterEnvironment::default())]);
        for rule in diagnosis::ALL_RULES {
            assert_eq!(page.matches(&format!("id=\"{}\"", rule.name)).count(), 1, "{}", rule.name);
        }
        let links = page.split("href=\"#").skip(1).filter_map(|rest| rest.split('"').next());
        let broken_links: Vec<&str> =
            links.filter(|name| *name != "main" && diagnosis::find_rule(name).is_none()).collect();
        assert!(broken_links.is_empty(), "{broken_links:?}");
        assert!(page.len() < 128 * 1024, "{} bytes", page.len());
        assert!(!page.contains("{node}") && !page.contains("{address}"));
    }
}
