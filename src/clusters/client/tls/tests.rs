//! Credential files: the forms that occur, the problem with each broken one, and the rereading of changed files.

use std::time::Duration;

use super::*;
use crate::client::testing::{Authority, LOOPBACK, written};

fn error(credential: &PemFilePaths) -> String {
    let error = Files::new(credential).client_config().unwrap_err();
    match super::super::Trouble::own_side(&error) {
        super::super::Trouble::Unknown(why) => why.to_string(),
        super::super::Trouble::Failed(failure) => panic!("{failure}"),
    }
}

#[test]
fn every_error_names_its_file() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let good = authority.credential(folder.path());
    Files::new(&good).client_config().unwrap();

    let missing = PemFilePaths { key: folder.path().join("absent.key"), ..good.clone() };
    let said = error(&missing);
    assert!(said.contains("absent.key") && said.contains("No such file"), "{said}");

    let noise = written(folder.path(), "noise.pem", "not at all");
    let said = error(&PemFilePaths { ca: noise, ..good.clone() });
    assert!(said.contains("noise.pem is not PEM"), "{said}");

    let said = error(&PemFilePaths { ca: good.key.clone(), ..good.clone() });
    assert!(said.contains("client.key holds no certificate, only PRIVATE KEY"), "{said}");

    let said = error(&PemFilePaths { key: good.certificate.clone(), ..good.clone() });
    assert!(said.contains("client.crt holds no private key, only CERTIFICATE"), "{said}");

    let cut: String = authority.pem.chars().take(authority.pem.len() / 2).collect();
    let said = error(&PemFilePaths { ca: written(folder.path(), "cut.pem", &cut), ..good.clone() });
    assert!(said.contains("cut.pem holds broken PEM"), "{said}");

    let empty = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let said = error(&PemFilePaths { ca: written(folder.path(), "empty.pem", empty), ..good.clone() });
    assert!(said.contains("empty.pem holds a certificate that cannot be understood"), "{said}");

    let (_, other_key) = authority.issue(LOOPBACK, 2100);
    let said = error(&PemFilePaths { key: written(folder.path(), "other.key", &other_key), ..good.clone() });
    assert!(said.contains("the key in") && said.contains("other.key"), "{said}");

    let (old, old_key) = authority.issue(LOOPBACK, 2021);
    let old = PemFilePaths {
        certificate: written(folder.path(), "old.crt", &old),
        key: written(folder.path(), "old.key", &old_key),
        ..good.clone()
    };
    let said = error(&old);
    assert!(said.contains("old.crt expired at 2021-12-31T00:00:00Z"), "{said}");

    let large = written(folder.path(), "large.pem", &"#".repeat(2 * 1024 * 1024));
    let said = error(&PemFilePaths { ca: large, ..good });
    assert!(said.contains("large.pem is larger than 1024 KiB"), "{said}");
}

#[test]
fn a_rotated_file_is_read_again() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let credential = authority.credential(folder.path());
    let files = Files::new(&credential);
    let first = files.client_config().unwrap();
    assert!(Arc::ptr_eq(&first, &files.client_config().unwrap()), "unchanged files are not read again");

    std::fs::write(&credential.certificate, "half written").unwrap();
    assert!(files.client_config().is_err());
    let (certificate, key) = authority.issue(LOOPBACK, 2101);
    std::fs::write(&credential.certificate, certificate).unwrap();
    std::fs::write(&credential.key, key).unwrap();
    let later = SystemTime::now() + Duration::from_secs(5);
    std::fs::File::options().append(true).open(&credential.key).unwrap().set_modified(later).unwrap();
    assert!(!Arc::ptr_eq(&first, &files.client_config().unwrap()));
}

#[test]
fn the_key_is_not_shown() {
    let files = Files::from_pem("talosconfig", b"ca".to_vec(), b"crt".to_vec(), b"SECRET".to_vec());
    assert_eq!(format!("{files:?}"), "Files(\"talosconfig\")");
}

/// A folder in which openssl runs.
struct Bench(tempfile::TempDir);

impl Bench {
    fn openssl(&self, line: &str) {
        let words = line.split_whitespace();
        let ran = std::process::Command::new("openssl").args(words).current_dir(self.0.path()).output().unwrap();
        assert!(ran.status.success(), "openssl {line}: {}", String::from_utf8_lossy(&ran.stderr));
    }

    /// The credential of `key`, with a certificate that openssl makes for it.
    fn credential(&self, key: &str) -> PemFilePaths {
        self.openssl(&format!("req -x509 -new -key {key} -passin pass:x -subj /CN=defib -days 9 -out {key}.crt"));
        let path = |name: &str| self.0.path().join(name);
        let certificate = path(&format!("{key}.crt"));
        PemFilePaths { ca: certificate.clone(), certificate, key: path(key) }
    }

    fn text(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn written(&self, name: &str, text: &str) -> PathBuf {
        written(self.0.path(), name, text)
    }
}

#[test]
fn every_key_that_openssl_writes_is_used_or_refused_for_what_it_is() {
    if !defib_harness::has_program("openssl") {
        return;
    }
    let bench = Bench(tempfile::tempdir().unwrap());
    for (line, label) in [
        ("genpkey -algorithm ed25519 -out KEY", "PRIVATE KEY"),
        ("ecparam -name prime256v1 -genkey -out KEY", "EC PARAMETERS"),
        ("genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384 -out KEY", "PRIVATE KEY"),
        ("genrsa -traditional -out KEY 2048", "RSA PRIVATE KEY"),
        ("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:3072 -out KEY", "PRIVATE KEY"),
    ] {
        bench.openssl(&line.replace("KEY", "good.key"));
        assert!(bench.text("good.key").starts_with(&format!("-----BEGIN {label}-----")), "{line}");
        let faults = Files::new(&bench.credential("good.key")).faults();
        assert!(faults.is_empty(), "{line}: {faults:?}");
    }
    for (line, why) in [
        ("ecparam -name secp521r1 -genkey -out KEY", "holds a P-521 key; defib uses"),
        ("genpkey -algorithm EC -pkeyopt ec_paramgen_curve:secp521r1 -out KEY", "holds a P-521 key; defib uses"),
        ("genpkey -algorithm ed448 -out KEY", "holds an Ed448 key; defib uses"),
        ("genrsa -traditional -out KEY 1024", "holds an RSA key of 1024 bits; defib uses"),
        ("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:1024 -out KEY", "holds an RSA key of 1024 bits; defib uses"),
        ("genrsa -traditional -aes128 -passout pass:x -out KEY 2048", "is encrypted, and nobody is there to type"),
        ("genpkey -algorithm ed25519 -aes128 -pass pass:x -out KEY", "is encrypted, and nobody is there to type"),
    ] {
        bench.openssl(&line.replace("KEY", "bad.key"));
        let faults = Files::new(&bench.credential("bad.key")).faults();
        assert!(faults.len() == 1 && faults[0].to_string().contains(why), "{line}: {faults:?}");
    }
}

#[test]
fn what_belongs_together_is_found_among_all_that_a_file_holds() {
    if !defib_harness::has_program("openssl") {
        return;
    }
    let bench = Bench(tempfile::tempdir().unwrap());
    let authority = Authority::new();
    let (certificate, key) = authority.issue(LOOPBACK, 2100);
    let (_, old_key) = authority.issue(LOOPBACK, 2100);
    let leaf = |files: &Files| {
        files.client_config().unwrap();
        files.holds().not_after
    };
    let good = PemFilePaths {
        ca: bench.written("ca", &authority.pem),
        certificate: bench.written("crt", &certificate),
        key: bench.written("key", &key),
    };
    let wanted = leaf(&Files::new(&good));
    let bundle = bench.written("bundle", &format!("{}{old_key}{certificate}{key}", authority.pem));
    let all = PemFilePaths { ca: good.ca.clone(), certificate: bundle.clone(), key: bundle };
    assert_eq!(leaf(&Files::new(&all)), wanted, "the authority stands first, and an old key");
}

/// openssl makes an X.509 certificate of version 1 if no extension is requested.
#[test]
fn a_certificate_without_extensions_serves() {
    if !defib_harness::has_program("openssl") {
        return;
    }
    let bench = Bench(tempfile::tempdir().unwrap());
    bench.openssl("genpkey -algorithm ed25519 -out own.key");
    let own = bench.credential("own.key");
    bench.openssl("req -new -key own.key -subj /CN=defib -out own.csr");
    bench.openssl("x509 -req -in own.csr -CA own.key.crt -CAkey own.key -CAcreateserial -days 9 -out plain.crt");
    let plain = PemFilePaths { certificate: bench.0.path().join("plain.crt"), ..own };
    let faults = Files::new(&plain).faults();
    assert!(faults.is_empty(), "{faults:?}");
}
