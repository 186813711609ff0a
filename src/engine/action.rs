//! Playbook actions, with their risk and timing.

mod syntax;
mod wording;

use std::fmt;
use std::time::Duration;

pub use self::syntax::{ACTION_SPECS, ActionParameter, ActionSpec, ActionSyntax, find_action_spec};
pub use self::wording::{ActionOnNode, ActionWording};
use crate::observation::{NodeAccessLevel, NodeName};

/// The operation that one playbook step performs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Saves evidence about the node. Read-only.
    CollectDiagnostics,
    /// Restarts a system service on the node.
    RestartService {
        service: RestartableService,
        /// Timeout of the call.
        timeout: Duration,
    },
    /// Starts a system service on the node.
    StartService {
        service: RestartableService,
        /// Timeout of the call.
        timeout: Duration,
    },
    /// Stops a container of a static pod on the node. The kubelet then starts a new one.
    RestartContainer {
        container: RestartableContainer,
        /// Timeout of the call, including the container's 10 s grace period.
        timeout: Duration,
    },
    /// Frees space in the etcd database and clears the NOSPACE alarm: takes a snapshot, compacts, then defragments one
    /// member at a time.
    ReclaimEtcdSpace {
        /// Timeout of the whole sequence.
        timeout: Duration,
    },
    /// Defragments the node's etcd member, which does not respond in the meantime.
    DefragmentEtcd {
        /// Timeout of the call.
        timeout: Duration,
    },
    /// Moves etcd's leadership from the node's member to another voter.
    MoveEtcdLeader {
        /// The new leader. `None` until the step starts.
        new_leader: Option<NodeName>,
        /// Timeout of the call.
        timeout: Duration,
    },
    /// Changes the node's virtual machine through the hypervisor.
    OperateVm {
        operation: VmOperation,
        /// The VM and its hypervisor host. `None` until the step starts.
        location: Option<VmLocation>,
        /// Timeout of the call and its hypervisor task. Does not cover the VM's boot.
        timeout: Duration,
    },
    /// Removes the node's member from etcd, if it is still there, and erases the machine's data, so that it joins as a
    /// new member. Takes a snapshot first.
    ReplaceEtcdMember {
        /// Timeout until the machine starts the reset. Does not cover rejoining etcd.
        timeout: Duration,
    },
    /// Promotes the node's etcd learner to a voting member.
    PromoteEtcdLearner {
        /// Timeout of the call.
        timeout: Duration,
    },
    /// Removes the node's etcd learner from the member list, so that the node can join again.
    RemoveEtcdLearner {
        /// The learner's ID. `None` until the step starts.
        member_id: Option<u64>,
        /// Timeout of the whole sequence.
        timeout: Duration,
    },
    /// Removes a voting member whose machine is gone, or that never started, from etcd's member list.
    RemoveEtcdVoter {
        /// The member's ID. `None` until the step starts.
        member_id: Option<u64>,
        /// Timeout of the whole sequence.
        timeout: Duration,
    },
    /// Switches the machine's power through its fence agent.
    SwitchPower {
        operation: PowerOperation,
        /// Timeout of the agent. Does not cover the boot.
        timeout: Duration,
    },
    /// Sends gratuitous ARP for the VIP from the node that holds it.
    AnnounceVip {
        /// Timeout of the call.
        timeout: Duration,
    },
    /// Restarts the k3s or RKE2 service together with its etcd, which on RKE2 survives a restart of the service.
    RestartK3sOrRke2 {
        /// Timeout of the call.
        timeout: Duration,
    },
    /// Removes the VIP from the network interface of a node that should no longer hold it, and restarts its kube-vip.
    RemoveVip {
        /// Timeout of the call.
        timeout: Duration,
    },
    /// Renews the certificates that the distribution manages, and restarts the components that must reload them.
    RenewCertificates {
        /// Timeout of the whole sequence.
        timeout: Duration,
    },
    /// Reboots the node's machine.
    RebootNode {
        mode: RebootMode,
        /// Timeout of the call. Does not cover the reboot itself.
        timeout: Duration,
    },
}

/// How Talos reboots a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebootMode {
    /// Stops pods and services first, then starts the kernel by kexec if possible.
    Default,
    /// Through the firmware.
    Powercycle,
}

impl RebootMode {
    fn from_name(value: &str) -> Option<RebootMode> {
        [RebootMode::Default, RebootMode::Powercycle].into_iter().find(|mode| mode.name() == value)
    }

    /// Returns the name used in playbooks.
    pub fn name(self) -> &'static str {
        match self {
            RebootMode::Default => "default",
            RebootMode::Powercycle => "powercycle",
        }
    }
}

/// An operation that a fence agent performs on a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerOperation {
    On,
    /// Cuts the power and restores it.
    Cycle,
}

/// A VM and the hypervisor host on which it was last seen. The step does not apply if the VM has migrated since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VmLocation {
    pub host: String,
    /// The VM's ID on that host.
    pub vm_id: u64,
}

/// An operation that the hypervisor performs on a VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VmOperation {
    Start,
    /// Resumes a paused VM.
    Resume,
    /// Hard-resets the VM, which kills its etcd member and API server immediately.
    Reset,
    /// Sets the VM's CPU weight to [`CONTROL_PLANE_CPU_WEIGHT`]. Takes effect immediately and interrupts nothing. Tools
    /// that manage the VM's configuration see it as drift.
    RaiseCpuWeight,
}

/// The CPU weight (`cpuunits`) given to a control-plane VM, and the most that defib ever sets. About ten times
/// the default of 100. It comes from the outage "incident A" in `docs/incidents`.
pub const CONTROL_PLANE_CPU_WEIGHT: u64 = 1_024;

impl VmOperation {
    /// Returns the action's public name.
    pub fn name(self) -> &'static str {
        match self {
            VmOperation::Start => "start-vm",
            VmOperation::Resume => "resume-vm",
            VmOperation::Reset => "reset-vm",
            VmOperation::RaiseCpuWeight => "prioritise-vm",
        }
    }
}

/// The services that a step may start or restart. Talos has only the kubelet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartableService {
    /// On k3s and RKE2, the service that starts the kubelet.
    Kubelet,
    Containerd,
    Haproxy,
    Keepalived,
}

impl RestartableService {
    pub const ALL: [RestartableService; 4] = [
        RestartableService::Kubelet,
        RestartableService::Containerd,
        RestartableService::Haproxy,
        RestartableService::Keepalived,
    ];

    fn from_name(value: &str) -> Option<RestartableService> {
        RestartableService::ALL.into_iter().find(|service| service.name() == value)
    }

    /// Returns the name used in playbooks. The kubelet's is also its Talos service ID.
    pub fn name(self) -> &'static str {
        match self {
            RestartableService::Kubelet => "kubelet",
            RestartableService::Containerd => "containerd",
            RestartableService::Haproxy => "haproxy",
            RestartableService::Keepalived => "keepalived",
        }
    }
}

/// The containers of static pods that a step may restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartableContainer {
    KubeApiserver,
    /// Holds the control plane's virtual IP (VIP) when Talos does not manage it.
    KubeVip,
    /// Talos runs etcd as a service, and rejects requests to restart it.
    Etcd,
    KubeControllerManager,
    KubeScheduler,
}

impl RestartableContainer {
    const ALL: [RestartableContainer; 5] = [
        RestartableContainer::KubeApiserver,
        RestartableContainer::KubeVip,
        RestartableContainer::Etcd,
        RestartableContainer::KubeControllerManager,
        RestartableContainer::KubeScheduler,
    ];

    fn from_name(value: &str) -> Option<RestartableContainer> {
        RestartableContainer::ALL.into_iter().find(|container| container.name() == value)
    }

    /// Returns the container's name within its pod.
    pub fn name(self) -> &'static str {
        match self {
            RestartableContainer::KubeApiserver => "kube-apiserver",
            RestartableContainer::KubeVip => "kube-vip",
            RestartableContainer::Etcd => "etcd",
            RestartableContainer::KubeControllerManager => "kube-controller-manager",
            RestartableContainer::KubeScheduler => "kube-scheduler",
        }
    }
}

/// The risk level of an action, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ActionRiskLevel {
    /// Read-only. No rate limits or safety checks apply.
    ReadOnly,
    /// Affects one service or container. It stops etcd only if `Platform::disruption_caused_by` says so.
    AffectsOneService,
    /// Changes etcd's data or its on-disk layout. Each member pauses briefly, one at a time.
    ModifiesEtcdData,
    /// Interrupts a whole machine and its etcd member.
    InterruptsMachine,
    /// Interrupts a machine and erases its data. Never automatic: an operator must name the playbook.
    ErasesMachine,
}

impl ActionRiskLevel {
    /// Every level, the least harmful first.
    const ALL: [ActionRiskLevel; 5] = [
        ActionRiskLevel::ReadOnly,
        ActionRiskLevel::AffectsOneService,
        ActionRiskLevel::ModifiesEtcdData,
        ActionRiskLevel::InterruptsMachine,
        ActionRiskLevel::ErasesMachine,
    ];

    /// Returns the name used in the journal and in JSON output.
    pub fn name(self) -> &'static str {
        match self {
            ActionRiskLevel::ReadOnly => "harmless",
            ActionRiskLevel::AffectsOneService => "service",
            ActionRiskLevel::ModifiesEtcdData => "data",
            ActionRiskLevel::InterruptsMachine => "disruptive",
            ActionRiskLevel::ErasesMachine => "erasing",
        }
    }

    /// Returns whether the action changes something without taking a node down. One approval can cover several such
    /// actions.
    pub fn is_low_risk_repair(self) -> bool {
        matches!(self, ActionRiskLevel::AffectsOneService | ActionRiskLevel::ModifiesEtcdData)
    }

    pub fn from_name(name: &str) -> Option<ActionRiskLevel> {
        ActionRiskLevel::ALL.into_iter().find(|level| level.name() == name)
    }
}

impl fmt::Display for ActionRiskLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The minimum time to wait for Talos to respond to a restart request.
pub const MIN_RESTART_RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

impl Action {
    pub fn risk_level(&self) -> ActionRiskLevel {
        match self {
            Action::CollectDiagnostics => ActionRiskLevel::ReadOnly,
            Action::RestartService { .. }
            | Action::StartService { .. }
            | Action::RestartContainer { .. }
            | Action::AnnounceVip { .. }
            | Action::RemoveVip { .. }
            | Action::RestartK3sOrRke2 { .. }
            | Action::RenewCertificates { .. }
            | Action::OperateVm { operation: VmOperation::RaiseCpuWeight, .. } => ActionRiskLevel::AffectsOneService,
            Action::ReclaimEtcdSpace { .. }
            | Action::DefragmentEtcd { .. }
            | Action::MoveEtcdLeader { .. }
            | Action::PromoteEtcdLearner { .. }
            | Action::RemoveEtcdLearner { .. } => ActionRiskLevel::ModifiesEtcdData,
            // Starting or resuming a machine is announced and counted like a reboot.
            Action::OperateVm { .. } | Action::SwitchPower { .. } | Action::RebootNode { .. } => {
                ActionRiskLevel::InterruptsMachine
            }
            // The machine cannot serve again until it rejoins.
            Action::RemoveEtcdVoter { .. } => ActionRiskLevel::InterruptsMachine,
            Action::ReplaceEtcdMember { .. } => ActionRiskLevel::ErasesMachine,
        }
    }

    /// Describes the effect for an operator who must decide whether to veto the action. `None` if the name is
    /// self-explanatory.
    pub fn effect_description(&self) -> Option<&'static str> {
        match self {
            Action::OperateVm { operation: VmOperation::Reset, .. } => {
                Some("This hard-resets the VM and erases no data.")
            }
            Action::RenewCertificates { .. } => {
                Some("This restarts the node's API server, controller manager and scheduler, or all of k3s or RKE2.")
            }
            _ => None,
        }
    }

    /// Returns the service that the action starts or restarts.
    pub fn service(&self) -> Option<RestartableService> {
        match self {
            Action::RestartService { service, .. } | Action::StartService { service, .. } => Some(*service),
            _ => None,
        }
    }

    /// Whether the action restarts etcd in order to repair it: its container, or the k3s or RKE2 service.
    pub fn restarts_etcd_member(&self) -> bool {
        matches!(
            self,
            Action::RestartContainer { container: RestartableContainer::Etcd, .. } | Action::RestartK3sOrRke2 { .. }
        )
    }

    /// Whether the action restarts the container of the controller manager or the scheduler.
    pub fn restarts_controller(&self) -> bool {
        matches!(
            self,
            Action::RestartContainer {
                container: RestartableContainer::KubeControllerManager | RestartableContainer::KubeScheduler,
                ..
            }
        )
    }

    /// Whether the action is a request to etcd, which Talos does not forward.
    pub fn uses_etcd_credential(&self) -> bool {
        self.risk_level() == ActionRiskLevel::ModifiesEtcdData || matches!(self, Action::RemoveEtcdVoter { .. })
    }

    /// Whether the action is planned work on a healthy cluster, so that nobody needs to hear of its success.
    pub fn is_routine(&self) -> bool {
        matches!(self, Action::DefragmentEtcd { .. })
    }

    /// Whether only nodes that defib reaches over SSH support the action.
    pub fn requires_ssh(&self) -> bool {
        matches!(self, Action::AnnounceVip { .. } | Action::RemoveVip { .. } | Action::RenewCertificates { .. })
            || self.restarts_etcd_member()
            || self.restarts_controller()
            || self.service().is_some_and(|service| service != RestartableService::Kubelet)
    }

    /// Returns the opt-in checks without which the action is unsafe. A playbook with this action must require them.
    pub fn required_check_names(&self) -> &'static [&'static str] {
        match self {
            Action::RestartContainer { container: RestartableContainer::Etcd, .. } => &["container-restartable"],
            Action::DefragmentEtcd { .. } => &["defragmentation-due", "all-voters-serving"],
            Action::PromoteEtcdLearner { .. } => &["learner-caught-up", "all-voters-serving"],
            Action::RemoveEtcdLearner { .. } => &["learner-stalled", "all-voters-serving", "operator-confirmed"],
            Action::RemoveEtcdVoter { .. } => &["voter-gone"],
            Action::SwitchPower { .. } => &["power-controllable", "operator-confirmed"],
            Action::RestartK3sOrRke2 { .. } => &["server-restart-needed"],
            Action::RemoveVip { .. } => &["vip-stale"],
            Action::AnnounceVip { .. } => &["vip-unannounced"],
            Action::RenewCertificates { .. } => &["certificates-renewable", "container-restartable"],
            _ if self.restarts_controller() => &["controller-stuck", "container-restartable"],
            _ => &[],
        }
    }

    /// Whether the action boots the machine. If so, verification also checks the boot time.
    pub fn boots_machine(&self) -> bool {
        match self {
            Action::RebootNode { .. } | Action::ReplaceEtcdMember { .. } | Action::SwitchPower { .. } => true,
            Action::OperateVm { operation, .. } => matches!(operation, VmOperation::Start | VmOperation::Reset),
            _ => false,
        }
    }

    /// Returns the access to the node that the action needs. `None` if it only reads, or does not use the node driver.
    pub fn required_node_access(&self) -> Option<NodeAccessLevel> {
        match self {
            Action::ReplaceEtcdMember { .. } => Some(NodeAccessLevel::Admin),
            Action::RestartService { .. }
            | Action::StartService { .. }
            | Action::RestartContainer { .. }
            | Action::AnnounceVip { .. }
            | Action::RemoveVip { .. }
            | Action::RestartK3sOrRke2 { .. }
            | Action::RenewCertificates { .. }
            | Action::RebootNode { .. } => Some(NodeAccessLevel::RestartAndReboot),
            Action::CollectDiagnostics
            | Action::ReclaimEtcdSpace { .. }
            | Action::DefragmentEtcd { .. }
            | Action::MoveEtcdLeader { .. }
            | Action::PromoteEtcdLearner { .. }
            | Action::RemoveEtcdLearner { .. }
            | Action::RemoveEtcdVoter { .. }
            | Action::SwitchPower { .. }
            | Action::OperateVm { .. } => None,
        }
    }

    pub fn configured_timeout(&self) -> Duration {
        match self {
            Action::CollectDiagnostics => Duration::from_secs(10),
            Action::RestartService { timeout, .. }
            | Action::StartService { timeout, .. }
            | Action::RestartContainer { timeout, .. }
            | Action::ReclaimEtcdSpace { timeout }
            | Action::DefragmentEtcd { timeout }
            | Action::MoveEtcdLeader { timeout, .. }
            | Action::PromoteEtcdLearner { timeout }
            | Action::RemoveEtcdLearner { timeout, .. }
            | Action::RemoveEtcdVoter { timeout, .. }
            | Action::SwitchPower { timeout, .. }
            | Action::AnnounceVip { timeout }
            | Action::RemoveVip { timeout }
            | Action::RestartK3sOrRke2 { timeout }
            | Action::RenewCertificates { timeout }
            | Action::ReplaceEtcdMember { timeout }
            | Action::OperateVm { timeout, .. }
            | Action::RebootNode { timeout, .. } => *timeout,
        }
    }

    /// Returns how long to wait for the action to finish. Talos completes a restart only while the caller waits, so
    /// restarts get at least [`MIN_RESTART_RESPONSE_TIMEOUT`].
    pub fn response_timeout(&self) -> Duration {
        match self {
            Action::RestartService { .. } | Action::RestartContainer { .. } => {
                self.configured_timeout().max(MIN_RESTART_RESPONSE_TIMEOUT)
            }
            _ => self.configured_timeout(),
        }
    }

    /// Returns the minimum time from the end of the action until its effect can be expected. A shorter verification
    /// always fails.
    pub fn min_time_to_effect(&self) -> Duration {
        match self {
            Action::CollectDiagnostics => Duration::ZERO,
            // Measured on real components: 3.7 s, and up to 35 s if the runtime's network is not ready.
            Action::RestartService { .. } | Action::StartService { .. } => Duration::from_secs(35),
            // The kubelet checks its containers every second and starts the API server within 20 s. kube-vip's lease
            // lasts at most 15 s.
            Action::RestartContainer { .. } | Action::RenewCertificates { .. } => Duration::from_secs(25),
            // The members stop reporting the alarm as soon as it is disarmed.
            Action::ReclaimEtcdSpace { .. } => Duration::from_secs(5),
            // The member reports its new size as soon as it responds again.
            Action::DefragmentEtcd { .. } => Duration::from_secs(5),
            // The member reports its new role as soon as it has applied the change.
            Action::PromoteEtcdLearner { .. } => Duration::from_secs(5),
            // The node joins again and copies all data before it votes.
            Action::RemoveEtcdLearner { .. } => Duration::from_secs(3 * 60),
            // Covers the next probe of the member list.
            Action::RemoveEtcdVoter { .. } => Duration::from_secs(10),
            // A VIP probe that is already in flight may still time out.
            Action::AnnounceVip { .. } => Duration::from_secs(5),
            // systemd waits up to 90 s for a hung service to stop.
            Action::RestartK3sOrRke2 { .. } => Duration::from_secs(120),
            // Connections that reached the node stay in the window of `vip-split` for 30 s.
            Action::RemoveVip { .. } => Duration::from_secs(30),
            // Old latencies stay in the metrics window for a minute.
            Action::MoveEtcdLeader { .. } => Duration::from_secs(60),
            // Covers the next two hypervisor probes.
            Action::OperateVm { operation: VmOperation::RaiseCpuWeight, .. } => Duration::from_secs(15),
            Action::OperateVm { operation: VmOperation::Resume, .. } => Duration::from_secs(35),
            Action::OperateVm { .. } | Action::SwitchPower { .. } => Duration::from_secs(3 * 60),
            // As for a reboot. Also, the new member copies all data from another member before it votes.
            Action::ReplaceEtcdMember { .. } => Duration::from_secs(5 * 60),
            // Talos stops pods and services first. Then the firmware, the kernel and etcd start.
            Action::RebootNode { .. } => Duration::from_secs(3 * 60),
        }
    }
}

/// Formats the stable name of the action and its object. The journal stores this name, and limits are counted by it.
impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::CollectDiagnostics => f.write_str("collect-evidence"),
            Action::RestartService { service, .. } => write!(f, "restart-service {}", service.name()),
            Action::StartService { service, .. } => write!(f, "start-service {}", service.name()),
            Action::RestartContainer { container, .. } => write!(f, "restart-container {}", container.name()),
            Action::ReclaimEtcdSpace { .. } => f.write_str("reclaim-space etcd"),
            Action::DefragmentEtcd { .. } => f.write_str("defragment"),
            Action::MoveEtcdLeader { new_leader: None, .. } => f.write_str("move-leader"),
            Action::MoveEtcdLeader { new_leader: Some(to), .. } => write!(f, "move-leader to {to}"),
            Action::PromoteEtcdLearner { .. } => f.write_str("promote-learner"),
            Action::RemoveEtcdLearner { .. } => f.write_str("remove-learner"),
            Action::RemoveEtcdVoter { .. } => f.write_str("remove-member"),
            Action::SwitchPower { operation: PowerOperation::On, .. } => f.write_str("power-on"),
            Action::SwitchPower { operation: PowerOperation::Cycle, .. } => f.write_str("power-cycle"),
            Action::RestartK3sOrRke2 { .. } => f.write_str("restart-server"),
            Action::RemoveVip { .. } => f.write_str("remove-vip"),
            Action::AnnounceVip { .. } => f.write_str("announce-vip"),
            Action::RenewCertificates { .. } => f.write_str("renew-certificates"),
            Action::ReplaceEtcdMember { .. } => f.write_str("replace-member"),
            Action::OperateVm { operation, .. } => f.write_str(operation.name()),
            Action::RebootNode { mode, .. } => write!(f, "reboot-node {}", mode.name()),
        }
    }
}
