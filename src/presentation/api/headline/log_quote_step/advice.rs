//! What each class of error means, and how to fix it.

use defib_engine::interface::component_evidence::LogQuote;
use defib_engine::observation::ErrorClass;
use defib_engine::observation::NodeProgram::{
    Apiserver, Containerd, ControllerManager, Etcd, K3s, Kernel, Kubelet, Rke2, Scheduler, Talos,
};
use defib_engine::platform::Platform;

/// Returns the words after `etcd on cp1 logs`, and the advice. `None` if the quote suggests nothing.
pub(super) fn problem_and_advice(quote: &LogQuote, platform: Platform) -> Option<(&'static str, &'static str)> {
    if (quote.class, quote.program) == (ErrorClass::Other, Kernel) {
        return None;
    }
    let (_, problem, general_advice) = GENERAL_ADVICE.iter().find(|(class, ..)| *class == quote.class)?;
    Some((problem, advice_for_program(quote, platform).unwrap_or(general_advice)))
}

/// Returns the advice where it depends on the program or the distribution.
fn advice_for_program(quote: &LogQuote, platform: Platform) -> Option<&'static str> {
    Some(match (quote.class, quote.program, platform) {
        (ErrorClass::DamagedData, Etcd | K3s | Rke2, _) => {
            "Copy the data to a safe place first. If it is the datastore, replace the damaged member only while other \
             members have quorum. Restore a snapshot if no intact member is left"
        }
        (ErrorClass::DamagedData, Apiserver | ControllerManager | Scheduler, _) => {
            "Restore the file that it names. If it names a stored object, take a snapshot and delete that object"
        }
        (ErrorClass::DamagedData, Containerd, Platform::Talos) => {
            "A reboot does not repair it. Wiping EPHEMERAL does, but erases the node's etcd data and local volumes. \
             Never wipe it unless other etcd members have quorum or you have a snapshot"
        }
        (ErrorClass::DamagedData, Kubelet, _) => {
            "Restore the file that it names. For the state of the CPU or memory manager, delete `cpu_manager_state` or \
             `memory_manager_state` in `/var/lib/kubelet`, and restart the kubelet"
        }
        (ErrorClass::BrokenBinary, K3s, _) => {
            "If it is a host binary, install it. If k3s bundles it, delete the unpacked binaries in \
             `/var/lib/rancher/k3s/data` and restart k3s"
        }
        (ErrorClass::Other | ErrorClass::ProcessCrash, Etcd, _) => {
            "If the error names a flag, file or address, correct it. Otherwise, revert any recent upgrade. If it \
             concerns the stored members, the database or the WAL, back up the data. Then replace this member while \
             the others have quorum, or restore a snapshot if no intact member is left"
        }
        (ErrorClass::Other, Talos, _) => {
            "Correct the part of the machine configuration that the error refers to, or revert the last change. If it \
             began with an upgrade, roll back. If nothing has changed, reboot the node"
        }
        (ErrorClass::InvalidSetting, _, Platform::Talos) => {
            "Correct or remove that setting in the machine configuration, or return to the version that accepted it"
        }
        (ErrorClass::Runtime, _, Platform::Talos) => {
            "Check the runtime's logs and configuration. Reboot the node if it hangs, or revert the last upgrade"
        }
        (ErrorClass::ContainerMount, _, Platform::Talos) => {
            "Check its source and options under `extraMounts` or `extraVolumes`. If it reports no space, the mount \
             table is full, and a reboot clears it"
        }
        (ErrorClass::CertificateValidity, _, Platform::Talos) => {
            "If the node's clock is wrong, correct it. If a CA or an external server's certificate expired, replace it \
             and do not reboot. Otherwise, reboot one node at a time so that Talos reissues its certificates"
        }
        (ErrorClass::CertificateValidity, _, Platform::K3s | Platform::Rke2) => {
            "If the node's clock is wrong, correct it. If the error is about the datastore or another server, renew \
             that server's certificate. Otherwise, restart the service to renew its own, or rotate them"
        }
        (ErrorClass::CertificateValidity, Kubelet, _) => {
            "If the node's clock is wrong, correct it. Otherwise, renew that certificate and restart what uses it. For \
             the kubelet's own client certificate, generate a new `kubelet.conf`"
        }
        _ => return None,
    })
}

/// Each entry has a class, the words after `etcd on cp1 logs`, and the advice.
const GENERAL_ADVICE: &[(ErrorClass, &str, &str)] = &[
    (
        ErrorClass::OsSetting,
        "a problem with the kernel or operating system",
        "Correct the sysctl, module, cgroup or swap setting that the error names, or boot the previous kernel",
    ),
    (
        ErrorClass::Mount,
        "a volume that fails to mount or unmount",
        "Check that its disk is attached and still matches the configuration, and that its filesystem is intact. If \
         it is busy, stop what uses it or reboot the node",
    ),
    (
        ErrorClass::ContainerMount,
        "a failed container mount",
        "Check its source path, type and options. If it reports no space, the mount table is full, and a reboot \
         clears it",
    ),
    (
        ErrorClass::Runtime,
        "a failing container runtime",
        "Check the runtime's logs and configuration. Restart it if it hangs, or revert its last upgrade",
    ),
    (
        ErrorClass::LeaseLost,
        "a lost leader election",
        "Its lease updates were too slow or failed. Check that etcd or the SQL database accepts writes and has a fast \
         disk. Then check for CPU starvation and slow admission webhooks",
    ),
    (
        ErrorClass::ProcessCrash,
        "a crash",
        "Revert the last upgrade or configuration change, or move to a release with a fix. If other programs on the \
         node crash too, test its RAM",
    ),
    (ErrorClass::PodNetwork, "a failing network plugin", "Check the CNI pod and its configuration on this node"),
    (ErrorClass::Clock, "a time sync problem", "Check the node's clock, and configure an NTP server that it can reach"),
    (
        ErrorClass::PortInUse,
        "a port conflict",
        "Find the process that listens on the port. Stop it if it is left over from an earlier run. Otherwise, change \
         the setting that gives both programs the same port",
    ),
    (
        ErrorClass::ResourceLimit,
        "an exhausted limit",
        "Raise the limit on open files, inotify watches, inotify instances or processes, and find what uses it up",
    ),
    (ErrorClass::OutOfMemory, "a failed memory allocation", "Find what uses the node's memory, or add memory"),
    (
        ErrorClass::DiskFull,
        "a full filesystem",
        "Free space or inodes there, or enlarge it. Do not delete etcd's files",
    ),
    (
        ErrorClass::EtcdQuota,
        "that etcd exceeded its space quota (NOSPACE)",
        "Raise etcd's quota, or compact and defragment its database. Then clear the NOSPACE alarm",
    ),
    (
        ErrorClass::OversizedData,
        "a message over the size limit",
        "Find the resource that it names, stop what creates it, and delete the surplus or oversized objects",
    ),
    (
        ErrorClass::FilesystemFailure,
        "a read-only or failing filesystem",
        "If the kernel logs errors, repair the filesystem or disk. Otherwise, correct the path or its mount",
    ),
    (
        ErrorClass::Dns,
        "a failed DNS lookup",
        "Check the name, and that the node's nameservers are reachable and do not depend on this cluster",
    ),
    (
        ErrorClass::Proxy,
        "a proxy or protocol error",
        "Check that both sides agree on HTTP or HTTPS, and that `NO_PROXY` covers the node and cluster addresses",
    ),
    (
        ErrorClass::Webhook,
        "a failing webhook or admission policy",
        "Restore its backend, or remove its configuration until the control plane has recovered. If no API server \
         starts, disable the admission webhook plugins on one of them first",
    ),
    (
        ErrorClass::CertificateValidity,
        "a certificate outside its validity period",
        "If the node's clock is wrong, correct it. Otherwise, renew that certificate and restart what uses it",
    ),
    (
        ErrorClass::CertificateName,
        "a certificate for another name or address",
        "Restore the previous address, or reissue the certificate with the new one in its SANs",
    ),
    (
        ErrorClass::CertificateTrust,
        "a rejected certificate or key",
        "Check that both sides use the same CA and that the files are intact and unexpired. Restore or reissue them",
    ),
    (
        ErrorClass::ImagePull,
        "a failed image pull",
        "Check the image name and tag, and that the node can reach, trust and log in to the registry. Correct any \
         mirror or image verification setting that the error names, or return to the previous image",
    ),
    (
        ErrorClass::InvalidSetting,
        "an invalid setting",
        "Correct or remove that setting in the configuration or file, or return to the version that accepted it",
    ),
    (
        ErrorClass::EncryptionKey,
        "an encryption error",
        "Restore the key, token or key provider with which the data was encrypted. Do not delete the data",
    ),
    (
        ErrorClass::KmsProvider,
        "a failing KMS provider",
        "Check that the KMS plugin or server runs, listens at that address and can use its key. Do not delete the data",
    ),
    (
        ErrorClass::IncompatibleVersion,
        "an incompatible version",
        "Return to the previous version, or bring the other component to a version that matches",
    ),
    (
        ErrorClass::EtcdMembership,
        "a conflict with etcd's member list",
        "If it began with an upgrade, roll back. If a node's name or address changed, restore it or update its peer \
         URL. Otherwise, replace the member that the majority rejects, but only while the others have quorum",
    ),
    (
        ErrorClass::DamagedData,
        "damaged data",
        "A restart does not repair it. Restore the damaged file or state, or move it aside so that it is recreated",
    ),
    (
        ErrorClass::BrokenBinary,
        "a binary that is missing or cannot run",
        "Install it, or check that it matches the CPU. If its image is damaged, remove the image and pull it again",
    ),
    (
        ErrorClass::FileAccess,
        "denied access",
        "Check the owner and mode of the path, and look for an SELinux, AppArmor or seccomp denial",
    ),
    (
        ErrorClass::Authorization,
        "a rejected credential or a missing permission",
        "Check that its kubeconfig, token or password is current, and that its user still has the required role",
    ),
    (
        ErrorClass::NodeNameConflict,
        "a node name that does not match its credential",
        "If the hostname changed, restore it and restart the kubelet. If the node was reinstalled, delete its old Node \
         object and join it again",
    ),
    (
        ErrorClass::NodeAddress,
        "a missing address, route or interface",
        "Restore it in the node's network configuration, or change the setting that refers to it",
    ),
    (
        ErrorClass::SlowDisk,
        "slow storage",
        "Stop other load on that disk, compact and defragment the datastore if it has grown, or use a faster disk",
    ),
    (
        ErrorClass::SqlDatastore,
        "an error from its SQL database",
        "Check that the database runs, accepts writes, has free connections and is reachable from the node",
    ),
    (
        ErrorClass::KubeletCredential,
        "a bootstrap attempt, so its client certificate has probably expired or is missing",
        "Check the node's clock, then generate a new `kubelet.conf`",
    ),
    (
        ErrorClass::MissingFile,
        "a missing file or a wrong file type",
        "Restore the file, correct its path, or remove what has taken its place. A pod also needs a volume mount",
    ),
    (
        ErrorClass::Other,
        "a new error",
        "Fix the setting, file, kernel module or dependency that the error names. If it began with an upgrade or a \
         configuration change, revert that change",
    ),
];
