//! The container runtime does not run, or Talos's own check of it fails: no pod can start or stop.
//!
//! Talos calls it `cri`; `containerd` is the runtime of its own services. A fault of either is enough. Source: incident
//! A, in which the containerd of starved machines failed its health checks.
//!
//! Talos asks a runtime every 5 s and waits 500 ms for the answer. It calls the runtime unhealthy at the first miss,
//! and healthy at the next answer (siderolabs/talos, internal/app/machined/pkg/system/health). A busy machine misses a
//! check now and then. So the finding opens after four misses in a row, and closes after two answers in a row.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Service, TalosServices};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "runtime-unhealthy",
    meaning: "Talos reports that containerd (its service `cri` or `containerd`) does not run or fails its health check. No pod can start or stop on this node",
    title: "the container runtime of {node} does not work",
    next: &[
        "See the log of the service that is named: `talosctl -n {address} logs cri`, or `logs containerd`.",
        "If it does not recover, reboot the node: `talosctl -n {address} reboot`.",
    ],
    without_talos: &[],
    part: Component::Runtime,
    ill: Ill::Silent,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosServices],
    timing: TIMING,
    thresholds: &[],
    assess,
};

/// The time of four health checks of Talos, and of two.
pub(super) const TIMING: Timing = Timing::ms(16_000, 6_000);

const RUNTIMES: [&str; 2] = ["cri", "containerd"];

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let services = match view.get::<TalosServices>(node) {
        Ok(services) => services,
        Err(why) => return Verdict::Unknown(why),
    };
    if RUNTIMES.iter().all(|id| services.service(id).is_none()) {
        return Verdict::Unknown(reason!("Talos lists no container runtime").into());
    }
    match ill(services) {
        None => Verdict::Clear,
        Some(service) if !service.is_running() => {
            Verdict::raised(format!("Talos reports {} as {}", service.id, service.state))
        }
        Some(service) if view.seen_once => Verdict::Unknown(
            reason!(
                "{service} missed its last health check; one look cannot tell whether that lasts",
                service = &service.id
            )
            .into(),
        ),
        Some(service) => Verdict::raised(format!("Talos reports {} as running but unhealthy", service.id)),
    }
}

/// The container runtime that does not work, as Talos reports.
pub(super) fn ill(services: &TalosServices) -> Option<&Service> {
    let mut listed = RUNTIMES.iter().filter_map(|id| services.service(id));
    listed.find(|service| !service.is_running() || service.healthy == Some(false))
}
