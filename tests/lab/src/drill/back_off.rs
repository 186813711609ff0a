//! The drill `back-off`: the operational end of incident A.
//!
//! cp3 freezes whole and cp2's etcd hangs, so quorum and VIP are lost, and nothing may be done about it. Meanwhile the
//! API servers of cp1 and cp2 are killed as soon as they run, until both kubelets wait for 160 s or more between two
//! attempts. Then cp2's etcd thaws: quorum is back, and the API servers sit out a back-off whose cause is over. One
//! restart of one kubelet ends it; the cluster alone waits. Left out: judging (`judge`), and cp3, which stays frozen to
//! the end.

use std::time::Duration;

use super::DrillError;
use super::clock::{UnixMs, now_ms, wait};
use super::journal::Journal;
use super::judge::{self, Evidence, Expected, Verdict};
use super::kubelet_log::KubeletLog;
use super::probe::{Sight, Tracks};
use super::stage::{Stage, VIP_TARGET};
use super::story::Voice;
use crate::layout::{Node, Part};

/// The drill's name.
pub(super) const NAME: &str = "back-off";
const FROZEN: Node = Node::Cp3;
const HUNG: Node = Node::Cp2;
const VICTIMS: [Node; 2] = [Node::Cp1, Node::Cp2];
/// What defib should do.
const EXPECTED: [Expected; 1] =
    [Expected { action: "restart-service kubelet", nodes: &["cp1", "cp2"], relieves: false }];
/// The back-off that both kubelets must have reached: the one before the longest (10, 20, 40, 80, 160, 300 s), or the
/// longest where the lab's kubelets wait for less.
const DEPTH_S: u64 = 160;
/// The cluster alone must take at least this long, or the back-off was not what delayed it.
const ALONE_MS_MIN: u64 = 120_000;

/// Until the lab is healthy at the start, also after a heal that restarted its kubelets.
const HEALTHY_DEADLINE: Duration = Duration::from_secs(180);
/// Until defib says that it is ready.
const DEFIB_DEADLINE: Duration = Duration::from_secs(30);
/// How long defib watches a healthy cluster before the first fault: several rounds of its slowest probe.
const QUIET: Duration = Duration::from_secs(12);
/// Until nothing answers any more: the API servers' own etcd timeouts, and kube-vip's renew deadline of 10 s.
const LOST_DEADLINE: Duration = Duration::from_secs(60);
/// Until both back-offs are deep enough; about 180 s are usual.
const DEPTH_DEADLINE: Duration = Duration::from_secs(480);
/// Until the VIP serves again, with defib: half of what an API server alone takes.
const RESTORED_DEADLINE: Duration = Duration::from_secs(90);
/// The same without defib: the longest back-off, a lease, and room.
const ALONE_DEADLINE: Duration = Duration::from_secs(420);
/// Until defib has verified what it did: it watches for 20 s after the cure.
const VERIFIED_DEADLINE: Duration = Duration::from_secs(90);

/// Breaks, waits, watches; gives the verdict. Leaves the faults to be healed by the caller.
pub(super) fn perform(stage: &mut Stage<'_>) -> Result<Verdict, DrillError> {
    let story = stage.story.clone();
    let say = |line: &str| story.say(Voice::Milestone, line);
    let began = observe(stage)?;
    say("✓ the cluster is healthy. Times count from the first fault");

    let mut victims = VICTIMS.map(|node| Victim::of(stage, node));
    let first_fault = now_ms();
    story.first_fault(first_fault);
    stage.freeze(FROZEN)?;
    say(&format!("! {FROZEN} freezes: its processes and its network stop"));
    stage.hang_etcd(HUNG)?;
    say(&format!("✗ etcd on {HUNG} hangs: etcd has lost its quorum"));
    stage.probes.wait("the API servers and the VIP to be lost", LOST_DEADLINE, none_ready)?;
    say("✗ the API is down. The API servers of cp1 and cp2 now crash after each start, for about three minutes");

    let cap_s = stage.back_off_cap_s();
    let depth_s = cap_s.map_or(DEPTH_S, |cap_s| cap_s.min(DEPTH_S));
    wait("the longest back-offs but one in both kubelets' logs", DEPTH_DEADLINE, || {
        contend(stage, &mut victims, depth_s).map(|deep| deep.then_some(())).transpose()
    })??;

    let relief = now_ms();
    stage.probes.forget();
    stage.thaw_etcd(HUNG)?;
    say(&format!("! etcd on {HUNG} continues, and quorum is back. But both API servers stay in CrashLoopBackOff"));
    let deadline = if stage.with_defib() { RESTORED_DEADLINE } else { ALONE_DEADLINE };
    let next_attempt = victims.iter().filter_map(Victim::next_attempt).min();
    let (api_ready, restored) = watch_return(stage, relief, deadline);
    if restored.is_some() {
        say("✓ the API has worked at the VIP for 10 s");
    }
    await_verification(stage)?;
    stage.stop_defib();
    let evidence = Evidence {
        drill: NAME,
        expected: stage.with_defib().then_some(&EXPECTED),
        alone_ms_min: if cap_s.is_none() { ALONE_MS_MIN } else { 0 },
        first_fault,
        relief,
        api_ready,
        restored,
        calls: stage.mutating_calls(began)?,
        journal: if stage.with_defib() { Journal::read(&stage.journal())? } else { Journal::default() },
    };
    Ok(Verdict { back_off_left_ms: next_attempt.map(|at| at.saturating_sub(relief)), ..judge::judge(&evidence) })
}

/// Waits until the cluster is healthy, starts defib, and lets it see that. From when on every call to a node counts.
pub(super) fn observe(stage: &mut Stage<'_>) -> Result<UnixMs, DrillError> {
    stage.story.say(Voice::Lab, "waits until every API server and the VIP are ready");
    stage.probes.wait("every API server and the VIP to be ready", HEALTHY_DEADLINE, all_ready)?;
    let began = now_ms();
    if !stage.with_defib() {
        return Ok(began);
    }
    stage.start_defib()?;
    wait("defib's /readyz", DEFIB_DEADLINE, || match stage.check_defib() {
        Err(ended) => Some(Err(ended)),
        Ok(()) => stage.defib_is_ready().then_some(Ok(())),
    })??;
    stage.story.say(Voice::Lab, format!("defib watches the healthy cluster for {} s", QUIET.as_secs()));
    std::thread::sleep(QUIET);
    Ok(began)
}

/// A node whose API server dies young, and how deep its kubelet's back-off is.
pub(super) struct Victim {
    node: Node,
    log: KubeletLog,
    told_s: u64,
    /// When the API server was last killed.
    killed_at: Option<UnixMs>,
}

impl Victim {
    /// Counts from now on.
    pub(super) fn of(stage: &Stage<'_>, node: Node) -> Self {
        Self { node, log: KubeletLog::from_end(stage.layout.log(node, Part::Kubelet)), told_s: 0, killed_at: None }
    }

    /// When the kubelet starts the API server again by itself. Its back-off counts from the container's exit.
    fn next_attempt(&self) -> Option<UnixMs> {
        Some(self.killed_at? + self.told_s * 1_000)
    }
}

/// One round of the contention: kills what runs; true once every log tells of a back-off that is deep enough.
pub(super) fn contend(stage: &mut Stage<'_>, victims: &mut [Victim], enough_s: u64) -> Result<bool, DrillError> {
    stage.check_defib()?;
    let mut deep = true;
    for (index, victim) in victims.iter_mut().enumerate() {
        let node = victim.node;
        if stage.kill_api_server(node)? {
            victim.killed_at = Some(now_ms());
        }
        let depth_s = victim.log.deepest_s().map_err(DrillError::KubeletLog)?;
        if depth_s > victim.told_s {
            victim.told_s = depth_s;
            let line = format!("! CrashLoopBackOff on {node}: the kubelet waits {depth_s} s");
            stage.story.say(if index == 0 { Voice::Milestone } else { Voice::Lab }, line);
        }
        deep &= depth_s >= enough_s;
    }
    Ok(deep)
}

/// When an API server first was ready, and when the VIP came back to stay, if it did by the deadline.
pub(super) fn watch_return(stage: &Stage<'_>, relief: UnixMs, deadline: Duration) -> (Option<UnixMs>, Option<UnixMs>) {
    // A VIP that came back at the last moment still needs its ten seconds.
    let seen =
        stage.probes.wait("the VIP to serve again, and to go on", deadline + Duration::from_secs(11), |tracks| {
            tracks.get(VIP_TARGET).and_then(|track| track.steady.restored())
        });
    let last = relief + u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX);
    let restored = match seen {
        Ok(at) if at <= last => Some(at),
        Ok(_) => None,
        Err(late) => {
            stage.story.say(Voice::Lab, format!("gives up: {late}"));
            None
        }
    };
    let ready = |tracks: &Tracks| Node::ALL.iter().filter_map(|node| tracks.get(node.name())?.first_good).min();
    (stage.probes.look(ready), restored)
}

/// defib goes on until it has verified what it did; that it has not is told, and seen in the outcomes.
pub(super) fn await_verification(stage: &mut Stage<'_>) -> Result<(), DrillError> {
    if !stage.with_defib() {
        return Ok(());
    }
    let path = stage.journal();
    let settled = wait("defib to have verified what it did", VERIFIED_DEADLINE, || match stage.check_defib() {
        Err(ended) => Some(Err(ended)),
        Ok(()) => Journal::read(&path)
            .map(|journal| journal.is_settled(judge::SUBJECT).then_some(()))
            .map_err(Into::into)
            .transpose(),
    });
    match settled {
        Ok(done) => done,
        Err(late) => {
            stage.story.say(Voice::Lab, format!("goes on: {late}"));
            Ok(())
        }
    }
}

/// Every API server and the VIP are ready.
pub(super) fn all_ready(tracks: &Tracks) -> Option<()> {
    (tracks.len() == 4 && tracks.values().all(|track| track.sight == Some(Sight::Ready))).then_some(())
}

fn none_ready(tracks: &Tracks) -> Option<()> {
    tracks.values().all(|track| track.sight != Some(Sight::Ready)).then_some(())
}
