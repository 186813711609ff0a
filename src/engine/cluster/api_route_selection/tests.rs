//! Tests the route over time: its order, its stability, and the effect of unknown states.

use std::collections::BTreeSet;

use super::*;
use crate::interface::settings::ClusterSettings;
use crate::observation::{ApiserverStatus, ProbeFailure, ProbeTarget, VipStatus};
use crate::safety::action_ledger::ActionLedger;
use crate::state::store::ObservationStore;
use crate::testing::{cluster_view, observation_at};
use crate::time::{ClockReading, UnixMs};

const CP1: &str = "cp1";
const CP2: &str = "cp2";
const CP3: &str = "cp3";

const READY: bool = true;
const NOT_READY: bool = false;
const VIP_FINDING_OPEN: bool = true;
const NO_VIP_FINDING: bool = false;

#[derive(Debug, PartialEq)]
struct RouteUpdate {
    bypasses_vip: bool,
    /// In order of preference, separated by spaces.
    ready_nodes: String,
    message: Option<String>,
}

/// A cluster of three nodes with a VIP, and its route selector.
struct RouteFixture {
    settings: ClusterSettings,
    store: ObservationStore,
    selector: RouteSelector,
    /// The nodes with an open finding against them.
    nodes_with_open_finding: BTreeSet<NodeName>,
    now: MonotonicTime,
}

impl RouteFixture {
    fn new(saved: ApiRoute) -> RouteFixture {
        let nodes: Vec<NodeName> = [CP1, CP2, CP3].map(str::to_owned).into();
        let settings = ClusterSettings {
            nodes: nodes.clone(),
            enabled_probes: BTreeSet::from([ProbeKind::Apiserver, ProbeKind::Vip]),
            ..ClusterSettings::default()
        };
        RouteFixture {
            settings,
            store: ObservationStore::default(),
            selector: RouteSelector::from_saved_route(&saved, &nodes),
            nodes_with_open_finding: BTreeSet::new(),
            now: MonotonicTime(1_000_000),
        }
    }

    fn observe(&mut self, target: ProbeTarget, kind: ProbeKind, outcome: ProbeOutcome) {
        self.store.observe(observation_at(target, kind, self.now, outcome));
    }

    fn observe_apiserver(&mut self, node: &str, is_ready: bool, latency_ms: u64) {
        let readyz_latency = Duration::from_millis(latency_ms);
        let probe_data = ProbeData::Apiserver(ApiserverStatus {
            is_ready,
            is_live: true,
            readyz_latency,
            ..ApiserverStatus::default()
        });
        let target = ProbeTarget::Node("prod".to_owned(), node.to_owned());
        self.observe(target, ProbeKind::Apiserver, ProbeOutcome::Succeeded(probe_data));
    }

    fn observe_vip(&mut self, is_ready: bool) {
        let outcome = if is_ready {
            ProbeOutcome::Succeeded(ProbeData::Vip(VipStatus { is_ready, ..VipStatus::default() }))
        } else {
            ProbeOutcome::Failed(ProbeFailure::ConnectionRefused)
        };
        self.observe(ProbeTarget::Vip("prod".to_owned()), ProbeKind::Vip, outcome);
    }

    fn advance(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
    }

    fn update(&mut self, vip_lost: bool) -> RouteUpdate {
        let cluster = "prod".to_owned();
        let ledger = ActionLedger::from_saved_reservations(Vec::new(), &[], ClockReading::default());
        let now = ClockReading { monotonic: self.now, wall: UnixMs::default() };
        let view = cluster_view(&cluster, &self.settings, &self.store, &ledger, now);
        let message = self.selector.update(view, vip_lost, &self.nodes_with_open_finding);
        let route = self.selector.current_route();
        RouteUpdate { bypasses_vip: route.bypasses_vip, ready_nodes: route.ready_apiserver_nodes.join(" "), message }
    }

    /// Makes all API servers ready for long enough to be listed, and the VIP healthy.
    fn make_healthy(&mut self) {
        for _ in 0..4 {
            for (node, latency_ms) in [(CP1, 9), (CP2, 3), (CP3, 6)] {
                self.observe_apiserver(node, READY, latency_ms);
            }
            self.observe_vip(READY);
            self.update(NO_VIP_FINDING);
            self.advance(1);
        }
    }
}

fn saved_route(bypasses_vip: bool, ready_nodes: &[&str]) -> ApiRoute {
    let ready_nodes = ready_nodes.iter().map(ToString::to_string).collect();
    ApiRoute {
        bypasses_vip,
        bypasses_vip_since: bypasses_vip.then_some(UnixMs(7)),
        ready_apiserver_nodes: ready_nodes,
        nodes_failing_last_probe: Vec::new(),
    }
}

#[test]
fn the_fastest_is_first_and_stays_first() {
    let mut fixture = RouteFixture::new(ApiRoute::default());
    for (node, latency_ms) in [(CP1, 9), (CP2, 3), (CP3, 6)] {
        fixture.observe_apiserver(node, READY, latency_ms);
    }
    assert_eq!(fixture.update(NO_VIP_FINDING).ready_nodes, "cp2 cp3 cp1");
    fixture.observe_apiserver(CP1, READY, 1);
    assert_eq!(
        fixture.update(NO_VIP_FINDING).ready_nodes,
        "cp2 cp3 cp1",
        "a slightly faster server must not become first"
    );
}

#[test]
fn failing_server_is_suspect_until_a_finding_drops_it() {
    let mut fixture = RouteFixture::new(ApiRoute::default());
    fixture.make_healthy();
    assert_eq!(fixture.update(NO_VIP_FINDING).ready_nodes, "cp2 cp3 cp1");
    fixture.observe_apiserver(CP2, NOT_READY, 3);
    assert_eq!(
        fixture.update(NO_VIP_FINDING),
        RouteUpdate { bypasses_vip: false, ready_nodes: "cp3 cp1".to_owned(), message: None }
    );
    assert_eq!(fixture.selector.current_route().nodes_failing_last_probe, [CP2]);
    fixture.observe_apiserver(CP2, READY, 3);
    assert_eq!(
        fixture.update(NO_VIP_FINDING).ready_nodes,
        "cp3 cp1 cp2",
        "one failed probe only moves a server to the end"
    );
    fixture.observe_apiserver(CP2, NOT_READY, 3);
    fixture.nodes_with_open_finding.insert(CP2.to_owned());
    fixture.update(NO_VIP_FINDING);
    assert_eq!(fixture.selector.current_route().nodes_failing_last_probe, [""; 0]);
    fixture.nodes_with_open_finding.clear();
    fixture.observe_apiserver(CP2, READY, 3);
    assert_eq!(fixture.update(NO_VIP_FINDING).ready_nodes, "cp3 cp1", "a dropped server must not rejoin immediately");
    fixture.advance(2);
    assert_eq!(fixture.update(NO_VIP_FINDING).ready_nodes, "cp3 cp1 cp2");
}

#[test]
fn only_ready_server_rejoins_immediately() {
    let mut fixture = RouteFixture::new(ApiRoute::default());
    fixture.observe_apiserver(CP1, NOT_READY, 3);
    assert_eq!(
        fixture.update(VIP_FINDING_OPEN),
        RouteUpdate { bypasses_vip: false, ready_nodes: String::new(), message: None },
        "no API server is ready"
    );
    fixture.observe_apiserver(CP1, READY, 3);
    let RouteUpdate { bypasses_vip, ready_nodes, message } = fixture.update(VIP_FINDING_OPEN);
    assert_eq!((bypasses_vip, ready_nodes.as_str()), (true, "cp1"));
    assert_eq!(message.as_deref(), Some("defib now connects directly to cp1 because the VIP is unavailable"));
}

#[test]
fn persistently_slow_first_server_is_replaced() {
    let mut fixture = RouteFixture::new(saved_route(false, &[CP2, CP3]));
    for _ in 0..10 {
        fixture.observe_apiserver(CP2, READY, 900);
        fixture.observe_apiserver(CP3, READY, 5);
        assert_eq!(fixture.update(NO_VIP_FINDING).ready_nodes, "cp2 cp3");
        fixture.advance(1);
    }
    fixture.observe_apiserver(CP2, READY, 900);
    fixture.observe_apiserver(CP3, READY, 5);
    assert_eq!(fixture.update(NO_VIP_FINDING).ready_nodes, "cp3 cp2");
}

#[test]
fn direct_route_fails_over_and_ends_once_the_vip_is_healthy() {
    let mut fixture = RouteFixture::new(ApiRoute::default());
    fixture.make_healthy();
    fixture.observe_vip(NOT_READY);
    assert!(!fixture.update(NO_VIP_FINDING).bypasses_vip, "a failed probe without a finding must not change the route");
    assert_eq!(
        fixture.update(VIP_FINDING_OPEN).message.as_deref(),
        Some("defib now connects directly to cp2 because the VIP is unavailable")
    );
    assert_eq!(fixture.update(VIP_FINDING_OPEN).message, None, "the change is reported only once");
    fixture.observe_apiserver(CP2, NOT_READY, 3);
    assert_eq!(fixture.update(VIP_FINDING_OPEN).message.as_deref(), Some("defib now connects directly to cp3"));
    fixture.advance(5);
    fixture.observe_vip(READY);
    assert!(fixture.update(VIP_FINDING_OPEN).bypasses_vip);
    for _ in 0..14 {
        fixture.advance(2);
        fixture.observe_vip(READY);
        assert!(fixture.update(NO_VIP_FINDING).bypasses_vip, "the VIP has been healthy for less than 30 s");
    }
    fixture.observe_vip(NOT_READY);
    assert!(fixture.update(NO_VIP_FINDING).bypasses_vip, "a failure restarts the failback delay");
    for _ in 0..15 {
        fixture.advance(2);
        fixture.observe_vip(READY);
        assert!(fixture.update(NO_VIP_FINDING).bypasses_vip);
    }
    fixture.advance(2);
    fixture.observe_vip(READY);
    let RouteUpdate { bypasses_vip, message, .. } = fixture.update(NO_VIP_FINDING);
    assert_eq!((bypasses_vip, message.as_deref()), (false, Some("defib now connects through the VIP again")));
}

#[test]
fn unknown_state_keeps_the_route() {
    let mut fixture = RouteFixture::new(saved_route(true, &[CP3, CP1, "gone"]));
    assert_eq!(
        fixture.update(NO_VIP_FINDING),
        RouteUpdate { bypasses_vip: true, ready_nodes: "cp3 cp1".to_owned(), message: None },
        "before the first probe"
    );
    fixture.advance(3_600);
    assert_eq!(fixture.update(NO_VIP_FINDING).ready_nodes, "cp3 cp1");
    fixture.observe_apiserver(CP1, READY, 3);
    assert_eq!(fixture.update(NO_VIP_FINDING).ready_nodes, "cp1 cp3", "a ready server ranks before an unknown one");
    fixture.observe(
        ProbeTarget::Node("prod".to_owned(), CP1.to_owned()),
        ProbeKind::Apiserver,
        ProbeOutcome::Unknown(UnknownStateCause::Unauthorized("401".to_owned())),
    );
    fixture.observe_apiserver(CP3, NOT_READY, 3);
    assert_eq!(fixture.update(NO_VIP_FINDING).ready_nodes, "cp1");
}

#[test]
fn no_direct_route_without_a_vip() {
    let mut fixture = RouteFixture::new(saved_route(true, &[CP1]));
    fixture.settings.enabled_probes.remove(&ProbeKind::Vip);
    fixture.observe_apiserver(CP1, READY, 3);
    assert!(!fixture.update(VIP_FINDING_OPEN).bypasses_vip);
}

#[test]
fn direct_since_survives_a_restart_and_clears_with_the_route() {
    let nodes = [CP1, CP2].map(str::to_owned);
    let since = |route: &ApiRoute| RouteSelector::from_saved_route(route, &nodes).current_route().bypasses_vip_since;
    assert_eq!(since(&saved_route(true, &[CP1])), Some(UnixMs(7)));
    assert_eq!(since(&ApiRoute { bypasses_vip: false, ..saved_route(true, &[CP1]) }), None);
    let mut fixture = RouteFixture::new(ApiRoute::default());
    fixture.make_healthy();
    assert_eq!(fixture.selector.current_route().bypasses_vip_since, None);
    fixture.observe_vip(NOT_READY);
    fixture.update(VIP_FINDING_OPEN);
    assert_eq!(fixture.selector.current_route().bypasses_vip_since, Some(UnixMs::default()));
    fixture.observe_vip(READY);
    fixture.advance(1);
    fixture.update(NO_VIP_FINDING);
    fixture.advance(31);
    fixture.make_healthy();
    assert_eq!(
        (fixture.selector.current_route().bypasses_vip, fixture.selector.current_route().bypasses_vip_since),
        (false, None)
    );
}
