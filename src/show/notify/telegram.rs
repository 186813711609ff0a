//! Telegram's Bot API: <https://core.telegram.org/bots/api#sendmessage>.
//!
//! Telegram finds mentions, commands and host names in any text but code. So such words are sent as code.

use defib_journal::NoticeBody;
use serde_json::json;

use super::http::Post;
use super::seen::LABEL;
use super::text::{Piece, cut, href, pieces};

const PATH: &str = "/sendMessage";
/// A message has 4,096 characters at most, without its tags. The text takes 3,000.
const TITLE_MAX: usize = 500;
/// Telegram ignores further tags, and the link is the last one. A text that needs more is sent as code as a whole.
const TAGS_MAX: usize = 100;

/// The bot's address without the method, which [`post`] adds. People copy the address with it, too.
pub(super) fn base(address: &str) -> String {
    let (place, query) = address.split_at(address.find('?').unwrap_or(address.len()));
    format!("{}{query}", place.trim_end_matches('/').trim_end_matches(PATH))
}

pub(super) fn post(notice: &NoticeBody, quiet: bool, link: Option<&str>, chat: &str) -> Post {
    let anchor = |url: &str, text: &str| format!("<a href=\"{}\">{}</a>", html(url), html(text));
    let piece = |piece: Piece<'_>| match piece {
        Piece::Words(text) => text.split(' ').map(word).collect::<Vec<_>>().join(" "),
        Piece::Code(text) => code(text),
        Piece::Link(url) => anchor(&href(url), url),
    };
    let mut lines = vec![format!("<b>{}</b>", html(&cut(&notice.title, TITLE_MAX)))];
    lines.extend(notice.text.lines().map(|line| pieces(line).into_iter().map(piece).collect::<String>()));
    if lines.concat().matches("</").count() >= TAGS_MAX {
        lines.truncate(1);
        lines.push(code(&notice.text));
    }
    lines.extend(link.map(|url| anchor(url, LABEL)));
    let message = json!({
        "chat_id": chat,
        "text": lines.join("\n"),
        "parse_mode": "HTML",
        "link_preview_options": { "is_disabled": true },
        "disable_notification": quiet,
    });
    Post { path: PATH, ..Post::json(&message) }
}

fn word(word: &str) -> String {
    let inner = word.trim_end_matches(['.', ',', ':', ';', ')']);
    let is_number = inner.trim_start_matches('(').parse::<f64>().is_ok();
    if inner.contains(['@', '/', '#', '.']) && !is_number { code(inner) + &word[inner.len()..] } else { html(word) }
}

fn code(text: &str) -> String {
    format!("<code>{}</code>", html(text))
}

fn html(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
