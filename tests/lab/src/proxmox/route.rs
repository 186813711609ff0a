//! The API routes of the mock Proxmox, with the privileges that each requires and the daemon that serves it.

use super::inventory::GuestKind;
use super::vm_operation::PowerOperation;

/// An API route, parsed from a request's method and path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ProxmoxRoute {
    Version,
    Permissions,
    Cluster(ClusterRoute),
    Hosts,
    /// A route under `/nodes/NAME`, with the host name from the path.
    Host(String, HostRoute),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClusterRoute {
    Status,
    Resources,
    Tasks,
    HaStatus,
    HaResources,
    /// The status of the external quorum device.
    Qdevice,
    GuestsWithoutBackup,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HostRoute {
    Status,
    Version,
    Subscription,
    Replication,
    Storages,
    Guests(GuestKind),
    Tasks,
    TaskStatus(String),
    TaskLog(String),
    Guest(GuestKind, u64, GuestRoute),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GuestRoute {
    CurrentStatus,
    Config,
    PendingConfig,
    Power(PowerOperation),
    /// Updates the configuration synchronously.
    UpdateConfig,
    /// Updates the configuration in a task.
    UpdateConfigAsync,
}

/// The privileges that allow changing some part of a configuration.
const CONFIG_PRIVILEGES: [&str; 8] = [
    "VM.Config.Disk",
    "VM.Config.CDROM",
    "VM.Config.CPU",
    "VM.Config.Memory",
    "VM.Config.Network",
    "VM.Config.HWType",
    "VM.Config.Options",
    "VM.Config.Cloudinit",
];

impl ProxmoxRoute {
    /// Parses a method and path segments. Returns `None` for routes that the mock does not implement.
    pub(super) fn parse(method: &str, path: &[&str]) -> Option<Self> {
        match (method, path) {
            ("GET", ["version"]) => Some(Self::Version),
            ("GET", ["access", "permissions"]) => Some(Self::Permissions),
            ("GET", ["nodes"]) => Some(Self::Hosts),
            (_, ["nodes", name, rest @ ..]) => Some(Self::Host((*name).to_owned(), HostRoute::parse(method, rest)?)),
            ("GET", ["cluster", rest @ ..]) => Some(Self::Cluster(ClusterRoute::parse(rest)?)),
            _ => None,
        }
    }

    /// Returns the ACL path and the privileges of which one is required, or `None` if the response is filtered instead.
    pub(super) fn required_privileges(&self) -> Option<(String, &'static [&'static str])> {
        const AUDIT: &[&str] = &["Sys.Audit"];
        match self {
            Self::Cluster(ClusterRoute::Resources | ClusterRoute::Tasks) => None,
            Self::Cluster(_) => Some(("/".to_owned(), AUDIT)),
            Self::Host(name, HostRoute::Status) => Some((format!("/nodes/{name}"), AUDIT)),
            Self::Host(_, HostRoute::Guest(_, vm_id, route)) => {
                let privileges: &[&str] = match route {
                    GuestRoute::CurrentStatus | GuestRoute::Config | GuestRoute::PendingConfig => &["VM.Audit"],
                    GuestRoute::Power(_) => &["VM.PowerMgmt"],
                    GuestRoute::UpdateConfig | GuestRoute::UpdateConfigAsync => &CONFIG_PRIVILEGES,
                };
                Some((format!("/vms/{vm_id}"), privileges))
            }
            _ => None,
        }
    }

    /// Returns whether `pvedaemon`, which runs as root, serves the route, rather than the unprivileged `pveproxy`.
    pub(super) fn needs_root_daemon(&self) -> bool {
        match self {
            Self::Cluster(route) => matches!(route, ClusterRoute::Status | ClusterRoute::GuestsWithoutBackup),
            Self::Host(_, HostRoute::Guest(_, _, GuestRoute::Config | GuestRoute::PendingConfig)) => false,
            Self::Host(_, route) => {
                matches!(
                    route,
                    HostRoute::Guest(..) | HostRoute::Guests(_) | HostRoute::TaskStatus(_) | HostRoute::TaskLog(_)
                )
            }
            _ => false,
        }
    }
}

impl ClusterRoute {
    fn parse(path: &[&str]) -> Option<Self> {
        match path {
            ["status"] => Some(Self::Status),
            ["resources"] => Some(Self::Resources),
            ["tasks"] => Some(Self::Tasks),
            ["ha", "status", "current"] => Some(Self::HaStatus),
            ["ha", "resources"] => Some(Self::HaResources),
            ["config", "qdevice"] => Some(Self::Qdevice),
            ["backup-info", "not-backed-up"] => Some(Self::GuestsWithoutBackup),
            _ => None,
        }
    }
}

impl HostRoute {
    fn parse(method: &str, path: &[&str]) -> Option<Self> {
        match (method, path) {
            ("GET", ["status"]) => Some(Self::Status),
            ("GET", ["version"]) => Some(Self::Version),
            ("GET", ["subscription"]) => Some(Self::Subscription),
            ("GET", ["replication"]) => Some(Self::Replication),
            ("GET", ["storage"]) => Some(Self::Storages),
            ("GET", ["tasks"]) => Some(Self::Tasks),
            ("GET", ["tasks", task_id, "status"]) => Some(Self::TaskStatus((*task_id).to_owned())),
            ("GET", ["tasks", task_id, "log"]) => Some(Self::TaskLog((*task_id).to_owned())),
            ("GET", ["qemu"]) => Some(Self::Guests(GuestKind::Qemu)),
            ("GET", ["lxc"]) => Some(Self::Guests(GuestKind::Lxc)),
            (_, ["qemu", vm_id, rest @ ..]) => {
                Some(Self::Guest(GuestKind::Qemu, vm_id.parse().ok()?, GuestRoute::parse(method, rest)?))
            }
            // Containers are read-only.
            ("GET", ["lxc", vm_id, rest @ ..]) => {
                Some(Self::Guest(GuestKind::Lxc, vm_id.parse().ok()?, GuestRoute::parse(method, rest)?))
            }
            _ => None,
        }
    }
}

impl GuestRoute {
    fn parse(method: &str, path: &[&str]) -> Option<Self> {
        match (method, path) {
            ("GET", ["status", "current"]) => Some(Self::CurrentStatus),
            ("GET", ["config"]) => Some(Self::Config),
            ("GET", ["pending"]) => Some(Self::PendingConfig),
            ("PUT", ["config"]) => Some(Self::UpdateConfig),
            ("POST", ["config"]) => Some(Self::UpdateConfigAsync),
            ("POST", ["status", operation]) => PowerOperation::from_path_segment(operation).map(Self::Power),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_route_from_method_and_path() {
        let parse = |method: &str, path: &str| ProxmoxRoute::parse(method, &path.split('/').collect::<Vec<_>>());
        assert_eq!(parse("GET", "cluster/ha/status/current"), Some(ProxmoxRoute::Cluster(ClusterRoute::HaStatus)));
        let reset = parse("POST", "nodes/pve1/qemu/101/status/reset").unwrap();
        assert_eq!(reset.required_privileges(), Some(("/vms/101".to_owned(), &["VM.PowerMgmt"][..])));
        assert!(reset.needs_root_daemon());
        assert!(!parse("GET", "nodes/pve1/qemu/101/config").unwrap().needs_root_daemon());
        for (method, path) in [("POST", "version"), ("GET", "nodes/pve1/qemu/101/status/reset"), ("HEAD", "version")] {
            assert_eq!(parse(method, path), None);
        }
    }
}
