//! What lies below the machines: the seam between defib and a hypervisor, and one folder for each driver.
//!
//! defib asks three things of a [`Machine`]: look at it, look at its host, carry out an order. A driver answers in the
//! engine's types. Not here: what the answers mean (the engine), and when defib asks (`observe`).

pub mod proxmox;

use std::fmt::Debug;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use defib_base::awake_time::AwakeInstant;
use defib_config as config;
use defib_engine::action::{VmLocation, VmOperation};
use defib_engine::observation::{HypervisorHost, ProbeData, ProbeKind, ProbeOutcome, VirtualMachine, WorkerVm};
use defib_engine::record::StepOutcome;

use crate::client::Trouble;
use crate::client::etcd::Member;
use crate::client::talos::Talos;

/// A driver's answer, when it has come.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// One configured hypervisor. All clusters on it share it, so that it is asked once for all of them.
pub trait Driver: Debug + Send + Sync {
    /// The machine of a node. Sends no request.
    fn machine(self: Arc<Self>, node: Node) -> Arc<dyn Machine>;

    /// The machine of a worker, by its UUID or else by its name. Only with `closely` does it cost a request: that says
    /// who stopped the machine, or how long it waits for a processor.
    fn worker<'a>(
        &'a self,
        name: &'a str,
        uuid: Option<&'a str>,
        closely: bool,
        until: AwakeInstant,
    ) -> Answer<'a, Option<WorkerVm>>;

    /// Forgets which machines are the nodes of this cluster.
    fn forget(&self, cluster: &str);

    /// A sentence for each privilege that the `configured` credentials lack, in general or on these machines.
    fn missing_privileges<'a>(
        &'a self,
        configured: &'a config::HypervisorConfig,
        vms: &'a [u64],
    ) -> Answer<'a, Vec<String>>;
}

/// The machine of one node. In a look, `closely` says that a decision waits for it, so no earlier answer will do.
pub trait Machine: Debug + Send + Sync {
    /// Its state.
    fn look(&self, closely: bool, until: AwakeInstant) -> Answer<'_, Result<VirtualMachine, Trouble>>;

    /// The state of its host.
    fn look_at_host(&self, closely: bool, until: AwakeInstant) -> Answer<'_, Result<HypervisorHost, Trouble>>;

    /// Sends an order at most once. If no answer comes, the outcome is unknown.
    fn order<'a>(&'a self, order: Order<'a>) -> Answer<'a, StepOutcome>;
}

/// How a driver finds the machine of a node.
#[derive(Debug)]
pub struct Node {
    /// The name of its cluster.
    pub cluster: String,
    /// Its name.
    pub name: String,
    /// The machine's id, if the configuration has it.
    pub vm: Option<u64>,
    /// The first source of its UUID: the machine itself.
    pub talos: Option<Arc<Talos>>,
    /// The second source: Kubernetes' node object in etcd, also while the node is dead.
    pub members: Vec<Arc<Member>>,
}

/// What the engine has permitted.
#[derive(Clone, Copy, Debug)]
pub struct Order<'a> {
    /// What to do.
    pub deed: VmOperation,
    /// The machine and its host at the time of the decision. One that has moved since is not changed.
    pub at: &'a VmLocation,
    /// The order must not be sent later.
    pub send_before: std::time::Instant,
    /// How long each request may take.
    pub deadline: Duration,
}

/// The driver for this configuration. Opens no file and dials no server.
#[must_use]
pub fn driver(configured: &config::HypervisorConfig) -> Arc<dyn Driver> {
    Arc::new(proxmox::Datacenter::new(configured.name.clone(), proxmox::api::Proxmox::new(&configured.proxmox)))
}

/// Answers one of the hypervisor's kinds of probe.
pub async fn poll(machine: &dyn Machine, kind: ProbeKind, closely: bool, deadline: Duration) -> ProbeOutcome {
    let until = AwakeInstant::now() + deadline;
    let answer = match kind {
        ProbeKind::HypervisorHost => {
            machine.look_at_host(closely, until).await.map(Box::new).map(ProbeData::HypervisorHost)
        }
        _ => machine.look(closely, until).await.map(Box::new).map(ProbeData::HypervisorVm),
    };
    answer.map_or_else(ProbeOutcome::from, ProbeOutcome::Healthy)
}
