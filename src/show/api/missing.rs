//! What defib could do with credentials that the configuration does not name.

use defib_engine::observation::ProbeRequirement;
use serde::Serialize;

/// A credential that is not configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Missing {
    /// Its key in the configuration.
    pub credential: &'static str,
    /// What defib could find out or do with it.
    pub adds: &'static str,
}

const ALL: [(ProbeRequirement, Missing); 3] = [
    (ProbeRequirement::Kubernetes, Missing { credential: "kubernetes", adds: "whether each API server is ready" }),
    (
        ProbeRequirement::Etcd,
        Missing { credential: "etcd", adds: "etcd's quorum first hand, its disks, and snapshots" },
    ),
    (
        ProbeRequirement::Talos,
        Missing { credential: "talos", adds: "why an API server ended, and the right to repair" },
    ),
];

/// The credentials that are not configured, the most useful first.
pub fn missing(gives: impl Fn(ProbeRequirement) -> bool) -> Vec<Missing> {
    ALL.into_iter().filter(|(needs, _)| !gives(*needs)).map(|(_, missing)| missing).collect()
}
