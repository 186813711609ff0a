//! What defib could do with credentials that the configuration does not name.

use defib_engine::observation::ProbeRequirement;
use serde::Serialize;

/// A credential that is not configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename = "Missing")]
pub struct MissingCredential {
    /// Its key in the configuration.
    #[serde(rename = "credential")]
    pub config_key: &'static str,
    /// What defib could find out or do with it.
    #[serde(rename = "adds")]
    pub enabled_features: &'static str,
}

const OPTIONAL_CREDENTIALS: [(ProbeRequirement, MissingCredential); 3] = [
    (
        ProbeRequirement::KubernetesCredential,
        MissingCredential { config_key: "kubernetes", enabled_features: "API server readiness checks" },
    ),
    (
        ProbeRequirement::EtcdCredential,
        MissingCredential {
            config_key: "etcd",
            enabled_features: "direct etcd quorum checks, disk metrics and snapshots",
        },
    ),
    (
        ProbeRequirement::TalosCredential,
        MissingCredential { config_key: "talos", enabled_features: "API server exit reasons and repairs" },
    ),
];

/// The credentials that are not configured, the most useful first.
pub fn missing_credentials(is_configured: impl Fn(ProbeRequirement) -> bool) -> Vec<MissingCredential> {
    OPTIONAL_CREDENTIALS.into_iter().filter(|(needs, _)| !is_configured(*needs)).map(|(_, missing)| missing).collect()
}
