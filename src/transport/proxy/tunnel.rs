//! Asks a proxy for a tunnel: HTTP `CONNECT` (RFC 9110) and SOCKS5 (RFC 1928, RFC 1929).
//!
//! hyper-util has both, but its errors hide the proxy's reply, which decides whose failure it is.

use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_engine::observation::{TimeoutStage, UnknownStateCause};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::BoxedStream;
use crate::ProbeError;
use crate::http_request::MAX_RESPONSE_HEAD_BYTES;
use crate::io_errors::classify_io_error;
use crate::server_route::join_host_port;

const SOCKS_VERSION: u8 = 5;
const SOCKS_NO_AUTH: u8 = 0;
const SOCKS_PASSWORD_AUTH: u8 = 2;
const SOCKS_PASSWORD_AUTH_VERSION: u8 = 1;
const SOCKS_CONNECT: u8 = 1;
const SOCKS_IPV4: u8 = 1;
const SOCKS_DOMAIN: u8 = 3;
const SOCKS_IPV6: u8 = 4;
const SOCKS_SUCCEEDED: u8 = 0;
const SOCKS_CONNECTION_REFUSED: u8 = 5;

/// A user name and a password.
type ProxyCredentials = (Vec<u8>, Vec<u8>);

/// Why there is no tunnel.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TunnelError {
    /// The connection to the proxy itself failed.
    #[error("{0}")]
    Connection(String),
    #[error("timed out")]
    TimedOut,
    #[error("invalid response")]
    InvalidResponse,
    #[error("proxy authentication failed")]
    Unauthorized,
    #[error("the user name, password or host name is longer than 255 bytes")]
    FieldTooLong,
    #[error("status {0}")]
    HttpStatus(u16),
    #[error("SOCKS reply {0}")]
    SocksReply(u8),
    #[error("the target refused the connection")]
    TargetRefused,
}

impl TunnelError {
    /// Returns whether a working proxy responds like this if the target is down.
    pub(super) fn may_be_caused_by_target(&self) -> bool {
        // The SOCKS replies are general failure, network unreachable, host unreachable and TTL expired.
        matches!(
            self,
            TunnelError::TimedOut | TunnelError::HttpStatus(500 | 502..=504) | TunnelError::SocksReply(1 | 3 | 4 | 6)
        )
    }
}

impl From<ProbeError> for TunnelError {
    fn from(error: ProbeError) -> TunnelError {
        match error {
            ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(text)) => TunnelError::Connection(text),
            error => TunnelError::Connection(error.to_string()),
        }
    }
}

impl From<std::io::Error> for TunnelError {
    fn from(error: std::io::Error) -> TunnelError {
        TunnelError::Connection(classify_io_error(&error, TimeoutStage::Connect).to_string())
    }
}

/// Returns the value of the `Proxy-Authorization` header.
pub(super) fn basic_authorization((user, password): &ProxyCredentials) -> String {
    format!("Basic {}", STANDARD.encode([user.as_slice(), b":", password.as_slice()].concat()))
}

pub(crate) async fn request_http_connect_tunnel(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    host: &str,
    port: u16,
    authorization: Option<&str>,
) -> Result<(), TunnelError> {
    let target = join_host_port(host, port);
    let authorization = authorization.map(|value| format!("Proxy-Authorization: {value}\r\n")).unwrap_or_default();
    stream.write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{authorization}\r\n").as_bytes()).await?;
    stream.flush().await?;
    // Reads single bytes, because whatever follows the head belongs to the tunnel.
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if head.len() == MAX_RESPONSE_HEAD_BYTES {
            return Err(TunnelError::InvalidResponse);
        }
        head.push(stream.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head);
    match head.strip_prefix("HTTP/1.").and_then(|rest| rest.split_whitespace().nth(1)?.parse().ok()) {
        Some(200..=299) => Ok(()),
        Some(407) => Err(TunnelError::Unauthorized),
        Some(status) => Err(TunnelError::HttpStatus(status)),
        None => Err(TunnelError::InvalidResponse),
    }
}

pub(super) async fn request_socks5_tunnel(
    stream: &mut BoxedStream,
    host: &str,
    port: u16,
    credentials: Option<&ProxyCredentials>,
) -> Result<(), TunnelError> {
    authenticate_socks5(stream, credentials).await?;
    let (address_type, address) = match host.parse() {
        Ok(IpAddr::V4(address)) => (SOCKS_IPV4, address.octets().to_vec()),
        Ok(IpAddr::V6(address)) => (SOCKS_IPV6, address.octets().to_vec()),
        Err(_) => (SOCKS_DOMAIN, with_length_prefix(host.as_bytes())?),
    };
    let request = [vec![SOCKS_VERSION, SOCKS_CONNECT, 0, address_type], address, port.to_be_bytes().to_vec()];
    let address_len = match exchange(stream, &request.concat()).await? {
        [SOCKS_VERSION, SOCKS_SUCCEEDED, _, SOCKS_IPV4] => 4,
        [SOCKS_VERSION, SOCKS_SUCCEEDED, _, SOCKS_IPV6] => 16,
        [SOCKS_VERSION, SOCKS_SUCCEEDED, _, SOCKS_DOMAIN] => usize::from(stream.read_u8().await?),
        [SOCKS_VERSION, SOCKS_CONNECTION_REFUSED, ..] => return Err(TunnelError::TargetRefused),
        [SOCKS_VERSION, reply, ..] if reply != SOCKS_SUCCEEDED => return Err(TunnelError::SocksReply(reply)),
        _ => return Err(TunnelError::InvalidResponse),
    };
    // The reply ends with the proxy's own address and port.
    stream.read_exact(&mut vec![0; address_len + 2]).await?;
    Ok(())
}

async fn authenticate_socks5(
    stream: &mut BoxedStream,
    credentials: Option<&ProxyCredentials>,
) -> Result<(), TunnelError> {
    let greeting: &[u8] = match credentials {
        Some(_) => &[SOCKS_VERSION, 2, SOCKS_NO_AUTH, SOCKS_PASSWORD_AUTH],
        None => &[SOCKS_VERSION, 1, SOCKS_NO_AUTH],
    };
    match (exchange(stream, greeting).await?, credentials) {
        ([SOCKS_VERSION, SOCKS_NO_AUTH], _) => Ok(()),
        ([SOCKS_VERSION, SOCKS_PASSWORD_AUTH], Some((user, password))) => {
            let request = [vec![SOCKS_PASSWORD_AUTH_VERSION], with_length_prefix(user)?, with_length_prefix(password)?];
            let [_, status] = exchange(stream, &request.concat()).await?;
            if status == SOCKS_SUCCEEDED { Ok(()) } else { Err(TunnelError::Unauthorized) }
        }
        ([SOCKS_VERSION, _], _) => Err(TunnelError::Unauthorized),
        _ => Err(TunnelError::InvalidResponse),
    }
}

/// Sends a message, and returns the first bytes of the reply.
async fn exchange<const LEN: usize>(stream: &mut BoxedStream, message: &[u8]) -> Result<[u8; LEN], TunnelError> {
    stream.write_all(message).await?;
    let mut reply = [0; LEN];
    stream.read_exact(&mut reply).await?;
    Ok(reply)
}

fn with_length_prefix(field: &[u8]) -> Result<Vec<u8>, TunnelError> {
    let mut bytes = vec![u8::try_from(field.len()).map_err(|_| TunnelError::FieldTooLong)?];
    bytes.extend_from_slice(field);
    Ok(bytes)
}
