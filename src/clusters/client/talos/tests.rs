//! Tests the wire format with messages built from field numbers, and failures inside OK replies.

use defib_engine::observation::UnknownStateCause;
use prost::Message;

use super::cosi_resources::{CosiReadError, VolumeStatus};
use super::reset::{VOLUME_TYPE_DIRECTORY, etcd_location_from_volume};
use super::*;

/// Encodes a length-delimited field (wire type 2). The key and the length must fit in one byte each.
fn len_field(number: u8, content: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, u8::try_from(content.len()).unwrap()], content].concat()
}

/// Encodes a one-byte varint field.
fn varint_field(number: u8, value: u8) -> Vec<u8> {
    vec![number << 3, value]
}

fn decode<T: Message + Default>(bytes: &[u8]) -> T {
    T::decode(bytes).unwrap()
}

#[test]
fn requests_use_expected_field_numbers() {
    let restart = wire::ServiceRestartRequest { id: "kubelet".to_owned() };
    assert_eq!(restart.encode_to_vec(), len_field(1, b"kubelet"));
    let containers = wire::ContainersRequest { namespace: "k8s.io".to_owned(), driver: 1 };
    assert_eq!(containers.encode_to_vec(), [len_field(1, b"k8s.io"), varint_field(2, 1)].concat());
    let logs = wire::LogsRequest {
        namespace: "system".to_owned(),
        id: "kubelet".to_owned(),
        driver: 0,
        follow: false,
        tail_lines: 40,
    };
    assert_eq!(logs.encode_to_vec(), [len_field(1, b"system"), len_field(2, b"kubelet"), varint_field(5, 40)].concat());
    assert_eq!(wire::EtcdMemberListRequest { query_local: true }.encode_to_vec(), varint_field(1, 1));
    assert_eq!(wire::ServiceStartRequest { id: "x".to_owned() }.encode_to_vec(), len_field(1, b"x"));
    assert_eq!(wire::ServiceStopRequest { id: "x".to_owned() }.encode_to_vec(), len_field(1, b"x"));
    assert_eq!(wire::RebootRequest { mode: 1 }.encode_to_vec(), varint_field(1, 1));
    assert!(wire::Empty {}.encode_to_vec().is_empty());
}

#[test]
fn services_and_version_are_read() {
    let health = [varint_field(2, 1), len_field(3, b"fine"), len_field(4, &varint_field(1, 9))].concat();
    let events =
        len_field(1, &[len_field(1, b"Started"), len_field(2, b"Running"), len_field(3, &varint_field(1, 9))].concat());
    let kubelet =
        [len_field(1, b"kubelet"), len_field(2, b"Running"), len_field(3, &events), len_field(4, &health)].concat();
    let etcd = [len_field(1, b"etcd"), len_field(2, b"Preparing"), len_field(4, &varint_field(1, 1))].concat();
    // Field 15 is unknown to defib and is skipped.
    let list =
        [len_field(1, &len_field(1, b"cp1")), len_field(2, &kubelet), len_field(2, &etcd), len_field(15, b"later")]
            .concat();
    let reply: wire::ServiceListResponse = decode(&len_field(1, &list));
    let list = single_reply_message(reply.messages, |list| list.metadata.as_ref()).unwrap();
    let services: Vec<NodeService> = list.services.into_iter().map(parse_service).collect();
    assert_eq!(
        services,
        [
            talos::with_derived_role_and_state(NodeService {
                was_healthy_since_start: false,
                id: "kubelet".to_owned(),
                state_name: "Running".to_owned(),
                is_healthy: Some(true),
                started_or_exited_at: Some(UnixMs(9_000)),
                last_event_message: "Started".to_owned(),
                ..NodeService::default()
            }),
            talos::with_derived_role_and_state(NodeService {
                was_healthy_since_start: false,
                id: "etcd".to_owned(),
                state_name: "Preparing".to_owned(),
                is_healthy: None,
                started_or_exited_at: None,
                last_event_message: String::new(),
                ..NodeService::default()
            }),
        ]
    );
    let version: wire::VersionResponse =
        decode(&len_field(1, &len_field(2, &[len_field(1, b"v1.13.2"), len_field(2, b"0a1b")].concat())));
    assert_eq!(version.messages[0].version.as_ref().unwrap().tag, "v1.13.2");
}

#[test]
fn containers_take_pod_uid_from_sandbox() {
    let row = |id: &[u8], status: &[u8], pod: &[u8], name: &[u8], internal_id: &[u8], uid: &[u8]| {
        let fields = [
            len_field(1, b"k8s.io"),
            len_field(2, id),
            len_field(3, b"image"),
            varint_field(4, 42),
            len_field(5, status),
            len_field(6, pod),
            len_field(7, name),
            len_field(8, b"cni-1"),
            len_field(9, internal_id),
        ];
        // Talos leaves out empty fields.
        let uid = if uid.is_empty() { Vec::new() } else { len_field(10, uid) };
        wire::ContainerInfo::decode([fields.concat(), uid].concat().as_slice()).unwrap()
    };
    let pod = b"kube-system/kube-apiserver-cp1";
    let container_row = |id: &[u8], status: &[u8], internal_id: &[u8]| {
        row(&[pod, &b":kube-apiserver:"[..], id].concat(), status, pod, b"kube-apiserver", internal_id, b"")
    };
    let rows = vec![
        row(b"default/web", b"SANDBOX_READY", b"default/web", b"default/web", b"1", b"77"),
        row(pod, b"SANDBOX_READY", pod, pod, b"2", b"0123abcd"),
        container_row(b"0a0b", b"CONTAINER_EXITED", b"0a0b0c"),
        container_row(b"0d0e", b"CONTAINER_RUNNING", b"0d0e0f"),
        // The same pod, listed by its name, after its manifest changed.
        row(pod, b"SANDBOX_READY", pod, pod, b"3", b"4567cdef"),
        container_row(b"1a1b", b"CONTAINER_RUNNING", b"1a1b1c"),
    ];
    let reply: wire::ContainersResponse =
        decode(&len_field(1, &[len_field(1, b""), len_field(2, &len_field(5, b"x"))].concat()));
    assert_eq!(reply.messages[0].containers[0].status, "x");
    assert_eq!((rows[0].pid, rows[0].image.as_str(), rows[0].namespace.as_str()), (42, "image", "k8s.io"));
    let found: Vec<_> = parse_containers(rows)
        .into_iter()
        .map(|entry| (entry.name, entry.id, entry.pod_uid, entry.is_running))
        .collect();
    let expected = [
        ("kube-system/kube-apiserver-cp1", "2", "0123abcd", true),
        ("kube-apiserver", "0a0b0c", "0123abcd", false),
        ("kube-apiserver", "0d0e0f", "0123abcd", true),
        ("kube-system/kube-apiserver-cp1", "3", "4567cdef", true),
        ("kube-apiserver", "1a1b1c", "4567cdef", true),
    ];
    assert_eq!(
        found,
        expected.map(|(name, id, uid, running)| (name.to_owned(), id.to_owned(), uid.to_owned(), running))
    );
}

#[test]
fn decodes_etcd_log_and_restart_replies() {
    let status = [
        len_field(1, b"3.6.16"),
        varint_field(2, 20),
        varint_field(3, 10),
        varint_field(4, 7),
        varint_field(5, 100),
        varint_field(6, 3),
        varint_field(7, 99),
        len_field(8, b"etcdserver: no leader"),
        varint_field(9, 1),
        varint_field(10, 5),
        len_field(11, b"3.6.0"),
    ];
    let reply: wire::EtcdStatusResponse = decode(&len_field(1, &len_field(2, &status.concat())));
    let expected = wire::EtcdMemberStatus {
        protocol_version: "3.6.16".to_owned(),
        db_size: 20,
        db_size_in_use: 10,
        leader: 7,
        raft_index: 100,
        raft_term: 3,
        raft_applied_index: 99,
        errors: vec!["etcdserver: no leader".to_owned()],
        is_learner: true,
        member_id: 5,
        storage_version: "3.6.0".to_owned(),
    };
    assert_eq!(reply.messages[0].member_status, Some(expected));
    let member =
        [varint_field(2, 5), len_field(3, b"cp1"), len_field(4, b"peer"), len_field(5, b"client"), varint_field(6, 1)]
            .concat();
    let reply: wire::EtcdMemberListResponse =
        decode(&len_field(1, &[len_field(2, b"old"), len_field(3, &member)].concat()));
    let member = &reply.messages[0].members[0];
    assert_eq!((member.id, member.hostname.as_str(), member.is_learner), (5, "cp1", true));
    assert_eq!((&member.peer_urls[0][..], &member.client_urls[0][..]), ("peer", "client"));
    let data: wire::Data = decode(&len_field(2, b"line\n"));
    assert_eq!(data.bytes, b"line\n");
    let restart: wire::ServiceRestartResponse = decode(&len_field(1, &len_field(2, b"restarted")));
    assert_eq!(restart.messages[0].resp, "restarted");
}

/// Encodes a double field (wire type 1, eight bytes).
fn double_field(number: u8, value: f64) -> Vec<u8> {
    [&[number << 3 | 1][..], &value.to_le_bytes()].concat()
}

#[test]
fn decodes_machine_metrics() {
    let meminfo = [varint_field(1, 100), varint_field(2, 30), varint_field(3, 60), vec![0xd0, 0x01, 1]].concat();
    let reply: wire::MemoryResponse =
        decode(&len_field(1, &[len_field(1, &len_field(1, b"cp1")), len_field(2, &meminfo)].concat()));
    assert_eq!(reply.messages[0].meminfo, Some(wire::MemInfo { memtotal: 100, memfree: 30, memavailable: 60 }));

    let times: Vec<u8> = (1..=10).flat_map(|tag| double_field(tag, f64::from(tag) + 0.5)).collect();
    let stat = [varint_field(2, 99), len_field(3, &times), varint_field(7, 5), varint_field(9, 3), varint_field(10, 2)]
        .concat();
    let reply: wire::SystemStatResponse = decode(&len_field(1, &stat));
    let stat = &reply.messages[0];
    let expected = wire::CpuStat {
        user: 1.5,
        nice: 2.5,
        system: 3.5,
        idle: 4.5,
        iowait: 5.5,
        irq: 6.5,
        soft_irq: 7.5,
        steal: 8.5,
    };
    assert_eq!(
        (stat.boot_time, stat.cpu_total, stat.process_running, stat.process_blocked),
        (99, Some(expected), 3, 2)
    );

    let reply: wire::LoadAvgResponse =
        decode(&len_field(1, &[double_field(2, 0.5), double_field(3, 0.25), double_field(4, 4.0)].concat()));
    let load = &reply.messages[0];
    assert_eq!((load.load1, load.load5, load.load15), (0.5, 0.25, 4.0));

    let counters: Vec<u8> = (2..=12).flat_map(|tag| varint_field(tag, tag * 2)).collect();
    let disk = [len_field(1, b"sda"), counters].concat();
    let reply: wire::DiskStatsResponse = decode(&len_field(1, &[len_field(2, b""), len_field(3, &disk)].concat()));
    let expected = wire::DiskStat {
        name: "sda".to_owned(),
        write_completed: 12,
        write_time_ms: 18,
        io_in_progress: 20,
        io_time_ms: 22,
    };
    assert_eq!(reply.messages[0].devices, [expected]);

    let mount = [len_field(1, b"/dev/sda6"), varint_field(2, 100), varint_field(3, 7), len_field(4, b"/var")].concat();
    let reply: wire::MountsResponse = decode(&len_field(1, &[len_field(1, b""), len_field(2, &mount)].concat()));
    let filesystem = "/dev/sda6".to_owned();
    let mounted_on = "/var".to_owned();
    assert_eq!(reply.messages[0].stats, [wire::MountStat { filesystem, size: 100, available: 7, mounted_on }]);
}

#[test]
fn watch_bootstrap_carries_machine_time() {
    // Captured from Talos 1.13.9 on a machine without a watchdog.
    let marker = "0a7c0a660a620a0772756e74696d6512275761746368646f6754696d657253746174757365732e72756e74696d652e74616c\
                6f732e6465762209756e646566696e6564320772756e6e696e673a0c08a199a9d90610fbe9b7bb03420c08a199a9d90610fb\
                e9b7bb03120010032a108e8196282a28cebdffffffffffffffff";
    let byte = |offset: usize| u8::from_str_radix(&marker[offset..offset + 2], 16).unwrap();
    let bytes: Vec<u8> = (0..marker.len()).step_by(2).map(byte).collect();
    let message: wire::state::WatchResponse = decode(&bytes);
    let [event] = message.event.as_slice() else { panic!("{message:?}") };
    assert_eq!(event.event_type(), wire::state::EventType::Bootstrapped);
    let created = event.resource.as_ref().and_then(|marker| marker.metadata.as_ref()?.created);
    assert_eq!(created, Some(wire::state::Timestamp { seconds: 1_797_934_241, nanos: 929_953_019 }));
    let request = wire::state::WatchRequest {
        namespace: "runtime".to_owned(),
        r#type: "T".to_owned(),
        id: None,
        options: Some(wire::state::WatchOptions { bootstrap_contents: true }),
        api_version: 1,
    };
    let expected =
        [len_field(1, b"runtime"), len_field(2, b"T"), len_field(4, &varint_field(1, 1)), varint_field(5, 1)].concat();
    assert_eq!(request.encode_to_vec(), expected);
}

#[test]
fn a_failure_inside_an_ok_reply_is_a_failure() {
    let check_metadata = |metadata: Vec<u8>| {
        let reply: wire::VersionResponse = decode(&len_field(1, &len_field(1, &metadata)));
        single_reply_message(reply.messages, |version| version.metadata.as_ref()).map(drop)
    };
    assert_eq!(check_metadata(len_field(1, b"cp1")), Ok(()));
    assert_eq!(
        check_metadata(len_field(2, b"no such node")),
        Err(ProbeError::ServerFailed(ProbeFailure::ErrorStatus { code: 2, detail: "no such node".to_owned() }))
    );
    let denied =
        [len_field(2, b"rpc error"), len_field(3, &[varint_field(1, 7), len_field(2, b"not authorized")].concat())]
            .concat();
    assert_eq!(
        check_metadata(denied),
        Err(ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized("rpc error".to_owned())))
    );
    let status_alone = len_field(3, &[varint_field(1, 14), len_field(2, b"connection refused")].concat());
    assert_eq!(
        check_metadata(status_alone),
        Err(ProbeError::ServerFailed(ProbeFailure::ErrorStatus { code: 14, detail: "connection refused".to_owned() }))
    );
    let empty = single_reply_message(Vec::<wire::Version>::new(), |version| version.metadata.as_ref()).map(drop);
    assert_eq!(
        empty,
        Err(ProbeError::ServerFailed(ProbeFailure::ProtocolViolation("the reply contains no message".to_owned())))
    );
}

#[test]
fn only_definite_rejection_counts_as_refused() {
    let classify = |code: Code| classify_action_error(classify_grpc_code(code, "text"));
    for code in [Code::Unimplemented, Code::NotFound, Code::InvalidArgument, Code::PermissionDenied] {
        assert!(matches!(classify(code), TalosActionError::Refused(_)), "{code:?}");
    }
    for code in [Code::Unknown, Code::Internal, Code::Unavailable, Code::Cancelled, Code::DeadlineExceeded] {
        assert!(matches!(classify(code), TalosActionError::OutcomeUnknown(_)), "{code:?}");
    }
    assert!(matches!(classify_action_error(ProbeFailure::ConnectionReset.into()), TalosActionError::OutcomeUnknown(_)));
}

#[tokio::test]
async fn detached_call_outlives_its_caller() {
    let (response_tx, response_rx) = tokio::sync::oneshot::channel::<()>();
    let (done_tx, done_rx) = tokio::sync::oneshot::channel();
    let call = async move {
        response_rx.await.unwrap();
        done_tx.send("the kubelet is started").unwrap();
        Ok(())
    };
    let waiting = spawn_detached(Duration::from_secs(60), call);
    drop(tokio::time::timeout(Duration::from_millis(1), waiting).await);
    response_tx.send(()).unwrap();
    assert_eq!(done_rx.await, Ok("the kubelet is started"));
    let unresponsive = spawn_detached(Duration::from_millis(1), std::future::pending::<Result<(), Status>>());
    assert_eq!(unresponsive.await.unwrap_err().code(), Code::DeadlineExceeded);
}

#[test]
fn wipes_dedicated_etcd_partition_and_rejects_unknown_layout() {
    let volume =
        |location: &str, r#type| Ok(VolumeStatus { location: location.to_owned(), r#type, ..VolumeStatus::default() });
    assert_eq!(
        etcd_location_from_volume(volume("/dev/sda7", 0)).unwrap().with_ephemeral_partition(),
        ["ETCD", "EPHEMERAL"]
    );
    assert_eq!(EtcdDataLocation::Dedicated.own_partition(), ["ETCD"]);
    assert_eq!(
        etcd_location_from_volume(volume("", VOLUME_TYPE_DIRECTORY)).unwrap().with_ephemeral_partition(),
        ["EPHEMERAL"]
    );
    assert_eq!(
        etcd_location_from_volume(Err(CosiReadError::NotFound(String::new()))),
        Ok(EtcdDataLocation::EphemeralPartition)
    );
    assert!(
        etcd_location_from_volume(volume("", 0)).is_err()
            && etcd_location_from_volume(Err(CosiReadError::DeniedOrUnknownType(String::new()))).is_err()
    );
}

#[test]
fn only_a_health_check_since_the_last_start_counts() {
    let was_healthy_after = |history: &[(&str, &str)]| {
        let event = |(state, msg): &(&str, &str)| wire::ServiceEvent {
            state: (*state).to_owned(),
            msg: (*msg).to_owned(),
            ts: None,
        };
        let events = Some(wire::ServiceEvents { events: history.iter().map(event).collect() });
        parse_service(wire::ServiceInfo { events, ..wire::ServiceInfo::default() }).was_healthy_since_start
    };
    let started = ("Running", "Started task etcd");
    let passed = ("Running", "Health check successful");
    let failed = ("Running", "Health check failed: context deadline exceeded");
    assert!(was_healthy_after(&[started, passed, failed]));
    assert!(!was_healthy_after(&[started, passed, ("Waiting", "Error running Containerd(etcd)"), started, failed]));
}
