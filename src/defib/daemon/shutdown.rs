//! Graceful shutdown: handles signals, waits for in-flight actions, and closes the journal.
//!
//! To restart a service, Talos stops it, and starts it again only while the caller is still connected. So defib waits
//! up to two minutes for that response, says so, and starts nothing new. A second signal exits immediately and names
//! the service that may stay stopped. Without that option, operators would kill the process and see no message.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use defib_clusters::action_execution::{PendingTalosCall, PendingTalosCalls};
use defib_engine::action::Action;
use defib_engine::interface::event::EngineEvent;
use defib_engine::interface::record::{PlaybookStepId, StepOutcome};
use defib_system::linux;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::engine_io::DaemonEngineIo;
use super::{ClusterBackend, DaemonError};
use crate::engine_driver::EngineDriver;

/// How long to wait for the journal to flush at exit.
const JOURNAL_CLOSE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// A second signal within this time is ignored: one Ctrl-C may arrive from both the terminal and the parent process.
const SIGNAL_DEBOUNCE: Duration = Duration::from_secs(1);
const SIGNAL_QUEUE_CAPACITY: usize = 4;

/// Shutdown requests, each with the name of the signal or caller.
pub type SignalReceiver = mpsc::Receiver<&'static str>;

/// The signal that makes a daemon reload its configuration.
pub(super) const RELOAD_SIGNAL: &str = "SIGHUP";
/// Closing the terminal also sends SIGHUP, and must stop the daemon instead of reloading it.
const TERMINAL_CLOSED_SIGNAL: &str = "SIGHUP from a closed terminal";

/// The results of waiting for in-flight steps at shutdown.
#[derive(Debug, Default)]
pub(super) struct ShutdownStepOutcomes {
    /// The outcomes of steps that were in progress.
    pub(super) outcomes: BTreeMap<PlaybookStepId, StepOutcome>,
    /// The second signal, if one ended the wait.
    pub(super) aborted_by: Option<&'static str>,
}

/// Installs handlers for the shutdown signals and [`RELOAD_SIGNAL`]. Without them the kernel would kill the process
/// immediately, with a step in progress and the journal open.
///
/// # Errors
/// [`DaemonError::InstallSignalHandlers`].
pub fn listen_for_signals() -> Result<SignalReceiver, DaemonError> {
    let (signal_tx, signals) = mpsc::channel(SIGNAL_QUEUE_CAPACITY);
    // Must be read before the handlers are installed. Until then, closing the terminal kills the process.
    let had_terminal = has_terminal();
    for (kind, name) in [
        (SignalKind::terminate(), "SIGTERM"),
        (SignalKind::interrupt(), "SIGINT"),
        (SignalKind::hangup(), RELOAD_SIGNAL),
        (SignalKind::user_defined1(), "SIGUSR1"),
        (SignalKind::user_defined2(), "SIGUSR2"),
    ] {
        if kind == SignalKind::hangup() && linux::is_signal_ignored(kind.as_raw_value()) {
            continue;
        }
        let mut stream = signal(kind).map_err(DaemonError::InstallSignalHandlers)?;
        let signal_tx = signal_tx.clone();
        tokio::spawn(async move {
            while stream.recv().await.is_some() {
                let is_terminal_closed = kind == SignalKind::hangup() && had_terminal && !has_terminal();
                if signal_tx.send(if is_terminal_closed { TERMINAL_CLOSED_SIGNAL } else { name }).await.is_err() {
                    return;
                }
            }
        });
    }
    Ok(signals)
}

fn has_terminal() -> bool {
    std::io::stdin().is_terminal() || std::io::stdout().is_terminal() || std::io::stderr().is_terminal()
}

pub(super) async fn next_signal(signals: &mut SignalReceiver) -> &'static str {
    signals.recv().await.unwrap_or("requested by the caller")
}

/// Waits for the Talos calls that must not be interrupted, and collects the outcomes of all steps meanwhile.
pub(super) async fn drain_pending_talos_calls(
    in_flight: &PendingTalosCalls,
    incoming: &mut mpsc::Receiver<EngineEvent>,
    signals: &mut SignalReceiver,
    mut announce: impl FnMut(String),
) -> ShutdownStepOutcomes {
    let mut outcomes = ShutdownStepOutcomes::default();
    let started = Instant::now();
    in_flight.list().iter().for_each(|pending| announce(waiting_message(pending)));
    loop {
        tokio::select! {
            biased;
            Some(signal_name) = signals.recv() => if started.elapsed() >= SIGNAL_DEBOUNCE {
                outcomes.aborted_by = Some(signal_name);
                in_flight.list().iter().for_each(|pending| announce(forced_exit_message(pending, signal_name)));
                break;
            },
            () = in_flight.wait_until_empty() => break,
            Some(event) = incoming.recv() => outcomes.record_event(event),
        }
    }
    while let Ok(event) = incoming.try_recv() {
        outcomes.record_event(event);
    }
    outcomes
}

impl ShutdownStepOutcomes {
    fn record_event(&mut self, event: EngineEvent) {
        if let EngineEvent::StepEnded { step_id, outcome, .. } = event {
            self.outcomes.insert(step_id, outcome);
        }
    }

    /// Returns the outcome of a step that has none in the journal yet: the one received, or *unknown*.
    pub(super) fn take_outcome(&mut self, step_id: &PlaybookStepId, signal_name: &str) -> StepOutcome {
        self.outcomes.remove(step_id).unwrap_or_else(|| {
            let abort_note = match self.aborted_by {
                Some(second_signal) => format!(", then forced by {second_signal}"),
                None => String::new(),
            };
            StepOutcome::Unknown(format!(
                "defib shut down ({signal_name}{abort_note}) before the result of this step was known"
            ))
        })
    }
}

/// The action, such as `restart kubelet`, and what may happen if its caller disconnects.
fn describe_interruption(action: &Action) -> (String, &'static str) {
    match action {
        Action::RestartService { service, .. } => {
            (format!("restart {}", service.name()), "would leave the service stopped")
        }
        Action::RestartContainer { container, .. } => {
            (format!("restart container {}", container.name()), "may leave the container hung")
        }
        other => (other.to_string(), "may leave the action incomplete"),
    }
}

fn waiting_message(pending: &PendingTalosCall) -> String {
    let (description, risk) = describe_interruption(&pending.action);
    format!(
        "waiting up to two minutes for Talos to complete \"{description}\" on {}; exiting now {risk} (press Ctrl-C \
         or send SIGTERM again to force exit)",
        pending.node
    )
}

fn forced_exit_message(pending: &PendingTalosCall, signal_name: &str) -> String {
    let (description, _) = describe_interruption(&pending.action);
    let node = &pending.node;
    let address = match pending.address {
        Some(address) => address.to_string(),
        None => format!("ADDRESS-OF-{node}"),
    };
    match &pending.action {
        Action::RestartService { service, .. } => format!(
            "received {signal_name} again. Talos has not completed \"{description}\" on {node}, so the service may \
             stay stopped. In ask or act mode, `defib run` starts it again within 15 minutes. To start it manually, \
             run `talosctl -n {address} service {service} start`",
            service = service.name()
        ),
        _ => format!(
            "received {signal_name} again. Talos has not completed \"{description}\" on {node}; run `defib check` to \
             see the current state"
        ),
    }
}

/// Closes the journal after flushing its queue. Gives up if the disk hangs.
pub(super) fn close_journal<Backend: ClusterBackend + Send + 'static>(driver: EngineDriver<DaemonEngineIo<Backend>>) {
    let (done_tx, done_rx) = sync_channel::<()>(1);
    let spawned = std::thread::Builder::new().name("end".to_owned()).spawn(move || {
        drop(driver);
        let _ = done_tx.send(());
    });
    if spawned.is_ok() && done_rx.recv_timeout(JOURNAL_CLOSE_TIMEOUT).is_err() {
        tracing::error!("timed out writing the final records to the journal");
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::action::{RestartableContainer, RestartableService};

    use super::*;

    fn pending_call(action: Action) -> PendingTalosCall {
        PendingTalosCall { action, node: "cp1".to_owned(), address: Some([192, 0, 2, 1].into()) }
    }

    #[test]
    fn shutdown_messages_state_the_risk_for_the_node() {
        let timeout = Duration::from_secs(60);
        let service = RestartableService::Kubelet;
        let restart = pending_call(Action::RestartService { service, timeout });
        let message = waiting_message(&restart);
        assert!(
            message.starts_with("waiting up to two minutes for Talos to complete \"restart kubelet\" on cp1; "),
            "{message}"
        );
        assert!(message.contains("exiting now would leave the service stopped"), "{message}");
        let message = forced_exit_message(&restart, "SIGINT");
        assert!(
            message.starts_with("received SIGINT again. ")
                && message.ends_with("`talosctl -n 192.0.2.1 service kubelet start`"),
            "{message}"
        );
        let container = RestartableContainer::KubeApiserver;
        let message = waiting_message(&pending_call(Action::RestartContainer { container, timeout }));
        assert!(message.contains("\"restart container kube-apiserver\" on cp1"), "{message}");
    }

    #[tokio::test]
    async fn received_outcomes_are_kept_and_the_rest_are_unknown() {
        let (events, mut incoming) = mpsc::channel(4);
        let (signal_tx, mut signals) = mpsc::channel(4);
        let step = |id: &str| PlaybookStepId(id.to_owned());
        let outcome = StepOutcome::Done("restarted".to_owned());
        let ended = EngineEvent::StepEnded { cluster: "prod".to_owned(), step_id: step("a"), outcome: outcome.clone() };
        events.send(ended).await.unwrap();
        // The same Ctrl-C, sent again by the parent process.
        signal_tx.send("SIGINT").await.unwrap();
        let mut outcomes =
            drain_pending_talos_calls(&PendingTalosCalls::default(), &mut incoming, &mut signals, |message| {
                panic!("{message}")
            })
            .await;
        assert_eq!((outcomes.aborted_by, outcomes.take_outcome(&step("a"), "SIGINT")), (None, outcome));
        let unknown = outcomes.take_outcome(&step("b"), "SIGINT");
        assert!(
            matches!(&unknown, StepOutcome::Unknown(reason) if reason.contains("shut down (SIGINT) before")),
            "{unknown:?}"
        );
    }
}
