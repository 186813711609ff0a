//! Where a PEM text is, and the certificates and keys in it. Every error names the file.

use std::path::PathBuf;

use defib_base::file::{self, FileStamp};
use defib_base::pem::{self, PemBlock, PemError};
use rustls::pki_types::CertificateDer;

use super::{BYTES_MAX, TlsError};
use crate::client::certificate;

/// The place of one PEM text.
#[derive(Clone)]
pub enum Part {
    /// In a separate file, which is read again when it changes.
    File(PathBuf),
    /// In memory. The text comes from this file.
    Text(PathBuf, Vec<u8>),
}

impl Part {
    /// The file that contains the text, or the file that it comes from.
    #[must_use]
    pub fn place(&self) -> &PathBuf {
        match self {
            Part::File(file) | Part::Text(file, _) => file,
        }
    }

    /// The stamp that shows whether the file has changed. None for a text in memory.
    pub(super) fn stamp(&self) -> Result<Option<FileStamp>, TlsError> {
        let Part::File(file) = self else { return Ok(None) };
        file::file_stamp(file).map(Some).map_err(|source| TlsError::Read { file: file.clone(), source })
    }

    fn bytes(&self) -> Result<Vec<u8>, TlsError> {
        let file = match self {
            Part::Text(_, text) => return Ok(text.clone()),
            Part::File(file) => file.clone(),
        };
        match file::read_limited(&file, BYTES_MAX) {
            Err(source) => Err(TlsError::Read { file, source }),
            Ok(bytes) if bytes.len() as u64 > BYTES_MAX => Err(TlsError::TooLarge(file)),
            Ok(bytes) => Ok(bytes),
        }
    }

    /// Every block of PEM in the text.
    pub(super) fn blocks(&self) -> Result<Vec<PemBlock>, TlsError> {
        pem::parse_blocks(&self.bytes()?).map_err(|source| match source {
            PemError::NoBlocks => TlsError::NotPem(self.place().clone()),
            PemError::Binary => TlsError::Binary(self.place().clone()),
            source => TlsError::Broken { file: self.place().clone(), source },
        })
    }

    /// The certificates in the text. There is at least one, and all of them can be read.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let (mut found, mut others) = (Vec::new(), Vec::new());
        for block in self.blocks()? {
            if block.label.ends_with("CERTIFICATE") { found.push(block) } else { others.push(block) }
        }
        if found.is_empty() {
            let holds = pem::join_labels(&others);
            return Err(TlsError::Without { file: self.place().clone(), what: "certificate", holds });
        }
        let understood = |block: PemBlock| {
            certificate::validity(&block.content).is_some().then(|| CertificateDer::from(block.content))
        };
        let all: Option<Vec<_>> = found.into_iter().map(understood).collect();
        all.ok_or_else(|| TlsError::BadCertificate(self.place().clone()))
    }
}
