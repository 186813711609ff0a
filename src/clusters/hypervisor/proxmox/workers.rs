//! The virtual machine of a worker. The round that is asked anyway has its host and its state.

use defib_base::awake_time::AwakeInstant;
use defib_engine::observation::WorkerVm;

use super::Datacenter;
use super::api::{self, Vm};
use super::machine::state;
use super::round::Round;
use super::stopped::stopped_by;

impl Datacenter {
    /// See [`Driver::worker`](super::Driver::worker).
    pub(super) async fn worker_vm(
        &self,
        name: &str,
        uuid: Option<&str>,
        closely: bool,
        until: AwakeInstant,
    ) -> Option<WorkerVm> {
        let round = self.round(false, until).await.ok()?;
        let guest = self.find(&round, name, uuid, until).await?;
        let (id, host) = (guest.id, guest.host.as_str());
        let mut vm = WorkerVm { id, host: host.to_owned(), state: state(&guest.state), ..WorkerVm::default() };
        if closely && vm.state.is_off() {
            // Without this right the list of tasks is empty, as if nobody had stopped it.
            let (watch, _) = self.client.rights(until).await.ok()?;
            let (own, all) =
                tokio::join!(self.client.tasks(host, Some(id), until), self.client.tasks(host, None, until));
            let tasks = own.ok().zip(all.ok()).filter(|_| watch.has("Sys.Audit", &format!("/nodes/{host}")));
            vm.stopped_by = tasks.map(|(own, all)| stopped_by(&own, &all, guest.ha.as_deref()));
        } else if closely && round.is_busy(host) {
            let status = self.client.vm(Vm { host, id }, until).await.ok().flatten();
            vm.pressure_cpu_percent = status.and_then(|status| status.pressure_cpu_percent);
        }
        Some(vm)
    }

    /// The only machine with this UUID, or else the only one of this name.
    async fn find<'a>(
        &self,
        round: &'a Round,
        name: &str,
        uuid: Option<&str>,
        until: AwakeInstant,
    ) -> Option<&'a api::Guest> {
        let only = |mut found: Vec<&'a api::Guest>| found.pop().filter(|_| found.is_empty());
        let identities = self.identities(round, until).await.unwrap_or_default();
        let its = |guest: &&api::Guest| {
            uuid.is_some() && identities.get(&guest.id).and_then(|one| one.uuid.as_deref()) == uuid
        };
        only(round.machines().filter(its).collect())
            .or_else(|| only(round.machines().filter(|guest| guest.name.as_deref() == Some(name)).collect()))
    }
}
