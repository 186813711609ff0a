//! defib's own certificates for one cluster: until when they are valid, for which roles, and why one cannot be used.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use defib_base::awake_time::AwakeInstant;
use defib_config::NodePorts;
use defib_engine::observation::{CredentialInfo, ProbeData, ProbeKind, ProbeOutcome};

use crate::client::certificate::unix_ms;
use crate::client::kept::{Kept, Look};
use crate::client::talos::Endpoint;

/// The credentials that are configured for a cluster.
#[derive(Debug)]
pub struct Own {
    /// For its API servers.
    pub kubernetes: Option<Arc<Kept>>,
    /// For its etcd.
    pub etcd: Option<Arc<Kept>>,
    /// For its machines.
    pub talos: Option<Arc<Kept>>,
    /// The cluster's VIP, which the file of a credential should not name.
    pub vip: Option<IpAddr>,
    /// The ports of the servers that get these credentials.
    pub ports: NodePorts,
}

/// Reads all of them at once. A disk that does not answer is a problem of the credential, not a failure of the probe.
pub async fn poll(own: &Own, _: ProbeKind, deadline: Duration) -> ProbeOutcome {
    let until = AwakeInstant::now() + deadline;
    let look = async |what: &str, kept: &Option<Arc<Kept>>, port: u16| match kept {
        Some(kept) => Some(CredentialInfo { port: Some(port), ..credential(what, kept.look(until).await, own.vip) }),
        None => None,
    };
    let (kubernetes, etcd, talos) = tokio::join!(
        look("kubernetes", &own.kubernetes, own.ports.apiserver),
        look("etcd", &own.etcd, own.ports.etcd),
        look("talos", &own.talos, own.ports.talos)
    );
    ProbeOutcome::Healthy(ProbeData::Credentials([kubernetes, etcd, talos].into_iter().flatten().collect()))
}

fn credential(what: &str, look: Look, vip: Option<IpAddr>) -> CredentialInfo {
    let (certificate_file, authority_file) =
        look.holds.files.map(|(ours, theirs)| (ours.display().to_string(), theirs.display().to_string())).unzip();
    let address = |endpoint: &String| Endpoint::read(endpoint)?.address();
    let names_vip = look.holds.endpoints.iter().any(|endpoint| vip.is_some() && address(endpoint) == vip);
    CredentialInfo {
        purpose: what.to_owned(),
        not_after: look.holds.not_after.and_then(unix_ms),
        problem: look.problem,
        groups: look.holds.groups,
        uses_vip: names_vip,
        port: None,
        certificate_file,
        ca_file: authority_file,
        ca_not_after: look.holds.authority_not_after.and_then(unix_ms),
        lifetime: look.holds.lifetime,
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::time::UnixMs;

    use super::*;
    use crate::client::kept::Holds;
    use crate::client::testing::Authority;
    use crate::client::tls::Files;

    #[test]
    fn an_endpoint_is_the_virtual_address_however_it_is_written() {
        let names = |endpoints: &[&str], vip: Option<&str>| {
            let endpoints = endpoints.iter().map(|endpoint| (*endpoint).to_owned()).collect();
            let look = Look { holds: Holds { endpoints, ..Holds::default() }, problem: None };
            credential("talos", look, vip.map(|vip| vip.parse().unwrap())).uses_vip
        };
        let vip = Some("192.0.2.100");
        assert!(names(&["192.0.2.1", "192.0.2.100"], vip) && names(&["192.0.2.100:50000"], vip));
        assert!(names(&["https://192.0.2.100:50000"], vip) && names(&["https://192.0.2.100"], vip));
        assert!(names(&["2001:db8::5"], Some("2001:db8::5")) && names(&["[2001:db8::5]:50000"], Some("2001:db8::5")));
        assert!(!names(&["192.0.2.1"], vip) && !names(&["cp1.example.org"], vip) && !names(&["cp1"], None));
    }

    #[tokio::test]
    async fn the_good_and_the_missing_are_told_side_by_side() {
        let folder = tempfile::tempdir().unwrap();
        let good = Authority::new().credential(folder.path());
        let mut missing = good.clone();
        missing.key = folder.path().join("absent.key");
        let kept = |credential| Some(Arc::new(Kept::new(Files::new(credential))));
        let ports = NodePorts { apiserver: 6_443, etcd: 2_379, talos: 50_000 };
        let own = Own { kubernetes: kept(&good), etcd: None, talos: kept(&missing), vip: None, ports };
        let ProbeOutcome::Healthy(ProbeData::Credentials(found)) =
            poll(&own, ProbeKind::Credentials, Duration::from_secs(10)).await
        else {
            unreachable!("it never fails")
        };
        assert_eq!(found.len(), 2);
        // 2100-12-31T00:00:00Z.
        let end = Some(UnixMs(4_133_894_400_000));
        assert_eq!((found[0].purpose.as_str(), found[0].not_after, &found[0].problem), ("kubernetes", end, &None));
        assert_eq!(found[0].port, Some(6_443));
        assert_eq!(found[0].ca_file.as_deref(), good.ca.to_str());
        assert!(found[0].ca_not_after.is_some());
        assert_eq!((found[1].purpose.as_str(), found[1].not_after), ("talos", None));
        assert!(found[1].problem.as_ref().unwrap().contains("absent.key"), "{found:?}");
    }
}
