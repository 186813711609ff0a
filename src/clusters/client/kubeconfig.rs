//! Loads the client certificate of a kubeconfig user, for requests to API servers.
//!
//! For a kubeconfig that `defib.yaml` names; `kubectl` reads the operator's own. Other authentication methods are
//! rejected by name, because a token or a credential plugin may depend on the cluster that is down. The kubeconfig's
//! server is used only for a management cluster. All other addresses come from defib's configuration.

use std::num::NonZeroU16;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_formats::kubeconfig::{KubeconfigContext, MAX_KUBECONFIG_BYTES, parse_bool, resolve_context};
use defib_formats::yaml;
use defib_formats::yaml::{YamlNode, YamlReader, YamlValue};
use defib_transport::tls::{PemCredentialLoader, PemSource};
use rustls::pki_types::ServerName;

use super::config_file_credential::{CredentialError, CredentialWithEndpoints};

/// User keys for authentication methods that defib does not support.
const UNSUPPORTED_AUTH_KEYS: [&str; 5] = ["exec", "auth-provider", "token", "tokenFile", "username"];

/// Cluster keys for indirect connections, which defib does not support.
const UNSUPPORTED_CLUSTER_KEYS: [&str; 2] = ["proxy-url", "tls-server-name"];

/// A longer value is assumed to be file content that was pasted in place of a path.
const MAX_PATH_BYTES: usize = 1024;

/// The host and port of a kubeconfig's `server` URL.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct KubeconfigServer {
    /// A host name, or an IP address without brackets.
    pub(super) host: String,
    pub(super) port: u16,
}

impl KubeconfigServer {
    /// Parses `https://HOST` or `https://HOST:PORT`. Returns `None` for anything else.
    pub(super) fn parse(url: &str) -> Option<KubeconfigServer> {
        let host_port = url.strip_prefix("https://")?.trim_end_matches('/');
        let (host, port) = match host_port.rsplit_once(':') {
            Some((host, port)) if !host_port.ends_with(']') => (host, port.parse::<NonZeroU16>().ok()?.get()),
            _ => (host_port, 443),
        };
        let host = match host.strip_prefix('[') {
            Some(address) => address.strip_suffix(']')?,
            None if host.contains(':') => return None,
            None => host,
        };
        ServerName::try_from(host).ok()?;
        Some(KubeconfigServer { host: host.to_owned(), port })
    }
}

/// Loads the credential of a context.
pub(super) fn load_credential(
    file: &Path,
    context_name: Option<&str>,
) -> Result<CredentialWithEndpoints, CredentialError> {
    load_context(file, context_name, |_, _| Some(Vec::new()))
}

/// Loads the credential of a context together with its server.
pub(super) fn load_credential_with_server(
    file: &Path,
    context_name: Option<&str>,
) -> Result<CredentialWithEndpoints, CredentialError> {
    load_context(file, context_name, server_endpoints)
}

fn server_endpoints(reader: &YamlReader<'_>, context: &KubeconfigContext<'_>) -> Option<Vec<String>> {
    let (name, cluster) = context.cluster;
    let name = yaml::quote_value(name);
    if let Some((key, node)) = UNSUPPORTED_CLUSTER_KEYS.iter().find_map(|key| Some((key, cluster.get(key)?))) {
        reader.report_error(
            node.position,
            format!("`{key}` is not supported; point cluster {name} directly at the API server"),
        );
        return None;
    }
    let node = cluster.get("server");
    if let Some(node) = node
        && let Some(url) = reader.read_text(node, "server")
        && KubeconfigServer::parse(url).is_some()
    {
        return Some(vec![url.to_owned()]);
    }
    let text = format!("cluster {name} needs a `server` of the form https://HOST:PORT, without a path");
    reader.report_error(node.unwrap_or(cluster).position, text);
    None
}

fn load_context(
    file: &Path,
    context_name: Option<&str>,
    read_endpoints: fn(&YamlReader<'_>, &KubeconfigContext<'_>) -> Option<Vec<String>>,
) -> Result<CredentialWithEndpoints, CredentialError> {
    let source = yaml::read_text_file(file, MAX_KUBECONFIG_BYTES)?;
    let reader = YamlReader::new(file, &source);
    let parts = yaml::parse_lenient_yaml(&reader).and_then(|root| {
        let context = resolve_context(&reader, &root, context_name)?;
        let ca = ca_source(&reader, file, &context);
        let key_pair = key_pair_sources(&reader, file, &context);
        let endpoints = read_endpoints(&reader, &context);
        let (certificate, key) = key_pair?;
        Some(([ca?, certificate, key], endpoints?))
    });
    let (parts, endpoints) = reader.into_result(parts)?;
    Ok((PemCredentialLoader::from_sources(parts), endpoints))
}

/// Returns the CA bundle that verifies the API servers' certificates.
fn ca_source(reader: &YamlReader<'_>, file: &Path, context: &KubeconfigContext<'_>) -> Option<PemSource> {
    let (name, cluster) = context.cluster;
    if let Some(source) = pem_source(reader, file, cluster, "certificate-authority") {
        return source;
    }
    let skips_verify = cluster.get("insecure-skip-tls-verify").is_some_and(|node| match &node.value {
        YamlValue::Scalar(text) => parse_bool(text) == Some(true),
        _ => false,
    });
    let reason = if skips_verify { "skips TLS verification (`insecure-skip-tls-verify`)" } else { "has no CA" };
    let text = format!(
        "cluster {} {reason}, but defib always verifies the server certificate; add `certificate-authority`",
        yaml::quote_value(name)
    );
    reader.report_error(cluster.position, text);
    None
}

/// Returns the client certificate and its key.
fn key_pair_sources(
    reader: &YamlReader<'_>,
    file: &Path,
    context: &KubeconfigContext<'_>,
) -> Option<(PemSource, PemSource)> {
    let hint = "defib requires a client certificate (create one with `defib init --no-talos` or \
                `defib credentials issue`)";
    let Some((name, user)) = context.user else {
        let text = format!("context {} has no user; {hint}", yaml::quote_value(context.name));
        reader.report_error(context.fields.position, text);
        return None;
    };
    let certificate = pem_source(reader, file, user, "client-certificate");
    let key = pem_source(reader, file, user, "client-key");
    if let (Some(certificate), Some(key)) = (certificate, key) {
        return Some((certificate?, key?));
    }
    let name = yaml::quote_value(name);
    let text = match UNSUPPORTED_AUTH_KEYS.iter().find(|method| user.get(method).is_some()) {
        Some(method) => format!("user {name} authenticates with `{method}`, which is not supported; {hint}"),
        None => format!("user {name} is missing `client-certificate` or `client-key`; {hint}"),
    };
    reader.report_error(user.position, text);
    None
}

/// Returns the value of `KEY-data`, or else the file that `KEY` names, relative to the kubeconfig's directory. Returns
/// `None` if neither key is present, and `Some(None)` if the value is invalid.
pub(super) fn pem_source(reader: &YamlReader<'_>, file: &Path, map: &YamlNode, key: &str) -> Option<Option<PemSource>> {
    let data_key = format!("{key}-data");
    if let Some(node) = map.get(&data_key) {
        let text = reader.read_text(node, &data_key);
        let encoded: Option<String> = text.map(|text| text.split_whitespace().collect());
        let bytes = encoded.and_then(|encoded| STANDARD.decode(encoded).ok());
        if bytes.is_none() {
            reader.report_error(node.position, format!("`{data_key}` is not valid base64"));
        }
        return Some(bytes.map(|bytes| PemSource::Inline(file.to_owned(), bytes)));
    }
    let node = map.get(key)?;
    let directory = file.parent().unwrap_or(Path::new(""));
    let Some(path) = reader.read_text(node, key) else { return Some(None) };
    // An error about a file prints its path. `LS0tLS1` is the start of a PEM text in base64.
    if path.contains("-----BEGIN") || path.contains("LS0tLS1") || path.len() > MAX_PATH_BYTES {
        let text = format!("`{key}` must be the path of a file; for base64 data, use `{data_key}`");
        reader.report_error(node.position, text);
        return Some(None);
    }
    Some(Some(PemSource::File(directory.join(path))))
}

#[cfg(test)]
mod tests {
    use defib_config::KubeconfigUser;
    use defib_transport::testing::{LOOPBACK, TestCa, write_file};

    use super::*;
    use crate::client::config_file_credential::ConfigFileCredential;

    fn load_errors(directory: &Path, text: &str) -> Vec<String> {
        let kubeconfig_file = write_file(directory, "admin.conf", text);
        let credential = ConfigFileCredential::from_kubeconfig(&KubeconfigUser { kubeconfig_file, context: None });
        credential.errors().iter().map(ToString::to_string).collect()
    }

    fn kubeconfig_yaml(cluster: &str, user: &str) -> String {
        format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: a\ncontexts:\n- name: a\n  \
             context: {{ cluster: prod, user: admin }}\nclusters:\n- name: prod\n  \
             cluster:\n    \
             server: https://192.0.2.100:6443\n    \
             {cluster}\nusers:\n- name: admin\n  \
             user:\n    \
             {user}\n"
        )
    }

    #[test]
    fn loads_client_certificate_inline_or_from_files() {
        let directory = tempfile::tempdir().unwrap();
        let ca = TestCa::new();
        let (certificate, key) = ca.issue_for_address(LOOPBACK, 2100);
        let encode = |text: &str| STANDARD.encode(text);
        let inline = kubeconfig_yaml(
            &format!("certificate-authority-data: {}", encode(&ca.certificate_pem)),
            &format!("client-certificate-data: {}\n    client-key-data: {}", encode(&certificate), encode(&key)),
        );
        assert_eq!(load_errors(directory.path(), &inline), Vec::<String>::new());
        let files =
            kubeconfig_yaml("certificate-authority: ca.crt", "client-certificate: own.crt\n    client-key: own.key");
        assert!(load_errors(directory.path(), &files).iter().any(|error| error.contains("cannot read")));
        for (name, text) in [("ca.crt", &ca.certificate_pem), ("own.crt", &certificate), ("own.key", &key)] {
            write_file(directory.path(), name, text);
        }
        assert_eq!(load_errors(directory.path(), &files), Vec::<String>::new());
    }

    #[test]
    fn key_in_place_of_a_path_is_not_printed() {
        let directory = tempfile::tempdir().unwrap();
        let (_, key) = TestCa::new().issue_for_address(LOOPBACK, 2100);
        for value in [STANDARD.encode(&key), format!("{key:?}")] {
            let user = format!("client-certificate: own.crt\n    client-key: {value}");
            let mut errors = load_errors(directory.path(), &kubeconfig_yaml("certificate-authority-data: YQ==", &user));
            let files = vec![directory.path().join("admin.conf")];
            let selection = defib_config::KubeconfigSelection { files, ..Default::default() };
            let text = std::fs::read_to_string(&selection.files[0]).unwrap();
            let text = text.replace("certificate-authority-data: YQ==", "insecure-skip-tls-verify: true");
            write_file(directory.path(), "admin.conf", &text);
            errors.push(crate::client::kubectl::KubectlClient::load(&selection).unwrap_err().to_string());
            assert_eq!(errors.len(), 2);
            for error in errors {
                assert!(error.contains("admin.conf:16:") && error.contains("use `client-key-data`"), "{error}");
                assert!(!error.contains(&value[40..60]), "{error}");
            }
        }
    }

    #[test]
    fn server_url_accepts_only_host_and_port() {
        let parse = |url| KubeconfigServer::parse(url).map(|KubeconfigServer { host, port }| format!("{host} {port}"));
        assert_eq!(parse("https://192.0.2.1:6443").as_deref(), Some("192.0.2.1 6443"));
        assert_eq!(parse("https://[2001:db8::1]:6443/").as_deref(), Some("2001:db8::1 6443"));
        assert_eq!(parse("https://[2001:db8::1]").as_deref(), Some("2001:db8::1 443"));
        assert_eq!(parse("https://api.example.org").as_deref(), Some("api.example.org 443"));
        for url in ["", "http://a", "https://", "https://a:0", "https://a:1/k8s", "https://a/b", "https://u:p@a:1"] {
            assert_eq!(parse(url), None, "{url}");
        }
    }

    #[test]
    fn rejects_other_auth_methods_and_reports_all_errors() {
        let directory = tempfile::tempdir().unwrap();
        for (user, expected) in [
            ("token: s3cret", "authenticates with `token`"),
            ("tokenFile: /var/run/s3cret", "authenticates with `tokenFile`"),
            ("exec: { apiVersion: client.authentication.k8s.io/v1, command: aws }", "authenticates with `exec`"),
            ("auth-provider: { name: oidc }", "authenticates with `auth-provider`"),
            ("client-certificate: own.crt", "is missing `client-certificate` or `client-key`"),
        ] {
            let errors = load_errors(directory.path(), &kubeconfig_yaml("insecure-skip-tls-verify: True", user));
            assert_eq!(errors.len(), 1, "{errors:?}");
            assert!(errors[0].contains(expected) && errors[0].contains("defib credentials issue"), "{errors:?}");
            assert!(errors[0].contains("skips TLS verification") && !errors[0].contains("s3cret"), "{errors:?}");
        }
    }
}
