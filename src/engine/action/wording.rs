//! The stable names of actions, and the words for them in a sentence.

use std::fmt;
use std::time::Duration;

use super::{Action, PowerOperation, RebootMode, RestartableContainer, RestartableService, VmOperation};
use crate::observation::NodeName;
use crate::reason::join_with_and;

/// An action in a sentence: `reboot`, `rebooted` and `cp1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionWording {
    pub verb: &'static str,
    pub past_tense: &'static str,
    pub object: String,
}

/// An action with its target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionOnNode {
    pub action: Action,
    pub node: NodeName,
}

/// Formats the name that the journal stores, such as `reboot-node default on cp1`.
impl fmt::Display for ActionOnNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.action, self.node)
    }
}

impl ActionOnNode {
    /// Parses the stored name. Returns `None` for an action of a newer version.
    pub fn from_name(name: &str) -> Option<ActionOnNode> {
        let words = Vec::from_iter(name.split(' '));
        let [action @ .., "on", node] = words.as_slice() else { return None };
        Some(ActionOnNode { action: Action::from_name(&action.join(" "))?, node: (*node).to_owned() })
    }

    pub fn wording(&self) -> ActionWording {
        self.action.wording(&[&self.node])
    }
}

impl Action {
    /// Returns one action for each stable name, without a timeout or anything that is chosen when a step starts.
    pub fn all_kinds() -> Vec<Action> {
        let timeout = Duration::ZERO;
        let mut all = vec![
            Action::CollectDiagnostics,
            Action::ReclaimEtcdSpace { timeout },
            Action::DefragmentEtcd { timeout },
            Action::MoveEtcdLeader { new_leader: None, timeout },
            Action::ReplaceEtcdMember { timeout },
            Action::PromoteEtcdLearner { timeout },
            Action::RemoveEtcdLearner { member_id: None, timeout },
            Action::RemoveEtcdVoter { member_id: None, timeout },
            Action::SwitchPower { operation: PowerOperation::On, timeout },
            Action::SwitchPower { operation: PowerOperation::Cycle, timeout },
            Action::AnnounceVip { timeout },
            Action::RestartK3sOrRke2 { timeout },
            Action::RemoveVip { timeout },
            Action::RenewCertificates { timeout },
        ];
        all.extend(RestartableService::ALL.map(|service| Action::RestartService { service, timeout }));
        all.extend(RestartableService::ALL.map(|service| Action::StartService { service, timeout }));
        all.extend(RestartableContainer::ALL.map(|container| Action::RestartContainer { container, timeout }));
        let operations = [VmOperation::Start, VmOperation::Resume, VmOperation::Reset, VmOperation::RaiseCpuWeight];
        all.extend(operations.map(|operation| Action::OperateVm { operation, location: None, timeout }));
        all.extend([RebootMode::Default, RebootMode::Powercycle].map(|mode| Action::RebootNode { mode, timeout }));
        all
    }

    /// Parses a stable name. The result has no timeout.
    pub fn from_name(name: &str) -> Option<Action> {
        if let ["move-leader", "to", leader] = Vec::from_iter(name.split(' '))[..] {
            return Some(Action::MoveEtcdLeader { new_leader: Some(leader.to_owned()), timeout: Duration::ZERO });
        }
        Action::all_kinds().into_iter().find(|action| action.to_string() == name)
    }

    /// Returns the action as its stable name describes it.
    pub fn kind(&self) -> Action {
        Action::from_name(&self.to_string()).unwrap_or_else(|| self.clone())
    }

    pub fn wording(&self, nodes: &[&str]) -> ActionWording {
        let names = join_with_and(nodes);
        let vms = if nodes.len() > 1 { format!("the VMs of {names}") } else { format!("{names}'s VM") };
        let service_on = |service: &RestartableService| match service {
            RestartableService::Kubelet => format!("the kubelet on {names}"),
            _ => format!("{} on {names}", service.name()),
        };
        let (verb, past_tense, object) = match self {
            Action::CollectDiagnostics => ("collect", "collected", format!("logs from {names}")),
            Action::RestartService { service, .. } => ("restart", "restarted", service_on(service)),
            Action::StartService { service, .. } => ("start", "started", service_on(service)),
            Action::RestartContainer { container, .. } => {
                ("restart", "restarted", format!("{} on {names}", container.name()))
            }
            Action::ReclaimEtcdSpace { .. } => ("reclaim", "reclaimed", format!("space in etcd on {names}")),
            Action::DefragmentEtcd { .. } => ("defragment", "defragmented", format!("etcd on {names}")),
            Action::MoveEtcdLeader { new_leader: Some(leader), .. } => {
                ("transfer", "transferred", format!("etcd leadership to {leader}"))
            }
            Action::MoveEtcdLeader { .. } => ("transfer", "transferred", format!("etcd leadership away from {names}")),
            Action::PromoteEtcdLearner { .. } => ("promote", "promoted", format!("the etcd learner on {names}")),
            Action::RemoveEtcdLearner { .. } => ("remove", "removed", format!("the etcd learner on {names}")),
            Action::RemoveEtcdVoter { .. } => ("remove", "removed", format!("the etcd member {names}")),
            Action::SwitchPower { operation: PowerOperation::On, .. } => ("power on", "powered on", names),
            Action::SwitchPower { operation: PowerOperation::Cycle, .. } => ("power-cycle", "power-cycled", names),
            Action::RestartK3sOrRke2 { .. } => ("restart", "restarted", format!("the k3s or RKE2 service on {names}")),
            Action::RemoveVip { .. } => ("remove", "removed", format!("the VIP from {names}")),
            Action::AnnounceVip { .. } => ("announce", "announced", format!("the VIP from {names}")),
            Action::RenewCertificates { .. } => ("renew", "renewed", format!("the certificates on {names}")),
            Action::ReplaceEtcdMember { .. } => ("replace", "replaced", format!("the etcd member on {names}")),
            Action::RebootNode { mode: RebootMode::Default, .. } => ("reboot", "rebooted", names),
            Action::RebootNode { mode, .. } => ("reboot", "rebooted", format!("{names} in {} mode", mode.name())),
            Action::OperateVm { operation, .. } => match operation {
                VmOperation::Start => ("start", "started", vms),
                VmOperation::Resume => ("resume", "resumed", vms),
                VmOperation::Reset => ("reset", "reset", vms),
                VmOperation::RaiseCpuWeight => ("raise", "raised", format!("the CPU priority of {vms}")),
            },
        };
        ActionWording { verb, past_tense, object }
    }
}
