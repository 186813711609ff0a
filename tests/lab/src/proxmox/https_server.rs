//! An HTTPS server that behaves like Proxmox VE: HTTP/1.1 only, and a connection is closed after five idle seconds, a
//! hundred responses, or an error.
//!
//! The number of connections, the handshake time and the request body size are bounded.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Map, Value};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use super::ProxmoxCluster;
use super::request::{ProxmoxRequest, handle_request};
use super::response::{ProxmoxHttpError, ProxmoxResponse, to_http_response};
use crate::layout::LabHypervisorHost;

const API_PREFIX: &str = "/api2/json";
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum responses per connection.
const MAX_RESPONSES_PER_CONNECTION: usize = 100;
/// Maximum connections per host.
const MAX_CONNECTIONS: usize = 500;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BODY_BYTES: usize = 64 * 1024;

/// Serves one host forever.
pub(super) async fn serve_host(cluster: Arc<ProxmoxCluster>, host: LabHypervisorHost, listener: TcpListener) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // Out of file descriptors: wait for other connections to close.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        // Without a lab there is no network link to take down, so close connections to an unreachable host.
        if !cluster.inventory_file.read().is_ok_and(|inventory| inventory.is_reachable(host)) {
            continue;
        }
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else { continue };
        let cluster = Arc::clone(&cluster);
        tokio::spawn(async move {
            serve_connection(&cluster, host, stream).await;
            drop(permit);
        });
    }
}

async fn serve_connection(cluster: &Arc<ProxmoxCluster>, host: LabHypervisorHost, stream: TcpStream) {
    let handshake = cluster.host_server(host).tls_acceptor.accept(stream);
    let Ok(Ok(stream)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await else { return };
    let response_count = AtomicUsize::new(0);
    let service = service_fn(|request| {
        let close_connection = response_count.fetch_add(1, Ordering::Relaxed) + 1 >= MAX_RESPONSES_PER_CONNECTION;
        let cluster = Arc::clone(cluster);
        async move { Ok::<_, Infallible>(respond(cluster, host, request, close_connection).await) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    // Ignore the result: there is no client left to report it to.
    let _ = connection.await;
}

async fn respond(
    cluster: Arc<ProxmoxCluster>,
    host: LabHypervisorHost,
    request: Request<Incoming>,
    close_connection: bool,
) -> Response<Full<Bytes>> {
    let release = cluster.release;
    // Spawn, so that the request completes even if the client disconnects.
    let task = tokio::spawn(async move { parse_and_handle(cluster, host, request).await });
    let result = task.await.unwrap_or_else(|error| Err(ProxmoxHttpError::internal(error)));
    to_http_response(result, release, close_connection)
}

async fn parse_and_handle(
    cluster: Arc<ProxmoxCluster>,
    host: LabHypervisorHost,
    request: Request<Incoming>,
) -> Result<ProxmoxResponse, ProxmoxHttpError> {
    let (head, body) = request.into_parts();
    let path = percent_decode(head.uri.path(), false);
    let Some(path) = path.strip_prefix(API_PREFIX) else {
        return Err(ProxmoxHttpError::not_implemented(head.method.as_str(), &path));
    };
    let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
    let mut parameters = parse_form(head.uri.query().unwrap_or_default());
    let body = Limited::new(body, MAX_BODY_BYTES).collect().await.map_err(ProxmoxHttpError::internal)?.to_bytes();
    if header(CONTENT_TYPE).is_some_and(|kind| kind.starts_with("application/json")) {
        let object: Map<String, Value> = if body.is_empty() {
            Map::new()
        } else {
            serde_json::from_slice(&body).map_err(ProxmoxHttpError::internal)?
        };
        parameters.extend(object.into_iter().map(|(key, value)| (key, to_form_value(&value))));
    } else {
        parameters.extend(parse_form(&String::from_utf8_lossy(&body)));
    }
    let authorization = header(AUTHORIZATION).map(str::to_owned);
    let parsed = ProxmoxRequest { method: head.method.to_string(), path: path.to_owned(), authorization, parameters };
    handle_request(cluster, host, parsed).await
}

/// Converts a JSON value to its form encoding.
fn to_form_value(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Bool(flag) => u8::from(*flag).to_string(),
        other => other.to_string(),
    }
}

fn parse_form(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split('&').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(key, value)| (percent_decode(key, true), percent_decode(value, true))).collect()
}

/// Percent-decodes `text`, and in a form also `+`. Invalid escapes are kept as they are.
fn percent_decode(text: &str, is_form: bool) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        let code = after.get(..2).and_then(|hex| std::str::from_utf8(hex).ok());
        match (first, code.and_then(|hex| u8::from_str_radix(hex, 16).ok())) {
            (b'%', Some(byte)) => {
                bytes.push(byte);
                rest = &after[2..];
                continue;
            }
            (b'+', _) if is_form => bytes.push(b' '),
            _ => bytes.push(*first),
        }
        rest = after;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_form_and_json_parameters() {
        let parsed = parse_form("cpuunits=1024&tags=a%3Bb+c&empty=&alone");
        let expected = [("cpuunits", "1024"), ("tags", "a;b c"), ("empty", ""), ("alone", "")];
        assert_eq!(parsed, expected.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        assert_eq!(percent_decode("/tasks/UPID%3Apve1:x@pam%21lab:+%zz%4", false), "/tasks/UPID:pve1:x@pam!lab:+%zz%4");
        assert_eq!([serde_json::json!(7), true.into(), "x".into()].map(|value| to_form_value(&value)), ["7", "1", "x"]);
    }
}
