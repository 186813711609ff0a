//! Takes the binaries of another Talos version from a directory. The lab does not build them.

use std::path::{Path, PathBuf};

use super::TalosLabError;
use crate::binaries::AvailableLabBinary;
use crate::node_components::NodeFileError;
use crate::system::process::{find_in_path, is_executable};

/// Names the directory with `machined`, `talosctl` and Talos's configuration files.
const TALOS_DIR_VAR: &str = "DEFIB_LAB_TALOS";
/// From Talos 1.14, the static pods have volumes in memory, for which the kubelet runs these.
pub(super) const KUBELET_TOOLS: [&str; 2] = ["mount", "umount"];

/// Returns `None` unless [`TALOS_DIR_VAR`] is set.
pub(crate) fn find() -> Result<Option<Vec<AvailableLabBinary>>, TalosLabError> {
    std::env::var_os(TALOS_DIR_VAR).filter(|dir| !dir.is_empty()).map(|dir| in_dir(Path::new(&dir))).transpose()
}

fn in_dir(dir: &Path) -> Result<Vec<AvailableLabBinary>, TalosLabError> {
    let resolve = |path: PathBuf| path.canonicalize().map_err(|source| TalosLabError::MissingFile { path, source });
    let dir = resolve(dir.to_owned())?;
    if is_executable(&dir.join("machined")) {
        return Err(TalosLabError::ExecutableMachined(dir.join("machined")));
    }
    let release = resolve(dir.join("os-release"))?;
    let release = std::fs::read_to_string(&release).map_err(|source| NodeFileError { path: release, source })?;
    let version = release.lines().find_map(|line| line.strip_prefix("VERSION_ID=v")).unwrap_or("as given");
    let of_talos = ["machined", "talosctl"].map(|name| (name, dir.join(name), version, TALOS_DIR_VAR));
    let tools = KUBELET_TOOLS.map(|name| (name, find_in_path(name).unwrap_or_else(|| name.into()), "any", "PATH"));
    let to_binary = |(name, path, version, origin): (&str, PathBuf, &str, &str)| {
        resolve(path.clone())?;
        Ok(AvailableLabBinary { name: name.into(), version: version.into(), path, origin: origin.into() })
    };
    of_talos.into_iter().chain(tools).map(to_binary).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn refuses_a_machined_that_could_be_started_by_mistake() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["machined", "talosctl", "os-release"] {
            assert!(matches!(in_dir(dir.path()), Err(TalosLabError::MissingFile { .. })), "{name}");
            std::fs::write(dir.path().join(name), "VERSION_ID=v1.14.5\n").unwrap();
        }
        assert_eq!(in_dir(dir.path()).unwrap()[0].version, "1.14.5");
        std::fs::set_permissions(dir.path().join("machined"), std::fs::Permissions::from_mode(0o700)).unwrap();
        assert!(matches!(in_dir(dir.path()), Err(TalosLabError::ExecutableMachined(_))));
    }
}
