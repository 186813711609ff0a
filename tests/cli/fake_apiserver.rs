//! A TLS server that answers every request with the same HTTP status, in place of an API server.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

/// Runs until the test process exits.
pub(super) struct FakeApiServer {
    status: Arc<AtomicU16>,
}

impl FakeApiServer {
    /// Listens on this port of the loopback, and answers with `status`.
    pub(super) fn start(port: u16, identity: &rcgen::CertifiedKey<rcgen::KeyPair>, status: u16) -> FakeApiServer {
        let key = rustls::pki_types::PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
        let chain = vec![identity.cert.der().clone()];
        let config =
            Arc::new(rustls::ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key).unwrap());
        let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
        let server = FakeApiServer { status: Arc::new(AtomicU16::new(status)) };
        let status = Arc::clone(&server.status);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let tls = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
                let status = Arc::clone(&status);
                std::thread::spawn(move || {
                    let mut stream = BufReader::new(rustls::StreamOwned::new(tls, stream));
                    let mut line = String::new();
                    while stream.read_line(&mut line).is_ok_and(|read| read > 0) {
                        if std::mem::take(&mut line) == "\r\n" {
                            let status = status.load(Ordering::SeqCst);
                            let response = format!("HTTP/1.1 {status} Status\r\ncontent-length: 2\r\n\r\nok");
                            let _ = stream.get_mut().write_all(response.as_bytes());
                        }
                    }
                });
            }
        });
        server
    }

    /// Changes the status of all later responses.
    pub(super) fn set_http_status(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }
}
