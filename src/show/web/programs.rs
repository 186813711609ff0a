//! The answers for programs, under any host name: `/metrics`, `/healthz` and `/readyz`.
//!
//! `/healthz` is 200 while the loop runs. `/readyz` is 200 once every cluster has been judged and while the journal
//! answers: then defib would act when it should.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use defib_base::sanitize::escape_invisible;
use hyper::body::Bytes;
use hyper::{Method, StatusCode};
use metrics_exporter_prometheus::PrometheusHandle;

use super::{Answer, text};
use crate::hub::Hub;
use crate::metrics::{FINDING, INCIDENT};

/// The loop runs at least every second. After this time without a run it is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(10);
/// How long rendered metrics are reused.
const SAME_FOR: Duration = Duration::from_millis(100);

/// The answers for programs, on every listener.
#[derive(Debug)]
pub struct Programs {
    hub: Arc<Hub>,
    metrics: PrometheusHandle,
    /// The last rendered metrics, and when they were made.
    shown: Mutex<(Option<Instant>, Bytes)>,
}

impl Programs {
    /// Uses the state in `hub`, and the program's metrics.
    #[must_use]
    pub fn new(hub: Arc<Hub>, metrics: PrometheusHandle) -> Programs {
        Programs { hub, metrics, shown: Mutex::default() }
    }

    /// The answer; none for any other path.
    pub(super) fn answer(&self, method: &Method, path: &str) -> Option<Answer> {
        // hyper sends no body in the answer to a HEAD.
        let method = if method == Method::HEAD { &Method::GET } else { method };
        let answer = match (method, path) {
            (_, path) if !matches!(path, "/metrics" | "/healthz" | "/readyz") => return None,
            (&Method::GET, "/metrics") => text(StatusCode::OK, "text/plain; version=0.0.4", self.measured()),
            (&Method::GET, "/healthz") => match self.hub.late() {
                late if late <= STUCK_AFTER => text(StatusCode::OK, "text/plain", "ok\n".to_owned()),
                late => {
                    let said = format!("the loop has not gone round for {} s\n", late.as_secs());
                    text(StatusCode::SERVICE_UNAVAILABLE, "text/plain", said)
                }
            },
            (&Method::GET, _) => match not_ready(&self.hub) {
                None => text(StatusCode::OK, "text/plain", "ok\n".to_owned()),
                Some(why) => {
                    text(StatusCode::SERVICE_UNAVAILABLE, "text/plain", format!("{}\n", escape_invisible(&why)))
                }
            },
            _ => text(StatusCode::METHOD_NOT_ALLOWED, "text/plain", "only GET and HEAD\n".to_owned()),
        };
        Some(answer)
    }

    /// The metrics. A repeated request within [`SAME_FOR`] gets the same text, so that many scrapes cost little.
    fn measured(&self) -> Bytes {
        let mut shown = self.shown.lock().unwrap_or_else(PoisonError::into_inner);
        if shown.0.is_none_or(|at| at.elapsed() >= SAME_FOR) {
            *shown = (Some(Instant::now()), Bytes::from(present(&self.metrics.render())));
        }
        shown.1.clone()
    }
}

/// The metrics without findings and incidents that are over. Prometheus notices by itself that a series has ended, and
/// after a year nearly every finding would be listed.
fn present(metrics: &str) -> String {
    let is_over = |line: &str| {
        let Some((series, "0")) = line.rsplit_once(' ') else { return false };
        series.split_once('{').is_some_and(|(name, _)| [FINDING, INCIDENT].contains(&name))
    };
    metrics.split_inclusive('\n').filter(|line| !is_over(line.trim_end())).collect()
}

/// Why defib would not act when it should; none: it would.
fn not_ready(hub: &Hub) -> Option<String> {
    let settled = hub.settled();
    if let Some(why) = &settled.without_journal {
        return Some(format!("observing only: {why}"));
    }
    let ready = |cluster: &str| hub.latest(cluster).1.is_some_and(|status| status.journal_available);
    let names = settled.watched.iter().map(|watched| watched.name.as_str());
    let missing: Vec<&str> = names.filter(|name| !ready(name)).collect();
    (!missing.is_empty()).then(|| format!("not judged yet, or without a journal: {}", missing.join(", ")))
}
