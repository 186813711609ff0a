//! The operator's kubeconfig against local TLS servers, local proxies and script plugins.

mod fake_servers;

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_config::{ClusterConfig, KubernetesCredential, UnvalidatedConfig};
use defib_engine::observation::{ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, TlsFault, UnknownStateCause};
use defib_system::clock::Clock;
use defib_transport::testing::{LOOPBACK, LoopbackServer, TestCa, write_file};
use serde_json::{Value, json};
use tempfile::TempDir;

use self::fake_servers::{PROXY_USER_INFO, RecordingServer, start_apiserver, start_proxy};
use super::*;
use crate::client::kubernetes::ApiServerClient;
use crate::probing::ClusterObserver;

/// Only the tests' proxy resolves this name.
const PROXIED_HOST: &str = "api.invalid";
/// No server listens at this address, so a probe succeeds only through the proxy or the kubeconfig's server.
const NODE_ADDRESS: &str = "127.0.0.77";

struct KubeconfigFixture {
    ca: TestCa,
    dir: TempDir,
}

impl KubeconfigFixture {
    fn new() -> KubeconfigFixture {
        let fixture = KubeconfigFixture { ca: TestCa::new(), dir: tempfile::tempdir().unwrap() };
        fixture.ca.write_client_credential(fixture.dir.path());
        fixture
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        write_file(self.dir.path(), name, text)
    }

    /// Writes a kubeconfig under a new name, with these keys of its cluster and its user.
    fn selection(&self, cluster: &str, user: &str) -> KubeconfigSelection {
        let text = format!(
            "current-context: c\ncontexts: [{{ name: c, context: {{ cluster: prod, user: admin }} }}]\n\
             clusters: [{{ name: prod, cluster: {{ {cluster} }} }}]\nusers: [{{ name: admin, user: {{ {user} }} }}]\n"
        );
        let name = format!("config-{}", std::fs::read_dir(self.dir.path()).unwrap().count());
        KubeconfigSelection { files: vec![self.write(&name, &text)], ..Default::default() }
    }

    fn client(&self, cluster: &str, user: &str) -> KubectlClient {
        KubectlClient::load(&self.selection(cluster, user)).unwrap()
    }

    /// Returns the keys of a user whose plugin prints `plugin.json`, and appends its input to `runs`.
    fn install_plugin(&self, version: &str, keys: &str, status: &Value) -> String {
        let api_version = format!("client.authentication.k8s.io/{version}");
        let output = json!({ "apiVersion": api_version, "kind": "ExecCredential", "status": status });
        self.write("plugin.json", &output.to_string());
        let script = r#"cd "$DIR" && printf '%s\n' "$KUBERNETES_EXEC_INFO" >>runs && cat "$1""#;
        let script = self.write("plugin.sh", script);
        // A link, because another test's child process could still have a new script open for writing.
        let link = self.dir.path().join("sh");
        if !link.exists() {
            std::os::unix::fs::symlink("/bin/sh", link).unwrap();
        }
        format!(
            "exec: {{ apiVersion: {api_version}, command: ./sh, args: [{script:?}, plugin.json], \
             env: [{{ name: DIR, value: {:?} }}], {keys} }}",
            self.dir.path()
        )
    }

    fn plugin_inputs(&self) -> Vec<Value> {
        let runs = std::fs::read_to_string(self.dir.path().join("runs")).unwrap_or_default();
        runs.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

fn direct_cluster_yaml(server: &RecordingServer) -> String {
    format!("server: 'https://{}', certificate-authority: ca.crt", server.address)
}

fn proxied_cluster_yaml(proxy_url: &str, port: u16) -> String {
    format!("server: 'https://{PROXIED_HOST}:{port}', certificate-authority: ca.crt, proxy-url: '{proxy_url}'")
}

fn deadline() -> StallExcludingInstant {
    StallExcludingInstant::now() + Duration::from_secs(30)
}

async fn get_version_status(client: &KubectlClient) -> Result<u16, ProbeError> {
    Ok(client.request(Method::GET, "/version", None, deadline()).await?.status)
}

fn local_error_text(result: Result<u16, ProbeError>) -> String {
    let Err(ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(text))) = result else { panic!("{result:?}") };
    text
}

fn cluster_config(selection: KubeconfigSelection, port: u16) -> ClusterConfig {
    let vip = if selection.is_endpoint_only { String::new() } else { format!("vip: '{PROXIED_HOST}:{port}', ") };
    let text = format!(
        "clusters: [{{ name: a, {vip}nodes: [{{ name: n, address: {NODE_ADDRESS} }}], \
         ports: {{ apiserver: {port} }} }}]"
    );
    let mut config = UnvalidatedConfig::new(Path::new("defib.yaml"), &text).into_validated().unwrap();
    ClusterConfig {
        kubernetes_credential: Some(KubernetesCredential::KubectlContext(selection)),
        ..config.clusters.remove(0)
    }
}

async fn probe(observer: &ClusterObserver, kind: ProbeKind) -> ProbeOutcome {
    let (target, ..) = observer.configured_probes().into_iter().find(|(_, _, probed)| *probed == kind).unwrap();
    observer.probe_bypassing_result_cache(&target, kind).await.outcome
}

async fn assert_probes_are_healthy(cluster: ClusterConfig, kinds: &[ProbeKind]) {
    let credential = cluster.kubernetes_credential.as_ref().unwrap();
    let credential = Arc::new(crate::client::config_file_credential::kubernetes_credential_cache(credential));
    let client = ApiServerClient::new(SocketAddr::new(cluster.nodes[0].address, cluster.ports.apiserver), credential);
    assert_eq!(client.list_nodes(deadline()).await.unwrap().len(), 1);
    let observer = ClusterObserver::new(&[cluster], &[], Clock::start());
    for kind in [ProbeKind::Apiserver, ProbeKind::ApiserverVersion].iter().chain(kinds) {
        let outcome = probe(&observer, *kind).await;
        assert!(matches!(outcome, ProbeOutcome::Succeeded(_)), "{kind:?}: {outcome:?}");
    }
    let outcome = probe(&observer, ProbeKind::Credentials).await;
    let ProbeOutcome::Succeeded(ProbeData::Credentials(credentials)) = outcome else { panic!("{outcome:?}") };
    assert_eq!((credentials[0].not_after, &credentials[0].unusable_reason), (None, &None));
}

#[test]
fn flag_overrides_variable_and_variable_overrides_home() {
    let select = |flag: Option<&str>, variable: &str| {
        select_files(flag.map(Path::new), Some(variable.into()), Some("/home/a".into()))
    };
    assert_eq!(select(Some("f:g"), "a:b"), [Path::new("f:g")]);
    assert_eq!(select(None, "b::a:b:"), [Path::new("b"), Path::new("a")]);
    assert_eq!(select(None, ""), [Path::new("/home/a/.kube/config")]);
}

#[tokio::test]
async fn merges_files_and_resolves_paths_by_the_defining_file() {
    let fixture = KubeconfigFixture::new();
    let server = start_apiserver(&fixture.ca, &["127.0.0.1"]).await;
    let other_dir = tempfile::tempdir().unwrap();
    write_file(other_dir.path(), "token", "from-first\n");
    let first = "contexts: [{ name: other, context: { cluster: prod, user: admin } }]\n\
                 users: [{ name: admin, user: { tokenFile: token } }]";
    let missing = other_dir.path().join("missing");
    let mut selection = fixture.selection(&direct_cluster_yaml(&server), "token: from-second");
    selection.files.splice(..0, [missing.clone(), write_file(other_dir.path(), "config", first)]);
    let client = KubectlClient::load(&selection).unwrap();
    assert_eq!(
        (client.context_name(), client.cluster_name(), get_version_status(&client).await),
        ("c", "prod", Ok(200))
    );
    assert!(server.last_request().contains("authorization: Bearer from-first\r\n"));
    assert_eq!(client.ca_pem(), Some(fixture.ca.certificate_pem.as_bytes()));

    write_file(other_dir.path(), "token", "rotated");
    get_version_status(&client).await.unwrap();
    assert!(server.last_request().contains("authorization: Bearer rotated\r\n"));
    let utf16 = Vec::from_iter("\u{feff}from-windows\r\n".encode_utf16().flat_map(u16::to_le_bytes));
    std::fs::write(other_dir.path().join("token"), utf16).unwrap();
    get_version_status(&client).await.unwrap();
    assert!(server.last_request().contains("authorization: Bearer from-windows\r\n"));
    selection.context = Some("other".to_owned());
    assert_eq!(KubectlClient::load(&selection).unwrap().context_name(), "other");
    selection.files = vec![missing];
    assert!(matches!(KubectlClient::load(&selection), Err(KubectlError::NotFound(_))));
}

#[tokio::test]
async fn sends_each_kind_of_static_credential() {
    let fixture = KubeconfigFixture::new();
    let server = start_apiserver(&fixture.ca, &["127.0.0.1"]).await;
    for (user, expected) in [
        ("client-certificate: client.crt, client-key: client.key", "certificate=true"),
        ("token: a, tokenFile: missing", "authorization: Bearer a\r\n"),
        ("token: a, exec: { command: missing }", "authorization: Bearer a\r\n"),
        ("username: a, password: b", "authorization: Basic YTpi\r\n"),
        ("auth-provider: { name: oidc, config: { id-token: a } }", "authorization: Bearer a\r\n"),
        ("token: a, as: b, as-groups: [c, d]", "impersonate-user: b\r\nimpersonate-group: c\r\nimpersonate-group: d"),
        ("as: b, as-user-extra: { a/b: [c] }", "impersonate-extra-a%2fb: c"),
        ("", "certificate=false"),
    ] {
        assert_eq!(get_version_status(&fixture.client(&direct_cluster_yaml(&server), user)).await, Ok(200), "{user}");
        assert!(server.last_request().contains(expected), "{user}: {}", server.last_request());
    }
    let client = fixture.client(&direct_cluster_yaml(&server), "token: status-409");
    let response = client.request(Method::POST, "/apis", Some(&json!({ "a": 1 })), deadline()).await.unwrap();
    let request = server.last_request();
    assert_eq!(response.status, 409);
    assert!(request.contains("POST /apis ") && request.contains("content-type: application/json"), "{request}");
    assert!(request.ends_with(r#"{"a":1}"#), "{request}");
}

#[test]
fn reports_invalid_settings_without_secrets() {
    let fixture = KubeconfigFixture::new();
    let valid = "server: 'https://127.0.0.1:1', certificate-authority: ca.crt";
    let exec = "exec: { apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never";
    for (cluster, user, expected) in [
        ("server: 'http://127.0.0.1:8001'", "", ":3:45: cluster \"prod\" needs a `server`"),
        (&format!("{valid}, proxy-url: 'ftp://a:s3cret@b'"), "", "invalid `proxy-url`"),
        (&format!("{valid}, insecure-skip-tls-verify: true"), "", "cannot be combined with a CA"),
        (&valid.replace("ca.crt", "missing.crt"), "", "missing.crt: No such file"),
        (valid, "client-certificate: client.crt, token: s3cret", "no `client-key`"),
        (valid, "token: REDACTED", "kubectl config view --raw"),
        (valid, "token: \"s3cret\\nx\"", "an HTTP header does not allow"),
        (valid, "tokenFile: missing", "cannot read the token file"),
        (valid, "auth-provider: { name: gcp }", "only with an `id-token`"),
        (valid, "exec: { command: a, apiVersion: client.authentication.k8s.io/v1alpha1 }", "as `apiVersion`"),
        (valid, "exec: { command: a, apiVersion: client.authentication.k8s.io/v1 }", "as `interactiveMode`"),
        (valid, &format!("{exec}, command: ./a, installHint: Install a. }}"), "is not installed\nInstall a."),
        (valid, &format!("{exec}, command: sh, args: [-c, 'echo s3cret; exit 3'] }}"), "sh failed (exit status: 3)"),
    ] {
        let error = KubectlClient::load(&fixture.selection(cluster, user)).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("s3cret"), "{cluster} {user}: {error}");
    }
}

#[tokio::test]
async fn rejected_or_expired_credential_is_unknown() {
    let fixture = KubeconfigFixture::new();
    let server = start_apiserver(&fixture.ca, &["127.0.0.1"]).await;
    let (certificate, key) = fixture.ca.issue_for_address(LOOPBACK, 2021);
    fixture.write("old.crt", &certificate);
    fixture.write("old.key", &key);
    let expired = "client-certificate: old.crt, client-key: old.key";
    let client = fixture.client(&direct_cluster_yaml(&server), expired);
    assert!(local_error_text(get_version_status(&client).await).contains("old.crt expired at 2021-12-31"));
    assert_eq!(client.certificate_chain(None, deadline()).await.unwrap().len(), 1);
    for user in [expired, "token: status-401", "token: status-403"] {
        let selection =
            KubeconfigSelection { is_endpoint_only: true, ..fixture.selection(&direct_cluster_yaml(&server), user) };
        let observer = ClusterObserver::new(&[cluster_config(selection, server.address.port())], &[], Clock::start());
        let outcome = probe(&observer, ProbeKind::Apiserver).await;
        assert!(matches!(outcome, ProbeOutcome::Unknown(_)), "{user}: {outcome:?}");
    }
}

#[tokio::test]
async fn verifies_the_server_by_its_name_and_a_node_by_any_known_name() {
    let fixture = KubeconfigFixture::new();
    let is_name_mismatch = |error: ProbeError| {
        matches!(error, ProbeError::ServerFailed(ProbeFailure::Tls { fault: TlsFault::NameMismatch { .. }, .. }))
    };
    for (name, is_valid_server, is_valid_node) in
        [("cp.example", true, true), ("127.0.0.1", false, true), ("kubernetes", false, true), ("other", false, false)]
    {
        let server = start_apiserver(&fixture.ca, &[name]).await;
        let client =
            fixture.client(&format!("{}, tls-server-name: cp.example", direct_cluster_yaml(&server)), "token: a");
        let from_node = client.send_to_apiserver_at(server.address, Method::GET, "/version", None, deadline()).await;
        let expected = |is_valid| if is_valid { Ok(()) } else { Err(true) };
        assert_eq!(from_node.map(drop).map_err(is_name_mismatch), expected(is_valid_node), "{name}");
        assert_eq!(
            get_version_status(&client).await.map(drop).map_err(is_name_mismatch),
            expected(is_valid_server),
            "{name}"
        );
        assert!(server.requests().iter().all(|request| request.starts_with("sni=cp.example ")));
    }
}

#[tokio::test]
async fn accepts_an_unknown_ca_only_with_insecure_skip_tls_verify() {
    let fixture = KubeconfigFixture::new();
    let server = start_apiserver(&TestCa::new(), &["127.0.0.1", "kubernetes"]).await;
    let client = fixture.client(&direct_cluster_yaml(&server), "token: a");
    assert!(get_version_status(&client).await.is_err() && !client.skips_tls_verification());
    assert!(client.send_to_apiserver_at(server.address, Method::GET, "/", None, deadline()).await.is_err());
    let without_ca = format!("server: 'https://{}'", server.address);
    match KubectlClient::load(&fixture.selection(&without_ca, "token: a")) {
        Ok(client) => assert!(get_version_status(&client).await.is_err(), "the system's CAs do not include the test's"),
        Err(error) => assert!(matches!(error, KubectlError::NoSystemCas), "{error}"),
    }
    assert_eq!(server.requests(), Vec::<String>::new());
    let client = fixture.client(&format!("{without_ca}, insecure-skip-tls-verify: true"), "token: a");
    assert_eq!((get_version_status(&client).await, client.skips_tls_verification()), (Ok(200), true));
}

#[tokio::test]
async fn plugin_gets_its_input_and_runs_once_for_all_clients() {
    let fixture = KubeconfigFixture::new();
    let server = start_apiserver(&fixture.ca, &["127.0.0.1"]).await;
    let extension = "extensions: [{ name: client.authentication.k8s.io/exec, extension: { a: [1, '1', true, b] } }]";
    let keys = "interactiveMode: Never, provideClusterInfo: true";
    let user = fixture.install_plugin("v1", keys, &json!({ "token": "from-plugin" }));
    let selection = fixture.selection(&format!("{}, {extension}", direct_cluster_yaml(&server)), &user);
    assert_eq!(get_version_status(&KubectlClient::load(&selection).unwrap()).await, Ok(200));
    let selection = KubeconfigSelection { context: Some("c".to_owned()), is_endpoint_only: true, ..selection };
    assert_probes_are_healthy(cluster_config(selection, server.address.port()), &[]).await;
    assert!(server.requests().iter().all(|request| request.contains("authorization: Bearer from-plugin\r\n")));
    let cluster = json!({
        "server": format!("https://{}", server.address),
        "certificate-authority-data": STANDARD.encode(&fixture.ca.certificate_pem),
        "config": { "a": [1, "1", true, "b"] },
    });
    let spec = json!({ "interactive": false, "cluster": cluster });
    let input = json!({ "apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "spec": spec });
    assert_eq!(fixture.plugin_inputs(), [input]);
}

#[tokio::test]
async fn plugin_may_return_a_client_certificate() {
    let fixture = KubeconfigFixture::new();
    let server = start_apiserver(&fixture.ca, &["127.0.0.1"]).await;
    let (certificate, key) = fixture.ca.issue_for_address(LOOPBACK, 2100);
    let user =
        fixture.install_plugin("v1beta1", "", &json!({ "clientCertificateData": certificate, "clientKeyData": key }));
    assert_eq!(get_version_status(&fixture.client(&direct_cluster_yaml(&server), &user)).await, Ok(200));
    assert!(server.last_request().contains("certificate=true") && !server.last_request().contains("authorization"));
    assert_eq!(fixture.plugin_inputs()[0]["spec"].get("cluster"), None);
}

#[tokio::test]
async fn plugin_runs_again_after_expiry_or_rejection_with_backoff() {
    let fixture = KubeconfigFixture::new();
    let server = start_apiserver(&fixture.ca, &["127.0.0.1"]).await;
    let start = SystemTime::now();
    let expiry = humantime::format_rfc3339(start + Duration::from_secs(3_600)).to_string();
    let user = fixture.install_plugin("v1beta1", "", &json!({ "token": "first", "expirationTimestamp": expiry }));
    let client = fixture.client(&direct_cluster_yaml(&server), &user);
    let read_at = |seconds| {
        let auth = client.context.credential.read_at(start + Duration::from_secs(seconds));
        (auth.ok().and_then(|auth| auth.authorization_header), fixture.plugin_inputs().len())
    };
    let bearer = |token: &str| Some(format!("Bearer {token}").try_into().unwrap());
    fixture.install_plugin("v1beta1", "", &json!({ "token": "status-401" }));
    assert_eq!(read_at(3_500), (bearer("first"), 1));
    assert_eq!(read_at(3_590), (bearer("status-401"), 2));
    assert_eq!(read_at(9_000), (bearer("status-401"), 2), "a token without an expiry is kept");

    assert_eq!(get_version_status(&client).await, Ok(401));
    fixture.write("plugin.json", "");
    assert_eq!([9_000, 9_019, 9_020, 9_059].map(read_at), [(None, 3), (None, 3), (None, 4), (None, 4)]);
    fixture.install_plugin("v1beta1", "", &json!({ "token": "third" }));
    assert_eq!(read_at(9_060), (bearer("third"), 5));
}

#[tokio::test]
async fn every_probe_goes_through_each_kind_of_proxy() {
    let fixture = KubeconfigFixture::new();
    let server = start_apiserver(&fixture.ca, &[PROXIED_HOST]).await;
    let port = server.address.port();
    for scheme in ["http", "https", "socks5"] {
        let proxy = start_proxy(scheme, &fixture.ca, server.address).await;
        let selection = fixture.selection(
            &proxied_cluster_yaml(&format!("{scheme}://{PROXY_USER_INFO}@{}", proxy.address), port),
            "token: a",
        );
        assert_eq!(get_version_status(&KubectlClient::load(&selection).unwrap()).await, Ok(200), "{scheme}");
        assert_eq!(proxy.requests(), [format!("{PROXIED_HOST}:{port}")]);
        let cluster = cluster_config(selection, port);
        assert_probes_are_healthy(cluster.clone(), &[ProbeKind::Vip, ProbeKind::Certificates]).await;
        assert!(proxy.requests().contains(&format!("{NODE_ADDRESS}:{port}")), "{scheme}");
        // An HTTP proxy responds with 503 for the closed port, but reaches the kubeconfig's server.
        let etcd_port = probe(&ClusterObserver::new(&[cluster], &[], Clock::start()), ProbeKind::EtcdStatus).await;
        assert_eq!(etcd_port, ProbeOutcome::Failed(ProbeFailure::ConnectionRefused), "{scheme}");
    }
}

#[tokio::test]
async fn failing_proxy_is_never_the_clusters_failure() {
    let fixture = KubeconfigFixture::new();
    let closed = defib_harness::reserve_unused_address();
    let http = start_proxy("http", &fixture.ca, closed).await;
    let socks = start_proxy("socks5", &fixture.ca, closed).await;
    let untrusted = start_proxy("https", &TestCa::new(), closed).await;
    for (url, expected) in [
        (format!("http://{PROXY_USER_INFO}@{closed}"), "refused"),
        (format!("http://{PROXY_USER_INFO}@{}", http.address), "status 503"),
        (format!("http://user:s3cret@{}", http.address), "proxy authentication failed"),
        (format!("socks5://user:s3cret@{}", socks.address), "proxy authentication failed"),
        (format!("https://{PROXY_USER_INFO}@{}", untrusted.address), "unknown CA"),
    ] {
        let selection = fixture.selection(&proxied_cluster_yaml(&url, 1), "token: a");
        let text = local_error_text(get_version_status(&KubectlClient::load(&selection).unwrap()).await);
        assert!(text.contains("through proxy") && text.contains(expected) && !text.contains("s3cret"), "{text}");
        let observer = ClusterObserver::new(&[cluster_config(selection, 1)], &[], Clock::start());
        for kind in [ProbeKind::Apiserver, ProbeKind::Vip, ProbeKind::Certificates, ProbeKind::EtcdStatus] {
            let outcome = probe(&observer, kind).await;
            assert!(matches!(outcome, ProbeOutcome::Unknown(_)), "{url} {kind:?}: {outcome:?}");
        }
    }
    let silent = LoopbackServer::start_tcp(async |_stream| std::future::pending::<()>().await).await;
    let client = fixture.client(&proxied_cluster_yaml(&format!("http://{}", silent.address), 1), "token: a");
    let result = client.certificate_chain(None, StallExcludingInstant::now() + Duration::from_millis(100)).await;
    assert!(local_error_text(result.map(|_| 0)).contains("through proxy"));
}

#[test]
fn https_proxy_applies_unless_the_server_is_exempt() {
    let server = ServerUrl::parse("https://api.example.org").unwrap();
    let select = |variables: &[(&str, &str)]| {
        let read = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
        proxy_from_environment(&server, read).map(|proxy| proxy.map(|proxy| proxy.url().to_string())).ok()
    };
    assert_eq!(select(&[("HTTP_PROXY", "a:1")]), Some(None));
    assert_eq!(select(&[("HTTPS_PROXY", ""), ("https_proxy", "a:1")]), Some(Some("http://a:1".to_owned())));
    assert_eq!(select(&[("HTTPS_PROXY", "ftp://a"), ("no_proxy", "example.org")]), Some(None));
    assert_eq!(select(&[("HTTPS_PROXY", "ftp://a")]), None);
}

#[tokio::test]
async fn server_with_a_path_gets_every_request_and_its_failure_is_unknown() {
    let fixture = KubeconfigFixture::new();
    let server = start_apiserver(&fixture.ca, &["127.0.0.1"]).await;
    let select = |address: SocketAddr, user: &str| {
        let cluster = format!("server: 'https://{address}/k8s/clusters/c-1/', certificate-authority: ca.crt");
        KubeconfigSelection { is_endpoint_only: true, ..fixture.selection(&cluster, user) }
    };
    assert_probes_are_healthy(cluster_config(select(server.address, "token: a"), 1), &[]).await;
    assert!(
        server.requests().iter().all(|request| request.contains("GET /k8s/clusters/c-1/")),
        "{:?}",
        server.requests()
    );
    for selection in [select(server.address, "token: status-503"), select(defib_harness::reserve_unused_address(), "")]
    {
        let observer = ClusterObserver::new(&[cluster_config(selection, 1)], &[], Clock::start());
        let outcome = probe(&observer, ProbeKind::Apiserver).await;
        assert!(matches!(outcome, ProbeOutcome::Unknown(UnknownStateCause::LocalError(_))), "{outcome:?}");
    }
}
