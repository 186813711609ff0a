//! Recognizes the services that run a control plane, or a proxy in front of one, for their customers.

/// A service whose endpoint can be unreachable while the cluster is healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostedService {
    Eks,
    Gke,
    Aks,
    Omni,
}

const DOMAINS: [(&str, HostedService); 5] = [
    (".eks.amazonaws.com", HostedService::Eks),
    (".eks.amazonaws.com.cn", HostedService::Eks),
    (".gke.goog", HostedService::Gke),
    (".azmk8s.io", HostedService::Aks),
    (".omni.siderolabs.io", HostedService::Omni),
];

impl HostedService {
    /// Recognizes a kubeconfig's server by its lowercase host name.
    pub fn from_host(host: &str) -> Option<HostedService> {
        DOMAINS.into_iter().find(|(domain, _)| host.ends_with(domain)).map(|(_, service)| service)
    }

    /// Recognizes a credential plugin. The server of a GKE cluster is usually an IP address.
    pub fn from_plugin(command: &str) -> Option<HostedService> {
        if command.ends_with("gke-gcloud-auth-plugin") { Some(HostedService::Gke) } else { None }
    }
}
