//! Tests boundary values of the safety checks, and the probes that each repeats before a step.

use std::collections::BTreeSet;

use super::*;
use crate::action::{Action, ActionRiskLevel, RebootMode, RestartableService, VmOperation};
use crate::interface::settings::ClusterSettings;
use crate::observation::{
    APISERVER_POD_NAME, DiskError, EtcdMember, EtcdMembers, EtcdMetrics, EtcdStatus, HypervisorHost, KernelLog,
    LifecycleStage, MachineIdentity, MachineMetrics, NodeServices, Observation, OomKill, PodContainer,
    ProbeAccessRoute, ProbeData, ProbeFailure, ProbeOutcome, ProbeTarget, TimeoutStage, TlsFault, VirtualMachine,
    VmState,
};
use crate::playbook::PlaybookTrigger;
use crate::safety::action_ledger::{RepairStatus, StepReservation};
use crate::safety::rate_limit::{PlaybookLimits, RateLimit};
use crate::state::store::ObservationStore;
use crate::state::view::CrossClusterContext;
use crate::testing::{cluster_view, node_observation, single_step_playbook, talos_service};
use crate::time::{MonotonicTime, UnixMs};

const SECS_PER_DAY: u64 = 86_400;

/// The monotonic time at which every check is evaluated.
const NOW_MS: u64 = 600_000;

fn reboot_playbook() -> Playbook {
    let limit = RateLimit { max_runs: 1, window: Duration::from_secs(3_600) };
    let limits = PlaybookLimits { per_node: limit, per_cluster: limit, cooldown: Duration::from_secs(300) };
    single_step_playbook(Action::RebootNode { mode: RebootMode::Default, timeout: Duration::from_secs(60) }, limits)
}

/// Calls `f` with a context for `cp2` of three nodes, one day after the Unix epoch.
fn with_cp2_context<T>(store: &ObservationStore, f: impl FnOnce(&SafetyCheckContext<'_>) -> T) -> T {
    let enabled_probes: Vec<_> = ProbeKind::kinds_enabled_by_default().collect();
    with_context(store, CrossClusterContext::default(), &enabled_probes, f)
}

/// Like `with_cp2_context`, with the given `fleet` and only these probe kinds.
fn with_context<T>(
    store: &ObservationStore,
    fleet: CrossClusterContext,
    enabled_probes: &[ProbeKind],
    f: impl FnOnce(&SafetyCheckContext<'_>) -> T,
) -> T {
    let settings = ClusterSettings {
        nodes: ["cp1", "cp2", "cp3"].map(str::to_owned).to_vec(),
        enabled_probes: enabled_probes.iter().copied().collect(),
        ..ClusterSettings::default()
    };
    let now =
        ClockReading { monotonic: MonotonicTime(NOW_MS), wall: UnixMs(i64::try_from(SECS_PER_DAY * 1_000).unwrap()) };
    let cluster = "prod".to_owned();
    let target_node = "cp2".to_owned();
    let playbook = reboot_playbook();
    let ledger = ActionLedger::from_saved_reservations(Vec::new(), &[], now);
    let view = ClusterView { fleet, ..cluster_view(&cluster, &settings, store, &ledger, now) };
    f(&SafetyCheckContext::for_automatic_run(view, &playbook, &target_node))
}

/// A blocker with its reason rendered as text.
#[derive(Debug, PartialEq)]
struct RenderedBlocker {
    text: String,
    unblock_condition: UnblockCondition,
}

fn run_check(check: &SafetyCheck, ctx: &SafetyCheckContext<'_>) -> Result<String, RenderedBlocker> {
    let render = |blocker: Blocker| RenderedBlocker {
        text: blocker.reason.to_string(),
        unblock_condition: blocker.unblock_condition,
    };
    (check.evaluate)(ctx).map(|reason| reason.to_string()).map_err(render)
}

#[test]
fn preflight_repeats_every_probe_a_requirement_reads() {
    let probes_of = |name: &str| -> Vec<String> {
        let check = find_opt_in_safety_check(name).unwrap();
        let describe = |(target, kind): (TargetInCluster<'_>, ProbeKind)| {
            format!("{} {}", target.node().map_or("vip", String::as_str), kind.name())
        };
        with_cp2_context(&ObservationStore::default(), |ctx| {
            (check.required_probes)(ctx).into_iter().map(describe).collect()
        })
    };
    assert_eq!(probes_of("another-apiserver-ready"), ["cp1 apiserver", "cp3 apiserver"]);
    assert_eq!(probes_of("apiserver-ready"), ["cp2 apiserver"]);
    assert_eq!(
        probes_of("etcd-data-sound"),
        ["cp1 etcd.status", "cp2 etcd.status", "cp3 etcd.status", "cp2 talos.machine"]
    );
    assert_eq!(probes_of("etcd-member-serving"), ["cp2 etcd.read-linearizable"]);
    assert_eq!(probes_of("holds-vip"), ["vip vip", "cp2 talos.identity"]);
    for name in ["haproxy-stuck", "keepalived-stuck"] {
        let identities = ["cp1 talos.identity", "cp2 talos.identity", "cp3 talos.identity"];
        let apiservers = ["cp1 apiserver", "cp2 apiserver", "cp3 apiserver"];
        assert_eq!(probes_of(name), [&["vip vip", "cp2 talos.services"][..], &identities, &apiservers].concat());
    }
    assert_eq!(probes_of("no-ready-apiserver"), ["cp1 apiserver", "cp2 apiserver", "cp3 apiserver", "vip vip"]);
    assert_eq!(probes_of("memory-suffices"), ["cp2 talos.dmesg"]);
    assert_eq!(probes_of("pod-settled"), ["cp2 talos.containers", "cp2 node.consistency"]);
    assert_eq!(probes_of("talos-reachable"), ["cp2 talos.services"]);
    let without_probes = OPT_IN_SAFETY_CHECKS.iter().filter(|check| probes_of(check.name).is_empty());
    assert_eq!(without_probes.count(), 0, "every requirement must read at least one probe");
}

/// Returns a store in which every machine responds and `cp3` booted `ago_s` seconds ago.
fn store_with_recent_boot(ago_s: u64) -> ObservationStore {
    let mut store = ObservationStore::default();
    for node in ["cp1", "cp2", "cp3"] {
        let boot_time_s = if node == "cp3" { SECS_PER_DAY - ago_s } else { SECS_PER_DAY - 7_200 };
        let machine = MachineMetrics { boot_time_s, ..MachineMetrics::default() };
        let service = talos_service("etcd", "Running", Some(true));
        let services = NodeServices { services: vec![service], ..NodeServices::default() };
        for (kind, data) in [
            (ProbeKind::MachineMetrics, ProbeData::MachineMetrics(Box::new(machine))),
            (ProbeKind::NodeServices, ProbeData::NodeServices(services)),
            (ProbeKind::LifecycleStage, ProbeData::LifecycleStage(LifecycleStage::Running)),
        ] {
            store.observe(observation(node, kind, ProbeOutcome::Succeeded(data)));
        }
    }
    store
}

#[test]
fn no_machine_is_taken_down_within_five_minutes_of_any_boot() {
    let evaluate = |ago_s| {
        with_cp2_context(&store_with_recent_boot(ago_s), |ctx| run_check(&no_maintenance_in_progress::CHECK, ctx))
    };
    let blocker = evaluate(100).unwrap_err();
    assert_eq!(
        (blocker.text.as_str(), blocker.unblock_condition),
        (
            "cp3 booted 1m40s ago, and defib waits 5m after a boot",
            UnblockCondition::AtTime(MonotonicTime(NOW_MS + 200_000))
        )
    );
    let last = evaluate(299).unwrap_err();
    assert_eq!(last.unblock_condition, UnblockCondition::AtTime(MonotonicTime(NOW_MS + 1_000)));
    assert_eq!(evaluate(300), Ok("no maintenance is in progress in the cluster".to_owned()));
}

#[test]
fn unfixable_fault_guard_requires_logs() {
    let probes_of = |finding, steps: &[Action], is_running| {
        let container = PodContainer { name: APISERVER_POD_NAME.to_owned(), is_running, ..PodContainer::default() };
        let mut store = ObservationStore::default();
        store.observe(cp2_response(ProbeKind::NodeContainers, ProbeData::NodeContainers(vec![container])));
        let playbook = Playbook {
            trigger: PlaybookTrigger { rule: finding, min_finding_open_duration: Duration::ZERO },
            steps: steps.to_vec(),
            ..reboot_playbook()
        };
        let required = |ctx: &SafetyCheckContext<'_>| {
            let probes =
                (no_unfixable_fault::CHECK.required_probes)(&SafetyCheckContext { playbook: &playbook, ..*ctx });
            probes.into_iter().map(|(_, kind)| kind.name()).collect::<Vec<_>>()
        };
        with_cp2_context(&store, required)
    };
    let other_finding = crate::diagnosis::ALL_RULES[0];
    let apiserver = &crate::diagnosis::apiserver::down::RULE;
    let reboot = reboot_playbook().steps;
    assert_eq!(probes_of(other_finding, &reboot, false), ["talos.dmesg"]);
    assert_eq!(probes_of(apiserver, &reboot, false), ["talos.dmesg", "talos.kubelet-log"]);
    assert_eq!(probes_of(apiserver, &reboot, true), ["talos.dmesg"]);
    assert_eq!(probes_of(apiserver, &[Action::CollectDiagnostics], false), [""; 0]);
}

#[test]
fn unresponsive_leader_is_reprobed_and_unresponsive_follower_is_skipped() {
    let unblock_condition = |responding: &[&str], leader| {
        let mut store = ObservationStore::default();
        for (node, member_id) in ["cp1", "cp3"].into_iter().zip([1, 3]).filter(|(node, _)| responding.contains(node)) {
            let status = EtcdStatus { member_id, leader_id: leader, ..EtcdStatus::default() };
            store.observe(observation(
                node,
                ProbeKind::EtcdStatus,
                ProbeOutcome::Succeeded(ProbeData::EtcdStatus(status)),
            ));
        }
        with_cp2_context(&store, |ctx| run_check(&another_voter_can_lead::CHECK, ctx)).unwrap_err().unblock_condition
    };
    let reprobe = UnblockCondition::ProbeReturnsResult(ProbeKind::EtcdStatus);
    assert_eq!(unblock_condition(&[], 0), reprobe, "cp2 may be the leader");
    assert_eq!(unblock_condition(&["cp1", "cp3"], 2), reprobe, "the other members follow cp2");
    assert_eq!(unblock_condition(&["cp1", "cp3"], 3), UnblockCondition::NotApplicableToNode, "cp3 is the leader");
    assert_eq!(unblock_condition(&["cp1", "cp3"], 0), UnblockCondition::NotApplicableToNode, "there is no leader");
}

#[test]
fn a_disk_of_another_node_matters_only_where_every_member_writes() {
    let error = DiskError {
        device: "sda".to_owned(),
        log_line: "I/O error".to_owned(),
        age: Duration::ZERO,
        is_persistent: true,
    };
    let log = KernelLog { disk_errors: vec![error], ..KernelLog::default() };
    let mut store = ObservationStore::default();
    store.observe(observation("cp1", ProbeKind::KernelLog, ProbeOutcome::Succeeded(ProbeData::KernelLog(log))));
    store.observe(observation(
        "cp2",
        ProbeKind::KernelLog,
        ProbeOutcome::Succeeded(ProbeData::KernelLog(KernelLog::default())),
    ));
    let evaluate = |steps: Vec<Action>| {
        let playbook = Playbook { steps, ..reboot_playbook() };
        with_cp2_context(&store, |ctx| {
            run_check(&no_unfixable_fault::CHECK, &SafetyCheckContext { playbook: &playbook, ..*ctx }).is_ok()
        })
    };
    assert!(evaluate(reboot_playbook().steps), "only cp2 reboots");
    assert!(!evaluate(vec![Action::ReclaimEtcdSpace { timeout: Duration::from_secs(60) }]), "cp1 writes, too");
}

#[test]
fn missing_source_is_reported_as_unblock_condition() {
    let unblock_condition = |check, enabled_probes: &[ProbeKind]| {
        with_context(&ObservationStore::default(), CrossClusterContext::default(), enabled_probes, |ctx| {
            run_check(check, ctx)
        })
        .unwrap_err()
        .unblock_condition
    };
    let status = ProbeKind::EtcdStatus;
    let members = ProbeKind::EtcdMembers;
    assert_eq!(
        unblock_condition(&machine_identity_matches::CHECK, &[status]),
        UnblockCondition::OperatorIntervention,
        "`talos` is not set, and no hypervisor knows the node"
    );
    assert_eq!(unblock_condition(&etcd_member_lost::CHECK, &[status, members]), UnblockCondition::ClusterStateChange);
    assert_eq!(unblock_condition(&etcd_member_lost::CHECK, &[status]), UnblockCondition::ProbeConfigured(members));
}

#[test]
fn confirmation_and_availability_guards_probe_only_for_disruptive_steps() {
    let probes_of = |check: &SafetyCheck, steps: Vec<Action>| {
        let playbook = Playbook { steps, ..reboot_playbook() };
        with_cp2_context(&ObservationStore::default(), |ctx| {
            let probes = (check.required_probes)(&SafetyCheckContext { playbook: &playbook, ..*ctx });
            probes.into_iter().map(|(target, kind)| (target.node().cloned(), kind)).collect::<BTreeSet<_>>()
        })
    };
    let probe = |node: &str, kind| (Some(node.to_owned()), kind);
    let confirmation_probes = probes_of(&two_sources_confirm_fault::CHECK, reboot_playbook().steps);
    for expected in [
        probe("cp2", ProbeKind::NodeServices),
        probe("cp1", ProbeKind::EtcdStatus),
        probe("cp3", ProbeKind::EtcdMetrics),
    ] {
        assert!(confirmation_probes.contains(&expected), "{expected:?}: {confirmation_probes:?}");
    }
    let availability_probes = probes_of(&api_availability_preserved::CHECK, reboot_playbook().steps);
    assert!(
        availability_probes.contains(&(None, ProbeKind::Vip))
            && availability_probes.contains(&probe("cp1", ProbeKind::Apiserver))
    );
    let non_disruptive = || vec![Action::ReclaimEtcdSpace { timeout: Duration::from_secs(60) }];
    assert_eq!(
        (
            probes_of(&two_sources_confirm_fault::CHECK, non_disruptive()),
            probes_of(&api_availability_preserved::CHECK, non_disruptive())
        ),
        Default::default()
    );
}

/// Builds an observation of `cp2` from `ago_s` seconds ago.
fn cp2_observation(kind: ProbeKind, ago_s: u64, outcome: ProbeOutcome) -> Observation {
    node_observation("cp2", kind, MonotonicTime(NOW_MS - ago_s * 1_000), outcome)
}

/// Builds a current, successful observation of `cp2`.
fn cp2_response(kind: ProbeKind, data: ProbeData) -> Observation {
    observation("cp2", kind, ProbeOutcome::Succeeded(data))
}

/// Builds a current observation of a node.
fn observation(node: &str, kind: ProbeKind, outcome: ProbeOutcome) -> Observation {
    node_observation(node, kind, MonotonicTime(NOW_MS), outcome)
}

#[test]
fn only_a_fresh_response_proves_connectivity() {
    let evaluate = |observations: &[Observation]| {
        let mut store = ObservationStore::default();
        observations.iter().for_each(|item| store.observe(item.clone()));
        with_cp2_context(&store, |ctx| run_check(&defib_not_isolated::CHECK, ctx))
    };
    let containers = ProbeKind::NodeContainers;
    let services = ProbeKind::NodeServices;
    let healthy = || ProbeOutcome::Succeeded(containers.empty_probe_data());
    let timeout = || ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Connect));
    let age_s = containers.max_age().as_secs();
    assert_eq!(
        evaluate(&[]).unwrap_err().text,
        "no probe gets a response, so defib has probably lost network connectivity"
    );
    assert_eq!(
        evaluate(&[cp2_observation(containers, 0, healthy())]),
        Ok("1 of defib's probes got a response".to_owned())
    );
    let refused = cp2_observation(services, 0, ProbeOutcome::Failed(ProbeFailure::ConnectionRefused));
    assert_eq!(
        evaluate(&[cp2_observation(containers, age_s, healthy()), refused]),
        Ok("2 of defib's probes got a response".to_owned())
    );
    assert!(
        evaluate(&[cp2_observation(containers, age_s + 1, healthy()), cp2_observation(services, 0, timeout())])
            .is_err()
    );
    // Neither shows that the network works now: defib reads its own files locally, and the kernel log is 30 s old.
    let credentials = Observation {
        target: ProbeTarget::WholeCluster("prod".to_owned()),
        ..cp2_observation(ProbeKind::Credentials, 0, ProbeOutcome::Succeeded(ProbeData::Credentials(Vec::new())))
    };
    let log =
        cp2_observation(ProbeKind::KernelLog, 30, ProbeOutcome::Succeeded(ProbeData::KernelLog(KernelLog::default())));
    assert!(evaluate(&[credentials, log, cp2_observation(services, 0, timeout())]).is_err());
}

#[test]
fn isolated_if_more_nodes_are_unreachable_than_a_serving_quorum_can_spare() {
    let evaluate = |unreachable: &[&str], serves: bool| {
        let mut store = ObservationStore::default();
        let timeout = || ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Connect));
        unreachable.iter().for_each(|node| store.observe(observation(node, ProbeKind::Apiserver, timeout())));
        let read = ProbeOutcome::Succeeded(ProbeData::EtcdRead { latency: Duration::from_millis(2), version: None });
        store.observe(observation("cp3", ProbeKind::EtcdReadLinearizable, if serves { read } else { timeout() }));
        let fleet = CrossClusterContext { has_response_outside_cluster: true, ..CrossClusterContext::default() };
        with_context(&store, fleet, &ProbeKind::ALL, |ctx| run_check(&defib_not_isolated::CHECK, ctx))
    };
    let connected = Ok("defib can reach an address outside this cluster".to_owned());
    assert_eq!(evaluate(&[], true), connected);
    assert_eq!(evaluate(&["cp1"], true), connected, "three voting members tolerate one failure");
    let blocker = evaluate(&["cp1", "cp2"], true).unwrap_err();
    assert!(
        blocker.text.starts_with("etcd has quorum although the port probes of cp1 and cp2 fail"),
        "{}",
        blocker.text
    );
    assert_eq!(blocker.unblock_condition, UnblockCondition::WhenFindingResolves("machine-unreachable"));
    assert_eq!(evaluate(&["cp1", "cp2"], false), connected, "without quorum, the nodes may really be down");
}

#[test]
fn disruptive_run_in_another_cluster_blocks_a_reboot_but_not_a_service_restart() {
    let fleet = CrossClusterContext { has_disruptive_run_elsewhere: true, ..CrossClusterContext::default() };
    let evaluate = |steps: Option<Vec<Action>>| {
        with_context(&ObservationStore::default(), fleet, &ProbeKind::ALL, |ctx| {
            let playbook = Playbook { steps: steps.unwrap_or(ctx.playbook.steps.clone()), ..ctx.playbook.clone() };
            run_check(&one_run_at_a_time::CHECK, &SafetyCheckContext { playbook: &playbook, ..*ctx })
        })
    };
    let blocker = evaluate(None).unwrap_err();
    assert_eq!(
        (blocker.text.as_str(), blocker.unblock_condition),
        ("a disruptive repair is in progress in another cluster", UnblockCondition::RunEnds)
    );
    let timeout = Duration::from_secs(60);
    let restart = Action::RestartService { service: RestartableService::Kubelet, timeout };
    assert_eq!(evaluate(Some(vec![restart])), Ok("no other repair is in progress".to_owned()));
}

#[test]
fn unhealthy_talos_service_counts_as_an_independent_source() {
    let evaluate = |healthy: Option<bool>| {
        let mut store = ObservationStore::default();
        let service = talos_service("etcd", "Running", healthy);
        let services = NodeServices { services: vec![service], ..NodeServices::default() };
        store.observe(cp2_response(ProbeKind::NodeServices, ProbeData::NodeServices(services)));
        store.observe(cp2_observation(
            ProbeKind::EtcdStatus,
            0,
            ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response)),
        ));
        with_cp2_context(&store, |ctx| run_check(&two_sources_confirm_fault::CHECK, ctx))
    };
    let both = "the etcd.status probe failed with \"request timed out\"; the node reports etcd as unhealthy (the \
                hypervisor is not monitored)";
    assert_eq!(evaluate(Some(false)), Ok(both.to_owned()));
    for healthy in [Some(true), None] {
        let text = evaluate(healthy).unwrap_err().text;
        let single_source = "only one does (the etcd.status probe failed with \"request timed out\"); \
            the node itself reports no problem, and ";
        assert!(text.contains(single_source), "{text}");
    }
}

#[test]
fn cluster_wide_and_client_side_failures_do_not_confirm_a_fault() {
    let evaluate = |kind: ProbeKind, failure: ProbeFailure, another_serves: bool| {
        let mut store = ObservationStore::default();
        let service = talos_service("etcd", "Running", Some(false));
        let services = NodeServices { services: vec![service], ..NodeServices::default() };
        store.observe(cp2_response(ProbeKind::NodeServices, ProbeData::NodeServices(services)));
        store.observe(cp2_observation(kind, 0, ProbeOutcome::Failed(failure)));
        let read = ProbeOutcome::Succeeded(ProbeData::EtcdRead { latency: Duration::from_millis(2), version: None });
        let timeout = ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response));
        store.observe(observation("cp3", ProbeKind::EtcdReadLinearizable, if another_serves { read } else { timeout }));
        with_cp2_context(&store, |ctx| run_check(&two_sources_confirm_fault::CHECK, ctx)).is_ok()
    };
    let timeout = || ProbeFailure::Timeout(TimeoutStage::Response);
    assert!(evaluate(ProbeKind::EtcdReadLinearizable, timeout(), true));
    assert!(!evaluate(ProbeKind::EtcdReadLinearizable, timeout(), false), "a quorum that is lost fails every read");
    assert!(evaluate(ProbeKind::Apiserver, timeout(), false));
    assert!(
        !evaluate(
            ProbeKind::Apiserver,
            ProbeFailure::Tls { fault: TlsFault::Expired(None), detail: "expired".to_owned() },
            true
        ),
        "a certificate error may be defib's fault"
    );
    assert!(!evaluate(ProbeKind::EtcdStatus, ProbeFailure::MalformedResponse("HTTP/1.1".to_owned()), true));
}

#[test]
fn not_starved_passes_with_a_note_if_no_source_is_configured() {
    let evaluate = |enabled_probes: &[ProbeKind]| {
        with_context(&ObservationStore::default(), CrossClusterContext::default(), enabled_probes, |ctx| {
            run_check(&not_cpu_starved::CHECK, ctx)
        })
    };
    assert_eq!(evaluate(&[ProbeKind::NodeServices]), Ok("defib.yaml is missing `talos` or `ssh`".to_owned()));
    assert!(evaluate(&[ProbeKind::MachineMetrics]).is_err(), "a configured probe without a result must block");
}

#[test]
fn each_guard_can_be_disabled_individually_by_name() {
    for check in MANDATORY_SAFETY_CHECKS {
        let checks = EnabledSafetyChecks::all_except(check.name).unwrap();
        let names: Vec<_> = checks.enabled_checks().map(|check| check.name).collect();
        assert_eq!(names.len(), MANDATORY_SAFETY_CHECKS.len() - 1);
        assert!(!names.contains(&check.name));
        assert_eq!(checks.requires_fresh_data(), check.name != "fresh");
    }
    assert!(EnabledSafetyChecks::all_except("no-such-check").is_none());
}

/// Builds the observations of a node's etcd member. Member 2, on `cp2`, is the leader.
fn member_observations(node: &str, applied_index: u64) -> [Observation; 2] {
    let member_id = u64::from(node.as_bytes()[2] - b'0');
    let status = EtcdStatus {
        cluster_id: 7,
        member_id,
        leader_id: 2,
        raft_applied_index: applied_index,
        ..EtcdStatus::default()
    };
    let read = ProbeData::EtcdRead { latency: Duration::from_millis(2), version: None };
    let data = [(ProbeKind::EtcdStatus, ProbeData::EtcdStatus(status)), (ProbeKind::EtcdReadLinearizable, read)];
    data.map(|(kind, data)| observation(node, kind, ProbeOutcome::Succeeded(data)))
}

#[test]
fn next_leader_is_first_voter_with_highest_applied_index() {
    let store_with = |cp1: u64, cp3: u64| {
        let mut store = ObservationStore::default();
        [("cp1", cp1), ("cp2", 5_000), ("cp3", cp3)]
            .into_iter()
            .flat_map(|(node, applied)| member_observations(node, applied))
            .for_each(|item| store.observe(item));
        store
    };
    let chosen = |cp1, cp3| {
        with_cp2_context(&store_with(cp1, cp3), |ctx| {
            another_voter_can_lead::choose_next_etcd_leader(&ctx.view, ctx.target_node)
                .cloned()
                .map_err(|reason| reason.to_string())
        })
    };
    assert_eq!(chosen(4_998, 4_999), Ok("cp3".to_owned()));
    assert_eq!(chosen(4_999, 4_998), Ok("cp1".to_owned()));
    assert_eq!(chosen(4_999, 4_999), Ok("cp1".to_owned()));
    assert_eq!(chosen(4_000, 3_999), Ok("cp1".to_owned()), "a lag of 1000 entries is allowed");
    let alone = with_cp2_context(&store_with(4_999, 4_999), |ctx| {
        let settings = ClusterSettings { nodes: vec!["cp2".to_owned()], ..ctx.view.settings.clone() };
        another_voter_can_lead::choose_next_etcd_leader(
            &ClusterView { settings: &settings, ..ctx.view },
            ctx.target_node,
        )
        .map_err(|reason| reason.to_string())
        .cloned()
    });
    assert_eq!(alone, Err("cp2 is the only voting etcd member".to_owned()));
    let no_candidate = "no other etcd member can take over; cp1 is not eligible (the member is 1001 entries behind); \
        cp3 is not eligible (the member is 1001 entries behind)";
    assert_eq!(chosen(3_999, 3_999), Err(no_candidate.to_owned()));
}

#[test]
fn member_with_an_id_its_peers_do_not_list_is_not_lost() {
    let lost = |reported_id: Option<u64>| {
        let mut store = ObservationStore::default();
        for node in ["cp1", "cp3"] {
            let members = [1, 2, 3].map(|id| EtcdMember { id, ..EtcdMember::default() }).to_vec();
            let list = ProbeData::EtcdMembers(EtcdMembers { cluster_id: 7, members, probed_address: None });
            let [mut status, mut member_list] = member_observations(node, 5_000);
            if let ProbeOutcome::Succeeded(ProbeData::EtcdStatus(status)) = &mut status.outcome {
                status.errors = vec!["memberID:2 alarm:CORRUPT ".to_owned()];
            }
            member_list.kind = ProbeKind::EtcdMembers;
            member_list.outcome = ProbeOutcome::Succeeded(list);
            [status, member_list].into_iter().for_each(|item| store.observe(item));
        }
        if let Some(member_id) = reported_id {
            let status = ProbeData::EtcdStatus(EtcdStatus { member_id, ..EtcdStatus::default() });
            store.observe(cp2_response(ProbeKind::EtcdStatus, status));
        }
        with_cp2_context(&store, |ctx| {
            etcd_member_lost::confirm_etcd_member_lost(&ctx.view, ctx.target_node)
                .map(|reason| reason.to_string())
                .map_err(|reason| reason.to_string())
        })
    };
    let alarmed = Ok("only this node's member 2 has a CORRUPT alarm".to_owned());
    assert_eq!(lost(None), alarmed);
    assert_eq!(lost(Some(2)), alarmed);
    assert_eq!(lost(Some(9)), Err("this node reports member ID 9, but the other members list 2".to_owned()));
}

#[test]
fn without_quorum_only_stopped_vms_are_started_and_paused_vms_resumed() {
    let timeout = Duration::from_secs(60);
    let restart = || Action::RestartService { service: RestartableService::Kubelet, timeout };
    let evaluate = |state: VmState, step: Action| {
        let mut store = ObservationStore::default();
        let vm = VirtualMachine { host: "pve1".to_owned(), state, ..VirtualMachine::default() };
        store.observe(cp2_response(ProbeKind::HypervisorVm, ProbeData::HypervisorVm(Box::new(vm))));
        store.observe(cp2_observation(
            ProbeKind::EtcdStatus,
            0,
            ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Connect)),
        ));
        with_context(&store, CrossClusterContext::default(), &ProbeKind::ALL, |ctx| {
            let playbook = Playbook { steps: vec![step], ..ctx.playbook.clone() };
            run_check(&quorum_preserved::CHECK, &SafetyCheckContext { playbook: &playbook, ..*ctx })
        })
    };
    let vm = |operation| Action::OperateVm { operation, location: None, timeout };
    let unknown_quorum = "the state of etcd quorum is unknown (on cp1, defib has not checked the etcd status yet)";
    assert_eq!(evaluate(VmState::Running, restart()).unwrap_err().text, unknown_quorum);
    assert_eq!(evaluate(VmState::Paused, vm(VmOperation::Reset)).unwrap_err().text, unknown_quorum);
    let message = |state: &str| format!("etcd on cp2 is already down (pve1 reports the VM as {state})");
    assert_eq!(evaluate(VmState::Paused, vm(VmOperation::Resume)), Ok(message("paused")));
    assert_eq!(evaluate(VmState::Stopped, vm(VmOperation::Start)), Ok(message("stopped")));
}

#[test]
fn requires_running_stage_and_a_known_stage_on_every_node_that_is_up() {
    let timeout = || ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response));
    let stage = |name: &str| ProbeOutcome::Succeeded(ProbeData::LifecycleStage(LifecycleStage::from_name(name)));
    let evaluate = |node: &str, reported: ProbeOutcome| {
        let mut store = store_with_recent_boot(7_200);
        store.observe(observation(node, ProbeKind::LifecycleStage, reported));
        with_cp2_context(&store, |ctx| run_check(&no_maintenance_in_progress::CHECK, ctx))
    };
    let no_maintenance = Ok("no maintenance is in progress in the cluster".to_owned());
    assert_eq!(evaluate("cp2", stage("running")), no_maintenance);
    let other_stages =
        ["unknown", "booting", "installing", "maintenance", "rebooting", "shutting down", "resetting", "upgrading"];
    for name in other_stages.into_iter().chain(["number 9"]) {
        let text = format!("Talos on cp2 is in the \"{name}\" stage, not \"running\"");
        assert_eq!(evaluate("cp2", stage(name)).unwrap_err().text, text);
        assert!(evaluate("cp1", stage(name)).is_err(), "a disruptive repair checks the stage of every node");
    }
    assert_eq!(
        evaluate("cp2", timeout()).unwrap_err().unblock_condition,
        UnblockCondition::ProbeReturnsResult(ProbeKind::LifecycleStage)
    );
    assert!(evaluate("cp1", timeout()).is_err(), "a peer that is up may be upgrading");
    let mut store = store_with_recent_boot(7_200);
    for kind in [ProbeKind::EtcdStatus, ProbeKind::Apiserver, ProbeKind::NodeServices, ProbeKind::LifecycleStage] {
        store.observe(observation("cp1", kind, timeout()));
    }
    let with_frozen_peer = with_cp2_context(&store, |ctx| run_check(&no_maintenance_in_progress::CHECK, ctx));
    assert_eq!(with_frozen_peer, no_maintenance);
}

/// Builds a store in which each node's address is answered by a machine with the given host name.
fn store_with_identities(addresses: &[(&str, &str)]) -> ObservationStore {
    let mut store = ObservationStore::default();
    for (node, host_name) in addresses {
        let machine = MachineIdentity { host_name: (*host_name).to_owned(), ..MachineIdentity::default() };
        store.observe(observation(
            node,
            ProbeKind::MachineIdentity,
            ProbeOutcome::Succeeded(ProbeData::MachineIdentity(machine)),
        ));
    }
    store
}

#[test]
fn swapped_addresses_block_both_nodes_but_not_the_third() {
    let evaluate = |addresses: &[(&str, &str)], steps: Vec<Action>| {
        with_context(&store_with_identities(addresses), CrossClusterContext::default(), &ProbeKind::ALL, |ctx| {
            let playbook = Playbook { steps, ..ctx.playbook.clone() };
            run_check(&machine_identity_matches::CHECK, &SafetyCheckContext { playbook: &playbook, ..*ctx })
                .map_err(|blocker| blocker.text)
        })
    };
    let timeout = Duration::from_secs(60);
    let restart = || vec![Action::RestartService { service: RestartableService::Kubelet, timeout }];
    let matches = Ok("the host at cp2's address reports the hostname cp2.example.com".to_owned());
    assert_eq!(evaluate(&[("cp1", "cp1"), ("cp2", "cp2.example.com")], restart()), matches);
    let hint = "correct the node addresses in defib.yaml (two may be swapped)";
    let swapped = evaluate(&[("cp1", "cp1"), ("cp2", "cp3"), ("cp3", "cp2")], restart());
    assert_eq!(swapped, Err(format!("the host at cp2's address reports the hostname cp3; {hint}")));
    let twice = evaluate(&[("cp2", "cp2"), ("cp3", "cp2")], restart());
    assert_eq!(twice, Err(format!("the host at cp3's address reports the hostname cp2; {hint}")));
    let peers_swapped = [("cp1", "cp3"), ("cp2", "cp2"), ("cp3", "cp1")];
    assert!(evaluate(&peers_swapped, restart()).is_ok());
    assert!(
        evaluate(&peers_swapped, vec![Action::ReclaimEtcdSpace { timeout }]).is_err(),
        "reclaiming space involves every member"
    );
    let unknown = evaluate(&[("cp2", "talos-7f3")], restart()).unwrap_err();
    assert!(unknown.ends_with("correct the node's name or address in defib.yaml"), "{unknown}");
    assert!(evaluate(&[("cp1", "cp1")], restart()).is_err(), "an unknown identity must block");
    assert_eq!(evaluate(&[], vec![Action::CollectDiagnostics]), Ok("not needed for a read-only playbook".to_owned()));
}

#[test]
fn recent_identity_mismatch_blocks_for_five_minutes() {
    let evaluate = |ago_s: u64| {
        let mut store = store_with_identities(&[("cp2", "cp2")]);
        let machine = MachineIdentity { host_name: "cp3".to_owned(), ..MachineIdentity::default() };
        // Out-of-order observations are dropped, so record this one in a separate store.
        let mut earlier = ObservationStore::default();
        earlier.observe(cp2_observation(
            ProbeKind::MachineIdentity,
            ago_s,
            ProbeOutcome::Succeeded(ProbeData::MachineIdentity(machine)),
        ));
        store.last_unexpected_hostname_by_node = earlier.last_unexpected_hostname_by_node;
        with_cp2_context(&store, |ctx| run_check(&machine_identity_matches::CHECK, ctx))
    };
    let blocker = evaluate(299).unwrap_err();
    assert!(blocker.text.starts_with("cp3 responded at cp2's address 4m59s ago"), "{}", blocker.text);
    assert_eq!(blocker.unblock_condition, UnblockCondition::AtTime(MonotonicTime(NOW_MS + 1_000)));
    assert!(evaluate(300).is_ok());
}

#[test]
fn frozen_vm_skips_identity_only_for_hypervisor_actions() {
    let evaluate = |cpu_percent: f64, step: Action| {
        let mut store = ObservationStore::default();
        let vm = VirtualMachine { cpu_percent: Some(cpu_percent), ..VirtualMachine::default() };
        store.observe(cp2_response(ProbeKind::HypervisorVm, ProbeData::HypervisorVm(Box::new(vm))));
        with_context(&store, CrossClusterContext::default(), &ProbeKind::ALL, |ctx| {
            let playbook = Playbook { steps: vec![Action::CollectDiagnostics, step], ..ctx.playbook.clone() };
            run_check(&machine_identity_matches::CHECK, &SafetyCheckContext { playbook: &playbook, ..*ctx }).is_ok()
        })
    };
    let timeout = Duration::from_secs(60);
    let reset = || Action::OperateVm { operation: VmOperation::Reset, location: None, timeout };
    assert!(evaluate(0.4, reset()));
    assert!(!evaluate(40.0, reset()), "a working VM must identify itself");
    assert!(!evaluate(0.4, Action::RebootNode { mode: RebootMode::Default, timeout }));
}

#[test]
fn etcd_status_relayed_by_talos_is_not_a_second_source() {
    let evaluate = |access_route: ProbeAccessRoute| {
        let mut store = ObservationStore::default();
        let service = talos_service("etcd", "Running", Some(false));
        let services = NodeServices { services: vec![service], ..NodeServices::default() };
        store.observe(cp2_response(ProbeKind::NodeServices, ProbeData::NodeServices(services)));
        let timed_out = cp2_observation(
            ProbeKind::EtcdStatus,
            0,
            ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response)),
        );
        store.observe(Observation { access_route, ..timed_out });
        with_cp2_context(&store, |ctx| run_check(&two_sources_confirm_fault::CHECK, ctx)).is_ok()
    };
    assert!(evaluate(ProbeAccessRoute::NodeAddress) && !evaluate(ProbeAccessRoute::TalosApi));
}

#[test]
fn two_oom_kills_strictly_after_a_run_block_for_an_hour() {
    let evaluate = |run_ago_s: u64, kills_s: &[u64]| {
        let mut store = ObservationStore::default();
        let kill = |ago_s: &u64| OomKill {
            process_name: "kube-apiserver".to_owned(),
            rss_bytes: 0,
            age: Duration::from_secs(*ago_s),
            kernel_report: None,
        };
        let log = KernelLog { oom_kills: kills_s.iter().map(kill).collect(), ..KernelLog::default() };
        store.observe(cp2_response(ProbeKind::KernelLog, ProbeData::KernelLog(log)));
        with_context(&store, CrossClusterContext::default(), &ProbeKind::ALL, |ctx| {
            let run = StepReservation {
                cluster: "prod".to_owned(),
                node: "cp2".to_owned(),
                playbook: ctx.playbook.name.clone(),
                run_id: "R-1".to_owned(),
                risk_level: ActionRiskLevel::AffectsOneService,
                reserved_at: UnixMs(0),
                age_at_journal_load: Some(Duration::from_secs(run_ago_s)),
                repair_status: RepairStatus::FixedOrNotApplied,
                action_text: String::new(),
                restart_with_unknown_outcome: None,
                changed_nothing: false,
            };
            let ledger = ActionLedger::from_saved_reservations(vec![run], &[], ctx.now);
            run_check(&no_repeated_oom_kills::CHECK, &SafetyCheckContext { run_history: &ledger, ..*ctx })
        })
    };
    let blocker = evaluate(3_599, &[600, 100]).unwrap_err();
    assert_eq!(blocker.unblock_condition, UnblockCondition::AtTime(MonotonicTime(NOW_MS + 1_000)));
    assert_eq!(evaluate(3_600, &[600, 100]), Ok("p has not run on cp2 in the last 1h".to_owned()));
    assert_eq!(
        evaluate(600, &[600, 100]),
        Ok("kube-apiserver has not been OOM-killed repeatedly since the last run (kill count 1)".to_owned())
    );
}

#[test]
fn vm_counts_as_frozen_only_if_serving_peers_cannot_reach_it() {
    let evaluate = |send_failures: Option<[Option<f64>; 2]>, enabled_probes: &[ProbeKind]| {
        let mut store = ObservationStore::default();
        let vm = VirtualMachine {
            host: "pve1".to_owned(),
            is_qemu_responding: Some(true),
            cpu_percent: Some(0.4),
            ..VirtualMachine::default()
        };
        store.observe(cp2_response(ProbeKind::HypervisorVm, ProbeData::HypervisorVm(Box::new(vm))));
        let host = HypervisorHost { cpu_percent: Some(30.0), ..HypervisorHost::default() };
        store.observe(cp2_response(ProbeKind::HypervisorHost, ProbeData::HypervisorHost(Box::new(host))));
        let read = ProbeOutcome::Succeeded(ProbeData::EtcdRead { latency: Duration::from_millis(2), version: None });
        store.observe(observation("cp1", ProbeKind::EtcdReadLinearizable, read));
        for (ago_s, peer_sent_failures) in [10, 0].into_iter().zip(send_failures.unwrap_or_default()) {
            let metrics = EtcdMetrics { peer_sent_failures, ..EtcdMetrics::default() };
            let at = MonotonicTime(NOW_MS - ago_s * 1_000);
            let scrape = observation(
                "cp1",
                ProbeKind::EtcdMetrics,
                ProbeOutcome::Succeeded(ProbeData::EtcdMetrics(Box::new(metrics))),
            );
            if send_failures.is_some() {
                store.observe(Observation { sent_at: at, finished_at: at, ..scrape });
            }
        }
        with_context(&store, CrossClusterContext::default(), enabled_probes, |ctx| run_check(&vm_hangs::CHECK, ctx))
    };
    let all_kinds = &ProbeKind::ALL;
    let hangs = || Ok("cp2 is running at 0.4% CPU, and its etcd member is not responding".to_owned());
    assert_eq!(evaluate(Some([Some(3.0), Some(4.0)]), all_kinds), hangs());
    let blocker = evaluate(Some([Some(3.0), Some(3.0)]), all_kinds).unwrap_err();
    assert_eq!(blocker.text, "etcd on cp1 can reach all other members");
    let blocker = evaluate(None, all_kinds).unwrap_err();
    assert_eq!(
        (blocker.text.as_str(), blocker.unblock_condition),
        ("defib has not checked the etcd metrics yet", UnblockCondition::ProbeReturnsResult(ProbeKind::EtcdMetrics))
    );
    // Metrics that have no source, or that a member does not report, do not block.
    let without_metrics: Vec<_> = all_kinds.iter().copied().filter(|kind| *kind != ProbeKind::EtcdMetrics).collect();
    assert_eq!(evaluate(None, &without_metrics), hangs());
    assert_eq!(evaluate(Some([None, None]), all_kinds), hangs());
}

/// Builds a store in which `cp2` is unresponsive and its hypervisor reports `vm`.
fn store_with_unresponsive_vm(vm: VirtualMachine) -> ObservationStore {
    let mut store = ObservationStore::default();
    store.observe(cp2_response(ProbeKind::HypervisorVm, ProbeData::HypervisorVm(Box::new(vm))));
    let host = HypervisorHost { name: "pve1".to_owned(), cpu_percent: Some(99.0), ..HypervisorHost::default() };
    store.observe(cp2_response(ProbeKind::HypervisorHost, ProbeData::HypervisorHost(Box::new(host))));
    for kind in [ProbeKind::NodeServices, ProbeKind::MachineIdentity, ProbeKind::LifecycleStage, ProbeKind::EtcdStatus]
    {
        store.observe(cp2_observation(kind, 0, ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response))));
    }
    store
}

#[test]
fn unresponsive_starved_vm_may_be_prioritized_but_not_reset() {
    let timeout = Duration::from_secs(30);
    let vm = VirtualMachine { host: "pve1".to_owned(), pressure_cpu_percent: Some(80.0), ..VirtualMachine::default() };
    let blocking_checks = |operation: VmOperation, vm: &VirtualMachine| -> Vec<&str> {
        with_context(&store_with_unresponsive_vm(vm.clone()), CrossClusterContext::default(), &ProbeKind::ALL, |ctx| {
            let playbook = Playbook {
                steps: vec![Action::OperateVm { operation, location: None, timeout }],
                ..ctx.playbook.clone()
            };
            let ctx = SafetyCheckContext { playbook: &playbook, ..*ctx };
            let checks = [
                &machine_identity_matches::CHECK,
                &no_maintenance_in_progress::CHECK,
                &quorum_preserved::CHECK,
                &api_availability_preserved::CHECK,
                &two_sources_confirm_fault::CHECK,
            ];
            checks.into_iter().filter(|check| (check.evaluate)(&ctx).is_err()).map(|check| check.name).collect()
        })
    };
    assert_eq!(blocking_checks(VmOperation::RaiseCpuWeight, &vm), [""; 0]);
    // The published names of the five checks above, in order.
    assert_eq!(blocking_checks(VmOperation::Reset, &vm), ["identity", "undisturbed", "quorum", "service", "two-views"]);
    let locked = VirtualMachine { config_lock: Some("backup".to_owned()), ..vm };
    assert_eq!(blocking_checks(VmOperation::RaiseCpuWeight, &locked), ["undisturbed"]);
}

#[test]
fn cpu_share_is_raised_only_if_that_helps_and_up_to_1024() {
    let starved = VirtualMachine {
        id: 102,
        host: "pve1".to_owned(),
        pressure_cpu_percent: Some(80.0),
        cpu_units: Some(100),
        ..VirtualMachine::default()
    };
    let evaluate = |vm: VirtualMachine| {
        with_context(&store_with_unresponsive_vm(vm), CrossClusterContext::default(), &ProbeKind::ALL, |ctx| {
            run_check(&vm_cpu_starved::CHECK, ctx)
        })
    };
    let passes = "cp2's VM is waiting for CPU 80% of the time (cpuunits 100)";
    assert_eq!(evaluate(starved.clone()), Ok(passes.to_owned()));
    let blocked_cases = [
        (
            VirtualMachine { pressure_cpu_percent: Some(0.0), ..starved.clone() },
            "the CPU pressure metric for cp2's VM on pve1 is missing or zero",
        ),
        (
            VirtualMachine { pressure_cpu_percent: Some(20.0), ..starved.clone() },
            "cp2's VM is waiting for CPU only 20%",
        ),
        (VirtualMachine { cpu_limit: Some(1.5), ..starved.clone() }, "VM 102 (cp2) has a cpulimit of 1.5"),
        (
            VirtualMachine { cpu_units: None, ..starved.clone() },
            "pve1 does not report the CPU weight (cpuunits) of cp2's VM",
        ),
        (VirtualMachine { cpu_units: Some(1_024), ..starved }, "cp2's VM already has cpuunits 1024"),
    ];
    for (vm, expected) in blocked_cases {
        let text = evaluate(vm).unwrap_err().text;
        assert!(text.starts_with(expected), "{text}");
    }
}

#[test]
fn isolation_blocker_counts_the_addresses_tried() {
    for (network_check_address_count, expected) in [(1, "(1 address tried)"), (2, "(2 addresses tried)")] {
        let fleet = CrossClusterContext { network_check_address_count, ..CrossClusterContext::default() };
        let text = with_context(&ObservationStore::default(), fleet, &ProbeKind::ALL, |ctx| {
            run_check(&defib_not_isolated::CHECK, ctx).unwrap_err().text
        });
        assert!(text.ends_with(expected), "{text}");
    }
}
