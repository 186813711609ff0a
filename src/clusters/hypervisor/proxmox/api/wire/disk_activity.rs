//! Disk activity of a host that does not appear among its tasks.

use serde::{Deserialize, Deserializer};

use super::lenient_deserialize::{LenientString, LenientU64, deserialize_each_element};

/// `nodes/HOST/replication`: the guests whose disks are being copied to another host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::hypervisor::proxmox::api) struct ReplicatingGuests(pub(in crate::hypervisor::proxmox::api) Vec<u64>);

/// A replication has a process (`pid`) only while it runs.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawReplicationRow {
    guest: LenientU64,
    pid: LenientU64,
}

impl<'de> Deserialize<'de> for ReplicatingGuests {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ReplicatingGuests, D::Error> {
        let mut guests = Vec::new();
        deserialize_each_element(deserializer, |row: RawReplicationRow| {
            if let Some(guest) = row.guest.0
                && row.pid.0.is_some()
            {
                guests.push(guest);
            }
        })?;
        Ok(ReplicatingGuests(guests))
    }
}

/// `nodes/HOST/disks/zfs`: the names of its ZFS pools.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::hypervisor::proxmox::api) struct ZfsPoolNames(pub(in crate::hypervisor::proxmox::api) Vec<String>);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawZfsPoolRow {
    name: LenientString,
}

impl<'de> Deserialize<'de> for ZfsPoolNames {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ZfsPoolNames, D::Error> {
        let mut names = Vec::new();
        deserialize_each_element(deserializer, |row: RawZfsPoolRow| names.extend(row.name.0))?;
        Ok(ZfsPoolNames(names))
    }
}

/// `nodes/HOST/disks/zfs/POOL`: whether a scrub or resilver is in progress, according to `zpool status`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "RawZfsPoolStatus")]
pub(in crate::hypervisor::proxmox::api) struct ZfsPoolStatus {
    pub(in crate::hypervisor::proxmox::api) is_scanning: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawZfsPoolStatus {
    scan: LenientString,
}

impl From<RawZfsPoolStatus> for ZfsPoolStatus {
    fn from(raw: RawZfsPoolStatus) -> ZfsPoolStatus {
        ZfsPoolStatus { is_scanning: raw.scan.0.is_some_and(|scan| scan.contains(" in progress since ")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // There is no sample of a real host. The keys are those that pve-manager and pve-storage write, and the texts are
    // zpool's.
    #[test]
    fn a_replication_runs_while_it_has_a_process() {
        let rows = r#"[{"id": "101-0", "guest": 101, "pid": 4711}, {"id": "102-0", "guest": "102", "fail_count": 0}]"#;
        assert_eq!(serde_json::from_str::<ReplicatingGuests>(rows).unwrap(), ReplicatingGuests(vec![101]));
        assert_eq!(serde_json::from_str::<ReplicatingGuests>("null").unwrap(), ReplicatingGuests::default());
    }

    #[test]
    fn a_pool_is_scanned_until_the_scan_is_done() {
        let is_scanning =
            |scan: &str| serde_json::from_str::<ZfsPoolStatus>(&format!(r#"{{"scan": {scan}}}"#)).unwrap().is_scanning;
        assert!(is_scanning(r#""scrub in progress since Sun Dec 13 00:24:01 2026 1.20T scanned""#));
        assert!(is_scanning(r#""resilver in progress since Sun Dec 13 00:24:01 2026""#));
        assert!(!is_scanning(r#""scrub repaired 0B in 02:13:09 with 0 errors on Sun Dec 13 02:37:10 2026""#));
        assert!(!is_scanning("null"));
        let pools = serde_json::from_str::<ZfsPoolNames>(r#"[{"name": "rpool", "health": "ONLINE"}]"#).unwrap();
        assert_eq!(pools, ZfsPoolNames(vec!["rpool".to_owned()]));
    }
}
