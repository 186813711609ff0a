//! Tests the fallback kubeconfig, which defib writes so that clients reach an API server while the VIP is down: its
//! contents for every route (through the VIP or direct), and which files are never overwritten.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use defib_config::{ApiFallbackConfig, NodeConfig, NodePorts, PemFilePaths};
use defib_transport::testing::TestCa;

use super::*;
use crate::probing::tests::minimal_cluster_config;

const ADMIN_KUBECONFIG: &str = r#"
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

/// A directory with `admin.conf` and its CA.
struct KubeconfigFixture {
    directory: tempfile::TempDir,
    cluster: ClusterConfig,
}

impl KubeconfigFixture {
    fn new() -> KubeconfigFixture {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        std::fs::create_dir(path("pki")).unwrap();
        std::fs::write(path("pki/ca.crt"), "the authority").unwrap();
        std::fs::write(path("admin.conf"), ADMIN_KUBECONFIG).unwrap();
        let node = |number: u8| NodeConfig::new(format!("cp{number}"), [192, 0, 2, number].into());
        let kubeconfig = FallbackKubeconfigSettings {
            output_file: path("out"),
            source_file: Some(path("admin.conf")),
            source_context: None,
            tls_server_name: None,
        };
        let ports = NodePorts { apiserver: 6443, etcd: 2379, talos: 50000 };
        let cluster = ClusterConfig {
            vip: Some("192.0.2.100:6443".parse::<SocketAddr>().unwrap().into()),
            kubernetes_credential: Some(
                PemFilePaths { ca_file: path("pki/ca.crt"), certificate_file: "c".into(), key_file: "k".into() }.into(),
            ),
            api_fallback: Some(ApiFallbackConfig {
                listen_address: None,
                max_connections: 1,
                kubeconfig: Some(kubeconfig),
            }),
            ..minimal_cluster_config("prod", vec![node(1), node(2)], ports)
        };
        KubeconfigFixture { directory, cluster }
    }

    fn kubeconfig(&mut self) -> &mut FallbackKubeconfigSettings {
        self.cluster.api_fallback.as_mut().and_then(|fallback| fallback.kubeconfig.as_mut()).unwrap()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, route: &ApiRoute) -> Result<String, String> {
        let writer = KubeconfigWriter::new(&self.cluster).unwrap();
        let target = writer.choose_server(route, None);
        writer.write_if_outdated(&target).map_err(|error| format_error_chain(&error))?;
        Ok(std::fs::read_to_string(self.path("out")).unwrap())
    }
}

fn route_via_vip(ready_nodes: &[&str]) -> ApiRoute {
    ApiRoute { bypasses_vip: false, ..route_bypassing_vip(ready_nodes) }
}

fn route_bypassing_vip(ready_nodes: &[&str]) -> ApiRoute {
    let ready_apiserver_nodes = ready_nodes.iter().map(ToString::to_string).collect();
    ApiRoute { bypasses_vip: true, ready_apiserver_nodes, ..ApiRoute::default() }
}

#[test]
fn direct_route_replaces_only_the_server() {
    let fixture = KubeconfigFixture::new();
    let text = fixture.write(&route_bypassing_vip(&["cp2", "cp1"])).unwrap();
    let expected = format!(
        "# Written by defib for cluster \"prod\". Connects directly to cp2 because the VIP is down. \
         Manual changes will be overwritten.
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
        fixture.directory.path().display()
    );
    assert_eq!(
        text.replace("dGhlIGF1dGhvcml0eQ==", "dGhlIGF1dGhvcml0eQ")
            .replace("\"dGhlIGF1dGhvcml0eQ\"", "dGhlIGF1dGhvcml0eQ"),
        expected
    );
}

#[test]
fn keeps_configured_server_while_vip_is_healthy() {
    let fixture = KubeconfigFixture::new();
    let text = fixture.write(&route_via_vip(&["cp2"])).unwrap();
    assert!(text.contains("server: \"https://192.0.2.100:6443\"") && !text.contains("tls-server-name"), "{text}");
}

#[test]
fn points_to_api_fallback_for_any_route() {
    let mut fixture = KubeconfigFixture::new();
    fixture.cluster.api_fallback.as_mut().unwrap().listen_address = Some("127.0.0.1:16443".parse().unwrap());
    let via_vip = fixture.write(&route_via_vip(&["cp2"])).unwrap();
    let direct = fixture.write(&route_bypassing_vip(&["cp1"])).unwrap();
    assert_eq!(via_vip, direct);
    assert!(via_vip.contains("server: \"https://127.0.0.1:16443\"\n    tls-server-name: \"192.0.2.100\""), "{via_vip}");
    fixture.kubeconfig().tls_server_name = Some("prod.example".to_owned());
    let named = fixture.write(&route_via_vip(&[])).unwrap();
    assert!(named.contains("tls-server-name: \"prod.example\"") && !named.contains("name: \"192"), "{named}");
}

#[test]
fn has_no_user_without_source_kubeconfig() {
    let mut fixture = KubeconfigFixture::new();
    fixture.kubeconfig().source_file = None;
    let text = fixture.write(&route_bypassing_vip(&["cp1"])).unwrap();
    assert!(text.contains("users: []") && text.contains("cluster: prod") && !text.contains("user: "), "{text}");
    assert!(text.contains("server: \"https://192.0.2.1:6443\"\n    tls-server-name: \"192.0.2.100\""), "{text}");
    assert!(text.contains("certificate-authority-data: \"dGhlIGF1dGhvcml0eQ==\""), "{text}");
    fixture.cluster.vip = None;
    let text = fixture.write(&route_via_vip(&["cp2"])).unwrap();
    assert!(text.contains("server: \"https://192.0.2.2:6443\""), "without a VIP, a ready node is used: {text}");
}

#[test]
fn keeps_previous_server_while_none_is_ready() {
    let fixture = KubeconfigFixture::new();
    let writer = KubeconfigWriter::new(&fixture.cluster).unwrap();
    let to_cp2 = writer.choose_server(&route_bypassing_vip(&["cp2"]), None);
    assert_eq!(writer.choose_server(&route_bypassing_vip(&[]), Some(to_cp2.clone())), to_cp2);
}

#[test]
fn writes_atomically_with_owner_only_permissions() {
    let fixture = KubeconfigFixture::new();
    std::fs::write(fixture.path(".out.new"), "left by a crash").unwrap();
    fixture.write(&route_bypassing_vip(&["cp1"])).unwrap();
    let before = std::fs::metadata(fixture.path("out")).unwrap();
    assert_eq!(before.permissions().mode() & 0o777, 0o600);
    fixture.write(&route_bypassing_vip(&["cp1"])).unwrap();
    let after = std::fs::metadata(fixture.path("out")).unwrap();
    assert_eq!(before.modified().unwrap(), after.modified().unwrap(), "an unchanged file must not be rewritten");
    fixture.write(&route_bypassing_vip(&["cp2"])).unwrap();
    assert!(!fixture.path(".out.new").exists());
}

#[test]
fn drops_proxy_for_loopback_server() {
    let mut fixture = KubeconfigFixture::new();
    let proxied =
        ADMIN_KUBECONFIG.replace("    extensions: [", "    proxy-url: socks5://127.0.0.1:1080\n    extensions: [");
    std::fs::write(fixture.path("admin.conf"), proxied).unwrap();
    let direct = fixture.write(&route_bypassing_vip(&["cp1"])).unwrap();
    assert!(
        direct.contains("proxy-url: \"socks5://127.0.0.1:1080\""),
        "a node is reached through the same proxy as the VIP: {direct}"
    );
    fixture.cluster.api_fallback.as_mut().unwrap().listen_address = Some("127.0.0.1:16443".parse().unwrap());
    let text = fixture.write(&route_via_vip(&[])).unwrap();
    assert!(text.contains("https://127.0.0.1:16443") && !text.contains("proxy-url"), "{text}");
}

#[test]
fn rejects_server_with_path_or_without_tls() {
    let fixture = KubeconfigFixture::new();
    let error_for = |server: &str| {
        std::fs::write(fixture.path("admin.conf"), ADMIN_KUBECONFIG.replace("https://192.0.2.100:6443", server))
            .unwrap();
        fixture.write(&route_bypassing_vip(&["cp1"])).map(drop).unwrap_err()
    };
    let rancher = error_for("https://rancher.example.org/k8s/clusters/c-m-abcd1234");
    assert!(rancher.contains("a proxy (such as Rancher), not to an API server; use a kubeconfig that"), "{rancher}");
    for server in ["http://192.0.2.100:8080", "192.0.2.100:6443"] {
        assert!(error_for(server).contains("does not use TLS; expected an https:// URL"));
    }
    assert!(!fixture.path("out").exists(), "no credential may be copied for such a server");
    std::fs::write(fixture.path("admin.conf"), ADMIN_KUBECONFIG.replace(":6443", ":6443/")).unwrap();
    fixture.write(&route_bypassing_vip(&["cp1"])).unwrap();
}

#[test]
fn interprets_scalars_like_kubectl() {
    let fixture = KubeconfigFixture::new();
    let text = ADMIN_KUBECONFIG
        .replace("certificate-authority: pki/ca.crt", "insecure-skip-tls-verify: True")
        .replace("user: admin,", "user: \"\",")
        .replace("users:\n", "users: null\nwas:\n");
    std::fs::write(fixture.path("admin.conf"), text).unwrap();
    let text = fixture.write(&route_bypassing_vip(&["cp1"])).unwrap();
    assert!(text.contains("insecure-skip-tls-verify: true") && text.contains("users: []"), "{text}");
    assert!(!text.contains("user: "), "{text}");
}

#[test]
fn never_overwrites_foreign_file() {
    let fixture = KubeconfigFixture::new();
    std::fs::write(fixture.path("out"), ADMIN_KUBECONFIG).unwrap();
    let error = fixture.write(&route_bypassing_vip(&["cp1"])).unwrap_err();
    assert!(
        error.contains("out because defib did not create it; move the file or change `lifeline.kubeconfig.file`"),
        "{error}"
    );
    assert_eq!(std::fs::read_to_string(fixture.path("out")).unwrap(), ADMIN_KUBECONFIG);
}

#[test]
fn errors_give_position_and_omit_keys() {
    let mut fixture = KubeconfigFixture::new();
    let error_for = |text: &str| {
        std::fs::write(fixture.path("admin.conf"), text).unwrap();
        fixture.write(&route_bypassing_vip(&["cp1"])).unwrap_err()
    };
    assert!(
        error_for(&ADMIN_KUBECONFIG.replace("current-context: admin@prod", "current-context: prod"))
            .contains("context \"prod\" not found; expected one of other, admin@prod")
    );
    assert!(
        error_for(&ADMIN_KUBECONFIG.replace("user: admin,", "user: root,"))
            .contains("user \"root\" not found; expected one of admin")
    );
    let secret =
        error_for(&ADMIN_KUBECONFIG.replace("- name: admin\n  user:", "- name: admin\n  user: [s3cret]\n  old:"));
    assert!(secret.contains("admin.conf:20:9: expected a map for `user`") && !secret.contains("s3cret"), "{secret}");
    assert!(error_for("{}").contains("no contexts found"));
    assert!(error_for("").contains("is empty"));
    std::fs::remove_file(fixture.path("pki/ca.crt")).unwrap();
    std::fs::write(fixture.path("admin.conf"), ADMIN_KUBECONFIG).unwrap();
    assert!(fixture.write(&route_bypassing_vip(&[])).unwrap_err().contains("ca.crt: cannot read the file"));
    fixture.kubeconfig().source_file = Some("absent".into());
    assert!(fixture.write(&route_bypassing_vip(&[])).unwrap_err().contains("absent: cannot read the file"));
    let mut fixture = KubeconfigFixture::new();
    fixture.kubeconfig().output_file = Path::new("/proc/none/out").into();
    let writer = KubeconfigWriter::new(&fixture.cluster).unwrap();
    let error = format_error_chain(&writer.write_if_outdated(&KubeconfigServerChoice::UsualEndpoint).unwrap_err());
    assert!(error.starts_with("cannot write /proc/none/out: "), "{error}");
}

#[test]
fn does_not_copy_user_of_another_cluster() {
    let fixture = KubeconfigFixture::new();
    std::fs::write(fixture.path("pki/ca.crt"), TestCa::new().certificate_pem).unwrap();
    std::fs::write(fixture.path("pki/other.crt"), TestCa::new().certificate_pem).unwrap();
    let check = |server: &str, ca: &str| {
        std::fs::write(
            fixture.path("admin.conf"),
            ADMIN_KUBECONFIG.replace("192.0.2.100", server).replace("ca.crt", ca),
        )
        .unwrap();
        (
            source_kubeconfig_error(&fixture.cluster).map(|problem| problem.to_string()),
            fixture.write(&route_bypassing_vip(&["cp1"])).is_ok(),
        )
    };
    let (problem, written) = check("192.0.2.77", "other.crt");
    assert!(
        problem.unwrap().contains("admin.conf is for a different cluster") && !written && !fixture.path("out").exists()
    );
    let (problem, written) = check("api.example", "other.crt");
    assert!(
        problem.unwrap().contains("may be for a different cluster") && written,
        "a name may have its own certificate"
    );
    assert_eq!(check("192.0.2.77", "ca.crt"), (None, true), "a load balancer");
}
