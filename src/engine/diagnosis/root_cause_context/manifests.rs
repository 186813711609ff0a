//! The context that a node's static pod manifests provide: a pod without a manifest cannot run.

use super::{FindingContext, RootCauseCandidate, Situation};
use crate::diagnosis::{Component, FailureMode};
use crate::observation::{LifecycleStage, ManualChange, MissingManifests, NodeName};
use crate::state::view::ClusterView;

pub(super) fn add_context(view: &ClusterView<'_>, finding: &RootCauseCandidate<'_>, context: &mut FindingContext) {
    if finding.rule.failure_mode != FailureMode::Exited {
        return;
    }
    let describe = |node: &NodeName| {
        let stage = view.lifecycle_stage(node).ok()?;
        let LifecycleStage::ManualChange(ManualChange::ManifestMissing(missing)) = stage else { return None };
        // A node that has left etcd must not get its manifests back.
        let is_cause =
            stops(view, *missing, finding.rule.component) && !view.observations.etcd_membership.was_removed(node);
        is_cause.then(|| format!("On {node}, {}", stage.name()))
    };
    let fact = match finding.key.subject.node() {
        Some(node) => describe(node),
        // A pod that has a manifest on some node is down for another reason.
        None if view.apiserver_nodes().all(|node| describe(node).is_some()) => {
            view.apiserver_nodes().find_map(describe)
        }
        None => None,
    };
    if let Some(fact) = fact {
        context.add_fact(fact);
        context.set_situation_unless_set(Situation::ManifestMissing);
    }
}

fn stops(view: &ClusterView<'_>, missing: MissingManifests, component: Component) -> bool {
    use MissingManifests::{All, Apiserver, Etcd, Other};
    match component {
        Component::EtcdMember => matches!(missing, All | Etcd) && !view.is_etcd_service(),
        Component::Apiserver => matches!(missing, All | Apiserver),
        Component::ControllerManager | Component::Scheduler => matches!(missing, All | Other),
        _ => false,
    }
}
