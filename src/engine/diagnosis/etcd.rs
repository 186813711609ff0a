//! Rules for etcd.

pub(super) mod certificate_expired;
pub(super) mod certificate_refused;
pub(crate) mod corrupt;
pub(super) mod even_voters;
pub(super) mod fragmented;
pub(super) mod last_copy;
pub(super) mod leader_flapping;
pub(super) mod learner_stuck;
pub(super) mod member_cut_off;
pub(super) mod member_down;
pub(super) mod member_hung;
pub(super) mod member_removed;
pub(crate) mod member_waiting;
pub(super) mod members_disagree;
pub(super) mod metrics_closed;
pub(super) mod near_quota;
pub(super) mod no_leader;
pub(crate) mod no_space;
pub(super) mod oom_killed;
pub(super) mod peers_moved;
pub(crate) mod quorum_lost;
pub(crate) mod quorum_thin;
pub(super) mod slow_disk;
pub(super) mod starved;
pub(super) mod voter_never_started;
pub(crate) mod voter_state;
