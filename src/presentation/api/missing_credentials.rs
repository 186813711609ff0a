//! What defib could do with credentials that the configuration does not name.

use defib_engine::observation::ProbeConfigPrerequisite;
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
    pub features_it_would_enable: &'static str,
}

const OPTIONAL_CREDENTIALS: [(ProbeConfigPrerequisite, MissingCredential); 3] = [
    (
        ProbeConfigPrerequisite::KubernetesCredential,
        MissingCredential { config_key: "kubernetes", features_it_would_enable: "API server readiness checks" },
    ),
    (
        ProbeConfigPrerequisite::EtcdCredential,
        MissingCredential {
            config_key: "etcd",
            features_it_would_enable: "direct etcd quorum checks, disk metrics and snapshots",
        },
    ),
    (
        ProbeConfigPrerequisite::NodeAccess,
        MissingCredential { config_key: "talos", features_it_would_enable: "API server exit reasons and repairs" },
    ),
];

/// Says in one short line what the missing credentials would add. It names no file, because a check may run with only
/// a kubeconfig. `is_missing` gets each [`MissingCredential::config_key`].
pub fn describe_missing_credentials(is_missing: impl Fn(&str) -> bool) -> Option<&'static str> {
    Some(match (is_missing("kubernetes"), is_missing("etcd"), is_missing("talos")) {
        (false, false, false) => return None,
        (false, false, true) => "Node service status, node logs and repairs require SSH or Talos access.",
        (false, true, false) => "Direct etcd access (quorum, metrics, snapshots) needs a client certificate.",
        (false, true, true) => "Quorum checks need an etcd certificate. Logs require SSH or Talos access.",
        (true, false, false) => "API server readiness checks need a `kubernetes` credential.",
        (true, false, true) => "/readyz needs a `kubernetes` credential. Logs require SSH or Talos access.",
        (true, true, _) => "Readiness and quorum checks need `kubernetes` and `etcd` credentials.",
    })
}

/// The credentials that are not configured, the most useful first.
pub fn missing_credentials(is_configured: impl Fn(ProbeConfigPrerequisite) -> bool) -> Vec<MissingCredential> {
    OPTIONAL_CREDENTIALS
        .into_iter()
        .filter(|(prerequisite, _)| !is_configured(*prerequisite))
        .map(|(_, missing)| missing)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_access_fits_one_line_and_names_no_credential_that_exists() {
        assert_eq!(describe_missing_credentials(|_| false), None);
        let keys = ["kubernetes", "etcd", "talos"];
        for bits in 1..8 {
            let is_missing = |key: &str| (0..3).any(|index| (bits >> index) & 1 == 1 && keys[index] == key);
            let text = describe_missing_credentials(is_missing).unwrap();
            assert!(format!("  ? {text}").len() <= 80, "{text}");
            assert!(keys.iter().all(|key| is_missing(key) || !text.to_lowercase().contains(key)), "{text}");
        }
    }
}
