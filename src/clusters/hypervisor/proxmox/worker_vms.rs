//! Finds the virtual machine of a worker. Its host and state come from the cached inventory.

use defib_engine::observation::WorkerVm;
use defib_system::timeout_clock::StallExcludingInstant;

use super::ProxmoxDriver;
use super::api::{self, VmRef};
use super::inventory::ProxmoxClusterInventory;
use super::stop_cause::find_stop_initiator;
use super::vm_probe::parse_vm_state;

impl ProxmoxDriver {
    /// `with_details` also queries who stopped the VM, or how long it waits for a CPU.
    pub(super) async fn find_worker_vm(
        &self,
        name: &str,
        uuid: Option<&str>,
        with_details: bool,
        deadline: StallExcludingInstant,
    ) -> Option<WorkerVm> {
        let bypass_cache = false;
        let inventory = self.current_inventory(bypass_cache, deadline).await.ok()?;
        let guest = self.find_worker_guest(&inventory, name, uuid, deadline).await?;
        let id = guest.id;
        let host = guest.host.as_str();
        let mut vm = WorkerVm { id, host: host.to_owned(), state: parse_vm_state(&guest.state), ..WorkerVm::default() };
        if with_details && vm.state.is_off() {
            // Without `Sys.Audit` the task list is empty, as if nobody had stopped the VM.
            let permissions = self.client.token_permissions(deadline).await.ok()?;
            let (vm_tasks, host_tasks) = tokio::join!(
                self.client.recent_tasks(host, Some(id), deadline),
                self.client.recent_tasks(host, None, deadline)
            );
            if let Ok(vm_tasks) = vm_tasks
                && let Ok(host_tasks) = host_tasks
                && permissions.read_token.has_privilege("Sys.Audit", &format!("/nodes/{host}"))
            {
                vm.stopped_by = Some(find_stop_initiator(&vm_tasks, &host_tasks, guest.ha_state.as_deref()));
            }
        } else if with_details && inventory.is_host_cpu_busy(host) {
            let status = self.client.vm_status(VmRef { host, id }, deadline).await.ok().flatten();
            vm.pressure_cpu_percent = status.and_then(|status| status.pressure_cpu_percent);
        }
        Some(vm)
    }

    /// Returns the only VM with this UUID, or else the only one with this name.
    async fn find_worker_guest<'a>(
        &self,
        inventory: &'a ProxmoxClusterInventory,
        name: &str,
        uuid: Option<&str>,
        deadline: StallExcludingInstant,
    ) -> Option<&'a api::ProxmoxGuest> {
        let single = |mut found: Vec<&'a api::ProxmoxGuest>| if found.len() == 1 { found.pop() } else { None };
        let identities = self.load_vm_identities(inventory, deadline).await.unwrap_or_default();
        let has_uuid = |guest: &&api::ProxmoxGuest| {
            uuid.is_some() && identities.get(&guest.id).and_then(|identity| identity.uuid.as_deref()) == uuid
        };
        single(inventory.vms().filter(has_uuid).collect())
            .or_else(|| single(inventory.vms().filter(|guest| guest.name.as_deref() == Some(name)).collect()))
    }
}
