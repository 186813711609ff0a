//! `/api/v1`: the same handlers for the TCP listener and for the Unix socket.
//!
//! | request | answer |
//! |---|---|
//! | `GET /api/v1/status[?cluster=NAME]` | what is known: a list of `api::State` |
//! | `GET /api/v1/clusters/NAME/plans[?playbook=P&node=N]` | what defib would do, or why not: an `api::Answer` |
//! | `GET /api/v1/history[?after=REVISION]` | the latest records: a list of `api::Record`, 500 at most |
//! | `GET /api/v1/events[?after=REVISION]` | the same as it happens: server-sent events `status`, `record`, `beat` |
//! | `POST /api/v1/{recover,pause,resume,ack}` | a command as JSON; answered by an `api::Answer` once it is durable |
//! | `POST /api/v1/reload` | loads the configuration anew: an `api::Answer` once it is in force; only over the socket |
//! | `POST /api/v1/dashboard` | a link that lets a browser act, as an `api::Answer`'s text; only over the socket |
//!
//! A command is a JSON object. Slow answers are made beside the loop that answers (`workers`). Left out: who may send
//! requests. The file mode protects the socket; the TCP listener's guard runs before [`get`].

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use defib_base::sanitize::escape_invisible;
use defib_engine::command::{OperatorAction, RecoveryRequest};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Bytes, Frame};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use serde::Serialize;
use tokio::sync::mpsc;

use super::workers::Workers;
use crate::api::{self, Answer, CommandRequest, OTHERWISE, ROOT, Said, State};
use crate::hub::{Hub, HubError};

/// The greatest size of a command in bytes.
pub const COMMAND_BYTES_MAX: usize = 16 * 1024;
/// A client that follows the events gets one at least this often.
const BEAT_EVERY: Duration = Duration::from_secs(1);
/// After this time a client that follows must connect again, so that no place is taken forever.
const FOLLOW_FOR: Duration = Duration::from_secs(10 * 60);

/// An answer: whole, or a stream of events.
pub type Reply = Response<BoxBody<Bytes, Infallible>>;

/// Answers a GET below [`ROOT`]. `by` is the user.
pub(super) async fn get(
    hub: &Arc<Hub>,
    workers: &Workers,
    by: String,
    path: &str,
    query: &BTreeMap<String, String>,
) -> Reply {
    let Some(rest) = path.strip_prefix(ROOT) else { return missing(hub) };
    let after = || query.get("after").and_then(|text| text.parse().ok());
    match rest.split('/').collect::<Vec<_>>().as_slice() {
        ["status"] => {
            let (name, at) = (query.get("cluster").cloned(), Arc::clone(hub));
            on_worker(hub, workers, move || status(&at, name.as_deref())).await
        }
        ["clusters", name, "plans"] => {
            let recover = RecoveryRequest {
                cluster: (*name).to_owned(),
                playbook: query.get("playbook").cloned(),
                node: query.get("node").cloned(),
                ..RecoveryRequest::default()
            };
            answer(hub, by, OperatorAction::Preview(recover)).await
        }
        ["history"] => {
            let (records, at) = (hub.records_after(after().unwrap_or(0)), Arc::clone(hub));
            let records =
                move || records.iter().map(|(revision, record)| api::record(*revision, record)).collect::<Vec<_>>();
            on_worker(hub, workers, move || json(&at, &records())).await
        }
        ["openapi.json"] => super::openapi::document(),
        ["events"] => follow(hub, after().unwrap_or_else(|| hub.revision(""))),
        _ => missing(hub),
    }
}

async fn on_worker(hub: &Hub, workers: &Workers, make: impl FnOnce() -> Reply + Send + 'static) -> Reply {
    let failed = || refused(hub, StatusCode::INTERNAL_SERVER_ERROR, "the answer could not be made");
    workers.run(make).await.unwrap_or_else(failed)
}

fn status(hub: &Hub, cluster: Option<&str>) -> Reply {
    let Some(name) = cluster else { return json(hub, &states(hub)) };
    let unwatched = || refused(hub, StatusCode::NOT_FOUND, format!("it does not watch {name}: {OTHERWISE}"));
    state_of(hub, name).map_or_else(unwatched, |state| json(hub, &[state]))
}

/// Carries out a command that was posted below [`ROOT`]. `by` is the user, and is recorded.
pub async fn post(hub: &Arc<Hub>, by: String, path: &str, body: &[u8]) -> Reply {
    let asked = match CommandRequest::read(body) {
        Ok(asked) => asked,
        Err(why) => return refused(hub, StatusCode::BAD_REQUEST, format!("not a command: {why}")),
    };
    match meant(hub, path.strip_prefix(ROOT).unwrap_or_default(), asked) {
        Ok(Some(ask)) => answer(hub, by, ask).await,
        Ok(None) => missing(hub),
        Err(text) => refused(hub, StatusCode::BAD_REQUEST, text),
    }
}

/// The command behind a name; none if there is no such command.
fn meant(hub: &Hub, name: &str, asked: CommandRequest) -> Result<Option<OperatorAction>, String> {
    let settled = hub.settled();
    let watched = &settled.watched;
    if let Some(cluster) = &asked.cluster
        && !watched.iter().any(|one| one.name == *cluster)
    {
        return Err(format!("there is no cluster {cluster}"));
    }
    let one = |cluster: Option<String>| match (cluster, watched.as_slice()) {
        (Some(cluster), _) => Ok(cluster),
        (None, [only]) => Ok(only.name.clone()),
        (None, several) => {
            let names: Vec<_> = several.iter().map(|cluster| cluster.name.as_str()).collect();
            Err(format!("which cluster? name one with --cluster: {}", names.join(", ")))
        }
    };
    let given = |what: &str, value: Option<String>| value.ok_or_else(|| format!("{what} is missing"));
    Ok(Some(match name {
        "pause" => OperatorAction::Pause {
            cluster: asked.cluster,
            reason: given("a reason", asked.reason)?,
            for_: Duration::from_millis(asked.for_ms.ok_or("for how long is missing")?),
        },
        "resume" => OperatorAction::Resume { cluster: asked.cluster },
        "ack" => OperatorAction::Ack {
            cluster: one(asked.cluster)?,
            playbook: given("the playbook", asked.playbook)?,
            node: given("the node", asked.node)?,
        },
        "approve" => OperatorAction::Approve { cluster: one(asked.cluster)?, run: given("the run", asked.run)? },
        "recover" => {
            let recover = RecoveryRequest {
                cluster: one(asked.cluster)?,
                playbook: asked.playbook,
                node: asked.node,
                plan: asked.plan,
                waive_for: asked.waive_for,
                pass_limits: asked.pass_limits,
            };
            if asked.preview { OperatorAction::Preview(recover) } else { OperatorAction::Recover(recover) }
        }
        _ => return Ok(None),
    }))
}

async fn answer(hub: &Arc<Hub>, by: String, ask: OperatorAction) -> Reply {
    answered(hub, hub.ask(by, ask).await)
}

/// Loads the configuration again.
pub(super) async fn reload(hub: &Arc<Hub>, by: String) -> Reply {
    answered(hub, hub.reload(by).await)
}

fn answered(hub: &Hub, reply: Result<defib_engine::command::CommandReply, HubError>) -> Reply {
    match reply {
        Ok(reply) => json(hub, &Answer { model: hub.settled().model, ..Answer::of(&reply, hub.clock().tick()) }),
        Err(error @ (HubError::Silent | HubError::Cut)) => {
            bare(hub, StatusCode::GATEWAY_TIMEOUT, Said::Unknown, error.to_string())
        }
        Err(error) => refused(hub, StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    }
}

/// What is known of every cluster.
#[must_use]
pub fn states(hub: &Hub) -> Vec<State> {
    hub.settled().watched.iter().map(|watched| hub.state(watched)).collect()
}

/// What is known of one cluster; none if there is no such cluster.
#[must_use]
pub fn state_of(hub: &Hub, name: &str) -> Option<State> {
    hub.settled().watched.iter().find(|watched| watched.name == name).map(|watched| hub.state(watched))
}

fn json(hub: &Hub, value: &impl Serialize) -> Reply {
    match serde_json::to_string(value) {
        Ok(text) => whole(StatusCode::OK, &text),
        Err(error) => refused(hub, StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

pub(super) fn refused(hub: &Hub, status: StatusCode, text: impl Into<String>) -> Reply {
    bare(hub, status, Said::Refused, text.into())
}

/// An answer that is a sentence. In a rehearsal every answer, also a refusal, says that it is about a model.
fn bare(hub: &Hub, status: StatusCode, answer: Said, text: String) -> Reply {
    let model = hub.settled().model;
    let answer = Answer { version: api::VERSION, answer, text, model, run: None, plans: Vec::new() };
    whole(status, &serde_json::to_string(&answer).unwrap_or_default())
}

/// A link, or the reason why there is none.
pub(super) fn linked(hub: &Hub, link: Result<Option<String>, &str>) -> Reply {
    match link {
        Ok(Some(link)) => bare(hub, StatusCode::OK, Said::Done, link),
        Ok(None) => refused(hub, StatusCode::INTERNAL_SERVER_ERROR, "the system gives no randomness"),
        Err(why) => refused(hub, StatusCode::NOT_FOUND, why),
    }
}

fn missing(hub: &Hub) -> Reply {
    refused(hub, StatusCode::NOT_FOUND, "there is no such thing, or no such cluster")
}

/// JSON without control characters that a terminal would obey.
fn whole(status: StatusCode, json: &str) -> Reply {
    let mut response = Response::new(Full::new(Bytes::from(escape_invisible(json).into_owned())).boxed());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Events for one client. At most one event waits; a client that does not take it is disconnected and connects again.
struct Events(mpsc::Receiver<Bytes>);

impl Body for Events {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|event| event.map(|event| Ok(Frame::data(event))))
    }
}

fn follow(hub: &Arc<Hub>, mut after: u64) -> Reply {
    let (sender, events) = mpsc::channel(1);
    let hub = Arc::clone(hub);
    tokio::spawn(async move {
        let mut changes = hub.changes();
        let until = tokio::time::Instant::now() + FOLLOW_FOR;
        let mut shown: BTreeMap<String, u64> = BTreeMap::new();
        while tokio::time::Instant::now() < until {
            let text = news(&hub, &mut after, &mut shown);
            if sender.send_timeout(Bytes::from(text), 2 * BEAT_EVERY).await.is_err() {
                return;
            }
            let _ = tokio::time::timeout(BEAT_EVERY, changes.changed()).await;
        }
    });
    let mut response = Response::new(Events(events).boxed());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    response
}

/// Everything new since the last call as events, with a beat at the end.
fn news(hub: &Hub, after: &mut u64, shown: &mut BTreeMap<String, u64>) -> String {
    let mut text = String::new();
    let mut event = |name: &str, id: u64, value: serde_json::Result<String>| {
        text.push_str(&format!("event: {name}\nid: {id}\ndata: {}\n\n", escape_invisible(&value.unwrap_or_default())));
    };
    for (revision, record) in hub.records_after(*after) {
        event("record", revision, serde_json::to_string(&api::record(revision, &record)));
        *after = revision;
    }
    for watched in &hub.settled().watched {
        let (revision, _) = hub.latest(&watched.name);
        if shown.insert(watched.name.clone(), revision) != Some(revision) {
            event("status", revision, serde_json::to_string(&hub.state(watched)));
        }
    }
    let late_ms = u64::try_from(hub.late().as_millis()).unwrap_or(u64::MAX);
    let beat = serde_json::json!({"at_ms": hub.clock().now().wall.0, "late_ms": late_ms});
    event("beat", *after, Ok(beat.to_string()));
    text
}

/// The fields after a `?`. If a name appears twice, the first value counts. Invalid escapes stay as they are.
#[must_use]
pub fn query(text: Option<&str>) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::new();
    for pair in text.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        fields.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
    fields
}

#[cfg(test)]
mod tests {
    use defib_base::clock::Clock;
    use defib_engine::settings::OperatingMode;

    use super::*;
    use crate::hub::Settled;

    #[tokio::test]
    async fn what_is_no_command_is_refused_and_a_rehearsal_says_that_it_is_one() {
        for model in [false, true] {
            let settled = Settled { mode: OperatingMode::Observe, model, ..Settled::default() };
            let (hub, questions) = Hub::new(Clock::start(), settled);
            let hub = Arc::new(hub);
            drop(questions);
            let pause = r#"{"reason": "racks", "for_ms": 60000}"#;
            let wrong = [
                ("pause", r#"[null, null, "racks", 60000, null, null, null, false, false, false]"#, "no JSON object"),
                ("pause", r#""racks""#, "no JSON object"),
                ("pause", "", "no JSON object"),
                ("pause", r#"{"reason": "racks", "reason": "more"}"#, "duplicate field"),
                ("pause", r#"{"reason": "racks"}"#, "for how long"),
                ("erase", "{}", "no such thing"),
                ("pause", pause, "the daemon is ending"),
            ];
            for (name, body, expected) in wrong {
                let reply = post(&hub, "ann".to_owned(), &format!("{ROOT}{name}"), body.as_bytes()).await;
                let body = reply.into_body().collect().await.unwrap().to_bytes();
                let answer: Answer = serde_json::from_slice(&body).unwrap();
                assert!(answer.text.contains(expected), "{expected}: {answer:?}");
                assert_eq!((answer.answer, answer.model), (Said::Refused, model), "{expected}");
            }
        }
    }
}
