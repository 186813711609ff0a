//! Lists a node's pods and containers from its real containerd, in the format of Talos's CRI inspector
//! (internal/pkg/containers/cri): ready sandboxes, each with its containers, including exited ones.
//!
//! Only a sandbox's row has the pod UID. There is no timeout except the caller's, so a frozen containerd is waited for.
//! Does not report network namespaces or Talos's own containers.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::proto::cri_runtime::runtime_service_client::RuntimeServiceClient;
use super::proto::cri_runtime::{
    Container, ContainerStatusRequest, ListContainersRequest, ListPodSandboxRequest, PodSandbox, PodSandboxState,
    PodSandboxStatusRequest, StopContainerRequest,
};
use super::proto::{ContainerDriver, ContainerInfo, grpc_health};

/// The time between SIGTERM and SIGKILL, as in Talos.
const STOP_GRACE_PERIOD_S: i64 = 10;
/// The number of characters of a container's ID that appear in its name.
const SHORT_ID_CHARS: usize = 12;
/// The containerd namespace of Kubernetes pods.
const CRI_NAMESPACE: &str = "k8s.io";

/// The process details in containerd's verbose status.
#[derive(Default, Deserialize)]
#[serde(default)]
struct CriProcessInfo {
    pid: u32,
}

/// Returns whether a call targets pods. Rejects invalid namespaces with Talos's error messages.
pub(super) fn targets_kubernetes_pods(namespace: &str, driver: ContainerDriver) -> Result<bool, Status> {
    match (namespace, driver) {
        ("", _) => Err(Status::invalid_argument("namespace can't be empty")),
        (CRI_NAMESPACE, ContainerDriver::Cri) => Ok(true),
        (_, ContainerDriver::Cri) => Err(Status::unknown("CRI inspector is supported only for K8s namespace")),
        (_, ContainerDriver::Containerd) => Ok(false),
    }
}

/// Lists the ready sandboxes, each followed by its containers, in containerd's order.
pub(super) async fn list_containers(socket: &Path) -> Result<Vec<ContainerInfo>, Status> {
    let mut client = RuntimeServiceClient::new(connect(socket).await?);
    let sandboxes = client.list_pod_sandbox(ListPodSandboxRequest {}).await?.into_inner().items;
    let containers = client.list_containers(ListContainersRequest {}).await?.into_inner().containers;
    let mut entries = Vec::new();
    for sandbox in sandboxes.into_iter().filter(|sandbox| sandbox.state() == PodSandboxState::SandboxReady) {
        let request = PodSandboxStatusRequest { pod_sandbox_id: sandbox.id.clone(), verbose: true };
        let info = client.pod_sandbox_status(request).await.map_err(not_found_to_unknown)?.into_inner().info;
        let pod = sandbox_row(&sandbox, parse_pid(&info));
        let id = pod.id.clone();
        entries.push(pod);
        for container in containers.iter().filter(|container| container.pod_sandbox_id == sandbox.id) {
            let request = ContainerStatusRequest { container_id: container.id.clone(), verbose: true };
            let info = client.container_status(request).await.map_err(not_found_to_unknown)?.into_inner().info;
            entries.push(container_row(container, &id, parse_pid(&info)));
        }
    }
    Ok(entries)
}

/// Stops the container with this name (`namespace/pod:name[:short-id]`), with Talos's grace period.
pub(super) async fn stop_container(socket: &Path, name: &str) -> Result<(), Status> {
    if !name.contains(':') {
        return Err(Status::unimplemented(
            "the lab's machined stops containers, not whole pods: name one as `talosctl containers -k` does",
        ));
    }
    let mut client = RuntimeServiceClient::new(connect(socket).await?);
    let container_id = find_container(&mut client, name).await?.id;
    client.stop_container(StopContainerRequest { container_id, timeout: STOP_GRACE_PERIOD_S }).await.map(drop)
}

/// Returns the runtime's log file of the container with this name (`namespace/pod:name[:short-id]`), even if it has
/// exited.
pub(super) async fn container_log_file(socket: &Path, name: &str) -> Result<PathBuf, Status> {
    let mut client = RuntimeServiceClient::new(connect(socket).await?);
    let container_id = find_container(&mut client, name).await?.id;
    let request = ContainerStatusRequest { container_id, verbose: false };
    let status =
        client.container_status(request).await.map_err(not_found_to_unknown)?.into_inner().status.unwrap_or_default();
    Ok(PathBuf::from(status.log_path))
}

/// Finds the container with this name. Without a short ID, picks the first one with the name, even if it has exited.
async fn find_container(client: &mut RuntimeServiceClient<Channel>, name: &str) -> Result<Container, Status> {
    let missing = || Status::unknown(format!("container {name:?} not found"));
    let (pod, rest) = name.split_once(':').ok_or_else(missing)?;
    let (container, short_id) = rest.split_once(':').unwrap_or((rest, ""));
    let listed = client.list_containers(ListContainersRequest {}).await?.into_inner().containers;
    let is_match = |candidate: &Container| {
        pod_name(candidate) == pod
            && container_name(candidate) == container
            && (short_id.is_empty() || candidate.id.contains(short_id))
    };
    listed.into_iter().find(is_match).ok_or_else(missing)
}

/// Checks that containerd reports itself as serving.
pub(super) async fn check_containerd_health(socket: &Path) -> Result<(), Status> {
    let mut client = grpc_health::health_client::HealthClient::new(connect(socket).await?);
    match client.check(grpc_health::HealthCheckRequest {}).await?.into_inner().status() {
        grpc_health::health_check_response::ServingStatus::Serving => Ok(()),
        status => Err(Status::unknown(format!("unexpected serving status: {}", i32::from(status)))),
    }
}

async fn connect(socket: &Path) -> Result<Channel, Status> {
    let endpoint = Endpoint::from_shared(format!("unix://{}", socket.display()));
    let endpoint = endpoint.map_err(|e| Status::internal(e.to_string()))?;
    endpoint.connect().await.map_err(|e| Status::unavailable(format!("containerd does not answer: {e}")))
}

/// An item that was removed after the list call fails the whole call, as in Talos.
fn not_found_to_unknown(status: Status) -> Status {
    if status.code() == Code::NotFound { Status::unknown(status.message()) } else { status }
}

fn sandbox_row(sandbox: &PodSandbox, pid: u32) -> ContainerInfo {
    let metadata = sandbox.metadata.clone().unwrap_or_default();
    let pod = format!("{}/{}", metadata.namespace, metadata.name);
    ContainerInfo {
        namespace: CRI_NAMESPACE.to_owned(),
        id: pod.clone(),
        pid,
        status: sandbox.state().as_str_name().to_owned(),
        pod_id: pod.clone(),
        name: pod,
        internal_id: sandbox.id.clone(),
        uid: metadata.uid,
        ..ContainerInfo::default()
    }
}

fn container_row(container: &Container, pod: &str, pid: u32) -> ContainerInfo {
    let name = container_name(container).to_owned();
    let short = container.id.get(..SHORT_ID_CHARS).unwrap_or(&container.id);
    ContainerInfo {
        namespace: CRI_NAMESPACE.to_owned(),
        id: format!("{pod}:{name}:{short}"),
        image: container.image.clone().unwrap_or_default().image,
        pid,
        status: container.state().as_str_name().to_owned(),
        pod_id: pod.to_owned(),
        name,
        internal_id: container.id.clone(),
        ..ContainerInfo::default()
    }
}

fn container_name(container: &Container) -> &str {
    container.metadata.as_ref().map_or("", |metadata| &metadata.name)
}

fn pod_name(container: &Container) -> String {
    let label = |name: &str| container.labels.get(name).map_or("", String::as_str);
    format!("{}/{}", label("io.kubernetes.pod.namespace"), label("io.kubernetes.pod.name"))
}

fn parse_pid(info: &HashMap<String, String>) -> u32 {
    let text = info.get("info").map_or("{}", String::as_str);
    serde_json::from_str::<CriProcessInfo>(text).unwrap_or_default().pid
}

#[cfg(test)]
mod tests {
    use super::super::proto::cri_runtime::{ContainerMetadata, ContainerState, PodSandboxMetadata};
    use super::*;

    #[test]
    fn only_sandbox_row_has_pod_uid() {
        let metadata = PodSandboxMetadata {
            name: "kube-apiserver-cp1".to_owned(),
            uid: "8f".to_owned(),
            namespace: "kube-system".to_owned(),
            attempt: 0,
        };
        let sandbox = PodSandbox { id: "ab".to_owned(), metadata: Some(metadata), state: 0 };
        let pod = sandbox_row(&sandbox, 7);
        assert_eq!((pod.id.as_str(), pod.name.as_str()), (pod.pod_id.as_str(), "kube-system/kube-apiserver-cp1"));
        assert_eq!((pod.uid.as_str(), pod.status.as_str(), pod.pid), ("8f", "SANDBOX_READY", 7));

        let metadata = ContainerMetadata { name: "kube-apiserver".to_owned(), attempt: 1 };
        let container = Container {
            id: "0123456789abcdef".to_owned(),
            metadata: Some(metadata),
            state: ContainerState::ContainerExited.into(),
            ..Container::default()
        };
        let row = container_row(&container, &pod.id, 0);
        assert_eq!(row.id, "kube-system/kube-apiserver-cp1:kube-apiserver:0123456789ab");
        assert_eq!(
            (row.uid.as_str(), row.name.as_str(), row.status.as_str()),
            ("", "kube-apiserver", "CONTAINER_EXITED")
        );
    }

    #[test]
    fn rejects_other_namespaces_with_talos_messages() {
        let check = |namespace, driver| {
            targets_kubernetes_pods(namespace, driver).map_err(|e| (e.code(), e.message().to_owned()))
        };
        assert_eq!(check(CRI_NAMESPACE, ContainerDriver::Cri), Ok(true));
        assert_eq!(check("system", ContainerDriver::Containerd), Ok(false));
        let empty = (Code::InvalidArgument, "namespace can't be empty".to_owned());
        assert_eq!(check("", ContainerDriver::Cri), Err(empty));
        let unsupported = (Code::Unknown, "CRI inspector is supported only for K8s namespace".to_owned());
        assert_eq!(check("system", ContainerDriver::Cri), Err(unsupported));
    }
}
