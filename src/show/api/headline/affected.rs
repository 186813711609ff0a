//! Who is affected, in one sentence. It decides whether somebody is woken, so it begins with the applications.

use std::collections::BTreeSet;

use defib_base::wall_clock;
use defib_engine::diagnosis::{self, Component, Impact, Rule, Tag};
use defib_engine::finding::{Class, Layer, Loss};
use defib_engine::status::{OutagePeriod, Status};
use defib_engine::time::Human;

use crate::api::level::{self, Level};

/// The sentence if defib cannot judge the cluster.
pub(crate) const NOT_KNOWN: &str = "Not known: defib cannot see whether the cluster works.";

/// The findings about workers, the worst first, and what happens to the pods there.
const WORKERS: [(&str, &str); 3] = [
    ("nodes-lost", "Pods on the lost nodes get no traffic"),
    ("workers-memory-short", "Pods on the workers that are out of memory get killed"),
    ("nodes-flapping", "Pods on the nodes that flap lose their traffic at times"),
];

/// None: nothing is wrong.
pub(super) fn affected(state: Level, status: &Status) -> Option<String> {
    match state {
        Level::Well => return None,
        Level::Unknown => return Some(NOT_KNOWN.to_owned()),
        Level::Risk | Level::Degraded | Level::Outage => {}
    }
    let open: Vec<&Rule> = status.present().filter_map(|one| diagnosis::rule(one.key.rule)).collect();
    Some(match (pods(status, &open), control_plane(status, &open)) {
        (None, None) => format!("Nobody now: applications run, and kubectl works.{}", last_outage(status)),
        (None, Some(fails)) => format!("Running pods go on, but {fails}."),
        (Some(pods), None) => format!("{pods}; other pods go on, and kubectl works."),
        (Some(pods), Some(fails)) => format!("{pods}; {fails}."),
    })
}

/// A further sentence about an outage that has ended; empty if there was none.
fn last_outage(status: &Status) -> String {
    let Some(OutagePeriod { began, ended: Some(ended) }) = status.outage else { return String::new() };
    format!(" The outage lasted {}, until {}.", Human(ended.since(began)), wall_clock::format_time(ended.0))
}

fn stops(open: &[&Rule], wanted: Impact) -> bool {
    open.iter().any(|rule| rule.stops().is_some_and(|(impact, _)| impact == wanted))
}

/// The applications that are hit; none: running pods go on.
fn pods(status: &Status, open: &[&Rule]) -> Option<String> {
    if stops(open, Impact::NodesNotReady) {
        return Some("Applications fail: pods on the NotReady nodes get no traffic".to_owned());
    }
    // A finding about workers that comes and goes still says that their pods suffer.
    let workers = WORKERS.iter().find(|(rule, _)| status.findings.iter().any(|one| one.key.rule == *rule));
    workers.map(|(_, pods)| (*pods).to_owned()).or_else(|| {
        // Small clusters run applications on their control-plane nodes. In an outage, the outage matters more.
        let is_machine = |layer| matches!(layer, Layer::Host | Layer::Machine);
        let lost = status.present().filter(|one| one.class.hurts() && is_machine(one.layer));
        let nodes: BTreeSet<&str> = lost.filter_map(|one| one.key.subject.node()).map(String::as_str).collect();
        let matters = !nodes.is_empty() && control_plane(status, open).is_none();
        matters.then(|| format!("Only pods on {}, if any", Vec::from_iter(nodes).join(", ")))
    })
}

/// What the control plane does not do for people; none: it does everything.
fn control_plane(status: &Status, open: &[&Rule]) -> Option<&'static str> {
    let stops = |impact| stops(open, impact);
    // Without quorum etcd serves no reads either.
    let no_quorum = open.iter().any(|rule| rule.part == Component::Store && rule.class == Class::Outage);
    let no_vip = stops(Impact::VipUnreachable) || stops(Impact::VipUnusable);
    let no_api = level::no_api(status) || stops(Impact::NoAccess) || stops(Impact::NoApiServer);
    let halted = stops(Impact::NoWrites) || stops(Impact::NoControllers) || stops(Impact::NoScheduling);
    let fails_requests = |class| matches!(class, Class::Outage | Class::Degraded(Loss::Api));
    let mut passing = status.passing.iter().filter_map(|key| diagnosis::rule(key.rule));
    Some(if no_api || no_quorum || no_vip && halted {
        "nothing new starts, what fails is not replaced, and kubectl does not work"
    } else if stops(Impact::NoWrites) {
        "nothing new starts, what fails is not replaced, and kubectl cannot change anything"
    } else if no_vip {
        "whatever uses the VIP cannot reach the API: kubectl, and perhaps the kubelets"
    } else if stops(Impact::NoControllers) {
        "lost pods are not replaced, and nothing is rolled out or scaled; kubectl works"
    } else if stops(Impact::NoScheduling) {
        "new pods stay Pending, also those that replace lost ones; kubectl works"
    } else if stops(Impact::NodesNotReady) {
        "the API works"
    } else if status.outages_over > 1 || passing.any(|rule| fails_requests(rule.class)) {
        "deployments and kubectl may fail at times"
    } else if open.iter().any(|rule| rule.is(Tag::BypassVip)) {
        "clients cannot reach the VIP from defib's host, and perhaps from others"
    } else if open.iter().any(|rule| rule.part == Component::Api && rule.ill == diagnosis::Ill::Slow) {
        "deployments and kubectl may be slow"
    } else {
        return None;
    })
}
