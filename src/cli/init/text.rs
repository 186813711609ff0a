//! The text of a new configuration: known values as keys, and possible additions as comments.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use super::vip::Vip;
use super::{Found, Plane};
use crate::client::talos::{self as machine, TalosEndpoint};
use crate::config::{KubeconfigUser, TalosCredential};

/// The usual port of API servers.
pub(super) const API_PORT: u16 = 6_443;

/// Everything that goes into the configuration.
#[derive(Debug)]
pub(super) struct Draft {
    /// The name of the cluster, or of a context for it.
    pub(super) cluster: String,
    pub(super) talos: TalosCredential,
    pub(super) plane: Plane,
    pub(super) vip: Option<Vip>,
    /// The credential for the API servers; none: defib does not probe them.
    pub(super) api: Option<Api>,
    /// The absolute path of the configuration's folder; empty if the configuration is printed.
    pub(super) folder: PathBuf,
}

/// What the kubeconfig contains.
#[derive(Debug)]
pub(super) struct Api {
    pub(super) user: KubeconfigUser,
    /// The address of its server.
    pub(super) server: Option<TalosEndpoint>,
}

impl Draft {
    /// The configuration with its comments.
    pub(super) fn text(&self) -> String {
        let begun = match self.plane.told_by {
            Some(address) => format!("the nodes are the members of etcd, as {address} named them"),
            None => "the nodes are taken from the talosconfig, for no endpoint named its peers".to_owned(),
        };
        let mut lines = vec![
            format!("# defib.yaml, begun by `defib init`: {begun}."),
            "mode: observe                 # changes nothing; `act` runs the playbooks under `arm`".to_owned(),
            "listen: 127.0.0.1:9870".to_owned(),
            "# canaries: [\"192.0.2.254:53\"]  # an address outside the cluster: shows whether defib's own network works"
                .to_owned(),
            "clusters:".to_owned(),
            format!("  - name: {}", name(&self.cluster)),
            self.vip(),
            "    # arm: [restart-kubelet]".to_owned(),
            "    nodes:                    # only control-plane nodes, each at its own address".to_owned(),
        ];
        let comment = if self.plane.told_by.is_some() { "" } else { "   # correct the name: the machine's host name" };
        for Found { name, address } in &self.plane.nodes {
            lines.push(format!("      - {{ name: {}, address: \"{address}\" }}{comment}", quoted(name)));
        }
        let left_out =
            |name: &String| format!("      # left out: {}. Add it if it is a control-plane node", quoted(name));
        lines.extend(self.plane.left_out.iter().map(left_out));
        lines.extend(self.ports());
        let context = self.talos.context.as_deref().map(|context| format!(", context: {}", quoted(context)));
        let talosconfig = self.named(&self.talos.talosconfig);
        lines.push(format!("    talos: {{ talosconfig: {talosconfig}{} }}", context.unwrap_or_default()));
        match &self.api {
            Some(Api { user, .. }) => {
                let context = quoted(user.context.as_deref().unwrap_or_default());
                lines.push(format!("    kubernetes: {{ kubeconfig: {}, context: {context} }}", self.named(&user.kubeconfig)));
            }
            None => lines.extend([
                "    # Add this to watch the API servers and the VIP; `defib credentials issue` makes the files:"
                    .to_owned(),
                "    # kubernetes: { ca: pki/kubernetes-ca.crt, certificate: pki/kubernetes.crt, key: pki/kubernetes.key }".to_owned(),
            ]),
        }
        lines.push("    # Add this to see etcd's disk latency, and to act while quorum is lost:".to_owned());
        lines.push("    # etcd: { ca: pki/etcd-ca.crt, certificate: pki/etcd.crt, key: pki/etcd.key }".to_owned());
        lines.join("\n") + "\n"
    }

    /// The name of a file. In the configuration's folder it is relative, so that the folder can be moved; otherwise
    /// absolute.
    fn named(&self, file: &Path) -> serde_json::Value {
        let whole = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
        quoted(&whole.strip_prefix(&self.folder).unwrap_or(&whole).display().to_string())
    }

    fn is_node(&self, address: IpAddr) -> bool {
        self.plane.nodes.iter().any(|node| node.address == address)
    }

    fn vip(&self) -> String {
        if let Some(Vip { address, because }) = &self.vip {
            return format!("    vip: \"{address}\"   # {because}");
        }
        let server = self.api.as_ref().and_then(|api| api.server.as_ref());
        match server.map(|server| (server, server.address())) {
            Some((server, None)) => {
                format!(
                    "    # vip: 192.0.2.100:{}   # the address behind {}, where the kubeconfig leads",
                    server.port, server.host
                )
            }
            _ => "    # vip: 192.0.2.100:6443   # without it defib does not watch the VIP".to_owned(),
        }
    }

    /// Ports that differ from the defaults.
    fn ports(&self) -> Option<String> {
        let server = self.api.as_ref().and_then(|api| api.server.as_ref());
        let own = server.filter(|server| server.address().is_some_and(|address| self.is_node(address)));
        let unusual = [
            own.filter(|server| server.port != API_PORT).map(|server| format!("apiserver: {}", server.port)),
            (self.plane.port != machine::TALOS_API_PORT).then(|| format!("talos: {}", self.plane.port)),
        ];
        let unusual: Vec<String> = unusual.into_iter().flatten().collect();
        (!unusual.is_empty()).then(|| format!("    ports: {{ {} }}", unusual.join(", ")))
    }
}

/// A YAML string for any text.
fn quoted(text: &str) -> serde_json::Value {
    serde_json::Value::from(text)
}

/// A valid cluster name: small letters, digits, dots and dashes. From `reader@prod` only the part after the role is
/// used.
pub(super) fn name(context: &str) -> String {
    let context = context.rsplit('@').next().unwrap_or(context);
    let sound = |letter: char| if letter.is_ascii_alphanumeric() || letter == '.' { letter } else { '-' };
    let name: String = context.to_ascii_lowercase().chars().map(sound).take(63).collect();
    let name = name.trim_matches(['-', '.']).to_owned();
    if name.is_empty() { "cluster".to_owned() } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{self, ClusterConfig, KubernetesCredential};

    fn draft(port: u16, told_by: Option<&str>, server: Option<&str>) -> Draft {
        let node = |number: u8| Found { name: format!("cp{number}"), address: [192, 0, 2, number].into() };
        let user = KubeconfigUser { kubeconfig: "/tmp/admin.conf".into(), context: Some("admin@prod".to_owned()) };
        let mut draft = Draft {
            vip: None,
            cluster: "admin@Prod".to_owned(),
            talos: TalosCredential {
                talosconfig: "/tmp/a \"b\"/talosconfig".into(),
                context: Some("admin@Prod".to_owned()),
            },
            plane: Plane {
                nodes: vec![node(1), node(2)],
                port,
                told_by: told_by.map(|text| text.parse().unwrap()),
                left_out: vec!["cp3\n.example".to_owned()],
            },
            api: server.map(|server| Api { user, server: TalosEndpoint::parse(server) }),
            folder: PathBuf::new(),
        };
        // Offline, and as if no node had answered: nobody is asked.
        let told_by = draft.plane.told_by.take();
        let server = server.and_then(TalosEndpoint::parse);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        draft.vip = runtime.block_on(crate::cli::init::vip::find(server.as_ref(), &draft.plane, &draft.talos, true));
        draft.plane.told_by = told_by;
        draft
    }

    fn read(draft: &Draft) -> ClusterConfig {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("defib.yaml");
        std::fs::write(&file, draft.text()).unwrap();
        config::load_config(&file).unwrap_or_else(|problems| panic!("{problems}")).clusters.remove(0)
    }

    #[test]
    fn what_is_written_is_a_configuration() {
        let cluster = read(&draft(50_000, None, None));
        assert_eq!((cluster.name.as_str(), cluster.nodes.len(), cluster.vip), ("prod", 2, None));
        let talos = cluster.talos.as_ref().unwrap();
        assert_eq!(talos.talosconfig, Path::new("/tmp/a \"b\"/talosconfig"));
        assert_eq!(talos.context.as_deref(), Some("admin@Prod"));
        assert_eq!(read(&draft(36_525, None, None)).ports.talos, 36_525);
        let current = TalosCredential { context: None, ..draft(50_000, None, None).talos };
        assert_eq!(read(&Draft { talos: current, ..draft(50_000, None, None) }).talos.unwrap().context, None);
        let beside = Draft { folder: "/tmp/a \"b\"".into(), ..draft(50_000, None, None) };
        assert!(beside.text().contains("talosconfig: \"talosconfig\""), "{}", beside.text());
    }

    #[test]
    fn a_kubeconfig_leads_to_the_virtual_address_or_to_a_node() {
        let told = Some("192.0.2.1:50000");
        let cluster = read(&draft(50_000, told, Some("https://192.0.2.100:6443")));
        assert_eq!(cluster.vip, Some("192.0.2.100:6443".parse::<std::net::SocketAddr>().unwrap().into()));
        let Some(KubernetesCredential::Kubeconfig(user)) = cluster.kubernetes else { unreachable!() };
        assert_eq!(user.context.as_deref(), Some("admin@prod"));
        let cluster = read(&draft(50_000, told, Some("https://192.0.2.2:443")));
        assert_eq!((cluster.vip, cluster.ports.apiserver), (None, 443));
        let named = draft(50_000, told, Some("https://prod.example.org:6443"));
        assert!(named.text().contains("# vip: 192.0.2.100:6443   # the address behind prod.example.org"));
        assert_eq!(read(&named).vip, None);
    }
}
