//! Ranks the changes in the hour before a fault.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use crate::diagnosis::component_programs::{dependencies, own_programs};
use crate::diagnosis::{self, Component};
use crate::finding::StackLayer;
use crate::interface::component_evidence::{ConfigDifference, DifferenceKind};
use crate::interface::status::ClusterStatus;
use crate::interface::verdict::{SuspectChange, Verdict};
use crate::observation::{ChangeScope, ClusterChange, ClusterChangeKind, NodeProgram};
use crate::time::UnixMs;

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

/// The root cause of a fault, and when the fault began.
pub struct FaultOnset<'a> {
    /// The root finding's name.
    pub root_finding: &'a str,
    /// The affected nodes. Empty for a cluster-wide finding.
    pub nodes: Vec<&'a str>,
    pub began_at: UnixMs,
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
    pub fn suspects<'c>(&self, changes: impl IntoIterator<Item = &'c ClusterChange>) -> Vec<&'c ClusterChange> {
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

/// Adds the possible triggers of the leading finding to the verdict.
pub(super) fn add_suspects(status: &ClusterStatus, verdict: &mut Verdict) {
    use ClusterChangeKind::{Boot, MachineConfig, SoftwareVersion};
    let Some((leading, began_at)) = verdict.leading.as_ref().zip(verdict.began_at) else { return };
    let keys = status.findings.iter().map(|finding| &finding.key).filter(|key| key.has_same_rule(leading));
    let nodes = keys.chain([leading]).filter_map(|key| key.subject.node()).map(String::as_str).collect();
    let fault = FaultOnset { root_finding: leading.rule_name, nodes, began_at };
    let mut suspects = fault.suspects(&*status.recent_changes);
    let differences = &status.component_evidence.differences;
    // The differences have the exact time of that boot.
    if differences.iter().any(|difference| matches!(difference.kind, DifferenceKind::RecentBoot { .. })) {
        suspects.retain(|change| change.kind != Boot);
    }
    // A reboot or a clock offset cannot be reverted.
    let config_changes = || suspects.iter().filter(|change| matches!(change.kind, MachineConfig | SoftwareVersion));
    let differing = differences
        .iter()
        .filter(|found| matches!(found.kind, DifferenceKind::Config(..) | DifferenceKind::Version { .. }));
    let nodes = differing.map(|difference| &difference.node).chain(config_changes().flat_map(|change| &change.node));
    verdict.reconfigured_nodes = Vec::from_iter(BTreeSet::from_iter(nodes.cloned()));
    verdict.follows_config_change = config_changes().next().is_some()
        || differences.iter().any(|found| {
            matches!(
                found.kind,
                DifferenceKind::Version { .. } | DifferenceKind::Config(_, ConfigDifference::Image { .. })
            )
        });
    verdict.suspect_changes = mark_main_triggers(&fault, &suspects);
}

fn mark_main_triggers(fault: &FaultOnset<'_>, suspects: &[&ClusterChange]) -> Vec<SuspectChange> {
    use ClusterChangeKind::{Boot, DefibAction, HypervisorTask, NewWorkloads};
    let subject = |change: &ClusterChange| change.transition.as_ref().map(|transition| transition.subject.clone());
    let mut marked = Vec::<SuspectChange>::new();
    for &change in suspects {
        let is_unrelated = fault.relevance(change).is_none();
        let adds_nothing_to = |shown: &ClusterChange| {
            is_unrelated || shown.kind == change.kind && (change.is_config_apply() || subject(shown) == subject(change))
        };
        let triggers = || marked.iter().filter(|suspect| suspect.is_main_trigger).map(|suspect| &suspect.change);
        let is_routine = matches!(change.kind, NewWorkloads | Boot | HypervisorTask | DefibAction);
        let is_main_trigger = !is_routine && triggers().count() < MAX_MAIN_TRIGGERS && !triggers().any(adds_nothing_to);
        marked.push(SuspectChange { change: change.clone(), is_main_trigger });
    }
    marked
}
