//! Orders to Proxmox about a virtual machine. Each is sent at most once.
//!
//! A POST begins a task and returns the name of the task. The end of the task is the result, because many refusals
//! appear only there. When the answer to a POST is lost, defib does not send it again. It looks for a task that was not
//! there before, so no clock has to be right. A changed CPU share has no task: there the configuration shows the
//! result. If defib finds nothing, the result is unknown, and the order may have been carried out.
//!
//! Not here: whether the order helped. A machine may still be paused after a successful reset.

use std::time::Duration;

use defib_base::awake_time;
use defib_engine::observation::{ProbeFailure, TimeoutStage};
use hyper::Method;
use tokio::time::Instant;

use super::answer::{Answer, ask};
use super::wire::{Task, Tasks, Upid, VmConfig};
use super::{Proxmox, Silence, Vm, escaped, share, tasks};
use crate::client::kept::Access;
use crate::client::{Trouble, detail};

/// How often defib checks a running task.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// An action on a virtual machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order<'a> {
    /// Starts the machine.
    Start,
    /// Resumes a paused machine. A running machine is not changed.
    Resume,
    /// Presses the reset button. This bypasses the resource manager, and a paused machine stays paused afterwards.
    Reset,
    /// Changes the machine's share of its host's processors, at once.
    Share {
        /// From 1 to 10000 under cgroup v2.
        cpu_units: u64,
        /// The digest of the configuration that defib read. If the configuration has changed since, Proxmox refuses.
        digest: &'a str,
    },
}

/// How a successful order ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// Proxmox did it.
    Done,
    /// Proxmox's resource manager (HA) has accepted the order, and carries it out later.
    Queued,
}

/// How an unsuccessful order ended.
#[derive(Debug, thiserror::Error)]
pub enum OrderError {
    /// The order was never sent: nothing was done.
    #[error("nothing was sent: {0}")]
    NotSent(Trouble),
    /// Proxmox refused the order, and did nothing.
    #[error("refused: {0}")]
    Refused(String),
    /// There is no clear answer: the order may have been carried out.
    #[error("no clear answer: {0}")]
    Unanswered(String),
}

/// The configuration has no token for orders.
#[derive(Debug, thiserror::Error)]
#[error("the configuration has no token that may act (`act`)")]
struct NoActor;

/// A task that ends with one of these texts has done nothing. After any other error it may have done a part.
const REFUSALS: [&str; 6] =
    ["VM is locked", " already running", " not running", "unable to connect to VM", "can't lock file", "no quorum"];

impl Order<'_> {
    /// The kinds of task that this order may begin. Empty: the answer itself is the result.
    fn tasks(self) -> &'static [&'static str] {
        match self {
            Order::Start => &["qmstart", HA_START],
            Order::Resume => &["qmresume"],
            Order::Reset => &["qmreset"],
            Order::Share { .. } => &[],
        }
    }

    /// The method, the path and the form.
    fn request(self, vm: Vm<'_>) -> (Method, String, String) {
        let post = |what: &str| (Method::POST, vm.path(&format!("status/{what}")), String::new());
        match self {
            Order::Start => post("start"),
            Order::Resume => post("resume"),
            Order::Reset => post("reset"),
            Order::Share { cpu_units, digest } => {
                (Method::PUT, vm.path("config"), format!("cpuunits={cpu_units}&digest={}", escaped(digest)))
            }
        }
    }
}

/// The task with which the resource manager accepts a start.
const HA_START: &str = "hastart";

impl Proxmox {
    /// Sends an order to Proxmox, and waits for its end. The order is not sent if there is no connection by
    /// `send_before`.
    ///
    /// # Errors
    /// [`OrderError`] says whether the order may have been carried out.
    pub async fn order(
        &self,
        vm: Vm<'_>,
        order: Order<'_>,
        send_before: Instant,
        deadline: Duration,
    ) -> Result<Ended, OrderError> {
        let now = awake_time::AwakeInstant::now();
        let until = now + deadline;
        let send_by = until.min(now + send_before.saturating_duration_since(Instant::now()));
        let act = self.act.as_ref().ok_or_else(|| OrderError::NotSent(Trouble::own_side(NoActor)))?;
        let access = act.access(send_by).await.map_err(OrderError::NotSent)?;
        let before = match order.tasks() {
            [] => Vec::new(),
            _ => self.own_tasks(&access, vm, order, send_by).await.map_err(OrderError::NotSent)?,
        };
        let answer = self.send(&access, vm, order, (send_before, send_by), until).await?;
        match (answer, order) {
            (Ok(answer), _) if !answer.is_well() => Err(OrderError::Refused(answer.refusal().to_string())),
            (Ok(_), Order::Share { .. }) => Ok(Ended::Done),
            (Ok(answer), _) => match answer.data::<String>().ok().and_then(|name| name.parse::<Upid>().ok()) {
                Some(task) => self.followed(&access, &task, until).await,
                None => self.found(&access, vm, order, &before, until).await,
            },
            (Err(_), Order::Share { cpu_units, .. }) => self.changed(&access, vm, cpu_units, until).await,
            (Err(_), _) => self.found(&access, vm, order, &before, until).await,
        }
    }

    /// Sends the order to the first endpoint that takes a connection and reaches the host. The inner result is the
    /// answer, or the trouble that lost it.
    async fn send(
        &self,
        access: &Access,
        vm: Vm<'_>,
        order: Order<'_>,
        (send_before, send_by): (Instant, awake_time::AwakeInstant),
        until: awake_time::AwakeInstant,
    ) -> Result<Result<Answer, Trouble>, OrderError> {
        let (method, path, form) = order.request(vm);
        let (turns, mut silence) = (self.in_turn(Some(vm.host)), Silence::default());
        for (turn, (_, endpoint)) in turns.iter().enumerate() {
            let request = endpoint.request(access, method.clone(), &path, &form).map_err(OrderError::NotSent)?;
            let stream = match endpoint.connect(access, share(send_by, turns.len() - turn)).await {
                Ok(stream) => stream,
                Err(trouble) => {
                    silence.hears(trouble);
                    continue;
                }
            };
            // While defib itself stands still, its deadlines get longer. The permission does not.
            if Instant::now() > send_before {
                return Err(OrderError::NotSent(ProbeFailure::Timeout(TimeoutStage::Handshake).into()));
            }
            // If no answer comes, the rest of the time is for finding out what happened.
            match ask(stream, request, share(until, 2)).await {
                Ok(answer) if answer.was_not_passed_on() => silence.hears(answer.refusal()),
                Ok(answer) if answer.is_silence() => return Ok(Err(answer.refusal())),
                answer => return Ok(answer),
            }
        }
        Err(OrderError::NotSent(silence.into()))
    }

    /// The tasks of this kind that defib's own token began on this machine, the newest first.
    async fn own_tasks(
        &self,
        access: &Access,
        vm: Vm<'_>,
        order: Order<'_>,
        until: awake_time::AwakeInstant,
    ) -> Result<Vec<Upid>, Trouble> {
        let (_, answer) = self.ask(access, &tasks(vm.host, Some(vm.id)), Some(vm.host), until).await?;
        let Tasks(tasks) = answer.data()?;
        let is_own = |upid: &Upid| upid.user == self.actor && order.tasks().contains(&upid.kind.as_str());
        Ok(tasks.into_iter().map(|task| task.upid).filter(is_own).collect())
    }

    /// Looks for the task of an order whose answer was lost, and waits for its end.
    async fn found(
        &self,
        access: &Access,
        vm: Vm<'_>,
        order: Order<'_>,
        before: &[Upid],
        until: awake_time::AwakeInstant,
    ) -> Result<Ended, OrderError> {
        while awake_time::AwakeInstant::now() < until {
            let tasks = self.own_tasks(access, vm, order, until).await.unwrap_or_default();
            if let Some(task) = tasks.iter().find(|task| !before.contains(task)) {
                return self.followed(access, task, until).await;
            }
            awake_time::sleep_until(until.min(awake_time::AwakeInstant::now() + LOOK_EVERY)).await;
        }
        Err(OrderError::Unanswered("the answer was lost, and no task of it is found".to_owned()))
    }

    /// Waits for the end of a task. Failed requests in between do not matter.
    async fn followed(
        &self,
        access: &Access,
        upid: &Upid,
        until: awake_time::AwakeInstant,
    ) -> Result<Ended, OrderError> {
        let path = format!("nodes/{}/tasks/{}/status", escaped(&upid.host), escaped(&upid.to_string()));
        while awake_time::AwakeInstant::now() < until {
            let answer = self.ask(access, &path, Some(&upid.host), until).await;
            if let Ok(task) = answer.and_then(|(_, answer)| answer.data::<Task>())
                && let Some(done) = task.is_done()
            {
                if !done {
                    return Err(refused(&task.end.unwrap_or_default()));
                }
                return Ok(if upid.kind == HA_START { Ended::Queued } else { Ended::Done });
            }
            awake_time::sleep_until(until.min(awake_time::AwakeInstant::now() + LOOK_EVERY)).await;
        }
        Err(OrderError::Unanswered(format!("the task {upid} has not ended")))
    }

    /// Checks whether the share has the new value, although no answer confirmed it.
    async fn changed(
        &self,
        access: &Access,
        vm: Vm<'_>,
        cpu_units: u64,
        until: awake_time::AwakeInstant,
    ) -> Result<Ended, OrderError> {
        while awake_time::AwakeInstant::now() < until {
            let answer = self.ask(access, &vm.path("config?current=1"), Some(vm.host), until).await;
            let config = answer.and_then(|(_, answer)| answer.data::<VmConfig>());
            if config.is_ok_and(|config| config.cpu_units == Some(cpu_units)) {
                return Ok(Ended::Done);
            }
            awake_time::sleep_until(until.min(awake_time::AwakeInstant::now() + LOOK_EVERY)).await;
        }
        Err(OrderError::Unanswered("the answer was lost, and the share is still another one".to_owned()))
    }
}

/// The error for a task that ended with this text.
fn refused(end: &str) -> OrderError {
    let end = detail(end);
    if REFUSALS.iter().any(|refusal| end.contains(refusal)) {
        OrderError::Refused(end)
    } else {
        OrderError::Unanswered(format!("the task ended with {end:?}"))
    }
}
