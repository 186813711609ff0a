//! A network card that hangs and is reset by its driver, as the kernel reports. Each reset makes the node unreachable
//! for seconds, without any power problem (siderolabs/talos 8935).

use std::time::Duration;

use super::kernel_stalled::assess_kernel_log;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::Severity;
use crate::observation::{KernelLogFaultKind, ProbeKind};
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "network-card-hangs",
    description: "the kernel reported a NIC hang or reset in the last 30 minutes. The node loses network \
                  connectivity during each hang",
    title: "a NIC on {node} is hanging",
    past_title: "a NIC on {node} was hanging",
    component: Component::Network,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("NIC hanging"),
        RuleTag::PluralTitle("NICs on {node} are hanging", "NICs on {node} were hanging"),
    ],
    probe_kinds: &[ProbeKind::KernelLog],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, _| {
        assess_kernel_log(view, node, &[KernelLogFaultKind::NetworkCard], LOG_WINDOW)
    }),
};

/// Such a card hangs repeatedly, minutes apart.
const LOG_WINDOW: Duration = Duration::from_secs(30 * 60);
