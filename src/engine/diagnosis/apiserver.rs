//! Rules for the API servers.

pub(super) mod all_failed_after_node_loss;
pub(crate) mod cannot_use_etcd;
pub(super) mod certificate_expired;
pub(crate) mod certificate_expiring;
pub(super) mod certificate_not_yet_valid;
pub(super) mod controller_manager_crash_looping;
pub(crate) mod controller_manager_down;
pub(super) mod crash_looping;
pub(crate) mod down;
pub(crate) mod hung;
pub(crate) mod mirror_pods;
pub(crate) mod node_leases_stopped;
pub(super) mod none_ready;
pub(crate) mod not_ready;
pub(crate) mod oom_killed;
pub(super) mod port_taken;
pub(crate) mod rejects_requests;
pub(crate) mod request_handling;
pub(super) mod scheduler_crash_looping;
pub(crate) mod scheduler_down;
pub(crate) mod service_account_keys;
pub(super) mod single_node_certificate_expired;
pub(crate) mod slow;
pub(crate) mod sql_datastore;
pub(crate) mod stale_after_etcd_restore;
pub(super) mod static_pod_failing;

use crate::finding::RuleVerdict;
use crate::observation::{NodeName, ProbeData, ProbeKind};
use crate::state::apiserver_failures::ApiserverFailure;
use crate::state::view::ClusterView;

/// Whether a ready API server responds at the VIP.
pub(crate) fn is_vip_ready(view: &ClusterView<'_>) -> bool {
    let lookup = view.lookup_vip_probe();
    matches!(lookup.probe_data(), Some(ProbeData::Vip(vip)) if vip.is_ready)
}

/// Whether the recorded failure of this node's API server includes the etcd check of `/readyz`.
pub(super) fn apiserver_failed_etcd_check(view: &ClusterView<'_>, node: &NodeName) -> bool {
    view.observations.apiserver_failures.get(node).is_some_and(ApiserverFailure::failed_etcd_check)
}

/// For the rules about a server that is ready and still fails. Other findings report one that is known not to be ready.
fn absent_if_unknown_while_unready(
    view: &ClusterView<'_>,
    node: &NodeName,
    verdict: RuleVerdict,
    finding_was_open: bool,
) -> RuleVerdict {
    let is_unready = || {
        let lookup = view.lookup_node_probe(node, ProbeKind::Apiserver);
        lookup.reason_if_state_unknown(ProbeKind::Apiserver).is_none() && !view.is_apiserver_ready(node)
    };
    match verdict {
        RuleVerdict::Unknown(_) if !finding_was_open && is_unready() => RuleVerdict::ConditionAbsent,
        verdict => verdict,
    }
}
