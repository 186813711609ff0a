//! Slack's incoming webhooks: <https://docs.slack.dev/messaging/sending-messages-using-incoming-webhooks>.
//!
//! The text is a `rich_text` block. Slack takes its elements as they are, and looks for no mention and no link in them.

use defib_journal::NoticeBody;
use serde_json::{Value, json};

use super::http::Post;
use super::seen::LABEL;
use super::text::{Piece, cut, href, pieces};

/// A header has 150 characters at most.
const HEADER_MAX: usize = 150;

pub(super) fn post(notice: &NoticeBody, link: Option<&str>) -> Post {
    let words = |text: &str| json!({ "type": "text", "text": text });
    let element = |piece: Piece<'_>| match piece {
        Piece::Words(text) => words(text),
        Piece::Code(text) => json!({ "type": "text", "text": text, "style": { "code": true } }),
        Piece::Link(url) => json!({ "type": "link", "url": href(url) }),
    };
    let line = |line| pieces(line).into_iter().map(element).chain([words("\n")]);
    let mut elements: Vec<Value> = notice.text.lines().flat_map(line).collect();
    // A button would need an app that answers Slack's request about each click.
    elements.extend(link.map(|url| json!({ "type": "link", "url": url, "text": LABEL })));
    let header = json!({ "type": "plain_text", "text": cut(&notice.title, HEADER_MAX), "emoji": false });
    Post::json(&json!({
        // A phone's notification shows this.
        "text": notice.title.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
        "mrkdwn": false,
        "unfurl_links": false,
        "unfurl_media": false,
        "blocks": [
            { "type": "header", "text": header },
            { "type": "rich_text", "elements": [{ "type": "rich_text_section", "elements": elements }] },
        ],
    }))
}
