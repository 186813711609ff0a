//! Executes a binary on one of the lab's machines: joins its namespace and cgroup, then replaces this process.
//!
//! A separate binary does this, because doing it between fork and exec would take unsafe code. Everything started this
//! way is in one of the lab's cgroups, where a teardown finds it.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use crate::kubeadm::{self, KubeadmLabError};
use crate::lab::Lab;
use crate::layout::{LabComponent, LabLayout, LabNamespace, lab_name, node_cgroup};
use crate::system::cgroup::{CgroupError, CgroupHierarchies};
use crate::system::cgroup_limits;
use crate::system::namespace::{self, NamespaceError};

/// Why the binary did not start.
#[derive(Debug, thiserror::Error)]
pub enum ExecError {
    /// The namespace could not be joined.
    #[error(transparent)]
    Namespace(#[from] NamespaceError),
    /// The cgroup could not be joined.
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    /// A kubeadm node could not be entered.
    #[error(transparent)]
    Kubeadm(#[from] KubeadmLabError),
    /// A new session could not be created.
    #[error("cannot detach from the terminal")]
    Detach(#[source] nix::errno::Errno),
    /// The binary could not be run.
    #[error("cannot run {program}")]
    Run { program: String, source: std::io::Error },
}

/// Where to execute a binary.
#[derive(Clone, Copy, Debug)]
pub struct ExecTarget {
    /// The machine whose namespace and cgroup are joined.
    pub namespace: LabNamespace,
    /// The node component that the process counts as; `None` for an unrelated process.
    pub component: Option<LabComponent>,
    /// Whether to detach from the caller's terminal, so that closing it does not end the process.
    pub detaches_from_terminal: bool,
}

/// Replaces this process with the binary; returns only on failure. For single-threaded processes.
///
/// On a kubeadm node, the binary is one of the node's own and runs in all of its namespaces, as on its console.
pub fn exec_in_lab_namespace(target: ExecTarget, program: &str, arguments: &[String]) -> ExecError {
    if let Err(error) = join_namespace_and_cgroup(target) {
        return error;
    }
    let layout = LabLayout::default();
    let mut command = match (target.namespace, target.component) {
        (LabNamespace::Node(node), None) if layout.uses_kubeadm() => {
            match kubeadm::root_command_on_node(&layout, node, program) {
                Ok(command) => command,
                Err(error) => return error.into(),
            }
        }
        _ => Command::new(program),
    };
    let source = command.args(arguments).exec();
    ExecError::Run { program: program.to_owned(), source }
}

/// Builds `defib-lab exec --detach … --`, to which the caller appends a command line. That command runs in `namespace`,
/// and in the cgroup of `component` (`--part`) if one is given.
pub(crate) fn detached_exec_command(
    lab_binary: &Path,
    namespace: LabNamespace,
    component: Option<LabComponent>,
) -> Command {
    let mut command = Command::new(lab_binary);
    command.args(["exec", "--detach"]);
    if let Some(component) = component {
        command.args(["--part", component.name()]);
    }
    command.args([namespace.name(), "--"]);
    command
}

impl Lab {
    /// Gives this process the CPU priority of the lab. Otherwise a busy lab delays the test that times its faults.
    /// The lab's teardown kills this process.
    pub fn join_high_priority_cgroup(&self) -> Result<(), ExecError> {
        let cgroup_path = format!("{}/tests", lab_name());
        self.cgroups().create(&cgroup_path)?;
        Ok(self.cgroups().move_current_process(&cgroup_path)?)
    }
}

pub(crate) fn join_namespace_and_cgroup(target: ExecTarget) -> Result<(), ExecError> {
    let cgroups = CgroupHierarchies::detect()?;
    let cgroup_path = match (target.namespace, target.component) {
        (LabNamespace::Node(node), Some(component)) => node_cgroup(node, Some(component)),
        // Processes may only be in leaf cgroups, so those that belong to no component share the leaf `visitors`.
        (LabNamespace::Node(node), None) => format!("{}/visitors", node_cgroup(node, None)),
        (location, _) => format!("{}/{}/visitors", lab_name(), location.name()),
    };
    cgroups.create(&cgroup_path)?;
    cgroup_limits::prioritize_cpu(&cgroups, lab_name())?;
    namespace::enter_network_namespace(&LabLayout::default().namespace_file(target.namespace))?;
    cgroups.move_current_process(&cgroup_path)?;
    if target.detaches_from_terminal {
        nix::unistd::setsid().map_err(ExecError::Detach)?;
    }
    Ok(())
}
