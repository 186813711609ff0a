//! Which messages people get about a cluster, second by second.

use defib_engine::time::MonotonicTime;
use serde_json::json;

use super::*;
use crate::api::{self, Frame, Watched};
use crate::past::{Past, Stamp};

/// A cluster and its thread, watched for a while.
struct Stage {
    thread: Thread,
    past: Past,
    state: State,
    now_s: u64,
    /// When the process began.
    began_s: u64,
}

const BEGINS: UnixMs = UnixMs(1_700_000_000_000);

impl Stage {
    fn new() -> Stage {
        Stage::begins_at(0)
    }

    fn begins_at(began_s: u64) -> Stage {
        let watched = Watched { name: "prod".to_owned(), ..Watched::default() };
        let frame = Frame { watched, ..Frame::default() };
        Stage {
            thread: Thread::default(),
            past: Past::default(),
            state: api::state(frame, None),
            now_s: began_s,
            began_s,
        }
    }

    fn now(&self) -> ClockReading {
        ClockReading {
            mono: MonotonicTime((self.now_s - self.began_s) * 1_000),
            wall: BEGINS.after(Duration::from_secs(self.now_s)),
        }
    }

    /// Keeps this state for `for_s` seconds. Returns the messages, each with the seconds since the beginning of that
    /// time.
    fn lasts(&mut self, for_s: u64, level: Level) -> Vec<(u64, NoticeEvent)> {
        self.state.headline.state = level;
        let began = self.now_s;
        let mut told = Vec::new();
        for _ in 0..for_s {
            told.extend(self.says().map(|notice| (self.now_s - began, notice.event)));
            self.now_s += 1;
        }
        told
    }

    fn says(&mut self) -> Option<NoticeBody> {
        self.thread.say(&self.state, self.now(), &[])
    }

    /// Adds a row to the journal now.
    fn row(&mut self, kind: &str, body: serde_json::Value) {
        let at = since(self.now().wall.0, self.now());
        let body = RecordBody::from_columns(kind, &body);
        self.thread.take(&body, self.past.follow(Stamp::default(), "prod", &body), at, at);
    }

    fn root(&mut self, incident: &str, finding: &str) {
        let root = api::Named { finding: finding.to_owned(), scope: "cp1".to_owned() };
        let chain = api::Chain { incident: incident.to_owned(), root: root.clone(), again: None, findings: Vec::new() };
        (self.state.root, self.state.incidents) = (Some(root), vec![chain]);
    }
}

#[test]
fn an_outage_is_told_within_five_seconds_and_so_is_its_end() {
    let mut stage = Stage::new();
    assert_eq!(stage.lasts(600, Level::Well), []);
    assert_eq!(stage.lasts(600, Level::Outage), [(4, NoticeEvent::Outage)]);
    assert_eq!(stage.lasts(600, Level::Well), [(30, NoticeEvent::Recovered)]);
    assert_eq!(stage.lasts(7_200, Level::Risk), []);
}

#[test]
fn messages_give_the_same_start_and_length_of_an_outage_as_status() {
    let mut stage = Stage::new();
    let (began_ms, ended_ms) = (BEGINS.0 - 2_000, BEGINS.0 + 100_000);
    stage.state.headline.since_ms = Some(began_ms);
    stage.state.headline.outage = Some(api::OutagePeriod { began_ms, ended_ms: None });
    assert_eq!(stage.lasts(100, Level::Outage), [(4, NoticeEvent::Outage)]);
    assert_eq!(stage.thread.open().unwrap().since_ms, began_ms);
    stage.state.headline.outage = Some(api::OutagePeriod { began_ms, ended_ms: Some(ended_ms) });
    assert_eq!(stage.lasts(30, Level::Well), []);
    assert_eq!(stage.says().unwrap().title, "prod: Healthy, recovered after an outage of 1m42s");
}

#[test]
fn the_length_of_a_degradation_does_not_include_the_wait_for_the_message() {
    let mut stage = Stage::new();
    stage.state.headline.since_ms = Some(BEGINS.0);
    assert_eq!(stage.lasts(400, Level::Degraded), [(300, NoticeEvent::Degraded)]);
    assert_eq!(stage.lasts(30, Level::Well), []);
    assert_eq!(stage.says().unwrap().title, "prod: Healthy, recovered after 6m40s");
}

#[test]
fn an_outage_that_has_begun_joins_the_message_about_another_cluster() {
    let mut stage = Stage::new();
    assert_eq!(stage.lasts(600, Level::Well), []);
    assert_eq!(stage.lasts(1, Level::Outage), []);
    assert_eq!(stage.thread.say(&stage.state, stage.now(), &[NoticeEvent::Recovered]), None);
    let told = stage.thread.say(&stage.state, stage.now(), &[NoticeEvent::Outage]);
    assert_eq!(told.map(|notice| notice.event), Some(NoticeEvent::Outage));
    assert_eq!(stage.lasts(600, Level::Outage), [], "it counts as told");
}

#[test]
fn what_is_over_soon_wakes_nobody() {
    let mut stage = Stage::new();
    for (for_s, level) in [(3, Level::Outage), (60, Level::Well), (290, Level::Degraded), (9, Level::Well)] {
        assert_eq!(stage.lasts(for_s, level), [], "{level}");
    }
    assert_eq!(stage.lasts(50, Level::Unknown), [], "defib has just started");
    assert_eq!(stage.lasts(400, Level::Degraded), [(300, NoticeEvent::Degraded)]);
    assert_eq!(stage.lasts(100, Level::Unknown), [(60, NoticeEvent::Unverifiable)]);
}

#[test]
fn a_cluster_that_comes_and_goes_for_a_day_sends_a_handful_of_messages() {
    for (bad_s, well_s) in [(5, 5), (60, 90), (60, 300), (600, 600), (60, 1_500)] {
        let mut stage = Stage::new();
        let mut told = Vec::new();
        while stage.now_s < 24 * 3_600 {
            told.extend(stage.lasts(bad_s, Level::Outage));
            told.extend(stage.lasts(well_s, Level::Well));
        }
        let reminders = told.iter().filter(|(_, event)| *event == NoticeEvent::Reminder).count();
        assert!(told[0].1 == NoticeEvent::Outage && told.len() - reminders <= 8, "{bad_s} {well_s}: {told:?}");
        assert!(reminders <= 6, "{bad_s} {well_s}: {told:?}");
    }
}

#[test]
fn people_are_reminded_ever_more_seldom() {
    let mut stage = Stage::new();
    let told = stage.lasts(3 * 24 * 3_600, Level::Outage);
    let hours: Vec<u64> = told.iter().skip(1).map(|(at, _)| at / 3_600).collect();
    assert_eq!(hours, [1, 2, 4, 8, 16, 32, 56]);
    assert!(told.iter().skip(1).all(|(_, event)| *event == NoticeEvent::Reminder));
}

#[test]
fn reminders_stop_when_somebody_has_seen_it_until_the_cluster_fails() {
    let kim = Some(defib_journal::NoticeAck { name: "Kim".to_owned(), at_ms: BEGINS.0 });
    let mut stage = Stage::new();
    assert_eq!(stage.lasts(400, Level::Degraded), [(300, NoticeEvent::Degraded)]);
    stage.state.seen.clone_from(&kim);
    let told = stage.says().unwrap();
    assert_eq!((told.event, told.title.as_str()), (NoticeEvent::Acknowledged, "prod: Degraded, Kim has seen it"));
    assert_eq!(stage.lasts(3 * 3_600, Level::Degraded), []);

    let mut next = Stage::begins_at(stage.now_s);
    next.thread.take(&RecordBody::Notice(told.clone()), None, since(told.at_ms, next.now()), 0);
    assert_eq!(next.lasts(3 * 3_600, Level::Degraded), [], "after a restart, too");

    assert_eq!(stage.lasts(5, Level::Outage), [(4, NoticeEvent::Outage)]);
    let outage = stage.thread.open().unwrap().clone();
    assert!(outage.critical && outage.ack.is_none() && outage.ack_token != told.ack_token, "{outage:?}");
    stage.state.seen = None;
    assert_eq!(
        Vec::from_iter(stage.lasts(4 * 3_600, Level::Outage).iter().map(|told| told.1)),
        [NoticeEvent::Reminder]
    );
    stage.state.seen = kim;
    assert_eq!(stage.lasts(24 * 3_600, Level::Outage), [(0, NoticeEvent::Acknowledged)]);
    assert_eq!(stage.lasts(24 * 3_600, Level::Degraded), [(120, NoticeEvent::Degraded)]);
    assert_eq!(stage.lasts(600, Level::Well), [(120, NoticeEvent::Recovered)]);
    assert_eq!(stage.lasts(5, Level::Outage), [(4, NoticeEvent::Outage)]);
    assert_eq!(stage.thread.open().unwrap().ack, None, "an outage that returns needs somebody again");
}

#[test]
fn what_defib_does_is_told_once_in_words() {
    let mut stage = Stage::new();
    stage.lasts(10, Level::Outage);
    stage.row("outcome", json!({"run": "R-1", "action": "collect-evidence on cp1", "outcome": "done"}));
    assert_eq!(stage.says(), None);
    for node in ["cp1", "cp2"] {
        let action = format!("restart-service kubelet on {node}");
        stage.row("outcome", json!({"run": "R-1", "action": action, "outcome": "done", "text": "ok"}));
        assert_eq!(stage.lasts(12, Level::Outage), [], "half a minute after the last message at the earliest");
    }
    let told = stage.says().unwrap();
    assert_eq!((told.event, told.title.as_str()), (NoticeEvent::Acted, "prod: Outage, defib has acted"));
    let both = "\nDone: defib restarted kubelet on cp1 (R-1).\nDone: defib restarted kubelet on cp2 (R-1).";
    assert!(told.text.ends_with(both), "{}", told.text);
    assert_eq!(stage.lasts(100, Level::Outage), []);
    stage.row("run", json!({"run": "R-1", "state": "failed", "text": "still open"}));
    assert_eq!(stage.lasts(100, Level::Outage), [(0, NoticeEvent::Failed)]);
    // If there are two reasons, the greater one is named.
    stage.row("run", json!({"run": "R-1", "state": "failed", "text": "still open"}));
    let exhausted = json!({"incident": "I-1", "state": "exhausted", "text": "nothing more to try"});
    stage.row("incident", exhausted.clone());
    assert_eq!(stage.lasts(100, Level::Outage), [(0, NoticeEvent::NeedsOperator)]);
    stage.row("incident", exhausted);
    stage.row("run", json!({"run": "R-2", "state": "recovered"}));
    assert_eq!(stage.lasts(100, Level::Outage), [], "the same incident is written down again");
}

#[test]
fn an_outage_in_which_defib_acts_again_and_again_is_a_handful_of_messages() {
    let mut stage = Stage::new();
    let mut told = Vec::new();
    for second in 0..120 {
        if second % 10 == 9 {
            stage.row("outcome", json!({"run": "R-1", "action": "prioritise cp1", "outcome": "done"}));
        }
        told.extend(stage.lasts(1, Level::Outage));
    }
    told.extend(stage.lasts(60, Level::Well));
    let told: Vec<NoticeEvent> = told.into_iter().map(|(_, event)| event).collect();
    assert_eq!(told, [NoticeEvent::Outage, NoticeEvent::Acted, NoticeEvent::Acted, NoticeEvent::Recovered]);
}

#[test]
fn a_proposal_is_told_once_with_its_run() {
    let mut stage = Stage::new();
    stage.state.proposal = Some(api::Proposed {
        run: "R-3".to_owned(),
        playbook: "restart-kubelet".to_owned(),
        node: "cp1".to_owned(),
        until_ms: 0,
        approved_by: "defib approve R-3".to_owned(),
    });
    stage.state.headline.state = Level::Degraded;
    let told = stage.says().unwrap();
    assert_eq!(
        (told.event, told.title.as_str()),
        (NoticeEvent::Proposed, "prod: Degraded, R-3 waits for your approval")
    );
    assert!(!told.is_urgent(), "people can use the cluster");
    assert!(!told.text.contains("http"), "no link acts: {}", told.text);
    assert_eq!(stage.lasts(1_800, Level::Degraded), []);
}

#[test]
fn another_cause_is_told_when_it_has_lasted_and_twice_at_most() {
    let mut stage = Stage::new();
    stage.root("I-7", "apiserver-down");
    assert_eq!(stage.lasts(60, Level::Outage), [(4, NoticeEvent::Outage)]);
    for (finding, told) in [("kubelet-down", 1), ("machine-unreachable", 1), ("host-busy", 0)] {
        stage.root("I-8", finding);
        assert_eq!(stage.lasts(60, Level::Outage), vec![(10, NoticeEvent::Cause); told], "{finding}");
    }
    stage.state.root = None;
    let ends = stage.lasts(30, Level::Well).len() + stage.lasts(1, Level::Well).len();
    assert_eq!((ends, stage.thread.last.as_ref().unwrap().1.thread.as_str()), (1, "I-7"), "one thread");
}

#[test]
fn a_restart_neither_repeats_a_message_nor_forgets_the_end() {
    let mut first = Stage::new();
    first.state.headline.state = Level::Outage;
    assert_eq!(first.says(), None);
    first.now_s = 5;
    let told = first.says().unwrap();
    // An hour later, another process reads the rows.
    let mut next = Stage::begins_at(3_600);
    let at = since(told.at_ms, next.now());
    next.thread.take(&RecordBody::Notice(told.clone()), None, at, 0);
    next.thread.take(
        &RecordBody::from_columns("run", &json!({"run": "R-1", "state": "failed"})),
        Some(News::Failed),
        at,
        0,
    );
    assert_eq!(next.lasts(4, Level::Unknown), [], "what failed an hour ago is no news");
    assert_eq!(next.lasts(600, Level::Outage), [(1, NoticeEvent::Reminder)], "an hour after the first message");
    assert_eq!(next.lasts(30, Level::Well), []);
    let over = next.says().unwrap();
    assert_eq!((over.event, over.since_ms, &over.thread), (NoticeEvent::Recovered, told.since_ms, &told.thread));
    assert_ne!(over.key, told.key);
}
