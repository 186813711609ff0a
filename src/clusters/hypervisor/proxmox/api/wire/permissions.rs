//! The privileges that defib's tokens need, and the privileges that a token has.
//!
//! `defib credentials proxmox` prints these roles. A role on a deeper path replaces the role above it, so each role
//! names every privilege that defib needs on its path.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::lenient_deserialize::LenientBool;

/// A named set of privileges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProxmoxRole {
    /// The role's name in Proxmox.
    pub name: &'static str,
    pub privileges: &'static [&'static str],
}

/// The role of the read token, on `/`: Proxmox reports the cluster's state only with privileges on `/`.
pub const READ_TOKEN_ROLE: ProxmoxRole = ProxmoxRole { name: "DefibWatch", privileges: &["VM.Audit", "Sys.Audit"] };

/// The role of the write token, on `/vms/ID` of each node.
pub const WRITE_TOKEN_ROLE: ProxmoxRole =
    ProxmoxRole { name: "DefibAct", privileges: &["VM.Audit", "VM.PowerMgmt", "VM.Config.CPU"] };

/// `access/permissions`: the privileges of a token, by path.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(transparent)]
pub struct ProxmoxPermissions(BTreeMap<String, BTreeMap<String, LenientBool>>);

impl ProxmoxPermissions {
    /// Returns the privileges of a role that the token lacks on a path, such as `/` or `/vms/101`.
    pub fn missing_privileges(&self, role: ProxmoxRole, path: &str) -> Vec<&'static str> {
        role.privileges.iter().copied().filter(|privilege| !self.has_privilege(privilege, path)).collect()
    }

    /// Whether the token has a privilege on a path. The nearest listed path decides, at or above the given one. On a
    /// path above, only inherited privileges count.
    pub fn has_privilege(&self, privilege: &str, path: &str) -> bool {
        let mut current = path;
        loop {
            if let Some(privileges) = self.0.get(current) {
                return privileges
                    .get(privilege)
                    .is_some_and(|propagates| current == path || propagates.0 == Some(true));
            }
            current = match current.rsplit_once('/') {
                Some(("", "")) | None => return false,
                Some(("", _)) => "/",
                Some((parent, _)) => parent,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_missing_privileges_by_path() {
        let permissions: ProxmoxPermissions = serde_json::from_str(
            r#"{"/": {"Sys.Audit": 1, "VM.Audit": 1, "VM.PowerMgmt": 0},
                "/vms/101": {"VM.Audit": 1, "VM.PowerMgmt": 1}}"#,
        )
        .unwrap();
        assert_eq!(permissions.missing_privileges(READ_TOKEN_ROLE, "/"), [""; 0]);
        assert_eq!(permissions.missing_privileges(WRITE_TOKEN_ROLE, "/vms/101"), ["VM.Config.CPU"]);
        assert_eq!(
            permissions.missing_privileges(WRITE_TOKEN_ROLE, "/vms/102"),
            ["VM.PowerMgmt", "VM.Config.CPU"],
            "a privilege without the propagate flag is not inherited"
        );
        assert_eq!(ProxmoxPermissions::default().missing_privileges(READ_TOKEN_ROLE, "/"), READ_TOKEN_ROLE.privileges);
    }
}
