//! Tests credential files: the formats in use, the error for each broken one, and reloading after a change.

use std::time::Duration;

use super::*;
use crate::testing::{LOOPBACK, TestCa, write_file};

fn load_error_message(credential: &PemFilePaths) -> String {
    let error = PemCredentialLoader::new(credential).client_config().unwrap_err();
    match crate::ProbeError::from_local_error(&error) {
        crate::ProbeError::ServerStateUnknown(cause) => cause.to_string(),
        crate::ProbeError::ServerFailed(failure) => panic!("{failure}"),
    }
}

#[test]
fn every_error_names_its_file() {
    let directory = tempfile::tempdir().unwrap();
    let ca = TestCa::new();
    let good = ca.write_client_credential(directory.path());
    PemCredentialLoader::new(&good).client_config().unwrap();

    let missing = PemFilePaths { key_file: directory.path().join("absent.key"), ..good.clone() };
    let message = load_error_message(&missing);
    assert!(message.contains("absent.key") && message.contains("No such file"), "{message}");

    let noise = write_file(directory.path(), "noise.pem", "not at all");
    let message = load_error_message(&PemFilePaths { ca_file: noise, ..good.clone() });
    assert!(message.contains("noise.pem is not a PEM file"), "{message}");

    let message = load_error_message(&PemFilePaths { ca_file: good.key_file.clone(), ..good.clone() });
    assert!(message.contains("client.key contains no certificate (found only PRIVATE KEY)"), "{message}");

    let message = load_error_message(&PemFilePaths { key_file: good.certificate_file.clone(), ..good.clone() });
    assert!(message.contains("client.crt contains no private key (found only CERTIFICATE)"), "{message}");

    let truncated: String = ca.certificate_pem.chars().take(ca.certificate_pem.len() / 2).collect();
    let message = load_error_message(&PemFilePaths {
        ca_file: write_file(directory.path(), "cut.pem", &truncated),
        ..good.clone()
    });
    assert!(message.contains("cut.pem contains invalid PEM data"), "{message}");

    let empty = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let message =
        load_error_message(&PemFilePaths { ca_file: write_file(directory.path(), "empty.pem", empty), ..good.clone() });
    assert!(
        message.contains(&format!("cannot parse the certificate in {}", directory.path().join("empty.pem").display())),
        "{message}"
    );

    let (_, other_key) = ca.issue_for_address(LOOPBACK, 2100);
    let message = load_error_message(&PemFilePaths {
        key_file: write_file(directory.path(), "other.key", &other_key),
        ..good.clone()
    });
    assert!(message.contains("the key in") && message.contains("other.key"), "{message}");

    let (old, old_key) = ca.issue_for_address(LOOPBACK, 2021);
    let old = PemFilePaths {
        certificate_file: write_file(directory.path(), "old.crt", &old),
        key_file: write_file(directory.path(), "old.key", &old_key),
        ..good.clone()
    };
    let message = load_error_message(&old);
    assert!(message.contains("old.crt expired at 2021-12-31T00:00:00Z"), "{message}");

    let large = write_file(directory.path(), "large.pem", &"#".repeat(2 * 1024 * 1024));
    let message = load_error_message(&PemFilePaths { ca_file: large, ..good });
    assert!(message.contains("large.pem is larger than 1024 KiB"), "{message}");
}

#[test]
fn a_rotated_file_is_read_again() {
    let directory = tempfile::tempdir().unwrap();
    let ca = TestCa::new();
    let credential = ca.write_client_credential(directory.path());
    let loader = PemCredentialLoader::new(&credential);
    let first = loader.client_config().unwrap();
    assert!(Arc::ptr_eq(&first, &loader.client_config().unwrap()), "unchanged files are not read again");

    std::fs::write(&credential.certificate_file, "half written").unwrap();
    assert!(loader.client_config().is_err());
    let (certificate, key) = ca.issue_for_address(LOOPBACK, 2101);
    std::fs::write(&credential.certificate_file, certificate).unwrap();
    std::fs::write(&credential.key_file, key).unwrap();
    let later = SystemTime::now() + Duration::from_secs(5);
    std::fs::File::options().append(true).open(&credential.key_file).unwrap().set_modified(later).unwrap();
    assert!(!Arc::ptr_eq(&first, &loader.client_config().unwrap()));
}

#[test]
fn debug_output_omits_key() {
    let loader = PemCredentialLoader::from_pem("talosconfig", b"ca".to_vec(), b"crt".to_vec(), b"SECRET".to_vec());
    assert_eq!(format!("{loader:?}"), "PemCredentialLoader(\"talosconfig\")");
}

/// A temporary directory in which openssl runs.
struct OpensslDir(tempfile::TempDir);

impl OpensslDir {
    fn openssl(&self, command_line: &str) {
        let args = command_line.split_whitespace();
        let output = std::process::Command::new("openssl").args(args).current_dir(self.0.path()).output().unwrap();
        assert!(output.status.success(), "openssl {command_line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// The credential of `key`, with a certificate that openssl makes for it.
    fn credential(&self, key: &str) -> PemFilePaths {
        self.openssl(&format!("req -x509 -new -key {key} -passin pass:x -subj /CN=defib -days 9 -out {key}.crt"));
        let path = |name: &str| self.0.path().join(name);
        let certificate = path(&format!("{key}.crt"));
        PemFilePaths { ca_file: certificate.clone(), certificate_file: certificate, key_file: path(key) }
    }

    fn read_file(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn write_file(&self, name: &str, text: &str) -> PathBuf {
        write_file(self.0.path(), name, text)
    }
}

#[test]
fn openssl_keys_are_accepted_or_rejected_by_type() {
    if !defib_harness::has_program_or_skip("openssl") {
        return;
    }
    let openssl_dir = OpensslDir(tempfile::tempdir().unwrap());
    for (command_line, label) in [
        ("genpkey -algorithm ed25519 -out KEY", "PRIVATE KEY"),
        ("ecparam -name prime256v1 -genkey -out KEY", "EC PARAMETERS"),
        ("genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384 -out KEY", "PRIVATE KEY"),
        ("genrsa -traditional -out KEY 2048", "RSA PRIVATE KEY"),
        ("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:3072 -out KEY", "PRIVATE KEY"),
    ] {
        openssl_dir.openssl(&command_line.replace("KEY", "good.key"));
        assert!(openssl_dir.read_file("good.key").starts_with(&format!("-----BEGIN {label}-----")), "{command_line}");
        let errors = PemCredentialLoader::new(&openssl_dir.credential("good.key")).validation_errors();
        assert!(errors.is_empty(), "{command_line}: {errors:?}");
    }
    for (command_line, expected) in [
        (
            "ecparam -name secp521r1 -genkey -out KEY",
            "contains a P-521 key, which is not supported; issue a certificate",
        ),
        (
            "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:secp521r1 -out KEY",
            "contains a P-521 key, which is not supported; issue a certificate",
        ),
        ("genpkey -algorithm ed448 -out KEY", "contains an Ed448 key, which is not supported; issue a certificate"),
        (
            "genrsa -traditional -out KEY 1024",
            "contains a 1024-bit RSA key, which is not supported; issue a certificate",
        ),
        (
            "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:1024 -out KEY",
            "contains a 1024-bit RSA key, which is not supported; issue a certificate",
        ),
        (
            "genrsa -traditional -aes128 -passout pass:x -out KEY 2048",
            "is protected by a passphrase, which is not supported",
        ),
        (
            "genpkey -algorithm ed25519 -aes128 -pass pass:x -out KEY",
            "is protected by a passphrase, which is not supported",
        ),
    ] {
        openssl_dir.openssl(&command_line.replace("KEY", "bad.key"));
        let errors = PemCredentialLoader::new(&openssl_dir.credential("bad.key")).validation_errors();
        assert!(errors.len() == 1 && errors[0].to_string().contains(expected), "{command_line}: {errors:?}");
    }
}

#[test]
fn finds_matching_pair_in_bundle() {
    if !defib_harness::has_program_or_skip("openssl") {
        return;
    }
    let openssl_dir = OpensslDir(tempfile::tempdir().unwrap());
    let ca = TestCa::new();
    let (certificate, key) = ca.issue_for_address(LOOPBACK, 2100);
    let (_, old_key) = ca.issue_for_address(LOOPBACK, 2100);
    let leaf_expiry = |loader: &PemCredentialLoader| {
        loader.client_config().unwrap();
        loader.metadata().not_after
    };
    let good = PemFilePaths {
        ca_file: openssl_dir.write_file("ca", &ca.certificate_pem),
        certificate_file: openssl_dir.write_file("crt", &certificate),
        key_file: openssl_dir.write_file("key", &key),
    };
    let expected = leaf_expiry(&PemCredentialLoader::new(&good));
    let bundle = openssl_dir.write_file("bundle", &format!("{}{old_key}{certificate}{key}", ca.certificate_pem));
    let bundled = PemFilePaths { ca_file: good.ca_file.clone(), certificate_file: bundle.clone(), key_file: bundle };
    assert_eq!(
        leaf_expiry(&PemCredentialLoader::new(&bundled)),
        expected,
        "the CA and the old key before the matching pair must be skipped"
    );
}

/// openssl makes an X.509 certificate of version 1 if no extension is requested.
#[test]
fn accepts_certificate_without_extensions() {
    if !defib_harness::has_program_or_skip("openssl") {
        return;
    }
    let openssl_dir = OpensslDir(tempfile::tempdir().unwrap());
    openssl_dir.openssl("genpkey -algorithm ed25519 -out own.key");
    let self_signed = openssl_dir.credential("own.key");
    openssl_dir.openssl("req -new -key own.key -subj /CN=defib -out own.csr");
    openssl_dir.openssl("x509 -req -in own.csr -CA own.key.crt -CAkey own.key -CAcreateserial -days 9 -out plain.crt");
    let plain = PemFilePaths { certificate_file: openssl_dir.0.path().join("plain.crt"), ..self_signed };
    let errors = PemCredentialLoader::new(&plain).validation_errors();
    assert!(errors.is_empty(), "{errors:?}");
}
