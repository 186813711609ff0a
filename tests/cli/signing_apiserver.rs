//! An API server with RBAC objects and CertificateSigningRequests, which openssl verifies and signs. Like a single k3s
//! server, it has separate client and server CAs and no etcd.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_transport::certificate::common_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use serde_json::{Value, json};

pub(super) const ADMIN_TOKEN: &str = "token-of-the-admin";
pub(super) const RBAC_API: &str = "/apis/rbac.authorization.k8s.io/v1";
const CSR_PATH: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
/// The `--cluster-signing-duration`.
const MAX_VALIDITY_DAYS: u64 = 90;

/// What happens to a CertificateSigningRequest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SignerBehavior {
    #[default]
    Sign,
    /// The controller manager is down.
    Ignore,
    /// Another approver denies the request first.
    Deny,
    /// The signer uses a CA that the API server does not trust.
    SignWithServerCa,
}

#[derive(Default)]
pub(super) struct ClusterState {
    /// The objects that clients created, by path.
    pub(super) objects: BTreeMap<String, Value>,
    /// Every request other than `GET`, as `METHOD PATH`.
    pub(super) writes: Vec<String>,
    pub(super) signer: SignerBehavior,
    /// The admin may not write to a path that contains this text.
    pub(super) forbidden_path: Option<&'static str>,
    pub(super) last_client_certificate: Vec<u8>,
    port: u16,
    pki_dir: PathBuf,
}

/// Runs until the test process exits.
pub(super) struct SigningApiServer {
    pub(super) port: u16,
    pki_dir: Arc<tempfile::TempDir>,
    state: Arc<Mutex<ClusterState>>,
}

fn openssl(dir: &Path, line: &str) {
    let output = Command::new("openssl").args(line.split_whitespace()).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "openssl {line}: {}", String::from_utf8_lossy(&output.stderr));
}

impl SigningApiServer {
    pub(super) fn start() -> SigningApiServer {
        let pki_dir = tempfile::tempdir().unwrap();
        let dir = pki_dir.path();
        let extensions = "basicConstraints=CA:FALSE\nsubjectAltName=IP:127.0.0.1\n";
        std::fs::write(dir.join("server.ext"), extensions).unwrap();
        std::fs::write(dir.join("client.ext"), "extendedKeyUsage=clientAuth\n").unwrap();
        for name in ["client-ca", "server-ca"] {
            let files = format!("-keyout {name}.key -out {name}.crt");
            openssl(dir, &format!("req -x509 -newkey ed25519 -nodes -days 999 -subj /CN=k3s-{name}@1 {files}"));
        }
        openssl(dir, "req -new -newkey ed25519 -nodes -subj /CN=k3s -keyout server.key -out server.csr");
        let signer = "-CA server-ca.crt -CAkey server-ca.key -set_serial 2 -days 365";
        openssl(dir, &format!("x509 -req -in server.csr {signer} -extfile server.ext -out server.crt"));
        SigningApiServer::listen(Arc::new(pki_dir))
    }

    /// Starts another cluster that has the same CAs.
    pub(super) fn start_with_same_cas(&self) -> SigningApiServer {
        SigningApiServer::listen(Arc::clone(&self.pki_dir))
    }

    fn listen(pki_dir: Arc<tempfile::TempDir>) -> SigningApiServer {
        let certificate = |name: &str| CertificateDer::from_pem_file(pki_dir.path().join(name)).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(certificate("client-ca.crt")).unwrap();
        let verifier = WebPkiClientVerifier::builder(Arc::new(roots)).allow_unauthenticated().build().unwrap();
        let key = PrivateKeyDer::from_pem_file(pki_dir.path().join("server.key")).unwrap();
        let config = rustls::ServerConfig::builder().with_client_cert_verifier(verifier);
        let config = Arc::new(config.with_single_cert(vec![certificate("server.crt")], key).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let state = ClusterState { port, pki_dir: pki_dir.path().to_owned(), ..ClusterState::default() };
        let server = SigningApiServer { port, pki_dir, state: Arc::new(Mutex::new(state)) };
        let state = Arc::clone(&server.state);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let tls = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
                let state = Arc::clone(&state);
                std::thread::spawn(move || serve_connection(rustls::StreamOwned::new(tls, stream), &state));
            }
        });
        server
    }

    pub(super) fn state(&self) -> MutexGuard<'_, ClusterState> {
        self.state.lock().unwrap()
    }

    pub(super) fn pki_file(&self, name: &str) -> PathBuf {
        self.pki_dir.path().join(name)
    }

    pub(super) fn admin_kubeconfig(&self) -> String {
        let ca = STANDARD.encode(std::fs::read(self.pki_file("server-ca.crt")).unwrap());
        format!(
            "current-context: admin@prod\ncontexts: [{{ name: admin@prod, context: {{ cluster: c, user: u }} }}]\n\
             clusters: [{{ name: c, cluster: {{ server: \"https://127.0.0.1:{}\", certificate-authority-data: {ca} }} \
             }}]\nusers: [{{ name: u, user: {{ token: {ADMIN_TOKEN} }} }}]\n",
            self.port
        )
    }
}

type TlsStream = rustls::StreamOwned<rustls::ServerConnection, TcpStream>;

fn serve_connection(stream: TlsStream, state: &Mutex<ClusterState>) -> io::Result<()> {
    stream.sock.set_nodelay(true)?;
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        stream.read_exact(&mut body)?;
        let mut words = head.split(' ');
        let method = words.next().unwrap();
        let path = words.next().unwrap();
        let certificate = stream.get_ref().conn.peer_certificates().map(|chain| chain[0].to_vec());
        let mut state = state.lock().unwrap();
        if method != "GET" {
            state.writes.push(format!("{method} {path}"));
        }
        let (status, object) = match certificate {
            Some(certificate) => state.respond_to_client_cert_request(certificate, path),
            None if head.contains(ADMIN_TOKEN) => {
                state.respond_to_admin(method, path, serde_json::from_slice(&body).unwrap_or_default())
            }
            None => failure(401, "Unauthorized"),
        };
        drop(state);
        let body = object.to_string();
        let response = format!("HTTP/1.1 {status} Status\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.get_mut().write_all(response.as_bytes())?;
    }
}

fn failure(status: u16, message: &str) -> (u16, Value) {
    (status, json!({ "kind": "Status", "message": message }))
}

impl ClusterState {
    fn respond_to_client_cert_request(&mut self, certificate: Vec<u8>, path: &str) -> (u16, Value) {
        let binding = self.objects.get(&format!("{RBAC_API}/namespaces/kube-node-lease/rolebindings/defib-reader"));
        let is_bound =
            binding.is_some_and(|binding| binding["subjects"][0]["name"] == json!(common_name(&certificate)));
        self.last_client_certificate = certificate;
        match path.split('?').next().unwrap() {
            "/api" | "/readyz" | "/livez" | "/version" => (200, json!({ "gitVersion": "v1.34.1+k3s1" })),
            _ if is_bound && path.ends_with("/kube-node-lease/leases?limit=1") => (200, json!({ "items": [] })),
            _ => failure(403, "forbidden"),
        }
    }

    fn respond_to_admin(&mut self, method: &str, path: &str, mut body: Value) -> (u16, Value) {
        if method != "GET" && self.forbidden_path.is_some_and(|text| path.contains(text)) {
            return failure(403, "User \"viewer\" cannot write this resource");
        }
        let object = match method {
            "POST" => {
                if let Some(prefix) = body["metadata"]["generateName"].as_str() {
                    body["metadata"]["name"] = json!(format!("{prefix}{}", self.writes.len()));
                }
                let path = format!("{path}/{}", body["metadata"]["name"].as_str().unwrap());
                assert!(self.objects.insert(path, body.clone()).is_none(), "{body} already exists");
                Some(body)
            }
            "PUT" if path.starts_with(CSR_PATH) => return self.approve(path, body),
            "PUT" => self.objects.insert(path.to_owned(), body),
            "DELETE" => self.objects.remove(path),
            _ => self.read_object(path.split('?').next().unwrap()),
        };
        object.map_or_else(|| failure(404, "not found"), |object| (200, object))
    }

    fn read_object(&self, path: &str) -> Option<Value> {
        let node = json!({
            "metadata": { "name": "cp1", "labels": { "node-role.kubernetes.io/control-plane": "true" } },
            "status": { "addresses": [{ "type": "InternalIP", "address": "127.0.0.1" }] },
        });
        match path {
            "/version" => Some(json!({ "gitVersion": "v1.34.1+k3s1" })),
            "/api/v1/nodes" => Some(json!({ "items": [node] })),
            "/api/v1/namespaces/kube-system" => Some(json!({ "metadata": { "uid": self.port.to_string() } })),
            "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes" => {
                Some(json!({ "ports": [{ "port": self.port }], "endpoints": [{ "addresses": ["127.0.0.1"] }] }))
            }
            _ => self.objects.get(path).cloned(),
        }
    }

    fn approve(&mut self, path: &str, mut request: Value) -> (u16, Value) {
        assert_eq!(request["status"]["conditions"][0]["type"], "Approved");
        let mut response = (200, request.clone());
        match self.signer {
            SignerBehavior::Sign => request["status"]["certificate"] = self.sign(&request["spec"], "client-ca"),
            SignerBehavior::SignWithServerCa => {
                request["status"]["certificate"] = self.sign(&request["spec"], "server-ca");
            }
            SignerBehavior::Ignore => {}
            SignerBehavior::Deny => {
                request["status"] = json!({ "conditions": [{ "type": "Denied", "message": "against policy" }] });
                response = failure(409, "the object has been modified");
            }
        }
        self.objects.insert(path.strip_suffix("/approval").unwrap().to_owned(), request);
        response
    }

    fn sign(&self, spec: &Value, ca: &str) -> Value {
        assert_eq!(spec["signerName"], "kubernetes.io/kube-apiserver-client");
        let request = STANDARD.decode(spec["request"].as_str().unwrap()).unwrap();
        assert!(!String::from_utf8_lossy(&request).contains("PRIVATE KEY"));
        std::fs::write(self.pki_dir.join("client.csr"), request).unwrap();
        let days = MAX_VALIDITY_DAYS.min(spec["expirationSeconds"].as_u64().unwrap() / 86_400);
        let signer = format!("-CA {ca}.crt -CAkey {ca}.key -set_serial {} -days {days}", self.writes.len());
        openssl(&self.pki_dir, &format!("x509 -req -in client.csr {signer} -extfile client.ext -out client.crt"));
        json!(STANDARD.encode(std::fs::read(self.pki_dir.join("client.crt")).unwrap()))
    }
}
