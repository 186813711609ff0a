//! The scope and expiry of an operator's consent.
//!
//! Consent covers the printed playbooks on the printed nodes, each once, for half an hour. It exists only in this
//! process: the daemon receives one command per action and evaluates each like any other.

use std::fmt;
use std::time::Duration;

use defib_engine::action::{Action, ActionOnNode, ActionRiskLevel, PowerOperation};
use defib_engine::safety::blocker::LEADER_TRANSFER_CHECK_NAME;
use defib_engine::verdict::{CausedFinding, KnownCauses};
use defib_journal::record_body::PauseEntry;
use defib_presentation::api::{ClusterStateJson, FindingKeyJson, RecoverPlanJson, UnblockConditionJson};
use defib_presentation::report::finding_title;
use tokio::time::Instant;

use super::{RecoverArgs, RecoverSession, is_interactive, plan_display};

const CONSENT_TTL: Duration = Duration::from_secs(30 * 60);

/// A point in time on both the local clock and the daemon's, which runs faster in a rehearsal.
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalAndDaemonInstant {
    local: Instant,
    daemon_ms: i64,
}

impl LocalAndDaemonInstant {
    pub(super) fn from_cluster_state(state: &ClusterStateJson) -> LocalAndDaemonInstant {
        LocalAndDaemonInstant { local: Instant::now(), daemon_ms: state.evaluated_at_ms }
    }

    /// Returns the elapsed time on whichever clock has advanced further.
    pub(super) fn elapsed(self, now: &ClusterStateJson) -> Duration {
        let daemon_elapsed_ms = u64::try_from(now.evaluated_at_ms.saturating_sub(self.daemon_ms)).unwrap_or(0);
        self.local.elapsed().max(Duration::from_millis(daemon_elapsed_ms))
    }
}

/// An operator's confirmation, with the cluster state that was shown.
#[derive(Debug)]
pub(super) struct OperatorConsent {
    /// The plans that were printed and have not run yet.
    remaining: Vec<RecoverPlanJson>,
    printed_at: LocalAndDaemonInstant,
    daemon_instance_id: String,
    pauses: Vec<PauseEntry>,
    known_causes: KnownCauses,
}

/// Why a consent is no longer valid.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ConsentRevocation {
    /// What got worse after an action.
    Regression(String),
    Paused {
        by: String,
        reason: String,
    },
    NewCause(FindingKeyJson),
    DaemonRestarted,
    Expired,
}

impl fmt::Display for ConsentRevocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConsentRevocation::Regression(text) => write!(f, "the cluster got worse after an action ({text})"),
            ConsentRevocation::Paused { by, reason } => write!(f, "{by} paused defib ({reason})"),
            ConsentRevocation::NewCause(FindingKeyJson { finding, scope }) => {
                let node = if scope == "cluster" { "" } else { scope };
                write!(f, "a new root cause was detected ({})", finding_title(finding, &[node]))
            }
            ConsentRevocation::DaemonRestarted => f.write_str("the daemon restarted"),
            ConsentRevocation::Expired => write!(f, "the plan expired after {} minutes", CONSENT_TTL.as_secs() / 60),
        }
    }
}

impl OperatorConsent {
    /// Records consent to `plans`, which have just been printed together with `state`.
    pub(super) fn new(plans: Vec<RecoverPlanJson>, state: &ClusterStateJson) -> OperatorConsent {
        OperatorConsent {
            remaining: plans,
            printed_at: LocalAndDaemonInstant::from_cluster_state(state),
            daemon_instance_id: state.daemon_instance_id.clone(),
            pauses: state.pauses.clone(),
            known_causes: KnownCauses::new(&caused_findings(state)),
        }
    }

    /// Whether this plan was printed, with the same actions, and has not run yet.
    pub(super) fn covers_plan(&self, plan: &RecoverPlanJson) -> bool {
        self.remaining.iter().any(|covered| is_same_plan(covered, plan) && covered.steps == plan.steps)
    }

    pub(super) fn mark_plan_used(&mut self, plan: &RecoverPlanJson) {
        self.remaining.retain(|covered| !is_same_plan(covered, plan));
    }

    /// Returns whether a covered plan has only time-based blockers that clear before the consent expires.
    pub(super) fn should_wait_for_plan(&self, plan: &RecoverPlanJson, state: &ClusterStateJson) -> bool {
        let time_left = CONSENT_TTL.saturating_sub(self.printed_at.elapsed(state));
        let clears_in_time = |condition: &UnblockConditionJson| match condition {
            UnblockConditionJson::TimePasses { remaining_ms } => Duration::from_millis(*remaining_ms) < time_left,
            _ => false,
        };
        self.covers_plan(plan) && plan.blockers.iter().all(|blocker| clears_in_time(&blocker.unblock_condition))
    }

    /// Returns `None` while the consent is still valid.
    pub(super) fn revocation_reason(&self, state: &ClusterStateJson) -> Option<ConsentRevocation> {
        if let Some(regression) = &state.repair_regression {
            return Some(ConsentRevocation::Regression(regression.text.clone()));
        }
        if let Some(pause) = state.pauses.iter().find(|pause| !self.pauses.contains(pause)) {
            return Some(ConsentRevocation::Paused { by: pause.requested_by.clone(), reason: pause.reason.clone() });
        }
        if state.daemon_instance_id != self.daemon_instance_id {
            return Some(ConsentRevocation::DaemonRestarted);
        }
        let new_cause = self.known_causes.find_new_root_cause(&caused_findings(state));
        if let Some(cause) = new_cause.and_then(|index| state.open_findings.get(index)) {
            return Some(ConsentRevocation::NewCause(cause.key.clone()));
        }
        if self.printed_at.elapsed(state) > CONSENT_TTL {
            return Some(ConsentRevocation::Expired);
        }
        None
    }
}

fn caused_findings(state: &ClusterStateJson) -> Vec<CausedFinding> {
    let named = |key: &FindingKeyJson| (key.finding.clone(), key.scope.clone());
    let findings = state.open_findings.iter();
    findings
        .map(|open| CausedFinding { key: named(&open.key), causes: open.explained_by.iter().map(named).collect() })
        .collect()
}

/// Returns whether both plans run the same playbook on the same node.
pub(super) fn is_same_plan(left: &RecoverPlanJson, right: &RecoverPlanJson) -> bool {
    (&left.playbook, &left.node) == (&right.playbook, &right.node)
}

pub(super) fn is_read_only(plan: &RecoverPlanJson) -> bool {
    plan.risk_level == ActionRiskLevel::ReadOnly.name()
}

/// Returns whether the operator must type the node name. Unknown risk levels require it too.
fn requires_node_name(args: &RecoverArgs, plan: &RecoverPlanJson) -> bool {
    let is_low_risk_repair =
        ActionRiskLevel::from_name(&plan.risk_level).is_some_and(ActionRiskLevel::is_low_risk_repair);
    args.ignore_limits || !(is_low_risk_repair || is_read_only(plan))
}

/// Returns the reboot that only etcd leadership blocks, if `transfer` moves that leadership away.
fn find_reboot_awaiting_leader_move<'a>(
    transfer: &RecoverPlanJson,
    plans: &'a [RecoverPlanJson],
) -> Option<&'a RecoverPlanJson> {
    let check = transfer.passed_checks.iter().find(|passed| passed.check == LEADER_TRANSFER_CHECK_NAME)?;
    let playbook = check.message_values.get("playbook")?.as_str()?;
    let repair = plans.iter().find(|plan| plan.playbook == playbook && plan.node == transfer.node)?;
    (repair.risk_level == ActionRiskLevel::InterruptsMachine.name()).then_some(repair)
}

/// Returns the other plans that consent to `first_plan` covers. Typing a node name confirms only one action, and the
/// leadership transfer that it needs.
pub(super) fn follow_up_plans(
    args: &RecoverArgs,
    first_plan: &RecoverPlanJson,
    plans: &[RecoverPlanJson],
) -> Vec<RecoverPlanJson> {
    let is_low_risk_repair = |plan: &RecoverPlanJson| !requires_node_name(args, plan) && !is_read_only(plan);
    let continues = args.allows_follow_up_actions() && args.confirm.is_none() && is_low_risk_repair(first_plan);
    if !continues {
        return Vec::new();
    }
    if let Some(reboot) = find_reboot_awaiting_leader_move(first_plan, plans)
        && !args.yes
    {
        return vec![reboot.clone()];
    }
    plans
        .iter()
        .filter(|plan| plan.is_runnable && is_low_risk_repair(plan) && !is_same_plan(plan, first_plan))
        .cloned()
        .collect()
}

/// Renders the follow-up plans and the terms of the consent.
pub(super) fn render_follow_up_plans(follow_ups: &[RecoverPlanJson]) -> Vec<String> {
    let mut lines = Vec::new();
    for plan in follow_ups {
        lines.push(format!("THEN  {} on {}: {}", plan.playbook, plan.node, plan.steps.join(", ")));
        if plan.is_only_tested_in_simulation {
            lines.push(plan_display::SIMULATION_ONLY_PLAYBOOK_WARNING.to_owned());
        }
        lines.extend(plan_display::render_overridden_checks(plan));
    }
    if !follow_ups.is_empty() {
        let minutes = CONSENT_TTL.as_secs() / 60;
        lines.push(format!(
            "Actions run one at a time, and only if they are still needed and pass all safety checks \
            again. defib stops if the cluster gets worse, if it is paused or if it detects a new root cause. Your \
            confirmation is valid for {minutes} minutes."
        ));
    }
    lines
}

impl RecoverSession<'_> {
    /// Obtains consent to `plan` and its follow-up plans, or returns why it was not given.
    pub(super) async fn obtain_consent(
        &self,
        plan: &RecoverPlanJson,
        follow_ups: &[RecoverPlanJson],
    ) -> Result<(), String> {
        let args = self.args;
        if let Some(node) = &args.confirm
            && *node != plan.node
        {
            return Err(format!("the plan is for {}, but --confirm specifies {node}", plan.node));
        }
        let erases = plan.risk_level == ActionRiskLevel::ErasesMachine.name();
        let disruptive_follow_up = follow_ups.iter().find(|follow_up| requires_node_name(args, follow_up));
        let needs_name = requires_node_name(args, plan) || disruptive_follow_up.is_some();
        if args.yes && (!needs_name || args.confirm.is_some()) {
            return Ok(());
        }
        if !is_interactive(args) {
            let node = &plan.node;
            return Err(format!("this action must be confirmed with the node name (add --confirm {node})"));
        }
        let prompt = format!("Run {} on {} in cluster \"{}\"", plan.playbook, plan.node, self.cluster.name);
        let (question, accepted) = if needs_name && args.confirm.is_none() {
            let last_step = plan.steps.last().and_then(|step| ActionOnNode::from_name(step));
            let impact = match last_step.map(|step| step.action) {
                _ if erases => "which takes the node offline and erases its data, including pod volumes",
                Some(Action::RemoveEtcdVoter { .. }) => "which removes it from etcd permanently",
                Some(Action::SwitchPower { operation: PowerOperation::On, .. }) => "which switches on its power",
                Some(Action::SwitchPower { .. }) => "which cuts its power and loses unwritten data",
                _ if args.ignore_limits => "overriding its rate limits",
                _ => "which takes the node offline",
            };
            let then = disruptive_follow_up.map(|next| format!(" and then {}", next.playbook)).unwrap_or_default();
            (format!("{prompt}{then}, {impact}? Type the node name to confirm: "), vec![plan.node.as_str()])
        } else {
            let suffix = if is_read_only(plan) {
                " (only saves logs and changes nothing)".to_owned()
            } else if follow_ups.is_empty() {
                String::new()
            } else {
                format!(", followed by {} more as listed above", follow_ups.len())
            };
            (format!("{prompt}{suffix}? [y/N] "), vec!["y", "Y", "yes"])
        };
        let answer = plan_display::prompt_operator(&question).await;
        if accepted.contains(&answer.trim()) { Ok(()) } else { Err("declined".to_owned()) }
    }
}

#[cfg(test)]
mod tests {
    use defib_presentation::api;
    use defib_presentation::api::{ClusterStateContext, IncidentJson, OpenFindingJson};
    use serde_json::json;

    use super::*;

    fn runnable_plan(playbook: &str, node: &str, risk_level: &str) -> RecoverPlanJson {
        // The API's keys: `called_for` is the trigger, `would` means runnable, and `holds` lists the blockers.
        let fields = json!({
            "playbook": playbook, "node": node, "called_for": null, "steps": ["restart"], "class": risk_level,
            "would": true, "passed": [], "holds": [], "limits": "", "verify": "", "fingerprint": "",
        });
        serde_json::from_value(fields).unwrap()
    }

    fn parse_args(line: &str) -> RecoverArgs {
        #[derive(clap::Parser)]
        struct TestCommandLine {
            #[command(flatten)]
            args: RecoverArgs,
        }
        <TestCommandLine as clap::Parser>::parse_from(line.split(' ')).args
    }

    /// Builds a cluster state with these root causes, each on a node.
    fn state_with_roots(roots: &[(&str, &str)]) -> ClusterStateJson {
        let mut state = api::build_cluster_state(ClusterStateContext::default(), None);
        for (finding, scope) in roots {
            let open =
                json!({"finding": finding, "scope": scope, "layer": "", "since_ms": 0, "text": "", "explained_by": []});
            let open: OpenFindingJson = serde_json::from_value(open).unwrap();
            state.incidents.push(IncidentJson {
                incident: String::new(),
                root_cause: open.key.clone(),
                recurrence_text: None,
                findings: Vec::new(),
                root_nodes: Vec::new(),
                explanation: Default::default(),
                is_effect_of_guided_repair: false,
            });
            state.open_findings.push(open);
        }
        state
    }

    #[test]
    fn wait_message_names_the_plan_blocked_only_by_time() {
        let blocked_plan = |node, unblocked_by| {
            // `lifts` and `lifted_by` describe what clears the blocker.
            let blocker = json!({"check": "when", "text": "", "lifts": "", "lifted_by": unblocked_by});
            RecoverPlanJson {
                blockers: vec![serde_json::from_value(blocker).unwrap()],
                ..runnable_plan("a", node, "service")
            }
        };
        let plans = [
            blocked_plan("cp1", api::UnblockCategory::OperatorActs),
            blocked_plan("cp2", api::UnblockCategory::TimePasses),
        ];
        assert_eq!(
            plan_display::progress_message(&plans, true),
            "waiting until a can run on cp2 (press Ctrl-C to cancel)"
        );
    }

    #[test]
    fn consent_excludes_reboot_and_erase_and_plain_yes_covers_one_action() {
        // Each plan is named after its risk level. `harmless` means read-only, and `novel` is an unknown level.
        let plans = ["service", "data", "harmless", "disruptive", "erasing", "novel"]
            .map(|risk_level| runnable_plan(risk_level, "cp1", risk_level));
        let follow_ups = |line, first: usize| {
            Vec::from_iter(
                follow_up_plans(&parse_args(line), &plans[first], &plans).into_iter().map(|plan| plan.playbook),
            )
        };
        assert_eq!(follow_ups("recover --yes --until-healthy", 0), ["data"]);
        for (line, first) in [
            ("recover --yes", 0),
            ("recover --yes --until-healthy --confirm cp1", 0),
            ("recover --yes --until-healthy --ignore-limits", 0),
            ("recover --yes --until-healthy", 2),
            ("recover --yes --until-healthy", 3),
        ] {
            assert_eq!(follow_ups(line, first), [""; 0], "{line} {first}");
        }
    }

    #[test]
    fn only_a_prompt_extends_a_transfer_to_the_reboot_that_it_prepares() {
        let plans = [
            runnable_plan("reboot", "cp2", "disruptive"),
            runnable_plan("other-reboot", "cp1", "disruptive"),
            runnable_plan("reboot", "cp1", "disruptive"),
            runnable_plan("erase", "cp1", "erasing"),
        ];
        let follow_ups = |line, repair: &str| {
            let check = json!({"check": LEADER_TRANSFER_CHECK_NAME, "text": "", "figures": {"playbook": repair}});
            let passed_checks = vec![serde_json::from_value(check).unwrap()];
            let transfer = RecoverPlanJson { passed_checks, ..runnable_plan("transfer", "cp1", "data") };
            let covered = follow_up_plans(&parse_args(line), &transfer, &plans);
            Vec::from_iter(covered.iter().map(|plan| format!("{} {}", plan.playbook, plan.node)))
        };
        assert_eq!(follow_ups("recover", "reboot"), ["reboot cp1"]);
        assert_eq!(follow_ups("recover", "erase"), [""; 0]);
        for line in ["recover --yes --until-healthy", "recover --yes --confirm cp1", "recover --ignore-limits"] {
            assert_eq!(follow_ups(line, "reboot"), [""; 0], "{line}");
        }
    }

    #[test]
    fn plans_warn_about_overridden_checks() {
        let checks = json!([
            { "check": "fresh", "text": "recent" },
            { "check": "undisturbed", "text": "overridden", "overridden": true },
        ]);
        let plan = RecoverPlanJson {
            passed_checks: serde_json::from_value(checks).unwrap(),
            ..runnable_plan("restart-kubelet", "cp1", "service")
        };
        let warning = "    ! undisturbed: overridden";
        assert_eq!(plan_display::render_plan(&plan)[2..4], [warning, "    ✓ fresh: recent"]);
        assert_eq!(render_follow_up_plans(&[plan])[1], warning);
    }

    #[test]
    fn failed_reboot_and_fault_on_another_node_end_consent() {
        for (file, finding, scope) in [
            ("failed-reboot", "etcd-member-down", "cp3"),
            ("fault-on-another-node-during-reboot", "kubelet-down", "cp2"),
        ] {
            let path = format!("{}/tests/scenarios/incident/{file}.txt", env!("CARGO_MANIFEST_DIR"));
            let text = std::fs::read_to_string(path).unwrap();
            let state_after =
                |text| defib_scenarios::run_scenario_with_extra_cluster_options(text, "").unwrap().cluster_state();
            let before_reboot = state_after(text.split("> cp3 machine: restarts").next().unwrap());
            let consent = OperatorConsent::new(Vec::new(), &before_reboot);
            let cause = FindingKeyJson { finding: finding.to_owned(), scope: scope.to_owned() };
            let state = state_after(&text);
            assert_eq!(
                state.incidents.last().map(|incident| (&*incident.incident, &incident.root_cause)),
                Some(("I-2", &cause))
            );
            assert!(matches!(consent.revocation_reason(&state), Some(ConsentRevocation::NewCause(_))), "{file}");
        }
    }

    #[test]
    fn consent_covers_each_printed_plan_once() {
        let printed = runnable_plan("restart-kubelet", "cp1", "service");
        let mut consent = OperatorConsent::new(vec![printed.clone()], &state_with_roots(&[]));
        assert!(
            consent.covers_plan(&printed) && !consent.covers_plan(&runnable_plan("restart-kubelet", "cp2", "service"))
        );
        assert!(
            !consent.covers_plan(&RecoverPlanJson { steps: vec!["reboot".to_owned()], ..printed.clone() }),
            "a reload changed the steps, so the consent no longer applies"
        );
        consent.mark_plan_used(&printed);
        assert!(!consent.covers_plan(&printed));
    }

    #[test]
    fn consent_ends_on_a_second_cause_of_the_same_incident() {
        let consent = OperatorConsent::new(Vec::new(), &state_with_roots(&[("machine-unreachable", "cp3")]));
        let mut merged = state_with_roots(&[("machine-unreachable", "cp3"), ("etcd-member-hung", "cp2")]);
        let second_cause = merged.incidents.remove(1).root_cause;
        merged.incidents[0].findings.push(second_cause.clone());
        assert_eq!(consent.revocation_reason(&merged), Some(ConsentRevocation::NewCause(second_cause)));
    }

    #[test]
    fn consent_ends_on_new_cause_restart_or_expiry() {
        let before = state_with_roots(&[("host-starved", "cp1")]);
        let consent = OperatorConsent::new(Vec::new(), &before);
        assert_eq!(
            consent.revocation_reason(&state_with_roots(&[("host-starved", "cp2")])),
            None,
            "the same cause on another node is not new"
        );
        let mut frozen = state_with_roots(&[("host-starved", "cp1"), ("machine-frozen", "cp3")]);
        assert_eq!(
            consent.revocation_reason(&frozen),
            Some(ConsentRevocation::NewCause(frozen.open_findings[1].key.clone()))
        );
        frozen.open_findings[1].explained_by = vec![frozen.open_findings[0].key.clone()];
        assert_eq!(consent.revocation_reason(&frozen), None, "a symptom of a known cause is not a new cause");
        assert_eq!(
            consent.revocation_reason(&ClusterStateJson { daemon_instance_id: "other".to_owned(), ..before.clone() }),
            Some(ConsentRevocation::DaemonRestarted)
        );
        assert_eq!(consent.revocation_reason(&ClusterStateJson { evaluated_at_ms: 1_799_000, ..before.clone() }), None);
        assert_eq!(
            consent.revocation_reason(&ClusterStateJson { evaluated_at_ms: 1_801_000, ..before }),
            Some(ConsentRevocation::Expired)
        );
    }
}
