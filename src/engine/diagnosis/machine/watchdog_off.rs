//! A machine without a watchdog: if it freezes, it stays frozen until somebody resets it.
//!
//! Talos feeds a hardware watchdog if that is configured (`WatchdogTimerConfig`, 1 m by default). The hardware resets a
//! machine whose Talos has stopped. In incident A of 2026-02 a node was frozen for hours, and nobody could reach it.
//! defib reads the resource `WatchdogTimerStatuses.runtime.talos.dev`, which exists only while Talos feeds a watchdog.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, TalosMachine};
use crate::reason::{UnknownReason, reason};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "watchdog-off",
    meaning: "Talos uses no hardware watchdog on this machine. If it freezes, it stays frozen until somebody resets it",
    title: "no watchdog resets {node} if it freezes",
    next: &[
        "See whether it has a watchdog: `talosctl -n {address} ls /sys/class/watchdog`. On {own-host}, add one with `qm set {vm} --watchdog model=i6300esb,action=reset`, then stop and start the VM.",
        "Turn it on: `talosctl -n {address} patch mc -p '{apiVersion: v1alpha1, kind: WatchdogTimerConfig, device: /dev/watchdog0, timeout: 1m}'`.",
    ],
    without_talos: &[],
    part: Component::Machine,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosMachine],
    timing: Timing::ms(60_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let machine = match view.get::<TalosMachine>(node) {
        Ok(machine) => machine,
        Err(why) => return Verdict::Unknown(why),
    };
    match machine.watchdog {
        Some(true) => Verdict::Clear,
        Some(false) => Verdict::raised("no watchdog is active".to_owned()),
        None => Verdict::Unknown(UnknownReason::Lacks(
            ProbeKind::TalosMachine,
            reason!("Talos did not report its watchdog"),
        )),
    }
}
