//! Decides which message about a cluster is due. It is a pure function of the messages so far, the current state, and
//! the time.
//!
//! One outage is one thread, however often its cause returns within an hour. A change for the worse is reported as soon
//! as it has lasted for a short time. A change for the better must last longer each time that the cluster got worse
//! again. So a cluster that keeps failing and recovering sends a handful of messages, not hundreds. Several reasons at
//! once make one message, because every message shows the whole state.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::time::{ClockReading, HumanDuration, UnixMs};
use defib_journal::body::FindingRef;
use defib_journal::{NoticeBody, NoticeEvent, RecordBody};

use super::seen;
use super::text::{self, TEXT_BYTES_MAX};
use crate::api::{Level, State};
use crate::past::News;

/// Milliseconds on the process's own clock, which nobody can change. Negative values are before the process began.
pub(crate) type Ms = i64;

const SECOND: Ms = 1_000;
const MINUTE: Ms = 60 * SECOND;
const HOUR: Ms = 60 * MINUTE;

/// If defib's own network breaks, all nodes stop answering. Only 3 s later does defib know that its own network is the
/// cause.
const OUTAGE_AFTER: Ms = 3 * SECOND + SECOND / 2;
const DEGRADED_AFTER: Ms = 5 * MINUTE;
/// After a restart, defib knows everything that it can know within some seconds.
const BLIND_AFTER: Ms = MINUTE;
/// How long an improvement must last before it is reported. Each time that the cluster gets worse again, this becomes
/// four times as long, three times at most.
const STEADY_FOR: Ms = 30 * SECOND;
/// If a message is due within this time, it can join one that says the same about another cluster.
const JOINS_WITHIN: Ms = 3 * SECOND;
/// Another cause is reported after it has been the cause for this long, twice in a thread at most.
const CAUSE_AFTER: Ms = 10 * SECOND;
const CAUSES_MAX: u32 = 2;
/// The first reminder comes after an hour. The next ones come each time that the outage is twice as old, and at least
/// once a day.
const REMIND_AFTER: Ms = HOUR;
const REMIND_WITHIN: Ms = 24 * HOUR;
/// An outage within this time after the last one continues its thread.
const SAME_FOR: Ms = HOUR;
/// The shortest time between the last message and one about actions, which has all actions since then. It doubles each
/// time.
const ACTS_AFTER: Ms = 30 * SECOND;
/// Older actions are not reported.
const NEWS_FOR: Ms = 10 * MINUTE;

/// The messages about a cluster, and the events that none of them mentions yet, from the journal's rows.
#[derive(Clone, Debug, Default)]
pub struct Thread {
    /// The newest message, and when it was written.
    last: Option<(Ms, NoticeBody)>,
    /// When the first message of the current thread was written.
    began: Ms,
    /// How often the thread has reported that the cluster got worse.
    worse: u32,
    /// How often it has reported another cause.
    causes: u32,
    /// How often it has reported actions.
    acts: u32,
    /// Actions and their results that no message has mentioned, a line each.
    news: Option<(NoticeEvent, String)>,
    /// The cluster's state, and since when.
    level: Option<(Level, Ms)>,
    /// The cause, and since when.
    root: (Option<FindingRef>, Ms),
}

impl Thread {
    /// Applies a row of the journal that was written at `at`, with what the fold makes of it.
    pub fn take(&mut self, body: &RecordBody, news: Option<News>, at: Ms, now: Ms) {
        let event = match (body, news) {
            (RecordBody::Notice(notice), _) => return self.sent(at, notice),
            (_, Some(News::Acted)) => NoticeEvent::Acted,
            (_, Some(News::Failed)) => NoticeEvent::Failed,
            (_, Some(News::NeedsPerson)) => NoticeEvent::NeedsOperator,
            (_, Some(News::Found { .. }) | None) => return,
        };
        if now - at <= NEWS_FOR
            && let Some(line) = text::news(body)
        {
            self.news = Some(match self.news.take() {
                Some((known, text)) if text.len() < TEXT_BYTES_MAX => (known.max(event), text + "\n" + &line),
                Some((known, _)) => (known.max(event), line),
                None => (event, line),
            });
        }
    }

    /// The newest message, if its thread is not over.
    pub(super) fn open(&self) -> Option<&NoticeBody> {
        self.last.as_ref().map(|(_, notice)| notice).filter(|notice| !notice.ends_thread())
    }

    /// Continues the thread under the cluster's new name.
    pub(super) fn rename(&mut self, name: &str) {
        if let Some((_, notice)) = &mut self.last {
            let earlier = std::mem::replace(&mut notice.cluster, name.to_owned());
            notice.renamed_from.get_or_insert(earlier);
        }
    }

    /// The last message of an open thread whose cluster is no longer watched. Nothing else would resolve its alert.
    pub(super) fn close(&mut self, now: ClockReading) -> Option<NoticeBody> {
        let open = self.open()?;
        let cluster = &open.cluster;
        let notice = NoticeBody {
            key: format!("{}/{}/{}", open.original_cluster(), open.thread, now.wall.0),
            event: NoticeEvent::Recovered,
            at_ms: now.wall.0,
            state: Level::Unknown.name().to_owned(),
            root: None,
            proposal: None,
            title: format!("{cluster}: no longer watched"),
            text: format!(
                "{cluster} was removed from the configuration. defib does not know whether it has recovered."
            ),
            ..open.clone()
        };
        self.sent(since(now.wall.0, now), &notice);
        Some(notice)
    }

    /// The cluster is well, as it was at the last check, and there is nothing to report.
    pub(super) fn rests(&self, level: Level) -> bool {
        let same = self.level.is_some_and(|(known, _)| known == Level::Well && calm(level) == Level::Well);
        same && self.news.is_none() && self.open().is_none()
    }

    /// The message that is due now, or soon for one of the reasons in `joins`. It then counts as sent.
    pub fn say(&mut self, state: &State, now: ClockReading, joins: &[NoticeEvent]) -> Option<NoticeBody> {
        let at = Ms::try_from(now.mono.0).unwrap_or(Ms::MAX);
        let level = calm(state.headline.state);
        if self.level.is_none_or(|(known, _)| known != level) {
            self.level = Some((level, at));
        }
        let root = state.root.as_ref();
        let root = root.map(|root| FindingRef { finding: root.finding.clone(), scope: root.scope.clone() });
        if self.root.0 != root {
            self.root = (root, at);
        }
        let soon = || self.due(state, at + JOINS_WITHIN).filter(|event| joins.contains(event));
        let event = self.due(state, at).or_else(soon)?;
        let notice = self.write(event, state, at, now.wall);
        self.sent(at, &notice);
        Some(notice)
    }

    fn due(&self, state: &State, now: Ms) -> Option<NoticeEvent> {
        let (level, since) = self.level?;
        let open = self.open();
        let known = open.and_then(|notice| Level::named(&notice.state)).map_or(Level::Well, calm);
        let patience = |usual: Ms| usual << (2 * self.worse.saturating_sub(1)).min(6);
        let (event, after) = match level {
            Level::Well | Level::Risk => (NoticeEvent::Recovered, patience(STEADY_FOR)),
            Level::Outage => (NoticeEvent::Outage, OUTAGE_AFTER),
            Level::Degraded if known == Level::Outage => (NoticeEvent::Degraded, patience(STEADY_FOR)),
            Level::Degraded => (NoticeEvent::Degraded, patience(DEGRADED_AFTER)),
            Level::Unknown => (NoticeEvent::Unverifiable, patience(BLIND_AFTER)),
        };
        let lasts = now - since >= after;
        let changed = (lasts && known != level && event != NoticeEvent::Recovered).then_some(event);

        let proposal = state.proposal.as_ref().map(|one| &one.run);
        let proposed =
            proposal.is_some() && self.last.as_ref().is_none_or(|(_, last)| last.proposal.as_ref() != proposal);
        let (root, root_since) = &self.root;
        let another = |notice: &NoticeBody| root.is_some() && notice.root != *root && now - root_since >= CAUSE_AFTER;
        let hurts = matches!(level, Level::Degraded | Level::Outage);
        let cause = hurts && self.causes < CAUSES_MAX && open.is_some_and(another);
        let silence = |(at, _): &(Ms, NoticeBody)| now - at >= (at - self.began).clamp(REMIND_AFTER, REMIND_WITHIN);
        let unseen = open.is_some_and(|notice| notice.ack.is_none());
        // An outage that has just begun gets its own message, which asks for somebody again.
        let seen = unseen && state.seen.is_some() && (level != Level::Outage || known == level);
        let remind = hurts && unseen && self.last.as_ref().is_some_and(silence);
        let sent_lately = self.last.as_ref().is_some_and(|(at, _)| now - at < ACTS_AFTER << self.acts.min(6));
        let news =
            self.news.as_ref().map(|(event, _)| *event).filter(|event| *event != NoticeEvent::Acted || !sent_lately);
        let reasons = [
            changed,
            news,
            proposed.then_some(NoticeEvent::Proposed),
            cause.then_some(NoticeEvent::Cause),
            seen.then_some(NoticeEvent::Acknowledged),
            remind.then_some(NoticeEvent::Reminder),
        ];
        // Actions are reported before the end, or together with it.
        let over = lasts && event == NoticeEvent::Recovered && open.is_some();
        reasons.into_iter().flatten().max().or(over.then_some(NoticeEvent::Recovered))
    }

    fn write(&self, event: NoticeEvent, state: &State, at: Ms, wall: UnixMs) -> NoticeBody {
        let continues = |(last, notice): &&(Ms, NoticeBody)| !notice.ends_thread() || at - last <= SAME_FOR;
        let before = self.last.as_ref().filter(continues).map(|(_, notice)| notice);
        let incident = state.incidents.iter().find(|one| Some(&one.root) == state.root.as_ref());
        let named = || incident.map_or_else(|| "unknown".to_owned(), |one| one.incident.clone());
        let thread = before.map_or_else(named, |notice| notice.thread.clone());
        let since_ms = before.map(|notice| notice.since_ms).or(state.headline.since_ms).unwrap_or(wall.0);
        let outage = state.headline.outage.as_ref();
        let ongoing_since_ms = outage.filter(|outage| outage.ended_ms.is_none()).map(|outage| outage.began_ms);
        let outage_since_ms = self.open().and_then(|open| open.outage_since_ms).or(ongoing_since_ms);
        let proposal = state.proposal.as_ref().map(|one| one.run.clone());
        let between = |from_ms: i64, until_ms: i64| HumanDuration(UnixMs(until_ms).since(UnixMs(from_ms)));
        let level_since_ms = wall.0 - self.level.map_or(0, |(_, since)| at - since);
        let grave = state.headline.state == Level::Outage || event == NoticeEvent::NeedsOperator;
        let critical = grave || self.open().is_some_and(|open| open.critical);
        // Who has seen a degraded cluster has not seen its outage.
        let same = self.open().filter(|open| open.critical == critical && !open.ack_token.is_empty());
        let seen = same.and_then(|open| open.ack.clone().or_else(|| state.seen.clone()));
        let more = match event {
            NoticeEvent::Test | NoticeEvent::Outage | NoticeEvent::Degraded | NoticeEvent::Unverifiable => {
                String::new()
            }
            NoticeEvent::Reminder => format!(" for {}", between(state.headline.since_ms.unwrap_or(since_ms), wall.0)),
            NoticeEvent::Cause => ", the cause is known".to_owned(),
            NoticeEvent::Acted => ", defib has acted".to_owned(),
            NoticeEvent::Acknowledged => {
                format!(", {} has seen it", seen.as_ref().map_or("somebody", |seen| &seen.name))
            }
            NoticeEvent::Failed => ", what defib did has not helped".to_owned(),
            NoticeEvent::Proposed => format!(", {} waits for your approval", proposal.as_deref().unwrap_or("a run")),
            NoticeEvent::NeedsOperator => ", an operator is needed".to_owned(),
            NoticeEvent::Recovered => match outage_since_ms.zip(outage.and_then(|outage| outage.ended_ms)) {
                Some((began, ended)) => format!(", recovered after an outage of {}", between(began, ended)),
                None => format!(", recovered after {}", between(since_ms, level_since_ms)),
            },
        };
        let words = format!("{}{more}", state.headline.state.title());
        let news = self.news.as_ref().map_or("", |(_, text)| text);
        // Playing the same rehearsal again gives the same times and incidents, so the key needs the process's name.
        let (rehearsal, run) = if state.model { ("REHEARSAL ", state.process.as_str()) } else { ("", "") };
        let renamed_from = self.open().and_then(|open| open.renamed_from.clone());
        NoticeBody {
            key: format!("{run}{}/{thread}/{}", renamed_from.as_ref().unwrap_or(&state.cluster), wall.0),
            event,
            cluster: state.cluster.clone(),
            renamed_from,
            thread,
            since_ms,
            outage_since_ms,
            at_ms: wall.0,
            state: state.headline.state.name().to_owned(),
            root: self.root.0.clone(),
            proposal,
            title: format!("{rehearsal}{}: {words}", state.cluster),
            text: text::of(state, seen.as_ref().filter(|_| event != NoticeEvent::Recovered), news),
            other_clusters: BTreeMap::new(),
            critical,
            ack_token: same.map_or_else(|| seen::ticket(wall.0, &words), |open| open.ack_token.clone()),
            ack: seen,
        }
    }

    fn sent(&mut self, at: Ms, notice: &NoticeBody) {
        let opens = self.open().is_none();
        if self.last.as_ref().is_none_or(|(_, last)| last.since_ms != notice.since_ms) {
            (self.began, self.worse, self.causes, self.acts) = (at, 0, 0, 0);
        }
        self.worse += u32::from(opens || matches!(notice.event, NoticeEvent::Outage | NoticeEvent::Unverifiable));
        self.causes += u32::from(notice.event == NoticeEvent::Cause);
        self.acts += u32::from(notice.event == NoticeEvent::Acted);
        self.news = None;
        self.last = Some((at, notice.clone()));
    }
}

/// A risk counts as well, because nobody must be woken for it.
fn calm(level: Level) -> Level {
    if level == Level::Risk { Level::Well } else { level }
}

/// When a row was written, by the process's own clock.
pub(super) fn since(at_ms: i64, now: ClockReading) -> Ms {
    let age = now.wall.since(UnixMs(at_ms)).min(Duration::from_secs(365 * 24 * 3_600));
    Ms::try_from(now.mono.0).unwrap_or(Ms::MAX) - Ms::try_from(age.as_millis()).unwrap_or(0)
}

#[cfg(test)]
mod tests;
