//! A hypervisor that gives a machine's CPU time to others.
//!
//! defib reads the guest's own steal counter over half a minute. If the guest counts no steal, or is too starved to
//! answer, defib takes the time in which its virtual machine waited for a CPU, as the host reports it. If the guest
//! has reported steal for longer, that counts alone, because QEMU has other threads that may wait. Raised from
//! [`RAISED_FROM`] % of steal or [`PRESSURE_FROM`] % of waiting. This was the root of incident A of 2026-02: an
//! overcommitted host, and control planes at standard priority.
//!
//! The host's own figures show which guests and which tasks use its CPU time. How much the host has promised its guests
//! is another finding. That one does not explain this one, because an operator should read first which node gets too
//! little.

use std::time::Duration;

use crate::diagnosis::host::who::uses_cpu;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{HypervisorHost, NodeName, ProbeKind, VirtualMachine};
use crate::reason::UnknownReason;
use crate::threshold::{Side, Threshold, Unit};
use crate::view::View;
use crate::window::STEAL_OVER;

pub(crate) static RULE: Rule = Rule {
    name: "host-starved",
    meaning: "the hypervisor gave at least 20 % of the node's CPU time to others over half a minute (steal time; clears below 10 %), or the node's VM waited for a CPU at least half of the time (clears below 25 %). etcd and the API server get slow",
    title: "the hypervisor gives {node} too little CPU time",
    next: &[
        "Limit the busiest other VM on {own-host}: `qm set {neighbour} --cpulimit {cores}`. If needed, limit the next one.",
        "If a backup runs, limit it (`bwlimit`), or run it at another hour{pause-scrub}.",
        "Give {node} more CPU time than the workers get, on {own-host}: `{prioritise}`.",
    ],
    without_talos: &[],
    part: Component::Cpu,
    ill: Ill::Slow,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosMachine, ProbeKind::HypervisorVm, ProbeKind::HypervisorHost],
    timing: Timing::ms(5_000, 15_000),
    thresholds: &[&RAISED_FROM, &CLEAR_BELOW, &PRESSURE_FROM, &PRESSURE_CLEAR_BELOW],
    assess,
};

pub(crate) static RAISED_FROM: Threshold = Threshold {
    finding: "host-starved",
    name: "raised-from-percent",
    usual: 20.0,
    unit: Unit::Percent,
    least: 1.0,
    most: 100.0,
    beside: None,
    source: "steal; incident A: far above it, of all processor time",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "host-starved",
    name: "clear-below-percent",
    usual: 10.0,
    unit: Unit::Percent,
    least: 0.0,
    most: 100.0,
    beside: Some(Side::AtMost(&RAISED_FROM)),
    source: "half of the limit that opens it",
};

pub(crate) static PRESSURE_FROM: Threshold = Threshold {
    finding: "host-starved",
    name: "pressure-from-percent",
    usual: 50.0,
    unit: Unit::Percent,
    least: 1.0,
    most: 100.0,
    beside: None,
    source: "CPU pressure of the VM; one of four virtual CPUs waits half of the time at a steal of 16 %",
};

pub(crate) static PRESSURE_CLEAR_BELOW: Threshold = Threshold {
    finding: "host-starved",
    name: "pressure-clear-below-percent",
    usual: 25.0,
    unit: Unit::Percent,
    least: 0.0,
    most: 100.0,
    beside: Some(Side::AtMost(&PRESSURE_FROM)),
    source: "half of the limit that opens it; a steal of 7 %",
};

/// The host reports an average over this time.
const PRESSURE_OVER: Duration = Duration::from_secs(10);

/// How much CPU time a machine lacks, in percent of time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Lack {
    /// By its own counter: the time that was given to others.
    Steal(f64),
    /// By its host: the time in which a part of it waited for a CPU.
    Pressure(f64),
}

impl Lack {
    /// The percentage, and the limit below which the finding clears.
    pub(crate) fn and_clear(self, view: &View<'_>) -> (f64, f64) {
        match self {
            Lack::Steal(percent) => (percent, view.threshold(&CLEAR_BELOW)),
            Lack::Pressure(percent) => (percent, view.threshold(&PRESSURE_CLEAR_BELOW)),
        }
    }

    /// It is enough to open the finding.
    pub(crate) fn is_much(self, view: &View<'_>) -> bool {
        match self {
            Lack::Steal(percent) => percent >= view.threshold(&RAISED_FROM),
            Lack::Pressure(percent) => percent >= view.threshold(&PRESSURE_FROM),
        }
    }

    /// It is so much that it explains a fault at any time.
    pub(crate) fn is_grave(self, view: &View<'_>) -> bool {
        match self {
            Lack::Steal(percent) => percent >= 2.0 * view.threshold(&RAISED_FROM),
            Lack::Pressure(_) => self.is_much(view),
        }
    }

    /// What is measured, as people read it.
    pub(crate) fn what(self) -> &'static str {
        match self {
            Lack::Steal(_) => "CPU steal",
            Lack::Pressure(_) => "CPU pressure",
        }
    }
}

/// How much CPU time a node's machine lacks.
///
/// # Errors
/// Why neither the machine nor its host reports that.
pub(crate) fn lack(view: &View<'_>, node: &NodeName) -> Result<Lack, UnknownReason> {
    let pressure = view.get::<VirtualMachine>(node).ok().and_then(VirtualMachine::pressure);
    // An average of steal that has just begun is too low.
    let young = || view.world.windows.steal_began(node).is_some_and(|at| view.now.since(at) < STEAL_OVER);
    match (view.steal_percent(node), pressure) {
        (Ok(steal), Some(pressure))
            if !Lack::Steal(steal).is_much(view) && Lack::Pressure(pressure).is_much(view) && young() =>
        {
            Ok(Lack::Pressure(pressure))
        }
        (Ok(steal), _) if steal > 0.0 => Ok(Lack::Steal(steal)),
        (_, Some(pressure)) => Ok(Lack::Pressure(pressure)),
        (steal, None) => steal.map(Lack::Steal),
    }
}

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let lack = match lack(view, node) {
        Ok(lack) => lack,
        Err(why) => return Verdict::Unknown(why),
    };
    let limit = view.threshold(if matches!(lack, Lack::Steal(_)) { &RAISED_FROM } else { &PRESSURE_FROM });
    let (percent, clear) = lack.and_clear(view);
    if percent < if was_open { clear } else { limit } {
        return Verdict::Clear;
    }
    let host = view.get::<HypervisorHost>(node).ok().and_then(|host| {
        let (name, percent, who) = (&host.name, host.cpu_percent?, uses_cpu(view, host));
        Some(format!("; {name} is at {percent:.0} %{who}"))
    });
    let limited = view.get::<VirtualMachine>(node).ok().and_then(|vm| Some((vm.id, vm.cpu_limit?)));
    let limited = limited.map(|(id, limit)| {
        format!("; its own cpulimit {limit} holds it back, too. To remove it: `qm set {id} --delete cpulimit`")
    });
    let (host, limited) = (host.unwrap_or_default(), limited.unwrap_or_default());
    Verdict::raised(format!("{} {percent:.0} % (limit {limit:.0} %){host}{limited}", lack.what()))
        .began(match lack {
            Lack::Steal(_) => view.world.windows.steal_began(node).map_or(Duration::ZERO, |at| view.now.since(at)),
            Lack::Pressure(_) => PRESSURE_OVER,
        })
        .grave(lack.is_grave(view))
}
