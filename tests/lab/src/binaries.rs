//! Provides the lab's binaries: from the user's directories, from conda-forge, or built from their Go modules.
//!
//! etcd and Kubernetes are searched in `KUBEBUILDER_ASSETS`, then on the PATH. An unsupported version is rejected with
//! a message. Next, Kubernetes, its clients and Helm come from conda-forge, if `micromamba` is on the PATH. Everything
//! else is built with Go into the user's cache, in a directory named after a hash of the build's inputs. That directory
//! appears only when it is complete. Old builds are not deleted.

mod axe_core;
mod binary_groups;
mod conda;
mod debian;
mod pypi;

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ring::digest::{SHA256, digest};

pub use self::axe_core::provide_axe_core;
use self::binary_groups::{
    BinaryGroup, BinarySpec, CONDA_KUBERNETES, CONTROL_PLANE_BINARIES, HELM_BINARIES, KINE_BINARIES,
    KUBERNETES_AND_ETCD_CLIS, NEWEST_KUBEADM_BINARIES, NEWEST_TALOS_LIBRARY, OTHER_ETCD_BINARIES,
    PROXMOX_CLIENT_BINARIES, SCHEDULER_BINARIES, SupportedVersions, TALOS_NODE_BINARIES, TALOSCTL_BINARIES,
};
use self::conda::CondaEnvironment;
pub(crate) use self::debian::provide_debian_archive;
use crate::node_components::image::to_hex;
use crate::system::process::{ProcessError, find_in_path, is_executable, run_for_stdout};

/// How often a running build reports progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// How often a running build is polled.
const BUILD_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why a binary could not be provided.
#[derive(Debug, thiserror::Error)]
pub enum ProvideBinaryError {
    /// The binary is missing, and so is Go to build it.
    #[error(
        "cannot build {binaries}: `go` is missing (the etcd and Kubernetes binaries are also searched in \
         KUBEBUILDER_ASSETS and on the PATH)"
    )]
    GoNotFound {
        /// The names of the missing binaries.
        binaries: String,
    },
    /// There is no cache directory.
    #[error("neither XDG_CACHE_HOME nor HOME is set, so there is no cache directory")]
    NoCacheDir,
    /// A file of the build could not be written.
    #[error("cannot write {}", path.display())]
    WriteFile {
        /// The file or directory.
        path: PathBuf,
        source: std::io::Error,
    },
    /// Go could not be run.
    #[error("cannot run `go`")]
    SpawnGo(#[source] std::io::Error),
    /// The Go build failed.
    #[error("building {target} failed; see {}", log.display())]
    Build {
        /// What was built.
        target: String,
        /// The file with Go's output.
        log: PathBuf,
    },
    /// An installation lacks one of its binaries.
    #[error("{} is missing: delete its directory in the cache and try again", .0.display())]
    IncompleteInstallation(PathBuf),
    /// micromamba did not install a package.
    #[error("cannot install from conda-forge: {0}")]
    CondaInstallFailed(ProcessError),
    /// Only conda-forge has Kubernetes in other versions.
    #[error("cannot install {0}: `micromamba` is missing")]
    MicromambaNotFound(String),
    /// The root file system of the kubeadm nodes could not be built.
    #[error("cannot build Debian for the nodes (`deploy/setup.sh kubeadm` installs the tools): {0}")]
    BuildDebianRootfs(ProcessError),
    /// axe-core, the script that checks pages, could not be fetched.
    #[error("cannot fetch axe-core from the npm registry: {0}")]
    AxeCoreDownloadFailed(String),
    /// The clients written in Python could not be fetched.
    #[error("cannot fetch proxmoxer and prometheus-pve-exporter from PyPI: {0}")]
    PipInstallFailed(String),
}

/// A binary that is available to the lab.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct AvailableLabBinary {
    pub name: String,
    /// The version, without a leading `v`.
    pub version: String,
    pub path: PathBuf,
    /// Where the binary was found: `KUBEBUILDER_ASSETS`, `PATH`, `conda-forge`, `cache`, or `built`.
    #[serde(rename = "from")]
    pub origin: String,
}

/// Finds every binary that a lab runs, and builds the missing ones.
pub fn provide_control_plane_binaries(
    log_progress: &dyn Fn(&str),
) -> Result<Vec<AvailableLabBinary>, ProvideBinaryError> {
    provide_binary_groups(&CONTROL_PLANE_BINARIES, log_progress)
}

/// Provides the real `talosctl`, which tests use to check the lab.
pub fn provide_talosctl(log_progress: &dyn Fn(&str)) -> Result<Vec<AvailableLabBinary>, ProvideBinaryError> {
    provide_binary_groups(&TALOSCTL_BINARIES, log_progress)
}

/// Provides a stub node and a validator of patches, built on the library of a Talos that cannot run in the lab.
pub fn provide_newest_talos_library(log_progress: &dyn Fn(&str)) -> Result<PathBuf, ProvideBinaryError> {
    Ok(provide_binary_groups(&NEWEST_TALOS_LIBRARY, log_progress)?.remove(0).path)
}

/// Provides `helm`.
pub fn provide_helm(log_progress: &dyn Fn(&str)) -> Result<Vec<AvailableLabBinary>, ProvideBinaryError> {
    provide_binary_groups(&HELM_BINARIES, log_progress)
}

pub fn provide_kine(log_progress: &dyn Fn(&str)) -> Result<Vec<AvailableLabBinary>, ProvideBinaryError> {
    provide_binary_groups(&KINE_BINARIES, log_progress)
}

/// Provides `kubectl`, `kubeadm`, `crictl`, `etcdctl` and `etcdutl`.
pub fn provide_kubernetes_and_etcd_clis(
    log_progress: &dyn Fn(&str),
) -> Result<Vec<AvailableLabBinary>, ProvideBinaryError> {
    provide_binary_groups(&KUBERNETES_AND_ETCD_CLIS, log_progress)
}

/// Provides the binaries of real Talos nodes. The directory of `machined` also holds Talos's configuration files.
/// `machined` is not executable, because outside its container it reboots the machine.
pub fn provide_talos_node_binaries(log_progress: &dyn Fn(&str)) -> Result<Vec<AvailableLabBinary>, ProvideBinaryError> {
    provide_binary_groups(&TALOS_NODE_BINARIES, log_progress)
}

/// Provides the binaries of a kubeadm lab. With `kubernetes_version`, those of Kubernetes come from conda-forge,
/// unless it is the newest version, which the lab builds together with a newer etcd.
pub fn provide_kubeadm_node_binaries(
    kubernetes_version: Option<&str>,
    log_progress: &dyn Fn(&str),
) -> Result<Vec<AvailableLabBinary>, ProvideBinaryError> {
    let mut binaries = Vec::new();
    if kubernetes_version == Some(NEWEST_KUBEADM_BINARIES[0].version) {
        let newest = provide_binary_groups(&NEWEST_KUBEADM_BINARIES, log_progress)?;
        binaries = provide_kubeadm_node_binaries(None, &|_| {})?;
        replace_binaries(&mut binaries, newest);
        return Ok(binaries);
    }
    for group in CONTROL_PLANE_BINARIES.iter().chain(&KUBERNETES_AND_ETCD_CLIS).chain(&SCHEDULER_BINARIES) {
        let Some(version) = kubernetes_version.filter(|_| group.conda_environment.is_some()) else {
            binaries.extend(provide_binary_groups(std::slice::from_ref(group), log_progress)?);
            continue;
        };
        let environment =
            CondaEnvironment { name: CONDA_KUBERNETES.name, packages: CONDA_KUBERNETES.packages, version };
        let directory = environment.ensure_installed(log_progress)?;
        let directory =
            directory.ok_or_else(|| ProvideBinaryError::MicromambaNotFound(format!("Kubernetes {version}")))?;
        binaries.extend(group.binaries.iter().map(|spec| AvailableLabBinary {
            name: spec.name.to_owned(),
            version: version.to_owned(),
            path: directory.join(spec.name),
            origin: "conda-forge".to_owned(),
        }));
    }
    Ok(binaries)
}

/// Adds binaries, instead of any with the same names.
pub(crate) fn replace_binaries(binaries: &mut Vec<AvailableLabBinary>, others: Vec<AvailableLabBinary>) {
    binaries.retain(|binary| others.iter().all(|other| other.name != binary.name));
    binaries.extend(others);
}

/// Provides the Proxmox VE clients that check the lab's simulation: first `lab-proxmox`, which uses go-proxmox, then
/// the directory of the Python clients.
pub fn provide_proxmox_clients(log_progress: &dyn Fn(&str)) -> Result<Vec<AvailableLabBinary>, ProvideBinaryError> {
    let mut clients = provide_binary_groups(&PROXMOX_CLIENT_BINARIES, log_progress)?;
    clients.push(pypi::provide_python_packages(&pypi::PROXMOX_CLIENTS, log_progress)?);
    Ok(clients)
}

/// Provides the official Python client of the Model Context Protocol, as a directory for `PYTHONPATH`.
pub fn provide_mcp_client(log_progress: &dyn Fn(&str)) -> Result<AvailableLabBinary, ProvideBinaryError> {
    pypi::provide_python_packages(&pypi::MCP_CLIENT, log_progress)
}

/// Provides etcd of this minor version. The result is empty if the lab does not pin that version.
pub(crate) fn provide_other_etcd(
    minor_version: &str,
    log_progress: &dyn Fn(&str),
) -> Result<Vec<AvailableLabBinary>, ProvideBinaryError> {
    let group = OTHER_ETCD_BINARIES.iter().find(|group| group.version.starts_with(minor_version));
    provide_binary_groups(group.map(std::slice::from_ref).unwrap_or_default(), log_progress)
}

/// Provides SeaweedFS, an S3 server. Needs `micromamba`.
pub fn provide_seaweedfs(log_progress: &dyn Fn(&str)) -> Result<PathBuf, ProvideBinaryError> {
    let environment = CondaEnvironment { name: "seaweedfs", packages: &["seaweedfs"], version: "4.18" };
    let directory = environment.ensure_installed(log_progress)?;
    Ok(directory.ok_or_else(|| ProvideBinaryError::MicromambaNotFound("SeaweedFS".to_owned()))?.join("weed"))
}

fn provide_binary_groups(
    groups: &[BinaryGroup],
    log_progress: &dyn Fn(&str),
) -> Result<Vec<AvailableLabBinary>, ProvideBinaryError> {
    let mut binaries = Vec::new();
    for group in groups {
        let mut installed = None;
        for spec in group.binaries {
            let binary = if let Some(binary) = group.find_existing(spec, log_progress) {
                binary
            } else {
                let installation = match &installed {
                    Some(installation) => installation,
                    None => installed.insert(group.install(log_progress)?),
                };
                AvailableLabBinary {
                    name: spec.name.to_owned(),
                    version: installation.version.to_owned(),
                    path: installation.directory.join(spec.name),
                    origin: installation.origin.to_owned(),
                }
            };
            // Otherwise a test could find a binary with the same name on the PATH, and use that instead.
            if !binary.path.is_file() {
                return Err(ProvideBinaryError::IncompleteInstallation(binary.path));
            }
            log_progress(&format!(
                "{} {} from {} ({})",
                binary.name,
                binary.version,
                binary.origin,
                binary.path.display()
            ));
            binaries.push(binary);
        }
    }
    Ok(binaries)
}

/// The binaries of one group in the cache.
struct BinaryGroupInstallation {
    directory: PathBuf,
    version: &'static str,
    /// See [`AvailableLabBinary::origin`].
    origin: &'static str,
}

impl BinaryGroup {
    /// Installs the binaries from conda-forge if possible. Otherwise builds them with Go.
    fn install(&self, log_progress: &dyn Fn(&str)) -> Result<BinaryGroupInstallation, ProvideBinaryError> {
        if let Some(environment) = &self.conda_environment {
            match environment.ensure_installed(log_progress) {
                Ok(Some(directory)) => {
                    return Ok(BinaryGroupInstallation {
                        directory,
                        version: environment.version,
                        origin: "conda-forge",
                    });
                }
                Ok(None) => {}
                Err(error) => log_progress(&format!("{error}; using Go instead")),
            }
        }
        let (directory, origin) = self.build_cached(log_progress)?;
        Ok(BinaryGroupInstallation { directory, version: self.version, origin })
    }

    fn find_existing(&self, spec: &BinarySpec, log_progress: &dyn Fn(&str)) -> Option<AvailableLabBinary> {
        let supported_versions = self.accepted_preinstalled_versions.as_ref()?;
        let assets = std::env::var_os("KUBEBUILDER_ASSETS").map(|directory| PathBuf::from(directory).join(spec.name));
        let candidates =
            [(assets.filter(|file| is_executable(file)), "KUBEBUILDER_ASSETS"), (find_in_path(spec.name), "PATH")];
        for (path, origin) in candidates {
            let Some(path) = path else { continue };
            match self.check_version(supported_versions, &path) {
                Ok(version) => {
                    return Some(AvailableLabBinary {
                        name: spec.name.to_owned(),
                        version,
                        path,
                        origin: origin.to_owned(),
                    });
                }
                Err(reason) => log_progress(&format!("{} from {origin} is not used: {reason}", spec.name)),
            }
        }
        None
    }

    /// Returns the binary's version, or why the lab does not accept it.
    fn check_version(&self, supported_versions: &SupportedVersions, path: &Path) -> Result<String, String> {
        let output = Command::new(path).arg("--version").stdin(Stdio::null()).output();
        let output = output.map_err(|error| format!("it does not run: {error}"))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let Some((version, major, minor)) = find_version(&text) else {
            return Err("it reports no version".to_owned());
        };
        if !(supported_versions.accepts_major_minor)(major, minor) {
            return Err(format!(
                "it is {} {version}, but the lab supports {}",
                self.name, supported_versions.description
            ));
        }
        Ok(version)
    }

    /// Builds the binaries unless they are cached. Returns their directory, and `cache` or `built`.
    fn build_cached(&self, log_progress: &dyn Fn(&str)) -> Result<(PathBuf, &'static str), ProvideBinaryError> {
        let files = [("go.mod", self.go_mod), ("go.sum", self.go_sum)]
            .into_iter()
            .chain(self.lab_go_source_files.iter().copied());
        let mut input = Vec::new();
        let tags = (!self.build_tags.is_empty()).then_some(self.build_tags);
        let packages = self.binaries.iter().map(|spec| spec.go_package);
        for part in files.clone().map(|(_, text)| text).chain([self.ldflags]).chain(tags).chain(packages) {
            input.extend(part.as_bytes());
            input.push(0);
        }
        let hash = to_hex(&digest(&SHA256, &input).as_ref()[..8]);
        let cache = binary_cache_dir()?;
        let directory = cache.join(&hash);
        let is_built = |spec: &BinarySpec| {
            let file = directory.join(spec.name);
            if spec.is_safe_outside_container { is_executable(&file) } else { file.is_file() }
        };
        if self.binaries.iter().all(is_built) {
            return Ok((directory, "cache"));
        }
        let go = find_in_path("go").ok_or_else(|| {
            let names: Vec<&str> = self.binaries.iter().map(|spec| spec.name).collect();
            ProvideBinaryError::GoNotFound { binaries: names.join(", ") }
        })?;
        remove_abandoned_builds(&cache, &hash);
        let work_dir = cache.join(format!("{hash}.building-{}", std::process::id()));
        let file_error = |path: &Path| {
            let path = path.to_owned();
            move |source| ProvideBinaryError::WriteFile { path, source }
        };
        let output_dir = work_dir.join("programs");
        std::fs::create_dir_all(&output_dir).map_err(file_error(&output_dir))?;
        for (name, text) in files {
            std::fs::write(work_dir.join(name), text).map_err(file_error(&work_dir.join(name)))?;
        }
        for spec in self.binaries {
            self.build(&go, spec, &work_dir, log_progress)?;
            if !spec.is_safe_outside_container {
                let built = output_dir.join(spec.name);
                std::fs::set_permissions(&built, std::fs::Permissions::from_mode(0o600)).map_err(file_error(&built))?;
            }
        }
        for (module, relative_path, name) in self.go_module_files_to_copy {
            let found =
                Command::new(&go).current_dir(&work_dir).args(["list", "-m", "-f", "{{.Dir}}", module]).output();
            let found = String::from_utf8_lossy(&found.map_err(ProvideBinaryError::SpawnGo)?.stdout).trim().to_owned();
            let path = Path::new(&found).join(relative_path);
            std::fs::copy(&path, output_dir.join(name)).map_err(file_error(&path))?;
        }
        match std::fs::rename(&output_dir, &directory) {
            // Another process built the same binaries concurrently.
            Err(_) if directory.is_dir() => {}
            renamed => renamed.map_err(file_error(&directory))?,
        }
        std::fs::remove_dir_all(&work_dir).map_err(file_error(&work_dir))?;
        Ok((directory, "built"))
    }

    fn build(
        &self,
        go: &Path,
        spec: &BinarySpec,
        work_dir: &Path,
        log_progress: &dyn Fn(&str),
    ) -> Result<(), ProvideBinaryError> {
        let log = work_dir.join(format!("{}.log", spec.name));
        let file_error = |source| ProvideBinaryError::WriteFile { path: log.clone(), source };
        let output = std::fs::File::create(&log).map_err(file_error)?;
        let errors = output.try_clone().map_err(file_error)?;
        let target = format!("{} of {} {}", spec.name, self.name, self.version);
        log_progress(&format!(
            "building {target} from its Go module (needed once; {0} takes about {1})",
            self.name, self.typical_build_duration
        ));
        let started_at = Instant::now();
        let mut child = Command::new(go)
            .current_dir(work_dir)
            .env("CGO_ENABLED", "0")
            .envs(self.go_toolchain.map(|toolchain| ("GOTOOLCHAIN", toolchain)))
            // The compiler is faster if it collects garbage less often, and writes no debug information.
            .env("GOGC", "400")
            .args(["build", "-trimpath", "-buildvcs=false", "-gcflags=all=-dwarf=false"])
            .args(["-tags", self.build_tags, "-ldflags", self.ldflags, "-o"])
            .arg(work_dir.join("programs").join(spec.name))
            .arg(spec.go_package)
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            .spawn()
            .map_err(ProvideBinaryError::SpawnGo)?;
        let mut reported_at = started_at;
        loop {
            if let Some(status) = child.try_wait().map_err(ProvideBinaryError::SpawnGo)? {
                return if status.success() { Ok(()) } else { Err(ProvideBinaryError::Build { target, log }) };
            }
            if reported_at.elapsed() >= PROGRESS_INTERVAL {
                reported_at = Instant::now();
                log_progress(&format!("building {target}: {} s so far", started_at.elapsed().as_secs()));
            }
            std::thread::sleep(BUILD_POLL_INTERVAL);
        }
    }
}

/// Removes the directories of killed builds, recognized by a process ID in their name that no longer exists. Ignores
/// errors, because a leftover only takes up space.
fn remove_abandoned_builds(cache: &Path, hash: &str) {
    for entry in std::fs::read_dir(cache).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let builder = name.strip_prefix(hash).and_then(|rest| rest.strip_prefix(".building-"));
        if builder.is_some_and(|pid| !Path::new("/proc").join(pid).exists()) {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

fn binary_cache_dir() -> Result<PathBuf, ProvideBinaryError> {
    let absolute = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = absolute("XDG_CACHE_HOME").or_else(|| absolute("HOME").map(|home| home.join(".cache")));
    cache.map(|cache| cache.join("defib-lab")).ok_or(ProvideBinaryError::NoCacheDir)
}

/// Returns the version that a binary reports for `--version`, without a leading `v`.
pub(crate) fn query_binary_version(binary: &Path) -> Result<String, ProcessError> {
    let name = binary.to_string_lossy();
    let output = run_for_stdout(&name, &["--version"])?;
    let version = find_version(&output).map(|(version, _, _)| version);
    version.ok_or_else(|| ProcessError::Failed { command_line: format!("{name} --version"), last_stderr_line: output })
}

/// Finds the first `N.N.N` in a text. Returns it with its major and minor numbers.
pub(crate) fn find_version(text: &str) -> Option<(String, u32, u32)> {
    let tokens = text.split(|c: char| c.is_whitespace() || c == ',');
    tokens.map(|token| token.trim_start_matches('v')).find_map(|token| {
        let mut numbers = token.split('.');
        let major = numbers.next()?.parse().ok()?;
        let minor = numbers.next()?.parse().ok()?;
        numbers.next().filter(|patch| patch.starts_with(|c: char| c.is_ascii_digit()))?;
        Some((token.to_owned(), major, minor))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_version_output() {
        let etcd = find_version("etcd Version: 3.6.16\nGit SHA: 1\nGo Version: go1.25.1\n");
        assert_eq!(etcd, Some(("3.6.16".to_owned(), 3, 6)));
        assert_eq!(find_version("Kubernetes v1.34.4\n"), Some(("1.34.4".to_owned(), 1, 34)));
        assert_eq!(find_version("no version here, 1.2"), None);
    }
}
