//! An API server that was killed for lack of memory, as its machine reports.
//!
//! defib reads the kernel log, so it need not probe at the right moment: a kill is reported for [`OOM_KILL_WINDOW`], or
//! until the machine has more memory. Source: incident B (see `docs/incidents`). The kernel repeatedly killed the API
//! server on a 3 GiB machine, each start used 1.5 GiB within a minute, and nobody checked the log. Ages use the
//! machine's clock. A clock that is off by minutes has its own finding. Without Talos, the mirror pod shows the last
//! exit only.

use std::time::Duration;

use super::mirror_pods::current_mirror_pods;
use crate::diagnosis::oom_analysis::{self, MIB};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, etcd};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{APISERVER_POD_NAME, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

/// The container runtime's code for such an exit.
const OOM_KILLED_REASON: &str = "OOMKilled";

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-oom-killed",
    description: "the kernel or Talos OOM-killed the API server in the last 10 minutes. The finding resolves earlier \
                  if the node gets more memory",
    title: "the API server on {node} was OOM-killed",
    past_title: "the API server on {node} was OOM-killed",
    component: Component::ApiserverMemory,
    failure_mode: FailureMode::Exited,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("OOM-killed"),
        RuleTag::PluralTitle("the API servers on {node} were OOM-killed", "the API servers on {node} were OOM-killed"),
    ],
    probe_kinds: &[ProbeKind::KernelLog, ProbeKind::ControlPlaneObjects],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[&OOM_KILL_WINDOW],
    assessor: Assessor::Node(|view, node, _| {
        assess_oom_kills(view, node, APISERVER_POD_NAME, view.threshold_duration(&OOM_KILL_WINDOW))
    }),
};

pub(crate) static OOM_KILL_WINDOW: Threshold = Threshold {
    finding_name: "apiserver-oom-killed",
    name: "within",
    default_value: 600.0,
    unit: ThresholdUnit::Seconds,
    min: 60.0,
    max: 86_400.0,
    relative_constraint: None,
    default_value_source: "in incident B, the API server ran out of memory within a minute of each start",
};

/// Returns the longer of the reporting windows for API server and etcd kills.
pub(crate) fn longest_oom_kill_lookback(view: &ClusterView<'_>) -> Duration {
    view.threshold_duration(&OOM_KILL_WINDOW).max(view.threshold_duration(&etcd::oom_killed::OOM_KILL_WINDOW))
}

/// Raises if this process was OOM-killed on the node within `window`.
pub(crate) fn assess_oom_kills(
    view: &ClusterView<'_>,
    node: &NodeName,
    process: &str,
    window: Duration,
) -> RuleVerdict {
    if let Some(pods) = current_mirror_pods(view, node) {
        let last_exit = pods.iter().find(|pod| pod.name == process).and_then(|pod| pod.last_exit.as_ref());
        match last_exit.filter(|exit| exit.reason == OOM_KILLED_REASON && exit.age < window) {
            Some(exit) => {
                return RuleVerdict::raised(format!(
                    "the container was terminated with reason OOMKilled {} ago",
                    HumanDuration(exit.age)
                ))
                .with_last_occurrence_age(exit.age);
            }
            // The pod shows only the last exit, but the kernel log has the earlier ones.
            None if view.oom_kills(node).is_some() => {}
            None => return RuleVerdict::ConditionAbsent,
        }
    }
    let Some(kills) = oom_analysis::oom_kills_since_memory_increase(view, node) else {
        return RuleVerdict::Unknown(view.missing_data_reason(node, ProbeKind::KernelLog));
    };
    let recent: Vec<_> = kills.iter().filter(|(kill, age)| kill.process_name == process && *age < window).collect();
    let Some((last_kill, age)) = recent.last() else { return RuleVerdict::ConditionAbsent };
    let size = if last_kill.rss_bytes == 0 {
        String::new()
    } else {
        format!(" while using {} MiB", last_kill.rss_bytes / MIB)
    };
    let repeats = match recent.len() {
        1 => String::new(),
        count => format!("{count} times in the last {}, most recently ", HumanDuration(window)),
    };
    let details =
        oom_analysis::describe_memory_growth(view, node, *age) + &oom_analysis::describe_oom_victim_choice(last_kill);
    let text = format!("the process was killed {repeats}{} ago{size}{details}", HumanDuration(*age));
    RuleVerdict::raised(text).with_last_occurrence_age(*age)
}
