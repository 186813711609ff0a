//! The TLS state of the three servers that defib probes on a node: the API server, etcd and Talos. Detects which of
//! them reject defib's certificate, and whose certificates defib does not trust.
//!
//! A rejection indicates a problem with a certificate, a CA or a clock, not with the server's health, so no rule counts
//! it as a loss. The rules that use this module report it.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::finding::RuleVerdict;
use crate::observation::{
    CredentialInfo, NodeName, ProbeFailure, ProbeKind, ProbeOutcome, ServerCertificate, TlsFault, TlsServer,
    UnknownStateCause,
};
use crate::reason::{join_with_and, reason};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::{HumanDuration, UnixMs};

/// One server of a node, and how defib probes it.
#[derive(Debug)]
pub(crate) struct TlsEndpoint {
    pub(crate) display_name: &'static str,
    /// The name of defib's credential for this server.
    pub(crate) credential: &'static str,
    pub(crate) probe_kind: ProbeKind,
    /// Other probes that use the same port.
    same_port_probes: &'static [ProbeKind],
    /// Identifies the server in the list of presented certificates.
    tls_server: TlsServer,
}

pub(crate) static APISERVER: TlsEndpoint = TlsEndpoint {
    display_name: "the API server",
    credential: "kubernetes",
    probe_kind: ProbeKind::Apiserver,
    same_port_probes: &[ProbeKind::ApiserverVersion],
    tls_server: TlsServer::Apiserver,
};

pub(crate) static ETCD: TlsEndpoint = TlsEndpoint {
    display_name: "etcd",
    credential: "etcd",
    probe_kind: ProbeKind::EtcdStatus,
    same_port_probes: &[ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdReadSerializable, ProbeKind::EtcdMembers],
    tls_server: TlsServer::Etcd,
};

pub(crate) static TALOS: TlsEndpoint = TlsEndpoint {
    display_name: "Talos",
    credential: "talos",
    probe_kind: ProbeKind::NodeServices,
    same_port_probes: &[ProbeKind::NodeContainers, ProbeKind::MachineMetrics, ProbeKind::LifecycleStage],
    tls_server: TlsServer::Talos,
};

pub(crate) static ALL_TLS_ENDPOINTS: [&TlsEndpoint; 3] = [&APISERVER, &ETCD, &TALOS];

/// The probes of these servers.
pub(crate) const TLS_ENDPOINT_PROBE_KINDS: &[ProbeKind] =
    &[ProbeKind::Apiserver, ProbeKind::EtcdStatus, ProbeKind::NodeServices, ProbeKind::Credentials];

/// Certificates that were issued together expire together. If unrelated ones have all expired by defib's clock, the
/// clock is wrong.
const ISSUED_TOGETHER_WINDOW: Duration = Duration::from_secs(24 * 3_600);

impl TlsEndpoint {
    /// Returns the newest result from the server itself, or `None` if it was probed through Talos.
    pub(crate) fn latest_direct_probe_result<'a>(
        &self,
        view: &ClusterView<'a>,
        node: &NodeName,
    ) -> Option<ProbeLookup<'a>> {
        let lookup = view.lookup_node_probe(node, self.probe_kind);
        let is_direct = !matches!(lookup, ProbeLookup::NotConfigured)
            && !lookup.is_port_open_without_credential()
            && (self.credential == "talos" || !lookup.is_via_talos());
        if is_direct { Some(lookup) } else { None }
    }

    /// Whether the server responded to a direct probe (not one through Talos) on any node, and so passed TLS
    /// verification.
    pub(crate) fn is_trusted_on_any_node(&self, view: &ClusterView<'_>) -> bool {
        view.nodes().iter().any(|node| {
            self.latest_direct_probe_result(view, node).is_some_and(ProbeLookup::has_target_process_responded)
        })
    }

    /// Returns the message with which this node's server rejects defib's credential. A connection reset may overtake
    /// the TLS alert; then a rejection on another connection to the same port counts.
    pub(crate) fn credential_rejection_message<'a>(&self, view: &ClusterView<'a>, node: &NodeName) -> Option<&'a str> {
        let lookup = self.latest_direct_probe_result(view, node)?;
        match lookup.failure() {
            Some(ProbeFailure::ConnectionReset) => {
                self.same_port_probes.iter().find_map(|kind| rejection_message(view.lookup_node_probe(node, *kind)))
            }
            _ => rejection_message(lookup),
        }
    }

    /// Returns why defib does not trust this node's server.
    pub(crate) fn tls_fault<'a>(&self, view: &ClusterView<'a>, node: &NodeName) -> Option<(&'a TlsFault, &'a str)> {
        match self.latest_direct_probe_result(view, node)?.failure()? {
            ProbeFailure::Tls { fault, detail } => Some((fault, detail)),
            _ => None,
        }
    }

    /// Returns defib's credential for this server.
    pub(crate) fn client_credential<'a>(&self, view: &ClusterView<'a>) -> Option<&'a CredentialInfo> {
        view.credentials().ok()?.iter().find(|credential| credential.target_service == self.credential)
    }

    /// Returns a suffix such as ` (port 2379)`, or an empty string if the port is unknown.
    pub(crate) fn port_suffix(&self, view: &ClusterView<'_>) -> String {
        match self.client_credential(view).and_then(|credential| credential.server_port) {
            Some(port) => format!(" (port {port})"),
            None => String::new(),
        }
    }

    /// The nodes whose certificate has expired; none while defib's own clock may be wrong.
    pub(crate) fn nodes_with_expired_cert<'a>(&self, view: &ClusterView<'a>) -> Vec<&'a str> {
        view.nodes().iter().filter(|node| self.has_expired_certificate(view, node)).map(NodeName::as_str).collect()
    }

    /// Whether this node's certificate has expired; `false` while defib's own clock may be wrong.
    pub(crate) fn has_expired_certificate(&self, view: &ClusterView<'_>, node: &NodeName) -> bool {
        let expired = match self.tls_fault(view, node) {
            Some((fault, _)) => matches!(fault, TlsFault::Expired(_)),
            // A server that responds has a new certificate by now.
            None => {
                view.lookup_node_probe(node, self.probe_kind).probe_data().is_none()
                    && is_served_cert_unexpired(view, node, self.tls_server) == Some(false)
            }
        };
        expired && wrong_local_clock_evidence(view).is_none()
    }

    /// Returns a suffix such as ` on 2026-03-01` for this node's expired certificate, or an empty string if the date is
    /// unknown.
    pub(crate) fn expiry_date_suffix(&self, view: &ClusterView<'_>, node: &NodeName) -> String {
        self.expired_at(view, node).map(|at| format!(" on {}", format_date(at))).unwrap_or_default()
    }

    /// Lists the nodes whose certificate has expired, with the dates that are known: `cp1 (expiry date 2026-03-01) and
    /// cp2`. A date that all nodes share appears only once, at the end.
    pub(crate) fn format_nodes_with_expired_cert(&self, view: &ClusterView<'_>) -> String {
        let date_label = |node| self.expired_at(view, node).map(|at| format!(" (expiry date {})", format_date(at)));
        let expired = view.nodes().iter().filter(|node| self.has_expired_certificate(view, node));
        let labeled: Vec<_> = expired.map(|node| (node, date_label(node).unwrap_or_default())).collect();
        if let Some((_, shared)) = labeled.first()
            && labeled.iter().all(|(_, label)| label == shared)
        {
            return join_with_and(&self.nodes_with_expired_cert(view)) + shared;
        }
        join_with_and(&Vec::from_iter(labeled.iter().map(|(node, label)| format!("{node}{label}"))))
    }

    /// Returns when this node's certificate expired, from the TLS error or the certificate that it last presented.
    fn expired_at(&self, view: &ClusterView<'_>, node: &NodeName) -> Option<UnixMs> {
        if let Some((TlsFault::Expired(Some(at)), _)) = self.tls_fault(view, node) {
            return Some(*at);
        }
        let not_after = presented_certificate_expiry(view, node, self.tls_server)?;
        if not_after <= view.wall_clock_now { Some(not_after) } else { None }
    }

    /// Returns when this server's CA expired, as in `on 2026-03-01 (3d ago)`. defib itself keeps trusting the server,
    /// but most clients verify the whole chain and reject it, whatever its own certificate says.
    pub(crate) fn describe_ca_expiry(&self, view: &ClusterView<'_>) -> Option<String> {
        let expiry = self.client_credential(view)?.ca_not_after?;
        // If no server is trusted any more, the CA may have been replaced long ago.
        if !self.is_trusted_on_any_node(view) || expiry > view.wall_clock_now {
            return None;
        }
        Some(format!("on {} ({} ago)", format_date(expiry), HumanDuration(view.wall_clock_now.duration_since(expiry))))
    }
}

/// Formats the UTC date as `2026-03-01`, with Howard Hinnant's `civil_from_days`. Date libraries take a `SystemTime`,
/// which the engine must not use.
fn format_date(time: UnixMs) -> String {
    // Years start in March here, so that a leap day is the last day of its year. An era has 400 years.
    let days = time.0.div_euclid(86_400_000) + 719_468;
    let era = days.div_euclid(146_097);
    let day_of_era = days.rem_euclid(146_097);
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let months_since_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * months_since_march + 2) / 5 + 1;
    let month = (months_since_march + 2) % 12 + 1;
    let year = era * 400 + year_of_era + i64::from(month <= 2);
    format!("{year:04}-{month:02}-{day:02}")
}

/// Whether the certificate that this server last presented is still valid; `None` if it presented none.
pub(crate) fn is_served_cert_unexpired(view: &ClusterView<'_>, node: &NodeName, server: TlsServer) -> Option<bool> {
    Some(presented_certificate_expiry(view, node, server)? > view.wall_clock_now)
}

fn presented_certificate_expiry(view: &ClusterView<'_>, node: &NodeName, server: TlsServer) -> Option<UnixMs> {
    let certificates = view.node_probe_data::<Vec<ServerCertificate>>(node).ok()?;
    Some(certificates.iter().find(|cert| cert.server == server)?.not_after)
}

fn rejection_message(lookup: ProbeLookup<'_>) -> Option<&str> {
    let ProbeLookup::Fresh(observation) = lookup else { return None };
    match &observation.outcome {
        ProbeOutcome::Unknown(UnknownStateCause::Unauthorized(message)) => Some(message),
        _ => None,
    }
}

/// Returns the servers with invalid certificates if they show that defib's own clock is wrong: certificates of
/// unrelated CAs are all invalid now, and were not issued together.
pub(crate) fn wrong_local_clock_evidence(view: &ClusterView<'_>) -> Option<String> {
    let mut servers = BTreeSet::new();
    let mut expiries = Vec::<UnixMs>::new();
    let mut not_yet_valid = false;
    for server in ALL_TLS_ENDPOINTS {
        for node in view.nodes() {
            let Some(lookup) = server.latest_direct_probe_result(view, node) else { continue };
            match server.tls_fault(view, node) {
                Some((TlsFault::Expired(at), _)) => {
                    servers.insert(server.display_name);
                    expiries.extend(at);
                }
                Some((TlsFault::NotYetValid(_), _)) => {
                    servers.insert(server.display_name);
                    not_yet_valid = true;
                }
                // One certificate that is valid by defib's clock shows that the clock is right.
                _ if lookup.has_target_process_responded() => return None,
                _ => {}
            }
        }
    }
    let were_issued_separately = match (expiries.iter().min(), expiries.iter().max()) {
        (Some(first), Some(last)) => last.duration_since(*first) > ISSUED_TOGETHER_WINDOW,
        _ => false,
    };
    let is_clock_wrong = servers.len() > 1 && (not_yet_valid || were_issued_separately);
    if is_clock_wrong { Some(Vec::from_iter(servers).join(", ")) } else { None }
}

/// Returns the verdict of a rule that found no TLS fault. That proves nothing unless a server responded, even one that
/// rejects defib or is not trusted.
pub(crate) fn verdict_when_no_tls_fault_found(view: &ClusterView<'_>) -> RuleVerdict {
    let responded = |server: &&TlsEndpoint, node: &NodeName| {
        server.latest_direct_probe_result(view, node).is_some_and(ProbeLookup::has_machine_responded)
    };
    if ALL_TLS_ENDPOINTS.iter().any(|server| view.nodes().iter().any(|node| responded(server, node))) {
        return RuleVerdict::ConditionAbsent;
    }
    RuleVerdict::Unknown(reason!("no server is responding").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_in_utc_and_respect_leap_years() {
        let dates = [-1, 0, 951_782_400_000, 1_772_323_199_999, 1_772_323_200_000, 4_107_542_400_000];
        let expected = ["1969-12-31", "1970-01-01", "2000-02-29", "2026-02-28", "2026-03-01", "2100-03-01"];
        assert_eq!(dates.map(|ms| format_date(UnixMs(ms))), expected);
    }
}
