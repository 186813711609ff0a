//! Calls that can hang in a machine's kernel. defib makes them so that they harm no machine.
//!
//! Talos goes on with such a call when nobody waits for the answer any more. Then each call costs machined one more
//! thread, and a machine whose machined ends reboots. `docs/talos.md` lists what each call touches. So defib asks
//!
//! - never while an earlier call of the same sort may still be open. It waits for that answer as long as the connection
//!   lasts;
//! - after ever longer pauses, if the connection broke before the answer. Nobody knows then whether the call is still
//!   open.
//!
//! A reboot ends all calls. All clients of one address share this memory, because a reload makes new clients.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use defib_base::awake_time::timeout;
use defib_engine::observation::FilesystemUsage;
use tokio::sync::OwnedMutexGuard;
use tonic::{Code, Status};

use super::lately::Lately;

/// The pause after a list of mounts, and the first one after any call that lost its connection.
const PAUSE: Duration = Duration::from_secs(5 * 60);
/// The longest pause. A machine gets at most one call a day that it may never end.
const PAUSE_MAX: Duration = Duration::from_secs(24 * 3_600);
/// The kernel derives the time of the boot from its clock, so corrections of the clock move it by a second or two.
const BOOTED_LATER_S: u64 = 10;

static MACHINES: Mutex<BTreeMap<SocketAddr, Weak<Hanging>>> = Mutex::new(BTreeMap::new());

/// The sorts of call that can hang.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Call {
    /// Talos looks at every mount. A dead network filesystem blocks that for ever.
    Mounts,
    /// Talos opens and reads a file on the machine's disk.
    ContainerLog,
}

/// Such calls to one machine.
#[derive(Debug, Default)]
pub(super) struct Hanging {
    /// Each is locked while its call is open.
    gates: Mutex<BTreeMap<Call, Arc<tokio::sync::Mutex<Pause>>>>,
    /// When the machine booted, in seconds since 1970, as far as it said.
    booted_s: Mutex<Option<u64>>,
    /// The newest answer to [`Call::Mounts`].
    pub(super) filesystems: Lately<Vec<FilesystemUsage>>,
}

#[derive(Debug, Default)]
struct Pause {
    until: Option<Instant>,
    /// How many calls in a row lost their connection.
    lost: u32,
}

impl Hanging {
    /// The calls to the machine at this address.
    pub(super) fn of(address: SocketAddr) -> Arc<Hanging> {
        let mut machines = locked(&MACHINES);
        machines.retain(|_, machine| machine.strong_count() > 0);
        let machine = machines.get(&address).and_then(Weak::upgrade).unwrap_or_default();
        machines.insert(address, Arc::downgrade(&machine));
        machine
    }

    /// Makes the call if it may be made, and waits at most this long for its end. A later call stays open. None if
    /// there is no answer.
    pub(super) async fn ask<T: Send + 'static>(
        &self,
        call: Call,
        within: Duration,
        question: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Option<Result<T, Status>> {
        let gate = Arc::clone(locked(&self.gates).entry(call).or_default());
        let asked = async {
            let pause = match call {
                Call::Mounts => gate.try_lock_owned().ok()?,
                // A probe and the evidence of a run may want a log at the same moment.
                Call::ContainerLog => gate.lock_owned().await,
            };
            if pause.until.is_some_and(|until| Instant::now() < until) {
                return None;
            }
            tokio::spawn(Open { call, pause, answered: false }.until(question)).await.ok()
        };
        timeout(within, asked).await.ok().flatten()
    }

    /// The machine said when it booted. If it has rebooted, no earlier call is open any more.
    pub(super) fn machine_booted(&self, at_s: u64) {
        if locked(&self.booted_s).replace(at_s).is_some_and(|known| at_s > known.saturating_add(BOOTED_LATER_S)) {
            locked(&self.gates).clear();
        }
    }
}

fn locked<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A call that is open until this is dropped.
struct Open {
    call: Call,
    pause: OwnedMutexGuard<Pause>,
    /// False: the machine may still be busy with it.
    answered: bool,
}

impl Open {
    async fn until<T>(mut self, question: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let answer = question.await;
        self.answered = !answer.as_ref().is_err_and(is_lost);
        answer
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.pause.until = Some(Instant::now() + self.pause.after(self.call, self.answered));
    }
}

impl Pause {
    fn after(&mut self, call: Call, answered: bool) -> Duration {
        self.lost = if answered { 0 } else { self.lost.saturating_add(1) };
        match (call, self.lost) {
            (Call::ContainerLog, 0) => Duration::ZERO,
            (_, lost) => PAUSE.saturating_mul(2_u32.saturating_pow(lost.saturating_sub(1))).min(PAUSE_MAX),
        }
    }
}

/// The connection broke before the answer. A refusal is an answer.
fn is_lost(status: &Status) -> bool {
    status.source().is_some() || [Code::Unavailable, Code::Cancelled, Code::DeadlineExceeded].contains(&status.code())
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const SHORT: Duration = Duration::from_millis(10);
    const LONG: Duration = Duration::from_secs(60);

    async fn asked(machine: &Hanging, call: Call, answer: Result<(), Status>) -> bool {
        machine.ask(call, LONG, ready(answer)).await.is_some()
    }

    #[tokio::test]
    async fn after_an_answer_mounts_wait_for_five_minutes_and_logs_do_not() {
        let machine = Hanging::default();
        for (call, again) in [(Call::Mounts, false), (Call::ContainerLog, true)] {
            assert!(asked(&machine, call, Ok(())).await);
            assert_eq!(asked(&machine, call, Ok(())).await, again);
        }
        assert_eq!(Pause::default().after(Call::Mounts, true).as_secs(), 300);
    }

    #[tokio::test]
    async fn an_open_call_is_the_only_one_also_after_a_reload_until_a_reboot() {
        for (call, last) in [(Call::Mounts, 76), (Call::ContainerLog, 77)] {
            let address = ([192, 0, 2, last], 50_000).into();
            let machine = Hanging::of(address);
            machine.machine_booted(1);
            assert!(machine.ask(call, SHORT, pending::<Result<(), Status>>()).await.is_none());
            machine.machine_booted(2);
            assert!(Hanging::of(address).ask(call, SHORT, ready(Ok(()))).await.is_none());
            assert!(asked(&Hanging::of(([192, 0, 2, 78], 50_000).into()), call, Ok(())).await);
            machine.machine_booted(60);
            assert!(asked(&machine, call, Ok(())).await);
        }
    }

    #[test]
    fn lost_calls_make_the_pause_ever_longer_until_an_answer() {
        for call in [Call::Mounts, Call::ContainerLog] {
            let mut pause = Pause::default();
            let minutes: Vec<u64> = (0..12).map(|_| pause.after(call, false).as_secs() / 60).collect();
            assert_eq!(minutes, [5, 10, 20, 40, 80, 160, 320, 640, 1_280, 1_440, 1_440, 1_440]);
            pause.after(call, true);
            assert_eq!(pause.after(call, false), PAUSE);
        }
    }

    #[tokio::test]
    async fn a_refusal_is_an_answer_and_a_broken_connection_is_none() {
        let (machine, call) = (Hanging::default(), Call::ContainerLog);
        assert!(asked(&machine, call, Err(Status::permission_denied("not authorized"))).await);
        assert!(asked(&machine, call, Err(Status::unknown("stat /mnt: stale file handle"))).await);
        assert!(asked(&machine, call, Err(Status::unavailable("error reading from server: EOF"))).await);
        assert!(!asked(&machine, call, Ok(())).await, "nobody knows whether it ended");
    }
}
