//! Diagnosis rules for the VIP.

pub(super) mod backend_rejects_requests;
pub(crate) mod cannot_fail_over;
pub(crate) mod flapping;
pub(crate) mod holder_apiserver_not_ready;
pub(crate) mod holder_unreachable_from_defib;
pub(crate) mod kube_vip;
pub(super) mod load_balancer_down;
pub(crate) mod lost;
pub(crate) mod manager;
mod manager_state;
pub(crate) mod multiple_holders;

use crate::finding::RuleVerdict;
use crate::observation::ProbeKind;
use crate::reason::reason;
use crate::state::view::ClusterView;

/// Returns the verdict of a rule that saw too few VIP moves to raise a finding. That count means something only if
/// defib can tell the VIP's holder by the certificate that the VIP presents.
fn absent_if_vip_holder_known(view: &ClusterView<'_>) -> RuleVerdict {
    let lookup = view.lookup_vip_probe();
    if lookup.probe_data().is_none() {
        return RuleVerdict::Unknown(lookup.missing_data_reason(ProbeKind::Vip));
    }
    if view.observations.probe_history.last_vip_holder_by_certificate().is_none() {
        return RuleVerdict::Unknown(reason!("defib cannot determine which node holds the VIP").into());
    }
    RuleVerdict::ConditionAbsent
}
