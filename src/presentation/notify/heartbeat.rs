//! Dead man's switch: pings a service every minute, which raises an alarm when the pings stop.
//!
//! The protocol is that of healthchecks.io. defib sends `/start` at startup. It pings the bare URL while the main loop
//! runs and the journal accepts writes, and `/fail` if the journal does not. If the loop hangs, nothing is sent. The
//! body holds the state of the least healthy cluster. A cluster outage is not a failure of defib.

use std::sync::{Arc, Weak};
use std::time::Duration;

use defib_config::NotificationReceiverConfig;
use defib_journal::Journal;
use defib_system::subsystem_health::{SubsystemHealthReporter, SubsystemKind};
use tokio::task::JoinSet;

use super::ReceiverConfigWatch;
use super::http::NotificationHttpRequest;
use super::outbox::append_records;
use super::receiver::{NotificationSendError, send_request};
use crate::status_hub::StatusHub;

const START_PATH: &str = "/start";
const SUCCESS_PATH: &str = "";
const FAIL_PATH: &str = "/fail";
const PING_INTERVAL: Duration = Duration::from_secs(60);
/// Delay after a failed ping. Healthchecks counts at most five pings per minute.
const RETRY_DELAY: Duration = Duration::from_secs(15);
/// The main loop iterates every second, so it counts as hung if its last iteration is older than this.
const MAX_LOOP_LAG: Duration = Duration::from_secs(10);

pub(super) fn build_request(path: &'static str, body: String) -> NotificationHttpRequest {
    NotificationHttpRequest { path, body, ..NotificationHttpRequest::default() }
}

/// Pings every heartbeat receiver until the future is dropped. A receiver unchanged by a reload keeps its schedule.
pub(super) async fn run_heartbeats(mut receivers: ReceiverConfigWatch, hub: &Arc<StatusHub>, journal: &Weak<Journal>) {
    let mut tasks: Vec<(NotificationReceiverConfig, JoinSet<()>)> = Vec::new();
    loop {
        let configured = receivers.borrow_and_update().clone();
        tasks.retain(|(receiver, _)| configured.contains(receiver));
        for receiver in configured.into_iter().filter(|receiver| !super::is_non_heartbeat_receiver(receiver)) {
            if !tasks.iter().any(|(known, _)| *known == receiver) {
                let mut task = JoinSet::new();
                task.spawn(ping_loop(receiver.clone(), Arc::clone(hub), journal.clone()));
                tasks.push((receiver, task));
            }
        }
        if receivers.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

async fn ping_loop(receiver: NotificationReceiverConfig, hub: Arc<StatusHub>, journal: Weak<Journal>) {
    let mut path = START_PATH;
    let health = SubsystemHealthReporter::new(SubsystemKind::NotificationReceiver, &receiver.name);
    loop {
        let result = send_request(&receiver, build_request(path, hub.worst_cluster_state_line())).await;
        let should_log = health.set_failure_reason(result.as_ref().err().map(ToString::to_string));
        if should_log && let Err(error) = &result {
            tracing::warn!(to = receiver.name, %error, "failed to send the heartbeat");
        }
        tokio::time::sleep(delay_after(path, result.as_ref().err())).await;
        path = loop {
            // Appending an empty batch tests whether the journal is writable.
            let journal_ok = append_records(&journal, Vec::new()).await;
            if let Some(path) = ping_path(hub.time_since_main_loop_ran(), journal_ok) {
                break path;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
    }
}

/// Returns the delay between a ping to `path` and the next ping.
fn delay_after(path: &str, error: Option<&NotificationSendError>) -> Duration {
    // The service does not count `/start` as a success, so the first real ping must follow soon. It waits just longer
    // than `MAX_LOOP_LAG`, so that a main loop that hangs from the start is not reported as running.
    if path == START_PATH {
        return MAX_LOOP_LAG + Duration::from_secs(2);
    }
    match error {
        None => PING_INTERVAL,
        Some(error) => error.retry_after().clamp(RETRY_DELAY, PING_INTERVAL),
    }
}

/// Returns the path to ping. `None` if the loop is hung: the missing ping raises the alarm.
fn ping_path(loop_lag: Duration, journal_ok: bool) -> Option<&'static str> {
    if loop_lag > MAX_LOOP_LAG {
        return None;
    }
    Some(if journal_ok { SUCCESS_PATH } else { FAIL_PATH })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ping_requires_running_loop_and_writable_journal() {
        let lag = |seconds| Duration::from_secs(seconds);
        assert_eq!((ping_path(lag(1), true), ping_path(lag(1), false)), (Some(""), Some("/fail")));
        assert_eq!((ping_path(lag(11), true), ping_path(lag(11), false)), (None, None));
    }

    #[test]
    fn failed_ping_is_retried_soon() {
        let seconds = |error: Option<NotificationSendError>| delay_after(SUCCESS_PATH, error.as_ref()).as_secs();
        let status_error =
            |status, retry_after| Some(NotificationSendError::HttpStatus { status, body: String::new(), retry_after });
        assert_eq!([None, Some(NotificationSendError::Timeout), status_error(502, None)].map(seconds), [60, 15, 15]);
        assert_eq!([30, 3_600].map(|delay| seconds(status_error(429, Some(Duration::from_secs(delay))))), [30, 60]);
    }
}
