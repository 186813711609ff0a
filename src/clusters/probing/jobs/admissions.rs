//! Which of the tests' writes the cluster has ever admitted. Until then, a refusal may be a policy, and afterwards it
//! is a fault. Annotations on the test ConfigMap keep this for the next daemon, and a new ConfigMap resets it.

use std::collections::BTreeSet;

use defib_engine::observation::JobOutcome;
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

    fn request(self) -> &'static str {
        match self {
            Write::Scale => "scaling the test ReplicaSet",
            Write::Update => "updating the test ConfigMap",
            Write::Pod => "creating the test pod",
            Write::Token => "the request for a new token",
        }
    }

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
        self.read(&api.send(ApiRequest::get(&config_map_path())).await?);
        Ok(())
    }

    pub(super) fn read(&mut self, config_map: &Value) {
        let metadata = &config_map["metadata"];
        if self.config_map_uid != metadata["uid"] {
            *self = Admissions { config_map_uid: metadata["uid"].clone(), admitted: BTreeSet::new() };
        }
        let is_noted = |write: &Write| metadata["annotations"][write.annotation()] == "true";
        self.admitted.extend(Write::ALL.into_iter().filter(is_noted));
    }

    /// A refusal is a miss only after the same write has been admitted. Until then, a policy may forbid the test.
    pub(super) fn judge(&self, write: Write, error: RequestError) -> JobOutcome {
        match error {
            RequestError::Refused(400 | 403 | 422, _) if !self.has(write) => {
                JobOutcome::NotTested(format!("a policy refuses {} ({error})", write.request()))
            }
            error => error.into_outcome(write.request()),
        }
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
