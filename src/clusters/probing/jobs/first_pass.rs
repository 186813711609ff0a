//! Notes on the test ConfigMap that a test has passed once. A later refusal is then a fault, also for a new daemon.

use defib_engine::observation::ProbeKind;
use serde_json::{Value, json};

use super::api::{TestApi, config_map_path};
use crate::client::kubernetes::{ApiRequest, ApiServerClient};

fn annotation(test: ProbeKind) -> String {
    format!("defib.invalid/passed.{}", test.name())
}

pub(super) async fn is_noted(client: &ApiServerClient, test: ProbeKind) -> bool {
    let object = TestApi::new(client).send::<Value>(ApiRequest::get(&config_map_path())).await;
    object.is_ok_and(|object| object["metadata"]["annotations"][annotation(test)] == "true")
}

/// Returns whether that worked.
pub(super) async fn note(client: &ApiServerClient, test: ProbeKind) -> bool {
    let patch = json!({ "metadata": { "annotations": { annotation(test): "true" } } });
    TestApi::new(client).patch(&config_map_path(), patch).await.is_ok()
}
