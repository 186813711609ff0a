//! Steps that need their caller until they end.
//!
//! Talos restarts a service only while its caller waits: it stops the service, and starts it again only if the caller
//! is still there. If the caller disconnects in between, the service stays stopped. A container that does not end by
//! itself is not killed then. So defib checks this list before it exits, and waits. Not here: how long it waits
//! (`client::talos`), and the messages meanwhile (`daemon`).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use defib_engine::action::Action;
use defib_engine::event::StepPermit;
use defib_engine::observation::NodeName;
use defib_engine::record::StepId;
use tokio::sync::watch;

/// Every call that Talos would leave unfinished without its caller. Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct Awaited(Arc<watch::Sender<BTreeMap<StepId, Unanswered>>>);

/// A call that Talos has not answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unanswered {
    /// The requested action.
    pub action: Action,
    /// The node.
    pub node: NodeName,
    /// Its address; none: the configuration no longer has the node.
    pub address: Option<IpAddr>,
}

/// The caller of one step. It exists until the step's end was reported.
#[derive(Debug)]
pub(super) struct Caller {
    awaited: Awaited,
    step: StepId,
}

impl Awaited {
    /// The caller that this step needs. None if the other side finishes without one.
    pub(super) fn call(&self, step: &StepPermit, address: Option<IpAddr>) -> Option<Caller> {
        let needed = matches!(step.action(), Action::RestartService { .. } | Action::RestartContainer { .. });
        needed.then(|| {
            let unanswered = Unanswered { action: step.action().clone(), node: step.node().clone(), address };
            self.0.send_modify(|all| drop(all.insert(step.id().clone(), unanswered)));
            Caller { awaited: self.clone(), step: step.id().clone() }
        })
    }

    /// All calls without an answer.
    #[must_use]
    pub fn all(&self) -> Vec<Unanswered> {
        self.0.borrow().values().cloned().collect()
    }

    /// Waits until every call is answered. By then the end of every step was reported.
    pub async fn answered(&self) {
        // This value owns the sender, so the channel cannot close.
        let _ = self.0.subscribe().wait_for(BTreeMap::is_empty).await;
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        self.awaited.0.send_modify(|all| drop(all.remove(&self.step)));
    }
}
