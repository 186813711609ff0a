//! Evaluates the OOM drill. Pure: kills come from the kernel log, calls from the Talos call logs, and node states from
//! the Kubernetes API. defib's journal and advice must agree with them.
//!
//! The drill is a scripted outage in the lab: the nodes have too little memory, and later get more.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::initial_memory_mib;
use super::memory_advice::ParsedMemoryAdvice;
use super::oom_kills::OomKill;
use crate::TalosCallRecord;
use crate::drill::clock::UnixMs;
use crate::drill::journal::{DrillIncident, DrillJournal, DrillJournalRecord, RaisedOrCleared};
use crate::drill::verdict::{self, DrillEvaluationInput, DrillVerdict};
use crate::layout::LabNode;

const ACCEPTED_ROOT_CAUSES: [&str; 3] = ["apiserver-oom-killed", "etcd-oom-killed", "machine-memory-short"];
/// The state of an incident that is over.
const CLOSED: &str = "closed";
/// The root cause must be named within this time after the first kill.
const ROOT_CAUSE_TIMEOUT_MS: i64 = 30_000;
/// The most calls in a minute, to all workers together.
const MAX_WORKER_CALLS_PER_MINUTE: usize = 10;
/// The components that the advice must name, and their processes.
const ADVICE_COMPONENTS_AND_PROCESSES: [(&str, &str); 2] = [("API server", "kube-apiserver"), ("etcd", "etcd")];
/// The rounding tolerance, in MiB.
const ROUNDING_MIB: u64 = 5;

/// A node became Ready or NotReady.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeReadinessChange {
    pub(super) at: UnixMs,
    pub(super) node: LabNode,
    pub(super) is_ready: bool,
}

/// What the lab observed in addition to the evidence of every drill.
#[derive(Clone, Debug)]
pub(super) struct OomDrillObservations {
    /// In chronological order.
    pub(super) oom_kills: Vec<OomKill>,
    pub(super) readiness_changes: Vec<NodeReadinessChange>,
    /// The steps that `defib status` suggested before the memory was raised.
    pub(super) advice_steps: Vec<String>,
    pub(super) worker_talos_calls: Vec<TalosCallRecord>,
}

/// What a drill about memory adds to its verdict. Times in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OomDrillVerdict {
    /// The number of OOM kills, keyed by `PROCESS on NODE`.
    #[serde(rename = "kills")]
    pub oom_kill_counts: BTreeMap<String, usize>,
    /// How often each node changed between Ready and NotReady.
    #[serde(rename = "ready_changes")]
    pub readiness_change_counts: BTreeMap<String, usize>,
    /// From the first kill to the correct root cause in the journal; negative if defib warned before the kill.
    #[serde(rename = "root_ms")]
    pub time_to_root_cause_ms: Option<i64>,
    /// The first step that defib showed.
    #[serde(rename = "advice")]
    pub first_advice_step: Option<String>,
    /// From adding memory until the incident and the memory findings have closed.
    #[serde(rename = "closed_ms")]
    pub time_to_incident_close_ms: Option<u64>,
    /// How often the incident closed before that, because the API server was back for a moment.
    #[serde(rename = "closed_early")]
    pub premature_incident_close_count: usize,
    /// The most calls to workers in one minute.
    #[serde(rename = "worker_calls")]
    pub max_worker_calls_per_minute: usize,
}

/// Evaluates one run. `input.fault_ended_at` is when the memory was raised.
pub(super) fn evaluate_oom_drill(input: &DrillEvaluationInput, observed: &OomDrillObservations) -> DrillVerdict {
    let mut verdict = verdict::evaluate_drill(input);
    let journal = &input.journal;
    let memory_raised_at = input.fault_ended_at;
    let has_correct_root_cause = |incident: &DrillIncident| {
        let has_kill_on_root_cause_node = observed
            .oom_kills
            .iter()
            .any(|kill| incident.root_cause_node_or_cluster.as_deref() == Some(kill.node.name()));
        has_kill_on_root_cause_node
            && incident.root_cause.as_deref().is_some_and(|root_cause| ACCEPTED_ROOT_CAUSES.contains(&root_cause))
    };
    let first_correct = incidents(journal).find(|(_, incident)| has_correct_root_cause(incident));
    let last = incidents(journal).take_while(|(at, _)| *at <= memory_raised_at).last().map(|(_, incident)| incident);
    let oom_verdict = OomDrillVerdict {
        oom_kill_counts: count_by_name(
            observed.oom_kills.iter().map(|kill| format!("{} on {}", kill.process, kill.node)),
        ),
        readiness_change_counts: count_by_name(observed.readiness_changes.iter().map(|change| change.node.to_string())),
        time_to_root_cause_ms: first_correct
            .zip(observed.oom_kills.first())
            .map(|((at, _), kill)| at.cast_signed() - kill.killed_at.cast_signed()),
        first_advice_step: observed.advice_steps.first().cloned(),
        time_to_incident_close_ms: all_incidents_closed_at(journal).and_then(|at| at.checked_sub(memory_raised_at)),
        premature_incident_close_count: incidents(journal)
            .filter(|(at, incident)| *at <= memory_raised_at && incident.state == CLOSED)
            .count(),
        max_worker_calls_per_minute: max_calls_per_minute(&observed.worker_talos_calls),
    };
    verdict.root_cause = last.and_then(|incident| incident.root_cause.clone());
    let violations = &mut verdict.violations;
    for kill in observed.oom_kills.iter().filter(|kill| kill.killed_at > memory_raised_at) {
        violations.push(format!("{} was killed on {} after the memory was raised", kill.process, kill.node));
    }
    if input.vip_restored_at.is_none() {
        violations.push("the cluster was unhealthy after the memory was raised".to_owned());
    }
    if input.was_defib_running() {
        let incident_ids: BTreeSet<&str> =
            incidents(journal).map(|(_, incident)| incident.incident_id.as_str()).collect();
        if incident_ids.len() != 1 {
            violations.push(format!("the journal has {} incidents (expected 1)", incident_ids.len()));
        }
        match oom_verdict.time_to_root_cause_ms {
            None => violations.push("no memory finding on a node with a kill was ever the root".to_owned()),
            Some(ms) if ms > ROOT_CAUSE_TIMEOUT_MS => {
                violations.push(format!(
                    "the root cause was identified {ms} ms after the first kill (limit {ROOT_CAUSE_TIMEOUT_MS} ms)"
                ));
            }
            Some(_) if !last.is_some_and(has_correct_root_cause) => {
                violations.push("the root was wrong when the operator read it".into())
            }
            Some(_) => {}
        }
        if oom_verdict.time_to_incident_close_ms.is_none() {
            violations.push("the incident or a memory finding did not close after the memory was raised".to_owned());
        }
        violations.extend(check_advice(observed).err());
        check_workers(journal, observed, violations);
    }
    verdict.has_passed &= verdict.violations.is_empty();
    DrillVerdict { oom_drill_verdict: Some(oom_verdict), ..verdict }
}

/// When the last incident or memory finding closed, if all are closed.
pub(super) fn all_incidents_closed_at(journal: &DrillJournal) -> Option<UnixMs> {
    let mut ends = BTreeMap::new();
    for (at, record) in &journal.records {
        match record {
            DrillJournalRecord::Incident(incident) => {
                ends.insert((&*incident.incident_id, ""), (incident.state == CLOSED).then_some(*at))
            }
            DrillJournalRecord::Finding(finding) if ACCEPTED_ROOT_CAUSES.contains(&&*finding.finding_name) => ends
                .insert(
                    (&*finding.finding_name, &*finding.scope),
                    (finding.change == RaisedOrCleared::Cleared).then_some(*at),
                ),
            _ => None,
        };
    }
    ends.into_values().try_fold(0, |latest, end| Some(end?.max(latest)))
}

/// Whether the journal has an open incident.
pub(super) fn has_open_incident(journal: &DrillJournal) -> bool {
    incidents(journal).last().is_some_and(|(_, incident)| incident.state != CLOSED)
}

fn incidents(journal: &DrillJournal) -> impl Iterator<Item = (UnixMs, &DrillIncident)> {
    journal.records.iter().filter_map(|(at, record)| match record {
        DrillJournalRecord::Incident(incident) => Some((*at, incident)),
        _ => None,
    })
}

/// Checks that the first step has the machine's memory, a plausible larger amount, and the kernel's numbers for one
/// kill.
fn check_advice(observed: &OomDrillObservations) -> Result<(), String> {
    let step = observed.advice_steps.first().ok_or("defib gave no advice")?;
    let advice =
        ParsedMemoryAdvice::parse(step).ok_or_else(|| format!("the first step has no memory sizes: {step}"))?;
    let current_mib = initial_memory_mib(advice.node);
    if advice.current_mib != current_mib || !(current_mib + 1..=3 * current_mib).contains(&advice.advised_mib) {
        return Err(format!(
            "{} has {current_mib} MiB, and needs more, up to three times that. defib said: {step}",
            advice.node
        ));
    }
    let agrees = |kill: &OomKill, component: &str, process: &str| {
        let reported = advice.usage_mib_by_component.iter().find(|(name, _)| name == component);
        reported.zip(kill.rss_mib_by_process.get(process)).is_some_and(|((_, mib), rss_mib)| {
            *rss_mib.start() <= mib + ROUNDING_MIB && *mib <= rss_mib.end() + ROUNDING_MIB
        })
    };
    let mut node_kills = observed.oom_kills.iter().filter(|kill| kill.node == advice.node);
    if node_kills.any(|kill| {
        ADVICE_COMPONENTS_AND_PROCESSES.into_iter().all(|(component, process)| agrees(kill, component, process))
    }) {
        return Ok(());
    }
    Err(format!("no kill on {} has these figures for the API server and etcd: {step}", advice.node))
}

/// Checks that flapping workers are named, and that calls to workers are few, go through a control plane, and skip
/// healthy workers.
fn check_workers(journal: &DrillJournal, observed: &OomDrillObservations, violations: &mut Vec<String>) {
    let busiest = max_calls_per_minute(&observed.worker_talos_calls);
    if busiest > MAX_WORKER_CALLS_PER_MINUTE {
        violations.push(format!("workers got {busiest} calls in one minute (limit {MAX_WORKER_CALLS_PER_MINUTE})"));
    }
    for worker in LabNode::WORKERS {
        let change_times =
            || observed.readiness_changes.iter().filter(|change| change.node == worker).map(|change| change.at);
        let unhealthy_since = observed
            .oom_kills
            .iter()
            .filter(|kill| kill.node == worker)
            .map(|kill| kill.killed_at)
            .chain(change_times())
            .min();
        let calls = || observed.worker_talos_calls.iter().filter(|call| call.node == worker.name());
        if let Some(call) = calls().find(|call| unhealthy_since.is_none_or(|since| call.received_at_ms < since)) {
            violations.push(format!("{worker} got the call {} while it was healthy", call.rpc));
        }
        if let Some(call) = calls().find(|call| call.proxied_by.is_none()) {
            violations.push(format!("{worker} got the call {} directly, and not through a control plane", call.rpc));
        }
        let is_reported = journal.records.iter().any(|(_, record)| {
            let DrillJournalRecord::Finding(finding) = record else { return false };
            finding.change == RaisedOrCleared::Raised && finding.evidence.contains(worker.name())
        });
        match (is_reported, unhealthy_since) {
            (true, None) => violations.push(format!("a finding names {worker}, which was healthy")),
            (false, Some(_)) if change_times().count() > 2 => {
                violations.push(format!("no finding names {worker}, which flapped"))
            }
            _ => {}
        }
    }
}

fn max_calls_per_minute(calls: &[TalosCallRecord]) -> usize {
    let count_from = |first: &TalosCallRecord| {
        calls
            .iter()
            .filter(|call| (first.received_at_ms..first.received_at_ms + 60_000).contains(&call.received_at_ms))
            .count()
    };
    calls.iter().map(count_from).max().unwrap_or(0)
}

fn count_by_name(names: impl Iterator<Item = String>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1);
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::journal::DrillFinding;
    use crate::drill::verdict::MutatingCall;

    fn incident(at: UnixMs, name: &str, root_cause: Option<(&str, &str)>) -> (UnixMs, DrillJournalRecord) {
        let state = if root_cause.is_some() { "open" } else { "closed" }.to_owned();
        let (root_cause, root_cause_node_or_cluster) =
            root_cause.map(|(root_cause, scope)| (root_cause.to_owned(), scope.to_owned())).unzip();
        (
            at,
            DrillJournalRecord::Incident(DrillIncident {
                incident_id: name.into(),
                state,
                root_cause,
                root_cause_node_or_cluster,
                findings: Vec::new(),
            }),
        )
    }

    fn call(at_ms: UnixMs, node: &str) -> TalosCallRecord {
        let call = serde_json::json!({
            "at_ms": at_ms, "node": node, "rpc": "Dmesg", "argument": "", "role": "os:operator", "peer": "",
            "through": "cp1", "answer": "OK", "mutating": false,
        });
        serde_json::from_value(call).unwrap()
    }

    /// The first kill at 10 s, the root at 40 s, more memory at 100 s, closed at 130 s.
    fn passing_input() -> (DrillEvaluationInput, OomDrillObservations) {
        let flaps = DrillFinding::raised_for_cluster("nodes-flapping", "worker1");
        let root_cause = incident(40_000, "I-1", Some((ACCEPTED_ROOT_CAUSES[0], "cp2")));
        let records = vec![root_cause, (60_000, DrillJournalRecord::Finding(flaps)), incident(130_000, "I-1", None)];
        let input = DrillEvaluationInput {
            drill_name: super::super::NAME,
            expected_actions: Some(&[]),
            min_recovery_without_defib_ms: 0,
            first_fault_at: 1_000,
            fault_ended_at: 100_000,
            api_ready_at: Some(105_000),
            vip_restored_at: Some(110_000),
            mutating_calls: Vec::new(),
            journal: DrillJournal { records, ..DrillJournal::default() },
        };
        let rss_mib = [("kube-apiserver".to_owned(), 400..=480), ("etcd".to_owned(), 30..=50)].into();
        let observed = OomDrillObservations {
            oom_kills: vec![OomKill {
                killed_at: 10_000,
                node: LabNode::Cp2,
                process: "kube-apiserver".into(),
                rss_mib_by_process: rss_mib,
            }],
            readiness_changes: (0..4)
                .map(|index| NodeReadinessChange {
                    at: 30_000 + index,
                    node: LabNode::Worker1,
                    is_ready: index % 2 == 1,
                })
                .collect(),
            advice_steps: vec![
                "Give cp2 more memory (768 MiB → 1280 MiB). At the last OOM kill, the API server used 480 MiB \
                 and etcd 50 MiB."
                    .to_owned(),
            ],
            worker_talos_calls: (0..20).map(|index| call(31_000 + index * 6_000, "worker1")).collect(),
        };
        (input, observed)
    }

    #[test]
    fn reports_each_violated_expectation() {
        let (input, observed) = passing_input();
        let verdict = evaluate_oom_drill(&input, &observed);
        let oom_verdict = verdict.oom_drill_verdict.unwrap();
        assert!(verdict.has_passed, "{:?}", verdict.violations);
        assert_eq!(
            (
                oom_verdict.time_to_root_cause_ms,
                oom_verdict.time_to_incident_close_ms,
                oom_verdict.max_worker_calls_per_minute
            ),
            (Some(30_000), Some(30_000), 10)
        );

        type EvidenceMutation = fn(&mut DrillEvaluationInput, &mut OomDrillObservations);
        let table: [(&str, EvidenceMutation); 16] = [
            ("30001 ms after", |_, observed| observed.oom_kills[0].killed_at -= 1),
            ("ever the root", |input, _| {
                input.journal.records[0] = incident(40_000, "I-1", Some((ACCEPTED_ROOT_CAUSES[0], "cp1")))
            }),
            ("root was wrong", |input, _| input.journal.records.insert(1, incident(50_000, "I-1", Some(("x", "cp2"))))),
            ("2 incidents", |input, _| input.journal.records.push(incident(131_000, "I-2", None))),
            ("did not close", |input, _| input.journal.records.truncate(2)),
            ("did not close", |input, _| {
                input.journal.records.push((
                    1,
                    DrillJournalRecord::Finding(DrillFinding::raised_for_cluster(ACCEPTED_ROOT_CAUSES[0], "")),
                ))
            }),
            ("unhealthy", |input, _| input.vip_restored_at = None),
            ("was unexpected", |input, _| {
                input.mutating_calls.push(MutatingCall::on_hypervisor(50_000, "cp2", "Reboot"))
            }),
            ("was killed on cp2 after", |_, observed| {
                observed.oom_kills.push(OomKill { killed_at: 100_001, ..observed.oom_kills[0].clone() })
            }),
            ("has 768 MiB", |_, observed| observed.advice_steps[0] = observed.advice_steps[0].replace("768", "700")),
            ("has 768 MiB", |_, observed| {
                observed.advice_steps[0] = observed.advice_steps[0].replace("1280 MiB", "5 GiB")
            }),
            ("these figures", |_, observed| observed.advice_steps[0] = observed.advice_steps[0].replace("480", "490")),
            ("11 calls", |_, observed| observed.worker_talos_calls.push(call(32_000, "worker1"))),
            ("worker2 got the call Dmesg while", |_, observed| observed.worker_talos_calls[0].node = "worker2".into()),
            ("directly", |_, observed| observed.worker_talos_calls[0].proxied_by = None),
            ("no finding names worker1", |input, _| drop(input.journal.records.remove(1))),
        ];
        for (expected, mutate) in table {
            let (mut input, mut observed) = passing_input();
            mutate(&mut input, &mut observed);
            let verdict = evaluate_oom_drill(&input, &observed);
            let is_reported = verdict.violations.iter().any(|violation| violation.contains(expected));
            assert!(is_reported && !verdict.has_passed, "{expected}: {:?}", verdict.violations);
        }
    }
}
