//! `defib init`: generates a working configuration, with comments on optional settings.
//!
//! Without a talosconfig, [`from_kubeconfig`] does the work. With one, the command never changes the cluster and never
//! prompts; scripts rely on that.
//!
//! A talosconfig's endpoints are the control plane; its `nodes` are only the most recently targeted machines. All
//! endpoints are queried concurrently for the etcd members, using the talosconfig's credential (read access is enough).
//! These members become the nodes. If no endpoint responds within [`DISCOVERY_TIMEOUT`], the endpoints become the
//! nodes, with names that are marked as guesses. A single endpoint with several `nodes` is only a gateway, so the
//! `nodes` are used instead. Every omitted machine is reported.
//!
//! See [`template`] for rendering the file and [`vip`] for VIP detection.

mod from_kubeconfig;
mod kube_context;
mod setup_files;
mod template;
mod vip;

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use defib_clusters::client::config_file_credential::ConfigFileCredential;
use defib_clusters::client::talos;
use defib_clusters::client::talos::{TalosEndpoint, read_talosconfig_summary};
use defib_config::{KubeconfigUser, TalosCredential};
use defib_engine::observation::EtcdMembers;
use defib_formats::yaml::YamlErrors;
use defib_system::private_files::random_name_suffix;
use defib_transport::credential_cache::CredentialCache;
use kube_context::SelectedKubeContext;
use template::{ConfigDraft, KubeApiAccess};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::credentials::certificate_request::CertificateArgs;
use super::kubeconfig_args::{KubeconfigArgs, NodeArgument};
use super::{CliExit, build_tokio_runtime, format_error_chain, print_error, print_line, report_usage_error};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # Use the default talosconfig, falling back to your kubeconfig\n  \
                  defib init\n\n  \
                  # Preview the setup for a cluster without Talos\n  \
                  defib init --no-talos --kubeconfig admin.conf --dry-run\n\n  \
                  # Use a different talosconfig, and also monitor the API servers\n  \
                  defib init --talosconfig FILE --kubeconfig FILE\n\n  \
                  # Query a specific Talos control plane node\n  \
                  defib init --endpoint 192.0.2.1\n\n  \
                  # Print the configuration instead of writing a file\n  \
                  defib init --context prod --output -\n\n\
                  Without a talosconfig, defib discovers the control plane with your kubeconfig (--kubeconfig, \
                  KUBECONFIG or ~/.kube/config), which needs cluster-admin access. It shows a plan and asks for \
                  confirmation. Then it creates read-only RBAC objects, and obtains its own certificate through a \
                  CertificateSigningRequest. Without a terminal, --yes or --dry-run is required.\n\n\
                  With a talosconfig, defib creates nothing in the cluster and never prompts, and --node, --pki-dir, \
                  --dry-run, --yes, --days and --timeout do not apply. defib reads the VIP from the kubeconfig's \
                  `server` field (--kubeconfig, or your default kubeconfig). Proxy and tunnel \
                  addresses are ignored. If no VIP is found there and the nodes have exactly one secondary IP address, \
                  defib uses that address. To also \
                  monitor the API servers of a Talos cluster, pass --kubeconfig; defib does not take credentials \
                  from your default kubeconfig.\n\nExit codes:\n  \
                  0  configuration written, or plan shown\n  \
                  2  usage error, or insufficient RBAC permissions\n  \
                  3  canceled, or the certificate request was denied\n  \
                  4  the cluster did not provide a working certificate")]
pub(super) struct InitArgs {
    /// Path to the talosconfig (default: TALOSCONFIG, then ~/.talos/config)
    #[arg(long, value_name = "FILE")]
    talosconfig: Option<PathBuf>,
    /// Ignore the default talosconfig, and generate defib.yaml from a kubeconfig
    #[arg(long, conflicts_with_all = ["talosconfig", "endpoints", "offline"])]
    no_talos: bool,
    /// talosconfig context to use, or kubeconfig context if there is no talosconfig (default: the current context)
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Talos control plane node to query instead of the talosconfig endpoints (can be repeated)
    #[arg(short, long = "endpoint", value_name = "ADDRESS")]
    endpoints: Vec<String>,
    /// Path to a kubeconfig. On Talos, it must contain a client certificate, and defib uses the context named after the
    /// Talos cluster, or else the current context
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Output file, or `-` for stdout
    #[arg(short, long, value_name = "FILE", default_value = super::DEFAULT_CONFIG_FILE)]
    output: PathBuf,
    /// Overwrite existing files
    #[arg(long)]
    force: bool,
    /// Use only the talosconfig and other local files; do not query nodes or DNS
    #[arg(long)]
    offline: bool,
    /// Address of a control plane node, if defib does not discover it (can be repeated)
    #[arg(long = "node", value_name = "ADDRESS", value_parser = NodeArgument::parse)]
    nodes: Vec<NodeArgument>,
    /// Directory for the key and the certificates (default: pki next to the output file)
    #[arg(long, value_name = "DIR")]
    pki_dir: Option<PathBuf>,
    /// Show the plan and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    certificate: CertificateArgs,
}

/// The JSON Schema written next to the configuration, for editor completion and validation.
const SCHEMA_FILE: &str = "defib.schema.json";
const MAX_NODES: usize = 9;
/// The total time for resolving and querying all endpoints.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Eq)]
struct DiscoveredNode {
    name: String,
    address: IpAddr,
}

#[derive(Debug)]
struct DiscoveredControlPlane {
    nodes: Vec<DiscoveredNode>,
    talos_port: u16,
    /// The endpoint that listed the nodes. `None` if no endpoint responded and the names are guesses.
    endpoint_that_listed_nodes: Option<SocketAddr>,
    /// Machines that the talosconfig names and that may be missing from `nodes`.
    talosconfig_hosts_that_may_be_nodes: Vec<String>,
}

impl DiscoveredControlPlane {
    /// Omits the nodes beyond [`MAX_NODES`].
    fn truncate_to_limit(mut self) -> DiscoveredControlPlane {
        let excess = self.nodes.split_off(self.nodes.len().min(MAX_NODES));
        self.talosconfig_hosts_that_may_be_nodes.extend(excess.iter().map(|node| node.address.to_string()));
        self
    }
}

pub(super) fn main(args: &InitArgs) -> CliExit {
    let talosconfig = if args.no_talos { None } else { args.talosconfig.clone().or_else(default_talosconfig) };
    let Some(talosconfig) = talosconfig else { return init_without_talosconfig(args) };
    if args.yes || args.dry_run || args.pki_dir.is_some() || !args.nodes.is_empty() || args.certificate.has_any_flag() {
        return report_usage_error(&format!(
            "--yes, --dry-run, --node, --pki-dir, --days and --timeout do not apply to the talosconfig {}. To set up a \
             cluster from a kubeconfig alone, use --no-talos",
            talosconfig.display()
        ));
    }
    if args.talosconfig.is_none() {
        let file = talosconfig.display();
        print_error(&format!("defib: using talosconfig {file} (for a cluster without Talos, add --no-talos)"));
    }
    match build_draft(args, talosconfig) {
        Ok(draft) => write_config(args, &draft),
        Err(reason) => report_usage_error(&reason),
    }
}

fn init_without_talosconfig(args: &InitArgs) -> CliExit {
    let searched = "TALOSCONFIG is not set and ~/.talos/config does not exist";
    if args.offline || !args.endpoints.is_empty() {
        return report_usage_error(&format!(
            "no talosconfig found ({searched}). Specify one with --talosconfig FILE. If you do not use Talos, omit \
             --offline and --endpoint"
        ));
    }
    let kubeconfig = KubeconfigArgs {
        kubeconfig: args.kubeconfig.clone(),
        context: args.context.clone(),
        nodes: args.nodes.clone(),
    };
    if !args.no_talos
        && args.kubeconfig.is_none()
        && let Some(error) = kubeconfig.missing_kubeconfig_error()
    {
        return report_usage_error(&format!(
            "{error}, and no talosconfig either ({searched}). Pass --kubeconfig FILE or --talosconfig FILE"
        ));
    }
    from_kubeconfig::run(args, &kubeconfig).err().unwrap_or(CliExit::Success)
}

/// Resolves a path relative to the user's home directory.
fn path_in_home_dir(file: &str) -> Option<PathBuf> {
    std::env::var_os("HOME").filter(|home| !home.is_empty()).map(|home| Path::new(&home).join(file))
}

/// Returns the command that sets up a kubeconfig's cluster. Plain `init` prefers a talosconfig.
pub(super) fn init_subcommand_for_kubeconfig() -> &'static str {
    if default_talosconfig().is_some() { "init --no-talos" } else { "init" }
}

/// The talosconfig that `talosctl` would read.
fn default_talosconfig() -> Option<PathBuf> {
    let from_env = std::env::var_os("TALOSCONFIG").filter(|file| !file.is_empty()).map(PathBuf::from);
    from_env.or_else(|| path_in_home_dir(".talos/config").filter(|file| !matches!(file.try_exists(), Ok(false))))
}

fn build_draft(args: &InitArgs, talosconfig: PathBuf) -> Result<ConfigDraft, String> {
    let summary =
        read_talosconfig_summary(&talosconfig, args.context.as_deref()).map_err(|error| format_error_chain(&error))?;
    let endpoints = if args.endpoints.is_empty() { &summary.endpoints } else { &args.endpoints };
    let nodes = if args.endpoints.is_empty() { summary.default_nodes.as_slice() } else { &[] };
    if endpoints.is_empty() {
        return Err(format!(
            "context {} has no endpoints; specify a control plane node with --endpoint ADDRESS",
            summary.context
        ));
    }
    let runtime = build_tokio_runtime().map_err(|_| "failed to start the async runtime".to_owned())?;
    let talos = TalosCredential { talosconfig_file: talosconfig, context: Some(summary.context.clone()) };
    let kubeconfig =
        args.kubeconfig.as_deref().map(|file| (file, kube_context::read_cluster_context(file, &summary.context)));
    let server = match &kubeconfig {
        Some((_, context)) => context.as_ref().ok().and_then(SelectedKubeContext::server_address_unless_proxied),
        None => kube_context::context_from_default_kubeconfigs(&summary.context)
            .and_then(|context| context.server_address_unless_proxied()),
    };
    let discovered = runtime.block_on(async {
        let control_plane = discover_control_plane(endpoints, nodes, &talos, args.offline).await?.truncate_to_limit();
        Ok::<_, String>((vip::detect_vip(server.as_ref(), &control_plane, &talos, args.offline).await, control_plane))
    });
    // A thread may still be blocked in a DNS lookup.
    runtime.shutdown_background();
    let (vip, control_plane) = discovered?;
    if let Some(vip) = &vip {
        print_error(&format!("defib: detected VIP {} ({})", vip.address, vip.detection_reason));
    }
    if !control_plane.talosconfig_hosts_that_may_be_nodes.is_empty() {
        let names = control_plane
            .talosconfig_hosts_that_may_be_nodes
            .iter()
            .map(|name| name.escape_debug().to_string())
            .collect::<Vec<_>>()
            .join(", ");
        print_error(&format!("defib: skipped {names}. Add each control plane node and its address under `nodes`"));
    }
    let apiserver_access = kubeconfig.map(|(file, context)| api_access(file, context)).transpose();
    let apiserver_access = apiserver_access.unwrap_or_else(|reason| {
        print_error(&format!("defib: API server monitoring was not configured ({reason})"));
        None
    });
    // Do not pin a sole context: its name contains the role, and a talosconfig for another role may replace the file.
    // Pin one of several, because talosctl may change the current context.
    let context_name = match &args.context {
        Some(name) => Some(name.clone()),
        None if summary.is_only_context => None,
        None => Some(summary.context.clone()),
    };
    let talos = TalosCredential { context: context_name, ..talos };
    Ok(ConfigDraft {
        cluster_name: summary.context,
        talos_credential: talos,
        control_plane,
        vip,
        apiserver_access,
        config_dir: output_dir(&args.output),
    })
}

/// Discovers the control plane through `endpoints`, or guesses it from the talosconfig.
async fn discover_control_plane(
    endpoints: &[String],
    nodes: &[String],
    talos: &TalosCredential,
    offline: bool,
) -> Result<DiscoveredControlPlane, String> {
    let deadline = Instant::now() + DISCOVERY_TIMEOUT;
    let ((endpoint_addrs, unresolved), (node_addrs, unresolved_nodes)) = tokio::join!(
        resolve_talos_endpoints(endpoints, offline, deadline),
        resolve_talos_endpoints(nodes, offline, deadline)
    );
    if !offline && !endpoint_addrs.is_empty() {
        match query_members(&endpoint_addrs, talos, deadline).await {
            Ok(control_plane) => return Ok(control_plane),
            Err(reason) => {
                print_error(&format!("defib: could not discover the node names, so they are guessed ({reason})"))
            }
        }
    }
    if endpoints.len() == 1 && nodes.len() > 1 && !node_addrs.is_empty() {
        print_error(
            "defib: the talosconfig has only one endpoint, so its `nodes` list was used; remove any workers from the \
             result",
        );
        return Ok(guess_control_plane(&node_addrs, unresolved_nodes));
    }
    if endpoint_addrs.is_empty() {
        let names = unresolved.iter().map(|name| name.escape_debug().to_string()).collect::<Vec<_>>().join(", ");
        return Err(format!("cannot resolve {names}; specify a control plane node with --endpoint ADDRESS"));
    }
    let extra_ips =
        node_addrs.iter().map(SocketAddr::ip).filter(|ip| !endpoint_addrs.iter().any(|endpoint| endpoint.ip() == *ip));
    let unresolved_nodes: Vec<String> =
        unresolved_nodes.into_iter().filter(|name| !unresolved.contains(name)).collect();
    Ok(guess_control_plane(
        &endpoint_addrs,
        unresolved.into_iter().chain(unresolved_nodes).chain(extra_ips.map(|ip| ip.to_string())).collect(),
    ))
}

/// Returns the absolute directory of the output file, or an empty path for stdout.
fn output_dir(output: &Path) -> PathBuf {
    if output == Path::new("-") {
        return PathBuf::new();
    }
    let Ok(absolute) = std::path::absolute(output) else { return PathBuf::new() };
    absolute.parent().map(Path::to_owned).unwrap_or_default()
}

/// Returns the deduplicated endpoint addresses and the names that could not be resolved.
async fn resolve_talos_endpoints(
    endpoints: &[String],
    offline: bool,
    deadline: Instant,
) -> (Vec<SocketAddr>, Vec<String>) {
    let mut addresses = Vec::new();
    let mut unresolved = Vec::new();
    for text in endpoints {
        let Some(endpoint) = TalosEndpoint::parse(text) else {
            unresolved.push(text.clone());
            continue;
        };
        let resolved: Vec<SocketAddr> = match endpoint.ip_address() {
            Some(address) => vec![SocketAddr::new(address, endpoint.port)],
            None if offline => Vec::new(),
            None => {
                let lookup = tokio::net::lookup_host((endpoint.host.as_str(), endpoint.port));
                match timeout_at(deadline, lookup).await {
                    Ok(Ok(found)) => found.collect(),
                    _ => Vec::new(),
                }
            }
        };
        if resolved.is_empty() {
            unresolved.push(endpoint.host.clone());
        }
        for address in resolved {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
    }
    (addresses, unresolved)
}

/// Returns the control plane from the first endpoint that responds, or every endpoint's error.
async fn query_members(
    addresses: &[SocketAddr],
    talos: &TalosCredential,
    deadline: Instant,
) -> Result<DiscoveredControlPlane, String> {
    let credential = Arc::new(CredentialCache::new(ConfigFileCredential::from_talosconfig(talos)));
    let mut queries = JoinSet::new();
    for &address in addresses {
        let client = talos::TalosClient::new(Arc::clone(&credential), address);
        let remaining = deadline.saturating_duration_since(Instant::now());
        queries.spawn(async move { (address, timeout_at(deadline, client.etcd_members(remaining)).await) });
    }
    let mut errors = Vec::new();
    while let Some(result) = queries.join_next().await {
        match result {
            Ok((address, Ok(Ok(list)))) => match nodes_from_members(&list) {
                Some(nodes) => {
                    // A forwarded port is only valid at the address that forwards it.
                    let is_member = nodes.iter().any(|node| node.address == address.ip());
                    let talos_port = if is_member { address.port() } else { talos::TALOS_API_PORT };
                    return Ok(DiscoveredControlPlane {
                        nodes,
                        talos_port,
                        endpoint_that_listed_nodes: Some(address),
                        talosconfig_hosts_that_may_be_nodes: Vec::new(),
                    });
                }
                None => errors.push(format!("{address} reported etcd members without addresses")),
            },
            Ok((address, Ok(Err(error)))) => errors.push(format!("{address}: {error}")),
            Ok((address, Err(_))) => {
                errors.push(format!("{address}: timed out after {} s", DISCOVERY_TIMEOUT.as_secs()))
            }
            Err(_) => {}
        }
    }
    errors.sort();
    Err(errors.join("; "))
}

/// Converts etcd members to nodes at their peer addresses. `None` if a member has no name or address.
fn nodes_from_members(list: &EtcdMembers) -> Option<Vec<DiscoveredNode>> {
    let parse_host = |url: &String| {
        let (_scheme, authority) = url.split_once("://")?;
        let (host, _port) = authority.rsplit_once(':')?;
        host.trim_matches(['[', ']']).parse::<IpAddr>().ok().map(|address| address.to_canonical())
    };
    let mut nodes = Vec::new();
    for member in &list.members {
        let address = member.peer_urls.iter().chain(&member.client_urls).find_map(parse_host)?;
        if member.name.is_empty() {
            return None;
        }
        nodes.push(DiscoveredNode { name: member.name.clone(), address });
    }
    if nodes.is_empty() {
        return None;
    }
    nodes.sort_by(|left, right| left.name.cmp(&right.name));
    Some(nodes)
}

/// Builds a control plane from addresses, with generated node names.
fn guess_control_plane(
    addresses: &[SocketAddr],
    talosconfig_hosts_that_may_be_nodes: Vec<String>,
) -> DiscoveredControlPlane {
    let mut nodes: Vec<DiscoveredNode> = Vec::new();
    for address in addresses {
        if !nodes.iter().any(|known| known.address == address.ip()) {
            nodes.push(DiscoveredNode { name: format!("cp{}", nodes.len() + 1), address: address.ip() });
        }
    }
    let port = addresses.first().map_or(talos::TALOS_API_PORT, SocketAddr::port);
    if let Some(mismatch) = addresses.iter().find(|address| address.port() != port) {
        print_error(&format!(
            "defib: the endpoints use different ports, but defib supports only one per cluster; using {port}, so \
             {mismatch} will not be probed on its own port"
        ));
    }
    DiscoveredControlPlane {
        nodes,
        talos_port: port,
        endpoint_that_listed_nodes: None,
        talosconfig_hosts_that_may_be_nodes,
    }
}

/// Returns the user and server of a kubeconfig context, or the reason why defib cannot use it.
fn api_access(file: &Path, context: Result<SelectedKubeContext, YamlErrors>) -> Result<KubeApiAccess, String> {
    let SelectedKubeContext { name, server, .. } = context.map_err(|problems| {
        format_error_chain(&defib_clusters::client::config_file_credential::CredentialError::from(problems))
    })?;
    let user = KubeconfigUser { kubeconfig_file: file.to_owned(), context: Some(name) };
    match ConfigFileCredential::from_kubeconfig(&user).errors().first() {
        Some(error) => Err(format_error_chain(error)),
        None => Ok(KubeApiAccess { user, server: server.ok().flatten() }),
    }
}

fn write_config(args: &InitArgs, draft: &ConfigDraft) -> CliExit {
    let text = draft.render_yaml();
    if args.output == Path::new("-") {
        print_line(text.trim_end());
        return CliExit::Success;
    }
    let output = args.output.display();
    match write_atomically(&args.output, &with_schema_comment(&text), args.force) {
        Ok(()) => {
            let hint = if draft.control_plane.endpoint_that_listed_nodes.is_some() {
                "To check the cluster, run"
            } else {
                "Correct the node names, then run"
            };
            print_line(&format!("Wrote {output}. {hint}:\n  defib check --config {output}"));
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            return report_usage_error(&format!(
                "{output} already exists; choose another file with --output, or use --force"
            ));
        }
        Err(error) => return report_usage_error(&format!("cannot write {output}: {error}")),
    }
    write_schema(&args.output);
    CliExit::Success
}

/// Prepends the comment with which editors find the schema.
fn with_schema_comment(config: &str) -> String {
    format!("# yaml-language-server: $schema={SCHEMA_FILE}\n{config}")
}

/// Writes the schema next to the configuration. An existing one is always replaced: it is generated and never edited.
fn write_schema(config_file: &Path) {
    let schema = config_file.with_file_name(SCHEMA_FILE);
    let overwrite = true;
    if let Err(error) = write_atomically(&schema, &format!("{:#}\n", defib_config::config_schema()), overwrite) {
        print_error(&format!("defib: cannot write the editor schema {} ({error})", schema.display()));
    }
}

/// Writes the whole file or nothing. On a full disk no partial file remains, and an existing file is preserved.
fn write_atomically(file: &Path, text: &str, overwrite: bool) -> std::io::Result<()> {
    // Mode 0644: the file contains no secret, and the daemon may run as another user.
    let write = |path: &Path| {
        let mut handle = OpenOptions::new().write(true).create_new(true).mode(0o644).open(path)?;
        let result = handle.write_all(text.as_bytes()).and_then(|()| handle.sync_all());
        result.inspect_err(|_| drop(std::fs::remove_file(path)))
    };
    match file.symlink_metadata() {
        Ok(metadata) if overwrite && metadata.is_file() => {
            let temp_path = file.with_file_name(format!(".defib-init-{}", random_name_suffix()));
            write(&temp_path)?;
            std::fs::rename(&temp_path, file).inspect_err(|_| drop(std::fs::remove_file(&temp_path)))
        }
        // A symlink or a terminal is written to, not replaced.
        Ok(_) if overwrite => OpenOptions::new().write(true).truncate(true).open(file)?.write_all(text.as_bytes()),
        _ => write(file),
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::EtcdMember;

    use super::*;

    #[test]
    fn converts_members_to_nodes_unless_one_never_started() {
        let member = |name: &str, url: &str| EtcdMember {
            name: name.to_owned(),
            peer_urls: vec![url.to_owned()],
            ..EtcdMember::default()
        };
        let to_nodes = |members: &[EtcdMember]| {
            super::nodes_from_members(&EtcdMembers { members: members.to_vec(), ..EtcdMembers::default() })
        };
        let cp2 = member("cp2", "https://192.0.2.2:2380");
        let cp1 = member("cp1", "https://[2001:db8::1]:2380");
        let nodes = to_nodes(&[cp2.clone(), cp1.clone()]).unwrap();
        let summaries: Vec<_> = nodes.iter().map(|node| format!("{} {}", node.name, node.address)).collect();
        assert_eq!(summaries, ["cp1 2001:db8::1", "cp2 192.0.2.2"]);
        assert_eq!(to_nodes(&[cp2, member("", "https://192.0.2.3:2380")]), None);
        assert_eq!(to_nodes(&[]), None);
    }

    #[tokio::test]
    async fn resolves_host_names_unless_offline() {
        let endpoints = ["localhost", "127.0.0.1", "127.0.0.1:50000"].map(str::to_owned);
        let deadline = Instant::now() + DISCOVERY_TIMEOUT;
        let (resolved, unresolved) = resolve_talos_endpoints(&endpoints, false, deadline).await;
        assert!(resolved.contains(&"127.0.0.1:50000".parse().unwrap()) && unresolved.is_empty(), "{resolved:?}");
        let (resolved, unresolved) = resolve_talos_endpoints(&endpoints, true, deadline).await;
        assert_eq!((resolved.len(), unresolved), (1, vec!["localhost".to_owned()]));
    }
}
