//! What differs between the versions of Talos and of etcd. No other code compares a version, except with the newest one
//! that was reviewed.

use crate::reviewed_versions::ReviewedProgram::{self, Etcd, Talos};
use crate::reviewed_versions::{Version, parse_version};

/// The port to which Talos 1.14 moves etcd's metrics. The client port then serves only gRPC.
pub const TALOS_ETCD_HTTP_PORT: u16 = 2_383;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionTrait {
    /// talosctl has `--namespace cri`, and warns about `-k`.
    CriNamespace,
    /// New machine configurations have documents for Kubernetes, which conflict with the old keys.
    KubernetesDocuments,
    /// Likewise for etcd.
    EtcdDocuments,
    /// Talos restarts etcd when its settings change. Before, they applied at the next boot.
    RestartsEtcd,
    /// Talos lists no etcd service until the node has data. `EtcdMembershipStatus` says what the node waits for.
    EtcdMembershipStatus,
    /// etcd confirms its leadership before it lists the members.
    LinearizableMemberList,
    /// etcd stores the promotion of a learner.
    StoresPromotions,
    /// `--force-new-cluster` cannot destroy a member whose database is ahead of its log.
    SafeForceNewCluster,
}

/// Each trait with the first release that has it in each minor version, in order. Later minor versions have it too.
const FIRST_VERSIONS: [(VersionTrait, ReviewedProgram, &[Version]); 8] = [
    (VersionTrait::CriNamespace, Talos, &[(1, 14, 0)]),
    (VersionTrait::KubernetesDocuments, Talos, &[(1, 14, 0)]),
    (VersionTrait::EtcdDocuments, Talos, &[(1, 15, 0)]),
    (VersionTrait::RestartsEtcd, Talos, &[(1, 15, 0)]),
    (VersionTrait::EtcdMembershipStatus, Talos, &[(1, 15, 0)]),
    (VersionTrait::LinearizableMemberList, Etcd, &[(3, 5, 0)]),
    (VersionTrait::StoresPromotions, Etcd, &[(3, 6, 0)]),
    (VersionTrait::SafeForceNewCluster, Etcd, &[(3, 5, 36), (3, 6, 17), (3, 7, 4)]),
];

impl VersionTrait {
    /// Whether this version of the trait's program is known to have it.
    pub fn is_in(self, version: &str) -> bool {
        [Talos, Etcd].into_iter().flat_map(|program| traits_of(program, version)).any(|entry| entry == (self, true))
    }
}

/// Returns each trait of the program, and whether the version has it. Empty if that is no version.
pub(crate) fn traits_of(program: ReviewedProgram, version: &str) -> impl Iterator<Item = (VersionTrait, bool)> + use<> {
    let version = parse_version(version);
    FIRST_VERSIONS.into_iter().filter(move |(_, of, _)| *of == program).filter_map(move |(name, _, firsts)| {
        let version @ (major, minor, _) = version?;
        let first = firsts.iter().find(|first| (first.0, first.1) == (major, minor)).or(firsts.last())?;
        Some((name, version >= *first))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backported_fix_begins_at_another_patch_in_each_minor_version() {
        let is_safe = |version| VersionTrait::SafeForceNewCluster.is_in(version);
        assert_eq!(["3.5.36", "3.6.17", "3.7.4-0", "3.8.0", "3.10.1"].map(is_safe), [true; 5]);
        assert_eq!(["3.4.40", "3.5.35", "3.6.16", "3.7.3", "3.7"].map(is_safe), [false; 5]);
    }

    #[test]
    fn a_prerelease_has_the_traits_of_its_release() {
        let has_status = |version| VersionTrait::EtcdMembershipStatus.is_in(version);
        assert_eq!(["v1.14.9", "v1.15.0-beta.1", "v2.0.0"].map(has_status), [false, true, true]);
    }

    #[test]
    fn member_list_is_not_linearizable_before_3_5_or_for_unknown_version() {
        let is_linearizable = |version| VersionTrait::LinearizableMemberList.is_in(version);
        assert_eq!(["3.5.0", "3.6.16", "3.10.1", "4.0.0"].map(is_linearizable), [true; 4]);
        assert_eq!(["3.4.27", "2.3.8", "", "3", "three.five"].map(is_linearizable), [false; 5]);
    }

    #[test]
    fn nothing_is_known_of_an_unreadable_version() {
        for version in ["", "3", "three.five"] {
            assert_eq!(traits_of(Etcd, version).count(), 0, "{version}");
        }
    }
}
