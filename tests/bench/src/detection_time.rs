//! Measures the time from a fault to its confirmed finding, on three real etcds and three real API servers without
//! kubelets. One kind of fault uses the full lab instead, where defib has node access.
//!
//! A round injects one fault or two unrelated ones, waits for the findings, heals the faults, waits until nothing is
//! open, and then sleeps a random fraction of a second so that faults fall anywhere between two probes. A finding that
//! does not appear within [`DETECTION_DEADLINE`] counts as that time. Recovery time is not measured.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_lab::layout::{LabComponent, LabNamespace, LabNode, NETWORK_DEVICE, VIP};
use defib_lab::{Lab, LabFault, LabUpOptions};

use crate::daemon::{DaemonProcess, FindingEvent, FindingReader, now_ms, write_config_without_talos};
use crate::error::{BenchError, poll_until};
use crate::full_lab;
use crate::measurement::{Measurement, MeasurementGoal};

/// An undetected fault counts as detected at this time.
const DETECTION_DEADLINE: Duration = Duration::from_secs(10);
/// How long all findings may take to clear after a round.
const CLEAR_DEADLINE: Duration = Duration::from_secs(90);
/// The minimum pause at the start and between rounds, so that every probe is repeated.
const SETTLE_TIME: Duration = Duration::from_millis(1_200);
/// The interval between reads of the journal.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause between kinds of fault, and between kills of an API server, which returns within six seconds. After a
/// failure, defib sends a burst of extra probes, but at most three bursts per target in ten seconds. The pause resets
/// that limit.
const PROBE_BURST_COOLDOWN: Duration = Duration::from_secs(11);
/// The time until defib bypasses a lost VIP is measured once per this many API server kill rounds of about 14 s.
const ROUNDS_PER_VIP_BYPASS_MEASUREMENT: usize = 3;
/// The node that holds the VIP. No round kills its API server.
const VIP_HOLDER: LabNode = LabNode::Cp3;

/// A fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InjectedFault {
    EtcdKill(LabNode),
    ApiserverKill(LabNode),
    EtcdHang(LabNode),
    ApiserverHang(LabNode),
    FreezeAndDisconnect(LabNode),
    VipLoss,
    /// On the full lab, which restarts the member by itself.
    EtcdKillWithNodeAccess(LabNode),
    /// Kills every etcd member but this node's.
    QuorumKill(LabNode),
    /// Freezes every etcd member but this node's.
    QuorumHang(LabNode),
}

impl InjectedFault {
    /// Returns the expected finding's scope and the accepted names.
    fn expected_finding(self) -> (&'static str, &'static [&'static str]) {
        match self {
            Self::QuorumKill(_) | Self::QuorumHang(_) => ("cluster", &["etcd-quorum-lost"]),
            Self::EtcdKill(node) | Self::EtcdKillWithNodeAccess(node) => (node.name(), &["etcd-member-down"]),
            Self::ApiserverKill(node) => (node.name(), &["apiserver-down"]),
            Self::EtcdHang(node) => (node.name(), &["etcd-member-hung"]),
            Self::ApiserverHang(node) => (node.name(), &["apiserver-hung", "apiserver-down", "apiserver-not-ready"]),
            Self::FreezeAndDisconnect(node) => (node.name(), &["machine-unreachable"]),
            Self::VipLoss => ("cluster", &["vip-lost"]),
        }
    }

    fn matches(self, event: &FindingEvent) -> bool {
        let (scope, finding_names) = self.expected_finding();
        event.is_raised && event.scope == scope && finding_names.contains(&event.name.as_str())
    }

    fn inject(self, lab: &Lab) -> Result<(), BenchError> {
        match self {
            Self::EtcdKill(node) | Self::EtcdKillWithNodeAccess(node) => {
                lab.inject_fault(LabFault::Kill(node, LabComponent::Etcd))?
            }
            Self::QuorumKill(survivor) => peers(survivor).try_for_each(|node| Self::EtcdKill(node).inject(lab))?,
            Self::QuorumHang(survivor) => peers(survivor).try_for_each(|node| Self::EtcdHang(node).inject(lab))?,
            Self::ApiserverKill(node) => lab.inject_fault(LabFault::Kill(node, LabComponent::KubeApiserver))?,
            Self::EtcdHang(node) => lab.inject_fault(LabFault::Hang(node, Some(LabComponent::Etcd)))?,
            Self::ApiserverHang(node) => lab.inject_fault(LabFault::Hang(node, Some(LabComponent::KubeApiserver)))?,
            Self::FreezeAndDisconnect(node) => lab.inject_fault(LabFault::FreezeAndDisconnect(node))?,
            Self::VipLoss => set_vip(lab, "del")?,
        }
        Ok(())
    }

    fn heal(self, lab: &Lab) -> Result<(), BenchError> {
        match self {
            Self::EtcdKill(node) => lab.start_component_without_kubelet(node, LabComponent::Etcd)?,
            Self::ApiserverKill(node) => lab.start_component_without_kubelet(node, LabComponent::KubeApiserver)?,
            Self::EtcdHang(node) => lab.remove_fault(LabFault::Hang(node, Some(LabComponent::Etcd)))?,
            Self::ApiserverHang(node) => lab.remove_fault(LabFault::Hang(node, Some(LabComponent::KubeApiserver)))?,
            Self::FreezeAndDisconnect(node) => lab.remove_fault(LabFault::FreezeAndDisconnect(node))?,
            Self::VipLoss => set_vip(lab, "replace")?,
            Self::EtcdKillWithNodeAccess(_) => {}
            Self::QuorumKill(survivor) => peers(survivor).try_for_each(|node| Self::EtcdKill(node).heal(lab))?,
            Self::QuorumHang(survivor) => peers(survivor).try_for_each(|node| Self::EtcdHang(node).heal(lab))?,
        }
        Ok(())
    }
}

fn peers(node: LabNode) -> impl Iterator<Item = LabNode> {
    LabNode::CONTROL_PLANES.into_iter().filter(move |peer| *peer != node)
}

/// Runs `ip address VERB` for the VIP on its holder: `replace` adds and announces the VIP, and `del` removes it.
fn set_vip(lab: &Lab, verb: &str) -> Result<(), BenchError> {
    let address = VIP.to_string();
    let prefix = format!("{address}/32");
    let run = |line: &[&str]| {
        let status = lab
            .command_in_namespace(LabNamespace::Node(VIP_HOLDER), &[])
            .args(line)
            .stdout(std::process::Stdio::null())
            .status();
        match status {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(BenchError::Process { program: line.join(" "), problem: format!("ended with {status}") }),
            Err(source) => {
                Err(BenchError::Process { program: line.join(" "), problem: format!("did not run: {source}") })
            }
        }
    };
    run(&["ip", "address", verb, &prefix, "dev", NETWORK_DEVICE])?;
    if verb == "replace" {
        run(&["arping", "-q", "-U", "-c", "1", "-I", NETWORK_DEVICE, &address])?;
    }
    Ok(())
}

/// One injected fault and its detection time in milliseconds.
struct Detection {
    fault: InjectedFault,
    detection_ms: f64,
    finding_name: Option<String>,
    /// For a lost VIP, the time until defib routed requests directly to a node.
    vip_bypass_ms: Option<f64>,
}

/// Selects the faults that belong to a measurement.
type FaultFilter = fn(&InjectedFault) -> bool;

/// The samples of one measurement, and the names of the findings.
#[derive(Default)]
struct DetectionSeries {
    samples: Vec<f64>,
    finding_names: BTreeSet<String>,
    missed: usize,
}

/// The values of `--fault`. `silence` freezes a process, and `cut-off` freezes and disconnects a whole node.
pub(crate) const FAULT_KINDS: [&str; 6] =
    ["etcd-death", "apiserver-death", "silence", "cut-off", "quorum", NODE_ACCESS_KIND];
/// Kills etcd members on the full lab.
const NODE_ACCESS_KIND: &str = "etcd-death-with-node-access";

/// Measures all of [`FAULT_KINDS`], or one, with `rounds` samples each. Reports progress to `progress`.
pub(crate) fn measure_detection_time(
    rounds: usize,
    only_kind: Option<&str>,
    progress: fn(&str),
) -> Result<Vec<Measurement>, BenchError> {
    let selected = FAULT_KINDS.into_iter().filter(|kind| only_kind.is_none_or(|only_kind| only_kind == *kind));
    let (with_node_access, without): (Vec<_>, Vec<_>) = selected.partition(|kind| *kind == NODE_ACCESS_KIND);
    let mut measurements = Vec::new();
    if !without.is_empty() {
        progress("starting three etcd members and three API servers, without kubelets");
        let lab = Lab::start_etcd_and_apiservers_only(&LabUpOptions::default())?;
        let config = set_vip(&lab, "replace").and_then(|()| write_config_without_talos(lab.layout()));
        let measured = config.and_then(|config| measure_on(&lab, config, rounds, &without, progress));
        let teardown = lab.tear_down();
        measurements.extend(measured?);
        teardown?;
    }
    if !with_node_access.is_empty() {
        progress("starting the full lab");
        let lab = Lab::up(&LabUpOptions::default())?;
        let config = full_lab::write_config(lab.layout());
        let measured = config.and_then(|config| measure_on(&lab, config, rounds, &with_node_access, progress));
        let teardown = lab.tear_down();
        measurements.extend(measured?);
        teardown?;
    }
    Ok(measurements)
}

fn measure_on(
    lab: &Lab,
    config: PathBuf,
    rounds: usize,
    kinds: &[&str],
    progress: fn(&str),
) -> Result<Vec<Measurement>, BenchError> {
    let rng_state = now_ms().unsigned_abs();
    let mut bench =
        DetectionBench { lab, config, session: None, detections: Vec::new(), missed_vip_bypasses: 0, rng_state };
    bench.await_findings_cleared()?;
    for (index, kind) in kinds.iter().enumerate() {
        if index > 0 {
            std::thread::sleep(PROBE_BURST_COOLDOWN);
        }
        progress(&format!("injecting `{kind}` {rounds} times"));
        // Each of these rounds kills two API servers.
        let rounds = if *kind == "apiserver-death" { rounds.div_ceil(2) } else { rounds };
        for round in 0..rounds {
            let began = std::time::Instant::now();
            bench.run_round(&faults_of_round(kind, round))?;
            if *kind == "apiserver-death" {
                std::thread::sleep(PROBE_BURST_COOLDOWN.saturating_sub(began.elapsed()));
            }
        }
    }
    Ok(bench.measurements())
}

/// Returns the faults that are injected together in one round of one of [`FAULT_KINDS`].
fn faults_of_round(kind: &str, round: usize) -> Vec<InjectedFault> {
    let node = |round: usize| LabNode::CONTROL_PLANES[round % LabNode::CONTROL_PLANES.len()];
    match kind {
        "etcd-death" => vec![InjectedFault::EtcdKill(node(round)), InjectedFault::VipLoss],
        "apiserver-death" => {
            let mut faults =
                vec![InjectedFault::ApiserverKill(LabNode::Cp1), InjectedFault::ApiserverKill(LabNode::Cp2)];
            // The route reverts after the VIP has been healthy for 30 s, so only an occasional loss can measure it.
            if round % ROUNDS_PER_VIP_BYPASS_MEASUREMENT == ROUNDS_PER_VIP_BYPASS_MEASUREMENT - 1 {
                faults.push(InjectedFault::VipLoss);
            }
            faults
        }
        "silence" => vec![InjectedFault::EtcdHang(node(round)), InjectedFault::ApiserverHang(node(round + 1))],
        "cut-off" => vec![InjectedFault::FreezeAndDisconnect([LabNode::Cp1, LabNode::Cp2][round % 2])],
        "quorum" if round.is_multiple_of(2) => vec![InjectedFault::QuorumKill(node(round))],
        "quorum" => vec![InjectedFault::QuorumHang(node(round))],
        _ => vec![InjectedFault::EtcdKillWithNodeAccess(node(round))],
    }
}

struct DetectionBench<'a> {
    lab: &'a Lab,
    config: PathBuf,
    session: Option<DaemonSession>,
    detections: Vec<Detection>,
    /// How often defib kept routing through a lost VIP.
    missed_vip_bypasses: usize,
    rng_state: u64,
}

/// One defib process with its own journal.
struct DaemonSession {
    daemon: DaemonProcess,
    findings: FindingReader,
}

impl DaemonSession {
    fn start(lab: &Lab, config: &Path) -> Result<DaemonSession, BenchError> {
        let run_dir = lab.layout().run_dir();
        let journal = run_dir.join("bench-journal");
        // The first time there is nothing to remove.
        let _ = (std::fs::remove_dir_all(&journal), std::fs::remove_file(journal.with_extension("mark")));
        let mut daemon = DaemonProcess::start_in_lab(lab, config, &run_dir.join("bench-defib.log"))?;
        let findings = FindingReader::await_journal(&journal, &mut daemon)?;
        std::thread::sleep(SETTLE_TIME * 4);
        Ok(DaemonSession { daemon, findings })
    }
}

impl DetectionBench<'_> {
    /// Returns the events written since the last call. Starts defib if it is not running.
    fn read_new_events(&mut self) -> Result<Vec<FindingEvent>, BenchError> {
        let session = match &mut self.session {
            Some(session) => session,
            None => self.session.insert(DaemonSession::start(self.lab, &self.config)?),
        };
        session.daemon.check_running()?;
        session.findings.read_new_events()
    }

    fn run_round(&mut self, faults: &[InjectedFault]) -> Result<(), BenchError> {
        std::thread::sleep(SETTLE_TIME + self.jitter());
        self.read_new_events()?;
        let expects_route = faults.contains(&InjectedFault::VipLoss)
            && self.session.as_ref().is_some_and(|session| !session.findings.route_bypasses_vip);
        let mut injected = Vec::new();
        for fault in faults {
            let at_ms = now_ms();
            fault.inject(self.lab)?;
            injected.push((*fault, at_ms));
        }
        let mut detections: Vec<Detection> = Vec::new();
        let mut events: Vec<FindingEvent> = Vec::new();
        let result = poll_until("a finding", DETECTION_DEADLINE, POLL_INTERVAL, || {
            events.extend(self.read_new_events()?);
            let is_detected = |(fault, _): &(InjectedFault, i64)| events.iter().any(|event| fault.matches(event));
            let awaits_route = expects_route && !events.iter().any(is_direct_route);
            Ok((injected.iter().all(is_detected) && !awaits_route).then_some(()))
        });
        match result {
            Ok(()) | Err(BenchError::Timeout { .. }) => {}
            Err(error) => return Err(error),
        }
        self.missed_vip_bypasses += usize::from(expects_route && !events.iter().any(is_direct_route));
        for (fault, at_ms) in injected {
            let event = events.iter().find(|event| fault.matches(event) && event.at_ms >= at_ms);
            let detection_ms =
                event.map_or(DETECTION_DEADLINE.as_secs_f64() * 1_000.0, |event| elapsed_ms(event, at_ms));
            let route = events.iter().find(|event| is_direct_route(event) && event.at_ms >= at_ms);
            let vip_bypass_ms = route.filter(|_| fault == InjectedFault::VipLoss).map(|event| elapsed_ms(event, at_ms));
            detections.push(Detection {
                fault,
                detection_ms,
                finding_name: event.map(|event| event.name.clone()),
                vip_bypass_ms,
            });
        }
        self.detections.extend(detections);
        for fault in faults {
            fault.heal(self.lab)?;
        }
        if faults.iter().any(|fault| matches!(fault, InjectedFault::ApiserverKill(_))) {
            self.lab.await_apiservers_ready(&LabNode::CONTROL_PLANES)?;
        }
        self.await_findings_cleared()
    }

    /// Waits until no finding that a fault may have raised is open. A flapping finding stays open for half an hour, so
    /// defib is restarted with an empty journal in that case.
    fn await_findings_cleared(&mut self) -> Result<(), BenchError> {
        let mut open = Vec::new();
        let clear = poll_until("every finding to be cleared", CLEAR_DEADLINE, POLL_INTERVAL, || {
            self.session.take_if(|session| session.findings.is_flapping);
            self.read_new_events()?;
            open =
                self.session.iter().flat_map(|session| session.findings.open_findings_from_injected_faults()).collect();
            Ok(open.is_empty().then_some(()))
        });
        clear.map_err(|error| match error {
            BenchError::Timeout { awaited_condition, wait_duration } => BenchError::Timeout {
                awaited_condition: format!("{awaited_condition}; still open: {}", open.join(", ")),
                wait_duration,
            },
            error => error,
        })
    }

    /// Returns a pseudo-random delay below one second (xorshift).
    fn jitter(&mut self) -> Duration {
        self.rng_state ^= self.rng_state << 13;
        self.rng_state ^= self.rng_state >> 7;
        self.rng_state ^= self.rng_state << 17;
        Duration::from_millis(self.rng_state % 1_000)
    }

    fn measurements(&self) -> Vec<Measurement> {
        let kill_goal = Some(MeasurementGoal::P99AtMost(500.0));
        let hang_goal = Some(MeasurementGoal::P99AtMost(3_000.0));
        let quorum_goal = Some(MeasurementGoal::P99AtMost(4_000.0));
        let definitions: [(&str, Option<MeasurementGoal>, FaultFilter); 9] = [
            ("etcd member killed -> finding", Some(MeasurementGoal::P99AtMost(2_000.0)), |fault| {
                matches!(fault, InjectedFault::EtcdKill(_))
            }),
            ("etcd member killed -> finding, with node access", kill_goal, |fault| {
                matches!(fault, InjectedFault::EtcdKillWithNodeAccess(_))
            }),
            ("two etcd members killed -> lost quorum", quorum_goal, |fault| {
                matches!(fault, InjectedFault::QuorumKill(_))
            }),
            ("two etcd members frozen -> lost quorum", quorum_goal, |fault| {
                matches!(fault, InjectedFault::QuorumHang(_))
            }),
            ("API server killed -> finding", kill_goal, |fault| matches!(fault, InjectedFault::ApiserverKill(_))),
            ("etcd member frozen -> finding", hang_goal, |fault| matches!(fault, InjectedFault::EtcdHang(_))),
            ("API server frozen -> finding", hang_goal, |fault| matches!(fault, InjectedFault::ApiserverHang(_))),
            ("node frozen and disconnected -> finding", hang_goal, |fault| {
                matches!(fault, InjectedFault::FreezeAndDisconnect(_))
            }),
            ("VIP lost -> finding", hang_goal, |fault| *fault == InjectedFault::VipLoss),
        ];
        let mut measurements = Vec::new();
        for (name, goal, filter) in definitions {
            let mut series = DetectionSeries::default();
            for detection in self.detections.iter().filter(|detection| filter(&detection.fault)) {
                series.samples.push(detection.detection_ms);
                match &detection.finding_name {
                    Some(name) => drop(series.finding_names.insert(name.clone())),
                    None => series.missed += 1,
                }
            }
            if series.samples.is_empty() {
                continue;
            }
            let mut notes: Vec<String> = series.finding_names.into_iter().collect();
            if series.missed > 0 {
                notes.push(format!("{} not found within {} s", series.missed, DETECTION_DEADLINE.as_secs()));
            }
            let note = notes.join(", ");
            let measurement = Measurement::from_samples(name, "ms", series.samples, goal).with_note(note);
            measurements.push(Measurement { has_wrong_result: series.missed > 0, ..measurement });
        }
        let lost = self.detections.iter().filter(|detection| detection.fault == InjectedFault::VipLoss);
        let bypass_delays_ms: Vec<f64> =
            lost.filter_map(|detection| Some(detection.vip_bypass_ms? - detection.detection_ms)).collect();
        if self.missed_vip_bypasses > 0 {
            measurements.push(Measurement::count_that_must_be_zero(
                "VIP lost, no direct route",
                "faults",
                self.missed_vip_bypasses,
            ));
        }
        if !bypass_delays_ms.is_empty() {
            measurements.push(Measurement::from_samples(
                "VIP finding -> direct route",
                "ms",
                bypass_delays_ms,
                Some(MeasurementGoal::P99AtMost(1_000.0)),
            ));
        }
        measurements
    }
}

fn is_direct_route(event: &FindingEvent) -> bool {
    event.name == "route" && event.is_raised
}

fn elapsed_ms(event: &FindingEvent, at_ms: i64) -> f64 {
    let ms = event.at_ms.saturating_sub(at_ms).max(0);
    // Exact for durations below an hour.
    ms as f64
}
