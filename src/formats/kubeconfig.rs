//! Reads one context of a kubeconfig with its cluster and its user, as kubectl does.
//!
//! Null, `""` and a missing key are equivalent; `True`, `yes` and `on` are true. Unknown keys are ignored, because
//! other tools use the file too. Does not interpret the values; the caller does.

pub mod merge;

use crate::yaml::{self, YamlNode, YamlReader, YamlValue};

/// The size limit of a kubeconfig.
pub const MAX_KUBECONFIG_BYTES: u64 = 1024 * 1024;

/// If a name is not found, at most this many existing names are suggested.
const MAX_SUGGESTIONS: usize = 8;

/// A context with its cluster and its user.
#[derive(Clone, Copy, Debug)]
pub struct KubeconfigContext<'n> {
    pub name: &'n str,
    /// The context's own keys.
    pub fields: &'n YamlNode,
    /// The cluster's name and keys.
    pub cluster: (&'n str, &'n YamlNode),
    /// The user's name and keys; `None` if the context has no user.
    pub user: Option<(&'n str, &'n YamlNode)>,
}

/// Resolves the context with this name, or the current one. Missing parts are reported to `reader`, each with advice.
pub fn resolve_context<'n>(
    reader: &YamlReader<'_>,
    root: &'n YamlNode,
    requested: Option<&'n str>,
) -> Option<KubeconfigContext<'n>> {
    reader.read_map_entries(root, "the kubeconfig")?;
    let current = root.get("current-context");
    let (name, position) = match (requested, current) {
        (Some(name), _) => (name, root.position),
        (None, Some(node)) => (reader.read_text(node, "current-context")?, node.position),
        (None, None) => {
            let text = match available_names(root, "contexts") {
                names if names.is_empty() => "no contexts found; use your cluster's kubeconfig".to_owned(),
                names => format!("no current context is set; set `context` to one of {names}"),
            };
            reader.report_error(root.position, text);
            return None;
        }
    };
    let fields = find_named(reader, root, "context", name, position)?;
    let Some(cluster) = fields.get("cluster") else {
        reader.report_error(fields.position, format!("context {} has no cluster", yaml::quote_value(name)));
        return None;
    };
    let cluster_name = reader.read_text(cluster, "cluster")?;
    let cluster = (cluster_name, find_named(reader, root, "cluster", cluster_name, cluster.position)?);
    let user = match fields.get("user") {
        Some(node) => {
            let name = reader.read_text(node, "user")?;
            Some((name, find_named(reader, root, "user", name, node.position)?))
        }
        None => None,
    };
    let context = KubeconfigContext { name, fields, cluster, user };
    if let Some((key, position)) = find_redacted(&context) {
        reader.report_error(
            position,
            format!("`{key}` is redacted; export the kubeconfig again with `kubectl config view --raw`"),
        );
        return None;
    }
    Some(context)
}

/// The name of each context, and the name of its cluster.
pub fn list_contexts(root: &YamlNode) -> impl Iterator<Item = (&str, Option<&str>)> {
    list_items(root, "contexts")
        .iter()
        .filter_map(|item| Some((entry_name(item)?, item.get("context").and_then(|fields| fields.get_str("cluster")))))
}

/// Returns the first key whose value kubectl has redacted. A token is irrelevant if there is a certificate.
fn find_redacted(context: &KubeconfigContext<'_>) -> Option<(&'static str, yaml::SourcePosition)> {
    let (_, cluster) = context.cluster;
    if let Some(found) = find_placeholder(cluster, "certificate-authority-data") {
        return Some(found);
    }
    let (_, user) = context.user?;
    for key in ["client-certificate-data", "client-key-data"] {
        if let Some(found) = find_placeholder(user, key) {
            return Some(found);
        }
    }
    if user.get("client-certificate").is_some() {
        return None;
    }
    find_placeholder(user, "token")
}

/// Returns `key` and the position of its value, if that value is one of kubectl's placeholders for a secret.
fn find_placeholder(map: &YamlNode, key: &'static str) -> Option<(&'static str, yaml::SourcePosition)> {
    let node = map.get(key)?;
    match &node.value {
        YamlValue::Scalar(text) if ["DATA+OMITTED", "REDACTED"].contains(&text.as_str()) => Some((key, node.position)),
        _ => None,
    }
}

/// Parses a boolean as Kubernetes YAML does; `None` if `text` is not one.
pub fn parse_bool(text: &str) -> Option<bool> {
    // A boolean may be lowercase, uppercase or capitalized. Other mixtures are not booleans.
    let (first, rest) = text.split_at_checked(1)?;
    let valid_case = rest.chars().all(|c| c.is_ascii_lowercase())
        || first.chars().all(|c| c.is_ascii_uppercase()) && rest.chars().all(|c| c.is_ascii_uppercase());
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" if valid_case => Some(true),
        "false" | "no" | "n" | "off" if valid_case => Some(false),
        _ => None,
    }
}

/// Returns the entry with this name. `kind` is `context`, `cluster` or `user`.
fn find_named<'n>(
    reader: &YamlReader<'_>,
    root: &'n YamlNode,
    kind: &str,
    name: &str,
    position: yaml::SourcePosition,
) -> Option<&'n YamlNode> {
    let list = format!("{kind}s");
    let Some(found) = list_items(root, &list).iter().find(|item| entry_name(item) == Some(name)) else {
        let available = match available_names(root, &list) {
            names if names.is_empty() => format!("`{list}` is empty"),
            names => format!("expected one of {names}"),
        };
        reader.report_error(position, format!("{kind} {} not found; {available}", yaml::quote_value(name)));
        return None;
    };
    let Some(inner) = found.get(kind) else {
        reader.report_error(found.position, format!("{kind} {} is empty", yaml::quote_value(name)));
        return None;
    };
    reader.read_map_entries(inner, kind)?;
    Some(inner)
}

fn list_items<'n>(root: &'n YamlNode, list: &str) -> &'n [YamlNode] {
    match root.get(list).map(|node| &node.value) {
        Some(YamlValue::List(items)) => items,
        _ => &[],
    }
}

fn entry_name(item: &YamlNode) -> Option<&str> {
    item.get_str("name")
}

fn available_names(root: &YamlNode, list: &str) -> String {
    let names = list_items(root, list).iter().filter_map(entry_name).take(MAX_SUGGESTIONS);
    names.map(|name| name.escape_debug().to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn resolve(text: &str, wanted: Option<&str>) -> Result<String, String> {
        let reader = YamlReader::new(Path::new("config"), text);
        let root = yaml::parse_yaml(&reader);
        let found = root.as_ref().and_then(|root| {
            let found = resolve_context(&reader, root, wanted)?;
            Some(format!("{} {} {:?}", found.name, found.cluster.0, found.user.map(|(name, _)| name)))
        });
        reader.into_result(found).map_err(|problems| problems.0[0].message.clone())
    }

    const KUBECONFIG: &str = "
current-context: a@prod
contexts: [{ name: a@prod, context: { cluster: prod, user: a } }, { name: b, context: { cluster: prod, user: \"\" } }]
clusters: [{ name: prod, cluster: { server: \"https://192.0.2.100:6443\" } }]
users: [{ name: a, user: { token: x } }]
";

    #[test]
    fn resolves_context_with_cluster_and_user() {
        assert_eq!(resolve(KUBECONFIG, None), Ok("a@prod prod Some(\"a\")".to_owned()));
        let without_users = KUBECONFIG.replace("users: [{ name: a, user: { token: x } }]", "users: null");
        assert_eq!(resolve(&without_users, Some("b")), Ok("b prod None".to_owned()), "an empty user is ignored");
    }

    #[test]
    fn missing_entry_error_lists_available_names() {
        let cases: [(&str, &str); 7] = [
            ("{}", "no contexts found; use"),
            ("current-context: \"\"\ncontexts: []\n", "no contexts found; use"),
            (
                &KUBECONFIG.replace("current-context: a@prod", ""),
                "no current context is set; set `context` to one of a@prod, b",
            ),
            (
                &KUBECONFIG.replace("current-context: a@prod", "current-context: c"),
                "context \"c\" not found; expected one of a@prod, b",
            ),
            (
                &KUBECONFIG.replace("cluster: prod, user: a", "cluster: dev, user: a"),
                "cluster \"dev\" not found; expected one of prod",
            ),
            (&KUBECONFIG.replace("name: a, user", "name: z, user"), "user \"a\" not found; expected one of z"),
            ("[]", "expected a map for the kubeconfig"),
        ];
        for (text, expected) in cases {
            let error = resolve(text, None).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn parses_booleans_like_kubernetes() {
        for text in ["true", "True", "TRUE", "yes", "Yes", "y", "Y", "on", "ON"] {
            assert_eq!(parse_bool(text), Some(true), "{text}");
        }
        for text in ["false", "False", "no", "N", "off", "OFF"] {
            assert_eq!(parse_bool(text), Some(false), "{text}");
        }
        for text in ["", "tRUE", "TRue", "1", "é", "none"] {
            assert_eq!(parse_bool(text), None, "{text}");
        }
    }

    #[test]
    fn rejects_redacted_kubeconfig_with_advice() {
        for (from, to, expected) in [
            (
                "{ server:",
                "{ certificate-authority-data: DATA+OMITTED, server:",
                "`certificate-authority-data` is redacted",
            ),
            ("token: x", "client-key-data: REDACTED", "`kubectl config view --raw`"),
            ("token: x", "token: REDACTED", "`token` is redacted"),
            ("current-context: a@prod", "current-context: ENC[AES256_GCM,data:AAAA,type:str]", "encrypted with SOPS"),
        ] {
            let error = resolve(&KUBECONFIG.replace(from, to), None).unwrap_err();
            assert!(error.contains(expected), "{to}: {error}");
        }
    }
}
