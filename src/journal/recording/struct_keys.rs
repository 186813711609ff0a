//! The keys under which a recording stores the fields of the engine's structs. A released key never changes, so many
//! keys differ from the current Rust names.
//!
//! Each entry is `field: "key"`. The value after `or` is the default for older recordings. Fields after `;` are not
//! stored, but derived by the function after `=>`.

use defib_engine::interface::command::GuidedRepair;
use defib_engine::interface::command::{OperatorCommand, RecoveryRequest};
use defib_engine::interface::event::DefibProcessHealth;
use defib_engine::interface::record::FindingsLeftOpenByPlaybook;
use defib_engine::interface::saved_state::{OpenIncident, SavedState};
use defib_engine::interface::settings::{ClusterSettings, ControlPlaneTopology};
use defib_engine::observation::{
    ApiserverStatus, BootProblems, CertificateFile, ClusterApiState, CompactionProgress, ComponentReport, ConfigApply,
    ConfigSummary, Consumers, ContainerExit, ControlPlaneObjects, CounterIncrease, CounterSample, CpuTimes,
    CrashLoopBackOff, CredentialInfo, DefibSubsystemHealth, DiskError, DiskStats, EtcdDataVersion, EtcdMember,
    EtcdMembers, EtcdMetrics, EtcdStatus, FilesystemUsage, GuestUsage, HistogramSample, HostTask, HypervisorHost,
    JobMiss, JobResult, KernelLog, KernelLogFault, KubeletLog, KubeletReport, LeaderElectionLeases, LogMessage,
    LogSummary, MachineIdentity, MachineMetrics, MemoryConsumer, MirrorPod, NewWorkloads, NodeConsistency, NodeLeases,
    NodeService, NodeServices, NodeSetting, Observation, OomKill, OomReport, PodContainer, PodExit, PodStartFailure,
    PowerState, ProbeKind, ProcessExit, ReceivedLogsSummary, ResourceUsage, ServerCertificate, ServiceAccountKeys,
    SnapshotInfo, SnapshotStatus, StartedHostTask, SwapStatus, VipLease, VipStatus, VirtualMachine, VmPermissions,
    WorkerNode, WorkerPool, WorkerTalosReport, WorkerVm,
};
use defib_engine::platform::{Platform, systemd, talos};
use defib_engine::safety::action_ledger::{ExhaustedPlaybookAck, StepReservation, UnconfirmedRestart};
use defib_engine::safety::blocking_evidence::BlockingFact;
use defib_engine::safety::maintenance_window::MaintenanceWindow;
use defib_engine::safety::pause::ClusterPause;
use defib_engine::safety::post_repair_regression::{PostRepairRegression, WatchedStep};
use defib_engine::state::apiserver_route::ApiRoute;
use serde_json::Value;

use super::codec::{DecodeError, RecordingCodec, decode_field, fields};

/// Sets the platform of recorded settings, as the configuration does: by the distribution, or else by the credentials.
fn infer_platform(settings: ClusterSettings) -> ClusterSettings {
    let has_talos = settings.enabled_probes.contains(&ProbeKind::NodeServices);
    let assumed = if has_talos { Platform::Talos } else { Platform::Kubeadm };
    ClusterSettings { platform: settings.topology.distribution.unwrap_or(assumed), ..settings }
}

fn derive_role_and_state(service: NodeService) -> NodeService {
    match systemd::role_of(&service.id) {
        Some(role) => NodeService { role, state: systemd::state_from_name(&service.state_name), ..service },
        None => talos::with_derived_role_and_state(service),
    }
}

fields! {
    Observation {
        target: "target",
        access_route: "path",
        kind: "kind",
        sent_at: "sent",
        finished_at: "at",
        outcome: "seen",
    }
    NodeServices { os_version: "version", services: "services", forces_new_etcd_cluster: "force_new_cluster" or false }
    NodeService {
        id: "id",
        state_name: "state",
        is_healthy: "healthy",
        started_or_exited_at: "ran_at",
        last_event_message: "said" or String::new(),
        restart_count: "restart_count",
        was_healthy_since_start: "was_healthy" or false,
        is_image_missing: "image_missing" or false;
        role, state => derive_role_and_state
    }
    PodContainer {
        name: "name",
        pod: "pod",
        pod_uid: "pod_uid",
        id: "id",
        is_running: "running",
    }
    KubeletLog { apiserver_back_off: "back_off", pod_start_failure: "trouble", last_container_exit: "ended" }
    ContainerExit { cause: "cause", log_line: "said", age: "ago" }
    KernelLog {
        oom_kills: "oom_kills",
        disk_errors: "disk_errors",
        kernel_faults: "stalls",
        machine_config_applied_at: "configured",
    }
    KernelLogFault { kind: "what", log_line: "line", age: "ago" }
    PodStartFailure { kind: "what", message: "said", age: "ago" }
    OomKill { process_name: "process", rss_bytes: "rss_bytes", age: "ago", kernel_report: "report" }
    OomReport {
        scope: "ran_out",
        exceeded_memory_limit_bytes: "limit_bytes",
        used_bytes: "used_bytes",
        top_consumers: "users",
        top_kill_candidates: "first",
    }
    MemoryConsumer { name: "name", resident_bytes: "bytes", oom_score_adj: "score_adj" }
    DiskError { device: "device", log_line: "line", age: "ago", is_persistent: "lasts" }
    CrashLoopBackOff {
        wait_duration: "length",
        first_log_line_age: "first_said_ago",
        last_log_line_age: "last_said_ago",
    }
    EtcdDataVersion { cluster_uid: "uid", revision: "revision" }
    EtcdStatus {
        cluster_id: "cluster_id",
        member_id: "member_id",
        leader_id: "leader",
        raft_term: "term",
        raft_index: "index",
        raft_applied_index: "applied_index",
        db_size_bytes: "db_size_bytes",
        db_in_use_bytes: "db_in_use_bytes",
        is_learner: "learner",
        errors: "errors",
        version: "version",
    }
    EtcdMembers { cluster_id: "cluster_id", members: "members", probed_address: "asked_at" }
    NodeLeases {
        lease_count_before_renewals_stopped: "moved",
        stale_lease_count: "stopped",
        time_since_renewals_stopped: "still_for",
        nodes_with_stale_lease: "names",
        time_since_last_renewal: "last_renewal_age" or None,
    }
    WorkerPool {
        total_count: "all",
        lost_count: "lost",
        unhealthy_workers: "troubled",
        healthy_kubelet_versions: "well_versions",
        control_plane_readiness: "control_plane_ready" or Default::default(),
    }
    WorkerNode {
        name: "name",
        address: "address",
        kubelet_version: "version",
        is_lost: "lost",
        readiness_change_count: "changes",
        last_readiness_change_age: "changed_ago",
        talos_report: "machine",
        vm: "vm",
    }
    WorkerTalosReport {
        memory_total_bytes: "memory_total_bytes",
        memory_available_bytes: "memory_available_bytes",
        uptime: "booted_ago",
        oom_kills: "oom_kills",
        node_status_resource_version_range: "status_versions",
    }
    WorkerVm {
        id: "id",
        host: "host",
        state: "state",
        stopped_by: "stopped_by",
        pressure_cpu_percent: "pressure_cpu_percent",
    }
    LeaderElectionLeases { scheduler_renewal_age: "scheduler", controller_manager_renewal_age: "controller_manager" }
    ControlPlaneObjects {
        leader_leases: "leader_leases",
        node_leases: "node_leases",
        kubelets: "kubelets",
        vip_lease: "vip_lease" or None,
    }
    VipLease { renewal_age: "renewal_age", duration: "duration", transitions: "transitions" }
    KubeletReport {
        is_node_ready: "node_ready",
        is_cordoned: "cordoned" or false,
        not_ready_message: "not_ready_message",
        lease_age: "lease_age",
        apiserver_lease_age: "apiserver_lease_age",
        holds_vip_lease: "holds_vip_lease" or false,
        kube_vip_pod: "kube_vip_pod" or None,
        mirror_pods: "mirror_pods",
    }
    MirrorPod {
        name: "name",
        is_ready: "ready",
        running_for: "running_for",
        waiting_reason: "waiting_reason",
        restart_count: "restart_count",
        last_exit: "last_exit",
        last_warning: "last_warning",
    }
    PodExit { exit_code: "exit_code", reason: "reason", age: "age", run_duration: "run_duration" }
    EtcdMember {
        id: "id",
        name: "name",
        is_learner: "learner",
        peer_urls: "peer_urls",
        client_urls: "client_urls",
    }
    EtcdMetrics {
        wal_fsync_duration: "fsync",
        backend_commit_duration: "commit",
        has_leader: "has_leader",
        is_leader: "is_leader",
        leader_changes: "leader_changes",
        heartbeat_send_failures: "heartbeat_send_failures",
        peer_sent_failures: "peer_sent_failures",
        received_bytes_by_peer: "received_bytes" or Vec::new(),
        disconnected_peer_ids: "disconnected_peers",
        proposals_failed: "proposals_failed",
        slow_apply_count: "slow_apply",
        peer_round_trip_time: "peer_round_trip",
        quota_bytes: "quota_bytes",
        db_size_bytes: "db_size_bytes",
        db_in_use_bytes: "db_in_use_bytes",
        process_start_time_s: "process_start_s",
        resident_bytes: "resident_bytes",
    }
    HistogramSample { buckets: "buckets", sum: "sum", count: "count" }
    MachineMetrics {
        memory_total_bytes: "memory_total_bytes",
        memory_available_bytes: "memory_available_bytes",
        boot_time_s: "boot_time_s",
        cpu_times: "cpu",
        load_average_1m: "load1",
        load_average_5m: "load5",
        load_average_15m: "load15",
        processes_running: "processes_running",
        processes_blocked: "processes_blocked",
        disks: "disks",
        filesystems: "filesystems",
        swap: "swap",
        has_hardware_watchdog: "watchdog",
        clock_offset_ms: "clock_offset_ms",
        clock_uncertainty_ms: "clock_uncertainty_ms",
    }
    SwapStatus { used_bytes: "used_bytes", is_rejected_by_kubelet: "rejected_by_kubelet" }
    HypervisorHost {
        name: "name",
        cpu_percent: "cpu_percent",
        cpu_thread_count: "cpus",
        allocated_vcpus: "cpus_promised",
        memory_total_bytes: "memory_total_bytes",
        memory_used_bytes: "memory_used_bytes",
        memory_allocated_bytes: "memory_promised_bytes",
        swap_used_bytes: "swap_used_bytes",
        ksm_shared_bytes: "memory_shared_bytes",
        busiest_guests: "guests",
        running_tasks: "tasks",
        defib_location_on_host: "defib",
        vm_permissions: "obeys" or VmPermissions::Full,
        proxmox_cluster_lacks_quorum: "no_quorum" or false,
        scrubbing_zfs_pool: "scanned_pool",
        other_online_hosts: "others" or Vec::new(),
        uptime: "uptime",
        recently_started_tasks: "begun" or Vec::new(),
    }
    GuestUsage {
        id: "id",
        name: "name",
        cpus_used: "cpus_used",
        pressure_cpu_percent: "pressure_cpu_percent",
        is_container: "container" or false,
        can_be_cpu_limited: "can_be_limited" or false,
    }
    HostTask { kind: "kind", guest_id: "guest" }
    VirtualMachine {
        id: "id" or 0,
        host: "host",
        state: "state",
        is_qemu_responding: "answers",
        stopped_by: "stopped_by",
        starts_with_host: "starts_with_host",
        config_lock: "lock",
        running_task: "task",
        ha_state: "ha",
        cpu_units: "cpu_units",
        cpu_units_default: "cpu_units_default",
        max_neighbor_cpu_units: "cpu_units_beside",
        cpu_limit: "cpu_limit",
        cpu_percent: "cpu_percent",
        pressure_cpu_percent: "pressure_cpu_percent",
        memory_bytes: "memory_bytes",
        balloon_reclaimed_bytes: "memory_reclaimed_bytes",
        balloon_min_bytes: "memory_least_bytes",
        is_identity_unverified: "unverified" or false,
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
        writes_completed: "write_completed",
        write_time_ms: "write_time_ms",
        io_in_progress: "io_in_progress",
        io_time_ms: "io_time_ms",
    }
    FilesystemUsage {
        mount_point: "mounted_on",
        size_bytes: "size_bytes",
        available_bytes: "available_bytes",
    }
    ApiserverStatus {
        is_ready: "ready",
        is_live: "live",
        failing_checks: "failing",
        readyz_latency: "took",
        certificate_sha256: "certificate_sha256",
        certificate_not_after: "certificate_not_after",
    }
    VipStatus {
        is_ready: "ready",
        certificate_sha256: "certificate_sha256",
        certificate_not_after: "certificate_not_after",
        connect_duration: "connect",
        handshake_duration: "handshake",
        readyz_latency: "response",
    }
    ClusterApiState {
        paused_resource_description: "paused",
        is_remediation_requested: "remediated",
        replacement_reason: "replaced",
        has_no_matching_machine: "unlisted" or false,
    }
    StartedHostTask { kind: "kind", guest_id: "guest", user: "user", started_at: "at" }
    NewWorkloads {
        names: "named",
        omitted_name_count: "more",
        created_within: "within",
        are_all_namespaces: "only_namespaces" or false,
        webhooks: "webhooks",
    }
    MachineIdentity {
        host_name: "host_name",
        certificate_common_name: "certificate_name",
        etcd_member_id: "member_id",
        holds_vip: "holds_vip",
        is_vip_on_loopback: "vip_on_loopback" or false,
        vip_interface: "vip_interface" or None,
        firmware_uuid: "uuid",
    }
    CredentialInfo {
        target_service: "what",
        not_after: "not_after",
        unusable_reason: "problem",
        groups: "groups",
        has_vip_as_server_address: "names_vip",
        server_port: "port",
        certificate_file: "certificate_file",
        ca_file: "authority_file",
        ca_not_after: "authority_not_after",
        validity_period: "lifetime";
        node_api_access_level => talos::with_permissions_from_talos_roles
    }
    ServerCertificate {
        server: "server",
        common_name: "names",
        not_after: "not_after",
        validity_period: "lifetime",
    }
    CertificateFile { path: "path", not_after: "not_after", validity_period: "lifetime" }
    ComponentReport {
        logs: "logs",
        configs: "configs",
        settings: "settings" or Vec::new(),
        uptime: "uptime",
        config_applies: "config_applies" or Vec::new(),
        consumers: "consumers" or Vec::new(),
    }
    NodeSetting { name: "name", value: "value", modified_age: "modified_age" }
    ConfigApply { age: "age", restarted_programs: "restarted" }
    Consumers { resource: "resource", largest: "largest" }
    ProcessExit { end: "end", age: "age", count: "count", last_lines: "last_lines" }
    LogSummary {
        program: "program",
        last_line_age: "last_line_age",
        messages: "messages",
        other_messages: "other_messages" or Vec::new(),
        last_exit: "last_exit",
    }
    LogMessage {
        level: "level",
        text: "text",
        fingerprint: "fingerprint",
        class: "class",
        is_last_line: "is_last_line",
        first_occurrence_age: "first_age",
        last_occurrence_age: "last_age",
    }
    ConfigSummary {
        program: "program",
        image: "image",
        option_names: "option_names",
        checksum: "checksum",
        modified_age: "modified_age",
    }
    CounterSample {
        period: "period",
        increases: "increases",
        largest_resources: "largest_resources" or Vec::new(),
        denied_requests: "denied_requests" or 0,
    }
    JobResult { job: "job", program: "program", node: "node", outcome: "outcome" }
    JobMiss { count: "count", age: "age", detail: "detail", failure: "failure" }
    CounterIncrease { kind: "kind", subject: "subject", amount: "amount", total: "total" }
    ServiceAccountKeys { key_ids: "key_ids" }
    CompactionProgress { retained_revisions: "retained_revisions", overdue_for: "overdue_for" }
    PowerState { is_on: "on", device: "device" }
    NodeConsistency {
        shared_values: "shared_values",
        token_flags: "token_flags",
        are_flags_hidden: "flags_hidden" or false,
        has_pending_etcd_settings: "pending_etcd_settings" or false,
        signing_key_id: "signing_key_id",
        invalid_certificates: "invalid_certificates",
        unapplied_config: "unapplied_config",
        resources: "resources",
        apiserver_manifest_changed_at: "apiserver_manifest_changed_at",
        boot_problems: "boot_problems",
    }
    BootProblems {
        swap: "swap",
        services: "services",
        configuration: "configuration",
        images: "images",
        always_pulled_images: "always_pulled" or Vec::new(),
    }
    ResourceUsage { name: "name", used: "used", limit: "limit" }
    SnapshotStatus {
        interval: "every",
        newest_snapshot: "newest",
        last_error: "failed",
        newest_verdict: "verdict",
        last_good_at: "last_good_at",
        is_last_good_encrypted: "last_good_encrypted" or false,
        upload_error: "upload_error",
        damaged_files: "damaged" or Vec::new(),
        future_files: "future" or Vec::new(),
        is_upload_withheld: "upload_withheld" or false,
    }
    SnapshotInfo { taken_at: "at", size_bytes: "bytes" }
    DefibSubsystemHealth { problems: "broken" }
    ReceivedLogsSummary { listening_duration: "listening_for", last_line_age: "silent_for", unauthenticated_kernel_logs: "kernel" }
    DefibProcessHealth { timer_lag: "late", pause_reason_from_file: "pause_file" }
    OperatorCommand { request_id: "id", requested_by: "by", action: "ask" }
    GuidedRepair { kind: "kind", node: "node", has_succeeded: "succeeded" }
    RecoveryRequest {
        cluster: "cluster",
        playbook: "playbook",
        node: "node",
        plan_fingerprint: "plan",
        skip_trigger_wait: "waive_for",
        ignore_limits: "pass_limits",
        follow_up_fingerprints: "follow_ups",
        declared_failed_nodes: "declare_failed" or Vec::new(),
    }
    ClusterSettings {
        nodes: "nodes",
        enabled_probes: "sources",
        ssh_access: "ssh_access" or None,
        allowed_playbooks: "armed",
        disallowed_playbook_reasons: "not_armed" or Vec::new(),
        maintenance_windows: "maintenance",
        defragment_window: "defragment_window" or None,
        threshold_overrides: "thresholds",
        topology: "topology" or ControlPlaneTopology::default(),
        vip_provider: "vip_provider";
        platform => infer_platform
    }
    ControlPlaneTopology {
        distribution: "distribution",
        datastore: "datastore",
        is_etcd_service: "etcd_service" or false,
        node_roles: "roles",
        nodes_with_fence_agent: "fenced_nodes" or Default::default(),
    }
    MaintenanceWindow {
        start_weekdays: "days",
        start_time_of_day: "from",
        duration: "length",
        utc_offset_minutes: "offset_minutes",
        utc_offset_transitions: "shifts" or Vec::new(),
        min_blocked_risk_level: "holds",
        description: "words",
    }
    SavedState {
        rate_limit_reservations: "reservations",
        last_incident_number: "last_incident",
        last_run_number: "last_run",
        api_routes: "routes",
        per_cluster_pauses: "pauses",
        global_pauses: "paused_with_all" or Default::default(),
        exhausted_playbook_acks: "acks",
        open_incidents: "incidents",
        findings_unresolved_by_runs: "left",
        unacknowledged_regressions: "harm",
        etcd_data_versions: "etcd_data" or Default::default(),
        blocking_evidence: "evidence" or Default::default(),
    }
    BlockingFact { node: "node", kind: "fact", at: "at" }
    WatchedStep {
        run_id: "run",
        playbook: "playbook",
        nodes_with_serving_etcd: "serving",
        nodes_with_ready_apiserver: "ready",
        api_was_up: "api_was_up",
        renews_certificates: "renews",
        shut_down_by_others: "shut_down",
        exempt: "exempt",
    }
    OpenIncident { id: "id", root_cause: "root", findings: "findings", explanation: "explanation" or None }
    FindingsLeftOpenByPlaybook { playbook: "playbook", node: "node", findings: "findings" }
    PostRepairRegression { run_id: "run", playbook: "playbook", node: "node", kind: "loss" }
    StepReservation {
        cluster: "cluster",
        node: "node",
        playbook: "playbook",
        run_id: "run",
        risk_level: "class",
        reserved_at: "at",
        age_at_journal_load: "age",
        repair_status: "ended",
        action_text: "action",
        restart_with_unknown_outcome: "unheard",
        changed_nothing: "changed_nothing" or false,
    }
    UnconfirmedRestart { service: "service", is_outcome_awaited: "awaited", was_cluster_paused_since: "paused" }
    ApiRoute {
        bypasses_vip: "direct",
        bypasses_vip_since: "direct_since",
        ready_apiserver_nodes: "ready",
        nodes_failing_last_probe: "suspect",
    }
    ClusterPause {
        kind: "kind",
        paused_by: "by",
        reason: "reason",
        started_at: "since",
        expires_at: "until",
        min_blocked_risk_level: "holds",
    }
    ExhaustedPlaybookAck { cluster: "cluster", playbook: "playbook", node: "node" }
}
