//! A fault of a host that carries machines of two clusters is reported in both, and each cluster names only its own
//! nodes. The steps for people have the values that defib knows.

use crate::diagnosis::{self, Place};
use crate::event::Event;
use crate::fleet::{Fleet, Settings};
use crate::observation::{
    Facts, GuestUse, HypervisorHost, Needs, Observation, Path, ProbeKind, Seen, Target, VirtualMachine,
};
use crate::saved::Saved;
use crate::settings::ClusterSettings;
use crate::time::{Now, Tick, UnixMs};

fn now(at_ms: u64) -> Now {
    Now { mono: Tick(at_ms), wall: UnixMs(i64::try_from(at_ms).unwrap()) }
}

fn settings(clusters: &[&str]) -> Settings {
    let one = |name: &&str| {
        let nodes = vec![format!("{name}-cp1"), format!("{name}-cp2")];
        let own = ClusterSettings {
            nodes,
            sources: ProbeKind::needing(Needs::Hypervisor).collect(),
            ..ClusterSettings::default()
        };
        ((*name).to_owned(), own)
    };
    Settings { clusters: clusters.iter().map(one).collect(), ..Settings::default() }
}

#[test]
fn a_busy_host_is_a_finding_of_every_cluster_that_stands_on_it_and_of_no_other() {
    let (clusters, kind) = (["blue", "green", "red"], ProbeKind::HypervisorHost);
    let mut fleet = Fleet::restore(&settings(&clusters), &Saved::default(), now(0));
    for at_ms in (0..=60_000).step_by(1_000) {
        for cluster in clusters {
            for (number, node) in ["cp1", "cp2"].into_iter().enumerate() {
                // The first machines of blue and green share a host; every other one has a quiet host.
                let shared = number == 0 && cluster != "red";
                let host = HypervisorHost {
                    name: if shared { "pve1".to_owned() } else { format!("{cluster}-{node}") },
                    cpu_percent: Some(if shared { 95.0 } else { 10.0 }),
                    memory_total_bytes: Some(64 << 30),
                    memory_used_bytes: Some(32 << 30),
                    ..HypervisorHost::default()
                };
                let target = Target::Node(cluster.to_owned(), format!("{cluster}-{node}"));
                let seen = Seen::Healthy(Facts::HypervisorHost(Box::new(host)));
                let at = Tick(at_ms);
                let observation = Observation { target, path: Path::Hypervisor, kind, sent: at, at, seen };
                fleet.handle(Event::Observed(observation), now(at_ms));
            }
        }
        while fleet.poll(now(at_ms)).is_some() {}
    }
    let told = |cluster: &str| -> Vec<String> {
        let status = fleet.status(&cluster.to_owned()).unwrap();
        status.findings.iter().map(|finding| format!("{}: {}", finding.key, finding.text)).collect()
    };
    let busy = |node: &str| vec![format!("host-busy {node}: pve1 uses 95 % of its CPU (limit 80 %)")];
    assert_eq!(told("blue"), busy("blue-cp1"));
    assert_eq!(told("green"), busy("green-cp1"));
    assert_eq!(told("red"), Vec::<String>::new());
}

/// The steps of these rules about the first node, after both nodes saw their host in these states, a minute each.
fn steps(states: &[HypervisorHost], rules: &[&str]) -> String {
    let mut fleet = Fleet::restore(&settings(&["blue"]), &Saved::default(), now(0));
    for (host, at_ms) in states.iter().zip((0..).step_by(60_000)) {
        for (node, id) in [("blue-cp1", 101), ("blue-cp2", 102)] {
            let vm = VirtualMachine { id, host: host.name.clone(), ..VirtualMachine::default() };
            let both = [
                (ProbeKind::HypervisorHost, Facts::HypervisorHost(Box::new(host.clone()))),
                (ProbeKind::HypervisorVm, Facts::HypervisorVm(Box::new(vm))),
            ];
            for (kind, facts) in both {
                let (target, at) = (Target::Node("blue".to_owned(), node.to_owned()), Tick(at_ms));
                let seen =
                    Observation { target, path: Path::Hypervisor, kind, sent: at, at, seen: Seen::Healthy(facts) };
                fleet.handle(Event::Observed(seen), now(at_ms));
            }
        }
        while fleet.poll(now(at_ms)).is_some() {}
    }
    let figures = &fleet.status(&"blue".to_owned()).unwrap().figures["blue-cp1"];
    let (vm, neighbour, values) = (figures.vm, figures.neighbour, Some(&figures.values));
    let place = Place { node: Some("blue-cp1"), vm, neighbour, values, ..Place::default() };
    let steps = rules.iter().flat_map(|name| diagnosis::rule(name).unwrap().next);
    steps.map(|step| place.fill(step) + "\n").collect()
}

fn host(cpu_percent: f64, guest: u64, cpus_used: f64) -> HypervisorHost {
    HypervisorHost {
        name: "pve1".to_owned(),
        cpu_percent: Some(cpu_percent),
        guests: vec![GuestUse { id: guest, cpus_used, can_be_limited: true, ..GuestUse::default() }],
        others: vec!["pve3".to_owned(), "pve2".to_owned()],
        ..HypervisorHost::default()
    }
}

#[test]
fn steps_have_their_numbers_and_their_host_also_when_the_host_is_calm_again() {
    let busy = HypervisorHost { scanned_pool: Some("tank".to_owned()), ..host(99.0, 201, 9.5) };
    let rules = ["host-starved", "host-busy", "voters-share-host"];
    let then = steps(std::slice::from_ref(&busy), &rules);
    assert!(then.contains("Pause the scrub on pve1: `zpool scrub -p tank`."), "{then}");
    let calm = steps(&[busy, host(20.0, 202, 0.8)], &rules);
    assert!(calm.contains("at another hour.\n"), "{calm}");
    for said in [then, calm] {
        for typed in ["on pve1: `qm set 201 --cpulimit 4`", "`qm migrate 201 pve3 ", "On pve1: `qm migrate 102 pve3 "] {
            assert!(said.contains(typed), "{said}");
        }
    }
}

#[test]
fn a_name_that_a_shell_would_read_stays_out_of_a_command() {
    let odd = Some("a; reboot".to_owned());
    let host = HypervisorHost { others: Vec::from_iter(odd.clone()), scanned_pool: odd, ..host(99.0, 201, 9.5) };
    let said = steps(&[host], &["host-starved", "host-busy"]);
    assert!(said.contains("-p POOL`") && said.contains(" 201 HOST ") && !said.contains("reboot"), "{said}");
}

#[test]
fn every_step_with_a_command_for_one_vm_says_on_which_host() {
    let steps = diagnosis::ALL.iter().flat_map(|rule| rule.next);
    let for_one = |step: &&&str| step.replace("`qm list", "").contains("`qm ") || step.contains("{prioritise");
    assert_eq!(steps.filter(for_one).filter(|step| !step.contains("-host}")).collect::<Vec<_>>(), [&""; 0]);
}
