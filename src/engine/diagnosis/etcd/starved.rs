//! An etcd leader that sends its heartbeats late although its messages arrive. It gets too little CPU time, or its disk
//! hangs; the network works.
//!
//! Raised from [`LATE`] late heartbeats (`etcd_server_heartbeat_send_failures_total`) over the window while
//! `etcd_network_peer_sent_failures_total` stays flat. etcd's own log says of the same: "leader failed to send out
//! heartbeat on time; took too long, leader is overloaded likely from slow disk". Source: incident A of 2026-02.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::reason::{UnknownReason, reason};
use crate::threshold::{Threshold, Unit};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-starved",
    meaning: "the etcd leader sent at least 5 heartbeats late in one minute, and no message to the other members failed. The network is fine, so CPU or disk is too slow",
    title: "etcd on {node} gets too little CPU or disk time",
    next: &["Find what uses the CPU or the disk of {node} and of its host, and limit it."],
    without_talos: &["Find what uses the CPU or the disk of {node} and of its host: `top`, `iostat -x 1 5`."],
    part: Component::Wal,
    ill: Ill::Slow,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdMetrics],
    timing: Timing::ms(0, 20_000),
    thresholds: &[&LATE],
    assess,
};

pub(crate) static LATE: Threshold = Threshold {
    finding: "etcd-starved",
    name: "heartbeats-late",
    usual: 5.0,
    unit: Unit::Count,
    least: 1.0,
    most: 10_000.0,
    beside: None,
    source: "incident A; over a minute, while no message to a peer fails",
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let window = match view.etcd_window(node) {
        Ok(window) => window,
        Err(why) => return Verdict::Unknown(why),
    };
    let (Some(late), Some(failed)) = (window.heartbeats_late(), window.peer_failures()) else {
        return Verdict::Unknown(UnknownReason::Lacks(
            ProbeKind::EtcdMetrics,
            reason!("etcd reports no heartbeat or peer metrics"),
        ));
    };
    let limit = view.threshold(&LATE);
    if late < if was_open { 1.0 } else { limit } || failed > 0.0 {
        return Verdict::Clear;
    }
    Verdict::raised(format!("{late} heartbeats late in {} (limit {limit}), no message failed", Human(window.length)))
        .of_leader(true)
}
