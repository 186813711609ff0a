//! Asks everything on a schedule, and asks at once for what the engine requests.
//!
//! Every probe is a task of its own, so a target that does not answer delays no other. At most one probe of a target
//! and kind is under way. A request for a probe that is already under way is kept, and the probe runs again right
//! after. So there are never more tasks than probes, nor more kept requests than probes. A full `out` delays only the
//! probe that wants to report.
//!
//! A held connection that ended by itself is passed on as a suspicion. A target with too many requests gets a pause.
//! When a watch reports a change, the next round comes at once, unless the round before asked, too.
//!
//! The kubelet's log is worth its cost only while defib knows that the API server's container on that node does not
//! run. At other times defib skips its rounds. The first round comes at once when the container is gone. A request is
//! always carried out. Not here: time itself (`schedule`), and how defib asks (`poll`).

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use defib_base::awake_time;
use defib_engine::event::EngineEvent;
use defib_engine::observation::{
    Observation, ProbeData, ProbeKind, ProbeOutcome, ProbePath, ProbeTarget, is_sole_apiserver_running,
};
use defib_engine::schedule::ProbeSchedule;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Observer;

/// Observes until the other side of `wishes` or of `out` is gone.
pub async fn run(
    observer: Arc<Observer>,
    wishes: mpsc::Receiver<(ProbeTarget, ProbeKind)>,
    out: mpsc::Sender<EngineEvent>,
) {
    let mut pulse = JoinSet::new();
    pulse.spawn(awake_time::run_heartbeat());
    beside(observer, wishes, out, 0).await;
}

/// The same for one of several observers on a thread that runs [`awake_time::run_heartbeat`]. `ahead`: the number of
/// probes that the others begin at the same time. Their first rounds come first.
pub async fn beside(
    observer: Arc<Observer>,
    mut wishes: mpsc::Receiver<(ProbeTarget, ProbeKind)>,
    out: mpsc::Sender<EngineEvent>,
    ahead: usize,
) {
    let clock = observer.clock();
    let mut round = Round::new(&observer, ahead);
    let mut under_way: JoinSet<Ended> = JoinSet::new();
    let mut tasks: HashMap<tokio::task::Id, usize> = HashMap::new();
    let Some(mut suspicions) = observer.clients.suspicions() else {
        tracing::error!("two cannot observe through one observer");
        return;
    };
    let mut changes = observer.changes.lock().await;
    loop {
        let now = clock.tick();
        let due = std::iter::from_fn(|| round.schedule.take_due(now)).collect::<Vec<_>>();
        let mut start: Vec<usize> = due.into_iter().filter(|at| round.begin_due(*at)).collect();
        // All other probes that start here were requested.
        let in_turn = !start.is_empty();
        if start.is_empty() {
            let next = round.schedule.next_due();
            let wake = next.map(|due| Instant::from_std(clock.to_instant(due)));
            let due = async {
                match wake {
                    Some(wake) => tokio::time::sleep_until(wake).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = out.closed() => return,
                wish = wishes.recv() => match wish {
                    Some(wish) => start.extend(round.begin_wish(&wish)),
                    None => return,
                },
                Some((target, kind)) = suspicions.recv() => {
                    let suspected = EngineEvent::ConnectionLost { target: target.clone(), kind };
                    if let Err(mpsc::error::TrySendError::Full(_)) = out.try_send(suspected) {
                        start.extend(round.begin_wish(&(target, kind)));
                    }
                }
                Some(changed) = changes.recv() => round.changed(&changed, clock.tick()),
                Some(ended) = under_way.join_next_with_id() => match ended {
                    Ok((task, ended)) => {
                        tasks.remove(&task);
                        let (target, kind) = &round.probes[ended.at];
                        let (at, rest) = (ended.at, observer.rest(target, *kind));
                        if !rest.is_zero() {
                            round.schedule.postpone(at, clock.tick() + rest);
                        }
                        start.extend(round.end(ended, clock.tick()));
                    }
                    Err(error) => {
                        tracing::error!(%error, "a probe did not end by itself; it is asked again in its turn");
                        if let Some(at) = tasks.remove(&error.id()) {
                            round.states[at].under_way = false;
                        }
                    }
                },
                () = due => {}
            }
        }
        for at in start {
            let asked = ask(Arc::clone(&observer), out.clone(), at, round.probes[at].clone(), in_turn);
            tasks.insert(under_way.spawn(asked).id(), at);
        }
    }
}

/// Asks one thing and reports it.
async fn ask(
    observer: Arc<Observer>,
    out: mpsc::Sender<EngineEvent>,
    at: usize,
    (target, kind): (ProbeTarget, ProbeKind),
    in_turn: bool,
) -> Ended {
    let observation = match in_turn {
        true => observer.probe_in_turn(&target, kind).await,
        false => observer.probe(&target, kind).await,
    };
    let ended = Ended { at, runs: api_server_runs(&observation), repeated: observation.path == ProbePath::Watch };
    // If the receiver is gone, the loop ends, too.
    let _ = out.send(EngineEvent::Observed(observation)).await;
    ended
}

/// A probe that was asked and reported.
struct Ended {
    at: usize,
    /// Whether the API server's container runs, if the observation shows it.
    runs: Option<bool>,
    /// An earlier answer still stood, and nothing was asked.
    repeated: bool,
}

/// The running probes and the schedule of the next ones.
struct Round {
    probes: Vec<(ProbeTarget, ProbeKind)>,
    places: BTreeMap<(ProbeTarget, ProbeKind), usize>,
    states: Vec<State>,
    schedule: ProbeSchedule,
}

#[derive(Clone, Copy, Default)]
struct State {
    under_way: bool,
    /// Requested again since it started.
    again: bool,
    /// Its scheduled rounds are skipped.
    rests: bool,
    /// Its last round asked nothing.
    repeated: bool,
}

impl Round {
    fn new(observer: &Observer, ahead: usize) -> Round {
        let probes: Vec<_> = observer.wishes().into_iter().map(|(target, _, kind)| (target, kind)).collect();
        let every = probes.iter().map(|(_, kind)| kind.interval()).collect();
        let rests = |kind| State { rests: kind == ProbeKind::TalosKubeletLog, ..State::default() };
        Round {
            places: probes.iter().cloned().enumerate().map(|(at, probe)| (probe, at)).collect(),
            states: probes.iter().map(|(_, kind)| rests(*kind)).collect(),
            schedule: ProbeSchedule::new(every, seed(), observer.clock().tick() + ProbeSchedule::startup_spread(ahead)),
            probes,
        }
    }

    /// Whether this probe, whose round is due, starts now.
    fn begin_due(&mut self, at: usize) -> bool {
        let state = &mut self.states[at];
        let begins = !state.under_way && !state.rests;
        state.under_way |= begins;
        begins
    }

    /// The probe to start for a request. None if it is already running; then it runs again afterwards.
    fn begin_wish(&mut self, wish: &(ProbeTarget, ProbeKind)) -> Option<usize> {
        let Some(&at) = self.places.get(wish) else {
            tracing::debug!(target = %wish.0, kind = wish.1.name(), "wished for and not configured");
            return None;
        };
        let state = &mut self.states[at];
        state.again = state.under_way;
        let begins = !state.under_way;
        state.under_way = true;
        begins.then_some(at)
    }

    /// A watch reports that the answer to this probe may have changed.
    fn changed(&mut self, probe: &(ProbeTarget, ProbeKind), now: defib_engine::time::MonotonicTime) {
        if let Some(&at) = self.places.get(probe)
            && std::mem::take(&mut self.states[at].repeated)
        {
            // containerd logs the end of a container a moment before it lists the container as ended.
            self.schedule.expedite(at, now + std::time::Duration::from_millis(300));
        }
    }

    /// Takes note of the end of a probe. Returns the same probe if it was requested meanwhile.
    fn end(&mut self, ended: Ended, now: defib_engine::time::MonotonicTime) -> Option<usize> {
        if let Some(runs) = ended.runs {
            let log = (self.probes[ended.at].0.clone(), ProbeKind::TalosKubeletLog);
            if let Some(&log) = self.places.get(&log) {
                if self.states[log].rests && !runs {
                    self.schedule.expedite(log, now);
                }
                self.states[log].rests = runs;
            }
        }
        let state = &mut self.states[ended.at];
        state.repeated = ended.repeated;
        state.under_way = std::mem::take(&mut state.again);
        state.under_way.then_some(ended.at)
    }
}

/// Whether the API server's container runs, if this observation shows it.
fn api_server_runs(observation: &Observation) -> Option<bool> {
    match &observation.outcome {
        ProbeOutcome::Healthy(ProbeData::TalosContainers(containers)) => Some(is_sole_apiserver_running(containers)),
        _ => None,
    }
}

/// A different seed each time, so that several observers do not probe at the same moments.
fn seed() -> u64 {
    RandomState::new().hash_one(())
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::APISERVER;
    use defib_engine::time::MonotonicTime;

    use super::*;

    fn probe(kind: ProbeKind) -> (ProbeTarget, ProbeKind) {
        (ProbeTarget::Node("home".to_owned(), "cp1".to_owned()), kind)
    }

    /// Containers at 0, the kubelet's log at 1; the first rounds are over.
    fn round() -> Round {
        let probes = vec![probe(ProbeKind::TalosContainers), probe(ProbeKind::TalosKubeletLog)];
        let mut schedule = ProbeSchedule::new(vec![ProbeKind::TalosContainers.interval(); 2], 1, MonotonicTime(0));
        while schedule.take_due(MonotonicTime(1_000)).is_some() {}
        let state = |rests| State { rests, ..State::default() };
        let places = probes.iter().cloned().enumerate().map(|(at, probe)| (probe, at)).collect();
        Round { probes, places, states: vec![state(false), state(true)], schedule }
    }

    #[test]
    fn the_log_is_asked_at_once_when_the_container_is_seen_gone_and_rests_when_it_runs() {
        let mut round = round();
        assert!(!round.begin_due(1));
        assert_eq!(round.end(Ended { at: 0, runs: None, repeated: false }, MonotonicTime(1_100)), None);
        assert!(round.states[1].rests);
        round.end(Ended { at: 0, runs: Some(false), repeated: false }, MonotonicTime(1_200));
        assert_eq!(round.schedule.take_due(MonotonicTime(1_200)), Some(1));
        assert!(round.begin_due(1));
        round.end(Ended { at: 1, runs: None, repeated: false }, MonotonicTime(1_300));
        // The container is still gone: the schedule of the log does not change.
        round.end(Ended { at: 0, runs: Some(false), repeated: false }, MonotonicTime(1_400));
        assert_eq!(round.schedule.take_due(MonotonicTime(1_400)), None);
        round.end(Ended { at: 0, runs: Some(true), repeated: false }, MonotonicTime(1_500));
        assert!(!round.begin_due(1));
    }

    #[test]
    fn a_change_is_asked_for_at_once_and_a_storm_of_them_no_more_often_than_without_watches() {
        let (mut round, containers) = (round(), probe(ProbeKind::TalosContainers));
        for (repeated, due) in [(true, Some(0)), (false, None)] {
            round.end(Ended { at: 0, runs: None, repeated }, MonotonicTime(1_100));
            round.changed(&containers, MonotonicTime(1_200));
            assert_eq!(round.schedule.take_due(MonotonicTime(1_500)), due);
        }
    }

    #[test]
    fn wishes_for_what_is_under_way_are_kept_as_one() {
        let mut round = round();
        let log = probe(ProbeKind::TalosKubeletLog);
        assert_eq!(round.begin_wish(&log), Some(1));
        assert_eq!(round.begin_wish(&log), None);
        assert_eq!(round.begin_wish(&log), None);
        assert_eq!(round.end(Ended { at: 1, runs: None, repeated: false }, MonotonicTime(0)), Some(1));
        assert_eq!(round.end(Ended { at: 1, runs: None, repeated: false }, MonotonicTime(0)), None);
        assert_eq!(round.begin_wish(&probe(ProbeKind::Vip)), None);
    }

    #[test]
    fn only_an_answer_about_containers_tells_whether_one_runs() {
        let container = |name: &str, running| defib_engine::observation::PodContainer {
            name: name.to_owned(),
            running,
            ..Default::default()
        };
        let cases = [
            (vec![container(APISERVER, true)], true),
            (vec![container(APISERVER, false), container("etcd", true)], false),
            (vec![], false),
        ];
        for (containers, runs) in cases {
            let (target, kind) = probe(ProbeKind::TalosContainers);
            let seen = ProbeOutcome::Healthy(ProbeData::TalosContainers(containers));
            let path = ProbePath::Talos;
            let mut observation = Observation {
                target,
                path,
                kind,
                sent_at: MonotonicTime(0),
                finished_at: MonotonicTime(0),
                outcome: seen,
            };
            assert_eq!(api_server_runs(&observation), Some(runs));
            observation.outcome = ProbeOutcome::Unhealthy(defib_engine::observation::ProbeFailure::Refused);
            assert_eq!(api_server_runs(&observation), None);
        }
    }
}
