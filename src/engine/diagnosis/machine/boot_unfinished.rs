//! A machine that serves, although its boot has not ended: Talos still waits for a service, such as that of an
//! extension without its configuration (siderolabs/talos 12145). After 70 minutes Talos gives up, and reboots.
//!
//! Not here: etcd or the kubelet does not run (`machine-starting`, and their own findings).

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, TalosServices};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "boot-unfinished",
    meaning: "etcd and the kubelet have run for 10 minutes, and Talos still reports the stage `booting`. It waits for another service, and reboots the machine 70 minutes after its start",
    title: "{node} has not finished its boot, and will reboot by itself",
    next: &[
        "See which service is not up: `talosctl -n {address} services`.",
        "If it belongs to an extension, configure the extension or remove it. Give this image to no other node.",
    ],
    without_talos: &[],
    part: Component::Machine,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosServices, ProbeKind::TalosStage],
    // Other services may still pull their images.
    timing: Timing::ms(600_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let services = match (view.stage(node), view.get::<TalosServices>(node)) {
        (Ok("booting"), Ok(services)) => services,
        (Ok("booting"), Err(why)) | (Err(why), _) => return Verdict::Unknown(why),
        (Ok(_), _) => return Verdict::Clear,
    };
    let runs = |id| services.service(id).is_some_and(|service| service.is_running());
    match view.up_for(node) {
        _ if !["etcd", "kubelet"].into_iter().all(runs) => Verdict::Clear,
        // A single check has only the uptime to tell for how long the machine has been booting.
        None if view.seen_once => Verdict::Unknown(view.why(node, ProbeKind::TalosMachine)),
        Some(uptime) if view.seen_once && uptime < RULE.timing.open_after => Verdict::Clear,
        _ => Verdict::raised("its stage is booting, although etcd and the kubelet run".to_owned()),
    }
}
