//! The logs of a machine as they are now: of its services, its containers and its kernel. Each has a limit.

use std::time::Duration;

use defib_engine::observation::{PodContainer, ProbeFailure, TimeoutStage};
use tonic::{Status, Streaming};

use super::hanging::Call;
use super::link::Link;
use super::{PODS, Talos, Trouble, id_in_talos, machine, only, wire};

/// An empty piece of a log counts as this many bytes.
pub(super) const PIECE_BYTES_MIN: usize = 64;
/// The limit of one log.
const LOG_BYTES_MAX: usize = 1024 * 1024;
/// The limit of the kernel's log. Its ring buffer is far smaller.
const KERNEL_LOG_BYTES_MAX: usize = 8 * 1024 * 1024;

impl Talos {
    /// The last lines of the kubelet's log, at most 1 MiB of them.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn kubelet_log(&self, tail_lines: u16, deadline: Duration) -> Result<String, Trouble> {
        self.over_link(deadline, |link| read(link, service_log("kubelet", tail_lines))).await?
    }

    /// The last lines of the log of the pods' container runtime, at most 1 MiB of them.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn runtime_log(&self, tail_lines: u16, deadline: Duration) -> Result<String, Trouble> {
        self.over_link(deadline, |link| read(link, service_log("cri", tail_lines))).await?
    }

    /// The last lines of the log of a pod's container, at most 1 MiB of them, in the container runtime's format. The
    /// log of a dead container can be read as long as Talos lists the container.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn container_log(
        &self,
        container: &PodContainer,
        tail_lines: u16,
        deadline: Duration,
    ) -> Result<String, Trouble> {
        let (id, driver) = (id_in_talos(container), wire::ContainerDriver::Cri.into());
        let request =
            &wire::LogsRequest { namespace: PODS.to_owned(), id, driver, follow: false, tail_lines: tail_lines.into() };
        // A disk that hangs must not use up the deadline: that would cost the connection.
        let ask = |link| async move {
            self.hanging.ask(Call::ContainerLog, deadline * 2 / 3, read(link, request.clone())).await.transpose()
        };
        self.over_link(deadline, ask)
            .await?
            .unwrap_or_else(|| Err(ProbeFailure::Timeout(TimeoutStage::Response).into()))
    }

    /// Reads the kernel's log, at most 8 MiB of it. `hear` gets each line, the oldest first, and collects the result.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn kernel_log<T: Default>(&self, hear: impl Fn(&mut T, &str), deadline: Duration) -> Result<T, Trouble> {
        let hear = &hear;
        self.ask(deadline, |mut machine| async move {
            let request = wire::DmesgRequest { follow: false, tail: false };
            let take =
                |heard: &mut T, piece: &[u8]| String::from_utf8_lossy(piece).lines().for_each(|line| hear(heard, line));
            pieces(machine.dmesg(request).await?.into_inner(), KERNEL_LOG_BYTES_MAX, take).await
        })
        .await?
    }
}

/// A request for the last lines of a service's log, which Talos keeps in memory.
pub(super) fn service_log(service: &str, tail_lines: u16) -> wire::LogsRequest {
    let (id, driver) = (service.to_owned(), wire::ContainerDriver::Containerd.into());
    wire::LogsRequest { namespace: "system".to_owned(), id, driver, follow: false, tail_lines: tail_lines.into() }
}

async fn read(link: Link, request: wire::LogsRequest) -> Result<Result<String, Trouble>, Status> {
    let take = |log: &mut Vec<u8>, piece: &[u8]| log.extend(piece);
    let log = pieces(machine(link).logs(request).await?.into_inner(), LOG_BYTES_MAX, take).await?;
    Ok(log.map(|log| String::from_utf8_lossy(&log).into_owned()))
}

/// Passes a stream of pieces to `take`, at most `bytes_max` bytes in all.
async fn pieces<T: Default>(
    mut stream: Streaming<wire::Data>,
    bytes_max: usize,
    take: impl Fn(&mut T, &[u8]),
) -> Result<Result<T, Trouble>, Status> {
    let (mut taken, mut bytes) = (T::default(), 0);
    while let Some(piece) = stream.message().await? {
        let piece = match only(vec![piece], |piece| piece.metadata.as_ref()) {
            Ok(piece) => piece.bytes,
            Err(trouble) => return Ok(Err(trouble)),
        };
        // Empty pieces cost time, too.
        bytes += piece.len().max(PIECE_BYTES_MIN);
        if bytes > bytes_max {
            return Ok(Err(ProbeFailure::TooLarge.into()));
        }
        take(&mut taken, &piece);
    }
    Ok(Ok(taken))
}
