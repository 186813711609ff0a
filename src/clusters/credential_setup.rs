//! Obtains defib's own Kubernetes credential with an operator's kubeconfig: RBAC objects, and a client certificate from
//! the CertificateSigningRequest API.
//!
//! Only `defib init` and `defib credentials` use this module. The daemon creates no object.

pub mod cluster_identity;
pub mod job_objects;
pub mod rbac;
pub mod signing_request;
pub mod verification;

use std::time::Duration;

use defib_formats::sanitize::replace_backticks;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use hyper::Method;
use serde_json::Value;

use crate::certificate_authority::CaError;
use crate::client::kubectl::KubectlClient;

/// The common name of defib's certificates, and so its Kubernetes user.
pub const DEFIB_KUBERNETES_USER: &str = "defib";
/// The label that marks the objects which defib created and may update.
pub const MANAGED_BY_LABEL: (&str, &str) = ("app.kubernetes.io/managed-by", "defib");

/// An admission webhook may take 10 s by default.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Long enough for the API server's explanation of a refusal, which is longer than a probe's error.
const MAX_MESSAGE_CHARS: usize = 400;

/// Why the cluster did not provide the credential.
#[derive(Debug, thiserror::Error)]
pub enum CredentialSetupError {
    /// The API server did not respond.
    #[error("cannot {action}")]
    NoResponse { action: String, source: ProbeError },
    /// The API server responded with an error status.
    #[error("cannot {action}: status {status} ({message})")]
    Rejected { action: String, status: u16, message: String },
    /// The response is not what a Kubernetes API server sends.
    #[error("cannot {action} because the response is not a valid Kubernetes object")]
    InvalidResponse { action: String },
    /// An object with defib's name exists with different content, and defib did not create it.
    #[error("{0} already exists and was not created by defib")]
    ObjectNotOwnedByDefib(String),
    /// An approver denied the request, or the signer refused it.
    #[error("the CertificateSigningRequest {name} has the condition {condition} ({message})")]
    RequestRefused { name: String, condition: String, message: String },
    /// No certificate was issued in time.
    #[error("the CertificateSigningRequest {name} was not signed within {}", humantime::format_duration(*.timeout))]
    NotSigned { name: String, timeout: Duration },
    /// The key cannot be generated, or the issued certificate does not belong to it.
    #[error(transparent)]
    Certificate(#[from] CaError),
}

impl CredentialSetupError {
    /// Returns the HTTP status if the API server rejected a request.
    pub fn http_status(&self) -> Option<u16> {
        if let CredentialSetupError::Rejected { status, .. } = self { Some(*status) } else { None }
    }
}

/// Sends one request and returns the object in its response. `action` completes the sentence "cannot …".
async fn request_object(
    client: &KubectlClient,
    method: Method,
    path: &str,
    body: Option<&Value>,
    action: &str,
) -> Result<Value, CredentialSetupError> {
    let action = action.to_owned();
    let response = match client.request(method, path, body, StallExcludingInstant::now() + REQUEST_TIMEOUT).await {
        Ok(response) => response,
        Err(source) => return Err(CredentialSetupError::NoResponse { action, source }),
    };
    let object: Value = serde_json::from_str(&response.body).unwrap_or_default();
    if !(200..300).contains(&response.status) {
        let message = shorten_message(object["message"].as_str().unwrap_or(&response.body));
        return Err(CredentialSetupError::Rejected { action, status: response.status, message });
    }
    if object.is_object() { Ok(object) } else { Err(CredentialSetupError::InvalidResponse { action }) }
}

/// Shortens text from the server to one line.
fn shorten_message(text: &str) -> String {
    let line = Vec::from_iter(text.split_whitespace()).join(" ");
    replace_backticks(&line.chars().take(MAX_MESSAGE_CHARS).collect::<String>())
}
