//! Tracks the steps for which defib must stay connected until they finish.
//!
//! Talos restarts a service only while the caller waits: it stops the service, and starts it again only if the caller
//! is still connected. Otherwise the service stays stopped, and a container that fails to exit is not killed. So defib
//! waits for these calls before it exits. The timeout is in `client::talos`, and the progress messages are in
//! `daemon`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use defib_engine::action::Action;
use defib_engine::interface::event::StepExecutionPermit;
use defib_engine::interface::record::PlaybookStepId;
use defib_engine::observation::NodeName;
use tokio::sync::watch;

/// The calls that Talos would leave unfinished if defib disconnected. Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct PendingTalosCalls(Arc<watch::Sender<BTreeMap<PlaybookStepId, PendingTalosCall>>>);

/// A call that Talos has not answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingTalosCall {
    /// The requested action.
    pub action: Action,
    pub node: NodeName,
    /// The node's address. `None` if the node is no longer in the configuration.
    pub address: Option<IpAddr>,
}

/// Keeps a step in the pending list until its outcome has been reported.
#[derive(Debug)]
pub(super) struct PendingCallGuard {
    pending_calls: PendingTalosCalls,
    step: PlaybookStepId,
}

impl PendingTalosCalls {
    /// Registers the step as pending. Returns `None` if the step completes without a connected caller.
    pub(super) fn register_step(
        &self,
        step: &StepExecutionPermit,
        address: Option<IpAddr>,
    ) -> Option<PendingCallGuard> {
        let needs_caller = matches!(step.action(), Action::RestartService { .. } | Action::RestartContainer { .. });
        if !needs_caller {
            return None;
        }
        let call = PendingTalosCall { action: step.action().clone(), node: step.node().clone(), address };
        self.0.send_modify(|calls| drop(calls.insert(step.id().clone(), call)));
        Some(PendingCallGuard { pending_calls: self.clone(), step: step.id().clone() })
    }

    /// Returns all pending calls.
    pub fn list(&self) -> Vec<PendingTalosCall> {
        self.0.borrow().values().cloned().collect()
    }

    /// Waits until no call is pending. By then the outcome of every step has been reported.
    pub async fn wait_until_empty(&self) {
        // This value owns the sender, so the channel cannot close.
        let _ = self.0.subscribe().wait_for(BTreeMap::is_empty).await;
    }
}

impl Drop for PendingCallGuard {
    fn drop(&mut self) {
        self.pending_calls.0.send_modify(|calls| drop(calls.remove(&self.step)));
    }
}
