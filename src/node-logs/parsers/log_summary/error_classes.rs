//! Classifies an error message by the wording that the operating system and common libraries use in every program.

use defib_engine::observation::ErrorClass;

use super::contains_any;

/// The first class with one of its phrases in the message applies. Phrases are lowercase and separated by `|`.
const PHRASES_BY_CLASS: &[(ErrorClass, &str)] = &[
    // The rest of this message is the discarded event, which can contain any phrase.
    (ErrorClass::ControlPlaneConnection, "unable to write event (retry limit exceeded"),
    // The kubelet logs the cause of each attempt separately.
    (ErrorClass::ControlPlaneConnection, "update node status exceeds retry count"),
    // A kubelet without a working API server knows no Node object.
    (ErrorClass::ControlPlaneConnection, "error getting node: node |failed to get node info"),
    (ErrorClass::PortInUse, "address already in use"),
    (
        ErrorClass::ResourceLimit,
        "too many open files|inotify|resource temporarily unavailable|new os thread|session key|disk quota exceeded",
    ),
    (ErrorClass::OutOfMemory, "cannot allocate memory|runtime: out of memory"),
    (ErrorClass::ContainerMount, "\" to rootfs"),
    (ErrorClass::DiskFull, "no space left|database or disk is full|imagegcfailed|[diskpressure]"),
    (ErrorClass::EtcdQuota, "database space exceeded|alarm:nospace"),
    (ErrorClass::FilesystemFailure, "read-only file system|input/output error|structure needs cleaning"),
    // The kernel reports EIO by its number.
    (ErrorClass::FilesystemFailure, "i/o error|(-5)"),
    (ErrorClass::Proxy, "proxyconnect|does not look like a tls handshake|http response to https client"),
    (ErrorClass::CertificateName, "certificate is valid for|ip sans|does not match any of|not valid for any names"),
    (ErrorClass::Dns, "no such host|server misbehaving|: lookup |name resolution|failed looking up"),
    (ErrorClass::Webhook, "calling webhook|admission webhook|conversion webhook|admissionpolicy"),
    (ErrorClass::CertificateValidity, "certificate has expired|not yet valid|is expired|expired certificate"),
    (
        ErrorClass::ImagePull,
        "failed to pull|errimagepull|imagepullbackoff|pullimage|error pulling|resolve reference|get sandbox image",
    ),
    (ErrorClass::KmsProvider, "kms"),
    (
        ErrorClass::NodeNameConflict,
        "same name as the requesting node|not allowed to modify node|node password|duplicate hostname",
    ),
    (ErrorClass::FileAccess, "permission denied|operation not permitted"),
    (ErrorClass::Runtime, "waiting for containerd"),
    (ErrorClass::Connection, ".sock: connect: "),
    (ErrorClass::OsSetting, "cgroup|kernel flag|modprobe|iptables|nftables|swap on|overlayfs|/proc/sys"),
    (ErrorClass::Mount, "error mounting|failed to mount|failed to unmount|task mount|volume status|resource busy"),
    (ErrorClass::KubeletCredential, "bootstrap-kubelet.conf: no such file"),
    (ErrorClass::MissingFile, "no such file or directory|is a directory|not a directory|file exists"),
    (ErrorClass::CertificateTrust, "x509|bad certificate|unknown certificate|private key|pem data|pem block"),
    (
        ErrorClass::InvalidSetting,
        "unknown flag|not defined|feature gate|unknown keyword|unknown field|unrecognized|invalid value|\" flag|\
         yaml: line|yaml: unmarshal|load toml|no kind |invalid configuration|is not allowed|duplicate value|\
         invalid boolean",
    ),
    (ErrorClass::EncryptionKey, "decrypt|unable to transform|no matching prefix|no matching key|encrypt|unseal"),
    (
        ErrorClass::IncompatibleVersion,
        "downgrade|incompatible|unknown service|unsupported version|version skew|is too old|unknown method",
    ),
    (
        // etcd and Talos log these only if the data directory is empty.
        ErrorClass::EtcdDataMissing,
        "already been bootstrapped|member count is unequal|etcd is waiting to join the cluster",
    ),
    (
        ErrorClass::EtcdMembership,
        "a member of the etcd|cluster id mismatch|permanently removed|duplicate node name|\
         peer urls already|too many learner|unhealthy cluster|unmatched member|\
         not supported for learner|couldn't find local name|removed from the cluster",
    ),
    (
        ErrorClass::DamagedData,
        "corrupted|is corrupt|crc mismatch|checksum error|invalid database|failed to recover|freepages|page expected|\
         invalid page|freelist|wal: |walpb|image is malformed|already freed|\\x00|\
         snapshot file doesn't exist|state from checkpoint|machine state is different",
    ),
    (ErrorClass::BrokenBinary, "exec format error|executable file not found|illegal instruction|microarchitecture"),
    (
        ErrorClass::Authorization,
        "forbidden: user|unauthorized|provide credentials|authentication failed|access denied|statuscode: 401|\
         normalize token",
    ),
    (
        ErrorClass::NodeAddress,
        "cannot assign requested address|network is unreachable|default route|link not found|no such network interface|\
         find interface|no suitable node ip|host's network interfaces|non-existent interface",
    ),
    (ErrorClass::Runtime, "container runtime is down|pleg is not healthy|oci runtime|shim task|start shim"),
    (ErrorClass::PodNetwork, "cni plugin|cni config|network plugin"),
    (ErrorClass::Clock, "time query error|ntp query error|clock drift|clock difference"),
    (ErrorClass::SlowDisk, "slow fdatasync|slow sql|database is locked|failed to defragment|compact failed"),
    (ErrorClass::SqlDatastore, "sqlstate|pq: |too many connections|driver: bad connection|:5432: |:3306: "),
    (ErrorClass::OversizedData, "larger than max|request is too large"),
    (ErrorClass::ProcessCrash, "segmentation fault|sigsegv|segfault|nil pointer dereference|sigbus|concurrent map"),
    (ErrorClass::LeaseLost, "election lost"),
    (
        ErrorClass::Connection,
        "connection refused|connection reset|deadline exceeded|timeout|timed out|canceled|: eof|no route to host|\
         closed network connection|broken pipe|took too long|no leader|lost leader|apiserver not ready|\
         server is not ready|unable to handle the request|to be \"up\"|to become available|exited: exit status",
    ),
    // These words also begin the messages of the classes above, so they come last.
    (
        ErrorClass::InvalidSetting,
        "failed to parse|error parsing|couldn't parse|could not parse|cannot unmarshal|strict decoding|must contain|\
         must specify|must be |is required|required flag|cannot be set|mutually exclusive|value mismatch|\
         unsupported value|invalid cidr|in address|no longer supported",
    ),
];

/// The ports of the API server, KubePrism, the kubelet and the RKE2 supervisor, and their usual errors.
const CONTROL_PLANE_PHRASES: &str = ":6443|:7445|:10250|:9345|apiserver not ready|unable to handle the request";

/// URL parameters and names that contain one of the phrases but mean something else. Matching whole words instead would
/// miss names such as `vaultkms.socket` and `ValidatingAdmissionPolicy`.
const UNRELATED_WORDS: [&str; 7] = ["timeout=", "timeoutseconds=", "kmsg", "dkms", "drm_kms", "letsencrypt", "renewal"];

pub(super) fn classify(lowercase_message: &str) -> ErrorClass {
    let message = UNRELATED_WORDS.iter().fold(lowercase_message.to_owned(), |text, word| text.replace(word, ""));
    match PHRASES_BY_CLASS.iter().find(|(_, phrases)| contains_any(&message, phrases)) {
        Some((ErrorClass::Connection, _)) if contains_any(&message, CONTROL_PLANE_PHRASES) => {
            ErrorClass::ControlPlaneConnection
        }
        Some((class, _)) => *class,
        None => ErrorClass::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_cause_decides() {
        for (message, class) in [
            ("failed to pull the image: dial tcp: lookup registry.example: i/o timeout", ErrorClass::Dns),
            ("inotify_add_watch /sys/fs/cgroup: no space left on device", ErrorClass::ResourceLimit),
            ("error mounting \"/a\" to rootfs at \"/a\": no space left on device", ErrorClass::ContainerMount),
            ("dial unix /run/containerd.sock: connect: no such file or directory", ErrorClass::Connection),
            ("open /var/lib/kubelet/config.yaml: no such file or directory", ErrorClass::MissingFile),
            ("stat /etc/kubernetes/bootstrap-kubelet.conf: no such file or directory", ErrorClass::KubeletCredential),
            ("unable to write event (retry limit exceeded!) reason:cgroupv1", ErrorClass::ControlPlaneConnection),
            ("update node status exceeds retry count", ErrorClass::ControlPlaneConnection),
            ("open /etc/encryption.yaml: permission denied", ErrorClass::FileAccess),
            ("failed to open database: permission denied", ErrorClass::FileAccess),
            ("cannot apply -experimental-initial-corrupt-check", ErrorClass::Other),
            ("get /leases?timeout=5s: the moon is full", ErrorClass::Other),
            ("failed to parse the response: dial tcp 192.0.2.1:2380: i/o timeout", ErrorClass::Connection),
            ("read tcp 192.0.2.1:54321->192.0.2.2:2380: connection reset", ErrorClass::Connection),
            ("overlayfs: failed to get redirect (-5)", ErrorClass::FilesystemFailure),
            ("error getting node: node \"cp1\" not found", ErrorClass::ControlPlaneConnection),
            ("failed to normalize token; must be in format k10<ca-hash>", ErrorClass::Authorization),
            ("failed to parse the setting", ErrorClass::InvalidSetting),
            ("dial tcp 127.0.0.1:6443: connect: connection refused", ErrorClass::ControlPlaneConnection),
            ("get https://192.0.2.1:6443: x509: certificate has expired", ErrorClass::CertificateValidity),
        ] {
            assert_eq!(classify(message), class, "{message}");
        }
    }

    #[test]
    fn phrase_inside_an_unrelated_word_is_ignored() {
        for (message, class) in [
            ("failed to create kubelet: open /dev/kmsg: no such file or directory", ErrorClass::MissingFile),
            ("modprobe: the dkms module was not built", ErrorClass::OsSetting),
            ("drm_kms_helper: panic occurred", ErrorClass::Other),
            ("cannot load /etc/letsencrypt/api.pem", ErrorClass::Other),
            ("lease renewal: context deadline exceeded", ErrorClass::Connection),
            ("dial unix /run/vaultkms.socket: connect: connection refused", ErrorClass::KmsProvider),
        ] {
            assert_eq!(classify(message), class, "{message}");
        }
    }
}
