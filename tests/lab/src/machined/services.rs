//! The services of a node: which ones Talos lists, which may be controlled over the API, and the machine stage that
//! follows from them.
//!
//! A restart stops the service, waits for it, and starts it. The caller does the waiting, so a caller that disconnects
//! in between leaves the service `Finished` permanently. Once the machine is shutting down, requests return OK and do
//! nothing.

use tokio::sync::watch;

use super::supervisor::SupervisedService;

/// The Talos services that the lab runs no process for, and whether each has a health check.
const STUB_SERVICES: [(&str, bool); 8] = [
    ("apid", true),
    ("auditd", true),
    ("containerd", true),
    ("dashboard", false),
    ("machined", true),
    ("syslogd", true),
    ("trustd", true),
    ("udevd", true),
];
/// The only service that may be started and restarted over the API. No lab service may be stopped.
const KUBELET: &str = "kubelet";

/// The stage of a machine, with the names and numbers of the `MachineStatus` resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LabMachineStage {
    Booting = 1,
    Running = 4,
    Rebooting = 5,
    Resetting = 7,
}

impl LabMachineStage {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Booting => "booting",
            Self::Running => "running",
            Self::Rebooting => "rebooting",
            Self::Resetting => "resetting",
        }
    }

    fn is_shutting_down(self) -> bool {
        matches!(self, Self::Rebooting | Self::Resetting)
    }
}

/// Why Talos rejects a service request, with Talos's own messages.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ServiceRequestError {
    #[error("service {0:?} not defined")]
    NotDefined(String),
    #[error("service {0:?} doesn't support {1} operation via API")]
    Unsupported(String, &'static str),
}

/// All services of a node.
#[derive(Debug)]
pub(super) struct NodeServices {
    services: Vec<SupervisedService>,
    stage: watch::Sender<LabMachineStage>,
}

impl NodeServices {
    /// Boots the machine: starts these services and the stub services. The boot ends once each has been up.
    pub(super) fn boot(processes: Vec<SupervisedService>) -> std::sync::Arc<Self> {
        let stubs = STUB_SERVICES.map(|(id, has_health_check)| SupervisedService::running_stub(id, has_health_check));
        let mut sorted: Vec<SupervisedService> = processes.into_iter().chain(stubs).collect();
        sorted.sort_by_key(|service| service.id);
        sorted.iter().for_each(SupervisedService::start);
        let services =
            std::sync::Arc::new(Self { services: sorted, stage: watch::Sender::new(LabMachineStage::Booting) });
        let booting = std::sync::Arc::clone(&services);
        tokio::spawn(async move {
            for service in &booting.services {
                service.wait_until_up().await;
            }
            booting.transition_stage(LabMachineStage::Booting, LabMachineStage::Running);
        });
        services
    }

    /// Returns the services sorted by name, as Talos lists them.
    pub(super) fn list(&self) -> &[SupervisedService] {
        &self.services
    }

    pub(super) fn stage(&self) -> LabMachineStage {
        *self.stage.borrow()
    }

    /// Enters a shutdown stage, and returns the previous stage.
    pub(super) fn begin_shutdown(&self, stage: LabMachineStage) -> LabMachineStage {
        self.stage.send_replace(stage)
    }

    /// Changes the stage to `to` if it is still `from`.
    pub(super) fn transition_stage(&self, from: LabMachineStage, to: LabMachineStage) {
        self.stage.send_if_modified(|stage| {
            let matches = *stage == from;
            if matches {
                *stage = to;
            }
            matches
        });
    }

    /// Starts a service, unless it is already started.
    pub(super) fn start(&self, id: &str) -> Result<(), ServiceRequestError> {
        let service = self.find(id)?;
        if service.status().is_supervised {
            return Ok(());
        }
        check_api_support(id, "start")?;
        if !self.stage().is_shutting_down() {
            service.start();
        }
        Ok(())
    }

    /// Fails for every running service: Talos allows only extensions to be stopped over the API.
    pub(super) fn stop(&self, id: &str) -> Result<(), ServiceRequestError> {
        let is_running = self.find(id)?.status().is_supervised;
        if is_running { Err(ServiceRequestError::Unsupported(id.to_owned(), "stop")) } else { Ok(()) }
    }

    /// Stops a service, waits for it to exit, and starts it. If the future is dropped in between, the service stays
    /// stopped.
    pub(super) async fn restart(&self, id: &str) -> Result<(), ServiceRequestError> {
        let service = self.find(id)?;
        if !service.status().is_supervised {
            return self.start(id);
        }
        check_api_support(id, "restart")?;
        if !self.stage().is_shutting_down() {
            service.stop().await;
        }
        if !self.stage().is_shutting_down() {
            service.start();
        }
        Ok(())
    }

    fn find(&self, id: &str) -> Result<&SupervisedService, ServiceRequestError> {
        self.services
            .iter()
            .find(|service| service.id == id)
            .ok_or_else(|| ServiceRequestError::NotDefined(id.to_owned()))
    }
}

fn check_api_support(id: &str, operation: &'static str) -> Result<(), ServiceRequestError> {
    if id == KUBELET { Ok(()) } else { Err(ServiceRequestError::Unsupported(id.to_owned(), operation)) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::supervisor::tests::ShellScriptService;
    use super::*;

    #[tokio::test]
    async fn a_restart_whose_caller_goes_away_leaves_the_service_finished() {
        let script =
            ShellScriptService::new("restart", "trap 'sleep 0.5; exit 0' TERM; echo; while :; do sleep 0.01; done");
        let services = NodeServices::boot(vec![script.service.clone()]);
        script.wait_for_output().await;
        assert!(tokio::time::timeout(Duration::from_millis(100), services.restart(KUBELET)).await.is_err());
        script.wait_for_state("Finished").await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(script.service.status().state, "Finished", "the service must stay stopped");
        // Restarting a stopped service starts it.
        services.restart(KUBELET).await.unwrap();
        script.wait_for_state("Running").await;
        services.restart(KUBELET).await.unwrap();
        script.wait_for_state("Running").await;
        script.service.stop().await;
    }

    #[tokio::test]
    async fn rejects_requests_with_talos_messages() {
        let script = ShellScriptService::new("refusals", "exec sleep 600");
        let services = NodeServices::boot(vec![script.service.clone()]);
        script.wait_for_state("Running").await;
        let message = |result: Result<(), ServiceRequestError>| result.unwrap_err().to_string();
        assert_eq!(message(services.stop(KUBELET)), r#"service "kubelet" doesn't support stop operation via API"#);
        assert_eq!(
            message(services.restart("apid").await),
            r#"service "apid" doesn't support restart operation via API"#
        );
        assert_eq!(message(services.start("x")), r#"service "x" not defined"#);
        assert_eq!(services.start("apid"), Ok(()), "starting a running service is a no-op");
        let names: Vec<&str> = services.list().iter().map(|service| service.id).collect();
        let expected =
            ["apid", "auditd", "containerd", "dashboard", "kubelet", "machined", "syslogd", "trustd", "udevd"];
        assert_eq!(names, expected);

        services.begin_shutdown(LabMachineStage::Rebooting);
        services.restart(KUBELET).await.unwrap();
        assert_eq!(script.service.status().state, "Running", "restarts are ignored during shutdown");
        script.service.stop().await;
        services.start(KUBELET).unwrap();
        assert_eq!(script.service.status().state, "Finished");
    }
}
