//! Describes playbooks by their action, because a name such as `revive-vip` does not say what defib will do.

use std::collections::BTreeMap;
use std::sync::Arc;

use defib_engine::action::{Action, ActionOnNode, ActionWording};
use defib_engine::playbook::Playbook;
use defib_engine::reason::join_with_and;

use super::group_by_key;

/// The action of each loaded playbook, or `None` for one that changes nothing. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlaybookCatalog(Arc<BTreeMap<String, Option<Action>>>);

impl PlaybookCatalog {
    /// Builds the catalog of the loaded playbooks.
    pub fn new(playbooks: &[Playbook]) -> PlaybookCatalog {
        let actions = playbooks.iter().map(|playbook| (playbook.name.clone(), playbook.mutating_step().cloned()));
        PlaybookCatalog(Arc::new(actions.collect()))
    }

    /// Whether the playbook is loaded and changes nothing.
    pub(crate) fn is_read_only(&self, playbook: &str) -> bool {
        matches!(self.0.get(playbook), Some(None))
    }

    /// Returns the action as an infinitive: `restart kube-vip on cp1 and cp2`. Names a playbook that has no action, or
    /// is no longer loaded.
    pub(crate) fn describe_action(&self, playbook: &str, nodes: &[&str]) -> String {
        self.known_action(playbook, nodes).unwrap_or_else(|| format!("run {playbook} on {}", join_with_and(nodes)))
    }

    /// Like [`Self::describe_action`], but always names the playbook, for readers who decide whether to allow it.
    pub(crate) fn describe_action_with_name(&self, playbook: &str, nodes: &[&str]) -> String {
        match self.known_action(playbook, nodes) {
            Some(action) => format!("{action} (playbook `{playbook}`)"),
            None => self.describe_action(playbook, nodes),
        }
    }

    fn known_action(&self, playbook: &str, nodes: &[&str]) -> Option<String> {
        let action = self.0.get(playbook)?.as_ref()?;
        let ActionWording { verb, object, .. } = action.wording(nodes);
        Some(format!("{verb} {object}"))
    }
}

/// Describes actions in the past tense: `restarted kube-vip on cp1 and cp2`.
pub(crate) fn describe_completed_actions<'a>(actions: impl IntoIterator<Item = &'a ActionOnNode>) -> String {
    let by_action = actions.into_iter().map(|ActionOnNode { action, node }| (action, node.as_str()));
    let describe = |(action, mut nodes): (&Action, Vec<&str>)| {
        nodes.sort_unstable();
        nodes.dedup();
        let ActionWording { past_tense, object, .. } = action.wording(&nodes);
        format!("{past_tense} {object}")
    };
    group_by_key(by_action).into_iter().map(describe).collect::<Vec<_>>().join(", and ")
}

#[cfg(test)]
mod tests {
    use crate::testing::builtin_playbook_catalog;

    #[test]
    fn describes_playbooks_by_their_action() {
        let catalog = builtin_playbook_catalog();
        assert_eq!(catalog.describe_action("revive-vip", &["cp1", "cp2"]), "restart kube-vip on cp1 and cp2");
        assert_eq!(catalog.describe_action("resume-vm", &["cp1"]), "resume cp1's VM");
        assert_eq!(catalog.describe_action("resume-vm", &["cp1", "cp2"]), "resume the VMs of cp1 and cp2");
        assert_eq!(
            catalog.describe_action_with_name("reboot-hung-etcd", &["cp1"]),
            "reboot cp1 (playbook `reboot-hung-etcd`)"
        );
    }

    #[test]
    fn describes_each_completed_action_once() {
        use defib_engine::action::ActionOnNode;
        let on_cp2 = "prioritise-vm on cp2";
        let actions = [on_cp2, "reset-vm on cp3", "prioritise-vm on cp1", on_cp2]
            .map(|name| ActionOnNode::from_name(name).unwrap());
        assert_eq!(
            super::describe_completed_actions(&actions),
            "raised the CPU priority of the VMs of cp1 and cp2, and reset cp3's VM"
        );
    }

    #[test]
    fn every_builtin_repair_has_its_own_verb() {
        let catalog = builtin_playbook_catalog();
        for playbook in catalog.0.keys().filter(|playbook| !catalog.is_read_only(playbook)) {
            let action = catalog.describe_action(playbook, &["cp1"]);
            assert!(action.contains("cp1") && !action.starts_with("perform "), "{playbook}: {action}");
        }
    }

    #[test]
    fn playbook_that_is_no_longer_loaded_is_named_and_counts_as_a_repair() {
        let catalog = builtin_playbook_catalog();
        assert_eq!(catalog.describe_action_with_name("removed", &["cp1"]), "run removed on cp1");
        assert!(!catalog.is_read_only("removed") && catalog.is_read_only("quorum-lost"));
    }
}
