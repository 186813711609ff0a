//! The client certificate of a kubeconfig's user, for requests to API servers.
//!
//! Other ways to log in are refused by name: defib's clients use neither a token nor a program that fetches one. defib
//! uses the server that the file names only for a management cluster. Its configuration has all other addresses.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_base::kubeconfig::{KubeconfigContext, MAX_BYTES, parse_bool, resolve_context};
use defib_base::yaml::{self, YamlNode, YamlReader, YamlValue};
use rustls::pki_types::ServerName;

use super::credential::{CredentialError, Given};
use super::tls::{Files, Part};

/// Ways to log in that defib does not support.
const OTHERS: [&str; 5] = ["exec", "auth-provider", "token", "tokenFile", "username"];

/// Ways to a server that defib does not take.
const DETOURS: [&str; 2] = ["proxy-url", "tls-server-name"];

/// The server of a kubeconfig.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Server {
    /// A name, or an address without brackets.
    pub(super) host: String,
    pub(super) port: u16,
}

impl Server {
    /// `https://HOST` or `https://HOST:PORT`; `None`: it is anything else.
    pub(super) fn of(url: &str) -> Option<Server> {
        let place = url.strip_prefix("https://")?.trim_end_matches('/');
        let (host, port) = match place.rsplit_once(':').filter(|_| !place.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)?),
            None => (place, 443),
        };
        let host = match host.strip_prefix('[') {
            Some(address) => address.strip_suffix(']')?,
            None => Some(host).filter(|host| !host.contains(':'))?,
        };
        ServerName::try_from(host).ok().map(|_| Server { host: host.to_owned(), port })
    }
}

/// The credential of a context.
pub(super) fn credential(file: &Path, wanted: Option<&str>) -> Result<Given, CredentialError> {
    read(file, wanted, |_, _| Some(Vec::new()))
}

/// The credential of a context, and its server.
pub(super) fn with_server(file: &Path, wanted: Option<&str>) -> Result<Given, CredentialError> {
    read(file, wanted, server)
}

fn server(walk: &YamlReader<'_>, context: &KubeconfigContext<'_>) -> Option<Vec<String>> {
    let (name, cluster) = (yaml::quote_value(context.cluster.0), context.cluster.1);
    if let Some((key, node)) = DETOURS.iter().find_map(|key| Some((key, cluster.get(key)?))) {
        walk.error(node.position, format!("defib does not support {key}: give the cluster {name} its direct server"));
        return None;
    }
    let node = cluster.get("server");
    let url = node.and_then(|node| walk.text(node, "server")).filter(|url| Server::of(url).is_some());
    if url.is_none() {
        let text = format!("the cluster {name} needs a server of the form https://HOST:PORT, without a path");
        walk.error(node.unwrap_or(cluster).position, text);
    }
    Some(vec![url?.to_owned()])
}

fn read(
    file: &Path,
    wanted: Option<&str>,
    endpoints: fn(&YamlReader<'_>, &KubeconfigContext<'_>) -> Option<Vec<String>>,
) -> Result<Given, CredentialError> {
    let source = yaml::read_text(file, MAX_BYTES)?;
    let walk = YamlReader::new(file, &source);
    let parts = yaml::parse(&walk).and_then(|root| {
        let context = resolve_context(&walk, &root, wanted)?;
        let (ca, own) = (authority(&walk, file, &context), own(&walk, file, &context));
        let endpoints = endpoints(&walk, &context);
        let (certificate, key) = own?;
        Some(([ca?, certificate, key], endpoints?))
    });
    let (parts, endpoints) = walk.finish(parts)?;
    Ok((Files::of(parts), endpoints))
}

/// The CAs that must have signed the API servers' certificates.
fn authority(walk: &YamlReader<'_>, file: &Path, context: &KubeconfigContext<'_>) -> Option<Part> {
    let (name, cluster) = context.cluster;
    if let Some(found) = part(walk, file, cluster, "certificate-authority") {
        return found;
    }
    let unchecked = cluster.get("insecure-skip-tls-verify").is_some_and(|node| match &node.value {
        YamlValue::Scalar(text) => parse_bool(text) == Some(true),
        _ => false,
    });
    let why = if unchecked { "trusts whoever answers (insecure-skip-tls-verify)" } else { "names no authority" };
    let text = format!(
        "the cluster {} {why}, and defib asks only whom it can check: add certificate-authority",
        yaml::quote_value(name)
    );
    walk.error(cluster.position, text);
    None
}

/// Our certificate and its key.
fn own(walk: &YamlReader<'_>, file: &Path, context: &KubeconfigContext<'_>) -> Option<(Part, Part)> {
    let way_out = "defib asks with a client certificate: defib credentials issue makes one";
    let Some((name, user)) = context.user else {
        let text = format!("the context {} has no user; {way_out}", yaml::quote_value(context.name));
        walk.error(context.fields.position, text);
        return None;
    };
    let (certificate, key) = (part(walk, file, user, "client-certificate"), part(walk, file, user, "client-key"));
    match (certificate, key) {
        (Some(certificate), Some(key)) => Some((certificate?, key?)),
        _ => {
            let name = yaml::quote_value(name);
            let text = match OTHERS.iter().find(|other| user.get(other).is_some()) {
                Some(other) => format!("the user {name} logs in by {other}; {way_out}"),
                None => format!("the user {name} lacks client-certificate or client-key; {way_out}"),
            };
            walk.error(user.position, text);
            None
        }
    }
}

/// The value of `KEY-data`, or else the file that `KEY` names, relative to the kubeconfig's own folder. The outer None:
/// neither key is there. The inner None: it cannot be read.
fn part(walk: &YamlReader<'_>, file: &Path, map: &YamlNode, key: &str) -> Option<Option<Part>> {
    let data = format!("{key}-data");
    if let Some(node) = map.get(&data) {
        let text = walk.text(node, &data);
        let packed: Option<String> = text.map(|text| text.split_whitespace().collect());
        let bytes = packed.and_then(|packed| STANDARD.decode(packed).ok());
        if bytes.is_none() {
            walk.error(node.position, format!("{data} is not base64"));
        }
        return Some(bytes.map(|bytes| Part::Text(file.to_owned(), bytes)));
    }
    let node = map.get(key)?;
    let folder = file.parent().unwrap_or(Path::new(""));
    Some(walk.text(node, key).map(|named| Part::File(folder.join(named))))
}

#[cfg(test)]
mod tests {
    use defib_config::KubeconfigUser;

    use super::*;
    use crate::client::credential::Credential;
    use crate::client::testing::{Authority, LOOPBACK, written};

    fn faults(folder: &Path, text: &str) -> Vec<String> {
        let kubeconfig = written(folder, "admin.conf", text);
        let credential = Credential::of_kubeconfig(&KubeconfigUser { kubeconfig, context: None });
        credential.faults().iter().map(ToString::to_string).collect()
    }

    fn kubeconfig(cluster: &str, user: &str) -> String {
        format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: a\ncontexts:\n- name: a\n  context: {{ cluster: prod, user: admin }}\n\
             clusters:\n- name: prod\n  cluster:\n    server: https://192.0.2.100:6443\n    {cluster}\n\
             users:\n- name: admin\n  user:\n    {user}\n"
        )
    }

    #[test]
    fn a_client_certificate_is_taken_from_the_text_or_from_files() {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new();
        let (certificate, key) = authority.issue(LOOPBACK, 2100);
        let packed = |text: &str| STANDARD.encode(text);
        let inside = kubeconfig(
            &format!("certificate-authority-data: {}", packed(&authority.pem)),
            &format!("client-certificate-data: {}\n    client-key-data: {}", packed(&certificate), packed(&key)),
        );
        assert_eq!(faults(folder.path(), &inside), Vec::<String>::new());
        let files = kubeconfig("certificate-authority: ca.crt", "client-certificate: own.crt\n    client-key: own.key");
        assert!(faults(folder.path(), &files).iter().any(|fault| fault.contains("cannot read")));
        for (name, text) in [("ca.crt", &authority.pem), ("own.crt", &certificate), ("own.key", &key)] {
            written(folder.path(), name, text);
        }
        assert_eq!(faults(folder.path(), &files), Vec::<String>::new());
    }

    #[test]
    fn a_server_is_a_name_or_an_address_with_a_port_and_nothing_else() {
        let read = |url| Server::of(url).map(|Server { host, port }| format!("{host} {port}"));
        assert_eq!(read("https://192.0.2.1:6443").as_deref(), Some("192.0.2.1 6443"));
        assert_eq!(read("https://[2001:db8::1]:6443/").as_deref(), Some("2001:db8::1 6443"));
        assert_eq!(read("https://[2001:db8::1]").as_deref(), Some("2001:db8::1 443"));
        assert_eq!(read("https://api.example.org").as_deref(), Some("api.example.org 443"));
        for url in ["", "http://a", "https://", "https://a:0", "https://a:1/k8s", "https://a/b", "https://u:p@a:1"] {
            assert_eq!(read(url), None, "{url}");
        }
    }

    #[test]
    fn other_ways_to_log_in_are_refused_by_name_and_every_fault_at_once() {
        let folder = tempfile::tempdir().unwrap();
        for (user, by) in [
            ("token: s3cret", "logs in by token"),
            ("tokenFile: /var/run/s3cret", "logs in by tokenFile"),
            ("exec: { apiVersion: client.authentication.k8s.io/v1, command: aws }", "logs in by exec"),
            ("auth-provider: { name: oidc }", "logs in by auth-provider"),
            ("client-certificate: own.crt", "lacks client-certificate or client-key"),
        ] {
            let said = faults(folder.path(), &kubeconfig("insecure-skip-tls-verify: True", user));
            assert_eq!(said.len(), 1, "{said:?}");
            assert!(said[0].contains(by) && said[0].contains("defib credentials issue"), "{said:?}");
            assert!(said[0].contains("trusts whoever answers") && !said[0].contains("s3cret"), "{said:?}");
        }
    }
}
