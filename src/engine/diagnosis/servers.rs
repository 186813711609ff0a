//! The TLS state of the three servers that defib probes on a node: the API server, etcd and Talos. Detects which of
//! them reject defib's certificate, and whose certificates defib does not trust.
//!
//! A rejection indicates a problem with a certificate, a CA or a clock, not with the server's health, so no rule counts
//! it as a loss. The rules that use this module report it.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::observation::{
    CredentialInfo, NodeName, ProbeFailure, ProbeKind, ProbeOutcome, ServerCertificate, TlsFault, TlsServer,
    UnknownCause,
};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::UnixMs;

/// One server of a node, and how defib probes it.
#[derive(Debug)]
pub(crate) struct NodeServer {
    /// The display name.
    pub(crate) name: &'static str,
    /// The name of defib's credential for this server.
    pub(crate) credential: &'static str,
    pub(crate) probe_kind: ProbeKind,
    /// Other probes that use the same port.
    same_port_probes: &'static [ProbeKind],
    /// Identifies the server in the list of presented certificates.
    certificate_kind: TlsServer,
}

pub(crate) static APISERVER: NodeServer = NodeServer {
    name: "API server",
    credential: "kubernetes",
    probe_kind: ProbeKind::Apiserver,
    same_port_probes: &[ProbeKind::ApiserverVersion],
    certificate_kind: TlsServer::Apiserver,
};

pub(crate) static ETCD: NodeServer = NodeServer {
    name: "etcd",
    credential: "etcd",
    probe_kind: ProbeKind::EtcdStatus,
    same_port_probes: &[ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdReadSerializable, ProbeKind::EtcdMembers],
    certificate_kind: TlsServer::Etcd,
};

pub(crate) static TALOS: NodeServer = NodeServer {
    name: "Talos",
    credential: "talos",
    probe_kind: ProbeKind::NodeServices,
    same_port_probes: &[ProbeKind::NodeContainers, ProbeKind::MachineMetrics, ProbeKind::BootStage],
    certificate_kind: TlsServer::Talos,
};

pub(crate) static ALL_SERVERS: [&NodeServer; 3] = [&APISERVER, &ETCD, &TALOS];

/// The probes of these servers.
pub(crate) const PROBE_KINDS: &[ProbeKind] =
    &[ProbeKind::Apiserver, ProbeKind::EtcdStatus, ProbeKind::NodeServices, ProbeKind::Credentials];

/// Certificates that were issued together expire together. If unrelated ones have all expired by defib's clock, the
/// clock is wrong.
const SAME_ISSUE_WINDOW: Duration = Duration::from_secs(24 * 3_600);

impl NodeServer {
    /// Returns the newest result from the server itself, or `None` if it was probed through Talos.
    pub(crate) fn direct_lookup<'a>(&self, view: &ClusterView<'a>, node: &NodeName) -> Option<ProbeLookup<'a>> {
        let lookup = view.lookup_node(node, self.probe_kind);
        let is_direct = !matches!(lookup, ProbeLookup::NotConfigured)
            && !lookup.is_listening()
            && (self.credential == "talos" || !lookup.is_via_talos());
        if is_direct { Some(lookup) } else { None }
    }

    /// Returns the message with which this node's server rejects defib's credential. A connection reset may overtake
    /// the TLS alert; then a rejection on another connection to the same port counts.
    pub(crate) fn rejection<'a>(&self, view: &ClusterView<'a>, node: &NodeName) -> Option<&'a str> {
        let lookup = self.direct_lookup(view, node)?;
        match lookup.failure() {
            Some(ProbeFailure::Reset) => {
                self.same_port_probes.iter().find_map(|kind| rejection_message(view.lookup_node(node, *kind)))
            }
            _ => rejection_message(lookup),
        }
    }

    /// Returns why defib does not trust this node's server.
    pub(crate) fn tls_fault<'a>(&self, view: &ClusterView<'a>, node: &NodeName) -> Option<(&'a TlsFault, &'a str)> {
        match self.direct_lookup(view, node)?.failure()? {
            ProbeFailure::Tls { fault, detail } => Some((fault, detail)),
            _ => None,
        }
    }

    /// Returns defib's credential for this server.
    pub(crate) fn client_credential<'a>(&self, view: &ClusterView<'a>) -> Option<&'a CredentialInfo> {
        view.credentials().ok()?.iter().find(|credential| credential.purpose == self.credential)
    }

    /// Returns a suffix such as ` (port 2379)`, or an empty string if the port is unknown.
    pub(crate) fn port_suffix(&self, view: &ClusterView<'_>) -> String {
        match self.client_credential(view).and_then(|credential| credential.port) {
            Some(port) => format!(" (port {port})"),
            None => String::new(),
        }
    }

    /// The nodes whose certificate has expired; none while defib's own clock may be wrong.
    pub(crate) fn nodes_with_expired_cert<'a>(&self, view: &ClusterView<'a>) -> Vec<&'a str> {
        view.nodes().iter().filter(|node| self.has_expired(view, node)).map(NodeName::as_str).collect()
    }

    /// Whether this node's certificate has expired; `false` while defib's own clock may be wrong.
    pub(crate) fn has_expired(&self, view: &ClusterView<'_>, node: &NodeName) -> bool {
        let expired = match self.tls_fault(view, node) {
            Some((fault, _)) => matches!(fault, TlsFault::Expired(_)),
            // A server that responds has a new certificate by now.
            None => {
                view.lookup_node(node, self.probe_kind).facts().is_none()
                    && is_certificate_valid(view, node, self.certificate_kind) == Some(false)
            }
        };
        expired && detect_wrong_clock(view).is_none()
    }

    /// Returns how long ago this server's CA expired. defib itself keeps trusting the server, but most clients verify
    /// the whole chain and reject it, whatever its own certificate says.
    pub(crate) fn ca_expired_for(&self, view: &ClusterView<'_>) -> Option<Duration> {
        let expiry = self.client_credential(view)?.ca_not_after?;
        // If no server is trusted any more, the CA may have been replaced long ago.
        let in_use = view.nodes().iter().any(|node| self.direct_lookup(view, node).is_some_and(ProbeLookup::is_alive));
        if in_use && expiry.0 <= view.wall.0 { Some(view.wall.since(expiry)) } else { None }
    }
}

/// Whether the certificate that this server last presented is still valid; `None` if it presented none.
pub(crate) fn is_certificate_valid(view: &ClusterView<'_>, node: &NodeName, server: TlsServer) -> Option<bool> {
    let certificate = view.get::<Vec<ServerCertificate>>(node).ok()?.iter().find(|cert| cert.server == server)?;
    Some(certificate.not_after > view.wall)
}

fn rejection_message(lookup: ProbeLookup<'_>) -> Option<&str> {
    match lookup {
        ProbeLookup::Fresh(observation) => match &observation.outcome {
            ProbeOutcome::Unknown(UnknownCause::Unauthorized(message)) => Some(message),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the servers with invalid certificates if they show that defib's own clock is wrong: certificates of
/// unrelated CAs are all invalid now, and were not issued together.
pub(crate) fn detect_wrong_clock(view: &ClusterView<'_>) -> Option<String> {
    let mut servers = BTreeSet::new();
    let mut expiries = Vec::<UnixMs>::new();
    let mut not_yet_valid = false;
    for server in ALL_SERVERS {
        for node in view.nodes() {
            let Some(lookup) = server.direct_lookup(view, node) else { continue };
            match server.tls_fault(view, node) {
                Some((TlsFault::Expired(at), _)) => {
                    servers.insert(server.name);
                    expiries.extend(at);
                }
                Some((TlsFault::NotYetValid(_), _)) => {
                    servers.insert(server.name);
                    not_yet_valid = true;
                }
                // One certificate that is valid by defib's clock shows that the clock is right.
                _ if lookup.is_alive() => return None,
                _ => {}
            }
        }
    }
    let issued_separately = match (expiries.iter().min(), expiries.iter().max()) {
        (Some(first), Some(last)) => last.since(*first) > SAME_ISSUE_WINDOW,
        _ => false,
    };
    let is_clock_wrong = servers.len() > 1 && (not_yet_valid || issued_separately);
    if is_clock_wrong { Some(Vec::from_iter(servers).join(", ")) } else { None }
}

/// Whether any server responded, even if it rejects defib or is not trusted.
pub(crate) fn any_responded(view: &ClusterView<'_>) -> bool {
    let responded = |server: &&NodeServer, node: &NodeName| {
        server.direct_lookup(view, node).is_some_and(ProbeLookup::has_responded)
    };
    ALL_SERVERS.iter().any(|server| view.nodes().iter().any(|node| responded(server, node)))
}
