//! Why each kubelet does not run its API server's pod, according to the kubelet's log.
//!
//! A kubelet retries less and less often and logs nothing in between, and defib reads only the last few minutes of its
//! log. So defib remembers the last reason until the kubelet logs another one, the pod runs, or the kubelet would have
//! repeated it. Bounded to one entry per node.

use std::time::Duration;

use crate::observation::{
    KubeletLog, NodeName, Observation, PodStartFailure, PodStartFailureKind, ProbeData, is_apiserver_running,
};
use crate::state::node_map::NodeMap;
use crate::time::MonotonicTime;

/// The last reason of each node's kubelet, and when it was read.
#[derive(Clone, Debug, Default)]
pub struct PodStartFailures {
    latest: NodeMap<(PodStartFailure, MonotonicTime)>,
    /// The log still has the reasons from before this time.
    last_running_at: NodeMap<MonotonicTime>,
}

impl PodStartFailures {
    /// Updates the failures from one observation.
    pub fn record(&mut self, observation: &Observation) {
        let Some((node, probe_data)) = observation.node_and_data() else { return };
        match probe_data {
            ProbeData::KubeletLog(KubeletLog { pod_start_failure: Some(failure), .. }) => {
                let has_run_since = |at: &MonotonicTime| observation.sent_at.duration_since(*at) < failure.age;
                // A pull may begin while the old container runs.
                if failure.kind == PodStartFailureKind::PullingImage
                    || !self.last_running_at.get(node).is_some_and(has_run_since)
                {
                    self.latest.insert(node.clone(), (failure.clone(), observation.sent_at));
                }
            }
            // The kubelet waits to start an existing container, so it has made progress.
            ProbeData::KubeletLog(KubeletLog { apiserver_back_off: Some(_), .. }) => drop(self.latest.remove(node)),
            // The runtime also logs the end of a pull, so a log without a failure means that the pull is over.
            ProbeData::KubeletLog(_)
                if self
                    .latest
                    .get(node)
                    .is_some_and(|(previous, _)| previous.kind == PodStartFailureKind::PullingImage) =>
            {
                self.latest.remove(node);
            }
            ProbeData::NodeContainers(containers) if is_apiserver_running(containers) => {
                self.latest.remove(node);
                *self.last_running_at.get_or_default(node) = observation.sent_at;
            }
            _ => {}
        }
    }

    /// Why a node's kubelet does not run the pod, and how long ago it last logged the reason. `None`: it logged none,
    /// or too long ago.
    pub fn recent_failure(&self, node: &NodeName, now: MonotonicTime) -> Option<(&PodStartFailure, Duration)> {
        let (failure, read_at) = self.latest.get(node)?;
        let age = failure.age + now.duration_since(*read_at);
        if age <= failure.kind.max_log_line_age() { Some((failure, age)) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observation::{APISERVER_POD_NAME, CrashLoopBackOff, PodContainer, ProbeKind};
    use crate::testing::cp1_talos_response;

    fn observation(at_s: u64, probe_data: ProbeData) -> Observation {
        cp1_talos_response(ProbeKind::KubeletLog, MonotonicTime(at_s * 1_000), probe_data)
    }

    fn kubelet_log(failure: Option<u64>, back_off: bool) -> ProbeData {
        let age = Duration::from_secs(failure.unwrap_or_default());
        let failure = failure.map(|_| PodStartFailure {
            kind: PodStartFailureKind::ImageUnavailable,
            message: String::new(),
            age,
        });
        let wait_duration = Duration::from_secs(10);
        let back_off =
            back_off.then_some(CrashLoopBackOff { wait_duration, first_log_line_age: age, last_log_line_age: age });
        ProbeData::KubeletLog(KubeletLog {
            pod_start_failure: failure,
            apiserver_back_off: back_off,
            last_container_exit: None,
        })
    }

    #[test]
    fn failure_is_kept_until_progress_pod_start_or_expiry() {
        let failure_age = |probe_data: Vec<ProbeData>, at_s: u64| {
            let mut failures = PodStartFailures::default();
            probe_data
                .into_iter()
                .zip(10..)
                .for_each(|(probe_data, at_s)| failures.record(&observation(at_s, probe_data)));
            failures.recent_failure(&"cp1".to_owned(), MonotonicTime(at_s * 1_000)).map(|(_, age)| age.as_secs())
        };
        let containers = |is_running| {
            ProbeData::NodeContainers(vec![PodContainer {
                name: APISERVER_POD_NAME.to_owned(),
                is_running,
                ..PodContainer::default()
            }])
        };
        assert_eq!(
            failure_age(vec![kubelet_log(Some(5), false), kubelet_log(None, false), containers(false)], 310),
            Some(305)
        );
        assert_eq!(failure_age(vec![kubelet_log(Some(5), false)], 665), Some(660));
        assert_eq!(failure_age(vec![kubelet_log(Some(5), false)], 666), None);
        assert_eq!(failure_age(vec![kubelet_log(Some(5), false), kubelet_log(None, true)], 20), None);
        assert_eq!(failure_age(vec![kubelet_log(Some(5), false), containers(true)], 20), None);
        assert_eq!(failure_age(vec![containers(true), containers(false), kubelet_log(Some(5), false)], 20), None);
        assert_eq!(failure_age(vec![containers(true), containers(false), kubelet_log(Some(1), false)], 20), Some(9));
    }
}
