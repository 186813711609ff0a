//! Checks defib against the library of Talos 1.15, which cannot run here. The library defines each resource with its
//! fields and its sensitivity, generates the credentials and the machine configurations, and validates the patches.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use defib_advice::{MOVED_TALOS_SETTINGS, TemplateVars, all_step_texts};
use defib_clusters::client::talos::cosi_resources::{ServiceStatus, VolumeStatus};
use defib_clusters::client::talos::{EtcdDataLocation, TalosClient};
use defib_clusters::node_driver::NodeDriver;
use defib_engine::diagnosis::ObservedNodeCondition;
use defib_engine::observation::{
    LifecycleStage, ProbeData, ProbeKind, ProbeOutcome, ProcessEnd, ServiceState, SettingName,
};
use defib_engine::version_traits::VersionTrait;

use crate::support::{DEFIB_BIN, stdout_and_stderr};
use crate::talos_client::client_from_talosconfig;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The versions that may have generated the configuration of a node that runs 1.15.
const VERSIONS: [&str; 3] = ["v1.13", "v1.14", "v1.15"];

fn library() -> PathBuf {
    defib_lab::provide_newest_talos_library(&|line| println!("{line}")).unwrap()
}

/// Exits when its stdin closes, however the test ends.
struct StubNode {
    child: Child,
    address: SocketAddr,
    dir: tempfile::TempDir,
}

impl StubNode {
    fn start() -> StubNode {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new(library());
        let mut child =
            command.arg("serve").arg(dir.path()).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let address = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap().parse().unwrap();
        StubNode { child, address, dir }
    }

    fn client(&self, talosconfig: &str) -> TalosClient {
        client_from_talosconfig(self.dir.path().join(talosconfig), None, self.address)
    }

    fn defib(&self, talosconfig: &str, arguments: &str) -> Output {
        let mut command = Command::new(DEFIB_BIN);
        command.env_clear().env("HOME", self.dir.path()).env("TALOSCONFIG", talosconfig).current_dir(&self.dir);
        command.args(arguments.split(' ')).output().unwrap()
    }
}

impl Drop for StubNode {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}

async fn probe(client: &TalosClient, kind: ProbeKind) -> ProbeData {
    match client.probe(kind, true, TIMEOUT).await {
        ProbeOutcome::Succeeded(data) => data,
        outcome => panic!("{kind:?}: {outcome:?}"),
    }
}

pub(crate) fn reads_resources_and_credentials() {
    let node = StubNode::start();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let reader = node.client("reader").with_vip("192.0.2.100".parse().ok());
        read_machine(&reader).await;
        read_configuration(&reader).await;
        let on_interface = node.client("reader").with_vip(Some(node.address.ip())).machine_identity(TIMEOUT).await;
        assert!(on_interface.is_ok_and(|identity| identity.holds_vip == Some(true) && !identity.is_vip_on_loopback));
        assert!(reader.root_secrets(TIMEOUT).await.is_err());

        let admin = node.client("admin");
        let secrets = admin.root_secrets(TIMEOUT).await.unwrap();
        assert!(secrets.contains("\nissuingCA:\n") && secrets.contains("\netcdCA:\n"));
        let ProbeData::NodeConsistency(unredacted) = probe(&admin, ProbeKind::NodeConsistency).await else { panic!() };
        assert_eq!(unredacted.token_flags["--service-account-issuer"], ["https://192.0.2.100:6443"]);
    });

    let issued = node.defib("reader", "credentials issue --from controlplane.yaml --out pki");
    assert!(issued.status.success() && node.dir.path().join("pki/etcd.crt").exists(), "{issued:?}");
    let refusal = stdout_and_stderr(&node.defib("post-quantum", "check"));
    assert!(refusal.contains("ML-DSA key") && refusal.contains("--with-pqc=false"), "{refusal}");
}

async fn read_machine(reader: &TalosClient) {
    let services = reader.services(TIMEOUT).await.unwrap();
    let etcd = services.etcd().unwrap();
    assert!(services.os_version.starts_with("v1.15."), "{services:?}");
    assert_eq!((etcd.state, &*etcd.last_event_message), (ServiceState::Preparing, "the snapshot is damaged"));

    let identity = reader.machine_identity(TIMEOUT).await.unwrap();
    assert_eq!((&*identity.host_name, identity.etcd_member_id, identity.is_vip_on_loopback), ("cp1", Some(0xff), true));
    assert_eq!(identity.firmware_uuid.as_deref(), Some("00000000-0000-4000-8000-0000000001ab"));
    assert_eq!(reader.lifecycle_stage(TIMEOUT).await, Ok(LifecycleStage::Running));
    assert_eq!(reader.has_type_controlplane(TIMEOUT).await, Ok(true));
    assert_eq!(reader.etcd_data_location(TIMEOUT).await, Ok(EtcdDataLocation::Dedicated));
    assert_eq!(reader.read_cosi_resource("CRI", TIMEOUT).await.map(|volume: VolumeStatus| volume.r#type), Ok(3));
    assert!(reader.read_cosi_resource("kubelet", TIMEOUT).await.is_ok_and(|kubelet: ServiceStatus| kubelet.healthy));
    assert_eq!(reader.node_status_resource_version("cp1", TIMEOUT).await, Ok(Some(1)));
    assert_eq!(reader.machine_metrics(TIMEOUT).await.unwrap().has_hardware_watchdog, Some(true));
    assert_eq!(reader.has_pending_etcd_settings(TIMEOUT).await, Ok(false));
}

async fn read_configuration(reader: &TalosClient) {
    let ProbeData::NodeConsistency(consistency) = probe(reader, ProbeKind::NodeConsistency).await else { panic!() };
    assert!(consistency.are_flags_hidden && consistency.token_flags.is_empty(), "{consistency:?}");
    assert!(consistency.apiserver_manifest_changed_at.is_some());

    let ProbeData::ComponentReport(report) = probe(reader, ProbeKind::ComponentReport).await else { panic!() };
    let [manifest] = &report.configs[..] else { panic!("{report:?}") };
    assert!(manifest.image == "api:1" && manifest.option_names.contains("--service-account-issuer"), "{manifest:?}");
    let dated = Vec::from_iter(report.settings.iter().filter(|setting| setting.modified_age.is_some()));
    assert_eq!(dated.len(), 4, "{:?}", report.settings);
    assert!(dated.iter().any(|setting| setting.name == SettingName::Vip && setting.value == "192.0.2.100"));
    assert_eq!(report.logs[0].last_exit.as_ref().map(|exit| &exit.end), Some(&ProcessEnd::OomKill));
}

/// Returns the value of each `-p` in a text.
fn patches_in(text: &str) -> Vec<&str> {
    text.split(" -p '").skip(1).filter_map(|rest| rest.split('\'').next()).collect()
}

/// Returns a patch that names a key, and leaves its value alone.
fn patch_with_key(key: &str) -> String {
    key.rsplit('.').fold("null".to_owned(), |value, name| format!("{{{name}: {value}}}"))
}

pub(crate) fn patches_fit_each_version() {
    let library = library();
    let validate = |version: &str, patches: &[&str]| {
        let patches = patches.iter().map(|patch| patch.replace("SIZE", "2Gi"));
        let output = Command::new(&library).args(["patch", version]).args(patches).output().unwrap();
        if output.status.success() { Ok(()) } else { Err(format!("{version}: {}", stdout_and_stderr(&output))) }
    };
    let without_documents = [ObservedNodeCondition::Version(VersionTrait::KubernetesDocuments, false)];
    let steps = all_step_texts(&TemplateVars { observed_node_conditions: &without_documents, ..Default::default() });
    let steps = Vec::from_iter(steps.iter().map(|step| patches_in(step)).filter(|patches| !patches.is_empty()));
    assert!(steps.len() >= 3, "{steps:?}");
    for patches in &steps {
        // A step with both forms has a variant with only the old one, for nodes that cannot have the document.
        let is_variant = steps.iter().any(|other| other.len() > patches.len() && other[0] == patches[0]);
        for version in &VERSIONS[..if is_variant { 1 } else { VERSIONS.len() }] {
            let results = Vec::from_iter(patches.iter().map(|patch| validate(version, &[patch])));
            assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 1, "{patches:?}: {results:?}");
        }
    }

    // `defib audit` prints these too, in this order.
    let manual = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/logs.md")).unwrap();
    assert_eq!(patches_in(&manual).len(), 4);
    VERSIONS.iter().for_each(|version| validate(version, &patches_in(&manual)).unwrap());

    for setting in MOVED_TALOS_SETTINGS {
        validate(VERSIONS[0], &[&patch_with_key(setting.key)]).unwrap();
        let keys = patch_with_key(setting.key_in_document);
        let document = format!("{{apiVersion: v1alpha1, kind: {}, {}", setting.document, &keys[1..]);
        for version in VERSIONS {
            assert_eq!(
                validate(version, &[&document]).is_ok(),
                setting.moved_with.is_in(version),
                "{version} {document}"
            );
        }
    }
    assert!(validate(VERSIONS[0], &[&patch_with_key("cluster.etcd.misspelled")]).is_err());
}
