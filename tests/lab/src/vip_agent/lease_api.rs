//! The Lease `plndr-cp-lock`, read and written through one API server.
//!
//! A write carries the resourceVersion that was read, so one of two concurrent writers loses (409). Metadata that the
//! lab does not know (labels, annotations) is written back unchanged. Does not use watches or patches.

use std::net::SocketAddr;
use std::time::Duration;

use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::leader_election::LeaseSpec;
use crate::https::{LabHttpsClient, LabHttpsError, LabHttpsResponse};

const LEASE_NAME: &str = "plndr-cp-lock";
const LEASES_PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
/// As in kube-vip.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the Lease could not be read or written.
#[derive(Debug, thiserror::Error)]
pub(super) enum VipLeaseError {
    #[error("the request for lease {LEASE_NAME} failed")]
    Request(#[from] LabHttpsError),
    #[error("the request for lease {LEASE_NAME} returned {0}")]
    Status(u16),
    #[error("cannot parse lease {LEASE_NAME}")]
    Body(#[from] serde_json::Error),
}

/// The Lease as read: its spec, and the metadata that a write sends back.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct VipLease {
    metadata: Map<String, Value>,
    #[serde(default)]
    pub(super) spec: LeaseSpec,
}

/// Whether a write succeeded.
pub(super) enum LeaseWriteOutcome {
    Stored,
    /// The write was rejected for a benign reason: a conflict (409), or no `kube-system` yet (404).
    Rejected(String),
}

/// A client for the Lease on one API server.
pub(super) struct VipLeaseClient {
    pub(super) client: LabHttpsClient,
    pub(super) api_server_address: SocketAddr,
}

impl VipLeaseClient {
    /// The Lease; `None` when there is none.
    pub(super) async fn read(&self) -> Result<Option<VipLease>, VipLeaseError> {
        let response = self.request(Method::GET, &format!("{LEASES_PATH}/{LEASE_NAME}"), Vec::new()).await?;
        match response.status {
            200 => Ok(Some(serde_json::from_slice(&response.body)?)),
            404 => Ok(None),
            status => Err(VipLeaseError::Status(status)),
        }
    }

    /// Creates the Lease, or replaces `current` unless another writer was faster.
    pub(super) async fn write(
        &self,
        current: Option<&VipLease>,
        record: &LeaseSpec,
    ) -> Result<LeaseWriteOutcome, VipLeaseError> {
        let metadata = current.map_or_else(|| json!({ "name": LEASE_NAME }), |lease| json!(lease.metadata));
        let object = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": metadata,
            "spec": record,
        });
        let (method, path) = match current {
            Some(_) => (Method::PUT, format!("{LEASES_PATH}/{LEASE_NAME}")),
            None => (Method::POST, LEASES_PATH.to_owned()),
        };
        match self.request(method, &path, serde_json::to_vec(&object)?).await?.status {
            200 | 201 => Ok(LeaseWriteOutcome::Stored),
            409 => Ok(LeaseWriteOutcome::Rejected("another node updated the lease first".to_owned())),
            404 => Ok(LeaseWriteOutcome::Rejected("the namespace kube-system does not exist yet".to_owned())),
            status => Err(VipLeaseError::Status(status)),
        }
    }

    async fn request(&self, method: Method, path: &str, body: Vec<u8>) -> Result<LabHttpsResponse, LabHttpsError> {
        self.client.send(self.api_server_address, (method, path, body), REQUEST_TIMEOUT).await
    }
}
