//! TCP ports that no other test can take.
//!
//! A port that was free a moment ago may belong to another process now. So a reservation keeps a socket bound to the
//! port, without listening, until the test process exits. Meanwhile the kernel refuses connections to the port and
//! never assigns it to anybody else. A server with `SO_REUSEADDR` can still listen on it. Rust's and Go's listeners set
//! that option.

use std::net::{Ipv4Addr, SocketAddr};

use socket2::{Domain, Socket, Type};

/// Reserves a port on all IPv4 addresses of this machine.
///
/// # Panics
/// If the kernel has no free port.
#[expect(clippy::expect_used, reason = "a test cannot continue without its port")]
pub fn reserve_port() -> u16 {
    let reserve = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into())?;
        let address = socket.local_addr()?.as_socket().ok_or(std::io::ErrorKind::AddrNotAvailable)?;
        std::mem::forget(socket);
        Ok::<_, std::io::Error>(address.port())
    };
    reserve().expect("a TCP port is free")
}

/// Reserves a port, and returns it with the address 127.0.0.1.
pub fn reserve_unused_address() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, reserve_port()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::io::ErrorKind;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_reserved_port_refuses_connections_until_a_server_listens() {
        let address = reserve_unused_address();
        assert_eq!(TcpStream::connect(address).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        let _server = TcpListener::bind(address).unwrap();
        TcpStream::connect(address).unwrap();
    }

    /// Without the reservation, the kernel would assign about 700 of these 50,000 listeners a reserved port.
    #[test]
    fn the_kernel_assigns_a_reserved_port_to_nobody_else() {
        let reserved: BTreeSet<u16> = (0..100).map(|_| reserve_port()).collect();
        assert_eq!(reserved.len(), 100);
        for _ in 0..50_000 {
            let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
            assert!(!reserved.contains(&port), "{port}");
        }
    }
}
