//! Builds the root file system of the kubeadm nodes with `mmdebstrap`, and caches it as a tar archive. Needs root.

use std::fs::File;
use std::path::PathBuf;

use ring::digest::{SHA256, digest};

use super::{ProvideBinaryError, binary_cache_dir};
use crate::node_components::image::to_hex;
use crate::system::process::run_for_stdout;

/// The arguments before the archive's path. Debian 12 is the last release whose systemd accepts cgroup v1.
const MMDEBSTRAP_ARGUMENTS: [&str; 12] = [
    "--mode=root",
    "--format=tar",
    "--variant=essential",
    "--include=systemd-sysv,dbus,openssh-server,sudo,containerd,runc,containernetworking-plugins,keepalived,haproxy",
    // kubeadm's preflight checks, keepalived's health check, the node script and the printed commands use these.
    "--include=conntrack,curl,iproute2,iptables,iputils-arping,iputils-ping,netcat-openbsd,openssl,procps,tcpdump",
    "--dpkgopt=force-unsafe-io",
    "--dpkgopt=path-exclude=/usr/share/doc/*",
    "--dpkgopt=path-exclude=/usr/share/locale/*",
    "--dpkgopt=path-exclude=/usr/share/man/*",
    // Each node generates its own host keys.
    "--customize-hook=rm \"$1\"/etc/ssh/ssh_host_*",
    "--skip=output/dev",
    "bookworm",
];

/// Returns the path of the archive, and builds it if it is not cached.
pub(crate) fn provide_debian_archive(log_progress: &dyn Fn(&str)) -> Result<PathBuf, ProvideBinaryError> {
    let hash = to_hex(&digest(&SHA256, MMDEBSTRAP_ARGUMENTS.join("\0").as_bytes()).as_ref()[..8]);
    let cache = binary_cache_dir()?;
    let archive = cache.join(format!("debian-{hash}.tar"));
    let file_error = |source| ProvideBinaryError::WriteFile { path: archive.clone(), source };
    std::fs::create_dir_all(&cache).map_err(file_error)?;
    // Two labs may start at the same time.
    let lock = File::create(archive.with_extension("lock")).map_err(file_error)?;
    lock.lock().map_err(file_error)?;
    if archive.exists() {
        return Ok(archive);
    }
    log_progress("building Debian 12 for the nodes (needed once; takes about a minute)");
    let partial = archive.with_extension("partial");
    let partial_path = partial.to_string_lossy();
    // No mount and no process of a package's installation script outlives the build.
    let namespaces = ["--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc", "mmdebstrap"];
    let arguments = [&namespaces[..], &MMDEBSTRAP_ARGUMENTS, &[&partial_path]].concat();
    run_for_stdout("unshare", &arguments).map_err(ProvideBinaryError::BuildDebianRootfs)?;
    std::fs::rename(&partial, &archive).map_err(file_error)?;
    Ok(archive)
}
