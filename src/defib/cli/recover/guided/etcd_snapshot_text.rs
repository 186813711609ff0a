//! The text about the snapshot that a restore would use.

use std::path::Path;

use defib_backups::database::ObjectCounts;
use defib_backups::encryption::DecryptError;
use defib_backups::unpack::{Format, UnpackError};
use defib_config::ClusterConfig;
use defib_engine::platform::Platform;
use defib_engine::reason::join_with_and;
use defib_engine::time::HumanDuration;
use defib_formats::sanitize::format_error_chain;
use defib_system::clock::Clock;

use crate::cli::{print_line, print_wrapped_text, shell_quote};
use crate::guided_recovery::etcd::snapshot::{BackupLocation, Fallback, OpenedSnapshot, SnapshotOrigin};

pub(super) fn snapshot_lines(
    snapshot: &OpenedSnapshot,
    origin: SnapshotOrigin,
    cluster: &ClusterConfig,
) -> Vec<String> {
    let ObjectCounts { objects, namespaces, nodes, secrets, .. } = snapshot.content.counts;
    let now = Clock::start().now().wall;
    let age = snapshot.taken_at().map(|taken_at| {
        if taken_at > now {
            ", whose date is in the future,".to_owned()
        } else {
            format!(", taken {} ago,", HumanDuration(now.duration_since(taken_at)))
        }
    });
    let (certificates, encryption) = match cluster.platform() {
        Platform::Talos => ("in the machine configuration", "`secretboxEncryptionSecret` or `aescbcEncryptionSecret`"),
        _ => ("in /etc/kubernetes/pki", "the API server's `--encryption-provider-config`"),
    };
    let mut lines = vec![
        format!(
            "  {}{} is intact, at revision {}, with {objects} objects (namespaces: {namespaces}, nodes: {nodes}, \
             Secrets: {secrets}).",
            snapshot.name.display(),
            age.unwrap_or_default(),
            snapshot.content.revision
        ),
        match origin {
            SnapshotOrigin::ThisCluster => "  It belongs to this cluster.",
            SnapshotOrigin::OtherCluster => "  WARNING: It belongs to another cluster.",
            SnapshotOrigin::Unknown => {
                "  WARNING: defib cannot tell whether it belongs to this cluster. Make sure of that yourself."
            }
        }
        .to_owned(),
        format!(
            "  The nodes need the CAs and the service account key that the cluster had then, {certificates}. The \
             snapshot does not contain them."
        ),
    ];
    let keys = Vec::from_iter(snapshot.content.encryption_keys.iter().cloned());
    if !keys.is_empty() {
        lines.push(format!(
            "  Its encrypted objects are unreadable without the key {}, in {encryption}.",
            join_with_and(&keys)
        ));
    }
    lines
}

pub(super) fn print_fallback(fallback: Fallback<'_>) {
    print_wrapped_text(&match fallback {
        Fallback::BucketUnreadable(error) => {
            format!(
                "WARNING: The bucket may have a newer backup, but defib cannot read it ({}).",
                format_error_chain(error)
            )
        }
        Fallback::CopyUnusable { name, place, error } => {
            let place = if place == BackupLocation::Bucket { "in the bucket" } else { "on this host" };
            format!("WARNING: defib skips {name} {place} ({}).", format_error_chain(error))
        }
    });
}

/// Prints how to unpack a file that defib cannot.
pub(super) fn print_unpack_command(error: &UnpackError, file: &Path, identity_file: Option<&Path>) {
    let (UnpackError::Unsupported(layers) | UnpackError::Decrypt(DecryptError::Unsupported, layers)) = error else {
        return;
    };
    print_wrapped_text("Unpack it in an empty directory, and give the result as --snapshot:");
    let absolute = |file: &Path| shell_quote(&std::path::absolute(file).unwrap_or_else(|_| file.to_owned()));
    print_line(&format!("    {}", unpack_command(layers, &absolute(file), identity_file.map(absolute).as_deref())));
}

/// The result contains every Secret, so only its owner may read it.
fn unpack_command(layers: &[Format], file: &str, identity_file: Option<&str>) -> String {
    let decrypt = identity_file.map_or_else(|| "age --decrypt".to_owned(), |key| format!("age --decrypt -i {key}"));
    let filter = |format: &Format| match format {
        Format::Age => decrypt.clone(),
        Format::Gzip | Format::Zstd | Format::Xz | Format::Bzip2 | Format::Lz4 => format!("{} -dc", format.name()),
        Format::Pgp => "gpg --decrypt".to_owned(),
        Format::Tar => "tar -xvf -".to_owned(),
        Format::Zip => "cat > snapshot.zip && unzip snapshot.zip".to_owned(),
        Format::SevenZip => "cat > snapshot.7z && 7z x snapshot.7z".to_owned(),
    };
    let command = match layers {
        [Format::Zip] => format!("unzip {file}"),
        [.., Format::Tar | Format::Zip | Format::SevenZip] | [] => {
            format!("cat {file} | {}", Vec::from_iter(layers.iter().map(filter)).join(" | "))
        }
        _ => format!("cat {file} | {} > snapshot.db", Vec::from_iter(layers.iter().map(filter)).join(" | ")),
    };
    format!("(umask 077; {command})")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn the_printed_command_unpacks_the_file() {
        for (pack, layers) in [
            ("tar -czf in snapshot.db", &[Format::Gzip, Format::Tar][..]),
            ("gzip < snapshot.db > in", &[Format::Gzip]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let script =
                format!("echo data > snapshot.db; {pack}; rm snapshot.db; {}", unpack_command(layers, "in", None));
            assert!(Command::new("sh").args(["-ec", &script]).current_dir(&dir).output().unwrap().status.success());
            assert_eq!(std::fs::read_to_string(dir.path().join("snapshot.db")).unwrap(), "data\n");
        }
    }
}
