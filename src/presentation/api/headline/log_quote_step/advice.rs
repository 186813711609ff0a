//! What each class of error means, and how to fix it.

use defib_engine::interface::component_evidence::LogQuote;
use defib_engine::observation::ErrorClass;
use defib_engine::observation::NodeProgram::{
    Apiserver, Containerd, ControllerManager, Etcd, K3s, Kernel, Kubelet, Rke2, Scheduler, Talos,
};
use defib_engine::platform::Platform;

/// Returns the words after `The etcd logs on cp1 show`, and the advice. `None` if the quote suggests nothing.
pub(super) fn problem_and_advice(quote: &LogQuote, platform: Platform) -> Option<(&'static str, &'static str)> {
    // The finding's own steps say what a Talos node without etcd data needs.
    if matches!(
        (quote.class, quote.program),
        (ErrorClass::Other, Kernel) | (ErrorClass::EtcdDataMissing, Talos | Kernel)
    ) {
        return None;
    }
    let (_, problem, general_advice) = GENERAL_ADVICE.iter().find(|(class, ..)| *class == quote.class)?;
    Some((problem, advice_for_program(quote, platform).unwrap_or(general_advice)))
}

/// Returns the advice where it depends on the program or the distribution.
fn advice_for_program(quote: &LogQuote, platform: Platform) -> Option<&'static str> {
    Some(match (quote.class, quote.program, platform) {
        (ErrorClass::DamagedData, Etcd | K3s | Rke2, _) => {
            "Back up the data before you change anything. If the damage is in the datastore, replace the affected \
             member, but only while the \
             other members have quorum. If no intact member is left, restore a snapshot"
        }
        (ErrorClass::DamagedData, Apiserver | ControllerManager | Scheduler, _) => {
            "Restore the file that the error names. If the error names a stored object, take a snapshot and delete \
             that object"
        }
        (ErrorClass::DamagedData, Containerd, Platform::Talos) => {
            "A reboot does not help. The same partition holds the node's etcd data, which may be the only good copy"
        }
        (ErrorClass::DamagedData, Kubelet, _) => {
            "Restore the file that the error names. If the error is about CPU or memory manager state, delete \
             `cpu_manager_state` or `memory_manager_state` in `/var/lib/kubelet` and restart the kubelet"
        }
        (ErrorClass::BrokenBinary, K3s, _) => {
            "If the binary belongs to the host, install it. If k3s bundles the binary, delete the unpacked binaries in \
             `/var/lib/rancher/k3s/data` and restart k3s"
        }
        (ErrorClass::Authorization, K3s | Rke2, _) => {
            "If the error is about the token, restore the original `server/token` file under `/var/lib/rancher`. \
             Otherwise, check the credential and its role"
        }
        (ErrorClass::Other | ErrorClass::ProcessCrash, Etcd, _) => {
            "If the error names a flag, file or address, correct it. If the error began after an upgrade, roll back. \
             If the error is about member records, the database or the WAL, back up the data. Then replace this member \
             while the others have quorum, or restore a snapshot if no intact member is left"
        }
        (ErrorClass::Other, Talos, _) => {
            "Correct the part of the machine configuration that the error refers to, or revert the last change. If the \
             error began after an upgrade, roll back. If nothing has changed, reboot the node"
        }
        (ErrorClass::InvalidSetting, _, Platform::Talos) => {
            "Correct or remove that setting in the machine configuration, or roll back to a version that accepts it"
        }
        (ErrorClass::Runtime, _, Platform::Talos) => {
            "Check the runtime's logs and configuration. If the runtime hangs, reboot the node. If the errors began \
             after an upgrade, roll back"
        }
        (ErrorClass::ContainerMount, _, Platform::Talos) => {
            "Check the mount's source and options under `extraMounts` or `extraVolumes`. If the error reports no space \
             left, the mount table is full, so reboot the node"
        }
        (ErrorClass::CertificateValidity, _, Platform::Talos) => {
            "If the node's clock is wrong, correct it. If a CA or an external server's certificate expired, replace it \
             and do not reboot. Otherwise, reboot one node at a time so that Talos reissues its certificates"
        }
        (ErrorClass::CertificateValidity, _, Platform::K3s | Platform::Rke2) => {
            "If the node's clock is wrong, correct it. If the error is about the datastore or another server, renew \
             that server's certificate. Otherwise, restart the service to renew this node's certificates, or rotate \
             them manually"
        }
        (ErrorClass::CertificateValidity, Kubelet, _) => {
            "If the node's clock is wrong, correct it. Otherwise, renew the certificate and restart the component that \
             uses it. For the kubelet's own client certificate, generate a new `kubelet.conf`"
        }
        _ => return None,
    })
}

/// Each entry has a class, the words after `The etcd logs on cp1 show`, and the advice.
const GENERAL_ADVICE: &[(ErrorClass, &str, &str)] = &[
    (
        ErrorClass::OsSetting,
        "a problem with the kernel or operating system",
        "Correct the sysctl, module, cgroup or swap setting that the error names, or boot the previous kernel",
    ),
    (
        ErrorClass::Mount,
        "a volume that fails to mount or unmount",
        "Check that the volume's disk is attached and matches the configuration, and that the filesystem is intact. If \
         the volume is busy, stop the process that is using it or reboot the node",
    ),
    (
        ErrorClass::ContainerMount,
        "a failed container mount",
        "Check the mount's source path, type and options. If the error reports no space left, the mount table is full, \
         so reboot the node",
    ),
    (
        ErrorClass::Runtime,
        "a container runtime failure",
        "Check the runtime's logs and configuration. If the runtime hangs, restart it. If the errors began after an \
         upgrade, roll back",
    ),
    (
        ErrorClass::LeaseLost,
        "a lost leader election",
        "Lease renewals timed out or failed. Check that etcd or the SQL database accepts writes and has a fast disk. \
         Then check for CPU starvation and slow admission webhooks",
    ),
    (
        ErrorClass::ProcessCrash,
        "a crash",
        "Revert the last upgrade or configuration change, or upgrade to a release with a fix. If other processes also \
         crash, test the node's RAM",
    ),
    (ErrorClass::PodNetwork, "a failing network plugin", "Check the CNI pod and its configuration on this node"),
    (ErrorClass::Clock, "a time sync problem", "Check the node's clock, and configure a reachable NTP server"),
    (
        ErrorClass::PortInUse,
        "a port conflict",
        "Find the process that is using the port. If it is left over from an earlier run, stop it. Otherwise, \
         configure a different port for one of the two processes",
    ),
    (
        ErrorClass::ResourceLimit,
        "that a system limit was reached",
        "Raise the limit (open files, inotify watches, inotify instances or processes), and find the process that \
         exhausted it",
    ),
    (ErrorClass::OutOfMemory, "a failed memory allocation", "Find out what is using the node's memory, or add memory"),
    (
        ErrorClass::DiskFull,
        "a full filesystem",
        "Free up space or inodes, or expand the filesystem. Do not delete etcd's files",
    ),
    (
        ErrorClass::EtcdQuota,
        "that etcd exceeded its space quota (NOSPACE)",
        "Raise the quota, or compact and defragment the database. Then clear the NOSPACE alarm",
    ),
    (
        ErrorClass::OversizedData,
        "that a message exceeded the size limit",
        "Find the resource that the error names, stop the client that creates it, and delete the excess or oversized \
         objects",
    ),
    (
        ErrorClass::FilesystemFailure,
        "a read-only or failing filesystem",
        "If the kernel logs errors, repair the filesystem or disk. Otherwise, correct the path or its mount",
    ),
    (
        ErrorClass::Dns,
        "a failed DNS lookup",
        "Check that the hostname is correct, and that the node's nameservers are reachable and do not depend on this \
         cluster",
    ),
    (
        ErrorClass::Proxy,
        "a proxy or protocol error",
        "Check that both sides agree on HTTP or HTTPS, and that `NO_PROXY` covers the node and cluster addresses",
    ),
    (
        ErrorClass::Webhook,
        "a failing webhook or admission policy",
        "Restore the webhook's backend, or remove the webhook or policy until the control plane has recovered. If no \
         API server starts, first disable the admission webhook plugins on one API server",
    ),
    (
        ErrorClass::CertificateValidity,
        "that a certificate has expired or is not yet valid",
        "If the node's clock is wrong, correct it. Otherwise, renew the certificate and restart the component that \
         uses it",
    ),
    (
        ErrorClass::CertificateName,
        "that a certificate does not match the hostname or address",
        "Restore the previous address, or reissue the certificate with the new address in its SANs",
    ),
    (
        ErrorClass::CertificateTrust,
        "a rejected certificate or key",
        "Check that both sides use the same CA, and restore or reissue any damaged or expired certificate or key",
    ),
    (
        ErrorClass::ImagePull,
        "a failed image pull",
        "Check the image name and tag. Then check the node's connectivity, CA trust and credentials for the registry. \
         Correct any mirror or image verification setting that the error names, or roll back to the previous image",
    ),
    (
        ErrorClass::InvalidSetting,
        "an invalid setting",
        "Correct or remove that setting, or roll back to a version that accepts it",
    ),
    (
        ErrorClass::EncryptionKey,
        "an encryption error",
        "Restore the key, token or key provider that was used to encrypt the data. Do not delete the encrypted data",
    ),
    (
        ErrorClass::KmsProvider,
        "a failing KMS provider",
        "Check that the KMS plugin or server is running, is listening at the configured address and can use its key. \
         Do not delete the encrypted data",
    ),
    (
        ErrorClass::IncompatibleVersion,
        "an incompatible version",
        "Roll back to the previous version, or install a compatible version of the component named in the error",
    ),
    (
        ErrorClass::EtcdMembership,
        "a conflict with etcd's member list",
        "If the errors began after an upgrade, roll back. If a node's name or address changed, revert that change or \
         update the member's peer URL. Otherwise, replace the member that the majority rejects, but only while the \
         others have quorum",
    ),
    (
        ErrorClass::EtcdDataMissing,
        "that the member has no data and cannot join",
        "If its data is on a disk that is not mounted, mount that. Otherwise, replace the member, but only while the \
         others have quorum. Without quorum, restore from a member that has data, and erase nothing before",
    ),
    (
        ErrorClass::DamagedData,
        "damaged data",
        "A restart does not help. Restore the damaged file or state, or move it aside so that it is recreated",
    ),
    (
        ErrorClass::BrokenBinary,
        "that a binary is missing or cannot run",
        "Install the binary, or check that it matches the node's CPU architecture. If the container image is corrupt, \
         remove it and pull it again",
    ),
    (
        ErrorClass::FileAccess,
        "a permission error",
        "Check the owner and mode of the path, and look for an SELinux, AppArmor or seccomp denial",
    ),
    (
        ErrorClass::Authorization,
        "a rejected credential or a missing permission",
        "Check that the client's kubeconfig, token or password is current, and that the user still has the required \
         role",
    ),
    (
        ErrorClass::NodeNameConflict,
        "that the node name does not match the node's credential",
        "If the hostname changed, restore it and restart the kubelet. If the node was reinstalled, delete its old Node \
         object and rejoin the node",
    ),
    (
        ErrorClass::NodeAddress,
        "a missing address, route or interface",
        "Restore the node's network configuration, or correct the setting that refers to the missing address, route or \
         interface",
    ),
    (
        ErrorClass::SlowDisk,
        "signs of slow storage",
        "Reduce other I/O on the disk, compact and defragment the datastore if it has grown, or use a faster disk",
    ),
    (
        ErrorClass::SqlDatastore,
        "a SQL database error",
        "Check that the database is running, accepts writes, has free connections and is reachable from the node",
    ),
    (
        ErrorClass::KubeletCredential,
        "a bootstrap attempt, so the kubelet's client certificate has probably expired or is missing",
        "Check the node's clock, then generate a new `kubelet.conf`",
    ),
    (
        ErrorClass::MissingFile,
        "a missing file or a wrong file type",
        "Restore the file, correct its path, or remove whatever occupies that path. If the component runs in a pod, \
         also check the volume mount",
    ),
    (
        ErrorClass::Other,
        "an error",
        "Fix the setting, file, kernel module or dependency that the error names. If the error began after an upgrade \
         or a configuration change, revert that change",
    ),
];
