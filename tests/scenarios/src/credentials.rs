//! Which probes are possible with a subset of the credentials, as the configuration decides
//! (`config::ClusterConfig::enabled_probes`).

use defib_engine::observation::{
    CredentialInfo, NodeAccessLevel, ProbeConfigPrerequisite, ProbeFailure, ProbeOutcome, TimeoutStage,
    UnknownStateCause,
};
use defib_engine::time::UnixMs;

use super::probe_response::SimResponse;
use super::world::{START_UNIX_MS, YEAR};

/// The credentials that a configuration can have.
pub(crate) const CREDENTIAL_NAMES: [&str; 3] = ["kubernetes", "etcd", "talos"];

/// The configured credentials.
pub(crate) type CredentialSet = Vec<&'static str>;

/// Parses credential names. `hypervisor` is allowed, but is not a certificate.
pub(crate) fn parse_credentials(names: &[&str]) -> Result<CredentialSet, String> {
    match names.iter().find(|name| !CREDENTIAL_NAMES.contains(name) && !["hypervisor", "none"].contains(name)) {
        Some(name) => Err(format!("unknown credential `{name}`")),
        None => Ok(CREDENTIAL_NAMES.into_iter().filter(|name| names.contains(name)).collect()),
    }
}

/// Whether these credentials satisfy a probe's prerequisite.
pub(crate) fn credentials_meet_prerequisite(names: &[&str], prerequisite: ProbeConfigPrerequisite) -> bool {
    let has = |name| names.contains(&name);
    match prerequisite {
        ProbeConfigPrerequisite::AnyCredential => CREDENTIAL_NAMES.into_iter().any(has),
        ProbeConfigPrerequisite::KubernetesCredential
        | ProbeConfigPrerequisite::KubernetesObjectAccess
        | ProbeConfigPrerequisite::SqlDatastore => has("kubernetes"),
        ProbeConfigPrerequisite::NodeAccess => has("talos"),
        ProbeConfigPrerequisite::EtcdCredential | ProbeConfigPrerequisite::EtcdMetricsPort => has("etcd"),
        ProbeConfigPrerequisite::EtcdOrTalosCredential => has("etcd") || has("talos"),
        ProbeConfigPrerequisite::KubernetesOrEtcdCredential => has("kubernetes") || has("etcd"),
        ProbeConfigPrerequisite::Hypervisor => has("hypervisor"),
        ProbeConfigPrerequisite::NoCredentialNeeded
        | ProbeConfigPrerequisite::DefibDaemonRunning
        | ProbeConfigPrerequisite::SnapshotSchedule
        | ProbeConfigPrerequisite::SshAccess
        | ProbeConfigPrerequisite::LogReceiver
        | ProbeConfigPrerequisite::FenceAgent
        | ProbeConfigPrerequisite::ClusterApiManagementCluster => true,
    }
}

/// Reduces an outcome to what a plain TCP connection shows, without a credential for the server.
pub(crate) fn to_connect_only_outcome(outcome: ProbeOutcome) -> ProbeOutcome {
    match outcome {
        ProbeOutcome::Failed(
            ProbeFailure::ConnectionRefused | ProbeFailure::Unreachable | ProbeFailure::Timeout(TimeoutStage::Connect),
        ) => outcome,
        _ => ProbeOutcome::Unknown(UnknownStateCause::NoCredential),
    }
}

/// Returns etcd's response through Talos. If Talos does not respond, nothing arrives. An etcd that refuses only defib
/// still responds to Talos. If etcd is down or its certificate has expired, Talos waits until defib times out.
pub(crate) fn etcd_response_through_talos(talos: SimResponse, etcd: SimResponse, etcd_running: bool) -> SimResponse {
    let timeout = SimResponse::Fails(ProbeFailure::Timeout(TimeoutStage::Response));
    match (talos, etcd) {
        (SimResponse::Healthy, SimResponse::Fails(ProbeFailure::ConnectionRefused) | SimResponse::Unauthorized)
            if etcd_running =>
        {
            SimResponse::Healthy
        }
        (
            SimResponse::Healthy,
            SimResponse::Fails(
                ProbeFailure::ConnectionRefused | ProbeFailure::ConnectionReset | ProbeFailure::Tls { .. },
            ),
        ) => timeout,
        (SimResponse::Healthy, SimResponse::Unauthorized) => timeout,
        (SimResponse::Healthy, etcd) => etcd,
        (talos, _) => talos,
    }
}

/// Returns the initial state of each credential.
pub(crate) fn initial_credentials(names: &[&'static str]) -> Vec<CredentialInfo> {
    let credential = |name: &str| CredentialInfo {
        target_service: name.to_owned(),
        not_after: Some(UnixMs(START_UNIX_MS).later_by(YEAR)),
        node_api_access_level: if name == "talos" { Some(NodeAccessLevel::RestartAndReboot) } else { None },
        groups: if name == "talos" { vec!["os:operator".to_owned()] } else { Vec::new() },
        server_port: match name {
            "kubernetes" => Some(6_443),
            "etcd" => Some(2_379),
            _ => Some(50_000),
        },
        certificate_file: Some(format!("{name}.crt")),
        ca_file: Some(format!("{name}-ca.crt")),
        ca_not_after: Some(UnixMs(START_UNIX_MS).later_by(10 * YEAR)),
        ..CredentialInfo::default()
    };
    names.iter().copied().map(credential).collect()
}
