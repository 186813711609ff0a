//! Valid input of every kind, which the fuzz tests mutate.

use std::path::Path;

use defib_config::playbook;
use defib_config::playbook::{BUILTIN_PLAYBOOKS, builtin_playbook_yaml};
use defib_engine::interface::record::{IncidentState, JournalBatch, JournalRecord};
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_journal::recording::{FlightRecorder, RecordingWriter};
use defib_journal::{Journal, NewRecord, RecordBody, WriteBatch};
use defib_simulator::vip::SimulatedVipProvider;
use defib_simulator::world::{SIMULATED_CLUSTER_NAME, SimulatedWorld};
use defib_simulator::{ClusterModel, world};

/// `canaries` are connectivity test addresses, and `arm` lists the allowed playbooks.
const CONFIGURATION: &str = "mode: ask\njournal: journal\nlisten: 127.0.0.1:9870\ncanaries: [\"192.0.2.254:53\"]\nclusters:\n  \
    - name: prod\n    vip: 192.0.2.100:6443\n    arm: [restart-kubelet]\n    nodes:\n      \
    - { name: cp1, address: 192.0.2.1 }\n      - { name: cp2, address: 192.0.2.2 }\n    \
    ports: { apiserver: 6443, etcd: 2379, talos: 50000 }\n    hypervisor: rack1\nhypervisors:\n  rack1:\n    \
    proxmox: { endpoints: [\"https://pve1:8006\"], token-id: defib@pve!watch, token-secret-file: a, ca-file: b }\n";

const METRICS: &str = "# HELP etcd_server_has_leader Whether.\n# TYPE etcd_server_has_leader gauge\netcd_server_has_leader 1\n\
    etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.001\"} 17\n\
    etcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"} 4.2e+01 1771286400000\nother{a=\"b\\\"c\"} NaN\n";

const TALOSCONFIG: &str = "context: prod\ncontexts:\n  prod:\n    endpoints: [192.0.2.1, 192.0.2.2]\n    nodes: [192.0.2.1]\n    \
    ca: aGVsbG8=\n    crt: aGVsbG8=\n    key: aGVsbG8=\n";

const KUBELET_LOG: &str = "I0217 00:05:30.123456    1234 kubelet.go:1] \"SyncLoop\"\n\
    E0217 00:05:31.123456    1234 pod_workers.go:1301] \"Error syncing pod, skipping\" err=\"failed to \\\"StartContainer\\\" for \
    \\\"kube-apiserver\\\" with CrashLoopBackOff: \\\"back-off 2m40s restarting failed container=kube-apiserver \
    pod=kube-apiserver-cp1_kube-system(abc)\\\"\" pod=\"kube-system/kube-apiserver-cp1\" podUID=\"abc\"\n";

/// One record per line, as its stored kind and its body. `decision` is the start of a run.
const JOURNAL_ROWS: &str = "finding {\"finding\":\"apiserver-down\",\"scope\":\"cp1\",\"change\":\"raised\",\"text\":\"its port is closed\"}\n\
    command {\"command\":\"pause\",\"by\":\"me\",\"reason\":\"work\",\"until_ms\":1771286500000,\"boot\":\"a\",\"boot_ms\":7}\n\
    route {\"direct\":true,\"direct_since_ms\":1,\"ready\":[\"cp1\"],\"text\":\"lost\"}\n\
    decision {\"run\":\"R-1\",\"playbook\":\"restart-kubelet\",\"node\":\"cp1\",\"passed\":[{\"check\":\"fresh\",\"text\":\"yes\"}]}\n\
    command {\"command\":\"ack\",\"playbook\":\"restart-kubelet\",\"node\":\"cp1\"}\n";

/// Returns the seed inputs for the named fuzz target.
pub(crate) fn seed_inputs(name: &str) -> Vec<Vec<u8>> {
    match name {
        "playbook" => BUILTIN_PLAYBOOKS.iter().map(|(_, text)| text.as_bytes().to_vec()).collect(),
        "configuration" => vec![CONFIGURATION.into()],
        "scenario" => shortest_scenarios(),
        "recording" => vec![sample_recording()],
        "journal" => vec![sample_journal()],
        "rows" => vec![JOURNAL_ROWS.into()],
        "figures" => vec![METRICS.into()],
        "credentials" => vec![TALOSCONFIG.into(), sample_certificate()],
        "proxmox" => proxmox_responses(),
        "kubelet-log" => vec![KUBELET_LOG.into()],
        "node-script" | "kubeadm-node" | "k3s-node" | "rke2-node" | "component-log" => {
            NODE_SCRIPT_RESPONSES.map(Into::into).into()
        }
        "yaml" => {
            vec![CONFIGURATION.into(), TALOSCONFIG.into(), builtin_playbook_yaml("restart-kubelet").unwrap().into()]
        }
        "query" => vec![b"cluster=prod&limit=50&since=1771286400000&kind=finding&&a".to_vec()],
        unknown => panic!("no seed inputs for target {unknown}"),
    }
}

/// Returns recorded Proxmox responses.
fn proxmox_responses() -> Vec<Vec<u8>> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/proxmox/9");
    let names = ["cluster_resources_vm", "cluster_status", "node_status", "qemu_101_status_current_full", "tasks_all"];
    let read = |name| std::fs::read_to_string(dir.join(format!("{name}.json"))).unwrap();
    let data =
        |text: String| serde_json::from_str::<serde_json::Value>(&text).unwrap()["data"].to_string().into_bytes();
    names.map(read).map(data).to_vec()
}

/// Returns the shortest scenarios, since only their syntax matters.
fn shortest_scenarios() -> Vec<Vec<u8>> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let mut texts: Vec<Vec<u8>> = std::fs::read_dir(dir)
        .unwrap()
        .flat_map(|group| std::fs::read_dir(group.unwrap().path()).into_iter().flatten())
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "txt"))
        .map(|path| std::fs::read(path).unwrap())
        .collect();
    texts.sort_by_key(|text| (text.len(), text.clone()));
    texts.truncate(12);
    texts
}

/// A flight recording (the engine's inputs, saved for replay) of ten seconds of a simulated cluster.
fn sample_recording() -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    let playbooks =
        playbook::load_playbooks(&[("start-kubelet", builtin_playbook_yaml("start-kubelet").unwrap())], None).unwrap();
    let node_count = 1;
    let seed = 7;
    let settings = world::simulated_fleet_settings(node_count, OperatingMode::Act, playbooks);
    let model = ClusterModel::healthy(node_count, SimulatedVipProvider::KubeVip, seed);
    let mut world = SimulatedWorld::new(&settings, model, seed);
    let now = |elapsed_ms: u64| ClockReading {
        monotonic: MonotonicTime(elapsed_ms),
        wall: UnixMs(1_771_286_400_000 + i64::try_from(elapsed_ms).unwrap()),
    };
    let is_simulated = true;
    let is_daemon_running = true;
    let mut recorder = FlightRecorder::new(
        &settings,
        &SavedState::default(),
        now(0),
        is_simulated,
        RecordingWriter::start(dir.path()).unwrap(),
    );
    let cluster = SIMULATED_CLUSTER_NAME.to_owned();
    for second in 1..10 {
        world
            .advance_to(MonotonicTime(second * 1_000), is_daemon_running)
            .iter()
            .for_each(|event| recorder.record_event(event));
        recorder.record_loop_iteration(now(second * 1_000), std::iter::once(&cluster));
        if second == 3 {
            let incident_id = "I-1".to_owned();
            let text = String::new();
            let record = JournalRecord::IncidentChanged {
                incident_id,
                state: IncidentState::Open,
                root_cause: None,
                open_findings: Vec::new(),
                close_reason: None,
                explanation: None,
                text,
            };
            recorder.record_batch(&JournalBatch {
                id: 1,
                cluster: cluster.clone(),
                records: vec![record],
                ..JournalBatch::default()
            });
        }
    }
    drop(recorder);
    let file = std::fs::read_dir(dir.path()).unwrap().next().unwrap().unwrap().path();
    std::fs::read(file).unwrap()
}

fn sample_journal() -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    let journal = Journal::open_for_simulation(dir.path(), UnixMs(1_771_286_400_000)).unwrap().journal;
    let body = serde_json::json!({"finding": "apiserver-down", "scope": "cp1", "change": "raised", "text": "closed"});
    let record =
        NewRecord { at_ms: 1, cluster: "prod".to_owned(), body: RecordBody::from_kind_and_json("finding", &body) };
    journal.append(WriteBatch { records: vec![record], ..WriteBatch::default() }, |result| result.unwrap());
    drop(journal);
    std::fs::read(dir.path().join("journal.sqlite")).unwrap()
}

fn sample_certificate() -> Vec<u8> {
    let generated = rcgen::generate_simple_self_signed(vec!["defib".to_owned()]).unwrap();
    format!("{}{}", generated.cert.pem(), generated.signing_key.serialize_pem()).into_bytes()
}

/// Output of the script that defib runs on a node over SSH.
const NODE_SCRIPT_RESPONSES: [&str; 10] = [
    "time=1798452000.5 +0000\n\nfile=/etc/kubernetes/manifests/etcd.yaml\nmodified=1798451000\nchecksum=1a2b\n \
     --name\n    image: etcd:3.6\n",
    "time=1798452000.5 +0000\n\nfile=/etc/rancher/rke2/config.yaml\nmodified=9\nchecksum=3c4d\ntoken:\n",
    "uptime=9.5\n\nId=k3s.service\nActiveState=activating\nNRestarts=2\nResult=exit-code\nExecMainStatus=1\n",
    "\nfile=/etc/kubernetes/admin.conf\nnotBefore=Mar  1 10:00:00 2026 GMT\nnotAfter=Mar 11 10:00:00 2027 GMT\n",
    "heartbeat\ncurl: (28) timed out\nUNIT=kubelet.service\nMESSAGE=I/O error, dev sda, sector 8\n[ADDR]2: eth0\n",
    "uptime=9.5\nmanifest=etcd\nkubelet_health=28\n\nId=kubelet.service\nActiveState=active\nNRestarts=2\n\
     Result=signal\nExecMainStatus=9\nExecMainStartTimestampMonotonic=9000000\n",
    "system=running\nmissing=etcd\nhostname=cp1\nuuid=\n2: eth0    inet 192.0.2.1/24 scope global eth0\n",
    "time=1798452000.5 +0530\nMemTotal: 9 kB\nMemAvailable: 8 kB\ncpu  1 2 3 4 5 6 7 8\nbtime 1\nprocs_running 1\n\
     procs_blocked 0\n0.5 0.4 0.3 1/9 7\n/dev/sda1 100 60 40 60% /var\n",
    "time=1798452000.5 -0800\nuptime=9.5\n[    4.1] Out of memory: Killed process 7 (etcd) anon-rss:8kB\n\
     2026-12-28T11:00:00.1+01:00 stderr F {\"level\":\"fatal\",\"msg\":\"write\",\"error\":\"disk full\"}\n",
    r#"{"containers":[{"id":"1","state":"CONTAINER_RUNNING","labels":{"io.kubernetes.container.name":"etcd"}}]}"#,
];
