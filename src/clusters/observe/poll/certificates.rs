//! The certificates that a node's servers show to every client: the name in each, and when it expires.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use defib_base::awake_time::AwakeInstant;
use defib_engine::observation::{ProbeData, ProbeKind, ProbeOutcome, ServerCertificate, TlsServer};

use crate::client::{Trouble, certificate, detail, handshake};

/// The port on which etcd's members listen for each other.
const ETCD_PEERS: u16 = 2380;

/// The servers of one node.
#[derive(Clone, Copy, Debug)]
pub struct Servers {
    /// The node's address.
    pub address: IpAddr,
    /// The port of its API server.
    pub apiserver: u16,
    /// The port of etcd, for clients.
    pub etcd: u16,
    /// The port of Talos. None: the node may not run Talos.
    pub talos: Option<u16>,
}

/// Looks at all servers at once. If none shows a certificate, returns the first failure.
pub async fn poll(servers: &Servers, _: ProbeKind, deadline: Duration) -> ProbeOutcome {
    let until = AwakeInstant::now() + deadline;
    let look = |server, port| look(server, SocketAddr::new(servers.address, port), until);
    let talos = async {
        match servers.talos {
            Some(port) => look(TlsServer::Talos, port).await,
            None => Ok(None),
        }
    };
    let (apiserver, etcd, peers, talos) = tokio::join!(
        look(TlsServer::Apiserver, servers.apiserver),
        look(TlsServer::Etcd, servers.etcd),
        look(TlsServer::EtcdPeers, ETCD_PEERS),
        talos,
    );
    let (mut shown, mut first) = (Vec::new(), None);
    for one in [apiserver, etcd, peers, talos] {
        match one {
            Ok(certificate) => shown.extend(certificate),
            Err(trouble) => first = first.or(Some(trouble)),
        }
    }
    match first {
        Some(trouble) if shown.is_empty() => trouble.into(),
        _ => ProbeOutcome::Healthy(ProbeData::Certificates(shown)),
    }
}

/// None if the date of the certificate cannot be read.
async fn look(
    server: TlsServer,
    address: SocketAddr,
    until: AwakeInstant,
) -> Result<Option<ServerCertificate>, Trouble> {
    let chain = handshake::shown_at(address, until).await?;
    Ok(certificate_of(server, &chain))
}

/// A chain expires with the first of its certificates that expires.
fn certificate_of(server: TlsServer, chain: &[Vec<u8>]) -> Option<ServerCertificate> {
    let names = chain.first().and_then(|leaf| certificate::common_name(leaf)).map(|name| detail(&name));
    let (from, until) = chain.iter().filter_map(|one| certificate::validity(one)).min_by_key(|(_, until)| *until)?;
    let (not_after, lifetime) = (certificate::unix_ms(until)?, until.duration_since(from).ok());
    Some(ServerCertificate { server, names: names.unwrap_or_default(), not_after, lifetime })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::testing::{Authority, LOOPBACK, Server};

    #[tokio::test]
    async fn what_a_server_shows_is_read_without_trust_and_without_a_credential() {
        let acceptor = Authority::new().server(LOOPBACK, 2040);
        let server = Server::tls(acceptor, async |_| {}).await;
        let servers = Servers { address: LOOPBACK, apiserver: 1, etcd: server.address.port(), talos: Some(1) };
        let seen = poll(&servers, ProbeKind::Certificates, Duration::from_secs(5)).await;
        let ProbeOutcome::Healthy(ProbeData::Certificates(shown)) = seen else { panic!("{seen:?}") };
        assert_eq!(shown.iter().map(|one| one.server).collect::<Vec<_>>(), [TlsServer::Etcd]);
        let nobody = Servers { etcd: 1, ..servers };
        let seen = poll(&nobody, ProbeKind::Certificates, Duration::from_secs(5)).await;
        assert!(matches!(seen, ProbeOutcome::Unhealthy(_)), "{seen:?}");
    }
}
