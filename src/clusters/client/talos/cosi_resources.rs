//! Reads single resources of a machine's state by ID, through Talos's COSI API. defib never writes them.
//!
//! A resource has a namespace, a type, an ID and a protobuf spec. [`CosiResource`] defines these for each resource that
//! defib reads. [`CosiReadError`] distinguishes the reasons for a missing resource: it does not exist, defib may
//! not read it or this Talos version does not know its type, or the machine did not respond.

use std::time::Duration;

use defib_engine::observation::{LifecycleStage, ProbeFailure, UnknownStateCause};
use defib_engine::time::UnixMs;
use prost::Message;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

use super::transport::TalosTransport;
use super::wire::state::state_client::StateClient;
use super::wire::state::{GetRequest, MachineType, Resource};
pub use super::wire::state::{
    HostnameStatus, LocalMember, MachineStage, MachineStatus, NodeAddresses, ServiceStatus, SystemInformation,
    VolumeStatus,
};
use super::{ProbeError, TalosClient, sanitize_server_text};
use crate::client::grpc_connection::classify_grpc_status;

/// Maximum size of a resource. The ones used here take less than a tenth of it.
const RESOURCE_BYTES_MAX: usize = 256 * 1024;

/// With this header, Talos answers a role below `os:admin` with a sensitive resource whose values are [`REDACTED`],
/// instead of a denial.
const ACCEPT_REDACTION: (&str, &str) = ("x-talos-dev-redact", "accept");
pub(crate) const REDACTED: &str = "REDACTED";
/// The namespace and the type of the kubelet's view of each static pod.
pub(crate) const STATIC_POD_STATUS: (&str, &str) = ("k8s", "StaticPodStatuses.kubernetes.talos.dev");

/// A COSI resource type, implemented by the protobuf message of its spec.
pub trait CosiResource: Message + Default {
    /// The COSI namespace.
    const NAMESPACE: &'static str;
    /// The type name, as Talos spells it.
    const TYPE: &'static str;
}

/// A singleton with the ID `machine`.
impl CosiResource for MachineStatus {
    const NAMESPACE: &'static str = "runtime";
    const TYPE: &'static str = "MachineStatuses.runtime.talos.dev";
}

/// A singleton with the ID `hostname`.
impl CosiResource for HostnameStatus {
    const NAMESPACE: &'static str = "network";
    const TYPE: &'static str = "HostnameStatuses.net.talos.dev";
}

/// The resource with the ID `current` lists all of the machine's current addresses.
impl CosiResource for NodeAddresses {
    const NAMESPACE: &'static str = "network";
    const TYPE: &'static str = "NodeAddresses.net.talos.dev";
}

/// One for each address, with the ID `LINK/ADDRESS/PREFIX`. defib needs none of its fields.
#[derive(Clone, PartialEq, Message)]
pub struct AddressStatus {}

impl CosiResource for AddressStatus {
    const NAMESPACE: &'static str = "network";
    const TYPE: &'static str = "AddressStatuses.net.talos.dev";
}

/// A singleton with the ID `local`. It exists only while Talos considers its etcd healthy.
impl CosiResource for LocalMember {
    const NAMESPACE: &'static str = "etcd";
    const TYPE: &'static str = "EtcdMembers.etcd.talos.dev";
}

/// One for each service that was ever started, by the service's id.
impl CosiResource for ServiceStatus {
    const NAMESPACE: &'static str = "runtime";
    const TYPE: &'static str = "Services.v1alpha1.talos.dev";
}

/// A singleton with the ID `systeminformation`.
impl CosiResource for SystemInformation {
    const NAMESPACE: &'static str = "hardware";
    const TYPE: &'static str = "SystemInformations.hardware.talos.dev";
}

/// One for each volume: `EPHEMERAL`, `ETCD`, …
impl CosiResource for VolumeStatus {
    const NAMESPACE: &'static str = "runtime";
    const TYPE: &'static str = "VolumeStatuses.block.talos.dev";
}

/// A singleton with the ID `machine-type`.
impl CosiResource for MachineType {
    const NAMESPACE: &'static str = "config";
    const TYPE: &'static str = "MachineTypes.config.talos.dev";
}

/// Why a resource was not read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CosiReadError {
    /// The machine answered, and has no such resource now.
    #[error("Talos resource not found: {0}")]
    NotFound(String),
    /// defib's role may not read the resource, or this Talos version does not know its type. Both have the same code.
    #[error("Talos denied access to the resource: {0}")]
    DeniedOrUnknownType(String),
    /// The server does not implement the COSI state API.
    #[error("Talos does not support the resource API: {0}")]
    Unimplemented(String),
    /// There was no response, or it could not be decoded.
    #[error("{0}")]
    RequestFailed(ProbeError),
}

impl From<ProbeError> for CosiReadError {
    fn from(error: ProbeError) -> CosiReadError {
        const NOT_FOUND: i32 = Code::NotFound as i32;
        const UNIMPLEMENTED: i32 = Code::Unimplemented as i32;
        match error {
            ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(text)) => {
                CosiReadError::DeniedOrUnknownType(text)
            }
            ProbeError::ServerFailed(ProbeFailure::ErrorStatus { code, detail }) if i32::from(code) == NOT_FOUND => {
                CosiReadError::NotFound(detail)
            }
            ProbeError::ServerFailed(ProbeFailure::ErrorStatus { code, detail })
                if i32::from(code) == UNIMPLEMENTED =>
            {
                CosiReadError::Unimplemented(detail)
            }
            error => CosiReadError::RequestFailed(error),
        }
    }
}

impl From<CosiReadError> for ProbeError {
    fn from(error: CosiReadError) -> ProbeError {
        let status = |code: Code, detail| ProbeFailure::ErrorStatus {
            code: u16::try_from(code as i32).unwrap_or(u16::MAX),
            detail,
        };
        match error {
            CosiReadError::NotFound(text) => status(Code::NotFound, text).into(),
            CosiReadError::Unimplemented(text) => status(Code::Unimplemented, text).into(),
            CosiReadError::DeniedOrUnknownType(text) => {
                ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(text))
            }
            CosiReadError::RequestFailed(error) => error,
        }
    }
}

impl TalosClient {
    /// Reads the machine's current resource with this ID.
    ///
    /// # Errors
    /// [`CosiReadError`].
    pub async fn read_cosi_resource<R: CosiResource>(&self, id: &str, timeout: Duration) -> Result<R, CosiReadError> {
        decode_spec(self.query_with_transport(timeout, |transport| fetch_resource_spec::<R>(transport, id)).await?)
    }

    /// Returns the machine's stage as Talos names it, such as `running` or `shutting down`.
    ///
    /// # Errors
    /// [`CosiReadError`].
    pub async fn lifecycle_stage(&self, timeout: Duration) -> Result<LifecycleStage, CosiReadError> {
        self.read_cosi_resource::<MachineStatus>("machine", timeout)
            .await
            .map(|status| to_lifecycle_stage(status.stage))
    }

    /// Returns whether the machine's type is `controlplane`, and neither `worker` nor the obsolete `init`.
    pub async fn has_type_controlplane(&self, timeout: Duration) -> Result<bool, CosiReadError> {
        const CONTROL_PLANE: i32 = 2;
        Ok(self.read_cosi_resource::<MachineType>("machine-type", timeout).await?.machine_type == CONTROL_PLANE)
    }

    /// Returns the manifest of a static pod as YAML, and when Talos last changed it.
    pub(crate) async fn static_pod(&self, name: &str, timeout: Duration) -> Result<(String, UnixMs), ProbeError> {
        self.resource_yaml(["k8s", "StaticPods.kubernetes.talos.dev", name], timeout).await
    }

    /// Returns the spec of the resource with this namespace, type and ID, and when it last changed.
    pub(crate) async fn resource_yaml(
        &self,
        name: [&str; 3],
        timeout: Duration,
    ) -> Result<(String, UnixMs), ProbeError> {
        let fetch = |transport| fetch_resource(transport, name);
        let resource = self.query_with_transport(timeout, fetch).await?.unwrap_or_default();
        let updated_at = resource.metadata.and_then(|metadata| metadata.updated).unwrap_or_default();
        Ok((resource.spec.unwrap_or_default().yaml_spec, UnixMs(updated_at.seconds.saturating_mul(1_000))))
    }

    /// Returns the machine's firmware UUID in lower case. Hypervisors identify their virtual machines by it.
    ///
    /// # Errors
    /// [`CosiReadError`].
    pub async fn system_uuid(&self, timeout: Duration) -> Result<String, CosiReadError> {
        let system = self.read_cosi_resource::<SystemInformation>(SYSTEM_INFO_ID, timeout).await?;
        Ok(system.uuid.to_ascii_lowercase())
    }
}

/// The id of the only [`SystemInformation`].
pub(super) const SYSTEM_INFO_ID: &str = "systeminformation";

/// Fetches the encoded spec of a resource. Returns `None` if the response has no spec.
pub(super) async fn fetch_resource_spec<R: CosiResource>(
    transport: TalosTransport,
    id: &str,
) -> Result<Option<Vec<u8>>, Status> {
    let resource = fetch_resource(transport, [R::NAMESPACE, R::TYPE, id]).await?;
    Ok(resource.and_then(|resource| resource.spec).map(|spec| spec.proto_spec))
}

pub(super) async fn fetch_resource(
    transport: TalosTransport,
    [namespace, type_name, id]: [&str; 3],
) -> Result<Option<Resource>, Status> {
    let mut client = StateClient::new(transport).max_decoding_message_size(RESOURCE_BYTES_MAX);
    let request = GetRequest { namespace: namespace.to_owned(), r#type: type_name.to_owned(), id: id.to_owned() };
    let mut request = Request::new(request);
    request.metadata_mut().insert(ACCEPT_REDACTION.0, MetadataValue::from_static(ACCEPT_REDACTION.1));
    Ok(client.get(request).await?.into_inner().resource)
}

/// Decodes the result of `fetch_resource_spec`.
pub(super) fn decode_resource_spec<R: CosiResource>(
    response: Result<Option<Vec<u8>>, Status>,
) -> Result<R, CosiReadError> {
    decode_spec(response.map_err(|status| classify_grpc_status(&status))?)
}

fn decode_spec<R: CosiResource>(spec: Option<Vec<u8>>) -> Result<R, CosiReadError> {
    // A message with only default values is encoded as zero bytes, but it still exists.
    let Some(spec) = spec else {
        return Err(CosiReadError::RequestFailed(
            ProbeFailure::ProtocolViolation(format!("{} has no spec", R::TYPE)).into(),
        ));
    };
    let malformed = |error: prost::DecodeError| {
        ProbeFailure::MalformedResponse(sanitize_server_text(&format!("{}: {error}", R::TYPE)))
    };
    R::decode(&spec[..]).map_err(|error| CosiReadError::RequestFailed(malformed(error).into()))
}

/// Translates a Talos stage. Newer Talos versions may have stages that defib does not know.
fn to_lifecycle_stage(number: i32) -> LifecycleStage {
    match MachineStage::try_from(number) {
        Ok(MachineStage::Unknown) => LifecycleStage::Other("unknown".to_owned()),
        Ok(MachineStage::Booting) => LifecycleStage::Booting,
        Ok(MachineStage::Installing) => LifecycleStage::Installing,
        Ok(MachineStage::Maintenance) => LifecycleStage::Maintenance,
        Ok(MachineStage::Running) => LifecycleStage::Running,
        Ok(MachineStage::Rebooting) => LifecycleStage::Rebooting,
        Ok(MachineStage::ShuttingDown) => LifecycleStage::ShuttingDown,
        Ok(MachineStage::Resetting) => LifecycleStage::Resetting,
        Ok(MachineStage::Upgrading) => LifecycleStage::Upgrading,
        Err(_) => LifecycleStage::Other(format!("unknown ({number})")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::classify_grpc_code;
    use super::*;

    /// Decodes hexadecimal bytes that Talos 1.13.9 produced.
    fn decode_hex<R: CosiResource>(hex: &str) -> R {
        let digits: Vec<u8> = hex.chars().map(|digit| u8::try_from(digit.to_digit(16).unwrap()).unwrap()).collect();
        decode_spec(Some(digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect())).unwrap()
    }

    #[test]
    fn decodes_resources_encoded_by_talos() {
        let status: MachineStatus =
            decode_hex("0804122612240a096e6f6465526561647912176e6f6465202263703122206973206e6f74207265616479");
        let conditions = &status.status.as_ref().unwrap().unmet_conditions;
        assert_eq!(to_lifecycle_stage(status.stage), LifecycleStage::Running);
        assert_eq!((&conditions[0].name[..], &conditions[0].reason[..]), ("nodeReady", "node \"cp1\" is not ready"));
        let member: LocalMember = decode_hex("0a1030303030303030303532633064336339");
        assert_eq!(u64::from_str_radix(&member.member_id, 16), Ok(0x52c0_d3c9));
        let kubelet: ServiceStatus = decode_hex("08011001");
        assert_eq!((kubelet.running, kubelet.healthy, kubelet.unknown), (true, true, false));
    }

    #[test]
    fn unknown_stage_is_named_by_number() {
        let names: Vec<String> = (0..=9).map(|number| to_lifecycle_stage(number).to_string()).collect();
        let known = ["unknown", "booting", "installing", "maintenance", "running", "rebooting", "shutting down"];
        assert_eq!(names[..7], known);
        assert_eq!(names[7..], ["resetting", "upgrading", "unknown (9)"]);
    }

    #[test]
    fn read_errors_are_classified_and_round_trip() {
        let cases = [
            (Code::NotFound, r#"resource MachineStatuses.runtime.talos.dev(runtime/machine@undefined) doesn't exist"#),
            (Code::PermissionDenied, r#"resource type "X" is not supported"#),
            (Code::Unimplemented, "unknown service cosi.resource.State"),
            (Code::Unavailable, "error reading from server: EOF"),
        ];
        let errors = cases.map(|(code, text)| CosiReadError::from(classify_grpc_code(code, text)));
        assert!(matches!(
            &errors,
            [
                CosiReadError::NotFound(_),
                CosiReadError::DeniedOrUnknownType(_),
                CosiReadError::Unimplemented(_),
                CosiReadError::RequestFailed(_)
            ]
        ));
        for (error, (code, text)) in errors.into_iter().zip(cases) {
            assert_eq!(ProbeError::from(error), classify_grpc_code(code, text));
        }
    }

    #[test]
    fn missing_spec_is_an_error_but_empty_spec_is_valid() {
        assert!(matches!(
            decode_spec::<ServiceStatus>(None),
            Err(CosiReadError::RequestFailed(ProbeError::ServerFailed(ProbeFailure::ProtocolViolation(_))))
        ));
        assert_eq!(decode_spec::<ServiceStatus>(Some(Vec::new())), Ok(ServiceStatus::default()));
        let truncated = decode_spec::<LocalMember>(Some(vec![0x0a, 0x10, 0x30]));
        assert!(matches!(
            truncated,
            Err(CosiReadError::RequestFailed(ProbeError::ServerFailed(ProbeFailure::MalformedResponse(_))))
        ));
    }
}
