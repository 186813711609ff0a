//! `/seen/TICKET`: the link in a message with which somebody says "I have seen it".
//!
//! Chat programs fetch links for their previews, so a GET only shows a form. The first POST takes the outage, and later
//! requests show who that was. The ticket is the only permission, and it allows nothing else (`notify::seen`).

use std::time::Duration;

use defib_base::{sanitize, wall_clock};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use maud::{DOCTYPE, Markup, html};

use super::guard::{self, Form, Guard};
use super::{Answer, assets, text};
use crate::hub::Hub;
use crate::notify::seen::{LABEL, PATH, name};

/// How long the form may take to arrive.
const FORM_WITHIN: Duration = Duration::from_secs(5);

/// Whether the path is that of a link.
pub(super) fn serves(path: &str) -> bool {
    path.starts_with(PATH)
}

/// Answers a request for a link.
pub(super) async fn respond(hub: &Hub, guard: &Guard, head: &Parts, body: Incoming) -> Answer {
    let mut answer = match guard.named(&head.headers) {
        Ok(()) => answer(hub, head, body).await,
        Err(refusal) => text(StatusCode::MISDIRECTED_REQUEST, "text/plain; charset=utf-8", format!("{refusal}\n")),
    };
    guard::protect(answer.headers_mut());
    answer
}

async fn answer(hub: &Hub, head: &Parts, body: Incoming) -> Answer {
    let tickets = head.uri.path().trim_start_matches(PATH);
    if head.method == Method::POST {
        let read = tokio::time::timeout(FORM_WITHIN, Limited::new(body, guard::FORM_MAX).collect()).await;
        let Ok(Ok(bytes)) = read else {
            let why = html! { p { "The form is too large, or came too slowly. Go back, and try again." } };
            return page(StatusCode::BAD_REQUEST, "Nothing was done", &why);
        };
        let form = Form::read(&String::from_utf8_lossy(&bytes.to_bytes()));
        hub.see(tickets, name(form.get("name")).as_deref().unwrap_or("somebody with the link"));
    }
    let outages = hub.outages(tickets);
    let clusters = outages.iter().map(|(cluster, _)| cluster.as_str()).collect::<Vec<_>>().join(", ");
    if outages.iter().any(|(_, seen)| seen.is_none()) {
        let form = html! {
            p { "Reminders about this outage will stop, and everybody will see your name. The cluster is not changed." }
            form method="post" {
                p { label { "Your name " input type="text" name="name" maxlength="32" autocomplete="name" required; } }
                p { button type="submit" { (LABEL) } }
            }
        };
        return page(StatusCode::OK, &format!("Do you take care of {clusters}?"), &form);
    }
    let Some(seen) = outages.into_iter().find_map(|(_, seen)| seen) else {
        let why = html! { p { "The outage is over, or has become worse. Look at the newest message." } };
        return page(StatusCode::GONE, "This link has expired", &why);
    };
    let said = html! {
        p { "Since " (wall_clock::format_date_time(seen.at_ms)) ". Reminders about this outage have stopped." }
        p { a href="/" { "Open the dashboard" } }
    };
    page(StatusCode::OK, &format!("{} has seen the outage of {clusters}", seen.name), &said)
}

fn page(status: StatusCode, title: &str, main: &Markup) -> Answer {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                meta name="robots" content="noindex";
                title { (title) " · defib" }
                link rel="stylesheet" href=(assets::address("page.css"));
            }
            body { main #main { section.card { h1 { (title) } (main) } } }
        }
    };
    text(status, "text/html; charset=utf-8", sanitize::escape_invisible(&page.into_string()).into_owned())
}
