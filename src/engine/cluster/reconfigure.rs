//! Applies new settings to a running cluster engine. Observations, run history and operator commands are kept.
//! If a probe is removed, its observations are discarded and the findings that need it are closed.
//!
//! If the cluster's machines or their addresses have changed, all observations are discarded. The cluster then starts
//! as after a restart of defib: rate limits, pauses and blocking evidence stay in force, as do escalations (moving on
//! from a playbook that failed) and the circuit breaker (no repairs after one has made the cluster worse).
//!
//! A playbook run whose step has started finishes with the old settings. One that has not started is evaluated with the
//! new settings. The daemon decides whether settings may change now.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::api_route_selection::RouteSelector;
use super::approved_plan::FollowUpCancellation;
use super::circuit_breaker::CircuitBreaker;
use super::finding_table::FindingTable;
use super::tracked_finding::TrackedFinding;
use super::{ClusterEngine, ClusterStatus, ObservationState};
use crate::component_evidence::EvidenceTracker;
use crate::diagnosis::{self, DiagnosisRule, RuleTag};
use crate::finding::{FindingKey, FindingSubject, RuleScope, RuleVerdict, StackLayer};
use crate::interface::settings::{ClusterSettings, OperatingMode};
use crate::observation::{Observation, ProbeConfigPrerequisite, ProbeKind};
use crate::playbook::Playbook;
use crate::time::MonotonicTime;

/// The probe kinds that a reload disabled, for example by removing a credential.
#[derive(Default)]
pub(super) struct RemovedProbes {
    removed_at: BTreeMap<ProbeKind, MonotonicTime>,
}

impl RemovedProbes {
    /// Whether the result was in flight when its probe was removed. If it were stored, it would count as stale forever.
    pub(super) fn is_late_result(&self, observation: &Observation) -> bool {
        let Some(&removed_at) = self.removed_at.get(&observation.kind) else { return false };
        let is_new_port_check = observation.kind.works_without_credential() && observation.sent_at > removed_at;
        !is_new_port_check
    }

    /// Whether the finding was last seen before the removal of the probe that its verdict lacks.
    pub(super) fn leaves_finding_unverifiable(&self, finding: &TrackedFinding, verdict: &RuleVerdict) -> bool {
        let RuleVerdict::Unknown(reason) = verdict else { return false };
        let removed_at = reason.unconfigured_probe().and_then(|kind| self.removed_at.get(&kind));
        removed_at.is_some_and(|at| finding.is_active_or_recent() && finding.history().last_seen_at.monotonic <= *at)
    }
}

/// Returns every finding that is possible with these settings, from the lowest layer up.
pub(super) fn possible_findings(settings: &ClusterSettings) -> Vec<(FindingKey, &'static DiagnosisRule)> {
    let keys = |rule: &'static DiagnosisRule| {
        let subjects = match rule.scope() {
            RuleScope::Cluster => vec![FindingSubject::Cluster],
            RuleScope::Node => settings.nodes.iter().cloned().map(FindingSubject::Node).collect(),
        };
        subjects.into_iter().map(move |subject| (FindingKey { rule_name: rule.name, subject }, rule))
    };
    // Without a hypervisor or a VIP to probe, omit the whole layer instead of showing unknown findings. Likewise omit
    // findings about snapshots or logs that are not kept, and about nodes that defib may not read.
    let is_configured = |kind: &ProbeKind| settings.enabled_probes.contains(kind);
    let has_hypervisor =
        ProbeKind::with_config_prerequisite(ProbeConfigPrerequisite::Hypervisor).any(|kind| is_configured(&kind));
    let is_optional = |kind: &ProbeKind| {
        matches!(
            kind.spec().config_prerequisite,
            ProbeConfigPrerequisite::SnapshotSchedule
                | ProbeConfigPrerequisite::LogReceiver
                | ProbeConfigPrerequisite::DefibDaemonRunning
                | ProbeConfigPrerequisite::ClusterApiManagementCluster
                | ProbeConfigPrerequisite::FenceAgent
        ) || matches!(kind, ProbeKind::EtcdNodeLeases | ProbeKind::Workers)
    };
    // The API is a second source of node leases.
    let has_other_source =
        |kind: &ProbeKind| *kind == ProbeKind::EtcdNodeLeases && is_configured(&ProbeKind::ControlPlaneObjects);
    let is_missing = |kind: &ProbeKind| is_optional(kind) && !is_configured(kind) && !has_other_source(kind);
    let applies = |rule: &&&'static DiagnosisRule| match rule.layer() {
        StackLayer::Host => has_hypervisor,
        // Without a Kubernetes credential, a VIP may exist although defib cannot probe it.
        StackLayer::Vip => is_configured(&ProbeKind::Vip) || !is_configured(&ProbeKind::Apiserver),
        _ => !rule.probe_kinds.iter().any(is_missing),
    };
    let inapplicable_tag = if settings.ssh_access.is_some() { RuleTag::RequiresTalos } else { RuleTag::RequiresSsh };
    diagnosis::ALL_RULES
        .iter()
        .filter(applies)
        .filter(|rule| !rule.has_tag(inapplicable_tag))
        .filter(|rule| !rule.has_tag(RuleTag::RequiresSqlDatastore) || is_configured(&ProbeKind::DatastoreCompaction))
        .flat_map(|rule| keys(rule))
        .collect()
}

/// Returns the playbooks that the cluster's nodes support, each with its test evidence for their platform.
pub(super) fn available_playbooks(settings: &ClusterSettings, all: &[Arc<Playbook>]) -> Arc<[Arc<Playbook>]> {
    let uses_ssh = settings.ssh_access.is_some();
    let for_platform = |playbook: &Arc<Playbook>| {
        if !uses_ssh {
            return Arc::clone(playbook);
        }
        let test_evidence = playbook.test_evidence.for_ssh_platform(settings.platform);
        Arc::new(Playbook { test_evidence, ..Playbook::clone(playbook) })
    };
    let is_available = |playbook: &&Arc<Playbook>| {
        playbook.is_supported_on(settings.platform, uses_ssh)
            && (!playbook.uses_fence_agent() || settings.enabled_probes.contains(&ProbeKind::Power))
    };
    all.iter().filter(is_available).map(for_platform).collect()
}

impl ClusterEngine {
    /// Applies these settings. If the cluster's machines or addresses have changed, no run may be in progress.
    pub(crate) fn reconfigure(
        &mut self,
        settings: ClusterSettings,
        mode: OperatingMode,
        playbooks: &[Arc<Playbook>],
        have_nodes_changed: bool,
        now: MonotonicTime,
    ) {
        let playbooks = available_playbooks(&settings, playbooks);
        let mut previous: BTreeMap<_, _> = std::mem::take(&mut self.tracked_findings).into_entries().collect();
        let mut facts = Vec::new();
        if have_nodes_changed {
            facts = self.blocking_facts(now);
            previous.clear();
            self.run_state.active_run = None;
            // New machines may continue the same cluster.
            let empty = ObservationState::starting_at(self.etcd_data_version_to_save(), now);
            self.observation_state = ObservationState { ignore_probes_sent_before: now, ..empty };
            self.route_selector = RouteSelector::from_saved_route(self.route_selector.current_route(), &settings.nodes);
            self.past_runs.circuit_breaker = CircuitBreaker::from_saved_regression(
                self.past_runs.circuit_breaker.unacknowledged_regression().cloned(),
            );
            self.incidents.forget_observations();
            self.past_runs.escalations.mark_failures_unconfirmed();
            self.status = ClusterStatus::default();
        }
        let ObservationState { store, component_evidence, removed_probes, .. } = &mut self.observation_state;
        removed_probes.removed_at.retain(|kind, _| !settings.enabled_probes.contains(kind));
        for &kind in self.settings.enabled_probes.difference(&settings.enabled_probes) {
            removed_probes.removed_at.insert(kind, now);
            store.forget_probe_kind(kind);
            if kind == ProbeKind::ComponentReport {
                *component_evidence = EvidenceTracker::default();
            }
        }
        let tracked = possible_findings(&settings).into_iter().map(|(key, rule)| {
            let entry = previous.remove(&key).unwrap_or_else(|| TrackedFinding::new(rule));
            (key, entry)
        });
        self.tracked_findings = FindingTable::new(tracked.collect());
        // These findings are no longer evaluated.
        for (key, entry) in &mut previous {
            self.journal_outbox.pending_records.extend(entry.stop_monitoring(key));
            self.incidents.mark_unmonitored(key);
        }
        self.settings = settings;
        self.restore_facts(facts, now);
        self.action_policy.mode = mode;
        self.action_policy.playbooks = playbooks;
        self.withdraw_proposed_run_if_disallowed();
        let canceled_runs = self.cancel_approved_plan(&FollowUpCancellation::Reloaded);
        self.journal_outbox.pending_records.extend(canceled_runs);
        // Limit usage depends on the playbooks.
        self.status.rate_limit_usage = Arc::default();
        // Evaluate the cluster again, without waiting for the next regular poll.
        self.poll_schedule.has_new_event = true;
        self.poll_schedule.can_defer_insignificant_results = false;
        self.poll_schedule.steady_state.reset();
    }
}
