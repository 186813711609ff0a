//! Discord's webhooks: <https://discord.com/developers/docs/resources/webhook#execute-webhook>.
//!
//! The title is the message's content, which a phone's notification shows. The text is an embed, because content has
//! only 2,000 characters. Both are Markdown.

use defib_journal::{NoticeBody, NoticeEvent};
use serde_json::json;

use super::http::Post;
use super::seen::LABEL;
use super::text::{Piece, clipped, cut, href, pieces};

const CONTENT_MAX: usize = 2_000;
const DESCRIPTION_MAX: usize = 4_096;
const SUPPRESS_NOTIFICATIONS: u32 = 1 << 12;
/// Discord may block a request whose user agent has another form.
const USER_AGENT: &str = concat!("DiscordBot (defib, ", env!("CARGO_PKG_VERSION"), ")");

/// The address with a version of the API. People copy it without one, and Discord then takes the deprecated version 6,
/// which may give the wait after status 429 in milliseconds.
pub(super) fn base(address: &str) -> String {
    address.replacen("/api/webhooks/", "/api/v10/webhooks/", 1)
}

pub(super) fn post(notice: &NoticeBody, quiet: bool, link: Option<&str>) -> Post {
    let piece = |piece: Piece<'_>| match piece {
        Piece::Words(text) => literal(text),
        Piece::Code(text) => format!("`{text}`"),
        Piece::Link(url) => format!("<{}>", href(url)),
    };
    let lines: Vec<String> = notice.text.lines().map(|line| pieces(line).into_iter().map(piece).collect()).collect();
    let link = link.map_or_else(String::new, |url| format!("\n[{LABEL}]({url})"));
    let description = clipped(&lines.join("\n"), DESCRIPTION_MAX - link.len()) + &link;
    let colour = match notice.event {
        NoticeEvent::Recovered | NoticeEvent::Test => 0x002e_7d32,
        _ if notice.is_outage() => 0x00c6_2828,
        _ => 0x00f9_a825,
    };
    let message = json!({
        "content": cut(&literal(&notice.title), CONTENT_MAX),
        "embeds": [{ "description": description, "color": colour }],
        "allowed_mentions": { "parse": [] },
        "flags": if quiet { SUPPRESS_NOTIFICATIONS } else { 0 },
    });
    // Without this, Discord reports no error for a message that it has not saved.
    let mut post = Post { query: "wait=true".to_owned(), ..Post::json(&message) };
    post.headers.push(("user-agent", USER_AGENT.to_owned()));
    post
}

/// Text in which Markdown finds nothing.
fn literal(text: &str) -> String {
    text.chars()
        .flat_map(|letter| "\\*_~`|<>[]#".contains(letter).then_some('\\').into_iter().chain([letter]))
        .collect()
}
