//! The actions in words for somebody who must decide: what each is called, and whether it can be undone.

use defib_engine::action::{self, ActionClass};
use defib_engine::command::RecoveryPlan;

const NO_SETTING: &str = "There is nothing to undo: it changes no setting and no data.";
const REBOOT: &str = "No. The node is down until it has started again. Nothing on its disks is erased.";

/// How a step begins, what it is called, and whether it can be undone.
const DEEDS: [(&str, &str, &str); 13] = [
    ("collect-evidence", "Save the logs of {node}", "There is nothing to undo: it only reads."),
    ("restart-service", "Restart the kubelet on {node}", NO_SETTING),
    ("start-service", "Start the kubelet on {node}", NO_SETTING),
    ("restart-container kube-vip", "Restart kube-vip on {node}", NO_SETTING),
    ("restart-container", "Restart the API server on {node}", NO_SETTING),
    ("reclaim-space", "Free space in etcd", "No. Old revisions of keys are deleted. defib saves a snapshot first."),
    ("move-leader", "Move etcd's leader away from {node}", NO_SETTING),
    ("replace-member", "Erase {node} and let it join etcd again", "No. The node's data is erased for good."),
    ("reboot-node", "Reboot {node}", REBOOT),
    ("start-vm", "Start the VM of {node}", "Yes. You can shut the VM down again."),
    ("resume-vm", "Resume the VM of {node}", "Yes. You can pause the VM again."),
    ("reset-vm", "Reset the VM of {node}", "No. The VM stops at once, and loses what it has not written to its disks."),
    ("prioritise-vm", "Give {node} more CPU time", "Yes. One command restores the old value."),
];

/// What a plan does.
pub(super) struct Deed {
    /// Such as `Give cp1 more CPU time`.
    pub(super) title: String,
    /// What each step that matters does.
    pub(super) does: Vec<&'static str>,
    /// Whether it can be undone, for each such step.
    pub(super) undo: Vec<&'static str>,
}

impl Deed {
    /// Saving logs matters only in a plan that does nothing else.
    pub(super) fn of(plan: &RecoveryPlan) -> Deed {
        let matters = |step: &&String| plan.class == ActionClass::Harmless || !step.starts_with(DEEDS[0].0);
        let steps = || plan.steps.iter().filter(matters);
        let known = || steps().filter_map(|step| DEEDS.iter().find(|(name, ..)| step.starts_with(name)));
        let titles: Vec<String> = known().map(|(_, title, _)| title.replace("{node}", &plan.node)).collect();
        let forms = steps().filter_map(|step| action::find_action_spec(step.split(' ').next()?));
        // "Nothing to undo" must not stand beside a step that cannot be undone.
        let mut undo: Vec<&str> = known().map(|(.., undo)| *undo).filter(|undo| *undo != NO_SETTING).collect();
        if undo.is_empty() {
            undo.push(NO_SETTING);
        }
        Deed { title: titles.join(". "), does: forms.map(|form| form.description).collect(), undo }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_action_has_its_words() {
        for form in action::ACTION_SPECS {
            assert!(DEEDS.iter().any(|(name, ..)| *name == form.name), "{}", form.name);
        }
    }
}
