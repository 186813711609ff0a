//! Who answers at a node's address, where a scenario says that it is not the node's own machine.

use defib_engine::observation::MachineIdentity;

/// What is not the node's own there.
#[derive(Default)]
pub(crate) struct Address {
    /// The host name of the machine that answers.
    leads_to: Option<String>,
    certificate_of: Option<String>,
    talos_of_member: Option<u64>,
    holds_vip: Option<bool>,
}

impl Address {
    /// False: these words mean nothing here.
    pub(crate) fn set(&mut self, clause: &str) -> Result<bool, String> {
        if clause == "its own" {
            *self = Address::default();
        } else if let Some(name) = clause.strip_prefix("leads to ") {
            self.leads_to = Some(name.to_owned());
        } else if let Some(name) = clause.strip_prefix("certificate of ") {
            self.certificate_of = Some(name.to_owned());
        } else if let Some(id) = clause.strip_prefix("talos of member ") {
            self.talos_of_member = Some(id.parse().map_err(|_| format!("{clause} names no member"))?);
        } else if ["has the vip", "lacks the vip"].contains(&clause) {
            self.holds_vip = Some(clause.starts_with("has"));
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// What is answered at the address of this node, which has this member of etcd.
    pub(crate) fn says(&self, name: &str, member_id: u64) -> MachineIdentity {
        let host_name = self.leads_to.as_deref().unwrap_or(name).to_owned();
        let certificate_name = self.certificate_of.as_ref().unwrap_or(&host_name).clone();
        let member_id = Some(self.talos_of_member.unwrap_or(member_id));
        MachineIdentity { host_name, certificate_name, member_id, holds_vip: self.holds_vip, uuid: None }
    }
}
