//! The objects with which the daemon tests the control plane's jobs. They have a namespace of their own.
//!
//! The role lets defib set the size of one ReplicaSet, patch one ConfigMap that can never have data, and get tokens
//! for one account without rights. It cannot change what the pods are, and the quota limits how many there are.

use hyper::Method;
use serde_json::{Value, json};

use super::rbac::{Change, ManagedObject, role_and_binding};
use super::{CredentialSetupError, MANAGED_BY_LABEL, request_object};
use crate::client::kubectl::KubectlClient;
use crate::probing::api_permissions::{JOB_OBJECT_NAME, JOB_PERMISSIONS};

/// One for the test, and two that the quota controller may not have subtracted yet.
const MAX_PODS: &str = "3";
/// Above that of most workloads, so that a burst of them is not taken for a stalled scheduler.
const PRIORITY: u32 = 1_000;

/// Returns the objects in the order in which to create them.
pub fn job_objects() -> Vec<ManagedObject> {
    let object = |api_version, kind, purpose: &str, content| {
        let namespace = (!["Namespace", "PriorityClass"].contains(&kind)).then_some(JOB_OBJECT_NAME);
        ManagedObject::new((api_version, kind), namespace, JOB_OBJECT_NAME, vec![purpose.to_owned()], content)
    };
    let quota = json!({ "spec": { "hard": { "pods": MAX_PODS } } });
    let account = json!({ "automountServiceAccountToken": false });
    let priority = json!({ "value": PRIORITY, "preemptionPolicy": "Never" });
    let mut objects = vec![
        object("scheduling.k8s.io/v1", "PriorityClass", "lets the pod skip a queue; never preempts", priority),
        object("v1", "Namespace", "holds the objects that test the control plane's jobs", json!({})),
        object("v1", "ResourceQuota", &format!("allows {MAX_PODS} pods"), quota),
        object("v1", "ServiceAccount", "has no rights; the daemon presents its tokens", account),
        object(
            "v1",
            "ConfigMap",
            "can never have data; the daemon updates its annotations",
            json!({ "immutable": true }),
        ),
        object("apps/v1", "ReplicaSet", "scaled to 1 and back every two minutes; no node fits its pod", replica_set()),
    ];
    objects.extend(role_and_binding(Some(JOB_OBJECT_NAME), JOB_OBJECT_NAME, JOB_PERMISSIONS));
    objects
}

/// No node has two names, so the scheduler rejects the pod before it looks at any node, and preempts nothing. An
/// autoscaler that ignores the names cannot provide the label. The rest satisfies the usual admission policies.
fn replica_set() -> Value {
    let labels = json!({ "app": JOB_OBJECT_NAME, MANAGED_BY_LABEL.0: MANAGED_BY_LABEL.1 });
    let named = |name| json!({ "key": "metadata.name", "operator": "In", "values": [name] });
    let term = json!({
        "matchFields": [named("defib-never-1"), named("defib-never-2")],
        "matchExpressions": [{ "key": "defib.invalid/never", "operator": "In", "values": ["true"] }],
    });
    let resources = json!({ "cpu": "1m", "memory": "4Mi" });
    let container = json!({
        "name": "never-runs",
        "image": "defib.invalid/never-pulled:1",
        "imagePullPolicy": "Never",
        "resources": { "requests": resources, "limits": resources },
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "capabilities": { "drop": ["ALL"] },
            "readOnlyRootFilesystem": true,
            "runAsNonRoot": true,
            "seccompProfile": { "type": "RuntimeDefault" },
        },
    });
    let pod = json!({
        "serviceAccountName": JOB_OBJECT_NAME,
        "priorityClassName": JOB_OBJECT_NAME,
        "automountServiceAccountToken": false,
        "affinity": {
            "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [term] } },
        },
        "containers": [container],
    });
    let template = json!({ "metadata": { "labels": labels }, "spec": pod });
    json!({ "spec": { "replicas": 0, "selector": { "matchLabels": { "app": JOB_OBJECT_NAME } }, "template": template } })
}

/// Deletes the objects of a plan. The rights go first, because the deletion of a namespace can hang.
///
/// # Errors
/// A failed request.
pub async fn remove_job_objects(
    client: &KubectlClient,
    existing: &[(ManagedObject, Change)],
) -> Result<(), CredentialSetupError> {
    for (object, _) in existing.iter().rev() {
        request_object(client, Method::DELETE, &object.path(), None, &format!("delete {object}")).await?;
    }
    Ok(())
}
