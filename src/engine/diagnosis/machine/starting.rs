//! A machine that has been starting, rebooting or upgrading for long: its services wait for something, or were stopped.
//!
//! Their own logs are empty then, and starting them does nothing. The service's last event says what it waits for, such
//! as the right time. A service that has failed during the boot has a finding of its own.

use crate::diagnosis::etcd::word::refuses_everything;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{NodeName, ProbeKind, TalosServices};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "machine-starting",
    meaning: "Talos has reported another stage than `running` for 5 minutes, and etcd or the kubelet waits or is stopped. Or the machine has refused every port for 5 minutes after such a stage",
    title: "{node} has been starting or rebooting for a long time",
    next: &[
        "See what it waits for: `talosctl -n {address} service kubelet`, and `talosctl -n {address} dmesg`.",
        "If it waits for the time, check its time server: `talosctl -n {address} time`.",
    ],
    without_talos: &[],
    part: Component::Machine,
    ill: Ill::Away,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosServices, ProbeKind::TalosStage],
    // A boot takes a minute or two, and an upgrade first waits for its pods to leave.
    timing: Timing::ms(300_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let services = match view.get::<TalosServices>(node) {
        Ok(services) => services,
        Err(why) => return halted(view, node).unwrap_or(Verdict::Unknown(why)),
    };
    let idle = ["etcd", "kubelet"].into_iter().filter_map(|id| services.service(id));
    let mut idle = idle.filter(|service| !service.is_running() && !service.has_failed()).peekable();
    let stage = match view.stage(node) {
        _ if idle.peek().is_none() => return Verdict::Clear,
        Ok("running") => return Verdict::Clear,
        Ok(stage) => stage,
        Err(why) => return Verdict::Unknown(why),
    };
    // An etcd that prepares itself tries to join, and `etcd-member-down` quotes why it cannot.
    let Some(service) = idle.find(|service| stage != BOOTING || service.state == "Waiting") else {
        return Verdict::Clear;
    };
    if view.seen_once && (stage != BOOTING || view.up_for(node) < Some(RULE.timing.open_after)) {
        return Verdict::Unknown(reason!("its stage is {stage}; one look cannot tell for how long", stage).into());
    }
    let said = if service.said.is_empty() { &service.state } else { &service.said };
    Verdict::raised(format!("its stage is {stage}; {}: {said}", service.id))
}

/// It went down on purpose, and is on the network again without Talos's API or any other server.
fn halted(view: &View<'_>, node: &NodeName) -> Option<Verdict> {
    let stage = view.last_stage(node).filter(|stage| *stage != "running" && refuses_everything(view, node))?;
    Some(Verdict::raised(format!("its stage was {stage}; now it refuses every port. Look at its console")))
}

const BOOTING: &str = "booting";
