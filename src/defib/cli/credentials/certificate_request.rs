//! Certificate flags and messages shared by `defib init` and `defib credentials renew`.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use defib_clusters::certificate_authority::{IssuedCertificate, read_certificates_as_pem};
use defib_clusters::client::kubectl::KubectlClient;
use defib_clusters::credential_setup::CredentialSetupError;
use defib_clusters::credential_setup::signing_request::{CertificateOptions, SIGNER_NAME};
use defib_clusters::credential_setup::verification::VerificationReport;
use defib_transport::tls::PemSource;

use super::super::{CliExit, format_error_chain, parse_duration, print_error, report_usage_error};

/// Kubernetes' own roles let this group read the health endpoints and the metrics.
pub(super) const MONITORING_GROUP: &str = "system:monitoring";

const DEFAULT_DAYS: u32 = 365;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// The signer backdates a certificate by five minutes, and its clock may differ from this host's.
const VALIDITY_TOLERANCE: Duration = Duration::from_secs(3_600);

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct CertificateArgs {
    /// Requested certificate lifetime in days; the signer may shorten it (default: 365)
    #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: Option<u32>,
    /// How long to wait for the cluster to sign the certificate (default: 30s)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    timeout: Option<Duration>,
}

impl CertificateArgs {
    pub(in crate::cli) fn has_any_flag(&self) -> bool {
        self.days.is_some() || self.timeout.is_some()
    }

    pub(in crate::cli) fn days(&self) -> u32 {
        self.days.unwrap_or(DEFAULT_DAYS)
    }

    pub(in crate::cli) fn options<'a>(&self, group: Option<&'a str>) -> CertificateOptions<'a> {
        let validity = DAY * self.days();
        CertificateOptions { group, validity, timeout: self.timeout.unwrap_or(DEFAULT_TIMEOUT) }
    }

    /// Describes the requested validity, such as `365 days`.
    pub(in crate::cli) fn describe_validity(&self) -> String {
        match self.days() {
            1 => "1 day".to_owned(),
            days => format!("{days} days"),
        }
    }

    /// States the expiry that was granted, and whether it is earlier than requested.
    pub(in crate::cli) fn describe_expiry(&self, issued: &IssuedCertificate) -> String {
        let time = humantime::format_rfc3339_seconds(issued.not_after).to_string();
        let text = format!("The certificate expires on {}.", time.replace('T', " at ").replace('Z', " UTC"));
        if issued.not_after + VALIDITY_TOLERANCE >= SystemTime::now() + self.options(None).validity {
            return text;
        }
        format!(
            "{text} That is less than the requested {}, because of the controller manager's \
             --cluster-signing-duration or the expiry of the CA.",
            self.describe_validity()
        )
    }
}

/// Returns the CA certificates of the kubeconfig's cluster, in PEM.
pub(in crate::cli) fn read_server_ca(client: &KubectlClient) -> Result<String, CliExit> {
    let context = client.context_name();
    let Some(ca_pem) = client.ca_pem().filter(|_| !client.skips_tls_verification()) else {
        return Err(report_usage_error(&format!(
            "context {context} has no `certificate-authority` or skips TLS verification, but defib verifies the API \
             servers with the cluster's CA. Use the admin kubeconfig from a control plane node"
        )));
    };
    let source = PemSource::Inline(PathBuf::from(format!("the CA of context {context}")), ca_pem.to_vec());
    read_certificates_as_pem(&source).map_err(|error| report_usage_error(&format_error_chain(&error)))
}

/// Prints the error and what to do about it, and returns the exit code. `command_prefix` is the defib command line
/// that selects the same cluster.
pub(in crate::cli) fn report_credential_setup_error(error: &CredentialSetupError, command_prefix: &str) -> CliExit {
    let (exit, next_step) = match error {
        CredentialSetupError::Rejected { status: 401, .. } => {
            (CliExit::UsageError, "The API server does not accept the kubeconfig's credential.".to_owned())
        }
        CredentialSetupError::Rejected { status: 403, .. } => (
            CliExit::UsageError,
            "Use the kubeconfig of a cluster admin, with --kubeconfig FILE or --context NAME. defib uses it only for \
             this command."
                .to_owned(),
        ),
        CredentialSetupError::ObjectNotOwnedByDefib(_) => (
            CliExit::UsageError,
            "defib does not overwrite such an object, even with --force. Delete or rename the object, then run this \
             command again."
                .to_owned(),
        ),
        CredentialSetupError::RequestRefused { .. } => (
            CliExit::Blocked,
            "An approver or the signer in this cluster rejects the request. Ask the cluster's admin to allow it, or \
             sign a certificate with the CA key (see `defib help credentials issue`)."
                .to_owned(),
        ),
        CredentialSetupError::NotSigned { .. } => (
            CliExit::StateUnknown,
            format!(
                "kube-controller-manager signs for {SIGNER_NAME}, so it is probably down or has no CA key \
                 (--cluster-signing-key-file). Run `{command_prefix} check`, then try again. If the cluster has no \
                 signer, sign a certificate with the CA key (see `defib help credentials issue`)."
            ),
        ),
        _ => (CliExit::StateUnknown, format!("Run `{command_prefix} check` to diagnose the cluster, then try again.")),
    };
    print_error(&format!("defib: {}", format_error_chain(error)));
    print_error(&next_step);
    exit
}

/// Prints each API server that did not accept the certificate.
pub(in crate::cli) fn print_verification_failures(report: &VerificationReport) {
    for (address, error) in &report.failures {
        print_error(&format!("defib: cannot use the new certificate with the API server at {address} ({error})"));
    }
    if report.is_rejected() {
        print_error(
            "If the status is 401, compare the controller manager's signing CA with the API servers' \
             --client-ca-file. If it is 403, check that their --authorization-mode includes RBAC.",
        );
    }
}
