//! Preconditions of a repair step: the mandatory checks, which no playbook can disable, and the opt-in checks that a
//! playbook lists under `require`. Each is a [`SafetyCheck`] in its own file, registered in a list here.
//!
//! A check returns a short reason for passing, or a [`Blocker`]. The blocker says why the step may not run and what
//! would unblock it. The `cluster` module decides when checks are evaluated.

mod all_voters_serving;
mod another_apiserver_ready;
pub(crate) mod another_voter_can_lead;
pub(crate) mod api_availability_preserved;
mod apiserver_pod_unchanged;
mod apiserver_ready;
mod certificates_renewable;
mod container_restartable;
mod controller_stuck;
pub(crate) mod defib_not_isolated;
mod defragmentation_due;
mod etcd_connection_stale;
mod etcd_member_lost;
mod etcd_member_serving;
mod etcd_not_corrupt;
pub(crate) mod fresh_observations;
mod holds_vip;
mod hypervisor_reachable;
mod k3s_or_rke2_restart_needed;
mod kube_vip;
mod kubelet_back_off_remaining;
pub(crate) mod leadership_blocks_repair;
mod learner_caught_up;
pub(crate) mod learner_stalled;
pub(crate) mod machine_identity_matches;
mod no_corruption_or_full_storage;
pub(crate) mod no_maintenance_in_progress;
mod no_ready_apiserver;
mod no_regression_after_repair;
mod no_repeated_oom_kills;
pub(crate) mod no_unfixable_fault;
mod no_vm_maintenance;
mod not_cpu_starved;
mod old_apiserver_running;
mod one_run_at_a_time;
mod operator_confirmed;
mod operator_override;
mod playbook_permitted;
mod power_controllable;
pub(crate) mod quorum_preserved;
mod talos_reachable;
mod two_sources_confirm_fault;
mod vip_held_without_lease;
mod vip_not_flapping;
mod vip_provider;
mod vip_service_stuck;
mod vip_unannounced;
mod vm_cpu_starved;
mod vm_hangs;
mod voter_gone;
pub(crate) mod within_rate_limits;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::action::Action;
use crate::interface::command::ManualRunOptions;
use crate::interface::settings::OperatingMode;
use crate::observation::{
    FromProbeData, NodeName, ProbeFailure, ProbeKind, RequiredProbes, TargetInCluster, VirtualMachine,
};
use crate::platform::Disruption;
use crate::playbook::Playbook;
use crate::reason::{ReasonMessage, reason};
use crate::safety::action_ledger::ActionLedger;
use crate::safety::blocker::{Blocker, PassedCheck, SafetyCheckResults, UnblockCondition};
use crate::safety::pause::ClusterPause;
use crate::safety::post_repair_regression::PostRepairRegression;
use crate::state::view::ClusterView;
use crate::time::ClockReading;

/// The checks that apply to every playbook, in evaluation and display order.
pub static MANDATORY_SAFETY_CHECKS: &[&SafetyCheck] = &[
    &fresh_observations::CHECK,
    &defib_not_isolated::CHECK,
    &machine_identity_matches::CHECK,
    &no_maintenance_in_progress::CHECK,
    &quorum_preserved::CHECK,
    &api_availability_preserved::CHECK,
    &no_unfixable_fault::CHECK,
    &two_sources_confirm_fault::CHECK,
    &one_run_at_a_time::CHECK,
    &no_regression_after_repair::CHECK,
    &within_rate_limits::CHECK,
    &playbook_permitted::CHECK,
];

/// The mandatory checks that are enabled, normally all. One is disabled only by the test that proves each necessary
/// (`tests/simulation`) and when replaying an old recording. `tests/tidy` checks that code that can act never disables
/// one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EnabledSafetyChecks {
    disabled: Option<&'static str>,
    /// Set only to replay a recording that has no second reading of the services after a slow preflight.
    reads_services_once: bool,
}

impl EnabledSafetyChecks {
    /// Enables all but the named check. Returns `None` if there is no such mandatory check.
    pub fn all_except(name: &str) -> Option<EnabledSafetyChecks> {
        let disabled = MANDATORY_SAFETY_CHECKS.iter().find(|check| check.name == name)?.name;
        Some(EnabledSafetyChecks { disabled: Some(disabled), reads_services_once: false })
    }

    /// Returns the checks for replaying a recording with these probes. Talos probes without the identity probe occur
    /// only in recordings from a version that had neither that probe nor the `identity` check.
    pub fn for_recording(probes: &BTreeSet<ProbeKind>, rereads_services: bool) -> EnabledSafetyChecks {
        let is_legacy = probes.contains(&ProbeKind::NodeServices) && !probes.contains(&ProbeKind::MachineIdentity);
        let disabled = is_legacy.then_some(machine_identity_matches::CHECK.name);
        EnabledSafetyChecks { disabled, reads_services_once: !rereads_services }
    }

    /// Whether a slow preflight ends with a second reading of the target's services.
    pub fn rereads_services(self) -> bool {
        !self.reads_services_once
    }

    pub fn disabled_check(self) -> Option<&'static str> {
        self.disabled
    }

    pub(crate) fn enabled_checks(self) -> impl Iterator<Item = &'static SafetyCheck> {
        MANDATORY_SAFETY_CHECKS.iter().copied().filter(move |check| self.disabled != Some(check.name))
    }

    /// Whether defib ignores outdated observations, and probes again just before a step. Disabling the `fresh` check
    /// turns both off.
    pub(crate) fn requires_fresh_data(self) -> bool {
        self.disabled != Some(fresh_observations::CHECK.name)
    }
}

/// The checks that a playbook may list under `require`.
pub static OPT_IN_SAFETY_CHECKS: &[&SafetyCheck] = &[
    &talos_reachable::CHECK,
    &etcd_member_serving::CHECK,
    &no_ready_apiserver::CHECK,
    &apiserver_pod_unchanged::CHECK,
    &kubelet_back_off_remaining::CHECK,
    &no_corruption_or_full_storage::CHECK,
    &etcd_not_corrupt::CHECK,
    &another_voter_can_lead::CHECK,
    &etcd_member_lost::CHECK,
    &not_cpu_starved::CHECK,
    &apiserver_ready::CHECK,
    &another_apiserver_ready::CHECK,
    &holds_vip::CHECK,
    &kube_vip::KUBE_VIP_RUNNING_CHECK,
    &kube_vip::KUBE_VIP_ABSENT_CHECK,
    &vip_not_flapping::CHECK,
    &vip_service_stuck::HAPROXY_CHECK,
    &vip_service_stuck::KEEPALIVED_CHECK,
    &container_restartable::CHECK,
    &all_voters_serving::CHECK,
    &defragmentation_due::CHECK,
    &learner_caught_up::CHECK,
    &learner_stalled::CHECK,
    &voter_gone::CHECK,
    &vip_unannounced::CHECK,
    &certificates_renewable::CHECK,
    &k3s_or_rke2_restart_needed::CHECK,
    &vip_held_without_lease::CHECK,
    &controller_stuck::CHECK,
    &old_apiserver_running::CHECK,
    &etcd_connection_stale::CHECK,
    &operator_confirmed::CHECK,
    &leadership_blocks_repair::CHECK,
    &no_repeated_oom_kills::CHECK,
    &hypervisor_reachable::CHECK,
    &vm_hangs::CHECK,
    &vm_cpu_starved::CHECK,
    &power_controllable::CHECK,
];

pub fn find_opt_in_safety_check(name: &str) -> Option<&'static SafetyCheck> {
    OPT_IN_SAFETY_CHECKS.iter().copied().find(|check| check.name == name)
}

/// A named precondition of a repair step.
#[derive(Debug)]
pub struct SafetyCheck {
    /// The public name, in kebab-case.
    pub name: &'static str,
    /// The text for the reference documentation.
    pub description: &'static str,
    /// Whether the check takes a duration argument.
    pub takes_duration_argument: bool,
    /// Returns the probes that the check reads. They are repeated before a step.
    pub required_probes: for<'a> fn(&SafetyCheckContext<'a>) -> RequiredProbes<'a>,
    /// Returns the reason for passing, or the blocker.
    pub evaluate: fn(&SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker>,
}

impl SafetyCheck {
    /// Fails this check.
    ///
    /// # Errors
    /// Always returns the blocker.
    pub(crate) fn fail_with_blocker<T>(
        &self,
        reason: ReasonMessage,
        unblock_condition: UnblockCondition,
    ) -> Result<T, Blocker> {
        Err(Blocker { check_name: self.name, reason, unblock_condition })
    }
}

/// The input of every check: one playbook on one node at one point in time.
#[derive(Clone, Copy, Debug)]
pub struct SafetyCheckContext<'a> {
    pub view: ClusterView<'a>,
    /// The playbook that would run.
    pub playbook: &'a Playbook,
    /// The node that the playbook would run on.
    pub target_node: &'a NodeName,
    /// The other nodes on which the playbook's finding began at about the same time and is still open: within one
    /// minute, or within five if that covers most nodes.
    pub peers_with_simultaneous_finding: &'a [NodeName],
    pub enabled_checks: EnabledSafetyChecks,
    /// The history of earlier runs.
    pub run_history: &'a ActionLedger,
    /// Whether defib may act.
    pub operating_mode: OperatingMode,
    /// The operator's request. `None` for an automatic run.
    pub operator_request: Option<&'a ManualRunOptions>,
    /// The active pauses, each with its unblock condition.
    pub active_pauses: &'a [(&'a ClusterPause, UnblockCondition)],
    /// Whether the journal responds. No step may run unless it is recorded there first.
    pub is_journal_available: bool,
    /// A regression after an earlier step that no operator has acknowledged yet.
    pub unacknowledged_regression: Option<&'a PostRepairRegression>,
    /// Another run that is still in progress.
    pub other_active_run: Option<OtherActiveRun<'a>>,
    /// If the playbook transfers etcd leadership to prepare a repair, the repairs that are due on the node.
    pub repairs_awaiting_leader_move: &'a [&'a Playbook],
    /// Whether this run already counts against the rate limits.
    pub has_reserved_rate_limit: bool,
    /// Evaluates a repair as if leadership had left the node. Such a result never starts that repair.
    pub assumes_target_is_follower: bool,
    pub now: ClockReading,
    /// The check's duration argument, if it takes one.
    pub check_duration_argument: Duration,
    /// The probes that must be fresh ([`SafetyCheckContext::collect_required_probes`]).
    pub required_probes: &'a [(TargetInCluster<'a>, ProbeKind)],
}

/// Identifies a run in progress in messages.
#[derive(Clone, Copy, Debug)]
pub struct OtherActiveRun<'a> {
    pub id: &'a str,
    pub playbook: &'a str,
    pub node: &'a NodeName,
}

impl<'a> SafetyCheckContext<'a> {
    /// Builds the context of an automatic run in `act` mode, with no pause and no other run.
    pub(crate) fn for_automatic_run(
        view: ClusterView<'a>,
        playbook: &'a Playbook,
        target_node: &'a NodeName,
    ) -> SafetyCheckContext<'a> {
        SafetyCheckContext {
            peers_with_simultaneous_finding: &[],
            view,
            playbook,
            target_node,
            enabled_checks: EnabledSafetyChecks::default(),
            run_history: view.action_ledger,
            operating_mode: OperatingMode::Act,
            operator_request: None,
            active_pauses: &[],
            is_journal_available: true,
            unacknowledged_regression: None,
            other_active_run: None,
            now: ClockReading { monotonic: view.now, wall: view.wall_clock_now },
            repairs_awaiting_leader_move: &[],
            has_reserved_rate_limit: false,
            assumes_target_is_follower: false,
            check_duration_argument: Duration::ZERO,
            required_probes: &[],
        }
    }

    /// Returns what the playbook's steps disrupt on this cluster's platform.
    pub fn playbook_disruption(&self) -> Disruption {
        let mut total = Disruption::default();
        for step in &self.playbook.steps {
            let disruption = self.view.platform().disruption_caused_by(step);
            total.stops_etcd |= disruption.stops_etcd;
            total.stops_apiserver |= disruption.stops_apiserver;
            total.releases_vip |= disruption.releases_vip;
        }
        total
    }

    /// Returns the hypervisor's report on the target node's VM, or fails `check` if there is none.
    fn target_vm(&self, check: &SafetyCheck) -> Result<&VirtualMachine, Blocker> {
        match self.view.node_probe_data::<VirtualMachine>(self.target_node) {
            Ok(vm) => Ok(vm),
            Err(cause) => check.fail_with_blocker(
                // `patient` is a published JSON key.
                reason!("the state of {patient}'s VM is unknown ({why})", patient = self.target_node, why = cause),
                self.unblock_condition_for_probe(ProbeKind::HypervisorVm),
            ),
        }
    }

    /// Returns the target node's probe data of type `T`, or fails `check` if there is none.
    fn target_probe_data<T: FromProbeData>(&self, check: &SafetyCheck) -> Result<&T, Blocker> {
        self.view.node_probe_data(self.target_node).or_else(|cause| {
            let reason = reason!("{node} cannot be queried ({why})", node = self.target_node, why = cause);
            check.fail_with_blocker(reason, self.unblock_condition_for_probe(T::KIND))
        })
    }

    /// Returns all nodes except the target node.
    fn peers(&self) -> impl Iterator<Item = &'a NodeName> {
        self.view.nodes().iter().filter(|node| *node != self.target_node)
    }

    fn etcd_peers(&self) -> impl Iterator<Item = &'a NodeName> {
        self.view.etcd_nodes().filter(|node| *node != self.target_node)
    }

    /// Whether an operator asks to restart a cluster's only etcd member, which does not serve. No quorum is left to
    /// protect, and nothing else will repair it.
    fn restarts_only_member_on_request(&self) -> bool {
        let view = &self.view;
        let last_list = view.observations.etcd_membership.last_member_list(self.target_node);
        self.operator_request.is_some()
            && !self.playbook.erases_machine()
            && !self.playbook.mutating_step().is_some_and(Action::uses_etcd_credential)
            && view.etcd_nodes().eq([self.target_node])
            && last_list.is_none_or(|list| list.members.len() == 1)
            && view.lookup_node_probe(self.target_node, ProbeKind::EtcdStatus).failure().is_some_and(is_silent)
            && !view.etcd_serves_linearizable_reads(self.target_node)
    }

    pub(crate) fn probes_on_target(&self, kinds: &[ProbeKind]) -> RequiredProbes<'a> {
        probes_on(self.target_node, kinds)
    }

    fn probes_on_peers(&self, kinds: &[ProbeKind]) -> RequiredProbes<'a> {
        self.peers().flat_map(|node| probes_on(node, kinds)).collect()
    }

    fn probes_on_all_nodes(&self, kinds: &[ProbeKind]) -> RequiredProbes<'a> {
        let on_all_nodes = |&kind| self.view.nodes().iter().map(move |node| (TargetInCluster::Node(node), kind));
        kinds.iter().flat_map(on_all_nodes).collect()
    }

    fn probes_on_vip(&self) -> RequiredProbes<'a> {
        vec![(TargetInCluster::Vip, ProbeKind::Vip)]
    }

    /// Returns the unblock condition for a check that waits on this probe: a fresh result, or a configured source if
    /// there is none.
    pub fn unblock_condition_for_probe(&self, kind: ProbeKind) -> UnblockCondition {
        if self.view.settings.enabled_probes.contains(&kind) {
            UnblockCondition::ProbeReturnsResult(kind)
        } else {
            UnblockCondition::ProbeConfigured(kind)
        }
    }

    /// Returns every check with its duration argument: the mandatory ones, then the playbook's own.
    pub fn checks(&self) -> impl Iterator<Item = (&'static SafetyCheck, Duration)> + use<'a> {
        let mandatory = self.enabled_checks.enabled_checks().map(|check| (check, Duration::ZERO));
        let opt_in = self.playbook.required_checks.iter();
        mandatory.chain(opt_in.map(|required| (required.check, required.duration.unwrap_or_default())))
    }

    /// Returns the probes that must be fresh: those of the finding and of every check.
    pub fn collect_required_probes(&self) -> RequiredProbes<'a> {
        let finding_probes = self.playbook.trigger.rule.required_probes(&self.view, self.target_node).into_iter();
        let check_probes = self.checks().flat_map(|(check, _)| (check.required_probes)(self));
        let exists = |(target, kind): &(TargetInCluster<'_>, ProbeKind)| self.view.has_probe_target(*target, *kind);
        let mut probes: Vec<_> = finding_probes.chain(check_probes).filter(exists).collect();
        probes.sort_unstable();
        probes.dedup();
        probes
    }

    /// Evaluates every check and collects the passes and blockers.
    pub fn evaluate_all_checks(&self) -> SafetyCheckResults {
        let mut results = SafetyCheckResults::default();
        for (check, duration) in self.checks() {
            let ctx = SafetyCheckContext { check_duration_argument: duration, ..*self };
            match (check.evaluate)(&ctx) {
                Ok(reason) => {
                    let override_reason = operator_override::describe_override(check, &ctx, &reason);
                    results.passed_checks.push(PassedCheck {
                        check_name: check.name,
                        is_overridden: override_reason.is_some(),
                        reason: override_reason.unwrap_or(reason),
                    });
                }
                Err(mut blocker) => {
                    if let UnblockCondition::ProbeReturnsResult(kind) = blocker.unblock_condition {
                        blocker.unblock_condition = self.unblock_condition_for_probe(kind);
                    }
                    results.blockers.push(blocker);
                }
            }
        }
        results
    }
}

/// A server that rejects defib, or that defib does not trust, may still serve other clients.
fn is_silent(failure: &ProbeFailure) -> bool {
    !failure.is_unusable_response() && !failure.is_port_closed()
}

fn probes_on<'a>(node: &'a NodeName, kinds: &[ProbeKind]) -> RequiredProbes<'a> {
    kinds.iter().map(|&kind| (TargetInCluster::Node(node), kind)).collect()
}

/// For checks that read no probe.
fn no_required_probes<'a>(_: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    Vec::new()
}

#[cfg(test)]
mod tests;
