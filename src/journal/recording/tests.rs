//! Tests that recordings round-trip, that damage is reported with its position, and that evicted lines still affect the
//! saved state.

use std::io::BufReader;
use std::path::{Path, PathBuf};

use defib_engine::action::{Action, ActionRiskLevel};
use defib_engine::finding::FindingKey;
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::command::RecoveryRequest;
use defib_engine::interface::record::{
    IncidentState, JournalBatch, JournalRecord, PlaybookStepId, RecordedCommand, StepIntent,
};
use defib_engine::observation::{
    CounterIncrease, CounterKind, CounterSample, NodeConsistency, ProbeData, ResourceUsage,
};
use defib_engine::observation::{DefibLocation, GuestUsage, HostTask, HypervisorHost, LifecycleStage, ProbeKind};
use defib_engine::time::{MonotonicTime, UnixMs};
use defib_simulator::fault::{BASIC_FAULTS, Fault};
use defib_simulator::vip::SimulatedVipProvider;
use defib_simulator::world::{SIMULATED_CLUSTER_NAME, SimulatedWorld};
use defib_simulator::{ClusterModel, world};

use super::*;

fn settings() -> FleetSettings {
    let playbooks = defib_config::playbook::load_playbooks(defib_config::playbook::BUILTIN_PLAYBOOKS, None).unwrap();
    world::simulated_fleet_settings(3, OperatingMode::Act, playbooks)
}

fn clock_at(seconds: u64) -> ClockReading {
    ClockReading {
        monotonic: MonotonicTime(seconds * 1_000),
        wall: UnixMs(1_771_286_400_000 + i64::try_from(seconds).unwrap() * 1_000),
    }
}

/// Returns every probe result of a simulated cluster while each basic fault is injected.
fn simulated_probe_events() -> Vec<EngineEvent> {
    let settings = settings();
    let seed = 7;
    let node_count = 3;
    let cluster = ClusterModel::healthy(node_count, SimulatedVipProvider::KubeVip, seed);
    let mut world = SimulatedWorld::new(&settings, cluster, seed);
    let mut events = Vec::new();
    for second in 0..240_u64 {
        let index = usize::try_from(second / 8).unwrap();
        if let (Some((kind, _)), 0) = (BASIC_FAULTS.get(index), second % 8) {
            world.model.inject_fault(&Fault { kind: *kind, node: format!("cp{}", second % 3 + 1) });
        }
        let is_daemon_running = true;
        events.extend(world.advance_to(MonotonicTime(second * 1_000), is_daemon_running));
    }
    events
}

fn busy_host() -> HypervisorHost {
    let guest = GuestUsage {
        id: 201,
        name: "worker1".to_owned(),
        cpus_used: 6.2,
        pressure_cpu_percent: Some(1.0 / 3.0),
        is_container: false,
        can_be_cpu_limited: true,
    };
    HypervisorHost {
        name: "pve1".to_owned(),
        cpu_percent: Some(0.1 + 0.2),
        allocated_vcpus: Some(80),
        busiest_guests: vec![guest],
        running_tasks: vec![HostTask { kind: "vzdump".to_owned(), guest_id: None }],
        defib_location_on_host: Some(DefibLocation::Vm { id: 120, name: "tools".to_owned() }),
        ..HypervisorHost::default()
    }
}

/// Hypervisor probe results, which this simulation does not produce.
fn hypervisor_events() -> Vec<EngineEvent> {
    use defib_engine::observation::{
        ClusterApiState, Observation, ProbeAccessRoute, ProbeOutcome, ProbeTarget, VirtualMachine, VmState,
        VmStopInitiator,
    };
    let healthy_probe_event = |kind, data| {
        let target = ProbeTarget::Node(SIMULATED_CLUSTER_NAME.to_owned(), "cp1".to_owned());
        let sent_at = MonotonicTime(1_000);
        let finished_at = MonotonicTime(1_002);
        EngineEvent::ProbeCompleted(Observation {
            target,
            access_route: ProbeAccessRoute::Hypervisor,
            kind,
            sent_at,
            finished_at,
            outcome: ProbeOutcome::Succeeded(data),
        })
    };
    let vm = |(state, stopped_by): (VmState, VmStopInitiator)| VirtualMachine {
        id: 101,
        host: "pve1".to_owned(),
        state,
        is_qemu_responding: Some(false),
        stopped_by: Some(stopped_by),
        config_lock: Some("backup".to_owned()),
        cpu_units: Some(100),
        cpu_limit: Some(2.5),
        cpu_percent: Some(1.0 / 3.0),
        ..VirtualMachine::default()
    };
    let text = || "x".to_owned();
    let states = [
        (VmState::Running, VmStopInitiator::User("root@pam".to_owned())),
        (VmState::Stopped, VmStopInitiator::Host),
        (VmState::Paused, VmStopInitiator::HaManager),
        (VmState::Prelaunch, VmStopInitiator::GuestOrCrash),
        (VmState::IoError, VmStopInitiator::GuestOrCrash),
        (VmState::Suspended, VmStopInitiator::GuestOrCrash),
        (VmState::GuestShutDown, VmStopInitiator::GuestOrCrash),
        (VmState::Crashed(text()), VmStopInitiator::GuestOrCrash),
        (VmState::MigratingOrSaving(text()), VmStopInitiator::GuestOrCrash),
        (VmState::Unknown(text()), VmStopInitiator::GuestOrCrash),
    ];
    let vms =
        states.map(|state| healthy_probe_event(ProbeKind::HypervisorVm, ProbeData::HypervisorVm(Box::new(vm(state)))));
    let stage = healthy_probe_event(ProbeKind::LifecycleStage, ProbeData::LifecycleStage(LifecycleStage::Upgrading));
    let cluster_api = ClusterApiState {
        paused_resource_description: Some("the cluster".to_owned()),
        is_remediation_requested: true,
        ..ClusterApiState::default()
    };
    let cluster_api = healthy_probe_event(ProbeKind::ClusterApi, ProbeData::ClusterApi(cluster_api));
    let host = healthy_probe_event(ProbeKind::HypervisorHost, ProbeData::HypervisorHost(Box::new(busy_host())));
    vms.into_iter().chain([host, stage, cluster_api]).collect()
}

/// Probe results for a snapshot directory, a log listener and subsystem health, which the simulation does not produce.
fn optional_probe_events() -> [EngineEvent; 13] {
    use defib_engine::observation::{
        CompactionProgress, DefibSubsystemHealth, Observation, PowerState, ProbeAccessRoute, ProbeOutcome, ProbeTarget,
        ReceivedLogsSummary, SnapshotInfo, SnapshotStatus,
    };
    let newest_snapshot = Some(SnapshotInfo { taken_at: UnixMs(1_771_286_400_000), size_bytes: 40_000_000 });
    let data = SnapshotStatus {
        interval: std::time::Duration::from_secs(3_600),
        newest_snapshot,
        last_error: Some("the disk is full".to_owned()),
        newest_verdict: Some(defib_engine::observation::BackupVerdict::LostObjects {
            before: 900,
            after: 300,
            kind: defib_engine::observation::CountedObjects::Secrets,
        }),
        last_good_at: Some(UnixMs(1_771_282_800_000)),
        upload_error: Some("HTTP status 403".to_owned()),
        damaged_files: vec!["a.db".to_owned()],
        future_files: vec!["b.db".to_owned()],
        is_upload_withheld: true,
        is_last_good_encrypted: true,
    };
    let last_line_age = [("cp1".to_owned(), std::time::Duration::from_millis(1_500))].into();
    let unauthenticated_kernel_logs = [("cp1".to_owned(), defib_engine::observation::KernelLog::default())].into();
    let logs = ReceivedLogsSummary {
        listening_duration: std::time::Duration::from_secs(60),
        last_line_age,
        unauthenticated_kernel_logs,
    };
    let subsystems = (
        ProbeKind::DefibSubsystems,
        ProbeData::DefibSubsystems(DefibSubsystemHealth { problems: vec!["the port is taken".to_owned()] }),
    );
    let certificate_file = defib_engine::observation::CertificateFile {
        path: "/etc/kubernetes/admin.conf".to_owned(),
        not_after: defib_engine::time::UnixMs(1_798_452_000_000),
        validity_period: std::time::Duration::from_secs(86_400),
    };
    let compaction = CompactionProgress { retained_revisions: 1_250, overdue_for: std::time::Duration::from_secs(56) };
    [
        (ProbeKind::DatastoreCompaction, ProbeData::DatastoreCompaction(compaction)),
        (ProbeKind::Power, ProbeData::Power(PowerState { is_on: true, device: "fence_ipmilan".to_owned() })),
        (ProbeKind::CertificateFiles, ProbeData::CertificateFiles(vec![certificate_file])),
        (ProbeKind::ComponentReport, component_report()),
        (ProbeKind::Snapshots, ProbeData::Snapshots(data)),
        (ProbeKind::ReceivedLogs, ProbeData::ReceivedLogs(logs)),
        subsystems,
        (ProbeKind::ControlPlaneObjects, control_plane_objects()),
        (ProbeKind::NodeCounters, counters()),
        (ProbeKind::NodeConsistency, consistency()),
        (ProbeKind::ClientJobs, jobs()),
        (ProbeKind::TokenJob, jobs()),
        (ProbeKind::WorkloadJobs, jobs()),
    ]
    .map(|(kind, data)| {
        let target = ProbeTarget::WholeCluster(SIMULATED_CLUSTER_NAME.to_owned());
        let outcome = ProbeOutcome::Succeeded(data);
        EngineEvent::ProbeCompleted(Observation {
            target,
            access_route: ProbeAccessRoute::LocalDisk,
            kind,
            sent_at: MonotonicTime(1_000),
            finished_at: MonotonicTime(1_002),
            outcome,
        })
    })
}

fn counters() -> ProbeData {
    let increase = |kind: &CounterKind| CounterIncrease { kind: *kind, subject: "cp2".to_owned(), amount: 3, total: 9 };
    let increases = CounterKind::ALL.iter().map(increase).collect();
    ProbeData::Counters(CounterSample {
        period: std::time::Duration::from_secs(10),
        increases,
        largest_resources: vec![("events".to_owned(), 7)],
        denied_requests: 4,
    })
}

fn jobs() -> ProbeData {
    use defib_engine::observation::{Job, JobMiss, JobOutcome, JobResult, ProbeFailure, TlsFault};
    let age = std::time::Duration::from_secs(61);
    let failure = ProbeFailure::Tls { fault: TlsFault::NameMismatch { names: vec!["cp1".into()] }, detail: "a".into() };
    let miss = JobOutcome::Missed(JobMiss { count: 2, age, detail: "b".into(), failure: Some(failure) });
    let outcomes = [miss, JobOutcome::Done(age), JobOutcome::NotSetUp, JobOutcome::NotTested("c".into())];
    let result = |(job, outcome): (&Job, JobOutcome)| JobResult::new(*job, Some(&"cp2".to_owned()), outcome);
    ProbeData::Jobs(Job::ALL.iter().zip(outcomes.into_iter().cycle()).map(result).collect())
}

fn consistency() -> ProbeData {
    ProbeData::NodeConsistency(Box::new(NodeConsistency {
        boot_problems: Some(defib_engine::observation::BootProblems {
            swap: vec!["a".into()],
            images: Some(Vec::new()),
            ..Default::default()
        }),
        shared_values: [("ca.crt".to_owned(), vec!["1f".to_owned()])].into(),
        token_flags: [("--api-audiences".to_owned(), vec!["vault".to_owned()])].into(),
        are_flags_hidden: true,
        has_pending_etcd_settings: true,
        signing_key_id: Some("a".to_owned()),
        invalid_certificates: vec!["a.crt does not match a.key".to_owned()],
        unapplied_config: vec!["a and b both define etcd".to_owned()],
        resources: vec![ResourceUsage { name: "process IDs".to_owned(), used: 9, limit: 10 }],
        apiserver_manifest_changed_at: Some(defib_engine::time::UnixMs(1_798_452_000_000)),
    }))
}

fn control_plane_objects() -> defib_engine::observation::ProbeData {
    use defib_engine::observation::{ControlPlaneObjects, KubeletReport, MirrorPod, PodExit, VipLease};
    let age = std::time::Duration::from_secs(20);
    let exit = PodExit { exit_code: 137, reason: "OOMKilled".to_owned(), age, run_duration: age * 2 };
    let pod = MirrorPod { name: "etcd".to_owned(), restart_count: 3, last_exit: Some(exit), ..MirrorPod::default() };
    let kubelet = KubeletReport {
        lease_age: Some(age),
        kube_vip_pod: Some(pod.clone()),
        mirror_pods: vec![pod],
        ..KubeletReport::default()
    };
    ProbeData::ControlPlaneObjects(ControlPlaneObjects {
        leader_leases: Some(Default::default()),
        node_leases: Some(Default::default()),
        kubelets: [("cp1".to_owned(), kubelet)].into(),
        vip_lease: Some(VipLease { renewal_age: age, duration: Some(age * 2), transitions: 3 }),
    })
}

#[test]
fn topology_round_trips_and_has_a_default_for_older_recordings() {
    use defib_engine::interface::settings::{ClusterSettings, ControlPlaneTopology, Datastore, NodeRoles};
    use defib_engine::platform::Platform;
    let topology = ControlPlaneTopology {
        nodes_with_fence_agent: ["cp1".to_owned()].into(),
        distribution: Some(Platform::Rke2),
        datastore: Some(Datastore::Etcd),
        is_etcd_service: true,
        node_roles: [("etcd1".to_owned(), NodeRoles::EtcdOnly)].into(),
    };
    let mut encoded = ClusterSettings { topology: topology.clone(), ..ClusterSettings::default() }.encode();
    let decoded = ClusterSettings::decode(&encoded).unwrap();
    assert_eq!((decoded.platform, decoded.topology), (Platform::Rke2, topology));
    encoded.as_object_mut().unwrap().remove("topology").unwrap();
    let older = ClusterSettings::decode(&encoded).unwrap();
    assert_eq!((older.platform, older.topology), (Platform::Kubeadm, ControlPlaneTopology::default()));
}

fn parse(bytes: &[u8]) -> Result<Recording, RecordingError> {
    Recording::from_reader(BufReader::new(bytes), Path::new("prod.recording"))
}

fn sample_recording() -> Vec<u8> {
    let settings = settings();
    let header = RecordingHeader {
        defib_version: "0.1.0".to_owned(),
        simulated: false,
        cluster: SIMULATED_CLUSTER_NAME.to_owned(),
        incident: "I-1".to_owned(),
        incident_opened_at: clock_at(2),
        first_iteration_at: clock_at(0),
        begins_at_process_start: true,
        rereads_services: true,
        mode: OperatingMode::Act,
        settings: RecordedSettings {
            cluster: settings.clusters[SIMULATED_CLUSTER_NAME].clone(),
            disruption_limits: settings.disruption_limits,
        },
        network_check_addresses: settings.network_check_addresses,
        playbook_sources: vec![("mine".to_owned(), "name: mine\n".to_owned())],
        initial_state: RecordedState::default(),
    };
    // `run` is the stored kind of a record that ends a run.
    let records = vec![RecordedRow { kind: "run".to_owned(), body: serde_json::json!({"run": "R-1"}) }];
    let lines = [
        RecordingLine::Header(Box::new(header)),
        RecordingLine::EngineInput(RecordedEngineInput {
            now: clock_at(1),
            events: simulated_probe_events().into_iter().take(3).collect(),
        }),
        RecordingLine::Batch(RecordedBatch { now: clock_at(1), batch_number: 1, records, intents: Vec::new() }),
        RecordingLine::End("it is quiet".to_owned()),
    ];
    lines.iter().flat_map(RecordingLine::to_bytes).collect()
}

#[test]
fn every_event_round_trips() {
    let mut events = simulated_probe_events();
    events.extend(hypervisor_events().into_iter().chain(optional_probe_events()));
    for kind in ProbeKind::ALL {
        let is_of_kind = |event: &EngineEvent| matches!(event, EngineEvent::ProbeCompleted(data) if data.kind == kind);
        assert!(events.iter().any(is_of_kind), "no probe of kind {}", kind.name());
    }
    let input = RecordedEngineInput { now: clock_at(3), events };
    let mut json = Vec::new();
    input.write_json(&mut json);
    assert_eq!(serde_json::from_slice::<Value>(&json).unwrap(), input.encode());
    let line = RecordingLine::EngineInput(input.clone()).to_bytes();
    assert_eq!(RecordingLine::parse(line.trim_ascii_end()), Ok(RecordingLine::EngineInput(input)));
}

#[test]
fn floats_round_trip_exactly() {
    for number in [0.1 + 0.2, 1e300, 5e-324, -0.0, f64::INFINITY, 1.0 / 3.0] {
        assert_eq!(f64::decode(&number.encode()).unwrap().to_bits(), number.to_bits());
    }
    assert!(f64::decode(&f64::NAN.encode()).unwrap().is_nan());
    assert_eq!(u64::decode(&u64::MAX.encode()), Ok(u64::MAX));
}

#[test]
fn reads_truncated_file_and_rejects_corrupted_file() {
    let intact = sample_recording();
    let parsed_intact = parse(&intact).unwrap();
    assert_eq!((parsed_intact.lines.len(), parsed_intact.end_reason.as_deref()), (2, Some("it is quiet")));
    let header_len = intact.iter().position(|byte| *byte == b'\n').unwrap() + 1;
    for length in 0..intact.len() {
        match parse(&intact[..length]) {
            Ok(truncated) => {
                assert!(length >= header_len && truncated.end_reason.is_none() && truncated.lines.len() <= 2)
            }
            Err(error) => {
                assert!(
                    length < header_len && matches!(error, RecordingError::NotARecording { .. }),
                    "{length}: {error}"
                )
            }
        }
    }
    // An odd step visits every part of the file, and is still fast.
    for offset in (0..intact.len()).step_by(7) {
        for bit in [0, 5] {
            let mut damaged = intact.clone();
            damaged[offset] ^= 1 << bit;
            if let Ok(parsed) = parse(&damaged) {
                // Only damage to the last line feed is accepted: the last line then counts as incomplete.
                assert_eq!((offset, parsed.incomplete_line_bytes > 0), (intact.len() - 1, true), "{offset}");
            }
        }
    }
}

#[test]
fn header_simulated_defaults_to_false() {
    let intact = sample_recording();
    let end = intact.iter().position(|byte| *byte == b'\n').unwrap();
    let mut header_json = parse_checksummed_line(&intact[..end]).unwrap();
    for (stored, expected) in [(Some(true), true), (Some(false), false), (None, false)] {
        let Value::Object(map) = &mut header_json else { panic!("{header_json}") };
        // `model` is the stored key of `simulated`.
        map.remove("model");
        map.extend(stored.map(|simulated| ("model".to_owned(), Value::Bool(simulated))));
        let bytes = [&checksummed_line(&header_json), &intact[end + 1..]].concat();
        assert_eq!(parse(&bytes).unwrap().header.simulated, expected, "{stored:?}");
    }
}

#[test]
fn errors_name_their_line() {
    let error_text = |bytes: &[u8]| parse(bytes).unwrap_err().to_string();
    assert_eq!(error_text(b""), "prod.recording is not a defib recording (the file is empty)");
    assert_eq!(
        error_text(b"SQLite format 3\n"),
        "prod.recording is not a defib recording (line 1: checksum mismatch; the line is corrupt)"
    );
    let newer = checksummed_line(&serde_json::json!({"format": 2}));
    assert_eq!(
        error_text(&newer),
        "prod.recording has format version 2, but this binary supports up to version 1; use the defib version that \
         wrote it"
    );
    let malformed = checksummed_line(&serde_json::json!({"format": 1, "program": 7}));
    assert_eq!(error_text(&malformed), "prod.recording:1: program: expected a string");
    let mut bytes = sample_recording();
    let end = bytes.len() - RecordingLine::End("it is quiet".to_owned()).to_bytes().len();
    bytes.truncate(end);
    // In stored keys: an engine input (`turn`) with a process health event (`Observer`) and its timer lag (`late`).
    let negative_lag = serde_json::json!({"Observer": {"health": {"late": -1}}});
    let invalid_line = serde_json::json!({"turn": {"now": {"mono": 1, "wall": 1}, "events": [negative_lag]}});
    bytes.extend(checksummed_line(&invalid_line));
    assert_eq!(error_text(&bytes), "prod.recording:4: events.[0].health.late: expected a non-negative integer");
    let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
    let deep = format!("{} {deep}\n", checksum(deep.as_bytes()));
    assert!(error_text(deep.as_bytes()).contains("recursion limit"), "{}", error_text(deep.as_bytes()));
}

/// The only recording in a directory, after its writer has exited.
fn only_recording(dir: &Path) -> PathBuf {
    let mut files: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(files.len(), 1, "{files:?}");
    files.remove(0)
}

fn incident_batch(at: ClockReading, id: &str, state: IncidentState) -> JournalBatch {
    let key = FindingKey {
        rule_name: "apiserver-down",
        subject: defib_engine::finding::FindingSubject::Node("cp1".to_owned()),
    };
    let root_cause = Some(key.clone());
    let open_findings = vec![key];
    let record = JournalRecord::IncidentChanged {
        incident_id: id.to_owned(),
        state,
        root_cause,
        open_findings,
        close_reason: None,
        explanation: None,
        text: String::new(),
    };
    JournalBatch {
        id: 1,
        cluster: SIMULATED_CLUSTER_NAME.to_owned(),
        timestamp: at.wall,
        records: vec![record],
        ..JournalBatch::default()
    }
}

/// A batch that reserves a step of run R-4 and pauses the cluster.
fn step_and_pause_batch(second: u64) -> JournalBatch {
    let intent = StepIntent {
        step_id: PlaybookStepId("model/R-4/1".to_owned()),
        run_id: "R-4".to_owned(),
        incident_id: None,
        cluster: SIMULATED_CLUSTER_NAME.to_owned(),
        playbook: "restart-kubelet".to_owned(),
        action: Action::CollectDiagnostics,
        risk_level: ActionRiskLevel::AffectsOneService,
        node: "cp1".to_owned(),
        rate_limit_reserved_at: clock_at(second).wall,
    };
    let command = RecordedCommand::Pause {
        reason: "at work".to_owned(),
        expires_at: clock_at(9_000).wall,
        applies_to_all_clusters: false,
    };
    let records = vec![JournalRecord::OperatorCommand { operator: "somebody".to_owned(), command }];
    let timestamp = clock_at(second).wall;
    JournalBatch {
        id: 1,
        cluster: SIMULATED_CLUSTER_NAME.to_owned(),
        timestamp,
        step_intents: vec![intent],
        records,
        ..JournalBatch::default()
    }
}

#[test]
fn records_minutes_before_incident_with_earlier_state() {
    let dir = tempfile::tempdir().unwrap();
    let writer = RecordingWriter::start(dir.path()).unwrap();
    let is_simulated = true;
    let mut recorder = FlightRecorder::new(&settings(), &SavedState::default(), clock_at(0), is_simulated, writer);
    let cluster = SIMULATED_CLUSTER_NAME.to_owned();
    for second in 1..=3_000 {
        recorder.record_event(&EngineEvent::DefibProcessHealth(
            defib_engine::interface::event::DefibProcessHealth::default(),
        ));
        recorder.record_loop_iteration(clock_at(second), std::iter::once(&cluster));
        if second == 600 {
            recorder.record_batch(&step_and_pause_batch(second));
        }
        match second {
            2_000 => recorder.record_batch(&incident_batch(clock_at(second), "I-9", IncidentState::Open)),
            2_100 => recorder.record_batch(&incident_batch(clock_at(second), "I-9", IncidentState::Closed)),
            _ => {}
        }
    }
    drop(recorder);
    let recording = Recording::read(&only_recording(dir.path())).unwrap();
    let header = &recording.header;
    assert!(header.simulated);
    assert_eq!(
        (header.incident.as_str(), header.incident_opened_at, header.begins_at_process_start),
        ("I-9", clock_at(2_000), false)
    );
    let before = header.incident_opened_at.monotonic.duration_since(header.first_iteration_at.monotonic);
    // Lines are evicted in blocks of up to ten seconds.
    assert!((420..=431).contains(&before.as_secs()), "{before:?}");
    let RecordedState(saved) = &header.initial_state;
    let age = header.first_iteration_at.monotonic.duration_since(MonotonicTime(600_000));
    assert_eq!(
        saved
            .rate_limit_reservations
            .iter()
            .map(|reservation| (reservation.run_id.as_str(), reservation.age_at_journal_load))
            .collect::<Vec<_>>(),
        [("R-4", Some(age))]
    );
    assert_eq!(
        (saved.per_cluster_pauses[SIMULATED_CLUSTER_NAME].age, saved.last_run_number[SIMULATED_CLUSTER_NAME]),
        (Some(age), 4)
    );
    assert_eq!(recording.end_reason.as_deref(), Some("the cluster had no incident for one minute"));
    let Some(RecordingLine::EngineInput(last)) = recording.lines.last() else { panic!("{:?}", recording.lines.last()) };
    assert_eq!(last.now, clock_at(2_161), "the recording should end a minute after the incident closed");
}

fn component_report() -> defib_engine::observation::ProbeData {
    use defib_engine::observation::{
        ComponentReport, ConfigApply, ConfigSummary, ConsumedResource, Consumers, ErrorClass, LogLevel, LogMessage,
        LogSummary, NodeProgram, NodeSetting, ProcessEnd, ProcessExit, SettingName,
    };
    let [last_line_age, last_occurrence_age, first_occurrence_age, modified_age] =
        [1, 2, 3, 4].map(std::time::Duration::from_secs);
    let [text, image, checksum, option] = ["disk full", "etcd:3.6", "ab12", "--name"].map(str::to_owned);
    let program = NodeProgram::Etcd;
    let message = LogMessage {
        level: LogLevel::Fatal,
        text,
        fingerprint: 7,
        class: ErrorClass::DiskFull,
        is_last_line: true,
        first_occurrence_age,
        last_occurrence_age,
    };
    let last_lines = vec!["stopping".to_owned()];
    let last_exit = Some(ProcessExit { end: ProcessEnd::ExitCode(2), age: last_line_age, count: 3, last_lines });
    let messages = vec![message];
    let other_messages = messages.clone();
    let name = SettingName::File("sa.key".to_owned());
    ProbeData::ComponentReport(ComponentReport {
        logs: vec![LogSummary { program, last_line_age, messages, other_messages, last_exit }],
        settings: vec![NodeSetting { name, value: "cd34".to_owned(), modified_age: Some(modified_age) }],
        uptime: Some(first_occurrence_age),
        config_applies: vec![ConfigApply { age: modified_age, restarted_programs: vec![program] }],
        consumers: vec![Consumers { resource: ConsumedResource::Memory, largest: vec![("java".to_owned(), 9)] }],
        configs: vec![ConfigSummary { program, image, option_names: [option].into(), checksum, modified_age }],
    })
}

#[test]
fn declared_failures_round_trip_and_are_empty_in_older_recordings() {
    let request = RecoveryRequest { declared_failed_nodes: vec!["cp2".to_owned()], ..RecoveryRequest::default() };
    let mut encoded = request.encode();
    assert_eq!(RecoveryRequest::decode(&encoded).unwrap(), request);
    encoded.as_object_mut().unwrap().remove("declare_failed").unwrap();
    assert_eq!(RecoveryRequest::decode(&encoded).unwrap(), RecoveryRequest::default());
}

#[test]
fn finds_every_recording_of_an_incident_with_its_own_time() {
    let dir = tempfile::tempdir().unwrap();
    let recordings = dir.path().join(RECORDINGS_DIR);
    std::fs::create_dir(&recordings).unwrap();
    // Each with the second of its last write.
    for (name, written_until) in [
        ("prod-I-1-20260217T000000Z", 9_000),
        ("prod-I-2-20260217T000100Z", 100),
        ("prod-I-2-20260217T000300Z", 200),
        ("prod-I-20-20260217T000400Z", 400),
        ("prod-I-21-20260217T000700Z", 430),
        ("test-I-2-20260217T000100Z", 100),
    ] {
        let file = std::fs::File::create(recordings.join(name).with_extension(RECORDING_EXTENSION)).unwrap();
        file.set_modified(std::time::UNIX_EPOCH + clock_at(written_until).wall.duration_since(UnixMs(0))).unwrap();
    }
    let begun_at = |incident: &str, changed_at: &[u64]| {
        let changed_at = Vec::from_iter(changed_at.iter().map(|second| clock_at(*second).wall));
        let found = find_recordings(dir.path(), "prod", incident, &changed_at);
        Vec::from_iter(found.iter().map(|(at, _)| at.duration_since(clock_at(0).wall).as_secs()))
    };
    assert_eq!(begun_at("I-2", &[60, 180]), [60, 180]);
    assert_eq!(begun_at("I-2", &[60, 180, 300, 500]), [60, 180, 240], "it recurred during the recording of I-20");
    assert_eq!(begun_at("I-3", &[70, 180]), [60, 180]);
}

#[test]
fn reads_recording_saved_on_windows() {
    let original = sample_recording();
    let text = format!("\u{feff}{}", std::str::from_utf8(&original).unwrap().replace('\n', "\r\n"));
    let file = tempfile::NamedTempFile::new().unwrap();
    for bytes in [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()] {
        std::fs::write(file.path(), bytes).unwrap();
        assert_eq!(Recording::read(file.path()).unwrap(), parse(&original).unwrap());
    }
}
