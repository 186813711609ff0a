//! Single resources of a machine's state, through Talos's COSI API. defib reads them by name and never writes them.
//!
//! A resource has a namespace, a type, an id, and a message as its content. [`Resource`] gives these for each resource
//! that defib reads. [`ReadError`] distinguishes why there is no resource, because each reason means something else:
//! the resource does not exist, defib may not read it or this Talos does not know it, or the machine did not answer.
//! Any role may read these resources.

use std::time::Duration;

use defib_engine::observation::{ProbeFailure, UnknownCause};
use prost::Message;
use tonic::{Code, Status};

use super::link::Link;
use super::wire::state::GetRequest;
use super::wire::state::state_client::StateClient;
pub use super::wire::state::{
    HostnameStatus, LocalMember, MachineStage, MachineStatus, NodeAddresses, ServiceStatus, SystemInformation,
    VolumeStatus,
};
use super::{Talos, Trouble, detail};
use crate::client::channel::of_status;

/// The limit of a resource; those named here take less than a tenth of it.
const RESOURCE_BYTES_MAX: usize = 256 * 1024;

/// A kind of resource: where Talos keeps it, and the format of its content.
pub trait Resource: Message + Default {
    /// Its namespace.
    const NAMESPACE: &'static str;
    /// Its type, as Talos spells it.
    const TYPE: &'static str;
}

/// The only one is called `machine`.
impl Resource for MachineStatus {
    const NAMESPACE: &'static str = "runtime";
    const TYPE: &'static str = "MachineStatuses.runtime.talos.dev";
}

/// The only one is called `hostname`.
impl Resource for HostnameStatus {
    const NAMESPACE: &'static str = "network";
    const TYPE: &'static str = "HostnameStatuses.net.talos.dev";
}

/// The one called `current` has every address that the machine has now.
impl Resource for NodeAddresses {
    const NAMESPACE: &'static str = "network";
    const TYPE: &'static str = "NodeAddresses.net.talos.dev";
}

/// The only one is called `local`. It exists only while Talos finds its etcd healthy.
impl Resource for LocalMember {
    const NAMESPACE: &'static str = "etcd";
    const TYPE: &'static str = "EtcdMembers.etcd.talos.dev";
}

/// One for each service that was ever started, by the service's id.
impl Resource for ServiceStatus {
    const NAMESPACE: &'static str = "runtime";
    const TYPE: &'static str = "Services.v1alpha1.talos.dev";
}

/// The only one is called `systeminformation`.
impl Resource for SystemInformation {
    const NAMESPACE: &'static str = "hardware";
    const TYPE: &'static str = "SystemInformations.hardware.talos.dev";
}

/// One for each volume: `EPHEMERAL`, `ETCD`, …
impl Resource for VolumeStatus {
    const NAMESPACE: &'static str = "runtime";
    const TYPE: &'static str = "VolumeStatuses.block.talos.dev";
}

/// Why a resource was not read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The machine answered, and has no such resource now.
    #[error("Talos keeps no such resource: {0}")]
    Absent(String),
    /// Our role may not read it, or this Talos does not know its type. Both have the same code.
    #[error("Talos does not let us read it: {0}")]
    Denied(String),
    /// The server does not offer the machine's state at all.
    #[error("Talos offers no state to read: {0}")]
    NotOffered(String),
    /// There is no answer, or it cannot be read.
    #[error("{0}")]
    Trouble(Trouble),
}

impl From<Trouble> for ReadError {
    fn from(trouble: Trouble) -> ReadError {
        const ABSENT: i32 = Code::NotFound as i32;
        const NOT_OFFERED: i32 = Code::Unimplemented as i32;
        match trouble {
            Trouble::Unknown(UnknownCause::Unauthorized(text)) => ReadError::Denied(text),
            Trouble::Failed(ProbeFailure::Status { code, detail }) if i32::from(code) == ABSENT => {
                ReadError::Absent(detail)
            }
            Trouble::Failed(ProbeFailure::Status { code, detail }) if i32::from(code) == NOT_OFFERED => {
                ReadError::NotOffered(detail)
            }
            trouble => ReadError::Trouble(trouble),
        }
    }
}

impl From<ReadError> for Trouble {
    fn from(error: ReadError) -> Trouble {
        let status =
            |code: Code, detail| ProbeFailure::Status { code: u16::try_from(code as i32).unwrap_or(u16::MAX), detail };
        match error {
            ReadError::Absent(text) => status(Code::NotFound, text).into(),
            ReadError::NotOffered(text) => status(Code::Unimplemented, text).into(),
            ReadError::Denied(text) => Trouble::Unknown(UnknownCause::Unauthorized(text)),
            ReadError::Trouble(trouble) => trouble,
        }
    }
}

impl Talos {
    /// The machine's current resource with this id.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn resource<R: Resource>(&self, id: &str, deadline: Duration) -> Result<R, ReadError> {
        read(self.over_link(deadline, |link| content::<R>(link, id)).await?)
    }

    /// The machine's stage, in Talos's own words, such as `running` or `shutting down`.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn stage(&self, deadline: Duration) -> Result<String, ReadError> {
        self.resource::<MachineStatus>("machine", deadline).await.map(|status| stage(status.stage))
    }

    /// The UUID that the firmware gives the machine, in lower case. A hypervisor identifies its virtual machine by it.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn system_uuid(&self, deadline: Duration) -> Result<String, ReadError> {
        let system = self.resource::<SystemInformation>(SYSTEM, deadline).await?;
        Ok(system.uuid.to_ascii_lowercase())
    }
}

/// The id of the only [`SystemInformation`].
pub(super) const SYSTEM: &str = "systeminformation";

/// Asks for the content of a resource. None if the answer has no content.
pub(super) async fn content<R: Resource>(link: Link, id: &str) -> Result<Option<Vec<u8>>, Status> {
    let mut client = StateClient::new(link).max_decoding_message_size(RESOURCE_BYTES_MAX);
    let request = GetRequest { namespace: R::NAMESPACE.to_owned(), r#type: R::TYPE.to_owned(), id: id.to_owned() };
    let resource = client.get(request).await?.into_inner().resource;
    Ok(resource.and_then(|resource| resource.spec).map(|spec| spec.proto_spec))
}

/// Reads the answer to such a request.
pub(super) fn told<R: Resource>(answer: Result<Option<Vec<u8>>, Status>) -> Result<R, ReadError> {
    read(answer.map_err(|status| of_status(&status))?)
}

fn read<R: Resource>(content: Option<Vec<u8>>) -> Result<R, ReadError> {
    // A message whose fields all have their defaults is written as no bytes at all. It exists all the same.
    let Some(content) = content else {
        return Err(ReadError::Trouble(ProbeFailure::Protocol(format!("{} without content", R::TYPE)).into()));
    };
    let garbage = |error: prost::DecodeError| ProbeFailure::Malformed(detail(&format!("{}: {error}", R::TYPE)));
    R::decode(&content[..]).map_err(|error| ReadError::Trouble(garbage(error).into()))
}

/// Talos's word for a stage. A later Talos may have stages that defib does not know.
fn stage(number: i32) -> String {
    let word = match MachineStage::try_from(number) {
        Ok(MachineStage::Unknown) => "unknown",
        Ok(MachineStage::Booting) => "booting",
        Ok(MachineStage::Installing) => "installing",
        Ok(MachineStage::Maintenance) => "maintenance",
        Ok(MachineStage::Running) => "running",
        Ok(MachineStage::Rebooting) => "rebooting",
        Ok(MachineStage::ShuttingDown) => "shutting down",
        Ok(MachineStage::Resetting) => "resetting",
        Ok(MachineStage::Upgrading) => "upgrading",
        Err(_) => return format!("number {number}"),
    };
    word.to_owned()
}

#[cfg(test)]
mod tests {
    use super::super::said;
    use super::*;

    /// Bytes in hexadecimal, as Talos 1.13.9's own code wrote them.
    fn written<R: Resource>(hex: &str) -> R {
        let digits: Vec<u8> = hex.chars().map(|digit| u8::try_from(digit.to_digit(16).unwrap()).unwrap()).collect();
        read(Some(digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect())).unwrap()
    }

    #[test]
    fn what_talos_wrote_is_read() {
        let status: MachineStatus =
            written("0804122612240a096e6f6465526561647912176e6f6465202263703122206973206e6f74207265616479");
        let conditions = &status.status.as_ref().unwrap().unmet_conditions;
        assert_eq!(stage(status.stage), "running");
        assert_eq!((&conditions[0].name[..], &conditions[0].reason[..]), ("nodeReady", "node \"cp1\" is not ready"));
        let member: LocalMember = written("0a1030303030303030303532633064336339");
        assert_eq!(u64::from_str_radix(&member.member_id, 16), Ok(0x52c0_d3c9));
        let kubelet: ServiceStatus = written("08011001");
        assert_eq!((kubelet.running, kubelet.healthy, kubelet.unknown), (true, true, false));
    }

    #[test]
    fn a_stage_of_a_later_talos_is_none_that_we_know() {
        let words: Vec<String> = (0..=9).map(stage).collect();
        let known = ["unknown", "booting", "installing", "maintenance", "running", "rebooting", "shutting down"];
        assert_eq!(words[..7], known);
        assert_eq!(words[7..], ["resetting", "upgrading", "number 9"]);
    }

    #[test]
    fn what_came_instead_is_told_apart_and_keeps_its_meaning_as_an_observation() {
        let cases = [
            (Code::NotFound, r#"resource MachineStatuses.runtime.talos.dev(runtime/machine@undefined) doesn't exist"#),
            (Code::PermissionDenied, r#"resource type "X" is not supported"#),
            (Code::Unimplemented, "unknown service cosi.resource.State"),
            (Code::Unavailable, "error reading from server: EOF"),
        ];
        let errors = cases.map(|(code, text)| ReadError::from(said(code, text)));
        assert!(matches!(
            &errors,
            [ReadError::Absent(_), ReadError::Denied(_), ReadError::NotOffered(_), ReadError::Trouble(_)]
        ));
        for (error, (code, text)) in errors.into_iter().zip(cases) {
            assert_eq!(Trouble::from(error), said(code, text));
        }
    }

    #[test]
    fn an_answer_without_content_is_none_and_one_of_defaults_is() {
        assert!(matches!(
            read::<ServiceStatus>(None),
            Err(ReadError::Trouble(Trouble::Failed(ProbeFailure::Protocol(_))))
        ));
        assert_eq!(read::<ServiceStatus>(Some(Vec::new())), Ok(ServiceStatus::default()));
        let cut = read::<LocalMember>(Some(vec![0x0a, 0x10, 0x30]));
        assert!(matches!(cut, Err(ReadError::Trouble(Trouble::Failed(ProbeFailure::Malformed(_))))));
    }
}
