//! The settings of a node that belong to no program's main configuration. They hold no secret values.

use std::fmt;
use std::time::Duration;

use super::NodeProgram;

/// A setting that could not be read is left out of the report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSetting {
    pub name: SettingName,
    /// Empty if the node does not have the setting.
    pub value: String,
    /// `None` if the node does not say when it changed.
    pub modified_age: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SettingName {
    Swap,
    Selinux,
    CgroupVersion,
    KubeletCgroupDriver,
    RuntimeCgroupDriver,
    ProxyVariables,
    /// Talos's ingress firewall.
    Firewall,
    /// The addresses that Talos manages as a VIP.
    Vip,
    /// The keys and certificates that Talos gives the static pods.
    Secrets,
    /// The authentication, authorization, audit, admission and scheduler configuration of Talos's static pods.
    /// Talos publishes one version for all of them, whose parts differ between releases.
    PolicyFiles,
    /// A file below `/etc/kubernetes`, by its path.
    File(String),
}

impl SettingName {
    /// Parses the name that the node script prints.
    pub fn from_keyword(keyword: &str) -> Option<SettingName> {
        Some(match keyword {
            "swap" => SettingName::Swap,
            "selinux" => SettingName::Selinux,
            "cgroup-version" => SettingName::CgroupVersion,
            "kubelet-cgroup-driver" => SettingName::KubeletCgroupDriver,
            "runtime-cgroup-driver" => SettingName::RuntimeCgroupDriver,
            "proxy-variables" => SettingName::ProxyVariables,
            _ => return None,
        })
    }

    /// Whether the value only tells one content from another.
    pub fn has_opaque_value(&self) -> bool {
        matches!(self, SettingName::Firewall | SettingName::File(_)) || self.is_counter()
    }

    /// Whether the value is a version number that starts again at each boot.
    pub fn is_counter(&self) -> bool {
        matches!(self, SettingName::Secrets | SettingName::PolicyFiles)
    }

    /// Whether the Talos machine configuration decides it.
    pub fn is_from_machine_config(&self) -> bool {
        matches!(self, SettingName::Firewall | SettingName::Vip) || self.is_counter()
    }

    /// Returns the only program that reads it, if that is known.
    pub fn program(&self) -> Option<NodeProgram> {
        use NodeProgram::{Apiserver, ControllerManager, Etcd, KubeVip, Kubelet, Scheduler};
        // The first match counts, so `apiserver-etcd-client.key` is the API server's.
        let by_path = [
            ("apiserver", Apiserver),
            ("etcd", Etcd),
            ("kubelet", Kubelet),
            ("scheduler", Scheduler),
            ("controller-manager", ControllerManager),
            ("/pki/sa.", Apiserver),
        ];
        match self {
            SettingName::Vip => Some(KubeVip),
            SettingName::Secrets | SettingName::PolicyFiles => Some(Apiserver),
            SettingName::File(path) => {
                by_path.into_iter().find_map(|(part, owner)| path.contains(part).then_some(owner))
            }
            _ => None,
        }
    }
}

impl fmt::Display for SettingName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SettingName::Swap => "swap",
            SettingName::Selinux => "the SELinux mode",
            SettingName::CgroupVersion => "the cgroup version",
            SettingName::KubeletCgroupDriver => "the kubelet's cgroup driver",
            SettingName::RuntimeCgroupDriver => "the container runtime's cgroup driver",
            SettingName::ProxyVariables => "the proxy environment",
            SettingName::Firewall => "the firewall",
            SettingName::Vip => "the VIP",
            SettingName::Secrets => "a Kubernetes key or certificate",
            SettingName::PolicyFiles => "the authentication, authorization, audit, admission or scheduler policy",
            SettingName::File(path) => path,
        })
    }
}
