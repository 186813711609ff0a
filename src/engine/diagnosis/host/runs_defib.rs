//! defib runs on a host that it monitors, as in a homelab with one host: in a guest of that host, or beside its guests.
//!
//! This is advice, and is reported once for the cluster, because the machines are healthy. But defib fails together
//! with the host, and runs late while other guests use the host's CPU time.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{DefibLocation, HypervisorHost, ProbeKind};
use crate::reason::join_with_and;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "host-runs-defib",
    description: "defib runs on the same Proxmox host as a node. If that host fails, the cluster is not monitored. \
                  If it is overloaded, defib slows down",
    title: "defib runs on the same Proxmox host as a control plane node",
    past_title: "defib ran on the same Proxmox host as a control plane node",
    component: Component::Host,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[RuleTag::AboutDefib],
    probe_kinds: &[ProbeKind::HypervisorHost],
    debounce_timing: DebounceTiming::open_after_ms(30_000).close_after_ms(30_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let mut host_and_location = None;
    let mut colocated_nodes = Vec::new();
    let mut unknown_reason = None;
    for node in view.nodes() {
        match view.node_probe_data::<HypervisorHost>(node) {
            Ok(host) => {
                if let Some(location) = &host.defib_location_on_host {
                    host_and_location = Some((&host.name, location));
                    colocated_nodes.push(node.as_str());
                }
            }
            Err(reason) => unknown_reason = unknown_reason.or(Some(reason.on_node(node))),
        }
    }
    let Some((host, location)) = host_and_location else {
        return unknown_reason.map_or(RuleVerdict::ConditionAbsent, RuleVerdict::Unknown);
    };
    let location = match location {
        DefibLocation::Host => format!("directly on {host}"),
        DefibLocation::Vm { id, name } => format!("in VM {id} ({name}) on {host}"),
        DefibLocation::Container { id, name } => format!("in container {id} ({name}) on {host}"),
    };
    let nodes = join_with_and(&colocated_nodes);
    RuleVerdict::raised(format!(
        "defib runs {location}, which also hosts {nodes}. If {host} fails, the cluster is not monitored. If {host} \
         is overloaded, defib slows down"
    ))
}
