//! `defib init`: makes a working configuration from a talosconfig, with comments that say what could be added.
//!
//! The endpoints of a talosconfig are the control plane. Its `nodes` are only the machines that somebody looked at
//! last. All endpoints are asked at the same time for the members of etcd, with the talosconfig's own credential, which
//! needs only the right to read. These members are the control plane's nodes. If no endpoint answers within
//! [`ASK_WITHIN`], the endpoints become the nodes; their names are guesses and marked as such. A single endpoint beside
//! several `nodes` is only the way to them, so these are taken instead. Every machine that is left out is reported.
//! Left out: how the file is written ([`text`]), and how the VIP is found ([`vip`]).

mod context;
mod text;
mod vip;

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use defib_engine::observation::EtcdMembers;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::{Exit, error_line, format_error_chain, out, runtime};
use crate::client::credential::ConfigFileCredential;
use crate::client::credential_cache::CredentialCache;
use crate::client::talos::{self as machine, TalosEndpoint, read_summary};
use crate::config::{self, KubeconfigUser, TalosCredential};
use crate::yaml::YamlErrors;
use context::Context;
use text::{Api, Draft};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib init                                 with the talosconfig of talosctl\n  \
    defib init --talosconfig FILE              with another one\n  \
    defib init --kubeconfig admin.kubeconfig   watch the API servers too\n  \
    defib init --endpoint 192.0.2.1            ask this control-plane node\n  \
    defib init --context prod --output -       print it\n  \
    defib init --offline                       ask nobody\n\n\
    The VIP is where the cluster's kubeconfig leads (--kubeconfig, KUBECONFIG or ~/.kube/config), or else the one \
    extra address that a node has. A proxy or a tunnel is no VIP. \
    The credential in a kubeconfig is used only with --kubeconfig.\n\n\
    Without Talos, as on kubeadm, write defib.yaml by hand. This is enough to begin:\n  \
    clusters:\n    \
      - name: prod\n      \
        nodes: [{ name: cp1, address: 192.0.2.1 }]\n\n\
    Exit codes: 0 written, 2 misuse")]
pub(super) struct Typed {
    /// A talosconfig, as `talosctl` writes it; else the one in TALOSCONFIG, else ~/.talos/config
    #[arg(long, value_name = "FILE")]
    talosconfig: Option<PathBuf>,
    /// Which of its contexts; its current one where none is named
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// A control-plane node to ask instead of the talosconfig's endpoints; may be given several times
    #[arg(short, long = "endpoint", value_name = "ADDRESS")]
    endpoints: Vec<String>,
    /// A kubeconfig whose user has a client certificate; the context with the cluster's name is taken, else its
    /// current one
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Where the configuration is written; `-` prints it
    #[arg(short, long, value_name = "FILE", default_value = super::CONFIG)]
    output: PathBuf,
    /// Write over a file that is there
    #[arg(long)]
    force: bool,
    /// Ask no node and no name server: take only what the files say
    #[arg(long)]
    offline: bool,
}

/// The JSON Schema beside the configuration, with which editors complete and check it.
const SCHEMA: &str = "defib.schema.json";
/// The greatest number of nodes in a configuration.
const NODES_MAX: usize = 9;
/// The time for all endpoints together to name the control plane.
const ASK_WITHIN: Duration = Duration::from_secs(3);

/// A node of the control plane.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Found {
    name: String,
    address: IpAddr,
}

/// What is known of the control plane.
#[derive(Debug)]
struct Plane {
    nodes: Vec<Found>,
    /// The port of Talos on the nodes.
    port: u16,
    /// The endpoint that named them; none: no endpoint answered, and their names are guesses.
    told_by: Option<SocketAddr>,
    /// The machines that the talosconfig names, and that may be missing among the nodes.
    left_out: Vec<String>,
}

impl Plane {
    /// Leaves out the nodes for which a configuration has no room.
    fn within_limit(mut self) -> Plane {
        let more = self.nodes.split_off(self.nodes.len().min(NODES_MAX));
        self.left_out.extend(more.iter().map(|node| node.address.to_string()));
        self
    }
}

pub(super) fn main(typed: &Typed) -> Exit {
    match draft(typed) {
        Ok(draft) => write(typed, &draft),
        Err(why) => {
            error_line(&format!("defib: {why}"));
            Exit::Misuse
        }
    }
}

/// A file in the user's home.
fn home(file: &str) -> Option<PathBuf> {
    std::env::var_os("HOME").filter(|home| !home.is_empty()).map(|home| Path::new(&home).join(file))
}

/// The talosconfig that `talosctl` would read.
fn usual_talosconfig() -> Result<PathBuf, String> {
    let named = std::env::var_os("TALOSCONFIG").filter(|file| !file.is_empty()).map(PathBuf::from);
    let file = named.or_else(|| home(".talos/config").filter(|file| !matches!(file.try_exists(), Ok(false))));
    let file = file.ok_or(
        "no talosconfig: TALOSCONFIG is not set, and there is no ~/.talos/config. Name one with --talosconfig FILE. \
         Without Talos, see: defib help init",
    )?;
    error_line(&format!("defib: the talosconfig is {}", file.display()));
    Ok(file)
}

fn draft(typed: &Typed) -> Result<Draft, String> {
    let talosconfig = typed.talosconfig.clone().map_or_else(usual_talosconfig, Ok)?;
    let outline = read_summary(&talosconfig, typed.context.as_deref()).map_err(|error| format_error_chain(&error))?;
    let named = if typed.endpoints.is_empty() { &outline.endpoints } else { &typed.endpoints };
    let nodes = if typed.endpoints.is_empty() { outline.nodes.as_slice() } else { &[] };
    if named.is_empty() {
        return Err(format!(
            "the context {} names no endpoint: name a control-plane node with --endpoint ADDRESS",
            outline.context
        ));
    }
    let runtime = runtime().map_err(|_| "there is no event loop to ask with".to_owned())?;
    let talos = TalosCredential { talosconfig, context: Some(outline.context.clone()) };
    let kubeconfig = typed.kubeconfig.as_deref().map(|file| (file, context::read(file, &outline.context)));
    let server = match &kubeconfig {
        Some((_, context)) => context.as_ref().ok().and_then(Context::direct_server),
        None => context::usual(&outline.context).and_then(|context| context.direct_server()),
    };
    let found = runtime.block_on(async {
        let plane = plane(named, nodes, &talos, typed.offline).await?.within_limit();
        Ok::<_, String>((vip::find(server.as_ref(), &plane, &talos, typed.offline).await, plane))
    });
    // A thread may still wait for an answer about a name.
    runtime.shutdown_background();
    let (vip, plane) = found?;
    vip.iter().for_each(|vip| error_line(&format!("defib: the VIP is {}: {}", vip.address, vip.because)));
    if !plane.left_out.is_empty() {
        let names = plane.left_out.iter().map(|name| name.escape_debug().to_string()).collect::<Vec<_>>().join(", ");
        error_line(&format!("defib: left out: {names}. Add each control-plane node under `nodes`, with its address"));
    }
    let api = kubeconfig.map(|(file, context)| api(file, context)).transpose();
    let api = api.unwrap_or_else(|why| {
        error_line(&format!("defib: the API servers are left out: {why}"));
        None
    });
    // The only context is not written: its name contains the role, and a talosconfig for another role may replace the
    // file. Of several contexts, talosctl may make another one the current one.
    let named = typed.context.clone().or_else(|| (!outline.is_only_context).then(|| outline.context.clone()));
    let talos = TalosCredential { context: named, ..talos };
    Ok(Draft { cluster: outline.context, talos, plane, vip, api, folder: folder(&typed.output) })
}

/// The control plane as the `endpoints` name it, or a guess from the talosconfig.
async fn plane(
    endpoints: &[String],
    nodes: &[String],
    talos: &TalosCredential,
    offline: bool,
) -> Result<Plane, String> {
    let until = Instant::now() + ASK_WITHIN;
    let ((asked, unknown), (others, unknown_nodes)) =
        tokio::join!(addresses(endpoints, offline, until), addresses(nodes, offline, until));
    if !offline && !asked.is_empty() {
        match ask(&asked, talos, until).await {
            Ok(plane) => return Ok(plane),
            Err(why) => error_line(&format!("defib: the nodes' names are guesses: {why}")),
        }
    }
    if endpoints.len() == 1 && nodes.len() > 1 && !others.is_empty() {
        error_line(
            "defib: the talosconfig has one endpoint, so its `nodes` are written: remove the workers among them",
        );
        return Ok(guessed(&others, unknown_nodes));
    }
    if asked.is_empty() {
        let names = unknown.iter().map(|name| name.escape_debug().to_string()).collect::<Vec<_>>().join(", ");
        return Err(format!("no address is known for {names}: name a control-plane node with --endpoint ADDRESS"));
    }
    let others = others.iter().map(SocketAddr::ip).filter(|other| !asked.iter().any(|one| one.ip() == *other));
    let unknown_nodes: Vec<String> = unknown_nodes.into_iter().filter(|name| !unknown.contains(name)).collect();
    Ok(guessed(&asked, unknown.into_iter().chain(unknown_nodes).chain(others.map(|ip| ip.to_string())).collect()))
}

/// The absolute path of the file's folder; empty if the configuration is printed.
fn folder(output: &Path) -> PathBuf {
    let whole = (output != Path::new("-")).then(|| std::path::absolute(output).ok()).flatten();
    whole.and_then(|whole| whole.parent().map(Path::to_owned)).unwrap_or_default()
}

/// The addresses of the endpoints, each once, and the names without a known address.
async fn addresses(endpoints: &[String], offline: bool, until: Instant) -> (Vec<SocketAddr>, Vec<String>) {
    let (mut addresses, mut unknown) = (Vec::new(), Vec::new());
    for text in endpoints {
        let Some(endpoint) = TalosEndpoint::parse(text) else {
            unknown.push(text.clone());
            continue;
        };
        let found: Vec<SocketAddr> = match endpoint.address() {
            Some(address) => vec![SocketAddr::new(address, endpoint.port)],
            None if offline => Vec::new(),
            None => {
                let lookup = tokio::net::lookup_host((endpoint.host.as_str(), endpoint.port));
                timeout_at(until, lookup).await.ok().and_then(Result::ok).map(Iterator::collect).unwrap_or_default()
            }
        };
        if found.is_empty() {
            unknown.push(endpoint.host.clone());
        }
        for address in found {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
    }
    (addresses, unknown)
}

/// The control plane from the first endpoint that answers, or the reason why there is no answer.
async fn ask(addresses: &[SocketAddr], talos: &TalosCredential, until: Instant) -> Result<Plane, String> {
    let credential = Arc::new(CredentialCache::new(ConfigFileCredential::new(talos)));
    let mut asking = JoinSet::new();
    for &address in addresses {
        let machine = machine::TalosClient::new(Arc::clone(&credential), address);
        let left = until.saturating_duration_since(Instant::now());
        asking.spawn(async move { (address, timeout_at(until, machine.etcd_members(left)).await) });
    }
    let mut why = Vec::new();
    while let Some(answer) = asking.join_next().await {
        match answer {
            Ok((address, Ok(Ok(list)))) => match members(&list) {
                Some(nodes) => {
                    // A forwarded port is only valid at the address that forwards it.
                    let own = nodes.iter().any(|node| node.address == address.ip());
                    let port = if own { address.port() } else { machine::TALOS_API_PORT };
                    return Ok(Plane { nodes, port, told_by: Some(address), left_out: Vec::new() });
                }
                None => why.push(format!("{address} names members without addresses")),
            },
            Ok((address, Ok(Err(trouble)))) => why.push(format!("{address}: {trouble}")),
            Ok((address, Err(_))) => why.push(format!("{address}: no answer within {} s", ASK_WITHIN.as_secs())),
            Err(_) => {}
        }
    }
    why.sort();
    Err(why.join("; "))
}

/// The nodes of etcd's members, each at its peer address; none if a member has no name or no address.
fn members(list: &EtcdMembers) -> Option<Vec<Found>> {
    let address = |url: &String| {
        let host = url.split_once("://")?.1.rsplit_once(':')?.0;
        host.trim_matches(['[', ']']).parse::<IpAddr>().ok().map(|address| address.to_canonical())
    };
    let found = list.members.iter().map(|member| {
        let address = member.peer_urls.iter().chain(&member.client_urls).find_map(address)?;
        (!member.name.is_empty()).then(|| Found { name: member.name.clone(), address })
    });
    let mut found = found.collect::<Option<Vec<_>>>().filter(|found| !found.is_empty())?;
    found.sort_by(|a, b| a.name.cmp(&b.name));
    Some(found)
}

/// These addresses as nodes, with invented names.
fn guessed(addresses: &[SocketAddr], left_out: Vec<String>) -> Plane {
    let mut nodes: Vec<Found> = Vec::new();
    for address in addresses {
        if !nodes.iter().any(|known| known.address == address.ip()) {
            nodes.push(Found { name: format!("cp{}", nodes.len() + 1), address: address.ip() });
        }
    }
    let port = addresses.first().map_or(machine::TALOS_API_PORT, SocketAddr::port);
    if let Some(other) = addresses.iter().find(|address| address.port() != port) {
        error_line(&format!(
            "defib: the endpoints have different ports, and a cluster has one: {port} is written, and {other} is not asked there"
        ));
    }
    Plane { nodes, port, told_by: None, left_out }
}

/// The user and server of a kubeconfig's context, or the reason why defib cannot use it.
fn api(file: &Path, context: Result<Context, YamlErrors>) -> Result<Api, String> {
    let Context { name, server, .. } =
        context.map_err(|problems| format_error_chain(&crate::client::credential::CredentialError::from(problems)))?;
    let user = KubeconfigUser { kubeconfig: file.to_owned(), context: Some(name) };
    match ConfigFileCredential::from_kubeconfig(&user).errors().first() {
        Some(fault) => Err(format_error_chain(fault)),
        None => Ok(Api { user, server: server.ok().flatten() }),
    }
}

fn write(typed: &Typed, draft: &Draft) -> Exit {
    let text = draft.text();
    if typed.output == Path::new("-") {
        out(text.trim_end());
        return Exit::Well;
    }
    let (output, schema) = (typed.output.display(), typed.output.with_file_name(SCHEMA));
    let text = format!("# yaml-language-server: $schema={SCHEMA}\n{text}");
    match put(&typed.output, &text, typed.force) {
        Ok(()) => {
            let names = if draft.plane.told_by.is_some() { "" } else { "correct the nodes' names, then: " };
            out(&format!("wrote {output}; {names}defib check --config {output}"));
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            error_line(&format!("defib: {output} is there already; name another with --output, or say --force"));
            return Exit::Misuse;
        }
        Err(error) => {
            error_line(&format!("defib: cannot write {output}: {error}"));
            return Exit::Misuse;
        }
    }
    // An existing schema is replaced: the program generates it, and people do not edit it.
    if let Err(error) = put(&schema, &format!("{:#}\n", config::config_schema()), true) {
        error_line(&format!("defib: editors do without {}: {error}", schema.display()));
    }
    Exit::Well
}

/// Writes a whole file or nothing. If the disk is full, no half file is left, and an old file is kept.
fn put(file: &Path, text: &str, over: bool) -> std::io::Result<()> {
    // The file contains no secret, and the daemon may run as another user. So everybody may read it, and only its owner
    // may write.
    let write = |place: &Path| {
        let mut open = OpenOptions::new().write(true).create_new(true).mode(0o644).open(place)?;
        let wrote = open.write_all(text.as_bytes()).and_then(|()| open.sync_all());
        wrote.inspect_err(|_| drop(std::fs::remove_file(place)))
    };
    match file.symlink_metadata() {
        Ok(found) if over && found.is_file() => {
            let beside = file.with_file_name(format!(".defib-init-{}", std::process::id()));
            write(&beside)?;
            std::fs::rename(&beside, file).inspect_err(|_| drop(std::fs::remove_file(&beside)))
        }
        // A link or a terminal is written to, not replaced.
        Ok(_) if over => OpenOptions::new().write(true).truncate(true).open(file)?.write_all(text.as_bytes()),
        _ => write(file),
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::EtcdMember;

    use super::*;

    #[test]
    fn members_are_nodes_and_one_that_never_started_is_none() {
        let member = |name: &str, url: &str| EtcdMember {
            name: name.to_owned(),
            peer_urls: vec![url.to_owned()],
            ..EtcdMember::default()
        };
        let of = |members: &[EtcdMember]| {
            super::members(&EtcdMembers { members: members.to_vec(), ..EtcdMembers::default() })
        };
        let (cp2, cp1) = (member("cp2", "https://192.0.2.2:2380"), member("cp1", "https://[2001:db8::1]:2380"));
        let found = of(&[cp2.clone(), cp1.clone()]).unwrap();
        let said: Vec<_> = found.iter().map(|one| format!("{} {}", one.name, one.address)).collect();
        assert_eq!(said, ["cp1 2001:db8::1", "cp2 192.0.2.2"]);
        assert_eq!(of(&[cp2, member("", "https://192.0.2.3:2380")]), None);
        assert_eq!(of(&[]), None);
    }

    #[tokio::test]
    async fn a_name_is_written_as_its_address_unless_nobody_may_be_asked() {
        let endpoints = ["localhost", "127.0.0.1", "127.0.0.1:50000"].map(str::to_owned);
        let until = Instant::now() + ASK_WITHIN;
        let (found, unknown) = addresses(&endpoints, false, until).await;
        assert!(found.contains(&"127.0.0.1:50000".parse().unwrap()) && unknown.is_empty(), "{found:?}");
        let (found, unknown) = addresses(&endpoints, true, until).await;
        assert_eq!((found.len(), unknown), (1, vec!["localhost".to_owned()]));
    }
}
