//! What the journal knows about the nodes' virtual machines, for commands that people type after an outage.

use std::collections::BTreeMap;

use defib_engine::observation::NodeName;
use defib_engine::status::NodeMetrics;

use super::body::{Body, Change, Finding};

/// By node: its virtual machine's number, the one beside it that uses the most CPU time, and whether defib gave it
/// priority.
pub fn figures<'a>(rows: impl Iterator<Item = &'a Body>) -> BTreeMap<NodeName, NodeMetrics> {
    let mut figures: BTreeMap<NodeName, NodeMetrics> = BTreeMap::new();
    let mut patients: BTreeMap<&str, &NodeName> = BTreeMap::new();
    for row in rows {
        match row {
            Body::Finding(Finding { scope, change: Change::Raised, vm, neighbour, values, .. })
                if vm.is_some() || !values.is_empty() =>
            {
                let one = figures.entry(scope.clone()).or_default();
                (one.vm_id, one.busiest_guest_id) = (vm.or(one.vm_id), neighbour.or(one.busiest_guest_id));
                one.template_vars.extend(values.clone());
            }
            Body::Decision(run) => {
                patients.insert(&run.run, &run.node);
            }
            Body::Outcome(step) if step.prioritised() => {
                let patient = patients.get(step.run.as_str()).map(|node| (*node).clone());
                patient.into_iter().for_each(|node| figures.entry(node).or_default().has_priority = true);
            }
            _ => {}
        }
    }
    figures
}
