//! Replaces a key and its certificate while a daemon reads them.
//!
//! Two files cannot be renamed at once. But defib picks the certificate that matches the key from all those in the
//! file. So the new certificate is added first, then the key is replaced, and then the old certificate is removed.
//! After each step, and so after a crash, the files hold a matching pair.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use defib_clusters::certificate_authority::{IssuedCertificate, read_certificates_as_pem};
use defib_config::PemFilePaths;
use defib_system::private_files;
use defib_transport::tls::PemSource;

use super::super::staged_file::StagedFile;

/// Replaces both files. They keep their owner and mode, and a symlink keeps its target's path.
pub(super) fn replace_key_pair(files: &PemFilePaths, issued: &IssuedCertificate) -> Result<(), (PathBuf, io::Error)> {
    // Two renewals at once could leave the key of one with the certificate of the other.
    let dir = private_files::parent_dir(&files.key_file);
    let _lock = File::open(dir).and_then(|dir| dir.lock().map(|()| dir)).map_err(|error| (dir.to_owned(), error))?;
    for (file, text) in replacement_steps(files, issued) {
        replace_file(&file, &text).map_err(|error| (file, error))?;
    }
    Ok(())
}

/// Returns the files to write and their content, in order.
fn replacement_steps(files: &PemFilePaths, issued: &IssuedCertificate) -> Vec<(PathBuf, String)> {
    let IssuedCertificate { certificate_pem, key_pem, .. } = issued;
    let [ca_file, certificate_file, key_file] = [&files.ca_file, &files.certificate_file, &files.key_file]
        .map(|file| file.canonicalize().unwrap_or_else(|_| file.clone()));
    let old_pem = read_certificates_as_pem(&PemSource::File(certificate_file.clone())).unwrap_or_default();
    // A file that is also the CA file keeps its certificates.
    let retained_pem = if certificate_file == ca_file { old_pem.as_str() } else { "" };
    if certificate_file == key_file {
        return vec![(key_file, format!("{certificate_pem}{retained_pem}{key_pem}"))];
    }
    vec![
        (certificate_file.clone(), format!("{certificate_pem}{old_pem}")),
        (key_file, key_pem.clone()),
        (certificate_file, format!("{certificate_pem}{retained_pem}")),
    ]
}

fn replace_file(file: &Path, text: &str) -> io::Result<()> {
    StagedFile::write(file, text, |temp| copy_owner_and_mode(file, temp))?.commit()
}

/// Gives `temp` the owner and mode of `original`, because the daemon may run as another user.
fn copy_owner_and_mode(original: &Path, temp: &File) -> io::Result<()> {
    match original.metadata() {
        Ok(metadata) => {
            fchown(temp, Some(metadata.uid()), Some(metadata.gid()))?;
            temp.set_permissions(metadata.permissions())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => private_files::chown_to_dir_owner(temp, original),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::time::SystemTime;

    use defib_transport::tls::load_certified_key;

    use super::*;

    fn generate_pair() -> IssuedCertificate {
        let pair = rcgen::generate_simple_self_signed(["defib".to_owned()]).unwrap();
        let key_pem = pair.signing_key.serialize_pem();
        IssuedCertificate { certificate_pem: pair.cert.pem(), key_pem, not_after: SystemTime::now() }
    }

    #[test]
    fn files_hold_a_matching_pair_after_every_step() {
        for (certificate_name, key_name) in [("own.crt", "own.key"), ("own.pem", "own.pem")] {
            let dir = tempfile::tempdir().unwrap();
            let [ca_file, certificate_file, key_file] =
                ["ca.crt", certificate_name, key_name].map(|name| dir.path().join(name));
            let files = PemFilePaths { ca_file, certificate_file, key_file };
            replace_key_pair(&files, &generate_pair()).unwrap();
            let new = generate_pair();
            for (file, text) in replacement_steps(&files, &new) {
                replace_file(&file, &text).unwrap();
                let [certificate, key] = [&files.certificate_file, &files.key_file].map(PathBuf::clone);
                load_certified_key(PemSource::File(certificate), PemSource::File(key)).unwrap();
            }
            let certificates = read_certificates_as_pem(&PemSource::File(files.certificate_file)).unwrap();
            assert_eq!(certificates, new.certificate_pem);
        }
    }

    #[test]
    fn keeps_symlinks_and_modes() {
        let dir = tempfile::tempdir().unwrap();
        let [ca_file, certificate_file, key_file, target] =
            ["ca.crt", "own.crt", "own.key", "target"].map(|name| dir.path().join(name));
        std::fs::write(&target, "old").unwrap();
        std::fs::set_permissions(&target, std::fs::Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink(&target, &key_file).unwrap();
        let files = PemFilePaths { ca_file, certificate_file, key_file };
        let new = generate_pair();
        replace_key_pair(&files, &new).unwrap();
        assert!(files.key_file.is_symlink());
        assert_eq!(std::fs::read_to_string(&target).unwrap(), new.key_pem);
        assert_eq!(target.metadata().unwrap().mode() & 0o777, 0o640);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 3, "no temporary file remains");
    }
}
