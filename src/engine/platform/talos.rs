//! Translates Talos's service names, service states and roles into the engine's platform-independent types.
//!
//! The Talos client applies it to responses, and the journal to recordings, which store Talos's names.

use crate::observation::{CredentialInfo, NodeAccessLevel, NodeService, ServiceRole, ServiceState};

/// The start of the event with which Talos reports a crash.
const CRASH_PREFIXES: [&str; 2] = ["Error running ", "Runner "];

/// Sets a service's role and state from its ID, state name and last event.
pub fn with_derived_role_and_state(service: NodeService) -> NodeService {
    let role = match service.id.as_str() {
        "kubelet" => ServiceRole::Kubelet,
        "etcd" => ServiceRole::Etcd,
        "cri" => ServiceRole::PodContainerRuntime,
        "containerd" => ServiceRole::SystemContainerRuntime,
        _ => ServiceRole::Other,
    };
    let has_crashed = CRASH_PREFIXES.iter().any(|prefix| service.last_event_message.starts_with(prefix));
    let state = match service.state_name.as_str() {
        "Waiting" if has_crashed => ServiceState::Restarting,
        "Waiting" => ServiceState::Waiting,
        "Preparing" => ServiceState::Preparing,
        "Initialized" | "Pre" | "Starting" => ServiceState::Starting,
        "Running" => ServiceState::Running,
        "Stopping" => ServiceState::Stopping,
        "Finished" => ServiceState::Stopped,
        "Failed" => ServiceState::Failed,
        _ => ServiceState::Other,
    };
    NodeService { role, state, ..service }
}

/// Sets the node access of a Talos credential from the roles in its certificate. Other credentials get none.
pub fn with_permissions_from_talos_roles(credential: CredentialInfo) -> CredentialInfo {
    let node_api_access_level = access_of_roles(&credential.groups).filter(|_| credential.target_service == "talos");
    CredentialInfo { node_api_access_level, ..credential }
}

/// Returns the most that these Talos roles allow; `None` if there is no role.
pub fn access_of_roles(roles: &[String]) -> Option<NodeAccessLevel> {
    let access_of = |role: &String| {
        let access = [NodeAccessLevel::Admin, NodeAccessLevel::RestartAndReboot]
            .into_iter()
            .find(|access| role_name(*access) == role);
        access.unwrap_or(NodeAccessLevel::Read)
    };
    roles.iter().map(access_of).max()
}

/// Returns the Talos role that grants this access.
pub fn role_name(access: NodeAccessLevel) -> &'static str {
    match access {
        NodeAccessLevel::Read => "os:reader",
        NodeAccessLevel::RestartAndReboot => "os:operator",
        NodeAccessLevel::Admin => "os:admin",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_after_a_crash_counts_as_failed_not_starting() {
        let waiting_after = |event: &str| {
            let service = NodeService { state_name: "Waiting".to_owned(), ..NodeService::default() };
            with_derived_role_and_state(NodeService { last_event_message: event.to_owned(), ..service })
        };
        let crashed = waiting_after("Error running Containerd(etcd), going to restart forever");
        assert!(crashed.has_failed() && !crashed.is_starting_or_stopping());
        let blocked = waiting_after("Waiting for service \"cri\" to be \"up\"");
        assert!(!blocked.has_failed() && blocked.is_starting_or_stopping());
    }

    #[test]
    fn the_strongest_role_decides_the_access() {
        let access = |service: &str, roles: &[&str]| {
            let groups = roles.iter().map(|role| (*role).to_owned()).collect();
            let credential = CredentialInfo { target_service: service.to_owned(), groups, ..CredentialInfo::default() };
            with_permissions_from_talos_roles(credential).node_api_access_level
        };
        assert_eq!(access("talos", &["os:reader", "os:admin"]), Some(NodeAccessLevel::Admin));
        assert_eq!(access("talos", &["os:etcd:backup"]), Some(NodeAccessLevel::Read));
        assert_eq!(access("talos", &[]), None);
        assert_eq!(access("kubernetes", &["os:admin"]), None);
    }
}
