//! The permissions that the probes need in the Kubernetes API. `defib init` builds its RBAC objects from this table.
//!
//! Only the optional test of the jobs has more than read access. A probe that is denied reports nothing, and
//! asks again after a few minutes.

use std::time::Duration;

/// The delay before a denied request is repeated. Each denial adds a line to the cluster's audit log.
pub(super) const RBAC_DENIAL_RETRY_DELAY: Duration = Duration::from_secs(5 * 60);

/// One RBAC rule for a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApiPermission {
    /// The namespace of the Role; `None` for a ClusterRole.
    pub namespace: Option<&'static str>,
    /// The API group. The core group is the empty string.
    pub api_group: &'static str,
    pub resource: &'static str,
    /// The only object that the rule covers; `None` for all.
    pub object_name: Option<&'static str>,
    pub verbs: &'static [&'static str],
    /// What defib uses the permission for.
    pub purpose: &'static str,
}

/// The resources that the other probes read.
pub const API_PERMISSIONS: &[ApiPermission] = &[
    ApiPermission {
        namespace: None,
        api_group: "",
        resource: "nodes",
        object_name: None,
        verbs: &["get", "list"],
        purpose: "node readiness",
    },
    ApiPermission {
        namespace: Some("kube-node-lease"),
        api_group: "coordination.k8s.io",
        resource: "leases",
        object_name: None,
        verbs: &["get", "list"],
        purpose: "kubelet heartbeats",
    },
    ApiPermission {
        namespace: Some("kube-system"),
        api_group: "coordination.k8s.io",
        resource: "leases",
        object_name: None,
        verbs: &["get", "list"],
        purpose: "leader election of the controller manager and the scheduler",
    },
    ApiPermission {
        namespace: Some("kube-system"),
        api_group: "",
        resource: "pods",
        object_name: None,
        verbs: &["get", "list"],
        purpose: "restarts and exit reasons of the control plane pods",
    },
    ApiPermission {
        namespace: Some("kube-system"),
        api_group: "",
        resource: "events",
        object_name: None,
        verbs: &["get", "list"],
        purpose: "failed probes of the control plane pods",
    },
];

/// The name of the namespace for the test of the jobs, and of every object in it.
pub const JOB_OBJECT_NAME: &str = "defib-job-check";

/// What the daemon needs to test the jobs.
pub const JOB_PERMISSIONS: &[ApiPermission] = &[
    ApiPermission {
        namespace: Some(JOB_OBJECT_NAME),
        api_group: "apps",
        resource: "replicasets",
        object_name: Some(JOB_OBJECT_NAME),
        verbs: &["get"],
        purpose: "why it has no pod",
    },
    ApiPermission {
        namespace: Some(JOB_OBJECT_NAME),
        api_group: "apps",
        resource: "replicasets/scale",
        object_name: Some(JOB_OBJECT_NAME),
        verbs: &["patch"],
        purpose: "writes",
    },
    ApiPermission {
        namespace: Some(JOB_OBJECT_NAME),
        api_group: "",
        resource: "configmaps",
        object_name: Some(JOB_OBJECT_NAME),
        verbs: &["get", "patch"],
        purpose: "updates, and which writes were ever admitted",
    },
    ApiPermission {
        namespace: Some(JOB_OBJECT_NAME),
        api_group: "",
        resource: "pods",
        object_name: None,
        verbs: &["list"],
        purpose: "the controller manager and the scheduler",
    },
    ApiPermission {
        namespace: Some(JOB_OBJECT_NAME),
        api_group: "",
        resource: "serviceaccounts/token",
        object_name: Some(JOB_OBJECT_NAME),
        verbs: &["create"],
        purpose: "tokens",
    },
];

/// The non-resource URLs that the probes `get`. By default, Kubernetes allows the first three to every user.
pub const NON_RESOURCE_URLS: &[&str] = &["/livez", "/readyz", "/version", METRICS_PATH, JWKS_PATH];
pub(super) const METRICS_PATH: &str = "/metrics";
/// The public keys for service account tokens.
pub(super) const JWKS_PATH: &str = "/openid/v1/jwks";
