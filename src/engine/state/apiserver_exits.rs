//! The cause of each API server's last exit, according to its own log.
//!
//! A log is readable only while the runtime keeps the dead container, so defib remembers the cause until the API server
//! is ready, its pod is replaced, or an hour has passed. Bounded to one entry per node.

use std::time::Duration;

use crate::observation::{ApiserverStatus, ContainerExit, KubeletLog, NodeName, Observation, ProbeData};
use crate::state::node_map::NodeMap;
use crate::time::{MonotonicTime, SignedMonotonicTime};

/// A kubelet retries at least every 5 minutes, and each attempt writes a new log.
const RETENTION: Duration = Duration::from_secs(3_600);

/// Two readings of the same log give exit times that differ by less than this. Two distinct exits are further apart.
const MIN_EXIT_GAP: Duration = Duration::from_secs(8);

/// The last exit of each node's API server.
#[derive(Clone, Debug, Default)]
pub struct ApiserverExits(NodeMap<RecordedExit>);

#[derive(Clone, Debug)]
struct RecordedExit {
    exit: ContainerExit,
    read_at: MonotonicTime,
    /// The previous exit logged the same message.
    is_repeated: bool,
}

/// The end of a long message often has a port or an ID that differs in each run.
fn message_start(exit: &ContainerExit) -> &str {
    const COMPARED_BYTES: usize = 100;
    &exit.log_line[..exit.log_line.floor_char_boundary(COMPARED_BYTES)]
}

impl ApiserverExits {
    /// Updates the exits from one observation.
    pub fn record(&mut self, observation: &Observation) {
        let Some((node, probe_data)) = observation.node_and_data() else { return };
        match probe_data {
            ProbeData::KubeletLog(KubeletLog { last_container_exit: Some(exit), .. }) => {
                // Uses the response time, not the request time: a one-shot check sends all probes at once, so the pod
                // may first be seen in between.
                let read_at = observation.finished_at;
                let is_repeated = self.0.get(node).is_some_and(|previous| {
                    let has_same_message =
                        message_start(&previous.exit) == message_start(exit) && !exit.log_line.is_empty();
                    let previous_age = previous.exit.age + read_at.duration_since(previous.read_at);
                    has_same_message && (previous.is_repeated || previous_age > exit.age + MIN_EXIT_GAP)
                });
                self.0.insert(node.clone(), RecordedExit { exit: exit.clone(), read_at, is_repeated });
            }
            ProbeData::Apiserver(ApiserverStatus { is_ready: true, .. }) => {
                self.0.remove(node);
            }
            _ => {}
        }
    }

    /// Whether a node's API server exited twice in a row with the same message.
    pub(crate) fn is_exit_message_repeated(&self, node: &NodeName) -> bool {
        self.0.get(node).is_some_and(|recorded| recorded.is_repeated)
    }

    /// Returns the exit that [`Self::is_exit_message_repeated`] refers to, with its time instead of its age.
    pub(crate) fn repeated_exit(&self, node: &NodeName) -> Option<(ContainerExit, SignedMonotonicTime)> {
        let RecordedExit { exit, read_at, .. } = self.0.get(node).filter(|recorded| recorded.is_repeated)?;
        let at = SignedMonotonicTime::from(*read_at).earlier_by(exit.age);
        Some((ContainerExit { age: Duration::ZERO, ..exit.clone() }, at))
    }

    pub(crate) fn restore_repeated_exit(
        &mut self,
        node: NodeName,
        exit: ContainerExit,
        at: SignedMonotonicTime,
        now: MonotonicTime,
    ) {
        let exit = ContainerExit { age: at.age_at(now), ..exit };
        self.0.insert(node, RecordedExit { exit, read_at: now, is_repeated: true });
    }

    /// Returns a node's last API server exit and its age. Ignores the exits of earlier pods.
    pub fn last_exit(
        &self,
        node: &NodeName,
        pod_first_seen_at: Option<MonotonicTime>,
        now: MonotonicTime,
    ) -> Option<(&ContainerExit, Duration)> {
        let RecordedExit { exit, read_at, .. } = self.0.get(node)?;
        // A new manifest may have fixed it.
        if pod_first_seen_at.is_some_and(|since| *read_at < since) {
            return None;
        }
        let age = exit.age + now.duration_since(*read_at);
        if age <= RETENTION { Some((exit, age)) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observation::{ExitCause, ProbeKind};
    use crate::testing::cp1_talos_response;

    #[test]
    fn exit_is_kept_until_ready_pod_change_or_one_hour() {
        let node = "cp1".to_owned();
        let observation =
            |at_s: u64, data| cp1_talos_response(ProbeKind::KubeletLog, MonotonicTime(at_s * 1_000), data);
        let log = |exit| ProbeData::KubeletLog(KubeletLog { last_container_exit: exit, ..KubeletLog::default() });
        let mut exits = ApiserverExits::default();
        let exit = ContainerExit {
            cause: ExitCause::UnreadableFile,
            log_line: "open ca.crt".to_owned(),
            age: Duration::from_secs(5),
        };
        exits.record(&observation(10, log(Some(exit))));
        exits.record(&observation(15, log(None)));
        let age_secs = |exits: &ApiserverExits, pod_s: u64, at_s: u64| {
            exits
                .last_exit(&node, Some(MonotonicTime(pod_s * 1_000)), MonotonicTime(at_s * 1_000))
                .map(|(_, age)| age.as_secs())
        };
        assert_eq!(age_secs(&exits, 0, 20), Some(15));
        assert_eq!((age_secs(&exits, 12, 20), age_secs(&exits, 0, 3_700)), (None, None));
        exits.record(&observation(
            30,
            ProbeData::Apiserver(ApiserverStatus { is_ready: false, ..ApiserverStatus::default() }),
        ));
        assert_eq!(age_secs(&exits, 0, 31), Some(26));
        exits.record(&observation(
            32,
            ProbeData::Apiserver(ApiserverStatus { is_ready: true, ..ApiserverStatus::default() }),
        ));
        assert_eq!(age_secs(&exits, 0, 33), None);
    }
}
