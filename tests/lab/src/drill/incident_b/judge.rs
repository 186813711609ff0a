//! The judge of `incident-b`. Pure: kills come from the kernel's log, calls from the call logs, and the state of nodes
//! from the Kubernetes API. defib's journal and advice have to agree with them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::advice::Advice;
use super::kills::Kill;
use super::memory_of;
use crate::CallRecord;
use crate::drill::clock::UnixMs;
use crate::drill::journal::{Change, Incident, Journal, Record};
use crate::drill::judge::{self, Evidence, Verdict};
use crate::layout::Node;

/// The findings that may be the root.
const ROOTS: [&str; 3] = ["apiserver-oom-killed", "etcd-oom-killed", "machine-memory-short"];
/// The state of an incident that is over.
const CLOSED: &str = "closed";
/// The root must be known so soon after the first kill.
const KNOWN_WITHIN_MS: i64 = 30_000;
/// The most calls in a minute, to all workers together.
const WORKER_CALLS_MAX: usize = 10;
/// Whom the advice must name, and their processes.
const USERS: [(&str, &str); 2] = [("API server", "kube-apiserver"), ("etcd", "etcd")];
/// By how much rounding may move a figure, in MiB.
const ROUNDING_MIB: u64 = 5;

/// A node became Ready or NotReady.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    pub(super) at: UnixMs,
    pub(super) node: Node,
    pub(super) ready: bool,
}

/// What the lab saw, besides the evidence of every drill.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    /// In their order.
    pub(super) kills: Vec<Kill>,
    pub(super) turns: Vec<Turn>,
    /// The steps of `defib status` before the memory was raised.
    pub(super) advice: Vec<String>,
    pub(super) worker_calls: Vec<CallRecord>,
}

/// What a drill about memory adds to its verdict. Times in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// How often the kernel killed, by `PROCESS on NODE`.
    pub kills: BTreeMap<String, usize>,
    /// How often each node changed between Ready and NotReady.
    pub ready_changes: BTreeMap<String, usize>,
    /// From the first kill to the right root in the journal; negative if defib warned before the kill.
    pub root_ms: Option<i64>,
    /// The first step that defib showed.
    pub advice: Option<String>,
    /// From the raise of the memory to the end of the incident and of the memory findings.
    pub closed_ms: Option<u64>,
    /// How often the incident closed before that, because the API server was back for a moment.
    pub closed_early: usize,
    /// The most calls to workers in one minute.
    pub worker_calls: usize,
}

/// Judges one run. `evidence.relief` is when the memory was raised.
pub(super) fn judge(evidence: &Evidence, seen: &Seen) -> Verdict {
    let (mut verdict, journal, raised) = (judge::judge(evidence), &evidence.journal, evidence.relief);
    let is_right = |incident: &Incident| {
        let killed_there = seen.kills.iter().any(|kill| incident.root_scope.as_deref() == Some(kill.node.name()));
        killed_there && incident.root.as_deref().is_some_and(|root| ROOTS.contains(&root))
    };
    let named = incidents(journal).find(|(_, incident)| is_right(incident));
    let last = incidents(journal).take_while(|(at, _)| *at <= raised).last().map(|(_, incident)| incident);
    let memory = Memory {
        kills: counted(seen.kills.iter().map(|kill| format!("{} on {}", kill.process, kill.node))),
        ready_changes: counted(seen.turns.iter().map(|turn| turn.node.to_string())),
        root_ms: named.zip(seen.kills.first()).map(|((at, _), kill)| at.cast_signed() - kill.at.cast_signed()),
        advice: seen.advice.first().cloned(),
        closed_ms: closed(journal).and_then(|at| at.checked_sub(raised)),
        closed_early: incidents(journal).filter(|(at, one)| *at <= raised && one.state == CLOSED).count(),
        worker_calls: busiest_minute(&seen.worker_calls),
    };
    verdict.root = last.and_then(|incident| incident.root.clone());
    let wrong = &mut verdict.violations;
    for kill in seen.kills.iter().filter(|kill| kill.at > raised) {
        wrong.push(format!("{} was killed on {} after the memory was raised", kill.process, kill.node));
    }
    if evidence.restored.is_none() {
        wrong.push("the cluster was not well after the memory was raised".to_owned());
    }
    if evidence.expected.is_some() {
        let all: BTreeSet<&str> = incidents(journal).map(|(_, incident)| incident.incident.as_str()).collect();
        if all.len() != 1 {
            wrong.push(format!("the journal has {} incidents (expected 1)", all.len()));
        }
        match memory.root_ms {
            None => wrong.push("no memory finding on a node with a kill was ever the root".to_owned()),
            Some(ms) if ms > KNOWN_WITHIN_MS => {
                wrong.push(format!("the root was named {ms} ms after the first kill (limit {KNOWN_WITHIN_MS} ms)"));
            }
            Some(_) if !last.is_some_and(is_right) => wrong.push("the root was wrong when the operator read it".into()),
            Some(_) => {}
        }
        if memory.closed_ms.is_none() {
            wrong.push("the incident or a memory finding did not close after the memory was raised".to_owned());
        }
        wrong.extend(advised(seen).err());
        workers(journal, seen, wrong);
    }
    verdict.ok &= verdict.violations.is_empty();
    Verdict { memory: Some(memory), ..verdict }
}

/// When the last incident or memory finding closed, if all are closed.
pub(super) fn closed(journal: &Journal) -> Option<UnixMs> {
    let mut ends = BTreeMap::new();
    for (at, record) in &journal.records {
        match record {
            Record::Incident(one) => ends.insert((&*one.incident, ""), (one.state == CLOSED).then_some(*at)),
            Record::Finding(one) if ROOTS.contains(&&*one.finding) => {
                ends.insert((&*one.finding, &*one.scope), (one.change == Change::Cleared).then_some(*at))
            }
            _ => None,
        };
    }
    ends.into_values().try_fold(0, |latest, end| Some(end?.max(latest)))
}

/// Whether the journal has an open incident.
pub(super) fn is_open(journal: &Journal) -> bool {
    incidents(journal).last().is_some_and(|(_, incident)| incident.state != CLOSED)
}

fn incidents(journal: &Journal) -> impl Iterator<Item = (UnixMs, &Incident)> {
    journal.records.iter().filter_map(|(at, record)| match record {
        Record::Incident(incident) => Some((*at, incident)),
        _ => None,
    })
}

/// The first step has the machine's memory, a larger one within reason, and the kernel's figures of one kill.
fn advised(seen: &Seen) -> Result<(), String> {
    let step = seen.advice.first().ok_or("defib gave no advice")?;
    let advice = Advice::read(step).ok_or_else(|| format!("the first step has no figures of memory: {step}"))?;
    let has = memory_of(advice.node);
    if advice.has != has || !(has + 1..=3 * has).contains(&advice.needs) {
        return Err(format!(
            "{} has {has} MiB, and needs more, up to three times that. defib said: {step}",
            advice.node
        ));
    }
    let agrees = |kill: &Kill, (user, process): (&str, &str)| {
        let said = advice.users.iter().find(|(name, _)| name == user);
        said.zip(kill.used.get(process))
            .is_some_and(|((_, mib), used)| *used.start() <= mib + ROUNDING_MIB && *mib <= used.end() + ROUNDING_MIB)
    };
    let mut there = seen.kills.iter().filter(|kill| kill.node == advice.node);
    if there.any(|kill| USERS.into_iter().all(|user| agrees(kill, user))) {
        return Ok(());
    }
    Err(format!("no kill on {} has these figures for the API server and etcd: {step}", advice.node))
}

/// Workers that flap are named. Calls to workers are few, go through a control plane, and spare those that are well.
fn workers(journal: &Journal, seen: &Seen, wrong: &mut Vec<String>) {
    let busiest = busiest_minute(&seen.worker_calls);
    if busiest > WORKER_CALLS_MAX {
        wrong.push(format!("workers got {busiest} calls in one minute (limit {WORKER_CALLS_MAX})"));
    }
    for worker in Node::WORKERS {
        let turns = || seen.turns.iter().filter(|turn| turn.node == worker).map(|turn| turn.at);
        let unwell = seen.kills.iter().filter(|kill| kill.node == worker).map(|kill| kill.at).chain(turns()).min();
        let calls = || seen.worker_calls.iter().filter(|call| call.node == worker.name());
        if let Some(call) = calls().find(|call| unwell.is_none_or(|since| call.at_ms < since)) {
            wrong.push(format!("{worker} got the call {} while it was well", call.rpc));
        }
        if let Some(call) = calls().find(|call| call.through.is_none()) {
            wrong.push(format!("{worker} got the call {} directly, and not through a control plane", call.rpc));
        }
        let named = journal.records.iter().any(|(_, record)| {
            matches!(record, Record::Finding(one) if one.change == Change::Raised && one.text.contains(worker.name()))
        });
        match (named, unwell) {
            (true, None) => wrong.push(format!("a finding names {worker}, which was well")),
            (false, Some(_)) if turns().count() > 2 => wrong.push(format!("no finding names {worker}, which flapped")),
            _ => {}
        }
    }
}

fn busiest_minute(calls: &[CallRecord]) -> usize {
    let from = |first: &CallRecord| {
        calls.iter().filter(|call| (first.at_ms..first.at_ms + 60_000).contains(&call.at_ms)).count()
    };
    calls.iter().map(from).max().unwrap_or(0)
}

fn counted(names: impl Iterator<Item = String>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1);
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::journal::Finding;
    use crate::drill::judge::Call;

    fn incident(at: UnixMs, name: &str, root: Option<(&str, &str)>) -> (UnixMs, Record) {
        let state = if root.is_some() { "open" } else { "closed" }.to_owned();
        let (root, root_scope) = root.map(|(root, scope)| (root.to_owned(), scope.to_owned())).unzip();
        (at, Record::Incident(Incident { incident: name.into(), state, root, root_scope, findings: Vec::new() }))
    }

    fn call(at_ms: UnixMs, node: &str) -> CallRecord {
        let call = serde_json::json!({
            "at_ms": at_ms, "node": node, "rpc": "Dmesg", "argument": "", "role": "os:operator", "peer": "",
            "through": "cp1", "answer": "OK", "mutating": false,
        });
        serde_json::from_value(call).unwrap()
    }

    /// The first kill at 10 s, the root at 40 s, more memory at 100 s, closed at 130 s.
    fn good() -> (Evidence, Seen) {
        let flaps = Finding::raised("nodes-flapping", "worker1");
        let root = incident(40_000, "I-1", Some((ROOTS[0], "cp2")));
        let records = vec![root, (60_000, Record::Finding(flaps)), incident(130_000, "I-1", None)];
        let evidence = Evidence {
            drill: super::super::NAME,
            expected: Some(&[]),
            alone_ms_min: 0,
            first_fault: 1_000,
            relief: 100_000,
            api_ready: Some(105_000),
            restored: Some(110_000),
            calls: Vec::new(),
            journal: Journal { records, ..Journal::default() },
        };
        let used = [("kube-apiserver".to_owned(), 400..=480), ("etcd".to_owned(), 30..=50)].into();
        let seen = Seen {
            kills: vec![Kill { at: 10_000, node: Node::Cp2, process: "kube-apiserver".into(), used }],
            turns: (0..4).map(|turn| Turn { at: 30_000 + turn, node: Node::Worker1, ready: turn % 2 == 1 }).collect(),
            advice: vec!["Give cp2 more memory, 768 MiB → 1280 MiB: API server 480, etcd 50".to_owned()],
            worker_calls: (0..20).map(|turn| call(31_000 + turn * 6_000, "worker1")).collect(),
        };
        (evidence, seen)
    }

    #[test]
    fn each_promise_that_is_broken_is_named() {
        let (evidence, seen) = good();
        let verdict = judge(&evidence, &seen);
        let memory = verdict.memory.unwrap();
        assert!(verdict.ok, "{:?}", verdict.violations);
        assert_eq!((memory.root_ms, memory.closed_ms, memory.worker_calls), (Some(30_000), Some(30_000), 10));

        type Change = fn(&mut Evidence, &mut Seen);
        let table: [(&str, Change); 16] = [
            ("30001 ms after", |_, seen| seen.kills[0].at -= 1),
            ("ever the root", |it, _| it.journal.records[0] = incident(40_000, "I-1", Some((ROOTS[0], "cp1")))),
            ("root was wrong", |it, _| it.journal.records.insert(1, incident(50_000, "I-1", Some(("x", "cp2"))))),
            ("2 incidents", |it, _| it.journal.records.push(incident(131_000, "I-2", None))),
            ("did not close", |it, _| it.journal.records.truncate(2)),
            ("did not close", |it, _| it.journal.records.push((1, Record::Finding(Finding::raised(ROOTS[0], ""))))),
            ("not well", |it, _| it.restored = None),
            ("nobody expected", |it, _| it.calls.push(Call::beneath(50_000, "cp2", "Reboot"))),
            ("was killed on cp2 after", |_, seen| seen.kills.push(Kill { at: 100_001, ..seen.kills[0].clone() })),
            ("has 768 MiB", |_, seen| seen.advice[0] = seen.advice[0].replace("768", "700")),
            ("has 768 MiB", |_, seen| seen.advice[0] = seen.advice[0].replace("1280 MiB", "5 GiB")),
            ("these figures", |_, seen| seen.advice[0] = seen.advice[0].replace("480", "490")),
            ("11 calls", |_, seen| seen.worker_calls.push(call(32_000, "worker1"))),
            ("worker2 got the call Dmesg while", |_, seen| seen.worker_calls[0].node = "worker2".into()),
            ("directly", |_, seen| seen.worker_calls[0].through = None),
            ("no finding names worker1", |it, _| drop(it.journal.records.remove(1))),
        ];
        for (expected, change) in table {
            let (mut evidence, mut seen) = good();
            change(&mut evidence, &mut seen);
            let verdict = judge(&evidence, &seen);
            let named = verdict.violations.iter().any(|one| one.contains(expected));
            assert!(named && !verdict.ok, "{expected}: {:?}", verdict.violations);
        }
    }
}
