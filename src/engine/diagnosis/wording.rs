//! Wording that the titles and the evidence of several rules share.

use std::fmt::Display;

/// Formats `cp1`, `cp1 and cp2` or `cp1, cp2 and cp3`.
pub(super) fn and_list<T: Display>(items: &[T]) -> String {
    let mut items: Vec<String> = items.iter().map(ToString::to_string).collect();
    let last = items.pop().unwrap_or_default();
    if items.is_empty() { last } else { format!("{} and {last}", items.join(", ")) }
}

/// Adapts a title template to a list of nodes. `None` if the title is about their hosts, which may be one or several.
pub(super) fn title_for_several_nodes(title: &str) -> Option<String> {
    if title.contains("host of {node}") || title.contains("hosts {node}") {
        return None;
    }
    let is_node_the_subject = title.starts_with("{node} ") || title.starts_with("the {node} VM ");
    if !is_node_the_subject {
        return Some(title.to_owned());
    }
    let title = title.replace("an etcd member", "etcd members");
    let words = title.split(' ').map(|word| match word {
        "VM" => "VMs",
        "is" => "are",
        "was" => "were",
        "has" => "have",
        "accepts" => "accept",
        other => other,
    });
    Some(words.collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use crate::diagnosis::{etcd, host, machine};

    #[test]
    fn titles_name_all_nodes_with_the_matching_verb() {
        let nodes = ["cp1", "cp2", "cp3"];
        assert_eq!(machine::unreachable::RULE.render_title(&nodes[..1]), "cp1 is unreachable");
        assert_eq!(machine::unreachable::RULE.render_title(&nodes), "cp1, cp2 and cp3 are unreachable");
        assert_eq!(host::vm_stopped::RULE.render_title(&nodes[..2]), "the cp1 and cp2 VMs are stopped");
        assert_eq!(etcd::member_down::RULE.render_title(&nodes[..2]), "etcd on cp1 and cp2 is not running");
        assert_eq!(
            host::unreachable::RULE.render_title(&nodes[..2]),
            "the Proxmox host of cp1 is unreachable (also cp2)"
        );
    }
}
