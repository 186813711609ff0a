//! Describes a Talos or systemd service that does not work, as the evidence of a finding.

use crate::observation::{NodeService, ServiceRole, ServiceState};
use crate::platform::systemd;

/// States that the service is not running, or that it runs and fails its health check.
pub(crate) fn describe_service_fault(service: &NodeService) -> String {
    let NodeService { id, state_name, .. } = service;
    if id == systemd::ETCD_POD_ID {
        return "the node has no etcd process".to_owned();
    }
    if systemd::role_of(id).is_some() {
        if service.is_running() {
            return format!("{id} is running but failing its health check");
        }
        if service.state == ServiceState::Starting {
            return format!("systemd reports that {id} has not finished starting");
        }
        return format!("systemd reports {id} as {state_name}");
    }
    let state =
        if service.is_running() { "as running but unhealthy".to_owned() } else { format!("in the {state_name} state") };
    match service.role {
        ServiceRole::Kubelet => format!("Talos reports the kubelet {state}"),
        _ => format!("Talos reports the {id} service {state}"),
    }
}

/// Like [`describe_service_fault`], followed by the service's last event or error and its restart count.
pub(crate) fn describe_service_fault_and_cause(service: &NodeService) -> String {
    let mut text = describe_service_fault(service);
    if !service.last_event_message.is_empty() {
        text += &format!(" ({})", service.last_event_message);
    }
    match service.restart_count {
        Some(count @ 2..) if service.has_failed() => format!("{text} after {count} automatic restarts"),
        _ => text,
    }
}
