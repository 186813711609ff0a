//! The keys of Talos's machine configuration that have moved to documents of their own.
//!
//! An upgraded node keeps the key and rejects the document, and a new node does the opposite. Only `os:admin` may read
//! the configuration. So a step names both places, unless the node's Talos is too old to have the document.

use defib_engine::diagnosis::ObservedNodeCondition;
use defib_engine::version_traits::VersionTrait::{self, EtcdDocuments, KubernetesDocuments};

/// In a step, `{KEY}` names the setting.
#[derive(Clone, Copy, Debug)]
pub struct MovedTalosSetting {
    pub key: &'static str,
    pub document: &'static str,
    pub key_in_document: &'static str,
    pub moved_with: VersionTrait,
}

const fn moved(
    key: &'static str,
    document: &'static str,
    key_in_document: &'static str,
    moved_with: VersionTrait,
) -> MovedTalosSetting {
    MovedTalosSetting { key, document, key_in_document, moved_with }
}

pub const MOVED_TALOS_SETTINGS: [MovedTalosSetting; 7] = [
    moved("cluster.ca", "KubeAPIServerCAConfig", "issuingCA", KubernetesDocuments),
    moved("cluster.serviceAccount.key", "KubeServiceAccountConfig", "issuer.privateKey", KubernetesDocuments),
    moved("cluster.secretboxEncryptionSecret", "KubeEtcdEncryptionConfig", "config", KubernetesDocuments),
    moved("machine.kubelet.extraConfig", "KubeletConfig", "config", KubernetesDocuments),
    moved("cluster.etcd.ca", "EtcdCAConfig", "issuingCA", EtcdDocuments),
    moved("cluster.etcd.extraArgs", "EtcdMemberConfig", "extraArgs", EtcdDocuments),
    moved("cluster.etcd.advertisedSubnets", "EtcdMemberConfig", "advertisedSubnets", EtcdDocuments),
];

/// Replaces each `{KEY}` with the places where the node can have that setting.
pub(crate) fn name_settings(mut text: String, conditions: &[ObservedNodeCondition]) -> String {
    for MovedTalosSetting { key, document, key_in_document, moved_with } in MOVED_TALOS_SETTINGS {
        if !text.contains(key) {
            continue;
        }
        let mut places = format!("`{key}`");
        if !conditions.contains(&ObservedNodeCondition::Version(moved_with, false)) {
            places += &format!(" (or `{key_in_document}` in the `{document}` document, if there is one)");
        }
        text = text.replace(&format!("{{{key}}}"), &places);
    }
    text
}
