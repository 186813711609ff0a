//! Which virtual machine a node is: the one whose UUID is the same as in the machine's firmware.
//!
//! defib reads the configuration of each machine once, because only the configuration contains the UUID. defib's own
//! configuration may name a machine by its id instead. defib uses this id unless the UUIDs differ. For a dead node the
//! UUID is still in etcd, where Kubernetes keeps it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use defib_base::awake_time::{AwakeInstant, timeout_at};
use defib_engine::observation::{ProbeFailure, TimeoutStage};
use tokio::task::JoinSet;

use super::api::{Guest as Machine, GuestKind, Vm, VmConfig, WATCH};
use super::own::Own;
use super::round::Round;
use super::{CLOSE_SERVES, Datacenter, Guest, unknown};
use crate::client::Trouble;

/// The deadline for the UUID. The answer takes milliseconds, and a machine that hangs must not take the time of the
/// other requests.
const UUID_WITHIN: Duration = Duration::from_millis(500);

/// An operator may change a share at any time. Each round reads one configuration again that is at least this old.
const READ_AGAIN_AFTER: Duration = Duration::from_secs(10 * 60);

/// The parts of a machine's configuration that defib uses.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    read: AwakeInstant,
    pub(super) uuid: Option<String>,
    /// Its share of the processors. None: the default share.
    pub(super) cpu_units: Option<u64>,
    /// Whether defib itself runs in it.
    pub(super) runs_defib: bool,
}

/// The machines whose configuration was read, by id, and the container in which defib may run.
pub(super) type Identities = BTreeMap<u64, Identity>;

impl Identity {
    fn of(config: &VmConfig, own: &Own) -> Identity {
        let (uuid, cpu_units, runs_defib) = (config.uuid.clone(), config.cpu_units, own.is(config));
        Identity { read: AwakeInstant::now(), uuid, cpu_units, runs_defib }
    }
}

impl Datacenter {
    /// The identities of all machines, as far as they could be read by `until`.
    pub(super) async fn identities(&self, round: &Round, until: AwakeInstant) -> Result<Identities, Trouble> {
        let silent = |_| Trouble::from(ProbeFailure::Timeout(TimeoutStage::Response));
        let mut known = timeout_at(until, self.identities.lock()).await.map_err(silent)?;
        let own = self.own.get_or_init(Own::read);
        let asked = |guest: &&Machine| guest.kind == GuestKind::Vm && !guest.template || own.may_be(guest);
        let guests: Vec<&Machine> = round.resources.guests.iter().filter(asked).collect();
        known.retain(|id, _| guests.iter().any(|guest| guest.id == *id));
        let mut old: Vec<_> = known.iter().filter(|(_, one)| one.read.elapsed() > READ_AGAIN_AFTER).collect();
        old.sort_by_key(|(_, one)| std::cmp::Reverse(one.read.elapsed()));
        let again = old.first().map(|(id, _)| **id);
        // The machines of a dead host are read when the host is back.
        let online = |machine: &&Machine| round.host(&machine.host).is_none_or(|host| host.online);
        for machine in guests.iter().copied().filter(online) {
            if known.contains_key(&machine.id) && again != Some(machine.id) {
                continue;
            }
            let (host, id) = (machine.host.as_str(), machine.id);
            let config = match machine.kind {
                GuestKind::Vm => self.client.vm_config(Vm { host, id }, until).await,
                GuestKind::Container => self.client.container_config(host, id, until).await,
            };
            match config {
                Ok(Some(config)) => drop(known.insert(id, Identity::of(&config, own))),
                // The machine is moving.
                Ok(None) => {}
                Err(_) if AwakeInstant::now() < until => {}
                Err(_) => break,
            }
        }
        Ok(known.clone())
    }

    /// Takes a configuration that was read again.
    pub(super) async fn learn(&self, id: u64, config: &VmConfig, until: AwakeInstant) {
        if let Ok(mut known) = timeout_at(until, self.identities.lock()).await {
            known.insert(id, Identity::of(config, self.own.get_or_init(Own::read)));
        }
    }
}

impl Guest {
    /// The id of this node's machine.
    pub(super) async fn id(&self, round: &Round, closely: bool, until: AwakeInstant) -> Result<u64, Trouble> {
        let uuid = self.uuid(closely, until).await;
        let all = self.datacenter.identities(round, until).await?;
        let has_uuid = |id: u64| all.get(&id).and_then(|one| one.uuid.as_ref());
        let id = match (self.node.vm, uuid) {
            (Some(id), _) if round.machine(id).is_none() => {
                return Err(self.not_found(&format!("no VM {id}"), until).await);
            }
            (Some(id), Some(uuid)) if has_uuid(id).is_some_and(|its| *its != uuid) => {
                let node = &self.node.name;
                return Err(unknown(format!("VM {id} is another machine than {node}. Correct `vm` in defib.yaml")));
            }
            (Some(id), _) => id,
            (None, Some(uuid)) => self.with(&uuid, &all, round, until).await?,
            (None, None) => {
                let node = &self.node.name;
                return Err(unknown(format!(
                    "defib cannot tell which VM {node} is: neither its Talos nor etcd gives its UUID. Set `vm` for this node in defib.yaml"
                )));
            }
        };
        self.datacenter.nodes().insert(id, self.node.cluster.clone());
        Ok(id)
    }

    /// The only machine with this UUID.
    async fn with(
        &self,
        uuid: &str,
        all: &BTreeMap<u64, Identity>,
        round: &Round,
        until: AwakeInstant,
    ) -> Result<u64, Trouble> {
        let found: Vec<u64> =
            all.iter().filter(|(_, one)| one.uuid.as_deref() == Some(uuid)).map(|(id, _)| *id).collect();
        let (node, unread) =
            (&self.node.name, round.machines().filter(|machine| !all.contains_key(&machine.id)).count());
        match found.as_slice() {
            [_, _, ..] => {
                let found: Vec<String> = found.iter().map(ToString::to_string).collect();
                let found = found.join(" and ");
                Err(unknown(format!("the VMs {found} have the same UUID. Set `vm` for {node} in defib.yaml")))
            }
            // A machine that is off may be the copy of a machine that is not read yet.
            [id] if unread == 0
                || round.machine(*id).is_some_and(|machine| machine.state == "running")
                || self.known().found.as_ref() == Some(&(uuid.to_owned(), *id)) =>
            {
                self.known().found = Some((uuid.to_owned(), *id));
                Ok(*id)
            }
            _ if unread > 0 => Err(unknown(format!(
                "defib cannot tell yet which VM {node} is: the configurations of {unread} VMs are not read. Set `vm` for {node} in defib.yaml"
            ))),
            _ => Err(self.not_found(&format!("no VM with the UUID of {node} ({uuid})"), until).await),
        }
    }

    /// The error for a machine that is missing, or that defib's token may not see.
    async fn not_found(&self, what: &str, until: AwakeInstant) -> Trouble {
        let beneath = &self.datacenter;
        let lacks = beneath.client.rights(until).await.map(|(watch, _)| watch.lacks(WATCH, "/")).unwrap_or_default();
        let lacks = if lacks.is_empty() {
            String::new()
        } else {
            format!(". Its token lacks {} on /: defib credentials proxmox", lacks.join(" and "))
        };
        unknown(format!("{} has {what}{lacks}", beneath.name))
    }

    /// The UUID of the node's machine: the current answer, or else the earlier one.
    async fn uuid(&self, closely: bool, until: AwakeInstant) -> Option<String> {
        let known = self.known().uuid.clone();
        if let Some((_, uuid)) = known.as_ref().filter(|(at, _)| !closely && at.elapsed() < CLOSE_SERVES) {
            return Some(uuid.clone());
        }
        let within = (until.saturating_duration_since(AwakeInstant::now()) / 4).min(UUID_WITHIN);
        let talos = match &self.node.talos {
            Some(talos) => talos.system_uuid(within).await.ok(),
            None => None,
        };
        let told = match talos {
            Some(uuid) => Some(uuid),
            None => self.kept_uuid(within).await,
        };
        if let Some(uuid) = &told {
            self.known().uuid = Some((AwakeInstant::now(), uuid.clone()));
        }
        told.or(known.map(|(_, uuid)| uuid))
    }

    /// The UUID in Kubernetes' node object, from the first etcd member that answers.
    async fn kept_uuid(&self, within: Duration) -> Option<String> {
        let mut asked = JoinSet::new();
        for member in &self.node.members {
            let (member, node) = (Arc::clone(member), self.node.name.clone());
            asked.spawn(async move { member.system_uuid(&node, within).await });
        }
        while let Some(answer) = asked.join_next().await {
            // If the firmware has no UUID, a kubelet writes the id of its operating system, without dashes.
            if let Ok(Ok(Some(uuid))) = answer
                && uuid.contains('-')
            {
                return Some(uuid);
            }
        }
        None
    }
}
