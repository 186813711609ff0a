//! `/api/v1`: the same handlers for the TCP listener and for the Unix socket.
//!
//! | request | answer |
//! |---|---|
//! | `GET /api/v1/status[?cluster=NAME]` | what is known: a list of `api::ClusterStateJson` |
//! | `GET /api/v1/clusters/NAME/plans[?playbook=P&node=N]` | what defib would do, or why not |
//! | `GET /api/v1/clusters/NAME/preflight/NODE` | whether the node may go down: an `api::PreflightJson` |
//! | `GET /api/v1/history[?after=REVISION]` | the latest records: a list of `api::EventRecordJson`, 500 at most |
//! | `GET /api/v1/events[?after=REVISION]` | live server-sent events: `status`, `record` and `beat` (heartbeat) |
//! | `POST /api/v1/{recover,pause,resume,ack,approve}` | an `api::CommandResponse`, once the command is durable |
//! | `POST /api/v1/reload` (socket only) | an `api::CommandResponse`, once the configuration is reloaded |
//! | `POST /api/v1/dashboard` (socket only) | an `api::CommandResponse` whose text is a login link |
//!
//! A command is a JSON object. Slow responses are built off the server's event loop (`blocking_pool`). Callers check
//! access: the file mode protects the socket, and the TCP listener checks the host before [`handle_get`].
//!
//! The *status hub* shares each cluster's latest status and the recent journal records between threads. Its *revision*
//! is a counter of these updates.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use defib_engine::action::ActionRiskLevel;
use defib_engine::interface::command::{CommandReply, OperatorCommandPayload, RecoveryRequest};
use defib_formats::sanitize::escape_invisible_chars;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Bytes, Frame};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use serde::Serialize;
use tokio::sync::mpsc;

use super::blocking_pool::BlockingPool;
use super::login::{LoginError, LoginTokens};
use crate::api::{
    self, API_PATH_PREFIX, ClusterStateJson, CommandOutcome, CommandResponse, OperatorCommandRequest,
    RELOAD_CONFIG_HINT,
};
use crate::status_hub::{ALL_CLUSTERS, CommandReplyError, StatusHub};

pub const MAX_COMMAND_BYTES: usize = 16 * 1024;
/// An event stream sends an event at least this often.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// An event stream ends after this time and the client must reconnect, so that no slot is held forever.
const MAX_STREAM_AGE: Duration = Duration::from_secs(10 * 60);

/// A response with a complete body or an event stream.
pub type ApiResponse = Response<BoxBody<Bytes, Infallible>>;

/// Handles a GET below [`API_PATH_PREFIX`].
pub(super) async fn handle_get(
    hub: &Arc<StatusHub>,
    blocking_pool: &BlockingPool,
    user: String,
    path: &str,
    query: &BTreeMap<String, String>,
) -> ApiResponse {
    let Some(rest) = path.strip_prefix(API_PATH_PREFIX) else { return not_found(hub) };
    let after_revision = || query.get("after").and_then(|text| text.parse().ok());
    match rest.split('/').collect::<Vec<_>>().as_slice() {
        ["status"] => {
            let name = query.get("cluster").cloned();
            let shared_hub = Arc::clone(hub);
            respond_on_blocking_pool(hub, blocking_pool, move || status_response(&shared_hub, name.as_deref())).await
        }
        ["clusters", name, "plans"] => {
            let recover = RecoveryRequest {
                cluster: (*name).to_owned(),
                playbook: query.get("playbook").cloned(),
                node: query.get("node").cloned(),
                ..RecoveryRequest::default()
            };
            submit_command(hub, user, OperatorCommandPayload::Preview(recover)).await
        }
        ["history"] => {
            let records = hub.records_after_revision(after_revision().unwrap_or(0));
            let shared_hub = Arc::clone(hub);
            let records = move || {
                records.iter().map(|(revision, record)| api::record_to_json(*revision, record)).collect::<Vec<_>>()
            };
            respond_on_blocking_pool(hub, blocking_pool, move || json_response(&shared_hub, &records())).await
        }
        ["openapi.json"] => super::openapi::openapi_response(),
        ["events"] => stream_events(hub, after_revision().unwrap_or_else(|| hub.latest_status_revision(ALL_CLUSTERS))),
        _ => super::preflight::respond(hub, path).await.unwrap_or_else(|| not_found(hub)),
    }
}

async fn respond_on_blocking_pool(
    hub: &StatusHub,
    blocking_pool: &BlockingPool,
    build_response: impl FnOnce() -> ApiResponse + Send + 'static,
) -> ApiResponse {
    let failed = || error_response(hub, StatusCode::INTERNAL_SERVER_ERROR, "failed to generate the response");
    blocking_pool.run(build_response).await.unwrap_or_else(failed)
}

fn status_response(hub: &StatusHub, cluster: Option<&str>) -> ApiResponse {
    let Some(name) = cluster else { return json_response(hub, &all_cluster_states(hub)) };
    match cluster_state(hub, name) {
        Some(state) => json_response(hub, &[state]),
        None => error_response(
            hub,
            StatusCode::NOT_FOUND,
            format!("the daemon does not monitor {name}: {RELOAD_CONFIG_HINT}"),
        ),
    }
}

/// Executes a command that was posted below [`API_PATH_PREFIX`]. `user` is recorded in the journal.
pub async fn handle_post(hub: &Arc<StatusHub>, user: String, path: &str, body: &[u8]) -> ApiResponse {
    let request = match OperatorCommandRequest::parse(body) {
        Ok(request) => request,
        Err(reason) => return error_response(hub, StatusCode::BAD_REQUEST, format!("invalid command: {reason}")),
    };
    match parse_command(hub, path.strip_prefix(API_PATH_PREFIX).unwrap_or_default(), request) {
        Ok(Some(command)) => submit_command(hub, user, command).await,
        Ok(None) => not_found(hub),
        Err(text) => error_response(hub, StatusCode::BAD_REQUEST, text),
    }
}

/// Builds the command `name` from the request. `None` if there is no such command.
fn parse_command(
    hub: &StatusHub,
    name: &str,
    request: OperatorCommandRequest,
) -> Result<Option<OperatorCommandPayload>, String> {
    if name != "recover" && !request.declared_failed_nodes.is_empty() {
        return Err("only `defib recover` can declare that a node has failed".to_owned());
    }
    let settings = hub.settings();
    let clusters = &settings.clusters;
    if let Some(cluster) = request.cluster.as_ref().filter(|name| !clusters.iter().any(|known| known.name == **name)) {
        return Err(format!("unknown cluster \"{cluster}\""));
    }
    let resolve_cluster = |cluster: Option<String>| match (cluster, clusters.as_slice()) {
        (Some(cluster), _) => Ok(cluster),
        (None, [only]) => Ok(only.name.clone()),
        (None, several) => {
            let names: Vec<_> = several.iter().map(|cluster| cluster.name.as_str()).collect();
            Err(format!("specify a cluster with --cluster (one of {})", names.join(", ")))
        }
    };
    let required = |field: &str, value: Option<String>| value.ok_or_else(|| format!("{field} is required"));
    Ok(Some(match name {
        "pause" => OperatorCommandPayload::Pause {
            cluster: request.cluster,
            reason: required("a reason", request.reason)?,
            duration: Duration::from_millis(request.pause_duration_ms.ok_or("a duration is required")?),
        },
        "resume" => OperatorCommandPayload::Resume { cluster: request.cluster },
        "ack" if request.accepts_etcd_data => {
            OperatorCommandPayload::AcceptEtcdData { cluster: resolve_cluster(request.cluster)? }
        }
        "ack" => OperatorCommandPayload::AckPlaybookFailures {
            cluster: resolve_cluster(request.cluster)?,
            playbook: required("a playbook", request.playbook)?,
            node: required("a node", request.node)?,
        },
        "guided-repair" => OperatorCommandPayload::RecordGuidedRepair {
            repair: request.guided_repair()?,
            cluster: resolve_cluster(request.cluster)?,
        },
        "approve" => match request.run {
            None if request.includes_follow_ups => approve_only_proposal(hub, request.cluster.as_deref())?,
            None => return Err("a run ID is required".to_owned()),
            Some(run_id) if request.includes_follow_ups => {
                OperatorCommandPayload::ApproveWithFollowUps { cluster: resolve_cluster(request.cluster)?, run_id }
            }
            Some(run_id) => OperatorCommandPayload::Approve { cluster: resolve_cluster(request.cluster)?, run_id },
        },
        "recover" => {
            let recover = RecoveryRequest {
                cluster: resolve_cluster(request.cluster)?,
                playbook: request.playbook,
                node: request.node,
                plan_fingerprint: request.plan_fingerprint,
                skip_trigger_wait: request.skip_trigger_wait,
                ignore_limits: request.ignore_limits,
                follow_up_fingerprints: Vec::new(),
                declared_failed_nodes: request.declared_failed_nodes,
            };
            if request.is_preview {
                OperatorCommandPayload::Preview(recover)
            } else {
                OperatorCommandPayload::Recover(recover)
            }
        }
        _ => return Ok(None),
    }))
}

/// Builds the approval of the only proposal in `cluster`, or in all clusters if that is `None`. Refuses a repair that
/// takes a node down, because it may have replaced the proposal that the operator read.
fn approve_only_proposal(hub: &StatusHub, cluster: Option<&str>) -> Result<OperatorCommandPayload, String> {
    let mut proposals = Vec::new();
    for monitored in hub.settings().clusters.iter().filter(|known| cluster.is_none_or(|name| name == known.name)) {
        let (_, status) = hub.latest_status(&monitored.name);
        if let Some(proposal) = status.as_ref().and_then(|status| status.proposed_run.as_ref()) {
            proposals.push((monitored.name.clone(), proposal.clone()));
        }
    }
    match <[_; 1]>::try_from(proposals) {
        Ok([(cluster, proposal)]) if proposal.risk_level >= ActionRiskLevel::InterruptsMachine => Err(format!(
            "{} is disruptive for {}, so its approval needs the run ID: `{} --cluster {cluster}`",
            proposal.playbook,
            proposal.node,
            proposal.approve_command()
        )),
        Ok([(cluster, proposal)]) => {
            Ok(OperatorCommandPayload::ApproveWithFollowUps { cluster, run_id: proposal.run_id })
        }
        Err(none) if none.is_empty() => Err("no repair is waiting for approval".to_owned()),
        Err(several) => {
            let names: Vec<_> = several.iter().map(|(cluster, _)| cluster.as_str()).collect();
            Err(format!("several clusters have a proposal; choose one with --cluster (one of {})", names.join(", ")))
        }
    }
}

async fn submit_command(hub: &Arc<StatusHub>, user: String, command: OperatorCommandPayload) -> ApiResponse {
    let approved_cluster = match &command {
        OperatorCommandPayload::ApproveWithFollowUps { cluster, .. } => Some(cluster.clone()),
        _ => None,
    };
    let reply = hub.send_command(user, command).await;
    let plan_text = approved_cluster.and_then(|cluster| describe_approved_plan(hub, &cluster, reply.as_ref().ok()?));
    command_response(hub, reply, plan_text)
}

/// Says what an approval has started, because the operator may not have named the run.
fn describe_approved_plan(hub: &StatusHub, cluster: &str, reply: &CommandReply) -> Option<String> {
    let CommandReply::RunStarted { run_id } = reply else { return None };
    let status = hub.latest_status(cluster).1?;
    let run = status.active_run.as_ref().filter(|run| run.id == *run_id)?;
    let note = api::describe_approved_follow_ups(&status).map(|note| format!(". {note}")).unwrap_or_default();
    Some(format!("run {run_id} is in progress ({} on {} in cluster \"{cluster}\"){note}", run.playbook, run.node))
}

/// Loads the configuration again.
pub(super) async fn handle_reload(hub: &Arc<StatusHub>, user: String) -> ApiResponse {
    command_response(hub, hub.request_reload(user).await, None)
}

/// `text` replaces the reply's own text.
fn command_response(
    hub: &StatusHub,
    reply: Result<CommandReply, CommandReplyError>,
    text: Option<String>,
) -> ApiResponse {
    match reply {
        Ok(reply) => {
            let response = CommandResponse::from_reply(&reply, hub.clock().monotonic_now());
            let text = text.unwrap_or(response.text);
            json_response(hub, &CommandResponse { simulated: hub.settings().simulated, text, ..response })
        }
        Err(error @ (CommandReplyError::Timeout | CommandReplyError::MainLoopStopped)) => {
            message_response(hub, StatusCode::GATEWAY_TIMEOUT, CommandOutcome::Unknown, error.to_string())
        }
        Err(error) => error_response(hub, StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    }
}

/// Returns the state of every cluster.
pub fn all_cluster_states(hub: &StatusHub) -> Vec<ClusterStateJson> {
    hub.settings().clusters.iter().map(|cluster| hub.cluster_state(cluster)).collect()
}

/// Returns the state of one cluster, or `None` if it is not monitored.
pub fn cluster_state(hub: &StatusHub, name: &str) -> Option<ClusterStateJson> {
    hub.settings().clusters.iter().find(|cluster| cluster.name == name).map(|cluster| hub.cluster_state(cluster))
}

pub(super) fn json_response(hub: &StatusHub, value: &impl Serialize) -> ApiResponse {
    match serde_json::to_string(value) {
        Ok(text) => raw_json_response(StatusCode::OK, &text),
        Err(error) => error_response(hub, StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

pub(super) fn error_response(hub: &StatusHub, status: StatusCode, text: impl Into<String>) -> ApiResponse {
    message_response(hub, status, CommandOutcome::Refused, text.into())
}

/// Builds a response with only a message. In a rehearsal, every response, even an error, is marked as simulated.
fn message_response(hub: &StatusHub, status: StatusCode, outcome: CommandOutcome, text: String) -> ApiResponse {
    let simulated = hub.settings().simulated;
    let response = CommandResponse {
        api_version: api::API_VERSION,
        outcome,
        text,
        simulated,
        started_run_id: None,
        plans: Vec::new(),
    };
    raw_json_response(status, &serde_json::to_string(&response).unwrap_or_default())
}

/// Issues a dashboard login link, or lists or ends sessions. An empty body requests a link.
pub(super) async fn handle_login(
    hub: &Arc<StatusHub>,
    blocking_pool: &BlockingPool,
    logins: Option<Arc<LoginTokens>>,
    user: String,
    body: &[u8],
) -> ApiResponse {
    let request = match OperatorCommandRequest::parse(if body.is_empty() { b"{}" } else { body }) {
        Ok(request) => request,
        Err(reason) => return error_response(hub, StatusCode::BAD_REQUEST, format!("invalid command: {reason}")),
    };
    let shared_hub = Arc::clone(hub);
    let respond = move || {
        let now = super::login::now();
        let result = logins.ok_or(LoginError::NoDashboard).and_then(|logins| match &request.session_to_revoke {
            Some(id) => logins.revoke(id),
            None if request.lists_sessions => Ok(logins.describe_sessions(now)),
            None => logins.issue_link(&user, request.session_duration_ms.map(Duration::from_millis), now),
        });
        match result {
            Ok(text) => message_response(&shared_hub, StatusCode::OK, CommandOutcome::Done, text),
            Err(error) => error_response(&shared_hub, error.http_status(), error.to_string()),
        }
    };
    respond_on_blocking_pool(hub, blocking_pool, respond).await
}

fn not_found(hub: &StatusHub) -> ApiResponse {
    error_response(hub, StatusCode::NOT_FOUND, "unknown resource or cluster")
}

/// Builds a JSON response, escaping control characters that a terminal would interpret.
fn raw_json_response(status: StatusCode, json: &str) -> ApiResponse {
    let mut response = Response::new(Full::new(Bytes::from(escape_invisible_chars(json).into_owned())).boxed());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// The event stream of one client. At most one event is buffered. A client that does not read it is disconnected and
/// reconnects.
struct ApiEventStream(mpsc::Receiver<Bytes>);

impl Body for ApiEventStream {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|event| event.map(|event| Ok(Frame::data(event))))
    }
}

fn stream_events(hub: &Arc<StatusHub>, mut after_revision: u64) -> ApiResponse {
    let (sender, events) = mpsc::channel(1);
    let hub = Arc::clone(hub);
    tokio::spawn(async move {
        let mut changes = hub.subscribe();
        let until = tokio::time::Instant::now() + MAX_STREAM_AGE;
        let mut sent_revisions: BTreeMap<String, u64> = BTreeMap::new();
        while tokio::time::Instant::now() < until {
            let text = pending_events(&hub, &mut after_revision, &mut sent_revisions);
            if sender.send_timeout(Bytes::from(text), 2 * HEARTBEAT_INTERVAL).await.is_err() {
                return;
            }
            let _ = tokio::time::timeout(HEARTBEAT_INTERVAL, changes.changed()).await;
        }
    });
    let mut response = Response::new(ApiEventStream(events).boxed());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    response
}

/// Returns everything new since the last call as events, followed by a heartbeat.
fn pending_events(hub: &StatusHub, after_revision: &mut u64, sent_revisions: &mut BTreeMap<String, u64>) -> String {
    let mut text = String::new();
    let mut event = |name: &str, id: u64, value: serde_json::Result<String>| {
        text.push_str(&format!(
            "event: {name}\nid: {id}\ndata: {}\n\n",
            escape_invisible_chars(&value.unwrap_or_default())
        ));
    };
    for (revision, record) in hub.records_after_revision(*after_revision) {
        event("record", revision, serde_json::to_string(&api::record_to_json(revision, &record)));
        *after_revision = revision;
    }
    for cluster in &hub.settings().clusters {
        let (revision, _) = hub.latest_status(&cluster.name);
        if sent_revisions.insert(cluster.name.clone(), revision) != Some(revision) {
            event("status", revision, serde_json::to_string(&hub.cluster_state(cluster)));
        }
    }
    let loop_lag_ms = u64::try_from(hub.time_since_main_loop_ran().as_millis()).unwrap_or(u64::MAX);
    let beat = serde_json::json!({"at_ms": hub.clock().now().wall.0, "late_ms": loop_lag_ms});
    event("beat", *after_revision, Ok(beat.to_string()));
    text
}

/// Parses a query string. If a name appears twice, the first value wins. Percent escapes are not decoded.
pub fn parse_query(text: Option<&str>) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::new();
    for pair in text.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        fields.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
    fields
}

#[cfg(test)]
mod tests {
    use defib_engine::interface::settings::OperatingMode;
    use defib_system::clock::Clock;

    use super::*;
    use crate::status_hub::StatusHubSettings;

    #[tokio::test]
    async fn rejects_invalid_commands_and_marks_simulation() {
        for simulated in [false, true] {
            let settings =
                StatusHubSettings { mode: OperatingMode::Observe, simulated, ..StatusHubSettings::default() };
            let (hub, commands) = StatusHub::new(Clock::start(), settings);
            let hub = Arc::new(hub);
            drop(commands);
            let pause = r#"{"reason": "racks", "for_ms": 60000}"#;
            let cases = [
                (
                    "pause",
                    r#"[null, null, "racks", 60000, null, null, null, false, false, false]"#,
                    "not a JSON object",
                ),
                ("pause", r#""racks""#, "not a JSON object"),
                ("pause", "", "not a JSON object"),
                ("pause", r#"{"reason": "racks", "reason": "more"}"#, "duplicate field"),
                ("pause", r#"{"reason": "racks"}"#, "a duration is required"),
                ("erase", "{}", "unknown resource"),
                ("approve", "{}", "a run ID is required"),
                ("approve", r#"{"all": true}"#, "no repair is waiting for approval"),
                ("approve", r#"{"run": "R-1", "declare_failed": ["cp2"]}"#, "only `defib recover` can declare"),
                ("pause", pause, "the daemon is shutting down"),
            ];
            for (name, body, expected) in cases {
                let reply =
                    handle_post(&hub, "ann".to_owned(), &format!("{API_PATH_PREFIX}{name}"), body.as_bytes()).await;
                let body = reply.into_body().collect().await.unwrap().to_bytes();
                let response: CommandResponse = serde_json::from_slice(&body).unwrap();
                assert!(response.text.contains(expected), "{expected}: {response:?}");
                assert_eq!((response.outcome, response.simulated), (CommandOutcome::Refused, simulated), "{expected}");
            }
        }
    }
}
