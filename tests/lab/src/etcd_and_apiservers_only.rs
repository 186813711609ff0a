//! A lab with only etcd and API servers: no kubelet, containerd or machined, and nothing that restarts a process.
//!
//! Under a kubelet, an API server backs off longer after each exit. Here it is ready again after six seconds, so a
//! crash can be measured many times. Injecting and clearing faults and teardown work as in every lab. There is no VIP
//! (the caller assigns it where needed) and no healing: [`Lab::start_component_without_kubelet`] restarts a component.

use std::process::Command;
use std::time::Instant;

use crate::lab::{COMPONENT_STARTUP_TIMEOUT, Lab, LabError, LabUpOptions, PROCESS_POLL_INTERVAL};
use crate::layout::{LabComponent, LabNamespace, LabNode};
use crate::node_components::{etcd, static_pods};
use crate::readiness;
use crate::system::process::spawn_detached;

impl Lab {
    /// Starts three etcd members and three API servers and waits until each is ready, about ten seconds.
    pub fn start_etcd_and_apiservers_only(options: &LabUpOptions) -> Result<Self, LabError> {
        let (lab, binaries, _lock) = Self::prepare_files_and_network(options)?;
        // The last of two equal flags counts.
        let quota = options.etcd_quota_bytes.map(|bytes| format!("--quota-backend-bytes={bytes}"));
        for (component, flag) in [(LabComponent::Etcd, quota), (LabComponent::KubeApiserver, None)] {
            for node in LabNode::CONTROL_PLANES {
                lab.start_with_flag(node, component, flag.as_deref())?;
            }
        }
        lab.await_apiservers_ready(&LabNode::CONTROL_PLANES)?;
        lab.mark_ready(binaries, options)?;
        Ok(lab)
    }

    /// Starts an exited component of a lab without kubelets. Anything but an API server is treated as etcd.
    pub fn start_component_without_kubelet(&self, node: LabNode, component: LabComponent) -> Result<(), LabError> {
        self.start_with_flag(node, component, None)
    }

    fn start_with_flag(&self, node: LabNode, component: LabComponent, flag: Option<&str>) -> Result<(), LabError> {
        let started = Instant::now();
        while self.is_component_running(node, component) {
            // It was just killed, and its port is free only once it has exited.
            if started.elapsed() > COMPONENT_STARTUP_TIMEOUT {
                return Err(LabError::ComponentNotRunning { component, node });
            }
            std::thread::sleep(PROCESS_POLL_INTERVAL);
        }
        let mut command = self.command_in_namespace(LabNamespace::Node(node), &[]);
        let args = match component {
            // Runs in its own cgroup, so that it can be frozen without the node's etcd.
            LabComponent::KubeApiserver => static_pods::apiserver_command_line(self.layout(), node),
            _ => {
                command = self.command_in_namespace(LabNamespace::Node(node), &["--part", LabComponent::Etcd.name()]);
                etcd::command_line(self.layout(), node)
            }
        };
        command.args(args).args(flag);
        spawn_detached(command, &self.layout().component_log_file(node, component))?;
        Ok(())
    }

    /// Waits until the API servers of these nodes respond to `/readyz` with 200.
    pub fn await_apiservers_ready(&self, nodes: &[LabNode]) -> Result<(), LabError> {
        let addresses: Vec<_> = nodes.iter().map(|node| node.api_server_address()).collect();
        let started = Instant::now();
        loop {
            let statuses = readiness::readyz_statuses(self.layout(), &addresses)?;
            let not_ready = nodes.iter().zip(statuses).find(|(_, status)| *status != Ok(200));
            match not_ready {
                None => return Ok(()),
                Some((node, _)) if started.elapsed() > COMPONENT_STARTUP_TIMEOUT => {
                    return Err(LabError::ComponentNotRunning { component: LabComponent::KubeApiserver, node: *node });
                }
                Some(_) => std::thread::sleep(PROCESS_POLL_INTERVAL),
            }
        }
    }

    /// Builds `defib-lab exec` for `namespace` with `options`, up to where the command's own arguments begin.
    pub fn command_in_namespace(&self, namespace: LabNamespace, options: &[&str]) -> Command {
        let mut command = Command::new(self.defib_lab_executable());
        command.arg("exec").args(options).args([namespace.name(), "--"]);
        command
    }
}
