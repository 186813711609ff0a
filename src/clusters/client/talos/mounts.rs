//! Derives a machine's filesystems from Talos's list of mounts. That call [can hang](super::hung_calls), so defib sends
//! it at most once every five minutes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use defib_engine::observation::FilesystemUsage;

use super::hung_calls::HangProneCall;
use super::transport::TalosTransport;
use super::{
    LIST_RESPONSE_BYTES_MAX, TalosClient, machine_service_client, sanitize_server_text, single_reply_message, wire,
};

/// A response stays valid for three request intervals.
const FILESYSTEMS_TTL: Duration = Duration::from_secs(15 * 60);
/// At most this many filesystems of one machine are kept.
const FILESYSTEMS_MAX: usize = 16;
/// Pod volumes are mounted under this directory. They may be full, and there are many bind mounts.
const POD_VOLUMES_DIR: &str = "/var/lib/kubelet/";

impl TalosClient {
    /// Returns the most recently listed filesystems on the machine's own disks, or none if that list has expired.
    /// Refreshes the list when it is due, waiting up to `timeout`.
    pub(super) async fn filesystem_usage(&self, transport: TalosTransport, timeout: Duration) -> Vec<FilesystemUsage> {
        let limiter = Arc::clone(&self.hung_call_limiter);
        // A late response is cached too.
        let request = async move {
            let response = machine_service_client(transport)
                .max_decoding_message_size(LIST_RESPONSE_BYTES_MAX)
                .mounts(wire::Empty {})
                .await?;
            if let Ok(mounts) = single_reply_message(response.into_inner().messages, |mounts| mounts.metadata.as_ref())
            {
                limiter.filesystems_cache.insert(Instant::now(), disk_filesystems(mounts.stats));
            }
            Ok(())
        };
        self.hung_call_limiter.call_if_allowed(HangProneCall::Mounts, timeout, request).await;
        self.hung_call_limiter.filesystems_cache.get(FILESYSTEMS_TTL).unwrap_or_default()
    }
}

/// Returns the filesystems on the machine's own disks, without duplicates. Skips in-memory filesystems and Talos's own
/// image, a loop device that is always full.
fn disk_filesystems(mounts: Vec<wire::MountStat>) -> Vec<FilesystemUsage> {
    let mut by_device: Vec<(String, FilesystemUsage)> = Vec::new();
    for mount in mounts {
        let is_disk = mount.filesystem.strip_prefix("/dev/").is_some_and(|name| !name.starts_with("loop"));
        let is_duplicate = by_device.iter().any(|(device, _)| *device == mount.filesystem);
        if !is_disk
            || is_duplicate
            || mount.size == 0
            || mount.mounted_on.starts_with(POD_VOLUMES_DIR)
            || by_device.len() >= FILESYSTEMS_MAX
        {
            continue;
        }
        let filesystem = FilesystemUsage {
            mount_point: sanitize_server_text(&mount.mounted_on),
            size_bytes: mount.size,
            available_bytes: mount.available,
        };
        by_device.push((mount.filesystem, filesystem));
    }
    by_device.into_iter().map(|(_, filesystem)| filesystem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_each_local_disk_once() {
        let mount = |filesystem: &str, mounted_on: &str, size| wire::MountStat {
            filesystem: filesystem.to_owned(),
            size,
            available: 7,
            mounted_on: mounted_on.to_owned(),
        };
        let mounts = [
            mount("/dev/loop0", "/", 50),
            mount("tmpfs", "/run", 50),
            mount("/dev/sda5", "/system/state", 90),
            mount("/dev/sda6", "/var", 100),
            mount("/dev/sda6", "/opt", 100),
            mount("/dev/rbd0", "/var/lib/kubelet/pods/x/volumes/y", 100),
            mount("/dev/sr0", "/mnt", 0),
        ];
        let filesystems = disk_filesystems(mounts.to_vec());
        let expected = |mount_point: &str, size_bytes| FilesystemUsage {
            mount_point: mount_point.to_owned(),
            size_bytes,
            available_bytes: 7,
        };
        assert_eq!(filesystems, [expected("/system/state", 90), expected("/var", 100)]);
        let many = (0..1_000).map(|index| mount(&format!("/dev/sd{index}"), "/x", 1)).collect();
        assert_eq!(disk_filesystems(many).len(), FILESYSTEMS_MAX);
    }
}
