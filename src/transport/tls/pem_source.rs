//! Reads certificates and keys from a PEM file or an in-memory PEM text. Every error names the file.

use std::path::PathBuf;

use defib_formats::pem;
use defib_formats::pem::{PemBlock, PemError};
use defib_system::file;
use defib_system::file::FileStamp;
use rustls::pki_types::CertificateDer;

use super::{PEM_BYTES_MAX, TlsCredentialError};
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

    /// Returns the stamp used to detect changes to the file. `None` for an in-memory text.
    pub(super) fn stamp(&self) -> Result<Option<FileStamp>, TlsCredentialError> {
        let PemSource::File(file) = self else { return Ok(None) };
        file::file_stamp(file).map(Some).map_err(|source| TlsCredentialError::Read { file: file.clone(), source })
    }

    fn read_bytes(&self) -> Result<Vec<u8>, TlsCredentialError> {
        let file = match self {
            PemSource::Inline(_, text) => return Ok(text.clone()),
            PemSource::File(file) => file.clone(),
        };
        match file::read_limited(&file, PEM_BYTES_MAX) {
            Err(source) => Err(TlsCredentialError::Read { file, source }),
            Ok(bytes) if bytes.len() as u64 > PEM_BYTES_MAX => Err(TlsCredentialError::TooLarge(file)),
            Ok(bytes) => Ok(bytes),
        }
    }

    /// Returns every PEM block in the text.
    pub(super) fn blocks(&self) -> Result<Vec<PemBlock>, TlsCredentialError> {
        pem::parse_blocks(&self.read_bytes()?).map_err(|source| match source {
            PemError::NoBlocks => TlsCredentialError::NotPem(self.path().clone()),
            PemError::Binary => TlsCredentialError::Binary(self.path().clone()),
            source => TlsCredentialError::MalformedPem { file: self.path().clone(), source },
        })
    }

    /// Returns the certificates in the text. There is at least one, and all of them can be parsed.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsCredentialError> {
        let mut certificate_blocks = Vec::new();
        let mut other_blocks = Vec::new();
        for block in self.blocks()? {
            if block.label.ends_with("CERTIFICATE") { certificate_blocks.push(block) } else { other_blocks.push(block) }
        }
        if certificate_blocks.is_empty() {
            let found = pem::join_labels(&other_blocks);
            return Err(TlsCredentialError::MissingBlock { file: self.path().clone(), expected: "certificate", found });
        }
        let mut certificates = Vec::new();
        for block in certificate_blocks {
            if certificate::validity(&block.content).is_none() {
                return Err(TlsCredentialError::BadCertificate(self.path().clone()));
            }
            certificates.push(CertificateDer::from(block.content));
        }
        Ok(certificates)
    }
}
