//! The [`NodeDriver`] for kubeadm, k3s and RKE2 nodes. It sends fixed verbs to a shell script on the node
//! (`deploy/node/defib-node.sh`) through the system's `ssh`.
//!
//! Probes use two persistent sessions with the reader key, and the watch uses a third. Each action uses a new session
//! with the operator key.

pub mod boot;
#[cfg(test)]
mod boot_script_tests;
pub mod component_report;
pub mod consistency;
pub mod counters;
pub mod facts;
pub mod installation;
#[cfg(test)]
mod installation_tests;
pub mod known_hosts;
mod login;
mod persistent_session;
mod probes;
pub mod responses;
#[cfg(test)]
mod script_tests;
mod session;
#[cfg(test)]
mod tests;
pub mod units;
pub mod watch;

use std::net::IpAddr;
use std::time::{Duration, Instant};

use defib_config::{ClusterConfig, NodeConfig, SshConfig, VipConfig};
use defib_engine::action::{RestartableContainer, RestartableService};
use defib_engine::interface::record::StepOutcome;
use defib_engine::interface::settings::Datastore;
use defib_engine::observation::{ProbeAccessRoute, ProbeKind, ProbeOutcome, is_same_hostname};
use defib_engine::platform::Platform;
use defib_system::timeout_clock::{self, StallExcludingInstant};
use defib_transport::ProbeError;

pub use self::login::SshRole;
use self::persistent_session::PersistentSshSession;
use self::session::{NodeScriptSession, sanitized_last_line};
use super::{NodeDriver, NodeOperation, NodeOperationRequest};
use crate::hypervisor::DriverFuture;

/// The script runs each command under `timeout`, which exits with these statuses after SIGTERM and SIGKILL. The command
/// may already have had its effect.
const TIMED_OUT_STATUSES: [u16; 2] = [124, 137];
/// Added to a request's `send_before` deadline, because the login comes first and takes over 2 s on a loaded node.
const LOGIN_GRACE_PERIOD: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct SshDriver {
    config: SshConfig,
    node: NodeConfig,
    other_nodes: Vec<String>,
    node_addresses: Vec<(IpAddr, String)>,
    platform: Platform,
    has_sql_datastore: bool,
    vip: Option<IpAddr>,
    fast_query_session: PersistentSshSession,
    /// For the container runtime and for logs, so that neither delays the other requests if it hangs.
    slow_query_session: PersistentSshSession,
    verified_certificates: consistency::VerifiedCertificates,
    counters: tokio::sync::Mutex<counters::NodeCounterTracker>,
    last_disk_usage: tokio::sync::Mutex<Option<(Instant, String)>>,
    last_boot_response: tokio::sync::Mutex<Option<(Instant, Option<String>)>>,
}

impl SshDriver {
    /// Opens no files or connections. Returns `None` if the cluster has no `ssh` configuration.
    pub fn new(cluster: &ClusterConfig, node: &NodeConfig) -> Option<SshDriver> {
        let fast_query_session = PersistentSshSession::default();
        let names = cluster.nodes.iter().map(|node| node.name.clone());
        Some(SshDriver {
            config: cluster.ssh.clone()?,
            node: node.clone(),
            other_nodes: names.filter(|name| !is_same_hostname(name, &node.name)).collect(),
            platform: cluster.platform(),
            has_sql_datastore: cluster.datastore == Some(Datastore::Sql),
            node_addresses: cluster.nodes.iter().map(|node| (node.address, node.name.clone())).collect(),
            verified_certificates: Default::default(),
            counters: Default::default(),
            last_disk_usage: Default::default(),
            last_boot_response: Default::default(),
            vip: cluster.vip.as_ref().and_then(VipConfig::ip),
            slow_query_session: fast_query_session.new_session_to_same_node(),
            fast_query_session,
        })
    }

    /// Logs in with a role's key, and changes nothing.
    ///
    /// # Errors
    /// Why the login failed.
    pub async fn test_login(&self, role: SshRole, timeout: Duration) -> Result<(), ProbeError> {
        let deadline = StallExcludingInstant::now() + timeout;
        PersistentSshSession::default().request("version", deadline, || self.start_session(role)).await.map(drop)
    }

    fn start_session(&self, role: SshRole) -> Result<NodeScriptSession, ProbeError> {
        let command = login::login_command(&self.config, self.node.address, role);
        let command = command.map_err(ProbeError::from_local_error)?;
        NodeScriptSession::spawn(command, self.node.address, role, self.expected_hostnames()?)
    }

    /// Returns the node's name, and the hostname that was pinned with its host key unless that names another node.
    fn expected_hostnames(&self) -> Result<Vec<String>, ProbeError> {
        let pinned = known_hosts::pinned_hostname(&self.config, self.node.address);
        let pinned = pinned.map_err(ProbeError::from_local_error)?;
        let pinned = pinned.filter(|hostname| !self.other_nodes.iter().any(|node| is_same_hostname(node, hostname)));
        Ok([self.node.name.clone()].into_iter().chain(pinned).collect())
    }

    /// Returns the request for the node script, or why the cluster does not support the operation.
    fn script_request(&self, operation: NodeOperation) -> Result<String, String> {
        let unit = |service| {
            let unit = self.platform.systemd_unit(service);
            unit.ok_or_else(|| format!("{} has no such service", self.platform.display_name()))
        };
        let vip = self.vip.filter(IpAddr::is_ipv4).ok_or("the VIP is not an IPv4 address");
        Ok(match operation {
            NodeOperation::RestartService(service) => format!("restart {}", unit(service)?),
            NodeOperation::StartService(service) => format!("start {}", unit(service)?),
            // k3s embeds the API server. With etcd, `restart-server` is the repair that checks for the leader.
            NodeOperation::RestartContainer(RestartableContainer::KubeApiserver)
                if self.platform == Platform::K3s && self.has_sql_datastore =>
            {
                format!("restart {}", unit(RestartableService::Kubelet)?)
            }
            NodeOperation::RestartContainer(container) => format!("stop-container {}", container.name()),
            NodeOperation::RestartK3sOrRke2 if self.platform == Platform::Rke2 => "restart-rke2".to_owned(),
            NodeOperation::RestartK3sOrRke2 => format!("restart {}", unit(RestartableService::Kubelet)?),
            NodeOperation::AnnounceVip => {
                format!("announce {}", vip?)
            }
            NodeOperation::RemoveVip if vip == Ok(self.node.address) => {
                return Err("the VIP is the node's own address".to_owned());
            }
            NodeOperation::RemoveVip => format!("remove-vip {}", vip?),
            NodeOperation::RenewCertificates if self.platform.is_k3s_or_rke2() => {
                format!("restart {}", unit(RestartableService::Kubelet)?)
            }
            NodeOperation::RenewCertificates => "renew-certificates".to_owned(),
            NodeOperation::Reboot(_) => "reboot".to_owned(),
        })
    }

    /// `connect` starts a session with the operator key, as the given user.
    async fn send_operation(
        &self,
        connect: impl Fn() -> Result<NodeScriptSession, ProbeError>,
        request: NodeOperationRequest,
    ) -> StepOutcome {
        let verb = match self.script_request(request.operation) {
            Ok(verb) => verb,
            Err(reason) => return StepOutcome::Refused(reason),
        };
        let mut session = match log_in_before(connect, request.send_before).await {
            Ok(session) => session,
            Err(reason) => return StepOutcome::Failed(format!("request not sent: {reason}")),
        };
        let is_renewal =
            matches!(request.operation, NodeOperation::RenewCertificates) && !self.platform.is_k3s_or_rke2();
        match timeout_clock::timeout(request.timeout, session.request(&verb)).await {
            Ok(Ok(response)) if response.status == 0 && is_renewal => {
                StepOutcome::Done(describe_renewal_undo(&response.output))
            }
            Ok(Ok(response)) if response.status == 0 => StepOutcome::Done(format!("the node accepted \"{verb}\"")),
            Ok(Ok(response)) if response.is_refused() => StepOutcome::Refused(sanitized_last_line(&response.output)),
            // A renewal that fails may be half done, so the engine must verify the node.
            Ok(Ok(response)) if is_renewal => StepOutcome::Unknown(sanitized_last_line(&response.output)),
            Ok(Ok(response)) if !TIMED_OUT_STATUSES.contains(&response.status) => {
                StepOutcome::Failed(sanitized_last_line(&response.output))
            }
            Ok(Err(error)) => StepOutcome::Unknown(format!("no definite response: {error}")),
            Ok(Ok(_)) | Err(_) => StepOutcome::Unknown("no definite response: request timed out".to_owned()),
        }
    }
}

/// Returns how to restore the backup that the script's response names. Only a number from the node enters the command.
fn describe_renewal_undo(output: &str) -> String {
    let response = sanitized_last_line(output);
    let timestamp = response.rsplit_once("/defib-certificates-").and_then(|(_, name)| name.strip_suffix(".tar"));
    let Some(Ok(timestamp)) = timestamp.map(str::parse::<u64>) else { return response };
    format!(
        "unless the old certificates have expired, you can undo this as root on the node with `tar -xf \
         /etc/kubernetes/tmp/defib-certificates-{timestamp}.tar -C /etc/kubernetes`. Then restart the API server, \
         followed by the controller manager, the scheduler and any kube-vip that uses admin.conf"
    )
}

async fn log_in_before(
    connect: impl Fn() -> Result<NodeScriptSession, ProbeError>,
    deadline: Instant,
) -> Result<NodeScriptSession, String> {
    let mut session = connect().map_err(|error| error.to_string())?;
    let login = tokio::time::timeout_at(deadline.into(), session.log_in()).await;
    let login = login.ok().filter(|_| Instant::now() < deadline).ok_or("the SSH login took too long")?;
    login.map(|_| session).map_err(|error| error.to_string())
}

impl NodeDriver for SshDriver {
    fn access_route(&self) -> ProbeAccessRoute {
        ProbeAccessRoute::Ssh
    }

    fn probe(&self, kind: ProbeKind, _bypass_cache: bool, timeout: Duration) -> DriverFuture<'_, ProbeOutcome> {
        Box::pin(async move {
            let result = self.fetch_probe_data(kind, StallExcludingInstant::now() + timeout).await;
            result.map_or_else(ProbeOutcome::from, ProbeOutcome::Succeeded)
        })
    }

    fn collect_evidence(&self) -> DriverFuture<'_, String> {
        Box::pin(self.fetch_evidence())
    }

    fn perform_operation(&self, request: NodeOperationRequest) -> DriverFuture<'_, StepOutcome> {
        let request = NodeOperationRequest { send_before: request.send_before + LOGIN_GRACE_PERIOD, ..request };
        Box::pin(self.send_operation(|| self.start_session(SshRole::Operator), request))
    }
}
