//! Makes Talos stop the running container of a static pod, so that the kubelet starts a new one.
//!
//! Looks up the container ID first, because it changes with every restart. Sends nothing if no container with that name
//! is running.

use std::time::{Duration, Instant};

use defib_engine::action::RestartableContainer;
use defib_engine::interface::record::StepOutcome;

use super::outcome::StepError;
use crate::client::talos::TalosClient;

/// Timeout for listing containers. Short, because the restart must be sent before the permission expires.
const LIST_TIMEOUT: Duration = Duration::from_millis(1_200);

pub(super) async fn run(
    talos: &TalosClient,
    container: RestartableContainer,
    send_before: Instant,
    timeout: Duration,
) -> StepOutcome {
    let containers = match talos.containers(LIST_TIMEOUT).await {
        Ok(containers) => containers,
        Err(error) => return StepOutcome::Failed(format!("which container runs is not known: {error}")),
    };
    let running = containers.iter().find(|candidate| candidate.running && candidate.name == container.name());
    let Some(running) = running else {
        return StepOutcome::Failed(format!("no container {} runs", container.name()));
    };
    match talos.restart_container(running, send_before.into(), timeout).await {
        Ok(()) => StepOutcome::Done(format!("Talos stopped {} {}", container.name(), running.id)),
        Err(error) => StepError::from(error).into(),
    }
}
