//! Tests that a fault of a host shared by two clusters is reported in both, each naming only its own nodes.

use crate::fleet::{FleetEngine, FleetSettings};
use crate::interface::event::EngineEvent;
use crate::interface::saved_state::SavedState;
use crate::interface::settings::ClusterSettings;
use crate::observation::{
    HypervisorHost, Observation, ProbeAccessRoute, ProbeConfigPrerequisite, ProbeData, ProbeKind, ProbeOutcome,
    ProbeTarget,
};
use crate::time::{ClockReading, MonotonicTime, UnixMs};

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

#[test]
fn busy_host_is_reported_only_in_clusters_that_run_on_it() {
    let clusters = ["blue", "green", "red"];
    let kind = ProbeKind::HypervisorHost;
    let mut fleet = FleetEngine::restore(&settings(&clusters), &SavedState::default(), clock_at(0));
    for at_ms in (0..=60_000).step_by(1_000) {
        for cluster in clusters {
            for node in ["cp1", "cp2"] {
                // cp1 of blue and cp1 of green share a busy host. Every other node has an idle host of its own.
                let shared = node == "cp1" && cluster != "red";
                let host = HypervisorHost {
                    name: if shared { "pve1".to_owned() } else { format!("{cluster}-{node}") },
                    cpu_percent: Some(if shared { 95.0 } else { 10.0 }),
                    memory_total_bytes: Some(64 << 30),
                    memory_used_bytes: Some(32 << 30),
                    ..HypervisorHost::default()
                };
                let data = ProbeData::HypervisorHost(Box::new(host));
                let event = probe_completed(cluster, &format!("{cluster}-{node}"), kind, data, at_ms);
                fleet.handle_event(event, clock_at(at_ms));
            }
        }
        while fleet.poll(clock_at(at_ms)).is_some() {}
    }
    let findings = |cluster: &str| -> Vec<String> {
        let status = fleet.cluster_status(&cluster.to_owned()).unwrap();
        status.findings.iter().map(|finding| format!("{}: {}", finding.key, finding.evidence_text)).collect()
    };
    let busy = |node: &str| vec![format!("host-busy {node}: pve1 is at 95% CPU (threshold 80%)")];
    assert_eq!(findings("blue"), busy("blue-cp1"));
    assert_eq!(findings("green"), busy("green-cp1"));
    assert_eq!(findings("red"), Vec::<String>::new());
}
