//! The Kubernetes API as the lab's administrator uses it, from the ops host: one call at a time, each awaited.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use hyper::Method;
use serde_json::Value;

use crate::https::{HttpsClient, HttpsError};
use crate::layout::{Layout, Place};
use crate::system::namespace::{self, NamespaceError};

/// For one call; a large object takes a busy API server a few seconds.
const DEADLINE: Duration = Duration::from_secs(10);
/// The largest answer that is read.
const BYTES_MAX: usize = 64 << 20;

/// Why a call did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// There was no answer, or no client.
    #[error(transparent)]
    Https(#[from] HttpsError),
    /// The ops host is gone.
    #[error(transparent)]
    Namespace(#[from] NamespaceError),
    /// No event loop.
    #[error("cannot start an event loop")]
    Runtime(#[source] std::io::Error),
    /// The API server said no.
    #[error("the API server answers {status} for {path}: {said}")]
    Refused {
        /// What was asked for.
        path: String,
        /// The HTTP status.
        status: u16,
        /// The beginning of its answer.
        said: String,
    },
}

/// One API server.
pub(crate) struct Api {
    client: HttpsClient,
    ops: PathBuf,
    address: SocketAddr,
}

impl Api {
    pub(crate) fn at(layout: &Layout, address: SocketAddr) -> Result<Self, ApiError> {
        let (authority, certificate) = (layout.certificate("kubernetes-ca"), layout.certificate("admin"));
        let client = HttpsClient::new(&authority, &certificate, &layout.key("admin"))?;
        Ok(Self { client, ops: layout.namespace(Place::Ops), address })
    }

    /// Creates an object, given as JSON, in the collection at `path`. One that exists already is as good.
    pub(crate) fn create(&self, path: &str, object: &impl Display) -> Result<(), ApiError> {
        match self.call(Method::POST, path, object.to_string().into_bytes()) {
            Ok(_) | Err(ApiError::Refused { status: 409, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The body of what is at `path`.
    pub(crate) fn get(&self, path: &str) -> Result<Vec<u8>, ApiError> {
        self.call(Method::GET, path, Vec::new())
    }

    /// Whether each node is Ready, by its name.
    pub(crate) fn nodes(&self) -> Result<BTreeMap<String, bool>, ApiError> {
        let list: Value = serde_json::from_slice(&self.get("/api/v1/nodes")?).unwrap_or_default();
        let node = |node: &Value| {
            let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
            let ready = conditions.any(|one| one["type"] == "Ready" && one["status"] == "True");
            Some((node["metadata"]["name"].as_str()?.to_owned(), ready))
        };
        Ok(list["items"].as_array().into_iter().flatten().filter_map(node).collect())
    }

    fn call(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Vec<u8>, ApiError> {
        let answer = namespace::inside(&self.ops, || -> Result<_, ApiError> {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let asked = self.client.ask_for(self.address, (method, path, body), BYTES_MAX, DEADLINE);
            Ok(runtime.map_err(ApiError::Runtime)?.block_on(asked)?)
        })??;
        if (200..300).contains(&answer.status) {
            return Ok(answer.body.into());
        }
        let said = String::from_utf8_lossy(&answer.body).chars().take(300).collect();
        Err(ApiError::Refused { path: path.to_owned(), status: answer.status, said })
    }
}
