//! Groups notifications: if one cause, such as a site's power or a switch, affects several clusters, operators get one
//! notification that names them all.
//!
//! Each cluster keeps its own thread and journal records. Only outgoing notifications are grouped: those with the same
//! timestamp whose titles differ only in the cluster name. The same records therefore produce the same notification
//! after a crash. Alertmanager and PagerDuty group alerts themselves, and get each one separately.

use defib_journal::NoticeBody;

use super::acknowledge::join_tickets;
use super::text::{MAX_TEXT_BYTES, truncate_lines};

/// Maximum number of clusters named in a title. The text names all of them.
const MAX_CLUSTERS_IN_TITLE: usize = 4;

/// Sorts notifications so that those to be grouped are adjacent.
pub(super) fn sort_for_grouping(notices: &mut [NoticeBody]) {
    notices.sort_by(|a, b| title_suffix(a).cmp(title_suffix(b)));
}

/// Merges adjacent notifications that belong to one group.
pub(super) fn group_notices(notices: &[NoticeBody]) -> Vec<NoticeBody> {
    notices
        .chunk_by(|notice, next| notice.at_ms == next.at_ms && title_suffix(notice) == title_suffix(next))
        .filter_map(merge_group)
        .collect()
}

/// The title without the cluster.
fn title_suffix(notice: &NoticeBody) -> &str {
    notice.title.strip_prefix(&notice.cluster).unwrap_or(&notice.title)
}

fn merge_group(group: &[NoticeBody]) -> Option<NoticeBody> {
    let (first, others) = group.split_first()?;
    let Some(last) = others.last() else { return Some(first.clone()) };
    let names = group.iter().map(|notice| notice.cluster.as_str()).collect::<Vec<_>>().join(", ");
    let count = format!("{} clusters", group.len());
    let advice = if first.ends_thread() { "" } else { " Look first for what they share: power, network, storage." };
    let mut text = format!("{count}: {names}.{advice}");
    for notice in group {
        text.push_str("\n\n");
        text.push_str(&notice.text);
    }
    Some(NoticeBody {
        // A receiver that accepted the last notification has accepted the earlier ones.
        key: last.key.clone(),
        other_clusters: others.iter().map(|notice| (notice.cluster.clone(), notice.thread.clone())).collect(),
        title: format!("{}{}", if group.len() > MAX_CLUSTERS_IN_TITLE { count } else { names }, title_suffix(first)),
        text: truncate_lines(&text, MAX_TEXT_BYTES),
        ack_token: join_tickets(group),
        // The ticket stays open while any of the outages is unacknowledged.
        ack: if group.iter().all(|notice| notice.ack.is_some()) { first.ack.clone() } else { None },
        ..first.clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notice(cluster: &str, summary: &str, at_ms: i64) -> NoticeBody {
        NoticeBody {
            key: format!("{cluster}/I-1/{at_ms}"),
            cluster: cluster.to_owned(),
            thread: format!("I-{}", cluster.len()),
            at_ms,
            title: format!("{cluster}: {summary}"),
            text: format!("✗ OUTAGE {cluster}: No API server serves.\nYou: Look at it."),
            ..NoticeBody::default()
        }
    }

    #[test]
    fn groups_simultaneous_notifications() {
        let mut due = vec![
            notice("prod", "Outage", 1),
            notice("lab", "Degraded", 1),
            notice("edge", "Outage", 1),
            notice("late", "Outage", 2),
        ];
        sort_for_grouping(&mut due);
        let sent = group_notices(&due);
        let titles: Vec<&str> = sent.iter().map(|notice| notice.title.as_str()).collect();
        assert_eq!(titles, ["lab: Degraded", "prod, edge: Outage", "late: Outage"]);
        let both = &sent[1];
        assert_eq!((both.key.as_str(), both.cluster.as_str()), ("edge/I-1/1", "prod"), "the last one's key");
        assert_eq!(both.other_clusters.iter().collect::<Vec<_>>(), [(&"edge".to_owned(), &"I-4".to_owned())]);
        let prefix =
            "2 clusters: prod, edge. Look first for what they share: power, network, storage.\n\n✗ OUTAGE prod: No";
        assert!(both.text.starts_with(prefix) && both.text.contains("\n\n✗ OUTAGE edge: No"), "{}", both.text);
        // After a crash, the remaining rows make the same message.
        assert_eq!(group_notices(&due[1..3]), std::slice::from_ref(both));
    }

    #[test]
    fn large_group_names_all_clusters_within_size_limit() {
        let due: Vec<NoticeBody> = (10..99).map(|number| notice(&format!("edge-{number}"), "Outage", 1)).collect();
        let [grouped]: [NoticeBody; 1] = group_notices(&due).try_into().unwrap();
        assert_eq!((grouped.title.as_str(), grouped.text.len() < 4_096), ("89 clusters: Outage", true));
        assert!(due.iter().all(|member| grouped.text.contains(&member.cluster)));
        assert!(grouped.text.ends_with(". …"), "in whole lines: {}", grouped.text);
    }
}
