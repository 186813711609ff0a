//! A new API server that exits at every start because another process holds its port.
//!
//! Usually that is the old API server, which keeps responding with its old settings (rancher/rke2 1962), so `/readyz`
//! may show nothing.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{
    ContainerExit, ExitCause, KubeletLog, NodeName, ProbeKind, apiserver_runs_without_port_conflict,
};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-port-taken",
    description: "the latest API server container exited with `address already in use`. An old API server or another \
                  process is still listening on the port",
    title: "the API server port on {node} is in use by another process",
    past_title: "the API server port on {node} was in use by another process",
    component: Component::Apiserver,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("port in use"),
        RuleTag::PluralTitle(
            "the API server ports on {node} are in use by other processes",
            "the API server ports on {node} were in use by other processes",
        ),
    ],
    probe_kinds: &[ProbeKind::NodeContainers, ProbeKind::KubeletLog],
    // An old API server may take a few seconds to exit.
    debounce_timing: DebounceTiming::open_after_ms(30_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let containers = view.control_plane_containers(node);
    if containers.as_ref().is_ok_and(|containers| apiserver_runs_without_port_conflict(containers)) {
        return RuleVerdict::ConditionAbsent;
    }
    let log = containers.and_then(|_| view.node_probe_data::<KubeletLog>(node));
    match log.map(|log| &log.last_container_exit) {
        Ok(Some(ContainerExit { cause: ExitCause::PortInUse, log_line, .. })) => {
            RuleVerdict::raised(format!("the API server exited with \"{log_line}\""))
        }
        Ok(_) => RuleVerdict::ConditionAbsent,
        Err(reason) => RuleVerdict::Unknown(reason),
    }
}
