//! The driver for Proxmox VE.
//!
//! defib asks a Proxmox cluster in rounds. The first node that needs a round starts it, and the answer serves every
//! node of every cluster on that Proxmox cluster. defib looks at a single machine in detail if a caller waits for the
//! answer, if the machine is not simply running, and every 30 s. In between, the rounds give its state. Proxmox's
//! figures have no time stamp. So a figure counts only while the uptime of its host or machine grows.
//!
//! Not here: how defib asks Proxmox (`api`), and what the answers mean (the engine).

mod act;
pub mod api;
mod background;
mod host;
mod identity;
mod machine;
mod own;
mod privileges;
mod round;
mod stopped;
mod workers;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use defib_base::awake_time::AwakeInstant;
use defib_config as config;
use defib_engine::observation::{HypervisorHost, UnknownCause, VirtualMachine, WorkerVm};
use defib_engine::record::StepOutcome;
use tokio::sync::Mutex as Turn;

use self::api::Proxmox;
use self::background::Scan;
use self::host::HostLook;
use self::identity::Identities;
use self::own::Own;
use self::round::Last;
use super::{Answer, Driver, Machine, Node, Order};
use crate::client::Trouble;

/// How long the result of a detailed look is used.
const CLOSE_SERVES: Duration = Duration::from_secs(30);

/// One Proxmox cluster, and its last answers.
#[derive(Debug)]
pub(super) struct Datacenter {
    /// Its name in the configuration.
    name: String,
    client: Proxmox,
    /// Locked during a round, so that all waiting callers get the same answer.
    last: Turn<Option<Last>>,
    /// Locked while the configurations of the machines are read.
    identities: Turn<Identities>,
    /// The last detailed look at each host, by name.
    hosts: Mutex<BTreeMap<String, (AwakeInstant, HostLook)>>,
    /// Whether ZFS is reading a whole pool of a host, by the host's name.
    scans: Mutex<BTreeMap<String, Scan>>,
    /// The machines that are nodes, and the cluster of each.
    nodes: Mutex<BTreeMap<u64, String>>,
    /// The machine on which defib runs. It is read together with the first configuration.
    own: OnceLock<Own>,
}

impl Datacenter {
    /// Sends no request yet.
    pub(super) fn new(name: String, client: Proxmox) -> Datacenter {
        let (last, identities, hosts, scans, nodes, own) = Default::default();
        Datacenter { name, client, last, identities, hosts, scans, nodes, own }
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Driver for Datacenter {
    fn machine(self: Arc<Self>, node: Node) -> Arc<dyn Machine> {
        Arc::new(Guest { datacenter: self, node, known: Mutex::default() })
    }

    fn worker<'a>(
        &'a self,
        name: &'a str,
        uuid: Option<&'a str>,
        closely: bool,
        until: AwakeInstant,
    ) -> Answer<'a, Option<WorkerVm>> {
        Box::pin(self.worker_vm(name, uuid, closely, until))
    }

    fn forget(&self, cluster: &str) {
        self.nodes().retain(|_, of| of != cluster);
    }

    fn missing_privileges<'a>(
        &'a self,
        configured: &'a config::HypervisorConfig,
        vms: &'a [u64],
    ) -> Answer<'a, Vec<String>> {
        Box::pin(privileges::missing(&self.client, configured, vms))
    }
}

/// A node on this hypervisor.
#[derive(Debug)]
struct Guest {
    datacenter: Arc<Datacenter>,
    node: Node,
    known: Mutex<Known>,
}

/// What defib has learned about a node.
#[derive(Debug, Default)]
struct Known {
    /// The last known UUID, and when it was read.
    uuid: Option<(AwakeInstant, String)>,
    /// The machine that was found by this UUID.
    found: Option<(String, u64)>,
    /// The host on which the machine was last seen running.
    ran_on: Option<String>,
    /// The last detailed look.
    close: Option<(AwakeInstant, VirtualMachine)>,
}

impl Guest {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Machine for Guest {
    fn look(&self, closely: bool, until: AwakeInstant) -> Answer<'_, Result<VirtualMachine, Trouble>> {
        Box::pin(self.machine(closely, until))
    }

    fn look_at_host(&self, closely: bool, until: AwakeInstant) -> Answer<'_, Result<HypervisorHost, Trouble>> {
        Box::pin(self.host(closely, until))
    }

    fn order<'a>(&'a self, Order { deed, at, send_before, deadline }: Order<'a>) -> Answer<'a, StepOutcome> {
        Box::pin(act::run(&self.datacenter.client, (deed, at), send_before, deadline))
    }
}

/// The reason why the state is unknown although Proxmox answers. It lies in the configuration or in a temporary state,
/// and is no failure of the node.
fn unknown(text: String) -> Trouble {
    Trouble::Unknown(UnknownCause::LocalError(text))
}
