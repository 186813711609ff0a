//! One dial for all callers that want the same connection.
//!
//! All kinds of requests to a machine begin at once, when defib starts and when the machine has rebooted. Without this
//! module each request would dial for itself, and would drop its handshake at its own deadline. So the first caller
//! starts a task that dials. The other callers wait for the same task, each until its own deadline, and a late
//! connection serves the next request. Orders are not part of this: each order has a connection of its own.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use defib_base::awake_time::{AwakeInstant, timeout_at};
use defib_engine::observation::{ProbeFailure, TimeoutStage};
use tokio::sync::watch;

use crate::client::Trouble;
use crate::client::turn::NoTurn;

/// A dial lasts at most this long, whatever the deadlines of its callers are.
pub(super) const DIALS_FOR: Duration = Duration::from_secs(5);

/// How far a dial has come.
#[derive(Clone, Debug)]
pub(super) enum Dial<Speaker> {
    /// The machine has not answered yet.
    Connecting,
    /// The machine has answered. The handshake waits for its turn on our side, so this is no timeout of the server.
    Waiting,
    /// The handshake is under way, and the server has not finished it.
    Shaking,
    /// The connection, or the reason why there is none.
    Ended(Result<Speaker, Trouble>),
}

/// The newest dial. All callers that wait for it share it.
#[derive(Debug)]
pub(super) struct Dialling<Speaker>(Mutex<Option<watch::Receiver<Dial<Speaker>>>>);

impl<Speaker> Default for Dialling<Speaker> {
    fn default() -> Self {
        Dialling(Mutex::new(None))
    }
}

impl<Speaker: Clone + Send + Sync + 'static> Dialling<Speaker> {
    /// Waits for the dial that is under way, or starts `dial`.
    ///
    /// # Errors
    /// [`Trouble`]: why there is no connection, or which stage the dial had reached at `until`.
    pub(super) async fn joined<F: Future<Output = Result<Speaker, Trouble>> + Send + 'static>(
        &self,
        until: AwakeInstant,
        dial: impl FnOnce(Arc<watch::Sender<Dial<Speaker>>>) -> F,
    ) -> Result<Speaker, Trouble> {
        let mut progress = {
            let mut newest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let under_way =
                newest.take().filter(|dial| !matches!(*dial.borrow(), Dial::Ended(_)) && dial.has_changed().is_ok());
            let progress = under_way.unwrap_or_else(|| {
                let (tell, told) = watch::channel(Dial::Connecting);
                let tell = Arc::new(tell);
                let dialled = dial(Arc::clone(&tell));
                tokio::spawn(async move { tell.send_replace(Dial::Ended(dialled.await)) });
                told
            });
            newest.insert(progress).clone()
        };
        let ended = async { progress.wait_for(|dial| matches!(dial, Dial::Ended(_))).await.map(|dial| dial.clone()) };
        let reached = match timeout_at(until, ended).await {
            Ok(Ok(dial)) => dial,
            // The dialling task is gone because its runtime ends.
            Ok(Err(_)) => Dial::Ended(Err(ProbeFailure::Reset.into())),
            Err(_) => progress.borrow().clone(),
        };
        match reached {
            Dial::Ended(made) => made,
            Dial::Connecting => Err(ProbeFailure::Timeout(TimeoutStage::Connect).into()),
            Dial::Waiting => Err(Trouble::own_side(NoTurn)),
            Dial::Shaking => Err(ProbeFailure::Timeout(TimeoutStage::Handshake).into()),
        }
    }
}
