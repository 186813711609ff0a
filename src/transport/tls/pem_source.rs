//! Reads certificates and keys from a PEM file or an in-memory PEM text. Every error names the file.

use std::path::PathBuf;

use defib_formats::pem;
use defib_formats::pem::{PemBlock, PemError};
use defib_system::input_file;
use defib_system::input_file::FileMtimeAndSize;
use rustls::pki_types::CertificateDer;

use super::{MAX_PEM_BYTES, TlsCredentialError};
use crate::certificate;

/// The source of one PEM text.
#[derive(Clone)]
pub enum PemSource {
    /// In a separate file, which is read again when it changes.
    File(PathBuf),
    /// In memory. The text comes from this file.
    Inline(PathBuf, Vec<u8>),
}

impl PemSource {
    /// Returns the file that contains the text, or the file that it came from.
    pub fn path(&self) -> &PathBuf {
        match self {
            PemSource::File(file) | PemSource::Inline(file, _) => file,
        }
    }

    /// Returns the values used to detect changes to the file. `None` for an in-memory text.
    pub(super) fn mtime_and_size(&self) -> Result<Option<FileMtimeAndSize>, TlsCredentialError> {
        let PemSource::File(file) = self else { return Ok(None) };
        input_file::file_mtime_and_size(file)
            .map(Some)
            .map_err(|source| TlsCredentialError::Read { file: file.clone(), source })
    }

    /// Returns the text.
    ///
    /// # Errors
    /// [`TlsCredentialError`] if the file cannot be read or is too large.
    pub fn read_bytes(&self) -> Result<Vec<u8>, TlsCredentialError> {
        let file = match self {
            PemSource::Inline(_, text) => return Ok(text.clone()),
            PemSource::File(file) => file.clone(),
        };
        match input_file::read_with_size_limit(&file, MAX_PEM_BYTES) {
            Err(source) => Err(TlsCredentialError::Read { file, source }),
            Ok(bytes) if bytes.len() as u64 > MAX_PEM_BYTES => Err(TlsCredentialError::TooLarge(file)),
            Ok(bytes) => Ok(bytes),
        }
    }

    /// Returns every PEM block in the text.
    pub(super) fn read_pem_blocks(&self) -> Result<Vec<PemBlock>, TlsCredentialError> {
        pem::parse_blocks(&self.read_bytes()?).map_err(|source| match source {
            PemError::NoBlocks => TlsCredentialError::NotPem(self.path().clone()),
            PemError::BinaryFormat => TlsCredentialError::DerEncoded(self.path().clone()),
            source => TlsCredentialError::MalformedPem { file: self.path().clone(), source },
        })
    }

    /// Returns the certificates in the text. There is at least one, and all of them can be parsed.
    ///
    /// # Errors
    /// [`TlsCredentialError`] if the text cannot be read or has no valid certificate.
    pub fn read_certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsCredentialError> {
        let mut certificate_blocks = Vec::new();
        let mut other_blocks = Vec::new();
        for block in self.read_pem_blocks()? {
            if block.label.ends_with("CERTIFICATE") { certificate_blocks.push(block) } else { other_blocks.push(block) }
        }
        if certificate_blocks.is_empty() {
            let found_labels = pem::join_distinct_labels(&other_blocks);
            return Err(TlsCredentialError::MissingPemBlock {
                file: self.path().clone(),
                expected_label: "certificate",
                found_labels,
            });
        }
        let mut certificates = Vec::new();
        for block in certificate_blocks {
            if certificate::validity_period(&block.content).is_none() {
                return Err(TlsCredentialError::UnparsableCertificate(self.path().clone()));
            }
            certificates.push(CertificateDer::from(block.content));
        }
        Ok(certificates)
    }
}
