//! What defib has seen of the programs that move the VIP: kube-vip's lease, and the VIP settings of Talos.

use std::collections::VecDeque;
use std::time::Duration;

use crate::observation::{
    ComponentReport, ControlPlaneObjects, KubeletReport, NodeName, NodeProgram, Observation, PodContainer, ProbeData,
    ProbeOutcome, SettingName, VipLease,
};
use crate::state::node_map::NodeMap;
use crate::state::probe_history::ProbeHistory;
use crate::time::{MonotonicTime, SignedMonotonicTime};

/// The highest threshold of `vip-flapping`.
const MAX_LEASE_MOVES: usize = 32;
const DEFAULT_LEASE_DURATION: Duration = Duration::from_secs(15);
/// A standby reads the lease at least every 5 s.
const TAKEOVER_MARGIN: Duration = Duration::from_secs(10);
/// A request to an API server that was not ready takes this long to time out.
const KUBE_VIP_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// If an API server's own lease is older, no program can write.
const MAX_APISERVER_LEASE_AGE: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default)]
pub(crate) struct VipManagerHistory {
    pub(crate) was_lease_renewed: bool,
    lease_transitions: Option<u64>,
    /// When the lease got a new holder, oldest first.
    lease_moves: VecDeque<MonotonicTime>,
    instances: NodeMap<KubeVipInstance>,
    /// Whether each Talos node's configuration has a VIP.
    pub(crate) has_talos_vip: NodeMap<bool>,
}

/// A standby that hangs looks like one that works, except while the lease is free. That is remembered.
#[derive(Clone, Debug, Default)]
struct KubeVipInstance {
    container_id: Option<String>,
    /// The last renewal of a lease that this container should have taken.
    ignored_lease_of: Option<SignedMonotonicTime>,
    /// Its log ends before that. A kube-vip that works logs each error and each new holder.
    is_silent: bool,
}

/// A kube-vip that works takes a lease at most this long after its last renewal, or after its own start.
pub(crate) fn takeover_time(lease: &VipLease) -> Duration {
    lease.duration.unwrap_or_default() + TAKEOVER_MARGIN
}

/// Likewise, after its API server has become ready. Without a lease, kube-vip's default duration applies.
pub(crate) fn takeover_time_after_outage(lease: Option<&VipLease>) -> Duration {
    lease.map_or(DEFAULT_LEASE_DURATION + TAKEOVER_MARGIN, takeover_time) + KUBE_VIP_REQUEST_TIMEOUT
}

/// Whether the lease has been free for too long, although the node's API server can write.
pub(crate) fn is_overdue(lease: &VipLease, report: &KubeletReport) -> bool {
    lease.renewal_age >= takeover_time(lease)
        && report.apiserver_lease_age.is_none_or(|age| age <= MAX_APISERVER_LEASE_AGE)
}

impl VipManagerHistory {
    pub(super) fn record(&mut self, observation: &Observation, history: &ProbeHistory) {
        match (&observation.outcome, observation.target.node()) {
            (ProbeOutcome::Succeeded(ProbeData::ControlPlaneObjects(objects)), _) => {
                self.record_lease(objects.vip_lease.as_ref(), observation.finished_at);
                self.record_standbys(objects, history, observation.finished_at);
            }
            (ProbeOutcome::Succeeded(ProbeData::NodeContainers(containers)), Some(node)) => {
                let is_kube_vip = |it: &&PodContainer| it.is_running && it.name == NodeProgram::KubeVip.name();
                let id = containers.iter().find(is_kube_vip).map(|container| &container.id);
                let instance = self.instances.get_or_default(node);
                if instance.container_id.as_ref() != id {
                    *instance = KubeVipInstance { container_id: id.cloned(), ..KubeVipInstance::default() };
                }
            }
            _ => {}
        }
    }

    fn record_lease(&mut self, lease: Option<&VipLease>, at: MonotonicTime) {
        self.was_lease_renewed = lease.is_some_and(|lease| self.was_lease_renewed || !lease.is_expired());
        let before = std::mem::replace(&mut self.lease_transitions, lease.map(|lease| lease.transitions));
        let moves = before.zip(self.lease_transitions).map_or(0, |(before, now)| now.saturating_sub(before));
        self.lease_moves.extend((0..moves).take(MAX_LEASE_MOVES).map(|_| at));
        self.lease_moves.drain(..self.lease_moves.len().saturating_sub(MAX_LEASE_MOVES));
    }

    fn record_standbys(&mut self, objects: &ControlPlaneObjects, history: &ProbeHistory, at: MonotonicTime) {
        let Some(lease) = &objects.vip_lease else { return };
        for (node, report) in &objects.kubelets {
            let Some(instance) = self.instances.get_mut(node) else { continue };
            let was_ready = |since| at.duration_since(since) >= takeover_time_after_outage(Some(lease));
            if report.holds_vip_lease {
                (instance.ignored_lease_of, instance.is_silent) = (None, false);
            } else if is_overdue(lease, report) && history.apiserver_ready_since(node).is_some_and(was_ready) {
                instance.ignored_lease_of.get_or_insert(SignedMonotonicTime::from(at).earlier_by(lease.renewal_age));
            }
        }
    }

    pub(crate) fn record_report(&mut self, node: &NodeName, report: &ComponentReport, read_at: MonotonicTime) {
        if let Some(setting) = report.settings.iter().find(|setting| setting.name == SettingName::Vip) {
            self.has_talos_vip.insert(node.clone(), !setting.value.is_empty());
        }
        let log = report.logs.iter().find(|log| log.program == NodeProgram::KubeVip);
        if let Some((instance, log)) = self.instances.get_mut(node).zip(log) {
            let last_line_at = SignedMonotonicTime::from(read_at).earlier_by(log.last_line_age);
            instance.ignored_lease_of.take_if(|renewed_at| last_line_at > *renewed_at);
            instance.is_silent = instance.ignored_lease_of.is_some();
        }
    }

    pub(crate) fn ran_kube_vip(&self, node: &NodeName) -> bool {
        self.instances.get(node).is_some_and(|instance| instance.container_id.is_some())
    }

    /// If the node's kube-vip has shown no sign of life since it left an expired lease alone, returns when that lease
    /// was last renewed.
    pub(crate) fn kube_vip_hung_since(&self, node: &NodeName) -> Option<SignedMonotonicTime> {
        self.instances.get(node).filter(|instance| instance.is_silent)?.ignored_lease_of
    }

    /// Returns how often the lease has got a new holder. `None` unless kube-vip uses it.
    pub(crate) fn lease_move_count_since(&self, from: MonotonicTime) -> Option<usize> {
        self.was_lease_renewed.then(|| self.lease_moves.iter().filter(|at| **at >= from).count())
    }
}
