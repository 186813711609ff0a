//! A kernel whose table of connections is full. It drops new connections, while old ones go on.

use std::time::Duration;

use super::kernel_stalled::logged;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Stalled};

pub(crate) static RULE: Rule = Rule {
    name: "conntrack-full",
    meaning: "the kernel reported within the last 10 minutes that its connection table is full. New connections to this node fail",
    title: "the connection table of {node} is full",
    next: &[
        "See how full it is: `talosctl -n {address} read /proc/sys/net/netfilter/nf_conntrack_count`.",
        "Stop what opens so many connections, or raise `net.netfilter.nf_conntrack_max` under `machine.sysctls`.",
    ],
    without_talos: &[],
    part: Component::Network,
    ill: Ill::Short,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosDmesg],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess: |view, subject, _| logged(view, subject, &[Stalled::Conntrack], WITHIN),
};

/// The kernel repeats it every few seconds while it lasts.
const WITHIN: Duration = Duration::from_secs(10 * 60);
