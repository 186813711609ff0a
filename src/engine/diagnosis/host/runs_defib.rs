//! defib runs on a host that it watches, as in a homelab with one host: in a guest of that host, or beside its guests.
//!
//! This is advice, and is reported once for the cluster, because the machines are healthy. But defib fails together
//! with the host, and runs late while other guests use the host's CPU time.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{DefibPlace, HypervisorHost, ProbeKind};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "host-runs-defib",
    meaning: "defib runs on the hypervisor host of a node. If that host fails, nobody watches the cluster. If that host is overloaded, defib is slow, too",
    title: "a hypervisor host of this cluster also runs defib",
    next: &[
        "Run defib on a machine outside this host. A small one is enough.",
        "If you have none, let a `heartbeat` report when defib is gone: add it under `notify` in defib.yaml.",
        "Give defib more CPU time than other guests get. Run this on {defib-host}: `{prioritise-defib}`.",
    ],
    without_talos: &[],
    part: Component::Host,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::HypervisorHost],
    timing: Timing::ms(30_000, 30_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let (mut found, mut beside, mut unknown) = (None, Vec::new(), None);
    for node in view.nodes() {
        match view.get::<HypervisorHost>(node) {
            Ok(host) => {
                if let Some(place) = &host.defib {
                    found = Some((&host.name, place));
                    beside.push(node.as_str());
                }
            }
            Err(why) => unknown = unknown.or(Some(why.of(node))),
        }
    }
    let Some((host, place)) = found else { return unknown.map_or(Verdict::Clear, Verdict::Unknown) };
    let place = match place {
        DefibPlace::Host => format!("on {host} itself"),
        DefibPlace::Vm { id, name } => format!("in VM {id} ({name}) on {host}"),
        DefibPlace::Container { id, name } => format!("in container {id} ({name}) on {host}"),
    };
    let nodes = beside.join(", ");
    Verdict::raised(format!(
        "defib runs {place}, the host of {nodes}. If {host} fails, nobody watches the cluster. If {host} is overloaded, defib is slow, too"
    ))
}
