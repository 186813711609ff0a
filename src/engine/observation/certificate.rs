//! The certificates that a node's servers present to their clients, and those on its disk.

use std::time::Duration;

use crate::time::UnixMs;

/// The certificate that one server of a node presents to its clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerCertificate {
    pub server: TlsServer,
    /// Empty if the certificate has no name.
    pub common_name: String,
    /// When the first certificate of its chain expires.
    pub not_after: UnixMs,
    /// That certificate's total validity period. `None` in recordings of older versions.
    pub validity_period: Option<Duration>,
}

/// A certificate on a node's disk, in a file of its own or in a kubeconfig.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFile {
    pub path: String,
    pub not_after: UnixMs,
    pub validity_period: Duration,
}

const KUBEADM_APISERVER_CERTIFICATE_PATH: &str = "/etc/kubernetes/pki/apiserver.crt";
/// The certificates without which kubeadm's API server or etcd cannot serve.
const KUBEADM_SERVING_PATHS: [&str; 4] = [
    KUBEADM_APISERVER_CERTIFICATE_PATH,
    "/etc/kubernetes/pki/apiserver-etcd-client.crt",
    "/etc/kubernetes/pki/etcd/peer.crt",
    "/etc/kubernetes/pki/etcd/server.crt",
];
/// The other files that `kubeadm certs renew all` replaces.
const KUBEADM_CLIENT_PATHS: [&str; 7] = [
    "/etc/kubernetes/pki/apiserver-kubelet-client.crt",
    "/etc/kubernetes/pki/front-proxy-client.crt",
    "/etc/kubernetes/pki/etcd/healthcheck-client.crt",
    "/etc/kubernetes/admin.conf",
    "/etc/kubernetes/controller-manager.conf",
    "/etc/kubernetes/scheduler.conf",
    "/etc/kubernetes/super-admin.conf",
];
const KUBEADM_CA_PATHS: [&str; 3] =
    ["/etc/kubernetes/pki/ca.crt", "/etc/kubernetes/pki/etcd/ca.crt", "/etc/kubernetes/pki/front-proxy-ca.crt"];

impl CertificateFile {
    /// Whether kubeadm, k3s or RKE2 can renew this certificate. None of them renews a CA.
    pub fn is_renewed_by_distribution(&self) -> bool {
        if self.belongs_to_k3s_or_rke2() {
            return !self.path.contains("-ca.");
        }
        self.is_needed_by_apiserver_or_etcd() || KUBEADM_CLIENT_PATHS.contains(&self.path.as_str())
    }

    /// Whether kubeadm's API server or etcd cannot serve without this certificate.
    pub fn is_needed_by_apiserver_or_etcd(&self) -> bool {
        KUBEADM_SERVING_PATHS.contains(&self.path.as_str())
    }

    pub fn is_kubeadm_apiserver_certificate(&self) -> bool {
        self.path == KUBEADM_APISERVER_CERTIFICATE_PATH
    }

    pub fn belongs_to_k3s_or_rke2(&self) -> bool {
        self.path.starts_with("/var/lib/rancher/")
    }

    /// Whether this is one of the CAs of kubeadm, k3s or RKE2.
    pub fn is_cluster_ca(&self) -> bool {
        KUBEADM_CA_PATHS.contains(&self.path.as_str())
            || self.belongs_to_k3s_or_rke2() && !self.is_renewed_by_distribution()
    }

    /// Whether the kubelet is responsible for this certificate. `kubeadm certs renew` does not renew those.
    pub fn belongs_to_kubelet(&self) -> bool {
        self.path.starts_with("/var/lib/kubelet/") || self.path == "/etc/kubernetes/kubelet.conf"
    }

    /// Whether the kubelet authenticates to the API server with this certificate.
    pub fn is_kubelet_client(&self) -> bool {
        self.path == "/var/lib/kubelet/pki/kubelet-client-current.pem" || self.path == "/etc/kubernetes/kubelet.conf"
    }

    /// Whether this is the serving certificate that the kubelet generates at its first start and never rotates.
    pub fn is_self_signed_by_kubelet(&self) -> bool {
        self.path == "/var/lib/kubelet/pki/kubelet.crt"
    }
}

/// Returns how long before its expiry a certificate should have been renewed: `default_margin`, but at most a quarter
/// of its lifetime. One-day certificates are renewed automatically, usually after half of it.
pub fn certificate_renewal_margin(default_margin: Duration, lifetime: Option<Duration>) -> Duration {
    lifetime.map_or(default_margin, |lifetime| default_margin.min(lifetime / 4))
}

/// The servers of a control-plane node that present certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsServer {
    /// The API server.
    Apiserver,
    /// etcd, for its clients.
    Etcd,
    /// etcd, for its other members.
    EtcdPeers,
    /// Talos's API.
    Talos,
}

impl TlsServer {
    /// Returns the display name.
    pub fn name(self) -> &'static str {
        match self {
            TlsServer::Apiserver => "API server",
            TlsServer::Etcd => "etcd",
            TlsServer::EtcdPeers => "etcd (peer port)",
            TlsServer::Talos => "Talos",
        }
    }
}
