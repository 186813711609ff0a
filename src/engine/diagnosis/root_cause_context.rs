//! What defib knows about a root cause beyond the finding's own evidence, and the steps that follow from it.
//!
//! A rule has one set of steps for every outage. The *context* adds facts that are not faults by themselves, or that
//! a component reported before it stopped responding. It informs operators; no playbook or safety check reads it.

mod apiserver;
mod etcd;
mod steps;

use std::collections::BTreeSet;
use std::time::Duration;

pub use self::steps::is_redundant_if_log_shows_cause;
use self::steps::{EvidenceSpecificSteps, StepPlacement};
use super::{ClusterEnvironment, DiagnosisRule, TemplateVars};
use crate::finding::FindingKey;
use crate::observation::NodeName;
use crate::platform::Platform;
use crate::state::view::ClusterView;

/// More facts would push the steps off the screen.
const MAX_FACTS: usize = 2;
/// A process that is still failing after this time does not recover through a plain restart.
const PERSISTENT_FAULT_AGE: Duration = Duration::from_secs(30);

/// The context of one finding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FindingContext {
    pub key: FindingKey,
    /// Sentences without a full stop, the most relevant first.
    pub facts: Vec<String>,
    /// The condition keeps recurring, but each occurrence is shorter than the rule's delay for opening a finding.
    pub is_intermittent: bool,
    steps: Option<&'static EvidenceSpecificSteps>,
}

/// An open finding that no other open finding has caused, with its history.
pub(crate) struct RootCauseCandidate<'a> {
    pub(crate) key: &'a FindingKey,
    pub(crate) rule: &'static DiagnosisRule,
    pub(crate) age: Duration,
    pub(crate) is_intermittent: bool,
    /// A fault in another component caused the finding. That fault has ended, but the finding is still open.
    pub(crate) had_cause_in_other_component: bool,
    /// The nodes whose API servers failed one after another, in that order.
    pub(crate) apiserver_failure_order: Vec<&'a NodeName>,
}

impl RootCauseCandidate<'_> {
    fn is_raised_by_any_of(&self, rules: &[&DiagnosisRule]) -> bool {
        rules.iter().any(|rule| rule.name == self.rule.name)
    }

    fn is_old_without_external_cause(&self) -> bool {
        self.age >= PERSISTENT_FAULT_AGE && !self.had_cause_in_other_component
    }
}

impl FindingContext {
    pub(crate) fn collect(view: &ClusterView<'_>, finding: &RootCauseCandidate<'_>) -> FindingContext {
        let mut context = FindingContext {
            key: finding.key.clone(),
            facts: Vec::new(),
            is_intermittent: finding.is_intermittent,
            steps: None,
        };
        etcd::add_context(view, finding, &mut context);
        apiserver::add_context(view, finding, &mut context);
        context
    }

    pub(crate) fn add_fact(&mut self, fact: String) {
        if self.facts.len() < MAX_FACTS {
            self.facts.push(fact);
        }
    }

    /// The first suggestion wins, so callers begin with the most specific evidence.
    fn suggest_steps_unless_set(&mut self, steps: &'static EvidenceSpecificSteps) {
        self.steps.get_or_insert(steps);
    }
}

impl DiagnosisRule {
    /// Like [`DiagnosisRule::next_steps`], with the steps from this rule's entry in `contexts`.
    pub fn situation_specific_next_steps(
        &self,
        contexts: &[FindingContext],
        environment: ClusterEnvironment,
        vars: &TemplateVars<'_>,
    ) -> Vec<&'static str> {
        let mut steps = self.next_steps(environment, vars);
        let context = contexts.iter().find(|context| {
            context.key.rule_name == self.name && context.key.subject.node().map(String::as_str) == vars.node
        });
        let Some(suggested) = context.and_then(|context| context.steps) else { return steps };
        let added = suggested.adapt_to_platform(self, environment, vars);

        let index = match suggested.placement {
            StepPlacement::ReplaceRuleSteps => return added,
            StepPlacement::First => 0,
            // Without SSH, defib cannot rule out the kubelet, which the second step checks.
            StepPlacement::AfterReadLogSteps if environment.platform == Platform::Kubeadm && !environment.uses_ssh => {
                steps.len().saturating_sub(1)
            }
            StepPlacement::Second | StepPlacement::AfterReadLogSteps => steps.len().min(1),
        };
        steps.splice(index..index, added);
        let mut seen = BTreeSet::new();
        steps.retain(|step| seen.insert(*step));
        steps
    }
}
