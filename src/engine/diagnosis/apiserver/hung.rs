//! An API server that is running but does not respond, not even to `/livez?exclude=etcd`.
//!
//! That request excludes etcd, so a hung etcd is not the cause; that case is `apiserver-not-ready`. Modeled on
//! kubernetes-mixin's `KubeAPIDown`, which takes 15 minutes.

use std::time::Duration;

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeFailure, ProbeKind, TimeoutStage};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-hung",
    description: "the API server accepts connections, but `/livez?exclude=etcd` times out. A newly started API server \
                  has 20 s to complete its first TLS handshake",
    title: "the API server on {node} is unresponsive",
    past_title: "the API server on {node} was unresponsive",
    component: Component::Apiserver,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[RuleTag::PluralTitle(
        "the API servers on {node} are unresponsive",
        "the API servers on {node} were unresponsive",
    )],
    probe_kinds: &[ProbeKind::Apiserver],
    // By then defib has probed twice, because the first timeout starts a burst of more frequent probes.
    debounce_timing: DebounceTiming::open_after_ms(1_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// A healthy server responds long before the probe timeout, so a hang is at least this old when it is detected.
const MIN_HANG_AGE: Duration = Duration::from_secs(2);

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let lookup = view.lookup_node_probe(node, ProbeKind::Apiserver);
    match lookup.failure() {
        Some(failure) if failure.is_process_unresponsive() => {
            // An API server opens its port several seconds before it serves TLS.
            let may_be_starting = *failure == ProbeFailure::Timeout(TimeoutStage::Handshake)
                && view.observations.apiserver_failures.get(node).is_some_and(|last| last.is_starting(view.now));
            RuleVerdict::raised(format!("the port accepts connections, but there is no response ({failure})"))
                .with_time_since_onset(MIN_HANG_AGE)
                .keep_pending_if(may_be_starting)
        }
        Some(failure) if failure.proves_machine_up() => RuleVerdict::ConditionAbsent,
        None if lookup.has_target_process_responded() => RuleVerdict::ConditionAbsent,
        _ => RuleVerdict::Unknown(view.missing_data_reason(node, ProbeKind::Apiserver)),
    }
}
