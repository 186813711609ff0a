//! Has Talos stop the running container of a static pod, so that the kubelet starts another.
//!
//! defib first asks for the id of the container, because the id changes with every restart. If no container of that
//! name runs, there is nothing to stop, and defib sends nothing.

use std::time::{Duration, Instant};

use defib_engine::action::RestartableContainer;
use defib_engine::record::StepOutcome;

use super::ending::Stopped;
use crate::client::talos::Talos;

/// The deadline for the list of containers. It is short, because the order must be sent before the permission ends.
const ASK_WITHIN: Duration = Duration::from_millis(1_200);

pub(super) async fn run(
    talos: &Talos,
    container: RestartableContainer,
    send_before: Instant,
    deadline: Duration,
) -> StepOutcome {
    let listed = match talos.containers(ASK_WITHIN).await {
        Ok(listed) => listed,
        Err(trouble) => return StepOutcome::Failed(format!("which container runs is not known: {trouble}")),
    };
    let running = listed.iter().find(|one| one.running && one.name == container.name());
    let Some(running) = running else {
        return StepOutcome::Failed(format!("no container {} runs", container.name()));
    };
    match talos.restart_container(running, send_before.into(), deadline).await {
        Ok(()) => StepOutcome::Done(format!("Talos stopped {} {}", container.name(), running.id)),
        Err(error) => Stopped::from(error).into(),
    }
}
