//! Groups notifications: if one cause, such as a site's power or a switch, affects several clusters, operators get one
//! notification that names them all.
//!
//! Each cluster keeps its own notification thread and journal records. Only outgoing notifications are grouped: those
//! with the same timestamp and event whose titles differ only in the cluster name and the root cause. The same records
//! therefore produce the same notification after a crash. Alertmanager and PagerDuty group alerts themselves, and get
//! each one separately.
//!
//! `title_cause` is the root cause as it appears in a notification's title. `ack` is an operator's acknowledgement of
//! the outage, and `ack_token` authorizes one.

use defib_journal::{NotificationBody, NotificationEvent, NotificationLine, NotificationLineKind};

use super::acknowledge::join_ack_tokens;
use super::text::{MAX_TEXT_BYTES, title_without_cause, truncate_lines};

/// Maximum number of clusters named in a title. The text names all of them.
const MAX_CLUSTERS_IN_TITLE: usize = 4;
/// Replaces the next steps of the individual clusters.
const GROUP_NEXT_STEP_LINE: &str =
    "Next step → Check shared power, network and storage. `defib status` shows each cluster.";

/// Sorts notifications so that those to be grouped are adjacent.
pub(super) fn sort_notifications_for_grouping(notifications: &mut [NotificationBody]) {
    notifications.sort_by(|left, right| group_key(left).cmp(&group_key(right)));
}

/// Merges adjacent notifications that belong to one group.
pub(super) fn group_notifications(notifications: &[NotificationBody]) -> Vec<NotificationBody> {
    notifications
        .chunk_by(|notification, next| {
            !notification.is_warning() && notification.at_ms == next.at_ms && group_key(notification) == group_key(next)
        })
        .filter_map(merge_group)
        .collect()
}

/// Different events can have the same title. The event decides the urgency, so they must not be merged.
fn group_key(notification: &NotificationBody) -> (&str, NotificationEvent) {
    (status_in_title(notification), notification.event)
}

fn title_without_cluster(notification: &NotificationBody) -> &str {
    notification.title.strip_prefix(&notification.cluster).unwrap_or(&notification.title)
}

/// The title without the cluster and the root cause.
fn status_in_title(notification: &NotificationBody) -> &str {
    let title = title_without_cause(notification);
    title.strip_prefix(&notification.cluster).unwrap_or(title)
}

/// Returns the lines of all clusters except their steps. A line that all clusters share appears once, and any other
/// line starts with its cluster. If the root causes differ, they move from the titles into the text.
fn merge_lines(group: &[NotificationBody], same_cause: bool) -> Vec<NotificationLine> {
    let is_shared = |line: &str| group.iter().all(|notification| notification.text.lines().any(|other| other == line));
    let mut shared = Vec::new();
    let mut per_cluster = Vec::new();
    for (index, notification) in group.iter().enumerate() {
        let prefix = format!("[{}] ", notification.cluster);
        if !same_cause && let Some(cause) = &notification.title_cause {
            per_cluster.push(NotificationLine::new(NotificationLineKind::Summary, format!("{prefix}{cause}")));
        }
        for mut line in
            notification.lines_with_kinds().into_iter().filter(|line| line.kind != NotificationLineKind::NextStep)
        {
            if !is_shared(&line.text()) {
                if let Some(first) = line.sentences.first_mut() {
                    first.insert_str(0, &prefix);
                }
                per_cluster.push(line);
            } else if index == 0 {
                shared.push(line);
            }
        }
    }
    [shared, per_cluster].concat()
}

fn merge_group(group: &[NotificationBody]) -> Option<NotificationBody> {
    let (first, others) = group.split_first()?;
    let Some(last) = others.last() else { return Some(first.clone()) };
    let names = group.iter().map(|notification| notification.cluster.as_str()).collect::<Vec<_>>().join(", ");
    let count = format!("{} clusters", group.len());
    let same_cause =
        others.iter().all(|notification| title_without_cluster(notification) == title_without_cluster(first));
    let summary = if same_cause { title_without_cluster(first) } else { status_in_title(first) };
    let mut lines = vec![NotificationLine::new(NotificationLineKind::Summary, format!("{count}: {names}."))];
    if !first.is_recovery_or_test() {
        lines.push(NotificationLine::new(NotificationLineKind::NextStep, GROUP_NEXT_STEP_LINE));
    }
    lines.extend(merge_lines(group, same_cause));
    let text = truncate_lines(&lines.iter().map(NotificationLine::text).collect::<Vec<_>>().join("\n"), MAX_TEXT_BYTES);
    lines.truncate(text.lines().count());
    Some(NotificationBody {
        // A receiver that accepted the last notification has accepted the earlier ones.
        idempotency_key: last.idempotency_key.clone(),
        other_clusters_outage_ids: others
            .iter()
            .map(|notification| (notification.cluster.clone(), notification.outage_id.clone()))
            .collect(),
        title: format!("{}{}", if group.len() > MAX_CLUSTERS_IN_TITLE { count } else { names }, summary),
        title_cause: if same_cause { first.title_cause.clone() } else { None },
        text,
        lines,
        ack_token: join_ack_tokens(group),
        // The token stays valid while any of the outages is unacknowledged.
        ack: if group.iter().all(|notification| notification.ack.is_some()) { first.ack.clone() } else { None },
        ..first.clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notification(cluster: &str, summary: &str, at_ms: i64) -> NotificationBody {
        let lines = vec![
            NotificationLine::new(NotificationLineKind::Summary, "The Kubernetes API is down."),
            NotificationLine::new(NotificationLineKind::Evidence, format!("Evidence: {cluster} timed out.")),
            NotificationLine::new(NotificationLineKind::NextStep, "Next step → Check the nodes."),
        ];
        NotificationBody {
            idempotency_key: format!("{cluster}/I-1/{at_ms}"),
            cluster: cluster.to_owned(),
            outage_id: format!("I-{}", cluster.len()),
            at_ms,
            title: format!("{cluster}: {summary}"),
            ..NotificationBody::default()
        }
        .with_lines(lines)
    }

    #[test]
    fn groups_simultaneous_notifications() {
        let mut due = vec![
            notification("prod", "Outage", 1),
            notification("lab", "Degraded", 1),
            notification("edge", "Outage", 1),
            notification("late", "Outage", 2),
        ];
        sort_notifications_for_grouping(&mut due);
        let sent = group_notifications(&due);
        let titles: Vec<&str> = sent.iter().map(|notification| notification.title.as_str()).collect();
        assert_eq!(titles, ["lab: Degraded", "prod, edge: Outage", "late: Outage"]);
        let both = &sent[1];
        assert_eq!(
            (both.idempotency_key.as_str(), both.cluster.as_str()),
            ("edge/I-1/1", "prod"),
            "a group should use its last notification's key"
        );
        assert_eq!(
            both.other_clusters_outage_ids.iter().collect::<Vec<_>>(),
            [(&"edge".to_owned(), &"I-4".to_owned())]
        );
        let lines = [
            "2 clusters: prod, edge.",
            GROUP_NEXT_STEP_LINE,
            "The Kubernetes API is down.",
            "[prod] Evidence: prod timed out.",
            "[edge] Evidence: edge timed out.",
        ];
        assert_eq!(both.text, lines.join("\n"));
        // After a crash, the remaining rows make the same message.
        assert_eq!(group_notifications(&due[1..3]), std::slice::from_ref(both));
    }

    #[test]
    fn new_outage_is_not_merged_into_another_clusters_update() {
        let mut due = [("edge", NotificationEvent::CauseChanged), ("prod", NotificationEvent::Outage)]
            .map(|(cluster, event)| NotificationBody { event, ..notification(cluster, "Outage", 1) });
        sort_notifications_for_grouping(&mut due);
        let sent = group_notifications(&due);
        assert_eq!(sent.len(), 2);
        assert!(
            sent.iter()
                .any(|notification| notification.cluster == "prod" && notification.event == NotificationEvent::Outage)
        );
    }

    #[test]
    fn title_has_the_root_cause_only_if_all_clusters_share_it() {
        let merge = |cause: &str| {
            let due = [("prod", "cp1 is off"), ("edge", cause)].map(|(cluster, cause)| NotificationBody {
                title_cause: Some(cause.to_owned()),
                ..notification(cluster, &format!("Outage - {cause}"), 1)
            });
            let [grouped]: [NotificationBody; 1] = group_notifications(&due).try_into().unwrap();
            grouped
        };
        assert_eq!(merge("cp1 is off").title, "prod, edge: Outage - cp1 is off");
        let NotificationBody { title, text, .. } = merge("cp2 is off");
        assert_eq!(title, "prod, edge: Outage");
        assert!(text.contains("\n[prod] cp1 is off\n") && text.contains("\n[edge] cp2 is off\n"), "{text}");
    }

    #[test]
    fn large_group_names_all_clusters_within_size_limit() {
        let due: Vec<NotificationBody> =
            (10..99).map(|number| notification(&format!("edge-{number}"), "Outage", 1)).collect();
        let [grouped]: [NotificationBody; 1] = group_notifications(&due).try_into().unwrap();
        assert_eq!((grouped.title.as_str(), grouped.text.len() < 4_096), ("89 clusters: Outage", true));
        assert!(due.iter().all(|member| grouped.text.contains(&member.cluster)));
        assert!(grouped.text.ends_with(". …"), "should end at a whole line: {}", grouped.text);
    }
}
