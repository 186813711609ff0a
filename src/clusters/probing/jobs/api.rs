//! The requests for the test objects.

use defib_system::timeout_clock::StallExcludingInstant;
use hyper::Method;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{REQUEST_TIMEOUT, RequestError, parse_object};
use crate::client::kubernetes::{ApiRequest, ApiServerClient};
use crate::client::object_reads::ObjectReader;
use crate::probing::api_permissions::JOB_OBJECT_NAME;

pub(super) fn config_map_path() -> String {
    format!("/api/v1/namespaces/{JOB_OBJECT_NAME}/configmaps/{JOB_OBJECT_NAME}")
}

/// Sends its requests over one connection.
pub(super) struct TestApi<'a>(ObjectReader<'a>);

impl TestApi<'_> {
    pub(super) fn new(client: &ApiServerClient) -> TestApi<'_> {
        TestApi(ObjectReader::new(client, StallExcludingInstant::now()))
    }

    pub(super) async fn send<T: DeserializeOwned>(&mut self, request: ApiRequest<'_>) -> Result<T, RequestError> {
        self.0.deadline = StallExcludingInstant::now() + REQUEST_TIMEOUT;
        parse_object(&self.0.send(request).await?)
    }

    pub(super) async fn patch(&mut self, path: &str, patch: Value) -> Result<Value, RequestError> {
        let body = patch.to_string().into_bytes();
        let content_type = "application/merge-patch+json";
        let request = ApiRequest { method: Method::PATCH, content_type, body, ..ApiRequest::get(path) };
        self.send(request).await
    }
}
