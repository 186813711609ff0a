//! Installs prebuilt binaries from conda-forge with `micromamba`. This takes seconds instead of minutes.
//!
//! Each environment has a pinned version and its own prefix in the cache. A prefix counts as installed only when its
//! marker file exists, so an interrupted installation starts again.

use std::fs::File;
use std::path::{Path, PathBuf};

use super::{ProvideBinaryError, binary_cache_dir};
use crate::system::process::{find_in_path, run_for_stdout};

/// The file that marks a complete installation.
const INSTALLED_MARKER: &str = "installed";

/// Packages of conda-forge that are installed together, all in one version.
pub(super) struct CondaEnvironment<'a> {
    pub(super) name: &'static str,
    pub(super) packages: &'static [&'static str],
    pub(super) version: &'a str,
}

impl CondaEnvironment<'_> {
    /// Returns the directory with the binaries, and installs the packages if necessary. Returns `None` if they are not
    /// installed and `micromamba` is not on the PATH.
    pub(super) fn ensure_installed(&self, log: &dyn Fn(&str)) -> Result<Option<PathBuf>, ProvideBinaryError> {
        let dir = binary_cache_dir()?.join(format!("{}-{}", self.name, self.version));
        let prefix = dir.join("prefix");
        let marker = dir.join(INSTALLED_MARKER);
        if marker.exists() {
            return Ok(Some(prefix.join("bin")));
        }
        let Some(micromamba) = find_in_path("micromamba") else { return Ok(None) };
        let file_error = |source| ProvideBinaryError::WriteFile { path: dir.clone(), source };
        std::fs::create_dir_all(&dir).map_err(file_error)?;
        // Two labs may start at the same time.
        let lock = File::create(dir.join("lock")).map_err(file_error)?;
        lock.lock().map_err(file_error)?;
        if !marker.exists() {
            if prefix.exists() {
                std::fs::remove_dir_all(&prefix).map_err(file_error)?;
            }
            log(&format!("installing {} {} from conda-forge", self.name, self.version));
            self.install(&micromamba, &dir, &prefix)?;
            File::create(&marker).map_err(file_error)?;
        }
        Ok(Some(prefix.join("bin")))
    }

    /// micromamba keeps its downloads in `dir`, too, and not in the user's own root prefix.
    fn install(&self, micromamba: &Path, dir: &Path, prefix: &Path) -> Result<(), ProvideBinaryError> {
        let root = dir.to_string_lossy();
        let prefix = prefix.to_string_lossy();
        let packages: Vec<String> = self.packages.iter().map(|name| format!("{name}={}", self.version)).collect();
        let options = ["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"];
        let mut arguments = [&options[..], &["--root-prefix", &root, "--prefix", &prefix]].concat();
        arguments.extend(packages.iter().map(String::as_str));
        run_for_stdout(&micromamba.to_string_lossy(), &arguments)
            .map(drop)
            .map_err(ProvideBinaryError::CondaInstallFailed)
    }
}
