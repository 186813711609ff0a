//! Monitoring endpoints, served under any host name: `/metrics`, `/healthz` and `/readyz`.
//!
//! `/healthz` is 200 while the main loop runs. `/readyz` is 200 once every cluster has been evaluated and while the
//! journal responds, which is when defib would act if needed.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use defib_formats::sanitize::escape_invisible_chars;
use hyper::body::Bytes;
use hyper::{Method, StatusCode};
use metrics_exporter_prometheus::PrometheusHandle;

use super::{HttpResponse, text_response};
use crate::metrics::{FINDING_METRIC, INCIDENT_METRIC};
use crate::status_hub::StatusHub;

/// The loop runs at least every second. After this time without a run it is stuck.
const MAIN_LOOP_STALL_THRESHOLD: Duration = Duration::from_secs(10);
/// How long rendered metrics are reused.
const METRICS_CACHE_TTL: Duration = Duration::from_millis(100);

/// Serves the monitoring endpoints on every listener.
#[derive(Debug)]
pub struct MonitoringEndpoints {
    /// Holds the latest status that the main loop published for each cluster.
    pub(super) hub: Arc<StatusHub>,
    metrics: PrometheusHandle,
    /// When the metrics were last rendered, and their text.
    cached: Mutex<(Option<Instant>, Bytes)>,
}

impl MonitoringEndpoints {
    pub fn new(hub: Arc<StatusHub>, metrics: PrometheusHandle) -> MonitoringEndpoints {
        MonitoringEndpoints { hub, metrics, cached: Mutex::default() }
    }

    /// Returns the response, or `None` for any other path.
    pub(super) fn respond(&self, method: &Method, path: &str) -> Option<HttpResponse> {
        if !matches!(path, "/metrics" | "/healthz" | "/readyz") {
            return None;
        }
        // hyper omits the body of a response to HEAD.
        let method = if method == Method::HEAD { &Method::GET } else { method };
        let response = match (method, path) {
            (&Method::GET, "/metrics") => {
                text_response(StatusCode::OK, "text/plain; version=0.0.4", self.render_metrics())
            }
            (&Method::GET, "/healthz") => match self.hub.time_since_main_loop_ran() {
                lag if lag <= MAIN_LOOP_STALL_THRESHOLD => {
                    text_response(StatusCode::OK, "text/plain", "ok\n".to_owned())
                }
                lag => {
                    let message = format!("the main loop has been stalled for {} s\n", lag.as_secs());
                    text_response(StatusCode::SERVICE_UNAVAILABLE, "text/plain", message)
                }
            },
            (&Method::GET, _) => match not_ready_reason(&self.hub) {
                None => text_response(StatusCode::OK, "text/plain", "ok\n".to_owned()),
                Some(reason) => text_response(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "text/plain",
                    format!("{}\n", escape_invisible_chars(&reason)),
                ),
            },
            _ => text_response(
                StatusCode::METHOD_NOT_ALLOWED,
                "text/plain",
                "only GET and HEAD are allowed\n".to_owned(),
            ),
        };
        Some(response)
    }

    /// The metrics. A repeated request within [`METRICS_CACHE_TTL`] gets the same text, so that many scrapes cost
    /// little.
    fn render_metrics(&self) -> Bytes {
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        let (rendered_at, text) = &mut *cached;
        if rendered_at.is_none_or(|at| at.elapsed() >= METRICS_CACHE_TTL) {
            *rendered_at = Some(Instant::now());
            *text = Bytes::from(drop_closed_series(&self.metrics.render()));
        }
        text.clone()
    }
}

/// Removes the series of closed findings and incidents. Prometheus detects ended series by itself, and after a year
/// nearly every finding would be listed.
fn drop_closed_series(metrics: &str) -> String {
    let is_closed = |line: &str| {
        let Some((series, "0")) = line.rsplit_once(' ') else { return false };
        series.split_once('{').is_some_and(|(name, _)| [FINDING_METRIC, INCIDENT_METRIC].contains(&name))
    };
    metrics.split_inclusive('\n').filter(|line| !is_closed(line.trim_end())).collect()
}

/// Returns why defib would not act if needed, or `None` if it would.
fn not_ready_reason(hub: &StatusHub) -> Option<String> {
    let settings = hub.settings();
    if let Some(reason) = &settings.missing_journal_reason {
        return Some(format!("defib is only observing. Reason: {reason}"));
    }
    let ready = |cluster: &str| {
        let (_revision, status) = hub.latest_status(cluster);
        status.is_some_and(|status| status.is_journal_available)
    };
    let names = settings.clusters.iter().map(|cluster| cluster.name.as_str());
    let not_ready: Vec<&str> = names.filter(|name| !ready(name)).collect();
    if not_ready.is_empty() {
        return None;
    }
    Some(format!("defib has not checked these clusters yet, or its journal is unavailable: {}", not_ready.join(", ")))
}
