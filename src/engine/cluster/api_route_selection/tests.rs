//! Tests the route over time: its order, its stability, and the effect of unknown states.

use std::collections::BTreeSet;

use super::*;
use crate::interface::settings::ClusterSettings;
use crate::observation::{ApiserverStatus, ProbeAccessRoute, ProbeFailure, VipStatus};
use crate::safety::action_ledger::ActionLedger;
use crate::state::store::ObservationStore;
use crate::state::view::CrossClusterContext;
use crate::time::{ClockReading, UnixMs};

const CP1: &str = "cp1";
const CP2: &str = "cp2";
const CP3: &str = "cp3";

/// A cluster of three nodes with a VIP, and its router.
struct RouterFixture {
    settings: ClusterSettings,
    store: ObservationStore,
    router: RouteSelector,
    /// The nodes with an open finding against them.
    nodes_with_open_finding: BTreeSet<NodeName>,
    now: MonotonicTime,
}

impl RouterFixture {
    fn new(saved: ApiRoute) -> RouterFixture {
        let nodes: Vec<NodeName> = [CP1, CP2, CP3].map(str::to_owned).into();
        let settings = ClusterSettings {
            nodes: nodes.clone(),
            enabled_probes: BTreeSet::from([ProbeKind::Apiserver, ProbeKind::Vip]),
            ..ClusterSettings::default()
        };
        RouterFixture {
            settings,
            store: ObservationStore::default(),
            router: RouteSelector::from_saved_route(&saved, &nodes),
            nodes_with_open_finding: BTreeSet::new(),
            now: MonotonicTime(1_000_000),
        }
    }

    fn observe(&mut self, target: ProbeTarget, kind: ProbeKind, outcome: ProbeOutcome) {
        let sent = self.now;
        let at = self.now;
        self.store.observe(Observation {
            target,
            path: ProbeAccessRoute::NodeAddress,
            kind,
            sent_at: sent,
            finished_at: at,
            outcome,
        });
    }

    fn observe_apiserver(&mut self, node: &str, ready: bool, took_ms: u64) {
        let took = Duration::from_millis(took_ms);
        let facts = ProbeData::Apiserver(ApiserverStatus {
            is_ready: ready,
            is_live: true,
            readyz_latency: took,
            ..ApiserverStatus::default()
        });
        let target = ProbeTarget::Node("prod".to_owned(), node.to_owned());
        self.observe(target, ProbeKind::Apiserver, ProbeOutcome::Healthy(facts));
    }

    fn observe_vip(&mut self, ready: bool) {
        let outcome = if ready {
            ProbeOutcome::Healthy(ProbeData::Vip(VipStatus { is_ready: ready, ..VipStatus::default() }))
        } else {
            ProbeOutcome::Unhealthy(ProbeFailure::ConnectionRefused)
        };
        self.observe(ProbeTarget::Vip("prod".to_owned()), ProbeKind::Vip, outcome);
    }

    fn advance(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
    }

    fn update(&mut self, vip_lost: bool) -> (bool, String, Option<String>) {
        let view = ClusterView {
            cluster: &"prod".to_owned(),
            settings: &self.settings,
            observations: &self.store,
            action_ledger: &ActionLedger::from_saved_reservations(Vec::new(), &[], ClockReading::default()),
            fleet: CrossClusterContext::default(),
            now: self.now,
            wall_clock_now: UnixMs::default(),
            is_one_shot_check: false,
            enforce_freshness: true,
            unauthenticated_kernel_log: None,
        };
        let message = self.router.update(view, vip_lost, &self.nodes_with_open_finding);
        (self.router.current_route().bypasses_vip, self.router.current_route().ready_apiserver_nodes.join(" "), message)
    }

    /// Makes all API servers ready for long enough to be listed, and the VIP healthy.
    fn make_healthy(&mut self) {
        for _ in 0..4 {
            for (node, took_ms) in [(CP1, 9), (CP2, 3), (CP3, 6)] {
                self.observe_apiserver(node, true, took_ms);
            }
            self.observe_vip(true);
            self.update(false);
            self.advance(1);
        }
    }
}

fn saved_route(direct: bool, ready: &[&str]) -> ApiRoute {
    let ready = ready.iter().map(ToString::to_string).collect();
    ApiRoute {
        bypasses_vip: direct,
        bypasses_vip_since: direct.then_some(UnixMs(7)),
        ready_apiserver_nodes: ready,
        nodes_failing_last_probe: Vec::new(),
    }
}

#[test]
fn the_fastest_is_first_and_stays_first() {
    let mut fixture = RouterFixture::new(ApiRoute::default());
    for (node, took_ms) in [(CP1, 9), (CP2, 3), (CP3, 6)] {
        fixture.observe_apiserver(node, true, took_ms);
    }
    assert_eq!(fixture.update(false).1, "cp2 cp3 cp1");
    fixture.observe_apiserver(CP1, true, 1);
    assert_eq!(fixture.update(false).1, "cp2 cp3 cp1", "a little faster is no reason to move everybody");
}

#[test]
fn failing_server_is_suspect_until_a_finding_drops_it() {
    let mut fixture = RouterFixture::new(ApiRoute::default());
    fixture.make_healthy();
    assert_eq!(fixture.update(false).1, "cp2 cp3 cp1");
    fixture.observe_apiserver(CP2, false, 3);
    assert_eq!(fixture.update(false), (false, "cp3 cp1".to_owned(), None));
    assert_eq!(fixture.router.current_route().nodes_failing_last_probe, [CP2]);
    fixture.observe_apiserver(CP2, true, 3);
    assert_eq!(fixture.update(false).1, "cp3 cp1 cp2", "a stumble costs the first place, no more");
    fixture.observe_apiserver(CP2, false, 3);
    fixture.nodes_with_open_finding.insert(CP2.to_owned());
    fixture.update(false);
    assert_eq!(fixture.router.current_route().nodes_failing_last_probe, [""; 0]);
    fixture.nodes_with_open_finding.clear();
    fixture.observe_apiserver(CP2, true, 3);
    assert_eq!(fixture.update(false).1, "cp3 cp1", "it may be gone again in a second");
    fixture.advance(2);
    assert_eq!(fixture.update(false).1, "cp3 cp1 cp2");
}

#[test]
fn only_ready_server_rejoins_immediately() {
    let mut fixture = RouterFixture::new(ApiRoute::default());
    fixture.observe_apiserver(CP1, false, 3);
    assert_eq!(fixture.update(true), (false, String::new(), None), "nobody to go to");
    fixture.observe_apiserver(CP1, true, 3);
    let (direct, ready, message) = fixture.update(true);
    assert_eq!((direct, ready.as_str()), (true, "cp1"));
    assert_eq!(message.as_deref(), Some("defib now connects directly to cp1 because the VIP is unavailable"));
}

#[test]
fn persistently_slow_first_server_is_replaced() {
    let mut fixture = RouterFixture::new(saved_route(false, &[CP2, CP3]));
    for _ in 0..10 {
        fixture.observe_apiserver(CP2, true, 900);
        fixture.observe_apiserver(CP3, true, 5);
        assert_eq!(fixture.update(false).1, "cp2 cp3");
        fixture.advance(1);
    }
    fixture.observe_apiserver(CP2, true, 900);
    fixture.observe_apiserver(CP3, true, 5);
    assert_eq!(fixture.update(false).1, "cp3 cp2");
}

#[test]
fn direct_route_fails_over_and_ends_once_the_vip_is_healthy() {
    let mut fixture = RouterFixture::new(ApiRoute::default());
    fixture.make_healthy();
    fixture.observe_vip(false);
    assert!(!fixture.update(false).0, "one look is no finding");
    assert_eq!(
        fixture.update(true).2.as_deref(),
        Some("defib now connects directly to cp2 because the VIP is unavailable")
    );
    assert_eq!(fixture.update(true).2, None, "said once");
    fixture.observe_apiserver(CP2, false, 3);
    assert_eq!(fixture.update(true).2.as_deref(), Some("defib now connects directly to cp3"));
    fixture.advance(5);
    fixture.observe_vip(true);
    assert!(fixture.update(true).0);
    for _ in 0..14 {
        fixture.advance(2);
        fixture.observe_vip(true);
        assert!(fixture.update(false).0, "well for less than 30 s");
    }
    fixture.observe_vip(false);
    assert!(fixture.update(false).0, "a break counts from the beginning");
    for _ in 0..15 {
        fixture.advance(2);
        fixture.observe_vip(true);
        assert!(fixture.update(false).0);
    }
    fixture.advance(2);
    fixture.observe_vip(true);
    let (direct, _, message) = fixture.update(false);
    assert_eq!(
        (direct, message.as_deref()),
        (false, Some("defib uses the configured endpoint again because the VIP is healthy"))
    );
}

#[test]
fn unknown_state_keeps_the_route() {
    let mut fixture = RouterFixture::new(saved_route(true, &[CP3, CP1, "gone"]));
    assert_eq!(fixture.update(false), (true, "cp3 cp1".to_owned(), None), "before the first look");
    fixture.advance(3_600);
    assert_eq!(fixture.update(false).1, "cp3 cp1");
    fixture.observe_apiserver(CP1, true, 3);
    assert_eq!(fixture.update(false).1, "cp1 cp3", "known to be ready goes before not known");
    fixture.observe(
        ProbeTarget::Node("prod".to_owned(), CP1.to_owned()),
        ProbeKind::Apiserver,
        ProbeOutcome::Unknown(UnknownStateCause::Unauthorized("401".to_owned())),
    );
    fixture.observe_apiserver(CP3, false, 3);
    assert_eq!(fixture.update(false).1, "cp1");
}

#[test]
fn no_direct_route_without_a_vip() {
    let mut fixture = RouterFixture::new(saved_route(true, &[CP1]));
    fixture.settings.enabled_probes.remove(&ProbeKind::Vip);
    fixture.observe_apiserver(CP1, true, 3);
    assert!(!fixture.update(true).0);
}

#[test]
fn direct_since_survives_a_restart_and_clears_with_the_route() {
    let nodes = [CP1, CP2].map(str::to_owned);
    let since = |route: &ApiRoute| RouteSelector::from_saved_route(route, &nodes).current_route().bypasses_vip_since;
    assert_eq!(since(&saved_route(true, &[CP1])), Some(UnixMs(7)));
    assert_eq!(since(&ApiRoute { bypasses_vip: false, ..saved_route(true, &[CP1]) }), None);
    let mut fixture = RouterFixture::new(ApiRoute::default());
    fixture.make_healthy();
    assert_eq!(fixture.router.current_route().bypasses_vip_since, None);
    fixture.observe_vip(false);
    fixture.update(true);
    assert_eq!(fixture.router.current_route().bypasses_vip_since, Some(UnixMs::default()));
    fixture.observe_vip(true);
    fixture.advance(1);
    fixture.update(false);
    fixture.advance(31);
    fixture.make_healthy();
    assert_eq!(
        (fixture.router.current_route().bypasses_vip, fixture.router.current_route().bypasses_vip_since),
        (false, None)
    );
}
