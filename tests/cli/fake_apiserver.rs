//! Minimal HTTPS servers in place of an API server.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

/// Answers every request with the same HTTP status. Runs until the test process exits.
pub(super) struct FakeApiServer {
    status: Arc<AtomicU16>,
}

impl FakeApiServer {
    /// Listens on this port of the loopback, and answers with `status`.
    pub(super) fn start(port: u16, identity: &rcgen::CertifiedKey<rcgen::KeyPair>, status: u16) -> FakeApiServer {
        let server = FakeApiServer { status: Arc::new(AtomicU16::new(status)) };
        let status = Arc::clone(&server.status);
        spawn_https_server(port, identity, move |_| (status.load(Ordering::SeqCst), "ok".to_owned()));
        server
    }

    /// Changes the status of all later responses.
    pub(super) fn set_http_status(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }
}

pub(super) fn tls_server_config(certificate: &rcgen::Certificate, key: &rcgen::KeyPair) -> Arc<ServerConfig> {
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let chain = vec![certificate.der().clone()];
    Arc::new(ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key).unwrap())
}

/// Runs [`serve_requests`] for every connection to this port of the loopback, until the test process exits.
pub(super) fn spawn_https_server(
    port: u16,
    identity: &rcgen::CertifiedKey<rcgen::KeyPair>,
    respond: impl Fn(&str) -> (u16, String) + Clone + Send + 'static,
) {
    let config = tls_server_config(&identity.cert, &identity.signing_key);
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let stream = StreamOwned::new(ServerConnection::new(Arc::clone(&config)).unwrap(), stream);
            let respond = respond.clone();
            std::thread::spawn(move || serve_requests(stream, respond));
        }
    });
}

/// Answers requests that have no body. `respond` gets the head of a request, and returns the status and the body.
pub(super) fn serve_requests(stream: impl Read + Write, respond: impl Fn(&str) -> (u16, String)) {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).is_ok_and(|read| read > 0) {
        if !head.ends_with("\r\n\r\n") {
            continue;
        }
        let (status, body) = respond(&head);
        let response = format!("HTTP/1.1 {status} Status\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let _ = stream.get_mut().write_all(response.as_bytes());
        head.clear();
    }
}
