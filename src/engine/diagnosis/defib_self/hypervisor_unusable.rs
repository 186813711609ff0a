//! A hypervisor that defib cannot use: it rejects a token, its certificate is not trusted, no endpoint responds, or a
//! node's VM is not found. Tokens expire and certificates are renewed between outages, and nothing else would report
//! that before a repair fails.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{
    HypervisorHost, NodeName, ProbeFailure, ProbeKind, ProbeOutcome, UnknownStateCause, VmPermissions,
};
use crate::state::probe_lookup::ProbeLookup;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

const PROBE_KIND: ProbeKind = ProbeKind::HypervisorHost;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "hypervisor-unusable",
    description: "Proxmox VE rejects one of defib's API tokens, its certificate is not trusted, no endpoint \
                  responds, or a node's VM is not found. As a result, defib cannot monitor or cannot repair the \
                  nodes' VMs and hosts",
    title: "defib cannot use the Proxmox API",
    past_title: "defib could not use the Proxmox API",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::PreventsObservingCluster],
    probe_kinds: &[PROBE_KIND],
    // A migrating VM is briefly on no host.
    debounce_timing: DebounceTiming::open_after_ms(30_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    if !view.settings.enabled_probes.contains(&PROBE_KIND) {
        return RuleVerdict::ConditionAbsent;
    }
    let nodes = || view.nodes().iter();
    if let Some(message) = nodes().find_map(|node| access_problem(view, node)) {
        return RuleVerdict::raised(message);
    }
    let hosts = || nodes().filter_map(|node| view.node_probe_data::<HypervisorHost>(node).ok());
    let token_refusal = |host: &HypervisorHost| match &host.vm_permissions {
        VmPermissions::TokenRejected(message) => Some(format!("Proxmox rejects the API token for repairs ({message})")),
        VmPermissions::Full | VmPermissions::StartAndStopOnly | VmPermissions::NoWriteToken => None,
    };
    if let Some(message) = hosts().find_map(token_refusal) {
        return RuleVerdict::raised(message);
    }
    // The nodes share one hypervisor and its tokens, so one response is enough for all.
    match (hosts().next(), view.nodes().first()) {
        (None, Some(node)) => RuleVerdict::Unknown(view.missing_data_reason(node, PROBE_KIND).on_node(node)),
        _ => RuleVerdict::ConditionAbsent,
    }
}

/// Returns what prevents defib from querying this node's host, although the host itself may be healthy.
fn access_problem(view: &ClusterView<'_>, node: &NodeName) -> Option<String> {
    let ProbeLookup::Fresh(observation) = view.lookup_node_probe(node, PROBE_KIND) else { return None };
    match &observation.outcome {
        ProbeOutcome::Failed(ProbeFailure::Tls { detail, .. }) => {
            Some(format!("defib does not trust the Proxmox certificate ({detail})"))
        }
        ProbeOutcome::Unknown(UnknownStateCause::Unauthorized(message)) => {
            Some(format!("Proxmox rejects the API token for monitoring ({message})"))
        }
        ProbeOutcome::Unknown(UnknownStateCause::LocalError(text)) => Some(text.clone()),
        ProbeOutcome::Succeeded(_)
        | ProbeOutcome::Failed(_)
        | ProbeOutcome::Unknown(
            UnknownStateCause::NoCredential
            | UnknownStateCause::UnsupportedStorageFormat(_)
            | UnknownStateCause::OutdatedAccess(_)
            | UnknownStateCause::SshSetup(_)
            | UnknownStateCause::DefibOverloaded,
        ) => None,
    }
}
