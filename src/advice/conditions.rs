//! The words under `when` and `unless`. Each stands for a value of one of the engine's enums.

use defib_engine::diagnosis::placeholders::{self, Placeholder};
use defib_engine::diagnosis::{DatastoreLocation, ObservedNodeCondition as Observed};
use defib_engine::incident::etcd_restore_plan::QuorumOutlook;
use defib_engine::interface::settings::VipProvider;
use defib_engine::observation::{NodeProgram, PodStartFailureKind, ServiceState};
use defib_engine::platform::Platform;
use defib_engine::version_traits::VersionTrait;

use crate::StepContext;

/// A condition with several values holds if any one of them does.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Condition {
    Distribution(&'static [Platform]),
    Datastore(DatastoreLocation),
    Proxmox,
    TalosCredential,
    /// A Talos credential or SSH access.
    NodeAccess,
    KubectlCredential,
    OnlyNode,
    DefibIsolated,
    /// Every API server has failed.
    NoApiserver,
    MemberAbsent,
    /// Observed on the finding's node.
    OnNode(&'static [Observed]),
    InCluster(&'static [Observed]),
    /// The quoted line is from one of these programs.
    Log(&'static [NodeProgram]),
    /// The engine has found that there is nothing to put in the placeholder.
    EmptyValue(Placeholder),
    HasValue(Placeholder),
    HasCpuPriority,
    /// One of defib's repairs has failed on the node during the incident.
    RepairFailed,
    /// No etcd member is known to have the cluster's data, but there is a good backup.
    OnlyBackupHasData,
    BackupEncrypted,
}

const fn pod_not_started(kind: PodStartFailureKind) -> Observed {
    Observed::ApiserverPodNotStarted(kind)
}

pub(crate) const KEYWORDS: &[(&str, Condition)] = &[
    ("talos", Condition::Distribution(&[Platform::Talos])),
    ("kubeadm", Condition::Distribution(&[Platform::Kubeadm])),
    ("k3s", Condition::Distribution(&[Platform::K3s])),
    ("rke2", Condition::Distribution(&[Platform::Rke2])),
    ("k3s-or-rke2", Condition::Distribution(&[Platform::K3s, Platform::Rke2])),
    ("k0s", Condition::Distribution(&[Platform::K0s])),
    ("other", Condition::Distribution(&[Platform::Other])),
    ("etcd-service", Condition::Datastore(DatastoreLocation::HostService)),
    ("external-etcd", Condition::Datastore(DatastoreLocation::External)),
    ("sql-datastore", Condition::Datastore(DatastoreLocation::Sql)),
    ("proxmox", Condition::Proxmox),
    ("talos-credential", Condition::TalosCredential),
    ("node-access", Condition::NodeAccess),
    ("kubectl-credential", Condition::KubectlCredential),
    ("only-node", Condition::OnlyNode),
    ("defib-isolated", Condition::DefibIsolated),
    ("no-apiserver", Condition::NoApiserver),
    ("member-absent", Condition::MemberAbsent),
    ("has-cpu-priority", Condition::HasCpuPriority),
    ("repair-failed", Condition::RepairFailed),
    ("only-backup-has-data", Condition::OnlyBackupHasData),
    ("backup-encrypted", Condition::BackupEncrypted),
    ("node-access-down", Condition::OnNode(&[Observed::NodeAccessDown])),
    ("upgrading", Condition::OnNode(&[Observed::Upgrading])),
    ("resetting", Condition::OnNode(&[Observed::Resetting])),
    ("going-down", Condition::OnNode(&[Observed::GoingDown])),
    ("vm-running", Condition::OnNode(&[Observed::VmRunning])),
    ("power-on", Condition::OnNode(&[Observed::PowerOn])),
    ("qemu-unresponsive", Condition::OnNode(&[Observed::QemuUnresponsive])),
    ("filesystem-error-only", Condition::OnNode(&[Observed::FilesystemErrorOnly])),
    ("apiserver-used-most-memory", Condition::OnNode(&[Observed::ApiserverUsedMostMemory])),
    ("oom-kill-despite-free-memory", Condition::OnNode(&[Observed::OomKillDespiteFreeMemory])),
    ("runtime-fails-to-start", Condition::OnNode(&[Observed::RuntimeFailsToStart])),
    ("only-good-data", Condition::OnNode(&[Observed::MayHaveOnlyGoodData])),
    ("kubelet-restarting", Condition::OnNode(&[Observed::Kubelet(ServiceState::Restarting)])),
    ("kubelet-preparing", Condition::OnNode(&[Observed::Kubelet(ServiceState::Preparing)])),
    ("kubelet-stopping", Condition::OnNode(&[Observed::Kubelet(ServiceState::Stopping)])),
    (
        "kubelet-starting",
        Condition::OnNode(&[Observed::Kubelet(ServiceState::Waiting), Observed::Kubelet(ServiceState::Starting)]),
    ),
    ("image-unavailable", Condition::OnNode(&[pod_not_started(PodStartFailureKind::ImageUnavailable)])),
    ("pulling-image", Condition::OnNode(&[pod_not_started(PodStartFailureKind::PullingImage)])),
    (
        "pod-not-started",
        Condition::OnNode(&[
            pod_not_started(PodStartFailureKind::SandboxCreationFailed),
            pod_not_started(PodStartFailureKind::ContainerCreationFailed),
            pod_not_started(PodStartFailureKind::ContainerStartFailed),
            pod_not_started(PodStartFailureKind::AdmissionRejected),
            pod_not_started(PodStartFailureKind::InvalidManifest),
        ]),
    ),
    ("quorum", Condition::InCluster(&[Observed::EtcdQuorum(true)])),
    ("no-quorum", Condition::InCluster(&[Observed::EtcdQuorum(false)])),
    ("talos-vip", Condition::InCluster(&[Observed::VipManagedBy(VipProvider::Talos)])),
    ("kube-vip", Condition::InCluster(&[Observed::VipManagedBy(VipProvider::KubeVip)])),
    ("keepalived", Condition::InCluster(&[Observed::VipManagedBy(VipProvider::Keepalived)])),
    ("talos-without-documents", Condition::InCluster(&[Observed::Version(VersionTrait::KubernetesDocuments, false)])),
    ("talos-restarts-etcd", Condition::InCluster(&[Observed::Version(VersionTrait::RestartsEtcd, true)])),
    ("talos-etcd-membership", Condition::InCluster(&[Observed::Version(VersionTrait::EtcdMembershipStatus, true)])),
    ("safe-force-new-cluster", Condition::InCluster(&[Observed::Version(VersionTrait::SafeForceNewCluster, true)])),
    ("kube-vip-failing", Condition::InCluster(&[Observed::KubeVipFailing])),
    ("no-vip-holder", Condition::InCluster(&[Observed::NoVipHolder])),
    ("vip-holder-ready", Condition::InCluster(&[Observed::VipHolderReady])),
    ("foreign-server-at-vip", Condition::InCluster(&[Observed::ForeignServerAtVip])),
    ("vip-missing-from-certificate", Condition::InCluster(&[Observed::VipMissingFromCertificate])),
    ("vip-accepts-but-hangs", Condition::InCluster(&[Observed::VipAcceptsButHangs])),
    ("kernel-log", Condition::Log(&[NodeProgram::Kernel])),
    ("talos-log", Condition::Log(&[NodeProgram::Talos])),
    ("containerd-log", Condition::Log(&[NodeProgram::Containerd])),
    ("kubelet-log", Condition::Log(&[NodeProgram::Kubelet])),
    ("etcd-log", Condition::Log(&[NodeProgram::Etcd])),
    ("k3s-log", Condition::Log(&[NodeProgram::K3s])),
    ("k3s-or-rke2-log", Condition::Log(&[NodeProgram::K3s, NodeProgram::Rke2])),
    ("datastore-log", Condition::Log(&[NodeProgram::Etcd, NodeProgram::K3s, NodeProgram::Rke2])),
    (
        "static-pod-log",
        Condition::Log(&[NodeProgram::Apiserver, NodeProgram::ControllerManager, NodeProgram::Scheduler]),
    ),
    ("enough-memory", Condition::EmptyValue(placeholders::NEEDED_MEMORY_MIB)),
    ("memory-consumers-known", Condition::EmptyValue(placeholders::UNNAMED_MEMORY_CONSUMERS)),
    ("memory-limit-too-low", Condition::EmptyValue(placeholders::APISERVER_MEMORY_REQUEST)),
    ("memory-limit-not-reached", Condition::EmptyValue(placeholders::APISERVER_MEMORY_LIMIT)),
    ("memory-limit-reached", Condition::HasValue(placeholders::APISERVER_MEMORY_LIMIT)),
    ("no-noisy-neighbor", Condition::EmptyValue(placeholders::NOISY_NEIGHBOR_CPU_LIMIT)),
    ("stale-holder-known", Condition::HasValue(placeholders::STALE_VIP_HOLDER)),
    ("no-zfs-scrub", Condition::EmptyValue(placeholders::SCRUBBING_POOL)),
];

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Conditions {
    /// All of these must hold.
    pub(crate) when: Vec<Condition>,
    /// None of these may hold.
    pub(crate) unless: Vec<Condition>,
}

/// What a step is about, beyond the state of the cluster.
#[derive(Clone, Copy)]
pub(crate) struct Subject {
    /// The distribution whose commands apply.
    pub(crate) platform: Platform,
    /// The program whose log is quoted.
    pub(crate) program: Option<NodeProgram>,
}

impl Conditions {
    pub(crate) fn hold(&self, context: &StepContext<'_>, subject: Subject) -> bool {
        let holds = |condition: &Condition| condition.holds(context, subject);
        self.when.iter().all(holds) && !self.unless.iter().any(holds)
    }
}

impl Condition {
    fn holds(self, context: &StepContext<'_>, subject: Subject) -> bool {
        let StepContext { environment, status, vars } = context;
        let is_observed = |any: &[Observed]| any.iter().any(|entry| vars.observed_node_conditions.contains(entry));
        match self {
            Condition::Distribution(platforms) => platforms.contains(&subject.platform),
            Condition::Datastore(location) => environment.datastore_location == location,
            Condition::Proxmox => environment.has_proxmox,
            Condition::TalosCredential => environment.has_talos_credential,
            Condition::NodeAccess => environment.has_talos_credential || environment.uses_ssh,
            Condition::KubectlCredential => environment.uses_kubectl_credential,
            Condition::OnlyNode => context.is_only_node(),
            Condition::DefibIsolated => status.is_own_network_down,
            Condition::NoApiserver => status.failed_apiserver_nodes().len() == status.apiserver_nodes().count(),
            Condition::MemberAbsent => status.has_absent_member(),
            Condition::OnNode(any) => vars.node.is_some() && is_observed(any),
            Condition::InCluster(any) => is_observed(any),
            Condition::Log(programs) => subject.program.is_some_and(|program| programs.contains(&program)),
            Condition::EmptyValue(placeholder) => vars.value(placeholder) == Some(""),
            Condition::HasValue(placeholder) => vars.value(placeholder).is_some_and(|value| !value.is_empty()),
            Condition::OnlyBackupHasData => {
                status.etcd_restore_plan.as_ref().is_some_and(|plan| plan.outlook == QuorumOutlook::NoMemberHasData)
                    && context.last_good_backup_age().is_some()
            }
            Condition::BackupEncrypted => status.backups.as_ref().is_some_and(|backups| backups.is_last_good_encrypted),
            Condition::HasCpuPriority => vars.has_cpu_priority,
            Condition::RepairFailed => status.failed_actions(vars.node).next().is_some(),
        }
    }
}
