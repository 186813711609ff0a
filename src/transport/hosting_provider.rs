//! Recognizes the services that run a control plane, or a proxy in front of one, for their customers.

/// A service whose endpoint can be unreachable while the cluster is healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostingProvider {
    Eks,
    Gke,
    Aks,
    Omni,
}

const DOMAINS: [(&str, HostingProvider); 5] = [
    (".eks.amazonaws.com", HostingProvider::Eks),
    (".eks.amazonaws.com.cn", HostingProvider::Eks),
    (".gke.goog", HostingProvider::Gke),
    (".azmk8s.io", HostingProvider::Aks),
    (".omni.siderolabs.io", HostingProvider::Omni),
];

impl HostingProvider {
    /// Recognizes a kubeconfig's server by its lowercase host name.
    pub fn from_host(host: &str) -> Option<HostingProvider> {
        DOMAINS.into_iter().find(|(domain, _)| host.ends_with(domain)).map(|(_, service)| service)
    }

    /// Recognizes a credential plugin. The server of a GKE cluster is usually an IP address.
    pub fn from_plugin(command: &str) -> Option<HostingProvider> {
        if command.ends_with("gke-gcloud-auth-plugin") { Some(HostingProvider::Gke) } else { None }
    }

    /// Recognizes the name that `aws`, `eksctl` or `gcloud` gives a kubeconfig's cluster entry. The name survives when
    /// a user points the entry at a tunnel or replaces the credential plugin with a token.
    pub fn from_cluster_name(name: &str) -> Option<HostingProvider> {
        let is_eks_arn = name.starts_with("arn:aws") && name.split(':').nth(2) == Some("eks");
        if is_eks_arn || name.ends_with(".eksctl.io") {
            return Some(HostingProvider::Eks);
        }
        // gke_PROJECT_LOCATION_CLUSTER
        if name.starts_with("gke_") && name.split('_').count() == 4 { Some(HostingProvider::Gke) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_only_generated_cluster_names() {
        for (name, service) in [
            ("arn:aws:eks:eu-west-1:111122223333:cluster/prod", Some(HostingProvider::Eks)),
            ("arn:aws-cn:eks:cn-north-1:111122223333:cluster/prod", Some(HostingProvider::Eks)),
            ("prod.eu-west-1.eksctl.io", Some(HostingProvider::Eks)),
            ("gke_shop_europe-west1-b_prod", Some(HostingProvider::Gke)),
            ("gke_replacement", None),
            ("eks-anywhere", None),
            ("kubernetes", None),
        ] {
            assert_eq!(HostingProvider::from_cluster_name(name), service, "{name}");
        }
    }
}
