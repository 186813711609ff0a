//! Which kinds of probe a cluster's configuration allows. The engine's settings and the observer both use this.

use defib_engine::observation::{PROBES, ProbeRequirement, ProbeScope, ProbeSpec};
use defib_engine::platform::Platform;

use super::ClusterConfig;

impl ClusterConfig {
    /// Returns the probe kinds that this configuration enables, in order. All other kinds are unavailable.
    pub fn enabled_probes(&self) -> impl Iterator<Item = &'static ProbeSpec> {
        PROBES.iter().filter(|spec| match spec.scope {
            ProbeScope::Vip => self.vip.is_some() && self.satisfies(spec.requires),
            ProbeScope::Observer => false,
            ProbeScope::Node | ProbeScope::NodesOfHost | ProbeScope::Cluster => self.satisfies(spec.requires),
        })
    }

    /// Returns the probe kinds that lack a credential but can still check whether a port accepts connections.
    pub fn port_only_probes(&self) -> impl Iterator<Item = &'static ProbeSpec> {
        let is_port_only = |spec: &&ProbeSpec| spec.kind.works_without_credential() && !self.satisfies(spec.requires);
        PROBES.iter().filter(is_port_only).filter(|spec| spec.scope != ProbeScope::Vip || self.vip.is_some())
    }

    /// Returns the platform of the cluster's nodes, judging by the credentials.
    pub fn platform(&self) -> Platform {
        if self.talos.is_some() { Platform::Talos } else { Platform::Kubeadm }
    }

    /// Whether the configuration has what a probe needs.
    pub fn satisfies(&self, requirement: ProbeRequirement) -> bool {
        match requirement {
            ProbeRequirement::Nothing | ProbeRequirement::Daemon => true,
            ProbeRequirement::Credential => self.kubernetes.is_some() || self.etcd.is_some() || self.talos.is_some(),
            ProbeRequirement::Kubernetes => self.kubernetes.is_some(),
            ProbeRequirement::Talos => self.talos.is_some(),
            ProbeRequirement::Etcd => self.etcd.is_some(),
            ProbeRequirement::EtcdOrTalos => self.etcd.is_some() || self.talos.is_some(),
            ProbeRequirement::KubernetesOrEtcd => self.kubernetes.is_some() || self.etcd.is_some(),
            ProbeRequirement::EtcdMetrics => self.etcd_metrics.is_some(),
            ProbeRequirement::Snapshots => self.snapshots.is_some(),
            ProbeRequirement::Hypervisor => self.hypervisor.is_some(),
            ProbeRequirement::Logs => self.logs_dir.is_some() && self.talos.is_some(),
            ProbeRequirement::ClusterApi => self.cluster_api.is_some(),
        }
    }
}
