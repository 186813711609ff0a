//! Which kinds of probe a cluster's configuration allows. The engine's settings and the probing code both use this.

use defib_engine::interface::settings::Datastore;
use defib_engine::observation::{PROBES, ProbeConfigPrerequisite, ProbeKind, ProbeScope, ProbeSpec};
use defib_engine::platform::Platform;

use super::ClusterConfig;

impl ClusterConfig {
    /// Returns the probe kinds that this configuration enables, in order. All other kinds are unavailable.
    pub fn enabled_probes(&self) -> impl Iterator<Item = &'static ProbeSpec> {
        self.applicable_probes().filter(|spec| match spec.scope {
            ProbeScope::Vip => self.vip.is_some() && self.meets_probe_prerequisite(spec.config_prerequisite),
            // Network checks belong to no cluster.
            ProbeScope::DefibNetwork => false,
            ProbeScope::Node | ProbeScope::AllNodesOnHypervisorHost | ProbeScope::Cluster => {
                self.meets_probe_prerequisite(spec.config_prerequisite)
            }
        })
    }

    /// Returns the probe kinds that lack a credential but can still check whether a port accepts connections.
    pub fn port_only_probes(&self) -> impl Iterator<Item = &'static ProbeSpec> {
        let is_port_only = |spec: &&ProbeSpec| {
            spec.kind.works_without_credential() && !self.meets_probe_prerequisite(spec.config_prerequisite)
        };
        self.applicable_probes().filter(is_port_only).filter(|spec| spec.scope != ProbeScope::Vip || self.vip.is_some())
    }

    /// Returns the probe kinds whose server exists in this cluster, at an address that defib knows.
    fn applicable_probes(&self) -> impl Iterator<Item = &'static ProbeSpec> {
        let topology = self.topology();
        // The certificate probe needs a node's own address, which is unknown if only a kubeconfig's server is known.
        let lacks_address = |kind| kind == ProbeKind::Certificates && self.is_endpoint_only();
        // `None` asks whether any node has the probed server.
        PROBES.iter().filter(move |spec| topology.has_probe_target(None, spec.kind) && !lacks_address(spec.kind))
    }

    /// Returns the configured distribution, or else the one that the credentials suggest.
    pub fn platform(&self) -> Platform {
        let assumed = if self.talos_credential.is_some() { Platform::Talos } else { Platform::Kubeadm };
        self.distribution.unwrap_or(assumed)
    }

    /// Whether the configuration has what a probe needs.
    pub fn meets_probe_prerequisite(&self, prerequisite: ProbeConfigPrerequisite) -> bool {
        match prerequisite {
            ProbeConfigPrerequisite::NoCredentialNeeded | ProbeConfigPrerequisite::DefibDaemonRunning => true,
            ProbeConfigPrerequisite::AnyCredential => {
                self.kubernetes_credential.is_some()
                    || self.etcd_credential.is_some()
                    || self.talos_credential.is_some()
            }
            ProbeConfigPrerequisite::KubernetesCredential | ProbeConfigPrerequisite::KubernetesObjectAccess => {
                self.kubernetes_credential.is_some()
            }
            ProbeConfigPrerequisite::NodeAccess => self.talos_credential.is_some() || self.ssh.is_some(),
            ProbeConfigPrerequisite::SshAccess => self.ssh.is_some(),
            ProbeConfigPrerequisite::EtcdCredential => self.etcd_credential.is_some(),
            ProbeConfigPrerequisite::EtcdOrTalosCredential => {
                self.etcd_credential.is_some() || self.talos_credential.is_some()
            }
            ProbeConfigPrerequisite::KubernetesOrEtcdCredential => {
                self.kubernetes_credential.is_some() || self.etcd_credential.is_some()
            }
            ProbeConfigPrerequisite::EtcdMetricsPort => self.etcd_metrics.is_some(),
            ProbeConfigPrerequisite::SnapshotSchedule => self.snapshot_schedule.is_some(),
            ProbeConfigPrerequisite::Hypervisor => self.hypervisor.is_some(),
            ProbeConfigPrerequisite::LogReceiver => {
                self.journal_dir_if_receiving_logs.is_some() && self.talos_credential.is_some()
            }
            ProbeConfigPrerequisite::ClusterApiManagementCluster => self.cluster_api.is_some(),
            ProbeConfigPrerequisite::SqlDatastore => {
                self.kubernetes_credential.is_some() && self.datastore == Some(Datastore::Sql)
            }
            ProbeConfigPrerequisite::FenceAgent => self.nodes.iter().any(|node| node.fence.is_some()),
        }
    }
}
