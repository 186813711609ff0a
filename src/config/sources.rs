//! Which kinds of probe a cluster's configuration allows. The engine's settings and the observer both use this.

use defib_engine::observation::{PROBES, ProbeRequirement, ProbeScope, ProbeSpec};

use super::Cluster;

impl Cluster {
    /// The kinds of probe that this configuration allows, in order. Every other kind is missing.
    pub fn sources(&self) -> impl Iterator<Item = &'static ProbeSpec> {
        PROBES.iter().filter(|spec| match spec.scope {
            ProbeScope::Vip => self.vip.is_some() && self.gives(spec.requires),
            ProbeScope::Observer => false,
            ProbeScope::Node | ProbeScope::NodesOfHost | ProbeScope::Cluster => self.gives(spec.requires),
        })
    }

    /// The kinds of probe without a credential here, which can still check whether a port accepts connections.
    pub fn ports_alone(&self) -> impl Iterator<Item = &'static ProbeSpec> {
        let connects = |spec: &&ProbeSpec| spec.kind.works_without_credential() && !self.gives(spec.requires);
        PROBES.iter().filter(connects).filter(|spec| spec.scope != ProbeScope::Vip || self.vip.is_some())
    }

    /// Whether the configuration has what a probe needs.
    pub fn gives(&self, needs: ProbeRequirement) -> bool {
        match needs {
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
            ProbeRequirement::Logs => self.logs.is_some() && self.talos.is_some(),
            ProbeRequirement::ClusterApi => self.cluster_api.is_some(),
        }
    }
}
