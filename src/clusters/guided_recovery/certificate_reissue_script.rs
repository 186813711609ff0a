//! The functions of `deploy/node/certificate-reissue.sh`, with types.

use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use defib_config::VipConfig;
use defib_formats::sanitize::sanitize_server_text;

use super::script_runner::{NodeScriptError, RepairLogin, ScriptRunner, required_value, sections};
use crate::node_driver::ssh::responses::{value_for_key, values_for_key};

const SCRIPT: &str = include_str!("../../../deploy/node/certificate-reissue.sh");

type Result<T> = std::result::Result<T, NodeScriptError>;

/// The certificates that are specific to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeCertificateKind {
    Apiserver,
    EtcdServer,
    EtcdPeer,
    KubeletClient,
}

impl NodeCertificateKind {
    const ALL: [Self; 4] = [Self::Apiserver, Self::EtcdServer, Self::EtcdPeer, Self::KubeletClient];

    pub fn name(self) -> &'static str {
        match self {
            Self::Apiserver => "apiserver",
            Self::EtcdServer => "etcd/server",
            Self::EtcdPeer => "etcd/peer",
            Self::KubeletClient => "kubelet",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateState {
    pub kind: NodeCertificateKind,
    pub ca_fingerprint: String,
    /// The addresses that clients use but the certificate lacks, such as `IP:192.0.2.2`.
    pub missing_sans: Vec<String>,
    pub is_expired: bool,
    /// Whether the node has the CA that issued the certificate, unexpired and with its key.
    pub has_usable_issuing_ca: bool,
}

#[derive(Debug)]
pub struct NodeCertificates {
    /// The name of the Node object.
    pub kubernetes_name: String,
    /// The absolute difference from this host's clock.
    pub clock_offset: Duration,
    /// A certificate that `kubeadm certs renew` covers has expired.
    pub has_expired_kubeadm_cert: bool,
    pub certificates: Vec<CertificateState>,
}

/// A kubeadm node that runs an API server.
#[derive(Clone, Copy)]
pub struct CertificateReissueScript<'a>(ScriptRunner<'a>);

impl<'a> CertificateReissueScript<'a> {
    pub fn new(login: &'a RepairLogin, address: IpAddr) -> CertificateReissueScript<'a> {
        CertificateReissueScript(ScriptRunner { login, address, script: SCRIPT })
    }

    pub fn inspect(&self) -> Result<NodeCertificates> {
        let output = self.0.call(&["inspect"])?;
        let node_time = Duration::from_secs(required_value(&output, "now")?);
        let parse = |(name, section)| {
            let kind = NodeCertificateKind::ALL.into_iter().find(|kind| kind.name() == name);
            Ok(CertificateState {
                kind: kind.ok_or(NodeScriptError::InvalidOutput("certificate"))?,
                ca_fingerprint: required_value(section, "ca")?,
                missing_sans: values_for_key(section, "missing_name").map(sanitize_server_text).collect(),
                is_expired: value_for_key(section, "expired").is_some(),
                has_usable_issuing_ca: value_for_key(section, "can_sign").is_some(),
            })
        };
        Ok(NodeCertificates {
            kubernetes_name: required_value(&output, "node_name")?,
            clock_offset: UNIX_EPOCH.elapsed().unwrap_or_default().abs_diff(node_time),
            has_expired_kubeadm_cert: value_for_key(&output, "needs_renewal").is_some(),
            certificates: sections(&output, "\ncertificate=").map(parse).collect::<Result<_>>()?,
        })
    }

    /// Saves the old files in `archive`, reissues the certificates and restarts the kubelet.
    pub fn repair(
        &self,
        archive: &str,
        renews_all_kubeadm_certs: bool,
        certificates: &[CertificateState],
    ) -> Result<()> {
        let mut arguments = vec!["repair", archive, if renews_all_kubeadm_certs { "true" } else { "false" }];
        arguments.extend(certificates.iter().map(|state| state.kind.name()));
        self.0.call(&arguments).map(drop)
    }

    /// Whether the server presents the certificate that is on disk.
    pub fn serves_on_disk_certificate(&self, certificate: NodeCertificateKind) -> Result<bool> {
        Ok(value_for_key(&self.0.call(&["check_served", certificate.name()])?, "served").is_some())
    }

    /// Whether an API server is ready at the VIP, which defaults to the endpoint in `admin.conf`. Always true on a node
    /// without kube-vip.
    pub fn is_kube_vip_working(&self, vip: Option<&VipConfig>) -> Result<bool> {
        let endpoint = vip.map(VipConfig::to_string).unwrap_or_default();
        Ok(value_for_key(&self.0.call(&["check_vip", &endpoint])?, "ready").is_some())
    }
}
