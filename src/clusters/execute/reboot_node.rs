//! Reboots the node's machine. Talos responds when the reboot begins, not when the machine is back. Verification checks
//! that in later observations.

use std::time::{Duration, Instant};

use defib_engine::action::RebootMode;
use defib_engine::interface::record::StepOutcome;

use super::outcome::StepError;
use crate::client::talos::TalosClient;

pub(super) async fn run(talos: &TalosClient, mode: RebootMode, send_before: Instant, timeout: Duration) -> StepOutcome {
    match talos.reboot(mode, send_before.into(), timeout).await {
        Ok(actor_id) if actor_id.is_empty() => StepOutcome::Done("Talos accepted it".to_owned()),
        Ok(actor_id) => StepOutcome::Done(format!("Talos accepted it as {actor_id}")),
        Err(error) => StepError::from(error).into(),
    }
}
