//! `lifeline:` in a cluster: the API fallback, a way to the API servers that does not need the VIP.
//!
//! ```yaml
//! lifeline:
//!   listen: 127.0.0.1:16443      # forwards to the best ready API server; without it there is no API fallback
//!   connections: 256             # at most so many at once; this is the default
//!   kubeconfig:                  # for people, written anew whenever the route changes; optional
//!     file: lifeline.kubeconfig
//!     from: admin.kubeconfig     # the context, user and CA are copied from it; without it there is no user
//!     context: admin@prod        # one of its contexts; the default is its current context
//!     tls-server-name: prod.example   # what the certificates are checked against; see `Kubeconfig::server_name`
//! ```

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use defib_base::yaml::{SourcePosition, YamlMap, YamlNode, YamlReader};

use super::fields::{canonical, home, path};
use super::keys::{self, names};

/// The default number of connections. Each takes two file descriptors, and a process usually has 1024.
const CONNECTIONS: usize = 256;
pub(super) const CONNECTIONS_MAX: usize = 8192;
const LISTEN_FORM: &str = "an address with a port, such as 127.0.0.1:16443";

/// The API fallback: how to reach a cluster's API servers without the VIP. It has a listener, a kubeconfig, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lifeline {
    /// The local address from which connections are forwarded to the best ready API server. TLS is not decrypted, so a
    /// client still needs its own credential.
    pub listen: Option<SocketAddr>,
    /// The greatest number of connections at once; 1 to 8192.
    pub connections: usize,
    /// The kubeconfig that defib writes for people.
    pub kubeconfig: Option<Kubeconfig>,
}

/// A kubeconfig that is kept up to date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kubeconfig {
    /// The file that defib writes.
    pub file: PathBuf,
    /// The kubeconfig from which the context, the user and the CA are copied. It is only read.
    pub from: Option<PathBuf>,
    /// One of its contexts; none: its current context.
    pub context: Option<String>,
    /// The name that the API servers' certificates must have; none: the name from `from`, or else the VIP, or else the
    /// node's own address.
    pub server_name: Option<String>,
}

/// The places of the keys, for checks against the rest of the file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Places {
    pub(super) listen: Option<SourcePosition>,
    pub(super) kubeconfig: Option<SourcePosition>,
}

/// Reads the key. `asked`: the cluster has a credential for its API servers.
pub(super) fn read(walk: &YamlReader<'_>, node: &YamlNode, folder: &Path, asked: bool) -> (Option<Lifeline>, Places) {
    let Some(map) = walk.map(node, "a lifeline", &names(keys::LIFELINE)) else {
        return (None, Places::default());
    };
    if !asked {
        let text =
            "a lifeline needs the key \"kubernetes\" beside it: without it nobody asks which API server is ready";
        walk.error(node.position, text.to_owned());
    }
    let (listen, kubeconfig) = (map.get("listen"), map.get("kubeconfig"));
    if listen.is_none() && kubeconfig.is_none() {
        walk.error(node.position, "a lifeline has the key \"listen\", \"kubeconfig\", or both".to_owned());
    }
    let places = Places { listen: listen.map(|at| at.position), kubeconfig: kubeconfig.map(|at| at.position) };
    let lifeline = Lifeline {
        listen: listen.and_then(|node| address(walk, node)),
        connections: connections(walk, &map),
        kubeconfig: kubeconfig.and_then(|node| self::kubeconfig(walk, node, folder)),
    };
    (Some(lifeline), places)
}

fn address(walk: &YamlReader<'_>, node: &YamlNode) -> Option<SocketAddr> {
    let address = canonical(walk.parse(node, "listen", LISTEN_FORM)?);
    if address.port() == 0 {
        walk.error(node.position, format!("listen {address} has port 0"));
        return None;
    }
    if address.ip().is_unspecified() || address.ip().is_multicast() {
        let text =
            format!("listen {address} is not one address of this machine; write out the one that may be reached");
        walk.error(node.position, text);
        return None;
    }
    Some(address)
}

fn connections(walk: &YamlReader<'_>, map: &YamlMap<'_>) -> usize {
    map.get("connections").and_then(|node| walk.count(node, "connections", CONNECTIONS_MAX)).unwrap_or(CONNECTIONS)
}

fn kubeconfig(walk: &YamlReader<'_>, node: &YamlNode, folder: &Path) -> Option<Kubeconfig> {
    let map = walk.map(node, "a kubeconfig", &names(keys::KUBECONFIG))?;
    let text = |key: &str| map.get(key).and_then(|node| walk.text(node, key)).map(str::to_owned);
    let file = path(walk, &map, "file", home(folder))?;
    let from = text("from").map(|from| folder.join(from));
    if from.as_ref() == Some(&file) {
        let text = "a kubeconfig is not written over the one that it is made from; name another file";
        walk.error(node.position, text.to_owned());
    }
    if let (None, Some(context)) = (&from, map.get("context")) {
        walk.error(context.position, "a context is one of the file that the key \"from\" names".to_owned());
    }
    Some(Kubeconfig { file, from, context: text("context"), server_name: text("tls-server-name") })
}
