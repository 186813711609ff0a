//! Which `vip-provider` rules out a safety check or a playbook.

use super::{SafetyCheck, kube_vip, vip_held_without_lease, vip_service_stuck};
use crate::diagnosis::machine::haproxy_or_keepalived_down::KEEPALIVED_RULE;
use crate::interface::settings::VipProvider::{self, Keepalived, KubeVip, LoadBalancer, Talos};
use crate::platform::Platform;
use crate::playbook::Playbook;

impl SafetyCheck {
    /// Whether the check can pass with this provider. If none is configured, only the node can tell.
    pub(super) fn fits_vip_provider(&self, provider: Option<VipProvider>) -> bool {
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

impl Playbook {
    /// Whether the playbook can ever run with this provider and distribution.
    pub fn fits_vip_provider(&self, provider: Option<VipProvider>, platform: Platform) -> bool {
        (platform == Platform::Talos || !self.requires_check(kube_vip::KUBE_VIP_ABSENT_CHECK.name))
            && (self.trigger.rule.name != KEEPALIVED_RULE.name || provider.is_none_or(VipProvider::may_use_keepalived))
            && self.required_checks.iter().all(|required| required.check.fits_vip_provider(provider))
    }
}
