//! A blocking Kubernetes API client with the lab administrator's credentials, which runs on the defib host.
//!
//! The *defib host* is the lab's network namespace in which defib runs. `LabLayout` has the paths of the lab's files.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use hyper::Method;
use serde_json::Value;

use crate::https::{LabHttpsClient, LabHttpsError};
use crate::layout::{LabLayout, LabNamespace};
use crate::system::namespace::{self, NamespaceError};

/// The timeout of one call; a large object takes a busy API server a few seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest response that is read.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Why a call did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum KubeApiError {
    /// There was no response, or the client could not be built.
    #[error(transparent)]
    Https(#[from] LabHttpsError),
    /// The defib host is gone.
    #[error(transparent)]
    Namespace(#[from] NamespaceError),
    /// The Tokio runtime could not be started.
    #[error("cannot start an event loop")]
    Runtime(#[source] std::io::Error),
    /// The API server returned an error status.
    #[error("the API server returned {status} for {path}: {body}")]
    ErrorStatus {
        /// The requested path.
        path: String,
        /// The HTTP status.
        status: u16,
        /// The beginning of the response body.
        body: String,
    },
}

/// A client for one API server.
pub(crate) struct KubeApiClient {
    client: LabHttpsClient,
    defib_host_namespace_file: PathBuf,
    address: SocketAddr,
}

impl KubeApiClient {
    pub(crate) fn new(layout: &LabLayout, address: SocketAddr) -> Result<Self, KubeApiError> {
        let client = LabHttpsClient::for_admin(layout)?;
        Ok(Self { client, defib_host_namespace_file: layout.namespace_file(LabNamespace::DefibHost), address })
    }

    /// Creates an object, given as JSON, in the collection at `path`. Succeeds if it already exists.
    pub(crate) fn create(&self, path: &str, object: &impl Display) -> Result<(), KubeApiError> {
        match self.call(Method::POST, path, object.to_string().into_bytes()) {
            Ok(_) | Err(KubeApiError::ErrorStatus { status: 409, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns the response body for `path`.
    pub(crate) fn get(&self, path: &str) -> Result<Vec<u8>, KubeApiError> {
        self.call(Method::GET, path, Vec::new())
    }

    /// Whether each node is Ready, by its name.
    pub(crate) fn node_readiness(&self) -> Result<BTreeMap<String, bool>, KubeApiError> {
        let list: Value = serde_json::from_slice(&self.get("/api/v1/nodes")?).unwrap_or_default();
        let readiness = |node: &Value| {
            let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
            let ready = conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
            Some((node["metadata"]["name"].as_str()?.to_owned(), ready))
        };
        Ok(list["items"].as_array().into_iter().flatten().filter_map(readiness).collect())
    }

    fn call(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Vec<u8>, KubeApiError> {
        let response = namespace::run_in_namespace(&self.defib_host_namespace_file, || -> Result<_, KubeApiError> {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let request = self.client.send_with_body_limit(
                self.address,
                (method, path, body),
                MAX_RESPONSE_BYTES,
                REQUEST_TIMEOUT,
            );
            Ok(runtime.map_err(KubeApiError::Runtime)?.block_on(request)?)
        })??;
        if (200..300).contains(&response.status) {
            return Ok(response.body.into());
        }
        let body = String::from_utf8_lossy(&response.body).chars().take(300).collect();
        Err(KubeApiError::ErrorStatus { path: path.to_owned(), status: response.status, body })
    }
}
