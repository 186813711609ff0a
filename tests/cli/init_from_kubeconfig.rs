//! Tests `defib init` with only a kubeconfig, and `defib credentials renew`, against an API server that signs requests.

use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use defib_harness::exit_codes::{EXIT_ERROR, EXIT_REJECTED, EXIT_USAGE};
use defib_harness::{has_program_or_skip, has_root_or_skip};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::json;

use super::certificates::openssl;
use super::fake_cluster::{StoppableListener, VIP_LAST_OCTET, loopback};
use super::signing_apiserver::{ADMIN_TOKEN, RBAC_API, SignerBehavior, SigningApiServer};
use super::{
    ChildGuard, CliTestEnv, DEFIB_BIN, collapse_whitespace, exit_code_stdout_stderr, read_file, run_to_completion,
    wait_until,
};

const CERT_PATH: &str = "pki/kubernetes.crt";
const KEY_PATH: &str = "pki/kubernetes.key";
/// A ClusterRole, two Roles and their bindings.
const RBAC_OBJECT_COUNT: usize = 6;

/// A directory without a configuration, whose user has the admin kubeconfig of a cluster.
struct OperatorHost {
    env: CliTestEnv,
    server: SigningApiServer,
}

impl OperatorHost {
    /// `None` if the test must be skipped.
    fn new() -> Option<OperatorHost> {
        if !has_program_or_skip("openssl") {
            return None;
        }
        let host = OperatorHost { env: CliTestEnv::new(), server: SigningApiServer::start() };
        std::fs::remove_file(host.env.path_in_temp_dir("defib.yaml")).unwrap();
        host.write(".kube/config", &host.server.admin_kubeconfig());
        Some(host)
    }

    fn write(&self, name: &str, text: &str) {
        let file = self.env.path_in_temp_dir(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        read_file(&self.env.path_in_temp_dir(name))
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.env.defib_command(&Vec::from_iter(line.split(' ')));
        command.current_dir(self.env.temp_dir.path()).env_remove("HTTPS_PROXY").env_remove("https_proxy");
        command
    }

    /// Runs defib, checks its exit code, and returns stdout and stderr on one line.
    #[track_caller]
    fn run_expecting_exit_code(&self, line: &str, expected_code: i32) -> String {
        let (code, stdout, stderr) = run_to_completion(&mut self.command(line));
        let text = stdout + &stderr;
        assert_eq!(code, expected_code, "{line}: {text}");
        assert!(!text.contains(ADMIN_TOKEN) && !text.contains("PRIVATE KEY"), "{text}");
        collapse_whitespace(&text)
    }

    #[track_caller]
    fn assert_output(&self, line: &str, expected_code: i32, fragments: &[&str]) {
        let text = self.run_expecting_exit_code(line, expected_code);
        for fragment in fragments {
            assert!(text.contains(fragment), "{line}: no {fragment:?} in {text}");
        }
    }

    #[track_caller]
    fn assert_no_files(&self) {
        let entries = std::fs::read_dir(self.env.temp_dir.path()).unwrap().map(|entry| entry.unwrap().file_name());
        let names = Vec::from_iter(entries.map(|name| name.into_string().unwrap()));
        assert!(names.iter().all(|name| !name.contains("defib") && name != "pki"), "{names:?}");
    }

    /// Tests run in parallel, so they cannot use the default port.
    fn use_reserved_dashboard_port(&self) {
        self.write("defib.yaml", &self.read("defib.yaml").replace(":9870\n", &format!(":{}\n", self.env.daemon_port)));
    }

    fn wait_for_request_with_current_certificate(&self) {
        let current = CertificateDer::from_pem_file(self.env.path_in_temp_dir(CERT_PATH)).unwrap();
        self.server.state().last_client_certificate.clear();
        wait_until("the daemon uses the certificate", || {
            self.server.state().last_client_certificate == current.as_ref()
        });
    }

    /// Returns the sentence about the expiry that openssl reads from the certificate.
    fn expected_expiry_text(&self) -> String {
        let line = openssl(&self.env, &format!("x509 -in {CERT_PATH} -noout -enddate -dateopt iso_8601"));
        let time = line.trim().trim_start_matches("notAfter=").trim_end_matches('Z');
        format!("The certificate expires on {} UTC.", time.replace(' ', " at "))
    }

    fn certificate_subject(&self) -> String {
        openssl(&self.env, &format!("x509 -in {CERT_PATH} -noout -subject -nameopt RFC2253"))
    }
}

#[test]
fn init_creates_a_credential_and_a_configuration_that_work() {
    let Some(host) = OperatorHost::new() else { return };
    let text = host.run_expecting_exit_code("init --yes", 0);
    for expected in [
        host.expected_expiry_text().as_str(),
        "less than the requested 365 days",
        "kubectl --context admin@prod delete clusterrole,",
        "defib credentials renew --context admin@prod",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert_eq!(host.certificate_subject(), "subject=CN=defib\n");
    assert_eq!(host.read("pki/kubernetes-ca.crt"), read_file(&host.server.pki_file("server-ca.crt")));
    for (name, mode) in [("pki", 0o700), (KEY_PATH, 0o600), ("defib.yaml", 0o644)] {
        assert_eq!(host.env.path_in_temp_dir(name).metadata().unwrap().mode() & 0o777, mode, "{name}");
    }
    let objects = host.server.state().objects.clone();
    assert!(objects.len() == RBAC_OBJECT_COUNT && objects.keys().all(|path| path.starts_with(RBAC_API)), "{objects:?}");
    // `credentials rbac` prints the same objects.
    let manifest = host.run_expecting_exit_code("credentials rbac", 0);
    assert_eq!(manifest.matches("---").count(), RBAC_OBJECT_COUNT);
    for rule in objects.values().filter_map(|object| object["rules"].as_array()).flatten() {
        assert!(manifest.contains(&rule.to_string()), "{rule}: {manifest}");
    }
    std::fs::remove_file(host.env.path_in_temp_dir(".kube/config")).unwrap();
    host.assert_output("check", 0, &["HEALTHY"]);
}

#[test]
fn user_can_run_the_daemon_after_init_as_root() {
    const NOBODY: u32 = 65_534;
    if !has_root_or_skip() {
        return;
    }
    let Some(host) = OperatorHost::new() else { return };
    std::os::unix::fs::chown(host.env.temp_dir.path(), Some(NOBODY), Some(NOBODY)).unwrap();
    host.run_expecting_exit_code("init --yes", 0);
    host.run_expecting_exit_code("credentials renew", 0);
    host.use_reserved_dashboard_port();
    // The user may not be allowed to enter the build directory.
    let binary = host.env.path_in_temp_dir("binary");
    if std::fs::hard_link(DEFIB_BIN, &binary).is_err() {
        assert!(Command::new("cp").arg(DEFIB_BIN).arg(&binary).status().unwrap().success());
    }
    let mut command = Command::new(binary);
    command.arg("run").env_clear().current_dir(host.env.temp_dir.path()).uid(NOBODY).gid(NOBODY);
    let daemon = ChildGuard(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    host.wait_for_request_with_current_certificate();
    wait_until("the journal exists", || host.env.journal_dir().join("journal.sqlite").exists());
    assert_eq!(daemon.terminate_for_exit_code(), 0);
}

#[test]
fn init_changes_nothing_without_consent() {
    let Some(host) = OperatorHost::new() else { return };
    host.assert_output("init", EXIT_USAGE, &["--yes", "--dry-run"]);
    let plan =
        ["create Role kube-system/defib-reader", "CertificateSigningRequest", "7 days", "write pki/kubernetes.key"];
    host.assert_output("init --dry-run --days 7", 0, &plan);

    // With a talosconfig, these are the invocations of earlier versions.
    host.write(".talos/config", "context: prod\ncontexts: { prod: { endpoints: [127.0.0.1] } }\n");
    host.assert_output("init --offline --output - --kubeconfig .kube/config", 0, &["talos: { talosconfig: "]);
    host.assert_output("init --yes", EXIT_USAGE, &["--no-talos"]);
    host.assert_output("init --no-talos --dry-run", 0, &["Dry run"]);
    assert_eq!(host.server.state().writes, Vec::<String>::new());
    host.assert_no_files();
}

#[test]
fn init_asks_on_a_terminal() {
    if !has_program_or_skip("script") {
        return;
    }
    let Some(host) = OperatorHost::new() else { return };
    for (answer, expected_code) in [("\n", EXIT_REJECTED), ("y\n", 0)] {
        assert!(host.server.state().writes.is_empty());
        let mut command = Command::new("script");
        command.args(["--quiet", "--return", "--command", "timeout --foreground 60 \"$DEFIB\" init", "/dev/null"]);
        command.current_dir(host.env.temp_dir.path()).env_clear().env("HOME", host.env.temp_dir.path());
        command.env("PATH", std::env::var_os("PATH").unwrap()).envs([("DEFIB", DEFIB_BIN), ("SHELL", "/bin/sh")]);
        let mut script = ChildGuard(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let mut stdout = script.0.stdout.take().unwrap();
        let mut stdin = script.0.stdin.take().unwrap();
        let mut screen = Vec::new();
        for (question, answer) in [
            ("for none): ", "\n"),
            ("[off] ", "\n"),
            ("SSH? [y/N] ", "\n"),
            ("[Y/n] ", "\n"),
            ("Continue? [y/N] ", answer),
        ] {
            while !screen.ends_with(question.as_bytes()) {
                let mut byte = [0];
                assert_eq!(stdout.read(&mut byte).unwrap(), 1, "{}", String::from_utf8_lossy(&screen));
                screen.extend(byte);
            }
            stdin.write_all(answer.as_bytes()).unwrap();
        }
        stdout.read_to_end(&mut screen).unwrap();
        assert_eq!(script.0.wait().unwrap().code(), Some(expected_code), "{}", String::from_utf8_lossy(&screen));
    }
    // The default answer adds the eight objects of the job checks.
    assert_eq!(host.server.state().objects.len(), RBAC_OBJECT_COUNT + 8);
}

#[test]
fn init_overwrites_files_only_with_force_and_only_its_own_objects() {
    let Some(host) = OperatorHost::new() else { return };
    host.run_expecting_exit_code("init --yes", 0);
    let key = host.read(KEY_PATH);
    let created = host.server.state().objects.clone();
    host.server.state().writes.clear();
    host.assert_output("init --yes", EXIT_USAGE, &["refusing to overwrite defib.yaml, pki/", "--force"]);
    host.assert_output("init --yes --output other.yaml", EXIT_USAGE, &["refusing to overwrite pki/"]);
    host.assert_output("init --yes --output absent/defib.yaml", EXIT_USAGE, &["cannot write to the directory absent"]);
    assert!(host.read(KEY_PATH) == key && host.server.state().writes.is_empty());

    let role = format!("{RBAC_API}/clusterroles/defib-reader");
    host.server.state().objects.get_mut(&role).unwrap()["rules"][0]["verbs"] = json!(["*"]);
    host.assert_output("init --yes --force", 0, &["update ClusterRole defib-reader", "keep ClusterRoleBinding"]);
    assert!(host.read(KEY_PATH) != key && host.server.state().objects == created);

    let output = host.command("init --yes --output - --pki-dir second").output().unwrap();
    let (code, stdout, stderr) = exit_code_stdout_stderr(output);
    assert!(code == 0 && stdout.contains("/second/kubernetes.key"), "{stdout}{stderr}");
    host.write("defib.yaml", &stdout);
    host.run_expecting_exit_code("config check", 0);

    host.server.state().objects.insert(role, json!({ "metadata": { "name": "defib-reader" }, "rules": [] }));
    host.server.state().writes.clear();
    host.assert_output(
        "init --yes --force",
        EXIT_USAGE,
        &["ClusterRole defib-reader already exists and was not created by defib"],
    );
    assert!(host.server.state().writes.is_empty());
}

#[test]
fn failed_init_names_the_cause_and_writes_no_file() {
    let Some(host) = OperatorHost::new() else { return };
    let object_count_after_failure = |line: &str, code: i32, fragments: &[&str]| {
        host.assert_output(line, code, fragments);
        host.assert_no_files();
        host.server.state().objects.len()
    };
    let kubeconfig = host.server.admin_kubeconfig();
    let port = host.server.port;
    host.write("rancher", &kubeconfig.replace(&format!(":{port}"), &format!(":{port}/k8s/clusters/c-m-1")));
    assert_eq!(
        object_count_after_failure(
            "init --yes --kubeconfig rancher",
            EXIT_USAGE,
            &["Rancher proxy", "connects to the cluster directly"]
        ),
        0
    );
    host.write("stale", &kubeconfig.replace(ADMIN_TOKEN, "stale"));
    assert_eq!(object_count_after_failure("init --yes --kubeconfig stale", EXIT_ERROR, &["401"]), 0);

    host.server.state().forbidden_path = Some("/approval");
    assert_eq!(
        object_count_after_failure(
            "init --yes",
            EXIT_USAGE,
            &["cannot approve the Certificate", "User \"viewer\"", "cluster admin"]
        ),
        0
    );
    host.server.state().forbidden_path = None;
    host.server.state().signer = SignerBehavior::Ignore;
    assert_eq!(
        object_count_after_failure(
            "init --yes --timeout 100ms",
            EXIT_ERROR,
            &["not signed within 100ms", "kube-controller-manager"]
        ),
        0
    );
    host.server.state().signer = SignerBehavior::Deny;
    assert_eq!(object_count_after_failure("init --yes", EXIT_REJECTED, &["Denied (against policy)"]), 0);

    host.server.state().signer = SignerBehavior::Sign;
    host.server.state().forbidden_path = Some("/rolebindings");
    assert_eq!(
        object_count_after_failure("init --yes", EXIT_USAGE, &["cannot create RoleBinding", "delete clusterrole,"]),
        3
    );
    host.server.state().forbidden_path = None;
    host.server.state().signer = SignerBehavior::SignWithServerCa;
    assert_eq!(
        object_count_after_failure("init --yes", EXIT_ERROR, &["no API server accepted", "delete clusterrole,"]),
        RBAC_OBJECT_COUNT
    );
}

#[test]
fn running_daemon_uses_a_renewed_certificate_and_never_writes() {
    let Some(host) = OperatorHost::new() else { return };
    host.run_expecting_exit_code("init --yes --days 30", 0);
    host.use_reserved_dashboard_port();
    host.server.state().writes.clear();
    let _daemon = host.env.start_daemon();
    host.wait_for_request_with_current_certificate();
    let key = host.read(KEY_PATH);
    let text = host.run_expecting_exit_code("credentials renew --days 60", 0);
    assert!(text.contains(&host.expected_expiry_text()) && !text.contains("less than"), "{text}");
    assert!(host.read(KEY_PATH) != key && host.read(CERT_PATH).matches("BEGIN").count() == 1);
    host.wait_for_request_with_current_certificate();
    let writes = host.server.state().writes.clone();
    assert_eq!(Vec::from_iter(writes.iter().map(|write| write.split(' ').next().unwrap())), ["POST", "PUT", "DELETE"]);
}

#[test]
fn renewal_keeps_the_files_unless_the_new_certificate_works_in_the_same_cluster() {
    let Some(host) = OperatorHost::new() else { return };
    host.run_expecting_exit_code("init --yes", 0);
    let [certificate, key] = ["crt", "key"].map(|extension| host.server.pki_file(&format!("client-ca.{extension}")));
    host.run_expecting_exit_code(
        &format!("credentials issue --force --out pki --kubernetes {} {}", certificate.display(), key.display()),
        0,
    );
    let issued = [CERT_PATH, KEY_PATH].map(|name| host.read(name));
    for (other, reason) in [(SigningApiServer::start(), "its CA"), (host.server.start_with_same_cas(), "another UID")] {
        host.write("other", &other.admin_kubeconfig());
        host.assert_output(
            "credentials renew --kubeconfig other",
            EXIT_USAGE,
            &["does not belong to cluster \"prod\"", reason],
        );
        assert!(other.state().writes.is_empty());
    }
    host.server.state().signer = SignerBehavior::SignWithServerCa;
    host.assert_output("credentials renew", EXIT_ERROR, &["the current one was kept"]);
    assert_eq!([CERT_PATH, KEY_PATH].map(|name| host.read(name)), issued);

    host.server.state().signer = SignerBehavior::Sign;
    host.run_expecting_exit_code("credentials renew", 0);
    assert_eq!(host.certificate_subject(), "subject=CN=defib,O=system:monitoring\n");
    host.write(CERT_PATH, &read_file(&host.server.pki_file("server.crt")));
    host.assert_output("credentials renew", EXIT_USAGE, &["is not a certificate of the user defib"]);
}

#[test]
fn init_refuses_a_proxy_and_unverified_tls_before_it_writes() {
    let Some(host) = OperatorHost::new() else { return };
    let address = defib_harness::reserve_unused_address();
    let _proxy = StoppableListener::start_proxy(address);
    let kubeconfig = host.server.admin_kubeconfig();
    for (old, new, reason) in [
        ("server:", format!("proxy-url: 'http://{address}', server:"), "The daemon uses no proxy"),
        ("\", cert", "/k8s/clusters/c-m-1\", cert".to_owned(), "Rancher proxy"),
        ("certificate-authority-data", "insecure-skip-tls-verify: true, unused".to_owned(), "the cluster's CA"),
    ] {
        host.write("other", &kubeconfig.replace(old, &new));
        host.assert_output(
            &format!("init --yes --kubeconfig other --node 127.0.0.1:{}", host.server.port),
            EXIT_USAGE,
            &[reason],
        );
    }
    assert!(host.server.state().writes.is_empty());
    host.assert_no_files();
}

#[test]
fn init_omits_a_vip_that_the_certificate_lacks() {
    let Some(host) = OperatorHost::new() else { return };
    let vip = (loopback(VIP_LAST_OCTET), defib_harness::reserve_port()).into();
    let _forwarder = StoppableListener::start_forwarder(vip, (loopback(1), host.server.port).into());
    let server = format!("127.0.0.1:{}\"", host.server.port);
    let kubeconfig = host.server.admin_kubeconfig().replace(&server, &format!("{vip}\", tls-server-name: 127.0.0.1"));
    host.write(".kube/config", &kubeconfig);
    host.assert_output("init --yes", 0, &["has no `vip`"]);
    host.assert_output("check", 0, &["HEALTHY"]);
}

#[test]
fn flags_answer_the_questions_and_a_failed_test_alert_is_reported() {
    let Some(host) = OperatorHost::new() else { return };
    let closed_port = crate::reserve_port();
    let line = format!("init --repairs off --alert-url http://127.0.0.1:{closed_port}/secret-topic --alert-type ntfy");
    host.assert_output(&line, EXIT_USAGE, &["--dry-run or --yes"]);
    host.assert_output("init --yes --alert-url topic", EXIT_USAGE, &["expected a URL"]);
    host.assert_output("init --yes --repairs ask --node-access no", EXIT_USAGE, &["repairs require node access"]);
    host.assert_output(&format!("{line} --dry-run"), 0, &["write alert-url", "only monitor", "your URL (ntfy)"]);
    host.assert_no_files();
    let text = host.run_expecting_exit_code(&format!("{line} --yes"), EXIT_ERROR);
    assert!(text.contains("notify test") && !text.contains("secret-topic"), "{text}");
    let config = defib_config::load_config(&host.env.path_in_temp_dir("defib.yaml")).unwrap();
    assert!(config.notification_receivers[0].gets_warnings && config.clusters[0].ssh.is_none());
    assert_eq!(std::fs::metadata(host.env.path_in_temp_dir("alert-url")).unwrap().mode() & 0o077, 0);
}
