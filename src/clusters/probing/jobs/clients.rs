//! Opens a new connection to each server, and reads each API server's aggregated discovery over it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use defib_engine::observation::{Job, JobOutcome, JobResult, NodeName, NodeProgram};
use defib_engine::reason::join_with_and;
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::StallExcludingInstant;
use hyper::header::{HeaderValue, IF_NONE_MATCH};
use serde::Deserialize;

use super::{RequestError, Server, missed, on_each, parse_object};
use crate::client::etcd::EtcdMemberClient;
use crate::client::kubernetes::{ApiRequest, ApiServerClient, ApiServerConnection};

const TIMEOUT: Duration = Duration::from_secs(4);
const AGGREGATED_DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,\
                                    application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList";
/// A custom resource takes about 500 bytes. The document is sent again only when it has changed.
const DISCOVERY_BYTES_MAX: usize = 8 * 1024 * 1024;
const MAX_NAMED_SERVICES: usize = 3;

#[derive(Debug, Default)]
pub(super) struct ClientsTest {
    discoveries: BTreeMap<NodeName, Discovery>,
}

/// What a server's last discovery document said.
#[derive(Clone, Debug, Default)]
struct Discovery {
    etag: Option<HeaderValue>,
    /// The names of their APIService objects.
    stale_versions: Vec<String>,
}

#[derive(Deserialize)]
struct GroupList {
    items: Vec<Group>,
}

#[derive(Deserialize)]
struct Group {
    metadata: GroupName,
    #[serde(default)]
    versions: Vec<GroupVersion>,
}

#[derive(Deserialize)]
struct GroupName {
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
struct GroupVersion {
    version: String,
    #[serde(default)]
    freshness: String,
}

impl ClientsTest {
    pub(super) async fn run(&mut self, ready: &[Server], members: Vec<Server<EtcdMemberClient>>) -> Vec<JobResult> {
        let known = |node: &NodeName| self.discoveries.get(node).cloned().unwrap_or_default();
        let (apiservers, members) = tokio::join!(
            on_each(ready, |node, client| test_apiserver(node.clone(), client, known(node))),
            on_each(&members, |_, client| async move {
                let started_at = Instant::now();
                match client.status_over_new_connection(TIMEOUT).await {
                    Ok(()) => JobOutcome::Done(started_at.elapsed()),
                    Err(error) => RequestError::from(error).into_outcome("a new connection to etcd"),
                }
            })
        );
        let mut results = Vec::new();
        for (node, (own_results, discovery)) in apiservers {
            results.extend(own_results);
            self.discoveries.insert(node, discovery);
        }
        let of_member = |(node, outcome)| JobResult {
            job: Job::AcceptClients,
            program: NodeProgram::Etcd,
            node: Some(node),
            outcome,
        };
        results.extend(members.into_iter().map(of_member));
        results
    }
}

async fn test_apiserver(
    node: NodeName,
    client: Arc<ApiServerClient>,
    mut discovery: Discovery,
) -> (Vec<JobResult>, Discovery) {
    let result = |job, outcome| JobResult::new(job, Some(&node), outcome);
    let started_at = Instant::now();
    let connection = match client.connect_uncached(StallExcludingInstant::now() + TIMEOUT).await {
        Ok(connection) => connection.with_body_limit(DISCOVERY_BYTES_MAX),
        Err(error) => {
            let outcome = RequestError::from(error).into_outcome("a new connection to the API server");
            return (vec![result(Job::AcceptClients, outcome)], discovery);
        }
    };
    let connected = result(Job::AcceptClients, JobOutcome::Done(started_at.elapsed()));
    let started_at = Instant::now();
    let served = match discovery.refresh(connection).await {
        Ok(()) if discovery.stale_versions.is_empty() => JobOutcome::Done(started_at.elapsed()),
        Ok(()) => missed(describe_stale_versions(&discovery.stale_versions)),
        // Kubernetes 1.26 and older have no aggregated discovery, and a role may forbid it.
        Err(error @ RequestError::Refused(401 | 403 | 404 | 406, _)) => {
            JobOutcome::NotTested(format!("defib cannot read aggregated discovery ({error})"))
        }
        Err(error) => error.into_outcome("the request for the list of APIs"),
    };
    (vec![connected, result(Job::ServeApis, served)], discovery)
}

impl Discovery {
    async fn refresh(&mut self, mut connection: ApiServerConnection) -> Result<(), RequestError> {
        let headers = self.etag.iter().map(|etag| (IF_NONE_MATCH, etag.clone())).collect();
        let request = ApiRequest { accept: AGGREGATED_DISCOVERY, headers, ..ApiRequest::get("/apis") };
        let response = connection.send(request, StallExcludingInstant::now() + TIMEOUT).await?;
        if response.status == 304 {
            return Ok(());
        }
        let mut stale_versions = Vec::new();
        for Group { metadata, versions } in parse_object::<GroupList>(&response)?.items {
            let stale = versions.iter().filter(|version| version.freshness == "Stale");
            stale_versions
                .extend(stale.map(|stale| sanitize_server_text(&format!("{}.{}", stale.version, metadata.name))));
        }
        *self = Discovery { etag: connection.etag.take(), stale_versions };
        Ok(())
    }
}

fn describe_stale_versions(names: &[String]) -> String {
    match names {
        [only] => format!("the APIService {only} does not respond"),
        _ if names.len() <= MAX_NAMED_SERVICES => format!("the APIServices {} do not respond", join_with_and(names)),
        _ => format!("{} APIServices do not respond, such as {}", names.len(), names[..MAX_NAMED_SERVICES].join(", ")),
    }
}
