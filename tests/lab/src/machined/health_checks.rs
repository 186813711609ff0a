//! The service health checks of the lab's mock of machined (Talos's init process), with the same requests, intervals
//! and timeouts as in Talos.
//!
//! Most timeouts are half a second, so a starved machine's services are reported unhealthy long before they really are.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::cri;
use super::etcd::EtcdJsonApiClient;

/// The health check of a service.
#[derive(Clone)]
pub(super) enum ServiceHealthCheck {
    /// A linearizable read of etcd, which fails without quorum.
    Etcd(EtcdJsonApiClient),
    /// containerd's own health service, on its socket.
    Cri(PathBuf),
    /// `/healthz` of the kubelet.
    Kubelet(SocketAddr),
}

/// The timing of a health check.
#[derive(Clone, Copy, Debug)]
pub(super) struct HealthCheckSchedule {
    pub(super) initial_delay: Duration,
    pub(super) period: Duration,
    /// A late response is a failure, without a retry.
    timeout: Duration,
}

impl std::fmt::Debug for ServiceHealthCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Etcd(_) => "etcd",
            Self::Cri(_) => "cri",
            Self::Kubelet(_) => "kubelet",
        })
    }
}

impl ServiceHealthCheck {
    pub(super) fn schedule(&self) -> HealthCheckSchedule {
        let seconds = Duration::from_secs;
        let default =
            HealthCheckSchedule { initial_delay: seconds(1), period: seconds(5), timeout: Duration::from_millis(500) };
        match self {
            Self::Etcd(_) => {
                HealthCheckSchedule { initial_delay: seconds(5), period: seconds(20), timeout: seconds(15) }
            }
            Self::Cri(_) => default,
            Self::Kubelet(_) => HealthCheckSchedule { initial_delay: seconds(2), ..default },
        }
    }

    /// Runs the check once. The error describes the failure.
    pub(super) async fn run_once(&self) -> Result<(), String> {
        tokio::time::timeout(self.schedule().timeout, self.check_without_timeout())
            .await
            .unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
    }

    async fn check_without_timeout(&self) -> Result<(), String> {
        match self {
            Self::Etcd(etcd) => etcd.check_health().await.map_err(|e| e.message().to_owned()),
            Self::Cri(socket) => cri::check_containerd_health(socket).await.map_err(|e| e.message().to_owned()),
            Self::Kubelet(address) => match get_healthz(*address).await {
                Ok(status) if status.starts_with("200") => Ok(()),
                Ok(status) => Err(format!("expected HTTP status OK, got {status}")),
                Err(e) => Err(format!("Get \"http://{address}/healthz\": {e}")),
            },
        }
    }
}

/// Requests `/healthz` and returns the HTTP status, such as `200 OK`.
async fn get_healthz(address: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /healthz HTTP/1.0\r\nHost: localhost\r\n\r\n").await?;
    let mut response = Vec::new();
    // The status line is enough.
    stream.take(64).read_to_end(&mut response).await?;
    let response = String::from_utf8_lossy(&response);
    let line = response.lines().next().unwrap_or_default();
    Ok(line.split_once(' ').map_or("no answer", |(_, status)| status).to_owned())
}
