//! defib's connection ended during its own restart of a kubelet, and Talos left the kubelet stopped.
//!
//! `kubelet-down` reports the same a little sooner, without the reason. [`crate::repair`] starts the kubelet again.

use std::time::Duration;

use crate::action::RestartableService;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::ledger::Undone;
use crate::observation::{NodeName, ProbeKind, TalosServices};
use crate::reason::{UnknownReason, reason};
use crate::view::View;

/// defib's restart stops a service this soon after it was reserved: defib writes the reservation and dials the machine,
/// and the clocks of both may differ a little. If it took longer, the service is left to people.
const STOPPED_WITHIN: Duration = Duration::from_secs(5);

pub(crate) static RULE: Rule = Rule {
    name: "kubelet-left-stopped",
    meaning: "defib's restart of the kubelet was interrupted after Talos had stopped it, and Talos does not start it again. If the API server on this node crashes, nothing restarts it. In mode `ask` or `act`, defib starts the kubelet once by itself",
    title: "a restart by defib was cut off and left the kubelet of {node} stopped",
    next: &["Start it: `talosctl -n {address} service kubelet start`."],
    without_talos: &[],
    part: Component::Kubelet,
    ill: Ill::Wrong,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosServices, ProbeKind::TalosMachine],
    // Between stop and start, Talos reports the same for a moment. The preflight of the repair looks a second time.
    timing: Timing::ms(5_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let service = RestartableService::Kubelet;
    match left_stopped(view, node, service) {
        Err(why) => Verdict::Unknown(why),
        Ok(None) => Verdict::Clear,
        Ok(Some((undone, state))) => Verdict::raised(format!(
            "{id} is stopped ({state}): defib's restart {run} was interrupted",
            id = service.id(),
            run = undone.run,
        )),
    }
}

/// The restart that left this node's service stopped, with Talos's word for that state. None if the service runs, is
/// starting or stopping, or ran since and was stopped by somebody else.
///
/// # Errors
/// Why that is unknown.
pub(crate) fn left_stopped<'a>(
    view: &View<'a>,
    node: &NodeName,
    service: RestartableService,
) -> Result<Option<(Undone<'a>, &'a str)>, UnknownReason> {
    let Some(undone) = view.ledger.undone(view.cluster, node, view.clocks()).filter(|one| one.service == service)
    else {
        return Ok(None);
    };
    let services = view.get::<TalosServices>(node)?;
    let told =
        services.service(service.id()).ok_or_else(|| reason!("Talos lists no {service}", service = service.id()))?;
    if !told.is_stopped() {
        return Ok(None);
    }
    let clock = view.clock_of(node).ok_or_else(|| view.why(node, ProbeKind::TalosMachine))?;
    let ran_at =
        told.ran_at.ok_or_else(|| reason!("Talos does not report when {service} ran last", service = service.id()))?;
    // The restart stops the service a moment after its reservation. If it ended at another time, somebody else stopped
    // it.
    let ended = clock.since(ran_at);
    let ours = ended <= undone.age + STOPPED_WITHIN && undone.age <= ended + STOPPED_WITHIN;
    Ok(ours.then_some((undone, told.state.as_str())))
}
