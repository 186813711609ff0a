//! The sessions that outlast a restart. The file has only a hash of each secret, so a copy of it logs nobody in.

use std::io;
use std::path::Path;

use data_encoding::HEXLOWER;
use defib_system::private_files::write_atomic;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

pub(super) const FILE_NAME: &str = "dashboard-sessions.json";
const ID_LENGTH: usize = 8;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Session {
    pub(super) secret_sha256: String,
    /// The user who requested the link.
    pub(super) user: String,
    pub(super) expires_at_ms: i64,
    #[serde(skip)]
    pub(super) ends_with_process: bool,
}

impl Session {
    pub(super) fn id(&self) -> &str {
        self.secret_sha256.get(..ID_LENGTH).unwrap_or_default()
    }
}

pub(super) fn hash_secret(secret: &str) -> String {
    HEXLOWER.encode(digest(&SHA256, secret.as_bytes()).as_ref())
}

/// A file that cannot be read logs everybody out.
pub(super) fn read(file: &Path) -> Vec<Session> {
    let sessions = std::fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    sessions.unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, file = %file.display(), "cannot read the dashboard sessions; log in again");
        }
        Vec::new()
    })
}

pub(super) fn write(file: &Path, sessions: &[Session]) -> io::Result<()> {
    let saved = Vec::from_iter(sessions.iter().filter(|session| !session.ends_with_process));
    write_atomic(file, &serde_json::to_string(&saved)?).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_format_opens() {
        let journal = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/older/3b99c0c9/journal");
        let [session] = &read(&journal.join(FILE_NAME))[..] else { panic!("one session was saved") };
        assert_eq!(
            (session.id(), session.expires_at_ms, session.ends_with_process),
            ("de09c767", 1_802_014_500_781, false)
        );
    }
}
