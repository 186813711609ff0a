//! Groups findings over time, without a cluster.

use super::*;
use crate::action::ActionOnNode;
use crate::finding::FindingSubject;
use crate::interface::record::RunOutcome;

/// Incidents over time, by names of findings such as `kubelet-down cp1`.
#[derive(Default)]
struct IncidentHarness {
    incidents: IncidentTracker,
    open_since: BTreeMap<FindingKey, MonotonicTime>,
    now_s: u64,
    repair: Option<StartedRepair>,
}

fn key(name: &str) -> FindingKey {
    let (rule, node) = name.split_once(' ').unwrap_or((name, ""));
    let subject = if node.is_empty() { FindingSubject::Cluster } else { FindingSubject::Node(node.to_owned()) };
    FindingKey { rule_name: diagnosis::find_rule(rule).unwrap().name, subject }
}

/// Links the findings of three nodes. A warning is older than every failure, and severe.
fn graph_of(open_since: &BTreeMap<FindingKey, MonotonicTime>) -> FindingGraph {
    let nodes = Vec::from_iter(open_since.iter().map(|(key, since)| CausalGraphNode {
        key,
        rule: diagnosis::find_rule(key.rule_name).unwrap(),
        onset_at: if is_outage_or_degraded(key) { *since } else { MonotonicTime(0) }.into(),
        onset_or_last_severe_at: MonotonicTime(1 << 40).into(),
        presence: FindingPresence::Observed,
        last_absent_at: None,
        had_cause_in_other_component: false,
        causal_link_modifiers: Default::default(),
    }));
    let topology = ClusterTopology {
        node_count: 3,
        configured: &Default::default(),
        failed_etcd_check: &|_| true,
        blamed_vip_holder: None,
    };
    FindingGraph::new(open_since.clone(), BTreeMap::new(), BTreeSet::new()).with_causal_links(&nodes, topology)
}

impl IncidentHarness {
    /// Starts run R-1, which reboots cp1.
    fn start_reboot(&mut self, trigger: &str) {
        self.repair = Some(StartedRepair {
            run_id: "R-1".to_owned(),
            playbook: "reboot".to_owned(),
            action: ActionOnNode::from_name("reboot-node default on cp1").unwrap(),
            trigger: key(trigger),
            incident_id: Some("I-1".to_owned()),
            blame_findings_since: Some(MonotonicTime(self.now_s * 1_000)),
            releases_vip: false,
        });
    }

    fn end_run(&mut self, outcome: RunOutcome) {
        let run_id = self.repair.take().unwrap().run_id;
        let record = JournalRecord::RunEnded { run_id, outcome, text: String::new(), unresolved_findings: None };
        self.incidents.record_repair_results(&[record], MonotonicTime(self.now_s * 1_000));
    }

    /// The records that are written while these findings are open for this many seconds.
    fn advance(&mut self, seconds: u64, names: &[&str]) -> Vec<String> {
        let keys: Vec<_> = names.iter().map(|name| key(name)).collect();
        let mut written = Vec::new();
        for _ in 0..seconds {
            self.now_s += 1;
            let now = MonotonicTime(self.now_s * 1_000);
            self.open_since.retain(|key, _| keys.contains(key));
            for key in &keys {
                self.open_since.entry(key.clone()).or_insert(now);
            }
            let input = GroupingInput {
                graph: graph_of(&self.open_since),
                repair: self.repair.clone(),
                guided_repair: None,
                last_config_change_at: None,
            };
            let now = ClockReading { monotonic: now, wall: UnixMs(i64::try_from(now.0).unwrap()) };
            self.incidents.group_findings(&input, now);
            written.extend(self.incidents.take_records(
                now,
                |_, _| IncidentState::Open,
                |_| InheritedFindingState::Absent,
            ));
        }
        let format_record = |record| match record {
            JournalRecord::IncidentChanged { incident_id, state, text, .. } => {
                format!("{incident_id} {state}: {text}")
            }
            unexpected => panic!("{unexpected:?}"),
        };
        written.into_iter().map(format_record).collect()
    }

    fn roots(&self) -> Vec<String> {
        self.incidents.open_incidents().iter().map(|incident| incident.root_cause.to_string()).collect()
    }
}

#[test]
fn incident_is_written_after_delay_or_immediately_when_acted_on() {
    let mut harness = IncidentHarness::default();
    assert_eq!(harness.advance(3, &["apiserver-down cp1"]), [""; 0]);
    assert_eq!(harness.roots(), ["apiserver-down cp1"], "the status shows the incident immediately");
    let both = ["apiserver-down cp1", "kubelet-down cp1"];
    assert_eq!(
        harness.advance(10, &both),
        ["I-1 open: root cause is kubelet-down on cp1; also detected apiserver-down on cp1"]
    );
    let three = [both[0], both[1], "etcd-member-down cp3"];
    assert_eq!(harness.advance(1, &three), [""; 0]);
    assert_eq!(harness.incidents.expedite_write_and_get_id(&key("etcd-member-down cp3")), Some("I-2".to_owned()));
    assert_eq!(harness.advance(1, &three), ["I-2 open: root cause is etcd-member-down on cp3"]);
    assert_eq!(harness.advance(1, &both), ["I-2 closed: resolved after 2s"]);
    assert_eq!(harness.advance(1, &[both[0], both[1], "etcd-member-hung cp2"]), [""; 0]);
    assert_eq!(
        harness.advance(1, &both),
        ["I-3 open: root cause is etcd-member-hung on cp2", "I-3 closed: resolved after 1s"]
    );
}

#[test]
fn recurring_cause_reopens_its_incident_and_stays_root() {
    let mut harness = IncidentHarness::default();
    let both = ["apiserver-down cp1", "machine-memory-short cp1"];
    for again in ["", "2nd occurrence in 1m40s; ", "3rd occurrence in 3m20s; "] {
        let opened =
            format!("I-1 open: {again}root cause is machine-memory-short on cp1; also detected apiserver-down on cp1");
        assert_eq!(harness.advance(20, &both), [opened]);
        assert_eq!(harness.advance(80, &[]), ["I-1 closed: resolved after 20s"]);
    }
    harness.advance(20, &both);
    assert_eq!(harness.advance(500, &both[..1]), ["I-1 open: machine-memory-short on cp1 is no longer detected"]);
    assert_eq!(harness.roots(), ["machine-memory-short cp1"]);
    // It has not returned for long, so the finding that is still open is the root.
    let revised = "I-1 open: the remaining problem is apiserver-down on cp1";
    assert_eq!(harness.advance(200, &both[..1]), [revised]);
    harness.advance(700, &[]);
    assert_eq!(
        harness.advance(5 + 1, &both[..1]),
        ["I-2 open: root cause is apiserver-down on cp1"],
        "the first incident has expired"
    );
}

#[test]
fn same_fault_on_several_nodes_is_one_incident_unless_much_later() {
    let mut harness = IncidentHarness::default();
    let findings = ["kubelet-down cp1", "kubelet-down cp2", "kubelet-down cp3"];
    harness.advance(1, &findings[..1]);
    assert_eq!(
        harness.advance(700, &findings[..2]),
        ["I-1 open: root cause is kubelet-down on cp1; also detected kubelet-down on cp2"]
    );
    assert_eq!(harness.advance(10, &findings), ["I-2 open: root cause is kubelet-down on cp3"]);
}

#[test]
fn fault_on_another_node_after_a_step_opens_a_separate_incident() {
    let mut harness = IncidentHarness::default();
    let before = "etcd-quorum-lost";
    let down = "apiserver-down cp1";
    harness.advance(10, &[before, down]);
    harness.start_reboot(down);
    let new = [before, down, "apiserver-down cp2"];
    assert_eq!(harness.advance(9, &new), ["I-2 open: started after repair R-1; root cause is apiserver-down on cp2"]);
    harness.end_run(RunOutcome::Recovered);
    assert_eq!(harness.advance(20, &new), [""; 0]);
    assert_eq!(harness.roots(), [before, "apiserver-down cp2"], "the incidents stay separate after the run");
    assert_eq!(harness.advance(1, &[before, down]), ["I-2 closed: resolved after 29s"]);
}

/// Returns the overall cause after each set of findings has been open for its number of seconds.
fn cause_after(phases: &[(u64, &[&str])]) -> String {
    let mut harness = IncidentHarness::default();
    phases.iter().for_each(|(seconds, names)| drop(harness.advance(*seconds, names)));
    harness.incidents.open_incidents()[0].explanation.cause.to_string()
}

#[test]
fn overall_cause_follows_a_deeper_cause_and_outlasts_it() {
    let down = "apiserver-down cp1";
    for cause in ["kubelet-wedged cp1", "apiserver-crash-looping cp1"] {
        assert_eq!(cause_after(&[(180, &[down]), (320, &[down, cause]), (400, &[down])]), cause);
    }
}

#[test]
fn reboot_is_the_cause_only_if_it_came_first_and_only_while_the_node_starts() {
    let down = "apiserver-down cp1";
    let unreachable = "machine-unreachable cp1";
    assert_eq!(cause_after(&[(5, &[down]), (55, &[down, unreachable]), (100, &[down])]), unreachable);
    assert_eq!(cause_after(&[(5, &[down]), (55, &[down, unreachable]), (130, &[down])]), down);
    assert_eq!(cause_after(&[(800, &[down]), (60, &[down, unreachable]), (40, &[down])]), down);
    assert_eq!(cause_after(&[(100, &[down]), (790, &[down, unreachable])]), unreachable, "the node has not returned");
}

#[test]
fn several_ended_findings_are_counted_before_they_are_listed() {
    let keys = [key("apiserver-down cp1"), key("apiserver-down cp2")];
    assert_eq!(
        messages::describe_no_longer_detected(&[&keys[0], &keys[1]]).as_deref(),
        Some("2 findings are no longer detected (apiserver-down on cp1, apiserver-down on cp2)")
    );
}

#[test]
fn effect_of_a_reboot_stays_in_its_incident_unless_the_reboot_fails() {
    for (outcome, expected) in
        [(RunOutcome::Recovered, &["kubelet-down cp1"][..]), (RunOutcome::Failed, &["machine-unreachable cp1"])]
    {
        let mut harness = IncidentHarness::default();
        harness.advance(10, &["kubelet-down cp1"]);
        harness.start_reboot("kubelet-down cp1");
        let written = harness.advance(100, &["machine-unreachable cp1"]);
        assert!(written.iter().all(|record| record.starts_with("I-1 open")), "{written:?}");
        harness.end_run(outcome);
        let written = harness.advance(10, &["machine-unreachable cp1"]);
        assert_eq!(harness.roots(), expected);
        let opened = "I-2 open: started after repair R-1; root cause is machine-unreachable on cp1".to_owned();
        assert_eq!(written.contains(&opened), outcome == RunOutcome::Failed, "{written:?}");
    }
}
