//! What the listener serves, by path.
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
//! | `/events?cluster=NAME&window=15m` | events that keep an open page up to date, see `events` |
//! | `/assets/…` | the style sheet, the script, the icons, see `assets` |
//! | `/open?key=KEY` | lets a browser act, see `door` |
//! | `/seen/TICKET` | the link "I have seen it" of a message, see `seen` |
//! | `POST /clusters/NAME/{pause,resume,recover}` | a form of ours, see `act` |
//! | `/clusters/NAME/recover?waive_for=yes&pass_limits=yes` | what a recovery would do |
//!
//! Everything but the first line is served only under our own host names, see `guard`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use defib_base::sanitize;
use defib_engine::command::{CommandReply, OperatorAction, RecoveryRequest};
use defib_journal::{JournalError, JournalReader, RecordFilter, RecordRow};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION, SET_COOKIE};
use hyper::{Method, Request, Response, StatusCode};
use tokio::sync::Semaphore;

use super::act::{self, Once, Wish};
use super::archive::{self, LastOutages};
use super::door::Door;
use super::events::{self, Beats};
use super::guard::{self, Form, Guard, Refusal, in_address, plain};
use super::history::{self, Window};
use super::page::{self, Age, Days, Parts, Quiet, Scene, Stamp, Tab};
use super::workers::Workers;
use super::{Answer, Programs, assets, routes, text};
use crate::api::{Level, Watched};
use crate::hub::{Hub, Settled};
use crate::report::postmortem;

const HTML: &str = "text/html; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";
/// How long a form may take to arrive.
const FORM_WITHIN: Duration = Duration::from_secs(5);
/// The greatest length of a form's number in bytes: 64 random ones and the form's place on the page.
const NUMBER_MAX: usize = 96;
/// The message for a form whose result is no longer kept.
const FORGOTTEN: &str = "The form was taken; what it came to is among what happened, below.";

/// How many rows are read for the timeline.
const RECORDS_MAX: usize = 400;
/// How many rows are read for the strips: more than a day with a change every five seconds.
const ROWS_MAX: usize = 20_000;
/// A longer list of clusters has no days: an open page gets the whole list with every change.
const WITH_DAYS_MAX: usize = 24;
/// The kinds of row in the timeline.
const TIMELINE: [&str; 11] =
    ["start", "reload", "stop", "finding", "announced", "decision", "outcome", "run", "harm", "command", "route"];

/// Everything that is needed to make pages.
#[derive(Debug)]
pub struct Site {
    hub: Arc<Hub>,
    programs: Arc<Programs>,
    journal: PathBuf,
    guard: Guard,
    door: Arc<Door>,
    once: Once,
    last_outages: LastOutages,
    /// Pages are made on these threads.
    workers: Workers,
    /// Places for pages that listen.
    listeners: Arc<Semaphore>,
}

/// What an open page shows.
#[derive(Clone, Debug)]
pub(super) struct View {
    /// The cluster; empty: all clusters.
    pub(super) cluster: String,
    pub(super) window: Window,
    /// The browser may act.
    pub(super) acts: bool,
}

/// Rows of the journal: for the strips, and for the timeline.
type Rows = Result<(Vec<RecordRow>, Vec<RecordRow>), String>;

impl Site {
    /// Called once, before the listener serves. `journal` is the journal's folder.
    #[must_use]
    pub fn new(hub: Arc<Hub>, programs: Arc<Programs>, (guard, door): (Guard, Arc<Door>), journal: PathBuf) -> Site {
        let listeners = Arc::new(Semaphore::new(events::LISTENERS_MAX));
        let (once, last_outages, workers) = (Once::default(), LastOutages::default(), Workers::default());
        Site { hub, programs, journal, guard, door, once, last_outages, workers, listeners }
    }

    /// Answers one request.
    pub(super) async fn respond(self: &Arc<Self>, request: Request<Incoming>) -> Answer {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        if let Some(answer) = self.programs.answer(&head.method, path) {
            return answer;
        }
        if super::seen::serves(path) {
            return super::seen::respond(&self.hub, &self.guard, &head, body).await;
        }
        let mut answer = if head.method == Method::POST {
            self.posted(path, &head.headers, body).await
        } else {
            self.shown(&head.method, path, head.uri.query(), &head.headers).await
        };
        guard::protect(answer.headers_mut());
        answer
    }

    async fn shown(self: &Arc<Self>, method: &Method, path: &str, raw: Option<&str>, headers: &HeaderMap) -> Answer {
        let query = &Form::read(raw.unwrap_or_default());
        if let Err(refusal) = self.guard.named(headers) {
            return self.refused(StatusCode::MISDIRECTED_REQUEST, &refusal.to_string());
        }
        if *method != Method::GET {
            return self.refused(StatusCode::METHOD_NOT_ALLOWED, "only GET and POST");
        }
        match path.split('/').collect::<Vec<_>>().as_slice() {
            ["", ""] => self.made(Site::front).await,
            ["", "findings"] => html(StatusCode::OK, page::findings(&self.tabs(), self.age())),
            ["", "open"] => self.opened(query.get("key")),
            ["", "events"] => {
                let (cluster, window) = (query.get("cluster").to_owned(), Window::named(query.get("window")));
                self.events(View { cluster, window, acts: self.door.visitor(headers).is_some() })
            }
            // Other clients follow the events over the socket.
            ["", "api", "v1", rest @ ..] if rest != ["events"] => {
                routes::get(&self.hub, &self.workers, "dashboard".to_owned(), path, &routes::query(raw)).await
            }
            ["", "assets", _] => assets::at(path).unwrap_or_else(|| self.missing()),
            ["", "clusters", name, "recover"] => self.review(&plain(name), query, headers).await,
            ["", "clusters", name, "logs", node] => {
                self.logs(plain(name), plain(node), query.get("grep").to_owned()).await
            }
            ["", "clusters", name, "incidents", id] => {
                let (name, id, markdown) = (plain(name), plain(id), query.get("as") == "markdown");
                self.made(move |site| site.incident(&name, &id, markdown)).await
            }
            ["", "clusters", name] => {
                let (window, said) = (Window::named(query.get("window")), query.get("said").to_owned());
                let stamp = self.stamp(headers);
                let view = View { cluster: plain(name), window, acts: stamp.is_some() };
                self.made(move |site| site.cluster(&view, &said, stamp.as_ref())).await
            }
            _ => self.missing(),
        }
    }

    /// Makes a page that reads the journal, beside the thread that answers.
    async fn made(self: &Arc<Self>, make: impl FnOnce(&Site) -> Answer + Send + 'static) -> Answer {
        let site = Arc::clone(self);
        let page = self.workers.run(move || make(&site)).await;
        page.unwrap_or_else(|| self.refused(StatusCode::INTERNAL_SERVER_ERROR, "the page could not be made"))
    }

    fn front(&self) -> Answer {
        if let [only] = self.hub.settled().watched.as_slice() {
            return elsewhere(&format!("/clusters/{}", in_address(&only.name)));
        }
        html(StatusCode::OK, page::overview(&self.tabs(), &self.days(), self.age()))
    }

    /// The last days of every cluster, as far as the journal can be read.
    fn days(&self) -> Days {
        let (settled, now_ms) = (self.hub.settled(), self.age().as_of_ms);
        let reader = JournalReader::open(&self.journal).ok().filter(|_| settled.watched.len() <= WITH_DAYS_MAX);
        let days = |one: &Watched| Some((one.name.clone(), archive::days(reader.as_ref()?, &one.name, now_ms).ok()?));
        settled.watched.iter().filter_map(days).collect()
    }

    /// The report of an incident.
    fn incident(&self, name: &str, id: &str, markdown: bool) -> Answer {
        let (settled, age) = (self.hub.settled(), self.age());
        let Some(watched) = settled.watched.iter().find(|watched| watched.name == name) else { return self.missing() };
        let read = JournalReader::open(&self.journal).and_then(|reader| {
            let all = archive::incidents(&reader, watched)?;
            let Some(one) = all.iter().find(|one| one.id.eq_ignore_ascii_case(id)) else { return Ok(None) };
            Ok(archive::report(&reader, (watched, &settled), one, age.as_of_ms)?.map(|report| (report, all)))
        });
        let back = format!("/clusters/{}", in_address(name));
        match read {
            Ok(Some((report, _))) if markdown => {
                let lines = postmortem::markdown(&report, "defib");
                text(
                    StatusCode::OK,
                    TEXT,
                    lines.iter().map(|line| format!("{}\n", sanitize::escape_invisible(line))).collect::<String>(),
                )
            }
            Ok(Some((report, all))) => {
                html(StatusCode::OK, page::incident((watched, settled.mode), (&self.tabs(), age), &report, &all))
            }
            Ok(None) => {
                let why = format!(
                    "The journal has no incident {id} of {name}. If it has just begun, reload this page in five seconds."
                );
                html(StatusCode::NOT_FOUND, self.message("No such incident", &why, &back))
            }
            Err(error) => html(
                StatusCode::SERVICE_UNAVAILABLE,
                self.message("The journal cannot be read", &error.to_string(), &back),
            ),
        }
    }

    /// What the page of a cluster that people can use shows of its past.
    fn quiet(&self, watched: &Watched, settled: &Settled) -> Result<Quiet, JournalError> {
        let (reader, now_ms) = (JournalReader::open(&self.journal)?, self.age().as_of_ms);
        let last_outage = self.last_outages.of(&reader, (watched, settled), now_ms)?;
        Ok(Quiet { days: archive::days(&reader, &watched.name, now_ms)?, last_outage })
    }

    fn tabs(&self) -> Vec<Tab> {
        let tab = |watched: &Watched| {
            page::tab(watched, self.hub.settled().mode, self.hub.latest(&watched.name).1.as_deref())
        };
        self.hub.settled().watched.iter().map(tab).collect()
    }

    fn age(&self) -> Age {
        let (late, now) = (self.hub.late(), self.hub.clock().now());
        Age { as_of_ms: now.wall.before(late).0, late, tick: now.mono, model: self.hub.settled().model }
    }

    fn message(&self, title: &str, text: &str, back: &str) -> String {
        page::message(title, text, back, self.hub.settled().model)
    }

    /// A refusal in one line of plain text, for requests that do not come from our pages.
    fn refused(&self, status: StatusCode, why: &str) -> Answer {
        let model = if self.hub.settled().model { "MODEL: " } else { "" };
        text(status, TEXT, format!("{model}{why}\n"))
    }

    fn missing(&self) -> Answer {
        html(StatusCode::NOT_FOUND, self.message("Not here", "There is no such page, or no such cluster.", "/"))
    }

    /// Answers a browser that opened a link of `defib dashboard`.
    fn opened(&self, key: &str) -> Answer {
        let Some(cookie) = self.door.open(key).and_then(|cookie| HeaderValue::from_str(&cookie).ok()) else {
            let why =
                "This link was followed before, or is older than five minutes: `defib dashboard` prints a new one.";
            return html(StatusCode::FORBIDDEN, self.message("Nothing was opened", why, "/"));
        };
        let mut answer = elsewhere("/");
        answer.headers_mut().insert(SET_COOKIE, cookie);
        answer
    }

    /// A cluster's page.
    fn cluster(&self, view: &View, number: &str, stamp: Option<&Stamp>) -> Answer {
        let said = (!number.is_empty()).then(|| self.once.said(number).unwrap_or_else(|| FORGOTTEN.to_owned()));
        let page = self.scene(view, |scene| page::cluster(&Scene { stamp, said: said.as_deref(), ..scene }));
        match page {
            Some(page) => html(StatusCode::OK, page),
            None => self.missing(),
        }
    }

    /// The page with a node's log lines.
    async fn logs(self: &Arc<Self>, cluster: String, node: String, grep: String) -> Answer {
        let site = Arc::clone(self);
        let page = move || {
            let settled = site.hub.settled();
            let watched = settled.watched.iter().find(|watched| watched.name == cluster)?;
            page::logs::page(&site.journal, (watched, &node), &grep, (&site.tabs(), site.age()))
        };
        self.workers.run(page).await.flatten().map_or_else(|| self.missing(), |page| html(StatusCode::OK, page))
    }

    /// The current content of an open page; none if there is no such cluster.
    pub(super) async fn parts(self: Arc<Self>, view: View) -> Option<Parts> {
        let site = Arc::clone(&self);
        let parts = move || match view.cluster.is_empty() {
            true => Some(page::all(&site.tabs(), &site.days(), site.age())),
            false => site.scene(&view, |scene| page::parts(&Scene { live: true, ..scene })),
        };
        self.workers.run(parts).await.flatten()
    }

    /// Passes everything that is known of a cluster to `show`; none if there is no such cluster. It reads the journal,
    /// so it must not run on the thread that answers.
    fn scene<T>(&self, view: &View, show: impl FnOnce(Scene<'_>) -> T) -> Option<T> {
        let settled = self.hub.settled();
        let watched = settled.watched.iter().find(|watched| watched.name == view.cluster)?;
        let rows = self.rows(&watched.name, view.window);
        let (strips, records) = match &rows {
            Ok((strips, records)) => (Ok(strips.as_slice()), records.as_slice()),
            Err(why) => (Err(why.as_str()), &[][..]),
        };
        let state = self.hub.state(watched);
        // If the journal cannot be read, the strips say why.
        let calm = matches!(state.headline.state, Level::Well | Level::Risk);
        let quiet = calm.then(|| self.quiet(watched, &settled).ok()).flatten();
        let link = |node: &str| page::logs::link(&self.journal, &watched.name, node);
        let logs: Vec<_> = watched.nodes.iter().filter_map(|node| Some((node, link(node)?))).collect();
        Some(show(Scene {
            watched,
            state: &state,
            quiet: quiet.as_ref(),
            mode: settled.mode,
            age: self.age(),
            window: view.window,
            strips,
            records,
            logs: &logs,
            tabs: &self.tabs(),
            acts: view.acts,
            live: false,
            stamp: None,
            said: None,
        }))
    }

    /// The fields for the forms of one page; none for a browser that may only read.
    fn stamp(&self, headers: &HeaderMap) -> Option<Stamp> {
        self.door.visitor(headers)?;
        Some(Stamp { token: self.guard.token().to_owned(), number: guard::random()? })
    }

    /// What a recovery would do. The loop judges the preview like a real recovery.
    async fn review(&self, name: &str, query: &Form, headers: &HeaderMap) -> Answer {
        let settled = self.hub.settled();
        let Some(watched) = settled.watched.iter().find(|watched| watched.name == name) else { return self.missing() };
        let stamp = self.stamp(headers);
        let wish = act::Wish::of(query);
        let Wish { waive_for, pass_limits } = wish;
        let wanted = RecoveryRequest { cluster: name.to_owned(), waive_for, pass_limits, ..RecoveryRequest::default() };
        let asked = self.hub.ask(act::BY.to_owned(), OperatorAction::Preview(wanted)).await;
        let preview = match &asked {
            Ok(CommandReply::Preview(preview)) => Ok(preview),
            Ok(other) => Err(act::text_of(other)),
            Err(error) => Err(error.to_string()),
        };
        let (_, status) = self.hub.latest(name);
        let (tabs, age) = (self.tabs(), self.age());
        let preview = preview.as_ref().map(|preview| *preview).map_err(String::as_str);
        html(
            StatusCode::OK,
            page::review((watched, &*settled), (&tabs, age), status.as_deref(), (preview, wish), stamp.as_ref()),
        )
    }

    /// Carries out a submitted form.
    async fn posted(&self, path: &str, headers: &HeaderMap, body: Incoming) -> Answer {
        let parts = path.split('/').map(plain).collect::<Vec<_>>();
        let ["", "clusters", name, what] = parts.iter().map(String::as_str).collect::<Vec<_>>()[..] else {
            return self.missing();
        };
        let back = format!("/clusters/{}", in_address(name));
        let refused = |status, why: String| html(status, self.message("Nothing was done", &why, &back));
        let read = tokio::time::timeout(FORM_WITHIN, Limited::new(body, guard::FORM_MAX).collect()).await;
        let Ok(Ok(bytes)) = read else {
            return refused(StatusCode::BAD_REQUEST, "the form is too large, or came too slowly".to_owned());
        };
        let form = Form::read(&String::from_utf8_lossy(&bytes.to_bytes()));
        let visitor = self.door.visitor(headers).ok_or(Refusal::Looks);
        let by = match self.guard.trusted(headers, &form).and(visitor) {
            Ok(by) => format!("{by} {}", act::BY),
            Err(refusal) => return refused(StatusCode::FORBIDDEN, refusal.to_string()),
        };
        if !self.hub.settled().watched.iter().any(|watched| watched.name == name) {
            return self.missing();
        }
        let ask = match act::meant(what, name, &form) {
            Ok(ask) => ask,
            Err(why) if what == "recover" => {
                let review = format!("{back}/recover{}", Wish::of(&form).query());
                return html(StatusCode::UNPROCESSABLE_ENTITY, self.message("Nothing was done", &why, &review));
            }
            Err(why) => return refused(StatusCode::UNPROCESSABLE_ENTITY, why),
        };
        let number = form.get("number");
        if number.is_empty() || number.len() > NUMBER_MAX {
            return refused(StatusCode::UNPROCESSABLE_ENTITY, "the form has no number: reload the page".to_owned());
        }
        if self.once.take(number) {
            let said = match self.hub.ask(by, ask).await {
                Ok(reply) => act::text_of(&reply),
                Err(error) => error.to_string(),
            };
            self.once.answer(number, &said);
        }
        elsewhere(&format!("{back}?said={}", in_address(number)))
    }

    /// The rows for the strips and the timeline, and no others.
    fn rows(&self, cluster: &str, window: Window) -> Rows {
        let since_ms = self.hub.clock().now().wall.0.saturating_sub(window.millis());
        let reader = JournalReader::open(&self.journal).map_err(|error| error.to_string())?;
        let wanted = RecordFilter { cluster: Some(cluster), include_process_records: true, ..RecordFilter::default() };
        let read = |limit, wanted| reader.query_records(limit, &wanted).map_err(|error| error.to_string());
        let since = Some((since_ms, history::STATES));
        let strips = read(ROWS_MAX, RecordFilter { kinds: &history::KINDS, since, ..wanted })?.rows;
        let records = read(RECORDS_MAX, RecordFilter { kinds: &TIMELINE, ..wanted })?.rows;
        Ok((strips, records))
    }

    fn events(self: &Arc<Self>, view: View) -> Answer {
        let Ok(place) = Arc::clone(&self.listeners).try_acquire_owned() else {
            let said = format!("{} pages listen already; close one", events::LISTENERS_MAX);
            return self.refused(StatusCode::SERVICE_UNAVAILABLE, &said);
        };
        let beats = Beats::start(Arc::clone(self), Arc::clone(&self.hub), view, place);
        let mut answer = Response::new(beats.boxed());
        answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        answer
    }
}

/// A redirect to another page, by GET.
fn elsewhere(address: &str) -> Answer {
    let mut answer = text(StatusCode::SEE_OTHER, "text/plain", "");
    if let Ok(address) = HeaderValue::from_str(address) {
        answer.headers_mut().insert(LOCATION, address);
    }
    answer
}

fn html(status: StatusCode, body: String) -> Answer {
    text(status, HTML, body)
}
