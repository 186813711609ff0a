//! The keys under which a recording stores the fields of the engine's structs. A released key never changes.

use defib_engine::interface::command::{OperatorCommand, RecoveryRequest};
use defib_engine::interface::event::ObserverHealth;
use defib_engine::interface::record::UnresolvedFindings;
use defib_engine::interface::saved::{OpenIncident, SavedState};
use defib_engine::interface::settings::ClusterSettings;
use defib_engine::observation::{
    ApiserverStatus, ClusterApiState, ContainerExit, CpuTimes, CrashLoopBackOff, CredentialInfo, DiskError, DiskStats,
    EtcdMember, EtcdMembers, EtcdMetrics, EtcdStatus, FilesystemUsage, GuestUsage, HistogramSample, HostTask,
    HypervisorHost, KernelLog, KernelStall, KubeletLog, LeaderLeases, MachineIdentity, MachineMetrics, MemoryConsumer,
    NewWorkloads, NodeLeases, NodeService, NodeServices, Observation, OomKill, OomReport, PodContainer,
    PodStartFailure, ProbeKind, ServerCertificate, ShippedLogs, SnapshotInfo, SnapshotStatus, StartedHostTask,
    SubsystemHealth, VipStatus, VirtualMachine, VmPermissions, WorkerMachine, WorkerNode, WorkerPool, WorkerVm,
};
use defib_engine::platform::{Platform, talos};
use defib_engine::safety::ledger::{PlaybookAck, Reservation, UnconfirmedRestart};
use defib_engine::safety::maintenance::MaintenanceWindow;
use defib_engine::safety::pause::ClusterPause;
use defib_engine::safety::regression::Regression;
use defib_engine::state::route::ApiRoute;
use serde_json::{Map, Value};

use super::codec::{DecodeError, RecordingCodec, decode_field, fields};

/// Sets the platform of recorded settings, as the configuration does: by whether there is a Talos credential.
fn infer_platform(settings: ClusterSettings) -> ClusterSettings {
    let has_talos = settings.enabled_probes.contains(&ProbeKind::NodeServices);
    ClusterSettings { platform: if has_talos { Platform::Talos } else { Platform::Kubeadm }, ..settings }
}

fields! {
    Observation {
        target: "target",
        path: "path",
        kind: "kind",
        sent_at: "sent",
        finished_at: "at",
        outcome: "seen",
    }
    NodeServices { version: "version", services: "services" }
    NodeService {
        id: "id",
        state_name: "state",
        healthy: "healthy",
        ran_at: "ran_at",
        last_event: "said" or String::new(),
        was_healthy: "was_healthy" or false;
        role, state => talos::translate_service
    }
    PodContainer {
        name: "name",
        pod: "pod",
        pod_uid: "pod_uid",
        id: "id",
        running: "running",
    }
    KubeletLog { back_off: "back_off", pod_failure: "trouble", last_exit: "ended" }
    ContainerExit { cause: "cause", log_line: "said", age: "ago" }
    KernelLog {
        oom_kills: "oom_kills",
        disk_errors: "disk_errors",
        stalls: "stalls",
        configured_at: "configured",
    }
    KernelStall { kind: "what", line: "line", age: "ago" }
    PodStartFailure { kind: "what", message: "said", age: "ago" }
    OomKill { process: "process", rss_bytes: "rss_bytes", age: "ago", report: "report" }
    OomReport {
        scope: "ran_out",
        limit_bytes: "limit_bytes",
        used_bytes: "used_bytes",
        top_consumers: "users",
        kill_order: "first",
    }
    MemoryConsumer { name: "name", bytes: "bytes", score_adj: "score_adj" }
    DiskError { device: "device", line: "line", age: "ago", persistent: "lasts" }
    CrashLoopBackOff {
        length: "length",
        first_logged_ago: "first_said_ago",
        last_logged_ago: "last_said_ago",
    }
    EtcdStatus {
        cluster_id: "cluster_id",
        member_id: "member_id",
        leader: "leader",
        term: "term",
        index: "index",
        applied_index: "applied_index",
        db_size_bytes: "db_size_bytes",
        db_in_use_bytes: "db_in_use_bytes",
        learner: "learner",
        errors: "errors",
        version: "version",
    }
    EtcdMembers { cluster_id: "cluster_id", members: "members", probed_address: "asked_at" }
    NodeLeases {
        active: "moved",
        stopped: "stopped",
        stopped_for: "still_for",
        names: "names",
    }
    WorkerPool {
        total: "all",
        lost: "lost",
        unhealthy: "troubled",
        healthy_versions: "well_versions",
        control_plane_ready: "control_plane_ready" or Default::default(),
    }
    WorkerNode {
        name: "name",
        address: "address",
        version: "version",
        lost: "lost",
        transitions: "changes",
        changed_ago: "changed_ago",
        machine: "machine",
        vm: "vm",
    }
    WorkerMachine {
        memory_total_bytes: "memory_total_bytes",
        memory_available_bytes: "memory_available_bytes",
        booted_ago: "booted_ago",
        oom_kills: "oom_kills",
        status_versions: "status_versions",
    }
    WorkerVm {
        id: "id",
        host: "host",
        state: "state",
        stopped_by: "stopped_by",
        pressure_cpu_percent: "pressure_cpu_percent",
    }
    LeaderLeases { scheduler: "scheduler", controller_manager: "controller_manager" }
    EtcdMember {
        id: "id",
        name: "name",
        learner: "learner",
        peer_urls: "peer_urls",
        client_urls: "client_urls",
    }
    EtcdMetrics {
        fsync: "fsync",
        commit: "commit",
        has_leader: "has_leader",
        is_leader: "is_leader",
        leader_changes: "leader_changes",
        heartbeat_send_failures: "heartbeat_send_failures",
        peer_sent_failures: "peer_sent_failures",
        received_bytes: "received_bytes" or Vec::new(),
        proposals_failed: "proposals_failed",
        slow_apply: "slow_apply",
        peer_round_trip: "peer_round_trip",
        quota_bytes: "quota_bytes",
        db_size_bytes: "db_size_bytes",
        db_in_use_bytes: "db_in_use_bytes",
        process_start_s: "process_start_s",
        resident_bytes: "resident_bytes",
    }
    HistogramSample { buckets: "buckets", sum: "sum", count: "count" }
    MachineMetrics {
        memory_total_bytes: "memory_total_bytes",
        memory_available_bytes: "memory_available_bytes",
        boot_time_s: "boot_time_s",
        cpu: "cpu",
        load1: "load1",
        load5: "load5",
        load15: "load15",
        processes_running: "processes_running",
        processes_blocked: "processes_blocked",
        disks: "disks",
        filesystems: "filesystems",
        watchdog: "watchdog",
        clock_offset_ms: "clock_offset_ms",
        clock_uncertainty_ms: "clock_uncertainty_ms",
    }
    HypervisorHost {
        name: "name",
        cpu_percent: "cpu_percent",
        cpus: "cpus",
        cpus_allocated: "cpus_promised",
        memory_total_bytes: "memory_total_bytes",
        memory_used_bytes: "memory_used_bytes",
        memory_allocated_bytes: "memory_promised_bytes",
        swap_used_bytes: "swap_used_bytes",
        memory_shared_bytes: "memory_shared_bytes",
        guests: "guests",
        tasks: "tasks",
        defib_location: "defib",
        permissions: "obeys" or VmPermissions::Full,
        no_quorum: "no_quorum" or false,
        scrubbing_pool: "scanned_pool",
        other_hosts: "others" or Vec::new(),
        recent_tasks: "begun" or Vec::new(),
    }
    GuestUsage {
        id: "id",
        name: "name",
        cpus_used: "cpus_used",
        pressure_cpu_percent: "pressure_cpu_percent",
        container: "container" or false,
        can_be_limited: "can_be_limited" or false,
    }
    HostTask { kind: "kind", guest: "guest" }
    VirtualMachine {
        id: "id" or 0,
        host: "host",
        state: "state",
        qmp_responds: "answers",
        stopped_by: "stopped_by",
        starts_with_host: "starts_with_host",
        lock: "lock",
        task: "task",
        ha_state: "ha",
        cpu_units: "cpu_units",
        cpu_units_default: "cpu_units_default",
        neighbour_cpu_units: "cpu_units_beside",
        cpu_limit: "cpu_limit",
        cpu_percent: "cpu_percent",
        pressure_cpu_percent: "pressure_cpu_percent",
        memory_bytes: "memory_bytes",
        memory_reclaimed_bytes: "memory_reclaimed_bytes",
        balloon_min_bytes: "memory_least_bytes",
        unverified: "unverified" or false,
        uuid: "uuid",
    }
    CpuTimes {
        user_s: "user_s",
        nice_s: "nice_s",
        system_s: "system_s",
        idle_s: "idle_s",
        iowait_s: "iowait_s",
        irq_s: "irq_s",
        softirq_s: "softirq_s",
        steal_s: "steal_s",
    }
    DiskStats {
        name: "name",
        write_completed: "write_completed",
        write_time_ms: "write_time_ms",
        io_in_progress: "io_in_progress",
        io_time_ms: "io_time_ms",
    }
    FilesystemUsage {
        mounted_on: "mounted_on",
        size_bytes: "size_bytes",
        available_bytes: "available_bytes",
    }
    ApiserverStatus {
        ready: "ready",
        live: "live",
        failing_checks: "failing",
        latency: "took",
        certificate_sha256: "certificate_sha256",
        certificate_not_after: "certificate_not_after",
    }
    VipStatus {
        ready: "ready",
        certificate_sha256: "certificate_sha256",
        certificate_not_after: "certificate_not_after",
        connect: "connect",
        handshake: "handshake",
        response: "response",
    }
    ClusterApiState {
        paused: "paused",
        remediating: "remediated",
        replacement: "replaced",
        unlisted: "unlisted" or false,
    }
    StartedHostTask { kind: "kind", guest: "guest", user: "user", started_at: "at" }
    NewWorkloads { names: "named", more: "more", within: "within" }
    MachineIdentity {
        host_name: "host_name",
        certificate_name: "certificate_name",
        member_id: "member_id",
        holds_vip: "holds_vip",
        uuid: "uuid",
    }
    CredentialInfo {
        purpose: "what",
        not_after: "not_after",
        problem: "problem",
        groups: "groups",
        uses_vip: "names_vip",
        port: "port",
        certificate_file: "certificate_file",
        ca_file: "authority_file",
        ca_not_after: "authority_not_after",
        lifetime: "lifetime";
        node_access => talos::translate_credential
    }
    ServerCertificate {
        server: "server",
        names: "names",
        not_after: "not_after",
        lifetime: "lifetime",
    }
    SnapshotStatus { interval: "every", newest: "newest", last_error: "failed" }
    SnapshotInfo { taken_at: "at", bytes: "bytes" }
    SubsystemHealth { problems: "broken" }
    ShippedLogs { listening_for: "listening_for", last_line_age: "silent_for", kernel: "kernel" }
    ObserverHealth { timer_lag: "late", pause_file: "pause_file" }
    OperatorCommand { id: "id", by: "by", kind: "ask" }
    RecoveryRequest {
        cluster: "cluster",
        playbook: "playbook",
        node: "node",
        plan: "plan",
        waive_for: "waive_for",
        pass_limits: "pass_limits",
    }
    ClusterSettings {
        nodes: "nodes",
        enabled_probes: "sources",
        allowed_playbooks: "armed",
        disallowed_reasons: "not_armed" or Vec::new(),
        maintenance_windows: "maintenance",
        thresholds: "thresholds",
        vip_provider: "vip_provider";
        platform => infer_platform
    }
    MaintenanceWindow {
        days: "days",
        start: "from",
        length: "length",
        offset_minutes: "offset_minutes",
        offset_transitions: "shifts" or Vec::new(),
        blocks_from: "holds",
        description: "words",
    }
    SavedState {
        reservations: "reservations",
        last_incident: "last_incident",
        last_run: "last_run",
        routes: "routes",
        pauses: "pauses",
        global_pauses: "paused_with_all" or Default::default(),
        acks: "acks",
        incidents: "incidents",
        unresolved: "left",
        harm: "harm",
    }
    OpenIncident { id: "id", root: "root", findings: "findings" }
    UnresolvedFindings { playbook: "playbook", node: "node", findings: "findings" }
    Regression { run: "run", playbook: "playbook", node: "node", loss: "loss" }
    Reservation {
        cluster: "cluster",
        node: "node",
        playbook: "playbook",
        run: "run",
        class: "class",
        at: "at",
        age: "age",
        effect: "ended",
        action: "action",
        unconfirmed_restart: "unheard",
        changed_nothing: "changed_nothing" or false,
    }
    UnconfirmedRestart { service: "service", awaited: "awaited", paused: "paused" }
    ApiRoute {
        direct: "direct",
        direct_since: "direct_since",
        ready: "ready",
        suspect: "suspect",
    }
    ClusterPause {
        kind: "kind",
        by: "by",
        reason: "reason",
        since: "since",
        until: "until",
        blocks_from: "holds",
    }
    PlaybookAck { cluster: "cluster", playbook: "playbook", node: "node" }
}
