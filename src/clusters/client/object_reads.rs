//! Reads several Kubernetes objects from one API server, one after the other, over one connection.

use std::time::SystemTime;

use defib_engine::observation::ProbeFailure;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use serde::de::DeserializeOwned;

use super::kubernetes::{ApiRequest, ApiServerClient, ApiServerConnection, ApiServerResponse};

/// The largest response is the 36 static pods of nine nodes, with about 15 KiB each.
const RESPONSE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Connects at the first read, and closes the connection on drop.
#[derive(Debug)]
pub(crate) struct ObjectReader<'a> {
    client: &'a ApiServerClient,
    connection: Option<ApiServerConnection>,
    /// For all requests together, unless the caller moves it.
    pub(crate) deadline: StallExcludingInstant,
    has_credential: bool,
}

impl ObjectReader<'_> {
    pub(crate) fn new(client: &ApiServerClient, deadline: StallExcludingInstant) -> ObjectReader<'_> {
        ObjectReader { client, connection: None, deadline, has_credential: true }
    }

    /// Leaves out defib's certificate or token.
    pub(crate) fn without_credential(self) -> Self {
        ObjectReader { has_credential: false, ..self }
    }

    /// Returns the object or list at `path`; `None` if it does not exist.
    ///
    /// # Errors
    /// [`ProbeError`]; `Unauthorized` if defib lacks the permission.
    pub(crate) async fn read<T: DeserializeOwned>(&mut self, path: &str) -> Result<Option<T>, ProbeError> {
        let response = self.send(ApiRequest::get(path)).await?.error_if_unauthorized()?;
        match response.status {
            200 => serde_json::from_str(&response.body)
                .map(Some)
                .map_err(|_| ProbeFailure::MalformedResponse("expected a Kubernetes object".to_owned()).into()),
            404 => Ok(None),
            _ => Err(response.into_failure().into()),
        }
    }

    /// The server's time at the last response.
    pub(crate) fn server_time(&self) -> Option<SystemTime> {
        self.connection.as_ref()?.server_time
    }

    /// Sends a request that may safely arrive twice, and returns the response with any status.
    pub(crate) async fn send(&mut self, request: ApiRequest<'_>) -> Result<ApiServerResponse, ProbeError> {
        if let Some(mut connection) = self.connection.take() {
            match connection.send(request.clone(), self.deadline).await {
                // A proxy may close the connection after each response.
                Err(ProbeError::ServerFailed(ProbeFailure::ConnectionReset)) => {}
                Err(error) => return Err(error),
                Ok(response) => {
                    self.connection = Some(connection);
                    return Ok(response);
                }
            }
        }
        let connection = match self.has_credential {
            true => self.client.connect_uncached(self.deadline).await?,
            false => self.client.connect_anonymously(self.deadline).await?,
        };
        let mut connection = connection.with_body_limit(RESPONSE_BYTES_MAX);
        let response = connection.send(request, self.deadline).await?;
        self.connection = Some(connection);
        Ok(response)
    }
}
