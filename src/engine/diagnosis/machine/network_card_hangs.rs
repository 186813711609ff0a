//! A network card that hangs and is reset by its driver, as the kernel reports. Each reset makes the node unreachable
//! for seconds, without any power problem (siderolabs/talos 8935).

use std::time::Duration;

use super::kernel_stalled::assess_kernel_log;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{RuleScope, Severity};
use crate::observation::{ProbeKind, StallKind};
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "network-card-hangs",
    description: "the kernel reported within the last 30 minutes that a network card hangs or was reset. The node drops off the network meanwhile",
    title: "a network card of {node} hangs",
    next_steps: &[
        "See which card: `talosctl -n {address} dmesg`.",
        "Turn off its offloads (TSO, GSO) and its power saving, or use another card.",
    ],
    kubeadm_steps: &[],
    component: Component::Network,
    failure_mode: FailureMode::Exhausted,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::KernelLog],
    timing: DebounceTiming::from_millis(0, 0),
    thresholds: &[],
    assess: |view, subject, _| assess_kernel_log(view, subject, &[StallKind::NetworkCard], LOG_WINDOW),
};

/// Such a card hangs repeatedly, minutes apart.
const LOG_WINDOW: Duration = Duration::from_secs(30 * 60);
