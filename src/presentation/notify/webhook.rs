//! Generic webhook receiver: POSTs the notification as JSON.
//!
//! A retry repeats the `idempotency-key` header, so that the receiver can drop duplicates. If a signing secret is
//! configured, `x-defib-signature` has the HMAC-SHA256 of the body. The `command` receiver uses the same JSON.

use data_encoding::HEXLOWER;
use defib_journal::NotificationBody;
use ring::hmac::{HMAC_SHA256, Key, sign};
use serde::Serialize;

use super::http::NotificationHttpRequest;
use crate::api::API_VERSION;

/// The body of the request. Within a version, fields may be added, but never renamed or removed.
#[derive(Serialize)]
struct WebhookPayload<'a> {
    version: u32,
    /// The receiver is in its quiet hours, so the notification should make no sound.
    #[serde(rename = "quiet")]
    is_quiet_hours: bool,
    /// The link with which an operator acknowledges the outage and stops its reminders.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "seen_link")]
    ack_link: Option<&'a str>,
    #[serde(flatten)]
    notification: &'a NotificationBody,
}

pub(super) fn json_payload(notification: &NotificationBody, is_quiet_hours: bool, ack_link: Option<&str>) -> String {
    // `title_cause` (the root cause in the title) and `lines` are internal, and not part of the payload.
    let notification = &NotificationBody { title_cause: None, lines: Vec::new(), ..notification.clone() };
    // Cannot fail: all keys are strings and all values are JSON types.
    serde_json::to_string(&WebhookPayload { version: API_VERSION, is_quiet_hours, ack_link, notification })
        .unwrap_or_default()
}

pub(super) fn build_request(
    notification: &NotificationBody,
    is_quiet_hours: bool,
    ack_link: Option<&str>,
    secret: Option<&str>,
) -> NotificationHttpRequest {
    let body = json_payload(notification, is_quiet_hours, ack_link);
    let mut headers = vec![
        ("content-type", "application/json".to_owned()),
        ("idempotency-key", notification.idempotency_key.clone()),
    ];
    if let Some(secret) = secret {
        let signature = sign(&Key::new(HMAC_SHA256, secret.as_bytes()), body.as_bytes());
        headers.push(("x-defib-signature", format!("sha256={}", HEXLOWER.encode(signature.as_ref()))));
    }
    NotificationHttpRequest { headers, body, ..NotificationHttpRequest::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn signature_matches_openssl() {
        if !defib_harness::has_program_or_skip("openssl") {
            return;
        }
        let notification = NotificationBody {
            idempotency_key: "prod/I-1/5".to_owned(),
            cluster: "prod".to_owned(),
            ..NotificationBody::default()
        };
        let NotificationHttpRequest { headers, body, .. } = build_request(&notification, true, None, Some("secret"));
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("body");
        std::fs::write(&file, &body).unwrap();
        let mut openssl = std::process::Command::new("openssl");
        let output = openssl.args(["dgst", "-sha256", "-hmac", "secret", "-r"]).arg(&file).output().unwrap();
        let expected = String::from_utf8(output.stdout).unwrap();
        let expected = format!("sha256={}", expected.split(' ').next().unwrap());
        assert!(headers.contains(&("x-defib-signature", expected)), "{headers:?}");
        assert!(headers.contains(&("idempotency-key", notification.idempotency_key)));
        let parsed: Value = serde_json::from_str(&body).unwrap();
        assert_eq!(
            (&parsed["version"], &parsed["quiet"], &parsed["cluster"]),
            (&1.into(), &true.into(), &"prod".into())
        );
        assert!(
            !build_request(&NotificationBody::default(), false, None, None)
                .headers
                .iter()
                .any(|(name, _)| name.contains("signature"))
        );
    }
}
