//! Restarts a Talos service. Talos responds when the start has begun, not when the service is healthy.

use std::time::{Duration, Instant};

use defib_engine::action::RestartableService;
use defib_engine::interface::record::StepOutcome;

use super::outcome::StepError;
use crate::client::talos::TalosClient;

pub(super) async fn run(
    talos: &TalosClient,
    service: RestartableService,
    send_before: Instant,
    timeout: Duration,
) -> StepOutcome {
    match talos.restart_service(service.id(), send_before.into(), timeout).await {
        Ok(response) if response.is_empty() => StepOutcome::Done("Talos accepted it".to_owned()),
        Ok(response) => StepOutcome::Done(format!("Talos said {response:?}")),
        Err(error) => StepError::from(error).into(),
    }
}
