//! What the journal knows about the nodes' VMs, for the commands suggested to operators after an outage.

use std::collections::BTreeMap;

use defib_engine::interface::status::NodeMetrics;
use defib_engine::observation::NodeName;

use super::record_body::{ConditionChange, RecordBody};

/// Returns, by node: its VM ID, the guest on the same host that uses the most CPU, whether defib raised the VM's CPU
/// priority, and the values for the placeholders in the suggested commands.
pub fn vm_details_by_node<'a>(rows: impl Iterator<Item = &'a RecordBody>) -> BTreeMap<NodeName, NodeMetrics> {
    let mut details: BTreeMap<NodeName, NodeMetrics> = BTreeMap::new();
    let mut node_by_run_id: BTreeMap<&str, &NodeName> = BTreeMap::new();
    for row in rows {
        match row {
            RecordBody::Finding(finding) if finding.change == ConditionChange::Raised => {
                if finding.vm_id.is_none() && finding.template_vars.is_empty() {
                    continue;
                }
                let entry = details.entry(finding.node_or_cluster.clone()).or_default();
                entry.vm_id = finding.vm_id.or(entry.vm_id);
                entry.busiest_guest_id = finding.busiest_guest_id.or(entry.busiest_guest_id);
                entry.next_step_placeholder_values.extend(finding.template_vars.clone());
            }
            RecordBody::RunStarting(run) => {
                node_by_run_id.insert(&run.run_id, &run.node);
            }
            RecordBody::StepOutcome(step) if step.has_raised_vm_priority() => {
                if let Some(&node) = node_by_run_id.get(step.run_id.as_str()) {
                    details.entry(node.clone()).or_default().has_cpu_priority = true;
                }
            }
            _ => {}
        }
    }
    details
}
