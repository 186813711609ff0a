//! Reboots the node's machine. Talos answers when the reboot begins, not when the machine is back. The verification
//! sees that in later observations.

use std::time::{Duration, Instant};

use defib_engine::action::RebootMode;
use defib_engine::record::StepOutcome;

use super::ending::Stopped;
use crate::client::talos::Talos;

pub(super) async fn run(talos: &Talos, mode: RebootMode, send_before: Instant, deadline: Duration) -> StepOutcome {
    match talos.reboot(mode, send_before.into(), deadline).await {
        Ok(actor) if actor.is_empty() => StepOutcome::Done("Talos accepted it".to_owned()),
        Ok(actor) => StepOutcome::Done(format!("Talos accepted it as {actor}")),
        Err(error) => Stopped::from(error).into(),
    }
}
