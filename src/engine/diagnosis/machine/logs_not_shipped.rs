//! A machine that does not ship its logs: when it dies, its last logs are lost.
//!
//! Source: incident B of 2025-04, which central logging would have revealed sooner. Talos sends logs to the
//! destinations in `machine.logging`. defib cannot read that setting, because the machine configuration contains
//! secrets, so it listens for the log lines instead.

use crate::diagnosis::{Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "logs-not-shipped",
    description: "defib has received no log line from the machine for ten minutes. If the machine fails, its last logs are lost",
    title: "{node} sends no logs",
    next_steps: &[
        "See who sends lines: `defib logs`. A node that sends from another address is listed by that address.",
        "Make Talos send its logs to defib, and open the port of `logs.listen` to the nodes. `defib audit` prints the patch.",
    ],
    kubeadm_steps: &[],
    component: Component::Talos,
    failure_mode: FailureMode::Standalone,
    class: Severity::Advice,
    tags: &[RuleTag::OnlyWithTalos],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::Logs],
    timing: DebounceTiming::from_millis(0, 0),
    thresholds: &[&MAX_LOG_GAP],
    assess,
};

pub(crate) static MAX_LOG_GAP: Threshold = Threshold {
    finding: "logs-not-shipped",
    name: "silent",
    default_value: 600.0,
    unit: ThresholdUnit::Time,
    min: 60.0,
    max: 86_400.0,
    constraint: None,
    source: "an idle machine is not silent: its API server has etcd compacted every 5 minutes, and etcd writes a line of it; two of them",
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, _: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    let (gap, ever_received) = match view.time_since_last_log(node) {
        Ok(known) => known,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let limit = view.threshold_duration(&MAX_LOG_GAP);
    if gap <= limit {
        RuleVerdict::Clear
    } else if ever_received {
        RuleVerdict::raised(format!("no log line for {}", HumanDuration(gap)))
    } else {
        RuleVerdict::raised(format!("no log line since defib began to listen, {} ago", HumanDuration(gap)))
    }
}
