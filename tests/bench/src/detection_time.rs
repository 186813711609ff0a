//! Measures the time from a fault to its confirmed finding, on three real etcds and three real API servers without
//! kubelets.
//!
//! A round injects one fault or two unrelated ones, waits for the findings, heals the faults, waits until nothing is
//! open, and then sleeps a random fraction of a second so that faults fall anywhere between two probes. A finding that
//! does not appear within [`DETECTION_DEADLINE`] counts as that time. Recovery is covered by the drills.

use std::collections::BTreeSet;
use std::time::Duration;

use defib_lab::layout::{LabComponent, LabNamespace, LabNode, NETWORK_DEVICE, VIP};
use defib_lab::{Lab, LabFault, LabUpOptions};

use crate::daemon::{DaemonProcess, FindingEvent, FindingReader, now_ms, write_config_without_talos};
use crate::error::{BenchError, poll_until};
use crate::measurement::{Measurement, MeasurementGoal};

/// An undetected fault counts as detected at this time.
const DETECTION_DEADLINE: Duration = Duration::from_secs(10);
/// How long all findings may take to clear after a round.
const CLEAR_DEADLINE: Duration = Duration::from_secs(90);
/// The minimum pause at the start and between rounds, so that every probe is repeated.
const SETTLE_TIME: Duration = Duration::from_millis(1_200);
/// The interval between reads of the journal.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause between kinds of fault, and between kills of an API server, which returns within six seconds. A target
/// gets at most three bursts in ten seconds, and earlier faults must not use up those of the next.
const PROBE_BURST_COOLDOWN: Duration = Duration::from_secs(11);
/// The route is measured in one of this many API server kill rounds, each about 14 s.
const ROUNDS_PER_VIP_BYPASS_MEASUREMENT: usize = 3;
/// The node that holds the VIP. No round kills its API server.
const VIP_HOLDER: LabNode = LabNode::Cp3;

/// A fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InjectedFault {
    EtcdKill(LabNode),
    ApiKill(LabNode),
    EtcdHang(LabNode),
    ApiHang(LabNode),
    CutOff(LabNode),
    VipLoss,
}

impl InjectedFault {
    /// Returns the expected finding's scope and the accepted names.
    fn expected(self) -> (&'static str, &'static [&'static str]) {
        match self {
            Self::EtcdKill(node) => (node.name(), &["etcd-member-down"]),
            Self::ApiKill(node) => (node.name(), &["apiserver-down"]),
            Self::EtcdHang(node) => (node.name(), &["etcd-member-hung"]),
            Self::ApiHang(node) => (node.name(), &["apiserver-hung", "apiserver-down", "apiserver-not-ready"]),
            Self::CutOff(node) => (node.name(), &["machine-unreachable"]),
            Self::VipLoss => ("cluster", &["vip-lost"]),
        }
    }

    fn matches(self, event: &FindingEvent) -> bool {
        let (scope, names) = self.expected();
        event.is_raised && event.scope == scope && names.contains(&event.name.as_str())
    }

    fn inject(self, lab: &Lab) -> Result<(), BenchError> {
        match self {
            Self::EtcdKill(node) => lab.inject_fault(LabFault::Kill(node, LabComponent::Etcd))?,
            Self::ApiKill(node) => lab.inject_fault(LabFault::Kill(node, LabComponent::KubeApiserver))?,
            Self::EtcdHang(node) => lab.inject_fault(LabFault::Hang(node, Some(LabComponent::Etcd)))?,
            Self::ApiHang(node) => lab.inject_fault(LabFault::Hang(node, Some(LabComponent::KubeApiserver)))?,
            Self::CutOff(node) => lab.inject_fault(LabFault::FreezeAndDisconnect(node))?,
            Self::VipLoss => set_vip(lab, "del")?,
        }
        Ok(())
    }

    fn heal(self, lab: &Lab) -> Result<(), BenchError> {
        match self {
            Self::EtcdKill(node) => lab.start_component_without_kubelet(node, LabComponent::Etcd)?,
            Self::ApiKill(node) => lab.start_component_without_kubelet(node, LabComponent::KubeApiserver)?,
            Self::EtcdHang(node) => lab.remove_fault(LabFault::Hang(node, Some(LabComponent::Etcd)))?,
            Self::ApiHang(node) => lab.remove_fault(LabFault::Hang(node, Some(LabComponent::KubeApiserver)))?,
            Self::CutOff(node) => lab.remove_fault(LabFault::FreezeAndDisconnect(node))?,
            Self::VipLoss => set_vip(lab, "replace")?,
        }
        Ok(())
    }
}

/// Adds the VIP to its holder and announces it by ARP, or removes it.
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
    after_ms: f64,
    finding_name: Option<String>,
    /// For a lost VIP, the time until the route bypassed it.
    vip_bypass_ms: Option<f64>,
}

/// Selects the faults that belong to a measurement.
type FaultFilter = fn(&InjectedFault) -> bool;

/// The samples of one measurement, and the names of the findings.
#[derive(Default)]
struct DetectionSeries {
    samples: Vec<f64>,
    names: BTreeSet<String>,
    missed: usize,
}

/// The kinds of fault, each of which can be measured alone.
pub(crate) const FAULT_KINDS: [&str; 4] = ["etcd-death", "apiserver-death", "silence", "cut-off"];

/// Measures all of [`FAULT_KINDS`], or one, on a bare lab with `rounds` samples each. Reports progress to `progress`.
pub(crate) fn measure_detection_time(
    rounds: usize,
    only: Option<&str>,
    progress: fn(&str),
) -> Result<Vec<Measurement>, BenchError> {
    progress("raises three etcds and three API servers, without kubelets");
    let lab = Lab::start_etcd_and_apiservers_only(&LabUpOptions::default())?;
    let measured = measure_on(&lab, rounds, only, progress);
    let down = lab.tear_down_self();
    let measurements = measured?;
    down?;
    Ok(measurements)
}

fn measure_on(
    lab: &Lab,
    rounds: usize,
    only: Option<&str>,
    progress: fn(&str),
) -> Result<Vec<Measurement>, BenchError> {
    set_vip(lab, "replace")?;
    let mut bench = DetectionBench { lab, session: None, detections: Vec::new(), rng_state: now_ms().unsigned_abs() };
    bench.await_clear()?;

    let node = |round: usize| LabNode::CONTROL_PLANES[round % LabNode::CONTROL_PLANES.len()];
    let mut first = true;
    for kind in FAULT_KINDS.into_iter().filter(|kind| only.is_none_or(|only| only == *kind)) {
        if !std::mem::take(&mut first) {
            std::thread::sleep(PROBE_BURST_COOLDOWN);
        }
        match kind {
            "etcd-death" => {
                progress(&format!("{rounds} deaths of an etcd, and with each a loss of the VIP"));
                for round in 0..rounds {
                    bench.run_round(&[InjectedFault::EtcdKill(node(round)), InjectedFault::VipLoss])?;
                }
            }
            "apiserver-death" => {
                progress(&format!("{rounds} deaths of an API server, two at a time"));
                for round in 0..rounds.div_ceil(2) {
                    let began = std::time::Instant::now();
                    let mut faults = vec![InjectedFault::ApiKill(LabNode::Cp1), InjectedFault::ApiKill(LabNode::Cp2)];
                    // The route reverts only after the VIP has been healthy for 30 s, so only an occasional loss can
                    // measure it.
                    if round % ROUNDS_PER_VIP_BYPASS_MEASUREMENT == ROUNDS_PER_VIP_BYPASS_MEASUREMENT - 1 {
                        faults.push(InjectedFault::VipLoss);
                    }
                    bench.run_round(&faults)?;
                    std::thread::sleep(PROBE_BURST_COOLDOWN.saturating_sub(began.elapsed()));
                }
            }
            "silence" => {
                progress(&format!("{rounds} silences of an etcd, and of another node's API server"));
                for round in 0..rounds {
                    bench
                        .run_round(&[InjectedFault::EtcdHang(node(round)), InjectedFault::ApiHang(node(round + 1))])?;
                }
            }
            _ => {
                progress(&format!("{rounds} machines frozen and cut off"));
                for round in 0..rounds {
                    bench.run_round(&[InjectedFault::CutOff([LabNode::Cp1, LabNode::Cp2][round % 2])])?;
                }
            }
        }
    }
    Ok(bench.measurements())
}

struct DetectionBench<'a> {
    lab: &'a Lab,
    session: Option<DaemonSession>,
    detections: Vec<Detection>,
    rng_state: u64,
}

/// One defib process with its own journal.
struct DaemonSession {
    daemon: DaemonProcess,
    findings: FindingReader,
}

impl DaemonSession {
    fn start(lab: &Lab) -> Result<DaemonSession, BenchError> {
        let run = lab.layout().run_dir();
        let journal = run.join("bench-journal");
        // The first time there is nothing to remove.
        let _ = (std::fs::remove_dir_all(&journal), std::fs::remove_file(journal.with_extension("mark")));
        let mut daemon =
            DaemonProcess::start_in_lab(lab, &write_config_without_talos(lab.layout())?, &run.join("bench-defib.log"))?;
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
            None => self.session.insert(DaemonSession::start(self.lab)?),
        };
        session.daemon.check_running()?;
        session.findings.read_new_events()
    }

    fn run_round(&mut self, faults: &[InjectedFault]) -> Result<(), BenchError> {
        std::thread::sleep(SETTLE_TIME + self.jitter());
        self.read_new_events()?;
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
            Ok(injected.iter().all(is_detected).then_some(()))
        });
        match result {
            Ok(()) | Err(BenchError::Timeout { .. }) => {}
            Err(error) => return Err(error),
        }
        for (fault, at_ms) in injected {
            let event = events.iter().find(|event| fault.matches(event) && event.at_ms >= at_ms);
            let after_ms = event.map_or(DETECTION_DEADLINE.as_secs_f64() * 1_000.0, |event| elapsed_ms(event, at_ms));
            let route = events.iter().find(|event| event.name == "route" && event.is_raised && event.at_ms >= at_ms);
            let route_ms = route.filter(|_| fault == InjectedFault::VipLoss).map(|event| elapsed_ms(event, at_ms));
            detections.push(Detection {
                fault,
                after_ms,
                finding_name: event.map(|event| event.name.clone()),
                vip_bypass_ms: route_ms,
            });
        }
        self.detections.extend(detections);
        for fault in faults {
            fault.heal(self.lab)?;
        }
        if faults.iter().any(|fault| matches!(fault, InjectedFault::ApiKill(_))) {
            self.lab.await_apiservers_ready(&LabNode::CONTROL_PLANES)?;
        }
        self.await_clear()
    }

    /// Waits until no finding that a fault may have raised is open. A recurring finding stays open for half an hour, so
    /// defib is replaced by a new process then.
    fn await_clear(&mut self) -> Result<(), BenchError> {
        let mut open = Vec::new();
        let clear = poll_until("every finding to be cleared", CLEAR_DEADLINE, POLL_INTERVAL, || {
            self.session.take_if(|session| session.findings.is_flapping);
            self.read_new_events()?;
            open = self.session.iter().flat_map(|session| session.findings.open_findings()).collect();
            Ok(open.is_empty().then_some(()))
        });
        clear.map_err(|error| match error {
            BenchError::Timeout { awaited_condition: label, wait_duration: waited } => BenchError::Timeout {
                awaited_condition: format!("{label}; open are {}", open.join(", ")),
                wait_duration: waited,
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
        let series: [(&str, Option<MeasurementGoal>, FaultFilter); 6] = [
            ("death of an etcd -> finding", kill_goal, |fault| matches!(fault, InjectedFault::EtcdKill(_))),
            ("death of an API server -> finding", kill_goal, |fault| matches!(fault, InjectedFault::ApiKill(_))),
            ("silence of an etcd -> finding", hang_goal, |fault| matches!(fault, InjectedFault::EtcdHang(_))),
            ("silence of an API server -> finding", hang_goal, |fault| matches!(fault, InjectedFault::ApiHang(_))),
            ("machine frozen and cut off -> finding", hang_goal, |fault| matches!(fault, InjectedFault::CutOff(_))),
            ("VIP lost -> finding", hang_goal, |fault| *fault == InjectedFault::VipLoss),
        ];
        let mut measurements = Vec::new();
        for (name, goal, filter) in series {
            let mut samples = DetectionSeries::default();
            for detection in self.detections.iter().filter(|detection| filter(&detection.fault)) {
                samples.samples.push(detection.after_ms);
                match &detection.finding_name {
                    Some(name) => drop(samples.names.insert(name.clone())),
                    None => samples.missed += 1,
                }
            }
            let mut notes: Vec<String> = samples.names.into_iter().collect();
            if samples.missed > 0 {
                notes.push(format!("{} not found within {} s", samples.missed, DETECTION_DEADLINE.as_secs()));
            }
            let note = notes.join(", ");
            measurements.push(Measurement::from_samples(name, "ms", samples.samples, goal).with_note(note));
        }
        let lost = self.detections.iter().filter(|detection| detection.fault == InjectedFault::VipLoss);
        let routes: Vec<f64> =
            lost.filter_map(|detection| Some(detection.vip_bypass_ms? - detection.after_ms)).collect();
        if !routes.is_empty() {
            measurements.push(Measurement::from_samples(
                "VIP finding -> direct route",
                "ms",
                routes,
                Some(MeasurementGoal::P99AtMost(1_000.0)),
            ));
        }
        measurements
    }
}

fn elapsed_ms(event: &FindingEvent, at_ms: i64) -> f64 {
    let ms = event.at_ms.saturating_sub(at_ms).max(0);
    // Exact for durations below an hour.
    ms as f64
}
