//! What defib knows about a root cause beyond the finding's own evidence, and the steps that follow from it.
//!
//! A rule has one set of steps for every outage. The *context* adds facts that are not faults by themselves, or that
//! a component reported before it stopped responding. It informs operators; no playbook or safety check reads it.

mod apiserver;
mod etcd;
mod manifests;

use std::time::Duration;

use super::DiagnosisRule;
use crate::finding::FindingKey;
use crate::observation::NodeName;

use crate::state::view::ClusterView;

/// More facts would push the steps off the screen.
const MAX_FACTS: usize = 2;
/// A process that is still failing after this time does not recover through a plain restart.
const PERSISTENT_FAULT_AGE: Duration = Duration::from_secs(30);

listed_enum! {
    /// What the history of a fault adds to its finding. The advice catalog has the steps for each.
    pub enum Situation {
        ManifestMissing,
        NospaceWithAllMembersDown,
        GuidedDataRepair,
        Defragment,
        LargeDatabase,
        OutdatedPeerAddresses,
        UnknownVoter,
        MemberRemoved,
        StuckStart,
        StuckJoin,
        StuckJoinWithoutQuorum,
        WorkersCannotReachApi,
        MemberExits,
        MemberExitsWithoutQuorum,
        ApiserverExits,
        ApiserverContainerAbsent,
        ControllerExits,
        ReadyzDatastoreCheckFails,
        K3sWaitsForDatastore,
        StuckReadyzCheck,
        StuckReadyzCheckBeforeExit,
        ServerError,
        Overload,
        PossibleOverload,
    }
}

/// The context of one finding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FindingContext {
    pub key: FindingKey,
    /// Sentences without a full stop, the most relevant first.
    pub facts: Vec<String>,
    /// The condition keeps recurring, but each occurrence is shorter than the rule's delay for opening a finding.
    pub is_intermittent: bool,
    pub situation: Option<Situation>,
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
            situation: None,
        };
        manifests::add_context(view, finding, &mut context);
        etcd::add_context(view, finding, &mut context);
        apiserver::add_context(view, finding, &mut context);
        context
    }

    pub(crate) fn add_fact(&mut self, fact: String) {
        if self.facts.len() < MAX_FACTS {
            self.facts.push(fact);
        }
    }

    /// The first situation wins, so callers begin with the most specific evidence.
    fn set_situation_unless_set(&mut self, situation: Situation) {
        self.situation.get_or_insert(situation);
    }
}
