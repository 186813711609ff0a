//! Any program that accepts HTTP: the message as signed JSON, with a key that identifies a repeated message.

use defib_journal::NoticeBody;
use ring::hmac::{HMAC_SHA256, Key, sign};
use serde::Serialize;

use super::http::Post;
use crate::api::VERSION;

/// The body of the request. Within a version, fields may be added, but never renamed or removed.
#[derive(Serialize)]
struct Body<'a> {
    version: u32,
    /// It is a quiet hour of the receiver, so the message should make no sound.
    quiet: bool,
    /// The link with which somebody says "I have seen it".
    #[serde(skip_serializing_if = "Option::is_none")]
    seen_link: Option<&'a str>,
    #[serde(flatten)]
    notice: &'a NoticeBody,
}

pub(super) fn body(notice: &NoticeBody, quiet: bool, seen_link: Option<&str>) -> String {
    // Every key is a string, and every value is one of JSON's.
    serde_json::to_string(&Body { version: VERSION, quiet, seen_link, notice }).unwrap_or_default()
}

pub(super) fn post(notice: &NoticeBody, quiet: bool, link: Option<&str>, secret: Option<&str>) -> Post {
    let body = body(notice, quiet, link);
    let mut headers = vec![("content-type", "application/json".to_owned()), ("idempotency-key", notice.key.clone())];
    if let Some(secret) = secret {
        let signature = sign(&Key::new(HMAC_SHA256, secret.as_bytes()), body.as_bytes());
        headers.push(("x-defib-signature", format!("sha256={}", super::hex(signature.as_ref()))));
    }
    Post { headers, body, ..Post::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn the_body_is_signed_as_openssl_signs_it() {
        if !defib_harness::has_program("openssl") {
            return;
        }
        let notice = NoticeBody { key: "prod/I-1/5".to_owned(), cluster: "prod".to_owned(), ..NoticeBody::default() };
        let Post { headers, body, .. } = post(&notice, true, None, Some("secret"));
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("body");
        std::fs::write(&file, &body).unwrap();
        let mut openssl = std::process::Command::new("openssl");
        let output = openssl.args(["dgst", "-sha256", "-hmac", "secret", "-r"]).arg(&file).output().unwrap();
        let expected = String::from_utf8(output.stdout).unwrap();
        let expected = format!("sha256={}", expected.split(' ').next().unwrap());
        assert!(headers.contains(&("x-defib-signature", expected)), "{headers:?}");
        assert!(headers.contains(&("idempotency-key", notice.key)));
        let read: Value = serde_json::from_str(&body).unwrap();
        assert_eq!((&read["version"], &read["quiet"], &read["cluster"]), (&1.into(), &true.into(), &"prod".into()));
        assert!(
            !post(&NoticeBody::default(), false, None, None).headers.iter().any(|(name, _)| name.contains("signature"))
        );
    }
}
