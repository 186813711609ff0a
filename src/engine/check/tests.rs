//! What a preflight asks again for each check, and how checks judge values at their limits.

use std::collections::BTreeSet;

use super::*;
use crate::action::{Action, ActionClass, RebootMode, RestartableService, VmDeed};
use crate::ledger::{Effect, Reservation};
use crate::limit::{Limit, Limits};
use crate::observation::{
    APISERVER, Container, DiskError, EtcdMember, EtcdMembers, EtcdMetrics, EtcdStatus, Facts, Failure, HypervisorHost,
    Identity, KernelLog, Observation, OomKill, Path, Seen, Service, Stage, TalosMachine, TalosServices, TlsFault,
    VirtualMachine, VmState,
};
use crate::playbook::{Verify, When};
use crate::proof::Proof;
use crate::settings::ClusterSettings;
use crate::time::{Tick, UnixMs};
use crate::view::Elsewhere;
use crate::world::World;

const DAY_S: u64 = 86_400;

fn reboot() -> Playbook {
    let rule = crate::diagnosis::ALL[0];
    let limit = Limit { count: 1, window: Duration::from_secs(3_600) };
    Playbook {
        name: "p".into(),
        when: When { finding: rule, for_: Duration::ZERO },
        require: Vec::new(),
        limits: Limits { per_node: limit, per_cluster: limit, cooldown: Duration::from_secs(300) },
        veto: Duration::ZERO,
        steps: vec![Action::RebootNode { mode: RebootMode::Default, deadline: Duration::from_secs(60) }],
        verify: Verify { cleared: vec![rule], within: Duration::from_secs(180), steady_for: Duration::from_secs(20) },
        on_failure: None,
        proof: Proof::Unproven,
        text: String::new(),
        repairs: None,
    }
}

fn service(id: &str, state: &str, healthy: Option<bool>) -> Service {
    Service {
        was_healthy: true,
        id: id.to_owned(),
        state: state.to_owned(),
        healthy,
        ran_at: None,
        said: String::new(),
    }
}

/// Gives `look` a case about `cp2` of three nodes, one day after the start of 1970.
fn about_cp2<T>(world: &World, look: impl FnOnce(&Case<'_>) -> T) -> T {
    let asked: Vec<_> = ProbeKind::common().collect();
    with(world, Elsewhere::default(), &asked, look)
}

/// The same with other facts about `elsewhere`, and with only these kinds of probe.
fn with<T>(world: &World, elsewhere: Elsewhere, sources: &[ProbeKind], look: impl FnOnce(&Case<'_>) -> T) -> T {
    let settings = ClusterSettings {
        nodes: ["cp1", "cp2", "cp3"].map(str::to_owned).to_vec(),
        sources: sources.iter().copied().collect(),
        ..ClusterSettings::default()
    };
    let now = Now { mono: Tick(600_000), wall: UnixMs(i64::try_from(DAY_S * 1_000).unwrap()) };
    let (cluster, patient, playbook) = ("prod".to_owned(), "cp2".to_owned(), reboot());
    let ledger = Ledger::open(Vec::new(), &[], now);
    look(&Case {
        alike: &[],
        view: View {
            cluster: &cluster,
            settings: &settings,
            world,
            ledger: &ledger,
            elsewhere,
            now: now.mono,
            wall: now.wall,
            seen_once: false,
            ages: true,
            hearsay: None,
        },
        playbook: &playbook,
        patient: &patient,
        guards: Guards::default(),
        ledger: &ledger,
        mode: Mode::Act,
        person: None,
        pauses: &[],
        store_answers: true,
        harm: None,
        other_run: None,
        now,
        duration: Duration::ZERO,
        needs: &[],
    })
}

/// A block as people read it.
#[derive(Debug, PartialEq)]
struct Told {
    text: String,
    lifts: Lift,
}

fn judge(check: &Check, case: &Case<'_>) -> Result<String, Told> {
    let held = |hold: Hold| Told { text: hold.reason.to_string(), lifts: hold.lifts };
    (check.judge)(case).map(|why| why.to_string()).map_err(held)
}

#[test]
fn a_preflight_asks_again_whatever_a_requirement_reads() {
    let asked = |name: &str| -> Vec<String> {
        let check = requirement(name).unwrap();
        let told = |(target, kind): (Target, ProbeKind)| {
            format!("{} {}", target.node().map_or("vip", String::as_str), kind.name())
        };
        about_cp2(&World::default(), |case| (check.needs)(case).into_iter().map(told).collect())
    };
    assert_eq!(asked("another-apiserver-ready"), ["cp1 apiserver", "cp3 apiserver"]);
    assert_eq!(asked("apiserver-ready"), ["cp2 apiserver"]);
    assert_eq!(
        asked("etcd-data-sound"),
        ["cp1 etcd.status", "cp2 etcd.status", "cp3 etcd.status", "cp2 talos.machine"]
    );
    assert_eq!(asked("etcd-member-serving"), ["cp2 etcd.read-linearizable"]);
    assert_eq!(asked("holds-vip"), ["vip vip", "cp2 talos.identity"]);
    assert_eq!(asked("no-ready-apiserver"), ["cp1 apiserver", "cp2 apiserver", "cp3 apiserver", "vip vip"]);
    assert_eq!(asked("memory-suffices"), ["cp2 talos.dmesg"]);
    assert_eq!(asked("pod-settled"), ["cp2 talos.containers"]);
    assert_eq!(asked("talos-reachable"), ["cp2 talos.services"]);
    let all = REQUIREMENTS.iter().filter(|check| asked(check.name).is_empty());
    assert_eq!(all.count(), 0, "a requirement that reads nothing rests on nothing");
}

/// Every machine answers, and `cp3` started so many seconds ago.
fn booted(ago_s: u64) -> World {
    let mut world = World::default();
    for node in ["cp1", "cp2", "cp3"] {
        let boot_time_s = if node == "cp3" { DAY_S - ago_s } else { DAY_S - 7_200 };
        let machine = TalosMachine { boot_time_s, ..TalosMachine::default() };
        let service = service("etcd", "Running", Some(true));
        let services = TalosServices { services: vec![service], ..TalosServices::default() };
        for (kind, facts) in [
            (ProbeKind::TalosMachine, Facts::TalosMachine(Box::new(machine))),
            (ProbeKind::TalosServices, Facts::TalosServices(services)),
            (ProbeKind::TalosStage, Facts::TalosStage("running".to_owned())),
        ] {
            world.fold(of(node, kind, Seen::Healthy(facts)));
        }
    }
    world
}

#[test]
fn no_machine_is_taken_down_within_five_minutes_of_any_boot() {
    let judged = |ago_s| about_cp2(&booted(ago_s), |case| judge(&undisturbed::CHECK, case));
    let hold = judged(100).unwrap_err();
    assert_eq!((hold.text.as_str(), hold.lifts), ("cp3 booted 1m40s ago; defib waits 5m", Lift::At(Tick(800_000))));
    let last = judged(299).unwrap_err();
    assert_eq!(last.lifts, Lift::At(Tick(601_000)));
    assert_eq!(judged(300), Ok("no maintenance is under way anywhere".to_owned()));
}

#[test]
fn curable_reads_the_logs_that_say_why_this_repair_could_fail() {
    let asked = |finding, steps: &[Action], runs| {
        let container = Container { name: APISERVER.to_owned(), running: runs, ..Container::default() };
        let mut world = World::default();
        world.fold(seen(ProbeKind::TalosContainers, 0, Seen::Healthy(Facts::TalosContainers(vec![container]))));
        let playbook = Playbook { when: When { finding, for_: Duration::ZERO }, steps: steps.to_vec(), ..reboot() };
        let case = |case: &Case<'_>| (curable::CHECK.needs)(&Case { playbook: &playbook, ..*case });
        about_cp2(&world, case).into_iter().map(|(_, kind)| kind.name()).collect::<Vec<_>>()
    };
    let (elsewhere, apiserver) = (crate::diagnosis::ALL[0], &crate::diagnosis::apiserver::down::RULE);
    let reboot = reboot().steps;
    assert_eq!(asked(elsewhere, &reboot, false), ["talos.dmesg"]);
    assert_eq!(asked(apiserver, &reboot, false), ["talos.dmesg", "talos.kubelet-log"]);
    assert_eq!(asked(apiserver, &reboot, true), ["talos.dmesg"]);
    assert_eq!(asked(apiserver, &[Action::CollectEvidence], false), [""; 0]);
}

#[test]
fn a_silent_leader_is_asked_again_and_a_silent_follower_hands_nothing_over() {
    let lifts = |answering: &[&str], leader| {
        let mut world = World::default();
        for (node, member_id) in ["cp1", "cp3"].into_iter().zip([1, 3]).filter(|(node, _)| answering.contains(node)) {
            let status = EtcdStatus { member_id, leader, ..EtcdStatus::default() };
            world.fold(of(node, ProbeKind::EtcdStatus, Seen::Healthy(Facts::EtcdStatus(status))));
        }
        about_cp2(&world, |case| judge(&next_leader::CHECK, case)).unwrap_err().lifts
    };
    let again = Lift::Fresh(ProbeKind::EtcdStatus);
    assert_eq!(lifts(&[], 0), again, "it may be the leader");
    assert_eq!(lifts(&["cp1", "cp3"], 2), again, "the others follow it");
    assert_eq!(lifts(&["cp1", "cp3"], 3), Lift::Elsewhere, "cp3 leads");
    assert_eq!(lifts(&["cp1", "cp3"], 0), Lift::Elsewhere, "nobody leads");
}

#[test]
fn a_disk_of_another_node_matters_only_where_every_member_writes() {
    let error = DiskError { device: "sda".to_owned(), line: "I/O error".to_owned(), ago: Duration::ZERO, lasts: true };
    let log = KernelLog { disk_errors: vec![error], ..KernelLog::default() };
    let mut world = World::default();
    world.fold(of("cp1", ProbeKind::TalosDmesg, Seen::Healthy(Facts::TalosDmesg(log))));
    world.fold(of("cp2", ProbeKind::TalosDmesg, Seen::Healthy(Facts::TalosDmesg(KernelLog::default()))));
    let judged = |steps: Vec<Action>| {
        let playbook = Playbook { steps, ..reboot() };
        about_cp2(&world, |case| judge(&curable::CHECK, &Case { playbook: &playbook, ..*case }).is_ok())
    };
    assert!(judged(reboot().steps), "only cp2 reboots");
    assert!(!judged(vec![Action::ReclaimSpace { deadline: Duration::from_secs(60) }]), "cp1 writes, too");
}

#[test]
fn what_the_configuration_lacks_is_told_as_lacking() {
    let lifts = |check, sources: &[ProbeKind]| {
        with(&World::default(), Elsewhere::default(), sources, |case| judge(check, case)).unwrap_err().lifts
    };
    let (status, members) = (ProbeKind::EtcdStatus, ProbeKind::EtcdMembers);
    assert_eq!(
        lifts(&identity::CHECK, &[status]),
        Lift::Person,
        "`talos` is not set, and no hypervisor knows the node"
    );
    assert_eq!(lifts(&member_lost::CHECK, &[status, members]), Lift::Patient);
    assert_eq!(lifts(&member_lost::CHECK, &[status]), Lift::Configured(members));
}

#[test]
fn two_views_and_service_read_what_they_judge_and_nothing_for_a_gentle_step() {
    let reads = |check: &Check, steps: Vec<Action>| {
        let playbook = Playbook { steps, ..reboot() };
        let needs = |case: &Case<'_>| (check.needs)(&Case { playbook: &playbook, ..*case });
        let needs = about_cp2(&World::default(), needs).into_iter();
        needs.map(|(target, kind)| (target.node().cloned(), kind)).collect::<BTreeSet<_>>()
    };
    let of = |node: &str, kind| (Some(node.to_owned()), kind);
    let views = reads(&two_views::CHECK, reboot().steps);
    for one in
        [of("cp2", ProbeKind::TalosServices), of("cp1", ProbeKind::EtcdStatus), of("cp3", ProbeKind::EtcdMetrics)]
    {
        assert!(views.contains(&one), "{one:?}: {views:?}");
    }
    let service = reads(&service::CHECK, reboot().steps);
    assert!(service.contains(&(None, ProbeKind::Vip)) && service.contains(&of("cp1", ProbeKind::Apiserver)));
    let gentle = || vec![Action::ReclaimSpace { deadline: Duration::from_secs(60) }];
    assert_eq!((reads(&two_views::CHECK, gentle()), reads(&service::CHECK, gentle())), Default::default());
}

/// What `cp2` answered to a kind of probe, so many seconds ago.
fn seen(kind: ProbeKind, ago_s: u64, seen: Seen) -> Observation {
    let at = Tick(600_000 - ago_s * 1_000);
    Observation { sent: at, at, ..of("cp2", kind, seen) }
}

/// What a node answered just now.
fn of(node: &str, kind: ProbeKind, seen: Seen) -> Observation {
    let (target, at) = (Target::Node("prod".to_owned(), node.to_owned()), Tick(600_000));
    Observation { target, path: Path::Direct, kind, sent: at, at, seen }
}

#[test]
fn one_fresh_answer_proves_that_we_are_connected_and_an_old_one_or_a_silence_does_not() {
    let judged = |seen: &[Observation]| {
        let mut world = World::default();
        seen.iter().for_each(|one| world.fold(one.clone()));
        about_cp2(&world, |case| judge(&not_isolated::CHECK, case))
    };
    let (containers, services) = (ProbeKind::TalosContainers, ProbeKind::TalosServices);
    let well = || Seen::Healthy(containers.empty_facts());
    let mute = || Seen::Unhealthy(Failure::Timeout(Stage::Connect));
    let age_s = containers.max_age().as_secs();
    assert_eq!(judged(&[]).unwrap_err().text, "nothing answers defib. Its own network is probably down");
    assert_eq!(judged(&[seen(containers, 0, well())]), Ok("1 probes are answered".to_owned()));
    let refused = seen(services, 0, Seen::Unhealthy(Failure::Refused));
    assert_eq!(judged(&[seen(containers, age_s, well()), refused]), Ok("2 probes are answered".to_owned()));
    assert!(judged(&[seen(containers, age_s + 1, well()), seen(services, 0, mute())]).is_err());
    // Neither shows that the network works now: defib reads its own files without it, and the kernel's log is half a
    // minute old.
    let own = Observation {
        target: Target::Own("prod".to_owned()),
        ..seen(ProbeKind::Credentials, 0, Seen::Healthy(Facts::Credentials(Vec::new())))
    };
    let log = seen(ProbeKind::TalosDmesg, 30, Seen::Healthy(Facts::TalosDmesg(KernelLog::default())));
    assert!(judged(&[own, log, seen(services, 0, mute())]).is_err());
}

#[test]
fn the_way_is_broken_where_more_are_mute_than_the_quorum_that_serves_can_spare() {
    let judged = |mute: &[&str], serves: bool| {
        let mut world = World::default();
        let lost = || Seen::Unhealthy(Failure::Timeout(Stage::Connect));
        mute.iter().for_each(|node| world.fold(of(node, ProbeKind::Apiserver, lost())));
        let read = Seen::Healthy(Facts::EtcdRead { took: Duration::from_millis(2) });
        world.fold(of("cp3", ProbeKind::EtcdReadLinearizable, if serves { read } else { lost() }));
        let elsewhere = Elsewhere { answers: true, ..Elsewhere::default() };
        with(&world, elsewhere, &ProbeKind::ALL, |case| judge(&not_isolated::CHECK, case))
    };
    let connected = Ok("a network check address or another cluster answers".to_owned());
    assert_eq!(judged(&[], true), connected);
    assert_eq!(judged(&["cp1"], true), connected, "three voters spare one");
    let hold = judged(&["cp1", "cp2"], true).unwrap_err();
    assert!(hold.text.starts_with("2 nodes do not answer defib"), "{}", hold.text);
    assert_eq!(hold.lifts, Lift::Clears("machine-unreachable"));
    assert_eq!(judged(&["cp1", "cp2"], false), connected, "nobody serves: they may well be dead");
}

#[test]
fn a_machine_waits_for_a_disruptive_run_in_another_cluster_and_a_service_does_not() {
    let elsewhere = Elsewhere { disrupted: true, ..Elsewhere::default() };
    let judged = |steps: Option<Vec<Action>>| {
        with(&World::default(), elsewhere, &ProbeKind::ALL, |case| {
            let playbook = Playbook { steps: steps.unwrap_or(case.playbook.steps.clone()), ..case.playbook.clone() };
            judge(&one_at_a_time::CHECK, &Case { playbook: &playbook, ..*case })
        })
    };
    let hold = judged(None).unwrap_err();
    assert_eq!((hold.text.as_str(), hold.lifts), ("a repair takes a node of another cluster down", Lift::RunEnds));
    let deadline = Duration::from_secs(60);
    let restart = Action::RestartService { service: RestartableService::Kubelet, deadline };
    assert_eq!(judged(Some(vec![restart])), Ok("no other repair is running".to_owned()));
}

#[test]
fn a_service_that_its_own_talos_calls_unhealthy_is_a_view_of_its_own() {
    let judged = |healthy: Option<bool>| {
        let mut world = World::default();
        let service = service("etcd", "Running", healthy);
        let services = TalosServices { services: vec![service], ..TalosServices::default() };
        world.fold(seen(ProbeKind::TalosServices, 0, Seen::Healthy(Facts::TalosServices(services))));
        world.fold(seen(ProbeKind::EtcdStatus, 0, Seen::Unhealthy(Failure::Timeout(Stage::Response))));
        about_cp2(&world, |case| judge(&two_views::CHECK, case))
    };
    let both = "defib's probe etcd.status fails (response timed out); Talos reports etcd as unhealthy (defib does not check the hypervisor)";
    assert_eq!(judged(Some(false)), Ok(both.to_owned()));
    for healthy in [Some(true), None] {
        let text = judged(healthy).unwrap_err().text;
        let one = "there is one: defib's probe etcd.status fails (response timed out). Other sources: Talos reports no fault;";
        assert!(text.contains(one), "{text}");
    }
}

#[test]
fn what_fails_everywhere_or_may_be_ours_is_no_view_of_a_node() {
    let judged = |kind: ProbeKind, failure: Failure, another_serves: bool| {
        let mut world = World::default();
        let service = service("etcd", "Running", Some(false));
        let services = TalosServices { services: vec![service], ..TalosServices::default() };
        world.fold(seen(ProbeKind::TalosServices, 0, Seen::Healthy(Facts::TalosServices(services))));
        world.fold(seen(kind, 0, Seen::Unhealthy(failure)));
        let read = Seen::Healthy(Facts::EtcdRead { took: Duration::from_millis(2) });
        let late = Seen::Unhealthy(Failure::Timeout(Stage::Response));
        world.fold(of("cp3", ProbeKind::EtcdReadLinearizable, if another_serves { read } else { late }));
        about_cp2(&world, |case| judge(&two_views::CHECK, case)).is_ok()
    };
    let late = || Failure::Timeout(Stage::Response);
    assert!(judged(ProbeKind::EtcdReadLinearizable, late(), true));
    assert!(!judged(ProbeKind::EtcdReadLinearizable, late(), false), "a quorum that is lost fails every read");
    assert!(judged(ProbeKind::Apiserver, late(), false));
    assert!(
        !judged(
            ProbeKind::Apiserver,
            Failure::Tls { fault: TlsFault::Expired(None), detail: "expired".to_owned() },
            true
        ),
        "the certificate may be ours"
    );
    assert!(!judged(ProbeKind::EtcdStatus, Failure::Garbage("HTTP/1.1".to_owned()), true));
}

#[test]
fn where_nobody_can_tell_of_starvation_that_is_said_and_holds_nothing() {
    let judged = |sources: &[ProbeKind]| {
        with(&World::default(), Elsewhere::default(), sources, |case| judge(&not_starved::CHECK, case))
    };
    assert_eq!(judged(&[ProbeKind::TalosServices]), Ok("defib.yaml has no `talos`".to_owned()));
    assert!(judged(&[ProbeKind::TalosMachine]).is_err(), "a source that has not answered yet is no clearance");
}

#[test]
fn every_guard_can_be_left_out_by_its_name_and_no_other_with_it() {
    for guard in GUARDS {
        let left = Guards::all_but(guard.name).unwrap();
        let named: Vec<_> = left.in_force().map(|one| one.name).collect();
        assert_eq!(named.len(), GUARDS.len() - 1);
        assert!(!named.contains(&guard.name));
        assert_eq!(left.wants_fresh(), guard.name != "fresh");
    }
    assert!(Guards::all_but("no-such-guard").is_none());
}

/// What the member of a node answers; the member of `cp2`, number 2, leads.
fn member(node: &str, applied_index: u64) -> [Observation; 2] {
    let member_id = u64::from(node.as_bytes()[2] - b'0');
    let status = EtcdStatus { cluster_id: 7, member_id, leader: 2, applied_index, ..EtcdStatus::default() };
    let read = Facts::EtcdRead { took: Duration::from_millis(2) };
    let facts = [(ProbeKind::EtcdStatus, Facts::EtcdStatus(status)), (ProbeKind::EtcdReadLinearizable, read)];
    facts.map(|(kind, facts)| of(node, kind, Seen::Healthy(facts)))
}

#[test]
fn the_voter_that_has_applied_most_leads_next_and_the_first_of_equals() {
    let world_of = |cp1: u64, cp3: u64| {
        let mut world = World::default();
        [("cp1", cp1), ("cp2", 5_000), ("cp3", cp3)]
            .into_iter()
            .flat_map(|(node, applied)| member(node, applied))
            .for_each(|one| world.fold(one));
        world
    };
    let chosen = |cp1, cp3| {
        about_cp2(&world_of(cp1, cp3), |case| {
            next_leader::next_leader(&case.view, case.patient).cloned().map_err(|why| why.to_string())
        })
    };
    assert_eq!(chosen(4_998, 4_999), Ok("cp3".to_owned()));
    assert_eq!(chosen(4_999, 4_998), Ok("cp1".to_owned()));
    assert_eq!(chosen(4_999, 4_999), Ok("cp1".to_owned()));
    assert_eq!(chosen(4_000, 3_999), Ok("cp1".to_owned()), "a thousand entries behind is near enough");
    let alone = about_cp2(&world_of(4_999, 4_999), |case| {
        let settings = ClusterSettings { nodes: vec!["cp2".to_owned()], ..case.view.settings.clone() };
        next_leader::next_leader(&View { settings: &settings, ..case.view }, case.patient)
            .map_err(|why| why.to_string())
            .cloned()
    });
    assert_eq!(alone, Err("cp2 is the only voter of etcd".to_owned()));
    let nobody = "no other member of etcd can take over: cp1: 1001 entries behind; cp3: 1001 entries behind";
    assert_eq!(chosen(3_999, 3_999), Err(nobody.to_owned()));
}

#[test]
fn a_member_that_answers_under_another_number_than_its_peers_list_is_not_lost() {
    let lost = |answers_as: Option<u64>| {
        let mut world = World::default();
        for node in ["cp1", "cp3"] {
            let members = [1, 2, 3].map(|id| EtcdMember { id, ..EtcdMember::default() }).to_vec();
            let list = Facts::EtcdMembers(EtcdMembers { cluster_id: 7, members, asked_at: None });
            let [mut status, mut own] = member(node, 5_000);
            if let Seen::Healthy(Facts::EtcdStatus(status)) = &mut status.seen {
                status.errors = vec!["memberID:2 alarm:CORRUPT ".to_owned()];
            }
            (own.kind, own.seen) = (ProbeKind::EtcdMembers, Seen::Healthy(list));
            [status, own].into_iter().for_each(|one| world.fold(one));
        }
        if let Some(member_id) = answers_as {
            let status = Facts::EtcdStatus(EtcdStatus { member_id, ..EtcdStatus::default() });
            world.fold(seen(ProbeKind::EtcdStatus, 0, Seen::Healthy(status)));
        }
        about_cp2(&world, |case| {
            member_lost::lost(&case.view, case.patient).map(|why| why.to_string()).map_err(|why| why.to_string())
        })
    };
    let named = Ok("the CORRUPT alarm names this node's member 2 alone".to_owned());
    assert_eq!(lost(None), named);
    assert_eq!(lost(Some(2)), named);
    assert_eq!(lost(Some(9)), Err("it answers as member 9, but the other members list 2".to_owned()));
}

#[test]
fn without_a_quorum_only_what_stands_still_is_touched_and_a_paused_machine_is_woken_but_not_reset() {
    let deadline = Duration::from_secs(60);
    let restart = || Action::RestartService { service: RestartableService::Kubelet, deadline };
    let judged = |state: VmState, step: Action| {
        let mut world = World::default();
        let vm = VirtualMachine { host: "pve1".to_owned(), state, ..VirtualMachine::default() };
        world.fold(seen(ProbeKind::HypervisorVm, 0, Seen::Healthy(Facts::HypervisorVm(Box::new(vm)))));
        world.fold(seen(ProbeKind::EtcdStatus, 0, Seen::Unhealthy(Failure::Timeout(Stage::Connect))));
        with(&world, Elsewhere::default(), &ProbeKind::ALL, |case| {
            let playbook = Playbook { steps: vec![step], ..case.playbook.clone() };
            judge(&quorum::CHECK, &Case { playbook: &playbook, ..*case })
        })
    };
    let vm = |deed| Action::Vm { deed, at: None, deadline };
    let mute = "defib cannot tell whether etcd has quorum: cp1: defib has not checked etcd's status yet";
    assert_eq!(judged(VmState::Running, restart()).unwrap_err().text, mute);
    assert_eq!(judged(VmState::Paused, vm(VmDeed::Reset)).unwrap_err().text, mute);
    let says = |word: &str| format!("etcd on cp2 does not run anyway: pve1 reports the VM as {word}");
    assert_eq!(judged(VmState::Paused, vm(VmDeed::Resume)), Ok(says("paused")));
    assert_eq!(judged(VmState::Stopped, vm(VmDeed::Start)), Ok(says("stopped")));
}

#[test]
fn only_a_machine_that_is_running_is_touched_and_the_patients_stage_must_be_told() {
    let late = || Seen::Unhealthy(Failure::Timeout(Stage::Response));
    let stage = |word: &str| Seen::Healthy(Facts::TalosStage(word.to_owned()));
    let judged = |node: &str, told: Seen| {
        let mut world = booted(7_200);
        world.fold(of(node, ProbeKind::TalosStage, told));
        about_cp2(&world, |case| judge(&undisturbed::CHECK, case))
    };
    let nobody = Ok("no maintenance is under way anywhere".to_owned());
    assert_eq!(judged("cp2", stage("running")), nobody);
    let others =
        ["unknown", "booting", "installing", "maintenance", "rebooting", "shutting down", "resetting", "upgrading"];
    for word in others.into_iter().chain(["number 9"]) {
        let text = format!("Talos reports the stage of cp2 as {word}; defib waits until it is running");
        assert_eq!(judged("cp2", stage(word)).unwrap_err().text, text);
        assert!(judged("cp1", stage(word)).is_err(), "before a machine is taken down every stage counts");
    }
    assert_eq!(judged("cp2", late()).unwrap_err().lifts, Lift::Fresh(ProbeKind::TalosStage));
    assert_eq!(judged("cp1", late()), nobody);
}

/// Each of these addresses is answered by a machine with this host name.
fn answering(addresses: &[(&str, &str)]) -> World {
    let mut world = World::default();
    for (node, host_name) in addresses {
        let who = Identity { host_name: (*host_name).to_owned(), ..Identity::default() };
        world.fold(of(node, ProbeKind::TalosIdentity, Seen::Healthy(Facts::TalosIdentity(who))));
    }
    world
}

#[test]
fn where_one_nodes_address_leads_to_another_node_both_are_left_alone_and_the_third_is_not() {
    let judged = |addresses: &[(&str, &str)], steps: Vec<Action>| {
        with(&answering(addresses), Elsewhere::default(), &ProbeKind::ALL, |case| {
            let playbook = Playbook { steps, ..case.playbook.clone() };
            judge(&identity::CHECK, &Case { playbook: &playbook, ..*case }).map_err(|hold| hold.text)
        })
    };
    let deadline = Duration::from_secs(60);
    let restart = || vec![Action::RestartService { service: RestartableService::Kubelet, deadline }];
    let own = Ok("cp2.example.com answers at the address of cp2".to_owned());
    assert_eq!(judged(&[("cp1", "cp1"), ("cp2", "cp2.example.com")], restart()), own);
    let way_out = "correct the nodes' addresses in defib.yaml. Two may be swapped";
    let swapped = judged(&[("cp1", "cp1"), ("cp2", "cp3"), ("cp3", "cp2")], restart());
    assert_eq!(swapped, Err(format!("cp3 answers at the address of cp2; {way_out}")));
    let twice = judged(&[("cp2", "cp2"), ("cp3", "cp2")], restart());
    assert_eq!(twice, Err(format!("cp2 answers at the address of cp3; {way_out}")));
    let others = [("cp1", "cp3"), ("cp2", "cp2"), ("cp3", "cp1")];
    assert!(judged(&others, restart()).is_ok());
    assert!(judged(&others, vec![Action::ReclaimSpace { deadline }]).is_err(), "it goes through every member");
    let unknown = judged(&[("cp2", "talos-7f3")], restart()).unwrap_err();
    assert!(unknown.ends_with("give the node the host name and the address of its machine in defib.yaml"), "{unknown}");
    assert!(judged(&[("cp1", "cp1")], restart()).is_err(), "who answers must be known");
    assert_eq!(judged(&[], vec![Action::CollectEvidence]), Ok("it changes nothing".to_owned()));
}

#[test]
fn whoever_answered_at_an_address_lately_may_answer_there_again() {
    let judged = |ago_s: u64| {
        let mut world = answering(&[("cp2", "cp2")]);
        let who = Identity { host_name: "cp3".to_owned(), ..Identity::default() };
        // An observation that comes late is dropped, so this one is seen first.
        let mut seen_first = World::default();
        seen_first.fold(seen(ProbeKind::TalosIdentity, ago_s, Seen::Healthy(Facts::TalosIdentity(who))));
        world.strangers = seen_first.strangers;
        about_cp2(&world, |case| judge(&identity::CHECK, case))
    };
    let hold = judged(299).unwrap_err();
    assert!(hold.text.starts_with("cp3 answered at the address of cp2 4m59s ago"), "{}", hold.text);
    assert_eq!(hold.lifts, Lift::At(Tick(601_000)));
    assert!(judged(300).is_ok());
}

#[test]
fn a_machine_that_stands_still_need_not_say_who_it_is_to_its_hypervisor_and_to_nobody_else() {
    let judged = |cpu_percent: f64, step: Action| {
        let mut world = World::default();
        let vm = VirtualMachine { cpu_percent: Some(cpu_percent), ..VirtualMachine::default() };
        world.fold(seen(ProbeKind::HypervisorVm, 0, Seen::Healthy(Facts::HypervisorVm(Box::new(vm)))));
        with(&world, Elsewhere::default(), &ProbeKind::ALL, |case| {
            let playbook = Playbook { steps: vec![Action::CollectEvidence, step], ..case.playbook.clone() };
            judge(&identity::CHECK, &Case { playbook: &playbook, ..*case }).is_ok()
        })
    };
    let deadline = Duration::from_secs(60);
    let reset = || Action::Vm { deed: VmDeed::Reset, at: None, deadline };
    assert!(judged(0.4, reset()));
    assert!(!judged(40.0, reset()), "it works, and can say who it is");
    assert!(!judged(0.4, Action::RebootNode { mode: RebootMode::Default, deadline }));
}

#[test]
fn what_talos_relays_of_etcd_is_no_view_beside_talos_itself() {
    let judged = |path: Path| {
        let mut world = World::default();
        let service = Service {
            was_healthy: true,
            id: "etcd".to_owned(),
            state: "Running".to_owned(),
            healthy: Some(false),
            ran_at: None,
            said: String::new(),
        };
        let services = TalosServices { services: vec![service], ..TalosServices::default() };
        world.fold(seen(ProbeKind::TalosServices, 0, Seen::Healthy(Facts::TalosServices(services))));
        let silent = seen(ProbeKind::EtcdStatus, 0, Seen::Unhealthy(Failure::Timeout(Stage::Response)));
        world.fold(Observation { path, ..silent });
        about_cp2(&world, |case| judge(&two_views::CHECK, case)).is_ok()
    };
    assert!(judged(Path::Direct) && !judged(Path::Talos));
}

#[test]
fn two_kills_after_a_revival_within_the_hour_hold_and_none_of_its_own_instant_is_counted() {
    let judged = |revived_s: u64, kills_s: &[u64]| {
        let mut world = World::default();
        let kill = |ago_s: &u64| OomKill {
            process: "kube-apiserver".to_owned(),
            rss_bytes: 0,
            ago: Duration::from_secs(*ago_s),
            report: None,
        };
        let log = KernelLog { oom_kills: kills_s.iter().map(kill).collect(), ..KernelLog::default() };
        world.fold(seen(ProbeKind::TalosDmesg, 0, Seen::Healthy(Facts::TalosDmesg(log))));
        with(&world, Elsewhere::default(), &ProbeKind::ALL, |case| {
            let run = Reservation {
                cluster: "prod".to_owned(),
                node: "cp2".to_owned(),
                playbook: case.playbook.name.clone(),
                run: "R-1".to_owned(),
                class: ActionClass::Service,
                at: UnixMs(0),
                age: Some(Duration::from_secs(revived_s)),
                ended: Effect::Ended,
                action: String::new(),
                unheard: None,
                changed_nothing: false,
            };
            let ledger = Ledger::open(vec![run], &[], case.now);
            judge(&memory_suffices::CHECK, &Case { ledger: &ledger, ..*case })
        })
    };
    let hold = judged(3_599, &[600, 100]).unwrap_err();
    assert_eq!(hold.lifts, Lift::At(Tick(601_000)));
    assert_eq!(judged(3_600, &[600, 100]), Ok("p did not run on cp2 within 1h".to_owned()));
    assert_eq!(judged(600, &[600, 100]), Ok("kube-apiserver was OOM-killed 1 times since the last run".to_owned()));
}

#[test]
fn a_frozen_machine_is_one_that_its_serving_peers_have_lost_too() {
    let judged = |unsent: Option<[Option<f64>; 2]>, sources: &[ProbeKind]| {
        let mut world = World::default();
        let vm = VirtualMachine {
            host: "pve1".to_owned(),
            answers: Some(true),
            cpu_percent: Some(0.4),
            ..VirtualMachine::default()
        };
        world.fold(seen(ProbeKind::HypervisorVm, 0, Seen::Healthy(Facts::HypervisorVm(Box::new(vm)))));
        let host = HypervisorHost { cpu_percent: Some(30.0), ..HypervisorHost::default() };
        world.fold(seen(ProbeKind::HypervisorHost, 0, Seen::Healthy(Facts::HypervisorHost(Box::new(host)))));
        let read = Seen::Healthy(Facts::EtcdRead { took: Duration::from_millis(2) });
        world.fold(of("cp1", ProbeKind::EtcdReadLinearizable, read));
        for (ago_s, peer_sent_failures) in [10, 0].into_iter().zip(unsent.unwrap_or_default()) {
            let metrics = EtcdMetrics { peer_sent_failures, ..EtcdMetrics::default() };
            let at = Tick(600_000 - ago_s * 1_000);
            let scrape = of("cp1", ProbeKind::EtcdMetrics, Seen::Healthy(Facts::EtcdMetrics(Box::new(metrics))));
            if unsent.is_some() {
                world.fold(Observation { sent: at, at, ..scrape });
            }
        }
        with(&world, Elsewhere::default(), sources, |case| judge(&vm_hangs::CHECK, case))
    };
    let all = &ProbeKind::ALL;
    let hangs = || Ok("cp2 runs and uses 0.4 % of its processors, and its etcd does not answer".to_owned());
    assert_eq!(judged(Some([Some(3.0), Some(4.0)]), all), hangs());
    let hold = judged(Some([Some(3.0), Some(3.0)]), all).unwrap_err();
    assert_eq!(hold.text, "etcd on cp1 reaches all other members");
    let hold = judged(None, all).unwrap_err();
    assert_eq!(
        (hold.text.as_str(), hold.lifts),
        ("defib has not checked etcd's metrics yet", Lift::Fresh(ProbeKind::EtcdMetrics))
    );
    // Metrics that no source gives, or that a member does not report, speak against nothing.
    let others: Vec<_> = all.iter().copied().filter(|kind| *kind != ProbeKind::EtcdMetrics).collect();
    assert_eq!(judged(None, &others), hangs());
    assert_eq!(judged(Some([None, None]), all), hangs());
}

/// What the hypervisor reports of `cp2`, which does not answer.
fn mute_on_its_host(vm: VirtualMachine) -> World {
    let mut world = World::default();
    world.fold(seen(ProbeKind::HypervisorVm, 0, Seen::Healthy(Facts::HypervisorVm(Box::new(vm)))));
    let host = HypervisorHost { name: "pve1".to_owned(), cpu_percent: Some(99.0), ..HypervisorHost::default() };
    world.fold(seen(ProbeKind::HypervisorHost, 0, Seen::Healthy(Facts::HypervisorHost(Box::new(host)))));
    for kind in [ProbeKind::TalosServices, ProbeKind::TalosIdentity, ProbeKind::TalosStage, ProbeKind::EtcdStatus] {
        world.fold(seen(kind, 0, Seen::Unhealthy(Failure::Timeout(Stage::Response))));
    }
    world
}

#[test]
fn a_starved_machine_gets_a_larger_share_whatever_it_answers_and_nothing_else_is_done_to_it() {
    let deadline = Duration::from_secs(30);
    let vm = VirtualMachine { host: "pve1".to_owned(), pressure_cpu_percent: Some(80.0), ..VirtualMachine::default() };
    let held = |deed: VmDeed, vm: &VirtualMachine| -> Vec<&str> {
        with(&mute_on_its_host(vm.clone()), Elsewhere::default(), &ProbeKind::ALL, |case| {
            let playbook = Playbook { steps: vec![Action::Vm { deed, at: None, deadline }], ..case.playbook.clone() };
            let case = Case { playbook: &playbook, ..*case };
            let guards = [&identity::CHECK, &undisturbed::CHECK, &quorum::CHECK, &service::CHECK, &two_views::CHECK];
            guards.into_iter().filter(|guard| (guard.judge)(&case).is_err()).map(|guard| guard.name).collect()
        })
    };
    assert_eq!(held(VmDeed::Prioritise, &vm), [""; 0]);
    assert_eq!(held(VmDeed::Reset, &vm), ["identity", "undisturbed", "quorum", "service", "two-views"]);
    let locked = VirtualMachine { lock: Some("backup".to_owned()), ..vm };
    assert_eq!(held(VmDeed::Prioritise, &locked), ["undisturbed"]);
}

#[test]
fn a_share_is_raised_only_where_that_helps_and_up_to_1024() {
    let starved = VirtualMachine {
        id: 102,
        host: "pve1".to_owned(),
        pressure_cpu_percent: Some(80.0),
        cpu_units: Some(100),
        ..VirtualMachine::default()
    };
    let judged = |vm: VirtualMachine| {
        with(&mute_on_its_host(vm), Elsewhere::default(), &ProbeKind::ALL, |case| judge(&vm_starved::CHECK, case))
    };
    let passes = "the VM of cp2 waits for a CPU 80 % of the time, with a share of 100";
    assert_eq!(judged(starved.clone()), Ok(passes.to_owned()));
    let others = [
        (VirtualMachine { pressure_cpu_percent: Some(0.0), ..starved.clone() }, "pve1 does not report whether"),
        (VirtualMachine { pressure_cpu_percent: Some(20.0), ..starved.clone() }, "the VM of cp2 waits for a CPU 20 %"),
        (VirtualMachine { cpu_limit: Some(1.5), ..starved.clone() }, "VM 102 (cp2) has a cpulimit of 1.5"),
        (VirtualMachine { cpu_units: None, ..starved.clone() }, "pve1 does not report the CPU share of cp2"),
        (VirtualMachine { cpu_units: Some(1_024), ..starved }, "the VM of cp2 has cpuunits 1024 already"),
    ];
    for (vm, why) in others {
        let text = judged(vm).unwrap_err().text;
        assert!(text.starts_with(why), "{text}");
    }
}
