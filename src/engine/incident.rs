//! Incidents: one for each cause, however often the cause returns and however many nodes it affects.
//!
//! Findings are known at once, and every decision uses only them. An incident groups them for people:
//!
//! - **Findings belong together** when one explains the other. The *root* is the finding that no other finding
//!   explains. Of several, the one that explains most outages comes first, then the lowest part, then the earliest. If
//!   an incident has split into parts, the part that reaches the highest layer has the root, because users notice that
//!   part.
//! - **An incident remembers its findings** for ten minutes. A finding that returns is part of the same incident. If
//!   that incident was over, it opens again under its old name. The same applies to the same root on another node. A
//!   cause that keeps returning stays the root in between.
//! - **A warning stays the root while its effect lasts**, for ten minutes after its own end. A kill frees memory, and a
//!   burst on a disk ends by itself: nobody has repaired that. A loss that has ended gives way to what is left.
//! - **An incident stays open between OOM kills**, while the last kill is still reported.
//! - **A change is written to the journal when it has lasted for five seconds.** By then defib has seen the findings
//!   that follow from one cause, and knows whether its own network is down. The end of an incident, and an incident
//!   that defib acts on, are written at once.
//! - **A finding that is open only because nothing newer is known** is no longer a cause if something contradicts it:
//!   see [`Open::doubted`].
//! - **A finding that is new after a step of defib is an incident of its own**, at once. defib may have caused it, so
//!   it is never counted as part of an earlier incident.
//!
//! Left out: what is done about it. Playbooks, limits and escalations belong to a node's findings. The memory of an
//! incident ends with the process. Which incidents are open is read from the journal.

mod open;
mod words;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use self::open::Open;
pub(crate) use self::open::{Places, Sign};

use self::words::{UNVERIFIABLE, changes, record};
use crate::diagnosis::{self, Component, map};
use crate::finding::{Class, FindingKey, Layer};
use crate::record::{IncidentState, Record};
use crate::saved::OpenIncident;
use crate::time::{Moment, Tick};

/// A change is written when it has lasted this long. If defib's own network is down, every node stops answering within
/// 1.2 s, and 1.8 s later defib knows that no network check address answers.
const WRITTEN_AFTER: Duration = Duration::from_secs(5);

/// A finding that returns within this time, or appears on another node within it, has the same cause. A kubelet waits
/// up to 5 minutes before it starts a container again.
const REMEMBERED_FOR: Duration = Duration::from_secs(10 * 60);

/// A cause that opened this often keeps returning.
const KEEPS_RETURNING: u32 = 3;

/// One incident.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incident {
    /// Its ID, such as `I-7`; unique within its cluster, over all processes that write one journal.
    pub id: String,
    /// When it last opened.
    pub opened: Tick,
    /// Its root. A root that keeps returning may be closed at the moment.
    pub root: FindingKey,
    /// Its open findings.
    pub findings: BTreeSet<FindingKey>,
    /// Its state.
    pub state: IncidentState,
    /// How often it has opened.
    pub times: u32,
    /// When it first opened.
    pub first: Tick,
}

/// The incidents of one cluster: [`Incidents::gather`] the findings, then [`Incidents::write`] what changed.
#[derive(Clone, Debug, Default)]
pub struct Incidents {
    /// The open incidents and the remembered ones, the oldest first.
    known: Vec<Known>,
    /// When findings were last gathered.
    gathered: Tick,
    /// Incidents that an earlier process left open and that this process has not seen yet.
    left: Vec<OpenIncident>,
    /// Those of them for which the journal already says that their state is unknown.
    unverifiable: BTreeSet<String>,
    /// The number of the newest incident.
    last: u64,
    /// Records of incidents that became part of another one, still to be written.
    merged: Vec<Record>,
    /// The input of the last grouping: the open findings, and the run that may be to blame, with its time.
    last_seen: Option<(Open, Option<(String, Tick)>)>,
}

/// An incident and what is remembered of it.
#[derive(Clone, Debug)]
struct Known {
    /// The current state. An incident that is over has no findings and is closed.
    is: Incident,
    /// The state that was last written; `None`: nothing since it opened.
    written: Option<Incident>,
    /// Since when the two differ.
    differs_since: Option<Tick>,
    /// defib acts on it, so it is written at once.
    urgent: bool,
    /// The run after whose step it appeared.
    after: Option<String>,
    /// An earlier process opened it, so its duration is not known here.
    inherited: bool,
    /// All its findings, including closed ones. Bounded by the cluster's rules and nodes.
    had: BTreeMap<FindingKey, Had>,
}

/// A finding of an incident.
#[derive(Clone, Copy, Debug, Default)]
struct Had {
    /// When it was last part of the incident.
    at: Tick,
    /// How often it joined the incident.
    times: u32,
}

/// A step of defib that may be to blame for new findings.
#[derive(Clone, Copy, Debug)]
pub struct Act<'a> {
    /// Its run.
    pub run: &'a str,
    /// Findings that began before this time are not caused by the step.
    pub since: Tick,
}

impl Incidents {
    /// Starts with the number after the last one that was ever used, and with the incidents that were open.
    #[must_use]
    pub fn restored(last: u64, left: Vec<OpenIncident>) -> Incidents {
        Incidents { left, last, ..Incidents::default() }
    }

    /// Continues the numbers of a renamed cluster. If it has no incidents of its own, it takes the open ones, too.
    pub fn inherit(&mut self, last: u64, left: Vec<OpenIncident>) {
        self.last = self.last.max(last);
        if self.known.is_empty() {
            self.left = left;
        }
    }

    /// Forgets all observations. The open incidents are kept as after a restart of defib.
    pub fn begin_anew(&mut self) {
        let mut left = std::mem::take(&mut self.left);
        left.extend(self.known.iter().filter(|one| one.is_open() && one.written.is_some()).map(|one| {
            let Incident { id, root, findings, .. } = &one.is;
            OpenIncident { id: id.clone(), root: root.clone(), findings: findings.clone() }
        }));
        *self = Incidents::restored(self.last, left);
    }

    /// The open incidents, the oldest first.
    #[must_use]
    pub fn open(&self) -> Vec<Incident> {
        let mut open: Vec<_> = self.known.iter().filter(|one| one.is_open()).map(|one| one.is.clone()).collect();
        open.sort_by(|a, b| (a.opened, &a.id).cmp(&(b.opened, &b.id)));
        open
    }

    /// How many outages ended in the last ten minutes.
    #[must_use]
    pub fn outages_over(&self, now: Tick) -> u32 {
        let over = |one: &Known| {
            let outages = one.had.iter().filter(|(key, had)| {
                let outage = diagnosis::rule(key.rule).is_some_and(|rule| rule.class == Class::Outage);
                outage && !one.is.findings.contains(key) && now.since(had.at) <= REMEMBERED_FOR
            });
            outages.map(|(_, had)| had.times).max().unwrap_or_default()
        };
        self.known.iter().map(over).sum()
    }

    /// When the next change will have lasted long enough to be written.
    #[must_use]
    pub fn wake_at(&self) -> Option<Tick> {
        self.known.iter().filter_map(|one| one.differs_since).min().map(|since| since + WRITTEN_AFTER)
    }

    /// Marks the incident of a finding to be written at once, because defib acts on it. Returns the incident's ID.
    pub fn act(&mut self, key: &FindingKey) -> Option<String> {
        let one = self.known.iter_mut().find(|one| one.is.findings.contains(key))?;
        one.urgent = true;
        Some(one.is.id.clone())
    }

    /// Groups the open findings. `act`: the step of defib that is under way or being verified.
    pub fn gather(&mut self, open: &Open, act: Option<Act<'_>>, now: Tick) {
        let by = act.map(|act| (act.run, act.since));
        let same = |(seen, then): &(Open, Option<(String, Tick)>)| {
            seen == open && then.as_ref().map(|(run, since)| (run.as_str(), *since)) == by
        };
        // Most polls bring no news. But a root that is closed may be forgotten after a while, so that needs a new
        // grouping.
        if self.last_seen.as_ref().is_some_and(same) && self.known.iter().all(Known::has_its_root) {
            return self.goes_on(now);
        }
        self.last_seen = Some((open.clone(), by.map(|(run, since)| (run.to_owned(), since))));
        self.take_up(open, now);
        let before = self.look_again(now);
        let findings = self.known.iter_mut().flat_map(|one| std::mem::take(&mut one.is.findings));
        let kills: BTreeSet<FindingKey> = findings.filter(is_kill).collect();
        let alone = self.alone(open, act, before);
        for group in groups_from(open, |key| hurts(key) || kills.contains(key), |key| !alone.contains(key)) {
            self.place(group, open, None, (before, now));
        }
        let after = act.map_or("", |act| act.run);
        for group in groups(open, |key| alone.contains(key)) {
            self.place(group, open, Some(after), (before, now));
        }
        for one in self.known.iter_mut().filter(|one| !one.is.findings.is_empty()) {
            for key in &one.is.findings {
                let had = one.had.entry(key.clone()).or_default();
                had.times += u32::from(had.times == 0 || had.at < before);
                had.at = now;
            }
            one.find_root(open, now);
        }
    }

    /// Forgets incidents that had been over for long at the previous look, and returns the time of that look.
    fn look_again(&mut self, now: Tick) -> Tick {
        let before = std::mem::replace(&mut self.gathered, now);
        self.known.retain(|one| one.had.values().any(|had| before.since(had.at) <= REMEMBERED_FOR));
        before
    }

    /// Updates the times when the same findings are open as before.
    fn goes_on(&mut self, now: Tick) {
        self.look_again(now);
        for one in &mut self.known {
            for key in &one.is.findings {
                if let Some(had) = one.had.get_mut(key) {
                    had.at = now;
                }
            }
        }
    }

    /// The findings that appeared after a step of defib, now or earlier.
    fn alone(&self, open: &Open, act: Option<Act<'_>>, before: Tick) -> BTreeSet<FindingKey> {
        let alone = |key: &&FindingKey| match self.known.iter().find(|one| one.knows(key, before)) {
            Some(one) => one.after.is_some(),
            None => act.is_some_and(|act| open.began(key) >= Some(Moment::from(act.since))),
        };
        open.keys().filter(|key| hurts(key)).filter(alone).cloned().collect()
    }

    /// Finds the incident to which these findings belong, or opens one.
    fn place(&mut self, group: BTreeSet<FindingKey>, open: &Open, after: Option<&str>, (before, now): (Tick, Tick)) {
        let Some(root) = root(&group, open) else { return };
        let since = open.get(&root).copied().unwrap_or(now);
        let ours = |one: &Known| {
            let apart = since.since(one.is.opened).max(one.is.opened.since(since));
            let spreads = one.is.root.rule == root.rule && apart <= REMEMBERED_FOR;
            one.after.is_some() == after.is_some() && (spreads || group.iter().any(|key| one.knows(key, before)))
        };
        let (mut ours, others): (Vec<_>, Vec<_>) = std::mem::take(&mut self.known).into_iter().partition(ours);
        self.known = others;
        // An open incident keeps its ID first, then the oldest.
        ours.sort_by_key(|one| !one.is_open());
        let mut ours = ours.into_iter();
        let mut one = ours.next().unwrap_or_else(|| {
            self.last += 1;
            Known::new(format!("I-{}", self.last), root, after, now)
        });
        for other in ours {
            self.merged.extend(other.part_of(&one.is.id, now));
            one.take(other);
        }
        one.is.findings.extend(group);
        if one.is.state == IncidentState::Closed {
            one.is = Incident { opened: now, state: IncidentState::Open, times: one.is.times + 1, ..one.is };
            (one.written, one.differs_since) = (None, None);
        }
        self.known.push(one);
        self.known.sort_by_key(|one| one.is.first);
    }

    /// Returns the records to write. `state` says what is being done about an incident. `may_last`: whether a finding
    /// that is not open may still be present, as far as is known. `once`: this is a single look, so nothing waits.
    pub fn write(
        &mut self,
        now: Tick,
        once: bool,
        state: impl Fn(&str, &BTreeSet<FindingKey>) -> IncidentState,
        may_last: impl Fn(&FindingKey) -> bool,
    ) -> Vec<Record> {
        let mut records = std::mem::take(&mut self.merged);
        self.write_left(&state, may_last, &mut records);
        for one in self.known.iter_mut().filter(|one| one.is.state != IncidentState::Closed) {
            if one.is.findings.is_empty() {
                // It was open, if only for a moment.
                records.extend(one.written.is_none().then(|| record(&one.is, one.opening())));
                one.is.state = IncidentState::Closed;
                records.push(record(&one.is, format!("over after {}", one.lasted(now))));
                (one.differs_since, one.urgent) = (None, false);
                continue;
            }
            one.is.state = state(&one.is.id, &one.is.findings);
            if one.written.as_ref() == Some(&one.is) {
                one.differs_since = None;
                continue;
            }
            let since = *one.differs_since.get_or_insert(now);
            // An incident that was open before a restart of defib counts as new.
            let state =
                one.written.as_ref().map(|written| written.state).filter(|state| *state != IncidentState::Closed);
            let acts = state.unwrap_or(IncidentState::Open) != one.is.state;
            // While a repair is under way, people read the incident to see what it is for.
            let repairs = matches!(one.is.state, IncidentState::Recovering | IncidentState::Verifying);
            let moved = repairs && one.written.as_ref().is_some_and(|written| written.root != one.is.root);
            if once || one.urgent || acts || moved || now.since(since) >= WRITTEN_AFTER {
                let text = one.written.as_ref().map_or_else(|| one.opening(), |written| changes(written, &one.is));
                records.push(record(&one.is, text));
                (one.written, one.differs_since, one.urgent) = (Some(one.is.clone()), None, false);
            }
        }
        records
    }

    /// Continues the incidents of an earlier process under their old IDs, if one of their findings is open again.
    fn take_up(&mut self, open: &Open, now: Tick) {
        let seen = |one: &OpenIncident| one.findings.iter().any(|key| open.contains_key(key));
        let (seen, left): (Vec<_>, Vec<_>) = std::mem::take(&mut self.left).into_iter().partition(seen);
        self.left = left;
        for OpenIncident { id, root, findings } in seen {
            let mut one = Known::new(id, root, None, now);
            one.had = findings.iter().map(|key| (key.clone(), Had { at: now, times: 1 })).collect();
            // What defib does about it is written again.
            one.written = Some(Incident { findings, state: IncidentState::Closed, ..one.is.clone() });
            one.inherited = true;
            self.known.push(one);
        }
    }

    /// Closes the incidents of an earlier process if none of their findings can still be present. If their state is
    /// unknown, it writes that, once.
    fn write_left(
        &mut self,
        state: &impl Fn(&str, &BTreeSet<FindingKey>) -> IncidentState,
        may_last: impl Fn(&FindingKey) -> bool,
        records: &mut Vec<Record>,
    ) {
        self.left.retain(|one| {
            let lasts = one.findings.iter().any(&may_last);
            let lost = IncidentState::Unverifiable;
            if !lasts {
                let (state, findings) = (IncidentState::Closed, Vec::new());
                let text = "over: nothing of it is seen since defib restarted".to_owned();
                records.push(Record::Incident { incident: one.id.clone(), state, root: None, findings, text });
            } else if state(&one.id, &one.findings) == lost && self.unverifiable.insert(one.id.clone()) {
                let (incident, findings) = (one.id.clone(), one.findings.iter().cloned().collect());
                let (root, text) = (Some(one.root.clone()), UNVERIFIABLE.to_owned());
                records.push(Record::Incident { incident, state: lost, root, findings, text });
            }
            lasts
        });
    }
}

impl Known {
    fn new(id: String, root: FindingKey, after: Option<&str>, now: Tick) -> Known {
        let (findings, state) = (BTreeSet::new(), IncidentState::Open);
        Known {
            is: Incident { id, opened: now, root, findings, state, times: 1, first: now },
            written: None,
            differs_since: None,
            // The findings are not grouped with others, so nothing waits.
            urgent: after.is_some(),
            after: after.map(str::to_owned),
            inherited: false,
            had: BTreeMap::new(),
        }
    }

    fn is_open(&self) -> bool {
        self.is.state != IncidentState::Closed
    }

    /// Whether it is over, or its root is open.
    fn has_its_root(&self) -> bool {
        self.is.findings.is_empty() || self.is.findings.contains(&self.is.root)
    }

    /// Whether the finding was part of it `before`, or not long before that.
    fn knows(&self, key: &FindingKey, before: Tick) -> bool {
        self.had.get(key).is_some_and(|had| before.since(had.at) <= REMEMBERED_FOR)
    }

    /// Merges another incident into this one.
    fn take(&mut self, other: Known) {
        self.is.findings.extend(other.is.findings);
        self.urgent |= other.urgent;
        for (key, had) in other.had {
            let own = self.had.entry(key).or_default();
            *own = Had { at: own.at.max(had.at), times: own.times.max(had.times) };
        }
    }

    /// Chooses the root of the part that reaches the highest layer, because users notice that part.
    fn find_root(&mut self, open: &Open, now: Tick) {
        let parts = groups(open, |key| self.is.findings.contains(key));
        let ranked = |part: &BTreeSet<FindingKey>| Some((Reverse(reach(part)), rank(&root(part, open)?, open)));
        let Some((_, (.., root))) = parts.iter().filter_map(ranked).min() else { return };
        if root != self.is.root && !self.root_stays(&root, open, now) {
            self.is.root = root;
        }
    }

    /// Whether the root stays although `new` would be the root by what is open now.
    fn root_stays(&self, new: &FindingKey, open: &Open, now: Tick) -> bool {
        let known = &self.is.root;
        let Some(had) = self.had.get(known).filter(|had| now.since(had.at) <= REMEMBERED_FOR) else { return false };
        let left = || match diagnosis::rule(known.rule).zip(diagnosis::rule(new.rule)) {
            Some((known, new)) => !known.class.hurts() && map::leads_to(known, new),
            None => false,
        };
        let stays = match had.times >= KEEPS_RETURNING {
            true => known.rule == new.rule || open.passing.contains(new) || left(),
            false => !open.contains_key(known) && hurts(new) && open.began(new) <= Some(Moment::from(had.at)) && left(),
        };
        stays && !open.doubted.contains_key(known)
    }
}

/// The groups of `these` findings that explain each other, the earliest first.
fn groups(open: &Open, these: impl Fn(&FindingKey) -> bool) -> Vec<BTreeSet<FindingKey>> {
    groups_from(open, hurts, these)
}

/// The same, where only a finding that `starts_group` needs no other one.
fn groups_from(
    open: &Open,
    starts_group: impl Fn(&FindingKey) -> bool,
    these: impl Fn(&FindingKey) -> bool,
) -> Vec<BTreeSet<FindingKey>> {
    let mut groups: Vec<BTreeSet<FindingKey>> = Vec::new();
    for key in open.keys().filter(|key| starts_group(key) && these(key)) {
        let mut group = BTreeSet::from([key.clone()]);
        let mut effects = vec![key];
        while let Some(effect) = effects.pop() {
            let causes = open.causes(effect).iter().filter(|cause| these(cause));
            effects.extend(causes.filter(|cause| group.insert((*cause).clone())));
        }
        let (touching, apart): (Vec<_>, Vec<_>) = groups.into_iter().partition(|other| !other.is_disjoint(&group));
        group.extend(touching.into_iter().flatten());
        groups = apart;
        groups.push(group);
    }
    let since = |group: &BTreeSet<FindingKey>| group.iter().filter_map(|key| open.get(key)).min().copied();
    groups.sort_by(|a, b| (since(a), a).cmp(&(since(b), b)));
    groups
}

fn hurts(key: &FindingKey) -> bool {
    diagnosis::rule(key.rule).is_some_and(|rule| rule.class.hurts())
}

/// Whether the finding reports a recent OOM kill in the control plane.
fn is_kill(key: &FindingKey) -> bool {
    diagnosis::rule(key.rule).is_some_and(|rule| matches!(rule.part, Component::ApiMemory | Component::EtcdMemory))
}

fn reach(group: &BTreeSet<FindingKey>) -> Option<Layer> {
    group.iter().filter_map(layer).max()
}

/// The finding that no other finding in the group explains. If there are several, or if the causes form a circle, the
/// first by [`rank`].
fn root(group: &BTreeSet<FindingKey>, open: &Open) -> Option<FindingKey> {
    let explained = |key: &FindingKey| open.causes(key).iter().any(|cause| group.contains(cause));
    // A rank walks all that follows from a finding, so only candidates get one.
    let circle = group.iter().all(explained);
    group.iter().filter(|key| circle || !explained(key)).min_by_key(|key| rank(key, open)).cloned()
}

/// Findings in doubt come last. The one that explains most outages comes first. Then the order is by part from the
/// lowest, by time, by name.
fn rank(key: &FindingKey, open: &Open) -> (bool, Reverse<usize>, Option<Component>, Option<Tick>, FindingKey) {
    let part = diagnosis::rule(key.rule).map(|rule| rule.part);
    (open.doubted.contains_key(key), Reverse(open.outages_from(key)), part, open.get(key).copied(), key.clone())
}

fn layer(key: &FindingKey) -> Option<Layer> {
    diagnosis::rule(key.rule).map(|rule| rule.layer())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::Subject;

    /// Incidents over time, by names of findings such as `kubelet-down cp1`.
    #[derive(Default)]
    struct Stage {
        incidents: Incidents,
        since: BTreeMap<FindingKey, Tick>,
        now_s: u64,
        /// Since when a step of defib may be to blame.
        act: Option<u64>,
    }

    fn key(name: &str) -> FindingKey {
        let (rule, node) = name.split_once(' ').unwrap_or((name, ""));
        let subject = if node.is_empty() { Subject::Cluster } else { Subject::Node(node.to_owned()) };
        FindingKey { rule: diagnosis::rule(rule).unwrap().name, subject }
    }

    impl Stage {
        /// The records that are written while these findings are open for this many seconds.
        fn see(&mut self, for_s: u64, names: &[&str]) -> Vec<String> {
            let keys: Vec<_> = names.iter().map(|name| key(name)).collect();
            let mut written = Vec::new();
            for _ in 0..for_s {
                self.now_s += 1;
                let now = Tick(self.now_s * 1_000);
                self.since.retain(|key, _| keys.contains(key));
                for key in &keys {
                    self.since.entry(key.clone()).or_insert(now);
                }
                let open = Open::recorded(&self.since, 3);
                let act = self.act.map(|since_s| Act { run: "R-1", since: Tick(since_s * 1_000) });
                self.incidents.gather(&open, act, now);
                written.extend(self.incidents.write(now, false, |_, _| IncidentState::Open, |_| false));
            }
            let said = |record| match record {
                Record::Incident { incident, state, text, .. } => format!("{incident} {state}: {text}"),
                other => panic!("{other:?}"),
            };
            written.into_iter().map(said).collect()
        }

        fn roots(&self) -> Vec<String> {
            self.incidents.open().iter().map(|one| one.root.to_string()).collect()
        }
    }

    #[test]
    fn it_is_written_down_when_it_has_lasted_and_at_once_where_something_is_done() {
        let mut stage = Stage::default();
        assert_eq!(stage.see(3, &["apiserver-down cp1"]), [""; 0]);
        assert_eq!(stage.roots(), ["apiserver-down cp1"], "who looks sees it at once");
        let both = ["apiserver-down cp1", "kubelet-down cp1"];
        assert_eq!(stage.see(10, &both), ["I-1 open: root kubelet-down cp1; also apiserver-down cp1"]);
        let three = [both[0], both[1], "etcd-member-down cp3"];
        assert_eq!(stage.see(1, &three), [""; 0]);
        assert_eq!(stage.incidents.act(&key("etcd-member-down cp3")), Some("I-2".to_owned()));
        assert_eq!(stage.see(1, &three), ["I-2 open: root etcd-member-down cp3"]);
        assert_eq!(stage.see(1, &both), ["I-2 closed: over after 2s"]);
        assert_eq!(stage.see(1, &[both[0], both[1], "etcd-member-hung cp2"]), [""; 0]);
        assert_eq!(stage.see(1, &both), ["I-3 open: root etcd-member-hung cp2", "I-3 closed: over after 1s"]);
    }

    #[test]
    fn a_cause_that_returns_opens_its_incident_again_and_stays_the_root() {
        let mut stage = Stage::default();
        let both = ["apiserver-down cp1", "machine-memory-short cp1"];
        for again in ["", "again, the 2nd time in 1m40s: ", "again, the 3rd time in 3m20s: "] {
            let opened = format!("I-1 open: {again}root machine-memory-short cp1; also apiserver-down cp1");
            assert_eq!(stage.see(20, &both), [opened]);
            assert_eq!(stage.see(80, &[]), ["I-1 closed: over after 20s"]);
        }
        stage.see(20, &both);
        assert_eq!(stage.see(500, &both[..1]), ["I-1 open: gone: machine-memory-short cp1"]);
        assert_eq!(stage.roots(), ["machine-memory-short cp1"]);
        // It has not returned for long, so the finding that is still open is the root.
        let revised = "I-1 open: root is apiserver-down cp1, was machine-memory-short cp1";
        assert_eq!(stage.see(200, &both[..1]), [revised]);
        stage.see(700, &[]);
        assert_eq!(stage.see(5 + 1, &both[..1]), ["I-2 open: root apiserver-down cp1"], "it is forgotten");
    }

    #[test]
    fn the_same_fault_on_several_nodes_is_one_incident_and_long_after_it_is_another() {
        let mut stage = Stage::default();
        let all = ["kubelet-down cp1", "kubelet-down cp2", "kubelet-down cp3"];
        stage.see(1, &all[..1]);
        assert_eq!(stage.see(700, &all[..2]), ["I-1 open: root kubelet-down cp1; also kubelet-down cp2"]);
        assert_eq!(stage.see(10, &all), ["I-2 open: root kubelet-down cp3"]);
    }

    #[test]
    fn what_is_new_after_a_step_of_ours_is_never_grouped_away() {
        let mut stage = Stage::default();
        let (before, down) = ("etcd-quorum-lost", "apiserver-down cp1");
        stage.see(10, &[before, down]);
        stage.act = Some(stage.now_s);
        let new = [before, down, "apiserver-down cp2"];
        assert_eq!(stage.see(9, &new), ["I-2 open: new after a step of R-1: root apiserver-down cp2"]);
        stage.act = None;
        assert_eq!(stage.see(20, &new), [""; 0]);
        assert_eq!(stage.roots(), [before, "apiserver-down cp2"], "and it stays so when the run is over");
        assert_eq!(stage.see(1, &[before, down]), ["I-2 closed: over after 29s"]);
    }
}
