//! Diagnosis rules for defib itself: its network, host, certificates, configuration and subsystems.

pub(super) mod backup_failed;
pub(super) mod backup_stale;
pub(super) mod cluster_api_unusable;
pub(crate) mod credential_expiring;
pub(super) mod credentials_refused;
pub(super) mod hypervisor_unusable;
pub(crate) mod isolated;
pub(super) mod overloaded;
pub(super) mod playbook_not_allowed;
pub(super) mod role_too_strong;
pub(super) mod role_too_weak;
pub(super) mod safety_net_broken;
pub(super) mod talosconfig_uses_vip;
pub(super) mod trust_mismatch;
