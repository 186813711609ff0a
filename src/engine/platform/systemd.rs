//! The services of a node that defib reaches over SSH: systemd units, and etcd as a static pod.
//!
//! Recordings store only a service's ID and state name, so the role and the state must follow from those.

use crate::observation::{NodeService, ServiceRole, ServiceState};

/// The ID under which a stopped etcd is listed if no unit runs etcd.
pub const ETCD_POD_ID: &str = "etcd.yaml";

/// The unit of an etcd that is not a static pod.
pub const ETCD_UNIT: &str = "etcd.service";

/// CRI-O precedes containerd, because a node with both runs containerd only for Docker.
pub const ROLES_BY_ID: [(&str, ServiceRole); 9] = [
    ("kubelet.service", ServiceRole::Kubelet),
    ("rke2-server.service", ServiceRole::Kubelet),
    ("k3s.service", ServiceRole::K3sServer),
    ("crio.service", ServiceRole::PodContainerRuntime),
    ("containerd.service", ServiceRole::PodContainerRuntime),
    (ETCD_UNIT, ServiceRole::Etcd),
    (ETCD_POD_ID, ServiceRole::Etcd),
    ("haproxy.service", ServiceRole::Haproxy),
    ("keepalived.service", ServiceRole::Keepalived),
];

const STATE_NAMES: [(&str, ServiceState); 6] = [
    ("starting", ServiceState::Starting),
    ("running", ServiceState::Running),
    ("stopping", ServiceState::Stopping),
    ("restarting", ServiceState::Restarting),
    ("stopped", ServiceState::Stopped),
    ("failed", ServiceState::Failed),
];

/// Returns `None` for a service that defib does not monitor over SSH.
pub fn role_of(id: &str) -> Option<ServiceRole> {
    ROLES_BY_ID.iter().find(|(known, _)| *known == id).map(|(_, role)| *role)
}

pub fn state_from_name(name: &str) -> ServiceState {
    STATE_NAMES.iter().find(|(known, _)| *known == name).map(|(_, state)| *state).unwrap_or_default()
}

/// Returns a service without a health check result or a message.
pub fn new_service(id: &str, state: ServiceState) -> NodeService {
    let state_name = STATE_NAMES.iter().find(|(_, known)| *known == state).map_or("unknown", |(name, _)| name);
    let role = role_of(id).unwrap_or_default();
    NodeService { id: id.to_owned(), role, state, state_name: state_name.to_owned(), ..NodeService::default() }
}
