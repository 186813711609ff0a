//! Chains: every cause before every effect that the map gives it, and after it.
//!
//! A cause that came first must be the root, however soon the machine stopped answering. A weakness that came after its
//! supposed effect must never be.

use defib_engine::diagnosis::map::{CausalLink, causal_link};
use defib_engine::diagnosis::{self, Component, DiagnosisRule};

use super::Made;

/// The findings that a line or a few can plant on cp2, from the ground up.
const PLANTS: [(&str, &[&str]); 18] = [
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

/// Each judge, the time between cause and effect, and whether the cause comes first.
pub(super) const JUDGES: [(&str, &str, bool); 4] = [
    ("chains: a cause 40 s before its effect", "40s", true),
    ("chains: a cause 7 s before its effect", "7s", true),
    ("chains: a weakness 7 s after a fault", "7s", false),
    ("chains: a weakness 40 s after a fault", "40s", false),
];

/// The chains of one judge.
pub(super) fn made(apart: &str, cause_first: bool) -> Vec<Made> {
    let plants = || PLANTS.iter().filter_map(|(name, lines)| Some((diagnosis::find_rule(name)?, *lines)));
    let chain = |(cause, planted): (&DiagnosisRule, &[&str]), (effect, shown): (&DiagnosisRule, &[&str])| {
        // A machine that does not answer shows no other effect.
        let shows =
            effect.class.is_failure() && cause.component != effect.component && cause.component != Component::Machine;
        let how = causal_link(cause, effect).filter(|_| shows)?;
        // Without its part, nothing above it works, whichever was seen first.
        if !cause_first && how == CausalLink::Always {
            return None;
        }
        let [(root, first), (other, second)] =
            if cause_first { [(cause, planted), (effect, shown)] } else { [(effect, shown), (cause, planted)] };
        let lines = |lines: &[&str]| String::from_iter(lines.iter().map(|line| format!("> cp2 {line}\n")));
        // The first line comes just after defib has asked the machine, so its next turn is as late as it can be.
        let text = format!(
            "# A chain.\n> cluster prod: cp1 cp2 cp3; vip; canaries 1\n> run 61s\n{}> run {apart}\n{}> run 45s\n",
            lines(first),
            lines(second)
        );
        let name = format!("chain {}, {apart} later {}", root.name, other.name);
        Some(Made { name, text, root: (root.name.to_owned(), "cp2".to_owned()) })
    };
    plants().flat_map(|cause| plants().filter_map(move |effect| chain(cause, effect))).collect()
}

#[test]
fn every_plant_is_a_finding() {
    assert_eq!(Vec::from_iter(PLANTS.iter().filter(|(name, _)| diagnosis::find_rule(name).is_none())), [&PLANTS[0]; 0]);
}
