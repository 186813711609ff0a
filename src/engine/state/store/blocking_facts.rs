//! Copies the [blocking evidence](crate::safety::blocking_evidence) out of the store, and back into a new one.

use std::time::Duration;

use super::ObservationStore;
use crate::observation::{DiskError, LifecycleStage, NodeName};
use crate::safety::blocking_evidence::{BlockingFact, FactKind};
use crate::time::MonotonicTime;

/// More than any limit on the moves of a VIP that is worth setting.
const MAX_VIP_MOVES: usize = 16;

impl ObservationStore {
    pub(crate) fn blocking_facts(&self, nodes: &[NodeName]) -> Vec<BlockingFact> {
        let mut facts = Vec::new();
        for node in nodes {
            self.add_lasting_facts(node, &mut facts);
            self.add_expiring_facts(node, &mut facts);
        }
        let of_cluster = |kind, at| BlockingFact { node: None, kind, at };
        facts.extend(self.etcd_membership.changed_at.map(|at| of_cluster(FactKind::MemberListChanged, at)));
        let moves = self.probe_history.known_vip_moves();
        facts.extend(moves.iter().rev().take(MAX_VIP_MOVES).rev().map(|at| of_cluster(FactKind::VipMoved, *at)));
        facts
    }

    fn add_lasting_facts(&self, node: &NodeName, facts: &mut Vec<BlockingFact>) {
        // A restored `running` would permit the start of a VM that was shut down while defib was not running.
        let blocks = |stage: &&LifecycleStage| {
            !stage.is_booting_or_running() && !matches!(stage, LifecycleStage::ManualChange(_))
        };
        let kinds = [
            self.last_lifecycle_stages.get(node).filter(blocks).cloned().map(FactKind::Stage),
            self.cordoned_nodes.contains(node).then_some(FactKind::Cordoned),
            self.nodes_forcing_new_etcd_cluster.contains(node).then_some(FactKind::ForcesNewEtcdCluster),
            (self.probe_history.last_known_vip_holder() == Some(node)).then_some(FactKind::HeldVip),
        ];
        let rejections = self.rejected_settings.get(node).into_iter().flatten();
        let rejections = rejections.map(|(program, error)| FactKind::RejectedSetting(*program, error.clone()));
        facts.extend(kinds.into_iter().flatten().chain(rejections).map(|kind| BlockingFact::lasting(node, kind)));
    }

    fn add_expiring_facts(&self, node: &NodeName, facts: &mut Vec<BlockingFact>) {
        let maintenance = self.cluster_api.get(node).filter(|(state, _)| {
            state.paused_resource_description.is_some()
                || state.is_remediation_requested
                || state.replacement_reason.is_some()
        });
        let other_host = self.last_unexpected_hostname_by_node.get(node);
        let kinds = [
            maintenance.map(|(state, at)| (FactKind::ClusterApi(state.clone()), *at)),
            other_host.map(|(name, at)| (FactKind::OtherHost(name.clone()), *at)),
            self.etcd_access_failures.last_lasting_failure_at(node).map(|at| (FactKind::EtcdAccessFailure, at)),
            self.apiserver_exits.repeated_exit(node).map(|(exit, at)| (FactKind::RepeatedExit(exit), at)),
            self.probe_history.powered_off_at.get(node).map(|at| (FactKind::PoweredOff, *at)),
        ];
        let disk_errors = self.disk_errors(node).into_iter();
        let disk_errors = disk_errors
            .map(|(error, at)| (FactKind::DiskError(DiskError { age: Duration::ZERO, ..error.clone() }), at));
        let kinds = kinds.into_iter().flatten().chain(disk_errors);
        facts.extend(kinds.map(|(kind, at)| BlockingFact::expiring(node, kind, at)));
    }

    pub(crate) fn restore_fact(&mut self, BlockingFact { node, kind, at }: BlockingFact, now: MonotonicTime) {
        let node = node.unwrap_or_default();
        match kind {
            FactKind::Stage(stage) => _ = self.last_lifecycle_stages.insert(node, stage),
            FactKind::Cordoned => _ = self.cordoned_nodes.insert(node),
            FactKind::ForcesNewEtcdCluster => _ = self.nodes_forcing_new_etcd_cluster.insert(node),
            FactKind::HeldVip => self.probe_history.restored_vip_holder = Some(node),
            FactKind::RejectedSetting(program, error) => {
                self.rejected_settings.get_or_default(&node).push((program, error));
            }
            FactKind::DiskError(error) => self.restored_disk_errors.get_or_default(&node).push((error, at)),
            FactKind::ClusterApi(state) => _ = self.cluster_api.insert(node, (state, at)),
            FactKind::EtcdAccessFailure => self.etcd_access_failures.restore_failure(node, at),
            FactKind::RepeatedExit(exit) => self.apiserver_exits.restore_repeated_exit(node, exit, at, now),
            FactKind::OtherHost(name) => _ = self.last_unexpected_hostname_by_node.insert(node, (name, at)),
            FactKind::PoweredOff => _ = self.probe_history.powered_off_at.insert(node, at),
            FactKind::MemberListChanged => self.etcd_membership.changed_at = Some(at),
            FactKind::VipMoved => self.probe_history.restored_vip_moves.push(at),
            // These are about past runs.
            FactKind::RegressionCheck(_) | FactKind::Repaired { .. } => {}
        }
    }
}
