//! Scales the test ReplicaSet from 0 to 1, waits for its pod and for the scheduler's report, and scales it back.
//!
//! The test begins by scaling to 0 through every API server. That takes each server through authorization and
//! admission, and removes a pod that an earlier process has left. The servers take turns at the rest.

use std::sync::Arc;
use std::time::{Duration, Instant};

use defib_engine::observation::{Job, JobOutcome, JobResult, NodeName};
use defib_engine::time::HumanDuration;
use defib_node_logs::parsers::secrets::mask_secrets_and_shorten;
use defib_system::timeout_clock::{StallExcludingInstant, sleep};
use hyper::Method;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;

use super::pending_pods::{Pod, Status};
use super::{REQUEST_TIMEOUT, RequestError, Server, missed, on_each, parse_object, replica_set_path};
use crate::client::kubernetes::{ApiRequest, ApiServerClient};
use crate::client::object_reads::ObjectReader;
use crate::probing::api_permissions::JOB_OBJECT_NAME;
use crate::probing::control_plane_objects::api_types::ObjectList;

/// Longer than a leader election: a lease of 15 s, a retry, and the new leader's first lists.
const PATIENCE: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 30 });
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How an API server begins its message for status 500, as when a webhook is down. No policy causes that.
const SERVER_ERROR_PHRASE: &str = "Internal error occurred";
const SCALING: &str = "scaling the test ReplicaSet";

#[derive(Debug, Default)]
pub(super) struct WorkloadTest {
    /// Selects the API server for the next test.
    turn: usize,
    /// A refusal counts only after the same request has been admitted. Until then, a policy may forbid the test.
    has_scaled: bool,
    has_had_pod: bool,
}

#[derive(Deserialize)]
struct ReplicaSet {
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Deserialize)]
struct Spec {
    #[serde(default)]
    replicas: u64,
}

/// How far the control plane got with the pod.
enum Progress {
    Handled {
        created_in: Duration,
        scheduling: JobOutcome,
    },
    NotReconciled(&'static str),
    /// Admission refused the pod or kept it from the scheduler, as this clause says.
    Refused(String),
    ScaledByAnotherClient,
}

impl WorkloadTest {
    /// Returns `None` if no API server lets defib read the ReplicaSet.
    pub(super) async fn run(&mut self, ready: &[Server]) -> Option<Vec<JobResult>> {
        let resets = on_each(ready, |_, client| reset(client)).await;
        if resets.values().all(|reset| reset.as_ref().is_err_and(RequestError::is_missing_or_forbidden)) {
            *self = WorkloadTest::default();
            return None;
        }
        let mut results = Vec::new();
        let mut writable = Vec::new();
        for (node, reset) in resets {
            let outcome = match reset {
                Ok(Ok(duration)) => {
                    writable.extend(ready.iter().find(|(name, _)| *name == node));
                    JobOutcome::Done(duration)
                }
                Ok(Err(error)) => error.into_write_outcome(SCALING, self.has_scaled),
                Err(error) => error.into_outcome("reading the test ReplicaSet"),
            };
            results.push(JobResult::new(Job::Write, Some(&node), outcome));
        }
        let outcomes = match writable.get(self.turn % writable.len().max(1)) {
            Some((node, client)) => self.scale_up_and_down(node, client, &mut results).await,
            None => None,
        };
        let untested = || JobOutcome::NotTested("defib cannot scale its test ReplicaSet".to_owned());
        let [reconciling, scheduling] = outcomes.unwrap_or_else(|| [untested(), untested()]);
        results.extend([
            JobResult::new(Job::Reconcile, None, reconciling),
            JobResult::new(Job::Schedule, None, scheduling),
        ]);
        Some(results)
    }

    /// Returns the outcomes of reconciling and scheduling. A failed request goes to `writes` instead.
    async fn scale_up_and_down(
        &mut self,
        node: &NodeName,
        client: &ApiServerClient,
        writes: &mut Vec<JobResult>,
    ) -> Option<[JobOutcome; 2]> {
        let mut api = TestApi::new(client);
        let progress = self.follow_pod(&mut api).await;
        // The request to scale up may have arrived although it failed.
        let scaled_back = api.scale(0).await;
        let untested = |reason: &str| JobOutcome::NotTested(reason.to_owned());
        let outcomes = match progress.and_then(|progress| scaled_back.map(|_| progress)) {
            // The same server is tested again.
            Err(error) => {
                writes.retain(|write| write.node.as_ref() != Some(node));
                writes.push(JobResult::new(Job::Write, Some(node), error.into_write_outcome(SCALING, self.has_scaled)));
                return None;
            }
            Ok(Progress::Handled { created_in, scheduling }) => {
                self.has_had_pod = true;
                [JobOutcome::Done(created_in), scheduling]
            }
            Ok(Progress::NotReconciled(verb)) => [
                missed(format!("defib's test pod was not {verb} within {}", HumanDuration(PATIENCE))),
                untested("there was no test pod"),
            ],
            Ok(Progress::Refused(reason)) => {
                let is_fault = self.has_had_pod || reason.contains(SERVER_ERROR_PHRASE);
                writes.extend(is_fault.then(|| JobResult::new(Job::Write, None, missed(reason.clone()))));
                [untested(&reason), untested(&reason)]
            }
            Ok(Progress::ScaledByAnotherClient) => {
                [(); 2].map(|()| untested("another client scaled the test ReplicaSet"))
            }
        };
        self.turn += 1;
        Some(outcomes)
    }

    async fn follow_pod(&mut self, api: &mut TestApi<'_>) -> Result<Progress, RequestError> {
        // A pod that is still there would be kept, and prove nothing.
        if api.wait_for_pod(|pod| pod.is_none()).await?.is_some() {
            let is_scaled = api.replica_set().await?.spec.replicas != 0;
            return Ok(if is_scaled { Progress::ScaledByAnotherClient } else { Progress::NotReconciled("deleted") });
        }
        api.scale(1).await?;
        self.has_scaled = true;
        let scaled_at = Instant::now();
        let pod = api.wait_for_pod(|pod| pod.is_some()).await?;
        let created_in = scaled_at.elapsed();
        let created_at = Instant::now();
        let is_decided = |pod: Option<&Pod>| pod.is_none_or(|pod| pod.scheduler_report().is_some());
        let pod = match pod {
            Some(pod) if !pod.is_for_default_scheduler() => {
                return Ok(Progress::Refused("a policy keeps the test pod from the default scheduler".to_owned()));
            }
            pod if is_decided(pod.as_ref()) => pod,
            _ => api.wait_for_pod(is_decided).await?,
        };
        let Some(pod) = pod else { return api.explain_missing_pod().await };
        let scheduling = match pod.scheduler_report() {
            Some(report) if report.reason == "SchedulerError" => {
                missed(format!("the scheduler failed on the test pod ({})", mask_secrets_and_shorten(&report.message)))
            }
            Some(_) => JobOutcome::Done(created_at.elapsed()),
            None => {
                missed(format!("defib's test pod got no PodScheduled condition within {}", HumanDuration(PATIENCE)))
            }
        };
        Ok(Progress::Handled { created_in, scheduling })
    }
}

/// Reads the ReplicaSet. If that works, scales it to 0.
async fn reset(client: Arc<ApiServerClient>) -> Result<Result<Duration, RequestError>, RequestError> {
    let mut api = TestApi::new(&client);
    api.replica_set().await?;
    Ok(api.scale(0).await)
}

/// The requests of the test, over one connection.
struct TestApi<'a>(ObjectReader<'a>);

impl TestApi<'_> {
    fn new(client: &ApiServerClient) -> TestApi<'_> {
        TestApi(ObjectReader::new(client, StallExcludingInstant::now()))
    }

    async fn send<T: DeserializeOwned>(&mut self, request: ApiRequest<'_>) -> Result<T, RequestError> {
        self.0.deadline = StallExcludingInstant::now() + REQUEST_TIMEOUT;
        parse_object(&self.0.send(request).await?)
    }

    async fn replica_set(&mut self) -> Result<ReplicaSet, RequestError> {
        self.send(ApiRequest::get(&replica_set_path())).await
    }

    /// Returns how long the request took.
    async fn scale(&mut self, replicas: u8) -> Result<Duration, RequestError> {
        let started_at = Instant::now();
        let path = replica_set_path() + "/scale";
        let body = json!({ "spec": { "replicas": replicas } }).to_string().into_bytes();
        let content_type = "application/merge-patch+json";
        self.send::<IgnoredAny>(ApiRequest { method: Method::PATCH, content_type, body, ..ApiRequest::get(&path) })
            .await?;
        Ok(started_at.elapsed())
    }

    /// Returns the test pod once it, or its absence, meets the condition, or else after [`PATIENCE`].
    async fn wait_for_pod(&mut self, is_met: impl Fn(Option<&Pod>) -> bool) -> Result<Option<Pod>, RequestError> {
        let started = StallExcludingInstant::now();
        let path = format!("/api/v1/namespaces/{JOB_OBJECT_NAME}/pods?labelSelector=app%3D{JOB_OBJECT_NAME}");
        loop {
            let pods = self.send::<ObjectList<Pod>>(ApiRequest::get(&path)).await?.into_items();
            let pod = pods.into_iter().find(|pod| !pod.is_being_deleted());
            if is_met(pod.as_ref()) || started.elapsed() >= PATIENCE {
                return Ok(pod);
            }
            sleep(started.elapsed().clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
        }
    }

    async fn explain_missing_pod(&mut self) -> Result<Progress, RequestError> {
        let replica_set = self.replica_set().await?;
        Ok(match replica_set.status.condition("ReplicaFailure") {
            _ if replica_set.spec.replicas != 1 => Progress::ScaledByAnotherClient,
            Some(failure) => {
                Progress::Refused(format!("the test pod is rejected ({})", mask_secrets_and_shorten(&failure.message)))
            }
            None => Progress::NotReconciled("created"),
        })
    }
}
