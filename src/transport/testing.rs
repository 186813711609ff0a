//! Loopback servers and certificates for the client tests.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use defib_config::PemFilePaths;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{RootCertStore, ServerConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// A CA generated for one test.
pub struct TestCa {
    issuer: Issuer<'static, KeyPair>,
    pub certificate_pem: String,
}

impl Default for TestCa {
    fn default() -> TestCa {
        TestCa::new()
    }
}

impl TestCa {
    pub fn new() -> TestCa {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let certificate_pem = params.self_signed(&key).unwrap().pem();
        TestCa { issuer: Issuer::new(params, key), certificate_pem }
    }

    /// Issues a PEM certificate and key for `address`, valid until the end of `until_year`.
    pub fn issue_for_address(&self, address: IpAddr, until_year: i32) -> (String, String) {
        self.issue_with_algorithm(address, until_year, &rcgen::PKCS_ECDSA_P256_SHA256)
    }

    /// Like `issue_for_address`, with the given key algorithm.
    pub fn issue_with_algorithm(
        &self,
        address: IpAddr,
        until_year: i32,
        algorithm: &'static rcgen::SignatureAlgorithm,
    ) -> (String, String) {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.subject_alt_names = vec![SanType::IpAddress(address)];
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(until_year, 12, 31);
        let key = KeyPair::generate_for(algorithm).unwrap();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    /// Issues a PEM certificate and key for these host names and addresses.
    pub fn issue_for_names(&self, names: &[&str], not_after: Option<std::time::SystemTime>) -> (String, String) {
        let mut params = CertificateParams::new(Vec::from_iter(names.iter().map(ToString::to_string))).unwrap();
        params.not_after = not_after.map_or(params.not_after, Into::into);
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    /// Writes a client credential to files in `directory`.
    pub fn write_client_credential(&self, directory: &Path) -> PemFilePaths {
        let (certificate, key) = self.issue_for_address(LOOPBACK, 2100);
        PemFilePaths {
            ca_file: write_file(directory, "ca.crt", &self.certificate_pem),
            certificate_file: write_file(directory, "client.crt", &certificate),
            key_file: write_file(directory, "client.key", &key),
        }
    }

    /// Returns a TLS acceptor with a certificate for `address` that accepts only clients of this CA.
    pub fn mtls_acceptor(&self, address: IpAddr, until_year: i32) -> TlsAcceptor {
        let (certificate, key) = self.issue_for_address(address, until_year);
        let mut client_roots = RootCertStore::empty();
        client_roots.add(CertificateDer::from_pem_slice(self.certificate_pem.as_bytes()).unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(client_roots), Arc::clone(&provider)).build().unwrap();
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier)
            .with_single_cert(
                vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()],
                PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap(),
            )
            .unwrap();
        config.alpn_protocols = vec![b"h2".to_vec()];
        TlsAcceptor::from(Arc::new(config))
    }
}

/// Returns a TLS acceptor that presents this certificate and requests no client certificate. The key need not match the
/// certificate.
pub fn tls_acceptor((certificate, key): &(String, String)) -> TlsAcceptor {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
    let key = any_supported_type(&PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap()).unwrap();
    let pair = SingleCertAndKey::from(CertifiedKey::new(chain, key));
    TlsAcceptor::from(Arc::new(config.with_no_client_auth().with_cert_resolver(Arc::new(pair))))
}

/// The address of the tests' servers.
pub const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Writes a file and returns its path.
pub fn write_file(directory: &Path, name: &str, text: &str) -> PathBuf {
    let file = directory.join(name);
    defib_system::private_files::write_atomic(&file, text).unwrap();
    file
}

/// A test server that stops when dropped.
pub struct LoopbackServer {
    pub address: SocketAddr,
    task: JoinHandle<()>,
}

impl LoopbackServer {
    /// Passes every connection to `serve`, one after the other.
    pub async fn start_tcp<F: Future<Output = ()> + Send>(
        serve: impl Fn(TcpStream) -> F + Send + Sync + 'static,
    ) -> LoopbackServer {
        let listener = TcpListener::bind(defib_harness::reserve_unused_address()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                serve(stream).await;
            }
        });
        LoopbackServer { address, task }
    }

    /// Like `start_tcp`, behind TLS. Drops connections whose handshake fails.
    pub async fn start_tls<F: Future<Output = ()> + Send>(
        acceptor: TlsAcceptor,
        serve: impl Fn(TlsStream<TcpStream>) -> F + Send + Sync + 'static,
    ) -> LoopbackServer {
        let serve = Arc::new(serve);
        LoopbackServer::start_tcp(move |stream| {
            let acceptor = acceptor.clone();
            let serve = Arc::clone(&serve);
            async move {
                if let Ok(stream) = acceptor.accept(stream).await {
                    serve(stream).await;
                }
            }
        })
        .await
    }
}

impl Drop for LoopbackServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}
