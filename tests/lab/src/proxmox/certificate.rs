//! The host certificates and the self-signed CA of a Proxmox cluster.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    SanType,
};
use ring::digest::{SHA256, digest};
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::TlsAcceptor;

use crate::layout::LabHypervisorHost;

const CA_VALIDITY_YEARS: i32 = 10;
const HOST_VALIDITY_YEARS: i32 = 2;

/// Why a certificate could not be created.
#[derive(Debug, thiserror::Error)]
pub enum ProxmoxCertificateError {
    #[error("cannot generate a certificate")]
    Generate(#[from] rcgen::Error),
    /// The TLS server could not be configured with the certificate.
    #[error("cannot set up TLS")]
    Tls(#[from] rustls::Error),
}

/// The cluster's CA.
pub(super) struct ProxmoxCa {
    issuer: Issuer<'static, KeyPair>,
    /// Its certificate, which clients trust.
    pub(super) certificate_pem: String,
}

/// A host's TLS identity.
pub(super) struct HostTlsIdentity {
    pub(super) tls_acceptor: TlsAcceptor,
    /// The SHA-256 of its certificate, with colons.
    pub(super) certificate_fingerprint: String,
}

impl ProxmoxCa {
    pub(super) fn new() -> Result<Self, ProxmoxCertificateError> {
        let mut params = certificate_params("Proxmox Virtual Environment", CA_VALIDITY_YEARS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        let certificate_pem = params.self_signed(&key)?.pem();
        Ok(Self { issuer: Issuer::new(params, key), certificate_pem })
    }

    /// Issues a certificate with the SANs of a real one: loopback, the host name, and one address.
    pub(super) fn issue_host_certificate(
        &self,
        host: LabHypervisorHost,
        address: IpAddr,
    ) -> Result<HostTlsIdentity, ProxmoxCertificateError> {
        let mut params = certificate_params(&format!("{host}.lab.invalid"), HOST_VALIDITY_YEARS)?;
        let addresses = [IpAddr::from([127, 0, 0, 1]), "::1".parse().unwrap_or(address), address];
        let names = ["localhost".to_owned(), host.to_string(), format!("{host}.lab.invalid")];
        params.subject_alt_names = addresses.into_iter().map(SanType::IpAddress).collect();
        for name in names {
            params.subject_alt_names.push(SanType::DnsName(name.try_into()?));
        }
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?.der().clone();
        let hash: Vec<String> =
            digest(&SHA256, &certificate).as_ref().iter().map(|byte| format!("{byte:02X}")).collect();
        let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![certificate], PrivatePkcs8KeyDer::from(key.serialize_der()).into())?;
        Ok(HostTlsIdentity {
            tls_acceptor: TlsAcceptor::from(Arc::new(config)),
            certificate_fingerprint: hash.join(":"),
        })
    }
}

/// Returns parameters that are valid from the start of last year until `years` after the start of this year.
fn certificate_params(name: &str, years: i32) -> Result<CertificateParams, ProxmoxCertificateError> {
    const YEAR_S: u64 = 31_556_952;
    let years_since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / YEAR_S;
    let year = 1970 + i32::try_from(years_since_epoch).unwrap_or(0);
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = rcgen::date_time_ymd(year - 1, 1, 1);
    params.not_after = rcgen::date_time_ymd(year + years, 1, 1);
    Ok(params)
}
