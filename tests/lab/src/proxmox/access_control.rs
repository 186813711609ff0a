//! Access control: API tokens, roles, and the paths on which they are granted.
//!
//! Follows pve-access-control: a role on a deeper path replaces those above it, and a privilege-separated token has at
//! most its user's privileges. Does not implement passwords, groups or pools.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::response::ProxmoxHttpError;
use crate::layout::LabNode;

/// The user with all privileges.
const ROOT_USER: &str = "root@pam";
/// The role that revokes all privileges.
const NO_ACCESS: &str = "NoAccess";
/// Every privilege in Proxmox VE 9.
const PRIVILEGES: [&str; 47] = [
    "Datastore.Allocate",
    "Datastore.AllocateSpace",
    "Datastore.AllocateTemplate",
    "Datastore.Audit",
    "Group.Allocate",
    "Mapping.Audit",
    "Mapping.Modify",
    "Mapping.Use",
    "Permissions.Modify",
    "Pool.Allocate",
    "Pool.Audit",
    "Realm.Allocate",
    "Realm.AllocateUser",
    "SDN.Allocate",
    "SDN.Audit",
    "SDN.Use",
    "Sys.AccessNetwork",
    "Sys.Audit",
    "Sys.Console",
    "Sys.Incoming",
    "Sys.Modify",
    "Sys.PowerMgmt",
    "Sys.Syslog",
    "User.Modify",
    "VM.Allocate",
    "VM.Audit",
    "VM.Backup",
    "VM.Clone",
    "VM.Config.CDROM",
    "VM.Config.CPU",
    "VM.Config.Cloudinit",
    "VM.Config.Disk",
    "VM.Config.HWType",
    "VM.Config.Memory",
    "VM.Config.Network",
    "VM.Config.Options",
    "VM.Console",
    "VM.GuestAgent.Audit",
    "VM.GuestAgent.FileRead",
    "VM.GuestAgent.FileSystemMgmt",
    "VM.GuestAgent.FileWrite",
    "VM.GuestAgent.Unrestricted",
    "VM.Migrate",
    "VM.PowerMgmt",
    "VM.Replicate",
    "VM.Snapshot",
    "VM.Snapshot.Rollback",
];
/// The privileges of `PVEAuditor`.
const AUDITOR_PRIVILEGES: [&str; 7] =
    ["Datastore.Audit", "Mapping.Audit", "Pool.Audit", "SDN.Audit", "Sys.Audit", "VM.Audit", "VM.GuestAgent.Audit"];

/// The tokens of a healthy inventory: name, secret, and whether the token is privilege-separated. Valid only in the
/// lab.
pub const LAB_API_TOKENS: [(&str, &str, bool); 3] = [
    ("root@pam!lab", "00000000-0000-4000-8000-000000000001", false),
    ("defib@pve!watch", "00000000-0000-4000-8000-000000000002", true),
    ("defib@pve!act", "00000000-0000-4000-8000-000000000003", true),
];

/// Tokens, roles and the access control list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessControl {
    /// Privileges by the role that has them.
    pub roles: BTreeMap<String, BTreeSet<String>>,
    /// API tokens by their full name, `USER@REALM!NAME`.
    pub tokens: BTreeMap<String, ProxmoxApiToken>,
    /// The access control list.
    #[serde(rename = "grants")]
    pub acl: Vec<AclEntry>,
}

/// An API token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxmoxApiToken {
    pub secret: String,
    /// Whether the token needs its own grants (`privsep`). Otherwise it has all of its user's privileges.
    #[serde(rename = "apart")]
    pub privsep: bool,
}

/// An entry of the access control list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclEntry {
    /// Such as `/vms/101`.
    pub path: String,
    /// A user or a token.
    #[serde(rename = "to")]
    pub principal: String,
    pub role: String,
    /// Whether the role also applies to subpaths.
    #[serde(rename = "spreads")]
    pub propagate: bool,
}

impl AccessControl {
    /// Returns the minimum that defib needs, for its user and its tokens: one read-only token, and one that acts on the
    /// nodes.
    pub fn least_privilege_for_defib() -> Self {
        let role = |name: &str, privileges: &[&str]| {
            (name.to_owned(), privileges.iter().map(|privilege| (*privilege).to_owned()).collect())
        };
        let entry = |path: &str, principal: &str, role: &str| AclEntry {
            path: path.to_owned(),
            principal: principal.to_owned(),
            role: role.to_owned(),
            propagate: true,
        };
        let mut acl = vec![entry("/", "defib@pve", "DefibWatch"), entry("/", "defib@pve!watch", "DefibWatch")];
        for node in LabNode::CONTROL_PLANES {
            let path = format!("/vms/{}", node.vm_id());
            acl.extend(["defib@pve", "defib@pve!act"].map(|principal| entry(&path, principal, "DefibAct")));
        }
        let token = |(name, secret, privsep): (&str, &str, bool)| {
            (name.to_owned(), ProxmoxApiToken { secret: secret.to_owned(), privsep })
        };
        Self {
            roles: BTreeMap::from([
                role("Administrator", &PRIVILEGES),
                role("PVEAuditor", &AUDITOR_PRIVILEGES),
                role("DefibWatch", &["VM.Audit", "Sys.Audit"]),
                role("DefibAct", &["VM.Audit", "VM.PowerMgmt", "VM.Config.CPU"]),
            ]),
            tokens: LAB_API_TOKENS.into_iter().map(token).collect(),
            acl,
        }
    }

    /// Returns the token name for an `Authorization` header.
    pub(super) fn authenticate(&self, authorization: Option<&str>) -> Result<String, ProxmoxHttpError> {
        let token = authorization.and_then(|text| text.strip_prefix("PVEAPIToken="));
        let (name, secret) =
            token.ok_or_else(|| ProxmoxHttpError::unauthorized("No ticket"))?.rsplit_once('=').unwrap_or_default();
        match self.tokens.get(name) {
            Some(token) if token.secret == secret => Ok(name.to_owned()),
            _ => Err(ProxmoxHttpError::unauthorized("Authentication failed!")),
        }
    }

    /// Returns a principal's privileges at a path, each with whether it propagates to subpaths.
    pub(super) fn privileges(&self, principal: &str, path: &str) -> BTreeMap<String, bool> {
        if principal == ROOT_USER {
            return PRIVILEGES.into_iter().map(|privilege| (privilege.to_owned(), true)).collect();
        }
        let Some((user, _)) = principal.split_once('!') else { return self.granted_privileges(principal, path) };
        let user_privileges = self.privileges(user, path);
        match self.tokens.get(principal) {
            None => BTreeMap::new(),
            Some(token) if !token.privsep => user_privileges,
            Some(_) => {
                let intersect = |(privilege, propagate): (String, bool)| {
                    let user_propagates = *user_privileges.get(&privilege)?;
                    Some((privilege, propagate && user_propagates))
                };
                self.granted_privileges(principal, path).into_iter().filter_map(intersect).collect()
            }
        }
    }

    /// Returns whether a principal has any of these privileges at a path.
    pub(super) fn has_any_privilege(&self, principal: &str, path: &str, any_of: &[&str]) -> bool {
        let privileges = self.privileges(principal, path);
        any_of.iter().any(|privilege| privileges.contains_key(*privilege))
    }

    /// Like `has_any_privilege`, but returns Proxmox's permission error.
    pub(super) fn require_any_privilege(
        &self,
        principal: &str,
        path: &str,
        any_of: &[&str],
    ) -> Result<(), ProxmoxHttpError> {
        if self.has_any_privilege(principal, path, any_of) {
            Ok(())
        } else {
            Err(ProxmoxHttpError::forbidden(path, any_of))
        }
    }

    fn granted_privileges(&self, principal: &str, path: &str) -> BTreeMap<String, bool> {
        let mut roles: Vec<&AclEntry> = Vec::new();
        for ancestor in path_ancestors(path) {
            let applies = |entry: &&AclEntry| {
                entry.principal == principal && entry.path == ancestor && (entry.propagate || ancestor == path)
            };
            let entries: Vec<&AclEntry> = self.acl.iter().filter(applies).collect();
            if !entries.is_empty() {
                roles = entries;
            }
        }
        let mut privileges = BTreeMap::new();
        if roles.iter().any(|entry| entry.role == NO_ACCESS) {
            return privileges;
        }
        for entry in roles {
            for privilege in self.roles.get(&entry.role).into_iter().flatten() {
                *privileges.entry(privilege.clone()).or_insert(false) |= entry.propagate;
            }
        }
        privileges
    }
}

/// Returns a path and its ancestors, root first.
fn path_ancestors(path: &str) -> Vec<&str> {
    let ends = path.match_indices('/').map(|(index, _)| index).skip(1).chain([path.len()]);
    let below = ends.map(|end| &path[..end]).filter(|ancestor| *ancestor != "/");
    ["/"].into_iter().chain(below).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn privilege_names(access: &AccessControl, principal: &str, path: &str) -> String {
        access.privileges(principal, path).into_keys().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn lists_path_ancestors_from_root() {
        assert_eq!(path_ancestors("/"), ["/"]);
        assert_eq!(path_ancestors("/vms/101"), ["/", "/vms", "/vms/101"]);
    }

    /// Measured on real Proxmox: a role on a deeper path replaces the one above, and a privilege-separated token has
    /// the intersection of its own and its user's privileges.
    #[test]
    fn deeper_role_replaces_and_token_is_limited_by_its_user() {
        let mut access = AccessControl::least_privilege_for_defib();
        assert_eq!(privilege_names(&access, "defib@pve!watch", "/"), "Sys.Audit VM.Audit");
        assert_eq!(privilege_names(&access, "defib@pve!watch", "/vms/101"), "VM.Audit");
        assert_eq!(privilege_names(&access, "defib@pve!act", "/vms/101"), "VM.Audit VM.Config.CPU VM.PowerMgmt");
        assert_eq!(privilege_names(&access, "defib@pve!act", "/vms/201"), "");
        assert_eq!(access.privileges("root@pam!lab", "/vms/201").len(), PRIVILEGES.len());
        access.acl.retain(|entry| entry.principal != "defib@pve");
        assert_eq!(privilege_names(&access, "defib@pve!act", "/vms/101"), "", "the token's user has no privileges");
    }

    #[test]
    fn non_propagating_role_applies_only_to_its_path() {
        let mut access = AccessControl::least_privilege_for_defib();
        for entry in &mut access.acl {
            entry.propagate = entry.path != "/";
        }
        assert_eq!(privilege_names(&access, "defib@pve!watch", "/"), "Sys.Audit VM.Audit");
        assert_eq!(privilege_names(&access, "defib@pve!watch", "/nodes/pve1"), "");
        access.acl.push(AclEntry {
            path: "/vms".to_owned(),
            principal: "defib@pve".to_owned(),
            role: NO_ACCESS.to_owned(),
            propagate: true,
        });
        assert_eq!(privilege_names(&access, "defib@pve", "/vms/201"), "");
    }

    #[test]
    fn authenticates_token_by_full_name_and_secret() {
        let access = AccessControl::least_privilege_for_defib();
        let authenticate = |text| access.authenticate(text).map_err(|error| error.message);
        let (name, secret, _privsep) = LAB_API_TOKENS[1];
        let header = format!("PVEAPIToken={name}={secret}");
        assert_eq!(authenticate(Some(&header)), Ok(name.to_owned()));
        assert_eq!(authenticate(None), Err("No ticket".to_owned()));
        assert_eq!(authenticate(Some("Basic eA==")), Err("No ticket".to_owned()));
        assert_eq!(authenticate(Some("PVEAPIToken=defib@pve!watch=x")), Err("Authentication failed!".to_owned()));
        assert_eq!(authenticate(Some("PVEAPIToken=x")), Err("Authentication failed!".to_owned()));
    }
}
