//! The parts of the configuration that a reader of a bundle must not learn: credentials, and optionally names.

use std::collections::BTreeSet;

use defib_config::{ClusterConfig, Config, KubernetesCredential};
use defib_formats::masking::CredentialFile::{self, ClientConfig, PrivateKey, SingleValue};
use defib_system::operator_name;

use super::anonymizer::NameKind;

/// A shorter argument of a notification command is probably a word.
const MIN_SECRET_ARGUMENT_BYTES: usize = 16;

/// Where defib's credentials are, and which names identify its user. The files are read when they are needed, because
/// credentials rotate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SensitiveConfig {
    pub(super) credential_files: BTreeSet<CredentialFile>,
    /// Values in `defib.yaml` itself that may be secrets.
    pub(super) secret_values: Vec<String>,
    pub(super) names: Vec<(NameKind, String)>,
}

impl SensitiveConfig {
    pub fn new(config: &Config) -> SensitiveConfig {
        let mut found = SensitiveConfig::default();
        config.clusters.iter().for_each(|cluster| found.add_cluster(cluster));
        for receiver in &config.notification_receivers {
            let files =
                [&receiver.url_file, &receiver.token_file, &receiver.signing_secret_file, &receiver.ack_topic_url_file];
            found.credential_files.extend(files.into_iter().flatten().cloned().map(SingleValue));
            let may_be_secret = |text: &&String| text.len() >= MIN_SECRET_ARGUMENT_BYTES && !text.starts_with('/');
            found.secret_values.extend(receiver.command_argv.iter().skip(1).filter(may_be_secret).cloned());
            found.add_names(NameKind::User, &receiver.ack_button_user_names);
        }
        if let Some(listener) = &config.metrics_listener {
            found.credential_files.extend(listener.token_file.clone().map(SingleValue));
            found.credential_files.extend(listener.tls_files.clone().map(|(_, key)| PrivateKey(key)));
        }
        for hypervisor in &config.hypervisors {
            let proxmox = &hypervisor.proxmox;
            for token in proxmox.write_token.iter().chain([&proxmox.read_token]) {
                found.credential_files.insert(SingleValue(token.secret_file.clone()));
                found.add_names(NameKind::User, token.id.split('@').next());
            }
            found.add_names(NameKind::Host, proxmox.endpoints.iter().map(|endpoint| &endpoint.host));
            found.add_names(NameKind::Host, [&hypervisor.name]);
        }
        found.add_names(NameKind::Host, &config.dashboard_host_names);
        found.add_names(NameKind::User, [operator_name::user_at_host(operator_name::current_uid())]);
        found
    }

    fn add_cluster(&mut self, cluster: &ClusterConfig) {
        self.add_names(NameKind::Cluster, [&cluster.name]);
        self.add_names(NameKind::Node, cluster.nodes.iter().map(|node| &node.name));
        self.add_names(NameKind::Host, cluster.vip.iter().map(|vip| vip.host()));
        self.add_names(NameKind::User, &cluster.owner_contact);
        self.add_names(NameKind::Other, &cluster.runbook);
        let mut files = Vec::new();
        match &cluster.kubernetes_credential {
            Some(KubernetesCredential::Pem(pem)) => files.push(PrivateKey(pem.key_file.clone())),
            Some(KubernetesCredential::KubeconfigCertificate(user)) => {
                files.push(ClientConfig(user.kubeconfig_file.clone()));
                self.add_names(NameKind::Other, &user.context);
            }
            Some(KubernetesCredential::KubectlContext(selection)) => {
                // `KUBECONFIG` may list files that do not exist.
                files.extend(selection.files.iter().filter(|file| file.exists()).cloned().map(ClientConfig));
                self.add_names(NameKind::Other, &selection.context);
            }
            None => {}
        }
        files.extend(cluster.etcd_credential.iter().map(|pem| PrivateKey(pem.key_file.clone())));
        files.extend(cluster.talos_credential.iter().map(|talos| ClientConfig(talos.talosconfig_file.clone())));
        if let Some(backups) = &cluster.snapshot_schedule {
            files.extend(backups.talos_credential.iter().map(|talos| ClientConfig(talos.talosconfig_file.clone())));
            if let Some(bucket) = &backups.bucket {
                files.push(SingleValue(bucket.secret_key_file.clone()));
                self.secret_values.push(bucket.access_key_id.clone());
                self.add_names(NameKind::Host, bucket.endpoint.split(['/', ':']).nth(3));
                self.add_names(NameKind::Other, [&bucket.name]);
            }
        }
        for fence in cluster.nodes.iter().filter_map(|node| node.fence.as_ref()) {
            files.extend(fence.secret_files.values().cloned().map(SingleValue));
            let is_name = |value: &&String| value.contains(char::is_alphabetic);
            self.add_names(NameKind::Host, fence.device().map(|(_, value)| value).filter(is_name));
            self.add_names(NameKind::User, ["username", "login"].iter().filter_map(|name| fence.options.get(*name)));
        }
        if let Some(ssh) = &cluster.ssh {
            files.extend(ssh.operator_key_file.iter().chain([&ssh.reader_key_file]).cloned().map(PrivateKey));
        }
        if let Some(kubeconfig) = cluster.api_fallback.as_ref().and_then(|fallback| fallback.kubeconfig.as_ref()) {
            files.extend(kubeconfig.source_file.clone().map(ClientConfig));
            self.add_names(NameKind::Host, &kubeconfig.tls_server_name);
        }
        if let Some(cluster_api) = &cluster.cluster_api {
            files.push(ClientConfig(cluster_api.management_cluster_user.kubeconfig_file.clone()));
            self.add_names(NameKind::Other, [&cluster_api.name, &cluster_api.namespace]);
        }
        self.credential_files.extend(files);
    }

    fn add_names(&mut self, kind: NameKind, names: impl IntoIterator<Item = impl AsRef<str>>) {
        self.names.extend(names.into_iter().map(|name| (kind, name.as_ref().to_owned())));
    }
}
