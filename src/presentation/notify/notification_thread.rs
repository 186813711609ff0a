//! Decides which notification about a cluster is due, as a pure function of the previous notifications, the current
//! state and the time.
//!
//! A *thread* is a series of related notifications, not an OS thread. One outage is one thread, however often its cause
//! returns within an hour. A deterioration is reported after a short delay. An improvement must last longer after each
//! relapse, so a flapping cluster causes a handful of notifications, not hundreds. Simultaneous events produce one
//! notification, because each notification shows the whole state.

use std::time::Duration;

use defib_engine::action::ActionOnNode;
use defib_engine::time::{ClockReading, HumanDuration, UnixMs};
use defib_journal::record_body::FindingRef;
use defib_journal::{
    NotificationAck, NotificationBody, NotificationEvent, NotificationLine, RecordBody, StepIntentOutcome,
};

use super::acknowledge;
use super::recovery_summary::RecoverySummary;
use super::risk_warnings::RiskWarnings;
use super::sentences::capitalize;
use super::text::{self, CAUSE_SEPARATOR};
use crate::api::{ClusterStateJson, HealthLevel, unconfigured_probe};
use crate::journal_replay::RecordSignificance;

/// Milliseconds on the monotonic clock. Negative values are before the process started.
pub(crate) type MonotonicMs = i64;

const SECOND: MonotonicMs = 1_000;
const MINUTE: MonotonicMs = 60 * SECOND;
const HOUR: MonotonicMs = 60 * MINUTE;

/// If defib's own network fails, all nodes stop responding, and defib needs 3 s to identify its network as the cause.
const OUTAGE_DELAY: MonotonicMs = 3 * SECOND + SECOND / 2;
const DEGRADED_DELAY: MonotonicMs = 5 * MINUTE;
/// After a restart, defib's probes complete within seconds.
const UNKNOWN_HEALTH_DELAY: MonotonicMs = MINUTE;
/// How long an improvement must last before it is reported. Each relapse quadruples this, at most three times.
const RECOVERY_DELAY: MonotonicMs = 30 * SECOND;
/// A notification due within this time can be grouped with an identical one about another cluster.
const CROSS_CLUSTER_GROUPING_WINDOW: MonotonicMs = 3 * SECOND;
/// A new root cause is reported after it has lasted this long, at most twice per thread.
const CAUSE_CHANGE_DELAY: MonotonicMs = 10 * SECOND;
const MAX_CAUSE_CHANGES: u32 = 2;
/// The first reminder comes after an hour. The next ones come each time that the outage is twice as old, and at least
/// once a day.
const MIN_REMINDER_INTERVAL: MonotonicMs = HOUR;
const MAX_REMINDER_INTERVAL: MonotonicMs = 24 * HOUR;
/// An outage within this time after the last one continues its thread.
const THREAD_REOPEN_WINDOW: MonotonicMs = HOUR;
/// Minimum time between the last notification and one that reports the actions since then. It doubles each time.
const ACTION_REPORT_DELAY: MonotonicMs = 30 * SECOND;
/// Only the newest actions and results are reported.
const MAX_ACTION_UPDATES: usize = 32;
/// Older actions are not reported.
const MAX_ACTION_UPDATE_AGE: MonotonicMs = 10 * MINUTE;

/// A cluster's notification state and its unreported events, rebuilt from journal records.
#[derive(Clone, Debug, Default)]
pub struct ClusterNotificationState {
    /// The newest message, and when it was written.
    last_notification: Option<(MonotonicMs, NotificationBody)>,
    /// When the first message of the current thread was written.
    started_at: MonotonicMs,
    /// When the unresolved problem began, if this process reported it. A thread also covers earlier ones.
    problem_since_ms: Option<i64>,
    /// Number of deteriorations reported in this thread.
    deteriorations: u32,
    /// Number of root cause changes reported.
    cause_changes: u32,
    /// Number of notifications about actions.
    action_reports: u32,
    /// Unreported actions and their results, one per line.
    unreported_action_updates: Option<(NotificationEvent, Vec<NotificationLine>)>,
    /// The cluster's state, and since when.
    health_level_and_since: Option<(HealthLevel, MonotonicMs)>,
    root_cause: Option<FindingRef>,
    root_cause_since: MonotonicMs,
    /// The worst incident and its overall cause, now and at the last notification.
    overall_cause: Option<(String, String)>,
    reported_cause: Option<(String, String)>,
    /// The root cause and the actions that the final "recovered" notification lists.
    recovery_summary: RecoverySummary,
    pub risk_warnings: RiskWarnings,
}

impl ClusterNotificationState {
    /// Applies a journal record written at `at`. `significance` is what the history replay derived from the record.
    pub fn apply_record(
        &mut self,
        body: &RecordBody,
        significance: Option<RecordSignificance>,
        at: MonotonicMs,
        now: MonotonicMs,
    ) {
        if is_completed_routine_step(body) {
            return;
        }
        let acted = matches!(significance, Some(RecordSignificance::ActionTaken | RecordSignificance::RunFailed));
        self.recovery_summary.apply_record(body, acted.then_some(at));
        let event = match (body, significance) {
            (RecordBody::Notification(notification), _) => return self.replay_notification(at, notification),
            (_, Some(RecordSignificance::ActionTaken)) => NotificationEvent::ActionTaken,
            (_, Some(RecordSignificance::RunFailed)) => NotificationEvent::RepairFailed,
            (_, Some(RecordSignificance::NeedsOperator)) => NotificationEvent::NeedsOperator,
            (_, Some(RecordSignificance::FindingRaised { .. }) | None) => return,
        };
        if now - at <= MAX_ACTION_UPDATE_AGE
            && let Some(line) = text::action_update_line(body)
        {
            let (pending, lines) = self.unreported_action_updates.get_or_insert((event, Vec::new()));
            *pending = event.max(*pending);
            lines.drain(..lines.len().saturating_sub(MAX_ACTION_UPDATES - 1));
            lines.push(line);
        }
    }

    /// Applies a notification from the journal, unless it is the one that was just sent.
    fn replay_notification(&mut self, at: MonotonicMs, notification: &NotificationBody) {
        let reported_cause = self.reported_cause.take();
        let is_known = self
            .last_notification
            .as_ref()
            .is_some_and(|(_, last)| last.idempotency_key == notification.idempotency_key);
        self.record_sent(at, notification);
        self.reported_cause = reported_cause.filter(|_| is_known);
    }

    /// Returns the latest notification, unless the thread is resolved.
    pub(super) fn unresolved_notification(&self) -> Option<&NotificationBody> {
        let (_, notification) = self.last_notification.as_ref()?;
        if notification.is_recovery_or_test() { None } else { Some(notification) }
    }

    /// Continues the thread under the cluster's new name.
    pub(super) fn rename_cluster(&mut self, name: &str) {
        if let Some((_, notification)) = &mut self.last_notification {
            let earlier = std::mem::replace(&mut notification.cluster, name.to_owned());
            notification.renamed_from.get_or_insert(earlier);
        }
    }

    /// Returns the final notification of an open thread whose cluster is no longer monitored. Nothing else would
    /// resolve its alert.
    pub(super) fn close_with_final_notification(&mut self, now: ClockReading) -> Option<NotificationBody> {
        let open = self.unresolved_notification()?;
        let cluster = &open.cluster;
        let notification = NotificationBody {
            idempotency_key: format!("{}/{}/{}", open.cluster_name_at_outage_start(), open.outage_id, now.wall.0),
            event: NotificationEvent::Recovered,
            at_ms: now.wall.0,
            health_level: HealthLevel::Unknown.name().to_owned(),
            root_cause: None,
            proposed_run: None,
            title: format!("{cluster}: no longer monitored"),
            text: format!(
                "{cluster} was removed from the configuration. defib does not know whether it has recovered."
            ),
            title_cause: None,
            lines: Vec::new(),
            ..open.clone()
        };
        self.record_sent(wall_to_monotonic_ms(now.wall.0, now), &notification);
        Some(notification)
    }

    /// Whether the cluster is still healthy and there is nothing to report.
    pub fn is_idle(&self, level: HealthLevel) -> bool {
        let is_still_healthy = self
            .health_level_and_since
            .is_some_and(|(known, _)| known == HealthLevel::Healthy && paging_level(level) == HealthLevel::Healthy);
        is_still_healthy && self.unreported_action_updates.is_none() && self.unresolved_notification().is_none()
    }

    /// Returns the notification that is due now, or due soon with an event in `events_to_send_early`, and records
    /// it as sent.
    pub fn take_due_notification(
        &mut self,
        state: &ClusterStateJson,
        now: ClockReading,
        events_to_send_early: &[NotificationEvent],
    ) -> Option<NotificationBody> {
        let at = MonotonicMs::try_from(now.monotonic.0).unwrap_or(MonotonicMs::MAX);
        let level = paging_level(state.headline.health_level);
        if self.health_level_and_since.is_none_or(|(known, _)| known != level) {
            self.health_level_and_since = Some((level, at));
        }
        let root = state.root_cause.as_ref();
        if self.unresolved_notification().is_none() {
            self.recovery_summary.forget_closed_incidents();
        }
        let incident = state.incidents.iter().find(|incident| Some(&incident.root_cause) == root);
        self.overall_cause =
            incident.map(|incident| (incident.incident.clone(), incident.explanation.cause.finding.clone()));
        let root = root.map(|root| FindingRef { finding: root.finding.clone(), scope: root.scope.clone() });
        if self.root_cause != root {
            self.root_cause = root;
            self.root_cause_since = at;
        }
        let event = match self.due_event(state, at) {
            Some(event) => event,
            None => {
                let due_soon = self.due_event(state, at + CROSS_CLUSTER_GROUPING_WINDOW)?;
                if !events_to_send_early.contains(&due_soon) {
                    return None;
                }
                due_soon
            }
        };
        let notification = self.build_notification(event, state, at, now.wall);
        let is_first_of_problem = self.unresolved_notification().is_none();
        self.record_sent(at, &notification);
        self.reported_cause.clone_from(&self.overall_cause);
        self.overall_cause.iter().for_each(|(incident, _)| self.recovery_summary.mark_reported(incident));
        if notification.is_recovery_or_test() {
            self.problem_since_ms = None;
        } else if is_first_of_problem {
            self.problem_since_ms = Some(state.headline.since_ms.unwrap_or(now.wall.0));
        }
        Some(notification)
    }

    /// Returns the paging level of the unresolved notification, or `Healthy` if there is none.
    fn reported_level(&self) -> HealthLevel {
        self.unresolved_notification()
            .and_then(|notification| HealthLevel::from_name(&notification.health_level))
            .map_or(HealthLevel::Healthy, paging_level)
    }

    fn due_event(&self, state: &ClusterStateJson, now: MonotonicMs) -> Option<NotificationEvent> {
        let (level, since) = self.health_level_and_since?;
        let open = self.unresolved_notification();
        let reported = self.reported_level();
        let (level_event, delay) = self.event_and_delay(level, reported);
        let is_expected = level == HealthLevel::Degraded
            && state.incidents.iter().map(|incident| incident.is_effect_of_guided_repair).min() == Some(true);
        let is_stable = now - since >= delay && !is_expected;
        let unhealthy = matches!(level, HealthLevel::Degraded | HealthLevel::Outage) && !is_expected;
        let unacknowledged = open.is_some_and(|notification| notification.ack.is_none());

        let mut due = Vec::new();
        if is_stable && reported != level && level_event != NotificationEvent::Recovered {
            due.push(level_event);
        }
        if let Some(event) = self.due_action_update_event(now) {
            due.push(event);
        }
        if self.has_new_proposal(state) {
            due.push(NotificationEvent::RunProposed);
        }
        if unhealthy && self.is_cause_change_due(now) {
            due.push(NotificationEvent::CauseChanged);
        }
        // A new outage gets its own notification, which needs a new acknowledgement.
        let is_new_outage = level == HealthLevel::Outage && reported != level;
        if unacknowledged && state.outage_ack.is_some() && !is_new_outage {
            due.push(NotificationEvent::Acknowledged);
        }
        if unhealthy && unacknowledged && self.is_reminder_due(now) {
            due.push(NotificationEvent::Reminder);
        }
        // Actions are reported before the recovery, or together with it.
        if due.is_empty() && is_stable && level_event == NotificationEvent::Recovered && open.is_some() {
            return Some(NotificationEvent::Recovered);
        }
        due.into_iter().max()
    }

    /// Returns the event that reports a change from `reported` to `level`, and how long `level` must last first.
    fn event_and_delay(&self, level: HealthLevel, reported: HealthLevel) -> (NotificationEvent, MonotonicMs) {
        // Each relapse quadruples the delay, up to 64 times the base.
        let with_backoff = |base: MonotonicMs| base << (2 * self.deteriorations.saturating_sub(1)).min(6);
        match level {
            HealthLevel::Healthy | HealthLevel::Risk => (NotificationEvent::Recovered, with_backoff(RECOVERY_DELAY)),
            HealthLevel::Outage => (NotificationEvent::Outage, OUTAGE_DELAY),
            HealthLevel::Degraded if reported == HealthLevel::Outage => {
                (NotificationEvent::Degraded, with_backoff(RECOVERY_DELAY))
            }
            HealthLevel::Degraded => (NotificationEvent::Degraded, with_backoff(DEGRADED_DELAY)),
            HealthLevel::Unknown => (NotificationEvent::HealthUnknown, with_backoff(UNKNOWN_HEALTH_DELAY)),
        }
    }

    /// Returns the event of the unreported updates. Actions alone wait if a notification was sent recently.
    fn due_action_update_event(&self, now: MonotonicMs) -> Option<NotificationEvent> {
        let (event, _) = self.unreported_action_updates.as_ref()?;
        let delay = ACTION_REPORT_DELAY << self.action_reports.min(6);
        let sent_recently = self.last_notification.as_ref().is_some_and(|(at, _)| now - at < delay);
        if *event == NotificationEvent::ActionTaken && sent_recently { None } else { Some(*event) }
    }

    fn has_new_proposal(&self, state: &ClusterStateJson) -> bool {
        let Some(proposal) = &state.proposed_run else { return false };
        self.last_notification.as_ref().is_none_or(|(_, last)| last.proposed_run.as_ref() != Some(&proposal.run))
    }

    fn is_cause_change_due(&self, now: MonotonicMs) -> bool {
        let Some(notification) = self.unresolved_notification() else { return false };
        // A root that only moves on to an effect or to another node is no news.
        let has_changed = self.root_cause.is_some()
            && notification.root_cause != self.root_cause
            && self.reported_cause != self.overall_cause;
        has_changed && now - self.root_cause_since >= CAUSE_CHANGE_DELAY && self.cause_changes < MAX_CAUSE_CHANGES
    }

    fn is_reminder_due(&self, now: MonotonicMs) -> bool {
        let Some((sent_at, _)) = &self.last_notification else { return false };
        now - sent_at >= (sent_at - self.started_at).clamp(MIN_REMINDER_INTERVAL, MAX_REMINDER_INTERVAL)
    }

    /// Returns the latest notification, if one sent at `at` would continue its thread.
    fn previous_in_thread(&self, at: MonotonicMs) -> Option<&NotificationBody> {
        let (sent_at, notification) = self.last_notification.as_ref()?;
        if notification.is_recovery_or_test() && at - sent_at > THREAD_REOPEN_WINDOW {
            None
        } else {
            Some(notification)
        }
    }

    /// Whether the configuration now lacks a probe that the reported root cause needs. After a restart, the alert
    /// closes before the incident does.
    fn is_cause_unmonitored(&self, state: &ClusterStateJson) -> bool {
        let Some(cause) = self.unresolved_notification().and_then(|open| open.root_cause.as_ref()) else {
            return false;
        };
        state.unevaluated_findings.iter().any(|unknown| {
            unknown.key.finding == cause.finding
                && unknown.key.scope == cause.scope
                && unconfigured_probe(unknown).is_some()
        })
    }

    fn build_notification(
        &self,
        event: NotificationEvent,
        state: &ClusterStateJson,
        at: MonotonicMs,
        wall: UnixMs,
    ) -> NotificationBody {
        let unresolved = self.unresolved_notification();
        let previous = self.previous_in_thread(at);
        let outage_id = previous.map_or_else(|| root_incident_id(state), |last| last.outage_id.as_str()).to_owned();
        let outage_started_at_ms =
            previous.map(|last| last.outage_started_at_ms).or(state.headline.since_ms).unwrap_or(wall.0);
        let ongoing = state.headline.recent_outage.as_ref().filter(|outage| outage.ended_at_ms.is_none());
        let api_failed_at_ms =
            unresolved.and_then(|open| open.api_failed_at_ms).or(ongoing.map(|outage| outage.began_at_ms));
        let proposed_run = state.proposed_run.as_ref().map(|proposal| proposal.run.clone());
        let level = state.headline.health_level;
        let is_critical = is_severe(level, event) || unresolved.is_some_and(|open| open.is_critical);
        // Acknowledging a degraded cluster does not acknowledge its outage.
        let previous_with_token =
            unresolved.filter(|open| open.is_critical == is_critical && !open.ack_token.is_empty());
        let ack = previous_with_token.and_then(|open| open.ack.clone().or_else(|| state.outage_ack.clone()));
        let is_unconfirmed_recovery = event == NotificationEvent::Recovered
            && (self.recovery_summary.is_recovery_unconfirmed() || self.is_cause_unmonitored(state));
        let suffix = match event {
            NotificationEvent::Reminder => {
                format!(" for {}", duration_between(state.headline.since_ms.unwrap_or(outage_started_at_ms), wall.0))
            }
            NotificationEvent::Recovered if is_unconfirmed_recovery => ", alert closed".to_owned(),
            NotificationEvent::Recovered => self.describe_recovery_time(outage_started_at_ms, at, wall),
            _ => event_suffix(event, ack.as_ref(), proposed_run.as_deref()),
        };
        let updates = self.unreported_action_updates.as_ref().map_or(&[][..], |(_, lines)| lines);
        let (title_cause, lines) = if event == NotificationEvent::Recovered {
            let summary = self.recovery_summary.lines(self.reported_level(), is_unconfirmed_recovery);
            (None, text::recovery_lines(state, &summary, updates))
        } else {
            (text::title_cause(state), text::state_lines(state, ack.as_ref(), updates))
        };
        let cause = title_cause.as_ref().map(|cause| format!("{CAUSE_SEPARATOR}{cause}")).unwrap_or_default();
        let status = title_status_with_suffix(event, level, &suffix);
        // Replaying a rehearsal gives the same times and incidents, so the key must include the daemon's instance ID.
        let key_prefix = if state.simulated { state.daemon_instance_id.as_str() } else { "" };
        let renamed_from = unresolved.and_then(|open| open.renamed_from.clone());
        let original_name = renamed_from.as_ref().unwrap_or(&state.cluster);
        let new_ack_token = || acknowledge::new_ack_token(wall.0, &status);
        NotificationBody {
            idempotency_key: format!("{key_prefix}{original_name}/{outage_id}/{}", wall.0),
            event,
            cluster: state.cluster.clone(),
            renamed_from,
            outage_id,
            outage_started_at_ms,
            api_failed_at_ms,
            at_ms: wall.0,
            health_level: level.name().to_owned(),
            root_cause: self.root_cause.clone(),
            proposed_run,
            title: format!("{}: {status}{cause}", text::title_cluster_label(state)),
            title_cause,
            is_critical,
            ack_token: previous_with_token.map_or_else(new_ack_token, |open| open.ack_token.clone()),
            ack,
            ..NotificationBody::default()
        }
        .with_lines(lines)
    }

    fn describe_recovery_time(&self, thread_started_at_ms: i64, at: MonotonicMs, wall: UnixMs) -> String {
        let level_since_ms = wall.0 - self.health_level_and_since.map_or(0, |(_, since)| at - since);
        let since_ms = self.problem_since_ms.unwrap_or(thread_started_at_ms);
        recovery_suffix(self.recovery_summary.downtime(wall), since_ms, level_since_ms)
    }

    fn record_sent(&mut self, at: MonotonicMs, notification: &NotificationBody) {
        let opens_thread = self.unresolved_notification().is_none();
        if self
            .last_notification
            .as_ref()
            .is_none_or(|(_, last)| last.outage_started_at_ms != notification.outage_started_at_ms)
        {
            self.started_at = at;
            self.deteriorations = 0;
            self.cause_changes = 0;
            self.action_reports = 0;
        }
        if notification.is_recovery_or_test() {
            self.recovery_summary.forget_closed_incidents();
            self.recovery_summary.forget_actions_before(MonotonicMs::MAX);
        } else if opens_thread {
            self.recovery_summary.forget_actions_before(at - MAX_ACTION_UPDATE_AGE);
        }
        self.deteriorations += u32::from(
            opens_thread || matches!(notification.event, NotificationEvent::Outage | NotificationEvent::HealthUnknown),
        );
        self.cause_changes += u32::from(notification.event == NotificationEvent::CauseChanged);
        self.action_reports += u32::from(notification.event == NotificationEvent::ActionTaken);
        self.unreported_action_updates = None;
        self.last_notification = Some((at, notification.clone()));
    }
}

fn is_completed_routine_step(body: &RecordBody) -> bool {
    let RecordBody::StepOutcome(step) = body else { return false };
    step.outcome() == Some(StepIntentOutcome::Done)
        && ActionOnNode::from_name(&step.action).is_some_and(|step| step.action.is_routine())
}

fn is_severe(level: HealthLevel, event: NotificationEvent) -> bool {
    level == HealthLevel::Outage || event == NotificationEvent::NeedsOperator
}

fn root_incident_id(state: &ClusterStateJson) -> &str {
    let incident = state.incidents.iter().find(|incident| Some(&incident.root_cause) == state.root_cause.as_ref());
    incident.map_or("unknown", |incident| incident.incident.as_str())
}

fn duration_between(from_ms: i64, until_ms: i64) -> HumanDuration {
    HumanDuration(UnixMs(until_ms).duration_since(UnixMs(from_ms)))
}

/// Joins the state and its suffix. A recovery leads with the suffix if risks remain, because "At risk, recovered" reads
/// as a contradiction.
fn title_status_with_suffix(event: NotificationEvent, level: HealthLevel, suffix: &str) -> String {
    if event == NotificationEvent::Recovered && level == HealthLevel::Risk {
        return format!("{}, but risks remain", capitalize(suffix.trim_start_matches(", ")));
    }
    if event == NotificationEvent::ActionTaken && level == HealthLevel::Healthy {
        return format!("{} after a repair", text::title_status(level));
    }
    format!("{}{suffix}", text::title_status(level))
}

/// Returns what the title of a recovery says after the state.
fn recovery_suffix(downtime: Option<(u32, Duration)>, since_ms: i64, recovered_at_ms: i64) -> String {
    match downtime {
        Some((1, total)) => format!(", recovered after an outage of {}", HumanDuration(total)),
        Some((count, total)) => format!(", recovered after {count} outages of {} in total", HumanDuration(total)),
        // The thread only reported actions.
        None if recovered_at_ms - since_ms < SECOND => ", alert closed".to_owned(),
        None => format!(", recovered after {}", duration_between(since_ms, recovered_at_ms)),
    }
}

/// Returns what a title says after the state, for the events without a duration.
fn event_suffix(event: NotificationEvent, ack: Option<&NotificationAck>, proposal: Option<&str>) -> String {
    match event {
        NotificationEvent::ActionTaken => ", repair started".to_owned(),
        NotificationEvent::Acknowledged => {
            format!(", acknowledged by {}", ack.map_or("an operator", |ack| &ack.operator_name))
        }
        NotificationEvent::RepairFailed => ", repair failed".to_owned(),
        NotificationEvent::RunProposed => format!(", {} needs approval", proposal.unwrap_or("a repair")),
        NotificationEvent::NeedsOperator => ", manual action required".to_owned(),
        NotificationEvent::Test
        | NotificationEvent::Warning
        | NotificationEvent::LastWarning
        | NotificationEvent::Outage
        | NotificationEvent::Degraded
        | NotificationEvent::HealthUnknown
        | NotificationEvent::CauseChanged
        | NotificationEvent::Reminder
        | NotificationEvent::Recovered => String::new(),
    }
}

/// Treats `Risk` as healthy, because a risk must not page anybody.
fn paging_level(level: HealthLevel) -> HealthLevel {
    if level == HealthLevel::Risk { HealthLevel::Healthy } else { level }
}

/// Converts a record's wall-clock time to the monotonic clock.
pub(super) fn wall_to_monotonic_ms(at_ms: i64, now: ClockReading) -> MonotonicMs {
    let age = now.wall.duration_since(UnixMs(at_ms)).min(Duration::from_secs(365 * 24 * 3_600));
    MonotonicMs::try_from(now.monotonic.0).unwrap_or(MonotonicMs::MAX)
        - MonotonicMs::try_from(age.as_millis()).unwrap_or(0)
}

#[cfg(test)]
mod tests;
