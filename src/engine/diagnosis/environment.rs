//! The facts about a cluster that decide which findings can open and which troubleshooting steps apply.

use super::{DiagnosisRule, RuleTag};
use crate::interface::settings::{ClusterSettings, ControlPlaneTopology, Datastore, NodeRoles};
use crate::observation::{ProbeConfigPrerequisite, ProbeKind};
use crate::platform::Platform;

/// The facts about a cluster that decide which steps apply. The default is kubeadm with stacked etcd.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterEnvironment {
    pub platform: Platform,
    pub datastore_location: DatastoreLocation,
    /// `false` also for a Talos cluster that defib monitors with only a kubeconfig.
    pub has_talos_credential: bool,
    pub uses_ssh: bool,
    /// defib uses the operator's kubeconfig, and has no credential of its own.
    pub uses_kubectl_credential: bool,
    pub has_proxmox: bool,
}

/// Where an operator finds the datastore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DatastoreLocation {
    /// The distribution runs etcd next to each API server.
    #[default]
    Stacked,
    /// A systemd service runs etcd next to each of kubeadm's API servers, as with kubespray.
    HostService,
    /// etcd runs elsewhere, or defib does not know where. Nothing is known about how it was installed.
    External,
    /// There is no etcd.
    Sql,
}

impl ClusterEnvironment {
    /// The environment of the simulator.
    pub const TALOS_ON_PROXMOX: ClusterEnvironment = ClusterEnvironment {
        platform: Platform::Talos,
        datastore_location: DatastoreLocation::Stacked,
        has_talos_credential: true,
        uses_ssh: false,
        uses_kubectl_credential: false,
        has_proxmox: true,
    };

    /// Returns the environment of a cluster without a Talos credential or a hypervisor.
    pub fn new(platform: Platform, topology: &ControlPlaneTopology) -> ClusterEnvironment {
        let has_separate_roles = topology.node_roles.values().any(|roles| *roles != NodeRoles::Stacked);
        // defib cannot monitor the etcd of k0s, which listens only on loopback, but that etcd is still stacked.
        let is_stacked_k0s = platform == Platform::K0s && !has_separate_roles;
        let datastore_location = if topology.datastore == Some(Datastore::Sql) {
            DatastoreLocation::Sql
        } else if platform == Platform::Kubeadm && topology.is_etcd_service && topology.is_stacked() {
            DatastoreLocation::HostService
        } else if platform == Platform::Talos || is_stacked_k0s || topology.is_stacked() {
            DatastoreLocation::Stacked
        } else {
            DatastoreLocation::External
        };
        ClusterEnvironment { platform, datastore_location, ..ClusterEnvironment::default() }
    }

    pub fn from_settings(settings: &ClusterSettings) -> ClusterEnvironment {
        ClusterEnvironment {
            has_talos_credential: settings.enabled_probes.contains(&ProbeKind::NodeServices)
                && settings.ssh_access.is_none(),
            uses_ssh: settings.ssh_access.is_some(),
            has_proxmox: settings.enabled_probes.contains(&ProbeKind::HypervisorVm),
            ..ClusterEnvironment::new(settings.platform, &settings.topology)
        }
    }

    /// Returns every possible environment, so that tests can check all steps.
    pub fn all() -> Vec<ClusterEnvironment> {
        use DatastoreLocation::{External, HostService, Sql, Stacked};
        let mut all = Vec::new();
        for has_proxmox in [true, false] {
            all.push(ClusterEnvironment { has_proxmox, ..ClusterEnvironment::TALOS_ON_PROXMOX });
            for platform in Platform::ALL {
                let locations = match platform {
                    Platform::Talos => &[Stacked][..],
                    Platform::Kubeadm => &[Stacked, HostService, External, Sql],
                    _ => &[Stacked, External, Sql],
                };
                for &datastore_location in locations {
                    let environment =
                        ClusterEnvironment { platform, datastore_location, has_proxmox, ..Default::default() };
                    all.extend([environment, ClusterEnvironment { uses_kubectl_credential: true, ..environment }]);
                    if platform.kubelet_unit().is_some() {
                        all.push(ClusterEnvironment { uses_ssh: true, ..environment });
                    }
                }
            }
        }
        all
    }

    /// Returns the platform whose commands apply to etcd.
    pub fn etcd_platform(self) -> Platform {
        if self.datastore_location == DatastoreLocation::Stacked { self.platform } else { Platform::Other }
    }
}

/// Applies [`name_kubelet_service`] to the title of `kubelet-down`.
pub fn adapt_title_to_platform(title: String, rule_name: &str, platform: Option<Platform>) -> String {
    if rule_name == super::machine::kubelet_down::RULE.name { name_kubelet_service(title, platform) } else { title }
}

/// Replaces "the kubelet" with the k3s or RKE2 service, which runs much more than the kubelet.
pub fn name_kubelet_service(text: String, platform: Option<Platform>) -> String {
    let unit = platform.filter(|platform| platform.is_k3s_or_rke2()).and_then(Platform::kubelet_unit);
    match unit.and_then(|unit| unit.strip_suffix(".service")) {
        Some(service) => text.replacen("the kubelet", &format!("the {service} service"), 1),
        None => text,
    }
}

impl DiagnosisRule {
    /// Whether the finding can open with the datastore and the node access of this environment.
    pub fn can_open_in(&self, environment: ClusterEnvironment) -> bool {
        if self.has_tag(RuleTag::RequiresSqlDatastore) {
            return environment.datastore_location == DatastoreLocation::Sql;
        }
        if self.has_tag(RuleTag::RequiresTalos) {
            return environment.has_talos_credential;
        }
        if self.has_tag(RuleTag::RequiresSsh) {
            return environment.uses_ssh;
        }
        let is_from_node = |kind: &ProbeKind| {
            let requirement = kind.spec().config_prerequisite;
            matches!(requirement, ProbeConfigPrerequisite::NodeAccess | ProbeConfigPrerequisite::LogReceiver)
        };
        let needs_node_access = self.has_tag(RuleTag::RequiresNodeAccess)
            || !self.probe_kinds.is_empty() && self.probe_kinds.iter().all(is_from_node);
        !needs_node_access || environment.has_talos_credential || environment.uses_ssh
    }
}
