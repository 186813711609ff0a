//! The lab's network: a bridge in its own namespace, with a veth pair to each node and to the defib host.
//!
//! It is unreachable from the machine's own network, which stays unchanged.

use std::net::Ipv4Addr;

use super::namespace::{self, NamespaceError};
use super::process::{ProcessError, run_for_stdout};
use crate::layout::{BRIDGE_DEVICE, LabLayout, LabNamespace, NETWORK_DEVICE};

/// Why a network operation failed.
#[derive(Debug, thiserror::Error)]
pub enum LabNetworkError {
    #[error(transparent)]
    Namespace(#[from] NamespaceError),
    /// A command such as `ip` failed.
    #[error(transparent)]
    Command(#[from] ProcessError),
}

/// Creates every namespace and connects it to the bridge.
pub(crate) fn create_lab_network(layout: &LabLayout) -> Result<(), LabNetworkError> {
    let lab_namespaces = || LabNamespace::ALL.into_iter().chain(layout.workers().map(LabNamespace::Node));
    for lab_namespace in lab_namespaces() {
        namespace::create_network_namespace(&layout.namespace_file(lab_namespace))?;
    }
    let bridge = layout.namespace_file(LabNamespace::Bridge);
    let gateway = format!("{}/24", LabNamespace::Bridge.address());
    namespace::run_in_namespace(&bridge, || {
        run_ip(&["link", "set", "lo", "up"])?;
        run_ip(&["link", "add", BRIDGE_DEVICE, "type", "bridge"])?;
        run_ip(&["address", "add", &gateway, "dev", BRIDGE_DEVICE])?;
        run_ip(&["link", "set", BRIDGE_DEVICE, "up"])
    })??;
    for lab_namespace in lab_namespaces().filter(|lab_namespace| *lab_namespace != LabNamespace::Bridge) {
        let peer = layout.namespace_file(lab_namespace);
        let peer_file = peer.to_string_lossy().into_owned();
        let port = lab_namespace.name();
        namespace::run_in_namespace(&bridge, || {
            run_ip(&["link", "add", port, "type", "veth", "peer", "name", NETWORK_DEVICE, "netns", &peer_file])?;
            run_ip(&["link", "set", port, "master", BRIDGE_DEVICE, "up"])
        })??;
        let address = format!("{}/24", lab_namespace.address());
        namespace::run_in_namespace(&peer, || {
            run_ip(&["link", "set", "lo", "up"])?;
            run_ip(&["address", "add", &address, "dev", NETWORK_DEVICE])?;
            run_ip(&["link", "set", NETWORK_DEVICE, "up"])?;
            run_ip(&["route", "add", "default", "via", &LabNamespace::Bridge.address().to_string()])
        })??;
    }
    Ok(())
}

/// Sets a namespace's bridge port up or down.
pub(crate) fn set_link_up(layout: &LabLayout, lab_namespace: LabNamespace, up: bool) -> Result<(), LabNetworkError> {
    let state = if up { "up" } else { "down" };
    namespace::run_in_namespace(&layout.namespace_file(LabNamespace::Bridge), || {
        run_ip(&["link", "set", lab_namespace.name(), state])
    })??;
    Ok(())
}

/// Removes an address from a namespace's device, if it is there.
pub(crate) fn remove_address(
    layout: &LabLayout,
    lab_namespace: LabNamespace,
    address: Ipv4Addr,
) -> Result<(), LabNetworkError> {
    let prefix = format!("{address}/32");
    Ok(namespace::run_in_namespace(&layout.namespace_file(lab_namespace), || {
        let output = run_for_stdout("ip", &["-o", "address", "show", "dev", NETWORK_DEVICE])?;
        if output.contains(&prefix) { run_ip(&["address", "delete", &prefix, "dev", NETWORK_DEVICE]) } else { Ok(()) }
    })??)
}

/// Returns whether a namespace's bridge port is up.
pub(crate) fn is_link_up(layout: &LabLayout, lab_namespace: LabNamespace) -> Result<bool, LabNetworkError> {
    let output = namespace::run_in_namespace(&layout.namespace_file(LabNamespace::Bridge), || {
        run_for_stdout("ip", &["-o", "link", "show", "dev", lab_namespace.name()])
    })??;
    let flags = output.split_once('<').and_then(|(_, rest)| rest.split_once('>')).map_or("", |(flags, _)| flags);
    Ok(flags.split(',').any(|flag| flag == "UP"))
}

/// The nftables table for the rule that closes a port.
const CLOSED_PORT_TABLE: &str = "defib-lab-closed";

/// Rejects all connections to a port with a TCP reset, as if nothing listened, or removes that rule.
pub(crate) fn set_port_closed(
    layout: &LabLayout,
    lab_namespace: LabNamespace,
    port: u16,
    closed: bool,
) -> Result<(), LabNetworkError> {
    // Create the table first, so that deleting it cannot fail.
    let mut rules = format!("table inet {CLOSED_PORT_TABLE} {{}}\ndelete table inet {CLOSED_PORT_TABLE}\n");
    if closed {
        let chain = "type filter hook input priority 0; policy accept;";
        rules += &format!(
            "table inet {CLOSED_PORT_TABLE} {{ chain input {{ {chain} tcp dport {port} reject with tcp reset; }}; }}\n"
        );
    }
    namespace::run_in_namespace(&layout.namespace_file(lab_namespace), || run_for_stdout("nft", &[&rules]))??;
    Ok(())
}

/// Returns whether [`set_port_closed`] has closed a port in this namespace.
pub(crate) fn has_closed_port(layout: &LabLayout, lab_namespace: LabNamespace) -> Result<bool, LabNetworkError> {
    let tables = namespace::run_in_namespace(&layout.namespace_file(lab_namespace), || {
        run_for_stdout("nft", &["list", "tables"])
    })??;
    Ok(tables.contains(CLOSED_PORT_TABLE))
}

fn run_ip(arguments: &[&str]) -> Result<(), ProcessError> {
    run_for_stdout("ip", arguments).map(drop)
}
