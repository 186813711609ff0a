//! The report of an incident, from the journal's rows alone: for people who were not there.
//!
//! Every sentence names the rows that prove it. The report uses existing words: those of `defib status` for the state
//! of the cluster (`stretches`), those of a rehearsal for the events ([`Timeline`]), and the dashboard's tree for the
//! causes. Left out: reading the journal, which the command line does.

mod actions;
mod changes;
mod logs;
mod markdown;
mod stretches;
mod to_do;
mod words;
mod would_have_run;

use std::collections::{BTreeMap, BTreeSet};

use defib_engine::diagnosis::{self, Component};
use defib_engine::finding::FindingKey;
use defib_engine::incident;
use defib_engine::record::IncidentState;
use defib_engine::status::ClusterStatus;
use defib_engine::time::{MonotonicTime, UnixMs};
use defib_journal::body;
use defib_journal::{RecordBody, RecordRow, restore};

use super::is_behind;
use super::picture::{Branch, titled};
use super::timeline::{Sentence, Timeline};
use crate::api::{self, About, Brief, Frame, Level, Named, Postmortem, State, Statement, grouped};
use crate::past::{self, Cluster, Past, Raised};
use actions::Ran;
pub use logs::logged;
pub use markdown::markdown;
use stretches::{Outage, Stretch};
use words::{counted, lasted, moment};

/// How long before the incident the report looks for changes.
pub const BEFORE_MS: i64 = 60 * 60 * 1_000;
/// The greatest number of rows after a sentence.
const ROWS_MAX: usize = 4;
/// The greatest number of lines in the timeline.
const LINES_MAX: usize = 60;
/// The greatest number of outages that are listed one by one.
const OUTAGES_MAX: usize = 10;
const UNSEEN: &str = "The journal does not say whether people could use the cluster";

/// The input of a report.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The cluster as the configuration has it.
    pub about: About<'a>,
    /// The incident's id.
    pub incident: &'a str,
    /// The rows of the cluster and of the program itself, the oldest first: all rows from an hour before the incident
    /// on, and only the findings from the time before that.
    pub rows: &'a [RecordRow],
    /// The numbers of rows that could not be read.
    pub damaged: &'a [i64],
    /// The end of what the journal knows, Unix milliseconds.
    pub until_ms: i64,
    /// A daemon watches now.
    pub watched: bool,
    /// It happened to a model.
    pub model: bool,
    /// Network check addresses are configured, so defib can notice that its own network is broken.
    pub canaries: bool,
    /// The playbooks that change nothing.
    pub harmless: &'a BTreeSet<String>,
}

/// An incident, from its own rows.
struct Story<'a> {
    source: Source<'a>,
    /// The cluster after the last row.
    end: &'a Cluster,
    /// The first and the last row of the incident.
    rows: [i64; 2],
    /// The last record of the incident.
    last: &'a body::IncidentBody,
    began_ms: i64,
    /// None: it is not over.
    ended_ms: Option<i64>,
    root: Option<Named>,
    /// Its findings, each with the row that first raised it.
    had: BTreeMap<FindingKey, Raised>,
    /// The pairs of findings that were open at the same time: only those can explain each other.
    met: BTreeSet<(FindingKey, FindingKey)>,
}

/// The report; none if no row is about the incident.
#[must_use]
pub fn made(source: Source<'_>) -> Option<Postmortem> {
    let past = Past::of(source.rows);
    let mut story = Story::of(source, past.cluster(&source.about.watched.name))?;
    let stretches = stretches::all(source);
    // An outage begins with its first evidence, before any finding opens.
    let first = stretches.iter().rfind(|stretch| stretch.from_ms <= story.began_ms);
    if let Some(outage) = first.filter(|stretch| stretch.level == Some(Level::Outage)) {
        story.began_ms = outage.from_ms;
    }
    let stretches = stretches::within(&stretches, story.began_ms, story.until_ms());
    let outages = stretches::outages(&stretches);
    let runs = actions::runs(story.end, story.began_ms, source.harmless);
    let to_do = story.to_do();
    let brief = story.brief(&stretches, &outages, &runs);
    let worst = stretches.iter().map(|one| one.level.unwrap_or(Level::Unknown)).max();
    Some(Postmortem {
        version: api::VERSION,
        model: source.model,
        cluster: source.about.watched.name.clone(),
        incident: source.incident.to_owned(),
        worst: worst.unwrap_or(Level::Unknown),
        began_ms: story.began_ms,
        ended_ms: story.ended_ms,
        outage_ms: u64::try_from(outages.iter().map(|one| one.lasted_ms).sum::<i64>()).unwrap_or(0),
        root: story.root.clone(),
        summary: summary(&brief, &to_do),
        brief,
        impact: story.impact(&stretches, &outages),
        cause: vec![story.cause()],
        chain: story.chain(),
        before: story.before(),
        timeline: story.timeline(&stretches, &outages),
        logged: Vec::new(),
        done: actions::done(&runs, source.incident, story.rows),
        would_have_run: would_have_run::statements(story.end, (story.began_ms, story.until_ms()), source.harmless),
        not_done: actions::blocked(story.end, (story.began_ms, story.until_ms()), source.harmless),
        to_do,
        gaps: story.gaps(&stretches),
    })
}

fn summary(brief: &Brief, to_do: &[Statement]) -> Vec<Statement> {
    let Brief { happened, affected, cause, suspect, course } = brief.clone();
    let labelled = |label: &str, one: Statement| Statement { text: format!("{label}: {}", one.text), ..one };
    let mut said = vec![happened];
    said.extend(affected.map(|one| labelled("Affected", one)));
    said.extend(cause.map(|one| labelled("Cause", one)));
    said.extend(suspect.into_iter().chain(course));
    if let Some(first) = to_do.first() {
        let points = counted(to_do.iter().filter(|one| one.depth == 0).count() as u64, "point");
        said.push(statement(format!("Left to do: {points}, at the end of this report"), first.rows.clone()));
    }
    said
}

/// A sentence with its rows. Of many rows only the first and the last are kept.
fn statement(text: String, rows: impl IntoIterator<Item = i64>) -> Statement {
    let mut rows = Vec::from_iter(BTreeSet::from_iter(rows));
    if rows.len() > ROWS_MAX {
        rows.drain(ROWS_MAX - 1..rows.len() - 1);
    }
    let text = if text.ends_with(['.', '!', '?']) { text } else { text + "." };
    Statement { text, rows, ..Statement::default() }
}

impl<'a> Story<'a> {
    fn of(source: Source<'a>, end: &'a Cluster) -> Option<Story<'a>> {
        let own = end.incident_rows.get(source.incident)?;
        let ((first, _), (ended, last)) = (own.first()?, own.last()?);
        let mut past = Past::default();
        let mut had: BTreeMap<FindingKey, Raised> = BTreeMap::new();
        let (mut met, mut began_ms) = (BTreeSet::new(), None);
        let mut meet = |key: &FindingKey, other: &FindingKey| {
            met.extend([(key.clone(), other.clone()), (other.clone(), key.clone())]);
        };
        for row in source.rows {
            past.take(row);
            let open = || past.cluster(&source.about.watched.name).open();
            match &row.body {
                RecordBody::Finding(one) if one.change == body::ConditionChange::Raised => {
                    let Some(key) = restore::parse_finding_key(&one.finding, &one.scope) else { continue };
                    open().keys().for_each(|other| meet(&key, other));
                }
                RecordBody::Incident(one) if one.incident == source.incident => {
                    let keys = one
                        .findings
                        .iter()
                        .filter_map(|named| restore::parse_finding_key(&named.finding, &named.scope));
                    let (keys, open): (Vec<FindingKey>, _) = (keys.collect(), open());
                    // For a finding that was raised before the journal begins, this row is the earliest evidence.
                    let here = Raised { seq: row.seq, at_ms: row.at_ms, ..Raised::default() };
                    for key in &keys {
                        keys.iter().filter(|_| !open.contains_key(key)).for_each(|other| meet(key, other));
                        had.entry(key.clone()).or_insert(open.get(key).unwrap_or(&here).clone());
                    }
                    // The incident's first row is written seconds after its first finding. A risk that explains it may
                    // be years older.
                    began_ms = began_ms.or_else(|| {
                        let hurts = had.iter().filter(|(key, _)| Level::of_rule(key.rule) >= Some(Level::Degraded));
                        Some(hurts.map(|(_, raised)| raised.at_ms).fold(row.at_ms, i64::min))
                    });
                }
                _ => {}
            }
        }
        let root = root(source);
        // `status` names a new root at once, and the incident's row follows five seconds later.
        had.extend(
            end.open()
                .into_iter()
                .filter(|(key, _)| root == Some(key.into()) && !had.contains_key(key))
                .collect::<Vec<_>>(),
        );
        let ended_ms = last.has_state(IncidentState::Closed).then_some(ended.at_ms);
        Some(Story {
            source,
            end,
            rows: [first.seq, ended.seq],
            last,
            began_ms: began_ms.unwrap_or(first.at_ms),
            // An incident that has just opened again has no row for that yet.
            ended_ms: ended_ms.filter(|_| end.root_of(source.incident).is_none()),
            root,
            had,
            met,
        })
    }

    /// The end of the incident, or of what the journal knows.
    fn until_ms(&self) -> i64 {
        self.ended_ms.unwrap_or(self.source.until_ms)
    }

    fn at(&self, ms: i64) -> String {
        moment(ms, self.began_ms)
    }

    /// The rows that raised this finding; if there are none, the incident's own rows.
    fn raised(&self, finding: &str) -> Vec<i64> {
        let rows: Vec<i64> =
            self.had.iter().filter(|(key, _)| key.rule == finding).map(|(_, raised)| raised.seq).collect();
        if rows.is_empty() { self.rows.to_vec() } else { rows }
    }

    /// What is wrong at the root, on every node that had it.
    fn titled(&self, root: &Named) -> String {
        let such = self.had.keys().filter(|key| key.rule == root.finding);
        let nodes: Vec<&str> = such.map(|key| node(key).unwrap_or("")).collect();
        let first = if root.scope == "cluster" { "" } else { root.scope.as_str() };
        titled(&root.finding, &if nodes.is_empty() { vec![first] } else { nodes })
    }

    fn brief(&self, stretches: &[Stretch], outages: &[Outage], runs: &[Ran<'_>]) -> Brief {
        let happened = match (outages.first(), outages.last()) {
            (Some(first), Some(last)) => {
                let longest = outages.iter().max_by_key(|one| one.lasted_ms).map_or("", Outage::sentence);
                let rows = first.rows.iter().take(1).chain(last.rows.last());
                statement(format!("{}: {}", self.length(&Outage::over(outages)), quoted(longest)), rows.copied())
            }
            _ => match longest(stretches, Level::Degraded) {
                Some(one) => statement(format!("No outage, but degraded: {}", quoted(&one.sentence)), one.rows.clone()),
                None if was_seen(stretches) => statement("No outage".to_owned(), self.rows),
                None => statement(UNSEEN.to_owned(), self.rows),
            },
        };
        let affected = super::affected(self.source.rows, self.began_ms..=self.until_ms());
        let cause = |root: &Named| super::as_cause(&root.finding, self.titled(root));
        Brief {
            happened,
            affected: affected.map(|(who, seq)| statement(who.to_owned(), [seq])),
            cause: self.root.as_ref().map(|root| statement(cause(root), self.raised(&root.finding))),
            suspect: self.suspect(),
            course: vec![actions::summary(runs, self.rows), self.end(stretches)],
        }
    }

    /// Whether the incident is over, and the last state of the cluster.
    fn end(&self, stretches: &[Stretch]) -> Statement {
        if let Some(ended_ms) = self.ended_ms {
            return statement(format!("All of it was over by {} UTC", self.at(ended_ms)), [self.rows[1]]);
        }
        let last = stretches.iter().rfind(|one| one.level.is_some());
        let (how, rows) = last.map_or(("", &[][..]), |one| (one.sentence.as_str(), one.rows.as_slice()));
        let when = match self.source.watched {
            true => String::new(),
            false => format!(" when the journal ends, at {} UTC", self.at(self.source.until_ms)),
        };
        let over = if last.is_some_and(|one| one.level != Some(Level::Outage)) { "Not well yet" } else { "Not over" };
        statement(format!("{over}{when}. {how}").trim_end().to_owned(), rows.iter().copied().chain([self.rows[1]]))
    }

    /// `Outage of 6 minutes 12 seconds, from 00:06:33 to 00:12:46 UTC`.
    fn length(&self, one: &Outage) -> String {
        let (from, lasted) = (self.at(one.from_ms), lasted(one.lasted_ms));
        let goes_on = self.ended_ms.is_none() && one.until_ms >= self.source.until_ms;
        let until = self.at(one.until_ms);
        match (one.times, goes_on) {
            (1, false) => format!("Outage of {lasted}, from {from} to {until} UTC"),
            (1, true) => format!("Outage since {from} UTC, for {lasted} so far"),
            (many, _) => format!("{many} outages from {from} to {until} UTC, {lasted} in all"),
        }
    }

    fn impact(&self, stretches: &[Stretch], outages: &[Outage]) -> Vec<Statement> {
        let lines = outages.iter().take(OUTAGES_MAX);
        let lines =
            lines.map(|one| statement(format!("{}: {}", self.length(one), quoted(one.sentence())), one.rows.clone()));
        let mut lines: Vec<Statement> = lines.collect();
        if let Some(rest) = outages.get(OUTAGES_MAX..).filter(|rest| !rest.is_empty()) {
            let all = Outage::over(rest);
            lines.push(statement(format!("Then {}", self.length(&all)), all.rows));
        }
        let flaps = self.had.iter().filter(|(key, raised)| raised.passes && fails_requests(key));
        let flaps: Vec<i64> = flaps.map(|(_, raised)| raised.seq).collect();
        if outages.is_empty() && !flaps.is_empty() {
            lines.push(statement(
                "No outage lasted, but requests failed again and again, for seconds".to_owned(),
                flaps,
            ));
        } else if outages.is_empty() {
            let gaps = if stretches.iter().any(|one| one.level.is_none()) { ", as far as defib saw" } else { "" };
            let used = format!("People could use the cluster all the time{gaps}");
            lines.push(statement(if was_seen(stretches) { used } else { UNSEEN.to_owned() }, self.rows));
        }
        let degraded = stretches.iter().filter(|one| one.level == Some(Level::Degraded));
        let degraded_ms: i64 = degraded.map(|one| one.until_ms - one.from_ms).sum();
        lines.extend(longest(stretches, Level::Degraded).map(|one| {
            let text = format!("Degraded for {}, mostly: {}", lasted(degraded_ms), quoted(&one.sentence));
            statement(text, one.rows.clone())
        }));
        lines
    }

    /// All its findings, each with the causes that were open at the same time.
    fn whole(&self) -> State {
        let open = past::causes(&self.had, self.source.about);
        let met = |key: &FindingKey, cause: &FindingKey| self.met.contains(&(key.clone(), cause.clone()));
        let explained = |key| open.causes(key).iter().filter(|cause| met(key, cause)).cloned().collect();
        let findings = self.had.iter().filter_map(|(key, raised)| past::finding(key, raised, explained(key)));
        let root = self.root.as_ref().and_then(|root| restore::parse_finding_key(&root.finding, &root.scope));
        let status = ClusterStatus {
            findings: findings.collect(),
            incidents: root.map(|root| alone(root, self.had.keys().cloned().collect())).into_iter().collect(),
            ..past::unjudged(self.source.about, self.began_ms)
        };
        api::state(Frame::of(self.source.about, status.now), Some(&status))
    }

    /// The root with its evidence.
    fn cause(&self) -> Statement {
        let Some(root) = &self.root else {
            return statement("The journal no longer says what the cause was".to_owned(), self.rows);
        };
        let cause = self.whole().headline.cause.unwrap_or_else(|| self.titled(root));
        statement(cause, self.raised(&root.finding))
    }

    /// The tree of causes; empty if there is only one finding.
    fn chain(&self) -> Vec<Statement> {
        let whole = self.whole();
        let all: Vec<Named> = self.had.keys().map(Named::from).collect();
        let trees = whole.trees(&all);
        let mut lines = Vec::new();
        trees.iter().for_each(|branch| self.branch(branch, 0, &mut lines));
        if lines.len() > 1 { lines } else { Vec::new() }
    }

    fn branch(&self, branch: &Branch<'_>, depth: usize, lines: &mut Vec<Statement>) {
        let because = if depth > 0 { "because " } else { "" };
        let above = if branch.above { " (see above)" } else { "" };
        let text = format!("{because}{}{above}", branch.title);
        lines.push(Statement { depth, ..statement(text, self.raised(branch.finding)) });
        branch.causes.iter().for_each(|cause| self.branch(cause, depth + 1, lines));
    }

    /// The findings that were open when the incident began.
    fn open_before(&self) -> BTreeMap<FindingKey, Raised> {
        let earlier = self.source.rows.iter().take_while(|row| row.at_ms < self.began_ms);
        Past::of(earlier).cluster(&self.source.about.watched.name).open()
    }

    /// What had been wrong for more than an hour before the incident, and what changed in that hour.
    fn before(&self) -> Vec<Statement> {
        let from_ms = self.began_ms - BEFORE_MS;
        let earlier: Vec<&RecordRow> = self.source.rows.iter().take_while(|row| row.at_ms < self.began_ms).collect();
        let open = self.open_before();
        let long = open.iter().filter(|(key, one)| one.at_ms < from_ms && Level::of_rule(key.rule).is_some());
        let long = grouped(long.map(|(key, raised)| (key.rule, (node(key).unwrap_or(""), raised))));
        let long = long.into_iter().map(|(rule, all)| {
            let (nodes, raised): (Vec<&str>, Vec<&Raised>) = all.into_iter().unzip();
            let since = raised.iter().map(|one| one.at_ms).min().unwrap_or(from_ms);
            let text = format!("Open since {} UTC: {}", self.at(since), titled(rule, &nodes));
            statement(text, raised.iter().map(|one| one.seq))
        });
        let hour = earlier.iter().copied().filter(|row| row.at_ms >= from_ms);
        let mut lines = [self.events([].into_iter(), hour), self.changed_before()].concat();
        lines.sort_by_key(|one| one.at_ms);
        lines.splice(..0, long);
        if lines.is_empty() {
            let seen = earlier.last().map_or(self.rows[0], |row| row.seq);
            lines.push(statement("Nothing changed, as far as the journal says".to_owned(), [seen, self.rows[0]]));
        }
        lines
    }

    /// These rows as a story. The story leaves out what the rows in `known` already said.
    fn events<'r>(
        &self,
        known: impl Iterator<Item = &'r RecordRow>,
        rows: impl Iterator<Item = &'r RecordRow>,
    ) -> Vec<Statement> {
        let mut timeline = Timeline::new(self.source.harmless.clone(), false);
        known.for_each(|row| timeline.row(row));
        timeline.rest();
        let mut lines: Vec<Statement> = Vec::new();
        let said = |one: Sentence| {
            let who = if one.who == "defib" { "defib " } else { "" };
            Statement { at_ms: Some(one.at.0), ..statement(format!("{who}{}", one.text), one.rows) }
        };
        for row in rows {
            let own = match &row.body {
                RecordBody::Start(start) => Some(format!("defib {} starts in mode {}", start.version, start.mode)),
                RecordBody::Stop(stop) => Some(format!("defib stops: {}", stop.text)),
                _ => {
                    timeline.row(row);
                    None
                }
            };
            lines.extend(own.map(|text| Statement { at_ms: Some(row.at_ms), ..statement(text, [row.seq]) }));
            lines.extend(timeline.ready(UnixMs(row.at_ms)).into_iter().map(said));
        }
        lines.extend(timeline.rest().into_iter().map(said));
        lines.sort_by_key(|one| one.at_ms);
        lines
    }

    /// From the first finding to the end of the incident, and to the end of its runs.
    fn timeline(&self, stretches: &[Stretch], outages: &[Outage]) -> Vec<Statement> {
        let until_ms = self.until_ms();
        let belongs = |row: &&RecordRow| row.at_ms <= until_ms || row.body.run().is_some();
        let during = self.source.rows.iter().filter(|row| row.at_ms >= self.began_ms).filter(belongs);
        let earlier = || self.source.rows.iter().take_while(|row| row.at_ms < self.began_ms);
        let open: BTreeSet<i64> = self.open_before().values().map(|raised| raised.seq).collect();
        let mut lines = self.events(earlier().filter(|row| open.contains(&row.seq)), during);
        lines.extend(self.changed_during());
        let at = |ms: i64, text: String, rows: &[i64]| Statement {
            at_ms: Some(ms),
            ..statement(text, rows.iter().copied())
        };
        for one in outages {
            let again = if one.times > 1 { ", the first of several" } else { "" };
            let ended = if one.times > 1 { "The last of these outages" } else { "The outage" };
            let begins = stretches.iter().find(|other| other.from_ms == one.from_ms);
            lines.extend(
                begins.map(|first| {
                    at(one.from_ms, format!("✗ An outage begins{again}. {}", first.sentence), &first.rows)
                }),
            );
            let over = stretches.iter().find(|other| other.from_ms == one.until_ms && other.level.is_some());
            lines
                .extend(over.map(|next| at(one.until_ms, format!("✓ {ended} is over. {}", next.sentence), &next.rows)));
        }
        lines.extend(self.ended_ms.map(|ms| at(ms, format!("{} is closed", self.source.incident), &self.rows[1..])));
        lines.sort_by_key(|one| one.at_ms);
        if lines.len() > LINES_MAX {
            let cut: Vec<Statement> = lines.drain(LINES_MAX / 2..lines.len() - LINES_MAX / 2).collect();
            let rows = cut.iter().flat_map(|one| one.rows.clone());
            let text = format!("{} more lines are left out here: `defib history` has them", cut.len());
            lines.insert(
                LINES_MAX / 2,
                Statement { at_ms: cut.first().and_then(|one| one.at_ms), ..statement(text, rows) },
            );
        }
        lines
    }

    /// The times and rows that are missing in the journal.
    fn gaps(&self, stretches: &[Stretch]) -> Vec<Statement> {
        let unseen = stretches.iter().filter(|one| one.level.is_none()).map(|one| {
            let (from, until) = (self.at(one.from_ms), self.at(one.until_ms));
            let text = format!("defib saw nothing from {from} to {until} UTC, so nothing is known of that time");
            statement(text, one.rows.clone())
        });
        let damaged = (!self.source.damaged.is_empty()).then(|| {
            let text =
                "These rows of the journal are damaged, and left out here: `defib history` shows those around them";
            statement(text.to_owned(), self.source.damaged.iter().copied())
        });
        unseen.chain(damaged).collect()
    }
}

/// The cause of the incident, from the roots that the journal has. While the incident is at its worst, it is the
/// newest root. After that it is the root that lasted longest in that time.
fn root(source: Source<'_>) -> Option<Named> {
    // Each root with its node, the level of the incident at that time, and how long the root lasted at that level.
    let mut roots: Vec<(Named, Option<Level>, i64)> = Vec::new();
    let mut changes = Vec::new();
    Past::replay(source.rows, |past, at_ms, _| {
        changes.push((at_ms, past.cluster(&source.about.watched.name).root_of(source.incident)));
    });
    let ends = changes.iter().skip(1).map(|(at_ms, _)| *at_ms).chain([source.until_ms]);
    for ((from_ms, root), until_ms) in changes.iter().zip(ends) {
        let (Some((root, level)), lasted_ms) = (root, until_ms.saturating_sub(*from_ms)) else { continue };
        match roots.iter_mut().find(|(known, bad, _)| known.finding == root.finding && bad == level) {
            Some((_, _, known_ms)) => *known_ms += lasted_ms,
            None => roots.push((root.clone(), *level, lasted_ms)),
        }
    }
    // When the cause is gone, the remaining findings have another root, which may last longer at a lower level.
    let (longest, worst, longest_ms) = roots.iter().max_by_key(|(_, bad, lasted_ms)| (*bad, *lasted_ms))?;
    if let Some((newest, _)) = changes.pop().and_then(|(_, root)| root).filter(|(_, level)| level == worst) {
        return Some(newest);
    }
    // A cause that was the root only for a moment does not explain a long outage.
    let behind = |(root, _, lasted_ms): &&(Named, Option<Level>, i64)| {
        is_behind(&root.finding, &longest.finding) && lasted_ms.saturating_mul(4) >= *longest_ms
    };
    Some(roots.iter().find(behind).map_or(longest, |(root, ..)| root).clone())
}

/// An incident with only these findings.
fn alone(root: FindingKey, findings: BTreeSet<FindingKey>) -> incident::Incident {
    let (opened, state) = (MonotonicTime(0), IncidentState::Open);
    incident::Incident {
        id: String::new(),
        opened_at: opened,
        root,
        findings,
        state,
        open_count: 1,
        first_opened_at: opened,
    }
}

/// A sentence of `defib status`, in quotation marks.
fn quoted(sentence: &str) -> String {
    format!("\"{}\"", sentence.trim_end_matches('.'))
}

/// Requests fail while this finding is open. A scheduler that fails costs none.
fn fails_requests(key: &FindingKey) -> bool {
    diagnosis::find_rule(key.rule).is_some_and(|rule| rule.class.is_failure() && rule.component <= Component::Apiserver)
}

/// Whether the state of the cluster is known for any of this time.
fn was_seen(stretches: &[Stretch]) -> bool {
    stretches.iter().any(|one| one.level.is_some())
}

/// The longest stretch at this level.
fn longest(stretches: &[Stretch], level: Level) -> Option<&Stretch> {
    let such = stretches.iter().filter(|one| one.level == Some(level));
    such.max_by_key(|one| one.until_ms - one.from_ms)
}

fn node(key: &FindingKey) -> Option<&str> {
    key.subject.node().map(String::as_str)
}

#[cfg(test)]
mod tests;
