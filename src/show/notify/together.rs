//! Joins messages: if one cause hurts several clusters, such as a site's power or a switch, people get one message that
//! names them all.
//!
//! Each cluster keeps its own thread, and its own rows in the journal. Only the messages that are sent are joined:
//! those of the same moment whose titles differ only in the cluster. So the same rows make the same message after a
//! crash. Alertmanager and PagerDuty group alerts by themselves, and get each one.

use defib_journal::NoticeBody;

use super::seen::tickets;
use super::text::{TEXT_BYTES_MAX, clipped};

/// The most clusters that a title names. The text names all of them.
const NAMED_MAX: usize = 4;

/// Sorts messages so that those to be joined are next to each other.
pub(super) fn sort(notices: &mut [NoticeBody]) {
    notices.sort_by(|one, other| words(one).cmp(words(other)));
}

/// The messages to send, after joining.
pub(super) fn joined(notices: &[NoticeBody]) -> Vec<NoticeBody> {
    notices.chunk_by(|one, next| one.at_ms == next.at_ms && words(one) == words(next)).filter_map(join).collect()
}

/// The title without the cluster.
fn words(notice: &NoticeBody) -> &str {
    notice.title.strip_prefix(&notice.cluster).unwrap_or(&notice.title)
}

fn join(of: &[NoticeBody]) -> Option<NoticeBody> {
    let (first, others) = of.split_first()?;
    let Some(last) = others.last() else { return Some(first.clone()) };
    let names = of.iter().map(|one| one.cluster.as_str()).collect::<Vec<_>>().join(", ");
    let count = format!("{} clusters", of.len());
    let advice = if first.ends_thread() { "" } else { " Look first for what they share: power, network, storage." };
    let texts = of.iter().map(|one| one.text.as_str());
    let text =
        [format!("{count}: {names}.{advice}").as_str()].into_iter().chain(texts).collect::<Vec<_>>().join("\n\n");
    Some(NoticeBody {
        // A receiver that has the last message has those before it.
        key: last.key.clone(),
        other_clusters: others.iter().map(|one| (one.cluster.clone(), one.thread.clone())).collect(),
        title: format!("{}{}", if of.len() > NAMED_MAX { count } else { names }, words(first)),
        text: clipped(&text, TEXT_BYTES_MAX),
        ack_token: tickets(of),
        // The ticket is there while one of the outages waits for somebody.
        ack: first.ack.clone().filter(|_| of.iter().all(|one| one.ack.is_some())),
        ..first.clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notice(cluster: &str, words: &str, at_ms: i64) -> NoticeBody {
        NoticeBody {
            key: format!("{cluster}/I-1/{at_ms}"),
            cluster: cluster.to_owned(),
            thread: format!("I-{}", cluster.len()),
            at_ms,
            title: format!("{cluster}: {words}"),
            text: format!("✗ OUTAGE {cluster}: No API server serves.\nYou: Look at it."),
            ..NoticeBody::default()
        }
    }

    #[test]
    fn what_is_said_of_several_clusters_at_once_is_one_message() {
        let mut due = vec![
            notice("prod", "Outage", 1),
            notice("lab", "Degraded", 1),
            notice("edge", "Outage", 1),
            notice("late", "Outage", 2),
        ];
        sort(&mut due);
        let sent = joined(&due);
        let titles: Vec<&str> = sent.iter().map(|one| one.title.as_str()).collect();
        assert_eq!(titles, ["lab: Degraded", "prod, edge: Outage", "late: Outage"]);
        let both = &sent[1];
        assert_eq!((both.key.as_str(), both.cluster.as_str()), ("edge/I-1/1", "prod"), "the last one's key");
        assert_eq!(both.other_clusters.iter().collect::<Vec<_>>(), [(&"edge".to_owned(), &"I-4".to_owned())]);
        let begins =
            "2 clusters: prod, edge. Look first for what they share: power, network, storage.\n\n✗ OUTAGE prod: No";
        assert!(both.text.starts_with(begins) && both.text.contains("\n\n✗ OUTAGE edge: No"), "{}", both.text);
        // After a crash, the remaining rows make the same message.
        assert_eq!(joined(&due[1..3]), std::slice::from_ref(both));
    }

    #[test]
    fn a_whole_site_is_named_in_one_message_that_every_receiver_takes() {
        let due: Vec<NoticeBody> = (10..99).map(|number| notice(&format!("edge-{number}"), "Outage", 1)).collect();
        let [one]: [NoticeBody; 1] = joined(&due).try_into().unwrap();
        assert_eq!((one.title.as_str(), one.text.len() < 4_096), ("89 clusters: Outage", true));
        assert!(due.iter().all(|other| one.text.contains(&other.cluster)));
        assert!(one.text.ends_with(". …"), "in whole lines: {}", one.text);
    }
}
