//! The probes that ask the control plane to do its jobs, as a client would: `jobs.clients`, `jobs.tokens` and
//! `jobs.workload`.
//!
//! They test only the servers that their liveness probes have found working, and count the misses in a row. The last
//! two need the objects of `credential_setup::job_objects`, and are the only probes that send anything but a read.

mod admissions;
mod api;
mod clients;
mod pending_pods;
#[cfg(test)]
mod tests;
mod tokens;
mod workload;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use defib_engine::diagnosis::TOKEN_LIFETIME;
use defib_engine::observation::{
    Job, JobMiss, JobOutcome, JobResult, NodeName, NodeProgram, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome,
    UnknownStateCause,
};
use defib_node_logs::parsers::secrets::mask_secrets_and_shorten;
use defib_system::scheduling_delay;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use self::clients::ClientsTest;
use self::tokens::TokenTest;
use self::workload::WorkloadTest;
use super::api_permissions::{JOB_OBJECT_NAME, RBAC_DENIAL_RETRY_DELAY};
use super::readiness::Readiness;
use crate::client::etcd::EtcdMemberClient;
use crate::client::kubernetes::{ApiServerClient, ApiServerResponse};
use crate::fleet_clients::ClusterClients;

const READINESS_TIMEOUT: Duration = Duration::from_secs(4);
/// An admission webhook may take 10 s by default, and its error says more than a timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);
/// A miss proves nothing if defib itself ran this late.
const MAX_OWN_DELAY: Duration = Duration::from_millis(750);
const NEEDS_DAEMON: &str = "only the daemon tests them";

/// A node's name, and its client.
type Server<Client = ApiServerClient> = (NodeName, Arc<Client>);

/// One of the probes of one cluster.
#[derive(Debug)]
pub(super) struct JobsProbe {
    apiservers: Vec<Server>,
    etcd_members: Vec<Server<EtcdMemberClient>>,
    readiness: Arc<Readiness>,
    may_write: AtomicBool,
    state: Mutex<ProbeState>,
}

#[derive(Debug)]
struct ProbeState {
    test: JobTest,
    /// By job, program and node: the misses in a row, and when the first of them began.
    misses: BTreeMap<(Job, NodeProgram, Option<NodeName>), (u64, Instant)>,
    /// When the test last found that its objects are missing or denied.
    not_set_up_at: Option<Instant>,
}

#[derive(Debug)]
enum JobTest {
    Clients(ClientsTest),
    Tokens(TokenTest),
    Workload(WorkloadTest),
}

impl JobsProbe {
    pub(super) fn new(kind: ProbeKind, cluster: &ClusterClients, readiness: Arc<Readiness>) -> JobsProbe {
        let test = match kind {
            ProbeKind::TokenJob => {
                JobTest::Tokens(TokenTest::new(cluster.config.threshold_overrides.value_as_duration(&TOKEN_LIFETIME)))
            }
            ProbeKind::WorkloadJobs => JobTest::Workload(WorkloadTest::default()),
            _ => JobTest::Clients(ClientsTest::default()),
        };
        let nodes = || cluster.nodes.iter();
        JobsProbe {
            apiservers: nodes().filter_map(|(name, node)| Some((name.clone(), node.apiserver.clone()?))).collect(),
            etcd_members: nodes().filter_map(|(name, node)| Some((name.clone(), node.etcd_member.clone()?))).collect(),
            readiness,
            may_write: AtomicBool::new(false),
            state: Mutex::new(ProbeState { test, misses: BTreeMap::new(), not_set_up_at: None }),
        }
    }

    pub(super) fn allow_writes(&self) {
        self.may_write.store(true, Ordering::Relaxed);
    }

    pub(super) async fn probe(&self, kind: ProbeKind) -> ProbeOutcome {
        let state = &mut *self.state.lock().await;
        let servers = self.readiness.wait(StallExcludingInstant::now(), READINESS_TIMEOUT).await;
        let ready =
            Vec::from_iter(self.apiservers.iter().filter(|(name, _)| servers.is_apiserver_ready(name)).cloned());
        if ready.is_empty() {
            state.misses.clear();
            return servers.failure();
        }
        let started_at = Instant::now();
        let may_write = self.may_write.load(Ordering::Relaxed);
        let may_try = may_write && state.not_set_up_at.is_none_or(|at| at.elapsed() >= RBAC_DENIAL_RETRY_DELAY);
        let results = match &mut state.test {
            JobTest::Clients(test) => {
                let members = self.etcd_members.iter().filter(|(name, _)| servers.is_etcd_responding(name));
                Some(test.run(&ready, members.cloned().collect()).await)
            }
            JobTest::Tokens(test) if may_try => test.run(&ready).await,
            JobTest::Workload(test) if may_try => test.run(&ready).await,
            JobTest::Tokens(_) | JobTest::Workload(_) => None,
        };
        if may_try && results.is_none() {
            state.not_set_up_at = Some(started_at);
        }
        let mut results = match results {
            Some(results) => results,
            None => untested_jobs(kind, may_write, &ready).await,
        };
        let has_timed_out = |miss: &JobMiss| matches!(miss.failure, Some(ProbeFailure::Timeout(_)));
        if results.iter().filter_map(JobResult::miss).any(has_timed_out)
            && scheduling_delay::max_request_delay_since(started_at) >= MAX_OWN_DELAY
        {
            return ProbeOutcome::Unknown(UnknownStateCause::DefibOverloaded);
        }
        state.count_misses(&mut results, started_at);
        ProbeOutcome::Succeeded(ProbeData::Jobs(results))
    }
}

impl ProbeState {
    fn count_misses(&mut self, results: &mut [JobResult], started_at: Instant) {
        let earlier = std::mem::take(&mut self.misses);
        for result in results {
            let JobOutcome::Missed(miss) = &mut result.outcome else { continue };
            let key = (result.job, result.program, result.node.clone());
            let (count, since) = earlier.get(&key).map_or((1, started_at), |(count, since)| (count + 1, *since));
            (miss.count, miss.age) = (miss.count.max(count), miss.age.max(since.elapsed()));
            self.misses.insert(key, (count, since));
        }
    }
}

/// Returns the results of a probe whose test cannot run. Pending pods may still show that the scheduler fails.
async fn untested_jobs(kind: ProbeKind, may_write: bool, ready: &[Server]) -> Vec<JobResult> {
    let untested = if may_write { JobOutcome::NotSetUp } else { JobOutcome::NotTested(NEEDS_DAEMON.to_owned()) };
    let mut results = Vec::new();
    for &job in Job::ALL.iter().filter(|job| job.probe() == kind) {
        let miss = match ready.first() {
            Some((_, client)) if job == Job::Schedule => pending_pods::find_ignored_pod(client).await,
            _ => None,
        };
        results.push(JobResult::new(job, None, miss.map_or(untested.clone(), JobOutcome::Missed)));
    }
    results
}

/// Why a request did not succeed.
#[derive(Debug)]
enum RequestError {
    NoResponse(ProbeError),
    /// The status, and the server's explanation.
    Refused(u16, String),
}

impl From<ProbeError> for RequestError {
    fn from(error: ProbeError) -> RequestError {
        RequestError::NoResponse(error)
    }
}

impl std::fmt::Display for RequestError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            RequestError::NoResponse(error) => error.fmt(f),
            RequestError::Refused(status, message) => write!(f, "status {status} \"{message}\""),
        }
    }
}

impl RequestError {
    fn from_response(response: &ApiServerResponse) -> RequestError {
        #[derive(Deserialize)]
        struct Status {
            message: String,
        }
        let status = serde_json::from_str::<Status>(&response.body).ok();
        let message = status.as_ref().map_or(&response.body, |status| &status.message);
        RequestError::Refused(response.status, mask_secrets_and_shorten(message))
    }

    /// A server that does not serve the whole API also responds with 404, but names no object.
    fn is_object_missing(&self) -> bool {
        matches!(self, RequestError::Refused(404, message) if message.contains(JOB_OBJECT_NAME))
    }

    /// Whether a read shows that defib lacks the object or the right to use it.
    fn is_missing_or_forbidden(&self) -> bool {
        self.is_object_missing() || matches!(self, RequestError::Refused(403, _))
    }

    /// `request` is the subject of the clause. A failure of defib itself says nothing about the job.
    fn into_outcome(self, request: &str) -> JobOutcome {
        let detail = format!("{request} failed ({self})");
        match self {
            RequestError::NoResponse(ProbeError::ServerStateUnknown(_)) => JobOutcome::NotTested(detail),
            RequestError::NoResponse(ProbeError::ServerFailed(failure)) => {
                JobOutcome::Missed(JobMiss { detail, failure: Some(failure), ..JobMiss::default() })
            }
            RequestError::Refused(..) => missed(detail),
        }
    }
}

fn missed(detail: String) -> JobOutcome {
    JobOutcome::Missed(JobMiss { detail, ..JobMiss::default() })
}

fn parse_object<T: DeserializeOwned>(response: &ApiServerResponse) -> Result<T, RequestError> {
    if !(200..300).contains(&response.status) {
        return Err(RequestError::from_response(response));
    }
    let malformed = || ProbeError::from(ProbeFailure::MalformedResponse("expected a Kubernetes object".to_owned()));
    serde_json::from_str(&response.body).map_err(|_| malformed().into())
}

/// Runs a request on all servers at once, and returns the results by node.
async fn on_each<Client, T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    servers: &[Server<Client>],
    request: impl Fn(&NodeName, Arc<Client>) -> F,
) -> BTreeMap<NodeName, T> {
    let mut tasks = tokio::task::JoinSet::new();
    for (name, client) in servers {
        let response = request(name, Arc::clone(client));
        let name = name.clone();
        tasks.spawn(async move { (name, response.await) });
    }
    tasks.join_all().await.into_iter().collect()
}
