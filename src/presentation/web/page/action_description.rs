//! Describes actions for an operator who must decide: each one's title, and whether it can be undone.

use defib_engine::action::ActionOnNode;
use defib_engine::action::{
    self, Action, ActionRiskLevel, PowerOperation, RestartableContainer, RestartableService, VmOperation,
};
use defib_engine::interface::command::RecoveryPlan;

use super::components::capitalize;

const NOTHING_TO_UNDO: &str = "Nothing to undo. No settings or data are changed.";

fn title(action: &Action, node: &str) -> String {
    match action {
        Action::RestartContainer { container: RestartableContainer::KubeApiserver, .. } => {
            format!("Restart the API server on {node}")
        }
        Action::RestartService { service: RestartableService::Haproxy, .. } => format!("Restart HAProxy on {node}"),
        Action::StartService { service: RestartableService::Haproxy, .. } => format!("Start HAProxy on {node}"),
        Action::RestartK3sOrRke2 { .. } => format!("Restart k3s or RKE2 and its etcd on {node}"),
        Action::RemoveVip { .. } => format!("Remove the stale VIP from {node}"),
        Action::ReplaceEtcdMember { .. } => format!("Wipe {node} and rejoin it to etcd"),
        _ => {
            let wording = action.wording(&[node]);
            capitalize(&format!("{} {}", wording.verb, wording.object))
        }
    }
}

/// Says whether an action can be undone. `None` if it changes no settings or data.
fn reversibility(action: &Action) -> Option<&'static str> {
    Some(match action {
        Action::CollectDiagnostics => "Nothing to undo. This action is read-only.",
        Action::RestartService { .. }
        | Action::StartService { .. }
        | Action::RestartContainer { .. }
        | Action::DefragmentEtcd { .. }
        | Action::MoveEtcdLeader { .. }
        | Action::RestartK3sOrRke2 { .. }
        | Action::AnnounceVip { .. } => return None,
        Action::ReclaimEtcdSpace { .. } => "No. Compaction deletes old key revisions. defib saves a snapshot first.",
        Action::PromoteEtcdLearner { .. } => "No. A voting member cannot be demoted.",
        Action::RemoveEtcdLearner { .. } | Action::RemoveEtcdVoter { .. } => "No. The node must join etcd again.",
        Action::SwitchPower { operation: PowerOperation::On, .. } => "Yes. You can shut the node down again.",
        Action::SwitchPower { operation: PowerOperation::Cycle, .. } => {
            "No. The node stops immediately and loses any data that is not yet written to disk."
        }
        Action::RemoveVip { .. } => "Not needed. kube-vip adds the VIP again if the node acquires the lease.",
        Action::RenewCertificates { .. } => {
            "Only on kubeadm, where the old certificates are saved in /etc/kubernetes/tmp."
        }
        Action::ReplaceEtcdMember { .. } => "No. The node's data is permanently erased.",
        Action::RebootNode { .. } => "Nothing to undo. The node is down while it reboots, and keeps its data.",
        Action::OperateVm { operation, .. } => match operation {
            VmOperation::Start => "Yes. You can shut the VM down again.",
            VmOperation::Resume => "Yes. You can pause the VM again.",
            VmOperation::Reset => "No. The VM stops immediately and loses any data that is not yet written to disk.",
            VmOperation::RaiseCpuWeight => "Yes. defib shows the undo command afterward.",
        },
    })
}

/// The purpose of each built-in playbook that shares its action, and so its title, with another.
const PLAYBOOK_PURPOSES: [(&str, &str); 14] = [
    ("power-cycle-frozen", " because it is frozen"),
    ("power-cycle-unreachable", " because it is unreachable"),
    ("move-leader-for-reboot", " to allow a reboot"),
    ("move-leader-for-renewal", " to allow a certificate renewal"),
    ("stop-old-apiserver", " to free its port for the new pod"),
    ("restart-stale-apiserver", " to reload its cache"),
    ("reconnect-apiserver", " to reconnect it to etcd"),
    ("unwedge-kubelet", " so that it starts static pods again"),
    ("restart-kubelet", " to bring the API server back"),
    ("release-vip", " to release the VIP"),
    ("reboot-runtime", " to recover the container runtime"),
    ("reboot-wedged", " to recover the kubelet"),
    ("reboot-hung-etcd", " to recover etcd"),
    ("reboot-unrevived", " to bring the API server back"),
];

/// What a plan does.
pub(super) struct PlanDescription {
    /// Such as `Reboot cp1`.
    pub(super) title: String,
    /// The effect of each described step.
    pub(super) step_effects: Vec<String>,
    /// Whether those steps can be undone.
    pub(super) reversibility_notes: Vec<&'static str>,
}

impl PlanDescription {
    /// Omits the step that saves logs, unless the plan does nothing else.
    pub(super) fn new(plan: &RecoveryPlan) -> PlanDescription {
        let mut actions =
            Vec::from_iter(plan.steps.iter().filter_map(|step| Some(ActionOnNode::from_name(step)?.action)));
        actions.retain(|action| plan.risk_level == ActionRiskLevel::ReadOnly || *action != Action::CollectDiagnostics);
        let titles: Vec<String> = actions.iter().map(|action| title(action, &plan.node)).collect();
        // "Nothing to undo" must not appear next to a step that cannot be undone.
        let mut reversibility_notes: Vec<&str> = actions.iter().filter_map(reversibility).collect();
        if reversibility_notes.is_empty() {
            reversibility_notes.push(NOTHING_TO_UNDO);
        }
        let purpose = PLAYBOOK_PURPOSES.iter().find(|(playbook, _)| plan.playbook == *playbook);
        PlanDescription {
            title: titles.join(". ") + purpose.map_or("", |(_, purpose)| purpose),
            step_effects: actions.iter().filter_map(|action| describe_effect(&action.to_string())).collect(),
            reversibility_notes,
        }
    }
}

/// Returns the description of a step's action, with the name of the service or container that the step selects.
fn describe_effect(step: &str) -> Option<String> {
    let (name, target) = step.split_once(' ').unwrap_or((step, ""));
    let description = action::find_action_spec(name)?.description;
    let target = target.split(' ').next().unwrap_or_default();
    let name_target =
        |text: String, noun: &str| text.replacen(&format!("the {noun}"), &format!("the {target} {noun}"), 1);
    Some(match name {
        "restart-service" | "start-service" => name_target(description.to_owned(), "service"),
        "restart-container" => name_target(description.to_owned(), "container"),
        _ => description.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_action_has_a_description() {
        for spec in action::ACTION_SPECS {
            let is_named = |action: &Action| action.to_string().split(' ').next() == Some(spec.name);
            assert!(Action::all_kinds().iter().any(is_named), "{}", spec.name);
        }
    }

    #[test]
    fn title_names_the_service_or_container() {
        for spec in action::ACTION_SPECS {
            let action::ActionSyntax::WithParameter(parameter) = &spec.syntax else { continue };
            for value in parameter.allowed_values.iter().filter(|_| parameter.key != "mode") {
                let step = format!("{} {value}", spec.name);
                let title = title(&Action::from_name(&step).unwrap(), "cp1");
                assert!(
                    title.to_lowercase().replace("api server", "kube-apiserver").contains(value),
                    "{step}: {title}"
                );
            }
        }
    }
}
