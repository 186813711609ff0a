//! Thirty days with backups, rolling upgrades, reboots, a certificate renewal and a fragmented database. Every playbook
//! is allowed. defib pages nobody, sends two warnings, and only defragments.
//!
//! A test run plays half an hour of each day, and moves the wall clock over the rest. `WHOLE_DAYS=1` plays all of it.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use defib_engine::action::{Action, ActionRiskLevel};
use defib_engine::interface::settings::OperatingMode;
use defib_engine::observation::{
    BackupVerdict, NodeName, Observation, ProbeData, ProbeKind, ProbeOutcome, SnapshotInfo, SnapshotStatus,
};
use defib_engine::safety::maintenance_window::MaintenanceWindow;
use defib_engine::time::{MonotonicTime, UnixMs};
use defib_journal::engine_output_to_rows::to_write_batch;
use defib_journal::{NotificationBody, NotificationEvent};
use defib_presentation::api::{
    ClusterStateContext, HealthLevel, MonitoredClusterInfo, PreflightAnswer, PreflightJson, build_cluster_state,
};
use defib_presentation::journal_replay::{JournalHistory, RecordSeqAndTime};
use defib_presentation::notify::notification_thread::ClusterNotificationState;
use defib_simulator::ClusterModel;
use defib_simulator::fault::{Fault, FaultKind};
use defib_simulator::vip::SimulatedVipProvider;
use defib_simulator::world::{SIMULATED_CLUSTER_NAME, SIMULATION_START_TIME, simulated_fleet_settings};
use libtest_mimic::Failed;

use crate::simulated_daemon::{SimulatedDaemon, TraceEntry};

const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// Ten minutes before the window for defragmentation. Day 0 is a Tuesday.
const START_OF_WORK: Duration = Duration::from_secs((2 * 60 + 50) * 60);
const BACKUP_INTERVAL: Duration = Duration::from_secs(6 * 3_600);

/// What the model of a cluster does not have.
struct SlowState {
    certificate_expires_at: UnixMs,
    fragmented_nodes: BTreeSet<NodeName>,
}

impl SlowState {
    fn apply(&self, observation: &mut Observation, now: UnixMs) {
        let is_fragmented = observation.target.node().is_some_and(|node| self.fragmented_nodes.contains(node));
        let ProbeOutcome::Succeeded(data) = &mut observation.outcome else { return };
        match data {
            ProbeData::Apiserver(server) => server.certificate_not_after = Some(self.certificate_expires_at),
            ProbeData::EtcdStatus(status) if is_fragmented => status.db_size_bytes = 900_000_000,
            // The nodes' clocks move with defib's.
            ProbeData::MachineMetrics(metrics) => metrics.clock_offset_ms = Some(0),
            ProbeData::Snapshots(backups) => {
                let taken_at = UnixMs(now.0 - now.0 % (BACKUP_INTERVAL.as_millis() as i64));
                *backups = SnapshotStatus {
                    interval: BACKUP_INTERVAL,
                    newest_snapshot: Some(SnapshotInfo { taken_at, size_bytes: 30_000_000 }),
                    newest_verdict: Some(BackupVerdict::Good),
                    last_good_at: Some(taken_at),
                    ..SnapshotStatus::default()
                };
            }
            _ => {}
        }
    }
}

struct Month {
    daemon: SimulatedDaemon,
    slow_state: Rc<RefCell<SlowState>>,
    history: JournalHistory,
    thread: ClusterNotificationState,
    notifications: Vec<NotificationBody>,
    /// Each with its day.
    actions: Vec<(u64, String)>,
}

impl Month {
    fn start() -> Result<Month, Failed> {
        let playbooks = defib_config::playbook::load_playbooks(defib_config::playbook::BUILTIN_PLAYBOOKS, None)?;
        let mut settings = simulated_fleet_settings(3, OperatingMode::Act, playbooks);
        for cluster in settings.clusters.values_mut() {
            cluster.enabled_probes.insert(ProbeKind::Snapshots);
            cluster.defragment_window = Some(MaintenanceWindow {
                start_weekdays: [false, false, false, false, false, false, true],
                start_time_of_day: HOUR * 3,
                duration: HOUR * 2,
                utc_offset_minutes: 0,
                utc_offset_transitions: Vec::new(),
                min_blocked_risk_level: ActionRiskLevel::AffectsOneService,
                description: "sun 03:00 to 05:00".to_owned(),
            });
        }
        let certificate_expires_at = SIMULATION_START_TIME.later_by(DAY * 20 + HOUR * 12);
        let slow_state = Rc::new(RefCell::new(SlowState { certificate_expires_at, fragmented_nodes: BTreeSet::new() }));
        let mut daemon = SimulatedDaemon::new(settings, ClusterModel::healthy(3, SimulatedVipProvider::Talos, 1), 1);
        let shared = Rc::clone(&slow_state);
        daemon.edit_observation = Some(Box::new(move |observation, now| shared.borrow().apply(observation, now)));
        daemon.jump_wall_clock(START_OF_WORK.as_millis() as i64);
        // The model's programs start at time 0.
        while daemon.run_next_event(MonotonicTime(60_000)) {}
        daemon.start_process();
        let (history, thread, notifications, actions) = Default::default();
        Ok(Month { daemon, slow_state, history, thread, notifications, actions })
    }

    fn run_for(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let end = self.daemon.now().monotonic + Duration::from_secs(1);
            while self.daemon.run_next_event(end) {}
            self.apply_trace();
            self.send_notifications();
        }
    }

    fn apply_trace(&mut self) {
        let now = self.daemon.now();
        for (at, entry) in std::mem::take(&mut self.daemon.trace) {
            match entry {
                TraceEntry::JournalBatchSubmitted(batch) => {
                    for record in to_write_batch(&batch, None).records {
                        let position = RecordSeqAndTime { seq: 0, at_ms: record.at_ms };
                        let significance =
                            self.history.apply_record_and_prune_history(position, &record.cluster, &record.body);
                        self.thread.apply_record(&record.body, significance, at.0 as i64, now.monotonic.0 as i64);
                    }
                }
                TraceEntry::StepStarted(step) if step.action.risk_level() > ActionRiskLevel::ReadOnly => {
                    let is_leader = self.daemon.world.model.etcd.leader.as_ref() == Some(&step.node);
                    let day = now.wall.duration_since(SIMULATION_START_TIME).as_secs() / DAY.as_secs();
                    self.actions.push((
                        day,
                        format!("{} on {}", step.action, if is_leader { "the leader" } else { "a follower" }),
                    ));
                    if matches!(step.action, Action::DefragmentEtcd { .. }) {
                        self.slow_state.borrow_mut().fragmented_nodes.remove(&step.node);
                    }
                }
                _ => {}
            }
        }
    }

    fn send_notifications(&mut self) {
        let now = self.daemon.now();
        let Some(status) = self.daemon.status() else { return };
        let state = || {
            let nodes = status.node_metrics.keys().cloned().collect();
            let cluster = MonitoredClusterInfo { name: SIMULATED_CLUSTER_NAME.to_owned(), nodes, ..Default::default() };
            let context = ClusterStateContext::without_daemon(cluster.with_operating_mode(OperatingMode::Act), now);
            build_cluster_state(context, Some(status))
        };
        if !self.thread.is_idle(HealthLevel::from_status(status)) {
            self.notifications.extend(self.thread.take_due_notification(&state(), now, &[]));
        }
        self.notifications.extend(self.thread.risk_warnings.take_due(status, true, state));
    }

    /// Restarts each node as soon as the previous one has booted and the gate allows it. A node is down for
    /// `shutdown_s` before it boots.
    fn restart_every_node(&mut self, shutdown_s: u64) -> Result<(), Failed> {
        for node in ["cp1", "cp2", "cp3"] {
            let is_allowed = |month: &Month| {
                let answers = month.daemon.status().map(|status| PreflightJson::for_all_nodes("", status));
                answers.iter().flatten().any(|gate| gate.node == node && gate.answer == PreflightAnswer::Yes)
            };
            let mut waits = 0..300;
            while !is_allowed(self) {
                waits.next().ok_or("the gate does not open")?;
                self.run_for(1);
            }
            let fault = Fault { kind: FaultKind::MachineUpgrade, node: node.to_owned() };
            self.daemon.world.model.inject_fault(&fault);
            self.run_for(shutdown_s);
            self.daemon.world.model.clear_fault(&fault);
            while self.daemon.world.model.nodes.values().any(|node| !node.is_userspace_running()) {
                self.run_for(1);
            }
        }
        Ok(())
    }
}

pub(crate) fn check_quiet_month() -> Result<(), Failed> {
    let played_per_day = if std::env::var_os("WHOLE_DAYS").is_some() { DAY } else { HOUR / 2 };
    let mut month = Month::start()?;
    for day in 0..30 {
        let end = month.daemon.now().monotonic + played_per_day;
        month.run_for(60);
        match day {
            3 | 15 | 29 => month.restart_every_node(5)?,
            8 | 22 => month.restart_every_node(60)?,
            9 => {
                month.slow_state.borrow_mut().fragmented_nodes =
                    month.daemon.world.model.nodes.keys().cloned().collect()
            }
            20 => month.slow_state.borrow_mut().certificate_expires_at = SIMULATION_START_TIME.later_by(DAY * 385),
            _ => {}
        }
        month.run_for(end.duration_since(month.daemon.now().monotonic).as_secs());
        month.daemon.jump_wall_clock((DAY - played_per_day).as_millis() as i64);
    }
    let events = Vec::from_iter(month.notifications.iter().map(|notification| notification.event));
    if events != [NotificationEvent::Warning, NotificationEvent::LastWarning] {
        let titles = Vec::from_iter(month.notifications.iter().map(|notification| &notification.title));
        return Err(format!("expected two warnings: {titles:#?}").into());
    }
    let planned = ["a follower", "a follower", "the leader"].map(|member| (12, format!("defragment on {member}")));
    if month.actions != planned {
        return Err(format!("expected {planned:?}, but defib did {:?}", month.actions).into());
    }
    Ok(())
}
