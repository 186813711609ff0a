//! Cluster API's objects of one cluster, read from the management cluster: its Cluster, and one list of its
//! control-plane Machines for all nodes.
//!
//! The nodes' probes share an answer, and wait for each other, so one request at most is under way. Not here: what the
//! objects say (`objects`), and for how long that counts (the engine).

mod objects;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::time::{self, Duration};

use defib_base::awake_time::{AwakeInstant, timeout_at};
use defib_engine::observation::{ClusterApiState, ProbeFailure, UnknownCause};
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use super::credential::Credential;
use super::kept::Kept;
use super::kubeconfig::Server;
use super::kubernetes::{self, Answer, Connection};
use super::{Trouble, detail, named};
use objects::{Cluster, Machines};

/// The versions of `cluster.x-k8s.io` that defib reads. Cluster API serves the first from 1.11 on.
const VERSIONS: [&str; 2] = ["v1beta2", "v1beta1"];
/// An answer serves the scheduled probes of all nodes for this long: a little less than their interval.
const SERVES: Duration = Duration::from_secs(9);
/// The probes before an action are sent together, and share an answer that is at most this old.
const SERVES_CLOSELY: Duration = Duration::from_millis(500);
/// The limit of an answer. A Machine with all its conditions and managed fields has some 10 KiB.
const BODY_BYTES_MAX: usize = 1024 * 1024;

/// One cluster's place in a management cluster.
#[derive(Debug)]
pub struct Management {
    credential: Kept,
    namespace: String,
    name: String,
    state: Mutex<State>,
}

/// The result of one reading.
type Objects = Result<(Cluster, Machines), Trouble>;

#[derive(Debug, Default)]
struct State {
    connection: Option<Connection>,
    /// The place in [`VERSIONS`] of the version that is asked first.
    version: usize,
    /// The last result, and when it came.
    last: Option<(time::Instant, Objects)>,
}

impl Management {
    /// Nothing is opened or dialled yet.
    #[must_use]
    pub fn new(config: &defib_config::ClusterApiConfig) -> Management {
        let credential = Kept::new(Credential::with_server(&config.management));
        Management {
            credential,
            namespace: config.namespace.clone(),
            name: config.name.clone(),
            state: Mutex::default(),
        }
    }

    /// The marks on the Machine with this node's name or address. `closely`: the answer of the last round will not do.
    ///
    /// # Errors
    /// [`Trouble`] with the management cluster.
    pub async fn marks(
        &self,
        node: (&str, IpAddr),
        closely: bool,
        deadline: Duration,
    ) -> Result<ClusterApiState, Trouble> {
        let until = AwakeInstant::now() + deadline;
        let mut state = self.state.lock().await;
        let serves = if closely { SERVES_CLOSELY } else { SERVES };
        let last = match state.last.take().filter(|(at, _)| at.elapsed() < serves) {
            Some(last) => last,
            None => {
                let read = self.read(&mut state, until).await;
                (time::Instant::now(), read)
            }
        };
        let (_, read) = state.last.insert(last);
        let now = time::SystemTime::now();
        read.as_ref().map(|(cluster, machines)| objects::marks(cluster, machines, node, now)).map_err(Clone::clone)
    }

    async fn read(&self, state: &mut State, until: AwakeInstant) -> Objects {
        let Management { namespace, name, .. } = self;
        for _ in VERSIONS {
            let folder = format!("/apis/cluster.x-k8s.io/{}/namespaces/{namespace}", VERSIONS[state.version]);
            let cluster = self.get(state, &format!("{folder}/clusters/{name}"), until).await?;
            if cluster.status == 404 {
                state.version = (state.version + 1) % VERSIONS.len();
                continue;
            }
            let cluster = parsed(cluster)?;
            let labels = format!("cluster.x-k8s.io%2Fcluster-name%3D{name},cluster.x-k8s.io%2Fcontrol-plane");
            let machines = self.get(state, &format!("{folder}/machines?labelSelector={labels}"), until).await?;
            return Ok((cluster, parsed(machines)?));
        }
        let detail = format!("the management cluster has no Cluster {name} in the namespace {namespace}");
        Err(ProbeFailure::Status { code: 404, detail }.into())
    }

    /// Asks over the kept connection. If the server has closed that, a new one replaces it.
    async fn get(&self, state: &mut State, path: &str, until: AwakeInstant) -> Result<Answer, Trouble> {
        let access = self.credential.access(until).await?;
        if let Some(mut kept) = state.connection.take().filter(|kept| kept.serves(&access)) {
            match kept.get(path, until).await {
                Err(Trouble::Failed(ProbeFailure::Reset)) => {}
                answer => {
                    state.connection = Some(kept).filter(|_| answer.is_ok());
                    return answer?.authorized();
                }
            }
        }
        let own_side = |text: String| Trouble::Unknown(UnknownCause::LocalError(text));
        let endpoints = self.credential.look(until).await.holds.endpoints;
        let server = endpoints.first().and_then(|url| Server::of(url));
        let Server { host, port } = server.ok_or_else(|| own_side("the kubeconfig names no server".to_owned()))?;
        let addresses = match timeout_at(until, named::addresses(&host, port)).await {
            Ok(found) => found.map_err(|error| own_side(format!("cannot resolve {host}: {error}")))?,
            Err(_) => return Err(own_side(format!("cannot resolve {host} in time"))),
        };
        let mut connection = kubernetes::open_named(&host, &addresses, access, until).await?.reading(BODY_BYTES_MAX);
        let answer = connection.get(path, until).await?;
        state.connection = Some(connection);
        answer.authorized()
    }
}

fn parsed<T: DeserializeOwned>(answer: Answer) -> Result<T, Trouble> {
    if answer.status != 200 {
        return Err(answer.into_failure().into());
    }
    serde_json::from_str(&answer.body).map_err(|error| ProbeFailure::Malformed(detail(&error.to_string())).into())
}
