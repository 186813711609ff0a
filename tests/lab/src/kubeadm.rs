//! Three Debian nodes with systemd, sshd, containerd, and either keepalived with HAProxy or kube-vip, set up by
//! `kubeadm init` and `kubeadm join`.
//!
//! systemd and the kubelet configure the machine that they run on. A node therefore has its own mount, PID, UTS, IPC,
//! cgroup and network namespaces, cannot write the host's sysctls ([`node_init`]), and lacks the capabilities in
//! [`DROPPED_CAPABILITIES`]. So do the commands that `defib-lab exec` runs on it.

mod images;
pub(crate) mod kube_vip;
mod node_files;
pub(crate) mod node_init;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::binaries::{provide_kubeadm_node_binaries, query_binary_version};
use crate::exec::detached_exec_command;
use crate::lab::{Lab, LabError, PROCESS_POLL_INTERVAL};
use crate::layout::{LabComponent, LabLayout, LabNamespace, LabNode, VIP, node_cgroup};
use crate::node_components::NodeFileError;
use crate::node_components::image::ImageBuildError;
use crate::system::cgroup::{CgroupError, CgroupHierarchies};
use crate::system::container_root::ContainerRootError;
use crate::system::mount::MountError;
use crate::system::process::{ProcessError, command_name, spawn_detached};
use crate::talos::ImageRegistryError;

/// The capabilities that act on the whole machine from within any namespace, in the syntax of `setpriv`.
const DROPPED_CAPABILITIES: &str = "-sys_boot,-sys_module,-sys_time,-sys_rawio,-sys_pacct,-syslog,-wake_alarm,\
    -mac_admin,-audit_control,-audit_read";
/// The timeout for systemd to accept commands.
const BOOT_TIMEOUT: Duration = Duration::from_secs(60);
/// The kernel is the host's: a node cannot read its configuration or load its modules.
pub const IGNORE_PREFLIGHT_ERRORS_FLAG: &str =
    "--ignore-preflight-errors=SystemVerification,FileContent--proc-sys-net-bridge-bridge-nf-call-iptables";
const ADMIN_KUBECONFIG: &str = "/etc/kubernetes/admin.conf";
const PROXY_SERVICES: [&str; 2] = ["haproxy", "keepalived"];
/// The processes that run on every node, besides those that provide the endpoint.
const SERVICES: [&str; 8] =
    ["containerd", "etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "sshd", "systemd"];

/// Why a kubeadm node could not be started or entered.
#[derive(Debug, thiserror::Error)]
pub enum KubeadmLabError {
    #[error(transparent)]
    Files(#[from] NodeFileError),
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    #[error(transparent)]
    Mount(#[from] MountError),
    #[error(transparent)]
    Root(#[from] ContainerRootError),
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    ImageContent(#[from] ImageRegistryError),
    #[error(transparent)]
    ImageArchive(#[from] ImageBuildError),
    /// This process is not PID 1 of its own namespace.
    #[error("a kubeadm node must be process 1 of a PID namespace; start it with `defib-lab up --kubeadm`")]
    NotPid1,
    /// The node has no init process.
    #[error("systemd is not running on {node}; see {}, or run `defib-lab reboot {node}`", log.display())]
    NodeOff { node: LabNode, log: PathBuf },
    /// A command failed on a node.
    #[error("`{command}` failed on {node}; its output is in {}", log.display())]
    NodeCommand { node: LabNode, command: String, log: PathBuf },
    /// kubeadm's output or files lack something.
    #[error("kubeadm produced no {0}")]
    MissingOutput(&'static str),
}

/// Installs and boots the nodes, and runs kubeadm on each.
pub(crate) fn start_cluster(lab: &Lab, debian_archive: &Path, progress: &dyn Fn(&str)) -> Result<(), KubeadmLabError> {
    let started = Instant::now();
    let report = |step: &str| progress(&format!("{step} after {:.1} s", started.elapsed().as_secs_f64()));
    let layout = lab.layout();
    let version_flag = version_flag(layout)?;
    let sandbox_image = images::write_archive(layout, &version_flag)?;
    for node in LabNode::CONTROL_PLANES {
        node_files::install_node(layout, node, debian_archive, &sandbox_image)?;
        boot_node(lab, node, Duration::ZERO)?;
    }
    for node in LabNode::CONTROL_PLANES {
        run_on_node(lab, node, &["systemctl", "start", "containerd", "ssh"], Stdio::null())?;
        let verb = if layout.uses_kube_vip() { "disable" } else { "enable" };
        run_on_node(lab, node, &[&["systemctl", verb, "--now"], &PROXY_SERVICES[..]].concat(), Stdio::null())?;
        import_images(lab, node)?;
    }
    report("the nodes have booted");

    // `admin.conf` has no rights until `kubeadm init` has reached the API through the VIP.
    kube_vip::write_manifest(lab, LabNode::Cp1, "super-admin.conf")?;
    let endpoint = format!("--control-plane-endpoint={VIP}:{}", layout.endpoint_port());
    // kube-proxy is privileged and would change the host's conntrack limits. CoreDNS would need a pod network.
    let init = ["kubeadm", "init", "--upload-certs", "--skip-phases=addon", IGNORE_PREFLIGHT_ERRORS_FLAG];
    let init = [&init[..], &[&endpoint, &version_flag, images::IMAGE_REPOSITORY_FLAG]].concat();
    let output = run_on_node(lab, LabNode::Cp1, &init, Stdio::null())?;
    report("kubeadm init finished on cp1");
    let mut join = control_plane_join_command(&output).ok_or(KubeadmLabError::MissingOutput("join command"))?;
    join.push(IGNORE_PREFLIGHT_ERRORS_FLAG);
    // etcd accepts one learner at a time.
    for node in [LabNode::Cp2, LabNode::Cp3] {
        run_on_node(lab, node, &join, Stdio::null())?;
        kube_vip::write_manifest(lab, node, "admin.conf")?;
        report(&format!("kubeadm join finished on {node}"));
    }
    kube_vip::write_manifest(lab, LabNode::Cp1, "admin.conf")?;
    copy_admin_credentials(layout)
}

impl Lab {
    /// Prepares the upgrade of an older kubeadm lab to the default version: points the lab's binary symlinks to that
    /// version, and imports its images on every node. Running nodes keep their old binaries.
    pub fn prepare_kubernetes_upgrade(&self) -> Result<(), LabError> {
        self.link_binaries(&provide_kubeadm_node_binaries(None, &|_| {})?)?;
        images::write_archive(self.layout(), &version_flag(self.layout())?)?;
        Ok(LabNode::CONTROL_PLANES.into_iter().try_for_each(|node| import_images(self, node))?)
    }
}

fn version_flag(layout: &LabLayout) -> Result<String, KubeadmLabError> {
    Ok(format!("--kubernetes-version=v{}", query_binary_version(&layout.binary_symlink("kube-apiserver"))?))
}

fn import_images(lab: &Lab, node: LabNode) -> Result<(), KubeadmLabError> {
    let path = lab.layout().image_archive_file();
    let archive = File::open(&path).map_err(|source| NodeFileError { path, source })?;
    run_on_node(lab, node, &["ctr", "--namespace=k8s.io", "images", "import", "-"], archive.into()).map(drop)
}

/// Starts systemd on a node, and waits until it accepts commands. The node's uptime is less than the host's by
/// `hidden_uptime`.
pub(crate) fn boot_node(lab: &Lab, node: LabNode, hidden_uptime: Duration) -> Result<(), KubeadmLabError> {
    // systemd expects none of the cgroups of an earlier boot.
    lab.cgroups().remove(&node_cgroup(node, None))?;
    // systemd runs in the cgroup that machined, the init process of Talos, has in other labs.
    let mut command =
        detached_exec_command(lab.defib_lab_executable(), LabNamespace::Node(node), Some(LabComponent::Machined));
    // Setting the offsets takes a capability that the node does not get.
    if !hidden_uptime.is_zero() {
        let offsets = ["monotonic", "boottime"].map(|clock| format!("--{clock}=-{}", hidden_uptime.as_secs()));
        command.args(["unshare", "--time"]).args(offsets);
    }
    command.args(["setpriv", "--bounding-set", DROPPED_CAPABILITIES]);
    command.args(["unshare", "--mount", "--pid", "--fork", "--kill-child", "--uts", "--ipc"]);
    command.args(["--propagation", "private"]).arg(lab.defib_lab_executable()).args(["kubeadm-node", node.name()]);
    spawn_detached(command, &console_log_file(lab.layout(), node))?;
    let started = Instant::now();
    loop {
        match systemd_pid(lab.layout(), node) {
            Ok(pid) if Path::new(&format!("/proc/{pid}/root/run/systemd/private")).exists() => return Ok(()),
            _ if started.elapsed() > BOOT_TIMEOUT => {
                return Err(KubeadmLabError::NodeOff { node, log: console_log_file(lab.layout(), node) });
            }
            _ => std::thread::sleep(PROCESS_POLL_INTERVAL),
        }
    }
}

/// Returns a command that runs `program` as root on a node. The caller must be in the node's network namespace.
pub(crate) fn root_command_on_node(
    layout: &LabLayout,
    node: LabNode,
    program: &str,
) -> Result<Command, KubeadmLabError> {
    let mut command = Command::new("nsenter");
    command.args(["--target", &systemd_pid(layout, node)?.to_string()]);
    command.args(["--mount", "--pid", "--uts", "--ipc", "--cgroup"]);
    command.args(["/usr/bin/setpriv", "--bounding-set", DROPPED_CAPABILITIES]);
    command.args(["/usr/bin/env", "--ignore-environment", "--chdir=/root", "HOME=/root", "PATH=/usr/sbin:/usr/bin"]);
    command.arg(format!("KUBECONFIG={ADMIN_KUBECONFIG}")).arg(program);
    Ok(command)
}

/// Returns whether each service of a node has a process.
pub(crate) fn running_services(lab: &Lab, node: LabNode) -> BTreeMap<&'static str, bool> {
    let names: Vec<String> =
        lab.cgroups().process_ids(&node_cgroup(node, None)).into_iter().filter_map(command_name).collect();
    // The kernel keeps 15 bytes of a name.
    let is_running = |service: &str| names.iter().any(|name| name == service.get(..15).unwrap_or(service));
    let of_endpoint: &[&str] = if lab.layout().uses_kube_vip() { &[kube_vip::PROGRAM] } else { &PROXY_SERVICES };
    SERVICES.iter().chain(of_endpoint).map(|service| (*service, is_running(service))).collect()
}

/// Returns the ID of a node's systemd. Until the init process has become systemd, it still sees the host's files.
fn systemd_pid(layout: &LabLayout, node: LabNode) -> Result<i32, KubeadmLabError> {
    let node_pids = CgroupHierarchies::detect()?.process_ids(&node_cgroup(node, None));
    match std::fs::read_to_string(layout.init_pid_file(node)).unwrap_or_default().parse() {
        Ok(pid) if node_pids.contains(&pid) && command_name(pid).as_deref() == Some("systemd") => Ok(pid),
        _ => Err(KubeadmLabError::NodeOff { node, log: console_log_file(layout, node) }),
    }
}

fn console_log_file(layout: &LabLayout, node: LabNode) -> PathBuf {
    layout.node_dir(node).join("console.log")
}

/// Runs a command on a node, and returns its stdout. The output of a failed command is saved in the node's directory.
fn run_on_node(lab: &Lab, node: LabNode, line: &[&str], stdin: Stdio) -> Result<String, KubeadmLabError> {
    let output = lab.command_on_node(node, line[0]).args(&line[1..]).stdin(stdin).output();
    let output = output.map_err(|source| ProcessError::Spawn { binary: line[0].to_owned(), source })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let log = lab.layout().node_dir(node).join("failed-command.log");
    write_private_file(&log, &[output.stdout, output.stderr].concat())?;
    // The further arguments may include a token.
    Err(KubeadmLabError::NodeCommand { node, command: line[..2].join(" "), log })
}

/// Finds the command that joins a control plane node in the output of `kubeadm init`, and splits it into words.
fn control_plane_join_command(init_output: &str) -> Option<Vec<&str>> {
    let is_join = |text: &&str| text.trim_start().starts_with("kubeadm join") && text.contains("--control-plane");
    let paragraph = init_output.split("\n\n").find(is_join)?;
    Some(paragraph.split_whitespace().filter(|word| *word != "\\").collect())
}

/// Copies cp1's `admin.conf` to the lab's kubeconfig, and its certificates to where the lab's own client reads them.
fn copy_admin_credentials(layout: &LabLayout) -> Result<(), KubeadmLabError> {
    let path = layout.kubeadm_root_dir(LabNode::Cp1).join(ADMIN_KUBECONFIG.trim_start_matches('/'));
    let kubeconfig = std::fs::read_to_string(&path).map_err(|source| NodeFileError { path, source })?;
    write_private_file(&layout.kubeconfig_file(), kubeconfig.as_bytes())?;
    for (key, file) in [
        ("certificate-authority-data:", layout.certificate_file("kubernetes-ca")),
        ("client-certificate-data:", layout.certificate_file("admin")),
        ("client-key-data:", layout.key_file("admin")),
    ] {
        let encoded = kubeconfig.lines().find_map(|line| line.trim().strip_prefix(key));
        let pem = encoded.and_then(|encoded| BASE64.decode(encoded.trim()).ok());
        write_private_file(&file, &pem.ok_or(KubeadmLabError::MissingOutput("credentials in admin.conf"))?)?;
    }
    Ok(())
}

fn write_private_file(path: &Path, content: &[u8]) -> Result<(), NodeFileError> {
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(content)).map_err(|source| NodeFileError { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_join_command_for_control_plane_nodes() {
        let output = "As root:\n\n  kubeadm join a:1 --token t \\\n\t--control-plane --certificate-key k\n\n\
                      Workers:\n\nkubeadm join a:1 --token t\n";
        let command = control_plane_join_command(output).unwrap().join(" ");
        assert_eq!(command, "kubeadm join a:1 --token t --control-plane --certificate-key k");
        assert_eq!(control_plane_join_command("kubeadm join a:1 --token t\n"), None);
    }
}
