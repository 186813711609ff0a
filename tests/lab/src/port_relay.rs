//! Relays a port from this machine's loopback to the defib host (the lab's namespace for defib), for a browser.
//!
//! A socket stays in the namespace in which it was created. The listener is created first, then the process enters the
//! defib host's namespace and connects from there. It is one of the lab's processes, so teardown stops it. Limited to
//! [`MAX_CONNECTIONS`] connections.

use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::exec::{ExecError, ExecTarget, join_namespace_and_cgroup};
use crate::layout::LabNamespace;

/// Further connections are closed immediately.
const MAX_CONNECTIONS: usize = 128;

/// Why the relay could not start.
#[derive(Debug, thiserror::Error)]
pub enum PortRelayError {
    /// The local port is in use.
    #[error("cannot listen on 127.0.0.1:{port}; if the port is in use, choose another")]
    Listen { port: u16, source: io::Error },
    /// The defib host could not be entered.
    #[error(transparent)]
    Join(#[from] ExecError),
}

/// Relays `127.0.0.1:port` to the same port on the defib host until it is killed. The process must be single-threaded.
///
/// # Errors
/// Startup failed.
pub fn run_port_relay(port: u16) -> Result<(), PortRelayError> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let listener = TcpListener::bind(address).map_err(|source| PortRelayError::Listen { port, source })?;
    join_namespace_and_cgroup(ExecTarget {
        namespace: LabNamespace::DefibHost,
        component: None,
        detaches_from_terminal: false,
    })?;
    let open_connections = Arc::new(AtomicUsize::new(0));
    for client in listener.incoming().flatten() {
        if open_connections.fetch_add(1, Ordering::Relaxed) >= MAX_CONNECTIONS {
            open_connections.fetch_sub(1, Ordering::Relaxed);
            continue;
        }
        let open_connections = Arc::clone(&open_connections);
        std::thread::spawn(move || {
            if let Ok(upstream) = TcpStream::connect(address) {
                copy_bidirectional(&client, &upstream);
            }
            open_connections.fetch_sub(1, Ordering::Relaxed);
        });
    }
    Ok(())
}

/// Copies in both directions until both are closed.
fn copy_bidirectional(client: &TcpStream, upstream: &TcpStream) {
    std::thread::scope(|scope| {
        scope.spawn(|| copy_one_way(client, upstream));
        copy_one_way(upstream, client);
    });
}

fn copy_one_way(mut from: &TcpStream, mut to: &TcpStream) {
    // Forward the shutdown, whether or not the copy failed.
    let _ = io::copy(&mut from, &mut to);
    let _ = to.shutdown(Shutdown::Write);
}
