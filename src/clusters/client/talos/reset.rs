//! Erases a machine's etcd data, which Talos can do only by wiping a partition.

use std::time::Duration;

use defib_engine::observation::ProbeFailure;
use defib_transport::ProbeError;
use tokio::time::Instant;

use super::cosi_resources::{CosiReadError, VolumeStatus};
use super::{TalosActionError, TalosClient, action_reply_text, wire};

/// Volume names. Some of these volumes are partitions with the same name.
const ETCD_VOLUME: &str = "ETCD";
const EPHEMERAL_VOLUME: &str = "EPHEMERAL";
/// The type of a volume that is a directory on another volume (Talos, `BlockVolumeType`).
pub(super) const VOLUME_TYPE_DIRECTORY: i32 = 3;

/// Where a machine stores etcd's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcdDataLocation {
    /// In a directory on the EPHEMERAL partition.
    EphemeralPartition,
    /// On a dedicated partition, which is configurable since Talos 1.14. It survives a wipe of EPHEMERAL.
    Dedicated,
}

impl EtcdDataLocation {
    /// Returns the partition with the data, and EPHEMERAL. Talos rejects the name ETCD if it is not a partition.
    pub fn with_ephemeral_partition(self) -> &'static [&'static str] {
        match self {
            EtcdDataLocation::EphemeralPartition => &[EPHEMERAL_VOLUME],
            EtcdDataLocation::Dedicated => &[ETCD_VOLUME, EPHEMERAL_VOLUME],
        }
    }

    /// Returns the least that must be wiped to erase the data.
    pub fn own_partition(self) -> &'static [&'static str] {
        &self.with_ephemeral_partition()[..1]
    }
}

impl TalosClient {
    /// Returns where the machine stores etcd's data. Call this before erasing the machine.
    ///
    /// # Errors
    /// [`CosiReadError`] if the location is unknown. Nothing may be erased then.
    pub async fn etcd_data_location(&self, timeout: Duration) -> Result<EtcdDataLocation, CosiReadError> {
        etcd_location_from_volume(self.read_cosi_resource(ETCD_VOLUME, timeout).await)
    }

    /// Makes Talos wipe the partitions that [`EtcdDataLocation`] names, and reboot.
    /// EPHEMERAL holds images, pod volumes and usually etcd's data. Talos wipes nothing else, and neither drains the
    /// node nor leaves etcd first. Talos responds once the reset has begun. Returns the actor ID of the reset, or an
    /// empty string if there is none.
    ///
    /// # Errors
    /// [`TalosActionError`] says whether the partitions may have been erased.
    pub async fn wipe_and_reboot(
        &self,
        partitions: &[&str],
        send_before: Instant,
        timeout: Duration,
    ) -> Result<String, TalosActionError> {
        // If no partition is named, Talos erases all of them.
        if partitions.is_empty() {
            return Err(TalosActionError::NotSent(ProbeError::from_local_error(std::io::Error::other("no partition"))));
        }
        let messages = self
            .send_action(send_before, timeout, |mut machine| async move {
                let wipe_spec = |label: &&str| wire::ResetPartitionSpec { label: (*label).to_owned(), wipe: true };
                let system_partitions_to_wipe = partitions.iter().map(wipe_spec).collect();
                let request = wire::ResetRequest { graceful: false, reboot: true, system_partitions_to_wipe };
                Ok(machine.reset(request).await?.into_inner().messages)
            })
            .await?;
        action_reply_text(messages, |message| message.metadata.as_ref(), |message| &message.actor_id)
    }
}

/// Derives the location of etcd's data from the ETCD volume. Without this volume, Talos uses a directory.
pub(super) fn etcd_location_from_volume(
    volume: Result<VolumeStatus, CosiReadError>,
) -> Result<EtcdDataLocation, CosiReadError> {
    match volume {
        Ok(volume) if !volume.location.is_empty() => Ok(EtcdDataLocation::Dedicated),
        Ok(volume) if volume.r#type == VOLUME_TYPE_DIRECTORY => Ok(EtcdDataLocation::EphemeralPartition),
        Ok(_) => Err(CosiReadError::RequestFailed(
            ProbeFailure::ProtocolViolation(format!("the {ETCD_VOLUME} partition has no location yet")).into(),
        )),
        Err(CosiReadError::NotFound(_)) => Ok(EtcdDataLocation::EphemeralPartition),
        Err(error) => Err(error),
    }
}
