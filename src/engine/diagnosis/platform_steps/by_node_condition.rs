//! The steps that replace a rule's general steps once an observed condition has ruled those out.

use super::ObservedNodeCondition;
use crate::diagnosis::apiserver::oom_killed::{RAISE_MEMORY_REQUEST_STEP, RESIZE_VM_STEP};
use crate::diagnosis::kubeadm_steps::{BYPASS_VIP_STEP, READ_SERVICE_LOGS_STEP, READ_VIP_MANAGER_LOG_STEP};
use crate::diagnosis::vip::{INTERPRET_VIP_LOG_STEP, READ_TALOS_VIP_LOG_STEP};
use crate::diagnosis::{DiagnosisRule, apiserver, etcd, machine, vip};
use crate::finding::{RuleScope, Severity};
use crate::observation::{PodStartFailureKind, ServiceState};

struct ConditionSteps {
    rules: &'static [&'static DiagnosisRule],
    /// Any one of these is enough.
    conditions: &'static [ObservedNodeCondition],
    steps: &'static [&'static str],
    platforms: Platforms,
}

enum Platforms {
    All,
    TalosOnly,
    /// `steps` is for Talos, and these are for kubeadm.
    WithKubeadmSteps(&'static [&'static str]),
}

const READ_TALOS_KUBELET_LOG: &str = "Check the kubelet logs: `talosctl -n {address} logs kubelet`.";
const READ_TALOS_RUNTIME_LOGS: &str = "Check the logs of the failing service: `talosctl -n {address} logs cri` or \
    `talosctl -n {address} logs containerd`.";
const CHECK_TALOS_KUBELET_SERVICE: &str = "Check what the kubelet is waiting for: `talosctl -n {address} service \
    kubelet` and `talosctl -n {address} dmesg`.";
const FIND_HEAVY_CLIENT: &str = "If the API server's memory usage has grown, adding memory only delays the problem. \
    Use the audit log to find a client that lists or creates many objects, and stop that client.";
pub(crate) const FIX_SERVICE_ERROR: &str = "Fix the error that causes the service to exit, or revert the last change \
    to its version or configuration. The service restarts automatically.";
const CHECK_VIP_SETTINGS: &str = "Check that the VIP is configured for an interface that exists and that no Service \
    uses the same address. Then restart the VIP manager. If the endpoint is a load balancer, check the load balancer \
    instead.";
const FIX_IMAGE_PULL: &str = "Fix the failing image pull on {node}. Check the image name and tag, then DNS, \
    connectivity and credentials for the registry or mirror. The kubelet retries automatically.";
const FIX_POD_ERROR: &str =
    "Fix the error that the kubelet reports. The API server has not started, so it has no logs.";

/// The first entry for the conditions and the platform applies.
static STEPS_BY_CONDITION: &[ConditionSteps] = &[
    ConditionSteps {
        rules: &[&machine::frozen::RULE],
        conditions: &[ObservedNodeCondition::QemuUnresponsive],
        steps: &["If the host's storage works but {node} stays frozen, power-cycle {node}{how-to-reset}."],
        platforms: Platforms::All,
    },
    ConditionSteps {
        rules: &[&machine::disk_failing::RULE],
        conditions: &[ObservedNodeCondition::FilesystemErrorOnly],
        steps: &[
            "Run `defib snapshot`. If the filesystem is shut down or read-only and the other nodes are healthy, force \
             a reboot of {node}{how-to-reset}. A clean reboot may hang.",
            "If the filesystem does not mount or the error returns, repair the filesystem, update the kernel and test \
             the RAM. Replace the disk only if the kernel or SMART reports I/O errors.",
        ],
        platforms: Platforms::All,
    },
    ConditionSteps {
        rules: &[&machine::unreachable::RULE],
        conditions: &[ObservedNodeCondition::Upgrading],
        steps: &[
            "Do not upgrade other nodes. If {node} is still down 5 minutes after it reboots, check its console for a \
             boot error, a missing driver or a changed interface name or address.",
            "To roll back, power-cycle {node}{how-to-reset}. Then select the previous version in the boot menu.",
        ],
        platforms: Platforms::All,
    },
    ConditionSteps {
        rules: &[&machine::unreachable::RULE],
        conditions: &[ObservedNodeCondition::Resetting],
        steps: &[
            "{node} was being reset, which erases its configuration and data. If the reset was unintended, stop the \
             tool that triggered it.",
            "Check the console. The node may be in maintenance mode at another address. Apply its configuration again, \
             and restore an etcd snapshot if no member is left.",
        ],
        platforms: Platforms::TalosOnly,
    },
    ConditionSteps {
        rules: &[&machine::unreachable::RULE],
        conditions: &[ObservedNodeCondition::GoingDown],
        steps: &[
            "{node} was rebooting or shutting down. Give the node 5 minutes to boot, and watch its console. Find and \
             stop whatever triggered the shutdown before more nodes go down.",
            "If {node} is powered off, start it. If the boot is stuck, fix the error on the console and power-cycle \
             {node}{how-to-reset}. If the boot fails after an upgrade, select the previous version in the boot menu.",
        ],
        platforms: Platforms::All,
    },
    ConditionSteps {
        rules: &[&machine::unreachable::RULE],
        conditions: &[ObservedNodeCondition::VmRunning],
        steps: &[
            "The VM is running, so check its console. If the console shows a panic or a stuck boot, power-cycle \
             {node}{how-to-reset}.",
            "If the console looks normal, check the node's address, and the network and firewall between defib and \
             {address}: `ping {address}`.",
        ],
        platforms: Platforms::All,
    },
    ConditionSteps {
        rules: &[&machine::slow_to_start::RULE, &machine::booting::RULE],
        conditions: &[ObservedNodeCondition::NodeAccessDown],
        steps: &[
            "Check the console of {node} to see what the boot is waiting for, such as a disk, its encryption key, DNS \
             or time sync.",
            "If the boot is stuck, fix the cause and power-cycle {node}{how-to-reset}. After a failed upgrade, select \
             the previous version in the boot menu.",
        ],
        platforms: Platforms::All,
    },
    ConditionSteps {
        rules: &[&machine::slow_to_start::RULE, &machine::serving_but_boot_unfinished::RULE],
        conditions: &[ObservedNodeCondition::GoingDown],
        steps: &[
            "Find the task that is stuck, such as a drain, an image pull or an unmount: `talosctl -n {address} dmesg`.",
            "If the task stays stuck, confirm that the installer is not writing to the disk and that any other nodes \
             are healthy. Only then force a reboot of {node}{how-to-reset}.",
        ],
        platforms: Platforms::TalosOnly,
    },
    ConditionSteps {
        rules: &[&machine::kubelet_down::RULE],
        conditions: &[ObservedNodeCondition::Kubelet(ServiceState::Restarting)],
        steps: &[READ_TALOS_KUBELET_LOG, FIX_SERVICE_ERROR],
        platforms: Platforms::WithKubeadmSteps(&[READ_SERVICE_LOGS_STEP, FIX_SERVICE_ERROR]),
    },
    ConditionSteps {
        rules: &[&machine::kubelet_down::RULE],
        conditions: &[
            ObservedNodeCondition::Kubelet(ServiceState::Waiting),
            ObservedNodeCondition::Kubelet(ServiceState::Starting),
        ],
        steps: &[
            CHECK_TALOS_KUBELET_SERVICE,
            "If the kubelet ran before, check why it exited: `talosctl -n {address} logs kubelet`.",
        ],
        platforms: Platforms::WithKubeadmSteps(&[
            READ_SERVICE_LOGS_STEP,
            "Fix any recurring error in the logs. If there is none, check whether the service is waiting for its \
             datastore, etcd quorum, the server that it is joining or an image pull. If nothing is blocking the \
             service and the other nodes are healthy, restart the service.",
        ]),
    },
    ConditionSteps {
        rules: &[&machine::kubelet_down::RULE, &machine::slow_to_start::RULE, &machine::booting::RULE],
        conditions: &[ObservedNodeCondition::Kubelet(ServiceState::Preparing)],
        steps: &[
            CHECK_TALOS_KUBELET_SERVICE,
            "If the kubelet image is still being pulled, check that the tag is correct and that {node} can resolve and \
             reach the registry.",
        ],
        platforms: Platforms::TalosOnly,
    },
    ConditionSteps {
        rules: &[&machine::container_runtime_unhealthy::RULE],
        conditions: &[ObservedNodeCondition::RuntimeFailsToStartBesideQuorum],
        steps: &[
            READ_TALOS_RUNTIME_LOGS,
            "If the error names a setting, correct it. If the runtime's stored state is damaged, a reboot does not \
             help. The other etcd members have quorum, so you can wipe the EPHEMERAL partition. That erases the etcd \
             data and the local volumes on {node}.",
        ],
        platforms: Platforms::TalosOnly,
    },
    ConditionSteps {
        rules: &[&machine::container_runtime_unhealthy::RULE],
        conditions: &[ObservedNodeCondition::RuntimeFailsToStart],
        steps: &[
            READ_TALOS_RUNTIME_LOGS,
            "If the error names a setting, correct it. If the runtime's stored state is damaged, a reboot does not \
             help. Do not reset {node}, which may have the only good etcd data. Save that first: `talosctl -n \
             {address} read /var/lib/etcd/member/snap/db > etcd-{node}.db`. Then follow the disaster recovery guide of \
             Talos, which restores from that file.",
        ],
        platforms: Platforms::WithKubeadmSteps(&[
            READ_SERVICE_LOGS_STEP,
            "If the error names a setting, correct it. If the runtime cannot load its stored state, a restart does not \
             help. In that case, remove the entry named in the error, or move the runtime's data directory aside and \
             reboot {node}.",
        ]),
    },
    ConditionSteps {
        rules: &[&apiserver::oom_killed::RULE],
        conditions: &[ObservedNodeCondition::OomKillDespiteFreeMemory],
        steps: &[
            "{node} has free memory, so check what killed the process: `talosctl -n {address} dmesg`. If the Talos OOM \
             controller killed it, relax the trigger in `OOMConfig` or upgrade Talos. If the pod reached its memory \
             limit, raise the limit.",
            RESIZE_VM_STEP,
        ],
        platforms: Platforms::TalosOnly,
    },
    ConditionSteps {
        rules: &[&machine::memory_short::RULE],
        conditions: &[ObservedNodeCondition::ApiserverUsedMostMemory],
        steps: &[RESIZE_VM_STEP, FIND_HEAVY_CLIENT, RAISE_MEMORY_REQUEST_STEP],
        platforms: Platforms::WithKubeadmSteps(&[RESIZE_VM_STEP, FIND_HEAVY_CLIENT]),
    },
    ConditionSteps {
        rules: &[&machine::kubelet_down::RULE],
        conditions: &[ObservedNodeCondition::Kubelet(ServiceState::Stopping)],
        steps: &[
            "Look for a hung process or mount: `talosctl -n {address} dmesg`.",
            "If the kubelet stays in the Stopping state and the other nodes are healthy, force a reboot of \
             {node}{how-to-reset}.",
        ],
        platforms: Platforms::TalosOnly,
    },
    ConditionSteps {
        rules: &[&apiserver::down::RULE],
        conditions: &[ObservedNodeCondition::ApiserverPodNotStarted(PodStartFailureKind::ImageUnavailable)],
        steps: &[FIX_IMAGE_PULL, READ_TALOS_KUBELET_LOG],
        platforms: Platforms::WithKubeadmSteps(&[FIX_IMAGE_PULL, READ_SERVICE_LOGS_STEP]),
    },
    ConditionSteps {
        rules: &[&apiserver::down::RULE],
        conditions: &[ObservedNodeCondition::ApiserverPodNotStarted(PodStartFailureKind::PullingImage)],
        steps: &["If the image pull takes more than 5 minutes, check the connection from {node} to the registry."],
        platforms: Platforms::All,
    },
    ConditionSteps {
        rules: &[&apiserver::down::RULE],
        conditions: &[
            ObservedNodeCondition::ApiserverPodNotStarted(PodStartFailureKind::SandboxCreationFailed),
            ObservedNodeCondition::ApiserverPodNotStarted(PodStartFailureKind::ContainerCreationFailed),
            ObservedNodeCondition::ApiserverPodNotStarted(PodStartFailureKind::ContainerStartFailed),
            ObservedNodeCondition::ApiserverPodNotStarted(PodStartFailureKind::AdmissionRejected),
            ObservedNodeCondition::ApiserverPodNotStarted(PodStartFailureKind::InvalidManifest),
        ],
        steps: &[FIX_POD_ERROR, READ_TALOS_KUBELET_LOG],
        platforms: Platforms::WithKubeadmSteps(&[FIX_POD_ERROR, READ_SERVICE_LOGS_STEP]),
    },
    ConditionSteps {
        rules: &[&vip::lost::RULE, &vip::load_balancer_down::RULE],
        conditions: &[ObservedNodeCondition::VipMissingFromCertificate],
        steps: &[BYPASS_VIP_STEP, "Add {vip} to the SANs of the API server certificates, and reissue them."],
        platforms: Platforms::All,
    },
    ConditionSteps {
        rules: &[&vip::lost::RULE],
        conditions: &[ObservedNodeCondition::ForeignServerAtVip],
        steps: &[
            BYPASS_VIP_STEP,
            "Look up the MAC address of {vip} to find the host that uses it. If that host is your load balancer, check \
             its proxy. If a worker, a LoadBalancer Service or another device has the address, remove the address from \
             that host.",
        ],
        platforms: Platforms::All,
    },
    ConditionSteps {
        rules: &[&vip::lost::RULE],
        conditions: &[ObservedNodeCondition::VipAcceptsButHangs],
        steps: &[
            BYPASS_VIP_STEP,
            "Connections to {vip} open but carry no data. If the endpoint is a proxy, check its backends and \
             connection limit. Otherwise, look for asymmetric routing, a stateful firewall or a wrong MTU on the path.",
        ],
        platforms: Platforms::All,
    },
    ConditionSteps {
        rules: &[&vip::lost::RULE],
        conditions: &[ObservedNodeCondition::VipHolderReady],
        steps: &[
            BYPASS_VIP_STEP,
            "Check that the VIP is on the right interface, and that the router's ARP entry or BGP route for {vip} \
             points to the node that holds the VIP. If both are correct, look for a firewall or anti-spoofing rule.",
        ],
        platforms: Platforms::All,
    },
    ConditionSteps {
        rules: &[&vip::lost::RULE, &vip::flapping::RULE],
        conditions: &[ObservedNodeCondition::KubeVipFailing],
        steps: &[
            "Find a kube-vip container ID: `talosctl -n {addresses} containers -k`. Then check its logs: `talosctl -n \
             {address} logs -k ID`.",
            INTERPRET_VIP_LOG_STEP,
            BYPASS_VIP_STEP,
        ],
        platforms: Platforms::WithKubeadmSteps(&[READ_VIP_MANAGER_LOG_STEP, INTERPRET_VIP_LOG_STEP, BYPASS_VIP_STEP]),
    },
    ConditionSteps {
        rules: &[&vip::lost::RULE],
        conditions: &[ObservedNodeCondition::NoVipHolder],
        steps: &[BYPASS_VIP_STEP, READ_TALOS_VIP_LOG_STEP, CHECK_VIP_SETTINGS],
        platforms: Platforms::WithKubeadmSteps(&[BYPASS_VIP_STEP, READ_VIP_MANAGER_LOG_STEP, CHECK_VIP_SETTINGS]),
    },
];

impl DiagnosisRule {
    fn condition_steps(&self) -> impl Iterator<Item = &'static ConditionSteps> {
        STEPS_BY_CONDITION.iter().filter(|entry| entry.rules.iter().any(|rule| rule.name == self.name))
    }

    /// Returns one set of conditions for each list of steps that the rule has, so that tests can check all steps.
    pub fn condition_sets_for_step_variants(&self) -> impl Iterator<Item = &'static [ObservedNodeCondition]> {
        self.condition_steps().map(|entry| entry.conditions).chain([&[][..]])
    }

    /// Returns `None` if the rule's general steps apply.
    pub(super) fn steps_for_conditions(
        &self,
        conditions: &[ObservedNodeCondition],
        is_talos: bool,
    ) -> Option<&'static [&'static str]> {
        // Any other step might start etcd with the flag.
        if conditions.contains(&ObservedNodeCondition::ForcesNewEtcdCluster)
            && self.scope() == RuleScope::Node
            && self.severity != Severity::Advice
        {
            return Some(etcd::force_new_cluster::RULE.troubleshooting_steps);
        }
        let mut matching = self
            .condition_steps()
            .filter(|entry| entry.conditions.iter().any(|condition| conditions.contains(condition)));
        matching.find_map(|entry| match entry.platforms {
            Platforms::TalosOnly if !is_talos => None,
            Platforms::WithKubeadmSteps(steps) if !is_talos => Some(steps),
            _ => Some(entry.steps),
        })
    }
}
