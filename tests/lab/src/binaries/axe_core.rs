//! Provides axe-core, a script that checks a page's accessibility for low vision, screen readers and keyboard-only use.
//!
//! It is fetched from the npm registry and cached. Its version and hash are pinned.

use std::path::Path;
use std::process::{Command, Stdio};

use ring::digest::{SHA256, digest};

use super::{AvailableLabBinary, ProvideBinaryError, binary_cache_dir, to_hex};
use crate::system::process::find_in_path;

const VERSION: &str = "4.14.1";
const SHA256_HEX: &str = "29348999450cdf2849a8e70b7912fc2da85a849da39c0d0d5394f51d4a9ed95c";
/// The script's path in the package.
const SCRIPT_PATH: &str = "package/axe.min.js";

/// Returns the cached script, or fetches it.
pub fn provide_axe_core(log: &dyn Fn(&str)) -> Result<AvailableLabBinary, ProvideBinaryError> {
    let cache = binary_cache_dir()?;
    let path = cache.join(format!("axe-core-{VERSION}.js"));
    let has_pinned_hash =
        |path: &Path| std::fs::read(path).is_ok_and(|text| to_hex(digest(&SHA256, &text).as_ref()) == SHA256_HEX);
    let is_cached = has_pinned_hash(&path);
    if !is_cached {
        log(&format!("fetching axe-core {VERSION} from the npm registry"));
        let work_dir = cache.join(format!("axe-core.fetching-{}", std::process::id()));
        let file_error = |path: &Path| {
            let path = path.to_owned();
            move |source| ProvideBinaryError::WriteFile { path, source }
        };
        std::fs::create_dir_all(&work_dir).map_err(file_error(&work_dir))?;
        let fetched = fetch(&work_dir).and_then(|()| {
            let script = work_dir.join(SCRIPT_PATH);
            if !has_pinned_hash(&script) {
                return Err(ProvideBinaryError::AxeCoreDownloadFailed(
                    "its hash differs from the pinned hash".to_owned(),
                ));
            }
            std::fs::rename(script, &path).map_err(file_error(&path))
        });
        std::fs::remove_dir_all(&work_dir).map_err(file_error(&work_dir))?;
        fetched?;
    }
    let origin = if is_cached { "cache" } else { "npm" };
    log(&format!("axe-core {VERSION} from {origin} ({})", path.display()));
    Ok(AvailableLabBinary { name: "axe-core".to_owned(), version: VERSION.to_owned(), path, origin: origin.to_owned() })
}

/// Downloads the package and extracts the script into `work_dir`.
fn fetch(work_dir: &Path) -> Result<(), ProvideBinaryError> {
    let npm =
        find_in_path("npm").ok_or_else(|| ProvideBinaryError::AxeCoreDownloadFailed("`npm` is missing".to_owned()))?;
    let package = format!("axe-core@{VERSION}");
    let archive = format!("axe-core-{VERSION}.tgz");
    for (binary, arguments) in
        [(npm.as_path(), ["pack", &package, "--silent"]), (Path::new("tar"), ["-xzf", &archive, SCRIPT_PATH])]
    {
        let output = Command::new(binary).args(arguments).current_dir(work_dir).stdin(Stdio::null()).output();
        let output = output.map_err(|error| ProvideBinaryError::AxeCoreDownloadFailed(error.to_string()))?;
        if !output.status.success() {
            return Err(ProvideBinaryError::AxeCoreDownloadFailed(
                String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            ));
        }
    }
    Ok(())
}
