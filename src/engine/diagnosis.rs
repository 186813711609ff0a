//! Every condition that defib can diagnose: one [`DiagnosisRule`] per file, registered in [`ALL_RULES`].
//!
//! Rules are level-triggered: they are evaluated from the whole current state, never from what changed. They are pure
//! and stateless: the debouncer measures how long a condition lasts, and the view holds the history.

pub(crate) mod apiserver;
pub mod causal_map;
pub(crate) mod etcd;
pub(crate) mod host;
mod kubeadm_steps;
pub(crate) mod machine;
pub mod memory;
pub(crate) mod observer;
pub(crate) mod placeholders;
mod rule;
pub(crate) mod tls_endpoints;
pub(crate) mod vip;
mod workers;

pub use causal_map::{Component, FailureMode};
pub use placeholders::TemplateVars;
pub use rule::{DiagnosisRule, OutageImpact, RuleTag};
pub use workers::worker_placeholder_values as of_workers;

/// Every rule, from the lowest layer up. Within one [`Component`], a finding can explain those listed after it.
pub static ALL_RULES: &[&DiagnosisRule] = &[
    &observer::isolated::RULE,
    &observer::overloaded::RULE,
    &observer::credential_expiring::RULE,
    &observer::credentials_refused::RULE,
    &observer::trust_mismatch::RULE,
    &observer::hypervisor_unusable::RULE,
    &observer::cluster_api_unusable::RULE,
    &observer::role_too_weak::RULE,
    &observer::role_too_strong::RULE,
    &observer::talosconfig_uses_vip::RULE,
    &observer::backup_stale::RULE,
    &observer::backup_failed::RULE,
    &observer::safety_net_broken::RULE,
    &observer::playbook_not_allowed::RULE,
    &host::unreachable::RULE,
    &host::no_quorum::RULE,
    &host::overcommitted::RULE,
    &host::busy::RULE,
    &host::headroom_low::RULE,
    &host::vm_ha_error::RULE,
    &host::vm_destroyed::RULE,
    &host::vm_stopped::RULE,
    &host::vm_crashed::RULE,
    &host::vm_paused::RULE,
    &host::vm_hung::RULE,
    &host::vm_network_down::RULE,
    &host::vm_busy::RULE,
    &host::vm_memory_reclaimed::RULE,
    &host::vm_ballooning::RULE,
    &host::vm_memory_small::RULE,
    &host::vm_unprioritised::RULE,
    &host::voters_share::RULE,
    &host::runs_defib::RULE,
    &machine::host_starved::RULE,
    &machine::leaving::RULE,
    &machine::flapping::RULE,
    &machine::unreachable::RULE,
    &machine::frozen::RULE,
    &machine::unconfigured::RULE,
    &machine::starting::RULE,
    &machine::boot_unfinished::RULE,
    &machine::rebooted::RULE,
    &machine::talos_hung::RULE,
    &machine::talos_certificate_expiring::RULE,
    &machine::memory_short::RULE,
    &machine::disk_low::RULE,
    &machine::disk_full::RULE,
    &machine::disk_failing::RULE,
    &machine::kernel_stalled::RULE,
    &machine::network_card_hangs::RULE,
    &machine::conntrack_full::RULE,
    &machine::large_packets_lost::RULE,
    &machine::clock_source_unstable::RULE,
    &machine::clock_skewed::RULE,
    &machine::runtime_unhealthy::RULE,
    &machine::kubelet_left_stopped::RULE,
    &machine::kubelet_down::RULE,
    &machine::pods_not_written::RULE,
    &machine::kubelet_wedged::RULE,
    &machine::kubelet_unhealthy::RULE,
    &machine::node_not_ready::RULE,
    &machine::watchdog_off::RULE,
    &machine::back_off_uncapped::RULE,
    &machine::logs_not_shipped::RULE,
    &etcd::oom_killed::RULE,
    &etcd::slow_disk::RULE,
    &etcd::starved::RULE,
    &etcd::member_removed::RULE,
    &etcd::member_down::RULE,
    &etcd::member_hung::RULE,
    &etcd::member_waiting::RULE,
    &etcd::member_cut_off::RULE,
    &etcd::members_disagree::RULE,
    &etcd::peers_moved::RULE,
    &etcd::voter_never_started::RULE,
    &etcd::corrupt::RULE,
    &etcd::no_leader::RULE,
    &etcd::quorum_lost::RULE,
    &etcd::leader_flapping::RULE,
    &etcd::quorum_thin::RULE,
    &etcd::last_copy::RULE,
    &etcd::learner_stuck::RULE,
    &etcd::no_space::RULE,
    &etcd::near_quota::RULE,
    &etcd::fragmented::RULE,
    &etcd::even_voters::RULE,
    &etcd::metrics_closed::RULE,
    &etcd::certificate_expired::RULE,
    &etcd::certificate_refused::RULE,
    &apiserver::followed_node::RULE,
    &apiserver::none_ready::RULE,
    &apiserver::oom_killed::RULE,
    &apiserver::slow::RULE,
    &apiserver::port_taken::RULE,
    &apiserver::cannot_use_etcd::RULE,
    &apiserver::crash_looping::RULE,
    &apiserver::down::RULE,
    &apiserver::hung::RULE,
    &apiserver::not_ready::RULE,
    &apiserver::refuses::RULE,
    &apiserver::older_than_etcd::RULE,
    &apiserver::node_leases_stopped::RULE,
    &workers::vm_ended::RULE,
    &workers::starved::RULE,
    &workers::memory_short::RULE,
    &workers::lost::RULE,
    &workers::flapping::RULE,
    &apiserver::certificate_expiring::RULE,
    &apiserver::certificate_expired::RULE,
    &apiserver::own_certificate_expired::RULE,
    &apiserver::certificate_not_yet_valid::RULE,
    &apiserver::controller_manager_crash_looping::RULE,
    &apiserver::controller_manager_down::RULE,
    &apiserver::scheduler_crash_looping::RULE,
    &apiserver::scheduler_down::RULE,
    &vip::split::RULE,
    &vip::load_balancer_down::RULE,
    &vip::lost::RULE,
    &vip::hidden::RULE,
    &vip::refuses::RULE,
    &vip::on_sick_node::RULE,
    &vip::flapping::RULE,
];

/// The finding that only the daemon can open. A one-shot check gets it from the daemon.
pub const SAFETY_NET_BROKEN_FINDING: &str = observer::safety_net_broken::RULE.name;

/// While this finding is open, no etcd member serves reads, and defib works out which snapshot a restore would use.
pub const ETCD_QUORUM_LOST_FINDING: &str = etcd::quorum_lost::RULE.name;

pub const ETCD_NO_LEADER_FINDING: &str = etcd::no_leader::RULE.name;

pub const NODE_NOT_READY_FINDING: &str = machine::node_not_ready::RULE.name;

/// Looks up a rule by its public name.
pub fn find_rule(name: &str) -> Option<&'static DiagnosisRule> {
    ALL_RULES.iter().copied().find(|rule| rule.name == name)
}

/// Whether the finding with this public name has [`RuleTag::HidesClusterState`].
pub fn finding_hides_cluster_state(name: &str) -> bool {
    find_rule(name).is_some_and(|rule| rule.has_tag(RuleTag::HidesClusterState))
}
