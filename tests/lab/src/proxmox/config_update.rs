//! VM configuration updates that apply immediately: CPU shares, the CPU limit, and metadata. Anything that would need a
//! restart or a device is rejected, with a message that identifies the mock as its source.

use std::sync::Arc;

use serde_json::{Map, Value};

use super::ProxmoxCluster;
use super::inventory::{GuestKind, ProxmoxGuest};
use super::request::ProxmoxRequestContext;
use super::response::{ProxmoxHttpError, ProxmoxResponse};

/// Parameters that are not configuration keys.
const CONTROL_PARAMS: [&str; 4] = ["background_delay", "delete", "digest", "skiplock"];
/// The range of `cpuunits`.
const CPU_UNITS_RANGE: std::ops::RangeInclusive<u64> = 1..=262_144;
/// The effective maximum under cgroup v2.
const MAX_CPU_UNITS_V2: u64 = 10_000;

/// A requested configuration update.
#[derive(Clone, Debug, Default)]
struct VmConfigUpdate {
    set: Map<String, Value>,
    delete: Vec<String>,
    digest: Option<String>,
}

impl ProxmoxRequestContext {
    /// Applies the update before responding.
    pub(super) async fn update_config(&self, vm_id: u64) -> Result<ProxmoxResponse, ProxmoxHttpError> {
        let update = self.parse_update(vm_id)?;
        self.cluster.apply_config_update(vm_id, update).await.map_err(ProxmoxHttpError::internal)?;
        Ok(Value::Null.into())
    }

    /// Applies the update in a task.
    pub(super) fn update_config_async(&self, vm_id: u64) -> Result<ProxmoxResponse, ProxmoxHttpError> {
        let update = self.parse_update(vm_id)?;
        let cluster = Arc::clone(&self.cluster);
        let task_id = cluster.tasks.begin(self.target_host, "qmconfig", vm_id, &self.caller);
        let response = Value::from(task_id.clone()).into();
        tokio::spawn(async move {
            let result = cluster.apply_config_update(vm_id, update).await;
            cluster.tasks.finish(&task_id, result);
        });
        Ok(response)
    }

    fn parse_update(&self, vm_id: u64) -> Result<VmConfigUpdate, ProxmoxHttpError> {
        let guest = self.guest_on_target_host(GuestKind::Qemu, vm_id)?;
        if self.parameters.get("skiplock").is_some_and(|value| value != "0") {
            return Err(ProxmoxHttpError::invalid_parameter("skiplock", "Only root may use this option."));
        }
        let mut update = VmConfigUpdate { digest: self.parameters.get("digest").cloned(), ..VmConfigUpdate::default() };
        for (key, text) in self.parameters.iter().filter(|(key, _)| !CONTROL_PARAMS.contains(&key.as_str())) {
            update.set.insert(key.clone(), self.parse_value(key, text)?);
        }
        let delete = self.parameters.get("delete").map(String::as_str).unwrap_or_default();
        update.delete = delete.split([',', ';', ' ']).filter(|key| !key.is_empty()).map(str::to_owned).collect();
        if update.set.is_empty() && update.delete.is_empty() {
            return Err(ProxmoxHttpError::internal("no options specified"));
        }
        for key in update.set.keys().chain(&update.delete) {
            let privilege = required_privilege(key)?;
            self.inventory.access_control.require_any_privilege(
                &self.caller,
                &format!("/vms/{vm_id}"),
                &[privilege],
            )?;
        }
        // Checked here, and again when the update is applied.
        check_applicable(guest, &update).map_err(ProxmoxHttpError::internal)?;
        if self.inventory.has_quorum {
            Ok(update)
        } else {
            Err(ProxmoxHttpError::internal("cluster not ready - no quorum?"))
        }
    }

    fn parse_value(&self, key: &str, text: &str) -> Result<Value, ProxmoxHttpError> {
        match key {
            "cpuunits" => {
                let cpu_units = self.integer_param(key)?.unwrap_or_default();
                if cpu_units < *CPU_UNITS_RANGE.start() {
                    return Err(ProxmoxHttpError::invalid_parameter(
                        key,
                        format!("value must have a minimum value of {}", CPU_UNITS_RANGE.start()),
                    ));
                }
                if cpu_units > *CPU_UNITS_RANGE.end() {
                    return Err(ProxmoxHttpError::invalid_parameter(
                        key,
                        format!("value must have a maximum value of {}", CPU_UNITS_RANGE.end()),
                    ));
                }
                let max = if self.cluster.resource_usage_source.cgroup_version() == 2 {
                    MAX_CPU_UNITS_V2
                } else {
                    *CPU_UNITS_RANGE.end()
                };
                Ok(cpu_units.min(max).into())
            }
            "cpulimit" => {
                let type_error = |_| {
                    ProxmoxHttpError::invalid_parameter(key, format!("type check ('number') failed - got '{text}'"))
                };
                text.parse::<f64>().map(Value::from).map_err(type_error)
            }
            "onboot" => Ok(u64::from(["1", "on", "yes", "true"].contains(&text)).into()),
            _ => Ok(text.into()),
        }
    }
}

/// Returns the privilege required to change a key.
fn required_privilege(key: &str) -> Result<&'static str, ProxmoxHttpError> {
    match key {
        "cpuunits" | "cpulimit" => Ok("VM.Config.CPU"),
        "onboot" | "name" | "description" | "tags" => Ok("VM.Config.Options"),
        "lock" => Err(ProxmoxHttpError::internal("only root can set 'lock' config")),
        _ => Err(ProxmoxHttpError::internal(format!(
            "the lab's Proxmox changes cpuunits, cpulimit, onboot, name, description and tags, and not {key}"
        ))),
    }
}

fn check_applicable(guest: &ProxmoxGuest, update: &VmConfigUpdate) -> Result<(), String> {
    if update.digest.as_ref().is_some_and(|digest| *digest != guest.config_digest()) {
        return Err("checksum mismatch (file change by other user?)".to_owned());
    }
    guest.config_str("lock").map_or(Ok(()), |lock| Err(format!("VM is locked ({lock})")))
}

impl ProxmoxCluster {
    async fn apply_config_update(self: &Arc<Self>, vm_id: u64, update: VmConfigUpdate) -> Result<(), String> {
        let _guard = self.lock_guest(vm_id).await?;
        check_applicable(&self.load_guest(vm_id)?, &update)?;
        let change = move |guest: &mut ProxmoxGuest| {
            guest.config.extend(update.set);
            for key in &update.delete {
                guest.config.remove(key);
            }
        };
        self.update_guest(vm_id, change).await
    }
}
