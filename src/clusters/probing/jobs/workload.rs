//! Scales the test ReplicaSet from 0 to 1, waits for its pod and for the scheduler's report, and scales it back.
//!
//! The test begins by scaling to 0 through every API server. That takes each server through authorization and
//! admission, and removes a pod that an earlier process has left. A policy for all resources does not cover `scale`,
//! so each server also gets the dry run of an ordinary update. The servers take turns at the rest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use defib_engine::observation::{Job, JobOutcome, JobResult, NodeName};
use defib_engine::time::HumanDuration;
use defib_node_logs::parsers::secrets::mask_secrets_and_shorten;
use defib_system::timeout_clock::{StallExcludingInstant, sleep};
use serde::Deserialize;
use serde_json::{Value, json};

use super::admissions::{Admissions, Write};
use super::api::{TestApi, config_map_path};
use super::pending_pods::{Pod, Status};
use super::{RequestError, Server, missed, on_each};
use crate::client::kubernetes::{ApiRequest, ApiServerClient};
use crate::probing::api_permissions::JOB_OBJECT_NAME;
use crate::probing::control_plane_objects::api_types::ObjectList;

/// Longer than a leader election: a lease of 15 s, a retry, and the new leader's first lists.
const PATIENCE: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 30 });
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How an API server begins its message for status 500, as when a webhook is down. No policy causes that.
const SERVER_ERROR_PHRASE: &str = "Internal error occurred";

#[derive(Debug, Default)]
pub(super) struct WorkloadTest {
    /// Selects the API server for the next test.
    turn: usize,
    admissions: Admissions,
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

/// The first requests to one server. The dry run of an update returns the ConfigMap.
enum Reset {
    Unreadable(RequestError),
    NotScaled(RequestError),
    Scaled { duration: Duration, update: Result<Value, RequestError> },
}

/// How far the control plane got with the pod.
enum Progress {
    Handled {
        created_in: Duration,
        scheduling: JobOutcome,
    },
    NotReconciled(&'static str),
    /// Admission refused the pod or kept it from the scheduler.
    Refused {
        reason: String,
        is_server_error: bool,
    },
    ScaledByAnotherClient,
}

impl WorkloadTest {
    /// Returns `None` if no API server lets defib read the ReplicaSet.
    pub(super) async fn run(&mut self, ready: &[Server]) -> Option<Vec<JobResult>> {
        let resets = on_each(ready, |_, client| reset(client)).await;
        if resets.values().all(|reset| matches!(reset, Reset::Unreadable(error) if error.is_missing_or_forbidden())) {
            *self = WorkloadTest::default();
            return None;
        }
        self.refresh_admissions(ready, &resets).await;
        let mut results = Vec::new();
        let mut writable = Vec::new();
        for (node, reset) in resets {
            let outcome = match reset {
                Reset::Scaled { duration, update } => {
                    writable.extend(ready.iter().find(|(name, _)| *name == node));
                    match update {
                        Ok(_) => JobOutcome::Done(duration),
                        Err(error) if error.is_object_missing() => JobOutcome::NotSetUp,
                        Err(error) => self.admissions.judge(Write::Update, error),
                    }
                }
                Reset::NotScaled(error) => self.admissions.judge(Write::Scale, error),
                Reset::Unreadable(error) => error.into_outcome("reading the test ReplicaSet"),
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

    async fn refresh_admissions(&mut self, ready: &[Server], resets: &BTreeMap<NodeName, Reset>) {
        for (node, client) in ready {
            if let Some(Reset::Scaled { update: Ok(config_map), .. }) = resets.get(node) {
                self.admissions.read(config_map);
                return self.admissions.record(Write::Update, &mut TestApi::new(client)).await;
            }
        }
        let is_readable = |(node, _): &&Server| !matches!(resets.get(node), Some(Reset::Unreadable(_)));
        if let Some((_, client)) = ready.iter().find(is_readable)
            && let Err(error) = self.admissions.load(&mut TestApi::new(client)).await
        {
            tracing::debug!(%error, "cannot read the test ConfigMap");
        }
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
        let outcomes = match progress.and_then(|progress| scaled_back.map(|()| progress)) {
            // The same server is tested again.
            Err(error) => {
                writes.retain(|write| write.node.as_ref() != Some(node));
                writes.push(JobResult::new(Job::Write, Some(node), self.admissions.judge(Write::Scale, error)));
                return None;
            }
            Ok(Progress::Handled { created_in, scheduling }) => {
                self.admissions.record(Write::Pod, &mut api).await;
                [JobOutcome::Done(created_in), scheduling]
            }
            Ok(Progress::NotReconciled(verb)) => [
                missed(format!("defib's test pod was not {verb} within {}", HumanDuration(PATIENCE))),
                untested("there was no test pod"),
            ],
            Ok(Progress::Refused { reason, is_server_error }) => {
                let is_fault = self.admissions.has(Write::Pod) || is_server_error;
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
        self.admissions.record(Write::Scale, api).await;
        let scaled_at = Instant::now();
        let pod = api.wait_for_pod(|pod| pod.is_some()).await?;
        let created_in = scaled_at.elapsed();
        let created_at = Instant::now();
        let is_decided = |pod: Option<&Pod>| pod.is_none_or(|pod| pod.scheduler_report().is_some());
        let pod = match pod {
            Some(pod) if !pod.is_for_default_scheduler() => {
                let reason = "a policy keeps the test pod from the default scheduler".to_owned();
                return Ok(Progress::Refused { reason, is_server_error: false });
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

fn replica_set_path() -> String {
    format!("/apis/apps/v1/namespaces/{JOB_OBJECT_NAME}/replicasets/{JOB_OBJECT_NAME}")
}

async fn reset(client: Arc<ApiServerClient>) -> Reset {
    let mut api = TestApi::new(&client);
    if let Err(error) = api.replica_set().await {
        return Reset::Unreadable(error);
    }
    let started_at = Instant::now();
    match api.scale(0).await {
        Ok(()) => Reset::Scaled { duration: started_at.elapsed(), update: api.rehearse_update().await },
        Err(error) => Reset::NotScaled(error),
    }
}

impl TestApi<'_> {
    async fn replica_set(&mut self) -> Result<ReplicaSet, RequestError> {
        self.send(ApiRequest::get(&replica_set_path())).await
    }

    async fn scale(&mut self, replicas: u8) -> Result<(), RequestError> {
        self.patch(&(replica_set_path() + "/scale"), json!({ "spec": { "replicas": replicas } })).await.map(drop)
    }

    async fn rehearse_update(&mut self) -> Result<Value, RequestError> {
        self.patch(&(config_map_path() + "?dryRun=All"), json!({})).await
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
            Some(failure) => Progress::Refused {
                reason: format!("the test pod is rejected ({})", mask_secrets_and_shorten(&failure.message)),
                is_server_error: failure.message.contains(SERVER_ERROR_PHRASE),
            },
            None => Progress::NotReconciled("created"),
        })
    }
}
