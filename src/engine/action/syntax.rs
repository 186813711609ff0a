//! The syntax of playbook actions. The playbook parser, the JSON Schema and the reference are all derived from
//! [`ACTION_SPECS`].

use std::time::Duration;

use super::{Action, PowerOperation, RebootMode, RestartableContainer, RestartableService, VmOperation};

/// The playbook syntax of an action: a bare name, or a name with arguments.
#[derive(Debug)]
pub struct ActionSpec {
    /// The public name, in kebab-case.
    pub name: &'static str,
    /// What the action does. Shown in repair plans and in the reference.
    pub description: &'static str,
    pub syntax: ActionSyntax,
}

impl ActionSpec {
    /// Returns the description followed by the note on the parameter's values, which a repair plan does not need.
    pub fn reference_description(&self) -> String {
        match &self.syntax {
            ActionSyntax::WithParameter(ActionParameter { values_note: Some(note), .. }) => {
                format!("{}. {note}", self.description)
            }
            _ => self.description.to_owned(),
        }
    }
}

/// The arguments that follow an action's name.
#[derive(Debug)]
pub enum ActionSyntax {
    NoArgs(Action),
    WithTimeout(fn(Duration) -> Action),
    WithParameter(ActionParameter),
}

/// The parameter that an action takes in addition to its timeout (the playbook key `deadline`).
#[derive(Debug)]
pub struct ActionParameter {
    /// The parameter's key in the playbook.
    pub key: &'static str,
    pub allowed_values: &'static [&'static str],
    /// A sentence for the reference that applies only to some of the values.
    pub values_note: Option<&'static str>,
    /// Builds the action from one of the allowed values and the timeout.
    pub build_action: fn(&str, Duration) -> Option<Action>,
}

/// Every action that a playbook may contain.
pub static ACTION_SPECS: &[ActionSpec] = &[
    ActionSpec {
        name: "collect-evidence",
        description: "saves the node's service list, container list and logs in the journal directory (10s timeout), \
                      without delaying the next step",
        syntax: ActionSyntax::NoArgs(Action::CollectDiagnostics),
    },
    ActionSpec {
        name: "restart-service",
        description: "restarts the service, or starts it if it is stopped",
        syntax: ActionSyntax::WithParameter(ActionParameter {
            key: "service",
            allowed_values: &["kubelet", "containerd", "haproxy", "keepalived"],
            values_note: Some("Restarting a service other than `kubelet` requires SSH"),
            build_action: |value, timeout| {
                Some(Action::RestartService { service: RestartableService::from_name(value)?, timeout })
            },
        }),
    },
    ActionSpec {
        name: "start-service",
        description: "starts the service unless it is already running",
        syntax: ActionSyntax::WithParameter(ActionParameter {
            key: "service",
            allowed_values: &["kubelet", "containerd", "haproxy", "keepalived"],
            values_note: None,
            build_action: |value, timeout| {
                Some(Action::StartService { service: RestartableService::from_name(value)?, timeout })
            },
        }),
    },
    ActionSpec {
        name: "restart-container",
        description: "stops the container with a 10s grace period; the kubelet then starts a new one",
        syntax: ActionSyntax::WithParameter(ActionParameter {
            key: "container",
            allowed_values: &["kube-apiserver", "kube-vip", "etcd", "kube-controller-manager", "kube-scheduler"],
            values_note: Some("Restarting `etcd`, `kube-controller-manager` or `kube-scheduler` requires SSH"),
            build_action: |value, timeout| {
                Some(Action::RestartContainer { container: RestartableContainer::from_name(value)?, timeout })
            },
        }),
    },
    ActionSpec {
        name: "reclaim-space",
        description: "saves an etcd snapshot in the journal directory, compacts the keyspace history, then defragments \
                      the members one at a time (the leader last). Disarms the NOSPACE alarm if the database shrinks \
                      by at least 20%. Stops at the first error",
        syntax: ActionSyntax::WithParameter(ActionParameter {
            key: "store",
            allowed_values: &["etcd"],
            values_note: None,
            build_action: |value, timeout| match value {
                "etcd" => Some(Action::ReclaimEtcdSpace { timeout }),
                _ => None,
            },
        }),
    },
    ActionSpec {
        name: "defragment",
        description: "defragments the node's etcd member, which does not respond in the meantime. Deletes no data. \
                      Requires an `etcd` credential",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::DefragmentEtcd { timeout }),
    },
    ActionSpec {
        name: "move-leader",
        description: "transfers etcd leadership to the most up-to-date healthy voting member. Fails if this node is no \
                      longer the leader",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::MoveEtcdLeader { new_leader: None, timeout }),
    },
    ActionSpec {
        name: "replace-member",
        description: "compares the data of all members, saves an etcd snapshot in the journal directory and removes \
                      the node's etcd member if it is still listed. Talos then wipes the EPHEMERAL partition (and the \
                      ETCD partition, if present) and reboots the node so that it rejoins etcd. Stops at the first \
                      error. Only an operator can start this action. Requires a Talos credential with the os:admin \
                      role",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::ReplaceEtcdMember { timeout }),
    },
    ActionSpec {
        name: "promote-learner",
        description: "promotes the node's etcd learner to a voting member. etcd rejects the request if the learner \
                      has not caught up. Requires an `etcd` credential",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::PromoteEtcdLearner { timeout }),
    },
    ActionSpec {
        name: "remove-learner",
        description: "removes the node's etcd learner from the member list, and erases no data. Fails unless the \
                      leader still lists that member as a learner. Requires an `etcd` credential",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::RemoveEtcdLearner { member_id: None, timeout }),
    },
    ActionSpec {
        name: "remove-member",
        description: "removes the voting member from etcd's member list. Its node must rejoin etcd before it can serve \
                      again. Fails if the member responds. Only an operator can start this action. Requires an `etcd` \
                      credential",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::RemoveEtcdVoter { member_id: None, timeout }),
    },
    ActionSpec {
        name: "announce-vip",
        description: "sends three gratuitous ARP packets for the VIP, which the node must hold. Requires SSH, an IPv4 \
                      VIP and `arping` on the node",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::AnnounceVip { timeout }),
    },
    ActionSpec {
        name: "restart-server",
        description: "restarts the `k3s` or `rke2-server` service. On RKE2, defib first kills the etcd process, which \
                      would otherwise survive the restart. Requires SSH",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::RestartK3sOrRke2 { timeout }),
    },
    ActionSpec {
        name: "remove-vip",
        description: "removes the VIP from the node's network interface. The node refuses to remove its own address. \
                      Requires SSH and an IPv4 VIP with the prefix length 32",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::RemoveVip { timeout }),
    },
    ActionSpec {
        name: "renew-certificates",
        description: "saves the node's certificates in `/etc/kubernetes/tmp`, runs `kubeadm certs renew all`, and \
                      restarts the API server, the controller manager and the scheduler. On k3s and RKE2, defib only \
                      restarts the service, which renews the certificates. Requires SSH",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::RenewCertificates { timeout }),
    },
    ActionSpec {
        name: "reboot-node",
        description: "reboots the node and verifies that its boot time changed",
        syntax: ActionSyntax::WithParameter(ActionParameter {
            key: "mode",
            allowed_values: &["default", "powercycle"],
            values_note: None,
            build_action: |value, timeout| Some(Action::RebootNode { mode: RebootMode::from_name(value)?, timeout }),
        }),
    },
    ActionSpec {
        name: "power-on",
        description: "powers the node on through its fence agent, and verifies that it has booted",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::SwitchPower { operation: PowerOperation::On, timeout }),
    },
    ActionSpec {
        name: "power-cycle",
        description: "powers the node off and on through its fence agent, and verifies that it has booted. Data that \
                      is not yet on disk is lost",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::SwitchPower { operation: PowerOperation::Cycle, timeout }),
    },
    ActionSpec {
        name: "start-vm",
        description: "starts the node's VM through the hypervisor",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::OperateVm {
            operation: VmOperation::Start,
            location: None,
            timeout,
        }),
    },
    ActionSpec {
        name: "resume-vm",
        description: "resumes the node's paused VM through the hypervisor",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::OperateVm {
            operation: VmOperation::Resume,
            location: None,
            timeout,
        }),
    },
    ActionSpec {
        name: "reset-vm",
        description: "performs a hard reset of the node's VM through the hypervisor",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::OperateVm {
            operation: VmOperation::Reset,
            location: None,
            timeout,
        }),
    },
    ActionSpec {
        name: "prioritise-vm",
        description: "raises the CPU weight (cpuunits) of the node's VM to 1024 (never higher). This takes effect \
                      without a restart. `defib history` shows the command that restores the old value",
        syntax: ActionSyntax::WithTimeout(|timeout| Action::OperateVm {
            operation: VmOperation::RaiseCpuWeight,
            location: None,
            timeout,
        }),
    },
];

/// Looks up an action by its public name.
pub fn find_action_spec(name: &str) -> Option<&'static ActionSpec> {
    ACTION_SPECS.iter().find(|spec| spec.name == name)
}
