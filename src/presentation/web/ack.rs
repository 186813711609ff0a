//! `/seen/TOKEN`: the acknowledgement link in a notification.
//!
//! Chat clients fetch links for previews, so a GET only shows a form. The first POST acknowledges the outage, and later
//! requests show who did. The token is the only credential, and it allows nothing else (`notify::acknowledge`).

use defib_formats::sanitize;
use defib_system::wall_clock;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use maud::{DOCTYPE, Markup, html};

use super::request_guard::{self, FormData, RequestGuard};
use super::{HttpResponse, assets, text_response};
use crate::notify::acknowledge::{ACK_BUTTON_LABEL, ACK_PATH_PREFIX, sanitize_operator_name};
use crate::status_hub::StatusHub;

pub(super) fn is_ack_path(path: &str) -> bool {
    path.starts_with(ACK_PATH_PREFIX)
}

/// Handles a request for an acknowledgement link.
pub(super) async fn handle_ack_request(
    hub: &StatusHub,
    guard: &RequestGuard,
    head: &Parts,
    body: Incoming,
) -> HttpResponse {
    let mut response = match guard.check_host(&head.headers) {
        Ok(()) => handle_ack(hub, head, body).await,
        Err(error) => text_response(StatusCode::MISDIRECTED_REQUEST, "text/plain; charset=utf-8", format!("{error}\n")),
    };
    request_guard::add_security_headers(response.headers_mut());
    response
}

async fn handle_ack(hub: &StatusHub, head: &Parts, body: Incoming) -> HttpResponse {
    let ack_tokens = head.uri.path().trim_start_matches(ACK_PATH_PREFIX);
    if head.method == Method::POST {
        let Some(form) = FormData::read_from_body(body).await else {
            let content = html! { p { "The form was too large or the request timed out. Go back and try again." } };
            return page_response(StatusCode::BAD_REQUEST, "Request rejected", &content);
        };
        hub.acknowledge_outages(
            ack_tokens,
            sanitize_operator_name(form.get_or_empty("name")).as_deref().unwrap_or("an operator via the link"),
        );
    }
    let outages = hub.outages_for_ack_tokens(ack_tokens);
    let clusters = outages.iter().map(|(cluster, _)| cluster.as_str()).collect::<Vec<_>>().join(", ");
    if outages.iter().any(|(_, ack)| ack.is_none()) {
        let form = html! {
            p { "This stops the reminders for this outage and shows your name to other operators. It does not change \
                 the cluster." }
            form method="post" {
                p { label { "Your name " input type="text" name="name" maxlength="32" autocomplete="name" required; } }
                p { button type="submit" { (ACK_BUTTON_LABEL) } }
            }
        };
        return page_response(StatusCode::OK, &format!("Acknowledge the outage in {clusters}?"), &form);
    }
    let Some(ack) = outages.into_iter().find_map(|(_, ack)| ack) else {
        let content = html! { p { "The outage has ended or escalated. See the latest notification." } };
        return page_response(StatusCode::GONE, "This link has expired", &content);
    };
    let content = html! {
        p {
            "Acknowledged at " (wall_clock::format_utc_date_time(ack.at_ms)) ". Reminders for this outage have stopped."
        }
        p { a href="/" { "Open the dashboard" } }
    };
    page_response(StatusCode::OK, &format!("{} acknowledged the outage in {clusters}", ack.operator_name), &content)
}

fn page_response(status: StatusCode, title: &str, main: &Markup) -> HttpResponse {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                meta name="robots" content="noindex";
                title { (title) " · defib" }
                link rel="stylesheet" href=(assets::asset_url("page.css"));
            }
            body { main #main { section.card { h1 { (title) } (main) } } }
        }
    };
    text_response(
        status,
        "text/html; charset=utf-8",
        sanitize::escape_invisible_chars(&page.into_string()).into_owned(),
    )
}
