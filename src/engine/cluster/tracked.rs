//! One rule for one subject over time: its latch, and its newest evidence or why nothing is known. And all of these in
//! a cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::diagnosis::{self, Rule, Tag};
use crate::finding::{Class, Evidence, FindingKey, Traits, Verdict};
use crate::flapping::{Flaps, Returns};
use crate::incident::Sign;
use crate::latch::{Change, Latch, Signal, Timing};
use crate::reason::UnknownReason;
use crate::record::Record;
use crate::time::{Human, Moment, Now, Tick, UnixMs};

/// A warning that was seen within this time before a fault hid it may be the cause of that fault.
const SEEN_BEFORE: Duration = Duration::from_secs(60);

pub(crate) struct Tracked {
    pub(crate) rule: &'static Rule,
    pub(crate) latch: Latch,
    /// A warning that is shown before `latch` opens, because something that it explains has failed. No playbook reads
    /// it.
    early: Latch,
    /// Since when it is shown only because of lines that anybody could have sent. No playbook reads it.
    hearsay: Option<Tick>,
    /// When it began, by the wall clock at the time at which it opened.
    pub(crate) since: UnixMs,
    /// When it began by its evidence, and when it was last grave; `None`: it is neither open nor about to.
    began: Option<(Moment, Moment)>,
    traits: Traits,
    /// Everything that has explained it since it last opened. Bounded by the cluster's rules and nodes.
    pub(crate) causes: BTreeSet<FindingKey>,
    returns: Returns,
    /// The newest evidence.
    pub(crate) text: String,
    /// When the condition was last seen.
    seen: Now,
    /// When it last closed.
    closed: Option<Now>,
    /// Why the last verdict was unknown.
    pub(crate) unknown: Option<UnknownReason>,
    /// Since when it has been unknown.
    unknown_since: Option<Tick>,
    /// Before the condition appeared, it was known to be clear.
    was_clear: bool,
    /// The condition held at the last look.
    raised: bool,
    /// For a condition that may come and go faster than its finding opens.
    flaps: Option<Flaps>,
}

impl Tracked {
    pub(crate) fn new(rule: &'static Rule) -> Tracked {
        Tracked {
            rule,
            latch: Latch::default(),
            early: Latch::default(),
            hearsay: None,
            since: UnixMs::default(),
            began: None,
            traits: Traits::default(),
            causes: BTreeSet::new(),
            returns: Returns::default(),
            text: String::new(),
            seen: Now::default(),
            closed: None,
            unknown: None,
            unknown_since: None,
            was_clear: false,
            raised: false,
            flaps: rule.is(Tag::ComesAndGoes).then(Flaps::default),
        }
    }

    /// Since when people see it as open: it lasts, or it comes and goes. Repairs depend on the latch alone.
    pub(crate) fn open_since(&self) -> Option<Tick> {
        let comes_and_goes = self.flaps.as_ref().and_then(Flaps::open_since);
        [self.latch.open_since(), self.early.open_since(), self.hearsay, comes_and_goes].into_iter().flatten().min()
    }

    /// It is open, and not only because it comes and goes.
    fn stands(&self) -> bool {
        self.latch.open_since().or(self.early.open_since()).or(self.hearsay).is_some()
    }

    /// It as a cause and as an effect.
    pub(crate) fn sign<'a>(&self, key: &'a FindingKey) -> Sign<'a> {
        let (began, acute) = self.began.unwrap_or_default();
        Sign { key, rule: self.rule, began, acute, traits: self.traits }
    }

    /// Its last evidence, if it is gone now and has come back again and again.
    pub(crate) fn returns(&self, now: Tick) -> Option<String> {
        Some(format!("{}: {}", self.returns.words(now)?, self.text))
    }

    /// The newest evidence, as people read it.
    pub(crate) fn evidence(&self) -> String {
        // The latch closes only after the condition has been clear for a while.
        let over = self.stands() && !self.raised && self.unknown.is_none();
        match self.flaps.as_ref().and_then(Flaps::words) {
            _ if over => format!("better for now; before: {}", self.text),
            Some(words) => format!("{words}: {}", self.text),
            None => self.text.clone(),
        }
    }

    /// When it was last seen, if it is open only because it has been unknown since.
    pub(crate) fn last_seen(&self) -> Option<Now> {
        (self.stands() && self.unknown.is_some() && self.hearsay.is_none()).then_some(self.seen)
    }

    /// How long it has been unknown.
    pub(crate) fn unknown_for(&self, now: Tick) -> Duration {
        self.unknown_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Why it is unknown. A condition that was clear before may be a blip, and is not shown until it opens. A condition
    /// that was there at the first look, or at the first look after a gap, is unknown until it opens.
    pub(crate) fn why_unknown(&self) -> Option<UnknownReason> {
        let early = || {
            let pends = !self.was_clear && self.latch.pending_since().is_some();
            pends.then(|| UnknownReason::Early(self.text.clone()))
        };
        self.unknown.clone().or_else(early)
    }

    /// It is a fault that is seen now, and has not lasted long enough to open.
    pub(crate) fn is_pending(&self) -> bool {
        self.raised && self.rule.class != Class::Advice && self.open_since().is_none()
    }

    /// It is open only because of received log lines.
    pub(crate) fn is_hearsay(&self) -> bool {
        self.hearsay.is_some()
    }

    /// It is open, or may be soon, or is unknown.
    pub(crate) fn may_last(&self) -> bool {
        self.latch.open_since().or(self.latch.pending_since()).is_some() || self.unknown.is_some()
    }

    /// It comes and goes, and is not there now.
    pub(crate) fn is_passing(&self) -> bool {
        self.open_since().is_some() && !self.stands() && !self.may_last()
    }

    /// What came and went before this time no longer counts: its cause was repaired then.
    pub(crate) fn forget_before(&mut self, at: Tick) {
        self.flaps.iter_mut().for_each(|flaps| flaps.forget_before(at));
        self.returns.forget_before(at);
    }

    /// Takes a verdict, and what received lines say if it is unknown. Says whether the finding opened or closed.
    pub(crate) fn take(
        &mut self,
        key: &FindingKey,
        (verdict, hearsay): (Verdict, Option<Evidence>),
        timing: Timing,
        now: Now,
    ) -> Option<Record> {
        let (signal, unknown) = match verdict {
            Verdict::Raised(evidence) => {
                self.see(evidence, now);
                (Signal::Raised, None)
            }
            Verdict::Clear => (Signal::Clear, None),
            Verdict::Unknown(why) => (Signal::Unknown, Some(why)),
        };
        self.unknown_since = unknown.as_ref().map(|_| self.unknown_since.unwrap_or(now.mono));
        self.unknown = unknown;
        self.raised = signal == Signal::Raised;
        match signal {
            Signal::Clear => self.was_clear = true,
            Signal::Unknown => self.was_clear = false,
            Signal::Raised => {}
        }
        let was_open = self.open_since().is_some();
        // What defib has seen itself goes first.
        let hearsay = hearsay.filter(|_| self.latch.open_since().or(self.early.open_since()).is_none());
        self.hearsay = hearsay.map(|evidence| {
            self.see(evidence, now);
            self.hearsay.unwrap_or(now.mono)
        });
        if self.latch.update(signal, timing, now.mono) == Some(Change::Closed) {
            self.closed = Some(now);
        }
        if self.early.open_since().is_some() {
            self.early.update(signal, timing, now.mono);
        }
        if let Some(flaps) = &mut self.flaps {
            flaps.see(&self.latch, now.mono);
        }
        let record = match (was_open, self.open_since()) {
            (false, Some(_)) => Some(self.opens(key, now)),
            (true, None) => Some(self.closes(key, now)),
            _ => None,
        };
        if self.open_since().or(self.latch.pending_since()).is_none() {
            (self.began, self.traits) = (None, Traits::default());
        }
        record
    }

    fn see(&mut self, Evidence { text, began_ago, acute_ago, traits }: Evidence, now: Now) {
        let moment = Moment::from(now.mono);
        let told = moment.before(began_ago);
        let (began, acute) = self.began.unwrap_or((told, told));
        // A window slides on, so what it says of the beginning counts only until the finding opens.
        let began = if self.stands() { began } else { began.min(told) };
        self.began = Some((began, acute_ago.map_or(acute, |ago| acute.max(moment.before(ago)))));
        // A leader that is slow loses the lead.
        self.traits = Traits { of_leader: traits.of_leader || self.traits.of_leader, ..traits };
        (self.text, self.seen) = (text, now);
    }

    fn opens(&mut self, key: &FindingKey, now: Now) -> Record {
        let moment = Moment::from(now.mono);
        self.since = now.wall.before(self.began.map_or(Duration::ZERO, |(began, _)| began.apart(moment)));
        self.causes.clear();
        record(key, true, !self.stands(), self.evidence())
    }

    fn closes(&mut self, key: &FindingKey, now: Now) -> Record {
        let lost = |cause: &FindingKey| diagnosis::rule(cause.rule).is_some_and(|rule| rule.class.hurts());
        // The effects of a loss come back with that loss.
        if self.rule.class.hurts() && !self.causes.iter().any(lost) {
            self.returns.add(now.mono);
        }
        record(key, false, false, format!("after {}", Human(now.wall.since(self.since))))
    }
}

/// The record of a finding that opened or closed.
pub(crate) fn record(key: &FindingKey, opened: bool, passes: bool, text: String) -> Record {
    Record::Finding { key: key.clone(), opened, passes, text, vm: None, neighbour: None, values: [].into() }
}

/// Every rule with every subject of a cluster. It never grows, and is judged as a whole at every poll.
#[derive(Default)]
pub(crate) struct Tracks {
    /// From the lowest layer up.
    all: Vec<(FindingKey, Tracked)>,
    /// Their places in the order of their keys.
    by_key: Vec<usize>,
}

impl Tracks {
    /// All of these, from the lowest layer up.
    pub(crate) fn new(all: Vec<(FindingKey, Tracked)>) -> Tracks {
        let mut by_key: Vec<(FindingKey, usize)> = all.iter().map(|(key, _)| key.clone()).zip(0..).collect();
        by_key.sort();
        Tracks { all, by_key: by_key.into_iter().map(|(_, place)| place).collect() }
    }

    /// All of them, to build a new table.
    pub(crate) fn into_all(self) -> impl Iterator<Item = (FindingKey, Tracked)> {
        self.all.into_iter()
    }

    pub(crate) fn get(&self, key: &FindingKey) -> Option<&Tracked> {
        let found = self.by_key.binary_search_by(|&place| self.all.get(place).map(|(known, _)| known).cmp(&Some(key)));
        let place = self.by_key.get(found.ok()?)?;
        self.all.get(*place).map(|(_, tracked)| tracked)
    }

    /// In the order of their keys.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&FindingKey, &Tracked)> {
        self.by_key.iter().filter_map(|&place| self.all.get(place)).map(|(key, tracked)| (key, tracked))
    }

    /// Opens at once the warnings that still wait, if something that they explain has failed. The machine may fall
    /// silent before their wait is over.
    pub(crate) fn open_early(&mut self, now: Now) -> Vec<Record> {
        let waits =
            |one: &Tracked| one.rule.class == Class::Risk && one.latch.pending_since().is_some() && !one.stands();
        let explains = |(key, one): &(FindingKey, Tracked)| {
            let mut failed = self.all.iter().filter(|(_, other)| other.raised && other.rule.class.hurts());
            waits(one) && failed.any(|(effect, other)| one.sign(key).explains(&other.sign(effect)))
        };
        let due: Vec<usize> = (0..self.all.len()).filter(|&at| self.all.get(at).is_some_and(explains)).collect();
        let open = |at: usize| {
            let (key, one) = self.all.get_mut(at)?;
            one.early.update(Signal::Raised, Timing::ms(0, 0), now.mono);
            Some(one.opens(key, now))
        };
        due.into_iter().filter_map(open).collect()
    }

    /// Open findings that were not seen lately and have something against them. Either the same fault has ended on
    /// another node since. Or another fault is seen on the same node, in the same layer or a lower one, and hides this
    /// one. A warning stands if it is still seen on another node, or if it was seen until that fault began.
    pub(crate) fn doubted(&self) -> impl Iterator<Item = (&FindingKey, Option<&FindingKey>)> {
        let seen = move |one: &Tracked| one.stands() && one.unknown.is_none();
        let doubted = move |(key, one): (&'_ FindingKey, &'_ Tracked)| {
            let (last, warns) = (one.last_seen()?, !one.rule.class.hurts());
            let same = || self.all.iter().filter(|(other, _)| other.rule == key.rule && other.subject != key.subject);
            let ended = |other: &Tracked| !other.stands() && other.closed.is_some_and(|closed| closed.mono > last.mono);
            let deeper = |other: &Tracked| other.rule.class.hurts() && other.rule.layer() <= one.rule.layer();
            let follows = |fault: &Tracked| warns && fault.open_since() <= Some(last.mono + SEEN_BEFORE);
            let hides = |(other, fault): &&(FindingKey, Tracked)| {
                other.subject == key.subject && other != key && seen(fault) && deeper(fault) && !follows(fault)
            };
            let hidden_by = self.all.iter().find(hides).map(|(other, _)| other);
            let stands = warns && same().any(|(_, other)| seen(other));
            let against = hidden_by.is_some() || same().any(|(_, other)| ended(other));
            (against && !stands).then_some(hidden_by)
        };
        self.iter().filter_map(move |(key, one)| Some((key, doubted((key, one))?)))
    }

    /// The keys of those that meet the condition, in order.
    pub(crate) fn keys_where(&self, condition: fn(&Tracked) -> bool) -> impl Iterator<Item = FindingKey> {
        self.iter().filter(move |(_, tracked)| condition(tracked)).map(|(key, _)| key.clone())
    }

    /// In no particular order.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Tracked> {
        self.all.iter().map(|(_, tracked)| tracked)
    }

    /// From the lowest layer up.
    pub(crate) fn ground_up(&mut self) -> impl Iterator<Item = (&FindingKey, &mut Tracked)> {
        self.all.iter_mut().map(|(key, tracked)| (&*key, tracked))
    }
}
