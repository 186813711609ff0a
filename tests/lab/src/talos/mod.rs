//! Three control planes of real Talos, in container mode: its own machined, apid, containerd, etcd, kubelet and static
//! pods, unchanged, with Talos's own VIP. They judge what the simulated machined can only claim.
//!
//! **machined takes itself for the first process of a computer. Outside its container it kills every process and
//! reboots, also with `--help`.** So its file cannot be run where it lies, nor in the root folder of the nodes. A node
//! is process 1 of a PID namespace, without the right to reboot, and makes a copy that can be run in a mount namespace
//! of its own ([`enter`]).
//!
//! The network, the addresses, the credentials and defib's configuration are those of every lab. What container mode
//! cannot do (reboot, memory and processors of a node's own, a kernel log of its own, Proxmox) stays with the simulated
//! machined.

mod config;
pub(crate) mod enter;
pub(crate) mod images;
mod root;

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::exec::Joined;
use crate::lab::{Lab, LabError};
use crate::layout::{Layout, Node, Part, Place, cgroup};
use crate::node::FilesError;
use crate::programs::Program;
use crate::system::cgroup::CgroupError;
use crate::system::namespace::{self, NamespaceError};
use crate::system::process::{ProcessError, leave_running, run};

pub use enter::EnterError;
pub use images::ImagesError;

/// For Talos to answer and to take the order to begin etcd.
const BEGINS_WITHIN: Duration = Duration::from_secs(120);
/// Between two tries.
const AGAIN: Duration = Duration::from_millis(500);

/// A node shares the host's kernel log, and Talos dates each record from the uptime. The node's time namespace adds 30
/// days to the uptime. So every record of the host, such as an OOM kill in another lab, is too old to be a finding.
const UPTIME_OFFSET_S: u32 = 30 * 24 * 3_600;

/// Why there is no cluster of Talos.
#[derive(Debug, thiserror::Error)]
pub enum TalosError {
    /// A file or folder could not be made.
    #[error(transparent)]
    Files(#[from] FilesError),
    /// A cgroup.
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    /// A program of the system is missing, or one refused.
    #[error(transparent)]
    Process(#[from] ProcessError),
    /// A namespace.
    #[error(transparent)]
    Namespace(#[from] NamespaceError),
    /// The images.
    #[error(transparent)]
    Images(#[from] ImagesError),
    /// Talos took no order.
    #[error("Talos on cp1 does not begin etcd: {said}; what it says is in {}", log.display())]
    Begins {
        /// The last refusal.
        said: String,
        /// The console of the node.
        log: PathBuf,
    },
}

/// Makes the root folder and the configurations, serves the images, starts the nodes, and has etcd begin.
pub(crate) fn raise(lab: &Lab, programs: &[Program], say: &dyn Fn(&str)) -> Result<(), TalosError> {
    let layout = lab.layout();
    root::make(layout, programs)?;
    config::make(layout, lab.cgroups())?;
    images::start(lab)?;
    say("the images are served; starting three nodes of Talos");
    for node in Node::ALL {
        start(lab, node)?;
    }
    let began = Instant::now();
    loop {
        match talosctl(layout, Node::Cp1, &["bootstrap"]) {
            Ok(_) => return Ok(()),
            Err(error) if began.elapsed() > BEGINS_WITHIN || has_ended(lab, Node::Cp1) => {
                return Err(TalosError::Begins { said: error.to_string(), log: layout.log(Node::Cp1, Part::Machined) });
            }
            Err(_) => std::thread::sleep(AGAIN),
        }
    }
}

/// Whether nothing runs on a node any more. Until its first process is there, it has not ended.
fn has_ended(lab: &Lab, node: Node) -> bool {
    let log = std::fs::read_to_string(lab.layout().log(node, Part::Machined)).unwrap_or_default();
    !log.is_empty() && lab.cgroups().processes(&cgroup(node, None)).is_empty()
}

/// Starts a node: in its network namespace and its cgroup, without the rights that Docker keeps from it, too.
pub(crate) fn start(lab: &Lab, node: Node) -> Result<(), TalosError> {
    let mut command = Command::new(lab.program_file());
    command.args(["exec", "--detach", "--part", Part::Machined.name(), node.name(), "--"]);
    // The offset needs CAP_SYS_TIME, so it is set first.
    command.args(["unshare", "--time", "--boottime", &UPTIME_OFFSET_S.to_string()]);
    command.args(["setpriv", "--bounding-set", "-sys_boot,-sys_module,-sys_time"]);
    command.args(["unshare", "--mount", "--pid", "--fork", "--kill-child", "--uts", "--ipc", "--cgroup"]);
    command.args(["--propagation", "private"]).arg(lab.program_file()).args(["talos-node", node.name()]);
    leave_running(command, &lab.layout().log(node, Part::Machined))?;
    Ok(())
}

/// Has the real talosctl ask a node, from the ops host and as an administrator.
pub(crate) fn talosctl(layout: &Layout, node: Node, arguments: &[&str]) -> Result<String, TalosError> {
    let (program, config) = (layout.program("talosctl"), layout.talosconfig());
    let (program, config) = (program.to_string_lossy().into_owned(), config.to_string_lossy().into_owned());
    let address = node.address().to_string();
    let of = ["--talosconfig", &config, "--context", "admin", "-e", &address, "-n", &address];
    let place = layout.namespace(Place::Ops);
    Ok(namespace::inside(&place, || run(&program, &[&of[..], arguments].concat()))??)
}

impl Lab {
    /// What the real talosctl prints when an administrator asks this node.
    pub fn talosctl(&self, node: Node, arguments: &[&str]) -> Result<String, LabError> {
        Ok(talosctl(self.layout(), node, arguments)?)
    }

    /// Has a real Talos shut its node down, as `docker stop` does. Returns at once. Then the node refuses every port.
    pub fn shut_down_talos(&self, node: Node) -> Result<(), LabError> {
        self.signal(node, Part::Machined, nix::sys::signal::Signal::SIGTERM)
    }

    /// Starts such a node again, with its data.
    pub fn start_talos(&self, node: Node) -> Result<(), LabError> {
        self.cgroups().kill_all(&cgroup(node, None))?;
        Ok(start(self, node)?)
    }

    /// Raises a lab of real Talos nodes.
    pub(crate) fn raise_talos(&self, programs: &[Program], say: &dyn Fn(&str)) -> Result<(), LabError> {
        Ok(raise(self, programs, say)?)
    }
}

/// As which the servers of images count.
pub(crate) const OF_BRIDGE: Joined = Joined { place: Place::Bridge, part: None, detach: true };
