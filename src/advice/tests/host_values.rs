//! Checks that the steps for a busy host contain the values that defib knows.

use defib_engine::fleet::{FleetEngine, FleetSettings};
use defib_engine::interface::event::EngineEvent;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::settings::ClusterSettings;
use defib_engine::observation::{
    GuestUsage, HypervisorHost, Observation, ProbeAccessRoute, ProbeConfigPrerequisite, ProbeData, ProbeKind,
    ProbeOutcome, ProbeTarget, VirtualMachine,
};
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};

use super::*;

fn clock_at(at_ms: u64) -> ClockReading {
    ClockReading { monotonic: MonotonicTime(at_ms), wall: UnixMs(i64::try_from(at_ms).unwrap()) }
}

fn probe_completed(cluster: &str, node: &str, kind: ProbeKind, data: ProbeData, at_ms: u64) -> EngineEvent {
    EngineEvent::ProbeCompleted(Observation {
        target: ProbeTarget::Node(cluster.to_owned(), node.to_owned()),
        access_route: ProbeAccessRoute::Hypervisor,
        kind,
        sent_at: MonotonicTime(at_ms),
        finished_at: MonotonicTime(at_ms),
        outcome: ProbeOutcome::Succeeded(data),
    })
}

fn settings(clusters: &[&str]) -> FleetSettings {
    let cluster = |name: &&str| {
        let nodes = vec![format!("{name}-cp1"), format!("{name}-cp2")];
        let cluster_settings = ClusterSettings {
            nodes,
            enabled_probes: ProbeKind::with_config_prerequisite(ProbeConfigPrerequisite::Hypervisor).collect(),
            ..ClusterSettings::default()
        };
        ((*name).to_owned(), cluster_settings)
    };
    FleetSettings { clusters: clusters.iter().map(cluster).collect(), ..FleetSettings::default() }
}

/// Renders the next steps of these rules for the first node, after both nodes saw their host in each state for a
/// minute.
fn render_steps(states: &[HypervisorHost], rules: &[&str]) -> String {
    let mut fleet = FleetEngine::restore(&settings(&["blue"]), &SavedState::default(), clock_at(0));
    for (host, at_ms) in states.iter().zip((0..).step_by(60_000)) {
        for (node, id) in [("blue-cp1", 101), ("blue-cp2", 102)] {
            let vm = VirtualMachine { id, host: host.name.clone(), ..VirtualMachine::default() };
            let reports = [
                (ProbeKind::HypervisorHost, ProbeData::HypervisorHost(Box::new(host.clone()))),
                (ProbeKind::HypervisorVm, ProbeData::HypervisorVm(Box::new(vm))),
            ];
            for (kind, probe_data) in reports {
                fleet.handle_event(probe_completed("blue", node, kind, probe_data, at_ms), clock_at(at_ms));
            }
        }
        while fleet.poll(clock_at(at_ms)).is_some() {}
    }
    let metrics = &fleet.cluster_status(&"blue".to_owned()).unwrap().node_metrics["blue-cp1"];
    let vm_id = metrics.vm_id;
    let busiest_guest_id = metrics.busiest_guest_id;
    let extra_placeholder_values = Some(&metrics.next_step_placeholder_values);
    let vars = TemplateVars {
        node: Some("blue-cp1"),
        vm_id,
        busiest_guest_id,
        extra_placeholder_values,
        ..TemplateVars::default()
    };
    let steps = rules
        .iter()
        .flat_map(|name| steps_of_rule(find_rule(name).unwrap(), ClusterEnvironment::TALOS_ON_PROXMOX, &vars));
    steps.map(|step| step + "\n").collect()
}

fn host_with_guest(cpu_percent: f64, guest: GuestUsage) -> HypervisorHost {
    HypervisorHost {
        name: "pve1".to_owned(),
        cpu_percent: Some(cpu_percent),
        busiest_guests: vec![GuestUsage { can_be_cpu_limited: true, ..guest }],
        other_online_hosts: vec!["pve3".to_owned(), "pve2".to_owned()],
        ..HypervisorHost::default()
    }
}

fn busy_host() -> HypervisorHost {
    host_with_guest(99.0, GuestUsage { id: 201, cpus_used: 9.5, ..GuestUsage::default() })
}

#[test]
fn steps_name_vm_ids_and_host_even_after_the_load_ends() {
    let busy = HypervisorHost { scrubbing_zfs_pool: Some("tank".to_owned()), ..busy_host() };
    let rules = ["host-starved", "host-busy", "voters-share-host"];
    let while_busy = render_steps(std::slice::from_ref(&busy), &rules);
    assert!(while_busy.contains("Pause any ZFS scrub on pve1: `zpool scrub -p tank`."), "{while_busy}");
    let idle = host_with_guest(20.0, GuestUsage { id: 202, cpus_used: 0.8, ..GuestUsage::default() });
    let after_busy = render_steps(&[busy, idle], &rules);
    assert!(after_busy.contains("or reschedule it.\n"), "{after_busy}");
    for text in [while_busy, after_busy] {
        for command in [
            "On pve1, throttle the VM that uses the most CPU: `qm set 201 --cpulimit 4`",
            "`qm migrate 201 pve3 ",
            "off pve1: `qm migrate 102 pve3 ",
        ] {
            assert!(text.contains(command), "{text}");
        }
    }
}

#[test]
fn shell_metacharacters_stay_out_of_commands() {
    let unsafe_name = Some("a; reboot".to_owned());
    let host = HypervisorHost {
        other_online_hosts: Vec::from_iter(unsafe_name.clone()),
        scrubbing_zfs_pool: unsafe_name,
        ..busy_host()
    };
    let text = render_steps(&[host], &["host-starved", "host-busy"]);
    assert!(text.contains("-p POOL`") && text.contains(" 201 HOST ") && !text.contains("reboot"), "{text}");
}

#[test]
fn every_step_with_a_command_for_one_vm_says_on_which_host() {
    let wordings = crate::catalog::builtin().step_specs().flat_map(|(_, spec)| spec.wordings());
    let steps = wordings.map(crate::catalog::Wording::all_text);
    let targets_one_vm = |step: &String| step.replace("`qm list", "").contains("`qm ") || step.contains("{prioritise");
    assert_eq!(steps.filter(targets_one_vm).filter(|step| !step.contains("-host}")).collect::<Vec<_>>(), [""; 0]);
}
