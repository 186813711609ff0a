//! The dead man's switch: a sign of life every minute, to a service that raises an alarm when it stops.
//!
//! The format is that of healthchecks.io. defib sends `/start` when it begins. It sends the bare address while the loop
//! runs and the journal accepts writes, and `/fail` if the journal does not. A loop that hangs sends nothing. The body
//! has the state of the cluster that is worst off. An outage of a cluster is not a failure of defib.

use std::sync::{Arc, Weak};
use std::time::Duration;

use defib_base::subsystem_health::{SubsystemHealthReporter, SubsystemKind};
use defib_config::ReceiverConfig;
use defib_journal::Journal;
use tokio::task::JoinSet;

use super::Receivers;
use super::http::Post;
use super::outbox::keep;
use super::receiver::{SendError, send};
use crate::hub::Hub;

const START: &str = "/start";
const EVERY: Duration = Duration::from_secs(60);
/// The wait after a lost sign of life. Healthchecks counts at most five in a minute.
const RETRY_AFTER: Duration = Duration::from_secs(15);
/// The loop runs a turn every second, so it hangs if the last turn is older than this.
const LATE: Duration = Duration::from_secs(10);

pub(super) fn post(path: &'static str, body: String) -> Post {
    Post { path, body, ..Post::default() }
}

/// Sends signs of life to every such receiver, until it is dropped. One that stays as it is keeps its rhythm.
pub(super) async fn follow(mut receivers: Receivers, hub: &Arc<Hub>, journal: &Weak<Journal>) {
    let mut beating: Vec<(ReceiverConfig, JoinSet<()>)> = Vec::new();
    loop {
        let all = receivers.borrow_and_update().clone();
        beating.retain(|(to, _)| all.contains(to));
        for to in all.into_iter().filter(|to| !super::gets_messages(to)) {
            if !beating.iter().any(|(known, _)| *known == to) {
                let mut task = JoinSet::new();
                task.spawn(beat(to.clone(), Arc::clone(hub), journal.clone()));
                beating.push((to, task));
            }
        }
        if receivers.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

async fn beat(to: ReceiverConfig, hub: Arc<Hub>, journal: Weak<Journal>) {
    let mut path = START;
    let net = SubsystemHealthReporter::new(SubsystemKind::Receiver, &to.name);
    loop {
        let sent = send(&to, post(path, hub.verdict())).await;
        if let (true, Err(error)) = (net.report(sent.as_ref().err().map(ToString::to_string)), &sent) {
            tracing::warn!(to = to.name, %error, "no sign of life was taken");
        }
        tokio::time::sleep(wait_after(path, sent.as_ref().err())).await;
        path = loop {
            let kept = keep(&journal, Vec::new()).await;
            if let Some(path) = sign(hub.late(), kept) {
                break path;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
    }
}

/// The wait between a sign to `path` and the next one.
fn wait_after(path: &str, error: Option<&SendError>) -> Duration {
    match error {
        // `/start` does not count as a sign of life, and a restarted defib must send one soon. After this wait, a loop
        // that has never run a turn counts as hanging.
        _ if path == START => LATE + Duration::from_secs(2),
        None => EVERY,
        Some(error) => error.rest().clamp(RETRY_AFTER, EVERY),
    }
}

/// The sign to send. `None`: the loop hangs, and the missing sign raises the alarm.
fn sign(late: Duration, kept: bool) -> Option<&'static str> {
    (late <= LATE).then_some(if kept { "" } else { "/fail" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loop_that_goes_round_with_a_journal_that_takes_rows_is_alive() {
        let late = |seconds| Duration::from_secs(seconds);
        assert_eq!((sign(late(1), true), sign(late(1), false)), (Some(""), Some("/fail")));
        assert_eq!((sign(late(11), true), sign(late(11), false)), (None, None));
    }

    #[test]
    fn a_lost_sign_of_life_is_repeated_soon() {
        let seconds = |error: Option<SendError>| wait_after("", error.as_ref()).as_secs();
        let answered = |status, rest| Some(SendError::Answered { status, said: String::new(), rest });
        assert_eq!([None, Some(SendError::Late), answered(502, None)].map(seconds), [60, 15, 15]);
        assert_eq!([30, 3_600].map(|asked| seconds(answered(429, Some(Duration::from_secs(asked))))), [30, 60]);
    }
}
