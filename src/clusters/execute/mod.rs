//! Carries out the actions that the engine permits. Each action has a file and a deadline, and ends in one
//! [`StepOutcome`].
//!
//! A [`StepPermit`] is the permission. A step that comes too late is not started. When no answer came, the outcome is
//! *unknown*, because the other side may have acted; defib does not try again. Not here: every decision.

mod awaited;
mod collect_evidence;
mod ending;
mod move_leader;
mod reboot_node;
mod reclaim_space;
mod replace_member;
mod restart_container;
mod restart_service;
mod start_service;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use defib_base::clock::Clock;
use defib_engine::action::Action;
use defib_engine::event::{EngineEvent, StepPermit};
use defib_engine::record::StepOutcome;
use tokio::sync::mpsc;

pub use self::awaited::{Awaited, Unanswered};
use crate::clients::Clients;
use crate::hypervisor::Order;

/// Starts steps. Each runs in a task of its own.
#[derive(Clone)]
pub struct Executor {
    clients: Arc<Clients>,
    clock: Clock,
    /// The folder for evidence: one file a step.
    evidence: PathBuf,
    events: mpsc::Sender<EngineEvent>,
    awaited: Awaited,
}

impl Executor {
    /// Acts through these clients, and reports the end of each step as an event.
    #[must_use]
    pub fn new(clients: Arc<Clients>, clock: Clock, evidence: PathBuf, events: mpsc::Sender<EngineEvent>) -> Executor {
        Executor { clients, clock, evidence, events, awaited: Awaited::default() }
    }

    /// The same with other clients. Running steps keep the clients with which they began.
    #[must_use]
    pub fn through(&self, clients: Arc<Clients>) -> Executor {
        Executor { clients, ..self.clone() }
    }

    /// The calls that need defib as their caller until they end.
    #[must_use]
    pub fn awaited(&self) -> &Awaited {
        &self.awaited
    }

    /// Starts a step and returns at once.
    pub fn start(&self, step: StepPermit) {
        let this = self.clone();
        let caller = self.awaited.call(&step, self.clients.address(step.cluster(), step.node()));
        tokio::spawn(async move {
            let outcome = this.carry_out(&step).await;
            let ended = EngineEvent::StepEnded { cluster: step.cluster().clone(), step: step.id().clone(), outcome };
            if this.events.send(ended).await.is_err() {
                tracing::debug!(step = %step.id(), "the loop ended before the step did");
            }
            drop(caller);
        });
    }

    async fn carry_out(&self, step: &StepPermit) -> StepOutcome {
        self.attempt(step).await.unwrap_or_else(|not_started| not_started)
    }

    /// How the step ended. An error if it was not started.
    async fn attempt(&self, step: &StepPermit) -> Result<StepOutcome, StepOutcome> {
        let late = self.clock.tick() >= step.start_before();
        let send_before = self.clock.to_instant(step.start_before());
        let talos = || {
            let talos = self.clients.talos(step.cluster(), step.node());
            talos.ok_or_else(|| StepOutcome::Failed(format!("no Talos API is configured for {}", step.node())))
        };
        Ok(match step.action() {
            _ if late => return Err(StepOutcome::Withdrawn("it came too late to be started".to_owned())),
            Action::Vm { operation: deed, location: at, deadline } => {
                let known = self.clients.vm(step.cluster(), step.node()).zip(at.as_ref());
                let Some((machine, at)) = known else { return Err(no_hypervisor(step)) };
                machine.order(Order { deed: *deed, at, send_before, deadline: *deadline }).await
            }
            Action::ReclaimSpace { deadline } => {
                let members = self.clients.members(step.cluster());
                reclaim_space::run(&members, step, &self.evidence, *deadline).await
            }
            Action::MoveLeader { to, deadline } => {
                let to = to.as_ref().ok_or_else(|| StepOutcome::Failed("nobody was chosen to lead".to_owned()))?;
                move_leader::run(&self.clients.members(step.cluster()), step.node(), to, *deadline).await
            }
            Action::ReplaceMember { deadline } => {
                let members = self.clients.members(step.cluster());
                replace_member::run(&members, talos()?, step, &self.evidence, *deadline).await
            }
            Action::CollectEvidence => collect_evidence::run(talos()?, step, &self.evidence).await,
            Action::RestartService { service, deadline } => {
                restart_service::run(talos()?, *service, send_before, *deadline).await
            }
            Action::StartService { service, deadline } => {
                start_service::run(talos()?, *service, send_before, *deadline).await
            }
            Action::RestartContainer { container, deadline } => {
                restart_container::run(talos()?, *container, send_before, *deadline).await
            }
            Action::RebootNode { mode, deadline } => reboot_node::run(talos()?, *mode, send_before, *deadline).await,
        })
    }
}

/// The folder beside the journal for the files that steps save.
pub const EVIDENCE: &str = "evidence";

/// The path of a file that a step saves.
fn kept(folder: &Path, step: &StepPermit, end: &str) -> PathBuf {
    folder.join(format!("{}.{end}", stem(&step.id().0)))
}

/// The beginning of the names of a step's files, up to the dot.
#[must_use]
pub fn stem(step: &str) -> String {
    step.replace('/', "_")
}

/// There is no hypervisor to ask.
fn no_hypervisor(step: &StepPermit) -> StepOutcome {
    StepOutcome::Failed(format!("{}: defib knows no virtual machine of {}", step.action(), step.node()))
}
