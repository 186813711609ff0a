//! The hosts' own cluster has lost its quorum. After hosts have fenced themselves, that keeps every guest off
//! (corosync/corosync 705).

use super::judged;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{HypervisorHost, ProbeKind};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "host-no-quorum",
    meaning: "the Proxmox cluster beneath the node has no quorum. Its VMs run on, but none can be started or changed",
    title: "the Proxmox cluster beneath {node} has no quorum",
    next: &["See which hosts are missing, on any host: `pvecm status`. Start them, or repair their network."],
    without_talos: &[],
    part: Component::Manager,
    ill: Ill::Wrong,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorHost],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    judged(view, subject, |host: &HypervisorHost| match host.no_quorum {
        true => Verdict::raised(format!("{} starts no VM", host.name)),
        false => Verdict::Clear,
    })
}
