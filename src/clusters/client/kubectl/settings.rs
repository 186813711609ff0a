//! Interprets the keys of a kubeconfig's cluster and user, as client-go does. No error quotes a value that may be a
//! secret.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_formats::kubeconfig::merge::KubeconfigEntry;
use defib_formats::kubeconfig::parse_bool;
use defib_formats::yaml::{self, YamlNode, YamlReader, YamlValue};
use defib_transport::proxy::ProxyUrl;
use defib_transport::server_route::ServerUrl;
use defib_transport::tls::{PemSource, custom_verifier, load_ca_verifier, system_ca_verifier};
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::ServerName;
use serde_json::{Value, json};

use super::KubectlError;
use super::exec_plugin::{ExecPlugin, InteractiveMode};
use crate::client::kubeconfig::pem_source;

const EXEC_V1: &str = "client.authentication.k8s.io/v1";
const EXEC_V1BETA1: &str = "client.authentication.k8s.io/v1beta1";
/// The cluster extension that is passed to a credential plugin.
const EXEC_EXTENSION: &str = "client.authentication.k8s.io/exec";

/// A kubeconfig's cluster.
pub(super) struct ClusterSettings {
    pub(super) name: String,
    pub(super) server: ServerUrl,
    pub(super) tls_server_name: Option<String>,
    /// `tls_server_name`, or else the server's host.
    pub(super) tls_name: ServerName<'static>,
    pub(super) proxy_url: Option<ProxyUrl>,
    pub(super) ca_pem: Option<Vec<u8>>,
    /// The file that contains the CA: its own, or the kubeconfig.
    pub(super) ca_file: PathBuf,
    pub(super) skips_tls_verification: bool,
    /// What a plugin with `provideClusterInfo` receives.
    exec_cluster_info: Value,
}

/// A kubeconfig's user. The default is anonymous.
#[derive(Default)]
pub(super) struct UserSettings {
    /// The client certificate and its key.
    pub(super) key_pair: Option<(PemSource, PemSource)>,
    /// The value of the `Authorization` header, unless `token_file` can be read.
    pub(super) authorization: Option<String>,
    pub(super) token_file: Option<PathBuf>,
    /// `None` if there is another credential, which takes precedence.
    pub(super) exec_plugin: Option<ExecPlugin>,
    pub(super) impersonation_headers: HeaderMap,
}

impl ClusterSettings {
    pub(super) fn read(entry: &KubeconfigEntry<'_>) -> Result<ClusterSettings, KubectlError> {
        let reader = entry.reader();
        let fields = entry.fields;
        report_redacted(&reader, fields, &["certificate-authority-data"]);
        let server = read_server(&reader, entry);
        let proxy_url = fields.get("proxy-url").and_then(|node| {
            let url = ProxyUrl::parse(reader.read_text(node, "proxy-url")?);
            if url.is_none() {
                let message = "invalid `proxy-url`; expected an http, https or socks5 URL";
                reader.report_error(node.position, message.to_owned());
            }
            url
        });
        let tls_name = match fields.get("tls-server-name") {
            Some(node) => read_tls_server_name(&reader, node),
            None => server.as_ref().and_then(|server| ServerName::try_from(server.host.clone()).ok()),
        };
        let ca = pem_source(&reader, entry.file(), fields, "certificate-authority").flatten();
        let skips_tls_verification = read_flag(&reader, fields, "insecure-skip-tls-verify");
        if skips_tls_verification && ca.is_some() {
            let message = "`insecure-skip-tls-verify` cannot be combined with a CA; remove one of them";
            reader.report_error(fields.position, message.to_owned());
        }
        let mut exec_cluster_info = exec_cluster_info(&reader, fields);
        let (server, tls_name) = reader.into_result(server.zip(tls_name))?;
        let ca_pem = ca.as_ref().map(PemSource::read_bytes).transpose()?;
        if let Some(ca_pem) = &ca_pem {
            exec_cluster_info["certificate-authority-data"] = STANDARD.encode(ca_pem).into();
        }
        Ok(ClusterSettings {
            name: entry.name.to_owned(),
            server,
            tls_server_name: fields.get_str("tls-server-name").map(str::to_owned),
            tls_name,
            proxy_url,
            ca_pem,
            ca_file: ca.map_or_else(|| entry.file().to_owned(), |ca| ca.path().clone()),
            skips_tls_verification,
            exec_cluster_info,
        })
    }

    /// Returns the verifier for the servers' certificates, and the latest expiry time among the cluster's own CAs.
    pub(super) fn verifier(&self) -> Result<(Arc<dyn ServerCertVerifier>, Option<SystemTime>), KubectlError> {
        if self.skips_tls_verification {
            return Ok((custom_verifier::verifier_from_fn(|_, _, _, _| Ok(())), None));
        }
        match &self.ca_pem {
            Some(pem) => Ok(load_ca_verifier(&PemSource::Inline(self.ca_file.clone(), pem.clone()))?),
            None => Ok((system_ca_verifier().ok_or(KubectlError::NoSystemCas)?, None)),
        }
    }
}

fn read_server(reader: &YamlReader<'_>, entry: &KubeconfigEntry<'_>) -> Option<ServerUrl> {
    let node = entry.fields.get("server");
    let server = entry.fields.get_str("server").and_then(ServerUrl::parse);
    if server.is_none() {
        let name = yaml::quote_value(entry.name);
        let message = format!("cluster {name} needs a `server` of the form https://HOST[:PORT][/PATH]");
        reader.report_error(node.unwrap_or(entry.fields).position, message);
    }
    server
}

fn read_tls_server_name(reader: &YamlReader<'_>, node: &YamlNode) -> Option<ServerName<'static>> {
    let name = ServerName::try_from(reader.read_text(node, "tls-server-name")?.to_owned()).ok();
    if name.is_none() {
        reader.report_error(node.position, "invalid `tls-server-name`; expected a host name".to_owned());
    }
    name
}

/// Returns `spec.cluster` of an `ExecCredential`, without the CA.
fn exec_cluster_info(reader: &YamlReader<'_>, cluster: &YamlNode) -> Value {
    let mut info = json!({});
    for key in ["server", "tls-server-name", "proxy-url"] {
        if let Some(text) = cluster.get_str(key) {
            info[key] = text.into();
        }
    }
    for key in ["insecure-skip-tls-verify", "disable-compression"] {
        if cluster.get_str(key).and_then(parse_bool) == Some(true) {
            info[key] = true.into();
        }
    }
    let extensions = read_items(reader, cluster, "extensions");
    let extension = extensions.iter().find(|item| item.get_str("name") == Some(EXEC_EXTENSION));
    if let Some(config) = extension.and_then(|item| item.get("extension")) {
        info["config"] = to_json(&Vec::from_iter(reader.source_text().lines()), config);
    }
    info
}

/// `lines` is the source, which shows whether a scalar such as `true` or `1` is quoted and thus a string.
fn to_json(lines: &[&str], node: &YamlNode) -> Value {
    match &node.value {
        YamlValue::Null => Value::Null,
        YamlValue::List(items) => items.iter().map(|item| to_json(lines, item)).collect(),
        YamlValue::Map(entries) => entries.iter().map(|entry| (&entry.key, to_json(lines, &entry.value))).collect(),
        YamlValue::Scalar(text) => {
            let line = lines.get(node.position.line - 1);
            let first_char = line.and_then(|line| line.chars().nth(node.position.column - 1));
            match (first_char, parse_bool(text), text.parse()) {
                (Some('"' | '\''), ..) => text.as_str().into(),
                (_, Some(flag), _) => flag.into(),
                (_, _, Ok(number)) => Value::Number(number),
                _ => text.as_str().into(),
            }
        }
    }
}

impl UserSettings {
    pub(super) fn read(entry: &KubeconfigEntry<'_>, cluster: &ClusterSettings) -> Result<UserSettings, KubectlError> {
        let reader = entry.reader();
        let fields = entry.fields;
        report_redacted(&reader, fields, &["client-certificate-data", "client-key-data", "token"]);
        let mut user = UserSettings {
            key_pair: read_key_pair(&reader, entry),
            authorization: read_authorization(&reader, fields),
            token_file: read_string(&reader, fields, "tokenFile").map(|file| entry.resolve_path(file)),
            exec_plugin: None,
            impersonation_headers: read_impersonation(&reader, fields),
        };
        if let Some(exec) = fields.get("exec")
            && user.key_pair.is_none()
            && user.authorization.is_none()
            && user.token_file.is_none()
        {
            user.exec_plugin = read_exec_plugin(&reader, entry, exec, cluster);
        }
        Ok(reader.into_result(Some(user))?)
    }
}

fn read_key_pair(reader: &YamlReader<'_>, entry: &KubeconfigEntry<'_>) -> Option<(PemSource, PemSource)> {
    let certificate = pem_source(reader, entry.file(), entry.fields, "client-certificate")?;
    let Some(key) = pem_source(reader, entry.file(), entry.fields, "client-key") else {
        let message = format!("user {} has a client certificate but no `client-key`", yaml::quote_value(entry.name));
        reader.report_error(entry.fields.position, message);
        return None;
    };
    certificate.zip(key)
}

fn read_authorization(reader: &YamlReader<'_>, user: &YamlNode) -> Option<String> {
    if let Some(token) = read_string(reader, user, "token") {
        return Some(format!("Bearer {}", token.trim()));
    }
    if let Some(name) = read_string(reader, user, "username") {
        let password = user.get_str("password").unwrap_or_default();
        return Some(format!("Basic {}", STANDARD.encode(format!("{name}:{password}"))));
    }
    // kubectl still has the OIDC provider. It refreshes the token by rewriting the kubeconfig, which defib never does.
    let provider = user.get("auth-provider")?;
    let token = provider.get("config").and_then(|config| config.get_str("id-token"));
    if token.is_none() {
        let message =
            "`auth-provider` is supported only with an `id-token`; run kubectl once to get one, or use `exec`";
        reader.report_error(provider.position, message.to_owned());
    }
    Some(format!("Bearer {}", token?))
}

fn read_impersonation(reader: &YamlReader<'_>, user: &YamlNode) -> HeaderMap {
    let mut values = Vec::new();
    values.extend(user.get("as").map(|node| ("user".to_owned(), node)));
    values.extend(user.get("as-uid").map(|node| ("uid".to_owned(), node)));
    values.extend(read_items(reader, user, "as-groups").iter().map(|node| ("group".to_owned(), node)));
    let extra = user.get("as-user-extra").and_then(|node| reader.read_map_entries(node, "as-user-extra"));
    for entry in extra.unwrap_or_default() {
        const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
        let suffix = format!("extra-{}", percent_encoding::utf8_percent_encode(&entry.key, ESCAPED));
        let items = reader.read_list(&entry.value, "as-user-extra").unwrap_or_default();
        values.extend(items.iter().map(|node| (suffix.clone(), node)));
    }
    let mut headers = HeaderMap::new();
    for (suffix, node) in values {
        let Some(text) = reader.read_text(node, "an impersonated identity") else { continue };
        let name = HeaderName::try_from(format!("impersonate-{suffix}")).ok();
        let header = name.zip(HeaderValue::from_bytes(text.as_bytes()).ok());
        if header.is_none_or(|(name, value)| headers.try_append(name, value).is_err()) {
            reader.report_error(node.position, "cannot send this value in an HTTP header".to_owned());
        }
    }
    headers
}

fn read_exec_plugin(
    reader: &YamlReader<'_>,
    entry: &KubeconfigEntry<'_>,
    exec: &YamlNode,
    cluster: &ClusterSettings,
) -> Option<ExecPlugin> {
    let report = |key: &str, expected: &str| {
        reader.report_error(exec.get(key).unwrap_or(exec).position, format!("`exec` needs {expected} as `{key}`"));
    };
    let Some(command) = exec.get_str("command") else {
        report("command", "a program");
        return None;
    };
    let Some(api_version) = [EXEC_V1, EXEC_V1BETA1].into_iter().find(|known| exec.get_str("apiVersion") == Some(known))
    else {
        report("apiVersion", &format!("{EXEC_V1} or {EXEC_V1BETA1}"));
        return None;
    };
    let interactive_mode = match exec.get_str("interactiveMode") {
        Some("Never") => InteractiveMode::Never,
        Some("IfAvailable") => InteractiveMode::IfAvailable,
        Some("Always") => InteractiveMode::Always,
        None if api_version == EXEC_V1BETA1 => InteractiveMode::IfAvailable,
        _ => {
            report("interactiveMode", "Never, IfAvailable or Always");
            return None;
        }
    };
    let mut args = Vec::new();
    for node in read_items(reader, exec, "args") {
        match &node.value {
            YamlValue::Scalar(text) => args.push(text.clone()),
            _ => reader.report_error(node.position, "expected a string in `args`".to_owned()),
        }
    }
    let mut env = Vec::new();
    for node in read_items(reader, exec, "env") {
        match node.get_str("name") {
            Some(name) => env.push((name.to_owned(), node.get_str("value").unwrap_or_default().to_owned())),
            None => reader.report_error(node.position, "expected `name` and `value` in `env`".to_owned()),
        }
    }
    let provides_cluster_info = read_flag(reader, exec, "provideClusterInfo");
    Some(ExecPlugin {
        // A bare name is looked up in `PATH`.
        command: if command.contains('/') { entry.resolve_path(command) } else { PathBuf::from(command) },
        args,
        env,
        api_version,
        interactive_mode,
        cluster_info: if provides_cluster_info { Some(cluster.exec_cluster_info.clone()) } else { None },
        install_hint: exec.get_str("installHint").map(str::to_owned),
    })
}

/// Reports the values that `kubectl config view` has replaced with placeholders.
fn report_redacted(reader: &YamlReader<'_>, map: &YamlNode, keys: &[&str]) {
    for key in keys {
        if let Some(node) = map.get(key)
            && matches!(map.get_str(key), Some("DATA+OMITTED" | "REDACTED"))
        {
            let message = format!("`{key}` is redacted; export the kubeconfig again with `kubectl config view --raw`");
            reader.report_error(node.position, message);
        }
    }
}

fn read_string<'n>(reader: &YamlReader<'_>, map: &'n YamlNode, key: &str) -> Option<&'n str> {
    reader.read_text(map.get(key)?, key)
}

fn read_items<'n>(reader: &YamlReader<'_>, map: &'n YamlNode, key: &str) -> &'n [YamlNode] {
    map.get(key).and_then(|node| reader.read_list(node, key)).unwrap_or_default()
}

fn read_flag(reader: &YamlReader<'_>, map: &YamlNode, key: &str) -> bool {
    let Some(node) = map.get(key) else { return false };
    let flag = map.get_str(key).and_then(parse_bool);
    if flag.is_none() {
        reader.report_error(node.position, format!("expected true or false for `{key}`"));
    }
    flag == Some(true)
}
