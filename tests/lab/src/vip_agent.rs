//! The per-node agent that moves the VIP. It emulates kube-vip.
//!
//! It competes for the Lease `plndr-cp-lock` in `kube-system` through its *own node's* API server, as kube-vip's
//! manifest does: when that API server dies, the agent cannot renew, and after the renew deadline it removes the
//! address. It adds the address when it wins and again at every renewal, and announces it by gratuitous ARP. Like
//! kube-vip, it never checks whether the API server is healthy. The election rules are in [`leader_election`], without
//! clock or network; this file is the loop. Does not implement LoadBalancer services, BGP, IPv6, or releasing the lease
//! on exit.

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
use tokio::time::Instant;

use crate::https::{LabHttpsClient, LabHttpsError};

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

/// The reason why the agent could not start. Once it runs, failures are logged and retried.
#[derive(Debug, thiserror::Error)]
pub enum VipAgentError {
    /// The HTTPS client could not be built from the files.
    #[error("cannot create the HTTPS client for the VIP agent of {node}")]
    Client { node: String, source: LabHttpsError },
    #[error("the VIP agent cannot start its event loop")]
    Runtime(#[source] std::io::Error),
}

/// Runs until SIGTERM or SIGINT in its node's network namespace, and removes the address before it exits. Logs each
/// change and each distinct error to stderr.
pub fn run_vip_agent(options: VipAgentOptions) -> Result<(), VipAgentError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(VipAgentError::Runtime)?;
    runtime.block_on(async {
        let mut agent = VipAgent::new(options)?;
        let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())
            .map_err(VipAgentError::Runtime)?;
        tokio::select! {
            () = agent.serve() => {}
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
        agent.release_vip("the agent is exiting").await;
        Ok(())
    })
}

struct VipAgent {
    candidate: LeaseCandidate,
    timing: LeaseTiming,
    api: VipLeaseClient,
    address: VirtualAddress,
    started: Instant,
    has_vip: bool,
    last_error: String,
}

impl VipAgent {
    fn new(options: VipAgentOptions) -> Result<Self, VipAgentError> {
        let client = LabHttpsClient::new(&options.ca_file, &options.certificate_file, &options.key_file)
            .map_err(|source| VipAgentError::Client { node: options.node.clone(), source })?;
        let timing = LeaseTiming::KUBE_VIP_DEFAULTS;
        Ok(Self {
            candidate: LeaseCandidate::new(options.node, timing),
            timing,
            api: VipLeaseClient { client, api_server_address: options.api_server_address },
            address: VirtualAddress { address: options.vip, device: options.device },
            started: Instant::now(),
            // An agent that was killed may have left the address behind.
            has_vip: true,
            last_error: String::new(),
        })
    }

    async fn serve(&mut self) {
        self.release_vip("the agent has just started").await;
        let mut tick = tokio::time::interval(self.timing.retry_period);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            // Check before any request: a machine that was frozen must not serve an address that has moved meanwhile.
            self.release_if_expired().await;
            self.acquire_or_renew_with_deadline().await;
            self.release_if_expired().await;
        }
    }

    /// Makes one attempt, which is canceled at the renew deadline.
    async fn acquire_or_renew_with_deadline(&mut self) {
        let deadline = match self.candidate.lease_held_until() {
            Some(until) => self.started + until,
            None => Instant::now() + self.timing.renew_deadline,
        };
        let attempt_start = self.now();
        let attempt = tokio::time::timeout_at(deadline, self.acquire_or_renew(attempt_start)).await;
        match attempt {
            Ok(Ok(())) => self.last_error.clear(),
            Ok(Err(error)) => self.log_error(error),
            Err(_) => self.log_error("no response before the renew deadline".to_owned()),
        }
    }

    async fn acquire_or_renew(&mut self, attempt_start: Duration) -> Result<(), String> {
        let current_lease = self.api.read().await.map_err(|e| error_chain(&e))?;
        let timestamp = humantime::format_rfc3339_micros(SystemTime::now()).to_string();
        let spec = current_lease.as_ref().map(|lease| &lease.spec);
        let Some(proposal) = self.candidate.propose_lease_spec(spec, attempt_start, &timestamp) else {
            if !self.candidate.still_holds_lease(self.now()) {
                self.release_vip("another node holds the lease").await;
            }
            return Ok(());
        };
        match self.api.write(current_lease.as_ref(), &proposal).await.map_err(|e| error_chain(&e))? {
            LeaseWriteOutcome::Stored => {
                self.candidate.on_lease_stored(proposal, attempt_start, self.now());
                self.claim_vip().await
            }
            LeaseWriteOutcome::Rejected(reason) => Err(reason),
        }
    }

    /// Adds the address even if it should already be there, as kube-vip does: somebody may have removed it.
    async fn claim_vip(&mut self) -> Result<(), String> {
        // Set this first: a canceled attempt may already have added the address.
        if !std::mem::replace(&mut self.has_vip, true) {
            self.log("acquired the lease; adding the VIP");
        }
        self.address.add_and_announce().await.map_err(|e| error_chain(&e))
    }

    async fn release_if_expired(&mut self) {
        let now = self.now();
        if !self.candidate.still_holds_lease(now) {
            self.release_vip("the lease could not be renewed in time").await;
        }
    }

    async fn release_vip(&mut self, reason: &str) {
        if !self.has_vip {
            return;
        }
        match self.address.remove_from_device().await {
            Ok(was_there) => {
                self.has_vip = false;
                if was_there {
                    self.log(&format!("removed the VIP: {reason}"));
                }
            }
            Err(e) => self.log_error(error_chain(&e)),
        }
    }

    /// Logs an error once, not on every attempt.
    fn log_error(&mut self, error: String) {
        if error != self.last_error {
            self.log(&error);
            self.last_error = error;
        }
    }

    fn log(&self, line: &str) {
        let timestamp = humantime::format_rfc3339_millis(SystemTime::now());
        // A failure to write the log cannot be reported anywhere.
        let _ = writeln!(std::io::stderr(), "{timestamp} {line}");
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }
}

/// An error with its causes on one line.
fn error_chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |e| e.source()).map(ToString::to_string);
    causes.collect::<Vec<_>>().join(": ")
}
