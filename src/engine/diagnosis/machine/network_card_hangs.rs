//! A network card that hangs and is reset by its driver, as the kernel reports. Each time the node is away for seconds,
//! and its power is not the cause (siderolabs/talos 8935).

use std::time::Duration;

use super::kernel_stalled::logged;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Stalled};

pub(crate) static RULE: Rule = Rule {
    name: "network-card-hangs",
    meaning: "the kernel reported within the last 30 minutes that a network card hangs or was reset. The node drops off the network meanwhile",
    title: "a network card of {node} hangs",
    next: &[
        "See which card: `talosctl -n {address} dmesg`.",
        "Turn off its offloads (TSO, GSO) and its power saving, or use another card.",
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
    assess: |view, subject, _| logged(view, subject, &[Stalled::NetworkCard], WITHIN),
};

/// Such a card hangs again and again, with minutes in between.
const WITHIN: Duration = Duration::from_secs(30 * 60);
