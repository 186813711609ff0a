//! A machine that does not ship its logs: when it dies, its last logs are lost.
//!
//! Source: incident B (see `docs/incidents`), which central logging would have revealed sooner. Talos sends logs to the
//! destinations in `machine.logging`. defib cannot read that setting, because the machine configuration contains
//! secrets, so it listens for the log lines instead.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "logs-not-shipped",
    description: "defib has received no logs from the node for 10 minutes. If the node fails, its most recent logs \
                  will be lost",
    title: "{node} is not sending logs",
    past_title: "{node} was not sending logs",
    component: Component::TalosApi,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[
        RuleTag::FixedByLogShipping,
        RuleTag::RequiresTalos,
        RuleTag::PluralTitle("{node} are not sending logs", "{node} were not sending logs"),
    ],
    probe_kinds: &[ProbeKind::ReceivedLogs],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[&MAX_LOG_GAP],
    assessor: Assessor::Node(assess),
};

pub(crate) static MAX_LOG_GAP: Threshold = Threshold {
    finding_name: "logs-not-shipped",
    name: "silent",
    default_value: 600.0,
    unit: ThresholdUnit::Seconds,
    min: 60.0,
    max: 86_400.0,
    relative_constraint: None,
    default_value_source: "two compaction intervals; even on an idle node, etcd logs a compaction every 5 minutes",
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let (gap, ever_received) = match view.time_since_last_log(node) {
        Ok(known) => known,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let limit = view.threshold_duration(&MAX_LOG_GAP);
    if gap <= limit {
        RuleVerdict::ConditionAbsent
    } else if ever_received {
        RuleVerdict::raised(format!("defib has received no logs from the node for {}", HumanDuration(gap)))
    } else {
        RuleVerdict::raised(format!(
            "defib has received no logs from the node since the log receiver started {} ago",
            HumanDuration(gap)
        ))
    }
}
