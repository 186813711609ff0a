//! Opt-in safety check: the distribution can issue valid certificates on the node, and the node needs them.
//!
//! Also tells the mandatory checks when expired certificates hide the state that they would otherwise require.

use std::time::Duration;

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::diagnosis::machine::certificate_file_expiring::{CA_OR_CUSTOM_CERT_RULE, describe_expiry};
use crate::observation::{CertificateFile, EtcdStatus, MachineMetrics, ProbeKind, RequiredProbes};
use crate::platform::Platform;
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "certificates-renewable",
    description: "a certificate that kubeadm, k3s or RKE2 issued on the node is due for renewal. No CA is due, and \
                  the node's clock is within one minute of defib's. Until the last day, an automatic renewal also \
                  requires that all other API servers are ready. On k3s and RKE2, the node must be an etcd follower",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

/// With a larger offset, either the certificates only appear to expire, or the new ones would have wrong dates.
const MAX_CLOCK_OFFSET: Duration = Duration::from_secs(60);

/// Until this long before the expiry, an automatic renewal waits for all other API servers. If a renewal broke one of
/// them, the next could break another.
const URGENT_PERIOD: Duration = Duration::from_secs(24 * 3_600);

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_target(&[ProbeKind::CertificateFiles, ProbeKind::MachineMetrics])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let node = ctx.target_node;
    if ctx.view.platform() != Platform::Kubeadm && !ctx.view.platform().is_k3s_or_rke2() {
        let reason = reason!("defib renews certificates only on kubeadm, k3s and RKE2");
        return CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    }
    let files = ctx.target_probe_data::<Vec<CertificateFile>>(&CHECK)?;
    // A node may still have the files of a distribution that it used earlier.
    let is_in_use = |file: &&CertificateFile| file.belongs_to_k3s_or_rke2() == ctx.view.platform().is_k3s_or_rke2();
    let due_files =
        || files.iter().filter(is_in_use).filter_map(|file| Some((file, describe_expiry(&ctx.view, file)?)));
    if let Some((ca, expiry)) = due_files().find(|(file, _)| file.is_cluster_ca()) {
        let reason =
            reason!("the CA {file} on {node} {expiry}, and defib never replaces a CA", file = ca.path, node, expiry);
        return CHECK.fail_with_blocker(reason, UnblockCondition::WhenFindingResolves(CA_OR_CUSTOM_CERT_RULE.name));
    }
    let expiries = due_files().filter(|(file, _)| file.is_renewed_by_distribution()).map(|(file, _)| file.not_after);
    let Some(first_expiry) = expiries.min() else {
        let reason = reason!("no certificate that the distribution issued on {node} is due for renewal", node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    };
    let can_wait = ctx.operator_request.is_none() && first_expiry > ctx.view.wall_clock_now.later_by(URGENT_PERIOD);
    let unready_peer = ctx.view.apiserver_nodes().find(|peer| *peer != node && !ctx.view.is_apiserver_ready(peer));
    if can_wait && let Some(peer) = unready_peer {
        let reason =
            reason!("the API server on {peer} is not known to be ready, and the renewal is not urgent yet", peer);
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    let offset_ms = ctx.target_probe_data::<MachineMetrics>(&CHECK)?.clock_offset_ms;
    if offset_ms.is_none_or(|offset_ms| Duration::from_millis(offset_ms.unsigned_abs()) > MAX_CLOCK_OFFSET) {
        let reason = reason!(
            "the clock on {node} is not known to be within {limit} of defib's clock",
            node,
            limit = MAX_CLOCK_OFFSET
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    check_leader_not_stopped(ctx)?;
    Ok(reason!("certificates on {node} are due for renewal, and their CAs are valid", node))
}

/// Stopping the leader would pause all writes until the next election.
fn check_leader_not_stopped(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    if !ctx.playbook_disruption().stops_etcd {
        return Ok(());
    }
    let status = ctx.target_probe_data::<EtcdStatus>(&CHECK)?;
    if status.leader_id != status.member_id || ctx.assumes_target_is_follower {
        return Ok(());
    }
    let reason = reason!(
        "the renewal would stop the etcd leader. Allow move-leader-for-renewal, or restart {service} on {node} \
         manually",
        node = ctx.target_node,
        service = ctx.view.platform().display_name()
    );
    CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange)
}

/// Whether the playbook renews kubeadm's certificates, and one that `is_selected` has expired on the target node.
pub(super) fn renews_expired_certificate_file(
    ctx: &SafetyCheckContext<'_>,
    is_selected: fn(&CertificateFile) -> bool,
) -> bool {
    let has_expired = |file: &CertificateFile| is_selected(file) && file.not_after <= ctx.view.wall_clock_now;
    let files = ctx.view.node_probe_data::<Vec<CertificateFile>>(ctx.target_node);
    ctx.playbook.renews_certificates()
        && ctx.view.platform() == Platform::Kubeadm
        && files.is_ok_and(|files| files.iter().any(has_expired))
}
