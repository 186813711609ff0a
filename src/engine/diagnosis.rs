//! Every condition that defib can diagnose: one [`DiagnosisRule`] per file, registered in [`ALL_RULES`].
//!
//! Rules are level-triggered: they are evaluated from the whole current state, never from what changed. They are pure
//! and stateless: the debouncer measures how long a condition lasts, and `ClusterView` holds the history.

pub(crate) mod apiserver;
pub mod causal_map;
pub mod component_programs;
mod counter_evidence;
pub(crate) mod defib_self;
mod environment;
pub(crate) mod etcd;
pub(crate) mod host;
mod jobs;
pub(crate) mod machine;
mod observed_node_condition;
pub mod oom_analysis;
pub mod placeholders;
mod replica_comparison;
pub mod root_cause_context;
mod rule;
mod service_evidence;
#[cfg(test)]
mod title_tests;
pub(crate) mod tls_endpoints;
pub(crate) mod vip;
mod workers;

use std::sync::LazyLock;

pub use causal_map::{Component, FailureMode};
pub use environment::{ClusterEnvironment, DatastoreLocation, adapt_title_to_platform, name_kubelet_service};
pub use jobs::TOKEN_LIFETIME;
pub(crate) use observed_node_condition::observed_node_conditions;
pub use observed_node_condition::{ObservedNodeCondition, WorkingApiEvidence};
pub use rule::{Assessor, DiagnosisRule, OutageImpact, RuleTag, VmSetting, WorkerImpact};
pub use workers::worker_placeholder_values;

/// Every rule, from the lowest layer up. Within one [`Component`], a finding can explain those listed after it.
pub static ALL_RULES: &[&DiagnosisRule] = &[
    &defib_self::network_isolated::RULE,
    &defib_self::overloaded::RULE,
    &machine::packet_loss::OWN_NETWORK_RULE,
    &defib_self::credential_expiring::RULE,
    &defib_self::credentials_refused::RULE,
    &defib_self::server_certificate_untrusted::RULE,
    &defib_self::hypervisor_unusable::RULE,
    &defib_self::fence_agent_unusable::RULE,
    &defib_self::capi_access_failing::RULE,
    &defib_self::talos_role_too_weak::RULE,
    &defib_self::credential_overprivileged::RULE,
    &defib_self::talosconfig_uses_vip::RULE,
    &defib_self::etcd_snapshot_stale::RULE,
    &defib_self::etcd_snapshot_failed::RULE,
    &defib_self::etcd_snapshot_suspect::RULE,
    &defib_self::etcd_snapshot_upload_failed::RULE,
    &defib_self::etcd_snapshot_unencrypted::RULE,
    &defib_self::etcd_snapshot_unusable::RULE,
    &defib_self::alerting_or_fallback_broken::RULE,
    &defib_self::allowed_playbook_cannot_run::RULE,
    &host::unreachable::RULE,
    &host::hypervisor_quorum_lost::RULE,
    &host::overcommitted::RULE,
    &host::high_resource_usage::RULE,
    &host::memory_headroom_low::RULE,
    &host::vm_ha_error::RULE,
    &host::vm_destroyed::RULE,
    &host::vm_stopped::RULE,
    &host::vm_crashed::RULE,
    &host::vm_paused::RULE,
    &host::vm_hung::RULE,
    &host::vm_network_down::RULE,
    &host::vm_under_maintenance::RULE,
    &host::vm_memory_reclaimed::RULE,
    &host::vm_ballooning_enabled::RULE,
    &host::vm_memory_small::RULE,
    &host::vm_lacks_cpu_priority::RULE,
    &host::voters_share_host::RULE,
    &host::runs_defib::RULE,
    &machine::cpu_starved_by_host::RULE,
    &machine::resource_shortage::CPU_RULE,
    &machine::being_removed::RULE,
    &machine::reboot_loop::RULE,
    &machine::powered_off::RULE,
    &machine::unreachable::RULE,
    &machine::frozen::RULE,
    &machine::talos_maintenance_mode::RULE,
    &machine::slow_to_start::RULE,
    &machine::booting::RULE,
    &machine::serving_but_boot_unfinished::RULE,
    &machine::rebooted::RULE,
    &machine::talos_api_unresponsive::RULE,
    &machine::talos_certificate_expiring::RULE,
    &machine::ssh_failing::RULE,
    &machine::memory_short::RULE,
    &machine::disk_space_low::RULE,
    &machine::disk_full::RULE,
    &machine::disk_failing::RULE,
    &machine::resource_shortage::LIMIT_RULE,
    &machine::kernel_stalled::RULE,
    &machine::address_taken::RULE,
    &machine::network_card_hangs::RULE,
    &machine::conntrack_full::RULE,
    &machine::large_packets_lost::RULE,
    &machine::packet_loss::RULE,
    &machine::clock_source_unstable::RULE,
    &machine::clock_skewed::RULE,
    &machine::container_runtime_unhealthy::RULE,
    &machine::kubelet_left_stopped::RULE,
    &machine::kubelet_down::RULE,
    &machine::static_pods_not_written::RULE,
    &machine::kubelet_not_starting_apiserver::RULE,
    &machine::kubelet_unhealthy::RULE,
    &machine::swap_enabled::RULE,
    &machine::certificate_file_expiring::KUBELET_RULE,
    &machine::certificate_file_expiring::SELF_SIGNED_RULE,
    &machine::node_not_ready::RULE,
    &apiserver::static_pod_failing::RULE,
    &machine::consistency::NOT_APPLIED_RULE,
    &machine::consistency::DIFFERS_RULE,
    &machine::consistency::INVALID_CERTIFICATE_RULE,
    &machine::consistency::HOSTNAME_RULE,
    &machine::haproxy_or_keepalived_down::HAPROXY_RULE,
    &machine::haproxy_or_keepalived_down::KEEPALIVED_RULE,
    &machine::watchdog_off::RULE,
    &machine::crash_loop_backoff_uncapped::RULE,
    &machine::logs_not_shipped::RULE,
    &etcd::oom_killed::RULE,
    &etcd::slow_disk::RULE,
    &etcd::cpu_or_disk_starved::RULE,
    &etcd::member_removed::RULE,
    &etcd::member_down::RULE,
    &etcd::member_hung::RULE,
    &etcd::member_unresponsive_since_start::RULE,
    &etcd::member_stalling::RULE,
    &etcd::member_partitioned::RULE,
    &jobs::connections::ETCD_RULE,
    &etcd::membership_views_conflict::RULE,
    &etcd::split_brain::RULE,
    &etcd::peer_urls_outdated::RULE,
    &etcd::voter_never_started::RULE,
    &etcd::force_new_cluster::RULE,
    &etcd::data_lost::RULE,
    &etcd::corrupt::RULE,
    &etcd::no_leader::RULE,
    &etcd::quorum_lost::RULE,
    &etcd::leader_flapping::RULE,
    &etcd::no_failure_tolerance::RULE,
    &etcd::single_voter_left::RULE,
    &etcd::learner_stuck::RULE,
    &etcd::no_space::RULE,
    &etcd::near_quota::RULE,
    &etcd::fragmented::RULE,
    &etcd::voter_gone::RULE,
    &etcd::even_voter_count::RULE,
    &apiserver::sql_datastore::SLOW_RULE,
    &apiserver::sql_datastore::NOT_COMPACTED_RULE,
    &etcd::metrics_unreadable::RULE,
    &etcd::certificate_expired::RULE,
    &etcd::certificate_refused::RULE,
    &apiserver::all_failed_after_node_loss::RULE,
    &apiserver::none_ready::RULE,
    &apiserver::oom_killed::RULE,
    &apiserver::request_handling::OVERLOAD_RULE,
    &apiserver::slow::RULE,
    &apiserver::port_taken::RULE,
    &apiserver::cannot_use_etcd::RULE,
    &apiserver::crash_looping::RULE,
    &apiserver::down::RULE,
    &apiserver::hung::RULE,
    &apiserver::not_ready::RULE,
    &apiserver::rejects_requests::RULE,
    &apiserver::stale_after_etcd_restore::RULE,
    &jobs::connections::APISERVER_RULE,
    &apiserver::service_account_keys::RULE,
    &machine::consistency::TOKEN_FLAGS_RULE,
    &apiserver::request_handling::DECRYPTION_RULE,
    &apiserver::request_handling::ADMISSION_RULE,
    &apiserver::request_handling::OUTBOUND_CALLS_RULE,
    &apiserver::request_handling::SERVER_ERRORS_RULE,
    &apiserver::request_handling::KUBELET_CALLS_RULE,
    &jobs::TOKENS_RULE,
    &jobs::WRITES_RULE,
    &jobs::APIS_RULE,
    &apiserver::node_leases_stopped::RULE,
    &workers::vm_exited_unexpectedly::RULE,
    &workers::cpu_starved::RULE,
    &workers::memory_short::RULE,
    &workers::many_not_reporting::RULE,
    &workers::flapping::RULE,
    &apiserver::certificate_expiring::RULE,
    &machine::certificate_file_expiring::CONTROL_PLANE_RULE,
    &machine::certificate_file_expiring::CA_OR_CUSTOM_CERT_RULE,
    &apiserver::certificate_expired::RULE,
    &apiserver::single_node_certificate_expired::RULE,
    &apiserver::certificate_not_yet_valid::RULE,
    &apiserver::controller_manager_crash_looping::RULE,
    &apiserver::controller_manager_down::RULE,
    &jobs::denied_requests::CONTROLLER_MANAGER_RULE,
    &jobs::RECONCILE_RULE,
    &apiserver::scheduler_crash_looping::RULE,
    &apiserver::scheduler_down::RULE,
    &jobs::denied_requests::SCHEDULER_RULE,
    &jobs::SCHEDULE_RULE,
    &vip::multiple_holders::RULE,
    &vip::multiple_holders::ADDRESS_RULE,
    &vip::kube_vip::DOWN_RULE,
    &vip::kube_vip::DENIED_RULE,
    &vip::kube_vip::STUCK_RULE,
    &vip::cannot_fail_over::RULE,
    &vip::kube_vip::SHORT_LEASE_RULE,
    &vip::load_balancer_down::RULE,
    &vip::lost::RULE,
    &vip::holder_unreachable_from_defib::RULE,
    &vip::backend_rejects_requests::RULE,
    &vip::holder_apiserver_not_ready::RULE,
    &vip::flapping::RULE,
];

pub(crate) const ETCD_QUORUM_LOST_FINDING: &str = etcd::quorum_lost::RULE.name;
pub(crate) const ETCD_DATA_LOST_FINDING: &str = etcd::data_lost::RULE.name;
pub(crate) const ETCD_QUORUM_THIN_FINDING: &str = etcd::no_failure_tolerance::RULE.name;
pub(crate) const ETCD_VOTER_GONE_FINDING: &str = etcd::voter_gone::RULE.name;
pub(crate) const ETCD_VOTER_NEVER_STARTED_FINDING: &str = etcd::voter_never_started::RULE.name;
pub(crate) const ETCD_CORRUPT_FINDING: &str = etcd::corrupt::RULE.name;
pub(crate) const ETCD_MEMBER_REMOVED_FINDING: &str = etcd::member_removed::RULE.name;
pub(crate) const ETCD_MEMBER_DOWN_FINDING: &str = etcd::member_down::RULE.name;
pub(crate) const APISERVER_DOWN_FINDING: &str = apiserver::down::RULE.name;
pub(crate) const NODE_NOT_READY_FINDING: &str = machine::node_not_ready::RULE.name;
pub(crate) const CLOCK_SKEWED_FINDING: &str = machine::clock_skewed::RULE.name;
pub(crate) const CERTIFICATE_FILE_EXPIRING_FINDING: &str = machine::certificate_file_expiring::CONTROL_PLANE_RULE.name;
pub(crate) const CERTIFICATE_EXPIRING_FINDING: &str = apiserver::certificate_expiring::RULE.name;
pub(crate) const KUBELET_CERTIFICATE_EXPIRING_FINDING: &str = machine::certificate_file_expiring::KUBELET_RULE.name;
pub(crate) const KUBELET_DOWN_FINDING: &str = machine::kubelet_down::RULE.name;

/// Looks up a rule by its public name.
pub fn find_rule(name: &str) -> Option<&'static DiagnosisRule> {
    // Sorted by length first, so that few comparisons read the names.
    static SORTED_RULES: LazyLock<Vec<&DiagnosisRule>> = LazyLock::new(|| {
        let mut rules = ALL_RULES.to_vec();
        rules.sort_by_key(|rule| (rule.name.len(), rule.name));
        rules
    });
    let index = SORTED_RULES.binary_search_by_key(&(name.len(), name), |rule| (rule.name.len(), rule.name)).ok()?;
    SORTED_RULES.get(index).copied()
}

/// Whether the finding with this public name has the tag.
pub fn finding_has_tag(name: &str, tag: RuleTag) -> bool {
    find_rule(name).is_some_and(|rule| rule.has_tag(tag))
}

/// Whether the finding with this public name has [`RuleTag::PreventsObservingCluster`].
pub fn finding_prevents_observing(name: &str) -> bool {
    finding_has_tag(name, RuleTag::PreventsObservingCluster)
}
