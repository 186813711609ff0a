//! `defib check` on control planes without stacked etcd, against local servers.

use std::io::ErrorKind;
use std::net::TcpListener;

use defib_harness::exit_codes::EXIT_USAGE;
use defib_harness::reserve_port;
use serde_json::{Value, json};

use super::CliTestEnv;
use super::fake_apiserver::spawn_https_server;

const READY: (u16, &str) = (200, "ok");
const DATASTORE_FAILS: (u16, &str) = (500, "[+]ping ok\n[-]etcd failed: reason withheld\nreadyz check failed\n");

/// Starts an API server on 127.0.0.1 with this version and this response to `/readyz`. Returns a configuration in
/// which it is the API server of the cluster that `cluster_yaml` describes.
fn cluster_with_apiserver(
    version: &str,
    readyz: (u16, &'static str),
    etcd_port: u16,
    cluster_yaml: &str,
) -> CliTestEnv {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let port = reserve_port();
    let version = json!({ "gitVersion": version }).to_string();
    spawn_https_server(port, &identity, move |head| {
        let (status, body) = match head.split([' ', '?']).nth(1) {
            Some("/version") => (200, version.as_str()),
            Some("/readyz") => readyz,
            Some("/livez") => READY,
            _ => (403, "forbidden"),
        };
        (status, body.to_owned())
    });
    let env = CliTestEnv { temp_dir: tempfile::tempdir().unwrap(), daemon_port: reserve_port() };
    let text = format!(
        "clusters:\n  - name: prod\n    ports: {{ apiserver: {port}, etcd: {etcd_port} }}\n    \
         kubernetes: {{ ca: tls.crt, certificate: tls.crt, key: tls.key }}\n    {cluster_yaml}\n"
    );
    let files =
        [("defib.yaml", text), ("tls.crt", identity.cert.pem()), ("tls.key", identity.signing_key.serialize_pem())];
    for (name, content) in files {
        env.write_file(name, content);
    }
    env
}

fn check_json(env: &CliTestEnv) -> Value {
    env.json_of(&["check", "--output", "json"])[0].clone()
}

/// Returns the open findings, except advice, as `NAME SCOPE`.
fn findings(check: &Value) -> Vec<String> {
    let open = check["findings"].as_array().unwrap().iter().filter(|finding| finding["class"] != "advice");
    open.map(|finding| format!("{} {}", finding["finding"].as_str().unwrap(), finding["scope"].as_str().unwrap()))
        .collect()
}

fn has_pending_connection(listener: &TcpListener) -> bool {
    listener.set_nonblocking(true).unwrap();
    !listener.accept().is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

/// Returns a port that accepts and closes connections on these addresses, and refuses them on all others.
fn open_port_on(addresses: &[&str]) -> u16 {
    let port = reserve_port();
    for address in addresses {
        let listener = TcpListener::bind((*address, port)).unwrap();
        std::thread::spawn(move || listener.incoming().for_each(drop));
    }
    port
}

const SINGLE_NODE: &str = "nodes: [{ name: cp1, address: 127.0.0.1 }]";

#[test]
fn sql_cluster_has_no_etcd_probe_row_or_hint() {
    let etcd_port = reserve_port();
    let etcd = TcpListener::bind(("127.0.0.1", etcd_port)).unwrap();
    let cluster_yaml = format!("datastore: sql\n    {SINGLE_NODE}");
    let env = cluster_with_apiserver("v1.34.1+k3s1", READY, etcd_port, &cluster_yaml);
    let (code, screen, _) = env.run_defib(&["check"]);
    assert!(code == 0 && screen.contains("HEALTHY") && !screen.contains("etcd"), "{screen}");
    let (_, audit, _) = env.run_defib(&["audit"]);
    assert!(!audit.contains("etcd"), "{audit}");
    let check = check_json(&env);
    let topology = json!({ "distribution": "k3s", "datastore": "sql", "roles": { "cp1": ["apiserver"] } });
    assert_eq!(check["topology"], topology);
    for key in ["probes", "unknown", "missing"] {
        assert!(!check[key].to_string().contains("etcd"), "{}", check[key]);
    }
    let (code, _, error) = env.run_defib(&["snapshot"]);
    assert!(code == EXIT_USAGE && error.contains("has no etcd"), "{error}");
    assert!(!has_pending_connection(&etcd));
}

#[test]
fn version_tells_k3s_on_sqlite_from_a_dead_etcd() {
    let check = |version| check_json(&cluster_with_apiserver(version, DATASTORE_FAILS, reserve_port(), SINGLE_NODE));
    let k3s = check("v1.34.1+k3s1");
    assert_eq!(findings(&k3s), ["apiserver-not-ready cp1"]);
    assert_eq!(k3s["topology"]["distribution"], "k3s");
    assert_eq!(k3s["topology"]["datastore"], "unmonitored");
    assert!(findings(&check("v1.34.1")).contains(&"etcd-member-down cp1".to_owned()));
}

#[test]
fn external_etcd_machines_are_probed_and_counted_apart_from_the_apiserver() {
    let etcd_port = open_port_on(&["127.0.0.2", "127.0.0.3"]);
    let etcd_port_of_cp1 = TcpListener::bind(("127.0.0.1", etcd_port)).unwrap();
    let nodes = "nodes:\n      - { name: cp1, address: 127.0.0.1, roles: [apiserver] }\n      \
        - { name: etcd1, address: 127.0.0.2, roles: [etcd] }\n      \
        - { name: etcd2, address: 127.0.0.3, roles: [etcd] }\n      \
        - { name: etcd3, address: 127.0.0.4, roles: [etcd] }";
    let env = cluster_with_apiserver("v1.34.1", READY, etcd_port, nodes);
    let check = check_json(&env);
    assert_eq!(check["state"], "degraded");
    assert_eq!(check["root"], json!({ "finding": "etcd-member-down", "scope": "etcd3" }));
    assert!(findings(&check).iter().all(|finding| finding.starts_with("etcd-")), "{:?}", findings(&check));
    let (_, screen, _) = env.run_defib(&["check"]);
    let rows = super::collapse_whitespace(&screen);
    assert!(rows.contains("etcd - n/a") && rows.contains("apiserver ✓ ok - n/a - n/a - n/a"), "{screen}");
    assert!(!has_pending_connection(&etcd_port_of_cp1));

    let etcd_port = open_port_on(&["127.0.0.2"]);
    let check = check_json(&cluster_with_apiserver("v1.34.1", DATASTORE_FAILS, etcd_port, nodes));
    assert_eq!((&check["state"], &check["root"]["finding"]), (&json!("outage"), &json!("etcd-member-down")));
    assert!(findings(&check).contains(&"etcd-quorum-lost cluster".to_owned()), "{:?}", findings(&check));
    assert_eq!(check["incidents"].as_array().unwrap().len(), 1, "{}", check["incidents"]);
}
