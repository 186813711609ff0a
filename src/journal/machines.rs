//! What the journal knows about the nodes' VMs, for the commands suggested to operators after an outage.

use std::collections::BTreeMap;

use defib_engine::observation::NodeName;
use defib_engine::status::NodeMetrics;

use super::body::{ConditionChange, FindingBody, RecordBody};

/// Returns, by node: its VM ID, the guest on the same host that uses the most CPU, and whether defib gave the VM
/// priority.
pub fn node_metrics<'a>(rows: impl Iterator<Item = &'a RecordBody>) -> BTreeMap<NodeName, NodeMetrics> {
    let mut metrics: BTreeMap<NodeName, NodeMetrics> = BTreeMap::new();
    let mut run_targets: BTreeMap<&str, &NodeName> = BTreeMap::new();
    for row in rows {
        match row {
            RecordBody::Finding(FindingBody {
                scope,
                change: ConditionChange::Raised,
                vm_id: vm,
                busiest_guest_id: neighbour,
                template_vars: values,
                ..
            }) if vm.is_some() || !values.is_empty() => {
                let entry = metrics.entry(scope.clone()).or_default();
                (entry.vm_id, entry.busiest_guest_id) = (vm.or(entry.vm_id), neighbour.or(entry.busiest_guest_id));
                entry.template_vars.extend(values.clone());
            }
            RecordBody::Decision(run) => {
                run_targets.insert(&run.run, &run.node);
            }
            RecordBody::Outcome(step) if step.is_prioritised() => {
                let target_node = run_targets.get(step.run.as_str()).map(|node| (*node).clone());
                target_node.into_iter().for_each(|node| metrics.entry(node).or_default().has_priority = true);
            }
            _ => {}
        }
    }
    metrics
}
