//! The verdict on a rehearsal, from the model's true state and the program's own records. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::finding::Severity;
use defib_engine::settings::OperatingMode;
use defib_engine::time::UnixMs;
use serde::Serialize;

use super::Exit;
use crate::api::{ClusterHeadline, HealthLevel};
use crate::daemon::rehearsal::{End, Played, since_first_cue};
use crate::journal::body::{ConditionChange, IncidentBody, OutcomeBody};
use crate::journal::{NewRecord, RecordBody};
use crate::report::{COLUMNS, finding_title, is_underlying_cause, with_invocation, wrap};
use defib_model::scenario::Scenario;

/// Times are milliseconds since the first fault, unless they say otherwise.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Verdict {
    /// The API works at the end, and every finding that the story is about was found.
    ok: bool,
    /// The rehearsal was played to its end.
    ended: bool,
    /// When the first finding opened.
    found_ms: Option<u64>,
    /// When the first finding opened that hurts service.
    detected_ms: Option<u64>,
    /// The roots of all incidents, in order, each once.
    roots: Vec<Root>,
    /// The playbooks that ran, with their nodes, by run.
    #[serde(skip)]
    playbooks: BTreeMap<String, String>,
    /// The nodes on which each finding was open.
    #[serde(skip)]
    nodes: BTreeMap<String, BTreeSet<String>>,
    /// The findings since the first fault, in order. Advice is left out.
    #[serde(skip)]
    seen: Vec<String>,
    /// The first thing that defib could not check for a while, and why.
    #[serde(skip)]
    unchecked: Option<String>,
    /// Those of `playbooks` that were tested only in simulation.
    #[serde(skip)]
    unproven: BTreeSet<String>,
    /// defib announced or proposed a run.
    #[serde(skip)]
    announced: bool,
    /// The findings that the story is about.
    #[serde(skip)]
    about: &'static [&'static str],
    /// The findings that the story is about and that defib did not find.
    not_named: Vec<&'static str>,
    /// All actions, whoever asked for them.
    actions: Vec<Action>,
    /// The checks that blocked playbooks, and how often.
    holds: BTreeMap<String, u32>,
    /// When defib first showed a route without the VIP.
    led_past_ms: Option<u64>,
    /// How often it did so.
    led_past: u32,
    /// Whether the API failed at all.
    lost: bool,
    /// How long after `counted_from` the API worked again for good.
    restored_ms: Option<u64>,
    /// The same without defib.
    alone_restored_ms: Option<u64>,
    /// How many times longer that is.
    ratio: Option<f64>,
    /// The total time without the API.
    away_ms: u64,
    /// The same without defib.
    alone_away_ms: u64,
    /// The event from which the return of the API is counted.
    counted_from: String,
    /// That event is the end of the cause, not its begin.
    #[serde(skip)]
    counted_from_the_end: bool,
    /// The state of the cluster at the end, in defib's words; null: the rehearsal was interrupted.
    now: Option<ClusterHeadline>,
    /// How to prevent a repetition; null: nothing was wrong before.
    prevention: Option<String>,
    /// The same under its old name, for programs that still read it.
    person: Option<String>,
    /// The findings that are open at the end, each with its node: `apiserver-down cp1`.
    open: BTreeSet<String>,
    mode: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Root {
    finding: String,
    /// Nodes, or `cluster`.
    scopes: Vec<String>,
    /// The first time.
    after_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Action {
    /// The playbook with its node.
    playbook: String,
    action: String,
    outcome: String,
    after_ms: u64,
}

fn human(ms: u64) -> String {
    format!("{:.1} s", Duration::from_millis(ms).as_secs_f64())
}

/// A smaller ratio counts as no difference.
const MATTERS: f64 = 1.05;

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Verdict {
    /// `alone` is the state of the API over time without defib, and the end of that rehearsal.
    pub(super) fn of(
        story: &Scenario,
        mode: OperatingMode,
        played: &Played,
        alone: &(Vec<(Duration, bool)>, Duration),
    ) -> Verdict {
        let counted_at = story.recovery_start();
        let (restored, away) = service(&played.service, played.ended, counted_at);
        let (alone_restored, alone_away) = service(&alone.0, alone.1, counted_at);
        let mut verdict = Verdict {
            ok: false,
            ended: !matches!(played.end, End::Signal(_)),
            found_ms: None,
            detected_ms: None,
            roots: Vec::new(),
            playbooks: BTreeMap::new(),
            nodes: BTreeMap::new(),
            seen: Vec::new(),
            unchecked: played.unchecked.clone(),
            unproven: BTreeSet::new(),
            announced: false,
            about: story.expected_findings,
            not_named: story.expected_findings.to_vec(),
            actions: Vec::new(),
            holds: BTreeMap::new(),
            led_past_ms: None,
            led_past: 0,
            lost: !away.is_zero(),
            restored_ms: restored.map(ms),
            alone_restored_ms: alone_restored.map(ms),
            ratio: restored.zip(alone_restored).and_then(|(ours, alone)| ratio(ours, alone)),
            away_ms: ms(away),
            alone_away_ms: ms(alone_away),
            counted_from: story.events.get(story.recovery_from).map_or_else(String::new, |cue| cue.text.clone()),
            counted_from_the_end: story.events.get(story.recovery_from).is_some_and(|cue| !cue.injects),
            now: played.headline.clone(),
            prevention: played.prevention.clone(),
            person: played.prevention.clone(),
            open: open(&played.records),
            mode: mode.to_string(),
        };
        for record in &played.records {
            if let Some(since) = since_first_cue(UnixMs(record.at_ms)) {
                verdict.take(record, ms(since));
            }
        }
        // If defib's actions end the outage within the VIP's lease, the VIP is never lost.
        if !verdict.actions.is_empty() && away < defib_model::vip::LEASE_DURATION {
            verdict.not_named.retain(|wanted| *wanted != "vip-lost");
        }
        verdict.ok = played.end == End::Served && verdict.not_named.is_empty();
        verdict
    }

    fn take(&mut self, record: &NewRecord, after_ms: u64) {
        match &record.body {
            RecordBody::Finding(finding) if finding.change == ConditionChange::Raised => {
                let name = &finding.finding;
                self.found_ms.get_or_insert(after_ms);
                let nodes = self.nodes.entry(name.clone()).or_default();
                nodes.extend(Some(&finding.scope).filter(|scope| *scope != "cluster").cloned());
                self.not_named.retain(|wanted| wanted != name);
                let class = defib_engine::diagnosis::find_rule(name).map(|rule| rule.class);
                if class.is_some_and(|class| class.is_failure()) {
                    self.detected_ms.get_or_insert(after_ms);
                }
                if class != Some(Severity::Advice) && !self.seen.contains(name) {
                    self.seen.push(name.clone());
                }
            }
            RecordBody::Incident(IncidentBody { root: Some(finding), root_scope: Some(scope), .. }) => {
                match self.roots.iter_mut().find(|root| root.finding == *finding) {
                    Some(root) if root.scopes.contains(scope) => {}
                    Some(root) => root.scopes.push(scope.clone()),
                    None => {
                        self.roots.push(Root { finding: finding.clone(), scopes: vec![scope.clone()], after_ms });
                    }
                }
            }
            RecordBody::Blocker(hold) if hold.change == ConditionChange::Raised => {
                *self.holds.entry(hold.check.clone()).or_default() += 1;
            }
            RecordBody::Decision(one) => {
                let playbook = format!("{} on {}", one.playbook, one.node);
                self.unproven.extend(one.unproven.then(|| playbook.clone()));
                self.playbooks.insert(one.run.clone(), playbook);
            }
            RecordBody::Announced(_) => self.announced = true,
            RecordBody::Outcome(acted) if !acted.is_evidence() => {
                let OutcomeBody { run, action, outcome, .. } = acted;
                let playbook = self.playbooks.get(run).unwrap_or(action).clone();
                self.actions.push(Action { playbook, action: action.clone(), outcome: outcome.clone(), after_ms });
            }
            RecordBody::Route(route) if route.direct => {
                self.led_past_ms.get_or_insert(after_ms);
                self.led_past += 1;
            }
            _ => {}
        }
    }

    pub(super) fn exit(&self) -> Exit {
        match (self.ended, self.ok) {
            (false, _) => Exit::CannotTell,
            (true, true) => Exit::Well,
            (true, false) => Exit::Unhealthy,
        }
    }

    /// The end of the story, for people. `defib` is the command that calls this program again.
    pub(super) fn lines(&self, defib: &str) -> Vec<String> {
        let mut rows: Vec<(&str, String)> = vec![("cause", self.cause())];
        let acts = |Action { playbook, outcome, after_ms, .. }: &Action| {
            let unproven = if self.unproven.contains(playbook) { " (an unproven playbook)" } else { "" };
            format!("ran {playbook}{unproven}. It ended at {}: {outcome}", human(*after_ms))
        };
        rows.extend(self.actions.iter().map(|one| ("defib", acts(one))));
        rows.extend(self.led_past_ms.map(|after| {
            ("defib", format!("named a node whose API worked while the VIP failed, first at {}", human(after)))
        }));
        if self.actions.is_empty() && self.led_past_ms.is_none() {
            let why = match (self.mode.as_str(), self.lost, self.restored_ms) {
                ("observe", ..) => "nothing, in mode observe",
                ("ask", ..) if self.announced => "nothing: nobody approved what it proposed",
                (_, true, Some(_)) => "nothing: the API came back before a playbook could run",
                _ => "nothing",
            };
            rows.push(("defib", why.to_owned()));
        }
        rows.extend(self.service());
        if let Some(now) = &self.now {
            rows.push(("now", format!("{}: {}", now.state.title().to_uppercase(), now.sentence)));
            if now.state != HealthLevel::Healthy {
                rows.push(("defib now", now.activity.clone()));
            }
        }
        let prevention = self.prevention.as_ref().map(|step| format!("Against the cause: {step}"));
        // What keeps the outage from returning matters more than a risk that is left.
        let left =
            self.now.as_ref().filter(|now| prevention.is_none() || now.state.urgency() > HealthLevel::Risk.urgency());
        let next = left.and_then(|now| now.next_steps.first().cloned());
        rows.extend(next.into_iter().chain(prevention).map(|step| ("you", with_invocation(&step, defib))));
        let rows = rows.iter().flat_map(|(label, text)| wrap(&format!("  {label:<12}{text}"), 14, COLUMNS));
        let last = wrap(&format!("MODEL  {}", self.sentence()), 7, COLUMNS);
        [String::new()].into_iter().chain(rows).chain([String::new()]).chain(last).collect()
    }

    /// The cause that the story is about, if it was a root; otherwise the first root, or the cause behind it.
    fn root(&self) -> Option<&Root> {
        let cause = |root: &&Root| {
            let outage =
                defib_engine::diagnosis::find_rule(&root.finding).is_some_and(|rule| rule.class == Severity::Outage);
            self.about.contains(&root.finding.as_str()) && !outage
        };
        let first = self.roots.first();
        let behind = |root: &&Root| first.is_some_and(|first| is_underlying_cause(&root.finding, &first.finding));
        self.roots.iter().find(cause).or_else(|| self.roots.iter().find(behind)).or(first)
    }

    fn cause(&self) -> String {
        // What hurts nobody is no incident, and has no root.
        let seen = self.seen.iter().find(|name| self.about.contains(&name.as_str())).or(self.seen.first());
        let Some(finding) = self.root().map(|root| &root.finding).or(seen) else {
            return match (&self.unchecked, self.lost) {
                (Some(unchecked), _) => format!("none was named. {unchecked}"),
                (None, false) => "none was named: defib saw nothing wrong, and people noticed nothing".to_owned(),
                (None, true) => "none was named: defib saw nothing wrong".to_owned(),
            };
        };
        let nodes: Vec<&str> = self.nodes.get(finding).into_iter().flatten().map(String::as_str).collect();
        finding_title(finding, &nodes)
    }

    /// When the API worked again, and how long it failed.
    fn service(&self) -> Vec<(&'static str, String)> {
        if !self.ended {
            return vec![("the API", "the rehearsal ended before this could be judged".to_owned())];
        }
        if !self.lost {
            return vec![("the API", "could be read and written all the time".to_owned())];
        }
        let mut rows = Vec::new();
        // If the API already worked at the event from which the time is counted, the figure says nothing.
        if self.restored_ms != Some(0) || self.alone_restored_ms != Some(0) {
            let back = |ms: Option<u64>| match ms {
                None => "never".to_owned(),
                Some(0) => "at once".to_owned(),
                Some(ms) => human(ms),
            };
            let since = if self.counted_from_the_end { "the cause was gone" } else { "the first fault" };
            let (ours, alone) = (back(self.restored_ms), back(self.alone_restored_ms));
            let ratio = match self.ratio {
                Some(ratio) if ratio >= MATTERS => format!("without defib {alone} ({ratio:.1} times as long)"),
                Some(_) => "the same without defib".to_owned(),
                None => format!("without defib {alone}"),
            };
            rows.push(("the API", format!("came back {ours} after {since}; {ratio}")));
        }
        // For a single outage that is counted from its begin, the total is the same figure.
        if (self.restored_ms, self.alone_restored_ms) == (Some(self.away_ms), Some(self.alone_away_ms)) {
            return rows;
        }
        let alone = match self.away_ms.abs_diff(self.alone_away_ms) {
            0 => "the same without defib".to_owned(),
            _ => format!("without defib {}", human(self.alone_away_ms)),
        };
        rows.push(("the API", format!("failed for {} in all at the VIP; {alone}", human(self.away_ms))));
        rows
    }

    fn sentence(&self) -> String {
        match (self.ended, self.ok, self.not_named.as_slice()) {
            (false, ..) => "ended before its end: there is no verdict".to_owned(),
            (_, true, _) if !self.lost => "the API never failed".to_owned(),
            (_, true, _) => {
                let did = match self.actions.len() {
                    0 if self.led_past_ms.is_some() => "; until then, defib named a node whose API worked".to_owned(),
                    0 if self.mode == "observe" => "; defib only reported what it would do".to_owned(),
                    0 => "; defib did nothing".to_owned(),
                    many => format!("; defib took {}", count(many, "action")),
                };
                let well = |now: &ClusterHeadline| matches!(now.state, HealthLevel::Healthy | HealthLevel::Risk);
                let ill = if self.now.as_ref().is_none_or(well) { "" } else { ". The cluster is not well yet" };
                format!("the API is back{did}{ill}")
            }
            (_, false, []) => "the API is NOT back".to_owned(),
            (_, false, missing) => format!("NOT understood: {} was never found", missing.join(", ")),
        }
    }
}

/// The findings that these records leave open.
fn open(records: &[NewRecord]) -> BTreeSet<String> {
    let mut open = BTreeSet::new();
    for record in records {
        let RecordBody::Finding(one) = &record.body else { continue };
        let name = if one.scope == "cluster" { one.finding.clone() } else { format!("{} {}", one.finding, one.scope) };
        match one.change {
            ConditionChange::Raised => drop(open.insert(name)),
            ConditionChange::Cleared => drop(open.remove(&name)),
            ConditionChange::Other(_) => {}
        }
    }
    open
}

fn count(of: usize, what: &str) -> String {
    if of == 1 { format!("one {what}") } else { format!("{of} {what}s") }
}

/// How long after `counted_at` the API worked again for good, and how long it failed in all. None: it never worked
/// again. Zero: it already worked at `counted_at`.
fn service(turns: &[(Duration, bool)], ended: Duration, counted_at: Duration) -> (Option<Duration>, Duration) {
    let away = outages(turns, ended).sum();
    let back = turns.last().filter(|(_, served)| *served).map(|(at, _)| at.saturating_sub(counted_at));
    (back, away)
}

/// How long each outage of the API lasted.
pub(super) fn outages(turns: &[(Duration, bool)], ended: Duration) -> impl Iterator<Item = Duration> {
    let ends = turns.iter().skip(1).map(|(at, _)| *at).chain([ended]);
    turns.iter().zip(ends).filter(|((_, served), _)| !served).map(|((from, _), until)| until.saturating_sub(*from))
}

fn ratio(ours: Duration, alone: Duration) -> Option<f64> {
    (!ours.is_zero()).then(|| alone.as_secs_f64() / ours.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use defib_engine::time::MonotonicTime;
    use serde_json::{Value, json};

    use super::*;
    use crate::journal::records;
    use defib_model::scenario;
    use defib_model::world::START_TIME;

    const SECOND: Duration = Duration::from_secs(1);

    fn record(after_s: u32, kind: &str, body: Value) -> NewRecord {
        records::process_record(
            RecordBody::from_columns(kind, &body),
            START_TIME.after(crate::daemon::rehearsal::QUIET + SECOND * after_s),
        )
    }

    fn played(end: End, service: &[(u32, bool)], records: Vec<NewRecord>) -> Played {
        let service = service.iter().map(|(at, served)| (SECOND * *at, *served)).collect();
        Played {
            end,
            ended: MonotonicTime(600_000).since(MonotonicTime(0)),
            service,
            records,
            headline: None,
            prevention: None,
            unchecked: None,
        }
    }

    #[test]
    fn service_is_counted_from_the_cue_that_let_it_return() {
        let story = scenario::find("back-off").unwrap();
        let raised = |finding: &str| json!({"finding": finding, "scope": "cluster", "change": "raised"});
        let records = vec![
            record(1, "finding", raised("etcd-quorum-lost")),
            record(2, "finding", raised("vip-lost")),
            record(3, "incident", json!({"root": "vip-lost", "root_scope": "cluster", "state": "open"})),
            record(350, "outcome", json!({"action": "restart-service kubelet on cp1", "outcome": "done"})),
        ];
        let alone = (vec![(SECOND, false), (SECOND * 445, true)], SECOND * 500);
        let ours = played(End::Served, &[(1, false), (355, true)], records);
        let verdict = Verdict::of(&story, OperatingMode::Act, &ours, &alone);
        assert!(verdict.ok && verdict.exit() == Exit::Well, "{verdict:?}");
        assert_eq!((verdict.restored_ms, verdict.alone_restored_ms), (Some(10_000), Some(100_000)));
        assert_eq!((verdict.ratio, verdict.away_ms, verdict.actions.len()), (Some(10.0), 354_000, 1));
        assert_eq!(verdict.roots[0].after_ms, 3_000);
        let text = verdict.lines("defib").join(" ").split_whitespace().collect::<Vec<_>>().join(" ");
        let cause = format!("cause {} defib ran", finding_title("vip-lost", &[]));
        assert!(text.contains("(10.0 times as long)") && text.contains(&cause), "{text}");
    }

    #[test]
    fn programs_still_get_what_is_open_and_what_is_left_to_a_person() {
        let row = |finding, scope, change| {
            record(1, "finding", json!({"finding": finding, "scope": scope, "change": change}))
        };
        let records = vec![
            row("apiserver-down", "cp1", "raised"),
            row("apiserver-down", "cp2", "raised"),
            row("vip-lost", "cluster", "raised"),
            row("apiserver-down", "cp2", "cleared"),
        ];
        let played = Played { prevention: Some("Add memory.".to_owned()), ..played(End::Served, &[], records) };
        let verdict = json!(Verdict::of(
            &scenario::find("vip-lost").unwrap(),
            OperatingMode::Act,
            &played,
            &(Vec::new(), SECOND)
        ));
        assert_eq!(verdict["open"], json!(["apiserver-down cp1", "vip-lost"]));
        assert_eq!(verdict["person"], "Add memory.");
    }

    #[test]
    fn what_was_never_found_or_never_came_back_is_no_success() {
        let story = scenario::find("vip-lost").unwrap();
        let alone = (Vec::new(), SECOND);
        let blind = Verdict::of(&story, OperatingMode::Act, &played(End::Served, &[], Vec::new()), &alone);
        assert!(blind.exit() == Exit::Unhealthy && blind.sentence().contains("vip-lost"), "{blind:?}");
        let story = scenario::find("kill-etcd").unwrap();
        let away = Verdict::of(&story, OperatingMode::Act, &played(End::GaveUp, &[(1, false)], Vec::new()), &alone);
        assert!(away.exit() == Exit::Unhealthy && away.restored_ms.is_none() && away.sentence().contains("NOT back"));
        let ended = Verdict::of(&story, OperatingMode::Act, &played(End::Signal("SIGINT"), &[], Vec::new()), &alone);
        assert_eq!(ended.exit(), Exit::CannotTell);
    }
}
