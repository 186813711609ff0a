//! Renders a new configuration: known values as keys, optional settings as comments.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use defib_clusters::client::talos as machine;
use defib_clusters::client::talos::TalosEndpoint;
use defib_config::{KubeconfigUser, TalosCredential};

use super::vip::DetectedVip;
use super::{DiscoveredControlPlane, DiscoveredNode};

/// The default kube-apiserver port.
pub(super) const DEFAULT_API_PORT: u16 = 6_443;

/// Everything that goes into the configuration.
#[derive(Debug)]
pub(super) struct ConfigDraft {
    /// The name of the cluster, or of a context for it.
    pub(super) cluster: String,
    pub(super) talos: TalosCredential,
    pub(super) control_plane: DiscoveredControlPlane,
    pub(super) vip: Option<DetectedVip>,
    /// The credential for the API servers. `None` if defib does not probe them.
    pub(super) api: Option<KubeApiAccess>,
    /// Absolute. Empty if the configuration is printed to stdout.
    pub(super) config_dir: PathBuf,
}

/// The user and server from a kubeconfig.
#[derive(Debug)]
pub(super) struct KubeApiAccess {
    pub(super) user: KubeconfigUser,
    pub(super) server: Option<TalosEndpoint>,
}

impl ConfigDraft {
    pub(super) fn render(&self) -> String {
        let origin = match self.control_plane.reported_by {
            Some(address) => format!("the nodes are the members of etcd, as {address} named them"),
            None => "the nodes are taken from the talosconfig, for no endpoint named its peers".to_owned(),
        };
        let mut lines = vec![
            format!("# defib.yaml, begun by `defib init`: {origin}."),
            "mode: observe                 # changes nothing; `act` runs the playbooks under `arm`".to_owned(),
            "listen: 127.0.0.1:9870".to_owned(),
            "# canaries: [\"192.0.2.254:53\"]  # an address outside the cluster: shows whether defib's own network works"
                .to_owned(),
            "clusters:".to_owned(),
            format!("  - name: {}", sanitize_cluster_name(&self.cluster)),
            self.vip_line(),
            "    # arm: [restart-kubelet]".to_owned(),
            "    nodes:                    # only control-plane nodes, each at its own address".to_owned(),
        ];
        let comment = if self.control_plane.reported_by.is_some() {
            ""
        } else {
            "   # correct the name: the machine's host name"
        };
        for DiscoveredNode { name, address } in &self.control_plane.nodes {
            lines.push(format!("      - {{ name: {}, address: \"{address}\" }}{comment}", yaml_string(name)));
        }
        let omitted_line =
            |name: &String| format!("      # left out: {}. Add it if it is a control-plane node", yaml_string(name));
        lines.extend(self.control_plane.omitted.iter().map(omitted_line));
        lines.extend(self.ports_line());
        let context = self.talos.context.as_deref().map(|context| format!(", context: {}", yaml_string(context)));
        let talosconfig = self.quoted_path(&self.talos.talosconfig);
        lines.push(format!("    talos: {{ talosconfig: {talosconfig}{} }}", context.unwrap_or_default()));
        match &self.api {
            Some(KubeApiAccess { user, .. }) => {
                let context = yaml_string(user.context.as_deref().unwrap_or_default());
                lines.push(format!("    kubernetes: {{ kubeconfig: {}, context: {context} }}", self.quoted_path(&user.kubeconfig)));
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

    /// Returns the quoted path: relative inside the configuration directory, so that the directory can be moved, and
    /// absolute otherwise.
    fn quoted_path(&self, file: &Path) -> serde_json::Value {
        let absolute = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
        yaml_string(&absolute.strip_prefix(&self.config_dir).unwrap_or(&absolute).display().to_string())
    }

    fn is_node(&self, address: IpAddr) -> bool {
        self.control_plane.nodes.iter().any(|node| node.address == address)
    }

    fn vip_line(&self) -> String {
        if let Some(DetectedVip { address, reason }) = &self.vip {
            return format!("    vip: \"{address}\"   # {reason}");
        }
        let server = self.api.as_ref().and_then(|api| api.server.as_ref());
        match server {
            Some(server) if server.address().is_none() => {
                format!(
                    "    # vip: 192.0.2.100:{}   # the address behind {}, where the kubeconfig leads",
                    server.port, server.host
                )
            }
            _ => "    # vip: 192.0.2.100:6443   # without it defib does not watch the VIP".to_owned(),
        }
    }

    /// Ports that differ from the defaults.
    fn ports_line(&self) -> Option<String> {
        let server = self.api.as_ref().and_then(|api| api.server.as_ref());
        let mut overrides = Vec::new();
        if let Some(server) = server
            && server.address().is_some_and(|address| self.is_node(address))
            && server.port != DEFAULT_API_PORT
        {
            overrides.push(format!("apiserver: {}", server.port));
        }
        if self.control_plane.talos_port != machine::TALOS_API_PORT {
            overrides.push(format!("talos: {}", self.control_plane.talos_port));
        }
        if overrides.is_empty() {
            return None;
        }
        Some(format!("    ports: {{ {} }}", overrides.join(", ")))
    }
}

/// Quotes any text as a YAML string.
fn yaml_string(text: &str) -> serde_json::Value {
    serde_json::Value::from(text)
}

/// Derives a valid cluster name: lowercase letters, digits, dots and dashes. Drops the role in `reader@prod`.
pub(super) fn sanitize_cluster_name(context: &str) -> String {
    let context = context.rsplit('@').next().unwrap_or(context);
    let sanitize = |letter: char| if letter.is_ascii_alphanumeric() || letter == '.' { letter } else { '-' };
    let name: String = context.to_ascii_lowercase().chars().map(sanitize).take(63).collect();
    let name = name.trim_matches(['-', '.']).to_owned();
    if name.is_empty() { "cluster".to_owned() } else { name }
}

#[cfg(test)]
mod tests {
    use defib_config::{ClusterConfig, KubernetesCredential};

    use super::*;

    fn sample_draft(port: u16, reported_by: Option<&str>, server: Option<&str>) -> ConfigDraft {
        let node = |number: u8| DiscoveredNode { name: format!("cp{number}"), address: [192, 0, 2, number].into() };
        let user = KubeconfigUser { kubeconfig: "/tmp/admin.conf".into(), context: Some("admin@prod".to_owned()) };
        let mut draft = ConfigDraft {
            vip: None,
            cluster: "admin@Prod".to_owned(),
            talos: TalosCredential {
                talosconfig: "/tmp/a \"b\"/talosconfig".into(),
                context: Some("admin@Prod".to_owned()),
            },
            control_plane: DiscoveredControlPlane {
                nodes: vec![node(1), node(2)],
                talos_port: port,
                reported_by: reported_by.map(|text| text.parse().unwrap()),
                omitted: vec!["cp3\n.example".to_owned()],
            },
            api: server.map(|server| KubeApiAccess { user, server: TalosEndpoint::parse(server) }),
            config_dir: PathBuf::new(),
        };
        // Offline, and as if no node had responded, so that nothing is queried.
        let reported_by = draft.control_plane.reported_by.take();
        let server = server.and_then(TalosEndpoint::parse);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        draft.vip = runtime.block_on(crate::cli::init::vip::detect_vip(
            server.as_ref(),
            &draft.control_plane,
            &draft.talos,
            true,
        ));
        draft.control_plane.reported_by = reported_by;
        draft
    }

    fn parse_draft(draft: &ConfigDraft) -> ClusterConfig {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("defib.yaml");
        std::fs::write(&file, draft.render()).unwrap();
        defib_config::load_config(&file).unwrap_or_else(|problems| panic!("{problems}")).clusters.remove(0)
    }

    #[test]
    fn rendered_draft_is_a_valid_config() {
        let cluster = parse_draft(&sample_draft(50_000, None, None));
        assert_eq!((cluster.name.as_str(), cluster.nodes.len(), cluster.vip), ("prod", 2, None));
        let talos = cluster.talos.as_ref().unwrap();
        assert_eq!(talos.talosconfig, Path::new("/tmp/a \"b\"/talosconfig"));
        assert_eq!(talos.context.as_deref(), Some("admin@Prod"));
        assert_eq!(parse_draft(&sample_draft(36_525, None, None)).ports.talos, 36_525);
        let current = TalosCredential { context: None, ..sample_draft(50_000, None, None).talos };
        assert_eq!(
            parse_draft(&ConfigDraft { talos: current, ..sample_draft(50_000, None, None) }).talos.unwrap().context,
            None
        );
        let same_dir = ConfigDraft { config_dir: "/tmp/a \"b\"".into(), ..sample_draft(50_000, None, None) };
        assert!(same_dir.render().contains("talosconfig: \"talosconfig\""), "{}", same_dir.render());
    }

    #[test]
    fn kubeconfig_server_is_the_vip_or_a_node() {
        let reported_by = Some("192.0.2.1:50000");
        let cluster = parse_draft(&sample_draft(50_000, reported_by, Some("https://192.0.2.100:6443")));
        assert_eq!(cluster.vip, Some("192.0.2.100:6443".parse::<std::net::SocketAddr>().unwrap().into()));
        let Some(KubernetesCredential::Kubeconfig(user)) = cluster.kubernetes else { unreachable!() };
        assert_eq!(user.context.as_deref(), Some("admin@prod"));
        let cluster = parse_draft(&sample_draft(50_000, reported_by, Some("https://192.0.2.2:443")));
        assert_eq!((cluster.vip, cluster.ports.apiserver), (None, 443));
        let by_host_name = sample_draft(50_000, reported_by, Some("https://prod.example.org:6443"));
        assert!(by_host_name.render().contains("# vip: 192.0.2.100:6443   # the address behind prod.example.org"));
        assert_eq!(parse_draft(&by_host_name).vip, None);
    }
}
