//! kill −9 on a real journal: at the two borders that matter most, between a reservation and its step and between a
//! step and its outcome, and (`boundaries`) before and after every batch. Whatever the program was doing, the next
//! start repeats nothing and refills nothing.
//!
//! Each case runs this test program again as a child with the real driver, engine and journal, in virtual time, and
//! lets the child kill itself. A call is one line in a file, written to the disk before anything else happens.

#![expect(clippy::unwrap_used, reason = "a test says what went wrong by panicking")]
#![expect(clippy::print_stdout, reason = "a child tells its parent what it found")]

#[path = "crash/boundaries.rs"]
mod boundaries;
#[path = "crash/kills.rs"]
mod kills;

use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use defib::driver::{Driver, Ports};
use defib::journal::{IntentOutcome as Row, Journal, JournalReader, records, restore};
use defib_engine::action::ActionClass;
use defib_engine::command::{CommandReply, OperatorAction, OperatorCommand as Asked};
use defib_engine::event::{EngineEvent, StepPermit};
use defib_engine::fleet::FleetSettings;
use defib_engine::observation::{
    ApiserverStatus, ClusterId, ContainerExit, CrashLoopBackOff, EtcdStatus, ExitCause, KubeletLog, MachineIdentity,
    Observation, PodContainer, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, ProbePath as Way, ProbeTarget,
    TalosService, TalosServices,
};
use defib_engine::record::{JournalBatch, StepOutcome};
use defib_engine::route::ApiRoute;
use defib_engine::settings::{ClusterSettings, OperatingMode};
use defib_engine::status::ClusterStatus;
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};

const CLUSTER: &str = "prod";
const NODES: [&str; 3] = ["cp1", "cp2", "cp3"];
const BASE_MS: i64 = 1_700_000_000_000;

#[derive(Clone, Copy, PartialEq)]
enum CrashAt {
    Nowhere,
    /// The reservation is on the disk, the engine has not been told.
    Durable,
    /// The step was carried out, its outcome is not written.
    Started,
    /// The batch of this number, from 1, is about to be handed to the journal.
    Before(u64),
    /// It is on the disk, the engine has not been told.
    After(u64),
}

impl CrashAt {
    fn named(name: &str) -> CrashAt {
        let number = |digits: &str| digits.parse().unwrap();
        match name.split_once(':') {
            Some(("before", batch)) => CrashAt::Before(number(batch)),
            Some(("after", batch)) => CrashAt::After(number(batch)),
            _ if name == "durable" => CrashAt::Durable,
            _ if name == "started" => CrashAt::Started,
            _ => CrashAt::Nowhere,
        }
    }
}

/// What the environment says to a child; none in the parent.
struct Orders {
    folder: PathBuf,
    crash: CrashAt,
    starts_at_s: u64,
    runs_s: u64,
    /// When a person pauses the cluster for an hour.
    pauses_at_s: Option<u64>,
}

fn orders() -> Option<Orders> {
    let text = |name: &str| std::env::var(name).ok();
    Some(Orders {
        folder: text("CRASH_FOLDER")?.into(),
        crash: CrashAt::named(&text("CRASH_AT")?),
        starts_at_s: text("CRASH_START_S")?.parse().unwrap(),
        runs_s: text("CRASH_RUN_S")?.parse().unwrap(),
        pauses_at_s: text("CRASH_PAUSE_S").map(|text| text.parse().unwrap()),
    })
}

fn die() -> ! {
    nix::sys::signal::kill(nix::unistd::Pid::this(), nix::sys::signal::Signal::SIGKILL).unwrap();
    unreachable!("SIGKILL cannot be survived")
}

struct Child {
    journal: Journal,
    crash: CrashAt,
    folder: PathBuf,
    batches: u64,
    calls: std::fs::File,
    stored: (Sender<EngineEvent>, Receiver<EngineEvent>),
    ended: Vec<EngineEvent>,
}

impl Ports for Child {
    fn write(&mut self, batch: JournalBatch) {
        self.batches += 1;
        if self.crash == CrashAt::Before(self.batches) {
            die();
        }
        let last = self.crash == CrashAt::After(self.batches);
        let (crash, intents) = (self.crash, !batch.intents.is_empty());
        let (sender, cluster, id) = (self.stored.0.clone(), batch.cluster.clone(), batch.id);
        self.journal.append(records::to_write_batch(&batch, None), move |result| {
            if (last || crash == CrashAt::Durable && intents) && result.is_ok() {
                die();
            }
            let result = result.map_err(|error| error.to_string());
            sender.send(EngineEvent::BatchStored { cluster, batch: id, result }).unwrap();
        });
        // The journal's thread answers; the child waits for it, so that virtual time stands still for the disk.
        let answer = self.stored.1.recv().unwrap();
        self.ended.push(answer);
    }

    fn ask(&mut self, _: ProbeTarget, _: ProbeKind) {}

    fn start(&mut self, step: StepPermit) {
        if step.action().class() > ActionClass::Harmless {
            writeln!(self.calls, "{} {}", step.id(), step.action()).unwrap();
            self.calls.sync_all().unwrap();
            if self.crash == CrashAt::Started {
                die();
            }
        }
        let outcome = StepOutcome::Done("restarted".to_owned());
        self.ended.push(EngineEvent::StepEnded { cluster: step.cluster().clone(), step: step.id().clone(), outcome });
    }

    fn route(&mut self, _: &ClusterId, _: ApiRoute) {}
    fn publish(&mut self, _: &ClusterId, _: &ClusterStatus) {}

    fn reply(&mut self, _: u64, reply: CommandReply) {
        std::fs::write(self.folder.join("reply"), format!("{reply:?}")).unwrap();
    }
}

/// cp1's API server is dead and waits; the others run and are not ready. etcd serves. Nothing that is done helps.
fn seen(node: &str, kind: ProbeKind, ill: bool) -> ProbeOutcome {
    let dead = ill && node == "cp1";
    ProbeOutcome::Healthy(match kind {
        ProbeKind::TalosServices => ProbeData::TalosServices(TalosServices {
            version: "v1.13.0".to_owned(),
            services: ["kubelet", "etcd"]
                .map(|id| TalosService {
                    id: id.to_owned(),
                    state: "Running".to_owned(),
                    healthy: Some(true),
                    ..TalosService::default()
                })
                .to_vec(),
        }),
        ProbeKind::TalosContainers => ProbeData::TalosContainers(vec![PodContainer {
            name: "kube-apiserver".to_owned(),
            pod: format!("kube-system/kube-apiserver-{node}"),
            pod_uid: "1".to_owned(),
            id: "a".to_owned(),
            running: !dead,
        }]),
        ProbeKind::TalosKubeletLog => {
            let wait = Duration::from_secs(160);
            let back_off =
                CrashLoopBackOff { length: wait, first_logged_ago: Duration::ZERO, last_logged_ago: Duration::ZERO };
            // A cause that is over: nothing else is restarted for twice.
            let ended = ContainerExit { cause: ExitCause::Etcd, log_line: String::new(), age: Duration::from_secs(1) };
            ProbeData::TalosKubeletLog(KubeletLog {
                back_off: dead.then_some(back_off),
                pod_failure: None,
                last_exit: dead.then_some(ended),
            })
        }
        ProbeKind::EtcdStatus => {
            ProbeData::EtcdStatus(EtcdStatus { cluster_id: 1, leader: 1, term: 2, ..EtcdStatus::default() })
        }
        ProbeKind::Apiserver if dead => return ProbeOutcome::Unhealthy(ProbeFailure::Refused),
        ProbeKind::Apiserver => {
            ProbeData::Apiserver(ApiserverStatus { ready: !ill, live: true, ..ApiserverStatus::default() })
        }
        ProbeKind::TalosStage => ProbeData::TalosStage("running".to_owned()),
        ProbeKind::TalosIdentity => {
            ProbeData::TalosIdentity(MachineIdentity { host_name: node.to_owned(), ..MachineIdentity::default() })
        }
        _ => kind.empty_facts(),
    })
}

fn child(orders: &Orders) {
    let now = |s: u64| ClockReading {
        mono: MonotonicTime((s - orders.starts_at_s) * 1_000),
        wall: UnixMs(BASE_MS + i64::try_from(s * 1_000).unwrap()),
    };
    let opened = Journal::open(&orders.folder.join("journal"), now(orders.starts_at_s).wall).unwrap();
    let saved = restore::load_saved_state(&opened, None);
    let calls = std::fs::OpenOptions::new().append(true).create(true).open(orders.folder.join("calls")).unwrap();
    let kinds: Vec<_> =
        ProbeKind::ALL.into_iter().filter(|k| !matches!(k, ProbeKind::Vip | ProbeKind::Canary)).collect();
    let settings = FleetSettings {
        mode: OperatingMode::Act,
        clusters: [(
            CLUSTER.to_owned(),
            ClusterSettings {
                nodes: NODES.map(str::to_owned).to_vec(),
                enabled_probes: kinds.iter().copied().collect(),
                allowed_playbooks: ["restart-kubelet".to_owned()].into(),
                ..ClusterSettings::default()
            },
        )]
        .into(),
        playbooks: defib::playbook::load_playbooks(defib::playbook::BUILTIN_PLAYBOOKS, None).unwrap(),
        ..FleetSettings::default()
    };
    let ports = Child {
        journal: opened.journal,
        crash: orders.crash,
        folder: orders.folder.clone(),
        batches: 0,
        calls,
        stored: channel(),
        ended: Vec::new(),
    };
    let mut driver = Driver::new(&settings, &saved, now(orders.starts_at_s), ports);
    for s in orders.starts_at_s..orders.starts_at_s + orders.runs_s {
        let ill = s - orders.starts_at_s > 310;
        let mut events = std::mem::take(&mut driver.ports.ended);
        for node in NODES {
            for &kind in &kinds {
                events.push(EngineEvent::Observed(Observation {
                    target: ProbeTarget::Node(CLUSTER.to_owned(), node.to_owned()),
                    path: Way::Direct,
                    kind,
                    sent_at: now(s).mono,
                    finished_at: now(s).mono,
                    outcome: seen(node, kind, ill),
                }));
            }
        }
        if orders.pauses_at_s == Some(s) {
            let (cluster, reason) = (Some(CLUSTER.to_owned()), "maintenance".to_owned());
            let ask = OperatorAction::Pause { cluster, reason, for_: Duration::from_secs(3_600) };
            events.push(EngineEvent::CommandReceived(Asked { id: 1, by: "somebody@here".to_owned(), kind: ask }));
        }
        driver.turn(events, now(s));
    }
}

#[test]
fn as_child() {
    if let Some(orders) = orders() {
        child(&orders);
    }
}

fn run_child(folder: &Path, crash: &str, start_s: u64, run_s: u64) -> Option<i32> {
    run_paused_child(folder, crash, start_s, run_s, None)
}

/// The same, with a person who pauses the cluster at some second.
fn run_paused_child(folder: &Path, crash: &str, start_s: u64, run_s: u64, pause_s: Option<u64>) -> Option<i32> {
    let status = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "as_child", "--nocapture"])
        .env("CRASH_FOLDER", folder)
        .env("CRASH_AT", crash)
        .env("CRASH_START_S", start_s.to_string())
        .env("CRASH_RUN_S", run_s.to_string())
        .envs(pause_s.map(|s| ("CRASH_PAUSE_S", s.to_string())))
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&status.stdout);
    assert!(status.status.signal().is_some() || status.status.success(), "the child failed by itself:\n{said}");
    status.status.signal()
}

fn calls(folder: &Path) -> usize {
    std::fs::read_to_string(folder.join("calls")).map_or(0, |text| text.lines().count())
}

fn outcomes(folder: &Path) -> Vec<Option<Row>> {
    let intents = JournalReader::open(&folder.join("journal")).unwrap().intents(100).unwrap();
    intents.rows.into_iter().rev().map(|intent| intent.outcome).collect()
}

const KILLED: Option<i32> = Some(9);
/// Long enough to settle, to fall ill and to act once.
const FIRST_S: u64 = 400;
/// Within the hour of the limit (2 per node), behind the cooldown and a settled pod.
const SECOND_S: u64 = 2_400;

#[test]
fn uncrashed_it_acts_twice_in_an_hour_and_no_more() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(run_child(folder.path(), "nowhere", 0, 3_500), None);
    assert_eq!(calls(folder.path()), 2);
    assert_eq!(outcomes(folder.path()), [Some(Row::Done), Some(Row::Done)]);
}

#[test]
fn killed_between_reservation_and_step_it_repeats_nothing_and_refills_nothing() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(run_child(folder.path(), "durable", 0, FIRST_S), KILLED);
    assert_eq!(calls(folder.path()), 0, "nothing was started");
    assert_eq!(outcomes(folder.path()), [None], "the reservation is on the disk");

    assert_eq!(run_child(folder.path(), "nowhere", FIRST_S, SECOND_S), None);
    assert_eq!(calls(folder.path()), 1, "one of two is left in the hour");
    assert_eq!(outcomes(folder.path()), [Some(Row::Unknown), Some(Row::Done)]);
}

#[test]
fn killed_between_step_and_outcome_it_repeats_nothing_and_refills_nothing() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(run_child(folder.path(), "started", 0, FIRST_S), KILLED);
    assert_eq!(calls(folder.path()), 1);
    assert_eq!(outcomes(folder.path()), [None]);

    assert_eq!(run_child(folder.path(), "nowhere", FIRST_S, SECOND_S), None);
    assert_eq!(calls(folder.path()), 2, "one of two is left in the hour, and the first is not repeated at once");
    assert_eq!(outcomes(folder.path()), [Some(Row::Unknown), Some(Row::Done)]);
}

#[test]
fn killed_twice_the_hour_is_spent() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(run_child(folder.path(), "durable", 0, FIRST_S), KILLED);
    assert_eq!(run_child(folder.path(), "durable", 800, FIRST_S), KILLED);
    assert_eq!(run_child(folder.path(), "nowhere", 1_300, 2_200), None);
    assert_eq!(calls(folder.path()), 0, "both of the hour are spent, though nothing was ever started");
    assert_eq!(outcomes(folder.path()), [Some(Row::Unknown), Some(Row::Unknown)]);
}
