//! Which `vip-provider` rules out a safety check, and with it every playbook that requires the check.

use super::{SafetyCheck, kube_vip, vip_held_without_lease, vip_service_stuck};
use crate::interface::settings::VipProvider::{self, Keepalived, KubeVip, LoadBalancer, Talos};

impl SafetyCheck {
    /// Whether the check can pass with this provider. If none is configured, only the node can tell.
    pub fn fits_vip_provider(&self, provider: Option<VipProvider>) -> bool {
        let fitting: [(&SafetyCheck, &[VipProvider]); 4] = [
            (&kube_vip::KUBE_VIP_RUNNING_CHECK, &[KubeVip, LoadBalancer]),
            (&kube_vip::KUBE_VIP_ABSENT_CHECK, &[Talos]),
            (&vip_held_without_lease::CHECK, &[KubeVip]),
            (&vip_service_stuck::KEEPALIVED_CHECK, &[Keepalived]),
        ];
        let own = fitting.iter().find(|(check, _)| check.name == self.name);
        provider.zip(own).is_none_or(|(provider, (_, providers))| providers.contains(&provider))
    }
}
