//! The RBAC objects that grant the user `defib` the probes' permissions, and how any object of defib's is applied.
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
const RBAC_VERSION: &str = "rbac.authorization.k8s.io/v1";
/// The fields that decide what an object grants or does.
const CONTENT_FIELDS: [&str; 9] = [
    "rules",
    "aggregationRule",
    "roleRef",
    "subjects",
    "spec",
    "value",
    "preemptionPolicy",
    "globalDefault",
    "immutable",
];
const HTTP_NOT_FOUND: u16 = 404;

/// An object that defib creates in the cluster.
#[derive(Clone, Debug)]
pub struct ManagedObject {
    api_version: &'static str,
    kind: &'static str,
    namespace: Option<&'static str>,
    name: &'static str,
    /// What the object grants or does, for display.
    pub grants: Vec<String>,
    manifest: Value,
}

impl fmt::Display for ManagedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace {
            Some(namespace) => write!(f, "{} {namespace}/{}", self.kind, self.name),
            None => write!(f, "{} {}", self.kind, self.name),
        }
    }
}

impl ManagedObject {
    pub(super) fn new(
        (api_version, kind): (&'static str, &'static str),
        namespace: Option<&'static str>,
        name: &'static str,
        grants: Vec<String>,
        mut manifest: Value,
    ) -> ManagedObject {
        manifest["apiVersion"] = json!(api_version);
        manifest["kind"] = json!(kind);
        manifest["metadata"] = json!({ "name": name, "labels": { MANAGED_BY_LABEL.0: MANAGED_BY_LABEL.1 } });
        if let Some(namespace) = namespace {
            manifest["metadata"]["namespace"] = json!(namespace);
        }
        ManagedObject { api_version, kind, namespace, name, grants, manifest }
    }

    fn collection_path(&self) -> String {
        let root = if self.api_version.contains('/') { "apis" } else { "api" };
        let scope = self.namespace.map(|namespace| format!("/namespaces/{namespace}")).unwrap_or_default();
        let plural = if self.kind.ends_with('s') { "es" } else { "s" };
        format!("/{root}/{}{scope}/{}{plural}", self.api_version, self.kind.to_ascii_lowercase())
    }

    pub(super) fn path(&self) -> String {
        format!("{}/{}", self.collection_path(), self.name)
    }
}

/// What must happen to one object.
#[derive(Clone, Debug)]
pub enum Change {
    Create,
    /// Holds the object's current metadata. Its `resourceVersion` makes the update fail if the object changes again.
    Update(Value),
    Keep,
}

/// Returns the objects, each role before its binding.
pub fn rbac_objects() -> Vec<ManagedObject> {
    let namespaces: BTreeSet<_> = API_PERMISSIONS.iter().map(|permission| permission.namespace).chain([None]).collect();
    namespaces.into_iter().flat_map(|namespace| role_and_binding(namespace, OBJECT_NAME, API_PERMISSIONS)).collect()
}

pub(super) fn role_and_binding(
    namespace: Option<&'static str>,
    name: &'static str,
    permissions: &[ApiPermission],
) -> [ManagedObject; 2] {
    let mut rules = Vec::new();
    let mut grants = Vec::new();
    for permission in permissions.iter().filter(|permission| permission.namespace == namespace) {
        let ApiPermission { api_group, resource, object_name, verbs, purpose, .. } = permission;
        let mut rule = json!({ "apiGroups": [api_group], "resources": [resource], "verbs": verbs });
        if let Some(object_name) = object_name {
            rule["resourceNames"] = json!([object_name]);
        }
        rules.push(rule);
        let only = object_name.map(|name| format!(" {name}")).unwrap_or_default();
        grants.push(format!("{} {resource}{only} ({purpose})", verbs.join(", ")));
    }
    if namespace.is_none() {
        rules.push(json!({ "nonResourceURLs": NON_RESOURCE_URLS, "verbs": ["get"] }));
        grants.push(format!("get {}", NON_RESOURCE_URLS.join(", ")));
    }
    let (role_kind, binding_kind) =
        if namespace.is_some() { ("Role", "RoleBinding") } else { ("ClusterRole", "ClusterRoleBinding") };
    let binding = json!({
        "roleRef": { "apiGroup": RBAC_GROUP, "kind": role_kind, "name": name },
        "subjects": [{ "apiGroup": RBAC_GROUP, "kind": "User", "name": DEFIB_KUBERNETES_USER }],
    });
    [
        ManagedObject::new((RBAC_VERSION, role_kind), namespace, name, grants, json!({ "rules": rules })),
        ManagedObject::new(
            (RBAC_VERSION, binding_kind),
            namespace,
            name,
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
    let kinds = "clusterrole,clusterrolebinding,role,rolebinding,priorityclass,namespace";
    format!("delete {kinds} --all-namespaces --selector {key}={value}")
}

/// Compares the objects with those in the cluster. Only reads.
///
/// # Errors
/// [`CredentialSetupError::ObjectNotOwnedByDefib`], or a failed request.
pub async fn plan_changes(
    client: &KubectlClient,
    objects: Vec<ManagedObject>,
) -> Result<Vec<(ManagedObject, Change)>, CredentialSetupError> {
    let mut changes = Vec::new();
    for object in objects {
        let change = match request_object(client, Method::GET, &object.path(), None, &format!("read {object}")).await {
            Ok(existing) => compare_with_existing(&object, &existing)?,
            Err(error) if error.http_status() == Some(HTTP_NOT_FOUND) => Change::Create,
            Err(error) => return Err(error),
        };
        changes.push((object, change));
    }
    Ok(changes)
}

fn compare_with_existing(object: &ManagedObject, existing: &Value) -> Result<Change, CredentialSetupError> {
    if CONTENT_FIELDS.iter().all(|field| existing[field] == object.manifest[field]) {
        return Ok(Change::Keep);
    }
    if existing["metadata"]["labels"][MANAGED_BY_LABEL.0] == MANAGED_BY_LABEL.1 {
        return Ok(Change::Update(existing["metadata"].clone()));
    }
    Err(CredentialSetupError::ObjectNotOwnedByDefib(object.to_string()))
}

/// Applies the changes in order, and stops at the first failure.
///
/// # Errors
/// A failed request. That includes an object that someone created or changed after [`plan_changes`].
pub async fn apply_changes(
    client: &KubectlClient,
    changes: &[(ManagedObject, Change)],
) -> Result<(), CredentialSetupError> {
    for (object, change) in changes {
        let mut manifest = object.manifest.clone();
        let (method, path, verb) = match change {
            Change::Create => (Method::POST, object.collection_path(), "create"),
            Change::Update(metadata) => {
                manifest["metadata"] = metadata.clone();
                (Method::PUT, object.path(), "update")
            }
            Change::Keep => continue,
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
