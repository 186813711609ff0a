//! The drill (scripted outage) `lost-caller`: the client that asked Talos to restart a kubelet disconnects before Talos
//! has started it again.
//!
//! Talos starts a service that it stopped only if the caller is still waiting. In each round an API server dies under a
//! frozen kubelet, and defib restarts that kubelet, which takes seconds as it may on a real machine. At some point
//! during the restart defib is terminated, killed or interrupted, or loses its network. The round passes if, within 60
//! s of defib's exit or of the network's return, the kubelet runs and keeps running, after at most one restart and one
//! start.
//!
//! In two rounds of six, another client is killed during its restart instead, and defib must leave that kubelet
//! stopped. In one of those two, defib's own restart request was lost beforehand. Every round has a fresh journal.
//! Other drills evaluate availability.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::Signal;
use serde::Serialize;

use super::clock::{UnixMs, now_unix_ms, poll_until};
use super::context::{DrillContext, attach_or_start_lab, remove_if_exists};
use super::crash_loop_back_off::apiservers_and_vip_ready;
use super::defib_process::{self, DefibProcess};
use super::journal::DrillJournal;
use super::timeline::{DrillTimeline, TimelineOutput, TimelineSource};
use super::{DrillError, artifacts};
use crate::layout::LabNode;
use crate::{Lab, LabError};

/// The built-in playbook that restarts the kubelet, without its delays.
const PLAYBOOK: &str = "\
name: restart-kubelet
when: { finding: apiserver-down, for: 1s }
require: [ talos-reachable ]
limits: { per-node: 1 per 1h, per-cluster: 1 per 1h, cooldown: 5m }
steps:
  - restart-service: { service: kubelet, deadline: 60s }
verify: { cleared: apiserver-down, within: 180s, steady-for: 20s }
on-failure: reboot-unrevived
";
/// How long a kubelet takes to stop.
const KUBELET_STOP_DELAY: Duration = Duration::from_secs(2);
/// Callers disconnect at times that are spread over this period: before, during and after the restart.
const DISCONNECT_DELAY_RANGE_MS: u64 = 3_000;
/// The kubelet must run again within this time, and keep running for `STABLE_PERIOD`.
const KUBELET_START_TIMEOUT: Duration = Duration::from_secs(60);
const STABLE_PERIOD: Duration = Duration::from_secs(8);
/// A supervisor restarts a killed defib after this delay.
const SUPERVISOR_DELAY: Duration = Duration::from_secs(2);
/// How long the network is down.
const PARTITION_DURATION: Duration = Duration::from_secs(10);
/// How long a kubelet that another client stopped is watched: longer than a repair takes.
const STOPPED_KUBELET_WATCH_PERIOD: Duration = Duration::from_secs(30);
/// The other client acts this long after defib's lost restart: an earlier stop could be the effect of that restart.
const OTHER_CLIENT_DELAY: Duration = Duration::from_secs(10);
/// defib waits for Talos for at most two minutes.
const EXIT_TIMEOUT: Duration = Duration::from_secs(130);
const READY_TIMEOUT: Duration = Duration::from_secs(180);
const RESTART_JOURNALED_TIMEOUT: Duration = Duration::from_secs(60);

/// Options of the drill.
#[derive(Clone, Debug)]
pub struct ClientDisconnectOptions {
    /// The numbers of the rounds, from 1. A round's number determines its kind, node and delay.
    pub rounds: RangeInclusive<u64>,
    /// The defib to test. See [`super::DrillOptions::defib_binary`].
    pub defib_binary: Option<PathBuf>,
    /// A directory for the timeline and the lab's logs.
    pub artifacts_dir: Option<PathBuf>,
}

/// Which caller disconnected, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientDisconnectKind {
    /// `defib run` got SIGTERM.
    Terminated,
    /// `defib run` got SIGKILL, and was started again.
    Killed,
    /// `defib recover` got SIGINT.
    Interrupted,
    /// The defib host lost its network for a while.
    #[serde(rename = "cut-off")]
    NetworkLost,
    /// Another process's restart was cut off, of which defib knows nothing.
    #[serde(rename = "somebody-elses")]
    OtherClientKilled,
    /// The same, after a restart of defib's own never reached Talos.
    #[serde(rename = "never-begun")]
    OtherKilledAfterLostRequest,
}

/// The result of one round.
#[derive(Clone, Debug, Serialize)]
pub struct ClientDisconnectRound {
    /// Its number, from 1.
    pub number: u64,
    /// Which caller disconnected.
    #[serde(rename = "loss")]
    pub disconnect_kind: ClientDisconnectKind,
    /// How long after the restart was journaled.
    #[serde(rename = "after_ms")]
    pub disconnect_delay_ms: u64,
    /// The node of the kubelet.
    pub node: String,
    /// How long after the caller's exit, or the network's return, the kubelet ran stably; `None` if it did not.
    #[serde(rename = "runs_after_ms")]
    pub kubelet_recovery_ms: Option<u64>,
    /// Whether the kubelet was left stopped, and a separate call started it.
    #[serde(rename = "repaired")]
    pub needed_start_call: bool,
    /// The violated expectations.
    pub violations: Vec<String>,
}

/// The results of all rounds.
#[derive(Clone, Debug, Serialize)]
pub struct ClientDisconnectReport {
    /// Whether no round had a violation.
    #[serde(rename = "passed")]
    pub has_passed: bool,
    pub rounds: Vec<ClientDisconnectRound>,
}

/// Runs the rounds on the running lab, or on one that it starts and stops. Passes a line for each round to `report`,
/// and the timeline of each round that fails. Stops after a round that leaves a kubelet stopped.
///
/// # Errors
/// [`DrillError`] if a round could not be run.
pub fn run_client_disconnect_drill(
    options: &ClientDisconnectOptions,
    report: fn(&str),
) -> Result<ClientDisconnectReport, DrillError> {
    let binary = defib_process::find_defib_binary(options.defib_binary.clone())?;
    let timeline = std::sync::Arc::new(DrillTimeline::new(TimelineOutput::Hidden));
    let (lab, started_lab) = attach_or_start_lab(&timeline)?;
    let lab_lock = lab.lock_exclusively()?;
    let result = run_rounds(options, &lab, binary, &timeline, report);
    drop(lab_lock);
    let saved = options.artifacts_dir.as_deref().map_or(Ok(()), |dir| {
        artifacts::save_journal_config_and_logs(dir, lab.layout())
            .and_then(|()| artifacts::save_timeline_and_verdict(dir, &timeline.text(), None))
    });
    if started_lab {
        lab.tear_down()?
    } else {
        lab.clear_faults_and_recover()?
    }
    saved?;
    result
}

fn run_rounds(
    options: &ClientDisconnectOptions,
    lab: &Lab,
    binary: PathBuf,
    timeline: &std::sync::Arc<DrillTimeline>,
    report: fn(&str),
) -> Result<ClientDisconnectReport, DrillError> {
    let context = DrillContext::new(lab, Some(binary), std::sync::Arc::clone(timeline))?;
    let mut rounds = Vec::new();
    for number in options.rounds.clone() {
        context.readyz_probes.wait_for_target_states(
            "every API server and the VIP to be ready",
            READY_TIMEOUT,
            apiservers_and_vip_ready,
        )?;
        let round_start = timeline.text().len();
        let result = RoundRunner::new(&context, number)?.run();
        if !result.as_ref().is_ok_and(|round| round.violations.is_empty()) {
            report(timeline.text().get(round_start..).unwrap_or_default());
        }
        let round = result?;
        report(&format_round(&round, *options.rounds.end()));
        let is_kubelet_stopped = round.kubelet_recovery_ms.is_none();
        rounds.push(round);
        // The round has failed, and the next round needs a healthy cluster.
        if is_kubelet_stopped {
            break;
        }
    }
    let has_passed = !rounds.is_empty() && rounds.iter().all(|round| round.violations.is_empty());
    Ok(ClientDisconnectReport { has_passed, rounds })
}

/// A defib instance with its own journal and configuration.
struct DefibInstance {
    config: PathBuf,
    journal: PathBuf,
    log: PathBuf,
}

impl DefibInstance {
    /// With `allow_restart`, the instance may restart kubelets automatically.
    fn new(context: &DrillContext<'_>, name: &str, allow_restart: bool) -> Result<DefibInstance, DrillError> {
        let run_dir = context.layout.run_dir();
        let file_error = |source, path: &Path| DrillError::Lab(LabError::FileWrite { path: path.to_owned(), source });
        let template = context.layout.outage_drill_config_file();
        let mut text = std::fs::read_to_string(&template).map_err(|source| file_error(source, &template))?;
        let journal = run_dir.join(name);
        let playbooks = run_dir.join("lost-caller-playbooks");
        // defib keeps the journal's high-water mark in a file beside it.
        for path in [&journal.with_extension("mark"), &journal] {
            remove_if_exists(path).map_err(|source| DrillError::Cleanup { path: path.clone(), source })?;
        }
        text = text.replace("journal: drill-journal", &format!("journal: {name}"));
        text = text.replace("playbooks: drill-playbooks", "playbooks: lost-caller-playbooks");
        if !allow_restart {
            // `arm` and `arm-unproven` list the playbooks that may run automatically.
            text = text.replace("arm-unproven: [restart-kubelet]", "arm: []");
        }
        std::fs::create_dir_all(&playbooks).map_err(|source| file_error(source, &playbooks))?;
        let playbook = playbooks.join("restart-kubelet.yaml");
        std::fs::write(&playbook, PLAYBOOK).map_err(|source| file_error(source, &playbook))?;
        let config = run_dir.join(format!("{name}.yaml"));
        std::fs::write(&config, text).map_err(|source| file_error(source, &config))?;
        Ok(DefibInstance { config, journal: journal.join("journal.sqlite"), log: run_dir.join(format!("{name}.log")) })
    }

    fn start_daemon(&self, context: &DrillContext<'_>) -> Result<DefibProcess, DrillError> {
        let defib = context.spawn_defib_with_config(&self.config, &["run"], &self.log)?;
        poll_until("defib's /readyz", READY_TIMEOUT, || context.defib_is_ready().then_some(()))?;
        Ok(defib)
    }

    fn spawn_recover(&self, context: &DrillContext<'_>, node: LabNode) -> Result<DefibProcess, DrillError> {
        // `--skip-wait` skips the playbook's `for` delay.
        let args = ["recover", "--yes", "--skip-wait", "--wait", "60s", "--playbook", "restart-kubelet", "--node"];
        context.spawn_defib_with_config(&self.config, &[&args[..], &[node.name()]].concat(), &self.log)
    }

    /// Waits until the restart is journaled, and returns that time.
    fn await_restart_journaled(&self) -> Result<UnixMs, DrillError> {
        let journaled_at =
            || DrillJournal::read(&self.journal).ok()?.journaled_actions.first().map(|intent| intent.journaled_at);
        Ok(poll_until("the restart to be journaled", RESTART_JOURNALED_TIMEOUT, journaled_at)?)
    }
}

struct RoundRunner<'a> {
    context: &'a DrillContext<'a>,
    node: LabNode,
    started_at: UnixMs,
    round: ClientDisconnectRound,
}

impl<'a> RoundRunner<'a> {
    fn new(context: &'a DrillContext<'a>, number: u64) -> Result<RoundRunner<'a>, DrillError> {
        let kinds = [
            ClientDisconnectKind::Terminated,
            ClientDisconnectKind::Killed,
            ClientDisconnectKind::Interrupted,
            ClientDisconnectKind::NetworkLost,
            ClientDisconnectKind::OtherClientKilled,
            ClientDisconnectKind::OtherKilledAfterLostRequest,
        ];
        let wrap_index = |number: u64, len: usize| usize::try_from(number).unwrap_or(0) % len;
        let disconnect_kind =
            kinds.get(wrap_index(number - 1, kinds.len())).copied().unwrap_or(ClientDisconnectKind::Killed);
        // Rotate, so that each kind of disconnect occurs on each node.
        let node_index = number + (number - 1) / kinds.len() as u64;
        let node = LabNode::CONTROL_PLANES
            .get(wrap_index(node_index, LabNode::CONTROL_PLANES.len()))
            .copied()
            .unwrap_or(LabNode::Cp1);
        // Golden-ratio steps are evenly distributed for any number of rounds.
        let disconnect_delay_ms = match disconnect_kind {
            // The other client is killed as soon as Talos stops the kubelet, and the delay is measured.
            ClientDisconnectKind::OtherClientKilled | ClientDisconnectKind::OtherKilledAfterLostRequest => 0,
            _ => number * 618 * DISCONNECT_DELAY_RANGE_MS / 1_000 % DISCONNECT_DELAY_RANGE_MS,
        };
        let round = ClientDisconnectRound {
            number,
            disconnect_kind,
            disconnect_delay_ms,
            node: node.to_string(),
            kubelet_recovery_ms: None,
            needed_start_call: false,
            violations: Vec::new(),
        };
        let line = format!("round {number}: {disconnect_kind:?} on {node} after {disconnect_delay_ms} ms");
        context.timeline.log(TimelineSource::Lab, line);
        Ok(RoundRunner { context, node, started_at: now_unix_ms(), round })
    }

    fn run(mut self) -> Result<ClientDisconnectRound, DrillError> {
        let context = self.context;
        let allow_restart = self.round.disconnect_kind != ClientDisconnectKind::OtherClientKilled;
        let instance = DefibInstance::new(context, "lost-caller", allow_restart)?;
        match self.round.disconnect_kind {
            ClientDisconnectKind::Terminated => {
                let mut defib = instance.start_daemon(context)?;
                self.signal_during_restart(&instance, &mut defib, Signal::SIGTERM)?;
                self.expect_exit(&mut defib);
                self.await_stable_kubelet(now_unix_ms());
            }
            ClientDisconnectKind::Interrupted => {
                self.inject_fault()?;
                let mut defib = instance.spawn_recover(context, self.node)?;
                self.signal_during_restart(&instance, &mut defib, Signal::SIGINT)?;
                self.expect_exit(&mut defib);
                self.await_stable_kubelet(now_unix_ms());
            }
            ClientDisconnectKind::Killed => {
                let mut defib = instance.start_daemon(context)?;
                self.signal_during_restart(&instance, &mut defib, Signal::SIGKILL)?;
                let killed_at = now_unix_ms();
                std::thread::sleep(SUPERVISOR_DELAY);
                let restarted = instance.start_daemon(context)?;
                self.await_stable_kubelet(killed_at);
                drop(restarted);
            }
            ClientDisconnectKind::NetworkLost => {
                let defib = instance.start_daemon(context)?;
                self.inject_fault()?;
                let journaled_at = instance.await_restart_journaled()?;
                self.disconnect_after_delay(journaled_at, || context.cut_talos_connections())?;
                std::thread::sleep(PARTITION_DURATION);
                context.set_defib_host_isolated(false)?;
                self.await_stable_kubelet(now_unix_ms());
                drop(defib);
            }
            ClientDisconnectKind::OtherClientKilled | ClientDisconnectKind::OtherKilledAfterLostRequest => {
                self.run_with_other_client(&instance)?
            }
        }
        self.check_calls()?;
        Ok(self.round)
    }

    /// Freezes a kubelet and kills its API server, so that defib will restart it.
    fn inject_fault(&self) -> Result<(), DrillError> {
        self.context.signal_kubelet(self.node, Signal::SIGSTOP)?;
        self.context.kill_api_server(self.node).map(drop)
    }

    /// Triggers the restart, and sends this signal to the caller during it.
    fn signal_during_restart(
        &self,
        instance: &DefibInstance,
        defib: &mut DefibProcess,
        signal: Signal,
    ) -> Result<(), DrillError> {
        // SIGINT goes to `defib recover`, which was started after the fault had been injected.
        if signal != Signal::SIGINT {
            self.inject_fault()?;
        }
        let journaled_at = instance.await_restart_journaled()?;
        self.disconnect_after_delay(journaled_at, || {
            defib.signal(signal);
            Ok(())
        })
    }

    /// Runs `disconnect` after the round's delay, and resumes the kubelet after its stop delay.
    fn disconnect_after_delay(
        &self,
        journaled_at: UnixMs,
        mut disconnect: impl FnMut() -> Result<(), DrillError>,
    ) -> Result<(), DrillError> {
        let stop_ms = u64::try_from(KUBELET_STOP_DELAY.as_millis()).unwrap_or(0);
        let sleep_until = |after_ms: u64| {
            let remaining = (journaled_at + after_ms).saturating_sub(now_unix_ms());
            std::thread::sleep(Duration::from_millis(remaining));
        };
        if self.round.disconnect_delay_ms <= stop_ms {
            sleep_until(self.round.disconnect_delay_ms);
            disconnect()?;
        }
        sleep_until(stop_ms);
        self.context.signal_kubelet(self.node, Signal::SIGCONT)?;
        if self.round.disconnect_delay_ms > stop_ms {
            sleep_until(self.round.disconnect_delay_ms);
            disconnect()?;
        }
        Ok(())
    }

    /// Checks that defib, which first waits for Talos's response, exits without being killed.
    fn expect_exit(&mut self, defib: &mut DefibProcess) {
        if !defib.await_exit(EXIT_TIMEOUT) {
            self.round.violations.push("defib did not exit in time".to_owned());
        }
    }

    /// Waits until the kubelet runs stably.
    fn await_stable_kubelet(&mut self, since: UnixMs) {
        let mut running_since = None;
        let stable_ms = u64::try_from(STABLE_PERIOD.as_millis()).unwrap_or(u64::MAX);
        let result = poll_until("the kubelet to run stably", KUBELET_START_TIMEOUT + STABLE_PERIOD, || {
            let now = now_unix_ms();
            let is_running = self.context.is_kubelet_running(self.node);
            running_since = is_running.then(|| running_since.unwrap_or(now));
            running_since.filter(|running_since| now - running_since >= stable_ms)
        });
        match result {
            Ok(running_since) => self.round.kubelet_recovery_ms = Some(running_since.saturating_sub(since)),
            Err(timeout) => self.round.violations.push(timeout.to_string()),
        }
    }

    /// Kills another process, with its own journal, in the middle of its restart. Only that process may start the
    /// kubelet again.
    fn run_with_other_client(&mut self, instance: &DefibInstance) -> Result<(), DrillError> {
        let context = self.context;
        let allow_restart = true;
        let other_client = DefibInstance::new(context, "lost-caller-other", allow_restart)?;
        let defib = instance.start_daemon(context)?;
        if self.round.disconnect_kind == ClientDisconnectKind::OtherKilledAfterLostRequest {
            context.drop_next_restart_request(self.node)?;
            self.inject_fault()?;
            instance.await_restart_journaled()?;
            let lost = || context.was_restart_dropped(self.node).then_some(());
            poll_until("defib's restart to get lost", RESTART_JOURNALED_TIMEOUT, lost)?;
            std::thread::sleep(OTHER_CLIENT_DELAY);
        } else {
            self.inject_fault()?;
        }
        self.kill_during_restart(&other_client)?;
        let stopped = poll_until("the kubelet to be left stopped", Duration::from_secs(15), || {
            (!context.is_kubelet_running(self.node)).then_some(())
        });
        if let Err(timeout) = stopped {
            self.round.violations.push(timeout.to_string());
        }
        let end = now_unix_ms() + u64::try_from(STOPPED_KUBELET_WATCH_PERIOD.as_millis()).unwrap_or(0);
        while now_unix_ms() < end {
            if context.is_kubelet_running(self.node) {
                self.round.violations.push("defib started a kubelet that another client had stopped".to_owned());
                break;
            }
            std::thread::sleep(super::clock::POLL_INTERVAL);
        }
        drop(defib);
        let restarted_at = now_unix_ms();
        let restarted = other_client.start_daemon(context)?;
        self.await_stable_kubelet(restarted_at);
        drop(restarted);
        Ok(())
    }

    /// Lets `client` restart the frozen kubelet, and kills `client` while Talos waits for the kubelet to exit.
    fn kill_during_restart(&mut self, client: &DefibInstance) -> Result<(), DrillError> {
        let context = self.context;
        let recovering = client.spawn_recover(context, self.node)?;
        let journaled_at = client.await_restart_journaled()?;
        poll_until("Talos to stop the kubelet", RESTART_JOURNALED_TIMEOUT, || {
            context.is_frozen_kubelet_stopping(self.node).then_some(())
        })?;
        recovering.signal(Signal::SIGKILL);
        self.round.disconnect_delay_ms = now_unix_ms().saturating_sub(journaled_at);
        // If the kubelet exits before Talos notices the disconnect, Talos starts the kubelet again. Talos logs a call
        // when the call ends.
        poll_until("Talos to cancel the restart", RESTART_JOURNALED_TIMEOUT, || {
            context.mutating_calls_since(self.started_at).ok()?.into_iter().find(|call| call.rpc == "ServiceRestart")
        })?;
        context.signal_kubelet(self.node, Signal::SIGCONT)
    }

    /// Checks that the round made at most one restart call, one start call and no other mutating call.
    fn check_calls(&mut self) -> Result<(), DrillError> {
        let calls = self.context.mutating_calls_since(self.started_at)?;
        let count = |rpc: &str| calls.iter().filter(|call| call.rpc == rpc).count();
        let restarts = count("ServiceRestart");
        let starts = count("ServiceStart");
        self.round.needed_start_call = starts > 0;
        if restarts > 1 || starts > 1 || calls.len() > restarts + starts {
            let descriptions: Vec<String> = calls.iter().map(|call| format!("{} {}", call.rpc, call.node)).collect();
            self.round.violations.push(format!("unexpected mutating calls: {}", descriptions.join(", ")));
        }
        Ok(())
    }
}

fn format_round(round: &ClientDisconnectRound, rounds: u64) -> String {
    let verdict = if round.violations.is_empty() { "ok    " } else { "FAILED" };
    let status = round
        .kubelet_recovery_ms
        .map_or_else(|| "does not run".to_owned(), |ms| format!("runs after {}.{} s", ms / 1_000, ms % 1_000 / 100));
    let suffix = if round.needed_start_call { ", repaired" } else { "" };
    let disconnect_kind = format!("{:?}", round.disconnect_kind);
    let mut line = format!(
        "{:>3}/{rounds}  {verdict}  {disconnect_kind:<13} {:>4} ms into the restart of {}: {status}{suffix}",
        round.number, round.disconnect_delay_ms, round.node
    );
    for violation in &round.violations {
        line.push_str("\n    ");
        line.push_str(violation);
    }
    line
}

impl ClientDisconnectReport {
    /// The summary in a line.
    pub fn summary(&self) -> String {
        let passed = self.rounds.iter().filter(|round| round.violations.is_empty()).count();
        let repaired = self.rounds.iter().filter(|round| round.needed_start_call).count();
        let longest = self.rounds.iter().filter_map(|round| round.kubelet_recovery_ms).max().unwrap_or(0);
        format!(
            "{passed} of {} rounds passed; {repaired} kubelets were left stopped and started again; \
             the longest took {}.{} s",
            self.rounds.len(),
            longest / 1_000,
            longest % 1_000 / 100
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_line_shows_disconnect_and_kubelet_outcome() {
        let mut round = ClientDisconnectRound {
            number: 7,
            disconnect_kind: ClientDisconnectKind::Killed,
            disconnect_delay_ms: 1_326,
            node: "cp2".to_owned(),
            kubelet_recovery_ms: Some(14_250),
            needed_start_call: true,
            violations: Vec::new(),
        };
        let text = format_round(&round, 100);
        assert_eq!(text, "  7/100  ok      Killed        1326 ms into the restart of cp2: runs after 14.2 s, repaired");
        round.kubelet_recovery_ms = None;
        round.violations = vec!["waited 68 s for the kubelet".to_owned()];
        assert!(format_round(&round, 100).ends_with("does not run, repaired\n    waited 68 s for the kubelet"));
        let report = ClientDisconnectReport { has_passed: false, rounds: vec![round] };
        assert!(report.summary().starts_with("0 of 1 rounds passed; 1 kubelets"), "{}", report.summary());
    }
}
