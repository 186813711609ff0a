//! kill −9 on a real journal: at the two boundaries that matter most, between a reservation and its step and between a
//! step and its outcome, and (`batch_boundaries`) before and after every batch. Whatever defib was doing, the next
//! start repeats no step and resets no limit.
//!
//! Each case re-runs this test binary as a child with the real driver, engine and journal, in virtual time, and lets
//! the child kill itself. Each executed step is one line in a file, synced to disk before anything else happens.
//! A reservation (step intent) is the journal row that is written before a step runs. It counts against the limits.

#![expect(clippy::unwrap_used, reason = "tests report failures by panicking")]
#![expect(clippy::print_stdout, reason = "a child process reports to its parent on stdout")]

mod batch_boundaries;
mod random_kills;

use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::channel;
use std::time::Duration;

use defib::engine_driver::{EngineDriver, EngineIo};
use defib_engine::action::ActionRiskLevel;
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::command::{CommandReply, OperatorCommand, OperatorCommandPayload};
use defib_engine::interface::event::{EngineEvent, StepExecutionPermit};
use defib_engine::interface::record::{JournalBatch, StepOutcome};
use defib_engine::interface::settings::{ClusterSettings, OperatingMode};
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{
    ApiserverStatus, ClusterId, ContainerExit, CrashLoopBackOff, EtcdStatus, ExitCause, KubeletLog, LifecycleStage,
    MachineIdentity, NodeService, NodeServices, Observation, PodContainer, ProbeAccessRoute, ProbeData, ProbeFailure,
    ProbeKind, ProbeOutcome, ProbeTarget,
};
use defib_engine::platform::talos;
use defib_engine::state::apiserver_route::ApiRoute;
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_journal::{Journal, JournalReader, StepIntentOutcome, engine_output_to_rows, restore};

const CLUSTER: &str = "prod";
const NODES: [&str; 3] = ["cp1", "cp2", "cp3"];
const START_UNIX_MS: i64 = 1_700_000_000_000;
/// How long the cluster is healthy after each process starts.
const HEALTHY_PERIOD_S: u64 = 310;

#[derive(Clone, Copy, PartialEq)]
enum CrashPoint {
    Nowhere,
    /// The reservation is on disk, and the engine has not been notified.
    AfterReservation,
    /// The step was carried out, its outcome is not written.
    AfterStep,
    /// The batch of this number, from 1, is about to be handed to the journal.
    BeforeBatch(u64),
    /// The batch of this number is on disk, and the engine has not been notified.
    AfterBatch(u64),
}

impl CrashPoint {
    fn parse(name: &str) -> CrashPoint {
        let number = |digits: &str| digits.parse().unwrap();
        match name.split(':').collect::<Vec<_>>()[..] {
            ["before", batch] => CrashPoint::BeforeBatch(number(batch)),
            ["after", batch] => CrashPoint::AfterBatch(number(batch)),
            ["after-reservation"] => CrashPoint::AfterReservation,
            ["after-step"] => CrashPoint::AfterStep,
            _ => CrashPoint::Nowhere,
        }
    }
}

/// The child's configuration from the environment; absent in the parent.
struct ChildConfig {
    dir: PathBuf,
    crash_point: CrashPoint,
    starts_at_s: u64,
    run_duration_s: u64,
    /// When an operator pauses the cluster for an hour.
    pauses_at_s: Option<u64>,
}

fn child_config() -> Option<ChildConfig> {
    let text = |name: &str| std::env::var(name).ok();
    Some(ChildConfig {
        dir: text("CRASH_DIR")?.into(),
        crash_point: CrashPoint::parse(&text("CRASH_AT")?),
        starts_at_s: text("CRASH_START_S")?.parse().unwrap(),
        run_duration_s: text("CRASH_RUN_S")?.parse().unwrap(),
        pauses_at_s: text("CRASH_PAUSE_S").map(|text| text.parse().unwrap()),
    })
}

fn kill_self() -> ! {
    nix::sys::signal::kill(nix::unistd::Pid::this(), nix::sys::signal::Signal::SIGKILL).unwrap();
    unreachable!("SIGKILL cannot be survived")
}

struct CrashingIo {
    journal: Journal,
    crash_point: CrashPoint,
    dir: PathBuf,
    batch_count: u64,
    executed_steps_file: std::fs::File,
    pending_events: Vec<EngineEvent>,
}

impl EngineIo for CrashingIo {
    fn write_journal_batch(&mut self, batch: JournalBatch) {
        self.batch_count += 1;
        if self.crash_point == CrashPoint::BeforeBatch(self.batch_count) {
            kill_self();
        }
        let crash_after_batch = self.crash_point == CrashPoint::AfterBatch(self.batch_count);
        let crash_point = self.crash_point;
        let has_reservation = !batch.step_intents.is_empty();
        let (sender, receiver) = channel();
        let cluster = batch.cluster.clone();
        let batch_id = batch.id;
        self.journal.append(engine_output_to_rows::to_write_batch(&batch, None), move |result| {
            if (crash_after_batch || crash_point == CrashPoint::AfterReservation && has_reservation) && result.is_ok() {
                kill_self();
            }
            let result = result.map_err(|error| error.to_string());
            sender.send(EngineEvent::JournalBatchStored { cluster, batch_id, result }).unwrap();
        });
        // Waits for the journal's thread, so that virtual time stands still during disk writes.
        let stored_event = receiver.recv().unwrap();
        self.pending_events.push(stored_event);
    }

    fn request_probe(&mut self, _: ProbeTarget, _: ProbeKind) {}

    fn start_step(&mut self, step: StepExecutionPermit) {
        if step.action().risk_level() > ActionRiskLevel::ReadOnly {
            writeln!(self.executed_steps_file, "{} {}", step.id(), step.action()).unwrap();
            self.executed_steps_file.sync_all().unwrap();
            if self.crash_point == CrashPoint::AfterStep {
                kill_self();
            }
        }
        let outcome = StepOutcome::Done("restarted".to_owned());
        self.pending_events.push(EngineEvent::StepEnded {
            cluster: step.cluster().clone(),
            step_id: step.id().clone(),
            outcome,
        });
    }

    fn set_api_route(&mut self, _: &ClusterId, _: ApiRoute) {}
    fn publish_status(&mut self, _: &ClusterId, _: &ClusterStatus) {}

    fn reply_to_command(&mut self, _: u64, reply: CommandReply) {
        std::fs::write(self.dir.join("reply"), format!("{reply:?}")).unwrap();
    }
}

/// During the fault, cp1's API server is in back-off; the others run and are not ready. etcd serves. No repair helps.
fn probe_outcome(node: &str, kind: ProbeKind, is_fault_active: bool) -> ProbeOutcome {
    let is_crash_looping = is_fault_active && node == "cp1";
    ProbeOutcome::Succeeded(match kind {
        ProbeKind::NodeServices => ProbeData::NodeServices(NodeServices {
            os_version: "v1.13.0".to_owned(),
            forces_new_etcd_cluster: false,
            services: ["kubelet", "etcd"]
                .map(|id| {
                    talos::with_derived_role_and_state(NodeService {
                        id: id.to_owned(),
                        state_name: "Running".to_owned(),
                        is_healthy: Some(true),
                        ..NodeService::default()
                    })
                })
                .to_vec(),
        }),
        ProbeKind::NodeContainers => ProbeData::NodeContainers(vec![PodContainer {
            name: "kube-apiserver".to_owned(),
            pod: format!("kube-system/kube-apiserver-{node}"),
            pod_uid: "1".to_owned(),
            id: "a".to_owned(),
            is_running: !is_crash_looping,
        }]),
        ProbeKind::KubeletLog => {
            let wait_duration = Duration::from_secs(160);
            let back_off = CrashLoopBackOff {
                wait_duration,
                first_log_line_age: Duration::ZERO,
                last_log_line_age: Duration::ZERO,
            };
            // Only a transient exit cause permits a second restart.
            let container_exit = ContainerExit {
                cause: ExitCause::EtcdUnreachable,
                log_line: String::new(),
                age: Duration::from_secs(1),
            };
            ProbeData::KubeletLog(KubeletLog {
                apiserver_back_off: is_crash_looping.then_some(back_off),
                pod_start_failure: None,
                last_container_exit: is_crash_looping.then_some(container_exit),
            })
        }
        ProbeKind::EtcdStatus => {
            ProbeData::EtcdStatus(EtcdStatus { cluster_id: 1, leader_id: 1, raft_term: 2, ..EtcdStatus::default() })
        }
        ProbeKind::Apiserver if is_crash_looping => return ProbeOutcome::Failed(ProbeFailure::ConnectionRefused),
        ProbeKind::Apiserver => ProbeData::Apiserver(ApiserverStatus {
            is_ready: !is_fault_active,
            is_live: true,
            ..ApiserverStatus::default()
        }),
        ProbeKind::LifecycleStage => ProbeData::LifecycleStage(LifecycleStage::Running),
        ProbeKind::MachineIdentity => {
            ProbeData::MachineIdentity(MachineIdentity { host_name: node.to_owned(), ..MachineIdentity::default() })
        }
        _ => kind.empty_probe_data(),
    })
}

fn run_driver(config: &ChildConfig) {
    let now = |second: u64| ClockReading {
        monotonic: MonotonicTime((second - config.starts_at_s) * 1_000),
        wall: UnixMs(START_UNIX_MS + i64::try_from(second * 1_000).unwrap()),
    };
    let opened = Journal::open(&config.dir.join("journal"), now(config.starts_at_s).wall).unwrap();
    let saved = restore::load_saved_state(&opened, None);
    let executed_steps_file =
        std::fs::OpenOptions::new().append(true).create(true).open(config.dir.join("executed-steps")).unwrap();
    let kinds: Vec<_> =
        ProbeKind::ALL.into_iter().filter(|kind| !matches!(kind, ProbeKind::Vip | ProbeKind::NetworkCheck)).collect();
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
        playbooks: defib_config::playbook::load_playbooks(defib_config::playbook::BUILTIN_PLAYBOOKS, None).unwrap(),
        ..FleetSettings::default()
    };
    let io = CrashingIo {
        journal: opened.journal,
        crash_point: config.crash_point,
        dir: config.dir.clone(),
        batch_count: 0,
        executed_steps_file,
        pending_events: Vec::new(),
    };
    let mut driver = EngineDriver::new(&settings, &saved, now(config.starts_at_s), io);
    for second in config.starts_at_s..config.starts_at_s + config.run_duration_s {
        let is_fault_active = second - config.starts_at_s > HEALTHY_PERIOD_S;
        let mut events = std::mem::take(&mut driver.io.pending_events);
        for node in NODES {
            for &kind in &kinds {
                events.push(EngineEvent::ProbeCompleted(Observation {
                    target: ProbeTarget::Node(CLUSTER.to_owned(), node.to_owned()),
                    access_route: ProbeAccessRoute::NodeAddress,
                    kind,
                    sent_at: now(second).monotonic,
                    finished_at: now(second).monotonic,
                    outcome: probe_outcome(node, kind, is_fault_active),
                }));
            }
        }
        if config.pauses_at_s == Some(second) {
            let cluster = Some(CLUSTER.to_owned());
            let reason = "maintenance".to_owned();
            let request = OperatorCommandPayload::Pause { cluster, reason, duration: Duration::from_secs(3_600) };
            events.push(EngineEvent::CommandReceived(OperatorCommand {
                request_id: 1,
                requested_by: "somebody@here".to_owned(),
                action: request,
            }));
        }
        driver.run_iteration(events, now(second));
    }
}

/// The entry point of the child process. Does nothing in the parent.
#[test]
fn child_process_main() {
    if let Some(config) = child_config() {
        run_driver(&config);
    }
}

/// Runs a child for `run_s` virtual seconds from `start_s`. Returns the signal that killed it, if any.
fn run_daemon_process(dir: &Path, crash_point: &str, start_s: u64, run_s: u64) -> Option<i32> {
    run_daemon_with_operator_pause(dir, crash_point, start_s, run_s, None)
}

/// Like [`run_daemon_process`], with an operator who pauses the cluster at `pause_s`.
fn run_daemon_with_operator_pause(
    dir: &Path,
    crash_point: &str,
    start_s: u64,
    run_s: u64,
    pause_s: Option<u64>,
) -> Option<i32> {
    let status = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "child_process_main", "--nocapture"])
        .env("CRASH_DIR", dir)
        .env("CRASH_AT", crash_point)
        .env("CRASH_START_S", start_s.to_string())
        .env("CRASH_RUN_S", run_s.to_string())
        .envs(pause_s.map(|second| ("CRASH_PAUSE_S", second.to_string())))
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&status.stdout);
    // The child also succeeds if the name matches no test.
    assert!(output.contains("running 1 test"), "the child ran no test:\n{output}");
    assert!(
        status.status.signal().is_some() || status.status.success(),
        "the child failed without being killed:\n{output}"
    );
    status.status.signal()
}

fn executed_step_count(dir: &Path) -> usize {
    std::fs::read_to_string(dir.join("executed-steps")).map_or(0, |text| text.lines().count())
}

fn step_outcomes(dir: &Path) -> Vec<Option<StepIntentOutcome>> {
    let intents = JournalReader::open(&dir.join("journal")).unwrap().recent_step_intents(100).unwrap();
    intents.rows.into_iter().rev().map(|intent| intent.outcome).collect()
}

const KILLED_BY_SIGKILL: Option<i32> = Some(9);
/// Long enough to settle, to fail and to act once.
const FIRST_PROCESS_DURATION_S: u64 = 400;
/// Within the limit's window (2 per node and hour), after the cooldown and after the pod has settled.
const SECOND_PROCESS_DURATION_S: u64 = 2_400;

#[test]
fn without_a_crash_acts_exactly_twice_per_hour() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(run_daemon_process(dir.path(), "nowhere", 0, 3_500), None);
    assert_eq!(executed_step_count(dir.path()), 2);
    assert_eq!(step_outcomes(dir.path()), [Some(StepIntentOutcome::Done), Some(StepIntentOutcome::Done)]);
}

#[test]
fn kill_between_reservation_and_step_repeats_nothing_and_keeps_limits() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(run_daemon_process(dir.path(), "after-reservation", 0, FIRST_PROCESS_DURATION_S), KILLED_BY_SIGKILL);
    assert_eq!(executed_step_count(dir.path()), 0, "nothing was started");
    assert_eq!(step_outcomes(dir.path()), [None], "the reservation is on the disk");

    assert_eq!(run_daemon_process(dir.path(), "nowhere", FIRST_PROCESS_DURATION_S, SECOND_PROCESS_DURATION_S), None);
    assert_eq!(executed_step_count(dir.path()), 1, "the hourly limit allows one more run");
    assert_eq!(step_outcomes(dir.path()), [Some(StepIntentOutcome::Unknown), Some(StepIntentOutcome::Done)]);
}

#[test]
fn kill_between_step_and_outcome_repeats_nothing_and_keeps_limits() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(run_daemon_process(dir.path(), "after-step", 0, FIRST_PROCESS_DURATION_S), KILLED_BY_SIGKILL);
    assert_eq!(executed_step_count(dir.path()), 1);
    assert_eq!(step_outcomes(dir.path()), [None]);

    assert_eq!(run_daemon_process(dir.path(), "nowhere", FIRST_PROCESS_DURATION_S, SECOND_PROCESS_DURATION_S), None);
    assert_eq!(
        executed_step_count(dir.path()),
        2,
        "the hourly limit allows one more run, and the first is not repeated at once"
    );
    assert_eq!(step_outcomes(dir.path()), [Some(StepIntentOutcome::Unknown), Some(StepIntentOutcome::Done)]);
}

#[test]
fn two_kills_exhaust_the_hourly_limit() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(run_daemon_process(dir.path(), "after-reservation", 0, FIRST_PROCESS_DURATION_S), KILLED_BY_SIGKILL);
    assert_eq!(run_daemon_process(dir.path(), "after-reservation", 800, FIRST_PROCESS_DURATION_S), KILLED_BY_SIGKILL);
    assert_eq!(run_daemon_process(dir.path(), "nowhere", 1_300, 2_200), None);
    assert_eq!(executed_step_count(dir.path()), 0, "the two reservations exhaust the hourly limit");
    assert_eq!(step_outcomes(dir.path()), [Some(StepIntentOutcome::Unknown), Some(StepIntentOutcome::Unknown)]);
}
