//! Obtains a client certificate through a CertificateSigningRequest. The key never leaves this host.
//!
//! kube-controller-manager signs an approved request. It may grant less time than requested: at most its
//! `--cluster-signing-duration`, and never beyond the expiry of the CA.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_system::timeout_clock::{StallExcludingInstant, sleep};
use defib_transport::certificate::not_after;
use defib_transport::tls::{PemSource, load_certified_key};
use hyper::Method;
use serde_json::{Value, json};

use super::{CredentialSetupError, DEFIB_KUBERNETES_USER, MANAGED_BY_LABEL, request_object, shorten_message};
use crate::certificate_authority::{CaError, IssuedCertificate, KeyAndCsr, read_certificates_as_pem};
use crate::client::kubectl::KubectlClient;

/// The built-in signer of certificates that API servers accept from clients.
pub const SIGNER_NAME: &str = "kubernetes.io/kube-apiserver-client";

const COLLECTION_PATH: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
/// The wait between two reads of the request doubles from the minimum to the maximum.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
const HTTP_CONFLICT: u16 = 409;

/// What to ask the signer for.
#[derive(Clone, Copy, Debug)]
pub struct CertificateOptions<'a> {
    pub group: Option<&'a str>,
    pub validity: Duration,
    /// How long to wait for the signer.
    pub timeout: Duration,
}

/// Generates a key, then submits and approves a request for it and waits for the certificate. Deletes the request
/// afterward, also after a failure.
///
/// # Errors
/// [`CredentialSetupError`].
pub async fn request_certificate(
    client: &KubectlClient,
    options: CertificateOptions<'_>,
) -> Result<IssuedCertificate, CredentialSetupError> {
    let KeyAndCsr { key_pem, request_pem } = KeyAndCsr::generate(DEFIB_KUBERNETES_USER, options.group)?;
    let request = json!({
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": { "generateName": "defib-", "labels": { MANAGED_BY_LABEL.0: MANAGED_BY_LABEL.1 } },
        "spec": {
            "request": STANDARD.encode(request_pem),
            "signerName": SIGNER_NAME,
            "expirationSeconds": options.validity.as_secs(),
            "usages": ["digital signature", "client auth"],
        },
    });
    let action = "create a CertificateSigningRequest";
    let created = request_object(client, Method::POST, COLLECTION_PATH, Some(&request), action).await?;
    // The name becomes part of a path.
    let is_name =
        |name: &&str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let Some(name) = created["metadata"]["name"].as_str().filter(is_name) else {
        return Err(CredentialSetupError::InvalidResponse { action: action.to_owned() });
    };
    let path = format!("{COLLECTION_PATH}/{name}");
    let encoded = approve_and_wait(client, name, &created, options.timeout).await;
    // A failure is harmless: Kubernetes deletes a finished request after an hour, and a pending one after a day.
    let _ = request_object(client, Method::DELETE, &path, None, "delete the CertificateSigningRequest").await;
    decode_certificate(name, &encoded?, key_pem)
}

/// Returns the request's `status.certificate`.
async fn approve_and_wait(
    client: &KubectlClient,
    name: &str,
    created: &Value,
    timeout: Duration,
) -> Result<String, CredentialSetupError> {
    let path = format!("{COLLECTION_PATH}/{name}");
    let read_action = format!("read the CertificateSigningRequest {name}");
    let started_at = StallExcludingInstant::now();
    let mut interval = MIN_POLL_INTERVAL;
    let mut request = created.clone();
    loop {
        if let Some(condition) = find_condition(&request, &["Denied", "Failed"]) {
            let text = |key: &str| shorten_message(condition[key].as_str().unwrap_or_default());
            let message = if text("message").is_empty() { text("reason") } else { text("message") };
            return Err(CredentialSetupError::RequestRefused {
                name: name.to_owned(),
                condition: text("type"),
                message,
            });
        }
        if let Some(certificate) = request["status"]["certificate"].as_str().filter(|text| !text.is_empty()) {
            return Ok(certificate.to_owned());
        }
        if started_at.elapsed() > timeout {
            return Err(CredentialSetupError::NotSigned { name: name.to_owned(), timeout });
        }
        if find_condition(&request, &["Approved"]).is_none() {
            approve(client, name, request).await?;
        }
        sleep(interval).await;
        interval = MAX_POLL_INTERVAL.min(interval * 2);
        request = request_object(client, Method::GET, &path, None, &read_action).await?;
        // Never approve a request that someone else has created under the same name.
        if request["spec"]["request"] != created["spec"]["request"] {
            return Err(CredentialSetupError::InvalidResponse { action: read_action });
        }
    }
}

fn find_condition<'a>(request: &'a Value, types: &[&str]) -> Option<&'a Value> {
    let conditions = request["status"]["conditions"].as_array()?;
    conditions.iter().find(|condition| types.iter().any(|kind| condition["type"] == *kind))
}

async fn approve(client: &KubectlClient, name: &str, mut request: Value) -> Result<(), CredentialSetupError> {
    let mut conditions = request["status"]["conditions"].as_array().cloned().unwrap_or_default();
    conditions.push(json!({
        "type": "Approved",
        "status": "True",
        "reason": "DefibApprove",
        "message": "Approved by an operator with the defib command line",
    }));
    request["status"] = json!({ "conditions": conditions });
    let path = format!("{COLLECTION_PATH}/{name}/approval");
    let action = format!("approve the CertificateSigningRequest {name}");
    match request_object(client, Method::PUT, &path, Some(&request), &action).await {
        // After a conflict, the next read shows what another approver decided.
        Err(error) if error.http_status() != Some(HTTP_CONFLICT) => Err(error),
        _ => Ok(()),
    }
}

/// Checks that the certificate belongs to the key, and reads its expiry.
fn decode_certificate(name: &str, encoded: &str, key_pem: String) -> Result<IssuedCertificate, CredentialSetupError> {
    let invalid =
        || CredentialSetupError::InvalidResponse { action: format!("read the CertificateSigningRequest {name}") };
    let origin = format!("CertificateSigningRequest {name}");
    let certificate = PemSource::Inline(origin.into(), STANDARD.decode(encoded).map_err(|_| invalid())?);
    let certificate_pem = read_certificates_as_pem(&certificate).map_err(CaError::from)?;
    let key = PemSource::Inline("memory".into(), key_pem.clone().into_bytes());
    let pair = load_certified_key(certificate, key).map_err(CaError::from)?;
    let not_after = pair.cert.first().and_then(|leaf| not_after(leaf)).ok_or_else(invalid)?;
    Ok(IssuedCertificate { certificate_pem, key_pem, not_after })
}
