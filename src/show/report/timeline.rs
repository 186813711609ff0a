//! An outage as a story, one sentence for each event: what happens to the cluster, what defib finds, and what it does.
//! A rehearsal prints the story as it happens, and a report makes it from the journal's rows.
//!
//! Some facts are known only seconds later: that an outage ended at once, that three nodes have the same problem, or
//! that the supposed cause has a cause itself. So a sentence waits for [`WAITS`] of the cluster's time. Left out:
//! repetitions, because the journal has every line.

use std::collections::BTreeSet;
use std::time::Duration;

use defib_engine::blocker::AUTHORITY_GUARD;
use defib_engine::diagnosis;
use defib_engine::finding::{Severity, StackLayer};
use defib_engine::record::{IncidentState, RunOutcome};
use defib_engine::time::{HumanDuration, UnixMs};
use defib_journal::body::{BlockerBody, ConditionChange, DecisionBody, RunBody};
use defib_journal::{NewRecord, RecordBody, RecordRow};

use crate::past::{News, Past, Stamp};
use crate::report::{line, titled};

/// How long a sentence waits for later facts that change it.
const WAITS: Duration = Duration::from_secs(5);
/// A kubelet's back-off gets a sentence only if it is at least so many times as long as the longest one so far.
const LONGER: u32 = 4;
/// Guards whose first hold explains why defib does nothing. The holds of other guards follow from facts that the story
/// already has.
const EXPLAINING: [&str; 3] = ["quorum", "no-ready-apiserver", "vm-hangs"];

/// A sentence of the story.
#[derive(Debug)]
pub struct Sentence {
    /// When the event began.
    pub at: UnixMs,
    /// Who acted: `cluster`, `defib` or `people`.
    pub who: &'static str,
    /// What happened.
    pub text: String,
    /// The rows of the journal that prove it; empty if they have no number yet.
    pub(crate) rows: Vec<i64>,
}

/// The story so far.
#[derive(Debug, Default)]
pub struct Timeline {
    waiting: Vec<Waiting>,
    /// The number of the current row.
    row: Option<i64>,
    /// Sentences since the last cue. They may appear again after the next cue.
    since_cue: BTreeSet<String>,
    /// The findings, causes, guards and runs that the story already has.
    known: BTreeSet<String>,
    /// The longest back-off in the story.
    longest: Duration,
    /// The layer of the last cause. Only a cause in the same or a deeper layer explains more.
    depth: Option<StackLayer>,
    /// The layer of the last cause that was printed.
    cause: Option<Option<StackLayer>>,
    /// How many sentences said where the API works.
    led: u8,
    /// Playbooks that change nothing. The story mentions each of them once.
    harmless: BTreeSet<String>,
    /// Every hold gets a sentence.
    holds: bool,
    /// What is open after the rows so far.
    past: Past,
    /// The number of events without a sentence.
    pub left_out: usize,
}

/// A sentence that may still change.
#[derive(Debug)]
struct Waiting {
    at: UnixMs,
    what: What,
    rows: Vec<i64>,
}

/// The content of a sentence that is not final.
#[derive(Clone, Debug, PartialEq)]
enum What {
    /// A final sentence.
    Said(&'static str, String),
    /// The API cannot be used any more.
    Lost,
    /// etcd has no quorum any more.
    NoQuorum,
    /// A finding, on these nodes.
    Found(String, Vec<String>),
    /// A finding that comes and goes.
    Passes(String, Vec<String>),
    /// The root of an incident, and how it relates to the one before it.
    Cause(&'static str, String, Vec<String>),
    /// A playbook that is ready to run on a node, and why it has no permission.
    Would(String, String, String),
    /// Kubelets that wait before they start a container again.
    Waiting(Vec<String>, Duration),
}

impl Timeline {
    /// `harmless`: the playbooks that change nothing. `holds`: blocks are shown, too.
    #[must_use]
    pub fn new(harmless: BTreeSet<String>, holds: bool) -> Timeline {
        Timeline { harmless, holds, ..Timeline::default() }
    }

    /// The sentences that are ready by now.
    pub fn ready(&mut self, now: UnixMs) -> Vec<Sentence> {
        let ripe = self.waiting.iter().take_while(|one| now.since(one.at) >= WAITS).count();
        self.finish(ripe)
    }

    /// All remaining sentences.
    pub fn rest(&mut self) -> Vec<Sentence> {
        self.finish(self.waiting.len())
    }

    fn finish(&mut self, many: usize) -> Vec<Sentence> {
        let ready: Vec<_> = self.waiting.drain(..many).collect();
        let layer = |one: &Waiting| match &one.what {
            What::Cause(_, finding, _) => Some(diagnosis::find_rule(finding).map(|rule| rule.layer())),
            _ => None,
        };
        self.cause = ready.iter().rev().find_map(layer).or(self.cause);
        ready.into_iter().map(sentence).collect()
    }

    /// The rehearsal broke or repaired something. Its effects are new events, even if they happened before.
    pub fn cue(&mut self, at: UnixMs, breaks: bool, text: &str) {
        self.since_cue.clear();
        if breaks {
            self.depth = None;
        }
        let sign = if breaks { "!" } else { "✓" };
        self.push(at, What::Said("cluster", format!("{sign} {text}")));
    }

    /// This node answers at the VIP again; `None`: the API fails there.
    pub fn service(&mut self, at: UnixMs, node: Option<&str>) {
        let Some(node) = node else { return self.push(at, What::Lost) };
        match self.take_back(&What::Lost) {
            None => self.push(at, What::Said("cluster", format!("✓ the API works at the VIP again: {node} answers"))),
            Some(since) if self.since_cue.insert("moment".to_owned()) => {
                let text = format!("✗ the API fails at the VIP for {}", HumanDuration(at.since(since)));
                self.insert(since, What::Said("cluster", text));
            }
            Some(since) if self.since_cue.insert("moments".to_owned()) => {
                let text = "✗ the API fails at the VIP again and again, for seconds".to_owned();
                self.insert(since, What::Said("cluster", text));
            }
            Some(_) => self.left_out += 1,
        }
    }

    /// etcd has quorum again, with this leader; `None`: it has lost quorum.
    pub fn quorum(&mut self, at: UnixMs, leader: Option<&str>) {
        let Some(leader) = leader else { return self.push(at, What::NoQuorum) };
        match self.take_back(&What::NoQuorum) {
            None => self.push(at, What::Said("cluster", format!("✓ etcd has a quorum again, {leader} leads"))),
            Some(_) => self.left_out += 1,
        }
    }

    /// The node's kubelet waits this long before it starts its API server again.
    pub fn back_off(&mut self, at: UnixMs, node: &str, wait: Duration) {
        let same = self.waiting.iter_mut().find_map(|one| match &mut one.what {
            What::Waiting(nodes, length) if *length == wait => Some(nodes),
            _ => None,
        });
        match same {
            Some(nodes) => nodes.push(node.to_owned()),
            None if wait >= self.longest * LONGER => {
                self.longest = wait;
                self.push(at, What::Waiting(vec![node.to_owned()], wait));
            }
            None => self.left_out += 1,
        }
    }

    /// defib wrote a record.
    pub fn record(&mut self, record: &NewRecord) {
        self.row = None;
        self.take(Stamp { seq: 0, at_ms: record.at_ms }, &record.cluster, &record.body);
    }

    /// The same for a row that has its number.
    pub(crate) fn row(&mut self, row: &RecordRow) {
        self.row = Some(row.seq);
        self.take(row.into(), &row.cluster, &row.body);
    }

    fn take(&mut self, row: Stamp, cluster: &str, body: &RecordBody) {
        let (at, news) = (UnixMs(row.at_ms), self.past.follow(row, cluster, body));
        match body {
            // Advice does not belong to an outage.
            RecordBody::Finding(one)
                if diagnosis::find_rule(&one.finding).is_some_and(|rule| rule.class == Severity::Advice) =>
            {
                self.left_out += 1;
            }
            RecordBody::Finding(one) if matches!(news, Some(News::Found { .. })) => {
                self.found(at, &one.finding, &one.scope, one.flapping)
            }
            RecordBody::Incident(one) if !one.has_state(IncidentState::Closed) => {
                // A root that is only the symptom, or explains nothing, gets the sentence of an ordinary finding.
                if let (Some(root), Some(scope)) = (&one.root, &one.root_scope)
                    && one.findings.iter().any(|other| other.finding != *root)
                    && !crate::api::is_symptom(root)
                {
                    self.cause(at, root, scope);
                }
            }
            RecordBody::Start(_) => {}
            // A report has changes in its own words, with the suspects.
            RecordBody::Changed(one) if one.kind == "workloads" && self.row.is_none() => {
                self.say(at, format!("sees a change: {}", one.text))
            }
            RecordBody::Blocker(one) if self.only_forbidden(at, cluster, one) => {}
            RecordBody::Blocker(one) if one.change == ConditionChange::Raised => {
                let text = if self.holds {
                    format!("cannot run {} on {}: {}", one.playbook, one.node, one.text)
                } else {
                    format!("does not run {} on {}: {}", one.playbook, one.node, one.text)
                };
                let first =
                    self.holds || EXPLAINING.contains(&one.check.as_str()) && self.known.insert(one.check.clone());
                self.unless_known(first, at, text);
            }
            RecordBody::Announced(one) => {
                self.say(at, format!("announces {} on {}: {}", one.playbook, one.node, one.text))
            }
            RecordBody::Decision(one) => self.decision(at, one),
            RecordBody::Run(one) => self.end(at, one),
            RecordBody::Harm(one) => self.say(at, format!("stops acting here, for things got worse: {}", one.text)),
            RecordBody::Route(one) => {
                let text = match one.ready.first().filter(|_| one.direct) {
                    Some(node) => format!("sees that the API works at {node}, though not at the VIP"),
                    None => "sees that the API has worked at the VIP for 30s".to_owned(),
                };
                // The change to the direct route gets one sentence, and so does the change back.
                let first = !one.ready.is_empty() && self.led == u8::from(!one.direct);
                self.led += u8::from(first);
                self.unless_known(first, at, text);
            }
            RecordBody::Command(_) => {
                let text = line::of(body).map_or_else(String::new, |line| line.text);
                self.push(at, What::Said("people", text));
            }
            _ => self.left_out += 1,
        }
    }

    fn found(&mut self, at: UnixMs, finding: &str, scope: &str, passes: bool) {
        let node = (scope != "cluster").then(|| scope.to_owned());
        let same = self.waiting.iter_mut().find_map(|one| match &mut one.what {
            What::Found(name, nodes) | What::Passes(name, nodes) | What::Cause(_, name, nodes) if name == finding => {
                Some((nodes, &mut one.rows))
            }
            _ => None,
        });
        match same {
            Some((nodes, rows)) => {
                nodes.extend(node.filter(|node| !nodes.contains(node)));
                rows.extend(self.row);
            }
            None if self.known.insert(finding.to_owned()) => {
                let kind = if passes { What::Passes } else { What::Found };
                self.push(at, kind(finding.to_owned(), node.into_iter().collect()));
            }
            None => self.left_out += 1,
        }
    }

    /// The newest cause replaces earlier causes that still wait, and the sentence about its own finding.
    fn cause(&mut self, at: UnixMs, finding: &str, scope: &str) {
        let layer = diagnosis::find_rule(finding).map(|rule| rule.layer());
        let deeper = self.depth.is_none() || layer <= self.depth;
        if !deeper || !self.known.insert(format!("cause {finding}")) {
            return;
        }
        self.depth = layer;
        let mut nodes: Vec<String> = (scope != "cluster").then(|| scope.to_owned()).into_iter().collect();
        let mut rows: Vec<i64> = Vec::new();
        self.waiting.retain(|one| match &one.what {
            What::Cause(..) => false,
            What::Found(name, others) | What::Passes(name, others) if name == finding => {
                nodes.clone_from(others);
                rows.extend(&one.rows);
                false
            }
            _ => true,
        });
        rows.extend(self.row);
        let which = match self.cause {
            None => "finds the cause",
            Some(before) if layer < before => "finds the cause behind it",
            Some(_) => "finds another problem",
        };
        self.waiting.push(Waiting { at, what: What::Cause(which, finding.to_owned(), nodes), rows });
    }

    fn decision(&mut self, at: UnixMs, one: &DecisionBody) {
        let DecisionBody { playbook, node, passed_checks: passed, .. } = one;
        if !self.harmless.contains(playbook) {
            self.known.insert(one.run.clone());
            // A guard that let defib act once needs no explanation later.
            self.known.extend(passed.iter().map(|one| one.check.clone()));
            self.say(at, format!("runs the playbook {playbook} on {node}. All {} safety checks passed", passed.len()));
        } else {
            let first = self.known.insert(format!("evidence {playbook}"));
            self.unless_known(first, at, format!("saves the logs of {node}, and changes nothing"));
        }
    }

    fn end(&mut self, at: UnixMs, one: &RunBody) {
        let text = match one.outcome() {
            Some(RunOutcome::Recovered) => format!("sees that it worked: {}", one.text),
            Some(RunOutcome::PartiallyRecovered) => format!("sees that it helped, but not enough: {}", one.text),
            Some(RunOutcome::InstructionsIssued) => return,
            _ => format!("sees that it did not help ({}): {}", one.state, one.text),
        };
        let first = self.known.contains(&one.run);
        self.unless_known(first, at, text);
    }

    /// Whether a playbook lacks only a permission, and would otherwise run now. The story says so once. The sentence
    /// waits, because another row of the same time may add a block.
    fn only_forbidden(&mut self, at: UnixMs, cluster: &str, one: &BlockerBody) -> bool {
        let BlockerBody { playbook, node, .. } = one;
        if self.harmless.contains(playbook) {
            return false;
        }
        let why = match self.past.cluster(cluster).blocks(playbook, node)[..] {
            [only] if only.check == AUTHORITY_GUARD => Some(only.text.clone()),
            _ => None,
        };
        let key = format!("would {playbook}");
        let own = |one: &Waiting| matches!(&one.what, What::Would(own, at, _) if own == playbook && at == node);
        match why {
            Some(why) if self.known.insert(key.clone()) => {
                self.push(at, What::Would(playbook.clone(), node.clone(), why));
                true
            }
            Some(_) => true,
            None => {
                let before = self.waiting.len();
                self.waiting.retain(|one| !own(one) || at.since(one.at) >= WAITS);
                if self.waiting.len() < before {
                    self.known.remove(&key);
                }
                false
            }
        }
    }

    fn unless_known(&mut self, first: bool, at: UnixMs, text: String) {
        if first { self.say(at, text) } else { self.left_out += 1 }
    }

    fn say(&mut self, at: UnixMs, text: String) {
        self.push(at, What::Said("defib", text));
    }

    fn push(&mut self, at: UnixMs, what: What) {
        self.waiting.push(Waiting { at, what, rows: self.row.into_iter().collect() });
    }

    /// Inserts a sentence at the time at which its event began.
    fn insert(&mut self, at: UnixMs, what: What) {
        let place = self.waiting.iter().position(|other| other.at > at).unwrap_or(self.waiting.len());
        self.waiting.insert(place, Waiting { at, what, rows: Vec::new() });
    }

    /// Removes a waiting sentence whose event is already over. Returns when the event began.
    fn take_back(&mut self, what: &What) -> Option<UnixMs> {
        let place = self.waiting.iter().position(|other| other.what == *what)?;
        Some(self.waiting.remove(place).at)
    }
}

/// The final sentence.
fn sentence(Waiting { at, what, rows }: Waiting) -> Sentence {
    let listed = |finding: &str, nodes: &[String]| {
        let nodes: BTreeSet<&str> = nodes.iter().map(String::as_str).collect();
        titled(finding, &Vec::from_iter(nodes))
    };
    let (who, text) = match what {
        What::Said(who, text) => (who, text),
        What::Lost => ("cluster", "✗ the API fails at the VIP".to_owned()),
        What::NoQuorum => ("cluster", "✗ etcd has no quorum: nothing can be written".to_owned()),
        What::Found(finding, nodes) => ("defib", format!("sees that {}", listed(&finding, &nodes))),
        What::Passes(finding, nodes) => ("defib", format!("sees this again and again: {}", listed(&finding, &nodes))),
        What::Cause(which, finding, nodes) => ("defib", format!("{which}: {}", listed(&finding, &nodes))),
        What::Would(playbook, node, why) => ("defib", format!("would run {playbook} on {node} now. It may not: {why}")),
        What::Waiting(nodes, wait) => {
            let also = if nodes.len() > 1 { format!(" (also {})", nodes[1..].join(", ")) } else { String::new() };
            let text = format!("waits {} before it starts the API server again{also}", HumanDuration(wait));
            ("cluster", format!("the kubelet of {} {text}", nodes[0]))
        }
    };
    Sentence { at, who, text, rows }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn texts(sentences: Vec<Sentence>) -> Vec<String> {
        sentences.into_iter().map(|one| format!("{} {}", one.who, one.text)).collect()
    }

    fn record(at: i64, kind: &str, body: Value) -> NewRecord {
        NewRecord { at_ms: at, cluster: "prod".to_owned(), body: RecordBody::from_columns(kind, &body) }
    }

    #[test]
    fn an_outage_of_a_moment_is_one_sentence_and_many_are_two() {
        let mut timeline = Timeline::default();
        for at in [0, 10_000, 20_000] {
            timeline.service(UnixMs(at), None);
            assert!(timeline.ready(UnixMs(at + 1_000)).len() <= 1);
            timeline.service(UnixMs(at + 2_000), Some("cp1"));
        }
        timeline.service(UnixMs(30_000), None);
        let told = texts(timeline.rest());
        assert_eq!(told.last().map(String::as_str), Some("cluster ✗ the API fails at the VIP"), "{told:?}");
        assert_eq!(timeline.left_out, 1);
    }

    #[test]
    fn the_same_on_three_nodes_is_one_sentence_and_so_is_a_cause_that_has_a_cause() {
        let mut timeline = Timeline::default();
        let raised = |scope: &str, finding: &str| json!({"finding": finding, "scope": scope, "change": "raised"});
        for (at, node) in [(0, "cp1"), (1_000, "cp2"), (2_000, "cp3")] {
            timeline.record(&record(at, "finding", raised(node, "host-starved")));
        }
        for root in ["etcd-starved", "host-starved"] {
            let findings = json!([{"finding": root, "scope": "cp1"}, {"finding": "vip-lost", "scope": "cluster"}]);
            let body =
                json!({"incident": "I-1", "state": "open", "root": root, "root_scope": "cp1", "findings": findings});
            timeline.record(&record(3_000, "incident", body));
        }
        assert!(timeline.ready(UnixMs(4_000)).is_empty());
        let cause = "defib finds the cause: the hypervisor gives cp1 too little CPU time (also cp2, cp3)";
        assert_eq!(texts(timeline.ready(UnixMs(8_000))), [cause]);
        timeline.record(&record(60_000, "finding", raised("cp2", "host-starved")));
        assert!(timeline.rest().is_empty() && timeline.left_out == 1);
    }

    #[test]
    fn what_would_run_if_it_were_allowed_is_told_once_and_only_where_nothing_else_holds_it() {
        let mut timeline = Timeline::default();
        let mut hold = |at: i64, check: &str, change: &str| {
            let body =
                json!({"playbook": "restart-kubelet", "node": "cp1", "check": check, "change": change, "text": "why"});
            timeline.record(&record(at, "hold", body));
            texts(timeline.ready(UnixMs(at)))
        };
        assert!(hold(0, "authority", "raised").is_empty() && hold(0, "service", "raised").is_empty());
        assert!(hold(60_000, "service", "lifted").is_empty());
        let would = "defib would run restart-kubelet on cp1 now. It may not: why";
        assert_eq!(hold(70_000, "service", "raised"), [would]);
        assert!(hold(80_000, "service", "lifted").is_empty() && hold(90_000, "service", "raised").is_empty());
    }

    #[test]
    fn holds_are_told_where_they_are_asked_for() {
        let hold = |check: &str| {
            let body = json!({"playbook": "restart-kubelet", "node": "cp1", "check": check, "change": "raised", "text": "why"});
            record(0, "hold", body)
        };
        let told = |holds| {
            let mut timeline = Timeline::new(BTreeSet::new(), holds);
            ["quorum", "identity", "quorum"].map(hold).iter().for_each(|record| timeline.record(record));
            texts(timeline.rest())
        };
        assert_eq!(told(false), ["defib does not run restart-kubelet on cp1: why"]);
        assert_eq!(told(true), ["defib cannot run restart-kubelet on cp1: why"; 3]);
    }
}
