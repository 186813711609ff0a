//! Narrates an outage, one sentence per event: what happens to the cluster, what defib finds, and what it does. A
//! rehearsal prints the timeline live, and a report builds it from journal records.
//!
//! Some facts are known only seconds later: that an outage ended at once, that three nodes have the same problem, or
//! that the supposed cause has a cause itself. Each entry is therefore buffered for [`SETTLE_DELAY`] of cluster time.
//! Repetitions are omitted, because the journal has them all.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::diagnosis::{self, RuleTag};
use defib_engine::finding::{Severity, StackLayer};
use defib_engine::interface::record::RunOutcome;
use defib_engine::reason::join_with_and;
use defib_engine::safety::blocker::OPERATOR_PERMISSION_CHECK_NAME;
use defib_engine::time::{HumanDuration, UnixMs};
use defib_journal::record_body::{BlockerRecordBody, ConditionChange, IncidentRecordBody, RunEndBody, RunStartingBody};
use defib_journal::{NewRecord, RecordBody, RecordRow};

use crate::api::{CLUSTER_SCOPE, PlaybookCatalog, rule_only_restates_outage};
use crate::journal_replay::{JournalHistory, RecordSeqAndTime, RecordSignificance, older_journals};
use crate::report::{finding_title, journal_record_line};

/// How long an entry stays pending, so that later facts can amend it.
const SETTLE_DELAY: Duration = Duration::from_secs(5);
/// A kubelet back-off gets an entry only if it is at least this many times the longest one so far.
const BACKOFF_REPORT_FACTOR: u32 = 4;
/// Safety checks whose first failure explains why defib does nothing. Failures of other checks follow from facts that
/// the timeline already shows.
const EXPLANATORY_SAFETY_CHECKS: [&str; 3] = ["quorum", "no-ready-apiserver", "vm-hangs"];

/// A finished timeline entry.
#[derive(Debug)]
pub struct TimelineEntry {
    /// When the event began.
    pub at: UnixMs,
    /// Who acted: `cluster`, `defib` or `user`.
    pub actor: &'static str,
    pub text: String,
    /// Sequence numbers of the journal rows that support the entry. Empty if the records are not stored yet.
    pub(crate) cited_row_seqs: Vec<i64>,
    /// The entry names a root cause or the start of a repair.
    pub(crate) is_milestone: bool,
    /// The text is a warning about defib itself, and has its own subject.
    pub is_warning: bool,
    /// The finding that the entry names as a root cause.
    pub root_cause: Option<String>,
}

/// Builds a timeline from journal records and rehearsal events.
#[derive(Debug, Default)]
pub struct TimelineBuilder {
    pending: Vec<PendingEntry>,
    /// Sequence number of the record being applied.
    current_seq: Option<i64>,
    /// Keys of the entries that appear at most once per scenario event.
    reported_since_scenario_event: BTreeSet<String>,
    /// The findings, causes, safety checks and runs that the timeline already mentions.
    reported: BTreeSet<String>,
    /// The longest back-off reported so far.
    longest_backoff: Duration,
    /// The last cause that was printed for each incident.
    emitted_causes: BTreeMap<String, String>,
    /// Number of entries about defib starting or ceasing to bypass the VIP.
    route_entry_count: u8,
    /// The loaded playbooks. The timeline mentions a read-only one only once.
    playbooks: PlaybookCatalog,
    /// Whether every blocker (a failed safety check that stops a playbook) gets an entry.
    show_blockers: bool,
    /// The findings and blockers that are open after the rows so far.
    history: JournalHistory,
    /// Number of events that got no entry.
    pub omitted_event_count: usize,
}

/// An entry that may still change.
#[derive(Debug)]
struct PendingEntry {
    at: UnixMs,
    event: TimelineEvent,
    cited_row_seqs: Vec<i64>,
}

/// The content of a pending entry.
#[derive(Clone, Debug, PartialEq)]
enum TimelineEvent {
    /// An actor and a final text.
    Text(&'static str, String),
    /// The text about the start of a repair.
    RepairStarted(String),
    ApiLost,
    QuorumLost,
    /// A finding, on these nodes.
    Finding(String, Vec<String>),
    /// An intermittent finding, on these nodes.
    IntermittentFinding(String, Vec<String>),
    /// The root cause of an incident. `phrase` relates it to the previous root cause.
    RootCause {
        phrase: &'static str,
        incident: String,
        finding: String,
        nodes: Vec<String>,
    },
    /// A playbook that is ready to run on a node, and why it has no permission.
    WouldRun {
        playbook: String,
        node: String,
        reason: String,
    },
    /// Kubelets that wait before they start a container again.
    KubeletBackoff(Vec<String>, Duration),
}

impl TimelineBuilder {
    /// With `show_blockers`, every safety check that blocks a playbook gets an entry.
    pub fn new(playbooks: PlaybookCatalog, show_blockers: bool) -> TimelineBuilder {
        TimelineBuilder { playbooks, show_blockers, ..TimelineBuilder::default() }
    }

    /// Removes and returns the entries that have settled by `now`.
    pub fn drain_finished_entries(&mut self, now: UnixMs) -> Vec<TimelineEntry> {
        let settled = self.pending.iter().take_while(|entry| now.duration_since(entry.at) >= SETTLE_DELAY).count();
        self.drain(settled)
    }

    /// Removes and returns all remaining entries.
    pub fn drain_all(&mut self) -> Vec<TimelineEntry> {
        self.drain(self.pending.len())
    }

    fn drain(&mut self, count: usize) -> Vec<TimelineEntry> {
        let entries: Vec<_> = self.pending.drain(..count).collect();
        for entry in &entries {
            if let TimelineEvent::RootCause { incident, finding, .. } = &entry.event {
                self.emitted_causes.insert(incident.clone(), finding.clone());
            }
        }
        entries.into_iter().map(|entry| render_entry(entry, &self.playbooks)).collect()
    }

    /// Records that the rehearsal broke or repaired something. The effects count as new events, even if they occurred
    /// before.
    pub fn on_scenario_event(&mut self, at: UnixMs, injects_fault: bool, text: &str) {
        self.reported_since_scenario_event.clear();

        let sign = if injects_fault { "!" } else { "✓" };
        self.push(at, TimelineEvent::Text("cluster", format!("{sign} {text}")));
    }

    /// Records that `node` serves the VIP again, or with `None` that the API fails at the VIP.
    pub fn on_vip_availability_change(&mut self, at: UnixMs, node: Option<&str>) {
        let Some(node) = node else { return self.push(at, TimelineEvent::ApiLost) };
        match self.retract(&TimelineEvent::ApiLost) {
            None => self.push(
                at,
                TimelineEvent::Text("cluster", format!("✓ the API accepts writes through the VIP (held by {node})")),
            ),
            Some(since) if self.reported_since_scenario_event.insert("brief outage".to_owned()) => {
                let text = format!("✗ writes through the VIP failed for {}", HumanDuration(at.duration_since(since)));
                self.insert(since, TimelineEvent::Text("cluster", text));
            }
            Some(since) if self.reported_since_scenario_event.insert("intermittent outages".to_owned()) => {
                let text = "✗ writes through the VIP fail intermittently".to_owned();
                self.insert(since, TimelineEvent::Text("cluster", text));
            }
            Some(_) => self.omitted_event_count += 1,
        }
    }

    /// Records that etcd has quorum again under `leader`, or with `None` that it lost quorum.
    pub fn on_quorum_change(&mut self, at: UnixMs, leader: Option<&str>) {
        let Some(leader) = leader else { return self.push(at, TimelineEvent::QuorumLost) };
        match self.retract(&TimelineEvent::QuorumLost) {
            None => {
                self.push(at, TimelineEvent::Text("cluster", format!("✓ etcd regained quorum; {leader} is the leader")))
            }
            Some(_) => self.omitted_event_count += 1,
        }
    }

    /// Records that the node's kubelet waits `wait` before it restarts the API server.
    pub fn on_apiserver_backoff(&mut self, at: UnixMs, node: &str, wait: Duration) {
        let matching_entry = self.pending.iter_mut().find_map(|entry| match &mut entry.event {
            TimelineEvent::KubeletBackoff(nodes, length) if *length == wait => Some(nodes),
            _ => None,
        });
        match matching_entry {
            Some(nodes) => nodes.push(node.to_owned()),
            None if wait >= self.longest_backoff * BACKOFF_REPORT_FACTOR => {
                self.longest_backoff = wait;
                self.push(at, TimelineEvent::KubeletBackoff(vec![node.to_owned()], wait));
            }
            None => self.omitted_event_count += 1,
        }
    }

    /// Applies a record that has no sequence number yet.
    pub fn apply_new_record(&mut self, record: &NewRecord) {
        self.current_seq = None;
        self.apply(RecordSeqAndTime::unsaved(record.at_ms), &record.cluster, &record.body);
    }

    /// Applies a stored record.
    pub(crate) fn apply_stored_row(&mut self, row: &RecordRow) {
        self.current_seq = Some(row.seq);
        self.apply(row.into(), &row.cluster, &row.body);
    }

    fn apply(&mut self, seq_and_time: RecordSeqAndTime, cluster: &str, body: &RecordBody) {
        let at = UnixMs(seq_and_time.at_ms);
        let significance = self.history.apply_record_and_prune_history(seq_and_time, cluster, body);
        match body {
            // Advice does not belong to an outage.
            RecordBody::Finding(finding)
                if diagnosis::find_rule(&finding.finding).is_some_and(|rule| rule.severity == Severity::Advice) =>
            {
                self.omitted_event_count += 1;
            }
            RecordBody::Finding(finding) if matches!(significance, Some(RecordSignificance::FindingRaised { .. })) => {
                self.on_finding(at, &finding.finding, &finding.node_or_cluster, finding.flapping)
            }
            RecordBody::Incident(incident) => self.on_incident(at, incident),
            RecordBody::ProcessStart(_) => {}
            // Only for a rehearsal, whose records are unsaved. An incident report lists changes in its own section.
            RecordBody::ClusterChange(change) if change.kind == "workloads" && self.current_seq.is_none() => {
                self.push_defib_entry(at, format!("detected a change: {}", change.text))
            }
            RecordBody::PlaybookBlocker(blocker) if self.try_report_would_run(at, cluster, blocker) => {}
            RecordBody::PlaybookBlocker(blocker) if blocker.change == ConditionChange::Raised => {
                let action = if self.show_blockers {
                    self.playbooks.describe_action_with_name(&blocker.playbook, &[&blocker.node])
                } else {
                    self.playbooks.describe_action(&blocker.playbook, &[&blocker.node])
                };
                let text = format!("did not {action} because {}", blocker.text);
                let is_first = self.show_blockers
                    || EXPLANATORY_SAFETY_CHECKS.contains(&blocker.check.as_str())
                        && self.reported.insert(blocker.check.clone());
                self.push_or_omit(is_first, at, text);
            }
            RecordBody::RunScheduled(scheduled) => {
                let action = self.playbooks.describe_action(&scheduled.playbook, &[&scheduled.node]);
                self.push_defib_entry(at, format!("decided to {action}; {}", scheduled.text));
            }
            RecordBody::RunStarting(run) => self.on_run_start(at, run),
            RecordBody::RunEnd(run) => self.on_run_end(at, run),
            RecordBody::PostRepairRegression(regression) => self
                .push_defib_entry(at, format!("suspended repairs because the cluster got worse: {}", regression.text)),
            RecordBody::ApiserverRouteChange(route) => {
                let text = match route.ready_apiservers.first() {
                    Some(node) if route.bypasses_vip => {
                        format!("sent its own requests directly to the API server on {node}, instead of the VIP")
                    }
                    _ => "switched back to the VIP, which had been healthy for 30s".to_owned(),
                };
                // Report only the first switch to the direct route (entry 0) and the first switch back (entry 1).
                let is_first =
                    !route.ready_apiservers.is_empty() && self.route_entry_count == u8::from(!route.bypasses_vip);
                self.route_entry_count += u8::from(is_first);
                self.push_or_omit(is_first, at, text);
            }
            RecordBody::OperatorCommand(_) => {
                let text = journal_record_line::render_record_line(body).map_or_else(String::new, |line| line.text);
                self.push(at, TimelineEvent::Text("user", text));
            }
            _ => self.omitted_event_count += 1,
        }
    }

    fn on_finding(&mut self, at: UnixMs, finding: &str, node_or_cluster: &str, intermittent: bool) {
        let node = if node_or_cluster == CLUSTER_SCOPE { None } else { Some(node_or_cluster.to_owned()) };
        let matching_entry = self.pending.iter_mut().find_map(|entry| match &mut entry.event {
            TimelineEvent::Finding(name, nodes)
            | TimelineEvent::IntermittentFinding(name, nodes)
            | TimelineEvent::RootCause { finding: name, nodes, .. }
                if name == finding =>
            {
                Some((nodes, &mut entry.cited_row_seqs))
            }
            _ => None,
        });
        match matching_entry {
            Some((nodes, cited_row_seqs)) => {
                if let Some(node) = node
                    && !nodes.contains(&node)
                {
                    nodes.push(node);
                }
                cited_row_seqs.extend(self.current_seq);
            }
            None if self.reported.insert(finding.to_owned()) => {
                let kind = if intermittent { TimelineEvent::IntermittentFinding } else { TimelineEvent::Finding };
                self.push(at, kind(finding.to_owned(), node.into_iter().collect()));
            }
            None => self.omitted_event_count += 1,
        }
    }

    /// Reports the incident's overall cause. It replaces a pending earlier cause, and the entry about its own finding.
    fn on_incident(&mut self, at: UnixMs, record: &IncidentRecordBody) {
        let id = &record.incident;
        let is_own_cause =
            |entry: &PendingEntry| matches!(&entry.event, TimelineEvent::RootCause { incident, .. } if incident == id);
        if record.merged_into.is_some() {
            return self.pending.retain(|entry| !is_own_cause(entry));
        }
        let position = RecordSeqAndTime::unsaved(at.0);
        let Some(explanation) =
            record.explanation().or_else(|| older_journals::flat_explanation(&[(position, record.clone())]))
        else {
            return;
        };
        let finding = explanation.cause.rule_name;
        let names_cause = |entry: &PendingEntry| match &entry.event {
            TimelineEvent::RootCause { finding: name, .. } => name == finding,
            _ => false,
        };
        if self.pending.iter().any(|entry| is_own_cause(entry) && names_cause(entry)) {
            return;
        }
        self.pending.retain(|entry| !is_own_cause(entry));
        let phrase = match self.emitted_causes.get(id) {
            Some(earlier) if earlier == finding => return,
            Some(_) => "updated the root cause",
            // A root cause that is only a symptom, or explains no other finding, is shown as a plain finding.
            None if rule_only_restates_outage(finding)
                || explanation.findings.keys().all(|key| key.rule_name == finding) =>
            {
                return;
            }
            None if self.emitted_causes.is_empty() => "found the root cause",
            None => "found another problem",
        };
        let mut nodes = Vec::from_iter(explanation.cause_nodes().into_iter().map(str::to_owned));
        let mut cited_row_seqs: Vec<i64> = Vec::new();
        self.pending.retain(|entry| match &entry.event {
            TimelineEvent::Finding(name, finding_nodes) | TimelineEvent::IntermittentFinding(name, finding_nodes)
                if name == finding =>
            {
                nodes.extend(finding_nodes.iter().cloned());
                cited_row_seqs.extend(&entry.cited_row_seqs);
                false
            }
            _ => true,
        });
        cited_row_seqs.extend(self.current_seq);
        let event = TimelineEvent::RootCause { phrase, incident: id.clone(), finding: finding.to_owned(), nodes };
        self.pending.push(PendingEntry { at, event, cited_row_seqs });
    }

    fn on_run_start(&mut self, at: UnixMs, record: &RunStartingBody) {
        let RunStartingBody { playbook, node, passed_checks, .. } = record;
        if !self.playbooks.is_read_only(playbook) {
            self.reported.insert(record.run_id.clone());
            // A safety check that has passed once needs no explanation later.
            self.reported.extend(passed_checks.iter().map(|result| result.check.clone()));
            let action = self.playbooks.describe_action(playbook, &[node]);
            let checks = journal_record_line::summarize_checks(passed_checks);
            self.push(at, TimelineEvent::RepairStarted(format!("started the repair: {action} ({checks})")));
        } else {
            let is_first = self.reported.insert(format!("evidence {playbook}"));
            self.push_or_omit(is_first, at, format!("started saving logs from {node} (read-only)"));
        }
    }

    fn on_run_end(&mut self, at: UnixMs, run_end: &RunEndBody) {
        let text = match run_end.outcome() {
            Some(RunOutcome::Recovered) => format!("verified: {}", run_end.text),
            Some(RunOutcome::PartiallyRecovered) => format!("partially fixed the problem: {}", run_end.text),
            Some(RunOutcome::ReadOnlyStepsDispatched) => return,
            _ => format!(
                "reported that the repair {}: {}",
                super::journal_record_line::describe_run_outcome(run_end),
                run_end.text
            ),
        };
        let is_start_reported = self.reported.contains(&run_end.run_id);
        self.push_or_omit(is_start_reported, at, text);
    }

    /// Whether a playbook lacks only a permission and would otherwise run now. The timeline reports that once. The
    /// entry stays pending, because another record with the same time may add a blocker.
    fn try_report_would_run(&mut self, at: UnixMs, cluster: &str, blocker: &BlockerRecordBody) -> bool {
        let BlockerRecordBody { playbook, node, .. } = blocker;
        if self.playbooks.is_read_only(playbook) {
            return false;
        }
        let reason = match self.history.cluster(cluster).blockers_for(playbook, node)[..] {
            [only] if only.check == OPERATOR_PERMISSION_CHECK_NAME => Some(only.text.clone()),
            _ => None,
        };
        let key = format!("would {playbook}");
        let is_matching_would_run = |entry: &PendingEntry| {
            let TimelineEvent::WouldRun { playbook: entry_playbook, node: entry_node, .. } = &entry.event else {
                return false;
            };
            entry_playbook == playbook && entry_node == node
        };
        match reason {
            Some(reason) if self.reported.insert(key.clone()) => {
                self.push(at, TimelineEvent::WouldRun { playbook: playbook.clone(), node: node.clone(), reason });
                true
            }
            Some(_) => true,
            None => {
                let before = self.pending.len();
                self.pending
                    .retain(|entry| !is_matching_would_run(entry) || at.duration_since(entry.at) >= SETTLE_DELAY);
                if self.pending.len() < before {
                    self.reported.remove(&key);
                }
                false
            }
        }
    }

    fn push_or_omit(&mut self, should_report: bool, at: UnixMs, text: String) {
        if should_report { self.push_defib_entry(at, text) } else { self.omitted_event_count += 1 }
    }

    fn push_defib_entry(&mut self, at: UnixMs, text: String) {
        self.push(at, TimelineEvent::Text("defib", text));
    }

    fn push(&mut self, at: UnixMs, event: TimelineEvent) {
        self.pending.push(PendingEntry { at, event, cited_row_seqs: self.current_seq.into_iter().collect() });
    }

    /// Inserts an entry at the time its event began.
    fn insert(&mut self, at: UnixMs, event: TimelineEvent) {
        let index = self.pending.iter().position(|entry| entry.at > at).unwrap_or(self.pending.len());
        self.pending.insert(index, PendingEntry { at, event, cited_row_seqs: Vec::new() });
    }

    /// Removes a pending entry whose event is already over. Returns when the event began.
    fn retract(&mut self, event: &TimelineEvent) -> Option<UnixMs> {
        let index = self.pending.iter().position(|entry| entry.event == *event)?;
        Some(self.pending.remove(index).at)
    }
}

/// Returns whether the finding is about defib itself, so that "defib detected that" would double the subject.
fn is_about_defib(finding: &str) -> bool {
    diagnosis::find_rule(finding)
        .is_some_and(|rule| rule.layer() == StackLayer::Defib || rule.has_tag(RuleTag::AboutDefib))
}

/// Renders a pending entry.
fn render_entry(
    PendingEntry { at, event, cited_row_seqs }: PendingEntry,
    playbooks: &PlaybookCatalog,
) -> TimelineEntry {
    let title = |finding: &str, nodes: &[String]| {
        let nodes: BTreeSet<&str> = nodes.iter().map(String::as_str).collect();
        finding_title(finding, &Vec::from_iter(nodes))
    };
    let is_milestone = matches!(event, TimelineEvent::RootCause { .. } | TimelineEvent::RepairStarted(_));
    let is_warning = matches!(&event, TimelineEvent::Finding(finding, _) if is_about_defib(finding));
    let root_cause = if let TimelineEvent::RootCause { finding, .. } = &event { Some(finding.clone()) } else { None };
    let (actor, text) = match event {
        TimelineEvent::Text(actor, text) => (actor, text),
        TimelineEvent::RepairStarted(text) => ("defib", text),
        TimelineEvent::ApiLost => ("cluster", "✗ writes through the VIP fail".to_owned()),
        TimelineEvent::QuorumLost => ("cluster", "✗ etcd lost quorum; writes are failing".to_owned()),
        TimelineEvent::Finding(finding, nodes) if is_warning => ("defib", title(&finding, &nodes)),
        TimelineEvent::Finding(finding, nodes) => ("defib", format!("detected that {}", title(&finding, &nodes))),
        TimelineEvent::IntermittentFinding(finding, nodes) => {
            ("defib", format!("detected an intermittent problem: {}", title(&finding, &nodes)))
        }
        TimelineEvent::RootCause { phrase, finding, nodes, .. } => {
            ("defib", format!("{phrase}: {}", title(&finding, &nodes)))
        }
        TimelineEvent::WouldRun { playbook, node, reason } => (
            "defib",
            format!("passed all safety checks to {}, but {reason}", playbooks.describe_action(&playbook, &[&node])),
        ),
        TimelineEvent::KubeletBackoff(nodes, wait) => {
            let subject = match nodes.as_slice() {
                [node] => format!("the kubelet on {node} waits"),
                _ => format!("the kubelets on {} wait", join_with_and(&nodes)),
            };
            (
                "cluster",
                format!("{subject} {} before restarting the API server (CrashLoopBackOff)", HumanDuration(wait)),
            )
        }
    };
    TimelineEntry { at, actor, text, cited_row_seqs, is_milestone, is_warning, root_cause }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn texts(entries: Vec<TimelineEntry>) -> Vec<String> {
        entries.into_iter().map(|entry| format!("{} {}", entry.actor, entry.text)).collect()
    }

    /// The kind `hold` is a blocker, and its check `authority` is the operator's permission.
    fn record(at: i64, kind: &str, body: Value) -> NewRecord {
        NewRecord { at_ms: at, cluster: "prod".to_owned(), body: RecordBody::from_kind_and_json(kind, &body) }
    }

    #[test]
    fn brief_outages_collapse_into_at_most_two_entries() {
        let mut timeline = TimelineBuilder::default();
        for at in [0, 10_000, 20_000] {
            timeline.on_vip_availability_change(UnixMs(at), None);
            assert!(timeline.drain_finished_entries(UnixMs(at + 1_000)).len() <= 1);
            timeline.on_vip_availability_change(UnixMs(at + 2_000), Some("cp1"));
        }
        timeline.on_vip_availability_change(UnixMs(30_000), None);
        let lines = texts(timeline.drain_all());
        assert_eq!(lines.last().map(String::as_str), Some("cluster ✗ writes through the VIP fail"), "{lines:?}");
        assert_eq!(timeline.omitted_event_count, 1);
    }

    #[test]
    fn merges_nodes_and_superseded_causes() {
        let mut timeline = TimelineBuilder::default();
        let raised = |scope: &str, finding: &str| json!({"finding": finding, "scope": scope, "change": "raised"});
        for (at, node) in [(0, "cp1"), (1_000, "cp2"), (2_000, "cp3")] {
            timeline.apply_new_record(&record(at, "finding", raised(node, "host-starved")));
        }
        for root in ["etcd-starved", "host-starved"] {
            let findings = json!([{"finding": root, "scope": "cp1"}, {"finding": "vip-lost", "scope": "cluster"}]);
            let body =
                json!({"incident": "I-1", "state": "open", "root": root, "root_scope": "cp1", "findings": findings});
            timeline.apply_new_record(&record(3_000, "incident", body));
        }
        assert!(timeline.drain_finished_entries(UnixMs(4_000)).is_empty());
        let cause = "defib found the root cause: cp1, cp2 and cp3 are starved of CPU by the hypervisor";
        assert_eq!(texts(timeline.drain_finished_entries(UnixMs(8_000))), [cause]);
        timeline.apply_new_record(&record(60_000, "finding", raised("cp2", "host-starved")));
        assert!(timeline.drain_all().is_empty() && timeline.omitted_event_count == 1);
    }

    #[test]
    fn would_run_is_reported_once_and_only_without_other_blockers() {
        let mut timeline = TimelineBuilder::default();
        let mut blocker = |at: i64, check: &str, change: &str| {
            let body =
                json!({"playbook": "restart-kubelet", "node": "cp1", "check": check, "change": change, "text": "why"});
            timeline.apply_new_record(&record(at, "hold", body));
            texts(timeline.drain_finished_entries(UnixMs(at)))
        };
        assert!(blocker(0, "authority", "raised").is_empty() && blocker(0, "service", "raised").is_empty());
        assert!(blocker(60_000, "service", "lifted").is_empty());
        let would = "defib passed all safety checks to run restart-kubelet on cp1, but why";
        assert_eq!(blocker(70_000, "service", "raised"), [would]);
        assert!(blocker(80_000, "service", "lifted").is_empty() && blocker(90_000, "service", "raised").is_empty());
    }

    #[test]
    fn shows_all_blockers_on_request() {
        let blocker = |check: &str| {
            let body = json!({"playbook": "restart-kubelet", "node": "cp1", "check": check, "change": "raised", "text": "why"});
            record(0, "hold", body)
        };
        let lines = |show_blockers| {
            let mut timeline = TimelineBuilder::new(PlaybookCatalog::default(), show_blockers);
            ["quorum", "identity", "quorum"].map(blocker).iter().for_each(|record| timeline.apply_new_record(record));
            texts(timeline.drain_all())
        };
        assert_eq!(lines(false), ["defib did not run restart-kubelet on cp1 because why"]);
        assert_eq!(lines(true), ["defib did not run restart-kubelet on cp1 because why"; 3]);
    }

    #[test]
    fn stored_result_of_an_older_version_is_not_continued_as_a_sentence() {
        let mut timeline = TimelineBuilder::default();
        timeline.apply_new_record(&record(0, "decision", json!({"run": "R-1", "playbook": "restart-kubelet"})));
        let body = json!({"run": "R-1", "state": "recovered", "text": "gone 903ms after the action"});
        timeline.apply_new_record(&record(1_000, "run", body));
        assert_eq!(texts(timeline.drain_all()).last().unwrap(), "defib verified: gone 903ms after the action");
    }
}
