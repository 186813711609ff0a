//! "I have seen it": somebody takes an outage, and its reminders stop.
//!
//! The messages about an outage carry a *ticket*: a secret that is valid until the outage ends or turns critical. The
//! ticket comes back through a link (`web::seen`), or through a second topic of ntfy, which is read here. The hub notes
//! who was first. The thread then reports that, and the journal keeps it with the message. A ticket does nothing else.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use defib_base::sanitize::escape_invisible;
use defib_config::ReceiverConfig;
use defib_journal::NoticeBody;
use ring::hmac::{HMAC_SHA256, Key, sign};
use ring::rand::SystemRandom;
use serde::Deserialize;
use tokio::time::{Instant, sleep};
use unicode_segmentation::UnicodeSegmentation;

use super::SendError;
use super::receiver::seen_topic;
use crate::hub::Hub;

/// The words on the button, and of the link.
pub const LABEL: &str = "I have seen it";
/// The link's path, before the ticket.
pub const PATH: &str = "/seen/";
const TICKET_BYTES: usize = 12;
/// The most tickets of one joined message. Clusters that fail together share one.
const TICKETS_MAX: usize = 16;
const NAME_CHARS_MAX: usize = 32;
/// How often the listener looks whether a ticket is open.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The first wait after a subscription has ended. ntfy allows one request in 5 s, and messages need some, too.
const AGAIN_AFTER: Duration = Duration::from_secs(10);
const AGAIN_WITHIN: Duration = Duration::from_secs(5 * 60);

/// A new ticket; empty if the system gives no randomness. Messages that `together` joins get the same one.
pub(super) fn ticket(at_ms: i64, words: &str) -> String {
    static SECRET: OnceLock<Option<Key>> = OnceLock::new();
    let secret = SECRET.get_or_init(|| Key::generate(HMAC_SHA256, &SystemRandom::new()).ok());
    let made = |key| super::hex(&sign(key, format!("{at_ms} {words}").as_bytes()).as_ref()[..TICKET_BYTES]);
    secret.as_ref().map_or_else(String::new, made)
}

/// The tickets of these messages as one text, which [`Hub::see`] takes apart.
pub(super) fn tickets(of: &[NoticeBody]) -> String {
    let tickets: BTreeSet<&str> = of.iter().filter_map(offered).collect();
    Vec::from_iter(tickets.into_iter().take(TICKETS_MAX)).join("-")
}

/// The ticket of a message, while somebody can still take its outage.
pub(super) fn offered(notice: &NoticeBody) -> Option<&str> {
    let open = !notice.ends_thread() && notice.ack.is_none() && !notice.ack_token.is_empty();
    open.then_some(&notice.ack_token)
}

/// The link with which somebody takes the outage, if a proxy leads to the dashboard.
pub(super) fn link(to: &ReceiverConfig, notice: &NoticeBody) -> Option<String> {
    Some(format!("https://{}{PATH}{}", to.proxy_host.as_ref()?, offered(notice)?))
}

/// A name that somebody gave, without anything that could be a mention, a link or markup; `None` if nothing is left.
#[must_use]
pub fn name(given: &str) -> Option<String> {
    let is_letter = |letter: char| letter.is_alphanumeric() || "-'’".contains(letter);
    let is_visible_mark =
        |mark: &char| !mark.is_ascii() && escape_invisible(mark.encode_utf8(&mut [0; 4])).starts_with(*mark);
    let mut letters = String::new();
    // A letter keeps its combining marks, such as an accent or a virama.
    for grapheme in given.graphemes(true) {
        let mut chars = grapheme.chars();
        match chars.next() {
            Some(first) if is_letter(first) => letters.extend([first].into_iter().chain(chars.filter(is_visible_mark))),
            _ => letters.push(' '),
        }
    }
    let words: Vec<&str> = letters.split_whitespace().collect();
    let name: String = escape_invisible(&words.join(" ")).chars().take(NAME_CHARS_MAX).collect();
    (!name.is_empty()).then(|| name.trim_end().to_owned())
}

/// A line of ntfy's stream: <https://docs.ntfy.sh/subscribe/api/#json-message-format>.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Line {
    id: String,
    event: String,
    /// What the button wrote: the ticket, and perhaps a name.
    message: String,
}

/// Reads a receiver's second topic whenever somebody can take an outage, until it is dropped.
pub(super) async fn listen(to: ReceiverConfig, hub: Arc<Hub>) {
    let until = async |open: bool| {
        while hub.awaits_somebody() != open {
            sleep(LOOK_EVERY).await;
        }
    };
    // ntfy keeps messages for twelve hours, so a button also counts if defib did not run.
    let mut since = "all".to_owned();
    loop {
        until(true).await;
        tokio::select! {
            () = until(false) => {}
            () = subscribe(&to, &hub, &mut since) => {}
        }
    }
}

/// Subscribes again and again. `since` is the id of the newest message.
async fn subscribe(to: &ReceiverConfig, hub: &Hub, since: &mut String) {
    let mut wait = AGAIN_AFTER;
    loop {
        let (began, query) = (Instant::now(), format!("since={since}"));
        let take = |line: &[u8]| {
            let line: Line = serde_json::from_slice(line).unwrap_or_default();
            if line.event == "message"
                && line.id.len() <= 64
                && line.id.bytes().all(|byte| byte.is_ascii_alphanumeric())
            {
                let (tickets, given) = line.message.split_once(' ').unwrap_or((&line.message, ""));
                hub.see(tickets, &name(given).unwrap_or_else(|| format!("somebody at {}", to.name)));
                *since = line.id;
            }
        };
        let ended = follow(to, query, take).await;
        if began.elapsed() > AGAIN_WITHIN {
            wait = AGAIN_AFTER;
        }
        if let Some(error) = ended.as_ref().err().filter(|_| wait == AGAIN_AFTER) {
            tracing::warn!(to = to.name, %error, "the topic of `seen-url-file` cannot be read: its button does nothing");
        }
        sleep(wait.max(ended.err().map_or(Duration::ZERO, |error| error.rest()))).await;
        wait = (wait * 2).min(AGAIN_WITHIN);
    }
}

async fn follow(to: &ReceiverConfig, query: String, take: impl FnMut(&[u8])) -> Result<(), SendError> {
    let (address, mut request) = seen_topic(to).await?;
    request.query = query;
    address.follow(request, take).await
}

/// Reads a receiver's second topic once.
///
/// # Errors
/// Why defib would not notice the button.
pub async fn try_topic(to: &ReceiverConfig) -> Result<(), SendError> {
    let mut foreign = false;
    let take = |line: &[u8]| foreign |= serde_json::from_slice::<Line>(line).is_err();
    follow(to, "poll=1&since=1m".to_owned(), take).await?;
    let doubt = super::Doubt::Foreign(to.kind);
    if foreign { Err(SendError::Unconfirmed { doubt, said: String::new() }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_only_words() {
        assert_eq!(name("  Zoë O'Neil-Li\n").as_deref(), Some("Zoë O'Neil-Li"));
        assert_eq!(name("<!channel> @all https://a.example").as_deref(), Some("channel all https a example"));
        assert_eq!(name(&"x".repeat(5_000)).map(|name| name.len()), Some(NAME_CHARS_MAX));
        assert_eq!(name("@ \u{202e}"), None);
    }

    #[test]
    fn a_name_keeps_its_combining_marks() {
        for given in ["श्रीनिवास", "Jose\u{301} O’Neil", "สมศักดิ์", "செந்தில்"]
        {
            assert_eq!(name(given).as_deref(), Some(given));
        }
        assert_eq!(name("a\u{200c}b @\u{301}c \u{d4e}@d").as_deref(), Some("ab c \u{d4e}d"));
    }
}
