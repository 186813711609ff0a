//! Diagnosis rules for defib itself: its network, host, certificates, configuration and subsystems.

pub(super) mod alerting_or_fallback_broken;
pub(super) mod allowed_playbook_cannot_run;
pub(super) mod capi_access_failing;
pub(crate) mod credential_expiring;
pub(super) mod credential_overprivileged;
pub(super) mod credentials_refused;
pub(super) mod etcd_snapshot_failed;
pub(super) mod etcd_snapshot_stale;
pub(super) mod etcd_snapshot_suspect;
pub(super) mod etcd_snapshot_unencrypted;
pub(super) mod etcd_snapshot_unusable;
pub(super) mod etcd_snapshot_upload_failed;
pub(crate) mod fence_agent_unusable;
pub(super) mod hypervisor_unusable;
pub(crate) mod network_isolated;
pub(super) mod overloaded;
pub(super) mod server_certificate_untrusted;
pub(super) mod talos_role_too_weak;
pub(super) mod talosconfig_uses_vip;
