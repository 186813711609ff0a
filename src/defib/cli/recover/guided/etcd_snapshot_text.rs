//! The text about the snapshot that a restore would use.

use defib_backups::database::ObjectCounts;
use defib_backups::names::parse_file_name;
use defib_config::ClusterConfig;
use defib_engine::platform::Platform;
use defib_engine::reason::join_with_and;
use defib_engine::time::HumanDuration;
use defib_system::clock::Clock;

use crate::guided_recovery::etcd::snapshot::{OpenedSnapshot, SnapshotOrigin};

pub(super) fn snapshot_lines(
    snapshot: &OpenedSnapshot,
    origin: SnapshotOrigin,
    cluster: &ClusterConfig,
) -> Vec<String> {
    let ObjectCounts { objects, namespaces, nodes, secrets, .. } = snapshot.content.counts;
    let parsed = snapshot.name.file_name().and_then(|name| parse_file_name(&cluster.name, name.to_str()?));
    let age =
        parsed.map(|(at, _)| format!(", taken {} ago,", HumanDuration(Clock::start().now().wall.duration_since(at))));
    let (certificates, encryption) = match cluster.platform() {
        Platform::Talos => ("in the machine configuration", "`secretboxEncryptionSecret` or `aescbcEncryptionSecret`"),
        _ => ("in /etc/kubernetes/pki", "the API server's `--encryption-provider-config`"),
    };
    let mut lines = vec![
        format!(
            "  {}{} is intact, at revision {}, with {objects} objects (namespaces: {namespaces}, nodes: {nodes}, \
             Secrets: {secrets}).",
            snapshot.name.display(),
            age.unwrap_or_default(),
            snapshot.content.revision
        ),
        match origin {
            SnapshotOrigin::ThisCluster => "  It belongs to this cluster.",
            SnapshotOrigin::OtherCluster => "  WARNING: It belongs to another cluster.",
            SnapshotOrigin::Unknown => {
                "  WARNING: defib cannot tell whether it belongs to this cluster. Make sure of that yourself."
            }
        }
        .to_owned(),
        format!(
            "  The nodes need the CAs and the service account key that the cluster had then, {certificates}. The \
             snapshot does not contain them."
        ),
    ];
    let keys = Vec::from_iter(snapshot.content.encryption_keys.iter().cloned());
    if !keys.is_empty() {
        lines.push(format!(
            "  Its encrypted objects are unreadable without the key {}, in {encryption}.",
            join_with_and(&keys)
        ));
    }
    lines
}
