//! Connecting to notification receivers: through a proxy, with the system's CAs, with a password, and with suspicious
//! settings.

use std::io::{BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use defib_harness::exit_codes::EXIT_ERROR;
use rustls::{ServerConnection, StreamOwned};

use super::{CliTestEnv, MockReceiver, ReceivedRequest, env_with_receivers, read_request, wait_until};
use crate::fake_apiserver::tls_server_config;

const NO_CONTENT: &[u8] = b"HTTP/1.1 204 No Content\r\n\r\n";

/// Returns the exit code, and stdout and stderr joined on one line.
fn exit_code_and_output(command: &mut Command) -> (i32, String) {
    let (code, stdout, stderr) = crate::run_to_completion(command);
    (code, crate::collapse_whitespace(&format!("{stdout} {stderr}")))
}

/// Starts a proxy that impersonates `host`. Returns its port, the certificate, and the requests that it receives.
fn start_proxy(host: &str, response: &'static [u8]) -> (u16, String, Receiver<ReceivedRequest>) {
    let certified = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
    let config = tls_server_config(&certified.cert, &certified.signing_key);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let (sender, requests) = channel();
    std::thread::spawn(move || {
        for mut reader in listener.incoming().flatten().map(BufReader::new) {
            let Ok(Some(connect)) = read_request(&mut reader) else { continue };
            let _ = sender.send(connect);
            let _ = reader.get_mut().write_all(b"HTTP/1.1 200 Connection established\r\n\r\n");
            let connection = ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut reader = BufReader::new(StreamOwned::new(connection, reader.into_inner()));
            let Ok(Some(message)) = read_request(&mut reader) else { continue };
            let _ = sender.send(message);
            let _ = reader.get_mut().write_all(response);
            let _ = reader.get_mut().flush();
        }
    });
    (port, certified.cert.pem(), requests)
}

#[test]
fn a_message_passes_the_proxy_and_trusts_ssl_cert_file() {
    let mock_receiver = MockReceiver::with_status(200);
    let (port, certificate, requests) = start_proxy("receiver.invalid", NO_CONTENT);
    let env = env_with_receivers(&mock_receiver, &[("webhook", ""), ("ntfy", "/topic")]);
    env.write_file("webhook", "https://receiver.invalid/hook");
    env.write_file("ca.pem", certificate);
    let mut notify_test = env.defib_command(&["notify", "test"]);
    for name in ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY"] {
        notify_test.env(name, format!("http://kim:s3cret@127.0.0.1:{port}"));
    }
    notify_test.env_remove("NO_PROXY").env_remove("no_proxy").env_remove("SSL_CERT_DIR");
    let (code, output) = exit_code_and_output(notify_test.env("SSL_CERT_FILE", env.path_in_temp_dir("ca.pem")));
    assert_eq!((code, mock_receiver.requests_to("/topic").len()), (0, 1), "{output}");
    let [connect, message]: [ReceivedRequest; 2] = Vec::from_iter(requests.try_iter()).try_into().unwrap();
    assert_eq!((connect.path.as_str(), message.path.as_str()), ("receiver.invalid:443", "/hook"));
    assert_eq!(connect.headers["proxy-authorization"], "Basic a2ltOnMzY3JldA==");
    assert!(!message.headers.contains_key("proxy-authorization"));

    let (code, output) = exit_code_and_output(notify_test.env("SSL_CERT_FILE", env.path_in_temp_dir("missing.pem")));
    assert!(code == EXIT_ERROR && output.contains("SSL_CERT_FILE"), "{output}");
    let mut check = env.defib_command(&["config", "check"]);
    let (_, output) =
        exit_code_and_output(check.env("HTTPS_PROXY", "socks5://127.0.0.1").env("NO_PROXY", "other.invalid"));
    assert!(output.contains("warning: receiver webhook: HTTPS_PROXY") && !output.contains("receiver ntfy"), "{output}");
}

#[test]
fn a_failed_proxy_is_bypassed_unless_that_is_forbidden_or_the_request_was_sent() {
    const HOST: &str = "receiver.invalid";
    if !crate::has_root_or_skip() {
        return;
    }
    let identity = rcgen::generate_simple_self_signed([HOST.to_owned()]).unwrap();
    let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
    let env = CliTestEnv::new();
    env.write_file("url", format!("https://{HOST}:{}/hook", receiver.local_addr().unwrap().port()));
    env.write_file("hosts", format!("127.0.0.1 {HOST}\n"));
    let (silent_port, silent_certificate, forwarded) = start_proxy(HOST, b"");
    env.write_file("ca.pem", identity.cert.pem() + &silent_certificate);
    env.append_config("notify: [{ name: hook, to: webhook, url-file: url, ca: ca.pem }]\n");
    let (sender, deliveries) = channel();
    let config = tls_server_config(&identity.cert, &identity.signing_key);
    std::thread::spawn(move || {
        for stream in receiver.incoming().flatten() {
            let connection = ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut reader = BufReader::new(StreamOwned::new(connection, stream));
            let Ok(Some(message)) = read_request(&mut reader) else { continue };
            let _ = sender.send(message);
            let _ = reader.get_mut().write_all(NO_CONTENT);
            let _ = reader.get_mut().flush();
        }
    });
    let notify_test = |proxy: &str| {
        // The receiver's name resolves only in this private mount namespace.
        let script = "mount --bind hosts /etc/hosts && exec \"$0\" --config defib.yaml notify test";
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script, crate::DEFIB_BIN]).current_dir(env.path_in_temp_dir(""));
        let (code, output) =
            exit_code_and_output(command.env("HTTPS_PROXY", proxy).env_remove("NO_PROXY").env_remove("no_proxy"));
        ((code, deliveries.try_iter().count()), output)
    };
    let unresponsive = TcpListener::bind("127.0.0.1:0").unwrap();
    let (untrusted_port, _, _) = start_proxy(HOST, NO_CONTENT);
    let failing_proxies =
        [defib_harness::reserve_port(), untrusted_port].map(|port| format!("http://127.0.0.1:{port}"));
    for proxy in failing_proxies.iter().chain([&format!("http://{}", unresponsive.local_addr().unwrap())]) {
        let (result, output) = notify_test(proxy);
        assert!(result == (0, 1) && output.contains("so defib connected directly"), "{proxy}: {result:?} {output}");
    }
    let (result, output) = notify_test(&format!("http://127.0.0.1:{silent_port}"));
    let copies = result.1 + forwarded.try_iter().filter(|request| request.path == "/hook").count();
    assert_eq!(copies, 1, "{output}");

    env.replace_in_config("ca: ca.pem }", "ca: ca.pem, proxy-fallback: none }");
    for proxy in failing_proxies.iter().map(String::as_str).chain(["socks5://127.0.0.1"]) {
        let (result, output) = notify_test(proxy);
        assert!(result == (EXIT_ERROR, 0) && output.contains("HTTPS_PROXY"), "{proxy}: {result:?} {output}");
    }
}

#[test]
fn a_password_in_the_address_is_sent_as_basic_authentication_and_never_shown() {
    let mock_receiver = MockReceiver::with_status(200);
    let env = env_with_receivers(&mock_receiver, &[("alertmanager", "")]);
    let address = format!("http://kim:s3cret%2F@127.0.0.1:{}", mock_receiver.port);
    env.write_file("alertmanager", &address);
    *mock_receiver.response_body_override.lock().unwrap() = Some("{\"echo\":\"s3cret/ a2ltOnMzY3JldC8=\"}");
    let (code, output) = exit_code_and_output(&mut env.defib_command(&["notify", "test"]));
    assert!(code == 0 && output.contains("echo") && !output.contains("s3cret") && !output.contains("a2lt"), "{output}");
    let headers = &mock_receiver.requests_to("/api/v2/alerts")[0].headers;
    assert_eq!(headers["authorization"], "Basic a2ltOnMzY3JldC8=");
    assert_eq!(headers["host"], format!("127.0.0.1:{}", mock_receiver.port));

    env.write_file("token", "tk_abc123");
    env.write_file("plain", format!("http://127.0.0.1:{}/topic", mock_receiver.port));
    env.append_config(
        "  - { name: both, to: webhook, url-file: alertmanager, token-file: token }\n  \
         - { name: button, to: ntfy, url-file: plain, seen-url-file: alertmanager }\n",
    );
    for command in [["config", "check"], ["notify", "test"]] {
        let (_, output) = exit_code_and_output(&mut env.defib_command(&command));
        assert!(output.contains("use only one of them") && output.contains("the button would expose"), "{output}");
    }
    assert!(!mock_receiver.requests_to("/topic")[0].headers.contains_key("actions"));
}

#[test]
fn quoted_secret_signs_verbatim_with_a_warning() {
    let mock_receiver = MockReceiver::with_status(200);
    let env = CliTestEnv::new();
    env.write_file("url", format!("http://127.0.0.1:{}/hook", mock_receiver.port));
    env.write_file("secret", "\"s3cret\"\n");
    env.append_config("notify: [{ name: hook, to: webhook, url-file: url, secret-file: secret }]\n");
    for command in [["config", "check"], ["notify", "test"]] {
        let (code, output) = exit_code_and_output(&mut env.defib_command(&command));
        assert!(
            code == 0 && output.contains("warning: receiver hook:") && output.contains("the value is quoted"),
            "{output}"
        );
    }
    let sent = &mock_receiver.requests_to("/hook")[0];
    let signature =
        ring::hmac::sign(&ring::hmac::Key::new(ring::hmac::HMAC_SHA256, b"\"s3cret\""), sent.body.as_bytes());
    let signature: String = signature.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(sent.headers["x-defib-signature"], format!("sha256={signature}"));
}

#[test]
fn plain_ok_counts_as_accepted_with_a_warning() {
    let mock_receiver = MockReceiver::with_status(200);
    let env = env_with_receivers(&mock_receiver, &[("alertmanager", ""), ("ntfy", "/topic")]);
    *mock_receiver.response_body_override.lock().unwrap() = Some("ok\n");
    let (code, output) = exit_code_and_output(&mut env.defib_command(&["notify", "test"]));
    assert_eq!(
        (code, output.matches(" accepted the notification").count(), output.matches("warning").count()),
        (0, 2, 2),
        "{output}"
    );
}

#[test]
fn unexpected_response_ends_retries_and_receiver_stays_reported() {
    let mock_receiver = MockReceiver::with_status(200);
    let env = env_with_receivers(&mock_receiver, &[("slack", "/hook")]);
    *mock_receiver.response_body_override.lock().unwrap() = Some("thanks");
    let _daemon = env.start_daemon();
    let is_recorded_as_delivered = || {
        let rows =
            defib_journal::JournalReader::open(&env.journal_dir()).unwrap().recent_records(9, None, &["delivered"]);
        let mut bodies = rows.unwrap().rows.into_iter().map(|row| row.body);
        bodies.any(|body| match body {
            defib_journal::RecordBody::NotificationDelivered(delivered) => !delivered.idempotency_key.is_empty(),
            _ => false,
        })
    };
    wait_until("the retries end", is_recorded_as_delivered);
    let sent = mock_receiver.requests_to("/hook");
    assert_eq!(sent.iter().filter(|copy| copy.body == sent[0].body).count(), 3);
    wait_until("the receiver is reported", || {
        env.stdout_of(&["status", "--output", "json"]).contains("unexpected response for a receiver of type slack")
    });
}
