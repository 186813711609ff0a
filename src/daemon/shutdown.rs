//! How a program ends: a signal asks for it, some answers are awaited first, and the journal is closed.
//!
//! When we ask Talos to restart a service, Talos stops it, and starts it again only while we wait for the answer. So
//! the program waits for that answer, two minutes at most. It says so, and begins nothing new. A second signal ends it
//! at once, and it says which service may stay stopped. Without that way out, people would kill the program, and see no
//! message.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use defib_engine::action::Action;
use defib_engine::event::EngineEvent;
use defib_engine::record::{StepId, StepOutcome};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::ports::Live;
use super::{DaemonError, Outside};
use crate::driver::Driver;
use crate::execute::{PendingTalosCall, PendingTalosCalls};

/// How long the program waits for the journal at the end.
const END_WITHIN: Duration = Duration::from_millis(1_500);
/// A second signal within this time counts as the first one: for one Ctrl-C, both the terminal and the program that
/// started us may send a signal.
const SAME_WORD: Duration = Duration::from_secs(1);
/// The most signals that wait in the queue.
const WORDS_MAX: usize = 4;

/// Requests to end the program: the name of the signal or caller, each time.
pub type Ends = mpsc::Receiver<&'static str>;

/// The signal that makes a daemon reload its configuration.
pub(super) const HANGUP: &str = "SIGHUP";

/// Whether the program was started in a terminal. Closing the terminal sends the same signal. Nobody sees the program
/// any more then, so it ends, too.
pub(super) struct Terminal(bool);

impl Terminal {
    pub(super) fn ours() -> Terminal {
        Terminal(Terminal::is_there())
    }

    pub(super) fn is_gone(&self) -> bool {
        self.0 && !Terminal::is_there()
    }

    fn is_there() -> bool {
        std::io::stdin().is_terminal() || std::io::stdout().is_terminal() || std::io::stderr().is_terminal()
    }
}

/// What happened while the program waited for its end.
#[derive(Debug, Default)]
pub(super) struct Farewell {
    /// The outcomes of steps that were under way.
    pub(super) heard: BTreeMap<StepId, StepOutcome>,
    /// The second signal, if one ended the wait.
    pub(super) cut_short: Option<&'static str>,
}

/// The signals that end the program, as they arrive, and [`HANGUP`]. Without a handler, the kernel would end the
/// process at once, with a step under way and the journal open.
///
/// # Errors
/// [`DaemonError::Signals`].
pub fn signalled() -> Result<Ends, DaemonError> {
    let (told, ends) = mpsc::channel(WORDS_MAX);
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    for (kind, name) in [
        (SignalKind::terminate(), "SIGTERM"),
        (SignalKind::interrupt(), "SIGINT"),
        (SignalKind::hangup(), HANGUP),
        (SignalKind::user_defined1(), "SIGUSR1"),
        (SignalKind::user_defined2(), "SIGUSR2"),
    ] {
        if kind == SignalKind::hangup() && ignored(&status, kind) {
            continue;
        }
        let (mut comes, told) = (signal(kind).map_err(DaemonError::Signals)?, told.clone());
        tokio::spawn(async move { while comes.recv().await.is_some() && told.send(name).await.is_ok() {} });
    }
    Ok(ends)
}

/// Whether the program that started us, such as `nohup`, ignores this signal. Then defib ignores it, too.
fn ignored(status: &str, kind: SignalKind) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    mask >> (kind.as_raw_value() - 1) & 1 == 1
}

/// Waits for the next signal.
pub(super) async fn next_word(ends: &mut Ends) -> &'static str {
    ends.recv().await.unwrap_or("its caller")
}

/// Waits for the answers that Talos needs us to wait for, and collects the outcomes of all steps meanwhile.
pub(super) async fn last_answers(
    awaited: &PendingTalosCalls,
    incoming: &mut mpsc::Receiver<EngineEvent>,
    ends: &mut Ends,
    mut say: impl FnMut(String),
) -> Farewell {
    let (mut farewell, began) = (Farewell::default(), Instant::now());
    awaited.list().iter().for_each(|one| say(waits_for(one)));
    loop {
        tokio::select! {
            biased;
            Some(by) = ends.recv() => if began.elapsed() >= SAME_WORD {
                farewell.cut_short = Some(by);
                awaited.list().iter().for_each(|one| say(abandons(one, by)));
                break;
            },
            () = awaited.wait_until_empty() => break,
            Some(event) = incoming.recv() => farewell.hear(event),
        }
    }
    while let Ok(event) = incoming.try_recv() {
        farewell.hear(event);
    }
    farewell
}

impl Farewell {
    fn hear(&mut self, event: EngineEvent) {
        if let EngineEvent::StepEnded { step, outcome, .. } = event {
            self.heard.insert(step, outcome);
        }
    }

    /// The outcome of a step whose end is not in the journal yet: the answer that came, or *unknown*.
    pub(super) fn end_of(&mut self, step: &StepId, by: &str) -> StepOutcome {
        self.heard.remove(step).unwrap_or_else(|| {
            let at_once = self.cut_short.map_or_else(String::new, |again| format!(", and at once by {again}"));
            StepOutcome::Unknown(format!("defib was ended by {by}{at_once}, before this step's end was known"))
        })
    }
}

/// The action, such as `restart kubelet`, and what may happen if its caller disconnects.
fn describe(action: &Action) -> (String, &'static str) {
    match action {
        Action::RestartService { service, .. } => (format!("restart {}", service.id()), "would leave it stopped"),
        Action::RestartContainer { container, .. } => {
            (format!("restart the container {}", container.name()), "may leave it hanging")
        }
        other => (other.to_string(), "may leave it half done"),
    }
}

fn waits_for(one: &PendingTalosCall) -> String {
    let (what, harm) = describe(&one.action);
    format!(
        "waiting for Talos's answer to {what} on {}, two minutes at the longest: ending now {harm} (Ctrl-C or SIGTERM again does it)",
        one.node
    )
}

fn abandons(one: &PendingTalosCall, by: &str) -> String {
    let (what, _) = describe(&one.action);
    let node = &one.node;
    let address = one.address.map_or_else(|| format!("ADDRESS-OF-{node}"), |address| address.to_string());
    match &one.action {
        Action::RestartService { service, .. } => format!(
            "{by} again: Talos has not answered {what} on {node}, and may leave it stopped for good. `defib run` in mode ask or act starts it \
             again within a quarter of an hour; by hand: `talosctl -n {address} service {service} start`",
            service = service.id()
        ),
        _ => format!("{by} again: Talos has not answered {what} on {node}; `defib check` shows whether it runs"),
    }
}

/// Closes the journal after its queue is written. A disk that hangs is not awaited.
pub(super) fn leave<O: Outside + Send + 'static>(driver: Driver<Live<O>>) {
    let (done, ended) = sync_channel::<()>(1);
    let leaving = std::thread::Builder::new().name("end".to_owned()).spawn(move || {
        drop(driver);
        let _ = done.send(());
    });
    if leaving.is_ok() && ended.recv_timeout(END_WITHIN).is_err() {
        tracing::error!("the journal does not take the end of the story in time");
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::action::{RestartableContainer, RestartableService};

    use super::*;

    fn unanswered(action: Action) -> PendingTalosCall {
        PendingTalosCall { action, node: "cp1".to_owned(), address: Some([192, 0, 2, 1].into()) }
    }

    #[test]
    fn whoever_ends_it_is_told_what_that_means_for_the_node() {
        let deadline = Duration::from_secs(60);
        let service = RestartableService::Kubelet;
        let restart = unanswered(Action::RestartService { service, deadline });
        let said = waits_for(&restart);
        assert!(said.starts_with("waiting for Talos's answer to restart kubelet on cp1, "), "{said}");
        assert!(said.contains("ending now would leave it stopped"), "{said}");
        let said = abandons(&restart, "SIGINT");
        assert!(
            said.starts_with("SIGINT again: ") && said.ends_with("`talosctl -n 192.0.2.1 service kubelet start`"),
            "{said}"
        );
        let container = RestartableContainer::KubeApiserver;
        let said = waits_for(&unanswered(Action::RestartContainer { container, deadline }));
        assert!(said.contains("restart the container kube-apiserver on cp1"), "{said}");
    }

    #[tokio::test]
    async fn what_was_heard_is_written_and_the_rest_is_unknown() {
        let (events, mut incoming) = mpsc::channel(4);
        let (tell, mut ends) = mpsc::channel(4);
        let step = |id: &str| StepId(id.to_owned());
        let outcome = StepOutcome::Done("restarted".to_owned());
        let ended = EngineEvent::StepEnded { cluster: "prod".to_owned(), step: step("a"), outcome: outcome.clone() };
        events.send(ended).await.unwrap();
        // The same Ctrl-C, sent again by the program that started us.
        tell.send("SIGINT").await.unwrap();
        let mut farewell =
            last_answers(&PendingTalosCalls::default(), &mut incoming, &mut ends, |said| panic!("{said}")).await;
        assert_eq!((farewell.cut_short, farewell.end_of(&step("a"), "SIGINT")), (None, outcome));
        let unknown = farewell.end_of(&step("b"), "SIGINT");
        assert!(
            matches!(&unknown, StepOutcome::Unknown(why) if why.contains("ended by SIGINT, before")),
            "{unknown:?}"
        );
    }
}
