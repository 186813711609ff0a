//! No controller manager runs: the API servers store what clients ask for, and nothing comes of it.
//!
//! Only one controller manager at a time does the work, so all of them must be gone for a minute. A lease expires after
//! 15 s, and a controller manager that died with its API server returns with the next back-off. After
//! kubernetes-mixin's `KubeControllerManagerDown`, which takes 15 minutes. If no machine lists such a container,
//! running or dead, the cluster runs it elsewhere, and this rule reports nothing. The lease shows whether any
//! controller manager works: where no Talos lists containers, and where one runs and does nothing.

use std::time::Duration;

use crate::diagnosis::without_talos::{END_BACK_OFF, KUBELET_LOG};
use crate::diagnosis::{Component, Ill, Impact, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{CONTROLLER_MANAGER, Container, Leaders, ProbeKind};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "controller-manager-down",
    meaning: "kube-controller-manager has run, or renewed its lease, on no node for a minute. Deployments do not roll out, failed pods are not replaced, and Services are not updated. Running pods continue",
    title: "no controller manager runs",
    next: &["See why. Find the ID: `talosctl -n {any} containers -k`. Then: `talosctl -n {any} logs -k ID`."],
    without_talos: &[
        "See where it ended, on each control-plane node, as root: `crictl ps -a --name '^kube-controller-manager$'`. See why: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-controller-manager$')`.",
        KUBELET_LOG,
        END_BACK_OFF,
    ],
    part: Component::Controllers,
    ill: Ill::Dead,
    class: Class::Outage,
    tags: &[Tag::Stops(Impact::NoControllers, "no controller manager runs"), Tag::ComesAndGoes],
    scope: Scope::Cluster,
    reads: &[ProbeKind::TalosContainers, ProbeKind::EtcdLeaders],
    timing: TIMING,
    thresholds: &[],
    assess: |view, _: &Subject, was_open| nobody_runs(view, CONTROLLER_MANAGER, was_open),
};

pub(super) const TIMING: Timing = Timing::ms(60_000, 5_000);

/// A lease that was not renewed for this long has expired.
const RUNS_OUT_AFTER: Duration = Duration::from_secs(15);
/// A single look compares times that several machines wrote, and cannot see whether another one takes over.
const RUNS_OUT_AT_ONE_LOOK: Duration = Duration::from_secs(60);

/// Kubernetes keeps the lease of a component that no longer uses one, such as a scheduler that was set to work alone.
/// If defib did not see it stop, a lease as old as this proves nothing.
const LEFT_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// Judges by the lease; none if that proves nothing either.
fn nobody_leads(view: &View<'_>, name: &str, was_open: bool) -> Option<Verdict> {
    let mut told = view.nodes().iter().filter_map(|node| view.get::<Leaders>(node).ok()).peekable();
    told.peek()?;
    let runs_out = if view.seen_once { RUNS_OUT_AT_ONE_LOOK } else { RUNS_OUT_AFTER };
    Some(match told.filter_map(|leaders| leaders.renewed_ago(name)).min() {
        Some(ago) if ago >= LEFT_AFTER && !was_open => return None,
        Some(ago) if ago >= runs_out => {
            Verdict::raised(format!("{name} has not renewed its lease for {}: it works on no node", Human(ago)))
        }
        // Without a lease, the component runs elsewhere, or alone.
        _ => Verdict::Clear,
    })
}

/// A container runs. It may still renew no lease, although every API server has been ready for a lease's time.
fn runs_in_vain(view: &View<'_>, name: &str, was_open: bool) -> Option<Verdict> {
    let long = |node| view.world.windows.ready_since(node).is_some_and(|since| view.now.since(since) > RUNS_OUT_AFTER);
    nobody_leads(view, name, was_open).filter(|_| view.nodes().iter().all(long))
}

/// No machine runs a container of this name, though some list one.
pub(super) fn nobody_runs(view: &View<'_>, name: &str, was_open: bool) -> Verdict {
    let (mut dead, mut elsewhere, mut unknown) = (Vec::new(), false, None);
    for node in view.nodes() {
        let containers = match view.get::<Vec<Container>>(node) {
            Ok(containers) => containers,
            Err(why) => {
                unknown = unknown.or_else(|| Some(why.of(node)));
                continue;
            }
        };
        let mut own = containers.iter().filter(|container| container.name == name);
        match own.next() {
            Some(first) if first.running || own.any(|container| container.running) => {
                return runs_in_vain(view, name, was_open).unwrap_or(Verdict::Clear);
            }
            Some(_) => dead.push(node.as_str()),
            None => elsewhere = true,
        }
    }
    match (unknown, dead.is_empty()) {
        // If the cluster runs it elsewhere, no control-plane node lists it, so the unknown nodes do not matter.
        (Some(_), true) if elsewhere && !was_open => Verdict::Clear,
        (Some(why), _) => nobody_leads(view, name, was_open).unwrap_or(Verdict::Unknown(why)),
        (None, false) => Verdict::raised(format!("{name} runs on no node; it exited on {}", dead.join(", "))),
        (None, true) if was_open => Verdict::raised(format!("{name} runs on no node, and no node lists it any more")),
        (None, true) => Verdict::Clear,
    }
}
