//! Parses a talosconfig as `talosctl` writes it: the context, its credential and its endpoints.
//!
//! [`ConfigFileCredential`](crate::client::config_file_credential::ConfigFileCredential) caches the result. Every error
//! is one sentence that includes the fix, because most of these files are generated and their users have never read
//! them.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_formats::yaml;
use defib_formats::yaml::{YamlNode, YamlReader, YamlValue};
use defib_transport::tls::PemCredentialLoader;

use crate::client::config_file_credential::{CredentialError, CredentialWithEndpoints};

/// Maximum size of a talosconfig.
const TALOSCONFIG_BYTES_MAX: u64 = 1024 * 1024;

/// At most this many contexts are listed in an error.
const LISTED_CONTEXTS_MAX: usize = 8;

/// The error message for a talosconfig without contexts.
const NO_CONTEXT_MESSAGE: &str =
    "no contexts found; use your cluster's talosconfig, or add a context with `talosctl config merge FILE`";

/// One context of a talosconfig, without its credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TalosconfigSummary {
    /// The context's name.
    pub context: String,
    /// Whether the file has no other context.
    pub is_only_context: bool,
    /// The endpoints that talosctl uses: the control plane, as written in the file.
    pub endpoints: Vec<String>,
    /// The default target nodes of talosctl commands. They may be workers.
    pub default_nodes: Vec<String>,
}

/// Reads a talosconfig without its credential. `context` defaults to the file's current one.
///
/// # Errors
/// [`CredentialError::InvalidContent`] with every problem in the file and its position.
pub fn read_talosconfig_summary(file: &Path, context: Option<&str>) -> Result<TalosconfigSummary, CredentialError> {
    read_context(file, context, |reader, name, context_node, is_only_context| {
        require_certificate(reader, name, context_node)?;
        Some(TalosconfigSummary {
            context: name.to_owned(),
            is_only_context,
            endpoints: endpoints(context_node),
            default_nodes: string_values(context_node, &["nodes"]),
        })
    })
}

/// Loads the credential and the endpoints of a context.
pub(crate) fn load_credential(file: &Path, context: Option<&str>) -> Result<CredentialWithEndpoints, CredentialError> {
    read_context(file, context, |reader, name, context_node, _| {
        require_certificate(reader, name, context_node)?;
        let ca = decode_pem(reader, context_node, "ca");
        let certificate = decode_pem(reader, context_node, "crt");
        let key = decode_pem(reader, context_node, "key");
        Some((PemCredentialLoader::from_pem(file, ca?, certificate?, key?), endpoints(context_node)))
    })
}

fn read_context<T>(
    file: &Path,
    context: Option<&str>,
    extract: impl FnOnce(&YamlReader<'_>, &str, &YamlNode, bool) -> Option<T>,
) -> Result<T, CredentialError> {
    let source = yaml::read_text_file(file, TALOSCONFIG_BYTES_MAX)?;
    let reader = YamlReader::new(file, &source);
    if source.trim().is_empty() {
        // talosctl leaves an empty file when somebody runs it before there is a talosconfig.
        reader.report_file_error(NO_CONTEXT_MESSAGE.to_owned());
        return Ok(reader.into_result(None)?);
    }
    let extracted = yaml::parse_yaml(&reader).and_then(|root| {
        let (name, context_node, is_only_context) = select_context(&reader, &root, context)?;
        extract(&reader, name, context_node, is_only_context)
    });
    Ok(reader.into_result(extracted)?)
}

/// Returns the requested context's name and node, and whether it is the only context.
fn select_context<'n>(
    reader: &YamlReader<'_>,
    root: &'n YamlNode,
    requested: Option<&'n str>,
) -> Option<(&'n str, &'n YamlNode, bool)> {
    let contexts = match optional_value(reader, root, "the talosconfig", "contexts")? {
        Some(contexts) => reader.read_map_entries(contexts, "contexts")?,
        None => &[],
    };
    if contexts.is_empty() {
        reader.report_file_error(NO_CONTEXT_MESSAGE.to_owned());
        return None;
    }
    let current = optional_value(reader, root, "the talosconfig", "context")?;
    let requested = match (requested, current) {
        (Some(name), _) => Some(name),
        (None, Some(current)) => Some(reader.read_text(current, "context")?),
        (None, None) => None,
    };
    let names: Vec<String> =
        contexts.iter().map(|entry| entry.key.escape_debug().to_string()).take(LISTED_CONTEXTS_MAX).collect();
    let hint = format!(
        "set `context` to one of {}, or omit it to use the current context (`talosctl config context {}`)",
        names.join(", "),
        names[0]
    );
    let Some(name) = requested else {
        reader.report_error(root.position, format!("no current context is set; {hint}"));
        return None;
    };
    let Some(entry) = contexts.iter().find(|entry| entry.key == name) else {
        let position = current.map_or(root.position, |current| current.position);
        reader.report_error(position, format!("context {} not found; {hint}", yaml::quote_value(name)));
        return None;
    };
    Some((name, &entry.value, contexts.len() == 1))
}

/// Rejects contexts that authenticate without a client certificate, which defib does not support.
fn require_certificate(reader: &YamlReader<'_>, name: &str, context: &YamlNode) -> Option<()> {
    let entries = reader.read_map_entries(context, "the context")?;
    let has_key =
        |key: &str| entries.iter().any(|entry| entry.key == key && !matches!(entry.value.value, YamlValue::Null));
    if has_key("auth") && !has_key("crt") {
        let text = format!(
            "context {} has no client certificate because it uses an interactive Omni login. Generate a talosconfig \
             that works without Omni: `omnictl talosconfig --break-glass --cluster NAME --merge=false FILE`. Omni \
             must allow break-glass access, and will mark the cluster as tainted",
            yaml::quote_value(name)
        );
        reader.report_error(context.position, text);
        return None;
    }
    Some(())
}

/// Returns the endpoints of a context. Ignores invalid values, because the credential does not depend on them.
fn endpoints(context: &YamlNode) -> Vec<String> {
    // `target` is the older key, from when there was only one endpoint.
    string_values(context, &["endpoints", "target"])
}

/// Returns the strings under these keys, each of which holds a scalar or a list.
fn string_values(context: &YamlNode, keys: &[&str]) -> Vec<String> {
    let YamlValue::Map(entries) = &context.value else { return Vec::new() };
    let values_at = |key: &str| match entries.iter().find(|entry| entry.key == key).map(|entry| &entry.value.value) {
        Some(YamlValue::List(items)) => items.iter().map(|item| &item.value).collect(),
        Some(value) => vec![value],
        None => Vec::new(),
    };
    let values = keys.iter().flat_map(|key| values_at(key));
    let text = |value: &YamlValue| match value {
        YamlValue::Scalar(text) if !text.trim().is_empty() => Some(text.trim().to_owned()),
        _ => None,
    };
    values.filter_map(text).collect()
}

/// Decodes the base64-encoded PEM text under `key`.
fn decode_pem(reader: &YamlReader<'_>, context: &YamlNode, key: &str) -> Option<Vec<u8>> {
    let Some(node) = optional_value(reader, context, "the context", key)? else {
        reader.report_error(context.position, format!("the context is missing required key `{key}`"));
        return None;
    };
    let encoded: String = reader.read_text(node, key)?.split_whitespace().collect();
    let bytes = STANDARD.decode(encoded).ok();
    if bytes.is_none() {
        reader.report_error(node.position, format!("`{key}` is not valid base64"));
    }
    bytes
}

/// Returns the value of `key`, or `Some(None)` if it is missing, null or `""`, which talosctl treats alike. Unknown
/// keys are ignored, because talosctl owns the file format.
fn optional_value<'n>(
    reader: &YamlReader<'_>,
    map: &'n YamlNode,
    description: &str,
    key: &str,
) -> Option<Option<&'n YamlNode>> {
    reader.read_map_entries(map, description)?;
    Some(map.get(key))
}

#[cfg(test)]
mod tests {
    use defib_config::TalosCredential;
    use defib_transport::credential_cache::{CredentialMetadata, CredentialSource as _};
    use defib_transport::testing::{LOOPBACK, TestCa, write_file};

    use super::*;
    use crate::client::config_file_credential::ConfigFileCredential;

    const CERTIFICATE_EXPIRY_YEAR: i32 = 2100;

    fn valid_talosconfig(ca: &TestCa) -> String {
        let (certificate, key) = ca.issue_for_address(LOOPBACK, CERTIFICATE_EXPIRY_YEAR);
        talosconfig_yaml(ca, &certificate, &key)
    }

    fn talosconfig_yaml(ca: &TestCa, certificate: &str, key: &str) -> String {
        let encode = |text: &str| STANDARD.encode(text);
        format!(
            "context: lab\ncontexts:\n  \
             lab:\n    \
             endpoints: [192.0.2.1]\n    \
             later: [1]\n    \
             ca: {}\n    \
             crt: {}\n    \
             key: {}\n",
            encode(&ca.certificate_pem),
            encode(certificate),
            encode(key)
        )
    }

    fn try_load(text: &str, context: Option<&str>) -> Result<(), String> {
        let directory = tempfile::tempdir().unwrap();
        let talosconfig_file = write_file(directory.path(), "talosconfig", text);
        let credential = ConfigFileCredential::from_talosconfig(&TalosCredential {
            talosconfig_file,
            context: context.map(ToOwned::to_owned),
        });
        credential.tls_client_config().map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn loads_credential_of_context() {
        let text = valid_talosconfig(&TestCa::new());
        assert_eq!(try_load(&text, None), Ok(()));
        assert_eq!(try_load(&text, Some("lab")), Ok(()));
        let error = try_load(&text, Some("lap")).unwrap_err();
        assert!(error.contains("context \"lap\" not found; set `context` to one of lab, or omit it"), "{error}");
    }

    /// Talos's own tools write Ed25519 keys like this: PKCS#8 under a label of their own.
    #[test]
    fn reads_talos_ed25519_key_label() {
        let ca = TestCa::new();
        let (certificate, key) = ca.issue_with_algorithm(LOOPBACK, CERTIFICATE_EXPIRY_YEAR, &rcgen::PKCS_ED25519);
        let key = key.replace("PRIVATE KEY", "ED25519 PRIVATE KEY");
        let text = talosconfig_yaml(&ca, &certificate, &key);
        assert_eq!(try_load(&text, None), Ok(()));
    }

    #[test]
    fn metadata_is_available_after_first_read() {
        let directory = tempfile::tempdir().unwrap();
        let talosconfig_file = write_file(directory.path(), "talosconfig", &valid_talosconfig(&TestCa::new()));
        let credential = ConfigFileCredential::from_talosconfig(&TalosCredential { talosconfig_file, context: None });
        assert_eq!(credential.metadata(), CredentialMetadata::default());
        credential.tls_client_config().unwrap();
        assert_eq!(credential.metadata().endpoints, ["192.0.2.1"]);
        assert!(credential.metadata().not_after.is_some());
    }

    #[test]
    fn errors_give_position_and_omit_key() {
        let text = valid_talosconfig(&TestCa::new());
        let error = try_load(&text.replace("    key: ", "    key: \u{1}!"), None).unwrap_err();
        assert!(error.contains("talosconfig"), "{error}");
        let error = try_load(&text.replace("    key: ", "    key: '!!'\n    old: "), None).unwrap_err();
        assert!(error.contains("talosconfig:8:10: `key` is not valid base64") && !error.contains("LS0t"), "{error}");
        let error = try_load(&text.replace("    crt: ", "    certificate: "), None).unwrap_err();
        assert!(error.contains("is missing required key `crt`") && !error.contains("LS0t"), "{error}");
        assert!(
            try_load("", None).is_err()
                && try_load("context: [", None).is_err()
                && try_load("contexts: 1", None).is_err()
        );
    }

    #[test]
    fn error_names_missing_file() {
        let talos = TalosCredential { talosconfig_file: "absent/talosconfig".into(), context: None };
        let error = ConfigFileCredential::from_talosconfig(&talos).tls_client_config().unwrap_err();
        assert_eq!(error.to_string(), "cannot read \"absent/talosconfig\"");
    }

    /// Files as talosctl, omnictl and older versions of both write them.
    #[test]
    fn empty_or_omni_config_gives_one_error_with_fix() {
        let pem_fields = "ca: eA==\n    crt: eA==\n    key: eA==\n";
        let cases: [(&str, &str); 6] = [
            ("", "no contexts found; use your cluster's talosconfig"),
            ("context: \"\"\ncontexts: {}\n", "no contexts found; use your cluster's talosconfig"),
            ("context: \ncontexts:\n", "no contexts found; use your cluster's talosconfig"),
            (
                &format!("context: old\ncontexts:\n  new:\n    {pem_fields}"),
                "context \"old\" not found; set `context` to one of new",
            ),
            (
                &format!("context: \"\"\ncontexts:\n  new:\n    {pem_fields}"),
                "no current context is set; set `context` to one of new",
            ),
            (
                "context: a\ncontexts:\n  \
                 a:\n    \
                 endpoints: [https://team.omni.example.org]\n    \
                 auth:\n      \
                 siderov1:\n        \
                 identity: kim@example.org\n    \
                 cluster: prod\n",
                "uses an interactive Omni login. Generate a talosconfig that works without Omni: `omnictl \
                 talosconfig --break-glass",
            ),
        ];
        let directory = tempfile::tempdir().unwrap();
        for (text, sentence) in cases {
            let file = write_file(directory.path(), "talosconfig", text);
            let summary_error = read_talosconfig_summary(&file, None).unwrap_err().to_string();
            let load_error = try_load(text, None).unwrap_err();
            assert!(
                summary_error.contains(sentence) && load_error.contains(sentence),
                "{text:?}: {summary_error} | {load_error}"
            );
            assert!(
                !summary_error.contains("; ") || summary_error.matches("talosconfig:").count() == 1,
                "one sentence: {summary_error}"
            );
        }
    }

    #[test]
    fn endpoints_exclude_nodes() {
        let directory = tempfile::tempdir().unwrap();
        let endpoints_of = |text: &str| {
            let text = format!("context: a\ncontexts:\n  a:\n    {text}\n    crt: eA==\n");
            read_talosconfig_summary(&write_file(directory.path(), "talosconfig", &text), None).unwrap().endpoints
        };
        assert_eq!(
            endpoints_of("endpoints: [192.0.2.1, \"[2001:db8::1]:50000\"]\n    nodes: [192.0.2.9]"),
            ["192.0.2.1", "[2001:db8::1]:50000"]
        );
        assert_eq!(endpoints_of("endpoints: null\n    nodes: [192.0.2.9]"), Vec::<String>::new());
        assert_eq!(endpoints_of("target: 192.0.2.1"), ["192.0.2.1"]);
        assert_eq!(endpoints_of("target: \"\""), Vec::<String>::new());
    }
}
