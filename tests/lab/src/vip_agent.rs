//! The per-node agent that moves the VIP. It emulates kube-vip.
//!
//! It competes for the Lease `plndr-cp-lock` in `kube-system` through its *own node's* API server, and never checks
//! whether that server is healthy. The holder adds and announces the address every 3 s. If it cannot renew the lease
//! within the deadline, or gets SIGTERM, it tries to release the lease, removes the address and exits. The election
//! rules are in [`leader_election`], without clock or network; this file is the loop. Does not implement LoadBalancer
//! services, BGP or IPv6.

mod address;
pub mod leader_election;
mod lease_api;

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use address::VirtualAddress;
use leader_election::{LeaseCandidate, LeaseTiming};
use lease_api::{LeaseWriteOutcome, VipLeaseClient};
use tokio::time::{Instant, sleep, timeout};

use crate::https::{LabHttpsClient, LabHttpsError};
use crate::layout::{LabLayout, LabNode, NETWORK_DEVICE, VIP};

const TIMING: LeaseTiming = LeaseTiming::KUBE_VIP_DEFAULTS;
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(3);

/// The options of one agent.
#[derive(Clone, Debug)]
pub struct VipAgentOptions {
    /// The node's name, its identity in the Lease.
    pub node: String,
    pub vip: Ipv4Addr,
    /// The network device in this namespace that gets the VIP, such as `eth0`.
    pub device: String,
    /// The node's own API server.
    pub api_server_address: SocketAddr,
    /// PEM file: the CA of the API server's certificate.
    pub ca_file: PathBuf,
    /// PEM file: a certificate that may write Leases in `kube-system`.
    pub certificate_file: PathBuf,
    /// PEM file: its key.
    pub key_file: PathBuf,
}

impl VipAgentOptions {
    pub fn of_node(node: LabNode) -> VipAgentOptions {
        let layout = LabLayout::default();
        VipAgentOptions {
            node: node.to_string(),
            vip: VIP,
            device: NETWORK_DEVICE.to_owned(),
            api_server_address: node.api_server_address(),
            ca_file: layout.certificate_file("kubernetes-ca"),
            certificate_file: layout.certificate_file("vip"),
            key_file: layout.key_file("vip"),
        }
    }
}

/// The reason why the agent could not start, or has given up. Other failures are logged and retried.
#[derive(Debug, thiserror::Error)]
pub enum VipAgentError {
    /// The HTTPS client could not be built from the files.
    #[error("cannot create the HTTPS client for the VIP agent of {node}")]
    Client { node: String, source: LabHttpsError },
    #[error("the VIP agent cannot start its event loop")]
    Runtime(#[source] std::io::Error),
    #[error("the lease could not be renewed in time")]
    LeaseLost,
}

/// Runs in its node's network namespace until SIGTERM, SIGINT or the loss of the lease. Logs each change and each
/// distinct error to stderr.
pub fn run_vip_agent(options: VipAgentOptions) -> Result<(), VipAgentError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(VipAgentError::Runtime)?;
    runtime.block_on(async {
        let address = VirtualAddress { address: options.vip, device: options.device.clone() };
        let mut elector = Elector::new(options)?;
        let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())
            .map_err(VipAgentError::Runtime)?;
        remove_address(&address, "the agent has just started").await;
        let serve = async {
            elector.acquire().await;
            log("acquired the lease; adding the VIP");
            tokio::select! {
                () = elector.renew_until_lost() => {}
                () = keep_announcing(&address) => {}
            }
        };
        let result = tokio::select! {
            () = serve => Err(VipAgentError::LeaseLost),
            _ = terminate.recv() => Ok(()),
            _ = tokio::signal::ctrl_c() => Ok(()),
        };
        if let Ok(Err(error)) = timeout(TIMING.renew_deadline, elector.release()).await {
            log(&error);
        }
        remove_address(&address, "the agent is exiting").await;
        result
    })
}

/// Adds the address even if it should already be there: somebody may have removed it.
async fn keep_announcing(address: &VirtualAddress) {
    loop {
        let (result, ()) = tokio::join!(address.add_and_announce(), sleep(ANNOUNCE_INTERVAL));
        if let Err(error) = result {
            log(&error_chain(&error));
        }
    }
}

async fn remove_address(address: &VirtualAddress, reason: &str) {
    match address.remove_from_device().await {
        Ok(true) => log(&format!("removed the VIP: {reason}")),
        Ok(false) => {}
        Err(error) => log(&error_chain(&error)),
    }
}

struct Elector {
    candidate: LeaseCandidate,
    api: VipLeaseClient,
    started: Instant,
    last_error: String,
}

impl Elector {
    fn new(options: VipAgentOptions) -> Result<Self, VipAgentError> {
        let client = LabHttpsClient::new(&options.ca_file, &options.certificate_file, &options.key_file)
            .map_err(|source| VipAgentError::Client { node: options.node.clone(), source })?;
        Ok(Self {
            candidate: LeaseCandidate::new(options.node, TIMING),
            api: VipLeaseClient { client, api_server_address: options.api_server_address },
            started: Instant::now(),
            last_error: String::new(),
        })
    }

    /// Returns once this node has taken or renewed the lease.
    async fn acquire(&mut self) {
        loop {
            match self.try_to_acquire().await {
                Ok(true) => return self.last_error.clear(),
                Err(error) if error != self.last_error => {
                    log(&error);
                    self.last_error = error;
                }
                Ok(false) | Err(_) => {}
            }
            sleep(TIMING.retry_period).await;
        }
    }

    /// The deadline begins with each renewal, so a holder that was frozen keeps the address for that long afterwards.
    async fn renew_until_lost(&mut self) {
        while timeout(TIMING.renew_deadline, self.acquire()).await.is_ok() {
            sleep(TIMING.retry_period).await;
        }
    }

    async fn try_to_acquire(&mut self) -> Result<bool, String> {
        let lease = self.api.read().await.map_err(|e| error_chain(&e))?;
        let spec = lease.as_ref().map(|lease| &lease.spec);
        let proposal = self.candidate.propose_lease_spec(spec, self.started.elapsed(), &timestamp());
        let Some(proposal) = proposal else { return Ok(false) };
        match self.api.write(lease.as_ref(), &proposal).await.map_err(|e| error_chain(&e))? {
            LeaseWriteOutcome::Stored => Ok(true),
            LeaseWriteOutcome::Rejected(reason) => Err(reason),
        }
    }

    async fn release(&self) -> Result<(), String> {
        let lease = self.api.read().await.map_err(|e| error_chain(&e))?;
        let released = lease.as_ref().and_then(|lease| self.candidate.propose_release(&lease.spec, &timestamp()));
        let Some(released) = released else { return Ok(()) };
        self.api.write(lease.as_ref(), &released).await.map(drop).map_err(|e| error_chain(&e))
    }
}

fn timestamp() -> String {
    humantime::format_rfc3339_micros(SystemTime::now()).to_string()
}

fn log(line: &str) {
    // A failure to write the log cannot be reported anywhere.
    let _ = writeln!(std::io::stderr(), "{} {line}", timestamp());
}

/// An error with its causes on one line.
fn error_chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |e| e.source()).map(ToString::to_string);
    causes.collect::<Vec<_>>().join(": ")
}
