//! The input for the fallback kubeconfig, with which operators reach the API servers while the VIP is down. It is
//! either one context of an existing kubeconfig, with its cluster and user, or only a cluster.
//!
//! Paths in the source are made absolute, because the written file is in another directory. The CA certificate is
//! embedded in the file.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_config::KubernetesCredential;
use defib_engine::observation::NodeName;
use defib_formats::kubeconfig::resolve_context;
use defib_formats::yaml::{YamlError, YamlErrors, YamlNode, YamlReader};
use defib_formats::{pem, yaml};
use defib_transport::certificate::public_key;

use super::yaml_emitter::{self, YamlOutputMap, YamlOutputValue};
use super::{FallbackKubeconfigError, MAX_KUBECONFIG_BYTES};

const TLS_SERVER_NAME_KEY: &str = "tls-server-name";
const PROXY_KEY: &str = "proxy-url";
const CA_KEY: &str = "certificate-authority";
const CA_DATA_KEY: &str = "certificate-authority-data";
/// A user's keys that name files.
const USER_FILE_KEYS: [&str; 3] = ["client-certificate", "client-key", "tokenFile"];

/// One context, ready to be written.
#[derive(Debug)]
pub(super) struct SourceKubeconfigContext {
    /// The server's URL.
    pub(super) server: String,
    context: String,
    /// The context's own keys.
    context_fields: YamlOutputMap,
    cluster: String,
    /// The cluster's keys, except the server.
    cluster_fields: YamlOutputMap,
    /// The user's name and keys.
    user: Option<(String, YamlOutputMap)>,
}

impl SourceKubeconfigContext {
    /// Reads the context with this name, or the current one, from an existing kubeconfig.
    pub(super) fn read(file: &Path, context: Option<&str>) -> Result<SourceKubeconfigContext, FallbackKubeconfigError> {
        let source = yaml::read_text_file(file, MAX_KUBECONFIG_BYTES).map_err(invalid_source_error)?;
        let reader = YamlReader::new(file, &source);
        let parsed = yaml::parse_yaml(&reader).and_then(|root| parse_source_context(&reader, &root, context));
        let mut parsed = reader.into_result(parsed).map_err(invalid_source_error)?;
        let directory =
            std::path::absolute(file).ok().and_then(|file| Some(file.parent()?.to_owned())).unwrap_or_default();
        if let Some((_, user)) = &mut parsed.user {
            make_paths_absolute(user, &directory);
        }
        if let Some(ca_path) = take_path(&mut parsed.cluster_fields, CA_KEY)
            && !parsed.cluster_fields.iter().any(|(key, _)| key == CA_DATA_KEY)
        {
            parsed.embed_ca(&directory.join(ca_path))?;
        }
        Ok(parsed)
    }

    /// Creates a context without a user. Its server is the VIP or the first node.
    pub(super) fn without_user(
        name: &str,
        vip: Option<&defib_config::VipConfig>,
        nodes: &[(NodeName, SocketAddr)],
        ca_source: Option<&KubernetesCredential>,
    ) -> Result<SourceKubeconfigContext, FallbackKubeconfigError> {
        let usual_server =
            vip.map(ToString::to_string).or_else(|| nodes.first().map(|(_, address)| address.to_string()));
        let mut source = SourceKubeconfigContext {
            server: usual_server.map_or_else(String::new, |address| format!("https://{address}")),
            context: name.to_owned(),
            context_fields: vec![("cluster".to_owned(), YamlOutputValue::Text(name.to_owned()))],
            cluster: name.to_owned(),
            cluster_fields: YamlOutputMap::new(),
            user: None,
        };
        match ca_source {
            Some(KubernetesCredential::Pem(credential)) => source.embed_ca(&credential.ca_file)?,
            Some(KubernetesCredential::KubeconfigCertificate(user)) => {
                let other = SourceKubeconfigContext::read(&user.kubeconfig_file, user.context.as_deref())?;
                source.cluster_fields.extend(other.cluster_fields.into_iter().filter(|(key, _)| key == CA_DATA_KEY));
            }
            Some(KubernetesCredential::KubectlContext(_)) | None => {}
        }
        Ok(source)
    }

    fn embed_ca(&mut self, ca: &Path) -> Result<(), FallbackKubeconfigError> {
        let pem = yaml::read_text_file(ca, MAX_KUBECONFIG_BYTES).map_err(invalid_source_error)?;
        self.cluster_fields.push((CA_DATA_KEY.to_owned(), YamlOutputValue::Text(STANDARD.encode(pem))));
        Ok(())
    }

    /// Returns the public keys of the trusted CAs, or none if they are unknown.
    pub(super) fn ca_public_keys(&self) -> Vec<Vec<u8>> {
        let Some((_, YamlOutputValue::Text(text))) = self.cluster_fields.iter().find(|(key, _)| key == CA_DATA_KEY)
        else {
            return Vec::new();
        };
        let blocks = pem::parse_blocks(text.as_bytes()).unwrap_or_default();
        blocks.iter().filter_map(|block| public_key(&block.content).map(<[u8]>::to_vec)).collect()
    }

    /// The host name in the server's URL. Certificates are checked against it if no other name is set.
    pub(super) fn server_host(&self) -> Option<String> {
        let rest = self.server.split_once("://").map_or(self.server.as_str(), |(_, rest)| rest);
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let authority = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
        let host = match authority.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((host, _)) => host,
            None => authority.split(':').next().unwrap_or_default(),
        };
        if host.is_empty() { None } else { Some(host.to_owned()) }
    }

    /// Changes the server to this address. For a loopback address, the proxy is removed, because it would look for that
    /// address on its own machine.
    pub(super) fn set_server(&mut self, address: SocketAddr) {
        if address.ip().is_loopback() {
            self.cluster_fields.retain(|(key, _)| key != PROXY_KEY);
        }
        self.server = format!("https://{address}");
    }

    /// Sets the name against which certificates are checked.
    pub(super) fn set_tls_server_name(&mut self, name: &str) {
        self.cluster_fields.retain(|(key, _)| key != TLS_SERVER_NAME_KEY);
        self.cluster_fields.insert(0, (TLS_SERVER_NAME_KEY.to_owned(), YamlOutputValue::Text(name.to_owned())));
    }

    /// Whether the kubeconfig sets a name against which certificates are checked.
    pub(super) fn has_tls_server_name(&self) -> bool {
        self.cluster_fields.iter().any(|(key, _)| key == TLS_SERVER_NAME_KEY)
    }

    /// Renders the kubeconfig as YAML.
    pub(super) fn to_yaml(&self) -> String {
        let scalar = |text: &str| YamlOutputValue::Text(text.to_owned());
        let named = |name: &str, kind: &str, map: YamlOutputMap| {
            YamlOutputValue::Map(vec![("name".to_owned(), scalar(name)), (kind.to_owned(), YamlOutputValue::Map(map))])
        };
        let mut cluster = vec![("server".to_owned(), scalar(&self.server))];
        cluster.extend(self.cluster_fields.iter().cloned());
        let user = self.user.iter().map(|(name, user)| named(name, "user", user.clone()));
        let entry = |key: &str, item: YamlOutputValue| (key.to_owned(), item);
        yaml_emitter::render_yaml_document(&vec![
            entry("apiVersion", scalar("v1")),
            entry("kind", scalar("Config")),
            entry("current-context", scalar(&self.context)),
            entry(
                "contexts",
                YamlOutputValue::List(vec![named(&self.context, "context", self.context_fields.clone())]),
            ),
            entry("clusters", YamlOutputValue::List(vec![named(&self.cluster, "cluster", cluster)])),
            entry("users", YamlOutputValue::List(user.collect())),
        ])
    }
}

fn invalid_source_error(problems: YamlErrors) -> FallbackKubeconfigError {
    // Source snippets are omitted, because they may contain a private key.
    let line = |problem: YamlError| YamlError { snippet: String::new(), ..problem }.to_string().trim_end().to_owned();
    FallbackKubeconfigError::InvalidSource(problems.0.into_iter().map(line).collect::<Vec<_>>().join("; "))
}

fn parse_source_context(
    reader: &YamlReader<'_>,
    root: &YamlNode,
    context_name: Option<&str>,
) -> Option<SourceKubeconfigContext> {
    let context = resolve_context(reader, root, context_name)?;
    let (cluster, settings) = context.cluster;
    let Some(server) = settings.get("server") else {
        reader.report_error(
            settings.position,
            format!("cluster {} is missing required key `server`", yaml::quote_value(cluster)),
        );
        return None;
    };
    Some(SourceKubeconfigContext {
        server: direct_server_url(reader, server)?,
        context: context.name.to_owned(),
        context_fields: to_output_map(context.fields),
        cluster: cluster.to_owned(),
        cluster_fields: to_output_map(settings).into_iter().filter(|(key, _)| key != "server").collect(),
        user: context.user.map(|(name, user)| (name.to_owned(), to_output_map(user))),
    })
}

/// Returns the server's URL if other API servers can replace it. A URL with a path or without TLS belongs to a
/// different service, whose credentials must not be mixed up with an API server's.
fn direct_server_url(reader: &YamlReader<'_>, server: &YamlNode) -> Option<String> {
    let text = reader.read_text(server, "server")?.trim();
    let quoted = yaml::quote_value(text);
    let Some(rest) = text.strip_prefix("https://") else {
        let text = format!("server {quoted} does not use TLS; expected an https:// URL");
        reader.report_error(server.position, text);
        return None;
    };
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    if !path.is_empty() {
        let text = format!(
            "server {quoted} points to a proxy (such as Rancher), not to an API server; use a kubeconfig that \
             connects to {host} without a path, such as one from `talosctl kubeconfig`"
        );
        reader.report_error(server.position, text);
        return None;
    }
    Some(text.to_owned())
}

/// Converts a map, dropping empty values and the extensions of other tools.
fn to_output_map(node: &YamlNode) -> YamlOutputMap {
    let is_meaningful = |(key, item): &(String, YamlOutputValue)| {
        key != "extensions" && *item != YamlOutputValue::Null && *item != YamlOutputValue::Text(String::new())
    };
    yaml_emitter::map_from_yaml_node(node).into_iter().filter(is_meaningful).collect()
}

/// Removes a string from a map and returns it as a path.
fn take_path(map: &mut YamlOutputMap, key: &str) -> Option<PathBuf> {
    let index = map.iter().position(|(entry_key, _)| entry_key == key)?;
    match map.remove(index).1 {
        YamlOutputValue::Text(text) => Some(PathBuf::from(text)),
        _ => None,
    }
}

/// Makes the paths in a user's keys absolute. A command is a path if it contains a slash.
fn make_paths_absolute(user: &mut YamlOutputMap, directory: &Path) {
    let make_absolute = |text: &mut String| *text = directory.join(&*text).display().to_string();
    for (key, item) in user {
        match item {
            YamlOutputValue::Text(text) if USER_FILE_KEYS.contains(&key.as_str()) => make_absolute(text),
            YamlOutputValue::Map(exec) if key == "exec" => {
                for (key, item) in exec {
                    match item {
                        YamlOutputValue::Text(text) if key == "command" && text.contains('/') => make_absolute(text),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
}
