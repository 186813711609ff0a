//! Generates a scenario for each pair of cause and effect in defib's causal map, with the two faults in either order.
//!
//! A cause that came first must be the root cause, however soon the machine stopped responding. A weakness (a fault
//! that only makes the effect likely) that came after its supposed effect must never be the root cause.

use defib_engine::diagnosis::causal_map::{CausalLink, causal_link};
use defib_engine::diagnosis::{self, Component, DiagnosisRule};

use super::GeneratedOutageScenario;

/// The findings that a few scenario lines can inject on cp2, from the lowest layer up.
const SCENARIO_LINES_BY_FINDING: [(&str, &[&str]); 18] = [
    ("host-starved", &["machine: steal 70 %"]),
    ("machine-memory-short", &["machine: memory 3 %"]),
    ("machine-disk-full", &["machine: disk 0 %"]),
    ("disk-failing", &["kernel: I/O error, dev sda, sector 2048 op 0x1:(WRITE) flags 0x800 phys_seg 1 prio class 2"]),
    ("kernel-stalled", &["kernel: rcu: INFO: rcu_preempt self-detected stall on CPU"]),
    ("conntrack-full", &["kernel: nf_conntrack: nf_conntrack: table full, dropping packet"]),
    ("machine-unreachable", &["machine: unreachable"]),
    ("machine-frozen", &["talos: silent", "etcd: silent", "apiserver: silent"]),
    ("runtime-unhealthy", &["containerd: Waiting"]),
    ("kubelet-down", &["kubelet: Failed"]),
    ("etcd-oom-killed", &["etcd: killed"]),
    ("etcd-slow-disk", &["etcd: fsync 1s, commit 1s"]),
    ("etcd-member-down", &["etcd: refused, service Waiting"]),
    ("etcd-member-hung", &["etcd: silent"]),
    ("apiserver-oom-killed", &["apiserver: killed"]),
    ("apiserver-down", &["apiserver: refused, container dead"]),
    ("apiserver-hung", &["apiserver: silent"]),
    ("apiserver-cannot-use-etcd", &["apiserver: failing etcd"]),
];

/// Each generator's name, the time between cause and effect, and whether the cause comes first.
pub(super) const CAUSAL_CHAIN_GENERATORS: [(&str, &str, bool); 4] = [
    ("chains: a cause 40 s before its effect", "40s", true),
    ("chains: a cause 7 s before its effect", "7s", true),
    ("chains: a weakness 7 s after a fault", "7s", false),
    ("chains: a weakness 40 s after a fault", "40s", false),
];

/// Generates the chains for one entry of [`CAUSAL_CHAIN_GENERATORS`].
pub(super) fn generate_causal_chains(delay_between_faults: &str, cause_first: bool) -> Vec<GeneratedOutageScenario> {
    let injections =
        || SCENARIO_LINES_BY_FINDING.iter().filter_map(|(name, lines)| Some((diagnosis::find_rule(name)?, *lines)));
    let chain = |(cause, cause_lines): (&DiagnosisRule, &[&str]), (effect, effect_lines): (&DiagnosisRule, &[&str])| {
        // A machine that does not answer shows no other effect.
        let is_effect_observable = effect.severity.is_outage_or_degraded()
            && cause.component != effect.component
            && cause.component != Component::Machine;
        let relation = causal_link(cause, effect).filter(|_| is_effect_observable)?;
        // Nothing above a failed component works, whichever was seen first.
        if !cause_first && relation == CausalLink::RegardlessOfOrder {
            return None;
        }
        let [(root, first), (later, second)] = if cause_first {
            [(cause, cause_lines), (effect, effect_lines)]
        } else {
            [(effect, effect_lines), (cause, cause_lines)]
        };
        let lines = |lines: &[&str]| String::from_iter(lines.iter().map(|line| format!("> cp2 {line}\n")));
        // The first fault comes just after the machine was probed, so its next probe is as late as possible.
        let text = format!(
            "# A chain.\n> cluster prod: cp1 cp2 cp3; vip; canaries 1\n> run 61s\n{}> run {delay_between_faults}\n{}> run 45s\n",
            lines(first),
            lines(second)
        );
        let name = format!("chain {}, {delay_between_faults} later {}", root.name, later.name);
        Some(GeneratedOutageScenario { name, text, root_cause: (root.name.to_owned(), "cp2".to_owned()) })
    };
    injections().flat_map(|cause| injections().filter_map(move |effect| chain(cause, effect))).collect()
}

#[test]
fn every_injection_names_a_rule() {
    assert_eq!(
        Vec::from_iter(SCENARIO_LINES_BY_FINDING.iter().filter(|(name, _)| diagnosis::find_rule(name).is_none())),
        [&SCENARIO_LINES_BY_FINDING[0]; 0]
    );
}
