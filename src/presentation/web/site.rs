//! The dashboard's router.
//!
//! | path | what |
//! |---|---|
//! | `/metrics`, `/healthz`, `/readyz` | for programs, under any name |
//! | `/` | all clusters; with a single cluster, its page |
//! | `/findings#NAME` | what each finding means, and what a person can do: alerts link to it |
//! | `/clusters/NAME?window=15m` | one cluster |
//! | `/clusters/NAME/logs/NODE?grep=oom` | the newest lines that a node has sent |
//! | `/clusters/NAME/incidents/ID?as=markdown` | the report of an incident, as a page or as text |
//! | `/api/v1/…` | the API's GETs, see `api`; its events and commands are served only over the socket |
//! | `/events?cluster=NAME&window=15m` | events that keep an open page up to date, see `event_stream` |
//! | `/assets/…` | the style sheet, the script, the icons, see `assets` |
//! | `/open?key=KEY` | lets a browser act, see `logins` |
//! | `/seen/TICKET` | the link "I have seen it" of a message, see `seen` |
//! | `POST /clusters/NAME/{pause,resume,recover}` | a form of ours, see `act` |
//! | `/clusters/NAME/recover?waive_for=yes&pass_limits=yes` | what a recovery would do |
//!
//! Everything except the first row is served only under the dashboard's own host names, see `guard`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use defib_engine::interface::command::{CommandReply, OperatorAction, RecoveryRequest};
use defib_formats::sanitize;
use defib_journal::{JournalError, JournalReader, RecordFilter, RecordRow};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION, SET_COOKIE};
use hyper::{Method, Request, Response, StatusCode};
use tokio::sync::Semaphore;

use super::archive::{self, LastOutageCache};
use super::events::{self, EventStream};
use super::forms::{self, RecoverOptions, SubmissionLog};
use super::guard::{self, FormData, RequestError, RequestGuard, url_decode, url_encode};
use super::history::{self, TimeWindow};
use super::login::LoginTokens;
use super::page::{self, ClusterTab, DaysByCluster, FormToken, PageAge, PageContext, PageUpdate, UptimeHistory};
use super::workers::BlockingPool;
use super::{HttpResponse, MonitoringEndpoints, assets, routes, text_response};
use crate::api::{HealthLevel, WatchedCluster};
use crate::hub::{HubSettings, StatusHub};
use crate::report::postmortem;

const HTML: &str = "text/html; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";
/// How long a form may take to arrive.
const FORM_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of a form's nonce in bytes: 64 random ones and the form's position on the page.
const MAX_NONCE_BYTES: usize = 96;
/// The message for a form whose result is no longer kept.
const RESULT_EXPIRED_TEXT: &str = "The request was submitted. See Events below for the result.";

/// How many rows are read for the timeline.
const MAX_TIMELINE_ROWS: usize = 400;
/// How many rows are read for the strips: more than a day with a change every five seconds.
const MAX_STRIP_ROWS: usize = 20_000;
/// With more clusters, the overview omits the uptime strips: a live page gets the whole list on every change.
const MAX_CLUSTERS_WITH_UPTIME: usize = 24;
/// The kinds of row in the timeline.
const TIMELINE_KINDS: [&str; 11] =
    ["start", "reload", "stop", "finding", "announced", "decision", "outcome", "run", "harm", "command", "route"];

/// The dashboard's shared state and request handlers.
#[derive(Debug)]
pub struct DashboardSite {
    hub: Arc<StatusHub>,
    monitoring: Arc<MonitoringEndpoints>,
    journal: PathBuf,
    guard: RequestGuard,
    logins: Arc<LoginTokens>,
    submissions: SubmissionLog,
    last_outages: LastOutageCache,
    /// Pages are rendered on these threads.
    workers: BlockingPool,
    /// Permits for event streams.
    stream_permits: Arc<Semaphore>,
}

/// What a live page shows.
#[derive(Clone, Debug)]
pub(super) struct PageView {
    /// The cluster; empty: all clusters.
    pub(super) cluster: String,
    pub(super) window: TimeWindow,
    /// The browser may act.
    pub(super) can_act: bool,
}

/// Rows of the journal: for the strips, and for the timeline.
type PageRows = Result<(Vec<RecordRow>, Vec<RecordRow>), String>;

impl DashboardSite {
    /// Called once, before the listener serves. `journal` is the journal directory.
    pub fn new(
        hub: Arc<StatusHub>,
        monitoring: Arc<MonitoringEndpoints>,
        (guard, logins): (RequestGuard, Arc<LoginTokens>),
        journal: PathBuf,
    ) -> DashboardSite {
        let stream_permits = Arc::new(Semaphore::new(events::MAX_STREAMS));
        let submissions = SubmissionLog::default();
        let last_outages = LastOutageCache::default();
        let workers = BlockingPool::default();
        DashboardSite { hub, monitoring, journal, guard, logins, submissions, last_outages, workers, stream_permits }
    }

    pub(super) async fn respond(self: &Arc<Self>, request: Request<Incoming>) -> HttpResponse {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        if let Some(response) = self.monitoring.respond(&head.method, path) {
            return response;
        }
        if super::ack::is_ack_path(path) {
            return super::ack::respond(&self.hub, &self.guard, &head, body).await;
        }
        let mut response = if head.method == Method::POST {
            self.handle_post(path, &head.headers, body).await
        } else {
            self.handle_get(&head.method, path, head.uri.query(), &head.headers).await
        };
        guard::add_security_headers(response.headers_mut());
        response
    }

    async fn handle_get(
        self: &Arc<Self>,
        method: &Method,
        path: &str,
        raw_query: Option<&str>,
        headers: &HeaderMap,
    ) -> HttpResponse {
        let query = &FormData::parse(raw_query.unwrap_or_default());
        if let Err(error) = self.guard.check_host(headers) {
            return self.plain_error(StatusCode::MISDIRECTED_REQUEST, &error.to_string());
        }
        if *method != Method::GET {
            return self.plain_error(StatusCode::METHOD_NOT_ALLOWED, "only GET and POST are allowed");
        }
        match path.split('/').collect::<Vec<_>>().as_slice() {
            ["", ""] => self.render_on_worker(DashboardSite::index_page).await,
            ["", "findings"] => html_response(StatusCode::OK, page::findings(&self.tabs(), self.age())),
            ["", "open"] => self.redeem_login_link(query.get("key")),
            ["", "events"] => {
                let cluster = query.get("cluster").to_owned();
                let window = TimeWindow::from_name(query.get("window"));
                self.event_stream(PageView { cluster, window, can_act: self.logins.session_user(headers).is_some() })
            }
            // Other clients follow the events over the socket.
            ["", "api", "v1", rest @ ..] if rest != ["events"] => {
                routes::handle_get(
                    &self.hub,
                    &self.workers,
                    "dashboard".to_owned(),
                    path,
                    &routes::parse_query(raw_query),
                )
                .await
            }
            ["", "assets", _] => assets::serve_asset(path).unwrap_or_else(|| self.not_found()),
            ["", "clusters", name, "recover"] => self.recovery_page(&url_decode(name), query, headers).await,
            ["", "clusters", name, "logs", node] => {
                self.logs_page(url_decode(name), url_decode(node), query.get("grep").to_owned()).await
            }
            ["", "clusters", name, "incidents", id] => {
                let name = url_decode(name);
                let id = url_decode(id);
                let markdown = query.get("as") == "markdown";
                self.render_on_worker(move |site| site.incident_page(&name, &id, markdown)).await
            }
            ["", "clusters", name] => {
                let window = TimeWindow::from_name(query.get("window"));
                let flash = query.get("said").to_owned();
                let token = self.form_token(headers);
                let view = PageView { cluster: url_decode(name), window, can_act: token.is_some() };
                self.render_on_worker(move |site| site.cluster_page(&view, &flash, token.as_ref())).await
            }
            _ => self.not_found(),
        }
    }

    /// Renders a page that reads the journal, off the server thread.
    async fn render_on_worker(
        self: &Arc<Self>,
        render: impl FnOnce(&DashboardSite) -> HttpResponse + Send + 'static,
    ) -> HttpResponse {
        let site = Arc::clone(self);
        let page = self.workers.run(move || render(&site)).await;
        page.unwrap_or_else(|| self.plain_error(StatusCode::INTERNAL_SERVER_ERROR, "failed to render the page"))
    }

    fn index_page(&self) -> HttpResponse {
        if let [only] = self.hub.settings().clusters.as_slice() {
            return redirect(&format!("/clusters/{}", url_encode(&only.name)));
        }
        html_response(StatusCode::OK, page::overview(&self.tabs(), &self.uptime_days(), self.age()))
    }

    /// The last days of every cluster, as far as the journal can be read.
    fn uptime_days(&self) -> DaysByCluster {
        let config = self.hub.settings();
        let now_ms = self.age().as_of_ms;
        let mut days_by_cluster = DaysByCluster::new();
        let Ok(reader) = JournalReader::open(&self.journal) else { return days_by_cluster };
        if config.clusters.len() > MAX_CLUSTERS_WITH_UPTIME {
            return days_by_cluster;
        }
        for watched in &config.clusters {
            if let Ok(days) = archive::read_days(&reader, &watched.name, now_ms) {
                days_by_cluster.insert(watched.name.clone(), days);
            }
        }
        days_by_cluster
    }

    fn incident_page(&self, name: &str, id: &str, markdown: bool) -> HttpResponse {
        let config = self.hub.settings();
        let age = self.age();
        let Some(watched) = config.clusters.iter().find(|watched| watched.name == name) else {
            return self.not_found();
        };
        let read = JournalReader::open(&self.journal).and_then(|reader| {
            let incidents = archive::read_incidents(&reader, watched)?;
            let Some(entry) = incidents.iter().find(|entry| entry.id.eq_ignore_ascii_case(id)) else { return Ok(None) };
            Ok(archive::build_report(&reader, (watched, &config), entry, age.as_of_ms)?
                .map(|report| (report, incidents)))
        });
        let back = format!("/clusters/{}", url_encode(name));
        match read {
            Ok(Some((report, _))) if markdown => {
                let lines = postmortem::render_markdown(&report, "defib");
                text_response(
                    StatusCode::OK,
                    TEXT,
                    lines.iter().map(|line| format!("{}\n", sanitize::escape_invisible(line))).collect::<String>(),
                )
            }
            Ok(Some((report, incidents))) => html_response(
                StatusCode::OK,
                page::incident((watched, config.mode), (&self.tabs(), age), &report, &incidents),
            ),
            Ok(None) => {
                let message = format!(
                    "The journal has no incident {id} for {name}. If the incident just started, reload this page in \
                     5 seconds."
                );
                html_response(StatusCode::NOT_FOUND, self.message_page("Incident not found", &message, &back))
            }
            Err(error) => html_response(
                StatusCode::SERVICE_UNAVAILABLE,
                self.message_page("Cannot read the journal", &error.to_string(), &back),
            ),
        }
    }

    /// Reads the history shown on the page of a usable cluster.
    fn uptime_history(&self, watched: &WatchedCluster, config: &HubSettings) -> Result<UptimeHistory, JournalError> {
        let reader = JournalReader::open(&self.journal)?;
        let now_ms = self.age().as_of_ms;
        let last_outage = self.last_outages.get(&reader, (watched, config), now_ms)?;
        Ok(UptimeHistory { days: archive::read_days(&reader, &watched.name, now_ms)?, last_outage })
    }

    fn tabs(&self) -> Vec<ClusterTab> {
        let tab = |watched: &WatchedCluster| {
            page::cluster_tab(watched, self.hub.settings().mode, self.hub.latest(&watched.name).1.as_deref())
        };
        self.hub.settings().clusters.iter().map(tab).collect()
    }

    fn age(&self) -> PageAge {
        let loop_lag = self.hub.loop_lag();
        let now = self.hub.clock().now();
        PageAge {
            as_of_ms: now.wall.before(loop_lag).0,
            loop_lag,
            monotonic: now.mono,
            simulated: self.hub.settings().simulated,
        }
    }

    fn message_page(&self, title: &str, text: &str, back: &str) -> String {
        page::message_page(title, text, back, self.hub.settings().simulated)
    }

    /// A one-line plain-text error, for requests that do not come from the dashboard's pages.
    fn plain_error(&self, status: StatusCode, message: &str) -> HttpResponse {
        let prefix = if self.hub.settings().simulated { "SIMULATION: " } else { "" };
        text_response(status, TEXT, format!("{prefix}{message}\n"))
    }

    fn not_found(&self) -> HttpResponse {
        html_response(
            StatusCode::NOT_FOUND,
            self.message_page("Not found", "This page or cluster does not exist.", "/"),
        )
    }

    /// Exchanges a `defib dashboard` link for a session cookie.
    fn redeem_login_link(&self, key: &str) -> HttpResponse {
        let Some(cookie) = self.logins.redeem(key).and_then(|cookie| HeaderValue::from_str(&cookie).ok()) else {
            let message = "This link has already been used or is more than 5 minutes old. Run `defib dashboard` to \
                get a new link.";
            return html_response(StatusCode::FORBIDDEN, self.message_page("Login failed", message, "/"));
        };
        let mut response = redirect("/");
        response.headers_mut().insert(SET_COOKIE, cookie);
        response
    }

    fn cluster_page(&self, view: &PageView, nonce: &str, token: Option<&FormToken>) -> HttpResponse {
        let flash = if nonce.is_empty() {
            None
        } else {
            Some(self.submissions.result(nonce).unwrap_or_else(|| RESULT_EXPIRED_TEXT.to_owned()))
        };
        let page = self.with_page_context(view, |ctx| {
            page::render_cluster(&PageContext { form_token: token, flash: flash.as_deref(), ..ctx })
        });
        match page {
            Some(page) => html_response(StatusCode::OK, page),
            None => self.not_found(),
        }
    }

    async fn logs_page(self: &Arc<Self>, cluster: String, node: String, grep: String) -> HttpResponse {
        let site = Arc::clone(self);
        let page = move || {
            let config = site.hub.settings();
            let watched = config.clusters.iter().find(|watched| watched.name == cluster)?;
            page::logs::page(&site.journal, (watched, &node), &grep, (&site.tabs(), site.age()))
        };
        match self.workers.run(page).await {
            Some(Some(page)) => html_response(StatusCode::OK, page),
            _ => self.not_found(),
        }
    }

    /// Renders the current content of a live page. `None` if there is no such cluster.
    pub(super) async fn page_update(self: Arc<Self>, view: PageView) -> Option<PageUpdate> {
        let site = Arc::clone(&self);
        let render = move || {
            if view.cluster.is_empty() {
                Some(page::overview_update(&site.tabs(), &site.uptime_days(), site.age()))
            } else {
                site.with_page_context(&view, |ctx| page::cluster_update(&PageContext { live: true, ..ctx }))
            }
        };
        self.workers.run(render).await?
    }

    /// Builds a cluster's page context and passes it to `render`. `None` if there is no such cluster. Reads the
    /// journal, so it must not run on the server thread.
    fn with_page_context<T>(&self, view: &PageView, render: impl FnOnce(PageContext<'_>) -> T) -> Option<T> {
        let config = self.hub.settings();
        let watched = config.clusters.iter().find(|watched| watched.name == view.cluster)?;
        let rows = self.read_rows(&watched.name, view.window);
        let (strip_rows, records) = match &rows {
            Ok((strips, records)) => (Ok(strips.as_slice()), records.as_slice()),
            Err(message) => (Err(message.as_str()), &[][..]),
        };
        let state = self.hub.state(watched);
        // If the journal cannot be read, the strips say why.
        let is_usable = matches!(state.headline.state, HealthLevel::Healthy | HealthLevel::Risk);
        let history = if is_usable { self.uptime_history(watched, &config).ok() } else { None };
        let link = |node: &str| page::logs::log_link(&self.journal, &watched.name, node);
        let logs: Vec<_> = watched.nodes.iter().filter_map(|node| Some((node, link(node)?))).collect();
        Some(render(PageContext {
            watched,
            state: &state,
            history: history.as_ref(),
            mode: config.mode,
            age: self.age(),
            window: view.window,
            strip_rows,
            records,
            logs: &logs,
            tabs: &self.tabs(),
            can_act: view.can_act,
            live: false,
            form_token: None,
            flash: None,
        }))
    }

    /// Returns the token for one page's forms. `None` for a read-only browser.
    fn form_token(&self, headers: &HeaderMap) -> Option<FormToken> {
        self.logins.session_user(headers)?;
        Some(FormToken { csrf_token: self.guard.token().to_owned(), nonce: guard::random_token()? })
    }

    /// Shows what a recovery would do. The main loop evaluates the preview like a real recovery.
    async fn recovery_page(&self, name: &str, query: &FormData, headers: &HeaderMap) -> HttpResponse {
        let config = self.hub.settings();
        let Some(watched) = config.clusters.iter().find(|watched| watched.name == name) else {
            return self.not_found();
        };
        let token = self.form_token(headers);
        let options = forms::RecoverOptions::from_form(query);
        let RecoverOptions { waive_for, pass_limits } = options;
        let request =
            RecoveryRequest { cluster: name.to_owned(), waive_for, pass_limits, ..RecoveryRequest::default() };
        let result = self.hub.request(forms::USER_SUFFIX.to_owned(), OperatorAction::Preview(request)).await;
        let preview = match &result {
            Ok(CommandReply::Preview(preview)) => Ok(preview),
            Ok(reply) => Err(forms::reply_text(reply)),
            Err(error) => Err(error.to_string()),
        };
        let (_, status) = self.hub.latest(name);
        let tabs = self.tabs();
        let age = self.age();
        let preview = preview.as_ref().map(|preview| *preview).map_err(String::as_str);
        html_response(
            StatusCode::OK,
            page::recovery_review(
                (watched, &*config),
                (&tabs, age),
                status.as_deref(),
                (preview, options),
                token.as_ref(),
            ),
        )
    }

    /// Validates and executes a submitted form.
    async fn handle_post(&self, path: &str, headers: &HeaderMap, body: Incoming) -> HttpResponse {
        let parts = path.split('/').map(url_decode).collect::<Vec<_>>();
        let ["", "clusters", name, action] = parts.iter().map(String::as_str).collect::<Vec<_>>()[..] else {
            return self.not_found();
        };
        let back = format!("/clusters/{}", url_encode(name));
        let reject =
            |status, message: String| html_response(status, self.message_page("No action taken", &message, &back));
        let read = tokio::time::timeout(FORM_TIMEOUT, Limited::new(body, guard::MAX_FORM_BYTES).collect()).await;
        let Ok(Ok(bytes)) = read else {
            return reject(StatusCode::BAD_REQUEST, "the form was too large or the request timed out".to_owned());
        };
        let form = FormData::parse(&String::from_utf8_lossy(&bytes.to_bytes()));
        let session_user = self.logins.session_user(headers).ok_or(RequestError::NotLoggedIn);
        let user = match self.guard.check_csrf(headers, &form).and(session_user) {
            Ok(user) => format!("{user} {}", forms::USER_SUFFIX),
            Err(error) => return reject(StatusCode::FORBIDDEN, error.to_string()),
        };
        if !self.hub.settings().clusters.iter().any(|watched| watched.name == name) {
            return self.not_found();
        }
        let command = match forms::parse_command(action, name, &form) {
            Ok(command) => command,
            Err(message) if action == "recover" => {
                let review = format!("{back}/recover{}", RecoverOptions::from_form(&form).query_string());
                return html_response(
                    StatusCode::UNPROCESSABLE_ENTITY,
                    self.message_page("No action taken", &message, &review),
                );
            }
            Err(message) => return reject(StatusCode::UNPROCESSABLE_ENTITY, message),
        };
        let nonce = form.get("number");
        if nonce.is_empty() || nonce.len() > MAX_NONCE_BYTES {
            return reject(StatusCode::UNPROCESSABLE_ENTITY, "the form has no valid ID; reload the page".to_owned());
        }
        if self.submissions.claim(nonce) {
            let flash = match self.hub.request(user, command).await {
                Ok(reply) => forms::reply_text(&reply),
                Err(error) => error.to_string(),
            };
            self.submissions.set_result(nonce, &flash);
        }
        redirect(&format!("{back}?said={}", url_encode(nonce)))
    }

    /// The rows for the strips and the timeline, and no others.
    fn read_rows(&self, cluster: &str, window: TimeWindow) -> PageRows {
        let since_ms = self.hub.clock().now().wall.0.saturating_sub(window.millis());
        let reader = JournalReader::open(&self.journal).map_err(|error| error.to_string())?;
        let filter = RecordFilter { cluster: Some(cluster), include_process_records: true, ..RecordFilter::default() };
        let read = |limit, wanted| reader.query_records(limit, &wanted).map_err(|error| error.to_string());
        let since = Some((since_ms, history::STATE_KINDS));
        let strips = read(MAX_STRIP_ROWS, RecordFilter { kinds: &history::RECORD_KINDS, since, ..filter })?.rows;
        let records = read(MAX_TIMELINE_ROWS, RecordFilter { kinds: &TIMELINE_KINDS, ..filter })?.rows;
        Ok((strips, records))
    }

    fn event_stream(self: &Arc<Self>, view: PageView) -> HttpResponse {
        let Ok(permit) = Arc::clone(&self.stream_permits).try_acquire_owned() else {
            let message = format!("too many live pages are open (limit {}); close one", events::MAX_STREAMS);
            return self.plain_error(StatusCode::SERVICE_UNAVAILABLE, &message);
        };
        let stream = EventStream::start(Arc::clone(self), Arc::clone(&self.hub), view, permit);
        let mut response = Response::new(stream.boxed());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        response
    }
}

/// A `303 See Other` redirect.
fn redirect(address: &str) -> HttpResponse {
    let mut response = text_response(StatusCode::SEE_OTHER, "text/plain", "");
    if let Ok(address) = HeaderValue::from_str(address) {
        response.headers_mut().insert(LOCATION, address);
    }
    response
}

fn html_response(status: StatusCode, body: String) -> HttpResponse {
    text_response(status, HTML, body)
}
