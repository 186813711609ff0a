//! Probe bursts: when defib suspects a fault or a target has just failed, it sends extra probes at short intervals to
//! confirm or rule out the fault quickly.
//!
//! A dropped connection starts a *narrow* burst, which repeats one probe. A failure makes it *wide*. A wide burst
//! probes the failed target again, and everything related whose last result is older than [`REPROBE_AGE`]: the target's
//! other probe kinds, its peers, the VIP, and defib's own connectivity, in case defib is cut off. A successful
//! result ends the burst. Only a change starts one, so a lasting outage costs no more than the regular probes.
//!
//! The hypervisor of a failed machine is probed once: it responds when the machine does not, but is itself under load
//! in such outages. The machine's metrics, its kernel log and etcd's metrics are also probed once: they show the cause,
//! and a freezing machine may not respond at their next interval. Without node access, a closed etcd port also makes
//! defib read the metrics of the other members once, which confirm that the member has exited.
//!
//! Over SSH, each request starts processes on a node that may be short of CPU. If such a probe last succeeded, it is
//! sent only to the burst's target, and only in the last round, when the runtime has recorded a container's exit. A
//! failed one is repeated as usual, so that packet loss is not mistaken for an unreachable machine.
//!
//! Limits: [`ROUND_OFFSETS`] rounds per burst, [`MAX_BURSTS`] bursts per target within [`BURST_WINDOW`], and
//! [`ProbeRateLimiter`] for all clusters together. Beyond these, the regular interval applies. This module does not
//! evaluate the results.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::interface::settings::ClusterSettings;
use crate::observation::{
    ClusterId, Observation, ProbeConfigPrerequisite, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, ProbeTarget,
    UnknownStateCause,
};
use crate::state::store::ObservationStore;
use crate::time::{ClockReading, MonotonicTime};

/// The times of a burst's rounds, relative to its start.
const ROUND_OFFSETS: [Duration; 5] = [
    Duration::ZERO,
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(200),
    Duration::from_millis(400),
];
/// The index of the round that may read the peers' etcd metrics. The peers have noticed a closed connection by then.
const PEER_METRICS_ROUND: usize = 2;
/// A wide burst repeats the probes that were sent longer ago than this.
const REPROBE_AGE: Duration = Duration::from_millis(500);
/// The maximum number of bursts per target within [`BURST_WINDOW`].
const MAX_BURSTS: usize = 3;
/// The window for [`MAX_BURSTS`].
const BURST_WINDOW: Duration = Duration::from_secs(10);
/// How often to check whether an expired certificate was renewed.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The rate per second and the bucket size for the probes of all bursts together.
const MAX_PROBES_PER_SEC: u64 = 128;

/// The probe kinds that show immediately whether something is alive. Excludes the kubelet log, metrics and credentials.
const LIVENESS_PROBES: [ProbeKind; 6] = [
    ProbeKind::NodeServices,
    ProbeKind::NodeContainers,
    ProbeKind::EtcdStatus,
    ProbeKind::EtcdReadSerializable,
    ProbeKind::EtcdReadLinearizable,
    ProbeKind::Apiserver,
];

/// The probe kinds that show why something failed. They cost more, so a burst sends them once and only to its target.
const DIAGNOSTIC_PROBES: [ProbeKind; 3] = [ProbeKind::MachineMetrics, ProbeKind::KernelLog, ProbeKind::EtcdMetrics];

/// The liveness probes that use node access.
const NODE_ACCESS_PROBES: [ProbeKind; 2] = [ProbeKind::NodeServices, ProbeKind::NodeContainers];

/// The bursts of one cluster.
#[derive(Debug, Default)]
pub(crate) struct BurstScheduler {
    active: BTreeMap<ProbeTarget, ProbeBurst>,
    /// The start times of each target's most recent bursts.
    recent_starts: BTreeMap<ProbeTarget, [Option<MonotonicTime>; MAX_BURSTS]>,
    /// When a burst last sent [`DIAGNOSTIC_PROBES`] to a node. They are not repeated within [`BURST_WINDOW`].
    diagnostic_probes_sent_at: BTreeMap<ProbeTarget, MonotonicTime>,
    /// When the certificates of a node with an expired certificate were last probed.
    renewal_checked_at: BTreeMap<ProbeTarget, MonotonicTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BurstScope {
    /// Repeats only the probe that triggered the burst.
    Narrow,
    /// Also probes everything related to the target.
    Wide,
}

#[derive(Debug)]
struct ProbeBurst {
    /// The probe whose success ends the burst. `None` if a diagnosis rule started the burst, not a failed probe.
    trigger: Option<ProbeKind>,
    started_at: MonotonicTime,
    /// An index into [`ROUND_OFFSETS`].
    next_round: usize,
    scope: BurstScope,
    hypervisor_probed: bool,
    peer_metrics_considered: bool,
}

impl BurstScheduler {
    /// Starts a narrow burst because an open connection to this target was dropped.
    pub(crate) fn on_connection_lost(&mut self, target: ProbeTarget, kind: ProbeKind, now: MonotonicTime) {
        if is_liveness_probe(kind) {
            self.start_burst(target, Some(kind), BurstScope::Narrow, now);
        }
    }

    /// Updates the bursts from an observation and the previous one of the same probe.
    pub(crate) fn on_observation(
        &mut self,
        observation: &Observation,
        previous: Option<&Observation>,
        now: MonotonicTime,
    ) {
        let target = &observation.target;
        let kind = observation.kind;
        if !is_liveness_probe(kind) {
            return;
        }
        if has_probe_failed(&observation.outcome) {
            if let Some(burst) = self.active.get_mut(target) {
                // The suspicion is confirmed: restart the burst as a wide one.
                if burst.scope == BurstScope::Narrow {
                    burst.next_round = 0;
                }
                burst.scope = BurstScope::Wide;
            } else if previous.is_some_and(|previous| {
                has_target_answered(&previous.outcome) || previous.outcome.is_due_to_defib_overload()
            }) {
                self.start_burst(target.clone(), Some(kind), BurstScope::Wide, now);
            }
        } else if has_target_answered(&observation.outcome)
            && let Some(burst) = self.active.get(target)
            && burst.trigger == Some(kind)
            && burst.started_at <= observation.sent_at
        {
            self.active.remove(target);
        }
    }

    /// Starts or widens a burst because a rule has begun to report a fault of this target.
    pub(crate) fn on_rule_raised(&mut self, target: ProbeTarget, now: MonotonicTime) {
        if let Some(burst) = self.active.get_mut(&target) {
            burst.scope = BurstScope::Wide;
        } else {
            self.start_burst(target, None, BurstScope::Wide, now);
        }
    }

    fn start_burst(&mut self, target: ProbeTarget, trigger: Option<ProbeKind>, scope: BurstScope, now: MonotonicTime) {
        if self.active.contains_key(&target) {
            return;
        }
        let starts = self.recent_starts.entry(target.clone()).or_default();
        let Some(slot) = starts.iter_mut().find(|at| at.is_none_or(|at| now.duration_since(at) >= BURST_WINDOW)) else {
            return;
        };
        *slot = Some(now);
        let burst = ProbeBurst {
            trigger,
            started_at: now,
            next_round: 0,
            scope,
            hypervisor_probed: false,
            peer_metrics_considered: false,
        };
        self.active.insert(target, burst);
    }

    /// Whether any wide burst is active.
    pub(crate) fn has_burst_after_failure(&self) -> bool {
        self.active.values().any(|burst| burst.scope == BurstScope::Wide)
    }

    /// Returns when the next round is due.
    pub(crate) fn next_probe_round_at(&self) -> Option<MonotonicTime> {
        self.active.values().filter_map(ProbeBurst::next_due).min()
    }

    /// Returns the certificate probes due for nodes with an expired certificate. A renewal is likely in progress, and
    /// the regular probe is hourly.
    pub(crate) fn due_expired_certificate_probes(
        &mut self,
        store: &ObservationStore,
        now: ClockReading,
    ) -> Vec<(ProbeTarget, ProbeKind)> {
        let mut due = Vec::new();
        for observation in store.latest_by_node.values().filter_map(|kinds| kinds.get(&ProbeKind::Certificates)) {
            let last_checked = self.renewal_checked_at.get(&observation.target).copied();
            let expired = match &observation.outcome {
                ProbeOutcome::Succeeded(ProbeData::Certificates(certificates)) => {
                    certificates.iter().any(|certificate| certificate.not_after <= now.wall)
                }
                // The node's servers may be restarting with the new certificate.
                _ => last_checked.is_some_and(|at| {
                    at <= observation.sent_at && observation.sent_at.duration_since(at) < RENEWAL_CHECK_INTERVAL
                }),
            };
            let last_probed = observation.sent_at.max(last_checked.unwrap_or(observation.sent_at));
            if expired && now.monotonic.duration_since(last_probed) >= RENEWAL_CHECK_INTERVAL {
                self.renewal_checked_at.insert(observation.target.clone(), now.monotonic);
                due.push((observation.target.clone(), observation.kind));
            }
        }
        // If defib's own certificate has expired too, no other probe shows what the servers present.
        let not_probed_yet =
            store.latest_by_node.values().filter(|kinds| kinds.get(&ProbeKind::Certificates).is_none());
        for observation in not_probed_yet.filter_map(|kinds| kinds.get(&ProbeKind::CertificateFiles)) {
            if let ProbeOutcome::Succeeded(ProbeData::CertificateFiles(files)) = &observation.outcome
                && files.iter().any(|file| file.not_after <= now.wall)
                && self.renewal_checked_at.insert(observation.target.clone(), now.monotonic).is_none()
            {
                due.push((observation.target.clone(), ProbeKind::Certificates));
            }
        }
        due
    }

    /// Returns the probes that are due.
    pub(crate) fn due_probes(
        &mut self,
        cluster: &ClusterId,
        store: &ObservationStore,
        settings: &ClusterSettings,
        rate_limiter: &mut ProbeRateLimiter,
        now: MonotonicTime,
    ) -> Vec<(ProbeTarget, ProbeKind)> {
        let mut requests = std::collections::BTreeSet::new();
        for (target, burst) in &mut self.active {
            if burst.next_due().is_none_or(|due| due > now) {
                continue;
            }
            while burst.next_due().is_some_and(|due| due <= now) {
                burst.next_round += 1;
            }
            if burst.scope == BurstScope::Narrow
                && let Some(kind) = burst.trigger
            {
                requests.insert((target.clone(), kind));
                continue;
            }
            if target.node().is_some() && !burst.hypervisor_probed {
                burst.hypervisor_probed = true;
                requests.extend(
                    ProbeKind::with_config_prerequisite(ProbeConfigPrerequisite::Hypervisor)
                        .map(|kind| (target.clone(), kind)),
                );
                if self.diagnostic_probes_sent_at.get(target).is_none_or(|at| now.duration_since(*at) >= BURST_WINDOW) {
                    self.diagnostic_probes_sent_at.insert(target.clone(), now);
                    let is_due = |kind: &ProbeKind| should_repeat(store, target, *kind, now);
                    requests.extend(DIAGNOSTIC_PROBES.into_iter().filter(is_due).map(|kind| (target.clone(), kind)));
                }
            }
            if burst.next_round > PEER_METRICS_ROUND && !std::mem::replace(&mut burst.peer_metrics_considered, true) {
                requests.extend(peer_metrics_probes(cluster, store, settings, target));
            }
            for (related, kind) in related_probes(cluster, settings) {
                let latest = store.latest_observation(&related, kind);
                let has_answered = latest.is_some_and(|latest| has_target_answered(&latest.outcome));
                if has_answered && settings.ssh_access.is_some() && NODE_ACCESS_PROBES.contains(&kind) {
                    let is_last_round = burst.next_due().is_none();
                    if related == *target && is_last_round {
                        requests.insert((related, kind));
                    }
                    continue;
                }
                let is_old = latest.is_none_or(|latest| now.duration_since(latest.sent_at) > REPROBE_AGE);
                // Talos reports a process as exited only a moment after its port closes, so keep listing the services.
                let is_services_probe = kind == ProbeKind::NodeServices;
                let succeeded_during_burst =
                    has_answered && latest.is_some_and(|latest| latest.sent_at >= burst.started_at);
                if is_old || (related == *target && (is_services_probe || !succeeded_during_burst)) {
                    requests.insert((related, kind));
                }
            }
        }
        self.active.retain(|_, burst| burst.next_due().is_some());
        let is_configured = |(target, kind): &(ProbeTarget, ProbeKind)| {
            settings.enabled_probes.contains(kind)
                && settings.topology.has_probe_target(target.node().map(String::as_str), *kind)
        };
        requests.into_iter().filter(is_configured).take_while(|_| rate_limiter.try_acquire(now)).collect()
    }
}

impl ProbeBurst {
    fn next_due(&self) -> Option<MonotonicTime> {
        ROUND_OFFSETS.get(self.next_round).map(|after| self.started_at + *after)
    }
}

/// Returns every probe of the cluster that a burst may send.
fn related_probes<'a>(
    cluster: &'a ClusterId,
    settings: &'a ClusterSettings,
) -> impl Iterator<Item = (ProbeTarget, ProbeKind)> + use<'a> {
    let node = |node: &String| ProbeTarget::Node(cluster.clone(), node.clone());
    let nodes = settings.nodes.iter().map(node).flat_map(|node| LIVENESS_PROBES.map(|kind| (node.clone(), kind)));
    nodes.chain(std::iter::once((ProbeTarget::Vip(cluster.clone()), ProbeKind::Vip)))
}

/// Returns the probes of the peers' etcd metrics if the target's etcd port is closed and only the peers can confirm
/// that etcd has exited: defib has no node access. Omits peers that have reported the lost connection already.
fn peer_metrics_probes(
    cluster: &ClusterId,
    store: &ObservationStore,
    settings: &ClusterSettings,
    target: &ProbeTarget,
) -> Vec<(ProbeTarget, ProbeKind)> {
    let is_port_closed = store
        .latest_observation(target, ProbeKind::EtcdStatus)
        .is_some_and(|status| status.outcome == ProbeOutcome::Failed(ProbeFailure::ConnectionRefused));
    if !is_port_closed || settings.enabled_probes.contains(&ProbeKind::NodeServices) {
        return Vec::new();
    }
    let member_id = target.node().and_then(|node| store.etcd_membership.member_id(node));
    let may_confirm = |peer: &ProbeTarget| match store.latest_observation(peer, ProbeKind::EtcdMetrics) {
        Some(Observation { outcome: ProbeOutcome::Succeeded(ProbeData::EtcdMetrics(metrics)), .. }) => {
            member_id.is_some_and(|id| !metrics.disconnected_peer_ids.contains(&id))
        }
        _ => false,
    };
    let peers = ProbeKind::EtcdMetrics.targets(cluster, &settings.nodes).into_iter().filter(|peer| peer != target);
    peers.filter(may_confirm).map(|peer| (peer, ProbeKind::EtcdMetrics)).collect()
}

/// Whether the probe last succeeded more than [`REPROBE_AGE`] ago. A failed probe is not repeated.
fn should_repeat(store: &ObservationStore, target: &ProbeTarget, kind: ProbeKind, now: MonotonicTime) -> bool {
    store
        .latest_observation(target, kind)
        .is_some_and(|latest| has_target_answered(&latest.outcome) && now.duration_since(latest.sent_at) > REPROBE_AGE)
}

fn is_liveness_probe(kind: ProbeKind) -> bool {
    kind == ProbeKind::Vip || LIVENESS_PROBES.contains(&kind)
}

/// Whether the target responded, with data or by rejecting defib's credentials.
fn has_target_answered(outcome: &ProbeOutcome) -> bool {
    matches!(outcome, ProbeOutcome::Succeeded(_) | ProbeOutcome::Unknown(UnknownStateCause::Unauthorized(_)))
}

/// HTTP 429 (Too Many Requests) does not count as a failure, because it must not cause more requests.
fn has_probe_failed(outcome: &ProbeOutcome) -> bool {
    let ProbeOutcome::Failed(failure) = outcome else { return false };
    !matches!(failure, ProbeFailure::ErrorStatus { code: 429, .. })
}

/// A token bucket shared by the bursts of all clusters. Holds [`MAX_PROBES_PER_SEC`] probes and refills within a
/// second.
#[derive(Debug, Default)]
pub(crate) struct ProbeRateLimiter {
    /// The tokens missing from the bucket, in thousandths of a probe.
    spent_millitokens: u64,
    updated_at: MonotonicTime,
}

impl ProbeRateLimiter {
    /// Takes a token if one is available, unless the same probe was sent very recently, at `last_sent`.
    pub(crate) fn try_acquire_unless_sent_recently(
        &mut self,
        last_sent: Option<MonotonicTime>,
        now: MonotonicTime,
    ) -> bool {
        last_sent.is_none_or(|last_sent| now.duration_since(last_sent) > REPROBE_AGE) && self.try_acquire(now)
    }

    fn try_acquire(&mut self, now: MonotonicTime) -> bool {
        let elapsed_ms = u64::try_from(now.duration_since(self.updated_at).as_millis()).unwrap_or(u64::MAX);
        self.spent_millitokens = self.spent_millitokens.saturating_sub(elapsed_ms.saturating_mul(MAX_PROBES_PER_SEC));
        self.updated_at = self.updated_at.max(now);
        let available = self.spent_millitokens + 1_000 <= MAX_PROBES_PER_SEC * 1_000;
        if available {
            self.spent_millitokens += 1_000;
        }
        available
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observation::{NodeAccessLevel, ProbeData};
    use crate::testing::observation_at;

    fn cluster() -> ClusterId {
        "home".to_owned()
    }

    fn settings() -> ClusterSettings {
        ClusterSettings {
            nodes: ["cp1", "cp2", "cp3"].map(str::to_owned).to_vec(),
            enabled_probes: [ProbeKind::EtcdStatus, ProbeKind::Apiserver, ProbeKind::NodeServices, ProbeKind::Vip]
                .into(),
            ..ClusterSettings::default()
        }
    }

    fn node(name: &str) -> ProbeTarget {
        ProbeTarget::Node(cluster(), name.to_owned())
    }

    fn healthy() -> ProbeOutcome {
        ProbeOutcome::Succeeded(ProbeData::NetworkCheck)
    }

    fn refused() -> ProbeOutcome {
        ProbeOutcome::Failed(ProbeFailure::ConnectionRefused)
    }

    struct BurstFixture {
        bursts: BurstScheduler,
        store: ObservationStore,
        settings: ClusterSettings,
        rate_limiter: ProbeRateLimiter,
    }

    impl BurstFixture {
        /// Creates a fixture in which every probe succeeded at time 0.
        fn new() -> BurstFixture {
            let mut store = ObservationStore::default();
            for (target, kind) in related_probes(&cluster(), &settings()) {
                store.observe(observation_at(target, kind, MonotonicTime(0), healthy()));
            }
            let rate_limiter = ProbeRateLimiter::default();
            BurstFixture { bursts: BurstScheduler::default(), store, settings: settings(), rate_limiter }
        }

        fn observe(&mut self, target: &ProbeTarget, kind: ProbeKind, at_ms: u64, outcome: ProbeOutcome) {
            let observation = observation_at(target.clone(), kind, MonotonicTime(at_ms), outcome);
            self.bursts.on_observation(&observation, self.store.latest_observation(target, kind), MonotonicTime(at_ms));
            self.store.observe(observation);
        }

        fn due_probes(&mut self, at_ms: u64) -> Vec<(ProbeTarget, ProbeKind)> {
            let now = MonotonicTime(at_ms);
            self.bursts.due_probes(&cluster(), &self.store, &self.settings, &mut self.rate_limiter, now)
        }

        /// Returns the time and target of each service probe in a burst that begins at `start_ms`.
        fn service_probes(&mut self, start_ms: u64) -> Vec<(u64, ProbeTarget)> {
            let mut sent = Vec::new();
            for at_ms in [0, 50, 100, 200, 400].map(|offset_ms| start_ms + offset_ms) {
                let services = self.due_probes(at_ms).into_iter().filter(|(_, kind)| *kind == ProbeKind::NodeServices);
                sent.extend(services.map(|(target, _)| (at_ms, target)));
            }
            sent
        }
    }

    #[test]
    fn harmless_disconnect_costs_one_probe() {
        let mut fixture = BurstFixture::new();
        fixture.bursts.on_connection_lost(node("cp1"), ProbeKind::EtcdStatus, MonotonicTime(9_000));
        assert_eq!(fixture.due_probes(9_000), [(node("cp1"), ProbeKind::EtcdStatus)]);
        assert_eq!(fixture.bursts.next_probe_round_at(), Some(MonotonicTime(9_050)));
        fixture.observe(&node("cp1"), ProbeKind::EtcdStatus, 9_001, healthy());
        assert_eq!(fixture.bursts.next_probe_round_at(), None);
    }

    #[test]
    fn failure_after_disconnect_widens_burst() {
        let mut fixture = BurstFixture::new();
        fixture.bursts.on_connection_lost(node("cp1"), ProbeKind::EtcdStatus, MonotonicTime(9_000));
        fixture.due_probes(9_000);
        fixture.observe(&node("cp1"), ProbeKind::EtcdStatus, 9_001, refused());
        let probes = fixture.due_probes(9_002);
        assert_eq!(probes.len(), 10, "expected three probes for each of three nodes, and the VIP: {probes:?}");
        for (target, kind) in probes {
            let outcome = if target == node("cp1") && kind == ProbeKind::EtcdStatus { refused() } else { healthy() };
            fixture.observe(&target, kind, 9_003, outcome);
        }
        let later: Vec<_> =
            [9_050, 9_100, 9_200, 9_400].into_iter().map(|at_ms| (at_ms, fixture.due_probes(at_ms))).collect();
        for (at_ms, probes) in later {
            let again = [ProbeKind::NodeServices, ProbeKind::EtcdStatus].map(|kind| (node("cp1"), kind));
            assert_eq!(probes, again, "only the failed probe and the service list are repeated at {at_ms}");
        }
        assert_eq!(fixture.bursts.next_probe_round_at(), None);
        fixture.observe(&node("cp1"), ProbeKind::EtcdStatus, 10_000, refused());
        assert_eq!(fixture.bursts.next_probe_round_at(), None, "a continuing outage must not start another burst");
    }

    #[test]
    fn burst_sends_ssh_probes_once_and_only_to_its_target() {
        let mut fixture = BurstFixture::new();
        fixture.settings.ssh_access = Some(NodeAccessLevel::Read);
        fixture.bursts.on_rule_raised(ProbeTarget::Vip(cluster()), MonotonicTime(5_000));
        assert_eq!(fixture.service_probes(5_000), []);
        fixture.observe(&node("cp1"), ProbeKind::Apiserver, 7_000, refused());
        assert_eq!(fixture.service_probes(7_000), [(7_400, node("cp1"))]);
        fixture.observe(&node("cp2"), ProbeKind::NodeServices, 9_000, refused());
        assert_eq!(fixture.service_probes(9_000).len(), ROUND_OFFSETS.len(), "a failed probe is repeated");
        fixture.observe(&node("cp2"), ProbeKind::Apiserver, 11_000, refused());
        assert_eq!(fixture.service_probes(11_000).len(), ROUND_OFFSETS.len(), "also if another probe starts the burst");
    }

    #[test]
    fn flapping_target_gets_a_limited_number_of_bursts() {
        let mut fixture = BurstFixture::new();
        let mut burst_count = 0;
        for cycle in 1..=20_u64 {
            fixture.observe(&node("cp1"), ProbeKind::Apiserver, cycle * 400, refused());
            burst_count += usize::from(fixture.bursts.next_probe_round_at().is_some());
            fixture.observe(&node("cp1"), ProbeKind::Apiserver, cycle * 400 + 1, healthy());
        }
        assert_eq!(burst_count, MAX_BURSTS);
        fixture.bursts.on_connection_lost(node("cp1"), ProbeKind::Apiserver, MonotonicTime(30_000));
        assert_eq!(fixture.due_probes(30_000).len(), 1);
    }

    #[test]
    fn status_429_starts_no_burst() {
        let mut fixture = BurstFixture::new();
        let busy = ProbeOutcome::Failed(ProbeFailure::ErrorStatus { code: 429, detail: String::new() });
        fixture.observe(&node("cp1"), ProbeKind::Apiserver, 5_000, busy);
        fixture.observe(&ProbeTarget::NetworkCheck("x".to_owned()), ProbeKind::NetworkCheck, 5_000, refused());
        assert_eq!(fixture.bursts.next_probe_round_at(), None);
    }

    #[test]
    fn burst_raised_by_a_rule_runs_all_rounds() {
        let mut fixture = BurstFixture::new();
        fixture.bursts.on_rule_raised(ProbeTarget::Vip(cluster()), MonotonicTime(9_000));
        assert_eq!(fixture.due_probes(9_000).len(), 10);
        fixture.observe(&ProbeTarget::Vip(cluster()), ProbeKind::Vip, 9_001, healthy());
        assert_eq!(fixture.bursts.next_probe_round_at(), Some(MonotonicTime(9_050)));
    }

    #[test]
    fn rate_limiter_caps_probes_and_refills() {
        let mut rate_limiter = ProbeRateLimiter::default();
        let granted = |rate_limiter: &mut ProbeRateLimiter, at_ms| {
            (0..1_000).filter(|_| rate_limiter.try_acquire(MonotonicTime(at_ms))).count() as u64
        };
        assert_eq!(granted(&mut rate_limiter, 50_000), MAX_PROBES_PER_SEC);
        assert_eq!(granted(&mut rate_limiter, 50_000), 0);
        assert_eq!(granted(&mut rate_limiter, 50_500), MAX_PROBES_PER_SEC / 2);
        assert_eq!(granted(&mut rate_limiter, 90_000), MAX_PROBES_PER_SEC);
    }
}
