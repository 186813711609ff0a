//! The RBAC objects that grant the user `defib` the probes' permissions, and nothing else.
//!
//! defib updates only objects that have its label. It accepts an object without the label if the content is equal.

use std::collections::BTreeSet;
use std::fmt;

use hyper::Method;
use serde_json::{Value, json};

use super::{CredentialSetupError, DEFIB_KUBERNETES_USER, MANAGED_BY_LABEL, request_object};
use crate::client::kubectl::KubectlClient;
use crate::probing::api_permissions::{API_PERMISSIONS, ApiPermission, NON_RESOURCE_URLS};

/// The name of every object. Older instructions had operators create a ClusterRole named `defib`, which may remain.
const OBJECT_NAME: &str = "defib-reader";
const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
/// The fields that decide what an object grants.
const CONTENT_FIELDS: [&str; 4] = ["rules", "aggregationRule", "roleRef", "subjects"];
const HTTP_NOT_FOUND: u16 = 404;

/// A role or a binding.
#[derive(Clone, Debug)]
pub struct RbacObject {
    kind: &'static str,
    namespace: Option<&'static str>,
    /// What the object grants, for display.
    pub grants: Vec<String>,
    manifest: Value,
}

impl fmt::Display for RbacObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace {
            Some(namespace) => write!(f, "{} {namespace}/{OBJECT_NAME}", self.kind),
            None => write!(f, "{} {OBJECT_NAME}", self.kind),
        }
    }
}

impl RbacObject {
    fn new(
        kind: &'static str,
        namespace: Option<&'static str>,
        grants: Vec<String>,
        mut manifest: Value,
    ) -> RbacObject {
        manifest["apiVersion"] = json!(format!("{RBAC_GROUP}/v1"));
        manifest["kind"] = json!(kind);
        manifest["metadata"] = json!({ "name": OBJECT_NAME, "labels": { MANAGED_BY_LABEL.0: MANAGED_BY_LABEL.1 } });
        if let Some(namespace) = namespace {
            manifest["metadata"]["namespace"] = json!(namespace);
        }
        RbacObject { kind, namespace, grants, manifest }
    }

    fn collection_path(&self) -> String {
        let scope = self.namespace.map(|namespace| format!("/namespaces/{namespace}")).unwrap_or_default();
        format!("/apis/{RBAC_GROUP}/v1{scope}/{}s", self.kind.to_ascii_lowercase())
    }

    fn path(&self) -> String {
        format!("{}/{OBJECT_NAME}", self.collection_path())
    }
}

/// What must happen to one object.
#[derive(Clone, Debug)]
pub enum RbacChange {
    Create,
    /// Holds the object's current metadata. Its `resourceVersion` makes the update fail if the object changes again.
    Update(Value),
    Keep,
}

/// Returns the objects, each role before its binding.
fn rbac_objects() -> Vec<RbacObject> {
    let namespaces: BTreeSet<_> = API_PERMISSIONS.iter().map(|permission| permission.namespace).chain([None]).collect();
    namespaces.into_iter().flat_map(role_and_binding).collect()
}

fn role_and_binding(namespace: Option<&'static str>) -> [RbacObject; 2] {
    let mut rules = Vec::new();
    let mut grants = Vec::new();
    for permission in API_PERMISSIONS.iter().filter(|permission| permission.namespace == namespace) {
        let ApiPermission { api_group, resource, verbs, purpose, .. } = permission;
        rules.push(json!({ "apiGroups": [api_group], "resources": [resource], "verbs": verbs }));
        grants.push(format!("{} {resource} ({purpose})", verbs.join(", ")));
    }
    if namespace.is_none() {
        rules.push(json!({ "nonResourceURLs": NON_RESOURCE_URLS, "verbs": ["get"] }));
        grants.push(format!("get {}", NON_RESOURCE_URLS.join(", ")));
    }
    let (role_kind, binding_kind) =
        if namespace.is_some() { ("Role", "RoleBinding") } else { ("ClusterRole", "ClusterRoleBinding") };
    let binding = json!({
        "roleRef": { "apiGroup": RBAC_GROUP, "kind": role_kind, "name": OBJECT_NAME },
        "subjects": [{ "apiGroup": RBAC_GROUP, "kind": "User", "name": DEFIB_KUBERNETES_USER }],
    });
    [
        RbacObject::new(role_kind, namespace, grants, json!({ "rules": rules })),
        RbacObject::new(
            binding_kind,
            namespace,
            vec![format!("grants that role to the user {DEFIB_KUBERNETES_USER}")],
            binding,
        ),
    ]
}

/// Renders all objects as a YAML stream for `kubectl apply`.
pub fn render_manifest() -> String {
    let mut lines = Vec::new();
    for object in rbac_objects() {
        lines.push("---".to_owned());
        for (key, value) in object.manifest.as_object().into_iter().flatten() {
            match value {
                Value::Array(items) => {
                    lines.push(format!("{key}:"));
                    lines.extend(items.iter().map(|item| format!("  - {item}")));
                }
                value => lines.push(format!("{key}: {value}")),
            }
        }
    }
    lines.join("\n") + "\n"
}

/// Returns the arguments of the kubectl command that deletes the objects.
pub fn kubectl_delete_arguments() -> String {
    let (key, value) = MANAGED_BY_LABEL;
    format!("delete clusterrole,clusterrolebinding,role,rolebinding --all-namespaces --selector {key}={value}")
}

/// Compares the objects with those in the cluster. Only reads.
///
/// # Errors
/// [`CredentialSetupError::ObjectNotOwnedByDefib`], or a failed request.
pub async fn plan_changes(client: &KubectlClient) -> Result<Vec<(RbacObject, RbacChange)>, CredentialSetupError> {
    let mut changes = Vec::new();
    for object in rbac_objects() {
        let change = match request_object(client, Method::GET, &object.path(), None, &format!("read {object}")).await {
            Ok(existing) => compare_with_existing(&object, &existing)?,
            Err(error) if error.http_status() == Some(HTTP_NOT_FOUND) => RbacChange::Create,
            Err(error) => return Err(error),
        };
        changes.push((object, change));
    }
    Ok(changes)
}

fn compare_with_existing(object: &RbacObject, existing: &Value) -> Result<RbacChange, CredentialSetupError> {
    if CONTENT_FIELDS.iter().all(|field| existing[field] == object.manifest[field]) {
        return Ok(RbacChange::Keep);
    }
    if existing["metadata"]["labels"][MANAGED_BY_LABEL.0] == MANAGED_BY_LABEL.1 {
        return Ok(RbacChange::Update(existing["metadata"].clone()));
    }
    Err(CredentialSetupError::ObjectNotOwnedByDefib(object.to_string()))
}

/// Applies the changes in order, and stops at the first failure.
///
/// # Errors
/// A failed request. That includes an object that someone created or changed after [`plan_changes`].
pub async fn apply_changes(
    client: &KubectlClient,
    changes: &[(RbacObject, RbacChange)],
) -> Result<(), CredentialSetupError> {
    for (object, change) in changes {
        let mut manifest = object.manifest.clone();
        let (method, path, verb) = match change {
            RbacChange::Create => (Method::POST, object.collection_path(), "create"),
            RbacChange::Update(metadata) => {
                manifest["metadata"] = metadata.clone();
                (Method::PUT, object.path(), "update")
            }
            RbacChange::Keep => continue,
        };
        request_object(client, method, &path, Some(&manifest), &format!("{verb} {object}")).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_allow_no_write_and_no_secret() {
        let objects = rbac_objects();
        let rules: Vec<&Value> =
            objects.iter().filter_map(|object| object.manifest["rules"].as_array()).flatten().collect();
        assert_eq!(rules.len(), API_PERMISSIONS.len() + 1);
        for rule in rules {
            assert!(rule["verbs"].as_array().unwrap().iter().all(|verb| verb == "get" || verb == "list"), "{rule}");
            for resource in rule["resources"].as_array().into_iter().flatten() {
                // `get` on a subresource such as `nodes/proxy` or `pods/exec` can run commands.
                let resource = resource.as_str().unwrap();
                assert!(resource != "secrets" && !resource.contains(['*', '/']), "{rule}");
            }
        }
    }
}
