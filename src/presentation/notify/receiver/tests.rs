//! Tests misbehaving receivers: each request times out or fails, and no error contains a secret.

use std::time::Instant;

use defib_engine::action::ActionRiskLevel;
use defib_engine::safety::maintenance_window::MaintenanceWindow;
use defib_journal::NotificationEvent;
use defib_transport::testing::{LOOPBACK, LoopbackServer, TestCa, tls_acceptor, write_file};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::JoinSet;

use super::*;

const TOPIC: &str = "topic-that-is-secret";
const TOKEN: &str = "tk_also-secret";

/// Sends one message to a server at this address.
async fn send_to(address: &str, ca: Option<&str>) -> Result<String, NotificationSendError> {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| write_file(dir.path(), name, text);
    let receiver = NotificationReceiverConfig {
        name: "phone".to_owned(),
        kind: NotificationReceiverKind::Webhook,
        url_file: Some(file("url", &format!("{address}/{TOPIC}\nmore lines\n"))),
        token_file: Some(file("token", TOKEN)),
        ca_file: ca.map(|pem| file("ca", pem)),
        ..NotificationReceiverConfig::default()
    };
    send_notification(&receiver, &NotificationBody::default(), UnixMs(0)).await
}

#[derive(Clone, Copy, Debug)]
enum ReceiverBehavior {
    /// Sends this and closes.
    Respond(&'static str),
    /// Sends this, and keeps the connection open.
    RespondAndHang(&'static str),
    /// Sends the first text, then the second one forever.
    RepeatForever(&'static str, &'static str),
    /// Like `RepeatForever`, but slowly.
    Trickle(&'static str, &'static str),
}

async fn respond(behavior: ReceiverBehavior, mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let _ = stream.read(&mut [0; 4_096]).await;
    let (ReceiverBehavior::Respond(first)
    | ReceiverBehavior::RespondAndHang(first)
    | ReceiverBehavior::RepeatForever(first, _)
    | ReceiverBehavior::Trickle(first, _)) = behavior;
    let _ = stream.write_all(first.as_bytes()).await;
    let _ = stream.flush().await;
    match behavior {
        ReceiverBehavior::Respond(_) => {}
        ReceiverBehavior::RespondAndHang(_) => std::future::pending().await,
        ReceiverBehavior::RepeatForever(_, rest) => while stream.write_all(rest.as_bytes()).await.is_ok() {},
        ReceiverBehavior::Trickle(_, rest) => {
            while stream.write_all(rest.as_bytes()).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

#[tokio::test]
async fn misbehaving_receivers_neither_block_nor_leak_secrets() {
    use ReceiverBehavior::{RepeatForever, Respond, RespondAndHang, Trickle};
    // Each with the expected error. `None`: the message is accepted.
    let cases = [
        (Respond("HTTP/1.1 204 No Content\r\n\r\n"), None),
        (RespondAndHang("HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nfine"), None),
        (RepeatForever("HTTP/1.1 200 OK\r\n\r\n", "more and more "), None),
        (Respond(""), Some("connection closed")),
        (Respond("SSH-2.0-OpenSSH_9.2\r\n"), Some("")),
        (RespondAndHang(""), Some("no response within 10 s")),
        (Trickle("HTTP/1.1 200 OK\r\nx: ", "y"), Some("no response within 10 s")),
        (RepeatForever("HTTP/1.1 200 OK\r\nx: ", "yyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyy"), Some("")),
        (Respond("HTTP/1.1 500 Oh\r\ncontent-length: 0\r\n\r\n"), Some("status 500")),
        (
            Respond("HTTP/1.1 302 Found\r\nlocation: http://127.0.0.1:1/topic-that-is-secret\r\n\r\n"),
            Some("does not follow redirects"),
        ),
        (Respond("HTTP/1.1 404 No\r\n\r\nno /topic-that-is-secret for Bearer tk_also-secret"), Some("status 404")),
    ];
    let mut tasks = JoinSet::new();
    for (behavior, expected) in cases {
        tasks.spawn(async move {
            let server = LoopbackServer::start_tcp(move |stream| respond(behavior, stream)).await;
            let start = Instant::now();
            let result = send_to(&format!("http://{}", server.address), None).await;
            (behavior, expected, result, start.elapsed())
        });
    }
    for (behavior, expected, result, elapsed) in tasks.join_all().await {
        defib_harness::assert_time_limit_if_enabled(elapsed, http::REQUEST_TIMEOUT + Duration::from_secs(5));
        assert_eq!(result.is_ok(), expected.is_none(), "{behavior:?}: {result:?}");
        let message = result.as_ref().map_or_else(ToString::to_string, Clone::clone);
        assert!(message.contains(expected.unwrap_or_default()), "{behavior:?}: {message}");
        let output = format!("{message} {result:?}");
        assert!(!output.contains(TOPIC) && !output.contains(TOKEN), "{behavior:?}: {output}");
    }
}

#[test]
fn quiet_hours_do_not_silence_outages_or_operator_requests() {
    let day = Duration::from_secs(24 * 3_600);
    let always = MaintenanceWindow {
        start_weekdays: [true; 7],
        start_time_of_day: Duration::ZERO,
        duration: day,
        utc_offset_minutes: 0,
        utc_offset_transitions: Vec::new(),
        min_blocked_risk_level: ActionRiskLevel::ReadOnly,
        description: String::new(),
    };
    let receiver = NotificationReceiverConfig {
        kind: NotificationReceiverKind::Ntfy,
        quiet_hours: Some(always),
        ..NotificationReceiverConfig::default()
    };
    for (event, health_level, is_audible) in [
        (NotificationEvent::Outage, "outage", true),
        (NotificationEvent::NeedsOperator, "degraded", true),
        (NotificationEvent::Reminder, "outage", true),
        (NotificationEvent::ActionTaken, "outage", false),
        (NotificationEvent::Degraded, "degraded", false),
        (NotificationEvent::Recovered, "well", false),
    ] {
        let notification =
            NotificationBody { event, health_level: health_level.to_owned(), ..NotificationBody::default() };
        assert_eq!(!should_send_silently(&receiver, &notification), is_audible, "{event:?}");
    }
}

#[tokio::test]
async fn parses_retry_after_seconds() {
    let busy = ReceiverBehavior::Respond("HTTP/1.1 429 Slow down\r\nretry-after: 7\r\n\r\n");
    let server = LoopbackServer::start_tcp(move |stream| respond(busy, stream)).await;
    let result = send_to(&format!("http://{}", server.address), None).await;
    let retry_after = Some(Duration::from_secs(7));
    let error = result.unwrap_err();
    assert!(
        matches!(error, NotificationSendError::HttpStatus { retry_after: delay, .. } if delay == retry_after),
        "{error:?}"
    );
    assert!(!error.is_permanent(NotificationReceiverKind::Webhook));
}

#[tokio::test]
async fn retry_after_may_be_a_date() {
    for (response, seconds) in [
        (
            "HTTP/1.1 503 x\r\ndate: Sun, 06 Nov 1994 08:49:37 GMT\r\n\
             retry-after: Sun, 06 Nov 1994 08:51:07 GMT\r\n\r\n",
            90,
        ),
        ("HTTP/1.1 429 x\r\nretry-after: Fri, 31 Dec 2100 23:59:59 GMT\r\n\r\n", MAX_RETRY_AFTER.as_secs()),
        ("HTTP/1.1 429 x\r\nretry-after: Sun, 06 Nov 1994 08:51:07 GMT\r\n\r\n", 0),
    ] {
        let server =
            LoopbackServer::start_tcp(move |stream| respond(ReceiverBehavior::Respond(response), stream)).await;
        let error = send_to(&format!("http://{}", server.address), None).await.unwrap_err();
        assert_eq!(error.retry_after(), Duration::from_secs(seconds), "{response}");
    }
}

#[test]
fn only_discord_404_is_permanent() {
    let error = NotificationSendError::HttpStatus { status: 404, body: String::new(), retry_after: None };
    assert_eq!(
        [NotificationReceiverKind::Discord, NotificationReceiverKind::Webhook].map(|kind| error.is_permanent(kind)),
        [true, false]
    );
}

#[test]
fn parses_basic_auth_only_from_url_authority() {
    let password = |address: &str| BasicAuth::from_url(address).map(|login| login.password);
    assert_eq!(password("https://kim:p@ss:wört%21@[::1]:8443/t").as_deref(), Some("p@ss:wört!"));
    assert_eq!(password("https://a.example/kim:x@b?c=@"), None);
    let (uri, port) = http::parse_url("https://kim:p@ss@[::1]:8443/t@u").unwrap();
    assert_eq!((uri.to_string().as_str(), port), ("https://[::1]:8443/t@u", 8_443));
    assert!(matches!(http::parse_url("https://kim:ab/cd@a.example"), Err(NotificationSendError::UnescapedPassword)));
}

#[tokio::test]
async fn rejects_certificate_from_unknown_ca() {
    let ca = TestCa::new();
    let healthy = ReceiverBehavior::Respond("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok");
    let server = LoopbackServer::start_tls(tls_acceptor(&ca.issue_for_address(LOOPBACK, 2100)), move |stream| {
        respond(healthy, stream)
    })
    .await;
    let address = format!("https://{}", server.address);
    assert_eq!(send_to(&address, Some(&ca.certificate_pem)).await.unwrap(), "ok");
    let error = send_to(&address, Some(&TestCa::new().certificate_pem)).await.unwrap_err().to_string();
    assert!(error.contains("unknown CA"), "{error}");
}

#[tokio::test]
async fn errors_do_not_include_the_url() {
    for address in ["ftp://ntfy.example", "http://kim:secret@", "ntfy.example", "", "http://"] {
        let error = send_to(address, None).await.unwrap_err();
        assert!(matches!(error, NotificationSendError::InvalidUrl), "{address}: {error:?}");
    }
    let message = send_to("http://no-such-host.invalid", None).await.unwrap_err().to_string();
    assert!(message.contains("resolve the hostname") && !message.contains("no-such-host"), "{message}");
}

#[tokio::test]
async fn invalid_port_is_not_replaced_by_default() {
    for port in ["180800", "0", "80a"] {
        let error = find_url_error(&NotificationReceiverConfig::default(), &format!("http://127.0.0.1:{port}/topic"));
        assert!(
            matches!(error, Some(NotificationSendError::InvalidPort | NotificationSendError::InvalidUrl)),
            "{port}: {error:?}"
        );
    }
    let port = |address: &str| http::parse_url(address).unwrap().1;
    assert_eq!(["http://a.example", "https://[::1]/t", "https://[::1]:8443"].map(port), [80, 443, 8_443]);
}

#[tokio::test]
async fn self_signed_certificate_is_its_own_ca_until_expiry() {
    let self_signed = |until_year: i32| {
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(until_year, 1, 1);
        let key = rcgen::KeyPair::generate().unwrap();
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    };
    let send_with = async |served: &(String, String), ca: &str| {
        let healthy = ReceiverBehavior::Respond("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok");
        let server = LoopbackServer::start_tls(tls_acceptor(served), move |stream| respond(healthy, stream)).await;
        send_to(&format!("https://{}", server.address), Some(ca)).await.map_err(|error| error.to_string())
    };
    let trusted = self_signed(2100);
    let untrusted = self_signed(2100);
    let expired = self_signed(2024);
    assert_eq!(send_with(&trusted, &trusted.0).await.as_deref(), Ok("ok"));
    assert!(send_with(&expired, &expired.0).await.unwrap_err().contains("expired"));
    assert!(send_with(&untrusted, &trusted.0).await.is_err(), "a different certificate should be rejected");
    assert!(
        send_with(&(trusted.0.clone(), untrusted.1), &trusted.0).await.is_err(),
        "the server does not have its key"
    );
}
