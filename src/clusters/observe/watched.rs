//! Watch, then ask: while a machine's watches report no change, its last answer stands for a scheduled round.
//!
//! Every call writes four lines into Talos's logs, and pushes out what came before an outage. So defib repeats an
//! answer, and does not ask, while all of this is true:
//!
//! - Every watch for that kind of probe was open before the question, and has reported nothing since.
//! - The connection of the watches answered another question a moment ago. A silent watch proves nothing.
//! - The answer is younger than [`ProbeKind::watch_validity`].
//! - For services and containers: nothing is wrong on the node.
//!
//! A repeated answer keeps the time of its question, so it never passes for a fresh one before an action. Without
//! watches, defib asks in every round.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use defib_base::clock::Clock;
use defib_engine::observation::{
    APISERVER, CONTROLLER_MANAGER, Observation, PodContainer, ProbeData, ProbeKind, ProbeOutcome, ProbePath,
    ProbeTarget, SCHEDULER,
};
use defib_engine::time::MonotonicTime;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::{applied, disk_errors, dmesg, stalls};
use crate::client::disconnect::Line;
use crate::client::talos::Talos;
use crate::client::talos::watch::{Heard, Source};

/// Each watch, and the kinds of probe whose answers it puts in doubt.
const WATCHES: [(Source, &[ProbeKind]); 8] = [
    (Source::Services, &[ProbeKind::TalosServices, ProbeKind::TalosContainers]),
    (Source::RuntimeLog, &[ProbeKind::TalosContainers]),
    (Source::StaticPods, &[ProbeKind::TalosContainers]),
    (Source::KernelLog, &[ProbeKind::TalosDmesg]),
    (Source::Stage, &[ProbeKind::TalosStage]),
    (Source::HostName, &[ProbeKind::TalosIdentity]),
    (Source::Addresses, &[ProbeKind::TalosIdentity]),
    (Source::EtcdMember, &[ProbeKind::TalosIdentity]),
];

/// What containerd logs when a container starts or ends.
const OF_CONTAINERS: [&str; 4] = ["StartContainer", "StopPodSandbox", "shim disconnected", "exit event"];
/// The services without which a control plane does not work.
const SERVICES: [&str; 4] = ["containerd", "cri", "etcd", "kubelet"];

/// A log may report a change a moment before an answer shows it. So an earlier answer is not repeated.
const SHOWS_WITHIN: Duration = Duration::from_secs(1);
/// Something counts as wrong on a node for this long after a probe saw it.
const WRONG_FOR: Duration = Duration::from_secs(10);
/// The shortest and the longest time between two starts of one watch. It doubles while watches end early.
const AGAIN: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(15 * 60));

/// The watches of one machine, and the answers that they stand for.
#[derive(Debug)]
pub(super) struct Watched {
    target: ProbeTarget,
    client: Arc<Talos>,
    clock: Clock,
    /// Takes the probes whose answers may have changed.
    changes: mpsc::Sender<(ProbeTarget, ProbeKind)>,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    watches: BTreeMap<Source, Watch>,
    /// The newest answer of each watched kind, and when it was asked for.
    answers: BTreeMap<ProbeKind, (MonotonicTime, ProbeData)>,
    /// When the held connection last answered.
    heard: MonotonicTime,
    wrong_until: MonotonicTime,
}

#[derive(Debug)]
struct Watch {
    line: Line,
    task: JoinHandle<()>,
    /// Since when nothing has changed. None until the stream has begun.
    quiet_since: Arc<Mutex<Option<MonotonicTime>>>,
    began: MonotonicTime,
    /// It is not started again sooner than this after `began`.
    pause: Duration,
}

impl Watched {
    /// Nothing is watched until [`Watched::tend`].
    pub(super) fn new(
        target: ProbeTarget,
        client: Arc<Talos>,
        clock: Clock,
        changes: mpsc::Sender<(ProbeTarget, ProbeKind)>,
    ) -> Watched {
        Watched { target, client, clock, changes, known: Mutex::default() }
    }

    /// The last answer of this kind once more, if it still stands.
    pub(super) fn repeat(&self, kind: ProbeKind) -> Option<Observation> {
        let at = self.clock.tick();
        let (sent, facts) = locked(&self.known).standing(kind, at)?.clone();
        Some(Observation {
            target: self.target.clone(),
            path: ProbePath::Watch,
            kind,
            sent_at: sent,
            finished_at: at,
            outcome: ProbeOutcome::Healthy(facts),
        })
    }

    /// Takes any answer of the node, also those of its API server and its etcd.
    pub(super) fn see(&self, observation: &Observation) {
        let lost = locked(&self.known).see(observation);
        if lost {
            ProbeKind::ALL.into_iter().filter(|kind| kind.watch_validity().is_some()).for_each(self.doubter());
        }
    }

    /// Starts the watches that are missing. A machine that starts or stops has none: Talos waits for open streams
    /// before it stops its API.
    pub(super) fn tend(&self) {
        let (mut known, now) = (locked(&self.known), self.clock.tick());
        let stage = known.answers.get(&ProbeKind::TalosStage);
        let runs = matches!(stage, Some((_, ProbeData::TalosStage(stage))) if stage == "running");
        for (source, kinds) in WATCHES {
            let pause = match known.watches.get(&source) {
                Some(watch) if runs && watch.is_open() => None,
                Some(watch) => {
                    watch.task.abort();
                    watch.next_pause(now)
                }
                None => Some(AGAIN.0),
            };
            if let Some(watch) = pause.filter(|_| runs).and_then(|pause| self.start(source, kinds, pause)) {
                known.watches.insert(source, watch);
            }
        }
    }

    fn start(&self, source: Source, kinds: &'static [ProbeKind], pause: Duration) -> Option<Watch> {
        let quiet_since = Arc::new(Mutex::new(None));
        let (since, clock, doubt) = (Arc::clone(&quiet_since), self.clock, self.doubter());
        let (line, stream) = self.client.watch(source, move |heard| {
            if matters(source, heard) {
                *locked(&since) = Some(clock.tick());
                kinds.iter().copied().for_each(&doubt);
            }
        })?;
        let (target, doubt) = (self.target.clone(), self.doubter());
        let task = tokio::spawn(async move {
            let ended = stream.await;
            tracing::debug!(node = %target, ?source, ?ended, "a watch ended; defib asks in every round instead");
            kinds.iter().copied().for_each(doubt);
        });
        Some(Watch { line, task, quiet_since, began: self.clock.tick(), pause })
    }

    /// Has a kind asked now. If the queue is full, its next round asks.
    fn doubter(&self) -> impl Fn(ProbeKind) + Send + use<> {
        let (target, changes) = (self.target.clone(), self.changes.clone());
        move |kind| drop(changes.try_send((target.clone(), kind)))
    }
}

impl Known {
    fn standing(&self, kind: ProbeKind, now: MonotonicTime) -> Option<&(MonotonicTime, ProbeData)> {
        let answer @ (sent, _) = self.answers.get(&kind)?;
        let pulse = ProbeKind::TalosMachine;
        let silent = now.since(self.heard) > pulse.interval() + pulse.deadline();
        let wrong = now < self.wrong_until && matches!(kind, ProbeKind::TalosServices | ProbeKind::TalosContainers);
        let quiet = |source: &Source| {
            let watch = self.watches.get(source).filter(|watch| watch.is_open());
            watch.and_then(|watch| *locked(&watch.quiet_since)).is_some_and(|since| since + SHOWS_WITHIN <= *sent)
        };
        let unchanged = WATCHES.iter().filter(|(_, kinds)| kinds.contains(&kind)).all(|(source, _)| quiet(source));
        (unchanged && !silent && !wrong && now.since(*sent) < kind.watch_validity()?).then_some(answer)
    }

    /// True if Talos has stopped answering, so that none of its answers stands any more.
    fn see(&mut self, observation: &Observation) -> bool {
        let Observation { kind, sent_at: sent, finished_at: at, outcome: seen, .. } = observation;
        if is_wrong(*kind, seen) {
            self.wrong_until = *at + WRONG_FOR;
        }
        match (kind, seen) {
            (ProbeKind::TalosMachine, ProbeOutcome::Healthy(_)) => self.heard = *at,
            (
                ProbeKind::TalosMachine | ProbeKind::TalosServices,
                ProbeOutcome::Unhealthy(_) | ProbeOutcome::Unknown(_),
            ) => {
                return !std::mem::take(&mut self.answers).is_empty();
            }
            (_, ProbeOutcome::Healthy(facts)) if kind.watch_validity().is_some() => {
                self.answers.insert(*kind, (*sent, facts.clone()));
            }
            _ => drop(self.answers.remove(kind)),
        }
        false
    }
}

impl Watch {
    fn is_open(&self) -> bool {
        !self.line.is_over() && !self.task.is_finished()
    }

    /// The pause of the watch that follows this one. None if it is too early for that.
    fn next_pause(&self, now: MonotonicTime) -> Option<Duration> {
        match now.since(self.began) {
            ago if ago < self.pause => None,
            ago if ago < self.pause * 2 => Some(AGAIN.1.min(self.pause * 2)),
            _ => Some(AGAIN.0),
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn locked<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether an answer may be another one now.
fn matters(source: Source, heard: Heard<'_>) -> bool {
    match (source, heard) {
        (_, Heard::Change) => true,
        (Source::KernelLog, Heard::Line(line)) if applied::at(line).is_some() => true,
        (Source::KernelLog, Heard::Line(line)) => dmesg::reads(line) || disk_errors::reads(line) || stalls::reads(line),
        (_, Heard::Line(line)) => OF_CONTAINERS.iter().any(|words| line.contains(words)),
    }
}

/// Whether this shows a fault of the control plane. No watch reports how a service that does not run goes on.
fn is_wrong(kind: ProbeKind, seen: &ProbeOutcome) -> bool {
    match seen {
        ProbeOutcome::Healthy(ProbeData::Apiserver(server)) => !server.ready,
        ProbeOutcome::Healthy(ProbeData::TalosServices(all)) => {
            SERVICES.iter().filter_map(|id| all.service(id)).any(|one| !one.is_running() || one.healthy == Some(false))
        }
        ProbeOutcome::Healthy(ProbeData::TalosContainers(all)) => {
            [APISERVER, CONTROLLER_MANAGER, SCHEDULER].iter().any(|name| {
                let own = || all.iter().filter(|one: &&PodContainer| one.name == *name);
                own().next().is_some() && !own().any(|one| one.running)
            })
        }
        ProbeOutcome::Unhealthy(_) => matches!(kind, ProbeKind::Apiserver | ProbeKind::EtcdStatus),
        ProbeOutcome::Healthy(_) | ProbeOutcome::Unknown(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::ProbeFailure;
    use defib_engine::observation::ProbeKind::{
        Apiserver, TalosContainers, TalosDmesg, TalosIdentity, TalosMachine, TalosServices, TalosStage,
    };

    use super::*;
    use crate::client::disconnect::OnDisconnect;

    const ALL: [ProbeKind; 5] = [TalosServices, TalosContainers, TalosDmesg, TalosStage, TalosIdentity];

    fn watch(pause: Duration) -> Watch {
        let (line, task) = (OnDisconnect::default().line(), tokio::spawn(std::future::pending()));
        Watch { line, task, quiet_since: Arc::new(Mutex::new(Some(MonotonicTime(0)))), began: MonotonicTime(0), pause }
    }

    impl Known {
        /// Everything is watched from the start, and was answered after 5 s.
        fn quiet() -> Known {
            let watches = WATCHES.iter().map(|(source, _)| (*source, watch(AGAIN.0))).collect();
            let mut known = Known { watches, ..Known::default() };
            ALL.into_iter().chain([TalosMachine]).for_each(|kind| known.answers_at(5, kind));
            known
        }

        fn answers_at(&mut self, second: u64, kind: ProbeKind) {
            self.sees_at(second, kind, ProbeOutcome::Healthy(kind.empty_facts()));
        }

        fn sees_at(&mut self, second: u64, kind: ProbeKind, seen: ProbeOutcome) -> bool {
            let (target, at) = (ProbeTarget::Node("prod".to_owned(), "cp1".to_owned()), MonotonicTime(second * 1_000));
            self.see(&Observation { target, path: ProbePath::Talos, kind, sent_at: at, finished_at: at, outcome: seen })
        }

        fn asks_at(&self, second: u64) -> Vec<ProbeKind> {
            ALL.into_iter().filter(|kind| self.standing(*kind, MonotonicTime(second * 1_000)).is_none()).collect()
        }
    }

    #[test]
    fn every_kind_that_may_be_repeated_has_a_watch() {
        for kind in ProbeKind::ALL {
            assert_eq!(
                kind.watch_validity().is_some(),
                WATCHES.iter().any(|(_, kinds)| kinds.contains(&kind)),
                "{kind:?}"
            );
        }
    }

    #[tokio::test]
    async fn an_answer_stands_with_the_time_of_its_question_until_it_is_old() {
        let mut known = Known::quiet();
        known.answers_at(60, TalosMachine);
        assert_eq!(known.standing(TalosStage, MonotonicTime(64_000)).unwrap().0, MonotonicTime(5_000));
        assert_eq!(known.asks_at(64), []);
        assert_eq!(known.asks_at(65), [TalosServices, TalosContainers]);
    }

    #[tokio::test]
    async fn a_change_is_asked_for_until_an_answer_must_show_it() {
        let mut known = Known::quiet();
        *locked(&known.watches[&Source::RuntimeLog].quiet_since) = Some(MonotonicTime(7_000));
        known.answers_at(7, TalosContainers);
        assert_eq!(known.asks_at(12), [TalosContainers]);
        known.answers_at(12, TalosContainers);
        assert_eq!(known.asks_at(17), []);
    }

    #[tokio::test]
    async fn a_watch_that_is_silent_lost_or_not_begun_proves_nothing() {
        let mut known = Known::quiet();
        assert_eq!((known.asks_at(18), known.asks_at(19)), (vec![], ALL.to_vec()));
        known.watches[&Source::Addresses].line.let_go();
        *locked(&known.watches[&Source::Stage].quiet_since) = None;
        assert_eq!(known.asks_at(6), [TalosStage, TalosIdentity]);
        assert!(known.sees_at(7, TalosMachine, ProbeOutcome::Unhealthy(ProbeFailure::Refused)));
        assert_eq!(known.asks_at(7), ALL);
    }

    #[tokio::test]
    async fn while_something_is_wrong_services_and_containers_are_asked_in_every_round() {
        let dead = PodContainer { name: SCHEDULER.to_owned(), ..PodContainer::default() };
        let dead = ProbeOutcome::Healthy(ProbeData::TalosContainers(vec![dead]));
        for (kind, seen) in [(Apiserver, ProbeOutcome::Unhealthy(ProbeFailure::Refused)), (TalosContainers, dead)] {
            let mut known = Known::quiet();
            known.sees_at(6, kind, seen);
            assert_eq!(known.asks_at(11), [TalosServices, TalosContainers]);
            assert_eq!(known.asks_at(16), []);
        }
    }

    #[tokio::test]
    async fn a_watch_that_ends_early_is_started_ever_more_rarely() {
        let next = |pause_s, second: u64| {
            watch(Duration::from_secs(pause_s)).next_pause(MonotonicTime(second * 1_000)).map(|pause| pause.as_secs())
        };
        assert_eq!(
            [next(15, 14), next(15, 15), next(900, 905), next(900, 3_600)],
            [None, Some(30), Some(900), Some(15)]
        );
    }

    #[test]
    fn only_lines_that_can_change_an_answer_matter() {
        let kernel =
            |said| matters(Source::KernelLog, Heard::Line(&format!("kern: err: [2026-02-17T10:00:02Z]: {said}")));
        assert!(kernel("Out of memory: Killed process 2735 (kube-apiserver) total-vm:1kB"));
        assert!(kernel("[talos] victim processes: {\"processes\": [2735]}"));
        assert!(kernel("XFS (sda6): log I/O error -5") && kernel("watchdog: BUG: soft lockup - CPU#1 stuck for 22s!"));
        assert!(!kernel("cni0: port 2(veth1) entered forwarding state"));
        assert!(matters(Source::RuntimeLog, Heard::Line(r#"{"level":"info","msg":"shim disconnected"}"#)));
        assert!(!matters(Source::RuntimeLog, Heard::Line(r#"{"level":"info","msg":"PullImage \"x\""}"#)));
    }
}
