//! A new API server that ends at every start, because another process has its port.
//!
//! Usually that is the old API server, which goes on answering with its old settings (rancher/rke2 1962). So `/readyz`
//! may show nothing.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Cause, Container, Ending, KubeletLog, ProbeKind, apiserver_runs_alone};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "apiserver-port-taken",
    meaning: "the newest container of the API server ended with `address already in use`. An old API server, or another program, still has the port",
    title: "another process holds the port of the API server on {node}",
    next: &[
        "See which: `talosctl -n {address} netstat -lp`.",
        "If it is an old API server, end its container. Find the ID: `talosctl -n {address} containers -k`. Then: `talosctl -n {address} restart -k ID`.",
    ],
    without_talos: &[],
    part: Component::Api,
    ill: Ill::Wrong,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosContainers, ProbeKind::TalosKubeletLog],
    // An old API server may take some seconds to end.
    timing: Timing::ms(30_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let log = match view.get::<Vec<Container>>(node) {
        Ok(containers) if apiserver_runs_alone(containers) => return Verdict::Clear,
        Ok(_) => view.get::<KubeletLog>(node),
        Err(why) => Err(why),
    };
    match log.map(|log| &log.ended) {
        Ok(Some(Ending { cause: Cause::Port, said, .. })) => Verdict::raised(said.clone()),
        Ok(_) => Verdict::Clear,
        Err(why) => Verdict::Unknown(why),
    }
}
