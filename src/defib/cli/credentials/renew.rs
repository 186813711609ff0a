//! `defib credentials renew`: replaces the Kubernetes key and certificate of a configured cluster, with a certificate
//! from the CertificateSigningRequest API. The old files stay until an API server has accepted the new certificate.

mod key_pair_files;

use std::io::ErrorKind;
use std::path::Path;

use defib_clusters::certificate_authority::read_certificates_as_pem;
use defib_clusters::client::kubectl::KubectlClient;
use defib_clusters::credential_setup::verification::{AUTHENTICATION_ONLY_API_PATH, verify_certificate};
use defib_clusters::credential_setup::{DEFIB_KUBERNETES_USER, signing_request};
use defib_config::{ClusterConfig, Config, KubernetesCredential, PemFilePaths};
use defib_transport::certificate::{common_name, subject_organizations};
use defib_transport::tls::{PemSource, TlsCredentialError};

use super::super::{
    CliExit, SYSTEM_CONFIG_PATH, build_tokio_runtime, defib_command_prefix, format_error_chain, print_error,
    print_line, print_wrapped_text, report_usage_error, select_cluster,
};
use super::admin_kubeconfig::{AdminKubeconfigArgs, apiserver_addresses, require_same_cluster};
use super::certificate_request::{
    CertificateArgs, MONITORING_GROUP, print_verification_failures, report_credential_setup_error,
};

#[derive(Debug, clap::Args)]
pub(super) struct RenewArgs {
    #[command(flatten)]
    admin: AdminKubeconfigArgs,
    #[command(flatten)]
    certificate: CertificateArgs,
}

pub(super) fn main(args: &RenewArgs, config: &Config) -> CliExit {
    load_and_renew(args, config).err().unwrap_or(CliExit::Success)
}

fn load_and_renew(args: &RenewArgs, config: &Config) -> Result<(), CliExit> {
    let cluster = select_cluster(args.admin.cluster.as_deref(), config)?;
    let Some(KubernetesCredential::Pem(files)) = &cluster.kubernetes_credential else {
        return Err(report_usage_error(&format!(
            "cluster \"{}\" has no `kubernetes.certificate` to renew, and defib never modifies a kubeconfig. To \
             create a certificate, see `defib help init`",
            cluster.name
        )));
    };
    let client = args.admin.load_client()?;
    let runtime = build_tokio_runtime()?;
    let result = runtime.block_on(renew(args, cluster, files, &client, &defib_command_prefix(config)));
    // A thread may still be blocked in a DNS lookup.
    runtime.shutdown_background();
    result?;
    if std::path::absolute(&config.file).is_ok_and(|file| file == Path::new(SYSTEM_CONFIG_PATH)) {
        print_line("If defib runs as a service, restart it: sudo systemctl restart defib");
    } else {
        print_line("A running daemon loads the new certificate within seconds.");
    }
    Ok(())
}

async fn renew(
    args: &RenewArgs,
    cluster: &ClusterConfig,
    files: &PemFilePaths,
    client: &KubectlClient,
    command_prefix: &str,
) -> Result<(), CliExit> {
    let group = read_current_group(&files.certificate_file)?;
    let ca_pem = read_certificates_as_pem(&PemSource::File(files.ca_file.clone()))
        .map_err(|error| report_usage_error(&format_error_chain(&error)))?;
    require_same_cluster(client, cluster, command_prefix).await?;

    let issued = signing_request::request_certificate(client, args.certificate.options(group)).await;
    let issued = issued.map_err(|error| report_credential_setup_error(&error, command_prefix))?;
    let report =
        verify_certificate(&ca_pem, &issued, &apiserver_addresses(cluster), AUTHENTICATION_ONLY_API_PATH).await;
    print_verification_failures(&report);
    if report.accepted_count == 0 {
        print_error("defib: no API server accepted the new certificate, so the current one was kept");
        return Err(CliExit::StateUnknown);
    }
    key_pair_files::replace_key_pair(files, &issued)
        .map_err(|(file, error)| report_usage_error(&format!("cannot replace {}: {error}", file.display())))?;
    print_line(&format!("Replaced {} and {}.", files.certificate_file.display(), files.key_file.display()));
    print_wrapped_text(&args.certificate.describe_expiry(&issued));
    Ok(())
}

/// Returns the group that the new certificate keeps. Refuses to overwrite another user's certificate.
fn read_current_group(file: &Path) -> Result<Option<&'static str>, CliExit> {
    let certificates = match PemSource::File(file.to_owned()).read_certificates() {
        Ok(certificates) => certificates,
        Err(TlsCredentialError::Read { source, .. }) if source.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(report_usage_error(&format_error_chain(&error))),
    };
    let Some(defib_certificate) =
        certificates.iter().find(|der| common_name(der).as_deref() == Some(DEFIB_KUBERNETES_USER))
    else {
        return Err(report_usage_error(&format!(
            "{} is not a certificate of the user {DEFIB_KUBERNETES_USER}, so defib does not replace it. To give \
             defib its own certificate, see `defib help init`",
            file.display()
        )));
    };
    let is_member = subject_organizations(defib_certificate).iter().any(|group| group == MONITORING_GROUP);
    Ok(is_member.then_some(MONITORING_GROUP))
}
