//! Ranks the changes in the hour before a fault and marks suspects, for `status` and the incident report.
//!
//! A suspect is a change that preceded the fault, can affect the failing component on its node, and was not undone.
//! That proves nothing, so it is never called the cause.

use std::cmp::Reverse;
use std::time::Duration;

use defib_engine::diagnosis::component_programs::{dependencies, own_programs};
use defib_engine::diagnosis::{self, Component};
use defib_engine::finding::{FindingKey, StackLayer};
use defib_engine::interface::component_evidence::DifferenceKind;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{ChangeScope, ClusterChange, ClusterChangeKind, NodeProgram};
use defib_engine::time::{HumanDuration, UnixMs};

/// Besides the API servers and what is above them, workloads can affect these.
const LOADED_BY_WORKLOADS: [Component; 13] = [
    Component::HostLoad,
    Component::VmBalloon,
    Component::Cpu,
    Component::Memory,
    Component::Disk,
    Component::Kernel,
    Component::Network,
    Component::Machine,
    Component::ContainerRuntime,
    Component::Kubelet,
    Component::EtcdMemory,
    Component::EtcdWal,
    Component::EtcdData,
];

/// Most changes take effect within this time, so they outrank all older ones.
const USUAL_DELAY: Duration = Duration::from_secs(600);
/// Talos writes the parts of a machine configuration within this time.
const MAX_APPLY_TIME: Duration = Duration::from_secs(15);
const MAX_MAIN_TRIGGERS: usize = 2;
/// If the time of a change is less certain than this, only its earliest time is shown.
const MAX_TIME_UNCERTAINTY: Duration = Duration::from_secs(600);

/// The root cause of a fault, and when the fault began.
pub(crate) struct FaultOnset<'a> {
    /// The root finding's name.
    pub(crate) root_finding: &'a str,
    /// The affected nodes. Empty for a cluster-wide finding.
    pub(crate) nodes: Vec<&'a str>,
    pub(crate) began_at: UnixMs,
}

/// How closely a change bears on a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Relevance {
    /// Such changes are routine, or concern something else.
    Remote,
    /// It changed something that the failing component needs.
    Indirect,
    /// It changed many things.
    Upgrade,
    Direct,
}

impl FaultOnset<'_> {
    /// Returns the changes that may have triggered the fault, the most likely first.
    pub(crate) fn suspects<'c>(&self, changes: impl IntoIterator<Item = &'c ClusterChange>) -> Vec<&'c ClusterChange> {
        let all = changes.into_iter().filter(|change| change.may_have_occurred_in_hour_before(self.began_at));
        let all = Vec::from_iter(all);
        let rank = |change: &'c ClusterChange| {
            // An apply is represented by its known parts. Its unknown parts may affect anything.
            if all.iter().any(|part| is_part_of_apply(part, change)) || self.is_undone(change, &all) {
                return None;
            }
            let apply = all.iter().find(|apply| is_part_of_apply(change, apply));
            let relevance = self.relevance(change).or_else(|| self.relevance(apply?).and(Some(Relevance::Remote)))?;
            let age = self.began_at.duration_since(change.latest_at);
            // A change that certainly preceded the fault outranks one that may be a reaction to it.
            Some(((age <= USUAL_DELAY, relevance, change.latest_at <= self.began_at, Reverse(age)), change))
        };
        let mut ranked = Vec::from_iter(all.iter().copied().filter_map(rank));
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().rev().map(|(_, change)| change).collect()
    }

    fn relevance(&self, change: &ClusterChange) -> Option<Relevance> {
        use ClusterChangeKind::*;
        use Relevance::{Direct, Indirect, Remote, Upgrade};
        let rule = diagnosis::find_rule(self.root_finding).filter(|rule| rule.layer() != StackLayer::Defib)?;
        let component = rule.component;
        let layer = rule.layer();
        let same_node = self.nodes.is_empty() || change.node.as_deref().is_none_or(|node| self.nodes.contains(&node));
        let is_in_node = same_node && layer != StackLayer::Host;
        match (change.kind, change.scope) {
            (_, ChangeScope::Nothing) => None,
            (_, ChangeScope::Program(program)) => relevance_of_program(program, component).filter(|_| is_in_node),
            (NewWorkloads, _) => {
                let is_api = layer >= StackLayer::Apiserver && component != Component::ApiserverCerts;
                (is_api || LOADED_BY_WORKLOADS.contains(&component)).then_some(Remote)
            }
            (Webhook, _) => (layer >= StackLayer::Apiserver).then_some(Indirect),
            // The shorter member list of a new cluster is an effect.
            (EtcdMembership, _) if rule.name == diagnosis::ETCD_DATA_LOST_FINDING => None,
            (EtcdMembership, _) => {
                (layer >= StackLayer::Etcd).then_some(if layer == StackLayer::Etcd { Direct } else { Indirect })
            }
            (MachineConfig | NodeSetting | VmStop, _) => is_in_node.then_some(Indirect),
            (SoftwareVersion, _) => is_in_node.then_some(Upgrade),
            (HostRestart, _) => same_node.then_some(Direct),
            (Boot, _) => (is_in_node && component > Component::Machine).then_some(Remote),
            // A task for one guest loads the disks that all guests share.
            (HypervisorTask, _) => {
                let shares_host = layer <= StackLayer::Machine || component == Component::EtcdWal;
                (shares_host || same_node && change.node.is_some()).then_some(Remote)
            }
            (DefibAction, _) => (self.began_at.duration_since(change.latest_at) <= USUAL_DELAY).then_some(Remote),
        }
    }

    /// Whether the change was undone before the fault, or itself restores an earlier state. A downgrade restores
    /// nothing, because the data has been upgraded.
    fn is_undone(&self, change: &ClusterChange, all: &[&ClusterChange]) -> bool {
        let Some(own) = &change.transition else { return false };
        all.iter().filter(|other| other.node == change.node && other.kind == change.kind).any(|other| {
            let Some(its) = other.transition.as_ref().filter(|its| its.subject == own.subject) else { return false };
            if other.latest_at < change.latest_at {
                its.before == own.after && change.kind != ClusterChangeKind::SoftwareVersion
            } else {
                its.after == own.before && other.latest_at <= self.began_at
            }
        })
    }

    /// Formats how long before the fault a change happened, such as `12m before the problem began`.
    pub(crate) fn format_time_before_fault(&self, change: &ClusterChange) -> String {
        if change.latest_at.min(self.began_at).duration_since(change.earliest_at) > MAX_TIME_UNCERTAINTY {
            let minutes = self.began_at.duration_since(change.earliest_at).as_secs().div_ceil(60);
            return format!("at most {} before the problem began", HumanDuration(Duration::from_secs(minutes * 60)));
        }
        match self.began_at.duration_since(change.latest_at).as_secs() {
            0 => "around the time the problem began".to_owned(),
            seconds @ ..60 => format!("{seconds}s before the problem began"),
            seconds => format!("{} before the problem began", HumanDuration(Duration::from_secs(seconds / 60 * 60))),
        }
    }
}

fn is_part_of_apply(part: &ClusterChange, apply: &ClusterChange) -> bool {
    apply.is_config_apply()
        && (part.kind, &part.node) == (apply.kind, &apply.node)
        && part.transition.is_some()
        && part.latest_at.abs_diff(apply.latest_at) <= MAX_APPLY_TIME
}

fn relevance_of_program(program: NodeProgram, component: Component) -> Option<Relevance> {
    use Component::{ControllerManager, Kubelet, NodeLeases, Scheduler};
    let uses_endpoint = matches!(component, Kubelet | NodeLeases | ControllerManager | Scheduler);
    if own_programs(component).contains(&program) {
        return Some(Relevance::Direct);
    }
    let is_needed = dependencies(component).any(|needed| *needed == program)
        || uses_endpoint && own_programs(Component::Vip).contains(&program);
    // Any program can use up a resource, or keep the kubelet from running its pod.
    let is_load = component != Component::ContainerRuntime && LOADED_BY_WORKLOADS.contains(&component);
    (is_needed || is_load).then_some(Relevance::Indirect)
}

/// The possible triggers of the problem that a headline describes.
pub(crate) struct SuspectChanges<'a> {
    status: &'a ClusterStatus,
    fault: Option<FaultOnset<'a>>,
    /// The most likely first.
    suspects: Vec<&'a ClusterChange>,
}

impl<'a> SuspectChanges<'a> {
    pub(crate) fn find(status: &'a ClusterStatus, root: Option<&'a FindingKey>, since_ms: Option<i64>) -> Self {
        let fault = root.zip(since_ms).map(|(root, since_ms)| {
            let keys = status.findings.iter().map(|finding| &finding.key).filter(|key| key.rule_name == root.rule_name);
            let nodes = keys.chain([root]).filter_map(|key| key.subject.node()).map(String::as_str).collect();
            FaultOnset { root_finding: root.rule_name, nodes, began_at: UnixMs(since_ms) }
        });
        let mut suspects = fault.as_ref().map(|fault| fault.suspects(&*status.recent_changes)).unwrap_or_default();
        // The differences have the exact time of that boot.
        let mut differences = status.component_evidence.differences.iter();
        if differences.any(|difference| matches!(difference.kind, DifferenceKind::RecentBoot { .. })) {
            suspects.retain(|change| change.kind != ClusterChangeKind::Boot);
        }
        SuspectChanges { status, fault, suspects }
    }

    /// Returns a text such as `Helm release a/b appeared 2m before the problem began (possible trigger)`.
    pub(crate) fn describe(&self, change: &ClusterChange) -> String {
        let time = self.fault.as_ref().map(|fault| fault.format_time_before_fault(change)).unwrap_or_default();
        format!("{} {time} (possible trigger)", change.description)
    }

    pub(crate) fn summary(&self) -> Option<String> {
        let others = match self.suspects.len().checked_sub(1)? {
            0 => String::new(),
            1 => "; there was 1 other change".to_owned(),
            count => format!("; there were {count} other changes"),
        };
        Some(self.describe(self.suspects.first()?) + &others)
    }

    /// Returns the few suspects that are shown with the cause, each about something else. Routine changes never are.
    pub(crate) fn main_triggers(&self) -> Vec<&'a ClusterChange> {
        use ClusterChangeKind::{Boot, DefibAction, HypervisorTask, NewWorkloads};
        let subject = |change: &'a ClusterChange| change.transition.as_ref().map(|transition| &transition.subject);
        let mut triggers = Vec::<&ClusterChange>::new();
        for &change in &self.suspects {
            let is_unrelated = self.fault.as_ref().is_some_and(|fault| fault.relevance(change).is_none());
            let adds_nothing_to = |shown: &&'a ClusterChange| {
                is_unrelated
                    || shown.kind == change.kind && (change.is_config_apply() || subject(shown) == subject(change))
            };
            let is_routine = matches!(change.kind, NewWorkloads | Boot | HypervisorTask | DefibAction);
            if !is_routine && triggers.len() < MAX_MAIN_TRIGGERS && !triggers.iter().any(adds_nothing_to) {
                triggers.push(change);
            }
        }
        triggers
    }

    pub(crate) fn include_config_change(&self) -> bool {
        self.config_changes().next().is_some()
    }

    /// Returns the failing nodes on which a revert may help, sorted. A reboot or a clock offset cannot be reverted.
    pub(crate) fn reconfigured_nodes(&self) -> Vec<String> {
        let differences = self.fault.iter().flat_map(|_| &self.status.component_evidence.differences);
        let differing = differences
            .filter(|found| matches!(found.kind, DifferenceKind::Config(..) | DifferenceKind::Version { .. }));
        let nodes =
            differing.map(|difference| &difference.node).chain(self.config_changes().flat_map(|change| &change.node));
        Vec::from_iter(std::collections::BTreeSet::from_iter(nodes.cloned()))
    }

    fn config_changes(&self) -> impl Iterator<Item = &'a ClusterChange> {
        let changes = self.suspects.iter().copied();
        changes.filter(|change| {
            matches!(change.kind, ClusterChangeKind::MachineConfig | ClusterChangeKind::SoftwareVersion)
        })
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::finding::FindingSubject;

    use super::*;

    const FAULT_BEGAN_AT_S: i64 = 10_000;

    fn change(
        kind: ClusterChangeKind,
        node: Option<&str>,
        earliest_offset_s: i64,
        latest_offset_s: i64,
    ) -> ClusterChange {
        let at = |after_s: i64| UnixMs((FAULT_BEGAN_AT_S + after_s) * 1_000);
        let times = (at(earliest_offset_s), at(latest_offset_s));
        ClusterChange::new(kind, node.map(str::to_owned).as_ref(), times, kind.name().to_owned())
    }

    fn summary_for(root: &'static str, changes: &[ClusterChange]) -> Option<String> {
        assert!(diagnosis::find_rule(root).is_some(), "{root}");
        let root = FindingKey { rule_name: root, subject: FindingSubject::Node("cp1".to_owned()) };
        let status = ClusterStatus { recent_changes: changes.into(), ..ClusterStatus::default() };
        SuspectChanges::find(&status, Some(&root), Some(FAULT_BEGAN_AT_S * 1_000)).summary()
    }

    #[test]
    fn suspect_outranks_later_unrelated_change() {
        let changes = [
            change(ClusterChangeKind::NewWorkloads, None, -800, -740),
            change(ClusterChangeKind::SoftwareVersion, Some("cp2"), -40, -30),
        ];
        assert_eq!(
            summary_for("apiserver-oom-killed", &changes).unwrap(),
            "workloads 12m before the problem began (possible trigger)"
        );
        for root in ["vm-stopped", "observer-isolated", "etcd-member-down"] {
            assert_eq!(summary_for(root, &changes), None, "{root}");
        }
    }

    fn reconfiguration(program: NodeProgram, offset_s: i64, before: &str, after: &str) -> ClusterChange {
        let change = change(ClusterChangeKind::MachineConfig, Some("cp1"), offset_s, offset_s);
        let change = ClusterChange { description: program.name().to_owned(), ..change };
        change.affecting(Some(program)).with_transition(program.name(), before, after)
    }

    #[test]
    fn change_of_the_failing_program_outranks_later_ones() {
        let changes = [
            reconfiguration(NodeProgram::Etcd, -300, "a", "b"),
            reconfiguration(NodeProgram::Kubelet, -20, "a", "b"),
            reconfiguration(NodeProgram::Scheduler, -10, "a", "b"),
        ];
        let expected = "etcd 5m before the problem began (possible trigger); there was 1 other change";
        assert_eq!(summary_for("etcd-member-down", &changes).unwrap(), expected);
    }

    #[test]
    fn apply_is_named_by_its_part_and_otherwise_ranked_by_its_time() {
        let apply = |offset_s| change(ClusterChangeKind::MachineConfig, Some("cp1"), offset_s, offset_s);
        let changes = [apply(-240), reconfiguration(NodeProgram::Scheduler, -240, "a", "b"), apply(-5)];
        let expected = "kube-scheduler 4m before the problem began (possible trigger)";
        assert_eq!(summary_for("apiserver-down", &changes[..2]).unwrap(), expected);
        assert!(summary_for("config-not-applied", &changes).unwrap().starts_with("configuration 5s before"));
    }

    #[test]
    fn change_that_was_undone_before_the_fault_is_no_trigger() {
        let summary_with_revert_at = |offset_s| {
            let apply = |offset_s| change(ClusterChangeKind::MachineConfig, Some("cp1"), offset_s, offset_s);
            let changes = [
                apply(-300),
                reconfiguration(NodeProgram::Apiserver, -300, "a", "b"),
                apply(offset_s),
                ClusterChange {
                    earliest_at: apply(-60).earliest_at,
                    ..reconfiguration(NodeProgram::Apiserver, offset_s, "b", "a")
                },
            ];
            summary_for("apiserver-down", &changes)
        };
        assert_eq!(summary_with_revert_at(-30), None);
        assert!(summary_with_revert_at(30).unwrap().starts_with("kube-apiserver 5m before"));
    }

    #[test]
    fn uncertain_time_is_shown_as_a_bound() {
        let upgrade = change(ClusterChangeKind::SoftwareVersion, Some("cp1"), -3_270, 5);
        assert_eq!(
            summary_for("apiserver-down", &[upgrade]).unwrap(),
            "version at most 55m before the problem began (possible trigger)"
        );
    }

    #[test]
    fn only_changes_in_the_preceding_hour_count() {
        let old = change(ClusterChangeKind::DefibAction, None, -3_700, -3_601);
        let later = change(ClusterChangeKind::DefibAction, None, 1, 1);
        assert_eq!(summary_for("apiserver-down", &[old, later]), None);
        let upgrade = change(ClusterChangeKind::SoftwareVersion, Some("cp1"), -2, 200);
        assert_eq!(
            summary_for("apiserver-down", &[upgrade]).unwrap(),
            "version around the time the problem began (possible trigger)"
        );
        let status = ClusterStatus {
            recent_changes: [change(ClusterChangeKind::DefibAction, None, -1, -1)].into(),
            ..ClusterStatus::default()
        };
        assert_eq!(SuspectChanges::find(&status, None, None).summary(), None, "a healthy cluster has no summary");
    }
}
