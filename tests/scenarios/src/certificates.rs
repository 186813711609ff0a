//! Expiry times of the certificates that a node's servers present, and of those on its disk.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::{CertificateFile, ServerCertificate, TlsServer};
use defib_engine::time::{MonotonicTime, UnixMs};

use super::world::{START_UNIX_MS, YEAR, parse_duration, wall_clock_at};

const SERVERS: [TlsServer; 4] = [TlsServer::Apiserver, TlsServer::Etcd, TlsServer::EtcdPeers, TlsServer::Talos];

/// The lifetime of the certificate of Talos's API.
const TALOS_CERTIFICATE_LIFETIME: Duration = Duration::from_secs(24 * 3_600);

/// The expiry times that a scenario has overridden. By default, Talos renews its own certificate at half of its
/// lifetime, and the others last for a year.
#[derive(Clone, Default)]
pub(crate) struct SimCertificates {
    served: Vec<(TlsServer, UnixMs)>,
    files: BTreeMap<String, UnixMs>,
}

impl SimCertificates {
    /// Applies a clause such as `etcd: certificate ends in 3d`. Returns whether the clause is about a certificate.
    pub(crate) fn apply_scenario_clause(
        &mut self,
        component: &str,
        clause: &str,
        now: MonotonicTime,
    ) -> Result<bool, String> {
        if let ("file", Some((path, time))) = (component, clause.split_once(" expires in ")) {
            self.files.insert(path.to_owned(), wall_clock_at(now).later_by(parse_duration(time)?));
            return Ok(true);
        }
        let Some((qualifier, time)) = clause.split_once("certificate ends in ") else { return Ok(false) };
        let server = match (component, qualifier) {
            ("apiserver", "") => TlsServer::Apiserver,
            ("etcd", "") => TlsServer::Etcd,
            ("etcd", "peer ") => TlsServer::EtcdPeers,
            ("talos", "") => TlsServer::Talos,
            _ => return Ok(false),
        };
        self.renew(server);
        self.served.push((server, wall_clock_at(now).later_by(parse_duration(time)?)));
        Ok(true)
    }

    pub(crate) fn renew(&mut self, server: TlsServer) {
        self.served.retain(|(entry, _)| *entry != server);
    }

    pub(crate) fn expires_at(&self, server: TlsServer, now: MonotonicTime) -> UnixMs {
        let custom = self.served.iter().find(|(entry, _)| *entry == server);
        let default = || {
            if server == TlsServer::Talos {
                wall_clock_at(now).later_by(TALOS_CERTIFICATE_LIFETIME / 2)
            } else {
                UnixMs(START_UNIX_MS).later_by(YEAR)
            }
        };
        custom.map_or_else(default, |(_, not_after)| *not_after)
    }

    pub(crate) fn certificate_files(&self) -> Vec<CertificateFile> {
        let files = self.files.clone().into_iter();
        files.map(|(path, not_after)| CertificateFile { path, not_after, validity_period: YEAR }).collect()
    }

    pub(crate) fn served_certificates(&self, node: &str, now: MonotonicTime) -> Vec<ServerCertificate> {
        let certificate = |server| ServerCertificate {
            server,
            common_name: node.to_owned(),
            not_after: self.expires_at(server, now),
            validity_period: Some(if server == TlsServer::Talos { TALOS_CERTIFICATE_LIFETIME } else { YEAR }),
        };
        SERVERS.map(certificate).to_vec()
    }
}
