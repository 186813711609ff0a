//! Which cluster's data an etcd member holds, and how recent it is.

/// The identity of a Kubernetes cluster: the UID of its namespace `kube-system`. etcd's cluster ID is no substitute.
/// It changes with every restore, and stays the same when kubeadm's first node starts again without data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterUid {
    /// The namespace was not read, or is encrypted.
    #[default]
    Unknown,
    /// The namespace does not exist.
    Missing,
    /// The first 64 bits of the UID.
    Known(u64),
}

const UID_LENGTH: usize = 36;
const UID_HYPHENS: [usize; 4] = [8, 13, 18, 23];

impl ClusterUid {
    /// Finds the UID in a stored namespace. In protobuf and in JSON, it precedes the labels and annotations.
    pub fn from_stored_namespace(bytes: &[u8]) -> ClusterUid {
        let fits = |(index, byte): (usize, &u8)| {
            if UID_HYPHENS.contains(&index) { *byte == b'-' } else { byte.is_ascii_hexdigit() }
        };
        let Some(uid) = bytes.windows(UID_LENGTH).find(|window| window.iter().enumerate().all(fits)) else {
            return ClusterUid::Unknown;
        };
        let digits = uid.iter().filter_map(|byte| char::from(*byte).to_digit(16)).take(16);
        ClusterUid::Known(digits.fold(0, |number, digit| number << 4 | u64::from(digit)))
    }

    pub fn is_known(self) -> bool {
        matches!(self, ClusterUid::Known(_))
    }

    /// Whether the two certainly belong to different clusters.
    pub fn conflicts_with(self, other: ClusterUid) -> bool {
        self != other && self != ClusterUid::Unknown && other != ClusterUid::Unknown
    }
}

/// A point in the history of one cluster's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EtcdDataVersion {
    pub cluster_uid: ClusterUid,
    pub revision: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_uid_in_protobuf_and_json_but_not_in_ciphertext() {
        let expected = ClusterUid::Known(0x9c37_34df_116d_4691);
        let protobuf = b"k8s\0\n\x0bkube-system\x12\0\x1a\0\"\0*$9c3734df-116d-4691-81fa-318e7eee4d562\08\0";
        assert_eq!(ClusterUid::from_stored_namespace(protobuf), expected);
        let json = br#"{"metadata":{"name":"kube-system","uid":"9c3734df-116d-4691-81fa-318e7eee4d56"}}"#;
        assert_eq!(ClusterUid::from_stored_namespace(json), expected);
        assert_eq!(ClusterUid::from_stored_namespace(b"k8s:enc:aescbc:v1:key1:\x9c\x37"), ClusterUid::Unknown);
    }
}
