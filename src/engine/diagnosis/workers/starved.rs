//! Workers that are lost or flap while their host gives them too little processor time.
//!
//! The limit is that of `host-starved`, which judges the control plane. Source: incident A.

use super::{judged, named};
use crate::diagnosis::machine::host_starved::PRESSURE_FROM;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Worker};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "workers-starved",
    meaning: "a worker is lost or was within 10 minutes, and its VM waits for a processor half of the time or more",
    title: "the hypervisor gives workers too little CPU time",
    next: &["Move guests to another host, or limit the busiest. On {own-host}, see them: `qm list`."],
    without_talos: &[],
    part: Component::Leases,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Workers],
    timing: Timing::ms(0, 30_000),
    thresholds: &[],
    assess,
};

pub(super) fn pressure(worker: &Worker) -> Option<f64> {
    worker.vm.as_ref()?.pressure_cpu_percent
}

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let limit = view.threshold(&PRESSURE_FROM);
    judged(view, |workers| {
        let starved = |worker: &&Worker| pressure(worker).is_some_and(|percent| percent >= limit);
        let these: Vec<&Worker> = workers.unsteady().filter(starved).collect();
        if these.is_empty() {
            return Verdict::Clear;
        }
        let row = |worker: &Worker| {
            let (host, percent) = (worker.vm.as_ref().map_or("", |vm| &vm.host), pressure(worker).unwrap_or_default());
            format!("{} on {host} waits {percent:.0} % of the time", worker.name)
        };
        Verdict::raised(format!("{} (limit {limit:.0} %)", named(&these, these.len() as u64, row)))
    })
}
