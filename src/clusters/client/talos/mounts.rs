//! The filesystems of a machine, from Talos's list of mounts. That call [can hang](super::hanging), so defib makes it
//! once in five minutes at most.

use std::sync::Arc;
use std::time::{Duration, Instant};

use defib_engine::observation::FilesystemUsage;

use super::hanging::Call;
use super::link::Link;
use super::{LIST_BYTES_MAX, Talos, detail, machine, only, wire};

/// An answer counts for the time of three questions.
const COUNTS_FOR: Duration = Duration::from_secs(15 * 60);
/// At most this many filesystems of one machine are kept.
const FILESYSTEMS_MAX: usize = 16;
/// The volumes of pods are below this folder. They may be full, and there are many bind mounts.
const OF_PODS: &str = "/var/lib/kubelet/";

impl Talos {
    /// The filesystems on the machine's own disks, as it listed them last; empty if that was too long ago. Asks anew if
    /// it is time, and waits at most this long for the answer.
    pub(super) async fn filesystems(&self, link: Link, within: Duration) -> Vec<FilesystemUsage> {
        let hanging = Arc::clone(&self.hanging);
        // It keeps an answer that comes late, too.
        let question = async move {
            let answer = machine(link).max_decoding_message_size(LIST_BYTES_MAX).mounts(wire::Empty {}).await?;
            if let Ok(mounts) = only(answer.into_inner().messages, |mounts| mounts.metadata.as_ref()) {
                hanging.filesystems.keep(Instant::now(), filesystems(mounts.stats));
            }
            Ok(())
        };
        self.hanging.ask(Call::Mounts, within, question).await;
        self.hanging.filesystems.within(COUNTS_FOR).unwrap_or_default()
    }
}

/// The filesystems on the machine's own disks, each once. Talos's own image is a loop device that is always full, and
/// filesystems in memory are not on a disk.
fn filesystems(mounts: Vec<wire::MountStat>) -> Vec<FilesystemUsage> {
    let mut kept: Vec<(String, FilesystemUsage)> = Vec::new();
    for mount in mounts {
        let disk = mount.filesystem.strip_prefix("/dev/").is_some_and(|name| !name.starts_with("loop"));
        let known = kept.iter().any(|(device, _)| *device == mount.filesystem);
        if !disk || known || mount.size == 0 || mount.mounted_on.starts_with(OF_PODS) || kept.len() >= FILESYSTEMS_MAX {
            continue;
        }
        let own = FilesystemUsage {
            mounted_on: detail(&mount.mounted_on),
            size_bytes: mount.size,
            available_bytes: mount.available,
        };
        kept.push((mount.filesystem, own));
    }
    kept.into_iter().map(|(_, filesystem)| filesystem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_all_mounts_the_machines_own_disks_are_kept_once_each() {
        let mount = |filesystem: &str, mounted_on: &str, size| wire::MountStat {
            filesystem: filesystem.to_owned(),
            size,
            available: 7,
            mounted_on: mounted_on.to_owned(),
        };
        let told = [
            mount("/dev/loop0", "/", 50),
            mount("tmpfs", "/run", 50),
            mount("/dev/sda5", "/system/state", 90),
            mount("/dev/sda6", "/var", 100),
            mount("/dev/sda6", "/opt", 100),
            mount("/dev/rbd0", "/var/lib/kubelet/pods/x/volumes/y", 100),
            mount("/dev/sr0", "/mnt", 0),
        ];
        let kept = filesystems(told.to_vec());
        let expected = |mounted_on: &str, size_bytes| FilesystemUsage {
            mounted_on: mounted_on.to_owned(),
            size_bytes,
            available_bytes: 7,
        };
        assert_eq!(kept, [expected("/system/state", 90), expected("/var", 100)]);
        let many = (0..1_000).map(|at| mount(&format!("/dev/sd{at}"), "/x", 1)).collect();
        assert_eq!(filesystems(many).len(), FILESYSTEMS_MAX);
    }
}
