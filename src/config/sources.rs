//! Which kinds of probe a cluster's configuration allows. The engine's settings and the observer both use this.

use defib_engine::observation::{Needs, PROBES, ProbeSpec, SpeaksFor};

use super::Cluster;

impl Cluster {
    /// The kinds of probe that this configuration allows, in order. Every other kind is missing.
    pub fn sources(&self) -> impl Iterator<Item = &'static ProbeSpec> {
        PROBES.iter().filter(|spec| match spec.speaks_for {
            SpeaksFor::Vip => self.vip.is_some() && self.gives(spec.needs),
            SpeaksFor::Observer => false,
            SpeaksFor::Node | SpeaksFor::NodesOfHost | SpeaksFor::Cluster => self.gives(spec.needs),
        })
    }

    /// The kinds of probe without a credential here, which can still check whether a port accepts connections.
    pub fn ports_alone(&self) -> impl Iterator<Item = &'static ProbeSpec> {
        let connects = |spec: &&ProbeSpec| spec.kind.connects_alone() && !self.gives(spec.needs);
        PROBES.iter().filter(connects).filter(|spec| spec.speaks_for != SpeaksFor::Vip || self.vip.is_some())
    }

    /// Whether the configuration has what a probe needs.
    pub fn gives(&self, needs: Needs) -> bool {
        match needs {
            Needs::Nothing | Needs::Program => true,
            Needs::Credential => self.kubernetes.is_some() || self.etcd.is_some() || self.talos.is_some(),
            Needs::Kubernetes => self.kubernetes.is_some(),
            Needs::Talos => self.talos.is_some(),
            Needs::Etcd => self.etcd.is_some(),
            Needs::EtcdOrTalos => self.etcd.is_some() || self.talos.is_some(),
            Needs::KubernetesOrEtcd => self.kubernetes.is_some() || self.etcd.is_some(),
            Needs::EtcdMetrics => self.etcd_metrics.is_some(),
            Needs::Snapshots => self.snapshots.is_some(),
            Needs::Hypervisor => self.hypervisor.is_some(),
            Needs::Logs => self.logs.is_some() && self.talos.is_some(),
            Needs::ClusterApi => self.cluster_api.is_some(),
        }
    }
}
