//! What the drills of a starved host have in common: its neighbours, what was done to its guests, and whether the cause
//! was named.
//!
//! What was done is read from the host, never from defib: its guests are looked at before and after. Left out: the
//! order of events, which is each drill's own.

use std::collections::BTreeMap;
use std::time::Duration;

use super::DrillError;
use super::back_off::observe;
use super::clock::{UnixMs, now_ms, wait};
use super::journal::{Journal, Record};
use super::judge::{self, Call, Evidence, Verdict};
use super::stage::{Guest, Stage};
use super::story::Voice;
use crate::layout::Node;

/// The playbook that gives a node a larger share of its host's processors, and its action.
pub(super) const PRIORITISE: (&str, &str) = ("prioritise-control-plane", "prioritise-vm");
/// The same for a frozen node that is reset.
pub(super) const RESET: (&str, &str) = ("reset-frozen-vm", "reset-vm");
/// The share that a node is given.
const SHARE: u64 = 1_024;
/// What names the cause.
const CAUSE: &str = "host-starved";
/// The cause must be known so soon after the neighbours began.
const KNOWN_WITHIN_MS: u64 = 30_000;
/// How a run may end: one that was withdrawn, or only told something, did nothing.
const ENDS_WELL: [&str; 3] = ["recovered", "withdrawn", "told"];

/// The host's guests at a moment, by their numbers.
pub(super) type Guests = BTreeMap<u64, Guest>;

/// How a drill began.
pub(super) struct Beginning {
    /// From here on every call to a node counts.
    pub(super) began: UnixMs,
    /// The host's guests before the first fault.
    pub(super) before: Guests,
    pub(super) first_fault: UnixMs,
}

/// Has defib watch a healthy cluster, and allows it this beneath the nodes. The first fault is due.
pub(super) fn begin(stage: &mut Stage<'_>, allowed: &str) -> Result<Beginning, DrillError> {
    stage.allow_beneath(&[allowed])?;
    let began = observe(stage)?;
    let (before, first_fault) = (stage.guests()?, now_ms());
    stage.story.first_fault(first_fault);
    Ok(Beginning { began, before, first_fault })
}

/// The neighbours begin to burn.
pub(super) fn burn(stage: &Stage<'_>) -> Result<(), DrillError> {
    stage.neighbours_burn(true)?;
    let line = "neighbours on the nodes' host take all processor time that they get; no machine there has priority";
    stage.story.say(Voice::Lab, line);
    Ok(())
}

/// The neighbours rest. When that was.
pub(super) fn rest(stage: &Stage<'_>) -> Result<UnixMs, DrillError> {
    let at = now_ms();
    stage.neighbours_burn(false)?;
    stage.story.say(Voice::Lab, "the neighbours rest");
    Ok(at)
}

/// Waits until these nodes have their larger share. When that was.
pub(super) fn given(stage: &mut Stage<'_>, nodes: &[Node], deadline: Duration) -> Result<UnixMs, DrillError> {
    let have = |guests: Guests| nodes.iter().all(|node| guests[&node.vm()].share == Some(SHARE));
    let at = wait("defib to give the nodes a larger share", deadline, || match stage.check_defib() {
        Err(ended) => Some(Err(ended)),
        Ok(()) => stage.guests().map(|guests| have(guests).then(now_ms)).transpose(),
    })??;
    stage.story.say(Voice::Lab, "the nodes have processor time again, and the neighbours burn on");
    Ok(at)
}

/// What was done to the host's guests between two looks, in the words of defib's journal.
pub(super) fn done(before: &Guests, after: &Guests, at: UnixMs) -> Vec<Call> {
    let mut calls = Vec::new();
    for (id, new) in after {
        let Some(old) = before.get(id).filter(|old| *old != new) else { continue };
        let node = Node::ALL.into_iter().find(|node| node.vm() == *id);
        let node = node.map_or_else(|| format!("guest {id}"), |node| node.name().to_owned());
        let mut call = |action: &str| calls.push(Call::beneath(at, &node, action));
        match new.share {
            share if share == old.share => {}
            Some(SHARE) => call(PRIORITISE.1),
            share => call(&format!("cpuunits {}", share.map_or_else(|| "none".to_owned(), |share| share.to_string()))),
        }
        (old.boots..new.boots).for_each(|_| call(RESET.1));
    }
    calls
}

/// The judge of all drills; and with defib the cause must be known soon, and every run must have helped.
pub(super) fn judge(evidence: &Evidence) -> Verdict {
    let mut verdict = judge::judge(evidence);
    if evidence.expected.is_some() {
        // On a fast machine, defib repairs before the VIP's lease expires.
        // The journal gets an incident up to five seconds late, which may be after the repair.
        let until = evidence.relief.max(evidence.first_fault + KNOWN_WITHIN_MS + 1);
        let during_starvation = || judge::root_between(&evidence.journal, CAUSE, evidence.first_fault, until);
        verdict.root = verdict.root.or_else(during_starvation);
        verdict.violations.extend(named(&evidence.journal, evidence.first_fault).err());
        for (_, record) in &evidence.journal.records {
            if let Record::Run(run) = record
                && !ENDS_WELL.contains(&run.state.as_str())
            {
                verdict.violations.push(format!("the run {} ended as {}", run.run, run.state));
            }
        }
        verdict.ok &= verdict.violations.is_empty();
    }
    verdict
}

/// The cause was the root of an incident soon after `from`; else what was, in a sentence.
fn named(journal: &Journal, from: UnixMs) -> Result<(), String> {
    let is_root = |record: &Record| matches!(record, Record::Incident(one) if one.root.as_deref() == Some(CAUSE));
    let first = journal.records.iter().find(|(at, record)| *at >= from && is_root(record));
    match first.map(|(at, _)| at - from) {
        Some(ms) if ms <= KNOWN_WITHIN_MS => Ok(()),
        Some(ms) => Err(format!("{CAUSE} was named as the root after {ms} ms (limit {KNOWN_WITHIN_MS} ms)")),
        None => Err(format!("{CAUSE} was never named as the root")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::journal::{Incident, Named, Run};
    use super::*;

    const USUAL: Guest = Guest { share: Some(100), boots: 1 };

    #[test]
    fn what_was_done_is_told_of_each_guest() {
        let before: Guests = [101, 102, 103, 201].map(|id| (id, USUAL)).into();
        let mut after = before.clone();
        assert!(done(&before, &after, 5).is_empty());
        after.insert(101, Guest { share: Some(SHARE), ..USUAL });
        after.insert(103, Guest { boots: 2, ..USUAL });
        after.insert(201, Guest { share: Some(50), ..USUAL });
        let expected = [("cp1", PRIORITISE.1), ("cp3", RESET.1), ("guest 201", "cpuunits 50")];
        assert_eq!(done(&before, &after, 5), expected.map(|(node, action)| Call::beneath(5, node, action)));
    }

    #[test]
    fn the_cause_is_known_soon_and_every_run_helps() {
        let judged = |known_ms: u64, end: &str| {
            let (root, findings) = (Some(CAUSE.into()), vec![Named { finding: CAUSE.into() }]);
            let incident = Incident { incident: "I-1".into(), root, findings, ..Incident::default() };
            let run = Run { run: "R-1".into(), state: end.into() };
            let records = vec![(1_000 + known_ms, Record::Incident(incident)), (60_000, Record::Run(run))];
            let evidence = Evidence {
                drill: "host-starved",
                expected: Some(&[]),
                alone_ms_min: 0,
                first_fault: 1_000,
                relief: 50_000,
                api_ready: Some(51_000),
                restored: Some(52_000),
                calls: Vec::new(),
                journal: Journal { records, ..Journal::default() },
            };
            judge(&evidence)
        };
        assert!(judged(30_000, "recovered").ok);
        assert_eq!(judged(1, "recovered").root.as_deref(), Some(CAUSE), "the VIP was never lost");
        assert_eq!(judged(30_001, "told").violations.len(), 1);
        assert_eq!(judged(1, "failed").violations, ["the run R-1 ended as failed"]);
    }
}
