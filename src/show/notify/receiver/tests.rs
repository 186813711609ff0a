//! Receivers that misbehave in every way: defib gives up on each in time, and no error contains a secret.

use std::time::Instant;

use defib_engine::action::ActionClass;
use defib_engine::maintenance::MaintenanceWindow;
use defib_journal::NoticeEvent;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::JoinSet;

use super::*;
use crate::testing::{LOOPBACK, LoopbackServer, TestCa, tls_acceptor, write_file};

const TOPIC: &str = "topic-that-is-secret";
const TOKEN: &str = "tk_also-secret";

/// Sends one message to a server at this address.
async fn told(address: &str, ca: Option<&str>) -> Result<String, SendError> {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| write_file(folder.path(), name, text);
    let to = ReceiverConfig {
        name: "phone".to_owned(),
        kind: ReceiverKind::Webhook,
        url_file: Some(file("url", &format!("{address}/{TOPIC}\nmore lines\n"))),
        token_file: Some(file("token", TOKEN)),
        ca_file: ca.map(|pem| file("ca", pem)),
        ..ReceiverConfig::default()
    };
    tell(&to, &NoticeBody::default(), UnixMs(0)).await
}

/// How a server answers.
#[derive(Clone, Copy, Debug)]
enum Manner {
    /// Sends this and closes.
    Says(&'static str),
    /// Sends this, and keeps the connection open.
    Holds(&'static str),
    /// Sends the first text, then the second one for ever.
    Repeats(&'static str, &'static str),
    /// The same, in small pieces.
    Dribbles(&'static str, &'static str),
}

async fn answer(manner: Manner, mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let _ = stream.read(&mut [0; 4_096]).await;
    let (Manner::Says(first) | Manner::Holds(first) | Manner::Repeats(first, _) | Manner::Dribbles(first, _)) = manner;
    let _ = stream.write_all(first.as_bytes()).await;
    let _ = stream.flush().await;
    match manner {
        Manner::Says(_) => {}
        Manner::Holds(_) => std::future::pending().await,
        Manner::Repeats(_, rest) => while stream.write_all(rest.as_bytes()).await.is_ok() {},
        Manner::Dribbles(_, rest) => {
            while stream.write_all(rest.as_bytes()).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

#[tokio::test]
async fn no_receiver_holds_us_up_and_none_learns_or_shows_a_secret() {
    use Manner::{Dribbles, Holds, Repeats, Says};
    // Each with the expected error. `None`: the message is accepted.
    let manners = [
        (Says("HTTP/1.1 204 No Content\r\n\r\n"), None),
        (Holds("HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nfine"), None),
        (Repeats("HTTP/1.1 200 OK\r\n\r\n", "more and more "), None),
        (Says(""), Some("connection closed")),
        (Says("SSH-2.0-OpenSSH_9.2\r\n"), Some("")),
        (Holds(""), Some("no answer within 10 s")),
        (Dribbles("HTTP/1.1 200 OK\r\nx: ", "y"), Some("no answer within 10 s")),
        (Repeats("HTTP/1.1 200 OK\r\nx: ", "yyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyy"), Some("")),
        (Says("HTTP/1.1 500 Oh\r\ncontent-length: 0\r\n\r\n"), Some("status 500")),
        (
            Says("HTTP/1.1 302 Found\r\nlocation: http://127.0.0.1:1/topic-that-is-secret\r\n\r\n"),
            Some("follows no redirect"),
        ),
        (Says("HTTP/1.1 404 No\r\n\r\nno /topic-that-is-secret for Bearer tk_also-secret"), Some("status 404")),
    ];
    let mut tried = JoinSet::new();
    for (manner, expected) in manners {
        tried.spawn(async move {
            let server = LoopbackServer::tcp(move |stream| answer(manner, stream)).await;
            let began = Instant::now();
            let told = told(&format!("http://{}", server.address), None).await;
            (manner, expected, told, began.elapsed())
        });
    }
    for (manner, expected, told, took) in tried.join_all().await {
        defib_harness::nightly_time_limit(took, http::WITHIN + Duration::from_secs(5));
        assert_eq!(told.is_ok(), expected.is_none(), "{manner:?}: {told:?}");
        let said = told.as_ref().map_or_else(ToString::to_string, Clone::clone);
        assert!(said.contains(expected.unwrap_or_default()), "{manner:?}: {said}");
        let all = format!("{said} {told:?}");
        assert!(!all.contains(TOPIC) && !all.contains(TOKEN), "{manner:?}: {all}");
    }
}

#[test]
fn quiet_hours_silence_neither_an_outage_nor_a_call_for_a_person() {
    let day = Duration::from_secs(24 * 3_600);
    let always = MaintenanceWindow {
        days: [true; 7],
        start: Duration::ZERO,
        length: day,
        offset_minutes: 0,
        offset_transitions: Vec::new(),
        blocks_from: ActionClass::Harmless,
        description: String::new(),
    };
    let to = ReceiverConfig { kind: ReceiverKind::Ntfy, quiet_hours: Some(always), ..ReceiverConfig::default() };
    for (event, state, sounds) in [
        (NoticeEvent::Outage, "outage", true),
        (NoticeEvent::NeedsOperator, "degraded", true),
        (NoticeEvent::Reminder, "outage", true),
        (NoticeEvent::Acted, "outage", false),
        (NoticeEvent::Degraded, "degraded", false),
        (NoticeEvent::Recovered, "well", false),
    ] {
        let notice = NoticeBody { event, state: state.to_owned(), ..NoticeBody::default() };
        assert_eq!(!is_quiet(&to, &notice), sounds, "{event:?}");
    }
}

#[tokio::test]
async fn who_asks_to_be_left_alone_says_for_how_long() {
    let busy = Manner::Says("HTTP/1.1 429 Slow down\r\nretry-after: 7\r\n\r\n");
    let server = LoopbackServer::tcp(move |stream| answer(busy, stream)).await;
    let told = told(&format!("http://{}", server.address), None).await;
    let rest = Some(Duration::from_secs(7));
    let error = told.unwrap_err();
    assert!(matches!(error, SendError::Answered { rest: asked, .. } if asked == rest), "{error:?}");
    assert!(!error.is_final(ReceiverKind::Webhook));
}

#[tokio::test]
async fn retry_after_may_be_a_date() {
    for (response, seconds) in [
        (
            "HTTP/1.1 503 x\r\ndate: Sun, 06 Nov 1994 08:49:37 GMT\r\n\
             retry-after: Sun, 06 Nov 1994 08:51:07 GMT\r\n\r\n",
            90,
        ),
        ("HTTP/1.1 429 x\r\nretry-after: Fri, 31 Dec 2100 23:59:59 GMT\r\n\r\n", REST_MAX.as_secs()),
        ("HTTP/1.1 429 x\r\nretry-after: Sun, 06 Nov 1994 08:51:07 GMT\r\n\r\n", 0),
    ] {
        let server = LoopbackServer::tcp(move |stream| answer(Manner::Says(response), stream)).await;
        let error = told(&format!("http://{}", server.address), None).await.unwrap_err();
        assert_eq!(error.rest(), Duration::from_secs(seconds), "{response}");
    }
}

#[test]
fn status_404_is_final_only_at_discord() {
    let error = SendError::Answered { status: 404, said: String::new(), rest: None };
    assert_eq!([ReceiverKind::Discord, ReceiverKind::Webhook].map(|kind| error.is_final(kind)), [true, false]);
}

#[test]
fn a_login_is_taken_only_from_the_authority() {
    let password = |address: &str| Login::of(address).map(|login| login.password);
    assert_eq!(password("https://kim:p@ss:wört%21@[::1]:8443/t").as_deref(), Some("p@ss:wört!"));
    assert_eq!(password("https://a.example/kim:x@b?c=@"), None);
    let (uri, port) = http::parts("https://kim:p@ss@[::1]:8443/t@u").unwrap();
    assert_eq!((uri.to_string().as_str(), port), ("https://[::1]:8443/t@u", 8_443));
    assert!(matches!(http::parts("https://kim:ab/cd@a.example"), Err(SendError::UnescapedPassword)));
}

#[tokio::test]
async fn a_certificate_must_come_from_whom_we_trust() {
    let authority = TestCa::new();
    let well = Manner::Says("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok");
    let server =
        LoopbackServer::tls(tls_acceptor(&authority.issue(LOOPBACK, 2100)), move |stream| answer(well, stream)).await;
    let address = format!("https://{}", server.address);
    assert_eq!(told(&address, Some(&authority.pem)).await.unwrap(), "ok");
    let stranger = told(&address, Some(&TestCa::new().pem)).await.unwrap_err().to_string();
    assert!(stranger.contains("unknown CA"), "{stranger}");
}

#[tokio::test]
async fn what_is_no_address_is_not_shown() {
    for address in ["ftp://ntfy.example", "http://kim:secret@", "ntfy.example", "", "http://"] {
        let error = told(address, None).await.unwrap_err();
        assert!(matches!(error, SendError::NoAddress), "{address}: {error:?}");
    }
    let name = told("http://no-such-host.invalid", None).await.unwrap_err().to_string();
    assert!(name.contains("name in its address") && !name.contains("no-such-host"), "{name}");
}

#[tokio::test]
async fn a_port_that_is_none_is_not_replaced_by_the_usual_one() {
    for port in ["180800", "0", "80a"] {
        let error = address_fault(&ReceiverConfig::default(), &format!("http://127.0.0.1:{port}/topic"));
        assert!(matches!(error, Some(SendError::NoPort | SendError::NoAddress)), "{port}: {error:?}");
    }
    let port = |address: &str| http::parts(address).unwrap().1;
    assert_eq!(["http://a.example", "https://[::1]/t", "https://[::1]:8443"].map(port), [80, 443, 8_443]);
}

#[tokio::test]
async fn a_self_signed_certificate_is_its_own_authority_until_it_expires() {
    let made = |until_year: i32| {
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(until_year, 1, 1);
        let key = rcgen::KeyPair::generate().unwrap();
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    };
    let said = async |shown: &(String, String), ca: &str| {
        let well = Manner::Says("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok");
        let server = LoopbackServer::tls(tls_acceptor(shown), move |stream| answer(well, stream)).await;
        told(&format!("https://{}", server.address), Some(ca)).await.map_err(|error| error.to_string())
    };
    let (own, other, old) = (made(2100), made(2100), made(2024));
    assert_eq!(said(&own, &own.0).await.as_deref(), Ok("ok"));
    assert!(said(&old, &old.0).await.unwrap_err().contains("expired"));
    assert!(said(&other, &own.0).await.is_err(), "it is another one");
    assert!(said(&(own.0.clone(), other.1), &own.0).await.is_err(), "the server does not have its key");
}
