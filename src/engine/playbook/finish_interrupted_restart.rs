//! The built-in playbook that starts a service which an interrupted restart by defib left stopped. It has no playbook
//! file.
//!
//! Talos stops a service and starts it again only if the caller of the restart is still connected. If defib is killed
//! or disconnected in between, the service stays stopped, and no part of Talos starts it. The repair completes a step
//! that was already permitted, so the playbook needs no permission of its own. Every mandatory safety check and rate
//! limit applies, and the run is reserved, persisted and verified like any other.
//!
//! The repair runs once per restart, and only if there is no other possible cause: the restart is defib's latest action
//! on the node and at most minutes old, the cluster has not been paused since, the machine has not rebooted since, and
//! the service has not run since. defib never starts a service that somebody else stopped.
//!
//! A step is *reserved* when it is counted against the rate limits. The *action ledger* lists these reservations.

use std::time::Duration;

use crate::action::Action;
use crate::diagnosis::machine::kubelet_left_stopped;
use crate::observation::{LifecycleStage, ProbeKind, RequiredProbes};
use crate::playbook::{Playbook, RequiredCheck, Verification};
use crate::reason::{ReasonMessage, reason};
use crate::safety::action_ledger::{FINISH_RESTART_PLAYBOOK_PREFIX, InterruptedRestart};
use crate::safety::blocker::{Blocker, UnblockCondition};
use crate::safety::playbook_test_evidence::PlaybookTestEvidence;
use crate::safety_check::{SafetyCheck, SafetyCheckContext};

/// After this time defib no longer starts the service, because somebody may rely on it being stopped.
const MAX_RESTART_AGE: Duration = Duration::from_secs(15 * 60);
/// Talos responds to a start request immediately.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Builds the playbook that starts the service which `restart` left stopped.
pub(crate) fn build_service_start_playbook(restart: &InterruptedRestart<'_>) -> Playbook {
    let rule = &kubelet_left_stopped::RULE;
    let name = format!("{FINISH_RESTART_PLAYBOOK_PREFIX}{}", restart.run_id);
    let step = Action::StartService { service: restart.service, timeout: START_TIMEOUT };
    Playbook {
        required_checks: vec![RequiredCheck { check: &OWN_RESTART_CHECK, duration: None }],
        verification: Verification {
            rules_to_clear: vec![rule],
            clear_timeout: Duration::from_secs(60),
            stay_clear_duration: Duration::from_secs(20),
        },
        test_evidence: PlaybookTestEvidence::LabTested {
            test_name: "drill::client_disconnect",
            test_run_summary: "on real components, in every `make test-lab` run",
            is_tested_on_kubeadm: false,
        },
        resumed_run_id: Some(restart.run_id.to_owned()),
        ..Playbook::with_single_step(&name, rule, step)
    }
}

/// Passes only if defib's own restart is the only possible cause.
static OWN_RESTART_CHECK: SafetyCheck = SafetyCheck {
    // The published name, which means: defib began this restart, so it may complete it.
    name: "ours-to-end",
    description: "the interrupted restart is defib's most recent action on the node and is at most 15 minutes old, \
                  the cluster has not been paused and the node has not rebooted since then, and the Talos stage is \
                  `running`",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_target(&[ProbeKind::NodeServices, ProbeKind::MachineMetrics, ProbeKind::LifecycleStage])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let node = ctx.target_node;
    let run = ctx.playbook.resumed_run_id.as_deref().unwrap_or_default();
    let restart = match ctx.run_history.interrupted_restart(view.cluster, node, ctx.now) {
        Some(restart) if restart.run_id == run => restart,
        _ => {
            return OWN_RESTART_CHECK.fail_with_blocker(
                reason!("{run} is not defib's most recent action on {node}", run, node),
                UnblockCondition::OperatorIntervention,
            );
        }
    };
    let age = restart.age;
    if restart.age > MAX_RESTART_AGE {
        return OWN_RESTART_CHECK.fail_with_blocker(
            reason!(
                "{run} was {age} ago, and defib completes an interrupted restart only within {within}",
                run,
                age,
                within = MAX_RESTART_AGE
            ),
            UnblockCondition::OperatorIntervention,
        );
    }
    if restart.was_cluster_paused_since {
        return OWN_RESTART_CHECK.fail_with_blocker(
            reason!(
                "{cluster} was paused after {run}, so an operator may be working on {node}. If not, run \
                     `talosctl -n ADDRESS-OF-{node} service kubelet start`",
                cluster = view.cluster,
                run,
                node
            ),
            UnblockCondition::OperatorIntervention,
        );
    }
    check_machine_undisturbed(ctx, run, age)
}

/// Passes if the machine has not booted since the restart `run`, which is `age` old, and is not rebooting or upgrading.
fn check_machine_undisturbed(ctx: &SafetyCheckContext<'_>, run: &str, age: Duration) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let node = ctx.target_node;
    match view.uptime(node) {
        None => {
            let cause = view.missing_data_reason(node, ProbeKind::MachineMetrics);
            return OWN_RESTART_CHECK.fail_with_blocker(
                reason!("a reboot of {node} since {run} cannot be ruled out ({why})", node, run, why = cause),
                UnblockCondition::ProbeReturnsResult(ProbeKind::MachineMetrics),
            );
        }
        Some(uptime) if uptime <= age => {
            return OWN_RESTART_CHECK.fail_with_blocker(
                reason!("{node} booted {up} ago, after {run}", node, up = uptime, run),
                UnblockCondition::OperatorIntervention,
            );
        }
        Some(_) => {}
    }
    let stage_probed = view.settings.enabled_probes.contains(&ProbeKind::LifecycleStage);
    match view.lifecycle_stage(node) {
        Ok(LifecycleStage::Running) => {}
        Ok(stage) => {
            return OWN_RESTART_CHECK.fail_with_blocker(
                reason!("Talos on {node} is in the \"{stage}\" stage", node, stage),
                UnblockCondition::ClusterStateChange,
            );
        }
        Err(cause) if stage_probed => {
            return OWN_RESTART_CHECK.fail_with_blocker(
                reason!("an upgrade or reboot of {node} cannot be ruled out ({why})", node, why = cause),
                UnblockCondition::ProbeReturnsResult(ProbeKind::LifecycleStage),
            );
        }
        Err(_) => {}
    }
    let note = if stage_probed { "" } else { " (the Talos machine stage is not monitored)" };
    Ok(reason!(
        "{run} ({age} ago) is defib's most recent action on {node}, and the node has not rebooted since{note}",
        run,
        age,
        node,
        note
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::action::{ActionRiskLevel, RestartableService};
    use crate::diagnosis::machine::kubelet_left_stopped::find_interrupted_restart;
    use crate::interface::settings::ClusterSettings;
    use crate::observation::{MachineMetrics, NodeService, NodeServices, ProbeData};
    use crate::safety::action_ledger::{ActionLedger, RepairStatus, StepReservation, UnconfirmedRestart};
    use crate::state::store::ObservationStore;
    use crate::testing::{cluster_view, cp1_talos_response, talos_service};
    use crate::time::{ClockReading, MonotonicTime, UnixMs};

    const PROBE_KINDS: [ProbeKind; 2] = [ProbeKind::NodeServices, ProbeKind::MachineMetrics];
    const NOW: ClockReading = ClockReading { monotonic: MonotonicTime(100_000_000), wall: UnixMs(900_000_000) };

    fn ago(seconds: u64) -> UnixMs {
        NOW.wall.earlier_by(Duration::from_secs(seconds))
    }

    /// Builds the reservation of a step on cp1 from `age_s` seconds ago.
    fn reservation(run: &str, playbook: &str, age_s: u64, unconfirmed: Option<UnconfirmedRestart>) -> StepReservation {
        StepReservation {
            cluster: "prod".to_owned(),
            node: "cp1".to_owned(),
            playbook: playbook.to_owned(),
            run_id: run.to_owned(),
            risk_level: ActionRiskLevel::AffectsOneService,
            reserved_at: ago(age_s),
            age_at_journal_load: Some(Duration::from_secs(age_s)),
            repair_status: RepairStatus::Unverified,
            action_text: String::new(),
            restart_with_unknown_outcome: unconfirmed,
            changed_nothing: false,
        }
    }

    /// Returns a store with the kubelet and the uptime of cp1.
    fn observe_kubelet(state: &str, exited_ago_s: u64, uptime_s: u64) -> ObservationStore {
        let mut store = ObservationStore::default();
        let started_or_exited_at = Some(ago(exited_ago_s));
        let kubelet = NodeService { started_or_exited_at, ..talos_service("kubelet", state, None) };
        let services = NodeServices { services: vec![kubelet], ..NodeServices::default() };
        let boot_time_s = ago(uptime_s).0.unsigned_abs() / 1_000;
        let machine = MachineMetrics { boot_time_s, ..MachineMetrics::default() };
        let data = [ProbeData::NodeServices(services), ProbeData::MachineMetrics(Box::new(machine))];
        for (kind, data) in PROBE_KINDS.into_iter().zip(data) {
            store.observe(cp1_talos_response(kind, NOW.monotonic, data));
        }
        store
    }

    /// Returns whether the kubelet counts as left stopped by R-7, and the result of the repair's own check.
    fn evaluate_repair(
        reservations: Vec<StepReservation>,
        state: &str,
        exited_ago_s: u64,
        uptime_s: u64,
    ) -> (bool, Result<(), String>) {
        let cluster = "prod".to_owned();
        let node = "cp1".to_owned();
        let settings = ClusterSettings {
            nodes: vec![node.clone()],
            enabled_probes: PROBE_KINDS.into(),
            ..ClusterSettings::default()
        };
        let store = observe_kubelet(state, exited_ago_s, uptime_s);
        let ledger = ActionLedger::from_saved_reservations(reservations, &[], NOW);
        let view = cluster_view(&cluster, &settings, &store, &ledger, NOW);
        let service = RestartableService::Kubelet;
        let stopped = find_interrupted_restart(&view, &node, service).unwrap();
        let restart =
            InterruptedRestart { run_id: "R-7", service, age: Duration::ZERO, was_cluster_paused_since: false };
        let repair = build_service_start_playbook(&restart);
        let ctx = SafetyCheckContext::for_automatic_run(view, &repair, &node);
        (
            stopped.is_some_and(|(restart, _)| restart.run_id == "R-7"),
            (OWN_RESTART_CHECK.evaluate)(&ctx).map(|_| ()).map_err(|blocker| blocker.reason.to_string()),
        )
    }

    #[test]
    fn completes_only_own_interrupted_restart() {
        const DAY: u64 = 86_400;
        let unconfirmed = UnconfirmedRestart {
            service: RestartableService::Kubelet,
            is_outcome_awaited: false,
            was_cluster_paused_since: false,
        };
        let restart_aged = |age_s| reservation("R-7", "restart-kubelet", age_s, Some(unconfirmed));
        let is_repairable = |reservations, state, exited_ago_s, uptime_s| {
            let (left_stopped, result) = evaluate_repair(reservations, state, exited_ago_s, uptime_s);
            left_stopped && result.is_ok()
        };
        assert!(
            is_repairable(vec![restart_aged(60)], "Finished", 59, DAY)
                && is_repairable(vec![restart_aged(60)], "Failed", 58, DAY)
        );
        // The kubelet is running or stopping, exited before the restart, or kept running after it.
        assert!(
            !is_repairable(vec![restart_aged(60)], "Running", 59, DAY)
                && !is_repairable(vec![restart_aged(60)], "Stopping", 59, DAY)
        );
        assert!(!is_repairable(vec![restart_aged(60)], "Finished", DAY, DAY), "the kubelet was already stopped");
        assert!(!is_repairable(vec![restart_aged(60)], "Finished", 50, DAY), "somebody else stopped it");
        // The restart's outcome is known or still awaited, or another action ran on the node since. A repair of the
        // restart does not count as another action.
        assert!(!is_repairable(vec![reservation("R-7", "restart-kubelet", 60, None)], "Finished", 59, DAY));
        let awaited = reservation(
            "R-7",
            "restart-kubelet",
            60,
            Some(UnconfirmedRestart { is_outcome_awaited: true, ..unconfirmed }),
        );
        assert!(!is_repairable(vec![awaited], "Finished", 59, DAY));
        assert!(!is_repairable(
            vec![restart_aged(60), reservation("R-8", "restart-apiserver", 30, None)],
            "Finished",
            59,
            DAY
        ));
        assert!(is_repairable(
            vec![restart_aged(60), reservation("R-8", "repair of R-7", 30, None)],
            "Finished",
            59,
            DAY
        ));
        // The restart is old, somebody paused the cluster, or the machine rebooted. Then the finding is open, and defib
        // leaves the repair to an operator.
        let blocked_reason = |reservations: Vec<StepReservation>, uptime_s| {
            let exited_s = reservations[0].age_at_journal_load.unwrap().as_secs() - 1;
            let (left_stopped, result) = evaluate_repair(reservations, "Finished", exited_s, uptime_s);
            (left_stopped, result.unwrap_err())
        };
        assert!(
            matches!(blocked_reason(vec![restart_aged(901)], DAY), (true, reason) if reason.contains("only within 15m"))
        );
        let paused = reservation(
            "R-7",
            "restart-kubelet",
            60,
            Some(UnconfirmedRestart { was_cluster_paused_since: true, ..unconfirmed }),
        );
        assert!(
            matches!(blocked_reason(vec![paused], DAY), (true, reason) if reason.contains("prod was paused after R-7"))
        );
        let after_reboot = blocked_reason(vec![restart_aged(60)], 30);
        assert!(matches!(after_reboot, (true, reason) if reason.contains("cp1 booted 30s ago, after R-7")));
    }
}
