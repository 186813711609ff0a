//! A control plane of fake API servers on 127.0.0.x, with a kubeconfig, for commands that run without `defib.yaml`.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use defib_harness::reserve_port;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::{Value, json};

use super::fake_apiserver::{serve_requests, tls_server_config};
use super::{collapse_whitespace, isolated_defib_command, run_to_completion};

/// The `x` in each node's address 127.0.0.x.
pub(super) const NODE_LAST_OCTETS: [u8; 3] = [11, 12, 13];
pub(super) const VIP_LAST_OCTET: u8 = 100;
pub(super) const TOKEN: &str = "token-of-the-test";
pub(super) const NODES_PATH: &str =
    "/api/v1/nodes?resourceVersion=0&labelSelector=node-role.kubernetes.io/control-plane";
const PODS_PATH: &str =
    "/api/v1/namespaces/kube-system/pods?resourceVersion=0&labelSelector=component%3Dkube-apiserver";

/// The body for each path. All other paths are forbidden.
type Routes = Arc<Mutex<BTreeMap<String, String>>>;

/// Closes its port on drop.
pub(super) struct StoppableListener {
    address: SocketAddr,
    is_stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl StoppableListener {
    fn start(address: SocketAddr, mut on_connection: impl FnMut(TcpStream) + Send + 'static) -> StoppableListener {
        let listener = TcpListener::bind(address).unwrap();
        let is_stopping = Arc::new(AtomicBool::new(false));
        let stop_requested = Arc::clone(&is_stopping);
        let thread = std::thread::spawn(move || {
            let mut accepted = Vec::new();
            for stream in listener.incoming().flatten().take_while(|_| !stop_requested.load(Ordering::SeqCst)) {
                accepted.extend(stream.try_clone());
                on_connection(stream);
            }
            accepted.iter().for_each(|stream| drop(stream.shutdown(std::net::Shutdown::Both)));
        });
        StoppableListener { address, is_stopping, thread: Some(thread) }
    }

    /// Starts an HTTP proxy that responds with 502 if the target is down.
    pub(super) fn start_proxy(address: SocketAddr) -> StoppableListener {
        StoppableListener::start(address, |mut client| {
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let Some(target) = head.first().and_then(|line| line.split(' ').nth(1)) else { return };
            let Ok(server) = TcpStream::connect(target) else {
                let _ = client.write_all(b"HTTP/1.1 502 Bad Gateway\r\n\r\n");
                return;
            };
            let _ = client.write_all(b"HTTP/1.1 200 OK\r\n\r\n");
            relay(&client, &server);
        })
    }

    pub(super) fn start_forwarder(address: SocketAddr, target: SocketAddr) -> StoppableListener {
        StoppableListener::start(address, move |client| relay(&client, &TcpStream::connect(target).unwrap()))
    }
}

fn relay(client: &TcpStream, server: &TcpStream) {
    for (from, to) in [(client, server), (server, client)] {
        let mut from = from.try_clone().unwrap();
        let mut to = to.try_clone().unwrap();
        std::thread::spawn(move || {
            let _ = std::io::copy(&mut from, &mut to);
            let _ = to.shutdown(std::net::Shutdown::Write);
        });
    }
}

impl Drop for StoppableListener {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        drop(TcpStream::connect(self.address));
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// Three kubeadm nodes with stacked etcd, and a VIP on the first. The kubeconfig's current context is `admin@prod`.
pub(super) struct FakeCluster {
    /// The home directory and the working directory of each command.
    pub(super) home: tempfile::TempDir,
    pub(super) port: u16,
    etcd_port: u16,
    routes: Routes,
    apiservers: BTreeMap<u8, StoppableListener>,
    etcd_members: Vec<StoppableListener>,
}

impl FakeCluster {
    pub(super) fn start() -> FakeCluster {
        let mut cluster = FakeCluster {
            home: tempfile::tempdir().unwrap(),
            port: reserve_port(),
            etcd_port: reserve_port(),
            routes: Routes::default(),
            apiservers: BTreeMap::new(),
            etcd_members: Vec::new(),
        };
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name.push(rcgen::DnType::CommonName, "kubernetes");
        let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap();
        std::fs::write(cluster.home.path().join("ca.crt"), ca.pem()).unwrap();
        for last_octet in NODE_LAST_OCTETS {
            let key = KeyPair::generate().unwrap();
            let names = [last_octet, VIP_LAST_OCTET].map(|last_octet| loopback(last_octet).to_string());
            let certificate = CertificateParams::new(names).unwrap().signed_by(&key, &ca).unwrap();
            let tls = tls_server_config(&certificate, &key);
            if last_octet == NODE_LAST_OCTETS[0] {
                cluster.start_apiserver(VIP_LAST_OCTET, Arc::clone(&tls));
            }
            cluster.start_apiserver(last_octet, tls);
            let close = |stream: TcpStream| drop(stream.shutdown(std::net::Shutdown::Both));
            cluster
                .etcd_members
                .push(StoppableListener::start((loopback(last_octet), cluster.etcd_port).into(), close));
        }
        cluster.set_version("v1.34.3");
        cluster.set_node_names(["cp1", "cp2", "cp3"]);
        cluster.write_kubeconfig("");
        cluster
    }

    fn start_apiserver(&mut self, last_octet: u8, tls: Arc<rustls::ServerConfig>) {
        let routes = Arc::clone(&self.routes);
        let listener = StoppableListener::start((loopback(last_octet), self.port).into(), move |stream| {
            let stream = rustls::StreamOwned::new(rustls::ServerConnection::new(Arc::clone(&tls)).unwrap(), stream);
            let routes = Arc::clone(&routes);
            std::thread::spawn(move || serve_requests(stream, |head| respond(head, last_octet, &routes)));
        });
        self.apiservers.insert(last_octet, listener);
    }

    /// Writes `~/.kube/config`. `path` follows the VIP in the server URL.
    pub(super) fn write_kubeconfig(&self, path: &str) {
        let server = format!("https://{}:{}{path}", loopback(VIP_LAST_OCTET), self.port);
        let text = format!(
            "current-context: admin@prod\n\
             contexts:\n\
             - {{ name: admin@prod, context: {{ cluster: prod, user: admin }} }}\n\
             - {{ name: my lab, context: {{ cluster: prod, user: admin }} }}\n\
             - {{ name: expired, context: {{ cluster: prod, user: expired }} }}\n\
             clusters: [{{ name: prod, cluster: {{ server: \"{server}\", certificate-authority: ../ca.crt }} }}]\n\
             users: [{{ name: admin, user: {{ token: {TOKEN} }} }}, {{ name: expired, user: {{ token: old }} }}]\n"
        );
        std::fs::create_dir_all(self.home.path().join(".kube")).unwrap();
        std::fs::write(self.home.path().join(".kube/config"), text).unwrap();
    }

    pub(super) fn edit_kubeconfig(&self, old: &str, new: &str) {
        let file = self.home.path().join(".kube/config");
        std::fs::write(&file, super::read_file(&file).replace(old, new)).unwrap();
    }

    pub(super) fn fail_etcd_check(&self, last_octet: u8) {
        self.set_object(&etcd_failure_key(last_octet), &Value::Null);
    }

    pub(super) fn set_object(&self, path: &str, object: &Value) {
        self.routes.lock().unwrap().insert(path.to_owned(), object.to_string());
    }

    pub(super) fn forbid(&self, path: &str) {
        self.routes.lock().unwrap().remove(path);
    }

    pub(super) fn set_version(&self, version: &str) {
        self.set_object("/version", &json!({ "gitVersion": version }));
    }

    pub(super) fn set_node_names(&self, names: [&str; 3]) {
        let mut nodes = Vec::new();
        let mut pods = Vec::new();
        for (name, address) in names.into_iter().zip(NODE_LAST_OCTETS.map(loopback)) {
            nodes.push(json!({
                "metadata": { "name": name, "labels": { "node-role.kubernetes.io/control-plane": "" } },
                "status": { "addresses": [{ "type": "InternalIP", "address": address.to_string() }] },
            }));
            let annotation = "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint";
            let command = ["kube-apiserver".to_owned(), format!("--etcd-servers=https://127.0.0.1:{}", self.etcd_port)];
            pods.push(json!({
                "metadata": { "annotations": { annotation: format!("{address}:{}", self.port) } },
                "spec": { "nodeName": name, "containers": [{ "command": command }] },
            }));
        }
        self.set_object(NODES_PATH, &json!({ "items": nodes }));
        self.set_object(PODS_PATH, &json!({ "items": pods }));
    }

    /// Removes the Nodes and the static pods, as in a managed cluster.
    pub(super) fn remove_nodes_and_static_pods(&self) {
        self.set_object(NODES_PATH, &json!({ "items": [] }));
        self.set_object(PODS_PATH, &json!({ "items": [] }));
    }

    pub(super) fn stop_apiservers(&mut self, last_octets: &[u8]) {
        self.apiservers.retain(|last_octet, _| !last_octets.contains(last_octet));
    }

    pub(super) fn close_etcd_ports(&mut self) {
        self.etcd_members.clear();
    }

    /// Makes `command` use this cluster's kubeconfig and cache.
    pub(super) fn apply_environment(&self, command: &mut Command) {
        command.current_dir(self.home.path()).env("HOME", self.home.path());
        for variable in ["KUBECONFIG", "XDG_CACHE_HOME", "DEFIB_CONFIG", "HTTPS_PROXY", "https_proxy"] {
            command.env_remove(variable);
        }
    }

    /// Runs defib. Returns its exit code, and its stdout and stderr without line breaks.
    pub(super) fn run_defib(&self, args: &[&str]) -> (i32, String, String) {
        let mut command = isolated_defib_command();
        self.apply_environment(&mut command);
        let (code, stdout, stderr) = run_to_completion(command.args(args));
        (code, collapse_whitespace(&stdout), collapse_whitespace(&stderr))
    }
}

pub(super) fn loopback(last_octet: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, last_octet)
}

/// The key in [`Routes`] whose presence makes this API server fail the etcd check of `/readyz`.
fn etcd_failure_key(last_octet: u8) -> String {
    format!("etcd failure on {last_octet}")
}

/// Returns the status and the body for the request with this head.
fn respond(head: &str, last_octet: u8, routes: &Routes) -> (u16, String) {
    let path = head.split(' ').nth(1).unwrap().trim_start_matches("/k8s/clusters/c-m-1");
    let fails_etcd_check = routes.lock().unwrap().contains_key(&etcd_failure_key(last_octet));
    if !head.contains(TOKEN) {
        (401, String::new())
    } else if fails_etcd_check && path.starts_with("/readyz") {
        (500, "[-]etcd failed\n".to_owned())
    } else if let Some(body) = routes.lock().unwrap().get(path) {
        (200, body.clone())
    } else if path.starts_with("/readyz") || path.starts_with("/livez") {
        (200, "ok".to_owned())
    } else {
        (403, String::new())
    }
}
