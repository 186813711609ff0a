//! The operator's own kubeconfig, for the commands that change something in a configured cluster.

use std::net::SocketAddr;
use std::path::PathBuf;

use defib_clusters::client::kubectl::{KubectlClient, kubeconfig_files};
use defib_clusters::credential_setup::cluster_identity;
use defib_config::{ClusterConfig, KubeconfigSelection, KubernetesCredential};
use defib_transport::tls::PemSource;

use super::super::{CliExit, format_error_chain, print_error, report_usage_error};
use super::certificate_request::{read_server_ca, report_credential_setup_error};

#[derive(Debug, clap::Args)]
pub(super) struct AdminKubeconfigArgs {
    /// Cluster in defib.yaml (required if there are several)
    #[arg(long, value_name = "NAME")]
    pub(super) cluster: Option<String>,
    /// Path to an admin kubeconfig (default: KUBECONFIG, then ~/.kube/config)
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// kubeconfig context to use (default: the current context)
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

impl AdminKubeconfigArgs {
    pub(super) fn load_client(&self) -> Result<KubectlClient, CliExit> {
        let selection = KubeconfigSelection {
            files: kubeconfig_files(self.kubeconfig.as_deref()),
            context: self.context.clone(),
            ..Default::default()
        };
        KubectlClient::load(&selection).map_err(|error| report_usage_error(&error.to_string()))
    }
}

pub(super) fn apiserver_addresses(cluster: &ClusterConfig) -> Vec<SocketAddr> {
    cluster.apiserver_nodes().map(|node| SocketAddr::new(node.address, cluster.ports.apiserver)).collect()
}

/// Refuses a context of another cluster.
pub(super) async fn require_same_cluster(
    client: &KubectlClient,
    cluster: &ClusterConfig,
    command_prefix: &str,
) -> Result<(), CliExit> {
    let context = client.context_name();
    let kubeconfig_ca = PemSource::Inline(context.into(), read_server_ca(client)?.into_bytes());
    let mut other_ca_file = None;
    if let Some(KubernetesCredential::Pem(files)) = &cluster.kubernetes_credential {
        let has_same_ca = cluster_identity::have_common_ca(&kubeconfig_ca, &PemSource::File(files.ca_file.clone()))
            .map_err(|error| report_usage_error(&format_error_chain(&error)))?;
        other_ca_file = (!has_same_ca).then_some(&files.ca_file);
    }
    let reason = if let Some(ca_file) = other_ca_file {
        format!(
            "its CA is not in {}. If the cluster's CA was rotated, copy the new CA to that file first",
            ca_file.display()
        )
    } else if cluster_identity::is_other_cluster(client, &apiserver_addresses(cluster))
        .await
        .map_err(|error| report_credential_setup_error(&error, command_prefix))?
    {
        "its kube-system namespace has another UID".to_owned()
    } else {
        return Ok(());
    };
    let cluster = &cluster.name;
    print_error(&format!("defib: context {context} does not belong to cluster \"{cluster}\" because {reason}."));
    print_error("Nothing was changed. Select the cluster's own kubeconfig with --kubeconfig FILE or --context NAME.");
    Err(CliExit::UsageError)
}
