//! The keys under which a recording stores the fields of the engine's structs. A released key never changes.

use defib_engine::command::{Command, Recover};
use defib_engine::event::ObserverHealth;
use defib_engine::harm::Harm;
use defib_engine::ledger::{Ack, Reservation, Unheard};
use defib_engine::maintenance::Maintenance;
use defib_engine::observation::{
    Apiserver, BackOff, BegunTask, ClusterApi, Container, CpuTimes, Credential, Disk, DiskError, Ending, EtcdMember,
    EtcdMembers, EtcdMetrics, EtcdStatus, Filesystem, GuestUse, Histogram, HostTask, HypervisorHost, Identity,
    KernelLog, KubeletLog, Leaders, Logs, MemoryUser, NodeLeases, Obeys, Observation, OomKill, OomReport, PodTrouble,
    SafetyNets, ServerCertificate, Service, Snapshot, Snapshots, Stall, TalosMachine, TalosServices, Vip,
    VirtualMachine, Worker, WorkerMachine, WorkerVm, Workers, Workloads,
};
use defib_engine::pause::Pause;
use defib_engine::record::Left;
use defib_engine::route::Route;
use defib_engine::saved::{OpenIncident, Saved};
use defib_engine::settings::ClusterSettings;
use serde_json::{Map, Value};

use super::shape::{Misshapen, Shape, field, fields};

fields! {
    Observation {
        target: "target",
        path: "path",
        kind: "kind",
        sent: "sent",
        at: "at",
        seen: "seen",
    }
    TalosServices { version: "version", services: "services" }
    Service {
        id: "id",
        state: "state",
        healthy: "healthy",
        ran_at: "ran_at",
        said: "said" or String::new(),
        was_healthy: "was_healthy" or false,
    }
    Container {
        name: "name",
        pod: "pod",
        pod_uid: "pod_uid",
        id: "id",
        running: "running",
    }
    KubeletLog { back_off: "back_off", trouble: "trouble", ended: "ended" }
    Ending { cause: "cause", said: "said", ago: "ago" }
    KernelLog {
        oom_kills: "oom_kills",
        disk_errors: "disk_errors",
        stalls: "stalls",
        configured: "configured",
    }
    Stall { what: "what", line: "line", ago: "ago" }
    PodTrouble { what: "what", said: "said", ago: "ago" }
    OomKill { process: "process", rss_bytes: "rss_bytes", ago: "ago", report: "report" }
    OomReport {
        ran_out: "ran_out",
        limit_bytes: "limit_bytes",
        used_bytes: "used_bytes",
        users: "users",
        first: "first",
    }
    MemoryUser { name: "name", bytes: "bytes", score_adj: "score_adj" }
    DiskError { device: "device", line: "line", ago: "ago", lasts: "lasts" }
    BackOff {
        length: "length",
        first_said_ago: "first_said_ago",
        last_said_ago: "last_said_ago",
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
    EtcdMembers { cluster_id: "cluster_id", members: "members", asked_at: "asked_at" }
    NodeLeases {
        moved: "moved",
        stopped: "stopped",
        still_for: "still_for",
        names: "names",
    }
    Workers {
        all: "all",
        lost: "lost",
        troubled: "troubled",
        well_versions: "well_versions",
        control_plane_ready: "control_plane_ready" or Default::default(),
    }
    Worker {
        name: "name",
        address: "address",
        version: "version",
        lost: "lost",
        changes: "changes",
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
    Leaders { scheduler: "scheduler", controller_manager: "controller_manager" }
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
    Histogram { buckets: "buckets", sum: "sum", count: "count" }
    TalosMachine {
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
        cpus_promised: "cpus_promised",
        memory_total_bytes: "memory_total_bytes",
        memory_used_bytes: "memory_used_bytes",
        memory_promised_bytes: "memory_promised_bytes",
        swap_used_bytes: "swap_used_bytes",
        memory_shared_bytes: "memory_shared_bytes",
        guests: "guests",
        tasks: "tasks",
        defib: "defib",
        obeys: "obeys" or Obeys::Yes,
        no_quorum: "no_quorum" or false,
        scanned_pool: "scanned_pool",
        others: "others" or Vec::new(),
        begun: "begun" or Vec::new(),
    }
    GuestUse {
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
        answers: "answers",
        stopped_by: "stopped_by",
        starts_with_host: "starts_with_host",
        lock: "lock",
        task: "task",
        ha: "ha",
        cpu_units: "cpu_units",
        cpu_units_default: "cpu_units_default",
        cpu_units_beside: "cpu_units_beside",
        cpu_limit: "cpu_limit",
        cpu_percent: "cpu_percent",
        pressure_cpu_percent: "pressure_cpu_percent",
        memory_bytes: "memory_bytes",
        memory_reclaimed_bytes: "memory_reclaimed_bytes",
        memory_least_bytes: "memory_least_bytes",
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
    Disk {
        name: "name",
        write_completed: "write_completed",
        write_time_ms: "write_time_ms",
        io_in_progress: "io_in_progress",
        io_time_ms: "io_time_ms",
    }
    Filesystem {
        mounted_on: "mounted_on",
        size_bytes: "size_bytes",
        available_bytes: "available_bytes",
    }
    Apiserver {
        ready: "ready",
        live: "live",
        failing: "failing",
        took: "took",
        certificate_sha256: "certificate_sha256",
        certificate_not_after: "certificate_not_after",
    }
    Vip {
        ready: "ready",
        certificate_sha256: "certificate_sha256",
        certificate_not_after: "certificate_not_after",
        connect: "connect",
        handshake: "handshake",
        response: "response",
    }
    ClusterApi {
        paused: "paused",
        remediated: "remediated",
        replaced: "replaced",
        unlisted: "unlisted" or false,
    }
    BegunTask { kind: "kind", guest: "guest", user: "user", at: "at" }
    Workloads { named: "named", more: "more", within: "within" }
    Identity {
        host_name: "host_name",
        certificate_name: "certificate_name",
        member_id: "member_id",
        holds_vip: "holds_vip",
        uuid: "uuid",
    }
    Credential {
        what: "what",
        not_after: "not_after",
        problem: "problem",
        groups: "groups",
        names_vip: "names_vip",
        port: "port",
        certificate_file: "certificate_file",
        authority_file: "authority_file",
        authority_not_after: "authority_not_after",
        lifetime: "lifetime",
    }
    ServerCertificate {
        server: "server",
        names: "names",
        not_after: "not_after",
        lifetime: "lifetime",
    }
    Snapshots { every: "every", newest: "newest", failed: "failed" }
    Snapshot { at: "at", bytes: "bytes" }
    SafetyNets { broken: "broken" }
    Logs { listening_for: "listening_for", silent_for: "silent_for", kernel: "kernel" }
    ObserverHealth { late: "late", pause_file: "pause_file" }
    Command { id: "id", by: "by", ask: "ask" }
    Recover {
        cluster: "cluster",
        playbook: "playbook",
        node: "node",
        plan: "plan",
        waive_for: "waive_for",
        pass_limits: "pass_limits",
    }
    ClusterSettings {
        nodes: "nodes",
        sources: "sources",
        armed: "armed",
        not_armed: "not_armed" or Vec::new(),
        maintenance: "maintenance",
        thresholds: "thresholds",
        vip_provider: "vip_provider",
    }
    Maintenance {
        days: "days",
        from: "from",
        length: "length",
        offset_minutes: "offset_minutes",
        shifts: "shifts" or Vec::new(),
        holds: "holds",
        words: "words",
    }
    Saved {
        reservations: "reservations",
        last_incident: "last_incident",
        last_run: "last_run",
        routes: "routes",
        pauses: "pauses",
        paused_with_all: "paused_with_all" or Default::default(),
        acks: "acks",
        incidents: "incidents",
        left: "left",
        harm: "harm",
    }
    OpenIncident { id: "id", root: "root", findings: "findings" }
    Left { playbook: "playbook", node: "node", findings: "findings" }
    Harm { run: "run", playbook: "playbook", node: "node", loss: "loss" }
    Reservation {
        cluster: "cluster",
        node: "node",
        playbook: "playbook",
        run: "run",
        class: "class",
        at: "at",
        age: "age",
        ended: "ended",
        action: "action",
        unheard: "unheard",
        changed_nothing: "changed_nothing" or false,
    }
    Unheard { service: "service", awaited: "awaited", paused: "paused" }
    Route {
        direct: "direct",
        direct_since: "direct_since",
        ready: "ready",
        suspect: "suspect",
    }
    Pause {
        kind: "kind",
        by: "by",
        reason: "reason",
        since: "since",
        until: "until",
        holds: "holds",
    }
    Ack { cluster: "cluster", playbook: "playbook", node: "node" }
}
