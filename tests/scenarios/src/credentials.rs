//! Which probes are possible with a subset of the credentials, as the configuration decides
//! (`config::ClusterConfig::enabled_probes`).

use defib_engine::observation::{
    CredentialInfo, NodeAccess, ProbeFailure, ProbeOutcome, ProbeRequirement, TimeoutStage, UnknownCause,
};
use defib_engine::time::UnixMs;

use super::response::SimResponse;
use super::world::{WALL_START_MS, YEAR};

/// The credentials that a configuration can have.
pub(crate) const CREDENTIALS: [&str; 3] = ["kubernetes", "etcd", "talos"];

/// The configured credentials.
pub(crate) type CredentialSet = Vec<&'static str>;

/// Parses credential names. `hypervisor` is allowed, but is not a certificate.
pub(crate) fn parse_credentials(names: &[&str]) -> Result<CredentialSet, String> {
    match names.iter().find(|name| !CREDENTIALS.contains(name) && !["hypervisor", "none"].contains(name)) {
        Some(name) => Err(format!("there is no credential for {name}")),
        None => Ok(CREDENTIALS.into_iter().filter(|name| names.contains(name)).collect()),
    }
}

/// Whether these credentials suffice for a probe with these `needs`.
pub(crate) fn satisfy(names: &[&str], needs: ProbeRequirement) -> bool {
    let has = |name| names.contains(&name);
    match needs {
        ProbeRequirement::Credential => CREDENTIALS.into_iter().any(has),
        ProbeRequirement::Kubernetes => has("kubernetes"),
        ProbeRequirement::Talos => has("talos"),
        ProbeRequirement::Etcd | ProbeRequirement::EtcdMetrics => has("etcd"),
        ProbeRequirement::EtcdOrTalos => has("etcd") || has("talos"),
        ProbeRequirement::KubernetesOrEtcd => has("kubernetes") || has("etcd"),
        ProbeRequirement::Hypervisor => has("hypervisor"),
        ProbeRequirement::Nothing
        | ProbeRequirement::Daemon
        | ProbeRequirement::Snapshots
        | ProbeRequirement::Logs
        | ProbeRequirement::ClusterApi => true,
    }
}

/// Reduces an outcome to what a plain TCP connection shows, without a credential for the server.
pub(crate) fn port_only_outcome(outcome: ProbeOutcome) -> ProbeOutcome {
    match outcome {
        ProbeOutcome::Unhealthy(
            ProbeFailure::Refused | ProbeFailure::Unreachable | ProbeFailure::Timeout(TimeoutStage::Connect),
        ) => outcome,
        _ => ProbeOutcome::Unknown(UnknownCause::NoCredential),
    }
}

/// Returns etcd's response through Talos. If Talos does not respond, nothing arrives. An etcd that refuses only defib
/// still responds to Talos. If etcd is down or its certificate has expired, Talos waits until defib times out.
pub(crate) fn relayed_response(talos: SimResponse, etcd: SimResponse, etcd_running: bool) -> SimResponse {
    let timeout = SimResponse::Fails(ProbeFailure::Timeout(TimeoutStage::Response));
    match (talos, etcd) {
        (SimResponse::Healthy, SimResponse::Fails(ProbeFailure::Refused) | SimResponse::Unauthorized)
            if etcd_running =>
        {
            SimResponse::Healthy
        }
        (
            SimResponse::Healthy,
            SimResponse::Fails(ProbeFailure::Refused | ProbeFailure::Reset | ProbeFailure::Tls { .. }),
        ) => timeout,
        (SimResponse::Healthy, SimResponse::Unauthorized) => timeout,
        (SimResponse::Healthy, etcd) => etcd,
        (talos, _) => talos,
    }
}

/// Returns the initial state of each credential.
pub(crate) fn initial_credentials(names: &[&'static str]) -> Vec<CredentialInfo> {
    let credential = |name: &str| CredentialInfo {
        purpose: name.to_owned(),
        not_after: Some(UnixMs(WALL_START_MS).after(YEAR)),
        node_access: if name == "talos" { Some(NodeAccess::Operate) } else { None },
        groups: if name == "talos" { vec!["os:operator".to_owned()] } else { Vec::new() },
        port: match name {
            "kubernetes" => Some(6_443),
            "etcd" => Some(2_379),
            _ => Some(50_000),
        },
        certificate_file: Some(format!("{name}.crt")),
        ca_file: Some(format!("{name}-ca.crt")),
        ca_not_after: Some(UnixMs(WALL_START_MS).after(10 * YEAR)),
        ..CredentialInfo::default()
    };
    names.iter().copied().map(credential).collect()
}
