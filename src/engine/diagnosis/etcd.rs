//! Rules for etcd.

pub(super) mod certificate_expired;
pub(super) mod certificate_refused;
pub(crate) mod corrupt;
pub(super) mod cpu_or_disk_starved;
pub(crate) mod data_copies;
pub(crate) mod data_lost;
pub(super) mod even_voter_count;
pub(crate) mod force_new_cluster;
pub(crate) mod fragmented;
pub(crate) mod leader_flapping;
pub(super) mod learner_stuck;
pub(crate) mod member_down;
pub(super) mod member_hung;
pub(super) mod member_partitioned;
pub(super) mod member_removed;
pub(super) mod member_stalling;
pub(crate) mod member_unresponsive_since_start;
pub(super) mod membership_views_conflict;
pub(super) mod metrics_unreadable;
pub(crate) mod near_quota;
pub(crate) mod no_failure_tolerance;
pub(super) mod no_leader;
pub(crate) mod no_space;
pub(super) mod oom_killed;
pub(super) mod peer_urls_outdated;
pub(crate) mod quorum_lost;
pub(super) mod single_voter_left;
pub(crate) mod slow_disk;
pub(super) mod split_brain;
pub(crate) mod voter_gone;
pub(super) mod voter_never_started;
pub(crate) mod voter_state;

use crate::finding::RuleVerdict;
use crate::observation::{EtcdStatus, NodeName, NodeService, NodeServices};
use crate::reason::reason;
use crate::state::view::ClusterView;

/// Raises if any member reports this etcd alarm, such as `NOSPACE`.
fn assess_alarm(view: &ClusterView<'_>, alarm: &str) -> RuleVerdict {
    match view.describe_etcd_alarm(alarm) {
        Some(members) => RuleVerdict::raised(format!("the {alarm} alarm is active on {members}")),
        None => absent_if_any_member_responds(view),
    }
}

/// Returns the verdict of a rule that found no fault. That proves nothing unless a member reports its status.
fn absent_if_any_member_responds(view: &ClusterView<'_>) -> RuleVerdict {
    if view.is_any_etcd_member_responding() {
        return RuleVerdict::ConditionAbsent;
    }
    RuleVerdict::Unknown(reason!("no etcd member is responding").into())
}

/// Returns the etcd service from the node's service list, if defib has that list.
pub(super) fn etcd_service<'a>(view: &ClusterView<'a>, node: &NodeName) -> Option<&'a NodeService> {
    view.node_probe_data::<NodeServices>(node).ok()?.etcd()
}

fn reports_etcd_leader(view: &ClusterView<'_>, node: &NodeName) -> bool {
    view.node_probe_data::<EtcdStatus>(node).is_ok_and(|status| status.leader_id != 0)
}
