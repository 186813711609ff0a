//! How receivers are reached: through a proxy, with the system's CAs, with a password, and with doubtful settings.

use std::io::{BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::{Inbox, Sent, Stage, await_that, request, stage};

/// The exit code, and both outputs on one line.
fn outcome(command: &mut Command) -> (i32, String) {
    let (code, stdout, stderr) = crate::said(command.output().unwrap());
    (code, format!("{stdout} {stderr}").split_whitespace().collect::<Vec<_>>().join(" "))
}

/// A proxy that answers in the place of `host`. Returns its port, the certificate, and the requests that it gets.
fn proxy_for(host: &str) -> (u16, String, Receiver<Sent>) {
    let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let config = ServerConfig::builder().with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key);
    let (config, listener) = (Arc::new(config.unwrap()), TcpListener::bind("127.0.0.1:0").unwrap());
    let (port, (log, requests)) = (listener.local_addr().unwrap().port(), channel());
    std::thread::spawn(move || {
        for mut reader in listener.incoming().flatten().map(BufReader::new) {
            let Ok(Some(connect)) = request(&mut reader) else { continue };
            let _ = log.send(connect);
            let _ = reader.get_mut().write_all(b"HTTP/1.1 200 Connection established\r\n\r\n");
            let connection = ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut reader = BufReader::new(StreamOwned::new(connection, reader.into_inner()));
            let Ok(Some(message)) = request(&mut reader) else { continue };
            let _ = log.send(message);
            let _ = reader.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
            let _ = reader.get_mut().flush();
        }
    });
    (port, made.cert.pem(), requests)
}

#[test]
fn a_message_passes_the_proxy_and_trusts_ssl_cert_file() {
    let (inbox, (port, certificate, requests)) = (Inbox::new(200), proxy_for("receiver.invalid"));
    let stage = stage(&inbox, &[("webhook", ""), ("ntfy", "/topic")]);
    std::fs::write(stage.path("webhook"), "https://receiver.invalid/hook").unwrap();
    std::fs::write(stage.path("ca.pem"), certificate).unwrap();
    let mut test = stage.command(&["notify", "test"]);
    for name in ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY"] {
        test.env(name, format!("http://kim:s3cret@127.0.0.1:{port}"));
    }
    test.env_remove("NO_PROXY").env_remove("no_proxy").env_remove("SSL_CERT_DIR");
    let (code, said) = outcome(test.env("SSL_CERT_FILE", stage.path("ca.pem")));
    assert_eq!((code, inbox.of("/topic").len()), (0, 1), "{said}");
    let [connect, message]: [Sent; 2] = Vec::from_iter(requests.try_iter()).try_into().unwrap();
    assert_eq!((connect.path.as_str(), message.path.as_str()), ("receiver.invalid:443", "/hook"));
    assert_eq!(connect.headers["proxy-authorization"], "Basic a2ltOnMzY3JldA==");
    assert!(!message.headers.contains_key("proxy-authorization"));

    let (code, said) = outcome(test.env("SSL_CERT_FILE", stage.path("missing.pem")));
    assert!(code == 4 && said.contains("SSL_CERT_FILE"), "{said}");
    let mut check = stage.command(&["config", "check"]);
    let (_, said) = outcome(check.env("HTTPS_PROXY", "socks5://127.0.0.1").env("NO_PROXY", "other.invalid"));
    assert!(said.contains("warning: notify webhook: HTTPS_PROXY") && !said.contains("notify ntfy"), "{said}");
}

#[test]
fn a_password_in_the_address_is_sent_as_basic_authentication_and_never_shown() {
    let inbox = Inbox::new(200);
    let stage = stage(&inbox, &[("alertmanager", "")]);
    let address = format!("http://kim:s3cret%2F@127.0.0.1:{}", inbox.port);
    std::fs::write(stage.path("alertmanager"), &address).unwrap();
    *inbox.says.lock().unwrap() = Some("{\"echo\":\"s3cret/ a2ltOnMzY3JldC8=\"}");
    let (code, said) = outcome(&mut stage.command(&["notify", "test"]));
    assert!(code == 0 && said.contains("echo") && !said.contains("s3cret") && !said.contains("a2lt"), "{said}");
    let headers = &inbox.of("/api/v2/alerts")[0].headers;
    assert_eq!(headers["authorization"], "Basic a2ltOnMzY3JldC8=");
    assert_eq!(headers["host"], format!("127.0.0.1:{}", inbox.port));

    std::fs::write(stage.path("token"), "tk_abc123").unwrap();
    std::fs::write(stage.path("plain"), format!("http://127.0.0.1:{}/topic", inbox.port)).unwrap();
    stage.configure(
        "  - { name: both, to: webhook, url-file: alertmanager, token-file: token }\n  \
         - { name: button, to: ntfy, url-file: plain, seen-url-file: alertmanager }\n",
    );
    for command in [["config", "check"], ["notify", "test"]] {
        let (_, said) = outcome(&mut stage.command(&command));
        assert!(said.contains("remove one of them") && said.contains("the button would show"), "{said}");
    }
    assert!(!inbox.of("/topic")[0].headers.contains_key("actions"));
}

#[test]
fn a_secret_in_quotes_signs_as_it_is_written_with_a_warning() {
    let (inbox, stage) = (Inbox::new(200), Stage::new());
    std::fs::write(stage.path("url"), format!("http://127.0.0.1:{}/hook", inbox.port)).unwrap();
    std::fs::write(stage.path("secret"), "\"s3cret\"\n").unwrap();
    stage.configure("notify: [{ name: hook, to: webhook, url-file: url, secret-file: secret }]\n");
    for command in [["config", "check"], ["notify", "test"]] {
        let (code, said) = outcome(&mut stage.command(&command));
        assert!(code == 0 && said.contains("warning: notify hook:") && said.contains("in quotes"), "{said}");
    }
    let sent = &inbox.of("/hook")[0];
    let signature =
        ring::hmac::sign(&ring::hmac::Key::new(ring::hmac::HMAC_SHA256, b"\"s3cret\""), sent.body.as_bytes());
    let signature: String = signature.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(sent.headers["x-defib-signature"], format!("sha256={signature}"));
}

#[test]
fn a_plain_ok_counts_as_taken_with_a_warning() {
    let inbox = Inbox::new(200);
    let stage = stage(&inbox, &[("alertmanager", ""), ("ntfy", "/topic")]);
    *inbox.says.lock().unwrap() = Some("ok\n");
    let (code, said) = outcome(&mut stage.command(&["notify", "test"]));
    assert_eq!((code, said.matches(" took it").count(), said.matches("warning").count()), (0, 2, 2), "{said}");
}

#[test]
fn an_unfamiliar_answer_ends_the_retries_and_the_receiver_stays_reported() {
    let inbox = Inbox::new(200);
    let stage = stage(&inbox, &[("slack", "/hook")]);
    *inbox.says.lock().unwrap() = Some("thanks");
    let _daemon = stage.daemon();
    let is_settled = || {
        let rows =
            defib::journal::JournalReader::open(&stage.journal()).unwrap().recent_records(9, None, &["delivered"]);
        let mut bodies = rows.unwrap().rows.into_iter().map(|row| row.body);
        bodies.any(|body| matches!(body, defib::journal::RecordBody::Delivered(delivered) if !delivered.key.is_empty()))
    };
    await_that("the message is given up", is_settled);
    let sent = inbox.of("/hook");
    assert_eq!(sent.iter().filter(|copy| copy.body == sent[0].body).count(), 3);
    await_that("the receiver is reported", || {
        stage.run(&["status", "--output", "json"]).1.contains("does not answer as slack does")
    });
}
