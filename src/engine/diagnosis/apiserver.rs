//! Rules for the API servers.

pub(super) mod cannot_use_etcd;
pub(super) mod certificate_expired;
pub(super) mod certificate_expiring;
pub(super) mod certificate_not_yet_valid;
pub(super) mod controller_manager_crash_looping;
pub(super) mod controller_manager_down;
pub(super) mod crash_looping;
pub(crate) mod down;
pub(super) mod followed_node;
pub(crate) mod hung;
pub(crate) mod node_leases_stopped;
pub(super) mod none_ready;
pub(super) mod not_ready;
pub(super) mod older_than_etcd;
pub(crate) mod oom_killed;
pub(super) mod own_certificate_expired;
pub(super) mod port_taken;
pub(crate) mod refuses;
pub(super) mod scheduler_crash_looping;
pub(super) mod scheduler_down;
pub(crate) mod slow;

use crate::observation::{ProbeData, ProbeKind, ProbeTarget};
use crate::state::view::ClusterView;

/// Whether a ready API server responds at the VIP.
pub(crate) fn is_vip_ready(view: &ClusterView<'_>) -> bool {
    let lookup = view.lookup_probe(&ProbeTarget::Vip(view.cluster.clone()), ProbeKind::Vip);
    matches!(lookup.probe_data(), Some(ProbeData::Vip(vip)) if vip.is_ready)
}
