//! The events after which a finding's earlier episodes no longer say when it will return: a changed configuration, more
//! memory, a restart of a machine, a guided repair, or packet loss on the way to defib.

use std::time::Duration;

use super::ClusterEngine;
use super::finding_table::FindingTable;
use crate::diagnosis::machine::{booting, packet_loss, unreachable};
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingKey, Severity, StackLayer};
use crate::incident::RunningGuidedRepair;
use crate::interface::command::GuidedRepair;
use crate::observation::{ClusterChangeKind, NodeName};
use crate::state::view::ClusterView;
use crate::time::MonotonicTime;

/// A guided repair that has been silent for this long was interrupted.
const MAX_GUIDED_REPAIR_SILENCE: Duration = GuidedRepair::REPORT_INTERVAL.saturating_mul(4);
/// The components settle within this time after a guided repair's last step.
const GUIDED_REPAIR_SETTLING_TIME: Duration = Duration::from_secs(30);

pub(super) struct Remedy {
    pub(super) at: MonotonicTime,
    scope: RemedyScope,
}

enum RemedyScope {
    Cluster,
    /// The node's findings, and those about the cluster.
    Node(NodeName),
    /// Each restart of a node can cause an election, and so a brief failure on every node. It must not cause an outage.
    AllButOutages,
    /// While packets to defib are lost, anything seems to fail from time to time. Only an exit is real, and an outage
    /// that all nodes show at once.
    LossyPath,
}

impl RemedyScope {
    fn of(node: Option<&NodeName>) -> RemedyScope {
        node.cloned().map_or(RemedyScope::Cluster, RemedyScope::Node)
    }
}

impl Remedy {
    pub(super) fn concerns(&self, key: &FindingKey, rule: &DiagnosisRule) -> bool {
        match &self.scope {
            RemedyScope::Cluster => true,
            RemedyScope::Node(node) => key.subject.node().is_none_or(|subject| subject == node),
            RemedyScope::AllButOutages => rule.severity != Severity::Outage && rule.component > Component::Machine,
            RemedyScope::LossyPath => {
                rule.failure_mode != FailureMode::Exited
                    && (rule.severity != Severity::Outage || rule.layer() == StackLayer::Vip)
            }
        }
    }

    /// Whether the earlier episodes may not have happened at all.
    pub(super) fn discredits_episodes(&self) -> bool {
        matches!(self.scope, RemedyScope::LossyPath)
    }
}

/// The latest repair of `defib recover` outside the daemon, its last report, and until when its effects are expected.
#[derive(Default)]
pub(super) struct GuidedRepairTracker(Option<(RunningGuidedRepair, GuidedRepair, MonotonicTime)>);

impl GuidedRepairTracker {
    /// Returns `false` if the report only says that the repair is still running.
    pub(super) fn record(&mut self, repair: &GuidedRepair, now: MonotonicTime) -> bool {
        let is_repeated = self.0.as_ref().is_some_and(|(_, last, until)| last == repair && now < *until);
        let started_at = self.running(now).map_or(now, |running| running.started_at);
        let remaining = match repair.has_succeeded {
            None => MAX_GUIDED_REPAIR_SILENCE,
            Some(true) => GUIDED_REPAIR_SETTLING_TIME,
            Some(false) => Duration::ZERO,
        };
        self.0 = Some((RunningGuidedRepair { node: repair.node.clone(), started_at }, repair.clone(), now + remaining));
        !is_repeated
    }

    pub(super) fn running(&self, now: MonotonicTime) -> Option<&RunningGuidedRepair> {
        self.0.as_ref().filter(|(.., until)| now < *until).map(|(repair, ..)| repair)
    }
}

impl ClusterEngine {
    pub(super) fn recent_remedies(&self, view: &ClusterView<'_>, findings: &FindingTable) -> Vec<Remedy> {
        let mut remedies = Vec::new();
        for (node, at) in view.observations.memory_histories.memory_increases() {
            remedies.push(Remedy { at, scope: RemedyScope::Node(node.clone()) });
        }
        for change in view.observations.change_tracker.history().iter() {
            if matches!(change.kind, ClusterChangeKind::MachineConfig | ClusterChangeKind::NodeSetting) {
                let at = view.now - view.wall_clock_now.duration_since(change.latest_at);
                remedies.push(Remedy { at, scope: RemedyScope::of(change.node.as_ref()) });
            }
        }
        for (key, tracked) in findings.active_or_recent() {
            let is_down = [booting::RULE.name, unreachable::RULE.name].contains(&key.rule_name);
            if let Some(at) = tracked.history().confirmed_since().filter(|_| is_down) {
                remedies.push(Remedy { at, scope: RemedyScope::AllButOutages });
            }
            if key.rule_name == packet_loss::OWN_NETWORK_RULE.name && tracked.open_since().is_some() {
                remedies.push(Remedy { at: view.now, scope: RemedyScope::LossyPath });
            }
        }
        if let Some(repair) = self.guided_repair.running(view.now) {
            remedies.push(Remedy { at: view.now, scope: RemedyScope::of(repair.node.as_ref()) });
        }
        remedies
    }
}
