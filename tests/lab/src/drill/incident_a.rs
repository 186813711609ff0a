//! The drill `incident-a`: the outage of 2026-02, from its cause to the last machine.
//!
//! Neighbours on the nodes' host take all processor time that they get. etcd loses its quorum and the VIP is lost; then
//! cp3 freezes, and the API servers of cp1 and cp2 die young until their kubelets wait long. defib names the cause, and
//! may not end it, as where an operator first hears of it. Then the operator does what defib advises: allows it to give
//! the nodes that still run a larger share of their host, and limits the neighbours. The cause is over, and the API
//! servers sit out their back-off, unless somebody restarts a kubelet. The frozen machine stays frozen, unless somebody
//! resets it. The cluster alone has nobody for either.
//!
//! Left out: a larger share that is allowed from the beginning, which lets nothing of this happen (`host_starved`); and
//! neighbours that burn on. An API server that starts beside them takes 12 to 15 s on this host of one processor, with
//! the larger share, where it needs 4 s alone.

use std::time::Duration;

use super::DrillError;
use super::back_off::{Victim, await_verification, contend, watch_return};
use super::beneath::{self, Beginning, Guests, PRIORITISE, RESET};
use super::clock::{UnixMs, now_ms, wait};
use super::journal::{Journal, Record};
use super::judge::{Call, Evidence, Expected, Verdict};
use super::probe::{Sight, Tracks};
use super::stage::{Stage, VIP_TARGET};
use super::story::Voice;
use crate::layout::Node;

/// The drill's name.
pub(super) const NAME: &str = "incident-a";
const FROZEN: Node = Node::Cp3;
const VICTIMS: [Node; 2] = [Node::Cp1, Node::Cp2];
/// What defib should do. The frozen machine gets no larger share, for it does not wait for a processor.
const EXPECTED: [Expected; 4] = [
    Expected { action: PRIORITISE.1, nodes: &["cp1"], relieves: true },
    Expected { action: PRIORITISE.1, nodes: &["cp2"], relieves: true },
    Expected { action: "restart-service kubelet", nodes: &["cp1", "cp2"], relieves: false },
    Expected { action: RESET.1, nodes: &["cp3"], relieves: false },
];
/// The back-off that both kubelets must have reached: the first of which 45 s are left when the contention ends, and
/// for less defib restarts no kubelet.
const DEPTH_S: u64 = 80;
/// The cluster alone must take at least this long, or the back-off was not what delayed it. One kubelet has waited for
/// a while when the other one begins.
const ALONE_MS_MIN: u64 = 20_000;

/// People are sent to an API server that is ready so soon where the VIP is not back yet.
const ROUTED_WITHIN_MS: u64 = 2_000;

/// Until the starvation has taken the VIP.
const LOST_DEADLINE: Duration = Duration::from_secs(120);
/// How long one machine is starved before it freezes.
const FREEZES_AFTER: Duration = Duration::from_secs(30);
/// Until both back-offs are deep enough: a starved machine starts containers slowly.
const DEPTH_DEADLINE: Duration = Duration::from_secs(300);
/// Until defib has raised the shares, once it may.
const GIVEN_DEADLINE: Duration = Duration::from_secs(60);
/// Until the VIP serves again, with defib.
const RESTORED_DEADLINE: Duration = Duration::from_secs(90);
/// The same without defib.
const ALONE_DEADLINE: Duration = Duration::from_secs(240);
/// Until the frozen machine is reset: it must have been silent for three minutes, the reset is announced a minute
/// before, and no node may have booted within five minutes.
const RESET_DEADLINE: Duration = Duration::from_secs(420);
/// Until its API server is ready after that.
const MEMBER_DEADLINE: Duration = Duration::from_secs(120);

/// Plays it and judges it. Leaves the faults to be healed by the caller.
pub(super) fn perform(stage: &mut Stage<'_>) -> Result<Verdict, DrillError> {
    let Beginning { began, before, first_fault } = beneath::begin(stage, RESET.0)?;
    starve(stage)?;
    let deadline = if stage.with_defib() { RESTORED_DEADLINE } else { ALONE_DEADLINE };
    let mut calls = Vec::new();
    if stage.with_defib() {
        let given = allow(stage)?;
        calls = beneath::done(&before, &stage.guests()?, given);
    }
    let relief = beneath::rest(stage)?;
    stage.probes.forget();
    let (api_ready, restored) = watch_return(stage, relief, deadline);
    let member_back = if stage.with_defib() { await_member(stage, &mut calls)? } else { None };
    await_verification(stage)?;
    stage.stop_defib();
    calls.extend(stage.mutating_calls(began)?);
    calls.sort_by_key(|call| call.at);
    let evidence = Evidence {
        drill: NAME,
        expected: stage.with_defib().then_some(&EXPECTED),
        alone_ms_min: ALONE_MS_MIN,
        first_fault,
        relief,
        api_ready,
        restored,
        calls,
        journal: if stage.with_defib() { Journal::read(&stage.journal())? } else { Journal::default() },
    };
    Ok(judge(&evidence, member_back))
}

/// The neighbours burn until nothing serves, one machine is frozen, and the API servers of the others wait in back-off.
fn starve(stage: &mut Stage<'_>) -> Result<(), DrillError> {
    let mut victims = VICTIMS.map(|node| Victim::of(stage, node));
    beneath::burn(stage)?;
    let lost = |tracks: &Tracks| tracks.get(VIP_TARGET)?.steady.began().is_none().then_some(());
    stage.probes.wait("the VIP to be lost", LOST_DEADLINE, lost)?;
    stage.story.say(Voice::Lab, "the VIP is lost; from here on the API servers of cp1 and cp2 die young");
    let deep = |stage: &mut Stage<'_>, victims: &mut [Victim]| {
        contend(stage, victims, DEPTH_S).map(|deep| deep.then_some(())).transpose()
    };
    // That they are not deep so soon is as it should be.
    if let Ok(ended) = wait("a machine to freeze", FREEZES_AFTER, || deep(stage, &mut victims)) {
        ended?;
    }
    stage.hang(FROZEN)?;
    stage.story.say(Voice::Lab, format!("{FROZEN} freezes: its kernel takes connections, and no process answers"));
    wait("long back-offs in both kubelets' logs", DEPTH_DEADLINE, || deep(stage, &mut victims))?
}

/// An operator allows defib to raise the shares, while the neighbours burn on. When the nodes that still run had
/// theirs.
fn allow(stage: &mut Stage<'_>) -> Result<UnixMs, DrillError> {
    stage.story.say(Voice::Lab, format!("an operator has read defib's advice, and allows {}", PRIORITISE.0));
    stage.allow_beneath(&[PRIORITISE.0, RESET.0])?;
    stage.reload_defib();
    beneath::given(stage, &VICTIMS, GIVEN_DEADLINE)
}

/// Waits until the frozen machine is reset, and adds what was done. When its API server was ready again, if it was.
fn await_member(stage: &mut Stage<'_>, calls: &mut Vec<Call>) -> Result<Option<UnixMs>, DrillError> {
    let before = stage.guests()?;
    let booted = |guests: Guests| guests[&FROZEN.vm()].boots > before[&FROZEN.vm()].boots;
    let reset = wait("defib to reset the frozen machine", RESET_DEADLINE, || match stage.check_defib() {
        Err(ended) => Some(Err(ended)),
        Ok(()) => stage.guests().map(|guests| booted(guests).then(now_ms)).transpose(),
    });
    let at = match reset {
        Ok(at) => at?,
        Err(late) => {
            stage.story.say(Voice::Lab, format!("gives up: {late}"));
            return Ok(None);
        }
    };
    stage.story.say(Voice::Lab, format!("{FROZEN} is reset, and boots"));
    calls.extend(beneath::done(&before, &stage.guests()?, at));
    let ready = |tracks: &Tracks| {
        let track = tracks.get(FROZEN.name())?;
        track.first_good.filter(|_| track.sight == Some(Sight::Ready))
    };
    Ok(stage.probes.wait("the API server of the machine that was frozen", MEMBER_DEADLINE, ready).ok())
}

/// What is this drill's own: defib said what it might not do, people had a way past the VIP, and the frozen machine is
/// back.
fn judge(evidence: &Evidence, member_back: Option<UnixMs>) -> Verdict {
    let mut verdict = beneath::judge(evidence);
    if evidence.expected.is_none() {
        return verdict;
    }
    let advised = |(at, record): &(UnixMs, Record)| {
        let Record::Hold(hold) = record else { return false };
        *at < evidence.relief && hold.playbook.as_deref() == Some(PRIORITISE.0) && hold.check == "authority"
    };
    if !evidence.journal.records.iter().any(advised) {
        verdict.violations.push(format!("defib did not say that {} was not allowed", PRIORITISE.0));
    }
    let direct = |(at, record): &(UnixMs, Record)| {
        *at >= evidence.relief && matches!(record, Record::Route(route) if route.direct)
    };
    let without_vip = evidence.restored.zip(evidence.api_ready).map(|(vip, api)| vip.saturating_sub(api));
    if without_vip.is_some_and(|ms| ms > ROUTED_WITHIN_MS) && !evidence.journal.records.iter().any(direct) {
        verdict.violations.push("defib did not route past the VIP though an API server was ready".to_owned());
    }
    if member_back.is_none() {
        verdict.violations.push(format!("{FROZEN} does not serve again"));
    }
    verdict.ok &= verdict.violations.is_empty();
    verdict
}

#[cfg(test)]
mod tests {
    use super::super::journal::{Change, Hold, Incident, Intent};
    use super::*;

    /// Starved at 1 s, relieved at 100 s, restarted at 102 s, reset at 280 s.
    fn whole() -> Evidence {
        let acts = [
            (95_000, "cp1", PRIORITISE.1),
            (100_000, "cp2", PRIORITISE.1),
            (102_000, "cp2", "restart-service kubelet"),
            (280_000, "cp3", RESET.1),
        ];
        let intent = |(at, node, action): (UnixMs, &str, &str)| Intent {
            action: action.into(),
            node: node.into(),
            reserved_at: at - 100,
            outcome: Some("done".into()),
        };
        let hold = Hold {
            playbook: Some(PRIORITISE.0.into()),
            node: Some("cp1".into()),
            check: "authority".into(),
            text: String::new(),
            change: Change::Raised,
        };
        let incident = Incident { incident: "I-1".into(), root: Some("host-starved".into()), ..Incident::default() };
        Evidence {
            drill: NAME,
            expected: Some(&EXPECTED),
            alone_ms_min: ALONE_MS_MIN,
            first_fault: 1_000,
            relief: 100_000,
            api_ready: Some(107_000),
            restored: Some(108_000),
            calls: acts.map(|(at, node, action)| Call::beneath(at, node, action)).into(),
            journal: Journal {
                intents: acts.map(intent).into(),
                records: vec![(20_000, Record::Incident(incident)), (25_000, Record::Hold(hold))],
            },
        }
    }

    #[test]
    fn each_action_is_expected_on_its_own_node_and_the_frozen_machine_returns() {
        let good = judge(&whole(), Some(310_000));
        assert!(good.ok, "{:?}", good.violations);
        assert_eq!((good.acted_ms, good.api_ready_ms, good.actions.len()), (Some(2_000), Some(7_000), 4));
        assert_eq!(judge(&whole(), None).violations, ["cp3 does not serve again"]);

        for (act, node) in [(0, "cp3"), (2, "cp3"), (3, "cp1")] {
            let mut wrong = whole();
            wrong.calls[act].node = node.into();
            wrong.journal.intents[act].node = node.into();
            assert!(!judge(&wrong, Some(310_000)).ok, "{act} on {node}");
        }
        for act in 0..4 {
            let mut less = whole();
            less.calls.remove(act);
            less.journal.intents.remove(act);
            assert!(!judge(&less, Some(310_000)).ok, "without {act}");
        }
        let late = Evidence { restored: Some(109_001), ..whole() };
        assert_eq!(judge(&late, Some(310_000)).violations.len(), 1, "nobody was sent past the VIP");
        let mut silent = whole();
        silent.journal.records.truncate(1);
        assert_eq!(judge(&silent, Some(310_000)).violations.len(), 2, "neither advice nor any hold");
    }

    #[test]
    fn alone_it_waits_and_nobody_acts() {
        let alone = Evidence { expected: None, calls: Vec::new(), journal: Journal::default(), ..whole() };
        assert_eq!(judge(&alone, None).violations.len(), 1, "7 s prove nothing");
        assert!(judge(&Evidence { api_ready: Some(160_000), restored: Some(161_000), ..alone }, None).ok);
    }
}
