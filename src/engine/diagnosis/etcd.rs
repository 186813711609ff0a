//! Rules for etcd.

pub(super) mod certificate_expired;
pub(super) mod certificate_refused;
pub(crate) mod corrupt;
pub(super) mod cpu_or_disk_starved;
pub(super) mod even_voter_count;
pub(super) mod fragmented;
pub(super) mod leader_flapping;
pub(super) mod learner_stuck;
pub(super) mod member_down;
pub(super) mod member_hung;
pub(super) mod member_partitioned;
pub(super) mod member_removed;
pub(crate) mod member_unresponsive_since_start;
pub(super) mod membership_views_conflict;
pub(super) mod metrics_unreadable;
pub(super) mod near_quota;
pub(crate) mod no_failure_tolerance;
pub(super) mod no_leader;
pub(crate) mod no_space;
pub(super) mod oom_killed;
pub(super) mod peer_urls_outdated;
pub(crate) mod quorum_lost;
pub(super) mod single_voter_left;
pub(super) mod slow_disk;
pub(super) mod voter_never_started;
pub(crate) mod voter_state;
