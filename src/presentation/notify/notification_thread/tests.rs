//! Tests which notifications a cluster causes, second by second.
//!
//! A *thread* is the sequence of notifications about one cluster, not an OS thread. The `headline` summarizes the
//! cluster's health. A `RecordSignificance` is what a journal record means given earlier ones, such as a failed repair.

use defib_engine::time::MonotonicTime;
use serde_json::json;

use super::*;
use crate::api::{self, ClusterStateContext, MonitoredClusterInfo};
use crate::journal_replay::{JournalHistory, RecordSeqAndTime};
use crate::report::finding_title;

/// A simulated cluster and its notification thread.
struct ThreadFixture {
    thread: ClusterNotificationState,
    history: JournalHistory,
    state: ClusterStateJson,
    now_s: u64,
    process_started_at_s: u64,
}

const START_TIME: UnixMs = UnixMs(1_700_000_000_000);

impl ThreadFixture {
    fn new() -> ThreadFixture {
        ThreadFixture::starting_at(0)
    }

    fn starting_at(started_s: u64) -> ThreadFixture {
        let cluster = MonitoredClusterInfo { name: "prod".to_owned(), ..MonitoredClusterInfo::default() };
        let state_context = ClusterStateContext { cluster, ..ClusterStateContext::default() };
        ThreadFixture {
            thread: ClusterNotificationState::default(),
            history: JournalHistory::default(),
            state: api::build_cluster_state(state_context, None),
            now_s: started_s,
            process_started_at_s: started_s,
        }
    }

    fn now(&self) -> ClockReading {
        ClockReading {
            monotonic: MonotonicTime((self.now_s - self.process_started_at_s) * 1_000),
            wall: START_TIME.later_by(Duration::from_secs(self.now_s)),
        }
    }

    /// Holds `level` for `seconds` seconds. Returns the notified events, each with its offset in seconds.
    fn run_at_health_level(&mut self, seconds: u64, level: HealthLevel) -> Vec<(u64, NotificationEvent)> {
        self.state.headline.health_level = level;
        let start = self.now_s;
        let mut events = Vec::new();
        for _ in 0..seconds {
            events.extend(self.poll().map(|notification| (self.now_s - start, notification.event)));
            self.now_s += 1;
        }
        events
    }

    fn poll(&mut self) -> Option<NotificationBody> {
        self.thread.take_due_notification(&self.state, self.now(), &[])
    }

    /// Adds a row to the journal now. The kinds `decision`, `outcome` and `run` record a run's start, a step's end and
    /// the run's end.
    fn append_record(&mut self, kind: &str, body: serde_json::Value) {
        let at = wall_to_monotonic_ms(self.now().wall.0, self.now());
        let body = RecordBody::from_kind_and_json(kind, &body);
        self.thread.apply_record(
            &body,
            self.history.apply_record_and_prune_history(RecordSeqAndTime::default(), "prod", &body),
            at,
            at,
        );
    }

    fn set_root_cause(&mut self, incident: &str, finding: &str) {
        let root = api::FindingKeyJson { finding: finding.to_owned(), scope: "cp1".to_owned() };
        let explanation = json!({"cause": root});
        self.append_record("incident", json!({"incident": incident, "state": "open", "explanation": explanation}));
        let open_incident = api::IncidentJson {
            incident: incident.to_owned(),
            root_cause: root.clone(),
            recurrence_text: None,
            findings: Vec::new(),
            root_nodes: vec!["cp1".to_owned()],
            explanation: serde_json::from_value(explanation).unwrap(),
            is_effect_of_guided_repair: false,
        };
        self.state.root_cause = Some(root);
        self.state.incidents = vec![open_incident];
    }
}

#[test]
fn reports_outage_within_five_seconds_then_recovery() {
    let mut fixture = ThreadFixture::new();
    assert_eq!(fixture.run_at_health_level(600, HealthLevel::Healthy), []);
    assert_eq!(fixture.run_at_health_level(600, HealthLevel::Outage), [(4, NotificationEvent::Outage)]);
    assert_eq!(fixture.run_at_health_level(600, HealthLevel::Healthy), [(30, NotificationEvent::Recovered)]);
    assert_eq!(fixture.run_at_health_level(7_200, HealthLevel::Risk), []);
}

#[test]
fn messages_give_the_same_start_and_length_of_an_outage_as_status() {
    let mut fixture = ThreadFixture::new();
    let began_at_ms = START_TIME.0 - 2_000;
    let ended_ms = START_TIME.0 + 100_000;
    fixture.state.headline.since_ms = Some(began_at_ms);
    fixture.state.headline.recent_outage = Some(api::OutagePeriodJson { began_at_ms, ended_at_ms: None });
    assert_eq!(fixture.run_at_health_level(100, HealthLevel::Outage), [(4, NotificationEvent::Outage)]);
    assert_eq!(fixture.thread.unresolved_notification().unwrap().outage_started_at_ms, began_at_ms);
    fixture.state.headline.recent_outage = Some(api::OutagePeriodJson { began_at_ms, ended_at_ms: Some(ended_ms) });
    let cause = json!({"finding": "vip-lost", "scope": "cluster"});
    let explanation = json!({"cause": cause, "outages": [{"began_ms": began_at_ms, "ended_ms": ended_ms}]});
    fixture.append_record("incident", json!({"incident": "I-1", "state": "closed", "explanation": explanation}));
    assert_eq!(fixture.run_at_health_level(30, HealthLevel::Healthy), []);
    assert_eq!(fixture.poll().unwrap().title, "prod: Healthy, recovered after an outage of 1m42s");
}

#[test]
fn the_length_of_a_degradation_does_not_include_the_wait_for_the_message() {
    let mut fixture = ThreadFixture::new();
    fixture.state.headline.since_ms = Some(START_TIME.0);
    assert_eq!(fixture.run_at_health_level(400, HealthLevel::Degraded), [(300, NotificationEvent::Degraded)]);
    assert_eq!(fixture.run_at_health_level(30, HealthLevel::Healthy), []);
    assert_eq!(fixture.poll().unwrap().title, "prod: Healthy, recovered after 6m40s");
}

#[test]
fn recovery_names_the_reported_cause_and_not_a_later_blip() {
    let mut fixture = ThreadFixture::new();
    fixture.set_root_cause("I-1", "etcd-member-down");
    fixture.run_at_health_level(400, HealthLevel::Degraded);
    fixture.set_root_cause("I-2", "load-balancer-down");
    for incident in ["I-1", "I-2"] {
        fixture.append_record("incident", json!({"incident": incident, "state": "closed"}));
    }
    (fixture.state.root_cause, fixture.state.incidents) = (None, Vec::new());
    fixture.run_at_health_level(30, HealthLevel::Healthy);
    let text = fixture.poll().unwrap().text;
    assert!(text.contains("etcd on cp1") && !text.contains("load balancer"), "{text}");
}

#[test]
fn a_later_fault_does_not_last_since_an_earlier_one() {
    let mut fixture = ThreadFixture::new();
    for _ in 0..2 {
        fixture.state.headline.since_ms = Some(fixture.now().wall.0);
        fixture.run_at_health_level(400, HealthLevel::Degraded);
        fixture.run_at_health_level(30, HealthLevel::Healthy);
        let mut recovery = fixture.poll();
        for _ in 0..600 {
            fixture.now_s += 1;
            recovery = recovery.or(fixture.poll());
        }
        assert_eq!(recovery.unwrap().title, "prod: Healthy, recovered after 6m40s");
    }
}

#[test]
fn steps_of_a_guided_repair_are_reported_only_if_they_outlast_it_or_cause_an_outage() {
    let mut fixture = ThreadFixture::new();
    fixture.set_root_cause("I-7", "etcd-member-down");
    fixture.state.incidents[0].is_effect_of_guided_repair = true;
    assert_eq!(fixture.run_at_health_level(60, HealthLevel::Outage), [(4, NotificationEvent::Outage)]);
    assert_eq!(fixture.run_at_health_level(600, HealthLevel::Degraded), []);
    fixture.state.incidents[0].is_effect_of_guided_repair = false;
    assert_eq!(fixture.poll().unwrap().event, NotificationEvent::Degraded);
}

#[test]
fn removed_credential_closes_the_alert_without_claiming_a_recovery() {
    let mut fixture = ThreadFixture::new();
    fixture.set_root_cause("I-7", "kubelet-down");
    fixture.run_at_health_level(60, HealthLevel::Outage);
    fixture.state.unevaluated_findings = vec![api::UnevaluatedFindingJson {
        key: fixture.state.root_cause.take().unwrap(),
        layer: "runtime".to_owned(),
        severity: "degraded".to_owned(),
        message: String::new(),
        reason: serde_json::from_value(json!({"kind": "not-asked", "probe": "talos.services"})).unwrap(),
    }];
    fixture.run_at_health_level(30, HealthLevel::Healthy);
    let NotificationBody { event, title, text, .. } = fixture.poll().unwrap();
    assert_eq!((event, title.as_str()), (NotificationEvent::Recovered, "prod: Healthy, alert closed"));
    assert!(text.contains("cannot confirm the recovery") && !text.contains("resolved"), "{text}");
}

#[test]
fn last_record_of_the_root_incident_decides_whether_the_recovery_is_confirmed() {
    for (closed_incidents, is_confirmed) in [
        ([("I-7", true), ("I-3", false)], false),
        ([("I-7", false), ("I-3", true)], true),
        ([("I-7", true), ("I-7", false)], true),
    ] {
        let mut fixture = ThreadFixture::new();
        fixture.set_root_cause("I-7", "vm-stopped");
        fixture.run_at_health_level(60, HealthLevel::Outage);
        for (id, is_unconfirmed) in closed_incidents {
            let record = json!({"incident": id, "state": "closed", "recovery_unconfirmed": is_unconfirmed});
            fixture.append_record("incident", record);
        }
        fixture.state.root_cause = None;
        fixture.run_at_health_level(30, HealthLevel::Healthy);
        let text = fixture.poll().unwrap().text;
        assert_eq!(
            (text.contains("the cluster recovered"), text.contains("cannot confirm")),
            (is_confirmed, !is_confirmed),
            "{text}"
        );
    }
}

#[test]
fn recovery_names_the_root_cause_and_the_fix() {
    let cause = finding_title("kubelet-down", &["cp1"]);
    for (result, resolution) in [
        (Some("recovered"), "defib restarted the kubelet on cp1, which fixed the problem."),
        (None, "defib restarted the kubelet on cp1. Post-repair checks are still running."),
        (Some("failed"), "unknown. defib restarted the kubelet on cp1, but could not verify a fix."),
    ] {
        let mut fixture = ThreadFixture::new();
        fixture.set_root_cause("I-7", "kubelet-down");
        fixture.run_at_health_level(60, HealthLevel::Outage);
        assert_eq!(fixture.thread.unresolved_notification().unwrap().title, format!("prod: Outage - {cause}"));
        fixture.append_record("decision", json!({"run": "R-1", "playbook": "restart-kubelet", "node": "cp1"}));
        let action = "restart-service kubelet on cp1";
        fixture.append_record("outcome", json!({"run": "R-1", "action": action, "outcome": "done"}));
        if let Some(state) = result {
            fixture.append_record("run", json!({"run": "R-1", "state": state}));
        }
        fixture.append_record("incident", json!({"incident": "I-7", "state": "closed"}));
        fixture.state.root_cause = None;
        fixture.run_at_health_level(30, HealthLevel::Healthy);
        let text = fixture.poll().unwrap().text;
        assert!(
            text.ends_with(&format!("\nRoot cause: the kubelet on cp1 was not running.\nResolution: {resolution}")),
            "{text}"
        );

        // The next outage inherits neither.
        fixture.run_at_health_level(60, HealthLevel::Outage);
        fixture.run_at_health_level(120, HealthLevel::Healthy);
        let text = fixture.poll().unwrap().text;
        assert!(
            text.ends_with("\nRoot cause: unknown.\nResolution: the cluster recovered without any action by defib."),
            "{text}"
        );
    }
}

#[test]
fn new_outage_joins_notification_of_another_cluster() {
    let mut fixture = ThreadFixture::new();
    assert_eq!(fixture.run_at_health_level(600, HealthLevel::Healthy), []);
    assert_eq!(fixture.run_at_health_level(1, HealthLevel::Outage), []);
    assert_eq!(
        fixture.thread.take_due_notification(&fixture.state, fixture.now(), &[NotificationEvent::Recovered]),
        None
    );
    let notification =
        fixture.thread.take_due_notification(&fixture.state, fixture.now(), &[NotificationEvent::Outage]);
    assert_eq!(notification.map(|notification| notification.event), Some(NotificationEvent::Outage));
    assert_eq!(fixture.run_at_health_level(600, HealthLevel::Outage), [], "the outage was already reported");
}

#[test]
fn brief_problems_are_not_reported() {
    let mut fixture = ThreadFixture::new();
    for (seconds, level) in
        [(3, HealthLevel::Outage), (60, HealthLevel::Healthy), (290, HealthLevel::Degraded), (9, HealthLevel::Healthy)]
    {
        assert_eq!(fixture.run_at_health_level(seconds, level), [], "{level}");
    }
    assert_eq!(fixture.run_at_health_level(50, HealthLevel::Unknown), [], "defib has just started");
    assert_eq!(fixture.run_at_health_level(400, HealthLevel::Degraded), [(300, NotificationEvent::Degraded)]);
    assert_eq!(fixture.run_at_health_level(100, HealthLevel::Unknown), [(60, NotificationEvent::HealthUnknown)]);
}

#[test]
fn flapping_cluster_sends_few_notifications() {
    for (outage_s, healthy_s) in [(5, 5), (60, 90), (60, 300), (600, 600), (60, 1_500)] {
        let mut fixture = ThreadFixture::new();
        let mut events = Vec::new();
        while fixture.now_s < 24 * 3_600 {
            events.extend(fixture.run_at_health_level(outage_s, HealthLevel::Outage));
            events.extend(fixture.run_at_health_level(healthy_s, HealthLevel::Healthy));
        }
        let reminders = events.iter().filter(|(_, event)| *event == NotificationEvent::Reminder).count();
        assert!(
            events[0].1 == NotificationEvent::Outage && events.len() - reminders <= 8,
            "{outage_s} {healthy_s}: {events:?}"
        );
        assert!(reminders <= 6, "{outage_s} {healthy_s}: {events:?}");
    }
}

#[test]
fn reminders_back_off() {
    let mut fixture = ThreadFixture::new();
    let events = fixture.run_at_health_level(3 * 24 * 3_600, HealthLevel::Outage);
    let hours: Vec<u64> = events.iter().skip(1).map(|(at, _)| at / 3_600).collect();
    assert_eq!(hours, [1, 2, 4, 8, 16, 32, 56]);
    assert!(events.iter().skip(1).all(|(_, event)| *event == NotificationEvent::Reminder));
}

#[test]
fn acknowledgement_stops_reminders_until_next_outage() {
    let operator_ack = Some(defib_journal::NotificationAck { operator_name: "Kim".to_owned(), at_ms: START_TIME.0 });
    let mut fixture = ThreadFixture::new();
    assert_eq!(fixture.run_at_health_level(400, HealthLevel::Degraded), [(300, NotificationEvent::Degraded)]);
    fixture.state.outage_ack.clone_from(&operator_ack);
    let notification = fixture.poll().unwrap();
    assert_eq!(
        (notification.event, notification.title.as_str()),
        (NotificationEvent::Acknowledged, "prod: Degraded, acknowledged by Kim - root cause unknown")
    );
    assert_eq!(fixture.run_at_health_level(3 * 3_600, HealthLevel::Degraded), []);

    let mut restarted = ThreadFixture::starting_at(fixture.now_s);
    restarted.thread.apply_record(
        &RecordBody::Notification(notification.clone()),
        None,
        wall_to_monotonic_ms(notification.at_ms, restarted.now()),
        0,
    );
    assert_eq!(restarted.run_at_health_level(3 * 3_600, HealthLevel::Degraded), [], "the ack should survive a restart");

    assert_eq!(fixture.run_at_health_level(5, HealthLevel::Outage), [(4, NotificationEvent::Outage)]);
    let outage = fixture.thread.unresolved_notification().unwrap().clone();
    assert!(outage.is_critical && outage.ack.is_none() && outage.ack_token != notification.ack_token, "{outage:?}");
    fixture.state.outage_ack = None;
    assert_eq!(
        Vec::from_iter(fixture.run_at_health_level(4 * 3_600, HealthLevel::Outage).iter().map(|(_, event)| *event)),
        [NotificationEvent::Reminder]
    );
    fixture.state.outage_ack = operator_ack;
    assert_eq!(fixture.run_at_health_level(24 * 3_600, HealthLevel::Outage), [(0, NotificationEvent::Acknowledged)]);
    assert_eq!(fixture.run_at_health_level(24 * 3_600, HealthLevel::Degraded), [(120, NotificationEvent::Degraded)]);
    assert_eq!(fixture.run_at_health_level(600, HealthLevel::Healthy), [(120, NotificationEvent::Recovered)]);
    assert_eq!(fixture.run_at_health_level(5, HealthLevel::Outage), [(4, NotificationEvent::Outage)]);
    assert_eq!(fixture.thread.unresolved_notification().unwrap().ack, None, "a recurring outage needs a new ack");
}

#[test]
fn defib_actions_are_notified_once() {
    let mut fixture = ThreadFixture::new();
    fixture.run_at_health_level(10, HealthLevel::Outage);
    fixture.append_record("outcome", json!({"run": "R-1", "action": "collect-evidence on cp1", "outcome": "done"}));
    assert_eq!(fixture.poll(), None);
    for node in ["cp1", "cp2"] {
        let action = format!("restart-service kubelet on {node}");
        fixture.append_record("outcome", json!({"run": "R-1", "action": action, "outcome": "done", "text": "ok"}));
        assert_eq!(
            fixture.run_at_health_level(12, HealthLevel::Outage),
            [],
            "actions should wait 30 s after the last notification"
        );
    }
    let notification = fixture.poll().unwrap();
    assert_eq!(
        (notification.event, notification.title.as_str()),
        (NotificationEvent::ActionTaken, "prod: Outage, repair started - root cause unknown")
    );
    let both = "\nAction: defib restarted the kubelet on cp1 (repair R-1).\nAction: defib restarted the kubelet on cp2 \
                (repair R-1).";
    assert!(notification.text.ends_with(both), "{}", notification.text);
    assert_eq!(fixture.run_at_health_level(100, HealthLevel::Outage), []);
    fixture.append_record("run", json!({"run": "R-1", "state": "failed", "text": "still open"}));
    assert_eq!(fixture.run_at_health_level(100, HealthLevel::Outage), [(0, NotificationEvent::RepairFailed)]);
    // Of two simultaneous events, the more severe one is reported.
    fixture.append_record("run", json!({"run": "R-1", "state": "failed", "text": "still open"}));
    let exhausted = json!({"incident": "I-1", "state": "exhausted", "text": "nothing more to try"});
    fixture.append_record("incident", exhausted.clone());
    assert_eq!(fixture.run_at_health_level(100, HealthLevel::Outage), [(0, NotificationEvent::NeedsOperator)]);
    fixture.append_record("incident", exhausted);
    fixture.append_record("run", json!({"run": "R-2", "state": "recovered"}));
    assert_eq!(fixture.run_at_health_level(100, HealthLevel::Outage), [], "a repeated record should not notify");
}

#[test]
fn repeated_actions_send_few_notifications() {
    let mut fixture = ThreadFixture::new();
    let mut events = Vec::new();
    for second in 0..120 {
        if second % 10 == 9 {
            fixture.append_record("outcome", json!({"run": "R-1", "action": "prioritise cp1", "outcome": "done"}));
        }
        events.extend(fixture.run_at_health_level(1, HealthLevel::Outage));
    }
    events.extend(fixture.run_at_health_level(60, HealthLevel::Healthy));
    let events: Vec<NotificationEvent> = events.into_iter().map(|(_, event)| event).collect();
    assert_eq!(
        events,
        [
            NotificationEvent::Outage,
            NotificationEvent::ActionTaken,
            NotificationEvent::ActionTaken,
            NotificationEvent::Recovered
        ]
    );
}

#[test]
fn proposal_is_reported_once_with_its_run() {
    let mut fixture = ThreadFixture::new();
    fixture.state.proposed_run = Some(api::ProposedRunJson {
        is_blocked: false,
        run: "R-3".to_owned(),
        playbook: "restart-kubelet".to_owned(),
        node: "cp1".to_owned(),
        expires_at_ms: 0,
        approve_command: "defib approve R-3".to_owned(),
        follow_ups: Vec::new(),
    });
    fixture.state.headline.health_level = HealthLevel::Degraded;
    let notification = fixture.poll().unwrap();
    assert_eq!(
        (notification.event, notification.title.as_str()),
        (NotificationEvent::RunProposed, "prod: Degraded, R-3 needs approval - root cause unknown")
    );
    assert!(!notification.is_urgent(), "a degraded cluster is still usable");
    assert!(!notification.text.contains("http"), "a proposal should have no link: {}", notification.text);
    assert_eq!(fixture.run_at_health_level(1_800, HealthLevel::Degraded), []);
}

#[test]
fn stable_cause_change_is_reported_at_most_twice() {
    let mut fixture = ThreadFixture::new();
    fixture.set_root_cause("I-7", "apiserver-down");
    assert_eq!(fixture.run_at_health_level(60, HealthLevel::Outage), [(4, NotificationEvent::Outage)]);
    for (finding, count) in [("kubelet-down", 1), ("machine-unreachable", 1), ("host-busy", 0)] {
        fixture.set_root_cause("I-8", finding);
        assert_eq!(
            fixture.run_at_health_level(60, HealthLevel::Outage),
            vec![(10, NotificationEvent::CauseChanged); count],
            "{finding}"
        );
    }
    fixture.state.root_cause = None;
    let recoveries = fixture.run_at_health_level(30, HealthLevel::Healthy).len()
        + fixture.run_at_health_level(1, HealthLevel::Healthy).len();
    assert_eq!(
        (recoveries, fixture.thread.last_notification.as_ref().unwrap().1.outage_id.as_str()),
        (1, "I-7"),
        "a cause change should continue the thread"
    );
}

#[test]
fn restart_neither_repeats_notification_nor_loses_recovery() {
    let mut first = ThreadFixture::new();
    first.state.headline.health_level = HealthLevel::Outage;
    first.set_root_cause("I-7", "kubelet-down");
    assert_eq!(first.poll(), None);
    first.now_s = 5;
    let notification = first.poll().unwrap();
    // An hour later, another process reads the rows.
    let mut restarted = ThreadFixture::starting_at(3_600);
    restarted.append_record("incident", json!({"incident": "I-7", "root": "kubelet-down", "root_scope": "cp1"}));
    let at = wall_to_monotonic_ms(notification.at_ms, restarted.now());
    restarted.thread.apply_record(&RecordBody::Notification(notification.clone()), None, at, 0);
    restarted.thread.apply_record(
        &RecordBody::from_kind_and_json("run", &json!({"run": "R-1", "state": "failed"})),
        Some(RecordSignificance::RunFailed),
        at,
        0,
    );
    assert_eq!(restarted.run_at_health_level(4, HealthLevel::Unknown), [], "an old failure should not be reported");
    assert_eq!(
        restarted.run_at_health_level(600, HealthLevel::Outage),
        [(1, NotificationEvent::Reminder)],
        "an hour after the first message"
    );
    assert_eq!(restarted.run_at_health_level(30, HealthLevel::Healthy), []);
    let recovery = restarted.poll().unwrap();
    assert_eq!(
        (recovery.event, recovery.outage_started_at_ms, &recovery.outage_id),
        (NotificationEvent::Recovered, notification.outage_started_at_ms, &notification.outage_id)
    );
    assert_ne!(recovery.idempotency_key, notification.idempotency_key);
    assert!(recovery.text.contains("the kubelet on cp1 was not running"), "{}", recovery.text);
}

#[test]
fn simultaneous_outages_share_an_ack_token_whatever_their_causes() {
    let [first, second] = ["cp1", "cp2"].map(|node| {
        let mut fixture = ThreadFixture::new();
        fixture.state.root_cause =
            Some(api::FindingKeyJson { finding: "kubelet-down".to_owned(), scope: node.to_owned() });
        fixture.run_at_health_level(30, HealthLevel::Outage);
        fixture.thread.unresolved_notification().unwrap().clone()
    });
    assert_ne!(first.title, second.title);
    assert!(!first.ack_token.is_empty() && first.ack_token == second.ack_token, "{first:?}\n{second:?}");
}

#[test]
fn recovery_with_remaining_risks_leads_with_the_recovery() {
    let status = title_status_with_suffix(NotificationEvent::Recovered, HealthLevel::Risk, ", recovered after 5s");
    assert_eq!(status, "Recovered after 5s, but risks remain");
}
