//! The files that `defib init` writes together: the configuration, the credentials and the alert URL.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use defib_clusters::discovery::{DiscoveredCluster, render_cluster_entry};
use defib_system::private_files::{chown_to_dir_owner, create_private_dir_all, parent_dir};
use rustix::fs::{Access, Mode, OFlags};

use super::super::credentials::staged_file::StagedFile;
use super::choices::SetupChoices;
use super::template::quote_config_path;
use super::{InitArgs, SCHEMA_FILE, output_dir, with_schema_comment};

/// The CA, the certificate and the key, named as by `defib credentials issue`.
pub(super) const CREDENTIAL_FILE_NAMES: [&str; 3] = ["kubernetes-ca.crt", "kubernetes.crt", "kubernetes.key"];
pub(super) const ETCD_FILE_NAMES: [&str; 3] = ["etcd-ca.crt", "etcd.crt", "etcd.key"];
/// The configuration contains no secret, and the daemon may run as another user.
const CONFIG_MODE: u32 = 0o644;

pub(super) struct SetupFiles {
    /// `None` if the configuration goes to stdout.
    pub(super) config_file: Option<PathBuf>,
    /// Absolute. Empty if the configuration goes to stdout.
    config_dir: PathBuf,
    pub(super) pki_dir: PathBuf,
    /// The files in `pki_dir`.
    pub(super) credential_names: Vec<&'static str>,
    /// The file for the alert URL, and its content.
    pub(super) alert_file: Option<(PathBuf, String)>,
    may_overwrite: bool,
}

impl SetupFiles {
    pub(super) fn new(args: &InitArgs) -> SetupFiles {
        SetupFiles {
            config_file: Some(args.output.clone()).filter(|output| output != Path::new("-")),
            config_dir: output_dir(&args.output),
            pki_dir: args.pki_dir.clone().unwrap_or_else(|| args.output.with_file_name("pki")),
            credential_names: CREDENTIAL_FILE_NAMES.into(),
            alert_file: None,
            may_overwrite: args.force,
        }
    }

    /// Returns the files that only their owner may read: the credentials, and then the alert URL.
    fn private_files(&self) -> impl Iterator<Item = PathBuf> {
        let credentials = self.credential_names.iter().map(|name| self.pki_dir.join(name));
        credentials.chain(self.alert_file.iter().map(|(file, _)| file.clone()))
    }

    /// Returns the lines of the plan.
    pub(super) fn describe_writes(&self) -> Vec<String> {
        let public = self.config_file.iter().flat_map(|file| [file.clone(), file.with_file_name(SCHEMA_FILE)]);
        let verb = |file: &Path| if file.exists() { "overwrite" } else { "write" };
        self.private_files().chain(public).map(|file| format!("  {} {}", verb(&file), file.display())).collect()
    }

    fn credential_map(&self, names: [&str; 3]) -> String {
        let [ca, certificate, key] = names.map(|name| quote_config_path(&self.config_dir, &self.pki_dir.join(name)));
        format!("{{ ca: {ca}, certificate: {certificate}, key: {key} }}")
    }

    /// Returns the cluster's keys `kubernetes` and `etcd`.
    pub(super) fn credential_lines(&self) -> [String; 2] {
        let keys = [("kubernetes", CREDENTIAL_FILE_NAMES), ("etcd", ETCD_FILE_NAMES)];
        keys.map(|(key, names)| format!("    {key}: {}", self.credential_map(names)))
    }

    /// Returns why the files cannot be written, as far as that is known beforehand.
    pub(super) fn check_writable(&self) -> Result<(), String> {
        let files = self.config_file.iter().cloned().chain(self.private_files());
        let existing: Vec<PathBuf> = files.filter(|file| file.symlink_metadata().is_ok()).collect();
        if let Some(other) = existing.iter().find(|file| !file.is_file()) {
            return Err(format!("{} is not a regular file", other.display()));
        }
        if !existing.is_empty() && !self.may_overwrite {
            let names = Vec::from_iter(existing.iter().map(|file| file.display().to_string())).join(", ");
            return Err(format!(
                "refusing to overwrite {names}; choose other locations with --output and --pki-dir, or use --force. To \
                 renew the certificate, run `defib credentials renew`"
            ));
        }
        let pki_dir = if self.pki_dir.exists() { &self.pki_dir } else { parent_dir(&self.pki_dir) };
        for dir in self.config_file.as_deref().map(parent_dir).into_iter().chain([pki_dir]) {
            // The dot makes this fail for a regular file.
            rustix::fs::access(dir.join("."), Access::WRITE_OK | Access::EXEC_OK)
                .map_err(|error| format!("cannot write to the directory {}: {error}", dir.display()))?;
        }
        Ok(())
    }

    /// Renders the configuration for the cluster. The journal's default location is next to the file, so the
    /// user who may write the file may also run the daemon.
    pub(super) fn render_config(&self, cluster: &DiscoveredCluster, choices: &SetupChoices) -> String {
        let [kubernetes, etcd] = self.credential_lines();
        let mut lines = vec![
            "# Generated by `defib init` from a kubeconfig.".to_owned(),
            choices.preamble(),
            render_cluster_entry(cluster).trim_end().to_owned(),
            "    # To renew the certificate, run `defib credentials renew`.".to_owned(),
            kubernetes,
        ];
        lines.extend(choices.repair_lines());
        if cluster.is_etcd_reachable && !choices.installs_node_access {
            lines.push(
                "    # Without `defib node install --etcd`, add this (see `defib help credentials issue`):".to_owned(),
            );
            lines.push(format!("    # {}", etcd.trim_start()));
        }
        lines.join("\n") + "\n"
    }

    /// Writes all files, or none if one of them cannot be written. `credentials` has the order of their names.
    pub(super) fn write_all(&self, config: &str, credentials: &[&str]) -> Result<(), String> {
        // A file may have appeared while the operator read the plan.
        self.check_writable()?;
        let is_new_dir = !self.pki_dir.exists() && !credentials.is_empty();
        let result = self.stage_and_commit(is_new_dir, config, credentials);
        if result.is_err() && is_new_dir {
            let _ = std::fs::remove_dir(&self.pki_dir);
        }
        result
    }

    fn stage_and_commit(&self, is_new_dir: bool, config: &str, credentials: &[&str]) -> Result<(), String> {
        let describe = |file: &Path, error: io::Error| format!("cannot write {}: {error}", file.display());
        if is_new_dir {
            self.create_pki_dir().map_err(|error| describe(&self.pki_dir, error))?;
        }
        let mut staged = Vec::new();
        let alert_url = self.alert_file.iter().map(|(_, text)| text.as_str());
        for (file, text) in self.private_files().zip(credentials.iter().copied().chain(alert_url)) {
            let temp = StagedFile::write(&file, text, |temp| chown_to_dir_owner(temp, &file));
            staged.push((temp.map_err(|error| describe(&file, error))?, file));
        }
        if let Some(file) = &self.config_file {
            // A symlink keeps pointing to the configuration.
            let file = file.canonicalize().unwrap_or_else(|_| file.clone());
            let temp = StagedFile::write(&file, &with_schema_comment(config), |temp| {
                temp.set_permissions(Permissions::from_mode(CONFIG_MODE))?;
                chown_to_dir_owner(temp, &file)
            });
            staged.push((temp.map_err(|error| describe(&file, error))?, file));
        }
        staged.into_iter().try_for_each(|(temp, file)| temp.commit().map_err(|error| describe(&file, error)))
    }

    /// Only root can read a node's admin kubeconfig. After `sudo defib init` in a user's directory, that user owns the
    /// files and can run the daemon.
    fn create_pki_dir(&self) -> io::Result<()> {
        create_private_dir_all(&self.pki_dir)?;
        let dir = rustix::fs::open(&self.pki_dir, OFlags::DIRECTORY | OFlags::NOFOLLOW, Mode::empty())?;
        chown_to_dir_owner(&File::from(dir), &self.pki_dir)
    }
}
