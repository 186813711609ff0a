//! Cluster-wide endpoints: members, resources, permissions, tasks, and high availability.
//!
//! A host responds from the last broadcast statistics (`statistics`), so it may report a dead host's data as if it were
//! alive. Only that host's own `online` and `status` fields are current.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::inventory::{GuestKind, HaResource, ProxmoxGuest};
use super::request::ProxmoxRequestContext;
use super::response::{ProxmoxHttpError, ProxmoxResponse};
use super::task::MockProxmoxTask;
use crate::lab::now_unix_ms;
use crate::layout::LabHypervisorHost;

const CLUSTER_NAME: &str = "lab";
/// The paths that the API lists for every caller with a privilege there.
const STANDARD_PATHS: [&str; 8] = ["/", "/access", "/access/groups", "/nodes", "/pool", "/sdn", "/storage", "/vms"];

impl ProxmoxRequestContext {
    /// Returns the caller's privileges by path.
    pub(super) fn caller_permissions(&self) -> Result<ProxmoxResponse, ProxmoxHttpError> {
        let access = &self.inventory.access_control;
        let principal = self.parameters.get("userid").unwrap_or(&self.caller);
        if *principal != self.caller && principal.split('!').next() != Some(&self.caller) {
            access.require_any_privilege(&self.caller, "/access", &["Sys.Audit"])?;
        }
        let granted = access.acl.iter().map(|grant| grant.path.as_str());
        let paths: BTreeSet<&str> = match self.parameters.get("path") {
            Some(path) => BTreeSet::from([path.as_str()]),
            None => STANDARD_PATHS.into_iter().chain(granted).collect(),
        };
        let mut permissions = Map::new();
        for path in paths {
            let privileges = access.privileges(principal, path);
            if !privileges.is_empty() {
                let row: Map<String, Value> = privileges
                    .into_iter()
                    .map(|(privilege, propagate)| (privilege, u64::from(propagate).into()))
                    .collect();
                permissions.insert(path.to_owned(), row.into());
            }
        }
        Ok(Value::Object(permissions).into())
    }

    /// The cluster and its members.
    pub(super) fn cluster_status(&self) -> Value {
        let cluster = json!({
            "id": "cluster",
            "name": CLUSTER_NAME,
            "nodes": LabHypervisorHost::ALL.len(),
            "quorate": u64::from(self.inventory.has_quorum),
            "type": "cluster",
            "version": 2,
        });
        let members = LabHypervisorHost::ALL.into_iter().zip(1..).map(|(host, number)| {
            json!({
                "id": format!("node/{host}"),
                "ip": self.cluster.host_server(host).address,
                "level": "",
                "local": u64::from(host == self.receiving_host),
                "name": host,
                "nodeid": number,
                "online": u64::from(self.inventory.is_reachable(host)),
                "type": "node",
            })
        });
        [cluster].into_iter().chain(members).collect()
    }

    /// Returns all resources with their last broadcast metrics.
    pub(super) fn cluster_resources(&self) -> Result<Value, ProxmoxHttpError> {
        let type_filter = self.parameters.get("type").map(String::as_str);
        if let Some(invalid) = type_filter.filter(|type_filter| !["vm", "storage", "node", "sdn"].contains(type_filter))
        {
            let text = format!("value '{invalid}' does not have a value in the enumeration 'vm, storage, node, sdn'");
            return Err(ProxmoxHttpError::invalid_parameter("type", text));
        }
        let includes = |kind| type_filter.is_none_or(|type_filter| type_filter == kind);
        let mut rows = Vec::new();
        if includes("vm") {
            let visible = |(id, _): &(&u64, &ProxmoxGuest)| self.has_privilege(&format!("/vms/{id}"), "VM.Audit");
            rows.extend(self.inventory.guests.iter().filter(visible).map(|(id, guest)| self.guest_row(*id, guest)));
        }
        if includes("node") {
            rows.extend(LabHypervisorHost::ALL.into_iter().map(|host| {
                let mut row = self.host_row(host);
                row.insert("cgroup-mode".to_owned(), self.cluster.resource_usage_source.cgroup_version().into());
                Value::Object(row)
            }));
        }
        if includes("storage") {
            for host in LabHypervisorHost::ALL {
                rows.extend(self.visible_storages().into_iter().map(|(name, content)| {
                    json!({
                        "id": format!("storage/{host}/{name}"),
                        "storage": name,
                        "node": host,
                        "type": "storage",
                        "plugintype": if name == "local" { "dir" } else { "lvmthin" },
                        "status": "available",
                        "shared": 0,
                        "content": content,
                        "disk": 4_u64 << 30,
                        "maxdisk": 32_u64 << 30,
                    })
                }));
            }
        }
        Ok(rows.into())
    }

    /// Lists the hosts with their certificate fingerprints.
    pub(super) fn list_hosts(&self) -> Vec<Value> {
        let row = |host| {
            let mut row = self.host_row(host);
            row.insert(
                "ssl_fingerprint".to_owned(),
                self.cluster.host_server(host).certificate_fingerprint.clone().into(),
            );
            row.into()
        };
        LabHypervisorHost::ALL.into_iter().map(row).collect()
    }

    /// Lists recent tasks. Without `Sys.Audit` on `/`, a caller sees only its own.
    pub(super) fn cluster_tasks(&self) -> Value {
        let sees_all = self.has_privilege("/", "Sys.Audit");
        let tasks = self.cluster.tasks.all();
        tasks
            .iter()
            .filter(|task| sees_all || task.user == self.caller)
            .map(MockProxmoxTask::cluster_task_list_row)
            .collect()
    }

    pub(super) fn ha_status(&self) -> Value {
        let now_s = now_unix_ms() / 1000;
        let mut rows = vec![
            json!({ "id": "quorum", "type": "quorum", "node": self.receiving_host, "quorate": u64::from(self.inventory.has_quorum),
                "status": if self.inventory.has_quorum { "OK".to_owned() } else { format!("No quorum on node '{}'!", self.receiving_host) } }),
            json!({ "id": "master", "type": "master", "node": LabHypervisorHost::Pve2, "status": "pve2 (active)", "timestamp": now_s }),
        ];
        rows.extend(LabHypervisorHost::ALL.map(|host| {
            json!({ "id": format!("lrm:{host}"), "type": "lrm", "node": host, "status": format!("{host} (idle)"),
                "timestamp": now_s })
        }));
        rows.extend(self.ha_managed_guests().map(|(id, guest, ha)| {
            let state = ha.current_state.as_deref().unwrap_or("queued");
            json!({
                "id": format!("service:vm:{id}"),
                "sid": format!("vm:{id}"),
                "type": "service",
                "node": guest.host,
                "crm_state": ha.current_state,
                "request_state": ha.requested_state,
                "state": state,
                "status": format!("vm:{id} ({}, {state})", guest.host),
                "max_relocate": 1,
                "max_restart": 1,
            })
        }));
        rows.into()
    }

    pub(super) fn ha_resources(&self) -> Value {
        let row = |(id, _, ha): (u64, &ProxmoxGuest, &HaResource)| json!({ "sid": format!("vm:{id}"), "state": ha.requested_state, "type": "vm" });
        self.ha_managed_guests().map(row).collect()
    }

    /// Returns the QDevice status. Without this third vote, two hosts would lose quorum if either failed.
    pub(super) fn qdevice_status() -> Value {
        json!({
            "Algorithm": "Fifty-Fifty split",
            "Model": "Net",
            "QNetd host": "192.0.2.200:5403",
            "State": "Connected",
            "Tie-breaker": "Node with lowest node ID",
        })
    }

    /// Lists all visible guests, because no backup job covers any of them.
    pub(super) fn guests_without_backup(&self) -> Value {
        let visible = |(id, _): &(&u64, &ProxmoxGuest)| self.has_privilege(&format!("/vms/{id}"), "VM.Audit");
        let row = |(id, guest): (&u64, &ProxmoxGuest)| json!({ "vmid": id, "type": guest.kind, "name": guest.name() });
        self.inventory.guests.iter().filter(visible).map(row).collect()
    }

    /// Returns the storages that the caller may see, with their content types. Every host has the same ones.
    pub(super) fn visible_storages(&self) -> Vec<(&'static str, &'static str)> {
        let mut storages = vec![("local", "iso,backup,vztmpl"), ("local-lvm", "rootdir,images")];
        storages.retain(|(name, _)| self.has_privilege(&format!("/storage/{name}"), "Datastore.Audit"));
        storages
    }

    fn ha_managed_guests(&self) -> impl Iterator<Item = (u64, &ProxmoxGuest, &HaResource)> {
        self.inventory.guests.iter().filter_map(|(id, guest)| Some((*id, guest, guest.ha_resource.as_ref()?)))
    }

    fn host_row(&self, host: LabHypervisorHost) -> Map<String, Value> {
        let online = self.inventory.is_reachable(host);
        let mut row = match self.cluster.statistics.host_row(host) {
            Some(metrics) if self.has_privilege(&format!("/nodes/{host}"), "Sys.Audit") => metrics,
            Some(metrics) => {
                Map::from_iter(metrics.get_key_value("level").map(|(key, level)| (key.clone(), level.clone())))
            }
            None => Map::new(),
        };
        let status = match (online, row.is_empty()) {
            (false, _) => "offline",
            (true, true) => "unknown",
            (true, false) => "online",
        };
        if !online {
            row.retain(|key, _| !["uptime", "cpu", "mem", "disk"].contains(&key.as_str()));
        }
        for (key, value) in [
            ("id", json!(format!("node/{host}"))),
            ("node", json!(host)),
            ("type", json!("node")),
            ("status", json!(status)),
        ] {
            row.insert(key.to_owned(), value);
        }
        row
    }

    fn guest_row(&self, id: u64, guest: &ProxmoxGuest) -> Value {
        let mut row = self.cluster.statistics.guest_row(id).unwrap_or_default();
        row.entry("status").or_insert(json!("unknown"));
        let kind = guest.kind.name();
        for (key, value) in [
            ("id", json!(format!("{kind}/{id}"))),
            ("vmid", json!(id)),
            ("node", json!(guest.host)),
            ("type", json!(kind)),
        ] {
            row.insert(key.to_owned(), value);
        }
        for key in ["lock", "tags"] {
            if let Some(value) = guest.config.get(key) {
                row.insert(key.to_owned(), value.clone());
            }
        }
        if let (GuestKind::Qemu, Some(ha)) = (guest.kind, &guest.ha_resource) {
            row.insert("hastate".to_owned(), json!(ha.current_state.as_ref().unwrap_or(&ha.requested_state)));
        }
        row.into()
    }
}
