//! The contents of the file for every route, and which files are never overwritten.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use defib_config::{ApiFallbackConfig, NodeConfig, NodePorts, PemFilePaths};

use super::*;
use crate::client::testing::Authority;

const ADMIN: &str = r#"
apiVersion: v1
kind: Config
preferences: {}
current-context: admin@prod
contexts:
- context: { cluster: other, user: nobody }
  name: other
- context: { cluster: prod, user: admin, namespace: kube-system }
  name: admin@prod
clusters:
- { name: other, cluster: { server: "https://192.0.2.7" } }
- name: prod
  cluster:
    server: https://192.0.2.100:6443
    certificate-authority: pki/ca.crt
    extensions: [{ name: x, extension: { last: y } }]
users:
- name: admin
  user:
    client-certificate: admin.crt
    client-key: /etc/admin.key
    exec: { command: ./login, args: ["yes", "1"], provideClusterInfo: false, env: [{ name: A, value: "true" }] }
"#;

/// A folder with `admin.conf` and its CA.
struct Desk {
    folder: tempfile::TempDir,
    cluster: ClusterConfig,
}

impl Desk {
    fn new() -> Desk {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        std::fs::create_dir(path("pki")).unwrap();
        std::fs::write(path("pki/ca.crt"), "the authority").unwrap();
        std::fs::write(path("admin.conf"), ADMIN).unwrap();
        let node =
            |number: u8| NodeConfig { name: format!("cp{number}"), address: [192, 0, 2, number].into(), vm_id: None };
        let kubeconfig = FallbackKubeconfig {
            file: path("out"),
            source: Some(path("admin.conf")),
            context: None,
            server_name: None,
        };
        let cluster = ClusterConfig {
            name: "prod".to_owned(),
            vip: Some("192.0.2.100:6443".parse::<SocketAddr>().unwrap().into()),
            nodes: vec![node(1), node(2)],
            ports: NodePorts { apiserver: 6443, etcd: 2379, talos: 50000 },
            kubernetes: Some(PemFilePaths { ca: path("pki/ca.crt"), certificate: "c".into(), key: "k".into() }.into()),
            etcd: None,
            etcd_metrics: None,
            talos: None,
            hypervisor: None,
            allowed_playbooks: Vec::new(),
            allowed_unproven: Vec::new(),
            snapshots: None,
            maintenance: Vec::new(),
            thresholds: defib_engine::threshold::ThresholdOverrides::default(),
            api_fallback: Some(ApiFallbackConfig { listen: None, max_connections: 1, kubeconfig: Some(kubeconfig) }),
            logs_dir: None,
            cluster_api: None,
            owner: None,
            runbook: None,
        };
        Desk { folder, cluster }
    }

    fn kubeconfig(&mut self) -> &mut FallbackKubeconfig {
        self.cluster.api_fallback.as_mut().and_then(|lifeline| lifeline.kubeconfig.as_mut()).unwrap()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, route: &ApiRoute) -> Result<String, String> {
        let keeper = Keeper::new(&self.cluster).unwrap();
        let goal = keeper.goal(route, None);
        keeper.write(&goal).map_err(|error| format_error_chain(&error))?;
        Ok(std::fs::read_to_string(self.path("out")).unwrap())
    }
}

fn route(direct: bool, ready: &[&str]) -> ApiRoute {
    ApiRoute { direct, ready: ready.iter().map(ToString::to_string).collect(), ..ApiRoute::default() }
}

#[test]
fn a_direct_route_replaces_the_server_and_keeps_all_else() {
    let desk = Desk::new();
    let text = desk.write(&route(true, &["cp2", "cp1"])).unwrap();
    let expected = format!(
        "# Written by defib for the cluster prod: leads straight to cp2, since the VIP is dead. Changes are written over.
apiVersion: v1
kind: Config
current-context: \"admin@prod\"
contexts:
- name: \"admin@prod\"
  context:
    cluster: prod
    user: admin
    namespace: kube-system
clusters:
- name: prod
  cluster:
    server: \"https://192.0.2.2:6443\"
    tls-server-name: \"192.0.2.100\"
    certificate-authority-data: dGhlIGF1dGhvcml0eQ
users:
- name: admin
  user:
    client-certificate: \"{0}/admin.crt\"
    client-key: \"/etc/admin.key\"
    exec:
      command: \"{0}/./login\"
      args:
      - \"yes\"
      - \"1\"
      provideClusterInfo: false
      env:
      - name: A
        value: \"true\"
",
        desk.folder.path().display()
    );
    assert_eq!(
        text.replace("dGhlIGF1dGhvcml0eQ==", "dGhlIGF1dGhvcml0eQ")
            .replace("\"dGhlIGF1dGhvcml0eQ\"", "dGhlIGF1dGhvcml0eQ"),
        expected
    );
}

#[test]
fn while_the_address_is_well_people_go_where_they_always_went() {
    let desk = Desk::new();
    let text = desk.write(&route(false, &["cp2"])).unwrap();
    assert!(text.contains("server: \"https://192.0.2.100:6443\"") && !text.contains("tls-server-name"), "{text}");
}

#[test]
fn through_the_lifeline_whatever_the_route() {
    let mut desk = Desk::new();
    desk.cluster.api_fallback.as_mut().unwrap().listen = Some("127.0.0.1:16443".parse().unwrap());
    let (one, other) = (desk.write(&route(false, &["cp2"])).unwrap(), desk.write(&route(true, &["cp1"])).unwrap());
    assert_eq!(one, other);
    assert!(one.contains("server: \"https://127.0.0.1:16443\"\n    tls-server-name: \"192.0.2.100\""), "{one}");
    desk.kubeconfig().server_name = Some("prod.example".to_owned());
    let named = desk.write(&route(false, &[])).unwrap();
    assert!(named.contains("tls-server-name: \"prod.example\"") && !named.contains("name: \"192"), "{named}");
}

#[test]
fn without_a_kubeconfig_to_take_over_there_is_no_user() {
    let mut desk = Desk::new();
    desk.kubeconfig().source = None;
    let text = desk.write(&route(true, &["cp1"])).unwrap();
    assert!(text.contains("users: []") && text.contains("cluster: prod") && !text.contains("user: "), "{text}");
    assert!(text.contains("server: \"https://192.0.2.1:6443\"\n    tls-server-name: \"192.0.2.100\""), "{text}");
    assert!(text.contains("certificate-authority-data: \"dGhlIGF1dGhvcml0eQ==\""), "{text}");
    desk.cluster.vip = None;
    let text = desk.write(&route(false, &["cp2"])).unwrap();
    assert!(text.contains("server: \"https://192.0.2.2:6443\""), "without an address to lose, the best: {text}");
}

#[test]
fn while_nobody_is_ready_it_leads_where_it_led() {
    let desk = Desk::new();
    let keeper = Keeper::new(&desk.cluster).unwrap();
    let to_cp2 = keeper.goal(&route(true, &["cp2"]), None);
    assert_eq!(keeper.goal(&route(true, &[]), Some(to_cp2.clone())), to_cp2);
}

#[test]
fn the_file_is_whole_and_its_owners_alone() {
    let desk = Desk::new();
    std::fs::write(desk.path(".out.new"), "left by a crash").unwrap();
    desk.write(&route(true, &["cp1"])).unwrap();
    let before = std::fs::metadata(desk.path("out")).unwrap();
    assert_eq!(before.permissions().mode() & 0o777, 0o600);
    desk.write(&route(true, &["cp1"])).unwrap();
    let after = std::fs::metadata(desk.path("out")).unwrap();
    assert_eq!(before.modified().unwrap(), after.modified().unwrap(), "written only where it differs");
    desk.write(&route(true, &["cp2"])).unwrap();
    assert!(!desk.path(".out.new").exists());
}

#[test]
fn a_proxy_is_not_asked_for_what_is_on_this_machine() {
    let mut desk = Desk::new();
    let proxied = ADMIN.replace("    extensions: [", "    proxy-url: socks5://127.0.0.1:1080\n    extensions: [");
    std::fs::write(desk.path("admin.conf"), proxied).unwrap();
    let straight = desk.write(&route(true, &["cp1"])).unwrap();
    assert!(
        straight.contains("proxy-url: \"socks5://127.0.0.1:1080\""),
        "a node is reached as the address was: {straight}"
    );
    desk.cluster.api_fallback.as_mut().unwrap().listen = Some("127.0.0.1:16443".parse().unwrap());
    let text = desk.write(&route(false, &[])).unwrap();
    assert!(text.contains("https://127.0.0.1:16443") && !text.contains("proxy-url"), "{text}");
}

#[test]
fn what_is_no_api_servers_own_address_is_refused_in_one_sentence() {
    let desk = Desk::new();
    let said = |server: &str| {
        std::fs::write(desk.path("admin.conf"), ADMIN.replace("https://192.0.2.100:6443", server)).unwrap();
        desk.write(&route(true, &["cp1"])).map(drop).unwrap_err()
    };
    let rancher = said("https://rancher.example.org/k8s/clusters/c-m-abcd1234");
    assert!(rancher.contains("a way through another program (Rancher, for one): take a kubeconfig that"), "{rancher}");
    for server in ["http://192.0.2.100:8080", "192.0.2.100:6443"] {
        assert!(said(server).contains("is asked without TLS: an API server's address begins with https://"));
    }
    assert!(!desk.path("out").exists(), "nobody's login is sent there");
    std::fs::write(desk.path("admin.conf"), ADMIN.replace(":6443", ":6443/")).unwrap();
    desk.write(&route(true, &["cp1"])).unwrap();
}

#[test]
fn words_mean_what_they_mean_to_kubectl() {
    let desk = Desk::new();
    let text = ADMIN
        .replace("certificate-authority: pki/ca.crt", "insecure-skip-tls-verify: True")
        .replace("user: admin,", "user: \"\",")
        .replace("users:\n", "users: null\nwas:\n");
    std::fs::write(desk.path("admin.conf"), text).unwrap();
    let text = desk.write(&route(true, &["cp1"])).unwrap();
    assert!(text.contains("insecure-skip-tls-verify: true") && text.contains("users: []"), "{text}");
    assert!(!text.contains("user: "), "{text}");
}

#[test]
fn what_defib_did_not_write_is_never_written_over() {
    let desk = Desk::new();
    std::fs::write(desk.path("out"), ADMIN).unwrap();
    let said = desk.write(&route(true, &["cp1"])).unwrap_err();
    assert!(said.contains("out was not written by defib; move it away, or name another file"), "{said}");
    assert_eq!(std::fs::read_to_string(desk.path("out")).unwrap(), ADMIN);
}

#[test]
fn every_trouble_is_named_with_its_place_and_without_a_key() {
    let mut desk = Desk::new();
    let said = |text: &str| {
        std::fs::write(desk.path("admin.conf"), text).unwrap();
        desk.write(&route(true, &["cp1"])).unwrap_err()
    };
    assert!(
        said(&ADMIN.replace("current-context: admin@prod", "current-context: prod"))
            .contains("no context \"prod\" in it; it has other, admin@prod")
    );
    assert!(said(&ADMIN.replace("user: admin,", "user: root,")).contains("no user \"root\" in it; it has admin"));
    let secret = said(&ADMIN.replace("- name: admin\n  user:", "- name: admin\n  user: [s3cret]\n  old:"));
    assert!(secret.contains("admin.conf:20:9: user is a map") && !secret.contains("s3cret"), "{secret}");
    assert!(said("{}").contains("it holds no context"));
    assert!(said("").contains("is empty"));
    std::fs::remove_file(desk.path("pki/ca.crt")).unwrap();
    std::fs::write(desk.path("admin.conf"), ADMIN).unwrap();
    assert!(desk.write(&route(true, &[])).unwrap_err().contains("ca.crt: cannot be read"));
    desk.kubeconfig().source = Some("absent".into());
    assert!(desk.write(&route(true, &[])).unwrap_err().contains("absent: cannot be read"));
    let mut desk = Desk::new();
    desk.kubeconfig().file = Path::new("/proc/none/out").into();
    let keeper = Keeper::new(&desk.cluster).unwrap();
    let said = format_error_chain(&keeper.write(&Goal::AsConfigured).unwrap_err());
    assert!(said.starts_with("cannot write /proc/none/out: "), "{said}");
}

#[test]
fn the_user_of_another_cluster_is_not_copied() {
    let desk = Desk::new();
    std::fs::write(desk.path("pki/ca.crt"), Authority::new().pem).unwrap();
    std::fs::write(desk.path("pki/other.crt"), Authority::new().pem).unwrap();
    let said = |server: &str, ca: &str| {
        std::fs::write(desk.path("admin.conf"), ADMIN.replace("192.0.2.100", server).replace("ca.crt", ca)).unwrap();
        (fault(&desk.cluster).map(|fault| fault.to_string()), desk.write(&route(true, &["cp1"])).is_ok())
    };
    let (fault, written) = said("192.0.2.77", "other.crt");
    assert!(fault.unwrap().contains("admin.conf is for another cluster") && !written && !desk.path("out").exists());
    let (fault, written) = said("api.example", "other.crt");
    assert!(fault.unwrap().contains("may be for another cluster") && written, "a name may have its own certificate");
    assert_eq!(said("192.0.2.77", "ca.crt"), (None, true), "a load balancer");
}
