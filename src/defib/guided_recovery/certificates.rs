//! Reissues the certificates that a renewal cannot repair: those with wrong names, and a kubelet's expired one.

use std::time::Duration;

use defib_clusters::guided_recovery::certificate_reissue_script::{
    CertificateReissueScript, CertificateState, NodeCertificateKind, NodeCertificates,
};
use defib_clusters::guided_recovery::script_runner::NodeScriptError;
use defib_config::NodeConfig;
use defib_engine::interface::settings::NodeRoles;
use defib_engine::time::HumanDuration;

use super::{
    AdminSshAccess, NODE_LEASE_NAMESPACE, RecoveryError, Result, VerificationFailure, timestamp_for_file_name,
};

const MAX_CLOCK_OFFSET: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the clocks of {} and this host differ by {}; correct the time first", .0, HumanDuration(*.1))]
    ClocksDiffer(String, Duration),
    #[error("{0} and {1} have different CAs. defib never changes a CA")]
    AuthoritiesDiffer(String, String),
    #[error("the CA that issued the {1} certificate on {0} has expired, was replaced, or has no key on that node")]
    CannotSign(String, &'static str),
    #[error("the certificates have changed since the plan was made; run the command again")]
    PlanOutdated,
}

#[derive(Debug)]
pub(crate) struct ReissuePlan<'a> {
    pub(crate) nodes: Vec<NodeReissue<'a>>,
    /// The errors of the nodes that were skipped.
    pub(crate) unreachable_nodes: Vec<RecoveryError>,
    /// The file on each node that receives the old certificates.
    pub(crate) backup_archive_path: String,
}

#[derive(Debug, PartialEq)]
pub(crate) struct NodeReissue<'a> {
    pub(crate) node: &'a NodeConfig,
    kubernetes_name: String,
    pub(crate) certificates: Vec<CertificateState>,
    pub(crate) renews_all_kubeadm_certs: bool,
}

impl<'a> ReissuePlan<'a> {
    pub(crate) fn make(access: &AdminSshAccess<'a>) -> Result<ReissuePlan<'a>> {
        let backup_archive_path = format!("/etc/kubernetes/tmp/defib-certificates-{}.tar", timestamp_for_file_name());
        let mut plan = ReissuePlan { nodes: Vec::new(), unreachable_nodes: Vec::new(), backup_archive_path };
        let mut inspected: Vec<(&NodeConfig, CertificateState)> = Vec::new();
        for node in access.cluster.nodes.iter().filter(|node| node.roles != NodeRoles::EtcdOnly) {
            let state = match CertificateReissueScript::new(&access.login, node.address).inspect() {
                Err(error @ NodeScriptError::Unreachable(_)) => {
                    plan.unreachable_nodes.push(RecoveryError::for_node(&node.name)(error));
                    continue;
                }
                result => result.map_err(RecoveryError::for_node(&node.name))?,
            };
            if state.clock_offset > MAX_CLOCK_OFFSET {
                return Err(Refusal::ClocksDiffer(node.name.clone(), state.clock_offset).into());
            }
            for certificate in &state.certificates {
                if let Some((first_node, first)) = inspected.iter().find(|(_, other)| other.kind == certificate.kind)
                    && first.ca_fingerprint != certificate.ca_fingerprint
                {
                    return Err(Refusal::AuthoritiesDiffer(node.name.clone(), first_node.name.clone()).into());
                }
                inspected.push((node, certificate.clone()));
            }
            plan.nodes.extend(NodeReissue::select(node, state)?);
        }
        Ok(plan)
    }

    /// Repeats the checks, because the confirmation may be hours old. Calls `on_node` before it changes a node.
    pub(crate) fn apply(&self, access: &AdminSshAccess<'a>, on_node: impl Fn(&NodeConfig)) -> Result<()> {
        if ReissuePlan::make(access)?.nodes != self.nodes {
            return Err(Refusal::PlanOutdated.into());
        }
        for NodeReissue { node, certificates, renews_all_kubeadm_certs, .. } in &self.nodes {
            on_node(node);
            let script = CertificateReissueScript::new(&access.login, node.address);
            script
                .repair(&self.backup_archive_path, *renews_all_kubeadm_certs, certificates)
                .map_err(RecoveryError::for_node(&node.name))?;
        }
        Ok(())
    }

    pub(crate) fn verify(&self, access: &AdminSshAccess<'_>) -> Result<()> {
        for NodeReissue { node, certificates, .. } in &self.nodes {
            let script = CertificateReissueScript::new(&access.login, node.address);
            for state in certificates.iter().filter(|state| state.kind != NodeCertificateKind::KubeletClient) {
                access.retry_until_timeout(|| {
                    if script.serves_on_disk_certificate(state.kind).map_err(RecoveryError::for_node(&node.name))? {
                        return Ok(());
                    }
                    let certificate = state.kind.name();
                    Err(VerificationFailure::CertificateNotServed { node: node.name.clone(), certificate }.into())
                })?;
            }
        }
        // Comes before the node leases, which the kubelets may renew through the VIP.
        for NodeReissue { node, .. } in &self.nodes {
            let script = CertificateReissueScript::new(&access.login, node.address);
            access.retry_until_timeout(|| {
                let is_working = script.is_kube_vip_working(access.cluster.vip.as_ref());
                if is_working.map_err(RecoveryError::for_node(&node.name))? {
                    return Ok(());
                }
                Err(VerificationFailure::VipDown(node.name.clone()).into())
            })?;
        }
        let node_leases = self.nodes.iter().map(|entry| (entry.kubernetes_name.as_str(), entry.node.address));
        access.verify_leases_are_renewed(NODE_LEASE_NAMESPACE, node_leases)?;
        let addresses = self.nodes.iter().map(|entry| entry.node.address).cycle();
        access.verify_leases_are_renewed(
            "kube-system",
            ["kube-controller-manager", "kube-scheduler"].into_iter().zip(addresses),
        )
    }
}

impl<'a> NodeReissue<'a> {
    fn select(node: &'a NodeConfig, state: NodeCertificates) -> Result<Option<NodeReissue<'a>>> {
        let NodeCertificates {
            kubernetes_name,
            mut certificates,
            has_expired_kubeadm_cert: renews_all_kubeadm_certs,
            ..
        } = state;
        let is_unusable = |state: &CertificateState| state.is_expired || !state.missing_sans.is_empty();
        if let Some(state) = certificates
            .iter()
            .find(|state| !state.has_usable_issuing_ca && (renews_all_kubeadm_certs || is_unusable(state)))
        {
            return Err(Refusal::CannotSign(node.name.clone(), state.kind.name()).into());
        }
        certificates.retain(is_unusable);
        let needs_repair = renews_all_kubeadm_certs || !certificates.is_empty();
        Ok(needs_repair.then_some(NodeReissue { node, kubernetes_name, certificates, renews_all_kubeadm_certs }))
    }
}
