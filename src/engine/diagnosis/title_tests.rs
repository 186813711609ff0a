//! Tests the titles of findings that are open on several nodes.

use crate::diagnosis::{ALL_RULES, RuleTag, etcd, host, machine};

#[test]
fn titles_name_all_nodes_with_the_matching_verb() {
    let nodes = ["cp1", "cp2", "cp3"];
    assert_eq!(machine::unreachable::RULE.render_title(&nodes[..1]), "cp1 is unreachable");
    assert_eq!(machine::unreachable::RULE.render_title(&nodes), "cp1, cp2 and cp3 are unreachable");
    assert_eq!(host::vm_stopped::RULE.render_title(&nodes[..2]), "the VMs for cp1 and cp2 are stopped");
    assert_eq!(host::vm_stopped::RULE.render_title(&nodes[..1]), "cp1's VM is stopped");
    assert_eq!(machine::clock_skewed::RULE.render_title(&nodes), "the clocks on cp1, cp2 and cp3 are out of sync");
    assert_eq!(etcd::member_down::RULE.render_title(&nodes[..2]), "etcd on cp1 and cp2 is not running");
    assert_eq!(
        host::unreachable::RULE.render_title(&nodes[..2]),
        "cp1 and cp2 are affected by an unreachable Proxmox host"
    );
}

#[test]
fn titles_with_a_singular_subject_have_a_plural() {
    for rule in ALL_RULES {
        let starts_with_node = |title: &str| title.starts_with("{node} ");
        if starts_with_node(rule.title) {
            assert!(
                rule.tags.iter().any(|tag| matches!(tag, RuleTag::PluralTitle(title, _) if starts_with_node(title))),
                "{} needs a `PluralTitle`",
                rule.name
            );
        }
        let has_singular_subject = ["the ", "a ", "an ", "{node}'s "].iter().any(|start| rule.title.starts_with(start));
        if has_singular_subject && rule.title.contains("{node}") {
            let names_nodes =
                rule.tags.iter().any(|tag| matches!(tag, RuleTag::PluralTitle(title, _) if title.contains("{node}")));
            assert!(names_nodes, "{} needs a `PluralTitle`", rule.name);
        }
    }
}
