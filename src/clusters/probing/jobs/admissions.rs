//! Which of the tests' writes the cluster has ever admitted. Until then, a refusal may be a policy, and afterwards it
//! is a fault. Annotations on the test ConfigMap keep this for the next daemon, and a new ConfigMap resets it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::RequestError;
use super::api::{TestApi, config_map_path};
use crate::client::kubernetes::ApiRequest;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Write {
    Scale,
    Update,
    Pod,
    Token,
}

impl Write {
    const ALL: [Write; 4] = [Write::Scale, Write::Update, Write::Pod, Write::Token];

    fn annotation(self) -> &'static str {
        match self {
            Write::Scale => "defib.invalid/scale-admitted",
            Write::Update => "defib.invalid/update-admitted",
            Write::Pod => "defib.invalid/pod-admitted",
            Write::Token => "defib.invalid/token-admitted",
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Admissions {
    config_map_uid: Value,
    admitted: BTreeSet<Write>,
}

impl Admissions {
    pub(super) async fn load(&mut self, api: &mut TestApi<'_>) -> Result<(), RequestError> {
        let object = api.send::<Value>(ApiRequest::get(&config_map_path())).await?;
        let metadata = &object["metadata"];
        if self.config_map_uid != metadata["uid"] {
            *self = Admissions { config_map_uid: metadata["uid"].clone(), admitted: BTreeSet::new() };
        }
        let is_noted = |write: &Write| metadata["annotations"][write.annotation()] == "true";
        self.admitted.extend(Write::ALL.into_iter().filter(is_noted));
        Ok(())
    }

    pub(super) fn has(&self, write: Write) -> bool {
        self.admitted.contains(&write)
    }

    /// Annotates the ConfigMap the first time. If that fails, only the next daemon tries again.
    pub(super) async fn record(&mut self, write: Write, api: &mut TestApi<'_>) {
        let patch = json!({ "metadata": { "annotations": { write.annotation(): "true" } } });
        if self.admitted.insert(write)
            && let Err(error) = api.patch(&config_map_path(), patch).await
        {
            tracing::debug!(%error, "cannot annotate the test ConfigMap");
        }
    }
}
