//! Playbooks as the engine uses them: already validated, and made only of rules, checks and actions that exist.
//!
//! `defib_config::playbook` handles the YAML, its errors and its lint.

pub(crate) mod finish_interrupted_restart;
pub mod verification_wording;

use std::time::Duration;

use crate::action::{Action, ActionRiskLevel, VmOperation};
use crate::diagnosis::DiagnosisRule;
use crate::finding::FindingKey;
use crate::observation::NodeName;
use crate::platform::Platform;
use crate::safety::action_ledger::MAX_RATE_LIMIT_WINDOW;
use crate::safety::playbook_test_evidence::PlaybookTestEvidence;
use crate::safety::rate_limit::{PlaybookLimits, RateLimit};
use crate::safety_check::{SafetyCheck, leadership_blocks_repair};

/// One recovery: when it applies, what it requires, what it does, and how defib verifies it.
#[derive(Clone, Debug)]
pub struct Playbook {
    /// Unique among the loaded playbooks.
    pub name: String,
    /// The finding that triggers the playbook, and how long it must be open.
    pub trigger: PlaybookTrigger,
    /// The checks that must pass besides the mandatory safety checks, in the order of the file.
    pub required_checks: Vec<RequiredCheck>,
    /// How often it may run. Not used if no step changes anything.
    pub limits: PlaybookLimits,
    /// An automatic run is announced this long before it starts, so that an operator can pause it.
    pub announcement_lead_time: Duration,
    /// Its steps, in order: at least one, and at most one that changes anything.
    pub steps: Vec<Action>,
    /// How defib verifies success. Empty if no step changes anything.
    pub verification: Verification,
    /// The playbook to escalate to if the verification of this one fails.
    pub next_playbook_on_failure: Option<String>,
    /// How the playbook was tested: on real clusters, or only in simulation.
    pub test_evidence: PlaybookTestEvidence,
    /// Its YAML text, for recordings. No decision reads it.
    pub source_yaml: String,
    /// The run whose interrupted restart it completes. Only defib itself makes such playbooks; no file can.
    pub resumed_run_id: Option<String>,
}

impl Playbook {
    /// Builds a playbook that defib defines itself. It has the strictest rate limits, and verifies nothing.
    pub(crate) fn with_single_step(name: &str, rule: &'static DiagnosisRule, step: Action) -> Playbook {
        let once = RateLimit { max_runs: 1, window: MAX_RATE_LIMIT_WINDOW };
        Playbook {
            name: name.to_owned(),
            trigger: PlaybookTrigger { rule, min_finding_open_duration: Duration::ZERO },
            required_checks: Vec::new(),
            limits: PlaybookLimits { per_node: once, per_cluster: once, cooldown: Duration::ZERO },
            announcement_lead_time: Duration::ZERO,
            steps: vec![step],
            verification: Verification::NONE,
            next_playbook_on_failure: None,
            test_evidence: PlaybookTestEvidence::SimulatedOnly,
            source_yaml: String::new(),
            resumed_run_id: None,
        }
    }

    /// Returns the risk level of the riskiest step.
    pub fn risk_level(&self) -> ActionRiskLevel {
        self.steps.iter().map(Action::risk_level).max().unwrap_or(ActionRiskLevel::ReadOnly)
    }

    /// Returns the one step that is not read-only, if any.
    pub fn mutating_step(&self) -> Option<&Action> {
        self.steps.iter().find(|step| step.risk_level() > ActionRiskLevel::ReadOnly)
    }

    /// Whether no step changes anything. Such a playbook has no limits or verification, and runs once per node while
    /// its finding is open.
    pub fn is_read_only(&self) -> bool {
        self.risk_level() == ActionRiskLevel::ReadOnly
    }

    /// Whether it changes a virtual machine through the hypervisor.
    pub fn uses_hypervisor(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Action::OperateVm { .. }))
    }

    /// Whether it has a step that Talos does not support.
    pub fn requires_ssh(&self) -> bool {
        self.steps.iter().any(Action::requires_ssh)
    }

    /// Whether it lists this check under `require`.
    pub fn requires_check(&self, name: &str) -> bool {
        self.required_checks.iter().any(|required| required.check.name == name)
    }

    /// Whether a cluster on this platform, with or without SSH access, can have this playbook at all.
    pub fn is_supported_on(&self, platform: Platform, uses_ssh: bool) -> bool {
        if matches!(self.mutating_step(), Some(Action::RestartK3sOrRke2 { .. })) && !platform.is_k3s_or_rke2() {
            return false;
        }
        if platform == Platform::K3s && self.steps.iter().any(Action::restarts_controller) {
            return false;
        }
        // The other distributions manage etcd's members themselves.
        if self.removes_voter() && !matches!(platform, Platform::Kubeadm | Platform::Talos) {
            return false;
        }
        let requires_talos = self.steps.iter().any(|step| matches!(step, Action::ReplaceEtcdMember { .. }));
        if uses_ssh { !requires_talos } else { !self.requires_ssh() }
    }

    /// Whether it changes only a VM's CPU weight. Then it interrupts nothing, and no other run waits for it.
    pub fn only_raises_cpu_weight(&self) -> bool {
        matches!(self.mutating_step(), Some(Action::OperateVm { operation: VmOperation::RaiseCpuWeight, .. }))
    }

    /// Whether it renews a node's certificates. Some safety checks make an exception for such a playbook.
    pub fn renews_certificates(&self) -> bool {
        matches!(self.mutating_step(), Some(Action::RenewCertificates { .. }))
    }

    /// Whether it transfers etcd leadership so that another playbook can repair its finding.
    pub fn is_preparatory_leader_move(&self) -> bool {
        matches!(self.mutating_step(), Some(Action::MoveEtcdLeader { .. }))
            && self.requires_check(leadership_blocks_repair::CHECK.name)
    }

    /// Whether it does no more than start a service that has stopped.
    pub fn only_starts_service(&self) -> bool {
        matches!(self.mutating_step(), Some(Action::StartService { .. }))
    }

    pub fn removes_voter(&self) -> bool {
        matches!(self.mutating_step(), Some(Action::RemoveEtcdVoter { .. }))
    }

    pub fn uses_fence_agent(&self) -> bool {
        matches!(self.mutating_step(), Some(Action::SwitchPower { .. }))
    }

    /// Whether the playbook is for a machine that does not respond, and so cannot report its identity or its state.
    pub(crate) fn is_for_unresponsive_machine(&self) -> bool {
        self.removes_voter() || self.uses_fence_agent()
    }

    pub fn erases_machine(&self) -> bool {
        self.risk_level() >= ActionRiskLevel::ErasesMachine
    }

    /// Whether only an operator can start the playbook, by naming it and the node. It is never part of an escalation.
    pub fn is_manual_only(&self) -> bool {
        self.erases_machine() || self.removes_voter()
    }
}

/// The condition that triggers a playbook.
#[derive(Clone, Debug)]
pub struct PlaybookTrigger {
    /// An open finding of this rule. Its scope decides on which node the playbook runs.
    pub rule: &'static DiagnosisRule,
    /// The finding must have been open for this long.
    pub min_finding_open_duration: Duration,
}

/// A check that a playbook requires, with its duration if it takes one.
#[derive(Clone, Debug)]
pub struct RequiredCheck {
    pub check: &'static SafetyCheck,
    /// The check's duration argument; `None` if it takes none.
    pub duration: Option<Duration>,
}

/// How defib verifies a run. It uses only observations that were sent after the last step ended.
#[derive(Clone, Debug)]
pub struct Verification {
    /// The findings that must be closed on the node, or in the cluster; at least one.
    pub rules_to_clear: Vec<&'static DiagnosisRule>,
    /// They must close within this time after the last step ended.
    pub clear_timeout: Duration,
    /// Then they must stay closed for this long.
    pub stay_clear_duration: Duration,
}

impl Verification {
    /// For playbooks that change nothing.
    pub const NONE: Verification =
        Verification { rules_to_clear: Vec::new(), clear_timeout: Duration::ZERO, stay_clear_duration: Duration::ZERO };

    /// The longest time from the end of the last step until the result is known. A finding that closes at the last
    /// moment must stay closed, too.
    pub fn max_duration(&self) -> Duration {
        self.clear_timeout + self.stay_clear_duration
    }

    /// The findings that must be closed after a run on this node.
    pub fn finding_keys<'a>(&'a self, node: &'a NodeName) -> impl Iterator<Item = FindingKey> + 'a {
        self.rules_to_clear.iter().map(|rule| rule.finding_key(node))
    }

    /// Describes the state that a successful run reaches, such as `cp1 now has CPU priority over other VMs`.
    pub fn describe_resolved_state(&self, node: &NodeName) -> String {
        verification_wording::describe_resolved(&self.rules_to_clear, node)
    }
}
