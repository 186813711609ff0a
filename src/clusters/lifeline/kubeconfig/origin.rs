//! The source of a written kubeconfig: one context of an existing kubeconfig with everything that it needs, or only the
//! cluster.
//!
//! Paths in the source become absolute, because the written file lies in another folder. The CA certificate is copied
//! into the file.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_base::kubeconfig::resolve_context;
use defib_base::pem;
use defib_base::yaml::{self, YamlError, YamlErrors, YamlNode, YamlReader};
use defib_config::KubernetesCredential;
use defib_engine::observation::NodeName;

use super::text::{self, Item, Map};
use super::{KubeconfigError, MAX_BYTES};
use crate::client::certificate::public_key;

const SERVER_NAME: &str = "tls-server-name";
const PROXY: &str = "proxy-url";
const AUTHORITY: &str = "certificate-authority";
const AUTHORITY_DATA: &str = "certificate-authority-data";
/// A user's keys that name files.
const FILES: [&str; 3] = ["client-certificate", "client-key", "tokenFile"];

/// One context, ready to be written.
#[derive(Debug)]
pub(super) struct Origin {
    /// The server's URL.
    pub(super) server: String,
    context: String,
    /// The context's own keys.
    binding: Map,
    cluster: String,
    /// The cluster's keys, except the server.
    settings: Map,
    /// The user's name and keys.
    user: Option<(String, Map)>,
}

impl Origin {
    /// Reads the context with this name, or the current one, from an existing kubeconfig.
    pub(super) fn read(file: &Path, context: Option<&str>) -> Result<Origin, KubeconfigError> {
        let source = yaml::read_text(file, MAX_BYTES).map_err(content)?;
        let walk = YamlReader::new(file, &source);
        let origin = yaml::parse(&walk).and_then(|root| origin(&walk, &root, context));
        let mut origin = walk.finish(origin).map_err(content)?;
        let folder =
            std::path::absolute(file).ok().and_then(|file| Some(file.parent()?.to_owned())).unwrap_or_default();
        if let Some((_, user)) = &mut origin.user {
            resolve(user, &folder);
        }
        if let Some(named) = take(&mut origin.settings, AUTHORITY)
            && !origin.settings.iter().any(|(key, _)| key == AUTHORITY_DATA)
        {
            origin.embed(&folder.join(named))?;
        }
        Ok(origin)
    }

    /// A cluster without a user. Its server is the VIP or the first node.
    pub(super) fn bare(
        name: &str,
        vip: Option<&defib_config::VipConfig>,
        nodes: &[(NodeName, SocketAddr)],
        authority: Option<&KubernetesCredential>,
    ) -> Result<Origin, KubeconfigError> {
        let usual = vip.map(ToString::to_string).or_else(|| nodes.first().map(|(_, address)| address.to_string()));
        let mut origin = Origin {
            server: usual.map_or_else(String::new, |address| format!("https://{address}")),
            context: name.to_owned(),
            binding: vec![("cluster".to_owned(), Item::Text(name.to_owned()))],
            cluster: name.to_owned(),
            settings: Map::new(),
            user: None,
        };
        match authority {
            Some(KubernetesCredential::Pem(credential)) => origin.embed(&credential.ca)?,
            Some(KubernetesCredential::Kubeconfig(user)) => {
                let other = Origin::read(&user.kubeconfig, user.context.as_deref())?;
                origin.settings.extend(other.settings.into_iter().filter(|(key, _)| key == AUTHORITY_DATA));
            }
            None => {}
        }
        Ok(origin)
    }

    fn embed(&mut self, ca: &Path) -> Result<(), KubeconfigError> {
        let pem = yaml::read_text(ca, MAX_BYTES).map_err(content)?;
        self.settings.push((AUTHORITY_DATA.to_owned(), Item::Text(STANDARD.encode(pem))));
        Ok(())
    }

    /// The public keys of the CAs that it trusts; empty if they are not known.
    pub(super) fn authorities(&self) -> Vec<Vec<u8>> {
        let Some((_, Item::Text(text))) = self.settings.iter().find(|(key, _)| key == AUTHORITY_DATA) else {
            return Vec::new();
        };
        let blocks = pem::parse_blocks(text.as_bytes()).unwrap_or_default();
        blocks.iter().filter_map(|block| public_key(&block.content).map(<[u8]>::to_vec)).collect()
    }

    /// The host name in the server's URL. Certificates are checked against it if no other name is set.
    pub(super) fn host(&self) -> Option<String> {
        let rest = self.server.split_once("://").map_or(self.server.as_str(), |(_, rest)| rest);
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let authority = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
        let host = match authority.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((host, _)) => host,
            None => authority.split(':').next().unwrap_or_default(),
        };
        (!host.is_empty()).then(|| host.to_owned())
    }

    /// Changes the server to this address. For a loopback address, the proxy is removed, because it would look for that
    /// address on its own machine.
    pub(super) fn lead_to(&mut self, address: SocketAddr) {
        if address.ip().is_loopback() {
            self.settings.retain(|(key, _)| key != PROXY);
        }
        self.server = format!("https://{address}");
    }

    /// Sets the name against which certificates are checked.
    pub(super) fn check_against(&mut self, name: &str) {
        self.settings.retain(|(key, _)| key != SERVER_NAME);
        self.settings.insert(0, (SERVER_NAME.to_owned(), Item::Text(name.to_owned())));
    }

    /// Whether the kubeconfig sets a name against which certificates are checked.
    pub(super) fn names_server(&self) -> bool {
        self.settings.iter().any(|(key, _)| key == SERVER_NAME)
    }

    /// The kubeconfig as text.
    pub(super) fn text(&self) -> String {
        let word = |text: &str| Item::Text(text.to_owned());
        let named = |name: &str, what: &str, map: Map| {
            Item::Map(vec![("name".to_owned(), word(name)), (what.to_owned(), Item::Map(map))])
        };
        let mut cluster = vec![("server".to_owned(), word(&self.server))];
        cluster.extend(self.settings.iter().cloned());
        let user = self.user.iter().map(|(name, user)| named(name, "user", user.clone()));
        let entry = |key: &str, item: Item| (key.to_owned(), item);
        text::document(&vec![
            entry("apiVersion", word("v1")),
            entry("kind", word("Config")),
            entry("current-context", word(&self.context)),
            entry("contexts", Item::List(vec![named(&self.context, "context", self.binding.clone())])),
            entry("clusters", Item::List(vec![named(&self.cluster, "cluster", cluster)])),
            entry("users", Item::List(user.collect())),
        ])
    }
}

fn content(problems: YamlErrors) -> KubeconfigError {
    // The lines are left out, because they may contain a key.
    let line = |problem: YamlError| YamlError { snippet: String::new(), ..problem }.to_string().trim_end().to_owned();
    KubeconfigError::Content(problems.0.into_iter().map(line).collect::<Vec<_>>().join("; "))
}

fn origin(walk: &YamlReader<'_>, root: &YamlNode, wanted: Option<&str>) -> Option<Origin> {
    let context = resolve_context(walk, root, wanted)?;
    let (cluster, settings) = context.cluster;
    let Some(server) = settings.get("server") else {
        walk.error(settings.position, format!("the cluster {} has no server", yaml::quote_value(cluster)));
        return None;
    };
    Some(Origin {
        server: own_address(walk, server)?,
        context: context.name.to_owned(),
        binding: plain(context.fields),
        cluster: cluster.to_owned(),
        settings: plain(settings).into_iter().filter(|(key, _)| key != "server").collect(),
        user: context.user.map(|(name, user)| (name.to_owned(), plain(user))),
    })
}

/// The server's address, if other API servers can replace it. A URL with a path, or without TLS, belongs to another
/// program: credentials for an API server and for that program must not be mixed up.
fn own_address(walk: &YamlReader<'_>, server: &YamlNode) -> Option<String> {
    let text = walk.text(server, "server")?.trim();
    let quoted = yaml::quote_value(text);
    let Some((host, path)) = text.strip_prefix("https://").map(|rest| rest.split_once('/').unwrap_or((rest, "")))
    else {
        let text = format!("the server {quoted} is asked without TLS: an API server's address begins with https://");
        walk.error(server.position, text);
        return None;
    };
    if !path.is_empty() {
        let text = format!(
            "the server {quoted} is not an API server's own address but a way through another program (Rancher, for one): \
             take a kubeconfig that leads to {host} without a path, such as talosctl kubeconfig writes"
        );
        walk.error(server.position, text);
        return None;
    }
    Some(text.to_owned())
}

/// A map without empty values, and without the extensions of other programs.
fn plain(node: &YamlNode) -> Map {
    let says = |(key, item): &(String, Item)| {
        key != "extensions" && *item != Item::Nothing && *item != Item::Text(String::new())
    };
    text::map(node).into_iter().filter(says).collect()
}

/// Removes a text from a map, and returns it.
fn take(map: &mut Map, key: &str) -> Option<PathBuf> {
    let at = map.iter().position(|(other, _)| other == key)?;
    match map.remove(at).1 {
        Item::Text(text) => Some(PathBuf::from(text)),
        _ => None,
    }
}

/// Makes the paths in a user's keys absolute. A command is a path if it contains a slash.
fn resolve(user: &mut Map, folder: &Path) {
    let whole = |text: &mut String| *text = folder.join(&*text).display().to_string();
    for (key, item) in user {
        match item {
            Item::Text(text) if FILES.contains(&key.as_str()) => whole(text),
            Item::Map(exec) if key == "exec" => {
                for (key, item) in exec {
                    match item {
                        Item::Text(text) if key == "command" && text.contains('/') => whole(text),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
}
