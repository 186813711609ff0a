//! Until when the certificates are valid that a node's servers show.

use std::time::Duration;

use defib_engine::observation::{ServerCertificate, TlsServer};
use defib_engine::time::{MonotonicTime, UnixMs};

use super::world::{WALL_START_MS, YEAR, duration, wall};

const ALL: [TlsServer; 4] = [TlsServer::Apiserver, TlsServer::Etcd, TlsServer::EtcdPeers, TlsServer::Talos];

/// The lifetime of the certificate of Talos's API.
const DAY: Duration = Duration::from_secs(24 * 3_600);

/// Those that are not renewed in time. Talos renews its own after half of its lifetime, the others last for a year.
#[derive(Clone, Default)]
pub(crate) struct Certificates(Vec<(TlsServer, UnixMs)>);

impl Certificates {
    /// `etcd: certificate ends in 3d`. Whether the clause speaks of a certificate.
    pub(crate) fn set(&mut self, part: &str, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        let Some((whose, time)) = clause.split_once("certificate ends in ") else { return Ok(false) };
        let server = match (part, whose) {
            ("apiserver", "") => TlsServer::Apiserver,
            ("etcd", "") => TlsServer::Etcd,
            ("etcd", "peer ") => TlsServer::EtcdPeers,
            ("talos", "") => TlsServer::Talos,
            _ => return Ok(false),
        };
        self.renew(server);
        self.0.push((server, wall(now).after(duration(time)?)));
        Ok(true)
    }

    pub(crate) fn renew(&mut self, server: TlsServer) {
        self.0.retain(|(other, _)| *other != server);
    }

    pub(crate) fn end(&self, server: TlsServer, now: MonotonicTime) -> UnixMs {
        let own = self.0.iter().find(|(other, _)| *other == server);
        let usual =
            || if server == TlsServer::Talos { wall(now).after(DAY / 2) } else { UnixMs(WALL_START_MS).after(YEAR) };
        own.map_or_else(usual, |(_, end)| *end)
    }

    pub(crate) fn shown(&self, node: &str, now: MonotonicTime) -> Vec<ServerCertificate> {
        let one = |server| ServerCertificate {
            server,
            names: node.to_owned(),
            not_after: self.end(server, now),
            lifetime: Some(if server == TlsServer::Talos { DAY } else { YEAR }),
        };
        ALL.map(one).to_vec()
    }
}
