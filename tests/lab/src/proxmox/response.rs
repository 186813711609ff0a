//! API responses and errors, with the status lines and bodies of real Proxmox.
//!
//! The error reason is in the status line. Up to Proxmox VE 8.3 it is only there; from 8.4 the body has it too. Some
//! errors have no body.

use http_body_util::Full;
use hyper::Response;
use hyper::body::Bytes;
use hyper::ext::ReasonPhrase;
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue};
use serde_json::{Map, Value, json};

use super::inventory::InventoryError;
use super::release::ProxmoxRelease;

/// The data of a successful response.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ProxmoxResponse {
    data: Value,
    /// The total number of rows, if only some are returned.
    total: Option<usize>,
}

impl ProxmoxResponse {
    /// Returns a page of rows with the total count.
    pub(super) fn page_of_rows(rows: Vec<Value>, total: usize) -> Self {
        Self { data: Value::Array(rows), total: Some(total) }
    }
}

impl From<Value> for ProxmoxResponse {
    fn from(data: Value) -> Self {
        Self { data, total: None }
    }
}

impl From<Vec<Value>> for ProxmoxResponse {
    fn from(rows: Vec<Value>) -> Self {
        Value::Array(rows).into()
    }
}

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProxmoxHttpError {
    pub(super) status: u16,
    /// Its first line is the reason in the status line.
    pub(super) message: String,
    /// The validation errors by parameter.
    errors: Map<String, Value>,
    has_body: bool,
}

impl ProxmoxHttpError {
    /// The caller is not authenticated.
    pub(super) fn unauthorized(message: &str) -> Self {
        Self { has_body: false, ..Self::new(401, message.to_owned()) }
    }

    /// The caller lacks a privilege.
    pub(super) fn forbidden(path: &str, sufficient_privileges: &[&str]) -> Self {
        Self::new(403, format!("Permission check failed ({path}, {})\n", sufficient_privileges.join("|")))
    }

    /// A parameter is wrong.
    pub(super) fn invalid_parameter(key: &str, message: impl Into<String>) -> Self {
        let errors = Map::from_iter([(key.to_owned(), Value::String(message.into()))]);
        Self { errors, ..Self::new(400, "Parameter verification failed.\n".to_owned()) }
    }

    /// The handler failed.
    pub(super) fn internal(message: impl std::fmt::Display) -> Self {
        Self::new(500, format!("{message}\n"))
    }

    /// The route does not exist.
    pub(super) fn not_implemented(method: &str, path: &str) -> Self {
        let has_body = method != "HEAD";
        Self { has_body, ..Self::new(501, format!("Method '{method} {path}' not implemented")) }
    }

    /// Another host, or another process on this one, did not respond.
    pub(super) fn proxy_failure(status: u16, message: &str) -> Self {
        Self { has_body: false, ..Self::new(status, message.to_owned()) }
    }

    fn new(status: u16, message: String) -> Self {
        Self { status, message, errors: Map::new(), has_body: true }
    }
}

impl From<InventoryError> for ProxmoxHttpError {
    fn from(error: InventoryError) -> Self {
        // "Estate" means the inventory: the file with the mock's hosts and guests.
        Self::internal(format!("the lab's Proxmox has lost its estate: {error}: {}", error.source))
    }
}

/// Builds the HTTP response. An error always closes the connection.
pub(super) fn to_http_response(
    result: Result<ProxmoxResponse, ProxmoxHttpError>,
    release: ProxmoxRelease,
    close_connection: bool,
) -> Response<Full<Bytes>> {
    let closes = close_connection || result.is_err();
    let (status, reason, body) = match result {
        Ok(ProxmoxResponse { data, total: None }) => (200, "OK".to_owned(), Some(json!({ "data": data }))),
        Ok(ProxmoxResponse { data, total: Some(total) }) => {
            (200, "OK".to_owned(), Some(json!({ "data": data, "total": total })))
        }
        Err(error) => {
            let reason = error.message.lines().next().unwrap_or_default().to_owned();
            (error.status, reason, error.has_body.then(|| error_body(error, release)))
        }
    };
    let mut response = Response::new(Full::new(body.map(|body| Bytes::from(body.to_string())).unwrap_or_default()));
    *response.status_mut() = hyper::StatusCode::from_u16(status).unwrap_or_default();
    if let Ok(reason) = ReasonPhrase::try_from(reason) {
        response.extensions_mut().insert(reason);
    }
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json;charset=UTF-8"));
    if closes {
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

fn error_body(error: ProxmoxHttpError, release: ProxmoxRelease) -> Value {
    let mut body = Map::from_iter([("data".to_owned(), Value::Null)]);
    if release.has_error_message_in_body() {
        body.insert("message".to_owned(), Value::String(error.message));
    }
    if !error.errors.is_empty() {
        body.insert("errors".to_owned(), Value::Object(error.errors));
    }
    Value::Object(body)
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    async fn render(error: ProxmoxHttpError, release: ProxmoxRelease) -> (String, String) {
        let response = to_http_response(Err(error), release, false);
        let reason = response.extensions().get::<ReasonPhrase>().unwrap().as_bytes().to_vec();
        let line = format!("{} {}", response.status().as_u16(), String::from_utf8(reason).unwrap());
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (line, String::from_utf8(body.to_vec()).unwrap())
    }

    /// The expected status lines and bodies are from real Proxmox.
    #[tokio::test]
    async fn errors_match_real_proxmox() {
        let table = [
            (ProxmoxHttpError::unauthorized("No ticket"), "401 No ticket", ""),
            (
                ProxmoxHttpError::forbidden("/vms/102", &["VM.PowerMgmt"]),
                "403 Permission check failed (/vms/102, VM.PowerMgmt)",
                r#"{"data":null,"message":"Permission check failed (/vms/102, VM.PowerMgmt)\n"}"#,
            ),
            (
                ProxmoxHttpError::invalid_parameter("cpuunits", "value must have a minimum value of 1"),
                "400 Parameter verification failed.",
                r#"{"data":null,"errors":{"cpuunits":"value must have a minimum value of 1"},"message":"Parameter verification failed.\n"}"#,
            ),
            (
                ProxmoxHttpError::internal("VM is locked (backup)"),
                "500 VM is locked (backup)",
                r#"{"data":null,"message":"VM is locked (backup)\n"}"#,
            ),
            (
                ProxmoxHttpError::not_implemented("GET", "/nope"),
                "501 Method 'GET /nope' not implemented",
                r#"{"data":null,"message":"Method 'GET /nope' not implemented"}"#,
            ),
            (ProxmoxHttpError::not_implemented("HEAD", "/version"), "501 Method 'HEAD /version' not implemented", ""),
            (ProxmoxHttpError::proxy_failure(595, "No route to host"), "595 No route to host", ""),
        ];
        for (error, line, body) in table {
            assert_eq!(render(error, ProxmoxRelease::V9).await, (line.to_owned(), body.to_owned()));
        }
        let (line, body) = render(ProxmoxHttpError::internal("VM is locked (backup)"), ProxmoxRelease::V8).await;
        assert_eq!((line.as_str(), body.as_str()), ("500 VM is locked (backup)", r#"{"data":null}"#));
    }
}
