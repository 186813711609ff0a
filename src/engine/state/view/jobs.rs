//! The tests of the control plane's jobs, and the signs of a failed job in its logs.

use std::time::Duration;

use super::{ClusterView, ProbeLookup};
use crate::observation::{APISERVER_POD_NAME, Job, JobResult, NodeName, NodeProgram, ProbeData, ProbeKind};
use crate::state::denials::RepeatedDenial;
use crate::time::MonotonicTime;

/// An API server denies requests until it has read the roles, and the denied clients retry within this time.
const SETTLING_TIME_AFTER_START: Duration = Duration::from_secs(30);
/// Exceeds the longest interval between two reads of a log during a fault.
const MAX_DENIAL_AGE: Duration = Duration::from_secs(600);

impl<'a> ClusterView<'a> {
    /// Returns the current results of a job, and when its test ended.
    pub(crate) fn job_results(
        &self,
        job: Job,
    ) -> Option<(impl Iterator<Item = &'a JobResult> + Clone + use<'a>, MonotonicTime)> {
        let lookup = self.lookup_cluster_probe(job.probe());
        let (ProbeLookup::Fresh(observation), Some(ProbeData::Jobs(results))) = (lookup, lookup.probe_data()) else {
            return None;
        };
        Some((results.iter().filter(move |result| result.job == job), observation.finished_at))
    }

    /// Returns the authorization error that a program keeps logging, unless the start of an API server explains it.
    pub(crate) fn repeated_denial(&self, node: &NodeName, program: NodeProgram) -> Option<&'a RepeatedDenial> {
        let denial = self.observations.denials.logged_by(node, program).filter(|_| self.is_apiserver_ready(node))?;
        let age = denial.last_logged_at.age_at(self.now);
        let had_settled = |server: &NodeName| {
            self.apiserver_uptime(server).is_none_or(|uptime| uptime >= age + SETTLING_TIME_AFTER_START)
        };
        (age <= MAX_DENIAL_AGE && self.apiserver_nodes().all(had_settled)).then_some(denial)
    }

    /// Returns how long the node's API server has been up, if defib saw it start or its mirror pod tells. While
    /// that pod cannot be read, it is the time for which defib has seen it ready.
    fn apiserver_uptime(&self, node: &NodeName) -> Option<Duration> {
        if let Some(at) = self.observations.probe_history.apiserver_readiness_changed_at(node) {
            return Some(self.now.duration_since(at));
        }
        let lookup = self.lookup_cluster_probe(ProbeKind::ControlPlaneObjects);
        let Some(ProbeData::ControlPlaneObjects(objects)) = lookup.probe_data() else {
            let ready_since = self.observations.probe_history.apiserver_ready_since(node);
            let is_awaited = lookup.failure().is_some() || matches!(lookup, ProbeLookup::NoResultYet);
            return ready_since.filter(|_| is_awaited).map(|since| self.now.duration_since(since));
        };
        let pod = objects.kubelets.get(node)?.mirror_pods.iter().find(|pod| pod.name == APISERVER_POD_NAME)?;
        Some(pod.running_for? + lookup.request_age(self.now))
    }
}
