//! Starts a Talos service that is stopped. Talos answers when the start has begun, not when the service is healthy.

use std::time::{Duration, Instant};

use defib_engine::action::RestartableService;
use defib_engine::record::StepOutcome;

use super::ending::Stopped;
use crate::client::talos::Talos;

pub(super) async fn run(
    talos: &Talos,
    service: RestartableService,
    send_before: Instant,
    deadline: Duration,
) -> StepOutcome {
    match talos.start_service(service.id(), send_before.into(), deadline).await {
        Ok(said) if said.is_empty() => StepOutcome::Done("Talos accepted it".to_owned()),
        Ok(said) => StepOutcome::Done(format!("Talos said {said:?}")),
        Err(error) => Stopped::from(error).into(),
    }
}
