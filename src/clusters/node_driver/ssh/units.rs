//! Parses the node script's `services` response: a header, and the output of `systemctl show`.

use defib_engine::observation::{NodeService, NodeServices, ProbeFailure, ServiceRole, ServiceState};
use defib_engine::platform::Platform;
use defib_engine::platform::systemd::{self, ETCD_POD_ID, ROLES_BY_ID};
use defib_formats::sanitize::sanitize_server_text;

use super::responses::{missing_field, number_for_key, value_for_key};

/// A unit in a crash loop is briefly active after each automatic restart.
const MIN_UPTIME_AFTER_RESTART_S: f64 = 3.0;
/// A restarted unit that has been starting for longer is waiting for something, such as etcd quorum.
const MAX_FAILING_START_S: f64 = 60.0;
/// These units never reach their start limit, so they fail only by an unclean exit after `systemctl stop`.
const ALWAYS_RESTARTED_UNITS: [&str; 4] =
    ["kubelet.service", "containerd.service", "k3s.service", "rke2-server.service"];
// The script reports each health check as curl's exit code.
pub(super) const CURL_HTTP_ERROR: &str = "22";
pub(super) const CURL_TIMEOUT: &str = "28";

/// Returns the services that the node uses. The message of a failed service is empty if its log may have the cause.
///
/// # Errors
/// The output is not such a response.
pub fn parse_services(output: &str, platform: Platform) -> Result<NodeServices, ProbeFailure> {
    let uptime_s: f64 = number_for_key(output, "uptime").ok_or_else(|| missing_field("uptime"))?;
    let mut services = Vec::new();
    for (id, role) in ROLES_BY_ID {
        let Some(unit) = output.split("\n\n").find(|unit| value_for_key(unit, "Id") == Some(id)) else { continue };
        if is_in_use(unit, id, role, platform) {
            let is_healthy = parse_health(output, id, role);
            let state = match parse_state(unit, id, uptime_s) {
                // k3s and RKE2 become active only once the API server is ready.
                ServiceState::Starting if is_healthy == Some(true) => ServiceState::Running,
                state => state,
            };
            let last_event_message = describe_result(unit);
            let restart_count = number_for_key(unit, "NRestarts");
            services.push(NodeService {
                is_healthy,
                restart_count,
                last_event_message,
                ..systemd::new_service(id, state)
            });
        }
    }
    // With a static pod manifest, etcd is not a unit. The response has `process` if any process is named etcd, which
    // may be a workload's. So only its absence proves something.
    if value_for_key(output, "manifest") == Some("etcd") {
        services.retain(|service| service.role != ServiceRole::Etcd);
        if value_for_key(output, "process").is_none() {
            services.push(systemd::new_service(ETCD_POD_ID, ServiceState::Failed));
        }
    }
    Ok(NodeServices {
        os_version: sanitize_server_text(value_for_key(output, "kernel").unwrap_or_default()),
        services,
        forces_new_etcd_cluster: value_for_key(output, "force_new_cluster").is_some(),
    })
}

/// Whether the unit belongs to the control plane. A package may be installed without being used.
fn is_in_use(unit: &str, id: &str, role: ServiceRole, platform: Platform) -> bool {
    let has = |key, value| value_for_key(unit, key) == Some(value);
    let is_enabled = has("UnitFileState", "enabled");
    match role {
        _ if has("LoadState", "not-found") => false,
        ServiceRole::Kubelet | ServiceRole::K3sServer => platform.kubelet_unit() == Some(id),
        // k3s and RKE2 have their own runtime.
        ServiceRole::PodContainerRuntime if platform != Platform::Kubeadm => false,
        // Debian enables keepalived, but skips its start until it has a configuration.
        ServiceRole::Keepalived if has("ActiveState", "inactive") => is_enabled && has("ConditionResult", "yes"),
        _ => is_enabled || has("ActiveState", "active"),
    }
}

fn parse_state(unit: &str, id: &str, uptime_s: f64) -> ServiceState {
    let text = |key| value_for_key(unit, key).unwrap_or_default();
    let was_restarted = number_for_key::<u64>(unit, "NRestarts").is_some_and(|count| count > 0);
    let running_s = uptime_s - number_for_key(unit, "ExecMainStartTimestampMonotonic").unwrap_or(0.0) / 1e6;
    match text("ActiveState") {
        "active" if was_restarted && running_s < MIN_UPTIME_AFTER_RESTART_S => ServiceState::Restarting,
        "active" | "reloading" | "refreshing" => ServiceState::Running,
        "activating"
            if was_restarted && running_s < MAX_FAILING_START_S || text("SubState").starts_with("auto-restart") =>
        {
            ServiceState::Restarting
        }
        "activating" => ServiceState::Starting,
        "deactivating" => ServiceState::Stopping,
        "failed" if !ALWAYS_RESTARTED_UNITS.contains(&id) && text("Result") != "timeout" => ServiceState::Failed,
        "failed" | "inactive" => ServiceState::Stopped,
        _ => ServiceState::Other,
    }
}

/// Describes an exit that the unit's log cannot explain.
fn describe_result(unit: &str) -> String {
    match (value_for_key(unit, "Result"), number_for_key::<u8>(unit, "ExecMainStatus")) {
        (Some("signal"), Some(signal)) => format!("killed by signal {signal}"),
        (Some("oom-kill"), _) => "OOM-killed".to_owned(),
        _ => String::new(),
    }
}

/// A refused connection proves nothing, because the kubelet's port and containerd's socket are configurable.
fn parse_health(output: &str, id: &str, role: ServiceRole) -> Option<bool> {
    if id == "containerd.service" {
        // A working gRPC server rejects the HTTP/1 request at once.
        return (value_for_key(output, "containerd_health")? == CURL_TIMEOUT).then_some(false);
    }
    match (role, value_for_key(output, "kubelet_health")?) {
        (ServiceRole::Kubelet | ServiceRole::K3sServer, "0") => Some(true),
        (ServiceRole::Kubelet | ServiceRole::K3sServer, CURL_HTTP_ERROR | CURL_TIMEOUT) => Some(false),
        _ => None,
    }
}
