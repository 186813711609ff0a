//! Acknowledgements: an operator acknowledges an outage, and its reminders stop.
//!
//! Notifications about an outage carry an *ack token*: a secret that is valid until the outage ends or turns critical.
//! The token comes back through a link (`web::ack`), or through ntfy's acknowledgement topic, which this module reads.
//! The hub records who acknowledged first. The next notification reports the acknowledgement, and the journal stores
//! both. A token grants nothing else.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use data_encoding::HEXLOWER;
use defib_config::NotificationReceiverConfig;
use defib_formats::sanitize::escape_invisible_chars;
use defib_journal::NotificationBody;
use ring::hmac::{HMAC_SHA256, Key, sign};
use ring::rand::SystemRandom;
use serde::Deserialize;
use tokio::time::{Instant, sleep};
use unicode_segmentation::UnicodeSegmentation;

use super::NotificationSendError;
use super::receiver::ack_topic_request;
use crate::status_hub::StatusHub;

/// The text of the button and of the link.
pub const ACK_BUTTON_LABEL: &str = "Acknowledge";
/// The link's path, before the token.
pub const ACK_PATH_PREFIX: &str = "/seen/";
const ACK_TOKEN_BYTES: usize = 12;
/// Maximum number of tokens in a grouped notification. Clusters that fail together share one.
const MAX_ACK_TOKENS: usize = 16;
const MAX_NAME_CHARS: usize = 32;
/// How often the listener checks for an open token.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// First delay before resubscribing. ntfy allows one request per 5 s, and notifications count too.
const INITIAL_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(5 * 60);

/// Returns a new token, or an empty string if the system RNG fails. `status` is the title without the cluster and the
/// root cause, so that simultaneous outages, which are grouped into one message, get the same token.
pub(super) fn new_ack_token(at_ms: i64, status: &str) -> String {
    static SECRET: OnceLock<Option<Key>> = OnceLock::new();
    let secret = SECRET.get_or_init(|| Key::generate(HMAC_SHA256, &SystemRandom::new()).ok());
    let Some(key) = secret else { return String::new() };
    let signature = sign(key, format!("{at_ms} {status}").as_bytes());
    HEXLOWER.encode(&signature.as_ref()[..ACK_TOKEN_BYTES])
}

/// Joins the tokens of these notifications into one string, which [`StatusHub::acknowledge_outages`] splits again.
pub(super) fn join_ack_tokens(notifications: &[NotificationBody]) -> String {
    let tokens: BTreeSet<&str> = notifications.iter().filter_map(pending_ack_token).collect();
    Vec::from_iter(tokens.into_iter().take(MAX_ACK_TOKENS)).join("-")
}

/// Returns the notification's token, if its outage can still be acknowledged.
pub(super) fn pending_ack_token(notification: &NotificationBody) -> Option<&str> {
    let is_open =
        !notification.is_recovery_or_test() && notification.ack.is_none() && !notification.ack_token.is_empty();
    if is_open { Some(notification.ack_token.as_str()) } else { None }
}

/// Returns the acknowledgement link, if a reverse proxy for the dashboard is configured.
pub(super) fn ack_link(receiver: &NotificationReceiverConfig, notification: &NotificationBody) -> Option<String> {
    Some(format!("https://{}{ACK_PATH_PREFIX}{}", receiver.ack_link_host.as_ref()?, pending_ack_token(notification)?))
}

/// Strips possible mentions, links and markup from a user-supplied name. `None` if nothing is left.
pub fn sanitize_operator_name(input: &str) -> Option<String> {
    let is_letter = |ch: char| ch.is_alphanumeric() || "-'’".contains(ch);
    let is_visible_mark =
        |mark: &char| !mark.is_ascii() && escape_invisible_chars(mark.encode_utf8(&mut [0; 4])).starts_with(*mark);
    let mut letters = String::new();
    // A letter keeps its combining marks, such as an accent or a virama.
    for grapheme in input.graphemes(true) {
        let mut chars = grapheme.chars();
        match chars.next() {
            Some(first) if is_letter(first) => {
                letters.push(first);
                letters.extend(chars.filter(is_visible_mark));
            }
            _ => letters.push(' '),
        }
    }
    let words: Vec<&str> = letters.split_whitespace().collect();
    let name: String = escape_invisible_chars(&words.join(" ")).chars().take(MAX_NAME_CHARS).collect();
    if name.is_empty() { None } else { Some(name.trim_end().to_owned()) }
}

/// A line of ntfy's stream: <https://docs.ntfy.sh/subscribe/api/#json-message-format>.
#[derive(Default, Deserialize)]
#[serde(default)]
struct NtfyEvent {
    id: String,
    event: String,
    /// What the button published: the token, and optionally a name.
    message: String,
}

/// Subscribes to a receiver's acknowledgement topic whenever an outage is unacknowledged. Runs until dropped.
pub(super) async fn listen_for_acks(receiver: NotificationReceiverConfig, hub: Arc<StatusHub>) {
    let wait_until_ack_pending_is = async |is_pending: bool| {
        while hub.has_unacknowledged_outage() != is_pending {
            sleep(POLL_INTERVAL).await;
        }
    };
    // ntfy caches messages for twelve hours, so a button press also counts while defib was not running.
    let mut last_message_id = "all".to_owned();
    loop {
        wait_until_ack_pending_is(true).await;
        tokio::select! {
            () = wait_until_ack_pending_is(false) => {}
            () = subscribe(&receiver, &hub, &mut last_message_id) => {}
        }
    }
}

/// Subscribes in a loop, with backoff.
async fn subscribe(receiver: &NotificationReceiverConfig, hub: &StatusHub, last_message_id: &mut String) {
    let mut backoff = INITIAL_BACKOFF;
    loop {
        let start = Instant::now();
        let query = format!("since={last_message_id}");
        let on_line = |line: &[u8]| {
            let line: NtfyEvent = serde_json::from_slice(line).unwrap_or_default();
            if line.event == "message"
                && line.id.len() <= 64
                && line.id.bytes().all(|byte| byte.is_ascii_alphanumeric())
            {
                let (tokens, sender) = line.message.split_once(' ').unwrap_or((&line.message, ""));
                hub.acknowledge_outages(
                    tokens,
                    &sanitize_operator_name(sender).unwrap_or_else(|| format!("an operator via {}", receiver.name)),
                );
                *last_message_id = line.id;
            }
        };
        let result = stream_topic(receiver, query, on_line).await;
        if start.elapsed() > MAX_BACKOFF {
            backoff = INITIAL_BACKOFF;
        }
        if backoff == INITIAL_BACKOFF
            && let Err(error) = &result
        {
            tracing::warn!(to = receiver.name, %error, "cannot subscribe to the topic in `seen-url-file`, so the \
                Acknowledge button will not work");
        }
        sleep(backoff.max(result.err().map_or(Duration::ZERO, |error| error.retry_after()))).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

async fn stream_topic(
    receiver: &NotificationReceiverConfig,
    query: String,
    on_line: impl FnMut(&[u8]),
) -> Result<(), NotificationSendError> {
    let (endpoint, mut request) = ack_topic_request(receiver).await?;
    request.query = query;
    endpoint.stream_lines(request, on_line).await
}

/// Reads a receiver's acknowledgement topic once.
///
/// # Errors
/// The reason why defib would not notice a button press.
pub async fn check_ack_topic_readable(receiver: &NotificationReceiverConfig) -> Result<(), NotificationSendError> {
    let mut unexpected = false;
    let on_line = |line: &[u8]| unexpected |= serde_json::from_slice::<NtfyEvent>(line).is_err();
    stream_topic(receiver, "poll=1&since=1m".to_owned(), on_line).await?;
    let cause = super::DeliveryConfirmationError::UnexpectedBody(receiver.kind);
    if unexpected { Err(NotificationSendError::DeliveryUnconfirmed { cause, body: String::new() }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sanitized_name_has_only_words() {
        assert_eq!(sanitize_operator_name("  Zoë O'Neil-Li\n").as_deref(), Some("Zoë O'Neil-Li"));
        assert_eq!(
            sanitize_operator_name("<!channel> @all https://a.example").as_deref(),
            Some("channel all https a example")
        );
        assert_eq!(sanitize_operator_name(&"x".repeat(5_000)).map(|name| name.len()), Some(MAX_NAME_CHARS));
        assert_eq!(sanitize_operator_name("@ \u{202e}"), None);
    }

    #[test]
    fn a_name_keeps_its_combining_marks() {
        for given in ["श्रीनिवास", "Jose\u{301} O’Neil", "สมศักดิ์", "செந்தில்"]
        {
            assert_eq!(sanitize_operator_name(given).as_deref(), Some(given));
        }
        assert_eq!(sanitize_operator_name("a\u{200c}b @\u{301}c \u{d4e}@d").as_deref(), Some("ab c \u{d4e}d"));
    }
}
