//! Supervises one service of a node, as Talos does.
//!
//! A started service waits for its dependency, prepares, and runs its process. A process that exits is restarted 5 s
//! later, forever. A stopped service stays `Finished` until an API call or the next boot starts it. Each service has
//! its own task, which alone starts and stops the process; other code only reads its status. States and messages are
//! Talos's (internal/app/machined/pkg/system). Does not simulate volumes or one-shot services.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::sync::{OnceCell, watch};
use tokio::time::MissedTickBehavior;

use super::health_checks::ServiceHealthCheck;
use crate::lab::now_unix_ms;

/// The delay before a process that exited is restarted.
const RESTART_DELAY: Duration = Duration::from_secs(5);
/// How long a process has to exit after SIGTERM.
const TERM_GRACE: Duration = Duration::from_secs(10);
/// The maximum number of events kept per service, as in Talos.
const EVENTS_MAX: usize = 64;

/// One entry in a service's history.
#[derive(Clone, Debug)]
pub(super) struct ServiceHistoryEvent {
    pub(super) at_ms: u64,
    pub(super) state: &'static str,
    pub(super) message: String,
}

/// The current status of a service.
#[derive(Clone, Debug, Default)]
pub(super) struct SupervisedStatus {
    pub(super) state: &'static str,
    pub(super) events: VecDeque<ServiceHistoryEvent>,
    /// `None` before the first check, and for a service without a health check.
    pub(super) is_healthy: Option<bool>,
    pub(super) health_message: String,
    pub(super) health_changed_at_ms: u64,
    /// True from the service's start until it has finished, whatever its state in between.
    pub(super) is_supervised: bool,
    stop_requested: bool,
}

/// How to run a service.
#[derive(Debug)]
pub(super) struct ServiceDefinition {
    pub(super) command_line: Vec<String>,
    pub(super) runner: ServiceRunner,
    /// The file that the service's output is appended to.
    pub(super) log_file: PathBuf,
    pub(super) health_check: ServiceHealthCheck,
    /// A service that must be up before each start.
    pub(super) depends_on: Option<SupervisedService>,
    /// A command that must succeed once before the first start.
    pub(super) pre_start_command: Option<Vec<String>>,
    pub(super) pre_start_done: OnceCell<()>,
}

/// How Talos runs a service's process, which determines its event messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServiceRunner {
    /// A container of Talos's own containerd.
    Container,
    /// A process beside machined.
    Process,
}

/// A handle to start, stop and inspect a service.
#[derive(Clone, Debug)]
pub(super) struct SupervisedService {
    pub(super) id: &'static str,
    /// `None` for a stub of one of Talos's own services, which has no process and runs as long as machined does.
    definition: Option<Arc<ServiceDefinition>>,
    status: Arc<watch::Sender<SupervisedStatus>>,
}

impl SupervisedService {
    /// A service that has not been started.
    pub(super) fn new(id: &'static str, definition: ServiceDefinition) -> Self {
        let status = SupervisedStatus { state: "Initialized", ..SupervisedStatus::default() };
        Self { id, definition: Some(Arc::new(definition)), status: Arc::new(watch::Sender::new(status)) }
    }

    /// Creates a running stub for one of Talos's own services.
    pub(super) fn running_stub(id: &'static str, has_health_check: bool) -> Self {
        let mut status = SupervisedStatus { is_supervised: true, ..SupervisedStatus::default() };
        status.record_event("Starting", "Starting service".to_owned());
        status.record_event("Running", "Service started as goroutine".to_owned());
        if has_health_check {
            status.record_health(true, String::new());
        }
        Self { id, definition: None, status: Arc::new(watch::Sender::new(status)) }
    }

    /// Returns a snapshot of the service's status.
    pub(super) fn status(&self) -> SupervisedStatus {
        self.status.borrow().clone()
    }

    /// Starts supervising the service, unless it is already supervised. Does not wait until it runs.
    pub(super) fn start(&self) {
        let Some(definition) = self.definition.clone() else { return };
        let started = self.status.send_if_modified(|status| {
            let started = !status.is_supervised;
            if started {
                status.is_supervised = true;
                status.stop_requested = false;
                status.record_event("Starting", "Starting service".to_owned());
            }
            started
        });
        if started {
            let service = self.clone();
            tokio::spawn(async move {
                service.run(&definition).await;
                service.status.send_modify(|status| {
                    status.is_supervised = false;
                    status.record_event("Finished", "Service finished successfully".to_owned());
                });
            });
        }
    }

    /// Stops the service and waits until it has finished. The stop continues if the future is dropped.
    pub(super) async fn stop(&self) {
        self.status.send_modify(|status| status.stop_requested = true);
        self.wait_for(|status| !status.is_supervised).await;
    }

    /// Waits until the service runs and, if it has a health check, is healthy.
    pub(super) async fn wait_until_up(&self) {
        let has_health_check = self.definition.is_some();
        self.wait_for(|status| status.state == "Running" && (!has_health_check || status.is_healthy == Some(true)))
            .await;
    }

    async fn wait_for(&self, predicate: impl FnMut(&SupervisedStatus) -> bool) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.status.subscribe().wait_for(predicate).await;
    }

    async fn run(&self, definition: &ServiceDefinition) {
        tokio::select! {
            biased;
            () = self.wait_for(|status| status.stop_requested) => return,
            () = self.prepare(definition) => {}
        }
        tokio::select! {
            () = self.supervise(definition) => {}
            never = self.check_health_forever(&definition.health_check) => match never {}
        }
    }

    async fn prepare(&self, definition: &ServiceDefinition) {
        if let Some(dependency) = &definition.depends_on {
            self.record_event("Waiting", format!("Waiting for service {:?} to be \"up\"", dependency.id));
            dependency.wait_until_up().await;
        }
        self.record_event("Preparing", "Running pre state".to_owned());
        if let Some(command_line) = &definition.pre_start_command {
            definition.pre_start_done.get_or_init(|| self.run_until_success(command_line)).await;
        }
        self.record_event("Preparing", "Creating service runner".to_owned());
    }

    async fn run_until_success(&self, command_line: &[String]) {
        let Some((binary, arguments)) = command_line.split_first() else { return };
        loop {
            let mut command = Command::new(binary);
            let error = match command.args(arguments).stdin(Stdio::null()).kill_on_drop(true).output().await {
                Ok(output) if output.status.success() => return,
                Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
                Err(e) => e.to_string(),
            };
            self.record_event("Preparing", format!("{binary} failed: {error}"));
            tokio::time::sleep(RESTART_DELAY).await;
        }
    }

    /// Keeps the process running until a stop is requested.
    async fn supervise(&self, definition: &ServiceDefinition) {
        loop {
            let exit = match spawn_process(definition) {
                Ok(child) => match self.wait_or_stop(definition, child).await {
                    Some(exit) => exit,
                    None => return,
                },
                Err(e) => Err(format!("error starting process: {e}")),
            };
            let runner = definition.runner.name(self.id, &definition.command_line);
            let message = match exit {
                Ok(()) => format!("Runner {runner} exited without error, going to restart it"),
                Err(reason) => format!("Error running {runner}, going to restart forever: {reason}"),
            };
            self.record_process_event("Waiting", message);
            tokio::select! {
                () = self.wait_for(|status| status.stop_requested) => {
                    self.record_process_event("Stopping", "Aborting restart sequence".to_owned());
                    return;
                }
                () = tokio::time::sleep(RESTART_DELAY) => {}
            }
        }
    }

    /// Waits for the process to exit and returns its result, or `None` if a stop was requested.
    async fn wait_or_stop(&self, definition: &ServiceDefinition, mut child: Child) -> Option<Result<(), String>> {
        let pid = child.id().unwrap_or_default();
        self.record_process_event("Running", definition.runner.started_message(self.id, &definition.command_line, pid));
        tokio::select! {
            exit = child.wait() => return Some(exit.map_err(|e| e.to_string()).and_then(exit_result)),
            () = self.wait_for(|status| status.stop_requested) => {}
        }
        self.record_process_event(
            "Stopping",
            definition.runner.signal_message("SIGTERM", self.id, &definition.command_line, pid),
        );
        if let Some(pid) = child.id().and_then(|pid| i32::try_from(pid).ok()) {
            // A process that is gone needs no signal.
            let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
        }
        if tokio::time::timeout(TERM_GRACE, child.wait()).await.is_err() {
            self.record_process_event(
                "Stopping",
                definition.runner.signal_message("SIGKILL", self.id, &definition.command_line, pid),
            );
            let _ = child.kill().await;
        }
        None
    }

    /// Runs the health check periodically while the service is supervised.
    async fn check_health_forever(&self, health: &ServiceHealthCheck) -> Infallible {
        self.status.send_modify(|status| {
            status.is_healthy = None;
            "Unknown".clone_into(&mut status.health_message);
            status.health_changed_at_ms = now_unix_ms();
        });
        let schedule = health.schedule();
        tokio::time::sleep(schedule.initial_delay).await;
        let mut interval = tokio::time::interval(schedule.period);
        interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            interval.tick().await;
            let result = health.run_once().await;
            self.status.send_modify(|status| status.record_health(result.is_ok(), result.err().unwrap_or_default()));
        }
    }

    fn record_event(&self, state: &'static str, message: String) {
        self.status.send_modify(|status| status.record_event(state, message));
    }

    /// Records an event of the process. A service that is not running is marked unhealthy.
    fn record_process_event(&self, state: &'static str, message: String) {
        self.status.send_modify(|status| {
            status.record_event(state, message);
            if state != "Running" {
                status.record_health(false, "service not running".to_owned());
            }
        });
    }
}

impl SupervisedStatus {
    fn record_event(&mut self, state: &'static str, message: String) {
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.state = state;
        self.events.push_back(ServiceHistoryEvent { at_ms: now_unix_ms(), state, message });
    }

    /// Records a health check result. Adds an event only if the health changed while the service is running.
    fn record_health(&mut self, healthy: bool, message: String) {
        if self.is_healthy != Some(healthy) {
            self.is_healthy = Some(healthy);
            self.health_changed_at_ms = now_unix_ms();
            if self.state == "Running" {
                let event = if healthy {
                    "Health check successful".to_owned()
                } else {
                    format!("Health check failed: {message}")
                };
                self.record_event("Running", event);
            }
        }
        self.health_message = message;
    }
}

impl ServiceRunner {
    fn name(self, id: &str, command_line: &[String]) -> String {
        match self {
            Self::Container => format!("Containerd({id})"),
            Self::Process => format!("Process([{}])", quote_args(command_line)),
        }
    }

    fn started_message(self, id: &str, command_line: &[String], pid: u32) -> String {
        match self {
            Self::Container => format!("Started task {id} (PID {pid}) for container {id}"),
            Self::Process => format!("Process {} started with PID {pid}", self.name(id, command_line)),
        }
    }

    fn signal_message(self, signal: &str, id: &str, command_line: &[String], pid: u32) -> String {
        match self {
            Self::Container => format!("Sending {signal} to task {id} (PID {pid}, container {id})"),
            Self::Process => format!("Sending {signal} to {}", self.name(id, command_line)),
        }
    }
}

/// Formats a list of strings as Go does.
fn quote_args(command_line: &[String]) -> String {
    command_line.iter().map(|argument| format!("{argument:?}")).collect::<Vec<_>>().join(" ")
}

fn spawn_process(definition: &ServiceDefinition) -> std::io::Result<Child> {
    let log = std::fs::OpenOptions::new().create(true).append(true).open(&definition.log_file)?;
    let stderr_log = log.try_clone()?;
    let (binary, arguments) = definition.command_line.split_first().ok_or(std::io::ErrorKind::InvalidInput)?;
    Command::new(binary).args(arguments).stdin(Stdio::null()).stdout(log).stderr(stderr_log).spawn()
}

fn exit_result(status: ExitStatus) -> Result<(), String> {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(0), _) => Ok(()),
        (Some(code), _) => Err(format!("exit code {code}")),
        (None, Some(signal)) => Err(format!("signal {signal}")),
        (None, None) => Err("ended".to_owned()),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A kubelet service that runs a shell script.
    pub(in super::super) struct ShellScriptService {
        pub(in super::super) service: SupervisedService,
        log: PathBuf,
    }

    impl ShellScriptService {
        pub(in super::super) fn new(name: &str, text: &str) -> ShellScriptService {
            let log = std::env::temp_dir().join(format!("defib-lab-{name}-{}", std::process::id()));
            let _ = std::fs::remove_file(&log);
            let definition = ServiceDefinition {
                command_line: ["sh", "-c", text].map(str::to_owned).to_vec(),
                runner: ServiceRunner::Container,
                log_file: log.clone(),
                health_check: ServiceHealthCheck::Kubelet(([127, 0, 0, 1], 1).into()),
                depends_on: None,
                pre_start_command: None,
                pre_start_done: OnceCell::new(),
            };
            ShellScriptService { service: SupervisedService::new("kubelet", definition), log }
        }

        pub(in super::super) async fn wait_for_state(&self, state: &str) {
            self.service.wait_for(|status| status.state == state).await;
        }

        /// Waits until the script has written output, by which time its traps are set.
        pub(in super::super) async fn wait_for_output(&self) {
            while std::fs::metadata(&self.log).map_or(0, |log| log.len()) == 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    impl Drop for ShellScriptService {
        fn drop(&mut self) {
            let _ = std::fs::remove_file(&self.log);
        }
    }

    #[tokio::test]
    async fn reports_the_same_states_as_talos() {
        let script = ShellScriptService::new("states", "exec sleep 600");
        let service = &script.service;
        assert_eq!(service.status().state, "Initialized");
        service.start();
        assert_eq!(service.status().state, "Starting", "start() must not wait for the service to run");
        script.wait_for_state("Running").await;
        service.stop().await;
        let status = service.status();
        let mut states: Vec<_> = status.events.iter().map(|event| event.state).collect();
        states.dedup();
        assert_eq!(states, ["Starting", "Preparing", "Running", "Stopping", "Finished"]);
        assert!(!status.is_supervised && status.is_healthy == Some(false), "{status:?}");
        assert_eq!(status.health_message, "service not running");
    }

    #[tokio::test]
    async fn stop_completes_without_a_waiter() {
        // The script exits only on SIGKILL, after the grace period.
        let script = ShellScriptService::new("stubborn", "trap '' TERM; echo; while :; do sleep 0.1; done");
        let service = &script.service;
        service.start();
        script.wait_for_output().await;
        assert!(tokio::time::timeout(Duration::from_millis(200), service.stop()).await.is_err());
        assert_eq!(service.status().state, "Stopping");
        service.start();
        assert_eq!(service.status().state, "Stopping", "start() is a no-op until the process exits");
        script.wait_for_state("Finished").await;
        let status = service.status();
        assert!(
            status.events.iter().any(|event| event.message.starts_with("Sending SIGKILL to task kubelet")),
            "{status:?}"
        );
    }

    #[test]
    fn keeps_as_many_events_as_talos() {
        let mut status = SupervisedStatus::default();
        for index in 0..1_000 {
            status.record_event("Waiting", index.to_string());
        }
        assert_eq!((status.events.len(), status.events[63].message.as_str()), (64, "999"));
    }
}
