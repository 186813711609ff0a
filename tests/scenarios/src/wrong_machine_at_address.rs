//! Simulates a node's address leading to another machine.

use defib_engine::observation::MachineIdentity;

/// Overrides of the identity reported at a node's address.
#[derive(Default)]
pub(crate) struct MachineIdentityOverrides {
    responding_host_name: Option<String>,
    certificate_common_name: Option<String>,
    reported_etcd_member_id: Option<u64>,
    holds_vip: Option<bool>,
    is_vip_on_loopback: bool,
}

impl MachineIdentityOverrides {
    /// Applies the scenario line `NODE address: clause`. Returns `false` if the clause is not recognized.
    pub(crate) fn apply_clause(&mut self, clause: &str) -> Result<bool, String> {
        if clause == "its own" {
            *self = MachineIdentityOverrides::default();
        } else if let Some(name) = clause.strip_prefix("leads to ") {
            self.responding_host_name = Some(name.to_owned());
        } else if let Some(name) = clause.strip_prefix("certificate of ") {
            self.certificate_common_name = Some(name.to_owned());
        } else if let Some(id) = clause.strip_prefix("talos of member ") {
            self.reported_etcd_member_id = Some(id.parse().map_err(|_| format!("invalid member ID in `{clause}`"))?);
        } else if ["has the vip", "lacks the vip"].contains(&clause) {
            self.holds_vip = Some(clause.starts_with("has"));
        } else if clause == "vip on loopback" {
            (self.holds_vip, self.is_vip_on_loopback) = (Some(true), true);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Returns the identity reported at the address of node `name`, given its real etcd member ID.
    pub(crate) fn identity_at_address(&self, name: &str, etcd_member_id: u64) -> MachineIdentity {
        let host_name = self.responding_host_name.as_deref().unwrap_or(name).to_owned();
        let certificate_common_name = self.certificate_common_name.as_ref().unwrap_or(&host_name).clone();
        let etcd_member_id = Some(self.reported_etcd_member_id.unwrap_or(etcd_member_id));
        MachineIdentity {
            host_name,
            certificate_common_name,
            etcd_member_id,
            holds_vip: self.holds_vip,
            is_vip_on_loopback: self.is_vip_on_loopback,
            vip_interface: (self.holds_vip == Some(true)).then(|| "eth0".to_owned()),
            ..MachineIdentity::default()
        }
    }
}
